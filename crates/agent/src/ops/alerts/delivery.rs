//! One run of this host's handlers of `problem`. They run side by side, so one that hangs delays no other.
//!
//! Invariant: an alert counts as delivered only to a handler that has exited with status 0.

use super::message;
use crate::config::lint::command::program_name;
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::child::output::explained;
use crate::cx::child::timeout::redacted;
use crate::cx::effect::Effect;
use crate::cx::ids::ChildOwner;
use crate::io::{ChildId, ChildStatus};
use crate::limits::ALERT_TIMEOUT;
use crate::model::alerts::{AlertId, Ledger};
use villein_core::note::Level;
use villein_core::time::Instant;

#[derive(Debug)]
pub(super) struct Delivery {
    runs: Vec<Run>,
    /// A sentence for each handler that has failed.
    pub(super) failures: Vec<String>,
}

#[derive(Debug)]
struct Run {
    command: Command,
    program: String,
    /// The handler's bit, and the news that it has got.
    handler: u32,
    alerts: Vec<(AlertId, u32)>,
}

/// The bits of all handlers.
pub(super) fn all_handlers(cx: &Cx<'_>) -> u32 {
    (0..cx.settings.dynamic.problem_handlers().count()).map(|place| 1 << place).sum()
}

impl Delivery {
    /// Starts each handler that has not had some alerts.
    pub(super) fn begin(ledger: &Ledger, cx: &mut Cx<'_>) -> Delivery {
        let mut runs = Vec::new();
        for (place, rule) in cx.settings.dynamic.problem_handlers().enumerate() {
            let handler = 1 << place;
            let unsent: Vec<_> = ledger.iter().filter(|(_, alert)| alert.unsent & handler != 0).collect();
            if !unsent.is_empty() {
                let alerts = unsent.iter().map(|(id, alert)| (*id, alert.sequence)).collect();
                let spawn = message::spawn(&rule.command, unsent, cx);
                let command =
                    Command::spawn(ChildOwner::Alerts, spawn, rule.timeout.unwrap_or(ALERT_TIMEOUT), cx);
                runs.push(Run { command, program: program_name(&rule.command), handler, alerts });
            }
        }
        Delivery { runs, failures: Vec::new() }
    }

    pub(super) fn is_over(&self) -> bool {
        self.runs.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.runs.iter().filter_map(|run| run.command.deadline()).min()
    }

    pub(super) fn on_child(
        &mut self,
        id: ChildId,
        status: &ChildStatus,
        output: &[u8],
        ledger: &mut Ledger,
        cx: &mut Cx<'_>,
    ) {
        let Some(at) = self.runs.iter().position(|run| run.command.id == id) else { return };
        let run = self.runs.remove(at);
        match run.command.outcome(status) {
            Ok(()) => {
                run.alerts.iter().for_each(|(id, sequence)| ledger.confirm(*id, *sequence, run.handler));
                let count = run.alerts.len();
                let text = format!(
                    "handler {} has delivered {count} alert{}",
                    run.program,
                    if count == 1 { "" } else { "s" }
                );
                cx.log(Level::Info, "agent", &text);
                cx.emit(Effect::HandlerEnded(run.program, None));
            }
            Err(why) => self.fail(run.program, why, &redacted(status, output), cx),
        }
    }

    /// Ends the handlers that take too long.
    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        for mut run in std::mem::take(&mut self.runs) {
            match run.command.on_tick(cx) {
                Some(result) => self.fail(run.program, result.err().unwrap_or_default(), b"", cx),
                None => self.runs.push(run),
            }
        }
    }

    /// The output may name a secret URL, so it is only for those who may read the log.
    fn fail(&mut self, program: String, why: String, output: &[u8], cx: &mut Cx<'_>) {
        let text =
            format!("handler {program} has failed to deliver alerts: {}", explained(why.clone(), output));
        cx.log(Level::Warn, "agent", &text);
        self.failures.push(text);
        cx.emit(Effect::HandlerEnded(program, Some(why)));
    }
}

//! One attempt of this host to deliver alerts. The handlers run side by side, so one that hangs delays no other.
//!
//! A handler first gets all its alerts in one message. If it fails, it gets one brief alert, which shows whether the size was the
//! reason. If that works, the rest follows in messages of half the size, and so on.
//!
//! Invariant: an alert counts as delivered only to a handler that has exited with status 0.

use super::message::{self, Length};
use super::partition::{awaits_review, is_held_on_failure};
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::child::output::explained;
use crate::cx::child::timeout::redacted;
use crate::cx::effect::Effect;
use crate::cx::ids::ChildOwner;
use villein_config::lint::command::program_name;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::alerts::{Alert, AlertId, Ledger, News, State};
use villein_model::io::{ChildId, ChildStatus};

/// Time limit of a handler that has none of its own.
const ALERT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Delivery {
    /// The alerts that may be sent.
    pub(super) approved: Vec<News>,
    /// Chooses the brief alert. It changes with each failed delivery, so an alert that the receiver refuses blocks no other.
    rotation: usize,
    runs: Vec<Run>,
    /// A sentence for each handler that has failed.
    pub(super) failures: Vec<String>,
}

/// One message to one handler.
#[derive(Debug)]
struct Run {
    command: Command,
    program: String,
    /// The handler's position in the configuration.
    place: usize,
    news: Vec<News>,
    /// The most alerts in a further message.
    batch_max: usize,
    can_shrink: bool,
}

/// The bits of all handlers.
pub(super) fn all_handlers(cx: &Cx<'_>) -> u32 {
    (0..cx.settings.dynamic.problem_handlers().count()).map(|place| 1 << place).sum()
}

impl Delivery {
    /// Starts each handler that has not had some of the approved alerts.
    pub(super) fn begin(approved: Vec<News>, rotation: usize, ledger: &Ledger, cx: &mut Cx<'_>) -> Delivery {
        let mut delivery = Delivery { approved, rotation, runs: Vec::new(), failures: Vec::new() };
        for place in 0..cx.settings.dynamic.problem_handlers().count() {
            delivery.send(place, usize::MAX, Length::Full, ledger, cx);
        }
        delivery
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
                for news in &run.news {
                    ledger.confirm(*news, 1 << run.place);
                }
                let count = run.news.len();
                let plural = if count == 1 { "" } else { "s" };
                cx.log(
                    Level::Info,
                    "agent",
                    &format!("handler {} has delivered {count} alert{plural}", run.program),
                );
                cx.emit(Effect::HandlerEnded(run.program, None));

                self.send(run.place, run.batch_max, Length::Full, ledger, cx);
            }
            Err(why) if run.can_shrink => {
                let text = format!("handler {} has failed ({why}); trying a shorter message", run.program);
                cx.log(Level::Info, "agent", &text);
                self.send(run.place, run.news.len().div_ceil(2), Length::Brief, ledger, cx);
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

    /// Starts a handler with its most urgent alerts, if it has any left.
    fn send(&mut self, place: usize, batch_max: usize, length: Length, ledger: &Ledger, cx: &mut Cx<'_>) {
        let Some(rule) = cx.settings.dynamic.problem_handlers().nth(place) else { return };
        let current = self.approved.iter().filter_map(|news| Some((news.id, ledger.current(*news)?)));
        let mut alerts: Vec<(AlertId, &Alert)> = current
            .filter(|(_, alert)| alert.unsent & (1 << place) != 0 && !awaits_review(alert, cx))
            .collect();
        if alerts.is_empty() {
            return;
        }

        message::sort(&mut alerts);
        let (_, first) = alerts[0];
        let batch = match length {
            Length::Full => &alerts[..batch_max.min(alerts.len())],
            Length::Brief => std::slice::from_ref(&alerts[self.rotation % alerts.len()]),
        };

        // A test has the size of the longest brief message, so a shorter one would prove nothing.
        let has_alternative = alerts.len() > 1 || !first.effects.is_empty() && first.state != State::Test;
        let is_held = batch.iter().any(|(_, alert)| is_held_on_failure(alert, 1 << place, ledger, cx));

        let spawn = message::spawn(&rule.command, batch, length, cx);
        self.runs.push(Run {
            command: Command::spawn(ChildOwner::Alerts, spawn, rule.timeout.unwrap_or(ALERT_TIMEOUT), cx),
            program: program_name(&rule.command),
            place,
            news: batch.iter().map(|(id, alert)| News { id: *id, sequence: alert.sequence }).collect(),
            batch_max,
            can_shrink: length == Length::Full && has_alternative && !is_held,
        });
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

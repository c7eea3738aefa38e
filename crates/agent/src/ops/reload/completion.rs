//! Waits until a reload has had its whole effect, and reports the parts that have failed.
//!
//! Invariant: success means that each generated file is written and its `reload` has ended, or that the file is named as waiting.

use super::findings::Findings;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::features::files::{Evidence, FileState, HoldReason};
use crate::view::View;
use villein_core::time::{Duration, Instant};

/// Time that a reload waits for its files. It covers a `LOAD_WAIT` or a `FILE_COMMAND` for each of `check`, `reload` and its undoing.
const RELOAD_WAIT: Duration = Duration::from_mins(6);

#[derive(Debug)]
pub(super) struct Completion {
    awaited: Awaited,
    until: Instant,
    /// Whether the next step can be judged without any further input.
    is_due: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    Settings,
    /// The first update of each file, and the first results of new checks. The files may list this host's own instances.
    Checks,
    /// The files, with these changes of the member table.
    Files(u64),
}

/// Why the wait is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Settled,
    Late,
}

impl Completion {
    pub(super) fn new(now: Instant) -> Completion {
        Completion { awaited: Awaited::Settings, until: now + RELOAD_WAIT, is_due: false }
    }

    pub(super) fn on_applied(&mut self) {
        if self.awaited == Awaited::Settings {
            self.awaited = Awaited::Checks;
            self.is_due = true;
        }
    }

    pub(super) fn advance(&mut self, view: View<'_>, cx: &mut Cx<'_>) -> Option<Ending> {
        self.is_due = false;
        match self.awaited {
            Awaited::Files(changes) if has_settled(changes, view, cx) => Some(Ending::Settled),
            _ if self.until <= cx.clock.now => Some(Ending::Late),
            Awaited::Checks
                if !view.features.health.report().awaits_first_results() && has_settled(0, view, cx) =>
            {
                cx.emit(Effect::RefreshFiles);
                self.awaited = Awaited::Files(cx.changes());
                self.is_due = true;
                None
            }
            Awaited::Settings | Awaited::Checks | Awaited::Files(_) => None,
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.is_due { Instant::ORIGIN } else { self.until }
    }
}

pub(super) fn report(ending: Ending, findings: &mut Findings, view: View<'_>, cx: &Cx<'_>) {
    if ending == Ending::Late {
        findings.fail(format!("it has not ended within {} minutes", RELOAD_WAIT.as_secs() / 60));
    }
    report_settings(findings, view);
    report_files(findings, view, cx);
}

fn has_settled(changes: u64, view: View<'_>, cx: &Cx<'_>) -> bool {
    let files = view.features.files.report();
    // An agent that does not know the cluster may begin no update, for any length of time.
    let cannot_begin =
        (cx.stale_services().is_some() || !files.is_running()) && files.waits().next().is_none();
    (files.have_caught_up(changes) || cannot_begin) && !view.local.tls.is_loading()
}

fn report_settings(findings: &mut Findings, view: View<'_>) {
    for key in &view.local.config.unapplied().invalid {
        findings
            .fail(format!("'{key}' is invalid, so it was not applied, and the agent would not start again"));
    }
    for failure in view.local.tls.failures() {
        findings.fail(failure);
    }
}

fn report_files(findings: &mut Findings, view: View<'_>, cx: &Cx<'_>) {
    let files = view.features.files.report();
    for ((path, file), program) in files.files().zip(files.programs(cx)) {
        match program.evidence {
            _ if matches!(file.state, Some(FileState::Failed { .. }) | None) => {}
            None | Some((_, Evidence::Loaded)) => {}
            Some((_, evidence)) if evidence.is_gone() => {
                findings
                    .warn(format!("{path} is up to date, but nothing was confirmed: the program {evidence}"));
            }
            Some((_, evidence)) => findings.fail(format!("{path} is not loaded: the program {evidence}")),
        }

        match (&file.state, cx.stale_services()) {
            (Some(FileState::Current { .. }), _) => {}
            (Some(FileState::Failed { why, .. }), _) => {
                findings.fail(format!("{path} was not updated: {why}"));
            }
            (Some(FileState::Held(reason @ HoldReason::NoValues(_))), _) => {
                findings.fail(format!("{path} was not updated: {reason}"));
            }
            (Some(FileState::Held(reason)), _) => {
                findings.report.waiting.push(format!("{path}: {reason}").into());
            }
            (None, Some(reason)) => findings.report.waiting.push(format!("{path}: {reason}").into()),
            (None, None) if !files.is_running() => {
                findings.fail(format!(
                    "{path} was not updated: the agent is stopping, and writes it at its next start"
                ));
            }
            (None, None) => findings.fail(format!("{path} has not been written yet")),
        }
    }
}

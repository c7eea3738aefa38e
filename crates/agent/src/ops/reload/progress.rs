//! Tells the client of a reload what the agent waits for, so that it can show that, and knows that the agent still works.
//!
//! Invariant: a client that has not asked for progress gets only the final reply. The phrases quote no command and no output.

use crate::cx::Cx;
use crate::cx::request::{RequestId, Response};
use crate::features::files::Wait;
use crate::view::View;
use villein_core::time::{Duration, Instant};
use villein_rpc::Reply;
use villein_rpc::reload::{Progress, Reload};

/// Time between two reports of what a reload waits for. They also show its client that the agent still works.
const RELOAD_PROGRESS: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Reporter {
    /// `None` if the client wants no progress.
    next: Option<Instant>,
    has_reported_applied: bool,
}

impl Reporter {
    pub(super) fn new(flags: &Reload, now: Instant) -> Reporter {
        Reporter { next: flags.wants_progress.then_some(now), has_reported_applied: false }
    }

    /// That the change is applied is reported at once, because the client may lose its connection at any time.
    pub(super) fn is_due(&self, is_applied: bool, now: Instant) -> bool {
        self.next.is_some_and(|next| next <= now || is_applied != self.has_reported_applied)
    }

    pub(super) fn report(&mut self, client: RequestId, awaits: String, is_applied: bool, cx: &mut Cx<'_>) {
        self.next = Some(cx.clock.now + RELOAD_PROGRESS);
        self.has_reported_applied = is_applied;
        let progress = Progress { awaits: awaits.into(), is_applied };
        cx.respond(client, Response::Interim(Reply::ReloadProgress(progress)));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next
    }
}

/// What keeps new settings from having their whole effect.
pub(super) fn of_applying(view: View<'_>) -> String {
    match view.features.files.report().waits().next() {
        Some((path, (Wait::Disk, _))) => format!("the disk with {path}"),
        Some((path, (Wait::Command, _))) => format!("the check or reload command of {path}"),
        Some((path, (Wait::Program, _))) => format!("the program that must load {path}"),
        None if view.features.health.report().awaits_first_results() => {
            "the first results of new health checks".to_owned()
        }
        None if view.local.tls.is_loading() => "the files of the TLS listeners".to_owned(),
        None => "the change to take effect".to_owned(),
    }
}

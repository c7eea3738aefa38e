//! What a replica reports of itself to its agent.

use super::{Action, Replica};
use villein_core::store::{Status, ToAgent};
use villein_core::time::{Duration, Instant};

/// Pause between two reports of an unchanged status, by which the agent's host tells that this process still works.
const KEEPALIVE: Duration = Duration::from_secs(5);

impl Replica {
    pub(super) fn status(&self) -> Status {
        Status {
            id: self.header.id,
            log: self.header.log,
            position: self.log().position(),
            leader: Some(self.node.raft.leader_id).filter(|id| *id != raft::INVALID_ID),
            usage: self.log().state.as_ref().map_or_default(|state| state.data.usage()),
            lagging: self.lagging_voter(),
        }
    }

    /// What changes with every write is reported only when that `is_due`.
    pub(super) fn report(&mut self, is_due: bool, now: Instant, out: &mut Vec<Action>) {
        let status = self.status();
        let is_news = |old: Status| old.leader != status.leader || (is_due && old != status);
        if self.reported.is_some_and(|old| is_news(old) || self.report_at <= now) {
            self.reported = Some(status);
            self.report_at = now + KEEPALIVE;
            out.push(Action::ToAgent(ToAgent::Status(status)));
        }
    }
}

//! What a replica reports of itself to its agent.

use super::{Action, Replica};
use crate::log::Log;
use raft::{RawNode, StateRole};
use std::collections::BTreeSet;
use villein_core::internal::store::{ReplicaId, Status, ToAgent};
use villein_core::time::{Duration, Instant};

/// Pause between two reports of an unchanged status, by which the agent's host tells that this process still works.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Time within which a voter must have stored an entry.
const LAG: Duration = Duration::from_secs(5);

/// Finds a voter that answers the leader, but does not keep up.
#[derive(Debug, Default)]
pub(super) struct Lag {
    check_at: Instant,
    /// The last index at the previous check, and who has answered since.
    index: u64,
    answered: BTreeSet<ReplicaId>,
    lagging: Option<ReplicaId>,
}

impl Lag {
    pub(super) fn on_answer(&mut self, id: ReplicaId) {
        self.answered.insert(id);
    }

    pub(super) fn on_tick(&mut self, node: &RawNode<Log>, now: Instant) {
        let peers = node.raft.prs();
        if node.raft.state != StateRole::Leader {
            *self = Lag::default();
        } else if self.check_at <= now {
            let is_behind = |id: &ReplicaId| {
                peers.conf().voters().contains(*id)
                    && peers.get(*id).is_some_and(|peer| peer.matched < self.index)
            };
            self.lagging =
                std::mem::take(&mut self.answered).into_iter().chain([node.raft.id]).find(is_behind);
            self.check_at = now + LAG;
            self.index = node.store().position().index;
        }
    }
}

impl Replica {
    pub(super) fn status(&self) -> Status {
        Status {
            id: self.header.id,
            log: self.header.log,
            position: self.log().position(),
            leader: Some(self.node.raft.leader_id).filter(|id| *id != raft::INVALID_ID),
            usage: self.log().state.as_ref().map(|state| state.data.usage()).unwrap_or_default(),
            lagging: self.lag.lagging,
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

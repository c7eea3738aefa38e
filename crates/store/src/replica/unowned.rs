//! A replica that finds a log with another name or identity (store.md 11). It may not vote with that log, which may still be the
//! last copy of the keys.
//!
//! Invariant: the file stays as it is until a new log replaces it with all its keys, or until it is set aside. Meanwhile this
//! replica tells no other one anything, so its own ID need not be on the disk.

use super::{Action, Input, Replica};
use crate::file::{DiskOp, Header};
use crate::log::Log;
use crate::state::is_usable;
use crate::wire::Packet;
use villein_core::store::{Phase, ToAgent, ToReplica, UnownedLog, VoterList, are_related};
use villein_core::time::{Duration, Instant};

/// Pause between two ticks. They only show the agent that this process works.
const TICK: Duration = Duration::from_secs(5);

pub(super) struct Unowned {
    summary: UnownedLog,
    log: Log,
}

impl Unowned {
    /// The log must have a snapshot.
    pub(super) fn new(header: Header, mut log: Log) -> Unowned {
        // An entry may have been acknowledged without its owner's knowledge.
        log.apply(u64::MAX);
        let state = log.state.as_ref().expect("an empty log is not kept");
        let VoterList { lease_time, floor, first_token, size, .. } = state.list;
        let summary = UnownedLog {
            owner: header.owner,
            log: header.log,
            position: log.position(),
            modified: None,
            keys: state.data.usage().keys,
            lease_time,
            floor,
            first_token,
            size,
        };
        Unowned { summary, log }
    }

    /// Whether this is the first list of a recovery that has chosen this log.
    fn precedes(&self, list: &VoterList) -> bool {
        matches!(list.phase, Phase::Recovering(_))
            && are_related(list.version.log.store, self.summary.log.store)
            && list.version.index > self.summary.position.index
    }
}

impl Replica {
    /// Notes when the file was last written, in seconds since 1970. An operator may have to judge its age.
    pub fn set_modified(&mut self, unix_seconds: i64) {
        if let Some(unowned) = &mut self.unowned {
            unowned.summary.modified = Some(unix_seconds);
        }
    }

    pub(super) fn handle_beside_unowned_log(&mut self, now: Instant, input: Input, out: &mut Vec<Action>) {
        let Some(unowned) = self.unowned.take() else { return };
        if self.reported.is_none() {
            out.push(Action::ToAgent(ToAgent::Unowned(unowned.summary.clone().into())));
        }
        if self.tick_at <= now {
            self.tick_at = now + TICK;
            self.reported = Some(self.status());
            out.push(Action::ToAgent(ToAgent::Status(self.status())));
        }
        let is_source = match input {
            Input::FromAgent(ToReplica::Discard) => {
                return out.push(Action::Exit(vec![DiskOp::SetAside, DiskOp::SyncDirectory], Ok(())));
            }
            Input::FromAgent(ToReplica::Found(list)) if is_usable(&list) && list.version.index > 0 => {
                let is_source = unowned.precedes(&list);

                self.begin_log(list, unowned.log.state.filter(|_| is_source), now);
                is_source
            }
            // Only a leader that has given this replica a seat knows its ID. It repeats the packet.
            Input::FromAgent(ToReplica::Packet { bytes, .. })
                if Packet::decode(&bytes).is_some_and(|packet| packet.address().to == self.header.id) =>
            {
                false
            }
            _ => {
                self.unowned = Some(unowned);
                return;
            }
        };
        if !is_source {
            out.push(Action::ToAgent(ToAgent::SetAside(UnownedLog::REASON.to_owned())));
        }
        self.tick_at = now;
        self.begin_file(!is_source, now, out);
    }
}

//! The state machine: what all replicas have after the same entries.
//!
//! Invariant: every entry is applied once, in the order of the log, and its effect depends on nothing but the state.

use crate::digest;
use crate::kv::{Data, Receipts, Ticket};
use raft::eraftpb::ConfState;
use serde::{Deserialize, Serialize};
use villein_core::store::kv::{Error, Found, Scope, SessionId, Write};
use villein_core::store::{LogVersion, Role, VoterList, encode};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) command: Command,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    /// The first entry of a term, or the probe of an idle log.
    Noop,
    /// Replaces the list. It changes the role of at most one seat.
    Configure(Box<VoterList>),
    Write(Ticket, Write),
    EndSession(SessionId),
    /// Ends the lock delay that began at this index.
    EndDelay(u64),
    /// Raises the version of the log. No file in an earlier format has this entry.
    Upgrade(LogVersion),
}

/// What an entry has done.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    /// The outcome of a client's write.
    pub(crate) write: Option<(Ticket, Result<Found, Error>)>,
    pub(crate) changed: Vec<Scope>,
}

/// The state after the entry with this index and term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) list: VoterList,
    pub(crate) data: Data,
    receipts: Receipts,
    /// It is stored and sent beside the other fields, whose encoding is that of the first version.
    #[serde(skip)]
    pub(crate) version: LogVersion,
}

impl Entry {
    /// About its bytes in memory.
    pub(crate) fn weight(&self) -> usize {
        const BASE: usize = 128;
        if let Command::Write(_, write) = &self.command { BASE + write.change.weight() } else { BASE }
    }

    /// Whether entries from a peer or a disk follow this index without a gap, and can be applied.
    pub(crate) fn are_valid(entries: &[Entry], after: u64) -> bool {
        entries.iter().zip(1..).all(|(entry, offset)| {
            let is_next = after.checked_add(offset) == Some(entry.index);
            is_next && entry.command.is_valid()
        })
    }
}

impl Command {
    /// The version that a log has after this command, at least.
    pub(crate) fn log_version(&self) -> LogVersion {
        if let Command::Upgrade(version) = self { *version } else { LogVersion::FIRST }
    }
    fn is_valid(&self) -> bool {
        match self {
            Command::Noop | Command::EndSession(_) | Command::EndDelay(_) => true,
            Command::Write(_, write) => write.change.check().is_ok(),
            Command::Configure(list) => is_usable(list),
            Command::Upgrade(version) => is_supported(*version),
        }
    }
}

impl State {
    /// The first state of a log, with the keys and sessions of an earlier one.
    pub(crate) fn first(list: VoterList, earlier: Option<State>) -> State {
        let version = earlier.as_ref().map_or_default(|state| state.version);
        let (mut data, mut receipts) = earlier.map_or_default(|state| (state.data, state.receipts));
        let index = list.version.index;
        data.restart(index);
        receipts.restart(index);
        State { index, term: 1, list, data, receipts, version }
    }

    /// The snapshot for another replica. After the first version it begins with index 0, which release 0.5 refuses.
    pub(crate) fn encode(&self) -> Vec<u8> {
        if self.version == LogVersion::FIRST { encode(self) } else { encode(&(0_u8, self.version, self)) }
    }

    pub(crate) fn decode(snapshot: &[u8]) -> Option<State> {
        let (version, fields) = match snapshot {
            [0, version, fields @ ..] => (LogVersion(*version), fields),
            fields => (LogVersion::FIRST, fields),
        };
        postcard::from_bytes::<State>(fields).ok()?.complete(version)
    }

    /// Adds what a deserialized state lacks. Returns `None` if it breaks the invariants that applying an entry asserts.
    pub(crate) fn complete(mut self, version: LogVersion) -> Option<State> {
        self.version = version;
        self.data.sum_contents();
        self.is_valid().then_some(self)
    }

    /// What replicas compare, by [`digest::METHOD`]. It takes constant time.
    pub(crate) fn digest(&self) -> u64 {
        let numbers =
            [self.index, self.term, self.version.0.into(), self.list.version.index, self.list.fingerprint()];
        digest::of_numbers(&numbers, self.receipts.digest(self.data.digest()))
    }

    /// Whether no entries can lead from this state to one with a higher index.
    pub(crate) fn contradicts(&self, later: &State) -> bool {
        self.index < later.index && self.data.contradicts(&later.data, self.index)
    }

    pub(crate) fn apply(&mut self, &Entry { index, term, ref command }: &Entry) -> Applied {
        assert_eq!(index, self.index + 1, "entries are applied in order, and once");
        self.index = index;
        self.term = term;
        let mut applied = Applied::default();
        match command {
            Command::Noop => {}
            Command::Configure(list) => {
                self.list.clone_from(list);
                self.list.version.index = index;
            }
            Command::Write(ticket, write) => {
                let apply = || {
                    let items = self.data.write(&write.change, index, &mut applied.changed)?;
                    Ok(Found { index, applied: index, items })
                };
                applied.write = Some((*ticket, self.receipts.once(*ticket, write, index, apply)));
            }
            Command::EndSession(id) => self.data.end_session(*id, index, &mut applied.changed),
            Command::EndDelay(began) => self.data.end_delay(*began),
            Command::Upgrade(version) => self.version = self.version.max(*version),
        }
        applied
    }

    /// The members, as the engine wants them.
    pub(crate) fn members(&self) -> ConfState {
        let with = |role| self.list.seats.iter().filter(move |seat| seat.role == role).map(|seat| seat.id);
        ConfState::from((with(Role::Voter), with(Role::Learner)))
    }

    fn is_valid(&self) -> bool {
        (1..1 << 63).contains(&self.index)
            && is_supported(self.version)
            && is_usable(&self.list)
            && self.data.is_consistent()
    }
}

pub(crate) fn is_supported(version: LogVersion) -> bool {
    (LogVersion::FIRST..=LogVersion::LATEST).contains(&version)
}

/// Whether the engine can work with this list.
pub(crate) fn is_usable(list: &VoterList) -> bool {
    list.is_valid() && list.seats.iter().any(|seat| seat.role == Role::Voter)
}

//! Recent faults of the agent process that belong to no single feature: failed writes of its state, overload, and
//! problems of clients.
//!
//! A failed write counts until a later one succeeds. No fault counts for longer than [`FAULT_MEMORY`] after it was last seen.

use std::collections::BTreeMap;

use super::refusals::Refusals;
use villein_core::time::{Duration, Instant};
use villein_model::limits::PROBLEM_TEXT;
use villein_model::text::escape;

/// How long a past incident, such as a failed write or a stall, is reported as a problem. An alert has fired by then,
/// and a lasting cause triggers it again.
const FAULT_MEMORY: Duration = Duration::from_mins(10);

/// The same for the snapshot. A failed write is repeated every 30 s, so two intervals without an error mean success.
const SNAPSHOT_FAULT_MEMORY: Duration = Duration::from_secs(75);

/// A file that has its own code for writing. [`super::state_file`] tracks the failures of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FailedFile {
    Events,
    Keyring,
    Snapshot,
    Tags,
    FencingTokens,
    LongestLease,
    VoterList,
}

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The process did not run for this long.
    Stalled(Duration),
    /// Datagrams arrived faster than the agent handled them.
    Overflow,
    /// A write has failed with this error.
    WriteFailed(FailedFile, String),
}

/// The last fault of each kind, with its time.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    last: BTreeMap<Key, (Instant, Fault)>,
    pub(crate) refusals: Refusals,
    /// The readers of the previous agent's Consul API that have not come back, and since when they are awaited.
    pub(crate) missing_readers: BTreeMap<ReaderKind, (String, Instant)>,
    /// The last client of the Consul API that has asked for a session with neither checks nor a TTL, and when.
    pub(crate) unchecked_session: Option<(String, Instant)>,
    pub(crate) partial_filter: Option<PartialFilter>,
}

/// The last request for other hosts' checks with a filter on a field that only their own agents know.
#[derive(Debug)]
pub(crate) struct PartialFilter {
    pub(crate) client: String,
    pub(crate) field: &'static str,
    pub(crate) at: Instant,
}

/// A `User-Agent` and the shape of its requests. A container may come back with another address.
pub(crate) type ReaderKind = (String, u32);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Stalled,
    Overflow,
    Write(FailedFile),
}

impl Faults {
    pub(crate) fn record_unchecked_session(&mut self, client: &str, now: Instant) {
        self.unchecked_session = Some((shown_client(client), now));
    }

    pub(crate) fn record_partial_filter(&mut self, client: &str, field: &'static str, now: Instant) {
        self.partial_filter = Some(PartialFilter { client: shown_client(client), field, at: now });
    }

    pub(crate) fn record(&mut self, fault: Fault, now: Instant) {
        let key = match fault {
            Fault::Stalled(_) => Key::Stalled,
            Fault::Overflow => Key::Overflow,
            Fault::WriteFailed(file, _) => Key::Write(file),
        };
        self.last.insert(key, (now, fault));
    }

    /// Whether the last write has failed, however long ago.
    pub(crate) fn is_unwritten(&self, file: FailedFile) -> bool {
        self.last.contains_key(&Key::Write(file))
    }

    /// Forgets a failed write, because a later one has succeeded.
    pub(crate) fn on_written(&mut self, file: FailedFile) {
        self.last.remove(&Key::Write(file));
    }

    /// The faults that still count, each with its age.
    pub(crate) fn recent(&self, now: Instant) -> impl Iterator<Item = (Duration, &Fault)> {
        let memory = |fault: &Fault| match fault {
            Fault::WriteFailed(FailedFile::Snapshot, _) => SNAPSHOT_FAULT_MEMORY,
            _ => FAULT_MEMORY,
        };
        let all = self.last.values().map(move |(at, fault)| (now.since(*at), fault));
        all.filter(move |(age, fault)| *age < memory(fault))
    }
}

fn shown_client(client: &str) -> String {
    escape::line(&client.as_bytes()[..client.floor_char_boundary(PROBLEM_TEXT)]).into_owned()
}

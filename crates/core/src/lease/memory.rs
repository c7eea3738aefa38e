//! What a voter remembers over a restart of its agent.
//!
//! A voter that ends in order writes down what it has promised and granted, and the next one goes on as if it had only
//! stood still. The invariant: a memory counts for the very next life, on the same boot of the same machine, under the
//! same terms. Whatever differs, the voter abstains as after a crash. Only its [`ListMemory`] also counts under other terms.

use super::Terms;
use super::lists::ListMemory;
use super::voter::Votes;
use crate::limits;
use crate::time::{Duration, Instant};
use crate::wire::native;
use serde::{Deserialize, Serialize};

/// First bytes, with the number of the form. What follows is postcard.
const MAGIC: &[u8] = b"villein votes 2\n";

/// What earlier lives of an agent have left.
#[derive(Clone, Copy, Debug, Default)]
pub struct Past<'a> {
    /// The last bound that was saved, under any list; 0 if there is none.
    pub bound: u64,
    /// Microseconds since 1970. Numbers of leases begin above both: so they grow though clocks are wrong, and also though
    /// a disk was lost or voters are new.
    pub clock: u64,
    /// The longest time of a grant that was saved; zero if there is none.
    pub longest: Duration,
    /// Identifies the time for which this machine has been running; empty if that is not known.
    pub boot: &'a [u8],
    /// What [`Leases::memory`](super::Leases::memory) gave; empty if there is nothing. The driver has removed it from where
    /// it was.
    pub memory: &'a [u8],
}

/// All that must be the same for a memory to count. What the voter knows stands behind it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Header<'a> {
    boot: &'a [u8],
    own: &'a [u8],
    /// Fingerprint of the static list, or the replica ID.
    list: u64,
    /// Bound on the disk. Each life raises it, so a memory from before another life has a lower one.
    bound: u64,
}

impl Past<'_> {
    /// Lowest number that no lease has had.
    pub(super) fn floor(&self) -> u64 {
        self.bound.max(self.clock)
    }

    /// Head and legacy of a memory from this boot, and the bytes behind them.
    fn open(&self, now: Instant) -> Option<(Header<'_>, ListMemory, &[u8])> {
        let bytes = self.memory.strip_prefix(MAGIC).filter(|bytes| bytes.len() <= limits::LEASE_MEMORY)?;
        let ((head, list_memory), rest) =
            postcard::take_from_bytes::<(Header<'_>, ListMemory)>(bytes).ok()?;
        (head.boot == self.boot && !self.boot.is_empty() && list_memory.is_valid(now)).then_some((
            head,
            list_memory,
            rest,
        ))
    }

    /// Knowledge of the last life about lists, and whether it had the same one.
    pub(super) fn list_memory(&self, terms: &Terms, now: Instant) -> Option<(ListMemory, bool)> {
        self.open(now).map(|(head, list_memory, _)| (list_memory, head.list == terms.identity))
    }

    /// What the last life knew, if that counts.
    pub(super) fn votes(&self, terms: &Terms, now: Instant) -> Option<Votes> {
        let head = Header { boot: self.boot, own: &terms.own, list: terms.identity, bound: self.bound };
        let (found, _, bytes) = self.open(now)?;
        if found != head || self.bound == 0 {
            return None;
        }
        let (votes, rest) = postcard::take_from_bytes::<Votes>(bytes).ok()?;
        (rest.is_empty() && votes.is_valid(now)).then_some(votes)
    }
}

/// The bytes of what a voter knows; `None` if they are too many.
pub(super) fn write(
    terms: &Terms,
    boot: &[u8],
    list_memory: ListMemory,
    votes: Option<(u64, Votes)>,
) -> Option<Vec<u8>> {
    let bound = votes.as_ref().map_or(0, |(bound, _)| *bound);
    let mut bytes = MAGIC.to_vec();
    native::append(&Header { boot, own: &terms.own, list: terms.identity, bound }, &mut bytes);
    native::append(&list_memory, &mut bytes);
    let Some((_, mut votes)) = votes else { return Some(bytes) };
    let head = bytes.len();
    native::append(&votes, &mut bytes);
    if bytes.len() > limits::LEASE_MEMORY {
        // Hosts that wait ask again soon.
        votes.forget_waiting();
        bytes.truncate(head);
        native::append(&votes, &mut bytes);
    }
    (bytes.len() <= limits::LEASE_MEMORY).then_some(bytes)
}

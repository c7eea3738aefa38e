//! Paces the repetitions of long appends.
//!
//! While a follower has not acknowledged an append, the engine repeats it after every heartbeat. A long one travels over TCP, so
//! its copies would pile up on a slow link or before a slow disk, ahead of later entries and of the answers for that host.

use raft::eraftpb::Message;
use std::collections::BTreeMap;
use villein_core::internal::store::kv::limits::DATAGRAM;
use villein_core::internal::store::{ReplicaId, SEATS};
use villein_core::time::{Duration, Instant};

/// The pause before a repetition doubles from the first to the second.
const PAUSE: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];

/// The last long append for each follower.
#[derive(Debug, Default)]
pub(super) struct Repeats(BTreeMap<ReplicaId, Sent>);

#[derive(Debug)]
struct Sent {
    /// The leader's term, and the index that the entries follow.
    start: (u64, u64),
    at: Instant,
    pause: Duration,
}

impl Repeats {
    /// Whether an append may be sent now.
    pub(super) fn admits(&mut self, append: &Message, now: Instant) -> bool {
        // An entry has its command in `context`.
        if append.entries.iter().map(|entry| entry.context.len()).sum::<usize>() <= DATAGRAM {
            return true;
        }
        let start = (append.term, append.index);
        let pause = match self.0.get(&append.to).filter(|sent| sent.start == start) {
            Some(sent) if now.since(sent.at) < sent.pause => return false,
            Some(sent) => (sent.pause * 2).min(PAUSE[1]),
            None => PAUSE[0],
        };
        if self.0.len() > SEATS {
            self.0.clear();
        }
        self.0.insert(append.to, Sent { start, at: now, pause });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;

    /// The tenths of a second at which appends of so many bytes are admitted, each of which follows `index(tenth)`.
    fn admitted(bytes: usize, index: impl Fn(u32) -> u64) -> Vec<u32> {
        let mut repeats = Repeats::default();
        let entries = vec![Entry { context: vec![0; bytes].into(), ..Entry::default() }];
        let is_admitted = |tenth: &u32| {
            let append =
                Message { index: index(*tenth), entries: entries.clone().into(), ..Message::default() };
            repeats.admits(&append, Instant::ORIGIN + Duration::from_millis(100) * *tenth)
        };
        (0..60).filter(is_admitted).collect()
    }

    #[test]
    fn only_repetitions_of_long_appends_wait() {
        assert_eq!(admitted(DATAGRAM + 1, |_| 7), [0, 5, 15, 35, 55]);
        assert_eq!(admitted(DATAGRAM + 1, u64::from).len(), 60);
        assert_eq!(admitted(DATAGRAM, |_| 7).len(), 60);
    }
}

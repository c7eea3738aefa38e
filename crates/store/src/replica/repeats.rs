//! Paces the repetitions of long appends.
//!
//! While a follower has not acknowledged an append, the engine repeats it after every heartbeat. A long one travels over TCP, so
//! its copies would pile up on a slow link or before a slow disk, ahead of later entries and of the answers for that host.
//!
//! No pause suits every bandwidth. So a bulky append is followed by long heartbeats, which cannot overtake it, and is repeated only
//! once one of them has come back.

use std::collections::BTreeMap;

use super::fitness::long_context;
use raft::eraftpb::{Message, MessageType};
use villein_core::backoff::Backoff;
use villein_core::store::kv::limits::DATAGRAM;
use villein_core::store::{ReplicaId, SEATS};
use villein_core::time::{Duration, Instant};

/// The pause before a repetition.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(2));

/// Bytes from which an append is bulky. A copy of a shorter one costs little more than a long heartbeat and its response.
const BULKY: usize = 8 << 10;

/// The last long append for each follower.
#[derive(Debug, Default)]
pub(super) struct Repeats(BTreeMap<ReplicaId, Sent>);

#[derive(Debug)]
struct Sent {
    /// The leader's term, and the index that the entries follow.
    start: (u64, u64),
    at: Instant,
    backoff: Backoff,
    /// The time of the last copy, while that may still be under way.
    pending_since: Option<Instant>,
}

/// What to do with an append.
pub(super) enum Pace {
    Send,
    Drop,
    /// Send this heartbeat instead.
    Probe(Box<Message>),
}

impl Repeats {
    pub(super) fn pace(&mut self, append: &Message, now: Instant) -> Pace {
        // An entry has its command in `context`.
        let bytes: usize = append.entries.iter().map(|entry| entry.context.len()).sum();
        if bytes <= DATAGRAM {
            return Pace::Send;
        }
        let start = (append.term, append.index);
        let backoff = match self.0.get_mut(&append.to).filter(|sent| sent.start == start) {
            Some(sent) if now.since(sent.at) < sent.backoff.delay() => return Pace::Drop,
            Some(Sent { pending_since: Some(since), at, backoff, .. }) => {
                *at = now;
                backoff.advance();
                let Message { from, to, term, .. } = *append;
                let (msg_type, context) = (MessageType::MsgHeartbeat, long_context(*since).into());
                return Pace::Probe(
                    Message { msg_type, from, to, term, context, ..Message::default() }.into(),
                );
            }
            Some(sent) => {
                sent.backoff.advance();
                sent.backoff
            }
            None => BACKOFF,
        };
        if self.0.len() > SEATS {
            self.0.clear();
        }
        self.0.insert(
            append.to,
            Sent { start, at: now, backoff, pending_since: (bytes >= BULKY).then_some(now) },
        );
        Pace::Send
    }

    pub(super) fn on_long_response(&mut self, response: &Message) {
        if let Some(sent) = self.0.get_mut(&response.from)
            && let Some(since) = sent.pending_since.take_if(|since| *response.context == long_context(*since))
        {
            sent.at = since;
        }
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
            matches!(repeats.pace(&append, Instant::ORIGIN + Duration::from_millis(100) * *tenth), Pace::Send)
        };
        (0..60).filter(is_admitted).collect()
    }

    #[test]
    fn bulky_append_is_repeated_once_a_later_heartbeat_has_returned() {
        assert_eq!(admitted(BULKY, |_| 7), [0]);
        let entries = vec![Entry { context: vec![0; BULKY].into(), ..Entry::default() }];
        let (mut repeats, append) =
            (Repeats::default(), Message { entries: entries.into(), ..Message::default() });
        let after = |pauses| Instant::ORIGIN + BACKOFF.max() * pauses;
        repeats.pace(&append, after(0));
        let Pace::Probe(heartbeat) = repeats.pace(&append, after(1)) else {
            panic!("the first copy is under way")
        };
        repeats.on_long_response(&heartbeat);
        assert!(matches!(repeats.pace(&append, after(1)), Pace::Send));
        repeats.on_long_response(&heartbeat);
        assert!(matches!(repeats.pace(&append, after(2)), Pace::Probe(_)), "it has preceded the second copy");
    }

    #[test]
    fn only_repetitions_of_long_appends_wait() {
        assert_eq!(admitted(DATAGRAM + 1, |_| 7), [0, 5, 15, 35, 55]);
        assert_eq!(admitted(DATAGRAM + 1, u64::from).len(), 60);
        assert_eq!(admitted(DATAGRAM, |_| 7).len(), 60);
    }
}

//! Answers of a few kilobytes, which travel as several datagrams (store.md 7).
//!
//! A connection costs three round trips and a descriptor, and a firewall may drop it. Parts cost a voter no state, so one key can
//! reach thousands of hosts at once. Nothing is acknowledged: an agent that lacks a part asks again, and soon asks for TCP.

use crate::limits::NODES;
use crate::store::kv::{Answers, Asks, limits};
use crate::store::{Part, encode};
use crate::text::Text;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
/// Upper bound of the bytes of a part's datagram beside its contents and its sender's name.
const ENVELOPE: usize = 80;
/// Incomplete messages that are kept. The parts of one are sent together, so few overlap.
const INCOMPLETE: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Parts {
    /// The hosts whose last questions have allowed parts.
    takers: BTreeSet<Text>,
    last_message: u64,
    incomplete: VecDeque<Incomplete>,
}

#[derive(Debug)]
struct Incomplete {
    from: Text,
    message: u64,
    parts: BTreeMap<u8, Text>,
}

impl Parts {
    /// The numbers of messages begin at the run ID, so that parts of two runs are not joined.
    pub(super) fn new(run: u64) -> Parts {
        Parts { last_message: run, ..Parts::default() }
    }

    pub(super) fn on_asks(&mut self, from: &Text, asks: &Asks) {
        if asks.takes_parts {
            if self.takers.len() >= NODES {
                self.takers.clear();
            }
            if !self.takers.contains(from) {
                self.takers.insert(from.clone());
            }
        } else if !asks.asks.is_empty() {
            self.takers.remove(from);
        }
    }

    /// `None` if these answers need TCP.
    pub(super) fn split(&mut self, from: &Text, to: &Text, answers: &Answers) -> Option<Vec<Part>> {
        let size = limits::DATAGRAM - ENVELOPE - from.len();
        let bytes = self.takers.contains(to).then(|| encode(answers))?;
        let count = Some(bytes.len().div_ceil(size)).filter(|count| *count <= limits::PARTS)? as u8;
        self.last_message = self.last_message.wrapping_add(1);
        let part = |(index, bytes): (u8, &[u8])| Part {
            message: self.last_message,
            index,
            count,
            bytes: bytes.into(),
        };
        Some((0..).zip(bytes.chunks(size)).map(part).collect())
    }

    /// Returns the answers that this part completes.
    pub(super) fn join(
        &mut self,
        from: &Text,
        Part { message, index, count, bytes }: Part,
    ) -> Option<Answers> {
        let at = self.incomplete.iter().position(|known| known.message == message && known.from == *from);
        let known = at.and_then(|at| self.incomplete.remove(at));
        let mut whole =
            known.unwrap_or_else(|| Incomplete { from: from.clone(), message, parts: BTreeMap::new() });
        whole.parts.insert(index, bytes);
        if whole.parts.len() >= count.into() {
            let bytes: Vec<&[u8]> = whole.parts.values().map(Text::as_bytes).collect();
            return postcard::from_bytes(&bytes.concat()).ok();
        }
        self.incomplete.truncate(INCOMPLETE - 1);
        self.incomplete.push_front(whole);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::NAME;
    use crate::store::kv::{Answer, Ask, ReplicaDetails};
    use crate::store::{Body, Envelope, ListVersion, LogId};
    use proptest::prelude::*;

    /// Each missing watch takes a byte.
    fn answers(bytes: usize) -> Answers {
        let missing = (0..bytes as u64).map(|number| number % 100).collect();
        let answers = vec![(1, Answer::Pong { missing, has_quorum: true })];
        Answers { run: 1, leads: None, applied: 1, answers, details: ReplicaDetails::default() }
    }

    fn sender(takes_parts: bool) -> Parts {
        let mut parts = Parts::new(u64::MAX - 1);
        parts.on_asks(&"b".into(), &Asks { run: 1, asks: vec![(1, Ask::Ping(Vec::new()))], takes_parts });
        parts
    }

    #[test]
    fn parts_need_consent_and_a_short_answer() {
        for (takes_parts, bytes, count) in [(true, 5000, Some(5)), (false, 5000, None), (true, 20_000, None)]
        {
            let parts = sender(takes_parts).split(&"a".into(), &"b".into(), &answers(bytes));
            assert_eq!(parts.map(|parts| parts.len()), count);
        }
    }

    #[test]
    fn part_fits_into_a_datagram() {
        let from = Text::from(vec![b'a'; NAME]);
        let log = LogId { store: u64::MAX, epoch: u32::MAX, nonce: u32::MAX };
        let version = Some(ListVersion { log, index: u64::MAX });
        let part = sender(true).split(&from, &"b".into(), &answers(5000)).expect("it is short").remove(0);
        assert!(encode(&Envelope { from, version, body: Body::Part(part) }).len() <= limits::DATAGRAM);
    }

    proptest! {
        #[test]
        fn messages_are_joined_in_any_order_and_never_mixed(order in Just((0..8).collect::<Vec<usize>>()).prop_shuffle()) {
            let (mut sender, mut receiver, from) = (sender(true), Parts::default(), Text::from("a"));
            let sent = [answers(2500), answers(5000)];
            let parts: Vec<Part> =
                sent.iter().flat_map(|answers| sender.split(&from, &"b".into(), answers).expect("it is short")).collect();
            let mut joined: Vec<Answers> = order.iter().filter_map(|at| receiver.join(&from, parts[*at].clone())).collect();
            joined.sort_by_key(|answers| encode(answers).len());
            prop_assert_eq!(joined, sent);
        }
    }
}

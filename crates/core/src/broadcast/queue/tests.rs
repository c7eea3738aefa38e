//! The order of sending, the bounds of the queues, and messages that come back.

use super::*;
use crate::broadcast::{Broadcasts, SerfQueue};
use crate::limits;
use crate::member::{Versions, WireAddr};
use crate::time::Instant;
use crate::wire::message::Message;
use crate::wire::serf::Batch;
use proptest::prelude::*;

fn subject(name: &[u8]) -> Identity {
    Identity::new(name, WireAddr::from_ip([127, 0, 0, 1].into()), 7946, Versions::ours(5), &[])
}

/// A message of this length that is different from all others.
fn encoded(length: usize, number: u64) -> Encoded {
    Encoded { bytes: vec![3; length], native: length..length, fingerprint: number }
}

fn extract(queue: &mut Queue, overhead: usize, room: usize, limit: u32) -> (Vec<usize>, Vec<Token>) {
    queue.mix();
    queue.take((overhead, room, 1000), Dialect::Serf);
    let lengths = queue.taken().map(|item| item.native.start).collect();
    let mut finished = Vec::new();
    queue.put_back(1, limit, &mut Echo::default(), &mut finished);
    (lengths, finished)
}

#[test]
fn send_order_matches_the_recorded_trace() {
    let trace: serde_json::Value =
        serde_json::from_str(include_str!("../../../tests/golden/queue-trace.json")).unwrap();
    let mut queue = Queue::default();
    let steps = trace["steps"].as_array().unwrap();
    assert!(steps.len() > 10);
    for step in steps {
        let number = |key: &str| usize::try_from(step[key].as_u64().unwrap()).unwrap();
        let token = |name: &str| Token(u64::from(name.as_bytes()[0]));
        let names = step["finished"].as_array().cloned().unwrap_or_default();
        let expected: Vec<Token> = names.iter().map(|name| token(name.as_str().unwrap())).collect();
        let mut finished = Vec::new();
        if step["op"] == "queue" {
            let name = step["name"].as_str().unwrap();
            let about = (Some(subject(name.as_bytes())), Some(token(name)));
            queue.push(&encoded(number("len"), queue.pushed), 0, about, &mut finished);
        } else {
            let (lengths, done) = extract(&mut queue, number("overhead"), number("limit"), 4);
            let wanted: Vec<usize> =
                step["lens"].as_array().unwrap().iter().map(|n| n.as_u64().unwrap() as usize).collect();
            assert_eq!(lengths, wanted, "{step}");
            assert_eq!(queue.len(), number("left"), "{step}");
            finished = done;
        }
        assert_eq!(finished, expected, "{step}");
    }
}

/// The algorithm of gossip.md 10.2 as it is written there, without an index.
fn naive(items: &mut Vec<(u32, usize, u64)>, overhead: usize, room: usize, limit: u32) -> Vec<usize> {
    let mut used = 0;
    let mut taken = Vec::new();
    let mut tiers: Vec<u32> = items.iter().map(|item| item.0).collect();
    tiers.sort_unstable();
    tiers.dedup();
    for tier in tiers {
        loop {
            let free = room as i64 - used as i64 - overhead as i64;
            let best = items
                .iter()
                .copied()
                .filter(|item| item.0 == tier && item.1 as i64 <= free)
                .max_by_key(|item| (item.1, item.2));
            let Some(best) = best.filter(|_| free > 0) else { break };
            items.retain(|item| *item != best);
            used += overhead + best.1;
            taken.push(best);
        }
    }
    items.extend(taken.iter().filter(|item| item.0 + 1 < limit).map(|item| (item.0 + 1, item.1, item.2)));
    taken.iter().map(|item| item.1).collect()
}

proptest! {
    #[test]
    fn queue_agrees_with_a_naive_model(steps in prop::collection::vec((any::<bool>(), 1usize..60, 0usize..150), 1..60)) {
        let (mut queue, mut model, mut id) = (Queue::default(), Vec::new(), 0);
        for (push, length, room) in steps {
            if push {
                id += 1;
                queue.push(&encoded(length, id), 0, (None, None), &mut Vec::new());
                model.push((0, length, id));
            } else {
                prop_assert_eq!(extract(&mut queue, 2, room, 4).0, naive(&mut model, 2, room, 4));
            }
            prop_assert_eq!(queue.len(), model.len());
        }
    }
}

/// Old members misread a longer table of lengths (gossip.md 20.1).
#[test]
fn packet_message_count_fits_older_members() {
    let mut broadcasts = Broadcasts::new(1);
    for number in 0..100u8 {
        broadcasts.push_member(&subject(&[number]), &encoded(2, 1), None);
        broadcasts.push_serf(SerfQueue::Intents, &encoded(2, 2), None);
        broadcasts.push_serf(SerfQueue::Events, &encoded(2, 3), None);
    }
    let mut packets = Vec::new();
    while !broadcasts.is_empty() {
        let mut batch = Batch::default();
        broadcasts.fill(Instant::ORIGIN, 1 << 16, &mut batch, |_| {});
        packets.push(batch.len());
    }
    assert_eq!(packets, [127, 127, 46]);
}

#[test]
fn most_transmitted_message_is_dropped_first() {
    let mut broadcasts = Broadcasts::new(4);
    broadcasts.serf_members = 5;
    // The first message is sent in two packets, those after it in one, the others in none.
    let sent = limits::COMPOUND_PARTS;
    let tokens: Vec<Token> = (0..limits::SERF_QUEUE).map(|_| broadcasts.token()).collect();
    for (number, token) in tokens.iter().enumerate() {
        broadcasts.push_serf(SerfQueue::Events, &encoded(2 + number, 1), Some(*token));
        if number + 1 == sent || number == 0 {
            broadcasts.fill(Instant::ORIGIN, 1 << 20, &mut Batch::default(), |_| {});
        }
    }
    assert_eq!(broadcasts.depth(SerfQueue::Events), limits::SERF_QUEUE);
    // The message that was sent twice is dropped first, then the shortest of those that were sent once. Messages
    // that were never sent stay, though they are shorter.
    for dropped in &tokens[..sent] {
        broadcasts.push_serf(SerfQueue::Events, &encoded(2, 1), None);
        assert_eq!(broadcasts.pop_finished(), Some(*dropped));
    }
    assert_eq!(broadcasts.depth(SerfQueue::Events), limits::SERF_QUEUE);
}

#[test]
fn a_full_queue_drops_its_last_and_counts_it() {
    let mut broadcasts = Broadcasts::new(4);
    let token = broadcasts.token();
    broadcasts.push_serf(SerfQueue::Events, &encoded(2, 1), Some(token));
    for _ in 1..limits::SERF_QUEUE {
        broadcasts.push_serf(SerfQueue::Events, &encoded(3, 1), None);
    }
    assert_eq!(broadcasts.take_dropped(SerfQueue::Events), 0);
    broadcasts.push_serf(SerfQueue::Events, &encoded(3, 1), None);
    broadcasts.push_serf(SerfQueue::Events, &encoded(3, 1), None);
    assert_eq!(SerfQueue::ALL.map(|queue| broadcasts.take_dropped(queue)), [0, 0, 2]);
    assert_eq!(broadcasts.take_dropped(SerfQueue::Events), 0);
    assert_eq!(broadcasts.depth(SerfQueue::Events), limits::SERF_QUEUE);
    assert_eq!((broadcasts.pop_finished(), broadcasts.pop_finished()), (Some(token), None));
}

#[test]
fn new_messages_are_forwarded_separately_and_once() {
    let mut broadcasts = Broadcasts::new(4);
    (broadcasts.nodes, broadcasts.serf_members, broadcasts.holds_news) = (5, 5, true);
    broadcasts.push_serf(SerfQueue::Events, &encoded(9, 1), None);
    let ride = |broadcasts: &mut Broadcasts| {
        let mut batch = Batch::default();
        broadcasts.fill(Instant::ORIGIN, 1000, &mut batch, |_| {});
        batch.len()
    };
    assert_eq!((broadcasts.has_unsent(), ride(&mut broadcasts)), (true, 0));
    let mut batch = Batch::default();
    broadcasts.take_unsent(1000, Dialect::Serf);
    broadcasts.add_taken(&mut batch, false);
    broadcasts.put_back(3);
    assert_eq!((batch.len(), broadcasts.has_unsent()), (1, false));
    // One of four transmissions is left.
    assert_eq!((ride(&mut broadcasts), ride(&mut broadcasts), broadcasts.is_empty()), (1, 0, true));
}

#[test]
fn echoed_message_is_not_retransmitted() {
    let mut message = Encoded::default();
    message.set(&Message::User(b"x"));
    let native = message.bytes[message.native.clone()].to_vec();
    let told = |broadcasts: &mut Broadcasts| {
        broadcasts.take_unsent(1000, Dialect::Native);
        broadcasts.put_back(1);
    };
    for is_own in [true, false] {
        let mut broadcasts = Broadcasts::new(4);
        broadcasts.serf_members = 50;
        broadcasts.expect(2);
        if !is_own {
            assert!(!broadcasts.hear(&native), "nothing is queued yet");
        }
        let token = broadcasts.token();
        broadcasts.push_serf(SerfQueue::Events, &message, Some(token));
        assert!(!broadcasts.hear(b"other"));
        told(&mut broadcasts);
        assert!(broadcasts.hear(&native));
        if is_own {
            assert!(!broadcasts.is_empty());
            assert!(broadcasts.hear(&native));
        }
        assert!(broadcasts.is_empty());
        assert_eq!(broadcasts.pop_finished(), Some(token));
    }
}

#[test]
fn message_echoed_before_sending_is_sent_once() {
    let mut broadcasts = Broadcasts::new(4);
    broadcasts.serf_members = 50;
    broadcasts.expect(1);
    let mut message = Encoded::default();
    message.set(&Message::User(b"x"));
    broadcasts.push_serf(SerfQueue::Events, &message, None);
    let native = message.bytes[message.native.clone()].to_vec();
    assert!(broadcasts.hear(&native) && broadcasts.has_unsent());
    broadcasts.take_unsent(1000, Dialect::Native);
    broadcasts.put_back(3);
    assert!(broadcasts.is_empty());
}

#[test]
fn echo_is_trusted_only_without_recent_loss() {
    let mut echo = Echo { senders: 3, in_a_row: Echo::TRUSTED };
    assert!(echo.ends(3) && !echo.ends(2));
    echo.learn(2);
    for _ in 0..Echo::TRUSTED {
        assert!(!echo.ends(3), "one was lost lately");
        echo.learn(3);
    }
    assert!(echo.ends(3));
    assert_eq!([0, 1, 3].map(|heard| echo.limit(heard, 4)), [16, 8, 4]);
    // The number of neighbours is unknown.
    assert!(!Echo { senders: 0, ..echo }.ends(9));
}

#[test]
fn push_pull_members_are_gossiped_when_others_join_too() {
    let mut broadcasts = Broadcasts::new(4);
    for (number, name) in (1..).zip([b"a", b"b", b"c"]) {
        broadcasts.push_member(&subject(name), &encoded(10, number), None);
    }
    broadcasts.age_members(b"a");
    assert_eq!(broadcasts.queues[0].news.len(), 1);
    broadcasts.push_member(&subject(b"d"), &encoded(10, 4), None);
    assert_eq!(broadcasts.queues[0].news, [0, 1, 2, 3]);
}

//! Missed events are delivered in order.

use crate::lab::{Lab, addr, config, user_events};
use villein_core::command::Command;
use villein_core::member::Status;
use villein_core::time::Duration;
use villein_core::wire::message::{Message, SerfMessage, UserEvent};
use villein_core::wire::native::encode;

/// Fires events with changing names. Their payloads are these numbers.
fn fire(lab: &mut Lab, index: usize, numbers: std::ops::RangeInclusive<usize>) {
    for number in numbers {
        let name = ["a", "b", "c"][number * 7 % 3];
        lab.event(index, name, number.to_string().as_bytes());
    }
}

fn heard(lab: &mut Lab, index: usize) -> Vec<usize> {
    let number = |payload: Vec<u8>| String::from_utf8(payload).expect("text").parse().expect("a number");
    user_events(&lab.take_events(index)).into_iter().map(|(_, payload)| number(payload)).collect()
}

/// A node remembers the events of 512 Lamport times.
#[test]
fn missed_events_stay_ordered_beyond_the_buffer_size() {
    let mut lab = Lab::new();
    lab.add(config("old", 0));
    fire(&mut lab, 0, 1..=700);
    lab.add(config("new", 1));
    lab.command(1, Command::Join { addrs: vec![addr(0)], ignore_old: false });
    lab.run_for(Duration::from_mins(1));
    assert_eq!(heard(&mut lab, 1), (189..=700).collect::<Vec<_>>());
}

#[test]
fn missed_events_arrive_in_order_after_a_partition_or_stop() {
    for (is_native, is_stopped) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut lab = Lab::cluster_with(3, |_, config| config.native = is_native);
        fire(&mut lab, 0, 1..=505);
        lab.run_for(Duration::from_mins(2));
        heard(&mut lab, 2);
        if is_stopped {
            lab.pause(2);
        } else {
            (0..2).for_each(|index| lab.cut(index, 2));
        }
        lab.run_for(Duration::from_secs(1));
        fire(&mut lab, 0, 506..=535);
        lab.run_for(Duration::from_mins(1));
        assert_eq!(lab.status(0, "node2"), Status::Failed);
        if is_stopped {
            lab.resume(2);
        } else {
            lab.heal();
        }
        lab.run_for(Duration::from_mins(5));
        let expected: Vec<usize> = (506..=535).collect();
        assert_eq!(heard(&mut lab, 2), expected, "native: {is_native}, stopped: {is_stopped}");
    }
}

/// A long event takes longer to arrive than a short one.
#[test]
fn later_events_wait_for_a_large_event_in_transit() {
    let mut lab = Lab::cluster(5);
    lab.clear_records();
    for (name, length) in [("deploy", 60_000), ("restart", 1), ("deploy", 2000), ("restart", 2)] {
        lab.event(1, name, &vec![b'x'; length]);
    }
    lab.run_for(Duration::from_secs(5));
    for index in 0..5 {
        let heard: Vec<usize> =
            user_events(&lab.take_events(index)).into_iter().map(|(_, payload)| payload.len()).collect();
        assert_eq!(heard, [60_000, 1, 2000, 2], "node{index}");
    }
}

/// The wait ends even if an event is lost for good, because no node knows how many are missing.
#[test]
fn wait_for_a_missing_event_is_bounded() {
    let mut lab = Lab::cluster(2);
    lab.clear_records();
    lab.event(0, "first", b"");
    lab.run_for(Duration::from_secs(1));
    // This event is from a member that was cut off and has gone on counting.
    let event = UserEvent { ltime: 9, name: b"later", payload: None, coalesce: false };
    let mut bytes = Vec::new();
    encode(&Message::Serf(SerfMessage::UserEvent(event)), &mut bytes);
    lab.inject(1, &bytes);
    lab.run_for(Duration::from_secs(5));
    let names: Vec<String> = user_events(&lab.take_events(1)).into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["first", "later"]);
}

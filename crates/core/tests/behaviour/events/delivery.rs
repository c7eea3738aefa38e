//! Every user event reaches every node once.

use crate::lab::{Lab, config, text, user_events};
use villein_core::command::{Command, CommandError, Reply, Size};
use villein_core::text::Text;
use villein_core::time::Duration;

#[test]
fn every_event_reaches_every_node_once_with_its_payload() {
    let mut lab = Lab::cluster(5);
    lab.clear_records();
    let mut expected = Vec::new();
    for number in 0..20u8 {
        let payload = vec![number; usize::from(number) * 20];
        lab.event(usize::from(number) % 5, &format!("event{number}"), &payload);
        expected.push((format!("event{number}"), payload));
        lab.run_for(Duration::from_millis(50));
    }
    lab.run_for(Duration::from_mins(1));
    expected.sort();
    for index in 0..5 {
        let mut events = user_events(&lab.take_events(index));
        events.sort();
        assert_eq!(events, expected, "node{index}");
    }
}

/// This happens when each node has the same line in its crontab.
#[test]
fn all_nodes_may_fire_in_the_same_moment() {
    const NODES: usize = 80;
    let mut lab = Lab::cluster(NODES);
    lab.clear_records();
    for index in 0..NODES {
        lab.start(index, Command::UserEvent { name: name(index), payload: None, coalesce: false });
    }
    lab.run_for(Duration::from_secs(20));
    let mut expected: Vec<String> = (0..NODES).map(|index| name(index).to_string()).collect();
    expected.sort();
    for index in 0..NODES {
        let mut events: Vec<String> =
            user_events(&lab.take_events(index)).into_iter().map(|event| event.0).collect();
        events.sort();
        assert_eq!(events, expected, "node{index}");
    }
}

/// An operator who stops a service and starts it again wants it to run. A burst of events takes several packets.
#[test]
fn events_of_one_node_arrive_in_order() {
    for is_native in [true, false] {
        let mut lab = Lab::cluster_with(3, |_, config| config.native = is_native);
        lab.clear_records();
        let names: Vec<String> = (10..99).map(|number| format!("event{number}")).collect();
        for name in &names {
            lab.start(0, Command::UserEvent { name: text(name), payload: None, coalesce: false });
        }
        lab.run_for(Duration::from_secs(20));
        for index in 0..3 {
            let events: Vec<String> =
                user_events(&lab.take_events(index)).into_iter().map(|event| event.0).collect();
            assert_eq!(events, names, "node{index}, native: {is_native}");
        }
    }
}

fn name(index: usize) -> Text {
    text(&format!("event{index}"))
}

#[test]
fn events_of_one_name_are_coalesced_if_allowed() {
    let mut lab = Lab::cluster(2);
    lab.clear_records();
    for payload in [b"1", b"2", b"3"] {
        let name = "burst".into();
        let command = Command::UserEvent { name, payload: Some(payload.as_slice().into()), coalesce: true };
        assert_eq!(lab.command(0, command), Reply::Done);
    }
    lab.run_for(Duration::from_secs(10));
    for index in 0..2 {
        assert_eq!(user_events(&lab.take_events(index)), [("burst".to_owned(), b"3".to_vec())]);
    }
}

#[test]
fn new_node_gets_old_events_only_with_replay() {
    let mut lab = Lab::cluster(2);
    lab.event(0, "early", b"");
    lab.run_for(Duration::from_secs(10));
    for (index, ignore_old, expected) in [(2, true, 0), (3, false, 1)] {
        let newcomer = lab.add(config(&format!("node{index}"), index));
        let reply = lab.command(newcomer, Command::Join { addrs: vec![crate::lab::addr(0)], ignore_old });
        assert_eq!(reply, Reply::Joined { contacted: 1, failures: vec![] });
        lab.run_for(Duration::from_secs(45));
        assert_eq!(user_events(&lab.take_events(newcomer)).len(), expected, "ignore_old = {ignore_old}");
    }
}

/// The same is true for a node that joined later than others, and wants no earlier events.
#[test]
fn events_missed_in_a_short_partition_are_recovered() {
    let mut lab = Lab::cluster(3);
    lab.event(0, "early", b"");
    lab.run_for(Duration::from_secs(5));
    let newcomer = lab.add(config("node3", 3));
    let join = Command::Join { addrs: vec![crate::lab::addr(0)], ignore_old: true };
    assert_eq!(lab.command(newcomer, join), Reply::Joined { contacted: 1, failures: vec![] });
    lab.run_for(Duration::from_secs(5));
    (0..3).for_each(|index| lab.cut(index, newcomer));
    lab.event(0, "lost", b"");
    lab.run_for(Duration::from_millis(1300));
    lab.heal();
    lab.event(0, "later", b"");
    lab.run_for(Duration::from_secs(10));
    let mut heard: Vec<String> =
        user_events(&lab.take_events(newcomer)).into_iter().map(|event| event.0).collect();
    heard.sort();
    assert_eq!(heard, ["later", "lost"]);
}

#[test]
fn an_event_over_the_limit_is_refused() {
    let mut lab = Lab::cluster_with(1, |_, config| config.native = false);
    let mut fire = |length: usize| {
        let command =
            Command::UserEvent { name: "n".into(), payload: Some(vec![b'x'; length].into()), coalesce: true };
        lab.command(0, command)
    };
    assert_eq!(fire(481), Reply::Done);
    let size = |payload, total| Size::new([("name", 1), ("payload", payload)], total);
    let encoded =
        |payload, total| CommandError::EncodedEventTooLong { limit: 512, size: size(payload, total) };
    assert_eq!(fire(482), Reply::Failed(encoded(482, 513)));
    assert_eq!(fire(511), Reply::Failed(encoded(511, 542)));
    assert_eq!(fire(512), Reply::Failed(CommandError::EventTooLong { limit: 512, size: size(512, 513) }));
}

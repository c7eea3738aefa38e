//! New messages are forwarded at once, and probes repair what is lost.

use crate::lab::{Lab, user_events};
use villein_core::member::Status;
use villein_core::note::Note;
use villein_core::time::Duration;

/// The lab delivers each packet after a millisecond.
#[test]
fn event_reaches_all_nodes_in_a_few_hops() {
    let mut lab = calm(40);
    let before: usize = (0..40).map(|index| lab.sent(index)).sum();
    lab.event(7, "deploy", b"1");
    // Four steps are enough, because the fourth power of three is more than forty.
    lab.run_for(Duration::from_millis(4));
    for index in 0..40 {
        assert_eq!(user_events(&lab.take_events(index)).len(), 1, "node{index}");
    }
    // The event has come back from all sides, so no node sends it any more.
    lab.run_for(Duration::from_millis(400));
    let sent = (0..40).map(|index| lab.sent(index)).sum::<usize>() - before;
    let probes = 2 * 40;
    assert!(sent <= 3 * 40 + probes, "{sent} packets");
}

/// The gossip is over when this node can hear again, and a full exchange would come half a minute later.
#[test]
fn missed_event_is_repaired_by_the_next_probes() {
    for seed in 0..5 {
        let mut lab = Lab::cluster(10 + seed);
        lab.run_for(Duration::from_secs(10));
        lab.clear_records();
        (0..9).for_each(|other| lab.cut(9, other));
        (10..10 + seed).for_each(|other| lab.cut(9, other));
        lab.event(0, "deploy", b"1");
        lab.run_for(Duration::from_secs(2));
        assert!(user_events(&lab.take_events(9)).is_empty());
        lab.heal();
        lab.run_for(Duration::from_secs(4));
        assert_eq!(user_events(&lab.take_events(9)).len(), 1, "with {} nodes", 10 + seed);
        assert_eq!(lab.status(0, "node9"), Status::Alive);
    }
}

#[test]
fn nodes_of_both_dialects_understand_each_other() {
    let mut lab = Lab::cluster_with(12, |index, config| config.native = index % 3 > 0);
    lab.run_for(Duration::from_secs(10));
    for index in 0..12 {
        assert!(lab.statuses(index).len() == 12, "node{index}");
        assert!(lab.statuses(index).values().all(|status| *status == Status::Alive));
    }
    lab.clear_records();
    for index in 0..12 {
        lab.event(index, &format!("event{index}"), b"x");
        lab.run_for(Duration::from_secs(3));
    }
    for index in 0..12 {
        assert_eq!(user_events(&lab.take_events(index)).len(), 12, "node{index}");
    }
}

/// The probes show that all nodes know the same, so hardly anything else is sent.
#[test]
fn converged_cluster_skips_most_push_pulls() {
    let mut lab = Lab::cluster(30);
    lab.run_for(Duration::from_mins(2));
    lab.clear_records();
    lab.run_for(Duration::from_mins(10));
    let is_exchange = |note: &&Note| matches!(note, Note::PushPullStarted { .. });
    let exchanges: usize = (0..30).map(|index| lab.notes(index).filter(is_exchange).count()).sum();
    // An exchange is due every half minute, and three of four are left out.
    assert!((1..=30 * 20 / 2).contains(&exchanges), "{exchanges} exchanges");
}

/// A cluster in which events come back from all sides, which they do not while nodes join.
fn calm(nodes: usize) -> Lab {
    let mut lab = Lab::cluster(nodes);
    for number in 0..3 {
        lab.event(number, &format!("before{number}"), b"");
        lab.run_for(Duration::from_secs(5));
    }
    lab.clear_records();
    lab
}

#[test]
fn large_event_is_fetched_from_its_announcer_when_links_are_cut() {
    // Of 27 nodes, those at places 4, 13 and 22 tell the one at place 14, and the second one on a spare way.
    let mut names: Vec<(String, usize)> = (0..27).map(|index| (format!("node{index}"), index)).collect();
    names.sort();
    let at = |place: usize| names[place].1;
    let mut lab = calm(27);
    (0..27).filter(|place| ![13, 14].contains(place)).for_each(|place| lab.cut(at(place), at(14)));
    lab.event(at(2), "deploy", &[b'x'; 400]);
    lab.run_for(Duration::from_millis(20));
    assert_eq!(user_events(&lab.take_events(at(13))).len(), 1);
    assert_eq!(user_events(&lab.take_events(at(14))), []);
    lab.run_for(Duration::from_millis(400));
    assert_eq!(user_events(&lab.take_events(at(14))).len(), 1);
}

#[test]
fn a_flood_of_large_and_small_events_arrives_in_order() {
    let mut lab = calm(40);
    let fired: Vec<_> = (0..300).map(|number| (format!("e{number}"), vec![b'x'; number % 2 * 400])).collect();
    for (name, payload) in &fired {
        lab.event(7, name, payload);
        lab.run_for(Duration::from_millis(5));
    }
    lab.run_for(Duration::from_secs(5));
    for index in 0..40 {
        assert!(user_events(&lab.take_events(index)) == fired, "node{index}");
    }
}

//! A crashed node rejoins the members of its snapshot by itself.

use crate::lab::{Disk, Lab, addr, config, names, user_events};
use villein_core::Node;
use villein_core::config::Config;
use villein_core::io::{Input, Outbox};
use villein_core::member::{MemberEventKind, Status};
use villein_core::note::{Level, Note};
use villein_core::snapshot::Restored;
use villein_core::time::{Duration, Instant};

/// The configuration of a node that keeps a snapshot.
fn keeper(index: usize) -> Config {
    Config { snapshot: true, ..config(&format!("node{index}"), index) }
}

fn cluster(count: usize) -> Lab {
    Lab::cluster_with(count, |_, config| config.snapshot = true)
}

/// A snapshot file that names these nodes.
fn file(indices: &[usize]) -> Disk {
    let lines = indices.iter().map(|index| format!("alive: node{index} {}\n", addr(*index)));
    Disk::with(lines.collect::<String>().as_bytes())
}

/// Notes about finding the cluster again, without those of level Debug.
fn rejoin_notes(lab: &Lab, index: usize) -> Vec<String> {
    let about = |note: &&Note| {
        let text = note.to_string();
        note.level() > Level::Debug && (text.contains("re-join") || text.contains("Re-join"))
    };
    lab.notes(index).filter(about).map(Note::to_string).collect()
}

fn alive(lab: &Lab, index: usize) -> usize {
    lab.statuses(index).values().filter(|status| **status == Status::Alive).count()
}

/// Number of members that have answered since the start.
fn found(lab: &Lab, index: usize) -> usize {
    alive(lab, index) - lab.node(index).awaited()
}

#[test]
fn crashed_node_rejoins_before_it_is_detected() {
    let mut lab = cluster(3);
    let again = lab.restart(2, keeper(2));
    lab.run_until("it knows everybody", Duration::from_secs(1), |lab| found(lab, again) == 3);
    let name =
        if rejoin_notes(&lab, again)[0].contains("node0") { "node0: 10.0.0.1" } else { "node1: 10.0.0.2" };
    let attempt = format!("Attempting re-join to previously known node: {name}:7946");
    let success = format!("Re-joined to previously known node: {name}:7946");
    assert_eq!(rejoin_notes(&lab, again), [attempt, success]);
    lab.run_for(Duration::from_mins(2));
    assert_eq!(rejoin_notes(&lab, again).len(), 2);
    assert!((0..2).all(|index| alive(&lab, index) == 3));
}

/// A node that goes back to Serf and joins no other is still known as one that speaks the native dialect.
#[test]
fn node_returning_as_serf_is_understood() {
    let mut lab = Lab::cluster(3);
    lab.kill(2);
    let again = lab.add(Config { native: false, ..config("node2", 2) });
    lab.make_foreign(again);
    lab.run_until("it knows everybody", Duration::from_secs(10), |lab| alive(lab, again) == 3);
    lab.run_for(Duration::from_secs(5));
    for index in 0..2 {
        let updated = names(&lab.take_events(index), MemberEventKind::Update);
        assert!(updated.is_empty(), "another program is no news for handlers: {updated:?}");
    }
    lab.clear_records();
    lab.event(0, "deploy", b"");
    lab.run_for(Duration::from_mins(1));
    assert_eq!(user_events(&lab.take_events(again)), [("deploy".to_owned(), vec![])]);
    let misunderstood = |note: &Note| matches!(note, Note::ProbeOnlyTcp { .. } | Note::PushPullFailed { .. });
    assert!((0..2).all(|index| alive(&lab, index) == 3 && !lab.notes(index).any(misunderstood)));
}

#[test]
fn node_declared_failed_rejoins_too() {
    let mut lab = cluster(4);
    lab.kill(3);
    lab.run_until("the others call it failed", Duration::from_secs(40), |lab| {
        (0..3).all(|index| lab.status(index, "node3") == Status::Failed)
    });
    let again = lab.restart(3, keeper(3));
    lab.run_until("everybody sees everybody", Duration::from_secs(20), |lab| {
        [0, 1, 2, again].into_iter().all(|index| alive(lab, index) == 4)
    });
}

#[test]
fn nodes_are_tried_until_one_answers() {
    let mut lab = Lab::cluster(1);
    let again = lab.add_with_disk(keeper(7), file(&[0, 3, 4, 5, 6, 7]));
    lab.run_until("it has found the one that is there", Duration::from_secs(1), |lab| found(lab, again) == 2);
    let rejoin_notes = rejoin_notes(&lab, again);
    let last = "Re-joined to previously known node: node0: 10.0.0.1:7946";
    assert_eq!(rejoin_notes.last().map(String::as_str), Some(last));
    let attempts = &rejoin_notes[..rejoin_notes.len() - 1];
    assert!(attempts.iter().all(|line| line.starts_with("Attempting re-join to previously known node: ")));
    let mut each = attempts.to_vec();
    each.sort();
    each.dedup();
    assert_eq!(each.len(), attempts.len(), "nobody is tried twice");
    assert!(attempts.iter().all(|line| !line.contains("node7")), "nor the node itself");
}

/// All hosts lost their power, and this node is the first to run again.
#[test]
fn rejoin_keeps_trying_without_an_answer() {
    let mut lab = Lab::new();
    let first = lab.add_with_disk(keeper(0), file(&[0, 1]));
    lab.run_for(Duration::from_secs(1));
    let attempt = "Attempting re-join to previously known node: node1: 10.0.0.2:7946";
    let once = [attempt, "Failed to re-join any previously known node"];
    assert_eq!(rejoin_notes(&lab, first), once);
    lab.run_for(Duration::from_secs(100));
    let again = "Attempting re-join to 1 previously known nodes again";
    // The attempts come after 1, 2, 4, 8 and 16 seconds, and then every 30 seconds.
    assert_eq!(rejoin_notes(&lab, first)[2..], [again; 7]);
    lab.add(config("node1", 1));
    lab.run_until("it has found the other", Duration::from_secs(31), |lab| found(lab, first) == 2);
    lab.run_for(Duration::from_mins(5));
    let success = "Re-joined to previously known node: node1: 10.0.0.2:7946";
    assert_eq!(rejoin_notes(&lab, first)[9..], [again, success]);
}

/// All hosts lost their power and are back at the same time. Each node finds another one at once, and they might live
/// on in pairs that know nothing of each other.
#[test]
fn rejoin_continues_for_the_remaining_members() {
    let mut lab = Lab::new();
    for (one, other) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        lab.cut(one, other);
    }
    for index in 0..4 {
        let line = |kind, other: usize| format!("{kind}: node{other} {}\n", addr(other));
        let rest = (0..4).filter(|other| other / 2 != index / 2).map(|other| line("# failed", other));
        let file = line("alive", index ^ 1) + &rest.collect::<String>();
        lab.add_with_disk(keeper(index), Disk::with(file.as_bytes()));
    }
    let all_see = |lab: &Lab, count| (0..4).all(|index| found(lab, index) == count);
    lab.run_for(Duration::from_secs(1));
    assert!(all_see(&lab, 2));
    lab.heal();
    lab.run_until("the pairs have found each other", Duration::from_secs(2), |lab| all_see(lab, 4));
    lab.run_for(Duration::from_secs(1));
    lab.clear_records();
    lab.run_for(Duration::from_mins(2));
    assert!((0..4).all(|index| rejoin_notes(&lab, index).is_empty()), "nobody is looked for any more");
}

/// The search for nodes that are gone for good ends. A node that nobody else knows is soon forgotten.
#[test]
fn search_for_remaining_members_ends() {
    let mut lab = Lab::cluster(1);
    let disk = [&file(&[0, 5]).bytes[..], b"# failed: node6 10.0.0.7:7946\n"].concat();
    let again = lab.add_with_disk(keeper(3), Disk::with(&disk));
    lab.run_for(Duration::from_mins(9));
    let tried = |node| rejoin_notes(&lab, again).iter().filter(|line| line.contains(node)).count();
    assert!(tried("node6") > 10 && (4..8).contains(&tried("node5")), "{:?}", rejoin_notes(&lab, again));
    lab.run_for(Duration::from_mins(2));
    lab.clear_records();
    lab.run_for(Duration::from_mins(5));
    assert_eq!(rejoin_notes(&lab, again), [""; 0]);
}

#[test]
fn hundred_dead_addresses_are_tried_within_minutes() {
    let mut lab = Lab::new();
    let first = lab.add_with_disk(keeper(0), file(&(1..101).collect::<Vec<_>>()));
    lab.run_for(Duration::from_secs(1));
    assert_eq!(rejoin_notes(&lab, first).len(), 101);
    lab.add(config("node77", 77));
    lab.run_until("it is found", Duration::from_secs(13 * 30), |lab| found(lab, first) == 2);
}

#[test]
fn manual_join_ends_the_rejoin() {
    let mut lab = Lab::cluster(1);
    let again = lab.add_with_disk(keeper(2), file(&[5]));
    lab.run_for(Duration::from_millis(500));
    lab.join(again, &[0]);
    lab.run_for(Duration::from_mins(5));
    // It may be being restarted too, and is tried for half a minute.
    let attempt = "Attempting re-join to previously known node: node5: 10.0.0.6:7946";
    let failed = "Failed to re-join any previously known node";
    assert_eq!(rejoin_notes(&lab, again), [attempt, failed, attempt, attempt, attempt, attempt]);
}

#[test]
fn snapshot_with_only_the_own_node_logs_no_rejoin() {
    for name in ["node0", "node0 as it was called before"] {
        let mut lab = Lab::new();
        let disk = Disk::with(format!("alive: {name} {}\n", addr(0)).as_bytes());
        let alone = lab.add_with_disk(keeper(0), disk);
        lab.run_for(Duration::from_mins(2));
        assert_eq!(rejoin_notes(&lab, alone), [""; 0], "{name}");
    }
}

#[test]
fn unusual_names_are_found_again() {
    for name in ["a/b", "two words", "tab\tand|bar", "line\nbreak", "back\\slash\nboth", " "] {
        let mut lab = Lab::new();
        lab.add(config(name, 0));
        lab.add(keeper(1));
        lab.join(1, &[0]);
        lab.run_for(Duration::from_secs(1));
        let again = lab.restart(1, keeper(1));
        lab.run_until(name, Duration::from_secs(1), |lab| found(lab, again) == 2);
        assert_eq!(rejoin_notes(&lab, again).len(), 2, "{name:?}");
    }
}

/// Addresses that do not answer cost a timeout, but no wake-ups of their own.
#[test]
fn waiting_node_does_not_wake_per_member() {
    let wakes = |restored| {
        let mut now = Instant::from_nanos(1);
        let mut node = Node::new(keeper(0), [9; 32], restored, now);
        let mut out = Outbox::new();
        let mut run_until = |end: Instant| {
            let mut wakes = 0;
            while let Some(at) = node.deadline().filter(|at| *at <= end) {
                now = now.max(at);
                node.handle(now, Input::Tick, &mut out);
                out.clear();
                wakes += 1;
            }
            wakes
        };
        run_until(Instant::from_nanos(1) + Duration::from_mins(10));
        run_until(Instant::from_nanos(1) + Duration::from_mins(20))
    };
    let lone = wakes(Restored::default());
    let waiting = wakes(Restored::parse(&file(&(0..20).collect::<Vec<_>>()).bytes, false));
    // Ten minutes have fifteen rounds, each with half a minute of pause and a timeout of ten seconds.
    assert!(waiting > lone && waiting <= lone + 32, "{waiting} instead of {lone}");
}

#[test]
fn leave_ends_the_rejoin() {
    let mut lab = Lab::new();
    let first = lab.add_with_disk(keeper(0), file(&[0, 1]));
    lab.run_for(Duration::from_secs(1));
    assert_eq!(lab.command(first, villein_core::command::Command::Leave), villein_core::command::Reply::Done);
    lab.add(config("node1", 1));
    lab.run_for(Duration::from_mins(2));
    assert_eq!(rejoin_notes(&lab, first).len(), 2);
}

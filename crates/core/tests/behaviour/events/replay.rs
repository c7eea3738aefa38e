//! A node gets events from before its join only if it asks for them.

use crate::lab::{Lab, addr, config, user_events};
use villein_core::command::{Command, Reply};
use villein_core::config::Config;
use villein_core::member::Status;
use villein_core::time::Duration;

fn event_names(lab: &mut Lab, index: usize) -> Vec<String> {
    user_events(&lab.take_events(index)).into_iter().map(|(name, _)| name).collect()
}

/// A cluster with so many nodes, in which three events were fired long ago.
fn old_cluster(nodes: usize, is_native: bool) -> Lab {
    let mut lab = Lab::cluster_with(nodes, |_, config| config.native = is_native);
    for number in 1..=3 {
        lab.event(0, &format!("old{number}"), b"");
    }
    lab.run_for(Duration::from_mins(1));
    lab.clear_records();
    lab
}

/// Lets `from` join `to`, as `villein join` does.
fn join(lab: &mut Lab, from: usize, to: usize, ignore_old: bool) {
    let reply = lab.command(from, Command::Join { addrs: vec![addr(to)], ignore_old });
    assert_eq!(reply, Reply::Joined { contacted: 1, failures: vec![] });
}

/// It makes no difference which of the two begins the join, and which dialect they speak. An event that is fired a
/// moment later is delivered.
#[test]
fn new_node_skips_old_events_in_either_join_direction() {
    for (is_native, asks) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut lab = old_cluster(2, is_native);
        let newcomer = lab.add(Config { native: is_native, ..config("new", 2) });
        let (from, to) = if asks { (newcomer, 0) } else { (0, newcomer) };
        join(&mut lab, from, to, true);
        lab.event(1, "news", b"");
        lab.run_for(Duration::from_mins(3));
        assert_eq!(event_names(&mut lab, newcomer), ["news"], "native: {is_native}, asks: {asks}");
    }
}

#[test]
fn wiped_node_that_joins_itself_first_makes_no_member_skip_an_event() {
    let mut lab = Lab::cluster(5);
    lab.kill(1);
    let wiped = lab.add(config("node1", 1));
    for other in [0, 2, 4] {
        lab.cut(3, other);
        lab.cut(wiped, other);
    }
    lab.event(2, "news", b"");
    lab.start(3, Command::SetTags([("a".into(), "b".into())].into()));
    lab.run_until("gossip brings a member", Duration::from_secs(1), |lab| {
        lab.status(wiped, "node3") == Status::Alive
    });
    join(&mut lab, wiped, 1, true);
    lab.heal();
    join(&mut lab, wiped, 2, true);
    lab.run_for(Duration::from_mins(1));
    assert_eq!(event_names(&mut lab, 3), ["news"]);
}

#[test]
fn replay_delivers_old_events() {
    for (replay, ignore_old) in [(true, true), (false, false)] {
        let mut lab = old_cluster(2, true);
        let newcomer = lab.add(Config { replay, ..config("new", 2) });
        let (from, to) = if replay { (0, newcomer) } else { (newcomer, 0) };
        join(&mut lab, from, to, ignore_old);
        lab.run_for(Duration::from_mins(1));
        assert_eq!(event_names(&mut lab, newcomer), ["old1", "old2", "old3"]);
    }
}

/// A node without a snapshot is like a new host, and the other nodes find it again.
#[test]
fn restarted_node_skips_events_from_before_its_join() {
    for is_native in [true, false] {
        for down in [Duration::from_millis(100), Duration::from_mins(1)] {
            let mut lab = old_cluster(3, is_native);
            lab.kill(2);
            lab.run_for(down);
            let again = lab.restart(2, Config { native: is_native, ..config("node2", 2) });
            lab.run_until("it is back", Duration::from_mins(10), |lab| {
                lab.status(0, "node2") == Status::Alive && lab.status(again, "node0") == Status::Alive
            });
            lab.run_for(Duration::from_mins(1));
            lab.event(0, "news", b"");
            lab.run_for(Duration::from_mins(1));
            assert_eq!(event_names(&mut lab, again), ["news"], "native: {is_native}, down for {down:?}");
        }
    }
}

/// New hosts often find each other first.
#[test]
fn group_of_new_nodes_skips_old_events() {
    for asks in [true, false] {
        for apart in [Duration::from_millis(300), Duration::from_mins(30)] {
            let mut lab = old_cluster(3, true);
            let new = [3, 4, 5].map(|index| lab.add(config(&format!("new{index}"), index)));
            lab.join(new[1], &[new[0]]);
            lab.join(new[2], &[new[0]]);
            // Each of them fires this event when it starts.
            lab.event(new[2], "up", b"");
            lab.run_for(apart);
            let (from, to) = if asks { (new[0], 1) } else { (1, new[0]) };
            join(&mut lab, from, to, true);
            lab.run_for(Duration::from_mins(3));
            lab.event(0, "news", b"");
            lab.run_for(Duration::from_mins(1));
            for index in new {
                let heard = event_names(&mut lab, index);
                assert_eq!(heard, ["up", "news"], "node {index}, asks: {asks}, apart for {apart:?}");
            }
        }
    }
}

/// This happens after a power failure of some hosts whose agents keep no snapshot. The other nodes still know them.
#[test]
fn restarted_nodes_that_meet_first_skip_old_events() {
    for apart in [Duration::from_secs(1), Duration::from_mins(1)] {
        let mut lab = old_cluster(6, true);
        (3..6).for_each(|index| lab.kill(index));
        lab.run_for(Duration::from_secs(30));
        // The other nodes do not find them before they are together.
        (0..3).for_each(|old| (3..6).for_each(|new| lab.cut(old, new)));
        let again = [3, 4, 5].map(|index| lab.restart(index, config(&format!("node{index}"), index)));
        for new in &again {
            (0..3).for_each(|old| lab.cut(old, *new));
        }
        lab.join(again[1], &[again[0]]);
        lab.join(again[2], &[again[0]]);
        lab.run_for(apart);
        lab.heal();
        join(&mut lab, again[0], 1, true);
        lab.run_for(Duration::from_mins(3));
        lab.event(0, "news", b"");
        lab.run_for(Duration::from_mins(1));
        for index in again {
            assert_eq!(event_names(&mut lab, index), ["news"], "node {index}, apart for {apart:?}");
        }
    }
}

/// To a newcomer, a member with an event that the others lack looks like an older cluster.
#[test]
fn new_node_makes_no_member_miss_an_event() {
    let mut lab = old_cluster(4, true);
    (0..3).for_each(|index| lab.cut(index, 3));
    lab.event(3, "news", b"");
    lab.run_for(Duration::from_secs(3));
    let newcomer = lab.add(config("new", 4));
    join(&mut lab, newcomer, 0, true);
    join(&mut lab, newcomer, 3, true);
    lab.run_for(Duration::from_secs(1));
    lab.heal();
    lab.run_for(Duration::from_mins(5));
    for index in 0..4 {
        assert_eq!(event_names(&mut lab, index), ["news"], "node {index}");
    }
}

/// A node that was in the cluster before misses nothing, even if the operator makes it join again.
#[test]
fn partitioned_member_gets_the_events_it_missed() {
    for (is_native, is_joined) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut lab = old_cluster(3, is_native);
        (0..2).for_each(|index| lab.cut(index, 2));
        lab.run_for(Duration::from_mins(2));
        assert_eq!(lab.status(2, "node0"), Status::Failed);
        for number in 1..=3 {
            lab.event(0, &format!("missed{number}"), b"");
        }
        lab.add(Config { native: is_native, ..config("new", 3) });
        lab.join(3, &[0]);
        lab.run_for(Duration::from_mins(2));
        lab.heal();
        if is_joined {
            join(&mut lab, 2, 0, true);
        }
        lab.run_until("it is back", Duration::from_mins(10), |lab| lab.status(2, "node0") == Status::Alive);
        lab.run_for(Duration::from_mins(2));
        let heard = event_names(&mut lab, 2);
        assert_eq!(heard, ["missed1", "missed2", "missed3"], "native: {is_native}, joined: {is_joined}");
        assert_eq!(event_names(&mut lab, 3), [""; 0]);
    }
}

/// A package starts the agent before the operator has told it whom to join, so its snapshot names only itself.
#[test]
fn node_that_has_only_run_alone_is_still_new_after_a_restart() {
    let mut lab = old_cluster(2, true);
    let with_snapshot = || Config { snapshot: true, ..config("new", 2) };
    let alone = lab.add(with_snapshot());
    lab.run_for(Duration::from_secs(5));
    assert!(lab.disk(alone).text().contains("alive: new"));
    let again = lab.restart(alone, with_snapshot());

    // It first meets a member that was wiped, so it cannot recognize the old cluster by its strangers.
    lab.kill(1);
    let wiped = lab.add(config("node1", 1));
    lab.cut(0, again);
    lab.cut(0, wiped);
    join(&mut lab, again, 1, true);
    lab.run_for(Duration::from_secs(10));
    lab.heal();
    join(&mut lab, again, 0, true);
    lab.run_for(Duration::from_mins(3));

    lab.event(0, "news", b"");
    lab.run_for(Duration::from_mins(1));
    assert_eq!(event_names(&mut lab, again), ["news"]);
}

//! Reports of running members override the members of a snapshot.

use crate::lab::{Disk, Lab, addr, config};
use villein_core::command::{Command, Outage, Reply};
use villein_core::config::Config;
use villein_core::member::{Absence, State, Status, Tags};
use villein_core::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn keeper(index: usize) -> Config {
    Config { snapshot: true, ..config(&format!("node{index}"), index) }
}

fn cluster(count: usize) -> Lab {
    let mut lab = Lab::cluster_with(count, |_, config| config.snapshot = true);
    lab.run_for(10 * SECOND);
    lab
}

fn snapshot(places: impl IntoIterator<Item = usize>) -> Disk {
    let lines = places.into_iter().map(|place| format!("alive: node{place} {}\n", addr(place)));
    Disk::with(lines.collect::<String>().as_bytes())
}

/// A single survivor knows from the refusals that its network works.
#[test]
fn members_reported_failed_by_a_running_node_fail_at_once() {
    for survivors in [1, 3] {
        let mut lab = cluster(8);
        lab.refuses = true;
        (survivors..8).for_each(|index| lab.kill(index));
        lab.run_for(Duration::from_mins(2));
        let again = lab.restart(7, keeper(7));
        lab.run_until("nobody is awaited", SECOND / 4, |lab| lab.node(again).awaited() == 0);
        assert_eq!(lab.node(again).stats().failed, 7 - survivors);
    }
}

#[test]
fn suspect_member_is_out_only_when_it_fails() {
    let mut lab = cluster(5);
    lab.kill(4);
    lab.run_for(Duration::from_mins(1));
    lab.kill(3);
    let is_suspect = |lab: &Lab, index| {
        lab.node(index).standings().any(|node| node.name == b"node3" && node.state == State::Suspect)
    };
    lab.run_until("all suspect it", 10 * SECOND, |lab| (0..3).all(|index| is_suspect(lab, index)));
    let again = lab.restart(4, keeper(4));
    lab.run_for(SECOND / 10);
    assert!(lab.node(again).awaits(b"node3"));
    lab.run_until("it has failed", 20 * SECOND, |lab| lab.status(0, "node3") == Status::Failed);
    lab.run_until("the new node agrees", 2 * SECOND, |lab| lab.status(again, "node3") == Status::Failed);
}

#[test]
fn report_of_a_partitioned_node_is_ignored() {
    let mut lab = cluster(4);
    lab.unplug(0);
    lab.run_until("it has lost all others", Duration::from_mins(5), |lab| lab.node(0).stats().failed == 3);
    (1..4).for_each(|index| lab.kill(index));
    lab.plug_in(0);
    let again = lab.add_with_disk(keeper(1), snapshot(0..4));
    lab.run_for(25 * SECOND);
    assert_eq!((lab.node(again).live_nodes(), lab.node(again).awaited()), (2, 2));
    lab.run_until("their time is over", 6 * SECOND, |lab| lab.node(again).stats().failed == 2);
}

#[test]
fn failure_known_only_from_a_snapshot_is_ignored() {
    let mut lab = Lab::new();
    let old = format!("# failed: node2 {}\n", addr(2));
    lab.add_with_disk(keeper(0), Disk::with(old.as_bytes()));
    let again = lab.add_with_disk(keeper(1), snapshot(0..3));
    lab.run_for(20 * SECOND);
    assert_eq!((lab.node(again).live_nodes(), lab.status(again, "node2")), (2, Status::Alive));
}

/// The snapshot is the only way to the cluster, and nearly all of its addresses lead nowhere.
#[test]
fn two_hundred_unreachable_members_are_out_within_seconds() {
    let mut lab = cluster(2);
    for place in 2..202 {
        lab.add(keeper(place));
        lab.kill(place);
        lab.unplug(place);
    }
    let again = lab.add_with_disk(keeper(202), snapshot(0..202));
    lab.run_until("only live members are left", 7 * SECOND, |lab| lab.statuses(again).len() == 3);
    assert_eq!((lab.node(again).live_nodes(), lab.node(again).awaited()), (3, 0));
}

#[test]
fn unknown_members_that_refuse_connections_keep_half_a_minute() {
    let mut lab = cluster(2);
    let again = lab.add_with_disk(keeper(50), snapshot(0..50));
    lab.run_for(29 * SECOND);
    assert_eq!(lab.node(again).awaited(), 48);
    lab.run_for(2 * SECOND);
    assert_eq!(lab.statuses(again).len(), 3);
}

/// Nobody was running, so nobody knows better.
#[test]
fn after_a_power_failure_a_slower_host_is_waited_for() {
    let mut lab = cluster(3);
    (0..3).for_each(|index| lab.kill(index));
    lab.unplug(2);
    let again = [0, 1].map(|index| lab.restart(index, keeper(index)));
    lab.run_for(9 * SECOND);
    assert_eq!(again.map(|index| lab.status(index, "node2")), [Status::Alive; 2]);
    lab.run_until("it has failed", 15 * SECOND, |lab| lab.status(again[0], "node2") == Status::Failed);
}

#[test]
fn a_restarting_member_has_its_last_tags() {
    for has_snapshot in [true, false] {
        let mut lab = cluster(3);
        lab.kill(0);
        let drained = Tags::from([("out".into(), "drained".into())]);
        let restart = Command::AnnounceAbsence(Outage::Restart);
        for command in [Command::SetTags(drained.clone()), restart, Command::Leave, Command::Stop] {
            assert_eq!(lab.command(1, command), Reply::Done);
        }
        lab.kill(1);
        let again = if has_snapshot { lab.restart(0, keeper(0)) } else { lab.add(keeper(5)) };
        lab.join(again, &[2]);
        lab.run_for(SECOND);
        let member = lab.node(again).member(b"node1").expect("it is a member");
        assert_eq!((member.status, member.tags), (Status::Alive, drained), "snapshot: {has_snapshot}");
        assert_eq!(lab.node(again).absence(b"node1"), Some(Absence::Restarting));
    }
}

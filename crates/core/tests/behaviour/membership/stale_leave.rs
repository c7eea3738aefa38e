//! A stale leave intent does not affect a node that has returned.

use crate::lab::{Lab, config};
use villein_core::command::{Command, Reply};
use villein_core::member::Status;
use villein_core::time::Duration;

/// A cluster of four nodes. node3 has left, and has been stopped for so long.
fn left_behind(since: Duration) -> Lab {
    let mut lab = Lab::cluster(4);
    assert_eq!(lab.command(3, Command::Leave), Reply::Done);
    lab.kill(3);
    lab.run_for(since);
    lab
}

/// node1 does not hear that node3 is back, and tells a new node that node3 left. The time of that leave may be just
/// before that of the return.
#[test]
fn returned_node_is_alive_for_a_new_node_with_a_stale_seed() {
    for seconds in 1..60 {
        let mut lab = left_behind(Duration::from_secs(seconds));
        let again = lab.add(config("node3", 7));
        for other in [0, 2, again] {
            lab.cut(1, other);
        }
        lab.join(again, &[0]);
        let newcomer = lab.add(config("node4", 8));
        for other in [0, 2, again] {
            lab.cut(newcomer, other);
        }
        lab.join(newcomer, &[1]);
        lab.heal();
        // The new node does not exchange states with node3, which would notice the wrong status.
        lab.cut(newcomer, again);
        lab.run_for(Duration::from_secs(3));
        assert_eq!(lab.status(newcomer, "node3"), Status::Alive, "{seconds} s");
    }
}

/// An operator declares node2 as left while it restarts, before any node has missed it. Two nodes may then say at the
/// same Lamport time that node2 is back and that it left. The node that says the latter is `alone` for so long. All
/// nodes must agree that node2 is here after `patience`.
fn simultaneous_leave_and_return(alone: Duration, patience: Duration) {
    for steps in 0..6 {
        let mut lab = Lab::cluster(3);
        lab.kill(2);
        let again = lab.add(config("node2", 2));
        for other in [0, again] {
            lab.cut(1, other);
        }
        for name in (0..steps).map(|step| format!("step{step}")).chain(["node2".to_owned()]) {
            lab.start(1, Command::ForceLeave { name: name.into(), prune: false });
        }
        lab.join(again, &[0]);
        lab.run_for(alone);
        lab.heal();
        lab.run_for(patience);
        for index in [0, 1, again] {
            assert_eq!(lab.status(index, "node2"), Status::Alive, "after {steps} steps at {index}");
        }
    }
}

/// Some nodes hear the return first, and some the leave.
#[test]
fn return_wins_over_a_simultaneous_force_leave() {
    simultaneous_leave_and_return(Duration::ZERO, Duration::from_secs(5));
}

/// No other node hears of the leave. The node that declared it would believe it forever if it did not ask again.
#[test]
fn return_wins_over_a_simultaneous_force_leave_in_a_partition() {
    simultaneous_leave_and_return(Duration::from_secs(2), Duration::from_mins(3));
}

/// Each exchange would raise the time of the member that left by one, and wake every disk of the cluster, for a day.
#[test]
fn left_member_does_not_advance_lamport_clocks() {
    let mut lab = left_behind(Duration::from_mins(3));
    let time = |lab: &Lab| (0..3).map(|index| lab.node(index).stats().member_time).collect::<Vec<_>>();
    let before = time(&lab);
    lab.run_for(Duration::from_mins(10));
    assert_eq!(time(&lab), before);
    assert_eq!(lab.status(0, "node3"), Status::Left);
}

/// A node that is alone declares a name as left that no node has. Later it meets a node with that name, which may have
/// joined at the same Lamport time.
#[test]
fn force_leave_by_a_lone_node_does_not_affect_a_later_member() {
    for steps in 0..6 {
        let mut lab = Lab::cluster(2);
        let lone = lab.add(config("node7", 7));
        for name in (0..steps).map(|step| format!("step{step}")).chain(["node1".to_owned()]) {
            lab.start(lone, Command::ForceLeave { name: name.into(), prune: false });
        }
        lab.join(lone, &[0]);
        lab.run_for(Duration::from_mins(2));
        assert_eq!(lab.status(lone, "node1"), Status::Alive, "after {steps} steps");
    }
}

/// The operator of a partitioned node removes all others. When it returns, its state lists them as left.
#[test]
fn force_leave_in_a_partition_takes_no_member_out_on_the_other_side() {
    let mut lab = Lab::cluster(5);
    lab.unplug(4);
    let others = ["node0", "node1", "node2", "node3"];
    let has_lost_all = |lab: &Lab| others.iter().all(|name| lab.status(4, name) == Status::Failed);
    lab.run_until("it has lost all others", Duration::from_mins(10), has_lost_all);
    for name in others {
        assert_eq!(lab.command(4, Command::ForceLeave { name: name.into(), prune: false }), Reply::Done);
    }
    lab.run_for(Duration::from_secs(10));

    lab.plug_in(4);
    let end = lab.now() + Duration::from_mins(3);
    while lab.step(end) {
        for (index, name) in (0..4).flat_map(|index| others.map(|name| (index, name))) {
            assert_eq!(lab.status(index, name), Status::Alive, "{name} at {index}");
        }
    }
    assert!((0..5).all(|index| lab.statuses(index).values().all(|status| *status == Status::Alive)));
}

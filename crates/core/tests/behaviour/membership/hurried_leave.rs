//! Leaves that end as soon as every member has confirmed them, and keep their waits otherwise.

use crate::lab::{Lab, config, names, user_events};
use villein_core::command::{Command, Outage, Reply};
use villein_core::member::{MemberEventKind, Status};
use villein_core::time::Duration;

const PROMPT: Duration = Duration::from_millis(50);

/// The default of `leave_propagate_delay`.
const DELAY: Duration = Duration::from_secs(1);

/// Has `node0` leave, and ends its process with the reply. Returns the time that this took.
fn leave(lab: &mut Lab) -> Duration {
    let began = lab.now();
    lab.node_mut(0).hurry_leave();
    assert_eq!(lab.command(0, Command::Leave), Reply::Done);
    lab.kill(0);
    lab.now().since(began)
}

fn is_left_at(lab: &Lab, mut members: impl Iterator<Item = usize>) -> bool {
    members.all(|index| lab.status(index, "node0") == Status::Left)
}

/// Checks that these members report one leave of `node0`, and never its failure.
fn assert_leave_is_reported(lab: &mut Lab, members: impl Iterator<Item = usize>) {
    lab.run_for(Duration::from_secs(20));
    for index in members {
        let events = lab.take_events(index);
        assert_eq!(names(&events, MemberEventKind::Leave), ["node0"], "on node{index}");
        assert!(!names(&events, MemberEventKind::Failed).contains(&"node0".to_owned()), "on node{index}");
    }
}

#[test]
fn hurried_leave_ends_when_all_members_have_it() {
    for count in [2, 3, 5, 20] {
        let mut lab = Lab::cluster(count);
        let took = leave(&mut lab);
        assert!(took < PROMPT, "{took:?} among {count}");
        assert!(is_left_at(&lab, 1..count));
        assert_leave_is_reported(&mut lab, 1..count);
    }
}

#[test]
fn leave_without_hurry_keeps_its_delay() {
    let mut lab = Lab::cluster(3);
    let began = lab.now();
    assert_eq!(lab.command(0, Command::Leave), Reply::Done);
    assert!(lab.now().since(began) >= DELAY);
}

#[test]
fn hurried_leave_under_loss_ends_early_only_if_all_members_have_it() {
    let (mut early, mut late) = (0, 0);
    for count in 2..10 {
        for percent in [5, 10, 20, 30, 40] {
            let mut lab = Lab::cluster(count);
            lab.network.loss = f64::from(percent) / 100.0;
            if leave(&mut lab) < DELAY {
                early += 1;
                assert!(is_left_at(&lab, 1..count), "{count} nodes, {percent}% loss");
            } else {
                late += 1;
            }
            lab.network.loss = 0.0;
            assert_leave_is_reported(&mut lab, 1..count);
        }
    }
    assert!(early > 0 && late > 0, "{early} ended early, and {late} late");
}

#[test]
fn hurried_leave_keeps_its_delay_for_an_unreachable_member() {
    let mut lab = Lab::cluster(4);
    lab.cut(0, 3);
    assert!(leave(&mut lab) >= DELAY);
    assert_leave_is_reported(&mut lab, 1..4);
}

#[test]
fn hurried_leave_keeps_its_delay_for_a_failed_member() {
    let mut lab = Lab::cluster(3);
    lab.unplug(2);
    lab.run_until("it has failed", Duration::from_mins(1), |lab| {
        (0..2).all(|index| lab.status(index, "node2") == Status::Failed)
    });
    assert!(leave(&mut lab) >= DELAY);
}

#[test]
fn hurried_leave_keeps_its_delay_for_a_restarting_member() {
    let mut lab = Lab::cluster(3);
    assert_eq!(lab.command(2, Command::AnnounceAbsence(Outage::Restart)), Reply::Done);
    assert_eq!(lab.command(2, Command::Leave), Reply::Done);
    lab.kill(2);
    assert!(leave(&mut lab) >= DELAY);
}

#[test]
fn hurried_leave_keeps_its_delay_in_serfs_dialect() {
    for foreign in [0, 2] {
        let mut lab = Lab::cluster_with(3, |index, config| config.native = index != foreign);
        lab.make_foreign(foreign);
        assert!(leave(&mut lab) >= DELAY);
        assert_leave_is_reported(&mut lab, 1..3);
    }
}

#[test]
fn hurried_leave_waits_for_an_event_that_only_the_leaver_has() {
    let mut lab = Lab::cluster(2);
    lab.network.loss = 1.0;
    lab.event(0, "last", b"words");
    lab.network.loss = 0.0;
    leave(&mut lab);
    lab.run_for(Duration::from_secs(5));
    assert_eq!(user_events(&lab.take_events(1)), [("last".to_owned(), b"words".to_vec())]);
}

#[test]
fn node_that_returns_right_after_a_hurried_leave_is_alive() {
    for outage in [None, Some(Outage::Restart)] {
        let mut lab = Lab::cluster(5);
        if let Some(outage) = outage {
            assert_eq!(lab.command(0, Command::AnnounceAbsence(outage)), Reply::Done);
        }
        assert!(leave(&mut lab) < PROMPT);

        // The others still gossip about the leave.
        let again = lab.add(config("node0", 0));
        lab.join(again, &[1]);
        lab.run_for(Duration::from_secs(10));
        for index in 1..5 {
            let events = lab.take_events(index);
            assert_eq!(lab.status(index, "node0"), Status::Alive, "on node{index}");
            assert_eq!(names(&events, MemberEventKind::Failed), Vec::<String>::new());
            assert!(outage.is_none() || names(&events, MemberEventKind::Leave).is_empty());
        }
    }
}

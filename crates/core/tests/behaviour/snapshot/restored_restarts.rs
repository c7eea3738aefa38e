//! A restart that is known only from a snapshot yields to the reports of running members.

use crate::lab::{Lab, config};
use villein_core::command::{Command, Outage, Reply};
use villein_core::config::Config;
use villein_core::member::{Absence, Status};
use villein_core::time::Duration;
use villein_core::wire::message::{JoinIntent, Message, SerfMessage};
use villein_core::wire::native;

const SECOND: Duration = Duration::from_secs(1);

fn keeper(index: usize) -> Config {
    Config { snapshot: true, ..config(&format!("node{index}"), index) }
}

fn stop(lab: &mut Lab, index: usize, how: Command) {
    for command in [how, Command::Stop] {
        assert_eq!(lab.command(index, command), Reply::Done);
    }
    lab.kill(index);
}

fn stop_for_restart(lab: &mut Lab, index: usize) {
    stop(lab, index, Command::AnnounceAbsence(Outage::Restart));
}

/// Starts a node from its snapshot, and gives it a second.
fn start(lab: &mut Lab, index: usize) -> usize {
    let again = lab.restart(index, keeper(index));
    lab.run_for(SECOND);
    again
}

/// Only node1 runs. The snapshot of node0 says that node2 is restarting.
fn overlapping_restarts() -> Lab {
    let mut lab = Lab::cluster_with(3, |_, config| config.snapshot = true);
    lab.refuses = true;
    lab.run_for(Duration::from_mins(1));
    stop_for_restart(&mut lab, 2);
    stop_for_restart(&mut lab, 0);
    assert!(lab.disk(0).text().contains("# until: node2"));
    lab
}

#[test]
fn restored_restart_that_a_member_confirms_stays() {
    let mut lab = overlapping_restarts();
    lab.run_for(10 * SECOND);
    let observer = start(&mut lab, 0);
    assert_eq!(
        (lab.node(observer).absence(b"node2"), lab.node(observer).awaited()),
        (Some(Absence::Restarting), 0)
    );
}

#[test]
fn restored_restart_of_a_member_that_is_found_ends() {
    let mut lab = overlapping_restarts();
    lab.kill(1);
    let observer = start(&mut lab, 0);
    assert_eq!(lab.node(observer).absence(b"node2"), Some(Absence::Restarting));
    start(&mut lab, 2);
    assert_eq!((lab.node(observer).absence(b"node2"), lab.status(observer, "node2")), (None, Status::Alive));
}

#[test]
fn restored_restart_of_a_member_reported_failed_ends() {
    let mut lab = overlapping_restarts();
    let subject = start(&mut lab, 2);
    lab.kill(subject);
    lab.run_until("it has failed", 15 * SECOND, |lab| lab.status(1, "node2") == Status::Failed);
    let observer = start(&mut lab, 0);
    assert_eq!((lab.node(observer).absence(b"node2"), lab.status(observer, "node2")), (None, Status::Failed));
}

#[test]
fn restored_restart_of_a_member_reported_left_ends() {
    for has_stray_join in [false, true] {
        let mut lab = overlapping_restarts();
        let subject = start(&mut lab, 2);
        stop(&mut lab, subject, Command::Leave);
        if has_stray_join {
            // A state can turn an inferred leave into such a join. Then node1 no longer lists node2 among those that left.
            let join = JoinIntent { ltime: lab.node(1).stats().member_time, node: b"node2" };
            let mut packet = vec![0x40];
            native::append(&Message::Serf(SerfMessage::Join(join)), &mut packet);
            lab.inject(1, &packet);
        }
        lab.run_for(5 * SECOND);
        let observer = start(&mut lab, 0);
        assert_eq!(
            [1, observer].map(|index| lab.status(index, "node2")),
            [Status::Left; 2],
            "{has_stray_join}"
        );
    }
}

#[test]
fn restored_restart_revives_the_member_nowhere_else() {
    for (has_left, expected) in [(true, Status::None), (false, Status::Failed)] {
        let mut lab = overlapping_restarts();
        let subject = start(&mut lab, 2);
        if has_left {
            stop(&mut lab, subject, Command::Leave);
        } else {
            lab.kill(subject);
        }
        lab.run_until("it is gone", 15 * SECOND, |lab| !lab.status(1, "node2").is_here());
        stop_for_restart(&mut lab, 1);
        let third = start(&mut lab, 1);
        start(&mut lab, 0);
        for _ in 0..40 {
            assert_eq!((lab.node(third).live_nodes(), lab.status(third, "node2")), (2, expected));
            lab.run_for(SECOND);
        }
    }
}

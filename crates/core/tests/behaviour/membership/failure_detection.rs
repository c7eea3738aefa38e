//! How long it takes to mark an unreachable or refusing member as failed.

use crate::lab::{Lab, config, names};
use villein_core::config::Profile;
use villein_core::member::{MemberEventKind, Status};
use villein_core::time::Duration;

const OTHERS: [usize; 5] = [0, 1, 2, 3, 4];

/// Whether all other members say this about the last one of six.
fn all_report(lab: &Lab, status: Status) -> bool {
    OTHERS.iter().all(|index| lab.status(*index, "node5") == status)
}

#[test]
fn unreachable_member_fails_after_the_tolerated_silence() {
    let mut lab = Lab::cluster(6);
    lab.pause(5);
    lab.run_for(Duration::from_millis(2490));
    assert!(all_report(&lab, Status::Alive), "it may be frozen");
    // Some member probes it within two intervals.
    lab.run_for(Duration::from_millis(2100));
    assert!(all_report(&lab, Status::Failed));
    lab.resume(5);
    lab.run_until("it refutes", Duration::from_secs(5), |lab| all_report(lab, Status::Alive));
}

#[test]
fn member_that_missed_a_failure_gets_confirmations() {
    let mut lab = Lab::cluster(6);
    lab.unplug(0);
    lab.pause(0);
    lab.kill(5);
    lab.run_for(Duration::from_secs(15));
    lab.plug_in(0);
    lab.resume(0);
    lab.run_until("it suspects", Duration::from_secs(10), |lab| lab.noted(0, "Suspected") > 0);
    // Without confirmations, the suspicion takes 24 s.
    lab.run_until("it agrees", Duration::from_secs(8), |lab| all_report(lab, Status::Failed));
    assert!(lab.noted(0, "SuspicionConfirmed") > 0);
}

#[test]
fn member_refusing_all_packets_fails_after_a_second() {
    let mut lab = Lab::cluster(6);
    lab.refuses = true;
    lab.kill(5);
    lab.run_for(Duration::from_millis(990));
    assert!(all_report(&lab, Status::Alive), "it may be started again");
    lab.run_for(Duration::from_millis(2100));
    assert!(all_report(&lab, Status::Failed));
}

#[test]
fn brief_refusals_do_not_shorten_the_tolerated_silence() {
    let mut lab = Lab::cluster_with(6, |_, config| config.profile = Profile::WAN);
    lab.refuses = true;
    lab.kill(5);
    let is_accused = |lab: &Lab| OTHERS.iter().any(|index| lab.noted(*index, "FoundRefusing") > 0);
    lab.run_until("it is accused", Duration::from_mins(1), is_accused);
    lab.run_for(Duration::from_millis(100));
    lab.refuses = false;
    lab.run_for(Duration::from_secs(9));
    assert!(all_report(&lab, Status::Alive), "its host may be frozen");
    lab.run_for(Duration::from_secs(3));
    assert!(all_report(&lab, Status::Failed));
}

#[test]
fn two_node_cluster_trusts_refusal_but_not_silence() {
    for (refuses, soon) in [(true, Status::Failed), (false, Status::Alive)] {
        let mut lab = Lab::cluster(2);
        lab.refuses = refuses;
        if refuses {
            lab.kill(1);
        } else {
            lab.pause(1);
        }
        lab.run_for(Duration::from_millis(3500));
        assert_eq!(lab.status(0, "node1"), soon);
        lab.run_until("it has failed", Duration::from_secs(8), |lab| {
            lab.status(0, "node1") == Status::Failed
        });
    }
}

#[test]
fn a_member_that_starts_again_at_once_has_not_failed() {
    let mut lab = Lab::cluster(6);
    lab.refuses = true;
    lab.clear_records();
    lab.kill(5);
    lab.run_for(Duration::from_millis(800));
    let again = lab.restart(5, config("node5", 5));
    lab.join(again, &[0]);
    lab.run_for(Duration::from_secs(30));
    assert!(all_report(&lab, Status::Alive));
    for index in OTHERS {
        assert_eq!(names(&lab.take_events(index), MemberEventKind::Failed), Vec::<String>::new());
    }
}

/// A firewall that rejects packets between two members looks like the end of a process.
#[test]
fn a_member_that_refuses_only_one_other_has_not_failed() {
    let mut lab = Lab::cluster(6);
    lab.refuses = true;
    lab.clear_records();
    lab.cut(0, 5);
    lab.run_for(Duration::from_mins(2));
    for index in 0..6 {
        assert_eq!(names(&lab.take_events(index), MemberEventKind::Failed), Vec::<String>::new());
    }
}

#[test]
fn isolated_member_is_slow_to_mark_others_failed() {
    let mut lab = Lab::cluster(6);
    for other in 1..6 {
        lab.cut(0, other);
    }
    lab.run_for(Duration::from_secs(12));
    let alive = |lab: &Lab| lab.statuses(0).values().filter(|status| **status == Status::Alive).count();
    assert_eq!(alive(&lab), 6);
    assert!((1..6).all(|index| lab.status(index, "node0") == Status::Failed));
    lab.run_until("it gives up", Duration::from_mins(2), |lab| alive(lab) == 1);
}

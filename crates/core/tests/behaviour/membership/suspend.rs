//! A node that was suspended does not blame others for the time that it missed.

use crate::lab::{Lab, names};
use villein_core::member::{MemberEventKind, Status};
use villein_core::note::Note;
use villein_core::time::Duration;
use villein_core::wire::message::{Accusation, Message, Ping};
use villein_core::wire::serf::encode;

fn noted(lab: &Lab, index: usize, name: &str) -> usize {
    lab.notes(index).filter(|note| note.name() == name).count()
}

#[test]
fn probe_in_flight_during_a_suspend_is_void() {
    // Half of the packets of a quiet node are pings. After these numbers, the node falls asleep in the middle of a
    // probe.
    for packets in 1..8 {
        let mut lab = Lab::cluster(3);
        let sent = lab.sent(2) + packets;
        lab.run_until("it has sent so many", Duration::from_secs(20), |lab| lab.sent(2) >= sent);
        lab.clear_records();
        lab.pause(2);
        lab.run_for(Duration::from_mins(5));
        lab.resume(2);
        lab.run_for(Duration::from_millis(900));
        let judged = ["ProbeFailed", "ProbeTcpUnreachable", "SuspicionTimeout"];
        assert_eq!(judged.map(|name| noted(&lab, 2, name)), [0; 3], "after {packets} packets");
        assert_eq!(noted(&lab, 2, "Overslept"), 1);
        assert_eq!(names(&lab.take_events(2), MemberEventKind::Failed), Vec::<String>::new());
    }
}

#[test]
fn suspend_is_detected_even_if_a_ping_comes_first() {
    let mut lab = Lab::cluster(3);
    lab.pause(2);
    lab.run_for(Duration::from_secs(10));
    let mut bytes = Vec::new();
    encode(&Message::Ping(Ping { node: b"node2", ..Ping::default() }), &mut bytes);
    lab.inject(2, &bytes);
    assert_eq!(noted(&lab, 2, "Overslept"), 1);
}

#[test]
fn suspects_may_refute_after_a_suspend() {
    let mut asleep_in_time = 0;
    // The node falls asleep early in the time of the suspicion, and just before its end.
    for moment in 0..10 {
        let mut lab = Lab::cluster(3);
        lab.pause(1);
        lab.run_until("both suspect it", Duration::from_secs(20), |lab| {
            [0, 2].iter().all(|index| lab.notes(*index).any(|note| matches!(note, Note::ProbeFailed { .. })))
        });
        lab.run_for(Duration::from_millis(100 * moment));
        if lab.status(2, "node1") != Status::Alive {
            break;
        }
        asleep_in_time += 1;
        lab.pause(2);
        lab.clear_records();
        // The suspect refutes, and this is not read for a minute.
        lab.resume(1);
        lab.run_for(Duration::from_mins(1));
        lab.resume(2);
        lab.run_for(Duration::from_secs(30));
        assert_eq!(noted(&lab, 2, "SuspicionTimeout"), 0, "{moment}");
        assert_eq!(names(&lab.take_events(2), MemberEventKind::Failed), Vec::<String>::new());
        assert_eq!(lab.status(2, "node1"), Status::Alive);
    }
    assert!(asleep_in_time > 3, "{asleep_in_time}");
}

#[test]
fn dead_member_is_still_detected_after_a_suspend() {
    let mut lab = Lab::cluster(3);
    lab.pause(2);
    lab.kill(0);
    lab.kill(1);
    lab.run_for(Duration::from_mins(5));
    lab.resume(2);
    lab.run_until("it calls both failed", Duration::from_mins(1), |lab| {
        lab.status(2, "node0") == Status::Failed && lab.status(2, "node1") == Status::Failed
    });
}

#[test]
fn suspicion_heard_on_waking_has_the_usual_timeout() {
    let mut lab = Lab::cluster(3);
    lab.pause(2);
    lab.kill(0);
    lab.kill(1);
    lab.run_for(Duration::from_mins(5));
    let incarnation = lab.node(2).standings().find(|one| *one.name == *b"node1").unwrap().incarnation;
    let mut bytes = Vec::new();
    encode(&Message::Suspect(Accusation { incarnation, node: b"node1", from: b"node0" }), &mut bytes);
    // This is the first message after the sleep.
    lab.inject(2, &bytes);
    assert_eq!(noted(&lab, 2, "Overslept"), 1);
    lab.resume(2);
    // In a cluster of three, a suspicion lasts four probe intervals (gossip.md 8.7). Then the node waits for a sign of
    // life of the third one, until it suspects that one too.
    lab.run_until("its time is over", Duration::from_secs(10), |lab| {
        lab.status(2, "node1") == Status::Failed
    });
}

//! Join and leave intents are announced once, and refuted once.

use crate::lab::{Lab, config, text};
use villein_core::command::{Command, Reply};
use villein_core::member::Status;
use villein_core::note::Note;
use villein_core::time::Duration;
use villein_core::wire::message::{SerfMessage, SerfState};
use villein_core::wire::serf::{encode_push_pull, encode_serf};

/// Member clocks of the nodes. They move with every new intent, and with nothing else.
fn times(lab: &Lab, nodes: impl IntoIterator<Item = usize>) -> Vec<u64> {
    nodes.into_iter().map(|index| lab.node(index).stats().member_time).collect()
}

#[test]
fn an_idle_cluster_announces_nothing() {
    let mut lab = Lab::cluster(5);
    lab.run_for(Duration::from_secs(40));
    let before = times(&lab, 0..5);
    lab.run_for(Duration::from_mins(3));
    assert_eq!(times(&lab, 0..5), before);
}

/// The other nodes remember a time for this node from before its restart.
#[test]
fn stale_leave_of_a_returning_node_is_refuted_once() {
    let mut lab = Lab::cluster(4);
    lab.kill(3);
    lab.run_until("the others call it failed", Duration::from_secs(40), |lab| {
        (0..3).all(|index| lab.status(index, "node3") == Status::Failed)
    });
    let forced = Command::ForceLeave { name: text("node3"), prune: false };
    assert_eq!(lab.command(0, forced), Reply::Done);
    lab.run_for(Duration::from_secs(5));
    let again = lab.add(config("node3", 3));
    lab.join(again, &[0]);
    lab.run_for(Duration::from_mins(2));
    let all = [0, 1, 2, again];
    for index in all {
        assert_eq!(lab.status(index, "node3"), Status::Alive, "on node{index}");
    }
    let refuted = |note: &&Note| matches!(note, Note::RefutedTime { .. } | Note::RefutedLeave);
    assert!((1..=2).contains(&lab.notes(again).filter(refuted).count()));
    let before = times(&lab, all);
    lab.run_for(Duration::from_mins(3));
    assert_eq!(times(&lab, all), before);
}

/// A member that still considers the node as left tells one other node, in an exchange that is not gossiped.
#[test]
fn live_node_does_not_stay_leaving_on_any_member() {
    let mut refutations = 0;
    // Chance decides whether the member first compares with the node itself, or with one that knows better.
    for moment in 0..8 {
        let mut lab = Lab::cluster(4);
        lab.run_for(Duration::from_millis(250 * moment));
        let time = lab.node(1).stats().member_time;
        let state = SerfState {
            ltime: time + 1,
            status_ltimes: vec![(b"node3", time)],
            left_members: vec![b"node3"],
            ..SerfState::default()
        };
        let (mut user_state, mut bytes) = (Vec::new(), Vec::new());
        encode_serf(&SerfMessage::PushPull(state), &mut user_state);
        encode_push_pull(false, std::iter::empty(), &user_state, &mut bytes);
        lab.inject_stream(1, &bytes);
        // The application does not see a leave that is only concluded, so the end of this test must show that it is gone.
        assert_eq!(lab.status(1, "node3"), Status::Alive);
        lab.run_for(Duration::from_mins(2));
        refutations += lab.noted(3, "RefutedTime");
        // If the node dies now, it counts as failed, and is tried again.
        lab.kill(3);
        lab.run_until("the others call it failed", Duration::from_mins(1), |lab| {
            (0..3).all(|index| lab.status(index, "node3") == Status::Failed)
        });
    }
    assert!(refutations > 0);
}

/// Neither of two nodes with one name knows what the other one announces.
#[test]
fn namesakes_do_not_refute_each_other() {
    let mut lab = Lab::cluster_with(3, |_, config| config.name_conflict_resolution = false);
    let mut twin = config("node2", 3);
    twin.name_conflict_resolution = false;
    let twin = lab.add(twin);
    lab.join(twin, &[0]);
    lab.run_for(Duration::from_mins(1));
    let before = times(&lab, [0, 1, 2, twin]);
    lab.run_for(Duration::from_mins(5));
    assert_eq!(times(&lab, [0, 1, 2, twin]), before);
}

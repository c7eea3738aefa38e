//! Two clusters do not merge when an address passes from one to the other.

use crate::lab::{Lab, addr, config};
use villein_core::command::{Command, Reply};
use villein_core::config::Config;
use villein_core::exchange_error::ExchangeError;
use villein_core::member::{Event, Status};
use villein_core::time::Duration;

const MINUTE: Duration = Duration::from_mins(1);

fn kept(name: &str, place: usize) -> Config {
    Config { snapshot: true, tombstone_timeout: MINUTE, ..config(name, place) }
}

/// Three nodes that have all joined the first.
fn cluster() -> Lab {
    let mut lab = Lab::cluster_with(3, |index, config| *config = kept(&format!("node{index}"), index));
    lab.run_for(MINUTE);
    lab
}

/// Starts another cluster, whose second node has the address of `node0`. Returns that node.
fn take_over(lab: &mut Lab) -> usize {
    let (first, heir) = (lab.add(config("prod1", 9)), lab.add(config("prod2", 0)));
    lab.join(heir, &[first]);
    heir
}

fn leave(lab: &mut Lab, index: usize) {
    assert_eq!(lab.command(index, Command::Leave), Reply::Done);
    lab.kill(index);
    lab.run_for(3 * MINUTE);
}

fn join_seed(lab: &mut Lab, index: usize, place: usize) -> Vec<ExchangeError> {
    match lab.command(index, Command::JoinSeeds { addrs: vec![addr(place)], ignore_old: true }) {
        Reply::Joined { failures, .. } => failures.into_iter().map(|(_, why)| why).collect(),
        other => panic!("{other:?}"),
    }
}

fn names(lab: &Lab, index: usize) -> String {
    lab.statuses(index).into_keys().collect::<Vec<_>>().join(" ")
}

fn foreign_node_notes(lab: &Lab, index: usize) -> usize {
    lab.noted(index, "Stranger")
}

#[test]
fn foreign_node_at_a_seed_address_needs_a_manual_join() {
    let mut lab = cluster();
    leave(&mut lab, 0);
    let heir = take_over(&mut lab);
    let foreign = [ExchangeError::Stranger("prod2".to_owned())];
    for _ in 0..3 {
        assert_eq!(join_seed(&mut lab, 1, 0), foreign);
    }
    assert_eq!(foreign_node_notes(&lab, 1), 1, "the log names it once");
    lab.run_for(MINUTE);
    let again = lab.restart(1, kept("node1", 1));
    assert_eq!(join_seed(&mut lab, again, 0), foreign, "the snapshot knows who was there");
    lab.run_for(MINUTE);
    assert_eq!([names(&lab, again), names(&lab, heir)], ["node1 node2", "prod1 prod2"]);
    lab.join(again, &[heir]);
    assert_eq!(lab.status(heir, "node2"), Status::Alive);
}

#[test]
fn foreign_node_at_a_failed_members_address_is_not_joined() {
    let mut lab = cluster();
    lab.kill(0);
    lab.run_for(2 * MINUTE);
    let heir = take_over(&mut lab);
    lab.run_for(10 * MINUTE);
    assert!(foreign_node_notes(&lab, 1) + foreign_node_notes(&lab, 2) > 0);
    assert_eq!((lab.status(1, "node0"), &*names(&lab, heir)), (Status::Failed, "prod1 prod2"));
}

#[test]
fn restarted_node_does_not_mistake_a_foreign_node_for_a_member() {
    let mut lab = cluster();
    lab.kill(1);
    leave(&mut lab, 0);
    let heir = take_over(&mut lab);
    let again = lab.restart(1, kept("node1", 1));
    lab.run_for(2 * MINUTE);
    assert_eq!((foreign_node_notes(&lab, again), lab.status(again, "node2")), (1, Status::Alive));
    assert_eq!(names(&lab, heir), "prod1 prod2");
}

#[test]
fn forgotten_and_untried_seeds_are_joined_and_a_lone_node_joins_any() {
    let mut lab = cluster();
    leave(&mut lab, 0);
    assert_eq!(names(&lab, 1), "node1 node2");
    let back = lab.add(config("node0", 0));
    lab.add(config("fresh", 7));
    assert_eq!([join_seed(&mut lab, 1, 0), join_seed(&mut lab, 1, 7)], [[], []]);
    assert_eq!(lab.status(back, "node2"), Status::Alive);

    let mut lab = cluster();
    leave(&mut lab, 0);
    leave(&mut lab, 2);
    let heir = take_over(&mut lab);
    assert_eq!(join_seed(&mut lab, 1, 0), []);
    assert_eq!(lab.status(heir, "node1"), Status::Alive);
}

#[test]
fn established_namesakes_both_survive_a_merge() {
    let mut lab = cluster();
    let others = [("prod1", 7), ("prod2", 8), ("node1", 9)].map(|(name, place)| lab.add(config(name, place)));
    lab.join(others[2], &others[..2]);
    lab.run_for(2 * MINUTE);
    lab.join(others[2], &[0, 1, 2]);
    lab.run_for(5 * MINUTE);
    for index in [1, others[2]] {
        assert!(!lab.take_events(index).iter().any(|event| matches!(event, Event::NameLost { .. })));
    }
    let said = |index| lab.noted(index, "NameKept");
    assert!((1..=2).contains(&(said(1) + said(others[2]))));
    let place = |index: usize| lab.node(index).member(b"node1").map(|member| member.socket_addr());
    assert_eq!([place(0), place(others[0])], [Some(addr(1)), Some(addr(9))]);
}

#[test]
fn member_failure_is_reported_before_its_address_is_reused() {
    let mut lab = cluster();
    lab.clear_records();
    lab.kill(2);
    let heir = lab.add(config("heir", 2));
    lab.join(heir, &[0]);
    lab.run_for(MINUTE);
    let told = lab.take_events(0).into_iter().filter_map(|event| match event {
        Event::Members { kind, members } => Some(format!("{} {}", kind.name(), members[0].name)),
        _ => None,
    });
    assert_eq!(told.collect::<Vec<_>>(), ["member-failed node2", "member-join heir"]);
}

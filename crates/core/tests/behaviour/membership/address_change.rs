//! A host that crashed returns at another address.

use crate::lab::{Lab, addr, config, names};
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::config::Config;
use villein_core::member::{Event, MemberEventKind, Status};
use villein_core::note::Note;
use villein_core::time::Duration;

/// Time within which all members follow: they test the old address for two seconds, and need a moment to tell others.
const SOON: Duration = Duration::from_secs(5);

/// Address and status of the node with this name, as `index` knows them.
fn seen(lab: &Lab, index: usize, name: &str) -> Option<(SocketAddr, Status)> {
    let member = lab.node(index).members().find(|member| member.name.as_bytes() == name.as_bytes())?;
    Some((member.socket_addr(), member.status))
}

fn is_at(lab: &Lab, knowers: &[usize], name: &str, place: usize) -> bool {
    knowers.iter().all(|index| seen(lab, *index, name) == Some((addr(place), Status::Alive)))
}

/// Starts a node of this name at another place, and lets it ask node `first` for the members.
fn return_at(lab: &mut Lab, name: &str, place: usize, first: usize, change: impl Fn(&mut Config)) -> usize {
    let mut config = config(name, place);
    change(&mut config);
    let again = lab.add(config);
    lab.start(again, Command::Join { addrs: vec![addr(first)], ignore_old: true });
    again
}

fn lost_its_name(lab: &mut Lab, index: usize) -> bool {
    lab.take_events(index).iter().any(|event| matches!(event, Event::NameLost { .. }))
}

fn has_voted(lab: &Lab, index: usize) -> bool {
    lab.notes(index).any(|note| matches!(note, Note::OwnNameConflict { .. }))
}

#[test]
fn a_failed_host_returns_at_another_address_at_once() {
    for refuses in [false, true] {
        let mut lab = Lab::cluster(5);
        lab.refuses = refuses;
        lab.kill(4);
        lab.run_until("all call it failed", Duration::from_mins(1), |lab| {
            (0..4).all(|index| lab.status(index, "node4") == Status::Failed)
        });
        let again = return_at(&mut lab, "node4", 9, 0, |_| {});
        lab.run_until("all know its new address", Duration::from_secs(2), |lab| {
            is_at(lab, &[0, 1, 2, 3, again], "node4", 9)
        });
        lab.run_for(Duration::from_mins(3));
        assert!(is_at(&lab, &[0, 1, 2, 3, again], "node4", 9));
        assert!(!has_voted(&lab, again) && !lost_its_name(&mut lab, again));
    }
}

/// The others still hold the old address for alive.
#[test]
fn a_host_moves_within_seconds_of_its_crash() {
    for count in [2, 3, 5, 40] {
        let mut lab = Lab::cluster(count);
        let last = count - 1;
        lab.kill(last);
        lab.run_for(Duration::from_millis(100));
        let name = format!("node{last}");
        let again = return_at(&mut lab, &name, 90, 0, |_| {});
        let mut all: Vec<usize> = (0..last).collect();
        all.push(again);
        lab.run_until("all know its new address", SOON, |lab| is_at(lab, &all, &name, 90));
        lab.run_for(Duration::from_mins(3));
        assert!(is_at(&lab, &all, &name, 90), "with {count} members");
        assert!(!has_voted(&lab, again) && !lost_its_name(&mut lab, again), "with {count} members");
    }
}

/// A DHCP server gives out its addresses in another order after a power failure.
#[test]
fn two_hosts_return_with_their_addresses_exchanged() {
    let mut lab = Lab::cluster(5);
    lab.kill(3);
    lab.kill(4);
    let at_4 = return_at(&mut lab, "node3", 4, 0, |_| {});
    let at_3 = return_at(&mut lab, "node4", 3, 0, |_| {});
    let all = [0, 1, 2, at_3, at_4];
    lab.run_until("all know both addresses", 2 * SOON, |lab| {
        is_at(lab, &all, "node3", 4) && is_at(lab, &all, "node4", 3)
    });
    lab.run_for(Duration::from_mins(3));
    assert!(is_at(&lab, &all, "node3", 4) && is_at(&lab, &all, "node4", 3));
    assert!(!lost_its_name(&mut lab, at_3) && !lost_its_name(&mut lab, at_4));
}

/// Members that speak like Serf's agents follow when they have forgotten the failure.
#[test]
fn host_changes_address_among_serf_members() {
    for foreigners in [1, 4] {
        let is_foreign = |index: usize| (1..=foreigners).contains(&index);
        let mut lab = Lab::cluster_with(6, |index, config| config.native = !is_foreign(index));
        (0..6).filter(|index| is_foreign(*index)).for_each(|index| lab.make_foreign(index));
        lab.kill(5);
        let again = return_at(&mut lab, "node5", 9, 1, |_| {});
        let natives: Vec<usize> = (0..5).filter(|index| !is_foreign(*index)).chain([again]).collect();
        lab.run_until("those of Villein follow soon", 2 * SOON, |lab| is_at(lab, &natives, "node5", 9));
        lab.run_until("the others follow", Duration::from_mins(3), |lab| {
            is_at(lab, &[0, 1, 2, 3, 4, again], "node5", 9)
        });
        lab.run_for(Duration::from_mins(1));
        assert!(!lost_its_name(&mut lab, again), "with {foreigners} of 6");
    }
}

/// The address changes while the node runs.
#[test]
fn running_node_announces_its_new_address() {
    for foreigners in [0, 2] {
        let is_foreign = |index: usize| (1..=foreigners).contains(&index);
        let mut lab = Lab::cluster_with(5, |index, config| config.native = !is_foreign(index));
        (0..5).filter(|index| is_foreign(*index)).for_each(|index| lab.make_foreign(index));
        lab.clear_records();
        for place in [9, 8] {
            lab.relocate(4, place);
            lab.run_until("all follow", SOON, |lab| is_at(lab, &[0, 1, 2, 3, 4], "node4", place));
            lab.run_for(Duration::from_mins(2));
            assert!(is_at(&lab, &[0, 1, 2, 3, 4], "node4", place), "{foreigners} speak like Serf");
        }
        let events = lab.take_events(4);
        assert_eq!(
            names(&events, MemberEventKind::Leave),
            ["node4"; 2],
            "its own list loses the old address"
        );
        assert_eq!(names(&events, MemberEventKind::Join), ["node4"; 2]);
    }
}

/// The host is restarted with another address in its settings, and still has the old one.
#[test]
fn second_address_of_the_same_host_is_no_name_conflict() {
    let mut lab = Lab::cluster(5);
    lab.kill(4);
    let again = return_at(&mut lab, "node4", 9, 0, |_| {});
    lab.add_address(again, 4);
    lab.run_until("all know its new address", SOON, |lab| is_at(lab, &[0, 1, 2, 3, again], "node4", 9));
    lab.run_for(Duration::from_mins(2));
    assert!(is_at(&lab, &[0, 1, 2, 3, again], "node4", 9));
    assert!(!has_voted(&lab, again) && !lost_its_name(&mut lab, again));
}

/// Both hosts of one name live, and each has members who know only it. When the sides meet, one of them must go.
#[test]
fn name_taken_during_a_partition_is_put_to_a_vote() {
    let mut lab = Lab::cluster(5);
    for (near, far) in [(0, 3), (0, 4), (1, 3), (1, 4), (2, 3), (2, 4)] {
        lab.cut(near, far);
    }
    lab.run_for(Duration::from_secs(20));
    let twin = lab.add(config("node4", 9));
    for far in [3, 4] {
        lab.cut(twin, far);
    }
    lab.join(twin, &[0]);
    lab.run_until("this side accepts it", SOON, |lab| is_at(lab, &[0, 1, 2, twin], "node4", 9));
    assert_eq!(seen(&lab, 3, "node4"), Some((addr(4), Status::Alive)));
    lab.heal();
    lab.start(3, Command::Join { addrs: vec![addr(0)], ignore_old: true });
    let mut lost = Vec::new();
    for _ in 0..2400 {
        lab.run_for(Duration::from_millis(100));
        for index in [4, twin] {
            if lost_its_name(&mut lab, index) {
                lab.kill(index);
                lost.push(index);
            }
        }
    }
    assert_eq!(lost, [4], "most members know the other one");
    assert!(is_at(&lab, &[0, 1, 2, 3, twin], "node4", 9));
}

/// The new host cannot reach the old one, but others can.
#[test]
fn a_holder_that_only_others_reach_keeps_its_name() {
    let mut lab = Lab::cluster(5);
    let twin = lab.add(config("node4", 9));
    lab.cut(twin, 4);
    lab.start(twin, Command::Join { addrs: vec![addr(0)], ignore_old: true });
    lab.run_until("the newcomer loses the vote", Duration::from_secs(30), |lab| {
        lab.notes(twin).any(|note| matches!(note, Note::NameConflictLost { .. }))
    });
    lab.kill(twin);
    lab.run_for(Duration::from_secs(30));
    assert!(is_at(&lab, &[0, 1, 2, 3, 4], "node4", 4));
    assert!(!lost_its_name(&mut lab, 4));
}

//! Announced restarts and reboots are neither leaves nor failures.

use crate::lab::{Disk, Lab, addr, config, user_events};
use villein_core::command::{Command, CommandError, Outage, Reply};
use villein_core::config::Config;
use villein_core::limits::TOLD_AT_ONCE;
use villein_core::member::{Absence, Event, Status, Tags};
use villein_core::note::Note;
use villein_core::time::Duration;
use villein_core::wire::message::{LeaveIntent, Message, SerfMessage};
use villein_core::wire::serf::encode;

const SECOND: Duration = Duration::from_secs(1);
const AWAY: Duration = Duration::from_mins(10);

/// Programs in a cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Program {
    Current,
    Serf,
}
use Program::{Current, Serf};

fn web() -> Tags {
    Tags::from([("role".into(), "web".into())])
}

fn configure(config: &mut Config, program: Program) {
    (config.snapshot, config.tags) = (true, web());
    config.native = program == Current;
}

fn current(place: usize) -> Config {
    let mut config = config(&format!("node{place}"), place);
    configure(&mut config, Current);
    config
}

fn cluster(programs: &[Program]) -> Lab {
    let mut lab = Lab::cluster_with(programs.len(), |index, config| configure(config, programs[index]));
    lab.run_for(10 * SECOND);
    lab.clear_records();
    lab
}

/// Ends a node as an agent does: it says why, leaves if it `leaves`, and writes its snapshot.
fn end(lab: &mut Lab, index: usize, outage: Outage, leaves: bool) {
    let commands =
        [Some(Command::AnnounceAbsence(outage)), leaves.then_some(Command::Leave), Some(Command::Stop)];
    for command in commands.into_iter().flatten() {
        assert_eq!(lab.command(index, command), Reply::Done);
    }
    lab.kill(index);
}

fn shut_down(lab: &mut Lab, index: usize) {
    end(lab, index, Outage::Shutdown(AWAY), true);
    lab.unplug(index);
}

/// Member events since the last call, as `member-join node1`.
fn member_events(lab: &mut Lab, index: usize) -> Vec<String> {
    let mut member_events = Vec::new();
    for event in lab.take_events(index) {
        if let Event::Members { kind, members } = event {
            member_events.extend(members.iter().map(|member| format!("{} {}", kind.name(), member.name)));
        }
    }
    member_events
}

/// Lets time pass, in which these nodes must see the member with this status all the time.
fn stays(lab: &mut Lab, viewers: &[usize], (name, status): (&str, Status), time: Duration) {
    let end = lab.now() + time;
    while lab.now() < end {
        for viewer in viewers {
            assert_eq!(lab.status(*viewer, name), status, "as {viewer} sees {name}");
        }
        lab.run_for(if time <= 30 * SECOND { SECOND / 1000 } else { SECOND / 20 });
    }
}

fn becomes(lab: &mut Lab, viewers: &[usize], (name, status): (&str, Status), limit: Duration) {
    lab.run_until(&format!("{name} is {status:?}"), limit, |lab| {
        viewers.iter().all(|viewer| lab.status(*viewer, name) == status)
    });
}

#[test]
fn restart_is_invisible_to_new_nodes_and_unchanged_for_old_ones() {
    for leaves in [true, false] {
        let mut lab = cluster(&[Current, Current, Current, Serf, Serf]);
        end(&mut lab, 2, Outage::Restart, leaves);
        stays(&mut lab, &[0, 1], ("node2", Status::Alive), 20 * SECOND);
        assert_eq!(lab.node(0).absence(b"node2"), Some(Absence::Restarting));
        let again = lab.restart(2, current(2));
        stays(&mut lab, &[0, 1], ("node2", Status::Alive), Duration::from_mins(2));
        let went = if leaves { "member-leave node2" } else { "member-failed node2" };
        for (index, expected) in
            [(0, &[][..]), (1, &[]), (3, &[went, "member-join node2"]), (4, &[went, "member-join node2"])]
        {
            assert_eq!(member_events(&mut lab, index), expected, "{index}, leaves: {leaves}");
        }
        assert_eq!(lab.node(0).absence(b"node2"), None);

        // The restart is over, so a crash is noticed as quickly as ever.
        lab.kill(again);
        becomes(&mut lab, &[0, 1], ("node2", Status::Failed), 8 * SECOND);
    }
}

/// The membership layer never finds out that the first process has ended.
#[test]
fn quick_restart_clears_the_absence() {
    let mut lab = cluster(&[Current; 3]);
    end(&mut lab, 2, Outage::Restart, false);
    lab.restart(2, current(2));
    lab.run_until("it is over", 2 * SECOND, |lab| {
        (0..2).all(|index| lab.node(index).absence(b"node2").is_none())
    });
}

/// The application depends on the note to tell the new process what it cannot know.
#[test]
fn restart_of_any_length_is_reported_once() {
    for leaves in [true, false] {
        for seconds in 0..12 {
            let mut lab = cluster(&[Current, Current, Current, Serf]);
            end(&mut lab, 2, Outage::Restart, leaves);
            lab.run_for(seconds * SECOND);
            let again = lab.restart(2, current(2));
            lab.run_for(20 * SECOND);
            let reports = [0, 1, 2, again].map(|index| lab.noted(index, "MemberRestarted"));
            assert_eq!(reports, [1, 1, 0, 0], "down for {seconds} s, leaves: {leaves}");
        }
    }
}

#[test]
fn reboot_is_reported_as_a_join_or_else_as_a_restart() {
    for (seconds, joins, restarts) in [(0, 0, 1), (20, 1, 0)] {
        let mut lab = cluster(&[Current; 3]);
        end(&mut lab, 2, Outage::Shutdown(AWAY), false);
        lab.run_for(seconds * SECOND);
        lab.restart(2, current(2));
        lab.run_for(20 * SECOND);
        let reports = ["MemberJoined", "MemberRestarted"].map(|note| lab.noted(0, note));
        assert_eq!(reports, [joins, restarts], "down for {seconds} s");
    }
}

#[test]
fn restarting_member_fails_after_30_s_of_refusals_or_the_usual_silence() {
    for leaves in [true, false] {
        for is_silent in [false, true] {
            let mut lab = cluster(&[Current, Current, Current, Serf]);
            end(&mut lab, 2, Outage::Restart, leaves);
            if is_silent {
                lab.unplug(2);
            } else {
                stays(&mut lab, &[0, 1], ("node2", Status::Alive), 26 * SECOND);
            }
            becomes(
                &mut lab,
                &[0, 1],
                ("node2", Status::Failed),
                if leaves || !is_silent { 5 } else { 8 } * SECOND,
            );
            // Serf's node goes on saying that it left.
            stays(&mut lab, &[0, 1], ("node2", Status::Failed), Duration::from_mins(5));
            assert_eq!(member_events(&mut lab, 0), ["member-failed node2"]);
            assert_eq!(lab.node(0).absence(b"node2"), Some(Absence::NotRestarted));
        }
    }
}

#[test]
fn other_tags_after_a_restart_are_an_update() {
    let mut lab = cluster(&[Current; 3]);
    end(&mut lab, 2, Outage::Restart, true);
    lab.restart(2, Config { tags: Tags::new(), ..current(2) });
    lab.run_for(10 * SECOND);
    assert_eq!(member_events(&mut lab, 0), ["member-update node2"]);
}

#[test]
fn node_without_a_snapshot_is_reconnected_after_a_restart() {
    let mut lab = cluster(&[Current; 3]);
    end(&mut lab, 2, Outage::Restart, true);
    let again = lab.add(current(2));
    stays(&mut lab, &[0, 1], ("node2", Status::Alive), Duration::from_mins(1));
    assert_eq!((lab.node(again).live_nodes(), member_events(&mut lab, 0)), (3, vec![]));
}

/// The first state that a node gets may be that of Serf's node, for which all others have left.
#[test]
fn all_nodes_may_restart_at_once() {
    let mut lab = cluster(&[Current, Current, Current, Current, Serf, Serf, Serf]);
    for command in [Command::AnnounceAbsence(Outage::Restart), Command::Leave, Command::Stop] {
        let ids: Vec<_> = (0..4).map(|index| lab.start(index, command.clone())).collect();
        lab.run_until("all are done", 5 * SECOND, |lab| (0..4).all(|index| lab.reply(ids[index]).is_some()));
    }
    for index in 0..4 {
        assert_eq!(member_events(&mut lab, index), [""; 0], "{index}");
        lab.kill(index);
    }
    let mut again = Vec::new();
    for index in 0..4 {
        again.push(lab.restart(index, current(index)));
        for name in ["node0", "node1", "node2", "node3"] {
            stays(&mut lab, &again, (name, Status::Alive), SECOND);
        }
    }
    lab.run_for(Duration::from_mins(1));
    for index in again {
        let mut member_events = member_events(&mut lab, index);
        member_events.sort();
        assert_eq!(member_events, (0..7).map(|place| format!("member-join node{place}")).collect::<Vec<_>>());
    }
}

#[test]
fn rebooting_host_counts_as_left_until_its_grace_period_ends() {
    let mut lab = cluster(&[Current, Current, Current, Serf, Serf, Serf]);
    shut_down(&mut lab, 2);
    stays(&mut lab, &[0, 1, 3, 4], ("node2", Status::Left), AWAY.saturating_sub(5 * SECOND));
    assert_eq!(lab.node(0).absence(b"node2"), Some(Absence::Away));
    becomes(&mut lab, &[0, 1], ("node2", Status::Failed), 6 * SECOND);
    stays(&mut lab, &[0, 1], ("node2", Status::Failed), AWAY);
    assert_eq!(lab.node(0).absence(b"node2"), Some(Absence::NotBack));
    assert_eq!(member_events(&mut lab, 0), ["member-leave node2", "member-failed node2"]);
    assert_eq!([3, 4].map(|index| member_events(&mut lab, index)), [["member-leave node2"]; 2]);

    // An operator says that it is gone for good, on any host.
    let forced = lab.command(4, Command::ForceLeave { name: "node2".into(), prune: false });
    assert_eq!(forced, Reply::Done);
    becomes(&mut lab, &[0, 1], ("node2", Status::Left), 5 * SECOND);
    stays(&mut lab, &[0, 1], ("node2", Status::Left), AWAY);
}

#[test]
fn a_host_that_is_back_in_time_never_fails() {
    for leaves in [true, false] {
        let mut lab = cluster(&[Current, Current, Current, Serf]);
        end(&mut lab, 2, Outage::Shutdown(AWAY), leaves);
        assert_ne!(lab.status(0, "node2"), Status::Alive, "it gets no work from the first moment");
        lab.run_for(Duration::from_mins(3));
        lab.restart(2, current(2));
        becomes(&mut lab, &[0, 1, 3], ("node2", Status::Alive), 5 * SECOND);
        stays(&mut lab, &[0, 1], ("node2", Status::Alive), AWAY);
        assert_eq!(member_events(&mut lab, 0), ["member-leave node2", "member-join node2"]);
    }
}

#[test]
fn absent_host_is_not_reaped_early() {
    let mut lab = Lab::cluster_with(2, |_, config| config.tombstone_timeout = Duration::from_mins(1));
    shut_down(&mut lab, 1);
    stays(&mut lab, &[0], ("node1", Status::Left), AWAY.saturating_sub(5 * SECOND));
    becomes(&mut lab, &[0], ("node1", Status::Failed), 6 * SECOND);
}

#[test]
fn absence_deadline_survives_a_restart_of_the_observer() {
    for pause in [SECOND, AWAY] {
        let mut lab = cluster(&[Current, Current, Serf]);
        let began = lab.now();
        shut_down(&mut lab, 1);
        lab.run_for(AWAY / 2);
        end(&mut lab, 0, Outage::Restart, true);
        lab.run_for(pause);
        let again = lab.restart(0, current(0));
        assert_eq!(lab.node(again).member(b"node1").map(|member| member.tags), Some(web()));
        if pause < AWAY {
            stays(&mut lab, &[again], ("node1", Status::Left), (AWAY / 2).saturating_sub(10 * SECOND));
        }
        becomes(&mut lab, &[again], ("node1", Status::Failed), 12 * SECOND);
        stays(&mut lab, &[again], ("node1", Status::Failed), AWAY);

        let last = lab.restart(again, current(0));
        stays(&mut lab, &[last], ("node1", Status::Failed), AWAY);
        let since = lab.now().since(began + AWAY);
        let gone = lab.node(last).gone_for(b"node1").expect("it has failed");
        assert!(gone.abs_diff(since) < 5 * SECOND, "{gone:?}, {since:?}");
        assert_eq!(lab.node(last).absence(b"node1"), Some(Absence::NotBack));
    }
}

#[test]
fn missed_absence_is_learned_from_others() {
    for is_down in [false, true] {
        let mut lab = cluster(&[Current, Current, Current, Serf, Serf]);
        if is_down {
            lab.kill(0);
        } else {
            lab.cut(0, 2);
        }
        let began = lab.now();
        shut_down(&mut lab, 2);
        assert!(lab.notes(2).any(|note| *note == Note::AbsenceUnconfirmed { count: 1 }));
        let viewer = if is_down { lab.restart(0, current(0)) } else { 0 };
        becomes(&mut lab, &[viewer], ("node2", Status::Failed), AWAY + SECOND);
        assert!(lab.now().since(began) >= AWAY);
    }
}

#[test]
fn starting_node_waits_briefly_for_the_reason_of_a_leave() {
    let mut lab = cluster(&[Current; 3]);
    end(&mut lab, 0, Outage::Restart, false);
    let again = lab.restart(0, current(0));
    lab.run_for(SECOND / 10);
    lab.start(2, Command::Leave);
    stays(&mut lab, &[again], ("node2", Status::Alive), SECOND * 3 / 2);
    assert_eq!(lab.status(1, "node2"), Status::Left);
    becomes(&mut lab, &[again], ("node2", Status::Left), SECOND);
}

#[test]
fn removal_ends_the_wait_for_the_reason_of_a_leave() {
    let removals = [(true, true, Status::None), (false, true, Status::None), (true, false, Status::Left)];
    for (is_local, prune, expected) in removals {
        // At first the member is still leaving, and later the membership layer has lost it.
        for delay in [SECOND / 100, SECOND * 3 / 2] {
            let mut lab = cluster(&[Current; 3]);
            end(&mut lab, 0, Outage::Restart, false);
            let again = lab.restart(0, current(0));
            lab.run_for(SECOND / 10);
            lab.start(2, Command::Leave);
            lab.run_for(delay);
            assert_eq!(lab.status(again, "node2"), Status::Alive);

            let case = format!("local: {is_local}, prune: {prune}, after {delay:?}");
            let removal = Command::ForceLeave { name: "node2".into(), prune };
            let id = lab.start(if is_local { again } else { 1 }, removal);
            assert!(!is_local || lab.status(again, "node2") != Status::Alive, "{case}");
            lab.run_for(20 * SECOND);
            assert_eq!(lab.reply(id), Some(&Reply::Done), "{case}");
            assert_eq!([again, 1].map(|viewer| lab.status(viewer, "node2")), [expected; 2], "{case}");
        }
    }
}

#[test]
fn starting_node_refuses_to_prune_a_live_member() {
    let mut lab = cluster(&[Current; 3]);
    end(&mut lab, 0, Outage::Restart, false);
    let again = lab.restart(0, current(0));
    lab.run_for(SECOND / 10);

    let reply = lab.command(again, Command::ForceLeave { name: "node2".into(), prune: true });

    assert_eq!(reply, Reply::Failed(CommandError::MemberAlive("node2".into())));
    stays(&mut lab, &[again, 1], ("node2", Status::Alive), 5 * SECOND);
}

#[test]
fn duplicate_leave_does_not_end_the_wait_for_its_reason() {
    let mut lab = cluster(&[Current; 3]);
    let intent = LeaveIntent { ltime: lab.node(2).stats().member_time, node: b"node2", prune: false };
    let mut leave = Vec::new();
    encode(&Message::Serf(SerfMessage::Leave(intent)), &mut leave);
    end(&mut lab, 0, Outage::Restart, false);
    lab.kill(2);
    // The first message comes while only the snapshot names the member.
    let again = lab.restart(0, current(0));
    lab.inject(again, &leave);
    lab.run_for(SECOND / 10);
    lab.inject(again, &leave);
    assert_eq!(lab.status(again, "node2"), Status::Alive);
    becomes(&mut lab, &[again], ("node2", Status::Left), 10 * SECOND);
}

#[test]
fn a_node_that_missed_a_forced_leave_gets_it_from_others() {
    let mut lab = cluster(&[Current; 4]);
    shut_down(&mut lab, 2);
    lab.run_for(SECOND);
    lab.kill(0);
    assert_eq!(lab.command(1, Command::ForceLeave { name: "node2".into(), prune: false }), Reply::Done);
    lab.run_for(Duration::from_mins(1));
    let again = lab.restart(0, current(0));
    stays(&mut lab, &[again, 1, 3], ("node2", Status::Left), 2 * AWAY);
}

#[test]
fn force_leave_that_crosses_the_announcement_of_a_restart_wins() {
    for head_start in [Duration::ZERO, SECOND / 2] {
        let mut lab = cluster(&[Current; 3]);
        lab.start(0, Command::ForceLeave { name: "node2".into(), prune: false });
        lab.run_for(head_start);
        end(&mut lab, 2, Outage::Restart, false);
        becomes(&mut lab, &[0, 1], ("node2", Status::Left), 10 * SECOND);
    }
}

#[test]
fn force_leave_of_a_live_member_does_not_affect_its_later_restart() {
    let mut lab = cluster(&[Current; 3]);
    assert_eq!(lab.command(0, Command::ForceLeave { name: "node2".into(), prune: false }), Reply::Done);
    lab.run_for(3 * SECOND);
    end(&mut lab, 2, Outage::Restart, false);
    stays(&mut lab, &[0, 1], ("node2", Status::Alive), 20 * SECOND);
}

#[test]
fn a_leave_after_a_restart_is_a_leave() {
    let mut lab = cluster(&[Current, Current, Serf]);
    end(&mut lab, 1, Outage::Restart, true);
    let again = lab.restart(1, current(1));
    lab.run_for(SECOND);
    assert_eq!(lab.command(again, Command::Leave), Reply::Done);
    lab.kill(again);
    stays(&mut lab, &[0], ("node1", Status::Left), AWAY);
}

#[test]
fn events_during_a_restart_arrive_once() {
    for is_announced in [true, false] {
        let mut lab =
            Lab::cluster_with(3, |_, config| (config.snapshot, config.rejoin_after_leave) = (true, true));
        if is_announced {
            assert_eq!(lab.command(2, Command::AnnounceAbsence(Outage::Restart)), Reply::Done);
        }
        let leave = lab.start(2, Command::Leave);
        lab.event(0, "during", b"");
        lab.run_until("it has left", 5 * SECOND, |lab| lab.reply(leave).is_some());
        assert_eq!(lab.command(2, Command::Stop), Reply::Done);
        lab.kill(2);
        lab.event(0, "between", b"");
        let again = lab.restart(2, Config { rejoin_after_leave: true, ..current(2) });
        lab.run_for(10 * SECOND);
        let events = [lab.take_events(2), lab.take_events(again)].concat();
        let names: Vec<String> = user_events(&events).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["during", "between"], "announced: {is_announced}");
    }
}

/// The confirmations of thousands would not fit into the buffer of a socket.
#[test]
fn large_cluster_is_notified_in_batches() {
    let restarts = |place| {
        format!("alive: n{place} {}\n# until: n{place} {}\n# restarts: n{place} 1\n", addr(place), u32::MAX)
    };
    let file: String = (1..=200).map(restarts).collect();
    let mut lab = Lab::new();
    let node = lab.add_with_disk(current(0), Disk::with(file.as_bytes()));
    let before = lab.sent(node);
    lab.start(node, Command::AnnounceAbsence(Outage::Restart));
    let first = lab.sent(node) - before;
    lab.run_for(SECOND / 20);
    assert_eq!((first, lab.sent(node) - before), (TOLD_AT_ONCE.0, 200));
}

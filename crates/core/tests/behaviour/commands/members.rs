//! Joins, leaves and names.

use super::*;

#[test]
fn join_reaches_every_member() {
    let mut lab = Lab::apart(3, |_, _| {});
    let join = Command::Join { addrs: vec![addr(9), addr(0)], ignore_old: true };
    let Reply::Joined { contacted: 1, failures } = lab.reply_to(1, join, seconds(20)) else {
        panic!("the join failed");
    };
    assert_eq!(failures.iter().map(|(to, _)| *to).collect::<Vec<_>>(), [addr(9)]);
    let empty = Command::Join { addrs: vec![], ignore_old: true };
    assert_eq!(lab.reply_to(2, empty, seconds(1)), Reply::Joined { contacted: 0, failures: vec![] });
    lab.run_for(seconds(3));
    assert_eq!(lab.news(0), ["member-join a", "member-join b"]);
    assert_eq!(lab.node(0).stats().member_time, 2);
}

#[test]
fn leave_is_announced_before_it_happens() {
    let mut lab = Lab::few(3, |_, _| {});
    let id = lab.start(2, Command::Leave);
    let second = lab.start(2, Command::Leave);
    let join = Command::Join { addrs: vec![addr(0)], ignore_old: true };
    assert_eq!(lab.reply_to(2, join, seconds(1)), Reply::Failed(CommandError::JoinAfterLeave));
    lab.run_for(seconds(4));
    assert_eq!(lab.reply(id), Some(&Reply::Done));
    assert_eq!(lab.reply(second), Some(&Reply::Done));
    for node in 0..3 {
        assert_eq!(lab.standings(node), [Status::Alive, Status::Alive, Status::Left], "{node}");
        assert_eq!(lab.news(node), ["member-leave c"], "{node}");
    }
    assert_eq!(lab.noted(2, "LeaveTimeout"), 0);
    assert_eq!(lab.reply_to(2, Command::Leave, seconds(0)), Reply::Done);
}

#[test]
fn a_leave_alone_takes_the_propagation_delay() {
    let mut lab = Lab::few(1, |_, _| {});
    let id = lab.start(0, Command::Leave);
    lab.run_for(Duration::from_millis(999));
    assert_eq!(lab.reply(id), None);
    lab.run_for(Duration::from_millis(1));
    assert_eq!(lab.reply(id), Some(&Reply::Done));
    assert_eq!(lab.news(0), ["member-leave a"]);
}

#[test]
fn leave_proceeds_after_the_broadcast_timeout() {
    let short = Duration::from_millis(50);
    let mut lab = Lab::few(2, |_, config| config.broadcast_timeout = short);
    let force = Command::ForceLeave { name: "nobody".into(), prune: false };
    let late = Reply::Failed(CommandError::RemovalTimedOut);
    assert_eq!(lab.reply_to(0, force, seconds(1)), late);
    let late = Reply::Failed(CommandError::UpdateTimedOut);
    assert_eq!(lab.reply_to(0, Command::SetTags(Tags::new()), seconds(1)), late);
    lab.run_for(seconds(3));
    let begin = lab.now();
    assert_eq!(lab.reply_to(0, Command::Leave, seconds(3)), Reply::Done);
    assert_eq!(lab.now().since(begin), seconds(1) + 2 * short);
    assert_eq!(lab.noted(0, "LeaveTimeout"), 2);
    assert_eq!(lab.status(1, "a"), Status::Left);
}

/// An agent ends once its node has left, and gives up after three seconds.
#[test]
fn leave_does_not_wait_long_for_leaving_or_crashed_members() {
    for (native, crashed, pause) in (0..16).map(|case| (case % 2 == 0, case % 4 / 2, case as u64 / 4)) {
        let mut lab = Lab::few(3, |_, config| config.native = native);
        (0..crashed).for_each(|node| lab.kill(node));
        let mut leavers = Vec::new();
        for node in crashed..3 {
            leavers.push((node, lab.start(node, Command::Leave), lab.now() + seconds(3)));
            lab.run_for(Duration::from_millis(pause * 30));
        }
        while let Some((_, _, until)) = leavers.first() {
            assert!(lab.step(*until), "native: {native}, crashed: {crashed}, pause: {pause}, {leavers:?}");
            leavers.retain(|(node, id, _)| {
                let has_left = lab.replies.contains_key(id);
                if has_left {
                    lab.kill(*node);
                }
                !has_left
            });
        }
    }
}

#[test]
fn leave_flushes_coalesced_events() {
    let hours = Duration::from_hours(1);
    let mut lab = Lab::apart(1, |_, config| {
        config.coalesce = Some(Coalesce { period: hours, quiescent: hours });
    });
    lab.run_for(seconds(5));
    assert!(lab.events().is_empty());
    assert_eq!(lab.reply_to(0, Command::Leave, seconds(1)), Reply::Done);
    assert_eq!(lab.news(0), ["member-join a", "member-leave a"]);
}

#[test]
fn failed_members_can_be_forced_to_leave() {
    let mut lab = Lab::few(3, |_, _| {});
    lab.kill(2);
    lab.run_for(seconds(60));
    assert_eq!(lab.standings(0), [Status::Alive, Status::Alive, Status::Failed]);
    assert!(lab.noted(0, "Reconnecting") + lab.noted(0, "ReconnectThrottled") > 0);
    let force = |prune| Command::ForceLeave { name: name(2), prune };
    assert_eq!(lab.reply_to(0, force(false), seconds(5)), Reply::Done);
    lab.run_for(seconds(2));
    assert_eq!(lab.status(1, "c"), Status::Left);
    assert_eq!(lab.noted(1, "MemberForcedLeft"), 1);
    assert_eq!(lab.reply_to(0, force(true), seconds(5)), Reply::Done);
    lab.run_for(seconds(2));
    for node in 0..2 {
        assert_eq!(lab.status(node, "c"), Status::None);
        assert_eq!(lab.news(node), ["member-failed c", "member-leave c", "member-reap c"]);
    }
    let unknown = Command::ForceLeave { name: "nobody".into(), prune: false };
    assert_eq!(lab.reply_to(0, unknown, seconds(5)), Reply::Done);
}

#[test]
fn living_members_refute_a_forced_leave() {
    for count in [2, 3] {
        let mut lab = Lab::few(count, |_, _| {});
        let force = |prune| Command::ForceLeave { name: name(1), prune };
        let refused = Reply::Failed(CommandError::MemberAlive(name(1)));
        assert_eq!(lab.reply_to(0, force(true), seconds(5)), refused);
        assert_eq!(lab.reply_to(0, force(false), seconds(5)), Reply::Done);
        lab.run_for(seconds(3));
        for node in 0..count {
            assert_eq!(lab.standings(node), vec![Status::Alive; count], "{node} of {count}");
        }
        assert_eq!(lab.noted(1, "RefutedLeave"), 1);
        assert!(lab.events().is_empty());
    }
}

#[test]
fn a_prune_waits_for_the_leave_and_looks_again() {
    let mut lab = Lab::few(3, |_, _| {});
    // Old members send this intent for a member that is there. The member refutes it, and nothing is lost.
    let intent = LeaveIntent { ltime: 50, node: b"c", prune: true };
    lab.deliver_message(1, 0, &SerfMessage::Leave(intent));
    assert_eq!(lab.status(0, "c"), Status::Leaving);
    lab.run_for(seconds(10));
    assert_eq!(lab.status(0, "c"), Status::Alive);
    assert_eq!(lab.noted(0, "PruneDropped"), 1);
    // A member that leaves within this time is forgotten at its end.
    lab.start(2, Command::Leave);
    lab.run_for(Duration::from_millis(300));
    let intent = LeaveIntent { ltime: 90, node: b"c", prune: true };
    lab.deliver_message(1, 0, &SerfMessage::Leave(intent));
    lab.run_for(Duration::from_millis(5900));
    assert_eq!(lab.status(0, "c"), Status::Left);
    lab.run_for(Duration::from_millis(200));
    assert_eq!(lab.status(0, "c"), Status::None);
    assert_eq!(lab.news(0), ["member-leave c", "member-reap c"]);
}

#[test]
fn members_are_reaped_in_the_end() {
    let mut lab = Lab::few(2, |_, config| config.reconnect_timeout = seconds(100));
    lab.kill(1);
    lab.run_for(seconds(90));
    assert_eq!(lab.status(0, "b"), Status::Failed);
    lab.run_for(seconds(60));
    assert_eq!(lab.standings(0), [Status::Alive]);
    assert_eq!(lab.news(0), ["member-failed b", "member-reap b"]);
    assert!(matches!(lab.events()[1].1, Event::Members { kind: MemberEventKind::Reap, .. }));
}

#[test]
fn the_newcomer_loses_a_name_that_others_know() {
    let twins = |number: usize, config: &mut Config| {
        if number == 2 {
            config.name = name(1);
        }
    };
    let lost = |lab: &Lab| -> Vec<usize> {
        let is_lost = |event: &Event| matches!(event, Event::NameLost { .. });
        lab.events().iter().filter(|(_, event)| is_lost(event)).map(|(node, _)| *node).collect()
    };
    let mut lab = Lab::apart(3, twins);
    for node in [1, 2] {
        let join = Command::Join { addrs: vec![addr(0)], ignore_old: true };
        lab.reply_to(node, join, seconds(1));
        lab.run_for(seconds(1));
    }
    lab.run_for(seconds(6));
    assert_eq!(lost(&lab), [2]);
    assert!(lab.noted(0, "NameConflict") > 0 && lab.noted(0, "OwnNameConflict") == 0);
    assert!(lab.noted(2, "NameConflictLost") == 1 && lab.noted(1, "NameConflictLost") == 0);
    // Without a member to ask, the node looks once more and gives way.
    let mut lab = Lab::apart(3, twins);
    let join = Command::Join { addrs: vec![addr(1)], ignore_old: true };
    lab.reply_to(2, join, seconds(1));
    lab.run_for(seconds(4));
    assert_eq!(lost(&lab), [0; 0]);
    lab.run_for(seconds(10));
    assert_eq!(lost(&lab), [2]);
    assert!(lab.noted(1, "NameConflictUndecided") + lab.noted(2, "NameConflictUndecided") > 0);
}

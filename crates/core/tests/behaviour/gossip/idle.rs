//! An idle node sends only probes.

use crate::lab::{Lab, addr, golden};
use villein_core::io::{Input, Outbox, StreamEvent, StreamId};
use villein_core::time::{Duration, Instant};

/// Counts the wake-ups that a node asks for when it gets no other input.
#[test]
fn a_lone_node_sleeps() {
    let mut now = Instant::from_nanos(1);
    let mut node = villein_core::Node::new(
        crate::lab::config("alone", 0),
        [9; 32],
        villein_core::snapshot::Restored::default(),
        now,
    );
    let mut out = Outbox::new();
    let tick = |node: &mut villein_core::Node, until: Instant, now: &mut Instant, out: &mut Outbox| {
        let mut wakes = 0;
        while let Some(at) = node.deadline().filter(|at| *at <= until) {
            *now = at.max(*now);
            node.handle(*now, Input::Tick, out);
            out.clear();
            wakes += 1;
        }
        wakes
    };
    let start_over = now + Duration::from_mins(1);
    tick(&mut node, start_over, &mut now, &mut out);
    let wakes = tick(&mut node, start_over + Duration::from_secs(100), &mut now, &mut out);
    assert!(wakes <= 10, "{wakes} wake-ups in 100 s: there is nobody to probe");
}

/// A simulation can begin with a cluster that is already known to all of its nodes.
#[test]
fn settled_node_knows_its_members_and_has_no_gossip() {
    let mut now = Instant::from_nanos(1);
    let restored = villein_core::snapshot::Restored::default();
    let mut node = villein_core::Node::new(crate::lab::config("a", 0), [9; 32], restored, now);
    let mut out = Outbox::new();
    let id = StreamId::accepted(1);
    node.handle(now, Input::Stream { id, event: StreamEvent::Accepted { from: addr(1) } }, &mut out);
    let state = golden("tcp-pushpull-join-request");
    node.handle(now, Input::Stream { id, event: StreamEvent::Data(&state) }, &mut out);
    assert_eq!((node.members().count(), node.live_nodes()), (2, 2));
    node.settle();
    out.clear();
    let first_probe = now + Duration::from_secs(1);
    while let Some(at) = node.deadline().filter(|at| *at < first_probe) {
        now = at.max(now);
        node.handle(now, Input::Tick, &mut out);
    }
    assert!(out.is_empty(), "{:?}", out.actions().collect::<Vec<_>>());
}

#[test]
fn an_idle_cluster_only_probes() {
    let mut lab = Lab::cluster(3);
    lab.run_for(Duration::from_secs(30));
    let before: Vec<usize> = (0..3).map(|index| lab.sent(index)).collect();
    lab.run_for(Duration::from_secs(100));
    for (index, before) in before.into_iter().enumerate() {
        // The node sends one ping a second, and an ack for each ping received.
        let sent = lab.sent(index) - before;
        assert!((150..=330).contains(&sent), "node{index} sent {sent} datagrams in 100 s");
    }
}

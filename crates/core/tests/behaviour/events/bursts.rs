//! A burst of events goes as fast as the slowest member forwards it, and never slower than at the fixed pace.

use crate::lab::{Lab, user_events};
use villein_core::command::{Command, Outage, Reply};
use villein_core::limits::EVENT_BUFFER;
use villein_core::member::Status;
use villein_core::time::Duration;

/// Three events of this size fill a packet.
const PAYLOAD: usize = 400;

/// Events of a burst: more than a member can catch up on.
const EVENTS: usize = 3 * EVENT_BUFFER;

/// Events per second at the fixed pace, with room for the first rounds, which come at once.
const PACE: f64 = 125.0;

#[derive(Debug)]
struct Outcome {
    events_per_second: f64,
    bytes_per_event: f64,
}

fn cluster(nodes: usize) -> Lab {
    Lab::cluster_with(nodes, |_, config| config.compression = false)
}

/// A cluster that keeps to the fixed pace, because no node recognizes its senders.
fn paced_cluster(nodes: usize) -> Lab {
    let mut lab = cluster(nodes);
    (0..nodes).for_each(|index| lab.masquerade(index, nodes + index));
    lab
}

/// Fires the events at these nodes in turn, each as soon as the last one is accepted.
fn fire(lab: &mut Lab, origins: &[usize]) {
    for (number, origin) in (0..EVENTS).zip(origins.iter().cycle()) {
        lab.event(*origin, &format!("e{number}"), &[b'x'; PAYLOAD]);
    }
}

/// Fires a burst, and checks that each node gets all of it, and that no member is suspected of having failed.
fn burst(lab: &mut Lab, nodes: usize, origins: &[usize]) -> Outcome {
    lab.clear_records();
    let (start, bytes_before) = (lab.now(), lab.network.datagram_bytes);
    let incarnations = |lab: &Lab| lab.node(0).standings().map(|node| node.incarnation).sum::<u32>();
    let incarnations_before = incarnations(lab);

    fire(lab, origins);
    let mut received = vec![0; nodes];
    while received.iter().any(|count| *count < EVENTS) {
        assert!(lab.now().since(start) < Duration::from_mins(3), "events are lost: {received:?}");
        lab.run_for(Duration::from_millis(5));
        for (index, count) in received.iter_mut().enumerate() {
            *count += user_events(&lab.take_events(index)).len();
        }
    }
    let seconds = lab.now().since(start).as_secs_f64();

    // Retransmissions that come later are part of the cost.
    lab.run_until("gossip ends", Duration::from_mins(10), |lab| {
        (0..nodes).all(|index| lab.node(index).stats().event_queue == 0)
    });
    assert_eq!(received, vec![EVENTS; nodes]);
    assert!(lab.statuses(0).values().all(|status| *status == Status::Alive));
    if lab.network.loss == 0.0 {
        assert_eq!(incarnations(lab), incarnations_before, "a member had to refute a suspicion");
    }
    Outcome {
        events_per_second: EVENTS as f64 / seconds,
        bytes_per_event: (lab.network.datagram_bytes - bytes_before) as f64 / EVENTS as f64,
    }
}

/// The outcomes with windows and at the fixed pace, on the same network.
fn compare(nodes: usize, origins: &[usize], prepare: impl Fn(&mut Lab)) -> [Outcome; 2] {
    [cluster(nodes), paced_cluster(nodes)].map(|mut lab| {
        prepare(&mut lab);
        burst(&mut lab, nodes, origins)
    })
}

fn assert_fast_and_no_dearer(nodes: usize) {
    let [fast, paced] = compare(nodes, &[0], |_| {});
    assert!(paced.events_per_second < PACE, "{nodes} nodes: {paced:?}");
    assert!(fast.events_per_second > 2000.0, "{nodes} nodes: {fast:?}");
    assert!(fast.bytes_per_event <= paced.bytes_per_event, "{nodes} nodes: {fast:?}, {paced:?}");
}

#[test]
fn burst_exceeds_2000_events_a_second_with_no_more_bytes() {
    assert_fast_and_no_dearer(2);
    assert_fast_and_no_dearer(5);
}

#[test]
#[ignore = "slow"]
fn burst_is_as_fast_among_forty_members() {
    assert_fast_and_no_dearer(40);
}

#[test]
fn burst_keeps_to_the_pace_beside_a_serf_member() {
    let mut lab = Lab::cluster_with(4, |index, config| config.native = index != 3);
    lab.make_foreign(3);
    let outcome = burst(&mut lab, 4, &[0]);
    assert!(outcome.events_per_second < PACE, "{outcome:?}");
}

/// The other members would outrun it on the paths that avoid it.
#[test]
fn paused_member_holds_a_burst_back() {
    let mut lab = cluster(12);
    burst(&mut lab, 12, &[0]);

    lab.pause(7);
    let before = lab.node(0).stats().event_time;
    for number in 0..2 * EVENT_BUFFER {
        let payload = Some([b'x'; PAYLOAD].into());
        lab.start(0, Command::UserEvent { name: format!("later{number}").into(), payload, coalesce: false });
    }
    lab.run_for(Duration::from_millis(500));
    let lead = lab.node(0).stats().event_time - before;
    assert!(lead < EVENT_BUFFER as u64, "{lead}");
}

#[test]
fn burst_keeps_to_the_pace_while_a_member_restarts() {
    let mut lab = cluster(3);
    assert_eq!(lab.command(2, Command::AnnounceAbsence(Outage::Restart)), Reply::Done);
    assert_eq!(lab.command(2, Command::Leave), Reply::Done);
    lab.kill(2);

    let start = lab.now();
    fire(&mut lab, &[0]);
    let seconds = lab.now().since(start).as_secs_f64();
    assert!(seconds > (EVENTS - EVENT_BUFFER) as f64 / PACE, "{seconds}");
}

#[test]
#[ignore = "slow"]
fn burst_under_loss_is_whole_and_faster_than_the_pace() {
    for (nodes, loss, gain) in
        [(2, 0.01, 5.0), (5, 0.01, 5.0), (10, 0.01, 2.0), (2, 0.05, 1.0), (5, 0.05, 1.0)]
    {
        let [fast, paced] = compare(nodes, &[0], |lab| lab.network.loss = loss);
        assert!(
            fast.events_per_second > gain * paced.events_per_second,
            "{nodes}, {loss}: {fast:?}, {paced:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn burst_on_a_slow_link_is_whole_and_starves_no_probe() {
    for (slow_node, buffer_ms) in [(0, 10), (0, 1000), (3, 10), (3, 1000)] {
        let [fast, paced] = compare(5, &[0], |lab| {
            lab.network.slow_down(slow_node, 4_000_000, Duration::from_millis(buffer_ms));
        });
        let case = format!("node{slow_node}, {buffer_ms} ms: {fast:?}, {paced:?}");
        assert!(fast.events_per_second >= paced.events_per_second, "{case}");
    }
}

//! An agent that cannot send anything logs that, and logs when it can send again. A single unreachable peer is not such
//! a case.

use crate::lab::cluster::{Cluster, config_of};
use std::net::SocketAddr;
use villein_agent::io::{Action, Input, Outbox};
use villein_core::note::Level;
use villein_core::time::Duration;
use villein_model::io::{Clock, Socket};

const LOST: &str = "[ERR] agent: cannot send packets from 127.0.0.1 (last to 127.0.0.";

fn place(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, number], 7946))
}

/// Three agents that know each other. The first one logs all levels.
fn three() -> Cluster {
    let mut alpha = config_of("alpha", 1);
    alpha.dynamic.log_level = Level::Debug;
    let mut cluster = Cluster::new([alpha, config_of("beta", 2), config_of("gamma", 3)]);
    cluster.join(1, 0);
    cluster.join(2, 0);
    cluster.pass(Duration::from_secs(10));
    assert_eq!(cluster.alive(), [3, 3, 3]);
    cluster
}

fn count(cluster: &Cluster, text: &str) -> usize {
    cluster.hosts[0].printed.matches(text).count()
}

#[test]
#[ignore = "slow"]
fn an_outage_is_logged_periodically_and_its_end_once() {
    let mut cluster = three();
    cluster.hosts[0].unreachable.extend([place(2), place(3)]);
    let mark = cluster.hosts[0].printed.len();
    cluster.pass(Duration::from_secs(10));
    let log = cluster.log_since(0, mark);
    let said: Vec<&str> = log.lines().filter(|line| line.starts_with("[ERR]")).collect();
    let wanted = ": network is unreachable): the network may be down, or this host may have lost the address; if its address has \
                  changed permanently, restart the agent";
    assert_eq!(said.len(), 1, "{log}");
    assert!(said[0].starts_with(LOST) && said[0].ends_with(wanted), "{log}");
    assert!(
        count(&cluster, "[DEBUG] memberlist: failed to send to 127.0.0.2:7946: network is unreachable\n") > 1
    );
    cluster.pass(Duration::from_secs(2 * 3600));
    assert_eq!(count(&cluster, LOST), 3);
    assert_eq!(count(&cluster, "[INFO] agent: packets can be sent"), 0);

    cluster.hosts[0].unreachable.clear();
    cluster.pass(Duration::from_secs(3600));
    assert_eq!(count(&cluster, LOST), 3);
    assert_eq!(count(&cluster, "[INFO] agent: packets can be sent from 127.0.0.1 again, after 721"), 1);
    assert_eq!(cluster.alive(), [3, 3, 3]);
    assert_eq!((1..3).filter(|&at| mentions_sending(&cluster.hosts[at].printed)).count(), 0);
}

/// Whether the log reports that sending failed or recovered.
fn mentions_sending(log: &str) -> bool {
    log.contains("cannot send packets") || log.contains("packets can be sent")
}

#[test]
fn a_fully_partitioned_agent_logs_the_outage_too() {
    let mut cluster = three();
    cluster.hosts[0].unreachable.extend([place(2), place(3)]);
    cluster.hosts[0].side = 1;
    cluster.pass(Duration::from_secs(60));
    assert_eq!(cluster.alive(), [1, 2, 2]);
    assert_eq!(count(&cluster, LOST), 1);
    cluster.hosts[0].unreachable.clear();
    cluster.hosts[0].side = 0;
    cluster.pass(Duration::from_secs(300));
    assert_eq!(cluster.alive(), [3, 3, 3]);
    assert_eq!(count(&cluster, "[INFO] agent: packets can be sent from 127.0.0.1 again, after "), 1);
}

#[test]
#[ignore = "slow"]
fn one_unreachable_peer_is_no_outage() {
    let mut cluster = three();
    cluster.hosts[0].unreachable.insert(place(3));
    cluster.pass(Duration::from_secs(3600));
    assert!(count(&cluster, "failed to send to 127.0.0.3:7946: network is unreachable\n") > 100);
    assert!(!mentions_sending(&cluster.hosts[0].printed));
}

/// A process that was stopped for a while gets the reports of its failures late.
#[test]
fn failures_that_are_reported_late_count() {
    let mut cluster = three();
    cluster.hosts[0].unreachable.extend([place(2), place(3)]);
    cluster.pass(Duration::from_secs(10));
    assert_eq!(count(&cluster, LOST), 1);
    let agent = &mut cluster.hosts[0].agent;
    let mut out = Outbox::new();
    let mut clock = Clock { now: agent.deadline().expect("it probes"), unix_seconds: 0, offset_seconds: 0 };
    let mut sent = Vec::new();
    while sent.len() < 2 {
        assert!(
            clock.now < villein_core::time::Instant::ORIGIN + Duration::from_secs(3600),
            "no tick sends two packets"
        );
        clock.now = clock.now.max(agent.deadline().expect("it probes"));
        agent.handle(clock, Input::Tick, &mut out);
        let target = |action| if let Action::Send { to, .. } = action { Some(to) } else { None };
        sent = out.actions().filter_map(target).collect();
    }
    out.clear();
    clock.now = clock.now + Duration::from_secs(60);
    for to in sent {
        let why = "network is unreachable";
        agent.handle(clock, Input::SendFailed { socket: Socket::Gossip, to, why }, &mut out);
    }
    let printed = |action| if let Action::Print(bytes) = action { Some(bytes) } else { None };
    let log: Vec<u8> = out.actions().filter_map(printed).flatten().copied().collect();
    let log = String::from_utf8_lossy(&log);
    assert_eq!(log.matches("failed to send").count(), 2, "{log}");
    assert!(!mentions_sending(&log), "{log}");
}

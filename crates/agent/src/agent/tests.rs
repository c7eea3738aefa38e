//! Tests that need the inside of the agent.

mod released;

use super::*;
use crate::io::{Action, Input};
use crate::limits::RPC_HANDSHAKE;
use std::net::{IpAddr, Ipv4Addr};
use villein_config::{Machine, Settings};
use villein_core::command::Reply;
use villein_core::config::Config as NodeConfig;
use villein_core::exchange_error::ExchangeError;
use villein_core::member::WireAddr;
use villein_core::snapshot::Snapshot;
use villein_core::time::{Duration, Instant};
use villein_model::io::{Clock, Conn, ConnEvent};
use villein_rpc::Request;
use villein_rpc::request::{Handshake, VERSION};

fn config() -> Settings {
    let addr = WireAddr::from_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
    Settings::new(NodeConfig::new("same".into(), addr, 7946), machine)
}

#[test]
fn rpc_connection_after_handshake_leaves_no_deadline() {
    let mut agent = Agent::new(config().into(), [1; 32], Snapshot::default(), Instant::ORIGIN);
    let clock = Clock { now: Instant::ORIGIN, unix_seconds: 0, offset_seconds: 0 };
    let from = "127.0.0.1:40000".parse().expect("the address is valid");
    let mut handshake = Vec::new();
    Request::Handshake(Handshake { version: VERSION }).encode(0, &mut handshake);
    let broken = ConnEvent::Failed("connection reset by peer");
    for event in [ConnEvent::Data(&handshake), broken, ConnEvent::End] {
        assert_eq!(agent.rpc.deadline(), None);
        for event in [ConnEvent::Accepted { from }, event] {
            agent.handle(clock, Input::Conn { conn: Conn::Rpc(1), event }, &mut Outbox::new());
            let waits = event == ConnEvent::Accepted { from };
            assert_eq!(agent.rpc.deadline(), waits.then_some(Instant::ORIGIN + RPC_HANDSHAKE));
        }
        agent.handle(clock, Input::Conn { conn: Conn::Rpc(1), event: broken }, &mut Outbox::new());
    }
}

#[test]
fn retry_join_refused_locally_does_not_count() {
    let config = Settings { retry_join: vec!["127.0.0.2".to_owned()], retry_max: 1, ..config() };
    let mut agent = Agent::new(config.into(), [1; 32], Snapshot::default(), Instant::ORIGIN);
    let mut clock = Clock { now: Instant::ORIGIN, unix_seconds: 0, offset_seconds: 0 };
    let mut out = Outbox::new();
    agent.handle(clock, Input::Started, &mut out);
    let to = "127.0.0.2:7946".parse().expect("the address is valid");
    for (round, error) in
        [ExchangeError::TooMany, ExchangeError::TooMany, ExchangeError::TimedOut, ExchangeError::TimedOut]
            .into_iter()
            .enumerate()
    {
        assert!(!agent.is_done(), "round {round}");
        let mut joins = agent.pending.iter().filter(|(_, reply_to)| matches!(reply_to, ReplyTo::Join(_)));
        let (&id, _) = joins.next_back().expect("an attempt is under way");
        let reply_to = agent.pending.remove(&id).expect("it is pending");
        agent.on_reply(reply_to, &Reply::Joined { contacted: 0, failures: vec![(to, error)] }, &mut out);
        agent.apply_effects(&mut out);
        clock.now = clock.now + Duration::from_secs(30);
        agent.handle(clock, Input::Tick, &mut out);
    }
    assert!(agent.is_done());
}

/// The node itself holds the vote; this test covers what an operator sees of its outcome.
#[test]
fn lost_name_conflict_exits_with_failure() {
    let mut agent = Agent::new(config().into(), [1; 32], Snapshot::default(), Instant::ORIGIN);
    let clock = Clock { now: Instant::ORIGIN, unix_seconds: 0, offset_seconds: 0 };
    agent.handle(clock, Input::Started, &mut Outbox::new());
    let mut out = Outbox::new();
    agent.on_event(&Event::NameLost { matching: 0, responses: 1 }, &mut out);
    agent.apply_effects(&mut out);
    let mut printed = String::new();
    let mut status = None;
    for action in out.actions() {
        match action {
            Action::Print(bytes) => printed.push_str(&String::from_utf8_lossy(bytes)),
            Action::Exit(exit) => status = Some(exit),
            other => panic!("nothing else is done: {other:?}"),
        }
    }
    assert_eq!(status, Some(crate::features::cluster::EXIT_MISCONFIGURED));
    assert_eq!(printed.matches("[WARN] serf: Shutdown without a Leave\n").count(), 1, "{printed}");
    assert!(printed.contains("[WARN] agent: Serf shutdown detected, quitting\n"), "{printed}");
    assert!(printed.contains("==> Error: another node has the name 'same'"), "{printed}");
    assert!(printed.ends_with("[INFO] agent: shutdown complete\n"), "{printed}");
    assert_eq!(agent.deadline(), None);
}

//! The cluster feature alone.

use super::{Cluster, Input, JoinFailureKind, LifecycleState, RuntimeTags};
use crate::cx::effect::JoinPurpose;
use crate::cx::testing::{CLIENT, TestCx};
use std::net::SocketAddr;
use villein_config::Settings;
use villein_config::testing::config;
use villein_core::command::Reply;
use villein_core::exchange_error::ExchangeError;
use villein_core::snapshot::Snapshot;
use villein_core::time::Instant;
use villein_model::contact::{ConnectFailure, StaleReason};

fn start(config: Settings) -> (Cluster, TestCx) {
    let mut settings = config;
    let tags = RuntimeTags::restore(&mut settings, &"".into());
    let mut cluster = Cluster::new(&settings, &Snapshot::default(), tags, [[1; 32]; 2], Instant::ORIGIN);
    let mut test = TestCx::new(settings);
    for input in [Input::NodeStarted, Input::Start, Input::Tick] {
        cluster.handle(input, &mut test.cx());
    }
    (cluster, test)
}

#[test]
fn an_agent_with_nothing_to_join_is_ready_at_once() {
    let (cluster, _) = start(config());
    let report = cluster.report();
    assert_eq!((report.state, report.is_ready, report.stale), (LifecycleState::Running, true, None));
}

#[test]
fn a_failed_join_is_reported_with_its_cause() {
    let seed = SocketAddr::from(([127, 0, 0, 2], 7946));
    let (mut cluster, mut test) = start(Settings { retry_join: vec![seed.to_string()], ..config() });
    let texts = &[seed.to_string().into()];
    cluster.handle(Input::Join { purpose: JoinPurpose::Retry, texts, replay: false }, &mut test.cx());
    let failures = vec![(seed, ExchangeError::Connect("connection refused".to_owned()))];
    cluster.handle(Input::JoinReply(0, &Reply::Joined { contacted: 0, failures }), &mut test.cx());
    let report = cluster.report();
    assert_eq!(report.stale, Some(StaleReason::NotJoined));
    assert_eq!(
        report.join_failure.map(|failure| failure.kind.clone()),
        Some(JoinFailureKind::Connect(seed, ConnectFailure::Refused))
    );
}

#[test]
fn a_leave_waits_for_the_duties_and_then_for_the_node() {
    let (mut cluster, mut test) = start(config());
    cluster.handle(Input::Leave(CLIENT), &mut test.cx());
    assert_eq!(cluster.report().state, LifecycleState::StoppingDuties);
    cluster.handle(Input::DutiesStopped, &mut test.cx());
    assert!(matches!(cluster.report().state, LifecycleState::Leaving { .. }));
    assert!(test.responses().is_empty());
    cluster.handle(Input::LeaveReply(&Reply::Done), &mut test.cx());
    assert_eq!((cluster.report().state, test.responses().len()), (LifecycleState::Done, 1));
}

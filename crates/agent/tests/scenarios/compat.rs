//! An agent that a program builds with [`Agent::new`] and drives itself: it has no catalog, and emits only the frozen actions.

use crate::lab::cluster::{Cluster, config_of};
use crate::lab::contains;
use villein_agent::Agent;
use villein_agent::config::{Config, FileSpec, ServiceSpec};
use villein_agent::internal::io::{Input, all_actions};
use villein_agent::io::{self, Clock, ConfigFile, Outbox, Probe};
use villein_core::internal::Snapshot;
use villein_core::snapshot::Restored;
use villein_core::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::instances::Register;

const SECOND: Duration = Duration::from_secs(1);

/// A host with a service and a generated file.
fn config(name: &str, number: u8) -> Config {
    let mut config = config_of(name, number);
    config.node.native = true;
    config.services =
        vec![ServiceSpec { name: Some("web".into()), port: Some(80), ..ServiceSpec::default() }];
    let (path, format, service) = (Some("/web.json".into()), Some("json".into()), Some("web".into()));
    config.files = vec![FileSpec { path, format, service, ..FileSpec::default() }];
    config
}

fn start(cluster: &mut Cluster, config: Config) -> usize {
    let (addr, now) = (config.advertised(), cluster.now);
    let at = cluster.adopt(Agent::new(config, [9; 32], Restored::default(), now), addr);
    cluster.hosts[at].ports.insert(80, "0.0.0.0\n");
    cluster.begin(at);
    at
}

#[test]
fn only_frozen_actions_are_emitted() {
    let mut agent = Agent::new(config("old", 1), [9; 32], Restored::default(), Instant::ORIGIN);
    let (mut clock, mut out) =
        (Clock { now: Instant::ORIGIN, unix_seconds: 0, offset_seconds: 0 }, Outbox::new());
    agent.handle(clock, io::Input::Started, &mut out);
    clock.now = agent.deadline().expect("it has a check to run");
    agent.handle(clock, io::Input::Tick, &mut out);
    assert_eq!(out.actions().count(), all_actions(&out).count(), "{out:?}");
    let asks_for_port =
        |action| matches!(action, io::Action::Probe { probe: Probe::Listeners { port: 80 }, .. });
    assert!(out.actions().any(asks_for_port), "{out:?}");
}

#[test]
fn services_in_tags_are_exchanged_with_an_agent_that_has_a_catalog() {
    let mut cluster = Cluster::default();
    let old = start(&mut cluster, config("old", 1));
    let new = cluster.start(config("new", 2), Snapshot::default());
    cluster.hosts[new].ports.insert(80, "0.0.0.0\n");
    cluster.join(new, old);
    cluster.pass(SECOND * 30);
    for host in &cluster.hosts {
        let file = &host.files["/web.json"];
        assert!(contains(file, b"127.0.0.1") && contains(file, b"127.0.0.2"), "{file}");
    }
}

#[test]
fn registrations_are_refused() {
    let mut cluster = Cluster::default();
    let at = start(&mut cluster, config("old", 1));
    cluster.local_client(at, 1);
    let mut request = Vec::new();
    Request::Register(Register { name: "db".into(), port: 5432, ..Register::default() })
        .encode(1, &mut request);
    cluster.client_sends(at, 1, &request);
    assert!(contains(&cluster.take(at, 1), b"this agent does not accept registrations now"));
}

#[test]
fn a_reload_warns_of_keys_that_need_more() {
    let mut cluster = Cluster::default();
    let at = start(&mut cluster, config("old", 1));
    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: br#"{"docker": true}"#.into() }];
    cluster.give(at, Input::ConfigRead(Ok(files.into())));
    let log = cluster.log_since(at, 0);
    assert!(log.lines().any(|line| line.contains("[WARN]") && line.contains("docker")), "{log}");
}

#[test]
fn services_that_do_not_fit_the_tags_are_named() {
    let mut config = config("old", 1);
    let service = |at| ServiceSpec {
        name: Some(format!("service-{at}").as_str().into()),
        port: Some(80),
        ..ServiceSpec::default()
    };
    config.services.extend((0..40).map(service));
    let mut cluster = Cluster::default();
    let at = start(&mut cluster, config);
    cluster.pass(SECOND * 5);
    let log = cluster.log_since(at, 0);
    let tags = cluster.hosts[at].agent.node().local_member().tags;
    let offered = tags[&b"villein_services"[..]].split(|byte| *byte == b';').count();
    assert!(log.contains(&format!("services not advertised: service-{}, ", offered - 1)), "{log}");
    assert!(log.contains("bytes too long"), "{log}");
}

//! Which problems planned work explains, and that `status` names that work.

use super::{alerts_within, settings, settings_with};
use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, cluster, kill, seconds, start, voters};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_model::io::{ChildStatus, Printed, ProcessEnv, Service, Signal};
use villein_rpc::instances::{Deregister, Register};
use villein_rpc::request::{Drain, DrainService, Request, StatusOf};
use villein_rpc::response::Status;

const SHUTDOWN: &str = "1 shutdown.target start waiting";
const RESTART: &str = "1 villein.service restart running";

/// Hosts with these further settings, whose start is long past. Only the first one notifies.
fn site(hosts: &[Value]) -> Cluster {
    let mut all: Vec<Value> = hosts.iter().map(settings_with).collect();
    for other in &mut all[1..] {
        other["event_handlers"] = Value::Null;
    }
    let mut cluster = cluster(&all);
    assert_eq!(alerts_within(65, &mut cluster), [""; 0]);
    cluster
}

fn offering(service: &str) -> Value {
    json!({"services": [{"name": service, "port": 80, "check": "check", "every": "2s"}]})
}

/// A host with a file that needs two members. `choice` has the keys that select them.
fn with_file(mut choice: Value) -> Value {
    choice["path"] = "/lb.cfg".into();
    choice["template"] = "/t".into();
    choice["at_least"] = 2.into();
    json!({"files": [choice], "/t": "{% for one in members %}{{ one.name }}\n{% endfor %}"})
}

/// Ends an agent while systemd has this job.
fn end(cluster: &mut Cluster, at: usize, job: &str) {
    let service = Some(Service { unit: "villein.service".to_owned(), is_of_user: false });
    cluster.give(at, Input::ProcessEnv(ProcessEnv { service, ..ProcessEnv::default() }));
    cluster.give(at, Input::Signal(Signal::Interrupt));
    while let Some((id, _)) = cluster.hosts[at].programs.pop() {
        let output = Printed { last: job.as_bytes(), ..Printed::default() };
        let status = ChildStatus::Exited(0);
        cluster.give(at, Input::ProgramEnded { id, status, output, errors: Printed::default() });
    }
    while cluster.hosts[at].exit.is_none() {
        cluster.pass(seconds(1));
    }
}

fn drain(cluster: &mut Cluster, at: usize, service: &str) {
    let request = match service {
        "" => Request::Drain(Drain::default()),
        _ => Request::DrainService(DrainService { name: service.into(), ..DrainService::default() }),
    };
    cluster.request(at, CLIENT, 1, &request);
}

fn send(cluster: &mut Cluster, at: usize, request: &Request) {
    let mut bytes = Vec::new();
    request.encode(1, &mut bytes);
    cluster.client_sends(at, CLIENT, &bytes);
    cluster.pass(seconds(1));
}

fn register(cluster: &mut Cluster, at: usize, service: &str, ttl: &str) {
    let registration = Register {
        name: service.into(),
        port: 81,
        check: "none".into(),
        ttl: ttl.into(),
        ..Register::default()
    };
    send(cluster, at, &Request::Register(registration));
}

/// Each problem in `status` as `CODE: EXPLANATION`.
fn explanations(cluster: &mut Cluster, at: usize) -> Vec<String> {
    let status: Status = ask_on(cluster, (at, CLIENT), &Request::Status(StatusOf::default())).unwrap();
    status.faults.iter().map(|fault| format!("{}: {}", fault.code, fault.explanation)).collect()
}

#[test]
fn shutdown_explains_only_the_services_of_its_host_also_after_the_notifier_restarts() {
    let cluster = &mut site(&[json!({}), offering("web"), json!({})]);
    end(cluster, 1, SHUTDOWN);
    assert_eq!(alerts_within(40, cluster), [""; 0]);
    assert_eq!(explanations(cluster, 0), ["service-vanished: n2 is shut down"]);

    end(cluster, 0, RESTART);
    let notifier = start(cluster, 1, &settings(), Some(0));
    assert_eq!(alerts_within(80, cluster), [""; 0]);
    assert_eq!(explanations(cluster, notifier), ["service-vanished: n2 is shut down"]);

    register(cluster, 2, "billing", "3s");
    assert_eq!(alerts_within(30, cluster), ["service-vanished cluster began"]);
}

#[test]
fn shutdown_does_not_explain_a_service_that_has_just_lost_another_instance() {
    let cluster = &mut site(&[json!({}), offering("web"), json!({})]);
    register(cluster, 2, "web", "2s");
    cluster.pass(seconds(3));
    end(cluster, 1, SHUTDOWN);
    assert_eq!(alerts_within(40, cluster), ["service-vanished cluster began"]);
}

#[test]
fn held_file_of_another_host_is_explained_only_by_its_own_service() {
    let proxy = with_file(json!({"service": "web"}));
    let cluster = &mut site(&[offering("web"), proxy, offering("web"), offering("db")]);

    drain(cluster, 3, "");
    drain(cluster, 2, "web");
    assert_eq!(alerts_within(40, cluster), [""; 0]);
    assert_eq!(
        explanations(cluster, 0),
        ["service-down: n4 is drained", "file-too-few-members: web is drained on n3"]
    );

    // The drain stays, but it is no longer the only reason.
    register(cluster, 1, "web", "");
    cluster.pass(seconds(15));
    send(cluster, 1, &Request::Deregister(Deregister { id: "web".into() }));
    assert_eq!(alerts_within(45, cluster), ["file-too-few-members n2 began"]);
}

#[test]
fn held_list_of_members_is_explained_only_by_those_members() {
    let listed =
        json!({"tags": {"role": "web"}, "checks": [{"name": "up", "command": "check", "every": "2s"}]});
    let cluster =
        &mut site(&[with_file(json!({"tags": {"role": "web"}})), listed.clone(), listed, json!({})]);

    drain(cluster, 1, "");
    assert_eq!(alerts_within(40, cluster), [""; 0]);
    assert_eq!(explanations(cluster, 0), ["file-too-few-members: n2 is drained"]);

    drain(cluster, 3, "");
    kill(cluster, 2);
    assert_eq!(alerts_within(45, cluster), ["file-too-few-members n1 began", "host-failed n3 began"]);
}

fn bootstrapping(hosts: u8) -> Cluster {
    let keys =
        settings_with(&json!({"bootstrap_expect": 3, "retry_join": ["127.0.0.1", "127.0.0.2", "127.0.0.3"]}));
    let mut cluster = Cluster::default();
    for number in 1..=hosts {
        start(&mut cluster, number, &keys, None);
    }
    cluster
}

#[test]
#[ignore = "slow"]
fn normal_bootstrap_sends_nothing() {
    let cluster = &mut bootstrapping(3);
    assert_eq!(alerts_within(50, cluster), [""; 0]);
    assert_eq!(explanations(cluster, 0), ["store-awaited: the cluster is bootstrapping"]);

    assert_eq!(alerts_within(120, cluster), [""; 0]);
    assert_eq!(voters(cluster, 0), "n1 n2 n3");
}

#[test]
fn overdue_bootstrap_is_sent() {
    let cluster = &mut bootstrapping(2);
    assert_eq!(alerts_within(290, cluster), [""; 0]);
    assert_eq!(alerts_within(60, cluster), ["store-awaited n1 began", "store-awaited n2 began"]);
}

#[test]
fn first_host_of_a_bootstrap_waits_quietly_until_it_is_overdue() {
    let cluster = &mut bootstrapping(1);
    assert_eq!(alerts_within(290, cluster), [""; 0]);
    assert_eq!(alerts_within(60, cluster), ["store-awaited n1 began"]);
}

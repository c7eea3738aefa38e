//! A request about some services or hosts neither lists nor calls the others.

use crate::lab::capture::Capture;
use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, cluster, initialized, seconds};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use villein_agent::ops::why::needs_all_reports;
use villein_core::text::Text;
use villein_rpc::Request;
use villein_rpc::instances::{Instances, InstancesOf, scope};
use villein_rpc::request::{StatusOf, Why};
use villein_rpc::response::{Account, FromReply, Status};

fn instance(service: &str, id: &str, port: u16) -> Value {
    json!({"name": service, "id": id, "port": port, "check": "none"})
}

/// `n1` is asked. The instance on `n3` is only in its tag, and `n5` has none.
fn site() -> Cluster {
    let backup = json!({"name": "backup", "portless": true, "check": "none"});
    let mut cluster = cluster(&[
        json!({"services": [instance("db", "db-1", 1)]}),
        json!({"services": [instance("DB", "db-2", 1), instance("web", "web-2", 2)]}),
        json!({"services": [{"name": "web", "port": 2, "check": "none"}]}),
        json!({"services": [instance("mail", "mail-4", 3), backup]}),
        json!({}),
    ]);
    cluster.pass(seconds(10));
    cluster
}

fn texts(words: &str) -> Vec<Text> {
    words.split_whitespace().map(Text::from).collect()
}

fn scoped(scope: &str, services: &str) -> InstancesOf {
    InstancesOf { scope: scope.into(), services: texts(services), ..InstancesOf::default() }
}

fn instances(cluster: &mut Cluster, request: InstancesOf) -> Instances {
    ask_on(cluster, (0, CLIENT), &Request::Instances(request)).expect("all may ask")
}

#[test]
fn each_scope_selects_its_members_and_instances() {
    let cluster = &mut site();
    for (request, members, ids) in [
        (scoped("", "web"), "n1 n2 n3 n4 n5", "web-2"),
        (scoped("of a later release", "web"), "n1 n2 n3 n4 n5", "web-2"),
        (scoped(scope::MEMBERS, ""), "n1 n2 n3 n4 n5", ""),
        (scoped(scope::PROVIDERS, "WEB"), "n1 n2 n3", "web-2"),
        (scoped(scope::PROVIDERS, "unknown"), "n1", ""),
        (scoped(scope::PROVIDERS, ""), "n1", "db-1"),
        (scoped(scope::OWN_HOST, ""), "n1", "db-1"),
        (scoped(scope::OWN_HOST, "web"), "n1", ""),
        (scoped(scope::OWN_SERVICES, ""), "n1 n2", "db-1 db-2"),
        (InstancesOf { nodes: texts("n4 n5 n9"), ..scoped(scope::OWN_HOST, "") }, "n1 n4 n5", "db-1 mail-4"),
        (InstancesOf { id: "web".into(), ..scoped(scope::OWN_HOST, "") }, "n1 n3", "db-1"),
    ] {
        let reply = instances(cluster, request.clone());
        let names: Vec<Text> = reply.members.into_iter().map(|member| member.name).collect();
        let listed: Vec<Text> = reply.instances.into_iter().map(|one| one.id).collect();
        assert_eq!((names, listed), (texts(members), texts(ids)), "{request:?}");
    }
}

#[test]
fn names_have_each_spelling_and_come_without_other_hosts() {
    let reply = instances(&mut site(), scoped(scope::NAMES, ""));
    assert_eq!((reply.names, reply.other_names), (texts("DB db mail web"), texts("backup")));
    assert_eq!(reply.members.len(), 1);
}

/// The reply of `n1`, and the other hosts that it has called for it.
fn ask_and_count<T: FromReply>(cluster: &mut Cluster, request: &Request) -> (T, BTreeSet<usize>) {
    cluster.env.capture = Some(Capture::default());
    let reply = ask_on(cluster, (0, CLIENT), request).expect("all may ask");
    let mut called = cluster.env.capture.take().expect("it was set").stream_receivers();
    called.remove(&0);
    (reply, called)
}

fn status_among(cluster: &mut Cluster, hosts: &str) -> (Status, BTreeSet<usize>) {
    ask_and_count(cluster, &Request::Status(StatusOf { among: texts(hosts), ..StatusOf::default() }))
}

#[test]
fn status_among_some_hosts_calls_only_those_and_finds_the_same_problems() {
    let failing = json!({"services": [{"name": "web", "port": 2, "check": "tcp", "every": "1s"}]});
    let healthy = json!({"services": [instance("web", "web-5", 2)]});
    let cluster = &mut initialized(&[json!({}), json!({}), json!({}), failing, healthy]);
    cluster.pass(seconds(70));

    let (partial, called) = status_among(cluster, "n1 n4 n5 n9");
    assert_eq!(called, BTreeSet::from([3, 4]));
    let codes: Vec<Text> = partial.faults.iter().map(|fault| fault.code.clone()).collect();
    assert_eq!(codes, texts("instance-failing"), "the voters that were not asked are not blamed");

    // The partial answers do not pass for those of all hosts.
    let (whole, called) = status_among(cluster, "");
    assert_eq!((&whole.faults, called.len()), (&partial.faults, 4));

    let (again, called) = status_among(cluster, "n4");
    assert_eq!((again.faults, called.len()), (whole.faults, 0));
}

#[test]
fn status_among_silent_hosts_needs_the_reports_of_all() {
    let cluster = &mut site();
    cluster.hosts[1].is_firewalled = true;
    cluster.hosts[2].is_firewalled = true;

    let (partial, _) = status_among(cluster, "n2 n3");
    assert!(needs_all_reports(b"web", &[], &partial.faults), "{partial:?}");
}

#[test]
fn history_of_a_service_asks_few_hosts_and_finds_the_site_of_that_name() {
    let mut configs = vec![json!({}); 14];
    configs[1] = json!({"services": [instance("web", "web-2", 2)]});
    configs[2] = json!({"site_checks": [{"name": "web", "check": "http://127.0.0.2:2/"}]});
    let cluster = &mut cluster(&configs);
    cluster.pass(seconds(10));

    // Eight hosts are chosen at random.
    for _ in 0..8 {
        let (account, called): (Account, _) =
            ask_and_count(cluster, &Request::Why(Why { node: "web".into() }));
        assert!(account.is_service && account.is_site && called.len() < 13, "{called:?} {account:?}");
    }
}

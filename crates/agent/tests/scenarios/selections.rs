//! A request about some services or hosts neither lists nor calls the others.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, cluster, seconds};
use serde_json::{Value, json};
use villein_core::text::Text;
use villein_rpc::Request;
use villein_rpc::instances::{Instances, InstancesOf, scope};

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

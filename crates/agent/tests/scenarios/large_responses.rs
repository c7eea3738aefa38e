//! Long lists: each is sent as fast as its client reads and shows one moment, and a client can ask for less.

use crate::lab::cluster::Cluster;
use crate::lab::consul::{Client, unchunk};
use serde_json::{Value, json};
use villein_agent::io::{Action, Input, Outbox};
use villein_core::time::Duration;
use villein_model::io::{Conn, ConnEvent, ConnOp};
use villein_rpc::framing::{Limits, Objects};
use villein_rpc::instances::{Instances, InstancesOf};
use villein_rpc::request::{Stream, UserEvent};
use villein_rpc::response::FromReply;
use villein_rpc::{Request, ResponseHeader};

const SOCKET: &str = "0.0.0.0:0";
const PER_HOST: usize = 200;
const LIST: &str = "GET /v1/services HTTP/1.1\r\nHost: localhost\r\n\r\n";

/// Two hosts. JSON escapes their long tags, so the list has about 800 KiB.
fn site() -> Cluster {
    let mut cluster = Cluster::default();
    for host in 0..2 {
        let config = json!({"node_name": format!("h{host}"), "consul_addr": ["127.0.0.1:8500"], "tags": {"note": "\u{1}".repeat(330)}});
        let at = cluster.add_configured(host + 1, &config, None);
        cluster.begin(at);
        for number in 0..PER_HOST {
            let body = json!({"name": format!("s{}", number % 2), "port": 1000 + number, "check": "none"});
            ask(&mut cluster, at, &format!("PUT /v1/instances/i{number}"), &body.to_string());
        }
    }
    cluster.join(1, 0);
    cluster.pass(Duration::from_secs(10));
    cluster
}

/// The body of a successful response to an HTTP/1.0 request.
fn ask(cluster: &mut Cluster, at: usize, line: &str, body: &str) -> String {
    let request = format!("{line} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    cluster.browse(at, 0, SOCKET, request.as_bytes());
    cluster.pass(Duration::from_millis(1));
    let page = cluster.page(at, 0);
    assert!(page.starts_with("HTTP/1.1 200") && cluster.hosts[at].closed.pop() == Some(0), "{line}: {page}");
    page.split_once("\r\n\r\n").expect("it has a head").1.to_owned()
}

fn list(cluster: &mut Cluster, query: &str) -> Vec<Value> {
    instances(&ask(cluster, 0, &format!("GET /v1/services{query}"), ""))
}

/// Without their times, which are rounded anew for each response.
fn instances(body: &str) -> Vec<Value> {
    let body: Value = serde_json::from_str(body).expect("it is JSON");
    body["services"].as_array().expect("it is a list").iter().map(|one| without(one, &["changed"])).collect()
}

fn without(object: &Value, keys: &[&str]) -> Value {
    let mut object = object.as_object().expect("it is an object").clone();
    assert!(keys.iter().all(|key| object.remove(*key).is_some()), "{keys:?}");
    object.into()
}

#[test]
fn long_list_waits_for_its_client_and_shows_one_moment() {
    let cluster = &mut site();
    let before = list(cluster, "");
    assert_eq!(before.len(), 2 * PER_HOST);
    assert!(before.is_sorted_by_key(|one| (one["service"].as_str(), one["host"].as_str())));

    cluster.hosts[0].drains = false;
    cluster.browse(0, 1, SOCKET, [LIST, &LIST.replace("GET", "HEAD")].concat().as_bytes());
    cluster.browse(0, 2, SOCKET, LIST.as_bytes());
    ask(cluster, 1, "DELETE /v1/instances/i99", "");
    cluster.pass(Duration::from_secs(5));
    let first = cluster.page(0, 1);
    assert!((256..260).contains(&(first.len() >> 10)), "only one piece is written");

    cluster.hosts[0].drains = true;
    assert_eq!(list(cluster, "").len(), before.len() - 1);
    cluster.give(0, Input::Conn { conn: Conn::Http(1), event: ConnEvent::Drained });
    cluster.pass(Duration::from_millis(1));
    let page = first + &cluster.page(0, 1);
    let (body, next) = unchunk(page.split_once("\r\n\r\n").expect("it has a head").1);
    assert_eq!(instances(&body), before);
    assert!(next.starts_with("HTTP/1.1 200") && next.ends_with("chunked\r\n\r\n"), "{next}");

    assert!(!cluster.hosts[0].closed.contains(&2));
    cluster.pass(Duration::from_secs(61));
    assert!(cluster.hosts[0].closed.contains(&2), "a client that never reads does not keep its list");
}

#[test]
fn brief_and_host_select_parts_of_the_full_list() {
    let cluster = &mut site();
    let all = list(cluster, "");
    let brief: Vec<_> = all.iter().map(|one| without(one, &["tags", "why"])).collect();
    assert_eq!(list(cluster, "?brief=true"), brief);
    assert_eq!(list(cluster, "/s0?host=h1&host=absent"), all[PER_HOST / 2..PER_HOST]);
    assert_eq!(list(cluster, "?host=h1&host=h0&reasons=true"), all);
    assert_eq!(ask(cluster, 0, "GET /v1/services?host=absent", ""), "{\"services\":[]}\n");
}

#[test]
#[ignore = "slow"]
fn watchers_of_all_checks_get_one_moment_with_its_index() {
    let cluster = &mut site();
    let path = "/v1/health/state/any";
    let before = Client::local(cluster, 0).get(cluster, path);
    assert_eq!(before.column("/Status").split(' ').count(), 2 * (1 + PER_HOST));

    let watchers = [(); 3].map(|()| Client::local(cluster, 0));
    for watcher in &watchers {
        watcher.send(cluster, &format!("GET {path}?index={}", before.index.expect("it has one")), "");
    }
    ask(cluster, 1, "DELETE /v1/instances/i99", "");
    cluster.pass(Duration::from_secs(1));

    let fresh = Client::local(cluster, 0).get(cluster, path);
    assert!(fresh.index > before.index && fresh.column("/Status").split(' ').count() == 1 + 2 * PER_HOST);
    for watcher in watchers {
        let reply = watcher.reply(cluster).expect("the change wakes it");
        assert!(reply.index == fresh.index && reply.body == fresh.body);
    }
}

#[test]
#[ignore = "slow"]
fn filter_selects_from_all_steps() {
    let cluster = &mut site();
    let mut get = |path: &str| Client::local(cluster, 0).get(cluster, path);
    assert_eq!(get("/v1/catalog/services?filter=ServicePort==1").body, "{}");
    assert_eq!(get("/v1/catalog/services?filter=ServicePort==1199&pretty").body, "{\n  \"s1\": []\n}\n");
    assert_eq!(get("/v1/health/state/any?filter=ServiceID==i199").column("/Node"), "h0 h1");
}

#[test]
#[ignore = "slow"]
fn rpc_record_waits_behind_an_unfinished_list() {
    const READER: u64 = 7;
    const SENDER: u64 = 8;
    let cluster = &mut site();
    cluster.client(0, READER);
    cluster.request(0, READER, 1, &Request::Stream(Stream { filter: "user".into() }));
    cluster.take(0, READER);

    cluster.hosts[0].drains = false;
    let mut request = Vec::new();
    Request::Resolve(InstancesOf::default()).encode(2, &mut request);
    cluster.client_sends(0, READER, &request);
    cluster.client(0, SENDER);
    cluster.request(
        0,
        SENDER,
        1,
        &Request::Event(UserEvent { name: "deploy".into(), ..UserEvent::default() }),
    );
    ask(cluster, 1, "DELETE /v1/instances/i99", "");
    cluster.pass(Duration::from_secs(5));

    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(0, READER));
    let seq =
        |objects: &mut Objects| ResponseHeader::decode(objects.next_object().unwrap().unwrap()).unwrap().seq;
    assert_eq!(seq(&mut objects), 2);
    assert!(objects.next_object().unwrap().is_none(), "the list waits for its client");

    cluster.hosts[0].drains = true;
    cluster.give(0, Input::Conn { conn: Conn::Rpc(READER), event: ConnEvent::Drained });
    cluster.pass(Duration::from_millis(1));
    objects.push(&cluster.take(0, READER));
    let reply = Instances::from_reply(objects.next_object().unwrap().unwrap()).unwrap();
    assert_eq!(reply.instances.len(), 2 * PER_HOST);
    assert_eq!(seq(&mut objects), 1);
}

#[test]
fn pipelined_requests_are_all_answered_but_not_in_one_input() {
    let (mut cluster, mut out) = (Cluster::default(), Outbox::new());
    let config = json!({"node_name": "h0", "http_addr": ["127.0.0.1:7380"]});
    let at = cluster.add_configured(1, &config, None);
    cluster.begin(at);
    cluster.browse(at, 0, SOCKET, b"");

    let requests = "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(3);
    let (clock, event) = (cluster.clock(), ConnEvent::Data(requests.as_bytes()));
    cluster.hosts[at].agent.handle(clock, Input::Conn { conn: Conn::Http(0), event }, &mut out);
    let is_response = |action: &Action<'_>| matches!(action, Action::Conn { op: ConnOp::Write(bytes), .. } if bytes.starts_with(b"HTTP/1.1 200"));
    assert_eq!(out.actions().filter(is_response).count(), 1);

    // Any input makes the world look at the agent's deadline.
    cluster.browse_on(at, 0, b"");
    cluster.pass(Duration::from_millis(10));
    assert_eq!(cluster.page(at, 0).matches("HTTP/1.1 200").count(), 2);
}

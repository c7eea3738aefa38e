//! The Consul API of agents in a simulated cluster: indexes, blocking queries, registrations, and drains that wait for readers.

mod events;
mod host_checks;
mod loopback;
mod model;
mod registration;
mod storage;
mod twins;

use crate::lab::cluster::Cluster;
use crate::lab::consul::{Client, Reply};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::io::Signal;
use villein_rpc::request::{Drain, DrainService, Heed, TagChange};
use villein_rpc::response::{Finding, FromReply};
use villein_rpc::{Limits, Objects, Request};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(50);

/// The hosts of a site: a load balancer, and two servers with the services `web` and `db`.
const LB: usize = 0;
const S1: usize = 1;
const S2: usize = 2;

/// Connection of the operator's commands.
const OPERATOR: u64 = 1;

const NEAR: &str = "127.0.0.1:40000";
const HEALTHY: &str = "HTTP/1.1 200 OK\r\n";
const UNHEALTHY: &str = "HTTP/1.1 503 Service Unavailable\r\n";

const WEB: &str = "/v1/health/service/web?passing";
const DB: &str = "/v1/health/service/db?passing";
const APP: &str = "/v1/health/service/app?passing";
const CHECKS: &str = "/v1/health/state/any?stale";
const REGISTER: &str = "/v1/agent/service/register";

/// Longest time for which Traefik holds back a change that it has fetched.
const THROTTLE: Duration = Duration::from_secs(2);

fn config(host: usize) -> Value {
    let mut config =
        json!({"consul_addr": ["127.0.0.1:8500"], "snapshot_path": "/s", "rejoin_after_leave": true});
    if host == LB {
        (config["node_name"], config["http_addr"]) = ("lb".into(), json!(["127.0.0.1:7380"]));
        config["event_handlers"] = json!(["service-change=services", "member-update=members"]);
    } else {
        let service = |name: &str, port: u16, tags: Value| {
            let check = format!("http://127.0.0.1:{port}/");
            json!({"name": name, "port": port, "check": check, "every": "1s", "failures": 1, "tags": tags})
        };
        config["node_name"] = format!("s{host}").into();
        config["tags"] = json!({"zone": format!("z{host}")});
        config["services"] = json!([
            service("web", 80, json!({"version": host.to_string(), "track": "stable"})),
            service("db", 81, json!({})),
        ]);
    }
    config
}

fn start(cluster: &mut Cluster, host: usize, config: &Value, predecessor: Option<usize>) -> usize {
    let at = cluster.add_configured(host as u8 + 1, config, predecessor);
    cluster.hosts[at].ports = [(80, HEALTHY), (81, HEALTHY)].into();
    cluster.begin(at);
    cluster.local_client(at, OPERATOR);
    at
}

fn site() -> Cluster {
    site_with(&config(S1))
}

/// The same with this configuration for `s1`.
fn site_with(of_s1: &Value) -> Cluster {
    let mut cluster = Cluster::default();
    for (host, config) in [(LB, &config(LB)), (S1, of_s1), (S2, &config(S2))] {
        start(&mut cluster, host, config, None);
    }
    cluster.join(S1, LB);
    cluster.join(S2, LB);
    cluster.pass(SECOND * 15);
    cluster
}

/// Stops the first agent of a host, and starts its second one after a pause.
fn restart(cluster: &mut Cluster, host: usize, pause: Duration) -> usize {
    restart_with(cluster, host, pause, &config(host))
}

fn restart_with(cluster: &mut Cluster, host: usize, pause: Duration, config: &Value) -> usize {
    cluster.give(host, Input::Signal(Signal::Terminate));
    wait_until(cluster, |cluster| cluster.hosts[host].exit);
    cluster.pass(pause);
    start(cluster, host, config, Some(host))
}

/// The status of the cluster as JSON, with the notes of `doctor`.
fn status_page(cluster: &mut Cluster) -> String {
    cluster.pass(SECOND * 5);
    cluster.browse(LB, 9, NEAR, b"GET /v1/status HTTP/1.0\r\n\r\n");
    cluster.pass(SECOND * 3);
    cluster.page(LB, 9)
}

#[track_caller]
fn wait_until<T>(cluster: &mut Cluster, mut found: impl FnMut(&mut Cluster) -> Option<T>) -> T {
    let end = cluster.now + SECOND * 700;
    loop {
        if let Some(found) = found(cluster) {
            return found;
        }
        assert!(cluster.now < end, "it does not happen");
        cluster.pass(STEP);
    }
}

#[track_caller]
fn get(cluster: &mut Cluster, at: usize, target: &str) -> Reply {
    Client::local(cluster, at).get(cluster, target)
}

/// The first response that is no 503.
fn get_when_ready(cluster: &mut Cluster, at: usize, target: &str) -> Reply {
    wait_until(cluster, |cluster| Some(get(cluster, at, target)).filter(|reply| reply.status != 503))
}

fn try_put(cluster: &mut Cluster, at: usize, target: &str, body: &str) -> Reply {
    Client::local(cluster, at).ask(cluster, &format!("PUT {target}"), body)
}

/// Makes a change, and gives it half a second to spread.
#[track_caller]
fn put(cluster: &mut Cluster, at: usize, target: &str, body: &str) {
    let client = Client::local(cluster, at);
    client.send(cluster, &format!("PUT {target}"), body);
    cluster.pass(SECOND / 2);
    let reply = client.reply(cluster).expect("it is answered");
    assert_eq!(reply.status, 200, "{target}: {}", reply.body);
}

/// Registers the instance `app` with this check.
#[track_caller]
fn register(cluster: &mut Cluster, at: usize, check: &Value) {
    put(cluster, at, REGISTER, &json!({"Name": "app", "Port": 90, "Check": check}).to_string());
}

/// The hosts in a response of `health/service`.
#[track_caller]
fn hosts(reply: &Reply) -> String {
    reply.column("/Node/Node")
}

/// The status of each check of `app`, as the load balancer has it.
fn app_status(cluster: &mut Cluster) -> String {
    get(cluster, LB, "/v1/health/checks/app").column("/Status")
}

/// A program on the load balancer that keeps its connection.
fn program(cluster: &mut Cluster, name: &str) -> Client {
    Client::connect(cluster, LB, NEAR, &format!("Host: localhost\r\nUser-Agent: {name}"))
}

/// Asks for what follows a response. `target` has a parameter already.
fn block(cluster: &mut Cluster, client: &Client, target: &str, last: &Reply) {
    client.send(cluster, &format!("GET {target}&index={}", last.index.expect("it has one")), "");
}

/// A program that has the present state, and waits for the next one.
fn watch(cluster: &mut Cluster, target: &str) -> Client {
    let client = program(cluster, "watcher");
    let first = client.get(cluster, target);
    block(cluster, &client, target, &first);
    client
}

#[test]
fn an_index_grows_only_with_its_own_resource() {
    let cluster = &mut site();
    let names = ["web", "db", "app", "services", "nodes", "checks"];
    let targets = [WEB, DB, APP, "/v1/catalog/services", "/v1/catalog/nodes", CHECKS];
    let mut changed_by = |change: &dyn Fn(&mut Cluster)| {
        let indexes = |cluster: &mut Cluster| targets.map(|target| get(cluster, LB, target).index);
        let before = indexes(cluster);
        change(cluster);
        cluster.pass(SECOND * 3);
        let after = indexes(cluster);
        assert!(
            before.iter().zip(&after).all(|(old, new)| Some(0) < *old && old <= new),
            "{before:?} {after:?}"
        );
        let changed = (0..names.len()).filter(|at| before[*at] != after[*at]);
        changed.map(|at| names[at]).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(changed_by(&|cluster| cluster.pass(SECOND * 100)), "");
    assert_eq!(changed_by(&|cluster| _ = cluster.hosts[S1].ports.insert(80, UNHEALTHY)), "web checks");
    assert_eq!(changed_by(&|cluster| register(cluster, S1, &Value::Null)), "app services checks");
    assert_eq!(changed_by(&|cluster| register(cluster, S1, &Value::Null)), "");
    // Each instance shows the tags of its host.
    let tags =
        Request::Tags(TagChange { tags: [("rack".into(), "7".into())].into(), ..TagChange::default() });
    assert_eq!(
        changed_by(&|cluster| cluster.request(S2, OPERATOR, 1, &tags)),
        "web db services nodes checks"
    );
    let deregister = |cluster: &mut Cluster| put(cluster, S1, "/v1/agent/service/deregister/app", "");
    assert_eq!(changed_by(&deregister), "app services checks");
}

#[test]
fn an_index_from_before_a_restart_never_blocks() {
    for (pause, clock_step) in [(0, 0), (3, 0), (3, -3600)] {
        let cluster = &mut site();
        let before = get(cluster, LB, WEB);
        assert_eq!(hosts(&before), "s1 s2");
        let lb = restart(cluster, LB, SECOND * pause);
        cluster.hosts[lb].clock_ahead = clock_step;
        let again = format!("{WEB}&index={}", before.index.expect("it has one"));
        let after = get_when_ready(cluster, lb, &again);
        assert_eq!(hosts(&after), "s1 s2", "no list is incomplete");
        assert!(after.index != before.index && (pause == 0 || clock_step < 0 || after.index > before.index));

        let client = Client::local(cluster, lb);
        block(cluster, &client, WEB, &after);
        cluster.hosts[S1].ports.insert(80, UNHEALTHY);
        let next = wait_until(cluster, |cluster| client.reply(cluster));
        assert!(hosts(&next) == "s2" && next.index > after.index, "{next:?}");
    }
}

#[test]
fn a_blocked_query_wakes_only_for_its_own_service() {
    let cluster = &mut site();
    let watchers = [WEB, WEB, DB, APP].map(|target| watch(cluster, target));
    let woken = |cluster: &mut Cluster| {
        watchers
            .each_ref()
            .map(|watcher| watcher.reply(cluster).map_or("-".to_owned(), |reply| hosts(&reply)))
    };
    cluster.pass(SECOND * 100);
    assert_eq!(woken(cluster), ["-"; 4]);
    put(cluster, S1, "/v1/agent/service/maintenance/web?enable=true", "");
    assert_eq!(woken(cluster), ["s2", "s2", "-", "-"]);
    register(cluster, S2, &Value::Null);
    assert_eq!(woken(cluster), ["-", "-", "-", "s2"]);
    cluster.hosts[S2].exit = Some(137);
    cluster.pass(SECOND * 20);
    assert_eq!(woken(cluster), ["-", "-", "s1", "-"]);
}

#[test]
fn a_blocked_query_returns_the_same_at_its_timeout() {
    let cluster = &mut site();
    let first = get(cluster, LB, WEB);
    for (wait, seconds) in [("&wait=7s", 7), ("&wait=90000ms", 90), ("", 300), ("&wait=1h", 600)] {
        let client = program(cluster, "watcher");
        block(cluster, &client, &format!("{WEB}{wait}"), &first);
        cluster.pass(Duration::from_millis(seconds * 1000 - 1));
        assert!(client.reply(cluster).is_none(), "{wait}");
        cluster.pass(Duration::from_millis(1));
        let last = client.reply(cluster).expect("the time is over");
        assert_eq!((last.index, &last.body), (first.index, &first.body));
        assert_eq!(
            client.get(cluster, &format!("{WEB}&index=0")).index,
            first.index,
            "the connection goes on"
        );
    }
}

/// Checks that the routes about the cluster give this reason for a 503, and that those about the host answer.
#[track_caller]
fn assert_unavailable(cluster: &mut Cluster, at: usize, reason: &str) {
    for target in
        [WEB, CHECKS, "/v1/catalog/services", "/v1/catalog/nodes", "/v1/agent/members", "/v1/status/leader"]
    {
        let reply = get(cluster, at, target);
        assert!(reply.status == 503 && reply.body.contains(reason), "{target}: {reply:?}");
    }
    assert_eq!(get(cluster, at, "/v1/agent/self").json()["Config"]["Datacenter"], "dc1");
    assert!(get(cluster, at, "/v1/agent/services").json().is_object());
}

#[test]
fn an_agent_that_has_not_joined_answers_503() {
    let (cluster, mut seeker) = (&mut Cluster::default(), config(LB));
    seeker["retry_join"] = json!(["127.0.0.2:7946"]);
    start(cluster, LB, &seeker, None);
    cluster.pass(SECOND * 10);
    assert_unavailable(cluster, LB, "has not joined");
    start(cluster, S1, &config(S1), None);
    cluster.pass(SECOND * 5);
    register(cluster, S1, &Value::Null);
    cluster.join(S1, LB);
    assert_eq!(hosts(&get_when_ready(cluster, LB, APP)), "s1");
}

#[test]
fn a_partitioned_agent_answers_503_and_never_an_empty_list() {
    let cluster = &mut site();
    let watcher = watch(cluster, &format!("{WEB}&wait=30s"));
    cluster.hosts[LB].side = 1;
    assert_eq!(wait_until(cluster, |cluster| watcher.reply(cluster)).status, 503);
    cluster.pass(SECOND * 30);
    assert_unavailable(cluster, LB, "partition");
    cluster.hosts[LB].side = 0;
    assert_eq!(hosts(&get_when_ready(cluster, LB, WEB)), "s1 s2");
}

/// After an error, Traefik pauses for up to a minute, and would miss the drains of that time.
#[test]
fn blocking_queries_outlast_a_partition_without_an_error() {
    let cluster = &mut site();
    let (early, late) = (watch(cluster, WEB), program(cluster, "late"));
    let before = late.get(cluster, WEB);
    cluster.hosts[LB].side = 1;
    cluster.pass(SECOND * 20);
    block(cluster, &late, WEB, &before);
    cluster.hosts[S2].ports.insert(80, UNHEALTHY);
    cluster.pass(SECOND * 20);
    assert!(early.reply(cluster).is_none() && late.reply(cluster).is_none());

    cluster.hosts[LB].side = 0;
    get_when_ready(cluster, LB, DB);
    cluster.pass(STEP);
    for watcher in [early, late] {
        assert_eq!(hosts(&watcher.reply(cluster).expect("it is answered at once")), "s1");
    }
}

#[test]
fn filters_select_instances_and_hosts() {
    let cluster = &mut site();
    cluster.hosts[S2].ports.insert(81, UNHEALTHY);
    cluster.pass(SECOND * 30);
    for (target, pointer, expected) in [
        ("health/service/db", "/Node/Node", "s1 s2"),
        ("health/service/db?passing", "/Node/Node", "s1"),
        ("health/service/DB?passing=1&stale&consistent&cached&dc=dc1&pretty", "/Node/Node", "s1"),
        ("health/service/db?passing=false", "/Service/Address", "127.0.0.2 127.0.0.3"),
        ("health/service/web?tag=track=stable", "/Node/Node", "s1 s2"),
        ("health/service/web?tag=track=stable&tag=version%3D2", "/Node/Node", "s2"),
        ("health/service/web?tag=version=1&tag=version=2", "/Node/Node", ""),
        ("health/service/web?node-meta=zone:z1", "/Node/Node", "s1"),
        ("health/service/web?node-meta=zone:z1&tag=version=2", "/Node/Node", ""),
        ("health/service/web?near=s2", "/Node/Node", "s2 s1"),
        ("health/service/nothing", "/Node/Node", ""),
        ("catalog/service/db", "/Node", "s1 s2"),
        ("catalog/service/db?passing&unknown=1&near=nobody", "/Node", "s1 s2"),
        ("catalog/service/web?tag=version=1", "/Node", "s1"),
        ("catalog/nodes", "/Node", "lb s1 s2"),
        ("catalog/nodes?node-meta=zone:z2", "/Node", "s2"),
        ("health/checks/db", "/Status", "passing critical"),
        ("health/node/s2", "/CheckID", "serfHealth service:web service:db"),
        ("health/state/critical", "/CheckID", "service:db"),
        ("health/state/critical?node-meta=zone:z1", "/CheckID", ""),
    ] {
        assert_eq!(get(cluster, LB, &format!("/v1/{target}")).column(pointer), expected, "{target}");
    }
    let services = get(cluster, LB, "/v1/catalog/services?node-meta=zone:z1").json();
    assert_eq!(services, json!({"db": [], "web": ["track=stable", "version=1"]}));
}

#[test]
fn a_refusal_names_the_alternative_and_changes_nothing() {
    let cluster = &mut site();
    let before = get(cluster, S1, CHECKS).index;
    let script = r#"{"Name": "app", "Port": 90, "Check": {"Args": ["true"], "Interval": "1s"}}"#;
    for (line, body, status, part) in [
        ("GET /v1/kv/service/leader", "", 501, "villein init"),
        ("GET /v1/kv/?recurse", "", 501, "villein init"),
        ("PUT /v1/kv/service/leader?acquire=1", "me", 501, "villein init"),
        ("DELETE /v1/kv/service", "", 501, "villein init"),
        ("PUT /v1/session/create", "{}", 501, "villein init"),
        ("PUT /v1/txn", "[]", 501, "villein init"),
        ("PUT /v1/catalog/register", "{}", 501, "/v1/agent/service/register"),
        ("PUT /v1/event/fire/deploy?node=s2", "", 501, "villein query"),
        ("PUT /v1/event/fire/", "", 400, "the name is missing"),
        ("GET /v1/coordinate/datacenters", "", 501, "/v1/coordinate/nodes"),
        ("GET /v1/coordinate/node/unknown", "", 404, "no coordinate"),
        ("GET /v1/health/connect/web", "", 501, "/v1/health/service/NAME"),
        ("GET /v1/health/service/none?filter=Port==80", "", 400, "no selector 'Port'"),
        ("GET /v1/agent/services?filter=Port", "", 400, "at character 5"),
        ("GET /v1/agent/members?filter=Port==80", "", 501, "filter in the client"),
        ("GET /v1/health/service/web?ns=team", "", 501, "use tags"),
        ("GET /v1/health/service/web?peer=east", "", 501, "no cluster peering"),
        ("GET /v1/health/service/web?passing=maybe", "", 400, "expected true or false"),
        ("GET /v1/health/service/web?dc=dc2", "", 400, "consul_datacenter"),
        ("GET /v1/health/service/web?index=-1", "", 400, "X-Consul-Index"),
        ("GET /v1/health/service/web?wait=5", "", 400, "such as 30s"),
        ("GET /v1/members", "", 404, "no such endpoint"),
        ("GET /v1/agent/maintenance?enable=true", "", 405, "PUT"),
        ("PUT /v1/agent/maintenance", "", 400, "enable=true"),
        ("PUT /v1/agent/service/maintenance/app?enable=true", "", 404, "'app'"),
        ("PUT /v1/agent/service/register", script, 400, "script checks are refused"),
        ("PUT /v1/agent/service/deregister/web", "", 400, "is in the configuration"),
        ("PUT /v1/agent/check/fail/service:web", "", 404, "TTL check"),
    ] {
        let reply = Client::local(cluster, S1).ask(cluster, line, body);
        assert!(reply.status == status && reply.body.contains(part), "{line}: {reply:?}");
    }
    cluster.pass(SECOND * 3);
    assert_eq!(get(cluster, S1, CHECKS).index, before);
}

#[test]
fn a_registration_reads_back_on_another_host() {
    let cluster = &mut site();
    let sent = json!({
        "ID": "pg/node 1", "Name": "app", "Address": "127.0.0.77", "Port": 90, "Tags": ["a=b=c", "primary"],
        "Meta": {"version": "16"}, "Check": {"CheckID": "alive", "TTL": "1m", "Status": "passing"},
    });
    put(cluster, S1, REGISTER, &sent.to_string());
    let reply = get(cluster, LB, APP);
    for key in ["ID", "Address", "Port", "Tags", "Meta"] {
        assert_eq!(reply.json()[0]["Service"][key], sent[key], "{key}");
    }
    assert_eq!(reply.column("/Checks/1/CheckID"), "alive");
    put(cluster, S1, "/v1/agent/service/deregister/pg/node%201", "");
    assert_eq!(app_status(cluster), "");
}

#[test]
fn a_ttl_check_follows_its_heartbeats_and_expires() {
    let cluster = &mut site();
    register(cluster, S1, &json!({"TTL": "10s"}));
    assert_eq!(app_status(cluster), "critical");
    for (verb, body, status, passing, served) in [
        ("pass", "", "passing", "s1", true),
        ("warn", "", "warning", "", true),
        ("fail", "", "critical", "", false),
        ("update", r#"{"Status": "passing", "Output": "fine"}"#, "passing", "s1", true),
    ] {
        put(cluster, S1, &format!("/v1/agent/check/{verb}/service:app"), body);
        assert_eq!((&*app_status(cluster), &*hosts(&get(cluster, LB, APP))), (status, passing), "{verb}");
        cluster.browse(LB, 1, NEAR, b"GET /v1/services/app?state=healthy HTTP/1.0\r\n\r\n");
        assert_eq!(cluster.page(LB, 1).contains(r#""host":"s1""#), served, "{verb}");
    }
    let watcher = watch(cluster, APP);
    for _ in 0..5 {
        put(cluster, S1, "/v1/agent/check/pass/service:app", "");
        cluster.pass(SECOND * 9);
    }
    assert!(watcher.reply(cluster).is_none(), "a heartbeat is no change");
    cluster.pass(SECOND);
    assert_eq!(hosts(&watcher.reply(cluster).expect("the TTL is over")), "");
    assert_eq!(app_status(cluster), "critical");
    put(cluster, S1, "/v1/agent/check/pass/service:app", "");
    assert_eq!(app_status(cluster), "passing");
}

#[test]
fn a_ttl_check_keeps_its_status_over_a_restart_with_a_fresh_ttl() {
    for (verb, status) in [("pass", "passing"), ("warn", "warning"), ("fail", "critical")] {
        let cluster = &mut site();
        register(cluster, S1, &json!({"TTL": "20s"}));
        put(cluster, S1, &format!("/v1/agent/check/{verb}/service:app"), "");
        cluster.pass(SECOND * 15);
        let s1 = restart(cluster, S1, Duration::ZERO);
        let end = cluster.now + SECOND * 19;
        while cluster.now < end {
            assert_eq!(app_status(cluster), status);
            cluster.pass(SECOND / 4);
        }
        cluster.pass(SECOND * 2);
        assert_eq!(app_status(cluster), "critical");
        put(cluster, s1, "/v1/agent/check/pass/service:app", "");
        assert_eq!(app_status(cluster), "passing");
    }
}

#[test]
fn registering_again_keeps_the_status_of_a_ttl_check() {
    let cluster = &mut site();
    register(cluster, S1, &json!({"TTL": "10s"}));
    put(cluster, S1, "/v1/agent/check/pass/service:app", "");
    let watcher = watch(cluster, APP);
    register(cluster, S1, &json!({"TTL": "10s"}));
    register(cluster, S1, &json!({"TTL": "60s"}));
    cluster.pass(SECOND * 30);
    assert!(watcher.reply(cluster).is_none(), "the new TTL applies, and nothing else has changed");
    put(cluster, S1, "/v1/agent/check/fail/service:app", "");
    register(cluster, S1, &json!({"TTL": "60s", "Status": "passing"}));
    assert_eq!(app_status(cluster), "critical");
    put(cluster, S1, "/v1/agent/check/deregister/service:app", "");
    assert_eq!(app_status(cluster), "passing");
    assert_eq!(try_put(cluster, S1, "/v1/agent/check/pass/service:app", "").status, 404);
}

#[test]
fn an_instance_that_stays_critical_is_removed() {
    for (mut check, is_probed) in
        [(json!({"TTL": "1h"}), false), (json!({"HTTP": "http://localhost:90/", "Interval": "1s"}), true)]
    {
        let cluster = &mut site();
        check["DeregisterCriticalServiceAfter"] = "90s".into();
        register(cluster, S1, &check);
        let mut status_after = |verb: &str, seconds| {
            if is_probed {
                cluster.hosts[S1].ports.insert(90, if verb == "pass" { HEALTHY } else { UNHEALTHY });
            } else {
                put(cluster, S1, &format!("/v1/agent/check/{verb}/service:app"), "");
            }
            cluster.pass(SECOND * seconds);
            app_status(cluster)
        };
        assert_eq!(status_after("fail", 80), "critical", "{check}");
        assert_eq!(status_after("pass", 100), "passing", "{check}");
        assert_eq!(status_after("fail", 85), "critical", "{check}");
        assert_eq!(status_after("fail", 10), "", "{check}");
    }
}

#[test]
fn maintenance_is_a_drain() {
    let cluster = &mut site();
    register(cluster, S1, &Value::Null);
    let state = |cluster: &mut Cluster| {
        let critical = get(cluster, LB, "/v1/health/state/critical").column("/CheckID");
        ([WEB, DB, APP].map(|target| hosts(&get(cluster, LB, target))).join(", "), critical)
    };
    for (path, passing, check) in [
        ("maintenance", "s2, s2, ", "_node_maintenance"),
        ("service/maintenance/web", "s2, s1 s2, s1", "_service_maintenance:web"),
        ("service/maintenance/app", "s1 s2, s1 s2, ", "_service_maintenance:app"),
    ] {
        put(cluster, S1, &format!("/v1/agent/{path}?enable=true&reason=upgrade"), "");
        assert_eq!(state(cluster), (passing.to_owned(), check.to_owned()));
        put(cluster, S1, &format!("/v1/agent/{path}?enable=false"), "");
        cluster.pass(SECOND * 3);
        assert_eq!(state(cluster), ("s1 s2, s1 s2, s1".to_owned(), String::new()), "{path}");
    }
    put(cluster, S1, "/v1/agent/service/maintenance/app?enable=true", "");
    restart(cluster, S1, SECOND);
    cluster.pass(SECOND * 10);
    assert_eq!(state(cluster).1, "_service_maintenance:app");
}

/// Drains a service of `s1`, or the host if `service` is empty, and begins to wait for that. Returns the time.
fn drain(cluster: &mut Cluster, service: &str, wait: fn(Heed) -> Request, timeout: Duration) -> Instant {
    let change = match service {
        "" => Request::Drain(Drain::default()),
        name => Request::DrainService(DrainService { name: name.into(), ..DrainService::default() }),
    };
    cluster.request(S1, OPERATOR, 1, &change);
    wait_until(cluster, |cluster| cluster.take(S1, OPERATOR).pop());
    let mut bytes = Vec::new();
    wait(Heed { service: service.into(), timeout: timeout.as_nanos() as u64, ..Heed::default() })
        .encode(2, &mut bytes);
    cluster.client_sends(S1, OPERATOR, &bytes);
    cluster.now
}

fn begin_drain(cluster: &mut Cluster, service: &str) -> Instant {
    drain(cluster, service, |heed| Request::AwaitDrain(heed.into()), SECOND * 60)
}

/// The blockers and notes of the drain, if it has ended.
fn outcome(cluster: &mut Cluster) -> Option<Vec<Finding>> {
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(S1, OPERATOR));
    objects.next_object().expect("it follows the protocol")?;
    let body = objects.next_object().expect("it follows the protocol").expect("a body follows");
    Some(FromReply::from_reply(body).expect("these are findings"))
}

#[track_caller]
fn assert_waits(cluster: &mut Cluster, time: Duration) {
    cluster.pass(time);
    assert_eq!(outcome(cluster), None);
}

/// Checks that the drain succeeds without a note within this time.
#[track_caller]
fn assert_confirmed(cluster: &mut Cluster, time: Duration) {
    cluster.pass(time);
    assert_eq!(outcome(cluster), Some(Vec::new()));
}

/// Checks that the drain succeeds once a client that has just fetched the change has applied it.
#[track_caller]
fn assert_confirmed_after_throttle(cluster: &mut Cluster) {
    assert_waits(cluster, THROTTLE);
    assert_confirmed(cluster, SECOND * 2);
}

#[test]
fn a_drain_waits_for_a_poller() {
    for (service, keeps_connection) in [("web", true), ("", true), ("web", false)] {
        let cluster = &mut site();
        let kept = program(cluster, "poller");
        let poll = |cluster: &mut Cluster| {
            hosts(&if keeps_connection { kept.get(cluster, WEB) } else { get(cluster, LB, WEB) })
        };
        for pause in [15, 15, 1] {
            assert_eq!(poll(cluster), "s1 s2");
            cluster.pass(SECOND * pause);
        }
        begin_drain(cluster, service);
        assert_waits(cluster, SECOND * 14);
        assert_eq!(poll(cluster), "s2");
        assert_confirmed_after_throttle(cluster);
    }
}

#[test]
fn an_older_wait_for_the_same_service_does_not_cut_a_drain_short() {
    let (cluster, other) = (&mut site(), OPERATOR + 1);
    let poller = program(cluster, "poller");
    poller.get(cluster, WEB);
    cluster.request(
        S1,
        OPERATOR,
        1,
        &Request::DrainService(DrainService { name: "web".into(), ..DrainService::default() }),
    );
    wait_until(cluster, |cluster| cluster.take(S1, OPERATOR).pop());
    cluster.local_client(S1, other);
    let back = Heed {
        service: "web".into(),
        work: true,
        timeout: (SECOND * 90).as_nanos() as u64,
        ..Heed::default()
    };
    cluster.request(S1, other, 1, &Request::Heed(back));
    cluster.pass(SECOND * 25);
    begin_drain(cluster, "web");
    assert_waits(cluster, SECOND * 10);
    poller.get(cluster, WEB);
    assert_confirmed_after_throttle(cluster);
}

#[test]
fn a_drain_waits_for_a_poller_that_still_has_a_removed_instance() {
    let cluster = &mut site();
    register(cluster, S1, &Value::Null);
    let poller = program(cluster, "poller");
    assert_eq!(hosts(&poller.get(cluster, APP)), "s1");
    put(cluster, S1, "/v1/agent/service/deregister/app", "");
    begin_drain(cluster, "");
    assert_waits(cluster, SECOND * 10);
    assert_eq!(hosts(&poller.get(cluster, APP)), "");
    assert_confirmed_after_throttle(cluster);
}

#[test]
fn a_drain_waits_for_a_watcher_to_apply_it() {
    let cluster = &mut site();
    let watcher = watch(cluster, WEB);
    cluster.pass(SECOND * 200);
    begin_drain(cluster, "web");
    assert_eq!(hosts(&wait_until(cluster, |cluster| watcher.reply(cluster))), "s2");
    assert_waits(cluster, SECOND / 2);
    assert_confirmed(cluster, SECOND * 3);
}

#[test]
fn a_drain_waits_for_a_filtered_watcher() {
    let cluster = &mut site();
    let target = "/v1/health/service/web?filter=not+Checks.Status==critical";
    let watcher = watch(cluster, target);
    cluster.pass(SECOND * 200);
    begin_drain(cluster, "web");
    assert_eq!(hosts(&wait_until(cluster, |cluster| watcher.reply(cluster))), "s2");
    assert_waits(cluster, SECOND / 2);
    assert_confirmed(cluster, SECOND * 3);
}

#[test]
fn filter_expressions_have_their_own_entries_in_the_cache() {
    let cluster = &mut site();
    for (zone, expected) in [("z1", "s1"), ("z2", "s2"), ("z3", "")] {
        assert_eq!(hosts(&get(cluster, LB, &format!("{WEB}&filter=Node.Meta.zone=={zone}"))), expected);
    }
    let services = get(cluster, LB, "/v1/catalog/services?filter=ServicePort==80+and+Node==s2").json();
    assert_eq!(services, json!({"web": ["track=stable", "version=2"]}));
}

#[test]
fn coordinates_are_those_of_the_members() {
    let cluster = &mut site();
    assert_eq!(get(cluster, LB, "/v1/coordinate/nodes").column("/Node"), "lb s1 s2");
    assert_eq!(get(cluster, LB, "/v1/coordinate/nodes?node-meta=zone:z2").column("/Node"), "s2");
    let own = get(cluster, LB, "/v1/agent/self").json()["Coord"].take();
    assert_eq!(own["Vec"].as_array().map(Vec::len), Some(8));
    assert_eq!(
        get(cluster, LB, "/v1/coordinate/node/lb").json(),
        json!([{"Node": "lb", "Segment": "", "Coord": own}])
    );
}

/// With `watch`, Traefik blocks on all checks, and reads its services after each change.
#[test]
fn a_drain_waits_for_a_follower_to_read_the_service_again() {
    let cluster = &mut site();
    let (trigger, reader) = (watch(cluster, CHECKS), program(cluster, "watcher"));
    assert_eq!(hosts(&reader.get(cluster, WEB)), "s1 s2");
    // The agent closes the idle connection meanwhile.
    cluster.pass(SECOND * 200);
    begin_drain(cluster, "web");
    let change = wait_until(cluster, |cluster| trigger.reply(cluster));
    block(cluster, &trigger, CHECKS, &change);
    assert_waits(cluster, SECOND * 10);
    assert_eq!(hosts(&program(cluster, "watcher").get(cluster, WEB)), "s2");
    assert_confirmed_after_throttle(cluster);
}

#[test]
fn a_drain_waits_for_a_client_that_has_only_got_503() {
    let cluster = &mut site();
    cluster.hosts[LB].side = 1;
    cluster.pass(SECOND * 6);
    let client = program(cluster, "poller");
    assert_eq!(client.get(cluster, WEB).status, 503);
    cluster.hosts[LB].side = 0;
    cluster.join(LB, S1);
    get_when_ready(cluster, LB, "/v1/catalog/nodes");
    begin_drain(cluster, "web");
    assert_waits(cluster, SECOND * 10);
    assert_eq!(hosts(&client.get(cluster, WEB)), "s2");
    assert_confirmed_after_throttle(cluster);
}

#[test]
fn a_drain_waits_for_a_poller_of_the_previous_agent() {
    let cluster = &mut site();
    let poll = |cluster: &mut Cluster, at| {
        hosts(&Client::connect(cluster, at, NEAR, "Host: localhost").get(cluster, WEB))
    };
    assert_eq!(poll(cluster, LB), "s1 s2");
    cluster.pass(SECOND * 6);
    let lb = restart(cluster, LB, Duration::ZERO);
    begin_drain(cluster, "web");
    assert_waits(cluster, SECOND * 10);
    assert_eq!(poll(cluster, lb), "s2");
    assert_confirmed_after_throttle(cluster);
}

#[test]
fn status_names_a_reader_until_it_has_returned_after_a_restart() {
    let cluster = &mut site();
    Client::connect(cluster, LB, NEAR, "Host: localhost").get(cluster, WEB);
    cluster.pass(SECOND * 6);
    let lb = restart(cluster, LB, Duration::ZERO);
    for (conn, is_missing) in [(8, true), (9, false)] {
        cluster.pass(SECOND * 70);
        cluster.browse(lb, conn, NEAR, b"GET /v1/status HTTP/1.0\r\n\r\n");
        cluster.pass(SECOND * 3);
        assert_eq!(cluster.page(lb, conn).contains("has lost a reader"), is_missing);
        Client::connect(cluster, lb, NEAR, "Host: localhost").get(cluster, WEB);
    }
}

#[test]
fn a_drain_waits_for_no_client_that_has_gone_or_reads_something_else() {
    let clients: [fn(&mut Cluster); 5] = [
        |cluster| drop(get(cluster, LB, WEB)),
        |cluster| watch(cluster, WEB).hang_up(cluster),
        |cluster| drop(program(cluster, "poller").get(cluster, DB)),
        |cluster| drop(program(cluster, "poller").get(cluster, "/v1/catalog/service/web")),
        |cluster| {
            program(cluster, "poller").get(cluster, WEB);
            cluster.pass(SECOND * 120);
        },
    ];
    for client in clients {
        let cluster = &mut site();
        client(cluster);
        begin_drain(cluster, "web");
        assert_confirmed(cluster, SECOND * 3 / 2);
    }
}

#[test]
fn a_drain_succeeds_despite_a_stuck_client_and_names_it() {
    for (at, host, timeout, expected) in [(LB, "lb", 60, 19..21), (S1, "s1", 60, 19..21), (LB, "lb", 5, 3..5)]
    {
        let cluster = &mut site();
        Client::connect(cluster, at, NEAR, "Host: localhost\r\nUser-Agent: stuck/1.0").get(cluster, WEB);
        let began = drain(cluster, "web", |heed| Request::AwaitDrain(heed.into()), SECOND * timeout);
        let notes = wait_until(cluster, outcome);
        let took = cluster.now.since(began);
        assert!(expected.contains(&took.as_secs()), "{took:?}");
        let notes: Vec<String> =
            notes.iter().map(|one| format!("{} {}: {}", one.weight, one.node, one.what)).collect();
        assert_eq!(notes, [format!("note {host}: not fetched by stuck/1.0 at 127.0.0.1")]);
    }
}

/// Clients of earlier releases take any finding for a failure.
#[test]
fn the_older_drain_barrier_request_waits_as_long_but_has_no_notes() {
    let cluster = &mut site();
    program(cluster, "stuck").get(cluster, WEB);
    drain(cluster, "web", Request::Heed, SECOND * 60);
    assert_waits(cluster, SECOND * 18);
    assert_confirmed(cluster, SECOND * 3);
}

#[test]
fn a_service_change_does_not_wait_for_the_coalescing_of_member_events() {
    let cluster = &mut site();
    cluster.browse(LB, 1, NEAR, b"GET /v1/events HTTP/1.0\r\n\r\n");
    cluster.page(LB, 1);
    cluster.hosts[LB].ran.clear();
    let heard = |cluster: &mut Cluster| {
        let page = cluster.page(LB, 1);
        let records = page.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let types = records.filter_map(|record| record["type"].as_str().map(str::to_owned));
        (types.collect::<Vec<_>>().join(" "), std::mem::take(&mut cluster.hosts[LB].ran).join(" "))
    };
    cluster.request(
        S1,
        OPERATOR,
        1,
        &Request::DrainService(DrainService { name: "web".into(), ..DrainService::default() }),
    );
    cluster.pass(STEP);
    assert_eq!(heard(cluster), ("service-change".to_owned(), "services".to_owned()));
    cluster.pass(SECOND * 5);
    assert_eq!(heard(cluster), ("member-update".to_owned(), "members".to_owned()));
}

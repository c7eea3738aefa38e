//! Registrations that share an address and port, and addresses that read back as they were sent.

use super::*;
use villein_rpc::instances::Deregister;

const ALL: &str = "/v1/health/service/app";

/// Connection of the load balancer's event stream.
const STREAM: u64 = 8;

fn twin(id: &str) -> String {
    let check = json!({"TTL": "1h", "Status": "passing"});
    json!({"Name": "app", "ID": id, "Port": 90, "Meta": {"target": id}, "Check": check}).to_string()
}

/// A site with the twins `a`, `b` and `c`, whose load balancer follows the events from then on.
fn site_with_twins() -> Cluster {
    let mut cluster = site();
    for id in ["a", "b", "c"] {
        put(&mut cluster, S1, REGISTER, &twin(id));
    }
    cluster.browse(LB, STREAM, NEAR, b"GET /v1/events HTTP/1.0\r\n\r\n");
    cluster.pass(SECOND);
    cluster.page(LB, STREAM);
    cluster
}

fn ids(cluster: &mut Cluster, target: &str) -> String {
    get(cluster, LB, target).column("/Service/ID")
}

/// The instances of `app` outside the Consul API, as in `a=well`.
fn instances(cluster: &mut Cluster) -> String {
    let all = native_instances(cluster);
    all.iter()
        .map(|one| format!("{}={}", one["id"], one["state"]).replace('"', ""))
        .collect::<Vec<_>>()
        .join(" ")
}

pub(super) fn native_instances(cluster: &mut Cluster) -> Vec<Value> {
    cluster.browse(LB, 9, NEAR, b"GET /v1/services/app HTTP/1.0\r\n\r\n");
    let page = cluster.page(LB, 9);
    let body: Value =
        serde_json::from_str(page.split_once("\r\n\r\n").expect("it is HTTP").1).expect("it is JSON");
    body["services"].as_array().cloned().unwrap_or_default()
}

fn change(cluster: &mut Cluster, at: usize, target: &str) {
    put(cluster, at, &format!("/v1/agent/{target}"), "");
}

fn drain_instance(cluster: &mut Cluster, id: &str, off: bool) {
    drain_instance_on(cluster, S1, id, off);
}

pub(super) fn drain_instance_on(cluster: &mut Cluster, at: usize, id: &str, off: bool) {
    let name = format!("@{id}").into();
    cluster.request(
        at,
        OPERATOR,
        1,
        &Request::DrainService(DrainService { name, off, seconds: 0, has_more: false }),
    );
    cluster.pass(SECOND * 2);
    cluster.take(at, OPERATOR);
}

/// `villein deregister`.
pub(super) fn deregister_instance(cluster: &mut Cluster, at: usize, id: &str) {
    let mut bytes = Vec::new();
    Request::Deregister(Deregister { id: id.into() }).encode(1, &mut bytes);
    cluster.client_sends(at, OPERATOR, &bytes);
    cluster.pass(SECOND);
    cluster.take(at, OPERATOR);
}

#[test]
fn twins_are_one_instance_that_is_healthy_if_any_is_and_gone_with_the_last() {
    let cluster = &mut site_with_twins();
    assert_eq!(get(cluster, LB, ALL).column("/Service/Meta/target"), "a b c");
    for (target, passing, elsewhere) in [
        ("check/fail/service:c", "a b", "a=well"),
        ("check/fail/service:a", "b", "a=well"),
        ("check/fail/service:b", "", "a=ill"),
        ("check/pass/service:b", "b", "a=well"),
        ("service/deregister/a", "b", "a=well"),
    ] {
        change(cluster, S1, target);
        assert_eq!((&*ids(cluster, APP), &*instances(cluster)), (passing, elsewhere), "{target}");
    }
    assert!(!status_page(cluster).contains("app:c"), "a twin that fails alone is no problem");

    let s1 = restart_with(cluster, S1, SECOND, &config(S1));
    cluster.pass(SECOND * 10);
    change(cluster, s1, "service/deregister/c");
    assert_eq!((&*ids(cluster, ALL), &*instances(cluster)), ("b", "a=well"));
    assert!(!cluster.page(LB, STREAM).contains("gone"));

    change(cluster, s1, "service/deregister/b");
    let events = cluster.page(LB, STREAM);
    assert_eq!(
        (&*ids(cluster, ALL), events.lines().filter(|line| line.contains("gone")).count()),
        ("", 1),
        "{events}"
    );
}

#[test]
fn watcher_wakes_for_a_twin_whose_instance_does_not_change() {
    let cluster = &mut site_with_twins();
    let watcher = watch(cluster, APP);
    change(cluster, S1, "check/fail/service:a");
    assert_eq!(watcher.reply(cluster).expect("it has changed").column("/Service/ID"), "b c");
    assert!(!cluster.page(LB, STREAM).contains("app"));
}

#[test]
fn drain_of_any_twin_covers_all_and_outlasts_the_first() {
    let cluster = &mut site_with_twins();
    drain_instance(cluster, "b", false);
    change(cluster, S1, "service/deregister/a");
    put(cluster, S1, REGISTER, &twin("d"));
    change(cluster, S1, "service/maintenance/c?enable=true");
    assert_eq!((&*ids(cluster, APP), &*instances(cluster)), ("", "a=drained"));

    drain_instance(cluster, "a", true);
    assert_eq!((&*ids(cluster, APP), &*instances(cluster)), ("b c d", "a=well"));
}

#[test]
fn maintenance_covers_one_twin_also_after_a_restart() {
    let cluster = &mut site();
    put(cluster, S1, REGISTER, &twin("a"));
    change(cluster, S1, "service/maintenance/a?enable=true");
    assert_eq!(instances(cluster), "a=drained");

    // The application comes back under a new ID, and knows nothing of its earlier maintenance.
    put(cluster, S1, REGISTER, &twin("b"));
    let s1 = restart_with(cluster, S1, SECOND, &config(S1));
    cluster.pass(SECOND * 10);
    for (target, passing, elsewhere) in [
        ("check/pass/service:b", "b", "a=well"),
        ("service/maintenance/b?enable=true", "", "a=drained"),
        ("service/maintenance/b?enable=false", "b", "a=well"),
        ("service/maintenance/a?enable=false", "a b", "a=well"),
    ] {
        change(cluster, s1, target);
        assert_eq!((&*ids(cluster, APP), &*instances(cluster)), (passing, elsewhere), "{target}");
    }
}

#[test]
fn first_twin_that_moves_takes_its_id_along() {
    let cluster = &mut site_with_twins();
    put(cluster, S1, REGISTER, r#"{"Name": "app", "ID": "a", "Port": 91}"#);
    assert_eq!((&*ids(cluster, ALL), &*instances(cluster)), ("a b c", "a=well b=well"));

    // A listener that keeps its list by ID must drop the old address.
    let page = cluster.page(LB, STREAM);
    let line = page.lines().find(|line| line.contains("service-change")).expect("there is an event");
    let event: Value = serde_json::from_str(line).expect("it is JSON");
    let changes = event["services"].as_array().expect("it is a list").iter();
    let events: Vec<_> = changes.map(|one| json!([one["id"], one["port"], one["state"]])).collect();
    assert_eq!(json!(events), json!([["a", 90, "gone"], ["a", 91, "well"], ["b", 90, "well"]]));

    deregister_instance(cluster, S1, "a");
    assert_eq!((&*ids(cluster, ALL), &*instances(cluster)), ("b c", "b=well"));
}

#[test]
fn refused_move_leaves_the_id_with_the_twins() {
    let cluster = &mut site_with_twins();
    let conflict = r#"{"Name": "web", "ID": "a", "Port": 80}"#;
    assert_eq!(try_put(cluster, S1, REGISTER, conflict).status, 400);
    change(cluster, S1, "check/fail/service:b");
    assert_eq!((&*ids(cluster, APP), &*instances(cluster)), ("a c", "a=well"));
}

#[test]
fn drain_follows_its_replica_through_a_swap_of_ports() {
    for (drained, serving) in [("a", "b"), ("b", "a")] {
        let cluster = &mut site();
        let register = |cluster: &mut Cluster, id: &str, port: u16| {
            put(cluster, S1, REGISTER, &json!({"Name": "app", "ID": id, "Port": port}).to_string());
        };
        register(cluster, "a", 90);
        register(cluster, "b", 91);
        drain_instance(cluster, drained, false);

        register(cluster, "b", 90);
        register(cluster, "a", 91);
        assert_eq!(ids(cluster, APP), serving);
        drain_instance(cluster, drained, true);
        assert_eq!(ids(cluster, APP), "a b");
    }
}

/// Registers a target of an exporter, with so much metadata that a host has room for four.
fn register_target(cluster: &mut Cluster, id: &str, site: &str, check: &Value) {
    let meta = json!({"site": site, "padding": "x".repeat(12_000)});
    put(
        cluster,
        S1,
        REGISTER,
        &json!({"Name": "app", "ID": id, "Port": 90, "Meta": meta, "Check": check}).to_string(),
    );
}

#[test]
fn abandoned_twins_give_way_first_and_the_loss_of_another_is_a_warning() {
    let cluster = &mut site();
    let passing = json!({"TTL": "1h", "Status": "passing"});
    register_target(cluster, "pending", "1", &json!({"TTL": "1h"}));
    register_target(cluster, "failing", "2", &passing);
    // Commands cannot take these IDs, so each is also stored in a tag.
    register_target(cluster, "run:1", "3", &passing);
    register_target(cluster, "run:2", "3", &passing);
    change(cluster, S1, "check/fail/service:failing");

    for (id, expected, warns) in [
        ("x", "failing pending run:2 x", false),
        ("y", "pending run:2 x y", false),
        ("z", "run:2 x y z", true),
    ] {
        register_target(cluster, id, id, &passing);
        let listed = ids(cluster, ALL);
        assert_eq!(
            (&*listed, status_page(cluster).contains("registration-evicted")),
            (expected, warns),
            "{id}"
        );
    }
    let status = status_page(cluster);
    assert!(
        status.contains("has removed pending") && status.contains("256 instances and 64 KiB"),
        "{status}"
    );

    change(cluster, S1, "service/deregister/pending");
    assert!(!status_page(cluster).contains("registration-evicted"));
}

#[test]
#[ignore = "slow"]
fn registration_at_the_limit_replaces_its_oldest_twin() {
    // The first reaches the number of instances, and the second their bytes.
    for (count, padding) in [(300, 0), (40, 4000)] {
        let cluster = &mut site();
        for number in 0..count {
            let meta = json!({"padding": "x".repeat(padding)});
            let body = json!({"Name": "app", "ID": format!("run{number:03}"), "Port": 90, "Meta": meta});
            let reply = try_put(cluster, S1, REGISTER, &body.to_string());
            assert_eq!(reply.status, 200, "{number}: {}", reply.body);
        }
        cluster.pass(SECOND * 5);

        let listed = ids(cluster, ALL);
        let kept = listed.split(' ').count();
        let expected: Vec<_> = (count - kept..count).map(|number| format!("run{number:03}")).collect();
        assert!(listed == expected.join(" ") && (count / 4..count).contains(&kept), "{listed}");
        assert_eq!(instances(cluster), "run000=well");
        let status = status_page(cluster);
        assert!(
            status.contains("because the host is at its limit") && !status.contains("registration-evicted"),
            "{status}"
        );

        let long = json!({"Name": "app", "ID": "long", "Port": 90, "Meta": {"padding": "x".repeat(65_450)}});
        assert_eq!(
            (try_put(cluster, S1, REGISTER, &long.to_string()).status, ids(cluster, ALL)),
            (400, listed)
        );
    }
}

#[test]
fn twin_with_the_same_check_id_is_replaced_and_noted() {
    let cluster = &mut site();
    for id in ["a", "b"] {
        let body = json!({"Name": "app", "ID": id, "Port": 90, "Check": {"CheckID": "up", "TTL": "1h"}});
        put(cluster, S1, REGISTER, &body.to_string());
    }
    assert_eq!(ids(cluster, ALL), "b");
    let status = status_page(cluster);
    assert!(status.contains("and a check with the same ID"), "{status}");
}

#[test]
fn address_reads_back_as_it_was_sent_except_for_loopback() {
    let cluster = &mut site();
    for (sent, port, expected) in [
        ("s1", 90, "s1"),
        ("S1.", 0, "S1."),
        ("", 90, ""),
        ("db.example.", 90, "db.example."),
        ("10.0.0.9", 90, "10.0.0.9"),
        ("localhost", 90, "127.0.0.2"),
        ("0.0.0.0", 90, "127.0.0.2"),
    ] {
        put(cluster, S1, REGISTER, &json!({"Name": "app", "Address": sent, "Port": port}).to_string());
        assert_eq!(get(cluster, LB, ALL).column("/Service/Address"), expected, "{sent}");
        assert_eq!(get(cluster, S2, "/v1/catalog/service/app").column("/ServiceAddress"), expected, "{sent}");
    }

    put(cluster, S1, REGISTER, r#"{"Name": "app", "Address": "S1", "Port": 90}"#);
    cluster.browse(LB, 9, NEAR, b"GET /v1/services/app HTTP/1.0\r\n\r\n");
    let page = cluster.page(LB, 9);
    assert!(page.contains("127.0.0.2") && !page.contains("S1"), "{page}");
}

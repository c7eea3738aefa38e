//! Registrations as real clients make them: several checks, added checks, new IDs, and instances without a port.

use super::*;

const ADD_CHECK: &str = "/v1/agent/check/register";
const APP_CHECKS: &str = "/v1/health/checks/app";

fn column(cluster: &mut Cluster, at: usize, target: &str, key: &str) -> String {
    get_when_ready(cluster, at, target).column(key)
}

#[test]
fn several_checks_have_their_own_states_and_one_verdict() {
    let mut cluster = site();
    cluster.hosts[S1].ports.insert(90, HEALTHY);
    let checks = json!([{"TTL": "1h", "Status": "passing"}, {"Name": "admin", "HTTP": "http://s1:90/", "Interval": "1s"}]);
    put(&mut cluster, S1, REGISTER, &json!({"Name": "app", "Port": 82, "Checks": checks}).to_string());
    assert_eq!(column(&mut cluster, S1, APP_CHECKS, "/CheckID"), "service:app:1 service:app:2");
    for (response, status) in [
        (HEALTHY, "passing"),
        ("HTTP/1.1 429 Too Many Requests", "warning"),
        ("HTTP/1.1 302 Found\nhttp://elsewhere:80/", "critical"),
        ("HTTP/1.1 302 Found\nhttp://s1:80/", "passing"),
        ("HTTP/1.1 302 Found\n/loop", "critical"),
    ] {
        cluster.hosts[S1].ports.insert(90, response);
        cluster.pass(SECOND * 2);
        assert_eq!(
            column(&mut cluster, S1, APP_CHECKS, "/Status"),
            format!("passing {status}"),
            "{response}"
        );
        assert_eq!(column(&mut cluster, LB, APP_CHECKS, "/Status"), status, "{response}");
    }
    assert_eq!(column(&mut cluster, LB, APP_CHECKS, "/Output"), "check 'admin' fails");
    assert!(status_page(&mut cluster).contains("check 'admin': it redirects more than 10 times"));
    assert_eq!(get(&mut cluster, S1, "/v1/agent/health/service/name/app?format=text").body, "critical");
    assert_eq!(
        get(&mut cluster, S1, "/v1/agent/health/service/id/web").json()["AggregatedStatus"],
        "passing"
    );
}

#[test]
fn added_check_survives_a_new_registration_and_a_restart() {
    let mut cluster = site();
    let (service, check) =
        (r#"{"Name": "app", "Port": 82}"#, r#"{"Name": "sealed", "ServiceID": "app", "TTL": "1h"}"#);
    assert_eq!(try_put(&mut cluster, S1, ADD_CHECK, check).status, 404);
    for (target, body) in [(REGISTER, service), (ADD_CHECK, check), (REGISTER, service)] {
        put(&mut cluster, S1, target, body);
    }
    let s1 = restart(&mut cluster, S1, SECOND);
    cluster.pass(SECOND * 5);
    assert_eq!(column(&mut cluster, LB, APP_CHECKS, "/CheckID"), "sealed");
    for (target, body, healthy) in [
        ("check/fail/sealed", "", ""),
        ("check/pass/sealed", "", "s1"),
        ("check/fail/sealed", "", ""),
        ("check/deregister/sealed", "", "s1"),
        ("check/register", check, ""),
        ("service/register?replace-existing-checks=true", service, "s1"),
    ] {
        put(&mut cluster, s1, &format!("/v1/agent/{target}"), body);
        assert_eq!(hosts(&get(&mut cluster, LB, APP)), healthy, "{target}");
    }
}

#[test]
fn host_check_keeps_its_result_throughout_a_restart() {
    for (response, expected) in [(HEALTHY, "s1 s2"), (UNHEALTHY, "s2")] {
        let mut cluster = site();
        cluster.hosts[S1].ports.insert(90, response);
        put(
            &mut cluster,
            S1,
            ADD_CHECK,
            r#"{"Name": "uplink", "HTTP": "http://localhost:90/", "Interval": "1s"}"#,
        );
        cluster.pass(SECOND * 10);
        let before = get(&mut cluster, LB, WEB);
        assert_eq!(hosts(&before), expected);
        cluster.give(S1, Input::Signal(Signal::Terminate));
        wait_until(&mut cluster, |cluster| cluster.hosts[S1].exit);
        let s1 = cluster.add_configured(2, &config(S1), Some(S1));
        cluster.hosts[s1].ports = cluster.hosts[S1].ports.clone();
        cluster.begin(s1);
        cluster.pass(SECOND * 10);
        assert_eq!(get(&mut cluster, LB, WEB).index, before.index, "{response}");
        put(&mut cluster, s1, "/v1/agent/check/deregister/uplink", "");
        assert_eq!(hosts(&get(&mut cluster, LB, WEB)), "s1 s2");
    }
}

#[test]
fn trusted_loopback_has_only_the_rights_of_the_register_token() {
    let (mut cluster, mut open) = (Cluster::default(), config(S2));
    open["http_register_loopback"] = true.into();
    let (closed, open) = (start(&mut cluster, S1, &config(S1), None), start(&mut cluster, S2, &open, None));
    put(&mut cluster, open, ADD_CHECK, r#"{"Name": "host", "TTL": "1h"}"#);
    let mut ask = |at, from, headers, target: &str, body| {
        Client::connect(&mut cluster, at, from, headers).ask(&mut cluster, &format!("PUT {target}"), body)
    };
    let (plain, service) = ("Host: localhost", r#"{"Name": "app"}"#);
    assert!(ask(closed, NEAR, plain, REGISTER, service).body.contains("http_register_loopback"));
    for (from, headers, target, body, status) in [
        (NEAR, plain, REGISTER, service, 200),
        ("10.0.0.9:1", plain, REGISTER, service, 403),
        (NEAR, "Host: localhost\r\nOrigin: http://site.example", REGISTER, service, 403),
        (NEAR, plain, ADD_CHECK, r#"{"Name": "other", "TTL": "1h"}"#, 403),
        (NEAR, plain, ADD_CHECK, r#"{"Name": "host", "ServiceID": "app", "TTL": "1h"}"#, 400),
        (NEAR, plain, "/v1/agent/check/pass/host", "", 403),
        (NEAR, plain, "/v1/agent/check/deregister/host", "", 403),
        (NEAR, plain, "/v1/agent/service/maintenance/web?enable=true", "", 403),
    ] {
        assert_eq!(ask(open, from, headers, target, body).status, status, "{from} {headers} {target} {body}");
    }
}

#[test]
fn drained_instance_shows_its_failure_everywhere_without_an_event() {
    let mut cluster = site();
    put(&mut cluster, S1, "/v1/agent/service/maintenance/web?enable=true", "");
    let events = |cluster: &Cluster| cluster.hosts[LB].ran.iter().filter(|line| *line == "services").count();
    let before = events(&cluster);
    for (response, expected) in
        [(UNHEALTHY, "critical critical passing"), (HEALTHY, "passing critical passing")]
    {
        cluster.hosts[S1].ports.insert(80, response);
        cluster.pass(SECOND * 2);
        assert_eq!(
            [LB, S1].map(|at| column(&mut cluster, at, "/v1/health/checks/web", "/Status")),
            [expected; 2]
        );
    }
    assert_eq!(events(&cluster), before);
}

#[test]
fn removal_counts_only_the_check_that_asks_for_it_also_during_a_drain() {
    let mut cluster = site();
    let checks =
        json!([{"TTL": "1h"}, {"TTL": "100s", "Status": "passing", "DeregisterCriticalServiceAfter": "1m"}]);
    put(&mut cluster, S1, REGISTER, &json!({"Name": "app", "Checks": checks}).to_string());
    put(&mut cluster, S1, "/v1/agent/service/maintenance/app?enable=true", "");
    for (seconds, status) in [(150, 200), (20, 404)] {
        cluster.pass(SECOND * seconds);
        assert_eq!(get(&mut cluster, S1, "/v1/agent/service/app").status, status);
    }
}

#[test]
fn unchanged_entry_reads_the_same() {
    let mut cluster = site();
    register(&mut cluster, S1, &json!({"TTL": "1h"}));
    let read =
        |cluster: &mut Cluster| [LB, S1].map(|at| get(cluster, at, "/v1/health/state/critical").json());
    let before = read(&mut cluster);
    put(&mut cluster, S1, REGISTER, r#"{"Name": "app", "ID": "other", "Port": 99}"#);
    assert_eq!(read(&mut cluster), before);
    put(&mut cluster, S1, &format!("/v1/agent/check/pass/{}", before[0][0]["CheckID"].as_str().unwrap()), "");
    put(&mut cluster, S1, &format!("/v1/agent/check/fail/{}", before[0][0]["CheckID"].as_str().unwrap()), "");
    for (old, new) in before.iter().zip(read(&mut cluster)) {
        assert!(
            (old[0]["ModifyIndex"].as_u64().unwrap() + 1..10_u64.pow(14))
                .contains(&new[0]["ModifyIndex"].as_u64().unwrap())
        );
    }
}

#[test]
fn unroutable_instances_reach_only_those_who_ask_for_them() {
    let (mut cluster, mut config) = (Cluster::default(), config(LB));
    config["files"] = json!([{"path": "/out", "template": "/t.j2"}]);
    cluster.add_configured(1, &config, None);
    let template = "{{ services.app | length }}{% for one in all_instances.app %}, {{ one.addr }} {{ one.port or '-' }} {{ one.health }}{% endfor %}";
    cluster.hosts[LB].files.insert("/t.j2".to_owned(), template.into());
    cluster.begin(LB);
    start(&mut cluster, S1, &super::config(S1), None);
    cluster.join(S1, LB);
    cluster.pass(SECOND * 15);
    let events = cluster.hosts[LB].ran.len();
    put(&mut cluster, S1, REGISTER, r#"{"Name": "app", "ID": "a", "Weights": {"Passing": 9, "Warning": 2}}"#);
    put(&mut cluster, S1, REGISTER, r#"{"Name": "app", "ID": "b", "Address": "db.example", "Port": 5}"#);
    assert_eq!(cluster.hosts[LB].ran.len(), events);
    put(&mut cluster, S1, REGISTER, r#"{"Name": "app", "ID": "c", "Port": 6, "Check": {"TTL": "1s"}}"#);
    cluster.pass(SECOND * 5);
    assert_eq!(
        cluster.hosts[LB].files["/out"],
        "0, 127.0.0.2 - healthy, db.example 5 healthy, 127.0.0.2 6 unhealthy"
    );
    assert_eq!(column(&mut cluster, LB, APP, "/Service/Address"), " db.example", "as they were sent");
    assert_eq!(
        get(&mut cluster, LB, "/v1/catalog/node-services/S1").json()["Services"][0]["Weights"],
        json!({"Passing": 9, "Warning": 2})
    );
    cluster.browse(LB, 9, NEAR, b"GET /v1/services/app HTTP/1.0\r\n\r\n");
    let page = cluster.page(LB, 9);
    assert_eq!(["a", "b", "c"].map(|id| page.contains(&format!("\"id\":\"{id}\""))), [false, true, true]);
}

#[test]
fn refusals_are_logged_once_and_listed_within_bounds() {
    let mut cluster = site();
    for _ in 0..3 {
        assert_eq!(try_put(&mut cluster, S1, "/v1/acl/destroy/secret", "").status, 501);
    }
    for port in 0..50 {
        let body = json!({"Name": "app", "Port": 1, "Check": {"TCP": format!("10.9.9.{port}:80")}});
        assert_eq!(try_put(&mut cluster, S1, REGISTER, &body.to_string()).status, 400);
    }
    let (log, status) = (cluster.log_since(S1, 0), status_page(&mut cluster));
    assert_eq!(log.matches("refused /v1/acl/destroy from").count(), 1);
    assert!(status.contains("refused /v1/acl/destroy from a client on the Unix socket 3 times"), "{status}");
    assert!(
        status.contains("10.9.9.49") && !status.contains("10.9.9.20") && !(log + &status).contains("secret")
    );
}

#[test]
fn grpc_check_passes_only_while_serving() {
    let mut cluster = site();
    cluster.hosts[S1].ports.insert(90, "SERVING");
    register(
        &mut cluster,
        S1,
        &json!({"GRPC": "localhost:90/app.v1.App", "Interval": "1s", "Timeout": "2s"}),
    );
    for (answer, status) in
        [("SERVING", "passing"), ("NOT_SERVING", "critical"), ("SERVING", "passing"), (HEALTHY, "critical")]
    {
        cluster.hosts[S1].ports.insert(90, answer);
        cluster.pass(SECOND * 2);
        assert_eq!(app_status(&mut cluster), status, "{answer}");
    }

    let check = get(&mut cluster, S1, "/v1/agent/checks").json()["service:app"].take();
    assert_eq!(json!([check["Type"], check["Interval"], check["Timeout"]]), json!(["grpc", "1s", "2s"]));
    for target in ["10.9.9.9:90", "169.254.0.1:90"] {
        let body = json!({"Name": "app", "Port": 90, "Check": {"GRPC": target}}).to_string();
        assert_eq!(try_put(&mut cluster, S1, REGISTER, &body).status, 400, "{target}");
    }
}

#[test]
fn query_with_a_hash_blocks_until_its_registration_changes() {
    let cluster = &mut site();
    register(cluster, S1, &json!({"TTL": "1h"}));
    let client = Client::connect(cluster, S1, NEAR, "Host: localhost");
    let block = |cluster: &mut Cluster| {
        let hash = client.get(cluster, "/v1/agent/service/app").json()["ContentHash"].take();
        client.send(
            cluster,
            &format!("GET /v1/agent/service/app?hash={}", hash.as_str().expect("it is text")),
            "",
        );
    };

    block(cluster);
    put(cluster, S1, "/v1/agent/check/pass/service:app", "");
    assert!(client.reply(cluster).is_none());
    put(cluster, S1, REGISTER, r#"{"Name": "app", "Port": 91}"#);
    assert_eq!(client.reply(cluster).expect("it has changed").json()["Port"], 91);

    block(cluster);
    put(cluster, S1, "/v1/agent/service/deregister/app", "");
    assert_eq!(client.reply(cluster).expect("it is gone").status, 404);
}

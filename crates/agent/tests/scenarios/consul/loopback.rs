//! `consul_maintenance_loopback`: what clients without a token may begin, and what they may end.

use super::*;

const ADD_CHECK: &str = "check/register";

fn trusting() -> Value {
    let mut config = config(S1);
    config["consul_maintenance_loopback"] = true.into();
    config
}

/// The status of a change below `/v1/agent/` by a local program without a token.
fn untrusted(cluster: &mut Cluster, at: usize, target: &str, body: &str) -> u16 {
    let client = Client::connect(cluster, at, NEAR, "Host: localhost");
    client.send(cluster, &format!("PUT /v1/agent/{target}"), body);
    cluster.pass(SECOND * 2);
    client.reply(cluster).expect("it is answered").status
}

fn serving(cluster: &mut Cluster) -> String {
    hosts(&get(cluster, LB, WEB))
}

#[test]
fn loopback_client_ends_only_its_own_maintenance_also_after_a_restart() {
    for target in ["maintenance", "service/maintenance/web"] {
        let cluster = &mut site_with(&trusting());
        let [begin, end] = [true, false].map(|enable| format!("{target}?enable={enable}"));
        assert_eq!((untrusted(cluster, S2, &begin, ""), &*serving(cluster)), (403, "s1 s2"));
        assert_eq!((untrusted(cluster, S1, &begin, ""), &*serving(cluster)), (200, "s2"));
        let s1 = restart_with(cluster, S1, SECOND, &trusting());
        cluster.pass(SECOND * 10);
        assert_eq!((untrusted(cluster, s1, &end, ""), &*serving(cluster)), (200, "s1 s2"));

        // An operator takes a drain over by repeating it, and a client on loopback does not.
        untrusted(cluster, s1, &begin, "");
        put(cluster, s1, &format!("/v1/agent/{begin}&reason=disk"), "");
        assert_eq!(untrusted(cluster, s1, &format!("{begin}&reason=mine"), ""), 200);
        assert_eq!((untrusted(cluster, s1, &end, ""), &*serving(cluster)), (403, "s2"));
        assert!(get(cluster, s1, "/v1/agent/checks").body.contains(r#""Notes":"disk""#));
    }
}

#[test]
fn loopback_client_changes_only_its_own_host_checks_also_after_a_restart() {
    let cluster = &mut site_with(&trusting());
    let check = |name: &str| json!({"Name": name, "TTL": "1h", "Status": "passing"}).to_string();
    put(cluster, S1, "/v1/agent/check/register", &check("theirs"));
    register(cluster, S1, &json!({"TTL": "1h"}));
    assert_eq!(untrusted(cluster, S1, ADD_CHECK, &check("mine")), 200);
    let s1 = restart_with(cluster, S1, SECOND, &trusting());
    cluster.pass(SECOND * 10);

    for (target, body, status, expected) in [
        ("check/fail/mine", "", 200, "s2"),
        ("check/deregister/mine", "", 200, "s1 s2"),
        ("check/fail/theirs", "", 403, "s1 s2"),
        ("check/deregister/theirs", "", 403, "s1 s2"),
        (ADD_CHECK, &check("theirs"), 403, "s1 s2"),
        // Registrations have a setting of their own.
        ("check/pass/service:app", "", 403, "s1 s2"),
        (ADD_CHECK, r#"{"Name": "a", "ServiceID": "app", "TTL": "1h"}"#, 403, "s1 s2"),
        ("service/register", r#"{"Name": "other"}"#, 403, "s1 s2"),
    ] {
        assert_eq!(
            (untrusted(cluster, s1, target, body), &*serving(cluster)),
            (status, expected),
            "{target} {body}"
        );
    }
}

#[test]
fn browsers_and_other_hosts_begin_no_maintenance() {
    let cluster = &mut site_with(&trusting());
    for (from, headers) in [
        ("10.0.0.9:1", "Host: localhost"),
        (NEAR, "Host: localhost\r\nSec-Fetch-Site: cross-site"),
        (NEAR, "Host: site.example"),
    ] {
        let reply = Client::connect(cluster, S1, from, headers).ask(
            cluster,
            "PUT /v1/agent/maintenance?enable=true",
            "",
        );
        assert_eq!(reply.status, 403, "{from} {headers}");
    }
}

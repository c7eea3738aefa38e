//! What the Consul API shows of checks that only their own agent knows.

use super::*;

#[test]
fn warning_of_a_host_check_is_not_passing_on_any_agent_and_changes_nothing_else() {
    let cluster = &mut site();
    put(cluster, S2, "/v1/agent/check/register", r#"{"Name": "load", "TTL": "1h", "Status": "passing"}"#);
    cluster.pass(SECOND * 5);
    let watcher = watch(cluster, WEB);
    cluster.browse(LB, 8, NEAR, b"GET /v1/events HTTP/1.0\r\n\r\n");
    cluster.pass(SECOND);
    cluster.page(LB, 8);

    put(cluster, S2, "/v1/agent/check/warn/load", "");
    assert_eq!(hosts(&watcher.reply(cluster).expect("it has changed")), "s1");
    for (at, check) in [(LB, "_node_warning"), (S2, "load")] {
        assert_eq!(hosts(&get(cluster, at, WEB)), "s1");
        assert_eq!(hosts(&get(cluster, at, "/v1/health/service/web")), "s1 s2");
        assert_eq!(get(cluster, at, "/v1/health/state/warning").column("/CheckID"), check);
    }
    assert_eq!(cluster.page(LB, 8).trim(), "", "no instance or member has changed");

    let s2 = restart(cluster, S2, SECOND);
    cluster.pass(SECOND * 10);
    assert_eq!(hosts(&get(cluster, LB, WEB)), "s1");

    let watcher = watch(cluster, WEB);
    put(cluster, s2, "/v1/agent/check/pass/load", "");
    assert_eq!(hosts(&watcher.reply(cluster).expect("it has changed")), "s1 s2");
}

/// Asserts that each status selects from `any`, on a host without instances and on one with them. Returns the critical checks.
#[track_caller]
fn critical_checks(cluster: &mut Cluster) -> String {
    for at in [LB, S1] {
        for status in ["passing", "warning", "critical"] {
            let selected = get(cluster, at, &format!("/v1/health/state/{status}")).json();
            let filtered = get(cluster, at, &format!("/v1/health/state/any?filter=Status=={status}")).json();
            assert_eq!(selected, filtered, "{status} at {at}");
        }
    }
    get(cluster, LB, "/v1/health/state/critical").column("/CheckID")
}

#[test]
fn checks_of_one_status_follow_every_kind_of_change() {
    let cluster = &mut site();
    assert_eq!(critical_checks(cluster), "");

    register(cluster, S2, &json!({"TTL": "1h"}));
    assert_eq!(critical_checks(cluster), "service:app");
    for (change, critical) in [
        ("check/warn/service:app", ""),
        ("check/fail/service:app", "service:app"),
        ("check/pass/service:app", ""),
        ("service/maintenance/app?enable=true", "_service_maintenance:app"),
        ("service/deregister/app", ""),
        ("maintenance?enable=true", "_node_maintenance"),
        ("maintenance?enable=false", ""),
    ] {
        put(cluster, S2, &format!("/v1/agent/{change}"), "");
        cluster.pass(SECOND * 5);
        assert_eq!(critical_checks(cluster), critical, "{change}");
    }

    crate::voters::kill(cluster, S2);
    cluster.pass(SECOND * 60);
    assert_eq!(critical_checks(cluster), "serfHealth");
}

#[test]
fn filter_on_what_only_the_own_agent_knows_is_noted() {
    let cluster = &mut site();
    for target in [
        "health/state/any?filter=Status==critical",
        "health/state/any?filter=CheckID!=serfHealth",
        "health/service/web?filter=Checks.ServiceName==web",
        "health/node/lb?filter=Name==disk",
        "agent/checks?filter=Name==disk",
    ] {
        assert_eq!(get(cluster, LB, &format!("/v1/{target}")).status, 200, "{target}");
    }
    assert!(!status_page(cluster).contains("filter-sees-one-host"));

    for field in ["CheckID", "Name", "Notes", "Output", "Type"] {
        assert_eq!(get(cluster, LB, &format!("/v1/health/service/web?filter=Checks.{field}==x")).status, 200);
        let status = status_page(cluster);
        assert!(status.contains(&format!("to filter on the {field} of checks")), "{status}");
    }
}

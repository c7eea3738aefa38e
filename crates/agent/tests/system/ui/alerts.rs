//! The shipped alerting rules, evaluated by `promtool` on the metrics of simulated agents.

use crate::lab::cluster::Cluster;
use crate::states::{FAULTS, HEALTHY, Row, UNSURE, get};
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::Command;

/// The series of Prometheus after ten minutes in this state, with the targets of `web2` if it runs, or else of `web1`.
fn series(cluster: &mut Cluster) -> Vec<Value> {
    let second = cluster.hosts.get(1).filter(|host| host.exit.is_none());
    let node = second.unwrap_or(&cluster.hosts[0]).agent.node();
    let is_target = |name: &str| {
        node.member(name.as_bytes()).is_some_and(|member| ["alive", "failed"].contains(&member.status.name()))
    };
    // An agent that is restarted is back before an alert is due.
    let is_back_soon =
        |name: &str| node.absence(name.as_bytes()) == Some(villein_core::member::Absence::Restarting);
    let targets: Vec<(usize, String)> = (0..cluster.hosts.len())
        .map(|at| (at, format!("web{}", at + 1)))
        .filter(|(_, name)| is_target(name) && !is_back_soon(name))
        .collect();
    let mut series = Vec::new();
    for (at, name) in targets {
        let (labels, is_up) = (format!("job=\"villein\",name=\"{name}\""), cluster.hosts[at].exit.is_none());
        series.push(
            json!({"series": format!("up{{{labels}}}"), "values": format!("{}+0x20", u8::from(is_up))}),
        );
        let metrics = if is_up { get(cluster, at, "/metrics") } else { String::new() };
        for (metric, value) in metrics
            .lines()
            .filter(|line| !line.starts_with('#') && !line.contains("_info"))
            .filter_map(|line| line.rsplit_once(' '))
        {
            let values = if metric == "villein_time_seconds" {
                format!("{}+30x20", cluster.hosts[at].clock_ahead)
            } else {
                format!("{value}+0x20")
            };
            let metric = metric
                .strip_suffix('}')
                .map_or_else(|| format!("{metric}{{{labels}}}"), |open| format!("{open},{labels}}}"));
            series.push(json!({"series": metric, "values": values}));
        }
    }
    series
}

/// A test for `promtool`: exactly these alerts fire at each of these minutes.
fn case(name: &str, series: Vec<Value>, expected: &[(u32, &[&str])]) -> Value {
    let test = |(minute, alerts): &(u32, &[&str])| {
        let samples: Vec<Value> = alerts
            .iter()
            .map(|alert| json!({"labels": format!("{{alertname=\"Villein{alert}\"}}"), "value": 1}))
            .collect();
        json!({"expr": "group by (alertname) (ALERTS{alertstate=\"firing\"})", "eval_time": format!("{minute}m"), "exp_samples": samples})
    };
    json!({"name": name, "interval": "30s", "input_series": Value::from(series), "promql_expr_test": expected.iter().map(test).collect::<Value>()})
}

fn check_alerts(name: &str, cases: Vec<Value>) {
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/examples/monitoring/villein.rules.yml");
    let file = format!("{}/alerts-{name}.json", env!("CARGO_TARGET_TMPDIR"));
    let test = json!({"rule_files": [rules], "evaluation_interval": "30s", "tests": Value::from(cases)});
    std::fs::write(&file, test.to_string()).expect("the directory is writable");
    let Ok(output) = Command::new("promtool").args(["test", "rules", &file]).output() else {
        assert!(std::env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "promtool is required and absent");
        return drop(
            std::io::stderr().write_all(b"SKIPPED: promtool (Debian's package `prometheus`) is absent\n"),
        );
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}

fn check_states(name: &str, rows: &[Row]) {
    // The scenarios of `status` pin the actions in these states.
    crate::lab::digest::skip();
    let cases = rows.iter().map(|(name, make, _, alerts)| case(name, series(&mut make()), &[(9, alerts)]));
    check_alerts(name, cases.collect());
}

#[test]
fn planned_changes_fire_no_alert() {
    check_states("healthy", HEALTHY);
}

#[test]
fn each_fault_fires_its_alert() {
    check_states("faults", FAULTS);
}

#[test]
fn a_partitioned_agent_fires_its_alert() {
    check_states("unsure", UNSURE);
}

#[test]
fn alerts_fire_in_the_moments_of_change() {
    let one = |metric: &str, labels: &str, values: &str| json!({"series": format!("{metric}{{job=\"villein\",{labels}}}"), "values": values});
    let web1 = |metric: &str, labels: &str, values: &str| {
        vec![one("up", "name=\"web1\"", "1+0x200"), one(metric, &format!("name=\"web1\",{labels}"), values)]
    };
    let (none, down, failed): (&[&str], &[&str], &[&str]) = (&[], &["HostDown"], &["HostsFailed"]);
    let mut duty = web1("villein_duty_offered", "duty=\"vip\"", "1+0x10 stale");
    duty.push(one("villein_duty_held", "name=\"web1\",duty=\"vip\"", "1+0x10 stale"));
    let mut retagged = web1("villein_faults", "fault=\"file\",version=\"1\"", "1+0x4 stale");
    retagged.push(one("villein_faults", "name=\"web1\",fault=\"file\",version=\"2\"", "_ _ _ _ _ 1+0x20"));
    let mut queue = web1("villein_queue_messages", "queue=\"events\"", "4000+0x20");
    queue.push(one("villein_queue_limit_messages", "name=\"web1\"", "4096+0x20"));
    let cases = vec![
        case(
            "all agents are restarted",
            web1("villein_members", "status=\"failed\"", "1+0x11 stale 1+0x10"),
            &[(5, failed), (6, failed), (7, failed)],
        ),
        case(
            "a tag named status",
            web1("villein_members", "status=\"failed\",tag_status=\"production\"", "1+0x20"),
            &[(5, failed)],
        ),
        case(
            "shut down for good",
            web1("up", "port=\"other\"", "1+0x200")
                .into_iter()
                .chain([one("up", "name=\"web2\"", "1 1 stale _x19 0+0x20")])
                .collect(),
            &[(10, none), (13, down)],
        ),
        case(
            "all hosts of a duty are gone",
            duty,
            &[(4, none), (8, &["DutyOnNobody"]), (50, &["DutyOnNobody"])],
        ),
        case("labels change in between", retagged, &[(3, &["HostFault"]), (5, &["HostFault"])]),
        case(
            "a flapping duty",
            web1("villein_duty_flapping", "duty=\"vip\"", "1+0x6 0+0x9"),
            &[(2, &["DutyFlapping"]), (5, none)],
        ),
        case(
            "an address conflict",
            web1("villein_faults", "fault=\"conflict\"", "1+0x20"),
            &[(5, &["AddressConflict"])],
        ),
        case(
            "a store without a leader",
            web1("villein_store_leader", "zone=\"a\"", "1 0 0 1 1 0+0x20"),
            &[(2, none), (6, &["StoreNoLeader"])],
        ),
        case("a full queue", queue, &[(2, &["QueueFull"])]),
        case("no targets", vec![json!({"series": "other", "values": "1+0x20"})], &[(2, &["NoAgent"])]),
    ];
    check_alerts("moments", cases);
}

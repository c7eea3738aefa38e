//! The tutorial, with its own commands and the shipped files, and the outcomes that it promises.

use super::tutorial_reader::{HOSTS, Reader, TUTORIAL, steps};
use crate::harness::booted::{can_boot, packaged};
use crate::harness::clients::{self, Page, assert_nothing_is_lost};
use crate::harness::has_programs;
use crate::harness::site::{Site, files};
use crate::support::wait_until;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// Output of the client that the reader leaves running on `mon`.
const CLIENT: &str = "/tmp/client";

/// What the tutorial needs of a fresh Debian's `/etc`. The packages add their own accounts.
const DEBIAN: [(&str, &str); 3] = [
    ("etc/passwd", "root:x:0:0::/:/bin/sh\nwww-data:x:33:33::/:/usr/sbin/nologin\n"),
    ("etc/group", "root:x:0:\nwww-data:x:33:\n"),
    ("etc/default/locale", ""),
];

#[test]
fn tutorial_has_at_most_30_commands() {
    let steps = steps();
    assert!(steps.len() <= 30, "{} commands", steps.len());
    assert!(TUTORIAL.contains(&format!("In {} commands", steps.len())), "{} commands", steps.len());
    for step in steps.iter().filter(|step| !step.command.starts_with("while ")) {
        let is_chain = ["&&", ";", " | "].iter().any(|separator| step.command.contains(separator));
        assert!(!is_chain, "several commands in one line: {}", step.command);
    }
}

#[test]
fn tutorial_quotes_the_shipped_files() {
    for (language, file) in [("json", "services/web.json"), ("sh", "tutorial/deploy")] {
        let block =
            TUTORIAL.split(&format!("```{language}\n")).nth(1).and_then(|rest| rest.split("```").next());
        let quote = block.expect("the tutorial has such a block");
        assert!(packaged(&format!("examples/{file}")).contains(quote), "{file} lacks {quote}");
    }
}

/// Returns the series of an instant query, or none while Prometheus does not answer.
fn query(site: &Site, expression: &str) -> Vec<Value> {
    let script = format!("curl -s --data-urlencode 'query={expression}' 127.0.0.1:9090/api/v1/query");
    let answer: Value = serde_json::from_str(&site.host("mon").run(&script).stdout).unwrap_or_default();
    answer["data"]["result"].as_array().cloned().unwrap_or_default()
}

/// Returns the label sets of a query's series.
fn labels(site: &Site, expression: &str) -> Vec<Value> {
    query(site, expression).iter().map(|series| series["metric"].clone()).collect()
}

/// Waits until a query returns a series.
fn wait_for_series(site: &Site, expression: &str) {
    let state = || format!("{:?}", query(site, "up or ALERTS"));
    wait_until(expression, || !query(site, expression).is_empty(), state);
}

/// Returns the leaders and the standbys of the floating address, as `mon` sees them.
fn duty(site: &Site) -> (Vec<String>, Vec<String>) {
    let printed = site.host("mon").run("villein duties -format=json").stdout;
    let listing: Value = serde_json::from_str(&printed).unwrap_or_default();
    let names = |key: &str| {
        let hosts = listing["duties"][0][key].as_array().into_iter().flatten();
        hosts.filter_map(|host| host.as_str().or(host["node"].as_str())).map(str::to_owned).collect()
    };
    (names("holders"), names("waiting"))
}

fn wait_for_duty(site: &Site, leader: &str, standbys: &[&str]) {
    let is_so = || matches!(duty(site), (leaders, waiting) if leaders == [leader] && waiting == standbys);
    wait_until(&format!("{leader} leads before {standbys:?}"), is_so, || format!("{:?}", duty(site)));
}

fn has_address(site: &Site) -> String {
    format!("ip -oneline address | grep ' {}100/'", site.subnet())
}

/// Waits until the reader's client gets this release from each of these servers, without an error in between.
fn wait_for_client(site: &Site, release: u8, servers: &[&str]) {
    site.on("mon", &format!(": >{CLIENT}"));
    let expected: Vec<String> = servers.iter().map(|name| format!("release {release} on {name}\n")).collect();
    let latest = || site.on("mon", &format!("tail -n {} {CLIENT} | sort", servers.len()));
    wait_until("the client reaches each server", || latest() == expected.concat(), latest);
}

/// Runs the tutorial's `villein status` once it reports a problem of this severity that names the host.
fn expect_problem(site: &Site, reader: &mut Reader, severity: &str, host: &str) {
    let has_it = |status: &str| status.lines().any(|line| line.starts_with(severity) && line.contains(host));
    let status = || site.host("mon").run("villein status").stdout;
    wait_until(&format!("{severity} for {host}"), || has_it(&status()), status);
    assert!(has_it(&reader.run("villein status", 1)));
}

/// Steps 1 to 3.
fn form_cluster(site: &Site, reader: &mut Reader) {
    reader.run_up_to("villein keygen");
    let secret = reader.run("villein keygen", 0);
    reader.paste("YOUR-TOKEN", secret.trim());
    reader.run_up_to("villein init");
    let token = reader.run("villein init", 0);
    reader.paste("-token-file=-", &format!("-token-file=- <<EOF\n{token}EOF"));
    reader.run_up_to("systemctl enable");
    site.until("mon", "villein wait -count=6 -timeout=5s");
    assert_eq!(site.on("mon", "villein members").matches(" alive").count(), 6);
    site.on("mon", "villein info | grep 'encrypted = true'");

    reader.run_up_to("villein services");
    site.until("mon", "villein wait -service=web -count=3 -timeout=5s");
    reader.run("villein services", 0);
}

/// Step 4.
fn add_load_balancers(site: &Site, reader: &mut Reader) {
    reader.run_up_to("villein duties");
    let is_settled = || matches!(duty(site), (leaders, waiting) if leaders.len() == 1 && waiting.len() == 1);
    wait_until("a leader and a standby", is_settled, || format!("{:?}", duty(site)));
    reader.run("villein duties", 0);
    if duty(site).0 == ["lb2"] {
        reader.balancers.reverse();
    }
    reader.leave_running("while ", CLIENT);
    wait_for_client(site, 1, &["web1", "web2", "web3"]);
    site.on(reader.balancers[0], &has_address(site));
    site.until("mon", "villein status | grep 'Sites: www answers, also on lb1 and lb2'");
}

/// Steps 5 and 6.
fn stop_haproxy(site: &Site, reader: &mut Reader) {
    let [first, second] = reader.balancers;
    reader.run_up_to("villein status");
    wait_for_duty(site, second, &[]);
    site.on(first, &format!("! {}", has_address(site)));
    wait_for_client(site, 1, &["web1", "web2", "web3"]);
    expect_problem(site, reader, "warning", first);

    reader.run("systemctl start haproxy", 0);
    wait_for_duty(site, second, &[first]);
    wait_for_series(site, r#"sum(up{job="villein"}) == 6 and count(up) == 6"#);
    site.until("mon", &format!("villein why address | grep 'moved from {first} to {second}: its check'"));
    wait_for_series(site, r#"min(villein_members{status="alive"}) == 6"#);
}

/// Step 7.
fn deploy(site: &Site, reader: &mut Reader) {
    reader.run_up_to("villein exec");
    let address: SocketAddr = format!("{}100:80", site.subnet()).parse().expect("it is an address");
    let page = Page { address, path: "/health", body: "ok\n" };
    let tally = site.assert_no_false_outage("mon", || {
        clients::fetching("the tutorial's deployment", page, || drop(reader.run("villein exec", 0)))
    });
    assert_nothing_is_lost(&[tally]);
    wait_for_client(site, 2, &["web1", "web2", "web3"]);
    site.until("mon", "villein status");
}

/// Goes from three voters to five and back, and replaces each in turn, under a client of the floating address.
fn change_voters(site: &Site) {
    let lease = || site.on("mon", "villein duties address | grep -o 'lease [0-9]*'");
    let (before, address) = (lease(), format!("{}100:80", site.subnet()).parse().expect("it is an address"));
    let tally =
        clients::fetching("changes of the voters", Page { address, path: "/health", body: "ok\n" }, || {
            for voters in
                ["lb1,lb2,mon,web1,web2", "lb1,lb2,mon", "lb2,mon,web1", "mon,web1,web2", "web1,web2,web3"]
            {
                let listed = site.on("mon", &format!("villein voters set {voters}"));
                let names: Vec<&str> = listed
                    .lines()
                    .filter(|line| line.ends_with(" up"))
                    .filter_map(|line| line.split(' ').next())
                    .collect();
                assert_eq!(names.join(","), voters, "{listed}");
            }
            site.on("mon", "villein voters auto");
        });
    assert_nothing_is_lost(&[tally]);
    assert_eq!(lease(), before);
}

/// Step 8, up to the alert.
fn leave_and_pull_plug(site: &Site, reader: &mut Reader) {
    let [first, second] = reader.balancers;
    reader.run("villein leave", 0);
    site.until(second, "! grep web3 /etc/haproxy/haproxy.cfg");
    wait_for_duty(site, second, &[first]);
    site.cut_power(second);
    wait_for_duty(site, first, &[]);
    wait_for_client(site, 2, &["web1", "web2"]);
    site.on(first, &has_address(site));
    expect_problem(site, reader, "critical", second);
}

/// The end of step 8. The leave came before the failure, so an alert for it has either fired by then or is still pending.
fn await_alert(site: &Site, reader: &mut Reader) {
    let dead = reader.balancers[1];
    wait_for_series(site, r#"ALERTS{alertname="VilleinHostDown",alertstate="firing"}"#);
    let only = [json!({"alertname": "VilleinHostDown", "name": dead})];
    let critical = r#"count by (alertname, name) (ALERTS{severity="critical"})"#;
    let has_fired = r#"count by (alertname, name) (count_over_time(ALERTS{severity="critical",alertstate="firing"}[1h]))"#;
    assert_eq!(labels(site, critical), only);
    assert_eq!(labels(site, has_fired), only);
    assert!(reader.run("promtool", 0).contains("VilleinHostDown"));

    assert_eq!(labels(site, "max by (name) (up) == 0"), [json!({"name": dead})]);
    assert_eq!(query(site, "up").len(), 5, "a failed host stays a target, and one that left does not");
}

fn check_metrics_and_dashboard(site: &Site) {
    let metrics =
        site.on("mon", "curl -fs --unix-socket /run/villein/http.sock localhost/metrics | tee /tmp/m");
    assert!(metrics.contains("villein_quorum 1"), "{metrics}");
    site.on("mon", "promtool check metrics </tmp/m");
    let dashboard: Value =
        serde_json::from_str(&packaged("examples/monitoring/grafana.json")).expect("it is JSON");
    for panel in dashboard["panels"].as_array().expect("it has panels") {
        wait_for_series(site, panel["targets"][0]["expr"].as_str().expect("each has a query"));
    }
}

#[test]
fn tutorial_builds_a_site_that_survives_failures() {
    if !has_programs(&["haproxy", "prometheus", "curl", "busybox", "ip"]) || !can_boot() {
        return;
    }
    let package = format!("--volume={}/../dist:/package:ro", env!("CARGO_MANIFEST_DIR"));
    let hosts = HOSTS.map(|name| (name, files(DEBIAN)));
    let site = &Site::boot_bare("tutorial", &[&package, "--tmpfs=/overlay:exec"], hosts.into());
    let mut reader = Reader::new(site);
    form_cluster(site, &mut reader);
    add_load_balancers(site, &mut reader);
    stop_haproxy(site, &mut reader);
    deploy(site, &mut reader);
    change_voters(site);
    leave_and_pull_plug(site, &mut reader);
    check_metrics_and_dashboard(site);
    await_alert(site, &mut reader);
    reader.finish();
}

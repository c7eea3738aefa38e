//! The tutorial, with its own commands and the shipped files, and the outcomes that it promises.

use super::tutorial_reader::{HOSTS, Reader, TUTORIAL, UNPACK_VILLEIN, steps};
use crate::harness::booted::{SEES_PROCESSES, can_boot, packaged};
use crate::harness::clients::{self, Page, assert_nothing_is_lost};
use crate::harness::has_programs;
use crate::harness::site::{Site, files};
use crate::support::wait_until;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::net::SocketAddr;

const WEB: [&str; 3] = ["web1", "web2", "web3"];

/// Output of the client that the reader leaves running on `web3`.
const CLIENT: &str = "/tmp/client";

/// What the tutorial needs of a fresh Debian's `/etc`. The packages add their own accounts.
pub(super) const DEBIAN: [(&str, &str); 3] = [
    ("etc/passwd", "root:x:0:0::/:/bin/sh\nwww-data:x:33:33::/:/usr/sbin/nologin\n"),
    ("etc/group", "root:x:0:\nwww-data:x:33:\n"),
    ("etc/default/locale", ""),
];

#[test]
fn tutorial_builds_its_site_in_six_commands() {
    let steps = steps();
    let first = steps.iter().map(|step| &step.command).take_while(|command| *command != "villein status");
    let own: Vec<_> = first.filter(|command| !command.contains("tutorial/web.service")).collect();
    assert_eq!(own.len(), 6, "besides the sample application: {own:?}");

    for step in steps.iter().filter(|step| !step.command.starts_with("while ")) {
        let is_chain = ["&&", ";", " | "].iter().any(|separator| step.command.contains(separator));
        assert!(!is_chain, "several commands in one line: {}", step.command);
    }
}

#[test]
fn tutorial_quotes_the_shipped_script() {
    let block = TUTORIAL.split("```sh\n").nth(1).and_then(|rest| rest.split("```").next());
    let quote = block.expect("the tutorial has such a block");
    assert!(packaged("examples/tutorial/deploy").contains(quote), "the script lacks {quote}");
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

/// Returns the leaders and the standbys of the floating address, as the client's host sees them.
fn duty(site: &Site, reader: &Reader) -> (Vec<String>, Vec<String>) {
    let printed = site.host(reader.host("web3")).run("villein duties -format=json").stdout;
    let listing: Value = serde_json::from_str(&printed).unwrap_or_default();
    let names = |key: &str| {
        let hosts = listing["duties"][0][key].as_array().into_iter().flatten();
        hosts.filter_map(|host| host.as_str().or(host["node"].as_str())).map(str::to_owned).collect()
    };
    (names("holders"), names("waiting"))
}

/// Waits until one of these hosts has the address, and all others of them are its standbys. Returns that leader.
fn wait_for_duty(site: &Site, reader: &Reader, hosts: &[&str]) -> String {
    let leader = RefCell::new(String::new());
    let is_so = || {
        let (leaders, waiting) = duty(site, reader);
        let all = [&leaders[..], &waiting].concat();
        leader.replace(leaders.concat());
        leaders.len() == 1
            && all.len() == hosts.len()
            && all.iter().all(|host| hosts.contains(&host.as_str()))
    };
    wait_until(&format!("{hosts:?} share the duty"), is_so, || format!("{:?}", duty(site, reader)));

    site.until(&leader.borrow(), &has_address(site));
    leader.into_inner()
}

fn has_address(site: &Site) -> String {
    format!("ip -oneline address | grep ' {}100/'", site.subnet())
}

fn health_page(site: &Site) -> Page {
    let address: SocketAddr = format!("{}100:80", site.subnet()).parse().expect("it is an address");
    Page { address, path: "/health", body: "ok\n" }
}

/// Waits until the reader's client gets this release from each of these servers, without an error in between.
fn wait_for_client(site: &Site, reader: &Reader, release: u8, servers: &[&str]) {
    let client = reader.host("web3");
    site.on(client, &format!(": >{CLIENT}"));
    let mut expected: Vec<String> =
        servers.iter().map(|name| format!("release {release} on {}\n", reader.host(name))).collect();
    expected.sort_unstable();
    let latest = || site.on(client, &format!("tail -n {} {CLIENT} | sort", servers.len()));
    wait_until("the client reaches each server", || latest() == expected.concat(), latest);
}

/// Runs the tutorial's `villein status` once it reports a problem of this severity that names the host.
fn expect_problem(site: &Site, reader: &mut Reader, severity: &str, host: &str) {
    let has_it = |status: &str| status.lines().any(|line| line.starts_with(severity) && line.contains(host));
    let status = || site.host(reader.host("web2")).run("villein status").stdout;
    wait_until(&format!("{severity} for {host}"), || has_it(&status()), status);
    assert!(has_it(&reader.run("villein status", 1)));
}

/// Step 1.
fn build_site(site: &Site, reader: &mut Reader) {
    reader.run_up_to("villein init");
    let token = reader.run("villein init", 0);
    reader.paste("-token-file=-", &format!("-token-file=- <<EOF\n{token}EOF"));
    reader.run_up_to("villein status");

    let leader = wait_for_duty(site, reader, &WEB);
    reader.swap("web1", &leader);
    site.until(&leader, "villein status | grep 'Services: web 3/3 healthy' && villein status");
    site.until(&leader, &format!("villein status | grep 'Duties: address on {leader}'"));
    reader.run("villein status", 0);
    site.on(&leader, "villein info | grep 'encrypted = true'");

    reader.run_up_to("while ");
    site.until(&leader, "villein status | grep 'Sites: www answers'");
    reader.leave_running("while ", CLIENT);
    wait_for_client(site, reader, 1, &WEB);
}

/// Step 2.
fn pull_plug(site: &Site, reader: &mut Reader) {
    let [first, second, third] = WEB.map(|name| reader.host(name));
    site.until(second, "villein voters | grep 'tolerates 1 failure'");
    reader.run("villein voters", 0);

    site.cut_power(first);
    let leader = wait_for_duty(site, reader, &[second, third]);
    wait_for_client(site, reader, 1, &["web2", "web3"]);
    expect_problem(site, reader, "critical", first);
    site.until(second, &format!("villein why address | grep 'moved from {first} to {leader}'"));

    site.host(first).switch_on();
    site.on(
        first,
        &format!("set -e\n{UNPACK_VILLEIN}\nsystemctl daemon-reload\nsystemctl start villein web"),
    );
    assert_eq!(wait_for_duty(site, reader, &WEB), leader);
    wait_for_client(site, reader, 1, &WEB);
    site.until(second, "villein status");
}

/// Step 3.
fn deploy(site: &Site, reader: &mut Reader) {
    let tally = clients::fetching("the tutorial's deployment", health_page(site), || {
        reader.run_up_to("villein exec");
        reader.run("villein exec", 0);
    });
    assert_nothing_is_lost(&[tally]);
    wait_for_client(site, reader, 2, &WEB);
    site.until("web2", "villein status");
}

/// Step 4.
fn add_load_balancers(site: &Site, reader: &mut Reader) {
    reader.run_up_to("villein duties");
    wait_for_duty(site, reader, &[&WEB[..], &["lb1", "lb2"]].concat());
    reader.run("villein duties", 0);

    reader.run_up_to("villein duties");
    let first = wait_for_duty(site, reader, &["lb1", "lb2"]);
    reader.swap("lb1", &first);
    reader.run("villein duties", 0);
    wait_for_client(site, reader, 2, &WEB);

    let second = reader.host("lb2");
    reader.run("systemctl stop haproxy", 0);
    // With `may_fail`, the old leader still waits.
    site.until(second, &has_address(site));
    assert_eq!(wait_for_duty(site, reader, &["lb1", "lb2"]), second);
    site.on(&first, &format!("! {}", has_address(site)));
    wait_for_client(site, reader, 2, &WEB);
    expect_problem(site, reader, "warning", &first);

    reader.run("systemctl start haproxy", 0);
    site.until("web2", "villein status");
    assert_eq!(wait_for_duty(site, reader, &["lb1", "lb2"]), second);
    site.until("web2", &format!("villein why address | grep 'moved from {first} to {second}: its check'"));
}

/// Step 5, until Prometheus has all hosts.
fn add_monitoring(site: &Site, reader: &mut Reader) {
    reader.run_up_to("villein keygen");
    let secret = reader.run("villein keygen", 0);
    reader.paste("YOUR-TOKEN", secret.trim());

    let tally = clients::fetching("the restart of all agents", health_page(site), || {
        reader.run_up_to("villein leave");
        site.until("mon", "villein status | grep 'Sites: www answers, also on lb1 and lb2'");
    });
    assert_nothing_is_lost(&[tally]);
    wait_for_series(site, r#"sum(up{job="villein"}) == 6 and count(up) == 6"#);
    wait_for_series(site, r#"min(villein_members{status="alive"}) == 6"#);
}

/// Deploys again under the site check. Then goes from three voters to five and back, and replaces each in turn.
fn do_routine_work(site: &Site, reader: &Reader) {
    let lease = || site.on("mon", "villein duties address | grep -o 'lease [0-9]*'");
    let before = lease();
    let deployment = format!("villein exec -node={} -- /usr/local/bin/deploy 2", reader.host("web2"));

    let tally = clients::fetching("changes of the voters", health_page(site), || {
        site.assert_no_false_outage("mon", || site.on("mon", &deployment));
        for voters in
            ["lb1,lb2,web1,web2,web3", "lb1,lb2,mon", "lb2,mon,web1", "mon,web1,web2", "web1,web2,web3"]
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

/// The end of step 5, up to the alert.
fn leave_and_pull_plug(site: &Site, reader: &mut Reader) {
    let [first, second, left] = ["lb1", "lb2", "web1"].map(|name| reader.host(name));
    reader.run("villein leave", 0);
    site.until(second, &format!("! grep {left} /etc/haproxy/haproxy.cfg"));
    assert_eq!(wait_for_duty(site, reader, &[first, second]), second);

    site.cut_power(second);
    wait_for_duty(site, reader, &[first]);
    wait_for_client(site, reader, 2, &["web2", "web3"]);
}

/// The leave came before the failure, so an alert for it has either fired by then or is still pending.
fn await_alert(site: &Site, reader: &mut Reader) {
    let dead = reader.host("lb2");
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
    let site =
        &Site::boot_bare("tutorial", &[&package, "--tmpfs=/overlay:exec", SEES_PROCESSES], hosts.into());
    let mut reader = Reader::new(site);
    build_site(site, &mut reader);
    pull_plug(site, &mut reader);
    deploy(site, &mut reader);
    add_load_balancers(site, &mut reader);
    add_monitoring(site, &mut reader);
    do_routine_work(site, &reader);
    leave_and_pull_plug(site, &mut reader);
    check_metrics_and_dashboard(site);
    await_alert(site, &mut reader);
    reader.finish();
}

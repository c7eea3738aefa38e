//! One entry checks all sites that instances name in a tag, and the history remembers their outages.
//!
//! `n1` has the check and the handler, `n2` has the services, and `n3` and `n4` are the load balancers.

use super::{FLOATING, STANDBY};
use crate::lab::cluster::Cluster;
use crate::revocation::reload_host;
use crate::voters::{CLIENT, ask_on, assert_has, cluster, kill, seconds, start};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use villein_agent::io::Input;
use villein_model::io::Signal;
use villein_model::io::tls::Validity;
use villein_rpc::Request;
use villein_rpc::request::{Drain, StatusOf, Why};
use villein_rpc::response::{Account, Status};

const OK: Option<&str> = Some("HTTP/1.1 200 OK");
const ERROR: Option<&str> = Some("HTTP/1.1 503 Service Unavailable");

const BACKEND: usize = 1;
/// A host that has neither the check nor the services.
const BYSTANDER: usize = 2;

fn name(number: usize) -> String {
    format!("s{number:03}.example")
}

fn observer() -> Value {
    let check = json!({"name": "all", "check": format!("https://{FLOATING}/"), "tag": "site", "duty": "vip"});
    json!({"site_checks": [check], "event_handlers": ["problem=notify"]})
}

/// Each service names up to ten sites. The tag of the host must not count.
fn backend(sites: impl IntoIterator<Item = usize>) -> Value {
    let names: Vec<String> = sites.into_iter().map(name).collect();
    let service = |(number, names): (u16, &[String])| {
        let tags = json!({"site": names.join(",")});
        json!({"name": format!("web{number}"), "port": 8000 + number, "check": "true", "tags": tags})
    };
    let services: Value = (0..).zip(names.chunks(10)).map(service).collect();
    json!({"services": services, "tags": {"site": "host.example"}})
}

fn sites(count: usize) -> Cluster {
    let load_balancer = json!({"duties": [{"name": "vip", "run": "job", "quorum": false}]});
    let mut cluster = cluster(&[observer(), backend(0..count), load_balancer.clone(), load_balancer]);
    cluster.env.sites = (0..count).map(|number| (name(number), OK)).collect();
    cluster.pass(seconds(70));
    cluster
}

fn status(cluster: &mut Cluster) -> Status {
    ask_on(cluster, (BYSTANDER, CLIENT), &Request::Status(StatusOf::default())).expect("all may ask")
}

/// The code and the name of each problem of sites. No test plays the guards, so the duty has a problem of its own.
fn site_problems(cluster: &mut Cluster) -> Vec<String> {
    let faults = status(cluster).faults;
    let of_sites = faults.iter().filter(|fault| fault.code.starts_with(b"site"));
    of_sites.map(|fault| format!("{} {}", fault.code, fault.name)).collect()
}

fn alerts(cluster: &Cluster) -> Vec<String> {
    let mut all = Vec::new();
    for (_, input) in &cluster.hosts[0].alerts {
        let message: Value = serde_json::from_str(input).expect("it is JSON");
        for alert in message["alerts"].as_array().expect("a message has alerts") {
            if alert["kind"] == "site" {
                let state = alert["end"].as_str().or(alert["state"].as_str()).expect("it has a state");
                all.push(format!("{}: {state}", alert["subject"].as_str().expect("it has a subject")));
            }
        }
    }
    all
}

fn why(cluster: &mut Cluster, site: &str) -> Account {
    ask_on(cluster, (BYSTANDER, CLIENT), &Request::Why(Why { node: site.into() })).expect("all may ask")
}

fn results(account: &Account) -> Vec<String> {
    let of_site = account.site_changes.iter().filter(|trace| trace.kind.starts_with(b"site-"));
    of_site.map(|trace| format!("{} {}", trace.by, trace.what)).collect()
}

#[test]
fn each_named_site_is_requested_at_the_address_of_the_entry() {
    let cluster = &mut sites(100);
    let status = status(cluster);
    let names: Vec<String> = status.sites.iter().map(|site| site.name.to_string()).collect();
    assert_eq!(names, (0..100).map(name).collect::<Vec<_>>());
    assert!(status.sites.iter().all(|site| site.health == "healthy" && site.check == "all"));

    let requests = &cluster.hosts[0].site_requests;
    let targets: BTreeSet<&str> = requests.iter().map(|(.., target)| target.as_str()).collect();
    assert_eq!(targets, BTreeSet::from([FLOATING, "127.0.0.3", STANDBY.0]));
}

#[test]
fn sites_beyond_the_limit_are_reported_and_displace_none() {
    let cluster = &mut sites(100);
    cluster.env.sites.extend((100..103).map(|number| (name(number), OK)));
    reload_host(cluster, BACKEND, &backend(1..103));
    cluster.pass(seconds(20));
    reload_host(cluster, BACKEND, &backend(0..103));
    cluster.pass(seconds(20));

    let status = status(cluster);
    let problem = status.faults.iter().find(|fault| fault.code == "sites-unchecked").expect("it is reported");
    assert_has(
        &problem.text.to_string(),
        "100 of the 103 sites in the tag site: it leaves out s000.example and 2",
    );
    assert_eq!(status.sites.len(), 100);
}

#[test]
fn new_site_is_a_problem_only_after_its_grace_period() {
    let cluster = &mut sites(2);
    cluster.env.sites.extend([(name(2), ERROR), (name(3), ERROR)]);
    reload_host(cluster, BACKEND, &backend(0..4));
    cluster.pass(seconds(45));
    assert_eq!(site_problems(cluster), [""; 0]);

    cluster.env.sites.insert(name(2), OK);
    cluster.pass(seconds(45));
    assert_eq!(site_problems(cluster), ["site-down s003.example"]);
    assert_eq!(results(&why(cluster, &name(2))), [""; 0]);
}

#[test]
fn retired_site_loses_its_check_and_its_open_alert() {
    let cluster = &mut sites(3);
    cluster.env.sites.insert(name(2), ERROR);
    cluster.pass(seconds(70));

    cluster.env.sites.insert(name(1), ERROR);
    reload_host(cluster, BACKEND, &backend(0..1));
    cluster.pass(seconds(70));
    assert_eq!(alerts(cluster), ["site s002.example: began", "site s002.example: unobservable"]);
    assert_eq!(status(cluster).sites.len(), 1);
    assert_has(&results(&why(cluster, &name(2)))[1], "n1 stopped checking site s002.example");
}

#[test]
fn site_keeps_its_check_while_its_only_host_is_drained_or_down() {
    for is_drained in [true, false] {
        let cluster = &mut sites(1);
        if is_drained {
            cluster.local_client(BACKEND, CLIENT + 1);
            cluster.request(BACKEND, CLIENT + 1, 1, &Request::Drain(Drain::default()));
        } else {
            kill(cluster, BACKEND);
        }
        cluster.env.sites.insert(name(0), ERROR);
        cluster.pass(seconds(40));
        assert_eq!(site_problems(cluster), ["site-down s000.example"]);

        let account = why(cluster, &name(0));
        assert_eq!(account.site_services, ["web0"]);
        assert!(account.site_changes.iter().any(|trace| trace.by == "n2"), "{account:?}");
    }
}

#[test]
#[ignore = "slow"]
fn dead_load_balancer_is_one_problem_and_one_alert() {
    for (target, expected) in [(FLOATING, "site-down all"), (STANDBY.0, "site-host-failing all")] {
        for is_silent in [false, true] {
            // Only timeouts make the requests of many sites wait for each other.
            let cluster = &mut sites(if is_silent && target == FLOATING { 100 } else { 20 });
            let broken = if is_silent { &mut cluster.env.dropping } else { &mut cluster.env.refusing };
            broken.insert((target.to_owned(), 443));
            cluster.pass(seconds(35));
            assert_eq!(site_problems(cluster), [expected], "{is_silent}");

            cluster.pass(seconds(120));
            cluster.env.dropping.clear();
            cluster.env.refusing.clear();
            cluster.pass(seconds(70));
            assert_eq!(alerts(cluster), ["site all: began", "site all: repaired"], "{target} {is_silent}");
        }
    }
}

#[test]
fn site_that_is_broken_everywhere_blames_no_load_balancer() {
    let cluster = &mut sites(100);
    cluster.env.sites.insert(name(7), ERROR);
    cluster.pass(seconds(20));
    assert_eq!(site_problems(cluster), ["site-down s007.example"]);

    let faults = status(cluster).faults;
    let remedy = &faults.iter().find(|fault| fault.code == "site-down").expect("it is down").remedy;
    assert!(remedy.starts_with(b"it answered before, so first check its backends"), "{remedy}");
}

#[test]
fn sites_that_hang_are_requested_sixteen_at_a_time_and_starve_no_other() {
    let cluster = &mut sites(100);
    cluster.env.sites.extend((0..60).map(|number| (name(number), None)));
    cluster.hosts[0].site_requests.clear();
    cluster.pass(seconds(200));

    let requests = &cluster.hosts[0].site_requests;
    let hanging: Vec<_> =
        requests.iter().filter(|(_, site, _)| *site < name(60)).map(|(at, ..)| *at).collect();
    assert!(hanging.windows(17).all(|times| times[16].since(times[0]) >= seconds(5)));

    cluster.hosts[0].site_requests.clear();
    cluster.pass(seconds(50));
    let requests = cluster.hosts[0].site_requests.iter();
    assert_eq!(requests.filter(|(_, site, target)| *site == name(99) && target == FLOATING).count(), 10);
}

#[test]
fn certificate_that_all_sites_share_has_few_warnings() {
    let cluster = &mut sites(100);
    let now = cluster.clock().unix_seconds;
    cluster.env.certificate = Some(Validity { not_before: now - 90 * 86_400, not_after: now + 86_400 });
    cluster.pass(seconds(10));

    let faults = status(cluster).faults;
    let expiring: Vec<_> = faults.iter().filter(|fault| fault.code == "certificate-expiry").collect();
    assert_eq!(expiring.len(), 3);
    assert!(expiring.iter().any(|fault| fault.text.to_string().contains("97 more")), "{expiring:?}");
}

#[test]
fn outage_is_remembered_on_any_host_and_over_a_restart() {
    let cluster = &mut sites(2);
    cluster.env.sites.insert(name(1), ERROR);
    cluster.pass(seconds(30));

    // The site recovers while no agent checks it.
    cluster.give(0, Input::Signal(Signal::Terminate));
    cluster.pass(seconds(20));
    cluster.env.sites.insert(name(1), OK);
    let restarted = start(cluster, 1, &observer(), Some(0));
    cluster.join(restarted, BYSTANDER);
    cluster.pass(seconds(30));

    let expected = [
        "n1 saw site s001.example fail at its address and on n3 and n4: 503 Service Unavailable",
        "n1 saw site s001.example recover at its address and on n3 and n4",
    ];
    assert_eq!(results(&why(cluster, "S001.example")), expected);

    let lists = status(cluster).lists;
    let changes = &lists.iter().find(|list| list.title == "Changes").expect("there are changes").items;
    assert!(changes.iter().any(|item| format!("{} {}", item.name, item.text) == expected[0]), "{changes:?}");

    let healthy = why(cluster, &name(0));
    assert!(healthy.is_site && healthy.site_changes.is_empty());
    assert!(!why(cluster, "host.example").is_site);
}

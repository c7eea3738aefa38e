//! Two hosts request a site, at its address and on the two hosts of its duty.

mod tags;

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, cluster, codes, kill, problems, seconds};
use serde_json::{Value, json};
use villein_rpc::Request;
use villein_rpc::duties::GuardReport;
use villein_rpc::request::{Ability, Drain, Lock, LockState, StatusOf};
use villein_rpc::response::{HostHealth, Status};

const FLOATING: &str = "192.0.2.100";
/// The address and the place of the load balancer `n4`.
const STANDBY: (&str, usize) = ("127.0.0.4", 3);

fn site(duty: &str) -> Cluster {
    let check = json!({"name": "www", "check": format!("http://{FLOATING}/"), "duty": duty});
    let observer = json!({"site_checks": [check], "event_handlers": ["problem=notify"]});
    let load_balancer = json!({"duties": [{"name": "vip", "run": "job", "quorum": false}]});
    let mut cluster = cluster(&[observer.clone(), observer, load_balancer.clone(), load_balancer]);
    for host in &mut cluster.hosts[..2] {
        host.ports.insert(80, "HTTP/1.1 200 OK");
    }
    cluster.pass(seconds(70));
    cluster
}

fn refuse(cluster: &mut Cluster, hosts: &[&str], time: u64) -> String {
    cluster.env.refusing = hosts.iter().map(|host| ((*host).to_owned(), 80)).collect();
    cluster.pass(seconds(time));

    // No test plays the guards, so the duty has a problem of its own.
    let all = codes(cluster, 2);
    all.split(", ").filter(|code| code.contains("site")).collect::<Vec<_>>().join(", ")
}

fn messages(cluster: &Cluster) -> Vec<&String> {
    let all = (0..2).flat_map(|at| &cluster.hosts[at].alerts).map(|(_, input)| input);
    all.filter(|input| input.contains("site-down")).collect()
}

/// The only site in the status of this agent, as `HEALTH; DUTIES; HOSTS; OBSERVERS`.
fn results(cluster: &mut Cluster, at: usize) -> String {
    let status: Status =
        ask_on(cluster, (at, CLIENT), &Request::Status(StatusOf::default())).expect("all may ask");
    let [site] = &status.sites[..] else { panic!("not one site: {:?}", status.sites) };
    let hosts = |all: &[HostHealth]| {
        all.iter().map(|one| format!("{} {}", one.node, one.health)).collect::<Vec<_>>().join(", ")
    };
    let duties: Vec<String> = site.duties.iter().map(ToString::to_string).collect();
    format!("{}; {}; {}; {}", site.health, duties.join(", "), hosts(&site.hosts), hosts(&site.observers))
}

#[test]
fn status_has_the_result_on_each_load_balancer_and_of_each_observer() {
    let cluster = &mut site("vip");
    refuse(cluster, &[STANDBY.0], 20);
    for at in [0, 2] {
        assert_eq!(results(cluster, at), "healthy; vip; n3 healthy, n4 unhealthy; n1 healthy, n2 healthy");
    }

    cluster.local_client(STANDBY.1, CLIENT + 1);
    cluster.request(STANDBY.1, CLIENT + 1, 1, &Request::Drain(Drain::default()));
    refuse(cluster, &[FLOATING], 20);
    assert_eq!(results(cluster, 2), "unhealthy; vip; n3 healthy, n4 unknown; n1 unhealthy, n2 unhealthy");

    refuse(cluster, &[], 20);
    cluster.hosts[1].ports.insert(80, "HTTP/1.1 503 Service Unavailable");
    cluster.pass(seconds(20));
    assert_eq!(results(cluster, 2), "unhealthy; vip; n3 unhealthy, n4 unknown; n1 healthy, n2 unhealthy");
}

#[test]
fn agent_without_the_check_infers_the_duty_from_its_hosts() {
    let duty = |name| json!({"name": name, "run": "job", "quorum": false});
    let check = json!({"name": "www", "check": format!("http://{FLOATING}/"), "duty": "vip"});
    let cluster = &mut cluster(&[
        json!({"site_checks": [check], "duties": [duty("everywhere")]}),
        json!({"duties": [duty("everywhere"), duty("twin"), duty("vip"), duty("alone")]}),
        json!({"duties": [duty("everywhere"), duty("twin"), duty("vip")]}),
    ]);
    cluster.hosts[0].ports.insert(80, "HTTP/1.1 200 OK");
    cluster.pass(seconds(20));

    assert_eq!(results(cluster, 0), "healthy; vip; n2 healthy, n3 healthy; n1 healthy");
    assert_eq!(results(cluster, 1), "healthy; twin, vip; n2 healthy, n3 healthy; n1 healthy");
}

#[test]
fn outage_is_one_critical_problem_and_one_alert_that_resolves() {
    let mut cluster = site("vip");
    assert_eq!(refuse(&mut cluster, &[FLOATING], 7), "", "a failover is no outage");
    assert_eq!(refuse(&mut cluster, &[FLOATING, STANDBY.0], 70), "bad site-down");
    assert_has(&problems(&mut cluster, 2), "connection refused (seen from n1); it answers on n3");
    assert_eq!(messages(&cluster).len(), 1);

    assert_eq!(refuse(&mut cluster, &[], 70), "");
    let all = messages(&cluster);
    assert!(all.len() == 2 && all[1].contains("repaired"), "{all:?}");
}

#[test]
fn failing_load_balancer_is_a_warning_unless_it_is_drained_or_down() {
    for is_drained in [true, false] {
        let mut cluster = site("vip");
        assert_eq!(refuse(&mut cluster, &[STANDBY.0], 20), "odd site-host-failing");
        assert_has(&problems(&mut cluster, 0), "odd site www: failing on n4");

        if is_drained {
            cluster.local_client(STANDBY.1, CLIENT + 1);
            cluster.request(STANDBY.1, CLIENT + 1, 1, &Request::Drain(Drain::default()));
        } else {
            kill(&mut cluster, STANDBY.1);
        }
        assert_eq!(refuse(&mut cluster, &[STANDBY.0], 20), "");
    }
}

#[test]
fn status_of_a_load_balancer_has_the_site_that_fails_on_it() {
    let cluster = &mut site("vip");
    cluster.env.refusing.insert((STANDBY.0.to_owned(), 80));
    cluster.pass(seconds(20));

    for (host, expected) in [("n4", 1), ("n3", 0)] {
        let request = Request::Status(StatusOf { node: host.into(), ..StatusOf::default() });
        let status: Status = ask_on(cluster, (2, CLIENT), &request).expect("all may ask");
        let failing = status.faults.iter().filter(|fault| fault.code == "site-host-failing");
        assert_eq!(failing.count(), expected, "{host}: {:?}", status.faults);
    }
}

#[test]
fn site_that_fails_now_and_then_is_a_warning() {
    let mut cluster = site("vip");
    let mut seen = Vec::new();
    for _ in 0..3 {
        refuse(&mut cluster, &[FLOATING], 5);
        seen.push(refuse(&mut cluster, &[], 10));
    }
    assert_eq!(seen, ["", "", "odd site-down"]);
    assert_eq!(refuse(&mut cluster, &[], 150), "");
}

#[test]
fn duty_that_no_host_offers_is_a_warning() {
    assert_eq!(refuse(&mut site("vpi"), &[], 1), "odd site-duty-unknown");
}

/// The duties of the load balancers `n3` and `n4`, each with the connection of its guard. The site belongs to the first.
const DUTIES: [(&str, u64); 2] = [("vip", CLIENT + 1), ("backup", CLIENT + 2)];

/// `n1` has the site check, `n2` lacks it, and the host at `notifier` has the handler. The test plays the guards.
fn site_with_guards(duties: &[(&str, u64)], notifier: usize) -> Cluster {
    let check = json!({"name": "www", "check": format!("http://{FLOATING}/"), "duty": "vip"});
    let entries: Value =
        duties.iter().map(|(name, _)| json!({"name": name, "run": "job", "quorum": false})).collect();
    let mut hosts =
        [json!({"site_checks": [check]}), json!({}), json!({"duties": entries}), json!({"duties": entries})];
    hosts[notifier]["event_handlers"] = json!(["problem=notify"]);

    let mut cluster = cluster(&hosts);
    cluster.hosts[0].ports.insert(80, "HTTP/1.1 200 OK");
    for at in [2, STANDBY.1] {
        for &(name, guard) in duties {
            let status = json!({"work": 1, "has_no_quorum": true}).to_string();
            let mut bytes = Vec::new();
            Request::GuardReport(GuardReport { name: name.into(), status: status.into() })
                .encode(1, &mut bytes);
            cluster.local_client(at, guard);
            cluster.client_sends(at, guard, &bytes);

            let lock = Lock { name: name.into(), at_most: 1, wait: true, duty: 1, ..Lock::default() };
            cluster.request(at, guard, 2, &Request::Lock(lock));
        }
        cluster.pass(seconds(35));
    }
    assert_eq!(codes(&mut cluster, notifier), "");

    // The duties had no leaders until their guards started.
    cluster.hosts[notifier].alerts.clear();
    cluster
}

/// Breaks one duty on the standby, and then its load balancer. Returns the problems in `status`, and the codes of all alerts.
fn break_standby(
    cluster: &mut Cluster,
    (name, guard): (&str, u64),
    notifier: usize,
) -> (Vec<String>, Vec<String>) {
    let why = "its 'start' command failed".into();
    let state = LockState { name: name.into(), state: Ability::Unable, why, ..LockState::default() };
    cluster.request(STANDBY.1, guard, 3, &Request::LockState(state));
    refuse(cluster, &[STANDBY.0], 70);

    let status: Status =
        ask_on(cluster, (notifier, CLIENT), &Request::Status(StatusOf::default())).expect("all may ask");
    let mut problems = Vec::new();
    for fault in &status.faults {
        let cause =
            fault.cause_in(&status.faults).map_or_default(|at| format!(" <- {}", status.faults[at].code));
        problems.push(format!("{} {}{cause}", fault.code, fault.name));
    }

    let mut alerts = Vec::new();
    for (_, input) in &cluster.hosts[notifier].alerts {
        let message: Value = serde_json::from_str(input).expect("it is JSON");
        let all = message["alerts"].as_array().expect("a message has alerts");
        alerts.extend(all.iter().filter_map(|alert| alert["code"].as_str().map(str::to_owned)));
    }
    alerts.sort();
    (problems, alerts)
}

#[test]
fn failing_load_balancer_keeps_its_alert_while_another_duty_has_no_standby() {
    for notifier in [0, 1] {
        let cluster = &mut site_with_guards(&DUTIES, notifier);
        let (problems, alerts) = break_standby(cluster, DUTIES[1], notifier);
        assert_eq!(
            problems,
            ["site-host-failing www", "duty-no-standby backup", "duty-cannot-run backup <- duty-no-standby"]
        );
        assert_eq!(alerts, ["duty-no-standby", "site-host-failing"]);
    }
}

#[test]
fn failing_load_balancer_is_an_effect_while_its_own_duty_has_no_standby() {
    // A host without the site check knows the site's duty if the load balancer has no other.
    for (duties, notifier) in [(&DUTIES[..], 0), (&DUTIES[..1], 1)] {
        let cluster = &mut site_with_guards(duties, notifier);
        let (problems, alerts) = break_standby(cluster, DUTIES[0], notifier);
        assert_eq!(
            problems,
            [
                "site-host-failing www <- duty-no-standby",
                "duty-no-standby vip",
                "duty-cannot-run vip <- duty-no-standby"
            ]
        );
        assert_eq!(alerts, ["duty-no-standby"]);
    }
}

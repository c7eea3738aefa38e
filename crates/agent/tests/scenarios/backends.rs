//! Two load balancers connect to the backends that their files list, which are on `n3` and `n4`.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, cluster, codes, kill, problems, seconds};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use villein_agent::client::drain::{Target, last_reachable, remaining_backends};
use villein_agent::client::instances::lists;
use villein_model::service::Services;
use villein_rpc::instances::{Instances, InstancesOf};
use villein_rpc::request::{Drain, StatusOf};
use villein_rpc::response::Status;
use villein_rpc::{Request, Text};

const SERVERS: &str = "{% for host in services.web %}server {{ host.addr }}:{{ host.port }}\n{% endfor %}";
const N3: &str = "127.0.0.3";
const N4: &str = "127.0.0.4";

fn load_balancer(template: &str, probes: bool) -> Value {
    let file = json!({"path": "/lb.cfg", "template": "/t", "keep_last": true, "probe_backends": probes});
    json!({"files": [file], "/t": template, "event_handlers": ["problem=notify"]})
}

fn server(port: u16) -> Value {
    json!({"tags": {"role": "web"}, "services": [
        {"name": "web", "port": port, "check": "check-web", "every": "1s", "failures": 1},
        {"name": "metrics", "port": 9100, "check": "none"},
    ]})
}

fn site_with(load_balancer: Value, port: u16) -> Cluster {
    let mut cluster = cluster(&[load_balancer.clone(), load_balancer, server(port), server(port)]);
    for host in &mut cluster.hosts[..2] {
        host.ports.insert(port, "");
    }
    cluster.pass(seconds(70));
    cluster
}

fn site(template: &str) -> Cluster {
    site_with(load_balancer(template, true), 8080)
}

/// Lets a firewall drop the connections to these backends for a while, and returns the problems.
fn block(cluster: &mut Cluster, hosts: &[&str], time: u64) -> String {
    cluster.env.dropping = hosts.iter().map(|host| ((*host).to_owned(), 8080)).collect();
    cluster.pass(seconds(time));
    codes(cluster, 0)
}

/// What `n1` connects to during this time.
fn probed(cluster: &mut Cluster, time: u64) -> Vec<String> {
    cluster.hosts[0].probed.clear();
    cluster.pass(seconds(time));
    let mut all: Vec<String> =
        cluster.hosts[0].probed.iter().map(|(_, host, port)| format!("{host}:{port}")).collect();
    all.sort();
    all
}

#[test]
fn blocked_port_is_one_warning_that_names_both_sides_and_removes_nothing() {
    let mut cluster = site(SERVERS);
    assert_eq!(codes(&mut cluster, 0), "");

    assert_eq!(block(&mut cluster, &[N4], 70), "odd backend-unreachable");
    let found = problems(&mut cluster, 2);
    for words in ["cannot reach n4 at 127.0.0.4:8080", "n1", "n2", "timed out", "allow TCP port 8080"] {
        assert_has(&found, words);
    }
    assert_eq!(cluster.hosts[0].file("/lb.cfg"), "server 127.0.0.3:8080\nserver 127.0.0.4:8080\n");

    assert_eq!(block(&mut cluster, &[N3, N4], 70), "odd backend-unreachable");
    assert_has(&problems(&mut cluster, 0), "n3 at 127.0.0.3:8080 and n4 at 127.0.0.4:8080");
    let mut alerts = (0..2).flat_map(|at| &cluster.hosts[at].alerts);
    assert!(alerts.any(|(_, input)| input.contains("backend-unreachable")));

    assert_eq!(block(&mut cluster, &[], 11), "");
}

#[test]
fn unreachable_backend_does_not_count_as_remaining_for_a_drain() {
    let mut cluster = site(SERVERS);
    block(&mut cluster, &[N4], 70);
    let status: Status = ask_on(&mut cluster, (2, CLIENT), &Request::Status(StatusOf::default())).unwrap();
    let listed: Instances =
        ask_on(&mut cluster, (2, CLIENT), &Request::Instances(InstancesOf::default())).unwrap();
    let services = Services::of_records(&listed.members, &lists(&listed.instances));
    let lost_by = |host: &str| last_reachable(&services.of(&[]), &host.into(), &[Target::Host], &[], &status);

    // The other service of `n4` is reachable, and a drain of `n4` itself takes nothing from the load balancers.
    assert_eq!(lost_by("n3"), [("web".to_owned(), vec!["n1".into(), "n2".into()])].into());
    assert_eq!(lost_by("n4"), [].into());
}

/// The check of `villein drain` on a host, for its service `web`: the load balancers that it would leave without a backend.
fn lost_by_drain(cluster: &mut Cluster, at: usize) -> BTreeMap<String, Vec<Text>> {
    let (host, targets) = (format!("n{}", at + 1).into(), [Target::Service("web".into())]);
    let listed: Instances =
        ask_on(cluster, (at, CLIENT), &Request::Instances(InstancesOf::default())).unwrap();
    let services = Services::of_records(&listed.members, &lists(&listed.instances));
    let all = services.of(&[]);

    let probe = remaining_backends(&all, &host, &targets, &[]);
    let status = status_with(cluster, at, probe);
    last_reachable(&all, &host, &targets, &[], &status)
}

fn status_with(cluster: &mut Cluster, at: usize, probe: Vec<Text>) -> Status {
    cluster.local_client(at, CLIENT + 1);
    ask_on(cluster, (at, CLIENT + 1), &Request::Status(StatusOf { probe, ..StatusOf::default() })).unwrap()
}

#[test]
fn drain_finds_a_firewall_that_is_newer_than_the_last_probe() {
    for is_silent in [true, false] {
        let mut cluster = site(SERVERS);
        let blocked = if is_silent { &mut cluster.env.dropping } else { &mut cluster.env.refusing };
        blocked.insert((N4.to_owned(), 8080));

        assert_eq!(
            lost_by_drain(&mut cluster, 2),
            [("web".to_owned(), vec!["n1".into(), "n2".into()])].into()
        );
        assert_eq!(lost_by_drain(&mut cluster, 3), [].into());

        // The failed probe is repeated, so `status` need not wait for the next round.
        cluster.pass(seconds(20));
        assert_eq!(codes(&mut cluster, 0), "odd backend-unreachable");
    }
}

#[test]
fn load_balancer_probes_for_the_drain_of_its_own_instance() {
    let mut both = load_balancer(SERVERS, true);
    both["services"] = server(8080)["services"].take();
    let mut cluster = cluster(&[both, server(8080)]);
    cluster.hosts[0].ports.insert(8080, "");
    cluster.pass(seconds(70));
    assert_eq!(lost_by_drain(&mut cluster, 0), [].into());

    cluster.env.dropping.insert(("127.0.0.2".to_owned(), 8080));
    let status = status_with(&mut cluster, 0, vec!["127.0.0.2:8080".into()]);
    assert_eq!(Vec::from_iter(status.unreachable.iter().map(|one| one.node.to_string())), ["n1"]);
}

#[test]
fn request_directs_no_probe_to_an_address_that_the_file_lacks() {
    let mut cluster = site(SERVERS);
    cluster.hosts[0].probed.clear();
    let probe: Vec<Text> = ["127.0.0.4:9100", "127.0.0.9:8080", "nonsense"].map(Text::from).into();
    assert_eq!(status_with(&mut cluster, 2, probe).unreachable, []);
    assert!(cluster.hosts[0].probed.iter().all(|(_, host, port)| *port == 8080 && host != "127.0.0.9"));
}

#[test]
fn interruption_of_ten_seconds_is_no_warning_whenever_it_begins() {
    let mut cluster = site(SERVERS);
    for _ in 0..12 {
        cluster.env.refusing = [(N4.to_owned(), 8080)].into();
        cluster.pass(seconds(10));
        cluster.env.refusing.clear();
        cluster.pass(seconds(7));
    }
    assert!(!cluster.log_since(0, 0).contains("cannot reach"));
}

#[test]
fn backend_that_is_drained_unhealthy_or_down_is_not_probed_or_reported() {
    let steps: [fn(&mut Cluster); 3] = [
        |cluster| {
            cluster.local_client(3, CLIENT + 1);
            cluster.request(3, CLIENT + 1, 1, &Request::Drain(Drain::default()));
        },
        // `keep_last` leaves both in the file.
        |cluster| _ = cluster.env.failing.insert("check-web".to_owned()),
        |cluster| kill(cluster, 3),
    ];
    for step in steps {
        let mut cluster = site(SERVERS);
        assert_eq!(block(&mut cluster, &[N4], 70), "odd backend-unreachable");

        step(&mut cluster);
        assert!(!block(&mut cluster, &[N4], 20).contains("backend"));
        assert!(!probed(&mut cluster, 60).iter().any(|target| target.contains(N4)));
    }
}

#[test]
fn partitioned_load_balancer_blames_no_backend() {
    let mut cluster = site(SERVERS);
    cluster.hosts[0].side = 1;
    assert!(!block(&mut cluster, &[N3, N4], 120).contains("backend"));
}

#[test]
fn only_backends_in_the_output_are_probed_once_a_minute() {
    let both = ["127.0.0.3:8080", "127.0.0.4:8080"];
    for (template, expected) in [
        (SERVERS, &both[..]),
        ("{% for h in services.web %}{ip: {{ h.addr }}, port: {{ h.port }}}{% endfor %} max 9100", &both),
        ("{% for h in services.web if h.name == 'n3' %}{{ h.addr }}:{{ h.port }} {% endfor %}", &both[..1]),
        ("{% for h in services.web %}{{ h.addr }}:8443 {% endfor %}", &[]),
        ("{% for h in members if h.tags.get('role') %}{{ h.addr }}:8080 {% endfor %}", &both),
    ] {
        assert_eq!(probed(&mut site(template), 55), expected, "{template}");
    }

    let mut without_key = site_with(load_balancer(SERVERS, false), 8080);
    assert_eq!(block(&mut without_key, &[N4], 70), "");
    assert!(without_key.hosts[0].probed.is_empty());
}

#[test]
fn backend_in_two_files_is_probed_and_reported_once() {
    let mut config = load_balancer(SERVERS, true);
    let file = |path| json!({"path": path, "template": "/t", "probe_backends": true});
    config["files"] = json!([file("/a"), file("/b")]);

    let mut cluster = site_with(config, 8080);
    assert_eq!(probed(&mut cluster, 55).len(), 2);
    assert_eq!(block(&mut cluster, &[N4], 70), "odd backend-unreachable");
}

#[test]
fn many_backends_are_probed_at_a_bounded_rate_and_still_reported_soon() {
    let ports = 8000..8100;
    let instance = |port| json!({"name": "web", "id": format!("w{port}"), "port": port, "check": "none"});
    let servers = json!({"services": ports.clone().map(instance).collect::<Vec<_>>()});
    let mut cluster = cluster(&[load_balancer(SERVERS, true), json!({}), servers]);
    cluster.hosts[0].ports.extend(ports.clone().map(|port| (port, "")));
    cluster.pass(seconds(70));
    assert_eq!(probed(&mut cluster, 55).len(), 100);
    let times = &cluster.hosts[0].probed;
    assert!(times.windows(2).all(|pair| pair[1].0.since(pair[0].0) >= seconds(1) / 10));

    cluster.env.dropping = ports.map(|port| (N3.to_owned(), port)).collect();
    assert!(probed(&mut cluster, 75).len() <= 8 * 75 / 3, "at most eight wait for their timeout");
    assert_eq!(codes(&mut cluster, 0), "odd backend-unreachable");
}

#[test]
fn mysql_port_is_a_warning_and_so_is_its_ban() {
    let mut cluster = site_with(load_balancer(SERVERS, true), 3306);
    assert_eq!(codes(&mut cluster, 2), "odd backend-may-ban");

    cluster.hosts[0].greeting = b"\x12\0\0\0\xff\x69\x04Host is blocked";
    cluster.pass(seconds(60));
    assert_has(&problems(&mut cluster, 2), "MySQL at 127.0.0.3:3306 refuses all clients at 127.0.0.1");

    cluster.hosts[0].greeting = b"";
    cluster.pass(seconds(60));
    assert_eq!(codes(&mut cluster, 2), "odd backend-may-ban");
}

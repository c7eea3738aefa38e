//! Backends outside the cluster: `n1` is a load balancer, and `n2` and `n3` declare them.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, cluster, codes, kill, problems, seconds, start};
use serde_json::{Value, json};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, Question, TYPE};
use std::net::{Ipv4Addr, SocketAddr};
use villein_agent::io::Input;
use villein_model::io::{Conn, Lookup, Socket};
use villein_rpc::Request;
use villein_rpc::drain::AwaitDrain;
use villein_rpc::request::DrainService;
use villein_rpc::response::Finding;

const SERVERS: &str =
    "{% for one in services.db %}{{ one.name }} {{ one.addr }}:{{ one.port }}\n{% endfor %}";
const NAME: &str = "db.example.com";
const IP: &str = "192.0.2.9";

/// The file while [`NAME`] has the address 192.0.2.7.
const RESOLVED: &str = "n2:db:192.0.2.7 192.0.2.7:5432\n";

fn load_balancer(template: &str) -> Value {
    json!({
        "files": [{"path": "/lb.cfg", "template": "/t", "reload": "reload-lb"}], "/t": template,
        "dns_addr": "127.0.0.1:7353", "dns_domain": "cluster.internal", "http_addr": "127.0.0.1:7380",
    })
}

fn declaring(address: &str) -> Value {
    json!({"services": [
        {"name": "db", "address": address, "port": 5432, "check": "check-db", "every": "1s", "failures": 1},
    ]})
}

/// Has [`NAME`] resolve to these addresses in 192.0.2.0/24, or fail without any.
fn resolve_to(cluster: &mut Cluster, last: &[u8]) {
    let found: Vec<_> = last.iter().map(|last| SocketAddr::from(([192, 0, 2, *last], 0))).collect();
    cluster.env.names.retain(|(name, _), _| !name.starts_with(NAME));
    for name in [NAME.to_owned(), format!("{NAME}.")].into_iter().filter(|_| !found.is_empty()) {
        cluster.env.names.insert((name, Lookup::Host), found.clone());
    }
}

fn site(template: &str, address: &str) -> Cluster {
    let mut cluster = cluster(&[load_balancer(template), declaring(address), declaring(address)]);
    resolve_to(&mut cluster, &[7]);
    cluster.pass(seconds(15));
    cluster
}

fn reloads(cluster: &Cluster) -> usize {
    cluster.hosts[0].ran.iter().filter(|line| *line == "reload-lb").count()
}

/// Drains the service on one host, and waits for the barrier.
fn drain(cluster: &mut Cluster, at: usize) {
    let conn = CLIENT + 1;
    cluster.local_client(at, conn);
    cluster.request(
        at,
        conn,
        1,
        &Request::DrainService(DrainService { name: "db".into(), off: false, seconds: 0, has_more: false }),
    );
    while !cluster.hosts[at].written.contains_key(&Conn::Rpc(conn)) {
        cluster.pass(seconds(1) / 10);
    }
    cluster.take(at, conn);

    let barrier = AwaitDrain { service: "db".into(), timeout: 10_000_000_000, ..AwaitDrain::default() };
    let blockers: Vec<Finding> = ask_on(cluster, (at, conn), &Request::AwaitDrain(barrier)).unwrap();
    assert_eq!(blockers, []);
}

/// The SRV records of the service, and the additional ones.
fn srv(cluster: &mut Cluster) -> Vec<String> {
    let mut query = Packet::new_query(7);
    let name = Name::new_unchecked("_db._tcp.service.cluster.internal");
    query.questions.push(Question::new(name, TYPE::SRV.into(), CLASS::IN.into(), false));
    let (from, bytes) = (SocketAddr::from(([127, 0, 0, 1], 5353)), query.build_bytes_vec().unwrap());
    cluster.give(0, Input::Datagram { socket: Socket::Dns, from, bytes: &bytes });
    cluster.pass(seconds(1) / 10);

    let answer = cluster.hosts[0].answers.pop().expect("each question is answered");
    let packet = Packet::parse(&answer).unwrap();
    let records = packet.answers.iter().chain(&packet.additional_records).map(|record| match &record.rdata {
        RData::SRV(srv) => format!("{}:{}", srv.target, srv.port),
        RData::A(a) => format!("{} is {}", record.name, Ipv4Addr::from_bits(a.address)),
        other => panic!("{other:?}"),
    });
    records.collect()
}

fn get(cluster: &mut Cluster, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    cluster.browse(0, 77, "127.0.0.1:5000", request.as_bytes());
    cluster.pass(seconds(1));
    cluster.page(0, 77)
}

#[test]
fn file_follows_the_addresses_of_a_name_but_not_their_order_or_a_failure() {
    let mut cluster = site(SERVERS, NAME);
    assert_eq!(cluster.hosts[0].file("/lb.cfg"), RESOLVED);

    resolve_to(&mut cluster, &[8, 7]);
    cluster.pass(seconds(15));
    let both = format!("{RESOLVED}n2:db:192.0.2.8 192.0.2.8:5432\n");
    assert_eq!(cluster.hosts[0].file("/lb.cfg"), both);

    let before = reloads(&cluster);
    for answer in [&[7, 8][..], &[]] {
        resolve_to(&mut cluster, answer);
        cluster.pass(seconds(40));
        assert_eq!(cluster.hosts[0].file("/lb.cfg"), both);
    }
    assert_eq!(reloads(&cluster), before);
    assert_eq!(cluster.log_since(0, 0).matches("keep its last addresses").count(), 1);
}

#[test]
fn name_that_has_never_resolved_is_left_out_and_reported_until_it_does() {
    let template = "{% for name, all in all_services.items() %}{{ name }}={{ all | length }}{% endfor %}";
    let mut cluster = cluster(&[load_balancer(template), declaring(NAME)]);
    cluster.pass(seconds(15));
    assert_eq!(cluster.hosts[0].file("/lb.cfg"), "db=0");
    assert_eq!(codes(&mut cluster, 1), "odd file-contents");
    assert_has(&problems(&mut cluster, 1), "db.example.com does not resolve");

    resolve_to(&mut cluster, &[7]);
    cluster.pass(seconds(15));
    assert_eq!(cluster.hosts[0].file("/lb.cfg"), "db=1");
    assert_eq!(codes(&mut cluster, 1), "");
}

#[test]
fn only_a_host_whose_template_needs_a_name_looks_it_up() {
    let all = "{% for one in all_instances.db %}{{ one.name }} {{ one.addr }} {{ one.health }}{% endfor %}";
    let other = "{{ services.web | length }}";
    let hosts =
        [load_balancer(SERVERS), declaring(NAME), declaring(NAME), load_balancer(all), load_balancer(other)];
    let mut cluster = cluster(&hosts);
    cluster.pass(seconds(15));

    let has_asked = |at| cluster.log_since(at, 0).contains("cannot resolve");
    assert_eq!([0, 1, 2, 3, 4].map(has_asked), [true, false, false, false, false]);
    assert_eq!(cluster.hosts[3].file("/lb.cfg"), "n2 db.example.com healthy");
}

#[test]
fn restart_without_a_resolver_keeps_the_backend() {
    for is_resolver_silent in [false, true] {
        let mut cluster = site(SERVERS, NAME);
        resolve_to(&mut cluster, &[]);
        kill(&mut cluster, 0);
        let at = start(&mut cluster, 1, &load_balancer(SERVERS), Some(0));
        cluster.hosts[at].is_answered = !is_resolver_silent;

        for _ in 0..200 {
            cluster.pass(seconds(1) / 10);
            assert_eq!(cluster.hosts[at].file("/lb.cfg"), RESOLVED);
        }
        let lookups = cluster.hosts[at].resolving.iter().filter(|(_, name, ..)| name == NAME);
        assert_eq!(lookups.count(), usize::from(is_resolver_silent));

        // The file is not merely held.
        drain(&mut cluster, 1);
        assert_eq!(cluster.hosts[at].file("/lb.cfg"), RESOLVED);
    }
}

#[test]
fn backend_of_two_hosts_is_listed_once_until_both_have_drained_it() {
    for (address, file, records) in [
        (
            IP,
            "n2 192.0.2.9:5432\n",
            ["addr-c0000209.cluster.internal:5432", "addr-c0000209.cluster.internal is 192.0.2.9"],
        ),
        (NAME, RESOLVED, ["db.example.com:5432", "db.example.com is 192.0.2.7"]),
    ] {
        let mut cluster = site(SERVERS, address);
        let before = reloads(&cluster);
        assert_eq!(srv(&mut cluster), records);

        drain(&mut cluster, 1);
        assert_eq!(cluster.hosts[0].file("/lb.cfg"), file);
        assert_eq!(reloads(&cluster), before);
        assert_eq!(srv(&mut cluster), records);

        drain(&mut cluster, 2);
        assert_eq!(cluster.hosts[0].file("/lb.cfg"), "");
        assert_eq!(srv(&mut cluster), [""; 0]);
    }
}

#[test]
fn backend_keeps_its_name_and_health_when_one_of_its_hosts_dies() {
    let mut cluster = site(SERVERS, IP);
    let before = reloads(&cluster);
    kill(&mut cluster, 1);
    cluster.pass(seconds(60));

    assert_eq!(cluster.hosts[0].file("/lb.cfg"), "n2 192.0.2.9:5432\n");
    assert_eq!(reloads(&cluster), before);
    assert!(!codes(&mut cluster, 0).contains("service"));
}

#[test]
fn own_declaration_stands_for_a_backend_in_a_template() {
    let template = "{% for one in services.db %}{{ one.name }} {{ one.host }} {{ one.dns_name }}{% endfor %}";
    let mut both = load_balancer(template);
    both["services"] = declaring(NAME)["services"].clone();
    let mut cluster = cluster(&[both.clone(), both]);
    resolve_to(&mut cluster, &[7]);
    cluster.pass(seconds(15));

    assert_eq!(cluster.hosts[1].file("/lb.cfg"), "n1:db:192.0.2.7 n2 db.example.com");
    let metrics = get(&mut cluster, "/metrics");
    assert_has(&metrics, "villein_service_instances{service_name=\"db\",service_state=\"healthy\"} 1\n");
}

#[test]
fn list_of_the_web_ui_has_an_instance_with_its_name() {
    let mut cluster = site(SERVERS, NAME);
    let list = get(&mut cluster, "/v1/services?brief=true");
    assert_eq!(list.matches(r#""address":"db.example.com","port":5432"#).count(), 2, "{list}");
}

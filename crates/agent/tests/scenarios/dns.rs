//! Agents answer DNS from their member tables.

use crate::lab::cluster::{Cluster, config_of};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, Question, RCODE, TYPE};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use villein_agent::io::Input;
use villein_agent::limits::{DNS_CONNECTIONS, DNS_IDLE, DNS_INDEX_AGE, DNS_WINDOW_BYTES};
use villein_config::Settings;
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::domain::Domain;
use villein_model::io::{ChildStatus, Conn, ConnEvent, Printed, Service, Signal, Socket};
use villein_rpc::Request;
use villein_rpc::request::Drain;

const SECOND: Duration = Duration::from_secs(1);

/// An agent that answers, and has the tag `role=web`.
fn server(name: &str, number: u8) -> Settings {
    let mut config = config_of(name, number);
    config.node.tags.insert("role".into(), "web".into());
    config.dns_zone = Domain::parse("cluster.internal").ok();
    config.node.snapshot = true;
    config
}

/// Three agents that know each other.
fn three() -> Cluster {
    let mut cluster = Cluster::new([server("alpha", 1), server("beta", 2), server("gamma", 3)]);
    cluster.join(1, 0);
    cluster.join(2, 0);
    cluster.pass(SECOND * 3);
    assert_eq!(cluster.alive(), [3, 3, 3]);
    cluster
}

fn question(name: &str) -> Vec<u8> {
    let mut packet = Packet::new_query(7);
    packet.questions.push(Question::new(Name::new_unchecked(name), TYPE::A.into(), CLASS::IN.into(), false));
    packet.build_bytes_vec().expect("a question can be written")
}

/// Outcome and addresses of an answer.
fn read(answer: &[u8]) -> (RCODE, Vec<String>) {
    let packet = Packet::parse(answer).expect("an answer can be read");
    let addresses = packet.answers.iter().map(|record| match &record.rdata {
        RData::A(a) => Ipv4Addr::from_bits(a.address).to_string(),
        other => panic!("{other:?} is no address"),
    });
    let mut addresses: Vec<String> = addresses.collect();
    addresses.sort();
    (packet.rcode(), addresses)
}

/// Asks an agent for the addresses of a name below the domain.
pub(crate) fn ask(cluster: &mut Cluster, at: usize, name: &str) -> (RCODE, Vec<String>) {
    let from = SocketAddr::from(([127, 0, 0, 1], 5353));
    let bytes = question(&format!("{name}.cluster.internal"));
    cluster.give(at, Input::Datagram { socket: Socket::Dns, from, bytes: &bytes });
    read(&cluster.hosts[at].answers.pop().expect("each question is answered"))
}

fn found(last: &[u8]) -> (RCODE, Vec<String>) {
    (RCODE::NoError, last.iter().map(|last| format!("127.0.0.{last}")).collect())
}

#[test]
fn names_follow_the_members() {
    let mut cluster = three();
    assert_eq!(ask(&mut cluster, 0, "beta"), found(&[2]));
    assert_eq!(ask(&mut cluster, 0, "web.role"), found(&[1, 2, 3]));
    cluster.client(2, 7);
    cluster.request(2, 7, 1, &Request::Drain(Drain { off: false, seconds: 600 }));
    cluster.pass(SECOND * 2);
    assert_eq!(ask(&mut cluster, 0, "web.role"), found(&[1, 2]), "a drained host gets no work");
    assert_eq!(ask(&mut cluster, 0, "gamma"), found(&[3]), "and is still found");
    cluster.give(1, Input::Signal(Signal::Interrupt));
    cluster.pass(SECOND * 2);
    assert_eq!(ask(&mut cluster, 0, "web.role"), found(&[1]));
    assert_eq!(ask(&mut cluster, 0, "beta"), (RCODE::NameError, Vec::new()));
}

#[test]
fn equally_near_hosts_take_turns_however_rarely_a_client_asks() {
    let mut cluster = three();
    let (from, bytes) = (SocketAddr::from(([127, 0, 0, 1], 5353)), question("web.role.cluster.internal"));
    let mut firsts = BTreeSet::new();
    for _ in 0..20 {
        // Each question finds new distances.
        cluster.pass(DNS_INDEX_AGE);
        cluster.give(0, Input::Datagram { socket: Socket::Dns, from, bytes: &bytes });
        let answer = cluster.hosts[0].answers.pop().expect("each question is answered");
        assert_eq!(read(&answer), found(&[1, 2, 3]));
        firsts.insert(format!("{:?}", Packet::parse(&answer).expect("it can be read").answers[0].rdata));
    }
    assert_eq!(firsts.len(), 3, "{firsts:?}");
}

#[test]
fn only_a_client_on_the_same_host_gets_a_large_datagram() {
    // Each SRV record repeats the domain.
    let domain = ["x".repeat(60), "y".repeat(60)].join(".");
    let mut cluster = Cluster::new((1..=9).map(|number| {
        let mut config =
            Settings { dns_zone: Domain::parse(&domain).ok(), ..server(&format!("web{number}"), number) };
        config.node.tags.insert("port".into(), "80".into());
        config
    }));
    (1..9).for_each(|at| cluster.join(at, 0));
    cluster.pass(SECOND * 5);
    let mut bytes = question(&format!("web.role.{domain}"));
    // The type SRV, and an OPT record that offers 4096 bytes.
    bytes.splice(bytes.len() - 4.., *b"\0\x21\0\x01\0\0\x29\x10\0\0\0\0\0\0\0");
    bytes[11] = 1;
    for (from, is_local) in [("127.0.0.53:9", true), ("[::ffff:127.0.0.1]:9", true), ("10.0.0.7:9", false)] {
        let from = from.parse().expect("it is an address");
        cluster.give(0, Input::Datagram { socket: Socket::Dns, from, bytes: &bytes });
        let answer = cluster.hosts[0].answers.pop().expect("each question is answered");
        let records = Packet::parse(&answer).expect("it can be read").answers.len();
        assert_eq!([records == 9, answer.len() > 1232], [is_local; 2], "{from}");
    }
}

#[test]
fn a_stale_member_list_sends_resolvers_elsewhere() {
    let unsure = (RCODE::ServerFailure, Vec::new());
    let mut config = server("delta", 4);
    config.retry_join = vec!["127.0.0.9".to_owned()];
    let mut cluster = three();
    let at = cluster.start(config, Snapshot::default());
    cluster.pass(SECOND * 4);
    assert_eq!(ask(&mut cluster, at, "delta"), unsure, "it has not reached its cluster yet");
    cluster.join(at, 0);
    cluster.pass(SECOND);
    assert_eq!(ask(&mut cluster, at, "web.role"), found(&[1, 2, 3, 4]));
    cluster.hosts[at].side = 1;
    let mut outcomes = Vec::new();
    for _ in 0..60 {
        cluster.pass(SECOND);
        outcomes.push(ask(&mut cluster, at, "web.role"));
    }
    assert_eq!(outcomes.last(), Some(&unsure), "it is cut off");
    outcomes.dedup();
    assert_eq!(outcomes, [found(&[1, 2, 3, 4]), unsure], "it never takes the others for gone");
}

#[test]
fn a_member_that_died_during_a_restart_takes_no_names_away() {
    let mut cluster = three();
    cluster.pass(SECOND * 2);
    let snapshot = cluster.hosts[0].snapshot.bytes().to_vec();
    (cluster.hosts[0].exit, cluster.hosts[2].exit) = (Some(1), Some(1));
    cluster.pass(SECOND * 10);
    let at = cluster.start(server("alpha", 1), Snapshot::parse(&snapshot, false));
    cluster.pass(SECOND * 2);
    assert_eq!(cluster.hosts[at].agent.node().awaited(), 1);
    assert_eq!(ask(&mut cluster, at, "beta"), found(&[2]));
}

/// Lets a resolver send these bytes on a connection.
fn send(cluster: &mut Cluster, conn: u64, bytes: &[u8]) {
    cluster.give(0, Input::Conn { conn: Conn::Dns(conn), event: ConnEvent::Data(bytes) });
}

fn connect(cluster: &mut Cluster, conn: u64) {
    let from = SocketAddr::from(([127, 0, 0, 1], 5353));
    cluster.give(0, Input::Conn { conn: Conn::Dns(conn), event: ConnEvent::Accepted { from } });
}

fn framed(name: &str) -> Vec<u8> {
    let question = question(name);
    [&(question.len() as u16).to_be_bytes()[..], &question].concat()
}

/// Answers on a connection since the last call.
fn answers(cluster: &mut Cluster, conn: u64) -> Vec<(RCODE, Vec<String>)> {
    let written = cluster.hosts[0].written.remove(&Conn::Dns(conn)).unwrap_or_default();
    let (mut rest, mut answers) = (&written[..], Vec::new());
    while let Some((length, after)) = rest.split_first_chunk::<2>() {
        let (answer, after) = after.split_at(usize::from(u16::from_be_bytes(*length)));
        answers.push(read(answer));
        rest = after;
    }
    answers
}

#[test]
fn queries_may_be_pipelined_on_a_connection() {
    let mut cluster = three();
    connect(&mut cluster, 5);
    let both = [framed("beta.cluster.internal"), framed("gamma.cluster.internal")].concat();
    for byte in &both {
        send(&mut cluster, 5, &[*byte]);
    }
    assert_eq!(answers(&mut cluster, 5), [found(&[2]), found(&[3])]);
    // Many more answers than the resolver may leave unread.
    let count = 4 * DNS_WINDOW_BYTES / both.len();
    send(&mut cluster, 5, &both.repeat(count));
    cluster.give(0, Input::Conn { conn: Conn::Dns(5), event: ConnEvent::End });
    assert_eq!(answers(&mut cluster, 5).len(), 2 * count);
    assert_eq!(cluster.hosts[0].closed, [5], "who asks no more gets all answers first");
    connect(&mut cluster, 6);
    send(&mut cluster, 6, b"\0\x01?");
    assert_eq!(cluster.hosts[0].closed, [5, 6], "this is no resolver");
}

#[test]
fn idle_connections_are_evicted() {
    let mut cluster = three();
    let count = DNS_CONNECTIONS as u64;
    (0..count).for_each(|conn| connect(&mut cluster, conn));
    cluster.pass(SECOND);
    send(&mut cluster, 0, &framed("beta.cluster.internal"));
    connect(&mut cluster, count);
    assert_eq!(cluster.hosts[0].closed, [1], "this one has been silent for the longest time");
    cluster.pass(DNS_IDLE);
    assert_eq!(cluster.hosts[0].closed.len() as u64, count + 1);
}

/// An agent that has just started and cannot reach its cluster, with two queries for `beta`: a datagram, and one on the
/// connection 5. The second agent is `beta`.
fn asked_too_early() -> Cluster {
    let config = Settings { retry_join: vec!["127.0.0.9".to_owned()], ..server("alpha", 1) };
    let mut cluster = Cluster::new([config, server("beta", 2)]);
    send_query(&mut cluster, "beta.cluster.internal");
    connect(&mut cluster, 5);
    send(&mut cluster, 5, &framed("beta.cluster.internal"));
    cluster.pass(SECOND);
    assert_eq!(all_answers(&mut cluster), []);
    cluster
}

fn send_query(cluster: &mut Cluster, name: &str) {
    let from = SocketAddr::from(([127, 0, 0, 1], 5353));
    cluster.give(0, Input::Datagram { socket: Socket::Dns, from, bytes: &question(name) });
}

/// Answers in datagrams, and then those on the connection 5, since the last call.
fn all_answers(cluster: &mut Cluster) -> Vec<(RCODE, Vec<String>)> {
    let datagrams = std::mem::take(&mut cluster.hosts[0].answers);
    datagrams.iter().map(|answer| read(answer)).chain(answers(cluster, 5)).collect()
}

#[test]
fn early_queries_wait_for_the_members() {
    let mut cluster = asked_too_early();
    send_query(&mut cluster, "example.com");
    assert_eq!(all_answers(&mut cluster), [(RCODE::Refused, Vec::new())], "this answer is known");
    cluster.join(0, 1);
    cluster.pass(SECOND / 10);
    assert_eq!(all_answers(&mut cluster), [found(&[2]), found(&[2])]);
}

#[test]
fn early_queries_wait_within_limits() {
    let unsure = |count| vec![(RCODE::ServerFailure, Vec::new()); count];
    let mut cluster = asked_too_early();
    (0..1024).for_each(|_| send_query(&mut cluster, "beta.cluster.internal"));
    assert_eq!(all_answers(&mut cluster), unsure(1), "the last one finds no room");
    cluster.pass(SECOND * 2);
    assert_eq!(all_answers(&mut cluster), []);
    cluster.pass(SECOND);
    assert_eq!(all_answers(&mut cluster), unsure(1025));
}

#[test]
fn an_agent_that_stops_answers_the_queries_that_wait() {
    let mut cluster = asked_too_early();
    cluster.give(0, Input::Signal(Signal::Terminate));
    assert_eq!(all_answers(&mut cluster), vec![(RCODE::ServerFailure, Vec::new()); 2]);
}

#[test]
fn an_agent_that_restarts_keeps_its_host_in_its_answers_until_it_exits() {
    let mut config = server("alpha", 1);
    config.process_env.service = Some(Service { unit: "villein.service".to_owned(), is_of_user: false });
    let mut cluster = Cluster::new([config, server("beta", 2)]);
    cluster.join(1, 0);
    cluster.pass(SECOND * 3);
    cluster.give(0, Input::Signal(Signal::Interrupt));
    let (id, _) = cluster.hosts[0].programs.pop().expect("systemd is asked");
    let output = Printed { last: b"1 villein.service restart running", ..Printed::default() };
    let status = ChildStatus::Exited(0);
    cluster.give(0, Input::ProgramEnded { id, status, output, errors: Printed::default() });
    let mut asked = 0;
    while cluster.hosts[0].exit.is_none() {
        assert_eq!(ask(&mut cluster, 0, "web.role"), found(&[1, 2]));
        cluster.pass(SECOND / 20);
        asked += 1;
    }
    assert!(asked > 2, "the leave outlasts an index");
}

#[test]
fn external_name_is_followed_by_its_addresses_and_no_other_name_is_resolved() {
    let config = serde_json::json!({
        "node_name": "n1", "dns_addr": "127.0.0.1:7353", "dns_domain": "cluster.internal",
        "services": [{"name": "db", "address": "db.example.com", "port": 5432, "check": "none"}],
    });
    let mut cluster = Cluster::default();
    let at = cluster.add_configured(1, &config, None);
    cluster.begin(at);
    cluster.pass(SECOND * 3);
    cluster.hosts[at].is_answered = false;
    let from = SocketAddr::from(([127, 0, 0, 1], 5353));
    for name in ["db.example.com", "db.service.cluster.internal"] {
        cluster.hosts[at].answers.clear();
        cluster.give(at, Input::Datagram { socket: Socket::Dns, from, bytes: &question(name) });
    }

    let [(id, name, ..)] = &cluster.hosts[at].resolving[..] else {
        panic!("{:?}", cluster.hosts[at].resolving)
    };
    assert_eq!((&**name, cluster.hosts[at].answers.len()), ("db.example.com.", 0));
    let found = vec![SocketAddr::from(([192, 0, 2, 7], 0))];
    cluster.give(at, Input::Resolved { id: *id, result: Ok(found.into()) });

    let answer = cluster.hosts[at].answers.pop().expect("the query is answered");
    let records = Packet::parse(&answer).expect("an answer can be read").answers;
    let [alias, address] = &records[..] else { panic!("{records:?}") };
    assert!(matches!(alias.rdata, RData::CNAME(_)), "{alias:?}");
    assert_eq!(address.name.to_string(), "db.example.com");
    assert_eq!(address.rdata, RData::A(Ipv4Addr::new(192, 0, 2, 7).into()));
}

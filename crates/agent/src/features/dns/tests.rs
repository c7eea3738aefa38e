//! Answers, read by a library of others.

use super::answer::Zone;
use super::index::Index;
use super::index::tests::{index, member};
use super::message::{DATAGRAM, Question, Transport, kind};
use super::rotation::Turn;
use super::targets::Targets;
use proptest::prelude::*;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};
use std::net::IpAddr;
use villein_core::member::{Member, WireAddr};
use villein_model::domain::Domain;

fn zone() -> Zone {
    Zone::new(&Domain::parse("cluster.internal").expect("it is one"), "dc1", b"db1.example")
}

/// Two web servers, a database whose name has dots, and a drained host.
fn cluster() -> Index {
    let v6 = WireAddr::from_ip("fd00::7".parse().expect("an address"));
    index([
        member(b"web2", 2, &[("role", "web"), ("port", "8080")]),
        member(b"Web1", 1, &[("role", "web"), ("port", "none"), ("site", "")]),
        Member { addr: v6, ..member(b"db1.example", 0, &[("role", "db"), ("port", "5432")]) },
        member(b"web3", 3, &[("role", "web"), ("port", "8080"), ("villein_out", "drained")]),
    ])
}

/// A message that asks for a name, whose labels are separated by dots.
fn asked(name: &str, kind: u16, edns: Option<u16>) -> Vec<u8> {
    let mut message = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0".to_vec();
    for label in name.split('.').filter(|label| !label.is_empty()) {
        message.push(label.len() as u8);
        message.extend_from_slice(label.as_bytes());
    }
    message.push(0);
    message.extend([kind, 1].map(u16::to_be_bytes).concat());
    if let Some(size) = edns {
        message[11] = 1;
        // With the flag of DNSSEC.
        message.extend([&[0, 0, 41][..], &size.to_be_bytes(), &[0, 0, 0x80, 0, 0, 0]].concat());
    }
    message
}

fn answer_to(message: &[u8], index: Option<&mut Index>) -> Vec<u8> {
    answer_by(Transport::Datagram, message, index).0
}

/// The answer, and whether all its records fit.
fn answer_by(transport: Transport, message: &[u8], index: Option<&mut Index>) -> (Vec<u8>, bool) {
    let (question, mut bytes) = (Question::read(message).expect("it is a question"), b"stale".to_vec());
    let is_whole =
        zone().answer(&question, index, &mut Targets::default(), (transport, Turn::default()), &mut bytes);
    (bytes, is_whole)
}

fn shown(record: &ResourceRecord<'_>) -> String {
    let data = match &record.rdata {
        RData::A(a) => format!("A {}", IpAddr::from(a.address.to_be_bytes())),
        RData::AAAA(aaaa) => format!("AAAA {}", IpAddr::from(aaaa.address.to_be_bytes())),
        RData::SRV(srv) => format!("SRV {} {}", srv.port, srv.target),
        RData::PTR(ptr) => format!("PTR {}", ptr.0),
        RData::NS(ns) => format!("NS {}", ns.0),
        RData::SOA(soa) => format!("SOA {} {}", soa.mname, soa.minimum),
        RData::TXT(txt) => {
            let strings = txt.iter_raw().map(|(name, value)| {
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                format!("{}={}", text(name), text(value.unwrap_or(b"?")))
            });
            format!("TXT {}", strings.collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    };
    assert_eq!((record.ttl, record.class), (1, CLASS::IN));
    format!("{} {data}", record.name)
}

/// Outcome of a question and the records of each section.
fn resolved(name: &str, kind: u16, index: Option<&mut Index>) -> String {
    let bytes = answer_to(&asked(name, kind, None), index);
    let packet = Packet::parse(&bytes).expect("an answer can be read");
    assert!(packet.has_flags(PacketFlag::RESPONSE | PacketFlag::RECURSION_DESIRED) && packet.id() == 0x1234);
    assert_eq!(packet.questions[0].qname.to_string(), name, "the question is repeated as it was");
    let sections = [&packet.answers, &packet.name_servers, &packet.additional_records];
    let sections = sections.map(|records| records.iter().map(shown).collect::<Vec<_>>().join(", "));
    format!("{:?}: {}", packet.rcode(), sections.join(" | "))
}

const SOA: &str = "cluster.internal SOA db1.cluster.internal 1";

#[test]
fn each_name_and_record_type_gets_its_answer() {
    let mut index = cluster();
    let empty = format!("NoError:  | {SOA} | ");
    let unknown = format!("NameError:  | {SOA} | ");
    let cases = [
        ("web1.cluster.internal", kind::A, "NoError: web1.cluster.internal A 10.0.0.1 |  | "),
        ("WEB1.Cluster.INTERNAL", kind::A, "NoError: WEB1.Cluster.INTERNAL A 10.0.0.1 |  | "),
        ("web1.cluster.internal", kind::AAAA, &empty),
        ("db1.cluster.internal", kind::AAAA, "NoError: db1.cluster.internal AAAA fd00::7 |  | "),
        ("db1.cluster.internal", kind::ANY, "NoError: db1.cluster.internal AAAA fd00::7 |  | "),
        (
            "web1.cluster.internal",
            kind::TXT,
            "NoError: web1.cluster.internal TXT port=none role=web site= |  | ",
        ),
        ("web3.cluster.internal", kind::A, "NoError: web3.cluster.internal A 10.0.0.3 |  | "),
        ("web9.cluster.internal", kind::A, &unknown),
        ("Web1.NODE.cluster.internal", kind::A, "NoError: Web1.NODE.cluster.internal A 10.0.0.1 |  | "),
        (
            "web2.node.cluster.internal",
            kind::TXT,
            "NoError: web2.node.cluster.internal TXT port=8080 role=web |  | ",
        ),
        ("example.node.cluster.internal", kind::A, &empty),
        // Nobody has this name, but there are names below it.
        ("role.cluster.internal", kind::A, &empty),
        (
            "web.role.cluster.internal",
            kind::A,
            "NoError: web.role.cluster.internal A 10.0.0.2, web.role.cluster.internal A 10.0.0.1 |  | ",
        ),
        ("web.role.cluster.internal", kind::AAAA, &empty),
        ("web.role.cluster.internal", kind::TXT, &empty),
        ("mail.role.cluster.internal", kind::A, &unknown),
        ("example.db1.cluster.internal", kind::AAAA, &unknown),
        ("a.web.role.cluster.internal", kind::A, &unknown),
        (
            "web.role.cluster.internal",
            kind::SRV,
            "NoError: web.role.cluster.internal SRV 8080 web2.cluster.internal |  | web2.cluster.internal A 10.0.0.2",
        ),
        (
            "db1.cluster.internal",
            kind::SRV,
            "NoError: db1.cluster.internal SRV 5432 db1.cluster.internal |  | db1.cluster.internal AAAA fd00::7",
        ),
        ("web1.cluster.internal", kind::SRV, &empty),
        (
            "1.0.0.10.in-addr.arpa",
            kind::PTR,
            "NoError: 1.0.0.10.in-addr.arpa PTR Web1.cluster.internal |  | ",
        ),
        ("1.0.0.10.in-addr.arpa", kind::A, "NoError:  | 1.0.0.10.in-addr.arpa SOA db1.cluster.internal 1 | "),
        ("01.0.0.10.in-addr.arpa", kind::PTR, "Refused:  |  | "),
        ("9.0.0.10.in-addr.arpa", kind::PTR, "Refused:  |  | "),
        ("10.in-addr.arpa", kind::SOA, "Refused:  |  | "),
        ("example.org", kind::A, "Refused:  |  | "),
        ("internal", kind::A, "Refused:  |  | "),
        ("", kind::NS, "Refused:  |  | "),
        ("cluster.internal", kind::SOA, &format!("NoError: {SOA} |  | ")),
        ("cluster.internal", kind::A, &empty),
        ("cluster.internal", kind::AXFR, "Refused:  |  | "),
        (
            "cluster.internal",
            kind::NS,
            "NoError: cluster.internal NS db1.cluster.internal |  | db1.cluster.internal AAAA fd00::7",
        ),
    ];
    for (name, kind, wanted) in cases {
        assert_eq!(resolved(name, kind, Some(&mut index)), wanted, "{name} {kind}");
    }
    let v6 = format!("7{}.0.0.d.f.ip6.arpa", ".0".repeat(27));
    assert_eq!(
        resolved(&v6, kind::PTR, Some(&mut index)),
        format!("NoError: {v6} PTR db1.cluster.internal |  | ")
    );
}

#[test]
fn missing_index_answers_servfail() {
    for (name, wanted) in [
        ("web1.cluster.internal", "ServerFailure:  |  | "),
        ("web.role.cluster.internal", "ServerFailure:  |  | "),
        ("1.0.0.10.in-addr.arpa", "ServerFailure:  |  | "),
        ("example.org", "Refused:  |  | "),
        ("cluster.internal", &format!("NoError: {SOA} |  | ")),
    ] {
        assert_eq!(resolved(name, kind::SOA, None), wanted, "{name}");
    }
}

/// This many members with `role=web` and a port.
fn servers(count: u16) -> Index {
    index((0..count).map(|number| {
        let addr = WireAddr::from_ip(IpAddr::from([10, 1, (number >> 8) as u8, number as u8]));
        Member { addr, ..member(format!("n{number}").as_bytes(), 0, &[("role", "web"), ("port", "80")]) }
    }))
}

#[test]
fn oversized_answer_is_truncated_to_the_nearest_hosts() {
    let mut index = servers(600);
    for (edns, most) in [(None, 512), (Some(100), 512), (Some(900), 900), (Some(4096), usize::from(DATAGRAM))]
    {
        for kind in [kind::A, kind::SRV] {
            let bytes = answer_to(&asked("web.role.cluster.internal", kind, edns), Some(&mut index));
            let packet = Packet::parse(&bytes).expect("an answer can be read");
            assert!(bytes.len() <= most && bytes.len() + 64 > most, "{} of {most}", bytes.len());
            assert!(packet.has_flags(PacketFlag::TRUNCATION));
            assert_eq!(packet.opt().map(|opt| opt.udp_packet_size), edns.map(|_| DATAGRAM));
            let first = shown(&packet.answers[0]);
            assert!(
                first.ends_with("A 10.1.0.0") || first.ends_with("SRV 80 n0.cluster.internal"),
                "{first}"
            );
        }
    }
}

#[test]
fn srv_answer_fills_the_transport_limit() {
    for (count, transport, edns, most, fits) in [
        (600, Transport::Stream, None, 65_535, true),
        (2000, Transport::Stream, None, 65_535, false),
        (100, Transport::LocalDatagram, Some(8192), 8192, true),
        (100, Transport::LocalDatagram, None, 512, false),
        (600, Transport::LocalDatagram, Some(8192), 8192, false),
        (2000, Transport::LocalDatagram, Some(u16::MAX), 65_507, false),
    ] {
        let question = asked("web.role.cluster.internal", kind::SRV, edns);
        let (bytes, is_whole) = answer_by(transport, &question, Some(&mut servers(count)));
        let packet = Packet::parse(&bytes).expect("an answer can be read");
        assert!(is_whole == fits && bytes.len() <= most, "{count} {transport:?}");
        assert_eq!(packet.has_flags(PacketFlag::TRUNCATION), !fits && transport != Transport::Stream);
        if fits {
            assert_eq!([packet.answers.len(), packet.additional_records.len()], [usize::from(count); 2]);
        } else {
            assert!(bytes.len() + 64 > most, "{} of {most}", bytes.len());
        }
    }
}

#[test]
fn malformed_query_gets_an_error_code_or_no_answer() {
    let mut index = cluster();
    let mut outcome = |message: &[u8]| {
        Question::read(message)?;
        let bytes = answer_to(message, Some(&mut index));
        Some(u16::from_be_bytes([bytes[2], bytes[3]]) & 0xf)
    };
    let good = asked("web1.cluster.internal", kind::A, Some(1232));
    let changed = |at: usize, byte: u8| {
        let mut message = good.clone();
        message[at] = byte;
        message
    };
    assert_eq!(outcome(&good), Some(0));
    assert_eq!(outcome(&good[..11]), None);
    assert_eq!(outcome(&changed(2, 0x80)), None, "an answer gets none");
    assert_eq!(outcome(&changed(2, 0x28)), Some(4), "an update");
    assert_eq!(outcome(&changed(5, 2)), Some(1), "two questions");
    assert_eq!(outcome(&changed(12, 0xc0)), Some(1), "a pointer");
    assert_eq!(outcome(&good[..good.len() - 1]), Some(1), "half a record");
    let mut class = asked("web1.cluster.internal", kind::A, None);
    *class.last_mut().expect("it is not empty") = 3;
    assert_eq!(outcome(&class), Some(5));
    let unsupported = answer_to(&changed(2, 0x28), Some(&mut index));
    assert_eq!(unsupported[10..15], [0, 1, 0, 0, 41], "it has an OPT record, as its query has");
    // The upper bits of "unknown version" are in the OPT record.
    let version = good.len() - 5;
    let resolved = answer_to(&changed(version, 1), Some(&mut index));
    assert_eq!(
        (resolved[3] & 0xf, &resolved[resolved.len() - 11..]),
        (0, &b"\0\0\x29\x04\xd0\x01\0\x80\0\0\0"[..])
    );
    let resolved = answer_to(&changed(version + 1, 0xff), Some(&mut index));
    assert_eq!(resolved[resolved.len() - 4..], [0x80, 0, 0, 0], "of the flags only DNSSEC OK comes back");
}

/// Types that the library does not know are asked for by programs such as `ssh`.
#[test]
fn absent_record_type_is_not_an_error() {
    const SSHFP: u16 = 44;
    let bytes = answer_to(&asked("web1.cluster.internal", SSHFP, None), Some(&mut cluster()));
    assert_eq!((bytes[3] & 0xf, bytes[7], bytes[9]), (0, 0, 1), "no answer, and the start of the domain");
}

fn any_member() -> impl Strategy<Value = Member> {
    let name = prop_oneof![
        proptest::collection::vec(any::<u8>(), 0..80),
        "[a-cA-C.]{1,3}".prop_map(String::into_bytes)
    ];
    let tag = ("(role|port|.{0,70})", "([a-c]|[0-9]{1,6}|.{0,300})");
    (name, any::<[u8; 16]>(), any::<bool>(), proptest::collection::vec(tag, 0..4)).prop_map(
        |(name, ip, is_short, tags)| {
            let ip = if is_short { IpAddr::from([10, 0, 0, ip[0] & 3]) } else { IpAddr::from(ip) };
            let tags: Vec<(&str, &str)> = tags.iter().map(|(name, value)| (&**name, &**value)).collect();
            Member { addr: WireAddr::from_ip(ip), ..member(&name, 0, &tags) }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Every answer can be read, and no label ends another name, for any names and tags of members.
    #[test]
    fn every_answer_parses(
        members in proptest::collection::vec(any_member(), 0..12),
        name in "([a-c]|role|port|[ -~]{1,9})(\\.(role|port|node|service|dc1|[a-c])){0,3}",
        edns in proptest::option::of(any::<u16>()),
    ) {
        let mut index = index(members);
        for kind in [kind::A, kind::AAAA, kind::TXT, kind::SRV, kind::PTR, kind::ANY] {
            let message = asked(&format!("{name}.cluster.internal"), kind, edns);
            let bytes = answer_to(&message, Some(&mut index));
            let packet = Packet::parse(&bytes).expect("an answer can be read");
            prop_assert!(bytes.len() <= usize::from(DATAGRAM));
            prop_assert!(matches!(packet.rcode(), RCODE::NoError | RCODE::NameError));
            let is_wanted = |record: &ResourceRecord<'_>| {
                kind == kind::ANY || QTYPE::from(record.rdata.type_code()) == TYPE::from(kind).into()
            };
            prop_assert!(packet.answers.iter().all(is_wanted));
            let is_empty = packet.answers.is_empty() && !packet.has_flags(PacketFlag::TRUNCATION);
            prop_assert_eq!(packet.name_servers.len(), usize::from(is_empty));
        }
    }

    /// No bytes are too strange, and an answer is never longer than a resolver takes.
    #[test]
    fn arbitrary_bytes_never_panic(
        start in 0..48_usize,
        bytes in proptest::collection::vec(any::<u8>(), 0..64),
        transport in prop_oneof![Just(Transport::Datagram), Just(Transport::LocalDatagram), Just(Transport::Stream)],
    ) {
        let good = asked("web.role.cluster.internal", kind::SRV, Some(1232));
        let message = [&good[..start.min(good.len())], &bytes].concat();
        if let Some(question) = Question::read(&message) {
            let answer = answer_by(transport, &message, Some(&mut cluster())).0;
            prop_assert!(answer.len() <= question.limit(transport) && answer[..2] == message[..2]);
            prop_assert!(Question::read(&answer).is_none(), "nobody answers an answer");
        }
    }
}

#[test]
fn an_idle_connection_is_closed_at_the_deadline() {
    use super::{Dns, Input};
    use crate::cx::testing::TestCx;
    use villein_config::testing::config;
    use villein_model::io::ConnEvent;

    let mut test = TestCx::new(config());
    let mut dns = Dns::new(&test.settings, test.clock.now);
    let event = ConnEvent::Accepted { from: ([127, 0, 0, 1], 40_000).into() };
    dns.handle(Input::Conn { conn: 1, event, is_complete: true }, &mut test.cx());
    assert_eq!(dns.report().connections, 1);
    test.clock.now = dns.deadline().expect("the connection has a deadline");
    dns.handle(Input::Tick, &mut test.cx());
    assert_eq!((dns.report().connections, dns.deadline()), (0, None));
}

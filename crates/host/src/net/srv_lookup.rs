//! Looks up the hosts that offer a service: SRV records (RFC 2782), from the system's name servers.
//!
//! The system's resolver, which is used for all other names, cannot look up such records. So the query is sent from
//! here: over UDP, and over TCP if the answer does not fit, to one server after the other as in resolv.conf(5). The
//! hosts in the answer are names again, which the caller looks up. The static binary asks for [addresses] here too.
//!
//! Invariant: a lookup takes no longer than [`limits::SERVICE_LOOKUP`], whatever the servers do, and only an answer to
//! the query that was sent is used.

use crate::fs::files;
use crate::limits;
use crate::os::machine::host_name;
use simple_dns::rdata::{RData, SRV};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, ResourceRecord, TYPE, header_buffer,
};
use std::cmp::Reverse;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};
use villein_rpc::system::{literal, os_words};

/// File that lists the system's name servers.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Port of name servers.
const DOMAIN: u16 = 53;

/// Name servers, and the rules for completing relative names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Servers {
    addrs: Vec<SocketAddr>,
    /// Domains that are appended to a name. A name with fewer than `dots` dots is tried with them first.
    search: Vec<String>,
    dots: usize,
}

impl Servers {
    /// Reads the current name servers of the system.
    pub(crate) fn of_system() -> Servers {
        // Without the file there is a name server on this machine, or none at all.
        let text = files::read(Path::new(RESOLV_CONF)).ok().flatten().unwrap_or_default();
        Servers::parse(&String::from_utf8_lossy(&text), &host_name())
    }

    /// Parses the text of resolv.conf(5). Its options for timeouts and attempts are ignored, because both are limited
    /// here. If it names no search domain, the domain of `host` is one.
    fn parse(text: &str, host: &str) -> Servers {
        let search = host.split_once('.').map(|(_, domain)| domain.to_owned()).into_iter().collect();
        let mut servers = Servers { addrs: Vec::new(), search, dots: 1 };
        for line in text.lines() {
            let mut words = line.split_ascii_whitespace();
            match words.next() {
                Some("nameserver") => {
                    servers.addrs.extend(words.next().and_then(|word| literal(word, DOMAIN)));
                }
                // The last of these lines counts.
                Some("search" | "domain") => servers.search = words.map(str::to_owned).collect(),
                Some("options") => {
                    let dots = words.find_map(|word| word.strip_prefix("ndots:")?.parse().ok());
                    servers.dots = dots.unwrap_or(servers.dots);
                }
                _ => {}
            }
        }
        if servers.addrs.is_empty() {
            servers.addrs.push(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), DOMAIN));
        }
        servers.addrs.truncate(limits::NAME_SERVERS);
        servers.search.truncate(limits::SEARCH_DOMAINS);
        servers
    }

    /// Full names that `name` may stand for, in the order in which they are tried.
    fn search_names(&self, name: &str) -> Vec<String> {
        if let Some(absolute) = name.strip_suffix('.') {
            return vec![absolute.to_owned()];
        }
        let completed = self.search.iter().map(|domain| format!("{name}.{}", domain.trim_end_matches('.')));
        let mut meanings: Vec<String> = completed.collect();
        let is_long = name.bytes().filter(|byte| *byte == b'.').count() >= self.dots;
        meanings.insert(if is_long { 0 } else { meanings.len() }, name.to_owned());
        meanings
    }
}

/// Host that offers a service, and the port of the service there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Provider {
    /// Name of the host.
    pub(crate) host: String,
    /// Port; 0 if the record has none.
    pub(crate) port: u16,
}

/// Returns the hosts of a service, ordered by priority and weight, never an empty list. `Err` is for instance
/// `lookup NAME: no such host`. May take long.
pub(crate) fn providers(name: &str, servers: &Servers) -> Result<Vec<Provider>, String> {
    search(name, servers, |meaning, until| ask_all(meaning, &PROVIDERS, servers, until))
}

/// Returns the addresses of a host in the same way, those of IPv4 first.
pub(crate) fn addresses(name: &str, servers: &Servers) -> Result<Vec<IpAddr>, String> {
    search(name, servers, |meaning, until| {
        let of = |kind, until| ask_all(meaning, &RecordType { kind, take: addresses_in }, servers, until);
        // Some servers fail for the family that a name lacks.
        match (of(TYPE::A, share(until, 2)), of(TYPE::AAAA, until)) {
            (Ok(v4), Ok(v6)) => Ok([v4, v6].concat()),
            (Ok(found), Err(_)) | (Err(_), Ok(found)) if !found.is_empty() => Ok(found),
            (Err(failure), _) | (_, Err(failure)) => Err(failure),
        }
    })
}

/// A kind of record, and how the answers become a result.
struct RecordType<T> {
    kind: TYPE,
    take: fn(Vec<ResourceRecord<'_>>) -> Vec<T>,
}

const PROVIDERS: RecordType<Provider> = RecordType { kind: TYPE::SRV, take: providers_in };

/// Asks about each full name that `name` may stand for, until there is a result.
fn search<T>(
    name: &str,
    servers: &Servers,
    ask: impl Fn(&Name<'_>, Instant) -> Result<Vec<T>, (SocketAddr, io::Error)>,
) -> Result<Vec<T>, String> {
    let deadline = Instant::now() + limits::SERVICE_LOOKUP;
    let meanings = servers.search_names(name);
    let mut failure = None;
    for (at, meaning) in meanings.iter().enumerate() {
        let Ok(meaning) = Name::new(meaning) else { continue };
        // A name for which no server answers must leave time for the others.
        match ask(&meaning, share(deadline, meanings.len() - at)) {
            Ok(found) if !found.is_empty() => return Ok(found),
            Ok(_) => {}
            // If the servers fail for one domain, the next domain may still have the service.
            Err(why) => failure = failure.or(Some(why)),
        }
    }
    let Some((server, error)) = failure else { return Err(format!("lookup {name}: no such host")) };
    let why = match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => "i/o timeout".to_owned(),
        _ => os_words(&error),
    };
    Err(format!("lookup {name} on {server}: {why}"))
}

/// Deadline for the first of several attempts, so that each has the same part of the time until `deadline`.
fn share(deadline: Instant, attempts: usize) -> Instant {
    let now = Instant::now();
    let parts = u32::try_from(attempts).unwrap_or(u32::MAX).max(1);
    now + deadline.saturating_duration_since(now) / parts
}

/// Asks the servers until one of them answers; the answer may be an empty list. `Err` is the last failure.
fn ask_all<T>(
    name: &Name<'_>,
    wanted: &RecordType<T>,
    servers: &Servers,
    deadline: Instant,
) -> Result<Vec<T>, (SocketAddr, io::Error)> {
    let mut failure = None;
    let tries = (0..limits::SERVICE_TRIES).flat_map(|_| &servers.addrs);
    for (at, server) in tries.enumerate() {
        // The time is divided so that each server is asked at least once.
        let until = share(deadline, servers.addrs.len().saturating_sub(at));
        match ask(name, wanted, *server, until) {
            Ok(found) => return Ok(found),
            Err(error) => failure = Some((*server, error)),
        }
    }
    Err(failure.expect("there is a server, and it is tried"))
}

fn ask<T>(
    name: &Name<'_>,
    wanted: &RecordType<T>,
    server: SocketAddr,
    deadline: Instant,
) -> io::Result<Vec<T>> {
    let patience = || deadline.min(Instant::now() + limits::SERVICE_PATIENCE);
    let until = patience();
    let id = random_id()?;
    let mut packet = Packet::new_query(id);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    let (qtype, qclass) = (QTYPE::TYPE(wanted.kind), QCLASS::CLASS(CLASS::IN));
    packet.questions.push(Question::new(name.clone(), qtype, qclass, false));
    let query = packet.build_bytes_vec().map_err(io::Error::other)?;

    let own =
        if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((own, 0))?;
    socket.connect(server)?;
    socket.send(&query)?;
    let mut buffer = vec![0; limits::DATAGRAM];
    loop {
        socket.set_read_timeout(Some(left(until)?))?;
        let length = socket.recv(&mut buffer)?;
        let bytes = &buffer[..length];
        if !is_answer(bytes, id) {
            continue;
        }
        if header_buffer::has_flags(bytes, PacketFlag::TRUNCATION).unwrap_or(false) {
            break;
        }
        if let Some(found) = read(bytes, name, wanted) {
            return found;
        }
    }
    let bytes = ask_tcp(&query, server, patience())?;
    let found = if is_answer(&bytes, id) { read(&bytes, name, wanted) } else { None };
    found.unwrap_or_else(|| Err(io::Error::other("server misbehaving")))
}

/// Sends the query over TCP, where answers of any length fit.
fn ask_tcp(query: &[u8], server: SocketAddr, until: Instant) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&server, left(until)?)?;
    stream.set_write_timeout(Some(left(until)?))?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], query].concat())?;
    let mut length = [0; 2];
    read_until(&mut stream, &mut length, until)?;
    let mut bytes = vec![0; usize::from(u16::from_be_bytes(length))];
    read_until(&mut stream, &mut bytes, until)?;
    Ok(bytes)
}

/// Fills `buffer` before the deadline, even if the peer sends slowly.
fn read_until(stream: &mut TcpStream, buffer: &mut [u8], until: Instant) -> io::Result<()> {
    let mut filled = 0;
    while filled < buffer.len() {
        stream.set_read_timeout(Some(left(until)?))?;
        match stream.read(&mut buffer[filled..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            length => filled += length,
        }
    }
    Ok(())
}

/// Time left until the deadline. `Err` if it has passed.
fn left(until: Instant) -> io::Result<Duration> {
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}

/// Makes a query ID that a stranger cannot guess.
fn random_id() -> io::Result<u16> {
    let mut id = [0; 2];
    File::open("/dev/urandom")?.read_exact(&mut id)?;
    Ok(u16::from_be_bytes(id))
}

fn is_answer(bytes: &[u8], id: u16) -> bool {
    header_buffer::id(bytes).is_ok_and(|answered| answered == id)
        && header_buffer::has_flags(bytes, PacketFlag::RESPONSE).unwrap_or(false)
}

/// Parses a server's answer about `name`; `None` if it is about something else.
fn read<T>(bytes: &[u8], name: &Name<'_>, wanted: &RecordType<T>) -> Option<io::Result<Vec<T>>> {
    let packet = Packet::parse(bytes).ok()?;
    let is_about = |question: &Question<'_>| question.qname == *name && question.qtype == wanted.kind.into();
    if !packet.questions.iter().any(is_about) {
        return None;
    }
    match packet.rcode() {
        RCODE::NoError => {}
        // The name does not exist.
        RCODE::NameError => return Some(Ok(Vec::new())),
        _ => return Some(Err(io::Error::other("server misbehaving"))),
    }
    Some(Ok((wanted.take)(packet.answers)))
}

/// The server has followed aliases, so the addresses count whatever their names are.
fn addresses_in(answers: Vec<ResourceRecord<'_>>) -> Vec<IpAddr> {
    let address = |answer: ResourceRecord<'_>| match answer.rdata {
        RData::A(record) => Some(Ipv4Addr::from(record.address).into()),
        RData::AAAA(record) => Some(Ipv6Addr::from(record.address).into()),
        _ => None,
    };
    answers.into_iter().filter_map(address).collect()
}

fn providers_in(answers: Vec<ResourceRecord<'_>>) -> Vec<Provider> {
    let mut records: Vec<(u16, Reverse<u16>, Provider)> = answers
        .into_iter()
        .filter_map(|answer| match answer.rdata {
            RData::SRV(SRV { priority, weight, port, target }) => {
                Some((priority, Reverse(weight), Provider { host: target.to_string(), port }))
            }
            _ => None,
        })
        // The root as a target means that the service is not offered here.
        .filter(|(_, _, provider)| !provider.host.is_empty())
        .collect();
    records.sort_unstable();
    records.into_iter().map(|(_, _, provider)| provider).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::thread;

    /// Behaviour of a test's name server.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Mood {
        Honest,
        /// Says over UDP that the answer does not fit.
        Brief,
        /// First sends answers to another question and with another query ID.
        Confused,
        Broken,
        Silent,
    }

    /// Priority, weight, port and target.
    type Record = (u16, u16, u16, &'static str);

    /// Starts a name server that knows the service `_serf._tcp.example.test`, for as long as the test runs.
    pub(crate) fn servers(records: &'static [Record]) -> Servers {
        serve(&[Mood::Honest], records)
    }

    fn serve(moods: &[Mood], records: &'static [Record]) -> Servers {
        let addrs = moods.iter().map(|mood| start(*mood, records)).collect();
        Servers { addrs, search: vec!["example.test.".to_owned(), "nowhere.test".to_owned()], dots: 2 }
    }

    fn start(mood: Mood, records: &'static [Record]) -> SocketAddr {
        let tcp = TcpListener::bind("127.42.2.1:0").expect("the loopback is there");
        let addr = tcp.local_addr().expect("it is bound");
        let udp = UdpSocket::bind(addr).expect("nobody else is here");
        thread::spawn(move || {
            let mut buffer = [0; 512];
            while let Ok((length, from)) = udp.recv_from(&mut buffer) {
                for answer in answers(&buffer[..length], mood, records) {
                    udp.send_to(&answer, from).expect("the loopback takes it");
                }
            }
        });
        thread::spawn(move || {
            for stream in tcp.incoming() {
                let mut stream = stream.expect("it is connected");
                let mut length = [0; 2];
                stream.read_exact(&mut length).expect("a question comes");
                let mut query = vec![0; usize::from(u16::from_be_bytes(length))];
                stream.read_exact(&mut query).expect("a question comes");
                let [answer] = &answers(&query, Mood::Honest, records)[..] else { panic!("one answer") };
                let length = u16::try_from(answer.len()).expect("it is short").to_be_bytes();
                // The answer is sent in several pieces, as a network may deliver it.
                for piece in [&length[..], &answer[..5], &answer[5..]] {
                    stream.write_all(piece).expect("the client reads");
                }
            }
        });
        addr
    }

    fn answers(query: &[u8], mood: Mood, records: &[Record]) -> Vec<Vec<u8>> {
        let query = Packet::parse(query).expect("a question");
        assert!(query.has_flags(PacketFlag::RECURSION_DESIRED));
        let question = query.questions.first().expect("a question").clone();
        let mut answer = Packet::new_reply(query.id());
        answer.questions.push(question.clone());
        let name = question.qname.to_string().to_ascii_lowercase();
        match (mood, name.as_str()) {
            (Mood::Silent, _) => return Vec::new(),
            _ if name.ends_with(".silent.test") => return Vec::new(),
            _ if name.ends_with(".broken.test") => *answer.rcode_mut() = RCODE::ServerFailure,
            (Mood::Broken, _) => *answer.rcode_mut() = RCODE::ServerFailure,
            (Mood::Brief, _) => answer.set_flags(PacketFlag::TRUNCATION),
            (_, "_serf._tcp.example.test") => {
                for (priority, weight, port, target) in records {
                    let (priority, weight, port) = (*priority, *weight, *port);
                    let target = Name::new(target).expect("a name");
                    let record = RData::SRV(SRV { priority, weight, port, target });
                    answer.answers.push(ResourceRecord::new(question.qname.clone(), CLASS::IN, 60, record));
                }
            }
            (_, "v6.example.test") if question.qtype == TYPE::AAAA.into() => {
                let record = RData::AAAA(Ipv6Addr::LOCALHOST.into());
                answer.answers.push(ResourceRecord::new(question.qname.clone(), CLASS::IN, 60, record));
            }
            (_, "v6.example.test") => *answer.rcode_mut() = RCODE::ServerFailure,
            (_, "_empty._tcp.example.test") => {}
            _ => *answer.rcode_mut() = RCODE::NameError,
        }
        let honest = answer.build_bytes_vec().expect("it can be written");
        if mood != Mood::Confused {
            return vec![honest];
        }
        let mut other = Packet::new_reply(query.id());
        other.questions.push(Question::new(
            Name::new("other").expect("a name"),
            question.qtype,
            question.qclass,
            false,
        ));
        answer.set_id(!query.id());
        answer.answers.clear();
        let wrong = [other, answer].map(|packet| packet.build_bytes_vec().expect("it can be written"));
        vec![query.build_bytes_vec().expect("it can be written"), b"?".to_vec(), wrong.concat(), honest]
    }

    fn provider(host: &str, port: u16) -> Provider {
        Provider { host: host.to_owned(), port }
    }

    const RECORDS: &[Record] = &[
        (20, 0, 4, "d.test"),
        (10, 5, 2, "b.test"),
        (10, 9, 1, "a.test"),
        (10, 5, 3, "c.test"),
        (0, 0, 1, "."),
    ];

    #[test]
    fn targets_come_in_order_from_first_answer() {
        let expected =
            [provider("a.test", 1), provider("b.test", 2), provider("c.test", 3), provider("d.test", 4)];
        for moods in [&[Mood::Honest][..], &[Mood::Brief], &[Mood::Confused], &[Mood::Broken, Mood::Honest]] {
            let servers = serve(moods, RECORDS);
            for name in [
                "_serf._tcp.example.test",
                "_serf._tcp.example.test.",
                "_SERF._tcp.Example.test",
                "_serf._tcp",
            ] {
                assert_eq!(providers(name, &servers).as_deref(), Ok(&expected[..]), "{moods:?} {name}");
            }
        }
    }

    #[test]
    fn unknown_service_is_no_such_host() {
        let servers = serve(&[Mood::Honest], RECORDS);
        let long = "x".repeat(64);
        for name in ["_other._tcp.example.test", "_empty._tcp.example.test", "_serf._tcp.", &long] {
            assert_eq!(providers(name, &servers), Err(format!("lookup {name}: no such host")));
        }
    }

    #[test]
    fn failure_of_one_family_keeps_the_other() {
        assert_eq!(addresses("v6.example.test.", &servers(&[])), Ok(vec![Ipv6Addr::LOCALHOST.into()]));
    }

    #[test]
    fn failing_server_is_named() {
        let servers = serve(&[Mood::Broken], RECORDS);
        let words = format!("lookup _serf._tcp.x on {}: server misbehaving", servers.addrs[0]);
        assert_eq!(providers("_serf._tcp.x", &servers), Err(words));
        // The socket of this server is closed before the query.
        let closed =
            UdpSocket::bind("127.42.2.2:0").and_then(|socket| socket.local_addr()).expect("a free port");
        let servers = Servers { addrs: vec![closed], ..servers };
        let words = format!("lookup _serf._tcp.x on {closed}: connection refused");
        assert_eq!(providers("_serf._tcp.x", &servers), Err(words));
    }

    #[test]
    fn failed_search_domain_tries_next() {
        let search = ["broken.test", "silent.test"].map(str::to_owned).to_vec();
        let servers = Servers { search, dots: 5, ..serve(&[Mood::Honest], &[(1, 0, 7, "a.test")]) };
        assert_eq!(servers.search_names("_serf._tcp.example.test").len(), 3, "the name itself is the last");
        assert_eq!(providers("_serf._tcp.example.test", &servers), Ok(vec![provider("a.test", 7)]));
    }

    #[test]
    fn silent_server_times_out_at_deadline() {
        let servers = serve(&[Mood::Silent], RECORDS);
        let name = Name::new("_serf._tcp.example.test").expect("a name");
        let soon = Instant::now() + Duration::from_millis(20);
        for deadline in [Instant::now(), soon] {
            let (server, error) = ask_all(&name, &PROVIDERS, &servers, deadline).expect_err("nobody answers");
            assert_eq!(server, servers.addrs[0]);
            assert!(matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock), "{error}");
        }
    }

    #[test]
    fn resolv_conf_is_parsed() {
        let text = "# comment\n; comment\nnameserver 10.0.0.2 # first\nnameserver fe80::1%3\n\
                    nameserver 2001:db8::1\nnameserver\nnameserver fe80::1%nosuch0\nnameserver 10.0.0.4\n\
                    domain old.test\nsearch a.test b.test\noptions edns0 ndots:5 timeout:1\noptions ndots:x\n";
        let servers = Servers::parse(text, "web1.c.test");
        let addrs: Vec<_> = servers.addrs.iter().map(SocketAddr::to_string).collect();
        assert_eq!(addrs, ["10.0.0.2:53", "[fe80::1%3]:53", "[2001:db8::1]:53"]);
        assert_eq!(
            (servers.search.as_slice(), servers.dots),
            (&["a.test".to_owned(), "b.test".to_owned()][..], 5)
        );
        assert_eq!(servers.search_names("_x._tcp"), ["_x._tcp.a.test", "_x._tcp.b.test", "_x._tcp"]);
        assert_eq!(
            servers.search_names("a.b.c.d.e.f"),
            ["a.b.c.d.e.f", "a.b.c.d.e.f.a.test", "a.b.c.d.e.f.b.test"]
        );
        assert_eq!(servers.search_names("_x._tcp."), ["_x._tcp"]);
        assert_eq!(Servers::parse("", "web1.c.test").search_names("db"), ["db.c.test", "db"]);
        let none = Servers::parse("", "web1");
        assert_eq!(none.addrs, ["127.0.0.1:53".parse().expect("an address")]);
        assert_eq!((none.search, none.dots), (Vec::new(), 1));
    }
}

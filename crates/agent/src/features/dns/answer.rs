//! Answers a DNS query.
//!
//! Decides what each name in the domain means. One label is a member's name, and two are always a tag's value and name, so
//! members and tags cannot collide. Members' addresses have reverse names. All other queries are refused, so that the
//! resolver tries another server.
//!
//! Invariant: only an agent with a complete member list answers NXDOMAIN.

use super::index::{Host, Index, SERVICE};
use super::message::{Answer, IN, Name, Outcome, Question, Section, kind};
use crate::limits::DNS_RECORDS;
use crate::model::domain::{Domain, is_label};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use villein_core::member::Tags;

/// Seconds for which resolvers may keep an answer. Members come and go, and the agent answers from memory.
const TTL: u32 = 1;

/// Longest answer over TCP, where its length has two bytes.
const LONGEST: usize = u16::MAX as usize;

/// Longest string in a text record.
const STRING: usize = 255;

/// Domains of the names of addresses.
const IPV4: [&[u8]; 2] = [b"in-addr", b"arpa"];
const IPV6: [&[u8]; 2] = [b"ip6", b"arpa"];

/// The domain as one agent answers for it.
#[derive(Debug)]
pub(super) struct Zone {
    pub(super) domain: Domain,
    /// Label of this agent's own name, which is the name of the server; `None` if it cannot be a label.
    own: Option<Box<[u8]>>,
}

/// Meaning of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject<'a> {
    Domain,
    Member(&'a [u8]),
    Tag {
        name: &'a [u8],
        value: &'a [u8],
    },
    /// A name in the domain that nothing can have.
    Nothing,
    Address(IpAddr),
    Foreign,
}

impl Zone {
    pub(super) fn new(domain: Domain, own_name: &[u8]) -> Zone {
        let label = own_name.split(|byte| *byte == b'.').next().filter(|label| is_label(label));
        Zone { domain, own: label.map(Box::from) }
    }

    /// Answers a question. `index` is `None` while this agent cannot know its members.
    pub(super) fn answer(
        &self,
        question: &Question<'_>,
        index: Option<&Index>,
        is_datagram: bool,
    ) -> Vec<u8> {
        let limit = if is_datagram { question.datagram() } else { LONGEST };
        let mut answer = Answer::new(question, &self.domain, limit);
        let outcome = match question.fault {
            Some(fault) => fault,
            None => self.fill(question, index, &mut answer),
        };
        // Over TCP there is nothing better to ask for.
        answer.is_cut &= is_datagram;
        answer.finish(outcome)
    }

    fn fill(&self, question: &Question<'_>, index: Option<&Index>, answer: &mut Answer<'_>) -> Outcome {
        let subject = self.subject(&question.labels);
        let is_transfer = matches!(question.kind, kind::AXFR | kind::IXFR);
        if subject == Subject::Foreign || is_transfer || !matches!(question.class, IN | kind::ANY) {
            return Outcome::Refused;
        }
        if subject == Subject::Domain {
            answer.is_authoritative = true;
            self.add_domain(question.kind, index, answer);
            return Outcome::Answered;
        }
        let Some(index) = index else { return Outcome::Unsure };
        let exists = match subject {
            Subject::Tag { name, .. } if index.lacks_instances && name.eq_ignore_ascii_case(SERVICE) => {
                return Outcome::Unsure;
            }
            Subject::Member(label) => {
                let host = index.named(label);
                if let Some(host) = host {
                    add_hosts(question.kind, [host].into_iter(), answer);
                    add_tags(question.kind, &host.tags, answer);
                }
                // Names below this one exist, so it exists too (RFC 8020).
                host.is_some() || index.has_tag(label)
            }
            Subject::Tag { name, value } => {
                let hosts = index.tagged(name, value);
                add_hosts(question.kind, hosts.clone(), answer);
                hosts.count() > 0
            }
            Subject::Address(ip) => {
                let mut hosts = index.at(ip).peekable();
                if hosts.peek().is_none() {
                    return Outcome::Refused;
                }
                add_names(question.kind, hosts, answer);
                true
            }
            Subject::Nothing | Subject::Domain | Subject::Foreign => false,
        };
        answer.is_authoritative = true;
        if answer.is_empty() && !answer.is_cut {
            let is_address = matches!(subject, Subject::Address(_));
            self.add_soa(Section::Authority, if is_address { Name::Asked } else { Name::Domain }, answer);
        }
        if exists { Outcome::Answered } else { Outcome::NoSuchName }
    }

    fn subject<'a>(&self, labels: &[&'a [u8]]) -> Subject<'a> {
        match self.domain.strip(labels) {
            Some([]) => Subject::Domain,
            Some([label]) => Subject::Member(label),
            Some([value, name]) => Subject::Tag { name, value },
            Some(_) => Subject::Nothing,
            None => address(labels).map_or(Subject::Foreign, Subject::Address),
        }
    }

    /// Answers a question about the domain itself.
    fn add_domain(&self, asked: u16, index: Option<&Index>, answer: &mut Answer<'_>) {
        match asked {
            kind::SOA | kind::ANY => self.add_soa(Section::Answer, Name::Domain, answer),
            kind::NS => {
                answer.record(Section::Answer, (Name::Asked, kind::NS, TTL), |answer| {
                    answer.name(self.server());
                });
                let own = self.own.as_deref().and_then(|own| index?.named(own));
                own.map(|own| add_address(Section::Additional, self.server(), kind::ANY, own, answer));
            }
            _ => self.add_soa(Section::Authority, Name::Domain, answer),
        }
    }

    /// Adds the record with which a domain starts (SOA). It says for how long an answer without records is valid.
    fn add_soa(&self, section: Section, owner: Name<'_>, answer: &mut Answer<'_>) {
        answer.record(section, (owner, kind::SOA, TTL), |answer| {
            answer.name(self.server());
            answer.name(Name::Below(b"hostmaster"));
            // The serial number and the times are for copies of the domain, which nobody gets. The last number counts.
            for number in [1, 1, 1, 1, TTL] {
                answer.put(&number.to_be_bytes());
            }
        });
    }

    fn server(&self) -> Name<'_> {
        self.own.as_deref().map_or(Name::Domain, Name::Below)
    }
}

/// Adds addresses and services of hosts, as far as they were asked for. The first ones are the nearest, so if not all
/// of them fit, the best ones do.
fn add_hosts<'a>(asked: u16, hosts: impl Iterator<Item = &'a Host> + Clone, answer: &mut Answer<'_>) {
    if asked != kind::SRV {
        for host in once_each(hosts).filter(|host| is_asked(asked, host.ip)).take(DNS_RECORDS) {
            if !add_address(Section::Answer, Name::Asked, asked, host, answer) {
                answer.is_cut = true;
                return;
            }
        }
        return;
    }
    let services =
        hosts.filter_map(|host| Some((host, host.label.as_deref()?, host.port?))).take(DNS_RECORDS);
    for (_, label, port) in services.clone() {
        let fits = answer.record(Section::Answer, (Name::Asked, kind::SRV, TTL), |answer| {
            // Priority and weight. They are equal, so that clients share their work between all hosts.
            answer.numbers([1, 1, port]);
            answer.whole_name(Some(label));
        });
        if !fits {
            answer.is_cut = true;
            return;
        }
    }
    let targets = once_each(services.map(|(host, ..)| host));
    for (host, label) in targets.filter_map(|host| Some((host, host.label.as_deref()?))) {
        // Resolvers ask for the addresses that are missing.
        if !add_address(Section::Additional, Name::Below(label), kind::ANY, host, answer) {
            return;
        }
    }
}

/// Skips the further instances at the address of a host.
fn once_each<'a>(hosts: impl Iterator<Item = &'a Host>) -> impl Iterator<Item = &'a Host> {
    let mut last = None;
    hosts.filter(move |host| last.replace((host.ip, &host.label)) != Some((host.ip, &host.label)))
}

/// Whether a question for these records wants such an address. To a question for any records, an address is enough (RFC
/// 8482).
fn is_asked(asked: u16, ip: IpAddr) -> bool {
    asked == kind::ANY || asked == if ip.is_ipv4() { kind::A } else { kind::AAAA }
}

/// Adds the address of a host, if it was asked for. Returns whether there was room.
fn add_address(section: Section, owner: Name<'_>, asked: u16, host: &Host, answer: &mut Answer<'_>) -> bool {
    !is_asked(asked, host.ip)
        || match host.ip {
            IpAddr::V4(ip) => {
                answer.record(section, (owner, kind::A, TTL), |answer| answer.put(&ip.octets()))
            }
            IpAddr::V6(ip) => {
                answer.record(section, (owner, kind::AAAA, TTL), |answer| answer.put(&ip.octets()))
            }
        }
}

/// Adds the tags of a member, each as one string, if they were asked for. A tag that is too long for a string is left
/// out.
fn add_tags(asked: u16, tags: &Tags, answer: &mut Answer<'_>) {
    let strings = tags.iter().map(|(name, value)| [name, &b"="[..], value].concat());
    let mut strings = strings.filter(|string| string.len() <= STRING).peekable();
    if asked == kind::TXT && strings.peek().is_some() {
        let fits = answer.record(Section::Answer, (Name::Asked, kind::TXT, TTL), |answer| {
            strings.for_each(|string| answer.text(&string));
        });
        answer.is_cut |= !fits;
    }
}

/// Adds the names of the members at an address.
fn add_names<'a>(asked: u16, hosts: impl Iterator<Item = &'a Host>, answer: &mut Answer<'_>) {
    if !matches!(asked, kind::PTR | kind::ANY) {
        return;
    }
    for label in hosts.filter_map(|host| host.label.as_deref()).take(DNS_RECORDS) {
        let owner = (Name::Asked, kind::PTR, TTL);
        if !answer.record(Section::Answer, owner, |answer| answer.name(Name::Below(label))) {
            answer.is_cut = true;
            return;
        }
    }
}

/// Address whose name this is: `1.0.0.10.in-addr.arpa`, or 32 digits below `ip6.arpa`.
fn address(labels: &[&[u8]]) -> Option<IpAddr> {
    let (digits, domain) = labels.split_last_chunk::<2>()?;
    let is =
        |other: [&[u8]; 2]| domain.iter().zip(other).all(|(label, other)| label.eq_ignore_ascii_case(other));
    if is(IPV4) {
        let digits: [&[u8]; 4] = digits.try_into().ok()?;
        // Only the usual form of a number is the name of an address.
        let byte = |text: &[u8]| {
            let text = str::from_utf8(text).ok()?;
            text.parse::<u8>().ok().filter(|byte| byte.to_string() == text)
        };
        let [d, c, b, a] = digits.map(byte);
        return Some(Ipv4Addr::new(a?, b?, c?, d?).into());
    }
    let digits: [&[u8]; 32] = digits.try_into().ok().filter(|_| is(IPV6))?;
    let mut bits = 0;
    for digit in digits.iter().rev() {
        let [digit] = digit else { return None };
        bits = bits << 4 | u128::from(char::from(*digit).to_digit(16)?);
    }
    Some(IpAddr::from(Ipv6Addr::from_bits(bits)))
}

//! Answers a DNS query.
//!
//! Decides which records answer it, given what the index has for its name. Members' addresses have reverse names. All other
//! queries outside the domain are refused, so that the resolver tries another server.
//!
//! Invariant: only an agent with a complete member list answers NXDOMAIN.

use super::index::{Entry, Found, Host, Index};
use super::message::{Answer, IN, Name, Outcome, Question, Section, Transport, kind};
use super::name;
use super::rotation::Turn;
use super::targets::{DNS_ANSWER_TARGETS, Targets};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use villein_core::text::Text;
use villein_model::domain::{Domain, is_label};

/// Addresses or reverse names in an answer. They are those of the nearest members, and more than any client tries. SRV
/// records are bounded only by the size of a message, because load balancers use all of them.
const DNS_RECORDS: usize = 512;

/// Seconds for which resolvers may keep an answer. Members come and go, and the agent answers from memory.
const TTL: u32 = 1;

/// Longest string in a text record.
const STRING: usize = 255;

/// Domains of the names of addresses.
const IPV4: &[u8] = b"\x07in-addr\x04arpa";
const IPV6: &[u8] = b"\x03ip6\x04arpa";

/// The domain as one agent answers for it.
#[derive(Debug)]
pub(super) struct Zone {
    /// The domain, as a [`name`].
    domain: Vec<u8>,
    /// The name that Consul's forms may have between theirs and the domain.
    datacenter: Vec<u8>,
    /// Label of this agent's own name, which is the name of the server; `None` if it cannot be a label.
    own: Option<Box<[u8]>>,
}

/// Meaning of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject<'a> {
    Domain,
    /// The part of a name in the domain that precedes it.
    Below(&'a [u8]),
    Address(IpAddr),
    Foreign,
}

impl Zone {
    pub(super) fn new(domain: &Domain, datacenter: &str, own_name: &[u8]) -> Zone {
        Zone {
            domain: name::of(domain.labels()).expect("a domain is a name"),
            // No name ends with a label that is empty.
            datacenter: name::of([datacenter.as_bytes()]).unwrap_or_else(|| vec![0]),
            own: name::dotted(own_name).next().filter(|label| is_label(label)).map(Box::from),
        }
    }

    /// Writes the answer to a question into `bytes`, and returns whether all its records fit. `index` is `None` while this
    /// agent cannot know its members.
    pub(super) fn answer(
        &self,
        question: &Question<'_>,
        index: Option<&mut Index>,
        targets: &mut Targets,
        (transport, turn): (Transport, Turn),
        bytes: &mut Vec<u8>,
    ) -> bool {
        let mut answer = Answer::new(question, &self.domain, question.limit(transport), bytes);
        let outcome = match question.fault {
            Some(fault) => fault,
            None => self.fill(question, index, targets, turn, &mut answer),
        };
        let is_whole = !answer.is_cut;
        // Over TCP there is nothing better to ask for.
        answer.is_cut &= transport != Transport::Stream;
        answer.finish(outcome);
        is_whole
    }

    fn fill(
        &self,
        question: &Question<'_>,
        index: Option<&mut Index>,
        targets: &mut Targets,
        turn: Turn,
        answer: &mut Answer<'_>,
    ) -> Outcome {
        let subject = self.subject(question.name);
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
            Subject::Below(name) => match self.find(name, index) {
                Found::Entry(entry) => {
                    let fits = match entry.hosts(entry.external, turn).next() {
                        Some(host) if question.kind != kind::SRV => {
                            let target = index.label(host, &mut Vec::new()).to_vec();
                            self.add_alias(question.kind, &target, index, targets, answer)
                        }
                        _ => add_entry(question.kind, &entry, index, turn, answer),
                    };
                    if fits && question.kind == kind::SRV {
                        self.add_external_targets(&entry, index, targets, answer);
                    }
                    answer.is_cut = !fits;
                    true
                }
                Found::Empty => true,
                Found::Nothing => false,
                Found::Unknown => return Outcome::Unsure,
            },
            Subject::Address(ip) => {
                let mut labels = index.at(ip).peekable();
                if labels.peek().is_none() {
                    return Outcome::Refused;
                }
                add_names(question.kind, labels, answer);
                true
            }
            Subject::Domain | Subject::Foreign => false,
        };
        answer.is_authoritative = true;
        if answer.is_empty() && !answer.is_cut {
            let is_address = matches!(subject, Subject::Address(_));
            self.add_soa(Section::Authority, if is_address { Name::Asked } else { Name::Domain }, answer);
        }
        if exists { Outcome::Answered } else { Outcome::NoSuchName }
    }

    /// Adds a CNAME, and the addresses of its target if they were asked for. Returns whether there was room.
    fn add_alias(
        &self,
        asked: u16,
        target: &[u8],
        index: &mut Index,
        targets: &mut Targets,
        answer: &mut Answer<'_>,
    ) -> bool {
        if !answer.record(Section::Answer, (Name::Asked, kind::CNAME, TTL), |answer| answer.put(target)) {
            return false;
        }
        if !matches!(asked, kind::A | kind::AAAA) {
            return true;
        }

        let found = self.target_addresses(asked, target, index, targets);
        found.into_iter().all(|ip| add_ip(Section::Answer, Name::Whole(target), ip, answer))
    }

    /// Adds the addresses of the external names that the SRV records of this entry point to, as far as there is room.
    fn add_external_targets(
        &self,
        entry: &Entry,
        index: &mut Index,
        targets: &mut Targets,
        answer: &mut Answer<'_>,
    ) {
        let external = entry.hosts(entry.services, Turn::default()).filter(|host| host.ip.is_none());
        let names: BTreeSet<Vec<u8>> =
            external.map(|host| index.label(host, &mut Vec::new()).to_vec()).collect();
        for name in names.iter().take(DNS_ANSWER_TARGETS) {
            for ip in self.target_addresses(kind::ANY, name, index, targets) {
                if !add_ip(Section::Additional, Name::Whole(name), ip, answer) {
                    return;
                }
            }
        }
    }

    /// The addresses of an external name that a question for these records wants. The name is encoded with the root.
    fn target_addresses(
        &self,
        asked: u16,
        target: &[u8],
        index: &mut Index,
        targets: &mut Targets,
    ) -> Vec<IpAddr> {
        let name = target.strip_suffix(&[0]).expect("it is encoded with the root");
        let mut found: Vec<IpAddr> = match self.subject(name) {
            Subject::Foreign => targets.addresses(name).to_vec(),
            // The system's resolver would only ask this agent again.
            Subject::Below(below) => match self.find(below, index) {
                Found::Entry(entry) => {
                    addresses(asked, &entry, Turn::default()).filter_map(|host| host.ip).collect()
                }
                Found::Empty | Found::Nothing | Found::Unknown => Vec::new(),
            },
            Subject::Domain | Subject::Address(_) => Vec::new(),
        };
        found.retain(|ip| asked == kind::ANY || ip.is_ipv4() == (asked == kind::A));
        found.truncate(DNS_RECORDS);
        found
    }

    fn subject<'a>(&self, name: &'a [u8]) -> Subject<'a> {
        match name::strip(name, &self.domain) {
            Some([]) => Subject::Domain,
            Some(below) => Subject::Below(below),
            None => address(name).map_or(Subject::Foreign, Subject::Address),
        }
    }

    /// Looks up a name below the domain, whatever the case of its letters.
    fn find(&self, name: &[u8], index: &mut Index) -> Found {
        let lower = &mut [0; name::LONGEST][..name.len()];
        lower.copy_from_slice(name);
        lower.make_ascii_lowercase();
        index.find(lower, &self.datacenter)
    }

    /// Answers a question about the domain itself.
    fn add_domain(&self, asked: u16, index: Option<&mut Index>, answer: &mut Answer<'_>) {
        match asked {
            kind::SOA | kind::ANY => self.add_soa(Section::Answer, Name::Domain, answer),
            kind::NS => {
                answer.record(Section::Answer, (Name::Asked, kind::NS, TTL), |answer| {
                    answer.name(self.server());
                });
                if let (Some(index), Some(own)) = (index, self.own.as_deref().and_then(|own| name::of([own])))
                    && let Found::Entry(entry) = self.find(&own, index)
                {
                    for host in addresses(kind::ANY, &entry, Turn::default()) {
                        add_address(Section::Additional, self.server(), host, answer);
                    }
                }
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

/// Adds the records of a name that were asked for. The first ones are the nearest, so if not all of them fit, the best
/// ones do. Returns whether all fit.
fn add_entry(asked: u16, entry: &Entry, index: &Index, turn: Turn, answer: &mut Answer<'_>) -> bool {
    match asked {
        kind::SRV => add_services(entry, index, turn, answer),
        kind::TXT => add_tags(index.tags(entry), answer),
        _ => addresses(asked, entry, turn)
            .take(DNS_RECORDS)
            .all(|host| add_address(Section::Answer, Name::Asked, host, answer)),
    }
}

/// The hosts whose addresses a question for these records wants. To a question for any records, addresses are enough (RFC
/// 8482).
fn addresses(asked: u16, entry: &Entry, turn: Turn) -> impl Iterator<Item = &Host> {
    [(kind::A, entry.v4), (kind::AAAA, entry.v6)]
        .into_iter()
        .filter(move |(kind, _)| asked == *kind || asked == kind::ANY)
        .flat_map(move |(_, records)| entry.hosts(records, turn))
}

/// Adds the SRV records of a name, and the addresses of their targets. Returns whether there was room for the former.
fn add_services(entry: &Entry, index: &Index, turn: Turn, answer: &mut Answer<'_>) -> bool {
    let mut buffer = Vec::new();
    let fits = entry.hosts(entry.services, turn).all(|host| {
        let label = index.label(host, &mut buffer);
        answer.record(Section::Answer, (Name::Asked, kind::SRV, TTL), |answer| {
            // Priority and weight. They are equal, so that clients share their work between all hosts.
            answer.numbers([1, 1, host.port.expect("only hosts with a port have SRV records")]);
            if host.ip.is_some() {
                answer.whole_name(Some(label));
            } else {
                answer.put(label);
            }
        })
    });
    for host in entry.hosts(entry.targets, turn) {
        let label = index.label(host, &mut buffer);
        // Resolvers ask for the addresses that are missing.
        if !fits || !add_address(Section::Additional, Name::Below(label), host, answer) {
            break;
        }
    }
    fits
}

/// Adds the address of a host. Returns whether there was room.
fn add_address(section: Section, owner: Name<'_>, host: &Host, answer: &mut Answer<'_>) -> bool {
    host.ip.is_none_or(|ip| add_ip(section, owner, ip, answer))
}

fn add_ip(section: Section, owner: Name<'_>, ip: IpAddr, answer: &mut Answer<'_>) -> bool {
    match ip {
        IpAddr::V4(ip) => answer.record(section, (owner, kind::A, TTL), |answer| answer.put(&ip.octets())),
        IpAddr::V6(ip) => answer.record(section, (owner, kind::AAAA, TTL), |answer| answer.put(&ip.octets())),
    }
}

/// Adds the tags of a member, each as one string. A tag that is too long for a string is left out. Returns whether there
/// was room.
fn add_tags<'a>(tags: impl Iterator<Item = (&'a Text, &'a Text)>, answer: &mut Answer<'_>) -> bool {
    let mut tags = tags.filter(|(name, value)| name.len() + value.len() < STRING).peekable();
    tags.peek().is_none()
        || answer.record(Section::Answer, (Name::Asked, kind::TXT, TTL), |answer| {
            for (name, value) in tags {
                answer.put(&[(name.len() + 1 + value.len()) as u8]);
                answer.put(name);
                answer.put(b"=");
                answer.put(value);
            }
        })
}

/// Adds the names of the members at an address.
fn add_names<'a>(asked: u16, labels: impl Iterator<Item = &'a [u8]>, answer: &mut Answer<'_>) {
    if !matches!(asked, kind::PTR | kind::ANY) {
        return;
    }
    for label in labels.take(DNS_RECORDS) {
        let owner = (Name::Asked, kind::PTR, TTL);
        if !answer.record(Section::Answer, owner, |answer| answer.name(Name::Below(label))) {
            answer.is_cut = true;
            return;
        }
    }
}

/// Address whose name this is: `1.0.0.10.in-addr.arpa`, or 32 digits below `ip6.arpa`.
fn address(name: &[u8]) -> Option<IpAddr> {
    if let Some(digits) = name::strip(name, IPV4) {
        // Only the usual form of a number is the name of an address.
        let byte = |text: &[u8]| match text {
            [b'0'] | [b'1'..=b'9', ..] => str::from_utf8(text).ok()?.parse::<u8>().ok(),
            _ => None,
        };
        let [d, c, b, a] = exactly(digits)?.map(byte);
        return Some(Ipv4Addr::new(a?, b?, c?, d?).into());
    }
    let digits: [&[u8]; 32] = exactly(name::strip(name, IPV6)?)?;
    let mut bits = 0;
    for digit in digits.iter().rev() {
        let [digit] = digit else { return None };
        bits = bits << 4 | u128::from(char::from(*digit).to_digit(16)?);
    }
    Some(IpAddr::from(Ipv6Addr::from_bits(bits)))
}

/// The labels of a name, if it has this many.
fn exactly<const N: usize>(name: &[u8]) -> Option<[&[u8]; N]> {
    let mut labels = name::labels(name);
    (name::labels(name).count() == N).then(|| std::array::from_fn(|_| labels.next().unwrap_or_default()))
}

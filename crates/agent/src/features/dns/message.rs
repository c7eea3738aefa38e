//! DNS messages: reads questions, and writes answers (RFC 1035 4.1, RFC 6891).
//!
//! Decides whether a question is well formed, and which records still fit into an answer, not what an answer says. The
//! crate that reads other DNS messages here does not serve for questions: it refuses those with a type that it does not
//! know, and takes the flag of DNSSEC for a version of EDNS. An answer must repeat a question byte by byte, because
//! resolvers vary the case of its letters to recognize forgeries.
//!
//! Invariant: an answer is never longer than its limit.

use super::name;
use villein_model::domain::LABEL;

/// Bytes of an answer to a client on this host that offers as much: the most that a UDP datagram holds over IPv4.
const DNS_LOCAL_DATAGRAM: u16 = 65_507;

/// Types of records and questions.
pub(super) mod kind {
    pub(in crate::features::dns) const A: u16 = 1;
    pub(in crate::features::dns) const NS: u16 = 2;
    pub(in crate::features::dns) const CNAME: u16 = 5;
    pub(in crate::features::dns) const SOA: u16 = 6;
    pub(in crate::features::dns) const PTR: u16 = 12;
    pub(in crate::features::dns) const TXT: u16 = 16;
    pub(in crate::features::dns) const AAAA: u16 = 28;
    pub(in crate::features::dns) const SRV: u16 = 33;
    pub(in crate::features::dns) const OPT: u16 = 41;
    pub(in crate::features::dns) const IXFR: u16 = 251;
    pub(in crate::features::dns) const AXFR: u16 = 252;
    pub(in crate::features::dns) const ANY: u16 = 255;
}

/// Class of the Internet.
pub(super) const IN: u16 = 1;

/// Length of a header.
const HEADER: usize = 12;

/// Flags of a header.
const RESPONSE: u16 = 0x8000;
const OPCODE: u16 = 0x7800;
const AUTHORITATIVE: u16 = 0x0400;
const CUT: u16 = 0x0200;
/// Flags that an answer repeats: the operation, "recursion desired" and "checking disabled".
const REPEATED: u16 = OPCODE | 0x0110;

/// First two bits of a byte that, with the next one, points to an earlier name.
const POINTER: u8 = 0xc0;

/// Length of the OPT record of an answer: root name, type, size, flags, and no data.
const OPT_LENGTH: usize = 11;

/// Longest datagram that this agent wants, and sends to other hosts. Longer ones may be cut into fragments, which get lost.
pub(super) const DATAGRAM: u16 = 1232;

/// Longest answer for a resolver that does not say what it takes.
const PLAIN_DATAGRAM: u16 = 512;

/// The way by which a question came, and its answer goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    /// UDP from another host.
    Datagram,
    /// UDP from this host. No fragment gets lost, and a forged sender cannot aim a large answer at another host.
    LocalDatagram,
    Stream,
}

/// Outcome of a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Answered = 0,
    Malformed = 1,
    /// This agent cannot know the answer. Resolvers ask another server.
    Unsure = 2,
    NoSuchName = 3,
    Unsupported = 4,
    Refused = 5,
    /// The question has a version of EDNS that is still to be defined.
    UnknownVersion = 16,
}

/// Abilities of a resolver, as it states them (RFC 6891 6.1.2).
#[derive(Clone, Copy, Debug)]
struct Edns {
    size: u16,
    version: u8,
    /// The bit "DNSSEC OK" in its byte, which an answer repeats (RFC 3225 3).
    dnssec_ok: u8,
}

/// A question, with everything that its answer repeats.
#[derive(Debug, Default)]
pub(super) struct Question<'a> {
    id: u16,
    flags: u16,
    /// The section of questions, as it was sent. It is empty if the question is at fault.
    section: &'a [u8],
    /// The name that is asked for, as [`name`] describes it.
    pub(super) name: &'a [u8],
    pub(super) kind: u16,
    pub(super) class: u16,
    edns: Option<Edns>,
    /// Reason not to look at the question any further.
    pub(super) fault: Option<Outcome>,
}

impl<'a> Question<'a> {
    /// Reads a message. `None` if it gets no answer: it is one itself, or too short to have a number.
    pub(super) fn read(message: &'a [u8]) -> Option<Question<'a>> {
        let (header, rest) = message.split_first_chunk::<HEADER>()?;
        let [id, flags, counts @ ..] =
            std::array::from_fn::<u16, 6, _>(|at| u16::from_be_bytes([header[2 * at], header[2 * at + 1]]));
        if flags & RESPONSE != 0 {
            return None;
        }
        let head = Question { id, flags: flags & REPEATED, ..Question::default() };
        let mut question = Question { id, flags: head.flags, ..Question::default() };
        let is_valid = question.read_sections(counts, rest).is_some();
        if flags & OPCODE != 0 {
            // Without an OPT record, the sender would conclude that EDNS is what is unsupported (RFC 6891 6.1.1).
            let edns = question.edns.filter(|_| is_valid);
            return Some(Question { fault: Some(Outcome::Unsupported), edns, ..head });
        }
        if !is_valid {
            return Some(Question { fault: Some(Outcome::Malformed), ..head });
        }
        if question.edns.is_some_and(|edns| edns.version > 0) {
            question.fault = Some(Outcome::UnknownVersion);
        }
        Some(question)
    }

    /// Reads everything after the header. `None` if it is malformed.
    fn read_sections(&mut self, [questions, records @ ..]: [u16; 4], body: &'a [u8]) -> Option<()> {
        if questions != 1 {
            return None;
        }
        let mut reader = Reader(body);
        loop {
            match usize::from(reader.byte()?) {
                0 => break,
                length @ 1..=LABEL => drop(reader.take(length)?),
                // There is no earlier name that a pointer could mean.
                _ => return None,
            }
        }
        self.name = &body[..body.len() - reader.0.len() - 1];
        if self.name.len() > name::LONGEST {
            return None;
        }
        (self.kind, self.class) = (reader.number()?, reader.number()?);
        self.section = &body[..body.len() - reader.0.len()];
        // Each record takes some bytes, so a wrong count ends this soon.
        for _ in 0..records.into_iter().map(u32::from).sum() {
            reader.skip_name()?;
            let (kind, size) = (reader.number()?, reader.number()?);
            let [_, version, flags, _] = *reader.take(4)? else { return None };
            let length = reader.number()?;
            reader.take(usize::from(length))?;
            if kind == kind::OPT
                && self.edns.replace(Edns { size, version, dnssec_ok: flags & 0x80 }).is_some()
            {
                return None;
            }
        }
        Some(())
    }

    /// Longest answer that the resolver takes.
    pub(super) fn limit(&self, transport: Transport) -> usize {
        let offered = self.edns.map_or(PLAIN_DATAGRAM, |edns| edns.size.max(PLAIN_DATAGRAM));
        usize::from(match transport {
            Transport::Datagram => offered.min(DATAGRAM),
            Transport::LocalDatagram => offered.min(DNS_LOCAL_DATAGRAM),
            // Its length has two bytes.
            Transport::Stream => u16::MAX,
        })
    }
}

/// Bytes that are still to be read.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn byte(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    fn number(&mut self) -> Option<u16> {
        self.take(2).map(|bytes| u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    fn skip_name(&mut self) -> Option<()> {
        loop {
            match self.byte()? {
                0 => return Some(()),
                POINTER.. => return self.byte().map(drop),
                length => drop(self.take(usize::from(length))?),
            }
        }
    }
}

/// A name in an answer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Name<'a> {
    /// The name of the question.
    Asked,
    /// The domain itself.
    Domain,
    /// A name directly below the domain.
    Below(&'a [u8]),
    /// Any name, encoded with the root.
    Whole(&'a [u8]),
}

/// Section of an answer. They follow each other in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Answer,
    Authority,
    Additional,
}

/// An answer that is being written.
#[derive(Debug)]
pub(super) struct Answer<'a> {
    bytes: &'a mut Vec<u8>,
    question: &'a Question<'a>,
    domain: &'a [u8],
    /// Place of the domain in the question, to which names can point.
    domain_at: Option<u16>,
    limit: usize,
    /// Number of records in each section.
    counts: [u16; 3],
    pub(super) is_authoritative: bool,
    /// Whether an answer did not fit. The resolver then asks again over TCP.
    pub(super) is_cut: bool,
}

impl<'a> Answer<'a> {
    /// Begins an answer of at most `limit` bytes, which replaces the contents of `bytes`.
    pub(super) fn new(
        question: &'a Question<'a>,
        domain: &'a [u8],
        limit: usize,
        bytes: &'a mut Vec<u8>,
    ) -> Answer<'a> {
        bytes.clear();
        bytes.resize(HEADER, 0);
        bytes.extend_from_slice(question.section);
        let domain_at = name::strip(question.name, domain).map(|before| (HEADER + before.len()) as u16);
        let limit = limit - question.edns.map_or(0, |_| OPT_LENGTH);
        Answer {
            bytes,
            question,
            domain,
            domain_at,
            limit,
            counts: [0; 3],
            is_authoritative: false,
            is_cut: false,
        }
    }

    /// Whether the section of answers is empty.
    pub(super) fn is_empty(&self) -> bool {
        self.counts[0] == 0
    }

    /// Adds a record whose data `write` appends. Returns whether it fits; if not, nothing is added.
    pub(super) fn record(
        &mut self,
        section: Section,
        (owner, kind, ttl): (Name<'_>, u16, u32),
        write: impl FnOnce(&mut Self),
    ) -> bool {
        let later = &self.counts[section as usize + 1..];
        debug_assert!(later.iter().all(|count| *count == 0), "sections are written in their order");
        let start = self.bytes.len();
        self.name(owner);
        self.numbers([kind, IN]);
        self.put(&ttl.to_be_bytes());
        let data = self.bytes.len() + 2;
        self.numbers([0]);
        write(self);
        let length = self.bytes.len() - data;
        if self.bytes.len() > self.limit {
            self.bytes.truncate(start);
            return false;
        }
        self.bytes[data - 2..data].copy_from_slice(&(length as u16).to_be_bytes());
        self.counts[section as usize] += 1;
        true
    }

    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    pub(super) fn numbers<const N: usize>(&mut self, numbers: [u16; N]) {
        for number in numbers {
            self.put(&number.to_be_bytes());
        }
    }

    /// Writes a text of at most 255 bytes behind its length.
    pub(super) fn text(&mut self, text: &[u8]) {
        self.bytes.push(text.len() as u8);
        self.put(text);
    }

    /// Writes a name as short as possible.
    pub(super) fn name(&mut self, name: Name<'_>) {
        match (name, self.domain_at) {
            (Name::Asked, _) => self.pointer(HEADER as u16),
            (Name::Whole(name), _) => self.put(name),
            (Name::Domain, Some(at)) => self.pointer(at),
            (Name::Below(label), Some(_)) => {
                self.text(label);
                self.name(Name::Domain);
            }
            (Name::Domain, None) => self.whole_name(None),
            (Name::Below(label), None) => self.whole_name(Some(label)),
        }
    }

    fn pointer(&mut self, at: u16) {
        self.numbers([u16::from(POINTER) << 8 | at]);
    }

    /// Writes a name in full, as the target of a service must be (RFC 2782).
    pub(super) fn whole_name(&mut self, below: Option<&[u8]>) {
        if let Some(label) = below {
            self.text(label);
        }
        self.put(self.domain);
        self.bytes.push(0);
    }

    /// Ends the answer.
    pub(super) fn finish(mut self, outcome: Outcome) {
        let code = outcome as u16;
        let Question { id, flags, section, edns, .. } = *self.question;
        let mut additional = self.counts[2];
        if let Some(edns) = edns {
            additional += 1;
            self.bytes.push(0);
            self.numbers([kind::OPT, DATAGRAM]);
            // The upper bits of the outcome, the version, the flags, and the length of the data.
            self.put(&[(code >> 4) as u8, 0, edns.dnssec_ok, 0, 0, 0]);
        }
        let flag = |is_set: bool, flag: u16| if is_set { flag } else { 0 };
        let flags = RESPONSE
            | flags
            | flag(self.is_authoritative, AUTHORITATIVE)
            | flag(self.is_cut, CUT)
            | (code & 0x000f);
        let questions = u16::from(!section.is_empty());
        let [answers, authority, _] = self.counts;
        for (place, number) in self
            .bytes
            .as_chunks_mut::<2>()
            .0
            .iter_mut()
            .zip([id, flags, questions, answers, authority, additional])
        {
            place.copy_from_slice(&number.to_be_bytes());
        }
    }
}

//! Messages of agents about leases, and their bytes.
//!
//! Proposers send requests, and voters respond. All that one host has for another at a time shares a packet.
//! The format is postcard, so a later release may add variants at the end of each enum; an agent that does not know one
//! ignores the packet. Fields that came later are in a trailer after the message, which older agents do not read.
//!
//! Invariant: whatever [`Message::decode`] returns stays within the bounds of `limits.rs`.

use super::TIMES;
use crate::limits;
use crate::text::Text;
use crate::time::Duration;
use crate::wire::native;
use serde::{Deserialize, Serialize};

/// Bytes that a request or response takes beside its names, at most.
const ENTRY_OVERHEAD: usize = 42;

/// Upper bound of the duration of any grant.
pub(super) const LONGEST: Duration = TIMES[1].saturating_add(limits::LEASE_ENDS_IN).saturating_mul(2);

/// One packet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// From a host that wants, holds or gives back leases, to a voter.
    Asks(Letter<Ask>),
    /// From a voter. Nobody answers it.
    Answers(Letter<Answer>),
    /// From a voter to any member, and from others to voters: the list that the sender has.
    Tells(Roll),
}

/// A list of voters, as a host announces it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roll {
    /// Fingerprint of the list.
    pub list: u64,
    /// Names of the voters.
    pub voters: Vec<Text>,
    /// Longest grant duration, in milliseconds.
    pub longest: u64,
    /// Milliseconds for which grants may still run that the host gave under an earlier list.
    pub earlier: u64,
    /// Whether the host knows another one with this list, or has had a lease as its only voter.
    pub is_shared: bool,
    /// Whether a voter with another list, or a host with earlier grants, shall answer.
    pub asks: bool,
}

/// A batch of requests or of responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letter<W> {
    /// Fingerprint of the sender's list of voters. Only entries under the receiver's own list count.
    pub list: u64,
    /// Random number of the asking agent's run. An answer returns it, so that nobody takes an answer to an earlier run
    /// for one to this run.
    pub life: u64,
    /// The entries; none if the sender of a response has another list.
    pub words: Vec<W>,
}

/// A request about a lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ask {
    /// Name of the lease.
    pub name: Text,
    /// Ballot, which no other request of this run has unless it is a duplicate.
    pub ballot: u64,
    /// The request.
    pub what: Request,
    /// Time that the host needs to end its work, in whole milliseconds. The lease is to last longer by that. It is in
    /// the trailer, and older voters do not see it.
    #[serde(skip)]
    pub ends_in: Duration,
    /// Whether the host does not wait: it wants the lease only if nobody has had it since it began to ask. This is in the
    /// trailer too.
    #[serde(skip)]
    pub tries: bool,
}

/// The part of a message's trailer for one request or response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TrailerEntry {
    /// Milliseconds.
    ends_in: u32,
    /// [`Ask::tries`], or [`Answer::may_rest`].
    flag: bool,
}

/// What a proposer requests of a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Request {
    /// Promise to ignore lower ballots. Whoever asks this waits in turn from then on.
    Prepare {
        /// Number of hosts that may hold the name.
        of: u8,
        /// Higher ones come first.
        priority: i32,
        /// Whether a holder of lower priority shall give way.
        takes_back: bool,
        /// Milliseconds for which the host has wanted the lease.
        waited: u64,
    },
    /// Grant a slot, or grant it for longer.
    Propose {
        /// Number of hosts that may hold the name.
        of: u8,
        /// Slot, from 0 on.
        place: u8,
        /// Fencing token: the ballot with which it began.
        number: u64,
    },
    /// The lease with this token has ended, or will never begin.
    Release {
        /// Fencing token of the lease.
        number: u64,
    },
    /// The host does not wait any more.
    Withdraw,
}

/// A voter's response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Name of the lease.
    pub name: Text,
    /// Ballot of the request.
    pub ballot: u64,
    /// Lowest ballot that the voter accepts.
    pub next: u64,
    /// The answer.
    pub what: Reply,
    /// Time by which a grant lasts longer, as it was asked for. It is zero if the voter does not know of that, or cannot
    /// do it.
    #[serde(skip)]
    pub ends_in: Duration,
    /// Whether the host is so far back in the queue that it need not ask again for long. The voter wakes it with
    /// [`Reply::Free`].
    #[serde(skip)]
    pub may_rest: bool,
}

/// What a voter responds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Lower ballots are ignored from now on.
    Promise {
        /// Slots that somebody holds, one bit for each.
        taken: u64,
    },
    /// The slot is granted.
    Grant {
        /// Highest priority of those who wait and want to take the lease back.
        rival: Option<i32>,
    },
    /// The lease has ended here.
    Released,
    /// The ballot is too low.
    Low,
    /// All slots are taken.
    Held {
        /// Name of a holder.
        by: Text,
    },
    /// Others come first.
    Turn,
    /// The voter has just started, and may have forgotten what it granted.
    Abstain,
    /// Another number of hosts may hold the name than was asked for.
    Size {
        /// Number of hosts that may hold it.
        of: u8,
    },
    /// The voter knows too many leases.
    Full,
    /// The receiver shall ask now: a slot is free, or its rest is over. It is unsolicited.
    Free,
}

impl Ask {
    /// A request without a stop time. Its round sets the ballot.
    pub fn new(name: &Text, what: Request) -> Ask {
        Ask { name: name.clone(), ballot: 0, what, ends_in: Duration::ZERO, tries: false }
    }
}

impl Answer {
    /// A response without a trailer.
    pub fn new(name: &Text, ballot: u64, next: u64, what: Reply) -> Answer {
        Answer { name: name.clone(), ballot, next, what, ends_in: Duration::ZERO, may_rest: false }
    }
}

impl Message {
    /// Decodes a packet; `None` if it is malformed or beyond the bounds.
    pub fn decode(bytes: &[u8]) -> Option<Message> {
        if bytes.len() > limits::DATAGRAM {
            return None;
        }
        let (mut message, trailer) = postcard::take_from_bytes::<Message>(bytes).ok()?;
        if !trailer.is_empty() {
            message = with_trailer(message, postcard::from_bytes(trailer).ok()?)?;
        }
        message.is_valid().then_some(message)
    }

    /// The bytes of the message.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        native::append(self, &mut bytes);
        let entry = |ends_in, flag| TrailerEntry { ends_in: millis(ends_in), flag };
        let trailer: Vec<TrailerEntry> = match self {
            Message::Asks(batch) => batch.words.iter().map(|ask| entry(ask.ends_in, ask.tries)).collect(),
            Message::Answers(batch) => {
                batch.words.iter().map(|answer| entry(answer.ends_in, answer.may_rest)).collect()
            }
            Message::Tells(_) => Vec::new(),
        };
        if trailer.iter().any(|entry| *entry != TrailerEntry::default()) {
            native::append(&trailer, &mut bytes);
        }
        bytes
    }

    /// Whether it stays within the limits, on which the voter relies.
    fn is_valid(&self) -> bool {
        let is_name = |name: &Text| (1..=limits::LEASE_NAME).contains(&name.len());
        let is_slot = |slot: u8, slots: u8| slots <= limits::LEASE_PLACES && slot < slots;
        let has_valid_slots = |request: Request| match request {
            Request::Prepare { of: slots, .. } => is_slot(0, slots),
            Request::Propose { of: slots, place: slot, .. } => is_slot(slot, slots),
            Request::Release { .. } | Request::Withdraw => true,
        };
        match self {
            Message::Asks(batch) => {
                batch.words.iter().all(|ask| is_name(&ask.name) && has_valid_slots(ask.what))
            }
            Message::Answers(batch) => batch.words.iter().all(|answer| is_name(&answer.name)),
            Message::Tells(announcement) => {
                let longest_ms = u128::from(announcement.longest.max(announcement.earlier));
                (1..=limits::LEASE_VOTERS).contains(&announcement.voters.len())
                    && longest_ms <= LONGEST.as_millis()
            }
        }
    }
}

/// The message with the fields of its trailer; `None` if that does not fit it.
fn with_trailer(mut message: Message, trailer: Vec<TrailerEntry>) -> Option<Message> {
    let longest_ms = millis(limits::LEASE_ENDS_IN);
    let is_within_limit = trailer.iter().all(|entry| entry.ends_in <= longest_ms);
    let fits = |entries: usize| is_within_limit && entries == trailer.len();
    match &mut message {
        Message::Asks(batch) if fits(batch.words.len()) => {
            for (ask, entry) in batch.words.iter_mut().zip(trailer) {
                ask.ends_in = Duration::from_millis(entry.ends_in.into());
                ask.tries = entry.flag;
            }
        }
        Message::Answers(batch) if fits(batch.words.len()) => {
            for (answer, entry) in batch.words.iter_mut().zip(trailer) {
                answer.ends_in = Duration::from_millis(entry.ends_in.into());
                answer.may_rest = entry.flag;
            }
        }
        Message::Asks(_) | Message::Answers(_) => return None,
        Message::Tells(_) => {}
    }
    Some(message)
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

/// A request or response, which can share a packet.
pub(super) trait Entry: Sized {
    /// Most bytes that it may take.
    fn size(&self) -> usize;

    /// The packet of these entries.
    fn message(batch: Letter<Self>) -> Message;
}

impl Entry for Ask {
    fn size(&self) -> usize {
        ENTRY_OVERHEAD + self.name.len()
    }

    fn message(batch: Letter<Ask>) -> Message {
        Message::Asks(batch)
    }
}

impl Entry for Answer {
    fn size(&self) -> usize {
        let by = if let Reply::Held { by } = &self.what { by.len() } else { 0 };
        ENTRY_OVERHEAD + self.name.len() + by
    }

    fn message(batch: Letter<Answer>) -> Message {
        Message::Answers(batch)
    }
}

/// Puts entries into as few packets as hold them.
pub(super) fn packets<E: Entry>(fingerprint: u64, run: u64, entries: Vec<E>) -> Vec<Vec<u8>> {
    let mut batches: Vec<Vec<E>> = Vec::new();
    let mut size = 0;
    for entry in entries {
        size += entry.size();
        match batches.last_mut() {
            Some(batch) if size <= limits::LEASE_PACKET => batch.push(entry),
            _ => {
                size = entry.size();
                batches.push(vec![entry]);
            }
        }
    }
    let encode = |words| E::message(Letter { list: fingerprint, life: run, words }).encode();
    batches.into_iter().map(encode).collect()
}

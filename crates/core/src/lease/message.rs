//! Messages of agents about leases, and their bytes.
//!
//! Hosts that want leases ask, and voters answer. All that one host has to say to another at a time shares a packet.
//! The form is postcard, so a later release may add variants at the end of each enum; an agent that does not know one
//! ignores the packet. Words that came later stand behind the message, where older agents do not look.
//!
//! Invariant: whatever [`Message::decode`] returns stays within the bounds of `limits.rs`.

use super::TIMES;
use crate::limits;
use crate::text::Text;
use crate::time::Duration;
use crate::wire::native;
use serde::{Deserialize, Serialize};

/// Bytes that a word takes beside its names, at most.
const ENTRY_OVERHEAD: usize = 42;

/// Upper bound of the time of any grant.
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

/// A list of voters, as a host tells it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roll {
    /// Fingerprint of the list.
    pub list: u64,
    /// Names of the voters.
    pub voters: Vec<Text>,
    /// Longest time of a grant, in milliseconds.
    pub longest: u64,
    /// Milliseconds for which grants may still run that the host gave under an earlier list.
    pub earlier: u64,
    /// Whether the host knows another one with this list.
    pub is_shared: bool,
    /// Whether a voter with another list, or a host with earlier grants, shall answer.
    pub asks: bool,
}

/// Words of one kind with what they have in common.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letter<W> {
    /// Fingerprint of the sender's list of voters. Only words under the receiver's own list count.
    pub list: u64,
    /// Random number of the asking agent's life. An answer returns it, so that nobody takes an answer to an earlier life
    /// for one to this life.
    pub life: u64,
    /// The words; none if the sender of an answer has another list.
    pub words: Vec<W>,
}

/// Question or statement about a lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ask {
    /// Name of the lease.
    pub name: Text,
    /// Ballot, which no other ask of this life has unless it is the same ask again.
    pub ballot: u64,
    /// The question.
    pub what: Request,
    /// Time that the host needs to end its work, in whole milliseconds. The lease is to last longer by that. It stands
    /// behind the message, and older voters do not see it.
    #[serde(skip)]
    pub ends_in: Duration,
    /// Whether the host does not wait: it wants the lease only if nobody has had it since it began to ask. This stands there
    /// too.
    #[serde(skip)]
    pub tries: bool,
}

/// What stands behind a message for each of its words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TrailerEntry {
    /// Milliseconds.
    ends_in: u32,
    /// [`Ask::tries`], or [`Answer::may_rest`].
    flag: bool,
}

/// Question to a voter.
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
    /// Grant a place, or grant it for longer.
    Propose {
        /// Number of hosts that may hold the name.
        of: u8,
        /// Place, from 0 on.
        place: u8,
        /// Number of the lease: the ballot with which it began.
        number: u64,
    },
    /// The lease with this number has ended, or will never begin.
    Release {
        /// Number of the lease.
        number: u64,
    },
    /// The host does not wait any more.
    Withdraw,
}

/// Answer of a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Name of the lease.
    pub name: Text,
    /// Ballot of the question.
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

/// Answer of a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Lower ballots are ignored from now on.
    Promise {
        /// Places that somebody holds, one bit for each.
        taken: u64,
    },
    /// The place is granted.
    Grant {
        /// Highest priority of those who wait and want to take the lease back.
        rival: Option<i32>,
    },
    /// The lease has ended here.
    Released,
    /// The ballot is too low.
    Low,
    /// All places are taken.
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
    /// The receiver shall ask now: a place is free, or its rest is over. This answers no question.
    Free,
}

impl Ask {
    /// An ask that needs no time. Its round sets the ballot.
    pub fn new(name: &Text, what: Request) -> Ask {
        Ask { name: name.clone(), ballot: 0, what, ends_in: Duration::ZERO, tries: false }
    }
}

impl Answer {
    /// An answer with nothing behind the message.
    pub fn new(name: &Text, ballot: u64, next: u64, what: Reply) -> Answer {
        Answer { name: name.clone(), ballot, next, what, ends_in: Duration::ZERO, may_rest: false }
    }
}

impl Message {
    /// Decodes a packet; `None` if it is malformed or beyond the bounds.
    pub fn decode(bytes: &[u8]) -> Option<Message> {
        let (mut message, trailer) =
            postcard::take_from_bytes(bytes).ok().filter(|_| bytes.len() <= limits::DATAGRAM)?;
        if !trailer.is_empty() {
            message = with_trailer(message, postcard::from_bytes(trailer).ok()?)?;
        }
        let is_name = |name: &Text| (1..=limits::LEASE_NAME).contains(&name.len());
        let are_places = |of: u8, place: u8| of <= limits::LEASE_PLACES && place < of;
        let is_valid = match &message {
            Message::Asks(letter) => letter.words.iter().all(|ask| {
                is_name(&ask.name)
                    && match ask.what {
                        Request::Prepare { of, .. } => are_places(of, 0),
                        Request::Propose { of, place, .. } => are_places(of, place),
                        Request::Release { .. } | Request::Withdraw => true,
                    }
            }),
            Message::Answers(letter) => letter.words.iter().all(|answer| is_name(&answer.name)),
            Message::Tells(roll) => {
                (1..=limits::LEASE_VOTERS).contains(&roll.voters.len())
                    && u128::from(roll.longest.max(roll.earlier)) <= LONGEST.as_millis()
            }
        };
        is_valid.then_some(message)
    }

    /// The bytes of the message.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        native::append(self, &mut bytes);
        let more = |ends_in, flag| TrailerEntry { ends_in: millis(ends_in), flag };
        let trailer: Vec<TrailerEntry> = match self {
            Message::Asks(letter) => letter.words.iter().map(|ask| more(ask.ends_in, ask.tries)).collect(),
            Message::Answers(letter) => {
                letter.words.iter().map(|word| more(word.ends_in, word.may_rest)).collect()
            }
            Message::Tells(_) => Vec::new(),
        };
        if trailer.iter().any(|more| *more != TrailerEntry::default()) {
            native::append(&trailer, &mut bytes);
        }
        bytes
    }
}

/// The message with what stood behind it, for each word; `None` if that does not fit.
fn with_trailer(mut message: Message, trailer: Vec<TrailerEntry>) -> Option<Message> {
    let count = match &message {
        Message::Asks(letter) => letter.words.len(),
        Message::Answers(letter) => letter.words.len(),
        Message::Tells(_) => return Some(message),
    };
    let longest = millis(limits::LEASE_ENDS_IN);
    if trailer.len() != count || trailer.iter().any(|more| more.ends_in > longest) {
        return None;
    }
    for (place, TrailerEntry { ends_in, flag }) in trailer.into_iter().enumerate() {
        let ends_in = Duration::from_millis(ends_in.into());
        match &mut message {
            Message::Asks(letter) => {
                (letter.words[place].ends_in, letter.words[place].tries) = (ends_in, flag);
            }
            Message::Answers(letter) => {
                (letter.words[place].ends_in, letter.words[place].may_rest) = (ends_in, flag);
            }
            Message::Tells(_) => {}
        }
    }
    Some(message)
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

/// A word that can share a packet.
pub(super) trait Entry: Sized {
    /// Most bytes that it may take.
    fn size(&self) -> usize;

    /// The packet of these words.
    fn message(letter: Letter<Self>) -> Message;
}

impl Entry for Ask {
    fn size(&self) -> usize {
        ENTRY_OVERHEAD + self.name.len()
    }

    fn message(letter: Letter<Ask>) -> Message {
        Message::Asks(letter)
    }
}

impl Entry for Answer {
    fn size(&self) -> usize {
        let by = if let Reply::Held { by } = &self.what { by.len() } else { 0 };
        ENTRY_OVERHEAD + self.name.len() + by
    }

    fn message(letter: Letter<Answer>) -> Message {
        Message::Answers(letter)
    }
}

/// Puts words into as few packets as hold them.
pub(super) fn packets<W: Entry>(list: u64, run: u64, words: Vec<W>) -> Vec<Vec<u8>> {
    let mut letters: Vec<Vec<W>> = Vec::new();
    let mut size = 0;
    for word in words {
        size += word.size();
        match letters.last_mut() {
            Some(letter) if size <= limits::LEASE_PACKET => letter.push(word),
            _ => {
                size = word.size();
                letters.push(vec![word]);
            }
        }
    }
    letters.into_iter().map(|words| W::message(Letter { list, life: run, words }).encode()).collect()
}

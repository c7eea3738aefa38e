//! A member as the operator sees it, and the events that report changes.

mod head;

pub use self::head::MemberHead;

use crate::crypto::Key;
use crate::exchange_error::ExchangeError;
use crate::io::StreamId;
use crate::limits;
pub use crate::swim::State;
use crate::text::Text;
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Tags of a node: short texts by name.
pub type Tags = BTreeMap<Text, Text>;

/// Whether a name follows the rules for validated names: at most 128 bytes, and no character with a special meaning in
/// shells, tables or files (gossip.md 13.3). Underscores are allowed because they are common in practice.
pub fn is_plain_name(name: &[u8]) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    name.len() <= limits::PLAIN_NAME && name.iter().all(is_plain)
}

/// An IP address in the exact form in which its owner announced it.
///
/// IPv4 travels as 4 bytes or as 16 mapped bytes. Peers compare the bytes, so the form must be kept (spec
/// gossip.md 3.7). Two values are equal if their bytes are equal; compare [`ip`](WireAddr::ip) to find out whether two
/// hosts are the same.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireAddr {
    bytes: [u8; 16],
    short: bool,
}

impl WireAddr {
    /// Returns `None` unless there are 4 or 16 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<WireAddr> {
        let mut full = [0; 16];
        full.get_mut(..bytes.len())?.copy_from_slice(bytes);
        matches!(bytes.len(), 4 | 16).then_some(WireAddr { bytes: full, short: bytes.len() == 4 })
    }

    /// Takes the short form (4 bytes) for IPv4.
    pub fn from_ip(ip: IpAddr) -> WireAddr {
        let bytes: &[u8] = match &ip {
            IpAddr::V4(v4) => &v4.octets(),
            IpAddr::V6(v6) => &v6.octets(),
        };
        WireAddr::from_bytes(bytes).expect("an IP address has 4 or 16 bytes")
    }

    /// This IP address in the form of this one: in 16 bytes if this one has so many.
    #[must_use]
    pub fn with_ip(&self, ip: IpAddr) -> WireAddr {
        match ip {
            IpAddr::V4(v4) if !self.short => WireAddr::from_ip(IpAddr::V6(v4.to_ipv6_mapped())),
            ip => WireAddr::from_ip(ip),
        }
    }

    /// The bytes that are sent: 4 or 16.
    pub fn as_bytes(&self) -> &[u8] {
        if self.short { &self.bytes[..4] } else { &self.bytes }
    }

    /// The IP address. A mapped IPv4 address is returned as IPv4.
    pub fn ip(&self) -> IpAddr {
        if self.short {
            let [a, b, c, d, ..] = self.bytes;
            return IpAddr::V4(Ipv4Addr::new(a, b, c, d));
        }
        Ipv6Addr::from(self.bytes).to_canonical()
    }
}

impl std::fmt::Debug for WireAddr {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.ip(), if self.short { "" } else { " (16 bytes)" })
    }
}

/// Version vector: memberlist minimum, maximum, current; Serf minimum, maximum, current (gossip.md 3.6).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Versions(pub [u8; 6]);

/// The program behind a member, as far as its [`Versions`] show it (native.md 1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerKind {
    /// Serf, or Villein with Serf's dialect. A member that is known only from a snapshot has this kind too, until it is heard.
    Serf,
    /// A program that drives a [`Node`](crate::Node) without an agent. It knows absences, and answers no calls of agents.
    Bare,
    /// An agent of a release before 0.5. It gossips in the native dialect, and is otherwise treated like Serf.
    Outdated,
    /// An agent with leases, the catalog and the store.
    Agent,
}

impl Versions {
    /// The lowest memberlist protocol with the [native dialect](crate::wire::native). Serf's agents understand at most 5, and
    /// they accept nodes that understand more.
    pub const NATIVE: u8 = 6;

    /// The highest memberlist protocol that an agent announces.
    const AGENT: u8 = 10;

    /// The highest memberlist protocol, and the highest Serf protocol, of a node without an agent. Serf's protocols end at 5, and
    /// all agents accept a node that claims to understand more.
    const BARE: u8 = 7;

    /// Versions that one of Serf's agents announces when it speaks Serf protocol `serf`.
    pub const fn ours(serf: u8) -> Versions {
        Versions([1, 5, 2, 2, 5, serf])
    }

    /// The same versions, for a node that a program drives without an agent.
    pub(crate) const fn bare(serf: u8) -> Versions {
        Versions([1, Versions::BARE, 2, 2, Versions::BARE, serf])
    }

    /// The same versions, for a node whose application is an agent.
    pub const fn agent(serf: u8) -> Versions {
        Versions([1, Versions::AGENT, 2, 2, 5, serf])
    }

    /// These versions for a node whose application is an agent. With Serf's dialect, they do not show that.
    pub(crate) const fn with_agent(self) -> Versions {
        if self.are_native() { Versions::agent(self.0[5]) } else { self }
    }

    /// These versions for a node inside a program, whose services end with it.
    pub(crate) const fn embedded(mut self) -> Versions {
        self.0[4] = 6;
        self
    }

    /// The program that announces these versions.
    pub const fn kind(self) -> PeerKind {
        match self.memberlist_max() {
            ..Versions::NATIVE => PeerKind::Serf,
            Versions::BARE if self.0[4] == Versions::BARE => PeerKind::Bare,
            Versions::NATIVE..Versions::AGENT => PeerKind::Outdated,
            Versions::AGENT.. => PeerKind::Agent,
        }
    }

    /// Whether the node has an agent that takes the calls and messages of other agents.
    pub const fn is_agent(self) -> bool {
        matches!(self.kind(), PeerKind::Agent)
    }

    /// Whether the node understands the native dialect.
    pub const fn are_native(self) -> bool {
        self.memberlist_max() >= Versions::NATIVE
    }

    /// Whether the node understands the mention of an event.
    pub(crate) const fn know_mentions(self) -> bool {
        matches!(self.kind(), PeerKind::Agent | PeerKind::Bare)
    }

    /// Whether the node announces its absences, and understands those of others.
    pub const fn know_absences(self) -> bool {
        matches!(self.kind(), PeerKind::Agent | PeerKind::Bare)
    }

    /// Highest memberlist protocol that the node understands.
    pub const fn memberlist_max(self) -> u8 {
        self.0[1]
    }
}

/// State of a member in the Serf layer (gossip.md 13.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// Not a member.
    None = 0,
    /// The member takes part in the cluster.
    Alive = 1,
    /// The member has announced that it leaves.
    Leaving = 2,
    /// The member has left.
    Left = 3,
    /// The member stopped answering without announcing a leave.
    Failed = 4,
}

impl Status {
    /// The word that commands print.
    pub const fn name(self) -> &'static str {
        match self {
            Status::None => "none",
            Status::Alive => "alive",
            Status::Leaving => "leaving",
            Status::Left => "left",
            Status::Failed => "failed",
        }
    }

    /// Whether the member still takes part in the cluster; a member that is leaving does.
    pub const fn is_here(self) -> bool {
        matches!(self, Status::Alive | Status::Leaving)
    }
}

/// State of a member that has gone, or is about to, and said that it comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// Its agent is being restarted. The member counts as alive.
    Restarting,
    /// Its host is shut down, and still has time to come back. The member counts as left.
    Away,
    /// The next agent has not started in time, or its host fell silent. The member counts as failed.
    NotRestarted,
    /// Its host has not come back in time. The member counts as failed.
    NotBack,
}

/// A member as reported to the operator.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// Unique in the cluster.
    pub name: Text,
    /// Address, in the form in which the member announced it.
    pub addr: WireAddr,
    /// Gossip port.
    pub port: u16,
    /// Tags that the member announced.
    pub tags: Tags,
    /// See [`Status`].
    pub status: Status,
    /// See [`Versions`].
    pub versions: Versions,
}

impl Member {
    /// Address and port of the member's gossip socket.
    pub fn socket_addr(&self) -> SocketAddr {
        SocketAddr::new(self.addr.ip(), self.port)
    }
}

/// State of a node in the gossip layer (gossip.md 9.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing<'a> {
    /// Unique in the cluster.
    pub name: &'a [u8],
    /// Incarnation of the newest accepted claim.
    pub incarnation: u32,
    /// See [`State`].
    pub state: State,
}

/// Kind of a member event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberEventKind {
    /// The members joined or came back.
    Join,
    /// The members left gracefully.
    Leave,
    /// The members failed.
    Failed,
    /// The members changed their tags or addresses.
    Update,
    /// The members were forgotten.
    Reap,
}

impl MemberEventKind {
    /// The name that handlers and streams use, for example `member-join`.
    pub const fn name(self) -> &'static str {
        match self {
            MemberEventKind::Join => "member-join",
            MemberEventKind::Leave => "member-leave",
            MemberEventKind::Failed => "member-failed",
            MemberEventKind::Update => "member-update",
            MemberEventKind::Reap => "member-reap",
        }
    }
}

/// Identifies one query in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryKey {
    /// Query clock of the node that asked.
    pub ltime: u64,
    /// Random number drawn by the node that asked.
    pub id: u32,
}

/// Events for the application (gossip.md 13.7), after coalescing.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// Something happened to these members.
    Members {
        /// The kind of change.
        kind: MemberEventKind,
        /// The members, sorted by name; never empty.
        members: Vec<Member>,
    },
    /// A custom event.
    User {
        /// Event clock of the event.
        ltime: u64,
        /// Chosen by the user.
        name: Text,
        /// Chosen by the user.
        payload: Option<Box<[u8]>>,
        /// Whether the event may be coalesced.
        coalesce: bool,
    },
    /// A query that this node is asked to answer, with `Command::Respond`.
    Query {
        /// Identifies the query in the answer.
        key: QueryKey,
        /// Chosen by the user.
        name: Text,
        /// Chosen by the user.
        payload: Option<Box<[u8]>>,
        /// No answer is sent after this time.
        deadline: Instant,
    },
    /// A node acknowledged a query of this node.
    QueryAck {
        /// The query.
        key: QueryKey,
        /// Name of the node that acknowledged.
        from: Text,
    },
    /// A node answered a query of this node.
    QueryResponse {
        /// The query.
        key: QueryKey,
        /// Name of the node that answered.
        from: Text,
        /// Its answer.
        payload: Option<Box<[u8]>>,
        /// Whether the payload is only the beginning of the answer.
        is_cut: bool,
    },
    /// A node has no answer to a query of this node, because its program failed.
    QueryFailed {
        /// The query.
        key: QueryKey,
        /// Name of the node.
        from: Text,
        /// The reason, for people.
        why: Text,
    },
    /// The time for answers to a query of this node is over.
    QueryDone {
        /// The query.
        key: QueryKey,
    },
    /// Something happened in a call between the applications of this node and another one.
    Call {
        /// The call. If another node has called, this is the first that is heard of it.
        call: StreamId,
        /// The news.
        news: CallNews,
    },
    /// The application of another node has said something in a datagram.
    Told {
        /// Address from which it came.
        from: SocketAddr,
        /// The message.
        body: Box<[u8]>,
    },
    /// This node lost the vote about its name and must stop without a leave (gossip.md 13.12).
    NameLost {
        /// Votes for this node.
        matching: usize,
        /// All votes.
        responses: usize,
    },
    /// A key query changed the keys of this node, and the new keys must be saved. The answer to the query waits for
    /// `Command::KeyringKept`. Sent only with `Config::keyring_file`.
    KeyringChanged {
        /// Number that `Command::KeyringKept` must return.
        token: u64,
        /// All keys, the primary one first.
        keys: Vec<Key>,
    },
}

/// News of a call between two applications.
#[derive(Clone, Debug, PartialEq)]
pub enum CallNews {
    /// The other application has said something.
    Heard {
        /// Address of the other end of the stream.
        from: SocketAddr,
        /// The message; not empty.
        body: Box<[u8]>,
        /// Whether the message came encrypted.
        is_sealed: bool,
    },
    /// The call is over, because the other side has hung up or cannot be reached.
    Lost(ExchangeError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_follows_from_the_protocol_and_the_mark() {
        for (memberlist, serf, kind) in [
            (0, 0, PeerKind::Serf),
            (5, 5, PeerKind::Serf),
            // An embedded agent with Serf's dialect.
            (5, 6, PeerKind::Serf),
            (6, 5, PeerKind::Outdated),
            (7, 5, PeerKind::Outdated),
            (7, 7, PeerKind::Bare),
            (9, 6, PeerKind::Outdated),
            (10, 5, PeerKind::Agent),
            (10, 6, PeerKind::Agent),
            (11, 5, PeerKind::Agent),
        ] {
            assert_eq!(Versions([1, memberlist, 2, 2, serf, 5]).kind(), kind, "{memberlist} {serf}");
        }
    }

    #[test]
    fn plain_names_are_letters_digits_and_three_signs() {
        for name in ["a", "Web-01.eu_west", &"n".repeat(128)] {
            assert!(is_plain_name(name.as_bytes()), "{name}");
        }
        for name in ["a b", "a/b", "a|b", "caf\u{e9}", "a\n", "a\0", "$(a)", &"n".repeat(129)] {
            assert!(!is_plain_name(name.as_bytes()), "{name}");
        }
    }
}

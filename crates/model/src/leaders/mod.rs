//! Who leads each duty, who has led it before, and why it has moved (leaders.md).
//!
//! Invariant: these records only inform. No lease depends on them.

mod table;

pub use self::table::Table;

use std::collections::BTreeMap;

use crate::text::time::span;
use serde::{Deserialize, Serialize};
use villein_core::Node;
use villein_core::election::LeaseNumber;
use villein_core::limits::{LEASE_NAME, LEASE_PLACES, NAME};
use villein_core::member::{Member, PeerKind, Status};
use villein_core::text::Text;
use villein_core::time::Duration;

/// Bytes of the reason why a term has ended.
const TERM_REASON: usize = 200;

/// Shortest time between two terms that is called an outage. A heartbeat's interval and a failover stay below it.
const DUTY_OUTAGE: Duration = Duration::from_secs(45);

/// Time after a duty's last term for which its name stays reserved. It outlasts an outage, and frees a removed duty's name.
const DUTY_NAME_RESERVED: Duration = Duration::from_hours(24);

/// Begins the phrase of a leader that has given way to another. [`Reason`] has no variant for that, and agents of release 0.6
/// could not decode a new one, so these words are part of the protocol.
pub const OUTRANKED: &str = "it ran for ";

/// The time for which one host has held one lease of a duty. Agents send and store it, so a new field needs a new format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Term {
    pub id: TermId,
    pub node: Text,
    /// Fencing token of the lease, or the number of a term without a quorum.
    pub token: LeaseNumber,
    /// Seconds since 1970, by the leader's clock.
    pub began: i64,
    /// Whether an operator has moved the duty to this host, or has dismissed the failover.
    pub is_claimed: bool,
    /// `None` while it lasts, and if its host could not report the end.
    pub end: Option<End>,
}

/// Identifies a term, and orders those of one slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TermId {
    pub duty: Text,
    pub slot: u8,
    /// The fencing token, or more if an earlier term has a higher one because the voters have lost their state.
    pub rank: u64,
}

/// The end of a term, as its host reports it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct End {
    pub reason: Reason,
    /// Seconds since 1970.
    pub at: i64,
}

/// Why a term has ended. Of two reports the later variant wins, so the least informative one is first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reason {
    Expired,
    NoQuorum,
    /// A host check has failed.
    Unhealthy,
    /// The guard has given up, with this phrase.
    Guard(String),
    Preempted,
    Reconfigured,
    Drained,
    AgentStopped,
    ShutDown,
}

/// Two successive terms of one slot.
#[derive(Clone, Copy, Debug)]
pub struct Move<'a> {
    pub from: &'a Term,
    pub to: &'a Term,
    /// All terms of their slot.
    slot: &'a [Term],
}

/// The leaders of all duties, as DNS, templates and clients read them.
#[derive(Debug, Default)]
pub struct Leaders {
    /// Duty and host of each open term, sorted.
    open: Vec<(Text, Text)>,
    /// When each duty last had a leader, in seconds since 1970; the maximum if it has one.
    last_led: BTreeMap<Text, i64>,
    /// [`Table::revision`] of which they were made.
    revision: u64,
    changes: u64,
}

impl Term {
    fn is_valid(&self) -> bool {
        (1..=LEASE_NAME).contains(&self.id.duty.len())
            && self.id.slot < LEASE_PLACES
            && self.node.len() <= NAME
            && self.end.as_ref().is_none_or(|end| end.reason.phrase().len() <= TERM_REASON)
    }

    /// Adds another report of this term. The order of the reports makes no difference.
    fn merge(&mut self, other: Term) {
        if self.has_lease_of(&other) {
            // An agent that resumes a lease without its stored terms reports a later beginning.
            self.began = self.began.min(other.began);
            self.is_claimed |= other.is_claimed;
            self.end = self.end.take().max(other.end);
        } else if other > *self {
            *self = other;
        }
    }

    fn has_lease_of(&self, other: &Term) -> bool {
        self.node == other.node && self.token == other.token
    }
}

impl Reason {
    pub fn of_guard(phrase: &str) -> Reason {
        Reason::Guard(phrase[..phrase.floor_char_boundary(TERM_REASON)].to_owned())
    }

    /// Follows the name of the leader and a colon.
    pub fn phrase(&self) -> &str {
        match self {
            Reason::Expired => "its lease expired",
            Reason::NoQuorum => "it could not reach a quorum of voters",
            Reason::Unhealthy => "a host check failed",
            Reason::Guard(phrase) => phrase,
            Reason::Preempted => "it was preempted by a host with a higher priority",
            Reason::Reconfigured => "its configuration changed",
            Reason::Drained => "the host was drained",
            Reason::AgentStopped => "its agent was stopped",
            Reason::ShutDown => "the host was shut down",
        }
    }
}

impl<'a> Move<'a> {
    /// The moves of one slot, oldest first. A term that only continues the lease of the previous one is none.
    pub fn all(slot: &'a [Term]) -> impl Iterator<Item = Move<'a>> {
        let pairs = slot.windows(2).map(move |pair| Move { from: &pair[0], to: &pair[1], slot });
        pairs.filter(|one| !one.from.has_lease_of(one.to))
    }

    /// Whether an operator or the configuration has asked for it.
    pub fn is_planned(self) -> bool {
        use Reason::{AgentStopped, Drained, Preempted, Reconfigured, ShutDown};
        matches!(self.reason(), Some(Preempted | Reconfigured | Drained | AgentStopped | ShutDown))
    }

    /// Whether it counts towards flapping.
    pub fn counts_as_failure(self) -> bool {
        !self.is_planned() && !self.to.is_claimed
    }

    /// Whether a second leader has given way to the one that had led all along.
    pub fn ends_overlap(self) -> bool {
        self.is_outlasted_by(self.to)
    }

    /// Whether both hosts have led at once. With `take_back`, the winner can be the one that began later.
    pub fn is_overlap(self) -> bool {
        self.ends_overlap() || self.reason().is_some_and(|reason| reason.phrase().starts_with(OUTRANKED))
    }

    /// Whether it is an overlap that no operator has dismissed.
    pub fn counts_as_overlap(self) -> bool {
        !self.to.is_claimed && self.is_overlap()
    }

    fn reason(self) -> Option<&'a Reason> {
        self.from.end.as_ref().map(|end| &end.reason)
    }

    /// Whether the host of this term has led both before and after the move, as one side of a partition does without a quorum.
    fn is_outlasted_by(self, term: &Term) -> bool {
        let same_lease = || self.slot.iter().filter(|other| other.has_lease_of(term));
        term.token.is_elected()
            && same_lease().any(|other| other.id <= self.from.id)
            && same_lease().any(|other| other.id >= self.to.id)
    }

    /// The rest of a sentence that begins with the name of the duty. It is not escaped.
    pub fn describe(self) -> String {
        let why = match self.reason() {
            None => "the host stopped responding, and its lease expired",
            Some(Reason::Preempted) if self.to.is_claimed => "an operator moved it",
            Some(reason) => reason.phrase(),
        };
        let outage = self.from.end.as_ref().and_then(|end| outage_between(end.at, self.to.began));
        let outage = outage.map_or_default(|time| format!("; the outage lasted about {}", span(time)));

        let (from, to) = (&self.from.node, &self.to.node);
        if from == to {
            format!("restarted on {to}: {why}{outage}")
        } else if self.is_outlasted_by(self.from) {
            format!("also ran on {to}, which did not hear {from}")
        } else if self.ends_overlap() {
            format!("stayed on {to}, and stopped on {from}: {why}")
        } else {
            format!("moved from {from} to {to}: {why}{outage}")
        }
    }
}

impl Leaders {
    /// Brings the view up to date, and returns whether it has changed.
    #[inline]
    pub fn follow(&mut self, table: &Table) -> bool {
        self.revision != table.revision() && self.rebuild(table)
    }

    fn rebuild(&mut self, table: &Table) -> bool {
        let mut open: Vec<_> = table.open().map(|term| (term.id.duty.clone(), term.node.clone())).collect();
        open.sort();
        open.dedup();
        let has_changed = open != self.open;
        let mut last_led = BTreeMap::<Text, i64>::new();
        for term in table.slots().filter_map(<[Term]>::last) {
            let until = last_led.entry(term.id.duty.clone()).or_insert(i64::MIN);
            *until = term.end.as_ref().map_or(i64::MAX, |end| end.at).max(*until);
        }
        *self = Leaders {
            open,
            last_led,
            revision: table.revision(),
            changes: self.changes + u64::from(has_changed),
        };
        has_changed
    }

    /// Whether a duty of this name has a leader, or has had one lately.
    pub fn knows(&self, name: &[u8], unix_seconds: i64) -> bool {
        let reserved = DUTY_NAME_RESERVED.as_secs().cast_signed();
        self.last_led.get(name).is_some_and(|until| unix_seconds < until.saturating_add(reserved))
    }

    /// A number that grows with each change.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Each duty with each of its leaders, sorted. A host that has failed or left leads nothing.
    pub fn live<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = (&'a Text, Member)> {
        self.open.iter().filter_map(|(duty, host)| {
            let member = node.member(host).filter(|member| member.status == Status::Alive)?;
            // Any other program under that name would never end the term. A member from the snapshot looks like Serf.
            let may_lead = matches!(member.versions.kind(), PeerKind::Agent | PeerKind::Serf);
            may_lead.then_some((duty, member))
        })
    }
}

/// The time between two terms, which are given in seconds since 1970, if it is more than a failover takes.
pub fn outage_between(ended: i64, began: i64) -> Option<Duration> {
    let time = Duration::from_secs(u64::try_from(began.saturating_sub(ended)).ok()?);
    (time >= DUTY_OUTAGE).then_some(time)
}

/// Decodes the stored terms and encodes them again, for the fuzzer. `None` if the file is damaged.
pub fn rewrite(file: &[u8]) -> Option<Vec<u8>> {
    let mut table = Table::default();
    let stored = Table::decode(file)?;
    table.merge(stored.terms);
    Some(table.encode(stored.heartbeat))
}

//! Leases under a list that the store decides (store.md 2).
//!
//! A new list applies at once: voters keep their grants and refuse other generations, and holders renew with the same token.
//! Invariant: a response counts for a seat only if it comes from the replica ID of that seat.

use super::blank::blank_wait;
use super::message::{LONGEST, Message};
use super::proposer::Cx;
use super::voter::Voter;
use super::{Action, Leases, Outbox, Past, Terms, VoterSet};
use crate::store::{Phase, ReplicaId, Seat, VoterList};
use crate::text::Text;
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh64::xxh64;

/// What a change of voters must know of a host's leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseStatus {
    /// Fingerprint of the list in use.
    pub list: u64,
    /// Whether the host is a voter under it.
    pub votes: bool,
    /// Whether it could grant a lease now, if it were asked.
    pub is_ready: bool,
    /// A ballot above all that it has used or accepted.
    pub ballot: u64,
    /// Time until its last grant under an earlier list ends.
    pub earlier: Duration,
    /// The longest grant that it has given or asked for.
    pub longest: Duration,
}

impl LeaseStatus {
    pub(crate) fn is_valid(&self) -> bool {
        self.earlier.max(self.longest) <= LONGEST && self.ballot < 1 << 62
    }
}

impl Terms {
    fn managed(own: Text, list: &VoterList, id: Option<ReplicaId>) -> Terms {
        let seats: Vec<&Seat> = list.lease_voters().collect();
        let fingerprint = list.fingerprint();
        let side = |is_member: fn(&Seat) -> bool| {
            let members = seats.iter().enumerate().filter(|(_, seat)| is_member(seat));
            members.fold(0, |side: VoterSet, (index, _)| side | (1 << index))
        };
        let new_side = side(|seat| seat.votes);
        let old_side = if list.phase == Phase::Joint { side(|seat| seat.is_outgoing) } else { new_side };
        let reply_fingerprint = |seat: &&Seat| xxh64(&seat.id.to_le_bytes(), fingerprint);
        // A host with the seat's name but another replica ID does not have that seat's grants.
        let is_own = |seat: &&Seat| Some(seat.id) == id && seat.name == own;
        Terms {
            voters: seats.iter().map(|seat| seat.name.clone()).collect(),
            time: list.lease_time,
            fingerprint,
            reply_fingerprints: seats.iter().map(reply_fingerprint).collect(),
            sides: [new_side, old_side],
            own_index: seats.iter().position(is_own),
            identity: id.unwrap_or(0),
            is_managed: true,
            own,
        }
    }
}

/// Does what [`Leases::new`] does, under a list that is [in force](VoterList::is_in_force).
pub fn resume_leases(
    own: Text,
    (list, id): (&VoterList, Option<ReplicaId>),
    seed: [u8; 32],
    past: Past<'_>,
    now: Instant,
) -> Leases {
    let mut leases = Leases::new(Terms::managed(own, list, id), seed, past, now);
    leases.enter(list, id, &past);
    leases
}

/// Applies a list that is [in force](VoterList::is_in_force), or a new replica ID of this host.
pub fn adopt(
    leases: &mut Leases,
    now: Instant,
    (list, id): (&VoterList, Option<ReplicaId>),
    out: &mut Vec<Action>,
) {
    let terms = Terms::managed(leases.terms.own.clone(), list, id);
    if terms == leases.terms {
        return;
    }
    leases.now = leases.now.max(now);
    leases.terms = terms;
    let past = leases.past;
    leases.enter(list, id, &past);
    let mut outbox = Outbox::default();
    let (proposer, cx) = leases.proposer(&mut outbox);
    proposer.restart(&mut Cx { rival: None, ..cx });
    leases.finish(outbox, out);
}

/// What this host's leases tell the store about a change of voters.
pub fn lease_status(leases: &Leases, now: Instant) -> LeaseStatus {
    let ballot = leases.proposer.highest_ballot();
    let ends_in = leases.proposer.longest_stop_time();
    let voter = leases.voter.as_ref();
    LeaseStatus {
        list: leases.terms.fingerprint,
        votes: leases.terms.own_index.is_some(),
        is_ready: voter.is_some_and(|voter| voter.is_ready(now)) && !leases.lists.blocks_grants(now),
        ballot: voter.map_or(0, Voter::next_ballot).max(ballot.saturating_add(1)),
        earlier: leases.earlier_until.since(now).max(blank_wait(leases, now)),
        longest: leases.longest().max(leases.past.longest).max(leases.terms.grant(ends_in)).min(LONGEST),
    }
}

/// Whether this host has a managed list, and the sender of this lease message has another one.
pub fn uses_other_list(leases: &Leases, message: &[u8]) -> bool {
    let terms = &leases.terms;
    terms.is_managed
        && Message::decode(message).is_some_and(|message| match message {
            Message::Asks(batch) => batch.list != terms.fingerprint,
            Message::Answers(batch) => batch.list != terms.fingerprint && batch.words.is_empty(),
            Message::Tells(_) => true,
        })
}

impl Leases {
    fn enter(&mut self, list: &VoterList, id: Option<ReplicaId>, past: &Past<'_>) {
        self.lists.retire(self.now);
        self.silent.fill(None);
        self.proposer.raise(list.floor);
        // A learner's abstention runs while it catches up.
        if self.voter.is_none() && id.is_some() {
            self.voter = Some(Voter::new(&self.terms, past, self.now));
        }
        if let Some(voter) = &mut self.voter {
            voter.is_blocked = self.lists.blocks_grants(self.now);
            self.earlier_until = voter.enter(self.now, &self.terms, list.floor, list.first_token);
        }
    }
}

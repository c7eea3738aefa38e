//! Chooses the voters among the candidates (store.md 1).
//!
//! Invariant: a voter is replaced only by a better candidate, so that choosing again changes nothing. Their number falls only
//! if an operator asks for that.

use std::collections::BTreeSet;
use villein_core::internal::store::{Role, Seat, VoterList};
use villein_core::text::Text;

#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) name: &'a Text,
    pub(super) zone: &'a [u8],
    pub(super) seat: Option<&'a Seat>,
    /// A voter that stays only for want of a successor.
    pub(super) is_unfit: bool,
    pub(super) is_silent: bool,
    pub(super) is_ephemeral: bool,
    pub(super) since: i64,
}

impl Candidate<'_> {
    pub(super) fn votes(&self) -> bool {
        self.seat.is_some_and(|seat| seat.votes)
    }

    /// The lowest is the best next voter. A change that has begun in the log counts for more than the present lease list,
    /// so that a new leader continues it.
    fn rank(&self, chosen: &[Candidate<'_>]) -> impl Ord + use<'_> {
        let neighbours = chosen.iter().filter(|other| other.zone == self.zone).count();
        let is_outside = self.seat.is_none_or(|seat| seat.role != Role::Voter);
        (
            self.is_unfit,
            self.is_ephemeral,
            neighbours,
            is_outside,
            !self.votes(),
            self.is_silent,
            self.seat.is_none(),
            self.since,
            self.name,
        )
    }
}

pub(super) fn select<'a>(list: &VoterList, mut candidates: Vec<Candidate<'a>>) -> Vec<Candidate<'a>> {
    let present: BTreeSet<&Text> =
        list.seats.iter().filter(|seat| seat.votes).map(|seat| &seat.name).collect();
    let count = if list.pins.is_empty() {
        let (size, fit) =
            (usize::from(list.size), candidates.iter().filter(|candidate| !candidate.is_unfit).count());
        present.len().min(size).max((fit.min(size).max(1) - 1) | 1)
    } else {
        // Until all pinned hosts are there, the present voters stay, and a wiped one is still taken back.
        let is_complete =
            list.pins.iter().all(|pin| candidates.iter().any(|candidate| candidate.name == pin));
        let names = if is_complete { list.pins.iter().collect() } else { present };
        candidates.retain(|candidate| names.contains(candidate.name));
        names.len()
    };
    let mut chosen = Vec::new();
    while chosen.len() < count
        && let Some(best) = candidates.iter().min_by_key(|candidate| candidate.rank(&chosen)).copied()
    {
        candidates.retain(|candidate| candidate.name != best.name);
        chosen.push(best);
    }
    chosen
}

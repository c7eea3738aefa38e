//! Chooses the voters among the candidates (store.md 1).
//!
//! Invariant: a voter is replaced only by a better candidate, so that choosing again changes nothing. Their number falls only
//! if an operator asks for that.

use std::collections::BTreeSet;

use villein_core::store::{Role, Seat, VoterList};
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
    /// It is drained, shutting down or away.
    pub(super) in_maintenance: bool,
    /// When it first knew of the store.
    pub(super) since: i64,
}

/// The lowest is the best next voter. Each field decides only if those before it are equal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank<'a> {
    is_unfit: bool,
    /// It comes before the maintenance, so that a host which is expected back keeps its vote from one that may vanish.
    is_ephemeral: bool,
    in_maintenance: bool,
    chosen_in_zone: usize,
    /// A change that has begun in the log counts for more than the present lease list, so that a new leader continues it.
    lacks_log_vote: bool,
    lacks_lease_vote: bool,
    is_silent: bool,
    lacks_seat: bool,
    since: i64,
    name: &'a Text,
}

impl Candidate<'_> {
    pub(super) fn votes(&self) -> bool {
        self.seat.is_some_and(|seat| seat.votes)
    }

    fn rank(&self, chosen: &[Candidate<'_>]) -> Rank<'_> {
        Rank {
            is_unfit: self.is_unfit,
            is_ephemeral: self.is_ephemeral,
            in_maintenance: self.in_maintenance,
            chosen_in_zone: chosen.iter().filter(|other| other.zone == self.zone).count(),
            lacks_log_vote: self.seat.is_none_or(|seat| seat.role != Role::Voter),
            lacks_lease_vote: !self.votes(),
            is_silent: self.is_silent,
            lacks_seat: self.seat.is_none(),
            since: self.since,
            name: self.name,
        }
    }
}

/// The next voters, one for each host. The candidates include the present ones.
pub(super) fn select<'a>(list: &VoterList, mut candidates: Vec<Candidate<'a>>) -> Vec<Candidate<'a>> {
    let present: BTreeSet<&Text> =
        list.seats.iter().filter(|seat| seat.votes).map(|seat| &seat.name).collect();
    let count = if list.pins.is_empty() {
        let size = usize::from(list.size);
        let fit =
            candidates.iter().filter(|candidate| !candidate.is_unfit && !candidate.in_maintenance).count();
        // An even number of voters tolerates no more failures than the odd one below it.
        present.len().min(size).max(useful_size(fit.min(size)))
    } else {
        // Until all pinned hosts are there, the present voters stay, and a wiped one is still taken back.
        let is_complete =
            list.pins.iter().all(|pin| candidates.iter().any(|candidate| candidate.name == pin));
        let names = if is_complete { list.pins.iter().collect() } else { present.clone() };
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
    let is_operators_choice = !list.pins.is_empty() || present.len() > usize::from(list.size);
    assert!(
        chosen.len() >= present.len() || is_operators_choice,
        "the number of voters does not fall by itself"
    );
    chosen
}

/// The host that keeps a second copy beside a single voter, as a learner. The candidates include those in maintenance.
pub(super) fn standby<'a>(
    list: &VoterList,
    target: &[Candidate<'_>],
    candidates: &[Candidate<'a>],
) -> Option<Candidate<'a>> {
    let [voter] = target else { return None };
    let is_fit = |one: &&Candidate<'_>| one.name != voter.name && !one.is_unfit && list.pins.is_empty();
    let rank =
        |one: &&Candidate<'a>| (one.is_silent, one.seat.is_none(), one.is_ephemeral, one.since, one.name);
    candidates.iter().filter(is_fit).min_by_key(rank).copied()
}

/// The largest odd number that is not above this one, or 1.
pub(super) fn useful_size(number: usize) -> usize {
    number.saturating_sub(1) | 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{list, seat};

    /// Each host is a letter, its zone, and flags: `+` votes, `!` is unfit, `?` is silent, `~` is ephemeral, `*` is in maintenance. The
    /// first has known the store longest.
    fn chosen(size: u8, pins: &str, hosts: &str) -> String {
        let hosts: Vec<_> = hosts.split(' ').map(|host| (host, seat(&host[..1]))).collect();
        let candidates: Vec<_> = hosts
            .iter()
            .zip(0..)
            .map(|((host, seat), since)| Candidate {
                name: &seat.name,
                zone: &host.as_bytes()[1..2],
                seat: host.contains('+').then_some(seat),
                is_unfit: host.contains('!'),
                is_silent: host.contains('?'),
                is_ephemeral: host.contains('~'),
                in_maintenance: host.contains('*'),
                since,
            })
            .collect();
        let seats = candidates.iter().filter_map(|one| one.seat.cloned()).collect();
        let list =
            VoterList { seats, size, pins: pins.as_bytes().chunks(1).map(Text::from).collect(), ..list() };
        let mark = |one: &Candidate<'_>| format!("{}{}", one.name, if one.is_unfit { "!" } else { "" });
        let mut names: Vec<String> = select(&list, candidates).iter().map(mark).collect();
        names.sort();
        names.concat()
    }

    #[test]
    fn selection_follows_the_preferences() {
        for (why, size, pins, hosts, expected) in [
            ("two hosts have one voter", 3, "", "a1 b1+", "b"),
            ("the longest members fill vacancies", 3, "", "d1 c1 b1 a1+", "acd"),
            ("four hosts have three voters", 5, "", "a1+ b1 c1 d1", "abc"),
            ("an adopted size is kept", 5, "", "a1+ b1 c1 d1 e1 f1", "abcde"),
            ("voters stay", 3, "", "a1 b1+ c1+ d1+", "bcd"),
            ("silence alone replaces no voter", 3, "", "a1+? b1+ c1+ d1", "abc"),
            ("an unfit voter is replaced", 3, "", "a1+! b2+ c3+ d3~", "bcd"),
            ("the number does not shrink", 3, "", "a1+! b1+! c1+", "a!b!c"),
            ("unfit voters cause no growth", 3, "", "a1+! b1 c1", "b"),
            ("a new zone gets a voter", 3, "", "a1+ b1+ c2+ d3", "acd"),
            ("an equal spread changes nothing", 3, "", "a2 b1+ c1+ d2+", "bcd"),
            ("ephemeral hosts come last", 3, "", "a1+ b1+ c2+~ d1", "abd"),
            ("a drained voter hands its vote on", 3, "", "a1+* b1+ c1+ d1", "bcd"),
            ("even if that costs a zone", 3, "", "a1+* b2+ c3+ d3", "bcd"),
            ("even if it is silent by now", 3, "", "a1+*? b1+ c1+ d1", "bcd"),
            ("but not to an ephemeral host", 3, "", "a1+* b1+ c1+ d1~", "abc"),
            ("unless it is one itself", 3, "", "a1+*~ b1+ c1+ d1~", "bcd"),
            ("the second of two hosts takes it", 3, "", "a1+* b1", "b"),
            ("drained voters cause no growth", 3, "", "a1+* b1 c1", "b"),
            ("a drained pin stays", 3, "abc", "a1+* b1+ c1+ d1", "abc"),
            ("a smaller size drops the lost voter first", 1, "", "a1+! b1+ c1+", "b"),
            ("silent voters go first", 3, "", "a1+? b1+ c1+? d1+ e1+", "bde"),
            ("a host has one vote", 3, "", "a1+! b1+! c1+ a1", "ab!c"),
            ("pins override preferences", 3, "d", "a1+ b2+ c3+ d1~", "d"),
            ("a missing pin changes nothing", 3, "ade", "a1+ b1+ c1+ d1", "abc"),
            ("a pinned voter is not replaced", 3, "abc", "a1+! b1+ c1+ d1", "a!bc"),
            ("a wiped pin is taken back", 3, "abc", "a1+! b1+ c1+ a1", "abc"),
        ] {
            assert_eq!(chosen(size, pins, hosts), expected, "{why}");
        }
    }
}

//! The recent terms of all duties, as every agent replicates them.
//!
//! Invariant: two tables that have merged each other's terms are equal. So no clock decides what is dropped.

use super::{Move, Term, TermId};
use crate::limits::DUTY_FLAPPING;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use villein_core::text::Text;

/// Terms of all duties that an agent keeps. With the longest names and reasons they fit into one message of a call.
const TERMS: usize = 1024;

/// Terms that are kept for each slot of a duty: a screen of `villein why`.
const TERMS_PER_SLOT: usize = 32;

/// First bytes of the state file. The terms follow in postcard, and then perhaps a heartbeat, which 0.6 ignores.
const MAGIC: &[u8] = b"villein leaders 1\n";

#[derive(Debug, Default)]
pub struct Table {
    /// Sorted by their IDs.
    terms: Vec<Term>,
    digest: u32,
    revision: u64,
}

/// The contents of the state file.
#[derive(Debug, Default)]
pub struct Stored {
    pub terms: Vec<Term>,
    /// When the agent was last known to run, in seconds since 1970.
    pub heartbeat: Option<i64>,
}

impl Table {
    /// Adds reports of terms. Returns the new terms of the slots that were known before.
    pub fn merge(&mut self, reports: Vec<Term>) -> Vec<TermId> {
        let mut reports: Vec<Term> = reports.into_iter().take(TERMS).filter(Term::is_valid).collect();
        reports.retain(|report| self.get(&report.id) != Some(report));
        if reports.is_empty() {
            return Vec::new();
        }
        let is_new = |id: &&TermId| {
            self.get(id).is_none()
                && self.slot(&id.duty, id.slot).first().is_some_and(|first| first.id < **id)
        };
        let new = reports.iter().map(|report| &report.id).filter(is_new).cloned().collect();
        for report in reports {
            match self.position(&report.id) {
                Ok(at) => self.terms[at].merge(report),
                Err(at) => self.terms.insert(at, report),
            }
        }
        self.trim();
        let digest = crc32fast::hash(&self.encode(None));
        self.revision += u64::from(std::mem::replace(&mut self.digest, digest) != digest);
        new
    }

    /// Drops the terms with the most successors first. An older term that outlived its successor would lead again.
    fn trim(&mut self) {
        let successors: Vec<usize> = self.slots().flat_map(|slot| (0..slot.len()).rev()).collect();
        let mut all: Vec<(usize, Term)> = successors.into_iter().zip(self.terms.drain(..)).collect();
        all.retain(|(successors, _)| *successors < TERMS_PER_SLOT);
        if all.len() > TERMS {
            all.sort_by_cached_key(|(successors, term)| {
                (*successors, term.end.is_some(), Reverse(term.id.rank))
            });
            all.truncate(TERMS);
            all.sort_by(|(_, one), (_, other)| one.id.cmp(&other.id));
        }
        self.terms.extend(all.into_iter().map(|(_, term)| term));
    }

    fn position(&self, id: &TermId) -> Result<usize, usize> {
        self.terms.binary_search_by(|term| term.id.cmp(id))
    }

    pub fn get(&self, id: &TermId) -> Option<&Term> {
        self.position(id).ok().map(|at| &self.terms[at])
    }

    pub fn terms(&self) -> &[Term] {
        &self.terms
    }

    /// The terms of each slot, oldest first.
    pub fn slots(&self) -> impl Iterator<Item = &[Term]> {
        self.terms.chunk_by(|one, other| one.id.duty == other.id.duty && one.id.slot == other.id.slot)
    }

    /// The terms of one slot, oldest first.
    pub fn slot(&self, duty: &Text, slot: u8) -> &[Term] {
        let order = |term: &Term| (&term.id.duty, term.id.slot).cmp(&(duty, slot));
        let start = self.terms.partition_point(|term| order(term).is_lt());
        &self.terms[start..self.terms.partition_point(|term| order(term).is_le())]
    }

    /// The terms that have neither an end nor a successor.
    pub fn open(&self) -> impl Iterator<Item = &Term> {
        self.slots().filter_map(<[Term]>::last).filter(|term| term.end.is_none())
    }

    pub fn moves(&self) -> impl Iterator<Item = Move<'_>> {
        self.slots().flat_map(Move::all)
    }

    /// The move with which this term began.
    pub fn move_to(&self, id: &TermId) -> Option<Move<'_>> {
        Move::all(self.slot(&id.duty, id.slot)).find(|one| one.to.id == *id)
    }

    /// The duties that flap, each with its recent unplanned moves, oldest first. Slots count separately, because one outage
    /// can move all of them.
    pub fn flapping(&self, unix_seconds: i64) -> BTreeMap<&Text, Vec<Move<'_>>> {
        let (count, window) = DUTY_FLAPPING;
        let mut recent = BTreeMap::<_, Vec<Move<'_>>>::new();
        for one in self.moves().filter(|one| one.counts_as_failure()) {
            if one.to.began.abs_diff(unix_seconds) < window.as_secs() {
                recent.entry((&one.to.id.duty, one.to.id.slot)).or_default().push(one);
            }
        }
        recent
            .into_iter()
            .filter(|(_, moves)| moves.len() >= count)
            .map(|((duty, _), moves)| (duty, moves))
            .collect()
    }

    /// Equal for equal tables; 0 for an empty one.
    pub fn digest(&self) -> u32 {
        self.digest
    }

    /// A number that grows with each change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Contents of the state file.
    pub fn encode(&self, heartbeat: Option<i64>) -> Vec<u8> {
        let mut file = MAGIC.to_vec();
        postcard::to_extend(&self.terms, &mut file).expect("a vector has room");
        if let Some(time) = heartbeat {
            postcard::to_extend(&time, &mut file).expect("a vector has room");
        }
        file
    }

    pub fn decode(file: &[u8]) -> Option<Stored> {
        let (terms, rest) = postcard::take_from_bytes(file.strip_prefix(MAGIC)?).ok()?;
        Some(Stored { terms, heartbeat: postcard::from_bytes(rest).ok() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leaders::{End, Leaders, Reason, rewrite};
    use proptest::prelude::*;

    fn term(slot: u8, token: u64, node: &str, reason: Option<Reason>) -> Term {
        let (id, end) =
            (TermId { duty: "vip".into(), slot, rank: token }, reason.map(|reason| End { reason, at: 0 }));
        Term { id, node: node.into(), token: token.into(), began: 0, is_claimed: false, end }
    }

    fn table(terms: impl IntoIterator<Item = Term>) -> Table {
        let mut table = Table::default();
        for term in terms {
            table.merge(vec![term]);
        }
        table
    }

    #[test]
    fn newest_term_of_each_slot_leads_until_it_ends() {
        let mut table = table([term(0, 9, "b", None), term(0, 5, "a", None), term(1, 7, "c", None)]);
        let leaders = |table: &Table| table.open().map(|term| term.node.to_string()).collect::<String>();
        assert_eq!(leaders(&table), "bc");
        table.merge(vec![term(0, 9, "b", Some(Reason::Drained)), term(0, 9, "b", None)]);
        assert_eq!(leaders(&table), "c");
    }

    #[test]
    fn duty_is_known_until_a_day_after_its_last_term() {
        let knows = |reason, name: &str, now| {
            let mut leaders = Leaders::default();
            leaders.follow(&table([term(0, 5, "a", None), term(0, 9, "b", reason)]));
            leaders.knows(name.as_bytes(), now)
        };
        assert!(knows(None, "vip", 1 << 40) && !knows(None, "other", 0));
        assert!(knows(Some(Reason::Drained), "vip", 86_399) && !knows(Some(Reason::Drained), "vip", 86_400));
    }

    #[test]
    fn flapping_counts_recent_unplanned_moves() {
        let moves =
            |count, reason: Reason| table((0..=count).map(|token| term(0, token, "a", Some(reason.clone()))));
        assert_eq!(moves(3, Reason::NoQuorum).flapping(1799).len(), 1);
        assert!(moves(3, Reason::NoQuorum).flapping(1800).is_empty());
        assert!(moves(2, Reason::NoQuorum).flapping(0).is_empty());
        assert!(moves(9, Reason::Drained).flapping(0).is_empty());
    }

    #[test]
    fn leader_that_outlasts_a_partition_has_not_moved() {
        let elected = |rank, lease: u64, node, reason| Term {
            token: (u64::MAX - lease).into(),
            ..term(0, rank, node, reason)
        };
        let table = table([
            elected(1, 1, "a", None),
            elected(2, 2, "b", Some(Reason::of_guard("it ran on both"))),
            elected(3, 1, "a", Some(Reason::Drained)),
            elected(4, 3, "b", None),
        ]);
        let expected = [
            "also ran on b, which did not hear a",
            "stayed on a, and stopped on b: it ran on both",
            "moved from a to b: the host was drained",
        ];
        assert_eq!(table.moves().map(Move::describe).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn full_table_drops_history_before_leaders() {
        let mut table = Table::default();
        for token in 0..20 {
            table.merge((0..64).map(|slot| term(slot, token, "a", None)).collect());
        }
        assert_eq!(
            (table.terms().len(), table.open().filter(|term| term.token == 19.into()).count()),
            (TERMS, 64)
        );
    }

    fn terms() -> impl Strategy<Value = Vec<Term>> {
        let reason = prop::option::of(prop::sample::select(vec![Reason::Expired, Reason::of_guard("x")]));
        let one = (0..50_u64, "[ab]", reason, 0..3_i64)
            .prop_map(|(token, node, reason, began)| Term { began, ..term(0, token, &node, reason) });
        prop::collection::vec(one, 0..90)
    }

    proptest! {
        #[test]
        fn order_of_reports_makes_no_difference(terms in terms()) {
            let (one, other) = (table(terms.clone()), table(terms.into_iter().rev()));
            prop_assert_eq!((one.terms(), one.digest()), (other.terms(), other.digest()));
            prop_assert!(one.terms().len() <= TERMS_PER_SLOT);
        }

        #[test]
        fn damaged_file_is_refused_or_repaired(terms in terms(), index: prop::sample::Index, byte: u8, heartbeat: Option<i64>) {
            let mut file = table(terms).encode(heartbeat);
            prop_assert_eq!(rewrite(&file), Some(file.clone()));
            *index.get_mut(&mut file) = byte;
            let once = rewrite(&file);
            prop_assert_eq!(once.as_deref().and_then(rewrite), once);
        }
    }
}

//! Coverage of a campaign. It fails the campaign if a fault never struck, a note never appeared or a rule was never
//! applied, because then the campaign proves nothing about them.

use std::collections::{BTreeMap, BTreeSet};

use super::faults::Fault;
use crate::checkers::Court;
use crate::network::Strikes;
use crate::world::{Sight, Watcher, World};
use clap::ValueEnum;
use villein_core::io::Action;
use villein_core::note::Note;

/// Number of worlds from which on every fault and rule must have come up.
const WORLDS_FOR_RULES: u64 = 200;

/// The same for notes. Some need a rare coincidence, which a few hundred worlds miss with some seeds.
const WORLDS_FOR_NOTES: u64 = 2_000;

/// Notes that cannot appear in any world of a swarm, with the reasons.
const BEYOND: [(&str, &[&str]); 5] = [
    ("each world is one cluster, in which votes decide about names", &["Stranger", "NameKept"]),
    (
        "small worlds fill no table and no queue",
        &[
            "StreamLimit",
            "RelayLimit",
            "TableFull",
            "MembersFull",
            "IntentsFull",
            "SnapshotMembersFull",
            "SlotFull",
            "QueueDepth",
            "QueueFull",
            "MoreAlike",
            "EventTooOld",
            "QueryTooOld",
        ],
    ),
    (
        "only a broken or hostile peer says such things",
        &[
            "AliveRefused",
            "Irrefutable",
            "PingMisdirected",
            "SerfMalformed",
            "ClockJump",
            "FilterInvalid",
            "FilterLimit",
            "FilterMalformed",
            "InternalQueryUnknown",
            "CoordinateRefused",
        ],
    ),
    (
        "the snapshots are those that the nodes wrote",
        &[
            "SnapshotAddressBad",
            "SnapshotLineUnknown",
            "SnapshotTimeBad",
            "SnapshotTimeAbsurd",
            "SnapshotSeedOdd",
        ],
    ),
    (
        "with these settings everything fits into a packet and is gossiped in time",
        &["DatagramTooLong", "TooLongToGossip", "LetterLost", "RespondFailed", "VoteFailed", "LeaveTimeout"],
    ),
];

/// Number of times that each fault, note and rule came up.
#[derive(Clone, Debug, Default)]
pub(super) struct Coverage {
    faults: BTreeMap<Fault, u64>,
    notes: BTreeMap<&'static str, u64>,
    rules: BTreeMap<&'static str, u64>,
    strikes: Strikes,
}

impl Coverage {
    /// Counts the faults that are planned in a world.
    pub(super) fn plan(&mut self, faults: BTreeSet<Fault>) {
        for fault in faults {
            *self.faults.entry(fault).or_default() += 1;
        }
    }

    /// Counts how often each rule was applied in a world.
    pub(super) fn count_rules(&mut self, court: &Court) {
        for (rule, count) in court.judged() {
            *self.rules.entry(rule).or_default() += count;
        }
    }

    /// Counts the faults of the network in a world.
    pub(super) fn strike(&mut self, strikes: Strikes) {
        self.strikes += strikes;
    }

    pub(super) fn merge(&mut self, other: &Coverage) {
        let add = |into: &mut BTreeMap<&'static str, u64>, from: &BTreeMap<&'static str, u64>| {
            for (name, count) in from {
                *into.entry(name).or_default() += count;
            }
        };
        add(&mut self.notes, &other.notes);
        add(&mut self.rules, &other.rules);
        other.faults.iter().for_each(|(fault, count)| *self.faults.entry(*fault).or_default() += count);
        self.strikes += other.strikes;
    }

    /// Faults, notes and rules that should have come up in so many worlds, apart from the faults that were left out.
    pub(super) fn gaps(&self, worlds: u64, without: &BTreeSet<Fault>) -> Vec<String> {
        if worlds < WORLDS_FOR_RULES {
            return Vec::new();
        }

        let faults = Fault::value_variants().iter().filter(|fault| !without.contains(fault));
        let faults = faults
            .filter(|fault| !self.faults.contains_key(fault))
            .map(|fault| format!("fault {}", fault.name()));
        let is_beyond = |name: &str| BEYOND.iter().any(|(_, names)| names.contains(&name));
        let is_missing = |name: &&&str| !self.notes.contains_key(**name) && !is_beyond(name);
        let expected: &[&str] = if worlds >= WORLDS_FOR_NOTES { Note::NAMES } else { &[] };
        let notes = expected.iter().filter(is_missing).map(|name| format!("note {name}"));
        let rules =
            self.rules.iter().filter(|(_, count)| **count == 0).map(|(rule, _)| format!("rule '{rule}'"));
        // Connections are short, so the fault may be planned and still miss them all.
        let is_missed = self.strikes.reset == 0 && !without.contains(&Fault::Reset);
        let resets = is_missed.then(|| "connection resets".to_owned());
        faults.chain(notes).chain(rules).chain(resets).collect()
    }

    /// Table for the terminal.
    pub(super) fn table(&self) -> String {
        let row = |(name, count): (String, &u64)| format!("  {count:>12}  {name}\n");
        let rules: String = self.rules.iter().map(|(name, count)| row(((*name).to_owned(), count))).collect();
        let faults: String = self.faults.iter().map(|(fault, count)| row((fault.name(), count))).collect();
        let Strikes { lost, duplicated, reordered, corrupted, too_long, cut, clogged, reset } = self.strikes;
        let beyond: usize = BEYOND.iter().map(|(_, names)| names.len()).sum();
        format!(
            "checks per rule:\n{rules}worlds per injected fault:\n{faults}packets: {lost} lost, \
             {duplicated} duplicated, {reordered} reordered, {corrupted} corrupted, {too_long} too long, \
             {cut} blocked, {clogged} delayed\nconnections: {reset} reset\nnotes: {} of {} kinds were \
             seen; {beyond} are not expected\n",
            self.notes.len(),
            Note::NAMES.len(),
        )
    }
}

impl Watcher for Coverage {
    fn see(&mut self, _: &World, sight: &Sight<'_>) {
        if let Sight::Action(_, Action::Note(note)) = sight {
            *self.notes.entry(note.name()).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exempt_items_exist() {
        for name in BEYOND.iter().flat_map(|(_, names)| *names) {
            assert!(Note::NAMES.contains(name), "{name}");
        }
    }

    #[test]
    fn uncovered_items_are_named() {
        let mut coverage = Coverage::default();
        coverage.plan(BTreeSet::from([Fault::Loss]));
        let gaps = coverage.gaps(WORLDS_FOR_NOTES, &BTreeSet::from([Fault::Part]));
        for (gap, is_named) in [
            ("fault kill", true),
            ("fault loss", false),
            ("fault partition", false),
            ("note MemberJoined", true),
        ] {
            assert_eq!(gaps.iter().any(|known| known == gap), is_named, "{gap}: {gaps:?}");
        }
    }

    #[test]
    fn smaller_campaigns_may_miss_notes_but_no_faults() {
        let gaps = |worlds| Coverage::default().gaps(worlds, &BTreeSet::default());
        assert_eq!(gaps(WORLDS_FOR_RULES - 1), [""; 0]);

        let gaps = gaps(WORLDS_FOR_NOTES - 1);
        assert!(gaps.iter().any(|gap| gap == "fault kill"), "{gaps:?}");
        assert!(!gaps.iter().any(|gap| gap.starts_with("note ")), "{gaps:?}");
    }
}

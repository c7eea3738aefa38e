//! The member table: which nodes are members, and in which state (gossip.md 13.5, 13.6).
//!
//! Two sources meet here: the membership layer says which nodes are there, and intents say which nodes join or leave.
//! This file applies both; the caller tells others and the application. The invariant: a member that is gone is in the
//! list of its status, and no other member is in a list.

use super::address_index::AddressIndex;
use super::clock::Clock;
use super::departed::Gone;
use super::entry::{Entry, Memory, Phase};
use super::intents::{By, IntentTime, Intents, Kind, Upsert};
use crate::identity::Identity;
use crate::limits;
use crate::limits::VERIFIED_MEMBERS;
use crate::member::{Member, Status};
use crate::note::Note;
use crate::text::Text;
use crate::time::{Duration, Instant, Moment};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Result of applying an intent.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Verdict {
    /// The intent is old, and nothing follows.
    Old,
    /// The intent is new and about an unknown name. It is remembered, and must be passed on.
    Remembered,
    /// The intent is about an unknown name, and there is no room to remember it.
    Full,
    /// The intent has been applied, and must be passed on.
    Applied,
    /// This node must announce itself again. It is said to leave but does not, or another node has a time for it that
    /// is not its own.
    Refute,
}

/// A member as it was when something happened to it. In a storm of changes, each one may wait for a while until it is
/// reported. Tags take most of a member's memory, so they are decoded only for the report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberSnapshot {
    pub(super) identity: Identity,
    pub(super) status: Status,
}

impl MemberSnapshot {
    pub(super) fn name(&self) -> Text {
        self.identity.name().into()
    }

    pub(super) fn member(&self) -> Member {
        self.identity.member(self.status)
    }
}

/// The member table.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    pub(super) clock: Clock,
    table: BTreeMap<Identity, Entry>,
    /// Combined [`fingerprint`](Entry::fingerprint) of all live members.
    sum: u64,
    /// Number of changes of the table that an operator can see.
    changes: u64,
    /// The members that have changed, each as it was before; `None` unless the application follows them.
    changed: Option<BTreeMap<Text, Option<MemberSnapshot>>>,
    /// Exists together with `changed`. A simulation of ten thousand bare nodes has no memory for it.
    by_address: Option<AddressIndex>,
    /// Number of members that are not [found](Memory::Found).
    awaited: usize,
    intents: Intents,
    failed: Gone,
    left: Gone,
    /// Members that count as left and are expected back. They are not forgotten before their time is over.
    away: Gone,
}

impl Members {
    pub(super) fn new() -> Members {
        Members {
            clock: Clock::new("member"),
            table: BTreeMap::new(),
            sum: 0,
            changes: 0,
            changed: None,
            by_address: None,
            awaited: 0,
            intents: Intents::default(),
            failed: Gone::default(),
            left: Gone::default(),
            away: Gone::default(),
        }
    }

    /// A table of members that joined one after the other.
    pub(crate) fn joined<'a>(identities: impl Iterator<Item = &'a Identity>) -> Members {
        let mut members = Members::new();
        let mut entries = Vec::new();
        for identity in identities {
            let intent_time = IntentTime { ltime: members.clock.tick(), by: By::Message };
            let entry = Entry::new(Status::Alive, Memory::Found, Kind::Join, intent_time);
            members.sum ^= entry.fingerprint(identity.name(), false);
            entries.push((identity.clone(), entry));
        }
        // A map that is built from a whole list has no gaps in memory, and neither have its copies.
        members.table = entries.into_iter().collect();
        members
    }

    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    /// Fingerprint of what is known about all live members.
    pub(super) fn sum(&self) -> u64 {
        self.sum
    }

    /// Number that grows with every change of a member's status, address, port or tags, and with every member that is
    /// added or forgotten.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// Begins to collect the members that change. Those that are there count as new.
    pub(super) fn collect_changed(&mut self) {
        self.changed = Some(self.table.keys().map(|identity| (identity.name().into(), None)).collect());

        let index = self.by_address.insert(AddressIndex::default());
        for identity in self.table.keys() {
            index.insert(identity);
        }
    }

    pub(super) fn take_changed(&mut self) -> Option<(Text, Option<MemberSnapshot>)> {
        self.changed.as_mut()?.pop_first()
    }

    /// Counts a change of the member that had this identity and this status, or that is new.
    fn count_change(&mut self, identity: &Identity, before: Option<Status>) {
        self.changes += 1;
        self.collect(identity, before);
    }

    fn collect(&mut self, identity: &Identity, before: Option<Status>) {
        if let Some(changed) = &mut self.changed {
            let before = before.map(|status| MemberSnapshot { identity: identity.clone(), status });
            changed.entry(identity.name().into()).or_insert(before);
        }
    }

    fn insert(&mut self, identity: Identity, entry: Entry) {
        if let Some(index) = &mut self.by_address {
            index.insert(&identity);
        }
        self.table.insert(identity, entry);
    }

    fn remove(&mut self, name: &[u8]) -> Option<(Identity, Entry)> {
        let (identity, entry) = self.table.remove_entry(name)?;
        if let Some(index) = &mut self.by_address {
            index.remove(&identity);
        }
        Some((identity, entry))
    }

    /// The members at any of these addresses, with their statuses.
    pub(super) fn at(&self, addrs: &BTreeSet<SocketAddr>) -> Vec<(&Identity, Status)> {
        if addrs.is_empty() {
            return Vec::new();
        }
        let scan = self.table.iter().filter(|(identity, _)| addrs.contains(&identity.socket_addr()));
        let Some(index) = &self.by_address else {
            return scan.map(|(identity, entry)| (identity, entry.status)).collect();
        };

        let found = addrs.iter().flat_map(|addr| index.at(*addr));
        let found: Vec<_> = found.map(|identity| (identity, self.status(identity.name()))).collect();
        debug_assert!(
            self.len() > VERIFIED_MEMBERS || found.len() == scan.count(),
            "the index follows the table"
        );
        found
    }

    /// The member with this name, and its status.
    pub(super) fn get(&self, name: &[u8]) -> Option<(&Identity, Status)> {
        self.table.get_key_value(name).map(|(identity, entry)| (identity, entry.status))
    }

    /// The member with this name, and all that is known of it.
    pub(super) fn entry(&self, name: &[u8]) -> Option<(&Identity, &Entry)> {
        self.table.get_key_value(name)
    }

    /// The same as [`get`](Members::get), as a value to keep.
    pub(super) fn seen(&self, name: &[u8]) -> Option<MemberSnapshot> {
        self.get(name).map(|(identity, status)| MemberSnapshot { identity: identity.clone(), status })
    }

    /// All members, sorted by name.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&Identity, &Entry)> {
        self.table.iter()
    }

    pub(super) fn status(&self, name: &[u8]) -> Status {
        self.table.get(name).map_or(Status::None, |entry| entry.status)
    }

    /// Status of the member by Serf's rules.
    pub(super) fn plain(&self, name: &[u8]) -> Status {
        self.table.get(name).map_or(Status::None, |entry| entry.plain)
    }

    pub(super) fn phase(&self, name: &[u8]) -> Phase {
        self.table.get(name).map_or(Phase::None, |entry| entry.phase)
    }

    /// Failed members; the one that failed first comes first.
    pub(super) fn failed(&self) -> impl ExactSizeIterator<Item = &Identity> {
        self.failed.iter()
    }

    /// Number of members of an earlier life that have neither been found nor given up.
    pub(super) fn awaited(&self) -> usize {
        self.awaited
    }

    /// Whether the member is one of these, and whether another node knows it too.
    pub(super) fn memory(&self, name: &[u8]) -> Memory {
        self.table.get(name).map_or(Memory::Found, |entry| entry.memory)
    }

    /// Adds a member of an earlier life with this plain status. One that was here is awaited; any other has been gone
    /// `since`. Returns whether it is new, and there was room.
    pub(super) fn restore(
        &mut self,
        identity: Identity,
        (plain, phase): (Status, Phase),
        since: Moment,
    ) -> bool {
        if self.table.len() >= limits::NODES || self.table.contains_key(&identity) {
            return false;
        }
        let memory = if plain.is_here() { Memory::Old } else { Memory::Found };
        self.awaited += usize::from(plain.is_here());
        self.count_change(&identity, None);
        let mut entry = Entry::new(plain, memory, Kind::Join, IntentTime::default());
        entry.phase = phase;
        entry.show();
        if let Some(list) = self.list(&entry) {
            list.insert(identity.clone(), since);
        }
        self.insert(identity, entry);
        true
    }

    /// Records that another node knows the members with these names.
    pub(super) fn share<'a>(&mut self, names: impl Iterator<Item = &'a [u8]>) {
        if self.awaited == 0 {
            return;
        }
        for name in names {
            if let Some(entry) = self.table.get_mut(name).filter(|entry| entry.memory == Memory::Old) {
                entry.memory = Memory::Shared;
            }
        }
    }

    /// The list in which such a member belongs; `None` if it is here.
    fn list(&mut self, entry: &Entry) -> Option<&mut Gone> {
        match entry.status {
            Status::Failed => Some(&mut self.failed),
            Status::Left if entry.phase.is_expected() => Some(&mut self.away),
            Status::Left => Some(&mut self.left),
            Status::None | Status::Alive | Status::Leaving => None,
        }
    }

    /// Changes the entry of a member, if there is one, and all that follows from it.
    fn update(&mut self, name: &[u8], now: Instant, change: impl FnOnce(&mut Entry)) {
        let Some(entry) = self.table.get_mut(name) else { return };
        let before = entry.clone();
        change(entry);
        entry.show();
        let after = entry.clone();
        self.sum ^= before.fingerprint(name, false) ^ after.fingerprint(name, false);
        if before.memory != Memory::Found && after.memory == Memory::Found {
            self.awaited -= 1;
            // No operator sees this, but the application's views depend on whether a member is awaited.
            let identity = self.get(name).expect("the member has just been changed").0.clone();
            self.collect(&identity, Some(before.status));
        }
        if (before.status, before.phase) == (after.status, after.phase) {
            return;
        }
        let listed = self.list(&before).and_then(|list| list.remove(name));
        // A failure is as old as the moment at which it was found. A forced leave does not prolong the memory.
        let has_failed = after.status == Status::Failed && before.status != Status::Failed;
        let since = listed.filter(|_| !has_failed).map_or(now.into(), |(_, since)| since);
        let identity = self.get(name).expect("the member has just been changed").0.clone();
        self.count_change(&identity, Some(before.status));
        if let Some(list) = self.list(&after) {
            list.insert(identity, since);
        }
    }

    /// Sets the progress of a member's absence.
    pub(super) fn set_phase(&mut self, name: &[u8], phase: Phase, now: Instant) {
        self.update(name, now, |entry| entry.phase = phase);
    }

    /// Number of members that count as left.
    pub(super) fn left_count(&self) -> usize {
        self.left.len() + self.away.len()
    }

    /// Time since this member failed; `None` if it has not failed.
    pub(super) fn failed_since(&self, name: &[u8], now: Instant) -> Option<Duration> {
        self.failed.since(name).map(|failed| failed.until(now))
    }

    /// Time since this member left or failed; `None` if it is here.
    pub(super) fn gone_for(&self, name: &[u8], now: Instant) -> Option<Duration> {
        let since = [&self.failed, &self.left, &self.away].into_iter().find_map(|list| list.since(name));
        since.map(|gone| gone.until(now))
    }

    /// Applies the intent that a node leaves, or must be forgotten. `stays` is this node's name, unless this node is
    /// leaving.
    pub(super) fn leave_intent(
        &mut self,
        node: &[u8],
        intent_time: IntentTime,
        stays: Option<&[u8]>,
        now: Instant,
    ) -> Result<Verdict, Note> {
        self.clock.witness(intent_time.ltime)?;
        let Some(entry) = self.table.get(node) else {
            return Ok(self.remember(node, Kind::Leave, intent_time, now));
        };
        let is_mine = stays == Some(node);
        // Other nodes may have heard this leave before this node's own intent of the same time.
        if intent_time < entry.intent_time() || (intent_time == entry.intent_time() && !is_mine) {
            if entry.is_leave_concluded() {
                self.update(node, now, |entry| entry.hear_old_leave(intent_time));
            }
            return Ok(Verdict::Old);
        }
        if is_mine {
            return Ok(Verdict::Refute);
        }
        self.update(node, now, |entry| entry.hear_leave(intent_time));
        Ok(Verdict::Applied)
    }

    /// Applies the intent that a node has joined, or stays. `stays` is this node's name if a later time for it must be
    /// answered.
    pub(super) fn join_intent(
        &mut self,
        node: &[u8],
        intent_time: IntentTime,
        stays: Option<&[u8]>,
        now: Instant,
    ) -> Result<Verdict, Note> {
        self.clock.witness(intent_time.ltime)?;
        let Some(entry) = self.table.get(node) else {
            return Ok(self.remember(node, Kind::Join, intent_time, now));
        };
        if intent_time <= entry.intent_time() {
            return Ok(Verdict::Old);
        }
        if stays == Some(node) {
            return Ok(Verdict::Refute);
        }

        // Serf and Villein 0.6 give the next time if they have concluded this leave and still see the member. Taken as a
        // join, that would erase the leave on every node. After a real return, the membership layer finds the member.
        let is_echo =
            intent_time.by == By::State && intent_time.ltime == entry.status_ltime().saturating_add(1);
        if is_echo && entry.is_listed_as_left() {
            return Ok(Verdict::Old);
        }

        self.update(node, now, |entry| {
            entry.hear(Kind::Join, intent_time);
            if entry.plain == Status::Leaving {
                entry.plain = Status::Alive;
            }
        });
        Ok(Verdict::Applied)
    }

    /// Removes the joins from `joined` that are not new. They come from a state and must be sorted by name. Among
    /// thousands of members that know each other hardly any is new, and one walk over all members is quicker than a
    /// search for each.
    pub(super) fn retain_news(&self, joined: &mut Vec<(&[u8], u64)>) {
        let mut known = self.table.iter().peekable();
        joined.retain(|(name, ltime)| {
            loop {
                let Some((identity, entry)) = known.peek() else { return true };
                match identity.name().cmp(name) {
                    Ordering::Less => known.next(),
                    Ordering::Equal => {
                        return IntentTime { ltime: *ltime, by: By::State } > entry.intent_time();
                    }
                    Ordering::Greater => return true,
                };
            }
        });
    }

    fn remember(&mut self, name: &[u8], kind: Kind, intent_time: IntentTime, now: Instant) -> Verdict {
        match self.intents.upsert(name, kind, intent_time, now) {
            Upsert::New => Verdict::Remembered,
            Upsert::Old => Verdict::Old,
            Upsert::Full => Verdict::Full,
        }
    }

    /// Members that are said to leave and are still here.
    pub(super) fn leaving(&self) -> impl Iterator<Item = (Identity, Entry)> {
        let leaving = self.table.iter().filter(|(_, entry)| entry.plain == Status::Leaving);
        leaving.map(|(identity, entry)| (identity.clone(), entry.clone()))
    }

    /// Forgets the member that has been gone for the longest time, if the node with this name would find no room.
    pub(super) fn make_room(&mut self, name: &[u8]) -> Option<MemberSnapshot> {
        if self.table.len() < limits::NODES || self.table.contains_key(name) {
            return None;
        }
        let (_, gone) = [&self.failed, &self.left, &self.away].into_iter().filter_map(Gone::first).min()?;
        let gone = gone.clone();
        self.erase(gone.name())
    }

    /// Adds a node that the membership layer has found. Returns whether there was room.
    pub(super) fn appear(&mut self, identity: Identity, now: Instant) -> bool {
        if self.table.contains_key(&identity) {
            self.update(identity.name(), now, |entry| {
                // Of a member of an earlier life the intents came before the member.
                let is_leaving = entry.memory != Memory::Found && entry.kind == Kind::Leave;
                entry.plain = if is_leaving { Status::Leaving } else { Status::Alive };
                entry.memory = Memory::Found;
            });
            self.change(identity);
            return true;
        }
        if self.table.len() >= limits::NODES {
            return false;
        }
        let intent = self.intents.take(identity.name());
        let (kind, intent_time) =
            intent.map_or((Kind::Join, IntentTime::default()), |intent| (intent.kind, intent.time));
        let plain = if kind == Kind::Leave { Status::Leaving } else { Status::Alive };
        let entry = Entry::new(plain, Memory::Found, kind, intent_time);
        self.count_change(&identity, None);
        self.sum ^= entry.fingerprint(identity.name(), false);
        self.insert(identity, entry);
        true
    }

    /// Handles a node that the membership layer has lost. It left if it announced that before, and failed otherwise.
    pub(super) fn vanish(&mut self, name: &[u8], now: Instant) {
        self.update(name, now, |entry| {
            entry.plain = match entry.plain {
                Status::Leaving => Status::Left,
                Status::Alive => Status::Failed,
                gone => gone,
            };
            entry.memory = Memory::Found;
            if entry.phase == Phase::Going {
                entry.phase = Phase::Away;
            }
        });
    }

    /// Handles a member that has announced its own death, before it [vanishes](Members::vanish).
    pub(super) fn resume_leave(&mut self, name: &[u8], now: Instant) {
        self.update(name, now, Entry::resume_leave);
    }

    /// Handles a member that another node has seen leave, whichever intent about it came last.
    pub(super) fn vanish_as_left(&mut self, name: &[u8], now: Instant) {
        self.update(name, now, |entry| (entry.plain, entry.memory) = (Status::Left, Memory::Found));
    }

    /// Replaces the identity of a node that has changed; its status stays the same.
    pub(super) fn change(&mut self, identity: Identity) {
        if let Some((before, entry)) = self.remove(identity.name()) {
            self.count_change(&before, Some(entry.status));
            self.insert(identity, entry);
        }
    }

    /// Forgets a member.
    pub(super) fn erase(&mut self, name: &[u8]) -> Option<MemberSnapshot> {
        let (identity, entry) = self.remove(name)?;
        self.count_change(&identity, Some(entry.status));
        self.awaited -= usize::from(entry.memory != Memory::Found);
        self.sum ^= entry.fingerprint(name, false);
        self.list(&entry).and_then(|list| list.remove(name));
        Some(MemberSnapshot { identity, status: entry.status })
    }

    /// Time at which the first member or intent must be forgotten.
    pub(super) fn first_expiry(&self, timeouts: &Timeouts) -> Option<Instant> {
        let failed = self.failed.first().map(|(since, _)| since + timeouts.failed);
        let left = self.left.first().map(|(since, _)| since + timeouts.left);
        let intent = self.intents.oldest().map(|heard| heard + timeouts.intents);
        [failed, left, intent].into_iter().flatten().min()
    }

    /// Forgets one member whose time is over.
    pub(super) fn expire_member(&mut self, timeouts: &Timeouts, now: Instant) -> Option<MemberSnapshot> {
        let failed = self.failed.first().filter(|(since, _)| *since + timeouts.failed <= now);
        let left = self.left.first().filter(|(since, _)| *since + timeouts.left <= now);
        let identity = failed.or(left)?.1.clone();
        self.erase(identity.name())
    }

    /// Forgets the intents whose time is over.
    pub(super) fn expire_intents(&mut self, timeouts: &Timeouts, now: Instant) {
        self.intents.forget_old(now, timeouts.intents);
    }
}

/// Times for which members and intents are remembered (gossip.md 13.17).
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    pub(super) failed: Duration,
    pub(super) left: Duration,
    pub(super) intents: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Versions, WireAddr};
    use proptest::prelude::*;

    const NOW: Instant = Instant::from_nanos(1_000);

    fn identity(name: &str, port: u16) -> Identity {
        let addr = WireAddr::from_ip([127, 0, 0, 1].into());
        Identity::new(name.as_bytes(), addr, port, Versions::ours(5), &[0xff, 0x80])
    }

    fn member(name: &str) -> Identity {
        identity(name, 7946)
    }

    fn at(ltime: u64) -> IntentTime {
        IntentTime { ltime, by: By::Message }
    }

    fn in_state(ltime: u64) -> IntentTime {
        IntentTime { ltime, by: By::State }
    }

    fn concluded(ltime: u64) -> IntentTime {
        IntentTime { ltime, by: By::Conclusion }
    }

    /// A table in which `b` has `status`, with an intent of Lamport time 5 accepted.
    fn table(status: Status) -> Members {
        let mut members = Members::new();
        if status == Status::None {
            return members;
        }
        members.join_intent(b"b", at(5), None, NOW).unwrap();
        assert!(members.appear(member("b"), NOW));
        if status == Status::Failed {
            members.vanish(b"b", NOW);
        }
        if matches!(status, Status::Leaving | Status::Left) {
            // The time of the intent must stay the same for all rows of the tables below.
            members.update(b"b", NOW, |entry| entry.plain = Status::Leaving);
            if status == Status::Left {
                members.vanish(b"b", NOW);
            }
        }
        assert_eq!(members.status(b"b"), status);
        members
    }

    fn lists(members: &Members) -> (usize, usize) {
        (members.failed().len(), members.left_count())
    }

    #[test]
    fn leave_intents_follow_the_table() {
        use Status::{Alive, Failed, Leaving, Left, None};
        #[rustfmt::skip]
        let rows = [
            // before, Lamport time, verdict, after, lists after
            (None,    1, "remembered", None,    (0, 0)),
            (Alive,   5, "old",        Alive,   (0, 0)),
            (Alive,   6, "applied",    Leaving, (0, 0)),
            (Leaving, 5, "old",        Leaving, (0, 0)),
            (Leaving, 6, "applied",    Leaving, (0, 0)),
            (Left,    6, "applied",    Left,    (0, 1)),
            (Failed,  5, "old",        Failed,  (1, 0)),
            (Failed,  6, "applied",    Left,    (0, 1)),
        ];
        for (before, ltime, verdict, after, after_lists) in rows {
            let mut members = table(before);
            let actual = match members.leave_intent(b"b", at(ltime), Some(b"a"), NOW).unwrap() {
                Verdict::Old => "old",
                Verdict::Remembered => "remembered",
                Verdict::Applied => "applied",
                other => panic!("{other:?}"),
            };
            let row = format!("{before:?} at {ltime}");
            assert_eq!((actual, members.status(b"b")), (verdict, after), "{row}");
            assert_eq!(lists(&members), after_lists, "{row}");
            let expected = if verdict == "old" || before == None { 5 } else { ltime };
            let known = members.table.get(&b"b"[..]).map_or(5, Entry::status_ltime);
            assert_eq!(known, expected, "{row}");
            assert!(members.clock.time() > ltime, "{row}");
        }
    }

    #[test]
    fn join_intents_follow_the_table() {
        use Status::{Alive, Failed, Leaving, Left, None};
        let applied = Verdict::Applied;
        let rows = [
            (None, 1, Verdict::Remembered, None),
            (Alive, 5, Verdict::Old, Alive),
            (Alive, 6, applied.clone(), Alive),
            (Leaving, 5, Verdict::Old, Leaving),
            (Leaving, 6, applied.clone(), Alive),
            (Left, 6, applied.clone(), Left),
            (Failed, 6, applied.clone(), Failed),
        ];
        for (before, ltime, verdict, after) in rows {
            let mut members = table(before);
            let actual = members.join_intent(b"b", at(ltime), Option::None, NOW).unwrap();
            assert_eq!((actual, members.status(b"b")), (verdict, after), "{before:?} at {ltime}");
        }
    }

    #[test]
    fn this_node_refutes_unless_it_leaves() {
        let mut members = table(Status::Alive);
        assert_eq!(members.leave_intent(b"b", at(4), Some(b"b"), NOW), Ok(Verdict::Old));
        assert_eq!(members.leave_intent(b"b", at(9), Some(b"b"), NOW), Ok(Verdict::Refute));
        assert_eq!(members.status(b"b"), Status::Alive);
        // The refutation is later than what it refutes.
        let ltime = members.clock.time();
        assert_eq!(ltime, 10);
        members.join_intent(b"b", at(ltime), None, NOW).unwrap();
        assert_eq!(members.leave_intent(b"b", at(9), Some(b"b"), NOW), Ok(Verdict::Old));
        // If a join and a leave have one time, some nodes hear the join first and some the leave.
        assert_eq!(members.leave_intent(b"b", at(10), Some(b"b"), NOW), Ok(Verdict::Refute));
        assert_eq!(members.leave_intent(b"b", at(10), None, NOW), Ok(Verdict::Old));
        members.leave_intent(b"b", at(11), None, NOW).unwrap();
        assert_eq!(members.status(b"b"), Status::Leaving);
    }

    /// A node that leaves and comes back announces itself at the next time. A new node may ask a peer that has not
    /// heard of that, and then concludes a leave at the same time.
    #[test]
    fn inferred_intent_has_the_lowest_precedence() {
        for join in [in_state(6), at(6)] {
            let mut members = table(Status::Alive);
            let applied = Ok(Verdict::Applied);
            assert_eq!(members.leave_intent(b"b", concluded(6), Some(b"a"), NOW), applied);
            assert_eq!(members.plain(b"b"), Status::Leaving);
            assert_eq!(members.join_intent(b"b", join, None, NOW), applied);
            assert_eq!(members.status(b"b"), Status::Alive);
            assert_eq!(members.leave_intent(b"b", concluded(6), Some(b"a"), NOW), Ok(Verdict::Old));
            // The same holds for a node that is not a member yet.
            members.leave_intent(b"c", concluded(6), Some(b"a"), NOW).unwrap();
            members.join_intent(b"c", join, None, NOW).unwrap();
            assert!(members.appear(member("c"), NOW));
            assert_eq!(members.status(b"c"), Status::Alive);
        }
        // A state does not say whether its time is that of a leave; a message does.
        let mut members = table(Status::Alive);
        members.join_intent(b"b", in_state(6), None, NOW).unwrap();
        members.leave_intent(b"b", at(6), Some(b"a"), NOW).unwrap();
        assert_eq!(members.status(b"b"), Status::Leaving);
    }

    #[test]
    fn concluded_leave_shows_only_with_its_announcement_in_either_order() {
        let status_after = |intents: &[IntentTime]| {
            let mut members = table(Status::Alive);
            for intent_time in intents {
                members.leave_intent(b"b", *intent_time, Some(b"a"), NOW).unwrap();
            }
            members.status(b"b")
        };
        assert_eq!(status_after(&[concluded(7), concluded(8)]), Status::Alive);
        assert_eq!(status_after(&[concluded(8), at(6)]), Status::Alive, "that was an earlier leave");
        for intents in [[at(6), concluded(7)], [concluded(7), at(6)], [concluded(7), at(8)]] {
            assert_eq!(status_after(&intents), Status::Leaving, "{intents:?}");
        }
    }

    #[test]
    fn member_with_a_concluded_leave_has_left_when_it_goes() {
        let mut members = table(Status::Alive);
        members.leave_intent(b"b", concluded(7), Some(b"a"), NOW).unwrap();
        members.vanish(b"b", NOW);
        assert_eq!(members.status(b"b"), Status::Left);
    }

    /// The node hears of the return before the membership layer finds the member. A peer that was told then that the
    /// member left would take that for a later leave.
    #[test]
    fn member_that_announced_its_return_is_not_listed_as_left() {
        let mut members = table(Status::Left);
        let mut listed = Vec::new();
        members.leave_intent(b"b", at(6), Some(b"a"), NOW).unwrap();
        listed.push(members.table[&b"b"[..]].is_listed_as_left());
        members.join_intent(b"b", at(7), None, NOW).unwrap();
        listed.push(members.table[&b"b"[..]].is_listed_as_left());
        members.leave_intent(b"b", at(8), Some(b"a"), NOW).unwrap();
        listed.push(members.table[&b"b"[..]].is_listed_as_left());
        assert_eq!((members.status(b"b"), listed), (Status::Left, vec![true, false, true]));
    }

    /// Two nodes know which member left. Each takes the other's time for one earlier than the leave.
    #[test]
    fn inferred_leave_does_not_advance_clocks_repeatedly() {
        let mut both = [table(Status::Left), table(Status::Left)];
        let mut times = Vec::new();
        for _ in 0..6 {
            let ltime = both[0].entries().next().unwrap().1.status_ltime();
            both[1].leave_intent(b"b", concluded(ltime + 1), Some(b"a"), NOW).unwrap();
            times.push((ltime, both[1].clock.time()));
            both.reverse();
        }
        assert_eq!(times, [(5, 7); 6]);
    }

    #[test]
    fn node_refutes_foreign_join_times() {
        let mut members = table(Status::Alive);
        assert_eq!(members.join_intent(b"b", at(5), Some(b"b"), NOW), Ok(Verdict::Old));
        assert_eq!(members.join_intent(b"b", at(9), Some(b"b"), NOW), Ok(Verdict::Refute));
        // The answer has a later time, and its echo is old.
        let ltime = members.clock.time();
        assert_eq!(ltime, 10);
        assert_eq!(members.join_intent(b"b", at(ltime), None, NOW), Ok(Verdict::Applied));
        assert_eq!(members.join_intent(b"b", at(ltime), Some(b"b"), NOW), Ok(Verdict::Old));
        // The other node must answer what is said about it.
        assert_eq!(members.join_intent(b"b", at(12), Some(b"a"), NOW), Ok(Verdict::Applied));
    }

    #[test]
    fn new_member_is_alive_unless_an_intent_came_first() {
        let mut members = Members::new();
        assert!(members.appear(member("a"), NOW));
        members.leave_intent(b"b", at(3), Some(b"a"), NOW).unwrap();
        assert_eq!(members.leave_intent(b"b", at(3), Some(b"a"), NOW), Ok(Verdict::Old));
        assert!(members.appear(member("b"), NOW));
        members.join_intent(b"c", at(4), None, NOW).unwrap();
        assert!(members.appear(member("c"), NOW));
        let known: Vec<_> =
            members.entries().map(|(_, entry)| (entry.status, entry.status_ltime())).collect();
        assert_eq!(known, [(Status::Alive, 0), (Status::Leaving, 3), (Status::Alive, 4)]);
    }

    #[test]
    fn vanished_member_has_left_only_if_it_was_leaving() {
        let gone = |status| {
            let mut members = table(status);
            members.vanish(b"b", NOW);
            (members.status(b"b"), lists(&members))
        };
        assert_eq!(gone(Status::None), (Status::None, (0, 0)));
        assert_eq!(gone(Status::Alive), (Status::Failed, (1, 0)));
        assert_eq!(gone(Status::Leaving), (Status::Left, (0, 1)));
        assert_eq!(gone(Status::Left), (Status::Left, (0, 1)));
        assert_eq!(gone(Status::Failed), (Status::Failed, (1, 0)));
    }

    #[test]
    fn returning_member_is_alive_and_keeps_its_lamport_time() {
        for status in [Status::Alive, Status::Leaving, Status::Left, Status::Failed] {
            let mut members = table(status);
            assert!(members.appear(member("b"), NOW));
            let (_, entry) = members.entries().next().unwrap();
            assert_eq!((entry.status, entry.status_ltime()), (Status::Alive, 5), "{status:?}");
            assert_eq!(lists(&members), (0, 0), "{status:?}");
        }
    }

    #[test]
    fn a_change_keeps_the_status() {
        let mut members = table(Status::Failed);
        members.change(identity("b", 1));
        members.change(member("x"));
        let changed = members.seen(b"b").unwrap().member();
        assert_eq!((changed.port, changed.status, members.len()), (1, Status::Failed, 1));
    }

    #[test]
    fn members_and_intents_expire() {
        let second = Duration::from_secs(1);
        let timeouts = Timeouts { failed: 3 * second, left: 2 * second, intents: second };
        let mut members = table(Status::Failed);
        members.appear(member("c"), NOW);
        members.leave_intent(b"c", at(9), None, NOW).unwrap();
        members.vanish(b"c", NOW);
        members.join_intent(b"x", at(9), None, NOW).unwrap();
        assert_eq!(members.first_expiry(&timeouts), Some(NOW + second));
        members.expire_intents(&timeouts, NOW + second);
        assert_eq!(members.first_expiry(&timeouts), Some(NOW + 2 * second));
        assert_eq!(members.expire_member(&timeouts, NOW + second), None);
        let expired = members.expire_member(&timeouts, NOW + 2 * second).unwrap();
        assert_eq!((&expired.name()[..], members.len()), (&b"c"[..], 1));
        assert_eq!(members.expire_member(&timeouts, NOW + 2 * second), None);
        assert!(members.expire_member(&timeouts, NOW + 3 * second).is_some());
        assert_eq!((members.first_expiry(&timeouts), lists(&members)), (None, (0, 0)));
    }

    /// Forcing a failed member to leave must not prolong its memory (gossip.md 13.17).
    #[test]
    fn a_forced_leave_keeps_the_time_of_failure() {
        let second = Duration::from_secs(1);
        let timeouts = Timeouts { failed: second, left: 2 * second, intents: second };
        let mut members = table(Status::Failed);
        members.leave_intent(b"b", at(6), None, NOW + 9 * second).unwrap();
        assert_eq!(members.first_expiry(&timeouts), Some(NOW + 2 * second));
    }

    proptest! {
        /// The lists agree with the statuses after any history.
        #[test]
        fn lists_agree_with_statuses(steps in prop::collection::vec((0u8..6, 0u8..3, 1u64..9), 0..40)) {
            let mut members = Members::new();
            for (step, (action, who, ltime)) in steps.into_iter().enumerate() {
                let now = Instant::from_nanos(step as u64);
                let name = ["a", "b", "c"][usize::from(who)];
                match action {
                    0 => { members.appear(member(name), now); }
                    1 => { members.vanish(name.as_bytes(), now); }
                    2 => { members.leave_intent(name.as_bytes(), at(ltime), Some(b"a"), now).unwrap(); }
                    3 => { members.join_intent(name.as_bytes(), at(ltime), None, now).unwrap(); }
                    4 => {
                        use Phase::{Away, Back, Going, None, Overdue, Restarting};
                        let phase = [None, Restarting, Going, Away, Overdue, Back][ltime as usize % 6];
                        members.set_phase(name.as_bytes(), phase, now);
                    }
                    _ => { members.erase(name.as_bytes()); }
                }
                let count = |status| members.entries().filter(|(_, e)| e.status == status).count();
                prop_assert_eq!(lists(&members), (count(Status::Failed), count(Status::Left)));
            }
        }
    }
}

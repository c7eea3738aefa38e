//! The table of known nodes, and the random order in which they are visited (gossip.md 8.1, 8.2, 8.8, 10.4).
//!
//! This program identifies a node by its [`MemberIdx`], other nodes identify it by its name. An index stays valid until
//! the list reset drops the node. The reset drops only other nodes that went longer ago than a given time, never one
//! that has just changed. The invariant: `slots`, `by_name` and `order` hold the same nodes, of which `live` are alive
//! or suspect.

use super::graph::Graph;
use super::rules::State;
use crate::identity::Identity;
use crate::rng::{Rng, hash};
use crate::time::{Duration, Instant};
use hashbrown::HashTable;

/// Identifies a node of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberIdx(u32);

/// Knowledge about one node. A simulation may hold ten thousand entries in each of ten thousand tables. So data that
/// only few nodes have (a suspicion, a reminder) is kept elsewhere.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// Identity that the node announced.
    pub(crate) identity: Identity,
    /// Time of the last change of state.
    pub(crate) changed: Instant,
    /// Incarnation of the newest accepted claim.
    pub(crate) incarnation: u32,
    /// State of the node.
    pub(crate) state: State,
}

impl Entry {
    /// Fingerprint of what is known about a live node; 0 for a node that is gone. A suspicion does not change it.
    pub(crate) fn fingerprint(&self) -> u64 {
        if self.state.is_live() { self.identity.fingerprint(self.incarnation) } else { 0 }
    }
}

/// All known nodes.
#[derive(Debug, Default)]
pub(crate) struct Table {
    slots: Vec<Option<Entry>>,
    free: Vec<MemberIdx>,
    /// Finds a node by the hash of its name; never iterated.
    by_name: HashTable<MemberIdx>,
    /// Key for the hashes, so that an attacker cannot choose names with similar hashes.
    hash_key: u64,
    order: Vec<MemberIdx>,
    /// Index in `order` of the node that is probed next.
    next: usize,
    live: usize,
    /// Number of times that a node was added, or that more than a node's incarnation changed.
    changes: u64,
    /// Combined [`fingerprint`](Entry::fingerprint) of all live nodes.
    sum: u64,
    /// Created when it is first needed: a simulation of ten thousand tables without changes needs none.
    graph: Option<Graph>,
}

impl Table {
    /// An empty table.
    pub(super) fn new(hash_key: u64) -> Table {
        Table { hash_key, ..Table::default() }
    }

    /// Number of nodes, in any state.
    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    /// Number of nodes that are alive or suspect.
    pub(crate) fn live(&self) -> usize {
        self.live
    }

    /// A counter that stays the same only while no node changes its address, its state or its attributes.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Fingerprint of what is known about all live nodes.
    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    /// The node with this index.
    pub(crate) fn get(&self, idx: MemberIdx) -> &Entry {
        entry(&self.slots, idx)
    }

    /// The node with this name.
    pub(crate) fn find(&self, name: &[u8]) -> Option<MemberIdx> {
        let is_it = |idx: &MemberIdx| self.get(*idx).identity.name() == name;
        self.by_name.find(hash(self.hash_key, name), is_it).copied()
    }

    /// All nodes, in the order in which they are visited.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (MemberIdx, &Entry)> {
        self.order.iter().map(|idx| (*idx, self.get(*idx)))
    }

    /// Replaces the knowledge about a node; the name stays the same.
    pub(super) fn set(&mut self, idx: MemberIdx, entry: Entry) {
        let known = self.slots[idx.0 as usize].as_mut().expect(OUTLIVED);
        self.changes += 1;
        self.live = self.live + usize::from(entry.state.is_live()) - usize::from(known.state.is_live());
        self.sum ^= known.fingerprint() ^ entry.fingerprint();
        let place = |entry: &Entry| (entry.state.is_live(), entry.identity.versions().are_native());
        let moves = place(known) != place(&entry);
        let earlier = std::mem::replace(known, entry);
        if let Some(graph) = self.graph.as_mut().filter(|_| moves) {
            graph.remove(&self.slots, idx, &earlier);
            if self.slots[idx.0 as usize].as_ref().expect(OUTLIVED).state.is_live() {
                graph.add(&self.slots, idx);
            }
        }
    }

    /// Puts a node into another state, after a claim of this incarnation was accepted.
    pub(super) fn set_state(&mut self, idx: MemberIdx, state: State, incarnation: u32, now: Instant) {
        let identity = self.get(idx).identity.clone();
        self.set(idx, Entry { identity, changed: now, incarnation, state });
    }

    /// Sets a node's incarnation, after a claim that does not change its state.
    pub(super) fn set_incarnation(&mut self, idx: MemberIdx, incarnation: u32) {
        let known = self.slots[idx.0 as usize].as_mut().expect(OUTLIVED);
        self.sum ^= known.fingerprint();
        known.incarnation = incarnation;
        self.sum ^= known.fingerprint();
    }

    /// Adds a node with a new name, at a random place of the order.
    pub(super) fn insert(&mut self, new: Entry, rng: &mut Rng) -> MemberIdx {
        let name = new.identity.name();
        assert!(self.find(name).is_none(), "a name is inserted once");
        let hash_of = hash(self.hash_key, name);
        self.live += usize::from(new.state.is_live());
        self.changes += 1;
        self.sum ^= new.fingerprint();
        let idx = self.free.pop().unwrap_or(MemberIdx(self.slots.len() as u32));
        if idx.0 as usize == self.slots.len() {
            make_room(&mut self.slots);
            self.slots.push(None);
        }
        self.slots[idx.0 as usize] = Some(new);
        let Table { slots, by_name, hash_key, order, .. } = self;
        by_name.insert_unique(hash_of, idx, |idx| hash(*hash_key, entry(slots, *idx).identity.name()));
        if let Some(graph) = self.graph.as_mut().filter(|_| entry(slots, idx).state.is_live()) {
            graph.add(slots, idx);
        }
        let others = order.len();
        make_room(order);
        order.push(idx);
        if others > 0 {
            order.swap(others, rng.below(others));
        }
        idx
    }

    /// Reserves memory for so many more nodes.
    pub(super) fn reserve(&mut self, more: usize) {
        let Table { slots, by_name, hash_key, order, .. } = self;
        slots.reserve_exact(more);
        order.reserve_exact(more);
        by_name.reserve(more, |idx| hash(*hash_key, entry(slots, *idx).identity.name()));
    }

    /// The next live node to probe, other than `me`. With a round, all members have different targets; without one, they
    /// have a random order. At the end of the order, a list reset takes place. It counts as a visit, so that the search
    /// ends.
    pub(super) fn next_target(
        &mut self,
        me: &[u8],
        round: Option<u16>,
        (now, keep): (Instant, Duration),
        rng: &mut Rng,
    ) -> Option<MemberIdx> {
        if let Some(round) = round {
            self.next += 1;
            if self.next >= self.order.len() {
                self.reset(me, (now, keep), rng);
            }
            let (graph, slots) = self.graph();
            return graph.target(slots, me, round);
        }
        let mut visited = 0;
        while visited < self.order.len() {
            let Some(&idx) = self.order.get(self.next) else {
                self.reset(me, (now, keep), rng);
                visited += 1;
                continue;
            };
            self.next += 1;
            let entry = self.get(idx);
            if entry.state.is_live() && entry.identity.name() != me {
                return Some(idx);
            }
            visited += 1;
        }
        None
    }

    /// Forgets the nodes that went more than `keep` ago, and shuffles the rest. This node's own entry stays, also after
    /// the node has left. As long as the node exchanges states, they must say that it has left, or it would come back
    /// to life.
    fn reset(&mut self, me: &[u8], (now, keep): (Instant, Duration), rng: &mut Rng) {
        let Table { slots, free, by_name, hash_key, order, next, .. } = self;
        order.retain(|idx| {
            let known = entry(slots, *idx);
            let name = known.identity.name();
            if known.state.is_live() || now.since(known.changed) <= keep || name == me {
                return true;
            }
            let place = by_name.find_entry(hash(*hash_key, name), |other| other == idx);
            place.expect("each node is found by its name").remove();
            slots[idx.0 as usize] = None;
            free.push(*idx);
            false
        });
        rng.shuffle(order);
        *next = 0;
    }

    /// Whether all live nodes pass new messages on at once.
    pub(super) fn is_prompt(&mut self) -> bool {
        self.graph().0.is_prompt()
    }

    /// Puts the nodes to which this node, called `me`, sends new messages first into `targets`; see
    /// [`graph`](super::graph). Returns the number of nodes that send new messages to this one first.
    pub(super) fn first_targets(
        &mut self,
        me: &[u8],
        degree: usize,
        rng: &mut Rng,
        targets: &mut Vec<MemberIdx>,
    ) -> usize {
        let (graph, slots) = self.graph();
        graph.first_targets(slots, me, degree, rng, targets)
    }

    /// The nodes that send new messages first to the one called `me`.
    pub(super) fn senders(&mut self, me: &[u8], degree: usize) -> Vec<MemberIdx> {
        let (graph, slots) = self.graph();
        graph.senders(slots, me, degree)
    }

    /// The node that the one called `me` tells on a spare way of the graph.
    pub(super) fn spare(&mut self, me: &[u8], degree: usize) -> Option<MemberIdx> {
        let (graph, slots) = self.graph();
        graph.spare(slots, me, degree)
    }

    /// Whether the node called `me` is one of the `count` nodes that test this suspect.
    pub(super) fn is_checker(&mut self, me: &[u8], suspect: MemberIdx, count: usize) -> bool {
        let (graph, slots) = self.graph();
        graph.is_checker(slots, me, entry(slots, suspect).identity.name(), count)
    }

    /// Frees the memory of the graph until the graph is needed again.
    pub(super) fn forget_graph(&mut self) {
        self.graph = None;
    }

    /// The graph that says where each node sends new messages first. It is created when it is first needed.
    pub(super) fn graph(&mut self) -> (&mut Graph, &[Option<Entry>]) {
        let Table { graph, slots, .. } = self;
        (graph.get_or_insert_with(|| Graph::new(slots)), slots)
    }

    /// Whether the index refers to a node.
    fn holds(&self, idx: MemberIdx) -> bool {
        self.slots[idx.0 as usize].is_some()
    }

    /// Puts up to `count` different nodes into `chosen`, at random; `accept` says which nodes are allowed.
    pub(super) fn choose(
        &self,
        count: usize,
        rng: &mut Rng,
        chosen: &mut Vec<MemberIdx>,
        accept: impl Fn(&Entry) -> bool,
    ) {
        chosen.clear();
        // In a small table random draws would miss nodes, so all nodes are tried.
        if self.order.len() < count.saturating_mul(3) {
            chosen.extend_from_slice(&self.order);
            rng.shuffle(chosen);
            chosen.retain(|idx| accept(self.get(*idx)));
            chosen.truncate(count);
            return;
        }
        for _ in 0..3 * self.order.len() {
            if chosen.len() >= count {
                return;
            }
            let idx = self.order[rng.below(self.order.len())];
            if !chosen.contains(&idx) && accept(self.get(idx)) {
                chosen.push(idx);
            }
        }
    }
}

const OUTLIVED: &str = "an index outlives its node only across a list reset";

pub(super) fn entry(slots: &[Option<Entry>], idx: MemberIdx) -> &Entry {
    slots[idx.0 as usize].as_ref().expect(OUTLIVED)
}

/// The nodes of these slots, in the order of the slots.
pub(super) fn numbered(slots: &[Option<Entry>]) -> impl Iterator<Item = (MemberIdx, &Entry)> {
    (0..).map(MemberIdx).zip(slots).filter_map(|(idx, slot)| Some((idx, slot.as_ref()?)))
}

/// Lets a full list grow by an eighth. If it doubled, half of it could be empty, and there may be thousands of tables.
fn make_room<T>(list: &mut Vec<T>) {
    if list.len() == list.capacity() {
        list.reserve_exact(8 + list.len() / 8);
    }
}

/// Nodes in a random order. Every node gets its turn before any node gets a second one.
///
/// A message is sent only a limited number of times. If nodes were drawn anew for each tick, one node could get the
/// message twice and another not at all. With this order, the message reaches as many nodes as possible.
#[derive(Debug, Default)]
pub(super) struct Deck {
    cards: Vec<MemberIdx>,
}

impl Deck {
    /// Puts up to `count` different nodes into `chosen`, the next ones that `accept` allows.
    pub(super) fn deal(
        &mut self,
        table: &Table,
        count: usize,
        rng: &mut Rng,
        chosen: &mut Vec<MemberIdx>,
        accept: impl Fn(&Entry) -> bool,
    ) {
        chosen.clear();
        // Takes the rest of this deck, then as much as is needed of a new one.
        for is_fresh in [false, true] {
            if is_fresh {
                self.cards.clone_from(&table.order);
                rng.shuffle(&mut self.cards);
            }
            while chosen.len() < count {
                let Some(idx) = self.cards.pop() else { break };
                if table.holds(idx) && !chosen.contains(&idx) && accept(table.get(idx)) {
                    chosen.push(idx);
                }
            }
            if chosen.len() == count {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Versions, WireAddr};
    use crate::rng::Rng;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn entry(name: &str, state: State, changed: u64) -> Entry {
        let addr = WireAddr::from_ip([127, 0, 0, 1].into());
        let identity = Identity::new(name.as_bytes(), addr, 7946, Versions::ours(5), &[]);
        Entry { identity, incarnation: 1, state, changed: Instant::from_nanos(changed) }
    }

    fn name(entry: &Entry) -> String {
        String::from_utf8(entry.identity.name().to_vec()).unwrap()
    }

    fn names(table: &Table, chosen: &[MemberIdx]) -> BTreeSet<String> {
        chosen.iter().map(|idx| name(table.get(*idx))).collect()
    }

    #[test]
    fn a_round_of_probes_visits_each_live_node_once() {
        let mut rng = Rng::new([3; 32]);
        let mut table = Table::default();
        for name in ["me", "a", "b", "c", "d"] {
            table.insert(entry(name, State::Alive, 0), &mut rng);
        }
        table.insert(entry("gone", State::Dead, 0), &mut rng);
        let when = (Instant::ORIGIN, Duration::from_secs(1));
        for _ in 0..10 {
            let round: Vec<_> =
                (0..4).map(|_| table.next_target(b"me", None, when, &mut rng).unwrap()).collect();
            assert_eq!(names(&table, &round).len(), 4);
            assert!(!names(&table, &round).contains("me") && !names(&table, &round).contains("gone"));
        }
    }

    #[test]
    fn probe_search_ends_without_a_target() {
        let mut rng = Rng::new([3; 32]);
        let mut table = Table::default();
        let when = (Instant::ORIGIN, Duration::from_secs(1));
        assert_eq!(table.next_target(b"me", None, when, &mut rng), None);
        table.insert(entry("me", State::Alive, 0), &mut rng);
        table.insert(entry("gone", State::Left, 0), &mut rng);
        for _ in 0..5 {
            assert_eq!(table.next_target(b"me", None, when, &mut rng), None);
        }
    }

    #[test]
    fn the_reset_forgets_dead_and_left_after_their_time_and_reuses_their_place() {
        let mut rng = Rng::new([3; 32]);
        let mut table = Table::default();
        table.insert(entry("me", State::Alive, 0), &mut rng);
        let dead = table.insert(entry("dead", State::Dead, 0), &mut rng);
        table.insert(entry("left", State::Left, 0), &mut rng);
        table.insert(entry("late", State::Dead, 1), &mut rng);
        table.insert(entry("suspect", State::Suspect, 0), &mut rng);
        let me = b"me";
        table.reset(me, (Instant::from_nanos(10), Duration::from_nanos(10)), &mut rng);
        assert_eq!(table.len(), 5, "ten nanoseconds are not more than ten");
        table.reset(me, (Instant::from_nanos(11), Duration::from_nanos(10)), &mut rng);
        let left: BTreeSet<_> = table.iter().map(|(_, entry)| name(entry)).collect();
        assert_eq!(left, ["late", "me", "suspect"].map(String::from).into());
        assert_eq!(table.find(b"dead"), None);
        let again = table.insert(entry("left", State::Alive, 0), &mut rng);
        assert!(again <= MemberIdx(4) && table.find(b"left") == Some(again));
        assert!(dead <= MemberIdx(4));
    }

    #[test]
    fn the_reset_keeps_this_node_also_when_it_has_left() {
        let mut rng = Rng::new([3; 32]);
        let mut table = Table::default();
        let me = table.insert(entry("me", State::Left, 0), &mut rng);
        table.insert(entry("left", State::Left, 0), &mut rng);
        table.reset(b"me", (Instant::from_nanos(11), Duration::from_nanos(10)), &mut rng);
        assert_eq!((table.find(b"me"), table.len()), (Some(me), 1));
    }

    #[test]
    fn each_node_is_chosen_once_before_any_twice() {
        let mut rng = Rng::new([3; 32]);
        let mut table = Table::default();
        for name in ["me", "a", "b", "c", "d", "gone"] {
            let state = if name == "gone" { State::Left } else { State::Alive };
            table.insert(entry(name, state, 0), &mut rng);
        }
        let (mut deck, mut hand, mut dealt) = (Deck::default(), Vec::new(), Vec::new());
        let mut deal = |table: &Table, rng: &mut Rng, count| {
            deck.deal(table, count, rng, &mut hand, |entry| {
                entry.state.is_live() && entry.identity.name() != b"me"
            });
            assert_eq!(names(table, &hand).len(), hand.len(), "a hand has no pairs");
            hand.clone()
        };
        for _ in 0..8 {
            dealt.extend(deal(&table, &mut rng, 2));
        }
        for round in dealt.chunks(4) {
            assert_eq!(names(&table, round).len(), 4);
        }
        assert_eq!(deal(&table, &mut rng, 3).len(), 3);
        assert_eq!(deal(&table, &mut rng, 3).len(), 3, "the next deck fills up the hand");
        assert_eq!(deal(&table, &mut rng, 9).len(), 4, "there are no more");
        table.reset(b"me", (Instant::from_nanos(9), Duration::ZERO), &mut rng);
        assert_eq!(deal(&table, &mut rng, 9).len(), 4, "who is forgotten is not dealt");
    }

    proptest! {
        #[test]
        fn a_choice_is_distinct_acceptable_and_complete_in_small_tables(
            states in prop::collection::vec(any::<bool>(), 0..40), count in 0usize..6, seed: u8,
        ) {
            let mut rng = Rng::new([seed; 32]);
            let mut table = Table::default();
            for (i, alive) in states.iter().enumerate() {
                let state = if *alive { State::Alive } else { State::Dead };
                table.insert(entry(&i.to_string(), state, 0), &mut rng);
            }
            let mut chosen = vec![MemberIdx(9)];
            table.choose(count, &mut rng, &mut chosen, |entry| entry.state == State::Alive);
            let acceptable = states.iter().filter(|alive| **alive).count();
            prop_assert_eq!(names(&table, &chosen).len(), chosen.len());
            prop_assert!(chosen.iter().all(|idx| table.get(*idx).state == State::Alive));
            prop_assert!(chosen.len() <= count.min(acceptable));
            if states.len() < 3 * count {
                prop_assert_eq!(chosen.len(), count.min(acceptable));
            }
        }
    }
}

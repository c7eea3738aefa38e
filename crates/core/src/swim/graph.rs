//! The graph that says which nodes each node tells first. Along it, a message reaches every node in a few steps.
//!
//! The nodes that pass new messages on at once are sorted by name. Of `n` nodes, the one at place `i` tells those at
//! `d·i`, `d·i + 1`, … `d·i + d − 1` (mod `n`). This is a generalised de Bruijn graph (Imase and Itoh, Design to
//! minimize diameter on building-block network, 1981). A message takes at most ⌈log n / log d⌉ steps from any node to
//! any other. Each node is told by as many nodes as it tells, and no node needs to know where a message began. Nodes
//! that know the same members have the same graph. If their knowledge differs, a message misses some nodes, and
//! ordinary gossip finds them.
//!
//! One of the ways to each node, and about one of those from it, is a *spare* way. The rest still connects all nodes, in
//! less than twice the steps, so spare ways need not carry large events.
//!
//! The other nodes, which are Serf's agents, are shared out among the nodes of the graph.
//!
//! The invariant: a node is in one of the two lists exactly while it is live.

use super::rounds;
use super::table::{Entry, MemberIdx, entry, numbered};
use crate::rng::Rng;

/// The live nodes, sorted by name.
#[derive(Clone, Debug, Default)]
pub(super) struct Graph {
    /// Nodes that pass new messages on at once.
    prompt: Vec<MemberIdx>,
    others: Vec<MemberIdx>,
}

impl Graph {
    /// The graph of these nodes.
    pub(super) fn new(nodes: &[Option<Entry>]) -> Graph {
        let mut graph = Graph::default();
        for (idx, known) in numbered(nodes).filter(|(_, known)| known.state.is_live()) {
            graph.list(known).push(idx);
        }
        for list in [&mut graph.prompt, &mut graph.others] {
            list.sort_unstable_by(|one, other| {
                entry(nodes, *one).identity.cmp(&entry(nodes, *other).identity)
            });
        }
        graph
    }

    /// Adds a node that is live now.
    pub(super) fn add(&mut self, slots: &[Option<Entry>], idx: MemberIdx) {
        let known = entry(slots, idx);
        let list = self.list(known);
        if let Err(place) = place(slots, list, known.identity.name()) {
            list.insert(place, idx);
        }
    }

    /// Removes a node whose entry has changed; `earlier` is the previous entry.
    pub(super) fn remove(&mut self, slots: &[Option<Entry>], idx: MemberIdx, earlier: &Entry) {
        let list = self.list(earlier);
        if let Ok(place) = place(slots, list, earlier.identity.name()) {
            debug_assert_eq!(list[place], idx);
            list.remove(place);
        }
    }

    /// Whether all nodes pass new messages on at once.
    pub(super) fn is_prompt(&self) -> bool {
        self.others.is_empty()
    }

    /// Puts the nodes that this node, called `me`, tells first into `targets`: `degree` nodes of the graph, and up to as
    /// many others. Returns the number of nodes of the graph that tell this one.
    pub(super) fn first_targets(
        &self,
        slots: &[Option<Entry>],
        me: &[u8],
        degree: usize,
        rng: &mut Rng,
        targets: &mut Vec<MemberIdx>,
    ) -> usize {
        targets.clear();
        let place = place(slots, &self.prompt, me);
        let is_me = |at: usize| place == Ok(at);
        let n = self.prompt.len();
        // With a degree as large as the number of nodes, each node tells all others.
        let (others, degree) = (degree, degree.min(n));
        // A node that is leaving is no longer in the list. It tells the nodes that it would tell at its former place.
        let at = place.unwrap_or_else(|place| place % n.max(1));
        for successor in (0..degree).map(|step| (at * degree + step) % n) {
            if !is_me(successor) {
                targets.push(self.prompt[successor]);
            }
        }
        let senders = sender_places(at, n, degree).filter(|teller| !is_me(*teller)).count();
        let share = n.max(1);
        let mine = (self.others.len() + share - 1 - at) / share;
        let first = if mine > others { rng.below(mine) } else { 0 };
        targets.extend((0..others.min(mine)).map(|turn| self.others[at + (first + turn) % mine * share]));
        senders
    }

    /// The nodes of the graph that tell the one called `me` first. There are none if it is not in the graph.
    pub(super) fn senders(&self, slots: &[Option<Entry>], me: &[u8], degree: usize) -> Vec<MemberIdx> {
        let Ok(at) = place(slots, &self.prompt, me) else { return Vec::new() };
        let n = self.prompt.len();
        let others = sender_places(at, n, degree.min(n)).filter(|sender| *sender != at);
        others.map(|sender| self.prompt[sender]).collect()
    }

    /// The node that the one called `me` tells on a spare way, if there is one. With fewer than three ways none is spare.
    pub(super) fn spare(&self, slots: &[Option<Entry>], me: &[u8], degree: usize) -> Option<MemberIdx> {
        let (at, n) = (place(slots, &self.prompt, me).ok()?, self.prompt.len());
        let mut ways = (3..n).contains(&degree).then(|| at * degree..(at + 1) * degree)?;
        // The ways to a node differ in `way / n`, and those from a node in `way % n`.
        ways.find(|way| (way / n + way % n).is_multiple_of(degree)).map(|way| self.prompt[way % n])
    }

    /// The node that the one called `me` probes in this round: another one for each node of the graph.
    pub(super) fn target(&self, slots: &[Option<Entry>], me: &[u8], round: u16) -> Option<MemberIdx> {
        let count = self.prompt.len() + self.others.len();
        // A node that is leaving is no longer in the list, and probes from its former place.
        let (place, is_left) =
            place(slots, &self.prompt, me).map_or_else(|place| (place, true), |place| (place, false));
        let at = (place + rounds::distance(round, count)) % count.max(1);
        let target = self.prompt.iter().chain(&self.others).nth(at)?;
        (is_left || at != place).then_some(*target)
    }

    /// Whether the node called `me` is one of the `count` nodes that test this suspect. They lie at equal distances from
    /// it in the sorted list, because nodes with similar names often fail together.
    pub(super) fn is_checker(
        &self,
        slots: &[Option<Entry>],
        me: &[u8],
        suspect: &[u8],
        count: usize,
    ) -> bool {
        let Ok(mine) = place(slots, &self.prompt, me) else { return false };
        let theirs = place(slots, &self.prompt, suspect);
        let (n, count) = (self.prompt.len(), count + usize::from(theirs.is_ok()));
        let distance = (mine + n - theirs.unwrap_or_else(|place| place)) % n;
        distance * count % n < count
    }

    /// The list that a node belongs to.
    fn list(&mut self, known: &Entry) -> &mut Vec<MemberIdx> {
        if known.identity.versions().are_native() { &mut self.prompt } else { &mut self.others }
    }
}

/// Largest number of steps between two of `n` nodes. The degree is at least 2.
pub(super) fn diameter(n: usize, degree: usize) -> u32 {
    (n.max(2) - 1).ilog(degree) + 1
}

/// Places of the nodes that tell the one at place `at`, among `n`. The degree is at most `n`.
fn sender_places(at: usize, n: usize, degree: usize) -> impl Iterator<Item = usize> {
    (0..degree).map(move |turn| (at + turn * n) / degree)
}

/// Index of the node with this name in the list, or the index at which it belongs.
fn place(slots: &[Option<Entry>], list: &[MemberIdx], name: &[u8]) -> Result<usize, usize> {
    list.binary_search_by(|idx| entry(slots, *idx).identity.name().cmp(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;
    use crate::member::{Versions, WireAddr};
    use crate::rng::Rng;
    use crate::swim::rules::State;
    use crate::swim::table::Table;
    use crate::time::Instant;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn node(name: &str, versions: Versions, state: State) -> Entry {
        let addr = WireAddr::from_ip([127, 0, 0, 1].into());
        let identity = Identity::new(name.as_bytes(), addr, 7946, versions, &[]);
        Entry { identity, incarnation: 1, state, changed: Instant::ORIGIN }
    }

    /// A table with so many nodes that pass new messages on at once, and so many others.
    fn table(prompt: usize, others: usize) -> Table {
        let (mut table, mut rng) = (Table::default(), Rng::new([5; 32]));
        for number in 0..prompt {
            table.insert(node(&format!("p{number}"), Versions::agent(5), State::Alive), &mut rng);
        }
        for number in 0..others {
            table.insert(node(&format!("o{number}"), Versions::ours(5), State::Alive), &mut rng);
        }
        table
    }

    /// For each node of the graph: its name, the nodes that it tells, and the number of nodes of the graph that tell
    /// it.
    fn edges(table: &mut Table, degree: usize) -> Vec<(String, Vec<String>, usize)> {
        let names: Vec<String> = table
            .iter()
            .filter(|(_, entry)| entry.identity.versions().are_native() && entry.state.is_live())
            .map(|(_, entry)| String::from_utf8(entry.identity.name().to_vec()).unwrap())
            .collect();
        let (mut rng, mut targets) = (Rng::new([6; 32]), Vec::new());
        let tells = |name: &String| {
            let senders = table.first_targets(name.as_bytes(), degree, &mut rng, &mut targets);
            let name_of = |idx: &MemberIdx| table.get(*idx).identity.name().to_vec();
            let targets = targets.iter().map(|idx| String::from_utf8(name_of(idx)).unwrap()).collect();
            (name.clone(), targets, senders)
        };
        names.iter().map(tells).collect()
    }

    proptest! {
        #[test]
        fn broadcast_reaches_all_in_few_hops_with_known_fan_in(n in 1usize..90, degree in 2usize..6) {
            let edges = edges(&mut table(n, 0), degree);
            for (name, targets, senders) in &edges {
                let distinct: BTreeSet<&String> = targets.iter().collect();
                prop_assert!(distinct.len() == targets.len() && !targets.contains(name) && targets.len() <= degree);
                prop_assert_eq!(edges.iter().filter(|(_, targets, _)| targets.contains(name)).count(), *senders);
            }
            let mut steps = 0;
            while degree.pow(steps) < n {
                steps += 1;
            }
            for (first, ..) in &edges {
                let mut known = BTreeSet::from([first]);
                for _ in 0..steps {
                    let heard = edges.iter().filter(|(name, ..)| known.contains(name));
                    let heard: Vec<&String> = heard.flat_map(|(_, targets, _)| targets).collect();
                    known.extend(heard);
                }
                prop_assert_eq!(known.len(), n, "from {}", first);
            }
        }

        #[test]
        fn broadcast_reaches_all_without_spare_edges(n in 1usize..200, degree in 2usize..6, first in 0usize..200) {
            let mut table = table(n, 0);
            let edges = edges(&mut table, degree);
            let (first, targets, _) = &edges[first % n];
            let mut known: BTreeSet<&String> = targets.iter().chain([first]).collect();
            for _ in 0..2 * (n.ilog(degree) + 1) {
                let mut heard = Vec::new();
                for (name, targets, _) in edges.iter().filter(|(name, ..)| known.contains(name)) {
                    let spare = table.spare(name.as_bytes(), degree);
                    heard.extend(targets.iter().filter(|to| table.find(to.as_bytes()) != spare));
                }
                known.extend(heard);
            }
            prop_assert_eq!(known.len(), n);
        }

        #[test]
        fn non_native_members_are_divided_among_senders(n in 1usize..9, others in 0usize..20) {
            let edges = edges(&mut table(n, others), 3);
            let targets: Vec<&String> = edges.iter().flat_map(|(_, targets, _)| targets).filter(|name| name.starts_with('o')).collect();
            let distinct: BTreeSet<&&String> = targets.iter().collect();
            prop_assert_eq!(distinct.len(), targets.len(), "nobody is told twice");
            prop_assert!(targets.len() == others || others > 3 * n);
        }

        #[test]
        fn changes_lead_to_the_same_graph(changes in prop::collection::vec((0usize..12, 0usize..4, any::<bool>()), 0..40)) {
            let (mut table, mut rng) = (Table::default(), Rng::new([7; 32]));
            // The graph is kept from here on.
            edges(&mut table, 3);
            for (number, state, is_native) in changes {
                let name = format!("n{number}");
                let state = [State::Alive, State::Suspect, State::Dead, State::Left][state];
                let versions = if is_native { Versions::agent(5) } else { Versions::ours(5) };
                let entry = node(&name, versions, state);
                match table.find(name.as_bytes()) {
                    Some(idx) => table.set(idx, entry),
                    None => drop(table.insert(entry, &mut rng)),
                }
            }
            let kept = edges(&mut table, 3);
            table.forget_graph();
            prop_assert_eq!(edges(&mut table, 3), kept);
        }
    }

    #[test]
    fn leaving_node_still_forwards() {
        let mut table = table(5, 0);
        let idx = table.find(b"p2").unwrap();
        table.set(idx, node("p2", Versions::agent(5), State::Left));
        let mut targets = Vec::new();
        table.first_targets(b"p2", 3, &mut Rng::new([1; 32]), &mut targets);
        assert!(targets.len() == 3 && !targets.contains(&idx));
    }
}

//! Decides when the index learns of changed members, leaders and distances.
//!
//! A burst of changes is applied in slices between other inputs, and so are the distances of a large cluster. A small cluster
//! has no index until the first question. Invariant: an answer shows every change before it.

use super::index::{DUTY, Index, Source};
use super::name;
use super::rotation::UNKNOWN;
use crate::cx::Cx;
use crate::limits::DNS_INDEX_AGE;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::Node;
use villein_core::member::{Absence, MemberHead};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::service::Provider;

/// Changed members that are indexed between two inputs, which takes a few milliseconds.
const DNS_CHANGES_SLICE: usize = 64;

/// Members whose distances are updated at once. An answer may wait for that.
const DNS_DISTANCES_SLICE: usize = 512;

#[derive(Debug, Default)]
pub(super) struct Updates {
    /// The members whose present state the index lacks.
    changed: BTreeSet<Text>,
    /// The names of the duties that each member leads.
    duties: BTreeMap<Text, Vec<Vec<u8>>>,
    /// The count of changes of the leaders when those were made.
    leader_changes: u64,
    /// The first slot of the next slice of distances, and its time.
    next_slot: usize,
    measure_at: Instant,
    /// Time of the next slice of either kind.
    pub(super) deadline: Option<Instant>,
}

impl Updates {
    pub(super) fn on_change(&mut self, name: &Text) {
        self.changed.insert(name.clone());
    }

    /// Does the work that would otherwise delay the next answer.
    pub(super) fn on_tick(&mut self, index: &mut Index, cx: &Cx<'_>) {
        if index.slot_count() == 0 && self.changed.len() <= DNS_CHANGES_SLICE {
            return;
        }
        self.apply(DNS_CHANGES_SLICE, index, cx);

        let is_large = index.slot_count() > DNS_DISTANCES_SLICE;
        if is_large {
            self.measure(index, cx);
        }
        self.deadline =
            if self.changed.is_empty() { is_large.then_some(self.measure_at) } else { Some(cx.clock.now) };
    }

    /// Makes the index ready for a question.
    pub(super) fn finish(&mut self, index: &mut Index, cx: &Cx<'_>) {
        self.apply(usize::MAX, index, cx);
        self.measure(index, cx);
        index.lacks_instances = cx.stale_services().is_some();
    }

    /// Applies the changes of at most this many members.
    fn apply(&mut self, most: usize, index: &mut Index, cx: &Cx<'_>) {
        if self.changed.is_empty() && self.leader_changes == cx.leaders.changes() {
            return;
        }
        self.follow_leaders(cx);
        for _ in 0..most {
            let Some(name) = self.changed.pop_first() else { break };
            index.set(&name, self.source(&name, cx), distance(&name, cx.node));
        }
        debug_assert!(
            !cx.node.verifies_views() || !self.changed.is_empty() || index.is_like(&self.rebuilt(cx)),
            "the DNS index follows the members"
        );
    }

    fn follow_leaders(&mut self, cx: &Cx<'_>) {
        let mut duties = BTreeMap::<_, Vec<_>>::new();
        for (duty, member) in cx.leaders.live(cx.node) {
            duties.entry(member.name).or_default().extend(name::of(name::dotted(duty).chain([DUTY])));
        }
        let leaders = duties.keys().chain(self.duties.keys());
        self.changed.extend(leaders.filter(|host| duties.get(*host) != self.duties.get(*host)).cloned());
        self.duties = duties;
        self.leader_changes = cx.leaders.changes();
    }

    /// Updates the next slice of distances if it is due. Each member has its turn once in [`DNS_INDEX_AGE`].
    fn measure(&mut self, index: &mut Index, cx: &Cx<'_>) {
        let count = index.slot_count();
        if cx.clock.now < self.measure_at || count == 0 {
            return;
        }
        let end = count.min(self.next_slot + DNS_DISTANCES_SLICE);
        index.measure(self.next_slot..end, |name| distance(name, cx.node));
        self.next_slot = end % count;
        self.measure_at = cx.clock.now + DNS_INDEX_AGE / count.div_ceil(DNS_DISTANCES_SLICE) as u32;
    }

    fn source(&self, name: &Text, cx: &Cx<'_>) -> Option<Source> {
        let provider = match cx.services.provider(name) {
            Some(provider) => provider.clone(),
            None => Arc::new(Provider::new(cx.node.member(name)?, None)),
        };
        let is_away = cx.node.absence(name) == Some(Absence::Away);
        Some(Source::new(provider, is_away, self.duties.get(name).cloned().unwrap_or_default()))
    }

    fn rebuilt(&self, cx: &Cx<'_>) -> Index {
        let mut index = Index::default();
        for name in MemberHead::all(cx.node).map(|member| Text::from(member.name)) {
            index.set(&name, self.source(&name, cx), UNKNOWN);
        }
        index
    }
}

fn distance(name: &[u8], node: &Node) -> Duration {
    match (node.coordinate(node.name()), node.coordinate(name)) {
        _ if name == node.name() => Duration::ZERO,
        (Some(own), Some(other)) => own.distance(other),
        _ => UNKNOWN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use crate::features::dns::index::tests::{index, member};
    use villein_config::testing::config;

    #[test]
    fn burst_of_changes_is_indexed_in_slices_without_a_question() {
        let mut test = TestCx::new(config());
        let cx = test.cx();
        let mut index = Index::default();
        let mut updates = Updates::default();
        updates.on_change(&cx.node.name().into());
        updates.on_tick(&mut index, &cx);
        assert_eq!((index.slot_count(), updates.deadline), (0, None), "a small cluster waits for a question");

        for number in 0..DNS_CHANGES_SLICE {
            updates.on_change(&format!("n{number}").into());
        }
        for expected in [(1, Some(cx.clock.now)), (0, None)] {
            updates.on_tick(&mut index, &cx);
            assert_eq!((updates.changed.len(), updates.deadline), expected);
        }
    }

    #[test]
    fn distances_of_a_large_cluster_are_measured_in_slices() {
        let mut test = TestCx::new(config());
        let members = (0..=DNS_DISTANCES_SLICE).map(|at| member(format!("n{at}").as_bytes(), at as u8, &[]));
        let mut index = index(members);
        let mut updates = Updates::default();

        let start = test.clock.now;
        for next_slot in [DNS_DISTANCES_SLICE, 0] {
            updates.on_tick(&mut index, &test.cx());
            assert_eq!(updates.next_slot, next_slot);
            test.clock.now = updates.deadline.expect("another slice follows");
        }
        assert_eq!(test.clock.now, start + DNS_INDEX_AGE);
    }
}

//! Which user events the application has had, so that the next node delivers each of the others, and none of these.
//!
//! Serf's snapshot has only the time of the last event. That loses an event of the same or an earlier time that arrives
//! after a restart, as after a partition. Invariant: an event that was recorded is always contained.

use crate::limits;
use crate::wire::message::Offer;
use std::collections::VecDeque;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Delivered {
    /// All events of earlier times count as delivered.
    from: u64,
    /// Times and fingerprints of the later ones, sorted.
    events: VecDeque<(u64, u32)>,
}

impl Delivered {
    /// All events up to this time; 0 for none.
    pub(crate) fn up_to(ltime: u64) -> Delivered {
        Delivered { from: if ltime == 0 { 0 } else { ltime.saturating_add(1) }, events: VecDeque::new() }
    }

    pub(crate) fn contains(&self, Offer { ltime, print }: Offer) -> bool {
        ltime < self.from || self.events.binary_search(&(ltime, print)).is_ok()
    }

    /// Time of the latest event; 0 for none.
    pub(crate) fn last(&self) -> u64 {
        self.events.back().map_or(self.from.saturating_sub(1), |(ltime, _)| *ltime)
    }

    pub(super) fn insert(&mut self, Offer { ltime, print }: Offer) {
        if ltime >= self.from
            && let Err(at) = self.events.binary_search(&(ltime, print))
        {
            self.events.insert(at, (ltime, print));
        }
        if let Some(&(oldest, _)) = self.events.front().filter(|_| self.events.len() > limits::EVENT_BUFFER) {
            self.include_before(oldest + 1);
        }
    }

    /// Counts all events before this time as delivered.
    pub(super) fn include_before(&mut self, ltime: u64) {
        self.from = self.from.max(ltime);
        while self.events.pop_front_if(|(ltime, _)| *ltime < self.from).is_some() {}
    }

    /// Records that say the same.
    pub(super) fn records(&self) -> impl Iterator<Item = super::Record> {
        let from = (self.from > 0).then_some(super::Record::DeliveredBefore(self.from));
        from.into_iter()
            .chain(self.events.iter().map(|&(ltime, print)| super::Record::Delivered(Offer { ltime, print })))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Snapshot;
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_event_clock_of_another_program_overrides_the_list() {
        let ours = "# delivered: 4 40\n# delivered: 5 50\nevent-clock: 5\n";
        for (later, unlisted, next) in
            [("", false, false), ("event-clock: 6\n", true, true), ("event-clock: 2\n", false, false)]
        {
            let delivered = Snapshot::parse(format!("{ours}{later}").as_bytes(), true).delivered;
            assert_eq!(
                delivered.contains(Offer { ltime: 5, print: 50 }),
                later != "event-clock: 2\n",
                "{later}"
            );
            assert_eq!(delivered.contains(Offer { ltime: 5, print: 51 }), unlisted, "{later}");
            assert_eq!(delivered.contains(Offer { ltime: 6, print: 60 }), next, "{later}");
        }
    }

    proptest! {
        #[test]
        fn delivered_events_are_remembered_in_a_bounded_file(events in prop::collection::vec((1..900_u64, any::<u32>()), 0..900)) {
            let (mut delivered, mut file) = (Delivered::default(), Vec::new());
            let offers = || events.iter().map(|&(ltime, print)| Offer { ltime, print });
            offers().for_each(|offer| delivered.insert(offer));
            delivered.records().for_each(|record| record.write(&mut file));
            prop_assert!(offers().all(|offer| delivered.contains(offer)));
            prop_assert!(delivered.events.len() <= limits::EVENT_BUFFER);
            prop_assert_eq!(Snapshot::parse(&file, true).delivered, delivered);
        }
    }
}

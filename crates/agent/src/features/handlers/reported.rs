//! The instances of which handlers have been told ahead of the state files.
//!
//! `service-change` does not wait for `SNAPSHOT.members` and `SNAPSHOT.catalog`. The events file is written before a script
//! starts, so it keeps these instances until those files have them. Invariant: if the agent is killed before that, the next
//! one reports each of them again, or as gone.

use std::collections::{BTreeMap, BTreeSet};

use villein_model::service::Health;

/// The names of services by host, address and port, all as in a handler's input.
#[derive(Debug, Default)]
pub(crate) struct Reported(BTreeMap<[String; 3], BTreeSet<String>>);

impl Reported {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies the input of a `service-change` event.
    pub(super) fn apply(&mut self, lines: &[u8]) {
        for (place, service, state) in parse(lines) {
            if state == Health::Gone.value() {
                self.remove(&place, service);
            } else {
                self.0.entry(place).or_default().insert(service.to_owned());
            }
        }
    }

    /// Removes the instances that an event names. Also removes and returns those whose place another one has taken.
    pub(super) fn take_replaced(&mut self, lines: &[u8]) -> Reported {
        if self.is_empty() {
            return Reported::default();
        }
        for (place, service, _) in parse(lines) {
            self.remove(&place, service);
        }
        Reported(parse(lines).filter_map(|(place, ..)| self.0.remove_entry(&place)).collect())
    }

    /// The input of an event that gives all instances this health.
    pub(super) fn lines(&self, health: Health) -> Vec<u8> {
        let lines = self.0.iter().flat_map(|([host, addr, port], services)| {
            services
                .iter()
                .map(move |service| format!("{host}\t{addr}\t{service}\t{port}\t{}\n", health.value()))
        });
        lines.flat_map(String::into_bytes).collect()
    }

    fn remove(&mut self, place: &[String; 3], service: &str) {
        if self.0.get_mut(place).is_some_and(|services| services.remove(service) && services.is_empty()) {
            self.0.remove(place);
        }
    }
}

/// The place, the service and the state in each line.
fn parse(lines: &[u8]) -> impl Iterator<Item = ([String; 3], &str, &str)> {
    str::from_utf8(lines).unwrap_or_default().lines().filter_map(|line| {
        let [host, addr, service, port, state] = line.split('\t').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(([host, addr, port].map(str::to_owned), service, state))
    })
}

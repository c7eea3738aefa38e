//! How the drain of an instance moves with its registrations.
//!
//! A drain is stored under the ID of its instance, where earlier releases look for it. But it belongs to the registration that
//! its request has named, and covers the twins that this has at present.
//!
//! Invariant: a registration that was drained by its ID stays drained, whichever address, twins or instance it gets.

use std::collections::{BTreeMap, BTreeSet};

use super::Drains;
use crate::features::health::saved::{Origin, SavedDrain};
use villein_config::entry::service::ServiceRule;
use villein_model::drain::DrainKind;

impl Drains {
    /// Keeps each drain with its instance, although a registration elsewhere has the ID under which it is stored.
    pub(in crate::features::health) fn on_renamed(&mut self, new_ids: &BTreeMap<String, String>) {
        for (key, saved) in self.instances.iter_mut().filter(|(_, saved)| covers_twins(saved)) {
            if let Some(new) = new_ids.get(key).filter(|_| saved.follows.is_empty()) {
                saved.set_followed(key, [new.clone()].into());
            }
        }
    }

    /// Moves each drain to the present instances of the registrations that it follows.
    pub(super) fn follow_registrations<'a>(
        &mut self,
        rules: &(impl Iterator<Item = &'a ServiceRule> + Clone),
    ) {
        for (key, saved) in self.instances.extract_if(.., |_, saved| covers_twins(saved)).collect::<Vec<_>>()
        {
            let ids = saved.followed(&key);
            let mut present: Vec<_> = rules.clone().filter(|rule| ids.contains(&rule.endpoint.id)).collect();
            let mut absent = ids;
            absent.retain(|id| present.iter().all(|rule| rule.endpoint.id != *id));

            // A drain outlasts the registration that it has followed, and passes to the remaining twins.
            let twins: Vec<_> = rules.clone().filter(|rule| rule.instance_id() == key).collect();
            if !absent.is_empty() && !twins.is_empty() {
                absent.clear();
                if present.iter().all(|rule| rule.instance_id() != key) {
                    present.extend(twins);
                }
            }

            for id in absent {
                self.merge(&id, &id, saved.clone());
            }
            for rule in present {
                self.merge(
                    rule.instance_id(),
                    &rule.endpoint.id,
                    SavedDrain { absence: None, ..saved.clone() },
                );
            }
        }
    }

    /// Stores the drain of the registration `id` under `key`. If it meets another drain there, the later end counts.
    fn merge(&mut self, key: &str, id: &str, mut saved: SavedDrain) {
        let mut followed = BTreeSet::new();
        if let Some(known) = self.instances.remove(key) {
            followed = known.followed(key);
            // An ordinary drain covers the most, and needs the most rights to end.
            let kind = if known.kind == saved.kind { saved.kind } else { DrainKind::Ordinary };
            let end = |saved: &SavedDrain| saved.drain.until.unwrap_or(i64::MAX);
            if end(&known) > end(&saved) {
                saved = SavedDrain { absence: saved.absence, origin: saved.origin, ..known };
            }
            saved.kind = kind;
        }

        followed.insert(id.to_owned());
        saved.set_followed(key, followed);
        self.instances.insert(key.to_owned(), saved);
    }
}

/// Whether it is the drain of registrations with all their twins.
fn covers_twins(saved: &SavedDrain) -> bool {
    saved.origin == Origin::Other && saved.kind != DrainKind::OneRegistration
}

//! The drains of this host's services and instances.
//!
//! The drain of a service also covers instances that appear later, so that containers can be replaced during it. That of
//! an instance ends with the instance. Invariant: a service that only the configuration has offered loses its drain with
//! its entry.

use super::saved::{SavedDrain, SavedService};
use crate::config::entry::service::{ServiceRule, Source};
use crate::model::drain::{Drain, INSTANCE_MARK};
use crate::model::service::endpoint::Endpoint;
use crate::model::service::is_name;
use std::collections::{BTreeMap, BTreeSet};

/// Precedes the name of a service in the snapshot if its drain outlasts its instances.
const LASTING: char = '*';

/// Drains by their targets: the name of a service, or [`INSTANCE_MARK`] and the ID of an instance.
#[derive(Debug, Default)]
pub(super) struct Drains {
    all: BTreeMap<String, SavedDrain>,
    /// The drained services that have had a container or a registration.
    lasting: BTreeSet<String>,
}

/// Whether a target means this instance.
pub(super) fn covers(target: &str, endpoint: &Endpoint) -> bool {
    target.strip_prefix(INSTANCE_MARK).map_or(target == endpoint.service.name, |id| id == endpoint.id)
}

impl Drains {
    pub(super) fn restored(saved: &[SavedService]) -> Drains {
        let mut drains = Drains::default();
        for (name, drain) in saved.iter().filter_map(|saved| Some((&saved.name, saved.drain?))) {
            match name.strip_prefix(LASTING) {
                Some(service) => drop(drains.lasting.insert(service.to_owned())),
                None => drop(drains.all.insert(name.clone(), drain)),
            }
        }
        drains
    }

    /// Adds the drains to the results of checks, for the next agent.
    pub(super) fn save(&self, saved: &mut Vec<SavedService>) {
        let lasting =
            self.lasting.iter().filter_map(|name| Some((format!("{LASTING}{name}"), self.all.get(name)?)));
        for (name, drain) in self.all.iter().map(|(name, drain)| (name.clone(), drain)).chain(lasting) {
            match saved.iter_mut().find(|saved| saved.name == name) {
                Some(saved) => saved.drain = Some(*drain),
                None => saved.push(SavedService { name, drain: Some(*drain), result: None }),
            }
        }
    }

    pub(super) fn has(&self, target: &str) -> bool {
        self.all.contains_key(target)
    }

    pub(super) fn cover(&self, endpoint: &Endpoint) -> bool {
        !self.all.is_empty()
            && (self.has(&endpoint.service.name) || self.has(&format!("{INSTANCE_MARK}{}", endpoint.id)))
    }

    /// Begins, changes or ends a drain. Returns whether one has ended.
    pub(super) fn set(&mut self, target: &str, drain: Option<Drain>, unix_seconds: i64) -> bool {
        let Some(drain) = drain else {
            self.lasting.remove(target);
            return self.all.remove(target).is_some();
        };
        let since = self.all.get(target).map_or(Some(unix_seconds), |saved| saved.since);
        self.all.insert(target.to_owned(), SavedDrain { drain, since });
        false
    }

    /// Moves the drains of instances from their old IDs to their new ones. Two may swap.
    pub(super) fn rename(&mut self, ids: &[(String, &str)]) {
        let take = |(old, new): &(String, &str)| {
            Some((format!("{INSTANCE_MARK}{new}"), self.all.remove(&format!("{INSTANCE_MARK}{old}"))?))
        };
        let moved: Vec<_> = ids.iter().filter_map(take).collect();
        self.all.extend(moved);
    }

    /// Forgets the drains whose targets are gone. Before `is_complete`, only the configuration is known.
    pub(super) fn follow<'a>(
        &mut self,
        rules: &(impl Iterator<Item = &'a ServiceRule> + Clone),
        is_complete: bool,
    ) {
        let discovered =
            rules.clone().filter(|rule| rule.source != Source::File).map(|rule| &rule.endpoint.service.name);
        self.lasting.extend(discovered.filter(|name| self.all.contains_key(*name)).cloned());
        self.all.retain(|target, _| {
            self.lasting.contains(target)
                || !is_complete && !is_name(target.as_bytes())
                || rules.clone().any(|rule| covers(target, &rule.endpoint))
        });
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, SavedDrain)> {
        self.all.iter().map(|(target, drain)| (target.as_str(), *drain))
    }
}

//! Where the instances of this host travel: in the tag as far as it can carry them, and otherwise in the catalog.
//!
//! Invariant: the tag has only services of the configuration, so containers and registrations cause no member event.

use super::Health;
use super::report::Excess;
use crate::cx::Cx;
use crate::cx::effect::{Effect, ListPart};
use std::sync::Arc;
use villein_core::catalog::{Instance, List, Size};
use villein_core::member::Tags;
use villein_core::note::Level;
use villein_model::marker::Marker;
use villein_model::out_of_service;
use villein_model::service::check_state::{CheckState, Status};
use villein_model::service::endpoint::{Endpoint, WARNING_TAG, host_limit};
use villein_model::service::{SERVICES, Service};
use villein_model::tags::{self, Fitted, TAGS_TOO_LONG_REMEDY, TagChange, UNAVAILABLE_TAG};

/// An instance with its entry in the catalog. Each change makes a whole list, so entries are encoded beforehand.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) endpoint: Endpoint,
    listed: Instance,
    size: Size,
}

impl Entry {
    pub(super) fn new(endpoint: Endpoint) -> Entry {
        let listed = endpoint.listed();
        Entry { size: Size::of(&listed), endpoint, listed }
    }

    /// The same without the reason of a failure, and without a warning.
    fn without_details(&self) -> Entry {
        let mut endpoint = self.endpoint.clone();
        endpoint.failure = None;
        endpoint.service.tags.remove(WARNING_TAG.as_bytes());
        Entry::new(endpoint)
    }
}

impl Health {
    /// Publishes the instances that the tag cannot carry, and logs those for which there is no room anywhere.
    pub(super) fn publish_list(&mut self, cx: &mut Cx<'_>) {
        self.publish_checks(cx);
        self.publish_warning(cx);
        self.publish_may_fail(cx);
        let (tags, protocol) = (cx.node.local_member().tags, cx.settings.node.protocol);
        let mut in_tag = self.services.for_tag();
        in_tag.truncate(self.fitted(&tags, protocol).services);

        self.services.update_entries();
        let (mut listed, mut left_out) = fit_list(self.services.announced(), &in_tag, true);
        if !left_out.is_empty() {
            // Details of health must never cost an instance its place.
            (listed, left_out) = fit_list(self.services.announced(), &in_tag, false);
        }
        if left_out.is_empty() {
            self.excess = None;
        } else if self.excess.as_ref().is_none_or(|known| known.services != left_out) {
            let why = format!("the limit is {}", host_limit());
            let excess = Excess { services: left_out, why, since: cx.clock.now };
            cx.log(
                Level::Warn,
                "agent",
                &format!("services not advertised: {excess}. Remedy: {TAGS_TOO_LONG_REMEDY}"),
            );
            self.excess = Some(excess);
        }
        // Others keep the list of the previous run until this one knows all of its own.
        let list = List::new(listed).filter(|_| self.services.is_complete());
        if let Some(list) = list.filter(|list| self.list.as_ref() != Some(list)) {
            self.list = Some(list.clone());
            cx.emit(Effect::Announce(ListPart::Instances(list)));
        }
    }

    /// Passes on the states of single checks if one has changed. Only the Consul API has a use for them.
    fn publish_checks(&mut self, cx: &mut Cx<'_>) {
        if !cx.settings.answers_consul {
            return;
        }
        let drain = self.drain.as_ref().and_then(|saved| CheckState::of_drain(None, &saved.reason));
        let mut states: Vec<_> = self.checks.registered_states().chain(drain.map(Arc::new)).collect();
        self.services.add_check_states(&mut states);

        if states.len() != self.check_states.len()
            || states.iter().zip(&self.check_states).any(|(new, old)| !new.is_like(old))
        {
            self.check_states.clone_from(&states);
            cx.emit(Effect::CheckStates(states));
        }
    }

    /// Announces whether a host check has a warning. It is not in the tag, where it would take the host out of service.
    fn publish_warning(&mut self, cx: &mut Cx<'_>) {
        let has_warning = self.checks.registered().any(|check| check.status() == Status::Warning);
        if std::mem::replace(&mut self.has_warning, has_warning) != has_warning {
            cx.emit(Effect::Announce(ListPart::HostWarning(has_warning)));
        }
    }

    /// Announces the instances whose check selects a role, so that no load balancer keeps one that fails it.
    fn publish_may_fail(&mut self, cx: &mut Cx<'_>) {
        let markers: Vec<Marker> =
            self.services.with_may_fail().map(|label| Marker::MayFail(label.into())).collect();
        if markers != self.may_fail {
            self.may_fail.clone_from(&markers);
            cx.emit(Effect::Announce(ListPart::MayFail(markers)));
        }
    }

    pub(super) fn fitted(&self, tags: &Tags, protocol: u8) -> Fitted {
        let services: Vec<Service> = self.services.for_tag().into_iter().map(|one| one.service).collect();
        tags::fit(tags, self.unavailable_tag().as_deref(), &services, protocol)
    }

    /// The change that makes the tags match the state, and the bytes by which the result is too long.
    pub(super) fn change(&self, cx: &Cx<'_>) -> (TagChange, usize) {
        let fitted = self.fitted(&cx.node.local_member().tags, cx.settings.node.protocol);
        (TagChange { delete: vec![UNAVAILABLE_TAG.into(), SERVICES.into()], set: fitted.tags }, fitted.excess)
    }

    /// Value of [`UNAVAILABLE_TAG`]; `None` if the host is in service.
    pub(super) fn unavailable_tag(&self) -> Option<String> {
        out_of_service::sentence(self.report().unavailable())
    }
}

/// The entries of the list, and the labels of the instances for which it has no room.
pub(super) fn fit_list<'a>(
    all: impl Iterator<Item = &'a Entry>,
    in_tag: &[Endpoint],
    with_details: bool,
) -> (Vec<Instance>, Vec<String>) {
    let (mut listed, mut size, mut left_out) = (Vec::new(), Size::default(), Vec::new());
    // The tag has no place for an ID or a failure.
    let needs_list = |one: &Endpoint| {
        one.id != one.service.name || with_details && one.failure.is_some() || !in_tag.contains(one)
    };
    for entry in all.filter(|entry| needs_list(&entry.endpoint)) {
        let entry = if with_details { entry } else { &entry.without_details() };
        let grown = size + entry.size;
        if grown.fits(Size::HOST) {
            size = grown;
            listed.push(entry.listed.clone());
        } else {
            left_out.push(entry.endpoint.label());
        }
    }
    (listed, left_out)
}

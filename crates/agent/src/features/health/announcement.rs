//! Where the instances of this host travel: in the tag as far as it can carry them, and otherwise in the catalog.
//!
//! Invariant: the tag has only services of the configuration, so containers and registrations cause no member event.

use super::Health;
use super::report::Excess;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::model::alerts::Group;
use crate::model::out_of_service;
use crate::model::service::endpoint::{Endpoint, WARNING_TAG, host_limit};
use crate::model::service::{SERVICES, Service, ServiceName};
use crate::model::standbys::offer_marker;
use crate::model::tags::{self, Fitted, TAGS_TOO_LONG_REMEDY, TagChange, UNAVAILABLE_TAG};
use crate::model::{duty_addresses, elections, https};
use villein_core::internal::catalog::{Instance, List, Size};
use villein_core::member::Tags;
use villein_core::note::Level;
use villein_sorted::internal::SortedSet;

impl Health {
    /// Publishes the instances that the tag cannot carry, and logs those for which there is no room anywhere.
    pub(super) fn publish_list(&mut self, cx: &mut Cx<'_>) {
        self.publish_checks(cx);
        let (tags, protocol) = (cx.node.local_member().tags, cx.settings.node.protocol);
        let mut in_tag = self.services.for_tag();
        let wanted: Vec<Service> = in_tag.iter().map(|one| one.service.clone()).collect();
        in_tag.truncate(self.fitted(&tags, protocol).services);
        let (mut listed, mut left_out) = self.fit_list(&in_tag, true, cx);
        if !left_out.is_empty() {
            // Details of health must never cost an instance its place.
            (listed, left_out) = self.fit_list(&in_tag, false, cx);
        }
        if left_out.is_empty() {
            self.excess = None;
        } else if self.excess.as_ref().is_none_or(|known| known.services != left_out) {
            let why = if cx.capabilities.catalog {
                format!("the limit is {}", host_limit())
            } else {
                format!("tags and services are {} bytes too long", tags::excess(&tags, &wanted, protocol))
            };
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
            cx.emit(Effect::PublishInstances(list));
        }
    }

    pub(super) fn publish_retired(&mut self, markers: &[Instance], cx: &mut Cx<'_>) {
        self.retired = markers.to_vec();
        self.publish_list(cx);
    }

    pub(super) fn publish_standby_markers(&mut self, markers: &[Instance], cx: &mut Cx<'_>) {
        self.standby_markers = markers.to_vec();
        self.publish_list(cx);
    }

    /// The entries of the list, and the labels of the instances for which it has no room.
    fn fit_list(&self, in_tag: &[Endpoint], with_details: bool, cx: &Cx<'_>) -> (Vec<Instance>, Vec<String>) {
        let (room, group) = (cx.capabilities.catalog_room(), cx.settings.dynamic.alert_group());
        let (mut listed, mut size, mut left_out) = (Vec::new(), Size::default(), Vec::new());
        // The tag has no place for an ID or a failure.
        let needs_list = |one: &Endpoint| {
            one.id != one.service.name || with_details && one.failure.is_some() || !in_tag.contains(one)
        };
        for mut endpoint in self.services.announced().filter(needs_list) {
            if !with_details {
                endpoint.failure = None;
                endpoint.service.tags.remove(WARNING_TAG.as_bytes());
            }
            let instance = endpoint.listed();
            if (size + Size::of(&instance)).fits(room) {
                size = size + Size::of(&instance);
                listed.push(instance);
            } else {
                left_out.push(endpoint.label());
            }
        }
        let duties = cx.settings.dynamic.duties_without_quorum().map(elections::marker);
        let with_quorum = cx.settings.dynamic.duty_names().filter(|duty| !cx.settings.dynamic.elects(duty));
        let of_standbys =
            with_quorum.map(|duty| offer_marker(duty)).chain(self.standby_markers.iter().cloned());
        let addresses =
            cx.settings.dynamic.duties.iter().map(|duty| duty_addresses::marker(&duty.name, &duty.group));
        let of_standbys = of_standbys.chain(addresses);
        for marker in duties.chain(group.map(Group::marker)).chain(https_markers(cx)).chain(of_standbys) {
            if (size + Size::of(&marker)).fits(room) {
                size = size + Size::of(&marker);
                listed.push(marker);
            }
        }
        for marker in &self.retired {
            let is_offered = listed
                .iter()
                .any(|one| ServiceName(one.definition.service()).is(marker.definition.service()));
            if !is_offered && (size + Size::of(marker)).fits(room) {
                size = size + Size::of(marker);
                listed.push(marker.clone());
            }
        }
        (listed, left_out)
    }

    /// Passes on the states of single checks if one has changed. Only the Consul API has a use for them.
    fn publish_checks(&mut self, cx: &mut Cx<'_>) {
        if !cx.settings.answers_consul {
            return;
        }
        let states: Vec<_> = self.report().check_states().collect();
        if states.len() != self.check_states.len()
            || states.iter().zip(&self.check_states).any(|(new, old)| !new.is_like(old))
        {
            self.check_states.clone_from(&states);
            cx.emit(Effect::CheckStates(states));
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

/// They follow the settings and not the certificates, so a missing certificate never sends Prometheus to plain HTTP.
fn https_markers(cx: &Cx<'_>) -> Vec<Instance> {
    let listeners = cx.settings.dynamic.tls.iter();
    let ports: SortedSet<u16> =
        listeners.filter_map(|tls| https::port_at(&tls.address, cx.node.local_member().addr.ip())).collect();
    ports.iter().copied().map(https::marker).collect()
}

//! Assembles this host's list in the catalog, from the instances of `health` and the [markers](Marker) of all other parts.
//!
//! Invariant: no instance gives way to a marker. Releases up to 0.7 refuse a longer list, so a marker without room is left out,
//! and `status` names it.

use crate::cx::part::Part;
use std::collections::BTreeSet;

use crate::cx::Cx;
use crate::cx::effect::ListPart;
use villein_core::catalog::{Instance, List, Size};
use villein_model::https;
use villein_model::marker::Marker;
use villein_model::service::ServiceName;

#[derive(Debug, Default)]
pub(crate) struct OwnList {
    /// `None` until `health` knows all of them. Other hosts keep the list of the previous run meanwhile.
    instances: Option<List>,
    /// The markers of lost standbys and of removed hosts.
    of_standbys: Vec<Marker>,
    /// Those of the services that were removed on purpose.
    retired: Vec<Marker>,
    /// Those of the instances with `may_fail`.
    may_fail: Vec<Marker>,
    /// Whether a check of the host has a warning.
    has_warning: bool,
    /// The list that the catalog has.
    published: Option<List>,
    /// The markers for which that list has no room.
    left_out: Vec<Marker>,
}

impl OwnList {
    /// Returns the whole list, if this part has changed it.
    pub(crate) fn update(&mut self, part: ListPart, cx: &Cx<'_>) -> Option<List> {
        match part {
            ListPart::Instances(list) => self.instances = Some(list),
            ListPart::Standbys(markers) => self.of_standbys = markers,
            ListPart::Retired(markers) => self.retired = markers,
            ListPart::MayFail(markers) => self.may_fail = markers,
            ListPart::HostWarning(has_warning) => self.has_warning = has_warning,
        }

        let (list, left_out) = self.assemble(self.instances.as_ref()?, cx);
        self.left_out = left_out;

        if self.published.as_ref() == Some(&list) {
            return None;
        }
        self.published = Some(list.clone());
        Some(list)
    }

    pub(crate) fn left_out(&self) -> &[Marker] {
        &self.left_out
    }

    /// The list, and the markers that it has no room for.
    fn assemble(&self, instances: &List, cx: &Cx<'_>) -> (List, Vec<Marker>) {
        let mut markers: Vec<Instance> = Vec::new();
        let mut left_out = Vec::new();
        let mut size = instances.size();
        for marker in self.wanted(instances.instances(), cx) {
            let entry = marker.encode();
            // Duties without a name would repeat an ID.
            if markers.iter().any(|other| other.id == entry.id) {
                continue;
            }

            if (size + Size::of(&entry)).fits(Size::HOST) {
                size = size + Size::of(&entry);
                markers.push(entry);
            } else {
                left_out.push(marker);
            }
        }

        // Most hosts have no marker, and then nothing has to be sorted and hashed again.
        if markers.is_empty() {
            return (instances.clone(), left_out);
        }
        let list = List::new([instances.instances(), &markers].concat());
        (list.expect("the entries fit, and have different IDs"), left_out)
    }

    /// The markers in the order in which they get room.
    fn wanted(&self, instances: &[Instance], cx: &Cx<'_>) -> Vec<Marker> {
        let settings = &cx.settings.dynamic;

        // Without these two kinds, a duty could run twice, and several hosts would notify.
        let elections = settings.duties_without_quorum().map(|duty| Marker::Election { duty: duty.clone() });
        let mut markers: Vec<Marker> = elections.collect();
        markers.extend(settings.alert_group().map(Marker::Notifier));
        markers.extend(https_ports(cx).into_iter().map(Marker::Https));

        let with_quorum = settings.duty_names().filter(|duty| !settings.elects(duty));
        markers.extend(with_quorum.map(|duty| Marker::Offer { duty: duty.clone() }));
        markers.extend(self.of_standbys.iter().cloned());
        for duty in &settings.duties {
            let ips = duty.group.addresses.iter().map(|address| address.prefix.ip).collect();
            markers.push(Marker::Addresses { duty: duty.name.clone(), ips });
        }

        markers.extend(self.may_fail.iter().cloned());
        markers.extend(settings.encrypted_prefixes.announced().cloned().map(Marker::EncryptedPrefix));
        markers.extend(self.has_warning.then_some(Marker::HostWarning));
        markers.extend(self.retired.iter().filter(|marker| !is_offered_again(marker, instances)).cloned());
        markers.extend((!settings.site_checks.is_empty()).then_some(Marker::SiteChecks));
        markers
    }
}

impl Part for OwnList {
    type Peers<'a> = ();
}

/// They follow the settings and not the certificates, so a missing certificate never sends Prometheus to plain HTTP.
fn https_ports(cx: &Cx<'_>) -> BTreeSet<u16> {
    let listeners = cx.settings.dynamic.tls.iter();
    listeners.filter_map(|tls| https::port_at(&tls.address, cx.node.local_member().addr.ip())).collect()
}

fn is_offered_again(marker: &Marker, instances: &[Instance]) -> bool {
    let Marker::Retired { service, .. } = marker else { return false };
    instances.iter().any(|instance| ServiceName(instance.definition.service()).is(service))
}

//! What no agent can repair by itself. `status` must name it, and the step that the manual gives must end it.
//!
//! Invariant: the defects come from the world alone.

use super::rest::{serving, tags_of};
use crate::agents::plan::{KEY_HOLDERS, Service, Template, name};
use crate::agents::site::frontend::{Answer, FRONTEND_FILE};
use crate::agents::site::secrets::Keys;
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::secrets::Value;
use crate::network::HostId;
use villein_model::out_of_service;
use villein_rpc::response::{Status, StatusFault};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agents) enum Defect {
    /// The disk holds a change that was refused or taken back.
    PendingChange,
    ShortCertificate,
    /// The frontend of a host in service answers no client, although a backend is healthy.
    BrokenFrontend,
    /// The frontend has other servers than those that must get traffic.
    OutdatedFrontend,
    /// A generated file reads a value whose key its host lacks.
    UnreadableSecret,
}

impl Defect {
    /// The codes of the problems that lead an operator to it.
    fn codes(self) -> &'static [&'static str] {
        match self {
            Defect::PendingChange => &["change-pending", "reload-failed"],
            Defect::ShortCertificate => &["certificate-expiry"],
            Defect::BrokenFrontend => &["site-down", "site-host-failing", "file-failing", "file-not-loaded"],
            Defect::OutdatedFrontend => &["file-failing", "file-not-loaded"],
            Defect::UnreadableSecret => &["value-unverified"],
        }
    }
}

/// The defects of all hosts.
pub(in crate::agents) fn defects(world: &SiteWorld<'_>) -> Vec<(HostId, Defect)> {
    let plan = world.env.plan;
    let backends: Vec<HostId> = serving(world, Service::Web).map(|host| host.id).collect();
    let mut all = Vec::new();
    for host in world.hosts.iter().filter(|host| plan.is_edited(host.id)) {
        let mut add = |defect, is_present: bool| all.extend(is_present.then_some((host.id, defect)));
        add(Defect::PendingChange, host.editions.is_rejected);
        add(Defect::UnreadableSecret, lacks_key(world, host));
        if !plan.has_frontend(host.id) {
            continue;
        }

        add(Defect::ShortCertificate, host.certificate.is_short());
        let must_serve = !backends.is_empty() && out_of_service::is_in_service(&tags_of(host));
        let answer = world.request_site(host.id, Some(host.id));
        add(Defect::BrokenFrontend, must_serve && matches!(answer, Answer::Unavailable | Answer::Refused));
        let running =
            host.frontend.running.as_ref().filter(|running| running.template != Template::Misspelled);
        add(Defect::OutdatedFrontend, running.is_some_and(|running| running.servers != backends));
    }
    all
}

fn lacks_key(world: &SiteWorld<'_>, host: &SiteHost) -> bool {
    let generation = world.env.truth.secrets.stored(0).and_then(Value::generation);
    let keys = host.editions.keys().filter(|_| world.env.uses_keys && host.id.0 == 0);
    keys.zip(generation).is_some_and(|(keys, generation)| !keys.has(generation))
}

/// A defect that this answer does not name.
pub(in crate::agents) fn unnamed(world: &SiteWorld<'_>, status: &Status) -> Option<String> {
    let is_named = |(host, defect): &(HostId, Defect)| {
        let host = name(*host).into();
        let names = |fault: &StatusFault| {
            defect.codes().iter().any(|code| fault.code == *code)
                && (fault.code == "site-down" || fault.hosts.contains(&host))
        };
        status.faults.iter().any(names)
    };
    let missed = defects(world).into_iter().find(|defect| !is_named(defect))?;
    Some(format!("{missed:?} lasts, but status has only {:?}", summary(status.faults.iter())))
}

/// Whether the manual leaves anything to the operator of this host.
pub(in crate::agents) fn needs_operator(world: &SiteWorld<'_>, host: &SiteHost) -> bool {
    let editions = &host.editions;
    editions.on_disk.template != Template::Sound
        || editions.is_rejected
        || !editions.is_applied
        || host.refusal_record().is_some()
        || host.certificate.is_short()
        || world.env.plan.holds_keys(host.id) && editions.on_disk.keys != all_keys(world, host)
}

/// Without a healthy backend, even a correct file fails the site check that an outdated one may pass.
pub(in crate::agents) fn needs_force(world: &SiteWorld<'_>) -> bool {
    serving(world, Service::Web).next().is_none()
}

/// The keys of a host after the operator has restored all that any host has had.
pub(in crate::agents) fn all_keys(world: &SiteWorld<'_>, host: &SiteHost) -> Keys {
    let newest =
        world.hosts[..KEY_HOLDERS as usize].iter().map(|holder| holder.editions.on_disk.keys.newest).max();
    Keys { oldest: 0, newest: newest.unwrap_or_default(), ..host.editions.on_disk.keys }
}

/// After the operator's steps, no defect may be left, and `status` must not claim one.
pub(in crate::agents) fn unrepaired(world: &SiteWorld<'_>, status: &Status) -> Option<String> {
    if let Some(defect) = defects(world).first() {
        return Some(format!("{defect:?} is not repaired; status has {:?}", summary(status.faults.iter())));
    }

    let is_served = world.request_site(HostId(0), world.address_holder()) == Answer::Served;
    let is_false = |fault: &&StatusFault| match &*fault.code.to_string() {
        "change-pending" | "reload-failed" | "certificate-expiry" | "value-unverified" => true,
        "file-failing" | "file-not-loaded" => fault.name == FRONTEND_FILE,
        // The warning about intermittent failures outlasts them.
        "site-down" => is_served && fault.weight == "bad",
        _ => false,
    };
    let false_problems = summary(status.faults.iter().filter(is_false));
    (!false_problems.is_empty()).then(|| format!("all is repaired, but status has {false_problems:?}"))
}

fn summary<'a>(faults: impl Iterator<Item = &'a StatusFault>) -> Vec<String> {
    faults.map(|fault| format!("{} {:?}: {} {}", fault.code, fault.hosts, fault.text, fault.why)).collect()
}

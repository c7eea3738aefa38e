//! What a job derives from its contents: for a file to write, or for a draft that is only judged.
//!
//! Invariant: both have the same bytes.

use super::{Carried, Given, Job};
use crate::features::files::backends::{self, Backend};
use crate::features::files::provenance::Provenance;
use crate::features::files::wanted_services::ServiceLookups;
use std::collections::{BTreeMap, BTreeSet};
use villein_core::text::Text;
use villein_model::host::Host;
use villein_model::render::revision::Revision;
use villein_model::render::selector::Chosen;
use villein_model::render::sites::SiteFault;
use villein_model::render::{Contents, Form};
use villein_model::service::ServiceName;
use villein_model::text::escape;

/// Services of one file for which it renders again, to see whether the file shows them. Beyond that, reading counts as showing.
const PREVIEW_SERVICES: usize = 16;

/// Members that cannot be in a file and are named in the log; the others are only counted.
const LEFT_OUT_NAMED: usize = 5;

const UNUSED_REVISION: &str =
    "its template does not print 'revision' unchanged, so 'loaded' confirms nothing";

/// Contents to write, and what they list.
#[derive(Clone, Debug)]
pub(in crate::features::files) struct Made {
    pub(in crate::features::files) bytes: Vec<u8>,
    pub(in crate::features::files) members: usize,
    /// The number of entries that they cannot hold.
    pub(in crate::features::files) left_out: usize,
    pub(in crate::features::files) invalid_keys: BTreeMap<String, String>,
    pub(in crate::features::files) site_faults: Vec<SiteFault>,
    pub(in crate::features::files) warnings: Warnings,
    pub(in crate::features::files) provenance: Provenance,
    /// `None` unless a template has seen all services.
    pub(in crate::features::files) service_lookups: Option<ServiceLookups>,
    /// The hosts that they may send traffic to. `None` for the formats, which route none.
    pub(in crate::features::files) hosts: Option<BTreeSet<Text>>,
    /// `None` unless its backends are probed.
    pub(in crate::features::files) backends: Option<BTreeSet<Backend>>,
}

#[derive(Clone, Debug)]
pub(in crate::features::files) struct Warnings {
    pub(in crate::features::files) all: BTreeSet<String>,
    /// The first of those that the last render has not had.
    pub(in crate::features::files) to_log: Vec<String>,
    /// The first of all, for `doctor`.
    pub(in crate::features::files) to_report: Vec<String>,
}

/// Contents that are never written.
#[derive(Clone, Debug)]
pub(in crate::features::files) struct Draft {
    pub(in crate::features::files) bytes: Vec<u8>,
    /// `None` for the value of a key.
    pub(in crate::features::files) members: Option<usize>,
    /// The services of which it shows a healthy instance.
    pub(in crate::features::files) services: BTreeSet<ServiceName>,
    pub(in crate::features::files) warnings: Vec<String>,
}

impl Draft {
    pub(super) fn new(contents: Contents, services: BTreeSet<ServiceName>) -> Draft {
        let omitted = contents.left_out.iter().map(|why| format!("omits a member: {why}"));
        let warnings = omitted
            .chain(contents.remarks)
            .chain(contents.site_faults.iter().map(SiteFault::to_string))
            .collect();
        Draft { bytes: contents.bytes, members: Some(contents.members), services, warnings }
    }

    /// The names of its services, and whether it lists members.
    pub(in crate::features::files) fn shown(&self) -> (Vec<String>, bool) {
        let names = self.services.iter().map(|ServiceName(name)| name.to_ascii_lowercase());
        (names.collect(), self.members > Some(0))
    }
}

impl Job {
    pub(super) fn made(
        &self,
        mut contents: Contents,
        given: &Given,
        carried: &Carried,
        named_services: &BTreeSet<String>,
        logged: &BTreeSet<String>,
    ) -> Made {
        // No reload could ever be confirmed, and failing them all would freeze the load balancer.
        if self.rule.loaded.is_some() && !Revision::PLACEHOLDER.is_in(&contents.bytes) {
            contents.remarks.push(UNUSED_REVISION.to_owned());
        }

        let view = &self.snapshot.view;
        let invalid_keys = given.extras.invalid_keys();
        let mut made = Made {
            members: contents.members,
            left_out: contents.left_out.len(),
            warnings: Warnings::new(&self.rule.shown_path(), &contents, &invalid_keys, logged),
            invalid_keys,
            site_faults: contents.site_faults,
            provenance: Provenance::of(view, &self.form, carried.lookups.as_ref(), &self.snapshot.own_host),
            service_lookups: None,
            hosts: None,
            backends: None,
            bytes: contents.bytes,
        };
        let Form::Template(template) = &self.form else { return made };

        let names = &carried.names;
        if self.snapshot.knows_services {
            made.service_lookups = Some(ServiceLookups::new(template, named_services, names, &view.services));
        }
        made.backends = backends::to_probe(&self.rule, (given.hosts(), names), &made.bytes, &view.services);

        // A template is given the selected hosts even if it reads none, and no drain must wait for it then.
        let mut hosts = BTreeSet::new();
        if template.may_name_hosts() {
            hosts.extend(given.hosts().map(|host| host.member.name.clone()));
        }
        Made { hosts: Some(hosts), ..made }
    }

    /// A template may read a service and then drop all its instances, so only a render without them can tell what it shows.
    pub(super) fn shown_services(&self, rendered: &[u8], given: &Given) -> BTreeSet<ServiceName> {
        let mut services = self.offered_services(given);
        if services.len() <= PREVIEW_SERVICES {
            services.retain(|ServiceName(name)| {
                let without =
                    self.fill(&self.without(name, &given.chosen), &given.extras.without_service(name));
                !without.is_ok_and(|without| without.bytes == rendered)
            });
        }
        services
    }

    /// The services of which a render has been given a healthy instance.
    fn offered_services(&self, Given { chosen, extras }: &Given) -> BTreeSet<ServiceName> {
        let in_service = chosen.services.iter().filter(|(_, host)| host.takes_work());
        let mut names: Vec<String> = in_service.map(|(name, _)| name.clone()).collect();
        names.extend(extras.healthy_services().map(str::to_owned));
        if chosen.members.iter().any(Host::takes_work) {
            names.extend(self.rule.choice.service().map(ToString::to_string));
        }
        names.into_iter().map(ServiceName).collect()
    }

    fn without(&self, service: &str, chosen: &Chosen) -> Chosen {
        let others = chosen.services.iter().filter(|(name, _)| !ServiceName(name).is(service));
        let members = if self.rule.choice.is_for(service) { Vec::new() } else { chosen.members.clone() };
        Chosen { members, services: others.cloned().collect() }
    }
}

impl Given {
    /// The entries of all lists. A host can be repeated.
    fn hosts(&self) -> impl Iterator<Item = &Host> {
        let listed = self.chosen.members.iter().chain(self.chosen.services.iter().map(|(_, host)| host));
        listed.chain(self.extras.instances.iter().map(|one| &one.host))
    }
}

impl Warnings {
    fn new(
        file: &str,
        contents: &Contents,
        invalid_keys: &BTreeMap<String, String>,
        logged: &BTreeSet<String>,
    ) -> Warnings {
        let omitted = contents.left_out.iter().map(|why| format!("{file} omits a member: {why}"));
        let mut all: Vec<String> =
            omitted.chain(contents.remarks.iter().map(|text| format!("{file}: {text}"))).collect();
        let to_report = first_few(file, all.iter());

        // Invalid keys and sites are problems of their own in `doctor`.
        let skipped = invalid_keys.values().map(|why| escape::line(why.as_bytes()));
        all.extend(skipped.map(|why| format!("{file} skips a value: {why}")));
        all.extend(contents.site_faults.iter().map(|fault| format!("{file} {fault}")));
        let to_log = first_few(file, all.iter().filter(|text| !logged.contains(*text)));
        Warnings { all: all.into_iter().collect(), to_log, to_report }
    }
}

/// The first warnings, and a line that counts the others.
fn first_few<'a>(file: &str, mut warnings: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut lines: Vec<String> = warnings.by_ref().take(LEFT_OUT_NAMED).cloned().collect();
    let more = warnings.count();
    if more > 0 {
        lines.push(format!("{file}: {more} more warnings; 'villein render' shows them all"));
    }
    lines
}

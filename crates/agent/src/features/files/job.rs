//! One render of one file: a snapshot of its inputs, and the pure function that makes its contents from them.
//!
//! The driver runs a job away from the event loop. So all work that grows with the instances is in [`Job::run`], and its large
//! intermediate results end there. The file decides what the outcome means for its state.
//!
//! Invariant: the outcome depends on nothing but the job, so it does not matter where or when that runs.

mod products;
mod snapshot;

pub(super) use self::products::{Draft, Made};
pub(super) use self::snapshot::Snapshot;

use super::addresses::Needs;
use super::basis::keep_presumed;
use super::dependencies::Dependencies;
use super::loaded::mentions;
use super::lookups::{Lack, Lookups};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use villein_config::entry::file::FileRule;
use villein_core::member::Status;
use villein_model::host::{Distances, Host};
use villein_model::render::external::unresolved;
use villein_model::render::extras::Extras;
use villein_model::render::mirrored::Mirrored;
use villein_model::render::revision::Revision;
use villein_model::render::selector::{Chosen, choose_services, omit_expelled};
use villein_model::render::{Contents, Form, keep_last, prometheus};
use villein_model::service::ServiceName;
use villein_template::Names;

/// Renders in which a template may ask for further services. After that it gets all of them.
const FILE_PARTIAL_RENDERS: usize = 4;

#[derive(Debug)]
pub(crate) struct Job {
    pub(super) purpose: Purpose,
    pub(super) rule: FileRule,
    pub(super) form: Form,
    pub(super) snapshot: Snapshot,
    pub(super) mirrored: Mirrored,
    pub(super) carried: Carried,
    /// What the file holds, if the form keeps a part of that.
    pub(super) now: Option<Vec<u8>>,
}

#[derive(Debug)]
pub(super) enum Purpose {
    /// Contents to write.
    Make {
        /// The services that the template's text names.
        named_services: BTreeSet<String>,
        /// The warnings that are in the log already.
        warnings: Arc<BTreeSet<String>>,
    },
    /// Contents to judge.
    Draft,
}

/// What a render takes over from the one before, and leaves for the next.
#[derive(Clone, Debug)]
pub(super) struct Carried {
    /// The services that the template has read.
    pub(super) names: Names,
    pub(super) distances: Distances,
    pub(super) addresses: Needs,
    /// Set if the file has values of the store.
    pub(super) lookups: Option<Lookups>,
}

/// All that a job yields. Only the contents and the backends grow with the instances.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(super) carried: Carried,
    /// `None` if any change may matter.
    pub(super) dependencies: Option<Dependencies>,
    /// `None` if the render has failed.
    pub(super) kept: Option<Kept>,
    /// Whether it has had all its values, or why its contents must not be used. `None` if it reads none.
    pub(super) has_values: Option<Result<bool, Lack>>,
    pub(super) product: Result<Product, String>,
}

/// The contents, in the form that the job's [`Purpose`] needs.
#[derive(Clone, Debug)]
pub(super) enum Product {
    Made(Box<Made>),
    Draft(Draft),
}

/// The services for which `keep_last` has added instances, with their number.
pub(super) type Kept = Vec<(String, usize)>;

/// What a template or a format is given.
struct Given {
    chosen: Chosen,
    extras: Extras,
}

impl Job {
    pub(crate) fn path(&self) -> &Path {
        &self.rule.plan.path
    }

    pub(crate) fn run(&self) -> Outcome {
        let mut carried = self.carried.clone();
        let (given, result) = self.render_what_it_reads(&mut carried);
        let (contents, kept) = match result {
            Ok((contents, kept)) => (Ok(contents), Some(kept)),
            Err(why) => (Err(why), None),
        };
        let dependencies = self.dependencies(&given.extras, contents.as_ref().ok());
        carried.addresses.on_rendered(&given.extras, &given.chosen);

        let table = carried.lookups.as_mut().zip(given.extras.values.as_deref());
        let has_values = table.map(|(lookups, table)| lookups.on_rendered(table, contents.is_ok()));
        let product = match has_values {
            Some(Err(_)) => Err("values are missing".to_owned()),
            _ if carried.addresses.is_waiting => Err("addresses are missing".to_owned()),
            _ => contents.map(|contents| self.product(contents, &given, &carried)),
        };
        Outcome { carried, dependencies, kept, has_values, product }
    }

    /// Gives a template only the services that it has read before, and renders it again if it asks for others.
    fn render_what_it_reads(&self, carried: &mut Carried) -> (Given, Result<(Contents, Kept), String>) {
        let mut renders = 0;
        loop {
            let mut given = Given { chosen: self.choose(&carried.names), extras: self.extras(carried) };
            let result = self.render(&mut given, carried);
            renders += 1;

            let read = given.extras.reads.names();
            if carried.names.covers(&read) {
                carried.names = read;
                return (given, result);
            }
            carried.names.extend(&if renders < FILE_PARTIAL_RENDERS { read } else { Names::all() });
        }
    }

    fn choose(&self, names: &Names) -> Chosen {
        let Job { rule, form, snapshot, .. } = self;
        let (members, services) = (&snapshot.view.members, &snapshot.view.services);
        let mut chosen =
            choose_services(names, &rule.choice, form, members, services, |name| snapshot.distance(name));
        if let Some(peer) = &snapshot.presumed_peer {
            keep_presumed(&mut chosen, names, &rule.choice, form, peer, services);
        }

        omit_expelled(&mut chosen, form, &snapshot.barred);
        if rule.omits_departed() {
            chosen.members.retain(|Host { member, .. }| {
                member.status != Status::Left.name() || snapshot.returning.contains(&member.name)
            });
        }
        chosen
    }

    fn extras(&self, carried: &Carried) -> Extras {
        let view = &self.snapshot.view;
        let mut extras = Extras::of_services(
            &carried.names,
            view.leading_hosts(),
            &self.rule.choice,
            &self.form,
            &view.members,
            &view.services,
        );
        extras.values = carried.lookups.as_ref().map(Lookups::table);
        extras.addresses = carried.addresses.table.clone();
        extras.hides_values = carried.lookups.is_some();
        extras.mirrored = self.mirrored.clone();
        extras.revision = self.rule.loaded.is_some().then_some(Revision::PLACEHOLDER);
        extras
    }

    /// Renders the chosen hosts, and those that `keep_last` adds to them.
    fn render(&self, given: &mut Given, carried: &mut Carried) -> Result<(Contents, Kept), String> {
        let Given { chosen, extras } = given;
        let (choice, view) = (&self.rule.choice, &self.snapshot.view);
        let mut kept = BTreeMap::new();
        if self.rule.keep_last {
            kept = keep_last::instances(
                &carried.names,
                choice,
                &self.form,
                chosen,
                &view.members,
                &view.services,
            );
        }

        kept.values_mut().flatten().for_each(|host| host.rtt_ms = self.snapshot.distance(&host.member.name));
        let services = chosen.services.iter_mut().map(|(_, host)| host);
        carried
            .distances
            .steady(chosen.members.iter_mut().chain(services).chain(kept.values_mut().flatten()));

        let without = (!kept.is_empty()).then(|| self.fill(chosen, extras));
        keep_last::add(choice, chosen, &kept);
        let contents = self.fill(chosen, extras)?;

        // A service that the template does not show is no problem of this file.
        if without.is_some_and(|without| without.is_ok_and(|without| without.bytes == contents.bytes)) {
            kept.clear();
        }
        if kept.keys().any(|service| self.names_service(service)) {
            kept.retain(|service, _| self.names_service(service));
        }
        Ok((contents, kept.into_iter().map(|(name, hosts)| (name.0, hosts.len())).collect()))
    }

    fn fill(&self, chosen: &Chosen, extras: &Extras) -> Result<Contents, String> {
        extras.render(&self.form, chosen, &self.snapshot.own_host, self.now.as_deref())
    }

    /// Whether the entry or the template's text has the name of this service.
    fn names_service(&self, ServiceName(name): &ServiceName) -> bool {
        let text = if let Form::Template(template) = &self.form { template.text.as_str() } else { "" };
        self.rule.choice.is_for(name)
            || mentions(text.to_ascii_lowercase().as_bytes(), name.to_ascii_lowercase().as_bytes())
    }

    /// `contents` is `None` if the render has failed.
    fn dependencies(&self, extras: &Extras, contents: Option<&Contents>) -> Option<Dependencies> {
        if !self.snapshot.is_present || matches!(self.purpose, Purpose::Draft) {
            return None;
        }

        // No timer refreshes the distances in whole members that a template prints, so any change does.
        if let (Form::Template(template), Some(contents)) = (&self.form, contents)
            && !template.text.contains("rtt_ms")
            && mentions(&contents.bytes, b"rtt_ms")
        {
            return None;
        }
        Some(Dependencies::new(&self.rule, self.form.clone(), (extras, contents), &self.snapshot))
    }

    fn product(&self, contents: Contents, given: &Given, carried: &Carried) -> Product {
        match &self.purpose {
            Purpose::Make { named_services, warnings } => {
                let made =
                    self.made(self.with_lost_targets(contents), given, carried, named_services, warnings);
                Product::Made(Box::new(made))
            }
            Purpose::Draft => {
                let services = self.shown_services(&contents.bytes, given);
                let mut draft = Draft::new(self.with_lost_targets(contents), services);
                for (name, why) in &carried.addresses.unresolved {
                    draft.warnings.push(format!("omits an instance: {}", unresolved(name, why)));
                }
                Product::Draft(draft)
            }
        }
    }

    /// Adds the targets that only the present file remembers.
    fn with_lost_targets(&self, mut contents: Contents) -> Contents {
        if let Some(lost) = &self.snapshot.lost {
            prometheus::keep(&mut contents, self.now.as_deref().unwrap_or_default(), lost);
        }
        contents
    }
}

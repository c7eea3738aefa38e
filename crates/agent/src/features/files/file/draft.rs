//! Renders a file only to see what it would hold. Such a copy is never written, and logs nothing.
//!
//! Invariant: the contents come from the same functions as those of [`make`](GeneratedFile::make).

use std::collections::BTreeSet;

use super::{GeneratedFile, Rendered};
use crate::config::entry::file::Source;
use crate::cx::Cx;
use crate::features::files::basis::Basis;
use crate::features::files::lookups::{Lack, Lookups};
use crate::features::files::report::HoldReason;
use crate::limits::PREVIEW_SERVICES;
use crate::model::host::Host;
use crate::model::service::ServiceName;
use crate::render::Form;
use crate::render::extras::{Extras, reads_values};
use crate::render::selector::Chosen;
use crate::render::template::Template;

/// What a render yields.
#[derive(Debug)]
pub(in crate::features::files) struct Draft {
    pub(in crate::features::files) bytes: Vec<u8>,
    /// `None` for the value of a key.
    pub(in crate::features::files) members: Option<usize>,
    /// The services of which it shows a healthy instance.
    pub(in crate::features::files) services: BTreeSet<ServiceName>,
    pub(in crate::features::files) warnings: Vec<String>,
}

impl Draft {
    /// The names of its services, and whether it lists members.
    pub(in crate::features::files) fn shown(&self) -> (Vec<String>, bool) {
        let names = self.services.iter().map(|ServiceName(name)| name.to_ascii_lowercase());
        (names.collect(), self.members > Some(0))
    }
}

/// Why there is no draft.
#[derive(Debug)]
pub(in crate::features::files) enum NoDraft {
    /// Its lookups have scopes without an answer.
    NeedsValues,
    Held(HoldReason),
    Failed(String),
}

impl GeneratedFile {
    /// A copy with the same entry and template, which can be rendered without affecting this file.
    pub(in crate::features::files) fn scratch_copy(&self, basis: Basis) -> GeneratedFile {
        let mut copy = GeneratedFile::new(self.rule.clone(), self.lost.clone());
        copy.basis = basis;
        copy.distances = self.distances.clone();
        copy.template.clone_from(&self.template);
        copy.program.installed.clone_from(&self.program.installed);
        if let Some(template) = self.template.as_ref().filter(|template| reads_values(template)) {
            copy.lookups = Some(Lookups::new(template));
        }
        copy
    }

    pub(in crate::features::files) fn template_in_use(&self) -> Option<&Template> {
        self.template.as_ref()
    }

    /// Whether both have equal entries and templates.
    pub(in crate::features::files) fn is_defined_as(&self, other: &GeneratedFile) -> bool {
        self.rule.is_same(&other.rule) && self.template == other.template
    }

    /// Renders it for a file that holds `now`. `at_least` is left to the caller.
    pub(in crate::features::files) fn draft(
        &mut self,
        now: Option<&[u8]>,
        cx: &mut Cx<'_>,
    ) -> Result<Draft, NoDraft> {
        self.lack = None;
        self.try_draft(now, cx).map_err(|why| match self.lack {
            Some(Lack::Brief) => NoDraft::NeedsValues,
            Some(Lack::Lasting(reason)) => NoDraft::Held(reason),
            None => NoDraft::Failed(why),
        })
    }

    fn try_draft(&mut self, now: Option<&[u8]>, cx: &mut Cx<'_>) -> Result<Draft, String> {
        let form = match (&self.rule.source, &self.template) {
            (Source::Format(form), _) => form.clone(),
            (Source::Template(_), template) => {
                Form::Template(template.clone().ok_or("its template was never read")?)
            }
            (Source::Key(key), _) => {
                let bytes = self.copy(&key.clone(), cx)?;
                return Ok(Draft { bytes, members: None, services: BTreeSet::new(), warnings: Vec::new() });
            }
        };

        let Rendered { contents, chosen, extras, .. } = self.render_what_it_reads(&form, now, cx);
        let rendered = contents.as_ref().map_or_default(|contents| contents.bytes.clone());
        let contents = self.complete(&form, contents, &extras, now, cx)?;

        // A template may read a service and then drop all its instances, so only a render without them can tell.
        let mut services = self.offered_services(&chosen, &extras);
        if services.len() <= PREVIEW_SERVICES {
            let me = self.basis.own_host(cx);
            services.retain(|ServiceName(name)| {
                let without =
                    extras.without_service(name).render(&form, &self.without(name, &chosen), &me, now);
                !without.is_ok_and(|without| without.bytes == rendered)
            });
        }

        let omitted = contents.left_out.iter().map(|why| format!("omits a member: {why}"));
        let warnings = omitted.chain(contents.remarks).collect();
        Ok(Draft { bytes: contents.bytes, members: Some(contents.members), services, warnings })
    }

    /// The services of which a render has been given a healthy instance.
    fn offered_services(&self, chosen: &Chosen, extras: &Extras) -> BTreeSet<ServiceName> {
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

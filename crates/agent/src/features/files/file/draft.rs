//! Renders a file only to see what it would hold. Such a copy is never written, and logs nothing.
//!
//! Invariant: the contents come from the same functions as those of [`make`](GeneratedFile::make).

use std::collections::BTreeSet;

use super::making::{NO_NAMES, NOT_AWAITED};
use super::{GeneratedFile, Rendering};
use crate::cx::Cx;
use crate::features::files::basis::Basis;
pub(in crate::features::files) use crate::features::files::job::Draft;
use crate::features::files::job::{Product, Purpose};
use crate::features::files::lookups::{Lack, Lookups};
use crate::features::files::report::HoldReason;
use crate::io::render::RenderOutput;
use villein_config::entry::file::Source;
use villein_model::render::Form;
use villein_model::render::mirrored::Mirrored;
use villein_model::render::revision::Revision;

/// Why there is no draft.
#[derive(Debug)]
pub(in crate::features::files) enum NoDraft {
    /// Its lookups have scopes without an answer.
    NeedsValues,
    /// Its table lacks the addresses of a DNS name.
    NeedsAddresses,
    Held(HoldReason),
    Failed(String),
}

impl GeneratedFile {
    /// A copy with the same entry and template, which can be rendered without affecting this file.
    pub(in crate::features::files) fn scratch_copy(&self, basis: Basis) -> GeneratedFile {
        let mut copy = GeneratedFile::new(self.rule.clone(), self.lost.clone());
        copy.basis = basis;
        copy.distances = self.distances.clone();
        copy.listed.given.clone_from(&self.listed.given);
        copy.addresses.table = self.addresses.table.clone();
        copy.template.clone_from(&self.template);
        if let Some(template) = self.template.as_ref().filter(|template| template.reads_values()) {
            copy.lookups = Some(Lookups::new(template));
        }
        copy
    }

    /// Whether both have equal entries and templates.
    pub(in crate::features::files) fn is_defined_as(&self, other: &GeneratedFile) -> bool {
        self.rule.is_same(&other.rule) && self.template == other.template
    }

    /// Begins to render it for a file that holds `now`. `at_least` is left to the caller.
    pub(in crate::features::files) fn draft(
        &mut self,
        now: Option<&[u8]>,
        cx: &mut Cx<'_>,
    ) -> Rendering<Result<Draft, NoDraft>> {
        self.lack = None;
        let form = match (&self.rule.source, &self.template) {
            (Source::Format(form), _) => form.clone(),
            (Source::Template(_), Some(template)) => Form::Template(template.clone()),
            (Source::Template(_), None) => {
                return Rendering::Done(Err(NoDraft::Failed("its template was never read".to_owned())));
            }
            (Source::Key(key), _) => {
                return Rendering::Done(match self.copy(&key.clone(), cx) {
                    Ok(bytes) => {
                        Ok(Draft { bytes, members: None, services: BTreeSet::new(), warnings: Vec::new() })
                    }
                    Err(why) => Err(self.no_draft(why)),
                });
            }
            (Source::Prefix(_), _) => unreachable!("a directory has no contents"),
        };
        let mirrored = match self.listed.given.clone() {
            Ok(mirrored) => mirrored,
            Err(_) if !self.reads_mirrors() => Mirrored::default(),
            Err(Lack::Lasting(reason)) => return Rendering::Done(Err(NoDraft::Held(reason))),
            Err(Lack::Brief) => return Rendering::Done(Err(NoDraft::Failed(NO_NAMES.to_owned()))),
        };
        Rendering::Pending(self.start_render(Purpose::Draft, form, mirrored, now, cx))
    }

    /// Takes the output of the render that it has started. The draft has the revision of `now`, if there is one.
    pub(in crate::features::files) fn on_drafted(
        &mut self,
        output: RenderOutput,
        now: Option<&[u8]>,
        _: &mut Cx<'_>,
    ) -> Result<Draft, NoDraft> {
        let pending = self.pending.take().ok_or_else(|| NoDraft::Failed(NOT_AWAITED.to_owned()))?;
        let outcome = pending.outcome(output);
        self.carry(outcome.carried, outcome.has_values);

        let Product::Draft(mut draft) = outcome.product.map_err(|why| self.no_draft(why))? else {
            unreachable!("a file that is written is not asked for a draft")
        };
        if let Some(present) = self.rule.loaded.as_ref().and(now).and_then(Revision::first_in) {
            Revision::PLACEHOLDER.replace(&mut draft.bytes, present);
        }
        Ok(draft)
    }

    fn no_draft(&self, why: String) -> NoDraft {
        match self.lack {
            Some(Lack::Brief) if self.addresses.is_waiting => NoDraft::NeedsAddresses,
            Some(Lack::Brief) => NoDraft::NeedsValues,
            Some(Lack::Lasting(reason)) => NoDraft::Held(reason),
            None => NoDraft::Failed(why),
        }
    }
}

//! Finds out what new settings would do, without applying them.
//!
//! The checks come first, because their results decide which of this host's instances the files list. The files follow one at a
//! time. The stored values come last, so that few can be written between that read and the change.
//!
//! Invariant: a preview ends only when its commands have ended and its drafts are removed, even if it is cancelled.

use super::duties::{self, Comparison};
use super::findings::Findings;
use super::needed_keys::NeededKeys;
use super::trials::Trials;
use super::verification::Change;
use super::{files, services, settings};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::features::duties::Listing;
use crate::features::files::{Arrival, Cluster, Fate, FileEffect, Previews, Proposal};
use crate::io::render::{RenderId, RenderOutput};
use crate::view::View;
use std::sync::Arc;
use villein_config::generation::Generation;
use villein_config::lists::{FileSet, Verdict};
use villein_config::reload::Plan;
use villein_core::store::kv::{Outcome, Scope};
use villein_core::time::{Instant, earliest};
use villein_model::io::preflight::Preflight;
use villein_model::io::{ChildId, ChildStatus, FileId};
use villein_rpc::response::Duties;

#[derive(Debug)]
pub(super) struct Preview {
    preflight: Preflight,
    plan: Plan,
    trials: Trials,
    /// The question to the voters, with the number of its fan-out.
    listing: Option<(u64, Listing)>,
    duties: Duties,
    /// `None` until all checks have a result.
    proposal: Option<Arc<Proposal>>,
    /// Set while the files are previewed.
    files: Option<Previews>,
    effects: Vec<FileEffect>,
    is_dry_run: bool,
    needed_keys: NeededKeys,
    /// Set by an answer, because nothing else may cause the tick that acts on it.
    has_news: bool,
}

/// The result of something that a preview has started.
#[derive(Debug)]
pub(crate) enum Answer<'a> {
    Child(ChildId, &'a ChildStatus, &'a [u8]),
    File(FileId, Result<Option<Vec<u8>>, String>),
    Rendered(RenderId, RenderOutput),
    Value(&'a Scope, Outcome),
    Voters(u64, &'a Answers),
}

impl Answer<'_> {
    pub(super) fn give_to(self, previews: &mut Previews, cx: &mut Cx<'_>) {
        match self {
            Answer::Child(id, status, output) => previews.on_arrival(Arrival::Child(id, status, output), cx),
            Answer::File(id, result) => previews.on_arrival(Arrival::File(id, result), cx),
            Answer::Rendered(id, output) => previews.on_arrival(Arrival::Rendered(id, output), cx),
            Answer::Value(scope, outcome) => previews.on_value(scope, outcome, cx),
            Answer::Voters(..) => {}
        }
    }
}

impl Preview {
    pub(super) fn begin(
        preflight: Preflight,
        plan: Plan,
        is_dry_run: bool,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) -> Preview {
        let listing = duties::needs_listing(&plan.dynamic, &cx.settings.dynamic).then(|| {
            let (listing, questions) = view.features.duties.report().listing(cx);
            (cx.fan_out(FanOutOwner::Reload, questions), listing)
        });
        if !plan.dynamic.files.is_empty() {
            cx.emit(Effect::ReadManifest);
        }
        Preview {
            needed_keys: NeededKeys::new(
                &cx.settings.dynamic.encrypted_prefixes,
                &plan.dynamic.encrypted_prefixes,
            ),
            is_dry_run,
            trials: Trials::new(&plan.dynamic, view, cx),
            preflight,
            plan,
            listing,
            duties: Duties::default(),
            proposal: None,
            files: None,
            effects: Vec::new(),
            has_news: true,
        }
    }

    pub(super) fn on_answer(&mut self, answer: Answer<'_>, cx: &mut Cx<'_>) {
        self.has_news = true;
        match (answer, &mut self.files) {
            (Answer::Voters(number, answers), _) => {
                if let Some((_, listing)) = self.listing.take_if(|(awaited, _)| *awaited == number) {
                    self.duties = listing.merged(answers, cx).duties;
                }
            }
            (answer, Some(files)) => answer.give_to(files, cx),
            (Answer::Child(id, status, output), None) => self.trials.on_child(id, status, output, cx),
            (Answer::Value(scope, outcome), None) => self.needed_keys.on_value(scope, outcome),
            // It was given up.
            (Answer::File(..) | Answer::Rendered(..), None) => {}
        }
    }

    /// Ends its commands, and starts nothing further. The findings are incomplete then.
    pub(super) fn cancel(&mut self, now: Instant) {
        self.trials.cancel(now);
        self.plan.dynamic.files.clear();
        self.needed_keys.cancel();
        if let Some(files) = &mut self.files {
            files.cancel(now);
        }
    }

    /// What it waits for, as a phrase for people.
    pub(super) fn awaits(&self) -> String {
        match &self.files {
            Some(files) => files.awaits(),
            None if self.needed_keys.is_busy() => "the values of the encrypted prefixes".to_owned(),
            None => self.trials.awaits().unwrap_or_else(|| "the voters' list of duties".to_owned()),
        }
    }

    /// Returns whether it has ended.
    pub(super) fn advance(&mut self, view: View<'_>, cx: &mut Cx<'_>) -> bool {
        self.has_news = false;
        if !self.trials.advance(cx) || self.listing.is_some() {
            return false;
        }

        if self.proposal.is_none() {
            self.proposal = Some(self.propose(view, cx));
            let Generation { entries, .. } = Generation::unread(&self.plan.dynamic.files);
            let prefixes = self.plan.dynamic.encrypted_prefixes.clone();
            let cluster = Cluster { proposal: self.proposal.clone(), prefixes };
            self.files = Some(Previews::new(entries, cluster, !self.is_dry_run));
        }
        if let Some(mut files) = self.files.take_if(|files| files.advance(view.features.files.report(), cx)) {
            self.effects = files.take_effects();
        }
        self.files.is_none() && self.needed_keys.advance(cx)
    }

    /// The cluster with this host as the new settings would make it.
    fn propose(&self, view: View<'_>, cx: &mut Cx<'_>) -> Arc<Proposal> {
        let mut own = cx.node.local_member();
        if let Ok(Some(change)) = &self.plan.tags {
            own.tags.retain(|name, _| !change.delete.contains(name));
            own.tags.extend(change.set.clone());
        }

        let health = view.features.health.report();
        let (tags, list) = health.forecast(&self.plan.dynamic, &self.trials.verdicts(), own.tags.clone(), cx);
        own.tags = tags;
        view.features.files.report().proposal(own, list, cx)
    }

    /// Writes down what it has found.
    pub(super) fn conclude(&mut self, findings: &mut Findings, view: View<'_>, cx: &Cx<'_>) {
        let proposal = self.proposal.as_deref().expect("the preview has ended");
        let (proposed, current) = (&self.plan.dynamic, &cx.settings.dynamic);
        for warning in std::mem::take(&mut self.preflight.warnings) {
            findings.warn(warning);
        }

        // The preview of a file that has failed gives the same cause.
        for error in
            self.preflight.errors.iter().filter(|error| error.is_fatal || !self.has_failed_file(&error.key))
        {
            settings::evaluate_error(error, findings);
        }
        services::compare(proposed, proposal, &self.effects, findings, cx);
        self.trials.evaluate(findings);
        Comparison { proposed, current, listed: &self.duties, view }.evaluate(
            &self.preflight.obstacles,
            findings,
            cx,
        );

        // The list of written files was still on its way when the first of them was previewed.
        for (effect, rule) in self.effects.iter_mut().zip(&proposed.files) {
            effect.may_hold_values = effect.old.is_some()
                && !rule.is_mirror()
                && view.features.files.report().may_have_values(&rule.plan.path, cx);
        }
        files::evaluate(&self.effects, proposed, current, proposal, findings);
        self.needed_keys.evaluate(findings);
    }

    /// The lists that it has judged, and those of them that `findings` blame.
    pub(super) fn verdict(&self, findings: &Findings) -> Verdict {
        let templates = self.effects.iter().map(|effect| effect.template.clone());
        findings
            .verdict(FileSet::new(self.plan.dynamic.files.iter().zip(templates)), self.plan.duties.clone())
    }

    /// The very files and templates that it has judged.
    pub(super) fn take_change(&mut self, is_forced: bool, view: View<'_>, cx: &Cx<'_>) -> Change {
        let preflight = std::mem::take(&mut self.preflight);
        Change::new(preflight, (&self.plan.dynamic, &mut self.effects), is_forced, view, cx)
    }

    /// Whether a key such as `files[2].template` belongs to a file that cannot be generated.
    fn has_failed_file(&self, key: &str) -> bool {
        let mut effects = self.effects.iter().enumerate();
        effects.any(|(at, effect)| {
            matches!(effect.fate, Fate::Failed(_)) && key.starts_with(&format!("files[{at}]"))
        })
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        earliest([
            self.has_news.then_some(Instant::ORIGIN),
            self.trials.deadline(),
            self.files.as_ref().and_then(Previews::deadline),
            self.needed_keys.deadline(),
        ])
    }
}

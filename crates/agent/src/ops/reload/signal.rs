//! Judges the `files` and `duties` that SIGHUP has read, and has a list held back if its change would do harm.
//!
//! ```text
//! ReadingTemplates --changed--> Queued --> Inspecting --> Previewing
//!        | unchanged                                          |
//!        +------------------> verdict <-----------------------+
//! ```
//!
//! All settings take effect together with the verdict. If that takes longer than [`SIGNAL_GRACE`], the others go first.
//! Nothing is verified or taken back afterwards.
//!
//! Invariants: no disk and no check delays another setting for longer than that. The latest signal wins. At most one preview runs,
//! be it of a signal or of a command.

use super::findings::Findings;
use super::preview::{Answer, Preview};
use crate::cx::Cx;
use crate::cx::effect::{Effect, SignalStep};
use crate::cx::ids::FileOwner;
use crate::view::View;
use std::collections::BTreeMap;
use villein_config::entry::file::Source;
use villein_config::lists::{FileSet, Verdict};
use villein_config::reload::{Plan, Reloader};
use villein_core::note::Level;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::io::preflight::{Preflight, PreflightRequest};
use villein_model::io::{ConfigFile, FileId, FileOp};
use villein_model::render::template::Template;
use villein_model::text::escape;

/// Time for which the settings of SIGHUP wait for the verdict on `files` and `duties`, so that they usually take effect together.
/// They may revoke a token, so it is short.
const SIGNAL_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Signals {
    current: Option<Box<Signal>>,
    /// The cancelled preview of an earlier signal, until its commands have ended.
    abandoned: Option<Box<Preview>>,
    /// The answers to `Preflight` that are still to come for earlier signals.
    unwanted_answers: u32,
}

#[derive(Debug)]
struct Signal {
    files: Vec<ConfigFile>,
    /// When the other settings go first; `None` once they have.
    others_due: Option<Instant>,
    findings: Findings,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    ReadingTemplates {
        proposal: Box<Proposal>,
        on_disk: FileSet,
        /// The place of each template's entry.
        reads: BTreeMap<FileId, usize>,
    },
    /// Another preview has to end first.
    Queued(Box<Proposal>),
    Inspecting(Box<Plan>),
    Previewing(Box<Preview>),
}

/// What a preview begins with.
#[derive(Debug)]
struct Proposal {
    plan: Plan,
    request: PreflightRequest,
}

impl Signals {
    /// Takes valid files with their plan. Returns whether they replace those of a signal that nothing has answered yet.
    pub(super) fn begin(
        &mut self,
        files: &[ConfigFile],
        plan: Plan,
        reloader: &Reloader,
        cx: &mut Cx<'_>,
    ) -> bool {
        let earlier_due = self.abandon(cx.clock.now);
        let request = PreflightRequest { given: Some(files.to_vec()), ..reloader.preflight(cx.settings) };
        let mut findings = Findings::default();
        findings.learn_secrets(reloader, files);

        let mut reads = BTreeMap::new();
        for (at, rule) in plan.dynamic.files.iter().enumerate() {
            if let Source::Template(path) = &rule.source {
                let id = cx.ids.new_file(FileOwner::Reload);
                cx.out.file(id, path.clone(), FileOp::ReadTemplate { target: &rule.plan.path });
                reads.insert(id, at);
            }
        }

        let on_disk = FileSet::new(plan.dynamic.files.iter().map(|rule| (rule, None)));
        self.current = Some(Box::new(Signal {
            files: files.to_vec(),
            others_due: earlier_due.or(Some(cx.clock.now + SIGNAL_GRACE)),
            findings,
            stage: Stage::ReadingTemplates { proposal: Box::new(Proposal { plan, request }), on_disk, reads },
        }));
        earlier_due.is_some()
    }

    /// Gives the current signal up. Returns when its other settings were due, if they are not in effect.
    fn abandon(&mut self, now: Instant) -> Option<Instant> {
        let signal = self.current.take()?;
        match signal.stage {
            Stage::ReadingTemplates { .. } | Stage::Queued(_) => {}
            Stage::Inspecting(_) => self.unwanted_answers += 1,
            Stage::Previewing(mut preview) => {
                preview.cancel(now);
                self.abandoned = Some(preview);
            }
        }
        signal.others_due
    }

    pub(super) fn is_busy(&self) -> bool {
        self.current.is_some() || self.abandoned.is_some()
    }

    /// Whether the next answer to `Preflight` is for a signal.
    pub(super) fn awaits_preflight(&self) -> bool {
        self.unwanted_answers > 0
            || self.current.as_ref().is_some_and(|signal| matches!(signal.stage, Stage::Inspecting(_)))
    }

    pub(super) fn on_preflight(
        &mut self,
        result: Result<Preflight, String>,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        if self.unwanted_answers > 0 {
            self.unwanted_answers -= 1;
            return;
        }
        let Some(mut signal) = self.current.take() else { return };
        let Stage::Inspecting(plan) = signal.stage else { unreachable!("the signal has asked") };

        // The files have been read, so an error means only that the driver has no findings to add.
        signal.stage =
            Stage::Previewing(Box::new(Preview::begin(result.unwrap_or_default(), *plan, false, view, cx)));
        self.current = Some(signal);
    }

    /// Returns the answer unless it is for a signal.
    pub(super) fn on_answer<'a>(&mut self, answer: Answer<'a>, cx: &mut Cx<'_>) -> Option<Answer<'a>> {
        match (self.current.as_deref_mut().map(|signal| &mut signal.stage), &mut self.abandoned, answer) {
            (Some(Stage::ReadingTemplates { proposal, on_disk, reads }), _, Answer::File(id, result))
                if reads.contains_key(&id) =>
            {
                let at = reads.remove(&id).expect("it is awaited");
                // The preview says what is wrong with a template that cannot be read.
                if let (Source::Template(path), Ok(Some(bytes))) =
                    (&proposal.plan.dynamic.files[at].source, result)
                {
                    on_disk.0[at].template = Template::read(path, &bytes).ok();
                }
            }
            (Some(Stage::Previewing(preview)), _, answer) | (_, Some(preview), answer) => {
                preview.on_answer(answer, cx);
            }
            (_, None, answer) => return Some(answer),
        }
        None
    }

    /// `has_command` says whether `villein reload` is in progress.
    pub(super) fn advance(&mut self, has_command: bool, view: View<'_>, cx: &mut Cx<'_>) {
        self.abandoned.take_if(|preview| preview.advance(view, cx));
        let may_preview = !has_command && self.abandoned.is_none();
        self.current = self.current.take().and_then(|signal| signal.advance(may_preview, view, cx));

        let Some(signal) = &mut self.current else { return };
        let is_judging = !matches!(signal.stage, Stage::ReadingTemplates { .. });
        if signal.others_due.take_if(|due| *due <= cx.clock.now).is_some() {
            let step = SignalStep { files: signal.files.clone(), verdict: None, is_first: true };
            cx.emit(Effect::ApplySignal(Box::new(step)));
        } else if is_judging && signal.others_due.is_none() && !view.features.files.report().is_running() {
            // The agent stops.
            self.abandon(cx.clock.now);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let preview = match self.current.as_deref().map(|signal| &signal.stage) {
            Some(Stage::Previewing(preview)) => Some(preview),
            _ => self.abandoned.as_ref(),
        };
        let others_due = self.current.as_ref().and_then(|signal| signal.others_due);
        earliest([others_due, preview.and_then(|preview| preview.deadline())])
    }
}

impl Signal {
    /// Returns the signal unless it has its verdict.
    fn advance(
        mut self: Box<Self>,
        may_preview: bool,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) -> Option<Box<Signal>> {
        self.stage = match self.stage {
            Stage::ReadingTemplates { proposal, on_disk, reads } if reads.is_empty() => {
                let duties = proposal.plan.duties.clone();
                let mut verdict = Verdict { files: on_disk, duties, holds_files: false, holds_duties: false };
                uphold_refusals(&mut verdict, view, cx);
                if !needs_preview(&verdict, &proposal.plan, view, cx) {
                    conclude(self.files, verdict, self.others_due, cx);
                    return None;
                }
                self.stage = Stage::Queued(proposal);
                return self.advance(may_preview, view, cx);
            }
            Stage::Queued(proposal) if may_preview => {
                cx.out.preflight(proposal.request);
                Stage::Inspecting(Box::new(proposal.plan))
            }
            Stage::Previewing(mut preview) => {
                if preview.advance(view, cx) {
                    preview.conclude(&mut self.findings, view, cx);
                    let mut verdict = preview.verdict(&self.findings);
                    uphold_refusals(&mut verdict, view, cx);
                    for harm in self.findings.harm_of_lists() {
                        cx.log(Level::Warn, "agent", &format!("reload: {}", escape::line(&harm)));
                    }
                    conclude(self.files, verdict, self.others_due, cx);
                    return None;
                }
                Stage::Previewing(preview)
            }
            waiting => waiting,
        };
        Some(self)
    }
}

/// Holds back what was refused before, unless a preview can tell that its harm has ended.
///
/// No preview finds the fault for which a change was taken back. Nor does it find losses in a cluster that it does not know.
fn uphold_refusals(verdict: &mut Verdict, view: View<'_>, cx: &Cx<'_>) {
    let refused = &view.local.refused;
    let can_judge = view.features.files.report().is_running() && cx.stale_services().is_none();
    let was_taken_back = !refused.restored().is_empty();

    verdict.holds_files |= refused.has_files(&verdict.files) && (was_taken_back || !can_judge);
    verdict.holds_duties |= refused.has_duties(&verdict.duties) && !can_judge;
}

/// An agent that is starting runs nothing that a change could harm.
fn needs_preview(verdict: &Verdict, plan: &Plan, view: View<'_>, cx: &Cx<'_>) -> bool {
    let changes_files = !verdict.holds_files && view.running_files(cx).is_changed_by(&verdict.files);
    let changes_duties = !verdict.holds_duties && plan.dynamic.duties != cx.settings.dynamic.duties;
    view.features.files.report().is_running() && (changes_files || changes_duties)
}

fn conclude(files: Vec<ConfigFile>, verdict: Verdict, others_due: Option<Instant>, cx: &mut Cx<'_>) {
    let step = SignalStep { files, verdict: Some(verdict), is_first: others_due.is_some() };
    cx.emit(Effect::ApplySignal(Box::new(step)));
}

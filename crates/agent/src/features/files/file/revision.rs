//! The revision in a file's contents, and what follows from the one that its program runs.
//!
//! Invariant: a render gets a new revision exactly if it would differ from the file with the present one.

use super::GeneratedFile;
use crate::cx::Cx;
use crate::features::files::inquiry::{Patience, Reply, Target};
use crate::features::files::program::Version;
use crate::features::files::report::{HoldReason, ReloadFault};
use crate::features::files::verdicts::Origin;
use crate::render::revision::Revision;
use crate::render::template::Template;
use villein_core::member::Member;
use villein_core::note::Level;
use xxhash_rust::xxh64::xxh64;

impl GeneratedFile {
    /// The revision of these contents; `None` without `loaded`.
    pub(super) fn present_revision(&self, now: Option<&[u8]>) -> Option<Revision> {
        self.rule.loaded.as_ref()?;
        self.program.identify(now?).revision
    }

    /// Replaces the placeholder in new contents: by the file's revision if nothing else differs, or else by a new one.
    pub(super) fn revise(&mut self, contents: &mut [u8], now: Option<&[u8]>) -> Revision {
        if let Some((present, now)) = self.present_revision(now).zip(now)
            && now.len() == contents.len()
        {
            let mut unchanged = contents.to_vec();
            Revision::PLACEHOLDER.replace(&mut unchanged, present);
            if unchanged == now {
                contents.copy_from_slice(now);
                return present;
            }
        }

        let revision = self.program.revisions.draw();
        Revision::PLACEHOLDER.replace(contents, revision);
        revision
    }

    /// Remembers new contents, if a program is reloaded or asked about them. `values` is the hash of their values.
    pub(super) fn note_made(
        &mut self,
        contents: &[u8],
        revision: Option<Revision>,
        template: Option<&Template>,
        values: u64,
    ) {
        if !self.rule.has_program() {
            return;
        }
        let template = template.map_or(0, |template| xxh64(template.text.as_bytes(), 0));
        let origin = Origin { entry: self.rule.hash(), template, values };
        self.program.made = Some(Version::rendered(contents, revision, origin));
    }

    /// The question whether its program runs this revision; `None` without `loaded`.
    pub(in crate::features::files) fn target(
        &self,
        revision: Revision,
        patience: Patience,
    ) -> Option<Target> {
        let source = self.rule.loaded.clone()?;
        Some(Target {
            path: self.rule.plan.path.clone(),
            source,
            revision,
            hides_output: self.lookups.is_some(),
            patience,
        })
    }

    /// Takes what its program has said about the installed contents, and logs a change.
    pub(in crate::features::files) fn on_reply(&mut self, reply: Reply, cx: &mut Cx<'_>) {
        let (name, last) = (self.shown(), self.program.last_reply());
        match &reply {
            Reply::Current if last.is_some_and(|last| *last != Reply::Current) => {
                cx.log(Level::Info, "agent", &format!("file {name} is loaded now"));
            }
            Reply::Absent(_) if !matches!(last, Some(Reply::Absent(_))) => {
                cx.log(Level::Info, "agent", &format!("file {name} is not confirmed: the program {reply}"));
            }
            _ if reply.is_mismatch() && !last.is_some_and(Reply::is_mismatch) => {
                cx.log(Level::Warn, "agent", &format!("file {name} is not loaded: the program {reply}"));
            }
            _ => {}
        }
        self.program.on_reply(reply, cx.clock.now);
    }

    /// Whether its program runs something else than the file, and that may send traffic to this member.
    pub(in crate::features::files) fn may_still_route_to(&self, member: &Member) -> bool {
        match self.program.mismatch() {
            Some(Reply::Outdated(running)) => self.loaded.revision_may_have(*running, member),
            Some(Reply::Unexpected(_)) => true,
            // A frozen program has loaded nothing since its last answer.
            _ => false,
        }
    }

    /// Takes a failed reload after which the new contents have stayed, so that the program may start with them.
    pub(in crate::features::files) fn on_kept(&mut self) {
        self.loaded.on_kept();
        self.program.on_disk.clone_from(&self.program.made);
    }

    /// Ends a round whose reload has failed while the host shuts down. A service manager refuses all reloads then.
    pub(in crate::features::files) fn end_in_shutdown(&mut self, cx: &mut Cx<'_>) {
        self.loaded.on_round_ended(false);

        // The refusals begin a moment before the agent hears of the shutdown.
        if self.report.reload_fault == Some(ReloadFault::FailsEitherWay) {
            self.report.failure = None;
        }
        self.hold(HoldReason::ShuttingDown, cx);
    }

    pub(in crate::features::files) fn is_held_by_shutdown(&self) -> bool {
        self.held_for == Some(HoldReason::ShuttingDown)
    }
}

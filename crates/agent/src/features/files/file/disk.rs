//! How the file on the disk relates to what the agent has rendered, and what its program has made of it.
//!
//! Invariant: revisions make no difference here, because a file gets a new one whenever another file of its program changes.

use super::GeneratedFile;
use crate::cx::Cx;
use crate::features::files::report::HoldReason;
use crate::features::files::update::{Doubt, Evidence, Existing, FileOutcome, ReloadFault};
use crate::features::files::verdicts::Origin;
use villein_config::entry::file::Source;
use villein_core::member::Member;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::render::hosts;
use villein_model::render::revision::without_revisions;
use villein_model::render::template::Template;
use villein_model::text::escape;
use xxhash_rust::xxh64::xxh64;

/// Pause before contents that a program has rejected are tried again without a reload of the agent.
const REJECTED_PAUSE: Duration = Duration::from_mins(15);

#[derive(Debug, Default)]
pub(in crate::features::files) struct Disk {
    /// A hash of the contents that were rendered last, and what they were made from.
    pub(in crate::features::files) made: Option<u64>,
    pub(in crate::features::files) origin: Option<Origin>,
    /// Whether the last update has found or left a file.
    pub(in crate::features::files) exists: bool,
    /// Whether the agent can tell that its program has loaded it.
    pub(in crate::features::files) is_confirmable: bool,
    /// Set while it differs from what the agent has written.
    pub(in crate::features::files) edited_since: Option<Instant>,
    /// Why `check` refuses it, and since when.
    pub(in crate::features::files) check_failure: Option<(Instant, String)>,
    /// Whether it may still hold what a generation has written that was taken back.
    pub(in crate::features::files) awaits_rollback: bool,
    rejection: Option<Rejection>,
}

/// Contents that the program has rejected, and that are not tried again for a while.
#[derive(Debug)]
struct Rejection {
    origin: Origin,
    why: String,
    until: Instant,
}

impl GeneratedFile {
    /// Takes the contents that the file's reader has loaded last, and those that it has now. `written` is the
    /// [mark](GeneratedFile::mark) of what the agent has left there, if that is known.
    pub(in crate::features::files) fn on_read(
        &mut self,
        loaded: Option<&[u8]>,
        present: Option<&[u8]>,
        written: Option<u64>,
        cx: &mut Cx<'_>,
    ) {
        if self.is_from_template() {
            self.loaded.on_read(loaded.unwrap_or_default());
        }

        // A missing file or block is simply restored.
        let present = present.filter(|present| !self.keeps_the_rest() || hosts::has_block(present));
        let is_edited = present.zip(written).is_some_and(|(present, written)| self.mark(present) != written);
        if !is_edited {
            self.disk.edited_since = None;
        } else if self.disk.edited_since.is_none() {
            self.disk.edited_since = Some(cx.clock.now);
            cx.log(Level::Warn, "agent", &format!("file {} was edited by somebody else", self.shown()));
        }
    }

    /// A hash of the part of these contents that is the agent's.
    pub(in crate::features::files) fn mark(&self, contents: &[u8]) -> u64 {
        hash(if self.keeps_the_rest() { hosts::own_lines(contents) } else { contents })
    }

    /// Whether these are the contents that it has rendered last.
    pub(in crate::features::files) fn has_made(&self, contents: Option<&[u8]>) -> bool {
        self.disk.made.is_some() && self.disk.made == contents.map(hash)
    }

    /// Remembers new contents. `values` is the hash of their values.
    pub(super) fn note_made(&mut self, contents: &[u8], template: Option<&Template>, values: u64) {
        let template = template.map_or(0, |template| xxh64(template.text.as_bytes(), 0));
        self.disk.made = Some(hash(contents));
        self.disk.origin = Some(Origin { entry: self.rule.hash(), template, values });
    }

    pub(in crate::features::files) fn mode_if_new(&self) -> u32 {
        if self.lookups.is_some() { self.rule.private_mode() } else { self.rule.plan.mode }
    }

    pub(in crate::features::files) fn on_rejected(&mut self, origin: Origin, why: &str, now: Instant) {
        self.disk.rejection = Some(Rejection { origin, why: why.to_owned(), until: now + REJECTED_PAUSE });
    }

    /// Why the contents that it has just rendered are not tried now.
    pub(in crate::features::files) fn recent_rejection(&self, now: Instant) -> Option<&str> {
        let rejection = self.disk.rejection.as_ref()?;
        (Some(rejection.origin) == self.disk.origin && now < rejection.until).then_some(&rejection.why)
    }

    /// For how much longer they are not.
    pub(in crate::features::files) fn rejection_pause(&self, now: Instant) -> Option<Duration> {
        let rejection = self.recent_rejection(now).and(self.disk.rejection.as_ref())?;
        Some(rejection.until.since(now))
    }

    /// Takes what any update has left, even one that has not rendered it.
    pub(in crate::features::files) fn on_update_ended(&mut self, end: &FileOutcome, cx: &mut Cx<'_>) {
        self.disk.exists = end.contents.is_some();
        if self.has_made(end.contents.as_deref()) && !end.has_backup {
            self.listed.on_settled();
        }
        if end.has_kept_new {
            self.loaded.on_kept();
        }
        self.loaded.on_round_ended(end.change.is_ok());
        self.backends.on_round_ended(end.change.is_ok());
        if let Some(revision) = end.revision {
            self.loaded.on_revision(revision);
        }

        if let Some((existing, copy)) = &end.saved {
            let what =
                if *existing == Existing::Edited { "was edited" } else { "was not generated by villein" };
            let copy = escape::line(copy.as_os_str().as_encoded_bytes());
            cx.log(Level::Warn, "agent", &format!("file {} {what}: saved a backup as {copy}", self.shown()));
        }
    }

    /// Whether a program about which there is this doubt may send traffic to this member because of this file.
    pub(in crate::features::files) fn may_still_route_to(&self, member: &Member, doubt: &Evidence) -> bool {
        match doubt {
            _ if !matches!(self.rule.source, Source::Template(_)) => false,
            // A frozen program has loaded nothing since its last answer.
            Evidence::Unknown(Doubt::Silent) => false,
            Evidence::Unknown(Doubt::Outdated(running)) if self.rule.loaded.is_some() => {
                self.loaded.revision_may_have(*running, member)
            }
            _ => self.template.as_ref().is_none_or(Template::may_name_hosts) || self.rule.loaded.is_some(),
        }
    }

    /// Ends an update whose reload has failed while the host shuts down. A service manager refuses all reloads then.
    pub(in crate::features::files) fn end_in_shutdown(&mut self, cx: &mut Cx<'_>) {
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

fn hash(contents: &[u8]) -> u64 {
    xxh64(&without_revisions(contents), 0)
}

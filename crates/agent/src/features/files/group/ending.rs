//! Takes the outcome of an update into the files' states, the stored verdicts, the log and the schedule.

use super::driver::Record;
use super::{Group, find_file};
use crate::cx::Cx;
use crate::features::files::manifest::Manifest;
use crate::features::files::secrets;
use crate::features::files::update::{
    Change, Evidence, Existing, FileOutcome, Outcome, Purpose, ReloadFault, Trust,
};
use crate::limits::FILE_LOOK;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};

/// Interval at which a program whose processes have been seen is looked for.
const PROGRAM_LOOK: Duration = Duration::from_secs(10);

impl Group {
    /// What has failed is tried again after a pause.
    pub(super) fn end(
        &mut self,
        outcome: Outcome,
        record: &Record,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        let now = cx.clock.now;
        let pause = if outcome.files.iter().any(|end| self.has_failed(end)) {
            self.schedule.retry(now)
        } else {
            if record.purpose != Purpose::Look {
                self.schedule.succeed();
            }
            Duration::ZERO
        };

        let mut directories = Vec::new();
        for end in outcome.files {
            manifest.created += u64::from(end.is_created);
            match self.files.iter().find(|file| file.rule.plan.path == end.path) {
                Some(file) if file.mirror.is_some() => directories.push(end),
                Some(_) => {
                    self.remember(&end, record, manifest, cx);
                    self.end_file(end, pause, record, manifest, cx);
                }
                None if self.is_mirrored(&end.path) => {
                    self.remember(&end, record, manifest, cx);
                    self.end_mirrored(end, pause, record, manifest, cx);
                }
                None if record.is_superseded => {}
                None => self.end_withdrawal(end, cx),
            }
        }
        self.end_mirrors(&directories, record, manifest, cx);
        self.report_program(record, outcome.is_repair, cx);

        if record.is_superseded {
            for file in &mut self.files {
                file.report.state = None;
                file.outdate();
            }
        }
        manifest.verdicts.save(cx);
        self.retry_after_creation(manifest.created, now);
        self.plan_look(record.purpose, now);
    }

    /// Whether another attempt is worth while. What a file lacks comes only by a change.
    fn has_failed(&self, end: &FileOutcome) -> bool {
        // One bad value among hundreds must not lengthen the pauses of the whole group.
        if end.is_refused && self.is_mirrored(&end.path) {
            return false;
        }
        let file = self.files.iter().find(|file| file.rule.plan.path == end.path);
        end.change.is_err() && file.is_none_or(|file| !file.is_lacking())
    }

    /// Stores what the file holds, and what its program has made of that.
    fn remember(&mut self, end: &FileOutcome, record: &Record, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        let sighting = self.program.sighting.map(|seen| self.sighting(seen.view, cx));
        let (is_mismatch, is_host_stopping) = (self.program.mismatch().is_some(), self.is_host_stopping);
        let was_running = self.program.evidence().is_some_and(|(_, evidence)| !evidence.is_gone());
        let file = self.file_mut(&end.path).expect("the caller has found it");
        let (path, verdicts) = (&end.path, &mut manifest.verdicts);

        let mut history = verdicts.history(path);
        history.sighting = sighting.or(history.sighting);
        let holds_render = file.has_made(end.contents.as_deref());
        // After a switch of generations, the file no longer knows what the running update has rendered.
        let is_own =
            holds_render || record.is_superseded && (end.change == Ok(Change::Written) || end.has_kept_new);
        if let Some(contents) = end.contents.as_deref().filter(|_| is_own || end.is_written) {
            history.written = Some(file.mark(contents));
            file.disk.edited_since = None;
        }
        if holds_render && end.contents.is_some() {
            let prefixes = &cx.settings.dynamic.encrypted_prefixes;
            history.has_secret =
                file.lookups.as_ref().is_some_and(|lookups| secrets::has_secret(lookups, prefixes));
        }
        verdicts.set_history(path, history);
        file.disk.is_confirmable = file.rule.loaded.is_some() || history.sighting.is_some();

        let spared = file.disk.origin.filter(|_| holds_render);
        let Some(origin) = record.origins.get(path).copied().or(spared) else { return };
        if holds_render
            && !record.is_superseded
            && std::mem::take(&mut file.disk.awaits_rollback)
            && file.rule.reload.is_some()
        {
            verdicts.accept(path, origin);
        }
        let trust = verdicts.trust(path, origin);
        let is_suspect = match end.fault {
            // A program that stops during the host's shutdown has rejected nothing.
            _ if trust == Trust::Accepted || is_host_stopping => false,
            Some(ReloadFault::Rejected | ReloadFault::Died) => true,
            Some(ReloadFault::Command) => was_running && file.disk.is_confirmable,
            _ => false,
        };
        if is_suspect {
            verdicts.suspect(path, origin);
        } else if end.change.is_ok() && is_own && !is_mismatch && file.rule.reload.is_some() {
            verdicts.accept(path, origin);
        }

        // One death may be a coincidence.
        let is_rejected = end.fault == Some(ReloadFault::Rejected)
            || end.fault == Some(ReloadFault::Died) && trust == Trust::Suspect;
        if let (Err(why), true) = (&end.change, is_suspect && is_rejected) {
            file.on_rejected(origin, why, cx.clock.now);
        }
    }

    pub(super) fn end_file(
        &mut self,
        end: FileOutcome,
        pause: Duration,
        record: &Record,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        // A file that the update has only looked at may still be somebody else's, and then has no copy yet.
        let is_untouched = end.change == Ok(Change::None) && record.spared.contains(&end.path);
        if end.change.is_ok() && !is_untouched || end.has_kept_new {
            manifest.add(&end.path, cx);
        }

        let file = find_file(&mut self.files, &end.path).expect("the caller has found it");
        file.on_update_ended(&end, cx);
        if matches!(end.saved, Some((Existing::Edited, _))) && record.purpose != Purpose::Request {
            file.report.overwritten_at = Some(cx.clock.now);
        }
        if end.change.is_ok() && record.spared.contains(&end.path) {
            // The program has loaded a file that was kept, so only a render is missing to end its failure.
            if end.change == Ok(Change::Written) {
                self.schedule.retry_now(cx.clock.now);
            }
        } else if end.fault.is_some() && self.is_host_stopping {
            file.end_in_shutdown(cx);
        } else if !(record.purpose == Purpose::Look && end.change == Ok(Change::None)) {
            file.end(end, pause, cx);
            manifest.on_round_ended(file);
        }
    }

    fn end_withdrawal(&mut self, end: FileOutcome, cx: &mut Cx<'_>) {
        let at = self.withdrawn.iter().position(|(file, _)| file.rule.plan.path == end.path);
        let at = at.expect("an update has only the files of its group");
        match end.change {
            Ok(_) => _ = self.withdrawn.remove(at),
            Err(why) => {
                let (file, error) = &mut self.withdrawn[at];
                let why = villein_model::text::escape::line(why.as_bytes()).into_owned();
                cx.log(
                    Level::Warn,
                    "agent",
                    &format!("cannot restore file {}: {why}", file.rule.shown_path()),
                );
                *error = Some(why);
            }
        }
    }

    /// Logs a change of the evidence.
    fn report_program(&mut self, record: &Record, is_repair: bool, cx: &mut Cx<'_>) {
        let (Some(file), Some((_, evidence))) = (self.files.first(), self.program.evidence()) else { return };
        let name = self.files.iter().find(|file| file.rule.loaded.is_some()).unwrap_or(file).shown();
        if is_repair {
            cx.log(
                Level::Warn,
                "agent",
                &format!("reloaded for file {name}: the program ran another revision"),
            );
        }

        let before = record.evidence_before.as_ref().unwrap_or(&Evidence::Loaded);
        if evidence.is_mismatch() && !before.is_mismatch() {
            cx.log(Level::Warn, "agent", &format!("file {name} is not loaded: the program {evidence}"));
        } else if evidence.is_gone() && !before.is_gone() {
            cx.log(Level::Info, "agent", &format!("file {name} is not confirmed: the program {evidence}"));
        } else if *evidence == Evidence::Loaded && *before != Evidence::Loaded {
            cx.log(Level::Info, "agent", &format!("file {name} is loaded now"));
        }

        // An update that has failed for want of the program need not wait for the end of its pause.
        if record.purpose == Purpose::Look && !evidence.is_silent() && before.is_silent() {
            self.schedule.retry_now(cx.clock.now);
        }
    }

    /// Looks sooner while the program does not run its files. It may be starting, and a drain may wait for it.
    fn plan_look(&mut self, purpose: Purpose, now: Instant) {
        let usual = if self.program.sighting.is_some() { PROGRAM_LOOK } else { FILE_LOOK };
        let is_in_doubt = self.program.evidence().is_some_and(|(_, evidence)| *evidence != Evidence::Loaded);
        if !is_in_doubt || purpose != Purpose::Look {
            self.short_look.reset();
        }

        if is_in_doubt {
            self.look = now + self.short_look.next_delay().min(usual);
        } else {
            self.look = now + usual;
        }
    }
}

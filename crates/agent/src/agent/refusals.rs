//! Keeps a change of `files` or `duties` out of effect after it was refused or taken back: at SIGHUP, and at the next start.
//!
//! `ops/reload` judges, and `records/refused.rs` remembers. Invariant: every other setting comes from the disk.

use super::Agent;
use crate::cx::effect::SignalStep;
use crate::cx::state_file::StateFile;
use crate::features::{cluster, files};
use crate::io::Outbox;
use crate::monitor::config::Setback;
use crate::monitor::refused::Refused;
use crate::ops::reload::review;
use std::path::{Path, PathBuf};
use villein_config::entry::file::Source;
use villein_config::lists::{FileSet, Lists, Verdict};
use villein_core::note::Level;
use villein_model::io::ConfigFile;
use villein_model::io::preflight::StoredRefusal;
use villein_model::remedy;

impl Agent {
    /// Where an earlier run would have recorded a refusal. If the file exists, the driver gives it to the agent before the start,
    /// together with the [`templates`](Agent::templates).
    pub fn refusal_file(&self) -> Option<PathBuf> {
        StateFile::Refused.path(&self.settings).filter(|_| self.reloader.sources().is_binary)
    }

    /// The templates that the settings name.
    pub fn templates(&self) -> impl Iterator<Item = &Path> {
        self.settings.dynamic.files.iter().filter_map(|rule| match &rule.source {
            Source::Template(path) => Some(&**path),
            Source::Format(_) | Source::Key(_) | Source::Prefix(_) => None,
        })
    }

    /// Starts with the copy of each list that the disk still holds as it was refused.
    pub(super) fn on_refusal_found(&mut self, found: &StoredRefusal, out: &mut Outbox) {
        let Some(refused) = Refused::decode(&found.file.0) else {
            let text = "the record of a refused change is unreadable, so all settings come from the disk";
            self.log(Level::Warn, "agent", text, out);
            return with_cx!(self, out, |cx| StateFile::Refused.remove(cx));
        };

        let rules = self.settings.dynamic.files.iter();
        let on_disk = FileSet::new(rules.map(|rule| (rule, review::template_of(rule, &found.templates))));
        let copies = refused.copies(&on_disk, self.reloader.duties());
        self.parts.local.refused = refused;
        self.parts.local.refused.find_unfinished(&self.settings.dynamic.files);

        let files = self.reloader.accepted_files().to_vec();
        let held = self.usable(&copies, &files, out);
        self.reloader.start_with(&held, &mut self.settings);
        with_cx!(self, out, |cx| self.parts.local.refused.keep_only(&held, cx));
        self.warn_of(&held, out);
    }

    /// The generated files have just started, and would read their templates from the disk.
    pub(super) fn use_held_templates(&mut self, out: &mut Outbox) {
        if let Some(generation) = self.parts.local.refused.take_generation(&self.settings.dynamic.files) {
            self.send(files::Input::Switch(generation), out);
        }
    }

    /// Has the record of a rollback follow its progress.
    #[inline]
    pub(super) fn follow_withdrawals(&mut self, out: &mut Outbox) {
        let files = self.features.files.report();
        if self.parts.local.refused.has_withdrawals()
            && files.is_running()
            && files.withdrawals().next().is_none()
        {
            with_cx!(self, out, |cx| self.parts.local.refused.forget_withdrawals(cx));
        }
    }

    /// `villein reload` has changed nothing.
    pub(super) fn on_config_refused(&mut self, verdict: &Verdict, out: &mut Outbox) {
        self.record_refusal(verdict, out);
        self.on_setback(Setback::Refused);
    }

    /// Applies what SIGHUP has read, except for the lists that are held back, or that have no verdict yet.
    pub(super) fn apply_signal(&mut self, step: SignalStep, out: &mut Outbox) {
        let SignalStep { files, verdict, is_first } = step;
        if let Some(notifier) = self.notifier.as_mut().filter(|_| !is_first) {
            notifier.begin_reload(out);
        }

        let running = with_cx!(self, out, |cx| view!(self).running_files(cx));
        let holds_files = verdict.as_ref().is_none_or(|verdict| verdict.holds_files);
        let holds_duties = verdict.as_ref().is_none_or(|verdict| verdict.holds_duties);
        let copies = Lists {
            files: holds_files.then(|| running.entries()),
            duties: holds_duties.then(|| self.reloader.duties().to_vec()),
        };
        let held = self.usable(&copies, &files, out);
        if let Some(verdict) = &verdict {
            self.record_refusal(verdict, out);
        }
        self.reload(Ok(&files), &held, out);

        // The templates that were judged take effect. Those on the disk may have changed since.
        let rules = &self.settings.dynamic.files;
        let generation = match (&held.files, &verdict) {
            (Some(_), _) => Some(running.generation(rules)),
            (None, Some(verdict)) => Some(verdict.files.generation(rules)),
            (None, None) => None,
        };
        if let Some(generation) = generation {
            self.send(files::Input::Switch(generation), out);
        }

        if verdict.is_some() {
            self.warn_of(&held, out);
        }
        if is_first {
            self.send(cluster::Input::ConfigRead, out);
        }
    }

    fn record_refusal(&mut self, verdict: &Verdict, out: &mut Outbox) {
        with_cx!(self, out, |cx| {
            if verdict.holds_files {
                let running = view!(self).running_files(cx);
                self.parts.local.refused.refuse_files(&verdict.files, running, cx);
            }
            if verdict.holds_duties {
                self.parts.local.refused.refuse_duties(&verdict.duties, self.reloader.duties().to_vec(), cx);
            }
        });
    }

    /// The copies that are valid with the other settings of these files. The disk's list takes the place of any other.
    fn usable(&mut self, copies: &Lists, files: &[ConfigFile], out: &mut Outbox) -> Lists {
        let valid = self.reloader.valid_lists(copies, files, &self.settings);
        if valid != *copies {
            let text = "the previous 'files' or 'duties' are invalid with the other settings, so those on disk take effect";
            self.log(Level::Warn, "agent", text, out);
        }
        valid
    }

    fn warn_of(&mut self, held: &Lists, out: &mut Outbox) {
        let lists = match (&held.files, &held.duties) {
            (None, None) => return,
            (Some(_), None) => "'files' or their templates",
            (None, Some(_)) => "'duties'",
            (Some(_), Some(_)) => "'files' and 'duties'",
        };
        let restored = self.parts.local.refused.restored().to_vec();
        let fate = if restored.is_empty() { "refused" } else { "taken back" };
        let text = format!(
            "the change of {lists} on disk was {fate}, so the previous ones stay in effect. Remedy: {}",
            remedy::pending_change()
        );
        self.log(Level::Warn, "agent", &text, out);

        if restored.is_empty() {
            self.on_setback(Setback::Refused);
        } else {
            self.parts.local.config.on_taken_back(restored, self.clock.now);
            self.parts.status.forget_overview();
        }
    }
}

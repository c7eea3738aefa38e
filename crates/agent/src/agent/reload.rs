//! Reads the configuration again: to apply it, or to check it before the agent restarts itself.

use super::Agent;
use crate::cx::effect::{Effect, ReplyTo, Restoration, Transition};
use crate::cx::part;
use crate::cx::request::{RequestId, Response};
use crate::features::cluster::{self, EnrollmentChange};
use crate::features::files;
use crate::io::Outbox;
use crate::monitor::config::Setback;
use crate::ops::reload::{Answer, review};
use villein_config::generation::Generation;
use villein_config::lists::Lists;
use villein_core::note::Level;
use villein_model::io::ConfigFile;
use villein_model::io::preflight::{Preflight, Review};
use villein_model::text::escape;
use villein_rpc::reload::Reload;

impl Agent {
    pub(super) fn read_config(&mut self, waiter: Option<(RequestId, EnrollmentChange)>, out: &mut Outbox) {
        self.config_reads.push_back(waiter);
        out.read_config(self.reloader.paths().to_vec());
    }

    pub(super) fn on_config_read(&mut self, result: Result<&[ConfigFile], &str>, out: &mut Outbox) {
        let Some((client, change)) = self.config_reads.pop_front().flatten() else {
            return self.on_signal_read(result, out);
        };
        match result
            .map_err(str::to_owned)
            .and_then(|files| self.reloader.check_restart(files, &self.settings))
        {
            Ok(()) => self.send(cluster::Input::Enroll(client, &change), out),
            Err(why) => {
                let why =
                    format!("the agent has to restart for this, so correct its configuration first: {why}");
                self.respond(client, Response::Done(Err(why)), out);
            }
        }
    }

    /// Has the lists of valid files judged first. Serf and a program with an embedded agent apply whatever they have read.
    fn on_signal_read(&mut self, result: Result<&[ConfigFile], &str>, out: &mut Outbox) {
        if self.reloader.sources().is_binary
            && !self.settings.is_serf
            && let Ok(files) = result
            && let Ok(plan) =
                self.reloader.clone().plan(files, &self.settings, &self.node.local_member().tags)
        {
            let replaces_another = with_cx!(self, out, |cx| self.parts.reloads.on_signal(
                files,
                plan,
                &self.reloader,
                view!(self),
                cx
            ));
            if !replaces_another {
                return;
            }
            // This signal's first step ends only one reload.
            if let Some(notifier) = &mut self.notifier {
                notifier.end_reload();
            }
        } else {
            self.reload(result, &Lists::default(), out);
        }
        self.send(cluster::Input::ConfigRead, out);
    }

    pub(super) fn begin_preview(&mut self, client: RequestId, flags: Reload, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.reloads.begin(client, flags, &self.reloader, view!(self), cx));
    }

    pub(super) fn resume_preview(&mut self, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.reloads.resume(&self.reloader, view!(self), cx));
    }

    pub(super) fn on_preflight(&mut self, result: Result<Preflight, String>, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.reloads.on_preflight(result, &self.reloader, view!(self), cx));
    }

    pub(super) fn answer_preview(&mut self, answer: Answer<'_>, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.reloads.on_answer(answer, cx));
    }

    pub(super) fn on_setback(&mut self, setback: Setback) {
        self.parts.local.config.on_setback(setback, self.clock.now);
        self.parts.status.forget_overview();
    }

    pub(super) fn on_reviewed(&mut self, review: &Review, out: &mut Outbox) {
        let found = with_cx!(self, out, |cx| review::compare(review, &self.reloader, view!(self), cx));
        if self.parts.local.config.on_reviewed(found, self.clock.now) {
            self.parts.status.forget_overview();
        }
    }

    /// Applies the very files that a preview has judged. Those on the disk may have changed since.
    pub(super) fn apply_previewed(&mut self, preflight: Preflight, generation: Generation, out: &mut Outbox) {
        if let Some(notifier) = &mut self.notifier {
            notifier.begin_reload(out);
        }
        self.reload(Ok(&preflight.files), &Lists::default(), out);
        self.send(files::Input::Switch(generation), out);
        if !preflight.log_lines.is_empty() {
            with_cx!(self, out, |cx| self.parts.doctor.settings.take(preflight.log_lines, cx));
        }
    }

    /// Takes back what the last reload has changed about generated files. A start or a signal leaves it so.
    pub(super) fn restore_files(&mut self, restoration: Restoration, out: &mut Outbox) {
        let Restoration { generation, paths } = restoration;

        // Operations on files are performed in order, so the record is on disk before any restored file.

        with_cx!(self, out, |cx| {
            let failed = view!(self).running_files(cx);
            self.parts.local.refused.take_back_files(&failed, &generation, paths.clone(), cx);
        });

        self.settings.dynamic.files = generation.rules();
        self.send(files::Input::Switch(generation), out);

        self.parts.local.config.on_taken_back(paths, self.clock.now);
        self.parts.status.forget_overview();
    }

    /// Applies configuration files that were read again, with the `held` lists in place of theirs.
    pub(super) fn reload(&mut self, result: Result<&[ConfigFile], &str>, held: &Lists, out: &mut Outbox) {
        let tags = self.node.local_member().tags;
        let plan = result.map_err(str::to_owned);
        let plan = plan.and_then(|files| self.reloader.plan_with(held, files, &self.settings, &tags));
        self.parts.doctor.settings.on_reload(plan.is_ok());
        let plan = match plan {
            Ok(plan) => plan,
            Err(message) => {
                self.on_setback(Setback::Rejected);
                return with_cx!(self, out, |cx| {
                    cx.announce(&message);
                    cx.announce("Failed to reload configs");
                    let why: Vec<&str> = message.split_whitespace().collect();
                    let text = format!("configuration not read again: {}", why.join(" "));
                    cx.log(Level::Err, "agent", &escape::line(text.as_bytes()));
                    cx.emit(Effect::Transition(Transition::Reloaded));
                });
            }
        };
        self.parts.local.config.on_applied(plan.unapplied);
        self.log.set_level(plan.dynamic.log_level);
        let before = std::mem::replace(&mut self.settings.dynamic, plan.dynamic);
        with_cx!(self, out, |cx| {
            // This comes first, so that a client that has lost its access hears nothing of the new settings.
            self.rpc.on_reload(&before.rpc_auth, cx);
            self.http.on_reload(cx);
            self.consul.on_reload(sources!(self), cx);

            self.parts.local.refused.keep_only(held, cx);
            for notice in &plan.notices {
                cx.announce(notice);
            }
            self.features.reload(cx);
            self.parts.broadcast(part::Input::Reload, &mut self.features, self.reloader.sources(), cx);
            if let Some(tags) = plan.configured_tags {
                self.features.handle(cluster::Input::ConfiguredTags(tags), cx);
            }
            match plan.tags {
                Ok(Some(change)) => cx.emit(Effect::ChangeTags(ReplyTo::Reload, change)),
                Ok(None) => cx.emit(Effect::Transition(Transition::Reloaded)),
                Err(why) => {
                    cx.announce(&format!("Failed to update tags: {why}"));
                    self.parts.reloads.on_tags_failed(&why);
                    cx.emit(Effect::Transition(Transition::Reloaded));
                }
            }
            for warning in plan.warnings {
                cx.log(Level::Warn, "agent", &escape::line(warning.as_bytes()));
            }
            cx.log(Level::Info, "agent", "configuration read again");
        });
    }
}

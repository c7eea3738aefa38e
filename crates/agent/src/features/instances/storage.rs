//! Stores the instances for the next agent, and answers each client when the disk has its change.
//!
//! A change of registrations is appended, and so is a new deadline. Any other change replaces the file, and so does the exit.
//! While the disk is busy, changes gather for one write.
//!
//! Invariant: a client gets a success only after a synced write that began after its change.

use std::collections::{BTreeMap, BTreeSet};

use super::saved::{self, Deadlines, Saved};
use super::{Instances, Phase, TTL_STORE_PAUSE};
use crate::cx::Cx;
use crate::cx::request::{RegisterError, RequestId, Response};
use crate::cx::state_file::{Outcome, StateFile, Version};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::io::{FileContents, FileId};

/// Deadlines that are kept while the state file cannot be written. Beyond that, a restart gives an instance that has ended
/// one more TTL, if the file still names it.
const KEPT_DEADLINES: usize = 8192;

/// What was last handed to the disk.
#[derive(Debug, Default)]
pub(super) struct Written {
    /// Their IDs. Each registration knows whether it has changed since.
    registrations: BTreeSet<String>,
    /// All else but the deadlines.
    rest: Saved,
    /// An instance that has ended keeps its deadline until the state file has lost it, or a restart would revive it.
    pub(super) deadlines: Deadlines,
    /// Whether the state file has amendments. Release 0.9 takes such a file for damaged.
    pub(super) has_amendments: bool,
}

/// A client that waits for the disk.
#[derive(Debug)]
pub(super) struct Waiting {
    client: RequestId,
    /// What it gets if its change is stored.
    response: Response,
    /// The version of the state file that has its change; `None` until that write has begun.
    version: Option<Version>,
}

impl Instances {
    pub(super) fn respond_when_stored(&mut self, client: RequestId, response: Response, cx: &mut Cx<'_>) {
        if !self.is_unconfirmed && !self.awaits_write() {
            return cx.respond(client, response);
        }
        self.waiting.push(Waiting { client, response, version: None });
        self.assign_versions(cx);
    }

    /// Whether a change waits for the end of an earlier write.
    pub(super) fn awaits_write(&self) -> bool {
        self.is_unsaved && self.phase == Phase::Running
    }

    /// Writes the files if they lack a change. If the disk is busy, the tick after its result does that.
    pub(super) fn store(&mut self, cx: &mut Cx<'_>) {
        let is_due = self.is_unsaved || self.is_renewed && self.next_write <= cx.clock.now;
        if is_due && !StateFile::Instances.is_busy(cx) && !StateFile::Deadlines.is_busy(cx) {
            self.write(cx);
        }
    }

    pub(super) fn write(&mut self, cx: &mut Cx<'_>) {
        if !self.is_read() {
            return;
        }
        self.is_unconfirmed |= std::mem::take(&mut self.is_unsaved);
        self.is_renewed = false;
        self.next_write = cx.clock.now + TTL_STORE_PAUSE;

        if StateFile::Instances.path(cx.settings).is_some() {
            if self.written.deadlines.len() > KEPT_DEADLINES {
                self.forget_ended_deadlines();
            }
            let renewed = self.take_new_deadlines(cx);
            self.written.deadlines.extend(renewed.clone());

            // Files are written in order, so no instance is stored with the deadline of its predecessor.
            self.write_deadlines(&renewed, cx);
            self.write_instances(renewed, cx);
        }
        self.assign_versions(cx);
    }

    fn is_ending(&self) -> bool {
        self.is_exiting || self.stops_for_good
    }

    /// Keeps the deadlines in the run directory, so that a heartbeat does not change the state file. If that directory is lost
    /// in a crash, each TTL begins anew; outdated deadlines would end healthy instances.
    fn write_deadlines(&self, renewed: &Deadlines, cx: &mut Cx<'_>) {
        let file = StateFile::Deadlines;
        if self.written.deadlines.is_empty() {
            file.remove(cx);
        } else if file.can_append(cx) && !self.is_ending() {
            // Deadlines mean nothing after a power loss, so they need no sync.
            if !renewed.is_empty() {
                file.append(saved::amendment(&BTreeSet::new(), renewed.encode()), false, cx);
            }
        } else if file.path(cx.settings).is_some() {
            file.write(self.written.deadlines.encode(), cx);
        }
    }

    fn write_instances(&mut self, renewed: Deadlines, cx: &mut Cx<'_>) {
        // At the exit, both files get the deadlines, because the run directory may be removed and the disk may be full.
        let is_run_dir_usable = StateFile::Deadlines.exists(cx) && !StateFile::Deadlines.has_failed(cx);
        let has_moved_deadlines = is_run_dir_usable && !self.is_ending();

        let changed = self.take_changed_registrations();
        let rest = Saved { has_moved_deadlines, ..self.rest() };
        let can_append =
            rest == self.written.rest && StateFile::Instances.can_append(cx) && !self.is_ending();
        self.written.rest = rest;

        let boot = &cx.settings.process_env.boot;
        if self.has_nothing_to_store(cx) {
            self.written.has_amendments = false;
            StateFile::Instances.remove(cx);
        } else if can_append {
            let deadlines = if has_moved_deadlines { Deadlines::default() } else { renewed };
            if changed.is_empty() && deadlines.is_empty() {
                return;
            }

            let mut saved = Saved { deadlines, ..Saved::default() };
            for one in changed.iter().filter_map(|id| self.registrations.get(&id.to_string())) {
                one.save(self.stops_for_good, &mut saved);
            }
            self.written.has_amendments = true;
            StateFile::Instances.append(saved::amendment(&changed, saved.encode(boot)), true, cx);
        } else {
            let deadlines =
                if has_moved_deadlines { Deadlines::default() } else { self.written.deadlines.clone() };
            let has_left = self.stops_for_good && !deadlines.is_empty();
            let saved = Saved { deadlines, has_moved_deadlines, has_left, ..self.saved() };
            self.written.has_amendments = false;
            StateFile::Instances.write(saved.encode(boot), cx);
        }
    }

    fn has_nothing_to_store(&self, cx: &Cx<'_>) -> bool {
        self.registrations.is_empty()
            && self.host_checks.is_empty()
            && self.retired.all.is_empty()
            && cx.settings.dynamic.docker.is_none()
    }

    /// The IDs of the registrations that have come, changed or gone since the last call.
    fn take_changed_registrations(&mut self) -> BTreeSet<Text> {
        let written = &mut self.written.registrations;
        let mut changed = BTreeSet::new();
        for (id, one) in &mut self.registrations {
            if !std::mem::replace(&mut one.is_written, true) {
                written.insert(id.clone());
                changed.insert(Text::from(id.as_str()));
            }
        }

        if written.len() > self.registrations.len() {
            let gone = written.extract_if(.., |id| !self.registrations.contains_key(id));
            changed.extend(gone.map(Text::from));
        }
        changed
    }

    /// All that the state file has but the deadlines.
    pub(super) fn saved(&self) -> Saved {
        let mut saved = self.rest();
        for one in self.registrations.values() {
            one.save(self.stops_for_good, &mut saved);
        }
        saved
    }

    /// The same without the registrations.
    fn rest(&self) -> Saved {
        Saved {
            host_checks: self.host_checks.iter().map(|check| check.saved(self.stops_for_good)).collect(),
            retired: self.retired.all.clone(),
            resolved: self.docker.resolved.clone(),
            containers: self.docker.saved(),
            images: self.docker.saved_images(),
            ..Saved::default()
        }
    }

    fn registrations_with_deadline(&self) -> impl Iterator<Item = &String> {
        self.registrations.iter().filter(|(_, one)| one.expires.is_some()).map(|(id, _)| id)
    }

    fn checks_with_deadline(&self) -> impl Iterator<Item = &String> {
        self.checks().filter(|check| check.due.is_some()).map(|check| &check.spec.id)
    }

    /// The deadlines that the files lack. Without the uptime of the host, the next agent could not use any.
    fn take_new_deadlines(&mut self, cx: &Cx<'_>) -> Deadlines {
        if cx.uptime_origin().is_none() {
            return Deadlines::default();
        }

        let registrations = self.registrations.iter_mut().filter_map(|(id, one)| {
            let due = one.expires.as_mut()?.take_unwritten()?;
            Some((id.clone(), due))
        });
        let mut registrations: BTreeMap<_, _> = registrations.collect();
        let checks = self.checks_mut().filter_map(|check| {
            let due = check.due.as_mut()?.take_unwritten()?;
            Some((check.spec.id.clone(), due))
        });
        let mut checks: BTreeMap<_, _> = checks.collect();

        // The files have those that the previous agent has left.
        let written = &self.written.deadlines;
        registrations.retain(|id, due| written.registrations.get(id) != Some(&*due));
        checks.retain(|id, due| written.checks.get(id) != Some(&*due));
        Deadlines { registrations, checks }
    }

    fn forget_ended_deadlines(&mut self) {
        let running = self.registrations_with_deadline().count() + self.checks_with_deadline().count();
        if self.written.deadlines.len() <= running {
            return;
        }

        let mut deadlines = std::mem::take(&mut self.written.deadlines);
        retain_running(&mut deadlines.registrations, self.registrations_with_deadline());
        retain_running(&mut deadlines.checks, self.checks_with_deadline());
        self.written.deadlines = deadlines;
    }

    /// Lets the clients whose changes have just been handed to the disk wait for that write.
    fn assign_versions(&mut self, cx: &mut Cx<'_>) {
        if self.awaits_write() || self.waiting.iter().all(|one| one.version.is_some()) {
            return;
        }

        let version = StateFile::Instances.sync(cx);
        self.is_unconfirmed = version.is_some();
        for one in &mut self.waiting {
            one.version = one.version.or(version);
        }
        for one in self.waiting.extract_if(.., |one| one.version.is_none()) {
            cx.respond(one.client, one.response);
        }
    }

    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        match StateFile::Deadlines.on_file(id, result, cx) {
            Some(Outcome::Read(Some(file))) => self.inherited_deadlines = Deadlines::decode(file),
            // The next write puts them into the state file. After an amendment, it first tries this file whole.
            Some(Outcome::Written(_, Err(_))) => {
                self.is_renewed = true;
                if !StateFile::Deadlines.has_failed(cx) {
                    self.next_write = cx.clock.now;
                }
            }
            _ => {}
        }

        match StateFile::Instances.on_file(id, result, cx) {
            Some(Outcome::Read(file)) if matches!(self.phase, Phase::Reading(_)) => self.restore(file, cx),
            // Only an amendment has failed, as it does after a backup has linked the file. The whole file decides.
            Some(Outcome::Written(_, Err(_))) if !StateFile::Instances.has_failed(cx) => {
                for one in &mut self.waiting {
                    one.version = None;
                }
                self.write(cx);
            }
            Some(Outcome::Written(version, result)) => self.on_written(version, &result, cx),
            _ => {}
        }
    }

    fn on_written(&mut self, written: Version, result: &Result<(), String>, cx: &mut Cx<'_>) {
        self.is_unconfirmed &= result.is_err() || StateFile::Instances.is_busy(cx);
        if StateFile::Instances.is_at_rest(cx) && !self.is_unsaved {
            self.forget_ended_deadlines();
        }

        for one in self.waiting.extract_if(.., |one| one.version.is_some_and(|version| version <= written)) {
            let response = match result {
                Ok(()) => one.response,
                Err(why) => not_stored(&one.response, why),
            };
            cx.respond(one.client, response);
        }
    }
}

fn retain_running<'a>(deadlines: &mut BTreeMap<String, Duration>, running: impl Iterator<Item = &'a String>) {
    let ids: BTreeSet<&String> = running.collect();
    deadlines.retain(|id, _| ids.contains(id));
}

/// What a client gets in place of `response` if the state file cannot be written.
fn not_stored(response: &Response, why: &str) -> Response {
    let text = match response {
        Response::Unregistered(_, unknown) => {
            format!("{unknown}, but if it had one, a restart of the agent may bring it back: {why}")
        }
        _ => format!("the change is in force, but a restart of the agent would undo it: {why}"),
    };
    Response::Unregistered(RegisterError::NotStored, text)
}

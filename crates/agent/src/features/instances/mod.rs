//! The instances of this host that no configuration file names: registrations, and containers.
//!
//! This feature finds them, decides which are admitted, and stores them for the next agent. The health feature checks and
//! announces them. Invariant: it says nothing until all sources have been read, so a restart never announces an empty list.

mod admission;
pub(crate) mod docker;
mod registration;
mod saved;

pub(crate) use self::admission::Rejection;

use self::admission::{Admission, Candidate};
use self::docker::Docker;
use self::registration::{Lapse, Registration};
use self::saved::Saved;
use crate::config::entry::service::Source;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::ids::FileOwner;
use crate::cx::request::{InstanceChange, RegisterError, RequestId, Response};
use crate::io::{Contents, FileContents, FileId, FileOp};
use crate::limits::{DOCKER_START, WRITABLE_RETRY};
use crate::model::service::terms::{Heartbeat, Terms};
use crate::text::escape;
use std::collections::BTreeMap;
use std::path::PathBuf;
use villein_core::gotext::quote;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_rpc::internal::Register;

/// The instances feature.
#[derive(Debug, Default)]
pub(crate) struct Instances {
    phase: Phase,
    registrations: BTreeMap<String, Registration>,
    docker: Docker,
    admission: Admission,
    /// Whether a source has changed since the last admission.
    is_dirty: bool,
    /// Requests that have come before the file was read.
    early: Vec<(RequestId, InstanceChange)>,
    file: File,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    New,
    Reading(FileId),
    /// Docker's first answer is awaited until this time. With the containers of the previous run, a failure ends that too.
    Discovering {
        until: Instant,
        has_saved: bool,
    },
    Running,
    /// The host shuts down, and nothing is to be restored.
    Ended,
}

/// The state file, and the clients that wait for it.
#[derive(Debug, Default)]
struct File {
    path: Option<PathBuf>,
    /// What it holds, or is being written.
    contents: Vec<u8>,
    writing: Option<(FileId, Vec<RequestId>)>,
    waiting: Vec<RequestId>,
    /// Whether the contents may have changed.
    is_dirty: bool,
    /// The last error, and the time of the next attempt.
    failure: Option<(String, Instant)>,
}

/// Inputs of [`Instances`].
pub(crate) enum Input<'a> {
    Start,
    Reload,
    Stop,
    Tick,
    /// The process has started. The sources are read while the agent joins.
    ProcessStarted,
    /// The boot ID would not reveal a soft reboot, or the restart of a container.
    HostShutsDown,
    Request(RequestId, InstanceChange),
    File(FileId, Result<Option<FileContents>, &'a str>),
    /// Bytes of the response of Docker with this number.
    DockerData(u64, &'a [u8]),
    /// That response has ended, perhaps with an error.
    DockerEnd(u64, Option<&'a str>),
}

/// State of the instances feature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a> {
    /// Instances that are not announced.
    pub(crate) rejected: &'a [Rejection],
    pub(crate) docker: &'a Docker,
    /// Why the state file cannot be written.
    pub(crate) write_failure: Option<&'a str>,
}

impl Instances {
    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start | Input::Stop => {}
            Input::ProcessStarted => self.start(cx),
            Input::Reload if self.is_read() => {
                self.docker.configure(cx);
                self.is_dirty = true;
            }
            Input::Reload => {}
            Input::Tick => self.on_tick(cx),
            Input::HostShutsDown => {
                self.phase = Phase::Ended;
                if let Some(path) = self.file.path.take().filter(|_| !self.file.contents.is_empty()) {
                    let rest = Saved { images: self.docker.saved_images(), ..Saved::default() }.encode("");
                    cx.out.file(cx.ids.new_file(FileOwner::Instances), path, FileOp::Keep(Contents(&rest)));
                }
            }
            Input::Request(client, change)
                if matches!(self.phase, Phase::Reading(_) | Phase::Discovering { .. }) =>
            {
                self.early.push((client, change));
            }
            Input::Request(client, change) => self.on_request(client, change, cx),
            Input::File(id, result) => self.on_file(id, result, cx),
            Input::DockerData(id, bytes) => self.docker.on_data(id, bytes, cx),
            Input::DockerEnd(id, error) => self.docker.on_end(id, error, cx),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let own = match self.phase {
            Phase::Discovering { until, .. } => Some(until),
            Phase::Running => self.registrations.values().filter_map(Registration::deadline).min(),
            Phase::New | Phase::Reading(_) | Phase::Ended => return None,
        };
        let retry = self.file.failure.as_ref().filter(|_| self.file.writing.is_none()).map(|(_, at)| *at);
        [own, retry, self.docker.deadline()].into_iter().flatten().min()
    }

    pub(crate) fn report(&self) -> Report<'_> {
        let write_failure = self.file.failure.as_ref().map(|(why, _)| why.as_str());
        Report { rejected: &self.admission.rejected, docker: &self.docker, write_failure }
    }

    fn is_read(&self) -> bool {
        matches!(self.phase, Phase::Discovering { .. } | Phase::Running)
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        let run_files = &cx.settings.process_env.run_files;
        let in_run_dir = || (!run_files.is_empty()).then(|| format!("{run_files}.instances").into());
        self.file.path = cx.settings.state_file("instances").or_else(in_run_dir);
        let Some(path) = self.file.path.clone() else { return self.restore(None, cx) };
        let id = cx.ids.new_file(FileOwner::Instances);
        cx.out.file(id, path, if cx.settings.is_state_copied { FileOp::Remove } else { FileOp::Read });
        self.phase = Phase::Reading(id);
    }

    /// Takes over what the previous agent has stored. Each TTL begins anew.
    fn restore(&mut self, file: Option<Vec<u8>>, cx: &mut Cx<'_>) {
        let saved = file.as_deref().and_then(|file| Saved::decode(file, &cx.settings.process_env.boot));
        self.phase = Phase::Discovering { until: cx.clock.now + DOCKER_START, has_saved: saved.is_some() };
        self.file.contents = file.unwrap_or_default();
        let Saved { registrations, containers, images } = saved.unwrap_or_default();
        let parsed = registrations
            .into_iter()
            .filter_map(|(request, terms)| Registration::parse(request, terms, cx).ok());
        self.registrations = parsed.map(|one| (one.rule.endpoint.id.clone(), one)).collect();
        self.docker.configure(cx);
        self.docker.restore(containers, images, cx.clock.now);
        self.advance(cx);
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if !self.is_read() {
            return;
        }
        self.docker.on_tick(cx);
        self.registrations.retain(|id, one| {
            let lapse = one.on_tick(cx);
            self.is_dirty |= lapse.is_some();
            let Some(Lapse::Over(why)) = lapse else { return true };
            cx.log(Level::Warn, "agent", &format!("instance '{id}' {why}"));
            false
        });
        self.advance(cx);
    }

    /// Passes on what has changed, and stores it.
    fn advance(&mut self, cx: &mut Cx<'_>) {
        if let Phase::Discovering { until, has_saved } = self.phase {
            if !self.docker.is_read()
                && cx.clock.now < until
                && !(has_saved && self.docker.failure().is_some())
            {
                return;
            }
            self.phase = Phase::Running;
            self.admission = Admission::first(self.candidates(cx), cx);
            cx.emit(Effect::Discovered(self.admission.admitted.clone()));
            self.file.is_dirty = true;
            for (client, change) in std::mem::take(&mut self.early) {
                self.on_request(client, change, cx);
            }
        }
        if std::mem::take(&mut self.is_dirty) | self.docker.take_changed() || self.admission.awaits_room() {
            self.adopt(self.admission.next(self.candidates(cx), cx), cx);
        }
        self.store(cx);
    }

    fn candidates(&self, cx: &Cx<'_>) -> Vec<Candidate> {
        let registered = self.registrations.values().map(|one| Ok(one.rule.clone()));
        registered.chain(self.docker.instances(cx.settings.node.addr.ip())).collect()
    }

    fn adopt(&mut self, admission: Admission, cx: &mut Cx<'_>) {
        admission.log_changes(&self.admission, cx);
        if admission.admitted != self.admission.admitted {
            cx.emit(Effect::Discovered(admission.admitted.clone()));
        }
        (self.admission, self.file.is_dirty) = (admission, true);
    }

    fn on_request(&mut self, client: RequestId, change: InstanceChange, cx: &mut Cx<'_>) {
        let result = match change {
            _ if self.phase != Phase::Running => {
                Err((RegisterError::Invalid, "this agent does not accept registrations now".to_owned()))
            }
            InstanceChange::Register(request, terms) => self.register(*request, terms, cx),
            InstanceChange::Heartbeat(check, heartbeat) => self.heartbeat(&check, heartbeat, cx),
            InstanceChange::Deregister(id) => self.deregister(&id, cx),
        };
        match result {
            Ok(()) => {
                self.file.waiting.push(client);
                self.store(cx);
            }
            Err((error, why)) => cx.respond(client, Response::Unregistered(error, why)),
        }
    }

    fn register(
        &mut self,
        request: Register,
        terms: Terms,
        cx: &mut Cx<'_>,
    ) -> Result<(), (RegisterError, String)> {
        let mut new = Registration::parse(request, terms, cx).map_err(|why| (RegisterError::Invalid, why))?;
        let id = new.rule.endpoint.id.clone();
        if let Some(check) = &new.terms.ttl_check
            && let Some((other, _)) =
                self.registrations.iter().find(|(other, one)| **other != id && one.has_check(&check.id))
        {
            return Err((
                RegisterError::Conflict,
                format!("the check of the instance '{other}' has the same ID: choose another one"),
            ));
        }
        if let Some(known) = self.registrations.get_mut(&id) {
            new.inherit(known, cx.clock.now);
            if self.admission.admitted.contains(&new.rule)
                && (&known.request, &known.terms) == (&new.request, &new.terms)
            {
                *known = new;
                return Ok(());
            }
        }
        if self.file.path.is_none() && self.registrations.is_empty() {
            cx.log(
                Level::Warn,
                "agent",
                "registrations will not survive a restart: set snapshot_path or run_dir",
            );
        }
        let rule = new.rule.clone();
        let before = self.registrations.insert(id.clone(), new);
        let admission = self.admission.next(self.candidates(cx), cx);
        if let Some(refusal) = admission.refusal(&rule, &self.admission) {
            self.registrations.remove(&id);
            self.registrations.extend(before.map(|before| (id, before)));
            return Err(refusal);
        }
        self.adopt(admission, cx);
        Ok(())
    }

    fn heartbeat(
        &mut self,
        check: &str,
        heartbeat: Heartbeat,
        cx: &mut Cx<'_>,
    ) -> Result<(), (RegisterError, String)> {
        // Some clients look for these words, and then register again.
        let unknown = || {
            (
                RegisterError::Unknown,
                format!(
                    "Unknown check ID {}: register the instance with a TTL check",
                    quote(check.as_bytes())
                ),
            )
        };
        let one = self.registrations.values_mut().find(|one| one.has_check(check)).ok_or_else(unknown)?;
        if one.on_heartbeat(heartbeat, cx.clock.now) {
            self.adopt(self.admission.next(self.candidates(cx), cx), cx);
        }
        Ok(())
    }

    fn deregister(&mut self, id: &Text, cx: &mut Cx<'_>) -> Result<(), (RegisterError, String)> {
        if self.registrations.remove(&id.to_string()).is_some() {
            self.adopt(self.admission.next(self.candidates(cx), cx), cx);
            return Ok(());
        }
        let mut others = cx.settings.dynamic.services.iter().chain(&self.admission.admitted);
        Err(match others.find(|rule| *id == *rule.endpoint.id).map(|rule| &rule.source) {
            Some(Source::File) => (
                RegisterError::Conflict,
                format!("{} is in the configuration: remove it there, and reload", quote(id)),
            ),
            Some(_) => (RegisterError::Conflict, format!("{} is a container: stop or drain it", quote(id))),
            None => {
                (RegisterError::Unknown, format!("this host has no registration with the ID {}", quote(id)))
            }
        })
    }

    /// Writes the file if it is behind, and answers the clients whose change it holds.
    fn store(&mut self, cx: &mut Cx<'_>) {
        let is_due = self
            .file
            .failure
            .as_ref()
            .is_some_and(|(_, at)| *at <= cx.clock.now || !self.file.waiting.is_empty());
        if self.file.writing.is_some() || !is_due && !self.file.is_dirty && self.file.waiting.is_empty() {
            return;
        }
        let clients = std::mem::take(&mut self.file.waiting);
        if std::mem::take(&mut self.file.is_dirty) || is_due {
            let registrations =
                self.registrations.values().map(|one| (one.request.clone(), one.terms.clone())).collect();
            let saved =
                Saved { registrations, containers: self.docker.saved(), images: self.docker.saved_images() };
            let is_needless = saved.registrations.is_empty() && cx.settings.dynamic.docker.is_none();
            let contents = if is_needless { Vec::new() } else { saved.encode(&cx.settings.process_env.boot) };
            if let Some(path) = self.file.path.clone().filter(|_| is_due || contents != self.file.contents) {
                let id = cx.ids.new_file(FileOwner::Instances);
                cx.out.file(
                    id,
                    path,
                    if is_needless { FileOp::Remove } else { FileOp::Keep(Contents(&contents)) },
                );
                (self.file.contents, self.file.writing) = (contents, Some((id, clients)));
                return;
            }
        }
        for client in clients {
            cx.respond(client, Response::Done(Ok(())));
        }
    }

    fn on_file(&mut self, id: FileId, result: Result<Option<FileContents>, &str>, cx: &mut Cx<'_>) {
        if self.phase == Phase::Reading(id) {
            return self.restore(result.ok().flatten().map(|file| file.0), cx);
        }
        let Some((_, clients)) = self.file.writing.take_if(|(awaited, _)| *awaited == id) else { return };
        let why = result.err().map(|why| escape::line(why.as_bytes()).into_owned());
        if let Some(why) = why.as_ref().filter(|_| self.file.failure.is_none()) {
            cx.log(Level::Warn, "agent", &format!("cannot store this host's instances: {why}"));
        }
        for client in clients {
            let unstored =
                |why| format!("the change is in force, but a restart of the agent would undo it: {why}");
            let failure =
                why.as_ref().map(|why| Response::Unregistered(RegisterError::NotStored, unstored(why)));
            cx.respond(client, failure.unwrap_or(Response::Done(Ok(()))));
        }
        self.file.failure = why.map(|why| (why, cx.clock.now + WRITABLE_RETRY));
        self.store(cx);
    }
}

#[cfg(test)]
mod tests;

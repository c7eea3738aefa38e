//! The instances of this host that no configuration file names: registrations, and containers.
//!
//! This feature finds them, decides which are admitted, and stores them for the next agent. The health feature checks and
//! announces them. Invariant: it says nothing until all sources have been read, so a restart never announces an empty list.

mod admission;
mod countdown;
pub(crate) mod docker;
mod registration;
mod saved;

pub(crate) use self::admission::Rejection;

use self::admission::{Admission, Candidate};
use self::countdown::Countdown;
use self::docker::Docker;
use self::registration::{Lapse, Registration};
use self::saved::Saved;
use crate::config::entry::service::Source;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{InstanceChange, RegisterError, RequestId, Response};
use crate::cx::state_file::{Outcome, StateFile, Version};
use crate::io::{FileContents, FileId};
use crate::limits::{DOCKER_START, TTL_RESTART_GRACE, TTL_STALL, TTL_STORE_PAUSE, TTL_TICK};
use crate::model::drain::Removal;
use crate::model::service::terms::{Heartbeat, Terms};
use std::collections::BTreeMap;
use villein_core::gotext::quote;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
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
    /// Whether the state file may lack a change.
    is_unsaved: bool,
    /// Whether the disk may lack more than renewals. Only then does a client wait for it.
    is_unconfirmed: bool,
    /// Whether the state file lacks a renewal, and the earliest time to write it for that alone.
    is_renewed: bool,
    next_write: Instant,
    /// The next tick while a time limit runs, on the agent's clock and as an uptime. A late one reveals a stall.
    next_tick: Option<(Instant, Duration)>,
    stops_for_good: bool,
    /// Clients that wait for a version of the state file.
    waiting: Vec<(Version, RequestId)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    New,
    Reading,
    /// Docker's first answer is awaited until this time. With the containers of the previous run, a failure ends that too.
    Discovering {
        until: Instant,
        has_saved: bool,
    },
    Running,
    /// The host shuts down, and nothing is to be restored.
    Ended,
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
    /// The agent is about to end, and not for a restart.
    StopsForGood,
    /// The process is about to exit.
    Close,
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
}

impl Instances {
    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        self.discount_stall(cx);
        match input {
            Input::Start | Input::Stop => {}
            Input::ProcessStarted => self.start(cx),
            Input::Reload if self.is_read() => {
                self.docker.configure(cx);
                self.is_dirty = true;
            }
            Input::Reload => {}
            Input::Tick => self.on_tick(cx),
            Input::StopsForGood => {
                self.stops_for_good = true;
                self.write(cx);
            }
            Input::Close => {
                if self.is_renewed {
                    self.write(cx);
                }
            }
            Input::HostShutsDown => {
                self.phase = Phase::Ended;
                if StateFile::Instances.exists(cx) {
                    let rest = Saved { images: self.docker.saved_images(), ..Saved::default() }.encode("");
                    StateFile::Instances.write(rest, cx);
                }
            }
            Input::Request(client, change)
                if matches!(self.phase, Phase::Reading | Phase::Discovering { .. }) =>
            {
                self.early.push((client, change));
            }
            Input::Request(client, change) => self.on_request(client, change, cx),
            Input::File(id, result) => self.on_file(id, &result, cx),
            Input::DockerData(id, bytes) => self.docker.on_data(id, bytes, cx),
            Input::DockerEnd(id, error) => self.docker.on_end(id, error, cx),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let own = match self.phase {
            Phase::Discovering { until, .. } => Some(until),
            Phase::Running => self.next_tick.map(|(at, _)| at),
            Phase::New | Phase::Reading | Phase::Ended => return None,
        };
        [own, self.docker.deadline()].into_iter().flatten().min()
    }

    pub(crate) fn report(&self) -> Report<'_> {
        Report { rejected: &self.admission.rejected, docker: &self.docker }
    }

    fn is_read(&self) -> bool {
        matches!(self.phase, Phase::Discovering { .. } | Phase::Running)
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.phase = Phase::Reading;
        if !StateFile::Instances.open(true, cx) {
            self.restore(None, cx);
        }
    }

    /// Takes over what the previous agent has stored.
    fn restore(&mut self, file: Option<&[u8]>, cx: &mut Cx<'_>) {
        // Others may not have noticed the boot, and Docker may take seconds to answer.
        if cx.settings.dynamic.docker.is_some()
            && file.is_some_and(|file| Saved::is_of_another_boot(file, &cx.settings.process_env.boot))
        {
            cx.emit(Effect::WithdrawInstances);
        }
        let saved = file.and_then(|file| Saved::decode(file, &cx.settings.process_env.boot));
        self.phase = Phase::Discovering { until: cx.clock.now + DOCKER_START, has_saved: saved.is_some() };
        let Saved { registrations, containers, images, deadlines, has_left } = saved.unwrap_or_default();
        let parsed = registrations
            .into_iter()
            .filter_map(|(request, terms)| Registration::parse(request, terms, cx).ok());
        self.registrations = parsed.map(|one| (one.rule.endpoint.id.clone(), one)).collect();
        let grace = if has_left { Duration::ZERO } else { TTL_RESTART_GRACE };
        for (id, one) in &mut self.registrations {
            let stored = deadlines.get(id).filter(|_| cx.uptime_origin().is_some());
            one.restore(stored.copied().unwrap_or_default(), grace);
        }
        self.docker.configure(cx);
        self.docker.restore(containers, images, cx.clock.now);
        self.advance(cx);
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if !self.is_read() {
            return;
        }
        self.docker.on_tick(cx);
        if self.phase == Phase::Running {
            self.expire(cx);
        }
        self.advance(cx);
        let (ends, uptime) = (self.countdowns().map(|countdown| countdown.end), cx.uptime());
        let pause = ends.min().map(|end| end.saturating_sub(uptime).min(TTL_TICK));
        self.next_tick = pause
            .filter(|_| self.phase == Phase::Running)
            .map(|pause| (cx.clock.now + pause, uptime.saturating_add(pause)));
    }

    fn countdowns(&mut self) -> impl Iterator<Item = &mut Countdown> {
        self.registrations.values_mut().flat_map(Registration::countdowns)
    }

    /// Renewals may be waiting after a stall of the agent, so it does not count against any time limit.
    fn discount_stall(&mut self, cx: &Cx<'_>) {
        if let Some((_, due)) =
            self.next_tick.take_if(|(_, due)| cx.uptime().saturating_sub(*due) > TTL_STALL)
        {
            self.countdowns().for_each(|countdown| countdown.on_stall(cx.uptime().saturating_sub(due)));
            self.is_renewed = true;
        }
    }

    fn expire(&mut self, cx: &mut Cx<'_>) {
        self.registrations.retain(|id, one| {
            let lapse = one.on_tick(cx);
            self.is_dirty |= lapse.is_some();
            let Some(Lapse::Over(why)) = lapse else { return true };
            cx.log(Level::Warn, "agent", &format!("instance '{id}' {why}"));
            false
        });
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
            self.countdowns().for_each(|countdown| countdown.resume(cx.uptime()));
            self.expire(cx);
            self.admission = Admission::first(self.candidates(cx), cx);
            cx.emit(Effect::Discovered(self.admission.admitted.clone()));
            self.is_unsaved = true;
            for (client, change) in std::mem::take(&mut self.early) {
                self.on_request(client, change, cx);
            }
        }
        if std::mem::take(&mut self.is_dirty) | self.docker.take_changed() || self.admission.awaits_room() {
            self.adopt(self.admission.next(self.candidates(cx), cx), cx);
        }
        for removal in self.docker.removed.drain(..) {
            cx.emit(Effect::Removed(removal));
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
        (self.admission, self.is_unsaved) = (admission, true);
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
                self.is_renewed = true;
                self.store(cx);
                let version = if self.is_unconfirmed { StateFile::Instances.sync(cx) } else { None };
                self.is_unconfirmed = version.is_some();
                match version {
                    Some(version) => self.waiting.push((version, client)),
                    None => cx.respond(client, Response::Done(Ok(()))),
                }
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
            new.inherit(known, cx.uptime());
            if self.admission.admitted.contains(&new.rule)
                && (&known.request, &known.terms) == (&new.request, &new.terms)
            {
                *known = new;
                return Ok(());
            }
        }
        if self.registrations.is_empty() && StateFile::Instances.path(cx.settings).is_none() {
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
        if one.on_heartbeat(heartbeat, cx.uptime()) {
            self.adopt(self.admission.next(self.candidates(cx), cx), cx);
        }
        Ok(())
    }

    fn deregister(&mut self, id: &Text, cx: &mut Cx<'_>) -> Result<(), (RegisterError, String)> {
        if self.registrations.remove(&id.to_string()).is_some() {
            self.adopt(self.admission.next(self.candidates(cx), cx), cx);
            cx.emit(Effect::Removed(Removal::Registration(id.to_string())));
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

    /// Writes the file if it lacks a change.
    fn store(&mut self, cx: &mut Cx<'_>) {
        self.is_unconfirmed |= self.is_unsaved;
        if self.is_unsaved || self.is_renewed && self.next_write <= cx.clock.now {
            self.write(cx);
        }
    }

    fn write(&mut self, cx: &mut Cx<'_>) {
        if !self.is_read() {
            return;
        }
        (self.is_unsaved, self.is_renewed, self.next_write) = (false, false, cx.clock.now + TTL_STORE_PAUSE);
        if self.registrations.is_empty() && cx.settings.dynamic.docker.is_none() {
            return StateFile::Instances.remove(cx);
        }
        let registrations = self
            .registrations
            .values()
            .map(|one| (one.request.clone(), one.saved_terms(self.stops_for_good)))
            .collect();
        let timed = self.registrations.iter().filter(|_| cx.uptime_origin().is_some());
        let deadlines: BTreeMap<_, _> =
            timed.filter_map(|(id, one)| Some((id.clone(), one.deadlines()?))).collect();
        let saved = Saved {
            registrations,
            containers: self.docker.saved(),
            images: self.docker.saved_images(),
            has_left: self.stops_for_good && !deadlines.is_empty(),
            deadlines,
        };
        StateFile::Instances.write(saved.encode(&cx.settings.process_env.boot), cx);
    }

    fn on_file(&mut self, id: FileId, result: &Result<Option<FileContents>, &str>, cx: &mut Cx<'_>) {
        match StateFile::Instances.on_file(id, result, cx) {
            Some(Outcome::Read(file)) if self.phase == Phase::Reading => self.restore(file, cx),
            Some(Outcome::Written(written, result)) => {
                self.is_unconfirmed &= result.is_err() || StateFile::Instances.is_busy(cx);
                for (_, client) in self.waiting.extract_if(.., |(version, _)| *version <= written) {
                    let response = match &result {
                        Ok(()) => Response::Done(Ok(())),
                        Err(why) => Response::Unregistered(
                            RegisterError::NotStored,
                            format!(
                                "the change is in force, but a restart of the agent would undo it: {why}"
                            ),
                        ),
                    };
                    cx.respond(client, response);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;

//! One container: what its events and its last inspection add up to.
//!
//! A container that was stopped is gone, from the first signal on. One that has crashed keeps its instances, as unhealthy
//! ones, until it starts or is removed. Docker's state does not tell the two apart, so the events do, and the exit status
//! where they were missed.

use super::api::{Config, Details, Event};
use super::labels::{Labels, is_reachable, label_of};
use crate::config::entry::registration;
use crate::config::entry::registration_json::{from_json, to_json};
use crate::config::entry::service::{ReportedState, Source};
use crate::cx::request::RegisterError;
use crate::features::instances::admission::{Candidate, Rejection};
use crate::limits::{DOCKER_LISTING, DOCKER_STOPPING};
use crate::model::drain::fingerprint;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::net::IpAddr;
use villein_core::time::Instant;
use villein_rpc::internal::Register;

const SIGKILL: u8 = 9;
const SIGTERM: u8 = 15;

const SIGRTMIN: u8 = 34;
const SIGRTMAX: u8 = 64;

/// Linux's signals from 1 on. One such as `HUP`, for a reload, stops nothing unless it is the container's stop signal.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
                       TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// Why a running container is not announced, although nothing is wrong with it.
#[derive(Debug)]
pub(crate) enum Note {
    /// These labels come from its image.
    Inherited(Vec<String>),
    /// It has Traefik's labels and no published port, as is usual behind a Traefik on the same host.
    Unpublished,
}

/// A container whose inspection fails.
#[derive(Debug)]
pub(super) struct Unreadable {
    pub(super) retry: Instant,
    /// The error, once it has failed twice.
    why: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Container {
    /// [`Summary::signature`](super::api::Summary::signature) when it was last inspected; empty if that is due.
    pub(super) signature: String,
    pub(super) name: String,
    /// Time of its last start.
    run: String,
    /// Its instances, as of when it last ran.
    requests: Vec<Register>,
    state: ReportedState,
    has_crashed: bool,
    /// Why it is not announced.
    error: Option<String>,
    pub(super) note: Option<Note>,
    pub(super) unreadable: Option<Unreadable>,
    stop_signal: u8,
    /// Whether Docker has been told to stop this run.
    is_stopped: bool,
    /// Until when it is expected to exit, after a signal.
    pub(super) signaled_until: Option<Instant>,
    /// Whether no event of this run has been missed.
    pub(super) is_watched: bool,
}

/// A container in the state file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::features::instances) struct SavedContainer {
    name: String,
    run: String,
    instances: Vec<Value>,
    state: ReportedState,
    has_crashed: bool,
    is_stopped: bool,
}

impl Container {
    pub(super) fn restored(saved: SavedContainer, now: Instant) -> Container {
        let SavedContainer { name, run, instances, state, has_crashed, is_stopped } = saved;
        let requests = instances.iter().filter_map(|value| from_json(value).ok()).collect();
        let signaled_until = is_stopped.then(|| now + DOCKER_STOPPING);
        Container {
            name,
            run,
            requests,
            state,
            has_crashed,
            is_stopped,
            signaled_until,
            ..Container::default()
        }
    }

    pub(super) fn saved(&self) -> Option<SavedContainer> {
        let Container { name, run, state, has_crashed, is_stopped, .. } = self;
        (!self.requests.is_empty()).then(|| SavedContainer {
            name: name.clone(),
            run: run.clone(),
            instances: self.requests.iter().map(to_json).collect(),
            state: state.clone(),
            has_crashed: *has_crashed,
            is_stopped: *is_stopped,
        })
    }

    pub(super) fn on_event(&mut self, event: &Event, now: Instant) {
        self.signature.clear();
        match &*event.action {
            "start" => {
                // Its ports are not known yet, and the old ones may be another container's by now.
                self.requests.retain(|_| !self.is_stopped);
                (self.is_stopped, self.signaled_until, self.is_watched) = (false, None, true);
            }
            "stop" => self.is_stopped = true,
            "kill" => {
                let signal = signal_number(&event.actor.attributes.signal);
                if [SIGTERM, SIGKILL, self.stop_signal].contains(&signal) && signal > 0 {
                    // `docker kill` alone counts as a crash. A stop that ends with it has an event of its own.
                    self.is_stopped |= signal != SIGKILL;
                    self.signaled_until = Some(now + DOCKER_STOPPING);
                }
            }
            _ => {}
        }
    }

    /// Takes the name from the list, for messages about a container that has never been inspected.
    pub(super) fn learn_name(&mut self, names: &[String]) {
        if let Some(name) = names.first().filter(|_| self.name.is_empty()) {
            name.trim_start_matches('/').clone_into(&mut self.name);
        }
    }

    /// Notes that an inspection has failed. The first retry comes with the next round.
    pub(super) fn on_unreadable(&mut self, why: &str, now: Instant) {
        let why = self.unreadable.is_some().then(|| format!("Docker cannot inspect it: {why}"));
        self.unreadable =
            Some(Unreadable { retry: if why.is_some() { now + DOCKER_LISTING } else { now }, why });
        self.signature.clear();
    }

    /// Lets a container count again that has survived its signal.
    pub(super) fn on_survived(&mut self) {
        (self.is_stopped, self.signaled_until) = (false, None);
        self.signature.clear();
    }

    /// Takes the result of an inspection. `image` is the configuration of its image, unless that is trusted; `Err` if it
    /// cannot be known.
    pub(super) fn on_details(&mut self, details: &Details, image: Result<Option<&Config>, ()>, own: IpAddr) {
        let state = &details.state;
        if self.run != state.started_at && !self.run.is_empty() && !self.is_watched {
            (self.is_stopped, self.signaled_until) = (false, None);
        }
        self.has_crashed &= self.run == state.started_at;
        details.name.trim_start_matches('/').clone_into(&mut self.name);
        self.run.clone_from(&state.started_at);
        self.stop_signal = signal_number(&details.config.stop_signal);
        let (all, labels) =
            (Labels::of(&details.config, None), Labels::of(&details.config, image.unwrap_or_default()));
        let is_running = ["running", "paused"].contains(&&*state.status);
        let inherited: Vec<String> = all.beyond(&labels).into_iter().map(str::to_owned).collect();
        let is_local = labels.is_borrowed() && !is_reachable(details);
        self.note = match () {
            () if !is_running || !all.is_explicit() => None,
            () if !inherited.is_empty() => Some(Note::Inherited(inherited)),
            () => is_local.then_some(Note::Unpublished),
        };
        (self.error, self.unreadable) = (None, None);
        if !labels.take_part() || is_running && is_local {
            self.requests.clear();
        } else if is_running {
            self.has_crashed = false;
            self.state = running_state(details);
            let unknown = || {
                "its image was removed, so its own labels cannot be told from inherited ones: recreate it"
                    .to_owned()
            };
            let requests = image.map_err(|()| unknown()).and_then(|_| labels.instances(details, own));
            self.error = requests.as_ref().err().cloned();
            self.requests = requests.unwrap_or_default();
        } else {
            self.on_exited(details);
        }
    }

    fn on_exited(&mut self, Details { state, .. }: &Details) {
        self.signaled_until = None;
        let may_be_stopped =
            !self.is_watched && [128 + SIGTERM, 128 + SIGKILL].map(i64::from).contains(&state.exit_code);
        // `OOMKilled` is also set if another process in the container was the victim.
        let is_oom_killed = state.is_oom_killed && state.exit_code != 0;
        let has_failed = is_oom_killed || state.exit_code != 0 && !may_be_stopped;
        self.has_crashed |= state.status == "restarting" || state.status == "exited" && has_failed;
        self.has_crashed &= !self.is_stopped && state.status != "removing";
        let why = match state.exit_code {
            _ if is_oom_killed => "the container ran out of memory".to_owned(),
            status => format!("the container exited with status {status}"),
        };
        if !self.has_crashed {
            self.requests.clear();
        } else if self.requests.is_empty() {
            self.error = Some(format!("{why} before its port was known: see 'docker logs {}'", self.name));
        }
        self.state = ReportedState::Unhealthy(why);
    }

    /// Whether it is worth an inspection although it does not run.
    pub(super) fn matters(&self) -> bool {
        self.is_watched || !self.requests.is_empty() || self.error.is_some() || self.note.is_some()
    }

    pub(super) fn has_crashed(&self) -> bool {
        self.has_crashed
    }

    /// Its instances, on the host with the address `own`. `id` is what Docker calls it.
    pub(super) fn instances(&self, id: &str, own: IpAddr) -> Vec<Candidate> {
        let reject = |why| Rejection {
            subject: format!("container {}", self.name),
            error: RegisterError::Invalid,
            why,
        };
        let state = match self.signaled_until {
            Some(_) => ReportedState::Unhealthy("the container was killed".to_owned()),
            None => self.state.clone(),
        };
        let parse = |(index, request): (usize, &Register)| {
            // The labels of a container never change, so neither does the order of its instances.
            let identity = (fingerprint(id), index);
            let source = Source::Container { identity, run: self.run.clone(), state: state.clone() };
            let parsed = registration::parse(request, source, own);
            parsed
                .map(|(rule, _)| rule)
                .map_err(|error| reject(format!("{} {}", label_of(&error.key, request), error.reason)))
        };
        let unreadable = || self.unreadable.as_ref().filter(|_| self.requests.is_empty())?.why.clone();
        let all = self
            .requests
            .iter()
            .enumerate()
            .map(parse)
            .chain(self.error.clone().or_else(unreadable).map(reject).map(Err));
        all.filter(|_| !self.is_stopped).collect()
    }
}

fn running_state(Details { state, .. }: &Details) -> ReportedState {
    match (&*state.status, &*state.health.status) {
        ("paused", _) => ReportedState::Unhealthy("the container is paused".to_owned()),
        (_, "starting") => ReportedState::Starting,
        (_, "unhealthy") => ReportedState::Unhealthy("its HEALTHCHECK fails".to_owned()),
        _ => ReportedState::Running,
    }
}

/// The number of `15`, `TERM`, `SIGTERM` or `SIGRTMIN+3`; 0 if it is unknown.
fn signal_number(signal: &str) -> u8 {
    let name = signal.to_ascii_uppercase();
    let name = name.trim_start_matches("SIG");
    let from = |prefix, base: u8| match name.strip_prefix(prefix)? {
        "" => Some(base),
        offset => base.checked_add_signed(offset.parse().ok()?),
    };
    let named =
        SIGNALS.split_whitespace().zip(1..).find(|(known, _)| *known == name).map(|(_, number)| number);
    named.or(from("RTMIN", SIGRTMIN)).or(from("RTMAX", SIGRTMAX)).or(name.parse().ok()).unwrap_or(0)
}

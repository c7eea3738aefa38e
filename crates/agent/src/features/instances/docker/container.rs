//! One container: what its events and its last inspection add up to.
//!
//! A container that was stopped is gone, from the first signal on. One that has crashed keeps its instances, as unhealthy
//! ones, until it starts or is removed. Docker's state does not tell the two apart, so the events do, and the exit status
//! where they were missed. One that ends while Docker is away, or with it, counts as crashed.

use super::api::{Config, Details, Event, State};
use super::labels::{Labels, Lint, Plan, label_of};
use super::ports::Ports;
use super::traefik;
use crate::cx::Cx;
use crate::cx::request::RegisterError;
use crate::features::instances::admission::{Candidate, Rejection};
use crate::limits::{CRASH_LOOP, DOCKER_LISTING, DOCKER_STOPPING};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use villein_config::entry::registration;
use villein_config::entry::registration_json::{from_json, to_json};
use villein_config::entry::service::{ReportedState, Source};
use villein_core::time::Instant;
use villein_model::drain::fingerprint;
use villein_model::network::is_public;
use villein_model::service::is_name;
use villein_model::text::time::time;
use villein_rpc::instances::Register;

const SIGKILL: u8 = 9;
const SIGTERM: u8 = 15;

const SIGRTMIN: u8 = 34;
const SIGRTMAX: u8 = 64;

/// Linux's signals from 1 on. One such as `HUP`, for a reload, stops nothing unless it is the container's stop signal.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
                       TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// What the operator should know about a container, short of an error that rejects it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Note {
    /// These labels come from its image.
    Inherited(Vec<String>),
    /// It has another tool's labels and no published port, as is usual behind a proxy on the same host.
    Unpublished,
    /// The same, and it cannot publish one.
    SharesNetwork,
    Label(Lint),
    /// An announced port is open at this address.
    Public(SocketAddr),
    CrashLoop,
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
    /// So many of the last of them are further ports of the first.
    further_ports: usize,
    /// The addresses on which they are published, unless those may be public.
    bindings: Vec<SocketAddr>,
    /// The services that it retires when it is stopped.
    services: Vec<String>,
    /// Docker's count of its automatic restarts, and the times of the last few.
    restarts: Option<u64>,
    restarted_at: Vec<Instant>,
    /// Whether Docker removes it even after a crash.
    is_auto_removed: bool,
    /// Whether this run has ended without an error.
    has_succeeded: bool,
    /// Whether an event has said that it exited, and no inspection how.
    has_died: bool,
    /// Whether it has been inspected since Docker was last away.
    pub(super) is_verified: bool,
    state: ReportedState,
    has_crashed: bool,
    /// Whether Docker has gone away since it was last seen running.
    has_lost_docker: bool,
    /// Why it is not announced.
    error: Option<String>,
    notes: Vec<Note>,
    pub(super) unreadable: Option<Unreadable>,
    stop_signal: u8,
    /// The signals that it has got, each with its last time, until an inspection says which one stops it.
    signals: BTreeMap<u8, i64>,
    /// Whether an operator has sent this run any signal, such as one for a reload.
    pub(super) was_signaled: bool,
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
    #[serde(default)]
    further_ports: usize,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_lost_docker: bool,
    /// That of its daemon. Release 0.4 has only one.
    #[serde(default)]
    pub(super) socket: String,
}

impl Container {
    pub(super) fn restored(saved: SavedContainer, now: Instant) -> Container {
        let SavedContainer { name, run, instances, state, has_crashed, is_stopped, further_ports, .. } =
            saved;
        let requests: Vec<Register> = instances.iter().filter_map(|value| from_json(value).ok()).collect();
        let signaled_until = is_stopped.then(|| now + DOCKER_STOPPING);
        Container {
            name,
            run,
            services: if is_stopped { Vec::new() } else { names(&requests) },
            requests,
            further_ports,
            state,
            has_crashed,
            is_stopped,
            has_lost_docker: saved.has_lost_docker,
            signaled_until,
            ..Container::default()
        }
    }

    pub(super) fn saved(&self, socket: &str) -> Option<SavedContainer> {
        let Container { name, run, state, has_crashed, is_stopped, .. } = self;
        (!self.requests.is_empty()).then(|| SavedContainer {
            name: name.clone(),
            run: run.clone(),
            instances: self.requests.iter().map(to_json).collect(),
            state: state.clone(),
            has_crashed: *has_crashed,
            is_stopped: *is_stopped,
            further_ports: self.further_ports,
            has_lost_docker: self.has_lost_docker,
            socket: socket.to_owned(),
        })
    }

    /// Takes an event that may have been seen before, or be outdated by the next one. Only its signal counts.
    pub(super) fn on_past_event(&mut self, event: &Event) {
        self.signature.clear();
        match &*event.action {
            "start" => {
                self.signals.clear();
                self.was_signaled = false;
            }
            "kill" => {
                self.was_signaled = true;
                let signal = Some(signal_number(&event.actor.attributes.signal)).filter(|signal| *signal > 0);
                self.signals.extend(signal.map(|signal| (signal, event.unix_nanos)));
            }
            _ => {}
        }
    }

    pub(super) fn on_event(&mut self, event: &Event, is_podman: bool, now: Instant) {
        self.on_past_event(event);
        match &*event.action {
            "start" => {
                // Its ports are not known yet, and the old ones may be another container's by now.
                self.requests.retain(|_| !self.is_stopped);
                (self.is_stopped, self.signaled_until, self.is_watched) = (false, None, true);
            }
            "stop" => self.is_stopped = true,
            "die" => {
                // Podman has no event for a stop, and may remove the container before it can be inspected.
                let status = event.actor.attributes.exit_code.parse();
                self.has_succeeded = status == Ok(0) || is_podman && status == Ok(128 + SIGTERM);
                self.has_died = true;
            }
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

    /// Notes that events may be missed, such as the start of a run that has not had these signals.
    pub(super) fn on_unwatched(&mut self) {
        self.is_watched = false;
        self.signals.clear();
    }

    /// Notes that Docker does not answer. Returns whether that is news.
    pub(super) fn on_away(&mut self) -> bool {
        self.has_lost_docker |= !self.requests.is_empty() && !self.has_crashed;
        self.signature.clear();
        std::mem::take(&mut self.is_verified)
    }

    /// Takes its instances out of service until the next inspection.
    pub(super) fn on_docker_stopping(&mut self) {
        self.on_away();
        self.state = ReportedState::Unhealthy("Docker has stopped".to_owned());
    }

    pub(super) fn on_stopping(&mut self, now: Instant) {
        (self.is_stopped, self.signaled_until) = (true, Some(now + DOCKER_STOPPING));
    }

    /// Its services, once, if it has ended on purpose.
    pub(super) fn take_retired(&mut self, is_removed: bool) -> Vec<String> {
        let has_ended = self.has_succeeded && (is_removed || self.requests.is_empty());
        let is_removed_by_hand = is_removed && (!self.is_auto_removed || self.signaled_until.is_some());
        if self.is_stopped || has_ended || is_removed_by_hand {
            std::mem::take(&mut self.services)
        } else {
            Vec::new()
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
    pub(super) fn on_details(&mut self, details: &Details, image: Result<Option<&Config>, ()>, cx: &Cx<'_>) {
        let state = &details.state;
        if self.run != state.started_at && !self.run.is_empty() && !self.is_watched {
            (self.is_stopped, self.signaled_until) = (false, None);
        }
        self.has_crashed &= self.run == state.started_at;
        details.name.trim_start_matches('/').clone_into(&mut self.name);
        self.run.clone_from(&state.started_at);
        self.stop_signal = signal_number(&details.config.stop_signal);
        let is_stop = |signal: &u8| [SIGTERM, self.stop_signal].contains(signal) && *signal != SIGKILL;
        // An inspection can overtake the replay of past events, between the signal for an earlier run and the next start.
        let signals = std::mem::take(&mut self.signals);
        if signals.iter().any(|(signal, at)| is_stop(signal) && !state.began_after(*at)) && !self.is_stopped {
            self.on_stopping(cx.clock.now);
        }
        let (all, labels) =
            (Labels::of(&details.config, None), Labels::of(&details.config, image.unwrap_or_default()));
        let is_running = ["running", "paused"].contains(&&*state.status);
        let ports = Ports { container: details, own: cx.settings.node.addr.ip() };
        (self.error, self.unreadable, self.is_verified) = (None, None, true);
        self.has_died = false;
        self.is_auto_removed = details.host_config.is_auto_removed;
        self.notes = if is_running { notes(&all, &labels, &ports) } else { Vec::new() };
        if !labels.take_part() || is_running && labels.is_borrowed() && !ports.is_reachable() {
            return self.requests.clear();
        }
        self.count_restarts(details.restarts, cx.clock.now);
        if !is_running {
            return self.on_exited(details);
        }
        (self.has_crashed, self.has_succeeded, self.state) = (false, false, running_state(details));
        self.has_lost_docker = false;
        let unknown =
            "its image was removed, so its own labels cannot be told from inherited ones: recreate it";
        let plan = image
            .map_err(|()| unknown.to_owned())
            .and_then(|_| labels.plan(&ports).map_err(|error| error.why));
        self.error = plan.as_ref().err().cloned();
        let Plan { requests, further_ports, bindings, lints } = plan.unwrap_or_default();
        if !self.is_stopped {
            self.services = names(&requests);
        }
        (self.requests, self.further_ports, self.bindings) = (requests, further_ports, bindings);
        self.notes.extend(lints.into_iter().map(Note::Label));
    }

    fn count_restarts(&mut self, restarts: u64, now: Instant) {
        let new = self.restarts.replace(restarts).map_or(0, |known| restarts.saturating_sub(known));
        self.restarted_at.splice(..0, (0..new).take(CRASH_LOOP.0).map(|_| now));
        self.restarted_at.truncate(CRASH_LOOP.0);
    }

    /// `resolved` has the references with `@docker` that work.
    pub(super) fn notes(&self, resolved: &BTreeSet<String>, cx: &Cx<'_>) -> Vec<Note> {
        let mut notes = self.notes.clone();
        if !self.is_announced() {
            return notes;
        }
        notes.extend(
            self.requests.iter().flat_map(|one| traefik::unresolved(&one.tags, resolved)).map(Note::Label),
        );
        let is_looping =
            self.restarted_at.get(CRASH_LOOP.0 - 1).is_some_and(|at| cx.clock.now.since(*at) < CRASH_LOOP.1);
        notes.extend(is_looping.then_some(Note::CrashLoop));
        let public = |bound: &SocketAddr| {
            let covered = cx
                .settings
                .aliases
                .addresses
                .iter()
                .filter(|ip| bound.ip().is_unspecified() && ip.is_ipv4() == bound.is_ipv4());
            Some(Note::Public(SocketAddr::new(
                covered.copied().chain([bound.ip()]).find(|ip| is_public(*ip))?,
                bound.port(),
            )))
        };
        notes.extend(self.bindings.iter().filter(|_| !self.has_crashed).find_map(public));
        notes
    }

    pub(super) fn is_announced(&self) -> bool {
        !self.requests.is_empty() && !self.is_stopped
    }

    pub(super) fn requests(&self) -> &[Register] {
        &self.requests
    }

    fn on_exited(&mut self, Details { state, .. }: &Details) {
        self.signaled_until = None;
        let may_be_stopped = !self.is_watched && state.may_be_stopped() || state.is_stopped_by_user;
        // `OOMKilled` is also set if another process in the container was the victim.
        let is_oom_killed = state.is_oom_killed && state.exit_code != 0;
        // A daemon that stops signals its containers just as an operator would.
        let is_lost = self.has_lost_docker && !state.is_stopped_by_user;
        self.is_stopped &= !is_lost;
        let has_failed = is_lost || is_oom_killed || state.exit_code != 0 && !may_be_stopped;
        self.has_crashed |=
            state.status == "restarting" || ["exited", "stopped"].contains(&&*state.status) && has_failed;
        self.has_crashed &= !self.is_stopped && state.status != "removing";
        let why = match state.exit_code {
            _ if is_oom_killed => "the container ran out of memory".to_owned(),
            status if is_lost => format!("the container exited with status {status} while Docker was away"),
            status => format!("the container exited with status {status}"),
        };
        self.has_succeeded = !self.has_crashed && !has_failed;
        if !self.has_crashed {
            self.requests.clear();
        } else if self.requests.is_empty() {
            self.error = Some(format!("{why} before its port was known: see 'docker logs {}'", self.name));
        }
        self.state = ReportedState::Unhealthy(why);
    }

    /// Whether it is worth an inspection although it does not run.
    pub(super) fn matters(&self) -> bool {
        self.is_watched || !self.requests.is_empty() || self.error.is_some() || !self.notes.is_empty()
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
            None if self.has_died && (self.unreadable.is_some() || !self.is_verified) => {
                ReportedState::Unhealthy("the container has exited".to_owned())
            }
            None => self.state.clone(),
        };
        let (mut first, own_services) = (None, self.requests.len().saturating_sub(self.further_ports));
        let parse = |(index, request): (usize, &Register)| {
            // The labels of a container never change, so neither does the order of its instances.
            let identity = (fingerprint(id), index);
            let (main, is_verified) = (first.clone().filter(|_| index >= own_services), self.is_verified);
            let source = Source::Container {
                identity,
                run: self.run.clone(),
                state: state.clone(),
                is_verified,
                main,
            };
            let parsed = registration::parse(request, source, own);
            if index == 0 && self.further_ports > 0 {
                first = parsed.as_ref().ok().map(|(rule, _)| Box::new(rule.endpoint.clone()));
            }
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

impl State {
    /// Whether this run is known to have begun after an event at this time, which is 0 if the daemon names none.
    fn began_after(&self, unix_nanos: i64) -> bool {
        const SECOND: i64 = 1_000_000_000;
        // Times in UTC sort like their texts, also if a fraction lacks its last zeros.
        let event = format!("{}.{:09}", time(unix_nanos / SECOND).trim_end_matches('Z'), unix_nanos % SECOND);
        unix_nanos > 0 && self.started_at.strip_suffix('Z').is_some_and(|start| *start > *event)
    }

    /// Whether it has the exit status of a stop.
    pub(super) fn may_be_stopped(&self) -> bool {
        [128 + SIGTERM, 128 + SIGKILL].map(i64::from).contains(&self.exit_code)
    }
}

fn names(requests: &[Register]) -> Vec<String> {
    requests.iter().filter(|one| is_name(&one.name)).map(|one| one.name.to_string()).collect()
}

/// Why a running container may be meant to be announced and is not. `all` has the labels of its image too.
fn notes(all: &Labels<'_>, labels: &Labels<'_>, ports: &Ports<'_>) -> Vec<Note> {
    let inherited: Vec<String> = all.beyond(labels).into_iter().map(str::to_owned).collect();
    let note = match () {
        () if all.is_explicit() && !inherited.is_empty() => Some(Note::Inherited(inherited)),
        () if !labels.is_meant(ports) || !labels.is_borrowed() || ports.is_reachable() => None,
        () if ports.is_shared() => Some(Note::SharesNetwork),
        () => Some(Note::Unpublished),
    };
    note.into_iter().chain(labels.unused().map(Note::Label)).collect()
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

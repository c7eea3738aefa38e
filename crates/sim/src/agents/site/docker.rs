//! Docker on each host: its containers, and its API as far as the agent uses it.
//!
//! Two containers start with each boot. Each start has a new port, so a port names one run of one container.

use super::{Event, SiteWorld};
use crate::agents::plan::{APP, SLOTS};
use crate::agents::planted::Fault;
use crate::agents::world::Message;
use crate::network::HostId;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, FileContents};

#[derive(Default)]
pub(in crate::agents) struct Docker {
    /// By their names.
    pub(in crate::agents) containers: BTreeMap<&'static str, Container>,
    pub(in crate::agents) down_until: Instant,
    /// The run of the agent that reads events, and the number of its request.
    stream: Option<(u64, u64)>,
    /// The events since the daemon has started, which a new stream can ask for.
    log: Vec<Value>,
    last_port: u16,
    /// Number of the containers of each name that were removed. It is part of the ID.
    removals: BTreeMap<&'static str, u32>,
    /// When the process at each port has ended.
    pub(in crate::agents) ended: BTreeMap<u16, Instant>,
    /// Time for which it hangs after the next boot, and the end of the last such time.
    pub(super) boot_time: Duration,
    pub(in crate::agents) hangs_until: Instant,
    /// The requests that wait meanwhile.
    pub(super) waiting: BTreeMap<u64, String>,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::agents) struct Container {
    pub(in crate::agents) port: u16,
    pub(in crate::agents) state: State,
    uses_capitals: bool,
    /// Time at which it got that state.
    pub(in crate::agents) since: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agents) enum State {
    Running,
    /// It has had its signal, and still serves.
    Stopping,
    Crashed,
}

pub(in crate::agents) fn container_name(slot: u8) -> &'static str {
    ["c0", "c1", "c2"][usize::from(slot)]
}

impl Docker {
    pub(super) fn boot(&mut self, now: Instant) {
        if !self.boot_time.is_zero() {
            self.hangs_until = now + std::mem::take(&mut self.boot_time);
            self.down_until = self.down_until.max(self.hangs_until);
        }
        for slot in 0..2 {
            self.run(slot, false, now);
        }
    }

    /// Ends all containers. The one that does not start with a boot is removed.
    pub(super) fn power_off(&mut self, now: Instant) {
        self.log.clear();
        self.remove(container_name(SLOTS - 1), now);
        for container in std::mem::take(&mut self.containers).into_values() {
            self.ended.entry(container.port).or_insert(now);
        }
    }

    /// ID of the present or the next container of this name.
    fn id(&self, name: &str) -> String {
        format!("{name}e{}", self.generation(name))
    }

    pub(in crate::agents) fn generation(&self, name: &str) -> u32 {
        self.removals.get(name).copied().unwrap_or(0)
    }

    fn remove(&mut self, name: &'static str, now: Instant) {
        if let Some(container) = self.containers.remove(name) {
            self.ended.entry(container.port).or_insert(now);
            *self.removals.entry(name).or_default() += 1;
        }
    }

    fn run(&mut self, slot: u8, uses_capitals: bool, now: Instant) {
        self.last_port += 1;
        let container =
            Container { port: 32_000 + self.last_port, state: State::Running, uses_capitals, since: now };
        if let Some(old) = self.containers.insert(container_name(slot), container) {
            self.ended.entry(old.port).or_insert(now);
        }
    }

    /// The body of the response for a path; `None` if there is no such object.
    fn get(&self, path: &str) -> Option<Value> {
        let status =
            |container: &Container| if container.state == State::Crashed { "exited" } else { "running" };
        if path.starts_with("/containers/json") {
            let summary = |(name, container): (&&str, &Container)| json!({"Id": self.id(name), "ImageID": "image", "State": status(container), "Ports": [{"PublicPort": container.port}]});
            return Some(self.containers.iter().map(summary).collect());
        }
        let Some(id) = path.strip_prefix("/containers/") else { return Some(json!({"Config": {}})) };
        let (name, container) =
            self.containers.iter().find(|(name, _)| self.id(name) == id.trim_end_matches("/json"))?;
        let service = if container.uses_capitals { APP.to_uppercase() } else { APP.to_owned() };
        let has_crashed = container.state == State::Crashed;
        let ports = json!({"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": container.port.to_string()}]});
        Some(json!({
            "Name": format!("/{name}"), "Image": "image", "Config": {"Labels": {"villein.service": service}},
            "State": {"Status": status(container), "ExitCode": u8::from(has_crashed), "StartedAt": container.port.to_string()},
            "NetworkSettings": {"Ports": (!has_crashed).then_some(ports)},
        }))
    }
}

impl SiteWorld<'_> {
    pub(super) fn run_container(&mut self, id: HostId, slot: u8) {
        let name = container_name(slot);
        if self.hosts[id.index()].docker.containers.get(name).is_some_and(|old| old.state != State::Crashed) {
            self.emit(id, name, &["kill", "die", "stop"]);
        }
        let host = &mut *self.hosts[id.index()];
        host.docker.run(slot, host.uses_capitals, self.now);
        self.emit(id, name, &["start"]);
    }

    pub(in crate::agents) fn restart_crashed(&mut self, id: HostId) {
        for slot in 0..SLOTS {
            let container = self.hosts[id.index()].docker.containers.get(container_name(slot));
            if container.is_some_and(|container| container.state == State::Crashed) {
                self.run_container(id, slot);
            }
        }
    }

    pub(super) fn stop_container(&mut self, id: HostId, slot: u8, time: Duration) {
        let (name, now) = (container_name(slot), self.now);
        let Some(container) = self.hosts[id.index()].docker.containers.get_mut(name) else { return };
        let port = container.port;
        if container.state == State::Running {
            (container.state, container.since) = (State::Stopping, now);
            self.emit(id, name, &["kill"]);
        }
        self.plan(time, Event::ContainerExits(id, slot, port));
    }

    /// Removes a container, unless it has been started again.
    pub(super) fn remove_container(&mut self, id: HostId, slot: u8, port: u16) {
        let (name, containers) = (container_name(slot), &self.hosts[id.index()].docker.containers);
        if containers.get(name).is_some_and(|container| container.port == port) {
            self.emit(id, name, &["die", "stop", "destroy"]);
            self.hosts[id.index()].docker.remove(name, self.now);
        }
    }

    pub(super) fn crash_container(&mut self, id: HostId, slot: u8) {
        let (name, now) = (container_name(slot), self.now);
        let container = self.hosts[id.index()].docker.containers.get_mut(name);
        if let Some(container) = container.filter(|container| container.state == State::Running) {
            (container.state, container.since) = (State::Crashed, now);
            let port = container.port;
            self.hosts[id.index()].docker.ended.insert(port, now);
            self.emit(id, name, &["die"]);
        }
    }

    pub(super) fn interrupt_docker(&mut self, id: HostId, time: Duration) {
        let host = &mut self.hosts[id.index()];
        host.docker.down_until = host.docker.down_until.max(self.now + time);
        host.docker.log.clear();
        if let Some((_, request)) = host.docker.stream.take().filter(|(run, _)| *run == host.run.number) {
            self.post(id, Duration::ZERO, Input::UnixEnd { id: request, error: None });
        }
    }

    fn emit(&mut self, id: HostId, name: &str, actions: &[&str]) {
        let (time, is_lost) = (self.clock(id).unix_seconds, self.has(Fault::LostDockerEvents));
        if is_lost || self.now < self.hosts[id.index()].docker.down_until {
            return;
        }
        for action in actions {
            let host = &mut self.hosts[id.index()];
            let actor = json!({"ID": host.docker.id(name), "Attributes": {"signal": "15"}});
            let event = json!({"Action": action, "Actor": actor, "time": time});
            let line = format!("{event}\n");
            host.docker.log.push(event);
            if let Some((_, request)) = host.docker.stream.filter(|(run, _)| *run == host.run.number) {
                self.post(id, Duration::ZERO, data(request, line));
            }
        }
    }

    /// Answers a request. A body describes the moment of the request, and arrives later than events that follow it.
    pub(super) fn on_docker_request(&mut self, id: HostId, number: u64, request: &str) {
        let (path, delay) = (request.split(' ').nth(1).unwrap_or_default(), self.quick());
        let host = &mut self.hosts[id.index()];
        let mut error = None;
        if self.now < host.docker.hangs_until {
            host.docker.waiting.insert(number, request.to_owned());
            let rest = host.docker.hangs_until.since(self.now);
            return self.plan(rest, Event::DockerWakes(id));
        } else if self.now < host.docker.down_until {
            error = Some("connection refused".to_owned());
        } else if path.starts_with("/events") {
            host.docker.stream = Some((host.run.number, number));
            let since = path.split_once("&since=").and_then(|(_, since)| since.parse().ok());
            let past =
                host.docker.log.iter().skip_while(|event| since.is_none() || event["time"].as_i64() < since);
            let response =
                past.fold("HTTP/1.0 200 OK\r\n\r\n".to_owned(), |text, event| format!("{text}{event}\n"));
            return self.post(id, Duration::ZERO, data(number, response));
        } else {
            let response = match host.docker.get(path) {
                Some(body) => format!("HTTP/1.0 200 OK\r\n\r\n{body}"),
                None => "HTTP/1.0 404 Not Found\r\n\r\n".to_owned(),
            };
            self.post(id, delay, data(number, response));
        }
        self.post(id, delay, Input::UnixEnd { id: number, error: error.map(Into::into) });
    }

    pub(super) fn wake_docker(&mut self, id: HostId) {
        for (number, request) in std::mem::take(&mut self.hosts[id.index()].docker.waiting) {
            self.on_docker_request(id, number, &request);
        }
    }

    pub(super) fn probe_container(&mut self, id: HostId, child: ChildId, addr: SocketAddr) {
        let mut containers = self.hosts[id.index()].docker.containers.values();
        let is_up =
            containers.any(|container| container.port == addr.port() && container.state != State::Crashed);
        let delay = self.quick();
        self.post(id, delay, Message::Exited(child, ChildStatus::Exited((!is_up).into()), Vec::new()));
    }
}

fn data(request: u64, text: String) -> Message {
    Input::UnixData { id: request, bytes: FileContents(text.into_bytes()) }.into()
}

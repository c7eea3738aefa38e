//! The frontend: the load balancer behind the floating address, on each host of the duty.
//!
//! It loads its generated file, rejects it, or ignores the signal. It answers `loaded` and the site checks from what it runs.

use super::{Event, SiteHost, SiteWorld};
use crate::agents::plan::{Scope, Service, Template, host_named};
use crate::agents::planted::Fault;
use crate::agents::world::Message;
use crate::network::{HostId, Transport};
use serde_json::{Value, json};
use std::net::IpAddr;
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::io::probe::UrlProbe;
use villein_model::io::{ChildId, ChildStatus, ProbeErrorKind};

pub(in crate::agents) const FRONTEND_FILE: &str = "/etc/frontend/site.cfg";
pub(super) const FRONTEND_TEMPLATE: &str = "/etc/villein/frontend.j2";

/// Command lines.
pub(super) const CHECK_FRONTEND: &str = "check-frontend";
pub(super) const RELOAD_FRONTEND: &str = "reload-frontend";
pub(super) const ASK_FRONTEND: &str = "ask-frontend";

/// The address of the site, which is the first one of the duty.
const FLOATING: &str = "203.0.113.10";

/// The port on which a frontend shows its revision.
const STATUS_PORT: u16 = 8404;

#[derive(Default)]
pub(in crate::agents) struct Frontend {
    /// `None` while the program does not run.
    pub(in crate::agents) running: Option<Configuration>,
    deaf_until: Instant,
    /// Until then nothing starts it.
    crashed_until: Instant,
}

/// The contents of its file.
#[derive(Clone, Debug)]
pub(in crate::agents) struct Configuration {
    revision: String,
    pub(in crate::agents) edition: u64,
    pub(in crate::agents) template: Template,
    pub(in crate::agents) servers: Vec<HostId>,
}

/// What a client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agents) enum Answer {
    Served,
    Unavailable,
    Expired,
    Refused,
    Timeout,
}

impl Configuration {
    fn parse(text: &str) -> Option<Configuration> {
        let mut lines = text.lines();
        let revision = lines.next()?.to_owned();
        let (edition, name) = lines.next()?.strip_prefix("edition ")?.split_once(' ')?;
        let template = Template::ALL.into_iter().find(|template| format!("{template:?}") == name)?;
        let servers = lines.filter_map(|line| line.strip_prefix("server ")).map(host_named).collect();
        Some(Configuration { revision, edition: edition.parse().ok()?, template, servers })
    }

    fn is_loadable(&self) -> bool {
        !matches!(self.template, Template::FailsCheck | Template::Unloadable)
    }
}

impl Frontend {
    pub(in crate::agents) fn edition(&self) -> Option<u64> {
        Some(self.running.as_ref()?.edition)
    }
}

/// The entry of `files`. The hosts have both kinds of `loaded`.
pub(super) fn file_entry(host: HostId) -> Value {
    let url = format!("http://127.0.0.1:{STATUS_PORT}/");
    json!({
        "path": FRONTEND_FILE, "template": FRONTEND_TEMPLATE, "at_least": 0, "check": format!("{CHECK_FRONTEND} {{}}"),
        "reload": RELOAD_FRONTEND, "loaded": if host.0 == 1 { ASK_FRONTEND } else { &url },
    })
}

pub(super) fn site_check() -> Value {
    json!({"name": "www", "check": format!("https://{FLOATING}/"), "duty": super::machine::DUTY})
}

impl SiteHost {
    pub(in crate::agents) fn frontend_file(&self) -> Option<Configuration> {
        Configuration::parse(str::from_utf8(self.files.get(FRONTEND_FILE)?).ok()?)
    }

    /// Whether the draft that this command line names passes.
    pub(super) fn passes_frontend_check(&self, command: &str) -> bool {
        let path = command[CHECK_FRONTEND.len()..].trim_matches([' ', '\'']);
        Configuration::parse(&self.file(path)).is_some_and(|draft| draft.template != Template::FailsCheck)
    }
}

impl SiteWorld<'_> {
    pub(super) fn deafen_frontend(&mut self, id: HostId, time: Duration) {
        let frontend = &mut self.hosts[id.index()].frontend;
        frontend.deaf_until = frontend.deaf_until.max(self.now + time);
    }

    pub(super) fn crash_frontend(&mut self, id: HostId, time: Duration) {
        let frontend = &mut self.hosts[id.index()].frontend;
        frontend.running = None;
        frontend.crashed_until = frontend.crashed_until.max(self.now + time);
        self.plan(time, Event::StartFrontend(id));
    }

    pub(super) fn start_frontend(&mut self, id: HostId) {
        let host = &self.hosts[id.index()];
        if self.env.plan.has_frontend(id) && host.has_power && host.frontend.running.is_none() {
            self.reload_frontend(id);
        }
    }

    /// Reloads the frontend, or starts it, and returns whether the command succeeds. Only that of the first host reports a file
    /// that cannot be loaded.
    pub(super) fn reload_frontend(&mut self, id: HostId) -> bool {
        let (now, host) = (self.now, &mut self.hosts[id.index()]);
        let frontend = &host.frontend;
        if now < frontend.crashed_until || now < frontend.deaf_until && frontend.running.is_some() {
            return true;
        }

        let Some(file) = host.frontend_file().filter(Configuration::is_loadable) else { return id.0 > 0 };
        self.trace(id, format_args!("the frontend loaded {file:?}"));
        self.hosts[id.index()].frontend.running = Some(file);
        true
    }

    /// The answer to `loaded`; `None` if the program does not run.
    pub(super) fn frontend_revision(&self, id: HostId) -> Option<String> {
        let host = &self.hosts[id.index()];
        let running = host.frontend.running.as_ref()?;
        let on_disk = host.frontend_file().filter(|_| self.has(Fault::UnconfirmedRevision));
        Some(on_disk.map_or_else(|| running.revision.clone(), |file| file.revision))
    }

    /// The host at which a client's requests for the site arrive.
    pub(in crate::agents) fn address_holder(&self) -> Option<HostId> {
        self.hosts.iter().find(|host| host.work.kernel.floating(self.now) > 0).map(|host| host.id)
    }

    pub(super) fn reaches_over_tcp(&self, from: HostId, to: HostId) -> bool {
        let is_open = |from, to| self.network.is_open(self.now, from, to, Transport::Tcp);
        self.hosts[to.index()].has_power && (from == to || is_open(from, to) && is_open(to, from))
    }

    /// What a client on one host gets from the frontend of another.
    pub(in crate::agents) fn request_site(&self, client: HostId, server: Option<HostId>) -> Answer {
        let Some(server) = server.filter(|server| self.reaches_over_tcp(client, *server)) else {
            return Answer::Timeout;
        };
        let host = &self.hosts[server.index()];
        let Some(running) = &host.frontend.running else { return Answer::Refused };

        let works = |backend: &HostId| {
            let is_up =
                self.hosts[backend.index()].down_since(Scope::Service(Service::Web), self.now).is_none();
            is_up && self.reaches_over_tcp(server, *backend)
        };
        if host.certificate.on_disk.not_after < self.clock(client).unix_seconds {
            Answer::Expired
        } else if running.template != Template::BreaksSite && running.servers.iter().any(works) {
            Answer::Served
        } else {
            Answer::Unavailable
        }
    }

    /// Answers a site check, or the question for the revision.
    pub(super) fn probe_url(&mut self, id: HostId, child: ChildId, probe: &UrlProbe) {
        let answered = |text: &str| Message::Exited(child, ChildStatus::Exited(0), text.into());
        let failed = |kind, text: &str| Message::Exited(child, ChildStatus::ProbeFailed(kind), text.into());
        let delay = self.quick();
        if probe.port == STATUS_PORT {
            let answer = match self.frontend_revision(id) {
                Some(revision) => answered(&format!("HTTP/1.1 200 OK\n{revision}")),
                None => failed(ProbeErrorKind::Refused, "connection refused"),
            };
            return self.post(id, delay, answer);
        }

        let ip: Option<IpAddr> = probe.hosts[0].parse().ok();
        let server = if probe.hosts[0] == FLOATING {
            self.address_holder()
        } else {
            self.hosts.iter().find(|host| Some(host.addr.ip()) == ip).map(|host| host.id)
        };
        let answer = self.request_site(id, server);
        if probe.hosts[0] != FLOATING && server == Some(id) {
            self.note_own_answer(id, answer);
        }

        if let (Some(server), Answer::Served | Answer::Unavailable | Answer::Expired) = (server, answer) {
            let validity = self.hosts[server.index()].certificate.on_disk;
            self.post(id, Duration::ZERO, Input::ProbeCertificate { id: child, validity });
        }
        match answer {
            Answer::Served => self.post(id, delay, answered("HTTP/1.1 200 OK")),
            Answer::Unavailable => self.post(id, delay, answered("HTTP/1.1 503 Service Unavailable")),
            Answer::Expired => {
                self.post(id, delay, failed(ProbeErrorKind::Tls, "the certificate has expired"));
            }
            Answer::Refused => self.post(id, delay, failed(ProbeErrorKind::Refused, "connection refused")),
            Answer::Timeout => self.post(id, probe.longest, failed(ProbeErrorKind::TimedOut, "timed out")),
        }
    }

    fn note_own_answer(&mut self, id: HostId, answer: Answer) {
        let host = &mut *self.hosts[id.index()];
        if let Some(command) = &mut host.editions.command
            && host.frontend.edition() != Some(command.edition.number)
        {
            *command.had_served.get_or_insert(true) &= answer == Answer::Served;
        }
    }
}

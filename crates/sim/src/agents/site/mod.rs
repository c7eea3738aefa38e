//! A site: the environment of the random worlds, with services, load balancers, handlers and an operator.
//!
//! It performs what agents and [operations](super::plan::Operation) do, and records the results in the [`Truth`]. It judges
//! nothing.

mod applications;
mod backends;
mod certificates;
pub(super) mod children;
pub(super) mod clients;
pub(super) mod consumers;
pub(super) mod damage;
mod deploy;
pub(super) mod docker;
pub(super) mod editions;
pub(super) mod floating;
pub(super) mod frontend;
mod guards;
pub(super) mod inspections;
pub(super) mod jobs;
pub(super) mod keys;
pub(super) mod listeners;
pub(super) mod machine;
pub(super) mod mirror;
pub(super) mod notifications;
mod operations;
mod partial;
mod readers;
pub(super) mod secrets;
pub(super) mod twins;

use self::children::ChildKey;
use self::clients::Client;
use self::deploy::Deployment;
use self::guards::GuardId;
use self::machine::Machine;
use super::plan::{FIRST_STEP, Plan, Step, Store, name, time};
use super::planted::Fault;
use super::run::Coverage;
use super::truth::Truth;
use super::usage::Usage;
use super::world::{Environment, Host, Message, World};
use crate::host::addr;
use crate::network::HostId;
use crate::say;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use villein_agent::Agent;
use villein_agent::api::consul::CONSUL_CONN;
use villein_agent::io::{Action, Input};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_guard as guard;
use villein_model::io::{self, Conn, FileOp, KeepOp, ProcessEnv, Socket};

pub(super) type SiteWorld<'a> = World<Site<'a>>;
pub(super) type SiteHost = Host<Machine>;

pub(super) struct Site<'a> {
    pub(super) plan: &'a Plan,
    pub(super) truth: Truth,
    /// Hosts whose agent has exited although nothing asked it to, with the exit status.
    pub(super) crashes: Vec<(HostId, u8)>,
    pub(super) coverage: Coverage,
    /// The `exec` that runs.
    pub(super) deployment: Option<Deployment>,
    /// Time of the last operation.
    pub(super) operated_at: Instant,
    /// Whether the clients of keys run. They stop before anything that may take writes back.
    pub(super) uses_keys: bool,
    /// The acknowledged value of the key in the generated files.
    pub(super) setting: Option<String>,
    /// Set at rest, when the command of the job exits at once with this status.
    pub(super) job_status: Option<u8>,
    secret_clients: secrets::SecretClients,
    /// The connections of the commands that change mirrored keys.
    mirror_calls: Vec<u64>,
    pub(super) inspections: Vec<inspections::Inspection>,
    pub(super) backend_probes: backends::BackendProbes,
    /// The settings and the RPC commands that its agents have got; `None` unless a test asks for them.
    pub(super) usage: Option<Usage>,
    /// Commands that wait for an agent, by the number of their connection.
    clients: BTreeMap<u64, Client>,
    /// The bodies or the errors with which plain requests have ended, by the same number.
    pub(super) replies: BTreeMap<u64, Result<Vec<u8>, Text>>,
    last_number: u64,
    is_traced: bool,
}

pub(super) enum Event {
    Step(Step),
    Start(HostId),
    /// The operator runs `villein init`.
    Init,
    ChildEnds(HostId, ChildKey),
    /// The watcher of `/v1/events` connects to the run with this number.
    Watch(HostId, u64),
    /// The client of the Consul API with this index sends a request to that run.
    Read(HostId, u64, usize),
    /// An agent that did not answer at the last step works on a generated file.
    FileTouched(HostId),
    /// Something for a guard.
    Guard(GuardId, guard::GuardInput),
    /// A floating address may have expired.
    AddressExpires(HostId),
    /// The service manager starts a frontend that has crashed.
    StartFrontend(HostId),
    /// The host gets its carrier back.
    PlugIn(HostId),
    /// A guard looks for an agent.
    GuardSeeks(GuardId),
    /// The deadline of the `exec` on this connection.
    ExecTick(u64),
    /// The container in this slot has stopped, if it still has this port.
    ContainerExits(HostId, u8, u16),
    /// Docker answers the requests that have waited for it.
    DockerWakes(HostId),
    /// The application in this slot renews its instance, if it is still the process with this number.
    Renew(HostId, u8, u64),
    /// A host that is busy until then has to wait for the CPU.
    Starve(HostId, Instant),
    /// The operator of an isolated host removes all others.
    ForceLeave(HostId),
    /// A client that has never read closes its connection to the run with this number.
    HangUp(HostId, u64, Conn),
}

impl Environment for Site<'_> {
    type Host = Machine;
    type Event = Event;

    const CHANGES_AGENTS: bool = false;

    fn on_event(world: &mut World<Self>, event: Event) {
        match event {
            Event::Step(step) => world.operate(step),
            Event::Start(host) => world.start(host),
            Event::Init => _ = world.change_voters("init", None),
            Event::ChildEnds(host, child) => world.finish_child(host, child),
            Event::Watch(host, run) => world.watch(host, run),
            Event::Read(host, run, at) => world.read(host, run, at),
            Event::FileTouched(host) => world.sample_readiness(host),
            Event::Guard(guard, input) => world.on_guard_event(guard, input),
            Event::GuardSeeks(guard) => world.connect_guard(guard),
            Event::AddressExpires(host) => world.expire_addresses(host),
            Event::StartFrontend(host) => world.start_frontend(host),
            Event::PlugIn(host) => world.set_carrier(host, true),
            Event::ExecTick(conn) => world.on_exec_tick(conn),
            Event::ContainerExits(host, slot, port) => world.remove_container(host, slot, port),
            Event::DockerWakes(host) => world.wake_docker(host),
            Event::Renew(host, slot, number) => world.renew(host, slot, number),
            Event::Starve(host, until) => world.starve(host, until),
            Event::ForceLeave(host) => world.force_leave_failed(host),
            Event::HangUp(host, run, conn) => world.hang_up_stalled(host, run, conn),
        }
    }

    fn admits(world: &mut World<Self>, host: HostId, message: &Message) -> bool {
        if let Message::Datagram(from, _) = message
            && let Some(from) = world.host_at(*from)
        {
            let run = world.hosts[from.index()].run.number;
            world.hosts[host.index()].history.on_packet(from, run, world.now);
        }
        if let (Some(usage), Message::Data(Conn::Rpc(_), bytes)) = (&mut world.env.usage, message) {
            usage.on_request(bytes);
        }
        !world.swallows(message)
    }

    fn perform(world: &mut World<Self>, host: HostId, action: Action<'_>) {
        if world.env.plan.features.has_secrets && !world.env.plan.holds_keys(host) {
            world.look_for_secrets(host, action);
        }
        match action {
            Action::ListListeners { id, ports } => world.list_listeners(host, id, ports),
            Action::ProbeAccepts { id, addr, .. } => world.probe_container(host, id, addr),
            Action::UnixRequest { id, request, .. } => world.on_docker_request(host, id, request),
            Action::UnixClose(id) => drop(world.hosts[host.index()].docker.waiting.remove(&id)),
            Action::Probe { id, probe } => world.connect_to_backend(host, id, probe),
            Action::ProbeUrl { id, probe } => world.probe_url(host, id, probe),
            Action::Conn { conn: Conn::Http(conn), op } if conn & consumers::SINGLE_REQUEST != 0 => {
                world.on_single_response(host, conn, op);
            }
            Action::Conn { conn: Conn::Http(conn), .. } if conn & partial::STALLED_CLIENT != 0 => {}
            Action::Conn { conn: Conn::Http(conn), op } if conn & twins::TWIN_CLIENT != 0 => {
                world.on_twin_response(host, conn, op);
            }
            Action::Conn { conn: Conn::Http(conn), op } if conn & keys::KEY_CLIENT != 0 => {
                world.on_key_response(host, conn, op);
            }
            Action::File { id, path, op: FileOp::Replace { old: Some(_), .. } }
                if world.has(Fault::UnwatchedKey) && path == keys::SETTING_FILE =>
            {
                world.post(host, Duration::ZERO, Input::File { id, result: Ok(None) });
            }
            Action::Conn { conn: Conn::Rpc(conn), op } => world.on_client(host, conn, op),
            Action::Conn { conn: Conn::Http(conn), op } if conn & CONSUL_CONN != 0 => {
                world.on_reader(host, conn, op);
            }
            Action::Conn { conn: Conn::Http(conn), op } => world.on_watcher(host, conn, op),
            Action::Send { socket: Socket::Dns, bytes, .. } => {
                world.hosts[host.index()].dns_answer = bytes.to_vec();
            }
            Action::Resolve { id, host: ip, port, .. } => {
                let found = SocketAddr::new(ip.parse().expect("the configuration has only addresses"), port);
                let delay = world.quick();
                world.post(host, delay, Input::Resolved { id, result: Ok(vec![found].into()) });
            }
            Action::File { path, .. }
                if path.starts_with("/etc/lb") && world.hosts[host.index()].answers.http.is_none() =>
            {
                world.perform(host, action);
                world.plan(Duration::ZERO, Event::FileTouched(host));
            }
            Action::Spawn { id, spawn } => world.spawn(host, id, spawn),
            Action::Run { id, program } => world.run_program(host, id, program),
            Action::Adopt { id, process } => world.adopt(host, id, process),
            Action::Kill { id, .. } => world.kill_child(host, id),
            Action::Keep(KeepOp::Replace(_)) => {
                world.perform(host, action);
                world.record_running_handlers(host);
            }
            Action::Print(bytes) | Action::PrintError(bytes) => {
                for line in String::from_utf8_lossy(bytes).lines().filter(|_| world.env.is_traced) {
                    world.trace(host, line.find('[').map_or(line, |level| &line[level..]));
                }
            }
            Action::Exit(status) => {
                world.perform(host, action);
                world.on_exit(host, status);
            }
            _ => world.perform_for_settings(host, action),
        }
    }
}

impl<'a> SiteWorld<'a> {
    /// Creates a world whose hosts are about to boot.
    pub(super) fn of(plan: &'a Plan, is_traced: bool) -> SiteWorld<'a> {
        let mut world = SiteWorld::without_boots(plan, is_traced);
        for id in (0..plan.roles.len() as u32).map(HostId) {
            world.plan(Duration::from_millis(20) * id.0, Event::Start(id));
        }
        if plan.store.is_some() {
            world.plan(FIRST_STEP.since(world.now) / 2, Event::Init);
        }
        for step in &plan.steps {
            world.plan(step.at.since(world.now), Event::Step(*step));
        }
        world
    }

    /// Creates a world whose hosts are off, and in which nothing is planned.
    pub(super) fn without_boots(plan: &'a Plan, is_traced: bool) -> SiteWorld<'a> {
        let site = Site {
            plan,
            truth: Truth::default(),
            crashes: Vec::new(),
            coverage: Coverage::new(),
            deployment: None,
            operated_at: Instant::ORIGIN,
            uses_keys: plan.store == Some(Store::Managed),
            setting: None,
            job_status: None,
            secret_clients: secrets::SecretClients::default(),
            mirror_calls: Vec::new(),
            inspections: Vec::new(),
            backend_probes: backends::BackendProbes::default(),
            usage: plan.records_usage.then(Usage::default),
            clients: BTreeMap::new(),
            replies: BTreeMap::new(),
            last_number: 0,
            is_traced,
        };
        let mut world = World::new(site, &plan.seed);
        for (index, role) in plan.roles.iter().enumerate() {
            let id = HostId(index as u32);
            let machine = Machine::new(id, role.clone());
            // A host always has an agent, so this one stands for a run before the first boot.
            let agent = machine.agent(plan, (&[], &BTreeMap::new()), [0; 32], world.now);
            world.add(agent, addr(id), machine);
            let host = &mut world.hosts[index];
            (host.exit, host.has_power) = (Some(0), false);
        }
        world
    }

    /// A host whose agent runs.
    pub(super) fn running(&self, id: HostId) -> Option<&SiteHost> {
        Some(&self.hosts[id.index()]).filter(|host| host.exit.is_none())
    }

    /// A host whose agent runs, is not frozen, and has not been asked to exit.
    pub(super) fn working(&self, id: HostId) -> Option<&SiteHost> {
        self.running(id).filter(|host| host.run.frozen_until <= self.now && host.ending.is_none())
    }

    /// A number that nothing else in this world has.
    fn new_number(&mut self) -> u64 {
        self.env.last_number += 1;
        self.env.last_number
    }

    pub(super) fn count(&mut self, name: String) {
        *self.env.coverage.entry(name).or_default() += 1;
    }

    pub(super) fn trace(&self, host: HostId, text: impl Display) {
        if self.env.is_traced {
            say::line(format_args!("{:>9} {} {text}", time(self.now), name(host)));
        }
    }

    fn has(&self, fault: Fault) -> bool {
        self.env.plan.planted == Some(fault)
    }

    /// Performs what concerns the files with an agent's settings, and passes all else on.
    fn perform_for_settings(&mut self, id: HostId, action: Action<'_>) {
        match action {
            Action::ReadConfig(_) => {
                let host = &mut self.hosts[id.index()];
                if !std::mem::take(&mut host.ignores_next_read) {
                    host.editions.on_read(false, self.now);
                }
                let files = vec![host.config_file(self.env.plan)];
                self.env.truth.on_configured(host);
                self.post(id, Duration::ZERO, Input::ConfigRead(Ok(files.into())));
            }
            Action::File { op: FileOp::ReadTemplate { .. }, path, .. }
                if path == frontend::FRONTEND_TEMPLATE =>
            {
                self.hosts[id.index()].editions.on_template_requested();
                self.perform(id, action);
            }
            Action::File { id: file, path, op: FileOp::Remove }
                if self.has(Fault::IgnoredRemoval) && *path == *mirror::path(0) =>
            {
                self.post(id, Duration::ZERO, Input::File { id: file, result: Ok(None) });
            }
            Action::Review(request) => self.review(id, request),
            Action::Preflight(request) if request.given.is_none() => self.preflight(id),
            Action::LoadTls(files) => self.load_tls(id, files),
            // A site has no users, so only a write can show that it is denied.
            Action::CheckWritable(_) => {}
            Action::FindExposed(_) => self.post(id, Duration::ZERO, Input::Inspected(Box::default())),
            _ => self.perform(id, action),
        }
    }

    /// Boots the host if it is off, and starts an agent.
    pub(super) fn start(&mut self, id: HostId) {
        if self.running(id).is_some() || self.hosts[id.index()].is_retired {
            return;
        }
        self.trace(id, "starts");
        let (plan, number, seed) = (self.env.plan, self.new_number(), self.rng.seed());
        let host = &mut self.hosts[id.index()];
        if let Some(fault) = plan.planted {
            fault.before_start(host);
        }
        let is_boot = !std::mem::replace(&mut host.has_power, true);
        if is_boot {
            host.boot = if plan.planted == Some(Fault::UnnoticedBoot) { id.0.into() } else { number };
            host.boot_up();
            host.docker.boot(self.now);
            host.history.has_timers_of_earlier_boot = true;
        }
        if host.history.has_timers_of_earlier_boot {
            self.env.truth.on_timers_lost(host, self.now);
        }
        let has_instances = host.files.contains_key(&format!("{}.instances", machine::SNAPSHOT))
            && host.image().was_written_by(id);
        host.history.on_start(!has_instances);
        host.docker.waiting.clear();
        (host.ending, host.reloaded) = (None, self.now);
        let agent: Agent = host.agent(plan, (host.snapshot.bytes(), &host.files), seed, self.now);
        let (boot, events) = (host.boot.to_string(), host.events.clone());
        host.history.lacks_results = !host.has_stored_results();
        if let Some(paths) = agent.copied_files() {
            host.files.retain(|name, _| !paths.iter().any(|path| path == name));
            host.events.clear();
        }
        host.forget_lost_refusal();
        host.editions.on_read(true, self.now);
        self.env.truth.on_configured(host);
        if let Some(usage) = &mut self.env.usage {
            usage.on_settings(&host.config_file(plan));
        }
        if is_boot {
            self.start_frontend(id);
        }
        self.replace_agent(id, agent);
        let service = Some(io::Service { unit: operations::UNIT.to_owned(), is_of_user: false });
        let run_files = machine::RUN_FILES.into();
        self.give(id, Input::ProcessEnv(ProcessEnv { boot, run_files, service, is_first: false }));
        self.give(id, Input::Boottime { ahead: Duration::ZERO });
        self.give(id, Input::Started);
        self.give(id, Input::EventsRead(&events));
        if self.has(Fault::SnapshotOverridesCluster) && self.now > FIRST_STEP {
            self.hosts[id.index()].run.disk_idle = self.now + Duration::from_secs(30);
        }
        self.start_readers(id);
        let host = &self.hosts[id.index()];
        self.env.truth.on_started(id, host.agent.node());

        if host.role.has_listeners {
            let (run, delay) = (host.run.number, self.rng.duration_below(Duration::from_secs(3)));
            self.plan(delay, Event::Watch(id, run));
        }
    }
}

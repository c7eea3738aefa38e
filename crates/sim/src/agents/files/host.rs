//! The agent's environment: it answers from the model of the program, counts the steps, and strikes the faults.
//!
//! A step is a write, a `reload`, or the first of a run of questions. Any action that it does not know goes to the world.

use super::commands::Commands;
use super::contents::{self, Contents, Effect};
use super::program::{Connection, Program};
use super::rules::{Rules, State};
use super::schedules::{Case, Fault, Strike};
use super::setups::{FIRST_PORT, FORBIDDEN_PORT, RELOAD, SITE_PORT, Setup};
use crate::agents::world::{Environment, Message, World};
use crate::host::addr;
use crate::network::HostId;
use crate::say;
use clap::ValueEnum;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::Path;
use villein_agent::Agent;
use villein_agent::io::{Action, Input};
use villein_config::{self as config, HostFacts, Sources};
use villein_core::snapshot::Snapshot;
use villein_core::time::{Duration, Instant};
use villein_model::io::preflight::{Preflight, Review, ReviewRequest};
use villein_model::io::probe::UrlProbe;
use villein_model::io::processes::{Gap, Observation};
use villein_model::io::{
    ChildId, ChildStatus, ConfigFile, Conn, FileContents, FileOp, ProbeErrorKind, ProcessEnv, Spawn,
};

pub(super) const HOST: HostId = HostId(0);

/// Time that a command takes, and a connection.
const COMMAND_TIME: Duration = Duration::from_millis(10);
const CONNECTION_TIME: Duration = Duration::from_millis(1);

const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Bounds the steps of a run in which the agent keeps retrying.
const STEPS_MAX: usize = 80;

pub(super) type FilesWorld = World<Host>;

pub(super) struct Host {
    pub(super) setup: &'static Setup,
    pub(super) config: ConfigFile,
    pub(super) program: Program,
    pub(super) commands: Commands,
    pub(super) rules: Rules,
    pub(super) steps: Steps,
    /// When the present agent has started; `None` from a kill until the next start.
    pub(super) started: Option<Instant>,
    /// Whether the last question of `loaded` was refused.
    is_refusing: bool,
    site_requests: u32,
    is_traced: bool,
}

#[derive(Default)]
pub(super) struct Steps {
    schedule: Vec<Strike>,
    pub(super) are_counted: bool,
    count: usize,
    /// The program's number of loads at the last look that was a step, and at the last such site check.
    looked_at: Option<u32>,
    checked_at: Option<u32>,
    /// The same at the last step of the kind [`StepKind::Contact`].
    contacted_at: Option<u32>,
    /// Each fault that would have changed something at each step, after the faults of the schedule.
    pub(super) possible: Vec<Strike>,
    /// Whether the second instance has appeared during a reload, and no generated file was written since.
    is_second_new: bool,
}

/// Decides which faults are tried at a step. Any other has the same effect at a neighbouring one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StepKind {
    /// A write that the program does not see, such as a draft or a state file.
    PrivateWrite,
    /// A write of a generated file.
    Write,
    /// The agent or the operator learns something of the program, or signals it.
    Contact,
}

pub(super) enum Event {
    Kill,
    Start,
    ProgramDue,
}

impl Host {
    pub(super) fn new(case: Case, schedule: &[Strike], program: Program, is_traced: bool) -> Host {
        let rules = Rules::new(case.setup, case.operation);
        Host {
            setup: case.setup,
            config: case.setup.config_file(&rules.previous),
            program,
            commands: Commands::default(),
            rules,
            steps: Steps { schedule: schedule.to_vec(), ..Steps::default() },
            started: None,
            is_refusing: false,
            site_requests: 0,
            is_traced,
        }
    }

    /// An agent that starts now. Each run has a seed of its own, so that it repeats no revision.
    pub(super) fn new_agent(&self, snapshot: &[u8], run: u8, now: Instant) -> Agent {
        let mut sources =
            Sources { paths: vec![self.config.path.clone().into()], is_binary: true, ..Sources::default() };
        sources.read(std::slice::from_ref(&self.config)).expect("the configuration is valid");
        let machine =
            config::Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
        let setup = config::setup::Setup::new(sources, HostFacts::new(addr(HOST), machine), Some(1));
        Agent::new(
            setup.expect("the configuration is valid"),
            [run; 32],
            Snapshot::parse(snapshot, true),
            now,
        )
    }

    pub(super) fn state(&self) -> State {
        let starting = self.program.starting().filter(|_| self.setup.is_visible);
        let workers: Vec<Contents> = self.program.running().chain(starting).cloned().collect();

        // It refuses `loaded` and fails the site check, exactly as a stopped one does.
        let seems_stopped = !self.setup.is_visible && self.is_refusing && self.program.is_frozen();
        if workers.is_empty() || seems_stopped { State::Stopped } else { State::Running(workers) }
    }
}

impl Environment for Host {
    type Host = ();
    type Event = Event;

    const CHANGES_AGENTS: bool = false;

    fn on_event(world: &mut FilesWorld, event: Event) {
        match event {
            Event::Kill => {
                world.end_agent(HOST, 137);
                world.env.commands.on_agent_killed();
                world.plan(RESTART_DELAY, Event::Start);
            }
            Event::Start => {
                let host = &world.hosts[0];
                let agent = world.env.new_agent(host.snapshot.bytes(), host.run.number as u8 + 1, world.now);
                world.replace_agent(HOST, agent);
                world.start_agent();
                world.repeat_drains();
            }
            Event::ProgramDue => world.advance_program(),
        }
    }

    fn admits(world: &mut FilesWorld, _: HostId, _: &Message) -> bool {
        world.env.started.is_some()
    }

    fn perform(world: &mut FilesWorld, _: HostId, action: Action<'_>) {
        // A kill takes effect between two actions, but the world ends an agent only between two inputs.
        if world.env.started.is_some() {
            world.count_step(action);
        }
        if world.env.started.is_some() {
            world.answer(action);
        }
    }
}

impl FilesWorld {
    pub(super) fn note(&self, text: impl Display) {
        if self.env.is_traced {
            say::line(format_args!("{:9.3} {text}", self.now.since(Instant::ORIGIN).as_secs_f64()));
        }
    }

    pub(super) fn start_agent(&mut self) {
        self.note("the agent starts");
        self.env.started = Some(self.now);
        self.env.steps.looked_at = None;
        let run_files = "/run/villein/agent".into();
        let process = ProcessEnv { boot: "1".to_owned(), run_files, ..ProcessEnv::default() };
        self.give(HOST, Input::ProcessEnv(process));
        self.give(HOST, Input::Boottime { ahead: Duration::ZERO });
        self.give(HOST, Input::Started);
        let events = self.hosts[0].events.clone();
        self.give(HOST, Input::EventsRead(&events));
    }

    pub(super) fn advance_program(&mut self) {
        let (loads, deadline) = (self.env.program.loads, self.env.program.deadline());
        let read = self.env.program.advance(self.now, &self.hosts[0].files);
        if self.env.program.loads != loads {
            self.note(format_args!(
                "the program has ended a load, and runs {}",
                Shown(self.env.program.newest())
            ));
        }
        if let Some(contents) = self.env.program.newest() {
            self.env.rules.on_running(contents);
        }
        if let Some(contents) = read {
            self.note(format_args!("the program reads {}", Shown(Some(&contents))));
            self.env.rules.on_load(&contents);
        }
        if self.env.program.deadline() != deadline {
            self.plan_program();
        }
    }

    pub(super) fn plan_program(&mut self) {
        if let Some(due) = self.env.program.deadline() {
            self.plan(due.since(self.now), Event::ProgramDue);
        }
    }

    /// Counts a step, and strikes its faults.
    pub(super) fn step(&mut self, kind: StepKind, what: impl Display) {
        let Steps { are_counted, count: step, .. } = self.env.steps;
        if !are_counted || step == STEPS_MAX {
            return self.note(what);
        }
        self.env.steps.count += 1;

        for &fault in Fault::value_variants() {
            let strike = Strike { step, fault };
            if self.env.steps.schedule.contains(&strike) {
                self.strike(fault);
            } else if self.is_worth_trying(fault, kind) {
                self.env.steps.possible.push(strike);
            }
        }
        if kind == StepKind::Contact {
            self.env.steps.contacted_at = Some(self.env.program.loads);
        }

        let fate = if self.env.started.is_some() { "" } else { ", which the kill prevents" };
        self.note(format_args!("STEP {step}: {what}{fate}"));
    }

    fn is_worth_trying(&self, fault: Fault, kind: StepKind) -> bool {
        let Host { program, steps, .. } = &self.env;
        match fault {
            Fault::Kill => true,
            // These show only when a load ends, so an earlier step since the last one has covered them.
            Fault::Slow | Fault::Slower | Fault::Reject if steps.contacted_at == Some(program.loads) => false,
            // A new master that outlasts the old one is what `haproxy -sf` leaves, so only `loaded` could tell its files.
            Fault::Stop | Fault::Restart if steps.is_second_new && !self.env.setup.has_loaded() => false,
            Fault::Change => kind != StepKind::PrivateWrite,
            _ => kind == StepKind::Contact && program.is_affected_by(fault),
        }
    }

    fn strike(&mut self, fault: Fault) {
        self.note(format_args!("FAULT {fault}"));
        self.env.rules.faults.push(fault);
        match fault {
            Fault::Kill => {
                self.env.started = None;
                self.plan(Duration::ZERO, Event::Kill);
            }
            Fault::Change => self.change_services(),
            _ => {
                let is_reloading = self.hosts[0].files.keys().any(|path| path.ends_with(".villein-old"));
                self.env.steps.is_second_new |= fault == Fault::Twice && is_reloading;
                self.env.program.suffer(fault, self.now);
                self.plan_program();
            }
        }
    }

    fn count_step(&mut self, action: Action<'_>) {
        let (loads, steps) = (Some(self.env.program.loads), &mut self.env.steps);
        match action {
            Action::File { path, op, .. } | Action::FileAs { path, op, .. } => match op {
                FileOp::Keep(_) | FileOp::Replace { .. } => self.count_write("write", path),
                FileOp::Remove | FileOp::Take => self.count_write("remove", path),
                _ => {}
            },
            Action::OverwriteFile { path, .. } | Action::Save { path, .. } => self.count_write("write", path),
            Action::Spawn { spawn, .. } if is_reload(spawn) => {
                steps.looked_at = None;
                self.step(StepKind::Contact, "run reload");
            }
            Action::ProbeUrl { probe, .. } if probe.port == SITE_PORT && steps.checked_at != loads => {
                steps.checked_at = loads;
                self.step(StepKind::Contact, "check the site");
            }
            Action::ProbeUrl { probe, .. } if is_loaded(probe) && steps.looked_at != loads => {
                steps.looked_at = loads;
                self.step(StepKind::Contact, "ask loaded");
            }
            Action::Observe { .. } if self.env.setup.is_visible && steps.looked_at != loads => {
                steps.looked_at = loads;
                self.step(StepKind::Contact, "look at the processes");
            }
            _ => {}
        }
    }

    fn count_write(&mut self, verb: &str, path: &Path) {
        let rules = &mut self.env.rules;
        let mut entries = rules.previous.entries.iter().chain(&rules.next.entries);
        let is_generated = entries.any(|entry| path == entry.path.as_str());
        let kind = if is_generated { StepKind::Write } else { StepKind::PrivateWrite };
        self.step(kind, format_args!("{verb} {}", path.display()));
        if is_generated {
            self.env.rules.last_look = None;
            self.env.steps.is_second_new = false;
        }
    }

    fn answer(&mut self, action: Action<'_>) {
        let input = match action {
            Action::Conn { conn: Conn::Rpc(conn), op } => return self.on_connection(conn, op),
            Action::Spawn { id, spawn } => return self.run_child(id, spawn),
            Action::ProbeUrl { id, probe } if probe.port == SITE_PORT => return self.check_site(id, probe),
            Action::ProbeUrl { id, probe } if is_loaded(probe) => return self.ask_loaded(id, probe),
            // Every backend works.
            Action::ProbeUrl { id, .. } | Action::Probe { id, .. } | Action::ProbeAccepts { id, .. } => {
                return self.end_child(id, CONNECTION_TIME, 0, "");
            }
            Action::ListListeners { id, ports } => {
                let sockets: Vec<String> = ports.iter().map(|port| format!("0.0.0.0:{port}\n")).collect();
                return self.end_child(id, CONNECTION_TIME, 0, &sockets.concat());
            }
            Action::Print(bytes) | Action::PrintError(bytes) => return self.note_log(bytes),
            // A command ends by itself at once, and the host has no service manager and no other users.
            Action::Kill { .. } | Action::Notify(_) | Action::CheckWritable(_) => return,
            Action::FindExposed(_) => Input::Inspected(Box::default()),
            Action::Observe { id, paths, .. } => Input::Observed { id, observation: self.look(paths).into() },
            Action::Resolve { id, host, port, .. } => {
                let found =
                    SocketAddr::new(host.parse().expect("the configuration has only addresses"), port);
                Input::Resolved { id, result: Ok(vec![found].into()) }
            }
            Action::ReadConfig(_) => Input::ConfigRead(Ok(vec![self.env.config.clone()].into())),
            Action::Preflight(_) => {
                let preflight = Preflight { files: vec![self.env.config.clone()], ..Preflight::default() };
                Input::Preflighted(Ok(preflight).into())
            }
            Action::Review(request) => Input::Reviewed(self.read_for_review(request).into()),
            _ => return self.perform(HOST, action),
        };
        self.post(HOST, CONNECTION_TIME, input);
    }

    fn note_log(&self, bytes: &[u8]) {
        if self.env.is_traced {
            for line in String::from_utf8_lossy(bytes).lines() {
                self.note(format_args!("    {}", line.find('[').map_or(line, |level| &line[level..])));
            }
        }
    }

    fn read_for_review(&self, request: &ReviewRequest) -> Review {
        let read = |path: &Vec<u8>| {
            let contents = self.hosts[0].files.get(&*String::from_utf8_lossy(path))?;
            Some((path.clone(), FileContents(contents.to_vec())))
        };
        let templates = request.templates.iter().filter_map(read).collect();
        Review::Read { files: vec![self.env.config.clone()], templates }
    }

    fn run_child(&mut self, id: ChildId, spawn: &Spawn) {
        let mut has_failed = false;
        if is_reload(spawn) {
            has_failed = !self.env.program.signal() && self.env.setup.reload_needs_process();
            self.advance_program();
        }
        self.end_child(id, COMMAND_TIME, has_failed.into(), "");
    }

    fn look(&mut self, paths: &[Vec<u8>]) -> Observation {
        if !self.env.setup.is_visible {
            return Observation { gap: Some(Gap::HiddenProcesses), ..Observation::default() };
        }
        self.env.rules.last_look = Some(self.env.state());

        let mut observation = self.env.program.observe();
        let mut paths = paths.iter().filter_map(|path| str::from_utf8(path).ok());
        if !paths.any(|path| contents::is_read(path) && self.hosts[0].files.contains_key(path)) {
            observation.readers.clear();
        }
        observation
    }

    fn ask_loaded(&mut self, id: ChildId, probe: &UrlProbe) {
        let connection =
            self.env.program.connect(probe.port, |contents| contents.revision(probe.port).is_some());
        self.env.is_refusing = matches!(connection, Connection::Refused);
        self.env.rules.last_look = Some(self.env.state());

        if let Some(contents) = self.accept(id, probe, connection) {
            let revision = contents.revision(probe.port).expect("it listens");
            self.end_child(id, CONNECTION_TIME, 0, &format!("HTTP/1.1 200 OK\n{revision}"));
        }
    }

    fn check_site(&mut self, id: ChildId, probe: &UrlProbe) {
        let connection = self.env.program.connect(SITE_PORT, |_| true);
        let Some(contents) = self.accept(id, probe, connection) else { return };

        self.env.site_requests += 1;
        let fails = contents.has(Effect::BreaksSite)
            || contents.has(Effect::DegradesSite) && !self.env.site_requests.is_multiple_of(3);
        let status = if fails { "HTTP/1.1 503 Service Unavailable" } else { "HTTP/1.1 200 OK" };
        self.end_child(id, CONNECTION_TIME, 0, status);
    }

    /// Returns the files of the worker that serves a probe, or else ends that with its error.
    fn accept(&mut self, id: ChildId, probe: &UrlProbe, connection: Connection) -> Option<Contents> {
        match connection {
            Connection::Accepted(contents) => return Some(contents),
            Connection::Unanswered => {
                self.fail_probe(id, probe.longest, ProbeErrorKind::TimedOut, "timed out");
            }
            Connection::Refused => {
                self.fail_probe(id, CONNECTION_TIME, ProbeErrorKind::Refused, "connection refused");
            }
        }
        None
    }

    fn fail_probe(&mut self, id: ChildId, delay: Duration, kind: ProbeErrorKind, message: &str) {
        self.post(HOST, delay, Message::Exited(id, ChildStatus::ProbeFailed(kind), message.into()));
    }

    fn end_child(&mut self, id: ChildId, delay: Duration, status: i32, output: &str) {
        self.post(HOST, delay, Message::Exited(id, ChildStatus::Exited(status), output.into()));
    }
}

fn is_reload(spawn: &Spawn) -> bool {
    spawn.command == RELOAD.as_bytes()
}

fn is_loaded(probe: &UrlProbe) -> bool {
    (FIRST_PORT..=FORBIDDEN_PORT).contains(&probe.port)
}

/// Files in a trace.
struct Shown<'a>(Option<&'a Contents>);

impl Display for Shown<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Some(contents) = self.0 else { return f.write_str("nothing") };
        contents.files().iter().try_for_each(|(path, file)| write!(f, "[{path}: {file}]"))
    }
}

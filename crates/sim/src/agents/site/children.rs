//! The children of agents: checks, reload commands, handlers and the commands of `exec`. They outlive their agent.

use super::frontend::{ASK_FRONTEND, CHECK_FRONTEND, RELOAD_FRONTEND};
use super::machine::{CHECK, DEPLOY, LOADED, ON_MEMBERS, ON_PROBLEM, ON_SERVICES, ON_USER};
use super::operations::{PACKAGED_RESTART, RESTART};
use super::{Event, SiteWorld, mirror};
use crate::agents::plan::{FIRST_STEP, Scope, Service};
use crate::agents::planted::Fault;
use crate::agents::world::Message;
use crate::network::HostId;
use villein_agent::features::handlers::events_file::about_child;
use villein_agent::io::Input;
use villein_config::guard::GUARD;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, Printed, Process, Program, Spawn};

/// Process ID of a child. No two children of a world have the same.
pub(in crate::agents) type ChildKey = u64;

#[derive(Clone, Copy, Debug)]
pub(in crate::agents) struct Child {
    pub(in crate::agents) job: Job,
    /// The run of the agent that has started or adopted it, the child's ID there, and the time of that.
    pub(in crate::agents) run: u64,
    id: ChildId,
    pub(in crate::agents) since: Instant,
    is_adopted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agents) enum Job {
    Check,
    Reload {
        fails: bool,
    },
    /// The question for the revisions that the load balancer runs.
    Loaded,
    /// The `check`, `reload` and `loaded` of the frontend's file.
    CheckFrontend {
        passes: bool,
    },
    ReloadFrontend,
    AskFrontend,
    /// A `check` or `reload` of the mirrored directory, or of its listing.
    Mirror {
        passes: bool,
    },
    /// A handler that keeps a list.
    List,
    /// The handler of user events, which has a timeout.
    User,
    /// The handler of `problem`, which fails while checks hang, and in most worlds while its host is isolated.
    Alert {
        fails: bool,
    },
    Deploy,
}

impl Job {
    fn is_handler(self) -> bool {
        matches!(self, Job::List | Job::User)
    }
}

impl SiteWorld<'_> {
    pub(super) fn spawn(&mut self, id: HostId, child: ChildId, spawn: &Spawn) {
        let variable = |wanted: &str| {
            let found = spawn.env.iter().find(|(name, _)| name == wanted.as_bytes());
            found.map_or_default(|(_, value)| String::from_utf8_lossy(value))
        };
        let (command, input) =
            (String::from_utf8_lossy(&spawn.command), String::from_utf8_lossy(&spawn.stdin));
        let (now, host) = (self.now, &mut self.hosts[id.index()]);
        // A handler has its effect when it starts.
        let job = match &*command {
            CHECK => Job::Check,
            LOADED => Job::Loaded,
            RELOAD_FRONTEND => Job::ReloadFrontend,
            ASK_FRONTEND => Job::AskFrontend,
            check if check.starts_with(CHECK_FRONTEND) => {
                Job::CheckFrontend { passes: host.passes_frontend_check(check) }
            }
            line if line.starts_with(mirror::COMMAND) => {
                Job::Mirror { passes: host.passes_mirror_command(line, now < host.bad_reload.1) }
            }
            ON_MEMBERS => {
                host.handled.on_member_lines(&variable("SERF_EVENT"), &input);
                Job::List
            }
            ON_SERVICES => {
                host.handled.on_service_lines(&input);
                Job::List
            }
            ON_USER => {
                self.env.truth.events.on_run(&variable("SERF_USER_EVENT"), id, now);
                Job::User
            }
            ON_PROBLEM => Job::Alert { fails: !self.run_problem_handler(id, &input) },
            reload => Job::Reload {
                fails: now < host.bad_reload.1 && reload == format!("reload-{}", host.bad_reload.0),
            },
        };
        let hangs = now < self.hosts[id.index()].hangs_until;
        if job.is_handler() {
            self.trace(
                id,
                format_args!("HANDLER {} {} {input:?}", variable("SERF_EVENT"), variable("SERF_USER_EVENT")),
            );
        }
        if let Job::Alert { fails } = job {
            self.trace(id, format_args!("ALERT {:?}, fails: {fails}", variable("VILLEIN_TEXT")));
        }
        let longest = match job {
            // It ends by itself at last, because its agent may have lost track of it.
            Job::Check | Job::User if hangs => 60_000..61_000,
            Job::Check | Job::Loaded | Job::AskFrontend | Job::List | Job::Alert { .. } => 0..20,
            Job::User => 0..1500,
            Job::Reload { fails: false }
            | Job::CheckFrontend { .. }
            | Job::ReloadFrontend
            | Job::Mirror { .. } => 0..300,
            Job::Reload { fails: true } | Job::Deploy => 0..6000,
        };
        self.start_child(id, child, job, longest);
    }

    pub(super) fn run_program(&mut self, id: HostId, child: ChildId, program: &Program) {
        if program.words.get(1).is_some_and(|word| word == GUARD.as_bytes()) {
            self.start_guard(id, child, program);
        } else if program.words[0] == DEPLOY.as_bytes() {
            let key = self.start_child(id, child, Job::Deploy, 1000..6000);
            self.on_deploy(id, key);
        } else {
            // The only other program is the question to systemd.
            let host = &self.hosts[id.index()];
            let job = match host.ending.map_or("No jobs running.", |ending| ending.job) {
                RESTART if host.provision.is_some() || host.settings.is_some() => PACKAGED_RESTART,
                job => job,
            };
            let output = Printed { first: job.as_bytes(), last: &[], total: job.len() as u64 };
            let (status, errors, delay) = (ChildStatus::Exited(0), Printed::default(), self.quick());
            self.post(id, delay, Input::ProgramEnded { id: child, status, output, errors });
        }
    }

    /// Starts a child that runs for so many milliseconds.
    fn start_child(
        &mut self,
        id: HostId,
        child: ChildId,
        job: Job,
        millis: std::ops::Range<u64>,
    ) -> ChildKey {
        let key = self.new_number();
        let host = &mut self.hosts[id.index()];
        let run = host.run.number;
        host.children.insert(key, Child { job, run, id: child, since: self.now, is_adopted: false });
        if job.is_handler() {
            host.append_events(&about_child(&host.events, child, Some(process(key))));
        }
        let time = self.rng.duration_below(Duration::from_millis(millis.end - millis.start));
        if !(job == Job::Deploy && self.env.plan.deploy_drains) {
            self.plan(Duration::from_millis(millis.start) + time, Event::ChildEnds(id, key));
        }
        key
    }

    /// Adds the processes of handlers to an events file that has been replaced, as the real driver does.
    pub(super) fn record_running_handlers(&mut self, id: HostId) {
        let host = &mut self.hosts[id.index()];
        let own =
            host.children.iter().filter(|(_, child)| child.job.is_handler() && child.run == host.run.number);
        let records: Vec<u8> =
            own.flat_map(|(key, child)| about_child(&host.events, child.id, Some(process(*key)))).collect();
        host.append_events(&records);
    }

    pub(super) fn adopt(&mut self, id: HostId, new_id: ChildId, process: &Process) {
        let (run, now) = (self.hosts[id.index()].run.number, self.now);
        match self.hosts[id.index()].children.get_mut(&process.started) {
            Some(child) => *child = Child { run, id: new_id, since: now, is_adopted: true, ..*child },
            None => self.post(id, Duration::ZERO, Message::Exited(new_id, ChildStatus::Gone, Vec::new())),
        }
    }

    pub(super) fn list_listeners(&mut self, host: HostId, id: ChildId, ports: &[u16]) {
        let is_up = |service: &Service| {
            self.hosts[host.index()].down_since(Scope::Service(*service), self.now).is_none()
                || self.has(Fault::OldResult)
        };
        let open =
            Service::ALL.into_iter().filter(is_up).map(Service::port).filter(|port| ports.contains(port));
        let lines: Vec<String> = open.map(|port| format!("0.0.0.0:{port}\n")).collect();
        let delay = self.quick();
        self.post(host, delay, Message::Exited(id, ChildStatus::Exited(0), lines.concat().into()));
    }

    pub(super) fn finish_child(&mut self, id: HostId, key: ChildKey) {
        let Some(child) = self.hosts[id.index()].children.get(&key) else { return };
        let has_failed = match child.job {
            Job::Check => self.hosts[id.index()].down_since(Scope::Host, self.now).is_some(),
            Job::Reload { fails: false }
                if !(self.has(Fault::EarlyConfirmation) && self.now > FIRST_STEP) =>
            {
                self.hosts[id.index()].load();
                self.trace(id, format_args!("the load balancer loaded {:?}", self.hosts[id.index()].loaded));
                false
            }
            Job::Reload { fails: true } => !self.hosts[id.index()].has_silent_proxy(),
            Job::CheckFrontend { passes } | Job::Mirror { passes } => !passes,
            Job::ReloadFrontend => !self.reload_frontend(id),
            Job::AskFrontend => self.frontend_revision(id).is_none(),
            job => job == Job::Alert { fails: true },
        };
        self.reap(id, key, ChildStatus::Exited(has_failed.into()));
    }

    pub(super) fn kill_child(&mut self, id: HostId, victim: ChildId) {
        self.signal_guard(id, victim);
        let host = &self.hosts[id.index()];
        let found =
            host.children.iter().find(|(_, child)| (child.run, child.id) == (host.run.number, victim));
        if let Some((&key, _)) = found.filter(|_| !self.has(Fault::DeafChildren)) {
            self.reap(id, key, ChildStatus::Signaled(15));
        }
    }

    pub(super) fn reap(&mut self, id: HostId, key: ChildKey, status: ChildStatus) {
        let host = &mut self.hosts[id.index()];
        let Some(child) = host.children.remove(&key) else { return };
        if child.run != host.run.number || host.exit.is_some() {
            return;
        }
        if child.job.is_handler() {
            host.append_events(&about_child(&host.events, child.id, None));
        }
        let (output, errors) = (Printed::default(), Printed::default());
        let message = match child {
            Child { job: Job::Deploy, .. } => {
                Input::ProgramEnded { id: child.id, status, output, errors }.into()
            }
            Child { is_adopted: true, .. } => Message::Exited(child.id, ChildStatus::Unknown, Vec::new()),
            Child { job: Job::Loaded, .. } => {
                Message::Exited(child.id, status, host.loaded_revisions.clone().into())
            }
            Child { job: Job::AskFrontend, .. } => {
                Message::Exited(child.id, status, self.frontend_revision(id).unwrap_or_default().into())
            }
            _ => Message::Exited(child.id, status, Vec::new()),
        };
        self.post(id, Duration::ZERO, message);
    }
}

fn process(key: ChildKey) -> Process {
    Process { pid: 2, started: key, ..Process::default() }
}

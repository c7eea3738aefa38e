//! The guards of the duty and of the scheduled job: the production state machine, as a process that talks RPC to its agent and outlives it.
//!
//! Guards are not killed here; the worlds of [`leases`](crate::leases) do that.

use super::jobs::JOB;
use super::machine::{DUTY, RUN_FILES};
use super::{Event, Machine, SiteWorld};
use crate::agents::plan::Scope;
use crate::agents::planted::Fault;
use crate::agents::truth::jobs::End;
use crate::agents::world::Message;
use crate::network::HostId;
use villein_agent::io::Input as AgentInput;
use villein_config::guard::protocol::{GuardOrder, RunOrder, RunReport, RunStage};
use villein_config::guard::{GuardSpec, ORDER, guard_file, protocol};
use villein_core::time::{Duration, Instant};
use villein_guard::{Action, Conversation, GuardAction, GuardInput, GuardMachine, Input, Job, Place};
use villein_model::floating::KernelEvent;
use villein_model::io::{ChildId, ChildStatus, Conn, Printed, Program};

/// Pause between two looks for the next agent.
const SEEK: Duration = Duration::from_millis(100);

/// Exit status after SIGTERM, as a shell shows it.
const TERMINATED: u8 = 143;

#[derive(Clone, Copy)]
pub(in crate::agents) struct GuardId {
    pub(super) host: HostId,
    pub(super) number: u64,
}

pub(super) struct Guard {
    /// Otherwise it guards the duty.
    is_of_job: bool,
    /// The run of the agent that has started it, and its ID there.
    parent: (u64, ChildId),
    machine: GuardMachine,
    /// The connection to the agent, by its number.
    link: Option<(u64, Conversation)>,
    runs_command: bool,
    /// Whether it has tried to stop a command.
    has_signalled: bool,
    timer: Option<Instant>,
}

impl Guard {
    fn conn(&self) -> Option<u64> {
        self.link.as_ref().map(|(conn, _)| *conn)
    }
}

impl Machine {
    pub(in crate::agents) fn runs_duty(&self) -> bool {
        self.duty_guard().is_some_and(|guard| guard.runs_command)
    }

    fn duty_guard(&self) -> Option<&Guard> {
        self.guards.values().find(|guard| !guard.is_of_job)
    }
}

fn lock_file() -> String {
    guard_file(RUN_FILES.as_bytes(), DUTY.as_bytes()).display().to_string()
}

impl SiteWorld<'_> {
    pub(super) fn start_guard(&mut self, id: HostId, child: ChildId, program: &Program) {
        let variable = |wanted: &str| {
            program.env.iter().find(|(name, _)| name == wanted.as_bytes()).map(|(_, value)| &value[..])
        };
        let spec = variable(ORDER).and_then(GuardSpec::decode).expect("a guard has an order");
        let duty = variable(protocol::DUTY).and_then(protocol::DutySpec::decode);
        let (number, link) = (self.new_number(), self.link(id));
        let host = &mut self.hosts[id.index()];
        if !spec.is_job {
            assert!(host.duty_guard().is_none(), "the duty has two guards on host {}", id.index());
            host.files.insert(lock_file(), "guard".into());
            host.locked.insert(lock_file());
        }

        let name = if spec.is_job { JOB } else { DUTY };
        let guard = Guard {
            is_of_job: spec.is_job,
            parent: (host.run.number, child),
            machine: GuardMachine::new(name.into(), &spec, duty),
            link,
            runs_command: false,
            has_signalled: false,
            timer: None,
        };
        host.guards.insert(number, guard);
        self.send_to_guard(GuardId { host: id, number }, Duration::ZERO, Input::Time);
    }

    fn link(&mut self, id: HostId) -> Option<(u64, Conversation)> {
        self.connect(id).map(|(conn, session)| (conn, Conversation::new(session)))
    }

    fn guard(&mut self, id: GuardId) -> Option<&mut Guard> {
        self.hosts[id.host.index()].guards.get_mut(&id.number)
    }

    fn find_guards(&self, host: HostId, is_meant: impl Fn(&Guard) -> bool) -> Vec<GuardId> {
        let meant = self.hosts[host.index()].guards.iter().filter(|(_, guard)| is_meant(guard));
        meant.map(|(&number, _)| GuardId { host, number }).collect()
    }

    pub(super) fn send_to_guard(&mut self, id: GuardId, delay: Duration, input: impl Into<GuardInput>) {
        self.plan(delay, Event::Guard(id, input.into()));
    }

    pub(super) fn send_to_duty(&mut self, host: HostId, delay: Duration, input: GuardInput) {
        if let Some(id) = self.find_guards(host, |guard| !guard.is_of_job).pop() {
            self.send_to_guard(id, delay, input);
        }
    }

    pub(super) fn signal_guard(&mut self, host: HostId, child: ChildId) {
        let run = self.hosts[host.index()].run.number;
        for id in self.find_guards(host, |guard| guard.parent == (run, child)) {
            self.send_to_guard(id, Duration::ZERO, Input::Told(TERMINATED));
        }
    }

    pub(super) fn disconnect_guard(&mut self, host: HostId, is_broken: impl Fn(u64) -> bool) {
        for id in self.find_guards(host, |guard| guard.conn().is_some_and(&is_broken)) {
            self.guard(id).expect("it lives").link = None;
            self.send_to_guard(id, Duration::ZERO, Input::Gone("the agent is gone".to_owned(), true));
            self.plan(SEEK, Event::GuardSeeks(id));
        }
    }

    pub(super) fn connect_guard(&mut self, id: GuardId) {
        let Some(guard) = self.guard(id) else { return };
        let link = if guard.machine.state().wants_agent() { self.link(id.host) } else { None };
        if link.is_none() {
            return self.plan(SEEK, Event::GuardSeeks(id));
        }
        self.guard(id).expect("it lives").link = link;
        self.on_guard_event(id, Input::Connected.into());
    }

    pub(super) fn on_guard_bytes(&mut self, host: HostId, conn: u64, bytes: &[u8]) {
        let Some(id) = self.find_guards(host, |guard| guard.conn() == Some(conn)).pop() else { return };
        let place = Place { boot: self.hosts[host.index()].boot.to_string(), now: self.now.as_nanos() };
        let (_, conversation) =
            self.guard(id).and_then(|guard| guard.link.as_mut()).expect("it is connected");
        let mut inputs = Vec::new();
        conversation.push(bytes);
        conversation.read(&place, &mut inputs).expect("the agent speaks RPC");
        for input in inputs {
            if matches!(input, GuardInput::Order(GuardOrder::Run(RunOrder::Stored))) {
                self.env.truth.jobs.on_stored(id.number);
            }
            self.send_to_guard(id, Duration::ZERO, input);
        }
    }

    pub(super) fn on_guard_event(&mut self, id: GuardId, input: GuardInput) {
        let (now, thaw) = (self.now, self.hosts[id.host.index()].work.frozen_until);
        if now < thaw {
            return self.postpone(thaw, Event::Guard(id, input));
        }
        // A state must not be older than the guard's last request.
        let is_state = matches!(input, GuardInput::Kernel(KernelEvent::State(_)));
        let input = if is_state {
            GuardInput::Kernel(self.hosts[id.host.index()].work.kernel.state())
        } else {
            input
        };
        if let GuardInput::Basic(Input::Ended(Job::Main, status)) = input
            && !self.end_command(id, status)
        {
            return;
        }
        let Some(guard) = self.guard(id) else { return };
        let mut actions = guard.machine.handle(now.as_nanos(), input);
        let will_run = actions.contains(&GuardAction::Basic(Action::Run(Job::Main)));
        if guard.machine.state().is_busy() && !guard.runs_command && !will_run {
            actions.extend(guard.machine.handle(now.as_nanos(), Input::Alone));
        }
        actions.extend(guard.machine.handle(now.as_nanos(), Input::Time));
        let due = guard
            .machine
            .state()
            .deadline()
            .map(|due| Instant::from_nanos(due).max(now + Duration::from_micros(10)));
        if let Some(due) = due.filter(|due| guard.timer.is_none_or(|timer| *due < timer || timer <= now)) {
            guard.timer = Some(due);
            self.send_to_guard(id, due.since(now), Input::Time);
        }
        for action in actions {
            self.trace(id.host, format_args!("GUARD {} {action:.80?}", id.number));
            match action {
                GuardAction::Basic(action) => self.perform_for_guard(id, action),
                GuardAction::Status(status) => {
                    self.send_to_agent(id, |conversation| conversation.report(DUTY.into(), &status));
                }
                GuardAction::Report(report) => self.report_run(id, report),
                GuardAction::Kernel(request) => self.perform_in_kernel(id.host, request),
            }
        }
    }

    /// Returns whether the guard must hear of it. The command of a job may have been stopped before its planned end.
    fn end_command(&mut self, id: GuardId, status: u8) -> bool {
        let Some(guard) = self.guard(id) else { return false };
        let was_running = std::mem::take(&mut guard.runs_command);
        if !guard.is_of_job {
            return true;
        }

        let end = match status {
            _ if guard.has_signalled => End::Stopped,
            0 => End::Succeeded,
            _ => End::Failed,
        };
        self.on_job_ended(id.host, |number| number == id.number, end);
        was_running
    }

    fn report_run(&mut self, id: GuardId, report: RunReport) {
        if report.stage == RunStage::Claiming {
            self.on_job_claimed(id.host, id.number);
        }
        if !self.has(Fault::LostJobReports) {
            self.send_to_agent(id, |conversation| conversation.report_run(JOB.into(), report));
        }
    }

    fn perform_for_guard(&mut self, id: GuardId, action: Action) {
        let (quick, ignores_signals) = (self.quick(), self.has(Fault::DeafJob));
        let Some(guard) = self.guard(id) else { return };
        match action {
            Action::Clear => self.send_to_guard(id, quick, Input::Cleared(false)),
            Action::Prepare if guard.is_of_job => self.send_to_guard(id, quick, Input::Ready),
            Action::Prepare => {
                let work = &mut self.hosts[id.host.index()].work;
                (work.starts, work.is_demoted) = (work.starts + 1, false);
                self.send_to_guard(id, quick, Input::Ready);
            }
            Action::Ask { .. } | Action::Resume => {
                let (request, now) =
                    (guard.machine.lock_request(action == Action::Resume), self.now.as_nanos());
                self.send_to_agent(id, |conversation| conversation.ask(request, now));
            }
            Action::GiveBack => self.send_to_agent(id, Conversation::release),
            Action::State(state, why) => {
                let state = guard.machine.lock_state(state, &why);
                self.send_to_agent(id, |conversation| conversation.submit(state));
            }
            Action::Farewell(partings) => {
                for parting in partings {
                    self.send(
                        id.host,
                        parting.to.to_string().parse().expect("voters have addresses"),
                        &parting.packet,
                    );
                }
            }
            Action::Run(Job::Check) => {
                let (is_standby, host) = (guard.machine.runs_standby(), &mut self.hosts[id.host.index()]);
                host.work.is_demoted |= is_standby;
                let fails = !is_standby && host.down_since(Scope::Host, self.now).is_some();
                self.send_to_guard(id, quick, Input::Ended(Job::Check, fails.into()));
            }
            Action::Run(_) => {
                guard.runs_command = true;
                if guard.is_of_job {
                    self.start_job_command(id);
                }
            }
            Action::Terminate | Action::Kill if guard.runs_command && !ignores_signals => {
                guard.has_signalled = true;
                let slow = if action == Action::Kill {
                    Duration::ZERO
                } else {
                    self.hosts[id.host.index()].work.stop_time
                };
                self.send_to_guard(id, quick + slow, Input::Ended(Job::Main, TERMINATED));
            }
            Action::Exit(status) => self.end_guard(id, status),
            _ => {}
        }
    }

    fn send_to_agent(&mut self, id: GuardId, request: impl FnOnce(&mut Conversation) -> Vec<u8>) {
        if let Some((conn, conversation)) = self.guard(id).and_then(|guard| guard.link.as_mut()) {
            let message = Message::Data(Conn::Rpc(*conn), request(conversation));
            self.post(id.host, Duration::ZERO, message);
        }
    }

    fn end_guard(&mut self, GuardId { host: id, number }: GuardId, status: u8) {
        let host = &mut self.hosts[id.index()];
        let Some(Guard { parent: (run, child), link, is_of_job, .. }) = host.guards.remove(&number) else {
            return;
        };
        let is_parent_there = run == host.run.number;
        if is_of_job {
            self.on_job_guard_exited(id);
        } else {
            host.locked.remove(&lock_file());
        }
        if let Some((conn, _)) = link {
            self.hang_up_client(id, conn);
        }
        if is_parent_there {
            let (status, output, errors) =
                (ChildStatus::Exited(status.into()), Printed::default(), Printed::default());
            self.post(id, Duration::ZERO, AgentInput::ProgramEnded { id: child, status, output, errors });
        }
    }
}

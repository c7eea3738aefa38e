//! The guard of the duty: the production state machine, as a process that talks RPC to its agent and outlives it.
//!
//! Guards are not killed here; the worlds of [`leases`](crate::leases) do that.

use super::machine::{DUTY, RUN_FILES};
use super::{Event, Machine, SiteWorld};
use crate::agents::plan::Scope;
use crate::agents::planted::Fault;
use crate::agents::world::Message;
use crate::network::HostId;
use villein_agent::io::Input as AgentInput;
use villein_config::guard::{GuardSpec, ORDER, guard_file, protocol};
use villein_core::time::{Duration, Instant};
use villein_guard::{Action, Conversation, GuardAction, GuardInput, GuardMachine, Input, Job, Place};
use villein_model::floating::KernelEvent;
use villein_model::io::{ChildId, ChildStatus, Conn, Printed, Program};

/// Pause between two looks for the next agent.
const SEEK: Duration = Duration::from_millis(100);

/// Exit status after SIGTERM, as a shell shows it.
const TERMINATED: u8 = 143;

pub(super) struct Guard {
    number: u64,
    /// The run of the agent that has started it, and its ID there.
    parent: (u64, ChildId),
    machine: GuardMachine,
    /// The connection to the agent, by its number.
    link: Option<(u64, Conversation)>,
    runs_job: bool,
    timer: Option<Instant>,
}

impl Machine {
    pub(in crate::agents) fn runs_duty(&self) -> bool {
        self.guard.as_ref().is_some_and(|guard| guard.runs_job)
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
        assert!(host.guard.is_none(), "the duty has two guards on host {}", id.index());
        host.files.insert(lock_file(), "guard".into());
        host.locked.insert(lock_file());
        let (parent, machine) = ((host.run.number, child), GuardMachine::new(DUTY.into(), &spec, duty));
        host.guard = Some(Guard { number, parent, machine, link, runs_job: false, timer: None });
        self.send_to_guard(id, Duration::ZERO, Input::Time);
    }

    fn link(&mut self, id: HostId) -> Option<(u64, Conversation)> {
        self.connect(id).map(|(conn, session)| (conn, Conversation::new(session)))
    }

    fn guard(&mut self, id: HostId) -> Option<&mut Guard> {
        self.hosts[id.index()].guard.as_mut()
    }

    pub(super) fn send_to_guard(&mut self, id: HostId, delay: Duration, input: impl Into<GuardInput>) {
        if let Some(number) = self.guard(id).map(|guard| guard.number) {
            self.plan(delay, Event::Guard(id, number, input.into()));
        }
    }

    pub(super) fn signal_guard(&mut self, id: HostId, child: ChildId) {
        let run = self.hosts[id.index()].run.number;
        if self.guard(id).is_some_and(|guard| guard.parent == (run, child)) {
            self.send_to_guard(id, Duration::ZERO, Input::Told(TERMINATED));
        }
    }

    pub(super) fn disconnect_guard(&mut self, id: HostId, is_broken: impl Fn(u64) -> bool) {
        let Some(guard) = self.guard(id) else { return };
        if guard.link.take_if(|(conn, _)| is_broken(*conn)).is_some() {
            let number = guard.number;
            self.send_to_guard(id, Duration::ZERO, Input::Gone("the agent is gone".to_owned(), true));
            self.plan(SEEK, Event::GuardSeeks(id, number));
        }
    }

    pub(super) fn connect_guard(&mut self, id: HostId, number: u64) {
        let Some(guard) = self.guard(id).filter(|guard| guard.number == number) else { return };
        let link = if guard.machine.state().wants_agent() { self.link(id) } else { None };
        if link.is_none() {
            return self.plan(SEEK, Event::GuardSeeks(id, number));
        }
        self.guard(id).expect("it lives").link = link;
        self.on_guard_event(id, number, Input::Connected.into());
    }

    pub(super) fn on_guard_bytes(&mut self, id: HostId, conn: u64, bytes: &[u8]) {
        let place = Place { boot: self.hosts[id.index()].boot.to_string(), now: self.now.as_nanos() };
        let link = self.guard(id).and_then(|guard| guard.link.as_mut());
        let Some((_, conversation)) = link.filter(|(own, _)| *own == conn) else { return };
        let mut inputs = Vec::new();
        conversation.push(bytes);
        conversation.read(&place, &mut inputs).expect("the agent speaks RPC");
        for input in inputs {
            self.send_to_guard(id, Duration::ZERO, input);
        }
    }

    pub(super) fn on_guard_event(&mut self, id: HostId, number: u64, input: GuardInput) {
        let (now, thaw) = (self.now, self.hosts[id.index()].work.frozen_until);
        if now < thaw {
            return self.postpone(thaw, Event::Guard(id, number, input));
        }
        // A state must not be older than the guard's last request.
        let is_state = matches!(input, GuardInput::Kernel(KernelEvent::State(_)));
        let input =
            if is_state { GuardInput::Kernel(self.hosts[id.index()].work.kernel.state()) } else { input };
        let Some(guard) = self.guard(id).filter(|guard| guard.number == number) else { return };
        guard.runs_job &= !matches!(input, GuardInput::Basic(Input::Ended(Job::Main, _)));
        let mut actions = guard.machine.handle(now.as_nanos(), input);
        let will_run = actions.contains(&GuardAction::Basic(Action::Run(Job::Main)));
        if guard.machine.state().is_busy() && !guard.runs_job && !will_run {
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
            self.trace(id, format_args!("GUARD {action:.80?}"));
            match action {
                GuardAction::Basic(action) => self.perform_for_guard(id, action),
                GuardAction::Status(status) => {
                    self.send_to_agent(id, |conversation| conversation.report(DUTY.into(), &status));
                }
                GuardAction::Report(_) => unreachable!("a duty has no runs"),
                GuardAction::Kernel(request) => self.perform_in_kernel(id, request),
            }
        }
    }

    fn perform_for_guard(&mut self, id: HostId, action: Action) {
        let (quick, ignores_signals) = (self.quick(), self.has(Fault::DeafJob));
        let Some(guard) = self.guard(id) else { return };
        match action {
            Action::Clear => self.send_to_guard(id, quick, Input::Cleared(false)),
            Action::Prepare => {
                let work = &mut self.hosts[id.index()].work;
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
                        id,
                        parting.to.to_string().parse().expect("voters have addresses"),
                        &parting.packet,
                    );
                }
            }
            Action::Run(Job::Check) => {
                let (is_standby, host) = (guard.machine.runs_standby(), &mut self.hosts[id.index()]);
                host.work.is_demoted |= is_standby;
                let fails = !is_standby && host.down_since(Scope::Host, self.now).is_some();
                self.send_to_guard(id, quick, Input::Ended(Job::Check, fails.into()));
            }
            Action::Run(_) => guard.runs_job = true,
            Action::Terminate | Action::Kill if guard.runs_job && !ignores_signals => {
                let slow = if action == Action::Kill {
                    Duration::ZERO
                } else {
                    self.hosts[id.index()].work.stop_time
                };
                self.send_to_guard(id, quick + slow, Input::Ended(Job::Main, TERMINATED));
            }
            Action::Exit(status) => self.end_guard(id, status),
            _ => {}
        }
    }

    fn send_to_agent(&mut self, id: HostId, request: impl FnOnce(&mut Conversation) -> Vec<u8>) {
        if let Some((conn, conversation)) = self.guard(id).and_then(|guard| guard.link.as_mut()) {
            let message = Message::Data(Conn::Rpc(*conn), request(conversation));
            self.post(id, Duration::ZERO, message);
        }
    }

    fn end_guard(&mut self, id: HostId, status: u8) {
        let host = &mut self.hosts[id.index()];
        let Some(Guard { parent: (run, child), link, .. }) = host.guard.take() else { return };
        host.locked.remove(&lock_file());
        let is_parent_there = run == host.run.number;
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

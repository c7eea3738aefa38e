//! The production guard of a duty, with all that one boot of its host has around it: the kernel, the commands, and the
//! guard's record of its lease.
//!
//! It draws no random numbers, and always takes the slowest course that the manual allows: the kernel removes an address as
//! late as it can, and `stop` uses most of its time. The world plays the agent, and calls [`Guard::run`] after each input.

use crate::host::Drift;
use crate::leases::kernel::{self, EXPIRY_DELAY, Kernel};
use std::collections::VecDeque;
use std::sync::Arc;
use villein_config::guard::GuardSpec;
use villein_config::guard::protocol::{DutySpec, GuardOrder, GuardSettings};
use villein_core::lease::{self, Event, Grip, Leases, Want, WantId};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_guard::{Action, GuardAction, GuardInput, GuardMachine, Input, Job};
use villein_model::floating::{AddressGroup, KernelRequest};
use villein_rpc::request::Lock;
use villein_rpc::response::{Held, LeaseRecord, Parting};

/// Name of the duty's lease.
pub(crate) const NAME: &str = "www";

/// The IDs of a guard's requests begin here, above those of a world's other clients.
const FIRST_WANT: WantId = 1 << 32;

/// Exit statuses after SIGTERM and SIGKILL.
const TERMINATED: u8 = 143;
const KILLED: u8 = 137;

/// Shortest time between two timers of a guard.
const TIMER_SLACK: Duration = Duration::from_micros(10);

/// What a duty consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Floating addresses and a route, without commands.
    Addresses,
    /// The same, with `start` and `stop`.
    Service,
    /// Only `start` and `stop`, on so many hosts at once.
    Slots(u8),
}

impl Work {
    pub(crate) fn slots(self) -> u8 {
        if let Work::Slots(slots) = self { slots } else { 1 }
    }
}

/// A duty as configured.
pub(crate) struct Duty {
    guard: GuardSpec,
    spec: DutySpec,
    /// Time that `stop` takes.
    stop_time: Duration,
}

impl Duty {
    pub(crate) fn new(work: Work, lease_time: Duration, ends_in: Duration, has_quorum: bool) -> Duty {
        let group = if matches!(work, Work::Slots(_)) { AddressGroup::default() } else { kernel::group() };
        let ends_in = ends_in.max(group.least_ends_in(lease_time));
        let has_no_command = work == Work::Addresses;
        let command = |text: &str| (!has_no_command).then(|| Text::from(text));
        Duty {
            guard: GuardSpec {
                duty: 1,
                waits: true,
                at_most: work.slots(),
                start: command("start"),
                stop: command("stop"),
                ..GuardSpec::default()
            },
            spec: DutySpec {
                work: 1,
                has_no_command,
                has_no_quorum: !has_quorum,
                group,
                settings: GuardSettings { ends_in: ends_in.as_nanos() as u64, ..GuardSettings::default() },
            },
            stop_time: lease_time / 5 + ends_in,
        }
    }
}

/// What a guard needs from the world.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    /// Acquire the lease, or continue this one.
    Want { id: WantId, want: Want, grip: Option<Grip> },
    /// Release the lease, and confirm with [`Guard::on_released`].
    GiveBack(WantId),
    /// The guard is gone, and its agent starts another one.
    Exited(Option<WantId>),
    /// Send these packets, without the agent.
    Farewell(Vec<Parting>),
}

impl Request {
    /// The input that an agent gives its leases for it.
    pub(crate) fn lease_input(&self) -> Option<lease::Input<'static>> {
        Some(match *self {
            Request::Want { id, ref want, grip: None } => lease::Input::Want { id, want: want.clone() },
            Request::Want { id, ref want, grip: Some(grip) } => {
                lease::Input::Resume { id, want: want.clone(), grip }
            }
            Request::GiveBack(id) => lease::Input::GiveBack { id },
            Request::Exited(id) => lease::Input::Abandon { id: id? },
            Request::Farewell(_) => return None,
        })
    }
}

/// The lease that a host relies on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    pub(crate) token: u64,
    pub(crate) slot: u8,
    /// Its end, in the time of the world.
    pub(crate) until: Instant,
}

/// The guards of one boot. All times are those of the world.
#[derive(Clone)]
pub(crate) struct Guard {
    duty: Arc<Duty>,
    drift: Drift,
    machine: Option<GuardMachine>,
    inbox: VecDeque<GuardInput>,
    timer: Instant,
    /// The guard does not run before this time, but the kernel does.
    pub(crate) frozen_until: Instant,
    /// The request that the agent's records belong to.
    want: Option<WantId>,
    next_want: WantId,
    /// When `stop` exits, if it runs.
    stop_ends: Option<Instant>,
    /// The file from which the next guard learns that something runs.
    record: Option<Held>,
    /// It outlasts a killed guard, and ends only with a release.
    lease: Option<Lease>,
    released_token: Option<u64>,
    kernel: Kernel,
}

impl Guard {
    /// A host that has just booted, and runs no guard yet.
    pub(crate) fn new(duty: Arc<Duty>, drift: Drift) -> Guard {
        Guard {
            duty,
            drift,
            machine: None,
            inbox: VecDeque::new(),
            timer: Instant::NEVER,
            frozen_until: Instant::ORIGIN,
            want: None,
            next_want: FIRST_WANT,
            stop_ends: None,
            record: None,
            lease: None,
            released_token: None,
            kernel: Kernel::default(),
        }
    }

    /// The last lease, unless it was released. It may have expired.
    pub(crate) fn lease(&self) -> Option<Lease> {
        self.lease
    }

    pub(crate) fn has_address(&self, now: Instant) -> bool {
        self.kernel.floating(now) > 0
    }

    /// The request that is open at the agent.
    pub(crate) fn want(&self) -> Option<WantId> {
        self.want
    }

    /// Time at which [`Guard::run`] has something to do.
    pub(crate) fn deadline(&self) -> Instant {
        if self.inbox.is_empty() { self.timer.max(self.frozen_until) } else { self.frozen_until }
    }

    /// An agent is ready. It starts a guard, unless one is waiting for it.
    pub(crate) fn on_agent_ready(&mut self) {
        if self.machine.is_some() {
            return self.push(Input::Connected);
        }
        self.replace();
    }

    /// Starts a guard after [`Request::Exited`], unless a new agent has done so since.
    pub(crate) fn replace(&mut self) {
        if self.machine.is_none() {
            self.machine =
                Some(GuardMachine::new(NAME.into(), &self.duty.guard, Some(self.duty.spec.clone())));
            self.push(Input::Time);
        }
    }

    pub(crate) fn on_agent_lost(&mut self) {
        self.want = None;
        self.push(Input::Gone(String::new(), true));
    }

    /// Passes on an event of the leases, as an agent does. The guard's own release goes to these `voters`.
    pub(crate) fn on_event(&mut self, id: WantId, event: &Event, leases: &mut Leases, voters: &[Text]) {
        let record = match *event {
            Event::Held { ref receipt, place, ballot, stop, until } => {
                let packet = leases.farewell(receipt);
                let parting = |to: &Text| Parting { packet: packet.clone(), to: to.clone() };
                LeaseRecord::Held(Held {
                    number: receipt.number,
                    life: receipt.life,
                    place,
                    ballot,
                    stop: stop.as_nanos(),
                    until: until.as_nanos(),
                    farewell: voters.iter().map(parting).collect(),
                    ..Held::default()
                })
            }
            Event::Stop { .. } if self.duty.spec.has_no_command => return,
            Event::Stop { .. } | Event::GiveWay | Event::Lost => LeaseRecord::End(Text::default()),
            Event::Waiting(_) => LeaseRecord::Waiting(Text::default()),
            Event::Refused(_) => LeaseRecord::Refused(Text::default()),
        };
        if self.want == Some(id) {
            self.push(Input::Lease(record));
        }
    }

    pub(crate) fn on_released(&mut self, id: WantId) {
        if self.want.take_if(|want| *want == id).is_some() {
            self.push(Input::Returned);
        }
    }

    /// Has the guard stop its work, release the lease and exit.
    pub(crate) fn terminate(&mut self) {
        self.push(Input::Told(TERMINATED));
    }

    /// Reloads the duty without its `ends_in`.
    pub(crate) fn drop_ends_in(&mut self) {
        let settings = GuardSettings { ends_in: 0, ..self.duty.spec.settings.clone() };
        self.push(GuardInput::Order(GuardOrder::Configure(settings.into())));
    }

    /// Ends the guard at once. Its addresses, its service and its record stay.
    pub(crate) fn kill(&mut self) -> Request {
        self.machine = None;
        self.inbox.clear();
        self.timer = Instant::NEVER;
        self.stop_ends = None;
        Request::Exited(self.want.take())
    }

    /// Queues an input, if a guard runs.
    pub(crate) fn push(&mut self, input: impl Into<GuardInput>) {
        if self.machine.is_some() {
            self.inbox.push_back(input.into());
        }
    }

    /// Handles what is queued, and then the time, in the order of the real driver.
    pub(crate) fn run(&mut self, now: Instant) -> Vec<Request> {
        let mut out = Vec::new();
        if now < self.frozen_until {
            return out;
        }
        if self.kernel.expire(now) && self.machine.is_some() {
            self.inbox.push_front(GuardInput::Kernel(self.kernel.state()));
        }
        if self.stop_ends.take_if(|end| *end <= now).is_some() {
            self.push(Input::Ended(Job::Stop, 0));
        }

        let mut knows_time = false;
        while let Some(machine) = &self.machine {
            let input = match self.inbox.pop_front() {
                Some(input) => input,
                // `start` exits at once, and no command leaves a process.
                None if machine.state().is_busy() => Input::Alone.into(),
                None if !knows_time => Input::Time.into(),
                None => {
                    let due = machine.state().deadline().map_or(Instant::NEVER, Instant::from_nanos);
                    let due = self.drift.world(due).max(now + TIMER_SLACK);
                    self.timer = due.min(self.stop_ends.unwrap_or(Instant::NEVER));
                    break;
                }
            };
            knows_time = matches!(input, GuardInput::Basic(Input::Time));
            self.step(now, input, &mut out);
        }
        out
    }

    fn step(&mut self, now: Instant, input: GuardInput, out: &mut Vec<Request>) {
        let Some(machine) = &mut self.machine else { return };
        let actions = machine.handle(self.drift.local(now).as_nanos(), input);

        if let Some(held) = machine.state().held().filter(|held| Some(held.number) != self.released_token) {
            let until = self.drift.world(Instant::from_nanos(held.until));
            self.lease = Some(Lease { token: held.number, slot: held.place, until });
            if let Some(record) = self.record.as_mut().filter(|record| record.until != held.until) {
                *record = without_leave(held);
            }
        }

        let mut events = Vec::new();
        for action in actions {
            match action {
                GuardAction::Basic(action) => self.perform(now, action, out),
                GuardAction::Kernel(request) => {
                    let gone = self.end_of_address(now, &request);
                    events.extend(self.kernel.perform(request, gone));
                }
                GuardAction::Status(_) | GuardAction::Report(_) => {}
            }
        }
        // A state of the kernel must not be older than a later request, so it overtakes the other inputs.
        if self.machine.is_some() {
            for event in events.into_iter().rev() {
                self.inbox.push_front(GuardInput::Kernel(event));
            }
        }
    }

    fn end_of_address(&self, now: Instant, request: &KernelRequest) -> Instant {
        let KernelRequest::SetAddress { seconds, .. } = *request else { return Instant::NEVER };
        self.drift.world(self.drift.local(now) + Duration::from_secs(seconds.into()) + EXPIRY_DELAY)
    }

    fn perform(&mut self, now: Instant, action: Action, out: &mut Vec<Request>) {
        match action {
            Action::Clear => {
                if let Some(held) = self.record.clone() {
                    self.push(Input::Inherited(held));
                }
                self.push(Input::Cleared(self.record.is_some()));
            }
            Action::Prepare => {
                self.record = self.held().map(without_leave);
                self.push(Input::Ready);
            }
            Action::Settle => self.record = None,
            Action::Ask { .. } => out.extend(self.ask(false)),
            Action::Resume => out.extend(self.ask(true)),
            Action::GiveBack => {
                self.end_lease();
                out.extend(self.want.filter(|_| self.has_agent()).map(Request::GiveBack));
            }
            Action::Farewell(partings) => {
                self.end_lease();
                out.push(Request::Farewell(partings));
            }
            Action::Run(Job::Stop) => {
                self.stop_ends = Some(self.drift.world(self.drift.local(now) + self.duty.stop_time));
            }
            Action::Run(job) => self.push(Input::Ended(job, 0)),
            Action::KillStop => {
                if self.stop_ends.take().is_some() {
                    self.push(Input::Ended(Job::Stop, KILLED));
                }
            }
            Action::Exit(_) => out.push(self.kill()),
            Action::Terminate | Action::Kill | Action::KillCheck | Action::State(..) | Action::Say(_) => {}
        }
    }

    fn held(&self) -> Option<&Held> {
        self.machine.as_ref()?.state().held()
    }

    fn end_lease(&mut self) {
        if let Some(lease) = self.lease.take() {
            self.released_token = Some(lease.token);
        }
    }

    /// Whether a request arrives. A guard that was frozen may not have noticed yet that its agent is gone.
    fn has_agent(&self) -> bool {
        !self.inbox.iter().any(|input| matches!(input, GuardInput::Basic(Input::Gone(..))))
    }

    fn ask(&mut self, resumes: bool) -> Option<Request> {
        if !self.has_agent() {
            return None;
        }
        let id = self.next_want;
        self.next_want += 1;
        self.want = Some(id);
        // A guard ignores what answers its earlier request.
        self.inbox.retain(|input| !matches!(input, GuardInput::Basic(Input::Lease(_))));

        let Lock { name, at_most, priority, take_back: takes_back, wait: waits, ends_in, resume, .. } =
            self.machine.as_ref()?.lock_request(resumes);
        let want =
            Want { name, at_most, priority, takes_back, waits, ends_in: Duration::from_nanos(ends_in) };
        let grip = resume.map(|lease| Grip {
            life: lease.life,
            number: lease.number,
            place: lease.place,
            ballot: lease.ballot,
            until: Instant::from_nanos(lease.until),
        });
        Some(Request::Want { id, want, grip })
    }
}

/// A lease as a guard records it.
fn without_leave(held: &Held) -> Held {
    Held { farewell: Vec::new(), ..held.clone() }
}

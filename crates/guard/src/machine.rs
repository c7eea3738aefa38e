//! The complete interface of a guard: its [`GuardState`], with the kernel's addresses and the status for its agent.

use super::checks::{CheckFailure, CheckKind};
use super::phase::Command;
use super::{Action, AddressHolder, GuardState, Input};
use villein_config::guard::protocol::{
    CheckMethod, DutySpec, GuardOrder, GuardSettings, GuardStatus, REVISION, RunReport,
};
use villein_config::guard::{GuardSpec, Nanos};
use villein_core::text::Text;
use villein_model::floating::{KernelEvent, KernelRequest};
use villein_model::io::tls::Validity;
use villein_rpc::request::{Ability, Lock, LockState};
use villein_rpc::response::LeaseRecord;

/// Any input of a guard.
#[derive(Clone, Debug)]
pub enum GuardInput {
    /// About time, processes and the lease.
    Basic(Input),
    /// A report of the kernel.
    Kernel(KernelEvent),
    /// A [`CheckMethod::Connect`] has ended, with the status line of the response or an error, and the certificate that it
    /// has seen.
    Probed(Result<Vec<u8>, String>, Option<Validity>),
    /// An order of the agent.
    Order(GuardOrder),
}

impl From<Input> for GuardInput {
    fn from(input: Input) -> GuardInput {
        GuardInput::Basic(input)
    }
}

/// Any action of a guard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuardAction {
    /// About processes and the lease.
    Basic(Action),
    /// Make this request of the kernel, after [`AddressHolder::revalidate`].
    Kernel(KernelRequest),
    /// Send this to the agent.
    Status(GuardStatus),
    /// Send this to the agent.
    Report(RunReport),
}

/// The state machine of a guard.
#[derive(Clone, Debug)]
pub struct GuardMachine {
    state: GuardState,
    request: Lock,
    /// See [`DutySpec::work`]; `None` for `villein lock`, which reports no status.
    work: Option<u64>,
    /// The status that the current agent has got last.
    reported: Option<GuardStatus>,
    /// The same for the run of a job.
    reported_run: Option<RunReport>,
    grants: u64,
}

impl GuardMachine {
    /// A guard for the lease of this name. It begins with the first input.
    pub fn new(name: Text, spec: &GuardSpec, duty: Option<DutySpec>) -> GuardMachine {
        let wishes = spec.wishes();
        let work = duty.as_ref().map(|duty| duty.work);
        let duty = duty.unwrap_or_else(|| {
            let settings = GuardSettings::of_lock(&wishes, spec.check.as_deref().unwrap_or_default());
            let settings = GuardSettings { fingerprint: spec.duty, priority: spec.priority, ..settings };
            DutySpec { settings, ..DutySpec::default() }
        });
        GuardMachine {
            state: GuardState::with_duty(wishes, duty),
            request: spec.request(name),
            work,
            reported: None,
            reported_run: None,
            grants: 0,
        }
    }

    /// Makes the guard exit at this time if it is still waiting to start its command.
    #[must_use]
    pub fn waiting_until(mut self, limit: Option<Nanos>) -> GuardMachine {
        self.state.wait_until = limit;
        self
    }

    /// Handles an input, and returns the actions in their order.
    pub fn handle(&mut self, now: Nanos, input: impl Into<GuardInput>) -> Vec<GuardAction> {
        let input = input.into();
        if matches!(input, GuardInput::Basic(Input::Connected) | GuardInput::Order(GuardOrder::Ping)) {
            self.reported = None;
            self.reported_run = None;
        }
        self.grants += u64::from(matches!(input, GuardInput::Basic(Input::Lease(LeaseRecord::Held(_)))));
        let mut basic_actions = Vec::new();
        self.state.step(now, input, &mut basic_actions);
        let mut actions: Vec<GuardAction> = self.state.requests.drain(..).map(GuardAction::Kernel).collect();
        // The agent needs the status to interpret the requests that follow.
        if let Some(status) = self.status()
            && self.reported.as_ref() != Some(&status)
        {
            self.reported = Some(status.clone());
            actions.push(GuardAction::Status(status));
        }
        if self.reported_run != self.state.run.report {
            self.reported_run = self.state.run.report;
            actions.extend(self.reported_run.map(GuardAction::Report));
        }
        actions.extend(basic_actions.into_iter().map(GuardAction::Basic));
        actions
    }

    /// The lease, the deadline, and what the guard waits for.
    pub fn state(&self) -> &GuardState {
        &self.state
    }

    /// The state of the addresses and routes.
    pub fn addresses(&self) -> &AddressHolder {
        &self.state.addresses
    }

    /// Method and timeout of the check that [`Action::Run`] has asked for.
    pub fn check(&self) -> Option<(&CheckMethod, Nanos)> {
        self.state.checks.running(&self.state.settings)
    }

    /// Whether that is the command `standby`, whose output belongs in the log.
    pub fn runs_standby(&self) -> bool {
        self.state.checks.is_running(CheckKind::Standby)
    }

    /// The request for [`Action::Ask`], or for [`Action::Resume`] if it `resumes`.
    pub fn lock_request(&self, resumes: bool) -> Lock {
        let bid = self.state.candidacy.bid();
        let resume = if resumes { self.state.held().map(GuardSpec::resume) } else { None };
        Lock {
            priority: bid.priority,
            take_back: bid.preempts,
            ends_in: bid.ends_in,
            duty: self.state.settings.fingerprint,
            resume,
            ..self.request.clone()
        }
    }

    /// The request for [`Action::State`].
    pub fn lock_state(&self, state: Ability, why: &str) -> LockState {
        LockState {
            name: self.request.name.clone(),
            duty: self.state.settings.fingerprint,
            lock: 0,
            state,
            why: why.into(),
        }
    }

    fn status(&self) -> Option<GuardStatus> {
        let state = &self.state;
        if state.phase.has_exited() {
            return None;
        }
        let has_started = state.is_work_up() || state.phase.command() == Some(Command::Detached);
        Some(GuardStatus {
            work: self.work?,
            stops_at_once: state.stops_at_once(),
            is_claimed: state.candidacy.is_claimed(),
            release_reason: state.history.release_reason.clone(),
            degraded: state.degraded(),
            conflicts: state.addresses.conflicts(),
            occupied: state.addresses.occupied(),
            has_no_quorum: state.has_no_quorum,
            grants: Some(self.grants),
            revision: REVISION,
            unreachable: state.reachability.unreachable(),
            passes: if state.settings.may_fail { state.checks.passes() } else { 0 },
            certificate: state.checks.certificate(),
            only_awaits_retry: state.candidacy.only_awaits_retry()
                && state.is_eligible()
                && !state.awaits_standby(),
            started: if has_started { state.held().map(|lease| lease.number) } else { None },
        })
    }
}

impl GuardState {
    pub(super) fn on_probed(&mut self, now: Nanos, result: Result<Vec<u8>, String>, out: &mut Vec<Action>) {
        let result = result.and_then(|response| match self.checks.running(&self.settings) {
            Some((CheckMethod::Connect { http: Some(http), .. }, _)) => http.judge(&response),
            _ => Ok(()),
        });
        self.on_checked(now, result.map_err(CheckFailure::Probe), out);
    }
}

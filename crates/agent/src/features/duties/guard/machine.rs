//! The complete interface of a guard. [`GuardState`] and its inputs and actions are released, so what came later is added here.

use super::checks::CheckFailure;
use super::protocol::{CheckMethod, DutySpec, GuardOrder, GuardSettings, GuardStatus};
use super::state::Phase;
use super::{Action, AddressHolder, GuardSpec, GuardState, Input, Nanos};
use crate::model::floating::{KernelEvent, KernelRequest};
use villein_core::text::Text;
use villein_rpc::request::{Ability, Lock, LockState};

/// Anything that a guard learns.
#[derive(Clone, Debug)]
pub enum GuardInput {
    /// About time, processes and the lease.
    Basic(Input),
    /// A report of the kernel.
    Kernel(KernelEvent),
    /// A [`CheckMethod::Connect`] has ended, with the status line of the response or an error.
    Probed(Result<Vec<u8>, String>),
    /// An order of the agent.
    Order(GuardOrder),
}

impl From<Input> for GuardInput {
    fn from(input: Input) -> GuardInput {
        GuardInput::Basic(input)
    }
}

/// Anything that a guard does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuardAction {
    /// About processes and the lease.
    Basic(Action),
    /// Make this request of the kernel, after [`AddressHolder::revalidate`].
    Kernel(KernelRequest),
    /// Send this to the agent.
    Status(GuardStatus),
}

/// The state machine of a guard.
#[derive(Debug)]
pub struct GuardMachine {
    state: GuardState,
    request: Lock,
    /// See [`DutySpec::work`]; `None` for `villein lock`, which reports no status.
    work: Option<u64>,
    /// What the present agent was told last.
    reported: Option<GuardStatus>,
}

impl GuardMachine {
    /// A guard for the lease of this name. It begins with the first input.
    pub fn new(name: Text, spec: &GuardSpec, duty: Option<DutySpec>) -> GuardMachine {
        let (wishes, work) = (spec.wishes(), duty.as_ref().map(|duty| duty.work));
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
        let (input, mut actions) = (input.into(), Vec::new());
        if matches!(input, GuardInput::Basic(Input::Connected)) {
            self.reported = None;
        }
        self.state.step(now, input, &mut actions);
        // The agent needs the status to interpret the requests that follow.
        let status = self.status().filter(|status| self.reported.as_ref() != Some(status));
        let status = status.inspect(|status| self.reported = Some(status.clone()));
        let kernel = self.state.requests.drain(..).map(GuardAction::Kernel);
        kernel
            .chain(status.map(GuardAction::Status))
            .chain(actions.into_iter().map(GuardAction::Basic))
            .collect()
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
        Some((self.state.checks.method(&self.state.settings)?, self.state.settings.timeout))
    }

    /// The request for [`Action::Ask`], or for [`Action::Resume`] if it `resumes`.
    pub fn lock_request(&self, resumes: bool) -> Lock {
        let (bid, duty) = (self.state.bid, self.state.settings.fingerprint);
        let resume = self.state.held().filter(|_| resumes).map(GuardSpec::resume);
        Lock {
            priority: bid.priority,
            take_back: bid.preempts,
            ends_in: bid.ends_in,
            duty,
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

    /// Whether it emits [`GuardAction::Status`].
    pub fn has_status(&self) -> bool {
        self.work.is_some()
    }

    fn status(&self) -> Option<GuardStatus> {
        let state = &self.state;
        Some(GuardStatus {
            work: self.work.filter(|_| state.phase != Phase::Over)?,
            stops_at_once: state.stops_at_once(),
            is_claimed: state.claim.is_some(),
            release_reason: state.release_reason.clone(),
            degraded: state.degraded(),
            conflicts: state.addresses.conflicts(),
        })
    }
}

impl GuardState {
    pub(super) fn on_probed(&mut self, now: Nanos, result: Result<Vec<u8>, String>, out: &mut Vec<Action>) {
        let result = result.and_then(|response| match self.checks.method(&self.settings) {
            Some(CheckMethod::Connect { http: Some(http), .. }) => http.judge(&response),
            _ => Ok(()),
        });
        self.on_checked(now, result.map_err(CheckFailure::Probe), out);
    }
}

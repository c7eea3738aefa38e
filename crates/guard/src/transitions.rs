//! Every change of a guard's phase, in the order in which a lease passes through them.
//!
//! The other files decide when a transition is due. This one performs it, with the actions that belong to it.
//!
//! Invariants: nothing starts unless the lease has time left. A lease is released only when no process, address or route
//! remains and `-stop` has succeeded.

use super::phase::{Command, NextStep, Phase, Step, Stopping, Work};
use super::state::GuardState;
use super::termination::{Policy, Termination};
use super::{Action, Job, LOST, SECOND};
use villein_config::guard::Nanos;
use villein_rpc::request::Ability;
use villein_rpc::response::Held;

/// Shortest time for which `villein lock` retries `-stop`. The guard of a duty never gives up.
const STOP_RETRY_TIME: Nanos = 60 * SECOND;

/// What must be undone in addition to stopping the processes.
#[derive(Clone, Copy)]
struct Cleanup {
    needs_stop: bool,
    /// See [`Stopping::is_recorded`].
    is_recorded: bool,
}

impl GuardState {
    /// Begins to stop what earlier guards have left. Nothing interrupts that.
    pub(super) fn begin_clearing(&mut self, out: &mut Vec<Action>) {
        let next = if self.wishes.only_clears { NextStep::Exit(0) } else { NextStep::Retry(0) };
        self.enter(Phase::Clearing { lease: None, next });
        out.push(Action::Clear);
        if self.wishes.is_duty {
            out.push(Action::State(Ability::Able, String::new()));
        }
    }

    /// The processes of earlier guards are gone. Their addresses, and a service if one `may_run`, are stopped like the
    /// guard's own work.
    pub(super) fn finish_clearing(&mut self, may_run: bool, out: &mut Vec<Action>) {
        let Phase::Clearing { next, .. } = self.phase else { return };
        let cleanup = Cleanup { needs_stop: may_run && self.wishes.has_stop, is_recorded: may_run };
        self.enter_stopping(cleanup, next, out);
    }

    pub(super) fn request_lease(&mut self, out: &mut Vec<Action>) {
        self.enter(Phase::Requesting { lease: None, logged_reason: String::new() });
        self.agent.open_request();
        self.history.exit_status = None;
        self.history.is_cut_short = false;
        self.history.release_reason = None;
        let bid = self.renew_bid();
        out.push(Action::Ask { takes_back: bid.preempts });
    }

    /// Returns to standby, because the agent has gone and the request with it.
    pub(super) fn wait_for_agent(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if self.held().is_some() {
            // The lease came too late to be used. The next one has another fencing token, so this one must go.
            self.begin_stopping(NextStep::Retry(0), out);
        } else {
            self.agent.forget_request();
            self.enter(Phase::Standby { until: now });
        }
    }

    /// Accepts a lease. Nothing starts before the driver has recorded it, or a later guard could not stop the work.
    pub(super) fn activate(&mut self, lease: Held, out: &mut Vec<Action>) {
        self.enter(Phase::Active { lease, step: Step::Preparing });
        out.push(Action::Prepare);
    }

    /// Records that a step is complete, and takes the next one.
    pub(super) fn complete_step(&mut self, now: Nanos, completed: Step, out: &mut Vec<Action>) {
        self.set_step(completed);
        self.take_next_step(now, out);
    }

    /// Continues after a complete step. If the lease has no time left, either an extension calls this again or the next
    /// tick stops the guard.
    pub(super) fn take_next_step(&mut self, now: Nanos, out: &mut Vec<Action>) {
        match self.phase.step() {
            Some(Step::Prepared) if self.wishes.is_job => self.claim_run(now),
            Some(Step::Prepared) if self.wishes.has_fence => self.start_fence(now, out),
            Some(Step::Prepared | Step::Claimed | Step::Fenced) => self.start_work(now, out),
            _ => {}
        }
    }

    /// Runs `-fence`, if the lease has time left.
    fn start_fence(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if !self.has_time_left(now) {
            return;
        }
        self.set_step(Step::Fencing);
        self.spawn(now, Job::Fence, out);
    }

    /// Adds the addresses and routes, or starts the command if they are there. Like `-fence`, both need time left.
    pub(super) fn start_work(&mut self, now: Nanos, out: &mut Vec<Action>) {
        let Phase::Active { lease, step } = &self.phase else { return };
        if !self.has_time_left(now) {
            return;
        }
        debug_assert!(!matches!(step, Step::Started(_)), "work starts once under a lease");
        debug_assert!(
            !self.wishes.has_fence || matches!(step, Step::Fenced | Step::Placing { .. }),
            "`-fence` precedes the work"
        );
        debug_assert!(!self.wishes.is_job || *step == Step::Claimed, "a job runs only under its claim");
        self.history.last_start = now;
        self.wait_until = None;
        self.addresses.hold(lease.until);
        // The command may bind to the addresses, so it waits for them.
        if !self.addresses.is_complete() {
            self.set_step(Step::Placing { since: now });
            return;
        }
        let command = if !self.has_command {
            Command::Serving
        } else if self.history.has_detached {
            Command::Detached
        } else {
            Command::Running
        };
        self.set_step(Step::Started(Work { since: now, command, needs_stop: self.wishes.has_stop }));
        if command == Command::Running {
            self.overlaps.on_start();
            self.spawn(now, Job::Main, out);
        }
    }

    /// Runs `start` again if an overlap calls for that. An earlier run must finish first.
    pub(super) fn repeat_start(&mut self, now: Nanos, work: Work, out: &mut Vec<Action>) {
        let is_due = self.settings.start_after_overlap && self.overlaps.may_have_undone_start();
        let has_finished = self.wishes.serves && work.command == Command::Serving;
        if !is_due || !has_finished || !self.has_time_left(now) {
            return;
        }

        self.log.print("Another host has run the duty too. Running 'start' again.");
        self.overlaps.on_start();
        self.set_step(Step::Started(Work { command: Command::Running, ..work }));
        self.spawn(now, Job::Main, out);
    }

    /// Keeps the lease although the command has exited, because what it has started runs on.
    pub(super) fn outlast_command(&mut self, work: Work, command: Command) {
        self.set_step(Step::Started(Work { command, ..work }));
    }

    /// Skips `-stop` for the current work, on an operator's word that it has stopped.
    pub(super) fn waive_stop(&mut self, work: Work) {
        self.set_step(Step::Started(Work { needs_stop: false, ..work }));
    }

    /// Stops everything, and then exits.
    pub(super) fn shut_down(&mut self, now: Nanos, status: u8, out: &mut Vec<Action>) {
        self.history.min_hold = 0;
        match &mut self.phase {
            Phase::New | Phase::Exited { .. } => {}
            Phase::Standby { .. } | Phase::Requesting { .. } | Phase::Active { .. } => {
                self.begin_stopping(NextStep::Exit(status), out);
            }
            // These phases must run to their end. If the guard exits anyway, the earlier status applies.
            Phase::Clearing { next, .. }
            | Phase::Stopping(Stopping { next, .. })
            | Phase::Releasing { next, .. } => {
                if matches!(next, NextStep::Retry(_)) {
                    *next = NextStep::Exit(status);
                }
            }
            Phase::Lingering { next, .. } => {
                let next = *next;
                self.release(now, next, out);
            }
        }
    }

    /// Stops everything because the lease is ending.
    pub(super) fn lose_lease(&mut self, out: &mut Vec<Action>) {
        self.history.min_hold = 0;
        let next = if self.wishes.is_duty { NextStep::Retry(0) } else { NextStep::Exit(LOST) };
        self.begin_stopping(next, out);
    }

    /// Begins to stop all that this guard has started. While it waits for a lease, that is at most a check.
    pub(super) fn begin_stopping(&mut self, mut next: NextStep, out: &mut Vec<Action>) {
        self.history.is_cut_short |= next == NextStep::Exit(LOST) && self.phase.is_active() && self.is_busy;
        if let Some(Command::Exited { status, .. }) = self.phase.command() {
            // The job has run to its end, so it must not run again, whatever ends the wait for its processes.
            next = NextStep::Exit(status);
            if self.is_busy {
                self.warn_of_leftovers();
            }
        }

        let needs_stop = self.phase.work().is_some_and(|work| work.needs_stop);
        let cleanup = Cleanup { needs_stop, is_recorded: self.phase.is_active() };
        self.enter_stopping(cleanup, next, out);
    }

    fn enter_stopping(&mut self, cleanup: Cleanup, next: NextStep, out: &mut Vec<Action>) {
        self.checks.cancel(out);
        self.addresses.probe(false);
        if self.phase.is_active() {
            // A claim lasts for one lease.
            self.candidacy.drop_claim();
        }
        let stop_first = match self.phase.command() {
            // A `-start` that still runs is stopped first, or it could bring the service up after `-stop`.
            Some(Command::Running | Command::Exited { .. }) => false,
            Some(Command::Detached) => true,
            Some(Command::Serving) | None => self.wishes.serves,
        };
        let retry_time =
            if self.wishes.is_duty { None } else { Some(STOP_RETRY_TIME.max(self.settings.ends_in)) };
        let policy = Policy { stop_first, grace: self.settings.grace, retry_time };
        let lease = self.held().cloned();
        self.enter(Phase::Stopping(Stopping {
            warns_of_expiry: lease.is_some(),
            lease,
            next,
            termination: Termination::new(policy, cleanup.needs_stop),
            is_recorded: cleanup.is_recorded,
            stop_failure: String::new(),
        }));
    }

    /// Everything has stopped. Releases the lease, unless `-at-least` or the report of a job keeps it.
    pub(super) fn finish_stopping(&mut self, now: Nanos, out: &mut Vec<Action>) {
        let Phase::Stopping(stopping) = &self.phase else { return };
        debug_assert!(self.is_clean(), "the record of the work is cleared only when nothing of it remains");
        if stopping.is_recorded {
            out.push(Action::Settle);
        }
        let next = stopping.next;
        let will_exit = matches!(next, NextStep::Exit(_));
        let until = self.end_run(now).unwrap_or(self.history.last_start + self.history.min_hold);
        match self.held() {
            Some(lease) if will_exit && now < until.min(lease.until) => {
                self.enter(Phase::Lingering { lease: lease.clone(), until, next });
            }
            _ => self.release(now, next, out),
        }
    }

    /// Releases the lease, or withdraws the request, through the agent if that is possible.
    pub(super) fn release(&mut self, now: Nanos, next: NextStep, out: &mut Vec<Action>) {
        debug_assert!(self.is_clean(), "a lease is released only when nothing of the work remains");
        if self.agent.has_open_request() && self.agent.is_connected() {
            self.enter(Phase::Releasing { lease: self.held().cloned(), since: now, next });
            out.push(Action::GiveBack);
        } else {
            self.finish_release(now, next, out);
        }
    }

    /// Forgets the lease. If no agent has notified the voters that it is free, the guard does.
    pub(super) fn finish_release(&mut self, now: Nanos, next: NextStep, out: &mut Vec<Action>) {
        debug_assert!(self.is_clean(), "the voters learn of a release only when nothing of the work remains");
        if let Some(lease) = self.held()
            && now < lease.until
            && self.agent.needs_direct_release()
        {
            out.push(Action::Farewell(lease.farewell.clone()));
        }
        self.agent.forget_request();
        // The next agent starts its own guard for a duty.
        let is_orphaned = self.wishes.is_duty && !self.agent.is_connected();
        match next {
            NextStep::Retry(_) if is_orphaned => self.exit(None, LOST, out),
            NextStep::Retry(delay) => self.enter(Phase::Standby { until: now + delay }),
            NextStep::Exit(status) => {
                let status = self.history.exit_status.unwrap_or(status);
                // A command that ends cleanly on SIGTERM has not finished its work.
                self.exit(None, if status == 0 && self.history.is_cut_short { LOST } else { status }, out);
            }
        }
    }

    /// Exits without a release, so that no other host gets the lease before it expires.
    pub(super) fn abandon_lease(&mut self, out: &mut Vec<Action>) {
        self.exit(self.held().cloned(), LOST, out);
    }

    fn exit(&mut self, lease: Option<Held>, status: u8, out: &mut Vec<Action>) {
        self.log.print_missed_renewal(self.agent.is_connected());
        self.enter(Phase::Exited { lease });
        out.push(Action::Exit(status));
    }

    fn enter(&mut self, next: Phase) {
        debug_assert!(self.phase.may_precede(&next), "{:?} cannot lead to {next:?}", self.phase);
        self.phase = next;
    }

    pub(super) fn set_step(&mut self, next: Step) {
        debug_assert!(self.phase.is_active(), "work advances only under a lease");
        if let Phase::Active { step, .. } = &mut self.phase {
            *step = next;
        }
    }

    /// Runs a command that needs the lease.
    fn spawn(&mut self, now: Nanos, job: Job, out: &mut Vec<Action>) {
        debug_assert!(
            self.phase.is_active() && self.has_time_left(now),
            "nothing starts unless the lease has time left"
        );
        self.is_busy = true;
        out.push(Action::Run(job));
    }

    /// Whether no process, address or route remains, and `-stop` has succeeded or is not needed.
    fn is_clean(&self) -> bool {
        let has_stopped = match &self.phase {
            Phase::Stopping(stopping) => !self.is_busy && stopping.termination.is_stop_satisfied(),
            // These follow a clean `Stopping`, and start nothing.
            Phase::Lingering { .. } | Phase::Releasing { .. } => true,
            _ => false,
        };
        has_stopped && self.addresses.is_removed()
    }
}

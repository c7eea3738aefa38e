//! The commands that a guard runs under its lease, and what the exit of each one means.

use super::checks::{CheckFailure, CheckKind};
use super::eligibility::PROOF;
use super::state::{GuardState, NextStep, Phase};
use super::termination::{Rules, Stopped, Termination, last_moment};
use super::{Action, Job, LOST, NOT_NOW, Nanos, SECOND};
use villein_core::gotext::duration;
use villein_core::time::Duration;
use villein_rpc::request::Ability;

/// Time for which a guard waits for the reason why its lease was not extended.
const REASON: Nanos = SECOND / 5;
/// Time for which a command that waits for its lease waits for the next agent too.
pub(super) const NO_AGENT: Nanos = 60 * SECOND;
/// Time in which the agent confirms that it has the lease back.
pub(super) const PATIENCE: Nanos = 2 * SECOND;
/// Time in which the lease must become long enough for addresses. Voters grant `ends_in` only once they have stored it.
pub(super) const PLACING: Nanos = 10 * SECOND;
/// A command of a duty that ends sooner, and well, has probably started something.
const AT_ONCE: Nanos = SECOND;
/// Time for which `villein lock` tries `-stop`.
const STOP_PATIENCE: Nanos = 60 * SECOND;

/// A time for people.
fn duration_text(time: Nanos) -> String {
    let unit = if time < SECOND { 1_000_000 } else { SECOND / 10 };
    duration(Duration::from_nanos(time / unit * unit))
}

impl GuardState {
    /// Begins to end what earlier guards have left. Nothing interrupts that.
    pub(super) fn clear(&mut self, out: &mut Vec<Action>) {
        self.phase =
            Phase::Clearing(if self.wishes.only_clears { NextStep::Exit(0) } else { NextStep::Again(0) });
        out.push(Action::Clear);
        if self.wishes.is_duty {
            out.push(Action::State(Ability::Able, String::new()));
        }
    }

    /// Takes note that no earlier guard has left a process.
    pub(super) fn on_cleared(&mut self, may_run: bool, out: &mut Vec<Action>) {
        let Phase::Clearing(then) = self.phase else { return };
        self.has_run = may_run && self.wishes.has_stop;
        self.is_prepared = may_run;
        self.wishes.at_least = if self.wishes.only_clears { 0 } else { self.wishes.at_least };
        self.end(then, out);
    }

    pub(super) fn on_time(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if self.is_held() && !self.has_time(now) {
            // The agent explains an end at the usual time only.
            self.unexplained = Some(if self.stops_at_once() { now } else { now + REASON });
            self.release_reason = Some("its lease was not renewed in time".to_owned());
            self.lose(out);
        }
        if self.unexplained.is_some_and(|until| now >= until) {
            self.explain();
        }
        if self.wait_deadline().is_some_and(|until| now >= until) {
            if !self.wishes.is_quiet {
                self.print("Timed out waiting for the lease. The command was not run.");
            }
            self.on_stop_requested(now, NOT_NOW, out);
        }
    }

    /// Ends everything, and then the guard.
    pub(super) fn on_stop_requested(&mut self, now: Nanos, status: u8, out: &mut Vec<Action>) {
        self.wishes.at_least = 0;
        let then = NextStep::Exit(status);
        match &mut self.phase {
            Phase::Over => {}
            Phase::Keeping(_, after) => {
                let after = *after;
                self.release(now, after, out);
            }
            Phase::Clearing(after) | Phase::Ending(after) | Phase::Returning(_, after) => {
                if matches!(after, NextStep::Again(_)) {
                    *after = then;
                }
            }
            _ => self.end(then, out),
        }
    }

    /// Ends everything because the lease ends.
    pub(super) fn lose(&mut self, out: &mut Vec<Action>) {
        self.wishes.at_least = 0;
        let then = if self.wishes.is_duty { NextStep::Again(0) } else { NextStep::Exit(LOST) };
        self.end(then, out);
    }

    /// The lease is asked for again after this pause, unless the user does not want to wait.
    pub(super) fn again_or(&self, pause: Nanos) -> NextStep {
        if self.wishes.waits { NextStep::Again(pause) } else { NextStep::Exit(NOT_NOW) }
    }

    /// Begins to end all that runs.
    pub(super) fn end(&mut self, then: NextStep, out: &mut Vec<Action>) {
        self.checks.cancel(out);
        if self.is_held() {
            self.claim = None;
        }
        let rules = Rules {
            // A `start` that still runs is ended first, or it could bring the service up behind `stop`.
            stop_first: self.wishes.serves && self.phase != Phase::Working || self.phase == Phase::Idle,
            grace: self.settings.grace,
            patience: (!self.wishes.is_duty).then_some(STOP_PATIENCE.max(self.settings.ends_in)),
        };
        self.ending = Termination::new(rules, self.has_run);
        self.is_late = self.held.is_none();
        self.phase = Phase::Ending(then);
    }

    fn run(&mut self, job: Job, out: &mut Vec<Action>) {
        self.is_busy = true;
        out.push(Action::Run(job));
    }

    /// Begins what is done under a lease, if there is time for it. If not, the lease is about to end, which is noticed
    /// elsewhere.
    pub(super) fn begin(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if !self.has_time(now) {
            return;
        }
        if self.wishes.has_fence && self.phase == Phase::Preparing {
            self.phase = Phase::Fencing;
            return self.run(Job::Fence, out);
        }
        (self.began, self.wait_until) = (now, None);
        self.addresses.hold(self.span().map_or(0, |(_, until)| until));
        if !self.addresses.is_complete() {
            self.phase = Phase::Placing;
            return;
        }
        self.has_run = self.wishes.has_stop;
        if !self.has_command {
            self.phase = Phase::Serving;
        } else if self.is_idle {
            self.phase = Phase::Idle;
        } else {
            self.phase = Phase::Working;
            self.run(Job::Main, out);
        }
    }

    pub(super) fn on_ended(&mut self, now: Nanos, job: Job, status: u8, out: &mut Vec<Action>) {
        if job == Job::Main && !self.wishes.serves && !self.wishes.is_duty {
            self.status = Some(status);
        }
        match (job, self.phase) {
            (Job::Check, _) if status == 0 => self.on_checked(now, Ok(()), out),
            (Job::Check, _) => self.on_checked(now, Err(CheckFailure::Status(status)), out),
            (Job::Stop, _) => self.on_stopped(now, status),
            (Job::Fence, Phase::Fencing) if status == 0 => self.begin(now, out),
            (Job::Main, Phase::Working) if status == 0 && self.wishes.serves => self.phase = Phase::Serving,
            (Job::Main, Phase::Working) if self.wishes.is_duty && !self.wishes.serves => {
                self.on_run_ended(now, status, out);
            }
            (Job::Main, Phase::Working) if !self.wishes.serves => self.end(NextStep::Exit(status), out),
            (Job::Fence | Job::Main, Phase::Fencing | Phase::Working) => {
                let name = self.named(job);
                self.print(format!("The {name} command failed with status {status}."));
                let why =
                    self.release_reason.insert(format!("its {name} command failed with status {status}"));
                let pause = self.record.fail(why.clone());
                let then = if job == Job::Main { NextStep::Again(pause) } else { self.again_or(pause) };
                self.end(then, out);
            }
            _ => {}
        }
    }

    /// Decides what follows the command of a duty: another host's turn, unless it has probably started something.
    fn on_run_ended(&mut self, now: Nanos, status: u8, out: &mut Vec<Action>) {
        let ran = now.saturating_sub(self.began);
        if status == 0 && ran < AT_ONCE {
            (self.is_idle, self.phase) = (true, Phase::Idle);
            self.print(
                "The 'run' command exited immediately with status 0. If it starts a daemon, use 'start' and 'stop'. \
                 This host keeps the lease, and runs the command again at the next reload.",
            );
            return;
        }
        let how = format!("with status {status} after {}", duration_text(ran));
        let pause = self.fail_work(now, format!("its command exited with status {status}"), out);
        self.print(format!(
            "The command exited {how}. Requesting the lease again in {}.",
            duration_text(pause)
        ));
    }

    /// Gives up the lease because the work has failed. Returns the back-off, which grows only if it fails soon after its start.
    pub(super) fn fail_work(&mut self, now: Nanos, why: String, out: &mut Vec<Action>) -> Nanos {
        let pause = if now >= self.began + PROOF { SECOND } else { self.record.fail(why.clone()) };
        self.release_reason = Some(why);
        self.end(NextStep::Again(pause), out);
        pause
    }

    /// Keeps the addresses and routes, starts the command once they are there, and gives up if they cannot be added.
    fn pass_addresses(&mut self, now: Nanos, out: &mut Vec<Action>) {
        self.addresses.poll(now, &mut self.requests);
        self.messages.extend(self.addresses.take_warning());
        if self.phase == Phase::Placing && self.addresses.is_complete() {
            self.begin(now, out);
        }
        let is_overdue = self.phase == Phase::Placing && now >= self.began + PLACING;
        let too_short =
            is_overdue.then_some("its lease is too short for addresses; set lease_time to at least 3s");
        if let Some(why) =
            self.addresses.failure(now).or(too_short).filter(|_| self.is_held()).map(str::to_owned)
        {
            self.print(format!("Giving up the lease: {why}"));
            self.fail_work(now, why, out);
        }
    }

    fn on_stopped(&mut self, now: Nanos, status: u8) {
        // It may have left something.
        self.is_busy = true;
        let name = self.named(Job::Stop);
        let how = match self.ending.on_stopped(now, status) {
            None => return,
            Some(Stopped::Well(taken)) => return self.advise(taken),
            Some(Stopped::Badly(status)) => format!("failed with status {status}"),
            Some(Stopped::Slowly(taken)) => format!("timed out after {}", duration_text(taken)),
        };
        let failed = self.ending.failed();
        self.stop_fails = match failed {
            1 => format!("its {name} command {how}"),
            _ => format!("its {name} command {how} ({failed} attempts)"),
        };
        // A failure that goes on for days is told ever more rarely.
        if failed.is_power_of_two() {
            self.print(format!("The {name} command {how}. Retrying."));
        }
    }

    /// Says how long the lease must be for a `-stop` that takes so long.
    fn advise(&mut self, taken: Nanos) {
        let Some((stop, until)) = self.span() else { return };
        let (time, share) = (until.saturating_sub(stop), if self.wishes.serves { 1 } else { 2 });
        if taken * share <= time || taken <= self.longest {
            return;
        }
        self.longest = taken;
        let needed = (taken * share * 5 / 4 + self.settings.ends_in).saturating_sub(time).div_ceil(SECOND);
        let remedy = if self.wishes.is_duty {
            format!("\"ends_in\": \"{needed}s\"")
        } else {
            format!("-ends-in={needed}s")
        };
        let name = self.named(Job::Stop);
        self.print(format!(
            "The {name} command took {}, but a partitioned host has only {} before another host takes over. \
             Set {remedy} to allow enough time.",
            duration_text(taken),
            duration_text(time / share)
        ));
    }

    /// Does what is due by the clock, or possible now.
    pub(super) fn pass_time(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if self.is_proving() && now >= self.began + PROOF {
            self.record.prove();
        }
        self.review(now, out);
        self.pass_addresses(now, out);
        match self.phase {
            Phase::Resting(_) if self.alone_since.is_some_and(|since| now >= since + NO_AGENT) => {
                self.print("The agent did not come back.");
                self.end(NextStep::Exit(LOST), out);
                self.pass_ending(now, NextStep::Exit(LOST), out);
            }
            Phase::Resting(until) if now >= until && self.may_ask() => {
                self.phase = Phase::Asking;
                (self.is_asked, self.status) = (true, None);
                self.logged_reason.clear();
                (self.bid, self.release_reason) = (self.current_bid(), None);
                out.push(Action::Ask { takes_back: self.bid.preempts });
            }
            Phase::Ending(then) => self.pass_ending(now, then, out),
            Phase::Keeping(until, then) if now >= until.min(self.span().map_or(0, |(_, end)| end)) => {
                self.release(now, then, out);
            }
            Phase::Returning(since, then) if now >= since + PATIENCE => self.finish(now, then, out),
            _ => {}
        }
        let has_started = self.phase == Phase::Serving || self.phase == Phase::Working && !self.wishes.serves;
        let first = (has_started && self.settings.leader_check.is_some()).then(|| now + self.settings.every);
        self.checks.enable(CheckKind::Leader, first, true);
        if self.is_checked() && self.checks.poll(now, self.settings.timeout, out) {
            self.is_busy = true;
        }
    }

    fn pass_ending(&mut self, now: Nanos, then: NextStep, out: &mut Vec<Action>) {
        let span = self.span();
        let has_stopped = self.ending.pass(now, self.is_busy, span, out);
        // A service keeps its addresses while it stops, so that it can close its connections.
        if has_stopped || !self.has_command || span.is_none_or(|span| now >= last_moment(span)) {
            self.addresses.remove();
            self.addresses.poll(now, &mut self.requests);
        }
        let is_done = has_stopped && self.addresses.is_removed();
        if !self.is_late && span.is_some_and(|(_, until)| now >= until) {
            self.is_late = true;
            if !has_stopped {
                self.print(
                    "The lease has expired, but the job is still running. Another host may have taken over.",
                );
            }
        }
        // The agent may be about to say why the lease ends.
        if !is_done || self.unexplained.is_some() && self.alone_since.is_none() {
            return;
        }
        if self.ending.has_given_up() {
            // The lease is not given back: it runs out.
            let name = self.named(Job::Stop);
            self.print(format!(
                "The {name} command did not succeed. The job may still be running, and the lease will expire."
            ));
            self.status = None;
            return self.exit(LOST, out);
        }
        self.has_run = false;
        if std::mem::take(&mut self.is_prepared) {
            out.push(Action::Settle);
        }
        let keeps = self.began + self.wishes.at_least;
        match span {
            Some((_, until)) if now < keeps.min(until) && matches!(then, NextStep::Exit(_)) => {
                self.phase = Phase::Keeping(keeps, then);
            }
            _ => self.release(now, then, out),
        }
    }

    /// What this host can do, and why not.
    pub(super) fn state(&self, now: Nanos) -> (Ability, String) {
        match (&self.phase, self.addresses.failure(now)) {
            (Phase::Ending(_), _) if self.ending.failed() > 0 => (Ability::Stuck, self.stop_fails.clone()),
            (Phase::Ending(_), _) if self.ending.is_stuck(now) => {
                (Ability::Stuck, "one of its processes cannot be killed".to_owned())
            }
            (Phase::Ending(_), Some(why)) => (Ability::Stuck, why.to_owned()),
            (Phase::Idle, _) => (
                Ability::Idle,
                "its command exited immediately; if it starts a daemon, use 'start' and 'stop'".to_owned(),
            ),
            _ => match &*self.blocker() {
                "" => (Ability::Able, String::new()),
                why => (Ability::Unable, why.to_owned()),
            },
        }
    }
}

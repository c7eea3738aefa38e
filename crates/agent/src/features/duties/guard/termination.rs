//! Stops a job: in which order, when with SIGKILL, and how often `-stop` is retried.
//!
//! Releasing the lease is not its concern. Invariant: it is done only when no process is left and `-stop`, if there is one,
//! has succeeded, or an operator has confirmed that the job has stopped.

use super::{Action, Job, Nanos, SECOND};

/// Pause between two looks whether something that was killed is gone.
const KILL_AGAIN: Nanos = SECOND / 20;
/// The same pause when that takes long: a process that waits for a broken disk cannot be killed.
const KILL_RARELY: Nanos = SECOND;
/// Time for which killed processes are looked after closely.
const KILL_CLOSELY: Nanos = 10 * SECOND;
/// Time after which `-stop` no longer waits for what was killed.
const KILL_ALONE: Nanos = SECOND;
/// Longest time for the first try of `-stop`. Each further one has twice as long, because some need it.
const STOP_TIME: Nanos = 30 * SECOND;
/// Shortest and longest pause between two tries of `-stop`. The first ones are short, because the lease may be ending.
const STOP_PAUSES: [Nanos; 2] = [SECOND / 5, 30 * SECOND];

/// Times of a lease: that at which ending begins if nobody extends it, and its end.
pub(super) type Span = (Nanos, Nanos);

/// Time at which what still runs is killed: a little before the end of the lease, because processes do not vanish at once.
pub(super) fn last_moment((stop, until): Span) -> Nanos {
    until - (until.saturating_sub(stop) / 4).min(SECOND)
}

/// Rules that stay the same for a guard.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    /// Whether `-stop` comes before any signal: what it ends was started by a command that has ended.
    pub(super) stop_first: bool,
    /// Time between SIGTERM and SIGKILL.
    pub(super) grace: Nanos,
    /// Time after which `-stop` is not tried any more.
    pub(super) patience: Option<Nanos>,
}

/// Outcome of a run of `-stop`, and the time that it took.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stopped {
    Well(Nanos),
    /// It has failed with this status.
    Badly(u8),
    /// It took so long that the guard has killed it.
    Slowly(Nanos),
}

/// A run of `-stop`.
#[derive(Clone, Copy, Debug)]
struct Try {
    began: Nanos,
    /// Time at which it is killed.
    end: Nanos,
    was_killed: bool,
}

/// How far an ending is.
#[derive(Clone, Debug, Default)]
pub(super) struct Termination {
    rules: Rules,
    /// Whether `-stop` must still succeed.
    is_due: bool,
    running: Option<Try>,
    /// Number of tries that have failed.
    failed: u32,
    /// Time at which `-stop` is tried next, and at which it is given up.
    next: Nanos,
    gives_up: Option<Nanos>,
    has_given_up: bool,
    /// Time at which the other processes were told to end, and that of the first SIGKILL.
    signalled: Option<Nanos>,
    killed: Option<Nanos>,
    kill_next: Nanos,
}

impl Termination {
    /// Begins to end everything. `has_run` says whether something may be there that only `-stop` ends.
    pub(super) fn new(rules: Rules, has_run: bool) -> Termination {
        Termination { rules, is_due: has_run, ..Termination::default() }
    }

    /// Number of tries of `-stop` that have failed, unless one has succeeded since.
    pub(super) fn failed(&self) -> u32 {
        if self.is_due || self.has_given_up { self.failed } else { 0 }
    }

    /// Whether something runs on although it was killed long ago.
    pub(super) fn is_stuck(&self, now: Nanos) -> bool {
        self.killed.is_some_and(|killed| now >= killed + KILL_CLOSELY)
    }

    /// Whether `-stop` has not succeeded, and is not tried any more.
    pub(super) fn has_given_up(&self) -> bool {
        self.has_given_up
    }

    /// An operator says that nothing runs any more.
    pub(super) fn forgive(&mut self, out: &mut Vec<Action>) {
        self.is_due = false;
        self.kill_stop(out);
    }

    fn kill_stop(&mut self, out: &mut Vec<Action>) {
        if let Some(running) = self.running.as_mut().filter(|running| !running.was_killed) {
            running.was_killed = true;
            out.push(Action::KillStop);
        }
    }

    /// Takes note of the end of `-stop`.
    pub(super) fn on_stopped(&mut self, now: Nanos, status: u8) -> Option<Stopped> {
        let Try { began, was_killed, .. } = self.running.take()?;
        // What `-stop` itself has left running gets a time of its own.
        (self.signalled, self.killed) = (None, None);
        let taken = now.saturating_sub(began);
        if status == 0 || !self.is_due {
            self.is_due = false;
            return Some(Stopped::Well(taken));
        }
        let [pause, longest] = STOP_PAUSES;
        self.next = now + (pause << self.failed.min(20)).min(longest);
        self.failed += 1;
        Some(if was_killed { Stopped::Slowly(taken) } else { Stopped::Badly(status) })
    }

    /// Does what is due. `is_busy` says whether anything may run beside `-stop`; `lease` has the times of the lease, also
    /// when it is over. Returns whether nothing is left.
    pub(super) fn pass(
        &mut self,
        now: Nanos,
        is_busy: bool,
        lease: Option<Span>,
        out: &mut Vec<Action>,
    ) -> bool {
        if self.running.is_some_and(|running| now >= running.end) {
            self.kill_stop(out);
        }
        if self.gives_up.is_some_and(|end| now >= end) && self.running.is_none() {
            self.has_given_up |= self.is_due;
            self.is_due = false;
        }
        if self.stop_begins(is_busy).is_some_and(|begin| now >= begin) {
            let patience = self.rules.patience.unwrap_or(Nanos::MAX);
            let gives_up = *self.gives_up.get_or_insert(now.saturating_add(patience));
            let end = (now + (STOP_TIME << self.failed.min(10))).min(gives_up);
            self.running = Some(Try { began: now, end, was_killed: false });
            out.push(Action::Run(Job::Stop));
        }
        if is_busy && now >= self.signals_begin(lease) {
            self.signal(now, lease, out);
        }
        !is_busy && self.running.is_none() && !self.is_due
    }

    /// Time at which `-stop` begins; `None` if it does not as things are.
    fn stop_begins(&self, is_busy: bool) -> Option<Nanos> {
        if !self.is_due || self.running.is_some() {
            None
        } else if self.rules.stop_first || !is_busy {
            Some(self.next)
        } else {
            // Whatever cannot be killed must not keep `-stop` from ending the rest.
            self.killed.map(|killed| self.next.max(killed + KILL_ALONE))
        }
    }

    /// Time from which on processes get signals.
    fn signals_begin(&self, lease: Option<Span>) -> Nanos {
        if self.rules.stop_first && self.is_due { lease.map_or(Nanos::MAX, last_moment) } else { 0 }
    }

    /// Time at which what was told to end at `signalled` is killed.
    fn patience_ends(&self, signalled: Nanos, lease: Option<Span>) -> Nanos {
        let latest = match lease {
            // Half of the time is for `-stop`.
            Some((stop, until)) if self.is_due && !self.rules.stop_first => {
                stop + until.saturating_sub(stop) / 2
            }
            Some(lease) => last_moment(lease),
            None => Nanos::MAX,
        };
        signalled.saturating_add(self.rules.grace).min(latest)
    }

    fn signal(&mut self, now: Nanos, lease: Option<Span>, out: &mut Vec<Action>) {
        let signalled = self.signalled.replace(self.signalled.unwrap_or(now));
        if now < self.patience_ends(signalled.unwrap_or(now), lease) {
            if signalled.is_none() {
                out.push(Action::Terminate);
            }
        } else if self.killed.is_none() || now >= self.kill_next {
            let killed = *self.killed.get_or_insert(now);
            self.kill_next = now + if now >= killed + KILL_CLOSELY { KILL_RARELY } else { KILL_AGAIN };
            out.push(Action::Kill);
        }
    }

    /// Time at which [`pass`](Termination::pass) has something to do, if nothing happens before.
    pub(super) fn deadline(&self, is_busy: bool, lease: Option<Span>) -> Nanos {
        let running = self.running.filter(|running| !running.was_killed).map(|running| running.end);
        let gives_up = self.gives_up.filter(|_| self.is_due && self.running.is_none());
        let signals = is_busy.then(|| match (self.signalled, self.killed) {
            (_, Some(_)) => self.kill_next,
            (Some(signalled), None) => self.patience_ends(signalled, lease),
            (None, None) => 0,
        });
        let signals = signals.map(|next| next.max(self.signals_begin(lease)));
        let all = [running, self.stop_begins(is_busy), gives_up, signals];
        all.into_iter().flatten().min().unwrap_or(Nanos::MAX)
    }
}

//! The faults, the steps at which they strike, and the enumeration of their schedules.
//!
//! A run shows its own steps. So the search runs a schedule, and extends it by each fault at each step from its last one on.
//! Invariant: a longer schedule repeats the run that it extends, up to its last fault.

use super::rules::{Rule, Violation};
use super::run::{self, Record};
use super::setups::{Operation, Setup};
use clap::ValueEnum;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::catch_unwind;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// A prime that spreads the first picks of a sample over all steps.
const SAMPLE_SHIFT: usize = 7919;

/// The faults of one step strike in this order. Those of the program last until the operation and one more drain have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Fault {
    /// Each load takes 7 s.
    Slow,
    /// Each load takes 30 s.
    Slower,
    /// Each load fails, whatever the files hold.
    Reject,
    /// A second instance keeps the files that run now.
    Twice,
    Freeze,
    /// The program stops, and starts 2 s later.
    Restart,
    Stop,
    /// Another service is drained, or returns.
    Change,
    /// The agent is killed, and the next one starts 1 s later.
    Kill,
}

/// A fault that strikes just before the step with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Strike {
    pub(super) step: usize,
    pub(super) fault: Fault,
}

/// One setup with one operation.
#[derive(Clone, Copy)]
pub(super) struct Case {
    pub(super) setup: &'static Setup,
    pub(super) operation: Operation,
}

/// How far a search goes.
#[derive(Clone, Copy)]
pub(super) struct Depth {
    pub(super) faults: usize,
    /// Of the schedules with several faults, one in so many runs.
    pub(super) sample: usize,
}

/// The results of some schedules.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) schedules: u64,
    pub(super) failures: BTreeMap<Violation, Failure>,
}

/// The schedules that break a rule in one way.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) count: u64,
    pub(super) shortest: Vec<Strike>,
}

impl Case {
    /// Runs its schedules on all cores.
    pub(super) fn search(self, depth: Depth) -> Tally {
        let mut tally = Tally::default();
        let first_faults = self.attempt(&[], &mut tally);
        if depth.faults == 0 {
            return tally;
        }

        let next = AtomicUsize::new(0);
        let work = || {
            let mut tally = Tally::default();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let Some(strike) = first_faults.get(number) else { return tally };
                self.extend(&[*strike], number, depth, &mut tally);
            }
        };
        thread::scope(|scope| {
            let threads = thread::available_parallelism().map_or(1, usize::from);
            let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
            for worker in workers {
                tally.merge(worker.join().expect("each run catches its panic"));
            }
        });
        tally
    }

    /// Runs a schedule and its extensions. `offset` shifts the sample, so that it favours no fault.
    fn extend(self, schedule: &[Strike], offset: usize, depth: Depth, tally: &mut Tally) {
        let further = self.attempt(schedule, tally);
        if schedule.len() == depth.faults {
            return;
        }
        for (number, strike) in
            further.into_iter().enumerate().skip(offset * SAMPLE_SHIFT % depth.sample).step_by(depth.sample)
        {
            self.extend(&[schedule, &[strike]].concat(), number, depth, tally);
        }
    }

    /// Runs one schedule, and returns the faults that could follow it.
    fn attempt(self, schedule: &[Strike], tally: &mut Tally) -> Vec<Strike> {
        let Record { violations, mut possible } = catch_unwind(|| run::run(self, schedule, false))
            .unwrap_or_else(|_| Record {
                violations: [(Rule::AssertionsHold, "an assertion has failed")].into(),
                possible: Vec::new(),
            });

        tally.schedules += 1;
        for violation in violations {
            tally.add(violation, Failure { count: 1, shortest: schedule.to_vec() });
        }
        possible.retain(|strike| Some(strike) > schedule.last());
        possible
    }
}

impl Tally {
    fn merge(&mut self, other: Tally) {
        self.schedules += other.schedules;
        for (violation, failure) in other.failures {
            self.add(violation, failure);
        }
    }

    fn add(&mut self, violation: Violation, failure: Failure) {
        let Some(known) = self.failures.get_mut(&violation) else {
            self.failures.insert(violation, failure);
            return;
        };
        known.count += failure.count;
        // Ties are broken by the faults, so that the report does not depend on the threads.
        if (failure.shortest.len(), &failure.shortest) < (known.shortest.len(), &known.shortest) {
            known.shortest = failure.shortest;
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("none is skipped").get_name())
    }
}

impl fmt::Display for Strike {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.step, self.fault)
    }
}

impl FromStr for Strike {
    type Err = String;

    fn from_str(text: &str) -> Result<Strike, String> {
        let strike = text.split_once(':').and_then(|(step, fault)| {
            Some(Strike { step: step.parse().ok()?, fault: Fault::from_str(fault, false).ok()? })
        });
        strike.ok_or_else(|| {
            let faults: Vec<String> = Fault::value_variants().iter().map(ToString::to_string).collect();
            format!("'{text}' is not STEP:FAULT; the faults are {}", faults.join(", "))
        })
    }
}

//! Starts a guard while a job is due, and tries again if that one has claimed nothing.
//!
//! Invariant: an agent has at most one child for each job.

use crate::cx::Cx;
use crate::cx::child::guard::agent_variables;
use crate::cx::ids::ChildOwner;
use villein_config::entry::job::JobRule;
use villein_config::guard::{self, GuardSpec, Nanos};
use villein_core::backoff::Backoff;
use villein_core::rng::Rng;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, Program};

/// Pause after a guard that has not got the lease. A change of the record ends it.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Hosts wait for a random time, so that most of them see the first one's claim and start no guard. Any member may have the job.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(20);
const LONGEST_SPREAD: Duration = Duration::from_secs(5);

/// Time between SIGTERM and SIGKILL, and for the processes that a command leaves running. `villein lock` has the same default.
const GRACE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Launcher {
    child: Option<ChildId>,
    /// Set while the job is due, and has no guard.
    start_at: Option<Instant>,
    /// The guards that were started since the record changed.
    attempts: u32,
}

impl Launcher {
    pub(super) fn new() -> Launcher {
        Launcher { child: None, start_at: None, attempts: 0 }
    }

    pub(super) fn has_child(&self) -> bool {
        self.child.is_some()
    }

    /// Forgets the earlier attempts.
    pub(super) fn reset(&mut self) {
        self.start_at = None;
        self.attempts = 0;
    }

    /// Starts a guard for a job that is due, or waits for the time to do so. `goes_first` omits the first random wait, and
    /// must be set on one host at most.
    pub(super) fn advance(&mut self, rule: &JobRule, goes_first: bool, rng: &mut Rng, cx: &mut Cx<'_>) {
        if self.child.is_some() {
            return;
        }

        let start_at = *self.start_at.get_or_insert_with(|| {
            if goes_first && self.attempts == 0 {
                return cx.clock.now;
            }
            let pause = self.attempts.checked_sub(1).map_or(Duration::ZERO, |failures| RETRY.nth(failures));
            let spread = SPREAD_PER_MEMBER.saturating_mul(cx.node.stats().members.max(1) as u32);
            cx.clock.now + pause + rng.duration_below(spread.min(LONGEST_SPREAD))
        });
        if cx.clock.now < start_at {
            return;
        }

        let id = cx.ids.new_child(ChildOwner::Jobs);
        cx.out.run(id, guard_of(rule, cx));
        self.child = Some(id);
        self.start_at = None;
        self.attempts = self.attempts.saturating_add(1);
    }

    /// Returns whether the child was its own.
    pub(super) fn on_exited(&mut self, id: ChildId) -> bool {
        self.child.take_if(|child| *child == id).is_some()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.start_at
    }
}

/// Its output is the agent's standard error, so it goes to the log even while the agent restarts.
fn guard_of(rule: &JobRule, cx: &Cx<'_>) -> Program {
    let spec = GuardSpec {
        is_job: true,
        is_quiet: true,
        at_most: 1,
        grace: GRACE.as_nanos() as Nanos,
        timeout: rule.timeout.map(|timeout| timeout.as_nanos() as Nanos),
        user: rule.user.clone(),
        folder: Some(cx.settings.process_env.run_files.clone()).filter(|folder| !folder.is_empty()),
        ..GuardSpec::default()
    };
    let words: [&[u8]; 6] =
        [b"/proc/self/exe", guard::GUARD.as_bytes(), rule.name.as_bytes(), b"/bin/sh", b"-c", &rule.run];
    let mut env = agent_variables(cx);
    env.push((guard::ORDER.into(), spec.encode().into()));
    Program { words: words.map(<[u8]>::to_vec).into(), user: None, env, prints: true, stdin: [].into() }
}

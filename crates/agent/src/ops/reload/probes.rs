//! Runs the checks that tell whether this host serves: once before a change, and for some seconds after it.
//!
//! Invariant: a check counts against a change only if its entry is unchanged, it has passed just before, and it now keeps failing.

use crate::config::Dynamic;
use crate::config::entry::check::CheckRule;
use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use crate::features::duties::{LeaseState, check_environment};
use crate::features::health::Trial;
use crate::io::{ChildId, ChildStatus};
use crate::limits::{PREVIEW_CHECKS, VERIFY_FAILURES, VERIFY_PAUSE, VERIFY_TOLERANCE, VERIFY_WINDOW};
use crate::records::View;
use villein_core::text::Text;
use villein_core::time::Instant;

#[derive(Debug)]
pub(super) struct Probes {
    all: Vec<Probe>,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Before,
    /// A load balancer needs some seconds to find its backends down, so only a run that begins after this time ends a check.
    After {
        window_ends: Instant,
    },
}

#[derive(Debug)]
struct Probe {
    /// For people, such as `the check of the duty www`.
    name: String,
    rule: CheckRule,
    /// Its commands get the variables of this duty.
    duty: Option<Text>,
    progress: Progress,
    /// The beginning and the number of its failures since the last success.
    failures: Option<(Instant, u32)>,
}

#[derive(Debug)]
enum Progress {
    Due(Instant),
    Running { trial: Box<Trial>, since: Instant },
    Passed,
    Failed(String),
}

impl Probes {
    /// Begins to run each check once that both settings have.
    pub(super) fn before(proposed: &Dynamic, view: View<'_>, cx: &Cx<'_>) -> Probes {
        let current = &cx.settings.dynamic;
        let mut all = Vec::new();
        let mut add = |name: String, rule: CheckRule, duty: Option<&Text>| {
            if rule.method.runs() {
                let progress = Progress::Due(cx.clock.now);
                all.push(Probe { name, rule, duty: duty.cloned(), progress, failures: None });
            }
        };

        for duty in proposed.duties.iter().filter(|duty| current.duties.contains(duty)) {
            let name = &duty.name;
            if let Some(check) = &duty.check {
                add(format!("the check of the duty {name}"), check.clone(), Some(name));
            }
            let leads = matches!(view.features.duties.report().leases().get(name), Some(LeaseState::Held(_)));
            if let Some(check) = duty.leader_check.as_ref().filter(|_| leads) {
                add(format!("the leader_check of the duty {name}"), check.clone(), Some(name));
            }
        }

        // The site's own address leads to the leader, which a change on a standby does not affect.
        for site in proposed.site_checks.iter().filter(|site| current.site_checks.contains(site)) {
            let mut rule = site.rule.clone();
            if let Some(url) = rule.method.url_mut() {
                url.host = cx.settings.node.addr.ip().to_string();
                add(format!("the site check {} at this host's address", site.rule.name), rule, None);
            }
        }
        Probes { all, phase: Phase::Before }
    }

    /// Begins to watch those that have passed before the change.
    pub(super) fn watch(&mut self, now: Instant) {
        if self.phase == Phase::Before {
            self.all.retain(|probe| matches!(probe.progress, Progress::Passed));
        }
        self.phase = Phase::After { window_ends: now + VERIFY_WINDOW };
        for probe in &mut self.all {
            probe.progress = Progress::Due(now);
            probe.failures = None;
        }
    }

    /// Starts the runs that are due. Returns whether the result is known, and no run is left.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>) -> bool {
        for probe in &mut self.all {
            probe.collect(self.phase, cx, Trial::on_tick);
        }

        while let Some((due, at)) = self.next()
            && due <= cx.clock.now
        {
            let probe = &mut self.all[at];
            let env = probe.duty.as_ref().map_or_default(|duty| check_environment(duty, cx));
            let trial = Box::new(Trial::start(ChildOwner::Reload, probe.rule.clone(), env, cx));
            probe.progress = Progress::Running { trial, since: cx.clock.now };
        }
        self.has_ended()
    }

    pub(super) fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        for probe in &mut self.all {
            probe.collect(self.phase, cx, |trial, cx| trial.on_child(id, status, output, cx));
        }
    }

    /// Ends its runs, and starts no further one.
    pub(super) fn cancel(&mut self, now: Instant) {
        for probe in &mut self.all {
            if let Progress::Running { trial, .. } = &mut probe.progress {
                trial.cancel(now);
            }
        }
        self.all.retain(|probe| !matches!(probe.progress, Progress::Due(_)));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.has_ended() {
            return Some(Instant::ORIGIN);
        }
        self.running().filter_map(Trial::deadline).chain(self.next().map(|(due, _)| due)).min()
    }

    pub(super) fn passed(&self) -> impl Iterator<Item = &str> {
        self.all.iter().filter(|probe| matches!(probe.progress, Progress::Passed)).map(|probe| &*probe.name)
    }

    /// The name of each that has failed, with the reason.
    pub(super) fn failed(&self) -> impl Iterator<Item = (&str, &str)> {
        self.all.iter().filter_map(|probe| match &probe.progress {
            Progress::Failed(why) => Some((&*probe.name, &**why)),
            Progress::Due(_) | Progress::Running { .. } | Progress::Passed => None,
        })
    }

    fn has_ended(&self) -> bool {
        self.running().next().is_none() && self.next().is_none()
    }

    fn running(&self) -> impl Iterator<Item = &Trial> {
        self.all.iter().filter_map(|probe| match &probe.progress {
            Progress::Running { trial, .. } => Some(&**trial),
            Progress::Due(_) | Progress::Passed | Progress::Failed(_) => None,
        })
    }

    /// The time and the place of the next run, if there is room for it. One failure decides, and clients may be failing too.
    fn next(&self) -> Option<(Instant, usize)> {
        let is_decided = self.phase != Phase::Before && self.failed().next().is_some();
        if is_decided || self.running().count() >= PREVIEW_CHECKS {
            return None;
        }

        let due = self.all.iter().enumerate().filter_map(|(at, probe)| match probe.progress {
            Progress::Due(due) => Some((due, at)),
            Progress::Running { .. } | Progress::Passed | Progress::Failed(_) => None,
        });
        due.min()
    }
}

impl Probe {
    /// Offers an event to its run, and counts the result if that ends it.
    fn collect(
        &mut self,
        phase: Phase,
        cx: &mut Cx<'_>,
        result_of: impl FnOnce(&mut Trial, &mut Cx<'_>) -> Option<Result<(), String>>,
    ) {
        let Progress::Running { trial, since } = &mut self.progress else { return };
        let Some(result) = result_of(trial, cx) else { return };
        let (began, now) = (*since, cx.clock.now);

        self.progress = match (phase, result) {
            (Phase::After { window_ends }, Ok(())) if began < window_ends => {
                self.failures = None;
                Progress::Due(now + VERIFY_PAUSE)
            }
            (_, Ok(())) => Progress::Passed,
            (Phase::Before, Err(why)) => Progress::Failed(why),
            (Phase::After { .. }, Err(why)) => {
                let (first, count) = self.failures.get_or_insert((began, 0));
                *count += 1;

                // A program that restarts is away for a moment, and the check's own settings may allow it longer.
                let (least_count, least_time) = VERIFY_FAILURES;
                let tolerated =
                    least_time.max(self.rule.every * self.rule.failures.saturating_sub(least_count));
                if *count >= least_count && now.since(*first) >= tolerated.min(VERIFY_TOLERANCE) {
                    Progress::Failed(why)
                } else {
                    Progress::Due(now + VERIFY_PAUSE)
                }
            }
        };
    }
}

//! The table at the end of a run: how each lane has ended, its time, and its CPU time beside its budget.

use super::Lane;
use std::time::Duration;

const UNCHECKED_WARNING: &str = "WARNING: THE ADVISORIES WERE NOT CHECKED, because their database cannot be reached. \
     Run `cargo xtask ci advisories` on a machine with access to github.com.";

/// How a lane has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Failed,
    /// The advisory database cannot be reached. That does not fail the run.
    Unchecked,
}

impl Verdict {
    pub(super) fn text(self) -> &'static str {
        match self {
            Verdict::Passed => "passed",
            Verdict::Failed => "FAILED",
            Verdict::Unchecked => "NOT CHECKED",
        }
    }
}

impl From<bool> for Verdict {
    fn from(passed: bool) -> Verdict {
        if passed { Verdict::Passed } else { Verdict::Failed }
    }
}

/// A finished lane.
pub(super) struct Outcome {
    pub(super) lane: &'static str,
    pub(super) verdict: Verdict,
    pub(super) time: Duration,
    pub(super) cpu: Duration,
}

/// The table and its warnings. `slowness` scales the budgets to this machine.
pub(super) fn text(lanes: &[Lane], outcomes: &[Outcome], time: Duration, slowness: f64) -> String {
    let budget_of = |lane: &Lane| Duration::from_secs(lane.budget_seconds).mul_f64(slowness);
    let row = |outcome: &Outcome, budget| {
        let [time, cpu, budget] = [outcome.time, outcome.cpu, budget].map(minutes);
        format!("{:<12}{:<11}{time:>13}{cpu:>14}{budget:>14}", outcome.lane, outcome.verdict.text())
    };

    let mut rows = vec![format!("{:<23}{:>13}{:>14}{:>14}", "lane", "time", "CPU time", "budget")];
    let mut warnings = Vec::new();
    for lane in lanes {
        let Some(outcome) = outcomes.iter().find(|outcome| outcome.lane == lane.name) else {
            rows.push(format!("{:<12}not run", lane.name));
            continue;
        };
        rows.push(row(outcome, budget_of(lane)));

        if outcome.cpu > budget_of(lane) {
            warnings.push(format!(
                "\nWARNING: the lane {} has exceeded its CPU budget. See docs/internals/ci.md#keeping-builds-quick.",
                lane.name
            ));
        }
        if outcome.verdict == Verdict::Unchecked {
            warnings.push(format!("\n{UNCHECKED_WARNING}"));
        }
    }

    let verdict = outcomes.iter().all(|outcome| outcome.verdict != Verdict::Failed).into();
    let total =
        Outcome { lane: "total", verdict, time, cpu: outcomes.iter().map(|outcome| outcome.cpu).sum() };
    rows.push(row(&total, lanes.iter().map(budget_of).sum()));
    [rows, warnings].concat().join("\n")
}

pub(super) fn minutes(time: Duration) -> String {
    format!("{} min {:02} s", time.as_secs() / 60, time.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(lanes: &[&'static str], outcomes: &[(&'static str, Verdict, u64)], slowness: f64) -> String {
        let lanes: Vec<Lane> = lanes.iter().map(|name| Lane::new(name, 100, "")).collect();
        let outcome = |&(lane, verdict, cpu)| Outcome {
            lane,
            verdict,
            time: Duration::from_secs(605),
            cpu: Duration::from_secs(cpu),
        };
        text(&lanes, &outcomes.iter().map(outcome).collect::<Vec<_>>(), Duration::from_secs(606), slowness)
    }

    #[test]
    fn summary_shows_failed_and_missing_lanes() {
        let outcomes = [("dist", Verdict::Failed, 2), ("lint", Verdict::Passed, 59)];
        let expected = [
            "lane                            time      CPU time        budget",
            "lint        passed       10 min 05 s    0 min 59 s    1 min 40 s",
            "dist        FAILED       10 min 05 s    0 min 02 s    1 min 40 s",
            "sim         not run",
            "total       FAILED       10 min 06 s    1 min 01 s    5 min 00 s",
        ];
        assert_eq!(summary(&["lint", "dist", "sim"], &outcomes, 1.0), expected.join("\n"));
    }

    #[test]
    fn lane_above_the_budget_of_this_machine_warns_and_passes() {
        let on_machine = |slowness| summary(&["lint"], &[("lint", Verdict::Passed, 60)], slowness);
        assert!(!on_machine(1.0).contains("WARNING"));

        let text = on_machine(0.5);
        assert!(
            text.contains("total       passed") && text.contains("WARNING: the lane lint has exceeded"),
            "{text}"
        );
    }

    #[test]
    fn summary_with_unchecked_advisories_warns_and_passes() {
        let text = summary(&["advisories"], &[("advisories", Verdict::Unchecked, 2)], 1.0);
        assert!(text.contains("advisories  NOT CHECKED") && text.contains("total       passed"), "{text}");
        assert!(text.ends_with(UNCHECKED_WARNING), "{text}");
    }
}

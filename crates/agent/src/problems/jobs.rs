//! The problems of the jobs that Villein starts: what their records show, and what keeps this host from running one.

use crate::cx::Cx;
use crate::features::jobs::Obstacle;
use crate::problems::reports::gathered::Gathered;
use crate::view::View;
use villein_model::jobs::{Fault, Record, is_alive};
use villein_model::kv::describe;
use villein_model::problem::{Code, Problem};
use villein_model::remedy::{self, Remedy};

pub(super) fn of_cluster(survey: &Gathered, cx: &Cx<'_>) -> Vec<Problem> {
    let Some(records) = &survey.jobs else { return Vec::new() };
    let mut problems = Vec::new();
    for (name, record) in &records.by_name {
        problems.extend(fault(record, records.asked, cx).map(|fault| fault.problem(name, records.asked)));
    }
    problems
}

/// What is wrong with a job at this time of day, as far as this agent can tell.
pub(crate) fn fault<'a>(record: &'a Record, now: i64, cx: &Cx<'_>) -> Option<Fault<'a>> {
    // An agent that reaches no other host may itself be the one that is partitioned, so it takes no run for lost.
    // In a pair, the failure of the other host is believed.
    let sees_failures = cx.stale.is_none() && (cx.node.others_live() || cx.node.stats().members <= 2);
    record.fault(now, |host| !sees_failures || is_alive(host, cx.node))
}

pub(super) fn of_host(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, obstacle) in view.features.jobs.report().obstacles(cx) {
        let (why, remedy) = match obstacle {
            Obstacle::NoStore => ("this cluster has no store".to_owned(), remedy::job_without_store()),
            Obstacle::Zone(zone, why) => (format!("time zone {zone}: {why}"), remedy::job_without_zone()),
            Obstacle::Refused(error) => (describe(error), remedy::job_without_record()),
        };
        problems.push(cannot_run(name, &why, remedy));
    }

    // The configuration is refused for such a duty on this host, but says nothing of the others.
    let jobs = view.features.jobs.report();
    for duty in view.features.duties.report().offered().map(ToString::to_string) {
        if jobs.has(&duty) {
            problems.push(cannot_run(
                &duty,
                "a duty has the same name, and keeps its lease",
                remedy::job_named_as_duty(),
            ));
        }
    }
    problems
}

fn cannot_run(job: &str, why: &str, remedy: Remedy) -> Problem {
    Problem::new(Code::JobCannotRun, "cannot run", remedy).of(job).because(why)
}

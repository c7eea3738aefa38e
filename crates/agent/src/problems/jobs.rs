//! The problems of the jobs that Villein starts: what their records show, and what keeps this host from running one.

use crate::cx::Cx;
use crate::features::jobs::Obstacle;
use crate::problems::reports::gathered::Gathered;
use crate::view::View;
use villein_model::jobs::is_alive;
use villein_model::kv::describe;
use villein_model::problem::{Code, Problem};
use villein_model::remedy;

/// The records are judged as of the time at which they were requested.
pub(super) fn of_cluster(survey: &Gathered, cx: &Cx<'_>) -> Vec<Problem> {
    let (read_at, _) = survey.window;
    let mut problems = Vec::new();
    for (name, record) in survey.jobs.iter().flatten() {
        let trouble = record.trouble(read_at, |host| is_alive(host, cx.node));
        problems.extend(trouble.map(|trouble| trouble.problem(name, read_at)));
    }
    problems
}

pub(super) fn of_host(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, obstacle) in view.features.jobs.report().obstacles(cx) {
        let (why, remedy) = match obstacle {
            Obstacle::NoStore => ("this cluster has no store".to_owned(), remedy::job_without_store()),
            Obstacle::Zone(zone, why) => (format!("time zone {zone}: {why}"), remedy::job_without_zone()),
            Obstacle::Refused(error) => (describe(error), remedy::job_without_record()),
        };
        problems.push(Problem::new(Code::JobCannotRun, "cannot run", remedy).of(name).because(&why));
    }
    problems
}

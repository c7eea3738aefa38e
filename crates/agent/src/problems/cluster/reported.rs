//! Sorts what the hosts have reported.
//!
//! Most entries are problems of the reporting host. The others are evidence: several hosts may observe one site, service, job or
//! member, and their entries together make one problem.

use super::{is_running, jobs};
use crate::cx::Cx;
use crate::problems::host;
use crate::problems::keyless::KeylessHosts;
use crate::problems::reports::gathered::Gathered;
use crate::view::View;
use villein_core::text::Text;
use villein_model::problem::row::Subject;
use villein_model::problem::{Code, Placed, Problem};

/// Each entry comes with the host that has reported it.
#[derive(Debug, Default)]
pub(super) struct Reported {
    /// The problems of the reporting hosts.
    pub(super) of_hosts: Vec<Placed>,
    /// Failed requests of site checks.
    pub(super) of_sites: Vec<Placed>,
    /// Failing checks of scheduled jobs.
    pub(super) of_jobs: Vec<Placed>,
    /// Unavailable services that generated files need.
    pub(super) of_services: Vec<Placed>,
    pub(super) keyless_hosts: KeylessHosts,
}

impl Reported {
    /// Without a survey, only this host reports.
    pub(super) fn new(survey: Option<&Gathered>, view: View<'_>, cx: &Cx<'_>) -> Reported {
        let mut reported = Reported::default();
        let own: Text = cx.node.name().into();
        for problem in host::problems(view, cx) {
            reported.add(&own, problem, cx);
        }

        let Some(survey) = survey else { return reported };
        let age = cx.clock.now.since(survey.at);
        for (host, answer) in &survey.reports {
            if let Ok(report) = answer
                && !report.problems.is_empty()
                && is_running(host, cx)
            {
                for problem in &report.problems {
                    reported.add(host, problem.clone().later(age), cx);
                }
            }
        }
        reported
    }

    fn add(&mut self, host: &Text, problem: Problem, cx: &Cx<'_>) {
        let list = match problem.code {
            // An agent without its cluster blames no member, so it has no failure that the note could explain.
            Code::KeyMissing if !problem.is_fault() && cx.stale.is_none() => {
                return self.keyless_hosts.add(problem);
            }
            Code::SiteDown | Code::SiteHostFailing => &mut self.of_sites,
            Code::InstanceFailing | Code::InstanceFlapping
                if jobs::watcher(host, &problem.name, cx).is_some() =>
            {
                &mut self.of_jobs
            }
            _ if problem.row().subject == Subject::Service => &mut self.of_services,
            _ => &mut self.of_hosts,
        };
        list.push((host.clone(), problem));
    }
}

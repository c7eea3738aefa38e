//! Turns the checks of a scheduled job into one problem.
//!
//! One instance that passes proves that the [job](villein_model::service::job) has run.
//! Invariant: an instance that keeps failing while another passes stays a problem.

use std::collections::BTreeMap;

use crate::cx::Cx;
use crate::problems::reports::gathered::Gathered;
use crate::records::history::InstanceChanges;
use crate::view::View;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::limits::REPORT_PROBLEMS;
use villein_model::problem::{Age, Code, Placed, Problem};
use villein_model::remedy;
use villein_model::report_details::JobCheck;
use villein_model::service::{Health, Instance, ServiceName};
use villein_model::text::escape;
use villein_rpc::response::Holder;

/// Intervals of its check for which an instance of a job may fail while another passes. Hosts that test the same fact at
/// different moments disagree for less than one.
const JOB_DISAGREEMENT: u32 = 3;

/// The interval of a job's check if all its hosts run releases that do not report it. The manual's example has this one.
const JOB_CHECK_EVERY: Duration = Duration::from_mins(1);

/// What the hosts of one job have in common.
struct Job {
    /// For how long its check has passed on some host; `None` if it passes on none.
    passes_for: Option<Duration>,
    /// The interval of each instance whose host reports it, by host and label.
    intervals: BTreeMap<(Text, String), Duration>,
}

impl Job {
    fn new(
        service: &str,
        changes: &InstanceChanges,
        gathered: Option<&Gathered>,
        view: View<'_>,
        cx: &Cx<'_>,
    ) -> Job {
        let now = cx.clock.now;
        let observed_since = view.history.observed_since(now);
        let mut job = Job { passes_for: None, intervals: BTreeMap::new() };

        for instance in instances(service, cx) {
            let (host, label) = (&instance.host().name, instance.label());
            if instance.health == Health::Healthy {
                let since = changes.last(host, &label).or(observed_since);
                job.passes_for = job.passes_for.max(Some(since.map_or(Duration::ZERO, |at| at.age(now))));
            }

            let checks = if **host == *cx.node.name() {
                own_checks(view, cx)
            } else {
                let report = gathered.and_then(|gathered| gathered.reports.get(host)?.as_ref().ok());
                report.map_or_default(|report| report.details.job_checks.clone())
            };
            if let Some(every) = checks.iter().filter(|one| one.label == label).map(|one| one.every).max() {
                job.intervals.insert((host.clone(), label), every);
            }
        }
        job
    }

    /// Whether the instance with this problem has failed for too long while another has passed.
    fn contradicts(&self, (host, failing): (&Text, &Problem)) -> bool {
        let (Some(passes_for), Age::For(fails_for)) = (self.passes_for, failing.age) else { return false };

        // The hosts of a job usually share its configuration, so the others stand in for one of an earlier release.
        let own = self.intervals.get(&(host.clone(), failing.name.clone()));
        let every = own.or_else(|| self.intervals.values().max()).copied().unwrap_or(JOB_CHECK_EVERY);

        // Both must have lasted: after a late run, the last host to notice it has been failing for hours.
        passes_for.min(Duration::from_secs(fails_for)) >= every.saturating_mul(JOB_DISAGREEMENT)
    }
}

/// The problems of jobs, from what the hosts have reported of the instances that watch them.
pub(super) fn problems(
    reported: Vec<Placed>,
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Vec<Placed> {
    let mut changes = None;
    let mut failing = BTreeMap::new();
    let mut problems = Vec::new();
    for (host, problem) in reported {
        // The check of a frequent job flaps whenever a few runs are late.
        if problem.code == Code::InstanceFlapping {
            continue;
        }
        let Some(instance) = watcher(&host, &problem.name, cx) else { continue };

        let ServiceName(service) = instance.service();
        let changes = changes.get_or_insert_with(|| view.history.instance_changes(cx.clock.now));
        let job = failing
            .entry(ServiceName(service.to_owned()))
            .or_insert_with(|| Job::new(service, changes, gathered, view, cx));
        if job.contradicts((&host, &problem)) {
            problems.push((host, problem));
        }
    }

    for (ServiceName(name), _) in failing.iter().filter(|(_, job)| job.passes_for.is_none()) {
        problems.push((cx.node.name().into(), overdue(name, gathered, cx)));
    }
    problems
}

/// The instance of a host with this label, if it watches a job.
pub(super) fn watcher<'a>(host: &Text, label: &str, cx: &Cx<'a>) -> Option<Instance<'a>> {
    cx.services.all_on(host).find(|one| one.watches_job() && one.label() == label)
}

fn overdue(job: &str, gathered: Option<&Gathered>, cx: &Cx<'_>) -> Problem {
    let problem = |remedy| Problem::new(Code::JobOverdue, "has not succeeded in time", remedy).of(job);
    // The last reports of a partitioned agent may be hours old.
    let gathered = gathered.filter(|_| cx.stale.is_none());
    let Some((gathered, holder)) =
        gathered.and_then(|gathered| Some((gathered, lock_holder(job, gathered)?)))
    else {
        return problem(remedy::overdue_job());
    };

    let host = escape::line(&holder.node);
    let held = Age::For(holder.seconds.saturating_add(cx.clock.now.since(gathered.at).as_secs()));
    problem(remedy::locked_job(&host)).because(&format!("{host} has held its lock{}", held.describe()))
}

/// Nothing declares which lock a job takes, so this is the lock with the job's name, as in the guide.
fn lock_holder<'a>(job: &str, gathered: &'a Gathered) -> Option<&'a Holder> {
    let summary = &gathered.summary;
    let locks = summary.duties.leases.iter().filter(|lease| !summary.offered.contains(&lease.name));
    let own = locks.filter(|lock| ServiceName(job).is(&lock.name));
    own.flat_map(|lock| &lock.holders).max_by_key(|holder| holder.seconds)
}

/// Whether the job's check passes on any host.
pub(crate) fn has_succeeded(service: &str, cx: &Cx<'_>) -> bool {
    instances(service, cx).any(|one| one.health == Health::Healthy)
}

/// The instances of this host that watch a job.
pub(crate) fn own_labels(cx: &Cx<'_>) -> Vec<String> {
    cx.services.all_on(cx.node.name()).filter(|one| one.watches_job()).map(Instance::label).collect()
}

/// The checks of jobs that this host reports.
pub(crate) fn own_checks(view: View<'_>, cx: &Cx<'_>) -> Vec<JobCheck> {
    let jobs = own_labels(cx);
    let rules = view.features.health.report().service_rules();
    rules
        .filter(|(label, _)| jobs.iter().any(|job| job == label))
        .map(|(label, rule)| JobCheck { label: label.to_owned(), every: rule.every })
        .take(REPORT_PROBLEMS)
        .collect()
}

fn instances<'a>(service: &str, cx: &Cx<'a>) -> impl Iterator<Item = Instance<'a>> {
    let services = cx.services;
    MemberHead::all(cx.node)
        .flat_map(move |member| services.all_on(member.name))
        .filter(move |one| one.service().is(service))
}

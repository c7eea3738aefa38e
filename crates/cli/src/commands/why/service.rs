//! Explains a service for `why`, `doctor` and `status`: the instances that get no traffic, the problems, and the recent changes.
//! A job has the problems of a service, so its last runs are shown here too.
//!
//! Invariant: the length of the text does not grow with the service.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use villein_agent::ops::status::problems_json;
use villein_agent::ops::why::{needs_all_reports, reporting_hosts, service_problems};
use villein_client::catalog::Catalog;
use villein_client::warn;
use villein_model::jobs::job_json;
use villein_model::problem::listed;
use villein_model::render::instances::{self, Reasons};
use villein_model::service::external::{Place, merge};
use villein_model::service::{Health, Instance, is_name};
use villein_model::status_items::{InstanceLine, OutOfServiceLine, title};
use villein_model::text::escape;
use villein_rpc::response::{Account, JobStatus, Status, StatusFault, StatusItem, Trace};
use villein_rpc::{Client, RpcError, Text};

use super::{sections, trace_json};
use crate::commands::{jobs, members, services};
use crate::terminal::Terminal;

/// Hosts that are asked for the results of their checks. Each one costs a request.
const HOSTS_ASKED: usize = 3;

/// Lines of text about the instances of one state.
const REASONS_SHOWN: usize = 5;

/// What the agent knows of one service.
#[derive(Default)]
pub(in crate::commands) struct Explanation {
    name: Text,
    instances: Vec<Row>,
    problems: Vec<StatusFault>,
    changes: Vec<Trace>,
    /// Whether the agent is partitioned, or has not joined yet.
    is_stale: bool,
    /// Whether its instances watch work that Villein does not start.
    is_job: bool,
    /// The entry of `jobs` with this name, and the agent's offset from UTC.
    job: Option<JobStatus>,
    offset: i32,
}

struct Row {
    /// `web1`, or `web1 (shop-1)`.
    place: Text,
    /// Set if other hosts can declare the same backend.
    backend: Option<Place>,
    health: Health,
    why: String,
    json: Value,
}

impl Explanation {
    /// Completes the agent's reply to `why`. `None` if the name is not that of a service.
    pub(in crate::commands) fn fetch(
        client: &mut Client,
        account: &Account,
    ) -> Result<Option<Explanation>, RpcError> {
        let name = &account.node;
        if !is_name(name) {
            return Ok(None);
        }

        let catalog = Catalog::of_services(client, std::slice::from_ref(name))?;
        let hosts = catalog.members.iter().filter_map(|member| catalog.services.provider(&member.name));
        let all: Vec<Instance<'_>> =
            hosts.flat_map(|host| host.all_instances()).filter(|one| one.service().is(name)).collect();

        let cluster = fetch_status(client, name, &all, &catalog)?;
        let mut problems = service_problems(name, &all, &cluster.faults);
        let job = cluster.jobs.iter().find(|job| job.name == *name && !job.schedule.is_empty()).cloned();
        if all.is_empty() && !account.is_service && problems.is_empty() && job.is_none() {
            return Ok(None);
        }
        members::incomplete_warning(&catalog.incomplete).into_iter().for_each(warn);

        let of_cluster = problems.len();
        let reports = ask_unexplained_hosts(client, &all, &problems);
        for (host, report) in &reports {
            for new in service_problems(name, &all, &report.faults) {
                let is_same = |old: &StatusFault| {
                    old.code == new.code
                        && old.name == new.name
                        && (old.hosts.is_empty() || old.hosts.contains(host))
                };
                if !problems.iter().any(is_same) {
                    problems.push(new);
                }
            }
        }

        let instances = rows(&all, &Reasons::new(&problems), &cluster, &reports);
        // Only the cluster's status can tell whether the failing checks of a job are problems.
        let is_job = !all.is_empty() && all.iter().all(|one| one.watches_job());
        if is_job {
            problems.truncate(of_cluster);
        }
        Ok(Some(Explanation {
            name: name.clone(),
            instances,
            problems,
            changes: account.service_changes.clone(),
            is_stale: !catalog.incomplete.is_empty(),
            is_job,
            job,
            offset: cluster.offset,
        }))
    }

    /// Whether it is a job, whoever starts it.
    pub(in crate::commands) fn is_job(&self) -> bool {
        self.is_job || self.job.is_some()
    }

    /// Whether the service is known to have no problem.
    pub(in crate::commands) fn is_well(&self) -> bool {
        self.problems.is_empty() && !self.is_stale
    }

    /// Whether a host has an instance of it, or the job.
    pub(in crate::commands) fn is_offered(&self) -> bool {
        !self.instances.is_empty() || self.job.is_some()
    }

    pub(in crate::commands) fn problems(&self) -> &[StatusFault] {
        &self.problems
    }

    /// Oldest first.
    pub(in crate::commands) fn changes(&self) -> &[Trace] {
        &self.changes
    }

    /// Its state as a sentence, which is not escaped.
    pub(in crate::commands) fn summary(&self) -> String {
        match &self.job {
            Some(job) if self.instances.is_empty() => jobs::summary(job, self.offset),
            Some(job) => format!("{} {}", self.summary_of_service(), jobs::summary(job, self.offset)),
            None => self.summary_of_service(),
        }
    }

    fn summary_of_service(&self) -> String {
        if self.instances.is_empty() && self.is_well() {
            return format!(
                "{} is a service; 0/0 healthy. No host offers it, which counts as no problem after a stop or a removal.",
                self.name
            );
        }

        let mut all: Vec<&Row> = self.instances.iter().collect();
        merge(&mut all, |one| one.backend.as_ref(), |one| one.health);
        let healthy = all.iter().filter(|one| one.health.gets_traffic()).count();
        let (kind, passing) =
            if self.is_job { ("scheduled job", "checks pass") } else { ("service", "healthy") };
        format!("{} is a {kind}; {healthy}/{} {passing}.", self.name, all.len())
    }

    /// The instances for `status`. Those without traffic come first, where a shortened list keeps them.
    pub(in crate::commands) fn instance_items(&self) -> Vec<StatusItem> {
        let item = |one: &Row| {
            let state = one.health.word();
            let has_reason = !one.why.is_empty() && one.why != state;
            let text = if has_reason { format!("{state}: {}", one.why) } else { state.to_owned() };
            StatusItem { name: one.place.clone(), text: text.into(), at: 0 }
        };
        let (healthy, others): (Vec<&Row>, Vec<&Row>) =
            self.instances.iter().partition(|one| one.health.gets_traffic());
        others.into_iter().chain(healthy).map(item).collect()
    }

    pub(in crate::commands) fn text(&self, terminal: Option<Terminal>) -> String {
        let mut sections = vec![escape::line(self.summary().as_bytes()).into_owned() + "\n"];

        if self.instances.iter().any(|one| !one.health.gets_traffic()) {
            let heading = if self.is_job { "Checks that do not pass" } else { "Out of service" };
            sections.push(format!("{heading}\n{}\n", self.unavailable(terminal.unwrap_or(Terminal::PLAIN))));
        }
        if !self.problems.is_empty() {
            sections.push(sections::problems(&self.problems, terminal));
        }
        sections.extend(self.job.as_ref().map(|job| jobs::history(job, self.offset)));
        if !self.changes.is_empty() {
            sections.push(sections::changes(&self.changes));
        } else if self.job.is_none() {
            sections.push("This agent has recorded no change of its instances.\n".to_owned());
        }
        sections.join("\n")
    }

    /// A table of the instances that get no traffic. Instances with the same reason share a row.
    fn unavailable(&self, terminal: Terminal) -> String {
        let mut states = BTreeMap::<Health, BTreeMap<&str, Vec<Text>>>::new();
        for one in self.instances.iter().filter(|one| !one.health.gets_traffic()) {
            states.entry(one.health).or_default().entry(&one.why).or_default().push(one.place.clone());
        }

        let mut rows = Vec::new();
        for (health, reasons) in states {
            let state = (format!("  {}", health.word()), Some(services::colour(health)));
            for (why, places) in reasons.iter().take(REASONS_SHOWN) {
                let why = if *why == health.word() { "" } else { *why };
                rows.push(vec![state.clone(), (listed(places), None), (why.to_owned(), None)]);
            }

            let omitted: usize = reasons.values().skip(REASONS_SHOWN).map(Vec::len).sum();
            if omitted > 0 {
                let hint = format!("see 'villein services -state={} {}'", health.word(), self.name);
                rows.push(vec![state, (format!("{omitted} more"), None), (hint, None)]);
            }
        }
        terminal.table(&rows)
    }

    /// One line. It begins with the keys that the answer about a member has.
    pub(super) fn json(&self) -> String {
        let changes = self.changes();
        let is_only_job = self.job.is_some() && self.instances.is_empty();
        let mut object = json!({
            "node": self.name.to_string(),
            "status": if is_only_job { "job" } else { "service" },
            "failures": changes.iter().filter(|change| change.kind == Health::Unhealthy.word()).count(),
            "history": changes.iter().map(trace_json).collect::<Value>(),
            "instances": self.instances.iter().map(|one| &one.json).collect::<Vec<_>>(),
            "problems": problems_json(&self.problems),
        });
        if let Some(job) = &self.job {
            object["job"] = job_json(job);
        }
        format!("{object}\n")
    }
}

/// The cluster's status, as far as it concerns the service with these instances.
fn fetch_status(
    client: &mut Client,
    name: &Text,
    all: &[Instance<'_>],
    catalog: &Catalog,
) -> Result<Status, RpcError> {
    if catalog.incomplete.is_empty()
        && let Some(hosts) = reporting_hosts(all)
    {
        let status = client.status_among(hosts)?;
        if !needs_all_reports(name, all, &status.faults) {
            return Ok(status);
        }
    }
    client.status(Text::default())
}

/// The status of a few hosts with a check that does not pass, and that no problem explains. The cluster's status can be
/// some seconds old, and omits the checks that are starting or have `may_fail`.
fn ask_unexplained_hosts(
    client: &mut Client,
    all: &[Instance<'_>],
    problems: &[StatusFault],
) -> BTreeMap<Text, Status> {
    let reasons = Reasons::new(problems);
    let unexplained = all.iter().filter(|one| lacks_reason(**one, &reasons));
    let hosts: BTreeSet<&Text> = unexplained.map(|one| &one.host().name).collect();

    // A host may have been removed meanwhile, and the rest of the answer is still useful.
    let report = |host: &Text| Some((host.clone(), client.status(host.clone()).ok()?));
    hosts.into_iter().take(HOSTS_ASKED).filter_map(report).collect()
}

fn lacks_reason(one: Instance<'_>, reasons: &Reasons) -> bool {
    matches!(one.health, Health::Unhealthy | Health::Starting) && reasons.check_output(one).is_none()
}

fn rows(
    all: &[Instance<'_>],
    reasons: &Reasons,
    cluster: &Status,
    reports: &BTreeMap<Text, Status>,
) -> Vec<Row> {
    let mut rows = Vec::new();
    for &one in all {
        let host = &one.host().name;
        let place = if one.has_own_id() { format!("{host} ({})", one.id()).into() } else { host.clone() };

        let mut why = reasons.why(one);
        if lacks_reason(one, reasons)
            && let Some(result) = reports.get(host).and_then(|report| last_result(one, report))
        {
            why = result;
        }
        if one.health == Health::Drained {
            for reason in drain_reasons(one, cluster) {
                why = OutOfServiceLine { service: None, state: &why, reason: Some(reason) }.encode();
            }
        }

        let mut json = instances::json(one, reasons);
        json["why"] = why.as_str().into();
        rows.push(Row { place, backend: one.place(), health: one.health, why, json });
    }
    rows
}

/// The reasons of the drains in the cluster's status that apply to an instance.
fn drain_reasons<'a>(one: Instance<'_>, cluster: &'a Status) -> Vec<&'a str> {
    let lists = cluster.lists.iter().filter(|list| list.title == title::OUT_OF_SERVICE);
    let items = lists.flat_map(|list| &list.items).filter(|item| item.name == one.host().name);
    let drains = items.filter_map(|item| str::from_utf8(&item.text).ok()).map(OutOfServiceLine::decode);
    let own =
        drains.filter(|drain| drain.service.is_none_or(|name| one.service().is(name) || one.label() == name));
    own.filter_map(|drain| drain.reason).collect()
}

/// What the status of its host says about the check of an instance.
fn last_result(one: Instance<'_>, report: &Status) -> Option<String> {
    let label = one.label();
    let list = report.lists.iter().find(|list| list.title == title::SERVICES)?;
    let line = list.items.iter().find(|item| item.name == *label)?.text.to_string();
    InstanceLine::decode(&line).check.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanation_of_a_large_service_fits_a_screen() {
        let row = |at: usize| Row {
            place: format!("web{at}").into(),
            backend: None,
            health: if at < 900 { Health::Unhealthy } else { Health::Failed },
            why: format!("error\n\x1b[2J{}", at.min(900)),
            json: Value::Null,
        };
        let change = |at: usize| Trace { what: format!("change {at}").into(), ..Trace::default() };
        let service = Explanation {
            name: "web".into(),
            instances: (0..1000).map(row).collect(),
            problems: vec![StatusFault { code: "instance-failing".into(), ..StatusFault::default() }; 900],
            changes: (0..100).map(change).collect(),
            ..Explanation::default()
        };

        let text = service.text(None);
        assert!(text.lines().count() <= 35 && !text.contains('\x1b'), "{text}");
        for part in ["0/1000 healthy", "895 more", "web904 and 95 more", "897 more", "change 99\n"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert_eq!(service.json().matches("instance-failing").count(), 900);
    }
}

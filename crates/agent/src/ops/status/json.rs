//! A status as JSON, the same from `villein status -format=json` and `GET /v1/status`.

use serde_json::{Map, Value, json};
use villein_model::jobs::job_json;
use villein_model::problem::Severity;
use villein_model::text::gojson::text;
use villein_model::text::time::time;
use villein_rpc::response::{HostHealth, JobStatus, SiteStatus, Status, StatusFault, StatusItem};

/// One line of JSON. The key of each list is its title in lower case, with `_` for spaces.
pub fn json(status: &Status) -> String {
    let item = |item: &StatusItem| json!({"name": text(&item.name), "text": text(&item.text), "time": (item.at != 0).then(|| time(item.at))});
    let lists = status.lists.iter().map(|list| {
        (list.title.to_string().to_lowercase().replace(' ', "_"), list.items.iter().map(item).collect())
    });
    let mut all = json!({
        "verdict": text(&status.verdict),
        "headline": text(&status.headline),
        "time": time(status.time),
        "alive": status.alive,
        "hosts": status.hosts,
        "faults": problems_json(&status.faults),
        "lists": lists.collect::<Map<String, Value>>(),
    });
    if !status.sites.is_empty() {
        all["sites"] = status.sites.iter().map(site).collect();
    }
    if !status.jobs.is_empty() {
        all["jobs"] = status.jobs.iter().map(job).collect();
    }
    format!("{all}\n")
}

/// An array of these problems.
pub fn problems_json(all: &[StatusFault]) -> Value {
    all.iter().map(|one| fault(one, all)).collect()
}

/// The usual word for the `Weight` in a reply. An unknown value counts as a warning.
pub fn severity_name(weight: &[u8]) -> &'static str {
    let known = [Severity::Critical, Severity::Info].into_iter().find(|one| one.word().as_bytes() == weight);
    known.unwrap_or(Severity::Warning).name()
}

fn fault(fault: &StatusFault, all: &[StatusFault]) -> Value {
    // Only the remedy of its cause helps an effect.
    let cause = fault.cause_in(all);
    let remedy = &cause.map_or(fault, |at| &all[at]).remedy;

    let mut entry = json!({
        "weight": text(&fault.weight),
        "code": text(&fault.code),
        "kind": text(&fault.kind),
        "subject": text(&fault.subject),
        "text": text(&fault.text),
        "remedy": text(remedy),
        "hosts": fault.hosts.iter().map(|host| text(host)).collect::<Value>(),
        "severity": severity_name(&fault.weight),
    });
    if let Some(at) = cause {
        entry["cause"] = at.into();
    }
    if !fault.explanation.is_empty() {
        entry["explanation"] = text(&fault.explanation);
    }
    entry
}

fn site(site: &SiteStatus) -> Value {
    let mut entry = json!({
        "name": text(&site.name),
        "health": text(&site.health),
        "duties": site.duties.iter().map(|duty| text(duty)).collect::<Value>(),
        "hosts": hosts(&site.hosts),
        "observers": hosts(&site.observers),
    });
    if !site.check.is_empty() {
        entry["check"] = text(&site.check);
    }
    entry
}

fn job(job: &JobStatus) -> Value {
    let mut entry = if job.schedule.is_empty() {
        json!({"name": text(&job.name), "health": text(&job.health)})
    } else {
        job_json(job)
    };
    entry["hosts"] = hosts(&job.hosts);
    entry
}

fn hosts(all: &[HostHealth]) -> Value {
    all.iter().map(|one| json!({"host": text(&one.node), "health": text(&one.health)})).collect()
}

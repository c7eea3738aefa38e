//! The jobs in the cluster's status, and the request `jobs`, which needs only the store.

use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{JobsClient, KvAsk, KvClient, RequestId, Response};
use crate::problems::jobs::fault;
use crate::problems::reports::gathered::Gathered;
use villein_core::store::kv::{Found, Outcome, Scope};
use villein_core::time::{Duration, Instant};
use villein_model::account::Account;
use villein_model::jobs::{self, KEY_PREFIX, Record, job_status};
use villein_model::kv::describe;
use villein_model::service::job::Job;
use villein_model::status_items::item;
use villein_rpc::Reply;
use villein_rpc::jobs::Jobs;
use villein_rpc::response::{HostHealth, JobStatus, StatusItem};

/// Time for which a round waits for the records of jobs. If no replica answers, that must not delay the news of it.
const JOBS_WAIT: Duration = Duration::from_secs(1);

/// Serves `jobs`.
pub(crate) fn list(client: RequestId, cx: &mut Cx<'_>) {
    read_records(JobsClient::List(client), Account::Anonymous, cx);
}

pub(crate) fn respond(client: RequestId, outcome: &Outcome, cx: &mut Cx<'_>) {
    let records = match outcome {
        Ok(found) => current_records(found),
        Err(error) => return cx.respond(client, Response::Unavailable(describe(*error))),
    };
    let jobs =
        records.iter().map(|(name, record)| of_record(name, record, cx.clock.unix_seconds, cx)).collect();
    cx.respond(client, Response::Body(Reply::Jobs(Jobs { jobs, offset: cx.clock.offset_seconds })));
}

/// Asks for the records on behalf of a round of `status`. Returns until when it waits for them; `None` without a store.
pub(super) fn read_for_round(cx: &mut Cx<'_>) -> Option<Instant> {
    cx.voters.managed()?;
    read_records(JobsClient::Status(cx.clock.unix_seconds), Account::Templates, cx);
    Some(cx.clock.now + JOBS_WAIT)
}

/// Any replica may answer, so the last runs are also known without a quorum.
fn read_records(client: JobsClient, account: Account, cx: &mut Cx<'_>) {
    let ask = KvAsk { account, ..*KvAsk::of_files(Scope::Tree(KEY_PREFIX.into()), None) };
    cx.emit(Effect::AskStore(KvClient::Jobs(client), Some(ask.into())));
}

/// The records of the jobs that have not been removed.
pub(super) fn current_records(found: &Found) -> Vec<(String, Record)> {
    let current = jobs::records(found).filter(|(_, record)| record.keeper.is_some());
    current.map(|(name, record)| (name.to_owned(), record)).collect()
}

/// All jobs, with their lines. Those that are not healthy come first, because a summary shows only the beginning of a list.
pub(super) fn all(gathered: Option<&Gathered>, cx: &Cx<'_>) -> (Vec<JobStatus>, Vec<StatusItem>) {
    let mut all = Vec::new();
    if let Some(records) = gathered.and_then(|gathered| gathered.jobs.as_ref()).filter(|_| cx.stale.is_none())
    {
        for (name, record) in &records.by_name {
            let job = of_record(name, record, records.asked, cx);
            let line = item(name.as_str(), summary(&job));
            all.push((job, line));
        }
    }

    if cx.stale_services().is_none() {
        let mut watched = Job::all(cx.services);
        watched.sort_by_key(Job::state);
        all.extend(watched.iter().map(|job| (of_service(job), item(job.name, job.state().describe()))));
    }
    all.sort_by_key(|(job, _)| job.health == "healthy");
    all.into_iter().unzip()
}

fn of_record(name: &str, record: &Record, now: i64, cx: &Cx<'_>) -> JobStatus {
    job_status(name, record, fault(record, now, cx), now)
}

fn summary(job: &JobStatus) -> String {
    match job.runs.first() {
        _ if job.health == "unknown" => "written in the future".to_owned(),
        _ if job.health != "healthy" => job.health.to_string(),
        None => "not run yet".to_owned(),
        Some(run) if run.result == "running" => format!("running on {}", run.node),
        Some(_) => "on time".to_owned(),
    }
}

fn of_service(job: &Job<'_>) -> JobStatus {
    let mut hosts = Vec::new();
    for instance in &job.instances {
        hosts.push(HostHealth { node: instance.host().name.clone(), health: instance.health.word().into() });
    }
    JobStatus { name: job.name.into(), health: job.state().value().into(), hosts, ..JobStatus::default() }
}

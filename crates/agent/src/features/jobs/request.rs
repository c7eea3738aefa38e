//! `villein jobs -run`: a request in the job's record, which any of its hosts takes like a scheduled instant.
//!
//! Invariant: a request that no host has taken is withdrawn before its client hears so. Otherwise the client is told that the
//! run may still start.

use crate::cx::Cx;
use crate::cx::request::{RequestId, Response};
use villein_core::store::kv::Error;
use villein_core::time::{Duration, Instant};
use villein_model::jobs::{Record, is_alive, run_status};
use villein_model::kv::describe;
use villein_model::text::escape;
use villein_rpc::Reply;

/// Time in which a host must take the request. The lease of a host that has just failed expires sooner.
const PATIENCE: Duration = Duration::from_secs(20);

/// The operators who wait for the same run.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) clients: Vec<RequestId>,
    until: Instant,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    New,
    /// It may have been written. The newest run had this lease at that time.
    Placed {
        previous: Option<u64>,
    },
}

impl Request {
    pub(super) fn new(now: Instant) -> Request {
        Request { clients: Vec::new(), until: now + PATIENCE, stage: Stage::New }
    }

    /// Makes its change to a copy of the stored record. Returns false once its clients have their answer.
    pub(super) fn advance(&mut self, name: &str, record: &mut Record, cx: &mut Cx<'_>) -> bool {
        let newest = record.runs.first();
        let Stage::Placed { previous } = self.stage else {
            if record.keeper.is_none() {
                return self.refuse(&unknown(name), cx);
            }
            if let Some(run) = record.running().filter(|run| is_alive(&run.host, cx.node)) {
                let host = escape::line(run.host.as_bytes());
                return self.refuse(&format!("{name} is already running on {host}"), cx);
            }
            self.stage = Stage::Placed { previous: newest.map(|run| run.lease) };
            record.requested = Some(cx.clock.unix_seconds);
            return true;
        };

        if let Some(run) = newest.filter(|run| Some(run.lease) != previous) {
            for client in &self.clients {
                cx.respond(*client, Response::Body(Reply::JobRun(run_status(run, run.outcome))));
            }
            return false;
        }

        if cx.clock.now < self.until {
            // The first write may have lost against another one.
            if !record.is_requested(cx.clock.unix_seconds) {
                record.requested = Some(cx.clock.unix_seconds);
            }
            return true;
        }
        if record.requested.take().is_some() {
            return true;
        }

        let why = format!(
            "no host has taken {name}, and nothing was started: its hosts are out of service or down, or a lock has its name; \
             see 'villein status' and 'villein duties {name}'"
        );
        self.refuse(&why, cx)
    }

    pub(super) fn fail(&self, error: Error, cx: &mut Cx<'_>) {
        let state = if self.stage == Stage::New { "nothing was started" } else { "the run may still start" };
        self.refuse(&format!("{}; {state}", describe(error)), cx);
    }

    pub(super) fn deadline(&self) -> Instant {
        self.until
    }

    fn refuse(&self, why: &str, cx: &mut Cx<'_>) -> bool {
        for client in &self.clients {
            cx.respond(*client, Response::Done(Err(why.to_owned())));
        }
        false
    }
}

pub(super) fn unknown(name: &str) -> String {
    format!("no host has a job named '{}'; 'villein jobs' lists them", escape::line(name.as_bytes()))
}

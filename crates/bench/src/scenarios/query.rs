//! One agent queries all. When does the last answer arrive, and when does the asking command end?
//!
//! RPC clients give the answers, because handlers would measure how fast the machine starts processes.

use super::Run;
use crate::cluster::Cluster;
use crate::figures::{Figures, Target, Unit};
use std::time::{Duration, Instant};
use villein_rpc::request::{Query, Respond};
use villein_rpc::response::{QueryAnswer, QueryRecord};
use villein_rpc::{Record, Request};
use villein_sim::statistics::median;

/// Longest time to wait. No query stays open so long by default.
const PATIENCE: Duration = Duration::from_secs(30);

/// Course of a query, with times in seconds since it was asked.
struct Course {
    answers: usize,
    acks: usize,
    last: f64,
    end: f64,
}

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let size = run.pick(50, 10);
    let mut cluster = Cluster::formed(run.program, size, &[])?;
    cluster.stream("query")?;
    let asker = cluster.lines.open(crate::cluster::rpc_addr(0), Duration::from_millis(1))?;
    let courses: Vec<Course> =
        (0..run.pick(5, 2)).map(|_| ask(&mut cluster, asker)).collect::<Result<_, _>>()?;
    let of = |what: fn(&Course) -> f64| median(&courses.iter().map(what).collect::<Vec<_>>());
    let least = |what: fn(&Course) -> usize| courses.iter().map(what).min().unwrap_or(0) as f64 / size as f64;
    figures.put("last response", Unit::Seconds, of(|course| course.last));
    figures.target(Target::AtMost(1.0 / 20.0));
    figures.put("end of the command", Unit::Seconds, of(|course| course.end));
    figures.put("from the last response to the end", Unit::Seconds, of(|course| course.end - course.last));
    figures.target(Target::Within(0.01));
    figures.put("responses, worst case", Unit::Share, least(|course| course.answers));
    figures.put("acknowledgements, worst case", Unit::Share, least(|course| course.acks));
    Ok(())
}

fn ask(cluster: &mut Cluster, asker: usize) -> Result<Course, String> {
    let query = Query { request_ack: true, in_order: true, name: "version".into(), ..Query::default() };
    let begin = Instant::now();
    cluster.lines.send(asker, &Request::Query(query))?;
    let mut course = Course { answers: 0, acks: 0, last: 0.0, end: 0.0 };
    while let Some((line, at, record)) = cluster.record(begin + PATIENCE)? {
        let since = (at - begin).as_secs_f64();
        match record {
            Record::Query(query) => {
                let respond = Respond { id: query.id, payload: Some(b"1.2.3".to_vec()) };
                cluster.lines.send(line, &Request::Respond(respond))?;
            }
            Record::Answer(QueryRecord::Done) => {
                course.end = since;
                return Ok(course);
            }
            // After the end of a query, Serf can send answers without a sender.
            Record::Answer(QueryRecord::Answer(answer)) if !answer.from().is_empty() => {
                match answer {
                    QueryAnswer::Ack { .. } => course.acks += 1,
                    QueryAnswer::Response { .. } => course.answers += 1,
                    QueryAnswer::Failure { .. } => {}
                }
                course.last = since;
            }
            _ => {}
        }
    }
    Err(format!("a query did not finish within {PATIENCE:?}"))
}

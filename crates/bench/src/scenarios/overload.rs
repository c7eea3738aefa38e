//! How many events per second reach all agents, and what happens to events beyond that?

use super::Run;
use crate::cluster::Cluster;
use crate::figures::{Figures, Target, Unit};
use std::time::{Duration, Instant};
use villein_rpc::request::UserEvent;
use villein_rpc::{Record, Request};
use villein_sim::statistics::quantile;

/// Events per second, in ascending steps. All programs are measured at the rates in `ALWAYS`, and only these have
/// figures of their own. The other steps end at the first rate at which an agent misses an event.
const RATES: &[u32] = &[10, 25, 50, 100, 200, 500, 1000, 2000, 4000];
const ALWAYS: &[u32] = &[50, 200, 1000, 2000];

/// Bytes of payload, and the rates for events of that size: a packet holds three of them.
const LOADED: (usize, &[u32]) = (450, &[25, 75]);

/// Time without a new event after which an agent counts as finished.
const SILENCE: Duration = Duration::from_secs(5);

/// Most events without an answer of the agent. More would only wait in sockets.
const WINDOW: usize = 64;

/// Results at one rate.
struct Flood {
    /// Share of the accepted events that the agent with the fewest has shown.
    worst: f64,
    /// Events per second that the agent accepted.
    accepted: f64,
    /// Seconds until an agent showed an event, one value for each agent and event.
    times: Vec<f64>,
    /// Resident memory of the largest agent, in bytes.
    memory: f64,
}

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let (mut sustained, mut is_whole) = (0.0, true);
    for rate in run.pick(RATES, &[50, 1000]) {
        if !is_whole && !ALWAYS.contains(rate) {
            continue;
        }
        let flood = flood(run, *rate, 0)?;
        is_whole &= flood.worst >= 1.0;
        if is_whole {
            sustained = flood.accepted;
        }
        if ALWAYS.contains(rate) {
            figures.put(format!("delivered by the worst agent at {rate}/s"), Unit::Share, flood.worst);
            figures.put(format!("accepted per second at {rate}/s"), Unit::Count, flood.accepted);
            figures.put(
                format!("median delivery time at {rate}/s"),
                Unit::Seconds,
                quantile(&flood.times, 0.5),
            );
            figures.put(
                format!("99th percentile delivery time at {rate}/s"),
                Unit::Seconds,
                quantile(&flood.times, 0.99),
            );
            figures.put(format!("peak memory of an agent at {rate}/s"), Unit::Bytes, flood.memory);
        }
    }
    figures.put("events per second that reach all 10 agents", Unit::Count, sustained);
    figures.target(Target::AtLeast(20.0));
    let (payload, rates) = LOADED;
    for rate in run.pick(rates, &[25]) {
        let flood = flood(run, *rate, payload)?;
        let title = format!("{rate}/s of {payload} bytes");
        figures.put(format!("delivered by the worst agent at {title}"), Unit::Share, flood.worst);
        figures.put(format!("accepted per second at {title}"), Unit::Count, flood.accepted);
        figures.put(
            format!("99th percentile delivery time at {title}"),
            Unit::Seconds,
            quantile(&flood.times, 0.99),
        );
    }
    Ok(())
}

/// Gives one of ten agents `rate` events per second for some seconds, each with `payload` bytes.
fn flood(run: &Run<'_>, rate: u32, payload: usize) -> Result<Flood, String> {
    let mut cluster = Cluster::formed(run.program, 10, &[])?;
    cluster.stream("user")?;
    let (begin, time) = (Instant::now(), Duration::from_secs(run.pick(5, 2)));
    let mut sent: Vec<Instant> = Vec::new();
    let mut shown = vec![0_usize; cluster.agents.len()];
    let (mut times, mut last) = (Vec::new(), begin);
    loop {
        let now = Instant::now();
        let due = ((now - begin).min(time).as_secs_f64() * f64::from(rate)) as usize;
        while sent.len() < due && now < begin + time && cluster.lines.open_requests(0) < WINDOW {
            let payload = (payload > 0).then(|| vec![b'x'; payload]);
            let event = UserEvent { name: sent.len().to_string().into(), payload, coalesce: false };
            sent.push(Instant::now());
            cluster.lines.send(0, &Request::Event(event))?;
        }
        if now >= begin + time && (shown.iter().all(|count| *count == sent.len()) || now > last + SILENCE) {
            break;
        }
        // An event is due every millisecond or so. Until then the streams are read.
        let Some((line, at, record)) = cluster.record(now + Duration::from_millis(1))? else { continue };
        if let Record::User(event) = record {
            let number: usize = event
                .name
                .to_string()
                .parse()
                .map_err(|_| "received an event that the benchmark did not send".to_owned())?;
            times.push((at - sent[number]).as_secs_f64());
            (shown[line], last) = (shown[line] + 1, at);
        }
    }
    let least = shown.into_iter().min().unwrap_or(0);
    let memory = cluster.memory()?.iter().map(|memory| memory.peak).fold(0.0, f64::max);
    Ok(Flood {
        worst: least as f64 / sent.len() as f64,
        accepted: sent.len() as f64 / time.as_secs_f64(),
        times,
        memory,
    })
}

//! How many requests per second does an agent answer, over one connection and over many?

use super::Run;
use crate::cluster::{Cluster, rpc_addr};
use crate::figures::{Figures, Target, Unit};
use crate::lines::{Content, Lines};
use crate::process::Usage;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};
use villein_rpc::request::UserEvent;
use villein_rpc::{Decoder, Request, ResponseHeader};
use villein_sim::statistics::quantile;

/// Longest time for an answer.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let size = run.pick(50, 10);
    let mut cluster = Cluster::formed(run.program, size, &[])?;
    for connections in [1, 16] {
        let title = format!("members of {size}, {connections} at once");
        let calls = ask(run, &mut cluster, connections, &Request::Members)?;
        figures.put(format!("{title}: per second"), Unit::Count, calls.per_second);
        figures.target(Target::AtLeast(3.0));
        figures.put(format!("{title}: median"), Unit::Seconds, quantile(&calls.times, 0.5));
        figures.put(format!("{title}: 99 %"), Unit::Seconds, quantile(&calls.times, 0.99));
        figures.put(format!("{title}: CPU time of the agent"), Unit::Seconds, calls.cpu);
        figures.target(Target::AtMost(1.0 / 3.0));
    }
    figures.put(
        "responses per second of a baseline server that does no work",
        Unit::Count,
        floor(run, &mut cluster.lines)?,
    );
    // The agent is alone here. A flood of events would keep other agents busy, and the machine with them.
    let mut alone = Cluster::start(run.program, 1, &[])?;
    for connections in [1, 16] {
        let calls = ask(run, &mut alone, connections, &Request::Event(deploy()))?;
        figures.put(
            format!("events accepted per second, {connections} at once"),
            Unit::Count,
            calls.per_second,
        );
        figures.target(Target::AtLeast(2.0));
        figures.put(
            format!("event latency, {connections} at once: median"),
            Unit::Seconds,
            quantile(&calls.times, 0.5),
        );
        figures.put(
            format!("event latency, {connections} at once: 99th percentile"),
            Unit::Seconds,
            quantile(&calls.times, 0.99),
        );
    }
    let together = ask_together(run, &mut alone.lines, &vec![Request::Event(deploy()); 16])?;
    figures.put("events accepted per second, 16 pipelined on one connection", Unit::Count, together);
    figures.target(Target::AtLeast(2.0));
    Ok(())
}

/// Answers per second when all these requests are sent in one write, again and again. This shows the limit of the
/// agent. With one request at a time, this program and the kernel do most of the work.
fn ask_together(run: &Run<'_>, lines: &mut Lines, requests: &[Request]) -> Result<f64, String> {
    let line = lines.open(rpc_addr(0), Duration::from_millis(1))?;
    let (begin, mut count) = (Instant::now(), 0);
    while begin.elapsed() < Duration::from_secs(run.pick(4, 1)) {
        lines.send_together(line, requests)?;
        for _ in requests {
            match lines.next(Instant::now() + PATIENCE)?.map(|arrival| arrival.content) {
                Some(Content::Answer(_)) => count += 1,
                other => return Err(format!("unexpected response: {other:?}")),
            }
        }
    }
    Ok(f64::from(count) / begin.elapsed().as_secs_f64())
}

/// Requests per second over one connection to a minimal server, which is the upper limit on this machine.
fn floor(run: &Run<'_>, lines: &mut Lines) -> Result<f64, String> {
    let failed = |error: io::Error| format!("baseline server: {error}");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(failed)?;
    let addr = listener.local_addr().map_err(failed)?;
    // The thread ends with the connection, or with this program.
    thread::spawn(move || listener.accept().and_then(|(client, _)| only_answer(client)));
    let line = lines.open(addr, Duration::from_millis(1))?;
    let (begin, mut count) = (Instant::now(), 0);
    while begin.elapsed() < Duration::from_secs(run.pick(4, 1)) {
        lines.call(line, &Request::Event(deploy()))?;
        count += 1;
    }
    Ok(f64::from(count) / begin.elapsed().as_secs_f64())
}

fn only_answer(mut client: TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (mut requests, mut chunk, mut answer) = (Decoder::new(), [0; 4096], Vec::new());
    loop {
        let length = client.read(&mut chunk)?;
        if length == 0 {
            return Ok(());
        }
        requests.push(&chunk[..length]);
        while let Ok(Some((header, _))) = requests.next_request() {
            answer.clear();
            ResponseHeader::ok(header.seq).encode(&mut answer);
            client.write_all(&answer)?;
        }
    }
}

fn deploy() -> UserEvent {
    UserEvent { name: "deploy".into(), payload: Some(b"1.2.3".to_vec()), coalesce: false }
}

struct Calls {
    per_second: f64,
    /// Seconds that each request took.
    times: Vec<f64>,
    /// Processor time of the agent for one request, in seconds.
    cpu: f64,
}

/// Sends the same request to the first agent again and again, with one open request on each connection.
fn ask(run: &Run<'_>, cluster: &mut Cluster, connections: usize, request: &Request) -> Result<Calls, String> {
    let agent = cluster.agents[0].process();
    let lines = (0..connections)
        .map(|_| cluster.lines.open(rpc_addr(0), Duration::from_millis(1)))
        .collect::<Result<Vec<_>, _>>()?;
    let (before, begin) = (Usage::of(agent)?, Instant::now());
    let end = begin + Duration::from_secs(run.pick(4, 1));
    let mut sent = vec![begin; cluster.lines.len() + 1];
    for line in &lines {
        sent[*line] = Instant::now();
        cluster.lines.send(*line, request)?;
    }
    let mut times = Vec::new();
    while let Some(arrival) = cluster.lines.next(end)? {
        let Content::Answer(_) = arrival.content else {
            return Err(format!("unexpected response: {:?}", arrival.content));
        };
        times.push((arrival.at - sent[arrival.line]).as_secs_f64());
        if arrival.at >= end {
            break;
        }
        sent[arrival.line] = Instant::now();
        cluster.lines.send(arrival.line, request)?;
    }
    let (cpu, seconds) = ((Usage::of(agent)? - before).cpu, begin.elapsed().as_secs_f64());
    // Requests that are still open must not run into the next measurement.
    while lines.iter().any(|line| cluster.lines.open_requests(*line) > 0) {
        cluster.lines.rest(Duration::from_millis(1))?;
    }
    Ok(Calls { per_second: times.len() as f64 / seconds, cpu: cpu / times.len() as f64, times })
}

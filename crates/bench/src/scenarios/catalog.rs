//! One agent joins 1,000 members with 100 instances each. How much more memory does it take than among the same members
//! without instances? And how much does a client add that lists them, or has the web UI open?

use super::Run;
use crate::cluster::{Cluster, host, name};
use crate::crowd::Crowd;
use crate::figures::{Figures, Target, Unit};
use crate::process::{Memory, Usage};
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};
use villein_model::service::State;
use villein_sim::containers::{self, Labels};

const PER_HOST: usize = 100;

const TARGET: f64 = (40 << 20) as f64;

/// Memory that one of the [`CLIENTS`] may add.
const CLIENT_TARGET: f64 = (20 << 20) as f64;

/// Time in which an agent comes to rest after its work.
const REST: Duration = Duration::from_secs(8);

/// Longest time for an answer, and for the agent to learn of all instances.
const PATIENCE: Duration = Duration::from_mins(2);

/// What the agent has done when its memory is read.
const STAGES: [&str; 3] = ["after joining", "after DNS, /metrics and status", "after listing all instances"];

const CLIENTS: [&str; 2] = ["/v1/services", "an open web UI"];

struct Measured {
    /// The agent's memory and CPU time at each of the [`STAGES`].
    stages: [(Memory, f64); 3],
    /// By how much its memory has risen at most while it served each of the [`CLIENTS`].
    peaks: [f64; 2],
}

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    if !run.program.has_command("deregister")? {
        figures.note("This binary has no catalog.");
        return Ok(());
    }
    let hosts = run.pick(1000, 20);
    let with = |count, labels| measure(run, (hosts, count, labels)).map_err(|error| error.to_string());
    let without = with(0, Labels::Shared)?.stages;
    figures.put("without instances: resident memory", Unit::Bytes, without[1].0.resident);
    for (labels, title) in [(Labels::Shared, "shared tags"), (Labels::WithPort, "with a port label")] {
        let Measured { stages, peaks } = with(PER_HOST, labels)?;
        for (stage, ((memory, cpu), (base, _))) in STAGES.iter().zip(stages.iter().zip(&without)) {
            figures.put(
                format!("{title}, {stage}: additional memory"),
                Unit::Bytes,
                memory.resident - base.resident,
            );
            figures.target(Target::Within(TARGET));
            figures.put(format!("{title}, {stage}: additional peak"), Unit::Bytes, memory.peak - base.peak);
            figures.put(format!("{title}, {stage}: CPU time so far"), Unit::Seconds, *cpu);
        }
        for (client, peak) in CLIENTS.iter().zip(peaks) {
            figures.put(format!("{title}: peak memory added by {client}"), Unit::Bytes, peak);
            figures.target(Target::Within(CLIENT_TARGET));
        }
    }
    Ok(())
}

/// Measures an agent among so many hosts with so many instances each.
fn measure(run: &Run<'_>, (hosts, count, labels): (usize, usize, Labels)) -> io::Result<Measured> {
    let temporary = tempfile::TempDir::with_prefix("villein-catalog-")?;
    let dir = temporary.path();
    let snapshot = format!("-snapshot={}", dir.join("snapshot").display());
    let flags = ["-http-addr={host}:7380", "-dns-addr={host}:8600", &snapshot];
    let mut cluster = Cluster::start(run.program, 1, &flags).map_err(io::Error::other)?;
    let mut crowd =
        Crowd::new((0..hosts).map(|host| containers::list(host, count, labels, State::Well)).collect())?;
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let serving = scope.spawn(|| crowd.run(&is_over));
        let stages = observe(&mut cluster, hosts, hosts * count);
        is_over.store(true, Ordering::Relaxed);
        serving.join().expect("the members do not panic").and(stages)
    })
}

fn observe(cluster: &mut Cluster, hosts: usize, instances: usize) -> io::Result<Measured> {
    let process = cluster.agents[0].process();
    let at_rest = || {
        thread::sleep(REST);
        Memory::of(process).and_then(|memory| Ok((memory, Usage::of(process)?.cpu))).map_err(io::Error::other)
    };
    cluster.join([0]).and_then(|()| cluster.wait(hosts + 1)).map_err(io::Error::other)?;
    let begin = Instant::now();
    while instances > 0
        && serde_json::from_str::<Value>(&get("/v1/info")?)?["catalog"]["instances"] != *instances.to_string()
    {
        if begin.elapsed() > PATIENCE {
            return Err(io::Error::other("the agent did not learn of all instances"));
        }
        thread::sleep(Duration::from_millis(200));
    }
    let joined = at_rest()?;
    if resolves(&containers::service(0))? != (instances > 0) {
        return Err(io::Error::other("DNS does not answer with the instances"));
    }
    get("/metrics")?;
    get("/v1/status")?;
    let used = at_rest()?;
    let listing = added_peak(process, || list("/v1/services", instances))?;
    let (mut memory, cpu) = at_rest()?;
    memory.peak = memory.peak.max(used.0.peak);
    let browsing = added_peak(process, || browse(instances))?;
    Ok(Measured { stages: [joined, used, (memory, cpu)], peaks: [listing, browsing] })
}

/// By how much the memory of a process rises during `work`. This resets its peak.
fn added_peak(process: u32, work: impl FnOnce() -> io::Result<()>) -> io::Result<f64> {
    fs::write(format!("/proc/{process}/clear_refs"), "5")?;
    let before = Memory::of(process).map_err(io::Error::other)?;
    work()?;
    Ok((Memory::of(process).map_err(io::Error::other)?.peak - before.peak).max(0.0))
}

fn list(path: &str, instances: usize) -> io::Result<()> {
    match get(path)?.matches(r#""state":"well""#).count() {
        healthy if healthy == instances => Ok(()),
        healthy => Err(io::Error::other(format!("{path}: {healthy} of {instances} instances are healthy"))),
    }
}

/// Makes the requests of a web UI that opens, and then shows a host.
fn browse(instances: usize) -> io::Result<()> {
    get("/")?;
    let mut events = TcpStream::connect((host(0), 7380))?;
    events.write_all(b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
    for path in ["/v1/status", "/v1/duties", "/v1/info", "/v1/coordinates"] {
        get(path)?;
    }
    list("/v1/services?brief=true", instances)?;
    get(&format!("/v1/status?node={}", name(1)))?;
    get(&format!("/v1/services?reasons=true&host={}", name(1))).map(drop)
}

/// The body of a successful response.
fn get(path: &str) -> io::Result<String> {
    let (mut stream, mut response) = (TcpStream::connect((host(0), 7380))?, String::new());
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())?;
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(format!("GET {path}: {response}"))),
    }
}

/// Whether DNS has SRV records for a service.
fn resolves(service: &str) -> io::Result<bool> {
    let (socket, mut answer) = (UdpSocket::bind((host(0), 0))?, [0; 2048]);
    let (head, rest) = (b"\0\x01\0\0\0\x01\0\0\0\0\0\0", b"\x07service\x07cluster\x08internal\0\0\x21\0\x01");
    socket.set_read_timeout(Some(PATIENCE))?;
    socket
        .send_to(&[&head[..], &[service.len() as u8], service.as_bytes(), rest].concat(), (host(0), 8600))?;
    socket.recv(&mut answer)?;
    let is_truncated = answer[2] & 2 != 0;
    Ok(is_truncated || answer[6..8] != [0, 0])
}

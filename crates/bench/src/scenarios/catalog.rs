//! One agent joins 1,000 members with 100 instances each. How much more memory does it take than among the same members
//! without instances?

use super::Run;
use crate::cluster::{Cluster, host};
use crate::crowd::Crowd;
use crate::figures::{Figures, Target, Unit};
use crate::process::{Memory, Usage};
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};
use villein_agent::internal::model::service::State;
use villein_sim::containers::{self, Labels};

const PER_HOST: usize = 100;

const TARGET: f64 = (40 << 20) as f64;

/// Time in which an agent comes to rest after its work.
const REST: Duration = Duration::from_secs(8);

/// Longest time for an answer, and for the agent to learn of all instances.
const PATIENCE: Duration = Duration::from_mins(2);

/// What the agent has done when its memory is read.
const STAGES: [&str; 3] = ["after joining", "after DNS, /metrics and status", "after listing all instances"];

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    if !run.program.has_command("deregister")? {
        figures.note("This binary has no catalog.");
        return Ok(());
    }
    let (hosts, dir) =
        (run.pick(1000, 20), env::temp_dir().join(format!("villein-catalog-{}", std::process::id())));
    let with = |count, labels| {
        let measured = measure(run, (hosts, count, labels), &dir).map_err(|error| error.to_string());
        let _ = fs::remove_dir_all(&dir);
        measured
    };
    let without = with(0, Labels::Shared)?;
    figures.put("without instances: resident memory", Unit::Bytes, without[1].0.resident);
    for (labels, title) in [(Labels::Shared, "shared tags"), (Labels::WithPort, "with a port label")] {
        let stages = with(PER_HOST, labels)?;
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
    }
    Ok(())
}

/// The agent's memory and CPU time at each of the [`STAGES`], among so many hosts with so many instances each.
fn measure(
    run: &Run<'_>,
    (hosts, count, labels): (usize, usize, Labels),
    dir: &Path,
) -> io::Result<Vec<(Memory, f64)>> {
    fs::create_dir_all(dir)?;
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

fn observe(cluster: &mut Cluster, hosts: usize, instances: usize) -> io::Result<Vec<(Memory, f64)>> {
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
    let healthy = get("/v1/services")?.matches(r#""state":"well""#).count();
    if healthy != instances {
        return Err(io::Error::other(format!("{healthy} of {instances} instances are healthy")));
    }
    Ok(vec![joined, used, at_rest()?])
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

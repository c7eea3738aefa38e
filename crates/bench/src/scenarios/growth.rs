//! One agent with thousands of members makes many files, and serves many pages. Does it answer pings, and give memory back?
//!
//! The members are failed ones of a snapshot: they cost as much in a file as live ones, and need no processes.

use super::Run;
use crate::cluster::{Agent, Cluster, host, name};
use crate::figures::{Figures, Target, Unit};
use crate::process::{Memory, Usage};
use serde_json::json;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpStream, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};
use villein_rpc::Request;
use villein_rpc::request::TagChange;

/// Four tags of a member, as a snapshot has them.
const TAGS: &str = "/4SkcG9ydKQ4MDgwpHJvbGWjd2Vip3ZlcnNpb26lMS40LjKkem9uZaFh";

const TEMPLATE: &str =
    "{% for m in members %}server {{ m.name }} {{ m.addr }} {{ m.tags | to_json }}\n{% endfor %}";

/// Time in which an agent comes to rest after its work.
const REST: Duration = Duration::from_secs(8);

/// Longest time that a change may take.
const PATIENCE: Duration = Duration::from_mins(2);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    if !run.program.has_command("render")? {
        figures.note("This binary has no generated files or web UI.");
        return Ok(());
    }
    run.pick(&[100, 1000, 5000][..], &[100]).iter().try_for_each(|members| {
        let measured = tempfile::TempDir::with_prefix("villein-growth-")
            .and_then(|dir| measure(run, *members, dir.path(), figures));
        measured.map_err(|error| format!("{members} members: {error}"))
    })
}

fn measure(run: &Run<'_>, members: usize, dir: &Path, figures: &mut Figures) -> io::Result<()> {
    let mut cluster = Cluster::start(run.program, 1, &[]).map_err(io::Error::other)?;
    let (files, config) = (run.pick(50, 5), dir.join("agent.json"));
    prepare(members, files, dir)?;
    let agent = Agent::start(&run.program.agent(1, &[&format!("-config-file={}", config.display())]))
        .map_err(io::Error::other)?;
    let cpu = || Usage::of(agent.process()).map(|usage| usage.cpu).map_err(io::Error::other);
    let mut put = |what: &str, unit, value, target: Option<Target>| {
        figures.put(format!("{members} members: {what}"), unit, value);
        if let Some(target) = target {
            figures.target(target);
        }
    };
    // The last two files are made last, and show all tags.
    let has = |text: &str| {
        let last = |number: usize| {
            fs::read_to_string(dir.join(number.to_string())).is_ok_and(|file| file.contains(text))
        };
        last(files - 1) && last(files - 2)
    };
    wait_until(|| has(&name(0)) && has(&format!("gone{}", members - 1)))?;
    thread::sleep(REST);

    let (before, change) =
        (cpu()?, TagChange { tags: [("changed".into(), "now".into())].into(), ..TagChange::default() });
    cluster.lines.send(0, &Request::Tags(change)).map_err(io::Error::other)?;
    let silence = thread::scope(|scope| {
        let written = scope.spawn(|| wait_until(|| has("changed")));
        let silence = longest_silence(|| written.is_finished());
        written.join().expect("it only looks at files").and(silence)
    })?;
    let work = cpu()? - before;
    put(&format!("CPU time for {files} files"), Unit::Seconds, work, None);
    put("maximum ping latency while rendering", Unit::Seconds, silence, None);
    put(
        "maximum ping latency as a share of that CPU time",
        Unit::Share,
        silence / work,
        (members > 1000).then_some(Target::Within(0.1)),
    );
    thread::sleep(REST);
    let memory = Memory::of(agent.process()).map_err(io::Error::other)?;
    put("resident memory afterwards", Unit::Bytes, memory.resident, None);
    put(
        "resident memory as a share of the peak",
        Unit::Share,
        memory.resident / memory.peak,
        (members > 1000).then_some(Target::Within(0.5)),
    );

    let mut costs = Vec::new();
    for pages in [1, 100] {
        let before = cpu()?;
        open_streams(pages)?;
        costs.push(cpu()? - before);
        thread::sleep(REST);
    }
    put("CPU time for 100 web UI streams", Unit::Seconds, costs[1], Some(Target::Within(0.3)));
    put("CPU time for 100 streams relative to one", Unit::Count, costs[1] / costs[0], None);
    Ok(())
}

/// Writes the snapshot and the configuration: as many files of each format as templates.
fn prepare(members: usize, files: usize, dir: &Path) -> io::Result<()> {
    let mut snapshot = String::new();
    for number in 0..members {
        let _ = writeln!(
            snapshot,
            "# failed: gone{number} {}:7946\n# tags: gone{number} {TAGS}",
            host(number + 2)
        );
    }
    let file = |number: usize| {
        let mut file = match number % 5 {
            0 => json!({"format": "hosts"}),
            1 => json!({"format": "prometheus", "port": 9100}),
            2 => json!({"format": "ansible"}),
            3 => json!({"format": "json"}),
            _ => json!({"template": dir.join("template")}),
        };
        (file["path"], file["status"]) = (json!(dir.join(number.to_string())), json!("any"));
        file
    };
    let config = json!({
        "snapshot_path": dir.join("snapshot"), "retry_join": [host(0)], "http_addr": [format!("{}:7380", host(1))],
        "files": (0..files).map(file).collect::<Vec<_>>(),
    });
    fs::create_dir_all(dir)?;
    let all = [("snapshot", snapshot), ("template", TEMPLATE.to_owned()), ("agent.json", config.to_string())];
    all.into_iter().try_for_each(|(name, text)| fs::write(dir.join(name), text))
}

fn wait_until(is_so: impl Fn() -> bool) -> io::Result<()> {
    let begin = Instant::now();
    while !is_so() {
        if begin.elapsed() > PATIENCE {
            return Err(io::Error::other("the files were not written"));
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Pings the agent as one of Serf does, until `is_over`. Returns the longest wait for an answer, in seconds.
fn longest_silence(is_over: impl Fn() -> bool) -> io::Result<f64> {
    let socket = UdpSocket::bind((host(0), 0))?;
    socket.set_read_timeout(Some(PATIENCE))?;
    let ping = [&b"\x00\x82\xa5SeqNo\x01\xa4Node\xa6"[..], name(1).as_bytes()].concat();
    let mut longest = 0.0_f64;
    while !is_over() {
        let begin = Instant::now();
        socket.send_to(&ping, (host(1), 7946))?;
        socket.recv(&mut [0; 2048])?;
        longest = longest.max(begin.elapsed().as_secs_f64());
        thread::sleep(Duration::from_millis(10));
    }
    Ok(longest)
}

/// Opens streams at the same time, and reads the members from each.
fn open_streams(count: usize) -> io::Result<()> {
    let open = |_| {
        let mut stream = TcpStream::connect((host(1), 7380))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n").map(|()| stream)
    };
    for stream in (0..count).map(open).collect::<io::Result<Vec<TcpStream>>>()? {
        let state = BufReader::new(stream)
            .lines()
            .find(|line| line.as_ref().map_or(true, |line| line.starts_with('{')));
        state.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()))?;
    }
    Ok(())
}

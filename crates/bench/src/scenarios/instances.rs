//! An agent is asked to register one more instance, or to fire an event. How long does it take until `/v1/events` of all agents has
//! shown it? The two take turns, and are requested and observed in the same way.

use super::Run;
use crate::cluster::{Cluster, host, rpc_addr};
use crate::figures::{Figures, Target, Unit};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::instances::Register;
use villein_rpc::request::{Handshake, UserEvent, VERSION};
use villein_sim::statistics::{median, quantile};

/// Instances on each agent.
const INSTANCES: usize = 20;

/// Time before each change. The digests that follow the previous one are over by then, and so is its host's pause.
const PAUSE: Duration = Duration::from_millis(1200);

/// Longest time for a change.
const PATIENCE: Duration = Duration::from_mins(1);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    if !run.program.has_command("deregister")? {
        figures.note("This binary has no catalog.");
        return Ok(());
    }
    let (size, dir) =
        (run.pick(100, 10), Path::new("/dev/shm").join(format!("villein-instances-{}", std::process::id())));
    let snapshot = format!("-snapshot={}/{{host}}", dir.display());
    // With snapshots, every agent also stores each change. They are in memory, because real hosts do not share one disk.
    for (title, flags) in [("without snapshots", &[][..]), ("with snapshots", &[&*snapshot])] {
        fs::create_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let times = Cluster::formed(run.program, size, &[flags, &["-http-addr={host}:7380"]].concat())
            .and_then(|_cluster| measure(size, run.pick(20, 3)).map_err(|error| error.to_string()));
        let _ = fs::remove_dir_all(&dir);
        let [events, changes] = times?;
        for (what, times) in [("event", &events), ("instance", &changes)] {
            figures.put(format!("{size} agents {title}: {what}, median"), Unit::Seconds, median(times));
            figures.put(
                format!("{size} agents {title}: {what}, maximum"),
                Unit::Seconds,
                quantile(times, 1.0),
            );
        }
        figures.put(
            format!("{size} agents {title}: ratio of the medians"),
            Unit::Count,
            median(&changes) / median(&events),
        );
        figures.target(Target::Within(2.0));
    }
    Ok(())
}

fn register(slot: usize, id: &str) -> Request {
    Request::Register(Register {
        name: format!("shop-{slot}").into(),
        id: id.into(),
        port: 32_768 + slot as u64,
        tags: [("version".into(), "1.4".into())].into(),
        check: "none".into(),
        ..Register::default()
    })
}

/// The seconds until the last agent showed each event, and each new instance.
fn measure(size: usize, rounds: usize) -> io::Result<[Vec<f64>; 2]> {
    let (mut streams, mut clients, mut times) = (Streams::open(size)?, Vec::new(), [Vec::new(), Vec::new()]);
    // One host after the other: all agents share this machine's CPUs, and each handles every registration.
    for number in 0..size {
        let id = |slot: usize| format!("shop-{number}-{slot}-blue");
        let mut client = TcpStream::connect(rpc_addr(number))?;
        client.set_nodelay(true)?;
        send(&mut client, [Request::Handshake(Handshake { version: VERSION })])?;
        send(&mut client, (0..INSTANCES).map(|slot| register(slot, &id(slot))))?;
        streams.expect(&id(INSTANCES - 1))?;
        clients.push(client);
    }
    streams.wait("", 4 * PAUSE)?;
    for number in 0..2 * rounds {
        let mark = format!("release-{number}-blue");
        let request = match number % 2 {
            0 => Request::Event(UserEvent {
                name: "deploy".into(),
                payload: Some(mark.clone().into()),
                coalesce: false,
            }),
            _ => register(INSTANCES + number, &mark),
        };
        streams.wait("", PAUSE)?;
        let begin = Instant::now();
        send(&mut clients[number / 2 * 37 % size], [request])?;
        streams.expect(&mark)?;
        times[number % 2].push(begin.elapsed().as_secs_f64());
    }
    Ok(times)
}

/// Sends requests. Their few answers stay in the socket's buffer: the streams show whether they have worked.
fn send(client: &mut TcpStream, requests: impl IntoIterator<Item = Request>) -> io::Result<()> {
    let mut bytes = Vec::new();
    for (seq, request) in requests.into_iter().enumerate() {
        request.encode(seq as u64, &mut bytes);
    }
    client.write_all(&bytes)
}

/// `/v1/events` of every agent.
struct Streams {
    epoll: Epoll,
    all: Vec<TcpStream>,
}

impl Streams {
    fn open(size: usize) -> io::Result<Streams> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let open = |number: usize| {
            let mut stream = TcpStream::connect((host(number), 7380))?;
            stream.write_all(b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
            epoll.add(&stream, EpollEvent::new(EpollFlags::EPOLLIN, number as u64))?;
            Ok(stream)
        };
        let all = (0..size).map(open).collect::<io::Result<_>>()?;
        Ok(Streams { epoll, all })
    }

    fn expect(&mut self, mark: &str) -> io::Result<()> {
        let is_shown = self.wait(mark, PATIENCE)?;
        is_shown.then_some(()).ok_or_else(|| io::Error::other(format!("{mark} did not reach all agents")))
    }

    /// Reads until every stream has shown `mark`, and returns whether that was in time. An empty one lets the time pass.
    fn wait(&mut self, mark: &str, time: Duration) -> io::Result<bool> {
        let (begin, mut ready, mut buffer) = (Instant::now(), [EpollEvent::empty(); 64], vec![0; 64 << 10]);
        // What each stream has shown, until the mark is in it.
        let mut shown = vec![Some(String::new()); self.all.len()];
        while begin.elapsed() < time && shown.iter().any(Option::is_some) {
            let count = self.epoll.wait(&mut ready, 50_u8).unwrap_or(0);
            for number in ready[..count].iter().map(|event| event.data() as usize) {
                let length = self.all[number].read(&mut buffer)?;
                if length == 0 {
                    return Err(io::Error::other(format!("agent {number} closed its stream")));
                }
                shown[number].take_if(|text| {
                    text.push_str(&String::from_utf8_lossy(&buffer[..length]));
                    !mark.is_empty() && text.contains(mark)
                });
            }
        }
        Ok(shown.iter().all(Option::is_none))
    }
}

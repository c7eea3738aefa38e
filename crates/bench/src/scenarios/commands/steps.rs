//! Performs one step of a row, and checks its result. The time leaves out the preparation and the check.

use super::row::Step;
use super::testbed::{TOKEN, Testbed};
use crate::cluster::{host, rpc_addr};
use crate::datacenter::DNS_PORT;
use crate::http::{Client, read_line};
use crate::lines::{Content, Lines};
use crate::process::wait_for_exit;
use crate::resolver::Resolver;
use crate::site::{CONSUL_PORT, HTTP_PORT, Outcome};
use serde_json::{Value, json};
use std::error::Error;
use std::fs::File;
use std::io::{self, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fmt, fs, thread};
use villein_rpc::Request;
use villein_rpc::request::{Stream, UserEvent};
use xxhash_rust::xxh64::xxh64;

/// Longest time for a step. The slowest rows of release 0.9 take nine seconds.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

/// Interval at which output is read, or a new agent is tried. It limits the precision of those times.
const POLL: Duration = Duration::from_micros(250);

/// Villein's exit status for an unknown command.
const UNKNOWN_COMMAND: i32 = 127;

/// Characters of an output that an error quotes.
const QUOTED: usize = 300;

const EVENT_BYTES: usize = 400;

/// The program does not have this command or route.
#[derive(Debug)]
pub(super) struct Absent;

impl fmt::Display for Absent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("there is no such command or route")
    }
}

impl Error for Absent {}

impl Testbed<'_> {
    pub(super) fn perform_all(&mut self, steps: &[Step]) -> Outcome {
        for step in steps {
            self.perform(*step, "").map_err(|error| format!("{step:?}: {error}"))?;
        }
        Ok(())
    }

    /// Returns the time of a step whose output has the expected text.
    pub(super) fn perform(&mut self, step: Step, expected: &str) -> Outcome<Duration> {
        let expected = self.expand(expected);
        match step {
            Step::Command(line) => self.command(line, &[0], &expected),
            Step::Diagnosis(line) => self.command(line, &[0, 1], &expected),
            Step::Follow(line) => self.follow(line, &expected),
            Step::Http(request) => self.request(connect(HTTP_PORT)?.with_bearer_token(), request, &expected),
            Step::Stream(request) => stream(request, &expected),
            Step::Consul(request) => self.request(connect(CONSUL_PORT)?, request, &expected),
            Step::Dns(kind, name) => resolve(|resolver| resolver.count(name, kind)),
            Step::DnsOverTcp(kind, name) => resolve(|resolver| resolver.count_over_tcp(name, kind)),
            Step::Start(count, settings) => self.replace_agents(count, settings),
            Step::Join => timed(|| self.join()),
            Step::Stop(number) => timed(|| self.stop(number)),
            Step::Register(count) => timed(|| register(count)),
            Step::Burst(count) => burst(count),
            Step::Rest => Ok(self.rest()),
        }
    }

    fn command(&self, line: &str, statuses: &[i32], expected: &str) -> Outcome<Duration> {
        let mut command = self.prepare(line)?;
        let begin = Instant::now();
        let mut child = Running(command.spawn()?);
        let status = wait_for_exit(&mut child.0, PATIENCE)?;
        let time = begin.elapsed();

        let output = fs::read(self.path("output"))?;
        match status.map(|status| (status, status.code())) {
            None => Err(format!("it still runs after {PATIENCE:?}: {}", quote(&output)).into()),
            Some((_, Some(UNKNOWN_COMMAND))) => Err(Absent.into()),
            Some((_, Some(code))) if statuses.contains(&code) => check(&output, expected).map(|()| time),
            Some((status, _)) => Err(format!("{status}: {}", quote(&output)).into()),
        }
    }

    fn follow(&self, line: &str, expected: &str) -> Outcome<Duration> {
        let mut command = self.prepare(line)?;
        let begin = Instant::now();
        let mut child = Running(command.spawn()?);
        loop {
            let status = wait_for_exit(&mut child.0, POLL)?;
            let time = begin.elapsed();

            let output = fs::read(self.path("output"))?;
            if let Some(status) = status {
                return Err(format!("{status}: {}", quote(&output)).into());
            }
            let result = check(&output, expected);
            if result.is_ok() || time > PATIENCE {
                return result.map(|()| time);
            }
        }
    }

    /// The command writes to a file in memory, so that it never waits for this program.
    fn prepare(&self, line: &str) -> Outcome<Command> {
        let output = File::create(self.path("output"))?;
        let mut command = Command::new(&self.run.program.path);
        command.args(line.split(' ').map(|word| self.expand(word)));
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);

        // No variable of the user may lead to another agent.
        command.env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
        command.env("SERF_RPC_ADDR", rpc_addr(0).to_string()).env("SERF_RPC_AUTH", TOKEN);
        command.env("CONSUL_HTTP_ADDR", self.expand("{consul_address}")).env("CHECKPOINT_DISABLE", "1");
        Ok(command)
    }

    fn request(&mut self, mut client: Client, request: &str, expected: &str) -> Outcome<Duration> {
        let request = self.expand(request);
        let (method, rest) = request.split_once(' ').expect("a request has a method and a path");
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));

        let begin = Instant::now();
        let result = client.call(method, path, body);
        let time = begin.elapsed();

        let response = match result {
            Ok(response) => response,
            Err(error) if error.to_string().contains("no such endpoint") => return Err(Absent.into()),
            Err(error) => return Err(error.into()),
        };
        if path == "/v1/session/create" {
            let session: Value = serde_json::from_slice(&response.body)?;
            self.set("session", session["ID"].as_str().ok_or("the session has no ID")?);
        }
        check(&response.body, expected).map(|()| time)
    }
}

/// A command that is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It has usually exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Connects to an API of the first agent.
pub(super) fn connect(port: u16) -> Outcome<Client> {
    let client = Client::connect((host(0), port).into(), TOKEN)?;
    client.set_timeout(PATIENCE)?;
    Ok(client)
}

/// Opens an RPC connection to each of so many agents, as soon as they listen.
pub(super) fn open_lines(agents: usize) -> Outcome<Lines> {
    let mut lines = Lines::new()?;
    for number in 0..agents {
        lines.open(rpc_addr(number), POLL)?;
        lines.authenticate(number, TOKEN)?;
    }
    Ok(lines)
}

pub(super) fn timed(work: impl FnOnce() -> Outcome) -> Outcome<Duration> {
    let begin = Instant::now();
    work()?;
    Ok(begin.elapsed())
}

/// Repeats an attempt until it succeeds, or returns its last error.
pub(super) fn retry(mut attempt: impl FnMut() -> Outcome) -> Outcome {
    let begin = Instant::now();
    loop {
        match attempt() {
            Err(_) if begin.elapsed() < PATIENCE => thread::sleep(Duration::from_millis(50)),
            result => return result,
        }
    }
}

fn check(output: &[u8], expected: &str) -> Outcome {
    if String::from_utf8_lossy(output).contains(expected) {
        Ok(())
    } else {
        Err(format!("the output lacks '{expected}': {}", quote(output)).into())
    }
}

fn quote(output: &[u8]) -> String {
    String::from_utf8_lossy(output).chars().take(QUOTED).collect::<String>().replace('\n', " ")
}

fn stream(request: &str, expected: &str) -> Outcome<Duration> {
    let mut stream = TcpStream::connect((host(0), HTTP_PORT))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let head = format!("{request} HTTP/1.0\r\nAuthorization: Bearer {TOKEN}\r\n\r\n");

    let begin = Instant::now();
    stream.write_all(head.as_bytes())?;
    let mut lines = BufReader::new(stream);
    loop {
        let line = read_line(&mut lines)?;
        let time = begin.elapsed();
        let result = check(line.as_bytes(), expected);
        if result.is_ok() || time > PATIENCE {
            return result.map(|()| time);
        }
    }
}

/// `ask` returns the number of records.
fn resolve(ask: impl FnOnce(&Resolver) -> io::Result<u16>) -> Outcome<Duration> {
    let resolver = Resolver::new((host(0), DNS_PORT).into())?;
    timed(|| if ask(&resolver)? > 0 { Ok(()) } else { Err("the answer has no record".into()) })
}

fn register(count: usize) -> Outcome {
    let mut client = connect(CONSUL_PORT)?;
    for number in 0..count {
        let definition = json!({
            "ID": format!("instance{number}"), "Name": format!("service{}", number % 25), "Port": 10_000 + number,
            "Check": {"TTL": "1h", "Status": "passing"},
        });
        client.call("PUT", "/v1/agent/service/register", &definition.to_string())?;
    }
    Ok(())
}

fn burst(count: usize) -> Outcome<Duration> {
    let mut lines = open_lines(2)?;
    lines.call(1, &Request::Stream(Stream { filter: "user".into() }))?;
    let events: Vec<Request> = (0..count as u64).map(event).collect();

    let begin = Instant::now();
    lines.send_together(0, &events)?;
    let mut received = 0;
    while received < count {
        let Some(arrival) = lines.next(begin + PATIENCE)? else {
            return Err(format!("only {received} events have arrived after {PATIENCE:?}").into());
        };
        match arrival.content {
            Content::Record(_) => received += 1,
            Content::Answer(_) => {}
            Content::Refusal(text) => return Err(format!("an event was refused: {text}").into()),
            Content::End => return Err("an agent has closed the connection".into()),
        }
    }
    Ok(begin.elapsed())
}

/// An event whose payload cannot be compressed.
fn event(number: u64) -> Request {
    let words = (0..(EVENT_BYTES / size_of::<u64>()) as u64).map(|word| xxh64(&word.to_le_bytes(), number));
    let payload = words.flat_map(u64::to_le_bytes).collect();
    Request::Event(UserEvent { name: "burst".into(), payload: Some(payload), coalesce: false })
}

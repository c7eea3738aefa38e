//! An agent whose environment answers at once: names do not resolve, connections are refused, scripts print a word,
//! files are written, and clients read everything.
//!
//! The output of the agent is checked here: no text from outside may reach a terminal with control characters, and no
//! probe may go anywhere but to an instance that the agent announces.

use super::Progress;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use villein_agent::Agent;
use villein_agent::io::render::{RenderId, RenderOutput};
use villein_agent::io::{Action, Input, Outbox, SyncTarget};
use villein_config::entry::handler::Handler;
use villein_config::setup::Setup;
use villein_config::{File, HostFacts, Machine, Settings};
use villein_core::catalog::Instance;
use villein_core::config::Config as NodeConfig;
use villein_core::limits;
use villein_core::note::Level;
use villein_core::snapshot::Snapshot;
use villein_core::time::{Duration, Instant};
use villein_model::io::{
    ChildId, ChildStatus, Clock, ConfigFile, Conn, ConnEvent, ConnOp, FileContents, FileId, FileOp, KeepOp,
    Probe, ResolveId, SaveId, Socket,
};

pub(super) struct IsolatedAgent {
    agent: Agent,
    /// Its gossip address.
    addr: SocketAddr,
    now: Instant,
    progress: Progress,
    out: Outbox,
    waiting: VecDeque<Answer>,
    /// The instances before and after the present input, which may both start a check and remove its instance.
    may_probe: Vec<SocketAddr>,
    /// Configuration files that the agent finds when it reads them again.
    pub(super) files: Vec<ConfigFile>,
    /// Bytes written to each client.
    pub(super) written: BTreeMap<u64, Vec<u8>>,
    /// Answers to DNS questions that came as datagrams.
    pub(super) answers: Vec<Vec<u8>>,
    /// Contents of the events file.
    pub(super) events: Vec<u8>,
    /// Bytes written to HTTP clients.
    pub(super) page: Vec<u8>,
    /// Bytes written to resolvers on connections.
    pub(super) answered: Vec<u8>,
    /// Clients whose connections the agent has closed.
    pub(super) closed: BTreeSet<u64>,
    /// Exit status of the agent, after it has ended.
    pub(super) exit: Option<u8>,
    /// Number of commands that it has started.
    pub(super) spawned: usize,
    /// Requests to Unix sockets that are still open, by their numbers.
    pub(super) unix_requests: BTreeMap<u64, String>,
    /// The files of an agent that [has some](IsolatedAgent::with_files), by path.
    pub(super) stored: Option<BTreeMap<String, Vec<u8>>>,
}

/// Answer of the environment to an action.
enum Answer {
    Datagram(Vec<u8>),
    Unresolved(ResolveId),
    Refused(Conn),
    Exited(ChildId),
    Gone(ChildId),
    Saved(SaveId),
    Drained(Conn),
    File(FileId, Option<Vec<u8>>),
    Probed(ChildId),
    Rendered(RenderId),
    Observed(u64),
    Synced(SyncTarget),
    Config,
}

/// Configuration of an agent with this node. It runs a script for every event and logs everything.
pub(super) fn config(node: NodeConfig) -> Settings {
    let handlers = vec![Handler::parse(b"*=x.sh").expect("this is a handler")];
    let mut settings = Settings::new(node, machine());
    settings.dynamic.handlers = handlers;
    settings.dynamic.log_level = Level::Trace;
    settings
}

/// Settings of an agent with this node and this file. `Err` is the message for the operator.
pub(super) fn configured(node: NodeConfig, file: &File) -> Result<Settings, String> {
    let facts = HostFacts::new((node.addr.ip(), node.port).into(), machine());
    Ok(Settings { node, ..Settings::parse(file, facts)? })
}

/// Typical machine for an agent.
fn machine() -> Machine {
    Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 1, pid: 1 }
}

impl IsolatedAgent {
    /// Starts an agent whose files and probes get no answers.
    pub(super) fn new(setup: impl Into<Setup>) -> IsolatedAgent {
        IsolatedAgent::start(setup.into(), None)
    }

    /// Starts an agent that finds the `stored` files.
    pub(super) fn with_files(settings: Settings, stored: BTreeMap<String, Vec<u8>>) -> IsolatedAgent {
        IsolatedAgent::start(settings.into(), Some(stored))
    }

    /// Builds and starts an agent as the binary does.
    fn start(setup: Setup, stored: Option<BTreeMap<String, Vec<u8>>>) -> IsolatedAgent {
        let addr = setup.settings.advertised();
        let agent = Agent::new(setup, [7; 32], Snapshot::default(), Instant::ORIGIN);
        let mut agent = IsolatedAgent {
            agent,
            addr,
            now: Instant::ORIGIN,
            progress: Progress::default(),
            out: Outbox::new(),
            waiting: VecDeque::new(),
            may_probe: Vec::new(),
            files: Vec::new(),
            written: BTreeMap::new(),
            answers: Vec::new(),
            events: Vec::new(),
            page: Vec::new(),
            answered: Vec::new(),
            closed: BTreeSet::new(),
            exit: None,
            spawned: 0,
            unix_requests: BTreeMap::new(),
            stored,
        };
        agent.give(Input::Started);
        agent
    }

    /// The instances that the agent announces in the catalog.
    pub(super) fn announced(&self) -> &[Instance] {
        self.agent.lists().get(self.agent.node().name()).map_or(&[], |list| list.instances())
    }

    /// Gives an input to the agent, and then the answers to the actions that follow from it.
    pub(super) fn give(&mut self, input: Input<'_>) {
        self.give_one(input);
        while let Some(answer) = self.waiting.pop_front() {
            let on = |conn, event| Input::Conn { conn, event };
            let files = std::mem::take(&mut self.files);
            match answer {
                Answer::Datagram(bytes) => {
                    let from = self.addr;
                    self.give_one(Input::Datagram { socket: Socket::Gossip, from, bytes: &bytes });
                }
                Answer::Unresolved(id) => {
                    self.give_one(Input::Resolved { id, result: Err("no such host") });
                }
                Answer::Refused(conn) => self.give_one(on(conn, ConnEvent::Failed("connection refused"))),
                Answer::Exited(id) => {
                    let (status, output) = (ChildStatus::Exited(0), &b"done"[..]);
                    self.give_one(Input::ChildExited { id, status, output, output_total: 4 });
                }
                Answer::Gone(id) => {
                    let (status, output) = (ChildStatus::Gone, &b""[..]);
                    self.give_one(Input::ChildExited { id, status, output, output_total: 0 });
                }
                Answer::Saved(id) => self.give_one(Input::Saved { id, result: Ok(()) }),
                Answer::Drained(conn) => {
                    if !matches!(conn, Conn::Rpc(client) if self.closed.contains(&client)) {
                        self.give_one(on(conn, ConnEvent::Drained));
                    }
                }
                Answer::File(id, bytes) => {
                    self.give_one(Input::File { id, result: Ok(bytes.map(FileContents)) });
                }
                Answer::Rendered(id) => {
                    self.give_one(Input::Rendered { id, output: RenderOutput::default() });
                }
                Answer::Observed(id) => self.give_one(Input::Observed { id, observation: Box::default() }),
                Answer::Probed(id) => {
                    let (status, output) = (ChildStatus::Exited(0), &b"HTTP/1.1 200 OK"[..]);
                    self.give_one(Input::ChildExited { id, status, output, output_total: 15 });
                }
                Answer::Synced(target) => self.give_one(Input::Synced(target)),
                Answer::Config => self.give_one(Input::ConfigRead(Ok(files.as_slice().into()))),
            }
            self.files = files;
        }
    }

    /// Lets time pass, with a tick at each deadline.
    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(at) = self.agent.deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.progress.on_tick(self.now);
            self.give(Input::Tick);
        }
        self.now = end;
    }

    fn give_one(&mut self, input: Input<'_>) {
        let clock = Clock { now: self.now, unix_seconds: 1_700_000_000, offset_seconds: 0 };
        let mut out = std::mem::take(&mut self.out);
        let before = self.places();
        self.agent.begin(clock, input, &mut out);
        self.agent.finish(&mut out);
        self.may_probe = [before, self.places()].concat();
        for action in out.actions() {
            assert_eq!(self.exit, None, "nothing follows an exit: {action:?}");
            self.perform(&action);
        }
        out.clear();
        self.out = out;
    }

    /// Addresses and ports of the announced instances.
    fn places(&self) -> Vec<SocketAddr> {
        let own = self.addr.ip();
        self.announced().iter().map(|one| SocketAddr::new(one.address.unwrap_or(own), one.port)).collect()
    }

    fn check_probe(&self, to: SocketAddr) {
        let is_here =
            to.ip() == self.addr.ip() || to.ip().to_canonical().is_loopback() || to.ip().is_unspecified();
        assert!(
            is_here || self.may_probe.iter().any(|place| place.ip() == to.ip()),
            "a probe of {to}, with instances at {:?}",
            self.may_probe
        );
    }

    /// Performs what only a configured agent gets answers to.
    fn perform_stored(&mut self, action: &Action<'_>) -> Option<Answer> {
        let stored = self.stored.as_mut()?;
        match *action {
            Action::File { id, path, op } => {
                let path = path.display().to_string();
                let found = match op {
                    FileOp::Keep(new) | FileOp::Replace { new, .. } => {
                        stored.insert(path, new.0.into()).and(None)
                    }
                    FileOp::Remove => stored.remove(&path).and(None),
                    FileOp::Take => stored.remove(&path),
                    _ => stored.get(&path).cloned(),
                };
                Some(Answer::File(id, found))
            }
            Action::AppendFile { id, path, tail } => {
                let file = stored.entry(path.display().to_string()).or_default();
                *file = [&file[..], &tail.bytes.0].concat();
                Some(Answer::File(id, None))
            }
            Action::Probe { id, probe: Probe::Connect { host, port, request, .. } } => {
                self.check_probe(SocketAddr::new(
                    host.parse().expect("a name needs a probe that avoids link-local addresses"),
                    *port,
                ));
                if !request.is_empty() {
                    check_request(request);
                }
                Some(Answer::Probed(id))
            }
            Action::ProbeUrl { id, probe } => {
                assert!(probe.avoids_link_local, "{probe:?}");
                if !probe.request.is_empty() {
                    check_request(&probe.request);
                }
                Some(Answer::Probed(id))
            }
            Action::ProbeAccepts { id, addr, .. } => {
                self.check_probe(addr);
                Some(Answer::Probed(id))
            }
            Action::ListListeners { id, .. } => Some(Answer::Probed(id)),
            Action::UnixRequest { id, request, .. } => {
                check_request(request);
                self.unix_requests.insert(id, request.to_owned()).and(None)
            }
            Action::UnixClose(id) => self.unix_requests.remove(&id).and(None),
            _ => None,
        }
    }

    fn perform(&mut self, action: &Action<'_>) {
        self.spawned += usize::from(matches!(action, Action::Spawn { .. } | Action::Run { .. }));
        let answer = match *action {
            Action::Send { socket: Socket::Dns, bytes, .. } => {
                self.answers.push(bytes.to_vec());
                None
            }
            Action::Conn { conn: Conn::Dns(_), op: ConnOp::Write(bytes) } => {
                self.answered.extend_from_slice(bytes);
                None
            }
            Action::Conn { conn: Conn::Http(_), op: ConnOp::Write(bytes) } => {
                self.page.extend_from_slice(bytes);
                None
            }
            Action::Conn { conn: conn @ (Conn::Dns(_) | Conn::Http(_)), op: ConnOp::Drain } => {
                Some(Answer::Drained(conn))
            }
            Action::Send { socket, to, bytes } => {
                assert!((1..=limits::DATAGRAM).contains(&bytes.len()), "{} bytes", bytes.len());
                let is_own = socket == Socket::Gossip && to == self.addr;
                is_own.then(|| Answer::Datagram(bytes.to_vec()))
            }
            Action::Conn { conn, op: ConnOp::Connect { .. } } => Some(Answer::Refused(conn)),
            Action::Conn { conn: Conn::Rpc(client), op } => self.serve(client, op),
            Action::Resolve { id, .. } => Some(Answer::Unresolved(id)),
            Action::Spawn { id, .. } => Some(Answer::Exited(id)),
            Action::Adopt { id, .. } => Some(Answer::Gone(id)),
            Action::Keep(KeepOp::Append(records) | KeepOp::Start { records, .. }) => {
                self.events.extend_from_slice(records.0);
                None
            }
            Action::Keep(KeepOp::Replace(records)) => {
                self.events = records.0.to_vec();
                None
            }
            Action::Render { id, .. } => Some(Answer::Rendered(id)),
            Action::Observe { id, .. } => Some(Answer::Observed(id)),
            Action::Save { id, .. } => Some(Answer::Saved(id)),
            Action::Sync(target) => Some(Answer::Synced(target)),
            Action::ReadConfig(_) => Some(Answer::Config),
            Action::Print(bytes) | Action::PrintError(bytes) => {
                let text = std::str::from_utf8(bytes).expect("what is printed is text");
                let is_harmless = |c: char| !c.is_control() || matches!(c, '\n' | '\t');
                assert!(text.chars().all(is_harmless), "{text:?}");
                None
            }
            Action::Exit(status) => {
                self.exit = Some(status);
                None
            }
            _ => self.perform_stored(action),
        };
        self.waiting.extend(answer);
    }

    fn serve(&mut self, client: u64, op: ConnOp<'_>) -> Option<Answer> {
        assert!(!self.closed.contains(&client), "{op:?} for a client that is gone");
        match op {
            ConnOp::Write(bytes) => {
                self.written.entry(client).or_default().extend_from_slice(bytes);
            }
            ConnOp::Drain => return Some(Answer::Drained(Conn::Rpc(client))),
            ConnOp::Close | ConnOp::Abort => drop(self.closed.insert(client)),
            _ => {}
        }
        None
    }
}

/// Checks that no text from outside has made an HTTP request anything but one `GET` without a body.
fn check_request(request: &str) {
    let head = request.strip_suffix("\r\n\r\n").unwrap_or_default();
    let is_line = |line: &str| !line.is_empty() && !line.contains(['\r', '\n']);
    let words: Vec<&str> = head.lines().next().unwrap_or_default().split(' ').collect();
    assert!(
        matches!(words[..], ["GET" | "HEAD", _, "HTTP/1.0" | "HTTP/1.1"]) && head.split("\r\n").all(is_line),
        "{request:?}"
    );
}

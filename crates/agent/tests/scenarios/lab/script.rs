//! The environment of scenario tests: it records what agents do, and answers as the test has set it up.
//!
//! The simulator's world has the clock, the network and the files. This adds faults that a test switches on and off at will.

use super::capture::Capture;
use super::digest::Digest;
use super::proxy::Proxy;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use villein_agent::io::{Action, Input, Outbox};
use villein_agent::recording::Scribe;
use villein_core::time::{Duration, Instant};
use villein_model::io::mounts::FoundMounts;
use villein_model::io::preflight::PreflightRequest;
use villein_model::io::tls::Validity;
use villein_model::io::{
    ChildId, ChildStatus, Conn, ConnEvent, ConnOp, Kill, Lookup, Probe, ProbeErrorKind, Process, Program,
    ResolveId, SaveId, ServiceState, Sink, Socket, Spawn, StreamId,
};
use villein_sim::agents::world::{Environment, Message, World};
use villein_sim::network::HostId;

/// What holds for all hosts.
#[derive(Default)]
pub(crate) struct Script {
    digest: Digest,
    /// Number of connection attempts, by address.
    pub(crate) dialed: BTreeMap<SocketAddr, usize>,
    /// Results of name lookups.
    pub(crate) names: BTreeMap<(String, Lookup), Vec<SocketAddr>>,
    /// Output of handlers by command. Such a handler ends at once.
    pub(crate) prints: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Command lines that fail.
    pub(crate) failing: BTreeSet<String>,
    /// The command `reload` fails while `/lb.cfg` has this word.
    pub(crate) refused_word: Option<&'static str>,
    /// Hosts and ports that refuse the probes of all agents.
    pub(crate) refusing: BTreeSet<(String, u16)>,
    /// Hosts and ports that never answer such a probe.
    pub(crate) dropping: BTreeSet<(String, u16)>,
    /// The response to each HTTP probe for one of these sites; `None` if there never is one.
    pub(crate) sites: BTreeMap<String, Option<&'static str>>,
    /// The certificate of every server that a probe reaches with TLS.
    pub(crate) certificate: Option<Validity>,
    /// Pieces of streams that still arrive. Later ones gather in `stalled`, as in the socket of a frozen agent.
    pub(crate) stalls_after: Option<usize>,
    pub(crate) stalled: BTreeMap<(usize, StreamId), Vec<u8>>,
    /// Collects what the agents send each other, if it is set.
    pub(crate) capture: Option<Capture>,
}

/// The children and clients of one host, and the results of its agent's actions.
#[derive(Default)]
pub(crate) struct Machine {
    /// Whether scripts end, names are resolved and files are saved at once. Otherwise the test answers.
    pub(crate) is_answered: bool,
    /// Side of a split network: only agents on the same side reach each other.
    pub(crate) side: u8,
    /// Addresses to which this agent cannot send datagrams. Streams to them work.
    pub(crate) unreachable: BTreeSet<SocketAddr>,
    /// Datagrams that have reached no agent.
    pub(crate) sent: Vec<(Socket, SocketAddr, Vec<u8>)>,
    /// Bytes that it has written to the connections of other agents.
    pub(crate) streamed: usize,
    pub(crate) printed: String,
    pub(crate) printed_errors: String,
    /// Recording of the agent's inputs, if there is one.
    pub(super) recording: Option<(Scribe, Vec<u8>)>,
    /// Bytes that clients of all kinds have got.
    pub(crate) written: BTreeMap<Conn, Vec<u8>>,
    /// Whether they read them at once.
    pub(crate) drains: bool,
    pub(crate) closed: Vec<u64>,
    /// Number of connections to its Consul API so far.
    pub(super) consul_conns: u64,
    /// RPC clients from which the agent does not want to read now.
    pub(crate) paused: BTreeSet<u64>,
    /// Users by their numbers, with their names and whether they are in the group. Where the test answers, a look-up of
    /// another one does not end.
    pub(crate) accounts: BTreeMap<u32, (&'static str, bool)>,
    pub(crate) resolving: Vec<(ResolveId, String, u16, Lookup)>,
    pub(crate) config_wanted: Vec<Vec<PathBuf>>,
    /// Files of tags and keys that are being saved, and those that were answered at once.
    pub(crate) saving: Vec<(SaveId, PathBuf, Vec<u8>)>,
    pub(crate) saved: Vec<(String, String)>,
    /// Error of every attempt to save such a file.
    pub(crate) disk_error: Option<&'static str>,
    /// Scripts that run until a test ends them, and the command lines of those that have ended at once.
    pub(crate) spawned: Vec<(ChildId, Spawn)>,
    pub(crate) ran: Vec<String>,
    /// The command lines that begin with `notify`, with their inputs, and those that fail on this host.
    pub(crate) alerts: Vec<(String, String)>,
    pub(crate) failing: BTreeSet<String>,
    /// Programs that run, until a test ends them.
    pub(crate) programs: Vec<(ChildId, Program)>,
    /// Findings of probes, by port. Other ports refuse connections.
    pub(crate) ports: BTreeMap<u16, &'static str>,
    /// The time and target of each plain connection of a probe.
    pub(crate) probed: Vec<(Instant, String, u16)>,
    /// The time, name and target of each request for one of the script's sites.
    pub(crate) site_requests: Vec<(Instant, String, String)>,
    /// What such a port sends to a probe that waits for it.
    pub(crate) greeting: &'static [u8],
    /// Its load balancer, if the test needs one that reads its file.
    pub(crate) proxy: Option<Proxy>,
    /// How long each render takes, and how many there have been.
    pub(crate) render_time: Duration,
    pub(crate) renders: usize,
    /// The result of each search for mounted files.
    pub(crate) mounts: FoundMounts,
    /// Processes of an earlier agent for which this one waits.
    pub(crate) adopted: Vec<(ChildId, Process)>,
    pub(crate) killed: Vec<(ChildId, Kill)>,
    pub(crate) reported: Vec<(Sink, Vec<u8>)>,
    /// Reports to the service manager, with their times.
    pub(crate) notified: Vec<(Instant, Vec<ServiceState>)>,
    /// Datagrams with answers to DNS questions.
    pub(crate) answers: Vec<Vec<u8>>,
}

impl Environment for Script {
    type Host = Machine;
    type Event = Infallible;

    fn on_event(_: &mut World<Script>, event: Infallible) {
        match event {}
    }

    fn perform(world: &mut World<Script>, host: HostId, action: Action<'_>) {
        if let (Action::ProbeUrl { id, probe }, Some(validity)) = (action, world.env.certificate)
            && probe.tls_name.is_some()
        {
            world.post(host, Duration::ZERO, Input::ProbeCertificate { id, validity });
        }

        if perform_for_site(world, host, action) {
            return;
        }
        if let (Action::Spawn { id, spawn }, Some(word)) = (action, world.env.refused_word)
            && spawn.command == b"reload"
            && world.hosts[host.index()].file("/lb.cfg").contains(word)
        {
            return world.post(host, Duration::ZERO, Message::Exited(id, ChildStatus::Exited(1), Vec::new()));
        }
        if perform_for_proxy(world, host, action) {
            return;
        }

        let (now, machine) = (world.now, &mut world.hosts[host.index()]);
        if let Action::Probe { probe: Probe::Connect { host, port, .. }, .. } = action {
            machine.probed.push((now, host.clone(), *port));
            if world.env.dropping.contains(&(host.clone(), *port)) {
                return;
            }
        }
        let answer = match action {
            Action::Send { socket: socket @ Socket::Gossip, to, .. } if machine.unreachable.contains(&to) => {
                Some(Input::SendFailed { socket, to, why: "network is unreachable" }.into())
            }
            Action::Send { socket: socket @ Socket::Gossip, to, bytes } => {
                if reaches(world, host, to) {
                    return world.perform(host, action);
                }
                return world.hosts[host.index()].sent.push((socket, to, bytes.to_vec()));
            }
            Action::Conn { conn: Conn::Gossip(_), op: ConnOp::Write(bytes) } => {
                world.hosts[host.index()].streamed += bytes.len();
                return world.perform(host, action);
            }
            Action::Conn { conn: conn @ Conn::Gossip(_), op: ConnOp::Connect { to } } => {
                *world.env.dialed.entry(to).or_default() += 1;
                if reaches(world, host, to) {
                    return world.perform(host, action);
                }
                Some(Input::Conn { conn, event: ConnEvent::Failed("connection refused") }.into())
            }
            Action::Conn {
                conn: conn @ (Conn::Rpc(number) | Conn::Dns(number) | Conn::Http(number)),
                op,
            } => machine.on_client((conn, number), op).map(|event| Input::Conn { conn, event }.into()),
            Action::Render { id, job } => {
                machine.renders += 1;
                let delay = machine.render_time;
                return world.post(host, delay, Input::Rendered { id, output: job.run() });
            }
            Action::Conn { .. }
            | Action::File { .. }
            | Action::FileAs { .. }
            | Action::OverwriteFile { .. }
            | Action::AppendFile { .. }
            | Action::Store(_)
            | Action::Keep(_)
            | Action::Sync(_)
            | Action::StartReplica(_)
            | Action::WriteReplica(_)
            | Action::StopReplica
            | Action::ListDirectory(_)
            | Action::Preflight(PreflightRequest { given: Some(_), .. })
            | Action::Exit(_) => {
                return world.perform(host, action);
            }
            action => machine.answer(action, &world.env).or_else(|| {
                machine.record(now, action);
                None
            }),
        };
        if let Some(answer) = answer {
            world.post(host, Duration::ZERO, answer);
        }
    }

    fn admits(world: &mut World<Script>, host: HostId, message: &Message) -> bool {
        let Script { stalls_after, stalled, capture, .. } = &mut world.env;
        if let Some(capture) = capture {
            capture.add(host.index(), message);
        }
        let (Message::Data(Conn::Gossip(id), bytes), Some(left)) = (message, stalls_after) else {
            return true;
        };
        if *left == 0 {
            stalled.entry((host.index(), *id)).or_default().extend(bytes);
        }
        std::mem::replace(left, left.saturating_sub(1)) > 0
    }

    fn observe(world: &mut World<Script>, host: HostId, input: Input<'_>, out: &Outbox) {
        let clock = world.clock(host);
        world.env.digest.add(host.index(), clock.now, out);
        if let Some((scribe, bytes)) = &mut world.hosts[host.index()].recording {
            scribe.put_input(clock, &input, bytes);
            scribe.on_actions(out);
        }
    }
}

/// Returns whether the host's load balancer has taken the action. A command that the test makes fail never reaches it.
fn perform_for_proxy(world: &mut World<Script>, host: HostId, action: Action<'_>) -> bool {
    let (now, place) = (world.now, &mut world.hosts[host.index()]);
    if matches!(action, Action::Spawn { spawn, .. } if place.failing.contains(&*String::from_utf8_lossy(&spawn.command)))
    {
        return false;
    }
    let Some(mut proxy) = place.proxy.take() else { return false };
    let outcome = proxy.perform(action, &place.files, now);
    place.proxy = Some(proxy);

    let Some(answer) = outcome else { return false };
    if let Some(answer) = answer {
        world.post(host, Duration::ZERO, answer);
    }
    true
}

/// Returns whether the action is a request for a site with a response of its own.
fn perform_for_site(world: &mut World<Script>, host: HostId, action: Action<'_>) -> bool {
    let Action::ProbeUrl { id, probe } = action else { return false };
    let (now, target) = (world.now, (probe.hosts[0].clone(), probe.port));
    let site = probe.request.lines().find_map(|line| line.strip_prefix("Host: ")).unwrap_or_default();
    let Some(response) = world.env.sites.get(site).copied() else { return false };

    world.hosts[host.index()].site_requests.push((now, site.to_owned(), target.0.clone()));
    if world.env.refusing.contains(&target) {
        world.post(host, Duration::ZERO, probe_result(id, None));
    } else if response.is_some() && !world.env.dropping.contains(&target) {
        world.post(host, Duration::ZERO, probe_result(id, response));
    }
    true
}

/// Whether an agent runs at this address, on the same side of the network.
fn reaches(world: &World<Script>, from: HostId, to: SocketAddr) -> bool {
    let to = world.host_at(to).map(|to| &world.hosts[to.index()]);
    to.is_some_and(|to| to.exit.is_none() && to.side == world.hosts[from.index()].side)
}

impl Machine {
    /// A host on which scripts end, names are resolved and files are saved at once.
    pub(super) fn answering() -> Machine {
        Machine { is_answered: true, drains: true, ..Machine::default() }
    }

    /// The answer to an action, unless the test gives it.
    fn answer(&mut self, action: Action<'_>, script: &Script) -> Option<Message> {
        Some(match action {
            Action::Resolve { id, host, lookup, .. } if self.is_answered => {
                let found = script.names.get(&(host.to_owned(), lookup)).cloned();
                Input::Resolved { id, result: found.map(Cow::Owned).ok_or("lookup: no such host") }.into()
            }
            Action::Save { id, path, bytes } if self.is_answered => {
                self.saved.push((path.display().to_string(), String::from_utf8_lossy(bytes.0).into_owned()));
                Input::Saved { id, result: self.disk_error.map_or(Ok(()), Err) }.into()
            }
            Action::Spawn { id, spawn } if self.is_answered => {
                let line = String::from_utf8_lossy(&spawn.command).into_owned();
                let status = ChildStatus::Exited(
                    (script.failing.contains(&line) || self.failing.contains(&line)).into(),
                );
                if line.starts_with("notify") {
                    self.alerts.push((line.clone(), String::from_utf8_lossy(&spawn.stdin).into_owned()));
                }
                self.ran.push(line);
                Message::Exited(id, status, script.prints.get(&spawn.command).cloned().unwrap_or_default())
            }
            Action::Probe { id, probe: Probe::Connect { host, port, .. } }
                if script.refusing.contains(&(host.clone(), *port)) =>
            {
                probe_result(id, None)
            }
            Action::ProbeUrl { id, probe }
                if script.refusing.contains(&(probe.hosts[0].clone(), probe.port)) =>
            {
                probe_result(id, None)
            }
            Action::Probe { id, probe: Probe::Connect { port, .. } } => {
                probe_result(id, self.ports.get(port).copied())
            }
            Action::ProbeUrl { id, probe }
                if probe.reads_greeting && self.ports.contains_key(&probe.port) =>
            {
                Message::Exited(id, ChildStatus::Exited(0), self.greeting.into())
            }
            Action::ProbeUrl { id, probe } => probe_result(id, self.ports.get(&probe.port).copied()),
            Action::Observe { id, .. } => Input::Observed { id, observation: Box::default() }.into(),
            Action::FindMounts(_) => Input::Mounts(self.mounts.clone().into()).into(),
            Action::ListListeners { id, ports } => {
                let open = self.ports.iter().filter(|(port, _)| ports.contains(port));
                let sockets = open
                    .flat_map(|(port, addresses)| addresses.lines().map(move |ip| format!("{ip}:{port}\n")));
                Message::Exited(id, ChildStatus::Exited(0), sockets.collect::<String>().into())
            }
            _ => return None,
        })
    }

    fn record(&mut self, now: Instant, action: Action<'_>) {
        let text = |bytes| std::str::from_utf8(bytes).expect("output is UTF-8");
        match action {
            Action::Send { socket: Socket::Dns, bytes, .. } => self.answers.push(bytes.to_vec()),
            Action::Send { socket, to, bytes } => self.sent.push((socket, to, bytes.to_vec())),
            Action::Resolve { id, host, port, lookup } => {
                self.resolving.push((id, host.to_owned(), port, lookup));
            }
            Action::Save { id, path, bytes } => self.saving.push((id, path.to_owned(), bytes.0.to_vec())),
            Action::Spawn { id, spawn } => self.spawned.push((id, spawn.clone())),
            Action::Run { id, program } => self.programs.push((id, program.clone())),
            Action::Adopt { id, process } => self.adopted.push((id, process.clone())),
            Action::Kill { id, how } => self.killed.push((id, how)),
            Action::ReadConfig(paths) => self.config_wanted.push(paths.to_vec()),
            Action::Report { sink, bytes } => self.reported.push((sink, bytes.to_vec())),
            Action::Notify(states) => self.notified.push((now, states.to_vec())),
            Action::Print(bytes) => self.printed.push_str(text(bytes)),
            Action::PrintError(bytes) => self.printed_errors.push_str(text(bytes)),
            Action::CheckWritable(_)
            | Action::LoadTls(_)
            | Action::Preflight(_)
            | Action::Review(_)
            | Action::FindExposed(_)
            | Action::UnixRequest { .. }
            | Action::UnixClose(_) => {}
            _ => unreachable!("no test answers {action:?}"),
        }
    }

    /// Performs an operation on a client's connection, and returns the event that follows at once.
    fn on_client(&mut self, (conn, number): (Conn, u64), op: ConnOp<'_>) -> Option<ConnEvent<'static>> {
        let is_rpc = matches!(conn, Conn::Rpc(_));
        match op {
            ConnOp::Write(bytes) => {
                assert!(
                    self.is_answered || !self.closed.contains(&number),
                    "nothing is written to a closed connection"
                );
                self.written.entry(conn).or_default().extend_from_slice(bytes);
            }
            ConnOp::Drain if self.drains => return Some(ConnEvent::Drained),
            ConnOp::Close | ConnOp::Abort => self.closed.push(number),
            ConnOp::Pause if is_rpc => assert!(self.paused.insert(number), "a client is paused once"),
            ConnOp::Resume if is_rpc => {
                assert!(self.paused.remove(&number), "only a paused client is resumed");
            }
            ConnOp::Identify { user } => {
                let (name, in_group) =
                    self.accounts.get(&user).copied().or(self.is_answered.then_some(("alice", false)))?;
                return Some(ConnEvent::Identified { name, in_group });
            }
            ConnOp::Connect { .. } => panic!("{op:?} is not for clients"),
            ConnOp::Drain | ConnOp::Pause | ConnOp::Resume => {}
        }
        None
    }
}

/// The end of a probe that gets this response. Without one, its connection is refused.
fn probe_result(id: ChildId, response: Option<&str>) -> Message {
    match response {
        Some(response) => Message::Exited(id, ChildStatus::Exited(0), response.into()),
        None => Message::Exited(
            id,
            ChildStatus::ProbeFailed(ProbeErrorKind::Refused),
            "connection refused".into(),
        ),
    }
}

//! A node with everything that an operator sees of it.
//!
//! This file only dispatches: it gives inputs to the parts and to the node, and gives the node's actions to the parts.
//! Then it has the errands carried out that parts leave for each other (`errands`), until none is left.

use self::observer::{Heard, Observer};
use crate::api::http::Http;
use crate::api::rpc::Rpc;
use crate::config::Config;
use crate::config::reload::Reloading;
use crate::cx::Cx;
use crate::cx::counters::Counters;
use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::fanout::FanOuts;
use crate::cx::ids::Ids;
use crate::cx::log::Log;
use crate::cx::member_cache::MemberCache;
use crate::cx::telemetry::Telemetry;
use crate::cx::throttle::Throttle;
use crate::features::cluster::banner;
use crate::features::cluster::connectivity::Connectivity;
use crate::features::cluster::discovery::Discovery;
use crate::features::cluster::join::Joins;
use crate::features::cluster::lifecycle::Lifecycle;
use crate::features::cluster::persist::Persistence;
use crate::features::cluster::runtime_tags::RuntimeTags;
use crate::features::cluster::sd_notify::Notifier;
use crate::features::cluster::seeds::Seeds;
use crate::features::cluster::send_failures::SendFailures;
use crate::features::dns::Dns;
use crate::features::duties::Duties;
use crate::features::exec::Exec;
use crate::features::files::Files;
use crate::features::handlers::invoke::Handlers;
use crate::features::health::Health;
use crate::io::{Clock, Conn, ConnEvent, Input, Outbox, Printed, Signal, Sink, Socket};
use crate::limits::FAULT_MEMORY;
use crate::model::problem::{Problem, Severity, kind};
use crate::model::records;
use crate::model::service::changes::Changes;
use crate::ops::doctor::Doctor;
use crate::ops::drain::DrainBarrier;
use crate::ops::status::{StatusCollector, local};
use crate::ops::why::Why;
use crate::ops::why::journal::Journal;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use villein_core::command::CommandId;
use villein_core::io::{self as node_io, StreamEvent, StreamId};
use villein_core::member::Event;
use villein_core::note::Level;
use villein_core::rng::Rng;
use villein_core::snapshot::Restored;
use villein_core::time::Instant;
use villein_core::{Node, mdns};

/// One agent as a deterministic state machine.
///
/// The contract is that of [`Node`]. Inputs come one at a time, [`Input::Started`] first; only what the agent is told of
/// its surroundings and clocks may come before. The actions in the [`Outbox`] are performed in order before the next
/// input. [`Input::Tick`] comes at or after [`deadline`](Agent::deadline). Equal arguments and equal inputs make equal
/// actions.
#[derive(Debug)]
pub struct Agent {
    config: Config,
    clock: Clock,
    node: Node,
    roster: MemberCache,
    node_out: node_io::Outbox,
    /// The part or client that waits for the reply to each command of the node.
    waiters: BTreeMap<CommandId, ReplyTo>,
    next_command: u64,
    errands: VecDeque<Effect>,
    /// User events of the node that have not been reported yet.
    unreported_events: VecDeque<Event>,
    /// Whether the last input was [`Input::Tick`].
    is_tick: bool,
    counters: Counters,
    owners: Ids,
    surveys: FanOuts,
    overseer: StatusCollector,
    overflow: Throttle,
    log: Log,
    telemetry: Telemetry,
    lifecycle: Lifecycle,
    joins: Joins,
    seeds: Seeds,
    invoker: Handlers,
    rpc: Rpc,
    discovery: Option<Discovery>,
    send_failures: SendFailures,
    certainty: Connectivity,
    follower: Files,
    work: Health,
    service_changes: Changes,
    heed: DrainBarrier,
    exec: Exec,
    doctor: Doctor,
    duties: Duties,
    journal: Journal,
    why: Why,
    names: Dns,
    http: Http,
    keeping: Persistence,
    own_tags: RuntimeTags,
    reloading: Reloading,
    notifier: Option<Notifier>,
    /// Set only in a replay.
    witness: Option<Observer>,
    has_started: bool,
}

/// Calls a method of a part with a [`Cx`] that is made of the agent's other fields.
macro_rules! with_cx {
    ($agent:ident, $out:expr, |$cx:ident| $body:expr) => {{
        let $cx = &mut Cx {
            clock: $agent.clock,
            config: &$agent.config,
            node: &$agent.node,
            stale: $agent.certainty.stale_reason(),
            journal: &$agent.journal,
            member_cache: &mut $agent.roster,
            counters: &mut $agent.counters,
            ids: &mut $agent.owners,
            log: &mut $agent.log,
            telemetry: &mut $agent.telemetry,
            effects: &mut $agent.errands,
            out: $out,
        };
        $body
    }};
}

// They use the macro above.
mod effects;
mod node;
mod notes;
pub(crate) mod observer;
mod reload;
mod routing;
mod status;
mod timers;

impl Agent {
    /// Makes an agent that has not started, with the state restored from its snapshot. The seed is split between the
    /// node, multicast discovery and the healing of the cluster.
    pub fn new(mut config: Config, seed: [u8; 32], restored: Restored, now: Instant) -> Agent {
        let own_tags = RuntimeTags::restore(&mut config, &restored.own_tags);
        let work = Health::new(&mut config, &restored, now);
        let mut rng = Rng::new(seed);
        let [node_seed, mdns_seed, healing_seed, events_seed, doctor_seed, leases_seed, why_seed] =
            std::array::from_fn(|_| rng.seed());
        let discovery =
            config.discover.as_ref().map(|discover| Discovery::new(discover, &config.node, mdns_seed, now));
        Agent {
            clock: Clock { now, unix_seconds: 0, offset_seconds: 0 },
            seeds: Seeds::new(&restored.seeds, healing_seed),
            certainty: Connectivity::new(&config, &restored),
            follower: Files::new(&restored),
            work,
            service_changes: Changes::default(),
            heed: DrainBarrier::default(),
            exec: Exec::default(),
            doctor: Doctor::new(doctor_seed),
            duties: Duties::new(leases_seed),
            journal: Journal::new(config.node.name.clone()),
            why: Why::new(why_seed),
            names: Dns::new(&config),
            http: Http::default(),
            node: Node::new(config.node.clone(), node_seed, restored, now),
            roster: MemberCache::default(),
            node_out: node_io::Outbox::new(),
            waiters: BTreeMap::new(),
            next_command: 0,
            errands: VecDeque::new(),
            unreported_events: VecDeque::new(),
            is_tick: false,
            counters: Counters::default(),
            owners: Ids::default(),
            surveys: FanOuts::default(),
            overseer: StatusCollector::default(),
            overflow: Throttle::default(),
            log: Log::new(&config),
            telemetry: Telemetry::new(&config),
            lifecycle: Lifecycle::new(),
            joins: Joins::default(),
            invoker: Handlers::new(&config.handlers, events_seed),
            rpc: Rpc::default(),
            discovery,
            send_failures: SendFailures::new(&config),
            keeping: Persistence::default(),
            own_tags,
            reloading: Reloading::new(&config),
            notifier: config.service_manager.map(Notifier::new),
            witness: None,
            has_started: false,
            config,
        }
    }

    /// Handles one input and appends the resulting actions in order. After the agent has asked to exit, inputs have no
    /// effect.
    pub fn handle(&mut self, clock: Clock, input: Input<'_>, out: &mut Outbox) {
        self.begin(clock, input, out);
        self.finish(out);
    }

    /// Does the first part of [`handle`](Agent::handle), which includes the answer to a client's request. The client so
    /// need not wait until the other nodes are told; [`finish`](Agent::finish) does that and must follow.
    pub fn begin(&mut self, clock: Clock, input: Input<'_>, out: &mut Outbox) {
        self.clock = Clock { now: self.clock.now.max(clock.now), ..clock };
        self.has_started |= matches!(input, Input::Started);
        if self.lifecycle.is_done() {
            return;
        }
        self.tend_log(out);
        self.begin_interval();
        if !matches!(input, Input::SendFailed { .. }) {
            with_cx!(self, out, |cx| self.send_failures.poll(cx));
        }
        self.is_tick = matches!(input, Input::Tick);
        match input {
            Input::Started => self.start(out),
            Input::Tick => self.tell_node(node_io::Input::Tick, out),
            Input::Datagram { socket, from, bytes } => self.on_datagram(socket, (from, bytes), out),
            Input::SendFailed { socket, to, why } => self.on_send_failed(socket, (to, why), out),
            Input::Conn { conn, event } => self.on_conn(conn, event, out),
            Input::Resolved { id, result } => with_cx!(self, out, |cx| {
                self.joins.on_resolved(id, result.as_deref().map_err(|why| *why), cx);
            }),
            Input::ChildExited { id, status, output: last, output_total: total } => {
                self.on_child(id, status, [Printed { first: &[], last, total }, Printed::default()], out);
            }
            Input::ProgramEnded { id, status, output, errors } => {
                self.on_child(id, status, [output, errors], out);
            }
            Input::ChildOutput { id, beginning } => self.invoker.on_output(id, beginning),
            Input::ChildStarted { .. } => {}
            Input::Signal(Signal::User1) => out.print_error(self.telemetry.dump(self.clock).as_bytes()),
            Input::Signal(signal) => with_cx!(self, out, |cx| self.lifecycle.on_signal(signal, cx)),
            Input::Saved { id, result } => with_cx!(self, out, |cx| self.keeping.on_saved(id, result, cx)),
            Input::File { id, result } => self.on_file(id, result, out),
            Input::Surroundings(surroundings) => self.settle_in(surroundings, out),
            Input::Remarks(lines) => with_cx!(self, out, |cx| self.doctor.settings.take(lines, cx)),
            Input::Boottime { ahead } => with_cx!(self, out, |cx| self.duties.on_clock(ahead, cx)),
            Input::EventsRead(file) => with_cx!(self, out, |cx| self.invoker.restore(file, cx)),
            Input::KeepFailed { why } => with_cx!(self, out, |cx| self.invoker.on_keep_failed(why, cx)),
            Input::Refused { by } => self.tell_node(node_io::Input::Refused { by }, out),
            Input::Listening { addr, is_open, line } => self.on_listening(addr, is_open, line, out),
            Input::AddressBack => self.counters.lost_address = None,
            Input::AddressLost { lost, now } => self.on_address_lost(lost, now, out),
            Input::StoreFailed { why } => self.tell_node(node_io::Input::StoreFailed { why }, out),
            Input::ConfigRead(result) => self.on_config_read(result.as_deref().map_err(|why| *why), out),
            Input::SinkFailed { sink, why } => self.on_sink_failed(sink, why, out),
            Input::Overflow { datagrams } => self.on_overflow(datagrams, out),
            Input::AcceptFailed { is_client, why } => {
                with_cx!(self, out, |cx| log_not_accepted(is_client, why, cx));
            }
            Input::RecordingEnded(why) => {
                let text = format!("the recording of this agent has ended: {why}");
                with_cx!(self, out, |cx| cx.log(Level::Warn, "agent", &text));
            }
        }
        self.run_errands(out);
    }

    /// Does the rest of [`handle`](Agent::handle).
    pub fn finish(&mut self, out: &mut Outbox) {
        if self.lifecycle.is_done() || !self.has_started {
            return;
        }
        out.begin_part();
        self.tell_events(out);
        self.give_turns(out);
        self.run_errands(out);
        if self.lifecycle.is_done() {
            return;
        }
        with_cx!(self, out, |cx| self.rpc.pump_monitors(cx));
        self.telemetry.take_values(&mut self.node, self.clock);
        self.telemetry.take_members(&self.node.stats(), self.clock);
        if self.telemetry.is_due(self.clock) {
            self.telemetry.flush(out);
        }
        if let Some(notifier) = &mut self.notifier {
            notifier.poll(self.clock.now, self.is_tick, (&self.lifecycle, &self.node), out);
        }
    }

    /// Time at which [`Input::Tick`] is wanted next.
    pub fn deadline(&self) -> Option<Instant> {
        if self.lifecycle.is_done() {
            return None;
        }
        // These have their turns at the beginning or the end of each input.
        let notifier = self.notifier.as_ref().and_then(Notifier::deadline);
        let others = [self.node.deadline(), self.log.deadline(), self.telemetry.deadline(), notifier];
        others.into_iter().chain([self.parts_deadline()]).flatten().min()
    }

    /// The node inside this agent.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Starts to keep what this agent reports, for [`heard`](Agent::heard). With `notes`, this includes every single
    /// note of the node; the log combines them when there are many.
    pub fn listen(&mut self, notes: bool) {
        self.witness = Some(Observer::new(notes));
    }

    /// Returns what the agent has reported since the last call, in order. Call it after each input.
    pub fn heard(&mut self) -> Vec<Heard> {
        self.witness.as_mut().map(|witness| witness.take(&self.log)).unwrap_or_default()
    }

    /// Settings as the console shows them.
    pub fn banner(&self) -> String {
        banner::settings(&self.config)
    }

    /// All members in any state, as clients see them.
    pub fn members(&self) -> Vec<villein_rpc::response::Member> {
        self.node.members().map(|member| records::of_member(&member)).collect()
    }

    /// Closes the metrics interval if it is over, so that earlier measurements count for the interval in which they
    /// were made.
    fn begin_interval(&mut self) {
        if self.telemetry.is_interval_over(self.clock) {
            self.telemetry.take_tallies(&mut self.node);
            self.telemetry.begin_interval(self.clock);
        }
    }

    fn start(&mut self, out: &mut Outbox) {
        self.telemetry.begin_interval(self.clock);
        self.counters.started_at = self.clock.unix_seconds;
        self.counters.key_of_settings =
            crate::config::settings::key(&self.config.sources.merged).ok().flatten().and_then(Result::ok);
        self.overseer.history.add(self.node.name(), "started its agent", self.clock.now);
        self.node.log_values(self.telemetry.has_sinks());
        with_cx!(self, out, |cx| {
            Lifecycle::start(cx);
            self.duties.begin(cx);
        });
        self.tell_node(node_io::Input::Tick, out);
        with_cx!(self, out, |cx| {
            self.own_tags.persist(cx);
            self.lifecycle.begin_start_join(cx);
        });
    }

    fn on_datagram(&mut self, socket: Socket, (from, bytes): (SocketAddr, &[u8]), out: &mut Outbox) {
        match socket {
            Socket::Gossip => {
                self.tell_node(node_io::Input::Datagram { from, bytes }, out);
                // The node has understood it.
                if self.node.last_heard() == Some(self.clock.now) {
                    self.journal.hear(from, self.clock.now);
                }
            }
            Socket::Mdns(via) => self.tell_discovery(mdns::Input::Packet { via, from, bytes }, out),
            Socket::Dns => {
                let is_sure = self.certainty.misses_nobody();
                with_cx!(self, out, |cx| self.names.on_datagram((from, bytes), is_sure, cx));
            }
        }
    }

    fn on_send_failed(&mut self, socket: Socket, (to, why): (SocketAddr, &str), out: &mut Outbox) {
        match socket {
            Socket::Gossip => with_cx!(self, out, |cx| self.send_failures.on_failed(to, why, cx)),
            Socket::Mdns(via) => self.tell_discovery(mdns::Input::Failed { via, to, reason: why }, out),
            Socket::Dns => with_cx!(self, out, |cx| Dns::on_send_failed(to, why, cx)),
        }
    }

    fn on_conn(&mut self, conn: Conn, event: ConnEvent<'_>, out: &mut Outbox) {
        match conn {
            Conn::Gossip(id) => self.on_gossip_stream(id, event, out),
            Conn::Rpc(conn) => with_cx!(self, out, |cx| self.rpc.on_conn(conn, event, cx)),
            Conn::Http(conn) => {
                let standing = self.certainty.readiness();
                with_cx!(self, out, |cx| self.http.on_conn(conn, event, standing, cx));
            }
            Conn::Dns(conn) => {
                let is_sure = self.certainty.misses_nobody();
                with_cx!(self, out, |cx| self.names.on_conn(conn, event, is_sure, cx));
            }
        }
    }

    fn tell_discovery(&mut self, input: mdns::Input<'_>, out: &mut Outbox) {
        if let Some(discovery) = &mut self.discovery {
            with_cx!(self, out, |cx| discovery.handle(input, cx));
        }
    }

    fn on_gossip_stream(&mut self, id: StreamId, event: ConnEvent<'_>, out: &mut Outbox) {
        self.doctor.on_dialed(id);
        let event = match event {
            ConnEvent::Accepted { from } => StreamEvent::Accepted { from },
            ConnEvent::Connected => StreamEvent::Connected,
            ConnEvent::Data(bytes) => StreamEvent::Data(bytes),
            ConnEvent::End => StreamEvent::End,
            ConnEvent::Failed(why) => StreamEvent::Failed(why),
            ConnEvent::Drained | ConnEvent::Client { .. } | ConnEvent::Identified { .. } => return,
        };
        self.tell_node(node_io::Input::Stream { id, event }, out);
    }

    fn tend_log(&mut self, out: &mut Outbox) {
        if self.log.is_long() {
            self.log.forget(self.rpc.unread());
        }
        self.log.end_bursts(self.clock, out);
    }

    fn on_listening(&mut self, addr: String, is_open: bool, line: String, out: &mut Outbox) {
        let level = if is_open { Level::Info } else { Level::Warn };
        with_cx!(self, out, |cx| cx.log(level, "agent", &crate::text::escape::line(line.as_bytes())));
        if is_open {
            self.counters.unopened.remove(&addr);
        } else {
            self.counters.unopened.insert(addr, line);
        }
    }

    fn on_address_lost(&mut self, lost: IpAddr, now: Option<IpAddr>, out: &mut Outbox) {
        self.counters.lost_address = now.is_none().then_some(lost);
        if let Some(now) = now {
            self.config.node.addr = self.config.node.addr.with_ip(now);
            if let Some(discovery) = &mut self.discovery {
                discovery.relocate(now);
            }
        }
        with_cx!(self, out, |cx| self.send_failures.on_address_lost(lost, now, cx));
    }

    fn on_sink_failed(&mut self, sink: Sink, why: &str, out: &mut Outbox) {
        if let Some(text) = self.telemetry.on_failed(sink, why) {
            with_cx!(self, out, |cx| cx.log(Level::Warn, "agent", &text));
        }
    }

    fn on_overflow(&mut self, datagrams: u64, out: &mut Outbox) {
        self.counters.overflow += datagrams;
        let finding = Problem::new(
            Severity::Warning,
            kind::OVERLOAD,
            "dropped packets that came faster than they were handled, last",
            local::LOAD,
        );
        self.counters.troubles.remember(finding.of("the agent"), self.clock.now, FAULT_MEMORY);
        if let Some(total) = self.overflow.add(self.clock.now, datagrams) {
            let text = format!("dropped packets that came faster than they are handled: {total} so far");
            with_cx!(self, out, |cx| cx.log(Level::Warn, "memberlist", &text));
        }
    }
}

fn log_not_accepted(is_client: bool, why: &str, cx: &mut Cx<'_>) {
    if is_client {
        let text = format!("Failed to accept client: {why}");
        cx.log_sparingly("no client", (Level::Err, "agent.ipc"), &text);
    } else {
        let text = format!("Error accepting TCP connection: {why}");
        cx.log_sparingly("no peer", (Level::Err, "memberlist"), &text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Machine;
    use crate::io::Action;
    use crate::limits::RPC_HANDSHAKE;
    use std::net::{IpAddr, Ipv4Addr};
    use villein_core::command::Reply;
    use villein_core::config::Config as NodeConfig;
    use villein_core::exchange_error::ExchangeError;
    use villein_core::member::WireAddr;
    use villein_core::time::Duration;
    use villein_rpc::Request;
    use villein_rpc::request::{Handshake, VERSION};

    fn config() -> Config {
        let addr = WireAddr::from_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
        Config::new(NodeConfig::new("same".into(), addr, 7946), machine)
    }

    #[test]
    fn who_has_shaken_hands_leaves_nothing_to_wait_for() {
        let mut agent = Agent::new(config(), [1; 32], Restored::default(), Instant::ORIGIN);
        let clock = Clock { now: Instant::ORIGIN, unix_seconds: 0, offset_seconds: 0 };
        let from = "127.0.0.1:40000".parse().expect("the address is valid");
        let mut handshake = Vec::new();
        Request::Handshake(Handshake { version: VERSION }).encode(0, &mut handshake);
        let broken = ConnEvent::Failed("connection reset by peer");
        for event in [ConnEvent::Data(&handshake), broken, ConnEvent::End] {
            assert_eq!(agent.rpc.deadline(), None);
            for event in [ConnEvent::Accepted { from }, event] {
                agent.handle(clock, Input::Conn { conn: Conn::Rpc(1), event }, &mut Outbox::new());
                let waits = event == ConnEvent::Accepted { from };
                assert_eq!(agent.rpc.deadline(), waits.then_some(Instant::ORIGIN + RPC_HANDSHAKE));
            }
            agent.handle(clock, Input::Conn { conn: Conn::Rpc(1), event: broken }, &mut Outbox::new());
        }
    }

    #[test]
    fn an_attempt_that_found_no_room_here_does_not_count() {
        let config = Config { retry_join: vec!["127.0.0.2".to_owned()], retry_max: 1, ..config() };
        let mut agent = Agent::new(config, [1; 32], Restored::default(), Instant::ORIGIN);
        let mut clock = Clock { now: Instant::ORIGIN, unix_seconds: 0, offset_seconds: 0 };
        let mut out = Outbox::new();
        agent.handle(clock, Input::Started, &mut out);
        let to = "127.0.0.2:7946".parse().expect("the address is valid");
        for (round, error) in
            [ExchangeError::TooMany, ExchangeError::TooMany, ExchangeError::TimedOut, ExchangeError::TimedOut]
                .into_iter()
                .enumerate()
        {
            assert!(!agent.lifecycle.is_done(), "round {round}");
            let mut joins = agent.waiters.iter().filter(|(_, waiter)| matches!(waiter, ReplyTo::Join(_)));
            let (&id, _) = joins.next_back().expect("an attempt is under way");
            agent.on_reply(id, &Reply::Joined { contacted: 0, failures: vec![(to, error)] }, &mut out);
            agent.run_errands(&mut out);
            clock.now = clock.now + Duration::from_secs(30);
            agent.handle(clock, Input::Tick, &mut out);
        }
        assert!(agent.lifecycle.is_done());
    }

    /// The node itself holds the vote; this test covers what an operator sees of its outcome.
    #[test]
    fn a_lost_name_ends_the_process_as_a_failure() {
        let mut agent = Agent::new(config(), [1; 32], Restored::default(), Instant::ORIGIN);
        let clock = Clock { now: Instant::ORIGIN, unix_seconds: 0, offset_seconds: 0 };
        agent.handle(clock, Input::Started, &mut Outbox::new());
        let mut out = Outbox::new();
        agent.on_event(&Event::NameLost { matching: 0, responses: 1 }, &mut out);
        agent.run_errands(&mut out);
        let mut printed = String::new();
        let mut status = None;
        for action in out.actions() {
            match action {
                Action::Print(bytes) => printed.push_str(&String::from_utf8_lossy(bytes)),
                Action::Exit(exit) => status = Some(exit),
                other => panic!("nothing else is done: {other:?}"),
            }
        }
        assert_eq!(status, Some(crate::features::cluster::lifecycle::EXIT_MISCONFIGURED));
        assert_eq!(printed.matches("[WARN] serf: Shutdown without a Leave\n").count(), 1, "{printed}");
        assert!(printed.contains("[WARN] agent: Serf shutdown detected, quitting\n"), "{printed}");
        assert!(printed.contains("==> Error: another node has the name 'same'"), "{printed}");
        assert!(printed.ends_with("[INFO] agent: shutdown complete\n"), "{printed}");
        assert_eq!(agent.deadline(), None);
    }
}

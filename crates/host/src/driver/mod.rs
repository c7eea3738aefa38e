//! Dispatches inputs to an agent, one at a time, and performs its actions in order.
//!
//! The driver makes no decisions. It enforces the contract between agent and runtime: the agent gets no events for a
//! closed connection, even if the runtime still reports some; and every child, name lookup and failed datagram gets
//! exactly one result.
//!
//! Invariant: [`turn`](Driver::turn) never blocks.

pub mod console;
mod exposure;
mod inspection;
mod machine;
mod mounts;
mod postponed;
mod renderer;
pub(crate) mod signals;
mod tls;
mod users;
pub(crate) mod writers;

use self::console::Console;
use self::machine::{Answers, Machine, Reading};
use self::postponed::Postponed;
use self::renderer::Renderer;
use self::tls::TlsServers;
use self::users::Users;
use self::writers::Writers;
use crate::children::Children;
use crate::inbox::{Arrival, ConnArrival, Inbox, Queued, Sender};
use crate::limits;
use crate::net::listener::Listener;
use crate::net::resolve::Resolver;
use crate::net::sockets::{Late, Sockets};
use crate::net::tls_server::TlsServer;
use crate::net::unix_requests::UnixRequests;
use crate::os::clock::Clock;
use crate::port::Port;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::os::unix::net::UnixStream;
#[cfg(any(test, feature = "conformance"))]
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Instant;
use villein_agent::Agent;
use villein_agent::io::{Action, Input, Outbox};
use villein_core::time::Instant as Virtual;
use villein_model::io::{Conn, ConnEvent, Printed, ProcessEnv, Socket};
use villein_rpc::system::os_words;

/// Exit status that a shell shows for a program ended by SIGPIPE. The agent ends with it when no program reads its
/// output any more, as programs in a pipeline do.
pub const OUTPUT_CLOSED_STATUS: u8 = 128 + 13;

/// Network operations that the driver needs, implemented in [`serve`](crate::run::serve). None of them waits.
pub trait Net {
    /// Sends a datagram now. `Err` says why it was not sent.
    fn send(&mut self, socket: Socket, to: SocketAddr, bytes: &[u8]) -> io::Result<()>;
    /// Sends the DNS answers that [`send`](Net::send) has held back for a batch, and returns those that have failed.
    fn flush_answers(&mut self) -> Vec<(SocketAddr, io::Error)> {
        Vec::new()
    }
    /// Starts to connect; [`ConnArrival::Connected`] or [`ConnArrival::Failed`] follows.
    fn connect(&mut self, conn: Conn, to: SocketAddr);
    /// Writes these bytes after all earlier ones. Bytes for a connection that does not exist are dropped.
    fn write(&mut self, conn: Conn, bytes: &[u8]);
    /// Whether all written bytes have left already. If not, [`ConnArrival::Drained`] follows.
    fn drain(&mut self, conn: Conn) -> bool;
    /// Delivers the written bytes, within [`limits::CLOSE_LINGER`], then drops the connection.
    fn close(&mut self, conn: Conn);
    /// Drops the connection and all bytes that are not written yet.
    fn abort(&mut self, conn: Conn);
    /// Reads these sockets too; those for gossip replace the earlier ones. Returns the descriptors of all sockets.
    fn listen(&mut self, _: Sockets) -> io::Result<Vec<RawFd>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Accepts clients of the Consul API on this socket too. Returns the descriptors of all sockets.
    fn listen_for_consul(&mut self, _: Listener) -> io::Result<Vec<RawFd>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Accepts TLS clients of the HTTP API or the Consul API on this socket too. Returns the descriptors of all sockets.
    fn listen_with_tls(
        &mut self,
        _: Listener,
        _: Arc<TlsServer>,
        _is_consul: bool,
    ) -> io::Result<Vec<RawFd>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Serves this connection as that of an RPC client with all permissions. Returns the descriptors of all sockets.
    fn adopt_client(&mut self, _: UnixStream) -> io::Result<Vec<RawFd>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// How a turn ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Wait for the inbox or the deadline, then take the next turn.
    Continue,
    /// End the process with this status, after the written bytes have been delivered.
    Exit(u8),
}

/// Agent with the machine that it runs on.
#[derive(Debug)]
pub struct Driver {
    /// Boxed because an agent is large and a driver is moved a few times on its way into the event loop.
    agent: Box<Agent>,
    inbox: Inbox,
    postponed: Postponed,
    machine: Machine,
    clock: Clock,
    outbox: Outbox,
    process_env: ProcessEnv,
    started: bool,
    /// Sockets that were opened after the start, and the way for more.
    late: (mpsc::Sender<Late>, mpsc::Receiver<Late>),
    /// Deadline of the agent after the last turn.
    deadline: Option<Virtual>,
    next_overflow: Virtual,
    /// Whether the last turn took longer than [`limits::TURN`].
    was_long: bool,
    /// The end of the last turn's time, if the agent had more to do at once. The event loop polls no socket between such turns,
    /// so they share their time.
    unfinished_turn: Option<Virtual>,
    /// Time at which free memory goes back to the system.
    trim: Option<Virtual>,
    #[cfg(any(test, feature = "conformance"))]
    turns: Arc<AtomicU64>,
}

impl Driver {
    /// Makes a driver for an agent that has had no input yet. `sender` leads to `inbox`.
    pub fn new(
        agent: Agent,
        clock: Clock,
        (sender, inbox): (Sender, Inbox),
        console: Console,
        writers: Writers,
    ) -> Driver {
        Driver::with_children(
            agent,
            clock,
            (sender.clone(), inbox),
            (console, writers),
            Children::new(sender),
        )
    }

    pub(crate) fn with_children(
        agent: Agent,
        clock: Clock,
        (sender, inbox): (Sender, Inbox),
        (console, writers): (Console, Writers),
        children: Children,
    ) -> Driver {
        let machine = Machine {
            answers: Answers::default(),
            conns: BTreeMap::new(),
            children,
            replica: None,
            resolver: Resolver::new(sender.clone()),
            unix: UnixRequests::new(sender.clone()),
            renderer: Renderer::new(sender.clone()),
            tls: TlsServers::new(sender.clone()),
            users: Users::new(sender),
            console,
            writers,
        };
        Driver {
            agent: Box::new(agent),
            inbox,
            postponed: Postponed::default(),
            machine,
            clock,
            outbox: Outbox::new(),
            process_env: ProcessEnv::default(),
            started: false,
            late: mpsc::channel(),
            deadline: None,
            next_overflow: Virtual::ORIGIN,
            was_long: false,
            unfinished_turn: None,
            trim: None,
            #[cfg(any(test, feature = "conformance"))]
            turns: Arc::default(),
        }
    }

    /// Names sockets of which no child may have a copy when the agent has ended.
    pub fn withhold(&mut self, descriptors: Vec<RawFd>) {
        self.machine.children.withhold(descriptors);
    }

    /// Way for sockets that are opened after the start.
    pub(crate) fn late_sockets(&self) -> mpsc::Sender<Late> {
        self.late.0.clone()
    }

    /// Has the sockets read that were opened since the last call.
    fn listen(&mut self, net: &mut impl Net) {
        while let Ok(late) = self.late.1.try_recv() {
            let (port, result) = match late {
                Late::Sockets(sockets) => {
                    (sockets.tcp.first().map_or(Port::Gossip, |(port, _)| *port), net.listen(sockets))
                }
                Late::Client(stream) => (Port::Rpc, net.adopt_client(stream)),
                Late::Consul(listener) => (Port::Http, net.listen_for_consul(listener)),
                Late::Tls { listener, address, is_consul } => {
                    let server = self.machine.tls.of(&address);
                    (Port::Http, server.and_then(|server| net.listen_with_tls(listener, server, is_consul)))
                }
            };
            match result {
                Ok(descriptors) => self.withhold(descriptors),
                Err(error) => {
                    self.machine.answers.push(Arrival::AcceptFailed { port, why: os_words(&error) });
                }
            }
        }
    }

    /// Sets the process environment of the agent. Must be called before the first turn.
    pub fn settle_in(&mut self, process_env: ProcessEnv) {
        self.process_env = process_env;
    }

    /// Gives the agent these warnings about its settings right after its start.
    pub(crate) fn add_warnings(&mut self, remarks: Vec<String>) {
        self.machine.answers.extend((!remarks.is_empty()).then_some(Arrival::Remarks(remarks)));
    }

    /// Handles arrivals, up to [`limits::ARRIVALS_PER_TURN`] and for [`limits::TURN`], and a deadline that has passed.
    pub fn turn(&mut self, net: &mut impl Net) -> Turn {
        #[cfg(any(test, feature = "conformance"))]
        self.turns.fetch_add(1, Ordering::Relaxed);
        let end = self.unfinished_turn.unwrap_or_else(|| self.clock.now() + limits::TURN);
        let mut ended = None;
        if !self.started {
            self.started = true;
            self.listen(net);
            let process_env = std::mem::take(&mut self.process_env);
            let has_log = self.agent.store_log().is_some_and(|log| log.exists());
            let refusal = crate::preflight::review::stored_refusal(&self.agent);
            // The clock of leases is reported first too, so that the agent never counts on another one.
            ended = self
                .dispatch(Input::ProcessEnv(process_env), net)
                .or_else(|| self.dispatch(Input::Aliases(crate::net::aliases::find()), net))
                .or_else(|| has_log.then(|| self.dispatch(Input::StoreLogFound, net)).flatten())
                .or_else(|| self.dispatch(Input::RefusalFound(refusal?.into()), net))
                .or_else(|| self.dispatch(Input::Started, net));
            if let Some(events) = self.machine.writers.take_known_events().filter(|_| ended.is_none()) {
                ended = self.dispatch(Input::EventsRead(&events), net);
            }
        }
        while let Some(query) = self.inbox.take_query() {
            ended = ended.or_else(|| self.on_arrival(query, net));
        }
        self.machine.flush_answers(net);
        ended = ended.or_else(|| self.take_arrivals(end, net));
        let now = self.clock.now();
        if ended.is_none() && now >= self.next_overflow {
            ended = self.report_overflow(now, net);
        }
        self.deadline = self.agent.deadline();
        if ended.is_none() && self.deadline.is_some_and(|deadline| deadline <= now) {
            ended = self.dispatch(Input::Tick, net);
            self.deadline = self.agent.deadline();
        }
        // Any input may release queries that were held.
        self.machine.flush_answers(net);
        let finished = self.clock.now();
        let is_due = self.deadline.is_some_and(|deadline| deadline <= finished);
        self.was_long = finished >= end;
        self.unfinished_turn = (is_due && !self.was_long).then_some(end);
        self.trim_memory(now, ended.is_some());
        ended.map_or(Turn::Continue, Turn::Exit)
    }

    /// Handles arrivals until `end`. `Some` when the agent ends.
    fn take_arrivals(&mut self, end: Virtual, net: &mut impl Net) -> Option<u8> {
        // Datagrams that arrived during a long turn come before the next long piece of work. One arrival after them is always
        // taken, and so is one of a client, because a flood can make every turn long.
        let overdue =
            if self.was_long { self.inbox.datagrams().min(limits::ARRIVALS_PER_TURN - 1) } else { 0 };
        let is_behind = self.was_long || !self.postponed.is_empty();
        let mut has_served_client = false;
        for taken in 0..limits::ARRIVALS_PER_TURN {
            if taken > overdue && self.clock.now() >= end {
                break;
            }
            let datagram = if taken < overdue { self.inbox.take_datagram().map(Queued::from) } else { None };
            let arrival = datagram.or_else(|| self.machine.answers.0.pop_front()).or_else(|| {
                if !is_behind {
                    return self.inbox.next();
                }
                let has_lease = |conn| self.agent.has_lease(conn);
                let urgent = self.postponed.next_urgent(&mut self.inbox, has_lease);
                has_served_client |= urgent.is_none();
                urgent.or_else(|| self.postponed.next())
            });
            let Some(arrival) = arrival else { break };
            if let Some(status) = self.on_queued(arrival, net) {
                return Some(status);
            }
        }

        let waiting = if has_served_client { None } else { self.postponed.next() };
        self.on_queued(waiting?, net)
    }

    fn on_queued(&mut self, queued: Queued, net: &mut impl Net) -> Option<u8> {
        if let Queued::Arrival(Arrival::AddressLost { .. } | Arrival::Listening { .. }) = queued {
            self.listen(net);
        }
        match queued {
            Queued::Arrival(arrival) => self.on_arrival(arrival, net),
            Queued::Input(input) => self.dispatch(input, net),
        }
    }

    /// Whether the last turn was so long that the sockets must be looked at before the next one.
    pub fn was_long(&self) -> bool {
        self.was_long
    }

    fn trim_memory(&mut self, now: Virtual, has_ended: bool) {
        if self.was_long || self.machine.conns.len() > limits::TRIM_CONNECTIONS {
            self.trim = Some(now + limits::TRIM_AFTER);
        } else if !has_ended && self.trim.take_if(|at| *at <= now).is_some() {
            self.outbox = Outbox::new();
            crate::os::memory::trim();
        }
    }

    /// Frees the files that the next agent on this machine may need, unless the disk is too slow. The agent has ended,
    /// and the caller has closed its sockets.
    pub fn release(&mut self) {
        self.machine.writers.release();
        self.machine.children.settle();
    }

    /// Sends clients the last messages of an agent that has ended. A client that waited for them may start another
    /// agent.
    pub fn dismiss_clients(&mut self, net: &mut impl Net) {
        for action in self.outbox.actions().filter(is_for_client) {
            self.machine.perform(&action, net);
        }
        self.outbox.clear();
    }

    /// Waits until everything that the agent wrote and printed has reached its destination, or until the time for that
    /// is over. The agent has ended.
    pub fn finish(&mut self) {
        self.machine.writers.finish();
        self.machine.console.finish();
    }

    /// Waits until something has arrived. The future may be dropped at any time without losing anything.
    pub async fn ready(&mut self) {
        if self.machine.answers.0.is_empty() && self.postponed.is_empty() {
            self.inbox.ready().await;
        }
    }

    /// Whether something has arrived and is not handled yet.
    pub fn is_ready(&self) -> bool {
        !self.machine.answers.0.is_empty() || !self.postponed.is_empty() || self.inbox.is_ready()
    }

    /// Time at which the next turn is due even if nothing arrives.
    pub fn deadline(&self) -> Option<Instant> {
        self.clock.system(self.deadline?)
    }

    /// Number of turns so far, which shows what an idle agent costs.
    #[cfg(any(test, feature = "conformance"))]
    pub fn turns(&self) -> Arc<AtomicU64> {
        self.turns.clone()
    }

    fn on_arrival(&mut self, arrival: Arrival, net: &mut impl Net) -> Option<u8> {
        match arrival {
            Arrival::Datagram { socket, from, bytes } => {
                let ended = self.dispatch(Input::Datagram { socket, from, bytes: &bytes }, net);
                self.inbox.recycle(bytes);
                ended
            }
            Arrival::SendFailed { socket, to, why } => {
                self.dispatch(Input::SendFailed { socket, to, why: &why }, net)
            }
            Arrival::Conn { conn, event } => self.on_conn_arrival(conn, event, net),
            Arrival::Resolved { id, result } => {
                let result = result.as_deref().map(Cow::from).map_err(String::as_str);
                self.dispatch(Input::Resolved { id, result }, net)
            }
            Arrival::ChildExited { id, status, output, output_total } => {
                self.dispatch(Input::ChildExited { id, status, output: &output, output_total }, net)
            }
            Arrival::ProgramEnded { id, status, output, errors } => {
                fn printed((first, last, total): &(Vec<u8>, Vec<u8>, u64)) -> Printed<'_> {
                    Printed { first, last, total: *total }
                }
                let (output, errors) = (printed(&output), printed(&errors));
                self.dispatch(Input::ProgramEnded { id, status, output, errors }, net)
            }
            Arrival::ChildOutput { id, beginning } => {
                self.dispatch(Input::ChildOutput { id, beginning: &beginning }, net)
            }
            Arrival::Saved { id, result } => {
                let result = match &result {
                    Ok(()) => Ok(()),
                    Err(why) => Err(why.as_str()),
                };
                self.dispatch(Input::Saved { id, result }, net)
            }
            Arrival::File { id, result } => {
                let result = match &result {
                    Ok(held) => Ok(held.clone()),
                    Err(why) => Err(why.as_str()),
                };
                self.dispatch(Input::File { id, result }, net)
            }
            Arrival::KeepFailed(why) => self.dispatch(Input::KeepFailed { why: &why }, net),
            Arrival::StoreFailed(why) => self.dispatch(Input::StoreFailed { why: &why }, net),
            Arrival::ConfigRead(result) => {
                let result = result.as_deref().map(Cow::from).map_err(String::as_str);
                self.dispatch(Input::ConfigRead(result), net)
            }
            Arrival::AcceptFailed { port, why } => {
                self.dispatch(Input::AcceptFailed { is_client: port != Port::Gossip, why: &why }, net)
            }
            Arrival::SinkFailed { sink, why } => self.dispatch(Input::SinkFailed { sink, why: &why }, net),
            Arrival::RecordingEnded(why) => {
                self.machine.writers.stop_recording();
                self.dispatch(Input::RecordingEnded(&why), net)
            }
            Arrival::Remarks(lines) => self.dispatch(Input::ConfigWarnings(lines), net),
            Arrival::Refused(by) => self.dispatch(Input::Refused { by }, net),
            Arrival::AddressLost { lost, now } => self.dispatch(Input::AddressLost { lost, now }, net),
            Arrival::AddressBack => self.dispatch(Input::AddressBack, net),
            Arrival::Listening { addr, is_open, line } => {
                self.dispatch(Input::Listening { addr, is_open, line }, net)
            }
            Arrival::Signal(signal) => self.dispatch(Input::Signal(signal), net),
            Arrival::OutputClosed => Some(OUTPUT_CLOSED_STATUS),
        }
    }

    fn on_conn_arrival(&mut self, conn: Conn, event: ConnArrival, net: &mut impl Net) -> Option<u8> {
        if let ConnArrival::Accepted { .. } | ConnArrival::Client { .. } = event {
            self.machine.conns.insert(conn, Reading::Active);
        }
        let is_open = self.machine.conns.contains_key(&conn);
        match event {
            // The agent closed or aborted the connection while this arrival was on its way.
            _ if !is_open => None,
            ConnArrival::Accepted { from } => self.dispatch_conn(conn, ConnEvent::Accepted { from }, net),
            ConnArrival::Client { from, caller } => {
                self.dispatch_conn(conn, ConnEvent::Client { from, caller }, net)
            }
            ConnArrival::Identified { name, in_group } => {
                self.dispatch_conn(conn, ConnEvent::Identified { name: &name, in_group }, net)
            }
            ConnArrival::Connected => self.dispatch_conn(conn, ConnEvent::Connected, net),
            ConnArrival::Data { bytes, credit } => {
                let ended = self.dispatch_conn(conn, ConnEvent::Data(&bytes), net);
                self.inbox.recycle(bytes);
                if let Some(Reading::Paused(held)) = self.machine.conns.get_mut(&conn) {
                    *held = Some(credit);
                }
                ended
            }
            ConnArrival::End => self.dispatch_conn(conn, ConnEvent::End, net),
            ConnArrival::Drained => self.dispatch_conn(conn, ConnEvent::Drained, net),
            ConnArrival::Failed(why) => {
                self.machine.conns.remove(&conn);
                net.abort(conn);
                self.dispatch_conn(conn, ConnEvent::Failed(&why), net)
            }
        }
    }

    fn dispatch_conn(&mut self, conn: Conn, event: ConnEvent<'_>, net: &mut impl Net) -> Option<u8> {
        self.dispatch(Input::Conn { conn, event }, net)
    }

    fn report_overflow(&mut self, now: Virtual, net: &mut impl Net) -> Option<u8> {
        let datagrams = self.inbox.take_dropped();
        if datagrams == 0 {
            return None;
        }
        self.next_overflow = now + limits::OVERFLOW_INTERVAL;
        self.dispatch(Input::Overflow { datagrams }, net)
    }

    /// Gives the agent one input and performs its actions. `Some` when the agent ends.
    fn dispatch(&mut self, input: Input<'_>, net: &mut impl Net) -> Option<u8> {
        let is_preamble = matches!(
            input,
            Input::ProcessEnv(_) | Input::Aliases(_) | Input::EventsRead(_) | Input::Boottime { .. }
        );
        if self.started
            && !is_preamble
            && let Some(ahead) = self.clock.slept()
            && let Some(status) = self.dispatch(Input::Boottime { ahead }, net)
        {
            return Some(status);
        }
        let clock = self.clock.read();
        self.machine.answers.extend(self.machine.writers.record(clock, &input));
        self.agent.begin(clock, input, &mut self.outbox);
        // A client gets the answer to its request before the agent goes on.
        let ended = self.perform(net);
        self.agent.finish(&mut self.outbox);
        ended.or_else(|| self.perform(net))
    }

    fn perform(&mut self, net: &mut impl Net) -> Option<u8> {
        self.machine.writers.record_actions(&self.outbox);
        let is_last = self.outbox.has_exit();
        // The agent's last messages to clients wait until its sockets and files are free.
        let waits = |action: &Action<'_>| is_last && is_for_client(action);
        let ended = self
            .outbox
            .actions()
            .filter(|action| !waits(action))
            .find_map(|action| self.machine.perform(&action, net));
        self.machine.children.start_probes();
        if !is_last {
            self.outbox.clear();
        }
        ended
    }
}

fn is_for_client(action: &Action<'_>) -> bool {
    matches!(action, Action::Conn { conn: Conn::Rpc(_), .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::{Screen, config};
    use crate::fs::files::tests::TempDir;
    use crate::fs::snapshot::Snapshot;
    use crate::inbox::inbox;
    use crate::net::sinks::Sinks;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Waker};
    use villein_config::{Discover, Family};
    use villein_core::mdns::{GROUP_V4, Via};
    use villein_core::snapshot::Snapshot as SnapshotContents;
    use villein_model::io::{
        ChildId, ChildStatus, ConfigFile, Contents, Kill, SaveId, Signal, Sink, Spawn, StoreOp,
    };

    /// Network that refuses every datagram, and records those and the connections that were ended.
    #[derive(Debug, Default)]
    struct Paper {
        refused: Vec<SocketAddr>,
        ended: Vec<Conn>,
    }

    impl Net for Paper {
        fn send(&mut self, _: Socket, to: SocketAddr, _: &[u8]) -> io::Result<()> {
            self.refused.push(to);
            Err(io::Error::from_raw_os_error(101))
        }

        fn connect(&mut self, _: Conn, _: SocketAddr) {}

        fn write(&mut self, _: Conn, _: &[u8]) {}

        fn drain(&mut self, _: Conn) -> bool {
            false
        }

        fn close(&mut self, conn: Conn) {
            self.ended.push(conn);
        }

        fn abort(&mut self, conn: Conn) {
            self.ended.push(conn);
        }
    }

    struct Lab {
        driver: Driver,
        sender: Sender,
        screen: Screen,
        net: Paper,
    }

    fn peer() -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 9))
    }

    fn lab(discover: Option<Discover>) -> Lab {
        let (clock, screen) = (Clock::new(), Screen::default());
        let mut config = config("alpha", SocketAddr::from(([127, 0, 0, 1], 7946)), "127.0.0.1:7373");
        config.discover = discover;
        let agent = Agent::new(config.into(), [7; 32], SnapshotContents::default(), clock.now());
        let (sender, inbox) = inbox();
        let console = Console::new(screen.clone(), sender.clone()).expect("a thread");
        let writers = Writers::new(None, Sinks::default(), sender.clone()).expect("threads");
        let driver = Driver::new(agent, clock, (sender.clone(), inbox), console, writers);
        let mut lab = Lab { driver, sender, screen, net: Paper::default() };
        assert_eq!(lab.driver.turn(&mut lab.net), Turn::Continue);
        lab.screen.wait_for("==> Serf agent running!");
        lab
    }

    impl Lab {
        fn arrive(&mut self, arrival: Arrival) -> Turn {
            self.sender.put_blocking(arrival).expect("there is room");
            self.driver.turn(&mut self.net)
        }

        fn on_conn(&mut self, conn: Conn, event: ConnArrival) {
            assert_eq!(self.arrive(Arrival::Conn { conn, event }), Turn::Continue);
        }

        /// Has bytes arrive and be handled. Returns whether their reader may go on.
        fn on_data(&mut self, conn: Conn, bytes: &[u8]) -> bool {
            let pipe = self.sender.pipe(conn);
            let mut reader = pin!(pipe.data(bytes));
            let cx = &mut Context::from_waker(Waker::noop());
            assert!(reader.as_mut().poll(cx).is_pending());
            assert_eq!(self.driver.turn(&mut self.net), Turn::Continue);
            reader.as_mut().poll(cx).is_ready()
        }
    }

    #[test]
    fn signal_or_closed_output_stops_agent() {
        assert_eq!(lab(None).arrive(Arrival::Signal(Signal::Terminate)), Turn::Exit(1));
        assert_eq!(lab(None).arrive(Arrival::OutputClosed), Turn::Exit(OUTPUT_CLOSED_STATUS));
    }

    #[test]
    fn closed_connection_yields_no_input() {
        let mut lab = lab(None);
        let conn = Conn::Rpc(5);
        assert!(lab.on_data(conn, b"\xc1"));
        assert_eq!(lab.net.ended, [], "it was never accepted");
        lab.on_conn(conn, ConnArrival::Accepted { from: peer() });
        assert!(lab.on_data(conn, b"\xc1"));
        assert_eq!(lab.net.ended, [conn], "garbage ends it");
        assert!(lab.on_data(conn, b"\xc1"));
        lab.on_conn(conn, ConnArrival::Failed("late".to_owned()));
        assert_eq!(lab.net.ended, [conn]);
    }

    #[test]
    fn failed_connection_is_released() {
        let mut lab = lab(None);
        let conn = Conn::Rpc(6);
        lab.on_conn(conn, ConnArrival::Accepted { from: peer() });
        lab.on_conn(conn, ConnArrival::Failed("connection reset by peer".to_owned()));
        assert_eq!(lab.net.ended, [conn]);
    }

    #[test]
    fn slow_client_pauses_its_reader() {
        let mut lab = lab(None);
        let conn = Conn::Rpc(7);
        lab.on_conn(conn, ConnArrival::Accepted { from: peer() });
        assert!(lab.on_data(conn, b"\x82\xa7Command\xa9handshake\xa3Seq\x01\x81\xa7Version\x01"));
        let stats = b"\x82\xa7Command\xa5stats\xa3Seq\x02".repeat(limits::READ / 20);
        let pieces = (0..100).take_while(|_| lab.on_data(conn, &stats)).count();
        assert!((1..100).contains(&pieces), "{pieces}");
        assert!(matches!(lab.driver.machine.conns.get(&conn), Some(Reading::Paused(Some(_)))));
        let give_up = 100_000;
        let drained = (0..give_up).take_while(|_| {
            lab.on_conn(conn, ConnArrival::Drained);
            matches!(lab.driver.machine.conns.get(&conn), Some(Reading::Paused(Some(_))))
        });
        assert!(drained.count() < give_up, "it goes on when the answers are read");
        assert_eq!(lab.net.ended, []);
    }

    #[test]
    fn unsent_datagram_is_reported() {
        let families = vec![Family::V4];
        let discover = Discover { cluster: "demo".to_owned(), host_name: "vm".to_owned(), families };
        let mut lab = lab(Some(discover));
        while lab.net.refused.is_empty() {
            lab.driver.turn(&mut lab.net);
        }
        assert_eq!(lab.net.refused[0], GROUP_V4);
        lab.driver.turn(&mut lab.net);
        lab.screen.wait_for("network is unreachable");
        assert!(!lab.driver.is_ready());
    }

    #[test]
    fn machine_requests_are_answered_once() {
        let dir = TempDir::new();
        let (path, kept, snapshot) = (dir.with("c.json", "{}"), dir.at("tags"), dir.at("s"));
        let mut lab = lab(None);
        let (opened, _) = Snapshot::open(&snapshot).expect("nobody else has it");
        lab.driver.machine.writers =
            Writers::new(Some(opened), Sinks::default(), lab.sender.clone()).expect("threads");
        let spawn = Spawn {
            command: b"sleep 1000".to_vec(),
            env: Vec::new(),
            unset: Vec::new(),
            stdin: Arc::default(),
            own_group: true,
        };
        let actions = [
            Action::Spawn { id: ChildId(7), spawn: &spawn },
            Action::Kill { id: ChildId(7), how: Kill::AtOnce },
            Action::Save { id: SaveId(8), path: &kept, bytes: Contents(b"{}") },
            Action::ReadConfig(std::slice::from_ref(&path)),
            Action::Report { sink: Sink::Statsd, bytes: b"a:1|c\n" },
            Action::Store(StoreOp::Append(b"clock: 1\n")),
        ];
        for action in actions {
            assert_eq!(lab.driver.machine.perform(&action, &mut lab.net), None);
        }
        assert_eq!(lab.driver.machine.answers.0.len(), 1, "all but this host's names takes time");
        let mut arrived = Vec::new();
        while arrived.len() < 3 {
            match lab.driver.inbox.take() {
                Some(arrival) => arrived.push(arrival),
                None => std::thread::yield_now(),
            }
        }
        let file = ConfigFile { path: path.display().to_string(), bytes: b"{}".to_vec() };
        let killed = ChildStatus::Signaled(9);
        let (output, output_total) = (Vec::new(), 0);
        for expected in [
            Arrival::ChildExited { id: ChildId(7), status: killed, output, output_total },
            Arrival::Saved { id: SaveId(8), result: Ok(()) },
            Arrival::ConfigRead(Ok(vec![file])),
        ] {
            assert!(arrived.contains(&expected), "{expected:?} is missing in {arrived:?}");
        }
        assert_eq!(lab.arrive(Arrival::Signal(Signal::Terminate)), Turn::Exit(1));
        assert_eq!(lab.driver.inbox.take(), None);
    }

    #[test]
    fn state_is_on_disk_after_shutdown() {
        const LINES: usize = 500;
        let dir = TempDir::new();
        let snapshot = dir.at("s");
        let mut lab = lab(None);
        let (opened, _) = Snapshot::open(&snapshot).expect("nobody else has it");
        lab.driver.machine.writers =
            Writers::new(Some(opened), Sinks::default(), lab.sender.clone()).expect("threads");
        for _ in 0..LINES {
            let action = Action::Store(StoreOp::Append(b"clock: 1\n"));
            assert_eq!(lab.driver.machine.perform(&action, &mut lab.net), None);
        }
        assert_eq!(lab.arrive(Arrival::Signal(Signal::Terminate)), Turn::Exit(1));
        lab.driver.finish();
        let text = std::fs::read_to_string(&snapshot).expect("it is text");
        assert_eq!(text.lines().filter(|line| *line == "clock: 1").count(), LINES);
    }

    #[test]
    fn arrivals_per_turn_are_bounded() {
        let mut lab = lab(None);
        for _ in 0..=limits::ARRIVALS_PER_TURN {
            lab.sender.datagram(Socket::Mdns(Via::Group), peer(), b"?");
        }
        lab.driver.turn(&mut lab.net);
        assert!(lab.driver.is_ready());
        lab.driver.turn(&mut lab.net);
        assert!(!lab.driver.is_ready());
        assert_eq!(lab.driver.turns().load(Ordering::Relaxed), 3);
    }

    #[test]
    fn flood_that_makes_every_turn_long_does_not_hold_up_a_signal() {
        let mut lab = lab(None);
        lab.sender.put_blocking(Arrival::Signal(Signal::Terminate)).expect("there is room");
        let mut flooded_turn = || {
            for _ in 0..limits::ARRIVALS_PER_TURN {
                lab.sender.datagram(Socket::Mdns(Via::Group), peer(), b"?");
            }
            lab.driver.was_long = true;
            lab.driver.turn(&mut lab.net)
        };
        assert!((0..4).any(|_| flooded_turn() == Turn::Exit(1)));
    }

    #[test]
    fn dropped_datagrams_are_reported() {
        let mut lab = lab(None);
        for _ in 0..limits::INBOX_DATAGRAMS + 5 {
            lab.sender.datagram(Socket::Gossip, peer(), b"?");
        }
        lab.driver.turn(&mut lab.net);
        lab.screen.wait_for("cannot keep up with incoming packets: 5 dropped so far");
        assert!(lab.driver.next_overflow > Virtual::ORIGIN, "the next report comes later");
    }
}

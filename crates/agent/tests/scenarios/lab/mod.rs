//! One agent in a [simulated cluster](cluster) of its own, where the test answers for children, names and saved files.

pub(crate) mod capture;
pub(crate) mod cluster;
pub(crate) mod consul;
pub(crate) mod digest;
pub(crate) mod proxy;
mod script;

use self::cluster::{Cluster, Place, config_of};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use villein_agent::io::Input;
use villein_config::entry::handler::Handler;
use villein_config::setup::Setup;
use villein_config::{File, Settings};
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{Caller, ChildId, ChildStatus, Clock, ConnEvent, Signal};
use villein_rpc::Request;
use villein_sim::disk::Disk;

/// An agent with the results of all its actions.
pub(crate) struct Lab(Cluster);

impl Deref for Lab {
    type Target = Place;

    fn deref(&self) -> &Place {
        &self.0.hosts[0]
    }
}

impl DerefMut for Lab {
    fn deref_mut(&mut self) -> &mut Place {
        &mut self.0.hosts[0]
    }
}

/// Settings of a node `alpha` on 127.0.0.1 with the tag `role=web`.
pub(crate) fn config() -> Settings {
    let mut config = config_of("alpha", 1);
    config.node.tags.insert("role".into(), "web".into());
    config
}

/// The same with a handler, for which even a lone agent stays a second after its leave.
pub(crate) fn lingering_config() -> Settings {
    let mut config = config();
    config.dynamic.handlers = handlers(&["user=x"]);
    config
}

/// Changes settings in ways that the struct update syntax cannot.
pub(crate) trait Configure: Sized {
    /// Adds the generated files, checks, services and duties of this file.
    fn add_entries(&mut self, file: File);

    fn with_entries(mut self, file: File) -> Self {
        self.add_entries(file);
        self
    }
}

impl Configure for Settings {
    fn add_entries(&mut self, file: File) {
        let file = File { lease_voters: self.lease_voters.clone(), ..file };
        let parsed = self.reloaded(&file).expect("the entries are valid");
        self.dynamic.files.extend(parsed.files);
        self.dynamic.checks.extend(parsed.checks);
        self.dynamic.services.extend(parsed.services);
        self.dynamic.duties.extend(parsed.duties);
    }
}

/// Parses handlers.
pub(crate) fn handlers(texts: &[&str]) -> Vec<Handler> {
    texts.iter().map(|text| Handler::parse(text.as_bytes()).expect("the handler is valid")).collect()
}

impl Lab {
    /// Creates and starts an agent.
    pub(crate) fn new(setup: impl Into<Setup>) -> Lab {
        Lab::with_snapshot(setup, b"")
    }

    /// Creates and starts an agent that finds this snapshot.
    pub(crate) fn with_snapshot(setup: impl Into<Setup>, snapshot: &[u8]) -> Lab {
        let setup = setup.into();
        let restored = Snapshot::parse(snapshot, setup.settings.node.rejoin_after_leave);
        let mut lab = Lab(Cluster::new([]));
        lab.0.add_seeded(setup, restored, [7; 32]);
        (lab.is_answered, lab.snapshot) = (false, Disk::with(snapshot));
        lab.give(Input::Started);
        lab
    }

    /// The usual agent with clients of these numbers.
    pub(crate) fn with_clients<const N: usize>(conns: [u64; N]) -> Lab {
        let mut lab = Lab::new(config());
        for conn in conns {
            lab.client(conn);
        }
        lab
    }

    /// Gives the agent one input and performs the actions that follow.
    pub(crate) fn give(&mut self, input: Input<'_>) {
        self.0.give(0, input);
    }

    pub(crate) fn clock(&self) -> Clock {
        self.0.clock()
    }

    /// Advances the time, with a tick at each deadline.
    pub(crate) fn pass(&mut self, time: Duration) {
        self.0.pass(time);
    }

    /// Advances the time without any input.
    pub(crate) fn stall(&mut self, time: Duration) {
        self.0.now = self.0.now + time;
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        self.give(Input::Signal(signal));
    }

    /// Ends a child.
    pub(crate) fn child_exits(&mut self, id: ChildId, status: ChildStatus, output: &[u8]) {
        let output_total = output.len() as u64;
        self.give(Input::ChildExited { id, status, output, output_total });
    }

    /// Opens a connection to the RPC port.
    pub(crate) fn connect(&mut self, conn: u64) {
        self.0.connect(0, conn);
    }

    /// Sends bytes on a connection.
    pub(crate) fn client_sends(&mut self, conn: u64, bytes: &[u8]) {
        self.0.client_sends(0, conn, bytes);
    }

    /// Sends a request on a connection.
    pub(crate) fn request(&mut self, conn: u64, seq: u64, request: &Request) {
        self.0.request(0, conn, seq, request);
    }

    /// Opens a connection and performs the handshake.
    pub(crate) fn client(&mut self, conn: u64) {
        self.0.client(0, conn);
    }

    /// Takes the bytes that the agent has written to this client since the last call.
    pub(crate) fn take(&mut self, conn: u64) -> Vec<u8> {
        self.0.take(0, conn)
    }

    /// Lines printed since `mark`, without their times.
    pub(crate) fn log_since(&self, mark: usize) -> String {
        self.0.log_since(0, mark)
    }
}

/// The arrival of a client whose user may do everything.
pub(crate) fn owner(from: SocketAddr) -> ConnEvent<'static> {
    ConnEvent::Client { from, caller: Caller::Owner }
}

/// Whether `bytes` contains `part`.
pub(crate) fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

fn without_time(line: &str) -> &str {
    let is_log = line.starts_with("    20") && line.get(23..24) == Some(" ");
    if is_log { &line[24..] } else { line }
}

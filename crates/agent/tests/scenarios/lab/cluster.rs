//! Several agents in the simulator's world, without delays, and what tests do to them.

use super::script::{Machine as Scripted, Script};
use super::{owner, without_time};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::{Deref, DerefMut};
use villein_agent::Agent;
use villein_agent::io::Input;
use villein_agent::recording::{Build, End, Header, RecordedConfig, Scribe};
use villein_config::enrollment::Enrollment;
use villein_config::setup::Setup;
use villein_config::{HostFacts, Machine, Settings, Sources, values};
use villein_core::config::Config as NodeConfig;
use villein_core::crypto::{Key, Keyring};
use villein_core::member::{Status, WireAddr};
use villein_core::snapshot::Snapshot;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::io::{Caller, Clock, ConfigFile, Conn, ConnEvent, ProcessEnv};
use villein_rpc::Request;
use villein_sim::agents::world::{Host, World};

/// Client connection that [`Cluster::join`] uses.
const JOINER: u64 = 9999;

/// More inputs and advances of time than any test needs.
const MAX_STEPS: u32 = 100_000;

/// Settings of a node on `127.0.0.NUMBER`.
pub(crate) fn config_of(name: &str, number: u8) -> Settings {
    let ip = IpAddr::V4(Ipv4Addr::new(127, 0, 0, number));
    let mut node = NodeConfig::new(name.into(), WireAddr::from_ip(ip), 7946);
    // Tests compare with answers of Serf, which does not speak the native dialect.
    node.native = false;
    Settings::new(node, machine())
}

fn machine() -> Machine {
    Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 }
}

fn seed_of(place: usize) -> [u8; 32] {
    [place as u8 + 1; 32]
}

/// All agents. Each is identified by its index, in the order of their start.
pub(crate) struct Cluster {
    world: World<Script>,
    /// Number of inputs and advances of time that the test has asked for.
    steps: u32,
}

/// One agent on its host.
pub(crate) type Place = Host<Scripted>;

impl Deref for Cluster {
    type Target = World<Script>;

    fn deref(&self) -> &World<Script> {
        &self.world
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut World<Script> {
        &mut self.world
    }
}

impl Default for Cluster {
    fn default() -> Cluster {
        Cluster { world: World::without_delays(Script::default()), steps: 0 }
    }
}

impl Cluster {
    /// Starts agents that do not know each other.
    pub(crate) fn new(configs: impl IntoIterator<Item = Settings>) -> Cluster {
        let mut cluster = Cluster::default();
        for config in configs {
            cluster.start(config, Snapshot::default());
        }
        cluster
    }

    /// Starts one more agent and returns its index.
    pub(crate) fn start(&mut self, config: Settings, restored: Snapshot) -> usize {
        let place = self.add(config, restored);
        self.begin(place);
        place
    }

    /// Starts an agent on a host with these files.
    pub(crate) fn start_with(&mut self, config: Settings, files: BTreeMap<String, Text>) -> usize {
        let place = self.add(config, Snapshot::default());
        self.hosts[place].files = files;
        self.begin(place);
        place
    }

    /// Tells an agent that it runs.
    pub(crate) fn begin(&mut self, at: usize) {
        self.give(at, Input::Started);
        self.give(at, Input::Boottime { ahead: Duration::ZERO });
    }

    /// Makes one more agent, which has not started.
    pub(crate) fn add(&mut self, config: Settings, restored: Snapshot) -> usize {
        self.add_seeded(config.into(), restored, seed_of(self.hosts.len()))
    }

    /// Makes one more agent from this configuration file. It has the disk of its `predecessor`.
    pub(crate) fn add_configured(&mut self, number: u8, json: &Value, predecessor: Option<usize>) -> usize {
        self.add_from_file(number, json, predecessor, false)
    }

    /// The same for a host that the driver has marked as never having had a peer.
    pub(crate) fn add_unjoined(&mut self, number: u8, json: &Value) -> usize {
        self.add_from_file(number, json, None, true)
    }

    fn add_from_file(
        &mut self,
        number: u8,
        json: &Value,
        predecessor: Option<usize>,
        is_unjoined: bool,
    ) -> usize {
        let file = ConfigFile { path: "c.json".to_owned(), bytes: json.to_string().into() };
        let mut sources = Sources { is_binary: true, ..Sources::default() };
        sources.read(&[file]).expect("it is valid");
        let addr = SocketAddr::from(([127, 0, 0, number], 7946));
        let mut facts = HostFacts { is_unjoined, ..HostFacts::new(addr, machine()) };
        facts.tags = values::tags(&sources.merged).expect("they are valid");
        let (disk, files) =
            predecessor.map_or_default(|at| (self.hosts[at].snapshot.clone(), self.hosts[at].files.clone()));
        let saved = predecessor.map_or_default(|at| self.hosts[at].saved.clone());
        let file = |key: &str, extension: &str| {
            let path = format!("{}{extension}", json[key].as_str()?);
            saved.iter().rfind(|(saved, _)| *saved == path).map(|(_, text)| text.as_bytes())
        };
        let stored: Option<Vec<String>> = file("keyring_file", "")
            .map(|bytes| serde_json::from_slice(bytes).expect("the agent writes JSON"));
        let texts =
            stored.unwrap_or_else(|| json["encrypt_key"].as_str().map(str::to_owned).into_iter().collect());
        let keys: Vec<Key> = texts.iter().map(|text| Key::from_base64(text).expect("it is a key")).collect();
        facts.keyring =
            keys.first().map(|primary| Keyring::new(primary.clone(), keys.clone()).expect("they fit"));
        sources.enrollment = file("snapshot_path", ".join").and_then(Enrollment::decode).unwrap_or_default();
        let setup = Setup::new(sources, facts, None).expect("it is valid");
        let at = self.add_seeded(setup, Snapshot::parse(disk.bytes(), true), seed_of(self.hosts.len()));
        (self.hosts[at].snapshot, self.hosts[at].files) = (disk, files);
        self.hosts[at].saved = saved;
        self.give(at, Input::ProcessEnv(ProcessEnv { boot: "first".to_owned(), ..ProcessEnv::default() }));
        at
    }

    /// Adds a host with an agent that has had no input.
    pub(super) fn add_seeded(&mut self, setup: Setup, restored: Snapshot, seed: [u8; 32]) -> usize {
        let addr = setup.settings.advertised();
        let agent = Agent::new(setup, seed, restored, self.now);
        self.world.add(agent, addr, Scripted::answering()).index()
    }

    /// Starts one more agent with this snapshot, and records its inputs.
    pub(crate) fn start_recorded(&mut self, config: RecordedConfig, snapshot: &[u8]) -> usize {
        let setup = config.clone().setup().expect("the settings are right");
        let restored = Snapshot::parse(snapshot, setup.settings.node.rejoin_after_leave);
        let place = self.add_seeded(setup, restored, seed_of(self.hosts.len()));
        let (build, seed, clock) = (Build::of(b"a lab"), seed_of(place), self.clock());
        let mut bytes = Vec::new();
        Scribe::begin(&Header { build, config, seed, snapshot, clock }, &mut bytes);
        self.hosts[place].recording = Some((Scribe::default(), bytes));
        self.give(place, Input::Started);
        place
    }

    /// Ends the recording of an agent and returns it.
    pub(crate) fn recording(&mut self, at: usize) -> Vec<u8> {
        let (scribe, mut bytes) = self.hosts[at].recording.take().expect("it is recorded");
        scribe.put_end(self.clock(), End::Exit, &mut bytes);
        bytes
    }

    pub(crate) fn clock(&self) -> Clock {
        self.world.clock(self.id(0))
    }

    /// Gives an agent one input, and performs everything that follows from it.
    pub(crate) fn give(&mut self, place: usize, input: Input<'_>) {
        self.count_step();
        let host = self.id(place);
        self.world.give(host, input);
        self.settle();
    }

    /// Bounds every loop of a test that waits for the agents, so that it fails instead of hanging.
    fn count_step(&mut self) {
        self.steps += 1;
        assert!(self.steps < MAX_STEPS, "the test waits for something that does not happen");
    }

    /// Opens an HTTP connection from this address, and sends these bytes.
    pub(crate) fn browse(&mut self, at: usize, conn: u64, from: &str, request: &[u8]) {
        let from = from.parse().expect("it is an address");
        self.give(at, Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Accepted { from } });
        self.browse_on(at, conn, request);
    }

    pub(crate) fn browse_on(&mut self, at: usize, conn: u64, request: &[u8]) {
        self.give(at, Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Data(request) });
    }

    /// Takes what an HTTP client has got since the last call.
    pub(crate) fn page(&mut self, at: usize, conn: u64) -> String {
        String::from_utf8(self.hosts[at].written.remove(&Conn::Http(conn)).unwrap_or_default())
            .expect("all of it is text")
    }

    /// Advances the time, with a tick at each deadline.
    pub(crate) fn pass(&mut self, time: Duration) {
        self.count_step();
        let end = self.now + time;
        self.run_until(end);
    }

    /// Opens a connection to the RPC port without sending anything.
    pub(crate) fn connect(&mut self, at: usize, conn: u64) {
        self.connect_from(at, conn, SocketAddr::from(([127, 0, 0, 1], 40_000 + conn as u16)));
    }

    fn connect_from(&mut self, at: usize, conn: u64, from: SocketAddr) {
        self.give(at, Input::Conn { conn: Conn::Rpc(conn), event: owner(from) });
    }

    /// Opens a connection and performs the handshake.
    pub(crate) fn client(&mut self, at: usize, conn: u64) {
        self.connect(at, conn);
        self.greet(at, conn);
    }

    /// The same for a client of this user.
    pub(crate) fn client_of(&mut self, at: usize, conn: u64, caller: Caller) {
        let from = SocketAddr::from(([127, 0, 0, 1], 40_000 + conn as u16));
        self.give(at, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::Client { from, caller } });
        self.greet(at, conn);
    }

    /// The same on a Unix socket, whose clients have no address.
    pub(crate) fn local_client(&mut self, at: usize, conn: u64) {
        self.connect_from(at, conn, SocketAddr::from(([0, 0, 0, 0], 0)));
        self.greet(at, conn);
    }

    fn greet(&mut self, at: usize, conn: u64) {
        self.request(at, conn, 0, &Request::Handshake(villein_rpc::request::Handshake { version: 1 }));
        assert!(self.take(at, conn).ends_with(b"\x82\xa5Error\xa0\xa3Seq\x00"));
    }

    pub(crate) fn client_sends(&mut self, at: usize, conn: u64, bytes: &[u8]) {
        self.give(at, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::Data(bytes) });
    }

    pub(crate) fn request(&mut self, at: usize, conn: u64, seq: u64, request: &Request) {
        let mut bytes = Vec::new();
        request.encode(seq, &mut bytes);
        self.client_sends(at, conn, &bytes);
    }

    /// Takes the bytes that the agent has written to this client since the last call.
    pub(crate) fn take(&mut self, at: usize, conn: u64) -> Vec<u8> {
        self.hosts[at].written.remove(&Conn::Rpc(conn)).unwrap_or_default()
    }

    /// Makes the agent `from` join the agent `to`, and waits until all agents know of it.
    pub(crate) fn join(&mut self, from: usize, to: usize) {
        let existing = vec![self.hosts[to].addr.to_string().as_str().into()];
        let join = villein_rpc::request::Join { existing, replay: false };
        self.client(from, JOINER);
        self.request(from, JOINER, 1, &Request::Join(join));
        self.take(from, JOINER);
        self.give(from, Input::Conn { conn: Conn::Rpc(JOINER), event: ConnEvent::Failed("done") });
    }

    /// Number of live members, as each agent sees it.
    pub(crate) fn alive(&self) -> Vec<usize> {
        let alive = |node: &Place| {
            node.agent.node().members().filter(|member| member.status == Status::Alive).count()
        };
        self.hosts.iter().map(alive).collect()
    }

    /// Lines that an agent has printed since `mark`, without their times.
    pub(crate) fn log_since(&self, at: usize, mark: usize) -> String {
        self.hosts[at].printed[mark..].lines().map(without_time).collect::<Vec<_>>().join("\n")
    }
}

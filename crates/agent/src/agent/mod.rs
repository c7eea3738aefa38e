//! The agent: the only place that knows the node, all features, the parts above them and the client protocols.
//!
//! It decides which part learns of what, and in which order. Each input goes to its owner (`inputs`, `routing`, `requests`),
//! the resulting effects are applied in order until none is left (`effects`), and then each part that is due gets a tick
//! (`ticks`). `node` and `services` pass on the changes of members and instances.

use self::observer::{Heard, Observer};
use self::parts::{PartId, Parts};
use self::sd_notify::Notifier;
use self::ticks::Shared;
use crate::api::consul::Consul;
use crate::api::feed::Feed;
use crate::api::http::Http;
use crate::api::rpc::Rpc;
use crate::cx::announced_prefixes::AnnouncedPrefixes;
use crate::cx::buffers::Buffers;
use crate::cx::counters::Counters;
use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::fanout::FanOuts;
use crate::cx::faults::Faults;
use crate::cx::file_stamps::FileStamps;
use crate::cx::ids::Ids;
use crate::cx::log::Log;
use crate::cx::member_cache::MemberCache;
use crate::cx::part;
use crate::cx::request::RequestId;
use crate::cx::state_file::StateFiles;
use crate::cx::telemetry::Telemetry;
use crate::cx::throttle::Throttle;
use crate::features::cluster::{self, EnrollmentChange, LifecycleState};
use crate::features::{self, Features, Seeds};
use crate::io::{Input, Outbox};
use std::collections::{BTreeMap, VecDeque};
use villein_config::Settings;
use villein_config::reload::Reloader;
use villein_config::setup::Setup;
use villein_core::catalog::{Catalog, Lists};
use villein_core::command::CommandId;
use villein_core::member::Event;
use villein_core::note::Level;
use villein_core::rng::Rng;
use villein_core::snapshot::Snapshot;
use villein_core::time::{Instant, earliest};
use villein_core::{Node, io as node_io};
use villein_model::expulsion::Seal;
use villein_model::io::Clock;
use villein_model::leaders::Leaders;
use villein_model::records;
use villein_model::service::Services;
use villein_model::voters::Voters;

/// One agent as a deterministic state machine.
///
/// The contract is that of [`Node`]. Inputs come one at a time, [`Input::Started`] first; only the process environment and
/// the clocks may come before. The actions in the [`Outbox`] are performed in order before the next input. [`Input::Tick`]
/// comes at or after [`deadline`](Agent::deadline). Equal arguments and equal inputs make equal actions.
#[derive(Debug)]
pub struct Agent {
    // The parts of the context.
    settings: Settings,
    clock: Clock,
    node: Node,
    catalog: Catalog,
    services: Services,
    leaders: Leaders,
    voters: Voters,
    member_cache: MemberCache,
    buffers: Buffers,
    counters: Counters,
    faults: Faults,
    state_files: StateFiles,
    file_stamps: FileStamps,
    announced_prefixes: AnnouncedPrefixes,
    ids: Ids,
    log: Log,
    telemetry: Telemetry,
    effects: VecDeque<Effect>,

    features: Features,
    parts: Parts,

    // Client protocols.
    rpc: Rpc,
    http: Http,
    consul: Consul,
    feed: Feed,
    /// When a client of HTTP or of the Consul API last sent something.
    http_heard_at: Option<Instant>,

    node_out: node_io::Outbox,
    /// Receiver of the reply to each command that the node has not answered.
    pending: BTreeMap<CommandId, ReplyTo>,
    next_command: u64,
    /// User events of the node that have not been delivered yet.
    undelivered_events: VecDeque<Event>,
    fan_outs: FanOuts,
    shared: Shared,
    link: catalog::Link,
    reloader: Reloader,
    /// For each read of the configuration that is under way: the request that waits for it, or `None` for a reload.
    config_reads: VecDeque<Option<(RequestId, EnrollmentChange)>>,
    overflow: Throttle,
    notifier: Option<Notifier>,
    /// Set only in a replay.
    observer: Option<Observer>,
    has_started: bool,
    /// Whether this agent is exiting, and another one will follow.
    is_restarting: bool,
    /// What waits for the voter, and until when.
    last_step: Option<(last_step::LastStep, Instant)>,
    /// Whether the last input was [`Input::Tick`].
    is_tick: bool,
}

/// Evaluates an expression with a [`Cx`](crate::cx::Cx) that borrows fields of the agent. A method cannot make it, because
/// the expression borrows other fields at the same time.
macro_rules! with_cx {
    ($agent:ident, $out:expr, |$cx:ident| $body:expr) => {{
        let $cx = &mut crate::cx::Cx {
            clock: $agent.clock,
            settings: &$agent.settings,
            node: &$agent.node,
            stale: $agent.features.cluster.report().stale,
            incomplete: $agent.features.cluster.report().incomplete,
            services: &$agent.services,
            lists: $agent.catalog.lists(),
            knows_instances: $agent.knows_instances(),
            leaders: &$agent.leaders,
            voters: &$agent.voters,
            member_cache: &mut $agent.member_cache,
            announced_prefixes: &mut $agent.announced_prefixes,
            buffers: &mut $agent.buffers,
            counters: &mut $agent.counters,
            faults: &mut $agent.faults,
            state_files: &mut $agent.state_files,
            file_stamps: &mut $agent.file_stamps,
            ids: &mut $agent.ids,
            log: &mut $agent.log,
            telemetry: &mut $agent.telemetry,
            effects: &mut $agent.effects,
            out: $out,
        };
        $body
    }};
}

/// The [`View`](crate::view::View) of an agent.
macro_rules! view {
    ($agent:ident) => {
        crate::agent::parts::view_of!($agent.parts, &$agent.features)
    };
}

/// What the Consul API of an agent serves from.
macro_rules! sources {
    ($agent:ident) => {
        &mut crate::api::consul::Sources { view: view!($agent), discovery: &mut $agent.parts.discovery }
    };
}

// They use the macros above.
pub mod catalog;
mod claim;
mod consumers;
mod effects;
mod inputs;
mod isolation;
mod last_step;
mod node;
mod notes;
pub(crate) mod observer;
mod parts;
mod refusals;
mod reload;
mod requests;
mod routing;
mod sd_notify;
mod services;
mod ticks;
mod voters;

fn create_node(settings: &Settings, seed: [u8; 32], snapshot: Snapshot, now: Instant) -> Node {
    let new_node = if settings.is_embedded { Node::embedded } else { Node::for_agent };
    let mut node = new_node(settings.node.clone(), seed, snapshot, now);
    node.collect_unmerged_events();
    node.seal(settings.enrollment.seal.as_ref().and_then(Seal::expelled));
    node.bar(settings.enrollment.barred.iter().map(|name| name[..].into()).collect());
    node
}

impl Agent {
    /// Creates an agent that has not started, with the state restored from its snapshot. All of its randomness comes from
    /// the seed.
    pub fn new(setup: Setup, seed: [u8; 32], mut snapshot: Snapshot, now: Instant) -> Agent {
        let Setup { mut settings, sources, machine_id } = setup;
        let notifier = settings.service_manager.map(Notifier::new);
        if let Some(machine_id) = machine_id {
            claim::claim(&mut snapshot, &mut settings, machine_id);
        }
        claim::add_token_seeds(&mut settings, &snapshot.restored);
        let mut rng = Rng::new(seed);
        // Recordings depend on this order: a new seed goes at the end.
        let [node_seed, discovery, healing, events, doctor, leases, why, catalog_seed, index, store, exec] =
            std::array::from_fn(|_| rng.seed());
        let seeds =
            Seeds { discovery, healing, events, leases, store, exec, files: rng.seed(), jobs: rng.seed() };
        let features = Features::new(&mut settings, &snapshot, &seeds, now);
        let file_stamps = FileStamps::new(&snapshot);
        let node = create_node(&settings, node_seed, snapshot, now);
        Agent {
            clock: Clock { now, unix_seconds: 0, offset_seconds: 0 },
            node,
            catalog: Catalog::new(settings.node.name.clone(), catalog_seed),
            services: Services::default(),
            leaders: Leaders::default(),
            voters: Voters::configured(&settings.lease_voters, settings.lease_time, false),
            member_cache: MemberCache::default(),
            buffers: Buffers::default(),
            counters: Counters::default(),
            faults: Faults::default(),
            state_files: StateFiles::default(),
            file_stamps,
            announced_prefixes: AnnouncedPrefixes::default(),
            ids: Ids::default(),
            log: Log::new(&settings),
            telemetry: Telemetry::new(&settings),
            effects: VecDeque::new(),
            features,
            parts: Parts::new(&settings, &sources, &parts::Seeds { doctor, why, index }),
            rpc: Rpc::default(),
            http: Http::default(),
            consul: Consul::default(),
            feed: Feed::default(),
            http_heard_at: None,
            node_out: node_io::Outbox::new(),
            pending: BTreeMap::new(),
            next_command: 0,
            undelivered_events: VecDeque::new(),
            fan_outs: FanOuts::default(),
            shared: Shared::default(),
            link: catalog::Link::default(),
            reloader: Reloader::new(sources),
            config_reads: VecDeque::new(),
            overflow: Throttle::default(),
            notifier,
            observer: None,
            has_started: false,
            is_restarting: false,
            last_step: None,
            is_tick: false,
            settings,
        }
    }

    /// Handles one input and appends the resulting actions in order. After the agent has asked to exit, inputs have no
    /// effect.
    pub fn handle(&mut self, clock: Clock, input: Input<'_>, out: &mut Outbox) {
        self.begin(clock, input, out);
        self.finish(out);
    }

    /// Does the first part of [`handle`](Agent::handle), which includes the response to a client's request, so that the
    /// client does not wait for gossip. [`finish`](Agent::finish) must follow.
    pub fn begin(&mut self, clock: Clock, input: Input<'_>, out: &mut Outbox) {
        self.clock = Clock { now: self.clock.now.max(clock.now), ..clock };
        self.has_started |= matches!(input, Input::Started);
        if self.is_done() {
            return;
        }
        self.trim_log(out);
        self.begin_interval();
        self.is_tick = matches!(input, Input::Tick);
        self.on_input(input, out);
        self.apply_effects(out);
    }

    /// Does the rest of [`handle`](Agent::handle).
    pub fn finish(&mut self, out: &mut Outbox) {
        if self.is_done() || !self.has_started {
            return;
        }
        out.begin_part();
        self.deliver_events(out);
        self.report_members(out);
        self.report_missed(out);
        self.tick_parts(out);
        self.apply_effects(out);
        if self.is_done() {
            return;
        }
        with_cx!(self, out, |cx| self.rpc.pump_monitors(cx));
        self.telemetry.take_values(&mut self.node, self.clock);
        self.telemetry.take_members(&self.node.stats(), self.clock);
        if self.telemetry.is_due(self.clock) {
            self.telemetry.flush(out);
        }
        if let Some(notifier) = &mut self.notifier {
            let report = self.features.cluster.report();
            // The service does not stop if its process restarts in place, so those steps are not reported.
            let state = if report.restarts_in_place { LifecycleState::Stopping } else { report.state };
            notifier.poll(self.clock.now, self.is_tick, state, &self.node, out);
        }
    }

    /// Time at which [`Input::Tick`] is wanted next.
    pub fn deadline(&self) -> Option<Instant> {
        if self.is_done() {
            return None;
        }
        // These are served at the beginning or the end of each input.
        let notifier = self.notifier.as_ref().and_then(Notifier::deadline);
        earliest([
            self.node.deadline(),
            self.log.deadline(),
            self.telemetry.deadline(),
            notifier,
            self.parts_deadline(),
        ])
    }

    /// The node inside this agent.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Starts to collect what this agent reports, for [`heard`](Agent::heard). With `notes`, this includes every single
    /// note of the node; the log combines them when there are many.
    pub fn listen(&mut self, notes: bool) {
        self.observer = Some(Observer::new(notes));
    }

    /// Returns what the agent has reported since the last call, in order. Call it after each input.
    pub fn heard(&mut self) -> Vec<Heard> {
        self.observer.as_mut().map_or_default(|observer| observer.take(&self.log))
    }

    /// Settings as the console shows them.
    pub fn banner(&self) -> String {
        cluster::banner(&self.settings)
    }

    /// All members in any state, as clients see them.
    pub fn members(&self) -> Vec<villein_rpc::response::Member> {
        self.node.members().map(|member| records::of_member(&member)).collect()
    }

    /// The instances that the tags of the members do not carry.
    pub fn lists(&self) -> &Lists {
        self.catalog.lists()
    }

    /// Whether the agent cannot trust its view of services, so that its consumers refuse to answer.
    pub fn has_stale_services(&self) -> bool {
        self.features.cluster.report().incomplete.is_some() || !self.knows_instances()
    }

    /// Whether this client may hold a duty, and holds a lease or waits for one.
    pub fn has_lease(&self, conn: villein_model::io::Conn) -> bool {
        self.features.duties.report().has_lease(conn)
    }

    /// Gives a feature an input.
    fn send<'a>(&mut self, input: impl Into<features::Input<'a>>, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.features.handle(input, cx));
    }

    /// Gives a part an input.
    fn send_to(&mut self, id: PartId, input: part::Input<'_>, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.send(id, input, &mut self.features, self.reloader.sources(), cx));
    }

    /// Gives all parts an input.
    fn broadcast(&mut self, input: part::Input<'_>, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.broadcast(
            input,
            &mut self.features,
            self.reloader.sources(),
            cx
        ));
    }

    fn log(&mut self, level: Level, component: &'static str, text: &str, out: &mut Outbox) {
        with_cx!(self, out, |cx| cx.log(level, component, text));
    }

    /// Whether the process exits with the actions that were already returned.
    fn is_done(&self) -> bool {
        self.features.cluster.report().state == LifecycleState::Done
    }

    /// Closes the metrics interval if it is over, so that earlier measurements count for the interval in which they
    /// were made.
    fn begin_interval(&mut self) {
        if self.telemetry.is_interval_over(self.clock) {
            self.telemetry.take_tallies(&mut self.node);
            self.telemetry.begin_interval(self.clock);
        }
    }

    fn trim_log(&mut self, out: &mut Outbox) {
        if self.log.is_long() {
            self.log.forget(self.rpc.unread());
        }
        self.log.end_bursts(self.clock, out);
    }
}

#[cfg(test)]
mod tests;

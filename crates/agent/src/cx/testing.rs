//! A context for testing one feature alone: a clock, a node without peers, and what the feature has emitted.

use super::Cx;
use super::announced_prefixes::AnnouncedPrefixes;
use super::buffers::Buffers;
use super::counters::Counters;
use super::effect::Effect;
use super::faults::Faults;
use super::file_stamps::FileStamps;
use super::ids::Ids;
use super::log::Log;
use super::member_cache::MemberCache;
use super::request::{RequestId, Response};
use super::state_file::StateFiles;
use super::telemetry::Telemetry;
use crate::io::{Action, Outbox};
use std::collections::VecDeque;
use villein_config::Settings;
use villein_core::Node;
use villein_core::catalog::Lists;
use villein_core::snapshot::Restored;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, Clock, Conn, Spawn};
use villein_model::leaders::Leaders;
use villein_model::service::Services;
use villein_model::voters::Voters;

/// The request of a client.
pub(crate) const CLIENT: RequestId = RequestId { conn: Conn::Rpc(1), seq: 1 };

/// Owns everything that a [`Cx`] borrows. Effects are collected, not applied.
pub(crate) struct TestCx {
    pub(crate) clock: Clock,
    pub(crate) settings: Settings,
    buffers: Buffers,
    pub(crate) counters: Counters,
    pub(crate) state_files: StateFiles,
    pub(crate) effects: VecDeque<Effect>,
    pub(crate) out: Outbox,
    pub(crate) lists: Lists,
    services: Services,
    leaders: Leaders,
    pub(crate) voters: Voters,
    node: Node,
    member_cache: MemberCache,
    faults: Faults,
    file_stamps: FileStamps,
    announced_prefixes: AnnouncedPrefixes,
    ids: Ids,
    log: Log,
    telemetry: Telemetry,
}

impl TestCx {
    pub(crate) fn new(settings: Settings) -> TestCx {
        let (mut log, mut out) = (Log::new(&settings), Outbox::new());
        log.open_console(&mut out);
        TestCx {
            clock: Clock { now: Instant::ORIGIN, unix_seconds: 0, offset_seconds: 0 },
            buffers: Buffers::default(),
            counters: Counters::default(),
            effects: VecDeque::new(),
            out,
            node: Node::new(settings.node.clone(), [1; 32], Restored::default(), Instant::ORIGIN),
            lists: Lists::default(),
            services: Services::default(),
            leaders: Leaders::default(),
            voters: Voters::configured(&settings.lease_voters, settings.lease_time, true),
            member_cache: MemberCache::default(),
            faults: Faults::default(),
            state_files: StateFiles::default(),
            file_stamps: FileStamps::default(),
            announced_prefixes: AnnouncedPrefixes::default(),
            ids: Ids::default(),
            log,
            telemetry: Telemetry::new(&settings),
            settings,
        }
    }

    pub(crate) fn cx(&mut self) -> Cx<'_> {
        Cx {
            clock: self.clock,
            settings: &self.settings,
            node: &self.node,
            stale: None,
            incomplete: None,
            services: &self.services,
            lists: &self.lists,
            knows_instances: true,
            leaders: &self.leaders,
            voters: &self.voters,
            member_cache: &mut self.member_cache,
            buffers: &mut self.buffers,
            counters: &mut self.counters,
            faults: &mut self.faults,
            state_files: &mut self.state_files,
            file_stamps: &mut self.file_stamps,
            announced_prefixes: &mut self.announced_prefixes,
            ids: &mut self.ids,
            log: &mut self.log,
            telemetry: &mut self.telemetry,
            effects: &mut self.effects,
            out: &mut self.out,
        }
    }

    /// Has the node hear of a live member on 127.0.0.2 that announces these versions.
    pub(crate) fn add_member(&mut self, name: &str, versions: villein_core::member::Versions) {
        use villein_core::io::{Input, Outbox};
        use villein_core::wire::message::{Alive, Message};

        let (node, addr) = (name.as_bytes(), [127, 0, 0, 2]);
        let alive = Alive { incarnation: 1, node, addr: &addr, port: 7946, meta: &[], vsn: &versions.0 };
        let mut bytes = Vec::new();
        villein_core::wire::serf::encode(&Message::Alive(alive), &mut bytes);

        let input = Input::Datagram { from: (addr, 7946).into(), bytes: &bytes };
        self.node.handle(self.clock.now, input, &mut Outbox::new());
        assert_eq!(self.node.member(node).map(|member| member.versions), Some(versions));
    }

    /// Advances both clocks.
    pub(crate) fn advance(&mut self, time: Duration) {
        self.clock.now = self.clock.now + time;
        self.clock.unix_seconds = self.clock.now.since(Instant::ORIGIN).as_secs() as i64;
    }

    /// Everything that was printed or logged.
    pub(crate) fn printed(&self) -> String {
        let text = |action| {
            if let Action::Print(bytes) = action { Some(String::from_utf8_lossy(bytes)) } else { None }
        };
        self.out.actions().filter_map(text).collect()
    }

    /// The scripts that were started, in order.
    pub(crate) fn spawned(&self) -> Vec<(ChildId, Spawn)> {
        let spawn = |action| {
            if let Action::Spawn { id, spawn } = action { Some((id, Spawn::clone(spawn))) } else { None }
        };
        self.out.actions().filter_map(spawn).collect()
    }

    /// The responses to [`CLIENT`], in order.
    pub(crate) fn responses(&self) -> Vec<&Response> {
        let all = self.effects.iter();
        all.filter_map(
            |effect| if let Effect::Respond(CLIENT, response) = effect { Some(response) } else { None },
        )
        .collect()
    }
}

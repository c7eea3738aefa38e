//! Whether this agent is connected to its cluster, and so whether its member list can be trusted.
//!
//! An agent that has not joined yet knows only itself, and a partitioned one marks all others as failed. Files and DNS
//! answers made from such a list would be wrong. A restarted agent uses the members from its snapshot as soon as any member
//! has answered.
//!
//! A partition shows as silence before the first member is marked as failed, because a suspicion lasts longer than
//! [`SILENT_PROBES`] probes. With only one other member, its failure looks the same, and is believed. An agent whose host
//! refuses all outgoing packets hears the others, yet marks them as failed because they cannot hear it. An agent on the
//! minority side of a partition hears some members; its node pings all of them as soon as one is unreachable.
//!
//! The silence of an embedded member whose port refuses is no sign of a partition: its program has ended, and its services too.
//!
//! Invariant: an agent that hears two or more others is not fully partitioned.

use std::collections::BTreeMap;

use super::solitude::Solitude;
use crate::cx::Cx;
use crate::limits::LONELY_JOIN;
use villein_config::Settings;
use villein_core::note::Level;
use villein_core::snapshot::Snapshot;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::contact::StaleReason;

/// Probe intervals without a packet from anybody after which an agent with several live peers is partitioned. With two
/// others, one that is heard of less often than this has lost ten packets in a row.
const SILENT_PROBES: u32 = 3;

/// Time for which an agent that was partitioned waits until its view is complete again. The members that it took for failed
/// refute that within two seconds in a large cluster.
const REUNION: Duration = Duration::from_secs(5);

/// Time after which an agent that looks for others by multicast, and finds none, is the first of its cluster.
const LONELY_DISCOVERY: Duration = Duration::from_secs(10);

/// Observations of an agent about its cluster.
#[derive(Debug)]
pub(crate) struct Connectivity {
    /// Whether there are members to find, and none was found yet.
    seeks: bool,
    pub(super) solitude: Solitude,
    /// Time after which an agent that finds nobody is the first of its cluster; `None` if there must be others.
    first_after: Option<Duration>,
    /// Whether the agent runs, and whether its first attempt to join in the background is still to end.
    is_running: bool,
    has_to_try: bool,
    /// Number of other members that were there before the restart, or whose failure was not believed.
    remembered: usize,
    /// Whether some of them have neither answered nor failed yet.
    awaits: bool,
    /// Whether their tags are known meanwhile. The snapshots of earlier releases have none.
    recalls_tags: bool,
    /// Whether a file would lose them, because the snapshot has no tags and this cluster uses some.
    lacks_tags: bool,
    /// State of the member table at which that was last checked; `None` if the snapshot has tags.
    tags_checked: Option<u64>,
    /// Time for which silence means that this agent is partitioned.
    patience: Duration,
    began: Option<Instant>,
    /// Number of live others when this agent last heard of any, without those that have exited.
    others: usize,
    /// The embedded members whose ports refuse, and when they last did.
    pub(super) exited: BTreeMap<Text, Instant>,
    is_partitioned: bool,
    /// Whether only a minority of the others is heard.
    hears_few: bool,
    /// Start of the current partition. It lasts until the member list can be trusted again.
    pub(super) partitioned_since: Option<Instant>,
    /// End of the patience with the current silence, until it has passed.
    pub(super) silence_limit: Option<Instant>,
    /// Whether nothing can be sent from this host.
    is_mute: bool,
    /// End of the time in which members find each other again after a partition.
    reunion: Option<Instant>,
}

impl Connectivity {
    pub(crate) fn new(settings: &Settings, snapshot: &Snapshot) -> Connectivity {
        let restored = &snapshot.restored;
        let alive = restored.alive.iter().filter(|(name, _)| *name != settings.node.name).count();
        let remembered = alive + snapshot.doubted().count();
        let joins = !settings.start_join.is_empty() || !settings.retry_join.is_empty() || remembered > 0;
        Connectivity {
            seeks: joins || settings.discover.is_some(),
            recalls_tags: !restored.details.is_empty() || settings.node.tags.is_empty(),
            lacks_tags: false,
            tags_checked: restored.details.is_empty().then_some(0),
            first_after: (!joins).then_some(LONELY_DISCOVERY),
            remembered,
            awaits: alive > 0,
            solitude: Solitude::new(snapshot, &settings.node.name, remembered),
            is_running: false,
            has_to_try: !settings.retry_join.is_empty(),
            patience: settings.node.profile.probe_interval.saturating_mul(SILENT_PROBES),
            began: None,
            others: 0,
            exited: BTreeMap::new(),
            is_partitioned: false,
            hears_few: false,
            partitioned_since: None,
            silence_limit: None,
            is_mute: false,
            reunion: None,
        }
    }

    /// Records that an address that was to be joined has answered, and whether there were `others` that did not. It may
    /// be this agent's own: the first host of a cluster is often among the addresses. That is no answer for an agent that
    /// remembers others, and with silent addresses only after a while: the network of a host that boots may need minutes.
    pub(crate) fn on_joined(&mut self, others: bool) {
        let remembers = self.remembered > 0;
        if others && !remembers {
            self.first_after = Some(LONELY_JOIN);
            self.solitude.expected_others = true;
        } else {
            self.seeks &= remembers;
        }
    }

    pub(crate) fn on_program_refuses(&mut self, name: Text, cx: &Cx<'_>) {
        let is_live = !cx.node.is_gone(&name);
        if cx.node.absence(&name).is_none() && self.exited.insert(name, cx.clock.now).is_none() && is_live {
            self.others = self.others.saturating_sub(1);
        }
    }

    /// Evaluates the node's state after its inputs, and logs the start and the end of a partition. `is_mute` says that
    /// nothing can be sent from this host.
    pub(crate) fn poll(&mut self, is_mute: bool, cx: &mut Cx<'_>) {
        self.evaluate(is_mute, cx);
        self.solitude.record(self.incomplete_reason().is_none(), cx);
        match (self.partitioned_since, self.stale_reason()) {
            (None, Some(reason)) if self.is_partitioned || self.hears_few => {
                self.partitioned_since = Some(cx.clock.now);
                cx.log(reason.level(), "agent", reason.text());
            }
            (Some(_), None) => {
                self.partitioned_since = None;
                cx.log(Level::Info, "agent", "this agent has reconnected to its cluster");
            }
            _ => {}
        }
    }

    fn evaluate(&mut self, is_mute: bool, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        if self.began.is_none() {
            self.solitude.resume(cx);
        }
        let began = *self.began.get_or_insert(now);
        self.awaits = cx.node.awaited() > 0;
        if let Some(checked) = self.tags_checked.as_mut().filter(|_| self.awaits)
            && std::mem::replace(checked, cx.node.changes()) != cx.node.changes()
        {
            self.lacks_tags = cx.node.members().any(|member| !member.tags.is_empty());
        }
        // Of a single other member the failure is believed.
        let has_lost_one = self.remembered == 1 && !self.awaits;
        if cx.node.others_live() || has_lost_one || self.first_after.is_some_and(|after| now >= began + after)
        {
            self.seeks = false;
        }
        self.seeks = self.seeks && !self.solitude.ends_wait(began, cx);

        self.reunion.take_if(|end| *end <= now);
        let limit = cx.node.last_heard().map(|heard| heard + self.patience);
        self.silence_limit = limit.filter(|limit| now < *limit);
        // An operator may have said of all others that they left.
        let misses_any = cx.node.live_nodes() > 1 || cx.node.stats().failed > 0;
        if limit.is_some_and(|limit| limit <= now) {
            self.is_partitioned = self.others > 1 && misses_any;
            self.hears_few &= misses_any;
            self.is_mute &= misses_any;
            return;
        }
        let hears_few = cx.node.hears_few();
        let hears_more = std::mem::replace(&mut self.hears_few, hears_few) && !hears_few;
        if std::mem::take(&mut self.is_partitioned) || hears_more || self.is_mute && !is_mute {
            self.reunion = Some(now + REUNION);
        }
        self.is_mute = is_mute && misses_any;
        // A member that stays alive without refusing has started again.
        self.exited.retain(|name, at| cx.node.is_gone(name) || now.since(*at) < self.patience * 2);
        let dying = self.exited.keys().filter(|name| !cx.node.is_gone(name)).count();
        self.others = cx.node.live_nodes().saturating_sub(1 + dying);
    }

    /// Why the member list may be wrong; `None` if it can be trusted.
    #[inline]
    pub(crate) fn stale_reason(&self) -> Option<StaleReason> {
        match self {
            Connectivity { seeks: true, .. } => Some(StaleReason::NotJoined),
            Connectivity { is_partitioned: true, .. } => Some(StaleReason::Partitioned),
            Connectivity { hears_few: true, .. } => Some(StaleReason::Minority),
            Connectivity { is_mute: true, .. } => Some(StaleReason::CannotSend),
            Connectivity { awaits: true, .. } => Some(StaleReason::AwaitingMembers),
            Connectivity { reunion, .. } => reunion.map(|_| StaleReason::Rejoining),
        }
    }

    /// Whether no member is missing. Those of before the restart count until they fail, so one that has died meanwhile does
    /// not take the names of all others away.
    pub(crate) fn misses_no_member(&self) -> bool {
        let is_in_contact = !(self.seeks || self.is_partitioned || self.hears_few || self.is_mute);
        is_in_contact && self.reunion.is_none() && (!self.awaits || self.recalls_tags)
    }

    /// Why members or their tags may be missing. An awaited member is not: it keeps its place, while others come and go.
    #[inline]
    pub(crate) fn incomplete_reason(&self) -> Option<StaleReason> {
        self.stale_reason().filter(|_| self.lacks_tags || !self.misses_no_member())
    }

    /// Records that the start is complete.
    pub(crate) fn begin(&mut self) {
        self.is_running = true;
    }

    /// Records that an attempt to join has ended.
    pub(crate) fn on_tried(&mut self) {
        self.has_to_try = false;
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_running && !self.has_to_try
    }

    /// Time at which a doubt ends by itself.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let first =
            self.began.filter(|_| self.seeks).zip(self.first_after).map(|(began, after)| began + after);
        earliest([first, self.reunion, self.solitude.deadline()])
    }
}

//! The time at which this node joined its cluster. Its application does not get events from before that time.
//!
//! An event does not say when it was fired, so its source decides. Gossip carries new events. The state of another node
//! also carries old ones. For a node that has never been in a cluster, all events of a state are from before its time,
//! whichever of the two nodes began the join. Later states bring events that gossip has lost, or that were fired while
//! this node was cut off. There is one exception: new nodes may find each other first, and an older cluster later. They
//! recognize that cluster by its members, most of which they have never met, and by its event clock, which is ahead.
//! The node that finds it tells the others. That guess can fail, so states also carry the ages of their events, and a node
//! that has started without a past skips those that are older than itself.
//!
//! The invariant: these rules never make a node with a past miss an event of its own cluster.

use super::Serf;
use crate::config::Config;
use crate::cx::Cx;
use crate::identity::Identity;
use crate::limits;
use crate::member::Status;
use crate::snapshot::Snapshot;
use crate::swim::send_to_native;
use crate::time::{Duration, Instant};
use crate::wire::message::{Message, Offer, SerfMessage, SerfState};
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use xxhash_rust::xxh64::xxh64;

/// Time for which a node counts as new to this one after they first met. Gossip may bring the members of an older
/// cluster before one of their states arrives.
const FIRST_DAYS: Duration = Duration::from_secs(5);

/// Different states that a new node may send before one of them comes back.
const SENT_STATES: usize = 8;

/// This node's knowledge of its own past.
#[derive(Clone, Debug)]
pub(super) struct JoinTime {
    /// Whether this node has never been in a cluster, as far as it knows.
    is_new: bool,
    /// Whether that was so at its start.
    was_new: bool,
    /// Whether the application wants old events too.
    replay: bool,
    /// Nodes that this one has recently met for the first time, with the times.
    recently_met: VecDeque<(Instant, Identity)>,
    /// How many of them are newer than the last state. This node's companions know the others too.
    unshared: usize,
    /// Fingerprints of the names of forgotten members. These members are not new when they come back.
    former: BTreeSet<u64>,
    /// Fingerprints of the last states that this node has sent while it was new.
    sent: VecDeque<u64>,
}

impl JoinTime {
    pub(super) fn new(Config { name, replay, .. }: &Config, snapshot: &Snapshot) -> JoinTime {
        let Snapshot { restored, is_copy, former, .. } = snapshot;
        // The snapshot of a node that has only ever run alone names that node.
        let knows_no_member = snapshot.others(name).next().is_none();
        let is_new = *is_copy || knows_no_member && former.is_empty() && restored.event_clock == 0;
        JoinTime {
            is_new,
            was_new: is_new,
            replay: *replay,
            recently_met: VecDeque::new(),
            unshared: 0,
            sent: VecDeque::new(),
            // If all others had left before a restart, they are still this node's cluster when they return.
            former: former.iter().filter(|_| !is_copy).map(|name| xxh64(name, 0)).collect(),
        }
    }

    /// Whether this node has never been in a cluster.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether a new node has got its own state, because its address is among those to join. Gossip may have brought it
    /// members already, so the contents do not tell.
    pub(super) fn is_own_state(&self, state: &[u8]) -> bool {
        self.is_new && self.sent.contains(&xxh64(state, 0))
    }

    /// Records that this node has been in a cluster, with all nodes that it has met so far.
    pub(super) fn end(&mut self) {
        (self.is_new, self.unshared) = (false, 0);
    }

    /// Remembers the name of a member that is forgotten, because it was gone for long.
    pub(super) fn part(&mut self, name: &[u8]) {
        self.former.insert(xxh64(name, 0));
        if self.former.len() > limits::FORMER_MEMBERS {
            self.former.pop_first();
        }
    }

    /// Records that this node has met another one for the first time.
    fn meet(&mut self, node: Identity, now: Instant) {
        while self.recently_met.pop_front_if(|(met, _)| now.since(*met) > FIRST_DAYS).is_some() {}
        self.recently_met.push_back((now, node));
        self.unshared += 1;
    }
}

impl Serf {
    pub(crate) fn note_sent_state(&mut self, state: &[u8]) {
        if self.join_time.is_new && !self.join_time.is_own_state(state) {
            self.join_time.sent.truncate(SENT_STATES - 1);
            self.join_time.sent.push_front(xxh64(state, 0));
        }
    }

    /// Handles a node that the membership layer has found, before it becomes a member: remembers it if it is new.
    pub(super) fn note_if_new(&mut self, node: &Identity, now: Instant) {
        let name = node.name();
        let is_known = self.members.get(name).is_some() || self.join_time.former.contains(&xxh64(name, 0));
        if !is_known && name != self.home.name.as_bytes() {
            self.join_time.meet(node.clone(), now);
        }
    }

    /// Remembers the members of a state that are down. They belong to this node's cluster, although it has not met them.
    pub(super) fn note_absent_members<'n>(&mut self, names: impl Iterator<Item = &'n [u8]>) {
        for name in names.filter(|name| self.members.get(name).is_none()) {
            self.join_time.part(name);
        }
    }

    /// Whether the events in this state are from before this node's time.
    pub(super) fn is_of_before(&self, state: &SerfState<'_>, join: bool, now: Instant) -> bool {
        if self.join_time.replay || self.joining.wants_old() {
            return false;
        }
        let is_ahead = state.event_ltime > self.events.clock.time();
        self.join_time.is_new
            || (join
                && (is_ahead || self.joining.ignores_old())
                && self.is_mostly_recently_met(state, usize::MAX, now))
    }

    /// Whether an event of this age is from before this node existed, and is not wanted.
    pub(super) fn predates_node(&self, age: Duration, now: Instant) -> bool {
        self.join_time.was_new
            && age > now.since(self.started)
            && !self.join_time.replay
            && !self.joining.wants_old()
    }

    /// Whether this state is as foreign to the companions of this node. If this node has learnt of its members from them,
    /// it is their own cluster, whose events they must not skip.
    pub(super) fn is_foreign_to_companions(&self, state: &SerfState<'_>, now: Instant) -> bool {
        // After a restart, this node no longer knows the members that have been down since before it joined.
        let may_be_members = !self.join_time.was_new && state.status_ltimes.len() * 2 < self.members.len();
        !may_be_members
            && !self.join_time.is_new
            && self.is_mostly_recently_met(state, self.join_time.unshared, now)
    }

    /// Whether most of the members that this state names are among the `last` that this node has just met.
    fn is_mostly_recently_met(&self, state: &SerfState<'_>, last: usize, now: Instant) -> bool {
        let recently_met = self
            .join_time
            .recently_met
            .iter()
            .rev()
            .take(last)
            .filter(|(met, _)| now.since(*met) <= FIRST_DAYS);
        let recently_met: BTreeSet<&[u8]> = recently_met.map(|(_, node)| node.name()).collect();
        let names = state.status_ltimes.iter().map(|(name, _)| *name);
        let members =
            names.filter(|name| *name != self.home.name.as_bytes() && self.members.get(name).is_some());
        let (new, old): (Vec<_>, Vec<_>) = members.partition(|name| recently_met.contains(*name));
        new.len() > old.len()
    }

    /// From now on, events from before `ltime` count as old if they come from a state.
    pub(super) fn begin_at(&mut self, ltime: u64, now: Instant) {
        self.events.ignore_gossip_before(ltime);
        // Then a restarted node does not deliver them either.
        self.snapshot.on_events_skipped(ltime, now);
    }

    /// Tells the nodes that were with this one before it found the cluster of this state. That cluster may know them from
    /// before a restart.
    pub(super) fn notify_companions(&self, state: &SerfState<'_>, cx: &mut Cx<'_>) {
        let JoinTime { recently_met, unshared, .. } = &self.join_time;
        let named: BTreeSet<&[u8]> = state.status_ltimes.iter().map(|(name, _)| *name).collect();
        // Gossip may bring a member of that cluster ahead of its state. It must not skip the events of its own cluster.
        let early = recently_met
            .iter()
            .rev()
            .take(*unshared)
            .filter(|(met, node)| cx.now.since(*met) <= FIRST_DAYS && named.contains(node.name()));
        let just_met = recently_met.iter().filter(|(met, _)| *met == cx.now).chain(early);
        let just_met: BTreeSet<&[u8]> = just_met.map(|(_, node)| node.name()).collect();
        let is_companion = |node: &Identity, status| {
            let name = node.name();
            status == Status::Alive
                && node.versions().are_native()
                && name != self.home.name.as_bytes()
                && !just_met.contains(name)
        };
        let companions = self.members.entries().filter(|(node, entry)| is_companion(node, entry.status));
        let companions: Vec<SocketAddr> =
            companions.take(limits::COMPANIONS).map(|(node, _)| node.socket_addr()).collect();
        let past = Message::Serf(SerfMessage::Offer(Offer::past(state.event_ltime)));
        for to in companions {
            send_to_native(to, &past, cx);
        }
    }

    /// Handles the message of a companion that has found an older cluster, whose event clock shows `ltime`.
    pub(super) fn on_past(&mut self, ltime: u64, cx: &mut Cx<'_>) {
        if self.join_time.replay || ltime <= self.events.clock.time() {
            return;
        }
        match self.events.clock.witness(ltime - 1) {
            Ok(()) => {
                self.begin_at(ltime, cx.now);
                self.sequence.skip_to(ltime);
                self.deliver_ready(cx);
            }
            Err(note) => cx.note(note),
        }
    }
}

//! One member of a cluster: it takes inputs, and returns the actions that must be performed.
//!
//! This file only dispatches. The layers live in [`swim`](crate::swim) (membership) and [`serf`](crate::serf) (intents,
//! events, queries). The membership layer reports to the Serf layer through notices. This file carries them over, in
//! order, before it handles the next message.

mod application;
mod expulsion;
mod views;

use crate::broadcast::{Broadcasts, SerfQueue};
use crate::command::{Command, CommandError, CommandId};
use crate::config::Config;
use crate::coordinate::{Coordinate, Coordinates};
use crate::crypto::Keyring;
use crate::cx::Cx;
use crate::io::{Input, Outbox};
use crate::limits;
use crate::member::Versions;
use crate::member::{Absence, Member, Standing, Tags};
use crate::metric::{Metric, Metrics};
use crate::note::Note;
use crate::rng::Rng;
use crate::serf::{Members, Rest, Serf, key_refusal};
use crate::snapshot::{Restored, Snapshot};
use crate::swim::{Entry, Notice, Swim};
use crate::text::Text;
use crate::time::{Duration, Instant, earlier};
use crate::wire::message::{Message, View};
use crate::wire::serf::{Codec, Refusal, Settings, decode};
use crate::wire::{Peer, is_for_serf, native};
use std::net::{IpAddr, SocketAddr};

/// Time at which the node's clock stops, three hundred years after the origin. A later deadline, above all
/// [`Instant::NEVER`], never becomes due. So each deadline that is set anew lies in the future.
const END_OF_TIME: Instant = Instant::from_nanos(u64::MAX / 2);

/// Number of notices whose memory is always kept: more than one packet causes.
const NOTICES_KEPT: usize = 32;

/// The gossip protocol as a deterministic state machine.
///
/// The contract: the driver gives one [`Input`] at a time, and performs the actions in the [`Outbox`] in their order
/// before the next input. [`Input::Tick`] comes at or after [`deadline`](Node::deadline); late ticks are fine. Equal
/// arguments and equal inputs make equal actions on every platform. Nothing blocks, fails or panics on any input.
#[derive(Debug)]
#[repr(C)] // the fields that each input needs come first, close together
pub struct Node {
    now: Instant,
    /// Seconds since 1970, as the driver last told.
    date: u64,
    /// Set while the Serf layer rests, that is, until something is passed to it.
    rest: Option<Rest>,
    /// Time of the next deadline, as of the end of the last input.
    pub(crate) due: Option<Instant>,
    /// Whether the last datagram has come unencrypted, although this node has keys.
    pub(crate) heard_plaintext: bool,
    /// Set while the node is sealed: the hosts that are being expelled.
    pub(crate) expelled: Option<Vec<Text>>,
    /// The hosts of finished expulsions that have not been heard with the new key.
    pub(crate) barred: Vec<Text>,
    /// Whether one of them has come back since the driver last asked.
    pub(crate) has_readmitted: bool,
    notices: Vec<Notice>,
    broadcasts: Broadcasts,
    codec: Codec,
    pub(crate) swim: Swim,
    metrics: Metrics,
    rng: Rng,
    coordinates: Coordinates,
    pub(crate) serf: Serf,
}

/// Figures about a node, for operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Members in any state.
    pub members: usize,
    /// Members that failed and are not yet reaped.
    pub failed: usize,
    /// Members that left and are not yet reaped.
    pub left: usize,
    /// Local health score; 0 is healthy.
    pub health_score: u32,
    /// Member clock.
    pub member_time: u64,
    /// Event clock.
    pub event_time: u64,
    /// Query clock.
    pub query_time: u64,
    /// Intents waiting to be gossiped.
    pub intent_queue: usize,
    /// User events waiting to be gossiped.
    pub event_queue: usize,
    /// Queries waiting to be gossiped.
    pub query_queue: usize,
    /// Whether the node has encryption keys.
    pub encrypted: bool,
    /// Number of times that this node's coordinate became unusable and was reset.
    pub coordinate_resets: u64,
}

impl Node {
    /// A node that knows itself and the contents of a snapshot. Its announcements and first events come with the first
    /// input.
    pub fn new(config: Config, seed: [u8; 32], restored: Restored, now: Instant) -> Node {
        Node::resume(config, seed, restored.into(), now)
    }

    /// Does what [`Node::new`] does, with all that a snapshot says.
    pub fn resume(config: Config, seed: [u8; 32], snapshot: Snapshot, now: Instant) -> Node {
        Node::announcing(config.versions(), config, seed, snapshot, now)
    }

    /// Does what [`Node::resume`] does, for an agent. The node announces that, unless it speaks Serf's dialect.
    pub fn for_agent(config: Config, seed: [u8; 32], snapshot: Snapshot, now: Instant) -> Node {
        Node::announcing(config.versions().with_agent(), config, seed, snapshot, now)
    }

    /// Does what [`Node::for_agent`] does, for a node inside a program.
    pub fn embedded(config: Config, seed: [u8; 32], snapshot: Snapshot, now: Instant) -> Node {
        Node::announcing(config.versions().with_agent().embedded(), config, seed, snapshot, now)
    }

    fn announcing(
        versions: Versions,
        mut config: Config,
        seed: [u8; 32],
        snapshot: Snapshot,
        now: Instant,
    ) -> Node {
        let now = now.min(END_OF_TIME);
        if config.label.len() > limits::LABEL {
            config.label = Text::from(&config.label[..limits::LABEL]);
        }
        if config.name.len() > limits::NAME {
            config.name = Text::from(&config.name[..limits::NAME]);
        }
        config.udp_buffer_size = config.udp_buffer_size.min(limits::PACKET);
        let mut node = Node {
            now,
            date: 0,
            rng: Rng::new(seed),
            codec: Codec::new(Settings::from(&config)),
            broadcasts: Broadcasts::new(config.profile.retransmit_mult),
            coordinates: if config.coordinates { Coordinates::new() } else { Coordinates::disabled() },
            metrics: Metrics::new(),
            serf: Serf::new(&config, snapshot, now),
            swim: Swim::new(config),
            notices: Vec::new(),
            rest: None,
            due: Some(now),
            heard_plaintext: false,
            expelled: None,
            barred: Vec::new(),
            has_readmitted: false,
        };
        node.swim.set_versions(versions);
        node.serf.set_versions(versions);
        let mut nothing = Outbox::new();
        let (swim, _, mut cx) = node.lend(now, &mut nothing);
        swim.start(&mut cx);
        node
    }

    /// Tells the node the date, in seconds since 1970, before the next input. The snapshot then says since when members
    /// are gone, and a node that starts knows how long ago that was.
    pub fn set_date(&mut self, unix_seconds: u64) {
        self.date = unix_seconds;
    }

    /// Handles one input, and appends the actions that must be performed, in order.
    pub fn handle(&mut self, now: Instant, input: Input<'_>, out: &mut Outbox) {
        self.now = self.now.max(now.min(END_OF_TIME));
        if self.rest.is_none() {
            let (_, serf, mut cx) = self.lend(self.now, out);
            serf.restore_members(&mut cx);
        }
        self.carry_notices(out);
        match input {
            Input::Tick => {}
            Input::Datagram { from, bytes } => self.on_datagram(from, bytes, out),
            Input::Stream { id, event } => {
                let (swim, mut cx) = self.lend_swim(out);
                swim.on_stream(id, event, &mut cx);
                self.carry_notices(out);
            }
            Input::Command { id, command } => self.on_command(id, command, out),
            Input::StoreFailed { why } => {
                let (_, serf, mut cx) = self.lend(self.now, out);
                serf.on_store_failed(why, &mut cx);
            }
            Input::Refused { by } => {
                let (swim, mut cx) = self.lend_swim(out);
                swim.on_refused(by, &mut cx);
            }
        }
        self.on_time(out);
        out.end_input();
    }

    /// Makes nodes that have just started know each other, as if they had joined one after the other long ago. No
    /// message about this waits to be sent, common knowledge is in shared memory, and snapshots do not mention it.
    /// Simulations begin with this call, because ten thousand nodes that introduce themselves take hours and twice the
    /// memory.
    pub fn acquaint(nodes: &mut [&mut Node]) {
        let mut known: Vec<Entry> = nodes.iter().map(|node| node.swim.own_entry().clone()).collect();
        known.sort_unstable_by(|one, other| one.identity.cmp(&other.identity));
        let members = Members::joined(known.iter().map(|entry| &entry.identity));
        for node in nodes {
            node.swim.meet(&known, node.now, &mut node.rng);
            node.serf.meet(&members);
            (node.broadcasts.nodes, node.broadcasts.serf_members) = (known.len(), known.len());
            node.settle();
        }
    }

    /// Drops everything that waits to be sent to other nodes or reported to the application. Simulations of nodes that
    /// have long known each other begin with this call. Otherwise gossip about ten thousand members goes on for a
    /// quarter of an hour at every node, and takes more memory than the members.
    pub fn settle(&mut self) {
        self.broadcasts.clear();
        self.rest = None;
        self.serf.settle();
        self.swim.settle();
        self.due = self.next();
    }

    /// Time at which the node needs the next [`Input::Tick`].
    pub fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// All members in any state, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = Member> + '_ {
        self.serf.members()
    }

    /// Members in any state that have this tag, sorted by name. That is much quicker than a look at all tags.
    pub fn tagged<'a>(&'a self, tag: &'a [u8]) -> impl Iterator<Item = Member> + 'a {
        self.serf.tagged(tag)
    }

    /// The member with this name.
    pub fn member(&self, name: &[u8]) -> Option<Member> {
        self.serf.member(name)
    }

    /// All nodes that the gossip layer knows, in no particular order. This layer forgets dead nodes sooner than
    /// [`members`](Node::members) does.
    pub fn standings(&self) -> impl ExactSizeIterator<Item = Standing<'_>> {
        self.swim.table().iter().map(|(_, entry)| Standing {
            name: entry.identity.name(),
            incarnation: entry.incarnation,
            state: entry.state,
        })
    }

    /// Number that grows whenever a member comes, goes, is forgotten, or changes its address or its tags. So a driver
    /// that keeps something made of [`members`](Node::members) knows when to make it anew.
    pub fn changes(&self) -> u64 {
        self.serf.changes()
    }

    /// Fingerprint of the live nodes and their incarnations. An agent that is upgraded changes it.
    pub(crate) fn incarnations(&self) -> u64 {
        self.swim.table().sum()
    }

    /// Time at which a packet of another node was last understood; `None` if there was none yet.
    pub fn last_heard(&self) -> Option<Instant> {
        self.swim.last_heard()
    }

    /// The name of this node.
    pub fn name(&self) -> &[u8] {
        self.swim.name().as_bytes()
    }

    /// This node as a member.
    pub fn local_member(&self) -> Member {
        self.serf.local_member()
    }

    /// Number of members that were alive before this node was restarted, and have neither answered nor failed since.
    /// Until there is none, [`members`](Node::members) may list hosts that are gone, but none is missing.
    pub fn awaited(&self) -> usize {
        self.serf.awaited()
    }

    /// Whether the member with this name is one of these.
    pub fn awaits(&self, name: &[u8]) -> bool {
        self.serf.awaits(name)
    }

    /// Time since the member with this name left or failed; `None` if it is here or unknown.
    pub fn gone_for(&self, name: &[u8]) -> Option<Duration> {
        self.serf.gone_for(name, self.now)
    }

    /// State of the member with this name, if it has said that it comes back and is not back yet.
    pub fn absence(&self, name: &[u8]) -> Option<Absence> {
        self.serf.absence(name)
    }

    /// Whether any other node is alive or suspected.
    pub fn others_live(&self) -> bool {
        self.swim.others_live()
    }

    /// Checks whether [`Command::SetTags`] would accept these tags now.
    pub fn check_tags(&self, tags: &Tags) -> Result<(), CommandError> {
        self.serf.check_tags(tags)
    }

    /// Whether this node seems to be on the smaller side of a split network: less than half of the other members have
    /// answered when it asked them. After half a minute it takes the silent ones for failed instead.
    pub fn hears_few(&self) -> bool {
        self.swim.is_in_minority()
    }

    /// Number of nodes that are alive or suspected in the gossip layer, including this one.
    pub fn live_nodes(&self) -> usize {
        self.swim.live_nodes()
    }

    /// Whether the peer has not answered this call yet. If the call is hung up now, the peer hears none of its messages.
    pub fn is_ringing(&self, call: crate::io::StreamId) -> bool {
        self.swim.is_ringing(call)
    }

    /// The last known coordinate of a node; this node's name gives its own coordinate. Returns `None` for every name
    /// while coordinates are disabled.
    pub fn coordinate(&self, name: &[u8]) -> Option<&Coordinate> {
        if !self.coordinates.is_enabled() {
            return None;
        }
        if name == self.swim.name().as_bytes() {
            return Some(self.coordinates.own());
        }
        self.coordinates.get(name)
    }

    /// The encryption keys in use.
    pub fn keyring(&self) -> Option<&Keyring> {
        self.codec.keyring()
    }

    /// Replaces the keys of a node that has some. Nothing is sent.
    pub fn replace_keyring(&mut self, keyring: Keyring) {
        if let Some(own) = self.codec.keyring_mut() {
            *own = keyring;
        }
    }

    /// Seals the node against these hosts, or ends that.
    pub fn seal(&mut self, expelled: Option<Vec<Text>>) {
        if expelled.is_some() {
            // A key query that still waits could reach a member after that has ended its seal.
            self.broadcasts.forget_queries();
        }
        self.expelled = expelled;
    }

    /// A barred host that is alive and can be decrypted has been rebuilt. During a seal, a datagram proves nothing.
    fn readmit(&mut self, from: SocketAddr) {
        let is_back = |name: &Text| {
            self.expelled.is_none()
                && self.serf.is_member(name, from)
                && self.member(name).is_some_and(|member| member.status == crate::member::Status::Alive)
        };
        if let Some(at) = self.barred.iter().position(is_back) {
            self.barred.remove(at);
            self.has_readmitted = true;
        }
    }

    /// Why the node takes no part in key operations.
    pub fn key_refusal(&self) -> Option<&'static str> {
        key_refusal(self.expelled.is_some(), &self.codec)
    }

    /// Hosts that have lately sent something that is encrypted with none of this node's keys.
    pub fn strangers(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.swim.key_mismatches(self.now)
    }

    /// The hosts that have lately answered or called without encryption, although the node insists on it.
    pub fn keyless_peers(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.swim.keyless_peers(self.now)
    }

    /// The hosts that keep calling with encryption, although the node has no key.
    pub fn encrypted_callers(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.swim.encrypted_callers(self.now)
    }

    /// Figures for operators.
    pub fn stats(&self) -> Stats {
        Stats {
            health_score: self.swim.health_score(),
            intent_queue: self.broadcasts.depth(SerfQueue::Intents),
            event_queue: self.broadcasts.depth(SerfQueue::Events),
            query_queue: self.broadcasts.depth(SerfQueue::Queries),
            encrypted: self.codec.keyring().is_some(),
            coordinate_resets: self.coordinates.resets(),
            ..self.serf.stats()
        }
    }

    /// Metrics since the last [`take_metrics`](Node::take_metrics).
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Returns the metrics since the last call, and resets the tallies. The log of single values stays.
    pub fn take_metrics(&mut self) -> Metrics {
        let taken = self.metrics.tallies();
        self.metrics.reset();
        taken
    }

    /// Switches the log of single values on or off. While it is on, the driver must take the values with
    /// [`drain_values`](Node::drain_values) after every input. Values that find no room are dropped and counted.
    pub fn log_values(&mut self, wanted: bool) {
        self.metrics.set_log(wanted);
    }

    /// Removes the logged values and returns them, in the order in which they were measured. There are none while the
    /// log is off.
    pub fn drain_values(&mut self) -> impl Iterator<Item = (Metric, f64)> + '_ {
        self.metrics.drain()
    }

    /// Lends the parts of the node for work that concerns the membership layer alone.
    fn lend_swim<'a>(&'a mut self, out: &'a mut Outbox) -> (&'a mut Swim, Cx<'a>) {
        let (swim, _, cx) = self.split(self.now, out);
        (swim, cx)
    }

    /// Lends all parts of the node, and ends the rest of the Serf layer.
    fn lend<'a>(&'a mut self, now: Instant, out: &'a mut Outbox) -> (&'a mut Swim, &'a mut Serf, Cx<'a>) {
        self.rest = None;
        self.split(now, out)
    }

    fn split<'a>(&'a mut self, now: Instant, out: &'a mut Outbox) -> (&'a mut Swim, &'a mut Serf, Cx<'a>) {
        let members = (self.swim.table().sum() ^ self.serf.sum()) as u32;
        let cx = Cx {
            now,
            date: self.date,
            rng: &mut self.rng,
            out,
            codec: &mut self.codec,
            broadcasts: &mut self.broadcasts,
            coordinates: &mut self.coordinates,
            view: View { members, ..self.serf.view() },
            metrics: &mut self.metrics,
            notices: &mut self.notices,
            is_plaintext: false,
            expelled: self.expelled.as_deref(),
        };
        (&mut self.swim, &mut self.serf, cx)
    }

    /// Has the node refuse all other hosts, or admit them again. It drops their packets, and answers their streams with an error.
    pub fn set_closed(&mut self, is_closed: bool) {
        self.swim.is_closed = is_closed;
    }

    fn on_datagram(&mut self, from: SocketAddr, bytes: &[u8], out: &mut Outbox) {
        self.metrics.count(Metric::UdpReceived, bytes.len() as f64, self.now);
        if self.swim.refuses(from) {
            return;
        }
        // Once an expelled host cannot read the others, it reports them all as failed.
        if self.expelled.iter().flatten().any(|name| self.serf.is_member(name, from)) {
            return;
        }
        let mut parts = out.parts.take().unwrap_or_default();
        match self.codec.open(bytes, &mut parts) {
            Ok(()) if from != self.swim.own_entry().identity.socket_addr() => {
                self.swim.on_heard(self.now);
                self.readmit(from);
            }
            Ok(()) => {}
            Err(refusal) => {
                out.note(Note::PacketRefused { from, why: refusal.text() });
                if refusal == Refusal::Undecryptable {
                    let (swim, mut cx) = self.lend_swim(out);
                    swim.on_undecryptable(from, &mut cx);
                }
            }
        }
        self.heard_plaintext = parts.is_plaintext;
        for refusal in parts.refused() {
            out.note(Note::PacketRefused { from, why: refusal.text() });
        }
        // A packet holds messages of the Serf layer with the newest first, but events must be delivered in their order.
        // So these messages are handled after those about members, and from the last to the first, as Serf's agent does
        // (gossip.md 4.9, 10.3).
        let of_members = parts.iter().filter(|part| !is_for_serf(part));
        for part in of_members.chain(parts.iter().rev().filter(|part| is_for_serf(part))) {
            self.on_message(from, part, out);
            self.carry_notices(out);
        }
        out.parts = Some(parts);
    }

    #[inline(never)] // inlined into the loop, it would cost every packet time that only some messages need
    fn on_message(&mut self, from: SocketAddr, message: &[u8], out: &mut Outbox) {
        if native::is_for_serf(message) {
            self.metrics.count(Metric::MsgsReceived, message.len() as f64, self.now);
        }
        if let Some(ltime) = native::event_ltime(message) {
            let (swim, mut cx) = self.lend_swim(out);
            swim.on_event_heard(from, ltime, &mut cx);
        }
        if native::is_gossip(message) && self.broadcasts.hear(message) {
            return;
        }
        let is_plaintext = self.heard_plaintext;
        match decode(message) {
            Ok(Message::User(body)) => {
                let (_, serf, cx) = self.lend(self.now, out);
                serf.on_message(Some(from), body, &mut Cx { is_plaintext, ..cx });
            }
            Ok(Message::Serf(message)) => {
                let (_, serf, cx) = self.lend(self.now, out);
                serf.take(Some(from), &message, &mut Cx { is_plaintext, ..cx });
            }
            Ok(decoded) => {
                let (swim, mut cx) = self.lend_swim(out);
                let from = Peer { addr: from, dialect: native::dialect(message) };
                swim.on_message(from, &decoded, &mut cx);
            }
            Err(error) => out.note(Note::MessageMalformed { from, why: error.to_string() }),
        }
    }

    fn on_command(&mut self, id: CommandId, command: Command, out: &mut Outbox) {
        if let Command::ForceLeave { name, .. } = &command {
            let (swim, mut cx) = self.lend_swim(out);
            swim.fail_if_isolated(name, &mut cx);
            self.carry_notices(out);
        }

        let (swim, serf, mut cx) = self.lend(self.now, out);
        serf.on_command(id, command, swim, &mut cx);
        self.carry_notices(out);
    }

    /// Does everything that is due.
    fn on_time(&mut self, out: &mut Outbox) {
        self.due = self.next();
        // Most of the time nothing is due.
        let is_idle = self.rest.is_some_and(|rest| self.now < rest.end);
        if is_idle && self.due.is_none_or(|due| self.now < due) {
            return;
        }
        let (swim, mut cx) = self.lend_swim(out);
        swim.on_tick(&mut cx);
        self.carry_notices(out);
        let (swim, serf, mut cx) = self.lend(self.now, out);
        serf.on_tick(swim, &mut cx);
        self.rest = serf.rest();
        self.carry_notices(out);
        self.due = self.next();
    }

    /// Time of the next deadline.
    fn next(&self) -> Option<Instant> {
        if !self.notices.is_empty() {
            return Some(self.now);
        }
        let serf = self.rest.map_or_else(|| self.serf.deadline(), |rest| rest.deadline);
        earlier(self.swim.deadline(self.now, &self.broadcasts), serf)
    }

    /// Carries the notices of the membership layer to the Serf layer, and then the notices that this causes.
    fn carry_notices(&mut self, out: &mut Outbox) {
        // There are nearly always no notices.
        if !self.notices.is_empty() || self.broadcasts.has_finished() {
            self.carry_all_notices(out);
        }
    }

    #[cold]
    fn carry_all_notices(&mut self, out: &mut Outbox) {
        loop {
            let mut notices = std::mem::take(&mut self.notices);
            for notice in notices.drain(..) {
                let (swim, serf, mut cx) = self.lend(self.now, out);
                match notice {
                    Notice::StateWanted { stream, extent } => {
                        let mut user_state = Vec::new();
                        serf.encode_state(&extent, cx.now, &mut user_state);
                        serf.note_sent_state(&user_state);
                        swim.send_state(stream, &user_state, &mut cx);
                    }
                    notice => serf.on_notice(notice, swim, &mut cx),
                }
            }
            // The memory for one packet's notices is kept. The memory for the thousands of notices of a whole state is
            // freed.
            if self.notices.is_empty() && notices.capacity() <= NOTICES_KEPT {
                self.notices = notices;
            }
            while let Some(token) = self.broadcasts.pop_finished() {
                let (swim, serf, mut cx) = self.lend(self.now, out);
                serf.on_broadcast_finished(token, swim, &mut cx);
            }
            if self.notices.is_empty() {
                return;
            }
        }
    }
}

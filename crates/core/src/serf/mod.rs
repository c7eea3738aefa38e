//! The Serf layer: intents of members, custom events and queries (gossip.md 13).
//!
//! This layer gets messages from gossip, notices from the membership layer, and commands from the operator. It produces
//! broadcasts, direct messages, and events for the application. This file holds the state and dispatches; each noun has
//! a file of its own. The invariant: no function waits. Whatever takes time is in the state, with a deadline.

mod absence;
mod address_index;
mod clock;
mod coalesce;
mod commands;
mod conflict;
mod departed;
mod departure;
mod entry;
mod events;
mod exchange;
mod failure_reports;
mod fetching;
mod filters;
mod incoming_queries;
mod intents;
mod internal;
mod join_guard;
mod join_time;
mod joining;
mod key_guard;
mod key_handover;
mod key_order;
mod keys;
mod lazy_push;
mod leaving;
mod member_changes;
mod members;
mod missed_absences;
mod missed_leaves;
mod outgoing_queries;
mod presence;
mod query_targets;
mod reaping;
mod rejoining;
mod restart_probe;
mod restored_members;
mod ring;
mod rotation;
mod sequence;
mod settings;
mod snapshot_writer;
mod sweep;
#[cfg(test)]
mod tests;

use self::conflict::Tenure;
pub(crate) use self::join_guard::Answers;
use crate::Stats;
use crate::broadcast::{Encoded, SerfQueue, Token};
use crate::config::Config;
use crate::cx::Cx;
use crate::io::Outbox;
use crate::member::{Member, MemberEventKind, Status};
use crate::metric::Metric;
use crate::note::Note;
use crate::snapshot::{Restored, Snapshot};
use crate::swim::{Notice, Purpose, Swim, USER_KIND};
use crate::text::Text;
use crate::time::{Duration, Instant, earlier};
use crate::timers::Timers;
use crate::wire::message::{Message, SerfMessage, View};
use crate::wire::serf::decode_serf;
use absence::Absences;
use coalesce::Delivery;
use conflict::Rival;
use departure::Departure;
use events::{Events, Waiting};
use failure_reports::FailureReporter;
use fetching::Fetching;
use incoming_queries::IncomingQueries;
use join_time::JoinTime;
use joining::Joining;
pub(crate) use key_guard::key_refusal;
use key_handover::Newcomers;
use key_order::AppliedChanges;
use keys::UnsavedKeyrings;
use lazy_push::Mentions;
use leaving::Leaving;
use members::MemberSnapshot;
pub(crate) use members::Members;
use missed_absences::MissedAbsences;
use missed_leaves::MissedLeaves;
use outgoing_queries::OutgoingQueries;
use presence::Source;
use reaping::Pruning;
use rejoining::Rejoining;
use rotation::Rotation;
use sequence::Sequence;
use settings::Settings;
use snapshot_writer::SnapshotWriter;
use std::collections::VecDeque;
use std::net::SocketAddr;
use sweep::Sweep;

/// Time between two checks of a long queue (gossip.md 13.18).
const QUEUE_CHECK: Duration = Duration::from_secs(30);

/// Depth from which a queue counts as long (gossip.md 13.18).
const QUEUE_WARNING: usize = 128;

/// Deadlines of this layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    /// The time of this node's query with this Lamport time is over.
    Query(u64),
    /// A broadcast took too long.
    Broadcast(Token),
    /// Other nodes have had the time to hear that this node leaves.
    Left,
    /// The next pings to the members that have not confirmed this node's leave.
    LeaveCheck,
    /// The first of the postponed prunes.
    Prune,
    /// A check of the members that announced a leave, and could otherwise stay in that state forever.
    Leaving,
    /// A mentioned event should have arrived.
    Mention,
    /// An attempt to reach a failed member.
    Reconnect,
    /// An attempt to reach the nodes of the snapshot.
    Rejoin,
    /// The application no longer waits for them.
    GiveUp,
    /// A check of the queues.
    QueueCheck,
    /// A check whether the other node with this node's name is still there.
    NameCheck,
    /// The key operation that has waited longest.
    Rotation,
    /// The next step for a member that is expected back.
    Absence,
    /// Absences of members that have just gone should have arrived.
    MissedAbsences,
    /// The next comparison with a member that may know that a failed one has left.
    MissedLeaves,
    /// The next members that are told of this node's absence.
    Departure,
    /// The next probes of the members that are still awaited.
    Sweep,
    /// The next comparison with a member that may know more about them.
    Inquiry,
}

/// A time in which this layer has nothing to do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rest {
    /// Time of the next deadline.
    pub(crate) deadline: Option<Instant>,
    /// End of this time: the next deadline, or the time from which an input is also used to measure the queues.
    pub(crate) end: Instant,
}

/// Members, events and queries of one node.
#[derive(Debug)]
pub(crate) struct Serf {
    settings: Settings,
    started: Instant,
    /// This node as it was configured, with its present tags.
    home: Member,
    members: Members,
    events: Events,
    /// Events of this node that wait for room in the gossip queue.
    queued_events: VecDeque<Waiting>,
    fetching: Fetching,
    mentions: Mentions,
    incoming_queries: IncomingQueries,
    outgoing_queries: OutgoingQueries,
    rotation: Rotation,
    key_changes: AppliedChanges,
    unsaved_keyrings: UnsavedKeyrings,
    join_time: JoinTime,
    joining: Joining,
    /// Nodes that have answered at the addresses that were joined, and nodes of other clusters that were logged.
    answered: Answers,
    foreign_nodes: Answers,
    leaving: Leaving,
    absences: Absences,
    missed_absences: MissedAbsences,
    missed_leaves: MissedLeaves,
    /// The absence that this node has announced.
    departure: Option<Departure>,
    pruning: Pruning,
    sequence: Sequence,
    delivery: Delivery,
    snapshot: SnapshotWriter,
    rejoining: Rejoining,
    sweep: Sweep,
    failure_reporter: FailureReporter,
    /// Contents of the snapshot until the first input, with notes that are reported before everything else.
    past: Option<Box<Restored>>,
    timers: Timers<Due>,
    /// The other node with this node's name, while the conflict is undecided.
    rival: Rival,
    tenure: Tenure,
    /// Time of the last measurement of the queues.
    queues_measured: Instant,
    /// Memory for encoding messages.
    encoded: Encoded,
    /// Memory for encoding answers; empty between uses.
    scratch: Vec<u8>,
}

impl Serf {
    /// A node that knows no members. The membership layer's first notice makes the node itself a member.
    pub(crate) fn new(config: &Config, snapshot: Snapshot, now: Instant) -> Serf {
        let (join_time, writer) =
            (JoinTime::new(config, &snapshot), SnapshotWriter::new(config, &snapshot, now));
        let Snapshot { restored, delivered, .. } = snapshot;
        let home_addr = SocketAddr::new(config.addr.ip(), config.port);
        let mut serf = Serf {
            settings: Settings::new(config),
            started: now,
            home: Member {
                name: config.name.clone(),
                addr: config.addr,
                port: config.port,
                tags: config.tags.clone(),
                status: Status::Alive,
                versions: config.versions(),
            },
            members: Members::new(),
            events: Events::new(),
            queued_events: VecDeque::new(),
            fetching: Fetching::default(),
            mentions: Mentions::default(),
            incoming_queries: IncomingQueries::new(),
            outgoing_queries: OutgoingQueries::new(),
            rotation: Rotation::default(),
            key_changes: AppliedChanges::default(),
            unsaved_keyrings: UnsavedKeyrings::default(),
            join_time,
            joining: Joining::new(),
            answered: restored.answered[..].into(),
            foreign_nodes: Answers::default(),
            tenure: Tenure::default(),
            leaving: Leaving::new(),
            absences: Absences::default(),
            missed_absences: MissedAbsences::default(),
            missed_leaves: MissedLeaves::default(),
            departure: None,
            pruning: Pruning::new(),
            sequence: Sequence::default(),
            delivery: Delivery::new(config.coalesce),
            snapshot: writer,
            rejoining: Rejoining::new(&restored, &config.name, home_addr),
            sweep: Sweep::default(),
            failure_reporter: FailureReporter::default(),
            past: None,
            timers: Timers::new(),
            rival: Rival::default(),
            queues_measured: now,
            encoded: Encoded::default(),
            scratch: Vec::new(),
        };
        let clocks = [
            serf.members.clock.follow(restored.clock),
            serf.events.resume_after(delivered),
            serf.incoming_queries.resume_after(restored.query_clock),
        ];
        if restored.event_clock > 0 {
            serf.sequence.skip_to(serf.events.clock.time());
        }
        let mut past = restored;
        past.oddities.extend(clocks.into_iter().filter_map(Result::err));
        serf.past = Some(Box::new(past));
        if serf.rejoining.is_wanted() {
            serf.timers.set(Due::Rejoin, now);
        }
        serf
    }

    /// Handles a user message, which came in a datagram of `from` or on a stream.
    pub(crate) fn on_message(&mut self, from: Option<SocketAddr>, body: &[u8], cx: &mut Cx<'_>) {
        // Empty messages are legal and mean nothing (gossip.md 13.1).
        if body.is_empty() {
            return;
        }
        cx.count(Metric::MsgsReceived, body.len() as f64);
        match decode_serf(body) {
            Ok(message) => self.take(from, &message, cx),
            Err(error) => {
                let from = from.map_or_else(|| "a stream".to_owned(), |from| from.to_string());
                cx.note(Note::SerfMalformed { why: format!("{error} (from {from})") });
            }
        }
    }

    /// Handles a message of another node, which came in a datagram or on a stream.
    pub(crate) fn take(&mut self, from: Option<SocketAddr>, message: &SerfMessage<'_>, cx: &mut Cx<'_>) {
        match message {
            SerfMessage::Leave(intent) => self.on_leave_intent(intent, Source::Message, cx),
            SerfMessage::Join(intent) => self.on_join_intent(intent, Source::Message, cx),
            SerfMessage::UserEvent(event) if self.ignores_gossiped_events() => {
                cx.note(Note::EventBeforeJoin { name: event.name.into(), ltime: event.ltime });
            }
            SerfMessage::UserEvent(event) => self.on_user_event(event, Source::Message, cx),
            SerfMessage::Query(query) => self.on_query(query, cx),
            SerfMessage::Response(response) => self.on_response(response, cx),
            SerfMessage::Relay(relay) => self.on_relay(relay, cx),
            SerfMessage::Offer(offer) => {
                // A node with a stream would send the event itself, so an offer on a stream makes no sense.
                if let Some(from) = from.filter(|_| !self.ignores_gossiped_events()) {
                    self.on_offer(*offer, from, cx);
                }
            }
            SerfMessage::Mention(offer) => {
                if let Some(from) = from.filter(|_| !self.ignores_gossiped_events()) {
                    self.on_mention(*offer, from, cx);
                }
            }
            SerfMessage::Fetch(fetch) => self.on_fetch(fetch, cx),
            SerfMessage::Absent(absent) => {
                if let Some(from) = from {
                    self.on_absent(absent, from, cx);
                }
            }
            SerfMessage::Noted(noted) => self.on_noted(noted, cx),
            SerfMessage::PushPull(_) => {
                cx.note(Note::SerfMalformed { why: "state received outside a push/pull".to_owned() });
            }
        }
    }

    /// Handles a notice of the membership layer.
    pub(crate) fn on_notice(&mut self, notice: Notice, swim: &mut Swim, cx: &mut Cx<'_>) {
        match notice {
            Notice::Joined(node) => {
                if self.failure_reporter.was_partitioned(cx.now) {
                    self.doubt_failures(cx.now);
                }
                self.failure_reporter.on_contact(cx.now);
                swim.forget_key_mismatch(swim.table().get(node).identity.socket_addr().ip());
                self.on_joined(&swim.table().get(node).identity, cx);
            }
            Notice::Gone(node) => {
                let lost = swim.table().get(node);
                self.check_for_partition(lost.state, swim, cx.now);
                self.check_for_missed_leave(lost.identity.name(), lost.state, cx.now);
                self.on_lost(&lost.identity, cx);
                self.end_waits_if_alone(swim, cx);
            }
            Notice::Updated(node) => self.on_updated(&swim.table().get(node).identity, cx),
            Notice::Conflict { node, addr, port, asked } => {
                self.on_conflict(&node, SocketAddr::new(addr.ip(), port), asked, swim, cx);
            }
            Notice::ClaimantSilent { at } => self.on_claimant_silent(at, cx),
            Notice::RemoteState { state, join } => {
                let was_back = self.has_returned();
                self.merge_state(&state, join, cx);
                self.catch_up(cx.now);
                self.sweep_after_contact(swim, cx);
                if self.has_returned() && !was_back {
                    swim.renew(cx);
                }
            }
            Notice::Peeked { purpose, to, nodes } => self.on_peeked((to, purpose), &nodes, swim, cx),
            Notice::OldKey { key, to } => self.hand_on_key(Newcomers { old: key, at: to }, swim, cx),
            Notice::Knocked { node, result } => self.on_restart_probed(&node, &result, swim, cx),
            Notice::Swept { node, result } => self.on_swept(&node, &result, swim, cx),
            Notice::ViewConfirmed => self.on_view_confirmed(swim, cx),
            Notice::User { body, is_plaintext } => {
                cx.is_plaintext = is_plaintext;
                self.on_message(None, &body, cx);
            }
            Notice::ExchangeDone { purpose: Purpose::Join(number), to, result } => {
                self.on_join_exchange(number, to, result, cx);
            }
            // A failed member that answers is reported by another notice. One that does not answer is tried again
            // later.
            Notice::ExchangeDone { purpose: Purpose::Reconnect, to, result } => {
                if let Err(why) = result {
                    cx.note(Note::RejoinRefused { addr: to, why });
                }
            }
            Notice::ExchangeDone { purpose: Purpose::Rejoin, to, result } => {
                self.on_rejoin_exchange(to, result, swim, cx);
            }
            Notice::StateWanted { .. } => unreachable!("the node answers it with encode_state"),
        }
    }

    /// Does everything that is due.
    pub(crate) fn on_tick(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        while let Some(due) = self.timers.pop_due(cx.now) {
            match due {
                Due::Query(ltime) => self.on_query_over(ltime, cx),
                Due::Broadcast(token) => self.on_broadcast_timeout(token, swim, cx),
                Due::Left => self.on_left(cx),
                Due::LeaveCheck => self.on_leave_check_due(swim, cx),
                Due::Prune => self.on_prune_due(cx),
                Due::Leaving => self.remind_leavers(cx),
                Due::Mention => self.on_mention_due(cx),
                Due::Reconnect => self.reconnect(swim, cx),
                Due::Rejoin => self.rejoin(swim, cx),
                Due::QueueCheck => self.check_queues(cx),
                Due::NameCheck => self.check_name(swim, cx),
                Due::Rotation => self.rotate_on(swim, cx),
                Due::Absence => self.on_absence_due(swim, cx),
                Due::MissedAbsences => self.on_missed_absences_due(cx),
                Due::MissedLeaves => self.on_missed_leaves_due(swim, cx),
                Due::GiveUp => self.give_up_all(cx),
                Due::Sweep => self.on_sweep_due(swim, cx),
                Due::Inquiry => self.on_inquiry_due(swim, cx),
                Due::Departure => self.on_departure_due(cx),
            }
        }
        if self.reap_at().is_some_and(|at| at <= cx.now) {
            self.reap(cx);
        }
        self.fire_waiting(swim, cx);
        if self.sequence.deadline().is_some_and(|at| at <= cx.now) {
            self.deliver_ready(cx);
        }
        // Missing events can be had only while they are among the last that the others remember.
        cx.broadcasts.is_throttled = self.sequence.has_gap()
            || (cx.broadcasts.depth(SerfQueue::Events) > 0 && self.absences.expects_restart());
        self.delivery.on_tick(&self.members, cx.now, cx.out);
        self.record_delivered(cx.now);
        self.snapshot.on_member_time(self.members.clock.time(), cx.now);
        self.snapshot.on_tick(cx.now, cx.out);
        self.measure_queues(cx);
    }

    /// Replaces the member table with these members, as if other nodes had reported them.
    pub(crate) fn meet(&mut self, members: &Members) {
        self.members = members.clone();
        self.join_time.end();
    }

    /// Drops the events that are held for merging, as if they had been reported to the application.
    pub(crate) fn settle(&mut self) {
        self.sequence = Sequence::default();
        self.delivery.flush(&self.members, &mut Outbox::new());
    }

    pub(crate) fn held_members(&self) -> impl Iterator<Item = &[u8]> {
        self.delivery.held_members()
    }

    pub(crate) fn holds_member_events(&self) -> bool {
        self.delivery.holds_members()
    }

    pub(crate) fn collect_unmerged(&mut self, own: &[u8]) {
        self.delivery.collect_unmerged(self.members.seen(own));
        self.members.collect_changed();
    }

    pub(crate) fn take_changed_member(&mut self) -> Option<(Text, Option<Member>)> {
        self.members.take_changed().map(|(name, before)| (name, before.map(|before| before.member())))
    }

    pub(crate) fn has_unmerged(&self) -> bool {
        self.delivery.has_unmerged()
    }

    pub(crate) fn take_unmerged(&mut self) -> Vec<(MemberEventKind, Member)> {
        self.delivery.take_unmerged()
    }

    /// Fingerprint of what is known about live members.
    pub(crate) fn sum(&self) -> u64 {
        self.members.sum()
    }

    /// Summary of the recent events that this node knows.
    pub(crate) fn view(&mut self) -> View {
        self.events.view()
    }

    /// Time of the next deadline.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let held = earlier(self.delivery.deadline(), self.snapshot.deadline());
        let waiting = earlier(self.sequence.deadline(), self.timers.next());
        earlier(held, earlier(waiting, self.reap_at()))
    }

    /// The time in which this layer has nothing to do, if it gets no input. `None` if events wait for room.
    pub(crate) fn rest(&self) -> Option<Rest> {
        let deadline = self.deadline();
        let measured = self.queues_measured + QUEUE_CHECK;
        let end = deadline.map_or(measured, |deadline| deadline.min(measured));
        self.queued_events.is_empty().then_some(Rest { deadline, end })
    }

    /// All members, sorted by name.
    pub(crate) fn members(&self) -> impl Iterator<Item = Member> + '_ {
        self.members.entries().map(|(identity, entry)| identity.member(entry.status))
    }

    /// The member with this name.
    pub(crate) fn member(&self, name: &[u8]) -> Option<Member> {
        self.members.get(name).map(|(identity, status)| identity.member(status))
    }

    /// Members with this tag, sorted by name. Tags are decoded only where the name of the tag is found.
    pub(crate) fn tagged<'a>(&'a self, tag: &'a [u8]) -> impl Iterator<Item = Member> + 'a {
        let has = move |meta: &[u8]| meta.windows(tag.len().max(1)).any(|part| part == tag);
        let likely = self.members.entries().filter(move |(identity, _)| has(identity.meta()));
        let members = likely.map(|(identity, entry)| identity.member(entry.status));
        members.filter(move |member| member.tags.contains_key(tag))
    }

    /// Number of changes of the member table.
    pub(crate) fn changes(&self) -> u64 {
        self.members.changes()
    }

    /// All members without their tags, sorted by name.
    pub(crate) fn identities(&self) -> impl Iterator<Item = (&crate::identity::Identity, Status)> {
        self.members.entries().map(|(identity, entry)| (identity, entry.status))
    }

    pub(crate) fn failed_identities(&self) -> impl Iterator<Item = &crate::identity::Identity> {
        self.members.failed()
    }

    /// The member with this name, without its tags.
    pub(crate) fn identity(&self, name: &[u8]) -> Option<(&crate::identity::Identity, Status)> {
        self.members.get(name)
    }

    /// The members at this gossip address, without their tags.
    pub(crate) fn identities_at(
        &self,
        addr: std::net::SocketAddr,
    ) -> Vec<(&crate::identity::Identity, Status)> {
        self.members.at(&[addr].into_iter().collect())
    }

    /// The versions that this node announces.
    pub(crate) fn versions(&self) -> crate::member::Versions {
        self.home.versions
    }

    /// Replaces the versions of the configuration, before the start.
    pub(crate) fn set_versions(&mut self, versions: crate::member::Versions) {
        self.home.versions = versions;
    }

    /// This node as a member.
    pub(crate) fn local_member(&self) -> Member {
        let known = self.members.get(&self.home.name);
        known.map_or_else(|| self.home.clone(), |(identity, status)| identity.member(status))
    }

    /// The figures that this layer knows.
    pub(crate) fn stats(&self) -> Stats {
        Stats {
            members: self.members.len(),
            failed: self.members.failed().len(),
            left: self.members.left_count(),
            member_time: self.members.clock.time(),
            event_time: self.events.clock.time(),
            query_time: self.incoming_queries.clock.time(),
            ..Stats::default()
        }
    }

    /// Reports a change of one member to the application. `before` is the member before the change.
    fn report(
        &mut self,
        kind: MemberEventKind,
        before: MemberSnapshot,
        seen: &MemberSnapshot,
        cx: &mut Cx<'_>,
    ) {
        self.snapshot.on_member(kind, &seen.identity, cx);
        self.delivery.deliver_member(kind, before, seen, cx);
    }

    /// Queues a message for gossip. A message that fits into no packet would stay in the queue forever, so it is left
    /// to the full exchanges, and its token never finishes.
    fn spread(&mut self, queue: SerfQueue, message: SerfMessage<'_>, token: Option<Token>, cx: &mut Cx<'_>) {
        self.encoded.set(&Message::Serf(message));
        self.broadcast_encoded(queue, token, cx);
    }

    /// Queues the message that `encoded` already holds.
    fn broadcast_encoded(&mut self, queue: SerfQueue, token: Option<Token>, cx: &mut Cx<'_>) {
        let length = self.encoded.len() - USER_KIND;
        if length > self.settings.gossip_room {
            return cx.note(Note::TooLongToGossip { queue: queue.name(), length });
        }
        cx.broadcasts.push_serf(queue, &self.encoded, token);
        if cx.broadcasts.depth(queue) >= QUEUE_WARNING && !self.timers.contains(Due::QueueCheck) {
            self.timers.set(Due::QueueCheck, cx.now + QUEUE_CHECK);
        }
    }

    /// Encodes a message into reused memory. The caller must put the memory back into `scratch`.
    fn encode(&mut self, message: &SerfMessage<'_>) -> Vec<u8> {
        let mut bytes = std::mem::take(&mut self.scratch);
        bytes.clear();
        crate::wire::serf::encode_serf(message, &mut bytes);
        bytes
    }

    /// Measures the depths of the queues, if the last measurement is old enough. No node wakes up for this.
    fn measure_queues(&mut self, cx: &mut Cx<'_>) {
        if cx.now.since(self.queues_measured) < QUEUE_CHECK {
            return;
        }
        self.queues_measured = cx.now;
        for (queue, metric) in [
            (SerfQueue::Intents, Metric::QueueIntent),
            (SerfQueue::Events, Metric::QueueEvent),
            (SerfQueue::Queries, Metric::QueueQuery),
        ] {
            cx.count(metric, cx.broadcasts.depth(queue) as f64);
        }
    }

    /// Reports long queues and dropped messages. A flood does not make this happen more often.
    fn check_queues(&mut self, cx: &mut Cx<'_>) {
        for queue in SerfQueue::ALL {
            let dropped = cx.broadcasts.take_dropped(queue);
            if dropped > 0 {
                cx.note(Note::QueueFull { queue: queue.name(), dropped });
            }
            let depth = cx.broadcasts.depth(queue);
            if depth >= QUEUE_WARNING {
                cx.note(Note::QueueDepth { queue: queue.name(), depth });
                self.timers.set(Due::QueueCheck, cx.now + QUEUE_CHECK);
            }
        }
    }
}

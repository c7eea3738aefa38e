//! An agent's link to the store: it keeps the newest voter list and its own replica ID, and carries the replica's messages.
//!
//! It decides nothing about voters. `supervisor` runs the replica, `commands` serves operators, and `keys` clients. An idle host
//! without a replica has no timer. Invariant: the link reports an ID or confirms a list only once that is on its disk.

mod commands;
mod departure;
mod divergence;
mod founding;
mod inventory;
mod keys;
mod leadership;
mod margin;
mod parts;
mod supervisor;
mod unowned;

use self::commands::Pending;
pub use self::commands::{Command, Outcome};
use self::departure::Departure;
pub use self::departure::DepartureKind;
pub use self::founding::Recovery;
pub use self::inventory::{Conflict, Inventory, LogCopy};
use self::leadership::LeadershipNews;
use self::margin::MarginWatch;
use self::parts::Parts;
use self::supervisor::Supervisor;
use self::unowned::Unowned;
use super::{
    Body, Envelope, Host, HostChange, HostDetails, HostReport, Leadership, LeaseStatus, ListVersion,
    LogVersion, Open, Poll, ReplicaId, Seat, StaticList, Status, Stored, ToAgent, ToReplica, VoterList,
    are_related, encode, kv,
};
use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Duration, Instant};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

/// Pauses before a voter sends its list to all members, after a start or a change. The last one repeats.
const ANNOUNCEMENTS: [Duration; 3] =
    [Duration::from_millis(50), Duration::from_secs(1), Duration::from_mins(1)];

/// Time for which what a voter has announced counts. Two announcements may be lost.
const ANNOUNCEMENTS_MISSED: Duration = Duration::from_secs(190);

/// Pause after a failed write.
const SAVE_RETRY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Config {
    pub name: Text,
    pub may_vote: bool,
    pub accepts_plaintext: bool,
    /// The store that this host's join token or its configuration names.
    pub token_store: Option<u64>,
    pub static_voters: Vec<Text>,
    pub lease_time: Duration,
}

/// What may change about this host between two inputs.
#[derive(Clone, Copy, Debug)]
pub struct Local {
    pub addr: SocketAddr,
    pub unix_seconds: i64,
    pub is_ephemeral: bool,
    /// Also set while the host is shutting down.
    pub is_drained: bool,
    pub lease_status: LeaseStatus,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "an input is handled at once, and most are messages")]
pub enum Input<'a> {
    Tick,
    Message(Envelope),
    /// This member may have another list, or the first one.
    Meet(&'a [u8]),
    /// This member has joined or restarted.
    Joined(&'a [u8]),
    /// All members, including this one. The link needs them when it [leads](Link::leads).
    Hosts(Vec<Host>),
    /// Those that have changed since, for as long as it leads.
    HostChanges(Vec<HostChange>),
    /// Those that are drained, shutting down, away or gone. It precedes them.
    Maintenance(Vec<Text>),
    /// The replica's directory has a log. It comes first.
    LogFound,
    /// Whether to keep asking the leader for the [margin](Link::margin).
    WatchMargin(bool),
    /// Whether the last [`Action::Save`] has succeeded.
    Saved(bool),
    FromReplica(ToAgent),
    /// The replica's process has ended, with this explanation. Comes once for each start.
    ReplicaExited(&'a str),
    /// A command, with a number that comes back in [`Action::Done`].
    Command(u64, Command),
    /// A request for keys or sessions, with a number that comes back in [`Action::Answered`].
    Request(u64, kv::Request),
    /// Its outcome is no longer needed, but may still come.
    Cancel(u64),
    /// The agent wants to exit, and does so once it [may](Link::may_exit).
    Depart(DepartureKind),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Send {
        to: Text,
        bytes: Vec<u8>,
    },
    /// The same, but it is wasted if it overtakes an earlier one.
    SendInOrder {
        to: Text,
        bytes: Vec<u8>,
    },
    /// Answers that exceed a datagram: several datagrams, or one message for TCP. It is wasted while another copy of these
    /// pages is under way.
    SendAnswers {
        to: Text,
        messages: Vec<Vec<u8>>,
        pages: Vec<(kv::PageId, bool)>,
    },
    /// Send this to all other members.
    Broadcast(Vec<u8>),
    /// Replace the file, atomically and durably.
    Save(Vec<u8>),
    /// [`Link::list`] or [`Link::id`] has changed, and the leases must [adopt](super::adopt) them.
    Changed,
    StartReplica(Open),
    ToReplica(Box<ToReplica>),
    /// Close the replica's pipe.
    StopReplica,
    Done(u64, Outcome),
    Answered(u64, kv::Outcome),
    Note(Note),
}

/// For the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    ReplicaFailed(String),
    SetAside(String),
    /// This member belongs to another store.
    Foreign(Text),
    /// The agent exits although it still votes.
    HandoverTimedOut,
    /// The replica's contents differ from those on this host.
    Diverged(Text),
    Upgraded(LogVersion),
}

#[derive(Debug)]
pub struct Link {
    config: Config,
    rng: Rng,
    run: u64,
    /// What is in force, what is being written, and what is on the disk.
    state: Stored,
    saving: Option<Stored>,
    saved: Stored,
    save_at: Instant,
    /// The file was damaged, so the host has had a store.
    is_damaged: bool,
    supervisor: Supervisor,
    commands: BTreeMap<u64, Pending>,
    client: kv::Client,
    parts: Parts,
    announcement: Announcement,
    leadership: LeadershipNews,
    foreign: Option<Foreign>,
    departure: Option<Departure>,
    margin: MarginWatch,
    unowned: Option<Unowned>,
    /// Messages of this host to itself.
    loopback: VecDeque<Body>,
}

/// The next time that a voter sends its list to all members.
#[derive(Clone, Copy, Debug)]
struct Announcement {
    due: Instant,
    /// The place in [`ANNOUNCEMENTS`] of the pause before it.
    pause: usize,
}

/// A member that belongs to another store.
#[derive(Debug)]
struct Foreign {
    name: Text,
    heard_at: Instant,
}

struct Cx<'a> {
    now: Instant,
    local: &'a Local,
    out: &'a mut Vec<Action>,
}

impl Link {
    /// Starts from the contents of the file, if it exists. One that another node has written counts as missing.
    pub fn new(mut config: Config, seed: [u8; 32], file: Option<&[u8]>, now: Instant) -> Link {
        config.static_voters.sort();
        let decoded = file.and_then(Stored::decode);
        let is_damaged = file.is_some() && decoded.is_none();
        let state = decoded
            .filter(|stored| stored.owner == config.name)
            .unwrap_or_else(|| Stored { owner: config.name.clone(), ..Stored::default() });
        let mut rng = Rng::new(seed);
        let run = rng.u64();
        Link {
            config,
            run,
            client: kv::Client::new(run),
            parts: Parts::new(run),
            rng,
            saved: state.clone(),
            state,
            saving: None,
            save_at: now,
            is_damaged,
            supervisor: Supervisor::default(),
            commands: BTreeMap::new(),
            announcement: Announcement { due: now, pause: 0 },
            leadership: LeadershipNews::default(),
            foreign: None,
            departure: None,
            margin: MarginWatch::default(),
            unowned: None,
            loopback: VecDeque::new(),
        }
    }

    pub fn handle(&mut self, now: Instant, input: Input<'_>, local: &Local, out: &mut Vec<Action>) {
        let cx = &mut Cx { now, local, out };
        match input {
            Input::Tick => {}
            Input::Message(envelope) if envelope.from == self.config.name => {}
            Input::Message(envelope) => self.on_envelope(envelope, cx),
            Input::Joined(_) if self.seat().is_none() => {}
            Input::Meet(name) | Input::Joined(name) => self.send(&name.into(), self.introduction(cx.now), cx),
            Input::Hosts(hosts) => self.send_to_replica(ToReplica::Hosts(hosts), cx),
            Input::HostChanges(changes) => self.send_to_replica(ToReplica::HostChanges(changes), cx),
            Input::Maintenance(names) => self.send_to_replica(ToReplica::Maintenance(names), cx),
            // Only a replica can tell whose log it is. With an ID, one starts anyway.
            Input::LogFound if self.state.id.is_none() => self.supervisor.invite(now),
            Input::LogFound => {}
            Input::WatchMargin(is_wanted) => self.margin.set(is_wanted || self.shuts_down(), now),
            Input::Saved(true) => self.saved = self.saving.take().unwrap_or_else(|| self.saved.clone()),
            Input::Saved(false) => {
                self.saving = None;
                self.save_at = now + SAVE_RETRY;
            }
            Input::FromReplica(message) => self.on_replica_message(message, cx),
            Input::ReplicaExited(why) => self.supervisor.on_exit(why, cx),
            Input::Command(id, command) => self.begin_command(id, command, cx),
            Input::Request(id, request) => self.begin_request(id, request, cx),
            Input::Cancel(id) => self.client.cancel(id),
            Input::Depart(kind) => self.depart(kind, cx),
        }
        self.ask_for_margin(cx);
        self.ask_for_leader(cx);
        loop {
            self.advance_commands(cx);
            self.advance_client(cx);
            let Some(body) = self.loopback.pop_front() else { break };
            self.on_body(self.config.name.clone(), self.version(), body, cx);
        }
        self.supervise(cx);
        self.announce(cx);
        self.advance_departure(cx);
        if self.save_deadline().is_some_and(|due| due <= now) {
            debug_assert!(
                self.saved.version() <= self.state.version(),
                "the list on the disk never goes back"
            );
            cx.out.push(Action::Save(self.state.encode()));
            self.saving = Some(self.state.clone());
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let own = [
            self.save_deadline(),
            self.supervisor_deadline(),
            self.seat().map(|_| self.announcement.due),
            self.exit_deadline(),
            self.margin_deadline(),
            self.unowned_deadline(),
            self.client.deadline(),
        ];
        own.into_iter().flatten().chain(self.commands.values().map(Pending::deadline)).min()
    }

    /// Replaces [`Config::token_store`].
    pub fn expect_store(&mut self, store: Option<u64>) {
        self.config.token_store = store;
    }

    pub fn list(&self) -> Option<&VoterList> {
        self.state.list.as_ref()
    }

    pub fn id(&self) -> Option<ReplicaId> {
        self.state.id
    }

    /// Whether this host may use the static list of its configuration.
    pub fn allows_static_list(&self) -> bool {
        // A host that has lost its file may get an outdated list.
        self.config.token_store.is_none()
            && !self.is_damaged
            && !self.list().is_some_and(VoterList::is_in_force)
    }

    /// Whether this host's replica leads the log.
    pub fn leads(&self) -> bool {
        self.replica().is_some_and(Status::leads)
    }

    /// A member that belongs to another store.
    pub fn foreign(&self, now: Instant) -> Option<&Text> {
        self.foreign
            .as_ref()
            .filter(|foreign| now.since(foreign.heard_at) < ANNOUNCEMENTS_MISSED)
            .map(|foreign| &foreign.name)
    }

    fn version(&self) -> Option<ListVersion> {
        self.state.version()
    }

    fn seat(&self) -> Option<&Seat> {
        self.list()?.seat(self.state.id?)
    }

    fn save_deadline(&self) -> Option<Instant> {
        let is_outdated = self.saved.id != self.state.id
            || self.saved.version() != self.state.version()
            || self.saved.divergence != self.state.divergence;
        (is_outdated && self.saving.is_none()).then_some(self.save_at)
    }

    fn introduction(&self, now: Instant) -> Body {
        let leadership =
            if self.is_listed_as_leader() { self.own_leadership(now) } else { Leadership::Unknown };
        self.list().map_or(Body::Hello, |list| Body::List(list.clone(), leadership))
    }

    fn seal(&self, body: Body) -> Vec<u8> {
        encode(&Envelope { from: self.config.name.clone(), version: self.version(), body })
    }

    fn send(&mut self, to: &Text, body: Body, cx: &mut Cx<'_>) {
        if *to == self.config.name {
            self.loopback.push_back(body);
        } else {
            cx.out.push(Action::Send { to: to.clone(), bytes: self.seal(body) });
        }
    }

    /// Sends a message to every replica, because any of them may lead by now.
    fn send_to_leader(&mut self, body: &Body, cx: &mut Cx<'_>) {
        let seats = self.list().into_iter().flat_map(|list| &list.seats);
        for name in seats.map(|seat| seat.name.clone()).collect::<Vec<_>>() {
            self.send(&name, body.clone(), cx);
        }
    }

    fn on_envelope(&mut self, Envelope { from, version, body }: Envelope, cx: &mut Cx<'_>) {
        let own = self.version();

        let is_list = matches!(body, Body::List(..));
        let is_foreign = version.is_some_and(|theirs| match own {
            Some(own) => own.log.store != theirs.log.store,
            None => self.config.token_store.is_some_and(|store| !are_related(store, theirs.log.store)),
        });
        if is_foreign {
            if self.foreign(cx.now).is_none() {
                cx.out.push(Action::Note(Note::Foreign(from.clone())));
            }
            if is_list && own.is_some() {
                self.send(&from, Body::Hello, cx);
            }
            self.foreign = Some(Foreign { name: from, heard_at: cx.now });
            return;
        }
        self.foreign.take_if(|foreign| foreign.name == from);
        if version < own {
            self.send(&from, self.introduction(cx.now), cx);
        } else if version > own && !is_list {
            self.send(&from, Body::Hello, cx);
        }
        self.on_body(from, version, body, cx);
    }

    fn on_body(&mut self, from: Text, version: Option<ListVersion>, body: Body, cx: &mut Cx<'_>) {
        // Indexes, terms and replica IDs mean something only within one log.
        let shared = version.filter(|theirs| self.version().is_some_and(|own| own.log == theirs.log));
        match (body, shared) {
            (Body::List(list, leadership), _) => {
                let version = list.version;
                self.accept(list, cx);
                self.on_leadership(&from, version, leadership, cx.now);
            }
            (Body::ReportRequest(number), _) => {
                let mut report = self.report(cx);
                // A join token or a log proves that a store has existed, so its host does not consent to an `init`.
                let has_traces = self.config.token_store.is_some() || self.unowned.is_some();
                if version.is_none() && has_traces && !report.is_founding {
                    report.is_founding = true;
                    report.details.consents_to_recovery = true;
                }
                self.send(&from, Body::ReportResponse(number, report), cx);
            }
            // An answer counts only once this host has the list that it refers to.
            (Body::ReportResponse(..) | Body::Response(..), _) if version > self.version() => {}
            (Body::ReportResponse(number, report), _) => self.on_report_response(number, &from, report),
            (Body::Found(run, list), _) if run == self.run => self.begin_founding(list, cx),
            (Body::Hello | Body::Found(..), _) | (_, None) => {}
            (Body::Log(bytes), _) => self.send_to_replica(ToReplica::Packet { from, bytes }, cx),
            (Body::Asks(asks), _) => self.on_asks(from, asks, cx),
            (Body::Part(part), _) => self.on_part(&from, part, cx),
            (Body::Answers(answers), _) => self.client.on_answers(&from, answers, cx.now),
            (Body::Poll(poll), _) => self.on_poll(&from, poll, cx),
            (Body::HostReport(report), _) => self.send_to_replica(ToReplica::HostReport { from, report }, cx),
            (Body::Request(number, request), Some(version)) => {
                self.send_to_replica(ToReplica::Request { from, number, version, request }, cx);
            }
            (Body::Response(number, result), _) if number == self.margin_number() => {
                self.margin.on_answer(result.ok().and_then(|progress| progress.details.margin), cx.now);
            }
            (Body::Response(number, _), _) if number == self.leader_number() => self.on_leader_found(),
            (Body::Response(number, result), _) => self.on_response(number, result, cx),
            (Body::Dismiss(number), _) => self.on_dismiss(&from, number, cx),
        }
    }

    /// Applies a list if it is newer. A crash before it is stored does no harm, because the voter then abstains.
    fn accept(&mut self, list: VoterList, cx: &mut Cx<'_>) {
        match self.version() {
            Some(own) if own.log.store != list.version.log.store || own >= list.version => return,
            Some(_) => {}
            None => self.state.since = cx.local.unix_seconds,
        }
        if Some(list.leader) == self.state.id {
            let due = self.announcement.due.min(cx.now + ANNOUNCEMENTS[0]);
            self.announcement = Announcement { due, pause: 0 };
        }
        let has_other_leader =
            |old: &VoterList| old.version.log != list.version.log || old.leader != list.leader;
        if self.list().is_some_and(has_other_leader) {
            self.client.on_election(cx.now);
        }
        self.state.list = Some(list);
        self.choose_favourite();
        cx.out.push(Action::Changed);
    }

    fn announce(&mut self, cx: &mut Cx<'_>) {
        if let Some(due) = self.news_deadline(cx.now) {
            self.announcement.due = self.announcement.due.min(due);
        }
        if self.announcement.due <= cx.now && self.seat().is_some() {
            self.leadership.on_announced(self.own_leadership(cx.now), cx.now);
            let pause = (self.announcement.pause + 1).min(ANNOUNCEMENTS.len() - 1);
            self.announcement = Announcement { due: cx.now + ANNOUNCEMENTS[pause], pause };
            cx.out.push(Action::Broadcast(self.seal(self.introduction(cx.now))));
        }
    }

    fn is_eligible(&self) -> bool {
        self.config.may_vote && self.departure_kind() != Some(DepartureKind::ForGood)
    }

    fn report(&self, cx: &Cx<'_>) -> HostReport {
        let lease_status = cx.local.lease_status;
        // The leader relies on both after a crash of this host, so they come from the disk.
        let id = self.saved.id.filter(|_| self.saved.id == self.state.id);
        let stored_fingerprint = self.saved.list.as_ref().map(VoterList::fingerprint);
        let has_static_list = self.list().is_none() && !self.config.static_voters.is_empty();
        HostReport {
            run: self.run,
            id,
            stored: self.saved.version(),
            // Until the leases use that list too, they may add grants under the earlier one.
            confirms: stored_fingerprint.filter(|fingerprint| *fingerprint == lease_status.list),
            replica: self.replica().filter(|status| Some(status.id) == id),
            lease_status,
            is_eligible: self.is_eligible(),
            is_ephemeral: cx.local.is_ephemeral,
            yields: cx.local.is_drained || self.departure.is_some(),
            is_founding: self.is_founding(),
            since: self.state.since,
            static_list: has_static_list.then(|| StaticList {
                voters: self.config.static_voters.clone(),
                lease_time: self.config.lease_time,
            }),
            details: HostDetails {
                supports: LogVersion::LATEST,
                has_divergence: self.has_divergence(),
                is_departing: self.departure_kind().is_some_and(|kind| kind != DepartureKind::Restart),
                consents_to_recovery: false,
                token_store: self.config.token_store.filter(|_| self.list().is_none()),
                unowned_log: self.unowned.as_ref().map(|unowned| unowned.log.clone()),
                accepts_plaintext: self.config.accepts_plaintext,
            },
        }
    }

    fn on_poll(&mut self, leader: &Text, poll: Poll, cx: &mut Cx<'_>) {
        if poll.invites && self.is_eligible() {
            self.supervisor.invite(cx.now);
        }
        if let Some(departure) = &mut self.departure {
            departure.on_poll(poll, cx.now);
        }
        self.send(leader, Body::HostReport(self.report(cx)), cx);
    }
}

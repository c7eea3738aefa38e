//! Failover: the leases of this host, and its vote on those of others.
//!
//! [`Leases`] decides. This feature carries its messages directly from agent to agent, stores its fencing tokens, and
//! notifies clients about their leases. A job runs under a guard, which is a separate process and a client of this feature
//! (`villein lock`). `supervisor` starts one for each duty of the configuration, `listing` asks the voters what they know,
//! and `storage` persists what a voter must not forget. `leaders` tells all hosts who leads each duty, and `handover` moves one
//! for an operator. For a duty without a quorum, `elections` takes the place of the leases.
//!
//! Invariant: a lease is released only when its client confirms that nothing runs under it any more. If a client disconnects
//! without doing so, the lease expires.

mod clients;
mod elections;
mod guards;
mod handover;
mod input;
mod launch;
mod leaders;
mod listing;
mod missing_voters;
mod offers;
mod outdated;
mod reasons;
mod report;
mod routes;
mod shared_checks;
mod shutdown;
pub mod standbys;
mod start_watch;
mod storage;
mod summary;
pub mod supervisor;
mod voters;

use self::elections::Elections;
use self::guards::Guards;
pub(crate) use self::guards::Unreachable;
use self::handover::Handovers;
pub(crate) use self::input::{Input, LockRequest};
pub(crate) use self::launch::check_environment;
pub(crate) use self::leaders::MoveCounts;
use self::leaders::{Candidacy, Replica};
pub(crate) use self::listing::Listing;
use self::missing_voters::MissingVoters;
pub(crate) use self::offers::AddressSet;
use self::offers::Offers;
pub(crate) use self::report::{Blocked, Cause, LeaseState, Report};
use self::routes::Routes;
use self::shutdown::Shutdown;
use self::standbys::Standbys;
use self::storage::{Found, News, Storage};
pub(crate) use self::summary::{Summary, is_drained};
use self::supervisor::Supervisor;
pub(crate) use self::voters::stateless_voter_warning;
use crate::cx::Cx;
use crate::cx::broadcast::Broadcast;
use crate::cx::effect::ReplyTo;
use crate::cx::request::{RequestId, Response};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::io::StreamId;
use villein_core::lease::{self, Leases, WantId, set_time_of_day};
use villein_core::member::{CallNews, Member, MemberEventKind};
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::io::{FileContents, FileId};
use villein_model::peer::{KnownLeases, PeerMessage, trailer};
use villein_model::text::escape;
use villein_rpc::response::{Held, LeaseRecord, Parting, Voter};

/// First bytes of a message about leases. Other messages between agents begin with the number of a test, which is random.
pub(crate) const LEASE_MARK: [u8; 8] = [0; 8];

/// Reason why a client must end what it does.
const STOPS: &str = "the local agent is stopping";

/// Leases of this host, and its vote.
#[derive(Debug)]
pub(crate) struct Duties {
    seed: [u8; 32],
    /// `None` until the agent runs and its files have been read, and while there are no voters.
    leases: Option<Leases>,
    /// Whether the voter's files have been asked for.
    has_begun: bool,
    /// Whether the agent runs, but starts no guards for want of voters.
    awaits_voters: bool,
    /// Whether this host was a managed voter in its last run. `None` until the stored list has been read.
    had_seat: Option<bool>,
    /// What the files hold, until the machine starts with it.
    found: Option<Found>,
    /// Time by which the clock of leases, which also runs while the machine sleeps, is ahead of the agent's. `None` until it
    /// is told.
    ahead: Option<Duration>,
    next_want: WantId,
    clients: BTreeMap<WantId, Client>,
    /// Requests from before the file was read.
    early: Vec<LockRequest>,
    storage: Storage,
    supervisor: Supervisor,
    /// What the clients were last told, by the name of the lease.
    states: BTreeMap<Text, LeaseState>,
    /// Voters that have been asked about leases and have not answered, each with the time since then.
    silent_voters: BTreeMap<Text, Instant>,
    /// Requests for the list of leases, by the number of their fan-out.
    listings: BTreeMap<u64, (RequestId, Listing)>,
    /// Whether this host is in service, and so may run duties.
    is_in_service: bool,
    offers: Offers,
    standbys: Standbys,
    missing_voters: MissingVoters,
    guards: Guards,
    broadcast: Broadcast,
    routes: Routes,
    leaders: Replica,
    handovers: Handovers,
    elections: Elections,
    /// Set when the agent is about to end.
    shutdown: Option<Shutdown>,
}

/// Client that wants a lease.
#[derive(Debug)]
struct Client {
    request: RequestId,
    name: Text,
    /// The lease as the client is told it, without the packets that give it back.
    held: Option<Held>,
    /// Why it waits, if the configurations of the hosts do not fit together.
    blocker: Option<Text>,
    /// Set if it is the guard of a duty.
    candidacy: Option<Candidacy>,
    may_hold_duty: bool,
}

impl Duties {
    pub(crate) fn new(seed: [u8; 32]) -> Duties {
        Duties {
            seed,
            leases: None,
            has_begun: false,
            awaits_voters: false,
            had_seat: None,
            found: None,
            ahead: None,
            next_want: 0,
            clients: BTreeMap::new(),
            early: Vec::new(),
            storage: Storage::default(),
            supervisor: Supervisor::default(),
            states: BTreeMap::new(),
            silent_voters: BTreeMap::new(),
            listings: BTreeMap::new(),
            is_in_service: false,
            offers: Offers::default(),
            standbys: Standbys::default(),
            missing_voters: MissingVoters::default(),
            guards: Guards::default(),
            broadcast: Broadcast::default(),
            routes: Routes::default(),
            leaders: Replica::new(seed),
            handovers: Handovers::default(),
            elections: Elections::new(seed),
            shutdown: None,
        }
    }

    pub(crate) fn report(&self) -> Report<'_> {
        Report(self)
    }

    /// Takes up the duties of the configuration after it was read.
    fn reload(&mut self, cx: &mut Cx<'_>) {
        self.supervisor.reload(cx);
        self.standbys.invalidate();
        self.guards.on_reload(cx);
        for name in self.guards.idle() {
            self.supervisor.renew(name, cx);
        }
    }

    fn now(&self, cx: &Cx<'_>) -> Instant {
        cx.clock.now + self.ahead.unwrap_or_default()
    }

    /// Takes note of the other clock. The machine may have slept since the last time.
    fn on_clock(&mut self, ahead: Duration, cx: &mut Cx<'_>) {
        self.ahead = self.ahead.max(Some(ahead));
        self.start(cx);
        self.drive(lease::Input::Tick, cx);
        self.serve_early(cx);
    }

    /// Gives the machine an input and carries out its actions.
    fn drive(&mut self, input: lease::Input<'_>, cx: &mut Cx<'_>) {
        self.drive_with(|leases, now, out| leases.handle(now, input, out), cx);
    }

    fn drive_with(
        &mut self,
        step: impl FnOnce(&mut Leases, Instant, &mut Vec<lease::Action>),
        cx: &mut Cx<'_>,
    ) {
        let (now, ahead) = (self.now(cx), self.ahead.unwrap_or_default());
        let Some(leases) = &mut self.leases else { return };
        let (mut actions, mut saved) = (Vec::new(), Vec::new());
        set_time_of_day(leases, voters::time_of_day(cx));
        step(leases, now, &mut actions);
        let silent = |(voter, since): (&Text, Instant)| {
            (voter.clone(), Instant::from_nanos(since.as_nanos().saturating_sub(ahead.as_nanos() as u64)))
        };
        self.silent_voters = leases.silent().map(silent).collect();
        for action in actions {
            match action {
                lease::Action::Send { to, bytes } => {
                    if let Some(to) = self.routes.for_message(&to, &bytes, cx) {
                        let body = packed(cx.node.name(), &bytes);
                        cx.command(ReplyTo::Nobody, Command::Tell { to, body });
                    }
                }
                lease::Action::Spread(bytes) => {
                    self.broadcast.begin(packed(cx.node.name(), &bytes), outdated::hears_announcements, cx);
                }
                lease::Action::Save(bound) => saved.extend(self.storage.save(bound, cx)),
                lease::Action::SaveTime(time) => saved.extend(self.storage.save_time(time, cx)),
                lease::Action::Event(id, event) => self.on_event(id, event, cx),
            }
        }
        for input in saved {
            self.drive(input, cx);
        }
    }

    fn on_event(&mut self, id: WantId, event: lease::Event, cx: &mut Cx<'_>) {
        self.track_term(id, &event, cx);
        let Some(client) = self.clients.get_mut(&id) else { return };
        client.blocker = match &event {
            lease::Event::Waiting(why @ (lease::Why::OtherList(_) | lease::Why::TwoLists(_))) => {
                Some(reasons::describe(why, &self.silent_voters, cx).into())
            }
            _ => None,
        };
        let record = match event {
            lease::Event::Held { .. } => return self.hold(id, event, cx),
            lease::Event::Waiting(why) => refusal(&why, true, &self.silent_voters, cx),
            lease::Event::Refused(why) => {
                let record = refusal(&why, false, &self.silent_voters, cx);
                notify(&mut self.states, client, record, cx);
                self.remove(id);
                return;
            }
            lease::Event::Stop { .. } if self.guards.stops_at_once(client.request.conn) => {
                let (name, why) =
                    (escape::line(&client.name), reasons::silent_voters(&self.silent_voters, cx));
                return cx.log(Level::Warn, "agent", &format!("the renewal of {name} is overdue: {why}"));
            }
            lease::Event::Stop { .. } => {
                let why = format!("no quorum: {}", reasons::silent_voters(&self.silent_voters, cx));
                let text = format!("giving up {}: {why}", escape::line(&client.name));
                cx.log(Level::Warn, "agent", &text);
                LeaseRecord::End(why.into())
            }
            lease::Event::GiveWay => LeaseRecord::End("preempted by a host with a higher priority".into()),
            lease::Event::Lost => LeaseRecord::End("the lease has expired".into()),
        };
        notify(&mut self.states, client, record, cx);
    }

    /// Has the packet made that gives the lease back. The client is told of the lease with it.
    fn hold(&mut self, id: WantId, event: lease::Event, cx: &mut Cx<'_>) {
        let lease::Event::Held { receipt, place, ballot, stop, until } = event else { return };
        let (Some(leases), Some(client)) = (&mut self.leases, self.clients.get_mut(&id)) else { return };
        if client.held.is_none() {
            let text = format!("acquired {} (lease {})", escape::line(&receipt.name), receipt.number);
            cx.log(Level::Info, "agent", &text);
        }
        let (number, life) = (receipt.number, receipt.life);
        let (stop, until) = (stop.as_nanos(), until.as_nanos());
        client.held = Some(Held { number, life, place, ballot, stop, until, ..Held::default() });
        let body = packed(cx.node.name(), &leases.farewell(&receipt));
        cx.command(ReplyTo::Farewell(id), Command::Seal { body });
    }

    /// Tells the client of its lease.
    fn on_sealed(&mut self, id: WantId, reply: &Reply, cx: &mut Cx<'_>) {
        let (Reply::Sealed(packet), Some(client)) = (reply, self.clients.get(&id)) else { return };
        let Some(held) = &client.held else { return };
        let voters = || cx.voters.all().map(|voter| (voter.clone(), self.routes.to(voter, cx))).collect();
        let hosts = self.election_hosts(id, cx).unwrap_or_else(voters);
        let others = hosts.iter().filter(|(node, _)| **node != *cx.node.name());
        let parting = |to: SocketAddr| Parting { packet: packet.to_vec(), to: to.to_string().into() };
        let farewell = others.filter_map(|(_, to)| *to).map(parting).collect();
        let voter = |(node, to): (Text, Option<SocketAddr>)| Voter {
            node,
            to: to.map_or_default(|to| to.to_string()).into(),
        };
        let voters = hosts.into_iter().map(voter).collect();
        let clock = self.now(cx).as_nanos();
        let (boot, folder) =
            (cx.settings.process_env.boot.as_str().into(), cx.settings.process_env.run_files.clone());
        let held = Held { farewell, voters, clock, boot, folder, ..held.clone() };
        self.guards.on_granted(client.request.conn, cx.clock.now);
        notify(&mut self.states, client, LeaseRecord::Held(held), cx);
    }

    /// Takes note of members that have come or gone. Voters tell them which list they have.
    fn on_members(&mut self, kind: MemberEventKind, members: &[Member], cx: &mut Cx<'_>) {
        self.missing_voters.poll(cx);
        if kind == MemberEventKind::Join {
            self.leaders.greet(members.iter().map(|member| &member.name), cx);
        }
        for member in members {
            match kind {
                MemberEventKind::Join => self.on_joined(&member.name, cx),
                MemberEventKind::Leave | MemberEventKind::Reap => {
                    self.offers.table.forget(&member.name);
                    self.drive(lease::Input::Left(&member.name), cx);
                }
                MemberEventKind::Failed | MemberEventKind::Update => {}
            }
        }
    }

    /// Tells a new agent what it cannot know: that of a new member, or the next one after a restart.
    fn on_joined(&mut self, name: &Text, cx: &mut Cx<'_>) {
        self.drive(lease::Input::Joined(name), cx);
        self.offers.repeat(name, cx);
    }

    /// Takes a message about leases.
    fn on_datagram(&mut self, sender: SocketAddr, words: &[u8], cx: &mut Cx<'_>) {
        match PeerMessage::decode(words) {
            // It would get leases that it cannot read, and keep them from the standbys.
            Some(
                PeerMessage::Lease { from, .. }
                | PeerMessage::Advert { from, .. }
                | PeerMessage::QuorumOffer { from, .. },
            ) if cx.node.is_expelled(from) => {}
            Some(PeerMessage::Advert { from, duty, advert }) => {
                self.on_advert((from, sender), duty, advert, cx);
            }
            Some(PeerMessage::QuorumOffer { from, duty, is_withdrawn }) => {
                self.on_quorum_offer(from, duty, is_withdrawn, cx);
            }
            Some(PeerMessage::Lease { from, message }) => {
                if let Some(lease::Message::Tells(_)) = lease::Message::decode(message) {
                    self.offers.repeat(from, cx);
                }
                if cx.node.member(from).is_none() {
                    self.routes.learn(from, sender);
                }
                if let Some(bytes) = outdated::admitted(from, message, cx) {
                    self.drive(lease::Input::Message { from, bytes: &bytes }, cx);
                }
            }
            Some(PeerMessage::Offers { from, sum, offers }) => self.offers.receive(from, sum, offers, cx),
            Some(PeerMessage::Terms(terms)) => _ = self.leaders.merge(terms, cx),
            Some(PeerMessage::TermsDigest { from, digest }) => self.leaders.on_digest(from, digest, cx),
            _ => {}
        }
    }

    /// Knowledge of this host as a voter; `None` if it is none.
    fn known(&self, cx: &Cx<'_>) -> Option<KnownLeases> {
        listing::own(self.leases.as_ref()?, self.now(cx))
    }

    /// Answers another agent that lists the leases, exchanges terms, or moves a duty.
    fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let CallNews::Heard { body, .. } = news else { return };
        let answer = match PeerMessage::decode(body) {
            Some(PeerMessage::Terms(terms)) => {
                self.leaders.merge(terms, cx);
                PeerMessage::Terms(self.leaders.table.terms().to_vec())
            }
            Some(PeerMessage::Claim { node, duty }) => {
                let answer = PeerMessage::Claimed(self.claim_duty(node, duty, cx));
                let body = trailer::with_reports_start(&answer, self.guards.reports_start(duty));
                return cx.command(ReplyTo::Nobody, Command::Say { call, body });
            }
            Some(PeerMessage::AskStarted(duty)) if self.guards.reports_start(duty) => {
                PeerMessage::Started(self.guards.started(duty))
            }
            // An outdated guard may never report a start, and the caller must not wait for one.
            Some(PeerMessage::AskStarted(_)) => return cx.hang_up(call),
            Some(PeerMessage::ListDuties) => {
                let answer = self.known(cx).map_or(PeerMessage::Leases(None), |known| {
                    PeerMessage::Duties(known, self.offers.known(cx))
                });
                let body = trailer::with_elections(&answer, &self.election_views(cx));
                return cx.command(ReplyTo::Nobody, Command::Say { call, body });
            }
            _ => return cx.hang_up(call),
        };
        cx.send(call, &answer);
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.revoke_locks_on_duties(cx);
        let now = self.now(cx);
        if self.leases.as_ref().is_some_and(|leases| leases.deadline() <= now) {
            self.drive(lease::Input::Tick, cx);
        }
        self.tick_elections(cx);
        self.begin_guards(cx);
        self.supervisor.on_tick(self.is_in_service, cx);
        self.guards.configure(cx);
        if self.missing_voters.deadline().is_some_and(|due| due <= cx.clock.now) {
            self.missing_voters.poll(cx);
        }
        self.poll_shutdown(cx);
        self.broadcast.on_tick(cx);
        self.tick_terms(cx);
        self.offers.table.on_tick(cx);
        self.standbys.on_tick(&self.offers.table, &self.guards, cx);
        self.guards.ping_standbys(&self.states, cx);
        self.send_offers(self.is_in_service, cx);
        self.guards.observe_leaders(&self.leaders.table, cx);
        self.handovers.on_tick(&self.leaders.table, &self.guards, cx);
    }

    /// Time at which something is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let ahead = self.ahead.unwrap_or_default();
        let leases = self.leases.as_ref().map(Leases::deadline).filter(|due| *due != Instant::NEVER);
        let leases = earliest([leases, self.elections.deadline()])
            .map(|due| Instant::from_nanos(due.as_nanos().saturating_sub(ahead.as_nanos() as u64)));
        let own = [
            self.supervisor.deadline(),
            self.missing_voters.deadline(),
            self.broadcast.deadline(),
            self.leaders.deadline(),
            self.handovers.deadline(),
            self.offers.table.deadline(),
            self.standbys.deadline(),
            self.guards.deadline(),
            self.shutdown_deadline(),
        ];
        own.into_iter().chain([leases]).flatten().min()
    }

    /// Handles the end of an operation on a file of this voter.
    fn on_file(&mut self, id: FileId, result: &Result<Option<FileContents>, &str>, cx: &mut Cx<'_>) {
        match self.storage.on_file(id, result, cx) {
            None => {}
            Some(News::Read(found)) => {
                self.found = Some(found);
                self.start(cx);
            }
            Some(News::Saved(input)) => self.drive(input, cx),
        }
    }
}

/// Record about a lease that cannot be had now. `waits` says whether it is still wanted.
fn refusal(why: &lease::Why, waits: bool, silent: &BTreeMap<Text, Instant>, cx: &Cx<'_>) -> LeaseRecord {
    let told = reasons::describe(why, silent, cx).into();
    match (why, waits) {
        (lease::Why::Held(_) | lease::Why::Turn, _) => LeaseRecord::Taken { waits, why: told },
        (_, true) => LeaseRecord::Waiting(told),
        (_, false) => LeaseRecord::Refused(told),
    }
}

fn notify(states: &mut BTreeMap<Text, LeaseState>, client: &Client, record: LeaseRecord, cx: &mut Cx<'_>) {
    let state = match &record {
        LeaseRecord::Held(held) => LeaseState::Held(held.number.into()),
        LeaseRecord::Waiting(why) | LeaseRecord::Refused(why) | LeaseRecord::Taken { why, .. } => {
            LeaseState::Waiting(why.clone())
        }
        LeaseRecord::End(why) | LeaseRecord::Quit(why) => LeaseState::Stopping(Some(why.clone())),
        LeaseRecord::Ended => LeaseState::Stopping(None),
    };
    states.insert(client.name.clone(), state);
    cx.respond(client.request, Response::Lease(record));
}

/// A message about leases from this agent.
fn packed(own: &[u8], message: &[u8]) -> Box<[u8]> {
    datagram(&PeerMessage::Lease { from: own, message })
}

fn datagram(message: &PeerMessage<'_>) -> Box<[u8]> {
    [&LEASE_MARK[..], &message.encode()].concat().into()
}

fn address(member: &Member) -> SocketAddr {
    SocketAddr::new(member.addr.ip(), member.port)
}

#[cfg(test)]
mod tests;

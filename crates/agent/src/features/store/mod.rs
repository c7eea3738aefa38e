//! Managed voters, keys and sessions: this host's part in the replicated log (store.md).
//!
//! [`Link`] decides. This feature gives it its file, its replica's process and the `hosts`. `transport` carries its messages,
//! `feed` those for the replica, `requests` serves operators, `margin` a host that is to go, and `describe` makes their sentences.
//! `keys` serves clients, within their `allowances` and the `reserve`; `audit` logs their changes, `reach` notes their failures, and
//! `decryption` opens their results.
//! `bootstrap` creates the store from the configuration. Others read `cx.voters`.
//!
//! Invariant: until the file is read, the voters are unknown, so a host with a store never votes under `lease_voters`.

mod allowances;
mod audit;
mod bootstrap;
mod channels;
mod decryption;
mod describe;
mod expelled;
mod feed;
mod hosts;
mod kept_logs;
mod keys;
mod mailbox;
mod margin;
mod reach;
mod recovery;
mod requests;
mod reserve;
mod transport;

use self::bootstrap::Bootstrap;
use self::feed::Feed;
use self::hosts::{SentHosts, hosts};
use self::kept_logs::KeptLogs;
use self::keys::Clients;
pub(crate) use self::margin::warning as margin_warning;
pub(crate) use self::reach::Obstacle;
use self::reach::Reach;
use self::requests::Requests;
pub(crate) use self::transport::STORE_MARK;
use self::transport::Transport;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::faults::{FailedFile, Fault};
use crate::cx::ids::FileOwner;
use crate::cx::request::{KvAsk, KvClient, RequestId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use villein_core::backoff::Backoff;
use villein_core::command::Reply;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::note::Level;
use villein_core::rng::Rng;
use villein_core::store::{
    self, Action, Body, Config, DepartureKind, Envelope, Frames, Leadership, LeaseStatus, Link, Local, Note,
    frame,
};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::encryption::Fault as ValueFault;
use villein_model::io::{Conn, Contents, FileContents, FileId, FileOp};
use villein_model::shutdown::{Departure, Ending};
use villein_model::text::escape;
use villein_model::voters::Voters;
use villein_rpc::voters::{ChangeVoters, MarginFor};

/// Times that a host asks for the list even if it has no use for a store.
const STORE_SEARCHES_MIN: u32 = 4;

/// Pause between two requests of a host that looks for its voter list.
const SEARCH_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));

/// Pause before a voter list that could not be read is read again.
const READ_RETRY: Duration = Duration::from_secs(1);

/// Inputs of [`Store`].
pub(crate) enum Input<'a> {
    Start,
    Reload,
    Stop,
    Tick,
    /// The replica's directory has a log.
    LogFound,
    /// The process has started. Voting does not wait for the start join.
    ProcessStarted,
    /// What other features know. It precedes each input that may need it.
    Local {
        lease_status: LeaseStatus,
        is_drained: bool,
    },
    File(&'a Result<Option<FileContents>, &'a str>),
    Message(SocketAddr, Box<Envelope>),
    Call(StreamId, &'a CallNews),
    Calling(SocketAddr, &'a Reply),
    /// The agent at this address uses another list for its leases.
    OtherList(&'a [u8], SocketAddr),
    /// A member has joined or restarted.
    Joined(&'a Text),
    /// Only needed while the store [follows members](Report::follows_members).
    MemberChanged(&'a Text),
    SeedsResolved(&'a [(Text, Vec<SocketAddr>)]),
    ReplicaData(&'a [u8]),
    ReplicaExited(&'a str),
    /// The names in the replica's directory.
    Listed(&'a [String]),
    List(RequestId),
    /// `status` wants an [`Effect::StoreInspected`].
    Inspect,
    Change(RequestId, ChangeVoters),
    Margin(RequestId, MarginFor),
    /// Whether a drain waits until the quorum holds without this host.
    WatchMargin(bool),
    /// Replaces the client's request for keys or sessions.
    Kv(KvClient, Option<Box<KvAsk>>),
    Disconnected(Conn),
    /// An operator has removed this member.
    ForcedOut(Text),
    /// This host was sealed, or its seal has ended.
    SealChanged,
    Depart(Departure),
}

#[derive(Debug)]
pub(crate) struct Store {
    rng: Rng,
    /// `None` until the file is read.
    link: Option<Box<Link>>,
    unreadable: Option<FailedRead>,
    lease_status: LeaseStatus,
    is_drained: bool,
    transport: Transport,
    feed: Feed,
    frames: Frames,
    requests: Requests,
    clients: Clients,
    reach: Reach,
    kept_logs: KeptLogs,
    /// Set while the replica leads.
    hosts: Option<SentHosts>,
    /// The members in maintenance, as the replica knows them.
    maintenance: BTreeSet<Text>,
    /// When a leading replica is asked again to remove the seat of an expelled host.
    unseat_at: Option<Instant>,
    has_log: bool,
    search: Option<Search>,
    /// Number of times that this agent has asked a member for the first list.
    searches: u32,
    bootstrap: Option<Bootstrap>,
    is_departing: bool,
}

/// The link's file cannot be read.
#[derive(Debug)]
struct FailedRead {
    /// [`Instant::NEVER`] while another attempt is under way.
    retry_at: Instant,
    reason: String,
}

/// When a host that lacks its first list asks a member for it, and the pause after that.
#[derive(Clone, Copy, Debug)]
struct Search {
    due: Instant,
    backoff: Backoff,
}

/// State of the store feature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a> {
    pub(crate) link: Option<&'a Link>,
    /// Why the file cannot be read.
    pub(crate) unreadable: Option<&'a str>,
    /// Paths of the logs that were set aside.
    pub(crate) kept_logs: &'a [String],
    /// Why the store that the configuration asks for is not there yet.
    pub(crate) awaited: Option<&'a str>,
    /// Time by which that store should exist.
    pub(crate) due_at: Option<Instant>,
    /// Whether a shutdown waits for a successor.
    pub(crate) delays_exit: bool,
    /// Whether its replica leads, and needs each change of a member.
    pub(crate) follows_members: bool,
    /// The encrypted values that clients have read, and that still do not verify.
    pub(crate) unverified: &'a BTreeMap<Text, ValueFault>,
    reach: &'a Reach,
    hosts: Option<&'a SentHosts>,
}

impl Report<'_> {
    /// Why this host cannot use the store, and since when.
    pub(crate) fn obstacle(self, now: Instant) -> Option<(Obstacle, Instant)> {
        self.reach.obstacle(self.link?, now)
    }

    /// What the store's leader has last said.
    pub(crate) fn leadership(self, now: Instant) -> Leadership {
        self.link.map_or_default(|link| link.leadership(now))
    }

    /// Whether this host knows of no store.
    pub(crate) fn is_absent(self) -> bool {
        self.link.is_some_and(|link| link.list().is_none() && link.allows_static_list())
    }
}

impl Store {
    pub(crate) fn new(seed: [u8; 32]) -> Store {
        Store {
            rng: Rng::new(seed),
            link: None,
            unreadable: None,
            lease_status: LeaseStatus::default(),
            is_drained: false,
            transport: Transport::default(),
            feed: Feed::default(),
            frames: Frames::default(),
            requests: Requests::default(),
            clients: Clients::default(),
            reach: Reach::default(),
            kept_logs: KeptLogs::default(),
            hosts: None,
            maintenance: BTreeSet::new(),
            unseat_at: None,
            has_log: false,
            search: None,
            searches: 0,
            bootstrap: None,
            is_departing: false,
        }
    }

    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start => self.bootstrap = Bootstrap::new(cx),
            Input::Reload => self.on_reload(cx),
            Input::Stop => self.bootstrap = None,
            Input::SeedsResolved(seeds) => self.on_seeds_resolved(seeds, cx),
            Input::Tick => self.on_tick(cx),
            Input::LogFound => self.has_log = true,
            Input::ProcessStarted => self.read(cx),
            Input::Local { lease_status, is_drained } => {
                self.lease_status = lease_status;
                self.is_drained = is_drained;
            }
            Input::File(result) => self.on_file(result, cx),
            // A store needs encryption, and a forged list would end the static one for good.
            Input::Message(..) if cx.node.keyring().is_none() => {}
            Input::Message(_, envelope) if cx.node.is_expelled(&envelope.from) => {}
            Input::Message(from, envelope) => {
                self.transport.learn(&envelope.from, from);
                self.on_message(*envelope, cx);
            }
            Input::Call(call, news) => {
                let envelope = self.transport.channels.on_call(call, news, cx);
                if let Some(envelope) = envelope.filter(|envelope| !cx.node.is_expelled(&envelope.from)) {
                    self.on_message(envelope, cx);
                }
            }
            Input::Calling(to, reply) => self.transport.channels.on_calling(to, reply),
            Input::OtherList(name, from) => {
                self.transport.learn(&name.into(), from);
                self.drive(store::Input::Meet(name), cx);
            }
            Input::Joined(name) => self.drive(store::Input::Joined(name), cx),
            Input::MemberChanged(name) => self.on_member_changed(name),
            Input::ReplicaData(bytes) => self.on_replica_data(bytes, cx),
            Input::ReplicaExited(why) => {
                self.drive(store::Input::ReplicaExited(&escape::line(why.as_bytes())), cx);
            }
            Input::Listed(names) => self.kept_logs.on_listed(names, cx),
            Input::List(client) => self.list(client, cx),
            Input::Inspect => self.inspect(cx),
            Input::Change(client, change) => self.change(client, change, cx),
            Input::Margin(client, wanted) => self.ask_margin(client, &wanted, cx),
            Input::WatchMargin(is_wanted) => self.drive(store::Input::WatchMargin(is_wanted), cx),
            Input::Kv(client, request) => self.ask(client, request.map(|request| *request), cx),
            Input::Disconnected(conn) => self.on_disconnected(conn, cx),
            Input::ForcedOut(name) => self.evict(name, cx),
            Input::SealChanged => {
                self.hosts = None;
                self.send_hosts(cx);
            }
            Input::Depart(Departure { ending, .. }) => {
                let kind = match ending {
                    Ending::Restart => DepartureKind::Restart,
                    Ending::Shutdown if !is_ephemeral(cx) => DepartureKind::Shutdown,
                    Ending::Shutdown | Ending::Stop => DepartureKind::ForGood,
                };
                self.is_departing = self.link.is_some();
                self.drive(store::Input::Depart(kind), cx);
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        earliest([
            self.link.as_deref().and_then(Link::deadline),
            self.unreadable.as_ref().map(|failed| failed.retry_at).filter(|at| *at != Instant::NEVER),
            self.transport.deadline(),
            self.feed.deadline(),
            self.clients.deadline(),
            self.kept_logs.look_at,
            self.hosts.as_ref().and_then(SentHosts::deadline),
            self.unseat_at,
            self.bootstrap.as_ref().and_then(|bootstrap| bootstrap.look_at),
            self.search.map(|search| search.due),
        ])
    }

    pub(crate) fn report(&self) -> Report<'_> {
        let link = self.link.as_deref();
        Report {
            link,
            unreadable: self.unreadable.as_ref().map(|failed| failed.reason.as_str()),
            kept_logs: &self.kept_logs.paths,
            unverified: &self.clients.decryption.unverified,
            reach: &self.reach,
            hosts: self.hosts.as_ref(),
            awaited: self.bootstrap.as_ref().map(|bootstrap| bootstrap.obstacle.as_str()),
            due_at: self.bootstrap.as_ref().map(|bootstrap| bootstrap.due_at),
            follows_members: self.hosts.is_some(),
            delays_exit: self.is_departing && !link.is_some_and(Link::may_exit),
        }
    }

    fn on_reload(&mut self, cx: &Cx<'_>) {
        self.clients.decryption.restart();
        self.clients.decryption.hurry(cx.clock.now);
        if self.link.as_deref().and_then(Link::list).is_some() {
            self.clients.decryption.read_prefixes(&cx.settings.dynamic.encrypted_prefixes, cx.clock.now);
        }
        self.bootstrap = self.bootstrap.take().or_else(|| Bootstrap::new(cx));
        if let Some(link) = &mut self.link {
            link.expect_store(cx.settings.expected_store());
        }
    }

    fn read(&mut self, cx: &mut Cx<'_>) {
        if file(FileOp::Read, cx).is_none() {
            self.open(None, cx);
        }
    }

    fn open(&mut self, file: Option<&[u8]>, cx: &mut Cx<'_>) {
        let config = Config {
            name: cx.node.name().into(),
            may_vote: cx.settings.may_vote,
            accepts_plaintext: accepts_plaintext(cx),
            token_store: cx.settings.expected_store(),
            static_voters: cx.settings.lease_voters.clone(),
            lease_time: cx.settings.lease_time,
        };
        let link = Link::new(config, self.rng.seed(), file, cx.clock.now);
        publish(&link, cx);
        self.kept_logs.follow(&link, cx);
        self.link = Some(link.into());
        self.reach.on_list(cx.clock.now);
        self.unreadable = None;
        if self.has_log {
            self.drive(store::Input::LogFound, cx);
        }
    }

    fn on_file(&mut self, result: &Result<Option<FileContents>, &str>, cx: &mut Cx<'_>) {
        let why = result.as_ref().err().map(|why| escape::line(why.as_bytes()).into_owned());
        match (why, &self.link) {
            (None, None) => self.open(result.iter().flatten().next().map(|file| &file.0[..]), cx),
            // Starting without the file would give up this voter's identity.
            (Some(why), None) => {
                if self.unreadable.is_none() {
                    cx.log(Level::Err, "agent", &format!("cannot read the voter list, will retry: {why}"));
                }
                self.unreadable = Some(FailedRead { retry_at: cx.clock.now + READ_RETRY, reason: why });
            }
            (None, Some(_)) => {
                cx.faults.on_written(FailedFile::VoterList);
                self.drive(store::Input::Saved(true), cx);
            }
            (Some(why), Some(_)) => {
                if !cx.faults.is_unwritten(FailedFile::VoterList) {
                    cx.log(Level::Warn, "agent", &format!("cannot save the voter list, will retry: {why}"));
                }
                cx.faults.record(Fault::WriteFailed(FailedFile::VoterList, why), cx.clock.now);
                self.drive(store::Input::Saved(false), cx);
            }
        }
    }

    fn on_message(&mut self, mut envelope: Envelope, cx: &mut Cx<'_>) {
        let list = self.link.as_deref().and_then(Link::list);
        if list.is_some_and(|list| list.seats.iter().any(|seat| seat.name == envelope.from)) {
            self.reach.on_heard(cx.clock.now);
        }
        if let Body::Asks(asks) = &mut envelope.body
            && !self.transport.drop_repetitions(&envelope.from, asks, list, cx)
        {
            return;
        }
        self.drive(store::Input::Message(envelope), cx);
    }

    fn on_replica_data(&mut self, bytes: &[u8], cx: &mut Cx<'_>) {
        self.frames.push(bytes);
        while let Some(frame) = self.frames.pop().transpose() {
            let Ok(message) = frame else { return cx.out.stop_replica() };
            self.drive(store::Input::FromReplica(message), cx);
        }
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        if let Some(failed) = self.unreadable.as_mut().filter(|failed| failed.retry_at <= now) {
            failed.retry_at = Instant::NEVER;
            self.read(cx);
        }
        if self.link.as_deref().and_then(Link::deadline).is_some_and(|due| due <= now) {
            self.drive(store::Input::Tick, cx);
        }
        if let Some(link) = &self.link {
            self.kept_logs.follow(link, cx);
        }
        self.resume_reads(cx);
        self.resume_writes(cx);
        self.send_hosts(cx);
        self.unseat_expelled(cx);
        self.advance_bootstrap(cx);
        self.search(cx);
        self.transport.on_tick(cx);
        if let Some(frames) = self.feed.take_due(now) {
            cx.out.write_replica(frames);
        }
    }

    /// Asks members for the first list, for as long as this host needs one. The voters send it only once a minute, and when they
    /// notice a new member. Any other host asks a few times, or its `status` would not know of a store whose voters are all down.
    fn search(&mut self, cx: &mut Cx<'_>) {
        let has_use = self.bootstrap.is_some()
            || cx.settings.lease_voters.is_empty()
                && cx.settings.dynamic.duties_with_quorum().next().is_some();
        let is_new = self.searches < STORE_SEARCHES_MIN && cx.node.keyring().is_some();
        let lacks_list = self
            .link
            .as_ref()
            .is_some_and(|link| link.list().is_none() && (has_use || is_new || !link.allows_static_list()));
        let first = Search { due: cx.clock.now, backoff: SEARCH_BACKOFF };
        self.search = (lacks_list && cx.node.others_live()).then(|| self.search.unwrap_or(first));
        let Some(search) = self.search.as_mut().filter(|search| search.due <= cx.clock.now) else {
            return;
        };
        search.due = cx.clock.now + search.backoff.next_delay();
        self.searches = self.searches.saturating_add(1);

        let mut others = hosts(cx);
        others.retain(|host| host.is_alive && *host.name != *cx.node.name());
        if let Some(host) = others.get(self.rng.below(others.len().max(1))) {
            self.drive(store::Input::Meet(&host.name), cx);
        }
    }

    /// Gives the link an input, and carries out its actions.
    fn drive(&mut self, input: store::Input<'_>, cx: &mut Cx<'_>) {
        let Some(link) = &mut self.link else { return };
        let local = Local {
            addr: cx.settings.advertised(),
            unix_seconds: cx.clock.unix_seconds,
            is_ephemeral: is_ephemeral(cx),
            is_drained: self.is_drained,
            lease_status: self.lease_status,
        };
        let (mut actions, mut answers) = (Vec::new(), Vec::new());
        let (mut is_saved, mut releases) = (false, false);
        link.handle(cx.clock.now, input, &local, &mut actions);
        for action in actions {
            match action {
                Action::Send { to, bytes } => self.transport.send(&to, bytes, false, link.list(), cx),
                Action::SendInOrder { to, bytes } => self.transport.send(&to, bytes, true, link.list(), cx),
                Action::SendAnswers { to, messages, pages } => {
                    self.transport.send_answers(&to, messages, pages, link.list(), cx);
                }
                Action::Answered(number, outcome) => answers.push((number, outcome)),
                Action::Broadcast(bytes) => self.transport.broadcast(&bytes, cx),
                Action::Save(bytes) => is_saved = file(FileOp::Keep(Contents(&bytes)), cx).is_none(),
                Action::Changed => {
                    self.reach.on_list(cx.clock.now);
                    publish(link, cx);
                    self.kept_logs.follow(link, cx);
                }
                Action::StartReplica(open) => {
                    (self.feed, self.frames) = Default::default();
                    self.hosts = None;
                    self.maintenance.clear();
                    cx.out.start_replica(cx.settings.state_file("store").unwrap_or_default());
                    cx.out.write_replica(frame(&open));
                }
                Action::ToReplica(message) => {
                    if let Some(frames) = self.feed.push(&message, cx.clock.now) {
                        cx.out.write_replica(frames);
                    }
                }
                Action::StopReplica => cx.out.stop_replica(),
                Action::Done(number, outcome) => {
                    releases |= self.requests.finish(number, &outcome, link, self.bootstrap.as_mut(), cx);
                }
                Action::Note(note) => {
                    if let Note::SetAside(_) = note {
                        self.kept_logs.on_set_aside(cx.clock.now);
                    }
                    cx.log(Level::Warn, "agent", &describe::note(&note));
                }
            }
        }
        for (number, outcome) in answers {
            self.on_answer(number, outcome, cx);
        }
        if is_saved {
            self.drive(store::Input::Saved(true), cx);
        }
        if releases {
            self.release(cx);
        }
    }
}

fn publish(link: &Link, cx: &mut Cx<'_>) {
    cx.emit(Effect::Voters(Voters::of(link, &cx.settings.lease_voters, cx.settings.lease_time).into()));
}

/// Begins an operation on the link's file; `None` if the agent stores nothing.
fn file(op: FileOp<'_>, cx: &mut Cx<'_>) -> Option<FileId> {
    let path = cx.settings.state_file("voter")?;
    let id = cx.ids.new_file(FileOwner::Store);
    cx.out.file(id, path, op);
    Some(id)
}

fn accepts_plaintext(cx: &Cx<'_>) -> bool {
    cx.node.keyring().is_some() && !cx.settings.requires_encryption()
}

fn is_ephemeral(cx: &Cx<'_>) -> bool {
    cx.settings.dynamic.away_time.is_zero()
}

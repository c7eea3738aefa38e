//! A small blocking client: one connection, with one method per command.
//!
//! Decides which records are kept for the caller, and how long to wait; the [`Session`] tells answers from records.
//! It starts no thread and keeps no cache. Answers that an agent gives at once have a time limit (cli.md 7);
//! answers that depend on the cluster have none.
//!
//! Invariant: after any error but [`RpcError::Refused`] the position in the stream is unknown, so the connection is
//! shut down and every later call returns [`RpcError::Closed`].

mod patience;
mod work;

use crate::dial::{self, ConnectError};
use crate::duties::{MoveDuty, Moved};
use crate::request::{
    Auth, CoordinateOf, Doctor, Ended, Exec, ForceLeave, Handshake, Join, Key, Lock, MemberFilter, Monitor,
    Query, Request, Respond, StatusOf, Stop, Stream, TagChange, UserEvent, VERSION, Why,
};
use crate::response::{
    Account, Duties, Finding, FromReply, Joined, KeyReport, Listing, Located, Member, QueryAnswer,
    QueryRecord, Record, Stats, Status,
};
use crate::session::{Response, Session};
use crate::system::os_words;
use crate::text::Text;
use crate::voters::{ChangeVoters, VotersChanged};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

/// Longest time that one write may take (cli.md 2).
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest time for an answer that an agent gives at once. A busy agent answers within a second, and a stopped one
/// never. An event waits for one round of gossip at most.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Records that are kept while the client waits for another answer: twice what an agent queues for one stream and one
/// monitor together (rpc.md 5.3).
const RECORDS_MAX: usize = 2048;

/// Bytes of one read: enough for a page of members or a burst of log lines.
const READ_BYTES: usize = 16 << 10;

/// Reason why a request has no answer.
#[derive(Debug)]
pub enum RpcError {
    /// The agent refused the request, with this error text. The connection can still be used.
    Refused(Text),
    /// The connection ended, or the received data does not follow the protocol.
    Closed,
    /// The agent did not answer or did not read the request in time.
    TimedOut {
        /// The address as it was given to [`Client::connect`].
        addr: String,
        /// The time limit.
        limit: Duration,
    },
    /// An error of the operating system.
    Io(io::Error),
}

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RpcError::Refused(text) => text.fmt(f),
            RpcError::Closed => f.write_str("client closed"),
            RpcError::TimedOut { addr, limit } => write!(f, "no answer from {addr} within {limit:?}"),
            RpcError::Io(error) => f.write_str(&os_words(error)),
        }
    }
}

impl std::error::Error for RpcError {}

/// Answer to a key command. The report comes even with an error, and names the members that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyAnswer {
    /// Error text, if the command did not succeed on all members.
    pub error: Option<Text>,
    /// Results of the members.
    pub report: KeyReport,
}

/// One connection to an agent.
#[derive(Debug)]
pub struct Client {
    pub(crate) socket: TcpStream,
    addr: String,
    session: Session,
    pub(crate) reply_timeout: Option<Duration>,
    record_timeout: Option<Duration>,
    /// How often the time for an answer begins again, if the agent still serves other connections.
    extensions: u32,
    /// `Seq` of each subscription whose records the caller still wants.
    subscriptions: BTreeSet<u64>,
    /// Records that arrived while the client waited for something else.
    records: VecDeque<(u64, Record)>,
    closed: bool,
}

impl Client {
    /// Connects, performs the handshake, and sends the token if there is one.
    ///
    /// `addr` is `host:port`, `[v6]:port` or `:port` for this machine; the port may be the name of a service.
    pub fn connect(addr: &str, auth: Option<&[u8]>) -> Result<Client, ConnectError> {
        let socket = dial::dial(addr)?;
        Client::start(socket, addr, auth, REPLY_TIMEOUT).map_err(ConnectError::Session)
    }

    fn start(
        socket: TcpStream,
        addr: &str,
        auth: Option<&[u8]>,
        limit: Duration,
    ) -> Result<Client, RpcError> {
        socket.set_write_timeout(Some(WRITE_TIMEOUT)).map_err(RpcError::Io)?;
        // A Unix socket has no such delay, and refuses the option. Without it requests over TCP are only slower.
        let _ = socket.set_nodelay(true);
        let mut client = Client {
            socket,
            addr: addr.to_owned(),
            session: Session::default(),
            reply_timeout: Some(limit),
            extensions: 0,
            record_timeout: None,
            subscriptions: BTreeSet::new(),
            records: VecDeque::new(),
            closed: false,
        };
        client.call::<()>(&Request::Handshake(Handshake { version: VERSION }))?;
        if let Some(token) = auth {
            client.authenticate(token)?;
        }
        Ok(client)
    }

    pub(crate) fn authenticate(&mut self, token: &[u8]) -> Result<(), RpcError> {
        self.call(&Request::Auth(Auth { auth_key: Text::from(token) }))
    }

    /// Converts the client into its socket and session, for a caller that must never block.
    pub fn into_session(self) -> (TcpStream, Session) {
        (self.socket, self.session)
    }

    /// Sets the time limit for answers that an agent gives at once; `None` waits for ever. The default is 30 s.
    pub fn set_reply_timeout(&mut self, limit: Option<Duration>) {
        self.reply_timeout = limit;
    }

    /// Sets the time limit for the next record; `None` waits for ever, which is the default.
    pub fn set_record_timeout(&mut self, limit: Option<Duration>) {
        self.record_timeout = limit;
    }

    /// All members, including those that left or failed and are not forgotten yet.
    pub fn members(&mut self) -> Result<Vec<Member>, RpcError> {
        self.call(&Request::Members)
    }

    /// Members that match the filter, and whether the agent can know all members.
    pub fn members_filtered(&mut self, filter: MemberFilter) -> Result<Listing, RpcError> {
        self.call(&Request::MembersFiltered(filter))
    }

    /// Makes the agent contact other agents. Returns how many of them answered.
    pub fn join(&mut self, join: Join) -> Result<i32, RpcError> {
        self.call_within(&Request::Join(join), None).map(|joined: Joined| joined.num)
    }

    /// Makes the agent leave and exit.
    pub fn leave(&mut self) -> Result<(), RpcError> {
        self.call_within(&Request::Leave, None)
    }

    /// Declares a failed member gone.
    pub fn force_leave(&mut self, force_leave: ForceLeave) -> Result<(), RpcError> {
        self.call_within(&Request::ForceLeave(force_leave), None)
    }

    /// Sends a user event. If the agent has too many events in progress, it answers when there is room for this one.
    pub fn event(&mut self, event: UserEvent) -> Result<(), RpcError> {
        self.call_within(&Request::Event(event), None)
    }

    /// Sends a query to the cluster. Answers arrive until the time of the query is over.
    pub fn query(&mut self, query: Query) -> Result<QueryAnswers<'_>, RpcError> {
        let seq = self.subscribe(&Request::Query(query))?;
        Ok(QueryAnswers { client: self, seq, over: false })
    }

    /// Runs a command on another host. Returns the `Seq` of the records about it; the last one is
    /// [`ExecRecord::Ended`](crate::response::ExecRecord::Ended).
    pub fn exec(&mut self, exec: Exec) -> Result<u64, RpcError> {
        self.subscribe(&Request::Exec(exec))
    }

    /// Stops a command on another host. Its remaining records still arrive.
    pub fn end_exec(&mut self, exec: u64) -> Result<(), RpcError> {
        self.call(&Request::Stop(Stop { stop: exec }))
    }

    /// Requests a lease. Returns the `Seq` of the records about it.
    pub fn lock(&mut self, lock: Lock) -> Result<u64, RpcError> {
        self.subscribe(&Request::Lock(lock))
    }

    /// Releases a lease whose work has stopped, or cancels the request for it.
    pub fn give_back(&mut self, lease: u64) -> Result<(), RpcError> {
        self.call(&Request::Stop(Stop { stop: lease }))
    }

    /// Confirms that all work under leases of this name has stopped on the agent's host.
    pub fn ended(&mut self, name: Text) -> Result<(), RpcError> {
        self.call(&Request::Ended(Ended { name }))
    }

    /// The leases, as the voters report them.
    pub fn duties(&mut self) -> Result<Duties, RpcError> {
        self.call(&Request::Duties)
    }

    /// Moves a duty, and waits until the agent reports the outcome.
    pub fn move_duty(&mut self, request: MoveDuty) -> Result<Moved, RpcError> {
        self.call_within(&Request::MoveDuty(request), None)
    }

    /// Starts a job, and waits until a host has claimed the run.
    pub fn run_job(&mut self, name: Text) -> Result<crate::jobs::JobRun, RpcError> {
        self.call_within(&Request::RunJob(crate::jobs::RunJob { name }), None)
    }

    /// Changes the voters, and waits until the agent reports the outcome.
    pub fn change_voters(&mut self, request: ChangeVoters) -> Result<VotersChanged, RpcError> {
        self.call_within(&Request::ChangeVoters(request), None)
    }

    /// Answers a query that arrived on a stream.
    pub fn respond(&mut self, respond: Respond) -> Result<(), RpcError> {
        self.call(&Request::Respond(respond))
    }

    /// Runs the agent's diagnostics. That takes a few seconds if the network has a fault.
    pub fn doctor(&mut self, nodes: Vec<Text>) -> Result<Vec<Finding>, RpcError> {
        self.call(&Request::Doctor(Doctor { nodes, ..Doctor::default() }))
    }

    /// A member's failure history, collected from several agents.
    pub fn why(&mut self, node: Text) -> Result<Account, RpcError> {
        self.call(&Request::Why(Why { node }))
    }

    /// Members that suspect many others, and those that failed or are suspected by many.
    pub fn standouts(&mut self) -> Result<Vec<Finding>, RpcError> {
        self.call(&Request::Why(Why::default()))
    }

    /// Health of the member with this name, or of the cluster if the name is empty.
    pub fn status(&mut self, node: Text) -> Result<Status, RpcError> {
        self.call(&Request::Status(StatusOf { node, ..StatusOf::default() }))
    }

    /// Health of the cluster, and which of these backends each load balancer cannot reach right now.
    pub fn status_with_probes(&mut self, backends: Vec<Text>) -> Result<Status, RpcError> {
        self.call(&Request::Status(StatusOf { probe: backends, ..StatusOf::default() }))
    }

    /// The part of the cluster's health that concerns the instances of these hosts.
    pub fn status_among(&mut self, hosts: BTreeSet<Text>) -> Result<Status, RpcError> {
        // The limit of a request has room for this many of the longest names. Without names, all hosts are asked.
        const HOSTS_MAX: usize = 2048;

        let among = if hosts.len() <= HOSTS_MAX { Vec::from_iter(hosts) } else { Vec::new() };
        self.call(&Request::Status(StatusOf { among, ..StatusOf::default() }))
    }

    /// The members that have failed or left, each with the seconds since then.
    pub fn gone(&mut self) -> Result<BTreeMap<Text, u64>, RpcError> {
        let status: Status = self.call(&Request::Status(StatusOf { gone: true, ..StatusOf::default() }))?;
        let gone = status.lists.into_iter().flat_map(|list| list.items);
        Ok(gone.map(|item| (item.name, status.time.abs_diff(item.at))).collect())
    }

    /// Names of the members that have left, but may only be rebooting or restarting.
    pub fn returning(&mut self) -> Result<Vec<Text>, RpcError> {
        let status: Status = self.call(&Request::Status(StatusOf { gone: true, ..StatusOf::default() }))?;
        let lists = status.lists.into_iter().filter(|list| list.title == "Returning");
        Ok(lists.flat_map(|list| list.items).map(|item| item.name).collect())
    }

    /// The agent's statistics.
    pub fn stats(&mut self) -> Result<Stats, RpcError> {
        self.call(&Request::Stats)
    }

    /// Changes the agent's tags.
    pub fn tags(&mut self, change: TagChange) -> Result<(), RpcError> {
        self.call(&Request::Tags(change))
    }

    /// The coordinate of a member.
    pub fn get_coordinate(&mut self, node: impl Into<Text>) -> Result<Located, RpcError> {
        self.call(&Request::GetCoordinate(CoordinateOf { node: node.into() }))
    }

    /// Adds an encryption key, in base64, on all members.
    pub fn install_key(&mut self, key: impl Into<Text>) -> Result<KeyAnswer, RpcError> {
        self.key_command(&Request::InstallKey(Key { key: key.into() }))
    }

    /// Changes the primary key on all members.
    pub fn use_key(&mut self, key: impl Into<Text>) -> Result<KeyAnswer, RpcError> {
        self.key_command(&Request::UseKey(Key { key: key.into() }))
    }

    /// Removes a key on all members.
    pub fn remove_key(&mut self, key: impl Into<Text>) -> Result<KeyAnswer, RpcError> {
        self.key_command(&Request::RemoveKey(Key { key: key.into() }))
    }

    /// Installed keys, and the number of members that have each.
    pub fn list_keys(&mut self) -> Result<KeyAnswer, RpcError> {
        self.key_command(&Request::ListKeys)
    }

    /// Subscribes to the events of a filter list. Returns the `Seq` of their records.
    pub fn stream(&mut self, filter: impl Into<Text>) -> Result<u64, RpcError> {
        self.subscribe(&Request::Stream(Stream { filter: filter.into() }))
    }

    /// Subscribes to log lines of this level and above. Returns the `Seq` of their records.
    pub fn monitor(&mut self, log_level: impl Into<Text>) -> Result<u64, RpcError> {
        self.subscribe(&Request::Monitor(Monitor { log_level: log_level.into() }))
    }

    /// Ends a subscription. Records that are still on their way are dropped (rpc.md 5.6).
    pub fn stop(&mut self, subscription: u64) -> Result<(), RpcError> {
        self.call::<()>(&Request::Stop(Stop { stop: subscription }))?;
        self.forget(subscription);
        Ok(())
    }

    /// Waits for the next record of any subscription. Returns it with the `Seq` of the subscription.
    pub fn next_record(&mut self) -> Result<(u64, Record), RpcError> {
        match self.records.pop_front() {
            Some(record) => Ok(record),
            None => self.guarded(|client| client.await_record(|_| true)),
        }
    }

    /// Waits until [`next_record`](Client::next_record) has something to read, at most for this time. Returns whether it
    /// has.
    pub fn wait(&mut self, limit: Duration) -> Result<bool, RpcError> {
        if !self.records.is_empty() || self.session.objects.buffered() > 0 {
            return Ok(true);
        }
        self.guarded(|client| {
            client.socket.set_read_timeout(Some(limit)).map_err(RpcError::Io)?;
            match client.socket.peek(&mut [0]) {
                Ok(_) => Ok(true),
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted => Ok(false),
                    _ => Err(client.io_error(error, None)),
                },
            }
        })
    }

    /// Sends a request whose reply has no body, and waits for as long as that takes.
    pub fn perform(&mut self, request: &Request) -> Result<(), RpcError> {
        self.call_within(request, None)
    }

    /// Sends a request, and decodes the reply's body within the reply timeout. An agent that does not know the request
    /// refuses it and closes the connection.
    pub fn call<T: FromReply>(&mut self, request: &Request) -> Result<T, RpcError> {
        self.call_within(request, self.reply_timeout)
    }

    pub(crate) fn call_within<T: FromReply>(
        &mut self,
        request: &Request,
        limit: Option<Duration>,
    ) -> Result<T, RpcError> {
        self.guarded(|client| match client.exchange(request, limit)? {
            error if error.is_empty() => client.body(),
            error => Err(RpcError::Refused(error)),
        })
    }

    /// Waits for the answer that follows an interim one.
    pub(crate) fn further_answer<T: FromReply>(&mut self) -> Result<T, RpcError> {
        self.session.reopen();
        self.guarded(|client| match client.await_answer(Wait::from_now(client.reply_timeout))? {
            error if error.is_empty() => client.body(),
            error => Err(RpcError::Refused(error)),
        })
    }

    fn key_command(&mut self, request: &Request) -> Result<KeyAnswer, RpcError> {
        self.guarded(|client| {
            let error = client.exchange(request, None)?;
            if client.session.body().is_none() {
                return Err(RpcError::Refused(error));
            }
            Ok(KeyAnswer { error: Some(error).filter(|text| !text.is_empty()), report: client.body()? })
        })
    }

    /// Sends a request that records follow, and returns their `Seq`.
    pub fn subscribe(&mut self, request: &Request) -> Result<u64, RpcError> {
        self.call::<()>(request)?;
        self.subscriptions.insert(self.session.seq);
        Ok(self.session.seq)
    }

    fn forget(&mut self, subscription: u64) {
        self.subscriptions.remove(&subscription);
        self.records.retain(|(seq, _)| *seq != subscription);
    }

    /// Performs one exchange, and closes the connection if it fails in the middle.
    fn guarded<T>(
        &mut self,
        exchange: impl FnOnce(&mut Client) -> Result<T, RpcError>,
    ) -> Result<T, RpcError> {
        if self.closed {
            return Err(RpcError::Closed);
        }
        let result = exchange(self);
        if let Err(error) = &result
            && !matches!(error, RpcError::Refused(_))
        {
            self.closed = true;
            // The peer may already have closed the connection, so an error here does not matter.
            let _ = self.socket.shutdown(Shutdown::Both);
        }
        result
    }

    /// Sends a request, reads until its answer, and returns the error text. Records before it are kept.
    fn exchange(&mut self, request: &Request, limit: Option<Duration>) -> Result<Text, RpcError> {
        let (wait, mut bytes) = (Wait::from_now(limit), Vec::new());
        self.session.ask(request, &mut bytes);
        self.socket.write_all(&bytes).map_err(|error| self.io_error(error, Some(WRITE_TIMEOUT)))?;
        self.await_answer_patiently(wait)
    }

    fn await_answer(&mut self, wait: Wait) -> Result<Text, RpcError> {
        loop {
            match self.response(wait)? {
                (_, Response::Answer(error)) => return Ok(error),
                (seq, Response::Record(record)) => self.queue_record(seq, record)?,
            }
        }
    }

    fn body<T: FromReply>(&self) -> Result<T, RpcError> {
        T::from_reply(self.session.body().unwrap_or_default()).map_err(|_| RpcError::Closed)
    }

    /// Reads until a record that `wanted` accepts. Other records are kept.
    fn await_record(&mut self, wanted: impl Fn(u64) -> bool) -> Result<(u64, Record), RpcError> {
        let wait = Wait::from_now(self.record_timeout);
        loop {
            match self.response(wait)? {
                (seq, Response::Record(record)) if wanted(seq) => return Ok((seq, record)),
                (seq, Response::Record(record)) => self.queue_record(seq, record)?,
                (_, Response::Answer(_)) => {}
            }
        }
    }

    fn queue_record(&mut self, seq: u64, record: Record) -> Result<(), RpcError> {
        if self.records.len() >= RECORDS_MAX {
            let text = "too many records arrived before the answer";
            return Err(RpcError::Io(io::Error::other(text)));
        }
        self.records.push_back((seq, record));
        Ok(())
    }

    /// Reads the next response. Records of ended subscriptions are dropped.
    fn response(&mut self, wait: Wait) -> Result<(u64, Response), RpcError> {
        loop {
            match self.session.response().map_err(|_| RpcError::Closed)? {
                Some((seq, Response::Record(_))) if !self.subscriptions.contains(&seq) => {}
                Some(response) => return Ok(response),
                None => self.read(wait)?,
            }
        }
    }

    /// Reads the available bytes; waits for at least one.
    fn read(&mut self, wait: Wait) -> Result<(), RpcError> {
        let mut chunk = [0; READ_BYTES];
        loop {
            let left = wait.left();
            if left == Some(Duration::ZERO) {
                return Err(self.timeout_error(wait.limit));
            }
            self.socket.set_read_timeout(left).map_err(RpcError::Io)?;
            match self.socket.read(&mut chunk) {
                Ok(0) => return Err(RpcError::Closed),
                Ok(len) => {
                    self.session.push(&chunk[..len]);
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.io_error(error, wait.limit)),
            }
        }
    }

    /// Error for a read or write that took too long. Without a limit of this client, it was the system that gave up the
    /// connection.
    fn timeout_error(&self, limit: Option<Duration>) -> RpcError {
        limit.map_or(RpcError::Closed, |limit| RpcError::TimedOut { addr: self.addr.clone(), limit })
    }

    fn io_error(&self, error: io::Error, limit: Option<Duration>) -> RpcError {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => self.timeout_error(limit),
            ErrorKind::BrokenPipe
            | ErrorKind::ConnectionReset
            | ErrorKind::ConnectionAborted
            | ErrorKind::NotConnected
            | ErrorKind::WriteZero => RpcError::Closed,
            _ => RpcError::Io(error),
        }
    }
}

/// Answers to a query, as they arrive.
///
/// The iterator ends when the agent reports that the time is over. If the connection is lost before, the last item is
/// an `Err`. If the iterator is dropped early, the remaining answers are ignored, and the query goes on.
///
/// Answers without a sender are left out: when the time is over, Serf can send thousands of empty acks and responses
/// before it reports the end.
#[derive(Debug)]
pub struct QueryAnswers<'a> {
    client: &'a mut Client,
    seq: u64,
    over: bool,
}

impl Iterator for QueryAnswers<'_> {
    type Item = Result<QueryAnswer, RpcError>;

    fn next(&mut self) -> Option<Result<QueryAnswer, RpcError>> {
        while !self.over {
            let item = match self.record() {
                Ok(Record::Answer(QueryRecord::Answer(answer))) if answer.from().is_empty() => continue,
                Ok(Record::Answer(QueryRecord::Answer(answer))) => return Some(Ok(answer)),
                Ok(Record::Answer(QueryRecord::Done)) => None,
                Ok(_) => Some(Err(RpcError::Closed)),
                Err(error) => Some(Err(error)),
            };
            self.over = true;
            return item;
        }
        None
    }
}

impl QueryAnswers<'_> {
    /// Sets the time limit for the next answer, as [`Client::set_record_timeout`] does.
    pub fn set_timeout(&mut self, limit: Option<Duration>) {
        self.client.set_record_timeout(limit);
    }

    fn record(&mut self) -> Result<Record, RpcError> {
        let seq = self.seq;
        let kept = self.client.records.iter().position(|(of, _)| *of == seq);
        match kept.and_then(|index| self.client.records.remove(index)) {
            Some((_, record)) => Ok(record),
            None => {
                self.client.guarded(|client| client.await_record(|of| of == seq)).map(|(_, record)| record)
            }
        }
    }
}

impl Drop for QueryAnswers<'_> {
    fn drop(&mut self) {
        self.client.forget(self.seq);
    }
}

/// Time limit of an exchange, with its beginning.
#[derive(Clone, Copy)]
struct Wait {
    limit: Option<Duration>,
    began: Instant,
}

impl Wait {
    fn from_now(limit: Option<Duration>) -> Wait {
        Wait { limit, began: Instant::now() }
    }

    /// Remaining time: zero when the time is over, `None` without a limit.
    fn left(self) -> Option<Duration> {
        self.limit.map(|limit| limit.saturating_sub(self.began.elapsed()))
    }
}

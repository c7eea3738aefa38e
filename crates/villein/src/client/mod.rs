//! The client of an agent, as a state machine without I/O. A thread or the simulator gives it bytes and the time.
//!
//! This file has the life of the connection, and routes replies and records. The other files keep what the program's handles
//! stand for. Invariant: it takes every byte at once, in bounded memory, so the program can never stall its agent.

mod inbox;
mod io;
mod keys;
mod leaders;
mod leases;
mod members;
mod requests;
mod responses;
mod services;
mod state;

use self::inbox::Inboxes;
use self::io::{Io, Purpose, Reply};
use self::keys::Keys;
use self::leaders::Leaders;
use self::leases::Leases;
use self::members::Members;
use self::responses::Responses;
use self::services::Services;
use self::state::State;
use crate::cluster::decode;
use crate::error::Error;
use crate::event::Event;
use crate::state::{CloseReason, ConnectionState};
use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;
use std::time::Duration;
use villein_rpc::request::{Auth, Handshake, VERSION};
use villein_rpc::response::{LeaseRecord, Stats};
use villein_rpc::session::Response;
use villein_rpc::watch::{AgentState, SERVICE_CHANGED};
use villein_rpc::{AgentKind, Record, Request};

/// Longest wait for the last reply of a leave. An agent that works takes a few seconds.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Identifies what one handle of the program stands for.
pub(crate) type Id = u64;

/// A query that asks this member.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    pub(crate) payload: Vec<u8>,
    /// Its number on the connection with that number.
    id: u64,
    connection: u64,
}

/// How the client reaches its agent.
#[derive(Debug, Default)]
pub(crate) struct Options {
    /// Whether the agent lives and ends with this client.
    pub(crate) is_embedded: bool,
    pub(crate) token: Option<String>,
    /// The ID of this boot, if the clock of the agent has to be verified.
    pub(crate) boot: Option<String>,
    /// Whether the program has not named the agent's address. The driver must then call [`Client::on_owner`].
    pub(crate) checks_owner: bool,
}

#[derive(Debug, Default)]
enum Phase {
    /// The first connection has not been accepted yet.
    #[default]
    Opening,
    Open,
    /// The work under leases is stopping.
    Leaving,
    /// The last request has been sent, and is given up at this time.
    Parting(Duration),
    /// The driver must close the connection. If the client has never been open, this is why.
    Closed(Option<Error>),
}

#[derive(Debug, Default)]
pub(crate) struct Client {
    pub(crate) io: Io,
    pub(crate) name: String,
    pub(crate) members: Members,
    pub(crate) events: Inboxes<Event>,
    pub(crate) queries: Inboxes<Asked>,
    pub(crate) responses: Responses,
    pub(crate) services: Services,
    pub(crate) leases: Leases,
    pub(crate) leaders: Leaders,
    pub(crate) keys: Keys,
    pub(crate) state: State,
    options: Options,
    phase: Phase,
    /// Number of connections so far.
    connection: u64,
    last_id: Id,
    replies: BTreeMap<Id, Option<Reply>>,
    timers: BTreeMap<Id, Duration>,
    timers_by_time: BTreeSet<(Duration, Id)>,
    /// Whether the driver has freed everything after the close.
    is_finished: bool,
    /// Whether the program has no handle left.
    is_abandoned: bool,
}

/// The side of the driver.
impl Client {
    pub(crate) fn new(options: Options) -> Client {
        Client { options, ..Client::default() }
    }

    /// Begins the greeting on a new connection.
    pub(crate) fn on_connected(&mut self) {
        self.connection += 1;
        self.io.send(&Request::Handshake(Handshake { version: VERSION }), Purpose::Greeting);
        if !self.options.checks_owner {
            self.authenticate();
        }
    }

    /// Goes on with the greeting. `refusal` is set if the listener must not get secrets. After `Err`, the driver must drop the
    /// connection.
    pub(crate) fn on_owner(&mut self, refusal: Option<Error>) -> Result<(), Error> {
        if let Some(error) = refusal.as_ref().filter(|_| self.options.token.is_some()) {
            return Err(error.clone());
        }
        self.io.untrusted = refusal;
        self.authenticate();
        Ok(())
    }

    fn authenticate(&mut self) {
        if let Some(token) = &self.options.token {
            self.io.send(&Request::Auth(Auth { auth_key: token.as_str().into() }), Purpose::Greeting);
        }
        self.io.send(&Request::Stats, Purpose::Stats);
    }

    /// Takes bytes from the agent. After `Err`, the driver must drop the connection, and report that error.
    pub(crate) fn on_data(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.io.session.push(bytes);
        while let Some((seq, response)) = self.io.session.response().map_err(Error::Rejected)? {
            let Some(&purpose) = self.io.purposes.get(&seq) else { continue };
            match response {
                Response::Record(record) => self.on_record(seq, purpose, record),
                Response::Answer(error) => {
                    let body = self.io.session.body().unwrap_or_default().to_vec();
                    let reply = if error.is_empty() { Ok(body) } else { Err(Error::of_reply(&error)) };
                    if reply.is_err()
                        || !matches!(purpose, Purpose::Watch | Purpose::Query(_) | Purpose::Lease(_))
                    {
                        self.io.purposes.remove(&seq);
                    }
                    self.on_reply(purpose, reply)?;
                }
            }
        }
        Ok(())
    }

    /// Takes note that a connection has ended, or could not be made. The driver makes another one unless the client is closed.
    pub(crate) fn on_disconnected(&mut self, error: Error) {
        match self.phase {
            Phase::Opening => self.close(Some(error)),
            Phase::Open if !self.options.is_embedded => {
                if self.io.is_ready {
                    self.io.log.push((
                        true,
                        format!("lost the connection to the agent, and will keep trying: {error}"),
                    ));
                    self.events.on_gap(&mut self.io);
                    self.queries.on_gap(&mut self.io);
                }
                self.state.set(ConnectionState::Reconnecting, &mut self.io);
                self.fail_requests(&Error::Disconnected);
            }
            Phase::Closed(_) => {}
            Phase::Open | Phase::Leaving | Phase::Parting(_) => self.close(None),
        }
    }

    /// Sets the clock. A lease ends by it even if the driver has not run.
    pub(crate) fn set_time(&mut self, now: Duration) {
        self.io.now = self.io.now.max(now);
        self.leases.expire(&mut self.io);
    }

    /// Does what is due.
    pub(crate) fn on_tick(&mut self) {
        while let Some(&(at, id)) = self.timers_by_time.first()
            && at <= self.io.now
        {
            self.stop_timer(id);
            self.io.wake(id);
        }
        self.services.on_tick(&mut self.io);
        self.leaders.on_tick(&mut self.io);
        self.keys.on_tick(&mut self.io);
        match self.phase {
            Phase::Leaving if self.leases.end_of_work().is_none_or(|at| at <= self.io.now) => self.part(),
            Phase::Parting(until) if until <= self.io.now => self.close(None),
            _ => {}
        }
    }

    /// Time of the next tick.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        let own = match self.phase {
            Phase::Leaving => self.leases.end_of_work().or(Some(self.io.now)),
            Phase::Parting(until) => Some(until),
            Phase::Opening | Phase::Open | Phase::Closed(_) => None,
        };
        let timer = self.timers_by_time.first().map(|(at, _)| *at);
        let io = &self.io;
        [
            own,
            timer,
            self.leases.deadline(),
            self.services.deadline(io),
            self.leaders.deadline(io),
            self.keys.deadline(io),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub(crate) fn take_output(&mut self) -> Vec<u8> {
        self.io.has_work = false;
        std::mem::take(&mut self.io.output)
    }

    /// The tasks to wake, and whether the driver must be woken too.
    pub(crate) fn take_wakeups(&mut self) -> (Vec<Waker>, bool) {
        (std::mem::take(&mut self.io.woken), std::mem::take(&mut self.io.has_work))
    }

    /// Lines for the log, and whether each is a warning. An embedded agent logs for itself.
    pub(crate) fn take_log(&mut self) -> Vec<(bool, String)> {
        let lines = std::mem::take(&mut self.io.log);
        if self.options.is_embedded { Vec::new() } else { lines }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.io.is_ready
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed(_))
    }

    /// Takes note that the driver has closed the connection, and that an embedded agent has ended.
    pub(crate) fn on_finished(&mut self) {
        self.is_finished = true;
        self.io.wake_all();
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Whether the driver is no longer needed, not even for timers.
    pub(crate) fn is_done(&self) -> bool {
        self.is_finished && self.is_abandoned
    }

    fn on_reply(&mut self, purpose: Purpose, reply: Reply) -> Result<(), Error> {
        match purpose {
            Purpose::Nobody => {}
            Purpose::Greeting => drop(reply?),
            Purpose::Stats => {
                let stats: Stats = decode(&reply?)?;
                if AgentKind::of(&stats) != AgentKind::Current {
                    return Err(Error::UnsupportedAgent);
                }
                let name = stats.get(&b"agent"[..]).and_then(|agent| agent.get(&b"name"[..]));
                self.name = name.map_or_default(ToString::to_string);
                self.acknowledge();
                self.io.send(&Request::Watch, Purpose::Watch);
            }
            Purpose::State => {
                self.state.on_reply(decode(&reply?)?, self.options.is_embedded, &mut self.io);
                self.services.refresh(&self.io);
            }
            Purpose::Leaders => self.leaders.on_reply(reply, &self.members, &mut self.io),
            Purpose::Keys(id) => self.keys.on_reply(id, reply, &mut self.io),
            Purpose::Watch => reply.map(|_| self.on_ready())?,
            Purpose::Farewell => self.close(None),
            Purpose::Reply(id) => self.put_reply(id, reply),
            Purpose::Query(id) => {
                if let Err(error) = &reply {
                    self.responses.end(id, Some(error.clone()), &mut self.io);
                }
                self.put_reply(id, reply);
            }
            Purpose::Lease(id) => {
                reply.map_or_else(|error| self.leases.on_error(id, error, &mut self.io), drop);
            }
            Purpose::Service(id) => self.services.on_instances(id, &reply, &self.name, &mut self.io),
            Purpose::Register(id) => {
                self.services.on_registered(id, &reply, &mut self.io);
                self.put_reply(id, reply);
            }
        }
        Ok(())
    }

    fn on_ready(&mut self) {
        self.io.is_ready = true;
        match self.phase {
            Phase::Opening => self.phase = Phase::Open,
            Phase::Open => self.io.log.push((false, "connected to the agent again".to_owned())),
            _ => return,
        }
        self.io.send(&Request::State(AgentState::default()), Purpose::State);
        self.leases.on_connected(&mut self.io);
        self.services.on_connected(&self.io);
        self.io.wake_all();
    }

    fn on_record(&mut self, seq: u64, purpose: Purpose, record: Record) {
        let io = &mut self.io;
        match (purpose, record) {
            (Purpose::Watch, Record::Members(event)) if event.event == SERVICE_CHANGED => {
                self.services.on_changed(event.members.iter().map(|service| &service.name), io);
            }
            (Purpose::Watch, Record::Members(event)) => {
                self.members.on_event(&event, io);
                self.leaders.on_hint();
            }
            (Purpose::Watch, Record::User(event)) => {
                let payload = event.payload.unwrap_or_default();
                self.events.push(
                    &event.name,
                    payload.len(),
                    &Event { payload, lamport_time: event.ltime },
                    io,
                );
            }
            (Purpose::Watch, Record::Query(query)) => {
                let asked = Asked {
                    payload: query.payload.unwrap_or_default(),
                    id: query.id,
                    connection: self.connection,
                };
                self.queries.push(&query.name, asked.payload.len(), &asked, io);
            }
            (Purpose::Query(id), Record::Answer(record)) => self.responses.on_record((id, seq), record, io),
            (Purpose::Lease(id), Record::Lease(record)) => {
                let is_granted = matches!(record, LeaseRecord::Held(_));
                if !is_granted || self.leases.outcome(id).is_none() {
                    self.leaders.on_hint();
                }
                self.leases.on_record(id, record, self.options.boot.as_deref(), io);
                if is_granted {
                    self.acknowledge();
                }
            }
            _ => {}
        }
    }

    /// Shows the host's agent that this process runs. An embedded agent stops together with it.
    fn acknowledge(&mut self) {
        if !self.options.is_embedded {
            self.io.send(&Request::Ack, Purpose::Nobody);
        }
    }

    /// Sends the last requests.
    fn part(&mut self) {
        self.services.deregister_all(&mut self.io);
        self.leases.release_all(&mut self.io);
        if self.options.is_embedded {
            self.io.send(&Request::Leave, Purpose::Farewell);
        } else if self.io.is_ready {
            // Its reply shows that the agent has handled all earlier requests.
            self.io.send(&Request::Stats, Purpose::Farewell);
        } else {
            return self.close(None);
        }
        self.phase = Phase::Parting(self.io.now + LEAVE_TIMEOUT);
    }

    fn close(&mut self, failure: Option<Error>) {
        self.phase = Phase::Closed(failure);
        self.state.set(
            ConnectionState::Closed(self.state.reason.unwrap_or(CloseReason::AgentExited)),
            &mut self.io,
        );
        self.leases.stop_all(&self.state.closed(), &mut self.io);
        self.fail_requests(&self.state.closed());
        self.io.has_work = true;
        self.io.wake_all();
    }

    fn fail_requests(&mut self, error: &Error) {
        for purpose in self.io.disconnect() {
            if !matches!(
                purpose,
                Purpose::Greeting | Purpose::Stats | Purpose::Watch | Purpose::State | Purpose::Farewell
            ) {
                self.on_reply(purpose, Err(error.clone())).expect("only the greeting can fail");
            }
        }
    }
}

//! The operator's commands, as clients of the RPC port. `drain` is the production client; `exec` is in [`deploy`](super::deploy).

use super::SiteWorld;
use super::children::ChildKey;
use super::docker::container_name;
use crate::agents::plan::{APP, Scope, host_named, name};
use crate::agents::planted::Fault;
use crate::agents::truth::instances::{self, registered_port, service_at};
use crate::agents::world::Message;
use crate::network::HostId;
use std::net::SocketAddr;
use villein_agent::client::drain::{Answer, DrainClient, Order, Outcome, Step, Target};
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::drain::DrainReason;
use villein_model::io::{Caller, Conn, ConnEvent, ConnOp};
use villein_rpc::instances::{Deregister, Register};
use villein_rpc::request::{Handshake, StatusOf, TagChange, UserEvent, VERSION};
use villein_rpc::response::{FromReply, Status};
use villein_rpc::voters::ChangeVoters;
use villein_rpc::{Request, Response, Session, Text};

/// `-timeout` of all drains.
pub(in crate::agents) const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of the handshake in each session.
pub(super) const HANDSHAKE: u64 = 1;

/// A command that waits for its agent.
pub(super) struct Client {
    host: HostId,
    session: Session,
    command: Command,
}

enum Command {
    Drain(Drain),
    /// `villein event` with this name.
    Event(String),
    /// `villein register` or `deregister`.
    Register,
    Status,
    /// `villein status`, while the state file at this path cannot be written. That lasts at least until this time.
    FileStatus(String, Instant),
    /// A command whose outcome promises nothing that the rules check.
    Unawaited,
    /// Any request, whose reply goes to [`Site::replies`](super::Site::replies).
    Plain,
}

struct Drain {
    client: DrainClient,
    /// Makes the answer of the body that the agent will send.
    decode: fn(&[u8]) -> Answer,
    /// The deployment script that waits for the command, and whether that ends the drain.
    script: Option<(ChildKey, bool)>,
    is_of_instance: bool,
    /// Start of this command, or of an earlier one with which it may share the answers of members.
    barrier_since: Instant,
    /// The hosts that have answered its agent from then to the end of the barrier.
    asked: Option<Vec<HostId>>,
}

pub(in crate::agents) fn decode<T: FromReply>(body: &[u8]) -> T {
    T::from_reply(body).expect("the agent speaks RPC")
}

impl SiteWorld<'_> {
    /// Drains for so many seconds, or ends the drain.
    pub(in crate::agents) fn drain(
        &mut self,
        host: HostId,
        scope: Scope,
        seconds: Option<u64>,
        script: Option<ChildKey>,
    ) {
        if self.hosts[host.index()].role.speaks_serf {
            return;
        }
        let Some((conn, session)) = self.connect(host) else { return };
        let (client, step) = DrainClient::start(Order {
            target: match scope {
                Scope::Host => Target::Host,
                Scope::Service(service) => Target::Service(service.name().into()),
            },
            off: seconds.is_none(),
            seconds: seconds.unwrap_or(0),
            reason: DrainReason::default(),
            timeout_ns: DRAIN_TIMEOUT.as_nanos() as u64,
        });
        self.env.truth.on_command(conn, (host, scope), seconds, self.now);
        let drain = Drain {
            client,
            decode: |_| Answer::Done,
            script: script.map(|key| (key, seconds.is_none())),
            is_of_instance: false,
            barrier_since: self.barrier_since(host),
            asked: None,
        };
        self.env.clients.insert(conn, Client { host, session, command: Command::Drain(drain) });
        self.take_step(conn, step);
    }

    /// Drains containers or registrations, or ends their drain.
    pub(super) fn drain_instances(&mut self, host: HostId, target: instances::Target, is_on: bool) {
        let Some((conn, session)) = self.connect(host) else { return };
        let timeout_ns = DRAIN_TIMEOUT.as_nanos() as u64;
        self.env.truth.instances.on_drain(conn, &self.hosts[host.index()], target, is_on, self.now);
        let (client, step) = DrainClient::start(Order {
            target: match target {
                instances::Target::Container(slot) => Target::Instance(container_name(slot).into()),
                instances::Target::Registration(slot) => Target::Instance(format!("r{slot}").into()),
                instances::Target::App => Target::Service(APP.into()),
            },
            off: !is_on,
            reason: DrainReason::new(b"deployment; service web drained"),
            seconds: 0,
            timeout_ns,
        });
        let drain = Drain {
            client,
            decode: |_| Answer::Done,
            script: None,
            is_of_instance: true,
            barrier_since: self.barrier_since(host),
            asked: None,
        };
        self.env.clients.insert(conn, Client { host, session, command: Command::Drain(drain) });
        self.take_step(conn, step);
    }

    fn barrier_since(&self, host: HostId) -> Instant {
        let starts = self.env.clients.values().filter_map(|client| match &client.command {
            Command::Drain(drain) if client.host == host => Some(drain.barrier_since),
            _ => None,
        });
        starts.min().unwrap_or(self.now)
    }

    /// Registers an instance with a TTL of so many seconds, or deregisters it.
    pub(super) fn register(&mut self, host: HostId, slot: u8, ttl: Option<u64>) {
        let Some((conn, mut session)) = self.connect(host) else { return };
        let id = format!("r{slot}").into();
        let request = match ttl {
            None => Request::Deregister(Deregister { id }),
            Some(seconds) => {
                let (port, ttl) = (
                    registered_port(slot).into(),
                    if seconds > 0 { format!("{seconds}s") } else { String::new() },
                );
                Request::Register(Register {
                    name: self.hosts[host.index()].spell(service_at(registered_port(slot))).into(),
                    id,
                    port,
                    check: "none".into(),
                    ttl: ttl.into(),
                    ..Register::default()
                })
            }
        };
        // The session only numbers the request. A released one has the same kind of reply.
        let mut bytes = Vec::new();
        request.encode(session.ask(&Request::Retire, &mut Vec::new()), &mut bytes);
        self.post(host, Duration::ZERO, Message::Data(Conn::Rpc(conn), bytes));
        self.env.truth.instances.on_register(conn, (host, slot), ttl, self.now);
        self.env.clients.insert(conn, Client { host, session, command: Command::Register });
    }

    /// Runs `init` or `voters recover` on the first host, and returns the connection. The rules see the result.
    pub(in crate::agents) fn change_voters(&mut self, action: &str, source: Option<Text>) -> Option<u64> {
        let names = self.hosts.iter().map(|host| name(host.id).into()).collect();
        let source = source.unwrap_or_default();
        let request = ChangeVoters { action: action.into(), names, is_confirmed: true, source };
        self.send_plain(HostId(0), &Request::ChangeVoters(request))
    }

    pub(super) fn set_tag(&mut self, host: HostId, value: u8) {
        let tags = [("version".into(), value.to_string().into())].into();
        self.send_unawaited(host, &Request::Tags(TagChange { tags, ..TagChange::default() }));
    }

    pub(super) fn send_unawaited(&mut self, host: HostId, request: &Request) {
        self.run_command(host, Command::Unawaited, request);
    }

    /// Sends a user event with a name that no other one has.
    pub(super) fn send_event(&mut self, host: HostId, coalesce: bool) {
        let name = format!("e{}", self.new_number());
        self.env.truth.events.on_sent(&name, self.now);
        let event = UserEvent { name: name.as_str().into(), payload: None, coalesce };
        self.run_command(host, Command::Event(name), &Request::Event(event));
    }

    /// Has `status` answer into the host's field of that name.
    pub(in crate::agents) fn ask_status(&mut self, host: HostId) {
        self.hosts[host.index()].status = None;
        self.run_command(host, Command::Status, &Request::Status(StatusOf::default()));
    }

    /// Asks for `status` where a write has been denied for so long that no cached answer lacks it.
    pub(super) fn ask_about_denied_write(&mut self, id: HostId) {
        let (now, host) = (self.now, &mut self.hosts[id.index()]);
        if let Some((path, _)) = host.run.denied.take_if(|(_, at)| now.since(*at) > Duration::from_secs(6)) {
            let until = host.unwritable.1;
            self.run_command(id, Command::FileStatus(path, until), &Request::Status(StatusOf::default()));
        }
    }

    /// Sends a request on a connection of its own, and returns the number of that.
    pub(in crate::agents) fn send_plain(&mut self, host: HostId, request: &Request) -> Option<u64> {
        let ((conn, mut session), mut bytes) = (self.connect(host)?, Vec::new());
        session.ask(request, &mut bytes);
        self.post(host, Duration::ZERO, Message::Data(Conn::Rpc(conn), bytes));
        self.env.clients.insert(conn, Client { host, session, command: Command::Plain });
        Some(conn)
    }

    pub(in crate::agents) fn is_waiting(&self, conn: u64) -> bool {
        self.env.clients.contains_key(&conn)
    }

    fn run_command(&mut self, host: HostId, command: Command, request: &Request) {
        let Some((conn, mut session)) = self.connect(host) else { return };
        self.send_request(host, conn, &mut session, request);
        self.env.clients.insert(conn, Client { host, session, command });
    }

    /// Opens a connection and sends the handshake, if an agent answers.
    pub(super) fn connect(&mut self, host: HostId) -> Option<(u64, Session)> {
        self.running(host).filter(|host| host.run.frozen_until <= self.now)?;
        let (conn, mut session) = (self.new_number(), Session::default());
        let event =
            ConnEvent::Client { from: SocketAddr::from(([127, 0, 0, 1], 40_000)), caller: Caller::Owner };
        self.post(host, Duration::ZERO, Input::Conn { conn: Conn::Rpc(conn), event });
        self.send_request(host, conn, &mut session, &Request::Handshake(Handshake { version: VERSION }));
        Some((conn, session))
    }

    pub(super) fn send_request(
        &mut self,
        host: HostId,
        conn: u64,
        session: &mut Session,
        request: &Request,
    ) -> u64 {
        let mut bytes = Vec::new();
        let seq = session.ask(request, &mut bytes);
        self.post(host, Duration::ZERO, Message::Data(Conn::Rpc(conn), bytes));
        seq
    }

    pub(super) fn hang_up_client(&mut self, host: HostId, conn: u64) {
        self.post(host, Duration::ZERO, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::End });
    }

    pub(super) fn on_client(&mut self, host: HostId, conn: u64, op: ConnOp<'_>) {
        match op {
            ConnOp::Write(bytes) => {
                self.on_response(conn, bytes);
                self.on_exec_bytes(conn, bytes);
                self.on_guard_bytes(host, conn, bytes);
            }
            ConnOp::Drain => {
                self.post(
                    host,
                    Duration::ZERO,
                    Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::Drained },
                );
            }
            ConnOp::Close | ConnOp::Abort => self.disconnect(host, |open| open == conn),
            _ => {}
        }
    }

    /// Breaks these connections of a host.
    pub(super) fn disconnect(&mut self, host: HostId, is_broken: impl Fn(u64) -> bool) {
        let broken =
            self.env.clients.iter().filter(|(conn, client)| client.host == host && is_broken(**conn));
        for conn in broken.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.finish(conn, None);
        }
        self.disconnect_exec(host, &is_broken);
        self.disconnect_guard(host, &is_broken);
    }

    fn on_response(&mut self, conn: u64, bytes: &[u8]) {
        let Some(Client { host, session, command }) = self.env.clients.get_mut(&conn) else { return };
        session.push(bytes);
        let mut responses = std::iter::from_fn(|| session.response().expect("the agent speaks RPC"));
        let Some((_, Response::Answer(error))) = responses.find(|(seq, _)| *seq != HANDSHAKE) else { return };
        let body = session.body().unwrap_or_default();
        match command {
            Command::Drain(Drain { client, decode, barrier_since, asked, .. }) => {
                let reply = if error.is_empty() { decode(body) } else { Answer::Refused(error) };
                if !matches!(reply, Answer::Done) {
                    let answered =
                        self.hosts[host.index()].answered.iter().filter(|(_, at)| **at >= *barrier_since);
                    asked.get_or_insert_with(|| answered.map(|(other, _)| *other).collect());
                }
                let step = client.handle(reply);
                return self.take_step(conn, step);
            }
            Command::Event(name) => self.env.truth.events.on_answer(name, error == Text::default()),
            Command::Status => {
                let mut status: Status = decode(body);
                status.faults.retain(|_| self.env.plan.planted != Some(Fault::SilentStatus));
                self.hosts[host.index()].status = Some(status);
            }
            Command::FileStatus(path, until) if self.now < *until => {
                let subject = match path.rsplit('.').next() {
                    Some("leases" | "longest") => "the voter's",
                    Some("voter") => "the voter list",
                    _ => &**path,
                };
                let is_named = decode::<Status>(body)
                    .faults
                    .iter()
                    .any(|fault| fault.subject.to_string().starts_with(subject));
                let is_named = is_named && self.env.plan.planted != Some(Fault::SilentStatus);
                self.env.truth.unwritable_files.push((*host, path.clone(), is_named));
            }
            Command::Register => self.env.truth.instances.on_registered(conn, error.is_empty(), self.now),
            Command::Plain => {
                self.env.replies.insert(conn, if error.is_empty() { Ok(body.to_vec()) } else { Err(error) });
            }
            Command::FileStatus(..) | Command::Unawaited => {}
        }
        self.finish(conn, None);
    }

    fn take_step(&mut self, conn: u64, step: Step) {
        let is_first = matches!(step, Step::Change(_));
        let (request, answer): (Request, fn(&[u8]) -> Answer) = match step {
            Step::Change(request) => (request, |_| Answer::Done),
            Step::Await(barrier) => (Request::AwaitDrain(barrier), |body| Answer::Blockers(decode(body))),
            Step::End(outcome) => return self.finish(conn, Some(&outcome)),
        };
        let mut client = self.env.clients.remove(&conn).expect("it waits");
        if let Command::Drain(drain) = &mut client.command {
            drain.decode = answer;
        }
        let mut bytes = Vec::new();
        client.session.ask(&request, &mut bytes);
        let pause = if is_first { Duration::ZERO } else { self.hosts[client.host.index()].command_pause };
        self.post(client.host, pause, Message::Data(Conn::Rpc(conn), bytes));
        self.env.clients.insert(conn, client);
    }

    /// Ends a command. A drain without an outcome has lost its connection.
    fn finish(&mut self, conn: u64, outcome: Option<&Outcome>) {
        let Some(Client { host, command, .. }) = self.env.clients.remove(&conn) else { return };
        self.hang_up_client(host, conn);
        let Command::Drain(Drain { script, is_of_instance, barrier_since, asked, .. }) = command else {
            return;
        };
        self.trace(host, format_args!("RESULT of a drain: {outcome:?}"));
        let name = match outcome {
            Some(Outcome::Confirmed { late, .. }) if !late.is_empty() => {
                self.excuse_readers(late);
                "confirmed with a note"
            }
            Some(Outcome::Confirmed { .. }) => "confirmed",
            Some(Outcome::Unconfirmed(_)) => "in force, but not confirmed",
            Some(Outcome::Refused(_)) => "refused",
            None => "disconnected",
        };
        self.count(format!("drain {name}"));
        let is_confirmed = matches!(outcome, Some(Outcome::Confirmed { .. }));
        let mut proxies = Vec::new();
        if let Some(Outcome::Confirmed { passed_over, left, .. }) = outcome {
            let named = passed_over.iter().chain(left).filter(|_| !self.has(Fault::SilentDrain));
            let named: Vec<HostId> = named.map(|name| host_named(&name.to_string())).collect();
            proxies = self.on_confirmed(host, barrier_since, &asked.unwrap_or_default(), &named);
        }
        if is_of_instance {
            return self.env.truth.instances.on_drained(conn, outcome, proxies, self.now);
        }
        self.env.truth.on_outcome(conn, outcome, proxies, self.now);
        if let Some((key, was_off)) = script {
            self.continue_script(host, key, was_off, is_confirmed);
        }
    }
}

/// The host that this error of `voters recover` suggests as the source.
pub(in crate::agents) fn suggested_source(error: &Text) -> Option<Text> {
    error.to_string().split_once("villein voters recover -from=").map(|(_, host)| host.into())
}

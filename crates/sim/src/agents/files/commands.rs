//! The operator's commands, as clients of the RPC port. Their results go to the rules.
//!
//! A drain that loses its agent is repeated with the next one, so the rules know which services are drained. A reload is not.

use super::host::{FilesWorld, HOST};
use crate::agents::site::clients::decode;
use crate::agents::world::Message;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_agent::client::drain::{Answer, DrainClient, Order, Outcome, Step, Target};
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::drain::DrainReason;
use villein_model::io::{Caller, Conn, ConnEvent, ConnOp};
use villein_rpc::reload::{Reload, ReloadReport};
use villein_rpc::request::{Handshake, VERSION};
use villein_rpc::{Request, Response, Session, Text};

/// The service that the fault `change` drains, or returns.
const CHANGING_SERVICE: &str = "api";

/// The timeout of a drain that need not be confirmed. It outlasts the agent's first wait for `loaded`.
pub(super) const SHORT_TIMEOUT: Duration = Duration::from_secs(25);

/// The timeout of one that must be. It outlasts two of the slowest loads.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(75);

/// Time by which a drain may exceed its timeout.
const DRAIN_MARGIN: Duration = Duration::from_secs(10);

const RELOAD_TIME_MAX: Duration = Duration::from_mins(15);

const HANDSHAKE: u64 = 1;

#[derive(Default)]
pub(super) struct Commands {
    /// By their connections.
    running: BTreeMap<u64, Command>,
    /// The drains that wait for the next agent.
    interrupted: Vec<Drain>,
    reload_began: Instant,
    last_conn: u64,
}

struct Command {
    session: Session,
    deadline: Instant,
    /// `None` for a reload.
    drain: Option<(Drain, DrainClient)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Drain {
    pub(super) service: &'static str,
    pub(super) is_off: bool,
    pub(super) timeout: Duration,
}

impl Commands {
    pub(super) fn have_ended(&self) -> bool {
        self.running.is_empty() && self.interrupted.is_empty()
    }

    pub(super) fn is_any_overdue(&self, now: Instant) -> bool {
        self.running.values().any(|command| command.deadline < now)
    }

    pub(super) fn on_agent_killed(&mut self) {
        let drains = std::mem::take(&mut self.running).into_values().filter_map(|command| command.drain);
        self.interrupted.extend(drains.map(|(drain, _)| drain));
    }
}

impl FilesWorld {
    pub(super) fn begin_reload(&mut self) {
        self.note("COMMAND reload");
        self.env.rules.on_reload_requested();
        self.env.commands.reload_began = self.now;
        let conn = self.open_command(RELOAD_TIME_MAX, None);
        self.ask(conn, &Request::Reload(Reload::default()));
    }

    pub(super) fn begin_drain(&mut self, drain: Drain) {
        self.note(format_args!("COMMAND {drain:?}"));
        self.env.rules.on_drain_ordered(drain.service, drain.is_off);

        // The operator no longer waits for an earlier order that this one replaces.
        let is_replaced = |earlier: &Drain| earlier.service == drain.service;
        let Commands { running, interrupted, .. } = &mut self.env.commands;
        interrupted.retain(|earlier| !is_replaced(earlier));
        let replaced =
            running.iter().find(|(_, one)| one.drain.as_ref().is_some_and(|(one, _)| is_replaced(one)));
        if let Some((&conn, _)) = replaced {
            self.close_command(conn);
        }

        let (client, step) = DrainClient::start(Order {
            target: Target::Service(drain.service.into()),
            off: drain.is_off,
            seconds: 0,
            reason: DrainReason::default(),
            timeout_ns: drain.timeout.as_nanos() as u64,
        });
        let conn = self.open_command(drain.timeout + DRAIN_MARGIN, Some((drain, client)));
        self.continue_drain(conn, drain, step);
    }

    pub(super) fn change_services(&mut self) {
        let is_off = self.env.rules.is_drained(CHANGING_SERVICE);
        self.begin_drain(Drain { service: CHANGING_SERVICE, is_off, timeout: SHORT_TIMEOUT });
    }

    pub(super) fn repeat_drains(&mut self) {
        for drain in std::mem::take(&mut self.env.commands.interrupted) {
            self.begin_drain(drain);
        }
    }

    pub(super) fn on_connection(&mut self, conn: u64, op: ConnOp<'_>) {
        match op {
            ConnOp::Write(bytes) => self.on_bytes(conn, bytes),
            ConnOp::Drain => self.post_event(conn, ConnEvent::Drained),
            // A command that the agent disconnects never gets its reply, and becomes overdue.
            _ => {}
        }
    }

    fn on_bytes(&mut self, conn: u64, bytes: &[u8]) {
        let Some(Command { session, drain, .. }) = self.env.commands.running.get_mut(&conn) else { return };
        session.push(bytes);
        let mut responses = std::iter::from_fn(|| session.response().expect("the agent speaks RPC"));
        let Some((_, Response::Answer(error))) = responses.find(|(seq, _)| *seq != HANDSHAKE) else { return };

        let Some((drain, client)) = drain else {
            let reply = session.body().filter(|_| error.is_empty()).map(decode).ok_or(error);
            return self.end_reload_command(conn, &reply);
        };
        let answer = match session.body() {
            _ if !error.is_empty() => Answer::Refused(error),
            Some(body) => Answer::Blockers(decode(body)),
            None => Answer::Done,
        };
        let (drain, step) = (*drain, client.handle(answer));
        self.continue_drain(conn, drain, step);
    }

    fn end_reload_command(&mut self, conn: u64, reply: &Result<ReloadReport, Text>) {
        self.close_command(conn);
        let has_succeeded =
            reply.as_ref().is_ok_and(|report| report.is_applied && report.failures.is_empty());
        let reasons = reply.as_ref().map(|report| (&report.harm, &report.failures, &report.warnings));
        self.note(format_args!(
            "RESULT of the reload: exit status {}, {reasons:?}",
            u8::from(!has_succeeded)
        ));

        self.env.rules.on_reload_ended(self.now.since(self.env.commands.reload_began));
        if has_succeeded {
            let state = self.env.state();
            self.env.rules.on_reload_succeeded(&state, &self.hosts[0].files);
        } else {
            self.env.rules.on_reload_failed(reply.as_ref().is_ok_and(|report| report.has_recovered));
            if let Some(contents) = self.env.program.newest() {
                self.env.rules.on_running(contents);
            }
        }
    }

    fn continue_drain(&mut self, conn: u64, drain: Drain, step: Step) {
        let outcome = match step {
            Step::Change(request) => return self.ask(conn, &request),
            Step::Await(barrier) => return self.ask(conn, &Request::AwaitDrain(barrier)),
            Step::End(outcome) => outcome,
        };
        self.close_command(conn);

        match outcome {
            Outcome::Confirmed { .. } => {
                self.note(format_args!("RESULT for {}: confirmed", drain.service));
                if !drain.is_off {
                    let state = self.env.state();
                    self.env.rules.on_drain_confirmed(drain.service, &state, &self.hosts[0].files);
                }
            }
            Outcome::Unconfirmed(blockers) => {
                let blockers: Vec<&Text> = blockers.iter().map(|one| &one.what).collect();
                self.note(format_args!("RESULT for {}: not confirmed, {blockers:?}", drain.service));
            }
            Outcome::Refused(why) => panic!("the agent has refused to drain {}: {why}", drain.service),
        }
    }

    fn open_command(&mut self, time_max: Duration, drain: Option<(Drain, DrainClient)>) -> u64 {
        let commands = &mut self.env.commands;
        commands.last_conn += 1;
        let conn = commands.last_conn;
        commands
            .running
            .insert(conn, Command { session: Session::default(), deadline: self.now + time_max, drain });

        let from = SocketAddr::from(([127, 0, 0, 1], 40_000));
        self.post_event(conn, ConnEvent::Client { from, caller: Caller::Owner });
        self.ask(conn, &Request::Handshake(Handshake { version: VERSION }));
        conn
    }

    fn close_command(&mut self, conn: u64) {
        self.env.commands.running.remove(&conn);
        self.post_event(conn, ConnEvent::End);
    }

    fn ask(&mut self, conn: u64, request: &Request) {
        let mut bytes = Vec::new();
        self.env.commands.running.get_mut(&conn).expect("it runs").session.ask(request, &mut bytes);
        self.post(HOST, Duration::ZERO, Message::Data(Conn::Rpc(conn), bytes));
    }

    fn post_event(&mut self, conn: u64, event: ConnEvent<'static>) {
        self.post(HOST, Duration::ZERO, Input::Conn { conn: Conn::Rpc(conn), event });
    }
}

//! The context in which features, operations and client protocols run: the clock, the settings, the node (read-only), the
//! log, and two ways to act.
//!
//! [`Effect`]s stay inside the process; actions go to the [`Outbox`]. No part calls another one, so each borrows only
//! itself, and the effects have one order.

pub(crate) mod announced_prefixes;
pub(crate) mod broadcast;
pub(crate) mod buffers;
pub mod child;
pub(crate) mod counters;
pub(crate) mod effect;
pub(crate) mod fanout;
pub(crate) mod faults;
pub(crate) mod file_stamps;
pub(crate) mod host_records;
pub(crate) mod ids;
pub(crate) mod log;
pub(crate) mod member_cache;
pub(crate) mod part;
pub(crate) mod refusals;
pub(crate) mod request;
pub(crate) mod state_file;
pub(crate) mod telemetry;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod throttle;

use self::announced_prefixes::AnnouncedPrefixes;
use self::buffers::Buffers;
use self::counters::Counters;
use self::effect::{Effect, ReplyTo};
use self::file_stamps::FileStamps;
use self::ids::Ids;
use self::log::Log;
use self::member_cache::MemberCache;
use self::state_file::StateFiles;
use self::telemetry::Telemetry;
use crate::cx::faults::Faults;
use crate::cx::request::{RequestId, Response};
use crate::io::Outbox;
use crate::limits::ORDINARY_INTERVAL;
use villein_config::{LogFormat, Settings};
use villein_core::catalog::{List, Lists};
use villein_core::io::StreamId;
use villein_core::text::Text;
use villein_model::contact::StaleReason;
use villein_model::elections;
use villein_model::io::Clock;
use villein_model::leaders::Leaders;
use villein_model::peer::PeerMessage;
use villein_model::presence::Presence;
use villein_model::service::Services;
use villein_model::text::escape;
use villein_model::voters::Voters;

use std::collections::VecDeque;
use std::net::SocketAddr;
use villein_core::Node;
use villein_core::command::Command;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};

/// Context of a part while it handles something.
pub(crate) struct Cx<'a> {
    pub(crate) clock: Clock,
    pub(crate) settings: &'a Settings,
    pub(crate) node: &'a Node,
    /// Why the member list may be wrong.
    pub(crate) stale: Option<StaleReason>,
    /// Why members or their tags may be missing. One that is only awaited is not: it keeps its place from the snapshot.
    pub(crate) incomplete: Option<StaleReason>,
    /// The instances of all hosts.
    pub(crate) services: &'a Services,
    /// The catalog's part of them, for its versions and sizes.
    pub(crate) lists: &'a Lists,
    /// Whether none of them is missing because this agent has just started.
    pub(crate) knows_instances: bool,
    /// The leaders of all duties.
    pub(crate) leaders: &'a Leaders,
    /// The managed voters.
    pub(crate) voters: &'a Voters,

    pub(crate) member_cache: &'a mut MemberCache,
    pub(crate) announced_prefixes: &'a mut AnnouncedPrefixes,
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) counters: &'a mut Counters,
    pub(crate) faults: &'a mut Faults,
    pub(crate) state_files: &'a mut StateFiles,
    pub(crate) file_stamps: &'a mut FileStamps,
    pub(crate) ids: &'a mut Ids,
    pub(crate) log: &'a mut Log,
    pub(crate) telemetry: &'a mut Telemetry,
    pub(crate) effects: &'a mut VecDeque<Effect>,
    pub(crate) out: &'a mut Outbox,
}

impl Cx<'_> {
    /// A number that grows with every change of a member, an instance or a leader.
    pub(crate) fn changes(&self) -> u64 {
        self.node.changes() + self.lists.changes() + self.leaders.changes()
    }

    /// Whether this is the name of a duty, on this host or another. Duties and locks share their names.
    pub(crate) fn is_duty(&self, name: &[u8]) -> bool {
        self.settings.dynamic.duty_names().any(|duty| **duty == *name)
            || self.leaders.knows(name, self.clock.unix_seconds)
    }

    /// Whether it is certain that there is no lease to list or move.
    pub(crate) fn lacks_leases(&self) -> bool {
        self.voters.are_absent()
            && self.settings.dynamic.duties_without_quorum().next().is_none()
            && !elections::exist(self.lists)
    }

    /// Why the instances of services may be wrong. Files, DNS, HTTP and the Consul API all wait for this one condition.
    pub(crate) fn stale_services(&self) -> Option<StaleReason> {
        self.incomplete.or((!self.knows_instances).then_some(StaleReason::AwaitingInstances))
    }

    /// The list of a host, if a lasting decision may rest on its markers. A host that has failed cannot withdraw a marker,
    /// and the list of one that has just returned may be from its previous boot.
    pub(crate) fn confirmed_list(&self, host: &Text) -> Option<&List> {
        let is_confirmed = Presence::of(host, self.node).is_alive() && !self.lists.is_withheld(host);
        self.lists.get(host).filter(|_| is_confirmed).map(|list| &**list)
    }

    /// Appends a line to the log. The caller escapes the parts of `text` that come from outside.
    pub(crate) fn log(&mut self, level: Level, component: &'static str, text: &str) {
        self.log.write(self.clock, (level, component), text, None, self.out);
    }

    /// Appends a line that clients can cause at will, unless there were many of the same kind lately.
    pub(crate) fn log_sparingly(
        &mut self,
        kind: &'static str,
        (level, component): (Level, &'static str),
        text: &str,
    ) {
        if self.log.admits(kind, (level, component), self.clock.now) {
            self.log(level, component, text);
        }
    }

    /// Appends a line that the monitor on connection `conn` does not get.
    pub(crate) fn log_hidden(&mut self, conn: u64, level: Level, component: &'static str, text: &str) {
        self.log.write(self.clock, (level, component), text, Some(conn), self.out);
    }

    /// Counts a wrong token. The log tells the number once a minute, with the address of the client that has shown the
    /// last one.
    pub(crate) fn count_wrong_token(&mut self, peer: SocketAddr) {
        if let Some(total) = self.counters.tokens.add_within(ORDINARY_INTERVAL, self.clock.now, 1) {
            let from =
                if peer.ip().is_unspecified() { "the Unix socket".to_owned() } else { peer.to_string() };
            let text = format!("Invalid token from {from} ({total} so far)");
            self.log(Level::Warn, "agent.ipc", &text);
        }
    }

    /// Measured time since the host has booted, including any sleep.
    pub(crate) fn uptime(&self) -> Duration {
        self.clock.now.since(Instant::ORIGIN).saturating_add(self.settings.uptime_ahead.unwrap_or_default())
    }

    /// ID of the boot from which [`uptime`](Cx::uptime) counts; `None` if its values mean nothing to the next agent.
    pub(crate) fn uptime_origin(&self) -> Option<&str> {
        Some(&*self.settings.process_env.boot)
            .filter(|boot| !boot.is_empty() && self.settings.uptime_ahead.is_some())
    }

    /// Prints a state or an error: `==> text` (agent.md 1.1), with control characters escaped.
    pub(crate) fn announce(&mut self, text: &str) {
        self.print(&format!("==> {}\n", escape::block(text.as_bytes())));
    }

    /// Prints text that is not a log line. With JSON logs it goes to standard error, to keep it out of the log.
    pub(crate) fn print(&mut self, text: &str) {
        match self.settings.log_format {
            LogFormat::Text => self.out.print(text.as_bytes()),
            LogFormat::Json => self.out.print_error(text.as_bytes()),
        }
    }

    pub(crate) fn emit(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    /// Sends a response to a client.
    pub(crate) fn respond(&mut self, client: RequestId, response: Response) {
        self.emit(Effect::Respond(client, response));
    }

    /// Sends a message to another agent, in a call that is open.
    pub(crate) fn send(&mut self, call: StreamId, message: &PeerMessage<'_>) {
        self.command(ReplyTo::Nobody, Command::Say { call, body: message.encode() });
    }

    pub(crate) fn hang_up(&mut self, call: StreamId) {
        self.command(ReplyTo::Nobody, Command::HangUp(call));
    }

    /// Sends a command to the node.
    pub(crate) fn command(&mut self, waiter: ReplyTo, command: Command) {
        self.emit(Effect::Command(waiter, command));
    }

    /// Sends a command to the node before all queued effects, because the decision for it depends on the node's
    /// present state.
    pub(crate) fn command_now(&mut self, waiter: ReplyTo, command: Command) {
        self.effects.push_front(Effect::Command(waiter, command));
    }
}

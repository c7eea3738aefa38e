//! This node goes and is to come back: it tells the members that understand that (native.md 11).
//!
//! Each one is told directly, again and again until it confirms. Gossip would not do: older nodes do not pass the word
//! on, and it must arrive before the plain leave that they do pass on. The command ends when all that run have confirmed,
//! or after a probe timeout. Others are still told during the leave, because their next agents may have started by then.
//! The invariant: the command is answered once.

use super::entry::Phase;
use super::{Due, Serf};
use crate::command::{CommandId, Outage, Reply};
use crate::cx::Cx;
use crate::limits;
use crate::member::Status;
use crate::note::Note;
use crate::swim::send_to_native;
use crate::text::Text;
use crate::time::Duration;
use crate::wire::message::{Absent, Cause, JoinIntent, Message, SerfMessage};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Rounds for which the command waits; together they take a probe timeout.
const AWAITED_ROUNDS: u32 = 5;

/// Rounds after which nobody is told any more.
const ROUNDS: u32 = 20;

/// The announcement of this node.
#[derive(Clone, Debug)]
pub(super) struct Departure {
    /// Its Lamport time, which the leave intent gets too.
    pub(super) ltime: u64,
    cause: Cause,
    within_ms: u64,
    /// The command, until it is answered.
    command: Option<CommandId>,
    unconfirmed: BTreeMap<Text, SocketAddr>,
    /// Members that the present round has not told yet.
    untold: Vec<SocketAddr>,
    rounds: u32,
}

impl Departure {
    /// Whether the member with this name has yet to confirm the announcement.
    pub(super) fn awaits(&self, name: &[u8]) -> bool {
        self.unconfirmed.contains_key(name)
    }

    fn word<'a>(&self, node: &'a [u8]) -> Absent<'a> {
        Absent { ltime: self.ltime, node, cause: self.cause, within_ms: self.within_ms }
    }
}

impl Serf {
    /// Begins the announcement. A node that behaves like an older one has nothing to say, nor has one that leaves already.
    pub(super) fn announce_absence(&mut self, id: CommandId, outage: Outage, cx: &mut Cx<'_>) {
        if !self.settings.knows_absences || !self.leaving.is_here() {
            return cx.out.reply(id, Reply::Done);
        }
        self.leaving.begin_absence();
        self.hand_over_events();
        let (cause, within) = match outage {
            Outage::Restart => (Cause::Restart, limits::RESTART),
            Outage::Shutdown(within) => (Cause::Shutdown, within),
        };
        let name = self.home.name.clone();
        // The snapshot does not say which program a member has, but only newer ones announce a restart.
        let understand = self.members.entries().filter(|(identity, entry)| {
            let understands = identity.versions().know_absences() || entry.phase == Phase::Restarting;
            understands && entry.status.is_here() && *identity.name() != *name
        });
        let unconfirmed =
            understand.map(|(identity, _)| (identity.name().into(), identity.socket_addr())).collect();
        let departure = Departure {
            ltime: self.members.clock.tick(),
            cause,
            within_ms: u64::try_from(within.as_millis()).unwrap_or(u64::MAX),
            command: Some(id),
            unconfirmed,
            untold: Vec::new(),
            rounds: 0,
        };
        self.changing(&name, cx, |serf, cx| serf.on_announcement(&departure.word(&name), Phase::Going, cx));
        self.departure = Some(departure);
        self.on_departure_due(cx);
    }

    /// Tells the next members.
    pub(super) fn on_departure_due(&mut self, cx: &mut Cx<'_>) {
        let Some(departure) = &mut self.departure else { return };
        if departure.untold.is_empty() {
            departure.rounds += 1;
            departure.untold = departure.unconfirmed.values().copied().collect();
        }
        if departure.rounds <= ROUNDS && !departure.untold.is_empty() {
            let (at_once, pause) = limits::TOLD_AT_ONCE;
            let message = Message::Serf(SerfMessage::Absent(departure.word(&self.home.name)));
            for to in departure.untold.drain(departure.untold.len().saturating_sub(at_once)..) {
                send_to_native(to, &message, cx);
            }
            let round: Duration = self.settings.probe_timeout / AWAITED_ROUNDS;
            let wait = if departure.untold.is_empty() { round.max(pause) } else { pause };
            self.timers.set(Due::Departure, cx.now + wait);
        }
        self.end_announcement(cx);
    }

    /// Handles the confirmation of a member.
    pub(super) fn on_noted(&mut self, noted: &JoinIntent<'_>, cx: &mut Cx<'_>) {
        if let Some(departure) = self.departure.as_mut().filter(|departure| departure.ltime == noted.ltime) {
            departure.unconfirmed.remove(noted.node);
            self.end_announcement(cx);
        }
    }

    /// Answers the command if nobody is worth waiting for any more. Members that go themselves may have ended already, so
    /// they get one round.
    fn end_announcement(&mut self, cx: &mut Cx<'_>) {
        let Serf { departure: Some(departure), members, .. } = self else { return };
        let stays = |name: &&Text| match members.plain(name) {
            Status::Alive if !members.phase(name).is_expected() => true,
            plain => plain.is_here() && departure.rounds <= 1,
        };
        let mut missing = departure.unconfirmed.keys().filter(stays).peekable();
        let is_over = missing.peek().is_none() || departure.rounds > AWAITED_ROUNDS;
        if let Some(id) = departure.command.take_if(|_| is_over) {
            if let count @ 1.. = missing.count() {
                cx.note(Note::AbsenceUnconfirmed { count });
            }
            cx.out.reply(id, Reply::Done);
        }
    }
}

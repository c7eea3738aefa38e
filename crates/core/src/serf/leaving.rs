//! Leaving, forcing others to leave, and changing tags: commands that end when a broadcast has been gossiped
//! (gossip.md 12, 13.15, 13.16).
//!
//! A leave waits three times: for the gossip of its intent, for the gossip of this node's own death, and for the other
//! nodes to hear of it. The intent comes first, because the others would otherwise take the death for a failure. In a
//! hurried leave, each wait also ends when all members have confirmed that they know what this node knows (native.md 11.1).
//! The invariant: whatever waits for a broadcast also has a timer.

use std::collections::BTreeMap;

use super::presence::Source;
use super::{Due, Serf};
use crate::backoff::Backoff;
use crate::broadcast::{SerfQueue, Token};
use crate::command::{CommandError, CommandId, Reply, Size};
use crate::cx::Cx;
use crate::limits;
use crate::member::{Status, Tags};
use crate::note::Note;
use crate::swim::Swim;
use crate::text::Text;
use crate::time::{Duration, Instant};
use crate::wire::message::{LeaveIntent, Message, SerfMessage, View};
use crate::wire::serf::encode_meta;

/// Times that a member is asked about each broadcast of a leave. Its acks take gossip along that others may need.
const CHECKS: u32 = 6;

/// The first pause between two checks is this fraction of a gossip interval: the few hops that forwarding needs.
const CHECK_PAUSE_DIVISOR: u32 = 50;

/// Progress of this node's leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Here,
    /// This node has announced an absence. It may end without a leave.
    Absent,
    Leaving,
    Left,
}

/// Purpose of a broadcast, which decides what follows when it has been gossiped.
#[derive(Clone, Copy, Debug)]
enum Wait {
    LeaveIntent,
    OwnDeath,
    Removal(CommandId),
    TagUpdate(CommandId),
}

/// Progress of the leave, and the commands that wait.
#[derive(Clone, Debug)]
pub(super) struct Leaving {
    stage: Stage,
    /// Whether the application has no use for the time in which the leave propagates.
    is_hurried: bool,
    /// Lamport time of the intent, once the leave has begun.
    ltime: u64,
    /// Times that the members have been asked about the last broadcast of the leave.
    checks: u32,
    leavers: Vec<CommandId>,
    waits: BTreeMap<Token, Wait>,
    /// The members that this node has forced out while they seemed alive, each with the end of its race with their announcement.
    forced: BTreeMap<Text, Instant>,
}

impl Leaving {
    pub(super) fn new() -> Leaving {
        Leaving {
            stage: Stage::Here,
            is_hurried: false,
            ltime: 0,
            checks: 0,
            leavers: Vec::new(),
            waits: BTreeMap::new(),
            forced: BTreeMap::new(),
        }
    }

    /// Whether neither a leave nor an absence has begun.
    pub(super) fn is_here(&self) -> bool {
        self.stage == Stage::Here
    }

    /// Records that this node has announced an absence. From now on it does not say that it stays, which would end that.
    pub(super) fn begin_absence(&mut self) {
        self.stage = Stage::Absent;
    }
}

impl Serf {
    /// Leaves gracefully. Further leave commands wait for the end of the first.
    pub(super) fn leave(
        &mut self,
        id: CommandId,
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        match self.leaving.stage {
            Stage::Left => {
                cx.out.reply(id, Reply::Done);
                return Ok(());
            }
            Stage::Leaving if self.leaving.leavers.len() >= limits::WAITING_COMMANDS => {
                return Err(CommandError::Busy);
            }
            Stage::Leaving => {
                self.leaving.leavers.push(id);
                return Ok(());
            }
            Stage::Here => self.snapshot.on_leave(cx.now, cx.out),
            // The next process goes on with the cluster of this one.
            Stage::Absent => {}
        }
        self.hand_over_events();
        self.leaving.stage = Stage::Leaving;
        self.leaving.leavers.push(id);
        let name = self.home.name.clone();
        let announced = self.departure.as_ref().map(|departure| departure.ltime);
        let ltime = announced.unwrap_or_else(|| self.members.clock.tick());
        self.leaving.ltime = ltime;
        match self.send_leave_intent(LeaveIntent { ltime, node: &name, prune: false }, swim, cx) {
            Some(token) => self.await_leave_broadcast(token, Wait::LeaveIntent, cx),
            None => self.announce_death(swim, cx),
        }
        Ok(())
    }

    pub(crate) fn hurry_leave(&mut self) {
        self.leaving.is_hurried = true;
    }

    /// Declares a failed member as left. A member that is alive refutes it.
    pub(super) fn force_leave(
        &mut self,
        id: CommandId,
        name: &Text,
        prune: bool,
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        self.stop_awaiting_word(name, cx);

        // If a member that is there were forgotten, the two layers would disagree (gossip.md 20.3).
        if prune && self.members.status(name) == Status::Alive && !self.awaits(name) {
            return Err(CommandError::MemberAlive(name.clone()));
        }
        if self.leaving.waits.len() >= limits::WAITING_COMMANDS {
            return Err(CommandError::Busy);
        }

        self.leaving.forced.retain(|_, until| cx.now < *until);
        if self.members.status(name) == Status::Alive && !self.members.phase(name).is_open() {
            self.leaving.forced.insert(name.clone(), cx.now + self.settings.probe_interval);
        }

        // A member that only the snapshot names is not probed, so nothing else would complete its leave.
        self.give_up(name, false, cx);
        let intent = LeaveIntent { ltime: self.members.clock.tick(), node: name, prune };
        match self.send_leave_intent(intent, swim, cx) {
            Some(token) => self.await_broadcast(token, Wait::Removal(id), cx),
            None => cx.out.reply(id, Reply::Done),
        }
        Ok(())
    }

    /// Repeats a force-leave that has crossed the member's announcement of an absence, which would otherwise outrank it.
    /// A script that stops an agent and removes it at once sends the two within milliseconds.
    pub(super) fn repeat_force_leave(&mut self, name: &[u8], cx: &mut Cx<'_>) {
        if self.leaving.forced.remove(name).is_some_and(|until| cx.now < until) {
            let intent = LeaveIntent { ltime: self.members.clock.tick(), node: name, prune: false };
            self.on_leave_intent(&intent, Source::Message, cx);
        }
    }

    /// Replaces the tags of this node.
    pub(super) fn set_tags(
        &mut self,
        id: CommandId,
        tags: Tags,
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        let meta = self.encode_tags(&tags)?;
        if swim.incarnation() == u32::MAX {
            return Err(CommandError::LastIncarnation);
        }
        self.home.tags = tags;
        let token = cx.broadcasts.token();
        swim.update_meta(&meta, token, cx);
        if swim.others_live() {
            self.await_broadcast(token, Wait::TagUpdate(id), cx);
        } else {
            cx.out.reply(id, Reply::Done);
        }
        Ok(())
    }

    /// Checks whether this node could have these tags now.
    pub(crate) fn check_tags(&self, tags: &Tags) -> Result<(), CommandError> {
        self.encode_tags(tags).map(drop)
    }

    fn encode_tags(&self, tags: &Tags) -> Result<Vec<u8>, CommandError> {
        if !self.leaving.is_here() {
            return Err(CommandError::TagsAfterLeave);
        }
        let mut meta = Vec::new();
        encode_meta(tags, self.settings.protocol, &mut meta);
        if meta.len() > limits::META {
            let size = Size::of_tags(tags, meta.len());
            return Err(CommandError::TagsTooLong { limit: limits::META, size });
        }
        if self.leaving.waits.len() >= limits::WAITING_COMMANDS {
            return Err(CommandError::Busy);
        }
        Ok(meta)
    }

    /// Handles a broadcast that was gossiped often enough, or displaced.
    pub(crate) fn on_broadcast_finished(&mut self, token: Token, swim: &mut Swim, cx: &mut Cx<'_>) {
        self.timers.cancel(Due::Broadcast(token));
        self.end_wait(token, true, swim, cx);
    }

    /// Handles a broadcast that took too long.
    pub(super) fn on_broadcast_timeout(&mut self, token: Token, swim: &mut Swim, cx: &mut Cx<'_>) {
        self.end_wait(token, false, swim, cx);
    }

    /// Ends the waits for broadcasts if no other node is left to hear them. Must be called after a node went.
    pub(super) fn end_waits_if_alone(&self, swim: &Swim, cx: &mut Cx<'_>) {
        if !self.leaving.waits.is_empty() && !swim.others_live() {
            for token in self.leaving.waits.keys() {
                cx.broadcasts.finish(*token);
            }
        }
    }

    /// Ends the leave, because the other nodes have had the time to hear of it.
    pub(super) fn on_left(&mut self, cx: &mut Cx<'_>) {
        self.leaving.stage = Stage::Left;
        self.timers.cancel(Due::LeaveCheck);
        self.deliver_all(cx);
        for id in std::mem::take(&mut self.leaving.leavers) {
            cx.out.reply(id, Reply::Done);
        }
    }

    /// Applies a leave intent of this node, and gossips it; `None` if there is no other node to hear it.
    ///
    /// All nodes that are there hear it, including its subject: a subject that is alive must be able to refute.
    fn send_leave_intent(
        &mut self,
        intent: LeaveIntent<'_>,
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) -> Option<Token> {
        self.on_leave_intent(&intent, Source::Own, cx);
        if !swim.others_live() {
            return None;
        }
        let token = cx.broadcasts.token();
        self.spread(SerfQueue::Intents, SerfMessage::Leave(intent), Some(token), cx);
        Some(token)
    }

    fn await_broadcast(&mut self, token: Token, wait: Wait, cx: &mut Cx<'_>) {
        self.leaving.waits.insert(token, wait);
        self.timers.set(Due::Broadcast(token), cx.now + self.settings.broadcast_timeout);
    }

    fn end_wait(&mut self, token: Token, in_time: bool, swim: &mut Swim, cx: &mut Cx<'_>) {
        let Some(wait) = self.leaving.waits.remove(&token) else { return };
        let reply = |error| if in_time { Reply::Done } else { Reply::Failed(error) };
        match wait {
            Wait::Removal(id) => cx.out.reply(id, reply(CommandError::RemovalTimedOut)),
            Wait::TagUpdate(id) => cx.out.reply(id, reply(CommandError::UpdateTimedOut)),
            Wait::LeaveIntent | Wait::OwnDeath => {
                if !in_time {
                    cx.note(Note::LeaveTimeout { after: self.settings.broadcast_timeout });
                }
                match wait {
                    Wait::LeaveIntent => self.announce_death(swim, cx),
                    _ => self.let_it_propagate(swim, cx),
                }
            }
        }
    }

    fn announce_death(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        let token = cx.broadcasts.token();
        swim.leave(token, cx);
        if swim.others_live() {
            self.await_leave_broadcast(token, Wait::OwnDeath, cx);
        } else {
            self.let_it_propagate(swim, cx);
        }
    }

    /// Awaits a broadcast of this node's leave. A hurried leave also asks the members whether they have it.
    fn await_leave_broadcast(&mut self, token: Token, wait: Wait, cx: &mut Cx<'_>) {
        self.await_broadcast(token, wait, cx);
        if self.leaving.is_hurried {
            self.leaving.checks = 0;
            self.timers.set(Due::LeaveCheck, cx.now);
        }
    }

    /// Asks the members that have not confirmed the leave yet.
    pub(super) fn on_leave_check_due(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        // A view omits the members that are gone, so it does not tell a leave from a failure. But a member that
        // acknowledges a packet with the intent knows that this is a leave.
        let intent = LeaveIntent { ltime: self.leaving.ltime, node: &self.home.name, prune: false };
        swim.check_views(&Message::Serf(SerfMessage::Leave(intent)), cx);

        let pause =
            Backoff::unbounded(self.settings.gossip_interval / CHECK_PAUSE_DIVISOR).nth(self.leaving.checks);
        self.leaving.checks += 1;
        if self.leaving.checks < CHECKS {
            self.timers.set(Due::LeaveCheck, cx.now + pause);
        }
    }

    /// Ends the present wait of the leave, if the last member has just confirmed it.
    pub(super) fn on_view_confirmed(&mut self, swim: &Swim, cx: &mut Cx<'_>) {
        if self.leaving.stage != Stage::Leaving || self.may_be_unheard(swim, cx.view) {
            return;
        }
        let mut waits = self.leaving.waits.iter();
        match waits.find(|(_, wait)| matches!(wait, Wait::LeaveIntent | Wait::OwnDeath)) {
            Some((token, _)) => cx.broadcasts.finish(*token),
            None => self.timers.set(Due::Left, cx.now),
        }
    }

    fn let_it_propagate(&mut self, swim: &Swim, cx: &mut Cx<'_>) {
        let is_needless = self.leaving.is_hurried && !self.may_be_unheard(swim, cx.view);
        let delay = if is_needless { Duration::ZERO } else { self.settings.leave_propagate_delay };
        self.timers.set(Due::Left, cx.now + delay);
    }

    /// Whether another node may still lack something that this node has to say.
    fn may_be_unheard(&self, swim: &Swim, view: View) -> bool {
        // A join may have reached a node that is no member yet, and views show neither unfired events nor removals.
        let is_removing = self.leaving.waits.values().any(|wait| matches!(wait, Wait::Removal(_)));
        if self.joining.is_running() || !self.queued_events.is_empty() || is_removing {
            return true;
        }

        let mut others = self.members.entries().filter(|(identity, _)| *identity.name() != *self.home.name);
        others.any(|(identity, entry)| {
            let name = identity.name();
            let lacks_absence = self.departure.as_ref().is_some_and(|departure| departure.awaits(name));
            let is_informed = swim.has_confirmed(name, view) && !lacks_absence;
            // A failed member may be alive, and the next agent of an absent one may have started.
            entry.phase.is_open() || (entry.plain != Status::Left && !is_informed)
        })
    }
}

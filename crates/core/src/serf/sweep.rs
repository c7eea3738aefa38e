//! Probes the [awaited](super::restored_members) members of the snapshot, many at a time (native.md 10).
//!
//! An attempt to [rejoin](super::rejoining) costs two whole states or a TCP timeout, so only a few run at once. A probe is
//! one short ping over TCP, which tells a refusal from silence also where ICMP is filtered. A node that is alone learns
//! from it whom to try first, and nothing else: its own network may be down. Once it has reached its cluster, it gives up
//! the members that are unreachable. Most starts are over before the first probe.
//!
//! If a large cluster boots as a whole, each node probing all others would be quadratic. So a node that is alone widens its search
//! step by step, and members that all await are left to a few surveyors, whose [reports](super::failure_reports) the others get.
//!
//! The invariant: at most one probe of a member is under way.

use std::collections::BTreeMap;

use super::entry::Memory;
use super::restored_members::LONELY;
use super::{Due, Serf, restart_probe};
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::limits;
use crate::swim::Swim;
use crate::text::Text;
use crate::time::{Duration, Instant};

/// Awaited members that are always probed together.
const FEW: usize = 16;
/// Factor by which a node that gets no answer widens its search.
const WIDENING: usize = 4;
/// A node becomes a surveyor with a chance of so many among the live nodes that it first meets. The first nodes of a boot all do.
const SURVEYORS: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// Members that wait for room.
    queue: Vec<Text>,
    /// Members that are being probed, and since when.
    probing: BTreeMap<Text, Instant>,
    /// Time at which the first state of another node arrived.
    contact: Option<Instant>,
    /// Whether the timer is set for a sweep before the periodic one.
    is_soon: bool,
    /// Probes that may be under way while this node is alone, and whether one was answered since that was last raised.
    width: usize,
    has_answer: bool,
    is_surveyor: bool,
    /// Selects the member for an inquiry. All are asked in turn, because only one may remember a leave.
    turn: Option<usize>,
}

impl Sweep {
    /// Whether the first state of another node has arrived at least this long ago.
    pub(super) fn has_contact_for(&self, time: Duration, now: Instant) -> bool {
        self.contact.is_some_and(|contact| now.since(contact) >= time)
    }
}

impl Serf {
    /// Plans a sweep for the members that are still awaited when answers and gossip have had time to arrive.
    pub(super) fn sweep_soon(&mut self, now: Instant) {
        if self.awaited() > 0 && !std::mem::replace(&mut self.sweep.is_soon, true) {
            self.timers.set(Due::Sweep, now + self.settings.knock_timeout);
        }
    }

    /// Handles the arrival of a state. After the first one of another node, failed probes count.
    pub(super) fn sweep_after_contact(&mut self, swim: &Swim, cx: &mut Cx<'_>) {
        let now = cx.now;
        if self.sweep.contact.is_none() && swim.others_live() {
            self.sweep.contact = Some(now);
            self.sweep.is_surveyor = self.awaited() > FEW && cx.rng.below(swim.live_nodes()) < SURVEYORS;
            self.sweep_soon(now);
            self.plan_inquiry(now);
        }
    }

    fn plan_inquiry(&mut self, now: Instant) {
        let is_early = self.sweep.contact.is_some_and(|contact| now < contact + limits::RESTART);
        if is_early && self.awaited() > 0 {
            self.timers
                .set(Due::Inquiry, now + self.settings.probe_interval.max(self.settings.knock_timeout));
        }
    }

    /// Asks the cluster again about the awaited members. One that was only suspect in the first state may have failed since,
    /// and the membership layer ignores gossip about nodes that it has not found.
    pub(super) fn on_inquiry_due(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        if self.awaited() > 0 && self.leaving.is_here() {
            let turn = self.sweep.turn.get_or_insert_with(|| cx.rng.below(limits::NODES));
            *turn += 1;
            swim.compare_in_turn(*turn, cx);
            self.plan_inquiry(cx.now);
        }
    }

    /// Begins a sweep, and plans the next one. One is due when members that refuse connections have had their time.
    pub(super) fn on_sweep_due(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        self.sweep.is_soon = false;
        let uptime = cx.now.since(self.started);
        if self.awaited() == 0 || !self.leaving.is_here() || (uptime >= LONELY && !swim.others_live()) {
            return;
        }
        if self.sweep.queue.is_empty() {
            let awaited = self.members.entries().filter(|(_, entry)| entry.memory != Memory::Found);
            self.sweep.queue = awaited.map(|(identity, _)| identity.name().into()).collect();
            if self.sweep.queue.len() > FEW {
                cx.rng.shuffle(&mut self.sweep.queue);
            }
        }
        let from = if uptime < limits::RESTART { self.started } else { cx.now };
        self.timers.set(Due::Sweep, from + limits::RESTART);
        if !std::mem::take(&mut self.sweep.has_answer) {
            self.sweep.width = (self.sweep.width * WIDENING).clamp(FEW, limits::SWEPT_AT_ONCE);
        }
        self.probe_queued(swim, cx);
        let is_narrow = self.sweep.contact.is_none() && self.sweep.width < limits::SWEPT_AT_ONCE;
        if is_narrow && !self.sweep.queue.is_empty() {
            self.timers.set(Due::Sweep, cx.now + self.settings.knock_timeout / 2);
        }
    }

    /// Whether to probe a member now, in a sweep of many.
    fn is_own_share(&self, name: &Text, now: Instant) -> bool {
        let Some(contact) = self.sweep.contact else { return true };
        // Until then a silent member would not be given up anyway.
        let is_survey_due = self.sweep.is_surveyor && now.since(contact) >= self.settings.tcp_timeout;
        self.members.memory(name) == Memory::Old || is_survey_due || now.since(contact) >= limits::RESTART
    }

    fn probe_queued(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        let end = cx.now + self.settings.knock_timeout.saturating_mul(restart_probe::SILENT);
        let width = if self.sweep.contact.is_some() { usize::MAX } else { self.sweep.width };
        while self.sweep.probing.len() < width.min(limits::SWEPT_AT_ONCE) {
            let Some(name) = self.sweep.queue.pop() else { return };
            let Some((identity, _)) = self.members.get(&name) else { continue };
            if !self.awaits(&name) || self.sweep.probing.contains_key(&name) {
                continue;
            }
            if self.awaited() <= FEW || self.is_own_share(&name, cx.now) {
                swim.sweep(identity.socket_addr(), name.clone(), end, cx);
                self.sweep.probing.insert(name, cx.now);
            } else {
                self.sweep_soon(cx.now);
            }
        }
    }

    /// Handles the result of a probe.
    pub(super) fn on_swept(
        &mut self,
        name: &Text,
        result: &Result<(), ExchangeError>,
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) {
        let Some(began) = self.sweep.probing.remove(name) else { return };
        if !self.leaving.is_here() {
            return;
        }
        let contact = self.sweep.contact.filter(|_| swim.others_live() && !swim.is_in_minority());
        match (result, contact) {
            _ if !self.awaits(name) => {}
            (Ok(()), _) => {
                self.sweep.has_answer = true;
                self.rejoin_first(name, swim, cx);
            }
            (Err(why), Some(contact)) if why.is_unreachable() => {
                // Another node knows the member and reports no failure. All hosts may be booting, some more slowly.
                let is_shared = self.members.memory(name) == Memory::Shared;
                let patience = if is_shared { self.settings.tcp_timeout } else { Duration::ZERO };
                if began >= contact && cx.now.since(contact) >= patience {
                    self.give_up(name, true, cx);
                } else {
                    self.sweep_soon(cx.now);
                }
            }
            (Err(why), Some(_)) if why.is_refusal() || why.is_broken_off() => {
                self.on_missed(name, why, true, cx);
            }
            (Err(_), _) => {}
        }
        self.probe_queued(swim, cx);
    }
}

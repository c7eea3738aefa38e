//! Members of an earlier life: what the snapshot says of them, until they are found or given up.
//!
//! A node that starts has the members of before in its table, with their tags, so that nothing that follows the members
//! sees fewer of them because this node was restarted. Those that had failed or were away still are, with their times.
//! Others are alive until they answer or fail. The view of a [running member](super::failure_reports) overrides the snapshot.
//! The application hears of a member when it is found, as in any other life; of one that is given up it hears that it was
//! there and has failed.
//!
//! A host that refuses a connection lives: its agent may be being restarted too, unless a node that knows all members does
//! not know it. One that is silent has failed, but only if this node hears others, or the application or an operator says so.
//!
//! The invariant: a member that is awaited is looked for ([`rejoining`](super::rejoining),
//! [`sweep`](super::sweep)).

use super::entry::{Memory, Phase};
use super::{Due, Serf};
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::identity::Identity;
use crate::limits;
use crate::member::{Status, Versions, WireAddr};
use crate::snapshot::{Details, Restored};
use crate::text::Text;
use crate::time::{Duration, FIRST_DATE, Instant, Moment};
use crate::wire::message::Cause;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Time for which a node that hears nobody waits for others that are silent. A host may be up minutes before its network.
pub(super) const LONELY: Duration = Duration::from_mins(5);

impl Serf {
    /// Takes the members of the snapshot into the table, once, and reports the notes about the snapshot.
    pub(crate) fn restore_members(&mut self, cx: &mut Cx<'_>) {
        let Some(past) = self.past.take() else { return };
        let Restored { alive, failed, away, details, oddities, .. } = *past;
        for note in oddities {
            cx.note(note);
        }
        if self.settings.knows_absences && !alive.is_empty() {
            self.missed_absences.until = cx.now + limits::RESTART;
        }
        let home = SocketAddr::new(self.home.addr.ip(), self.home.port);
        let places = [(alive, Status::Alive), (failed, Status::Failed), (away, Status::Left)];
        let places = places
            .into_iter()
            .flat_map(|(places, status)| places.into_iter().map(move |place| (place, status)));
        let me = self.home.name.clone();
        for ((name, addr), status) in places.filter(|((name, _), _)| *name != me) {
            let details = details.get(&name).cloned().unwrap_or_default();
            let (phase, within) = absence(status, &details, cx.date);
            // A host that was away has failed since its time was over.
            let went =
                if (status, phase) == (Status::Left, Phase::Overdue) { details.until } else { details.since };
            let gone = time_since(went, cx.date);
            let is_reaped = phase.shows(status) == Status::Failed && gone >= self.settings.timeouts.failed;
            // At this address this node had another name.
            if addr == home || is_reaped {
                self.snapshot.forget(name, cx);
                continue;
            }
            let since = Moment::before(cx.now, gone);
            if self.members.restore(identity(&name, addr, &details), (status, phase), since)
                && phase.is_open()
            {
                let is_shutdown = details.is_shutdown || status == Status::Left;
                let cause = if is_shutdown { Cause::Shutdown } else { Cause::Restart };
                self.expect(&name, (details.announced, cause), within, cx);
                if let Some(announcement) = self.absences.get_mut(&name) {
                    announcement.is_restored = phase == Phase::Restarting;
                }
            }
        }
        cx.broadcasts.serf_members = self.members.len();
        self.failure_reporter.recalled = cx.now;
        self.sweep_soon(cx.now);
    }

    /// Number of members of an earlier life that have neither been found nor given up.
    pub(crate) fn awaited(&self) -> usize {
        self.members.awaited()
    }

    /// Time since this member left or failed; `None` if it is here or unknown.
    pub(crate) fn gone_for(&self, name: &[u8], now: Instant) -> Option<Duration> {
        self.members.gone_for(name, now)
    }

    /// Whether this member of an earlier life is still awaited.
    pub(crate) fn awaits(&self, name: &[u8]) -> bool {
        self.members.memory(name) != Memory::Found
    }

    /// Handles a state that names every member of its sender's cluster. Those that it lacks were removed meanwhile.
    pub(super) fn on_complete_state<'a>(&mut self, names: impl Iterator<Item = &'a [u8]>, now: Instant) {
        if self.awaited() == 0 || self.rejoining.has_complete_state {
            return;
        }

        // A cluster that this node joins for the first time says nothing about the members of the snapshot.
        let names: BTreeSet<&[u8]> = names.collect();
        if self.rejoining.names().any(|name| names.contains(name.as_bytes())) {
            self.rejoining.has_complete_state = true;
            self.sweep_soon(now);
        }
    }

    /// Weighs that an awaited member could not be reached, and gives it up if that is proof enough. `is_back` says that
    /// this node has found another one.
    pub(super) fn on_missed(&mut self, name: &Text, why: &ExchangeError, is_back: bool, cx: &mut Cx<'_>) {
        let was_removed = self.rejoining.has_complete_state && self.members.memory(name) == Memory::Old;
        let patience = if !was_removed && (why.is_refusal() || why.is_broken_off()) {
            limits::RESTART
        } else if is_back || matches!(why, ExchangeError::Stranger(_)) {
            Duration::ZERO
        } else {
            LONELY
        };
        if self.awaits(name) && !why.is_own_fault() && cx.now.since(self.started) >= patience {
            self.give_up(name, is_back, cx);
        }
    }

    /// Has the next tick give up all awaited members.
    pub(crate) fn end_patience(&mut self, now: Instant) {
        self.timers.set(Due::GiveUp, now);
    }

    pub(super) fn give_up_all(&mut self, cx: &mut Cx<'_>) {
        let names: Vec<Text> = self.members.entries().map(|(identity, _)| identity.name().into()).collect();
        for name in &names {
            self.give_up(name, false, cx);
        }
    }

    /// Handles the news that a member has left. If it is still awaited, it will not be found.
    pub(super) fn on_reported_left(&mut self, name: &[u8], cx: &mut Cx<'_>) {
        if self.awaits(name) && self.members.plain(name) == Status::Leaving {
            self.on_gone(name, cx);
        }
    }

    /// Gives up a member of an earlier life: it has failed, or has left. If no other node knows it any more, it is
    /// forgotten; the application has not heard of it.
    pub(super) fn give_up(&mut self, name: &Text, is_back: bool, cx: &mut Cx<'_>) {
        match self.members.memory(name) {
            Memory::Found => {}
            Memory::Old if is_back => {
                self.members.erase(name);
                self.absences.forget(name);
                self.join_time.part(name);
                cx.broadcasts.serf_members = self.members.len();
                self.snapshot.forget(name.clone(), cx);
            }
            Memory::Old | Memory::Shared => self.on_gone(name, cx),
        }
    }
}

/// Time since a date of the snapshot, as far as that is known.
fn time_since(then: u64, date: u64) -> Duration {
    if then < FIRST_DATE { Duration::ZERO } else { Duration::from_secs(date.saturating_sub(then)) }
}

/// Phase of the absence of a member that the snapshot has with this status, and the time that the member has left.
fn absence(status: Status, details: &Details, date: u64) -> (Phase, Duration) {
    // The clock of a host that boots may not be set yet.
    let within = Duration::from_secs(details.until.saturating_sub(date.max(details.since)));
    match status {
        Status::Left if within.is_zero() => (Phase::Overdue, within),
        Status::Left => (Phase::Away, within),
        Status::Failed if details.announced > 0 => (Phase::Overdue, Duration::ZERO),
        // A restart of long ago is over, one way or the other.
        Status::Alive if details.announced > 0 && !within.is_zero() => {
            (Phase::Restarting, within.min(limits::RESTART))
        }
        _ => (Phase::None, Duration::ZERO),
    }
}

fn identity(name: &Text, addr: SocketAddr, details: &Details) -> Identity {
    let meta = if details.meta.is_empty() { Identity::NO_TAGS } else { &details.meta };
    Identity::new(name, WireAddr::from_ip(addr.ip()), addr.port(), Versions::ours(5), meta)
}

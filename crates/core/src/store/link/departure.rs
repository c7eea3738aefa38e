//! Delays the exit of an agent while the quorum needs it, and another host is taking its vote.
//!
//! Invariant: each wait is bounded, whatever the leader says or fails to say.

use super::{Action, Cx, Link, Note};
use crate::store::{Body, Margin, Poll, Role};
use crate::time::{Duration, Instant};

/// Bounds of a voter's wait for its successor. Between them it is three times the longest grant, because a change of voters
/// waits for such a grant twice: while the successor abstains, and until the old voters' grants have ended.
const HANDOVER_MIN: Duration = Duration::from_secs(20);
const HANDOVER_MAX: Duration = Duration::from_mins(1);

/// Longest wait for a sign of the leader meanwhile.
pub(super) const LEADER_SILENCE: Duration = Duration::from_secs(3);

/// Longest wait of an exiting leader for the next one.
const TRANSFER: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DepartureKind {
    /// The next agent starts at once, and keeps the vote.
    Restart,
    /// The host is expected back. It waits only until the quorum holds without it.
    Shutdown,
    /// It waits until it has no seat.
    ForGood,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Departure {
    kind: DepartureKind,
    since: Instant,
    /// When it stops waiting for a successor.
    give_up_at: Instant,
    successor_expected_until: Instant,
    is_over: bool,
}

impl Departure {
    pub(super) fn on_poll(&mut self, poll: Poll, now: Instant) {
        self.successor_expected_until = if poll.keeps { now } else { now + LEADER_SILENCE };
    }
}

impl Link {
    /// Whether a departure need not wait any longer.
    pub fn may_exit(&self) -> bool {
        self.departure.is_some_and(|departure| departure.is_over)
    }

    pub(super) fn departure_kind(&self) -> Option<DepartureKind> {
        self.departure.map(|departure| departure.kind)
    }

    pub(super) fn shuts_down(&self) -> bool {
        self.departure_kind() == Some(DepartureKind::Shutdown)
    }

    pub(super) fn depart(&mut self, kind: DepartureKind, cx: &mut Cx<'_>) {
        let successor_expected_until = cx.now + LEADER_SILENCE;
        let give_up_at = cx.now + (cx.local.lease_status.longest * 3).clamp(HANDOVER_MIN, HANDOVER_MAX);
        self.departure =
            Some(Departure { kind, since: cx.now, give_up_at, successor_expected_until, is_over: false });
        if self.shuts_down() {
            self.margin.set(true, cx.now);
        }
        if self.seat().is_some() {
            self.send_to_leader(&Body::HostReport(self.report(cx)), cx);
        }
    }

    /// When a departure stops waiting, as things stand.
    pub(super) fn exit_deadline(&self) -> Option<Instant> {
        let departure = self.departure.filter(|departure| !departure.is_over)?;
        // Even a learner waits, because its promotion may be under way.
        let successor_expected_until = match departure.kind {
            _ if self.seat().is_none() => departure.since,
            DepartureKind::Restart => departure.since,
            DepartureKind::Shutdown => match self.margin.last() {
                Some(Margin::Holds | Margin::Needed) => departure.since,
                Some(Margin::Pending) | None => self.margin.patience(),
            },
            DepartureKind::ForGood => departure.successor_expected_until,
        };
        let mut deadline = successor_expected_until.min(departure.give_up_at);
        // This replica's vote is needed until the next leader is elected.
        let voters =
            self.list().map_or(0, |list| list.seats.iter().filter(|seat| seat.role == Role::Voter).count());
        let awaits_election = self.replica().is_some_and(|status| status.leads() || status.leader.is_none());
        if voters > 1 && awaits_election {
            deadline = deadline.max(departure.since + TRANSFER);
        }
        Some(deadline)
    }

    pub(super) fn advance_departure(&mut self, cx: &mut Cx<'_>) {
        if let Some(due) = self.exit_deadline().filter(|due| *due <= cx.now)
            && let Some(departure) = &mut self.departure
        {
            departure.is_over = true;
            if due == departure.give_up_at {
                cx.out.push(Action::Note(Note::HandoverTimedOut));
            }
        }
    }
}

//! Tells a host whether the quorum holds without it, and without all others in maintenance (store.md 10).
//!
//! Invariant: a host hears that it may go only once this leader counts it as gone. So of two that ask at once, the second answer
//! allows for the first.

use super::{Reconfiguration, SILENT, View};
use villein_core::store::{Intent, Margin, Seat};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Time for which a reservation lasts. By then the member list shows the drain.
const RESERVED: Duration = Duration::from_secs(10);

/// Reservations at a time. A further host gets no answer, and goes by its member list.
const RESERVATIONS: usize = 256;

/// The hosts that are about to be drained or to leave, in the order of their requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Reservations(Vec<Reservation>);

#[derive(Clone, Debug)]
struct Reservation {
    host: Text,
    intent: Intent,
    until: Instant,
}

impl Reservations {
    /// Returns whether there was room.
    pub(super) fn add(&mut self, host: &Text, intent: Intent, now: Instant) -> bool {
        let new = Reservation { host: host.clone(), intent, until: now + RESERVED };
        match self.0.iter().position(|known| known.host == *host) {
            Some(at) => self.0[at] = new,
            None if self.0.len() < RESERVATIONS => self.0.push(new),
            None => return false,
        }
        true
    }

    pub(super) fn release(&mut self, host: &Text) {
        self.0.retain(|known| known.host != *host);
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|known| now < known.until);
    }

    pub(super) fn of(&self, host: &Text) -> Option<Intent> {
        self.0.iter().find(|known| known.host == *host).map(|known| known.intent)
    }

    pub(super) fn before(&self, host: &Text) -> Vec<Text> {
        self.0.iter().map(|known| &known.host).take_while(|known| *known != host).cloned().collect()
    }
}

impl Reconfiguration {
    /// Returns `None` if it is too early to tell.
    pub(super) fn margin(&mut self, host: &Text, view: &mut View<'_>) -> Option<Margin> {
        let list = view.list;
        if !self.is_in_maintenance(host, self.contacts.of_host(host), view) {
            return None;
        }
        let stays = |seat: &Seat| !self.is_in_maintenance(&seat.name, self.contacts.of_seat(seat), view);
        // A voter that has just booted abstains for some seconds.
        let grants =
            |seat: &Seat| self.contacts.of_seat(seat).is_some_and(|report| report.lease_status.is_ready);
        let has_vote = list.seats.iter().any(|seat| seat.name == *host && seat.is_needed());
        if !has_vote || list.has_quorum(|seat| stays(seat) && self.is_up(seat, view.now) && grants(seat)) {
            return Some(Margin::Holds);
        }
        // A host that was rebuilt becomes a candidate once its old seat is evicted.
        let is_rebuilt = |seat: &Seat| {
            !seat.is_evicted
                && self.contacts.of_host(&seat.name).is_some_and(|report| report.id != Some(seat.id))
        };
        let may_return = |seat: &Seat| self.silence(seat, view.now) < SILENT || is_rebuilt(seat);
        if list.seats.iter().any(|seat| stays(seat) && !self.is_up(seat, view.now) && may_return(seat)) {
            return None;
        }
        let target = self.target(view);
        if target.lacks_reports || target.voters.is_empty() {
            return None;
        }
        let remaining = target
            .voters
            .iter()
            .filter(|one| !one.in_maintenance && one.seat.is_none_or(|seat| self.is_up(seat, view.now)));
        Some(if remaining.count() > target.voters.len() / 2 { Margin::Pending } else { Margin::Needed })
    }
}

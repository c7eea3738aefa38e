//! Removes the seats of the hosts that this one is sealed against (native.md 9.1).
//!
//! Sealed hosts exchange no message of the store with them, so their replicas are silent. Only the host whose replica leads asks,
//! and it asks again after each election and restart, until the list has no such seat.

use super::Store;
use super::requests::Waiter;
use crate::cx::Cx;
use crate::limits::STORE_REQUESTS;
use villein_core::store::{Command, Request, VoterList};
use villein_core::time::Duration;

/// Pause between two requests of a sealed leader to remove the seat of an expelled host. One is carried out after 2 s of silence.
const STORE_UNSEAT_PAUSE: Duration = Duration::from_secs(1);

impl Store {
    pub(super) fn unseat_expelled(&mut self, cx: &mut Cx<'_>) {
        let leader = self.link.as_deref().filter(|link| cx.node.expelled().is_some() && link.leads());
        let Some(request) = leader.and_then(|link| next_request(link.list()?, cx)) else {
            self.unseat_at = None;
            return;
        };
        if self.unseat_at.is_none_or(|due| due <= cx.clock.now) {
            self.unseat_at = Some(cx.clock.now + STORE_UNSEAT_PAUSE);
            if self.admit(STORE_REQUESTS).is_ok() {
                self.begin(Waiter::Nobody, Command::Ask(request), cx);
            }
        }
    }
}

fn next_request(list: &VoterList, cx: &Cx<'_>) -> Option<Request> {
    // A pinned voter is never replaced, and a thief can pin its host.
    if list.pins.iter().any(|name| cx.node.is_expelled(name)) {
        return Some(Request::Pin(Vec::new()));
    }
    let seats = list.seats.iter().filter(|seat| cx.node.is_expelled(&seat.name));
    seats.min_by_key(|seat| seat.is_evicted).map(|seat| Request::Evict(seat.name.clone()))
}

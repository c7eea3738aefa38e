//! Events that fit into no packet. Gossip only announces them. The events themselves go over streams, from each node to
//! the nodes that heard its announcement first.
//!
//! Only nodes that speak the native dialect can do this, so such an event is fired only if all members do. An event
//! that is lost on its way is found like all others, when nodes compare what they know.
//!
//! The invariant: a node asks for an event once at a time. Only members get an event, and each gets it once at a time.
//! So a host that asks in the name of a member causes little traffic.

use super::Serf;
use crate::broadcast::{Envelope, SerfQueue};
use crate::command::{CommandError, Size};
use crate::cx::Cx;
use crate::limits;
use crate::swim::{Swim, USER_KIND, send_user};
use crate::time::{Duration, Instant};
use crate::wire::message::{Fetch, Message, Offer, SerfMessage, UserEvent};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Time for an event to arrive. After that, the next node that offers it is asked.
const PATIENCE: Duration = Duration::from_secs(1);

/// Events that were asked for and events that were sent, with the times.
#[derive(Debug, Default)]
pub(super) struct Fetching {
    asked: BTreeMap<Offer, Instant>,
    sent: BTreeMap<(SocketAddr, Offer), Instant>,
}

impl Fetching {
    /// Whether this event must be asked for now.
    fn begin(&mut self, offer: Offer, now: Instant) -> bool {
        self.asked.retain(|_, asked| now.since(*asked) < PATIENCE);
        note_once(&mut self.asked, offer, now, limits::FETCHES)
    }

    /// Whether this event must be sent now. A member that asks again after its [`PATIENCE`] gets the event again, even
    /// if its first request took longer to arrive than the second.
    fn grant(&mut self, to: SocketAddr, offer: Offer, now: Instant) -> bool {
        self.sent.retain(|_, sent| now.since(*sent) < PATIENCE / 2);
        note_once(&mut self.sent, (to, offer), now, limits::EVENTS_SENT)
    }
}

/// Records a key. Returns whether it is new and there was room.
fn note_once<K: Ord>(noted: &mut BTreeMap<K, Instant>, key: K, now: Instant, most: usize) -> bool {
    let is_new = noted.len() < most && !noted.contains_key(&key);
    if is_new {
        noted.insert(key, now);
    }
    is_new
}

impl Serf {
    /// Checks whether an event that is too long for a packet may be fired in this way: all members must understand it,
    /// and it must be within the limit for long events.
    pub(super) fn check_long(
        &self,
        refusal: CommandError,
        size: Size,
        swim: &Swim,
    ) -> Result<(), CommandError> {
        let limit = self.settings.long_event_size_limit;
        if limit <= self.settings.user_event_size_limit || !self.home.versions.are_native() {
            return Err(refusal);
        }
        if let Some(node) = swim.non_native_member() {
            return Err(CommandError::NotForAll { refusal: Box::new(refusal), node: node.into() });
        }
        if size.total > limit { Err(CommandError::EventTooLong { limit, size }) } else { Ok(()) }
    }

    /// Queues an event for gossip, or only its announcement if the event fits into no packet.
    pub(super) fn spread_event(&mut self, event: &UserEvent<'_>, cx: &mut Cx<'_>) {
        self.encoded.set(&Message::Serf(SerfMessage::UserEvent(event.clone())));
        if self.encoded.len() - USER_KIND > self.settings.gossip_room && self.home.versions.are_native() {
            self.encoded.set(&Message::Serf(SerfMessage::Offer(Offer::of(event))));
        }
        self.broadcast_encoded(SerfQueue::Events, None, cx);
        self.count_early_mention(event, cx);
    }

    /// Handles an announcement: another node has this event.
    pub(super) fn on_offer(&mut self, offer: Offer, from: SocketAddr, cx: &mut Cx<'_>) {
        if offer == Offer::past(offer.ltime) {
            return self.on_past(offer.ltime, cx);
        }
        if self.events.take_first_gossip(offer) {
            self.encoded.set(&Message::Serf(SerfMessage::Offer(offer)));
            return self.broadcast_encoded(SerfQueue::Events, None, cx);
        }
        self.fetch(offer, from, cx);
    }

    /// Asks this node for an event, unless it is here or asked for.
    pub(super) fn fetch(&mut self, offer: Offer, from: SocketAddr, cx: &mut Cx<'_>) {
        if !self.events.lacks(offer) || !self.fetching.begin(offer, cx.now) {
            return;
        }
        let node = self.home.name.clone();
        let fetch =
            self.encode(&SerfMessage::Fetch(Fetch { ltime: offer.ltime, print: offer.print, node: &node }));
        send_user(from, &fetch, cx);
        self.scratch = fetch;
    }

    /// Handles a member's request for an event. If the event is no longer here, or too many letters wait, the member
    /// asks another node.
    pub(super) fn on_fetch(&mut self, fetch: &Fetch<'_>, cx: &mut Cx<'_>) {
        let Some((member, _)) = self.members.get(fetch.node) else { return };
        let to = member.socket_addr();
        let mut body = Vec::new();
        let offer = Offer { ltime: fetch.ltime, print: fetch.print };
        if let Some(event) = self.events.find(offer)
            && self.fetching.grant(to, offer, cx.now)
        {
            crate::wire::serf::encode_serf(&SerfMessage::UserEvent(event), &mut body);
            cx.broadcasts.post(Envelope { to, body: body.into() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_asked_for_once_at_a_time() {
        let at = Instant::from_nanos;
        let (mut fetching, offer) = (Fetching::default(), Offer { ltime: 3, print: 4 });
        assert!(fetching.begin(offer, at(1)));
        assert!(!fetching.begin(offer, at(2)));
        assert!(fetching.begin(offer, at(1) + PATIENCE), "who was asked first does not answer");
        for print in 5.. {
            if !fetching.begin(Offer { ltime: 3, print }, at(2) + PATIENCE) {
                break;
            }
        }
        assert_eq!(fetching.asked.len(), limits::FETCHES);
    }

    #[test]
    fn an_event_is_sent_to_a_member_once_at_a_time() {
        let (now, to) = (Instant::from_nanos(1), |port| SocketAddr::from(([127, 0, 0, 1], port)));
        let (mut fetching, offer) = (Fetching::default(), Offer { ltime: 3, print: 4 });
        assert!(fetching.grant(to(1), offer, now));
        assert!(!fetching.grant(to(1), offer, now));
        assert!(fetching.grant(to(2), offer, now) && fetching.grant(to(1), Offer { print: 5, ..offer }, now));
        let granted = (1..=u16::MAX).filter(|port| fetching.grant(to(*port), offer, now)).count();
        assert_eq!(granted, limits::EVENTS_SENT - 3);
        // The first request may have taken longer to arrive.
        let again = now + PATIENCE.saturating_sub(Duration::from_millis(400));
        assert!(fetching.grant(to(1), offer, again), "what was sent is lost");
    }
}

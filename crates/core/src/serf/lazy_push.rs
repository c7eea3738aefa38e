//! Mentions of large events. Of the nodes that tell this one first, one sends only an event's time and fingerprint.
//!
//! A mention counts as an event that has come back, so that gossip about it ends as early as without mentions. It often
//! comes before its event, which takes a longer way. The invariant: an event that was mentioned arrives, or is fetched
//! from the node that mentioned it.

use super::{Due, Serf};
use crate::cx::Cx;
use crate::limits;
use crate::time::Instant;
use crate::wire::message::{Message, Offer, SerfMessage, UserEvent};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Gossip intervals for which a node waits for a mentioned event. In a flood each step takes an eighth of one.
const PATIENCE: u32 = 2;

/// Events that were mentioned and have not arrived: by whom, and when they are fetched.
pub(super) type Mentions = BTreeMap<Offer, (SocketAddr, Instant)>;

impl Serf {
    pub(super) fn on_mention(&mut self, offer: Offer, from: SocketAddr, cx: &mut Cx<'_>) {
        if let Some(event) = self.events.find(offer) {
            self.encoded.set(&Message::Serf(SerfMessage::UserEvent(event)));
            cx.broadcasts.hear_mention(&self.encoded);
        } else if self.events.lacks(offer) && self.mentions.len() < limits::MENTIONS {
            let due = cx.now + self.settings.gossip_interval * PATIENCE;
            self.mentions.entry(offer).or_insert((from, due));
            if !self.timers.contains(Due::Mention) {
                self.timers.set(Due::Mention, due);
            }
        }
    }

    /// Counts the mention that came before this event, which `encoded` holds and which was just queued.
    pub(super) fn count_early_mention(&mut self, event: &UserEvent<'_>, cx: &mut Cx<'_>) {
        if !self.mentions.is_empty() && self.mentions.remove(&Offer::of(event)).is_some() {
            cx.broadcasts.hear_mention(&self.encoded);
            if self.mentions.is_empty() {
                self.timers.cancel(Due::Mention);
            }
        }
    }

    /// Fetches the events that have not arrived in time.
    pub(super) fn on_mention_due(&mut self, cx: &mut Cx<'_>) {
        let overdue = self.mentions.extract_if(.., |_, (_, due)| *due <= cx.now).collect::<Vec<_>>();
        for (offer, (from, _)) in overdue {
            self.fetch(offer, from, cx);
        }
        if let Some(next) = self.mentions.values().map(|(_, due)| *due).min() {
            self.timers.set(Due::Mention, next);
        }
    }
}

//! Asks every live member whether it knows what this node knows (native.md 11.1).
//!
//! Each ack carries its sender's [`View`], so a ping is all that it takes. The layer above decides when to ask, and what
//! follows. The invariant: a member confirms only the view that its ack has carried.

use super::{Notice, Swim, flush};
use crate::cx::Cx;
use crate::limits;
use crate::text::Text;
use crate::wire::Dialect;
use crate::wire::message::{Ack, Message, Ping, View};
use std::collections::BTreeMap;

/// The members that have been asked, by name.
#[derive(Debug, Default)]
pub(super) struct ViewCheck {
    asked: BTreeMap<Text, Asked>,
}

#[derive(Debug)]
struct Asked {
    /// Sequence number of all pings to the member, so that a late ack counts too.
    sequence: u32,
    /// The last view that both nodes had when an ack arrived.
    confirmed: Option<View>,
}

impl Swim {
    /// Pings the live members that have not confirmed the present view, with `news` in the same packet.
    ///
    /// Nobody is asked if not all can confirm: Serf's agents send no view, and the acks must fit into a socket's buffer.
    pub(crate) fn check_views(&mut self, news: &Message<'_>, cx: &mut Cx<'_>) {
        let (most, _) = limits::TOLD_AT_ONCE;
        if !self.versions.are_native() || self.table.live() > most || !self.table.is_prompt() {
            return;
        }

        let live = self.table.iter().filter(|(_, entry)| entry.state.is_live());
        let unconfirmed: Vec<_> = live
            .map(|(_, entry)| entry.identity.clone())
            .filter(|member| *member.name() != *self.name && !self.has_confirmed(member.name(), cx.view))
            .collect();
        for member in unconfirmed {
            let node = member.name();
            let seq = self.view_check_sequence(node);
            // The packet takes no gossip along. That would use up transmissions, which a silent member still needs.
            cx.out.batch.speak(Dialect::Native);
            cx.out.batch.push_message(&Message::Ping(Ping { seq, node, ..Ping::default() }));
            cx.out.batch.push_message(news);
            flush(member.socket_addr(), true, cx);
        }
    }

    /// Whether the member with this name has confirmed this view.
    pub(crate) fn has_confirmed(&self, name: &[u8], view: View) -> bool {
        self.view_check.asked.get(name).is_some_and(|asked| asked.confirmed == Some(view))
    }

    /// Handles an ack. Returns whether it belongs here.
    pub(super) fn on_view_check_ack(&mut self, ack: &Ack<'_>, cx: &mut Cx<'_>) -> bool {
        let Some(asked) = self.view_check.asked.values_mut().find(|asked| asked.sequence == ack.seq) else {
            return false;
        };
        if ack.view == cx.view {
            asked.confirmed = Some(ack.view);
            cx.notices.push(Notice::ViewConfirmed);
        }
        true
    }

    fn view_check_sequence(&mut self, name: &[u8]) -> u32 {
        if let Some(asked) = self.view_check.asked.get(name) {
            return asked.sequence;
        }
        let sequence = self.next_sequence();
        self.view_check.asked.insert(name.into(), Asked { sequence, confirmed: None });
        sequence
    }
}

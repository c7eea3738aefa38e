//! Sends a message to all members in small batches, so that no buffer on the way overflows.

use super::{address, packed};
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::limits::{SPREAD_AT_ONCE, SPREAD_PAUSE};
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::member::Status;
use villein_core::time::Instant;

/// The last message to all, and those that have not got it yet.
#[derive(Debug, Default)]
pub(super) struct Broadcast {
    body: Box<[u8]>,
    left: Vec<SocketAddr>,
    next: Instant,
}

impl Broadcast {
    /// Begins to tell all other members that understand it. An earlier message goes no further.
    pub(super) fn begin(&mut self, message: &[u8], cx: &mut Cx<'_>) {
        let own = cx.node.name();
        let others = cx.node.members().filter(|member| {
            member.versions.take_calls() && member.status != Status::Left && *member.name != *own
        });
        self.left = others.map(|member| address(&member)).collect();
        (self.body, self.next) = (packed(own, message), cx.clock.now);
        self.on_tick(cx);
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if self.left.is_empty() || cx.clock.now < self.next {
            return;
        }
        self.next = cx.clock.now + SPREAD_PAUSE;
        for to in self.left.drain(..self.left.len().min(SPREAD_AT_ONCE)) {
            cx.command(ReplyTo::Nobody, Command::Tell { to, body: self.body.clone() });
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.left.is_empty()).then_some(self.next)
    }
}

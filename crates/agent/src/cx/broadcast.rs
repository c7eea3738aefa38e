//! Sends a message to all members in small batches, so that no buffer on the way overflows.

use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::limits::{SPREAD_AT_ONCE, SPREAD_PAUSE};
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::member::{MemberHead, Status, Versions};
use villein_core::time::Instant;

/// The last message to all, and those that have not got it yet.
#[derive(Debug, Default)]
pub(crate) struct Broadcast {
    body: Box<[u8]>,
    left: Vec<SocketAddr>,
    next: Instant,
}

impl Broadcast {
    /// Begins to tell all other members that understand it. An earlier message goes no further.
    pub(crate) fn begin(&mut self, body: Box<[u8]>, understands: fn(Versions) -> bool, cx: &mut Cx<'_>) {
        let own = cx.node.name();
        let others = MemberHead::all(cx.node).filter(|member| {
            understands(member.versions) && member.status != Status::Left && *member.name != *own
        });
        self.left = others.map(|member| member.addr).collect();
        (self.body, self.next) = (body, cx.clock.now);
        self.on_tick(cx);
    }

    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if self.left.is_empty() || cx.clock.now < self.next {
            return;
        }
        self.next = cx.clock.now + SPREAD_PAUSE;
        for to in self.left.drain(..self.left.len().min(SPREAD_AT_ONCE)) {
            cx.command(ReplyTo::Nobody, Command::Tell { to, body: self.body.clone() });
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.left.is_empty()).then_some(self.next)
    }
}

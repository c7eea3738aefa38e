//! A node whose own address changes while it runs.
//!
//! Others refuse a name that comes from another address while its holder seems to live (gossip.md 9.2). So the node
//! first says that it has left, as if it were still at its old address. That frees the name at once, also for Serf's
//! agents. A moment later the node announces itself at its new address. The invariant: between the two it announces
//! nothing, because that would displace the farewell in the queue.

use super::{Swim, Timer};
use crate::cx::Cx;
use crate::wire::message::{Accusation, Message};
use std::net::IpAddr;

/// Gossip ticks between the farewell and the new announcement: enough for all members of a small cluster to be told.
const TICKS: u32 = 5;

impl Swim {
    /// Announces this node at another address.
    pub(crate) fn relocate(&mut self, ip: IpAddr, cx: &mut Cx<'_>) {
        self.addr = self.addr.with_ip(ip);
        if !self.leaving {
            self.quit_address(cx);
        }
    }

    /// Says that this node has left the address at which others know it, and plans its return.
    pub(super) fn quit_address(&mut self, cx: &mut Cx<'_>) {
        let me = self.table.find(&self.name).expect("this node is in its own table");
        let name = self.name.clone();
        let farewell = Accusation { incarnation: self.incarnation, node: &name, from: &name };
        self.gossip_about(me, &Message::Dead(farewell), None, cx);
        self.timers.set(Timer::Return, cx.now + self.profile.gossip_interval.saturating_mul(TICKS));
    }

    /// Whether this node has left its old address, and is not at the new one yet.
    pub(super) fn is_moving(&self) -> bool {
        self.timers.contains(Timer::Return)
    }

    /// Announces this node at its new address.
    pub(super) fn on_return_due(&mut self, cx: &mut Cx<'_>) {
        if !self.leaving {
            let meta = self.own_entry().identity.meta().to_vec();
            self.announce(&meta, None, cx);
        }
    }
}

//! Carries the link's messages: in a datagram if they fit, and otherwise in a call.
//!
//! Any message may be dropped, because its sender repeats it. Invariant: none is sent unencrypted, or to an expelled host.

use super::channels::Channels;
use crate::cx::Cx;
use crate::cx::broadcast::Broadcast;
use crate::cx::effect::ReplyTo;
use crate::limits::{LEASE_WAYS, STORE_DATAGRAM};
use crate::model::voters::is_present;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::internal::store::VoterList;
use villein_core::internal::{earliest, is_expelled, knows_store};
use villein_core::text::Text;
use villein_core::time::Instant;

/// First bytes of a datagram about the store.
pub(crate) const STORE_MARK: [u8; 8] = [0, 0, 0, 0, 0, 0, 0, 2];

#[derive(Debug, Default)]
pub(super) struct Transport {
    /// Where the last datagram of each agent came from.
    senders: BTreeMap<Text, SocketAddr>,
    broadcast: Broadcast,
    pub(super) channels: Channels,
}

impl Transport {
    pub(super) fn learn(&mut self, name: &Text, addr: SocketAddr) {
        if self.senders.len() >= LEASE_WAYS {
            self.senders.clear();
        }
        self.senders.insert(name.clone(), addr);
    }

    pub(super) fn send(
        &mut self,
        name: &Text,
        bytes: Vec<u8>,
        is_ordered: bool,
        list: Option<&VoterList>,
        cx: &mut Cx<'_>,
    ) {
        if !encrypts(cx) || is_expelled(cx.node, name) {
            return;
        }
        let Some(to) = self.address(name, list, cx) else { return };
        if bytes.len() > STORE_DATAGRAM || is_ordered && self.channels.is_open(to) {
            let is_replica = list.is_some_and(|list| list.seats.iter().any(|seat| seat.name == *name));
            self.channels.send(to, bytes, is_replica, cx);
        } else {
            cx.command(ReplyTo::Nobody, Command::Tell { to, body: marked(&bytes) });
        }
    }

    /// Voters find each other before the member list has them, and go on after it has given them up.
    fn address(&self, name: &Text, list: Option<&VoterList>, cx: &Cx<'_>) -> Option<SocketAddr> {
        match cx.node.member(name) {
            Some(member) if is_present(&member, cx.node) => {
                knows_store(member.versions).then(|| member.socket_addr())
            }
            member => {
                let seat = list.and_then(|list| list.seats.iter().rfind(|seat| seat.name == *name));
                let known =
                    member.filter(|member| knows_store(member.versions)).map(|member| member.socket_addr());
                self.senders.get(name).copied().or(known).or(seat.map(|seat| seat.addr))
            }
        }
    }

    pub(super) fn broadcast(&mut self, bytes: &[u8], cx: &mut Cx<'_>) {
        if encrypts(cx) {
            self.broadcast.begin(marked(bytes), knows_store, cx);
        }
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.broadcast.on_tick(cx);
        self.channels.on_tick(cx);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        earliest([self.broadcast.deadline(), self.channels.deadline()])
    }
}

fn encrypts(cx: &Cx<'_>) -> bool {
    cx.node.keyring().is_some() && cx.settings.node.verify_outgoing
}

fn marked(bytes: &[u8]) -> Box<[u8]> {
    [&STORE_MARK, bytes].concat().into()
}

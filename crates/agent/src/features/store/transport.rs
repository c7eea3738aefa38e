//! Carries the link's messages: in a datagram if they fit, and otherwise in a call. Answers in parts are paced.
//!
//! Any message may be dropped, because its sender repeats it. Invariant: none is sent unencrypted, or to an expelled host.

use super::channels::Channels;
use super::mailbox::{Letter, Mailbox};
use crate::cx::Cx;
use crate::cx::broadcast::Broadcast;
use crate::cx::effect::ReplyTo;
use crate::limits::{LEASE_WAYS, STORE_QUEUE};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::member::Versions;
use villein_core::store::VoterList;
use villein_core::store::kv::limits::DATAGRAM;
use villein_core::store::kv::{Asks, PageId};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::presence::Presence;

/// Datagrams with parts of answers that are sent together, and the pause before the next ones: about 120 Mbit/s. They fit into
/// the usual send buffer of a socket.
const STORE_PARTS_PACE: (usize, Duration) = (64, Duration::from_millis(5));

/// First bytes of a datagram about the store.
pub(crate) const STORE_MARK: [u8; 8] = [0, 0, 0, 0, 0, 0, 0, 2];

#[derive(Debug, Default)]
pub(super) struct Transport {
    /// Where the last datagram of each agent came from.
    senders: BTreeMap<Text, SocketAddr>,
    broadcast: Broadcast,
    pub(super) channels: Channels,
    /// The answers in parts that wait for their turn.
    parts: Mailbox,
    /// The end of the present burst, and the datagrams that it has had.
    burst: (Instant, usize),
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
        let Some(to) = self.address(name, list, cx) else { return };
        if bytes.len() > DATAGRAM || is_ordered && self.channels.is_open(to) {
            let letter = Letter { to, messages: vec![bytes], pages: None, written_at: cx.clock.now };
            self.channels.send(letter, has_seat(name, list), cx);
        } else {
            cx.command(ReplyTo::Nobody, Command::Tell { to, body: marked(&bytes) });
        }
    }

    pub(super) fn send_answers(
        &mut self,
        name: &Text,
        messages: Vec<Vec<u8>>,
        pages: Vec<(PageId, bool)>,
        list: Option<&VoterList>,
        cx: &mut Cx<'_>,
    ) {
        let Some(to) = self.address(name, list, cx) else { return };
        let letter = Letter { to, messages, pages: Some(pages), written_at: cx.clock.now };
        if self.parts.has_copy(&letter) {
            return;
        }
        if letter.messages.iter().any(|message| message.len() > DATAGRAM) {
            self.channels.send(letter, has_seat(name, list), cx);
        } else if self.parts.bytes() < STORE_QUEUE[1] {
            self.parts.push(letter);
            self.send_parts(cx);
        }
    }

    fn send_parts(&mut self, cx: &mut Cx<'_>) {
        let ((datagrams, pause), now) = (STORE_PARTS_PACE, cx.clock.now);
        if self.burst.0 <= now {
            self.burst = (now + pause, 0);
        }
        while self.burst.1 < datagrams
            && let Some(letter) = self.parts.pop(now)
        {
            self.parts.settle(&letter);
            self.burst.1 += letter.messages.len();
            for message in &letter.messages {
                cx.command(ReplyTo::Nobody, Command::Tell { to: letter.to, body: marked(message) });
            }
        }
    }

    /// Removes the questions whose answers are under way. Returns whether the replica still needs the message.
    pub(super) fn drop_repetitions(
        &mut self,
        name: &Text,
        asks: &mut Asks,
        list: Option<&VoterList>,
        cx: &Cx<'_>,
    ) -> bool {
        if asks.asks.is_empty() || self.parts.is_empty() && self.channels.is_idle() {
            return true;
        }
        let Some(from) = self.address(name, list, cx) else { return true };
        asks.asks.retain(|(number, ask)| {
            let page = ask.page(asks.run, *number);
            !self.parts.on_ask(page, cx.clock.now) && !self.channels.on_ask(from, page, cx.clock.now)
        });
        !asks.asks.is_empty()
    }

    /// Voters find each other before the member list has them, and go on after it has given them up.
    fn address(&self, name: &Text, list: Option<&VoterList>, cx: &Cx<'_>) -> Option<SocketAddr> {
        if !encrypts(cx) || cx.node.is_expelled(name) {
            return None;
        }
        match cx.node.member(name) {
            Some(member) if Presence::of_member(&member, cx.node) == Presence::Running => {
                member.versions.is_agent().then(|| member.socket_addr())
            }
            member => {
                let seat = list.and_then(|list| list.seats.iter().rfind(|seat| seat.name == *name));
                let known =
                    member.filter(|member| member.versions.is_agent()).map(|member| member.socket_addr());
                self.senders.get(name).copied().or(known).or(seat.map(|seat| seat.addr))
            }
        }
    }

    pub(super) fn broadcast(&mut self, bytes: &[u8], cx: &mut Cx<'_>) {
        if encrypts(cx) {
            self.broadcast.begin(marked(bytes), Versions::is_agent, cx);
        }
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.broadcast.on_tick(cx);
        self.channels.on_tick(cx);
        if !self.parts.is_empty() {
            self.send_parts(cx);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        earliest([
            self.broadcast.deadline(),
            self.channels.deadline(),
            (!self.parts.is_empty()).then_some(self.burst.0),
        ])
    }
}

fn has_seat(name: &Text, list: Option<&VoterList>) -> bool {
    list.is_some_and(|list| list.seats.iter().any(|seat| seat.name == *name))
}

fn encrypts(cx: &Cx<'_>) -> bool {
    cx.node.keyring().is_some() && cx.settings.node.verify_outgoing
}

fn marked(bytes: &[u8]) -> Box<[u8]> {
    [&STORE_MARK, bytes].concat().into()
}

//! The periodic exchange: when this node compares its knowledge, and with whom (gossip.md 11.1).

use super::exchange::Role;
use super::rules::State;
use super::{Swim, Timer};
use crate::config::Profile;
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::note::Note;
use crate::scale;
use crate::time::Duration;
use crate::wire::{Dialect, Peer};
use std::net::SocketAddr;

impl Swim {
    /// Exchanges states with a random live node (gossip.md 11.1).
    pub(super) fn on_push_pull_due(&mut self, cx: &mut Cx<'_>) {
        self.timers.set(Timer::PushPull, cx.now + self.push_pull_interval());
        let Some(Peer { addr: with, dialect }) = self.random_peer(cx) else { return };
        match dialect {
            Dialect::Native if self.is_confirmed(cx) => {}
            Dialect::Native => self.compare_with(with, cx),
            Dialect::Serf if self.streams.has_room() => self.dial_for_state(with, Role::PushPull(None), cx),
            Dialect::Serf => cx.note(Note::PushPullFailed { with, why: ExchangeError::TooMany }),
        }
    }

    /// A random other node that is alive.
    pub(super) fn random_peer(&mut self, cx: &mut Cx<'_>) -> Option<Peer> {
        let me = &self.name;
        self.table.choose(1, cx.rng, &mut self.chosen, |entry| {
            entry.state == State::Alive && entry.identity.name() != me.as_bytes()
        });
        self.chosen.first().map(|idx| self.peer(&self.table.get(*idx).identity))
    }

    /// Compares knowledge with a node that speaks the native dialect.
    pub(super) fn compare_with(&mut self, with: SocketAddr, cx: &mut Cx<'_>) {
        if !self.streams.has_room() {
            return cx.note(Note::PushPullFailed { with, why: ExchangeError::TooMany });
        }
        cx.note(Note::PushPullStarted { with });
        let groups = self.groups();
        self.dial(with, Role::Comparing { groups }, cx.now + self.profile.tcp_timeout, cx);
    }

    /// Compares knowledge with the live node at this place among those of the native dialect, if exchanges are enabled.
    pub(crate) fn compare_in_turn(&mut self, turn: usize, cx: &mut Cx<'_>) {
        let others = self.table.iter().filter(|(_, entry)| {
            entry.state == State::Alive && entry.identity.name() != self.name.as_bytes()
        });
        let peers = others.map(|(_, entry)| self.peer(&entry.identity));
        let native: Vec<Peer> = peers.filter(|peer| peer.dialect == Dialect::Native).collect();
        if !self.profile.push_pull_interval.is_zero() && !native.is_empty() {
            self.compare_with(native[turn % native.len()].addr, cx);
        }
    }

    /// Makes this node ask another one soon after a join. When many nodes join at the same time, the first node that is
    /// asked knows few of them yet, and gossip alone misses some. A comparison costs little, so it comes as soon as new
    /// messages have had time to arrive. A whole state is exchanged within one interval.
    pub(super) fn ask_another_soon(&mut self, cx: &mut Cx<'_>) {
        let Profile { push_pull_interval, gossip_interval, .. } = self.profile;
        if push_pull_interval.is_zero() {
            return;
        }
        let wait = if self.table.is_prompt() {
            let patience = gossip_interval.saturating_mul(2);
            patience.saturating_add(cx.rng.duration_below(patience))
        } else {
            cx.rng.duration_below(push_pull_interval)
        };
        self.timers.set(Timer::PushPull, cx.now + wait);
    }

    pub(super) fn push_pull_interval(&self) -> Duration {
        scale::push_pull_interval(self.profile.push_pull_interval, self.table.len())
    }
}

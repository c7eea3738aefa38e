//! Keeps two clusters apart when an address passes from one to the other (native.md 12).
//!
//! Seeds, failed members and the snapshot name addresses for longer than their hosts have them, and an exchange with a
//! node of another cluster merges both for good. So before a node goes to such an address by itself, it asks who is there.
//! The other node belongs to this cluster if it knows one node by the same name and address, or is the one that answered
//! there last time. A node without a live member joins anybody, and so does a node at a seed where nobody has answered yet.
//! The invariant: a stranger gets no name, tag or event of this cluster.

use super::Serf;
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::limits;
use crate::note::Note;
use crate::swim::{Notice, Purpose, Swim};
use crate::text::Text;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// Names by address, the latest last, [`limits::SEEDS`] at most.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Answers(VecDeque<(Text, SocketAddr)>);

impl Answers {
    fn name_at(&self, addr: SocketAddr) -> Option<&Text> {
        self.0.iter().find(|(_, at)| *at == addr).map(|(name, _)| name)
    }

    /// Records who is at an address. Returns whether that is new.
    pub(crate) fn put(&mut self, name: &Text, addr: SocketAddr) -> bool {
        if self.name_at(addr) == Some(name) {
            return false;
        }
        self.0.retain(|(_, at)| *at != addr);
        if self.0.len() >= limits::SEEDS {
            self.0.pop_front();
        }
        self.0.push_back((name.clone(), addr));
        true
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(Text, SocketAddr)> {
        self.0.iter()
    }
}

impl From<&[(Text, SocketAddr)]> for Answers {
    fn from(all: &[(Text, SocketAddr)]) -> Answers {
        let mut answers = Answers::default();
        for (name, addr) in all {
            answers.put(name, *addr);
        }
        answers
    }
}

impl Serf {
    /// Exchanges states with the node at an address that this node remembers, unless it is a stranger.
    pub(super) fn join_guarded(&self, to: SocketAddr, purpose: Purpose, swim: &mut Swim, cx: &mut Cx<'_>) {
        let is_alone = !swim.others_live() && self.members.awaited() == 0;
        let is_untried = matches!(purpose, Purpose::Join(_)) && self.answered.name_at(to).is_none();
        if is_alone || is_untried {
            swim.exchange(to, purpose, cx);
        } else {
            swim.peek(to, purpose, cx);
        }
    }

    /// Decides about the node at `to`, which knows these `nodes`.
    pub(super) fn on_peeked(
        &mut self,
        (to, purpose): (SocketAddr, Purpose),
        nodes: &[(Text, SocketAddr)],
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) {
        let is_ours = |(name, addr): &(Text, SocketAddr)| {
            self.members.get(name).is_some_and(|(known, _)| known.socket_addr() == *addr)
                || (*addr == to && self.answered.name_at(to) == Some(name))
        };
        if nodes.iter().any(is_ours) {
            return swim.exchange(to, purpose, cx);
        }
        let there = nodes.iter().find(|(_, addr)| *addr == to).or(nodes.first());
        let name = there.map_or_default(|(name, _)| name.clone());
        if self.foreign_nodes.put(&name, to) {
            cx.note(Note::Stranger { name: name.clone(), addr: to });
        }
        let result = Err(ExchangeError::Stranger(name.to_string()));
        cx.notices.push(Notice::ExchangeDone { purpose, to, result });
    }

    /// Remembers who has answered a join at this address. An address that no member has may lead to any of them, as that
    /// of a load balancer does.
    pub(super) fn on_answered(&mut self, to: SocketAddr, cx: &mut Cx<'_>) {
        let mut here = self.members.entries().filter(|(_, entry)| entry.status.is_here());
        let Some((there, _)) = here.find(|(identity, _)| identity.socket_addr() == to) else { return };
        let name = Text::from(there.name());
        if name != self.home.name && self.answered.put(&name, to) {
            self.snapshot.on_answered(name, to, cx);
        }
    }
}

//! What views of the member list need to follow its changes without visiting every member.

use super::Node;
use crate::identity::Identity;
use crate::limits::VERIFIED_MEMBERS;
use crate::member::{Member, MemberEventKind};
use crate::text::Text;
use crate::time::Instant;
use std::net::SocketAddr;

impl Node {
    /// Names of the members with a change that the node's events have not reported yet. They never will if it is undone first.
    pub fn held_members(&self) -> impl Iterator<Item = &[u8]> {
        self.serf.held_members()
    }

    /// Whether the member list has a change that the node's events have not reported yet.
    pub fn holds_member_events(&self) -> bool {
        self.serf.holds_member_events()
    }

    /// Has a new node also collect its member events as they happen, before they are coalesced, and the members that
    /// change. The caller must take both.
    pub fn collect_unmerged_events(&mut self) {
        let own = self.name().to_vec();
        self.serf.collect_unmerged(&own);
    }

    /// The name of a member that has changed since it was last taken, also without an event, and what it was before.
    pub fn take_changed_member(&mut self) -> Option<(Text, Option<Member>)> {
        self.serf.take_changed_member()
    }

    /// Whether [`take_unmerged_events`](Node::take_unmerged_events) has any.
    pub fn has_unmerged_events(&self) -> bool {
        self.serf.has_unmerged()
    }

    /// The member events since the last call, in order.
    pub fn take_unmerged_events(&mut self) -> Vec<(MemberEventKind, Member)> {
        self.serf.take_unmerged()
    }

    /// The names of such members at this address.
    pub fn embedded_at(&self, addr: SocketAddr) -> impl Iterator<Item = &[u8]> {
        let all = self.serf.identities_at(addr).into_iter().map(|(identity, _)| identity);
        all.filter(|one| one.versions() == one.versions().embedded())
            .map(Identity::name)
            .filter(|name| self.swim.table().find(name).is_some())
    }

    /// The members at this gossip address, sorted by name.
    pub fn members_at(&self, addr: SocketAddr) -> impl Iterator<Item = Member> {
        self.serf.identities_at(addr).into_iter().map(|(identity, status)| identity.member(status))
    }

    /// A value that changes with the [`standings`](Node::standings), except for the incarnation of a node that is gone.
    pub fn standings_version(&self) -> [u64; 3] {
        [self.swim.table().changes(), self.swim.table().len() as u64, self.incarnations()]
    }

    /// A value that is equal on all nodes that know the same live nodes, at the same incarnations.
    pub fn live_fingerprint(&self) -> u64 {
        self.incarnations()
    }

    /// A value that changes whenever [`Peer::all`](crate::catalog::Peer::all) may.
    pub fn membership(&self) -> (u64, usize, u64) {
        (self.changes(), self.awaited(), self.incarnations())
    }

    /// Whether views must be compared with rebuilt ones: see [`VERIFIED_MEMBERS`].
    pub fn verifies_views(&self) -> bool {
        cfg!(debug_assertions) && self.serf.identities().nth(VERIFIED_MEMBERS).is_none()
    }

    /// Whether the member with this name has failed or left.
    pub fn is_gone(&self, name: &[u8]) -> bool {
        self.serf.gone_for(name, Instant::ORIGIN).is_some()
    }
}

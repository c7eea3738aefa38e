//! A cheap view of a member, for code that visits many of them.

use super::{Member, Status, Versions};
use crate::Node;
use crate::identity::Identity;
use std::net::SocketAddr;

/// A member without its tags. Decoding those is most of the cost of a [`Member`].
#[derive(Clone, Copy, Debug)]
pub struct MemberHead<'a> {
    /// Its name.
    pub name: &'a [u8],
    /// Its gossip address.
    pub addr: SocketAddr,
    /// Its status.
    pub status: Status,
    /// The protocol versions that it announces.
    pub versions: Versions,
}

impl<'a> MemberHead<'a> {
    /// All members of a node, sorted by name.
    pub fn all(node: &'a Node) -> impl Iterator<Item = MemberHead<'a>> {
        node.serf.identities().map(|(identity, status)| MemberHead::new(identity, status))
    }

    /// The failed members, in no particular order. It visits no others.
    pub fn failed(node: &'a Node) -> impl Iterator<Item = MemberHead<'a>> {
        node.serf.failed_identities().map(|identity| MemberHead::new(identity, Status::Failed))
    }

    /// The member with this name.
    pub fn named(node: &'a Node, name: &[u8]) -> Option<MemberHead<'a>> {
        node.serf.identity(name).map(|(identity, status)| MemberHead::new(identity, status))
    }

    fn new(identity: &'a Identity, status: Status) -> MemberHead<'a> {
        MemberHead {
            name: identity.name(),
            addr: identity.socket_addr(),
            status,
            versions: identity.versions(),
        }
    }
}

impl<'a> From<&'a Member> for MemberHead<'a> {
    fn from(member: &'a Member) -> MemberHead<'a> {
        MemberHead {
            name: &member.name,
            addr: member.socket_addr(),
            status: member.status,
            versions: member.versions,
        }
    }
}

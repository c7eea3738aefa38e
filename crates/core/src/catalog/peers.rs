//! The members as the catalog sees them: whose lists it keeps, and to whom it sends.

use crate::Node;
use crate::member::{Absence, Status};
use crate::rng::Rng;
use crate::text::Text;
use std::net::SocketAddr;

/// Members to which each one forwards a delta. It also gets each delta so many times, so one loss does no harm.
const DEGREE: usize = 3;

/// A member that may own a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its name.
    pub name: Text,
    /// Its gossip address.
    pub addr: SocketAddr,
    /// See [`Role`].
    pub role: Role,
}

/// What a member can do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It takes part in the replication.
    Live,
    /// Its agent restarts. Its list is compared, but it is asked nothing.
    Restarting,
    /// It is known only from a snapshot, and is asked nothing. Its list is compared, because readers use it, and a crash may have
    /// left an outdated copy.
    Silent,
    /// It has failed. Members differ in which of those they know, so its list is kept, but not compared. It needs a confirmation if
    /// the member returns.
    Failed,
    /// It has left, or its host is down. Its list is dropped, and the next one needs a confirmation.
    Left,
}

impl Role {
    pub(super) fn is_compared(self) -> bool {
        matches!(self, Role::Live | Role::Restarting | Role::Silent)
    }
}

impl Peer {
    /// The members of a node that may own a list, sorted by name. Agents of Serf and of releases before 0.4, have none.
    pub fn all(node: &Node) -> Vec<Peer> {
        if !node.local_member().versions.replicate_catalog() {
            return Vec::new();
        }
        let peer = |(name, addr, status, has_catalog): (&[u8], SocketAddr, Status, bool)| {
            let is_restarting = || node.absence(name) == Some(Absence::Restarting);
            let role = match status {
                Status::None => return None,
                Status::Left => Role::Left,
                Status::Failed => Role::Failed,
                _ if has_catalog && is_restarting() => Role::Restarting,
                _ if has_catalog => Role::Live,
                // The snapshot has no versions.
                _ if node.awaits(name) || is_restarting() => Role::Silent,
                _ => return None,
            };
            Some(Peer { name: name.into(), addr, role })
        };
        let members = node.serf.identities().map(|(identity, status)| {
            (identity.name(), identity.socket_addr(), status, identity.versions().replicate_catalog())
        });
        members.filter_map(peer).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Peers {
    /// Sorted by name.
    all: Vec<Peer>,
    /// Places in `all` of the live members, including this one.
    ring: Vec<usize>,
    /// This member's place in `ring`.
    own: Option<usize>,
}

impl Peers {
    pub(super) fn new(mut all: Vec<Peer>, own: &Text) -> Peers {
        all.retain(|peer| peer.role != Role::Left);
        let ring: Vec<usize> = (0..all.len()).filter(|at| all[*at].role == Role::Live).collect();
        Peers { own: ring.iter().position(|at| all[*at].name == *own), all, ring }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&Peer> {
        Some(&self.all[self.all.binary_search_by(|peer| peer.name.as_bytes().cmp(name)).ok()?])
    }

    pub(super) fn is_live(&self, name: &[u8]) -> bool {
        self.get(name).is_some_and(|peer| peer.role == Role::Live)
    }

    /// The live members except this one.
    pub(super) fn others(&self) -> impl Iterator<Item = &Peer> {
        (0..self.ring.len()).filter(|at| Some(*at) != self.own).map(|at| &self.all[self.ring[at]])
    }

    pub(super) fn count(&self) -> usize {
        self.ring.len() - usize::from(self.own.is_some())
    }

    /// The next live member by name, or the first one.
    pub(super) fn neighbour(&self) -> Option<&Peer> {
        let next = self.own.map_or(0, |own| own + 1);
        (self.count() > 0).then(|| &self.all[self.ring[next % self.ring.len()]])
    }

    /// Up to so many different others.
    pub(super) fn sample(&self, count: usize, rng: &mut Rng) -> Vec<SocketAddr> {
        let mut others: Vec<SocketAddr> = self.others().map(|peer| peer.addr).collect();
        (0..count.min(others.len())).map(|_| others.swap_remove(rng.below(others.len()))).collect()
    }

    /// The successors of this member in a de Bruijn graph, as in `swim/graph.rs`. The node's own graph also has older
    /// agents, which would drop a delta.
    pub(super) fn successors(&self) -> impl Iterator<Item = &Peer> {
        let (own, count) = (self.own.unwrap_or(0), self.ring.len());
        let places = (0..DEGREE.min(count)).map(move |step| (own * DEGREE + step) % count);
        places.filter(|at| Some(*at) != self.own).map(|at| &self.all[self.ring[at]])
    }
}

//! The members as the catalog sees them: whose lists it keeps, and to whom it sends.

use crate::Node;
use crate::identity::Identity;
use crate::member::{Absence, Status};
use crate::rng::Rng;
use crate::text::Text;
use std::collections::BTreeMap;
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
    /// The members of a node that may own a list, sorted by name. Only agents of a supported release have one.
    pub fn all(node: &Node) -> Vec<Peer> {
        node.serf.identities().filter_map(|(identity, status)| Peer::new(node, identity, status)).collect()
    }

    /// The member with this name, if it may own a list.
    pub fn named(node: &Node, name: &[u8]) -> Option<Peer> {
        let (identity, status) = node.serf.identity(name)?;
        Peer::new(node, identity, status)
    }

    fn new(node: &Node, identity: &Identity, status: Status) -> Option<Peer> {
        if !node.serf.versions().is_agent() {
            return None;
        }

        let name = identity.name();
        let has_catalog = identity.versions().is_agent();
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
        Some(Peer { name: name.into(), addr: identity.socket_addr(), role })
    }
}

/// New states of members, by name. `None` is a member that is forgotten, or cannot own a list.
pub type PeerChanges = BTreeMap<Text, Option<Peer>>;

#[derive(Debug, Default)]
pub(super) struct Peers {
    /// The live members, including this one, sorted by name. The forwarding graph needs their positions.
    ring: Vec<Peer>,
    /// This member's position in `ring`.
    own: Option<usize>,
    /// All other members.
    inactive: BTreeMap<Text, Peer>,
}

impl Peers {
    /// Adds, replaces or removes one member.
    pub(super) fn set(&mut self, name: &Text, peer: Option<Peer>, own: &Text) {
        self.inactive.remove(name);
        match (self.position(name), peer) {
            (Ok(at), Some(peer)) if peer.role == Role::Live => self.ring[at] = peer,
            (Err(at), Some(peer)) if peer.role == Role::Live => self.ring.insert(at, peer),
            (position, peer) => {
                if let Ok(at) = position {
                    self.ring.remove(at);
                }
                self.inactive.extend(peer.map(|peer| (name.clone(), peer)));
            }
        }
        self.own = self.position(own).ok();
    }

    /// What must change so that exactly these are the members.
    pub(super) fn changes_to(&self, all: Vec<Peer>) -> PeerChanges {
        let mut changes: PeerChanges = all.into_iter().map(|peer| (peer.name.clone(), Some(peer))).collect();
        for known in self.ring.iter().chain(self.inactive.values()) {
            if changes.entry(known.name.clone()).or_default().as_ref() == Some(known) {
                changes.remove(&known.name);
            }
        }
        changes
    }

    /// The member with this name, unless it has left.
    pub(super) fn get(&self, name: &[u8]) -> Option<&Peer> {
        match self.position(name) {
            Ok(at) => Some(&self.ring[at]),
            Err(_) => self.inactive.get(name).filter(|peer| peer.role != Role::Left),
        }
    }

    pub(super) fn is_live(&self, name: &[u8]) -> bool {
        self.position(name).is_ok()
    }

    /// Number of live members except this one.
    pub(super) fn count(&self) -> usize {
        self.ring.len() - usize::from(self.own.is_some())
    }

    /// The next live member by name, or the first one.
    pub(super) fn neighbour(&self) -> Option<&Peer> {
        let next = self.own.map_or(0, |own| own + 1);
        (self.count() > 0).then(|| &self.ring[next % self.ring.len()])
    }

    /// Up to so many different others. The count must be small.
    pub(super) fn sample(&self, count: usize, rng: &mut Rng) -> Vec<SocketAddr> {
        let mut taken: Vec<usize> = self.own.into_iter().collect();
        let draw = |_| {
            // The draw numbers the free positions, so it skips each taken one, in ascending order.
            let free = rng.below(self.ring.len() - taken.len());
            let at = taken.iter().fold(free, |at, taken| at + usize::from(*taken <= at));
            taken.insert(at - free, at);
            self.ring[at].addr
        };
        (0..count.min(self.count())).map(draw).collect()
    }

    /// The successors of this member in a de Bruijn graph, as in `swim/graph.rs`. The node's own graph also has older
    /// agents, which would drop a delta.
    pub(super) fn successors(&self) -> impl Iterator<Item = &Peer> {
        let (own, count) = (self.own.unwrap_or(0), self.ring.len());
        let places = (0..DEGREE.min(count)).map(move |step| (own * DEGREE + step) % count);
        places.filter(|at| Some(*at) != self.own).map(|at| &self.ring[at])
    }

    fn position(&self, name: &[u8]) -> Result<usize, usize> {
        self.ring.binary_search_by(|peer| peer.name.as_bytes().cmp(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_of_all_has_each_other_live_member_once() {
        let mut peers = Peers::default();
        for port in [4, 1, 5, 3, 2] {
            let name = Text::from(port.to_string());
            let role = if port == 4 { Role::Failed } else { Role::Live };
            let peer = Peer { name: name.clone(), addr: ([127, 0, 0, 1], port).into(), role };
            peers.set(&name, Some(peer), &"2".into());
        }

        for seed in 0..20 {
            let mut ports: Vec<u16> =
                peers.sample(9, &mut Rng::new([seed; 32])).iter().map(SocketAddr::port).collect();
            ports.sort_unstable();
            assert_eq!(ports, [1, 3, 5]);
        }
    }
}

//! Finds members by their gossip address. Several can have the same one, as after a host was renamed.

use crate::identity::Identity;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Every entry has an identity. `None` sorts before all of them, so a search begins there.
#[derive(Clone, Debug, Default)]
pub(super) struct AddressIndex(BTreeSet<(SocketAddr, Option<Identity>)>);

impl AddressIndex {
    pub(super) fn insert(&mut self, identity: &Identity) {
        self.0.insert((identity.socket_addr(), Some(identity.clone())));
    }

    pub(super) fn remove(&mut self, identity: &Identity) {
        self.0.remove(&(identity.socket_addr(), Some(identity.clone())));
    }

    /// The members at this address, sorted by name.
    pub(super) fn at(&self, addr: SocketAddr) -> impl Iterator<Item = &Identity> {
        let entries = self.0.range((addr, None)..).take_while(move |(at, _)| *at == addr);
        entries.filter_map(|(_, identity)| identity.as_ref())
    }
}

//! The identity that a node announces: versions, port, address, name and metadata, in one piece of memory.
//!
//! A node may know ten thousand others, and both of its layers know each of them. So both layers share one identity,
//! and read the parts that they need from it. Values that change over time (incarnation, state) are not in it.
//! Identities are ordered by name, and equal if their names are equal, so that a map of identities is a map by name.
//!
//! The invariant: the bytes are a [`HEAD`], an address, a name and metadata, in the layout that [`Identity::new`]
//! writes.

use crate::limits;
use crate::member::{Member, Status, Versions, WireAddr};
use crate::text::Text;
use crate::wire::serf::decode_meta;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use xxhash_rust::xxh64::xxh64;

/// Length of the head: six versions, the port (two bytes), and the length of the name with two flags (two bytes).
const HEAD: usize = 10;

/// Flag: the address has 16 bytes instead of 4.
const LONG: u16 = 1 << 15;

/// Flag: the node has no tags, so its metadata is left out. An identity with a name of up to ten bytes then fits into a
/// smaller piece of memory.
const UNTAGGED: u16 = 1 << 14;

/// A node's name, and everything that the node announces of itself.
#[derive(Clone)]
pub(crate) struct Identity(Arc<[u8]>);

impl Identity {
    /// Encoded metadata of a node without tags (gossip.md 13.3).
    pub(crate) const NO_TAGS: &[u8] = &[0xff, 0x80];

    /// # Panics
    ///
    /// If the name is longer than [`limits::NAME`].
    pub(crate) fn new(name: &[u8], addr: WireAddr, port: u16, versions: Versions, meta: &[u8]) -> Identity {
        assert!(name.len() <= limits::NAME, "a name that is too long is refused before");
        let long = if addr.as_bytes().len() == 4 { 0 } else { LONG };
        let (untagged, meta) = if meta == Identity::NO_TAGS { (UNTAGGED, &[][..]) } else { (0, meta) };
        let shape = (name.len() as u16 | long | untagged).to_le_bytes();
        let parts = [&versions.0, &port.to_le_bytes()[..], &shape, addr.as_bytes(), name, meta];
        Identity(Arc::from(parts.concat()))
    }

    /// Unique in the cluster.
    pub(crate) fn name(&self) -> &[u8] {
        let (name, end) = self.bounds();
        &self.0[name..end]
    }

    /// Address, in the form in which it was announced.
    pub(crate) fn addr(&self) -> WireAddr {
        WireAddr::from_bytes(self.addr_bytes()).expect("an address has 4 or 16 bytes")
    }

    /// Address as it is sent: 4 or 16 bytes.
    pub(crate) fn addr_bytes(&self) -> &[u8] {
        &self.0[HEAD..self.bounds().0]
    }

    /// Gossip port.
    pub(crate) fn port(&self) -> u16 {
        u16::from_le_bytes([self.0[6], self.0[7]])
    }

    /// Address and port of the node's gossip socket.
    pub(crate) fn socket_addr(&self) -> SocketAddr {
        SocketAddr::new(self.addr().ip(), self.port())
    }

    /// See [`Versions`].
    pub(crate) fn versions(&self) -> Versions {
        Versions(*self.version_bytes())
    }

    /// Versions as they are sent.
    pub(crate) fn version_bytes(&self) -> &[u8; 6] {
        self.0.first_chunk().expect("the versions come first")
    }

    /// Encoded tags.
    pub(crate) fn meta(&self) -> &[u8] {
        if self.shape() & UNTAGGED == 0 { &self.0[self.bounds().1..] } else { Identity::NO_TAGS }
    }

    /// Whether both identities are equal in every part, not only in their names.
    pub(crate) fn is_same(&self, other: &Identity) -> bool {
        self.0 == other.0
    }

    /// Fingerprint of what is known about the member at this incarnation. Nodes that know the same compute the same
    /// number.
    pub(crate) fn fingerprint(&self, incarnation: u32) -> u64 {
        xxh64(&self.0, u64::from(incarnation))
    }

    /// The member with this identity, with its tags decoded.
    pub(crate) fn member(&self, status: Status) -> Member {
        Member {
            name: Text::from(self.name()),
            addr: self.addr(),
            port: self.port(),
            tags: decode_meta(self.meta()),
            status,
            versions: self.versions(),
        }
    }

    /// Start and end of the name.
    fn bounds(&self) -> (usize, usize) {
        let shape = self.shape();
        let name = HEAD + if shape & LONG == 0 { 4 } else { 16 };
        (name, name + usize::from(shape & !(LONG | UNTAGGED)))
    }

    fn shape(&self) -> u16 {
        u16::from_le_bytes([self.0[8], self.0[9]])
    }
}

impl PartialEq for Identity {
    fn eq(&self, other: &Identity) -> bool {
        self.name() == other.name()
    }
}

impl Eq for Identity {}

impl PartialOrd for Identity {
    fn partial_cmp(&self, other: &Identity) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Identity {
    fn cmp(&self, other: &Identity) -> Ordering {
        self.name().cmp(other.name())
    }
}

/// Lets maps of identities be searched by name.
impl Borrow<[u8]> for Identity {
    fn borrow(&self) -> &[u8] {
        self.name()
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", Text::from(self.name()), self.socket_addr())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_round_trip() {
        let addrs = [&[127, 0, 0, 1][..], &[9; 16]].map(|bytes| WireAddr::from_bytes(bytes).unwrap());
        let versions = Versions::ours(4);
        let longest: (&[u8], &[u8]) = (&[b'n'; limits::NAME], &[7; limits::META]);
        for (name, meta) in [(&b"n"[..], &b"web"[..]), longest, (b"x", b""), (b"x", Identity::NO_TAGS)] {
            for addr in addrs {
                let identity = Identity::new(name, addr, 7946, versions, meta);
                assert_eq!((identity.name(), identity.meta()), (name, meta));
                assert_eq!((identity.addr(), identity.addr_bytes()), (addr, addr.as_bytes()));
                assert_eq!((identity.port(), identity.versions()), (7946, versions));
                assert!(identity.is_same(&Identity::new(name, addr, 7946, versions, meta)));
                let other = Identity::new(name, addr, 7947, versions, meta);
                assert!(identity == other && !identity.is_same(&other));
            }
        }
    }

    #[test]
    fn identities_sort_by_name() {
        let named = |name: &str, port| {
            Identity::new(
                name.as_bytes(),
                WireAddr::from_ip([127, 0, 0, 1].into()),
                port,
                Versions::ours(5),
                b"",
            )
        };
        assert!(named("a", 9) < named("b", 1) && named("b", 1) < named("ba", 1));
    }
}

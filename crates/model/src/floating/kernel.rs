//! What a guard asks of the kernel's network stack, and what it learns from it.

use super::{Address, Prefix, Route, RouteKey};
use crate::limits::ADDRESS_LIFETIME_MAX;
use std::net::IpAddr;

/// A change or query of the network configuration. `link` is the index of an interface. Requests are performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum KernelRequest {
    /// Answer with [`KernelEvent::State`].
    Read,
    /// Add or renew an address, so that it expires after `seconds`. It is deprecated, so outgoing connections do not use it.
    SetAddress { link: u32, address: Address, seconds: u32 },
    /// Remove an address, and no other. It is no error if it is absent.
    RemoveAddress { link: u32, prefix: Prefix },
    /// Add a route that is marked as a guard's. It never replaces another.
    AddRoute { link: Option<u32>, route: Route },
    /// Remove the route with this key if a guard has added it. It is no error if it is absent.
    RemoveRoute(RouteKey),
    /// Update the neighbours' caches with a gratuitous ARP request or an unsolicited neighbour advertisement.
    Announce { link: u32, ip: IpAddr },
    /// Ask whether another host has this address. It answers with [`KernelEvent::Claimed`].
    Probe { link: u32, ip: IpAddr },
    /// Ask the owner of this address for [`KernelEvent::Answered`]. It fails if the reply would go to other neighbours too.
    Solicit { link: u32, ip: IpAddr },
}

/// Something that the kernel reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KernelEvent {
    /// The configuration, after [`KernelRequest::Read`] and after each change other than a renewal.
    State(NetworkState),
    /// A request has failed, with the kernel's explanation.
    Failed(KernelRequest, String),
    /// Another host, with this MAC address, answers for one of the duty's addresses.
    Claimed(IpAddr, [u8; 6]),
    /// Such a claim was a reply. Unlike an announcement, it shows that the owner also receives packets.
    Answered(IpAddr),
}

/// The network configuration of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkState {
    /// All interfaces.
    pub links: Vec<Link>,
    /// All addresses.
    pub addresses: Vec<KernelAddress>,
    /// The routes that have the key of one of the duty's routes. A router can have a million others.
    pub routes: Vec<KernelRoute>,
    /// A capability that the guard needs and lacks, such as `CAP_NET_ADMIN`.
    pub missing_capability: Option<&'static str>,
}

/// A network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its index. An interface that is created again gets a new one.
    pub index: u32,
    /// Its name.
    pub name: String,
    /// Whether it is up and has a carrier.
    pub is_up: bool,
}

/// An address of this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KernelAddress {
    /// Index of its interface.
    pub link: u32,
    /// The address and its subnet.
    pub prefix: Prefix,
    /// See [`KernelAddress::new`].
    pub is_floating: bool,
}

impl KernelAddress {
    /// Takes the remaining lifetimes in seconds, which are `u32::MAX` for a permanent address. Old kernels cannot record who
    /// added an address, so a floating one is recognised by being deprecated and about to expire.
    pub fn new(link: u32, prefix: Prefix, preferred: u32, valid: u32) -> KernelAddress {
        KernelAddress { link, prefix, is_floating: preferred == 0 && valid <= ADDRESS_LIFETIME_MAX }
    }
}

/// A route of this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KernelRoute {
    /// Destination, table and metric.
    pub key: RouteKey,
    /// The preferred source address. Linux clears that of an IPv6 route when the address is removed.
    pub src: Option<IpAddr>,
    /// Whether a guard has added it.
    pub is_floating: bool,
}

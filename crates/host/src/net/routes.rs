//! Finds the addresses from which this host reaches its cluster. It queries the kernel's routes and sends no packets.
//!
//! Invariant: a duty's addresses and routes never point to an interface, because they leave with the duty.

use crate::limits;
use crate::net::address::{GOSSIP_PORT, HostPort};
use crate::net::advertise::Network;
use crate::net::netlink::Netlink;
use crate::net::netlink::codec::{Request, family, octets};
use crate::net::netlink::records::{AddressRecord, ROUTE_PROTOCOL, parse_route};
use crate::net::resolve::{lookup, without_asking};
use nix::libc;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::mpsc;
use std::thread;
use villein_core::text::Text;
use villein_model::floating::{KernelRoute, MAIN_TABLE};

/// The hosts that show on which network the cluster is.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peers {
    /// Addresses to join.
    pub(crate) seeds: Vec<Text>,
    /// Members in the snapshot.
    pub(crate) members: Vec<SocketAddr>,
}

impl Peers {
    pub(crate) fn is_empty(&self) -> bool {
        self.seeds.is_empty() && self.members.is_empty()
    }

    /// The seeds that are addresses, or else the first name that resolves soon, or else the members.
    pub(crate) fn resolve(&self) -> Vec<SocketAddr> {
        let hosts =
            self.seeds.iter().filter_map(|seed| HostPort::parse(seed.to_string().rsplit('/').next()?).ok());
        let hosts: Vec<String> = hosts.map(|seed| seed.host).collect();
        let known = hosts.iter().filter_map(|host| without_asking(host, GOSSIP_PORT)?.ok());
        let mut addrs: Vec<SocketAddr> = known.flatten().collect();
        if addrs.is_empty() && !hosts.is_empty() {
            let (found, answer) = mpsc::channel();
            // A host often knows its own name at a loopback address.
            let look_up = move || {
                let mut all = hosts.iter().filter_map(|host| lookup(host, GOSSIP_PORT).ok());
                found.send(all.find(|addrs| addrs.iter().any(|addr| !addr.ip().is_loopback())))
            };
            if thread::Builder::new().name("resolver".to_owned()).spawn(look_up).is_ok() {
                addrs = answer.recv_timeout(limits::SEED_LOOKUP).ok().flatten().unwrap_or_default();
            }
        }
        if addrs.is_empty() { self.members.clone() } else { addrs }
    }
}

/// How this host reaches a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerRoute {
    /// The address to advertise on that route's interface.
    pub(crate) from: IpAddr,
    /// The prefix length of the route: 0 for a default route.
    pub(crate) length: u8,
}

/// The routes to those peers that are reached from a private address, in their order.
pub(crate) fn towards(peers: &[SocketAddr], network: &Network) -> Vec<PeerRoute> {
    let Ok(mut netlink) = Netlink::open() else { return Vec::new() };
    let addresses = netlink.addresses().unwrap_or_default();
    let route_to = |peer: &SocketAddr| {
        let route = matching_route(&mut netlink, peer.ip());
        let source = own_source(source_towards(*peer)?, route, &addresses)?;
        Some(PeerRoute {
            from: network.announced_beside(source)?,
            length: route.map_or(0, |route| route.key.to.length),
        })
    };
    peers.iter().filter_map(route_to).collect()
}

/// The metrics of the default routes that guards hold for `AF_INET` or `AF_INET6`.
pub(crate) fn floating_default_metrics(family: i32) -> Vec<u32> {
    let is_wanted = |route: &KernelRoute| route.is_floating && route.key.to.length == 0;
    let list =
        |mut netlink: Netlink| netlink.routes(family as u8, MAIN_TABLE, ROUTE_PROTOCOL, is_wanted).ok();
    Netlink::open().ok().and_then(list).into_iter().flatten().map(|route| route.key.metric).collect()
}

fn source_towards(to: SocketAddr) -> Option<IpAddr> {
    let any = if to.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The entry of the routing tables that applies to this address. Kernels before 4.13 do not tell.
fn matching_route(netlink: &mut Netlink, to: IpAddr) -> Option<KernelRoute> {
    let bytes = octets(to);
    let header = [[family(to), 8 * bytes.len() as u8, 0, 0], [0; 4], libc::RTM_F_FIB_MATCH.to_ne_bytes()];
    let request = Request::new(libc::RTM_GETROUTE, 0, header.as_flattened()).with(libc::RTA_DST, bytes);
    netlink.query(&request, parse_route).ok()?.pop()
}

/// The source address that this route has when no duty runs; `None` if the route itself belongs to a duty.
fn own_source(source: IpAddr, route: Option<KernelRoute>, addresses: &[AddressRecord]) -> Option<IpAddr> {
    if route.is_some_and(|route| route.is_floating) {
        return None;
    }
    let all = || addresses.iter().map(|record| record.address);
    let Some(floating) = all().find(|address| address.prefix.ip == source && address.is_floating) else {
        return Some(source);
    };
    // The kernel sends from the oldest address of a subnet. Any other route that names it comes from a duty's script.
    let is_scripted = |KernelRoute { key, src, .. }| {
        src.is_some() && !(key.to.length == floating.prefix.length && key.to.contains(source))
    };
    let own =
        all().find(|own| !own.is_floating && own.link == floating.link && own.prefix.contains(source))?;
    (!route.is_some_and(is_scripted)).then_some(own.prefix.ip)
}

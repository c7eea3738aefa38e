//! Notifies the agent when this host loses its advertise address, or reaches its cluster through another interface.
//!
//! An agent bound to the wildcard address keeps working when DHCP assigns a new one, but its peers cannot find it. The
//! kernel reports address changes over netlink, so nothing is polled. The replacement is an address of the same
//! interface, because one of a container bridge or a tunnel may be unreachable. An agent bound to a single private
//! address gets new sockets; one that has found no address takes the first that appears.
//!
//! Invariant: the addresses and routes of duties never change the advertise address, and renewals delay nothing.

use crate::inbox::Arrival;
use crate::limits;
use crate::net::advertise::Network;
use crate::net::bind::gossip;
use crate::net::netlink::Subscription;
use crate::net::netlink::codec::Message;
use crate::net::netlink::records::{AddressRecord, parse_route};
use crate::net::reselection::Reselection;
use crate::net::routes::{self, Peers};
use crate::os::worker::thread_named;
use crate::run::rebind::Rebinder;
use nix::libc;
use rustix::event::{PollFd, PollFlags, poll};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

const ADDRESS_GROUPS: i32 = libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR;

/// Some VPNs fill a table of their own, and then enable it with a rule.
const ROUTE_GROUPS: i32 = libc::RTMGRP_IPV4_ROUTE
    | libc::RTMGRP_IPV6_ROUTE
    | libc::RTMGRP_IPV4_RULE
    | (1 << (libc::RTNLGRP_IPV6_RULE - 1));

/// Advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Announced {
    /// The address.
    pub ip: IpAddr,
    /// Whether no setting names it, so that another one may take its place.
    pub is_chosen: bool,
    /// Whether the agent listens on IPv6 too.
    pub ipv6: bool,
}

/// Puts [`Arrival::AddressLost`] into the inbox when the host loses the advertise address, or when the route to `peers` calls
/// for another. An address that the host does not have (behind NAT) is not watched.
/// `own_port` is the port of an agent that listens on this address alone, and may choose another one.
pub(crate) fn watch(
    announced: Announced,
    late: Rebinder,
    own_port: Option<u16>,
    peers: Peers,
) -> io::Result<()> {
    let interface = interface_of(announced.ip, &Network::of_machine());
    if interface.is_none() && own_port.is_none() {
        return Ok(());
    }
    let changes = Subscription::open(ADDRESS_GROUPS | if peers.is_empty() { 0 } else { ROUTE_GROUPS })?;
    // The filter only saves wake-ups.
    let _ = changes.ignore_renewals();
    let (resolved, reselection) = (Vec::new(), Reselection::default());
    let watch = Watch { announced, interface, own_port, changes, peers, resolved, reselection };
    thread_named("addresses").spawn(move || watch.run(&late))?;
    Ok(())
}

struct Watch {
    announced: Announced,
    /// The interface that has or had the address; `None` while the agent listens on loopback.
    interface: Option<String>,
    own_port: Option<u16>,
    changes: Subscription,
    peers: Peers,
    /// The addresses of the peers, while the host has an alternative to its address.
    resolved: Vec<SocketAddr>,
    reselection: Reselection,
}

impl Watch {
    fn run(mut self, late: &Rebinder) {
        // The first look is at once, because an address may have come since it was chosen.
        let (mut is_lost, mut deadline) = (false, Some(Instant::now()));
        loop {
            self.wait(deadline);
            // A new address often comes right after the old one is gone.
            let latest = Instant::now() + limits::ADDRESS_SETTLED_MAX;
            while Instant::now() < latest && self.wait(Some(Instant::now() + limits::ADDRESS_SETTLED)) {}
            let network = Network::of_machine();
            let (lost, holder) = (self.announced.ip, interface_of(self.announced.ip, &network));
            let is_there = holder.is_some();
            self.interface = holder.or(self.interface);
            let next = match &self.interface {
                _ if is_there => None,
                Some(interface) => successor(&self.announced, interface, network.clone()),
                None => network.announced_in_any_family(),
            };
            // A new IPv6 address cannot be used at once. The kernel reports when it can.
            let now = next.or_else(|| self.follow_route(&network)).filter(|ip| {
                self.own_port
                    .is_none_or(|port| gossip(*ip, port).map(|new| late.replace_gossip_sockets(new)).is_ok())
            });
            let was_lost =
                std::mem::replace(&mut is_lost, !is_there && now.is_none() && self.interface.is_some());
            deadline =
                self.reselection.deadline().or(is_lost.then(|| Instant::now() + limits::ADDRESS_REMINDER));
            if let Some(now) = now {
                (self.announced.ip, self.interface) = (now, interface_of(now, &network));
                self.announced.ipv6 |= now.is_ipv6();
                // The routes may have changed together with the address.
                deadline = Some(Instant::now());
            }
            let arrival = match (is_lost || now.is_some(), was_lost) {
                (true, _) => Arrival::AddressLost { lost, now },
                (false, true) => Arrival::AddressBack,
                (false, false) => continue,
            };
            if late.inbox.put_blocking(arrival).is_err() {
                return;
            }
        }
    }

    /// The address on another interface that the agent would choose if it started now, once its route is stable.
    fn follow_route(&mut self, network: &Network) -> Option<IpAddr> {
        let is_current = |ip| interface_of(ip, network) == self.interface;
        let has_alternative = network.choices() > usize::from(is_current(self.announced.ip));
        self.resolved = if has_alternative { self.peers.resolve() } else { Vec::new() };
        let mut routes = routes::towards(&self.resolved, network);
        // An agent that listens on all addresses starts with this one, as Serf's does, whatever the routes say.
        if let (None, Some(preferred)) = (self.own_port, network.preferred(self.announced.ipv6)) {
            routes.retain(|route| route.from == preferred || is_current(route.from));
        }
        self.reselection.observe(Instant::now(), &routes, is_current)
    }

    /// Returns whether a relevant change came before the deadline.
    fn wait(&mut self, deadline: Option<Instant>) -> bool {
        loop {
            let left = deadline.and_then(|at| at.saturating_duration_since(Instant::now()).try_into().ok());
            // An interrupted wait is repeated.
            let _ = poll(&mut [PollFd::new(&self.changes, PollFlags::IN)], left.as_ref());
            let has_changed = self.changes.any(|message| is_relevant(message, &self.resolved));
            if has_changed || deadline.is_some_and(|at| at <= Instant::now()) {
                return has_changed;
            }
        }
    }
}

fn is_relevant(Message { kind, body, .. }: Message<'_>, peers: &[SocketAddr]) -> bool {
    match kind {
        // A removal always counts, because an expired DHCP address looks like a floating one.
        libc::RTM_NEWADDR => AddressRecord::parse(body).is_some_and(|record| !record.address.is_floating),
        libc::RTM_NEWROUTE | libc::RTM_DELROUTE => {
            parse_route(body).is_some_and(|route| peers.iter().any(|peer| route.key.to.contains(peer.ip())))
        }
        _ => true,
    }
}

/// Name of the interface with this address; `None` if no interface that is not a loopback has it.
fn interface_of(ip: IpAddr, network: &Network) -> Option<String> {
    let found = network.addrs.iter().find(|addr| addr.ip == ip && !ip.is_loopback())?;
    Some(found.name.clone())
}

/// Address to advertise instead.
fn successor(announced: &Announced, interface: &str, mut network: Network) -> Option<IpAddr> {
    network.addrs.retain(|addr| addr.name == interface);
    network.announced(announced.ipv6).filter(|_| announced.is_chosen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::interface::InterfaceAddr;

    fn network(addrs: &[(&str, &str)]) -> Network {
        let addr = |(name, ip): &(&str, &str)| InterfaceAddr {
            name: (*name).to_owned(),
            up: true,
            ip: ip.parse().expect("an address"),
            prefix: 24,
        };
        Network { addrs: addrs.iter().map(addr).collect(), ..Network::default() }
    }

    #[test]
    fn next_address_is_on_same_interface() {
        let announced = |is_chosen| Announced { ip: IpAddr::from([10, 0, 0, 5]), is_chosen, ipv6: false };
        let both = [("docker0", "172.17.0.1"), ("eth0", "10.0.0.9")];
        let next =
            |is_chosen, addrs: &[(&str, &str)]| successor(&announced(is_chosen), "eth0", network(addrs));
        assert_eq!(next(true, &both), Some(IpAddr::from([10, 0, 0, 9])));
        assert_eq!(next(true, &both[..1]), None, "a bridge of containers leads nowhere");
        assert_eq!(next(false, &both), None, "a setting names the address");
    }

    #[test]
    fn loopback_and_foreign_addresses_are_not_watched() {
        let here = network(&[("lo", "127.0.0.1"), ("eth0", "10.0.0.9")]);
        let of = |ip: [u8; 4]| interface_of(IpAddr::from(ip), &here);
        assert_eq!(of([10, 0, 0, 9]).as_deref(), Some("eth0"));
        assert_eq!((of([127, 0, 0, 1]), of([203, 0, 113, 1])), (None, None));
    }
}

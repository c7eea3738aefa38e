//! Performs a guard's requests for floating addresses and routes, and reports changes of the network.
//!
//! It does not decide what to hold. A notification only prompts a new reading of the whole state, because the kernel
//! removes IPv4 routes silently with their address or link. Invariant: the renewal of an address causes no reading.

mod neighbours;
mod requests;

use self::neighbours::Neighbours;
use crate::limits;
use crate::net::netlink::codec::{Message, family};
use crate::net::netlink::records::{AddressRecord, LinkRecord, ROUTE_PROTOCOL, parse_route};
use crate::net::netlink::{Error, Netlink, Subscription, tolerate};
use nix::errno::Errno;
use nix::libc;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Instant;
use std::{io, iter, thread};
use villein_model::floating::neighbour::{Frame, Mac};
use villein_model::floating::{
    Address, AddressGroup, KernelEvent, KernelRequest, KernelRoute, NetworkState, Prefix, Route, RouteKey,
};

/// A guard's connection to the network stack. Dropping it can take tens of milliseconds, and removes nothing.
#[derive(Debug)]
pub struct Kernel {
    netlink: Netlink,
    changes: Subscription,
    neighbours: Neighbours,
    route_keys: BTreeSet<RouteKey>,
    missing_capability: Option<&'static str>,
    known: Known,
    /// Whether the last reading has failed or is outdated.
    is_stale: bool,
}

impl Kernel {
    /// Needs no privileges: [`NetworkState::missing_capability`] reports their absence.
    pub fn open(group: &AddressGroup) -> io::Result<Kernel> {
        let route_keys: BTreeSet<_> = group.routes.iter().map(|route| route.key).collect();
        let mut groups = libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR;
        for key in &route_keys {
            groups |= if key.to.ip.is_ipv4() { libc::RTMGRP_IPV4_ROUTE } else { libc::RTMGRP_IPV6_ROUTE };
        }
        let (mut netlink, changes) = (Netlink::open()?, Subscription::open(groups)?);
        let neighbours = Neighbours::new(group.addresses.iter().map(|address| address.prefix.ip).collect());
        // In a user namespace, the capability sets do not tell whether they apply to this network.
        let missing_capability = match netlink.execute(&requests::barrier()).map_err(|error| error.errno) {
            Err(Errno::EPERM | Errno::EACCES) => Some("CAP_NET_ADMIN"),
            _ => neighbours.lacks_capability().then_some("CAP_NET_RAW"),
        };
        let known = Known::default();
        Ok(Kernel { netlink, changes, neighbours, route_keys, missing_capability, known, is_stale: false })
    }

    /// Completes a request. The change that it makes is reported by [`Kernel::receive`].
    pub fn perform(&mut self, request: KernelRequest, events: &mut Vec<KernelEvent>) {
        let result = match request {
            KernelRequest::Read => self.read().map(|state| events.push(KernelEvent::State(state))),
            KernelRequest::SetAddress { link, ref address, seconds } => {
                self.set_address(link, address, seconds)
            }
            KernelRequest::RemoveAddress { link, prefix } => self.remove_address(link, prefix),
            KernelRequest::AddRoute { link, ref route } => self.add_route(link, route),
            KernelRequest::RemoveRoute(key) => self.remove_route(key),
            KernelRequest::Announce { link, ip } => {
                self.send(link, ip, |mac, is_router| Frame::announcement(mac, ip, is_router))
            }
            KernelRequest::Probe { link, ip } => {
                let source = self.known.ipv6_source(link);
                self.send(link, ip, |mac, _| Frame::probe(mac, ip, source))
            }
            KernelRequest::Solicit { link, ip } => match self.known.ipv6_source(link) {
                None if ip.is_ipv6() => Err(Errno::EADDRNOTAVAIL.into()),
                source => self.send(link, ip, |mac, _| Frame::probe(mac, ip, source)),
            },
        };
        if let Err(error) = result {
            events.push(KernelEvent::Failed(request, error.to_string()));
        }
    }

    /// Reports what has happened, without waiting. Claims are reported from an address's first announcement or probe until
    /// its removal. If the state cannot be read, [`KernelRequest::Read`] fails, and the next call tries again.
    pub fn receive(&mut self, events: &mut Vec<KernelEvent>) {
        // Claims come first, so that the state includes every link of this host that may have sent one.
        let claims = self.neighbours.claims();
        if self.changes.any(|message| self.known.is_outdated_by(message, &self.route_keys)) || self.is_stale {
            self.perform(KernelRequest::Read, events);
        }
        for claim in claims.into_iter().filter(|claim| self.known.is_second_owner(claim.ip, claim.mac)) {
            events.push(KernelEvent::Claimed(claim.ip, claim.mac));
            if claim.is_reply {
                events.push(KernelEvent::Answered(claim.ip));
            }
        }
    }

    /// Call [`Kernel::receive`] when one of these is readable or has an error. A request can add descriptors.
    pub fn fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        iter::once(self.changes.as_fd()).chain(self.neighbours.fds())
    }

    fn read(&mut self) -> Result<NetworkState, Error> {
        self.is_stale = true;
        let (links, addresses) = (self.netlink.links()?, self.netlink.addresses()?);
        let routes = self.read_routes()?;
        self.known = Known { links, addresses };
        self.is_stale = false;
        Ok(NetworkState {
            links: self.known.links.iter().map(|record| record.link.clone()).collect(),
            addresses: self.known.addresses.iter().map(|record| record.address).collect(),
            routes,
            missing_capability: self.missing_capability,
        })
    }

    fn read_routes(&mut self) -> Result<Vec<KernelRoute>, Error> {
        let tables: BTreeSet<_> = self.route_keys.iter().map(|key| (family(key.to.ip), key.table)).collect();
        if !tables.is_empty() {
            // The kernel reports the loss of an address or link before it removes their routes, and dumps take no lock.
            // A guard that may not send this holds no routes.
            let _ = self.netlink.execute(&requests::barrier());
        }
        let mut routes = Vec::new();
        for (family, table) in tables {
            routes
                .extend(self.netlink.routes(family, table, 0, |route| self.route_keys.contains(&route.key))?);
        }
        Ok(routes)
    }

    fn set_address(&mut self, link: u32, address: &Address, seconds: u32) -> Result<(), Error> {
        let (prefix, record) = (address.prefix, self.netlink.link(link)?);
        // The kernel delays the notification of a lost carrier by up to a second. That of this renewal wakes the guard.
        self.is_stale |= !self.known.links.contains(&record);
        self.protect_secondaries(&record, prefix)?;
        self.netlink.execute(&requests::set_address(link, address, seconds))?;
        let needs_route = prefix.ip.is_ipv6() && prefix.length < 128 && address.has_prefix_route;
        if needs_route && !self.known.has_subnet(link, prefix) {
            tolerate(
                self.netlink.execute(&requests::set_subnet_route(link, prefix, seconds)),
                &[Errno::EEXIST],
            )?;
        }
        Ok(())
    }

    fn remove_address(&mut self, link: u32, prefix: Prefix) -> Result<(), Error> {
        self.neighbours.unwatch(link, prefix.ip);
        // The address must go even if this fails.
        let _ = self.netlink.link(link).and_then(|record| self.protect_secondaries(&record, prefix));
        let removed = self.netlink.execute(&requests::remove_address(link, prefix));
        tolerate(removed, &[Errno::EADDRNOTAVAIL, Errno::ENODEV, Errno::ENXIO])
    }

    /// By default, the oldest IPv4 address of a subnet takes all others with it. A floating address becomes the oldest when
    /// a network manager adds the permanent one again.
    fn protect_secondaries(&mut self, record: &LinkRecord, prefix: Prefix) -> Result<(), Error> {
        if prefix.ip.is_ipv4() && prefix.length < 32 && !record.promotes_secondaries {
            self.netlink.execute(&requests::promote_secondaries(record.link.index))?;
        }
        Ok(())
    }

    fn add_route(&mut self, link: Option<u32>, route: &Route) -> Result<(), Error> {
        if let Some(src @ IpAddr::V6(_)) = route.src {
            let deadline = Instant::now() + limits::TENTATIVE_WAIT;
            let is_pending = |record: &AddressRecord| {
                record.is_tentative && record.address.is_floating && record.address.prefix.ip == src
            };
            while self.netlink.addresses()?.iter().any(is_pending) && Instant::now() < deadline {
                thread::sleep(limits::TENTATIVE_WAIT / 50);
            }
        }
        self.netlink.execute(&requests::add_route(link, route))
    }

    fn remove_route(&mut self, key: RouteKey) -> Result<(), Error> {
        // If this route is absent, a request with the metric 0 would remove another duty's.
        let is_it = |route: &KernelRoute| route.key == key && route.is_floating;
        if key.metric == 0
            && self.netlink.routes(family(key.to.ip), key.table, ROUTE_PROTOCOL, is_it)?.is_empty()
        {
            return Ok(());
        }
        tolerate(self.netlink.execute(&requests::remove_route(key)), &[Errno::ESRCH])
    }

    fn send(&mut self, link: u32, ip: IpAddr, frame: impl FnOnce(Mac, bool) -> Frame) -> Result<(), Error> {
        // A change of forwarding causes no link notification.
        let LinkRecord { mac: Some(mac), forwards_ipv6, .. } = self.netlink.link(link)? else {
            return Ok(());
        };
        self.neighbours.send(link, ip, &frame(mac, forwards_ipv6)).map_err(|error| {
            match Errno::try_from(error).unwrap_or(Errno::EIO) {
                errno @ Errno::EAFNOSUPPORT => Error::new(
                    errno,
                    "packet sockets are unavailable: allow AF_PACKET in RestrictAddressFamilies",
                ),
                errno => errno.into(),
            }
        })
    }
}

/// The last reading.
#[derive(Debug, Default)]
struct Known {
    links: Vec<LinkRecord>,
    addresses: Vec<AddressRecord>,
}

impl Known {
    fn is_outdated_by(
        &self,
        Message { kind, body, .. }: Message<'_>,
        route_keys: &BTreeSet<RouteKey>,
    ) -> bool {
        match kind {
            libc::RTM_NEWLINK => LinkRecord::parse(body).is_some_and(|link| !self.links.contains(&link)),
            libc::RTM_DELLINK => LinkRecord::parse(body).is_some(),
            libc::RTM_NEWADDR => {
                AddressRecord::parse(body).is_some_and(|address| !self.addresses.contains(&address))
            }
            libc::RTM_DELADDR => true,
            libc::RTM_NEWROUTE | libc::RTM_DELROUTE => {
                parse_route(body).is_some_and(|route| route_keys.contains(&route.key))
            }
            _ => false,
        }
    }

    /// Any link of this host may answer for its addresses. That is a conflict only if two of them have the floating address.
    fn is_second_owner(&self, ip: IpAddr, mac: Mac) -> bool {
        let copies = self.addresses.iter().filter(|record| record.address.prefix.ip == ip);
        self.links.iter().all(|link| link.mac != Some(mac)) || copies.count() > 1
    }

    /// The usable addresses of a link that do not float.
    fn own_addresses(&self, link: u32) -> impl Iterator<Item = Prefix> {
        let usable = self.addresses.iter().filter(|record| !record.is_tentative).map(|record| record.address);
        usable
            .filter(move |address| address.link == link && !address.is_floating)
            .map(|address| address.prefix)
    }

    fn has_subnet(&self, link: u32, prefix: Prefix) -> bool {
        self.own_addresses(link).any(|own| own.length == prefix.length && own.contains(prefix.ip))
    }

    /// The source of a solicitation, which is link-local if possible.
    fn ipv6_source(&self, link: u32) -> Option<Ipv6Addr> {
        let sources = self.own_addresses(link).filter_map(|prefix| match prefix.ip {
            IpAddr::V6(ip) => Some(ip),
            IpAddr::V4(_) => None,
        });
        sources.min_by_key(|ip| !ip.is_unicast_link_local())
    }
}

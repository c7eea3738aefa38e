//! Decides on which interfaces a duty's addresses and routes belong, or why this host cannot have them.

use crate::floating::{Address, AddressGroup, KernelAddress, Link, NetworkState, Route};
use std::fmt;
use std::net::IpAddr;

/// Why this host cannot hold a duty's addresses and routes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Display` explains each variant")]
pub enum Obstacle {
    MissingCapability(&'static str),
    MissingLink(String),
    LinkDown(String),
    NoSubnet(IpAddr),
    AmbiguousSubnet(IpAddr),
    PermanentAddress(IpAddr),
    ForeignRoute(Route),
    Unreadable(String),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::MissingCapability(name) => write!(f, "it needs {name} to hold addresses"),
            Obstacle::MissingLink(name) => write!(f, "{name} does not exist"),
            Obstacle::LinkDown(name) => write!(f, "{name} is down"),
            Obstacle::NoSubnet(ip) => write!(f, "no interface has the subnet of {ip}; add 'dev INTERFACE'"),
            Obstacle::AmbiguousSubnet(ip) => {
                write!(f, "several interfaces have the subnet of {ip}; add 'dev INTERFACE'")
            }
            Obstacle::PermanentAddress(ip) => {
                write!(
                    f,
                    "{ip} is a permanent address of this host; remove it, or stop the program that added it"
                )
            }
            Obstacle::ForeignRoute(route) => {
                write!(
                    f,
                    "another route to {} exists; remove it, or give the two different metrics",
                    route.key.to
                )
            }
            Obstacle::Unreadable(why) => write!(f, "it cannot read the network configuration: {why}"),
        }
    }
}

impl Obstacle {
    /// Why a host with this network could not hold a group; `None` if it could.
    pub fn find(group: &AddressGroup, network: &NetworkState) -> Option<Obstacle> {
        Placement::new(group, network).err()
    }
}

/// The index of the interface for each address and each route of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    pub addresses: Vec<u32>,
    pub routes: Vec<Option<u32>>,
}

impl Placement {
    pub fn new(group: &AddressGroup, network: &NetworkState) -> Result<Placement, Obstacle> {
        if let Some(name) = network.missing_capability {
            return Err(Obstacle::MissingCapability(name));
        }
        Ok(Placement {
            addresses: group
                .addresses
                .iter()
                .map(|one| of_address(one, network))
                .collect::<Result<_, _>>()?,
            routes: group.routes.iter().map(|one| of_route(one, network)).collect::<Result<_, _>>()?,
        })
    }
}

/// The copies of an address that a guard of this duty may have added.
pub fn floating<'a>(
    address: &'a Address,
    network: &'a NetworkState,
) -> impl Iterator<Item = &'a KernelAddress> {
    let is_on_its_link = |found: &KernelAddress| {
        address
            .dev
            .as_ref()
            .is_none_or(|name| named(name, network).is_ok_and(|link| link.index == found.link))
    };
    network
        .addresses
        .iter()
        .filter(move |found| found.is_floating && found.prefix == address.prefix && is_on_its_link(found))
}

fn of_address(address: &Address, network: &NetworkState) -> Result<u32, Obstacle> {
    let ip = address.prefix.ip;
    // An address stays where it is while a network manager replaces the interface's own.
    let current = floating(address, network)
        .find_map(|found| network.links.iter().find(|link| link.index == found.link));
    let link = match (&address.dev, current) {
        (Some(name), _) => named(name, network)?,
        (None, Some(link)) => link,
        (None, None) => match with_subnet(ip, network)[..] {
            [] => return Err(Obstacle::NoSubnet(ip)),
            [link] => link,
            _ => return Err(Obstacle::AmbiguousSubnet(ip)),
        },
    };
    let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let is_same =
        |found: &KernelAddress| found.prefix.ip == ip && (found.link == link.index || !is_link_local);
    if network.addresses.iter().any(|found| is_same(found) && !found.is_floating) {
        return Err(Obstacle::PermanentAddress(ip));
    }
    if_up(link)
}

fn of_route(route: &Route, network: &NetworkState) -> Result<Option<u32>, Obstacle> {
    if network.routes.iter().any(|found| found.key == route.key && !found.is_floating) {
        return Err(Obstacle::ForeignRoute(route.clone()));
    }
    if let Some(name) = &route.dev {
        return if_up(named(name, network)?).map(Some);
    }
    // The kernel chooses the interface. The gateway may be in the subnet of a floating address only.
    let best = route.via.and_then(|via| with_subnet(via, network).into_iter().max_by_key(|link| link.is_up));
    best.map(if_up).transpose().map(|_| None)
}

fn named<'a>(name: &str, network: &'a NetworkState) -> Result<&'a Link, Obstacle> {
    network.links.iter().find(|link| link.name == name).ok_or_else(|| Obstacle::MissingLink(name.to_owned()))
}

fn with_subnet(ip: IpAddr, network: &NetworkState) -> Vec<&Link> {
    let neighbours = network.addresses.iter().filter(|found| !found.is_floating && found.prefix.contains(ip));
    let indexes: Vec<u32> = neighbours.map(|found| found.link).collect();
    network.links.iter().filter(|link| indexes.contains(&link.index)).collect()
}

fn if_up(link: &Link) -> Result<u32, Obstacle> {
    if link.is_up { Ok(link.index) } else { Err(Obstacle::LinkDown(link.name.clone())) }
}

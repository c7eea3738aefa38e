//! Chooses the advertise address when the agent listens on all addresses (agent.md 5.1).
//!
//! The choice depends only on the addresses and interfaces of the machine. It is a private address that no other host
//! has. If there are several, these questions decide, one after the other:
//!
//! 1. Is it the main address of its interface? A /32 or /128 beside a wider address is an additional one, which may
//!    move to another host (keepalived), belong to a service (Docker Swarm), or be on every host (an address of a
//!    load balancer, on `lo`).
//! 2. Does the default route use its interface?
//! 3. Is it an IPv4 address?
//! 4. Does its interface have a network card? A tunnel comes later.
//! 5. Is its prefix shorter than /32 or /128? An address with such a prefix that is alone on its interface belongs to a
//!    tunnel, or to a cloud.
//! 6. Which network is the smallest?
//!
//! A bridge that only connects the containers or virtual machines of this host has the same address on every host, and is
//! chosen only if the default route or the way to a seed leads through it.

pub(crate) use villein_model::network::is_private;

use crate::net::interface::{InterfaceAddr, is_link_local};
use crate::net::routes::floating_default_metrics;
use nix::libc::{AF_INET, AF_INET6};
use std::fs;
use std::net::IpAddr;
use std::path::Path;

/// Directory in which the system describes its interfaces.
const INTERFACES: &str = "/sys/class/net";

/// Depth to which interfaces below an interface are searched: enough for a bridge, a VLAN, a bond and its cards, with
/// some room.
const LAYERS: u32 = 8;

/// Addresses and interfaces of a machine, as far as the choice depends on them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Network {
    /// Addresses of all interfaces, in the order of the system.
    pub addrs: Vec<InterfaceAddr>,
    /// Interface of the default route. That of a duty does not count.
    pub default_route: Option<String>,
    /// Interfaces with a network card, directly or through an interface below them.
    pub cards: Vec<String>,
    /// Bridges without a network card, which connect only things on this machine.
    pub inner_bridges: Vec<String>,
}

impl Network {
    /// Reads the network of this machine.
    pub(crate) fn of_machine() -> Network {
        let addrs = crate::net::interface::all();
        let table = fs::read_to_string("/proc/net/route").unwrap_or_default();
        let mut names: Vec<String> = addrs.iter().map(|addr| addr.name.clone()).collect();
        names.sort_unstable();
        names.dedup();
        let dir = Path::new(INTERFACES);
        let (cards, others): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| has_physical_device(dir, name, LAYERS));
        let is_inner = |name: &String| dir.join(name).join("bridge").exists() && !has_tunnel(dir, name);
        let inner_bridges = others.into_iter().filter(is_inner).collect();
        let of_ipv6 = || {
            default_route_of_ipv6(
                &fs::read_to_string("/proc/net/ipv6_route").ok()?,
                &floating_default_metrics(AF_INET6),
            )
        };
        let default_route = default_route_of(&table, &floating_default_metrics(AF_INET)).or_else(of_ipv6);
        Network { addrs, default_route, cards, inner_bridges }
    }

    /// Chooses the advertised address; `None` if there is no private one. IPv6 is allowed only if the agent
    /// listens on it (`ipv6`).
    pub(crate) fn announced(&self, ipv6: bool) -> Option<IpAddr> {
        let leads_out =
            |name: &String| !self.inner_bridges.contains(name) || self.default_route.as_ref() == Some(name);
        self.best(|addr| leads_out(&addr.name) && (ipv6 || addr.ip.is_ipv4()))
    }

    /// Chooses the address for an agent that listens in both families and prefers IPv4, which more hosts have.
    pub(crate) fn announced_in_any_family(&self) -> Option<IpAddr> {
        self.announced(false).or_else(|| self.announced(true))
    }

    /// Chooses the address without regard to the routes to other members.
    pub(crate) fn preferred(&self, is_bound_to_ipv6: bool) -> Option<IpAddr> {
        if is_bound_to_ipv6 { self.announced(true) } else { self.announced_in_any_family() }
    }

    /// Chooses the address of the interface and the family of `source`, which this host sends from. That one itself may be
    /// temporary or shared.
    pub(crate) fn announced_beside(&self, source: IpAddr) -> Option<IpAddr> {
        let way = self.addrs.iter().find(|addr| addr.ip == source && is_private(source))?;
        self.best(|addr| addr.name == way.name && addr.ip.is_ipv4() == source.is_ipv4())
    }

    /// Number of private addresses.
    pub(crate) fn choices(&self) -> usize {
        self.global().filter(|ip| is_private(*ip)).count()
    }

    fn best(&self, counts: impl Fn(&InterfaceAddr) -> bool) -> Option<IpAddr> {
        let usable = self.addrs.iter().filter(|addr| addr.up && is_private(addr.ip) && counts(addr));
        let rank = |addr: &&InterfaceAddr| {
            (
                is_additional(addr, &self.addrs),
                self.default_route.as_ref() != Some(&addr.name),
                addr.ip.is_ipv6(),
                !self.cards.contains(&addr.name),
                addr.is_alone(),
                128 - addr.prefix,
            )
        };
        usable.min_by_key(rank).map(|addr| addr.ip)
    }

    /// Addresses at which other hosts may reach this machine.
    fn global(&self) -> impl Iterator<Item = IpAddr> {
        let of_others = |ip: &IpAddr| !ip.is_loopback() && !is_link_local(*ip);
        self.addrs.iter().filter(|addr| addr.up).map(|addr| addr.ip).filter(of_others)
    }

    /// Whether the machine has any network.
    pub(crate) fn is_connected(&self) -> bool {
        self.global().next().is_some()
    }
}

/// Whether this is an additional address on an interface that has a main one.
pub(crate) fn is_additional(addr: &InterfaceAddr, all: &[InterfaceAddr]) -> bool {
    let is_its_own = |other: &InterfaceAddr| {
        other.name == addr.name
            && other.ip.is_ipv4() == addr.ip.is_ipv4()
            && !other.is_alone()
            && !is_link_local(other.ip)
    };
    addr.is_alone() && all.iter().any(is_its_own)
}

/// Whether this interface, or one below it, has a network card.
fn has_physical_device(dir: &Path, name: &str, layers: u32) -> bool {
    let interface = dir.join(name);
    if interface.join("device").exists() {
        return true;
    }
    let Some(layers) = layers.checked_sub(1) else { return false };
    let Ok(entries) = fs::read_dir(&interface) else { return false };
    let mut names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    names.any(|name| name.strip_prefix("lower_").is_some_and(|lower| has_physical_device(dir, lower, layers)))
}

/// Whether this bridge has a port that carries frames to other hosts.
fn has_tunnel(dir: &Path, name: &str) -> bool {
    let Ok(ports) = fs::read_dir(dir.join(name).join("brif")) else { return false };
    ports.flatten().any(|port| {
        let about = fs::read_to_string(dir.join(port.file_name()).join("uevent")).unwrap_or_default();
        about.lines().any(|line| matches!(line, "DEVTYPE=vxlan" | "DEVTYPE=geneve" | "DEVTYPE=gretap"))
    })
}

/// Finds the interface of the default route of IPv6. The columns are: destination and source, each with its prefix,
/// gateway, metric, two counters, flags, interface. The route through `lo` only rejects.
fn default_route_of_ipv6(table: &str, ignored_metrics: &[u32]) -> Option<String> {
    let routes = table.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "00", _, _, _, metric, _, _, _, name] if name != "lo" => {
            Some((u32::from_str_radix(metric, 16).ok()?, name))
        }
        _ => None,
    });
    routes
        .filter(|route| !ignored_metrics.contains(&route.0))
        .min_by_key(|route| route.0)
        .map(|(_, name)| name.to_owned())
}

/// Finds the interface of the default route in the kernel's table, whose columns are: interface, destination, gateway,
/// flags, two counters, metric, mask.
pub(crate) fn default_route_of(table: &str, ignored_metrics: &[u32]) -> Option<String> {
    let routes = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (name, destination, metric, mask) =
            (fields.first()?, fields.get(1)?, fields.get(6)?, fields.get(7)?);
        let is_default = *destination == "00000000" && *mask == "00000000";
        is_default.then_some((metric.parse::<u32>().ok()?, *name))
    });
    routes
        .filter(|route| !ignored_metrics.contains(&route.0))
        .min_by_key(|route| route.0)
        .map(|(_, name)| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a network from texts such as `INTERFACE ADDRESS/PREFIX`, in the order of the system.
    fn network(default_route: &str, addrs: &[&str]) -> Network {
        let read = |text: &&str| {
            let (name, place) = text.split_once(' ').expect("a name");
            let (ip, prefix) = place.split_once('/').expect("a prefix");
            InterfaceAddr {
                name: name.to_owned(),
                up: true,
                ip: ip.parse().expect("an address"),
                prefix: prefix.parse().expect("a number"),
            }
        };
        let default_route = Some(default_route.to_owned()).filter(|name| !name.is_empty());
        Network { addrs: addrs.iter().map(read).collect(), default_route, ..Network::default() }
    }

    fn announced(network: &Network, ipv6: bool) -> Option<String> {
        network.announced(ipv6).map(|ip| ip.to_string())
    }

    const LO: [&str; 2] = ["lo 127.0.0.1/8", "lo ::1/128"];

    #[test]
    fn shared_address_is_not_advertised() {
        let cases: [(&str, &[&str], &str); 14] = [
            // With keepalived the shared address is added and removed while the host runs.
            ("eth0", &["eth0 10.0.0.11/24", "eth0 10.0.0.100/32"], "10.0.0.11"),
            ("eth0", &["eth0 10.0.0.5/32", "eth0 10.0.0.11/24"], "10.0.0.11"),
            ("", &["eth0 10.0.0.100/32", "eth0 10.0.0.11/24"], "10.0.0.11"),
            ("eth0", &["eth0 203.0.113.7/24", "eth0 10.0.0.100/32", "eth1 10.1.0.11/24"], "10.1.0.11"),
            ("eth0", &["eth0 10.0.0.11/24", "eth0 10.0.0.100/24"], "10.0.0.11"),
            // Container of Docker Swarm.
            ("", &["eth0 10.0.0.2/32", "eth0 10.0.0.3/24"], "10.0.0.3"),
            // LVS: each server has the address of the service.
            ("", &["lo 10.0.0.100/32", "eth0 10.0.0.11/24"], "10.0.0.11"),
            ("eth0", &["lo 10.0.0.100/32", "eth0 203.0.113.7/24", "eth1 10.0.0.11/16"], "10.0.0.11"),
            // WireGuard beside a private network.
            ("eth0", &["eth0 203.0.113.7/24", "eth1 192.168.5.4/24", "wg0 10.8.0.2/32"], "192.168.5.4"),
            // Docker beside a private network.
            ("", &["docker0 172.17.0.1/16", "eth1 192.168.5.4/24"], "192.168.5.4"),
            ("eth0", &["eth0 203.0.113.7/24", "docker0 172.17.0.1/16", "eth1 192.168.5.4/24"], "192.168.5.4"),
            // Clouds whose hosts have only a /32 or /128 address.
            ("ens4", &["ens4 10.128.0.2/32", "docker0 172.17.0.1/16"], "10.128.0.2"),
            ("eth0", &["eth0 fd00::100/128", "eth0 fd00::4/64", "eth0 fe80::1/64"], "fd00::4"),
            ("eth0", &["eth0 fd00::4/128", "eth0 fe80::1/64"], "fd00::4"),
        ];
        for (default_route, addrs, expected) in cases {
            let network = network(default_route, &[&LO[..], addrs].concat());
            assert_eq!(announced(&network, true).as_deref(), Some(expected), "{addrs:?} {default_route}");
        }
    }

    #[test]
    fn address_common_to_all_hosts_is_not_advertised() {
        let with = |addrs: &[&str], cards: &[&str]| {
            let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            let network = network("eth0", &[&["eth0 203.0.113.7/32"], addrs].concat());
            Network { cards: names(cards), inner_bridges: names(&["docker0", "virbr0"]), ..network }
        };
        let cases: [(&[&str], &[&str], &str); 3] = [
            (&["docker0 172.17.0.1/16", "enp7s0 10.0.0.2/32"], &["eth0", "enp7s0"], "10.0.0.2"),
            (&["virbr0 192.168.122.1/24", "eth1 10.0.0.2/16"], &["eth0", "eth1"], "10.0.0.2"),
            (&["docker0 172.17.0.1/16", "wg0 10.8.0.2/32"], &["eth0"], "10.8.0.2"),
        ];
        let alone = with(&["docker0 172.17.0.1/16"], &["eth0"]);
        assert_eq!(announced(&alone, true), None);
        let way = IpAddr::from([172, 17, 0, 1]);
        assert_eq!(alone.announced_beside(way), Some(way), "the seeds are containers");
        for (addrs, cards, expected) in cases {
            assert_eq!(announced(&with(addrs, cards), false).as_deref(), Some(expected), "{addrs:?}");
        }
    }

    #[test]
    fn only_private_addresses_of_up_interfaces_are_advertised() {
        let (ten, small) = ("eth1 10.1.2.3/8", "eth2 172.16.0.9/24");
        let cases: [(&[&str], &str, bool, Option<&str>); 9] = [
            (&[], "", true, None),
            (&["eth0 192.0.2.1/24", "eth0 169.254.3.3/16"], "", true, None),
            (&["eth0 192.0.2.1/24", ten], "eth0", false, Some("10.1.2.3")),
            (&[ten, small], "", false, Some("172.16.0.9")),
            (&[ten, small], "eth1", false, Some("10.1.2.3")),
            (&["eth4 198.19.0.1/15", "eth3 100.127.0.1/10"], "", false, Some("198.19.0.1")),
            (&["eth5 fd00::5/64", ten], "", true, Some("10.1.2.3")),
            (&["eth5 fd00::5/64", ten], "eth5", true, Some("fd00::5")),
            (&["eth5 fd00::5/64"], "", false, None),
        ];
        for (addrs, route, ipv6, expected) in cases {
            let network = network(route, &[&LO[..], addrs].concat());
            assert_eq!(announced(&network, ipv6).as_deref(), expected, "{addrs:?} {route}");
        }
        let mut down = network("", &["eth6 192.168.1.1/30"]);
        down.addrs[0].up = false;
        assert_eq!(announced(&down, true), None);
    }

    #[test]
    fn connectivity_is_detected() {
        for (addr, is_connected) in [
            ("eth0 1.2.3.4/24", true),
            ("eth0 10.0.0.1/24", true),
            ("eth0 2600::1/64", true),
            ("eth0 169.254.3.3/16", false),
            ("lo 127.0.0.1/8", false),
        ] {
            let network = network("", &[addr]);
            assert_eq!(network.is_connected(), is_connected, "{addr}");
        }
    }

    #[test]
    fn default_route_is_found() {
        let head = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n";
        let net = "dum0\t00014D0A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        let slow = "wlan0\t00000000\t0101A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n";
        let fast = "eth0\t00000000\t0101A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n";
        let cases = [
            (head.to_owned(), None),
            ([head, net].concat(), None),
            ([head, net, slow].concat(), Some("wlan0")),
            ([head, slow, fast].concat(), Some("eth0")),
        ];
        for (table, expected) in cases {
            assert_eq!(default_route_of(&table, &[]).as_deref(), expected);
        }
    }
}

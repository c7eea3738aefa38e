//! The addresses and routes that move with a duty, and what its guard and the kernel exchange about them.

mod kernel;
pub mod neighbour;
mod parse;
pub mod placement;

pub use self::kernel::{KernelAddress, KernelEvent, KernelRequest, KernelRoute, Link, NetworkState};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use villein_core::time::Duration;

/// The routing table that `ip route` uses by default.
pub const MAIN_TABLE: u32 = 254;

/// An IP address with a prefix length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Prefix {
    /// The address. Its host bits may be set.
    pub ip: IpAddr,
    /// Number of network bits.
    pub length: u8,
}

impl Prefix {
    /// The prefix that contains only this address.
    pub fn host(ip: IpAddr) -> Prefix {
        Prefix { ip, length: if ip.is_ipv4() { 32 } else { 128 } }
    }

    /// Whether `ip` is in this subnet.
    pub fn contains(self, ip: IpAddr) -> bool {
        IpNet::new(self.ip, self.length).is_ok_and(|subnet| subnet.contains(&ip))
    }

    fn has_host_bits(self) -> bool {
        IpNet::new(self.ip, self.length).is_ok_and(|subnet| subnet.network() != self.ip)
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.length)
    }
}

/// An entry of a duty's `addresses`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// The address and its subnet.
    pub prefix: Prefix,
    /// Name of the interface. Without it, the address goes to the interface that has its subnet.
    pub dev: Option<String>,
    /// An alias such as `eth0:1`; IPv4 only.
    pub label: Option<String>,
    /// The subnet's broadcast address.
    pub broadcast: Option<Ipv4Addr>,
    /// Whether the kernel adds a route to the subnet.
    pub has_prefix_route: bool,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.prefix)?;
        option(f, "dev", self.dev.as_ref())?;
        option(f, "label", self.label.as_ref())?;
        option(f, "broadcast", self.broadcast)?;
        f.write_str(if self.has_prefix_route { "" } else { " noprefixroute" })
    }
}

/// What identifies a route. Two routes with the same key compete for the same packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RouteKey {
    /// The destination, without host bits.
    pub to: Prefix,
    /// Number of the routing table.
    pub table: u32,
    /// The metric as the kernel reports it: by default 0 for IPv4, and 1024 for IPv6.
    pub metric: u32,
}

/// An entry of a duty's `routes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// Destination, table and metric.
    pub key: RouteKey,
    /// Whether packets are dropped. Such a route has no next hop.
    pub is_blackhole: bool,
    /// The gateway.
    pub via: Option<IpAddr>,
    /// Name of the interface.
    pub dev: Option<String>,
    /// The preferred source address.
    pub src: Option<IpAddr>,
    /// Whether the gateway is a neighbour, even if it is in none of the interface's subnets.
    pub is_onlink: bool,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RouteKey { to, table, metric } = self.key;
        f.write_str(if self.is_blackhole { "blackhole " } else { "" })?;
        // Only another address tells the family of `default`.
        if to.length == 0 && self.via.is_some() { f.write_str("default") } else { write!(f, "{to}") }?;
        option(f, "via", self.via)?;
        option(f, "dev", self.dev.as_ref())?;
        option(f, "src", self.src)?;
        option(f, "metric", Some(metric).filter(|metric| *metric != default_metric(to.ip)))?;
        option(f, "table", Some(table).filter(|table| *table != MAIN_TABLE))?;
        f.write_str(if self.is_onlink { " onlink" } else { "" })
    }
}

fn default_metric(ip: IpAddr) -> u32 {
    if ip.is_ipv4() { 0 } else { 1024 }
}

fn option(f: &mut fmt::Formatter<'_>, key: &str, value: Option<impl fmt::Display>) -> fmt::Result {
    value.map_or(Ok(()), |value| write!(f, " {key} {value}"))
}

/// The addresses and routes of a duty. They move as one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressGroup {
    /// The addresses.
    pub addresses: Vec<Address>,
    /// The routes, in the order in which they are added.
    pub routes: Vec<Route>,
}

impl AddressGroup {
    /// The time by which a short lease must be longer, because lifetimes are whole seconds (`leases.md 5`).
    pub fn least_ends_in(&self, lease_time: Duration) -> Duration {
        let shortfall = Duration::from_secs(3).saturating_sub(lease_time);
        if self.addresses.is_empty() {
            Duration::ZERO
        } else {
            Duration::from_millis(shortfall.as_millis() as u64 * 9 / 10)
        }
    }

    /// Whether there is nothing to hold.
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.routes.is_empty()
    }
}

/// A MAC address as `ip link` shows it.
pub fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

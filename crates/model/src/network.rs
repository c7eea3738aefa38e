//! Kinds of IP addresses.

use crate::io::is_link_local;
use ipnet::Ipv4Net;
use std::net::{IpAddr, Ipv4Addr};

const CARRIER_NAT: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10);
const BENCHMARKING: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15);

/// Whether the address is in a special-purpose range that is forwarded between networks (agent.md 5.1).
pub fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => v4.is_private() || CARRIER_NAT.contains(&v4) || BENCHMARKING.contains(&v4),
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

/// Whether the internet can route to an address.
pub fn is_public(ip: IpAddr) -> bool {
    let is_example = matches!(ip, IpAddr::V4(ip) if ip.is_documentation());
    !(is_private(ip) || is_link_local(ip) || ip.is_loopback() || ip.is_unspecified() || is_example)
}

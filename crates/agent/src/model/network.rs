//! Kinds of IP addresses.

use crate::io::is_link_local;
use std::net::{IpAddr, Ipv4Addr};

/// Whether the address is in a special-purpose range that is forwarded between networks (agent.md 5.1).
pub fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => {
            let within = |net: [u8; 4], bits: u32| {
                let shift = 32 - bits;
                v4.to_bits() >> shift == Ipv4Addr::from(net).to_bits() >> shift
            };
            v4.is_private() || within([100, 64, 0, 0], 10) || within([198, 18, 0, 0], 15)
        }
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

/// Whether the internet can route to an address.
pub fn is_public(ip: IpAddr) -> bool {
    let is_example = matches!(ip, IpAddr::V4(ip) if ip.is_documentation());
    !(is_private(ip) || is_link_local(ip) || ip.is_loopback() || ip.is_unspecified() || is_example)
}

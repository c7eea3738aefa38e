//! The ports of their own addresses on which agents serve HTTPS, as their [markers](Marker::Https) announce them.
//!
//! Invariant: nothing announces plain HTTP, so gossip can only upgrade a client.

use crate::marker::Marker;
use crate::service::{Provider, Services};
use std::net::{IpAddr, SocketAddr};
use villein_rpc::instances::HttpsListener;
use villein_text::address::split_port;

/// The port of a listening address, if clients reach it at the member's `own` IP address.
///
/// A listener on another IP address does not count: at `own`, that port may be plain, or belong to another program.
pub fn port_at(address: &str, own: IpAddr) -> Option<u16> {
    let (host, port) = split_port(address).ok()?;
    let is_reached = match host.parse::<IpAddr>() {
        Ok(ip) => ip.is_unspecified() || ip.to_canonical() == own.to_canonical(),
        // Names are not resolved here. A wrong `https` fails a scrape, while a missing one would expose its token.
        Err(_) => own.is_loopback() || !host.eq_ignore_ascii_case("localhost"),
    };
    port?.parse().ok().filter(|port| is_reached && *port > 0)
}

/// The ports that a host has announced.
pub fn ports(host: &Provider) -> impl Iterator<Item = u16> {
    host.list().into_iter().flat_map(|list| Marker::all_in(list)).filter_map(|marker| match marker {
        Marker::Https(port) => Some(port),
        _ => None,
    })
}

/// The announced listeners of all hosts.
pub fn listeners(services: &Services) -> Vec<HttpsListener> {
    let mut listeners = Vec::new();
    for host in services.providers() {
        listeners.extend(ports(host).map(|port| HttpsListener {
            node: host.member.name.clone(),
            address: SocketAddr::new(host.member.addr.ip().to_canonical(), port).to_string().into(),
        }));
    }
    listeners
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_counts_only_at_the_member_address() {
        let own = IpAddr::from([10, 0, 0, 1]);
        for address in [":7381", "0.0.0.0:7381", "[::]:7381", "10.0.0.1:7381", "web1:7381"] {
            assert_eq!(port_at(address, own), Some(7381), "{address}");
        }
        for address in [":0", "127.0.0.1:7381", "[::1]:7381", "localhost:7381", "10.0.0.2:7381", "web1"] {
            assert_eq!(port_at(address, own), None, "{address}");
        }
    }
}

//! Finds the source addresses for reaching other hosts. Queries the kernel's routes and sends no packets.

use crate::limits;
use crate::net::address::{GOSSIP_PORT, HostPort};
use crate::net::resolve::{lookup, without_asking};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::mpsc;
use std::thread;
use villein_core::text::Text;

/// Source addresses towards these seeds, in their order. Names count only if there are no addresses, and only if they are
/// resolved soon.
pub(crate) fn sources_towards(seeds: &[Text]) -> Vec<IpAddr> {
    let hosts = seeds.iter().filter_map(|seed| HostPort::parse(seed.to_string().rsplit('/').next()?).ok());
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
    addrs.into_iter().filter_map(source_towards).collect()
}

fn source_towards(to: SocketAddr) -> Option<IpAddr> {
    let any = if to.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

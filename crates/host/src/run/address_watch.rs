//! Notifies the agent when this host loses its advertise address.
//!
//! An agent bound to the wildcard address keeps working when DHCP assigns a new one, but its peers cannot find it. The
//! kernel reports address changes over netlink, so nothing is polled. The replacement is an address of the same
//! interface, because one of a container bridge or a tunnel may be unreachable. An agent bound to a single private
//! address gets new sockets; one that has found no address takes the first that appears.
//!
//! Invariant: nothing is reported while the host has the advertise address.

use crate::inbox::Arrival;
use crate::limits;
use crate::net::advertise::Network;
use crate::net::bind::gossip;
use crate::os::worker::thread_named;
use crate::run::rebind::Rebinder;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, socket,
};
use rustix::event::{PollFd, PollFlags, poll};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

/// Multicast groups of the kernel's news about IPv4 and IPv6 addresses (`RTMGRP_IPV4_IFADDR`, `RTMGRP_IPV6_IFADDR`).
const ADDRESS_NEWS: u32 = 0x10 | 0x100;

#[doc(hidden)] // Its name in release 0.2.0.
pub use self::Announced as Told;

/// Advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announced {
    /// The address.
    pub ip: IpAddr,
    /// Whether no setting names it, so that another one may take its place.
    pub is_chosen: bool,
    /// Whether the agent listens on IPv6 too.
    pub ipv6: bool,
}

/// Watches this host's addresses, and puts [`Arrival::AddressLost`] into the inbox when the host loses the one that
/// others are told. An address that the host does not have (behind NAT) is not watched.
/// `own_port` is the port of an agent that listens on this address alone, and may choose another one.
pub(crate) fn watch(announced: Announced, late: Rebinder, own_port: Option<u16>) -> io::Result<()> {
    let interface = interface_of(announced.ip, &Network::of_machine());
    if interface.is_none() && own_port.is_none() {
        return Ok(());
    }
    let news = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
        SockProtocol::NetlinkRoute,
    )?;
    bind(news.as_raw_fd(), &NetlinkAddr::new(0, ADDRESS_NEWS))?;
    thread_named("addresses").spawn(move || follow((announced, interface), &news, &late, own_port))?;
    Ok(())
}

fn follow(
    (mut announced, mut interface): (Announced, Option<String>),
    news: &OwnedFd,
    late: &Rebinder,
    own_port: Option<u16>,
) {
    // The first look is at once, because an address may have come since it was chosen.
    let (mut is_lost, mut pause) = (false, Some(Duration::ZERO));
    loop {
        wait(news, pause);
        // A new address often comes right after the old one is gone.
        while wait(news, Some(limits::ADDRESS_SETTLED)) {}
        let network = Network::of_machine();
        let (lost, is_there) = (announced.ip, interface_of(announced.ip, &network).is_some());
        let next = match &interface {
            _ if is_there => None,
            Some(interface) => successor(&announced, interface, network.clone()),
            None => network.announced_in_any_family(),
        };
        // A new IPv6 address cannot be used at once. The kernel reports when it can.
        let listens = |ip: &IpAddr| {
            own_port.is_none_or(|port| gossip(*ip, port).map(|new| late.replace_gossip_sockets(new)).is_ok())
        };
        let now = next.filter(listens);
        let was_lost = std::mem::replace(&mut is_lost, !is_there && now.is_none() && interface.is_some());
        pause = is_lost.then_some(limits::ADDRESS_REMINDER);
        if let Some(now) = now {
            (announced.ip, interface) = (now, interface_of(now, &network));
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

/// Waits for news, at most for `time`, and reads them. Returns whether there were any.
fn wait(news: &OwnedFd, time: Option<Duration>) -> bool {
    let time = time.and_then(|time| time.try_into().ok());
    // An interrupted wait counts as a wait without a result.
    let _ = poll(&mut [PollFd::new(news, PollFlags::IN)], time.as_ref());
    let mut message = [0; limits::ADDRESS_NEWS];
    // The contents do not matter, because all addresses are read anyway. Messages for which the kernel had no
    // room are news too.
    let mut is_any = false;
    while matches!(recv(news.as_raw_fd(), &mut message, MsgFlags::empty()), Ok(_) | Err(Errno::ENOBUFS)) {
        is_any = true;
    }
    is_any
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

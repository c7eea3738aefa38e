//! Sockets of multicast discovery (gossip.md 16).
//!
//! Each address family has two sockets. One is bound to the port of multicast DNS, which it shares with other programs
//! of the machine, and is a member of the multicast group. The other is bound to a free port, and its questions leave
//! through the chosen interface. A family that the machine or the interface does not have is left out; any other
//! trouble is reported.
//!
//! An interface may vanish and come back as another one with the same name or the same address, for instance when a
//! container is connected anew. [`Membership`] follows it.

use crate::net::interface::Interface;
use nix::errno::Errno;
use socket2::{Domain, InterfaceIndexOrAddress, Protocol, SockAddr, SockRef, Socket as Raw, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use villein_config::Family;
use villein_core::mdns::{GROUP_V4, GROUP_V6, Via};
use villein_rpc::system::os_words;

/// The two sockets of one address family.
#[derive(Debug)]
pub struct Pair {
    /// Address family of the sockets.
    pub family: Family,
    /// Both sockets, each with its role.
    pub sockets: [(Via, UdpSocket); 2],
    /// Membership of the multicast group.
    pub membership: Membership,
}

/// Result of [`open`].
#[derive(Debug, Default)]
pub(crate) struct Opened {
    /// Sockets for each family that could be opened.
    pub pairs: Vec<Pair>,
    /// Reasons why an expected family finds no peers: a line for each.
    pub troubles: Vec<String>,
}

/// Membership of one family's sockets in the multicast group, on one interface.
#[derive(Debug)]
pub struct Membership {
    family: Family,
    /// Reason why the sockets are not in the group yet.
    trouble: Option<io::Error>,
    /// The interface as it was when the sockets joined there; `None` is the system's default.
    interface: Option<Interface>,
    group: UdpSocket,
    query: UdpSocket,
}

impl Membership {
    fn new(
        family: Family,
        interface: Option<&Interface>,
        group: &Raw,
        query: &Raw,
    ) -> io::Result<Membership> {
        let (group, query) = (group.try_clone()?.into(), query.try_clone()?.into());
        let mut membership =
            Membership { family, trouble: None, interface: interface.cloned(), group, query };
        match membership.enter(interface) {
            // Without an interface the system chooses one from its routes, and there may be no route yet.
            Err(error) if family == Family::V4 && interface.is_none() => membership.trouble = Some(error),
            entered => entered?,
        }
        Ok(membership)
    }

    /// Whether these sockets send datagrams to this address.
    pub fn is_for(&self, to: SocketAddr) -> bool {
        to.is_ipv4() == (self.family == Family::V4)
    }

    /// Joins again if the interface has been replaced by another one. If that fails, nothing changes, and the next
    /// question tries again.
    pub fn renew(&mut self) {
        if self.trouble.is_some() {
            self.trouble = self.enter(self.interface.as_ref()).err();
            return;
        }
        let Some(before) = &self.interface else { return };
        let Some(now) = before.now().filter(|now| now != before) else { return };
        let _ = match self.family {
            Family::V4 => SockRef::from(&self.group)
                .leave_multicast_v4_n(&group_v4(), &InterfaceIndexOrAddress::Index(before.index)),
            Family::V6 => SockRef::from(&self.group).leave_multicast_v6(&group_v6(), before.index),
        };
        if self.enter(Some(&now)).is_ok() {
            self.interface = Some(now);
        }
    }

    /// Chooses the interface of both sockets, then joins the group. Joining comes last because a failed attempt is
    /// repeated as a whole, and a socket that has joined cannot join again.
    fn enter(&self, interface: Option<&Interface>) -> io::Result<()> {
        let index = interface.map_or(0, |interface| interface.index);
        let (group, query) = (SockRef::from(&self.group), SockRef::from(&self.query));
        match self.family {
            Family::V4 => {
                let own = interface.map(own_v4).transpose()?;
                for socket in [&group, &query] {
                    if let Some(own) = own {
                        socket.set_multicast_if_v4(&own)?;
                    }
                }
                group.join_multicast_v4_n(&group_v4(), &InterfaceIndexOrAddress::Index(index))?;
            }
            Family::V6 => {
                for socket in [&group, &query] {
                    socket.set_multicast_if_v6(index)?;
                }
                group.join_multicast_v6(&group_v6(), index)?;
            }
        }
        Ok(())
    }
}

fn group_v4() -> Ipv4Addr {
    let IpAddr::V4(group) = GROUP_V4.ip() else { unreachable!("the group of IPv4 has such an address") };
    group
}

fn group_v6() -> Ipv6Addr {
    let IpAddr::V6(group) = GROUP_V6.ip() else { unreachable!("the group of IPv6 has such an address") };
    group
}

fn own_v4(interface: &Interface) -> io::Result<Ipv4Addr> {
    let address = interface.addrs.iter().find_map(|ip| match ip {
        IpAddr::V4(v4) => Some(*v4),
        IpAddr::V6(_) => None,
    });
    address.ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
}

/// Opens the sockets of these families, on this interface or on the system's default, as far as possible. `Err` is the
/// complete message.
pub(crate) fn open(interface: Option<&Interface>, families: &[Family]) -> Result<Opened, String> {
    open_at(GROUP_V4.port(), interface, families)
}

/// Checks whether [`open`] would fail, using free ports that no other program needs.
pub(crate) fn check(interface: Option<&Interface>, families: &[Family]) -> Result<(), String> {
    open_at(0, interface, families).map(drop)
}

/// Opens the sockets. Those that hear the group are bound to `port`.
fn open_at(port: u16, interface: Option<&Interface>, families: &[Family]) -> Result<Opened, String> {
    let mut opened = Opened::default();
    for family in families {
        let (name, pair) = match family {
            Family::V4 => ("IPv4", ipv4(port, interface)),
            Family::V6 => ("IPv6", ipv6(port, interface)),
        };
        match pair {
            Ok(pair) => {
                let trouble = pair.membership.trouble.as_ref();
                opened.troubles.extend(trouble.map(|why| {
                    format!("discovery over {name} is unavailable until there is a route: {}", os_words(why))
                }));
                opened.pairs.push(pair);
            }
            Err(why) if is_absent(&why) => {}
            Err(why) => {
                opened.troubles.push(format!("discovery over {name} is unavailable: {}", os_words(&why)));
            }
        }
    }
    if opened.pairs.iter().all(|pair| pair.membership.trouble.is_some()) {
        return Err("Error starting mDNS listener: No multicast listeners could be started".to_owned());
    }
    Ok(opened)
}

/// Whether the error means that the machine or the interface has no addresses of this family.
fn is_absent(why: &io::Error) -> bool {
    let errnos = [Errno::EAFNOSUPPORT, Errno::EADDRNOTAVAIL, Errno::ENODEV];
    why.kind() == io::ErrorKind::AddrNotAvailable
        || errnos.iter().any(|errno| why.raw_os_error() == Some(*errno as i32))
}

fn ipv4(port: u16, interface: Option<&Interface>) -> io::Result<Pair> {
    let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let group = shared(Domain::IPV4, SocketAddr::new(any.ip(), port))?;
    let query = fresh(Domain::IPV4, any)?;
    for socket in [&group, &query] {
        socket.set_multicast_loop_v4(true)?;
    }
    // Without this, the socket would also hear questions on interfaces where only other programs have joined the group.
    group.set_multicast_all_v4(false)?;
    pair(Family::V4, interface, group, query)
}

fn ipv6(port: u16, interface: Option<&Interface>) -> io::Result<Pair> {
    if interface.is_some_and(|interface| !interface.addrs.iter().any(IpAddr::is_ipv6)) {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    let group = shared(Domain::IPV6, SocketAddr::new(any.ip(), port))?;
    let query = fresh(Domain::IPV6, any)?;
    for socket in [&group, &query] {
        socket.set_multicast_loop_v6(true)?;
    }
    optional(group.set_multicast_all_v6(false))?;
    pair(Family::V6, interface, group, query)
}

/// Ignores the error of a kernel that lacks an option. The option only narrows what is received; the one for IPv6 came
/// with Linux 4.20, and RHEL 8 has 4.18.
fn optional(set: io::Result<()>) -> io::Result<()> {
    set.or_else(|why| if why.raw_os_error() == Some(Errno::ENOPROTOOPT as i32) { Ok(()) } else { Err(why) })
}

fn pair(family: Family, interface: Option<&Interface>, group: Raw, query: Raw) -> io::Result<Pair> {
    let membership = Membership::new(family, interface, &group, &query)?;
    Ok(Pair { family, sockets: [(Via::Group, group.into()), (Via::Query, query.into())], membership })
}

/// Opens a socket on a port that other programs use too.
fn shared(domain: Domain, addr: SocketAddr) -> io::Result<Raw> {
    let socket = Raw::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    bind(socket, addr)
}

fn fresh(domain: Domain, addr: SocketAddr) -> io::Result<Raw> {
    bind(Raw::new(domain, Type::DGRAM, Some(Protocol::UDP))?, addr)
}

fn bind(socket: Raw, addr: SocketAddr) -> io::Result<Raw> {
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&SockAddr::from(addr))?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: [Family; 2] = [Family::V4, Family::V6];

    /// Address families that the loopback interface of this machine has.
    fn families(interface: &Interface) -> Vec<Family> {
        let opened = open(Some(interface), &BOTH).expect("the loopback interface has IPv4");
        opened.pairs.iter().map(|pair| pair.family).collect()
    }

    #[test]
    fn two_agents_share_the_port() {
        let lo = Interface::named("lo").expect("every machine has it");
        let first = open(Some(&lo), &BOTH).expect("the loopback interface has IPv4").pairs;
        assert_eq!(first[0].family, Family::V4);
        let second = open(Some(&lo), &BOTH).expect("the port is shared").pairs;
        let port = |pairs: &[Pair], at: usize| pairs[0].sockets[at].1.local_addr().expect("bound").port();
        assert_eq!((port(&first, 0), port(&second, 0)), (5353, 5353));
        assert_ne!(port(&first, 1), port(&second, 1));
        let only = open(Some(&lo), &[Family::V4]).expect("the port is shared").pairs;
        assert_eq!(only.iter().map(|pair| pair.family).collect::<Vec<_>>(), [Family::V4]);
        assert!(open(Some(&lo), &[]).is_err());
    }

    /// This happens when an interface loses its address between two questions.
    #[test]
    fn failed_attempt_does_not_block_next() {
        let lo = Interface::named("lo").expect("every machine has it");
        let nobodys = Interface { addrs: vec![IpAddr::from([192, 0, 2, 1])], ..lo.clone() };
        let mut pairs = open(Some(&lo), &[Family::V4]).expect("the loopback interface has IPv4").pairs;
        let membership = &mut pairs[0].membership;
        SockRef::from(&membership.group)
            .leave_multicast_v4_n(&group_v4(), &InterfaceIndexOrAddress::Index(lo.index))
            .expect("it is a member");
        membership.trouble = membership.enter(Some(&nobodys)).err();
        assert!(membership.trouble.is_some(), "nobody has that address");
        membership.renew();
        assert!(membership.trouble.is_none(), "the interface has its address again");
    }

    #[test]
    fn unknown_socket_option_is_skipped() {
        let failed = |errno: Errno| optional(Err(io::Error::from_raw_os_error(errno as i32)));
        assert!(optional(Ok(())).is_ok() && failed(Errno::ENOPROTOOPT).is_ok());
        assert!(failed(Errno::EPERM).is_err());
    }

    #[test]
    fn missing_address_family_is_skipped() {
        let lo = Interface::named("lo").expect("every machine has it");
        let only_v4 = Interface { addrs: vec![IpAddr::from([127, 0, 0, 1])], ..lo.clone() };
        assert_eq!(families(&only_v4), [Family::V4]);
        let nothing = Interface { addrs: Vec::new(), ..lo };
        let expected = "Error starting mDNS listener: No multicast listeners could be started";
        assert_eq!(open(Some(&nothing), &BOTH).map(|opened| opened.pairs.len()), Err(expected.to_owned()));
    }
}

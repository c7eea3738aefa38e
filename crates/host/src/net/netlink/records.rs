//! Decodes links, addresses and routes (`rtnetlink(7)`). Unknown attributes and address families are ignored.

use super::codec::{find, ip, text, u16_at, u32_at};
use nix::libc;
use villein_model::floating::neighbour::Mac;
use villein_model::floating::{KernelAddress, KernelRoute, Link, Prefix, RouteKey};

/// Marks the routes that guards add. `/etc/iproute2/rt_protos` assigns this number to no other program.
pub(crate) const ROUTE_PROTOCOL: u8 = 86;

pub(crate) const IFLA_INET_CONF: u16 = 1;
const IFLA_INET6_CONF: u16 = 2;

/// Number of a setting in `IFLA_INET_CONF`, counted from 1.
pub(crate) const PROMOTE_SECONDARIES: u16 = 20;

/// An interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LinkRecord {
    pub(crate) link: Link,
    /// Whether it is up, with or without a carrier.
    pub(crate) is_enabled: bool,
    /// `None` unless it is an Ethernet link.
    pub(crate) mac: Option<Mac>,
    pub(crate) promotes_secondaries: bool,
    pub(crate) forwards_ipv6: bool,
}

impl LinkRecord {
    /// Decodes `ifinfomsg` and its attributes.
    pub(crate) fn parse(body: &[u8]) -> Option<LinkRecord> {
        // `IFF_RUNNING` follows the carrier with a delay.
        const UP: u32 = (libc::IFF_UP | libc::IFF_LOWER_UP) as u32;
        let (header, attributes) = body.split_first_chunk::<16>()?;
        // Bridges and wireless drivers report their own events in the same kind of message.
        if header[0] != 0 || find(attributes, libc::IFLA_WIRELESS).is_some() {
            return None;
        }
        let setting = |family: i32, table: u16, index: u16| {
            let tables = find(find(attributes, libc::IFLA_AF_SPEC)?, family as u16)?;
            u32_at(find(tables, table)?, 4 * usize::from(index))
        };
        let is_ethernet = u16_at(header, 2)? == libc::ARPHRD_ETHER;
        let name = text(find(attributes, libc::IFLA_IFNAME)?);
        Some(LinkRecord {
            link: Link { index: u32_at(header, 4)?, name, is_up: u32_at(header, 8)? & UP == UP },
            is_enabled: u32_at(header, 8)? & libc::IFF_UP as u32 != 0,
            mac: find(attributes, libc::IFLA_ADDRESS)
                .filter(|_| is_ethernet)
                .and_then(|mac| mac.try_into().ok()),
            promotes_secondaries: setting(libc::AF_INET, IFLA_INET_CONF, PROMOTE_SECONDARIES - 1) > Some(0),
            forwards_ipv6: setting(libc::AF_INET6, IFLA_INET6_CONF, 0) > Some(0),
        })
    }
}

/// An address. A renewal does not change its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AddressRecord {
    pub(crate) address: KernelAddress,
    /// Whether it is an IPv6 address that is not usable yet.
    pub(crate) is_tentative: bool,
}

impl AddressRecord {
    /// Decodes `ifaddrmsg` and its attributes.
    pub(crate) fn parse(body: &[u8]) -> Option<AddressRecord> {
        let (&[family, length, flags, ..], attributes) = body.split_first_chunk::<8>()?;
        // On a point-to-point link, `IFA_ADDRESS` is the peer's.
        let local = find(attributes, libc::IFA_LOCAL).or_else(|| find(attributes, libc::IFA_ADDRESS))?;
        let prefix = Prefix { ip: ip(family, local)?, length };
        let lifetimes = find(attributes, libc::IFA_CACHEINFO).unwrap_or_default();
        let [preferred, valid] = [0, 4].map(|at| u32_at(lifetimes, at).unwrap_or(u32::MAX));
        Some(AddressRecord {
            address: KernelAddress::new(u32_at(body, 4)?, prefix, preferred, valid),
            is_tentative: u32::from(flags) & libc::IFA_F_TENTATIVE != 0,
        })
    }
}

/// Decodes `rtmsg` and its attributes. Cached routes, and those for one source or type of service, have no [`RouteKey`].
pub(crate) fn parse_route(body: &[u8]) -> Option<KernelRoute> {
    let (&[family, length, source_length, tos, table, protocol, ..], attributes) =
        body.split_first_chunk::<12>()?;
    if source_length != 0 || tos != 0 || u32_at(body, 8)? & libc::RTM_F_CLONED != 0 {
        return None;
    }
    let number = |kind| u32_at(find(attributes, kind)?, 0);
    let key = RouteKey {
        to: Prefix { ip: ip(family, find(attributes, libc::RTA_DST).unwrap_or(&[0; 16]))?, length },
        table: number(libc::RTA_TABLE).unwrap_or(table.into()),
        metric: number(libc::RTA_PRIORITY).unwrap_or(0),
    };
    let src = find(attributes, libc::RTA_PREFSRC).and_then(|src| ip(family, src));
    Some(KernelRoute { key, src, is_floating: protocol == ROUTE_PROTOCOL })
}

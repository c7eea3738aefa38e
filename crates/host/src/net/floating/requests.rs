//! The netlink messages that hold floating addresses and routes.

use crate::net::netlink::codec::{Request, attribute, family, octets};
use crate::net::netlink::link_request;
use crate::net::netlink::records::{IFLA_INET_CONF, PROMOTE_SECONDARIES, ROUTE_PROTOCOL};
use nix::libc;
use villein_model::floating::{Address, MAIN_TABLE, Prefix, Route, RouteKey};

const LOOPBACK: u32 = 1;
const RTA_EXPIRES: u16 = 23;
const RTNH_F_ONLINK: u32 = 4;

/// Ranks [`set_subnet_route`] behind the routes of the kernel (256) and of network managers (usually up to 1024).
const SUBNET_METRIC: u32 = 4096;

/// Changes nothing, but needs `CAP_NET_ADMIN` and waits for a change that is in progress.
pub(super) fn barrier() -> Request {
    link_request(libc::RTM_SETLINK, 0, LOOPBACK)
}

/// Sets the sysctl of this name. Netlink also works where `/proc/sys` is read-only.
pub(super) fn promote_secondaries(link: u32) -> Request {
    let nested = |kind: u16, value: &[u8]| attribute(kind | libc::NLA_F_NESTED as u16, value);
    let settings = nested(IFLA_INET_CONF, &attribute(PROMOTE_SECONDARIES, &1_u32.to_ne_bytes()));
    link_request(libc::RTM_SETLINK, 0, link).with(libc::IFLA_AF_SPEC, nested(libc::AF_INET as u16, &settings))
}

pub(super) fn set_address(link: u32, address: &Address, seconds: u32) -> Request {
    let flags = match (address.prefix.ip.is_ipv6(), address.has_prefix_route) {
        // The lease replaces duplicate address detection, and `set_subnet_route` the kernel's route.
        (true, _) => libc::IFA_F_NODAD | libc::IFA_F_NOPREFIXROUTE,
        (false, false) => libc::IFA_F_NOPREFIXROUTE,
        (false, true) => 0,
    };
    address_request(libc::RTM_NEWADDR, libc::NLM_F_CREATE | libc::NLM_F_REPLACE, link, address.prefix)
        .with(libc::IFA_FLAGS, flags.to_ne_bytes())
        .with(libc::IFA_CACHEINFO, [0, seconds, 0, 0].map(u32::to_ne_bytes).as_flattened())
        .with_optional(libc::IFA_LABEL, address.label.as_ref().map(|label| format!("{label}\0")))
        .with_optional(libc::IFA_BROADCAST, address.broadcast.map(|ip| ip.octets()))
}

pub(super) fn remove_address(link: u32, prefix: Prefix) -> Request {
    address_request(libc::RTM_DELADDR, 0, link, prefix)
}

/// Adds an expiring route to an IPv6 subnet, or renews it and fails with `EEXIST`.
///
/// The kernel's own route is shared by all addresses of the subnet, and takes the lifetime of the one that was renewed last.
/// It would expire with a floating address, and disconnect the permanent ones.
pub(super) fn set_subnet_route(link: u32, to: Prefix, seconds: u32) -> Request {
    let key = RouteKey { to, table: MAIN_TABLE, metric: SUBNET_METRIC };
    route_request(libc::RTM_NEWROUTE, libc::NLM_F_CREATE, key, (libc::RT_SCOPE_LINK, libc::RTN_UNICAST, 0))
        .with(libc::RTA_OIF, link.to_ne_bytes())
        .with(RTA_EXPIRES, seconds.to_ne_bytes())
}

pub(super) fn add_route(link: Option<u32>, route: &Route) -> Request {
    let form = match route {
        Route { is_blackhole: true, .. } => (libc::RT_SCOPE_UNIVERSE, libc::RTN_BLACKHOLE, 0),
        Route { via: None, .. } => (libc::RT_SCOPE_LINK, libc::RTN_UNICAST, 0),
        Route { is_onlink: true, .. } => (libc::RT_SCOPE_UNIVERSE, libc::RTN_UNICAST, RTNH_F_ONLINK),
        _ => (libc::RT_SCOPE_UNIVERSE, libc::RTN_UNICAST, 0),
    };
    route_request(libc::RTM_NEWROUTE, libc::NLM_F_CREATE | libc::NLM_F_EXCL, route.key, form)
        .with_optional(libc::RTA_OIF, link.map(u32::to_ne_bytes))
        .with_optional(libc::RTA_GATEWAY, route.via.map(octets))
        .with_optional(libc::RTA_PREFSRC, route.src.map(octets))
}

/// Matches only a guard's route. The metric 0 matches every metric.
pub(super) fn remove_route(key: RouteKey) -> Request {
    route_request(libc::RTM_DELROUTE, 0, key, (libc::RT_SCOPE_NOWHERE, libc::RTN_UNSPEC, 0))
}

fn address_request(kind: u16, flags: i32, link: u32, Prefix { ip, length }: Prefix) -> Request {
    let header = [[family(ip), length, 0, libc::RT_SCOPE_UNIVERSE], link.to_ne_bytes()];
    Request::new(kind, flags, header.as_flattened())
        .with(libc::IFA_LOCAL, octets(ip))
        .with(libc::IFA_ADDRESS, octets(ip))
}

fn route_request(
    kind: u16,
    flags: i32,
    key: RouteKey,
    (scope, route_type, hop_flags): (u8, u8, u32),
) -> Request {
    let header = [
        [family(key.to.ip), key.to.length, 0, 0],
        [0, ROUTE_PROTOCOL, scope, route_type],
        hop_flags.to_ne_bytes(),
    ];
    Request::new(kind, flags, header.as_flattened())
        .with(libc::RTA_DST, octets(key.to.ip))
        .with(libc::RTA_TABLE, key.table.to_ne_bytes())
        .with(libc::RTA_PRIORITY, key.metric.to_ne_bytes())
}

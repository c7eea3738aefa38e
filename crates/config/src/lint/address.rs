//! Lints addresses in another program's notation: URLs, a bare port, `@` or `#` before the port, socket paths.
//!
//! Invariant: a suggested address differs from the input, and passes this lint.

use super::Flaw;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Use of an address, which decides what may be left out of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The agent listens there for gossip.
    Bind,
    /// The agent advertises it to other members.
    Advertise,
    /// Another agent listens there for gossip.
    Join,
    /// The agent listens there for RPC.
    Rpc,
    /// The agent listens there for HTTP.
    Http,
    /// The agent listens there for DNS.
    Dns,
    /// Metrics are sent there.
    Metrics,
}

impl Purpose {
    /// Usual host, if there is one.
    fn host(self) -> Option<&'static str> {
        match self {
            Purpose::Bind => Some("0.0.0.0"),
            Purpose::Advertise | Purpose::Join => None,
            _ => Some("127.0.0.1"),
        }
    }

    /// Usual port, if the address must name one.
    fn port(self) -> Option<u16> {
        match self {
            Purpose::Bind | Purpose::Advertise | Purpose::Join => None,
            Purpose::Rpc => Some(7373),
            Purpose::Http => Some(7380),
            Purpose::Dns => Some(7353),
            Purpose::Metrics => Some(8125),
        }
    }
}

/// Lints an address.
pub fn flaw(text: &str, purpose: Purpose) -> Option<Flaw> {
    if let Some(host) = text.trim().strip_suffix(":7373").filter(|_| purpose == Purpose::Join) {
        return Some(Flaw::new(
            "7373 is the RPC port, but joins use the gossip port",
            format!("write {host}:7946"),
        ));
    }
    if is_network(text) {
        let remedy = if purpose == Purpose::Bind {
            "write this host's address in it, or \"private\", or set 'interface'"
        } else {
            ONE_HOST
        };
        return Some(Flaw::new(format!("'{text}' is a network"), remedy));
    }
    let meant = meant(text, purpose)?;
    Some(Flaw::new(format!("'{text}' does not have the form of an address"), format!("write {meant}")))
}

/// Remedy for a network in the place of an address.
pub(crate) const ONE_HOST: &str = "write the address of one host in that network";

/// Whether a text such as `10.0.0.0/24` has no host bits, so that removing its prefix length would not help.
pub(crate) fn is_network(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else { return false };
    match (address.parse(), length.parse::<u32>()) {
        (Ok(IpAddr::V4(ip)), Ok(length @ 1..31)) => ip.to_bits() << length == 0,
        (Ok(IpAddr::V6(ip)), Ok(length @ 1..127)) => ip.to_bits() << length == 0,
        _ => false,
    }
}

/// The address that a person reads in this text, if the agent does not.
pub fn meant(text: &str, purpose: Purpose) -> Option<String> {
    let text = text.trim();
    // Of an address to join, everything up to the last slash is taken as the name of the node.
    if text.starts_with("unix:") || is_network(text) || purpose == Purpose::Join && text.contains('/') {
        return None;
    }
    if text.starts_with('/') {
        return matches!(purpose, Purpose::Rpc | Purpose::Http).then(|| format!("unix:{text}"));
    }
    let place = text.split_once("://").map_or(text, |(_, place)| place).split('/').next()?;
    let (host, port) = match place.parse::<u16>() {
        Ok(port @ 1..) => (purpose.host()?, Some(port)),
        _ => split(place),
    };
    let host = if host == "*" { "0.0.0.0" } else { host.rsplit('@').next()? };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_v6 = bare.parse::<Ipv6Addr>().is_ok();
    let is_name = host.starts_with(char::is_alphabetic)
        && host.chars().all(|part| part.is_ascii_alphanumeric() || "-_.".contains(part));
    let meant = match port.or(purpose.port()) {
        _ if !(is_v6 || is_name || host.parse::<Ipv4Addr>().is_ok()) => return None,
        // The end of an IPv6 address may look like a port.
        _ if purpose.port().is_none() && place.parse::<Ipv6Addr>().is_ok() => place.to_owned(),
        Some(port) if is_v6 => format!("[{bare}]:{port}"),
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    };
    (meant != text).then_some(meant)
}

/// Splits off a port in the notation of any program.
fn split(place: &str) -> (&str, Option<u16>) {
    let by = |separator: &str| {
        let (host, digits) = place.rsplit_once(separator)?;
        let fits = match separator {
            "." => host.parse::<Ipv4Addr>().is_ok(),
            ":" => place.parse::<Ipv6Addr>().is_err() || digits.len() > 3 && host.parse::<Ipv6Addr>().is_ok(),
            _ => true,
        };
        fits.then_some((host.trim(), Some(digits.trim().parse().ok()?)))
    };
    [":", "@", "#", ";", " port ", " ", "."].into_iter().find_map(by).unwrap_or((place, None))
}

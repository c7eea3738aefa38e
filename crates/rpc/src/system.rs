//! Reads facts of the operating system in the forms that operators and scripts know (agent.md 5.1, cli.md 2): ports by
//! number or name, addresses with a zone, and error texts.
//!
//! Clients and agents both use these functions, so they read addresses in the same way. Each splits host and port
//! itself, because Serf's rules for that differ between the two.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};

/// File with the numbers of named ports.
const SERVICES: &str = "/etc/services";

/// File with the IPv6 addresses of this machine's interfaces.
const IPV6_ADDRESSES: &str = "/proc/net/if_inet6";

/// Function that returns the addresses of a host, with this port.
pub type Resolver = fn(&str, u16) -> Result<Vec<SocketAddr>, String>;

static RESOLVER: std::sync::OnceLock<Resolver> = std::sync::OnceLock::new();

/// Makes all clients in this process resolve hosts with this function instead of the C library, as a static binary
/// must. Only the first call has an effect.
pub fn resolve_with(resolver: Resolver) {
    RESOLVER.get_or_init(|| resolver);
}

pub(crate) fn own_resolver() -> Option<Resolver> {
    RESOLVER.get().copied()
}

/// Error text of the system without its number and with a small first letter, such as `connection refused` or `address
/// already in use`.
pub fn os_words(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error ").next().unwrap_or_default();
    let mut chars = text.chars();
    match (chars.next(), chars.next()) {
        // An abbreviation keeps its capitals.
        (Some(first), Some(second)) if !second.is_uppercase() => {
            let rest = &text[first.len_utf8()..];
            format!("{}{rest}", first.to_lowercase())
        }
        _ => text.to_owned(),
    }
}

/// Reads a port as a number, or as the name of a TCP service in any case. An empty text is 0.
///
/// # Errors
/// The reason, such as `address 99999: invalid port`.
pub fn port_number(text: &str) -> Result<u16, String> {
    if text.is_empty() {
        return Ok(0);
    }
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.parse().map_err(|_| format!("address {text}: invalid port"));
    }
    let services = fs::read(SERVICES).unwrap_or_default();
    service_port(&String::from_utf8_lossy(&services), text)
        .ok_or_else(|| format!("address tcp/{text}: unknown port"))
}

/// Address that `host` contains; `None` for a name, which needs a lookup. An IPv6 address may be followed by `%` and a
/// zone, which is the name or the number of an interface. The system's resolver accepts a zone only for addresses that
/// need one; only for these it has a meaning.
pub fn literal(host: &str, port: u16) -> Option<SocketAddr> {
    let (address, zone) = host.split_once('%').map_or((host, None), |(address, zone)| (address, Some(zone)));
    let ip = address.parse::<IpAddr>().ok()?.to_canonical();
    match (ip, zone) {
        (_, None) => Some(SocketAddr::new(ip, port)),
        (IpAddr::V4(_), Some(_)) => None,
        (IpAddr::V6(ip), Some(zone)) => {
            let number = zone.parse().ok().or_else(|| {
                let interfaces = fs::read(IPV6_ADDRESSES).unwrap_or_default();
                interface_number(&String::from_utf8_lossy(&interfaces), zone)
            })?;
            let number = if ip.is_unicast_link_local() { number } else { 0 };
            Some(SocketAddrV6::new(ip, port, 0, number).into())
        }
    }
}

/// Finds the number of an interface in the kernel's table: address, number, prefix, scope, flags, name; all numbers are
/// hexadecimal.
fn interface_number(table: &str, name: &str) -> Option<u32> {
    table.lines().find_map(|line| {
        let mut words = line.split_ascii_whitespace();
        let number = words.nth(1)?;
        (words.nth(3)? == name).then(|| u32::from_str_radix(number, 16).ok())?
    })
}

/// Looks up `name` in the text of services(5): lines of name, port/protocol and aliases.
fn service_port(services: &str, name: &str) -> Option<u16> {
    services.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_ascii_whitespace();
        let official = words.next()?;
        let port = words.next()?.strip_suffix("/tcp")?.parse().ok()?;
        let named = std::iter::once(official).chain(words).any(|word| word.eq_ignore_ascii_case(name));
        named.then_some(port)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_numbers_or_services() {
        for (text, port) in [("7373", 7373), ("", 0), ("+80", 80), ("65535", 65535)] {
            assert_eq!(port_number(text).ok(), Some(port), "{text}");
        }
        for text in ["99999", "-1", "99999999999999999999"] {
            let words = format!("address {text}: invalid port");
            assert_eq!(port_number(text).expect_err(text), words);
        }
        let words = "address tcp/no-such-service: unknown port";
        assert_eq!(port_number("no-such-service").expect_err("unknown"), words);
    }

    #[test]
    fn services_match_name_and_alias_for_tcp_only() {
        let services = "# comment\n\ntftp 69/udp\nhttp\t\t80/tcp\t\twww # WorldWideWeb\nbroken\nodd x/tcp\n";
        assert_eq!(service_port(services, "http"), Some(80));
        assert_eq!(service_port(services, "WWW"), Some(80));
        for name in ["tftp", "WorldWideWeb", "broken", "odd", "#"] {
            assert_eq!(service_port(services, name), None, "{name}");
        }
    }

    #[test]
    fn literal_addresses_need_no_lookup() {
        let shown = |host| literal(host, 7).map(|addr| addr.to_string());
        for (host, expected) in [
            ("127.0.0.1", Some("127.0.0.1:7")),
            ("::1", Some("[::1]:7")),
            ("::ffff:127.0.0.1", Some("127.0.0.1:7")),
            ("::1%1", Some("[::1]:7")),
            ("fe80::1%9", Some("[fe80::1%9]:7")),
            ("fe80::1%nosuch0", None),
            ("127.0.0.1%1", None),
            ("localhost", None),
            ("", None),
        ] {
            assert_eq!(shown(host).as_deref(), expected, "{host}");
        }
    }

    #[test]
    fn interface_names_resolve_to_indices() {
        let table = "00000000000000000000000000000001 01 80 10 80       lo\n\
                     fe80000000000000042e5dfffe000002 1c 40 20 80    ens28\n";
        let cases = [("lo", Some(1)), ("ens28", Some(28)), ("ens2", None)];
        for (name, number) in cases {
            assert_eq!(interface_number(table, name), number, "{name}");
        }
    }

    #[test]
    fn error_texts_match_the_system() {
        let cases = [
            (io::Error::from_raw_os_error(111), "connection refused"),
            (io::Error::from_raw_os_error(98), "address already in use"),
            (io::Error::from_raw_os_error(99), "cannot assign requested address"),
            (io::Error::from_raw_os_error(101), "network is unreachable"),
            (io::Error::from_raw_os_error(110), "connection timed out"),
            (io::Error::other("DNS is off"), "DNS is off"),
            (io::Error::other(""), ""),
        ];
        for (error, expected) in cases {
            assert_eq!(os_words(&error), expected);
        }
    }
}

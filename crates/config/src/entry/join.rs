//! Parses join addresses: `[NAME/]HOST[:PORT]` (agent.md 5.3) or `dns+srv://SERVICE[:PORT]`.
//!
//! The driver resolves the names. Error messages are written to follow `Failed to resolve TEXT: `. This module also checks
//! host names for impossible characters, and classifies addresses as public.

use crate::lint;
use crate::lint::address::Purpose;
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};
use villein_core::character;
use villein_core::gotext::quote;
use villein_text::address::split_port;

/// Prefix for the name of a service whose hosts and ports are in DNS (RFC 2782).
const SERVICE: &str = "dns+srv://";

/// Networks for special purposes (RFC 6890).
const SPECIAL: [&str; 24] = [
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.88.99.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "240.0.0.0/4",
    "::/128",
    "::1/128",
    "64:ff9b::/96",
    "100::/64",
    "2001::/23",
    "2001:db8::/32",
    "2002::/16",
    "fc00::/7",
    "fe80::/10",
    "ff00::/8",
];

/// Whether an address is outside all networks for special purposes.
pub fn is_public(ip: IpAddr) -> bool {
    let mut networks = SPECIAL.iter().map(|text| text.parse::<IpNet>().expect("the table has only networks"));
    !networks.any(|network| network.contains(&ip))
}

/// Checks whether a text can be an address to join, without any lookup.
///
/// # Errors
/// The reason.
pub fn check(text: &[u8]) -> Result<(), String> {
    Target::parse(text, 0).map(drop)
}

/// Checks whether a host can be a name or an address. The error names the first character that neither can contain, and
/// the remedy. Ordinary spaces and numbers are left to the name lookup.
///
/// # Errors
/// The reason, such as `address 10.0.0.1/24: '/' is not allowed: remove the netmask`.
pub fn check_host(host: &str) -> Result<(), String> {
    // The part after `%` is the name of an interface.
    let address = host.split('%').next().unwrap_or_default();
    let Some((at, invalid)) = address.char_indices().find(|(_, invalid)| remedy(*invalid).is_some()) else {
        return Ok(());
    };
    let remedy = match invalid {
        '/' if lint::address::is_network(address) => lint::address::ONE_HOST.to_owned(),
        '=' if &address[..at] == "provider" => {
            "cloud auto-join is not supported, so write addresses, or a DNS name that has them".to_owned()
        }
        '/' if address[..at].parse::<IpAddr>().is_ok() => "remove the netmask".to_owned(),
        '/' if at == 0 => "this is a path, not an address".to_owned(),
        '@' => match lint::address::meant(host, Purpose::Advertise) {
            Some(meant) => format!("write {meant}"),
            None => "write HOST or HOST:PORT".to_owned(),
        },
        _ => remedy(invalid).unwrap_or_default(),
    };
    let shown = if invalid.is_ascii() {
        format!("'{invalid}'")
    } else {
        format!("'{invalid}' (U+{:04X})", u32::from(invalid))
    };
    Err(format!("address {host}: {shown} is not allowed: {remedy}"))
}

/// Advice about a character that no host name can contain; `None` for all others.
fn remedy(invalid: char) -> Option<String> {
    let leave_out = || Some("remove it".to_owned());
    match character::plain(invalid).unwrap_or(invalid) {
        ',' | ';' => Some("give each address separately".to_owned()),
        '/' | '=' | '@' | '"' | '\'' => leave_out(),
        _ if invalid.is_ascii() => None,
        _ if character::is_blank(invalid) => leave_out(),
        meant if meant != invalid => Some(format!("write '{meant}'")),
        _ => None,
    }
}

/// Meaning of an address to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// An address, which needs no lookup.
    Address(SocketAddr),
    /// A name, or an address with a zone, which the system must resolve.
    Host(String, u16),
    /// The name of a service, and the port for hosts whose record has port 0.
    Service(String, u16),
}

impl Target {
    /// Parses a text. White space around it is ignored, and so is the node name before the last `/`, which is only a
    /// hint.
    pub fn parse(text: &[u8], default_port: u16) -> Result<Target, String> {
        let text = std::str::from_utf8(text).map_err(|_| "the address is not UTF-8".to_owned())?.trim();
        // A URL may end with a slash, which has no meaning.
        let text = text.strip_suffix('/').filter(|url| url.contains("://")).unwrap_or(text);
        let service = text.strip_prefix(SERVICE);
        let place = match (service, text.rsplit_once('/')) {
            (Some(service), _) => service,
            (_, Some(("", _))) => return Err("empty node name provided".to_owned()),
            (_, Some((_, place))) => place,
            (_, None) => text,
        };
        // Without this check, the netmask would be taken for the host and the address for its node name.
        if let Some((name, bits)) = text.split_once('/')
            && name.parse::<IpAddr>().is_ok()
            && bits.parse::<u8>().is_ok()
        {
            check_host(text)?;
        }
        let (host, port) = split_port(place)?;
        check_host(host)?;
        let port = port.map_or(Ok(default_port), parse_port)?;
        if host.is_empty() {
            return Err("lookup : no such host".to_owned());
        }
        if service.is_some() {
            return Ok(Target::Service(host.to_owned(), port));
        }
        Ok(match host.parse::<IpAddr>() {
            Ok(ip) => Target::Address(SocketAddr::new(ip.to_canonical(), port)),
            Err(_) => Target::Host(host.to_owned(), port),
        })
    }
}

fn parse_port(text: &str) -> Result<u16, String> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let why = if digits { "value out of range" } else { "invalid syntax" };
    let failure = || format!("strconv.ParseUint: parsing {}: {why}", quote(text.as_bytes()));
    if digits { text.parse().map_err(|_| failure()) } else { Err(failure()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Includes addresses for which Serf 0.9.4 warns, and some for which it does not.
    #[test]
    fn some_addresses_are_public() {
        let is_public = |ip: &&str| super::is_public(ip.parse().expect("an address"));
        let public = ["1.2.3.4", "172.32.0.1", "224.0.0.1", "2600::1"];
        let special =
            ["10.1.1.1", "172.31.0.1", "100.64.0.1", "127.0.0.1", "240.0.0.1", "::1", "fe80::1", "2001::1"];
        assert_eq!(public.iter().filter(|ip| is_public(ip)).count(), public.len());
        assert_eq!(special.iter().filter(|ip| is_public(ip)).count(), 0);
    }

    #[test]
    fn texts_become_targets() {
        let address = |text: &str| Ok(Target::Address(text.parse().expect("the address is valid")));
        let host = |name: &str, port| Ok(Target::Host(name.to_owned(), port));
        let service = |name: &str, port| Ok(Target::Service(name.to_owned(), port));
        let error = |text: &str| Err(text.to_owned());
        for (text, target) in [
            ("127.0.0.1", address("127.0.0.1:7946")),
            ("127.0.0.1:1", address("127.0.0.1:1")),
            ("::1", address("[::1]:7946")),
            ("[::1]", address("[::1]:7946")),
            ("[::1]:80", address("[::1]:80")),
            ("::ffff:10.0.0.1", address("10.0.0.1:7946")),
            ("beta/127.0.0.2", address("127.0.0.2:7946")),
            ("a/b/127.0.0.2:9", address("127.0.0.2:9")),
            ("host.example", host("host.example", 7946)),
            ("host:7000", host("host", 7000)),
            ("fe80::1%eth0", host("fe80::1%eth0", 7946)),
            ("[fe80::1%eth0]:9", host("fe80::1%eth0", 9)),
            ("dns+srv://_serf._tcp.example", service("_serf._tcp.example", 7946)),
            ("dns+srv://_serf._tcp.example:7", service("_serf._tcp.example", 7)),
            ("dns+srv://127.0.0.1", service("127.0.0.1", 7946)),
            ("dns+srv://", error("lookup : no such host")),
            ("dns+srv://a:x", error("strconv.ParseUint: parsing \"x\": invalid syntax")),
            ("", error("lookup : no such host")),
            (":7946", error("lookup : no such host")),
            ("/127.0.0.2", error("empty node name provided")),
            ("127.0.0.2:99999", error("strconv.ParseUint: parsing \"99999\": value out of range")),
            ("127.0.0.2:x", error("strconv.ParseUint: parsing \"x\": invalid syntax")),
            ("127.0.0.2:", error("strconv.ParseUint: parsing \"\": invalid syntax")),
            ("127.0.0.2:+1", error("strconv.ParseUint: parsing \"+1\": invalid syntax")),
            ("[::1", error("address [::1: missing ']' in address")),
            ("[::1]x", error("address [::1]x: unexpected text after ']' in address")),
            ("a:b:c", error("address a:b:c: too many colons in address")),
            (" 127.0.0.1:1\r\n", address("127.0.0.1:1")),
            ("\u{3000}host.example ", host("host.example", 7946)),
            ("http://127.0.0.1:1", address("127.0.0.1:1")),
            ("http://127.0.0.1:1/", address("127.0.0.1:1")),
            ("10.0.0.1,b", error("address 10.0.0.1,b: ',' is not allowed: give each address separately")),
            ("10.0.0.1/24", error("address 10.0.0.1/24: '/' is not allowed: remove the netmask")),
        ] {
            assert_eq!(Target::parse(text.as_bytes(), 7946), target, "{text}");
        }
        assert!(Target::parse(b"\xff", 7946).is_err());
    }

    #[test]
    fn a_character_that_no_host_has_is_named_with_the_remedy() {
        for host in [
            "127.0.0.1",
            "a_b-c.example.",
            "::1",
            "fe80::1%br/0",
            "b\u{fc}cher.example",
            "\u{6771}\u{4eac}",
            "a b",
            "",
        ] {
            assert_eq!(check_host(host), Ok(()), "{host}");
        }
        for (host, why) in [
            ("fd00::/64", "'/' is not allowed: write the address of one host in that network"),
            (
                "provider=aws",
                "'=' is not allowed: cloud auto-join is not supported, so write addresses, or a DNS name that has them",
            ),
            ("10.0.0.1/24", "'/' is not allowed: remove the netmask"),
            ("a/b", "'/' is not allowed: remove it"),
            ("\u{ff11}\u{ff12}\u{ff17}.0.0.1", "'\u{ff11}' (U+FF11) is not allowed: write '1'"),
            ("127.0.0.1\u{ff1a}7946", "'\u{ff1a}' (U+FF1A) is not allowed: write ':'"),
            ("web\u{2013}1", "'\u{2013}' (U+2013) is not allowed: write '-'"),
            ("\u{201c}web", "'\u{201c}' (U+201C) is not allowed: remove it"),
            ("\u{feff}web", "'\u{feff}' (U+FEFF) is not allowed: remove it"),
            ("a\u{a0}b", "'\u{a0}' (U+00A0) is not allowed: remove it"),
        ] {
            assert_eq!(check_host(host), Err(format!("address {host}: {why}")));
        }
    }
}

//! Splits an address as people write it: `HOST`, `HOST:PORT`, `V6`, `[V6]`, `[V6]:PORT` or `:PORT`.
//!
//! It judges neither part: the host may be empty, and the port need not be a number.

use std::net::Ipv6Addr;

/// Returns the host without its brackets, and the port if there is one. An IPv6 address without brackets has no port.
///
/// # Errors
/// The reason in the form that Serf prints, such as `address a:b:c: too many colons in address`.
pub fn split_port(address: &str) -> Result<(&str, Option<&str>), String> {
    let refuse = |why: &str| format!("address {address}: {why} in address");

    // The part after `%` is the name of an interface.
    if address.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok()) {
        return Ok((address, None));
    }

    let (host, rest) = match address.strip_prefix('[') {
        Some(inside) => inside.split_once(']').ok_or_else(|| refuse("missing ']'"))?,
        None => address.split_at(address.find(':').unwrap_or(address.len())),
    };
    match rest.strip_prefix(':') {
        Some(port) if port.contains(':') => Err(refuse("too many colons")),
        None if !rest.is_empty() => Err(refuse("unexpected text after ']'")),
        port => Ok((host, port)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_is_split() {
        for (address, host, port) in [
            ("", "", None),
            ("web", "web", None),
            ("web:http", "web", Some("http")),
            ("web:", "web", Some("")),
            (":80", "", Some("80")),
            ("::1:80", "::1:80", None),
            ("fe80::1%eth0", "fe80::1%eth0", None),
            ("[::1]", "::1", None),
            ("[fe80::1%eth0]:80", "fe80::1%eth0", Some("80")),
        ] {
            assert_eq!(split_port(address), Ok((host, port)), "{address}");
        }
    }

    #[test]
    fn malformed_address_is_refused() {
        for (address, why) in [
            ("[::1", "missing ']'"),
            ("[::1]80", "unexpected text after ']'"),
            ("[::1]:1:2", "too many colons"),
            ("a:b:c", "too many colons"),
        ] {
            assert_eq!(split_port(address), Err(format!("address {address}: {why} in address")));
        }
    }
}

//! Looks up hosts without the C library, for the static binary: in `/etc/hosts`, then at the name servers of
//! `/etc/resolv.conf`.

use crate::net::srv_lookup::{self, Servers};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Returns every address of `host`, never an empty list. `Err` begins with `lookup HOST`. May take long.
pub(crate) fn lookup(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let mut found = in_hosts_file(host);
    if found.is_empty() && host.eq_ignore_ascii_case("localhost") {
        // An empty image has no such file.
        found.push(Ipv4Addr::LOCALHOST.into());
    } else if found.is_empty() {
        found = srv_lookup::addresses(host, &Servers::of_system())?;
    }
    Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

/// The addresses that `/etc/hosts` has for a name, with or without its final dot.
pub(crate) fn in_hosts_file(host: &str) -> Vec<IpAddr> {
    listed(&String::from_utf8_lossy(&fs::read("/etc/hosts").unwrap_or_default()), host)
}

/// Addresses of a name in the text of hosts(5).
fn listed(text: &str, host: &str) -> Vec<IpAddr> {
    let host = host.strip_suffix('.').unwrap_or(host);
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_ascii_whitespace();
        let ip = words.next()?.parse().ok()?;
        words.any(|name| name.eq_ignore_ascii_case(host)).then_some(ip)
    };
    text.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_and_aliases_ignore_case() {
        let text = "10.0.0.1\tweb1.lan Web1 # db\r\n# 10.0.0.2 web1\nfd00::1 web1\nweb1 10.0.0.3\n";
        let shown = |host| listed(text, host).iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ");
        assert_eq!(["web1", "WEB1.lan.", "db", "web"].map(shown), ["10.0.0.1 fd00::1", "10.0.0.1", "", ""]);
    }

    proptest! {
        #[test]
        fn damaged_line_is_skipped(line in "[^\n]{0,40}", ip in any::<IpAddr>()) {
            prop_assert_eq!(listed(&format!("{line}\n{ip} web1\n"), "web1").pop(), Some(ip));
        }
    }
}

//! Addresses as the operator writes them: `HOST`, `HOST:PORT`, `[V6]`, `[V6]:PORT`, `:PORT` (agent.md 5.1).
//!
//! Decides which part is the host and which is the port, and the error messages. A bare IPv6 address is a host. White
//! space around the text is ignored. Invariant: the parsed port is a number, even if the text had the name of a
//! service.
//!
//! The modules below say what such addresses mean on this machine.

use crate::net::resolve::lookup;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use villein_config::entry::join::check_host;
use villein_rpc::system::port_number;
use villein_text::address::split_port;

/// Gossip port when the operator names none.
pub(crate) const GOSSIP_PORT: u16 = 7946;

/// Host, which may be empty, and port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostPort {
    /// Name, or address without brackets; empty means every address of this machine.
    pub host: String,
    /// Port; `None` if the text has none.
    pub port: Option<u16>,
}

impl HostPort {
    /// Parses a text. `Err` is the reason, such as `address 99999: invalid port`.
    pub(crate) fn parse(text: &str) -> Result<HostPort, String> {
        let text = text.trim();
        let (host, port) = split_port(text)?;
        if host.contains(['[', ']']) {
            return Err(format!("address {text}: unexpected bracket in address"));
        }
        check_host(host)?;
        Ok(HostPort { host: host.to_owned(), port: port.map(port_number).transpose()? })
    }

    /// Returns the port, which the text must have. `text` is the text that was parsed.
    pub(crate) fn needed_port(&self, text: &str) -> Result<u16, String> {
        self.port.ok_or_else(|| {
            let hint = in_brackets(text).map_or_default(|meant| format!(": write {meant}"));
            format!("address {text}: missing port in address{hint}")
        })
    }

    /// Returns the first address of the host, IPv4 before IPv6; `None` for an empty host. May look up a name.
    pub(crate) fn resolve(&self) -> Result<Option<IpAddr>, String> {
        if self.host.is_empty() {
            return Ok(None);
        }
        let addrs = lookup(&self.host, 0)?;
        let ipv4 = addrs.iter().find(|addr| addr.is_ipv4());
        Ok(ipv4.or(addrs.first()).map(SocketAddr::ip))
    }
}

/// Suggests `[::1]:7373` for `::1:7373`, which parses as an address without a port.
pub(crate) fn in_brackets(text: &str) -> Option<String> {
    let (host, port) = text.trim().rsplit_once(':')?;
    host.parse::<Ipv6Addr>().ok()?;
    (port.len() > 2 && port.parse::<u16>().is_ok()).then(|| format!("[{host}]:{port}"))
}

/// Address on which the agent listens for gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bind {
    /// IP address; unspecified for every address of this machine.
    pub ip: IpAddr,
    /// Port; 0 for any free one.
    pub port: u16,
    /// Whether the text had no host, which the banner shows.
    pub host_is_empty: bool,
}

impl Bind {
    /// Parses the operator's bind address. An empty text, an empty host and `0.0.0.0` mean the same.
    pub(crate) fn parse(text: &str) -> Result<Bind, String> {
        let parsed = HostPort::parse(text)?;
        let ip = parsed.resolve()?;
        Ok(Bind {
            ip: ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
            port: parsed.port.unwrap_or(GOSSIP_PORT),
            host_is_empty: ip.is_none() && parsed.port.is_some(),
        })
    }

    /// Address for the banner, with the actual port.
    pub(crate) fn shown(&self, port: u16) -> String {
        if self.host_is_empty { format!(":{port}") } else { SocketAddr::new(self.ip, port).to_string() }
    }
}

/// Parses the advertised address.
pub(crate) fn parse_advertise(text: &str) -> Result<SocketAddr, String> {
    let parsed = HostPort::parse(text)?;
    let ip = parsed.resolve()?.ok_or_else(|| format!("address {text}: missing host"))?;
    Ok(SocketAddr::new(ip, parsed.port.unwrap_or(GOSSIP_PORT)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bind_addresses_parse() {
        let cases = [
            ("", "0.0.0.0:7946"),
            (":7999", ":7999"),
            (":0", ":0"),
            ("0.0.0.0", "0.0.0.0:7946"),
            ("127.0.0.1", "127.0.0.1:7946"),
            ("127.0.0.1:7999", "127.0.0.1:7999"),
            ("127.0.0.1:", "127.0.0.1:0"),
            ("127.0.0.1:+80", "127.0.0.1:80"),
            ("[::1]", "[::1]:7946"),
            ("[::1]:7950", "[::1]:7950"),
            ("::1", "[::1]:7946"),
            ("[127.0.0.1]:1", "127.0.0.1:1"),
            ("localhost", "127.0.0.1:7946"),
            ("[::ffff:127.0.0.1]:7946", "127.0.0.1:7946"),
            ("[::1%1]:7946", "[::1]:7946"),
            ("::1%1", "[::1]:7946"),
            (" 127.0.0.1:7999\r\n", "127.0.0.1:7999"),
            ("\u{3000}", "0.0.0.0:7946"),
        ];
        for (text, shown) in cases {
            let bind = Bind::parse(text).expect(text);
            assert_eq!(bind.shown(bind.port), shown, "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_refused() {
        let cases = [
            ("127.0.0.1:99999", "address 99999: invalid port"),
            ("127.0.0.1:-1", "address -1: invalid port"),
            ("127.0.0.1:no-such-service", "address tcp/no-such-service: unknown port"),
            ("256.1.1.1", "lookup 256.1.1.1: no such host"),
            ("127.0.0.1:7946:1", "address 127.0.0.1:7946:1: too many colons in address"),
            ("[::1", "address [::1: missing ']' in address"),
            ("[::1]x", "address [::1]x: unexpected text after ']' in address"),
            ("::1]", "address ::1]: too many colons in address"),
            ("a]:1", "address a]:1: unexpected bracket in address"),
            ("bogus host", "lookup bogus host: no such host"),
            ("127.0.0.1/24", "address 127.0.0.1/24: '/' is not allowed: remove the netmask"),
            ("127.0.0.1/24:7946", "address 127.0.0.1/24: '/' is not allowed: remove the netmask"),
            ("\u{ff11}27.0.0.1:1", "address \u{ff11}27.0.0.1: '\u{ff11}' (U+FF11) is not allowed: write '1'"),
        ];
        for (text, why) in cases {
            assert_eq!(Bind::parse(text), Err(why.to_owned()), "{text}");
        }
    }

    #[test]
    fn address_without_port_needs_no_brackets() {
        let needed = |text: &str| HostPort::parse(text).and_then(|parsed| parsed.needed_port(text));
        assert_eq!(needed("[::1]:7373"), Ok(7373));
        for (text, hint) in
            [("::1:7373", ": write [::1]:7373"), ("::1", ""), ("fd00::4", ""), ("127.0.0.1", "")]
        {
            assert_eq!(needed(text), Err(format!("address {text}: missing port in address{hint}")));
        }
    }

    #[test]
    fn advertise_addresses_parse() {
        let cases = [
            ("192.0.2.9", "192.0.2.9:7946"),
            ("192.0.2.9:7000", "192.0.2.9:7000"),
            ("[2001:db8::1]", "[2001:db8::1]:7946"),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_advertise(text).map(|addr| addr.to_string()), Ok(expected.to_owned()));
        }
        assert_eq!(parse_advertise(":7000"), Err("address :7000: missing host".to_owned()));
    }
}

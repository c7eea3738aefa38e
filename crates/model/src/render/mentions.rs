//! Finds the addresses and ports that the text of a generated file has, whatever program reads it.
//!
//! A template may skip hosts, or write other ports than it was given, so only its output shows what it lists.
//!
//! Invariant: a part of a longer address, name or number never counts, such as `10.0.0.1:80` in `10.0.0.11:8080`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// What one text mentions.
#[derive(Debug, Default)]
pub struct Mentions {
    /// Written as `ADDRESS:PORT`.
    sockets: BTreeMap<IpAddr, BTreeSet<u16>>,
    /// Written as `NAME:PORT`. Each name is in lower case, once whole and once without its domain.
    names: BTreeSet<(String, u16)>,
    /// Written apart, as in YAML.
    addresses: BTreeSet<IpAddr>,
    ports: BTreeSet<u16>,
}

impl Mentions {
    /// Reads a text. Lines that begin with `#` are comments in nearly all formats, and are skipped.
    pub fn of(text: &[u8]) -> Mentions {
        let mut all = Mentions::default();
        let lines = text.split(|byte| *byte == b'\n');
        for line in lines.filter(|line| !line.trim_ascii_start().starts_with(b"#")) {
            let words = line.split(|byte| !byte.is_ascii_alphanumeric() && !b".:-_[]".contains(byte));
            words.filter_map(|word| str::from_utf8(word).ok()).for_each(|word| all.add(word));
        }
        all
    }

    /// Whether the text has this port right after the address, or after the name of its host.
    pub fn has_joined(&self, host: &[u8], addr: SocketAddr) -> bool {
        let name = String::from_utf8_lossy(host).to_ascii_lowercase();
        self.sockets.get(&addr.ip()).is_some_and(|ports| ports.contains(&addr.port()))
            || self.names.contains(&(name, addr.port()))
    }

    /// Whether the text has the address and the port in different places, and joins no other port to that address.
    pub fn has_apart(&self, addr: SocketAddr) -> bool {
        self.addresses.contains(&addr.ip())
            && self.ports.contains(&addr.port())
            && !self.sockets.contains_key(&addr.ip())
    }

    /// The address with each port that the text joins to it.
    pub fn sockets_at(&self, ip: IpAddr) -> impl Iterator<Item = SocketAddr> {
        self.sockets.get(&ip).into_iter().flatten().map(move |port| SocketAddr::new(ip, *port))
    }

    fn add(&mut self, word: &str) {
        // Brackets enclose an IPv6 address, but also a list.
        let word = word.trim_matches(['[', ']']);
        if let Ok(port) = word.trim_start_matches(':').parse() {
            self.ports.insert(port);
            return;
        }

        // An IPv6 address without brackets reads like one with a port, so it counts as both.
        if let Ok(ip) = word.parse::<IpAddr>() {
            self.addresses.insert(ip.to_canonical());
        }

        let Some((host, port)) = word.rsplit_once(':') else { return };
        let Ok(port) = port.parse() else { return };
        if let Ok(ip) = host.trim_end_matches(']').parse::<IpAddr>() {
            self.sockets.entry(ip.to_canonical()).or_default().insert(port);
        } else {
            let name = host.to_ascii_lowercase();
            self.names.extend(name.split_once('.').map(|(short, _)| (short.to_owned(), port)));
            self.names.insert((name, port));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn has(text: &str, addr: &str) -> bool {
        let (all, addr) = (Mentions::of(text.as_bytes()), addr.parse().expect("it is an address"));
        all.has_joined(b"Web1", addr) || all.has_apart(addr)
    }

    #[test]
    fn backend_is_found_in_the_formats_of_common_proxies() {
        for text in [
            "    server web1 10.0.0.1:8080 check",
            "server 10.0.0.1:8080;",
            "server a ipv4@10.0.0.1:8080",
            "- url: \"http://10.0.0.1:8080/\"",
            "targets: [10.0.0.1:8080]",
            "socket_address: {address: 10.0.0.1, port_value: 8080}",
            "{\"host\":\"10.0.0.1\",\"port\":8080}",
            "real_server 10.0.0.1 8080 {\r\n",
            "reverse_proxy web1:8080",
            "reverse_proxy WEB1.node.cluster.internal:8080",
        ] {
            assert!(has(text, "10.0.0.1:8080"), "{text}");
        }
        for text in ["server [fd00::1]:8080;", "server a fd00::1:8080", "[[fd00::1]:8080]", "fd00::1 8080"] {
            assert!(has(text, "[fd00::1]:8080"), "{text}");
        }
    }

    #[test]
    fn other_address_or_port_is_not_the_backend() {
        for text in [
            "",
            "server 10.0.0.11:8080",
            "server 110.0.0.1:8080",
            "server 10.0.0.1:80801",
            "bind :8080\nserver web1 10.0.0.1:8443",
            "bind :8080\nserver web1 127.0.0.1:9001",
            "allow 10.0.0.1",
            "server web10:8080",
            "  # server web1 10.0.0.1:8080",
        ] {
            assert!(!has(text, "10.0.0.1:8080"), "{text}");
        }
    }

    proptest! {
        #[test]
        fn address_is_found_amid_any_bytes(before: Vec<u8>, ip: IpAddr, port: u16, after: Vec<u8>) {
            let addr = SocketAddr::new(ip.to_canonical(), port);
            let text = [before, format!("\nserver {addr};").into_bytes(), after].concat();
            prop_assert!(Mentions::of(&text).has_joined(b"", addr));
        }
    }
}

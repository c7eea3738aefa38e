//! Parses addresses and routes in the syntax of `ip`, which keepalived shares.
//!
//! An error is a sentence without its subject, such as "has an unknown keyword". Invariant: a value's text parses to that value.

use super::{Address, MAIN_TABLE, Prefix, Route, RouteKey, default_metric};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

/// `IFNAMSIZ` without the terminator.
const INTERFACE_NAME: usize = 15;

const ADDRESS: Syntax = Syntax {
    positional: "local",
    options: &["local", "dev", "label", "broadcast", "scope"],
    flags: &["noprefixroute", "nodad"],
    usage: "IP[/PREFIX] [dev INTERFACE] [label LABEL] [broadcast IP] [noprefixroute]",
};

const ROUTE: Syntax = Syntax {
    positional: "to",
    options: &["to", "via", "dev", "src", "metric", "table", "scope"],
    flags: &["blackhole", "onlink"],
    usage: "[blackhole] DESTINATION [via IP] [dev INTERFACE] [src IP] [metric NUMBER] [table NUMBER] [onlink]",
};

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Address, String> {
        let words = ADDRESS.split(text)?;
        let prefix = prefix(words["local"])?;
        if prefix.ip.is_unspecified()
            || prefix.ip.is_multicast()
            || prefix.ip.is_loopback()
            || prefix.length == 0
        {
            return Err("is not an address that other hosts can reach".to_owned());
        }
        if let Some(key) =
            ["label", "broadcast"].iter().find(|key| prefix.ip.is_ipv6() && words.contains_key(*key))
        {
            return Err(format!("has '{key}', which only IPv4 supports: remove it"));
        }
        let is_link_local = matches!(prefix.ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        check_scope(&words, is_link_local)?;
        let broadcast = match (words.get("broadcast"), prefix.ip) {
            (None, _) => None,
            (Some(&"+"), IpAddr::V4(ip)) => {
                Some(ip | Ipv4Addr::from_bits(u32::MAX.unbounded_shr(prefix.length.into())))
            }
            _ => value(&words, "broadcast", "an IPv4 address")?,
        };
        Ok(Address {
            prefix,
            dev: name(&words, "dev")?,
            label: name(&words, "label")?,
            broadcast,
            has_prefix_route: !words.contains_key("noprefixroute"),
        })
    }
}

impl FromStr for Route {
    type Err = String;

    fn from_str(text: &str) -> Result<Route, String> {
        let words = ROUTE.split(text)?;
        let via: Option<IpAddr> = value(&words, "via", "an IP address")?;
        let src: Option<IpAddr> = value(&words, "src", "an IP address")?;
        let to = prefix(match words["to"] {
            "default" if via.or(src).is_none_or(|ip| ip.is_ipv4()) => "0.0.0.0/0",
            "default" | "default6" => "::/0",
            other => other,
        })?;
        let table = match words.get("table") {
            Some(&"main") => None,
            _ => value(&words, "table", "a number (see /etc/iproute2/rt_tables)")?,
        };
        // For the kernel, 0 selects the default of both.
        let or = |number: Option<u32>, default| number.filter(|number| *number != 0).unwrap_or(default);
        let metric = or(value(&words, "metric", "a number")?, default_metric(to.ip));
        let (key, dev) = (RouteKey { to, table: or(table, MAIN_TABLE), metric }, name(&words, "dev")?);
        let (is_blackhole, is_onlink) = (words.contains_key("blackhole"), words.contains_key("onlink"));
        let has_next_hop = via.is_some() || dev.is_some();
        check_scope(&words, via.is_none())?;
        let reason = match () {
            () if to.has_host_bits() => "has host bits in its destination: write the address of the subnet",
            () if via.iter().chain(&src).any(|ip| ip.is_ipv4() != to.ip.is_ipv4()) => "mixes IPv4 and IPv6",
            () if is_blackhole && (has_next_hop || src.is_some()) => {
                "is a blackhole route: remove 'via', 'dev' and 'src'"
            }
            () if !is_blackhole && !has_next_hop => "has no next hop: add 'via IP' or 'dev INTERFACE'",
            () if is_onlink && (via.is_none() || dev.is_none()) => {
                "has 'onlink', which needs both 'via' and 'dev'"
            }
            () => return Ok(Route { key, is_blackhole, via, dev, src, is_onlink }),
        };
        Err(reason.to_owned())
    }
}

/// Values by keyword. That of a flag is empty.
type Words<'a> = BTreeMap<&'a str, &'a str>;

struct Syntax {
    /// The required option, whose keyword may be left out.
    positional: &'static str,
    options: &'static [&'static str],
    flags: &'static [&'static str],
    usage: &'static str,
}

impl Syntax {
    fn split<'a>(&self, text: &'a str) -> Result<Words<'a>, String> {
        let (mut found, mut words) = (Words::new(), text.split_whitespace());
        while let Some(word) = words.next() {
            let key = match word {
                "brd" => "broadcast",
                "gw" => "via",
                _ => word,
            };
            let (key, value) = match () {
                () if self.flags.contains(&key) => (key, ""),
                () if self.options.contains(&key) => {
                    (key, words.next().ok_or_else(|| format!("has no value after '{word}'"))?)
                }
                () if !found.contains_key(self.positional) => (self.positional, word),
                () => {
                    return Err(format!(
                        "has the unknown keyword '{}': write {}",
                        word.escape_debug(),
                        self.usage
                    ));
                }
            };
            if found.insert(key, value).is_some() {
                return Err(format!("has '{key}' twice"));
            }
        }
        if found.contains_key(self.positional) {
            Ok(found)
        } else {
            Err(format!("has no address: write {}", self.usage))
        }
    }
}

fn prefix(text: &str) -> Result<Prefix, String> {
    let (ip, length) = text.split_once('/').map_or((text, None), |(ip, length)| (ip, Some(length)));
    let host = Prefix::host(
        ip.parse().map_err(|_| format!("has '{}' in place of an IP address", ip.escape_debug()))?,
    );
    match length.map_or(Ok(host.length), str::parse) {
        Ok(length) if length <= host.length => Ok(Prefix { length, ..host }),
        _ => Err(format!("has an invalid prefix length: write a number up to {}", host.length)),
    }
}

fn value<T: FromStr>(words: &Words<'_>, key: &str, kind: &str) -> Result<Option<T>, String> {
    words.get(key).map(|text| text.parse().map_err(|_| format!("needs {kind} after '{key}'"))).transpose()
}

fn name(words: &Words<'_>, key: &str) -> Result<Option<String>, String> {
    match words.get(key) {
        Some(name) if name.len() > INTERFACE_NAME || name.contains(|c: char| c == '/' || c.is_control()) => {
            Err(format!("needs a name of at most {INTERFACE_NAME} bytes, without '/', after '{key}'"))
        }
        name => Ok(name.map(ToString::to_string)),
    }
}

/// Accepts the scope that the entry has anyway, because people copy it from the output of `ip`.
fn check_scope(words: &Words<'_>, is_link: bool) -> Result<(), String> {
    let implied = if is_link { "link" } else { "global" };
    match words.get("scope") {
        Some(scope) if *scope != implied => {
            Err(format!("can only have the scope '{implied}': remove 'scope'"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn normalised<T: FromStr<Err = String> + ToString>(text: &str) -> String {
        text.parse::<T>().map_or_else(|error| error, |value| value.to_string())
    }

    #[test]
    fn address_forms_are_normalised_or_explained() {
        for (text, expected) in [
            ("10.0.0.1", "10.0.0.1/32"),
            (" 10.0.0.1/24\tdev eth0 ", "10.0.0.1/24 dev eth0"),
            (
                "10.0.0.1/24 brd + scope global dev eth0 label eth0:1",
                "10.0.0.1/24 dev eth0 label eth0:1 broadcast 10.0.0.255",
            ),
            ("fe80::1/64 dev eth0 scope link nodad noprefixroute", "fe80::1/64 dev eth0 noprefixroute"),
            ("10.0.0.1/33", "has an invalid prefix length: write a number up to 32"),
            ("lb.example.com", "has 'lb.example.com' in place of an IP address"),
            ("10.0.0.1 dev", "has no value after 'dev'"),
            ("10.0.0.1 dev a dev b", "has 'dev' twice"),
            ("fd00::1 label a", "has 'label', which only IPv4 supports: remove it"),
            ("0.0.0.0", "is not an address that other hosts can reach"),
        ] {
            assert_eq!(normalised::<Address>(text), expected);
        }
        assert!(normalised::<Address>("10.0.0.1 eth0").contains("[dev INTERFACE]"));
    }

    #[test]
    fn route_forms_are_normalised_or_explained() {
        for (text, expected) in [
            ("0.0.0.0/0 gw 10.0.0.1 table main metric 0", "default via 10.0.0.1"),
            (
                "src 10.0.0.9 to 10.1.0.0/16 via 10.0.0.1 dev eth1",
                "10.1.0.0/16 via 10.0.0.1 dev eth1 src 10.0.0.9",
            ),
            ("default dev wg0 src fd00::1 table 7 metric 5", "::/0 dev wg0 src fd00::1 metric 5 table 7"),
            ("blackhole 10.2.0.0/24", "blackhole 10.2.0.0/24"),
            ("10.1.0.1/16 dev eth0", "has host bits in its destination: write the address of the subnet"),
            ("10.1.0.0/16", "has no next hop: add 'via IP' or 'dev INTERFACE'"),
            ("10.1.0.0/16 via fd00::1", "mixes IPv4 and IPv6"),
        ] {
            assert_eq!(normalised::<Route>(text), expected);
        }
        assert_eq!("default via fd00::1".parse::<Route>().map(|route| route.key.metric), Ok(1024));
    }

    const PARTS: [&str; 19] = [
        "10.0.0.0/8",
        "10.0.0.1",
        "fd00::/8",
        "default",
        "via 10.0.0.2",
        "via fd00::2",
        "src 10.0.0.3",
        "dev eth0",
        "dev",
        "label a:1",
        "brd +",
        "metric 7",
        "table 0",
        "scope link",
        "onlink",
        "blackhole",
        "noprefixroute",
        "/",
        "é",
    ];

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::with_cases(4000) })]

        #[test]
        fn accepted_text_round_trips(parts in prop::collection::vec(prop::sample::select(&PARTS[..]), 0..5)) {
            if let Ok(address) = parts.join(" ").parse::<Address>() {
                prop_assert_eq!(address.to_string().parse(), Ok(address));
            }
            if let Ok(route) = parts.join(" ").parse::<Route>() {
                prop_assert_eq!(route.to_string().parse(), Ok(route));
            }
        }
    }
}

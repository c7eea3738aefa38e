//! The list of members as JSON (cli.md 5.3).

use crate::text::gojson::{self, Lossy, Object};
use serde::Serialize;
use serde_json::{Map, Value};
use std::net::{IpAddr, SocketAddr};
use villein_rpc::response::Member;

/// Formats members as `members -format=json` prints them, without a newline at the end.
pub fn json(members: &[Member]) -> String {
    gojson::pretty(&List::of(members))
}

/// `address:port`, with brackets around an IPv6 address.
pub fn address(member: &Member) -> String {
    match member.ip() {
        Some(ip) => SocketAddr::new(ip, member.port).to_string(),
        None => format!("?:{}", member.port),
    }
}

/// The object of one member, for lists with more in it.
pub fn object(member: &Member) -> Map<String, Value> {
    match serde_json::to_value(Entry::of(member)) {
        Ok(Value::Object(object)) => object,
        other => unreachable!("a record is an object: {other:?}"),
    }
}

#[derive(Serialize)]
struct List<'a> {
    /// `None`, and not an empty list, when there is no member, because scripts expect `null`.
    members: Option<Vec<Entry<'a>>>,
}

#[derive(Serialize)]
struct Entry<'a> {
    name: Lossy<'a>,
    addr: String,
    /// The address without the port and without brackets.
    ip: Option<IpAddr>,
    port: u16,
    tags: Object<'a>,
    status: Lossy<'a>,
    protocol: Protocol,
}

#[derive(Serialize)]
struct Protocol {
    max: u8,
    min: u8,
    version: u8,
}

impl<'a> List<'a> {
    fn of(members: &'a [Member]) -> List<'a> {
        List { members: (!members.is_empty()).then(|| members.iter().map(Entry::of).collect()) }
    }
}

impl<'a> Entry<'a> {
    fn of(member: &'a Member) -> Entry<'a> {
        Entry {
            name: Lossy(&member.name),
            addr: address(member),
            ip: member.ip(),
            port: member.port,
            tags: Object(&member.tags),
            status: Lossy(&member.status),
            protocol: Protocol {
                max: member.delegate_max,
                min: member.delegate_min,
                version: member.delegate_cur,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::text::Text;

    fn member(name: &str, addr: &[u8]) -> Member {
        Member { name: Text::from(name), addr: addr.to_vec(), port: 7946, ..Member::default() }
    }

    #[test]
    fn addresses_are_formatted() {
        let mapped = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1];
        let v6 = [0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
        let cases: [(&[u8], &str); 4] = [
            (&[127, 0, 0, 1], "127.0.0.1:7946"),
            (&mapped, "10.0.0.1:7946"),
            (&v6, "[fe80::1]:7946"),
            (&[1], "?:7946"),
        ];
        for (addr, expected) in cases {
            assert_eq!(address(&member("a", addr)), expected);
        }
    }

    #[test]
    fn empty_member_list_is_json_null() {
        assert_eq!(json(&[]), "{\n  \"members\": null\n}");
    }

    #[test]
    fn json_has_the_ip_without_the_port() {
        let members =
            [member("a", &[0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]), member("b", &[1])];
        let json = json(&members);
        assert!(json.contains("\"addr\": \"[fe80::1]:7946\",\n      \"ip\": \"fe80::1\",\n"), "{json}");
        assert!(json.contains("\"ip\": null,\n"), "{json}");
    }
}

//! The framing of netlink messages and their attributes (`netlink(7)`).
//!
//! Villein uses three kinds of records and about twenty attributes. The netlink crates model all of rtnetlink, which costs
//! build time, and decode attributes that we never read and that newer kernels extend. Invariant: no length is trusted.

use nix::libc;
use std::iter;
use std::net::IpAddr;

/// Size of `nlmsghdr`.
pub(super) const HEADER: usize = 16;

/// A message to the kernel.
#[derive(Debug)]
pub(crate) struct Request {
    kind: u16,
    flags: u16,
    body: Vec<u8>,
}

impl Request {
    /// `header` is the fixed part of the body, such as `ifaddrmsg`.
    pub(crate) fn new(kind: u16, flags: i32, header: &[u8]) -> Request {
        Request { kind, flags: (flags | libc::NLM_F_REQUEST | libc::NLM_F_ACK) as u16, body: header.to_vec() }
    }

    pub(crate) fn with(mut self, kind: u16, value: impl AsRef<[u8]>) -> Request {
        self.body.extend(attribute(kind, value.as_ref()));
        self
    }

    pub(crate) fn with_optional(self, kind: u16, value: Option<impl AsRef<[u8]>>) -> Request {
        value.into_iter().fold(self, |request, value| request.with(kind, value))
    }

    pub(super) fn encode(&self, sequence: u32) -> Vec<u8> {
        let length = ((HEADER + self.body.len()) as u32).to_ne_bytes();
        let (kind, flags) = (self.kind.to_ne_bytes(), self.flags.to_ne_bytes());
        [&length[..], &kind, &flags, &sequence.to_ne_bytes(), &[0; 4], &self.body].concat()
    }
}

/// A message from the kernel.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    pub(crate) kind: u16,
    pub(super) flags: u16,
    pub(super) sequence: u32,
    pub(crate) body: &'a [u8],
}

/// The messages of a datagram, up to the first that is malformed.
pub(super) fn messages(mut rest: &[u8]) -> impl Iterator<Item = Message<'_>> {
    iter::from_fn(move || {
        let length = u32_at(rest, 0)? as usize;
        let body = rest.get(HEADER..length)?;
        let message =
            Message { kind: u16_at(rest, 4)?, flags: u16_at(rest, 6)?, sequence: u32_at(rest, 8)?, body };
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// Encodes an attribute with its padding.
pub(crate) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&(4 + value.len() as u16).to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// The value of the first attribute of this kind.
pub(super) fn find(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16_at(attributes, 0)?);
        let value = attributes.get(4..length)?;
        if u16_at(attributes, 2)? & libc::NLA_TYPE_MASK as u16 == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

pub(super) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Decodes a C string.
pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}

/// Decodes the address at the start of `bytes`.
pub(super) fn ip(family: u8, bytes: &[u8]) -> Option<IpAddr> {
    match family.into() {
        libc::AF_INET => bytes.first_chunk::<4>().copied().map(IpAddr::from),
        libc::AF_INET6 => bytes.first_chunk::<16>().copied().map(IpAddr::from),
        _ => None,
    }
}

pub(crate) fn family(ip: IpAddr) -> u8 {
    (if ip.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 }) as u8
}

pub(crate) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::netlink::records::{AddressRecord, LinkRecord, parse_route};
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn messages_round_trip_unless_truncated(
            values in btree_map(0..60_u16, vec(any::<u8>(), 0..20), 0..8),
            missing in 1..HEADER,
        ) {
            let request = values.iter().fold(Request::new(20, 0, &[]), |all, (kind, value)| all.with(*kind, value));
            let bytes = [request.encode(1), request.encode(2), request.encode(3)].concat();
            let decoded: Vec<_> = messages(&bytes[..bytes.len() - missing]).collect();
            prop_assert_eq!(decoded.iter().map(|message| message.sequence).collect::<Vec<_>>(), [1, 2]);
            for kind in 0..60 {
                prop_assert_eq!(find(decoded[1].body, kind), values.get(&kind).map(Vec::as_slice));
            }
        }

        #[test]
        fn damaged_record_is_accepted_only_with_its_family(
            family in 0..11_u8,
            header in 2..5_usize,
            values in vec((0..28_u16, vec(0..12_u8, 0..20)), 0..40),
            damage in any::<(prop::sample::Index, u8)>(),
        ) {
            let mut body = vec![0; header * 4];
            body.extend(values.iter().flat_map(|(kind, value)| attribute(*kind, value)));
            *damage.0.get_mut(&mut body) = damage.1;
            body[0] = family;
            prop_assert!(LinkRecord::parse(&body).is_none() || family == 0);
            let address = AddressRecord::parse(&body).map(|record| record.address.prefix);
            for prefix in address.into_iter().chain(parse_route(&body).map(|route| route.key.to)) {
                prop_assert_eq!(super::family(prefix.ip), family);
            }
        }
    }
}

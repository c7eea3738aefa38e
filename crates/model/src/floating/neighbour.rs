//! The packets that announce an address and detect a second owner: ARP (RFC 5227) and neighbour discovery (RFC 4861).
//!
//! Invariant: an announcement parses as a claim of its address, and a probe does not.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// An Ethernet address.
pub type Mac = [u8; 6];

/// The Ethernet type of ARP.
pub const ETHERTYPE_ARP: u16 = 0x0806;
/// Offset of the sender's IP address in an ARP packet.
pub const ARP_SENDER_IP: usize = 14;
/// The ICMP type of a neighbour advertisement.
pub const ADVERTISEMENT: u8 = 136;
/// Offset of the address in a neighbour advertisement.
pub const TARGET: usize = 8;
/// The hop limit of neighbour discovery, which proves that no router has forwarded a packet.
pub const HOP_LIMIT: u8 = 255;

const ETHERTYPE_IPV6: u16 = 0x86dd;
/// The types and lengths of Ethernet and IPv4 addresses.
const ARP_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ROUTER: u8 = 0x80;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;
/// Type and length of the option with the sender's MAC address.
const SOURCE_MAC: [u8; 2] = [1, 1];
/// Type and length of the option with the owner's MAC address.
const TARGET_MAC: [u8; 2] = [2, 1];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const SOLICITED_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);

/// An Ethernet frame to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Its destination.
    pub to: Mac,
    /// The protocol of the payload.
    pub ethertype: u16,
    /// An ARP or IPv6 packet.
    pub payload: Vec<u8>,
}

impl Frame {
    /// Announces that `ip` is at `mac`. IPv6 neighbours drop their routes through it unless `is_router` is set.
    pub fn announcement(mac: Mac, ip: IpAddr, is_router: bool) -> Frame {
        match ip {
            IpAddr::V4(ip) => Frame::arp_request(mac, ip, ip),
            IpAddr::V6(ip) => {
                let flags = if is_router { OVERRIDE | ROUTER } else { OVERRIDE };
                let header = [ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0];
                Frame::icmp(ip, ALL_NODES, [&header[..], &ip.octets(), &TARGET_MAC, &mac].concat())
            }
        }
    }

    /// Asks who has `ip`. That cannot be the source, since another owner would ignore the probe or answer itself. Without
    /// another `source`, an IPv6 owner answers to all nodes, and so attracts their traffic.
    pub fn probe(mac: Mac, ip: IpAddr, source: Option<Ipv6Addr>) -> Frame {
        match ip {
            IpAddr::V4(ip) => Frame::arp_request(mac, Ipv4Addr::UNSPECIFIED, ip),
            IpAddr::V6(ip) => {
                let mut message = [&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &ip.octets()].concat();
                if source.is_some() {
                    message.extend(SOURCE_MAC.iter().chain(&mac));
                }
                let group = SOLICITED_NODES | Ipv6Addr::from_bits(ip.to_bits() & 0xff_ffff);
                Frame::icmp(source.unwrap_or(Ipv6Addr::UNSPECIFIED), group, message)
            }
        }
    }

    fn arp_request(mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Frame {
        let payload = [&ARP_HEADER[..], &[0, 1], &mac, &sender.octets(), &[0; 6], &target.octets()].concat();
        Frame { to: [0xff; 6], ethertype: ETHERTYPE_ARP, payload }
    }

    fn icmp(source: Ipv6Addr, group: Ipv6Addr, mut message: Vec<u8>) -> Frame {
        let (addresses, length) = ([source.octets(), group.octets()].concat(), message.len() as u8);
        let sum = checksum(&[&addresses[..], &[0, length, 0, ICMPV6], &message].concat());
        message[2..4].copy_from_slice(&sum.to_be_bytes());
        let mut to = [0x33; 6];
        to[2..].copy_from_slice(&group.octets()[12..]);
        let payload = [&[0x60, 0, 0, 0, 0, length, ICMPV6, HOP_LIMIT][..], &addresses, &message].concat();
        Frame { to, ethertype: ETHERTYPE_IPV6, payload }
    }
}

/// The address that the sender of an ARP request or reply uses.
pub fn parse_arp(packet: &[u8]) -> Option<(IpAddr, Mac)> {
    let [0, 1 | 2, sender @ ..] = packet.strip_prefix(&ARP_HEADER)? else { return None };
    let (mac, rest) = sender.split_first_chunk()?;
    let ip = IpAddr::from(*rest.first_chunk::<4>()?);
    (!ip.is_unspecified()).then_some((ip, *mac))
}

/// The address that an ICMP message advertises. The kernel verifies its checksum.
pub fn parse_advertisement(message: &[u8]) -> Option<(IpAddr, Mac)> {
    if !message.starts_with(&[ADVERTISEMENT, 0]) {
        return None;
    }
    let (ip, mut options) = message.get(TARGET..)?.split_first_chunk::<16>()?;
    loop {
        if let Some(mac) = options.strip_prefix(&TARGET_MAC) {
            return Some((IpAddr::from(*ip), *mac.first_chunk()?));
        }
        let length = options.get(1).filter(|length| **length > 0)?;
        options = options.get(8 * usize::from(*length)..)?;
    }
}

/// Whether an ARP packet or an ICMP message replies to a request.
pub fn is_reply(packet: &[u8]) -> bool {
    match packet {
        [ADVERTISEMENT, 0, _, _, flags, ..] => flags & SOLICITED != 0,
        _ => matches!(packet.strip_prefix(&ARP_HEADER), Some([0, 2, ..])),
    }
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    !bytes.as_chunks().0.iter().fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const IPV6_HEADER: usize = 40;

    fn claim(frame: &Frame) -> Option<(IpAddr, Mac)> {
        parse_arp(&frame.payload).or_else(|| parse_advertisement(frame.payload.get(IPV6_HEADER..)?))
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn only_announcements_claim_an_address(mac: Mac, ip: IpAddr, source: Option<Ipv6Addr>, is_router: bool) {
            prop_assume!(!ip.is_unspecified());
            prop_assert_eq!(claim(&Frame::announcement(mac, ip, is_router)), Some((ip, mac)));
            prop_assert_eq!(claim(&Frame::probe(mac, ip, source)), None);
        }

        #[test]
        fn announcement_is_no_reply(mac: Mac, ip: IpAddr, is_router: bool) {
            let mut packet = Frame::announcement(mac, ip, is_router).payload;
            let packet = &mut packet[if ip.is_ipv4() { 0 } else { IPV6_HEADER }..];
            prop_assert!(!is_reply(packet));

            if ip.is_ipv4() {
                packet[7] = 2;
            } else {
                packet[4] |= SOLICITED;
            }
            prop_assert!(is_reply(packet));
        }

        #[test]
        fn unknown_option_is_skipped_unless_malformed(mac: Mac, ip: Ipv6Addr, length in 0..4_u8, missing in 0..3_usize) {
            let mut frame = Frame::announcement(mac, ip.into(), false);
            let option = frame.payload.split_off(IPV6_HEADER + TARGET + 16);
            frame.payload.extend([14, length, 0, 0, 0, 0, 0, 0].iter().chain(&option[..8 - missing]));
            prop_assert_eq!(claim(&frame), (length == 1 && missing == 0).then_some((IpAddr::V6(ip), mac)));
        }
    }
}

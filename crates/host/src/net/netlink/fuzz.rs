//! The fuzz target of the codec. It is here because the codec is private; `villein_sim::fuzz` runs it.

use super::Error;
use super::codec::{HEADER, Request, attribute, family, find, messages};
use super::records::{AddressRecord, IFLA_INET_CONF, LinkRecord, ROUTE_PROTOCOL, parse_route};
use nix::libc;

/// Decodes a datagram as every kind of record. Checks that no message reaches beyond it, that a record has the family of its
/// header, and that what is encoded decodes to the same.
pub fn check(datagram: &[u8]) {
    let mut used = 0;
    for message in messages(datagram) {
        let body = message.body;
        assert_eq!(datagram.get(used + HEADER..used + HEADER + body.len()), Some(body));
        used += (HEADER + body.len()).next_multiple_of(4);

        let is_failure = body.first_chunk().is_some_and(|code| i32::from_ne_bytes(*code) < 0);
        assert_eq!(Error::parse(message).map(|error| error.to_string()).is_some(), is_failure);
        if let Some(record) = LinkRecord::parse(body) {
            assert!(body[0] == 0 && !record.link.name.contains('\0'), "{record:?}");
            assert!(record.is_enabled || !record.link.is_up, "{record:?}");
        }
        let address = AddressRecord::parse(body).map(|record| record.address.prefix.ip);
        let route =
            parse_route(body).into_iter().flat_map(|route| [Some(route.key.to.ip), route.src]).flatten();
        for ip in address.into_iter().chain(route) {
            assert_eq!(family(ip), body[0]);
        }

        // An attribute's length has 16 bits.
        let value = &body[..body.len().min(1 << 15)];
        let encoded =
            Request::new(message.kind, 0, &[]).with(1, value).with(2, b"end").encode(message.sequence);
        let [again] = messages(&encoded).collect::<Vec<_>>()[..] else { panic!("one message was encoded") };
        assert_eq!((again.kind, again.sequence), (message.kind, message.sequence));
        assert_eq!([1, 2, 3].map(|kind| find(again.body, kind)), [Some(value), Some(b"end"), None]);
    }
}

/// A link, two addresses, a route and an error, alone and in one datagram.
pub fn seeds() -> Vec<Vec<u8>> {
    let (v4, v6) = (libc::AF_INET as u8, libc::AF_INET6 as u8);
    let flags = (libc::IFF_UP | libc::IFF_LOWER_UP).to_ne_bytes();
    let header =
        [&[0, 0][..], &libc::ARPHRD_ETHER.to_ne_bytes(), &2_u32.to_ne_bytes(), &flags, &[0; 4]].concat();
    let link = Request::new(libc::RTM_NEWLINK, 0, &header)
        .with(libc::IFLA_IFNAME, b"eth0\0")
        .with(libc::IFLA_ADDRESS, [2, 0, 0, 0, 0, 1])
        .with(libc::IFLA_AF_SPEC, attribute(v4.into(), &attribute(IFLA_INET_CONF, &[1; 80])));
    let address = |family, kind, ip: &[u8]| {
        let request = Request::new(libc::RTM_NEWADDR, 0, &[family, 24, 0, 0, 2, 0, 0, 0]);
        request.with(kind, ip).with(libc::IFA_CACHEINFO, [0, 5, 0, 0].map(u32::to_ne_bytes).as_flattened())
    };
    let route = Request::new(libc::RTM_NEWROUTE, 0, &[v4, 24, 0, 0, 254, ROUTE_PROTOCOL, 0, 1, 0, 0, 0, 0])
        .with(libc::RTA_DST, [10, 0, 1, 0])
        .with(libc::RTA_PREFSRC, [10, 0, 0, 9])
        .with(libc::RTA_PRIORITY, 100_u32.to_ne_bytes());
    let refusal = [&(-libc::EINVAL).to_ne_bytes()[..], &route.encode(1)].concat();
    let error = Request::new(libc::NLMSG_ERROR as u16, 0, &refusal)
        .with(super::NLMSGERR_ATTR_MSG, b"Invalid prefix\0");
    let all = [
        link,
        address(v4, libc::IFA_LOCAL, &[10, 0, 0, 9]),
        address(v6, libc::IFA_ADDRESS, &[0xfd; 16]),
        route,
        error,
    ];
    let mut seeds = all.map(|request| request.encode(1)).to_vec();
    seeds.push(seeds.concat());
    seeds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_reach_every_decoder() {
        let all = seeds().pop().expect("there are seeds");
        check(&all);
        let [link, v4, v6, route, error] = messages(&all).collect::<Vec<_>>()[..] else {
            panic!("there are five")
        };
        assert!(
            LinkRecord::parse(link.body).is_some_and(|link| link.promotes_secondaries && link.mac.is_some())
        );
        assert!([v4, v6].iter().all(|address| AddressRecord::parse(address.body).is_some()));
        assert!(parse_route(route.body).is_some_and(|route| route.is_floating && route.src.is_some()));
        assert_eq!(Error::parse(error).expect("it is one").to_string(), "Invalid prefix");
    }
}

//! Filters for addresses and ports.

use super::{Collection, Outcome};
use crate::arguments::{invalid, is_list, items, text, unfit};
use crate::operators::check_defined;
use ipnet::IpNet;
use minijinja::{State, Value};
use std::net::{IpAddr, Ipv6Addr};

pub(super) fn add(to: &mut Collection<'_>) {
    to.filter("port", port);
    to.filter("ipwrap", ipwrap);
    to.filter("ipaddr", |value: &Value, query: Option<&str>| chosen(value, query, |_| true));
    to.filter("ipv4", |value: &Value, query: Option<&str>| chosen(value, query, IpAddr::is_ipv4));
    to.filter("ipv6", |value: &Value, query: Option<&str>| chosen(value, query, IpAddr::is_ipv6));
}

fn port(value: &Value) -> Outcome<u16> {
    text(value)?
        .trim()
        .parse()
        .ok()
        .filter(|port| *port > 0)
        .ok_or_else(|| unfit(value, "port from 1 to 65535"))
}

fn ipwrap(state: &State, value: &Value) -> Outcome {
    let wrap = |value: &Value| {
        check_defined(state, [value])?;
        let text = value.to_string();
        let (address, prefix) = text.split_at(text.find('/').unwrap_or(text.len()));
        let is_v6 = address.split('%').next().is_some_and(|address| address.parse::<Ipv6Addr>().is_ok());
        Ok(Value::from(if is_v6 { format!("[{address}]{prefix}") } else { text }))
    };
    if is_list(value) { items(value)?.iter().map(wrap).collect() } else { wrap(value) }
}

/// The addresses of a list that fit; for one value, the address or false. A query is `address` or a network.
fn chosen(value: &Value, query: Option<&str>, has_family: fn(&IpAddr) -> bool) -> Outcome {
    let wanted = query.filter(|query| !["", "address"].contains(query)).map(|query| {
        network(query)
            .ok_or_else(|| invalid("has an unknown query: use 'address', or a network such as '10.0.0.0/8'"))
    });
    let wanted = wanted.transpose()?;
    let choose = |value: &Value| {
        let text = text(value)?;
        let fits = |net: &IpNet| has_family(&net.addr()) && wanted.is_none_or(|wanted| wanted.contains(net));
        Ok(network(&text)
            .filter(fits)
            .map(|net| if query == Some("address") { net.addr().to_string() } else { text }))
    };
    if is_list(value) {
        return items(value)?.iter().map(choose).filter_map(Outcome::transpose).collect();
    }
    Ok(choose(value)?.map_or(false.into(), Value::from))
}

/// An address with the length of its prefix. Without a length, it is the network of that address alone.
pub(super) fn network(text: &str) -> Option<IpNet> {
    match text.split_once('/') {
        Some((address, bits)) => IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok(),
        None => text.parse::<IpAddr>().ok().map(IpNet::from),
    }
}

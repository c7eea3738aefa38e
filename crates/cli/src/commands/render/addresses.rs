//! The addresses of the DNS names that a template reads. Those that the agent's own files have come first, so that both agree.

use std::net::IpAddr;
use std::sync::Arc;
use villein_host::net::resolve::lookup;
use villein_model::host::Host;
use villein_model::render::external::{Addresses, unresolved, usable_addresses};
use villein_model::render::extras::Extras;
use villein_model::render::selector::Chosen;
use villein_rpc::response::Stats;

/// Gives `extras` the addresses, and returns a sentence about each name that has none.
pub(super) fn fetch(
    extras: &mut Extras,
    chosen: &Chosen,
    stats: &Stats,
    me: &Host,
    render: impl Fn(&Extras),
) -> Vec<String> {
    let mut skipped = Vec::new();
    // Only a render shows which services the template reads, and an address may lead it to another one.
    while extras.has_externals() {
        render(extras);
        let mut addresses = Addresses::clone(&extras.addresses);
        for (name, host) in extras.dns_names(chosen) {
            if !host.takes_work() || addresses.contains_key(name) {
                continue;
            }
            let found = of_agent(name, stats).map_or_else(|| resolve(name, me), Ok);
            if let Err(why) = &found {
                skipped.push(unresolved(name, why));
            }
            addresses.insert(name.to_owned(), found);
        }

        if addresses.len() == extras.addresses.len() {
            break;
        }
        extras.addresses = Arc::new(addresses);
    }
    skipped
}

fn of_agent(name: &str, stats: &Stats) -> Option<Vec<IpAddr>> {
    let ips = stats.get(&b"addresses"[..])?.get(name.as_bytes())?.to_string();
    ips.split(' ').map(|ip| ip.parse().ok()).collect()
}

fn resolve(name: &str, me: &Host) -> Result<Vec<IpAddr>, String> {
    usable_addresses(&lookup(name, 0)?, me.ip().ok_or("the agent has not told its address")?)
}

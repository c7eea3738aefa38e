//! The backends that a file lists. `monitor/backends.rs` connects to them.
//!
//! Invariant: a backend was given to the template, and its address and port are in the output. So a peer can direct a
//! connection only to where the file sends traffic anyway.

use super::loaded::mentions;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use villein_config::entry::file::{FileRule, Probing};
use villein_core::text::Text;
use villein_model::host::Host;
use villein_model::io::is_link_local;
use villein_model::render::mentions::Mentions;
use villein_model::service::Services;
use villein_template::Names;

/// The most backends of a file that are probed without `probe_backends`. One pass over them takes over three minutes.
const BACKENDS_PROBED_ONCE: usize = 2000;

/// An address to which a file sends traffic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Backend {
    pub(crate) host: Text,
    pub(crate) addr: SocketAddr,
    /// The label of its instance; `None` if the file lists members, and reads no service.
    pub(crate) instance: Option<String>,
}

/// The backends of one file.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) present: BTreeSet<Backend>,
    /// Those of the contents that the running round has made.
    next: Option<BTreeSet<Backend>>,
}

impl Listing {
    /// `None` if the file's backends are not probed.
    pub(super) fn on_made(&mut self, backends: Option<BTreeSet<Backend>>) {
        self.next = backends;
    }

    pub(super) fn on_round_ended(&mut self, has_succeeded: bool) {
        if let Some(next) = self.next.take().filter(|_| has_succeeded) {
            self.present = next;
        }
    }
}

/// The backends to probe in the output of a template that was given these hosts, and has read the services with these names.
pub(super) fn to_probe<'a>(
    rule: &FileRule,
    given: (impl Iterator<Item = &'a Host>, &Names),
    output: &[u8],
    services: &Services,
) -> Option<BTreeSet<Backend>> {
    match rule.probing() {
        Probing::Never => None,
        Probing::Repeated => Some(listed(rule, given, output, services)),
        // A TCP connection says nothing about a backend for UDP, and nobody has asked for that warning.
        Probing::Once if mentions(output, b"udp") => Some(BTreeSet::new()),
        Probing::Once => {
            let all = listed(rule, given, output, services);
            Some(if all.len() <= BACKENDS_PROBED_ONCE { all } else { BTreeSet::new() })
        }
    }
}

fn listed<'a>(
    rule: &FileRule,
    (hosts, names): (impl Iterator<Item = &'a Host>, &Names),
    output: &[u8],
    services: &Services,
) -> BTreeSet<Backend> {
    let mentions = Mentions::of(output);
    let hosts: Vec<&Host> = hosts.collect();

    let mut found = BTreeSet::new();
    if rule.choice.service().is_none() && *names == Names::default() {
        found.extend(hosts.iter().flat_map(|host| of_member(host, &mentions)));
    } else {
        let hosts: BTreeSet<&Text> = hosts.iter().map(|host| &host.member.name).collect();
        for one in hosts.into_iter().flat_map(|host| services.on(host)).filter(|one| one.is_routable()) {
            let (host, addr) = (&one.host().name, one.addr());
            let is_read = rule.choice.is_for(one.service().0) || names.contains(one.service().0);
            if is_read && (mentions.has_joined(host, addr) || mentions.has_apart(addr)) {
                found.insert(Backend { host: host.clone(), addr, instance: Some(one.label()) });
            }
        }
    }

    // Clouds serve their metadata there, and no check that a peer can direct may connect to it.
    found.retain(|backend| !is_link_local(backend.addr.ip()));
    found
}

/// A member has no port of its own, so each port that the file joins to its address counts.
fn of_member<'a>(host: &'a Host, mentions: &'a Mentions) -> impl Iterator<Item = Backend> + 'a {
    let addrs = host.ip().into_iter().flat_map(|ip| mentions.sockets_at(ip.to_canonical()));
    addrs.map(|addr| Backend { host: host.member.name.clone(), addr, instance: None })
}

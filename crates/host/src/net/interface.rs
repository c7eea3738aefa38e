//! Network interfaces and their addresses, and the interface that a setting names (agent.md 5.2).
//!
//! [`all`] reads them from the system. [`crate::net::advertise`] chooses the advertise address.

use crate::net::address::Bind;
use crate::net::advertise::is_additional;
use crate::net::netlink::Netlink;
use nix::net::if_::if_nametoindex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use villein_config::File;
use villein_config::merge::{MergedSources, merge};
use villein_core::text::Text;
use villein_model::io::ConfigFile;

/// One address of one interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InterfaceAddr {
    /// Name of the interface.
    pub name: String,
    /// Whether the interface is up.
    pub up: bool,
    /// The address.
    pub ip: IpAddr,
    /// Length of the network's prefix, in bits.
    pub prefix: u32,
}

impl InterfaceAddr {
    /// Whether its network has no other address: a /32 or a /128.
    pub(crate) fn is_alone(&self) -> bool {
        self.prefix == if self.ip.is_ipv4() { 32 } else { 128 }
    }
}

/// Interface chosen by the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    /// Its name.
    pub name: String,
    /// Number that the system gave it.
    pub index: u32,
    /// Its addresses: main ones before additional ones, and otherwise oldest first.
    pub addrs: Vec<IpAddr>,
}

/// Reads the addresses of all interfaces; those of one interface and address family are sorted oldest first. The floating
/// addresses of duties are left out, because they are not this host's own.
pub(crate) fn all() -> Vec<InterfaceAddr> {
    let Ok(mut netlink) = Netlink::open() else { return Vec::new() };
    let (Ok(addresses), Ok(links)) = (netlink.addresses(), netlink.links()) else { return Vec::new() };
    let links: BTreeMap<_, _> = links.iter().map(|record| (record.link.index, record)).collect();
    let own = addresses.iter().map(|record| record.address).filter(|address| !address.is_floating);
    let read = own.filter_map(|address| {
        let (record, ip, prefix) =
            (links.get(&address.link)?, address.prefix.ip, address.prefix.length.into());
        Some(InterfaceAddr { name: record.link.name.clone(), up: record.is_enabled, ip, prefix })
    });
    let mut addrs: Vec<InterfaceAddr> = read.collect();
    // The system lists the newest IPv6 address first. That may be a shared address, or a temporary one that is gone
    // tomorrow.
    for of_one in
        addrs.chunk_by_mut(|one, next| one.name == next.name && one.ip.is_ipv6() && next.ip.is_ipv6())
    {
        of_one.reverse();
    }
    addrs
}

/// Name of the interface in `name`. An operator may give the label of an IPv4 address (`eth0:1`) instead of the
/// interface's name, which never has a colon.
fn interface_of(name: &str) -> &str {
    name.split(':').next().unwrap_or(name)
}

/// Checks that the interfaces named by these files and flags exist. All other faults are left to the agent. `Err` is
/// the message for the operator.
pub(crate) fn check(files: &[ConfigFile], flags: &File) -> Result<(), String> {
    let Ok(MergedSources { file, .. }) = merge(files, flags) else { return Ok(()) };
    Interface::wanted("network interface", file.interface.as_ref())?;
    Interface::wanted("mDNS network interface", file.mdns_interface.as_ref()).map(drop)
}

impl Interface {
    /// Finds the interface that a setting names; `None` if the setting is absent. `kind` is the interface's purpose in
    /// messages. `Err` is the message for the operator (agent.md 4.3).
    pub(crate) fn wanted(kind: &str, name: Option<&Text>) -> Result<Option<Interface>, String> {
        let found = name.map(|name| Interface::named(name.to_string().trim())).transpose();
        found.map_err(|why| format!("Invalid {kind}: {why}"))
    }

    /// Finds the interface with this name; `Err` is the reason.
    pub(crate) fn named(name: &str) -> Result<Interface, String> {
        let absent = || format!("{name}: no such network interface");
        let interface = interface_of(name);
        let index = if_nametoindex(interface).map_err(|_| absent())?;
        if interface != name {
            return Err(format!("{} (this is an address label): write {interface}", absent()));
        }
        let all = all();
        let mut own: Vec<&InterfaceAddr> = all.iter().filter(|addr| addr.name == name).collect();
        own.sort_by_key(|addr| is_additional(addr, &all));
        Ok(Interface { name: name.to_owned(), index, addrs: own.into_iter().map(|addr| addr.ip).collect() })
    }

    /// Finds the interface that has this address; `None` for a loopback address.
    pub(crate) fn having(ip: IpAddr) -> Option<Interface> {
        let addr = all().into_iter().find(|addr| addr.ip == ip && !ip.is_loopback())?;
        Interface::named(&addr.name).ok()
    }

    /// Finds the current state of the interface, by its name, or else by one of its addresses that is not link-local.
    /// `None` while the interface does not exist.
    pub(crate) fn now(&self) -> Option<Interface> {
        let all = all();
        let has_its_address =
            |addr: &&InterfaceAddr| !is_link_local(addr.ip) && self.addrs.contains(&addr.ip);
        let by_name = all.iter().find(|addr| addr.name == self.name);
        let found = by_name.or_else(|| all.iter().find(has_its_address))?;
        Interface::named(&found.name).ok().filter(|interface| !interface.addrs.is_empty())
    }

    /// Chooses the bind address when the operator has named this interface. An unspecified bind address becomes the
    /// first usable address of the interface. Any other bind address stays, and the interface must have it. `Err` is
    /// the complete message. The flag says whether an address was chosen here, which is reported to the operator.
    pub(crate) fn narrow(&self, bind: Bind) -> Result<(Bind, bool), String> {
        let name = &self.name;
        if self.addrs.is_empty() {
            return Err(format!("Interface '{name}' has no addresses"));
        }
        if !bind.ip.is_unspecified() {
            let has_it = self.addrs.contains(&bind.ip);
            return if has_it {
                Ok((bind, false))
            } else {
                Err(format!("Interface '{name}' has no '{}' address", bind.ip))
            };
        }
        match self.addrs.iter().find(|ip| !is_link_local(**ip)) {
            Some(&ip) => Ok((Bind { ip, host_is_empty: false, ..bind }, true)),
            None => Err(format!("Failed to find usable address for interface '{name}'")),
        }
    }
}

pub(crate) fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => Ipv6Addr::is_unicast_link_local(&v6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn interface_narrows_bind_address() {
        let interface = |addrs: &[&str]| Interface {
            name: "x0".to_owned(),
            index: 2,
            addrs: addrs.iter().map(|text| ip(text)).collect(),
        };
        let narrow = |addrs: &[&str], bind: &str| {
            let bind = Bind::parse(bind).expect("a bind address");
            interface(addrs).narrow(bind).map(|(bind, chosen)| (bind.shown(bind.port), chosen))
        };
        assert_eq!(narrow(&["10.0.0.1"], ""), Ok(("10.0.0.1:7946".to_owned(), true)));
        assert_eq!(narrow(&["fe80::1", "10.0.0.1"], ":7000"), Ok(("10.0.0.1:7000".to_owned(), true)));
        assert_eq!(narrow(&["10.0.0.1"], "10.0.0.1:1"), Ok(("10.0.0.1:1".to_owned(), false)));
        assert_eq!(
            narrow(&["10.0.0.1"], "10.0.0.2"),
            Err("Interface 'x0' has no '10.0.0.2' address".to_owned())
        );
        assert_eq!(narrow(&[], ""), Err("Interface 'x0' has no addresses".to_owned()));
        let unusable = Err("Failed to find usable address for interface 'x0'".to_owned());
        assert_eq!(narrow(&["fe80::1", "169.254.0.1"], ""), unusable);
    }

    #[test]
    fn loopback_interface_is_listed() {
        let lo = Interface::named("lo").expect("every machine has it");
        assert!(lo.addrs.contains(&ip("127.0.0.1")));
        assert!(all().iter().any(|addr| addr.name == "lo" && addr.prefix == 8));
        let expected = "nosuch0: no such network interface";
        assert_eq!(Interface::named("nosuch0"), Err(expected.to_owned()));
        let label = Interface::named("lo:1").expect_err("it is the name of an address");
        assert!(
            label.starts_with("lo:1: no such network interface") && label.ends_with(": write lo"),
            "{label}"
        );
        assert_eq!(Interface::having(ip("127.0.0.1")), None);
    }
}

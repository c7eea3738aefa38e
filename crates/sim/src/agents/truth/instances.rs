//! What the operator has been promised about registrations, and about drains of single containers.

use crate::network::HostId;
use std::collections::BTreeMap;

/// A host, and the slot of one of its containers or registrations.
pub(in crate::agents) type Subject = (HostId, u8);

pub(in crate::agents) fn registered_port(slot: u8) -> u16 {
    9000 + u16::from(slot)
}

#[derive(Default)]
pub(in crate::agents) struct Instances {
    registrations: BTreeMap<Subject, Registration>,
    drains: BTreeMap<Subject, Drain>,
}

/// The last command about a registration.
struct Registration {
    conn: u64,
    /// Whether it has registered one for good. Otherwise none is left at rest.
    lasts: bool,
    is_confirmed: bool,
}

/// The last command about the drain of a container.
struct Drain {
    conn: u64,
    /// The run that it has drained; `None` if it has ended a drain.
    port: Option<u16>,
    /// Load balancers for which its success speaks.
    proxies: Vec<HostId>,
}

impl Instances {
    pub(in crate::agents) fn on_register(&mut self, conn: u64, subject: Subject, lasts: bool) {
        self.registrations.insert(subject, Registration { conn, lasts, is_confirmed: false });
    }

    pub(in crate::agents) fn on_registered(&mut self, conn: u64, is_confirmed: bool) {
        for registration in self.registrations.values_mut().filter(|one| one.conn == conn) {
            registration.is_confirmed = is_confirmed;
        }
    }

    pub(in crate::agents) fn on_drain(&mut self, conn: u64, subject: Subject, port: Option<u16>) {
        self.drains.insert(subject, Drain { conn, port, proxies: Vec::new() });
    }

    pub(in crate::agents) fn on_drained(&mut self, conn: u64, proxies: Vec<HostId>) {
        if let Some(drain) = self.drains.values_mut().find(|drain| drain.conn == conn) {
            drain.proxies = proxies;
        }
    }

    /// The agent forgets its registrations when a shutdown begins, which may then be cut short.
    pub(in crate::agents) fn on_shutdown(&mut self, host: HostId) {
        for (_, registration) in self.registrations.iter_mut().filter(|((owner, _), _)| *owner == host) {
            registration.is_confirmed = false;
        }
    }

    /// Registrations end with the boot.
    pub(in crate::agents) fn on_boot(&mut self, host: HostId) {
        self.registrations.retain(|(owner, _), _| *owner != host);
    }

    /// A load balancer has the files of its new disk.
    pub(in crate::agents) fn on_disk_replaced(&mut self, host: HostId) {
        self.drains.values_mut().for_each(|drain| drain.proxies.retain(|proxy| *proxy != host));
    }

    /// Whether a registration must be there at rest; `None` if that is not known.
    pub(in crate::agents) fn is_registered(&self, subject: Subject) -> Option<bool> {
        self.registrations.get(&subject).map_or(Some(false), |one| one.is_confirmed.then_some(one.lasts))
    }

    /// Whether any command has been about the drain of this container.
    pub(in crate::agents) fn may_be_drained(&self, subject: Subject) -> bool {
        self.drains.contains_key(&subject)
    }

    /// Each confirmed drain: host and port of the container, and a load balancer that must not have it.
    pub(in crate::agents) fn drained(&self) -> impl Iterator<Item = (HostId, u16, HostId)> {
        let all =
            self.drains.iter().filter_map(|((host, _), drain)| Some((*host, drain.port?, &drain.proxies)));
        all.flat_map(|(host, port, proxies)| proxies.iter().map(move |proxy| (host, port, *proxy)))
    }
}

//! The network stack of a simulated host: two links, addresses that expire late, and a route that depends on an address.

use villein_core::time::{Duration, Instant};
use villein_model::floating::{
    AddressGroup, KernelAddress, KernelEvent, KernelRequest, KernelRoute, Link, NetworkState, Prefix,
};

/// Longest time that Linux keeps an address beyond its lifetime.
pub(crate) const EXPIRY_DELAY: Duration = Duration::from_millis(1100);

/// The addresses and the route of the duty. The first address belongs on link 0, and the second on link 1.
pub(crate) const ADDRESSES: [&str; 2] = ["203.0.113.10/24 dev eth0", "fd00::1/64 dev eth1"];
pub(crate) const ROUTE: &str = "default via 203.0.113.1 src 203.0.113.10";

pub(crate) fn group() -> AddressGroup {
    AddressGroup {
        addresses: ADDRESSES.map(|text| text.parse().expect("it is valid")).into(),
        routes: vec![ROUTE.parse().expect("it is valid")],
    }
}

/// The configuration of one host. Times are those of the world.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kernel {
    /// Whether link 1 has lost its carrier. It keeps its address.
    pub(crate) is_unplugged: bool,
    /// For each link, the duty's address and the time at which it vanishes. A permanent one never does.
    addresses: [Option<(Prefix, Instant)>; 2],
    route: Option<KernelRoute>,
}

impl Kernel {
    /// Removes what has expired, and returns whether there was any.
    pub(crate) fn expire(&mut self, now: Instant) -> bool {
        let expired =
            self.addresses.iter_mut().filter_map(|slot| slot.take_if(|(_, gone)| *gone <= now)).count();
        self.route.take_if(|_| self.addresses[0].is_none());
        expired > 0
    }

    /// Number of floating addresses.
    pub(crate) fn floating(&self, now: Instant) -> usize {
        self.addresses.iter().flatten().filter(|(_, gone)| now < *gone && *gone != Instant::NEVER).count()
    }

    /// Number of floating addresses and routes.
    pub(crate) fn held(&self, now: Instant) -> usize {
        self.floating(now) + usize::from(self.route.is_some())
    }

    pub(crate) fn has_permanent(&self) -> bool {
        self.addresses[0].is_some_and(|(_, gone)| gone == Instant::NEVER)
    }

    /// An administrator makes the first address permanent, or removes it.
    pub(crate) fn set_permanent(&mut self, is_permanent: bool) {
        self.addresses[0] = is_permanent.then(|| (group().addresses[0].prefix, Instant::NEVER));
    }

    /// A network manager removes the route, or the second address.
    pub(crate) fn flush(&mut self, is_route: bool) {
        if is_route { self.route = None } else { self.addresses[1] = None }
    }

    /// Performs a request. An address that it sets vanishes at `gone`.
    pub(crate) fn perform(&mut self, request: KernelRequest, gone: Instant) -> Option<KernelEvent> {
        match request {
            KernelRequest::Read => return Some(self.state()),
            KernelRequest::SetAddress { link, address, .. } => {
                self.addresses[link as usize] = Some((address.prefix, gone));
            }
            KernelRequest::RemoveAddress { link, .. } => self.addresses[link as usize] = None,
            KernelRequest::AddRoute { .. } if self.addresses[0].is_none() => {
                return Some(KernelEvent::Failed(request, "invalid source address".to_owned()));
            }
            KernelRequest::AddRoute { route, .. } => {
                self.route = Some(KernelRoute { key: route.key, src: route.src, is_floating: true });
            }
            KernelRequest::RemoveRoute(_) => self.route = None,
            KernelRequest::Announce { .. } | KernelRequest::Probe { .. } | KernelRequest::Solicit { .. } => {}
        }
        None
    }

    pub(crate) fn state(&self) -> KernelEvent {
        let link =
            |index| Link { index, name: format!("eth{index}"), is_up: index == 0 || !self.is_unplugged };
        let addresses = (0..).zip(self.addresses).filter_map(|(link, slot)| {
            slot.map(|(prefix, gone)| KernelAddress { link, prefix, is_floating: gone != Instant::NEVER })
        });
        KernelEvent::State(NetworkState {
            links: vec![link(0), link(1)],
            addresses: addresses.collect(),
            routes: self.route.into_iter().collect(),
            missing_capability: None,
        })
    }
}

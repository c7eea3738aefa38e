//! Holds a duty's floating addresses and routes: adds, renews, restores, announces and removes them.
//!
//! Whether this host leads is not its concern. It compares its goal with the kernel's last report, and reads the state back
//! after each change. Invariant: it never replaces or removes an address or route that a guard did not add.

mod lifetime;

use super::{MILLISECOND, SECOND};
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_config::guard::Nanos;
use villein_model::floating::placement::Obstacle;
use villein_model::floating::placement::{Placement, floating};
use villein_model::floating::{AddressGroup, KernelAddress, KernelEvent, KernelRequest, NetworkState, Route};

/// Shortest time between two attempts at the same change.
const RETRY_INTERVAL: Nanos = 100 * MILLISECOND;
/// Time for which the kernel may refuse a change before this host gives up. Errors are normal while a link is reconfigured.
const REFUSAL_TIMEOUT: Nanos = SECOND;
/// Announcements can be lost, so the first ones follow each other closely. The last interval repeats, in case a former leader
/// has resumed and announced the address again.
const ANNOUNCEMENTS: [Nanos; 5] = [SECOND / 4, SECOND, SECOND, 2 * SECOND, 5 * SECOND];
/// A conflict is over when the other host has not answered two probes.
const CONFLICT_TIMEOUT: Nanos = 11 * SECOND;

/// Interval at which a standby asks who has the addresses, and the time for which an answer counts. That outlasts a stall of
/// a leader that it cannot hear.
const PROBE_INTERVAL: Nanos = SECOND / 4;
const OCCUPIED_TIMEOUT: Nanos = 2 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    /// Change nothing.
    Watch,
    /// Hold everything under a lease that expires at this time.
    Hold(Nanos),
    Remove,
}

/// A request that the kernel has refused.
#[derive(Clone, Debug)]
struct Refusal {
    since: Nanos,
    reason: String,
}

/// Another host that answers for an address.
#[derive(Clone, Debug)]
struct Conflict {
    mac: [u8; 6],
    forget_at: Nanos,
}

/// The state of one address group on this host. For an empty group it requests nothing.
#[derive(Clone, Debug)]
pub struct AddressHolder {
    group: AddressGroup,
    goal: Goal,
    network: NetworkState,
    /// `None` until the kernel has been read.
    placement: Option<Result<Placement, Obstacle>>,
    /// Whether `network` is older than the last change.
    is_reading: bool,
    /// Whether all of the group is in `network`.
    is_complete: bool,
    /// Whether this guard or an earlier one may have left something.
    is_dirty: bool,
    /// Times at which goal and state are compared next, and before which no change is repeated.
    compare_at: Nanos,
    retry_at: Nanos,
    renew_at: Nanos,
    /// End of the addresses' lifetime.
    expires: Nanos,
    announce_at: Nanos,
    announced: usize,
    /// The first refusal since the goal was last met.
    error: Option<Refusal>,
    /// A failed announcement is logged once for each lease.
    warning: Option<String>,
    has_warned: bool,
    conflicts: BTreeMap<IpAddr, Conflict>,
    /// Set while a standby asks who has the addresses, to the time of its next question.
    probe_at: Option<Nanos>,
    occupied: Option<(IpAddr, Conflict)>,
}

impl AddressHolder {
    /// Begins by reading the kernel's state.
    pub fn new(group: AddressGroup) -> AddressHolder {
        let network = NetworkState::default();
        let is_empty = group.is_empty();
        AddressHolder {
            goal: Goal::Watch,
            placement: if is_empty { Some(Placement::new(&group, &network)) } else { None },
            is_reading: false,
            is_complete: is_empty,
            is_dirty: !is_empty,
            compare_at: if is_empty { Nanos::MAX } else { 0 },
            retry_at: 0,
            renew_at: Nanos::MAX,
            expires: 0,
            announce_at: Nanos::MAX,
            announced: 0,
            error: None,
            warning: None,
            has_warned: false,
            conflicts: BTreeMap::new(),
            probe_at: None,
            occupied: None,
            network,
            group,
        }
    }

    /// Holds the group under a lease that expires at `until`. Call it again whenever the lease is extended.
    pub fn hold(&mut self, until: Nanos) {
        if self.group.is_empty() || self.goal == Goal::Hold(until) {
            return;
        }
        if !self.is_holding() {
            self.expires = 0;
            self.announce_at = 0;
            self.announced = 0;
            self.retry_at = 0;
            self.error = None;
        }
        self.goal = Goal::Hold(until);
        self.is_dirty = true;
        self.compare_at = 0;
        self.renew_at = 0;
    }

    /// Begins or ends to ask whether another host has one of the addresses.
    pub(super) fn probe(&mut self, is_on: bool) {
        (self.probe_at, self.occupied) = (is_on.then_some(0), None);
    }

    /// An address for which another host has answered that question lately, with its MAC address.
    pub(super) fn occupied(&self) -> Option<(IpAddr, [u8; 6])> {
        self.occupied.as_ref().map(|(ip, owner)| (*ip, owner.mac))
    }

    /// Wins the neighbours back from a host that has had the addresses too. If it still has, the next probe shows that.
    pub(super) fn announce_again(&mut self) {
        (self.announce_at, self.announced) = (0, 0);
        self.conflicts.clear();
    }

    /// The argument of [`hold`](AddressHolder::hold) that gives the addresses this lifetime once.
    pub fn expiry_for(now: Nanos, seconds: u32) -> Nanos {
        lifetime::expiry_for(now, seconds)
    }

    /// Removes what this guard has added, or what an earlier one has left.
    pub fn remove(&mut self) {
        if self.is_dirty && self.goal != Goal::Remove {
            self.goal = Goal::Remove;
            self.compare_at = 0;
            self.retry_at = 0;
            self.error = None;
            self.conflicts.clear();
            self.has_warned = false;
        }
    }

    /// Records that nothing is left, on the word of the kernel or of an operator.
    pub(super) fn mark_removed(&mut self) {
        self.goal = Goal::Watch;
        self.is_dirty = false;
        self.error = None;
    }

    pub(super) fn is_holding(&self) -> bool {
        matches!(self.goal, Goal::Hold(_))
    }

    /// The expiry of the lease under which the group is held.
    pub(super) fn lease_expiry(&self) -> Option<Nanos> {
        match self.goal {
            Goal::Hold(until) => Some(until),
            Goal::Watch | Goal::Remove => None,
        }
    }

    /// Whether the kernel has confirmed all addresses and routes.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete && !self.is_reading
    }

    /// Whether the kernel has confirmed that nothing is left.
    pub fn is_removed(&self) -> bool {
        !self.is_dirty
    }

    /// Whether this host is known to have no [`Obstacle`].
    pub fn is_eligible(&self) -> bool {
        matches!(self.placement, Some(Ok(_)))
    }

    /// Why this host cannot hold the group.
    pub fn obstacle(&self) -> Option<&Obstacle> {
        self.placement.as_ref()?.as_ref().err()
    }

    /// The change that the kernel keeps refusing.
    pub fn failure(&self, now: Nanos) -> Option<&str> {
        let refusal = self.error.as_ref()?;
        if now >= refusal.since + REFUSAL_TIMEOUT { Some(&refusal.reason) } else { None }
    }

    /// A new message for the log.
    pub fn take_warning(&mut self) -> Option<String> {
        self.warning.take()
    }

    /// The addresses for which another host answers, with its MAC address.
    pub fn conflicts(&self) -> Vec<(IpAddr, [u8; 6])> {
        self.conflicts.iter().map(|(ip, conflict)| (*ip, conflict.mac)).collect()
    }

    /// Shortens or drops a request that is performed only `now`. The process may have stalled since the decision.
    pub fn revalidate(&self, now: Nanos, mut request: KernelRequest) -> Option<KernelRequest> {
        match (&mut request, self.goal) {
            (KernelRequest::SetAddress { seconds, .. }, Goal::Hold(until)) => {
                *seconds = lifetime::longest(now, until).min(*seconds);
                if *seconds == 0 {
                    return None;
                }
                debug_assert!(
                    lifetime::ends_in_time(now, *seconds, until),
                    "a delayed address expires before the lease does"
                );
                Some(request)
            }
            (KernelRequest::Announce { .. }, Goal::Hold(until)) if now < until => Some(request),
            // Without a valid lease, these would take traffic from the next holder.
            (KernelRequest::SetAddress { .. } | KernelRequest::Announce { .. }, _) => None,
            _ => Some(request),
        }
    }

    /// Takes a report of the kernel. A state must not be older than a request that was performed before this call.
    pub fn on_event(&mut self, now: Nanos, event: KernelEvent) {
        match event {
            KernelEvent::State(network) => {
                self.placement = Some(Placement::new(&self.group, &network));
                self.network = network;
                self.is_reading = false;
                self.compare_at = 0;
                self.is_complete =
                    self.has_addresses() && self.group.routes.iter().all(|route| self.has_route(route));
            }
            KernelEvent::Failed(request, why) => self.on_failed(now, &request, &why),
            KernelEvent::Answered(_) => {}
            KernelEvent::Claimed(ip, mac) => {
                let is_in_group = self.group.addresses.iter().any(|address| address.prefix.ip == ip);
                if self.is_holding() && is_in_group {
                    // The first MAC address stays, or the report would alternate between two other hosts.
                    let conflict = self.conflicts.entry(ip).or_insert(Conflict { mac, forget_at: 0 });
                    conflict.forget_at = now + CONFLICT_TIMEOUT;
                } else if is_in_group && self.probe_at.is_some() {
                    let (_, owner) = self.occupied.get_or_insert((ip, Conflict { mac, forget_at: 0 }));
                    owner.forget_at = now + OCCUPIED_TIMEOUT;
                }
            }
        }
    }

    fn on_failed(&mut self, now: Nanos, request: &KernelRequest, why: &str) {
        let what = match request {
            KernelRequest::Read => {
                self.is_reading = true;
                self.compare_at = now + RETRY_INTERVAL;
                self.placement.get_or_insert_with(|| Err(Obstacle::Unreadable(why.to_owned())));
                "read the network configuration".to_owned()
            }
            KernelRequest::SetAddress { address, .. } => format!("add {}", address.prefix),
            KernelRequest::RemoveAddress { prefix, .. } => format!("remove {prefix}"),
            KernelRequest::AddRoute { route, .. } => format!("add the route to {}", route.key.to),
            KernelRequest::RemoveRoute(key) => format!("remove the route to {}", key.to),
            KernelRequest::Solicit { .. } => return,
            // Neighbours find the address without an announcement too, only later.
            KernelRequest::Announce { ip, .. } | KernelRequest::Probe { ip, .. } => {
                if !self.has_warned {
                    self.has_warned = true;
                    self.warning = Some(format!("Cannot announce {ip} to the neighbours: {why}"));
                }
                return;
            }
        };
        self.error.get_or_insert_with(|| Refusal { since: now, reason: format!("it cannot {what}: {why}") });
    }

    /// Appends the requests that are due.
    pub fn poll(&mut self, now: Nanos, out: &mut Vec<KernelRequest>) {
        self.conflicts.retain(|_, conflict| now < conflict.forget_at);
        if now >= self.compare_at {
            self.compare_at = Nanos::MAX;
            self.compare(now, out);
        }
        if let Some(at) = self.probe_at.as_mut().filter(|at| now >= **at) {
            // Only a question that was asked in time can be unanswered.
            self.occupied.take_if(|(_, owner)| *at >= owner.forget_at);
            *at = now + PROBE_INTERVAL;
            out.extend(self.placed().map(|(link, ip)| KernelRequest::Probe { link, ip }));
        }
        let Some(until) = self.active_lease() else { return };
        if now >= self.renew_at {
            self.renew_at = lifetime::next_renewal(now, until);
            let seconds = lifetime::longest(now, until);
            let extends_lifetime = seconds > 0 && now + Nanos::from(seconds) * SECOND > self.expires;
            if extends_lifetime {
                self.set_addresses(now, seconds, out);
            }
        }
        if now >= self.announce_at && self.is_complete {
            self.announce(now, out);
        }
    }

    /// Time at which [`poll`](AddressHolder::poll) has something to do.
    pub fn deadline(&self) -> Nanos {
        let announcement = if self.is_complete { self.announce_at } else { Nanos::MAX };
        let upkeep = self.active_lease().map_or(Nanos::MAX, |_| self.renew_at.min(announcement));
        self.conflicts
            .values()
            .map(|conflict| conflict.forget_at)
            .chain(self.probe_at)
            .fold(upkeep.min(self.compare_at), Nanos::min)
    }

    /// The lease's expiry, if the group is to be held and a current report allows it.
    fn active_lease(&self) -> Option<Nanos> {
        match self.goal {
            Goal::Hold(until) if self.is_eligible() && !self.is_reading => Some(until),
            _ => None,
        }
    }

    fn compare(&mut self, now: Nanos, out: &mut Vec<KernelRequest>) {
        let lacks_something = self.active_lease().is_some() && !self.is_complete;
        let lacks_current_state = self.is_reading || self.placement.is_none();
        let before = out.len();
        match self.goal {
            _ if lacks_current_state => self.read(out),
            Goal::Remove if self.removals().is_empty() => self.mark_removed(),
            Goal::Watch | Goal::Hold(_) if !lacks_something => self.error = None,
            _ if now < self.retry_at => self.compare_at = self.retry_at,
            Goal::Hold(until) => self.restore(now, until, out),
            _ => out.extend(self.removals()),
        }
        // A change counts only when the kernel's state shows it.
        let has_requested_change = out.len() > before && !self.is_reading;
        if has_requested_change {
            self.retry_at = now + RETRY_INTERVAL;
            self.read(out);
        }
    }

    fn read(&mut self, out: &mut Vec<KernelRequest>) {
        self.is_reading = true;
        out.push(KernelRequest::Read);
    }

    /// Adds what is missing, unless the lease must be extended first.
    fn restore(&mut self, now: Nanos, until: Nanos, out: &mut Vec<KernelRequest>) {
        if !self.has_addresses() {
            let seconds = lifetime::longest(now, until);
            if seconds == 0 {
                return;
            }
            self.set_addresses(now, seconds, out);
            self.renew_at = lifetime::next_renewal(now, until);
            self.announce_at = 0;
            self.announced = 0;
        }
        let links = self.placement.iter().flatten().flat_map(|placement| &placement.routes);
        for (route, link) in self.group.routes.iter().zip(links).filter(|(route, _)| !self.has_route(route)) {
            debug_assert!(
                self.network.routes.iter().all(|found| found.key != route.key || found.is_floating),
                "a route that no guard has added is never replaced"
            );
            // It may exist without its source address.
            out.push(KernelRequest::RemoveRoute(route.key));
            out.push(KernelRequest::AddRoute { link: *link, route: route.clone() });
        }
    }

    fn set_addresses(&mut self, now: Nanos, seconds: u32, out: &mut Vec<KernelRequest>) {
        debug_assert!(
            self.active_lease().is_some_and(|until| lifetime::ends_in_time(now, seconds, until)),
            "an address expires before the lease does"
        );
        debug_assert!(
            !self.overlaps_permanent_address(),
            "an address that no guard has added is never replaced"
        );
        self.expires = now + Nanos::from(seconds) * SECOND;
        let all = self.address_links().zip(self.group.addresses.iter().cloned());
        out.extend(all.map(|(link, address)| KernelRequest::SetAddress { link, address, seconds }));
    }

    fn announce(&mut self, now: Nanos, out: &mut Vec<KernelRequest>) {
        // Probes must not delay the first announcements.
        if self.announced > 0 {
            out.extend(self.placed().map(|(link, ip)| KernelRequest::Probe { link, ip }));
        }
        out.extend(self.placed().map(|(link, ip)| KernelRequest::Announce { link, ip }));
        self.announce_at = now + ANNOUNCEMENTS[self.announced];
        self.announced = (self.announced + 1).min(ANNOUNCEMENTS.len() - 1);
    }

    /// Each address with its link.
    pub(super) fn placed(&self) -> impl Iterator<Item = (u32, IpAddr)> {
        self.address_links().zip(self.group.addresses.iter().map(|address| address.prefix.ip))
    }

    fn address_links(&self) -> impl Iterator<Item = u32> {
        self.placement.iter().flatten().flat_map(|placement| &placement.addresses).copied()
    }

    /// Requests that remove all that is there. Without the privilege, it cannot be a guard's of this agent.
    fn removals(&self) -> Vec<KernelRequest> {
        if self.network.missing_capability.is_some() {
            return Vec::new();
        }
        let routes = self.network.routes.iter().filter(|found| found.is_floating);
        let addresses =
            self.group.addresses.iter().rev().flat_map(|address| floating(address, &self.network));
        let routes = routes.map(|found| KernelRequest::RemoveRoute(found.key));
        let addresses =
            addresses.map(|found| KernelRequest::RemoveAddress { link: found.link, prefix: found.prefix });
        routes.chain(addresses).collect()
    }

    /// Whether an address of the group is permanent on the interface on which it would be set.
    fn overlaps_permanent_address(&self) -> bool {
        self.address_links().zip(&self.group.addresses).any(|(link, address)| {
            let is_same = |found: &KernelAddress| found.link == link && found.prefix.ip == address.prefix.ip;
            self.network.addresses.iter().any(|found| is_same(found) && !found.is_floating)
        })
    }

    fn has_addresses(&self) -> bool {
        self.group.addresses.iter().all(|address| floating(address, &self.network).next().is_some())
    }

    fn has_route(&self, route: &Route) -> bool {
        self.network
            .routes
            .iter()
            .any(|found| found.is_floating && found.key == route.key && found.src == route.src)
    }
}

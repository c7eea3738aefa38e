//! Decides whether the leader's addresses answer this standby, on their own interfaces (leases.md 7).
//!
//! The result only informs `status`, because the dead port may be this host's. Invariant: an address that has never answered is
//! not reported, since some networks carry no ARP between their hosts.

use super::SECOND;
use super::state::GuardState;
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_config::guard::Nanos;
use villein_model::floating::{KernelEvent, KernelRequest};

/// Time between two probes, and the time that each has for its answer.
const INTERVAL: Nanos = 2 * SECOND;
/// Consecutive probes that must fail. Probes are counted instead of seconds, so a stall of this host reports nothing.
const FAILURES: u32 = 3;

#[derive(Clone, Debug, Default)]
pub(super) struct Reachability {
    /// Time of the next probe, while another host leads.
    probe_at: Option<Nanos>,
    /// Each address that has ever answered, with the number of probes since its last answer.
    probes: BTreeMap<IpAddr, u32>,
}

impl Reachability {
    /// The leader has changed. The failures of its predecessor do not count against it.
    pub(super) fn restart(&mut self, has_leader: bool) {
        self.probe_at = has_leader.then_some(0);
        self.forget_failures();
    }

    pub(super) fn on_event(&mut self, event: &KernelEvent) {
        match event {
            KernelEvent::Answered(ip) => _ = self.probes.insert(*ip, 0),
            // A probe that was not sent says nothing about the leader.
            KernelEvent::Failed(KernelRequest::Solicit { ip, .. }, _) => {
                if let Some(probes) = self.probes.get_mut(ip) {
                    *probes = probes.saturating_sub(1);
                }
            }
            _ => {}
        }
    }

    /// The addresses that no longer answer. The newest probe has not failed yet.
    pub(super) fn unreachable(&self) -> Vec<IpAddr> {
        self.probes.iter().filter(|(_, probes)| **probes > FAILURES).map(|(ip, _)| *ip).collect()
    }

    fn forget_failures(&mut self) {
        for probes in self.probes.values_mut() {
            *probes = 0;
        }
    }
}

impl GuardState {
    pub(super) fn poll_reachability(&mut self, now: Nanos) {
        // A link that is down is a problem of its own.
        if self.phase.is_active() || !self.addresses.is_eligible() {
            self.reachability.forget_failures();
        }
        if now < self.reachability_deadline() {
            return;
        }

        self.reachability.probe_at = Some(now + INTERVAL);
        for probes in self.reachability.probes.values_mut() {
            *probes = probes.saturating_add(1);
        }
        self.requests.extend(self.addresses.placed().map(|(link, ip)| KernelRequest::Solicit { link, ip }));
    }

    /// Time of the next probe.
    pub(super) fn reachability_deadline(&self) -> Nanos {
        match self.reachability.probe_at {
            Some(at) if self.phase.is_waiting() && self.addresses.is_eligible() => at,
            _ => Nanos::MAX,
        }
    }
}

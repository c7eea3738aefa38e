//! The floating addresses of the duty: each host's kernel, and the ARP between them.

use super::{Event, SiteWorld};
use crate::agents::planted::Fault;
use crate::leases::kernel::{EXPIRY_DELAY, Kernel};
use crate::network::{HostId, Transport};
use villein_core::time::{Duration, Instant};
use villein_guard::GuardInput;
use villein_model::floating::{KernelEvent, KernelRequest};

/// The duty on one host, beside its guard.
#[derive(Default)]
pub(in crate::agents) struct Work {
    pub(in crate::agents) kernel: Kernel,
    /// Times that it was started.
    pub(in crate::agents) starts: u32,
    /// Whether `standby` has run since the last start or boot.
    pub(in crate::agents) is_demoted: bool,
    /// Time that its command takes to exit after SIGTERM.
    pub(in crate::agents) stop_time: Duration,
    /// Until then its guard and its command stand still.
    pub(in crate::agents) frozen_until: Instant,
    /// When it has last announced its addresses.
    pub(in crate::agents) announced: Instant,
}

impl Work {
    pub(super) fn power_off(&mut self) {
        (self.kernel, self.is_demoted, self.frozen_until) = Default::default();
    }
}

impl SiteWorld<'_> {
    pub(super) fn perform_in_kernel(&mut self, id: HostId, request: KernelRequest) {
        if self.has(Fault::StickyAddress)
            && matches!(
                request,
                KernelRequest::RemoveAddress { .. }
                    | KernelRequest::Probe { .. }
                    | KernelRequest::Solicit { .. }
            )
        {
            return;
        }
        let (now, mut lifetime) = (self.now, Duration::ZERO);
        match request {
            KernelRequest::SetAddress { seconds, .. } => {
                let seconds = if self.has(Fault::StickyAddress) { 60 } else { seconds };
                lifetime = Duration::from_secs(seconds.into()) + self.rng.duration_below(EXPIRY_DELAY);
                self.plan(lifetime, Event::AddressExpires(id));
            }
            KernelRequest::Announce { .. } => self.hosts[id.index()].work.announced = now,
            KernelRequest::Probe { ip, .. } | KernelRequest::Solicit { ip, .. } => {
                // A firewall that drops one protocol lets ARP pass.
                let reaches = |from, to| {
                    [Transport::Udp, Transport::Tcp].iter().any(|by| self.network.is_open(now, from, to, *by))
                };
                let mut others = self
                    .hosts
                    .iter()
                    .filter(|host| host.id != id && reaches(id, host.id) && reaches(host.id, id));
                if let Some(owner) = others.find(|host| host.work.kernel.floating(now) > 0) {
                    let claim = KernelEvent::Claimed(ip, [owner.id.0 as u8; 6]);
                    self.send_to_duty(id, Duration::ZERO, GuardInput::Kernel(claim));
                    self.send_to_duty(id, Duration::ZERO, GuardInput::Kernel(KernelEvent::Answered(ip)));
                }
            }
            _ => {}
        }
        if let Some(event) = self.hosts[id.index()].work.kernel.perform(request, now + lifetime) {
            self.send_to_duty(id, Duration::ZERO, GuardInput::Kernel(event));
        }
    }

    pub(super) fn expire_addresses(&mut self, id: HostId) {
        if self.hosts[id.index()].work.kernel.expire(self.now) {
            self.notify_of_kernel(id);
        }
    }

    pub(in crate::agents) fn set_carrier(&mut self, id: HostId, has_carrier: bool) {
        self.hosts[id.index()].work.kernel.is_unplugged = !has_carrier;
        self.notify_of_kernel(id);
    }

    fn notify_of_kernel(&mut self, id: HostId) {
        self.send_to_duty(id, Duration::ZERO, GuardInput::Kernel(self.hosts[id.index()].work.kernel.state()));
    }
}

//! Floating addresses in a world with leases: connects guards and kernels, disturbs the kernels, and applies the rules.
//!
//! The rule *an address is never on two hosts* looks at the kernels alone, and excuses no stall of a process. Only a kernel that
//! stands still too, as in a paused virtual machine, is outside the assumptions of `leases.md 5`. Those overlaps are counted.

use super::faults::Fault;
use super::kernel::EXPIRY_DELAY;
use super::planted::PlantedBug;
use super::rules::Verdict;
use super::scheduled::Scheduled;
use super::world::World;
use villein_core::time::{Duration, Instant};
use villein_guard::Input;
use villein_model::floating::{KernelEvent, KernelRequest};

impl World {
    /// Performs a guard's request.
    pub(super) fn ask_kernel(
        &mut self,
        host: usize,
        request: KernelRequest,
    ) -> Result<Option<KernelEvent>, String> {
        let mut gone = Instant::NEVER;
        if let KernelRequest::SetAddress { seconds, .. } = request {
            let seconds = u64::from(seconds) + u64::from(self.bug == Some(PlantedBug::LongLifetime));
            let delay =
                [Duration::ZERO, EXPIRY_DELAY, self.rng.duration_below(EXPIRY_DELAY)][self.rng.below(3)];
            let drift = self.hosts[host].drift;
            gone = drift.world(drift.local(self.now) + Duration::from_secs(seconds) + delay);
            self.agenda.plan(gone, Scheduled::Kernel(host));
            self.check_address(host)?;
        }
        let kernel = &mut self.hosts[host].site.kernel;
        let had_permanent = kernel.has_permanent();
        let event = kernel.perform(request, gone);
        if had_permanent {
            self.oracle.check("a permanent address stays", kernel.has_permanent(), || {
                format!("host{host} has lost its own")
            })?;
        }
        Ok(event)
    }

    /// Judges a host that adds or renews an address.
    fn check_address(&mut self, host: usize) -> Verdict {
        let others = || self.hosts.iter().enumerate().filter(|(other, _)| *other != host);
        let owner =
            others().find(|(_, there)| there.site.kernel.floating(self.now) > 0).map(|(other, _)| other);
        let is_new = self.hosts[host].site.kernel.floating(self.now) == 0;
        if is_new && others().any(|(_, there)| there.is_paused && there.site.had_address) {
            self.oracle.count("(overlaps if a paused host's kernel had stood still too)");
        }
        self.oracle.check("an address is never on two hosts", owner.is_none(), || {
            format!("host{host} sets it while host {owner:?} has it")
        })
    }

    /// Lets addresses expire, applies the faults that last now, and notifies the guard of a change.
    pub(super) fn update_kernel(&mut self, host: usize) {
        let [is_unplugged, is_permanent] =
            [Fault::LinkDown, Fault::Permanent].map(|fault| self.faults.strikes(fault, host, self.now));
        let kernel = &mut self.hosts[host].site.kernel;
        let has_changed = (kernel.is_unplugged, kernel.has_permanent()) != (is_unplugged, is_permanent);
        kernel.is_unplugged = is_unplugged;
        if kernel.has_permanent() != is_permanent {
            kernel.set_permanent(is_permanent);
        }
        if kernel.expire(self.now) || has_changed {
            self.notify_of_kernel(host);
        }
    }

    pub(super) fn notify_of_kernel(&mut self, host: usize) {
        if !self.duty.spec.group.is_empty() && self.bug != Some(PlantedBug::NoNotifications) {
            self.hosts[host].site.has_notification = true;
            self.send_to_guard(host, Input::Time);
        }
    }

    /// Judges a guard that has handled all of its inputs. Commands may need their addresses while they stop.
    pub(super) fn check_link(&mut self, host: usize) -> Verdict {
        let site = &mut self.hosts[host].site;
        site.had_address = site.kernel.floating(self.now) > 0;
        if !self.duty.spec.has_no_command || !site.kernel.is_unplugged || !site.is_cleared {
            return Ok(());
        }
        let held = site.kernel.held(self.now);
        self.oracle.check("a host without a link holds nothing", held == 0, || {
            format!("host{host} has {held} items")
        })
    }

    /// Judges the world after the faults have ended.
    pub(super) fn check_group(&mut self) -> Verdict {
        let group = &self.duty.spec.group;
        let (size, held) = (
            group.addresses.len() + group.routes.len(),
            self.hosts.iter().map(|host| host.site.kernel.held(self.now)),
        );
        let held: Vec<usize> = held.filter(|count| *count > 0).collect();
        if size == 0 {
            return Ok(());
        }
        self.oracle.check("one host has all addresses and routes", held == [size], || {
            format!("hosts have {held:?} of {size}")
        })
    }
}

//! The duty that all hosts of a world offer, and what runs of it on each host.
//!
//! The rule *never two at work* looks at the work alone, whatever guards and agents believe. It excuses only what the
//! manual names as beyond any program.

use super::kernel::{self, Kernel};
use villein_config::guard::protocol::{CheckMethod, DutySpec, GuardSettings};
use villein_config::guard::{GuardSpec, Wishes};
use villein_core::rng::Rng;
use villein_core::time::{Duration, Instant};
use villein_model::floating::AddressGroup;
use villein_rpc::response::Held;

/// A duty as configured, with the behaviour of its commands.
pub(super) struct Duty {
    pub(super) guard: GuardSpec,
    pub(super) spec: DutySpec,
    pub(super) wishes: Wishes,
    pub(super) ends_in: Duration,
    /// Time that a host has to end everything when it is cut off.
    pub(super) ending: Duration,
    /// Longest time that a good `stop` takes.
    pub(super) stop: Duration,
    /// The host whose check never fails for good.
    pub(super) spared: usize,
}

/// The duty on a host.
#[derive(Debug, Default)]
pub(super) struct Site {
    /// Whether a process of `run` is there. It outlives its guard.
    pub(super) has_process: bool,
    /// Whether something runs that only `stop` ends.
    pub(super) has_service: bool,
    /// The guard's file in the run folder.
    pub(super) note: Option<Held>,
    /// Whether the guard was killed or `stop` was in trouble, so that the end needs an extended lease.
    pub(super) needs_voters: bool,
    /// End of the time in which a thawed host ends its work.
    pub(super) thawed_until: Instant,
    pub(super) kernel: Kernel,
    /// Whether the kernel has changed since the guard has read it.
    pub(super) has_notification: bool,
    /// Whether the host had a floating address when its guard last ran.
    pub(super) had_address: bool,
    /// Whether the guard knows that it is the only one, and so may remove what another has left.
    pub(super) is_cleared: bool,
    /// Whether the last start of the work has failed.
    pub(super) has_failed: bool,
}

impl Duty {
    /// Draws a duty for leases of this time.
    pub(super) fn draw(rng: &mut Rng, time: Duration) -> Duty {
        let (has_no_command, has_addresses) = [(true, true), (false, true), (false, false)][rng.below(3)];
        let (serves, has_stop) =
            [(false, false), (true, true), (false, true)][if has_no_command { 0 } else { rng.below(3) }];
        let group = if has_addresses { kernel::group() } else { AddressGroup::default() };
        let ends_in = (time * [0, 0, 1, 3][rng.below(4)]).max(group.least_ends_in(time));
        let grace = rng.duration_below(time * 3).as_nanos() as u64;
        let (start, stop) = (serves.then(|| "start".into()), has_stop.then(|| "stop".into()));
        let guard = GuardSpec { duty: 1, waits: true, at_most: 1, start, stop, ..GuardSpec::default() };
        let settings =
            GuardSettings { grace, ends_in: ends_in.as_nanos() as u64, ..GuardSettings::default() };
        let (wishes, spec) =
            (guard.wishes(), DutySpec { work: 1, has_no_command, has_no_quorum: false, group, settings });
        let ending = time * 3 / 10 + ends_in;
        // After `run`, half of the time is left. The guard's clock may be fast.
        let stop = ending * 9 / if serves { 10 } else { 20 };
        Duty { guard, spec, wishes, ends_in, ending, stop, spared: 0 }
    }

    /// Gives most duties a check, of which most have `may_fail`.
    pub(super) fn with_check(mut self, rng: &mut Rng, time: Duration, hosts: usize) -> Duty {
        let (has_check, may_fail) = [(false, false), (true, false), (true, true), (true, true)][rng.below(4)];
        let settings = &mut self.spec.settings;
        settings.check = has_check.then(|| CheckMethod::Command("check".into()));
        settings.may_fail = may_fail;
        settings.every = time.as_nanos() as u64 / 2;
        settings.timeout = time.as_nanos() as u64 * 10;
        self.spared = rng.below(hosts);
        self
    }
}

impl Site {
    pub(super) fn works(&self) -> bool {
        self.has_process || self.has_service
    }
}

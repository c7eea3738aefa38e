//! The lifetime of floating addresses, and when it is renewed (`leases.md 5`).
//!
//! Only the kernel can remove an address from a frozen host. Invariant: with every lifetime chosen here, it does so before
//! the lease expires.

use crate::{MILLISECOND, SECOND};
use villein_config::guard::Nanos;
use villein_model::limits::{ADDRESS_EXPIRY_DELAY, ADDRESS_LIFETIME_MAX};

/// Lifetimes are whole seconds, so the last renewal under a grant is aimed this far before the moment at which one second
/// less would fit. Timers are never early, but often late.
const AIM: Nanos = 30 * MILLISECOND;

/// The longest lifetime in seconds that ends in time for a lease that expires at `until`. It is 0 if none does.
pub(super) fn longest(now: Nanos, until: Nanos) -> u32 {
    (room(now, until) / SECOND).min(ADDRESS_LIFETIME_MAX.into()) as u32
}

/// Whether the kernel removes an address with this lifetime by `until`, even if its timer is as late as it can be.
pub(super) fn ends_in_time(now: Nanos, seconds: u32, until: Nanos) -> bool {
    now + Nanos::from(seconds) * SECOND + ADDRESS_EXPIRY_DELAY.as_nanos() as Nanos <= until
}

/// The next time at which a renewal gains something, unless the lease is extended.
pub(super) fn next_renewal(now: Nanos, until: Nanos) -> Nanos {
    let lifetime = Nanos::from(longest(now, until)) * SECOND;
    match room(now, until) - lifetime {
        unused if lifetime > 0 && unused > 2 * AIM => now + (unused - AIM).min(lifetime * 3 / 10),
        _ => Nanos::MAX,
    }
}

/// An expiry for which [`longest`] gives `seconds`, if it is called right after `now`.
pub(super) fn expiry_for(now: Nanos, seconds: u32) -> Nanos {
    now + Nanos::from(seconds) * SECOND + ADDRESS_EXPIRY_DELAY.as_nanos() as Nanos + AIM
}

fn room(now: Nanos, until: Nanos) -> Nanos {
    until.saturating_sub(now + ADDRESS_EXPIRY_DELAY.as_nanos() as Nanos)
}

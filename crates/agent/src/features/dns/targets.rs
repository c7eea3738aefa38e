//! The addresses of the external names that instances announce, which follow their CNAME and SRV records in an answer.
//!
//! A forwarder such as dnsmasq does not follow a CNAME, and caches a bare one as proof that its target has no address. HAProxy
//! may have no other resolver than this agent. So the system's resolver is asked for the target when a query needs it, and that query
//! waits for a moment.
//!
//! Invariant: only the target of a record that this agent has just answered with is looked up, so it is no recursor.

use super::name;
use crate::io::Outbox;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use villein_core::time::{Duration, Instant};
use villein_model::io::{Lookup, ResolveId};

/// Time for which a query waits for the addresses of an external name. Forwarders give up after a few seconds.
const DNS_TARGET_WAIT: Duration = Duration::from_secs(2);

/// Age at which the addresses of an external name are looked up again, and at which a query waits for that. Managed databases fail over by
/// changing a record that has a TTL of 5 s.
const DNS_TARGET_FRESH: Duration = Duration::from_secs(2);
const DNS_TARGET_USABLE: Duration = Duration::from_secs(5);

/// External names whose addresses are cached.
const DNS_TARGETS: usize = 1024;

/// Lookups of external names at a time. Joins need the other half of the driver's threads.
const DNS_TARGET_LOOKUPS: usize = 16;

/// External names in one answer. Two rounds of lookups end before the results of the first are too old.
pub(super) const DNS_ANSWER_TARGETS: usize = 2 * DNS_TARGET_LOOKUPS;

/// The first ID of these lookups. Joins count theirs from 0.
const FIRST_LOOKUP: u64 = 1 << 63;

#[derive(Debug, Default)]
pub(super) struct Targets {
    /// By their [names](name), without the root.
    by_name: BTreeMap<Vec<u8>, Target>,
    /// The names that the last answer has needed.
    needed: BTreeSet<Vec<u8>>,
    lookups: BTreeMap<ResolveId, OpenLookup>,
    lookup_count: u64,
}

#[derive(Debug)]
struct Target {
    /// The last addresses that were found. They outlast a failed lookup, because the service probably does too.
    addresses: Vec<IpAddr>,
    /// When the last lookup has ended.
    checked_at: Instant,
}

#[derive(Debug)]
struct OpenLookup {
    name: Vec<u8>,
    /// Until then queries wait for it; `None` once that time is over.
    awaited_until: Option<Instant>,
}

/// Whether this is the ID of a lookup that DNS has begun.
pub(crate) fn is_target_lookup(id: ResolveId) -> bool {
    id.0 >= FIRST_LOOKUP
}

impl Targets {
    /// The known addresses of a name, for an answer. [`Targets::must_wait`] then says whether that answer is good enough.
    pub(super) fn addresses(&mut self, name: &[u8]) -> &[IpAddr] {
        self.needed.insert(name.to_vec());
        self.by_name.get(name).map_or(&[], |target| &target.addresses)
    }

    /// Begins lookups where the last answer had old addresses or none. Returns whether its query should wait for them.
    #[inline]
    pub(super) fn must_wait(&mut self, now: Instant, out: &mut Outbox) -> bool {
        let mut must_wait = false;
        while let Some(name) = self.needed.pop_first() {
            must_wait |= self.renew(&name, now, out);
        }
        must_wait
    }

    /// The same for one name.
    fn renew(&mut self, name: &[u8], now: Instant, out: &mut Outbox) -> bool {
        let age = self.by_name.get(name).map(|target| now.since(target.checked_at));
        if age.is_some_and(|age| age < DNS_TARGET_FRESH) {
            return false;
        }

        let is_open = self.lookups.values().any(|lookup| lookup.name == name);
        if !is_open && self.lookups.len() < DNS_TARGET_LOOKUPS {
            self.begin_lookup(name.to_vec(), now, out);
        }

        // A name that is in steady use is renewed in the background, so that only the first query after a pause waits.
        let is_usable = age.is_some_and(|age| age < DNS_TARGET_USABLE);
        !is_usable
            && self.lookups.values().any(|lookup| lookup.name == name && lookup.awaited_until.is_some())
    }

    fn begin_lookup(&mut self, name: Vec<u8>, now: Instant, out: &mut Outbox) {
        let id = ResolveId(FIRST_LOOKUP + self.lookup_count);
        self.lookup_count += 1;

        // Without the final dot, a search domain could lead the lookup back to this agent.
        let labels: Vec<&[u8]> = name::labels(&name).chain([&b""[..]]).collect();
        out.resolve(id, String::from_utf8_lossy(&labels.join(&b'.')).into_owned(), 0, Lookup::Host);
        self.lookups.insert(id, OpenLookup { name, awaited_until: Some(now + DNS_TARGET_WAIT) });
    }

    /// `found` is `None` if the lookup has failed.
    pub(super) fn on_resolved(&mut self, id: ResolveId, found: Option<&[SocketAddr]>, now: Instant) {
        let Some(OpenLookup { name, .. }) = self.lookups.remove(&id) else { return };
        let known = self.by_name.remove(&name).map(|target| target.addresses);
        let addresses = match found {
            Some(found) => found.iter().map(|addr| addr.ip().to_canonical()).collect(),
            None => known.unwrap_or_default(),
        };

        if self.by_name.len() >= DNS_TARGETS {
            let oldest = self.by_name.iter().min_by_key(|(_, target)| target.checked_at);
            let oldest = oldest.expect("the map is full").0.clone();
            self.by_name.remove(&oldest);
        }
        self.by_name.insert(name, Target { addresses, checked_at: now });
    }

    /// Ends the wait for slow lookups. Returns whether there was one.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let waits = self.lookups.values_mut().map(|lookup| &mut lookup.awaited_until);
        waits.filter_map(|until| until.take_if(|until| *until <= now)).count() > 0
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.lookups.values().filter_map(|lookup| lookup.awaited_until).min()
    }
}

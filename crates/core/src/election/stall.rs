//! Decides when a host that has stalled is up to date again (elections.md 3.1).
//!
//! Invariant: only answers to an advert from after the stall end a wait early. Silence and queued adverts never do.

use std::collections::BTreeMap;

use super::advert::AdvertId;
use super::peer::Peer;
use crate::text::Text;
use crate::time::{Duration, Instant};

/// A time in which this host did not run, and so heard nobody.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    pub(super) ended: Instant,
    /// Silence means nothing until this time, because adverts may still be in the socket.
    pub(super) awake_at: Instant,
    /// The first advert after the stall.
    pub(super) advert: AdvertId,
    /// Whether this host was a leader or a standby before. An idle host may have had no link.
    pub(super) had_link: bool,
}

impl Stall {
    /// Whether the stall, rather than a new link, is why this host hears nobody now.
    pub(super) fn explains_silence(self, now: Instant, lease_time: Duration) -> bool {
        self.had_link && now < self.ended + lease_time
    }

    /// Whether all other hosts have said since the stall that nobody leads. A host that knows no other has learned nothing.
    pub(super) fn is_vacancy_confirmed(self, now: Instant, peers: &BTreeMap<Text, Peer>) -> bool {
        !peers.is_empty() && peers.values().all(|peer| peer.confirms_vacancy(now, self.advert))
    }
}

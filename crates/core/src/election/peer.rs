//! What a host knows of another host of its duty.
//!
//! Invariant: a term is believed until its leader releases it or is silent. An agent that has just started is idle, although its
//! guard may still lead, so that role ends nothing.

use super::advert::{Advert, AdvertId, Bid, Leadership, Role};
use crate::time::{Duration, Instant};

#[derive(Clone, Debug)]
pub(super) struct Peer {
    /// Whether the driver has named it. Others are forgotten when they fall silent.
    pub(super) is_expected: bool,
    /// Its newest advert, and when that arrived.
    last: Option<(Advert, Instant)>,
    silent_at: Instant,
    term: Option<Term>,
    released: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Term {
    leadership: Leadership,
    /// The first age that was heard, and when. Later ones are ignored, so jitter cannot reverse a comparison.
    first: (Duration, Instant),
    expires: Instant,
}

impl Peer {
    /// A host that has until `silent_at` for its first advert.
    pub(super) fn new(silent_at: Instant) -> Peer {
        Peer { is_expected: false, last: None, silent_at, term: None, released: None }
    }

    pub(super) fn receive(&mut self, now: Instant, advert: Advert) {
        // A guard sends a release that its agent has prepared long ago, so that counts whatever its place.
        if self.term.take_if(|known| advert.released == Some(known.leadership.term)).is_some() {
            self.released = advert.released;
        }
        if self.last_id().is_some_and(|last| last.covers(advert.id)) {
            return;
        }
        (self.last, self.silent_at) = (Some((advert, now)), now + advert.lease_time);
        match advert.role {
            Role::Leader(leadership) if self.released != Some(leadership.term) => {
                let known = self.term.filter(|known| known.leadership.term == leadership.term);
                let first = known.map_or((leadership.age, now), |known| known.first);
                self.term =
                    Some(Term { leadership, first, expires: self.silent_at + leadership.bid.ends_in });
            }
            Role::Standby(_) => self.term = None,
            Role::Leader(_) | Role::Idle | Role::Leaving => {}
        }
    }

    pub(super) fn last_id(&self) -> Option<AdvertId> {
        self.last.map(|(advert, _)| advert.id)
    }

    /// The last term under which nothing runs there any more.
    pub(super) fn released(&self) -> Option<u64> {
        self.last.and_then(|(advert, _)| advert.released).or(self.released)
    }

    pub(super) fn is_silent(&self, now: Instant) -> bool {
        now >= self.silent_at
    }

    /// Whether its adverts are arriving, which shows that this host has a link.
    pub(super) fn is_heard(&self, now: Instant) -> bool {
        self.last.is_some_and(|(advert, at)| now < at + advert.lease_time / 2)
    }

    pub(super) fn leadership(&self, now: Instant) -> Option<Leadership> {
        let Term { leadership, first: (age, at), .. } = self.term.filter(|term| now < term.expires)?;
        Some(Leadership { age: age.saturating_add(now.since(at)), ..leadership })
    }

    /// Its term, if it leads and has not given way.
    pub(super) fn rival(&self, now: Instant) -> Option<Leadership> {
        self.leadership(now).filter(|leader| !leader.is_stopping)
    }

    /// `None` if it is silent.
    pub(super) fn role(&self, now: Instant) -> Option<Role> {
        let advertised = self.last.filter(|_| !self.is_silent(now)).map(|(advert, _)| match advert.role {
            Role::Leader(_) => Role::Idle,
            role => role,
        });
        self.leadership(now).map(Role::Leader).or(advertised)
    }

    /// Its bid, if it is a standby.
    pub(super) fn bid(&self, now: Instant) -> Option<Bid> {
        if let Role::Standby(bid) = self.role(now)? { Some(bid) } else { None }
    }

    /// Whether it has seen this claim and hears no leader, or cannot make one of its own.
    pub(super) fn consents(&self, now: Instant, claim: AdvertId) -> bool {
        let is_leaving = self.last.is_some_and(|(advert, _)| advert.role == Role::Leaving);
        self.is_silent(now) || is_leaving || self.hears_no_leader_after(claim)
    }

    /// Whether it has answered this advert as a standby that hears no leader. The guard of an idle host may still lead.
    pub(super) fn confirms_vacancy(&self, now: Instant, advert: AdvertId) -> bool {
        self.is_heard(now) && self.bid(now).is_some() && self.hears_no_leader_after(advert)
    }

    fn hears_no_leader_after(&self, sent: AdvertId) -> bool {
        self.last
            .is_some_and(|(advert, _)| !advert.hears_leader && advert.ack.is_some_and(|ack| ack.covers(sent)))
    }

    /// Whether it says that it has won against this term.
    pub(super) fn outranks(&self, term: u64) -> bool {
        self.last.is_some_and(|(advert, _)| advert.outranks == Some(term))
    }

    /// The times at which its silence changes something.
    pub(super) fn timeouts(&self) -> impl Iterator<Item = Instant> {
        self.term.map(|term| term.expires).into_iter().chain([self.silent_at])
    }
}

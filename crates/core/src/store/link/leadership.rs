//! Whether the store works, as its leader has last said. That rides on the announcements of its list, so it costs no datagram
//! while nothing changes (store.md 12).

use super::{ANNOUNCEMENTS_MISSED, Link};
use crate::store::{Leadership, ListVersion, LogId, Observation, ReplicaId};
use crate::text::Text;
use crate::time::{Duration, Instant};

/// Shortest pause between two announcements that a change of the observation causes. Each goes to all members.
const NEWS_PAUSE: Duration = Duration::from_secs(10);

/// Time for which an observation of this host's replica counts. It sends one every 5 s.
const OWN_LIFETIME: Duration = Duration::from_secs(12);

#[derive(Debug, Default)]
pub(super) struct LeadershipNews {
    own: Option<(Box<Observation>, Instant)>,
    heard: Option<Heard>,
    /// What this host has last announced, and when.
    announced: (Leadership, Instant),
}

#[derive(Debug)]
struct Heard {
    leader: (LogId, ReplicaId),
    leadership: Leadership,
    at: Instant,
}

impl LeadershipNews {
    pub(super) fn on_observed(&mut self, observation: Box<Observation>, now: Instant) {
        self.own = Some((observation, now));
    }

    pub(super) fn on_announced(&mut self, leadership: Leadership, now: Instant) {
        self.announced = (leadership, now);
    }
}

impl Link {
    /// What the last known leader has last said. If that is too long ago, there is none.
    pub fn leadership(&self, now: Instant) -> Leadership {
        if self.leads() || self.is_listed_as_leader() {
            return self.own_leadership(now);
        }
        let leader = self.list().map(|list| (list.version.log, list.leader));
        match self.leadership.heard.as_ref().filter(|heard| Some(heard.leader) == leader) {
            Some(Heard { at, .. }) if now.since(*at) >= ANNOUNCEMENTS_MISSED => Leadership::Vacant,
            Some(Heard { leadership: Leadership::Held(observation), at, .. }) => {
                Leadership::Held(observation.later(now.since(*at)).into())
            }
            Some(heard) => heard.leadership.clone(),
            None => Leadership::Unknown,
        }
    }

    pub(super) fn own_leadership(&self, now: Instant) -> Leadership {
        match self.own_observation(now) {
            Some((observation, at)) => Leadership::Held(observation.later(now.since(at)).into()),
            None => Leadership::Vacant,
        }
    }

    fn own_observation(&self, now: Instant) -> Option<(&Observation, Instant)> {
        let (observation, at) = self.leadership.own.as_ref()?;
        (self.leads() && now.since(*at) < OWN_LIFETIME).then_some((observation, *at))
    }

    pub(super) fn is_listed_as_leader(&self) -> bool {
        self.list().is_some_and(|list| Some(list.leader) == self.state.id)
    }

    /// Takes what a host has said with its list. Only the word of the present leader counts.
    pub(super) fn on_leadership(
        &mut self,
        from: &Text,
        version: ListVersion,
        leadership: Leadership,
        now: Instant,
    ) {
        let Some(list) = self.list().filter(|list| list.version == version) else { return };
        if list.seat(list.leader).is_some_and(|seat| seat.name == *from) {
            self.leadership.heard = Some(Heard { leader: (version.log, list.leader), leadership, at: now });
        }
    }

    /// When the members must hear that this leader's last announcement is outdated.
    pub(super) fn news_deadline(&self, now: Instant) -> Option<Instant> {
        let (announced, at) = &self.leadership.announced;
        let is_outdated = self.is_listed_as_leader()
            && match (announced, self.own_observation(now)) {
                (Leadership::Held(old), Some((new, _))) => old.differs_from(new),
                (Leadership::Held(_), None) | (_, Some(_)) => true,
                (_, None) => false,
            };
        is_outdated.then(|| *at + NEWS_PAUSE)
    }
}

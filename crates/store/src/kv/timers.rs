//! The leader's timers of sessions and lock delays. What they decide goes through the log.
//!
//! Invariant: a timer starts when this leader first sees its subject, so no change of leader shortens one.

use std::collections::BTreeMap;

use super::Data;
use crate::state::Command;
use crate::voters::Hosts;
use villein_core::store::kv::SessionId;
use villein_core::time::{Duration, Instant};

/// Time for which a session without a TTL outlasts its host.
const ORPHANED: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Timers {
    sessions: BTreeMap<SessionId, Timer>,
    delays: BTreeMap<u64, Timer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Timer {
    Since(Instant),
    /// Its end is in the log.
    Proposed,
}

impl Timers {
    /// Returns `false` if it is too late.
    pub(super) fn renew(&mut self, id: SessionId, now: Instant) -> bool {
        self.sessions.entry(id).or_insert(Timer::Since(now)).restart(now)
    }

    /// Restarts a timer that runs, without a promise to the client.
    pub(super) fn postpone(&mut self, id: SessionId, now: Instant) {
        if let Some(timer) = self.sessions.get_mut(&id) {
            timer.restart(now);
        }
    }

    /// Renewals may have been lost while this process did not run.
    pub(super) fn renew_all(&mut self) {
        self.sessions.retain(|_, timer| *timer == Timer::Proposed);
    }

    /// The caller must append the commands to the log.
    pub(super) fn ended_sessions(&mut self, data: &Data, hosts: &Hosts, now: Instant) -> Vec<Command> {
        self.sessions.retain(|id, _| data.sessions.contains_key(id));
        let mut ended = Vec::new();
        for session in data.sessions.values() {
            let timer = self.sessions.entry(session.id).or_insert(Timer::Since(now));
            // A new leader knows no hosts until its agent has sent them.
            let host_is_alive = || hosts.get(&session.node).map_or(hosts.is_empty(), |host| host.is_alive);
            if session.ttl.is_none() && host_is_alive() {
                timer.restart(now);
            }
            // Consul doubles a TTL, and Patroni relies on that.
            let lifetime = session.ttl.map_or(ORPHANED, |ttl| with_drift(ttl.saturating_mul(2)));
            if timer.fires(lifetime, now) {
                ended.push(Command::EndSession(session.id));
            }
        }
        ended
    }

    /// The same for lock delays.
    pub(super) fn ended_delays(&mut self, data: &Data, now: Instant) -> Vec<Command> {
        self.delays.retain(|index, _| data.delays.contains_key(index));
        let mut ended = Vec::new();
        for (&began, &length) in &data.delays {
            if self.delays.entry(began).or_insert(Timer::Since(now)).fires(with_drift(length), now) {
                ended.push(Command::EndDelay(began));
            }
        }
        ended
    }
}

impl Timer {
    /// Returns `false` if the timer has fired. Its end may be committed by now, so no renewal can be promised.
    fn restart(&mut self, now: Instant) -> bool {
        let Timer::Since(since) = self else { return false };
        *since = now;
        true
    }

    /// Returns `true` once, when this time has passed.
    fn fires(&mut self, time: Duration, now: Instant) -> bool {
        let fires = matches!(*self, Timer::Since(since) if now.since(since) >= time);
        if fires {
            *self = Timer::Proposed;
        }
        fires
    }
}

/// The leader's clock may be 10 % fast.
fn with_drift(time: Duration) -> Duration {
    time.saturating_add(time / 10)
}

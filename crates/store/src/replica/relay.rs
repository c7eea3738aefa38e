//! Carries the questions of an agent that reaches a follower, but not the leader (store.md 7).
//!
//! An agent that gets no answer from the leader asks all replicas who leads. Followers forward that, and the leader answers through
//! them if the agent goes on searching. The agent then takes that follower for the leader, so it needs no new kind of message.
//!
//! Invariant: only the route changes. The leader serves a forwarded question like any other, so it is as consistent.

use std::collections::BTreeMap;

use villein_core::store::ReplicaId;
use villein_core::store::kv::Asks;
use villein_core::time::{Duration, Instant};

/// Time for which an agent must search. One that reaches the leader finds it in a round trip.
const SEARCH: Duration = Duration::from_millis(300);

/// Longest pause between two questions of an agent that waits for an answer, or between two messages of one that searches.
const REPEAT: Duration = Duration::from_millis(1500);

/// Time for which an agent is remembered. It keeps its replica for 5 s after an answer.
const REMEMBERED: Duration = Duration::from_secs(10);

/// Agents that are remembered: each host of the largest cluster, with an earlier run. Further ones get no relay.
const AGENTS: usize = 10_000;

/// The agents that this replica has heard of under one leader, by run ID.
#[derive(Debug, Default)]
pub(super) struct Relay {
    term: u64,
    leader: ReplicaId,
    agents: BTreeMap<u64, Agent>,
    sweep_at: Instant,
}

#[derive(Debug, Default)]
struct Agent {
    heard_at: Instant,
    /// The follower that carries its questions and answers.
    via: Option<ReplicaId>,
    /// Its last question that has come directly. It sends those only to a replica whose answer it has got.
    asked_directly_at: Option<Instant>,
    search: Option<Search>,
}

/// An agent's messages that only ask who leads.
#[derive(Clone, Copy, Debug)]
struct Search {
    first: Instant,
    last: Instant,
}

impl Agent {
    /// Returns whether the agent has been searching for a while.
    fn on_search(&mut self, now: Instant) -> bool {
        let ongoing = self.search.filter(|search| now.since(search.last) < REPEAT);
        let first = ongoing.map_or(now, |search| search.first);
        self.search = Some(Search { first, last: now });
        now.since(first) >= SEARCH
    }
}

impl Relay {
    /// Comes before every other call. Under another leader, every agent tries the direct way again.
    pub(super) fn follow(&mut self, term: u64, leader: ReplicaId, now: Instant) {
        if term != self.term || leader != self.leader {
            *self = Relay { term, leader, ..Relay::default() };
        }
        if self.sweep_at <= now {
            self.sweep_at = now + REMEMBERED;
            self.agents.retain(|_, agent| now.since(agent.heard_at) < REMEMBERED);
        }
    }

    /// The follower through which an agent gets its answers.
    pub(super) fn via(&self, run: u64) -> Option<ReplicaId> {
        self.agents.get(&run)?.via
    }

    /// On the leader: an agent has sent a message itself. Returns whether it keeps searching although it reaches this replica.
    pub(super) fn on_direct(&mut self, asks: &Asks, now: Instant) -> bool {
        let Some(agent) = self.agent(asks.run, now) else { return false };
        if asks.asks.is_empty() {
            return agent.on_search(now);
        }
        agent.via = None;
        agent.asked_directly_at = Some(now);
        false
    }

    /// On the leader: a follower has forwarded an agent's message. Returns whether to serve it.
    pub(super) fn on_forwarded(&mut self, follower: ReplicaId, asks: &Asks, now: Instant) -> bool {
        let Some(agent) = self.agent(asks.run, now) else { return false };
        if asks.asks.is_empty() {
            let has_direct_way = agent.asked_directly_at.is_some_and(|at| now.since(at) < REPEAT);
            if !agent.on_search(now) || has_direct_way {
                return false;
            }
        }
        agent.via = Some(follower);
        true
    }

    /// On a follower: the leader has answered an agent through it.
    pub(super) fn on_returned(&mut self, run: u64, own: ReplicaId, now: Instant) {
        if let Some(agent) = self.agent(run, now) {
            agent.via = Some(own);
        }
    }

    fn agent(&mut self, run: u64, now: Instant) -> Option<&mut Agent> {
        if self.agents.len() >= AGENTS && !self.agents.contains_key(&run) {
            return None;
        }
        let agent = self.agents.entry(run).or_default();
        agent.heard_at = now;
        Some(agent)
    }
}

//! Finding the cluster again after a restart: this node tries to reach the nodes of the snapshot in the background
//! (gossip.md 13.14, 15.4).
//!
//! First the nodes are tried one by one in random order, those that were alive before those that had failed. If none
//! answers, a few are tried at a time, for as long as this node is alone. A node that answers is joined like a failed
//! member: without an intent, and with the events that were missed. After a power failure all nodes do this at the same
//! time, and the cluster could come back in parts that know nothing of each other. So a node that has found another one
//! goes on for a while with those that it still [awaits](super::restored_members) and those that have failed, a few at a time.
//! The pauses begin with a second, because other nodes that lost their power are back soon too. They grow up to the
//! reconnect interval while no node answers. The invariant: a node is being tried, or there is a deadline, or the search
//! is over.

use super::entry::{Memory, Phase};
use super::{Due, Serf};
use crate::backoff::Backoff;
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::limits;
use crate::member::Status;
use crate::note::Note;
use crate::rng::Rng;
use crate::snapshot::Restored;
use crate::swim::{Purpose, Swim};
use crate::text::Text;
use crate::time::Duration;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// Pause after the first round, and after a node has answered.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// Time for which a node that has found another one looks for the rest. After that it tries failed members as rarely as
/// any other node.
const SEARCH: Duration = Duration::from_mins(10);

/// Name of a node, and its last known address.
type Place = (Text, SocketAddr);

/// The search for the nodes of the snapshot.
#[derive(Clone, Debug)]
pub(super) struct Rejoining {
    alive: Vec<Place>,
    failed: Vec<Place>,
    /// Nodes in the order in which they are tried, without those that are being tried now.
    waiting: VecDeque<Place>,
    trying: Vec<Place>,
    /// Number of nodes that have not been tried at all.
    untried: usize,
    /// No node has been tried twice.
    is_first_round: bool,
    /// A node has answered.
    is_back: bool,
    /// A node of the snapshot's cluster has sent a state that names every member.
    pub(super) has_complete_state: bool,
    /// Pause until the next nodes are tried.
    backoff: Backoff,
}

impl Rejoining {
    /// All nodes of the snapshot except this node itself, whatever its name was.
    pub(super) fn new(restored: &Restored, name: &Text, addr: SocketAddr) -> Rejoining {
        let others = |places: &[Place]| -> Vec<Place> {
            places.iter().filter(|(known, at)| known != name && *at != addr).cloned().collect()
        };
        Rejoining {
            alive: others(&restored.alive),
            failed: others(&[&restored.failed[..], &restored.away].concat()),
            waiting: VecDeque::new(),
            trying: Vec::new(),
            untried: 0,
            is_first_round: true,
            is_back: false,
            has_complete_state: false,
            backoff: Backoff::unbounded(FIRST_PAUSE),
        }
    }

    /// Whether there is a node to try.
    pub(super) fn is_wanted(&self) -> bool {
        !(self.alive.is_empty() && self.failed.is_empty())
    }

    /// Names of the nodes of the snapshot that are still looked for.
    pub(super) fn names(&self) -> impl Iterator<Item = &Text> {
        let places = self.alive.iter().chain(&self.failed).chain(&self.waiting).chain(&self.trying);
        places.map(|(name, _)| name)
    }

    /// Chooses the nodes that are tried now.
    fn next(&mut self, rng: &mut Rng) -> impl Iterator<Item = &Place> {
        for mut places in [std::mem::take(&mut self.alive), std::mem::take(&mut self.failed)] {
            rng.shuffle(&mut places);
            self.untried += places.len();
            self.waiting.extend(places);
        }
        let count = if self.is_first_round && !self.is_back { 1 } else { limits::REJOINS_AT_ONCE };
        let count = count.min(self.waiting.len());
        self.untried = self.untried.saturating_sub(count);
        let under_way = self.trying.len();
        self.trying.extend(self.waiting.drain(..count));
        self.trying[under_way..].iter()
    }

    /// Removes a node whose attempt has ended, and returns it.
    fn end_one(&mut self, to: SocketAddr) -> Option<Place> {
        let place = self.trying.iter().position(|(_, addr)| *addr == to)?;
        Some(self.trying.remove(place))
    }

    /// Whether this node still looks for any other one.
    pub(super) fn is_alone(&self) -> bool {
        let has_any = !self.waiting.is_empty() || !self.trying.is_empty();
        has_any && !self.is_back
    }

    /// Ends the search, because this node is leaving.
    fn stop(&mut self) {
        for places in [&mut self.alive, &mut self.failed, &mut self.trying] {
            places.clear();
        }
        self.waiting.clear();
        self.untried = 0;
    }
}

impl Serf {
    /// Tries the next nodes of the snapshot, if this node is still alone or has found only some of them.
    pub(super) fn rejoin(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        if !self.leaving.is_here() {
            return self.rejoining.stop();
        }
        if swim.others_live() {
            self.on_company(cx);
        }
        let Serf { rejoining, members, started, .. } = self;
        let is_each_said = rejoining.is_first_round || rejoining.is_back;
        if rejoining.is_back {
            let is_over = cx.now.since(*started) >= SEARCH;
            let is_missing = |(name, _): &Place| {
                let is_away = members.status(name) == Status::Left && members.phase(name) == Phase::Away;
                let may_return = is_away || members.status(name) == Status::Failed;
                members.memory(name) != Memory::Found || (!is_over && may_return)
            };
            for places in [&mut rejoining.alive, &mut rejoining.failed] {
                places.retain(is_missing);
            }
            rejoining.waiting.retain(is_missing);
        }
        let chosen: Vec<Place> = rejoining.next(cx.rng).cloned().collect();
        if !is_each_said {
            cx.note(Note::RejoiningAgain { count: chosen.len() });
        }
        for (name, addr) in chosen {
            if is_each_said {
                cx.note(Note::Rejoining { name, addr });
            }
            self.join_guarded(addr, Purpose::Rejoin, swim, cx);
        }
    }

    /// Lets a node skip the queue, because an agent answers at its address.
    pub(super) fn rejoin_first(&mut self, name: &Text, swim: &mut Swim, cx: &mut Cx<'_>) {
        let Rejoining { waiting, trying, .. } = &mut self.rejoining;
        let at = waiting.iter().position(|(known, _)| known == name);
        let Some((name, addr)) = at.and_then(|at| waiting.remove(at)) else { return };
        // A whole round of attempts may be waiting for its timeout.
        if trying.len() >= 2 * limits::REJOINS_AT_ONCE {
            return waiting.push_front((name, addr));
        }
        trying.push((name.clone(), addr));
        cx.note(Note::Rejoining { name, addr });
        self.join_guarded(addr, Purpose::Rejoin, swim, cx);
    }

    /// Records that this node has found another one, or was found. Members that had failed are tried like all others.
    fn on_company(&mut self, cx: &mut Cx<'_>) {
        if !std::mem::replace(&mut self.rejoining.is_back, true) && self.members.failed().len() > 0 {
            self.expect_return(cx);
        }
    }

    /// Handles the result of an attempt, and sets the time of the next one.
    pub(super) fn on_rejoin_exchange(
        &mut self,
        to: SocketAddr,
        result: Result<(), ExchangeError>,
        swim: &Swim,
        cx: &mut Cx<'_>,
    ) {
        let Some((name, addr)) = self.rejoining.end_one(to) else { return };
        if result.is_ok() || swim.others_live() {
            self.on_company(cx);
        }
        match result {
            Ok(()) => {
                cx.note(Note::Rejoined { name: name.clone(), addr });
                self.rejoining.backoff.reset();
                // Another node has the address now.
                self.give_up(&name, true, cx);
            }
            Err(why) => {
                self.on_missed(&name, &why, self.rejoining.is_back, cx);
                cx.note(Note::RejoinRefused { addr, why });
                self.rejoining.waiting.push_back((name, addr));
            }
        }
        if !self.rejoining.trying.is_empty() || self.rejoining.waiting.is_empty() {
            return;
        }
        if !self.rejoining.is_back {
            if self.rejoining.untried > 0 {
                return self.timers.set(Due::Rejoin, cx.now);
            }
            if std::mem::replace(&mut self.rejoining.is_first_round, false) {
                cx.note(Note::RejoinFailed);
            }
        }
        let pause = self.rejoining.backoff.next_delay().min(self.settings.reconnect_interval);
        self.timers.set(Due::Rejoin, cx.now + pause);
    }
}

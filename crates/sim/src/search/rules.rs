//! The rules of the search. They apply whenever all that is due at a moment has happened.
//!
//! With voters, nothing excuses a violation. A pair without a quorum has only the guarantee of `elections.md`.

use super::agent::Agent;
use super::setups::NAMES;
use super::world::World;
use crate::holders::Claim;
use villein_core::store::{Seat, VoterList};
use villein_core::time::{Duration, Instant};

/// Time in which one of two leaders removes its addresses, once they hear each other (`elections.md 6`).
const GIVING_WAY: Duration = Duration::from_secs(2);

#[derive(Clone, Default)]
pub(super) struct Oracle {
    pub(super) broken: Option<String>,
    /// The first time that a lease had no quorum behind it. The world goes on, to show what follows from that.
    lapse: Option<String>,
    /// The latest lease of each slot.
    latest: [Option<Term>; 2],
    /// Time until which a pair may have two leaders.
    excused_until: Instant,
    /// When the agent of each host has started.
    started: [Instant; NAMES.len()],
    /// Whether a slot has gone to another host, and whether a change of voters has ended.
    pub(super) has_failed_over: bool,
    pub(super) has_changed_voters: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Term {
    host: usize,
    token: u64,
}

impl Oracle {
    /// All that has broken a rule, in its order.
    pub(super) fn violation(&self) -> Option<String> {
        let all: Vec<&str> = self.lapse.iter().chain(&self.broken).map(String::as_str).collect();
        (!all.is_empty()).then(|| all.join("\n"))
    }

    pub(super) fn on_restart(&mut self, at: usize, now: Instant) {
        self.started[at] = now;
    }
}

impl World {
    pub(super) fn check(&mut self) {
        if self.setup.has_quorum() {
            self.check_addresses();
            self.check_holders();
            self.check_grants();
        } else {
            self.check_pair();
        }
    }

    fn fail(&mut self, rule: &str, what: &str) {
        let text = self.describe(rule, what);
        self.oracle.broken.get_or_insert(text);
    }

    fn describe(&self, rule: &str, what: &str) -> String {
        format!("after {:.3} s: {rule}: {what}", self.now.since(self.origin).as_secs_f64())
    }

    /// The names of the hosts that meet a condition, if there are too many.
    fn excess(&self, most: u8, is_meant: impl Fn(usize) -> bool) -> Option<String> {
        let hosts = || self.setup.hosts().filter(|at| is_meant(*at));
        (hosts().count() > most.into()).then(|| hosts().map(|at| NAMES[at]).collect::<Vec<_>>().join(" and "))
    }

    fn check_addresses(&mut self) {
        if let Some(hosts) = self.excess(1, |at| self.hosts[at].boot.guard.has_address(self.now)) {
            self.fail("no address is in two kernels", &format!("{hosts} have it"));
        }
    }

    fn check_holders(&mut self) {
        if let Some(hosts) = self.excess(self.setup.work.slots(), |at| self.claim(at).is_some()) {
            self.fail("at most N hosts hold a name", &format!("{hosts} hold it"));
        }

        for host in self.setup.hosts() {
            let Some(lease) = self.claim(host).and(self.hosts[host].boot.guard.lease()) else { continue };
            let term = Term { host, token: lease.token };
            let Some(last) = self.oracle.latest[usize::from(lease.slot)].replace(term) else { continue };
            self.oracle.has_failed_over |= last.host != host;
            if last != term && last.token >= term.token {
                let what = format!(
                    "{} has {} after {} of {}",
                    NAMES[host], term.token, last.token, NAMES[last.host]
                );
                self.fail("tokens rise", &what);
            }
        }
    }

    fn check_grants(&mut self) {
        if self.oracle.lapse.is_some() {
            return;
        }
        let mut claims = self.setup.hosts().filter_map(|at| self.claim(at));
        if let Some(claim) = claims.find(|claim| self.has_free_quorum(claim)) {
            self.oracle.lapse =
                Some(self.describe("a quorum's grants outlast each lease", &claim.lapse(self.now)));
        }
    }

    /// Whether a rival could get this lease's slot, under any list that a host still uses.
    fn has_free_quorum(&self, claim: &Claim<'_>) -> bool {
        let is_free = |at: usize| {
            let voter = self.hosts[at].boot.agent.as_ref().and_then(Agent::leases);
            voter.is_some_and(|voter| claim.leaves_free(voter, self.setup.clocks[at], self.now))
        };
        let free = self.setup.hosts().filter(|at| is_free(*at)).fold(0_u8, |set, at| set | 1 << at);
        if self.log.is_none() {
            return free.count_ones() as usize > self.hosts.len() / 2;
        }
        if free == 0 {
            return false;
        }

        // A voter never returns to an earlier generation, but may still reach a later one.
        let is_open = |list: &VoterList, seat: &Seat| {
            self.home(seat).is_some_and(|at| {
                let own = self.hosts[at].disk.list.as_ref();
                free >> at & 1 == 1 && own.is_none_or(|own| own.generation <= list.generation)
            })
        };
        let mut lists = self.hosts.iter().filter_map(|host| host.disk.list.as_deref());
        lists.any(|list| list.lease_spare(|seat| is_open(list, seat)).is_some())
    }

    fn check_pair(&mut self) {
        // An agent that freezes before the leaders have heard each other prolongs their partition (`elections.md 6`).
        let is_still_unheard =
            self.now < self.oracle.excused_until && self.setup.hosts().any(|at| self.is_frozen(at));
        if self.network.has_cut()
            || is_still_unheard
            || self.setup.hosts().any(|at| self.may_outlast_its_term(at))
        {
            self.oracle.excused_until = Instant::NEVER;
        } else if self.oracle.excused_until == Instant::NEVER {
            self.oracle.excused_until = self.now + GIVING_WAY;
        }
        if self.now >= self.oracle.excused_until {
            self.check_addresses();
        }
        self.oracle.has_failed_over |= self.hosts[1].boot.guard.has_address(self.now);
    }

    /// Whether a frozen leader may keep its address beyond the standby's wait. An election has no margin for drift, and a
    /// standby's agent that has started after the leader's last advert waits without `ends_in` (`elections.md 3`).
    fn may_outlast_its_term(&self, at: usize) -> bool {
        let Some(since) = self.hosts[at].boot.frozen_since else { return false };
        self.setup.has_drift() || self.others(at).any(|other| self.oracle.started[other] >= since)
    }
}

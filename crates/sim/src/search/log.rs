//! The production `Reconfiguration` on a model of the replicated log, which `store` tests for itself.
//!
//! The model keeps what the change of voters relies on: a list is committed only by a leader that has the newest one, and that
//! reaches a quorum of the log's voters. A commit, a poll and an election take no time. The log is idle while no change is due.

use super::agent::Agent;
use super::setups::{LEASE_TIME, NAMES, index_of};
use super::world::World;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use villein_core::store::{
    Host, HostDetails, HostReport, ListVersion, LogVersion, Phase, Role, Seat, Status, ToAgent, VoterList,
    lease_status,
};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_store::{Decision, Hosts, Reconfiguration, View};

/// The leader's shortest pause between two polls, on a slow clock.
const TICK: Duration = Duration::from_millis(280);

#[derive(Clone)]
pub(super) struct Log {
    /// The last committed list. It stays known here even if all its copies are wiped.
    newest: Arc<VoterList>,
    leader: Option<Leader>,
    tick_at: Instant,
}

#[derive(Clone)]
struct Leader {
    at: usize,
    reconfiguration: Reconfiguration,
}

impl World {
    /// Gives all hosts a list in which these hosts vote.
    pub(super) fn found_store(&mut self, voters: &[usize]) {
        let mut seats = Vec::new();
        for at in voters.iter().copied() {
            let id = self.new_id();
            self.hosts[at].disk.replica = Some(id);
            seats.push(Seat { votes: true, ..Seat::new(NAMES[at].into(), id, address(at), Role::Voter) });
        }
        let list = Arc::new(VoterList {
            version: ListVersion { index: 1, ..ListVersion::default() },
            generation: 1,
            phase: Phase::Stable,
            lease_time: LEASE_TIME,
            floor: 0,
            first_token: 0,
            leader: seats[0].id,
            seats,
            size: VoterList::SIZE,
            pins: Vec::new(),
        });
        for host in &mut self.hosts {
            host.disk.list = Some(list.clone());
        }
        self.log = Some(Log { newest: list, leader: None, tick_at: Instant::NEVER });
    }

    /// An operator chooses the voters.
    pub(super) fn pin(&mut self, voters: &[usize]) {
        let list = self.newest_list().expect("the voters are managed").clone();
        let leader = index_of(&list.seats[0].name);
        self.commit(leader, VoterList { pins: voters.iter().map(|at| NAMES[*at].into()).collect(), ..list });
        self.wake_log();
    }

    pub(super) fn newest_list(&self) -> Option<&VoterList> {
        self.log.as_ref().map(|log| &*log.newest)
    }

    pub(super) fn log_deadline(&self) -> Instant {
        self.log.as_ref().map_or(Instant::NEVER, |log| log.tick_at)
    }

    /// Whether a leader is changing the voters.
    pub(super) fn is_changing_voters(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.leader.is_some() && !self.has_proper_voters(&log.newest))
    }

    /// A replica ends with its agent, and a leader forgets all that it has heard.
    pub(super) fn on_replica_lost(&mut self, at: usize) {
        if let Some(log) = &mut self.log {
            log.leader.take_if(|leader| leader.at == at);
        }
        self.wake_log();
    }

    fn wake_log(&mut self) {
        if let Some(log) = &mut self.log {
            log.tick_at = log.tick_at.min(self.now + TICK);
        }
    }

    pub(super) fn tick_log(&mut self) {
        for at in self.setup.hosts() {
            self.spread_list(at);
        }

        let Some(log) = &mut self.log else { return };
        let (mut leader, list) = (log.leader.take(), log.newest.clone());
        let is_spread = self.setup.hosts().all(|at| self.stored_index(at) == list.version.index);
        let is_idle = is_spread && self.has_proper_voters(&list);
        if is_idle {
            leader = None;
        } else {
            while self.lead_log(&mut leader) {}
        }

        if let Some(log) = &mut self.log {
            log.leader = leader;
            log.tick_at = if is_idle { Instant::NEVER } else { self.now + TICK };
        }
    }

    /// Whether no change is due: the chosen hosts vote, and each still has the replica of its seat.
    fn has_proper_voters(&self, list: &VoterList) -> bool {
        let is_proper = |seat: &Seat| {
            let is_chosen = list.pins.is_empty() || list.pins.contains(&seat.name);
            seat.votes && is_chosen && self.home(seat).is_some()
        };
        list.phase == Phase::Stable && list.seats.len() >= list.pins.len() && list.seats.iter().all(is_proper)
    }

    /// Takes one step of the leader, after an election if there is none. Returns whether it has decided something.
    fn lead_log(&mut self, leader: &mut Option<Leader>) -> bool {
        let Some(list) = self.log.as_ref().map(|log| log.newest.clone()) else { return false };
        if !leader.as_ref().is_some_and(|leader| self.may_lead(leader.at, &list)) {
            // Host `a` comes last, so that the leader is usually on the other side of a partition from the holder.
            let winner = self.others(0).chain([0]).find(|at| self.may_lead(*at, &list));
            *leader = winner.map(|at| self.new_leader(at));
        }
        let Some(Leader { at, reconfiguration }) = leader else { return false };
        let at = *at;

        match self.decide(at, reconfiguration, &list) {
            Some(Decision::Propose(list)) => self.commit(at, list),
            Some(Decision::Transfer(id)) => {
                let successor = list.seat(id).and_then(|seat| self.home(seat));
                match successor.filter(|to| self.reaches(at, *to) && self.may_lead(*to, &list)) {
                    Some(to) => *leader = Some(self.new_leader(to)),
                    None => return false,
                }
            }
            None => return false,
        }
        true
    }

    fn new_leader(&mut self, at: usize) -> Leader {
        self.trace(|| format!("{} leads the log", NAMES[at]));
        Leader { at, reconfiguration: Reconfiguration::new(self.new_id()) }
    }

    fn may_lead(&self, at: usize, list: &VoterList) -> bool {
        let seat = self.hosts[at].disk.replica.and_then(|id| list.seat(id));
        seat.is_some_and(|seat| seat.role == Role::Voter)
            && self.stored_index(at) == list.version.index
            && list.log_spare(|seat| self.answers(at, seat)).is_some()
    }

    /// Has the leader decide, and answers its polls.
    fn decide(
        &mut self,
        at: usize,
        reconfiguration: &mut Reconfiguration,
        list: &VoterList,
    ) -> Option<Decision> {
        let host = |other: usize| {
            let (name, is_alive) = (Text::from(NAMES[other]), self.reaches(at, other));
            (name.clone(), Host { name, addr: address(other), zone: Text::default(), is_alive })
        };
        let hosts: Hosts = self.setup.hosts().map(host).collect();
        let matched = |seat: &Seat| (seat.id, self.home(seat).map_or(0, |home| self.stored_index(home)));
        let mut view = View {
            now: self.clock(at),
            own: self.hosts[at].disk.replica.expect("a leader has a replica"),
            list,
            hosts: &hosts,
            maintenance: &BTreeSet::new(),
            log_version: LogVersion::LATEST,
            matched: list.seats.iter().map(matched).collect(),
            copied_at: BTreeMap::new(),
            is_settled: true,
            outputs: Vec::new(),
        };

        reconfiguration.follow(&view);
        for seat in list.seats.iter().filter(|seat| self.answers(at, seat)) {
            reconfiguration.on_answer(seat.id, view.now);
        }
        let mut decision = reconfiguration.step(&mut view);

        for output in std::mem::take(&mut view.outputs) {
            if let ToAgent::Poll { to, poll } = output
                && self.reaches(at, index_of(&to))
            {
                let report = self.answer_poll(index_of(&to), poll.invites);
                decision = decision.or(reconfiguration.on_report(&to, report, &mut view));
            }
        }
        decision
    }

    fn answer_poll(&mut self, at: usize, is_invited: bool) -> HostReport {
        if is_invited && self.hosts[at].disk.replica.is_none() {
            self.hosts[at].disk.replica = Some(self.new_id());
            self.update_leases(at);
        }

        let (disk, agent) = (&self.hosts[at].disk, self.hosts[at].boot.agent.as_ref());
        let leases = agent.and_then(Agent::leases);
        let lease_status = leases.map_or_default(|leases| lease_status(leases, self.clock(at)));
        let list = disk.list.as_deref();
        HostReport {
            id: disk.replica,
            stored: list.map(|list| list.version),
            confirms: list.map(VoterList::fingerprint).filter(|stored| *stored == lease_status.list),
            replica: disk.replica.map(|id| Status { id, ..Status::default() }),
            lease_status,
            is_eligible: true,
            details: HostDetails { supports: LogVersion::LATEST, ..HostDetails::default() },
            ..HostReport::default()
        }
    }

    fn commit(&mut self, leader: usize, mut list: VoterList) {
        list.version.index += 1;
        self.trace(|| crate::store::describe(&list));
        let list = Arc::new(list);
        if let Some(log) = &mut self.log {
            self.oracle.has_changed_voters |= log.newest.phase == Phase::Joint && list.phase == Phase::Stable;
            log.newest = list.clone();
        }
        self.hosts[leader].disk.list = Some(list);
        self.update_leases(leader);
        self.spread_list(leader);
    }

    /// Gives this host's list to the hosts that it reaches, if theirs is older.
    fn spread_list(&mut self, from: usize) {
        for to in self.others(from) {
            if self.stored_index(to) < self.stored_index(from) && self.reaches(from, to) {
                let newer = self.hosts[from].disk.list.clone();
                self.hosts[to].disk.list = newer;
                self.update_leases(to);
            }
        }
    }

    fn stored_index(&self, at: usize) -> u64 {
        self.hosts[at].disk.list.as_ref().map_or(0, |list| list.version.index)
    }

    /// The host that has the replica of a seat; `None` if that was wiped.
    pub(super) fn home(&self, seat: &Seat) -> Option<usize> {
        self.hosts.iter().position(|host| host.disk.replica == Some(seat.id))
    }

    fn answers(&self, leader: usize, seat: &Seat) -> bool {
        self.home(seat).is_some_and(|home| self.reaches(leader, home))
    }

    fn reaches(&self, one: usize, other: usize) -> bool {
        !self.network.is_cut(one, other) && !self.is_frozen(one) && !self.is_frozen(other)
    }
}

fn address(at: usize) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, at as u8 + 1], 7946))
}

//! What the log's leader decides: who should vote, and the next step to get there (store.md 1 and 2).
//!
//! Each step follows from the committed list and from what this leader has heard itself, so a new leader simply carries on.
//! `selection` chooses the voters, `steps` changes the list, `requests` answers operators, and `margin` hosts in maintenance.

mod contacts;
mod margin;
mod requests;
mod selection;
mod steps;

#[cfg(test)]
mod tests;

use self::contacts::{Contacts, URGENT};
use self::margin::Reservations;
use self::requests::Served;
use self::selection::{Candidate, select, standby};
use self::steps::Confirmations;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use villein_core::store::{
    Host, HostReport, Intent, LogVersion, Phase, Poll, ReplicaId, Role, Seat, Step, ToAgent, VoterList,
};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Silence after which a replica no longer counts towards a quorum.
const DOWN: Duration = Duration::from_secs(1);

/// Silence after which it may be evicted, and after which it is.
const SILENT: Duration = Duration::from_secs(2);
const AWAY: Duration = Duration::from_mins(10);

/// Pause between two polls of a voter while nothing changes.
const IDLE: Duration = Duration::from_secs(1);

/// Pause between two transfers of the leadership. The log takes no entries during one.
const TRANSFER_PAUSE: Duration = Duration::from_secs(2);

pub type Hosts = BTreeMap<Text, Host>;

/// What the replica knows, and where polls and responses go.
pub struct View<'a> {
    pub now: Instant,
    pub own: ReplicaId,
    pub list: &'a VoterList,
    pub hosts: &'a Hosts,
    /// The members that are drained, shutting down, away or gone.
    pub maintenance: &'a BTreeSet<Text>,
    /// Includes an upgrade that is not committed yet.
    pub log_version: LogVersion,
    /// The last index that each replica has stored.
    pub matched: BTreeMap<ReplicaId, u64>,
    /// When each replica that is receiving a snapshot has last acknowledged a part.
    pub copied_at: BTreeMap<ReplicaId, Instant>,
    /// Whether the log has no later list.
    pub is_settled: bool,
    pub outputs: Vec<ToAgent>,
}

#[derive(Debug)]
pub enum Decision {
    Propose(VoterList),
    Transfer(ReplicaId),
}

/// The knowledge of one leader in one term.
#[derive(Clone, Debug, Default)]
pub struct Reconfiguration {
    term: u64,
    peers: BTreeMap<ReplicaId, Peer>,
    contacts: Contacts,
    confirmations: Confirmations,
    served: Served,
    reservations: Reservations,
    /// What the change of voters waits for; `None` if they are as they should be.
    step: Option<Step>,
    transfer_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    /// Index of a list that has its seat.
    seated: u64,
    /// Its last answer, or when this leader began to wait for one.
    heard: Instant,
    has_answered: bool,
}

/// The replicas that the leader wants.
#[derive(Default)]
struct Target<'a> {
    voters: Vec<Candidate<'a>>,
    standby: Option<Candidate<'a>>,
    /// A choice among the first hosts that answer would be revised by the later ones.
    lacks_reports: bool,
}

/// The lowest is the best next leader. Each field decides only if those before it are equal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SuccessorRank {
    may_yield: bool,
    /// A transfer waits until the successor has stored all entries, which one with a hung disk never does.
    matched: Reverse<Option<u64>>,
    silence: Duration,
}

impl<'a> View<'a> {
    fn zone(&self, host: &Text) -> &'a [u8] {
        self.hosts.get(host).map_or(&[], |host| &host.zone)
    }

    fn is_alive(&self, host: &Text) -> bool {
        self.hosts.get(host).is_some_and(|host| host.is_alive)
    }

    /// Whether a host wants to vote, and its release can read the log.
    fn may_vote(&self, report: &HostReport) -> bool {
        report.is_eligible && report.details.supports >= self.log_version
    }

    /// Whether this replica has stored the entry with this index.
    fn has_matched(&self, seat: &Seat, index: u64) -> bool {
        self.matched.get(&seat.id).is_some_and(|matched| *matched >= index)
    }

    /// Proposes the committed list with this change, unless that changes nothing.
    fn propose(&self, change: impl FnOnce(&mut VoterList)) -> Option<Decision> {
        let mut list = self.list.clone();
        change(&mut list);
        (list != *self.list).then_some(Decision::Propose(list))
    }
}

impl Reconfiguration {
    pub fn new(term: u64) -> Reconfiguration {
        Reconfiguration { term, ..Reconfiguration::default() }
    }

    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    /// Whether a change of voters waits for something that may never come.
    pub(crate) fn awaits_hosts(&self) -> bool {
        matches!(self.step, Some(Step::Preparing(_) | Step::Confirming(_)))
    }

    /// Comes before every other call with this view.
    pub fn follow(&mut self, view: &View<'_>) {
        self.peers.retain(|id, _| view.matched.contains_key(id));
        for id in view.matched.keys() {
            self.peers.entry(*id).or_insert(Peer {
                seated: view.list.version.index,
                heard: view.now,
                has_answered: false,
            });
        }
        self.on_answer(view.own, view.now);
        self.confirmations.follow(view.list);
        self.served.follow(view);
        self.reservations.expire(view.now);
    }

    pub fn on_answer(&mut self, id: ReplicaId, now: Instant) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.heard = now;
            peer.has_answered = true;
        }
    }

    /// A host is alive or in service again, so what it has said before is outdated.
    pub(crate) fn on_return(&mut self, host: &Text) {
        self.contacts.on_return(host);
        self.reservations.release(host);
    }

    pub fn on_report(&mut self, host: &Text, report: HostReport, view: &mut View<'_>) -> Option<Decision> {
        self.confirmations.on_report(host, &report, view);
        let has_changed = self.contacts.on_report(host, report);
        if has_changed { self.step(view) } else { None }
    }

    pub fn step(&mut self, view: &mut View<'_>) -> Option<Decision> {
        let list = view.list;
        self.contacts.expire(view);
        let target = self.target(view);
        self.poll(&target, view);
        if let Some(transfer) = self.yield_leadership(&target.voters, view) {
            return Some(transfer);
        }
        if !view.is_settled {
            return None;
        }
        let change = match list.phase {
            Phase::Joint | Phase::Recovering(_) => self.finish_change(view),
            _ if target.lacks_reports => {
                self.step.get_or_insert(Step::Preparing(Vec::new()));
                None
            }
            Phase::Stable | Phase::Adopting => self.begin_change(&target, view),
        };
        self.update_seats(view).or(change)
    }

    /// The highest version of the log that all replicas are known to support; `None` if it is too early to tell.
    pub(crate) fn supported_version(&self, view: &View<'_>) -> Option<LogVersion> {
        let of_seat = |seat: &Seat| {
            let report = self.contacts.of_host(&seat.name).filter(|report| report.id == Some(seat.id));
            match report {
                Some(report) if self.is_up(seat, view.now) => Some(report.details.supports),
                _ if self.silence(seat, view.now) < SILENT => None,
                _ => Some(view.log_version),
            }
        };
        let replicas = view.list.seats.iter().filter(|seat| seat.role != Role::Survivor);
        // `None` is the lowest.
        replicas.map(of_seat).min()?.filter(|_| view.is_settled)
    }

    fn silence(&self, seat: &Seat, now: Instant) -> Duration {
        self.peers.get(&seat.id).map_or(Duration::ZERO, |peer| now.since(peer.heard))
    }

    pub(crate) fn is_up(&self, seat: &Seat, now: Instant) -> bool {
        self.peers.get(&seat.id).is_some_and(|peer| peer.has_answered && now.since(peer.heard) < DOWN)
    }

    /// Whether an agent has stored a list with this seat.
    fn has_stored(&self, seat: &Seat, report: &HostReport, view: &View<'_>) -> bool {
        let (Some(stored), Some(peer)) = (report.stored, self.peers.get(&seat.id)) else { return false };
        stored.log == view.list.version.log && stored.index >= peer.seated
    }

    /// Chooses the replicas, and polls the hosts whose reports could change that.
    fn target<'a>(&mut self, view: &mut View<'a>) -> Target<'a> {
        let list = view.list;
        let all = self.candidates(view);
        let candidates: Vec<_> =
            all.iter().filter(|one| one.votes() || self.is_available(one, view)).copied().collect();
        let seated = list.seats.iter().map(|seat| &seat.name).filter(|name| view.is_alive(name));
        let worth_asking: Vec<&Text> = seated.chain(useful_hosts(&candidates, view)).collect();
        let lacks_reports =
            self.contacts.poll_pending(worth_asking.into_iter(), view) || view.hosts.is_empty();
        if matches!(list.phase, Phase::Recovering(_)) {
            return Target { lacks_reports, ..Target::default() };
        }
        let voters = select(list, candidates);
        Target { standby: standby(list, &voters, &all), voters, lacks_reports }
    }

    /// Whether a host could be given a vote now.
    fn is_available(&self, one: &Candidate<'_>, view: &View<'_>) -> bool {
        // A host that votes already, under the static list or with a replica that it has lost, is handed nothing.
        let has_vote = view.list.phase == Phase::Adopting
            || view.list.seats.iter().any(|seat| seat.votes && seat.name == *one.name);
        let yields = self.contacts.of_host(one.name).is_some_and(|report| report.yields);
        let is_wanted = has_vote || !(one.in_maintenance || yields);
        is_wanted && !one.is_unfit && !one.is_silent && !self.contacts.is_passed_over(one.name, view.now)
    }

    /// The replicas, and the hosts that could get one.
    fn candidates<'a>(&self, view: &View<'a>) -> Vec<Candidate<'a>> {
        let seated: Vec<_> = view
            .list
            .seats
            .iter()
            .filter(|seat| seat.role != Role::Survivor)
            .map(|seat| self.candidate(&seat.name, Some(seat), self.contacts.of_seat(seat), view))
            .collect();
        let unseated = self.contacts.names().filter_map(|name| {
            let host = view.hosts.get(name).filter(|host| host.is_alive)?;
            let report = self.contacts.of_host(name)?;
            // A rebuilt host gets a second seat, once its first is evicted.
            let replica_has_seat = report.id.is_some_and(|id| view.list.seat(id).is_some());
            let host_has_seat = seated.iter().any(|one| one.name == name && !one.is_unfit);
            (!replica_has_seat && !host_has_seat)
                .then(|| self.candidate(&host.name, None, Some(report), view))
        });
        // A host that has restarted does not know the zone of a dead voter. Two leaders could then each find itself surplus,
        // and pass the leadership back and forth.
        let knows_zones =
            seated.iter().filter(|one| one.votes() && !one.is_unfit).all(|one| view.is_alive(one.name));
        let all = unseated.chain(seated.iter().copied());
        all.map(|one| if knows_zones { one } else { Candidate { zone: &[], ..one } }).collect()
    }

    fn candidate<'a>(
        &self,
        name: &'a Text,
        seat: Option<&'a Seat>,
        report: Option<&HostReport>,
        view: &View<'a>,
    ) -> Candidate<'a> {
        let is_evicted = seat.is_some_and(|seat| seat.is_evicted);
        let is_ineligible = report.is_some_and(|report| !view.may_vote(report));
        Candidate {
            name,
            zone: view.zone(name),
            seat,
            is_unfit: is_evicted || is_ineligible || self.reservations.of(name) == Some(Intent::Leave),
            is_silent: seat.is_some_and(|seat| self.silence(seat, view.now) >= SILENT),
            is_ephemeral: report.is_some_and(|report| report.is_ephemeral),
            in_maintenance: self.is_in_maintenance(name, report, view),
            since: report.map(|report| report.since).filter(|since| *since != 0).unwrap_or(i64::MAX),
        }
    }

    /// The member list tells that even of a host that is off, and the host itself tells it sooner.
    fn is_in_maintenance(&self, host: &Text, report: Option<&HostReport>, view: &View<'_>) -> bool {
        view.maintenance.contains(host)
            || report.is_some_and(|report| report.details.is_departing)
            || matches!(self.reservations.of(host), Some(Intent::Drain | Intent::Leave))
    }

    /// Polls the hosts with a seat, and invites the next replicas once they are chosen.
    fn poll(&mut self, target: &Target<'_>, view: &mut View<'_>) {
        if !target.lacks_reports {
            let invitation = Poll { invites: true, keeps: false };
            for candidate in target.voters.iter().filter(|candidate| !candidate.votes()) {
                self.contacts.poll(candidate.name, invitation, URGENT, view);
            }
            if let Some(standby) = target.standby.filter(|standby| standby.seat.is_none()) {
                self.contacts.poll(standby.name, invitation, IDLE, view);
            }
        }

        // If two voters leave and one host can succeed them, the one that keeps its seat is needed for that change.
        let is_changing = self.step.is_some() || target.voters.iter().any(|one| !one.votes());
        for seat in &view.list.seats {
            let resigns = self.contacts.of_seat(seat).is_some_and(|report| !report.is_eligible);
            let stays = target.voters.is_empty() || target.voters.iter().any(|one| one.seat == Some(seat));
            let pause = if resigns || self.step.is_some() { URGENT } else { IDLE };
            let keeps = resigns && stays && !target.lacks_reports && !is_changing;
            self.contacts.poll(&seat.name, Poll { invites: false, keeps }, pause, view);
        }
    }

    /// Keeps the leader, the size, the addresses and the evictions in the list true.
    fn update_seats(&self, view: &View<'_>) -> Option<Decision> {
        view.propose(|list| {
            list.leader = view.own;
            // A lost voter has been removed, so the voters may grow again.
            if list.seats.iter().filter(|seat| seat.is_needed()).count() <= list.size.into() {
                list.size = list.size.max(VoterList::SIZE);
            }
            for seat in &mut list.seats {
                // A late answer may be from before the replica existed.
                let has_other_id = self
                    .contacts
                    .of_host(&seat.name)
                    .is_some_and(|report| report.id != Some(seat.id) && self.has_stored(seat, report, view));
                let patience = if has_other_id { SILENT } else { AWAY };
                let is_up = self.is_up(seat, view.now);
                seat.is_evicted = !is_up && (seat.is_evicted || self.silence(seat, view.now) >= patience);
                if let Some(host) = view.hosts.get(&seat.name).filter(|host| host.is_alive && is_up) {
                    seat.addr = host.addr;
                }
            }
        })
    }

    /// Whether the agent of this seat does not want to lead; `None` until it has answered.
    fn yields(&self, seat: &Seat) -> Option<bool> {
        self.contacts.of_seat(seat).map(|report| report.yields)
    }

    /// Transfers the leadership if this replica should not have it, and another one is known to want it.
    fn yield_leadership(&mut self, target: &[Candidate<'_>], view: &View<'_>) -> Option<Decision> {
        if self.yields(view.list.seat(view.own)?) != Some(true) {
            return None;
        }
        let successor = self.successor(target, view).filter(|seat| self.yields(seat) == Some(false))?;
        self.transfer(successor, view)
    }

    /// The best next leader.
    fn successor<'a>(&self, target: &[Candidate<'a>], view: &View<'_>) -> Option<&'a Seat> {
        let is_able = |seat: &&Seat| {
            seat.id != view.own
                && seat.role == Role::Voter
                && self.is_up(seat, view.now)
                && view.has_matched(seat, view.list.version.index)
        };
        target.iter().filter_map(|one| one.seat).filter(is_able).min_by_key(|seat| SuccessorRank {
            may_yield: self.yields(seat) != Some(false),
            matched: Reverse(view.matched.get(&seat.id).copied()),
            silence: self.silence(seat, view.now),
        })
    }

    fn transfer(&mut self, to: &Seat, view: &View<'_>) -> Option<Decision> {
        assert!(to.role == Role::Voter && to.id != view.own, "only another voter can take over the log");
        if view.now < self.transfer_at {
            return None;
        }
        self.transfer_at = view.now + TRANSFER_PAUSE;
        Some(Decision::Transfer(to.id))
    }
}

/// The live hosts that could fill a vacancy, or spread the voters over more zones.
fn useful_hosts<'a>(candidates: &[Candidate<'_>], view: &View<'a>) -> Vec<&'a Text> {
    let stays = |one: &&Candidate<'_>| one.votes() && !one.is_unfit && !one.in_maintenance;
    let voters: Vec<&[u8]> = candidates.iter().filter(stays).map(|one| view.zone(one.name)).collect();
    let in_zone = |zone: &[u8]| voters.iter().filter(|other| **other == zone).count();
    let most = voters.iter().map(|zone| in_zone(zone)).max().unwrap_or(0);
    // Each tick comes here, and no host can improve on a full list with one voter in each zone.
    if view.list.pins.is_empty() && voters.len() >= usize::from(view.list.size) && most <= 1 {
        return Vec::new();
    }
    let is_useful = |host: &&Host| match &view.list.pins[..] {
        [] => voters.len() < usize::from(view.list.size) || in_zone(&host.zone) + 1 < most,
        pins => pins.contains(&host.name),
    };
    view.hosts.values().filter(|host| host.is_alive).filter(is_useful).map(|host| &host.name).collect()
}

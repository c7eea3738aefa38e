//! When the agents of each host have worked, how they have ended, and what a host can therefore be expected to know.

use super::HEALING;
use crate::agents::plan::{FIRST_STEP, VOTERS};
use crate::agents::site::{SiteHost, SiteWorld};
use crate::network::{HostId, Transport};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use villein_core::time::{Duration, Instant};

/// Time in which a cluster that is otherwise in order marks a dead member as failed. The manual has 3 to 4 s.
pub(in crate::agents) const DETECTION: Duration = Duration::from_secs(7);

/// Time for which two agents must have been in contact to know each other's state.
pub(super) const INTRODUCTION: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agents) enum End {
    Restart,
    /// A leave or a shutdown.
    Leave,
    /// A kill or a power failure.
    Crash,
}

#[derive(Default)]
pub(in crate::agents) struct History {
    /// How its last agent has ended, while none runs.
    pub(in crate::agents) absence: Option<Absence>,
    /// The last time at which an agent has ended with state that was not on the disk.
    pub(in crate::agents) forgot_at: Instant,
    pub(super) powered_off_at: Instant,
    /// Hosts that must have noticed that it was down before its present agent.
    pub(super) missed_by: Vec<HostId>,
    /// Whether its agent has found no instances of its own on the disk, and so cannot tell a boot from a restart.
    pub(in crate::agents) has_blank_disk: bool,
    /// The number of the run that starts, or has started, right after the loss of `SNAPSHOT.catalog`, if its files have survived.
    pub(in crate::agents) run_without_catalog: Option<u64>,
    /// Whether its snapshot had no results of checks from this boot, as after a leave.
    pub(in crate::agents) lacks_results: bool,
    /// The times in which it was not a member by its own will. The last one ends `NEVER` while its agent is leaving.
    leaves: Vec<Range<Instant>>,
    /// The last time at which news of any other host can have reached it; `NEVER` while it can.
    heard_until: Instant,
    /// Whether its agent has started after a boot or a leave, so that no stored result of a check counts.
    pub(in crate::agents) is_fresh: bool,
    /// Whether the last of its earlier agents that has reached another host has announced a leave or a shutdown.
    follows_leave: bool,
    /// Whether the disk may still have the timers of drains from before this boot, because every agent since has lost writes.
    pub(in crate::agents) has_timers_of_earlier_boot: bool,
    /// Whether these operations have ever happened to it.
    pub(in crate::agents) has_stepped_clock: bool,
    pub(in crate::agents) has_frozen: bool,
    pub(in crate::agents) has_replaced_disk: bool,
    pub(in crate::agents) has_respelled: bool,
    /// For each other host, the last run from which the present agent has had a packet, and the time of the first one.
    heard: BTreeMap<HostId, (u64, Instant)>,
    /// For each other host, the time since which this one must know it as a member.
    met: BTreeMap<HostId, Instant>,
    /// The hosts of which the last news that can have reached it is that they are down or out of reach.
    bad_news: BTreeSet<HostId>,
    /// The last time at which it must have known an instance of the service that no file names.
    pub(in crate::agents) saw_batch: Instant,
}

pub(in crate::agents) struct Absence {
    pub(in crate::agents) end: End,
    /// From the signal to the exit.
    pub(in crate::agents) time: Range<Instant>,
    /// Hosts that must have noticed, each with the run of its agent; `None` until they have had the time.
    pub(in crate::agents) witnesses: Option<Vec<(HostId, u64)>>,
}

impl Absence {
    /// Time by which witnesses have noticed.
    pub(in crate::agents) fn noticed_at(&self) -> Instant {
        self.time.end + if self.end == End::Crash { DETECTION } else { INTRODUCTION }
    }
}

impl History {
    pub(in crate::agents) fn on_start(&mut self, has_blank_disk: bool) {
        self.follows_leave = self.absence.as_ref().is_some_and(|absence| absence.end == End::Leave)
            || self.has_returned_unnoticed();
        let witnesses = self
            .absence
            .take()
            .filter(|absence| absence.end != End::Restart)
            .and_then(|absence| absence.witnesses);
        self.missed_by = witnesses.into_iter().flatten().map(|(id, _)| id).collect();
        self.has_blank_disk = has_blank_disk;
        self.heard.clear();
    }

    pub(in crate::agents) fn on_signal(&mut self, is_leave: bool, now: Instant) {
        if is_leave {
            self.leaves.push(now..Instant::NEVER);
        }
    }

    pub(in crate::agents) fn on_end(&mut self, end: End, time: Range<Instant>, has_lost_state: bool) {
        if has_lost_state {
            self.forgot_at = time.end;
        }
        if let Some(leave) = self.leaves.last_mut().filter(|leave| leave.end == Instant::NEVER) {
            leave.end = time.end;
        }
        self.is_fresh = end == End::Leave && !has_lost_state;
        if self.absence.as_ref().is_none_or(|absence| absence.end == End::Restart) {
            // Nobody can tell when an agent dies that has announced its end.
            let is_unclear = self.absence.is_some() || end == End::Crash && !time.is_empty();
            self.absence = Some(Absence { end, time, witnesses: is_unclear.then(Vec::new) });
        }
    }

    pub(in crate::agents) fn on_power_off(&mut self, now: Instant) {
        (self.is_fresh, self.powered_off_at) = (true, now);
    }

    pub(in crate::agents) fn on_packet(&mut self, from: HostId, run: u64, now: Instant) {
        if self.heard.get(&from).is_none_or(|(known, _)| *known != run) {
            self.heard.insert(from, (run, now));
        }
    }

    /// Whether the others must still believe that it is away by its own will, because it has reached none of them since.
    pub(in crate::agents) fn has_returned_unnoticed(&self) -> bool {
        self.follows_leave && self.heard.is_empty()
    }

    /// Whether its present agent has had a packet from another host.
    pub(super) fn has_heard(&self, other: HostId) -> bool {
        self.heard.contains_key(&other)
    }

    pub(in crate::agents) fn may_have_bad_news(&self, other: HostId) -> bool {
        self.bad_news.contains(&other)
    }

    /// Another disk may have the news of any earlier time.
    pub(in crate::agents) fn on_disk_replaced(&mut self, hosts: usize) {
        self.has_replaced_disk = true;
        self.run_without_catalog = None;
        self.bad_news = (0..hosts as u32).map(HostId).collect();
    }

    pub(in crate::agents) fn has_shut_down(&self, absence: &Absence) -> bool {
        self.powered_off_at == absence.time.end
    }

    pub(in crate::agents) fn has_ever_left(&self) -> bool {
        !self.leaves.is_empty()
    }

    pub(super) fn has_left_since(&self, time: Instant) -> bool {
        self.leaves.last().is_some_and(|leave| leave.end >= time)
    }
}

impl SiteHost {
    /// Whether its agents must have known another host as a member ever since that time.
    pub(in crate::agents) fn must_know(&self, other: &SiteHost, since: Instant) -> bool {
        let met = self.history.met.get(&other.id);
        met.is_some_and(|met| {
            *met <= since && *met > self.history.forgot_at && !other.history.has_left_since(*met)
        })
    }

    /// Whether its last news of another host may be that it has left.
    pub(in crate::agents) fn may_believe_left(&self, other: &SiteHost) -> bool {
        let Some(met) = self.history.met.get(&other.id) else { return false };
        let may_have_heard =
            |leave: &Range<Instant>| leave.end >= *met && leave.start <= self.history.heard_until;
        other.history.leaves.iter().any(may_have_heard) && self.history.may_have_bad_news(other.id)
    }
}

impl SiteWorld<'_> {
    /// Time from a peer's first packet until a host has it as a member. A ping introduces nobody, so a host that has lost its
    /// state needs a third one that knows the peer, or else the peer's next reconnection. It talks only to its members and to its
    /// seeds, which are the voters.
    fn introduction(&self, host: &SiteHost, peer: &SiteHost) -> Duration {
        let knows_peer = |third: &SiteHost| {
            third.id != peer.id
                && (third.id.0 < VOTERS || host.must_know(third, self.now))
                && self.working(third.id).is_some()
                && third.must_know(peer, self.now)
        };
        if host.history.forgot_at <= peer.run.started || self.hosts.iter().any(knows_peer) {
            INTRODUCTION
        } else {
            HEALING
        }
    }

    /// Time from which nothing keeps news of one working agent from another. It may be in the future.
    pub(in crate::agents) fn contact(&self, host: &SiteHost, other: &SiteHost) -> Instant {
        let awake = host.run.frozen_until.max(other.run.frozen_until);
        if host.id == other.id {
            return awake;
        }
        let heard = host.history.heard.get(&other.id).filter(|(run, _)| *run == other.run.number);
        heard.map_or(awake + HEALING, |(_, first)| awake.max(*first)).max(self.env.truth.settled_at())
    }

    /// Bad news reaches a host while it reaches any other one. Only contact with its subject is sure to correct it.
    fn update_news(&mut self, working: &[HostId]) {
        let (now, is_calm) = (self.now, self.network.is_calm(self.now));
        let links = |id: HostId| {
            let others = self.hosts.iter().filter(move |other| other.id != id);
            let pairs = others.flat_map(move |other| [(id, other.id), (other.id, id)]);
            pairs.flat_map(|(from, to)| {
                [Transport::Udp, Transport::Tcp].map(|by| self.network.is_open(now, from, to, by))
            })
        };
        let is_heard = |id| is_calm || links(id).any(|is_open| is_open);
        let is_isolated = |id| self.env.truth.isolation_at(id, now).is_some();
        // The isolation of one host makes no other one look bad to those that hear anything.
        let has_link_fault = self.env.truth.link_faults_end().is_some_and(|end| now <= end);

        let (mut hearing, mut changes) = (Vec::new(), Vec::new());
        for host in self.hosts.iter().filter(|host| host.exit.is_none() && is_heard(host.id)) {
            hearing.push(host.id);
            for other in self.hosts.iter().filter(|other| other.id != host.id) {
                let is_bad = !working.contains(&other.id) || has_link_fault || is_isolated(other.id);
                if is_bad != host.history.may_have_bad_news(other.id)
                    && (is_bad || self.contact(host, other) + DETECTION <= now)
                {
                    changes.push((host.id, other.id, is_bad));
                }
            }
        }
        for host in &mut self.hosts {
            host.history.heard_until =
                if hearing.contains(&host.id) { Instant::NEVER } else { now.min(host.history.heard_until) };
        }
        for (id, other, is_bad) in changes {
            let news = &mut self.hosts[id.index()].history.bad_news;
            if is_bad {
                news.insert(other)
            } else {
                news.remove(&other)
            };
        }
    }

    /// Notes who is in contact, and who has witnessed the end of an agent.
    pub(super) fn update_histories(&mut self) {
        let ids = || (0..self.env.plan.roles.len() as u32).map(HostId);
        let working: Vec<HostId> = ids().filter(|id| self.working(*id).is_some()).collect();
        // The hosts boot one after another, which is no news.
        if self.now >= FIRST_STEP {
            self.update_news(&working);
        }
        for (id, other) in working.iter().flat_map(|id| working.iter().map(move |other| (id, *other))) {
            let (host, peer) = (&self.hosts[id.index()], &self.hosts[other.index()]);
            if !host.must_know(peer, self.now)
                && self.contact(host, peer) + self.introduction(host, peer) <= self.now
            {
                self.hosts[id.index()].history.met.insert(other, self.now);
            }
        }
        for at in 0..self.hosts.len() {
            let gone = &self.hosts[at];
            let is_due = |absence: &&Absence| absence.witnesses.is_none() && absence.noticed_at() <= self.now;
            let Some(absence) = gone.history.absence.as_ref().filter(is_due) else { continue };
            let has_seen = |host: &&SiteHost| {
                !host.role.speaks_serf && self.contact(host, gone) + INTRODUCTION <= absence.time.start
            };
            let steady = working.iter().map(|id| &self.hosts[id.index()]).filter(has_seen);
            let mut witnesses: Vec<_> = steady.map(|host| (host.id, host.run.number)).collect();
            // A minority doubts itself, and takes much longer.
            if witnesses.len() * 2 <= self.hosts.len() {
                witnesses.clear();
            }
            self.hosts[at].history.absence.as_mut().expect("it is absent").witnesses = Some(witnesses);
        }
    }
}

//! What the operator has been promised, derived from commands and their outcomes alone.
//!
//! Success means done, a refusal means unchanged, and anything else means either. So a host has a set of possible states.

pub(super) mod alerts;
mod events;
pub(super) mod history;
pub(super) mod instances;
pub(super) mod jobs;
mod mirrored;
pub(super) mod secrets;
pub(super) mod traffic;
pub(super) mod twins;

use self::alerts::Alerts;
use self::events::Events;
use self::instances::{Instance, Instances};
use self::jobs::Jobs;
use self::mirrored::Mirrored;
use self::secrets::Secrets;
use self::traffic::Exclusion;
use super::plan::{Scope, Service, name};
use super::rules::is_drained;
use super::site::notifications::Notification;
use super::site::{SiteHost, SiteWorld};
use crate::network::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use villein_agent::client::drain::Outcome;
use villein_core::Node;
use villein_core::member::Member;
use villein_core::time::{Duration, Instant};

/// Agents count `-for` in whole seconds of the time of day.
const ROUNDING: Duration = Duration::from_secs(1);

/// Longest `-for` in any plan.
const LONGEST_DRAIN: Duration = Duration::from_secs(30);

/// Time after which an agent must know of a member that runs, or that it is partitioned itself.
const NOTICE: Duration = Duration::from_secs(10);

/// Time after a partition in which members may still take each other for failed: Serf's interval of reconnection.
pub(super) const HEALING: Duration = Duration::from_secs(40);

/// Longest loss of all packets after which no member takes another for failed.
const SHORT_LOSS: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(super) struct Truth {
    pub(super) alerts: Alerts,
    /// The messages that the rules have not judged yet.
    pub(super) notifications: Vec<Notification>,
    /// When a handler of `problem` has last failed.
    pub(super) delivery_failed_at: Option<Instant>,
    /// In the order in which agents got them.
    changes: Vec<Change>,
    /// Faults of the network, each with the host that it isolates, if it does.
    partitions: Vec<(Option<HostId>, Range<Instant>)>,
    /// The last loss of all packets. Those that follow each other closely count as one.
    blackout: Range<Instant>,
    /// Why each instance must get no traffic now.
    pub(super) excluded: BTreeMap<Instance, Vec<Exclusion>>,
    /// The last operation on its host before which nothing was wrong with each instance.
    pub(super) eligible_at: BTreeMap<Instance, Instant>,
    /// Hosts on which a drain has succeeded, each with a member that was not asked, and whether the command has named it.
    pub(super) unasked: Vec<(HostId, HostId, bool)>,
    /// State files that could not be written, and whether `status` has named them.
    pub(super) unwritable_files: Vec<(HostId, String, bool)>,
    pub(super) forced_leaves: Vec<Removal>,
    pub(super) secrets: Secrets,
    pub(super) mirrored: Mirrored,
    pub(super) jobs: Jobs,
    pub(super) events: Events,
    pub(super) instances: Instances,
    /// The hosts of the last `exec`, and its `-keep`.
    pub(super) deployment: (BTreeSet<String>, usize),
    /// For each start of its script, by how many hosts the idle ones have exceeded `-keep`.
    pub(super) spare_hosts: Vec<isize>,
}

/// A `force-leave`.
pub(super) struct Removal {
    /// The host on which it has run, and the run of the agent there.
    pub(super) on: HostId,
    pub(super) run: u64,
    pub(super) removed: HostId,
    pub(super) at: Instant,
}

struct Change {
    /// Connection of its command.
    conn: Option<u64>,
    subject: (HostId, Scope),
    /// End of the drain, which is `NEVER` without `-for`; `None` for the end of a drain.
    drained_until: Option<Instant>,
    state: State,
    /// End of its command.
    ended: Instant,
    /// Load balancers for which its success speaks.
    proxies: Vec<HostId>,
    /// Hosts that have started from a snapshot without it.
    excused: Vec<HostId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Its command has not ended.
    Pending,
    Confirmed,
    Refused,
    /// It may be in force or not.
    Uncertain,
}

impl State {
    fn after(outcome: Option<&Outcome>) -> State {
        match outcome {
            Some(Outcome::Confirmed { .. }) => State::Confirmed,
            Some(Outcome::Refused(_)) => State::Refused,
            _ => State::Uncertain,
        }
    }
}

impl Change {
    fn new(
        conn: Option<u64>,
        subject: (HostId, Scope),
        drained_until: Option<Instant>,
        state: State,
    ) -> Change {
        Change {
            conn,
            subject,
            drained_until,
            state,
            ended: Instant::ORIGIN,
            proxies: Vec::new(),
            excused: Vec::new(),
        }
    }
}

impl Truth {
    pub(super) fn on_command(
        &mut self,
        conn: u64,
        subject: (HostId, Scope),
        seconds: Option<u64>,
        now: Instant,
    ) {
        let until = |seconds| if seconds == 0 { Instant::NEVER } else { now + Duration::from_secs(seconds) };
        self.changes.push(Change::new(Some(conn), subject, seconds.map(until), State::Pending));
    }

    /// Without an outcome, the connection has broken.
    pub(super) fn on_outcome(
        &mut self,
        conn: u64,
        outcome: Option<&Outcome>,
        proxies: Vec<HostId>,
        now: Instant,
    ) {
        let change = self.changes.iter_mut().rfind(|change| change.conn == Some(conn)).expect("it was begun");
        (change.state, change.proxies, change.ended) = (State::after(outcome), proxies, now);
    }

    /// Across a boot, `-for` has only the time of day. If that was wrong, the drain may end early, or begin anew.
    pub(super) fn on_timers_lost(&mut self, host: &SiteHost, now: Instant) {
        for subject in Scope::ALL.map(|scope| (host.id, scope)) {
            let is_timed =
                |change: &Change| change.drained_until.is_some_and(|until| until != Instant::NEVER);
            if host.history.has_stepped_clock && self.effective(subject).any(is_timed) {
                for until in [None, Some(now + LONGEST_DRAIN)] {
                    self.changes.push(Change::new(None, subject, until, State::Uncertain));
                }
            }
        }
    }

    pub(super) fn last_state(&self) -> Option<State> {
        Some(self.changes.last()?.state)
    }

    /// A host boots from its own backup, or else from a disk that holds no drain of its own.
    pub(super) fn on_disk_replaced(&mut self, host: HostId, is_backup: bool, now: Instant) {
        // Its load balancer has the files of that disk.
        self.changes.iter_mut().for_each(|change| change.excused.push(host));
        for subject in Scope::ALL.map(|scope| (host, scope)) {
            self.changes.push(Change::new(None, subject, None, State::Confirmed));
            if is_backup {
                self.changes.push(Change::new(None, subject, Some(Instant::NEVER), State::Uncertain));
            }
        }
        self.events.on_disk_replaced(host, is_backup, now);
    }

    /// An agent that reads a configuration without a service forgets its drain.
    pub(super) fn on_configured(&mut self, host: &SiteHost) {
        for service in Service::ALL.into_iter().filter(|service| !host.role.services.contains(service)) {
            self.changes.push(Change::new(None, (host.id, Scope::Service(service)), None, State::Uncertain));
        }
    }

    /// The script of `exec` has started, so that it runs on these hosts.
    pub(super) fn on_deploy(&mut self, busy: &BTreeSet<String>) {
        let (hosts, keep) = &self.deployment;
        self.spare_hosts.push(hosts.difference(busy).count() as isize - *keep as isize);
    }

    /// Whether members may still disagree because of a fault of the network.
    pub(super) fn is_network_unsettled(&self, now: Instant) -> bool {
        now <= self.settled_at()
    }

    /// Time from which no fault of the network so far has any effect.
    pub(super) fn settled_at(&self) -> Instant {
        self.partitions.iter().map(|(_, time)| time.end + HEALING).fold(self.blackout.end, Instant::max)
    }

    /// The end of the last fault of the network that is not the isolation of one host.
    pub(super) fn link_faults_end(&self) -> Option<Instant> {
        self.partitions.iter().filter(|(isolated, _)| isolated.is_none()).map(|(_, time)| time.end).max()
    }

    /// The last isolation of a host. Isolations without a pause between them count as one.
    pub(super) fn last_isolation(&self, host: HostId) -> Option<Range<Instant>> {
        let own = self.partitions.iter().filter(|(isolated, _)| *isolated == Some(host));
        own.map(|(_, time)| time.clone())
            .reduce(|earlier, later| if earlier.end < later.start { later } else { earlier.start..later.end })
    }

    /// The last isolation of a host, if it includes this time.
    pub(super) fn isolation_at(&self, host: HostId, at: Instant) -> Option<Range<Instant>> {
        self.last_isolation(host).filter(|time| time.contains(&at))
    }

    /// Whether the operator has told an isolated host that another one is gone for good, and it cannot know better yet.
    pub(super) fn has_removed(&self, host: HostId, other: HostId, now: Instant) -> bool {
        let Some(isolation) = self.last_isolation(host).filter(|time| now <= time.end + HEALING) else {
            return false;
        };
        self.forced_leaves
            .iter()
            .any(|one| (one.on, one.removed) == (host, other) && one.at >= isolation.start)
    }

    pub(super) fn on_blackout(&mut self, time: Range<Instant>) {
        let start =
            if time.start.since(self.blackout.end) < NOTICE / 2 { self.blackout.start } else { time.start };
        self.blackout = start..time.end;
        if time.end.since(start) > SHORT_LOSS {
            self.on_partition(None, time);
        }
    }

    /// An agent uses the tags in its snapshot until it hears from their host or gives it up. So it is not bound by a drain
    /// that had not reached its disk.
    pub(super) fn on_started(&mut self, host: HostId, node: &Node) {
        for change in self.changes.iter_mut().filter(|change| change.state != State::Pending) {
            let (drained, scope) = change.subject;
            let lacks_it = |member: Member| is_drained(&member.tags, scope) == Some(false);
            if drained != host && node.member(name(drained).as_bytes()).is_some_and(lacks_it) {
                change.excused.push(host);
            }
        }
    }

    pub(super) fn on_partition(&mut self, isolated: Option<HostId>, time: Range<Instant>) {
        // The network replaces a host's isolation with the later one.
        for (_, earlier) in self.partitions.iter_mut().filter(|(host, _)| host.is_some() && *host == isolated)
        {
            earlier.end = earlier.end.min(time.start);
        }
        self.partitions.push((isolated, time));
    }

    /// The changes that were not refused, the latest first.
    fn effective(&self, subject: (HostId, Scope)) -> impl Iterator<Item = &Change> {
        let counts = move |change: &&Change| change.subject == subject && change.state != State::Refused;
        self.changes.iter().rev().filter(counts)
    }

    /// Whether the subject may be in this state now.
    pub(super) fn allows(&self, subject: (HostId, Scope), is_drained: bool, now: Instant) -> bool {
        for change in self.effective(subject) {
            let fits = match change.drained_until {
                Some(until) if is_drained => now.since(until) <= ROUNDING,
                Some(until) => until.since(now) <= ROUNDING,
                None => !is_drained,
            };
            if fits || change.state == State::Confirmed {
                return fits;
            }
        }
        !is_drained
    }

    /// The confirmed drain of a subject, if nothing can have ended it.
    fn drain(&self, subject: (HostId, Scope), now: Instant) -> Option<&Change> {
        self.effective(subject).next().filter(|change| {
            change.state == State::Confirmed
                && change.drained_until.is_some_and(|until| until.since(now) > ROUNDING)
        })
    }

    fn drained_since(&self, subject: (HostId, Scope), now: Instant) -> Option<Instant> {
        Some(self.drain(subject, now)?.ended)
    }

    /// The load balancers that must send the subject no traffic now.
    pub(super) fn bound_balancers(
        &self,
        subject: (HostId, Scope),
        now: Instant,
    ) -> impl Iterator<Item = &HostId> {
        self.drain(subject, now)
            .into_iter()
            .flat_map(|change| change.proxies.iter().filter(|host| !change.excused.contains(host)))
    }
}

impl SiteWorld<'_> {
    /// Records the success of a drain whose barrier began at `since`, and returns the load balancers for which it speaks: those
    /// that the command has not named, and those that its agent has no excuse to take for failed.
    pub(super) fn on_confirmed(
        &mut self,
        host: HostId,
        since: Instant,
        asked: &[HostId],
        named: &[HostId],
    ) -> Vec<HostId> {
        let own = &self.hosts[host.index()];
        // An agent that starts takes a member of its snapshot for removed if that is silent, and no other member knows it.
        let is_forgotten = |other: &SiteHost| {
            let knows_it = |third: &SiteHost| {
                third.id != host && self.working(third.id).is_some() && third.must_know(other, since)
            };
            // It also forgets one that the operator has removed on it.
            let is_removed = self.env.truth.has_removed(host, other.id, self.now);
            !own.history.has_heard(other.id) && (is_removed || !self.hosts.iter().any(knows_it))
        };
        let is_unasked = |other: &&SiteHost| {
            other.id != host
                && !other.role.speaks_serf
                && !is_forgotten(other)
                && own.must_know(other, since)
                && !asked.contains(&other.id)
        };
        let unasked =
            self.hosts.iter().filter(is_unasked).map(|other| (host, other.id, named.contains(&other.id)));
        let unasked: Vec<_> = unasked.collect();
        self.env.truth.unasked.extend(unasked);
        let now = self.now;
        let is_steady =
            |host| self.working(host).is_some_and(|host| now.since(host.run.frozen_until) > NOTICE);
        // Of two hosts, neither can tell which one is partitioned; so the others must all have been there.
        let knows_of_isolation = |(isolated, time): &(Option<HostId>, Range<Instant>)| {
            *isolated == Some(host)
                && time.contains(&now)
                && now.since(time.start) > NOTICE
                && self.hosts.iter().all(|other| {
                    other.exit.is_none() && time.start.since(other.run.frozen_until) > NOTICE / 2
                })
        };
        let has_no_excuse = self
            .env
            .truth
            .partitions
            .iter()
            .all(|fault| now.since(fault.1.end) > HEALING || knows_of_isolation(fault));
        let is_live = |proxy: &HostId| {
            let other = &self.hosts[proxy.index()];
            let is_member =
                own.must_know(other, since) || asked.contains(proxy) && !other.history.has_left_since(since);
            *proxy == host
                || is_member && !named.contains(proxy)
                || has_no_excuse && is_steady(host) && is_steady(*proxy)
        };
        let is_balancer = |host: &&SiteHost| host.role.is_proxy || self.env.plan.has_frontend(host.id);
        self.hosts.iter().filter(is_balancer).map(|host| host.id).filter(is_live).collect()
    }
}

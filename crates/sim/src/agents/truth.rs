//! What the operator has been promised, derived from commands and their outcomes alone.
//!
//! Success means done, a refusal means unchanged, and anything else means either. So a host has a set of possible states.

use super::host::Host;
use super::plan::{Scope, Service, name};
use super::rules::is_drained;
use super::world::World;
use crate::network::HostId;
use std::ops::Range;
use villein_core::Node;
use villein_core::member::{Member, Status};
use villein_core::time::{Duration, Instant};

/// Agents count `-for` in whole seconds of the time of day.
const ROUNDING: Duration = Duration::from_secs(1);

/// Time after which an agent must know of a member that runs, or that it is cut off itself.
const NOTICE: Duration = Duration::from_secs(10);

/// Time after a partition in which members may still take each other for failed: Serf's interval of reconnection.
const HEALING: Duration = Duration::from_secs(40);

#[derive(Default)]
pub(super) struct Truth {
    /// In the order in which agents got them.
    changes: Vec<Change>,
    /// Faults of the network, each with the host that it isolates, if it does.
    partitions: Vec<(Option<HostId>, Range<Instant>)>,
}

struct Change {
    /// Connection of its command.
    conn: Option<u64>,
    subject: (HostId, Scope),
    /// End of the drain, which is `NEVER` without `-for`; `None` for the end of a drain.
    drained_until: Option<Instant>,
    outcome: Option<Outcome>,
    /// Balancers for which its success speaks.
    balancers: Vec<HostId>,
    /// Hosts that have started from a snapshot without it.
    excused: Vec<HostId>,
}

/// How `villein drain` has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Confirmed,
    /// In force, but this still blocked it at its timeout.
    Unconfirmed(String),
    Refused(String),
    Disconnected,
}

impl Outcome {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Outcome::Confirmed => "confirmed",
            Outcome::Unconfirmed(_) => "in force, but not confirmed",
            Outcome::Refused(_) => "refused",
            Outcome::Disconnected => "disconnected",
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
        let drained_until = seconds.map(until);
        self.changes.push(Change {
            conn: Some(conn),
            subject,
            drained_until,
            outcome: None,
            balancers: Vec::new(),
            excused: Vec::new(),
        });
    }

    pub(super) fn on_outcome(&mut self, conn: u64, outcome: Outcome, balancers: Vec<HostId>) {
        let change = self.changes.iter_mut().find(|change| change.conn == Some(conn)).expect("it was begun");
        (change.outcome, change.balancers) = (Some(outcome), balancers);
    }

    pub(super) fn last_outcome(&self) -> Option<&Outcome> {
        self.changes.last()?.outcome.as_ref()
    }

    pub(super) fn on_wiped(&mut self, host: HostId) {
        for scope in Scope::ALL {
            self.may_forget((host, scope));
        }
    }

    /// An agent that reads a configuration without a service forgets its drain.
    pub(super) fn on_configured(&mut self, host: &Host) {
        for service in Service::ALL.into_iter().filter(|service| !host.role.services.contains(service)) {
            self.may_forget((host.id, Scope::Service(service)));
        }
    }

    fn may_forget(&mut self, subject: (HostId, Scope)) {
        self.changes.push(Change {
            conn: None,
            subject,
            drained_until: None,
            outcome: None,
            balancers: Vec::new(),
            excused: Vec::new(),
        });
    }

    /// An agent uses the tags in its snapshot until it hears from their host or gives it up. So it is not bound by a drain
    /// that had not reached its disk.
    pub(super) fn on_started(&mut self, host: HostId, node: &Node) {
        for change in self.changes.iter_mut().filter(|change| change.outcome.is_some()) {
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
        let counts = move |change: &&Change| {
            change.subject == subject && !matches!(change.outcome, Some(Outcome::Refused(_)))
        };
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
            if fits || change.outcome == Some(Outcome::Confirmed) {
                return fits;
            }
        }
        !is_drained
    }

    /// The balancers that must send the subject no traffic now.
    pub(super) fn bound_balancers(
        &self,
        subject: (HostId, Scope),
        now: Instant,
    ) -> impl Iterator<Item = &HostId> {
        let holds = |change: &&Change| {
            change.outcome == Some(Outcome::Confirmed)
                && change.drained_until.is_some_and(|until| until.since(now) > ROUNDING)
        };
        let change = self.effective(subject).next().filter(holds);
        change
            .into_iter()
            .flat_map(|change| change.balancers.iter().filter(|host| !change.excused.contains(host)))
    }
}

impl World<'_> {
    /// The balancers for which a drain on this host speaks if it succeeds now: those that its agent takes for alive, and
    /// those of which it has no excuse not to know.
    pub(super) fn live_balancers(&self, host: HostId) -> Vec<HostId> {
        let Some(process) = self.process(host) else { return Vec::new() };
        let now = self.now;
        let is_steady =
            |host| self.working(host).is_some_and(|process| now.since(process.frozen_until) > NOTICE);
        // Of two hosts, neither can tell which one is cut off; so the others must all have been there.
        let knows_of_isolation = |(isolated, time): &(Option<HostId>, Range<Instant>)| {
            *isolated == Some(host)
                && time.contains(&now)
                && now.since(time.start) > NOTICE
                && self.processes.iter().all(|other| {
                    other.as_ref().is_some_and(|other| time.start.since(other.frozen_until) > NOTICE / 2)
                })
        };
        let has_no_excuse = self
            .truth
            .partitions
            .iter()
            .all(|fault| now.since(fault.1.end) > HEALING || knows_of_isolation(fault));
        let is_live = |balancer: &HostId| {
            let member = process.agent.node().member(name(*balancer).as_bytes());
            member.is_some_and(|member| member.status == Status::Alive)
                || has_no_excuse && is_steady(host) && is_steady(*balancer)
        };
        self.hosts.iter().filter(|host| host.role.is_balancer).map(|host| host.id).filter(is_live).collect()
    }
}

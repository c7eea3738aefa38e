//! The rule that each message of a handler of `problem` is true of what its sender can observe when it is sent.
//!
//! A claim is false if the world has contradicted it for so long that the sender must know. All times are those of the world, so
//! clock steps do not matter.
//!
//! Invariant: nothing here reads the state of an agent.

use std::collections::BTreeMap;

use super::{Oracle, Rule, Verdict};
use crate::agents::plan::{FIRST_STEP, Service, VOTERS, name, time};
use crate::agents::site::notifications::{Claim, Notification};
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::HEALING;
use crate::agents::truth::instances::service_at;
use crate::network::HostId;
use villein_core::time::{Duration, Instant};

/// Time between two samples of the instances. A problem must last 8 s to be reported, so no sample misses one.
const SAMPLE: Duration = Duration::from_secs(1);

/// Time in which a change reaches the messages of a connected host: 8 s to settle, 5 s between surveys, and three rounds of
/// calls with 2 s each.
const SURVEY: Duration = Duration::from_secs(20);

/// The same if members must first find each other again.
const LAG: Duration = HEALING.saturating_add(SURVEY);

/// Longest pause after a failed delivery.
const RETRY: Duration = Duration::from_mins(5);

/// Time after which an isolated host knows that it is: if nothing else is wrong, and in any case.
const NOTICED: Duration = Duration::from_secs(20);
const NOTICED_AT_LATEST: Duration = Duration::from_secs(30);

/// The last times at which services and the duty were in each state.
#[derive(Default)]
pub(super) struct Samples {
    due: Instant,
    /// When each configured service of a host may have been out of service.
    out_at: BTreeMap<(HostId, Service), Instant>,
    /// When each service may have had a healthy instance.
    available_at: BTreeMap<&'static str, Instant>,
    vacant_at: Instant,
}

impl Samples {
    fn update(&mut self, world: &SiteWorld<'_>) {
        let now = world.now;
        if !world.hosts.iter().any(|host| host.runs_duty()) {
            self.vacant_at = now;
        }
        if now < self.due {
            return;
        }
        self.due = now + SAMPLE;

        for host in &world.hosts {
            for port in world.ports(host) {
                let must_serve = world.must_serve(host, port);
                if must_serve != Some(false) {
                    self.available_at.insert(service_at(port), now);
                }
                if must_serve != Some(true)
                    && let Some(service) = Service::ALL.into_iter().find(|service| service.port() == port)
                {
                    self.out_at.insert((host.id, service), now);
                }
            }
        }
    }
}

impl Oracle {
    /// Judges the messages that were sent since the last call.
    pub(super) fn notifications(&mut self, world: &mut SiteWorld<'_>) -> Verdict {
        self.samples.update(world);

        for message in std::mem::take(&mut world.env.truth.notifications) {
            // Only a planted fault delays a message.
            if message.sent > world.now {
                world.env.truth.notifications.push(message);
                continue;
            }

            let evidence = Evidence { world: &*world, samples: &self.samples, message: &message };
            let objection = evidence.objection();
            self.require(Rule::MessagesAreTrue, objection.is_none(), || objection.unwrap_or_default())?;
        }
        Ok(())
    }
}

/// What the world shows about one message. Each `refute` method returns the fact that contradicts it, if there is one.
struct Evidence<'a, 'plan> {
    world: &'a SiteWorld<'plan>,
    samples: &'a Samples,
    message: &'a Notification,
}

impl Evidence<'_, '_> {
    fn objection(&self) -> Option<String> {
        let Notification { sender, sent, says_partitioned, claims, text } = self.message;
        let of_claim =
            |claim: &Claim| self.refute(claim).map(|fact| format!("it claims {claim:?}, but {fact}"));
        let objection = self.refute_partitioned().or_else(|| claims.iter().find_map(of_claim))?;

        let hosts: Vec<String> = self.world.hosts.iter().map(|host| self.describe(host)).collect();
        Some(format!(
            "{} sent a false message at {} (partitioned: {says_partitioned}): {objection}; {}; the text is {text:?}",
            name(*sender),
            time(*sent),
            hosts.join("; ")
        ))
    }

    fn describe(&self, host: &SiteHost) -> String {
        let isolation = match self.world.env.truth.last_isolation(host.id) {
            Some(span) => format!(", and isolated from {} to {}", time(span.start), time(span.end)),
            None => String::new(),
        };
        format!("{} was down or impaired until {}{isolation}", name(host.id), time(self.impaired_until(host)))
    }

    fn refute_partitioned(&self) -> Option<String> {
        if self.message.says_partitioned {
            let has_reason =
                self.has_link_fault() || self.world.hosts.iter().any(|host| self.is_disturbed(host));
            return (!has_reason).then(|| format!("all hosts have been connected for {LAG:?}"));
        }

        // A host whose members have all left is rightly alone.
        let sender = self.sender();
        let isolation = self.world.env.truth.isolation_at(sender.id, self.message.sent)?;
        let is_member = |other: &&SiteHost| {
            sender.must_know(other, isolation.start)
                && !self.world.env.truth.has_removed(sender.id, other.id, self.message.sent)
        };
        let missed = self.others().filter(is_member).count();
        let length = self.message.sent.since(isolation.start.max(self.impaired_until(sender)));
        (missed > 1 && length > NOTICED_AT_LATEST)
            .then(|| format!("it has reached no other host for {length:?}"))
    }

    fn refute(&self, claim: &Claim) -> Option<String> {
        match claim {
            Claim::HostRepaired(id) => {
                let absence = self.world.hosts[id.index()].history.absence.as_ref()?;
                self.refute_repair(absence.time.end)
            }
            Claim::ServiceRepaired(service) => {
                let found = self.samples.available_at.iter().find(|(known, _)| **known == service.as_str());
                self.refute_repair(found.map_or(Instant::ORIGIN, |(_, at)| *at))
            }
            _ if self.is_view_obstructed() => None,
            Claim::HostFailed(id) => {
                let is_disturbed = self.is_disturbed(&self.world.hosts[id.index()]);
                (!is_disturbed).then(|| "that host is running and connected".to_owned())
            }
            Claim::ServiceDown(service) => self.refute_outage(service),
            Claim::NoLeader | Claim::QuorumLost => self.refute_vacancy(),
        }
    }

    /// The subject has been down ever since `up_at`. The message about an earlier, real repair may have been delayed.
    fn refute_repair(&self, up_at: Instant) -> Option<String> {
        let could_delay =
            |host: &SiteHost| host.role.has_listeners && !host.is_retired && self.is_disturbed(host);
        let may_be_late =
            self.world.env.truth.delivery_failed_at.is_some_and(|at| self.is_recent(at + RETRY))
                || self.has_link_fault()
                || self.world.hosts.iter().any(could_delay);
        (!may_be_late && !self.is_recent(up_at)).then(|| format!("it has been down since {}", time(up_at)))
    }

    /// Only configured services are judged, because the truth does not say when an agent must have found other instances.
    fn refute_outage(&self, service: &str) -> Option<String> {
        let service = Service::ALL.into_iter().find(|known| known.name() == service)?;
        let serves = |host: &&SiteHost| {
            let out_at = self.samples.out_at.get(&(host.id, service));
            !self.is_disturbed(host) && out_at.is_none_or(|at| !self.is_recent(*at))
        };
        let host = self.world.hosts.iter().find(serves)?;
        Some(format!("the instance on {} is healthy and in service", name(host.id)))
    }

    /// A duty that keeps running proves both a leader and the quorum that renews its lease.
    fn refute_vacancy(&self) -> Option<String> {
        let has_store = self.world.env.plan.store.is_some();
        let lacks_voter =
            self.others().any(|host| (has_store || host.id.0 < VOTERS) && self.is_disturbed(host));

        // A store whose voters have lost data may have no quorum until an operator recovers it.
        let has_crashed =
            |host: &SiteHost| host.history.forgot_at.max(host.replica_ended_at) > Instant::ORIGIN;
        if lacks_voter || has_store && self.world.hosts.iter().any(has_crashed) {
            return None;
        }

        let vacant_at = self.samples.vacant_at;
        (self.message.sent.since(vacant_at) > SURVEY).then(|| {
            format!("the duty has been running since {}, and its voters are connected", time(vacant_at))
        })
    }

    /// Whether the sender has a reason to take healthy hosts for failed.
    fn is_view_obstructed(&self) -> bool {
        if self.has_link_fault() || self.is_recent(self.impaired_until(self.sender())) {
            return true;
        }
        let Some(isolation) = self.world.env.truth.last_isolation(self.message.sender) else { return false };

        // A host that knew of its isolation, and says that it is back in an intact cluster, must blame nobody. One whose operator
        // has removed the others does not look for them, so it cannot know when the isolation ends.
        let has_removed = |other: &SiteHost| {
            self.world.env.truth.has_removed(self.message.sender, other.id, self.message.sent)
        };
        let is_back = isolation.end < self.message.sent
            && !self.others().any(has_removed)
            && isolation.end.since(isolation.start) > NOTICED
            && !self.message.says_partitioned
            && !self.others().any(|host| self.is_disturbed(host));
        self.is_recent(isolation.end) && !is_back
    }

    /// Whether other agents may still take this host for failed or unresponsive.
    fn is_disturbed(&self, host: &SiteHost) -> bool {
        let isolation = self.world.env.truth.last_isolation(host.id);
        self.is_recent(self.impaired_until(host)) || isolation.is_some_and(|span| self.is_recent(span.end))
    }

    /// The last time at which a host's agent or replica was down or frozen, or its disk was slow or failing.
    fn impaired_until(&self, host: &SiteHost) -> Instant {
        let agent =
            if self.world.working(host.id).is_some() { host.run.frozen_until } else { self.world.now };
        let disk = host.slow_until.max(host.slow_syncs_until).max(host.failing_until());
        agent.max(disk).max(host.replica_frozen_until)
    }

    fn has_link_fault(&self) -> bool {
        self.world.env.truth.link_faults_end().is_some_and(|end| self.is_recent(end))
    }

    /// Whether a state that has ended at this time may still show in the message. The first boot is no fault.
    fn is_recent(&self, at: Instant) -> bool {
        at >= FIRST_STEP && self.message.sent.since(at) <= LAG
    }

    fn sender(&self) -> &SiteHost {
        &self.world.hosts[self.message.sender.index()]
    }

    fn others(&self) -> impl Iterator<Item = &SiteHost> {
        let sender = self.message.sender;
        self.world.hosts.iter().filter(move |host| host.id != sender)
    }
}

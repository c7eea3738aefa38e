//! The promises of the manual, as rules about a world. Each has a test that breaks it.

use super::host::{CHECK_EVERY, CHECK_FAILURES, CHECK_TIMEOUTS, Host, Job};
use super::plan::{Scope, Service, name, time};
use super::world::{Process, World};
use crate::network::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use villein_agent::internal::model::drain::is_drain;
use villein_agent::internal::model::service::{self, State};
use villein_agent::internal::model::tags::UNAVAILABLE_TAG;
use villein_agent::limits::CHECK_AWAITED;
use villein_core::member::{Status, Tags};
use villein_core::time::{Duration, Instant};

/// Time for an agent to learn a result, and for the rules to look.
const SLACK: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// After a successful drain, no live balancer has the host.
    DrainedGetsNoTraffic,
    /// A host is drained if and only if the outcomes of its commands say so, also after a restart.
    OutcomeIsTrue,
    /// What is down is announced within the time of its checks, and is not put back in service.
    UnhealthyIsOut,
    /// No check runs much longer than its timeout while its agent lives.
    TimeoutsHold,
    /// When all faults are over, the member lists and the balancers agree with what each host announces.
    Converges,
    /// Then a drain and its end succeed.
    DrainSucceeds,
    /// No agent exits, panics or spins by itself.
    KeepsRunning,
}

impl Rule {
    /// The rules that apply only at times, which a campaign must therefore meet.
    pub(super) const COUNTED: [Rule; 6] = [
        Rule::DrainedGetsNoTraffic,
        Rule::OutcomeIsTrue,
        Rule::UnhealthyIsOut,
        Rule::TimeoutsHold,
        Rule::Converges,
        Rule::DrainSucceeds,
    ];

    /// Name under which the worlds are counted in which the rule has applied.
    pub(super) fn counter(self) -> String {
        format!("worlds with rule {self:?}")
    }
}

#[derive(Clone, Debug)]
pub(super) struct Violation {
    pub(super) rule: Rule,
    pub(super) at: Instant,
    pub(super) what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} broken at {}: {}", self.rule, time(self.at), self.what)
    }
}

/// Checks the rules that must always hold.
#[derive(Default)]
pub(super) struct Judge {
    /// Rules that have had something to decide.
    pub(super) applied: Vec<Rule>,
    /// Subjects that the agent with this number announces as in service, and since when.
    in_service: BTreeMap<(u64, Scope), Instant>,
}

type Verdict = Result<(), (Rule, String)>;

impl Judge {
    pub(super) fn check(&mut self, world: &World<'_>) -> Result<(), Violation> {
        self.check_all(world).map_err(|(rule, what)| Violation { rule, at: world.now, what })
    }

    fn check_all(&mut self, world: &World<'_>) -> Verdict {
        if let Some((host, status)) = world.crashes.first() {
            return Err((
                Rule::KeepsRunning,
                format!("the agent of {} has exited with {status}", name(*host)),
            ));
        }
        for host in &world.hosts {
            for scope in Scope::ALL {
                self.traffic(world, host.id, scope)?;
            }
            let Some(process) = world.working(host.id) else { continue };
            let tags = process.agent.node().local_member().tags;
            for scope in Scope::ALL {
                self.drain_state(world, (host.id, scope), &tags)?;
                self.health(host, process, scope, &tags, world.now)?;
            }
            self.timeouts(host, process, world.now)?;
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, rule: Rule) {
        if !self.applied.contains(&rule) {
            self.applied.push(rule);
        }
    }

    fn require(&mut self, rule: Rule, holds: bool, what: impl FnOnce() -> String) -> Verdict {
        self.apply(rule);
        if holds { Ok(()) } else { Err((rule, what())) }
    }

    fn traffic(&mut self, world: &World<'_>, host: HostId, scope: Scope) -> Verdict {
        for balancer in world.truth.bound_balancers((host, scope), world.now) {
            let loaded = &world.hosts[balancer.index()].loaded;
            let has_it =
                loaded.iter().any(|(service, hosts)| scope.covers(*service) && hosts.contains(&name(host)));
            self.require(Rule::DrainedGetsNoTraffic, !has_it, || {
                format!("{scope:?} of {} is drained, and {} has {loaded:?}", name(host), name(*balancer))
            })?;
        }
        Ok(())
    }

    fn drain_state(
        &mut self,
        world: &World<'_>,
        subject @ (host, scope): (HostId, Scope),
        tags: &Tags,
    ) -> Verdict {
        let Some(is_drained) = is_drained(tags, scope) else { return Ok(()) };
        self.require(Rule::OutcomeIsTrue, world.truth.allows(subject, is_drained, world.now), || {
            format!("{scope:?} of {} is {}drained", name(host), if is_drained { "" } else { "not " })
        })
    }

    fn health(&mut self, host: &Host, process: &Process, scope: Scope, tags: &Tags, now: Instant) -> Verdict {
        let is_in = match scope {
            Scope::Host => host.role.has_check && !tags.contains_key(UNAVAILABLE_TAG.as_bytes()),
            Scope::Service(service) => state(tags, service) == Some(State::Well) && !is_host_drained(tags),
        };
        if !is_in {
            self.in_service.remove(&(process.number, scope));
            return Ok(());
        }
        let in_since = *self.in_service.entry((process.number, scope)).or_insert(now);
        let Some(down_since) = host.down_since(scope, now) else { return Ok(()) };
        // A freeze delays results, and a reload begins the checks anew.
        let undisturbed = process.frozen_until.max(process.reloaded);
        let timeout = CHECK_TIMEOUTS[1];
        let limit = if down_since + SLACK >= in_since {
            down_since.max(undisturbed) + CHECK_EVERY * CHECK_FAILURES + timeout
        } else if in_since <= process.started + SLACK && process.frozen_until == process.started {
            // A stored result is verified by runs that follow each other quickly. Only a command can hang.
            let run = if scope == Scope::Host { timeout + CHECK_AWAITED } else { CHECK_AWAITED };
            undisturbed + run * CHECK_FAILURES
        } else if in_since <= process.frozen_until + SLACK {
            // The result is from before the freeze.
            undisturbed + CHECK_EVERY * CHECK_FAILURES + timeout
        } else {
            down_since
        };
        self.require(Rule::UnhealthyIsOut, now <= limit + SLACK, || {
            let (down_since, in_since) = (time(down_since), time(in_since));
            format!(
                "{scope:?} of {} is down since {down_since}, and in service since {in_since}",
                name(host.id)
            )
        })
    }

    fn timeouts(&mut self, host: &Host, process: &Process, now: Instant) -> Verdict {
        let own = host.children.iter().filter(|((number, _), _)| *number == process.number);
        for (_, child) in own.filter(|(_, child)| child.job == Job::Check && now.since(child.began) > SLACK) {
            let limit = child.began.max(process.frozen_until) + CHECK_TIMEOUTS[1] + SLACK;
            self.require(Rule::TimeoutsHold, now <= limit, || {
                format!("a check of {} runs since {}", name(host.id), time(child.began))
            })?;
        }
        Ok(())
    }
}

/// What still differs from the truth in a world without faults; `None` if nothing does.
pub(super) fn disagreement(world: &World<'_>) -> Option<String> {
    let mut announced = Vec::new();
    for host in &world.hosts {
        let Some(process) = world.working(host.id) else { return Some(format!("{} is down", name(host.id))) };
        let tags = process.agent.node().local_member().tags;
        let is_settled =
            |service: &Service| matches!(state(&tags, *service), Some(State::Well | State::Drained));
        let is_out = tags.contains_key(UNAVAILABLE_TAG.as_bytes()) && !is_host_drained(&tags);
        let services = &host.role.services;
        if is_out || !services.iter().all(is_settled) || service::of(&tags).len() != services.len() {
            return Some(format!(
                "{} is healthy and has {services:?}, but announces {tags:?}",
                name(host.id)
            ));
        }
        announced.push((name(host.id), tags));
    }
    for host in &world.hosts {
        let node = world.process(host.id)?.agent.node();
        for (other, tags) in &announced {
            let seen = node.member(other.as_bytes()).map(|member| (member.status, member.tags));
            if seen != Some((Status::Alive, tags.clone())) {
                return Some(format!("{} sees {other} as {seen:?}, which announces {tags:?}", name(host.id)));
            }
        }
        for (service, loaded) in host.loaded.iter().filter(|_| host.role.is_balancer) {
            let serves = |tags: &Tags| state(tags, *service) == Some(State::Well) && !is_host_drained(tags);
            let wanted: BTreeSet<String> =
                announced.iter().filter(|(_, tags)| serves(tags)).map(|(name, _)| name.clone()).collect();
            if *loaded != wanted && wanted.len() >= world.plan.at_least {
                return Some(format!("{} has {loaded:?} for {service:?}, and not {wanted:?}", name(host.id)));
            }
        }
    }
    None
}

/// Whether these tags announce a drain; `None` if they lack the service.
pub(super) fn is_drained(tags: &Tags, scope: Scope) -> Option<bool> {
    match scope {
        Scope::Host => Some(is_host_drained(tags)),
        Scope::Service(service) => state(tags, service).map(|state| state == State::Drained),
    }
}

fn is_host_drained(tags: &Tags) -> bool {
    tags.get(UNAVAILABLE_TAG.as_bytes()).is_some_and(|why| is_drain(&why.to_string()))
}

fn state(tags: &Tags, service: Service) -> Option<State> {
    service::of(tags).into_iter().find(|known| known.name == service.name()).map(|known| known.state)
}

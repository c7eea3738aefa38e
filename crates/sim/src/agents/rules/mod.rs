//! The promises of the manual, as rules about a world. This file has those that hold at every step, and [`rest`] those
//! that hold when all faults are over. Each has a test that breaks it.

mod backends;
mod consumers;
mod diagnosis;
pub(super) mod instances;
pub(super) mod jobs;
pub(super) mod keys;
pub(super) mod mirror;
mod notifications;
pub(super) mod readers;
mod reloads;
pub(super) mod remedies;
pub(super) mod rest;
mod secrets;
pub(super) mod status;
pub(super) mod suppression;
mod twins;

use super::plan::{Scope, Service, name, time};
use super::site::children::Job;
use super::site::damage::REMOVAL_GOSSIP;
use super::site::inspections::Inspection;
use super::site::machine::{CHECK_EVERY, CHECK_FAILURES, CHECK_TIMEOUTS};
use super::site::{SiteHost, SiteWorld};
use super::truth::Removal;
use crate::network::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use villein_agent::limits::CHECK_AWAITED;
use villein_core::member::{Status, Tags};
use villein_core::time::{Duration, Instant};
use villein_model::out_of_service::{self, OutOfService};
use villein_model::service::{self, State};

/// Time for an agent to learn a result, and for the rules to look.
const SLACK: Duration = Duration::from_secs(1);

/// Time in which a load balancer drops a service that its host announces as out. Files wait up to 10 s for changes to settle.
const FOLLOW: Duration = Duration::from_secs(16);

/// Time in which an agent answers a command that only reads, even if it asks hosts that do not answer.
const ANSWER: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "verbatim")]
pub enum Rule {
    /// After a successful drain, no live load balancer has the host.
    DrainedGetsNoTraffic,
    /// Nor has a client of the Consul API there, unless the drain has named it.
    DrainsReachReaders,
    /// A host is drained if and only if the outcomes of its commands say so, also after a restart.
    OutcomeIsTrue,
    /// What is down is announced within the time of its checks, and is not put back in service.
    UnhealthyIsOut,
    /// What is announced as out leaves each load balancer that is in contact with its host, also right after a start.
    BalancersFollow,
    /// What is dead, drained or gone leaves every consumer within a bound.
    OutInTime,
    /// It does not return while that lasts.
    StaysOut,
    /// `force-leave` on an isolated host takes no member out of service on the other side.
    HeardStaysIn,
    /// Files, DNS, HTTP and the Consul API of a host refuse only while all of them do. Files still follow its own instances,
    /// and catch up with what it has known of others, but never fall behind that.
    ReadyTogether,
    /// A drain that succeeds names each member that it has not asked.
    DrainNamesUnasked,
    /// `status` names a state file that cannot be written.
    WriteFailuresShow,
    /// While a client of keys is not served, the duty has no leader, a load balancer is outdated or the site is down, `status` is not green.
    BrokenIsNotGreen,
    /// A host that reaches no other one blames none of whose trouble it cannot have heard.
    IsolatedBlamesNobody,
    /// Each notification is true of what its sender can observe when it is sent, and a partitioned sender says so.
    MessagesAreTrue,
    /// A container that has been announced stays so while it runs, through restarts of the agent and outages of Docker.
    InstancesStay,
    /// A container that crashes, or is asked to stop, is out at once.
    StoppedIsOut,
    /// No check or handler runs much longer than its timeout while an agent knows of it.
    TimeoutsHold,
    /// `exec` starts on a host only while `-keep` others do not run the command.
    KeepHolds,
    /// The duty never runs on two hosts.
    NoDutyTwice,
    /// No floating address is on two hosts.
    NoAddressTwice,
    /// A confirmed drain is in what each confirming frontend runs.
    DrainIsLoaded,
    /// A reload that is refused applies nothing.
    RefusedIsUnapplied,
    /// One that is taken back restores the generated file, and no other setting.
    RollbackIsPartial,
    /// One that succeeds is in effect, and without `-force` has not broken the site.
    ReloadIsTrue,
    /// No value that was written encrypted is readable on a host that never had its key.
    SecretsStaySecret,
    /// A host with its key reads it. No reload without `-force`, and no import on a host with keys, changes that.
    SecretsStayReadable,
    /// A command that names an instance acts on that instance, and on no other.
    NamedInstanceIsMeant,
    /// Before a drain, a load balancer calls a backend unreachable only if a connection to it has failed since the request.
    ProbesAreTrue,
    /// A command that only reads gets its answer within a bound.
    CommandsAnswer,
    /// No event runs twice on a host, or after a refusal, or on a host that is newer than the event.
    NoEventTwice,
    /// While a majority of the voters is healthy and connected, a client that reaches one of them is served within a bound.
    StoreServes,
    /// A read returns the last acknowledged write, or one whose outcome is unknown.
    KeysAreKept,
    /// No session ends within its TTL of an acknowledged renewal.
    SessionsLast,
    /// At rest, generated files have the last value of their key.
    FilesFollowKeys,
    /// A generated file never lists a mirrored file that is not on the disk.
    ListedFilesExist,
    /// A mirrored file has a value of its key that has passed its check. It is removed only after that key has gone while
    /// another one was there, and nobody else's file is touched.
    MirrorsKeepFiles,
    /// At rest, a mirrored directory and its listing have exactly the keys of the prefix.
    MirrorsFollowKeys,
    /// No instant of the job's schedule runs twice.
    JobRunsOnce,
    /// Two runs of the job never overlap.
    NoJobTwice,
    /// A host that is out of service starts no run, unless it was claiming that already.
    JobAvoidsOut,
    /// At rest, the job runs again.
    JobRunsAgain,
    /// At rest, `status` reports a run that has failed or was lost until the next success, and no job that is healthy or removed.
    JobStatusIsTrue,
    /// No agent exits, panics or spins by itself.
    KeepsRunning,
    /// At rest, member lists and load balancers agree with what each host announces, and the duty runs.
    Converges,
    /// At rest, so do the lists that handlers and clients of `/v1/events` have kept.
    StreamsAddUp,
    /// At rest, so do the lists of clients that watch or poll the Consul API.
    ReadersConverge,
    /// At rest, all consumers have exactly the instances that must get traffic.
    ConsumersAgree,
    /// At rest, each event has run on each host.
    NoEventLost,
    /// At rest, DNS names the healthy instances.
    DnsIsTrue,
    /// At rest, DNS names the host that runs the duty.
    LeaderIsKnown,
    /// At rest, `status` names the failed and the drained hosts.
    StatusIsTrue,
    /// At rest, `status` has a critical problem for each service without a healthy instance, and for no other.
    OutagesAreCritical,
    /// At rest, `status` is clean if nothing is wrong, once its memory of flapping and failed handlers is over.
    StatusIsClean,
    /// At rest, the last word of the handlers of `problem` about each failed host is that it has failed.
    FailuresAreNotified,
    /// At the end, each problem that lasts reaches them, unless something that it depends on is in maintenance or was sent.
    ProblemsAreNotified,
    /// What does not heal within a bound is named by `status`.
    StatusNamesSteps,
    /// The step that the manual gives for it succeeds, and ends both the defect and its problem.
    RemediesWork,
    /// At rest, a drain and its end succeed.
    DrainSucceeds,
}

impl Rule {
    /// The rules that apply only at times, which a campaign must therefore meet.
    pub(super) fn counted() -> impl Iterator<Item = Rule> {
        <Rule as clap::ValueEnum>::value_variants().iter().copied().filter(|rule| *rule != Rule::KeepsRunning)
    }

    /// Those that need a store.
    pub(super) const OF_STORE: [Rule; 4] =
        [Rule::StoreServes, Rule::KeysAreKept, Rule::SessionsLast, Rule::FilesFollowKeys];

    /// Those that need a scheduled job.
    pub(super) const OF_JOB: [Rule; 5] =
        [Rule::JobRunsOnce, Rule::NoJobTwice, Rule::JobAvoidsOut, Rule::JobRunsAgain, Rule::JobStatusIsTrue];

    /// Name under which the worlds are counted in which the rule has applied.
    pub(super) fn counter(self) -> String {
        format!("worlds with rule {self:?}")
    }
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub rule: Rule,
    pub at: Instant,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} violated at {}: {}", self.rule, time(self.at), self.what)
    }
}

/// Checks the rules that must always hold.
#[derive(Default)]
pub(super) struct Oracle {
    /// The only rule that counts; `None` for all.
    only: Option<Rule>,
    /// Rules that have had something to decide.
    pub(super) applied: Vec<Rule>,
    /// Subjects that a run of an agent announces as in service, and since when.
    in_service: BTreeMap<(HostId, u64, Scope), Instant>,
    /// Instances that a load balancer has although nothing keeps it from dropping them, and since when.
    overdue: BTreeMap<(HostId, HostId, Service), Instant>,
    announced: instances::Announced,
    consumers: BTreeMap<HostId, consumers::Memory>,
    /// The clients that wait for the store although it should work for them, and since when.
    unserved: BTreeMap<HostId, Instant>,
    diagnosis: diagnosis::Diagnosis,
    samples: notifications::Samples,
    /// The editions that have been in effect while a host had one that should not be.
    seen_editions: BTreeSet<u64>,
    mirrored: mirror::LoadedFiles,
}

pub(super) type Verdict = Result<(), (Rule, String)>;

impl Oracle {
    pub(super) fn new(only: Option<Rule>) -> Oracle {
        Oracle { only, ..Oracle::default() }
    }

    pub(super) fn check(&mut self, world: &SiteWorld<'_>) -> Result<(), Violation> {
        self.check_all(world).map_err(|(rule, what)| Violation { rule, at: world.now, what })
    }

    /// The rules that ask the agents, or wait for commands to end.
    pub(super) fn check_commands(&mut self, world: &mut SiteWorld<'_>) -> Verdict {
        self.notifications(world)?;
        self.diagnosis(world)?;
        self.secrets(world)?;
        self.mirrors(world)?;
        self.reloads(world)?;
        self.twins(world)?;
        self.backends(world)?;

        world.follow_inspections();
        for Inspection { host, command, sent, .. } in &world.env.inspections {
            let since = world.hosts[host.index()].run.frozen_until.max(*sent);
            self.require(Rule::CommandsAnswer, world.now <= since + ANSWER, || {
                format!("{} has not answered {command} since {}", name(*host), time(*sent))
            })?;
        }
        Ok(())
    }

    fn check_all(&mut self, world: &SiteWorld<'_>) -> Verdict {
        if let Some((host, status)) = world.env.crashes.first() {
            return Err((
                Rule::KeepsRunning,
                format!("the agent on {} exited with status {status}", name(*host)),
            ));
        }
        let overdue = std::mem::take(&mut self.overdue);
        for host in &world.hosts {
            for scope in Scope::ALL {
                self.traffic(world, host.id, scope)?;
            }
            if world.working(host.id).is_none() {
                continue;
            }
            let tags = host.agent.node().local_member().tags;
            for scope in Scope::ALL {
                self.drain_state(world, (host.id, scope), &tags)?;
                self.health(host, scope, &tags, world.now)?;
            }
            self.proxies(world, host.id, &tags, &overdue)?;
            self.timeouts(host, world.now)?;
        }
        self.instances(world)?;
        self.readers(world)?;
        self.consumers(world)?;
        self.keys(world)?;
        self.jobs(world)?;
        self.forced_leaves(world)?;
        self.reports(world)?;
        if world.env.plan.features.has_site {
            self.site(world)?;
        }
        self.singletons(world)
    }

    fn forced_leaves(&mut self, world: &SiteWorld<'_>) -> Verdict {
        let truth = &world.env.truth;
        for &Removal { on: isolated, removed, at, .. } in &truth.forced_leaves {
            // A removal that is still gossiped when the partition ends counts as in Serf.
            let is_only_in_states =
                truth.isolation_at(isolated, at).is_some_and(|time| time.end >= at + REMOVAL_GOSSIP);
            if !is_only_in_states || world.hosts[removed.index()].history.has_ever_left() {
                continue;
            }
            for host in world.hosts.iter().filter(|host| host.id != isolated && host.exit.is_none()) {
                let status = host.agent.node().member(name(removed).as_bytes()).map(|member| member.status);
                self.require(Rule::HeardStaysIn, status != Some(Status::Leaving), || {
                    format!("{} has never left, but {} has it as leaving", name(removed), name(host.id))
                })?;
            }
        }
        Ok(())
    }

    /// The rules about what commands must tell the operator.
    fn reports(&mut self, world: &SiteWorld<'_>) -> Verdict {
        for (host, member, is_named) in &world.env.truth.unasked {
            self.require(Rule::DrainNamesUnasked, *is_named, || {
                format!("a drain on {} has neither asked nor named {}", name(*host), name(*member))
            })?;
        }
        for (host, path, is_named) in &world.env.truth.unwritable_files {
            self.require(Rule::WriteFailuresShow, *is_named, || {
                format!("{path} cannot be written, but status on {} does not say so", name(*host))
            })?;
        }
        Ok(())
    }

    /// The rules against too much of something.
    fn singletons(&mut self, world: &SiteWorld<'_>) -> Verdict {
        let truth = &world.env.truth;
        if let Some(spare) = truth.spare_hosts.iter().min() {
            self.require(Rule::KeepHolds, *spare >= 0, || format!("exec ran on {} hosts too many", -spare))?;
        }
        if truth.events.have_run() {
            self.require(Rule::NoEventTwice, truth.events.surplus.is_empty(), || {
                truth.events.surplus.join("; ")
            })?;
        }
        let leaders: Vec<String> =
            world.hosts.iter().filter(|host| host.runs_duty()).map(|host| name(host.id)).collect();
        if !leaders.is_empty() {
            self.require(Rule::NoDutyTwice, leaders.len() == 1, || format!("the duty runs on {leaders:?}"))?;
        }
        Ok(())
    }

    fn proxies(
        &mut self,
        world: &SiteWorld<'_>,
        host: HostId,
        tags: &Tags,
        before: &BTreeMap<(HostId, HostId, Service), Instant>,
    ) -> Verdict {
        let now = world.now;
        // A load balancer that misses more members may take itself for partitioned, and then holds its files.
        let down = world.hosts.iter().filter(|host| world.working(host.id).is_none()).count();
        if world.env.plan.at_least > 0 || down > 1 || world.env.truth.is_network_unsettled(now) {
            return Ok(());
        }
        // After a failure, a load balancer pauses for up to 5 minutes.
        let is_able = |proxy: &&SiteHost| {
            proxy.role.is_proxy
                && world.working(proxy.id).is_some()
                && proxy.bad_reload.1.max(proxy.full_until) == Instant::ORIGIN
                && now > proxy.slow_until
                && proxy.agent.node().others_live()
        };
        for proxy in world.hosts.iter().filter(is_able) {
            for (&service, servers) in &proxy.loaded {
                if servers.contains(&name(host)) && !serves(tags, service) {
                    let key = (proxy.id, host, service);
                    let since = before.get(&key).map_or(now, |since| *since).max(proxy.reloaded);
                    self.overdue.insert(key, since);
                    self.require(Rule::BalancersFollow, now <= since + FOLLOW, || {
                        format!(
                            "{service:?} on {} has been out of service since {}, but {} still lists it",
                            name(host),
                            time(since),
                            name(proxy.id)
                        )
                    })?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn require(&mut self, rule: Rule, holds: bool, what: impl FnOnce() -> String) -> Verdict {
        if !self.applied.contains(&rule) {
            self.applied.push(rule);
        }
        if holds || self.only.is_some_and(|only| only != rule) { Ok(()) } else { Err((rule, what())) }
    }

    fn traffic(&mut self, world: &SiteWorld<'_>, host: HostId, scope: Scope) -> Verdict {
        let bound = world.env.truth.bound_balancers((host, scope), world.now);
        for proxy in bound.filter(|id| world.hosts[id.index()].role.is_proxy) {
            let loaded = &world.hosts[proxy.index()].loaded;
            let has_it =
                loaded.iter().any(|(service, hosts)| scope.covers(*service) && hosts.contains(&name(host)));
            self.require(Rule::DrainedGetsNoTraffic, !has_it, || {
                format!("{scope:?} of {} is drained, but {} lists {loaded:?}", name(host), name(*proxy))
            })?;
        }
        Ok(())
    }

    fn drain_state(
        &mut self,
        world: &SiteWorld<'_>,
        subject @ (host, scope): (HostId, Scope),
        tags: &Tags,
    ) -> Verdict {
        let Some(is_drained) = is_drained(tags, scope) else { return Ok(()) };
        self.require(Rule::OutcomeIsTrue, world.env.truth.allows(subject, is_drained, world.now), || {
            format!("{scope:?} of {} is {}drained", name(host), if is_drained { "" } else { "not " })
        })
    }

    fn health(&mut self, host: &SiteHost, scope: Scope, tags: &Tags, now: Instant) -> Verdict {
        let is_in = match scope {
            Scope::Host => host.role.has_check && out_of_service::is_in_service(tags),
            Scope::Service(service) => state(tags, service) == Some(State::Well) && !is_host_drained(tags),
        };
        if !is_in {
            self.in_service.remove(&(host.id, host.run.number, scope));
            return Ok(());
        }
        let in_since = *self.in_service.entry((host.id, host.run.number, scope)).or_insert(now);
        let Some(down_since) = host.down_since(scope, now) else { return Ok(()) };
        // A freeze delays results, and a reload begins the checks anew.
        let undisturbed = host.run.frozen_until.max(host.reloaded);
        let timeout = CHECK_TIMEOUTS[1];
        let limit = if down_since + SLACK >= in_since {
            down_since.max(undisturbed) + CHECK_EVERY * CHECK_FAILURES + timeout
        } else if in_since <= host.run.started + SLACK && host.run.frozen_until == host.run.started {
            // A stored result is verified by runs that follow each other quickly. Only a command can hang.
            let run = if scope == Scope::Host { timeout + CHECK_AWAITED } else { CHECK_AWAITED };
            undisturbed + run * CHECK_FAILURES
        } else if in_since <= host.run.frozen_until + SLACK {
            // The result is from before the freeze.
            undisturbed + CHECK_EVERY * CHECK_FAILURES + timeout
        } else {
            down_since
        };
        self.require(Rule::UnhealthyIsOut, now <= limit + SLACK, || {
            let (down_since, in_since) = (time(down_since), time(in_since));
            format!(
                "{scope:?} of {} has been down since {down_since}, but in service since {in_since}",
                name(host.id)
            )
        })
    }

    fn timeouts(&mut self, host: &SiteHost, now: Instant) -> Verdict {
        let own = host.children.values().filter(|child| child.run == host.run.number);
        for child in
            own.filter(|child| matches!(child.job, Job::Check | Job::User) && now.since(child.since) > SLACK)
        {
            let limit = child.since.max(host.run.frozen_until) + CHECK_TIMEOUTS[1] + SLACK;
            self.require(Rule::TimeoutsHold, now <= limit, || {
                format!(
                    "a child process on {} ({:?}) has been running since {}",
                    name(host.id),
                    child.job,
                    time(child.since)
                )
            })?;
        }
        Ok(())
    }
}

/// Whether these tags announce a drain; `None` if they lack the service.
pub(super) fn is_drained(tags: &Tags, scope: Scope) -> Option<bool> {
    match scope {
        Scope::Host => Some(is_host_drained(tags)),
        Scope::Service(service) => state(tags, service).map(|state| state == State::Drained),
    }
}

/// Whether these tags ask for the traffic of a service.
fn serves(tags: &Tags, service: Service) -> bool {
    state(tags, service) == Some(State::Well) && out_of_service::is_in_service(tags)
}

fn is_host_drained(tags: &Tags) -> bool {
    OutOfService::of(tags).is_some_and(|out| out.is_drained())
}

fn state(tags: &Tags, service: Service) -> Option<State> {
    service::of(tags)
        .into_iter()
        .find(|known| known.name.eq_ignore_ascii_case(service.name()))
        .map(|known| known.state)
}

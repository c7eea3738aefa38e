//! The rules that hold at every step for every consumer and every kind of instance.

use std::collections::BTreeMap;

use super::{Oracle, Rule, SLACK, Verdict};
use crate::agents::plan::{name, time};
use crate::agents::run::LOOK;
use crate::agents::site::consumers::Consumer;
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::instances::{Instance, label, service_at};
use crate::agents::truth::traffic::{Cause, Exclusion};
use crate::network::HostId;
use villein_core::time::{Duration, Instant};

/// Time in which news reaches an agent that is in contact with its source, also after a short loss of all packets.
const SPREAD: Duration = Duration::from_secs(4);

/// Time in which an agent gives up a member whose end nobody has witnessed: it may be restarting, and a minority waits.
const GIVE_UP: Duration = Duration::from_secs(65);

/// Longest time for which files wait for changes to settle.
const SETTLE: Duration = Duration::from_secs(10);

/// What the rules remember about the consumers of one host.
#[derive(Default)]
pub(super) struct Memory {
    /// Instances that the host has rightly dropped, and when.
    dropped: BTreeMap<Instance, Instant>,
    /// The last time at which `at_least` has held the file of each service.
    held: BTreeMap<&'static str, Instant>,
    /// The last time at which the files have lacked news about each instance.
    unwritten: BTreeMap<Instance, Instant>,
    /// The last time at which the HTTP API has listed the instances.
    listed_at: Instant,
    /// The last time until then at which the files have changed.
    written_at: Instant,
    /// The lists of the previous step.
    lists: Vec<(Consumer, Vec<Instance>)>,
}

impl Oracle {
    pub(super) fn consumers(&mut self, world: &SiteWorld<'_>) -> Verdict {
        for host in world.hosts.iter().filter(|host| host.role.has_apis) {
            let mut memory = self.consumers.remove(&host.id).unwrap_or_default();
            let truth = &world.env.truth;
            memory.dropped.retain(|instance, at| {
                *at > host.history.forgot_at
                    && !truth.excluded[instance].is_empty()
                    && truth.eligible_at.get(instance).is_none_or(|eligible| eligible <= at)
            });
            let lists = host.consumers();
            if world.working(host.id).is_some() {
                self.readiness(host, &lists, &memory, world.now)?;
            }
            if host.role.is_proxy {
                memory.note_unwritten(world, host, &lists);
            }
            if host.answers.http.is_some() {
                for (consumer, listed) in &lists {
                    self.traffic_of(world, host, (*consumer, listed), &memory)?;
                }
                memory.listed_at = world.now;
                if list_of(&lists, Consumer::Files) != list_of(&memory.lists, Consumer::Files) {
                    memory.written_at = world.now;
                }
                memory.note_dropped(world, host, list_of(&lists, Consumer::Http));
            }
            self.consumers.insert(host.id, Memory { lists, ..memory });
        }
        Ok(())
    }

    fn readiness(
        &mut self,
        host: &SiteHost,
        lists: &[(Consumer, Vec<Instance>)],
        memory: &Memory,
        now: Instant,
    ) -> Verdict {
        let answers = &host.answers;
        let ready @ [dns, http, consul] = [answers.dns.is_some(), answers.http.is_some(), answers.has_consul];

        // Without its stored instances, an agent has nothing to catch up with until it has first answered.
        let knows_no_others = host.history.run_without_catalog == Some(host.run.number)
            && answers.answered_at <= host.run.started;

        // A host always knows its own instances, and its files have the others as it has last known them. If it has lost
        // what was not on the disk, that is any state since it has last written them.
        let has_forgotten = host.history.forgot_at >= memory.listed_at;
        let is_last_known =
            |at: &Instant| *at + SLACK * 2 >= memory.listed_at || has_forgotten && *at > memory.written_at;
        let may_change = |instance: &Instance| {
            let unwritten = memory.unwritten.get(instance).filter(|_| !knows_no_others);
            instance.0 == host.id || unwritten.is_some_and(is_last_known)
        };
        let fixed = |lists: &[(Consumer, Vec<Instance>)]| -> Vec<Instance> {
            list_of(lists, Consumer::Files).iter().filter(|instance| !may_change(instance)).copied().collect()
        };

        // An update that has begun is completed.
        let has_written = fixed(lists) != fixed(&memory.lists)
            && now > answers.answered_at.max(able_since(host, Consumer::Files)) + SLACK * 2;
        self.require(Rule::ReadyTogether, dns == http && http == consul && !has_written, || {
            let files = if has_written { ", but a file has changed" } else { "" };
            format!("on {}, the readiness of DNS, HTTP and the Consul API is {ready:?}{files}", name(host.id))
        })
    }

    fn traffic_of(
        &mut self,
        world: &SiteWorld<'_>,
        host: &SiteHost,
        (consumer, listed): (Consumer, &[Instance]),
        memory: &Memory,
    ) -> Verdict {
        let able = able_since(host, consumer);
        for instance in listed {
            let causes = &world.env.truth.excluded[instance];
            let Some((known, cause)) = causes
                .iter()
                .map(|one| (known_at(world, host, instance.0, one), one))
                .min_by_key(|(known, _)| *known)
            else {
                continue;
            };
            let describe = |verb: &str| {
                let (instance, noticed, host) = (label(*instance), time(cause.noticed), name(host.id));
                format!(
                    "{instance} is out since {noticed} ({:?}), but {consumer:?} on {host} {verb}",
                    cause.cause
                )
            };
            let is_back = !list_of(&memory.lists, consumer).contains(instance)
                && memory
                    .dropped
                    .get(instance)
                    .is_some_and(|at| consumer == Consumer::Http || world.now > able.max(*at) + SLACK);
            self.require(Rule::StaysOut, !is_back, || describe("has it again"))?;
            let lag = match consumer {
                Consumer::Http | Consumer::Dns => Duration::ZERO,
                Consumer::Files => SETTLE + SLACK,
                Consumer::Handlers | Consumer::Stream => SLACK * 3,
                Consumer::Reader(at) => host.role.readers[at].interval.unwrap_or_default() + SLACK,
            };
            let held = if consumer == Consumer::Files { memory.held_at(*instance) } else { Instant::ORIGIN };
            self.require(Rule::OutInTime, world.now <= known.max(able).max(held) + lag, || {
                describe("still has it")
            })?;
        }
        Ok(())
    }
}

impl Memory {
    /// Notes what the host may know ahead of its files. Silence is no news once it has stopped trusting its member list.
    fn note_unwritten(
        &mut self,
        world: &SiteWorld<'_>,
        host: &SiteHost,
        lists: &[(Consumer, Vec<Instance>)],
    ) {
        let believes_silence = world.now <= host.answers.answered_at + SPREAD;
        for (instance, causes) in &world.env.truth.excluded {
            let is_written = list_of(lists, Consumer::Files).contains(instance);
            let is_wrong = if is_written {
                causes.iter().any(|one| believes_silence || one.cause != Cause::HostAbsent)
            } else {
                causes.is_empty()
            };
            let lags = if host.answers.http.is_some() {
                is_written != list_of(lists, Consumer::Http).contains(instance)
            } else {
                // An agent that answers no client still hears of drains.
                is_written && world.may_be_drained(&world.hosts[instance.0.index()], instance.1)
            };

            // An agent that is about to exit answers nobody, but still learns of failures.
            let is_unobserved = host.exit.is_none()
                && world.working(host.id).is_none()
                && world.now <= self.listed_at + SPREAD
                && host.history.may_have_bad_news(instance.0);

            // The operator's word needs no contact with the cluster.
            let is_removed = is_written && world.env.truth.has_removed(host.id, instance.0, world.now);

            // It may have seen a restart begin as a leave, between its last answer and the start of its doubt.
            let is_last_news = host.answers.http.is_none()
                && world.now <= self.listed_at + LOOK
                && world.hosts[instance.0.index()].is_ending();

            if is_wrong || lags || is_unobserved || is_removed || is_last_news {
                self.unwritten.insert(*instance, world.now);
            }
        }
    }

    /// Notes the instances that the host lacks, once no older news about them can be under way.
    fn note_dropped(&mut self, world: &SiteWorld<'_>, host: &SiteHost, listed: &[Instance]) {
        for (instance, causes) in &world.env.truth.excluded {
            let is_known = |one: &Exclusion| {
                one.cause == Cause::HostAbsent && has_witnessed(world, host, instance.0)
                    || known_at(world, host, instance.0, one) <= world.now
            };
            if !causes.is_empty()
                && !self.dropped.contains_key(instance)
                && !listed.contains(instance)
                && causes.iter().any(is_known)
            {
                self.dropped.insert(*instance, world.now);
            }
        }
        for service in world.services() {
            if listed.iter().filter(|(_, port)| service_at(*port) == service).count()
                < world.env.plan.at_least
            {
                self.held.insert(service, world.now);
            }
        }
    }

    fn held_at(&self, (_, port): Instance) -> Instant {
        self.held.get(service_at(port)).copied().unwrap_or_default()
    }
}

fn list_of(lists: &[(Consumer, Vec<Instance>)], wanted: Consumer) -> &[Instance] {
    lists.iter().find(|(consumer, _)| *consumer == wanted).map_or(&[], |(_, listed)| listed)
}

/// Time from which nothing on its own host holds a consumer back.
fn able_since(host: &SiteHost, consumer: Consumer) -> Instant {
    let after =
        |end: Instant, seconds| if end == Instant::ORIGIN { end } else { end + Duration::from_secs(seconds) };
    let disk = after(host.slow_until, 10).max(host.run.frozen_until);
    match consumer {
        // After a failure, a load balancer pauses for up to 5 minutes.
        Consumer::Files => disk.max(host.reloaded).max(after(host.bad_reload.1.max(host.full_until), 300)),
        Consumer::Handlers => disk,
        // The client connects within 3 s.
        Consumer::Stream => disk + SLACK * 3,
        Consumer::Http | Consumer::Dns | Consumer::Reader(_) => host.run.frozen_until,
    }
}

fn has_witnessed(world: &SiteWorld<'_>, host: &SiteHost, owner: HostId) -> bool {
    let absence = world.hosts[owner.index()].history.absence.iter();
    absence.flat_map(|absence| absence.witnesses.iter().flatten()).any(|(witness, _)| *witness == host.id)
}

/// Time by which the agent of a host must know of an exclusion. It moves on while something is in the way.
fn known_at(world: &SiteWorld<'_>, host: &SiteHost, owner: HostId, exclusion: &Exclusion) -> Instant {
    let source = match &world.hosts[owner.index()].history.absence {
        Some(absence) if exclusion.cause == Cause::HostAbsent => {
            let witnesses = absence.witnesses.iter().flatten();
            let running = witnesses
                .filter_map(|(id, run)| world.working(*id).filter(|witness| witness.run.number == *run));
            let told = running.map(|witness| world.contact(host, witness).max(absence.noticed_at()));
            let alone =
                exclusion.noticed.max(host.run.frozen_until).max(world.env.truth.settled_at()) + GIVE_UP;
            told.fold(alone, Instant::min)
        }
        _ => world.working(owner).map_or(world.now, |owner| {
            world.contact(host, owner).max(exclusion.noticed).max(owner.reveals_loss_at(host))
        }),
    };
    source.max(host.answers.refused_at) + SPREAD
}

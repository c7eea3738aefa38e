//! The rules about `status` at rest. Each function says what differs from the truth; `None` if nothing does.

use std::collections::BTreeSet;

use super::instances::seen_by;
use super::rest::{expected, present, tags_of};
use super::{is_drained, jobs};
use crate::agents::plan::{BATCH, REPORTING, Scope, name};
use crate::agents::site::docker::State as Run;
use crate::agents::site::keys::stored;
use crate::agents::site::twins::POOL;
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::Removal;
use crate::agents::truth::history::End;
use crate::agents::truth::instances::{Target, service_at};
use crate::network::HostId;
use villein_core::member::Status;
use villein_core::time::{Duration, Instant};
use villein_model::service::State;
use villein_model::status_items::title;

/// Time for which `status` must report a service that has vanished. The manual has 10 minutes.
const MISSED: Duration = Duration::from_mins(9);

/// Time in which a removal nearly always reaches all agents after a partition. Its gossip is over, so only their periodic
/// exchanges carry it.
const SPREAD: Duration = Duration::from_mins(4);

/// Further time for an agent that has had no such exchange. They are skipped at random, so by estimate one agent in 100,000 has
/// none in both times together.
pub(in crate::agents) const LATE_SPREAD: Duration = Duration::from_mins(6);

/// Whether `status` must report a host as failed; `None` if no agent need know how it has ended.
fn has_failed(world: &SiteWorld<'_>, host: &SiteHost) -> Option<bool> {
    let Some(absence) = &host.history.absence else { return Some(false) };

    // A `force-leave` counts once its news has spread. If its agent has ended before, it may or may not have.
    let mut removals = removals_of(world, host).peekable();
    if removals.peek().is_some() {
        return removals.any(|removal| has_spread(world, removal)).then_some(false);
    }

    let witnesses = absence.witnesses.as_ref()?;
    let remembers = |(id, _): &(HostId, u64)| {
        let witness = &world.hosts[id.index()];
        !witness.is_retired && witness.history.forgot_at < absence.time.start
    };
    match absence.end {
        End::Crash => witnesses.iter().any(remembers).then_some(true),
        // An agent forgets a leave when it restarts, so it cannot correct one that has missed it.
        End::Leave if !host.history.has_shut_down(absence) => {
            let is_running =
                |(id, run): &(HostId, u64)| world.running(*id).is_some_and(|one| one.run.number == *run);
            let all_know = witnesses.iter().filter(|one| remembers(one)).count() == present(world).count();
            // In Serf's dialect, a leave looks like a failure to those that have missed its intent.
            (all_know || !host.role.speaks_serf && witnesses.iter().any(is_running)).then_some(false)
        }
        _ => None,
    }
}

/// Each `force-leave` of a host during its present absence.
fn removals_of<'w>(world: &'w SiteWorld<'_>, host: &'w SiteHost) -> impl Iterator<Item = &'w Removal> {
    let is_current = |removal: &&Removal| {
        let absence = host.history.absence.as_ref();
        removal.removed == host.id && absence.is_some_and(|absence| removal.at >= absence.time.start)
    };
    world.env.truth.forced_leaves.iter().filter(is_current)
}

/// Time by which the agent that has removed a host has told all others; `None` if it has ended.
fn spread_at(world: &SiteWorld<'_>, removal: &Removal) -> Option<Instant> {
    let remover = world.running(removal.on).filter(|host| host.run.number == removal.run)?;
    present(world).map(|host| world.contact(host, remover) + SPREAD).max()
}

fn has_spread(world: &SiteWorld<'_>, removal: &Removal) -> bool {
    spread_at(world, removal).is_some_and(|at| at <= world.now)
}

/// Whether the news of a `force-leave` may still be under way.
pub(in crate::agents) fn awaits_removal(world: &SiteWorld<'_>) -> bool {
    let mut removals = world.hosts.iter().flat_map(|host| removals_of(world, host));
    removals.any(|removal| spread_at(world, removal).is_some_and(|at| at > world.now))
}

/// Whether an agent still has a host as failed whose `force-leave` should have reached it.
pub(in crate::agents) fn lacks_removal(world: &SiteWorld<'_>) -> bool {
    let is_removed = |host: &&SiteHost| removals_of(world, host).any(|removal| has_spread(world, removal));
    world.hosts.iter().filter(is_removed).any(|removed| {
        let mut members =
            present(world).filter_map(|host| host.agent.node().member(name(removed.id).as_bytes()));
        members.any(|member| member.status == Status::Failed)
    })
}

/// Whether some agent must remember that [`BATCH`] has had an instance.
fn remembers_batch(world: &SiteWorld<'_>) -> bool {
    present(world).map(|host| &host.history).any(|history| {
        history.saw_batch > history.forgot_at
            && world.now.since(history.saw_batch) < MISSED
            && !history.has_stepped_clock
    })
}

/// Whether `status` has a problem that only the memory of agents can tell.
pub(in crate::agents) fn depends_on_memory(world: &SiteWorld<'_>) -> bool {
    world.hosts.iter().any(|host| has_failed(world, host) == Some(true))
        || remembers_batch(world) && unavailable(world).contains(BATCH)
}

/// Judges the answers that `status` has last given.
pub(in crate::agents) fn hosts(world: &SiteWorld<'_>) -> Option<String> {
    // The rule `OutcomeIsTrue` compares these announcements with the outcomes of commands.
    let has_drain =
        |host: &&SiteHost| Scope::ALL.iter().any(|scope| is_drained(&tags_of(host), *scope) == Some(true));
    present(world).find_map(|host| {
        let Some(status) = &host.status else {
            return Some(format!("status on {} did not respond", name(host.id)));
        };
        let faults = status.faults.iter().filter(|fault| fault.kind == "failed");
        let reported_failed: BTreeSet<String> =
            faults.flat_map(|fault| &fault.hosts).map(ToString::to_string).collect();
        // An agent in Serf's dialect cannot ask the others.
        let is_failed = |other: &&SiteHost| {
            let verdict = has_failed(world, other).filter(|_| !host.role.speaks_serf || !other.is_retired);
            verdict.unwrap_or_else(|| reported_failed.contains(&name(other.id)))
        };
        let failed: BTreeSet<String> =
            world.hosts.iter().filter(is_failed).map(|host| name(host.id)).collect();
        let items = status
            .lists
            .iter()
            .filter(|list| list.title == title::OUT_OF_SERVICE)
            .flat_map(|list| &list.items);
        let items = items.filter(|item| item.text.to_string().contains("drained"));
        let reported_drained: BTreeSet<String> = items.map(|item| item.name.to_string()).collect();
        // The drain of a registered service lasts without an instance, and is then not announced.
        let is_drained = |other: &&SiteHost| {
            has_drain(other)
                || seen_by(other, other.id).into_values().any(|state| state == State::Drained)
                || reported_drained.contains(&name(other.id))
                    && (world.env.truth.instances.may_be_drained(other, Target::App)
                        || other.twins.may_have_drain())
        };
        let drained: BTreeSet<String> = present(world).filter(is_drained).map(|host| name(host.id)).collect();
        let (reported, wanted) = (
            (status.alive as usize, reported_failed, &reported_drained),
            (present(world).count(), failed, &drained),
        );
        (reported != wanted).then(|| {
            format!(
                "status on {} reports {reported:?} as alive, failed and drained, expected {wanted:?}",
                name(host.id)
            )
        })
    })
}

/// The services that have no healthy instance. The files of the load balancers name all but [`BATCH`].
fn unavailable(world: &SiteWorld<'_>) -> BTreeSet<String> {
    let served: Vec<&str> = expected(world).into_iter().map(|(_, port)| service_at(port)).collect();
    let counts = |service: &&str| *service != BATCH || world.env.truth.instances.has_had_batch();
    world
        .services()
        .into_iter()
        .filter(counts)
        .filter(|service| !served.contains(service))
        .map(str::to_owned)
        .collect()
}

pub(in crate::agents) fn outages(world: &SiteWorld<'_>) -> Option<String> {
    let mut wanted = unavailable(world);
    let is_batch_optional = !remembers_batch(world) && wanted.remove(BATCH);
    // An agent in Serf's dialect cannot ask the load balancers what their files need.
    present(world).filter(|host| !host.role.speaks_serf).find_map(|host| {
        let status = host.status.as_ref()?;
        let critical =
            status.faults.iter().filter(|fault| fault.kind == "unavailable" && fault.weight == "bad");
        let reported: BTreeSet<String> = critical
            .map(|fault| fault.subject.to_string().to_lowercase())
            .filter(|service| service != POOL && (service != BATCH || !is_batch_optional))
            .collect();
        let is_wrong = reported != wanted || !wanted.is_empty() && status.verdict == "well";
        is_wrong.then(|| {
            format!("status on {} reports {reported:?} as unavailable, expected {wanted:?}", name(host.id))
        })
    })
}

/// Whether all hosts, services, the duty and the job are in order. Drains are, while other instances serve.
pub(in crate::agents) fn is_nothing_wrong(world: &SiteWorld<'_>) -> bool {
    // A member of Serf is worth a warning where `exec` is allowed, and so are two spellings of a name and a wrong clock.
    let is_in_order = |host: &SiteHost| {
        !host.is_retired
            && !host.role.speaks_serf
            && !host.history.has_respelled
            && host.clock_ahead == 0
            && world.env.truth.instances.is_registered(host, REPORTING).is_some()
            && host.docker.containers.values().all(|one| one.state == Run::Running)
    };
    let has_leader = !world.env.plan.has_duty || world.hosts.iter().any(|host| host.runs_duty());
    has_leader
        && !world.env.plan.features.has_twins
        && !is_left_with_one_voter(world)
        && !jobs::is_stranded(world)
        && unavailable(world).is_empty()
        && world.hosts.iter().all(is_in_order)
}

/// Whether the duty depends on a single voter, and too few hosts are in service for more.
fn is_left_with_one_voter(world: &SiteWorld<'_>) -> bool {
    let newest = world.hosts.iter().filter_map(|host| stored(host)?.list).max_by_key(|list| list.version);
    let in_service = present(world).filter(|host| is_drained(&tags_of(host), Scope::Host) != Some(true));
    world.env.plan.has_duty
        && newest.is_some_and(|list| list.seats.iter().filter(|seat| seat.votes).count() == 1)
        && in_service.count() < 3
}

pub(in crate::agents) fn false_problem(world: &SiteWorld<'_>) -> Option<String> {
    present(world).find_map(|host| {
        let status = host.status.as_ref().filter(|status| status.verdict != "well")?;
        Some(format!("status on {} reports: {} {:?}", name(host.id), status.headline, status.faults))
    })
}

/// The hosts that `status` has last reported as failed on the first host with a handler of `problem`.
pub(in crate::agents) fn failed_for_notifier<'a>(
    world: &'a SiteWorld<'_>,
) -> impl Iterator<Item = String> + 'a {
    let notifier = present(world).find(|host| host.role.has_listeners && !host.role.speaks_serf);
    let faults = notifier.and_then(|host| host.status.as_ref()).into_iter().flat_map(|status| &status.faults);
    let certain = |failed: &String| {
        world.hosts.iter().any(|host| name(host.id) == *failed && has_failed(world, host) == Some(true))
    };
    faults
        .filter(|fault| fault.kind == "failed")
        .flat_map(|fault| &fault.hosts)
        .map(ToString::to_string)
        .filter(certain)
}

pub(in crate::agents) fn unnotified(world: &SiteWorld<'_>) -> Option<String> {
    let notified: Vec<&String> = world.env.truth.alerts.failed_hosts().collect();
    let missed = failed_for_notifier(world).find(|host| !notified.contains(&host))?;
    Some(format!("{missed} has failed, but the handlers know only of {notified:?}"))
}

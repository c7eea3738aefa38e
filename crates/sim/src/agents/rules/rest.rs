//! The rules that hold at rest. Each function says what still differs from the truth; `None` if nothing does.

use super::{instances, is_drained, is_host_drained, serves, state};
use crate::agents::plan::{APP, Scope, Service, VOTERS, name};
use crate::agents::site::docker::State as Run;
use crate::agents::site::listeners::Folded;
use crate::agents::site::{SiteHost, SiteWorld};
use std::collections::BTreeSet;
use std::net::IpAddr;
use villein_agent::internal::model::service::{self, State};
use villein_agent::internal::model::tags::UNAVAILABLE_TAG;
use villein_agent::internal::ops::status::title;
use villein_core::member::{Status, Tags};

/// The hosts that are not gone for good.
pub(in crate::agents) fn present<'w>(world: &'w SiteWorld<'_>) -> impl Iterator<Item = &'w SiteHost> {
    world.hosts.iter().filter(|host| !host.is_retired)
}

fn tags_of(host: &SiteHost) -> Tags {
    host.agent.node().local_member().tags
}

pub(super) fn serving<'w>(world: &'w SiteWorld<'_>, service: Service) -> impl Iterator<Item = &'w SiteHost> {
    present(world).filter(move |host| serves(&tags_of(host), service))
}

/// Compares what hosts announce with their configuration, and all member lists, load balancers and the duty with that.
pub(in crate::agents) fn disagreement(world: &SiteWorld<'_>) -> Option<String> {
    if let Some(host) = present(world).find(|host| world.working(host.id).is_none()) {
        return Some(format!("{} is down", name(host.id)));
    }
    let of_host = |host| {
        announcement(host)
            .or_else(|| member_list(world, host))
            .or_else(|| proxy(world, host))
            .or_else(|| instances::disagreement(world, host))
    };
    present(world).find_map(of_host).or_else(|| duty(world))
}

fn announcement(host: &SiteHost) -> Option<String> {
    let (tags, services) = (tags_of(host), &host.role.services);
    let is_settled = |service: &Service| matches!(state(&tags, *service), Some(State::Well | State::Drained));
    let is_out = tags.contains_key(UNAVAILABLE_TAG.as_bytes()) && !is_host_drained(&tags);
    let is_wrong = is_out || !services.iter().all(is_settled) || service::of(&tags).len() != services.len();
    is_wrong.then(|| format!("{} is healthy and has {services:?}, but announces {tags:?}", name(host.id)))
}

fn member_list(world: &SiteWorld<'_>, host: &SiteHost) -> Option<String> {
    world.hosts.iter().find_map(|other| {
        let seen = host.agent.node().member(name(other.id).as_bytes());
        let seen = seen.filter(|member| matches!(member.status, Status::Alive | Status::Leaving));
        let seen = seen.map(|member| (member.status, member.tags));
        let wanted = (!other.is_retired).then(|| (Status::Alive, tags_of(other)));
        (seen != wanted)
            .then(|| format!("{} sees {} as {seen:?}, expected {wanted:?}", name(host.id), name(other.id)))
    })
}

fn proxy(world: &SiteWorld<'_>, host: &SiteHost) -> Option<String> {
    host.loaded.iter().filter(|_| host.role.is_proxy).find_map(|(service, loaded)| {
        let wanted: BTreeSet<String> = serving(world, *service).map(|host| name(host.id)).collect();
        let is_wrong = *loaded != wanted && wanted.len() >= world.env.plan.at_least;
        is_wrong.then(|| format!("{} lists {loaded:?} for {service:?}, expected {wanted:?}", name(host.id)))
    })
}

fn duty(world: &SiteWorld<'_>) -> Option<String> {
    let able = || world.hosts[..VOTERS as usize].iter().filter(|host| !is_host_drained(&tags_of(host)));
    let leaders = world.hosts.iter().filter(|host| host.runs_duty()).count();
    let wanted = usize::from(world.env.plan.has_duty && able().next().is_some());
    let is_wrong = leaders != wanted || able().filter(|host| host.runs_duty()).count() != wanted;
    is_wrong.then(|| format!("the duty runs on {leaders} hosts, and {} are in service", able().count()))
}

pub(in crate::agents) fn streams(world: &SiteWorld<'_>) -> Option<String> {
    present(world).filter(|host| host.role.has_listeners).find_map(|host| {
        let wanted = Folded::of(&host.agent);
        let lists = [("handlers", &host.handled), ("/v1/events", &host.watcher.folded)];
        let (who, folded) = lists.into_iter().find(|(_, folded)| !folded.matches(&wanted))?;
        Some(format!("{who} on {} reported {folded:?} in total, expected {wanted:?}", name(host.id)))
    })
}

pub(in crate::agents) fn events(world: &SiteWorld<'_>) -> Option<String> {
    let runs_since = |host, time| world.running(host).is_some_and(|host| host.run.started <= time);
    present(world).filter(|host| host.role.has_listeners).find_map(|host| {
        let event = world.env.truth.events.missed_by(host.id, runs_since)?;
        Some(format!("{event} has not run on {}", name(host.id)))
    })
}

pub(in crate::agents) fn dns(world: &mut SiteWorld<'_>) -> Option<String> {
    let resolvers: Vec<_> =
        present(world).filter(|host| host.role.has_listeners).map(|host| host.id).collect();
    let ip_of = |(host, _): (String, u16)| {
        world.hosts.iter().find(|one| name(one.id) == host).map(|one| one.addr.ip())
    };
    let mut wanted: Vec<(&str, BTreeSet<IpAddr>)> = Service::ALL
        .map(|service| (service.name(), serving(world, service).map(|host| host.addr.ip()).collect()))
        .into();
    wanted.push((APP, instances::serving(world).into_iter().filter_map(ip_of).collect()));
    let mut questions =
        resolvers.into_iter().flat_map(|host| wanted.iter().map(move |question| (host, question)));
    questions.find_map(|(host, (service, wanted))| {
        let found = world.look_up(host, service);
        // An agent in Serf's dialect has no catalog.
        let is_blind = *service == APP && world.hosts[host.index()].role.speaks_serf;
        (found != *wanted && !is_blind)
            .then(|| format!("DNS of {} has {found:?} for {service}, expected {wanted:?}", name(host)))
    })
}

/// Judges the answers that `status` has last given.
pub(in crate::agents) fn status(world: &SiteWorld<'_>) -> Option<String> {
    let has_drain =
        |host: &&SiteHost| Scope::ALL.iter().any(|scope| is_drained(&tags_of(host), *scope) == Some(true));
    present(world).find_map(|host| {
        let is_drained = |other: &&SiteHost| has_drain(other) || instances::has_drain(other);
        let drained: BTreeSet<String> = present(world).filter(is_drained).map(|host| name(host.id)).collect();
        let Some(status) = &host.status else {
            return Some(format!("status on {} did not respond", name(host.id)));
        };
        let is_failed = |other: &&SiteHost| {
            host.agent
                .node()
                .member(name(other.id).as_bytes())
                .is_some_and(|member| member.status == Status::Failed)
        };
        let failed: BTreeSet<String> =
            world.hosts.iter().filter(is_failed).map(|host| name(host.id)).collect();
        let faults = status.faults.iter().filter(|fault| fault.kind == "failed");
        let reported_failed: BTreeSet<String> =
            faults.flat_map(|fault| &fault.hosts).map(ToString::to_string).collect();
        let items = status
            .lists
            .iter()
            .filter(|list| list.title == title::OUT_OF_SERVICE)
            .flat_map(|list| &list.items);
        let items = items.filter(|item| item.text.to_string().contains("drained"));
        let reported_drained: BTreeSet<String> = items.map(|item| item.name.to_string()).collect();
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

/// The services that have no healthy instance. The files of the load balancers name all of them.
fn unavailable(world: &SiteWorld<'_>) -> BTreeSet<String> {
    let down = Service::ALL.into_iter().filter(|service| serving(world, *service).next().is_none());
    let app = (world.env.plan.has_instances && instances::serving(world).is_empty()).then_some(APP);
    down.map(Service::name).chain(app).map(str::to_owned).collect()
}

pub(in crate::agents) fn outages(world: &SiteWorld<'_>) -> Option<String> {
    let wanted = unavailable(world);
    // An agent in Serf's dialect cannot ask the load balancers what their files need.
    present(world).filter(|host| !host.role.speaks_serf).find_map(|host| {
        let status = host.status.as_ref()?;
        let critical =
            status.faults.iter().filter(|fault| fault.kind == "unavailable" && fault.weight == "bad");
        let reported: BTreeSet<String> = critical.map(|fault| fault.subject.to_string()).collect();
        let is_wrong = reported != wanted || !wanted.is_empty() && status.verdict == "well";
        is_wrong.then(|| {
            format!("status on {} reports {reported:?} as unavailable, expected {wanted:?}", name(host.id))
        })
    })
}

/// Whether all hosts, services and the duty are in order. Drains are, while other instances serve.
pub(in crate::agents) fn is_nothing_wrong(world: &SiteWorld<'_>) -> bool {
    // A member of Serf is worth a warning where `exec` is allowed.
    let is_in_order = |host: &SiteHost| {
        !host.is_retired
            && !host.role.speaks_serf
            && host.docker.containers.values().all(|one| one.state == Run::Running)
    };
    let has_leader = !world.env.plan.has_duty || world.hosts.iter().any(|host| host.runs_duty());
    has_leader && unavailable(world).is_empty() && world.hosts.iter().all(is_in_order)
}

pub(in crate::agents) fn false_problem(world: &SiteWorld<'_>) -> Option<String> {
    present(world).find_map(|host| {
        let status = host.status.as_ref().filter(|status| status.verdict != "well")?;
        Some(format!("status on {} reports: {} {:?}", name(host.id), status.headline, status.faults))
    })
}

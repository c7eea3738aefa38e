//! The rules that hold at rest. Each function says what still differs from the truth; `None` if nothing does.

use super::{instances, is_host_drained, serves, state};
use crate::agents::plan::{APP, BATCH, Service, VOTERS, name};
use crate::agents::site::consumers::Consumer;
use crate::agents::site::listeners::Folded;
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::instances::{Instance, label, service_at};
use crate::leases::kernel::ADDRESSES;
use std::collections::BTreeSet;
use std::net::IpAddr;
use villein_core::member::{Status, Tags};
use villein_model::out_of_service;
use villein_model::service::{self, State};

/// The hosts that are not gone for good.
pub(in crate::agents) fn present<'w>(world: &'w SiteWorld<'_>) -> impl Iterator<Item = &'w SiteHost> {
    world.hosts.iter().filter(|host| !host.is_retired)
}

pub(super) fn tags_of(host: &SiteHost) -> Tags {
    host.agent.node().local_member().tags
}

/// Whether an instance must get traffic. If the outcome of a command has left that open, all must follow its host.
fn is_expected(world: &SiteWorld<'_>, host: &SiteHost, port: u16) -> bool {
    world.must_serve(host, port).unwrap_or_else(|| {
        let tags = tags_of(host);
        match Service::ALL.into_iter().find(|service| service.port() == port) {
            Some(service) => serves(&tags, service),
            None => {
                out_of_service::is_in_service(&tags)
                    && instances::seen_by(host, host.id).get(&port) == Some(&State::Well)
            }
        }
    })
}

/// The instances of all services that must get traffic.
pub(super) fn expected(world: &SiteWorld<'_>) -> BTreeSet<Instance> {
    let all = present(world).flat_map(|host| world.ports(host).map(move |port| (host, port)));
    all.filter(|(host, port)| is_expected(world, host, *port)).map(|(host, port)| (host.id, port)).collect()
}

pub(super) fn serving<'w>(world: &'w SiteWorld<'_>, service: Service) -> impl Iterator<Item = &'w SiteHost> {
    present(world).filter(move |host| is_expected(world, host, service.port()))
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
    let is_out = !out_of_service::is_in_service(&tags) && !is_host_drained(&tags);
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
    let has_quorum = world.env.plan.store != Some(crate::agents::plan::Store::Lost);
    let wanted = usize::from(world.env.plan.has_duty && has_quorum && able().next().is_some());
    if leaders != wanted || able().filter(|host| host.runs_duty()).count() != wanted {
        return Some(format!("the duty runs on {leaders} hosts, and {} are in service", able().count()));
    }

    // The leader has the addresses and their route.
    let held = |host: &SiteHost| host.work.kernel.held(world.now);
    let due = |host: &SiteHost| {
        if world.env.plan.features.has_site && host.runs_duty() { ADDRESSES.len() + 1 } else { 0 }
    };
    let host = world.hosts.iter().find(|host| held(host) != due(host))?;
    Some(format!("{} has {} addresses and routes, expected {}", name(host.id), held(host), due(host)))
}

pub(in crate::agents) fn leaders(world: &SiteWorld<'_>) -> Option<String> {
    let wanted: BTreeSet<IpAddr> =
        world.hosts.iter().filter(|host| host.runs_duty()).map(|host| host.addr.ip()).collect();
    let has_dns =
        |host: &&SiteHost| (host.role.has_apis || host.role.has_listeners) && !host.role.speaks_serf;
    let host = present(world).filter(has_dns).find(|host| host.answers.leaders != wanted)?;
    Some(format!("DNS of {} has {:?} for the duty, expected {wanted:?}", name(host.id), host.answers.leaders))
}

pub(in crate::agents) fn streams(world: &SiteWorld<'_>) -> Option<String> {
    present(world).filter(|host| host.role.has_listeners).find_map(|host| {
        let wanted = Folded::of(&host.agent, host.answers.http.clone().unwrap_or_default());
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
        let found = world.look_up(host, &format!("{service}.service"));
        // An agent in Serf's dialect has no catalog.
        let is_blind = *service == APP && world.hosts[host.index()].role.speaks_serf;
        (found != *wanted && !is_blind)
            .then(|| format!("DNS of {} has {found:?} for {service}, expected {wanted:?}", name(host)))
    })
}

/// A host that refuses to answer.
pub(in crate::agents) fn refusal(world: &SiteWorld<'_>) -> Option<String> {
    let host = present(world).find(|host| host.role.has_apis && host.answers.http.is_none())?;
    Some(format!("{} refuses to list the services", name(host.id)))
}

/// Asks all consumers, and compares each with the instances that must get traffic.
pub(in crate::agents) fn consumers(world: &mut SiteWorld<'_>) -> Option<String> {
    world.ask_agents(true);
    let (all, at_least) = (expected(world), world.env.plan.at_least);
    let hosts: Vec<_> = present(world).filter(|host| host.role.has_apis).map(|host| host.id).collect();
    hosts.into_iter().find_map(|id| {
        let consul = world.ask_consul(id);
        if consul.as_ref() != Some(&all) {
            return Some(format!("the Consul API on {} has {consul:?}, expected {all:?}", name(id)));
        }
        let host = &world.hosts[id.index()];
        host.consumers().into_iter().find_map(|(consumer, listed)| {
            let follows = |instance: &&Instance| match (consumer, service_at(instance.1)) {
                (Consumer::Files, service) => {
                    service != BATCH
                        && all.iter().filter(|(_, port)| service_at(*port) == service).count() >= at_least
                }
                (Consumer::Reader(at), service) => service == host.role.readers[at].service,
                (Consumer::Handlers, _) => !host.handled.doubts(**instance),
                _ => true,
            };
            let wrong: Vec<String> = all
                .symmetric_difference(&listed.into_iter().collect())
                .filter(follows)
                .copied()
                .map(label)
                .collect();
            (!wrong.is_empty()).then(|| format!("{consumer:?} on {} is wrong about {wrong:?}", name(id)))
        })
    })
}

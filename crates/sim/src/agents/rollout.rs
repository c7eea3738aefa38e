//! A rolling deployment in a large cluster of whole agents.
//!
//! `exec` runs a script on the web servers, a tenth of them at a time. The script drains the service, restarts it, and ends
//! the drain. No load balancer may have a server while its service is down.

use std::collections::BTreeSet;

use super::plan::{Plan, Role, Scope, Service, name, time};
use super::rules::rest;
use super::site::SiteWorld;
use crate::network::HostId;
use crate::report::numbers::count;
use crate::seed::Seed;
use villein_agent::client::exec::Pace;
use villein_core::time::Duration;

const BALANCERS: usize = 2;

/// Time between two looks at the load balancers.
const LOOK: Duration = Duration::from_millis(50);

/// Longest time for the cluster to form, and for the deployment.
const PATIENCE: Duration = Duration::from_secs(600);

/// Deploys to so many web servers among so many hosts. Returns a summary, or what went wrong.
pub fn run(seed: &Seed, hosts: usize, servers: usize, is_traced: bool) -> Result<String, String> {
    let role = |at| Role {
        is_proxy: at < BALANCERS,
        services: (BALANCERS..BALANCERS + servers)
            .contains(&at)
            .then_some(Service::Web)
            .into_iter()
            .collect(),
        ..Role::default()
    };
    let roles = (0..hosts.max(BALANCERS + servers)).map(role).collect();
    let plan = Plan { deploy_drains: true, ..Plan::new(seed.clone(), roles) };
    let world = &mut SiteWorld::of(&plan, is_traced);
    converge(world)?;
    let (formed, inputs) = (world.now, world.inputs);
    world.deploy(HostId(0), &Pace { at_once: servers.div_ceil(10), keep: 1, ..Pace::default() });
    let mut fewest = servers;
    while world.env.deployment.is_some() && world.now < formed + PATIENCE {
        world.run_until(world.now + LOOK);
        fewest = fewest.min(look(world)?);
    }
    let took = world.now.since(formed);
    converge(world)?;
    let succeeded = world.env.coverage.get("exec succeeded").copied().unwrap_or(0);
    if succeeded != servers as u64 {
        return Err(format!("the deployment succeeded on only {succeeded} of {servers} servers"));
    }
    Ok(format!(
        "{} agents formed a cluster in {}. {servers} servers were deployed in {took:.1?} ({} inputs). \
         Every load balancer always listed at least {fewest} of them, and never one that was down.",
        count(plan.roles.len() as u64),
        time(formed),
        count(world.inputs - inputs),
    ))
}

fn converge(world: &mut SiteWorld<'_>) -> Result<(), String> {
    let end = world.now + PATIENCE;
    loop {
        world.run_until(world.now + Duration::from_secs(5));
        match rest::disagreement(world) {
            Some(what) if world.now >= end => return Err(what),
            Some(_) => {}
            None => return Ok(()),
        }
    }
}

/// Checks that no load balancer has a server that is down, and returns the fewest servers that one has.
fn look(world: &SiteWorld<'_>) -> Result<usize, String> {
    let loaded = || world.hosts[..BALANCERS].iter().map(|proxy| &proxy.loaded[&Service::Web]);
    let mut down =
        world.hosts.iter().filter(|host| host.down_since(Scope::Service(Service::Web), world.now).is_some());
    match down.find(|host| loaded().any(|servers| servers.contains(&name(host.id)))) {
        Some(host) => Err(format!(
            "at {}, a load balancer lists {}, whose service is down",
            time(world.now),
            name(host.id)
        )),
        None => Ok(loaded().map(BTreeSet::len).min().unwrap_or(0)),
    }
}

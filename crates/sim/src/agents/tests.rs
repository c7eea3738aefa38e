//! The rules that compare DNS and `status` with the ground truth. The system tier runs whole plans.

use super::handwritten::{CHECKED, WEB, plan, secs};
use super::plan::Operation::{Drain, Isolate, Outage};
use super::plan::{FIRST_STEP, Scope, Service};
use super::rules::{rest, status};
use super::site::SiteWorld;
use crate::network::HostId;

#[test]
fn dns_and_status_match_ground_truth() {
    let plan = plan(&[(0, CHECKED, Isolate(secs(60))), (100, CHECKED, Drain(WEB, 0))]);
    let world = &mut SiteWorld::of(&plan, false);
    for (time, is_wrong) in [(world.now + secs(4), false), (FIRST_STEP + secs(1) / 2, true)] {
        world.run_until(time);
        assert_eq!(rest::dns(world).is_some(), is_wrong);
        (0..5).for_each(|host| world.ask_status(HostId(host)));
        world.run_until(world.now + secs(3));
        assert_eq!(status::hosts(world).is_some(), is_wrong);
    }
}

#[test]
fn status_matches_service_health() {
    let mut plan = plan(&[(0, CHECKED, Outage(Scope::Service(Service::Db), secs(60)))]);
    plan.roles[CHECKED as usize].services.push(Service::Db);
    let world = &mut SiteWorld::of(&plan, false);
    let ask_at = |world: &mut SiteWorld<'_>, seconds| {
        world.run_until(FIRST_STEP + secs(seconds));
        (0..5).for_each(|host| world.ask_status(HostId(host)));
        world.run_until(world.now + secs(1));
    };
    ask_at(world, 0);
    assert_eq!((status::outages(world), status::false_problem(world)), (None, None));
    // Each answer is wrong once the truth has changed.
    world.run_until(FIRST_STEP + secs(30));
    assert!(status::outages(world).is_some());
    ask_at(world, 30);
    assert_eq!(status::outages(world), None);
    world.run_until(FIRST_STEP + secs(90));
    assert!(status::is_nothing_wrong(world) && status::false_problem(world).is_some());
}

//! The guard of a scheduled job.

use super::*;
use villein_config::guard::protocol::{GuardOrder, RunOrder, RunStage};
use villein_model::jobs::Outcome;

/// A guard that has just got its lease.
fn claiming() -> World {
    let mut world = World::new(Wishes { is_job: true, waits: false, timeout: Some(60 * SECOND), ..wishes() });
    world.give(held(7, LONG[0], LONG[1]));
    assert_eq!((stage(&world), world.running.len()), (Some(RunStage::Claiming), 0));
    world
}

fn stage(world: &World) -> Option<RunStage> {
    world.guard.run.report.map(|report| report.stage)
}

fn order(world: &mut World, order: RunOrder) {
    world.give(GuardInput::Order(GuardOrder::Run(order)));
}

fn has_released(world: &World) -> bool {
    world.done.contains(&Action::GiveBack)
}

#[test]
fn lease_is_kept_until_the_outcome_is_stored() {
    let mut world = claiming();
    order(&mut world, RunOrder::Start);
    assert!(world.running.contains(&Job::Main));

    world.end(Job::Main, 3);
    world.pass(SECOND);
    assert_eq!((stage(&world), has_released(&world)), (Some(RunStage::Ended(Outcome::Failed(3))), false));
    order(&mut world, RunOrder::Stored);
    assert!(has_released(&world));
}

#[test]
fn skipped_run_starts_nothing_and_has_no_outcome() {
    let mut world = claiming();
    order(&mut world, RunOrder::Skip);
    order(&mut world, RunOrder::Start);
    assert_eq!((stage(&world), has_released(&world)), (None, true));
    assert!(!world.done.contains(&Action::Run(Job::Main)));
}

#[test]
fn unanswered_claim_frees_the_lease() {
    let mut world = claiming();
    world.pass(31 * SECOND);
    order(&mut world, RunOrder::Start);
    world.pass(31 * SECOND);
    assert_eq!((stage(&world), has_released(&world)), (Some(RunStage::Ended(Outcome::Lost)), true));
    assert!(!world.done.contains(&Action::Run(Job::Main)));
}

#[test]
fn command_that_the_guard_stops_has_not_succeeded() {
    for (loses_lease, expected) in [(false, Outcome::TimedOut), (true, Outcome::Stopped)] {
        let mut world = claiming();
        order(&mut world, RunOrder::Start);
        if loses_lease {
            world.give(Input::Lease(LeaseRecord::End("no quorum".into())));
        } else {
            world.pass(61 * SECOND);
        }
        world.end(Job::Main, 0);
        assert_eq!(stage(&world), Some(RunStage::Ended(expected)));
    }
}

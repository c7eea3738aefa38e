//! The processes that remain when a command exits by itself.

use super::*;

/// Stands for such a process in [`World::running`]. These tests have no `-fence`.
const LEFTOVER: Job = Job::Fence;

const WARNING: &str = "Stopping processes that the command left running";

/// The command has just exited with this status, under a lease that lasts until `stop` and 4 s more.
fn after_exit(wishes: Wishes, stop: Nanos, status: u8) -> World {
    let mut world = World::new(wishes);
    world.end(Job::Check, 0);
    world.give(held(7, stop, stop + 4 * SECOND));
    world.pass(2 * SECOND);
    world.take();

    world.running.insert(LEFTOVER);
    world.end(Job::Main, status);
    world
}

fn warnings(world: &World) -> usize {
    world.messages.iter().filter(|text| text.starts_with(WARNING)).count()
}

#[test]
fn leftover_that_finishes_in_time_gets_no_signal() {
    let mut world = after_exit(Wishes { has_stop: true, ..wishes() }, LONG[0], 0);
    world.pass(9 * SECOND);
    assert_eq!(world.take(), []);

    world.running.clear();
    world.give(Input::Alone);
    assert_eq!(world.take(), [Action::Run(Job::Stop)]);
    assert_eq!(world.messages, [""; 0]);
}

#[test]
fn leftover_beyond_the_grace_period_is_stopped_with_a_warning_despite_quiet() {
    let mut world = after_exit(Wishes { is_quiet: true, ..wishes() }, LONG[0], 3);
    world.pass(11 * SECOND);
    assert_eq!((world.take(), warnings(&world)), (vec![Action::Terminate], 1));

    world.pass(10 * SECOND);
    world.give(Input::Returned);
    assert_eq!((world.take(), warnings(&world)), (vec![Action::Kill, Action::GiveBack, Action::Exit(3)], 1));
}

#[test]
fn leftover_is_killed_before_an_unrenewed_lease_expires() {
    let mut world = after_exit(wishes(), 4 * SECOND, 0);
    world.pass(5 * SECOND + SECOND / 2);
    assert!(world.now < 8 * SECOND && world.running.is_empty());
    assert_eq!(
        (world.take(), warnings(&world)),
        (vec![Action::Terminate, Action::Kill, Action::GiveBack], 1)
    );
}

#[test]
fn revoked_lease_or_signal_stops_a_leftover_at_once() {
    let revoked = Input::Lease(LeaseRecord::End("web2 takes it back".into()));
    for input in [revoked, Input::Told(143), Input::Typed(130), Input::Gone("gone".to_owned(), false)] {
        let mut world = after_exit(wishes(), LONG[0], 0);
        world.give(input);
        assert_eq!((world.take(), warnings(&world)), (vec![Action::Terminate], 1));
    }
}

#[test]
fn no_check_runs_after_the_command_has_exited() {
    let mut world = after_exit(Wishes { check: Some(5 * SECOND), ..wishes() }, LONG[0], 0);
    world.pass(9 * SECOND);
    assert_eq!(world.take(), []);
}

#[test]
fn leftover_of_a_duty_does_not_delay_its_failover() {
    let mut world = after_exit(duty(), LONG[0], 1);
    assert_eq!(world.take(), [Action::Terminate]);
}

mod duty;
mod leftovers;
mod run;

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use villein_config::guard::Wishes;
use villein_rpc::response::Held;

fn held(number: u64, stop: Nanos, until: Nanos) -> Input {
    let farewell = vec![Parting { packet: vec![1], to: "127.0.0.1:1".into() }];
    Input::Lease(LeaseRecord::Held(Held { number, stop, until, farewell, ..Held::default() }))
}

fn wishes() -> Wishes {
    Wishes { waits: true, grace: 10 * SECOND, ..Wishes::default() }
}

fn duty() -> Wishes {
    Wishes { is_duty: true, ..wishes() }
}

fn service() -> Wishes {
    Wishes { serves: true, has_stop: true, ..duty() }
}

/// Lease that is not about to end.
const LONG: [Nanos; 2] = [100_000 * SECOND, 140_000 * SECOND];

const ASK: Action = Action::Ask { takes_back: false };

/// Processes that end when they are killed, and otherwise when a test says so.
struct World {
    guard: GuardState,
    now: Nanos,
    running: BTreeSet<Job>,
    /// Whether something may run that only `-stop` ends.
    has_run: bool,
    /// Everything that was done, but for notes on the disk and what was said.
    done: Vec<Action>,
    messages: Vec<String>,
    /// The last report to the agent.
    reported: (Ability, String),
}

impl World {
    fn new(wishes: Wishes) -> World {
        World::after(wishes, false)
    }

    /// `may_run` says whether an earlier guard may have left something.
    fn after(wishes: Wishes, may_run: bool) -> World {
        let mut world = World {
            guard: GuardState::new(wishes),
            now: 1,
            running: BTreeSet::new(),
            has_run: may_run,
            done: Vec::new(),
            messages: Vec::new(),
            reported: (Ability::Able, String::new()),
        };
        world.give(Input::Time);
        world.pass(0);
        world
    }

    fn give(&mut self, input: impl Into<GuardInput>) {
        let mut out = Vec::new();
        self.guard.step(self.now, input.into(), &mut out);
        let (mut killed, mut next) = (Vec::new(), Vec::new());
        for action in out {
            match &action {
                Action::Run(job) => self.begin(*job),
                Action::Kill => {
                    killed.extend(self.running.iter().copied().filter(|job| *job != Job::Stop));
                    self.running.retain(|job| *job == Job::Stop);
                }
                Action::KillCheck => killed.extend(self.running.take(&Job::Check)),
                Action::KillStop => killed.extend(self.running.take(&Job::Stop)),
                Action::GiveBack | Action::Farewell(_) => {
                    assert!(!self.has_run, "{action:?} before -stop has succeeded");
                    assert!(self.running.is_empty(), "{:?} run at {action:?}", self.running);
                }
                Action::Exit(_) => assert!(self.running.is_empty(), "{:?} run at the end", self.running),
                Action::Clear => next.push(Input::Cleared(self.has_run)),
                Action::Prepare => next.push(Input::Ready),
                Action::Say(text) => self.messages.push(text.clone()),
                Action::State(ability, why) => self.reported = (*ability, why.clone()),
                Action::Settle | Action::Ask { .. } | Action::Resume | Action::Terminate => {}
            }
            let is_told = !matches!(
                action,
                Action::Say(_) | Action::State(..) | Action::Clear | Action::Prepare | Action::Settle
            );
            if is_told {
                self.done.push(action);
            }
        }
        next.extend(killed.into_iter().map(|job| Input::Ended(job, 137)));
        for input in next {
            self.give(input);
        }
        if self.running.iter().all(|job| *job == Job::Stop) && self.guard.is_busy() {
            self.give(Input::Alone);
        }
    }

    fn begin(&mut self, job: Job) {
        assert!(self.running.insert(job), "{job:?} runs twice");
        if matches!(job, Job::Fence | Job::Main) {
            let stop = self.guard.held().map(|held| held.stop);
            assert!(stop.is_some_and(|stop| self.now < stop), "{job:?} runs without time under a lease");
        }
        self.has_run |= job == Job::Main && self.guard.wishes.has_stop;
    }

    fn end(&mut self, job: Job, status: u8) {
        if self.running.remove(&job) {
            self.has_run &= job != Job::Stop || status != 0;
            self.give(Input::Ended(job, status));
        }
    }

    /// Lets time pass, and wakes the guard when it wants to.
    fn pass(&mut self, time: Nanos) {
        let end = self.now + time;
        let mut rounds = 0;
        while let Some(at) = self.guard.deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.give(Input::Time);
            rounds += 1;
            assert!(rounds < 10_000, "it is woken again and again: {:?}", self.guard);
            self.now += 1;
        }
        self.now = self.now.max(end);
    }

    fn take(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.done)
    }

    fn hold(&mut self) {
        self.give(held(7, LONG[0], LONG[1]));
    }

    fn state(&self) -> (Ability, &str) {
        (self.reported.0, &self.reported.1)
    }
}

#[test]
fn lease_is_released_after_the_command_exits() {
    let mut world = World::new(Wishes { has_stop: true, has_fence: true, ..wishes() });
    assert_eq!(world.take(), [ASK]);
    world.give(Input::Lease(LeaseRecord::Waiting("a".into())));
    world.give(Input::Lease(LeaseRecord::Waiting("a".into())));
    assert_eq!(world.messages, ["Waiting for the lease: a"]);
    world.give(held(7, 10 * SECOND, 14 * SECOND));
    world.end(Job::Fence, 0);
    world.pass(SECOND);
    assert_eq!(world.take(), [Action::Run(Job::Fence), Action::Run(Job::Main)]);
    world.end(Job::Main, 3);
    assert_eq!(world.take(), [Action::Run(Job::Stop)]);
    world.end(Job::Stop, 0);
    assert_eq!(world.take(), [Action::Terminate, Action::GiveBack]);
    world.give(Input::Returned);
    assert_eq!(world.take(), [Action::Exit(3)]);
}

#[test]
fn unrenewed_lease_stops_the_command_in_time() {
    let mut world = World::new(wishes());
    world.give(held(7, 10 * SECOND, 14 * SECOND));
    world.pass(9 * SECOND);
    world.give(held(7, 12 * SECOND, 16 * SECOND));
    world.pass(2 * SECOND);
    assert_eq!(world.take(), [ASK, Action::Run(Job::Main)]);
    world.pass(2 * SECOND);
    assert_eq!(world.take(), [Action::Terminate]);
    world.pass(2 * SECOND);
    assert_eq!(world.take(), [Action::Kill, Action::GiveBack], "a second before the end");
    world.give(Input::Gone("gone".to_owned(), false));
    let done = world.take();
    assert!(matches!(done[..], [Action::Farewell(_), Action::Exit(137)]), "{done:?}");
}

#[test]
fn wait_limit_ends_the_wait_but_not_the_command() {
    for is_granted in [false, true] {
        let mut world = World::new(wishes());
        world.guard.wait_until = Some(SECOND);
        assert_eq!(world.guard.deadline(), Some(SECOND));
        if is_granted {
            world.give(held(1, LONG[0], LONG[1]));
        }
        world.pass(60 * SECOND);
        assert_eq!(world.running.contains(&Job::Main), is_granted);
        assert_eq!(world.done.contains(&Action::GiveBack), !is_granted);
        assert_eq!(world.done.contains(&Action::Exit(NOT_NOW)), !is_granted);
    }
}

#[test]
fn lease_loss_waits_briefly_for_its_reason() {
    for reason in [true, false] {
        let mut world = World::new(wishes());
        world.give(held(7, 10 * SECOND, 14 * SECOND));
        world.pass(10 * SECOND);
        world.end(Job::Main, 143);
        assert_eq!(world.messages, [""; 0]);
        if reason {
            world.give(Input::Lease(LeaseRecord::End("b and c do not answer".into())));
            assert_eq!(world.messages, ["Giving up the lease: b and c do not answer"]);
        } else {
            world.pass(SECOND);
            assert_eq!(world.messages, ["The lease was not renewed in time."]);
        }
        assert_eq!(world.take().last(), Some(&Action::GiveBack));
    }
}

#[test]
fn frozen_guard_kills_at_once_unless_the_lease_was_renewed() {
    for is_extended in [true, false] {
        let mut world = World::new(Wishes { has_stop: true, ..wishes() });
        world.give(held(7, 10 * SECOND, 14 * SECOND));
        world.take();
        world.now = 60 * SECOND;
        if is_extended {
            world.give(held(7, 20 * SECOND, 24 * SECOND));
            world.give(held(7, 61 * SECOND, 65 * SECOND));
        }
        world.give(Input::Time);
        let expected: &[Action] = if is_extended { &[] } else { &[Action::Kill, Action::Run(Job::Stop)] };
        assert_eq!(world.take(), expected);
    }
}

#[test]
fn fence_that_exits_before_a_late_extension_still_starts_the_command() {
    let mut world = World::new(Wishes { has_fence: true, ..wishes() });
    world.give(held(7, 3 * SECOND, 5 * SECOND));
    // The guard is frozen, and then sees the exit before it reads the extension.
    world.now = 4 * SECOND;
    world.end(Job::Fence, 0);
    assert_eq!(world.take(), [ASK, Action::Run(Job::Fence)]);
    world.hold();
    assert_eq!(world.take(), [Action::Run(Job::Main)]);
}

#[test]
fn preparation_that_ends_before_a_late_extension_still_starts_the_command() {
    let mut world = World::new(wishes());
    let mut actions = Vec::new();
    world.guard.handle(world.now, held(7, 3 * SECOND, 5 * SECOND), &mut actions);
    assert_eq!(actions, [Action::Prepare]);
    world.now = 4 * SECOND;
    world.give(Input::Ready);
    assert_eq!(world.take(), [ASK]);
    world.hold();
    assert_eq!(world.take(), [Action::Run(Job::Main)]);
}

#[test]
fn partitioned_host_runs_stop_even_after_lease_expiry() {
    for serves in [true, false] {
        let mut world = World::new(Wishes { has_stop: true, is_duty: true, serves, ..wishes() });
        world.give(held(7, 10 * SECOND, 14 * SECOND));
        if serves {
            world.end(Job::Main, 0);
        }
        world.take();
        world.pass(15 * SECOND);
        assert_eq!(world.running.iter().collect::<Vec<_>>(), [&Job::Stop]);
        world.end(Job::Stop, 1);
        world.pass(SECOND);
        world.end(Job::Stop, 0);
        assert!(!world.has_run);
        assert!(
            world.messages.iter().any(|message| message.starts_with("The lease has expired")),
            "{:?}",
            world.messages
        );
        assert_eq!(world.take().last(), Some(&Action::GiveBack));
        world.give(Input::Returned);
        world.pass(1);
        assert_eq!(world.take(), [ASK]);
    }
}

#[test]
fn failing_stop_is_retried_until_it_succeeds() {
    let mut world = World::new(service());
    world.hold();
    world.end(Job::Main, 0);
    world.give(Input::Told(143));
    for _ in 0..10 {
        world.end(Job::Stop, 1);
        world.pass(30 * SECOND);
    }
    assert_eq!(world.state(), (Ability::Stuck, "its 'stop' command failed with status 1 (10 attempts)"));
    assert_eq!(world.messages.len(), 4, "{:?}", world.messages);
    assert!(!world.take().contains(&Action::GiveBack));
    world.end(Job::Stop, 0);
    world.give(Input::Returned);
    assert_eq!(world.take(), [Action::Terminate, Action::GiveBack, Action::Exit(143)]);
}

#[test]
fn operator_override_releases_the_lease_while_stopping() {
    let mut world = World::new(service());
    world.hold();
    world.end(Job::Main, 0);
    world.give(Input::Told(143));
    world.has_run = false;
    world.give(Input::Lease(LeaseRecord::Ended));
    assert_eq!(world.take().last(), Some(&Action::GiveBack));
}

#[test]
fn operator_override_of_healthy_work_does_not_waive_its_stop() {
    let mut world = World::new(service());
    world.hold();
    world.end(Job::Main, 0);
    world.give(Input::Lease(LeaseRecord::Ended));
    world.give(Input::Told(143));
    assert_eq!(world.take().last(), Some(&Action::Run(Job::Stop)));
}

#[test]
fn job_that_outlasts_its_lease_is_reported_at_the_expiry() {
    let mut world = World::new(service());
    world.give(held(7, 10 * SECOND, 14 * SECOND));
    world.end(Job::Main, 0);
    world.pass(13 * SECOND);
    for (now, is_reported) in [(14 * SECOND - 1, false), (14 * SECOND, true)] {
        world.now = now;
        world.give(Input::Time);
        assert_eq!(
            world.messages.iter().any(|message| message.starts_with("The lease has expired")),
            is_reported
        );
    }
}

#[test]
fn slow_stop_gets_a_longer_timeout_on_each_retry() {
    let mut world = World::new(service());
    world.hold();
    world.end(Job::Main, 0);
    world.give(Input::Told(143));
    world.take();
    world.pass(100 * SECOND);
    let (run, kill) = (Action::Run(Job::Stop), Action::KillStop);
    assert_eq!(world.take(), [kill.clone(), run.clone(), kill, run], "after 30 s, and after another 60 s");
    assert_eq!(world.messages[0], "The 'stop' command timed out after 30s. Retrying.");
}

#[test]
fn lock_that_loses_its_lease_fails_even_if_the_command_ends_cleanly() {
    for (status, expected) in [(0, LOST), (143, 143)] {
        let mut world = World::new(wishes());
        world.hold();
        world.give(Input::Lease(LeaseRecord::End("the quorum is lost".into())));
        world.end(Job::Main, status);
        world.pass(5 * SECOND);
        assert_eq!(world.take().last(), Some(&Action::Exit(expected)));
    }
}

#[test]
fn lock_retries_stop_for_a_minute() {
    let mut world = World::new(Wishes { has_stop: true, ..wishes() });
    world.hold();
    world.end(Job::Main, 0);
    for _ in 0..20 {
        world.end(Job::Stop, 1);
        world.pass(5 * SECOND);
    }
    let done = world.take();
    assert_eq!(done.last(), Some(&Action::Exit(LOST)));
    assert!(
        !done.contains(&Action::GiveBack) && !done.iter().any(|done| matches!(done, Action::Farewell(_)))
    );
    assert!(
        world.messages.last().is_some_and(|message| message.contains("may still be running")),
        "{:?}",
        world.messages
    );
}

#[test]
fn unkillable_process_does_not_block_stop() {
    let mut guard = GuardState::new(Wishes { has_stop: true, ..wishes() });
    let mut out = Vec::new();
    for input in
        [Input::Time, Input::Cleared(false), Input::Time, held(7, 10 * SECOND, 14 * SECOND), Input::Ready]
    {
        guard.handle(1, input, &mut out);
    }
    assert_eq!(out.last(), Some(&Action::Run(Job::Main)));
    for at in [60 * SECOND, 61 * SECOND] {
        out.clear();
        guard.handle(at, Input::Time, &mut out);
    }
    assert!(out.contains(&Action::Run(Job::Stop)), "{out:?}");
}

#[test]
fn slow_stop_suggests_a_longer_ends_in() {
    let mut world = World::new(service());
    world.give(held(7, LONG[0], LONG[0] + 3 * SECOND / 2));
    world.end(Job::Main, 0);
    world.give(Input::Told(143));
    world.pass(8 * SECOND);
    world.end(Job::Stop, 0);
    let message = "The 'stop' command took 8s, but a partitioned host has only 1.5s before another host takes over. \
                Set \"ends_in\": \"9s\" to allow enough time.";
    assert_eq!(world.messages, [message]);
}

#[test]
fn failing_check_releases_the_lease_until_it_passes() {
    let mut world = World::new(Wishes { check: Some(5 * SECOND), ..wishes() });
    assert_eq!(world.take(), [Action::Run(Job::Check)]);
    world.end(Job::Check, 1);
    assert_eq!(world.state(), (Ability::Unable, "its check fails with status 1"));
    world.pass(SECOND);
    assert_eq!(world.take(), []);
    world.pass(5 * SECOND);
    world.end(Job::Check, 0);
    assert_eq!(world.state(), (Ability::Able, ""));
    world.hold();
    assert_eq!(world.take(), [Action::Run(Job::Check), ASK, Action::Run(Job::Main)]);
    world.pass(5 * SECOND);
    world.end(Job::Check, 1);
    assert_eq!(world.take(), [Action::Run(Job::Check), Action::Terminate]);
    world.end(Job::Main, 143);
    world.give(Input::Returned);
    world.pass(6 * SECOND);
    assert_eq!(world.take(), [Action::GiveBack, Action::Run(Job::Check)]);
    world.end(Job::Check, 0);
    world.pass(0);
    assert_eq!(world.take(), [ASK]);
}

#[test]
fn hanging_check_counts_as_failed() {
    let mut world = World::new(Wishes { check: Some(5 * SECOND), ..wishes() });
    world.pass(6 * SECOND);
    assert_eq!(world.take(), [Action::Run(Job::Check), Action::KillCheck, Action::Run(Job::Check)]);
    assert_eq!(world.state(), (Ability::Unable, "its check timed out"));
}

#[test]
fn flapping_check_prevents_preemption() {
    let mut world = World::new(Wishes { check: Some(5 * SECOND), takes_back: true, ..duty() });
    let mut asked = Vec::new();
    let mut checks = |world: &mut World, number: u32, status: u8| {
        for _ in 0..number {
            world.end(Job::Check, status);
            world.give(Input::Returned);
            world.pass(5 * SECOND);
            asked.extend(world.take().into_iter().filter(|done| matches!(done, Action::Ask { .. })));
        }
        std::mem::take(&mut asked)
    };
    let take = Action::Ask { takes_back: true };
    assert_eq!(checks(&mut world, 1, 0), std::slice::from_ref(&take));
    for _ in 0..5 {
        assert_eq!(checks(&mut world, 2, 1), []);
        assert_eq!(checks(&mut world, 2, 0), [ASK]);
    }
    assert_eq!(checks(&mut world, 8, 0), [take], "it was good ten times");
}

#[test]
fn try_lock_reports_a_busy_lease_by_exit_status() {
    let taken = LeaseRecord::Taken { waits: false, why: "x".into() };
    for (input, says) in [
        (LeaseRecord::Refused("x".into()), true),
        (LeaseRecord::End("x".into()), true),
        (taken.clone(), false),
    ] {
        let mut world = World::new(Wishes { waits: false, is_quiet: true, ..wishes() });
        world.give(Input::Lease(input));
        world.give(Input::Returned);
        assert_eq!(world.take().last(), Some(&Action::Exit(NOT_NOW)));
        assert_eq!(!world.messages.is_empty(), says, "{:?}", world.messages);
    }
    let mut world = World::new(Wishes { waits: false, ..wishes() });
    world.give(Input::Lease(taken));
    assert_eq!(world.messages, ["Cannot acquire the lease: x"]);
    let mut world = World::new(Wishes { waits: false, has_fence: true, ..wishes() });
    world.hold();
    world.end(Job::Fence, 1);
    world.give(Input::Returned);
    assert_eq!(world.take().last(), Some(&Action::Exit(NOT_NOW)));
}

#[test]
fn leftovers_of_an_earlier_guard_are_stopped_first() {
    let mut world = World::after(service(), true);
    assert_eq!(world.take(), [Action::Run(Job::Stop)]);
    world.end(Job::Stop, 1);
    assert_eq!(world.state(), (Ability::Stuck, "its 'stop' command failed with status 1"));
    world.pass(SECOND);
    assert_eq!(world.take(), [Action::Run(Job::Stop)]);
    world.end(Job::Stop, 0);
    world.pass(1);
    assert_eq!(world.take(), [Action::Terminate, ASK]);
}

#[test]
fn start_stop_service_holds_the_lease_and_stops_before_any_signal() {
    let mut world = World::new(service());
    world.hold();
    world.end(Job::Main, 0);
    world.pass(SECOND);
    assert_eq!(world.take(), [ASK, Action::Run(Job::Main)]);
    // Something that the command has left in the background.
    world.running.insert(Job::Fence);
    world.guard.is_busy = true;
    world.give(Input::Told(143));
    assert_eq!(world.take(), [Action::Run(Job::Stop)]);
    world.pass(20 * SECOND);
    assert_eq!(world.take(), []);
    world.end(Job::Stop, 0);
    assert_eq!(world.take(), [Action::Terminate]);
    world.end(Job::Fence, 0);
    world.give(Input::Returned);
    assert_eq!(world.take(), [Action::GiveBack, Action::Exit(143)]);
}

#[test]
fn failing_duty_backs_off_and_does_not_preempt() {
    let mut world = World::new(Wishes { takes_back: true, ..service() });
    let mut pauses = Vec::new();
    for number in 0..8 {
        assert_eq!(world.take(), [Action::Ask { takes_back: number == 0 }]);
        world.hold();
        world.end(Job::Main, 5);
        world.end(Job::Stop, 0);
        world.give(Input::Returned);
        assert_eq!(world.state(), (Ability::Unable, "its 'start' command failed with status 5"));
        world.take();
        let began = world.now;
        while world.done.is_empty() {
            world.pass(SECOND / 2);
        }
        pauses.push((world.now - began) / SECOND);
    }
    assert_eq!(pauses, [1, 2, 4, 5, 5, 5, 5, 5]);
    world.hold();
    world.end(Job::Main, 0);
    world.pass(31 * SECOND);
    assert_eq!(world.state(), (Ability::Able, ""), "it has worked once");
    world.give(Input::Lease(LeaseRecord::End("x".into())));
    world.end(Job::Stop, 0);
    world.give(Input::Returned);
    world.pass(1);
    assert_eq!(world.take().last(), Some(&Action::Ask { takes_back: true }));
}

#[test]
fn duty_whose_command_succeeds_at_once_keeps_its_lease() {
    let mut world = World::new(duty());
    world.hold();
    world.end(Job::Main, 0);
    assert_eq!(world.state().0, Ability::Idle);
    assert!(
        world.messages.iter().any(|message| message.contains("use 'start' and 'stop'")),
        "{:?}",
        world.messages
    );
    world.pass(1000 * SECOND);
    assert_eq!(world.take(), [ASK, Action::Run(Job::Main)]);
    world.give(Input::Lease(LeaseRecord::End("x".into())));
    world.give(Input::Returned);
    world.pass(1);
    world.hold();
    assert_eq!(world.take(), [Action::GiveBack, ASK], "it does not run again");
    assert_eq!(world.state().0, Ability::Idle);
}

#[test]
fn job_keeps_running_during_an_agent_restart() {
    for comes in [true, false] {
        let mut world = World::new(duty());
        world.give(held(7, 10 * SECOND, 14 * SECOND));
        world.take();
        world.give(Input::Gone("gone".to_owned(), true));
        world.pass(5 * SECOND);
        assert!(world.guard.wants_agent());
        assert_eq!((world.take(), world.messages.len()), (vec![], 0));
        if comes {
            world.give(Input::Connected);
            assert_eq!(world.take(), [Action::Resume]);
            world.give(held(7, 20 * SECOND, 24 * SECOND));
            world.pass(10 * SECOND);
            assert_eq!(world.take(), []);
            continue;
        }
        world.pass(5 * SECOND);
        assert_eq!(world.take(), [Action::Terminate]);
        world.end(Job::Main, 143);
        let done = world.take();
        assert!(matches!(done[..], [Action::Farewell(_), Action::Exit(LOST)]), "{done:?}");
    }
}

#[test]
fn guard_releases_a_lease_that_the_next_agent_rejects() {
    let mut world = World::new(wishes());
    world.hold();
    world.give(Input::Gone("gone".to_owned(), true));
    world.give(Input::Connected);
    world.take();
    world.give(Input::Lease(LeaseRecord::Refused("the voters have changed".into())));
    assert_eq!(world.take(), [Action::Terminate]);
    world.end(Job::Main, 143);
    let done = world.take();
    assert!(matches!(done[..], [Action::Farewell(_), Action::Exit(143)]), "{done:?}");
}

#[test]
fn waiting_lock_survives_agent_loss_for_a_minute() {
    for comes in [true, false] {
        let mut world = World::new(wishes());
        assert_eq!(world.take(), [ASK]);
        world.give(Input::Gone("gone".to_owned(), false));
        world.pass(50 * SECOND);
        assert_eq!(world.take(), []);
        if comes {
            world.give(Input::Connected);
            assert_eq!(world.take(), [ASK]);
        } else {
            world.pass(11 * SECOND);
            assert_eq!(world.take(), [Action::Exit(LOST)]);
        }
    }
}

#[test]
fn waiting_lock_with_an_expired_grant_accepts_the_lease_of_the_next_agent() {
    let mut world = World::new(wishes());
    // The guard is frozen while its agent acquires the lease and then exits.
    world.now = 10 * SECOND;
    world.give(held(7, 3 * SECOND, 5 * SECOND));
    world.give(Input::Gone("gone".to_owned(), false));
    world.give(Input::Connected);
    world.give(held(8, LONG[0], LONG[1]));
    assert_eq!(world.take(), [ASK, ASK, Action::Run(Job::Main)]);
}

#[test]
fn short_job_keeps_its_lease_for_the_minimum_time() {
    for called_off in [true, false] {
        let mut world = World::new(Wishes { at_least: 60 * SECOND, ..wishes() });
        world.hold();
        world.pass(SECOND);
        world.end(Job::Main, 3);
        world.pass(50 * SECOND);
        assert_eq!(world.take(), [ASK, Action::Run(Job::Main)]);
        if called_off {
            world.give(Input::Typed(130));
        } else {
            world.pass(9 * SECOND);
        }
        world.give(Input::Returned);
        assert_eq!(world.take(), [Action::GiveBack, Action::Exit(3)]);
    }
}

#[test]
fn short_job_keeps_its_lease_over_many_renewals() {
    let mut world = World::new(Wishes { at_least: 60 * SECOND, ..wishes() });
    for _ in 0..60 {
        assert!(!world.take().contains(&Action::GiveBack), "at {}", world.now);
        world.give(held(7, world.now + 3 * SECOND, world.now + 4 * SECOND));
        world.end(Job::Main, 0);
        world.pass(SECOND);
    }
    assert_eq!(world.take(), [Action::GiveBack]);
}

#[test]
fn lease_of_a_dead_guard_is_kept_until_its_job_stops() {
    let mut guard = GuardState::new(service());
    let mut give = |input| {
        let mut out = Vec::new();
        guard.handle(1, input, &mut out);
        out.retain(|action| !matches!(action, Action::State(..)));
        out
    };
    let lease = Held { number: 7, stop: LONG[0], until: LONG[1], ..Held::default() };
    assert_eq!(give(Input::Time), [Action::Clear]);
    assert_eq!(give(Input::Inherited(lease)), [Action::Resume]);
    assert_eq!(give(held(7, LONG[0], LONG[1])), []);
    assert_eq!(give(Input::Told(143)), []);
    assert_eq!(give(Input::Cleared(true)), [Action::Run(Job::Stop)]);
    give(Input::Ended(Job::Stop, 0));
    assert_eq!(give(Input::Alone), [Action::Settle, Action::GiveBack]);
    assert_eq!(give(Input::Returned), [Action::Exit(143)]);
}

#[test]
fn stop_does_not_overtake_start() {
    let mut world = World::new(service());
    world.hold();
    world.give(Input::Told(143));
    assert_eq!(world.take(), [ASK, Action::Run(Job::Main), Action::Terminate]);
    world.end(Job::Main, 0);
    assert_eq!(world.take(), [Action::Run(Job::Stop)]);
}

/// Something that happens to a guard.
#[derive(Clone, Debug)]
enum Event {
    /// The lease is granted or extended for this time, with this part of it for ending.
    Held(Nanos, Nanos),
    Record(LeaseRecord),
    Returned,
    Gone(bool),
    Connected,
    Ended(Job, u8),
    Told,
    Typed,
    Pass(Nanos),
    /// The guard stands still, and so does not see the clock.
    Frozen(Nanos),
}

fn event() -> impl Strategy<Value = Event> {
    let job = prop_oneof![Just(Job::Check), Just(Job::Fence), Just(Job::Main), Just(Job::Stop)];
    prop_oneof![
        6 => (1..20u64, 0..8u64).prop_map(|(hold, rest)| Event::Held(hold * SECOND, rest * SECOND)),
        1 => Just(Event::Record(LeaseRecord::End("end".into()))),
        1 => Just(Event::Record(LeaseRecord::Refused("no".into()))),
        1 => Just(Event::Record(LeaseRecord::Quit("over".into()))),
        1 => Just(Event::Record(LeaseRecord::Waiting("busy".into()))),
        3 => Just(Event::Returned),
        1 => any::<bool>().prop_map(Event::Gone),
        2 => Just(Event::Connected),
        8 => (job, 0..2u8).prop_map(|(job, status)| Event::Ended(job, status)),
        1 => Just(Event::Told),
        1 => Just(Event::Typed),
        6 => (1..12_000u64).prop_map(|millis| Event::Pass(millis * 1_000_000)),
        1 => (1..60u64).prop_map(|seconds| Event::Frozen(seconds * SECOND)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn nothing_runs_after_exit_and_release_waits_for_all_jobs(
        flags in proptest::array::uniform7(any::<bool>()),
        may_run in any::<bool>(),
        grace in 0..20u64,
        events in proptest::collection::vec(event(), 1..60),
    ) {
        let [waits, has_stop, is_duty, has_fence, serves, is_checked, takes_back] = flags;
        let check = is_checked.then_some(5 * SECOND);
        let wishes = Wishes { is_duty, waits: waits || is_duty, has_stop: has_stop || serves, has_fence, serves, takes_back, check, grace: grace * SECOND, ..Wishes::default() };
        let mut world = World::after(wishes.clone(), may_run && wishes.has_stop);
        let mut has_agent = true;
        for event in events {
            match event {
                Event::Held(hold, rest) if has_agent => {
                    // Leases only grow.
                    let before = world.guard.held().map_or(0, |held| held.until);
                    let until = (world.now + hold).max(before);
                    world.give(held(7, until - rest.min(hold), until));
                }
                Event::Record(record) if has_agent => world.give(Input::Lease(record)),
                Event::Returned if has_agent => world.give(Input::Returned),
                Event::Gone(outlives) if has_agent => {
                    has_agent = false;
                    world.give(Input::Gone("gone".to_owned(), outlives));
                }
                Event::Connected if !has_agent && world.guard.wants_agent() => {
                    has_agent = true;
                    world.give(Input::Connected);
                }
                Event::Held(..) | Event::Record(_) | Event::Returned | Event::Gone(_) | Event::Connected => {}
                Event::Ended(job, status) => world.end(job, status),
                Event::Told => world.give(Input::Told(143)),
                Event::Typed => world.give(Input::Typed(130)),
                Event::Pass(time) => world.pass(time),
                Event::Frozen(time) => {
                    world.now += time;
                    world.give(Input::Time);
                }
            }
            let is_over = world.guard.held().is_some_and(|held| world.now >= held.until);
            let under_lease = world.running.iter().any(|job| !matches!(job, Job::Check | Job::Stop));
            prop_assert!(!is_over || !under_lease, "{:?} after the end", world.running);
        }
        // Everything ends when it is asked to, as soon as -stop succeeds.
        world.give(Input::Told(143));
        for _ in 0..10 {
            world.pass(20 * SECOND);
            world.end(Job::Stop, 0);
        }
        world.pass(20 * SECOND);
        let exits = world.done.iter().filter(|action| matches!(action, Action::Exit(_))).count();
        prop_assert_eq!(exits, 1, "{:?}", world.guard);
        prop_assert!(world.running.is_empty());
    }
}

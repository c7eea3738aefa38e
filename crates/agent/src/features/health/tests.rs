//! The health feature alone.

use super::{Blocker, CheckOutcome, Health, Input};
use crate::cx::effect::Effect;
use crate::cx::request::Response;
use crate::cx::testing::{CLIENT, TestCx};
use crate::io::{Action, Outbox};
use std::collections::VecDeque;
use std::sync::Arc;
use villein_config::entry::registration;
use villein_config::entry::service::{ReportedState, Source};
use villein_config::raw::RawCheck;
use villein_config::testing::{config, configured};
use villein_config::{File, Settings};
use villein_core::snapshot::Restored;
use villein_core::time::{Duration, Instant};
use villein_model::drain::{Drain, INSTANCE_MARK};
use villein_model::io::ChildStatus;
use villein_model::out_of_service::Reason;
use villein_model::service::State;
use villein_model::tags::UNAVAILABLE_TAG;
use villein_rpc::instances::Register;

const EVERY: Duration = Duration::from_secs(10);

fn with_check() -> Settings {
    let check = RawCheck { name: Some("disk".into()), command: Some("true".into()), ..RawCheck::default() };
    configured(File { checks: vec![check], ..File::default() })
}

fn start(config: Settings, stored: &str) -> (Health, TestCx) {
    start_with(config, stored)
}

fn start_with(mut settings: Settings, stored: &str) -> (Health, TestCx) {
    let restored = Restored { drained: stored.into(), ..Restored::default() };
    settings.process_env.boot = "b1".to_owned();
    let mut health = Health::new(&mut settings, &restored, Instant::ORIGIN);
    let mut test = TestCx::new(settings);
    health.handle(Input::BootKnown, &mut test.cx());
    health.handle(Input::Start, &mut test.cx());
    (health, test)
}

/// Runs the check once, and lets its interval pass.
fn run_check(health: &mut Health, status: i32, test: &mut TestCx) {
    health.handle(Input::Tick, &mut test.cx());
    let (id, _) = test.spawned().pop().expect("the check is due");
    health.handle(Input::Child(id, &ChildStatus::Exited(status), b""), &mut test.cx());
    test.advance(EVERY);
}

fn outcome(health: &Health) -> &CheckOutcome {
    &health.report().checks().next().expect("the check has run").1.outcome
}

#[test]
fn a_host_is_out_of_service_until_its_check_has_passed() {
    let (mut health, mut test) = start(with_check(), "");
    assert_eq!(health.report().blockers(b"", true), [Blocker::Host(Reason::CheckPending("disk"))]);
    run_check(&mut health, 0, &mut test);
    assert!(health.report().is_in_service());
    assert_eq!(health.deadline(), Some(Instant::ORIGIN + EVERY));
}

#[test]
fn third_consecutive_failure_takes_the_host_out_of_service() {
    let (mut health, mut test) = start(with_check(), "");
    for status in [0, 1, 1] {
        run_check(&mut health, status, &mut test);
    }
    assert!(matches!(outcome(&health), CheckOutcome::Tolerated { failures: 2, limit: 3, .. }));
    assert!(health.report().is_in_service());
    let third = test.clock.now;
    run_check(&mut health, 1, &mut test);
    run_check(&mut health, 1, &mut test);
    assert!(matches!(outcome(&health), CheckOutcome::Failing { since, .. } if *since == third));
    assert_eq!(health.report().unavailable().collect::<Vec<_>>(), [Reason::CheckFails("disk")]);
}

#[test]
fn checks_of_one_slow_server_never_wait_for_long() {
    const WORK: Duration = Duration::from_millis(250);
    let check = |number| RawCheck {
        name: Some(format!("site{number}").into()),
        command: Some("true".into()),
        ..RawCheck::default()
    };
    let (mut health, mut test) =
        start(configured(File { checks: (0..16).map(check).collect(), ..File::default() }), "");

    // The server has one worker. Each request is queued with the time of its response.
    let (mut queue, mut runs) = (VecDeque::new(), 0);
    while test.clock.now < Instant::ORIGIN + EVERY * 10 {
        let now = test.clock.now;
        test.out = Outbox::new();
        health.handle(Input::Tick, &mut test.cx());
        for (id, _) in test.spawned() {
            let done = queue.back().map_or(now, |(_, busy_until)| now.max(*busy_until)) + WORK;
            let most = if now < Instant::ORIGIN + EVERY * 2 { WORK * 7 } else { WORK };
            assert!(done.since(now) <= most, "run {runs} takes {:?}", done.since(now));
            queue.push_back((id, done));
            runs += 1;
        }
        if let Some((id, _)) = queue.pop_front_if(|(_, done)| *done <= now) {
            health.handle(Input::Child(id, &ChildStatus::Exited(0), b""), &mut test.cx());
        }
        test.advance(Duration::from_millis(10));
    }
    assert!((160..=176).contains(&runs) && health.report().is_in_service(), "{runs}");
}

/// Twelve checks with a timeout of 1.5 s ask a server that has one worker, and needs 0.5 s for each request. It also works on
/// requests that have timed out, and on none before `hangs_until`. Returns whether a check has failed at any time.
fn run_behind_one_worker(health: &mut Health, hangs_until: Instant, test: &mut TestCx) -> bool {
    let (mut running, mut busy_until, mut has_failed) = (Vec::new(), hangs_until, false);
    while test.clock.now < hangs_until + EVERY * 6 {
        let now = test.clock.now;
        test.out = Outbox::new();
        health.handle(Input::Tick, &mut test.cx());
        for (id, _) in test.spawned() {
            // The requests that arrive while it hangs are lost.
            let done = busy_until.max(now) + Duration::from_millis(500);
            busy_until = if now < hangs_until { busy_until } else { done };
            running.push((id, done.min(now + TIMEOUT)));
        }

        for (id, _) in running.extract_if(.., |(_, end)| *end <= now) {
            health.handle(Input::Child(id, &ChildStatus::Exited(0), b""), &mut test.cx());
        }
        has_failed |= health.report().unavailable().any(|reason| matches!(reason, Reason::CheckFails(_)));
        test.advance(Duration::from_millis(10));
    }
    has_failed
}

const TIMEOUT: Duration = Duration::from_millis(1500);

fn with_impatient_checks() -> Settings {
    let check = |number| RawCheck {
        name: Some(format!("site{number}").into()),
        command: Some("true".into()),
        timeout_ns: TIMEOUT.as_nanos().try_into().ok(),
        ..RawCheck::default()
    };
    configured(File { checks: (0..12).map(check).collect(), ..File::default() })
}

#[test]
fn first_runs_that_time_out_behind_each_other_fail_no_check() {
    let (mut health, mut test) = start(with_impatient_checks(), "");
    assert!(!run_behind_one_worker(&mut health, Instant::ORIGIN, &mut test));
    assert!(health.report().is_in_service());
}

#[test]
fn first_run_that_hangs_beside_a_quick_check_counts() {
    let mut config = with_impatient_checks();
    config.dynamic.checks.truncate(2);
    let (mut health, mut test) = start(config, "");
    health.handle(Input::Tick, &mut test.cx());
    let ids: Vec<_> = test.spawned().into_iter().map(|(id, _)| id).collect();

    for (id, time) in [(ids[1], Duration::from_millis(10)), (ids[0], TIMEOUT)] {
        test.advance(time);
        health.handle(Input::Tick, &mut test.cx());
        health.handle(Input::Child(id, &ChildStatus::Exited(0), b""), &mut test.cx());
    }
    assert_eq!(health.report().unavailable().collect::<Vec<_>>(), [Reason::CheckFails("site0")]);
}

#[test]
fn awaited_checks_do_not_keep_a_recovered_server_overloaded() {
    let (mut health, mut test) = start(with_impatient_checks(), "");
    health.handle(Input::Awaited(true), &mut test.cx());
    assert!(run_behind_one_worker(&mut health, Instant::ORIGIN + EVERY * 4, &mut test));
    assert!(health.report().is_in_service());
}

#[test]
fn stored_results_count_only_in_the_same_boot() {
    assert!(start(with_check(), "boot b1").0.report().is_in_service());
    assert!(!start(with_check(), "boot b0").0.report().is_in_service());
    assert!(!start(with_check(), "check disk fails; boot b1").0.report().is_in_service());
}

#[test]
fn a_shutdown_forgets_the_stored_results() {
    let (mut health, mut test) = start(with_check(), "boot b1");
    assert_eq!(health.stored, "boot b1");
    health.handle(Input::HostShutsDown(CLIENT), &mut test.cx());
    assert_eq!(health.stored, "");
}

#[test]
fn a_drain_is_published_and_expires() {
    let (mut health, mut test) = start(config(), "");
    health.handle(Input::DrainHost(CLIENT, Some(Drain { until: Some(60) })), &mut test.cx());
    let Some(Effect::PublishHealth(_, change)) = test.effects.pop_back() else { panic!("the tags change") };
    assert_eq!(change.set[UNAVAILABLE_TAG.as_bytes()], "drained until 1970-01-01 00:01:00 UTC");
    health.handle(Input::Tick, &mut test.cx());
    assert_eq!(health.deadline(), Some(Instant::ORIGIN + Duration::from_secs(60)));
    test.advance(Duration::from_secs(60));
    health.handle(Input::Tick, &mut test.cx());
    assert!(health.report().is_in_service());
}

#[test]
fn an_unknown_service_cannot_be_drained() {
    let (mut health, mut test) = start(config(), "");
    health.handle(Input::DrainService(CLIENT, &"web".into(), Some(Drain { until: None })), &mut test.cx());
    assert!(matches!(test.responses()[..], [Response::Done(Err(_))]));
    assert_eq!(test.effects.len(), 1, "nothing is stored or published");
}

#[test]
fn health_and_drain_follow_a_renamed_container() {
    let container = |id: &str, port: u64| {
        let request =
            Register { name: "web".into(), id: id.into(), port, check: "none".into(), ..Register::default() };
        let source = Source::Container {
            identity: (port, 0),
            run: port.to_string(),
            state: ReportedState::Running,
            is_verified: true,
            main: None,
        };
        Arc::new(registration::parse(&request, source, [127, 0, 0, 1].into()).expect("it is valid").0)
    };
    let (mut health, mut test) = start(config(), "");
    health.handle(Input::Discovered(&[container("a", 1)]), &mut test.cx());
    let target = format!("{INSTANCE_MARK}a").into();
    health.handle(Input::DrainService(CLIENT, &target, Some(Drain { until: None })), &mut test.cx());
    health.handle(Input::Discovered(&[container("a", 2), container("a.old", 1)]), &mut test.cx());
    let announced = health.services.announced().map(|one| &one.endpoint);
    let states: Vec<_> = announced.map(|one| (&*one.id, one.service.state)).collect();
    assert_eq!(states, [("a", State::Well), ("a.old", State::Drained)]);
}

#[test]
fn while_docker_is_away_a_check_only_takes_a_container_out() {
    let request = Register { name: "web".into(), port: 80, check: "tcp".into(), ..Register::default() };
    let (mut health, mut test) = start(config(), "");
    let steps = [
        (true, 0, State::Well),
        (false, 0, State::Well),
        (false, 1, State::Ill),
        (false, 0, State::Ill),
        (true, 0, State::Well),
    ];
    for (is_verified, status, expected) in steps {
        let source = Source::Container {
            identity: (1, 0),
            run: String::new(),
            state: ReportedState::Running,
            is_verified,
            main: None,
        };
        let (rule, _) = registration::parse(&request, source, [127, 0, 0, 1].into()).expect("it is valid");
        health.handle(Input::Discovered(&[Arc::new(rule)]), &mut test.cx());
        health.handle(Input::Tick, &mut test.cx());
        let probes = test.out.actions().filter_map(|action| match action {
            Action::Probe { id, .. } | Action::ProbeUrl { id, .. } => Some(id),
            _ => None,
        });
        let id = probes.last().expect("the check has started");
        health.handle(Input::Child(id, &ChildStatus::Exited(status), b""), &mut test.cx());
        assert_eq!(health.services.announced().next().map(|one| one.endpoint.service.state), Some(expected));
        test.advance(EVERY);
    }
}

/// A host check that runs each minute, with these further keys.
fn slow_check(keys: &str) -> Settings {
    Settings::of_json(&format!(r#"{{"checks": [{{"name": "disk", "check": "c", "every": "1m"{keys}}}]}}"#))
}

/// Follows the deadlines for one run per character, which succeeds for `+`. Returns the second of each run.
fn run_times(health: &mut Health, results: &str, test: &mut TestCx) -> Vec<u64> {
    let run = |result: char| {
        test.advance(health.deadline().expect("a run is scheduled").since(test.clock.now));
        test.out.clear();
        health.handle(Input::Tick, &mut test.cx());
        let (id, _) = test.spawned().pop().expect("the check is due");
        health.handle(Input::Child(id, &ChildStatus::Exited((result != '+').into()), b""), &mut test.cx());
        test.clock.now.since(Instant::ORIGIN).as_secs()
    };
    results.chars().map(run).collect()
}

#[test]
fn check_that_never_passed_backs_off_to_its_interval() {
    for (keys, stored, results, expected) in [
        ("", "", "---------", &[0, 1, 3, 7, 15, 31, 60, 120, 180][..]),
        ("", "", "--+----", &[0, 1, 3, 63, 123, 183, 243]),
        ("", "check disk fails; boot b1", "---", &[0, 1, 3]),
        ("", "boot b1", "---", &[0, 1, 2]),
        (r#", "successes": 2"#, "", "-++", &[0, 1, 61]),
    ] {
        let (mut health, mut test) = start_with(slow_check(keys), stored);
        assert_eq!(run_times(&mut health, results, &mut test), expected, "{keys} {stored} {results}");
    }
}

#[test]
fn check_after_a_drain_backs_off_again() {
    let (mut health, mut test) = start_with(slow_check(""), "");
    run_times(&mut health, "+", &mut test);
    for drain in [Some(Drain { until: None }), None] {
        health.handle(Input::DrainHost(CLIENT, drain), &mut test.cx());
    }
    assert_eq!(run_times(&mut health, "--+", &mut test), [0, 1, 3]);
    assert!(health.report().is_in_service());
}

#[test]
fn initially_passing_check_counts_only_regular_failures() {
    let mut settings = slow_check(r#", "failures": 2"#);
    settings.dynamic.checks[0].passes_initially = true;
    let (mut health, mut test) = start_with(settings, "");

    assert_eq!(run_times(&mut health, "------", &mut test), [0, 1, 3, 7, 15, 31]);
    assert!(matches!(outcome(&health), CheckOutcome::Tolerated { failures: 1, .. }));
    assert_eq!(run_times(&mut health, "-", &mut test), [60]);
    assert!(!health.report().is_in_service());
}

#[test]
fn check_none_is_in_service_without_a_run() {
    let (health, _) = start_with(Settings::of_json(r#"{"checks": [{"name": "a", "check": "none"}]}"#), "");
    assert!(health.report().is_in_service());
    assert_eq!(health.deadline(), None);
}

#[test]
fn missing_bare_path_shows_the_http_form_but_not_the_path() {
    for (path, status, has_hint) in [
        ("/SECRET", 127, true),
        ("/SECRET.php", 127, true),
        ("/SECRET", 1, false),
        ("/usr/SECRET", 127, false),
    ] {
        let json = format!(r#"{{"checks": [{{"name": "a", "check": "{path}"}}]}}"#);
        let (mut health, mut test) = start_with(Settings::of_json(&json), "");
        run_check(&mut health, status, &mut test);

        let CheckOutcome::Failing { why, .. } = outcome(&health) else { panic!("{path} has failed") };
        assert_eq!((why.contains("http://"), why.contains("SECRET")), (has_hint, false), "{why}");
    }
}

/// Never change this text: the snapshots of release 0.8.0 have it.
#[test]
fn kinds_of_drains_of_0_8_are_read_and_written_unchanged() {
    use super::saved::SavedHealth;
    use villein_model::drain::DrainKind;

    let text = "drained; since 17; loopback; service @b drained; service @b reason d2h5; service @b alone";
    let saved = SavedHealth::parse(text);
    let kinds = [&saved.drain, &saved.services[0].drain].map(|drain| drain.as_ref().map(|drain| drain.kind));
    assert_eq!(kinds, [Some(DrainKind::ByLoopback), Some(DrainKind::OneRegistration)]);
    assert_eq!(saved.to_string(), text);
}

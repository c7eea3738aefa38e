//! The duties feature alone.

use super::{Cause, Duties, Input, LeaseState, LockRequest};
use crate::cx::request::Response;
use crate::cx::testing::{CLIENT, TestCx};
use crate::io::Action;
use crate::limits::WRITABLE_RETRY;
use villein_config::guard::protocol::{GuardStatus, encode};
use villein_config::raw::RawDuty;
use villein_config::testing::{config, configured};
use villein_config::{File, Settings};
use villein_core::time::Duration;
use villein_model::io::FileId;
use villein_model::shutdown::{Departure, Ending};
use villein_rpc::duties::GuardReport;
use villein_rpc::request::{Ability, Lock, LockState};
use villein_rpc::response::LeaseRecord;

/// The feature on a host whose only voter is another one, which never answers.
fn start() -> (Duties, TestCx) {
    let mut test = TestCx::new(Settings { lease_voters: vec!["other".into()], ..config() });
    let mut duties = Duties::new([1; 32]);
    for input in [Input::ProcessStarted, Input::Boottime(Duration::ZERO), Input::Start] {
        duties.handle(input, &mut test.cx());
    }
    (duties, test)
}

#[test]
fn a_lease_without_a_quorum_is_reported_as_waiting_until_it_is_released() {
    let (mut duties, mut test) = start();
    duties.handle(
        Input::Lock(LockRequest {
            id: CLIENT,
            lock: Lock { name: "job".into(), at_most: 1, wait: true, ..Lock::default() },
            may_hold_duty: true,
        }),
        &mut test.cx(),
    );
    for _ in 0..100 {
        test.advance(Duration::from_millis(100));
        duties.handle(Input::Tick, &mut test.cx());
    }
    assert!(matches!(duties.report().leases().get(&b"job"[..]), Some(LeaseState::Waiting(_))));
    duties.handle(Input::Release(CLIENT), &mut test.cx());
    assert!(duties.report().leases().is_empty());
}

#[test]
fn guard_is_blocked_while_it_reports_so_and_is_connected() {
    let (mut duties, mut test) = start();
    for (state, why, cause) in [
        (Ability::Unable, "its check fails with status 1", Some(Cause::CheckFails)),
        (Ability::Able, "", None),
        (Ability::Unable, "start has failed", Some(Cause::CommandFails)),
        (Ability::Stuck, "stop has failed", Some(Cause::Stuck)),
    ] {
        let state = LockState { name: "job".into(), state, why: why.into(), ..LockState::default() };
        duties.handle(Input::GuardState(CLIENT, state), &mut test.cx());
        assert_eq!(duties.report().blocked().values().next().map(|blocked| blocked.cause), cause, "{why}");
    }
    duties.handle(Input::Disconnected(CLIENT.conn), &mut test.cx());
    assert!(duties.report().blocked().is_empty());
}

#[test]
fn lease_without_voters_waits_only_if_a_store_is_expected() {
    for (store_id, wait, is_refused) in [(None, true, true), (Some(7), false, true), (Some(7), true, false)] {
        let mut test = TestCx::new(config());
        test.settings.dynamic.store_id = store_id;
        let mut duties = Duties::new([1; 32]);
        let lock = Lock { name: "job".into(), at_most: 1, wait, ..Lock::default() };
        let request = Input::Lock(LockRequest { id: CLIENT, lock, may_hold_duty: true });
        for input in [Input::ProcessStarted, Input::Boottime(Duration::ZERO), Input::Start, request] {
            duties.handle(input, &mut test.cx());
        }

        assert_eq!(format!("{:?}", test.effects).contains("Refused"), is_refused, "{store_id:?} {wait}");
        assert_eq!(duties.early.is_empty(), is_refused, "{store_id:?} {wait}");
    }
}

#[test]
fn failed_update_of_the_guards_token_is_repeated_until_it_succeeds() {
    let duty = RawDuty { name: Some("job".into()), run: Some("true".into()), ..RawDuty::default() };
    let mut test = TestCx::new(configured(File {
        lease_voters: vec!["other".into()],
        duties: vec![duty],
        ..File::default()
    }));
    test.settings.process_env.run_files = "run/n".into();
    let mut duties = Duties::new([1; 32]);
    duties.handle(Input::Start, &mut test.cx());
    let updates = |test: &TestCx| -> Vec<FileId> {
        let update = |action: Action<'_>| match action {
            Action::File { id, path, .. } if path.ends_with("n.token") => Some(id),
            _ => None,
        };
        test.out.actions().filter_map(update).collect()
    };

    for (result, count) in [(Err("disk full"), 2), (Err("disk full"), 3), (Ok(None), 3)] {
        duties.handle(Input::GuardFile(updates(&test)[0], &result), &mut test.cx());
        test.advance(WRITABLE_RETRY);
        duties.handle(Input::Tick, &mut test.cx());
        assert_eq!(updates(&test).len(), count, "{result:?}");
    }
    assert_eq!(test.printed().matches("cannot update rpc_auth").count(), 1);
}

#[test]
fn guard_that_connects_to_a_departing_agent_is_ended_unless_that_restarts() {
    for (spares_others, is_ended) in [(true, false), (false, true)] {
        let duty = RawDuty { name: Some("job".into()), run: Some("true".into()), ..RawDuty::default() };
        let mut test = TestCx::new(configured(File {
            lease_voters: vec!["other".into()],
            duties: vec![duty],
            ..File::default()
        }));
        test.settings.process_env.run_files = "run/n".into();
        let fingerprint = test.settings.dynamic.duties[0].fingerprint;
        let guard = LockState { name: "job".into(), duty: fingerprint, ..LockState::default() };

        let mut duties = Duties::new([1; 32]);
        let departure = Departure { ending: Ending::Restart, spares_others };
        for input in [Input::Start, Input::Depart(departure), Input::GuardState(CLIENT, guard), Input::Tick] {
            duties.handle(input, &mut test.cx());
        }

        let is_quit = |response: &&Response| matches!(response, Response::Lease(LeaseRecord::Quit(_)));
        assert_eq!(test.responses().iter().any(is_quit), is_ended, "{spares_others}");
    }
}

#[test]
fn outdated_guard_is_reported_and_replaced_when_its_settings_change() {
    let settings = |priority: u8| {
        Settings::of_json(&format!(
            r#"{{"lease_voters": ["other"], "duties": [{{"name": "job", "run": "true", "priority": {priority}}}]}}"#
        ))
    };

    for (revision, is_outdated) in [(None, true), (Some(0), true), (Some(1), true), (Some(2), false)] {
        let mut test = TestCx::new(settings(1));
        test.settings.process_env.run_files = "run/n".into();
        let rule = test.settings.dynamic.duties[0].clone();
        let mut duties = Duties::new([1; 32]);
        duties.handle(Input::Start, &mut test.cx());

        if let Some(revision) = revision {
            let status = encode(&GuardStatus { work: rule.work, revision, ..GuardStatus::default() });
            let report = GuardReport { name: "job".into(), status: status.into() };
            duties.handle(Input::GuardStatus(CLIENT, report), &mut test.cx());
        }
        let state = LockState { name: "job".into(), duty: rule.fingerprint, ..LockState::default() };
        for input in [Input::InService(true), Input::GuardState(CLIENT, state), Input::Tick] {
            duties.handle(input, &mut test.cx());
        }

        let is_quit = |response: &&Response| matches!(response, Response::Lease(LeaseRecord::Quit(_)));
        assert_eq!(duties.report().outdated_guards().count(), usize::from(is_outdated), "{revision:?}");
        assert!(!test.responses().iter().any(is_quit), "{revision:?}");

        test.settings.dynamic.duties = settings(2).dynamic.duties;
        for input in [Input::Reload, Input::Tick] {
            duties.handle(input, &mut test.cx());
        }
        assert_eq!(test.responses().iter().any(is_quit), is_outdated, "{revision:?}");
    }
}

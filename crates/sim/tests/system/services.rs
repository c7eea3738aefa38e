//! Worlds of whole agents with handwritten plans: one that breaks each rule, and the overlaps that once broke one.

use villein_core::time::Duration;
use villein_sim::agents::handwritten::{
    CHECKED, LISTENER, PROXY, RENEWING, REPORTING, TAGGED, WEB, host, plan, secs,
};
use villein_sim::agents::incident::{Background, Incident, IncidentKind};
use villein_sim::agents::plan::Operation::{self, *};
use villein_sim::agents::plan::{Plan, ReaderRole, Scope, Service};
use villein_sim::agents::planted::Fault;
use villein_sim::agents::rollout::run as run_rollout;
use villein_sim::agents::rules::Rule;
use villein_sim::agents::run::run as run_plan;
use villein_sim::agents::shrink;
use villein_sim::seed::Seed;

/// Checks that the operations break the rule with the fault, and none without it.
#[track_caller]
fn breaks(rule: Rule, fault: Fault, steps: &[(u64, u32, Operation)]) {
    let violation = |planted: Option<Fault>| {
        run_plan(
            &Plan {
                planted,
                only_rule: planted.and(Some(rule)),
                has_duty: fault == Fault::DeafJob,
                ..plan(steps)
            },
            false,
        )
        .violation
    };
    let (with, without) = (violation(Some(fault)), violation(None));
    assert_eq!(
        (with.as_ref().map(|broken| broken.rule), without.is_none()),
        (Some(rule), true),
        "{with:?} {without:?}"
    );
}

#[track_caller]
fn holds(steps: &[(u64, u32, Operation)]) {
    if let Some(violation) = run_plan(&plan(steps), false).violation {
        panic!("{violation}");
    }
}

/// Checks that the incident reaches a handler, and that the rule would notice if it did not.
#[track_caller]
fn notifies(background: Background, kind: IncidentKind) {
    let mut plan = Plan { incident: Some(Incident { background, kind }), has_duty: true, ..plan(&[]) };
    plan.roles[TAGGED as usize].services.push(Service::Db);
    if let Some(violation) = run_plan(&plan, false).violation {
        panic!("{violation}");
    }

    let mute = run_plan(&Plan { planted: Some(Fault::MuteHandler), ..plan }, false).violation;
    assert_eq!(mute.map(|violation| violation.rule), Some(Rule::ProblemsAreNotified));
}

#[test]
fn vanished_service_is_notified_while_another_host_is_shut_down() {
    notifies(Background::Shutdown(host(4)), IncidentKind::ExpiredRegistration(host(CHECKED)));
}

#[test]
fn flapping_duty_is_notified_by_a_drained_host() {
    notifies(Background::Drain(host(LISTENER)), IncidentKind::FlappingDuty);
}

#[test]
fn held_file_is_notified_while_another_service_is_down() {
    notifies(Background::DatabaseOutage, IncidentKind::HeldFile);
}

#[test]
fn traffic_rules_can_fail() {
    let drain = (0, CHECKED, Drain(Scope::Host, 0));
    breaks(Rule::DrainedGetsNoTraffic, Fault::EarlyConfirmation, &[drain]);
    breaks(Rule::OutcomeIsTrue, Fault::DrainNotStored, &[drain, (5000, CHECKED, Kill(secs(1)))]);
    breaks(Rule::UnhealthyIsOut, Fault::OldResult, &[(0, CHECKED, Outage(WEB, secs(30)))]);
    breaks(Rule::Converges, Fault::EarlyConfirmation, &[(0, CHECKED, Stop(secs(1))), (0, 4, Retire(false))]);
    let restarted = [(0, PROXY, Restart(secs(1))), (3000, CHECKED, ToggleService(Service::Web))];
    breaks(Rule::BalancersFollow, Fault::SnapshotOverridesCluster, &restarted);
    let violation = run_plan(&plan(&[(0, PROXY, BadReload(secs(1000)))]), false).violation;
    assert_eq!(violation.map(|violation| violation.rule), Some(Rule::DrainSucceeds));
}

#[test]
fn process_rules_can_fail() {
    breaks(Rule::TimeoutsHold, Fault::DeafChildren, &[(0, CHECKED, Hang(secs(20)))]);
    breaks(Rule::KeepsRunning, Fault::StraySignal, &[(0, CHECKED, Tag(1))]);
    let kills = [CHECKED, TAGGED, LISTENER].map(|host| (200, host, Kill(secs(1))));
    breaks(Rule::KeepHolds, Fault::LostRunIsOver, &[&[(0, PROXY, Exec(3))], &kills[..]].concat());
    let isolations = [0, 1, 2].map(|host| (u64::from(host) * 20_000, host, Isolate(secs(15))));
    breaks(Rule::NoDutyTwice, Fault::DeafJob, &isolations);
}

#[test]
fn listener_rules_can_fail() {
    let removed = [
        (0, LISTENER, Restart(secs(4))),
        (2500, CHECKED, ToggleService(Service::Web)),
        (2500, 4, Retire(true)),
    ];
    breaks(Rule::StreamsAddUp, Fault::ForgottenListeners, &removed);
    breaks(
        Rule::NoEventTwice,
        Fault::ForgottenEvents,
        &[(0, CHECKED, Event(false)), (100, LISTENER, Kill(secs(1)))],
    );
    // Both events have the same Lamport time.
    let split = [
        (0, 4, Isolate(secs(5))),
        (100, 4, Event(false)),
        (100, CHECKED, Event(false)),
        (600, LISTENER, Restart(secs(0))),
    ];
    breaks(Rule::NoEventLost, Fault::OnlyEventClock, &split);
}

#[test]
fn instance_rules_can_fail() {
    let without_docker = [(0, CHECKED, DockerOutage(secs(30))), (100, CHECKED, Kill(secs(1)))];
    breaks(Rule::InstancesStay, Fault::ForgottenContainers, &without_docker);
    breaks(Rule::StoppedIsOut, Fault::LostDockerEvents, &[(0, CHECKED, StopContainer(0, secs(9)))]);
    breaks(Rule::DrainedGetsNoTraffic, Fault::EarlyConfirmation, &[(0, CHECKED, DrainInstance(0, true))]);
}

#[test]
fn consumer_rules_can_fail() {
    let causes = [
        vec![(0, CHECKED, Outage(WEB, secs(40)))],
        vec![(0, CHECKED, PowerLoss(secs(40)))],
        vec![(0, CHECKED, CrashContainer(0))],
        vec![(0, CHECKED, Register(0, 0)), (2000, CHECKED, DrainRegistration(0, true))],
        vec![(0, CHECKED, RunApplication(RENEWING)), (3000, CHECKED, KillApplication(RENEWING))],
        vec![(0, CHECKED, RunApplication(REPORTING)), (3000, CHECKED, KillApplication(REPORTING))],
    ];
    for steps in causes {
        breaks(Rule::OutInTime, Fault::CachedDns, &steps);
    }
    let drain = (0, CHECKED, Drain(WEB, 0));
    breaks(Rule::OutInTime, Fault::EarlyConfirmation, &[drain]);
    breaks(Rule::ConsumersAgree, Fault::CachedDns, &[drain]);
    breaks(
        Rule::StaysOut,
        Fault::UnnoticedBoot,
        &[(0, TAGGED, Register(0, 0)), (2000, TAGGED, PowerLoss(secs(15)))],
    );
    breaks(Rule::ReadyTogether, Fault::LateConsulApi, &[(0, PROXY, Restart(secs(1)))]);
}

#[test]
fn report_rules_can_fail() {
    breaks(
        Rule::DrainNamesUnasked,
        Fault::SilentDrain,
        &[(0, PROXY, Kill(secs(20))), (8000, CHECKED, Drain(WEB, 0))],
    );
    // A container replaces the state file. A registration is appended, which needs no writable directory.
    breaks(
        Rule::WriteFailuresShow,
        Fault::SilentStatus,
        &[(0, CHECKED, Unwritable(secs(20))), (100, CHECKED, RunContainer(1))],
    );
    breaks(Rule::StatusIsTrue, Fault::SilentStatus, &[(0, 4, Retire(false))]);
}

/// The same plan with a client of the Consul API on the load balancer.
fn with_reader(interval: Option<Duration>, steps: &[(u64, u32, Operation)]) -> Plan {
    let mut plan = plan(steps);
    plan.roles[PROXY as usize].readers.push(ReaderRole { service: "web", interval });
    plan
}

#[test]
fn reader_rules_can_fail() {
    let drained = with_reader(Some(secs(15)), &[(10_000, CHECKED, Drain(WEB, 0))]);
    let removed =
        with_reader(None, &[(0, PROXY, Kill(secs(5))), (100, CHECKED, ToggleService(Service::Web))]);
    for (rule, fault, plan) in [
        (Rule::DrainsReachReaders, Fault::UnseenReaders, drained),
        (Rule::ReadersConverge, Fault::ReusedIndex, removed),
    ] {
        let [with, without] = [Some(fault), None].map(|planted| {
            run_plan(&Plan { planted, only_rule: planted.and(Some(rule)), ..plan.clone() }, false).violation
        });
        assert_eq!(
            (with.as_ref().map(|broken| broken.rule), without.is_none()),
            (Some(rule), true),
            "{with:?} {without:?}"
        );
    }
}

#[test]
fn drain_names_slow_poller() {
    let outcome = run_plan(&with_reader(Some(secs(40)), &[(35_000, CHECKED, Drain(WEB, 0))]), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.contains_key("drain confirmed with a note"), "{:?}", outcome.coverage);
}

#[test]
fn rolling_deployment_avoids_down_servers() {
    let summary = run_rollout(&Seed::new("small"), 16, 12, false).expect("it succeeds");
    assert!(summary.contains("at least 10 of them"), "{summary}");
}

#[test]
fn coalescing_event_survives_kill() {
    holds(&[(0, CHECKED, Event(true)), (500, LISTENER, Kill(secs(1)))]);
}

#[test]
fn copied_disk_inherits_no_drains_or_events() {
    for original in [TAGGED, LISTENER] {
        let before = [
            (0, original, Drain(Scope::Host, 0)),
            (0, original, Drain(WEB, 0)),
            (100, original, Event(false)),
        ];
        let copied = [(50_000, 4, Clone(host(original), secs(1))), (55_000, 4, Kill(secs(1)))];
        holds(&[&before[..], &copied].concat());
        holds(&[&before[..], &[(5000, TAGGED, Clone(host(original), secs(1)))]].concat());
    }
}

#[test]
fn service_drain_ignores_unrelated_file() {
    let mut plan = plan(&[
        (0, CHECKED, Outage(Scope::Service(Service::Db), secs(60))),
        (20_000, CHECKED, Drain(WEB, 0)),
    ]);
    plan.roles[CHECKED as usize].services.push(Service::Db);
    let outcome = run_plan(&Plan { at_least: 1, ..plan }, false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert_eq!(outcome.coverage.get("drain confirmed"), Some(&1));
}

#[test]
fn failing_plan_shrinks() {
    let steps = [(0, TAGGED, Tag(1)), (100, CHECKED, Outage(WEB, secs(30))), (200, PROXY, Restart(secs(1)))];
    let shrunk = shrink(Plan { planted: Some(Fault::OldResult), ..plan(&steps) }, Rule::UnhealthyIsOut);
    assert_eq!(shrunk.steps.iter().map(|step| step.number).collect::<Vec<_>>(), [2]);
}

#[test]
fn equal_seeds_make_equal_runs() {
    let [first, second] = [(); 2].map(|()| run_plan(&Plan::draw(Seed::new("twice")), false));
    assert_eq!((first.inputs, first.coverage), (second.inputs, second.coverage));
}

#[test]
fn drain_waits_for_proxy_that_rejects_its_file_silently() {
    let violation = |time| {
        let mut plan = plan(&[(0, 3, BadReload(time)), (100, CHECKED, Drain(Scope::Host, 0))]);
        plan.roles[3].is_proxy = true;
        run_plan(&plan, false).violation.map(|violation| violation.rule)
    };
    assert_eq!(violation(secs(60)), None);
    // The load balancer stays outdated, but the drain has never claimed otherwise.
    assert_eq!(violation(secs(1000)), Some(Rule::Converges));
}

#[test]
fn corrected_reload_command_is_not_undone() {
    // The old command works again by the time of its rollback, so the load balancer would load the old file.
    let broken = (0, PROXY, BadReload(Duration::from_millis(250)));
    holds(&[broken, (100, CHECKED, Drain(Scope::Host, 0)), (300, PROXY, ChangeReload)]);
}

#[test]
fn drain_waits_for_proxy_in_snapshot() {
    holds(&[
        (0, PROXY, Restart(secs(15))),
        (3000, CHECKED, Restart(secs(0))),
        (6000, CHECKED, Drain(WEB, 0)),
    ]);
}

#[test]
fn drain_waits_for_returning_proxy() {
    let broken = [(0, PROXY, BadReload(secs(60))), (0, PROXY, Kill(secs(10)))];
    holds(&[broken[0], broken[1], (9500, CHECKED, Drain(Scope::Host, 0))]);
}

#[test]
fn drain_waits_for_file_with_removed_service() {
    let removed = (0, CHECKED, ToggleService(Service::Web));
    holds(&[(0, PROXY, BadReload(secs(60))), removed, (2000, CHECKED, Drain(Scope::Host, 0))]);
}

#[test]
fn drain_is_not_confirmed_when_partitioned() {
    let outcome =
        run_plan(&plan(&[(0, CHECKED, Isolate(secs(130))), (90_000, CHECKED, Drain(Scope::Host, 0))]), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    // The load balancer has dropped the host as failed, so only the command's outcome shows the difference.
    assert_eq!(outcome.coverage.get("drain in force, but not confirmed"), Some(&1));
}

#[test]
fn drain_refused_during_leave_is_not_stored() {
    for at in [100, 300, 600, 900] {
        holds(&[
            (0, CHECKED, Restart(secs(1))),
            (at, CHECKED, Drain(Scope::Host, 0)),
            (at, CHECKED, Drain(WEB, 0)),
        ]);
    }
}

#[test]
fn drain_is_confirmed_only_once_stored() {
    for host in [CHECKED, TAGGED] {
        holds(&[
            (0, host, FullDisk(secs(20))),
            (100, host, Drain(Scope::Host, 0)),
            (9000, host, Kill(secs(1))),
        ]);
        holds(&[
            (0, host, Drain(WEB, 0)),
            (100, host, Drain(Scope::Host, 0)),
            (3000, host, PowerLoss(secs(1))),
        ]);
    }
}

#[test]
fn failed_check_does_not_wait_for_tags_file() {
    holds(&[(0, TAGGED, FullDisk(secs(60))), (100, TAGGED, Outage(WEB, secs(60)))]);
}

#[test]
fn expired_drain_waits_for_checks() {
    for scope in [Scope::Host, WEB] {
        holds(&[(0, CHECKED, Drain(scope, 6)), (2000, CHECKED, Outage(WEB, secs(30)))]);
    }
}

#[test]
fn stored_success_expires_for_dead_service() {
    for end in [Stop(secs(20)), Kill(secs(20))] {
        holds(&[(0, CHECKED, end), (5000, CHECKED, Outage(WEB, secs(60)))]);
    }
}

#[test]
fn reload_keeps_check_state_and_process() {
    let reloads = (0..4).map(|round| (20_500 + round * 1000, CHECKED, ChangeTimeout));
    holds(&[(0, CHECKED, Hang(secs(60)))].into_iter().chain(reloads).collect::<Vec<_>>());
}

#[test]
fn drain_expired_during_leave_is_not_restored() {
    for leave in [6500, 7000, 7500] {
        holds(&[(0, TAGGED, Drain(WEB, 8)), (leave, TAGGED, Restart(secs(2)))]);
    }
}

#[test]
fn reload_stays_due_after_proxy_boot() {
    let drain = (100, CHECKED, Drain(WEB, 3));
    holds(&[(0, PROXY, BadReload(secs(40))), drain, (300, PROXY, PowerLoss(secs(10)))]);
}

#[test]
fn failed_rollback_leaves_file_stale() {
    let faults =
        [(0, PROXY, BadReload(secs(25))), (100, CHECKED, Drain(WEB, 0)), (300, PROXY, FullDisk(secs(25)))];
    // Each change fails again, until the next attempt is later than the periodic look.
    let changes = (0..4).map(|round| (7000 + round * 4000, TAGGED, Tag(round as u8)));
    let steps = faults.into_iter().chain([(6500, CHECKED, Undrain(WEB))]).chain(changes);
    holds(&steps.collect::<Vec<_>>());
}

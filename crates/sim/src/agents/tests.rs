//! Handwritten plans: one that breaks each rule, and the overlaps that once broke one.

use super::plan::Operation::{self, *};
use super::plan::{FIRST_STEP, Kind, Plan, ReaderRole, Role, Scope, Service, Step};
use super::planted::Fault;
use super::rules::{Rule, rest};
use super::run::run;
use super::site::SiteWorld;
use super::{rollout, shrink};
use crate::network::HostId;
use crate::seed::Seed;
use villein_core::time::Duration;

const BALANCER: u32 = 0;
/// A web server with a check of its host, one with a tags file, and one with listeners.
const CHECKED: u32 = 1;
const TAGGED: u32 = 2;
const LISTENER: u32 = 3;

const WEB: Scope = Scope::Service(Service::Web);

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A balancer and four web servers, with operations at so many milliseconds.
fn plan(steps: &[(u64, u32, Operation)]) -> Plan {
    let web = Role { services: vec![Service::Web], ..Role::default() };
    let roles = vec![
        Role { is_balancer: true, ..Role::default() },
        Role { has_check: true, ..web.clone() },
        Role { has_tags_file: true, ..web.clone() },
        Role { has_listeners: true, ..web.clone() },
        Role { has_listeners: true, ..web },
    ];
    let step = |(&(millis, host, operation), number)| Step {
        number,
        at: FIRST_STEP + Duration::from_millis(millis),
        host: HostId(host),
        operation,
    };
    let has_instances = steps.iter().any(|(.., operation)| Kind::OF_INSTANCES.contains(&operation.kind()));
    let steps = steps.iter().zip(1..).map(step).collect();
    Plan {
        seed: Seed::new("by hand"),
        roles,
        at_least: 0,
        has_duty: false,
        has_instances,
        deploy_drains: false,
        steps,
        planted: None,
    }
}

/// Checks that the operations break the rule with the fault, and none without it.
#[track_caller]
fn breaks(rule: Rule, fault: Fault, steps: &[(u64, u32, Operation)]) {
    let violation =
        |planted| run(&Plan { planted, has_duty: fault == Fault::DeafJob, ..plan(steps) }, false).violation;
    let (with, without) = (violation(Some(fault)), violation(None));
    assert_eq!(
        (with.as_ref().map(|broken| broken.rule), without.is_none()),
        (Some(rule), true),
        "{with:?} {without:?}"
    );
}

#[track_caller]
fn holds(steps: &[(u64, u32, Operation)]) {
    if let Some(violation) = run(&plan(steps), false).violation {
        panic!("{violation}");
    }
}

#[test]
fn each_rule_about_traffic_can_be_broken() {
    let drain = (0, CHECKED, Drain(Scope::Host, 0));
    breaks(Rule::DrainedGetsNoTraffic, Fault::EarlyConfirmation, &[drain]);
    breaks(Rule::OutcomeIsTrue, Fault::DrainNotStored, &[drain, (5000, CHECKED, Kill(secs(1)))]);
    breaks(Rule::UnhealthyIsOut, Fault::OldResult, &[(0, CHECKED, Outage(WEB, secs(30)))]);
    breaks(Rule::Converges, Fault::EarlyConfirmation, &[(0, CHECKED, Stop(secs(1))), (0, 4, Retire(false))]);
    let restarted = [(0, BALANCER, Restart(secs(1))), (3000, CHECKED, ToggleService(Service::Web))];
    breaks(Rule::BalancersFollow, Fault::SnapshotOverridesCluster, &restarted);
    let violation = run(&plan(&[(0, BALANCER, BadReload(secs(1000)))]), false).violation;
    assert_eq!(violation.map(|violation| violation.rule), Some(Rule::DrainSucceeds));
}

#[test]
fn each_rule_about_processes_can_be_broken() {
    breaks(Rule::TimeoutsHold, Fault::DeafChildren, &[(0, CHECKED, Hang(secs(20)))]);
    breaks(Rule::KeepsRunning, Fault::StraySignal, &[(0, CHECKED, Tag(1))]);
    let kills = [CHECKED, TAGGED, LISTENER].map(|host| (200, host, Kill(secs(1))));
    breaks(Rule::KeepHolds, Fault::LostRunIsOver, &[&[(0, BALANCER, Exec(3))], &kills[..]].concat());
    let isolations = [0, 1, 2].map(|host| (u64::from(host) * 20_000, host, Isolate(secs(15))));
    breaks(Rule::NoDutyTwice, Fault::DeafJob, &isolations);
}

#[test]
fn each_rule_about_listeners_can_be_broken() {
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
fn each_rule_about_instances_can_be_broken() {
    let without_docker = [(0, CHECKED, DockerOutage(secs(30))), (100, CHECKED, Kill(secs(1)))];
    breaks(Rule::InstancesStay, Fault::ForgottenContainers, &without_docker);
    breaks(Rule::StoppedIsOut, Fault::LostDockerEvents, &[(0, CHECKED, StopContainer(0, secs(9)))]);
    breaks(Rule::DrainedGetsNoTraffic, Fault::EarlyConfirmation, &[(0, CHECKED, DrainInstance(0, true))]);
}

/// The same plan with a client of the Consul API on the balancer.
fn with_reader(interval: Option<Duration>, steps: &[(u64, u32, Operation)]) -> Plan {
    let mut plan = plan(steps);
    plan.roles[BALANCER as usize].readers.push(ReaderRole { service: "web", interval });
    plan
}

#[test]
fn each_rule_about_readers_can_be_broken() {
    let drained = with_reader(Some(secs(15)), &[(10_000, CHECKED, Drain(WEB, 0))]);
    let removed =
        with_reader(None, &[(0, BALANCER, Kill(secs(5))), (100, CHECKED, ToggleService(Service::Web))]);
    for (rule, fault, plan) in [
        (Rule::DrainsReachReaders, Fault::UnseenReaders, drained),
        (Rule::ReadersConverge, Fault::ReusedIndex, removed),
    ] {
        let [with, without] =
            [Some(fault), None].map(|planted| run(&Plan { planted, ..plan.clone() }, false).violation);
        assert_eq!(
            (with.as_ref().map(|broken| broken.rule), without.is_none()),
            (Some(rule), true),
            "{with:?} {without:?}"
        );
    }
}

#[test]
fn a_drain_names_a_poller_that_is_too_slow() {
    let outcome = run(&with_reader(Some(secs(40)), &[(35_000, CHECKED, Drain(WEB, 0))]), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.contains_key("drain confirmed with a note"), "{:?}", outcome.coverage);
}

#[test]
fn dns_and_status_are_compared_with_the_truth() {
    let plan = plan(&[(0, CHECKED, Isolate(secs(60))), (100, CHECKED, Drain(WEB, 0))]);
    let world = &mut SiteWorld::of(&plan, false);
    for (time, is_wrong) in [(world.now + secs(4), false), (FIRST_STEP + secs(1) / 2, true)] {
        world.run_until(time);
        assert_eq!(rest::dns(world).is_some(), is_wrong);
        (0..5).for_each(|host| world.ask_status(HostId(host)));
        world.run_until(world.now + secs(3));
        assert_eq!(rest::status(world).is_some(), is_wrong);
    }
}

#[test]
fn status_is_compared_with_the_health_of_the_services() {
    let mut plan = plan(&[(0, CHECKED, Outage(Scope::Service(Service::Db), secs(60)))]);
    plan.roles[CHECKED as usize].services.push(Service::Db);
    let world = &mut SiteWorld::of(&plan, false);
    let ask_at = |world: &mut SiteWorld<'_>, seconds| {
        world.run_until(FIRST_STEP + secs(seconds));
        (0..5).for_each(|host| world.ask_status(HostId(host)));
        world.run_until(world.now + secs(1));
    };
    ask_at(world, 0);
    assert_eq!((rest::outages(world), rest::false_problem(world)), (None, None));
    // Each answer is wrong once the truth has changed.
    world.run_until(FIRST_STEP + secs(30));
    assert!(rest::outages(world).is_some());
    ask_at(world, 30);
    assert_eq!(rest::outages(world), None);
    world.run_until(FIRST_STEP + secs(90));
    assert!(rest::is_nothing_wrong(world) && rest::false_problem(world).is_some());
}

#[test]
fn a_rolling_deployment_sends_no_traffic_to_a_server_that_is_down() {
    let summary = rollout::run(&Seed::new("small"), 16, 12, false).expect("it succeeds");
    assert!(summary.contains("at least 10 of them"), "{summary}");
}

#[test]
fn an_event_that_waits_to_be_merged_survives_a_kill() {
    holds(&[(0, CHECKED, Event(true)), (500, LISTENER, Kill(secs(1)))]);
}

#[test]
fn a_copy_of_a_disk_inherits_neither_drains_nor_events() {
    for original in [TAGGED, LISTENER] {
        let before = [
            (0, original, Drain(Scope::Host, 0)),
            (0, original, Drain(WEB, 0)),
            (100, original, Event(false)),
        ];
        let copied = [(50_000, 4, Clone(HostId(original), secs(1))), (55_000, 4, Kill(secs(1)))];
        holds(&[&before[..], &copied].concat());
        holds(&[&before[..], &[(5000, TAGGED, Clone(HostId(original), secs(1)))]].concat());
    }
}

#[test]
fn the_drain_of_a_service_does_not_wait_for_the_file_of_another() {
    let mut plan = plan(&[
        (0, CHECKED, Outage(Scope::Service(Service::Db), secs(60))),
        (20_000, CHECKED, Drain(WEB, 0)),
    ]);
    plan.roles[CHECKED as usize].services.push(Service::Db);
    let outcome = run(&Plan { at_least: 1, ..plan }, false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert_eq!(outcome.coverage.get("drain confirmed"), Some(&1));
}

/// Random worlds that have shown a fault: a stream that began between two changes of a member, a service that was removed just
/// before its host failed, an agent that never saw the last instance of a service, a snapshot that a power failure set back,
/// and a member that joined as leaving.
#[test]
fn worlds_that_once_broke_a_rule_hold() {
    for seed in ["1/191", "1/322", "1/858", "1/1332", "1/1388", "1/73"] {
        let mut plan = Plan::draw(Seed::new(seed));
        // These faults depend on the timing of drains, which readers change.
        plan.roles.iter_mut().for_each(|role| role.readers.clear());
        if let Some(violation) = run(&plan, false).violation {
            panic!("{seed}: {violation}");
        }
    }
}

#[test]
fn a_failing_plan_shrinks_to_what_it_needs() {
    let steps =
        [(0, TAGGED, Tag(1)), (100, CHECKED, Outage(WEB, secs(30))), (200, BALANCER, Restart(secs(1)))];
    let shrunk = shrink(Plan { planted: Some(Fault::OldResult), ..plan(&steps) }, Rule::UnhealthyIsOut);
    assert_eq!(shrunk.steps.iter().map(|step| step.number).collect::<Vec<_>>(), [2]);
}

#[test]
fn equal_seeds_make_equal_runs() {
    let [first, second] = [(); 2].map(|()| run(&Plan::draw(Seed::new("twice")), false));
    assert_eq!((first.inputs, first.coverage), (second.inputs, second.coverage));
}

#[test]
fn a_corrected_reload_command_is_not_undone_by_the_failing_one() {
    // The old command works again by the time of its rollback, so the balancer would load the old file.
    let broken = (0, BALANCER, BadReload(Duration::from_millis(250)));
    holds(&[broken, (100, CHECKED, Drain(Scope::Host, 0)), (300, BALANCER, ChangeReload)]);
}

#[test]
fn a_drain_waits_for_a_balancer_that_only_the_snapshot_knows() {
    holds(&[
        (0, BALANCER, Restart(secs(15))),
        (3000, CHECKED, Restart(secs(0))),
        (6000, CHECKED, Drain(WEB, 0)),
    ]);
}

#[test]
fn a_drain_waits_for_a_balancer_that_returns_meanwhile() {
    let broken = [(0, BALANCER, BadReload(secs(60))), (0, BALANCER, Kill(secs(10)))];
    holds(&[broken[0], broken[1], (9500, CHECKED, Drain(Scope::Host, 0))]);
}

#[test]
fn a_drain_waits_for_a_file_that_still_has_a_removed_service() {
    let removed = (0, CHECKED, ToggleService(Service::Web));
    holds(&[(0, BALANCER, BadReload(secs(60))), removed, (2000, CHECKED, Drain(Scope::Host, 0))]);
}

#[test]
fn a_drain_is_not_confirmed_on_a_host_that_is_cut_off() {
    let outcome =
        run(&plan(&[(0, CHECKED, Isolate(secs(130))), (90_000, CHECKED, Drain(Scope::Host, 0))]), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    // The balancer has dropped the host as failed, so only the command's outcome shows the difference.
    assert_eq!(outcome.coverage.get("drain in force, but not confirmed"), Some(&1));
}

#[test]
fn a_drain_that_a_leaving_agent_refuses_is_not_stored() {
    for at in [100, 300, 600, 900] {
        holds(&[
            (0, CHECKED, Restart(secs(1))),
            (at, CHECKED, Drain(Scope::Host, 0)),
            (at, CHECKED, Drain(WEB, 0)),
        ]);
    }
}

#[test]
fn a_drain_is_confirmed_only_when_it_is_stored() {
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
fn bad_news_does_not_wait_for_the_tags_file() {
    holds(&[(0, TAGGED, FullDisk(secs(60))), (100, TAGGED, Outage(WEB, secs(60)))]);
}

#[test]
fn a_drain_that_expires_waits_for_the_checks() {
    for scope in [Scope::Host, WEB] {
        holds(&[(0, CHECKED, Drain(scope, 6)), (2000, CHECKED, Outage(WEB, secs(30)))]);
    }
}

#[test]
fn a_stored_success_does_not_keep_a_dead_service_in_for_long() {
    for end in [Stop(secs(20)), Kill(secs(20))] {
        holds(&[(0, CHECKED, end), (5000, CHECKED, Outage(WEB, secs(60)))]);
    }
}

#[test]
fn a_reload_neither_heals_a_check_nor_loses_its_process() {
    let reloads = (0..4).map(|round| (20_500 + round * 1000, CHECKED, ChangeTimeout));
    holds(&[(0, CHECKED, Hang(secs(60)))].into_iter().chain(reloads).collect::<Vec<_>>());
}

#[test]
fn a_drain_that_expires_during_a_leave_does_not_return_from_the_tags_file() {
    for leave in [6500, 7000, 7500] {
        holds(&[(0, TAGGED, Drain(WEB, 8)), (leave, TAGGED, Restart(secs(2)))]);
    }
}

#[test]
fn a_reload_stays_due_if_the_balancer_may_have_booted_with_another_file() {
    let drain = (100, CHECKED, Drain(WEB, 3));
    holds(&[(0, BALANCER, BadReload(secs(40))), drain, (300, BALANCER, PowerLoss(secs(10)))]);
}

#[test]
fn a_file_that_could_not_be_rolled_back_is_not_taken_for_current() {
    let faults = [
        (0, BALANCER, BadReload(secs(25))),
        (100, CHECKED, Drain(WEB, 0)),
        (300, BALANCER, FullDisk(secs(25))),
    ];
    // Each change fails again, until the next attempt is later than the periodic look.
    let changes = (0..4).map(|round| (7000 + round * 4000, TAGGED, Tag(round as u8)));
    let steps = faults.into_iter().chain([(6500, CHECKED, Undrain(WEB))]).chain(changes);
    holds(&steps.collect::<Vec<_>>());
}

//! Each rule can be broken, the model behaves as the programs do, and the agent passes a part of the search.

use super::contents::{Contents, Disk, Effect};
use super::program::Program;
use super::rules::{Rule, Rules, State};
use super::schedules::{Case, Depth, Fault};
use super::setups::{ALL, Operation, SERVICES, Setup};
use std::fmt::Write as _;
use villein_core::time::{Duration, Instant};
use villein_model::io::processes::Family;

const MAIN: &str = "/etc/lb/main.cfg";

fn setup(name: &str) -> &'static Setup {
    ALL.iter().find(|setup| setup.name == name).unwrap()
}

/// A disk whose files have these editions, and list all services but `drained`.
fn disk(editions: &[(&str, u8)], drained: &str) -> Disk {
    let text = |edition| {
        let mut text = Effect::Works.heading(edition);
        for service in SERVICES.into_iter().filter(|service| *service != drained) {
            writeln!(text, "server {service} 10.0.0.1:80").unwrap();
        }
        text.into()
    };
    editions.iter().map(|(path, edition)| ((*path).to_owned(), text(*edition))).collect()
}

fn running(workers: &[&Disk]) -> State {
    State::Running(workers.iter().map(|disk| Contents::read(disk)).collect())
}

fn broken(rules: &Rules) -> Vec<Rule> {
    rules.violations.iter().map(|(rule, _)| *rule).collect()
}

#[test]
fn confirmed_drain_must_be_in_every_worker_or_on_the_disk_of_a_stopped_program() {
    let (old, new) = (disk(&[(MAIN, 1)], ""), disk(&[(MAIN, 1)], "web"));
    for (state, last_look, on_disk, is_right) in [
        (running(&[&new]), None, &new, true),
        (running(&[&old]), None, &new, false),
        (running(&[&new, &old]), None, &new, false),
        (State::Stopped, None, &new, true),
        (State::Stopped, None, &old, false),
        (running(&[&old]), Some(State::Stopped), &new, true),
        (running(&[&old]), Some(running(&[&old])), &new, false),
    ] {
        let mut rules = Rules::new(setup("loaded"), Operation::Drain);
        rules.last_look = last_look;
        rules.on_drain_confirmed("web", &state, on_disk);
        assert_eq!(broken(&rules) == [Rule::DrainIsTrue], !is_right, "{state:?}");
    }
}

#[test]
fn later_load_must_keep_a_confirmed_drain() {
    let (old, new) = (disk(&[(MAIN, 1)], ""), disk(&[(MAIN, 1)], "web"));
    let mut rules = Rules::new(setup("loaded"), Operation::Drain);
    rules.on_drain_confirmed("web", &running(&[&new]), &new);
    rules.on_load(&Contents::read(&new));
    assert_eq!(broken(&rules), []);
    rules.on_load(&Contents::read(&old));
    assert_eq!(broken(&rules), [Rule::DrainIsTrue]);
}

#[test]
fn successful_reload_must_be_in_effect_and_harmless() {
    let (old, new) = (disk(&[(MAIN, 1)], ""), disk(&[(MAIN, 2)], ""));
    for (operation, state, is_right) in [
        (Operation::Good, running(&[&new]), true),
        (Operation::Good, State::Stopped, true),
        (Operation::Good, running(&[&old]), false),
        (Operation::BreaksSite, running(&[&new]), false),
        (Operation::Move, running(&[&new]), false),
    ] {
        let mut rules = Rules::new(setup("both-site"), operation);
        rules.on_reload_succeeded(&state, &new);
        assert_eq!(broken(&rules) == [Rule::ReloadIsTrue], !is_right, "{operation} {state:?}");
    }
}

#[test]
fn failed_change_must_not_return_to_the_program() {
    let edited = Contents::read(&disk(&[(MAIN, 2)], ""));
    let mut rules = Rules::new(setup("loaded"), Operation::Rejected);
    rules.on_reload_failed(true);
    rules.on_running(&edited);
    rules.on_load(&edited);
    assert_eq!(broken(&rules), [Rule::ReloadIsTrue, Rule::GenerationIsWhole]);
}

#[test]
fn mixed_or_leftover_files_are_no_generation() {
    let unrecovered = |rules: &Rules, editions: &[(&str, u8)]| {
        let disk = disk(editions, "");
        rules.unrecovered(Some(&Contents::read(&disk)), &disk).map(|(rule, _)| rule)
    };
    let second = "/etc/lb/second.cfg";

    let mut rules = Rules::new(setup("two-files"), Operation::Good);
    rules.on_reload_requested();
    assert_eq!(unrecovered(&rules, &[(MAIN, 1), (second, 1)]), None);
    assert_eq!(unrecovered(&rules, &[(MAIN, 2), (second, 2)]), None);
    assert_eq!(unrecovered(&rules, &[(MAIN, 2), (second, 1)]), Some(Rule::GenerationIsWhole));

    let mut rules = Rules::new(setup("loaded"), Operation::Add);
    rules.on_reload_failed(false);
    assert_eq!(unrecovered(&rules, &[(MAIN, 1)]), None);
    assert_eq!(unrecovered(&rules, &[(MAIN, 1), ("/etc/lb/added.cfg", 2)]), Some(Rule::GenerationIsWhole));
}

#[test]
fn good_template_must_survive_a_slow_program_and_follow_the_services() {
    for (name, fault, is_excused) in [
        ("loaded", Fault::Slow, false),
        ("loaded", Fault::Slower, true),
        ("both", Fault::Slower, false),
        ("both", Fault::Reject, true),
    ] {
        let mut rules = Rules::new(setup(name), Operation::Good);
        rules.faults.push(fault);
        rules.on_reload_failed(false);
        assert_eq!(broken(&rules) == [Rule::GoodTemplateRuns], !is_excused, "{name} {fault}");
    }

    let mut rules = Rules::new(setup("loaded"), Operation::Drain);
    rules.on_drain_ordered("web", false);
    let stale = disk(&[(MAIN, 1)], "");
    let violation = rules.unrecovered(Some(&Contents::read(&stale)), &stale);
    assert_eq!(violation.map(|(rule, _)| rule), Some(Rule::GoodTemplateRuns));
}

#[test]
fn command_of_a_hung_agent_breaks_its_rule() {
    let mut world =
        super::run::new_world(Case { setup: setup("loaded"), operation: Operation::Good }, &[], false);
    world.start_agent();
    world.freeze(super::host::HOST, Duration::from_hours(1));
    world.begin_reload();
    assert_eq!(world.await_commands().map_err(|(rule, _)| rule), Err(Rule::CommandEnds));
}

#[test]
fn signal_during_a_load_is_dropped_by_haproxy_and_queued_by_nginx() {
    let [first, second, third] = [1, 2, 3].map(|edition| disk(&[(MAIN, edition)], ""));
    for (family, expected) in [(Family::HaProxy, &second), (Family::Nginx, &third)] {
        let mut program = Program::new(family, &first);
        program.signal();
        program.advance(Instant::ORIGIN, &second);
        assert!(program.observe().readers[0].is_busy);

        program.signal();
        while let Some(due) = program.deadline() {
            program.advance(due, &third);
        }
        assert_eq!(program.running().collect::<Vec<_>>(), [&Contents::read(expected)]);
    }
}

#[test]
#[ignore = "slow"]
fn every_single_fault_keeps_the_rules() {
    for (name, operation) in [
        ("loaded", Operation::Drain),
        ("processes", Operation::Good),
        ("both-site", Operation::BreaksSite),
        ("two-files", Operation::Rejected),
    ] {
        let tally = Case { setup: setup(name), operation }.search(Depth { faults: 1, sample: 1 });
        assert!(tally.failures.is_empty(), "{name} {operation}: {:?}", tally.failures);
        assert!(tally.schedules > 30, "{name} {operation}: {}", tally.schedules);
    }
}

//! Worlds with leases: the rules hold, and they find each planted bug.

use villein_sim::leases::planted::PlantedBug;
use villein_sim::leases::run;
use villein_sim::leases::world::violation_with;
use villein_sim::seed::Seed;

#[test]
fn lease_rules_hold() {
    assert!(run(&Seed::new("leases"), 50, false));
}

fn is_found(bug: PlantedBug, rule: &str) -> bool {
    (0..1000).any(|number| {
        violation_with(bug, &Seed::new(format!("mistake/{number}"))).is_some_and(|what| what.contains(rule))
    })
}

#[test]
fn planted_lease_bugs_are_found() {
    for bug in
        [PlantedBug::VoteAtOnce, PlantedBug::CountFromAnswer, PlantedBug::AnyList, PlantedBug::WrongClocks]
    {
        assert!(is_found(bug, "no more holders"), "{bug:?}");
    }
}

#[test]
fn lost_grants_are_found_without_a_rival() {
    for bug in [PlantedBug::VoteAtOnce, PlantedBug::WrongClocks] {
        assert!(is_found(bug, "grants outlast"), "{bug:?}");
    }
}

#[test]
fn planted_guard_bugs_are_found() {
    use PlantedBug::{DropLease, ForgetGrants, FreeWithoutWord, LeaveRest, ShortLease, TrustStop};
    for bug in [TrustStop, FreeWithoutWord, LeaveRest, DropLease, ShortLease, ForgetGrants] {
        assert!(is_found(bug, "never two at work"), "{bug:?}");
    }
}

#[test]
fn planted_address_bugs_are_found() {
    assert!(is_found(PlantedBug::LongLifetime, "never on two hosts"));
    for rule in ["a permanent address stays", "without a link", "all addresses and routes"] {
        assert!(is_found(PlantedBug::NoNotifications, rule), "{rule}");
    }
}

#[test]
fn voter_that_trusts_a_blank_disk_is_found() {
    for rule in ["never two at work", "never on two hosts"] {
        assert!(is_found(PlantedBug::TrustBlankDisk, rule), "{rule}");
    }
}

#[test]
fn standby_that_never_retries_is_found() {
    assert!(is_found(PlantedBug::NeverRetry, "the duty reaches a healthy host"));
}

//! A few cases of the [search for silent outages](crate::harness::outages). The extended tier runs the others.

use crate::harness::machine::assert_quiet;
use crate::harness::outages::rollout::Ending;
use crate::harness::outages::routine::{self, Procedure};
use crate::harness::outages::{Lab, Outcome};
use crate::support::Program;

#[test]
fn outages_that_were_silent_are_reported() {
    let Some(lab) = Lab::new(Program::Villein.path(), true) else { return };
    assert_quiet();

    let expected = [
        ("template web in line 17: Misspell on the standby", "harmless [change-pending"),
        // The check of the leader or of a standby can fail first.
        ("process haproxy (child): SIGSTOP on all hosts", "reported [duty-"),
        ("file www/index.html: Delete on all hosts", "only the backstop [site-down"),
    ];
    let all = lab.cases();
    let named = |name: &str| all.iter().find(|case| case.to_string().starts_with(name)).expect(name).clone();
    assert!(all.iter().filter(|case| case.is_in_sample).count() > 200, "the site has lost most of its cases");

    let outcomes = lab.run(&expected.map(|(name, _)| named(name)), expected.len());
    for ((name, beginning), outcome) in expected.iter().zip(outcomes.iter().map(Outcome::to_string)) {
        assert!(outcome.starts_with(beginning), "{name}: {outcome}");
    }
    assert!(lab.has_notified());
}

#[test]
fn villein_reload_stops_a_mistake_at_the_standby_and_lets_an_ordinary_edit_pass() {
    let Some(lab) = Lab::new(Program::Villein.path(), true) else { return };
    assert_quiet();

    let expected = [
        ("template web in line 17: Misspell", Ending::Refused),
        ("template 443 in line 12: Change", Ending::TakenBack),
        ("program haproxy: PortInUse", Ending::TakenBack),
    ];
    let mut cases = lab.cases();
    cases.retain(|case| expected.iter().any(|(name, _)| case.to_string().starts_with(name)));

    let rollouts = lab.roll_out(&cases, 1);
    for (name, ending) in expected {
        let rollout = rollouts.iter().find(|rollout| rollout.name == name).expect(name);
        assert!(rollout.holds() && (rollout.ending, rollout.lost) == (ending, 0), "{rollout}");
    }
    lab.roll_out_edits(&[("balance roundrobin", "balance roundrobin\n    option httpchk GET /health")]);
}

#[test]
fn routine_operations_raise_no_alert() {
    let Some(lab) = Lab::new(Program::Villein.path(), true) else { return };
    assert_quiet();

    // The reboots take away the marker of the retired service, and move the address.
    let mut procedures = vec![Procedure::RetireService, Procedure::RebootInTurn];
    procedures.extend(routine::sequence(3, 2));
    let record = lab.operate(&procedures, 1);
    assert!(record.alerts.is_empty(), "{record}");
    assert!(record.moves > 0, "the handler has not been told of the leader's reboot: {record}");
}

//! A few cases of the [search for silent outages](crate::harness::outages). The extended tier runs the others.

use crate::harness::machine::assert_quiet;
use crate::harness::outages::{Lab, Outcome};
use crate::support::Program;

#[test]
fn outages_that_were_silent_are_reported() {
    let Some(lab) = Lab::new(Program::Villein.path(), true) else { return };
    assert_quiet();

    let expected = [
        ("template web in line 16: Misspell on the standby", "reported [service-missing"),
        ("process haproxy (child): SIGSTOP on all hosts", "reported [duty-no-leader"),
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

//! This runtime passes the checks that every runtime must pass.
//!
//! They count the resources of the whole process, so each test has its own.

use villein_host::conformance;
use villein_host::os::alone::alone;
use villein_rt_smol::run;

#[test]
fn runtime_conforms() {
    alone(|| conformance::all(run));
}

/// This is the event loop of the `villein` binary.
#[test]
fn runtime_with_claimed_reactor_conforms() {
    alone(|| {
        villein_rt_smol::claim_reactor();
        conformance::all(run);
    });
}

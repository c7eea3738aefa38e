//! A duty without a quorum on two hosts, one of which runs the latest release.

use crate::harness::gateways::{FIRST, Gateways, SECOND, V4};
use crate::harness::releases::released_binary;
use nix::sys::signal::Signal;
use serde_json::json;

#[test]
fn mixed_pair_fails_over_both_ways() {
    let Some(old) = released_binary() else { return };
    let Some(mut site) = Gateways::new("pair-mixed") else { return };
    site.voters.clear();
    site.elect(&old, &json!({"name": "www", "addresses": [V4], "quorum": false}));

    // Each leader releases its term.
    for (leader, history) in [(FIRST, "+1 -1 +2"), (SECOND, "+1 -1 +2 -2 +1")] {
        site.villein(leader, "drain");
        site.expect_history(V4, history);
        site.villein(leader, "undrain");
        site.wait_for_standby(leader);
    }

    // Each leader falls silent, and must not take the address back when it resumes.
    for (leader, history) in [(FIRST, "+1 -1 +2 -2 +1 -1 +2"), (SECOND, "+1 -1 +2 -2 +1 -1 +2 -2 +1")] {
        site.signal_all(leader, Signal::SIGSTOP);
        site.expect_history(V4, history);
        site.signal_all(leader, Signal::SIGCONT);
        site.wait_for_standby(leader);
        site.expect_history(V4, history);
    }
}

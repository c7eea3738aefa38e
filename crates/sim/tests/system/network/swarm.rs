//! All rules hold in worlds that have many faults and are then repaired.

use villein_sim::seed::Seed;
use villein_sim::swarm::{self, Campaign};

#[test]
fn rules_hold_during_and_after_faults() {
    let arguments = Campaign { seeds: 6, without: Vec::new(), trace: false };
    assert_eq!(swarm::run(&Seed::new("rules"), &arguments), Ok(true));
}

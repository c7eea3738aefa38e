//! Seeded sequences of routine operations; see [`routine`](crate::harness::outages::routine).
//!
//! `VILLEIN_ROUTINE_SEEDS` lists the seeds, and `VILLEIN_ROUTINE_LENGTH` is the number of procedures of each.
//! `VILLEIN_OUTAGE_BINARY` names an earlier release, whose alerts are only counted.

use crate::harness::outages::{Lab, routine};
use crate::support::Program;
use std::io::Write;
use std::{env, io};

#[test]
fn routine_operations_raise_no_alert() {
    let other_binary = env::var("VILLEIN_OUTAGE_BINARY").ok();
    let binary = other_binary.as_deref().unwrap_or(Program::Villein.path());
    let Some(lab) = Lab::new(binary, other_binary.is_none()) else { return };

    let seeds = env::var("VILLEIN_ROUTINE_SEEDS").unwrap_or_else(|_| "1,2".to_owned());
    let length = env::var("VILLEIN_ROUTINE_LENGTH").map_or(46, |text| text.parse().expect("it is a number"));

    let mut alerts = 0;
    for seed in seeds.split(',').map(|seed| seed.parse().expect("a seed is a number below 256")) {
        let record = lab.operate(&routine::sequence(seed, length), seed);
        alerts += record.alerts.len();

        // This bypasses the runner's capture, which hides the output of a test that passes.
        write!(io::stderr(), "seed {seed}: {length} procedures, {record}").expect("stderr is open");
    }
    assert!(alerts == 0 || other_binary.is_some(), "{alerts} alerts");
}

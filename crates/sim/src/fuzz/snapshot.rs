//! Any bytes as the snapshot with which a node starts.
//!
//! The first byte chooses whether the node rejoins after a leave. The other bytes are the file.

use std::collections::BTreeSet;

use super::twins::{NAME, Twins, addr, settings};
use villein_core::config::Config;
use villein_core::snapshot::Restored;
use villein_core::time::Duration;

/// Checks that the node starts and works, and that it keeps the valid part of the snapshot.
pub fn snapshot(bytes: &[u8]) {
    let Some((choice, file)) = bytes.split_first() else { return };
    let rejoin_after_leave = choice & 1 != 0;
    let config = Config { snapshot: true, rejoin_after_leave, ..settings(0) };
    let before = Restored::parse(file, rejoin_after_leave);
    let mut twins = Twins::new(&config, file);
    twins.pass(Duration::from_secs(1));
    let after = Restored::parse(&twins.file, rejoin_after_leave);
    assert!(!after.torn && after.oddities.len() <= before.oddities.len(), "{:?}", after.oddities);
    let names = |restored: &Restored| -> BTreeSet<_> {
        restored.alive.iter().chain(&restored.failed).map(|(name, _)| name.clone()).collect()
    };
    let mut known = names(&before);
    // The node forgets the names that it had before.
    for (name, _) in before.alive.iter().chain(&before.failed).filter(|(_, at)| *at == addr(0)) {
        known.remove(name);
    }
    known.insert(NAME.into());
    assert_eq!(names(&after), known);
    assert!(after.alive.contains(&(NAME.into(), addr(0))), "{:?}", after.alive);
    assert_eq!(after.seeds, before.seeds);
    let clocks = |restored: &Restored| [restored.clock, restored.event_clock, restored.query_clock];
    assert!(clocks(&after).iter().zip(clocks(&before)).all(|(after, before)| *after >= before));
    twins.pass(Duration::from_secs(10));
    twins.check_service();
}

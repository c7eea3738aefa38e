//! When the guard of a job starts. `cargo xtask sim agents` tests whole runs.

use crate::voters::{CLIENT, initialized};
use serde_json::json;
use villein_core::time::Duration;
use villein_rpc::Request;
use villein_rpc::jobs::RunJob;

#[test]
fn keeper_starts_a_requested_run_without_the_random_wait() {
    // With so many members, that wait is up to 240 ms.
    let mut settings = vec![json!({}); 12];
    settings[0] = json!({"jobs": [{"name": "backup", "schedule": "0 0 29 2 *", "run": "true"}]});
    let mut cluster = initialized(&settings);
    assert!(cluster.hosts[0].programs.is_empty());

    cluster.request(1, CLIENT, 1, &Request::RunJob(RunJob { name: "backup".into() }));
    cluster.pass(Duration::from_millis(30));
    assert_eq!(cluster.hosts[0].programs.len(), 1);
}

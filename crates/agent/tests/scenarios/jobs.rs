//! When the guard of a job starts, and when it cannot. `cargo xtask sim agents` tests whole runs.

use crate::voters::{CLIENT, assert_has, initialized, problems};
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

#[test]
fn job_with_the_name_of_another_hosts_duty_is_reported_at_once() {
    let job = |name| json!({"name": name, "schedule": "0 0 29 2 *", "run": "true"});
    let mut cluster = initialized(&[
        json!({"jobs": [job("address"), job("backup")]}),
        json!({"duties": [{"name": "address", "run": "sleep 600"}]}),
        json!({}),
    ]);

    let found = problems(&mut cluster, 2);
    assert_has(&found, "cannot run: a duty has the same name");
    assert!(!found.contains("backup"), "{found}");
}

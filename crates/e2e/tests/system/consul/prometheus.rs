//! Prometheus finds its targets with `consul_sd_configs`.

use super::{conda, isolated, pair, put, register, server};
use crate::support::host::http;
use crate::support::{TempDir, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const CONFIG: &str = "
scrape_configs:
  - job_name: services
    scrape_interval: 1s
    consul_sd_configs:
      - server: 127.0.0.1:8500
        refresh_interval: 1s
    relabel_configs:
      # Prometheus merges targets whose labels are equal.
      - source_labels: [__meta_consul_service_id]
        target_label: id
";

/// The suffixes of the `__meta_consul_` labels that describe a target.
const LABELS: [&str; 8] =
    ["service_id", "service", "node", "dc", "tags", "service_metadata_version", "metadata_zone", "health"];

/// One sorted line for each target, with its labels and its address. `only_up` leaves out those without a successful scrape.
fn targets(only_up: bool) -> Vec<String> {
    let (_, body) = http("127.0.0.1:9090", "GET /api/v1/targets", "", "");
    let answer: Value = serde_json::from_str(&body).unwrap_or_default();
    let describe = |target: &Value| {
        let names =
            LABELS.iter().map(|name| format!("__meta_consul_{name}")).chain(["__address__".to_owned()]);
        let values = names.map(|name| target["discoveredLabels"][name].as_str().unwrap_or("-"));
        values.collect::<Vec<_>>().join(" ")
    };
    let all = answer["data"]["activeTargets"].as_array().into_iter().flatten();
    let mut lines: Vec<_> = all.filter(|target| !only_up || target["health"] == "up").map(describe).collect();
    lines.sort();
    lines
}

fn scrapes(wanted: &[&str]) {
    let state = || format!("{:#?}", targets(false));
    wait_until(&format!("Prometheus scrapes {wanted:#?}"), || targets(true) == wanted, state);
}

#[test]
fn prometheus_follows_instances_across_a_restart() {
    const A: &str = "a agent n1 dc1 ,blue,env=prod, 1.4 a passing 127.0.0.1:7380";
    const B: &str = "b agent n2 dc1 ,blue,env=prod, 1.4 b passing 127.0.0.2:7380";
    const C: &str = "c other n2 dc1 ,blue,env=prod, 1.4 b passing 127.0.0.2:7380";
    let Some(program) = conda("prometheus") else { return };
    isolated(|| {
        let ([mut near, far], dir) = (pair(), TempDir::new("prometheus"));
        // Each instance is the `/metrics` of its agent.
        let instance = |name: &str, id: &str| {
            json!({
                "Name": name, "ID": id, "Port": 7380, "Tags": ["blue", "env=prod"], "Meta": {"version": "1.4"},
                "Check": {"TTL": "1h", "Status": "passing"},
            })
        };
        register(&near, &instance("agent", "a"));
        register(&far, &instance("agent", "b"));
        fs::write(dir.path("prometheus.yml"), CONFIG).expect("the directory is writable");
        let mut command = Command::new(&program);
        command.arg("--web.listen-address=127.0.0.1:9090").current_dir(dir.root());
        let prometheus = server(command);
        scrapes(&[A, B]);

        // The watches go on with the indexes of the previous run, and no target disappears meanwhile.
        near.restart("TERM");
        register(&far, &instance("other", "c"));
        let has_new = || {
            let seen = targets(false);
            assert!(seen.iter().take(2).eq([A, B]), "{seen:#?}");
            seen == [A, B, C]
        };
        wait_until("Prometheus has the new service", has_new, || prometheus.output());

        put(&far, "check/fail/service:b", "");
        put(&near, "service/deregister/a", "");
        scrapes(&[&B.replace("passing", "critical"), C]);
    });
}

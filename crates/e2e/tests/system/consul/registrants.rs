//! Vault and Nomad register themselves, with no token.

use super::{command, conda, isolated, server};
use crate::support::host::{Host, http};
use crate::support::{Runtime, run, wait_until};
use serde_json::{Value, json};
use std::fs;

fn host() -> Host {
    Host::new(
        "n1",
        "127.0.0.1",
        Runtime::Smol,
        |_| json!({"consul_addr": ["127.0.0.1:8500"], "http_register_loopback": true}),
    )
}

/// Waits until the checks of a service have these types and statuses.
fn await_checks(service: &str, expected: &str) {
    let states = || {
        let body = http("127.0.0.1:8500", &format!("GET /v1/health/checks/{service}"), "", "").1;
        let all: Vec<Value> = serde_json::from_str(&body).unwrap_or_default();
        let mut all: Vec<_> =
            all.iter().map(|one| format!("{}={}", one["Type"], one["Status"]).replace('"', "")).collect();
        all.sort();
        all.join(" ")
    };
    wait_until(&format!("{service} has {expected}"), || states() == expected, states);
}

#[test]
fn vault_is_healthy_only_while_unsealed() {
    let Some(vault) = conda("vault") else { return };
    isolated(|| {
        let (host, address) = (host(), "127.0.0.1:8200");
        let config = json!({
            "storage": {"inmem_ha": {}}, "listener": {"tcp": {"address": address, "tls_disable": true}}, "disable_mlock": true,
            "api_addr": format!("http://{address}"), "service_registration": {"consul": {"address": "127.0.0.1:8500"}},
        });
        fs::write(host.dir.path("vault.json"), config.to_string()).expect("it is writable");
        let _vault = server(command(&vault, "server -config=vault.json", &host));
        await_checks("vault", "ttl=critical");
        let keys = http(address, "PUT /v1/sys/init", "", r#"{"secret_shares": 1, "secret_threshold": 1}"#).1;
        let keys: Value = serde_json::from_str(&keys).expect("Vault has answered");
        assert_eq!(
            http(address, "PUT /v1/sys/unseal", "", &json!({"key": keys["keys"][0]}).to_string()).0,
            200
        );
        await_checks("vault", "ttl=passing");
        let seal = || http(address, "PUT /v1/sys/seal", keys["root_token"].as_str().unwrap_or_default(), "");
        wait_until("Vault is sealed", || seal().0 == 204, || seal().1);
        await_checks("vault", "ttl=critical");
    });
}

const JOB: &str = r#"job "shop" {
  group "shop" {
    network {
      port "http" {}
    }
    service {
      name = "shop"
      port = "http"
      check {
        type     = "http"
        path     = "/os-release"
        interval = "1s"
        timeout  = "5s"
      }
    }
    task "shop" {
      driver = "raw_exec"
      config {
        command = "/bin/busybox"
        args    = ["httpd", "-f", "-h", "/etc", "-p", "${NOMAD_PORT_http}"]
      }
    }
  }
}"#;

/// Nomad would otherwise look for updates, for the metadata services of clouds, and for Docker.
const NOMAD: &str = r#"disable_update_check = true
client {
  cpu_total_compute = 1000
  options = {
    "fingerprint.allowlist" = "arch,cgroup,consul,cpu,host,memory,network,nomad,signal,storage"
    "driver.allowlist"      = "raw_exec"
  }
}"#;

#[test]
fn nomad_deploys_a_job_with_a_checked_service() {
    let Some(nomad) = conda("nomad") else { return };
    isolated(|| {
        let host = host();
        for (file, text) in [("nomad.hcl", NOMAD), ("job.hcl", JOB)] {
            fs::write(host.dir.path(file), text).expect("it is writable");
        }
        let _nomad = server(command(&nomad, "agent -dev -log-level=warn -config=nomad.hcl", &host));
        await_checks("nomad", "http=passing tcp=passing tcp=passing");
        await_checks("nomad-client", "http=passing");
        // The first command waits until Nomad has seen the check pass.
        for (args, expected) in [("job run job.hcl", "http=passing"), ("job stop shop", "")] {
            let printed = run(&mut command(&nomad, args, &host));
            assert_eq!(printed.status, Some(0), "{printed:?}");
            await_checks("shop", expected);
        }
    });
}

//! Clients without a token, and an agent that has only the example file with Consul's defaults.

use super::{command, conda, isolated, server};
use crate::support::host::{Host, http, succeeds};
use crate::support::{Runtime, first, run};
use serde_json::{Value, json};
use std::fs;

const EXAMPLE: &str = include_str!("../../../../dist/examples/consul.json");

fn host() -> Host {
    assert!(include_str!("../../../../../docs/getting-started/from-consul.md").contains(EXAMPLE));
    let host =
        Host::new("n1", "127.0.0.1", Runtime::Smol, |_| serde_json::from_str(EXAMPLE).expect("it is JSON"));
    succeeds(&host, "init");
    eventually("127.0.0.1:8500", "PUT /v1/kv/ready", "", "");
    host
}

/// Repeats a request until it succeeds.
fn eventually(address: &str, request: &str, token: &str, body: &str) -> Value {
    let (_, text) =
        first(request, || http(address, request, token, body), |(status, _)| (200..300).contains(status));
    serde_json::from_str(&text).unwrap_or_default()
}

#[test]
fn vault_stores_a_secret() {
    let Some(vault) = conda("vault") else { return };
    isolated(|| {
        let (host, address) = (host(), "127.0.0.1:8200");
        let config = json!({
            "storage": {"consul": {}}, "listener": {"tcp": {"address": address, "tls_disable": true}}, "disable_mlock": true,
            "api_addr": format!("http://{address}"),
        });
        fs::write(host.dir.path("vault.json"), config.to_string()).expect("it is writable");
        let _vault = server(command(&vault, "server -config=vault.json", &host));
        let keys =
            eventually(address, "PUT /v1/sys/init", "", r#"{"secret_shares": 1, "secret_threshold": 1}"#);
        eventually(address, "PUT /v1/sys/unseal", "", &json!({"key": keys["keys"][0]}).to_string());
        let root = keys["root_token"].as_str().expect("Vault has made one");
        eventually(address, "PUT /v1/cubbyhole/a", root, r#"{"b": "c"}"#);
        assert_eq!(eventually(address, "GET /v1/cubbyhole/a", root, "")["data"]["b"], "c");
        assert!(succeeds(&host, "kv list vault/core/").contains("vault/core/lock"));
    });
}

#[test]
fn consul_lock_opentofu_and_traefik_use_keys() {
    let [Some(consul), Some(tofu), Some(traefik)] = ["consul", "tofu", "traefik"].map(conda) else { return };
    isolated(|| {
        let host = host();
        let project = json!({"terraform": {"backend": {"consul": {"path": "tofu"}}}, "output": {"a": {"value": "stored"}}});
        fs::write(host.dir.path("main.tf.json"), project.to_string()).expect("it is writable");
        for (program, args) in [
            (&consul, "lock job touch locked"),
            (&consul, "kv put traefik/http/routers/a/rule Path(`/`)"),
            (&consul, "kv put traefik/http/routers/a/service noop@internal"),
            (&tofu, "init"),
            (&tofu, "apply -auto-approve"),
        ] {
            let printed = run(&mut command(program, args, &host));
            assert_eq!(printed.status, Some(0), "{args}: {printed:?}");
        }
        assert!(host.dir.path("locked").exists() && succeeds(&host, "kv get tofu").contains("stored"));
        let _traefik = server(command(&traefik, "--global.checkNewVersion=false --providers.consul", &host));
        first(
            "Traefik has the route",
            || http("127.0.0.1:80", "GET /", "", ""),
            |(status, _)| *status == 418,
        );
    });
}

#[test]
fn registration_and_maintenance_read_back_after_a_restart() {
    isolated(|| {
        let (mut host, api) = (host(), |request, body| eventually("127.0.0.1:8500", request, "", body));
        api("PUT /v1/agent/service/register", r#"{"Name": "web", "Port": 80, "Tags": ["web", "blue"]}"#);
        api("PUT /v1/agent/service/maintenance/web?enable=true&reason=new+disk", "");
        host.restart("TERM");
        let found = api("GET /v1/agent/service/web", "");
        assert_eq!((&found["Tags"], &found["Address"]), (&json!(["web", "blue"]), &json!("")));
        for request in ["GET /v1/agent/checks", "GET /v1/health/checks/web"] {
            first(request, || api(request, "").to_string(), |text| text.contains(r#""Notes":"new disk""#));
        }
    });
}

#[test]
fn imported_keys_can_be_read_and_deleted() {
    isolated(|| {
        let (host, keys) = (host(), ["/a", "a", "//a", "a//b", "/"]);
        let file = host.dir.path("keys.json");
        fs::write(&file, json!(keys.map(|key| json!({"key": key}))).to_string()).expect("it is writable");
        succeeds(&host, &format!("kv import {}", file.display()));
        for key in keys {
            assert!(
                succeeds(&host, &format!("kv get -format=json {key}")).contains(&format!("\"{key}\"")),
                "{key}"
            );
            succeeds(&host, &format!("kv delete {key}"));
        }
        assert_eq!(succeeds(&host, "kv list"), "ready\n");
    });
}

//! Real Consul reads the HCL in `files`, and Villein reads what `from-consul` makes of it.

use super::{conda, isolated, server};
use crate::support::host::{Host, http};
use crate::support::{Printed, Program, Runtime, TempDir, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

const CONSUL: &str = "127.0.0.1:8500";

const VILLEIN: &str = "127.0.0.1:8501";

/// Each service in the files, and whether it gets traffic. A check of the host warns all the time.
const SERVICES: [(&str, bool); 5] =
    [("fails", false), ("missing", false), ("text", true), ("warns", true), ("web", true)];

fn from_consul(path: &Path) -> Printed {
    run(Command::new(Program::Villein.path()).arg("from-consul").arg(path))
}

fn get(address: &str, path: &str) -> Value {
    serde_json::from_str(&http(address, &format!("GET /v1/{path}"), "", "").1).unwrap_or_default()
}

fn sorted<'a>(values: impl Iterator<Item = &'a Value>) -> Vec<String> {
    let mut all: Vec<String> = values.map(Value::to_string).collect();
    all.sort();
    all
}

/// What a client learns about the one instance of a service.
fn describe(address: &str, name: &str) -> Value {
    let entry = &get(address, &format!("health/service/{name}"))[0];
    let (service, node) = (&entry["Service"], &entry["Node"]["Meta"]);
    let checks = || entry["Checks"].as_array().into_iter().flatten();
    let fields = ["ID", "Port", "Weights", "EnableTagOverride"].map(|field| &service[field]);
    json!({
        "fields": fields,
        "tags": sorted(service["Tags"].as_array().into_iter().flatten()),
        "meta": service["Meta"].as_object().cloned().unwrap_or_default(),
        "wan": service["TaggedAddresses"]["wan"],
        "node": [node["zone"], node["rack"]],
        "in service": entry.is_object() && checks().all(|check| check["Status"] != "critical"),
    })
}

#[test]
fn hcl_files_give_the_same_services_as_in_consul() {
    let Some(program) = conda("consul") else { return };
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/consul/files");
    let printed = from_consul(&files);
    assert_eq!(printed.status, Some(0), "{printed:?}");
    let mut config: Value = serde_json::from_str(&printed.stdout).expect("it is JSON");
    assert_eq!(config["services"].as_array().map(Vec::len), Some(SERVICES.len()));
    config["consul_addr"] = json!([VILLEIN]);

    isolated(|| {
        let mut command = Command::new(&program);
        command.args(["agent", "-dev", "-bind=127.0.0.1", "-log-level=err", "-enable-local-script-checks"]);
        command.args(["-hcl=disable_update_check=true", "-hcl=connect{enabled=false}"]);
        command.arg("-config-dir").arg(&files);
        let _consul = server(command);
        let villein = Host::new("n1", "127.0.0.1", Runtime::Smol, |_| config);
        villein.sees("fails=ill missing=ill text=well warns=well web-1=well");

        for (name, is_in_service) in SERVICES {
            let both = || [CONSUL, VILLEIN].map(|address| describe(address, name));
            let agree = || {
                let [theirs, ours] = both();
                theirs == ours && ours["in service"] == is_in_service
            };
            wait_until(&format!("both agree on {name}"), agree, || format!("{:#}", json!(both())));
        }
        for address in [CONSUL, VILLEIN] {
            let checks = get(address, "agent/checks");
            assert_eq!(checks["service:web-1:2"]["Name"], "open", "{address}: {checks:#}");
        }
    });
}

#[test]
fn bad_hcl_gives_the_same_line_as_in_consul() {
    let Some(program) = conda("consul") else { return };
    let dir = TempDir::new("bad-hcl");
    let path = dir.path("web.hcl");
    for mistake in ["port: 80", "id = web", "id = 'web'", r#"id = "a\.b""#, r#"tags = ["a" "b"]"#] {
        let text = format!("/* one\n two */ service {{\n name = <<E\nweb\nE\n {mistake}\n}}\n");
        fs::write(&path, text).expect("the directory is writable");

        let theirs = run(Command::new(&program).arg("validate").arg(&path));
        assert!(theirs.stderr.contains("web.hcl: At 6:"), "{mistake}: {theirs:?}");
        let ours = from_consul(&path);
        assert!(ours.stderr.contains("web.hcl: left out: line 6: "), "{mistake}: {ours:?}");
        assert_eq!((ours.status, ours.stdout.trim()), (Some(1), "{}"));
    }
}

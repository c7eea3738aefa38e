//! Registered instances: their consumers, their lifetime and their limits.

use crate::harness::namespaces::can_run;
use crate::harness::sorted;
use crate::runtimes::agents::instances::pair;
use crate::support::host::{succeeds, villein};
use crate::support::{Runtime, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::net::TcpListener;
use std::process::Command;

#[test]
fn every_consumer_sees_registration_and_drain() {
    if !can_run(&[("dig", "dnsutils")]) {
        return;
    }
    let key = "MDEyMzQ1Njc4OWFiY2RlZg==";
    let services = json!([{"name": "web", "port": 80, "check": "true"}]);
    let owner = json!({"services": services, "encrypt_key": key, "exec": {"allow": ["echo once"]}});
    let (owner, other) = pair(Runtime::Glommio.or_smol(), 1, owner, |dir| {
        let template = "{% for s in services.web %}{{ s.name }} {{ s.addr }}:{{ s.port }}\n{% endfor %}";
        fs::write(dir.path("list.j2"), template).expect("the directory is writable");
        let file = json!({"path": dir.path("list"), "template": dir.path("list.j2")});
        json!({"files": [file], "encrypt_key": key, "dns_addr": "127.55.1.1:5300"})
    });
    let _server = TcpListener::bind("127.55.1.2:8001").expect("the address is this test's");
    succeeds(&owner, "register -service=web -id=blue -port=8001 -tag=version=1.4");
    let green = r#"{"name": "web", "port": 8002, "address": "127.55.1.9", "check": "none"}"#;
    assert_eq!(owner.http("PUT /v1/instances/green", green).0, 200);
    other.sees("blue=well green=well web=well");

    let list = || sorted(&other.dir.read("list"));
    let all = ["owner 127.55.1.2:80", "owner:blue 127.55.1.2:8001", "owner:green 127.55.1.9:8002"];
    wait_until("the file has all three", || list() == all, || list().join("\n"));
    let dig = |kind: &str, name: &str| {
        sorted(&run(Command::new("dig").args(["@127.55.1.1", "-p5300", "+short", kind, name])).stdout)
    };
    let (service, green) = ("web.service.cluster.internal", "addr-7f370109.cluster.internal.");
    let records =
        ["1 1 80 owner.cluster.internal.", "1 1 8001 owner.cluster.internal.", &format!("1 1 8002 {green}")];
    assert_eq!(dig("SRV", service), records);
    assert_eq!(dig("A", service), ["127.55.1.2", "127.55.1.9"]);
    assert_eq!(dig("A", green), ["127.55.1.9"]);
    let targets: Vec<Value> =
        serde_json::from_str(&other.http("GET /v1/targets?service=web", "").1).expect("it is JSON");
    let blue = targets.iter().find(|target| target["targets"] == json!(["127.55.1.2:8001"]));
    assert_eq!(
        (targets.len(), blue.map(|blue| &blue["labels"]["version"])),
        (3, Some(&json!("1.4"))),
        "{targets:?}"
    );

    // These two count hosts.
    assert_eq!(succeeds(&other, "wait -service=web"), "1\n");
    assert_eq!(villein(&other, "wait -service=web -count=2 -timeout=100ms").status, Some(1));
    assert_eq!(succeeds(&other, "exec -service=web -- echo once").matches("once").count(), 1);

    // The drain returns when the other host has applied it.
    succeeds(&owner, "drain -instance=blue");
    assert_eq!(list(), [all[0], all[2]]);
    assert_eq!(dig("SRV", service), [records[0], records[2]]);
    succeeds(&owner, "drain -instance=blue -off");
    assert_eq!(list(), all);
    succeeds(&owner, "drain -force -service=web");
    assert_eq!(other.instances(), "blue=drained green=drained web=drained");

    succeeds(&owner, "deregister blue");
    assert_eq!(owner.http("DELETE /v1/instances/green", "").0, 200);
    other.sees("web=drained");
    let heard = || other.dir.read("changes");
    let lines = ["owner\t127.55.1.2\tweb\t8001\tgone\n", "owner\t127.55.1.9\tweb\t8002\tgone\n"];
    wait_until("the handler has heard", || lines.iter().all(|line| heard().contains(line)), heard);
    assert!(heard().lines().all(|line| line.split('\t').count() == 5), "{}", heard());
}

#[test]
fn registration_survives_restart_but_not_ttl_or_reboot() {
    if !can_run(&[("mount", "mount")]) {
        return;
    }
    let (mut owner, other) = pair(Runtime::Glommio.or_smol(), 2, json!({}), |_| json!({}));
    succeeds(&owner, "register -service=db -id=kept -port=1 -check=none");
    succeeds(&owner, "register -service=db -id=brief -port=2 -check=none -ttl=1h");
    other.sees("brief=well kept=well");
    owner.restart("KILL");
    owner.sees("brief=well kept=well");

    // Registering again replaces the TTL.
    succeeds(&owner, "register -service=db -id=brief -port=2 -check=none -ttl=1s");
    other.sees("kept=well");
    let heard = || other.dir.read("changes");
    wait_until("the handler has heard", || heard().contains("\t2\tgone"), heard);
    let kept = heard()
        .lines()
        .filter_map(|line| line.strip_prefix("owner\t127.55.2.2\tdb\t1\t"))
        .collect::<Vec<_>>()
        .join(" ");
    assert_eq!(kept.trim_start_matches("starting "), "well", "the restart was noticed");
    assert_eq!(owner.http("DELETE /v1/instances/brief", "").0, 404);

    owner.reboot();
    succeeds(&owner, "register -service=db -id=fresh -port=3 -check=none");
    other.sees("fresh=well");
}

#[test]
fn full_host_refuses_registrations_but_not_configured_services() {
    let (owner, other) = pair(Runtime::Glommio.or_smol(), 4, json!({}), |_| json!({}));
    let put = |port: usize, tags: &Value| {
        let body = json!({"name": "db", "port": port, "check": "none", "tags": tags});
        owner.http(&format!("PUT /v1/instances/db{port}"), &body.to_string())
    };
    let fill = |tags: &Value| {
        let mut answers = (1..=300).map(|port| (port - 1, put(port, tags)));
        let (taken, (status, body)) =
            answers.find(|(_, (status, _))| *status != 200).expect("there is a limit");
        assert!(
            status == 409 && body.contains("256 instances") && body.contains("64 KiB"),
            "{status} {body}"
        );
        let healthy = || other.instances().matches("=well").count();
        wait_until(&format!("all {taken} arrive"), || healthy() == taken, || other.instances());
        taken
    };
    let large: Value = (0..10).map(|number| (format!("tag{number}"), "x".repeat(200))).collect();
    let taken = fill(&large);
    assert!((28..=32).contains(&taken), "{taken} instances of 2 kB fit");
    assert_eq!(fill(&json!({})), 256);

    owner.reload(&json!({"services": [{"name": "web", "port": 80, "check": "true"}]}));
    let seen = || other.instances();
    wait_until("the configured service arrives", || seen().contains("web=well"), seen);
    let status = || villein(&other, "status").stdout;
    wait_until("status names the one that made room", || status().contains("is not announced"), status);
}

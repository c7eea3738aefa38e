//! Registrations of service instances that are refused or have twins, and services that have vanished.

use crate::support::host::{Host, http, succeeds, villein};
use crate::support::{Runtime, TempDir, first};
use serde_json::{Value, json};

agent_tests! {
    refused_registration_has_a_reason_and_no_effect,
    vanished_service_is_dismissed_for_all_hosts,
    commands_about_one_service_or_host_still_know_the_others,
    drain_of_a_backend_fails_until_all_its_hosts_have_drained_it,
    drain_by_the_id_of_a_twin_is_checked_as_one_of_its_instance,
}

/// A host on which instances are registered, and one that sees them through the cluster.
pub(crate) fn pair(
    runtime: Runtime,
    number: u8,
    owner: Value,
    other: impl FnOnce(&TempDir) -> Value,
) -> (Host, Host) {
    let other = Host::new("other", &format!("127.55.{number}.1"), Runtime::Smol, other);
    let owner = Host::new("owner", &format!("127.55.{number}.2"), runtime, |_| owner);
    succeeds(&owner, &format!("join {}", other.ip));
    (owner, other)
}

fn refused_registration_has_a_reason_and_no_effect(runtime: Runtime) {
    let services = json!([{"name": "web", "port": 80, "check": "true"}]);
    let (owner, other) = pair(runtime, 3, json!({"services": services}), |_| json!({}));
    for (args, why) in [
        ("register -service=web -port=81", "the configured service web has the same ID"),
        ("register -service=web -id=twin -port=80", "offers web at 127.55.3.2:80 already"),
        ("register -service=db -port=81 -check=true", "must be an HTTP path"),
        ("register -service=db -port=81 -check=http://192.0.2.77:7380/", "this host"),
        ("register -service=db -port=70000", "between 1 and 65535"),
        ("deregister web", "is in the configuration"),
        ("deregister db", "no registration"),
    ] {
        let refused = villein(&owner, args);
        assert!(refused.status == Some(1) && refused.stdout.contains(why), "{args}: {refused:?}");
    }
    let (status, body) = owner.http("PUT /v1/instances/db", r#"{"name": "db", "prot": 81}"#);
    assert!(status == 400 && body.contains("did you mean 'port'?"), "{status} {body}");
    other.sees("web=well");
}

fn drain_of_a_backend_fails_until_all_its_hosts_have_drained_it(runtime: Runtime) {
    let config =
        json!({"services": [{"name": "db", "address": "db.invalid", "port": 5432, "check": "none"}]});
    let (owner, other) = pair(runtime, 151, config.clone(), |_| config);
    for host in [&owner, &other] {
        let both = "db.invalid:5432 (db on other)  db.invalid:5432 (db on owner)";
        first("both are listed", || villein(host, "services"), |printed| printed.stdout.contains(both));
    }

    let early = villein(&owner, "drain -force -service=db");
    let remedy = "other: db.invalid:5432 (healthy): run 'villein drain -instance=db' there";
    assert!(early.status == Some(1) && early.stdout.contains(remedy), "{early:?}");

    succeeds(&other, "drain -force -instance=db");
    succeeds(&owner, "drain -force -service=db");
}

fn commands_about_one_service_or_host_still_know_the_others(runtime: Runtime) {
    let (owner, other) = pair(runtime, 153, json!({}), |_| json!({}));
    for service in ["-service=job -portless", "-service=db -port=81", "-service=web -port=82"] {
        succeeds(&owner, &format!("register {service} -check=none"));
    }
    other.sees("db=well web=well");

    for (args, message) in [
        ("services webb", "Did you mean 'web'?"),
        ("services job", "because it has no port"),
        ("services -node=other", "No instance matches the filters."),
        ("services -node=other web", "has healthy instances, but none matches the filters"),
        ("services -node=OWNER", "Did you mean \"owner\"?"),
        ("deregister db", "That ID exists on owner"),
    ] {
        let printed = villein(&other, args);
        assert!(printed.stdout.contains(message) || printed.stderr.contains(message), "{args}: {printed:?}");
    }
    assert_eq!(succeeds(&other, "services -node=owner"), "db   owner:81\nweb  owner:82\n");

    let text = succeeds(&other, "services -format=json");
    let list: Value = serde_json::from_str(&text).expect("it is JSON");
    assert_eq!((text, &list["services"][1]["id"]), (format!("{list}\n"), &json!("web")));
    assert_eq!(villein(&other, "services -format=json job").stdout, "{\"services\":[]}\n");

    let path = other.dir.path("template");
    for (template, expected) in [
        ("{{ services.web[0].port }} {{ members | length }}", "82 2"),
        ("{{ services.web[0].port }} {{ services['d' ~ self.name[:0] ~ 'b'][0].port }}", "82 81"),
        ("{{ services | join(' ') }}", "db web"),
    ] {
        std::fs::write(&path, template).expect("the directory is writable");
        assert_eq!(succeeds(&other, &format!("render {}", path.display())), expected);
    }
}

fn vanished_service_is_dismissed_for_all_hosts(runtime: Runtime) {
    let (owner, other) = pair(runtime, 77, json!({}), |_| json!({}));
    succeeds(&owner, "register -service=db -port=81 -check=none");
    other.sees("db=well");
    assert!(villein(&other, "services -dismiss=db").stdout.contains("still has an instance"));
    succeeds(&owner, "register -service=db -id=spare -port=82 -check=none");
    assert_eq!(villein(&owner, "deregister spare").stderr, "");
    succeeds(&owner, "register -service=job -portless -check=none");
    assert_eq!(villein(&owner, "deregister job").stderr, "");
    let last = villein(&owner, "deregister db");
    assert_eq!((last.status, &*last.stdout), (Some(0), "Deregistered instance db.\n"));
    assert!(last.stderr.contains("'villein services -dismiss db'"), "{last:?}");
    other.sees("");
    let status = || villein(&owner, "status");
    first("the service is missed", status, |printed| printed.stdout.contains("no instance"));
    succeeds(&other, "services -dismiss=db");
    first("it is dismissed", status, |printed| printed.status == Some(0));
}

fn drain_by_the_id_of_a_twin_is_checked_as_one_of_its_instance(runtime: Runtime) {
    let api = "127.55.135.1:8500";
    let config = json!({"consul_addr": [api], "http_register_loopback": true});
    let host = Host::new("owner", "127.55.135.1", runtime, |_| config);
    for id in ["a", "b"] {
        let body = json!({"Name": "web", "ID": id, "Port": 80}).to_string();
        assert_eq!(http(api, "PUT /v1/agent/service/register", "", &body).0, 200);
    }
    host.sees("a=well");

    for (args, status, part) in [
        ("drain -instance=b", 1, "last healthy instance"),
        ("drain -force -instance=b", 0, "last healthy instance"),
        ("undrain -instance=b", 0, "Ended the drain of instance b on owner. It is back in service"),
        ("undrain -instance=b", 0, "Found no drain"),
    ] {
        let printed = villein(&host, args);
        let text = format!("{}{}", printed.stdout, printed.stderr);
        assert!(printed.status == Some(status) && text.contains(part), "{args}: {printed:?}");
    }
}

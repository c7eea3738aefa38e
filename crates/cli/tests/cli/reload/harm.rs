//! The changes that `reload` refuses, and similar ones that it must not refuse.

use super::{Site, TEMPLATE, configure, each, entry, files_of, reload, write};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, wait_until};
use serde_json::{Value, json};

/// Checks that a reload and its dry run find this harm, and change nothing.
#[track_caller]
fn assert_refused(host: &Host, codes: &str) {
    let before = (files_of(host), succeeds(host, "config"));
    for flags in ["-dry-run", ""] {
        let report = reload(host, flags, 1);
        assert_eq!(
            (each(&report, "harm", "code"), &report["applied"]),
            (codes.to_owned(), &json!(false)),
            "{report:#}"
        );
    }
    assert_eq!((files_of(host), succeeds(host, "config")), before);
}

#[test]
fn change_that_breaks_a_file_is_refused() {
    let site = Site::with_file(201);
    let members = "{% for host in members %}{{ host.name }}{% endfor %}\n";
    for (template, keys, codes) in [
        (TEMPLATE.replace("web", "wbe"), json!({}), "file-loses-service"),
        (TEMPLATE.replace("web", "wbe"), json!({"keep_last": true}), "file-loses-service"),
        (TEMPLATE.replace("web", "web if host.port == 1"), json!({}), "file-loses-service"),
        (TEMPLATE.to_owned(), json!({"tags": {"role": "wbe"}}), "file-loses-service"),
        (members.to_owned(), json!({"service": "wbe"}), "file-loses-service"),
        (TEMPLATE.to_owned(), json!({"reload": "DIR/missing"}), "setting-broken"),
        ("{% for".to_owned(), json!({}), "file-fails"),
        (TEMPLATE.to_owned(), json!({"template": "DIR/missing.j2"}), "file-fails"),
        (TEMPLATE.to_owned(), json!({"check": "grep -q frontend {}"}), "file-check-fails"),
        (TEMPLATE.to_owned(), json!({"path": "DIR/mistyped.cfg"}), "file-abandoned"),
    ] {
        write(&site.lb, "lb.j2", &template);
        configure(&site.lb, &json!({"files": [entry(&keys)]}));
        assert_refused(&site.lb, codes);
    }
    site.expect_file("server web1:8080\n");

    configure(&site.lb, &json!({"files": [entry(&json!({}))]}));
    let status = || villein(&site.lb, "status");
    wait_until("no problem is left", || status().status == Some(0), || status().stdout);
}

#[test]
fn file_that_would_list_no_member_is_refused() {
    let site = Site::new(202);
    write(&site.lb, "lb.j2", "{% for host in members %}{{ host.name }}{% endfor %}\n");
    configure(&site.lb, &json!({"files": [entry(&json!({"tags": {"role": "web"}}))]}));
    reload(&site.lb, "", 0);

    configure(&site.lb, &json!({"files": [entry(&json!({"tags": {"role": "wbe"}}))]}));
    assert_refused(&site.lb, "file-loses-members");
}

#[test]
fn refusal_warns_of_a_restart_and_force_overrides_it() {
    let site = Site::with_file(203);
    write(&site.lb, "lb.j2", &format!("# empty\n{}", TEMPLATE.replace("web", "wbe")));

    let printed = villein(&site.lb, "reload").stdout;
    for expected in [
        "\n-server web1:8080\n",
        "would lose every instance of web, which has 1 healthy",
        "The files on disk still hold the change",
    ] {
        assert!(printed.contains(expected), "{printed}");
    }

    assert_eq!(reload(&site.lb, "-force", 0)["result"], "applied");
    site.expect_file("# empty\n");
}

#[test]
fn service_without_a_healthy_instance_may_leave_a_file() {
    let site = Site::with_file(204);
    succeeds(&site.web, "drain -force -service=web");
    write(&site.lb, "lb.j2", "# retired\n");
    reload(&site.lb, "", 0);
    site.expect_file("# retired\n");
}

#[test]
fn failing_check_is_harm_only_for_what_is_healthy() {
    let site = Site::new(205);
    let web = |keys: Value| {
        let mut service = json!({"name": "web", "port": 8080, "check": "tcp"});
        service
            .as_object_mut()
            .expect("it is an object")
            .extend(keys.as_object().cloned().unwrap_or_default());
        service
    };

    for (settings, codes) in [
        (json!({"services": [web(json!({"port": 8081}))]}), "instance-fails"),
        (json!({"services": [web(json!({"name": "wbe"}))]}), "service-lost"),
        (json!({"services": [web(json!({"check": "/"}))]}), "instance-fails"),
        (json!({"services": [web(json!({"id": "blue", "port": 8081}))]}), "instance-fails"),
        (
            json!({"services": [web(json!({}))], "checks": [{"name": "disk", "command": "false"}]}),
            "host-fails",
        ),
    ] {
        configure(&site.web, &settings);
        assert_refused(&site.web, codes);
    }

    for services in [
        json!([web(json!({})), {"name": "new", "port": 8081, "check": "tcp"}]),
        json!([web(json!({"port": 8081, "may_fail": true}))]),
    ] {
        configure(&site.web, &json!({"services": services}));
        assert_eq!(each(&reload(&site.web, "-dry-run", 0), "checks", "passed"), "false");
    }
}

#[test]
fn closed_port_is_refused_although_the_check_does_not_use_it() {
    let site = Site::new(209);
    let web = |port: u16| json!({"services": [{"name": "web", "port": port, "check": "true"}]});
    configure(&site.web, &web(8080));
    reload(&site.web, "", 0);
    configure(&site.web, &web(8008));
    assert_refused(&site.web, "instance-fails");

    // Neither port speaks TCP now.
    reload(&site.web, "-force", 0);
    configure(&site.web, &web(8009));
    reload(&site.web, "", 0);
}

#[test]
fn of_a_dutys_commands_only_the_check_is_tried() {
    let host = Host::new("one", "127.69.206.1", Runtime::Smol, |_| json!({}));
    let duty = |check: &str, start: &str| {
        json!({"duties": [{
            "name": "job", "quorum": false, "check": check, "start": start, "stop": "echo stop >>DIR/log",
            "leader_check": "true", "every": "1h",
        }]})
    };
    configure(&host, &duty("true", "echo start >>DIR/log"));
    reload(&host, "", 0);
    wait_until("it has started", || host.dir.read("log").ends_with("start\n"), || host.agent.output());

    configure(&host, &duty("false", "echo other >>DIR/log"));
    assert_refused(&host, "duty-check-fails");

    configure(
        &host,
        &duty(r#"test "$VILLEIN_LEASE_NAME $SERF_SELF_NAME" = "job one""#, "echo other >>DIR/log"),
    );
    let report = reload(&host, "-dry-run", 0);
    assert_eq!(
        [each(&report, "checks", "passed"), each(&report, "changes", "action")],
        ["true", "restarted"]
    );
    assert!(host.dir.read("log").ends_with("start\n"));
}

#[test]
fn setting_that_would_prevent_the_next_start_is_refused() {
    let host = Host::new("one", "127.69.207.1", Runtime::Smol, |_| json!({}));
    for settings in [json!({"profile": "fast"}), json!({"keyring_file": "DIR/missing"})] {
        configure(&host, &settings);
        assert_refused(&host, "restart-fails");
    }
}

#[test]
fn invalid_file_cannot_be_forced_and_only_a_reload_makes_status_warn() {
    let host = Host::new("one", "127.69.208.1", Runtime::Smol, |_| json!({}));
    configure(&host, &json!({"tgas": {}}));
    assert_eq!(reload(&host, "-dry-run -force", 1)["result"], "invalid");
    succeeds(&host, "status");

    let report = reload(&host, "-force", 1);
    assert!(each(&report, "harm", "text").contains("2.json"), "{report:#}");
    assert!(villein(&host, "status").stdout.contains("the previous configuration is still in effect"));

    configure(&host, &json!({}));
    reload(&host, "", 0);
    succeeds(&host, "status");
}

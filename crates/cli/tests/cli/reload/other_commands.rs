//! The same mistakes without `reload`: what other commands say of them.

use super::{Site, configure, entry, reload, write};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, wait_until};
use serde_json::json;

#[test]
fn render_names_an_entry_with_other_settings() {
    let site = Site::new(231);
    write(&site.lb, "lb.j2", "{% for host in members %}{{ host.name }} {% endfor %}\n");
    configure(&site.lb, &json!({"files": [entry(&json!({"service": "web", "tags": {"role": "web"}}))]}));
    reload(&site.lb, "", 0);
    let template = site.lb.dir.path("lb.j2").display().to_string();

    let printed = villein(&site.lb, &format!("render {template}"));
    assert!(
        printed.stderr.contains("use -service=web -tag=role=web; 'villein reload -dry-run'"),
        "{printed:?}"
    );

    let printed = villein(&site.lb, &format!("render -service=web -tag=role=web {template}"));
    assert_eq!((printed.stdout, &*printed.stderr), (site.lb.dir.read("lb.cfg"), ""));
}

#[test]
fn keyring_in_the_configuration_directory_survives_a_restart() {
    let settings = |dir: &crate::support::TempDir| json!({"encrypt_key": "5K9OtfP7efFrNKe5WCQvXg==", "keyring_file": dir.path("etc/keyring.json")});
    let mut host = Host::new("one", "127.69.232.1", Runtime::Smol, settings);
    wait_until("the keyring is written", || !host.dir.read("etc/keyring.json").is_empty(), String::new);
    host.restart("TERM");
    assert!(succeeds(&host, "keys -list").contains("5K9OtfP7efFrNKe5WCQvXg=="));
    reload(&host, "", 0);
}

#[test]
fn path_as_a_check_gets_the_url_as_its_remedy() {
    let services =
        json!([{"name": "root", "port": 80, "check": "/"}, {"name": "path", "port": 81, "check": "/health"}]);
    let host = Host::new("one", "127.69.233.1", Runtime::Smol, |_| json!({"services": services}));
    let doctor = || villein(&host, "doctor -format=json").stdout;
    wait_until(
        "both have the remedy",
        || doctor().matches("the check is a path but no program").count() == 2,
        doctor,
    );

    let printed = villein(&host, &format!("validate {}", host.dir.path("etc").display()));
    assert!(format!("{printed:?}").contains(r#"write \"http:///\" for"#), "{printed:?}");
}

#[test]
fn drain_reports_that_a_service_includes_the_named_instance() {
    let instance =
        |name: &str, id: &str, port: u16| json!({"name": name, "id": id, "port": port, "check": "none"});
    let services =
        json!([instance("web", "blue", 80), instance("web", "green", 81), instance("db", "main", 82)]);
    let host = Host::new("one", "127.69.234.1", Runtime::Smol, |_| json!({"services": services}));
    host.sees("blue=well green=well main=well");

    assert!(
        villein(&host, "drain -force -service=web -instance=green")
            .stderr
            .contains("To drain only green, omit -service.")
    );
    host.sees("blue=drained green=drained main=well");
    assert!(!villein(&host, "drain -force -service=web -instance=main").stderr.contains("omit -service"));
}

//! The warning about a change that waits on disk.

use super::{Site, TEMPLATE, configure, each, entry, reload, write};
use crate::support::host::{Host, villein};
use crate::support::wait_until;
use serde_json::{Value, json};

fn problems(host: &Host) -> String {
    let printed = villein(host, "status -format=json");
    let status: Value = serde_json::from_str(&printed.stdout).unwrap_or_else(|_| panic!("{printed:?}"));
    each(&status, "faults", "code")
}

#[track_caller]
pub(super) fn await_problems(host: &Host, codes: &str) {
    wait_until(&format!("the problems are '{codes}'"), || problems(host) == codes, || problems(host));
}

#[test]
fn refused_template_is_a_warning_on_all_hosts_until_it_is_undone() {
    let site = Site::with_file(181);
    write(&site.lb, "lb.j2", &TEMPLATE.replace("web", "wbe"));
    reload(&site.lb, "-dry-run", 1);
    assert_eq!(problems(&site.lb), "");

    reload(&site.lb, "", 1);
    assert_eq!(problems(&site.lb), "change-pending");
    await_problems(&site.web, "change-pending");

    write(&site.lb, "lb.j2", TEMPLATE);
    await_problems(&site.lb, "");
}

#[test]
fn refused_entry_is_a_warning_until_a_reload_succeeds() {
    let site = Site::with_file(182);
    configure(&site.lb, &json!({"files": [entry(&json!({"tags": {"role": "wbe"}}))]}));
    reload(&site.lb, "", 1);
    assert_eq!(problems(&site.lb), "change-pending");

    configure(&site.lb, &json!({"files": [entry(&json!({"tags": {"role": "web"}}))]}));
    reload(&site.lb, "", 0);
    await_problems(&site.lb, "");
}

#[test]
fn invalid_file_is_a_warning_until_its_settings_equal_those_that_run() {
    let site = Site::with_file(183);
    write(&site.lb, "etc/2.json", "{");
    reload(&site.lb, "", 1);
    assert_eq!(problems(&site.lb), "reload-failed");

    write(&site.lb, "etc/2.json", &format!("{:#}", json!({"files": [entry(&json!({}))]})));
    await_problems(&site.lb, "");
}

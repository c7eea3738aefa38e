//! A change of `files` or `duties` that was refused stays out of effect after a restart, and SIGHUP holds a harmful one back.

use super::pending::await_problems;
use super::{Site, TEMPLATE, configure, entry, reload, write};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;

const RECORD: &str = "snapshot.refused";
const SERVERS: &str = "server web1:8080\n";
const HELD: &str = "the previous ones stay in effect";

fn misspell(site: &Site) {
    write(&site.lb, "lb.j2", &TEMPLATE.replace("web", "wbe"));
}

#[track_caller]
fn await_file(host: &Host, file: &str, contents: &str) {
    let read = || fs::read_to_string(host.dir.path(file)).unwrap_or_default();
    wait_until(&format!("{file} has '{contents}'"), || read() == contents, || read() + &host.agent.output());
}

#[track_caller]
fn await_log(host: &Host, text: &str) {
    wait_until(
        &format!("the log has '{text}'"),
        || host.agent.output().contains(text),
        || host.agent.output(),
    );
}

#[track_caller]
fn await_record(host: &Host, exists: bool) {
    wait_until(
        "the record is up to date",
        || host.dir.path(RECORD).exists() == exists,
        || host.agent.output(),
    );
}

/// Shows that the file still follows its service, which the misspelled template would not.
#[track_caller]
fn expect_previous_template(site: &Site) {
    succeeds(&site.lb, "register -service=web -port=8081 -check=none");
    await_file(&site.lb, "lb.cfg", &format!("server lb:8081\n{SERVERS}"));
}

#[test]
fn start_keeps_the_previous_template_and_takes_all_else_from_the_disk() {
    let mut site = Site::with_file(240);
    misspell(&site);
    let settings = json!({"files": [entry(&json!({}))], "tags": {"edition": "second"}, "http_read_token": "a-new-token-for-reads"});
    configure(&site.lb, &settings);
    reload(&site.lb, "", 1);
    await_record(&site.lb, true);

    let record = site.lb.dir.path(RECORD);
    assert_eq!(fs::metadata(&record).expect("it exists").permissions().mode() & 0o777, 0o600);
    assert!(!String::from_utf8_lossy(&fs::read(&record).expect("it exists")).contains("token"));

    for signal in ["TERM", "KILL"] {
        site.lb.restart(signal);
        await_log(&site.lb, HELD);
        await_problems(&site.lb, "change-pending");
    }
    assert!(succeeds(&site.lb, "members").contains("edition=second"));
    assert_eq!(site.lb.http("GET /v1/services", "").0, 401);
    expect_previous_template(&site);

    reload(&site.lb, "", 1);
    reload(&site.lb, "-force", 0);
    site.expect_file("");
    await_record(&site.lb, false);
}

#[test]
fn start_applies_a_template_that_differs_from_the_refused_one() {
    let mut site = Site::with_file(166);
    misspell(&site);
    reload(&site.lb, "", 1);
    await_record(&site.lb, true);

    write(&site.lb, "lb.j2", &format!("{TEMPLATE}corrected"));
    site.lb.restart("TERM");
    await_file(&site.lb, "lb.cfg", &format!("{SERVERS}corrected"));
    await_record(&site.lb, false);
    await_problems(&site.lb, "");
}

#[test]
fn start_with_a_damaged_record_uses_the_disk() {
    let mut site = Site::with_file(167);
    write(&site.lb, RECORD, "villein refused 1\n\x01");
    write(&site.lb, "lb.j2", &format!("{TEMPLATE}new"));
    site.lb.restart("TERM");
    await_log(&site.lb, "the record of a refused change is unreadable");
    await_file(&site.lb, "lb.cfg", &format!("{SERVERS}new"));
    await_record(&site.lb, false);
}

#[test]
fn signal_holds_a_harmful_template_back_and_applies_a_sound_one() {
    let site = Site::with_file(243);
    misspell(&site);
    configure(&site.lb, &json!({"files": [entry(&json!({}))], "tags": {"edition": "second"}}));
    site.lb.agent.signal("HUP");
    await_log(&site.lb, "would lose every instance of web");
    await_problems(&site.lb, "change-pending");
    let members = || succeeds(&site.lb, "members");
    wait_until("the tag is applied", || members().contains("edition=second"), members);
    await_record(&site.lb, true);
    expect_previous_template(&site);

    write(&site.lb, "lb.j2", &format!("{TEMPLATE}sound"));
    site.lb.agent.signal("HUP");
    await_file(&site.lb, "lb.cfg", &format!("server lb:8081\n{SERVERS}sound"));
    await_record(&site.lb, false);
    await_problems(&site.lb, "");
}

#[test]
fn entry_that_a_signal_has_held_back_is_still_compared_with_what_runs() {
    let site = Site::with_file(244);
    configure(&site.lb, &json!({"files": [entry(&json!({"reload": "/no/such/program"}))]}));
    site.lb.agent.signal("HUP");
    await_log(&site.lb, HELD);

    assert_eq!(reload(&site.lb, "", 1)["harm"][0]["code"], "setting-broken");
    let listed = succeeds(&site.lb, "config");
    assert!(listed.contains("/reloads") && listed.contains("refused or taken back"), "{listed}");
}

#[test]
fn signal_applies_a_template_together_with_the_rename_that_it_follows() {
    let host = Host::new("one", "127.69.245.1", Runtime::Smol, |_| json!({}));
    let rename = |name: &str| {
        write(&host, "lb.j2", &format!("{}{name}", TEMPLATE.replace("web", name)));
        let service = json!({"name": name, "port": 8080, "check": "none"});
        configure(&host, &json!({"files": [entry(&json!({}))], "services": [service]}));
    };
    rename("web");
    reload(&host, "", 0);

    rename("www");
    assert_eq!(reload(&host, "", 1)["harm"][0]["code"], "service-lost");
    host.agent.signal("HUP");
    await_file(&host, "lb.cfg", "server one:8080\nwww");
    assert!(!host.dir.path(RECORD).exists());
}

#[test]
fn check_that_hangs_delays_no_token_and_the_latest_signal_wins() {
    let site = Site::with_file(246);
    let check = "if grep -q slow {}; then sleep 60; fi";
    write(&site.lb, "lb.j2", &format!("{TEMPLATE}slow"));
    configure(
        &site.lb,
        &json!({"files": [entry(&json!({"check": check}))], "http_read_token": "a-new-token-for-reads"}),
    );
    site.lb.agent.signal("HUP");
    wait_until(
        "the token applies",
        || site.lb.http("GET /v1/services", "").0 == 401,
        || site.lb.agent.output(),
    );
    site.expect_file(SERVERS);

    write(&site.lb, "lb.j2", &format!("{TEMPLATE}quick"));
    site.lb.agent.signal("HUP");
    await_file(&site.lb, "lb.cfg", &format!("{SERVERS}quick"));
}

#[test]
fn duty_whose_new_check_fails_keeps_its_entry_after_a_signal_and_a_restart() {
    let mut host = Host::new(
        "one",
        "127.69.247.1",
        Runtime::Smol,
        |dir| json!({"lease_voters": ["one"], "accept_single_voter": true, "run_dir": dir.path("run")}),
    );
    let duty =
        |check: &str| -> Value { json!({"duties": [{"name": "job", "run": "sleep 600", "check": check}]}) };
    configure(&host, &duty("test -d DIR"));
    reload(&host, "", 0);
    let duties = || villein(&host, "duties -format=json").stdout;
    wait_until("the duty is listed", || duties().contains("job"), duties);

    configure(&host, &duty("test -d DIR/missing"));
    host.agent.signal("HUP");
    await_log(&host, "the change of 'duties' on disk was refused");
    await_record(&host, true);
    host.restart("TERM");
    await_log(&host, "the change of 'duties' on disk was refused");
    wait_until(
        "a reload refuses it too",
        || villein(&host, "reload").stdout.contains("would fail its check"),
        || host.agent.output(),
    );

    configure(&host, &json!({}));
    reload(&host, "", 0);
    await_record(&host, false);
}

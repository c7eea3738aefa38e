//! The state directories of three voters of release 0.6.0 are opened whole.
//!
//! They are in `tests/released/0.6.0`. Their boot ID is made up, so each test is a start after a reboot. No test depends on
//! how long ago the files were written.

use super::voters::{Fixture, Site, stop};
use crate::support::{Agent, Program, run};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const FIXTURE: Fixture = Fixture {
    version: "0.6.0",
    net: "127.58.0",
    store: "5014c60188dcd1b2",
    replicas: ["3c9c7a1b4ba24c87", "6a12086c16f67e62", "afa0fac0d1180793"],
};

/// The moves of duties, which are both in `snapshot.leaders` and among the undelivered alerts.
const MOVES: [(&str, &str); 3] = [
    ("job", "job moved from rel3 to rel2: an operator moved it"),
    ("pair", "pair moved from rel1 to rel3: an operator moved it"),
    ("pair", "pair moved from rel3 to rel2: an operator moved it"),
];

fn site(name: &str) -> Option<Site> {
    Site::new(&FIXTURE, name)
}

/// Asserts that another host sees the session, the tag, the drain and the registrations of `rel1`, and the stored problems.
fn assert_state_is_kept(site: &Site, other: &Agent) {
    site.assert_session_holds_its_lock("released", "rel1", 39);
    site.shows(other, "members -status=alive -name=rel1", "dc=東京,rack=7,");
    for instance in ["rel1:9001\n", "rel1:9003 (cart-1)", "rel1:8090 (green) out: drained\n"] {
        site.shows(other, "services", instance);
    }
    let cart = &site.consul("GET", "catalog/service/cart")[0];
    assert_eq!([&cart["ServiceTags"], &cart["ServiceMeta"]], [&json!(["a=1", "z"]), &json!({"m": "1"})]);

    for part in [
        "(reason: released)",
        "on rel1 and rel2: were found to differ",
        "on rel2: is a log of the store that was set aside",
    ] {
        site.shows(other, "status", part);
    }
    site.shows(other, "doctor", "rel2: sealed, and the compromised key still works");
}

#[test]
fn voters_resume_with_all_their_state() {
    let Some(site) = site("stored-0-6") else { return };
    site.raise_token_bound();
    // Only the age of an old key is shown, so this makes it three decades older.
    site.edit("rel1/snapshot.key-age", " 1798", " 798");

    let voters = site.start_voters(Program::Villein.path());
    let [rel1, rel2, rel3] = &voters;
    site.json_when(rel1, "voters", |listing| listing["log_version"] == 2);
    for voter in &voters {
        assert_eq!(site.output(voter, "kv export"), site.dir.read("export.json"));
    }
    assert_state_is_kept(&site, rel2);
    rel1.wait_for("the reboot has dropped these registrations: brief");
    site.shows(rel1, "doctor", "a rotation of the encryption key is overdue");

    assert_duties_resume(&site, rel3);
    assert_alerts_resume(&site);
    site.assert_store_takes_writes(rel3);

    // The token has the rotated key, so it works only if the keyring overrides `encrypt_key`.
    let rel4 = site.join_with_token(rel3);
    assert_eq!(site.output(&rel4, &format!("kv get {}", "k".repeat(4096))), "longest");

    stop(voters);
    assert_is_as_stored(&site, "rel2/snapshot.store/log.old");
}

fn assert_duties_resume(site: &Site, agent: &Agent) {
    assert!(site.fencing_token(agent) > 2_798_735_569_000_090);
    site.json_when(agent, "duties", |listing| {
        let pair = &listing["duties"][1];
        pair["quorum"] == false && pair["holders"][0]["node"].is_string()
    });
    for (duty, sentence) in MOVES {
        site.shows(agent, &format!("why {duty}"), sentence);
    }
}

/// Asserts that the handler gets the alerts that were waiting, and that a delivered problem continues its sequence.
fn assert_alerts_resume(site: &Site) {
    for (_, sentence) in MOVES {
        site.wait_for_file("delivered", sentence);
    }
    site.wait_for_file("delivered", "resolved after 38 s (noticed ");
    site.wait_for_file("delivered", "ago): rel2: the store's replica has failed");

    let mail = r#""id":"49edda5146efddf0","sequence":"#;
    fs::remove_file(site.dir.path("rel2/mail-is-down")).expect("it was copied");
    site.wait_for_file("delivered", &format!(r#"{mail}2,"state":"ended""#));
    let has_beginning = |file| site.dir.read(file).contains(&format!("{mail}1,"));
    assert!(
        has_beginning("delivered-before") && !has_beginning("delivered"),
        "{}",
        site.dir.read("delivered")
    );
}

fn assert_is_as_stored(site: &Site, file: &str) {
    let stored = fs::read(FIXTURE.path(file)).expect("it is in the repository");
    assert_eq!(fs::read(site.dir.path(file)).ok(), Some(stored), "{file}");
}

#[test]
fn generated_files_without_a_quorum_get_the_stored_values() {
    let Some(site) = site("values-0-6") else { return };
    fs::remove_file(site.dir.path("rel1/blob")).expect("it was copied");
    let agents = site.start_without_logs();

    site.wait_for_file("rel1/lb.cfg", "maxconn 500\ndeep six-hundred\nserver rel1:blue 127.58.0.1:8080\n");
    agents[0].wait_for("file blob written");
    assert_is_as_stored(&site, "rel1/blob");
}

#[test]
fn log_that_was_set_aside_exports_its_keys() {
    let log = FIXTURE.path("rel2/snapshot.store/log.old");
    let printed = run(Command::new(Program::Villein.path()).args(["kv", "export", "-log", &log]));
    assert_eq!(printed.status, Some(0), "{printed:?}");

    // It has one key that the store lacks, and it was set aside before the lock was taken.
    let parse = |export| serde_json::from_str::<Vec<Value>>(export).expect("it is JSON");
    let mut expected = parse(include_str!("../../released/0.6.0/export.json"));
    expected.retain(|entry| entry["key"] != "lock");
    expected.push(json!({"key": "only-in-the-old-log", "flags": 0, "value": "eWVz"}));
    expected.sort_by(|one, other| one["key"].as_str().cmp(&other["key"].as_str()));
    assert_eq!(parse(&printed.stdout), expected);
}

#[test]
fn recording_has_its_inputs() {
    FIXTURE.assert_recorded(&[
        "Node name: 'rel1'",
        "voters: rel1, rel2, rel3",
        "adopted the running guard of duty pair",
        "instance 'green' is drained (reason: released)",
        "registration cart-1 offers cart at 127.58.0.1:9003",
        "duty job moved from rel3 to rel2: an operator moved it",
        "duty pair moved from rel3 to rel2: an operator moved it",
    ]);
}

//! The state directories of three voters of release 0.7.0 are opened whole.
//!
//! They are in `tests/released/0.7.0`. The agent of `rel1` was killed, so its lists of members and instances end in amendments.
//! The boot ID is made up, so each test is a start after a reboot. No test depends on how long ago the files were written.

use super::voters::{Fixture, Site, stop};
use crate::support::{Agent, Program};
use serde_json::{Value, json};
use std::fs;

const FIXTURE: Fixture = Fixture {
    version: "0.7.0",
    net: "127.59.0",
    store: "866a07a7b164b9b5",
    replicas: ["397885cffa1b5df8", "0c335f0914d30ab2", "a8c9fb8e11b75470"],
};

/// The ID and the code of each open alert: `mail` has no healthy instance, and fails on `rel2` and `rel3`.
const OPEN_ALERTS: [(&str, &str); 3] = [
    ("749cd5e1d642d211", "service-down"),
    ("49edda5146efddf0", "instance-failing"),
    ("74ae42c3a36adc56", "instance-failing"),
];

fn site(name: &str) -> Option<Site> {
    Site::new(&FIXTURE, name)
}

/// Asserts that another host sees the session, and the tag, the drain and the registration of `rel1`.
fn assert_state_is_kept(site: &Site, other: &Agent) {
    site.assert_session_holds_its_lock("released", "rel2", 11);
    site.shows(other, "members -status=alive -name=rel1", "dc=東京,rack=7,");
    for instance in ["rel1:9003 (cart-1)", "rel1:8090 (green) out: drained\n"] {
        site.shows(other, "services", instance);
    }
    site.shows(other, "status", "(reason: released)");

    let cart = &site.consul("GET", "catalog/service/cart")[0];
    assert_eq!(cart["ServiceTags"], json!(["a=1", "z"]), "{cart}");
}

#[test]
fn voters_resume_with_all_their_state() {
    let Some(site) = site("stored-0-7") else { return };
    site.raise_token_bound();

    let voters = site.start_voters(Program::Villein.path());
    let [_, rel2, rel3] = &voters;
    for voter in &voters {
        assert_eq!(site.output(voter, "kv export"), site.dir.read("export.json"));
    }
    assert_state_is_kept(&site, rel2);

    assert!(site.fencing_token(rel3) > 2_798_849_826_000_003);
    site.shows(rel3, "why pair", "pair moved from rel1 to rel2: an operator moved it");
    site.assert_alerts_resume(&OPEN_ALERTS);
    site.assert_store_takes_writes(rel3);

    let rel4 = site.join_with_token(rel3);
    assert_eq!(site.output(&rel4, "kv get shop/名前"), "two\nlines");
    stop(voters);
}

/// No other host runs, so only the file can supply the instances.
#[test]
fn catalog_of_the_killed_host_has_its_amendments() {
    let Some(site) = site("catalog-0-7") else { return };
    let rel1 = site.start(Program::Villein.path(), 1);

    // One amendment adds the port 9001, the next adds 9002, and the third removes 9002.
    site.shows(&rel1, "services", "rel4:9001 (kept)");
    let services = site.run(&rel1, "services").stdout;
    assert!(services.contains("rel4:9001") && !services.contains("9002"), "{services}");
}

#[test]
fn hosts_that_gossip_has_forgotten_are_missed_by_handlers_and_duties() {
    let Some(site) = site("forgotten-0-7") else { return };
    // Without the snapshot, only `snapshot.members`, `.catalog` and `.standbys` have `rel3` and `rel4`.
    fs::remove_file(site.dir.path("rel1/snapshot")).expect("it was copied");
    let keys: Value = serde_json::from_str(&site.dir.read("rel1/keyring.json")).expect("it is JSON");
    let _rel2 = site.start_empty(2, json!({"encrypt_key": keys[0]}));
    let rel1 = site.start(Program::Villein.path(), 1);

    // The first amendment about `rel3` has a healthy `mail`, and only the last amendment has `rel4`.
    for line in [
        "member-leave rel3\t127.59.0.3\t\tdc=東京,villein_services=+web:8080;!mail:25,zone=z3\n",
        "member-leave rel4\t127.59.0.4\t",
        "service-change rel4\t127.59.0.4\tapi\t9001\tgone\n",
    ] {
        site.wait_for_file("rel1/heard", line);
    }
    // The handler had been told of that removal before the kill.
    let heard = site.dir.read("rel1/heard");
    assert!(!heard.contains("9002"), "{heard}");

    site.shows(&rel1, "doctor", "duty pair has no standby: on rel3");
}

#[test]
fn host_that_has_had_a_signing_key_refuses_unsigned_requests() {
    let Some(site) = site("signed-0-7") else { return };
    let exec = "exec -node=rel3 -- echo unsigned";
    let mut rel3 = site.start(Program::Villein.path(), 3);
    site.shows(&rel3, exec, "refused: rel3 (this host requires signed requests, but lists no key");
    rel3.signal("TERM");
    rel3.wait();

    // Nothing but that file causes the refusal.
    fs::remove_file(site.dir.path("rel3/snapshot.signed-exec")).expect("it was copied");
    let rel3 = site.start(Program::Villein.path(), 3);
    assert!(site.output(&rel3, exec).contains("unsigned"));
}

#[test]
fn generated_file_without_a_quorum_gets_the_stored_value() {
    let Some(site) = site("values-0-7") else { return };
    let _agents = site.start_without_logs();
    site.wait_for_file("rel1/lb.cfg", "maxconn 500\nserver rel1:blue 127.59.0.1:8080\n");
}

//! The state directories of three managed voters of release 0.5.0 are opened whole.
//!
//! They are in `tests/released/0.5.0`. A registration counts only in one boot, so the tests give it the present boot ID.
//! Nothing else depends on the clock, until the drain ends in 2036.

use super::voters::{Fixture, Site, fencing_token, stop};
use crate::support::{Agent, Program};
use std::fs;

const FIXTURE: Fixture = Fixture {
    version: "0.5.0",
    net: "127.57.0",
    store: "d568ec0b088d4356",
    replicas: ["37a2e88cb33e9269", "01a379057cb8c21f", "23ac4a066afd8455"],
};

/// The boot in which the files were written.
const BOOT_ID: &str = "3733a0d6-68ad-4c6b-a98e-3ebc209e49f9";

fn site(name: &str) -> Option<Site> {
    let site = Site::new(&FIXTURE, name)?;
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("/proc is mounted");
    site.edit("rel1/snapshot.instances", BOOT_ID, boot_id.trim_end());
    Some(site)
}

/// Asserts that another host sees the session, the tag, the drain and the registration of `rel1`.
fn assert_state_is_kept(site: &Site, other: &Agent) {
    site.assert_session_holds_its_lock("held", "rel1", 15);
    site.shows(other, "members -status=alive -name=rel1", "dc=東京,rack=7,");
    site.shows(other, "services", "rel1:9001 (api1)\n");
    site.shows(other, "services", "rel1:8090 (green) out: drained\n");
    site.shows(other, "status", "(reason: kept)");
}

#[test]
fn voters_resume_with_their_keys_session_and_duty() {
    let Some(site) = site("stored-0-5") else { return };
    let voters = site.start_voters(Program::Villein.path());
    for voter in &voters {
        assert_eq!(site.output(voter, "kv export"), site.dir.read("export.json"));
    }
    assert_state_is_kept(&site, &voters[1]);

    let stored = fencing_token(&serde_json::from_str(&site.dir.read("duties.json")).expect("it is JSON"));
    assert!(site.fencing_token(&voters[0]) > stored.expect("the duty had a leader"));
    site.shows(&voters[2], "why job", "job moved from rel1 to rel2: an operator moved it");

    site.assert_store_takes_writes(&voters[2]);
    stop(voters);
}

#[test]
fn stored_join_token_admits_a_new_host() {
    let Some(site) = site("token-0-5") else { return };
    let voters = site.start_voters(Program::Villein.path());
    let rel4 = site.join_with_token(&voters[1]);
    assert_eq!(site.output(&rel4, "kv get shop/名前"), "こんにちは");
}

#[test]
fn voters_honour_their_stored_bound_on_fencing_tokens() {
    let Some(site) = site("leases-0-5") else { return };
    site.raise_token_bound();
    let voters = site.start_voters(Program::Villein.path());
    assert!(site.fencing_token(&voters[0]) > 2_798_565_502_000_046);
}

#[test]
fn template_without_a_quorum_gets_the_stored_value() {
    let Some(site) = site("values-0-5") else { return };
    let _agents = site.start_without_logs();
    site.wait_for_file("rel1/lb.cfg", "maxconn 500\nserver rel1:blue 127.57.0.1:8080\n");
}

#[test]
fn recording_has_its_inputs() {
    FIXTURE.assert_recorded(&[
        "Node name: 'rel1'",
        "EventMemberJoin: rel3 127.57.0.3",
        "acquired job (lease 1798565501000002)",
        "voters: rel1, rel2, rel3",
        "registration api1 offers api at 127.57.0.1:9001",
        "instance 'green' is drained until 2036-12-01 17:31:57 UTC (reason: kept)",
        "duty job moved from rel1 to rel2: an operator moved it",
    ]);
}

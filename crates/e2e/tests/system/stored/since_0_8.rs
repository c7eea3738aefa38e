//! The tests that the state directories of 0.8.0 and of later releases share, because they come from the same cluster.
//!
//! The agent of `rel1` was killed, and `rel3` lacks the keys of the encrypted prefix. The boot ID is made up, so each test is a
//! start after a reboot. No test depends on how long ago the files were written.

use super::voters::{Fixture, Site, stop};
use crate::support::{Agent, Program, first};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;

/// What differs between the releases.
pub(super) struct Release {
    pub(super) fixture: &'static Fixture,
    /// The host from which an operator has moved the duty `job` to `rel2`.
    pub(super) first_leader: &'static str,
    /// The last fencing token of `job`, raised as [`Site::raise_token_bound`] raises the bound.
    pub(super) raised_token: u64,
}

impl Release {
    pub(super) fn site(&self, test: &str) -> Option<Site> {
        Site::new(self.fixture, &format!("{test}-{}", self.fixture.version))
    }
}

/// Declares the tests of this module for one [`Release`].
macro_rules! shared_tests {
    ($release:ident) => {
        shared_tests! {
            $release:
            voters_resume_with_all_their_state,
            secrets_need_their_key_and_are_encrypted_as_before,
            generated_files_without_a_quorum_get_the_stored_values_and_secret,
            lone_host_replaces_a_generated_file_that_its_stamps_cover,
            lone_host_without_its_stamps_holds_the_generated_file,
            template_that_no_longer_reads_its_stored_service_has_lost_it,
            timeline_continues_with_the_stored_states,
            check_of_a_duty_stays_shared_until_it_changes,
        }
    };
    ($release:ident: $($name:ident,)+) => {
        $(#[test]
        fn $name() {
            super::since_0_8::$name(&$release);
        })+
    };
}
pub(super) use shared_tests;

/// The ID and the code of each open alert: `mail` has no healthy instance, and fails on all three hosts.
const OPEN_ALERTS: [(&str, &str); 4] = [
    ("749cd5e1d642d211", "service-down"),
    ("2eab82f86246108e", "instance-failing"),
    ("49edda5146efddf0", "instance-failing"),
    ("74ae42c3a36adc56", "instance-failing"),
];

/// The end of each `snapshot.standbys`: the duty `job`, and the fingerprint of the check that its hosts have passed side by side.
const SHARED_CHECK: &[u8] = b"\x01\x03job\xa6\xcc\x9d\xbb\x8f\xc7\x9a\xc6\x75";

/// Asserts that `rel2` sees the session and the secrets, and the tag, the drain and the registrations of `rel1`.
pub(crate) fn assert_state_is_kept(site: &Site, rel2: &Agent) {
    site.assert_session_holds_its_lock("released", "rel2", 13);
    site.shows(rel2, "members -status=alive -name=rel1", "dc=東京,rack=7,");

    // After a reboot, a registration without a check is in service once its port is open.
    let _exporter = site.listen(1, 9115);
    for instance in ["rel1:9001 (cart-1)", "rel1:8090 (green) out: drained\n", "probe  rel1:9115 (probe-a)\n"]
    {
        site.shows(rel2, "services", instance);
    }

    // Only the Consul API tells the twins apart.
    let registrations = |service: &str| {
        let entries = site.consul("GET", &format!("catalog/service/{service}"));
        let entries = entries.as_array().expect("it is a list").iter();
        entries.map(|entry| json!([entry["ServiceID"], entry["ServiceTags"]])).collect::<Value>()
    };
    assert_eq!(registrations("probe"), json!([["probe-a", ["probe-a"]], ["probe-b", ["probe-b"]]]));
    assert_eq!(registrations("cart"), json!([["cart-1", ["a=1", "z"]]]));

    // The first value is encrypted with the key `first`, and the others with `second`.
    assert_eq!(site.output(rel2, "kv get secret/db"), "correct horse");
    assert_eq!(site.output(rel2, "kv get secret/api"), "battery staple");
    let binary = &site.consul("GET", "kv/secret/binary")[0];
    assert_eq!((&binary["Value"], &binary["Flags"]), (&json!("AAH/"), &json!(7)), "{binary}");
}

pub(super) fn voters_resume_with_all_their_state(release: &Release) {
    let Some(site) = release.site("stored") else { return };
    site.raise_token_bound();
    let inode = || fs::metadata(site.dir.path("rel1/lb.cfg")).expect("it exists").ino();
    let first_inode = inode();

    let voters = site.start_voters(Program::Villein.path());
    let [_, rel2, rel3] = &voters;
    for voter in &voters {
        assert_eq!(site.output(voter, "kv export"), site.dir.read("export.json"));
    }
    assert_state_is_kept(&site, rel2);

    assert!(site.fencing_token(rel3) > release.raised_token);
    site.shows(
        rel3,
        "why job",
        &format!("job moved from {} to rel2: an operator moved it", release.first_leader),
    );
    site.assert_alerts_resume(&OPEN_ALERTS);
    site.assert_store_takes_writes(rel3);
    assert_eq!(inode(), first_inode, "the file is written in place");

    let rel4 = site.join_with_token(rel3);
    assert_eq!(site.output(&rel4, "kv get shop/maxconn"), "600");
    stop(voters);
}

pub(super) fn secrets_need_their_key_and_are_encrypted_as_before(release: &Release) {
    let Some(site) = release.site("secrets") else { return };
    let voters = site.start_voters(Program::Villein.path());
    let [rel1, _, rel3] = &voters;

    for args in ["kv get secret/db", "kv get secret/api", "kv put secret/db forged"] {
        let is_refused = |stderr: &str| stderr.contains("this host has no entry of kv_keys");
        let printed = first(args, || site.run(rel3, args), |printed| is_refused(&printed.stderr));
        assert_eq!((printed.status, &*printed.stdout), (Some(1), ""), "{args}");
    }

    // The nonce depends only on the key, the name and the value, so the same value gets the released ciphertext again.
    site.output(rel1, "kv delete secret/api");
    fs::write(site.dir.path("value"), "battery staple").expect("the directory is writable");
    site.output(rel1, &format!("kv put secret/api @{}", site.dir.path("value").display()));
    assert_eq!(site.output(rel3, "kv export"), site.dir.read("export.json"));
    stop(voters);
}

pub(super) fn generated_files_without_a_quorum_get_the_stored_values_and_secret(release: &Release) {
    let Some(site) = release.site("values") else { return };
    fs::remove_file(site.dir.path("rel1/shop.env")).expect("it was copied");
    let _agents = site.start_without_logs();
    site.wait_for_file("rel1/lb.cfg", "maxconn 500\nserver rel1:blue 127.59.0.1:8080\n");
    site.wait_for_file("rel1/shop.env", "DB_PASSWORD=correct horse\n");
}

/// The stamps of `rel1` are in amendments, and those of `rel2` in a complete list.
pub(super) fn lone_host_replaces_a_generated_file_that_its_stamps_cover(release: &Release) {
    for number in [1, 2] {
        let Some(site) = release.site("stamps") else { return };
        let file = format!("rel{number}/lb.cfg");
        let stored = site.dir.read(&file);
        let (_revision, servers) = stored.split_once("maxconn 500").expect("it has the stored value");
        site.edit(&format!("rel{number}/lb.j2"), "maxconn {{", "limit {{");

        let _agent = site.start(Program::Villein.path(), number);
        site.wait_for_file(&file, &format!("limit 500{servers}"));
    }
}

pub(super) fn lone_host_without_its_stamps_holds_the_generated_file(release: &Release) {
    let Some(site) = release.site("unstamped") else { return };
    let stored = site.dir.read("rel2/lb.cfg");
    site.edit("rel2/lb.j2", "maxconn {{", "limit {{");
    site.edit("rel2/snapshot", "# file: ", "# other: ");

    let rel2 = site.start(Program::Villein.path(), 2);
    rel2.wait_for(
        "lb.cfg not updated: this agent has not joined its cluster yet, and its stored state may be older",
    );
    assert_eq!(site.dir.read("rel2/lb.cfg"), stored);
}

pub(super) fn template_that_no_longer_reads_its_stored_service_has_lost_it(release: &Release) {
    let Some(site) = release.site("file-services") else { return };
    for host in ["rel1", "rel3"] {
        site.edit(&format!("{host}/lb.j2"), "services.web", "services.shop");
    }
    // Without this file, a host cannot know that its generated file has had instances.
    fs::remove_file(site.dir.path("rel3/snapshot.file-services")).expect("it was copied");

    let voters = site.start_voters(Program::Villein.path());
    site.shows(&voters[1], "doctor", "service shop has no instance: a generated file on rel1 needs it");
    site.shows(&voters[1], "doctor", "rel3: a template reads shop, which no host offers");
    stop(voters);
}

pub(super) fn timeline_continues_with_the_stored_states(release: &Release) {
    let Some(site) = release.site("history") else { return };
    // The file begins with the time of its write, as a varint of five bytes. One in the future counts as a restart without a gap.
    let path = site.dir.path("rel2/snapshot.history");
    let mut history = fs::read(&path).expect("it was copied");
    history["villein history 1\n".len() + 4] = 0x7f;
    fs::write(&path, history).expect("the directory is writable");

    let voters = site.start_voters(Program::Villein.path());
    site.shows(&voters[1], "why mail", "rel3 reported service mail unhealthy");

    // Only the file's trailer says that the instance was healthy before its drain.
    let instances = site.http("services/web?history=true&host=rel1");
    let green = &instances["services"][1];
    let periods = green["history"].as_array().expect("it has a timeline");
    let states: Value = periods.iter().map(|period| period["health"].clone()).collect();
    assert_eq!((&green["id"], states), (&json!("green"), json!(["healthy", "drained"])), "{instances}");
    stop(voters);
}

/// A lone host cannot prove it again.
pub(super) fn check_of_a_duty_stays_shared_until_it_changes(release: &Release) {
    for (check, is_kept) in [("true", true), ("exit 0", false)] {
        let Some(site) = release.site("shared") else { return };
        let is_shared = || {
            let file =
                fs::read(site.dir.path("rel1/snapshot.standbys")).expect("the duties have other hosts");
            file.ends_with(SHARED_CHECK)
        };
        assert!(is_shared());
        site.edit("rel1/agent.json", r#""true", "may_fail""#, &format!(r#""{check}", "may_fail""#));

        let mut rel1 = site.start(Program::Villein.path(), 1);
        rel1.wait_for("acquired pair");
        rel1.signal("TERM");
        rel1.wait();
        assert_eq!(is_shared(), is_kept, "{check}");
    }
}

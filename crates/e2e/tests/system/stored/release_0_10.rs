//! The files that are new or have changed in release 0.10.0, in `tests/released/0.10.0`, take effect after a start.
//!
//! The agent of `rel1` was killed. No test depends on how long ago the files were written.

use super::voters::{Fixture, Site, stop};
use crate::harness::namespaces::can_run;
use crate::support::{Agent, Program, Spawned, first, run, wait_until};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use villein_core::snapshot::Restored;

const FIXTURE: Fixture = Fixture {
    version: "0.10.0",
    net: "127.60.0",
    store: "d166e7389a935aca",
    replicas: ["ce17ca3976f00c4e", "60fe989a979cce79", "77b28692bb9f86d2"],
};

fn site(test: &str) -> Option<Site> {
    Site::new(&FIXTURE, &format!("{test}-{}", FIXTURE.version))
}

fn remove(site: &Site, file: &str) {
    fs::remove_file(site.dir.path(file)).expect("it was copied");
}

/// Starts the voters, but changes the store before `rel1` runs.
fn start_after(site: &Site, change: &str) -> [Agent; 3] {
    let [rel2, rel3] = [2, 3].map(|number| site.start(Program::Villein.path(), number));
    site.output(&rel2, change);
    [site.start(Program::Villein.path(), 1), rel2, rel3]
}

#[test]
fn jobs_keep_their_stored_runs() {
    let Some(site) = site("jobs") else { return };
    let stored: Value = serde_json::from_str(&site.dir.read("jobs.json")).expect("it is JSON");
    let runs = |listing: &Value, job: usize| listing["jobs"][job]["runs"].as_array().cloned();

    // A run that catches up comes before the stored ones.
    let voters = site.start_voters(Program::Villein.path());
    for job in [0, 1] {
        let stored = runs(&stored, job).expect("the job has run");
        site.json_when(&voters[2], "jobs", |now| runs(now, job).is_some_and(|runs| runs.ends_with(&stored)));
    }
    stop(voters);
}

#[test]
fn refused_template_is_not_applied() {
    let Some(site) = site("refused") else { return };
    remove(&site, "rel2/motd");

    let voters = site.start_voters(Program::Villein.path());
    site.wait_for_file("rel2/motd", "accepted template");
    stop(voters);
}

#[test]
fn refused_duty_is_not_applied() {
    let Some(site) = site("refused-duty") else { return };
    let rel5 = site.start(Program::Villein.path(), 5);
    wait_until("the duty runs", || site.dir.path("rel5/accepted-duty").exists(), || rel5.output());
}

#[test]
fn reader_of_the_consul_api_is_expected_back() {
    let Some(site) = site("readers") else { return };
    let rel2 = site.start(Program::Villein.path(), 2);
    site.shows(&rel2, "info", "readers = released-reader at 127.0.0.1\n");
}

#[test]
fn history_keeps_the_changes_of_a_site() {
    let Some(site) = site("history") else { return };
    // The file begins with the time of its write, as a varint of five bytes. One in the future ages no change.
    let path = site.dir.path("rel2/snapshot.history");
    let mut history = fs::read(&path).expect("it was copied");
    history["villein history 1\n".len() + 4] = 0x7f;
    fs::write(&path, history).expect("the directory is writable");

    // The site is down in this run, so only the file can know of a recovery.
    let rel2 = site.start(Program::Villein.path(), 2);
    site.shows(&rel2, "why www", "rel2 saw site www recover\n");
}

#[test]
fn amendments_add_and_remove_registrations() {
    let Some(site) = site("amendments") else { return };
    // These registrations count only in the boot that their file names.
    let mount = r#"mount --bind ../boot-id /proc/sys/kernel/random/boot_id && exec "$0" "$@""#;
    let script = format!(r#"exec unshare --mount sh -c '{mount}' '{}' "$@""#, Program::Villein.path());

    let [rel2, rel3] = [2, 3].map(|number| site.start(Program::Villein.path(), number));
    let rel1 = site.start(&site.dir.script("in-stored-boot", &script), 1);
    let ask = || site.output(&rel1, "services");
    let services = first("api-2 is registered", ask, |services| services.contains("rel1:9003 (api-2)"));
    assert!(services.contains("rel1:9001 (cart-1)") && !services.contains("api-1"), "{services}");
    stop([rel1, rel2, rel3]);
}

#[test]
fn drain_is_kept_by_the_snapshot_alone() {
    let Some(site) = site("drains") else { return };
    let voters = site.start_voters(Program::Villein.path());
    site.shows(&voters[1], "services", "rel1:8090 (green) out: drained\n");
    site.shows(&voters[1], "status", "(reason: new disk)");
    stop(voters);
}

/// A running agent would soon replace this result with its own.
#[test]
fn edits_in_the_snapshot_change_the_result_of_a_check() {
    const RESULT: &str = "service mail ill at 25 ";
    let file = fs::read_to_string(FIXTURE.path("rel1/snapshot")).expect("it is checked in");
    assert!(!file.contains(RESULT), "a whole line has the result");

    let drained = Restored::parse(file.as_bytes(), false).drained.to_string();
    assert!(drained.contains(RESULT), "{drained}");
}

#[test]
fn name_that_does_not_resolve_keeps_its_stored_addresses() {
    let Some(site) = site("addresses") else { return };
    remove(&site, "rel1/db.list");

    let voters = site.start_voters(Program::Villein.path());
    site.wait_for_file(
        "rel1/db.list",
        "db.released.test 127.60.0.8:5432\ndb.released.test 127.60.0.9:5432\n",
    );
    stop(voters);
}

#[test]
fn mirrored_file_is_removed_if_its_key_was_deleted_meanwhile() {
    let Some(site) = site("mirrors") else { return };
    // The stored values would tell the agent of the key too.
    remove(&site, "rel1/snapshot.values");
    assert_eq!(site.dir.read("rel1/certs/b.example"), "second");

    let voters = start_after(&site, "kv delete tls/b.example");
    wait_until("the file is gone", || !site.dir.path("rel1/certs/b.example").exists(), || voters[0].output());
    assert_eq!(site.dir.read("rel1/certs/a.example"), "first");
    stop(voters);
}

#[test]
fn only_a_file_that_differs_from_its_stored_mark_is_edited() {
    let Some(site) = site("marks") else { return };
    site.edit("rel1/db.list", ":5432", ":5433");

    let voters = site.start_voters(Program::Villein.path());
    site.wait_for_file("rel1/.db.list.villein-edited", ":5433");

    site.output(&voters[1], "kv put secret/db staple");
    site.wait_for_file("rel1/shop.env", "PASSWORD=staple\n");
    assert!(!site.dir.path("rel1/.shop.env.villein-edited").exists(), "{}", voters[0].output());
    stop(voters);
}

#[test]
fn public_file_that_has_had_a_secret_gets_the_next_one() {
    let Some(site) = site("secret") else { return };
    // With the stored values, the agent would find the old secret in the file.
    remove(&site, "rel1/snapshot.values");
    fs::set_permissions(site.dir.path("rel1/shop.env"), Permissions::from_mode(0o644))
        .expect("it was copied");

    let voters = start_after(&site, "kv put secret/db staple");
    site.wait_for_file("rel1/shop.env", "PASSWORD=staple\n");
    stop(voters);
}

#[test]
fn process_in_place_of_the_stored_master_is_a_leftover() {
    if !can_run(&[("haproxy", "haproxy")]) {
        return;
    }
    let Some(site) = site("leftover") else { return };
    // Without a PID file, `reload` succeeds and does nothing. Only the stored master shows that it uses no runtime API.
    let mut haproxy = site.command("haproxy");
    let _haproxy = Spawned::of(haproxy.args(["-db", "-f", "lb.cfg"]).current_dir(site.dir.path("rel1")));
    let connect = || run(site.command("busybox").args(["nc", "127.60.0.1", "8000", "-e", "true"]));
    first("HAProxy listens", connect, |printed| printed.status == Some(0));

    let voters = site.start_voters(Program::Villein.path());
    site.output(&voters[2], "register -service=web -port=8080 -check=none");
    site.shows(&voters[0], "status", "leftover process");
    stop(voters);
}

#[test]
fn host_that_has_never_had_a_peer_refuses_a_join() {
    let Some(site) = site("unjoined") else { return };
    // A host admits its own address, which would be the source of a local connection.
    for args in ["address add 10.60.0.4/32 dev lo", "route replace local 10.60.0.4 dev lo src 127.60.0.6"] {
        let printed = run(site.command("ip").args(args.split(' ')));
        assert_eq!(printed.status, Some(0), "{printed:?}");
    }

    let _rel4 = site.start(Program::Villein.path(), 4);
    let rel6 = site.start_empty(6, json!({}));
    let ask = || site.run(&rel6, "join 10.60.0.4");
    first("the join is refused", ask, |printed| printed.stdout.contains("admits nobody"));
}

#[test]
fn recorded_settings_and_requests_keep_their_meaning() {
    FIXTURE.assert_recorded(&["Node name: 'rel1'", "EventMemberJoin: rel3 ", "instance 'green' is drained"]);
    for words in
        [&["drain-with-reason", "green", "new disk"][..], &["register", "api-2"], &["deregister", "api-1"]]
    {
        assert!(super::recordings::has_request(FIXTURE.path("rel1/recording"), words), "{words:?}");
    }
}

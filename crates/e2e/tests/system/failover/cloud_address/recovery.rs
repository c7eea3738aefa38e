//! What the script remembers: credentials that may not write, and nothing that passes by itself.

use super::provider::Failure;
use super::{DIST, assert_fails, assert_passes, lone_server, script, write_private};
use crate::consul::isolated;
use crate::harness::has_programs;
use crate::support::{TempDir, run};
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::thread;

const MAINTENANCE: Failure =
    Failure::Refusal(403, r#"{"error": {"code": "maintenance", "message": "token-1"}}"#);
const UNPRIVILEGED_USER: u32 = 65534;

/// Runs all cases at once, because a failed `take` mostly sleeps.
fn in_parallel<T: Send>(cases: impl IntoIterator<Item = T> + Send, test: impl Fn(T) + Sync) {
    if !has_programs(&["curl", "jq", "flock"]) {
        return;
    }
    isolated(|| {
        thread::scope(|scope| {
            for case in cases {
                let test = &test;
                scope.spawn(move || test(case));
            }
        });
    });
}

#[test]
fn passing_refusal_is_named_and_not_remembered() {
    let cases = [
        ("hetzner", MAINTENANCE, "down for maintenance"),
        ("hetzner", Failure::Refusal(403, r#"{"error": {"code": "resource_limit_exceeded"}}"#), "a limit"),
        (
            "hetzner",
            Failure::Refusal(401, r#"{"error": {"code": "unauthorized"}}"#),
            "does not accept the token",
        ),
        ("hetzner", Failure::Refusal(423, r#"{"error": {"code": "locked"}}"#), "status 423"),
        ("digitalocean", Failure::Refusal(401, r#"{"id": "unauthorized"}"#), "does not accept the token"),
        (
            "digitalocean",
            Failure::Refusal(403, "<!DOCTYPE html>\n<html>Blocked</html>"),
            "a proxy or firewall",
        ),
    ];
    in_parallel(cases, |(kind, failure, cause)| {
        let (provider, dir) = lone_server(kind);
        provider.state().failures.insert(1, failure);
        assert_fails(&script(&dir, "take"), cause);

        provider.state().failures.clear();
        assert_passes(&script(&dir, "ready"));
        assert_passes(&script(&dir, "take"));
    });
}

#[test]
fn read_only_token_is_remembered_through_an_outage_until_the_file_changes() {
    let cases = [
        ("hetzner", Failure::ReadOnly),
        ("hetzner", Failure::Refusal(403, r#"{"error": {"code": "forbidden"}}"#)),
        ("digitalocean", Failure::ReadOnly),
    ];
    in_parallel(cases, |(kind, failure)| {
        let (provider, dir) = lone_server(kind);
        for (failure, cause) in [(failure, "refuses the token"), (MAINTENANCE, "maintenance")] {
            provider.state().failures.insert(1, failure);
            assert_fails(&script(&dir, "take"), cause);
            assert_fails(
                &script(&dir, "ready"),
                "the last assignment has failed: the provider refuses the token",
            );
        }

        write_private(&dir, "env", &dir.read("env"));
        assert_passes(&script(&dir, "ready"));
    });
}

#[test]
fn read_only_token_is_forgotten_after_an_assignment() {
    in_parallel(["hetzner", "digitalocean"], |kind| {
        let (provider, dir) = lone_server(kind);
        provider.state().failures.insert(1, Failure::ReadOnly);
        assert_fails(&script(&dir, "take"), "refuses the token");
        provider.state().failures.clear();
        assert_passes(&script(&dir, "take"));

        // Only a standby minds the refusal. Without its last answer, it asks again at once.
        provider.state().addresses[0].owner = 2;
        for address in ["42", "203.0.113.7"] {
            write_private(&dir, &format!("cloud-address.{address}"), "");
        }
        assert_passes(&script(&dir, "ready"));
    });
}

#[test]
fn damaged_or_outdated_state_blocks_nothing() {
    let cases = [
        ("cloud-address.203.0.113.7", ""),
        ("cloud-address.203.0.113.7", "version\nnot a time\n"),
        // Release 0.8 wrote five lines. The times of the second file are from an earlier boot.
        ("cloud-address.203.0.113.7", "version\n0\n-1000\n2\n\n"),
        ("cloud-address.203.0.113.7", "version\n999999999\n999999990\n2\n\n"),
        ("cloud-address.203.0.113.7.taken", ""),
        ("cloud-address.203.0.113.7.taken", "999999999 failed\n"),
        ("cloud-address.203.0.113.8.claim", ""),
        ("cloud-address.203.0.113.8.claim", "earlier-boot 999999999 1 203.0.113.8\n"),
    ];
    in_parallel(cases, |(file, text)| {
        let (provider, dir) = lone_server("digitalocean");
        write_private(&dir, file, text);

        assert_passes(&script(&dir, "ready"));
        assert_passes(&script(&dir, "keep"));
        assert_eq!(provider.state().owners(), [1, 0], "{file}: {text:?}");
    });
}

#[test]
fn run_as_root_does_not_lock_out_the_agents_user() {
    in_parallel(["digitalocean"], |kind| {
        let (provider, dir) = lone_server(kind);
        for path in [dir.root(), &dir.path("env")] {
            chown(path, Some(UNPRIVILEGED_USER), None).expect("root may give a file away");
        }
        // That user may be unable to enter the checkout.
        let copy = TempDir::new("cloud-script");
        let install = format!("cp -r {DIST}/cloud/. . && chmod -R a+rX .");
        assert_passes(&run(Command::new("sh").args(["-c", &install]).current_dir(copy.root())));

        for (user, verb) in [(0, "keep"), (UNPRIVILEGED_USER, "take")] {
            provider.state().addresses[0].owner = 2;
            let line = format!("umask 077 && sh cloud-address {verb} {}", dir.path("env").display());
            assert_passes(&run(Command::new("sh")
                .args(["-c", &line])
                .current_dir(copy.root())
                .uid(user)
                .gid(user)));
            assert_eq!(provider.state().owners(), [1, 0]);
        }
    });
}

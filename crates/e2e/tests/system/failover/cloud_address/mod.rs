//! `cloud-address` with the guide's duty and real agents, against a mock in a network namespace that has only loopback.

mod own_provider;
mod provider;
mod recovery;
mod settings;
mod two_addresses;

use self::provider::{Failure, Provider};
use crate::consul::isolated;
use crate::harness::has_programs;
use crate::support::host::{Host, villein};
use crate::support::{Printed, Runtime, TempDir, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const GUIDE: &str = include_str!("../../../../../../docs/guides/floating-address.md");
const DIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist");

fn write_settings(dir: &TempDir, kind: &str, server: u8, provider: &Provider) {
    let own = match kind {
        "hetzner" => format!("ADDRESS=42\nSERVER_ID={server}\nTOKEN=token-{server}\nINTERVAL=2\nTIMEOUT=4"),
        "digitalocean" => format!(
            "ADDRESS = 203.0.113.7\r\nexport SERVER_ID='{server}'\r\nTOKEN=\"token-{server}\"\nINTERVAL=2\nTIMEOUT=4"
        ),
        // Its command takes a second of CPU time to start.
        _ => format!(
            "ADDRESS=eipalloc-7\nSERVER_ID=i-{server}\nAWS_ACCESS_KEY_ID=token-{server}\nAWS_SECRET_ACCESS_KEY=secret\nAWS_DEFAULT_REGION=test\nINTERVAL=5\nTIMEOUT=15"
        ),
    };
    let text = format!(
        "\u{feff}# A comment\nPROVIDER={kind}\nAPI_URL={}\nSTATE_DIR={}\n{own}",
        provider.url,
        dir.root().display()
    );
    write_private(dir, "env", &text);
}

fn write_private(dir: &TempDir, file: &str, text: &str) {
    fs::write(dir.path(file), text).expect("the directory is writable");
    fs::set_permissions(dir.path(file), fs::Permissions::from_mode(0o600)).expect("the file is ours");
}

fn script(dir: &TempDir, verb: &str) -> Printed {
    script_with(dir, verb, "env")
}

fn script_with(dir: &TempDir, verb: &str, settings: &str) -> Printed {
    run(Command::new("sh").arg(format!("{DIST}/cloud/cloud-address")).arg(verb).arg(dir.path(settings)))
}

#[track_caller]
fn assert_passes(printed: &Printed) {
    assert_eq!(printed.status, Some(0), "{printed:?}");
}

/// The agent shows only the last line of a check's output, so that line must have the cause.
#[track_caller]
fn assert_fails(printed: &Printed, cause: &str) {
    let last_line = printed.stderr.lines().last().unwrap_or_default();
    assert!(printed.status == Some(1) && last_line.contains(cause), "{cause}: {printed:?}");
    assert!(!printed.stderr.contains("token-"), "{printed:?}");
}

/// The server with the ID 1 and its provider, without an agent.
fn lone_server(kind: &str) -> (Provider, TempDir) {
    let (provider, dir) = (Provider::start(), TempDir::new("cloud"));
    write_settings(&dir, kind, 1, &provider);
    // On a busy machine, `aws` can take longer than that to start.
    write_private(&dir, "env", &dir.read("env").replace("TIMEOUT=15", "TIMEOUT=120"));
    (provider, dir)
}

/// The guide's duty for the host with this directory, whose service works unless the file `down` exists.
fn duty(dir: &TempDir, has_quorum: bool) -> Value {
    let mut blocks = GUIDE.split("```json\n").skip(1).filter_map(|rest| rest.split("```").next());
    let block = blocks.find(|block| block.contains("cloud-address")).expect("the guide has the duty");
    let mut text = block.replace(
        "curl -fsS -m 2 -o /dev/null http://127.0.0.1/",
        &format!("test ! -e {}", dir.path("down").display()),
    );
    for verb in ["take", "ready", "keep"] {
        let command = format!("sh {DIST}/cloud/cloud-address {verb} {}", dir.path("env").display());
        text = text.replace(&format!("/usr/lib/villein/cloud-address {verb}"), &command);
    }
    let mut settings: Value = serde_json::from_str(&text).expect("it is JSON");
    settings["duties"][0]["quorum"] = has_quorum.into();
    settings["duties"][0]["every"] = "1s".into();
    settings["run_dir"] = json!(dir.root());
    settings
}

struct Site {
    provider: Provider,
    /// The server with the ID 1 comes first. A third host only votes.
    hosts: Vec<Host>,
}

impl Site {
    fn new(kind: &str, has_quorum: bool) -> Site {
        let provider = Provider::start();
        let host = |server: u8| {
            Host::new(&format!("lb{server}"), &format!("127.0.0.1{server}"), Runtime::Smol, |dir| {
                write_settings(dir, kind, server, &provider);
                let mut settings = if server < 3 { duty(dir, has_quorum) } else { json!({}) };
                settings["encrypt_key"] = "MDEyMzQ1Njc4OWFiY2RlZg==".into();
                settings["retry_join"] = json!(["127.0.0.11"]);
                if has_quorum {
                    settings["lease_voters"] = json!(["lb1", "lb2", "lb3"]);
                }
                settings
            })
        };
        let hosts = (1..=if has_quorum { 3 } else { 2 }).map(host).collect();
        Site { provider, hosts }
    }

    fn host(&self, server: u8) -> &Host {
        &self.hosts[usize::from(server) - 1]
    }

    fn duties(&self, server: u8) -> String {
        villein(self.host(server), "duties").stdout
    }

    fn until(&self, what: &str, done: impl FnMut() -> bool) {
        wait_until(what, done, || {
            format!(
                "{:?}\n{}{}",
                self.provider.state(),
                self.duties(1),
                villein(self.host(1), "status").stdout
            )
        });
    }

    fn await_owner(&self, what: &str, server: u8) {
        self.until(what, || self.provider.state().addresses[0].owner == server);
    }

    /// Waits until the leader has the address, and the other host could take over. Returns them in that order.
    fn settled(&self) -> (u8, u8) {
        self.until("the leader has the address, and a standby is ready", || {
            let owner = self.provider.state().addresses[0].owner;
            let listed = self.duties(1);
            owner > 0
                && self.knows_that_it_owns(owner)
                && listed.starts_with(&format!("www  lb{owner} "))
                && listed.contains(&format!("waiting: lb{}", 3 - owner))
                && [1, 2].iter().all(|server| script(&self.host(*server).dir, "ready").status == Some(0))
        });
        let owner = self.provider.state().addresses[0].owner;
        (owner, 3 - owner)
    }

    /// Whether the script on this server has read the result of its assignment.
    fn knows_that_it_owns(&self, server: u8) -> bool {
        let dir = &self.host(server).dir;
        let recorded =
            ["42", "203.0.113.7", "eipalloc-7"].map(|address| dir.read(&format!("cloud-address.{address}")));
        recorded.concat().lines().nth(3).is_some_and(|owner| owner.ends_with(&server.to_string()))
    }

    fn fail(&self, server: u8, failure: Failure) {
        self.provider.state().failures.insert(server, failure);
    }

    fn set_service(&self, server: u8, is_up: bool) {
        let path = self.host(server).dir.path("down");
        if is_up { fs::remove_file(path) } else { fs::write(path, "") }.expect("the directory is writable");
    }

    /// Waits until `status` reports the check of this server, where the script names the cause.
    fn await_report(&self, server: u8, cause: &str) {
        self.until(&format!("lb{server} reports {cause:?}"), || {
            let status = villein(self.host(server), "status");
            assert!(!status.stdout.contains("token-"), "{status:?}");
            let is_about_check =
                |line: &str| line.contains(&format!("on lb{server}")) && line.contains("its check fails");
            status.stdout.lines().any(is_about_check)
                && script(&self.host(server).dir, "ready").stderr.contains(cause)
        });
    }

    /// The number of the lease, which a pair lacks.
    fn lease(&self) -> Option<String> {
        Some(self.duties(1).split("lease ").nth(1)?.split(' ').next()?.to_owned())
    }
}

fn leader_fails(site: &Site) {
    let (leader, standby) = site.settled();
    site.set_service(leader, false);
    site.await_owner("the address leaves a failed service", standby);
    site.set_service(leader, true);

    let (leader, standby) = site.settled();
    site.fail(leader, Failure::Unreachable);
    site.await_owner("the address leaves a host without an uplink", standby);
    site.provider.state().failures.clear();

    let (leader, standby) = site.settled();
    site.host(leader).agent.signal("STOP");
    site.await_owner("the address leaves a silent host", standby);
    site.host(leader).agent.signal("CONT");
}

fn address_is_reassigned(site: &Site) {
    // The late request of a former leader, and then somebody's mistake, which must wait for its turn.
    let (leader, standby) = site.settled();
    for thief in [standby, 9] {
        site.provider.state().addresses[0].owner = thief;
        site.await_owner("the leader takes the address back", leader);
    }
}

fn api_fails(site: &Site) {
    let (leader, standby) = site.settled();
    let before = (site.lease(), site.provider.state().assignments.len());
    site.fail(leader, Failure::Unreachable);
    site.fail(standby, Failure::Unreachable);
    site.await_report(leader, "the provider's API");
    site.provider.state().failures.clear();
    site.settled();

    site.fail(standby, Failure::Expired);
    site.await_report(
        standby,
        if site.host(1).dir.read("env").contains("AWS") {
            "AuthFailure"
        } else {
            "does not accept the token"
        },
    );
    site.provider.state().failures.clear();
    site.settled();
    let after = (site.lease(), site.provider.state().assignments.len());
    assert_eq!(after, before, "nothing has moved");
}

fn hosts_are_partitioned(site: &Site) {
    let (leader, standby) = site.settled();
    let ip = &site.host(leader).ip;
    let rules = |action: &str| {
        for rule in [format!("-p udp -s {ip}"), format!("-p udp -d {ip}"), "-p tcp --dport 7946".to_owned()] {
            let printed =
                run(Command::new("iptables").args([action, "INPUT", "-j", "DROP"]).args(rule.split(' ')));
            assert_eq!(printed.status, Some(0), "{printed:?}");
        }
    };
    rules("-A");
    site.await_owner("the other side takes the address", standby);
    rules("-D");
}

fn assignment_is_refused(site: &Site) {
    let (leader, standby) = site.settled();
    site.fail(standby, Failure::ReadOnly);
    site.provider.state().assignments.clear();
    site.set_service(leader, false);
    site.until("the standby tries", || site.provider.state().assignments.contains(&standby));
    site.set_service(leader, true);
    site.until("the first host leads again", || {
        site.duties(leader).starts_with(&format!("www  lb{leader} "))
    });
    assert_eq!(site.provider.state().addresses[0].owner, leader);
    site.await_report(standby, "the last assignment has failed");
}

fn survives_every_failure(kind: &str, has_quorum: bool) {
    if !has_programs(&["curl", "jq", "aws", "iptables"]) {
        return;
    }
    isolated(|| {
        let site = &Site::new(kind, has_quorum);
        for case in
            [leader_fails, address_is_reassigned, api_fails, hosts_are_partitioned, assignment_is_refused]
        {
            case(site);
        }
        assert!(site.hosts.iter().all(|host| !host.agent.output().contains("token-")));
    });
}

#[test]
fn hetzner_with_a_quorum_survives_every_failure() {
    survives_every_failure("hetzner", true);
}

#[test]
fn digitalocean_as_a_pair_survives_every_failure() {
    survives_every_failure("digitalocean", false);
}

#[test]
#[ignore = "slow"]
fn hetzner_as_a_pair_survives_every_failure() {
    survives_every_failure("hetzner", false);
}

#[test]
#[ignore = "slow"]
fn digitalocean_with_a_quorum_survives_every_failure() {
    survives_every_failure("digitalocean", true);
}

#[test]
#[ignore = "slow"]
fn aws_with_a_quorum_survives_every_failure() {
    survives_every_failure("aws", true);
}

#[test]
#[ignore = "slow"]
fn aws_as_a_pair_survives_every_failure() {
    survives_every_failure("aws", false);
}

#[test]
fn each_provider_takes_the_address_once_and_its_checks_share_one_request() {
    if !has_programs(&["curl", "jq", "aws"]) {
        return;
    }
    isolated(|| {
        for kind in ["hetzner", "digitalocean", "aws"] {
            let (provider, dir) = lone_server(kind);
            fs::write(dir.path("env"), dir.read("env") + "\nINTERVAL=3600").expect("the file is ours");
            for verb in ["take", "take"] {
                assert_eq!(script(&dir, verb).status, Some(0), "{kind}: {:?}", provider.state());
            }
            let requests = std::mem::take(&mut provider.state().requests);
            assert!(["ready", "keep", "ready"].iter().all(|verb| script(&dir, verb).status == Some(0)));

            let state = provider.state();
            assert!(
                (state.addresses[0].owner, &*state.assignments, state.requests) == (1, &[1], 0)
                    && requests > 0,
                "{kind}: {state:?}"
            );
        }
    });
}

#[test]
fn shipped_scripts_pass_shellcheck() {
    if !has_programs(&["shellcheck"]) {
        return;
    }
    let line =
        r"shellcheck $(grep -rlE '^(#!/bin/sh|# shellcheck shell=)' --exclude-dir=src --exclude-dir=tests .)";
    let printed = run(Command::new("sh").args(["-c", line]).current_dir(DIST));
    assert_eq!(printed.status, Some(0), "{}", printed.stdout);
}

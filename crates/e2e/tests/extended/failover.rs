//! Routine operations on seven booted hosts, under clients of a floating address that every host offers.

mod outages;
mod routine;

use crate::harness::booted::can_boot;
use crate::harness::clients::{self, Page};
use crate::harness::provisioned;
use crate::harness::site::{Site, enabled, files};
use std::thread;
use std::time::{Duration, Instant};

/// The last machine is a spare one, with which the replacement begins.
const MACHINES: [&str; 8] = ["m1", "m2", "m3", "m4", "m5", "m6", "m7", "m8"];

const WEB: &str = "[Service]\nExecStart=/bin/busybox httpd -f -p 80 -h /www\n";

/// Requests that begin this close to each other were lost in the same move.
const MOVE: Duration = Duration::from_secs(1);

/// Runs an operation, and checks that requests are lost only at the moves of the address, which are all planned.
fn keeps_serving(site: &Site, what: &str, moves_max: usize, operation: impl FnOnce()) {
    let address = format!("{}100:80", site.subnet()).parse().expect("it is an address");
    let tally = clients::fetching(what, Page { address, path: "/health", body: "ok\n" }, operation);
    let mut lost: Vec<Instant> = tally.lost.iter().map(|(began, _)| *began).collect();
    lost.sort();
    lost.dedup_by(|later, first| later.duration_since(*first) < MOVE);
    assert!(lost.len() <= moves_max, "{what}: requests were lost at {} times: {:?}", lost.len(), tally.lost);
}

fn offer_address(site: &Site, machine: &str) {
    let duty = format!(
        r#"{{"duties": [{{"name": "address", "addresses": ["{}100"], "check": "tcp://127.0.0.1:80"}}]}}"#,
        site.subnet()
    );
    site.on(machine, &format!("echo '{duty}' >/etc/villein/address.json; systemctl reload villein"));
}

fn drain_and_shut_down(site: &Site, machine: &str) {
    site.on(machine, "/villein drain");
    site.host(machine).shut_down();
}

fn boot_and_undrain(site: &Site, machine: &str) {
    site.host(machine).switch_on();
    site.until(machine, "/villein drain -off");
}

fn reboot_in_pairs(site: &Site, machines: &[&str]) {
    for pair in machines.chunks(2) {
        thread::scope(|scope| {
            for machine in pair {
                scope.spawn(|| drain_and_shut_down(site, machine));
            }
        });
        // Longer than a lease.
        thread::sleep(Duration::from_secs(8));
        for machine in pair {
            boot_and_undrain(site, machine);
        }
    }
}

/// Each machine that is removed is wiped, and is the next one to be added under a new name.
fn replace_all(site: &Site) {
    let mut spare = MACHINES[7];
    for old in &MACHINES[..7] {
        let fresh = format!(
            r#"rm -rf /var/lib/villein/* /etc/villein/address.json; echo '{{"node_name": "new-{spare}"}}' >/etc/villein/name.json"#
        );
        site.on(spare, &format!("systemctl stop villein; {fresh}; systemctl start villein"));
        provisioned::join(site, spare, old);
        offer_address(site, spare);
        site.on(old, "/villein drain && systemctl stop villein");
        site.on(spare, &format!("/villein force-leave -prune {old}"));
        spare = old;
    }
}

fn rotate_during_reboot(site: &Site, rebooting: &str, other: &str) {
    drain_and_shut_down(site, rebooting);
    let unfinished = site.host(other).run("/villein keys -rotate");
    assert!(unfinished.status == Some(1) && unfinished.stdout.contains(rebooting), "{unfinished:?}");
    boot_and_undrain(site, rebooting);
    site.on(other, "/villein keys -rotate && /villein keys -list | grep -F '[7/7]'");
}

#[test]
fn floating_address_survives_reboots_replacements_and_a_rotation() {
    if !can_boot() {
        return;
    }
    let mut own = files([("etc/systemd/system/web.service", WEB), ("www/health", "ok\n")]);
    own.push(enabled("web.service"));
    let site = &provisioned::boot("routine", &MACHINES, &own);
    provisioned::initialize(site, &MACHINES[..7]);
    MACHINES[..7].iter().for_each(|machine| offer_address(site, machine));
    site.until(
        "m7",
        &format!("busybox wget -qO- http://{}100/health && /villein kv put kept 1", site.subnet()),
    );

    keeps_serving(site, "five reboots, two at a time", 5, || reboot_in_pairs(site, &MACHINES[..5]));
    keeps_serving(site, "the replacement of every host", 7, || replace_all(site));
    keeps_serving(site, "a rotation during a reboot", 1, || rotate_during_reboot(site, "m8", "m1"));
    assert_eq!(site.on("m8", "/villein kv get kept"), "1");
    assert!(!site.on("m8", "/villein why address").contains("stopped responding"));
}

#[test]
fn floating_address_survives_the_expulsion_of_the_stores_leader() {
    if !can_boot() {
        return;
    }
    let mut own = files([("etc/systemd/system/web.service", WEB), ("www/health", "ok\n")]);
    own.push(enabled("web.service"));
    let all = &MACHINES[..4];
    let site = &provisioned::boot("expel", all, &own);
    provisioned::initialize(site, all);
    let voters: serde_json::Value =
        serde_json::from_str(&site.on("m4", "/villein voters -format=json")).expect("it is JSON");
    let stolen = voters["leader"].as_str().expect("there is one");
    let others: Vec<&str> = all.iter().copied().filter(|machine| *machine != stolen).collect();
    for machine in &others {
        offer_address(site, machine);
    }
    site.until("m4", &format!("busybox wget -qO- http://{}100/health", site.subnet()));
    site.on(stolen, "/villein keys -install=$(/villein keygen)");
    site.on(stolen, "systemd-run sh -c 'while :; do /villein keys -list >>/root/seen; sleep 0.2; done'");

    let key = site.on("m4", "/villein keygen");
    keeps_serving(site, "the replacement of the key", 0, || {
        for step in [&format!("seal {stolen}"), "install", "use", "finish"] {
            for machine in &others {
                site.on(machine, &format!("echo {} | /villein expel {step}", key.trim()));
            }
        }
        site.until("m4", &format!("/villein force-leave -prune {stolen}"));
        // Longer than a lease, and than the stolen host takes to suspect all others.
        thread::sleep(Duration::from_secs(15));
    });
    let seen = site.on(stolen, "cat /root/seen /var/lib/villein/keyring.json");
    assert!(seen.contains("no answer") && !seen.contains(key.trim()), "{seen}");
    assert!(!site.on("m4", "/villein voters").contains(stolen));
    assert_eq!(site.on("m4", "/villein keys -list | grep -c -F '[3/3]'").trim(), "1");
    site.on("m4", "/villein status");
}

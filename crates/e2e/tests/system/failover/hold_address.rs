//! `hold-address`, which configurations of earlier releases run. It finds neither `ip` nor `perl`.

use crate::harness::gateways::{FIRST, Gateways, HOLD_ADDRESS, NEIGHBOUR, SECOND, V4, V6, hold_address_duty};
use crate::support::{Program, Spawned, run, signal, wait_until};

#[test]
fn hold_address_in_duty_restores_and_follows_link() {
    let Some(site) = Gateways::with_duty("hold", &hold_address_duty()) else { return };
    site.wait_for_address(FIRST, V4);
    site.ip(FIRST, &format!("address delete {V4}/32 dev eth1"));
    site.expect_history(V4, "+1 -1 +1");
    site.ip(NEIGHBOUR, &format!("link set {FIRST} down"));
    site.expect_history(V4, "+1 -1 +1 -1 +2");
    site.villein(SECOND, "drain -force");
    site.expect_history(V4, "+1 -1 +1 -1 +2 -2");
}

#[test]
fn hold_address_works_without_agent() {
    let Some(site) = Gateways::new("standalone") else { return };
    std::os::unix::fs::symlink(Program::Villein.path(), site.dir.path("bin/villein")).expect("it is new");
    let hold = |args: &[&str]| {
        let mut command = site.hosts.command(FIRST, "env");
        command.arg(format!("PATH={}", site.dir.path("bin").display())).arg(HOLD_ADDRESS).args(args);
        command
    };
    let status = |args: &[&str]| run(&mut hold(args)).status;
    wait_until("the link is up", || status(&["-check", V4, "eth1"]) == Some(0), String::new);
    assert_eq!(status(&["-check", V4, "eth9"]), Some(1));

    let mut holder = Spawned::of(&mut hold(&[V4, "eth1"]));
    site.wait_for_renewals();
    signal(&holder.0, "TERM");
    assert!(holder.0.wait().expect("it is our child").success() && !site.has(FIRST, V4));
    site.expect_history(V4, "+1 -1");

    let holder = Spawned::of(&mut hold(&["-short", V6, "eth1"]));
    site.wait_for_address(FIRST, V6);
    drop(holder);
    assert_eq!((status(&["-stop", V6, "eth1"]), site.has(FIRST, V6)), (Some(0), false));

    assert_eq!(status(&["10.61.0.11/24", "eth1"]), Some(1));
    status(&["-stop", "10.61.0.11/24", "eth1"]);
    assert!(site.ip(FIRST, "address show permanent").contains("10.61.0.11/24"));
}

//! A duty's `addresses` and `routes` in a real kernel. The agents have no program in their `PATH`.

use crate::harness::gateways::{FIRST, Gateways, NEIGHBOUR, SECOND, V4, V6, mac};
use crate::support::{Program, wait_until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

const ADDRESSES: [&str; 5] = [V4, V6, "10.61.0.101", "fd61::101", "10.60.0.100"];
const ROUTES: [&str; 2] = ["10.62.0.0/24 via 10.61.0.1", "fd62::/64 via fd61::1"];

fn gateway() -> Value {
    json!({
        "name": "gateway",
        "addresses": ["10.61.0.100/24 dev eth1", "fd61::100/64 dev eth1", "10.61.0.101", "fd61::101/64", "10.60.0.100/24"],
        "routes": [format!("{} src {V4}", ROUTES[0]), ROUTES[1]],
    })
}

fn wait_for_routes(site: &Gateways, host: &str, exist: bool) {
    let routes = || site.ip(host, "route show table all");
    let is_so = || ROUTES.iter().all(|route| routes().contains(route) == exist);
    wait_until(&format!("the routes exist on {host}: {exist}"), is_so, routes);
}

#[track_caller]
fn expect_histories(site: &Gateways, expected: &str) {
    for address in ADDRESSES {
        site.expect_history(address, expected);
    }
}

fn signal(processes: &[Pid], signal: Signal) {
    for pid in processes {
        // It may have exited because of an earlier signal.
        let _ = kill(*pid, signal);
    }
}

#[test]
fn group_moves_as_one_and_neighbour_follows() {
    let Some(site) = Gateways::with_duty("group", &gateway()) else { return };
    wait_for_routes(&site, FIRST, true);
    for (address, dev) in ADDRESSES.into_iter().zip(["eth1", "eth1", "eth1", "eth1", "eth0"]) {
        assert!(site.ip(FIRST, &format!("address show dev {dev}")).contains(address), "{address} on {dev}");
    }
    // The neighbour sends nothing, so only an announcement can change these entries.
    for address in &ADDRESSES[..4] {
        site.ip(NEIGHBOUR, &format!("neighbour replace {address} dev br1 lladdr {} nud stale", mac(FIRST)));
    }
    site.villein(FIRST, "drain");
    expect_histories(&site, "+1 -1 +2");
    wait_for_routes(&site, SECOND, true);
    wait_for_routes(&site, FIRST, false);
    for address in &ADDRESSES[..4] {
        let entry = || site.ip(NEIGHBOUR, &format!("neighbour show {address} dev br1"));
        wait_until("the neighbour follows", || entry().contains(&mac(SECOND)), entry);
    }
    assert!(site.has(FIRST, "10.61.0.11") && site.has(FIRST, "fd61::11"));
}

#[test]
fn group_removed_from_outside_is_restored() {
    let Some(site) = Gateways::with_duty("restored", &gateway()) else { return };
    let lease = site.lease(FIRST);
    wait_for_routes(&site, FIRST, true);
    for route in ROUTES {
        site.ip(FIRST, &format!("route delete {route}"));
        wait_for_routes(&site, FIRST, true);
    }
    for (address, length) in [(V4, 24), (V6, 64)] {
        site.ip(FIRST, &format!("address delete {address}/{length} dev eth1"));
        site.expect_history(address, "+1 -1 +1");
    }
    // The kernel has removed a route together with its source address.
    wait_for_routes(&site, FIRST, true);
    assert_eq!(site.lease(FIRST), lease);
}

#[test]
fn host_without_link_is_neither_leader_nor_standby() {
    let Some(site) = Gateways::with_duty("links", &gateway()) else { return };
    site.ip(NEIGHBOUR, &format!("link set {FIRST} down"));
    expect_histories(&site, "+1 -1 +2");
    site.wait_for_output(NEIGHBOUR, "status", "eth1 is down");
    site.ip(SECOND, "link delete eth1");
    expect_histories(&site, "+1 -1 +2 -2");
    site.wait_for_output(NEIGHBOUR, "duties", "eth1 does not exist");

    site.plug(SECOND);
    expect_histories(&site, "+1 -1 +2 -2 +2");
    wait_for_routes(&site, SECOND, true);
    site.ip(NEIGHBOUR, &format!("link set {FIRST} up"));
    site.wait_for_standby(FIRST);
}

#[test]
fn permanent_address_and_foreign_route_are_refused_and_kept() {
    let Some(mut site) = Gateways::new("foreign") else { return };
    site.ip(FIRST, &format!("address add {V4}/24 dev eth1"));
    site.ip(SECOND, "route add 10.62.0.0/24 via 10.61.0.2");
    let state = |site: &Gateways| {
        [site.ip(FIRST, "-4 -oneline address"), site.ip(SECOND, "route show 10.62.0.0/24 via 10.61.0.2")]
    };
    site.start(NEIGHBOUR, Program::Villein.path(), None);
    let before = state(&site);
    for (host, reason) in [(FIRST, "permanent"), (SECOND, "10.62.0.0/24")] {
        site.start(host, Program::Villein.path(), Some(&gateway()));
        site.wait_for_output(NEIGHBOUR, "duties", reason);
        site.reload(host, None);
        wait_until("the guard has exited", || site.processes(host).len() == 1, String::new);
    }
    assert_eq!((state(&site), site.history(V6)), (before, String::new()));

    site.reload(FIRST, Some(&gateway()));
    site.wait_for_output(NEIGHBOUR, "duties", "permanent");
    site.ip(FIRST, &format!("address delete {V4}/24 dev eth1"));
    site.expect_history(V6, "+1");
}

#[test]
fn conflict_is_critical_and_stops_nothing() {
    let Some(site) = Gateways::with_duty("conflict", &gateway()) else { return };
    site.ip(NEIGHBOUR, &format!("address add {V4}/24 dev br1"));
    site.ip(NEIGHBOUR, &format!("address add {V6}/64 dev br1 nodad"));
    for text in [&*mac(NEIGHBOUR), V4, V6] {
        site.wait_for_output(SECOND, "status", text);
    }
    let status = site.villein(SECOND, "status -format=json").stdout;
    let mut problems = status.split('{').filter(|problem| problem.contains(&mac(NEIGHBOUR)));
    assert!(problems.any(|problem| problem.contains("\"bad\"")), "{status}");
    site.wait_for_renewals();
    expect_histories(&site, "+1");
}

#[test]
fn frozen_host_loses_addresses_before_successor_starts() {
    let Some(site) = Gateways::with_duty("frozen", &gateway()) else { return };
    expect_histories(&site, "+1");
    let processes = site.processes(FIRST);
    signal(&processes, Signal::SIGSTOP);
    expect_histories(&site, "+1 -1 +2");
    signal(&processes, Signal::SIGCONT);
    site.wait_for_standby(FIRST);
    wait_for_routes(&site, FIRST, false);
    expect_histories(&site, "+1 -1 +2");
}

#[test]
fn killed_guard_leaves_nothing_behind() {
    let Some(site) = Gateways::with_duty("killed", &gateway()) else { return };
    wait_for_routes(&site, FIRST, true);
    signal(&site.guard_and_front(FIRST)[..1], Signal::SIGKILL);
    expect_histories(&site, "+1 -1 +2");
    wait_for_routes(&site, FIRST, false);

    site.wait_for_standby(FIRST);
    wait_for_routes(&site, SECOND, true);
    signal(&site.guard_and_front(SECOND), Signal::SIGKILL);
    expect_histories(&site, "+1 -1 +2 -2 +1");
    wait_for_routes(&site, SECOND, false);
}

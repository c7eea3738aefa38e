//! Changes of configuration and moves that would take a floating address off the network.

use crate::harness::gateways::{FIRST, Gateways, NEIGHBOUR, SECOND, V4};
use serde_json::{Value, json};

const MISTYPED: &str = "10.61.0.10";

fn duty(address: &str) -> Value {
    json!({"name": "www", "addresses": [address]})
}

#[track_caller]
fn expect(site: &Gateways, host: &str, args: &str, status: i32, text: &str) {
    let printed = site.villein(host, args);
    assert!(
        printed.status == Some(status) && format!("{printed:?}").contains(text),
        "{args} on {host}: {printed:?}"
    );
}

#[test]
fn address_without_a_subnet_is_refused_and_the_working_one_stays() {
    let Some(site) = Gateways::with_duty("no-subnet", &duty(V4)) else { return };
    let why = "no interface has the subnet of 10.16.0.100";
    for host in [SECOND, FIRST] {
        site.configure(host, Some(&duty("10.16.0.100")));
        expect(&site, host, "reload", 1, why);
    }
    site.expect_history(V4, "+1");

    let file = site.dir.path(&format!("{FIRST}.json")).display().to_string();
    expect(&site, FIRST, &format!("validate -strict {file}"), 1, why);
    expect(&site, FIRST, &format!("validate -strict -elsewhere {file}"), 0, "ok");
}

#[test]
fn mistyped_name_of_a_duty_is_refused_and_a_mistyped_standby_gets_a_warning() {
    let Some(site) = Gateways::with_duty("two-names", &duty(V4)) else { return };
    site.wait_for_output(SECOND, "duties", "Addresses of duty www");
    site.configure(SECOND, Some(&json!({"name": "ww", "addresses": [V4]})));
    expect(&site, SECOND, "reload", 1, "10.61.0.100 would be on two hosts");

    site.configure(SECOND, Some(&duty(MISTYPED)));
    expect(&site, SECOND, "reload", 0, "a failover to this host loses it");
    site.expect_history(V4, "+1");
}

#[test]
fn last_host_with_an_address_keeps_it_unless_forced() {
    let Some(site) = Gateways::with_duty("last-address", &duty(V4)) else { return };

    // The standby still has the address, so the leader may change.
    site.configure(FIRST, Some(&duty(MISTYPED)));
    expect(&site, FIRST, "reload", 0, "duty www: moved (to node2");
    site.expect_history(V4, "+1 -1 +2");
    site.wait_for_standby(FIRST);
    site.wait_for_output(SECOND, "status", "different addresses");

    for duty in [Some(duty(MISTYPED)), None] {
        site.configure(SECOND, duty.as_ref());
        expect(&site, SECOND, "reload", 1, "10.61.0.100 is in use, and would be on no host");
    }
    site.expect_history(V4, "+1 -1 +2");

    expect(&site, SECOND, "reload -force", 0, "Reloaded.");
    site.wait_for_address(FIRST, MISTYPED);
}

#[test]
fn move_that_loses_an_address_needs_force() {
    let Some(site) = Gateways::with_duty("lossy-move", &duty(V4)) else { return };
    site.reload(SECOND, Some(&duty(MISTYPED)));
    site.wait_for_output(NEIGHBOUR, "status", "different addresses");
    site.wait_for_standby(SECOND);

    for args in ["duties -move=www", "duties -move=www -to=node2"] {
        expect(&site, NEIGHBOUR, args, 1, "node2 lacks 10.61.0.100");
    }
    site.expect_history(V4, "+1");

    expect(&site, NEIGHBOUR, "duties -move=www -force", 0, "Moved www from node1 to node2.");
    site.wait_for_address(SECOND, MISTYPED);
}

#[test]
fn move_passes_over_a_standby_that_lacks_the_address() {
    let Some(site) = Gateways::with_duty("chosen-move", &duty(V4)) else { return };
    site.reload(SECOND, Some(&json!({"name": "www", "addresses": [MISTYPED], "priority": 10})));
    site.reload(NEIGHBOUR, Some(&duty(V4)));
    site.wait_for_output(FIRST, "status", "different addresses");
    site.wait_for_output(FIRST, "duties", "waiting: node2, host");

    expect(&site, FIRST, "duties -move=www", 0, "Moved www from node1 to host.");
}

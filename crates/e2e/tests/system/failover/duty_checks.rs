//! The checks of a duty, and reloads that change them.

use crate::harness::gateways::{FIRST, Gateways, NEIGHBOUR, SECOND, V4};
use crate::support::{Spawned, first, run, wait_until};
use serde_json::{Value, json};

/// Appends a line to `HOST.checks`, and fails while `HOST.broken` has content.
const CHECK: &str = "echo >>$SERF_SELF_NAME.checks; test ! -s $SERF_SELF_NAME.broken";

fn duty(mut keys: Value) -> Value {
    keys["name"] = json!("gateway");
    keys["addresses"] = json!([V4]);
    keys["every"] = json!("200ms");
    keys
}

fn set_broken(site: &Gateways, host: &str, is_broken: bool) {
    site.write(&format!("{host}.broken"), if is_broken { "yes" } else { "" });
}

fn wait_for_checks(site: &Gateways, host: &str) {
    let checks = || site.dir.read(&format!("{host}.checks")).len();
    let enough = checks() + 3;
    wait_until(&format!("the check runs on {host}"), || checks() >= enough, String::new);
}

#[test]
fn reload_of_priority_and_check_keeps_lease() {
    let before = duty(json!({"priority": 100, "check": "true"}));
    let Some(site) = Gateways::with_duty("reload", &before) else { return };
    let lease = site.lease(FIRST);
    site.reload(FIRST, Some(&duty(json!({"priority": 150, "check": CHECK, "failures": 2, "timeout": "1m"}))));
    wait_for_checks(&site, FIRST);
    site.expect_history(V4, "+1");
    assert_eq!(site.lease(FIRST), lease);
    set_broken(&site, FIRST, true);
    site.expect_history(V4, "+1 -1 +2");
}

#[test]
fn preference_that_fails_everywhere_keeps_address() {
    let duty = duty(json!({"check": CHECK, "may_fail": true}));
    let Some(site) = Gateways::with_duty("preference", &duty) else { return };
    set_broken(&site, FIRST, true);
    site.expect_history(V4, "+1 -1 +2");
    set_broken(&site, SECOND, true);
    wait_for_checks(&site, SECOND);
    site.wait_for_renewals();
    site.expect_history(V4, "+1 -1 +2");
    set_broken(&site, FIRST, false);
    site.expect_history(V4, "+1 -1 +2 -2 +1");
}

#[test]
fn drain_is_refused_while_the_standby_fails_a_preference() {
    let duty = duty(json!({"check": CHECK, "may_fail": true}));
    let Some(site) = Gateways::with_duty("unfit", &duty) else { return };

    // The standby's failure counts once the hosts have seen that both can pass the check.
    let is_reported = || {
        set_broken(&site, SECOND, false);
        wait_for_checks(&site, SECOND);
        wait_for_checks(&site, SECOND);
        set_broken(&site, SECOND, true);
        wait_for_checks(&site, SECOND);
        site.villein(FIRST, "status").stdout.contains("no standby")
    };
    wait_until("status reports the standby", is_reported, || site.villein(FIRST, "status").stdout);

    let refused = site.villein(FIRST, "drain");
    assert!(
        refused.status == Some(1) && refused.stdout.contains("no other host passes the check"),
        "{refused:?}"
    );
    site.expect_history(V4, "+1");

    set_broken(&site, SECOND, false);
    first("the drain is safe", || site.villein(FIRST, "drain"), |printed| printed.status == Some(0));
    site.expect_history(V4, "+1 -1 +2");
}

#[test]
fn leader_check_runs_only_on_leader_and_moves_duty() {
    let note = |what: &str| format!("echo {what} $SERF_SELF_NAME >>journal");
    let duty = duty(json!({"start": note("start"), "stop": note("stop"), "leader_check": CHECK}));
    let Some(site) = Gateways::with_duty("leader-check", &duty) else { return };
    wait_for_checks(&site, FIRST);
    assert_eq!(site.dir.read(&format!("{SECOND}.checks")), "");
    site.write("journal", "");
    set_broken(&site, FIRST, true);
    site.expect_history(V4, "+1 -1 +2");
    wait_for_checks(&site, SECOND);
    let journal = site.dir.read("journal");
    assert!(journal.starts_with("stop node1\n") && journal.contains("start node2\n"), "{journal}");
    site.wait_for_standby(FIRST);
}

#[test]
fn https_check_verifies_the_certificate_by_default() {
    let Some(site) = Gateways::with_duty("https", &duty(json!({}))) else { return };
    let openssl = |args: &str| {
        let mut command = site.hosts.command(NEIGHBOUR, "openssl");
        command.args(args.split(' ')).current_dir(site.dir.root());
        command
    };
    let create =
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=test";
    assert_eq!(run(&mut openssl(create)).status, Some(0));
    let _server = Spawned::of(&mut openssl("s_server -quiet -www -key key -cert cert -accept 10.61.0.1:443"));
    site.reload(SECOND, Some(&duty(json!({"check": "https://10.61.0.1/"}))));
    // SIGHUP holds a failing check back.
    site.wait_for_output(NEIGHBOUR, "status", "was refused");
    site.villein(SECOND, "reload -force");
    site.wait_for_output(NEIGHBOUR, "status", "certificate");
    site.reload(SECOND, Some(&duty(json!({"check": "https://10.61.0.1/", "tls_skip_verify": true}))));
    site.wait_for_standby(SECOND);
}

#[test]
fn failing_standby_command_keeps_host_from_leading() {
    let Some(site) = Gateways::with_duty("standby", &duty(json!({}))) else { return };
    set_broken(&site, SECOND, true);
    site.reload(SECOND, Some(&duty(json!({"standby": CHECK}))));
    site.wait_for_output(NEIGHBOUR, "status", "its 'standby' command fails with status 1");
    site.villein(FIRST, "drain -force");
    wait_for_checks(&site, SECOND);
    site.expect_history(V4, "+1 -1");
    set_broken(&site, SECOND, false);
    site.expect_history(V4, "+1 -1 +2");
}

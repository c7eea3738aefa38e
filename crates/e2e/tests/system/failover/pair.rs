//! Two hosts whose duty has `"quorum": false`. Their neighbour is a member that only looks on.

use crate::harness::gateways::{FIRST, Gateways, NEIGHBOUR, SECOND, V4, mac};
use crate::support::{Program, wait_until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

fn duty(needs_quorum: bool) -> Value {
    json!({"name": "www", "addresses": [V4], "quorum": needs_quorum})
}

fn without_voters(test: &str) -> Option<Gateways> {
    let mut site = Gateways::new(test)?;
    site.voters.clear();
    Some(site)
}

#[test]
fn pair_moves_and_outlasts_each_host() {
    let Some(mut site) = without_voters("pair") else { return };
    let (mut duty, note) =
        (duty(false), |what: &str| format!("echo {what}$VILLEIN_LEASE_NUMBER >>$SERF_SELF_NAME.roles"));
    (duty["start"], duty["stop"], duty["standby"]) =
        (note("primary").into(), "true".into(), note("replica").into());
    site.elect(Program::Villein.path(), &duty);
    site.wait_for_output(NEIGHBOUR, "status", "on node1 (needs no quorum)");
    site.wait_for_output(NEIGHBOUR, "status", "Nothing is wrong");
    site.wait_for_output(SECOND, "duties -format=json", r#""quorum": false"#);
    assert_eq!(site.villein(NEIGHBOUR, "duties -move=www").stdout, "Moved www from node1 to node2.\n");
    site.expect_history(V4, "+1 -1 +2");
    site.wait_for_standby(FIRST);
    assert_eq!(site.dir.read("node1.roles"), "replica\nprimary\nreplica\n");

    site.signal_all(SECOND, Signal::SIGSTOP);
    site.expect_history(V4, "+1 -1 +2 -2 +1");
}

#[test]
fn standby_with_another_address_is_shown_and_refuses_a_safe_drain() {
    let Some(mut site) = without_voters("pair-typo") else { return };
    site.elect(Program::Villein.path(), &duty(false));
    for command in ["duties", "why www"] {
        site.wait_for_output(NEIGHBOUR, command, &format!("Addresses of duty www: {V4}\n"));
    }

    let mut mistyped = duty(false);
    mistyped["addresses"] = json!(["10.61.0.77"]);
    site.reload(SECOND, Some(&mistyped));
    site.wait_for_output(FIRST, "duties", "Addresses of duty www on node2: 10.61.0.77\n");

    // The standby's guard restarts, and until then the refusal has another reason.
    let refusal = || {
        let printed = site.villein(FIRST, "drain");
        printed.stdout + &printed.stderr
    };
    wait_until("the refusal names a move", || refusal().contains("villein duties -move=www"), refusal);
    site.expect_history(V4, "+1");
}

#[test]
fn healed_partition_keeps_longer_term_and_is_recorded() {
    let Some(mut site) = without_voters("pair-split") else { return };
    site.elect(Program::Villein.path(), &duty(false));
    site.ip(FIRST, "route add blackhole 10.60.0.12");
    site.expect_history(V4, "+1 +2");
    site.wait_for_output(NEIGHBOUR, "status", "running on several hosts");
    site.ip(FIRST, "route delete blackhole 10.60.0.12");
    site.expect_history(V4, "+1 +2 -2");
    site.wait_for_output(NEIGHBOUR, "why www", "on both node1 and node2");
    site.wait_for_output(NEIGHBOUR, "why www", "stayed on node1, and stopped on node2");
    site.ip(NEIGHBOUR, &format!("neighbour replace {V4} dev br1 lladdr {} nud stale", mac(SECOND)));
    let entry = || site.ip(NEIGHBOUR, &format!("neighbour show {V4} dev br1"));
    wait_until("the neighbour follows", || entry().contains(&mac(FIRST)), entry);
}

#[test]
fn lone_host_takes_no_address_that_answers_arp() {
    let Some(mut site) = without_voters("pair-arp") else { return };
    site.ip(SECOND, &format!("address add {V4}/32 dev eth1"));
    site.start(FIRST, Program::Villein.path(), Some(&duty(false)));
    site.wait_for_output(FIRST, "duties", &format!("another host ({}) answers for {V4}", mac(SECOND)));
    site.ip(SECOND, &format!("address delete {V4}/32 dev eth1"));
    site.expect_history(V4, "+2 -2 +1");
}

#[test]
fn switch_with_drained_standby_never_has_two_leaders() {
    let Some(site) = Gateways::with_duty("pair-switch", &duty(true)) else { return };
    for (needs_quorum, history) in [(false, "+1 -1 +1"), (true, "+1 -1 +1 -1 +1")] {
        site.villein(SECOND, "drain -force");
        site.reload(SECOND, Some(&duty(needs_quorum)));
        site.wait_for_output(NEIGHBOUR, "status", "needs a quorum here");
        site.reload(FIRST, Some(&duty(needs_quorum)));
        site.expect_history(V4, history);
        site.villein(SECOND, "undrain");
        site.wait_for_standby(SECOND);
    }
    site.reload(SECOND, Some(&duty(false)));
    // SIGHUP takes effect only after its preview. Until then, the standby would rightly take the lease.
    let duties = || site.villein(NEIGHBOUR, "duties").stdout;
    wait_until("the standby has left the queue", || !duties().contains("waiting: node2"), duties);
    site.villein(FIRST, "drain -force");
    site.wait_for_output(NEIGHBOUR, "duties", "on node2, the duty needs a quorum on node1");
    site.expect_history(V4, "+1 -1 +1 -1 +1 -1");
}

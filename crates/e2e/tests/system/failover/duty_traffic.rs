//! Duties that have a leader, but may not get their traffic: a dead port, an overlap, and a `start` that fails.

use crate::harness::gateways::{FIRST, Gateways, NEIGHBOUR, SECOND, V4, V6};
use crate::support::{Program, wait_until};
use serde_json::{Value, json};

fn pair(test: &str, duty: &Value) -> Option<Gateways> {
    let mut site = Gateways::new(test)?;
    site.voters.clear();
    site.elect(Program::Villein.path(), duty);
    Some(site)
}

/// A duty whose commands write to `journal`. `stop` does not finish while `slow` has content.
fn journalled() -> Value {
    json!({
        "name": "www", "quorum": false, "addresses": [V4],
        "start": "echo start $SERF_SELF_NAME >>journal",
        "stop": "while test -s slow; do /bin/sleep 0.1; done; echo stop $SERF_SELF_NAME >>journal",
    })
}

#[track_caller]
fn expect_journal(site: &Gateways, ending: &str) {
    let journal = || site.dir.read("journal");
    wait_until(&format!("the journal ends with {ending:?}"), || journal().ends_with(ending), journal);
}

/// Partitions the pair until the standby has run `start`.
fn overlap(site: &Gateways, standby: &str) {
    site.ip(FIRST, "route add blackhole 10.60.0.12");
    expect_journal(site, &format!("start {standby}\n"));
    site.ip(FIRST, "route delete blackhole 10.60.0.12");
}

#[test]
fn dead_port_is_reported_with_both_ends_and_moves_nothing() {
    let duty = json!({"name": "www", "addresses": [V4, V6]});
    let Some(site) = Gateways::with_duty("dead-port", &duty) else { return };

    // The addresses must have answered before. The second solicitation shows that the first has had its time.
    let solicitations = || {
        let counters = std::fs::read_to_string(format!("/proc/{}/net/snmp6", site.guard_and_front(FIRST)[0]));
        let counters = counters.expect("the guard runs");
        let count = counters.lines().find_map(|line| line.strip_prefix("Icmp6InNeighborSolicits"));
        count.and_then(|count| count.trim().parse::<u32>().ok()).expect("the kernel counts them")
    };
    let enough = solicitations() + 2;
    wait_until("the standby probes", || solicitations() >= enough, String::new);

    site.ip(NEIGHBOUR, "link set node1 nomaster");
    let warning = format!("on node2: cannot reach {V4} and {V6} on the leader node1");
    site.wait_for_output(NEIGHBOUR, "status -format=json", &warning);

    site.ip(NEIGHBOUR, "link set node1 master br1");
    let status = || site.villein(NEIGHBOUR, "status").stdout;
    wait_until("the warning ends", || !status().contains("cannot reach"), status);
    site.expect_history(V4, "+1");
}

#[test]
fn winner_starts_again_only_after_the_slow_loser_has_stopped() {
    let mut duty = journalled();
    duty["start_after_overlap"] = true.into();
    let Some(site) = pair("overlap-start", &duty) else { return };

    site.write("slow", "yes");
    overlap(&site, SECOND);
    site.wait_for_output(FIRST, "why www", "stayed on node1");
    site.write("slow", "");
    expect_journal(&site, "start node2\nstop node2\nstart node1\n");

    // An ordinary move repeats nothing.
    site.wait_for_standby(SECOND);
    site.villein(NEIGHBOUR, "duties -move=www");
    site.wait_for_renewals();
    expect_journal(&site, "stop node2\nstart node1\nstop node1\nstart node2\n");
}

#[test]
fn overlap_after_a_move_warns_until_it_is_dismissed() {
    let Some(site) = pair("overlap-warning", &journalled()) else { return };
    site.villein(NEIGHBOUR, "duties -move=www");
    site.wait_for_standby(FIRST);

    site.ip(SECOND, "route add blackhole 10.60.0.11");
    overlap(&site, FIRST);
    site.ip(SECOND, "route delete blackhole 10.60.0.11");
    site.wait_for_output(NEIGHBOUR, "status -format=json", "duty-overlapped");
    expect_journal(&site, "start node1\nstop node1\n");

    site.villein(SECOND, "duties -dismiss=www");
    assert!(!site.villein(SECOND, "status -format=json").stdout.contains("duty-overlapped"));
}

#[test]
fn failed_start_fails_the_move_and_a_reload_restores_the_standby() {
    let duty =
        json!({"name": "www", "start": "/bin/sleep 0.5; test ! -s $SERF_SELF_NAME.broken", "stop": "true"});
    let Some(site) = Gateways::with_duty("failed-start", &duty) else { return };

    site.write("node2.broken", "yes");
    let moved = site.villein(NEIGHBOUR, "duties -move=www");
    assert_eq!(moved.status, Some(1));
    assert!((moved.stdout + &moved.stderr).contains("gave it up: its 'start' command failed"));
    site.wait_for_standby(SECOND);

    site.write("node2.broken", "");
    site.reload(SECOND, Some(&duty));
    site.wait_for_output(SECOND, "duties -move=www", "Moved www from node1 to node2.");
}

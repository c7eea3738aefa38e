//! With `may_fail`, a failing standby is a warning only if a standby can pass the check at all.

use super::{GUARD, LEADER, OBSERVER, STANDBY, Site};
use crate::voters::{CLIENT, seconds};
use serde_json::json;
use villein_rpc::Request;
use villein_rpc::duties::GuardReport;
use villein_rpc::request::Drain;

/// A site, and the runs that its two guards have passed in a row.
struct Pair {
    site: Site,
    passes: [u32; 2],
}

impl Pair {
    fn new(quorum: bool) -> Pair {
        let duty = json!({"name": "vip", "run": "job", "check": "probe", "may_fail": true, "quorum": quorum});
        Pair { site: Site::new(duty), passes: [0; 2] }
    }

    /// Plays one result each second for the leader and the standby: `+` passes, `-` fails, and `.` hangs.
    fn play(&mut self, leader: &str, standby: &str) {
        for results in leader.chars().zip(standby.chars()) {
            for (place, host, result) in [(0, LEADER, results.0), (1, STANDBY, results.1)] {
                match result {
                    '+' => self.passes[place] += 1,
                    '-' => self.passes[place] = 0,
                    _ => continue,
                }
                let status = json!({
                    "work": 1, "has_no_quorum": self.site.duty["quorum"] == false, "passes": self.passes[place],
                    "degraded": (result == '-').then_some("its check fails with status 1"),
                });
                let mut bytes = Vec::new();
                Request::GuardReport(GuardReport { name: "vip".into(), status: status.to_string().into() })
                    .encode(1, &mut bytes);
                let at = self.site.at(host);
                self.site.cluster.client_sends(at, GUARD, &bytes);
            }
            self.site.cluster.pass(seconds(1));
        }
    }

    /// The problems once the leader passes and the standby fails.
    fn problems(&mut self) -> String {
        self.play("++++++", "------");
        let faults = self.site.status(OBSERVER).faults;
        faults
            .iter()
            .filter(|fault| fault.subject == "vip")
            .map(|fault| format!("{}: {}", fault.code, fault.text))
            .collect::<Vec<_>>()
            .join("; ")
    }
}

const WARNING: &str = "duty-no-standby: no standby: on n3, its check fails with status 1";

#[test]
fn standby_that_has_passed_beside_the_leader_is_missed_also_after_restarts() {
    for quorum in [true, false] {
        let mut pair = Pair::new(quorum);
        pair.play("+++++", "+++++");
        assert_eq!(pair.problems(), WARNING);

        for host in [STANDBY, LEADER] {
            pair.site.crash(host);
        }
        for host in [LEADER, STANDBY] {
            pair.site.start(host, true);
        }
        assert_eq!(pair.problems(), WARNING);
    }
}

#[test]
fn drain_of_a_failing_standby_ends_the_warning_before_the_next_survey() {
    let mut pair = Pair::new(true);
    pair.play("+++++", "+++++");
    assert_eq!(pair.problems(), WARNING);

    let standby = pair.site.at(STANDBY);
    pair.site.cluster.request(standby, CLIENT, 1, &Request::Drain(Drain::default()));
    pair.site.cluster.pass(seconds(1));
    let faults = pair.site.status(OBSERVER).faults;
    assert!(faults.iter().all(|fault| fault.subject != "vip"), "{faults:?}");
}

#[test]
fn check_that_only_a_primary_passes_never_warns() {
    let mut pair = Pair::new(true);
    for (first, second) in [
        ("++++++------++++++", "------++++++------"),
        // The former primary's check hangs, so its last result stays a success.
        ("+++.........---+++", "---+++++++++++...."),
        ("+++++---++++", "---+++++-+--"),
    ] {
        pair.play(first, second);
        assert_eq!(pair.problems(), "", "{first} {second}");
    }
}

#[test]
fn another_check_has_to_be_passed_anew() {
    let mut pair = Pair::new(true);
    pair.play("+++++", "+++++");
    pair.site.duty["check"] = "is-primary".into();
    for host in [LEADER, STANDBY] {
        pair.site.reload(host, true);
    }
    assert_eq!(pair.problems(), "");
}

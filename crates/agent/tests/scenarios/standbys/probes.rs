//! A standby blames the network for a silent address only after the leader has added that address.

use super::{GUARD, LEADER, OBSERVER, STANDBY, Site};
use crate::voters::seconds;
use serde_json::{Value, json};
use villein_rpc::Request;
use villein_rpc::duties::GuardReport;

const ADDRESS: &str = "10.0.0.100";

impl Site {
    fn report_guard(&mut self, host: u8, status: &Value) {
        let report = GuardReport { name: "vip".into(), status: status.to_string().into() };
        let mut bytes = Vec::new();
        Request::GuardReport(report).encode(9, &mut bytes);
        self.cluster.client_sends(self.at(host), GUARD, &bytes);
        self.cluster.pass(seconds(6));
    }

    /// Whether `status` warns after the standby's probes have failed, while the leader's guard has this status.
    fn warns_with_leader(&mut self, status: &Value) -> bool {
        self.report_guard(LEADER, status);
        self.report_guard(STANDBY, &json!({"work": 1, "revision": 2, "unreachable": [ADDRESS]}));
        self.status(OBSERVER).faults.iter().any(|fault| fault.code == "duty-address-unreachable")
    }
}

fn site() -> Site {
    let mut site =
        Site::new(json!({"name": "vip", "addresses": [format!("{ADDRESS}/24")], "fence": "fence"}));
    // Only a current guard is asked to probe.
    site.report_guard(STANDBY, &json!({"work": 1, "revision": 2}));
    site
}

#[test]
fn silent_address_is_no_problem_until_the_leader_has_started() {
    let mut site = site();
    for _ in 0..2 {
        assert!(!site.warns_with_leader(&json!({"work": 1, "revision": 2})));
    }
    assert!(site.warns_with_leader(&json!({"work": 1, "revision": 2, "started": 1})));
}

#[test]
fn silent_address_is_a_problem_if_the_leader_cannot_report_its_start() {
    assert!(site().warns_with_leader(&json!({"work": 1})));
}

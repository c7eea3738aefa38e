//! Hosts whose offers of one duty differ, in their quorum or in their addresses.

use super::{LEADER, NEWCOMER, OBSERVER, RESTART, STANDBY, Site};
use crate::voters::{CLIENT, ask_on, assert_has, seconds};
use serde_json::json;
use villein_agent::client::drain::AddressLoss;
use villein_rpc::Request;
use villein_rpc::response::Duties;

impl Site {
    /// A pair without a quorum, and a newcomer that offers the same duty with one. The newcomer's guard never asks for a lease.
    fn with_mixed_quorum() -> Site {
        let mut site =
            Site::with_reconnect_timeout(json!({"name": "vip", "run": "job", "quorum": false}), "1h");
        site.start(NEWCOMER, false);
        site.duty["quorum"] = true.into();
        site.reload(NEWCOMER, true);
        assert!(site.evidence("duty-mixed-quorum").is_some());
        site
    }

    fn evidence(&mut self, code: &str) -> Option<String> {
        self.status(OBSERVER)
            .faults
            .iter()
            .find(|fault| fault.code == code)
            .map(|fault| fault.why.to_string())
    }

    fn duties(&mut self) -> Duties {
        let client = (self.at(OBSERVER), CLIENT);
        ask_on(&mut self.cluster, client, &Request::Duties).unwrap()
    }

    fn fails_over(&mut self) -> bool {
        self.crash(LEADER);
        self.duties().leases[0].holders.iter().any(|holder| holder.node == "n3")
    }

    fn set_addresses(&mut self, host: u8, addresses: &[&str]) {
        self.duty["addresses"] = json!(addresses);
        self.crash(host);
        self.start(host, true);
    }
}

#[test]
fn offer_dropped_by_a_restart_does_not_return_when_its_host_fails() {
    let mut site = Site::with_mixed_quorum();
    site.end(NEWCOMER, RESTART);
    site.start(NEWCOMER, false);
    site.crash(NEWCOMER);
    assert_eq!(site.evidence("duty-mixed-quorum"), None);
    assert!(site.fails_over());
}

#[test]
fn current_offer_stays_until_its_failed_host_returns_without_it() {
    let mut site = Site::with_mixed_quorum();
    site.crash(NEWCOMER);
    site.cluster.pass(seconds(160));
    assert!(site.evidence("duty-mixed-quorum").is_some());
    assert!(site.duties().leases[0].waiting.is_empty());

    site.start(NEWCOMER, false);
    site.crash(NEWCOMER);
    assert_eq!(site.evidence("duty-mixed-quorum"), None);
    assert!(site.fails_over());
}

#[test]
fn differing_addresses_warn_and_make_a_drain_unsafe_until_accepted() {
    for quorum in [true, false] {
        let mut site = Site::new(
            json!({"name": "vip", "addresses": ["10.9.0.1/24", "10.9.0.100/24"], "quorum": quorum}),
        );
        site.set_addresses(STANDBY, &["10.9.0.100/32 dev eth7", "10.9.0.1/24"]);
        assert_eq!(site.evidence("duty-addresses-differ"), None);

        site.set_addresses(STANDBY, &["10.9.0.1/24", "10.9.0.10/24"]);
        let lists = "10.9.0.10 and 10.9.0.1 on n3; 10.9.0.100 and 10.9.0.1 on n2";
        assert_eq!(site.evidence("duty-addresses-differ").as_deref(), Some(lists));

        let duties = site.duties();
        assert!(AddressLoss::all(&duties, &"n3".into(), &[]).is_empty());
        let loss = AddressLoss::all(&duties, &"n2".into(), &[]).remove(0);
        assert_has(&loss.describe(), "would move to n3, which lacks 10.9.0.100.");
        assert!(!loss.is_accepted(&site.status(LEADER)));

        site.accepted.push("duty-addresses-differ:vip");
        site.reload(OBSERVER, false);
        site.cluster.pass(seconds(10));
        assert!(loss.is_accepted(&site.status(LEADER)));

        site.set_addresses(STANDBY, &["10.9.0.1/24", "10.9.0.10/24", "10.9.0.100/24"]);
        assert!(AddressLoss::all(&site.duties(), &"n2".into(), &[]).is_empty());
    }
}

//! The survey of `status` among distant hosts, and among more hosts than one input decodes.

use super::states::{SECOND, cluster};
use super::{status, summary};
use crate::lab::cluster::{Cluster, config_of};
use villein_core::time::Duration;
use villein_sim::network::{Latency, Network};
use villein_sim::seed::Seed;

/// Six hosts, of which the last three are 700 ms of round trip away.
fn two_sites() -> Cluster {
    let mut cluster = cluster(|_, _| ());
    let [near, far] = [0, 350].map(|millis| Latency::exactly(Duration::from_millis(millis)));

    cluster.network = Network::with_zones(&Seed::new(""), &[vec![near, far], vec![far, near]]);
    for at in 0..cluster.hosts.len() {
        cluster.network.add(at / 3);
    }
    cluster
}

#[test]
fn distant_hosts_are_no_fault() {
    let mut cluster = two_sites();
    let began = cluster.now;

    let status = status(&mut cluster, "");
    assert_eq!(status.verdict, "well", "{}", summary(&status, |_| true));
    assert!(cluster.now.since(began) > SECOND * 2, "a nearby host would have been too late");
}

#[test]
fn distant_host_without_an_answer_is_the_only_one_named() {
    let mut cluster = two_sites();
    cluster.hosts[4].is_firewalled = true;

    assert_eq!(
        summary(&status(&mut cluster, ""), |_| false),
        "1 warning. All 6 hosts are alive.\nweb5 | listed as alive, but not responding"
    );
}

#[test]
#[ignore = "slow"]
fn reports_of_all_slices_count() {
    let mut cluster = Cluster::new((1..=70).map(|number| {
        let mut config = config_of(&format!("web{number:02}"), number);
        config.node.native = true;
        config
    }));
    for at in 1..70 {
        cluster.join(at, 0);
    }
    cluster.pass(SECOND * 10);
    cluster.hosts[1].clock_ahead = 60;
    cluster.hosts[69].clock_ahead = 60;

    let status = status(&mut cluster, "");
    let named: Vec<String> =
        status.faults.iter().flat_map(|fault| &fault.hosts).map(ToString::to_string).collect();
    assert_eq!(named, ["web02", "web70"]);
    assert!(status.lists.iter().all(|list| list.title != "Not asked"), "{status:?}");
}

//! An agent that is cut off from its cluster, alone or with a minority, says so soon. One that sees others fail does not
//! take that for a split for long.

use crate::lab::cluster::{Cluster, config_of};
use villein_config::entry::handler::Handler;
use villein_core::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Longest time until an agent notices.
const SOON: Duration = Duration::from_secs(5);

/// Continues with "partitioned" or "in a minority partition".
const CUT_OFF: &str = "[WARN] agent: this agent appears to be ";
const BACK: &str = "[INFO] agent: this agent has reconnected to its cluster";

/// Agents that know each other, each with a handler for its contact with the others.
fn cluster(count: u8) -> Cluster {
    let configs = (1..=count).map(|number| {
        let mut config = config_of(&format!("agent{number}"), number);
        config.node.native = true;
        let handlers = ["cut-off=cut.sh", "reconnected=back.sh", "query=no.sh"];
        config.dynamic.handlers =
            handlers.map(|text| Handler::parse(text.as_bytes()).expect("it is valid")).to_vec();
        config
    });
    let mut cluster = Cluster::new(configs);
    (1..usize::from(count)).for_each(|at| cluster.join(at, 0));
    cluster.pass(SECOND * 20);
    assert_eq!(cluster.alive(), vec![usize::from(count); usize::from(count)]);
    cluster
}

/// Agents that have said this.
fn hosts_logging(cluster: &Cluster, text: &str) -> Vec<usize> {
    (0..cluster.hosts.len()).filter(|at| cluster.log_since(*at, 0).contains(text)).collect()
}

#[test]
fn an_agent_without_a_network_notices_it_soon() {
    for count in [3, 5, 12] {
        let mut cluster = cluster(count);
        cluster.hosts[0].side = 1;
        cluster.pass(SOON);
        assert_eq!(hosts_logging(&cluster, CUT_OFF), [0], "of {count}");
        assert_eq!(cluster.hosts[0].ran, ["cut.sh"]);
        cluster.pass(SECOND * 100);
        assert_eq!(hosts_logging(&cluster, BACK), [0; 0]);
        cluster.hosts[0].side = 0;
        cluster.pass(SECOND * 60);
        assert_eq!(cluster.hosts[0].ran, ["cut.sh", "back.sh"], "of {count}");
        assert_eq!(cluster.log_since(0, 0).matches(CUT_OFF).count(), 1);
        assert_eq!(hosts_logging(&cluster, BACK), [0]);
    }
}

#[test]
fn only_a_minority_reports_a_partition() {
    for (count, minority) in [(5, 2), (7, 3), (12, 4)] {
        let mut cluster = cluster(count);
        (0..minority).for_each(|at| cluster.hosts[at].side = 1);
        cluster.pass(SOON);
        assert_eq!(
            hosts_logging(&cluster, CUT_OFF),
            (0..minority).collect::<Vec<_>>(),
            "{minority} of {count}"
        );
        cluster.pass(SECOND * 10);
        (0..minority).for_each(|at| cluster.hosts[at].side = 0);
        cluster.pass(SECOND * 60);
        assert_eq!(hosts_logging(&cluster, BACK), (0..minority).collect::<Vec<_>>(), "{minority} of {count}");
    }
}

#[test]
fn failed_hosts_are_not_taken_for_a_partition() {
    let mut cluster = cluster(5);
    cluster.hosts[4].exit = Some(9);
    cluster.pass(SECOND * 60);
    assert_eq!(hosts_logging(&cluster, CUT_OFF), [0; 0], "one of five");
    cluster.hosts[2].exit = Some(9);
    cluster.hosts[3].exit = Some(9);
    cluster.pass(SECOND * 60);
    assert_eq!(cluster.alive()[..2], [2, 2]);
    for at in [0, 1] {
        let log = cluster.log_since(at, 0);
        assert_eq!(log.matches(CUT_OFF).count(), log.matches(BACK).count(), "{log}");
    }
}

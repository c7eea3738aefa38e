//! A MySQL server bans the host that checks it.

use crate::dns;
use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, assert_has, problems, seconds};
use serde_json::json;

#[test]
fn ban_is_a_warning_and_the_instance_stays_in_service() {
    let config = json!({
        "node_name": "n1", "dns_addr": "127.0.0.1:7353", "dns_domain": "cluster.internal",
        "services": [{"name": "db", "address": "192.0.2.1", "port": 3306}],
    });
    let mut cluster = Cluster::default();
    let at = cluster.add_configured(1, &config, None);
    cluster.hosts[at].ports.insert(3306, "");
    cluster.hosts[at].greeting = b"\x12\0\0\0\xff\x69\x04Host is blocked";
    cluster.begin(at);
    cluster.client(at, CLIENT);
    cluster.pass(seconds(45));

    let found = problems(&mut cluster, at);
    for words in ["odd service db", "on n1", "clients at 127.0.0.1", "FLUSH HOSTS"] {
        assert_has(&found, words);
    }
    assert_eq!(dns::ask(&mut cluster, at, "db.service").1, ["192.0.2.1"]);

    cluster.hosts[at].greeting = b"\x4a\0\0\0\x0a8.4.0\0";
    cluster.pass(seconds(15));
    assert_eq!(problems(&mut cluster, at), "");
}

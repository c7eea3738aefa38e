//! All consumers of services on a host list the same instances, and are ready at the same time.

use crate::lab::cluster::Cluster;
use crate::lab::consul::Client;
use serde_json::{Value, json};
use simple_dns::RCODE;
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::Signal;

const SECOND: Duration = Duration::from_secs(1);
const TEMPLATE: &str =
    "{{ services.WEB | length }} {{ members | length }} {{ services | join }} {{ 'wEb' in services }}";

/// Host 0 is a load balancer, and the others spell their service in different ways.
fn start(cluster: &mut Cluster, host: usize, predecessor: Option<usize>) -> usize {
    let mut config = json!({
        "node_name": format!("h{host}"), "snapshot_path": "/s", "consul_addr": ["127.0.0.1:8500"],
        "http_addr": ["127.0.0.1:7380"], "dns_addr": "127.0.0.1:7353",
    });
    if host == 0 {
        config["files"] = json!([{"path": "/out", "template": "/t.j2", "service": "weB"}]);
    } else {
        config["services"] = json!([{"name": if host == 1 { "Web" } else { "web" }, "port": 80}]);
    }
    let at = cluster.add_configured(host as u8 + 1, &config, predecessor);
    cluster.hosts[at].ports = [(80, "0.0.0.0")].into();
    cluster.hosts[at].files.insert("/t.j2".to_owned(), TEMPLATE.into());
    cluster.begin(at);
    at
}

fn site() -> Cluster {
    let mut cluster = Cluster::default();
    for host in 0..3 {
        start(&mut cluster, host, None);
    }
    cluster.join(1, 0);
    cluster.join(2, 0);
    cluster.pass(SECOND * 15);
    cluster
}

fn get(cluster: &mut Cluster, at: usize, path: &str) {
    cluster.browse(
        at,
        1,
        "127.0.0.1:40000",
        format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes(),
    );
}

/// The number of instances of `web` for HTTP, Prometheus and the Consul API; `None` for each that refuses.
fn counts(cluster: &mut Cluster, at: usize) -> [Option<usize>; 3] {
    let count = |body: &str, pointer| {
        Some(serde_json::from_str::<Value>(body).ok()?.pointer(pointer)?.as_array()?.len())
    };
    let [services, targets] =
        [("/v1/services/WEB", "/services"), ("/v1/targets?service=WEB", "")].map(|(path, pointer)| {
            get(cluster, at, path);
            count(cluster.page(at, 1).split_once("\r\n\r\n")?.1, pointer)
        });
    [
        services,
        targets,
        count(&Client::local(cluster, at).get(cluster, "/v1/health/service/WEB?passing").body, ""),
    ]
}

fn dns_count(cluster: &mut Cluster, at: usize) -> usize {
    let (code, addresses) = crate::dns::ask(cluster, at, "WEB.service");
    assert_eq!(code, RCODE::NoError);
    addresses.len()
}

#[test]
fn service_names_that_differ_in_case_are_one_service() {
    let mut cluster = site();
    assert_eq!((counts(&mut cluster, 0), dns_count(&mut cluster, 0)), ([Some(2); 3], 2));
    assert_eq!(cluster.hosts[0].files["/out"], "2 2 web True");
    assert_eq!(
        Client::local(&mut cluster, 0).get(&mut cluster, "/v1/catalog/services").json(),
        json!({"web": []})
    );
    get(&mut cluster, 0, "/v1/status");
    cluster.pass(SECOND * 3);
    let status = cluster.page(0, 1);
    assert!(
        ["'Web' on h1", "'web' on h2", "2/2 healthy"].iter().all(|part| status.contains(part)),
        "{status}"
    );
}

#[test]
fn awaited_member_delays_no_consumer_of_services() {
    let mut cluster = site();
    for host in 0..3 {
        cluster.give(host, Input::Signal(Signal::Terminate));
    }
    cluster.pass(SECOND * 6);
    let lb = start(&mut cluster, 0, Some(0));
    cluster.hosts[lb].files.remove("/out");
    cluster.pass(SECOND);
    assert_eq!((counts(&mut cluster, lb), cluster.hosts[lb].files.get("/out")), ([None; 3], None));

    start(&mut cluster, 1, Some(1));
    cluster.pass(SECOND * 5);
    assert!(cluster.hosts[lb].agent.node().awaits(b"h2"));
    assert_eq!((counts(&mut cluster, lb), dns_count(&mut cluster, lb)), ([Some(2); 3], 2));
    assert_eq!(cluster.hosts[lb].files["/out"], "2 2 web True");
}

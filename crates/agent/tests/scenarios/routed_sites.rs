//! A template routes the sites that instances name in a tag.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, KEY, ask_on, assert_has, codes, findings, initialized, kill, problems, seconds};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_model::io::ConfigFile;
use villein_rpc::Request;
use villein_rpc::kv::{KvOp, KvReply, KvRequest};
use villein_rpc::request::{Drain, Heed};

const LOAD_BALANCERS: [usize; 2] = [2, 3];

const TEMPLATE: &str = "{% for site in sites('site', '/tls') %}{{ site.name }}\
                        {% for one in site.instances %} {{ one.name }}{% endfor %};{% endfor %}";

/// Each service is `NAME=TAG`, or a name alone.
fn server(services: &[&str]) -> Value {
    let entry = |(service, port): (&&str, u16)| match service.split_once('=') {
        Some((name, site)) => json!({"name": name, "port": port, "check": "none", "tags": {"site": site}}),
        None => json!({"name": service, "port": port, "check": "none"}),
    };
    json!({"services": services.iter().zip(80..).map(entry).collect::<Value>(), "tags": {"site": "host.test"}})
}

/// Two servers of `a.test`, and two load balancers that have its certificate.
fn site() -> Cluster {
    let files =
        json!([{"path": "/tls", "prefix": "tls/"}, {"path": "/lb", "template": "/t", "keep_last": true}]);
    let load_balancer = json!({"/t": TEMPLATE, "files": files});
    let shop = server(&["shop=a.test"]);
    let mut cluster = initialized(&[shop.clone(), shop, load_balancer.clone(), load_balancer]);
    certify(&mut cluster, "a.test");
    assert_routes(&cluster, "a.test n1 n2;");
    cluster
}

fn certify(cluster: &mut Cluster, name: &str) {
    let key = format!("tls/{name}").as_str().into();
    let ops = vec![KvOp { verb: "set".into(), key, value: b"pem".to_vec(), ..KvOp::default() }];
    let put = KvRequest { action: "txn".into(), ops, ..KvRequest::default() };
    ask_on::<KvReply>(cluster, (0, CLIENT), &Request::Kv(put)).expect("it is stored");
    cluster.pass(seconds(6));
}

fn declare(cluster: &mut Cluster, at: usize, keys: &Value) {
    let mut keys = keys.clone();
    keys["node_name"] = format!("n{}", at + 1).into();
    keys["snapshot_path"] = "/s".into();
    keys["encrypt_key"] = KEY.into();
    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: keys.to_string().into() }];
    cluster.give(at, Input::ConfigRead(Ok(files.into())));
    cluster.pass(seconds(6));
}

#[track_caller]
fn assert_routes(cluster: &Cluster, expected: &str) {
    assert_eq!(LOAD_BALANCERS.map(|at| cluster.hosts[at].file("/lb")), [expected; 2]);
}

#[test]
fn site_without_a_certificate_becomes_one_warning_after_a_minute() {
    let mut cluster = site();
    assert_eq!(codes(&mut cluster, 0), "");

    declare(&mut cluster, 0, &server(&["shop=a.test", "blog=b.test c.test"]));
    assert_routes(&cluster, "a.test n1 n2;");
    assert_eq!(codes(&mut cluster, 0), "");
    assert_has(&findings(&mut cluster, 0), "leaves out the site b.test");

    cluster.pass(seconds(60));
    assert_eq!(codes(&mut cluster, 0), "odd file-contents");
    let text = problems(&mut cluster, 0);
    assert_has(&text, "/lb leaves out the site b.test, which has no certificate in /tls (also c.test)");
    assert_has(&text, "'villein kv put tls/b.test -'");

    certify(&mut cluster, "b.test");
    certify(&mut cluster, "c.test");
    assert_routes(&cluster, "a.test n1 n2;b.test n1;c.test n1;");
    assert_eq!(codes(&mut cluster, 0), "");
}

#[test]
fn faulty_sites_are_reported_and_delay_no_drain() {
    let mut cluster = site();
    declare(&mut cluster, 1, &server(&["blog=a.test", "wiki=a/b none.test"]));
    assert_routes(&cluster, "a.test shop:n1 blog:n2;");
    cluster.pass(seconds(60));
    let text = problems(&mut cluster, 0);
    assert_has(&text, "(n3 and n4) /lb routes the site a.test to different services: blog and shop");
    assert_has(&text, "(n3 and n4) /lb leaves out the site 'a/b' of wiki on n2, which is not a host name");

    let answer = drain(&mut cluster, 1);
    assert!(!answer.is_empty() && !answer.contains("/lb"), "{answer}");
    assert_routes(&cluster, "a.test n1;");
}

#[test]
fn drain_waits_for_a_file_that_lists_the_instance_through_a_site() {
    let mut cluster = site();
    let files = json!([{"path": "/tls", "prefix": "tls/"}, {"path": "/lb", "template": "/t", "at_least": 9}]);
    declare(&mut cluster, LOAD_BALANCERS[0], &json!({"files": files}));

    assert_has(&drain(&mut cluster, 1), "/lb");
    assert_eq!(cluster.hosts[LOAD_BALANCERS[0]].file("/lb"), "a.test n1 n2;");
}

/// Drains a host, and returns the answer of the barrier.
fn drain(cluster: &mut Cluster, at: usize) -> String {
    cluster.request(at, CLIENT, 1, &Request::Drain(Drain::default()));
    cluster.pass(seconds(1));
    cluster.take(at, CLIENT);

    cluster.request(at, CLIENT, 2, &Request::Heed(Heed { timeout: 3_000_000_000, ..Heed::default() }));
    cluster.pass(seconds(6));
    String::from_utf8_lossy(&cluster.take(at, CLIENT)).into_owned()
}

#[test]
fn backend_outside_the_cluster_is_listed_once_for_each_site_that_a_declaration_names() {
    let mut cluster = site();
    certify(&mut cluster, "b.test");
    for (at, names) in ["a.test", "a.test b.test"].into_iter().enumerate() {
        let mut keys = server(&[&format!("vendor={names}")]);
        keys["services"][0]["address"] = "192.0.2.1".into();
        declare(&mut cluster, at, &keys);
    }
    assert_routes(&cluster, "a.test n1;b.test n1;");
}

/// Any render overwrites an edit.
#[test]
fn only_instances_that_name_a_site_cause_a_render() {
    let mut cluster = site();
    cluster.hosts[LOAD_BALANCERS[0]].files.insert("/lb".to_owned(), "edited".into());
    declare(&mut cluster, 0, &server(&["shop=a.test", "db"]));
    assert_eq!(cluster.hosts[LOAD_BALANCERS[0]].file("/lb"), "edited");

    declare(&mut cluster, 0, &server(&["shop=a.test", "db=a.test"]));
    assert_routes(&cluster, "a.test shop:n1 db:n1 shop:n2;");
}

#[test]
fn keep_last_keeps_the_instances_of_a_site_only_while_no_other_service_serves_it() {
    let mut cluster = site();
    declare(&mut cluster, 0, &server(&["blog=a.test"]));
    kill(&mut cluster, 1);
    cluster.pass(seconds(30));
    assert_routes(&cluster, "a.test n1;");

    declare(&mut cluster, 0, &server(&[]));
    assert_routes(&cluster, "a.test n2;");
}

//! A template reads a service that no host offers.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, assert_has, cluster, codes, findings, kill, problems, seconds, start};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_model::io::preflight::Preflight;
use villein_model::io::{ConfigFile, Conn, ConnEvent};
use villein_rpc::Request;
use villein_rpc::instances::Dismiss;
use villein_rpc::reload::Reload;

const LOAD_BALANCER: usize = 1;

/// As in the examples, the names are not in the expression that looks them up.
fn template(names: &str) -> String {
    let names: Vec<&str> = names.split(' ').collect();
    format!(
        "{{% for name in {names:?} %}}{{% for one in services[name] %}}{{{{ one.name }}}}{{% endfor %}};{{% endfor %}}"
    )
}

fn load_balancer() -> Value {
    json!({"files": [{"path": "/lb.cfg", "template": "/t"}]})
}

fn server(services: &[&str]) -> Value {
    let entry = |name| json!({"name": name, "port": 80, "check": "none"});
    json!({"services": services.iter().map(entry).collect::<Value>()})
}

fn site(template: &str) -> Cluster {
    let mut keys = load_balancer();
    keys["/t"] = template.into();
    cluster(&[server(&["web", "db", "app", "node_exporter"]), keys])
}

fn reload(cluster: &mut Cluster, at: usize, keys: &Value) {
    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: keys.to_string().into() }];
    cluster.give(at, Input::ConfigRead(Ok(files.into())));
    cluster.pass(seconds(6));
}

/// The problems that the other host sees after a forced edit of the template. A reload needs only the keys that it applies.
fn after_edit(cluster: &mut Cluster, names: &str) -> String {
    cluster.hosts[LOAD_BALANCER].files.insert("/t".to_owned(), template(names).into());
    let (conn, flags) = (CLIENT + 2, Reload { is_forced: true, ..Reload::default() });
    cluster.local_client(LOAD_BALANCER, conn);
    cluster.request(LOAD_BALANCER, conn, 1, &Request::Reload(flags));

    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: load_balancer().to_string().into() }];
    cluster.give(LOAD_BALANCER, Input::Preflighted(Ok(Preflight { files, ..Preflight::default() }).into()));
    cluster.pass(seconds(6));
    cluster.take(LOAD_BALANCER, conn);
    cluster.give(LOAD_BALANCER, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::Failed("done") });
    of_services(cluster, 0)
}

fn of_services(cluster: &mut Cluster, at: usize) -> String {
    let all = codes(cluster, at);
    all.split(", ").filter(|code| code.contains("service")).collect::<Vec<_>>().join(", ")
}

#[test]
fn severity_follows_what_the_name_has_cost_the_file() {
    let mut cluster = site(&template("web api"));
    assert_eq!(codes(&mut cluster, 0), "", "a copy of the example is fine beside a service 'app'");
    assert_has(&findings(&mut cluster, 0), "note n2: a template reads api, which no host offers");

    for (names, expected) in [
        ("wbe api", "bad service-missing"),
        ("web api", ""),
        ("web bd", "odd file-service-misspelled"),
        ("web db shop", ""),
        ("web store shop", "bad service-missing"),
        ("web", ""),
    ] {
        assert_eq!(after_edit(&mut cluster, names), expected, "{names}");
    }
}

#[test]
fn service_that_the_template_reads_is_never_suggested() {
    for (offered, names, expected) in [
        (&["api-v1"][..], "api-v1 api-v2", ""),
        (&["API-v1"], "api-v1 api-v2", ""),
        (&["api-v1", "web"], "web api-v2", "odd file-service-misspelled"),
        (&["api-v1", "api-v3"], "api-v1 api-v2", "odd file-service-misspelled"),
    ] {
        let mut keys = load_balancer();
        keys["/t"] = template(names).into();
        let mut cluster = cluster(&[server(offered), keys]);
        assert_eq!(of_services(&mut cluster, 0), expected, "{names} with {offered:?}");
    }
}

#[test]
fn methods_and_underscores_are_no_unknown_services() {
    let mut cluster = site("{{ services.node_exporter | length }}{{ services.get('web') | length }}");
    assert_eq!(findings(&mut cluster, 0), "");
}

#[test]
fn loss_outlasts_a_restart_until_it_is_dismissed() {
    let mut cluster = site(&template("web"));
    after_edit(&mut cluster, "front");
    kill(&mut cluster, LOAD_BALANCER);
    let at = start(&mut cluster, 2, &load_balancer(), Some(LOAD_BALANCER));
    cluster.pass(seconds(20));
    assert_has(&problems(&mut cluster, 0), "bad front: no instance: a generated file on n2 needs it");

    let mut bytes = Vec::new();
    Request::Dismiss(Dismiss { service: "front".into() }).encode(1, &mut bytes);
    cluster.local_client(0, CLIENT + 1);
    cluster.client_sends(0, CLIENT + 1, &bytes);
    for wait in [6, 700] {
        cluster.pass(seconds(wait));
        assert_eq!(of_services(&mut cluster, at), "", "after {wait} s");
    }
}

#[test]
fn dismissal_outlasts_its_host_and_a_restart_but_not_the_next_instance() {
    let mut cluster = cluster(&[server(&["web"]), json!({}), json!({})]);
    reload(&mut cluster, 0, &server(&[]));
    assert_eq!(of_services(&mut cluster, 1), "bad service-vanished");

    let mut bytes = Vec::new();
    Request::Dismiss(Dismiss { service: "web".into() }).encode(1, &mut bytes);
    cluster.local_client(2, CLIENT + 1);
    cluster.client_sends(2, CLIENT + 1, &bytes);
    cluster.pass(seconds(20));

    // The host with the marker returns without its files, and the other one with them.
    kill(&mut cluster, 2);
    let rebuilt = start(&mut cluster, 3, &json!({}), None);
    cluster.join(rebuilt, 0);
    cluster.pass(seconds(20));
    kill(&mut cluster, 1);
    let restarted = start(&mut cluster, 2, &json!({}), Some(1));
    cluster.pass(seconds(20));
    for at in [0, restarted, rebuilt] {
        assert_eq!(of_services(&mut cluster, at), "", "on {at}");
    }

    reload(&mut cluster, 0, &server(&["web"]));
    reload(&mut cluster, 0, &server(&[]));
    assert_eq!(of_services(&mut cluster, restarted), "bad service-vanished");
}

#[test]
fn vanished_service_is_forgotten_only_if_its_file_has_other_instances() {
    for (names, expected) in [("web db", ""), ("db", "bad service-missing")] {
        let mut cluster = site(&template(names));
        reload(&mut cluster, 0, &server(&["web"]));
        cluster.pass(seconds(620));
        assert_eq!(of_services(&mut cluster, 0), expected, "{names}");
    }
}

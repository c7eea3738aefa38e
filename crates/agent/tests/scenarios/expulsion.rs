//! `expel`: what each step refuses, and what a sealed host does. The simulator's operator runs whole replacements.

use crate::lab::cluster::Cluster;
use crate::lab::consul::Client;
use crate::voters::{
    CLIENT, ask_on, assert_has, change, cluster, initialized, kill, problems, seconds, start, voters,
};
use serde_json::{Value, json};
use villein_core::crypto::Key;
use villein_core::member::Status;
use villein_model::io::Caller;
use villein_rpc::enrollment::Token;
use villein_rpc::expel::{Expel, Expelled};
use villein_rpc::instances::{Instances, InstancesOf};
use villein_rpc::response::KeyReport;
use villein_rpc::{Request, request};

const OLD: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";
const NEW: &str = "bmV3IGtleSBvZiAxNiBiLg==";
const OTHER: &str = "YW5vdGhlciBrZXkgMTYgYg==";

fn settings() -> Value {
    json!({"keyring_file": "/k"})
}

fn request(step: &str) -> Expel {
    Expel { step: step.into(), names: vec!["n1".into()], key: NEW.into(), ..Expel::default() }
}

fn send(cluster: &mut Cluster, at: usize, request: Expel) -> Result<Expelled, String> {
    ask_on(cluster, (at, CLIENT), &Request::Expel(request))
}

/// The hosts that are not ready for a step, or its refusal.
fn obstacles(cluster: &mut Cluster, at: usize, request: Expel) -> String {
    let rows = |reply: Expelled| {
        assert!(!reply.is_done, "{reply:?}");
        reply.hosts.iter().map(|(name, why)| format!("{name} {why}")).collect::<Vec<_>>().join("; ")
    };
    send(cluster, at, request).map_or_else(|why| why, rows)
}

#[track_caller]
fn take(cluster: &mut Cluster, hosts: &[usize], step: &str) {
    for at in hosts {
        let reply = send(cluster, *at, request(step)).expect("it is accepted");
        assert!(reply.is_done, "{reply:?}");
    }
}

pub(crate) fn keys(cluster: &Cluster, at: usize) -> Vec<String> {
    cluster.hosts[at].agent.node().keyring().expect("it has one").keys().iter().map(Key::to_base64).collect()
}

/// Sends a key request on a connection of its own, because a refusal has a body too.
pub(crate) fn change_keys(cluster: &mut Cluster, at: usize, request: &Request) -> Result<KeyReport, String> {
    let conn = 1000 + cluster.now.as_nanos() / 1_000_000_000;
    cluster.client(at, conn);
    let result = ask_on(cluster, (at, conn), request);
    cluster.pass(seconds(1));
    result
}

pub(crate) fn install(key: &str) -> Request {
    Request::InstallKey(request::Key { key: key.into() })
}

#[test]
fn seal_names_the_hosts_that_cannot_take_part_and_changes_nothing() {
    let migrating = json!({"keyring_file": "/k", "gossip_verify_incoming": false});
    let mut cluster = cluster(&[settings(), settings(), json!({}), migrating, settings()]);
    kill(&mut cluster, 4);
    cluster.pass(seconds(15));
    let named = obstacles(&mut cluster, 1, request("seal"));
    assert_has(&named, "n3 cannot take part: set keyring_file");
    assert_has(&named, "n4 cannot take part: remove gossip_verify_incoming");
    assert_has(&named, "n5 does not answer");
    assert_has(&obstacles(&mut cluster, 2, request("seal")), "this host cannot take part");
    assert_has(&obstacles(&mut cluster, 0, request("seal")), "this is the host to be expelled");
    assert_has(
        &obstacles(&mut cluster, 1, Expel { names: vec!["n9".into()], ..request("seal") }),
        "not a member",
    );
    assert!(cluster.hosts.iter().all(|host| host.saved.is_empty()));

    let ignored = ["n3", "n4", "n5"].map(Into::into).to_vec();
    assert!(send(&mut cluster, 1, Expel { ignored, ..request("seal") }).unwrap().is_done);
}

#[test]
fn step_waits_until_all_hosts_have_taken_the_one_before() {
    let mut cluster = cluster(&vec![settings(); 3]);
    assert_has(&obstacles(&mut cluster, 1, request("install")), "not sealed");
    take(&mut cluster, &[1], "seal");
    assert_eq!(obstacles(&mut cluster, 1, request("install")), "n3 is not sealed");
    assert_eq!(keys(&cluster, 1), [OLD]);
    take(&mut cluster, &[2], "seal");
    assert_has(
        &obstacles(&mut cluster, 1, Expel { key: OLD.into(), ..request("install") }),
        "a thief may know it",
    );
    assert_has(&obstacles(&mut cluster, 1, request("use")), "no new key");
    take(&mut cluster, &[1], "install");
    assert_eq!(obstacles(&mut cluster, 1, request("use")), "n3 is sealed against n1, and has no new key");
    assert!(send(&mut cluster, 2, Expel { key: OTHER.into(), ..request("install") }).unwrap().is_done);
    assert_has(&obstacles(&mut cluster, 1, request("use")), "n3 has another new key");
    take(&mut cluster, &[2, 2], "install");
    assert_has(&obstacles(&mut cluster, 1, request("finish")), "does not use the new key yet");
    take(&mut cluster, &[1], "use");
    assert_has(
        &obstacles(&mut cluster, 1, request("finish")),
        "n3 is sealed against n1, and has installed the new key",
    );
    assert_has(
        &obstacles(&mut cluster, 2, request("cancel")),
        "n2 is sealed against n1, and uses the new key",
    );
    take(&mut cluster, &[2], "use");
    cluster.pass(seconds(20));
    take(&mut cluster, &[1, 1, 2, 2], "finish");
    assert_eq!([keys(&cluster, 0), keys(&cluster, 1), keys(&cluster, 2)], [[OLD], [NEW], [NEW]]);

    // What n3 remembers of this replacement does not count for the next.
    cluster.pass(seconds(20));
    take(&mut cluster, &[1], "seal");
    assert_has(&obstacles(&mut cluster, 2, request("use")), "not sealed");
    assert_has(&obstacles(&mut cluster, 2, request("finish")), "n2 is sealed for a later replacement");
}

#[test]
fn sealed_host_takes_no_part_in_key_operations_also_after_a_restart() {
    let mut cluster = initialized(&vec![settings(); 4]);
    take(&mut cluster, &[1], "seal");
    kill(&mut cluster, 1);
    let sealed = start(&mut cluster, 2, &settings(), Some(1));
    cluster.pass(seconds(2));
    let early = send(&mut cluster, 2, request("seal")).unwrap();
    assert!(!early.is_done && early.awaits == "the voter n2 to grant leases", "{early:?}");
    cluster.pass(seconds(3));
    assert_has(&change_keys(&mut cluster, 0, &install(OTHER)).unwrap_err(), "nodes reported");
    assert_eq!(
        (keys(&cluster, sealed), keys(&cluster, 2)),
        (vec![OLD.into()], vec![OLD.into(), OTHER.into()])
    );
    assert_has(&change_keys(&mut cluster, sealed, &Request::ListKeys).unwrap_err(), "sealed");
    assert_has(&ask_on::<Token>(&mut cluster, (sealed, CLIENT), &Request::Token).unwrap_err(), "sealed");
    assert_has(&problems(&mut cluster, 2), "sealed against n1");

    take(&mut cluster, &[sealed], "cancel");
    cluster.pass(seconds(15));
    assert!(change_keys(&mut cluster, 0, &install(OTHER)).is_ok());
}

#[test]
fn sealed_host_runs_no_unsigned_command() {
    let mut cluster = cluster(&vec![json!({"keyring_file": "/k", "exec": {"allow": ["uptime"]}}); 3]);
    take(&mut cluster, &[1], "seal");
    for (seq, node) in [(1, "n2"), (2, "n3")] {
        let exec =
            request::Exec { node: node.into(), command: vec!["uptime".into()], ..request::Exec::default() };
        cluster.request(0, CLIENT, seq, &villein_rpc::Request::Exec(exec));
    }
    cluster.pass(seconds(1));
    assert_eq!([cluster.hosts[1].programs.len(), cluster.hosts[2].programs.len()], [0, 1]);
    assert_has(&cluster.log_since(1, 0), "this host is sealed while");
}

#[test]
#[ignore = "slow"]
fn pinned_leader_loses_its_vote_before_the_new_key_arrives() {
    let mut cluster = initialized(&vec![settings(); 4]);
    assert!(change(&mut cluster, 0, "set", &["n1", "n2", "n3"]).unwrap().is_done);
    cluster.pass(seconds(15));
    take(&mut cluster, &[3, 1, 2], "seal");
    let early = send(&mut cluster, 1, request("install")).unwrap();
    assert_eq!((early.is_done, early.needs_recovery), (false, false));
    assert_eq!(early.awaits, "n1 to lose its vote");
    cluster.pass(seconds(20));
    assert_eq!(voters(&mut cluster, 1), "n2 n3 n4");
    // It keeps trying to join, and can still be read.
    for _ in 0..10 {
        cluster.pass(seconds(10));
        assert_eq!(cluster.hosts[1].agent.node().member(b"n1").unwrap().status, Status::Failed);
    }
    take(&mut cluster, &[1, 2, 3], "install");
}

#[test]
fn step_that_cannot_be_stored_has_no_effect() {
    let mut cluster = cluster(&vec![settings(); 2]);
    take(&mut cluster, &[1], "seal");
    cluster.hosts[1].disk_error = Some("no space left on device");
    assert_has(&obstacles(&mut cluster, 1, request("install")), "repeat this step");
    assert_eq!(keys(&cluster, 1), [OLD]);
    cluster.hosts[1].disk_error = None;
    take(&mut cluster, &[1], "install");
    assert_eq!(keys(&cluster, 1), [OLD, NEW]);
}

#[test]
fn ordinary_user_takes_no_step() {
    let mut cluster = cluster(&vec![settings(); 2]);
    cluster.client_of(1, 2, Caller::User(1000));
    let refused = ask_on::<Expelled>(&mut cluster, (1, 2), &Request::Expel(request("seal")));
    assert_has(&refused.unwrap_err(), "permission denied");
}

/// Whether n1 is a target in `/v1/targets`, in the generated file, in the Consul API, and for `villein render`.
fn is_scraped(cluster: &mut Cluster, at: usize) -> [bool; 4] {
    cluster.pass(seconds(3));
    let conn = 1000 + cluster.now.as_nanos() / 1_000_000_000;
    cluster.browse(at, conn, "0.0.0.0:0", b"GET /v1/targets?port=9100 HTTP/1.0\r\n\r\n");
    let lists = [
        cluster.page(at, conn),
        cluster.hosts[at].files["/targets"].to_string(),
        Client::local(cluster, at).get(cluster, "/v1/health/service/web").body,
    ];
    let [http, file, consul] = lists.map(|list| {
        assert_has(&list, "\"n3\"");
        list.contains("\"n1\"")
    });
    let listed: Instances =
        ask_on(cluster, (at, CLIENT), &Request::Instances(InstancesOf::default())).unwrap();
    [http, file, consul, listed.expelled.is_empty()]
}

#[test]
fn expelled_host_is_no_scrape_target_until_it_is_rebuilt() {
    let mut settings = json!({
        "keyring_file": "/k", "services": [{"name": "web", "port": 80}],
        "files": [{"path": "/targets", "format": "prometheus", "port": 9100}],
    });
    let cluster = &mut cluster(&vec![settings.clone(); 3]);
    assert_eq!(is_scraped(cluster, 1), [true; 4]);
    take(cluster, &[1], "seal");
    assert_eq!(is_scraped(cluster, 1), [false; 4]);
    take(cluster, &[1], "cancel");
    assert_eq!(is_scraped(cluster, 1), [true; 4]);

    for step in ["seal", "install", "use", "finish"] {
        take(cluster, &[1, 2], step);
    }
    assert_eq!(is_scraped(cluster, 1), [false; 4]);
    cluster.pass(seconds(30));

    // Neither a later replacement nor a restart forgets it.
    assert!(
        send(cluster, 1, Expel { names: Vec::new(), is_forced: true, ..request("seal") }).unwrap().is_done
    );
    take(cluster, &[1], "cancel");
    kill(cluster, 1);
    let restarted = start(cluster, 2, &settings, Some(1));
    cluster.pass(seconds(30));
    assert_eq!(is_scraped(cluster, restarted), [false; 4]);

    kill(cluster, 0);
    settings["encrypt_key"] = NEW.into();
    let rebuilt = start(cluster, 1, &settings, None);
    cluster.join(rebuilt, 2);
    cluster.pass(seconds(10));
    assert_eq!(is_scraped(cluster, restarted), [true; 4]);

    // From now on, its failure must raise an alert again.
    kill(cluster, rebuilt);
    cluster.pass(seconds(30));
    assert_eq!(is_scraped(cluster, restarted), [true; 4]);
    let (_, stored) = cluster.hosts[restarted].saved.iter().rfind(|(path, _)| path == "/s.join").unwrap();
    assert!(!stored.contains("barred"), "{stored}");
}

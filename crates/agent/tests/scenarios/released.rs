//! The facts that release 0.8.0 passes on as text: in the reports of hosts, in the lists of `status`, and in the history file.
//!
//! These tests use only the bytes of a stream, a reply or a file, so they hold for any code that produces those. Never change
//! their texts: agents and commands of that release parse them.

use crate::lab::cluster::Cluster;
use crate::lab::contains;
use crate::voters::{CLIENT, ask_on, cluster, seconds};
use serde_json::{Value, json};

use villein_agent::io::Input;
use villein_agent::records::history_file;
use villein_model::io::{Conn, ConnEvent};
use villein_rpc::Request;
use villein_rpc::drain::DrainWithReason;
use villein_rpc::request::{StatusOf, Why};
use villein_rpc::response::{Account, Status};

const OPERATOR: u64 = CLIENT + 1;

/// A file of the year 2096, so that no agent here counts any downtime. It has eight changes of `n1`, the newest first.
const HISTORY: [&[u8]; 11] = [
    // The time of the write, and the number of changes. Each has its age in milliseconds, its host and its kind.
    b"villein history 1\n\x80\xa0\xd9\xe6\x1d\x08",
    b"\x01\x02n1\x09",
    b"\x02\x02n1\x0a\x0ashuts down",
    b"\x03\x02n1\x0a\x1fdrained; check disk space fails",
    b"\x04\x02n1\x08\x02\x03web\x01\x00\x05web:b\x00",
    b"\x05\x02n1\x08\x02\x03web\x01\x02\x05web:b\x01\x01",
    b"\x06\x02n1\x02",
    b"\x07\x02n1\x05",
    b"\x08\x02n1\x08\x01\x03web\x01\x03",
    // There is no evidence. The trailer has the milliseconds of observation, and what each change has replaced.
    b"\x00\x64\x08\x01\x01\x0ashuts down\x01\x01\x07drained\x01\x00",
    b"\x02\x02\x03web\x01\x02\x05web:b\x01\x01\x02\x02\x03web\x01\x03\x05web:b\x00\x00\x01\x00\x02\x00",
];

/// Hosts whose streams can be read.
fn plain_cluster<const N: usize>(hosts: [Value; N]) -> Cluster {
    cluster(&hosts.map(|mut keys| {
        keys["encrypt_key"] = Value::Null;
        keys["enable_compression"] = false.into();
        keys
    }))
}

/// The bytes that the first agent receives from the others when a client asks it for the status of this host, or of the cluster.
fn reports(cluster: &mut Cluster, node: &str) -> Vec<u8> {
    cluster.env.stalls_after = Some(0);
    cluster.request(0, CLIENT, 1, &Request::Status(StatusOf { node: node.into(), ..StatusOf::default() }));

    let mut received = Vec::new();
    while let Some(((at, id), bytes)) = cluster.env.stalled.pop_first() {
        cluster.give(at, Input::Conn { conn: Conn::Gossip(id), event: ConnEvent::Data(&bytes) });
        if at == 0 {
            received.extend(bytes);
        }
    }

    cluster.env.stalls_after = None;
    cluster.pass(seconds(1));
    cluster.take(0, CLIENT);
    received
}

#[track_caller]
fn assert_contains(received: &[u8], part: &[u8]) {
    assert!(contains(received, part), "{} is missing in {}", part.escape_ascii(), received.escape_ascii());
}

/// The items of one list, as the first agent gives them to a command.
fn list(cluster: &mut Cluster, node: &str, title: &str) -> Vec<String> {
    let request = Request::Status(StatusOf { node: node.into(), ..StatusOf::default() });
    let status: Status = ask_on(cluster, (0, CLIENT), &request).expect("all may ask");
    let items = status.lists.iter().filter(|list| list.title == title).flat_map(|list| &list.items);
    items.map(|item| format!("{}: {}", item.name, item.text)).collect()
}

/// Replaces each number with `#`, because ages and times depend on the timing of the agents.
fn without_numbers(items: &[String]) -> Vec<String> {
    let mask = |item: &String| {
        let mut letters: Vec<char> =
            item.chars().map(|letter| if letter.is_ascii_digit() { '#' } else { letter }).collect();
        letters.dedup_by(|next, previous| *next == '#' && *previous == '#');
        String::from_iter(letters)
    };
    items.iter().map(mask).collect()
}

#[test]
fn results_of_site_checks_are_sent_and_read_unchanged() {
    let checks = json!([
        {"name": "shop", "check": "http://192.0.2.101/"},
        {"name": "www", "check": "http://192.0.2.100/", "duty": "vip"},
    ]);
    let load_balancer = json!({"duties": [{"name": "vip", "run": "job", "quorum": false}]});
    let mut cluster =
        plain_cluster([json!({}), json!({"site_checks": checks}), load_balancer.clone(), load_balancer]);
    cluster.hosts[1].ports.insert(80, "HTTP/1.1 200 OK");
    cluster.env.refusing = ["192.0.2.101", "127.0.0.4"].map(|host| (host.to_owned(), 80)).into();
    cluster.pass(seconds(70));

    // The details are a list of titles, names and texts. Each begins with its length. 0.9 skips the title of the last two.
    let details = b"\x06\x05Sites\x04shop\x04down\x05Sites\x03www\x02up\x05Sites\x06www:n3\x02up\x05Sites\x06www:n4\x04down\x0cSite changes";
    assert_contains(&reports(&mut cluster, ""), details);
    assert_eq!(list(&mut cluster, "", "Sites"), ["www: answers, also on n3"]);
}

#[test]
fn reasons_of_drains_and_checks_are_sent_and_listed_unchanged() {
    let services = json!([
        {"name": "db", "port": 5432, "check": "replica", "may_fail": true},
        {"name": "web", "id": "blue", "port": 80, "check": "none"},
    ]);
    let mut cluster = plain_cluster([json!({}), json!({"services": services})]);
    cluster.env.failing.insert("replica".to_owned());
    cluster.env.prints.insert(b"replica".to_vec(), b"lags; by 9 s".to_vec());
    cluster.pass(seconds(70));

    // A reason may contain the very words at which a reader splits the sentence.
    cluster.local_client(1, OPERATOR);
    for (name, reason) in [("@blue", "v2; see (reason: none)"), ("", "new disk")] {
        let mut bytes = Vec::new();
        let drain = DrainWithReason { name: name.into(), seconds: 0, reason: reason.into(), has_more: false };
        Request::DrainWithReason(drain).encode(1, &mut bytes);
        cluster.client_sends(1, OPERATOR, &bytes);
        cluster.pass(seconds(10));
    }

    let received = reports(&mut cluster, "n2");
    for detail in [
        &b"\x0dDrain reasons\x00\x08new disk"[..],
        b"\x0dDrain reasons\x08web:blue\x16v2; see (reason: none)",
        b"\x08Services\x02db\x40fails, last run ",
        b": exit status 1: lags; by 9 s",
        b"\x0eService checks\x02db\x12command, every 10s\x0eService checks\x08web:blue\x08no check",
    ] {
        assert_contains(&received, detail);
    }

    // `why SERVICE` takes the reason of a drain from the first list, and the result of a check from the second.
    assert_eq!(
        without_numbers(&list(&mut cluster, "", "Out of service")),
        [
            "n#: drained # s ago (reason: new disk)",
            "n#: service web:blue drained # s ago (reason: v#; see (reason: none))"
        ]
    );
    assert_eq!(
        without_numbers(&list(&mut cluster, "n2", "Services")),
        [
            "db: port #, drained; its check fails, last run #/#/# #:#:#: exit status #: lags; by # s",
            "web:blue: port #, drained"
        ]
    );
}

#[test]
fn history_file_is_read_and_stored_unchanged() {
    let file = HISTORY.concat();
    assert_eq!(history_file::rewrite(&file), Some(file.clone()));

    let mut cluster = Cluster::default();
    let settings = json!({"node_name": "n1", "snapshot_path": "/s", "http_addr": ["127.0.0.1:7380"]});
    let at = cluster.add_configured(1, &settings, None);
    cluster.hosts[at].files.insert("/s.history".to_owned(), file.into());
    cluster.begin(at);
    cluster.client(at, CLIENT);
    cluster.pass(seconds(1));

    let request = Request::Why(Why { node: "web".into() });
    let account: Account = ask_on(&mut cluster, (at, CLIENT), &request).expect("all may ask");
    let changes: Vec<String> =
        account.service_changes.iter().map(|change| format!("{}: {}", change.kind, change.what)).collect();
    assert_eq!(
        changes,
        [
            "starting: reported service web starting",
            "host-failed: failed",
            "host-joined: joined",
            "drained: reported service web drained",
            "unhealthy: reported service web:b unhealthy",
            "healthy: reported service web healthy",
            "gone: reported service web:b removed"
        ]
    );

    // The reasons of a host are stored as the text of its tag.
    assert_eq!(
        list(&mut cluster, "n1", "Changes")[1..4],
        [
            "n1: returned to service",
            "n1: began to shut down",
            "n1: went out of service: drained; check disk space fails"
        ]
    );
}

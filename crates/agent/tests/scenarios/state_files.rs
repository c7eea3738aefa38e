//! A change of one host is appended to the files that describe all hosts, and the next agent reads it there.

use crate::lab::cluster::Cluster;
use crate::voters::{kill, seconds};
use serde_json::json;
use villein_agent::io::Input;
use villein_agent::records::{catalog_file, catch_up};
use villein_core::member::Status;
use villein_core::text::Text;
use villein_model::io::Signal;

const FILES: [&str; 2] = ["/s.catalog", "/s.members"];

/// Adds a host whose instance travels in the catalog. The first host keeps both files for its handler.
fn add_host(cluster: &mut Cluster) -> usize {
    let number = cluster.hosts.len() as u8 + 1;
    let config = json!({
        "node_name": format!("n{number}"), "snapshot_path": "/s", "retry_join": ["127.0.0.1"],
        "services": [{"name": "db", "id": "db-1", "port": 5432, "check": "check-db"}],
        "event_handlers": ["service-change=follow"],
    });
    let at = cluster.add_configured(number, &config, None);
    cluster.begin(at);
    cluster.pass(seconds(10));
    at
}

fn pair() -> Cluster {
    let mut cluster = Cluster::default();
    add_host(&mut cluster);
    add_host(&mut cluster);
    cluster
}

fn contents(cluster: &Cluster) -> [Text; 2] {
    FILES.map(|path| cluster.hosts[0].files[path].clone())
}

/// The hosts that have instances in the catalog's file, and those that are alive in the members' file.
fn stored(cluster: &Cluster) -> [String; 2] {
    let [catalog, members] = contents(cluster);
    let owners = catalog_file::decode(&catalog).into_iter().filter(|(.., list)| !list.instances().is_empty());
    let owners: Vec<String> = owners.map(|(name, ..)| name.to_string()).collect();
    let alive = catch_up::decode(&members).into_iter().filter(|member| member.status == Status::Alive);

    [owners, alive.map(|member| member.name.to_string()).collect()].map(|mut names| {
        names.sort_unstable();
        names.join(" ")
    })
}

#[test]
fn changes_are_appended_and_the_exit_writes_the_same_state_whole() {
    let mut cluster = pair();
    let before = contents(&cluster);

    add_host(&mut cluster);
    kill(&mut cluster, 1);
    cluster.pass(seconds(30));
    let amended = contents(&cluster);
    assert!(amended.iter().zip(&before).all(|(now, before)| now.starts_with(before)));
    assert_eq!(stored(&cluster), ["n1 n2 n3", "n1 n3"]);

    cluster.give(0, Input::Signal(Signal::Terminate));
    cluster.pass(seconds(10));
    assert_eq!(stored(&cluster), ["n1 n2 n3", "n1 n3"]);

    // The last byte belongs to the list that all releases read, and not to an amendment.
    let [catalog, members] = contents(&cluster);
    assert_eq!(catalog_file::decode(&catalog[..catalog.len() - 1]), []);
    assert_eq!(catch_up::decode(&members[..members.len() - 1]), []);
}

#[test]
fn deleted_file_is_written_whole_at_the_next_change() {
    let mut cluster = pair();
    for path in FILES {
        cluster.hosts[0].files.remove(path);
    }

    add_host(&mut cluster);
    assert_eq!(stored(&cluster), ["n1 n2 n3"; 2]);
}

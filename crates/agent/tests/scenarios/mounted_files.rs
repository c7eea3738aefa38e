//! A container has a generated file as a mount of its own. The tests play the driver's search for such mounts.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, problems, seconds};
use serde_json::json;
use villein_agent::io::Input;
use villein_model::io::ChildStatus;
use villein_model::io::mounts::{CopyState, MountGap, MountedCopy};
use villein_rpc::Request;
use villein_rpc::drain::AwaitDrain;
use villein_rpc::request::{Doctor, Drain};
use villein_rpc::response::Finding;

/// A load balancer that is its own only server.
fn load_balancer() -> Cluster {
    let config = json!({
        "node_name": "n1", "snapshot_path": "/s", "services": [{"name": "web", "port": 80, "check": "check-web"}],
        "files": [{"path": "/lb.cfg", "template": "/lb.j2", "reload": "reload-lb", "at_least": 0}],
    });

    let mut cluster = Cluster::default();
    let at = cluster.add_configured(1, &config, None);
    let template = "{% for host in services.web %}{{ host.name }}{% endfor %}";
    cluster.hosts[at].files.insert("/lb.j2".to_owned(), template.into());
    cluster.begin(at);
    cluster.client(at, CLIENT);
    cluster.pass(seconds(5));
    assert_eq!(cluster.hosts[at].file("/lb.cfg"), "n1");
    cluster
}

fn mount(cluster: &mut Cluster, state: CopyState) {
    cluster.hosts[0].mounts.copies =
        vec![MountedCopy { path: "/lb.cfg".into(), holder: "container lb".into(), state }];
}

fn start_drain(cluster: &mut Cluster) {
    cluster.request(0, CLIENT, 1, &Request::Drain(Drain::default()));
    cluster.pass(seconds(1));
    cluster.take(0, CLIENT);
}

fn findings(cluster: &mut Cluster, request: &Request) -> String {
    let found: Vec<Finding> = ask_on(cluster, (0, CLIENT), request).unwrap();
    found.iter().map(|one| format!("{}: {}", one.weight, one.what)).collect::<Vec<_>>().join("\n")
}

fn blockers(cluster: &mut Cluster) -> String {
    findings(
        cluster,
        &Request::AwaitDrain(AwaitDrain { timeout: seconds(3).as_nanos() as u64, ..AwaitDrain::default() }),
    )
}

fn doctor(cluster: &mut Cluster) -> String {
    findings(cluster, &Request::Doctor(Doctor::default()))
}

#[test]
fn outdated_copy_is_critical_and_blocks_drains_until_the_container_restarts() {
    let mut cluster = load_balancer();
    mount(&mut cluster, CopyState::Outdated);
    start_drain(&mut cluster);
    assert_has(&blockers(&mut cluster), "/lb.cfg is outdated in container lb");
    let problems_before = problems(&mut cluster, 0);
    for words in ["bad lb.cfg", "outdated in container lb", "docker restart", "mount its directory"] {
        assert_has(&problems_before, words);
    }

    mount(&mut cluster, CopyState::Attached);
    assert_eq!(blockers(&mut cluster), "");
    cluster.pass(seconds(10));
    assert!(!problems(&mut cluster, 0).contains("container lb"));
    assert!(!doctor(&mut cluster).contains("container lb"));
}

#[test]
fn copy_is_not_checked_while_the_reload_runs() {
    let mut cluster = load_balancer();
    cluster.hosts[0].is_answered = false;
    mount(&mut cluster, CopyState::Outdated);
    start_drain(&mut cluster);
    cluster.pass(seconds(8));

    mount(&mut cluster, CopyState::Attached);
    cluster.hosts[0].is_answered = true;
    let (id, _) =
        *cluster.hosts[0].spawned.iter().rfind(|(_, spawn)| *spawn.command == *b"reload-lb").unwrap();
    cluster.give(0, Input::ChildExited { id, status: ChildStatus::Exited(0), output: b"", output_total: 0 });
    assert_eq!(blockers(&mut cluster), "");
    assert!(!cluster.hosts[0].printed.contains("outdated"), "{}", cluster.hosts[0].printed);
}

#[test]
fn incomplete_search_is_a_note_where_mounts_are_likely() {
    for (gap, is_noted) in [(MountGap::HiddenProcesses, false), (MountGap::TooMany, true)] {
        let mut cluster = load_balancer();
        cluster.hosts[0].mounts.gap = Some(gap);
        cluster.pass(seconds(50));
        assert_eq!(doctor(&mut cluster).contains("may be outdated"), is_noted, "{gap:?} without Docker");
        assert!(!problems(&mut cluster, 0).contains("may be outdated"));
    }
}

//! By default the hosts file loses a member that has left, and keeps one that restarts, reboots or has failed.

use crate::lab::Configure;
use crate::lab::cluster::{Cluster, config_of};
use villein_agent::io::Input;
use villein_config::raw::RawFile;
use villein_config::{File, Settings};
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{ChildStatus, Printed, Service, Signal};
use villein_rpc::request::{ForceLeave, StatusOf};
use villein_rpc::response::{FromReply, Status};
use villein_rpc::{Limits, Objects, Request};

const SECOND: Duration = Duration::from_secs(1);
const CLIENT: u64 = 1;

/// Index of the agent that writes the file, and of the member that goes.
const WRITER: usize = 0;
const WEB: usize = 1;

/// Jobs that systemd lists while it ends an agent.
const STOP: &str = "1 villein.service stop running";
const RESTART: &str = "1 villein.service restart running";
const SHUTDOWN: &str = "1 shutdown.target start waiting";

/// An agent under systemd. One that is not `native` announces nothing, like Serf and the releases before 0.3.
fn config(name: &str, number: u8, native: bool) -> Settings {
    let mut config = config_of(name, number);
    config.node.native = native;
    config.process_env.service = Some(Service { unit: "villein.service".to_owned(), is_of_user: false });
    config
}

fn cluster(writer_is_native: bool, web_is_native: bool) -> Cluster {
    let mut writer = config("lb", 1, writer_is_native);
    writer.add_entries(File {
        files: vec![RawFile {
            path: Some("/etc/hosts".into()),
            format: Some("hosts".into()),
            ..RawFile::default()
        }],
        ..File::default()
    });
    let mut cluster = Cluster::new([writer, config("web", 2, web_is_native)]);
    cluster.join(WEB, WRITER);
    cluster.local_client(WRITER, CLIENT);
    cluster.pass(SECOND * 10);
    assert!(is_listed(&cluster));
    cluster
}

fn end_web(cluster: &mut Cluster, job: &str) {
    cluster.give(WEB, Input::Signal(Signal::Interrupt));
    let (id, _) = cluster.hosts[WEB].programs.pop().expect("systemd is asked");
    let (status, output) = (ChildStatus::Exited(0), Printed { last: job.as_bytes(), ..Printed::default() });
    cluster.give(WEB, Input::ProgramEnded { id, status, output, errors: Printed::default() });
}

fn is_listed(cluster: &Cluster) -> bool {
    cluster.hosts[WRITER].file("/etc/hosts").contains("127.0.0.2 web\n")
}

fn stays_listed(cluster: &mut Cluster, seconds: u32) {
    for second in 0..seconds {
        cluster.pass(SECOND);
        assert!(is_listed(cluster), "after {second} s: {}", cluster.log_since(WRITER, 0));
    }
}

fn status_of_web(cluster: &Cluster) -> &'static str {
    cluster.hosts[WRITER].agent.node().member(b"web").expect("it is known").status.name()
}

/// Whether the agent tells `render` that the member may return.
fn is_returning(cluster: &mut Cluster) -> bool {
    cluster.take(WRITER, CLIENT);
    cluster.request(WRITER, CLIENT, 1, &Request::Status(StatusOf { gone: true, ..StatusOf::default() }));
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(WRITER, CLIENT));
    objects.next_object().expect("it follows the protocol").expect("it is answered");
    let body = objects.next_object().expect("it follows the protocol").expect("a body follows");
    let lists = Status::from_reply(body).expect("it is a status").lists;
    lists.iter().any(|list| list.title == "Returning" && list.items.iter().any(|item| item.name == "web"))
}

fn force_leave(cluster: &mut Cluster) {
    let request = Request::ForceLeave(ForceLeave { node: "web".into(), ..ForceLeave::default() });
    cluster.request(WRITER, CLIENT, 2, &request);
    cluster.pass(SECOND * 3);
}

#[test]
fn a_member_that_leaves_is_removed_at_once() {
    let mut cluster = cluster(true, true);
    end_web(&mut cluster, STOP);
    cluster.pass(SECOND * 3);
    assert_eq!((status_of_web(&cluster), is_listed(&cluster)), ("left", false));
    assert!(!is_returning(&mut cluster));
}

#[test]
fn a_leave_that_may_be_a_restart_counts_after_a_minute() {
    for (writer_is_native, web_is_native) in [(true, false), (false, true), (false, false)] {
        let mut cluster = cluster(writer_is_native, web_is_native);
        end_web(&mut cluster, STOP);
        stays_listed(&mut cluster, 59);
        assert_eq!((status_of_web(&cluster), is_returning(&mut cluster)), ("left", true));
        cluster.pass(SECOND * 5);
        assert_eq!((is_listed(&cluster), is_returning(&mut cluster)), (false, false));
    }
}

#[test]
fn a_restart_does_not_rewrite_the_file() {
    for native in [true, false] {
        let mut cluster = cluster(true, native);
        let writes = |cluster: &Cluster| cluster.log_since(WRITER, 0).matches("/etc/hosts written").count();
        let before = writes(&cluster);
        end_web(&mut cluster, RESTART);
        stays_listed(&mut cluster, 20);
        let next = cluster.start(config("web", 2, native), Snapshot::default());
        cluster.join(next, WRITER);
        stays_listed(&mut cluster, 100);
        assert_eq!((status_of_web(&cluster), writes(&cluster)), ("alive", before));
    }
}

#[test]
fn a_host_that_reboots_keeps_its_name_even_if_it_is_overdue() {
    let mut cluster = cluster(true, true);
    end_web(&mut cluster, SHUTDOWN);
    stays_listed(&mut cluster, 300);
    assert_eq!((status_of_web(&cluster), is_returning(&mut cluster)), ("left", true));
    stays_listed(&mut cluster, 400);
    assert_eq!(status_of_web(&cluster), "failed");
}

#[test]
fn force_leave_removes_a_host_that_is_shut_down() {
    let mut cluster = cluster(true, true);
    end_web(&mut cluster, SHUTDOWN);
    stays_listed(&mut cluster, 30);
    force_leave(&mut cluster);
    assert!(!is_listed(&cluster));
}

#[test]
fn a_failed_member_keeps_its_name_until_force_leave() {
    let mut cluster = cluster(true, true);
    cluster.hosts[WEB].exit = Some(137);
    stays_listed(&mut cluster, 200);
    assert_eq!(status_of_web(&cluster), "failed");
    force_leave(&mut cluster);
    assert!(!is_listed(&cluster));
}

//! Every agent knows the leaders of duties and their moves. The tests play the guards.

use crate::dns::ask;
use crate::lab::cluster::Cluster;
use serde_json::json;
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::{Caller, ChildStatus, ConfigFile, Conn, ConnEvent, Printed, Signal};
use villein_rpc::Request;
use villein_rpc::duties::{DismissMoves, GuardReport, MoveDuty, Moved};
use villein_rpc::framing::{Limits, Objects};
use villein_rpc::request::{Drain, Handshake, Lock, LockState, Resume, StatusOf, Stop, Why};
use villein_rpc::response::{Account, FromReply, Held, LeaseRecord, ResponseHeader, Status};

const SECOND: Duration = Duration::from_secs(1);

/// Connections of each host's guard and operator.
const GUARD: u64 = 1;
const OPERATOR: u64 = 2;

/// Connection of an ordinary user.
const USER: u64 = 3;

/// Sequence number of a guard's request for the lease.
const LOCK: u64 = 7;

/// Starts host `nNUMBER`. The first three vote, the first two have the duty, and later ones have no settings for duties.
fn start(cluster: &mut Cluster, number: u8, predecessor: Option<usize>) -> usize {
    let mut config = json!({
        "node_name": format!("n{number}"), "snapshot_path": "/snapshot", "dns_addr": "127.0.0.1:7353",
        "http_addr": ["127.0.0.1:7380"], "files": [{"path": "/out", "template": "/t.j2"}],
    });
    if number <= 3 {
        config["lease_voters"] = json!(["n1", "n2", "n3"]);
    }
    // An ordinary user may take locks here.
    if number == 3 {
        config["rpc_changes"] = "anybody".into();
    }
    if number <= 2 {
        config["duties"] = json!([{"name": "vip", "run": "job"}]);
    }
    let at = cluster.add_configured(number, &config, predecessor);
    cluster.hosts[at]
        .files
        .insert("/t.j2".to_owned(), "[{{ leaders.vip | map(attribute='name') | join }}]".into());
    cluster.begin(at);
    if at > 0 {
        cluster.join(at, usize::from(number == 1));
    }
    cluster.local_client(at, GUARD);
    cluster.local_client(at, OPERATOR);
    at
}

fn idle() -> Cluster {
    let mut cluster = Cluster::default();
    for number in 1..=4 {
        start(&mut cluster, number, None);
    }
    cluster.pass(SECOND * 10);
    cluster
}

/// `n1` leads, and `n2` is its standby.
fn running() -> Cluster {
    let mut cluster = idle();
    request(&mut cluster, 0, vip());
    request(&mut cluster, 1, vip());
    cluster
}

fn vip() -> Lock {
    Lock { name: "vip".into(), at_most: 1, wait: true, duty: 1, ..Lock::default() }
}

fn request(cluster: &mut Cluster, at: usize, lock: Lock) {
    cluster.request(at, GUARD, LOCK, &Request::Lock(lock));
    cluster.pass(SECOND * 2);
}

fn release(cluster: &mut Cluster, at: usize) {
    cluster.request(at, GUARD, LOCK + 1, &Request::Stop(Stop { stop: LOCK }));
    cluster.pass(SECOND * 2);
}

fn send(cluster: &mut Cluster, at: usize, conn: u64, request: &Request) {
    let mut bytes = Vec::new();
    request.encode(1, &mut bytes);
    cluster.take(at, conn);
    cluster.client_sends(at, conn, &bytes);
}

fn report(cluster: &mut Cluster, at: usize, status: &str) {
    send(
        cluster,
        at,
        GUARD,
        &Request::GuardReport(GuardReport { name: "vip".into(), status: status.into() }),
    );
}

fn fail_check(cluster: &mut Cluster, at: usize) {
    report(cluster, at, r#"{"work": 1, "release_reason": "its check failed"}"#);
    release(cluster, at);
}

fn reply<T: FromReply>(cluster: &mut Cluster, at: usize) -> Result<T, String> {
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(at, OPERATOR));
    let header = objects.next_object().expect("it is valid").expect("there is a reply");
    let error = ResponseHeader::decode(header).expect("it is a header").error;
    let body = objects.next_object().expect("it is valid").ok_or(error.to_string())?;
    Ok(T::from_reply(body).expect("it is the expected body"))
}

fn history(cluster: &mut Cluster, at: usize) -> Vec<String> {
    send(cluster, at, OPERATOR, &Request::Why(Why { node: "vip".into() }));
    let account: Account = reply(cluster, at).expect("it is answered");
    account.traces.iter().map(|trace| trace.what.to_string()).collect()
}

fn status(cluster: &mut Cluster, at: usize) -> Status {
    send(cluster, at, OPERATOR, &Request::Status(StatusOf::default()));
    reply(cluster, at).expect("it is answered")
}

/// The problems of one kind, each as `SEVERITY SUBJECT TEXT`.
fn problems(cluster: &mut Cluster, kind: &str) -> Vec<String> {
    let faults = status(cluster, 3).faults.into_iter().filter(|fault| fault.kind == kind);
    faults.map(|fault| format!("{} {} {}", fault.weight, fault.subject, fault.text)).collect()
}

#[track_caller]
fn assert_leaders(cluster: &mut Cluster, at: usize, numbers: &[u8]) {
    let each = |prefix: &str| numbers.iter().map(|number| format!("{prefix}{number}")).collect::<Vec<_>>();
    assert_eq!(ask(cluster, at, "vip.duty").1, each("127.0.0."));
    assert_eq!(cluster.hosts[at].files["/out"].to_string(), format!("[{}]", each("n").concat()));
}

#[test]
fn move_reaches_every_host_with_its_reason() {
    let mut cluster = running();
    assert_leaders(&mut cluster, 3, &[1]);
    fail_check(&mut cluster, 0);
    let moved = "moved from n1 to n2: its check failed";
    for at in 0..4 {
        assert_leaders(&mut cluster, at, &[2]);
        assert_eq!(history(&mut cluster, at), ["started on n1", moved]);
        assert_eq!(
            cluster.hosts[at].printed.matches(&format!("[WARN] agent: duty vip {moved}\n")).count(),
            1
        );
        let last = status(&mut cluster, at).lists.into_iter().find(|list| list.title == "Last");
        assert_eq!(last.expect("there are changes").items[0].text, moved);
    }
    cluster.request(1, OPERATOR, 1, &Request::Drain(Drain { off: false, seconds: 0 }));
    cluster.pass(SECOND);
    release(&mut cluster, 1);
    assert_leaders(&mut cluster, 3, &[]);
    assert_eq!(history(&mut cluster, 3)[2], "stopped on n2: the host was drained");
}

#[test]
fn status_names_the_new_leader_right_after_a_move() {
    let leader = |cluster: &mut Cluster| {
        let duties = status(cluster, 2).lists.into_iter().find(|list| list.title == "Duties");
        duties.expect("the duty has a leader").items[0].text.clone()
    };
    let mut cluster = running();
    assert_eq!(leader(&mut cluster), "on n1");
    fail_check(&mut cluster, 0);
    assert_eq!(leader(&mut cluster), "on n2");
}

#[test]
fn lock_has_no_leader_and_no_file() {
    let mut cluster = idle();
    request(&mut cluster, 0, Lock { duty: 0, ..vip() });
    cluster.pass(SECOND * 10);
    assert!(cluster.hosts[0].printed.contains("acquired vip"));
    assert_leaders(&mut cluster, 0, &[]);
    assert!(cluster.hosts.iter().all(|host| !host.files.contains_key("/snapshot.leaders")));
}

#[test]
fn duty_with_two_slots_has_two_leaders() {
    let mut cluster = idle();
    for at in [0, 1] {
        request(&mut cluster, at, Lock { at_most: 2, ..vip() });
    }
    assert_leaders(&mut cluster, 3, &[1, 2]);
    assert_eq!(history(&mut cluster, 3), ["started on n1", "started on n2"]);
}

#[test]
fn lost_announcements_are_repaired() {
    let mut cluster = running();
    let deaf = cluster.hosts[3].addr;
    (cluster.hosts[0].unreachable, cluster.hosts[1].unreachable) = ([deaf].into(), [deaf].into());
    cluster.request(0, GUARD, LOCK + 1, &Request::Stop(Stop { stop: LOCK }));
    cluster.pass(SECOND / 5);
    assert_leaders(&mut cluster, 3, &[1]);
    cluster.pass(SECOND * 12);
    assert_leaders(&mut cluster, 3, &[2]);
    assert_eq!(cluster.hosts[3].printed.matches("duty vip moved from n1 to n2").count(), 1);
}

#[test]
fn late_joiner_gets_the_history_without_logging_it() {
    let mut cluster = running();
    fail_check(&mut cluster, 0);
    let late = start(&mut cluster, 5, None);
    cluster.pass(SECOND * 5);
    assert_leaders(&mut cluster, late, &[2]);
    assert_eq!(history(&mut cluster, late).len(), 2);
    assert!(!cluster.hosts[late].printed.contains("duty vip"));
}

#[test]
fn history_survives_a_restart_without_peers() {
    let mut cluster = running();
    fail_check(&mut cluster, 0);
    cluster.give(3, Input::Signal(Signal::Terminate));
    cluster.pass(SECOND);
    cluster.hosts.iter_mut().for_each(|host| host.side = 1);
    let next = start(&mut cluster, 4, Some(3));
    assert_eq!(history(&mut cluster, next), ["started on n1", "moved from n1 to n2: its check failed"]);
}

#[test]
fn partitioned_leader_reports_its_reason_afterwards() {
    let mut cluster = running();
    cluster.hosts[0].side = 1;
    cluster.pass(SECOND * 30);
    assert_leaders(&mut cluster, 3, &[2]);
    assert!(cluster.hosts[3].printed.contains("moved from n1 to n2: the host stopped responding"));
    cluster.hosts[0].side = 0;
    cluster.pass(SECOND * 90);
    assert_leaders(&mut cluster, 0, &[2]);
    assert_eq!(history(&mut cluster, 3)[1], "moved from n1 to n2: it could not reach a quorum of voters");
}

#[test]
fn leader_without_a_successor_is_dropped_when_its_host_or_guard_dies() {
    for is_host in [true, false] {
        let mut cluster = idle();
        request(&mut cluster, 0, vip());
        assert_leaders(&mut cluster, 3, &[1]);
        if is_host {
            cluster.hosts[0].side = 1;
        } else {
            cluster.give(0, Input::Conn { conn: Conn::Rpc(GUARD), event: ConnEvent::Failed("reset") });
        }
        cluster.pass(SECOND * 20);
        assert_leaders(&mut cluster, 3, &[]);
    }
}

#[test]
fn lease_resumed_after_an_agent_crash_is_no_move() {
    let mut cluster = running();
    let (mut objects, mut resume) = (Objects::new(Limits::RESPONSE), None);
    objects.push(&cluster.take(0, GUARD));
    while let Some(object) = objects.next_object().expect("it is valid") {
        if let Ok(villein_rpc::Record::Lease(LeaseRecord::Held(held))) = villein_rpc::Record::decode(object) {
            let Held { number, life, place, ballot, until, voters, .. } = held;
            resume = Some(Resume { number, life, place, ballot, until, voters });
        }
    }
    cluster.hosts[0].exit = Some(137);
    let next = start(&mut cluster, 1, Some(0));
    request(&mut cluster, next, Lock { resume, ..vip() });
    cluster.pass(SECOND * 20);
    for at in [3, next] {
        assert_leaders(&mut cluster, at, &[1]);
        assert_eq!(history(&mut cluster, at), ["started on n1"]);
    }
}

#[test]
fn repeated_restarts_are_counted_and_are_a_problem_for_a_while() {
    let mut cluster = idle();
    request(&mut cluster, 0, vip());
    for _ in 0..3 {
        fail_check(&mut cluster, 0);
        request(&mut cluster, 0, vip());
    }
    assert_eq!(history(&mut cluster, 3)[3], "restarted on n1: its check failed");
    assert_eq!(problems(&mut cluster, "moves"), ["odd vip failed over 3 times within 30 min"]);
    cluster.browse(2, 1, "127.0.0.1:40000", b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let metrics = cluster.page(2, 1);
    for line in ["duty_moves_total{duty=\"vip\",planned=\"false\"} 3\n", "duty_flapping{duty=\"vip\"} 1\n"] {
        assert!(metrics.contains(line), "{metrics}");
    }
    cluster.hosts[3].clock_ahead = 1800;
    assert!(problems(&mut cluster, "moves").is_empty());
}

#[test]
fn removed_duty_leaves_no_metrics_and_no_marker() {
    const MARKER: &str = "/snapshot.duties/vip-4b076c22";
    let mut cluster = running();
    release(&mut cluster, 1);
    release(&mut cluster, 0);
    for at in 0..2 {
        cluster.hosts[at].files.insert(MARKER.to_owned(), "stopped".into());
        let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: "{}".into() }];
        cluster.give(at, Input::ConfigRead(Ok(files.into())));
        cluster.pass(SECOND);
        assert!(cluster.hosts[at].files.contains_key(MARKER), "its guard still runs");

        cluster.give(at, Input::Conn { conn: Conn::Rpc(GUARD), event: ConnEvent::End });
        let (id, _) = cluster.hosts[at].programs.pop().expect("the guard runs");
        let (status, output) = (ChildStatus::Exited(0), Printed::default());
        cluster.give(at, Input::ProgramEnded { id, status, output, errors: output });
        cluster.pass(SECOND * 10);
        assert!(!cluster.hosts[at].files.contains_key(MARKER));
    }

    cluster.browse(2, 1, "127.0.0.1:40000", b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let metrics = cluster.page(2, 1);
    assert!(metrics.contains("villein_members") && !metrics.contains("vip"), "{metrics}");
}

#[test]
fn dismissed_failovers_count_on_no_host_and_later_ones_do() {
    let mut cluster = idle();
    request(&mut cluster, 0, vip());
    for _ in 0..2 {
        for _ in 0..3 {
            assert!(problems(&mut cluster, "moves").is_empty());
            fail_check(&mut cluster, 0);
            request(&mut cluster, 0, vip());
        }
        assert_eq!(problems(&mut cluster, "moves").len(), 1);
        send(&mut cluster, 2, OPERATOR, &Request::DismissMoves(DismissMoves { name: "vip".into() }));
        cluster.pass(SECOND);
    }
    assert!(problems(&mut cluster, "moves").is_empty());
    assert_eq!(history(&mut cluster, 3).len(), 7);
}

#[test]
fn conflict_and_unhealthy_leader_are_visible_from_other_hosts() {
    let mut cluster = running();
    report(&mut cluster, 0, r#"{"degraded": "it fails", "conflicts": [["10.0.0.9", [2, 0, 0, 0, 0, 10]]]}"#);
    report(&mut cluster, 1, r#"{"degraded": "it fails"}"#);
    let conflict = "bad vip on n1: another host (02:00:00:00:00:0a) also answers for 10.0.0.9";
    assert_eq!(problems(&mut cluster, "conflict"), [conflict]);
    assert_eq!(problems(&mut cluster, "duty"), ["odd vip on n1: runs on an unhealthy leader: it fails"]);
}

#[test]
fn impossible_move_is_refused_with_the_reason() {
    let mut cluster = idle();
    request(&mut cluster, 0, vip());
    cluster.request(1, OPERATOR, 1, &Request::Drain(Drain { off: false, seconds: 0 }));
    let old =
        cluster.start(crate::lab::cluster::config_of("old", 9), villein_core::snapshot::Snapshot::default());
    cluster.join(old, 2);
    for (name, to, why) in [
        ("vpi", "", "no duty is named 'vpi'"),
        ("vip", "", "vip has no standby"),
        ("vip", "n1", "vip is already on n1"),
        ("vip", "n2", "n2 is not a standby for vip: the host is out of service"),
        ("vip", "n3", "n3 is not a standby for vip: the duty is not in its configuration"),
        ("vip", "n9", "no member is named 'n9'"),
        ("vip", "old", "old runs Serf or an unsupported release"),
    ] {
        send(&mut cluster, 2, OPERATOR, &Request::MoveDuty(MoveDuty { name: name.into(), to: to.into() }));
        let refusal = reply::<Moved>(&mut cluster, 2).expect_err(why);
        assert!(refusal.starts_with(why), "{refusal}");
    }
}

#[test]
fn move_waits_until_the_target_leads_or_times_out() {
    let mut cluster = running();
    report(&mut cluster, 1, r#"{"work": 1}"#);
    let request = Request::MoveDuty(MoveDuty { name: "vip".into(), to: "".into() });
    send(&mut cluster, 2, OPERATOR, &request);
    cluster.pass(SECOND * 71);
    assert!(
        reply::<Moved>(&mut cluster, 2).is_err_and(|why| why.starts_with("n2 did not take over vip in time"))
    );
    send(&mut cluster, 2, OPERATOR, &request);
    release(&mut cluster, 0);
    assert_eq!(reply(&mut cluster, 2), Ok(Moved { from: "n1".into(), to: "n2".into() }));
}

/// Whether a host's guard has been told to give way since the last call.
fn is_preempted(cluster: &mut Cluster, at: usize) -> bool {
    String::from_utf8_lossy(&cluster.take(at, GUARD)).contains("preempted")
}

/// The request of a guard that is the target of a move.
fn claim(lock: Lock) -> Request {
    Request::Lock(Lock { priority: i32::MAX, take_back: true, ..lock })
}

#[test]
fn move_reaches_the_leader_at_once_and_the_target_only_after_the_release() {
    let instant = Duration::from_millis(1);
    let is_granted =
        |cluster: &mut Cluster| String::from_utf8_lossy(&cluster.take(1, GUARD)).contains("Until");
    let mut cluster = idle();
    request(&mut cluster, 0, vip());

    cluster.request(1, GUARD, LOCK, &claim(vip()));
    cluster.pass(instant);
    assert!(is_preempted(&mut cluster, 0));

    cluster.pass(SECOND * 20);
    assert!(!is_granted(&mut cluster), "the leader is still stopping");
    cluster.request(0, GUARD, LOCK + 1, &Request::Stop(Stop { stop: LOCK }));
    cluster.pass(instant);
    assert!(is_granted(&mut cluster));
}

#[test]
fn move_among_several_leaders_notifies_only_the_oldest() {
    let pair = || Lock { at_most: 2, ..vip() };
    let mut cluster = idle();
    request(&mut cluster, 1, pair());
    request(&mut cluster, 0, pair());

    cluster.request(2, GUARD, LOCK, &claim(pair()));
    cluster.pass(Duration::from_millis(1));
    assert_eq!([0, 1].map(|at| is_preempted(&mut cluster, at)), [false, true]);
}

/// Connects an ordinary user to `n3`, which does not offer the duty.
fn connect_user(cluster: &mut Cluster) {
    cluster.hosts[2].accounts.insert(1003, ("alice", false));
    let event = ConnEvent::Client { from: ([127, 0, 0, 1], 40_000).into(), caller: Caller::User(1003) };
    cluster.give(2, Input::Conn { conn: Conn::Rpc(USER), event });
    cluster.request(2, USER, 0, &Request::Handshake(Handshake { version: 1 }));
}

/// All that the user is sent after a request.
fn as_user(cluster: &mut Cluster, request: &Request) -> String {
    send(cluster, 2, USER, request);
    cluster.pass(SECOND * 2);
    String::from_utf8_lossy(&cluster.take(2, USER)).into_owned()
}

fn lock(name: &str) -> Lock {
    Lock { name: name.into(), duty: 0, priority: 1000, take_back: true, ..vip() }
}

#[test]
fn ordinary_user_cannot_act_as_the_guard_of_a_duty() {
    let mut cluster = running();
    connect_user(&mut cluster);
    for request in [
        Request::Lock(lock("vip")),
        Request::Lock(Lock { duty: 1, ..lock("other") }),
        Request::LockState(LockState { name: "vip".into(), ..LockState::default() }),
        Request::LockState(LockState { name: "other".into(), duty: 1, ..LockState::default() }),
        Request::GuardReport(GuardReport { name: "vip".into(), status: "{}".into() }),
    ] {
        let answer = as_user(&mut cluster, &request);
        assert!(answer.contains("permission denied: this lease belongs to a duty"), "{request:?}: {answer}");
    }
    assert!(!String::from_utf8_lossy(&cluster.take(0, GUARD)).contains("preempted"));
    assert!(as_user(&mut cluster, &Request::Lock(lock("backup"))).contains("held"));
}

#[test]
fn name_of_a_duty_stays_reserved_without_a_leader() {
    let mut cluster = idle();
    request(&mut cluster, 0, vip());
    release(&mut cluster, 0);
    connect_user(&mut cluster);
    assert!(as_user(&mut cluster, &Request::Lock(lock("vip"))).contains("permission denied"));
}

#[test]
fn ordinary_users_earlier_lock_is_revoked_once_the_duty_is_known() {
    let mut cluster = idle();
    connect_user(&mut cluster);
    assert!(as_user(&mut cluster, &Request::Lock(Lock { at_most: 2, ..lock("vip") })).contains("held"));
    request(&mut cluster, 0, Lock { at_most: 2, ..vip() });
    cluster.pass(SECOND * 10);
    assert!(String::from_utf8_lossy(&cluster.take(2, USER)).contains("vip is now the name of a duty"));
    request(&mut cluster, 1, Lock { at_most: 2, ..vip() });
    assert_leaders(&mut cluster, 3, &[1, 2]);
}

#[test]
fn status_reports_a_holder_that_does_not_offer_the_duty() {
    let blocked = |cluster: &mut Cluster| -> Vec<String> {
        let faults = status(cluster, 1).faults.into_iter();
        let faults = faults.filter(|fault| fault.text.to_string().contains("blocked by a lock"));
        faults.map(|fault| format!("{} {}", fault.weight, fault.subject)).collect()
    };
    let mut cluster = idle();
    request(&mut cluster, 2, lock("vip"));
    request(&mut cluster, 0, vip());
    assert_eq!(blocked(&mut cluster), ["bad vip"]);
    release(&mut cluster, 2);
    cluster.pass(SECOND * 10);
    assert_eq!(blocked(&mut cluster), [""; 0]);
}

//! Commands on other hosts: who may ask for what, and what each side hears.

use crate::lab::cluster::{Cluster, config_of};
use villein_agent::io::Input;
use villein_config::values::exec;
use villein_config::{File, Settings};
use villein_core::crypto::{Key, Keyring};
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{Caller, ChildId, ChildStatus, Conn, ConnEvent, Kill, Printed, Signal};
use villein_rpc::framing::{Limits, Objects};
use villein_rpc::request::{Auth, Exec, Stop};
use villein_rpc::response::{ExecEnd, ExecRecord, FromReply, KeyReport, ResponseHeader};
use villein_rpc::{Record, Request, Text};

/// The client that asks, and its request.
const CLIENT: u64 = 1;
const SEQ: u64 = 7;

fn node(name: &str, number: u8, has_key: bool, allow: &[&str]) -> Settings {
    let mut config = config_of(name, number);
    config.node.native = true;
    let key = || Key::from_bytes(&[7; 32]).expect("keys have 32 bytes");
    config.node.keyring = has_key.then(|| Keyring::new(key(), []).expect("there is room for a key"));
    let allow = allow.iter().map(|entry| Text::from(*entry)).collect();
    config.dynamic.exec = exec(&File { exec_allow: allow, ..File::default() }).expect("the list is right");
    config
}

/// Two agents, `a` and `b`. The client of `a` is local.
fn pair(has_key: bool, allow: &[&str]) -> Cluster {
    let mut cluster = Cluster::new([node("a", 1, has_key, &[]), node("b", 2, has_key, allow)]);
    cluster.join(0, 1);
    cluster.local_client(0, CLIENT);
    cluster
}

fn ask(cluster: &mut Cluster, node: &str, command: &[&str], input: &[u8]) {
    let command = command.iter().map(|word| Text::from(*word)).collect();
    let asked = Exec { node: node.into(), command, input: Some(input.to_vec()), user: "alice".into() };
    cluster.request(0, CLIENT, SEQ, &Request::Exec(asked));
}

/// The error of the client's request, and the records that followed. Each record follows a header.
fn heard(cluster: &mut Cluster) -> (String, Vec<ExecRecord>) {
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(0, CLIENT));
    let (mut refused, mut records) = (String::new(), Vec::new());
    while let Some(object) = objects.next_object().expect("the agent follows the protocol") {
        if let Ok(Record::Exec(record)) = Record::decode(object) {
            records.push(record);
        } else {
            let header = ResponseHeader::decode(object).expect("it is a header");
            refused.push_str(&header.error.to_string());
        }
    }
    (refused, records)
}

fn end(cluster: &mut Cluster) -> ExecEnd {
    match heard(cluster).1.pop() {
        Some(ExecRecord::Ended(end)) => end,
        other => panic!("not the end: {other:?}"),
    }
}

fn program_ends(cluster: &mut Cluster, id: ChildId, status: ChildStatus, output: &[u8]) {
    let output = Printed { first: b"", last: output, total: output.len() as u64 };
    cluster.give(1, Input::ProgramEnded { id, status, output, errors: Printed::default() });
}

#[test]
fn a_command_runs_and_its_output_comes_back() {
    let mut cluster = pair(true, &["wc *"]);
    ask(&mut cluster, "b", &["wc", "-c"], b"input");
    let (id, program) = cluster.hosts[1].programs.pop().expect("it runs");
    assert_eq!(
        (program.words, program.user, &program.stdin[..]),
        (vec![b"wc".to_vec(), b"-c".to_vec()], None, &b"input"[..])
    );
    let long = vec![b'x'; 200_000];
    program_ends(&mut cluster, id, ChildStatus::Exited(3), &long);
    let (refused, records) = heard(&mut cluster);
    assert_eq!((refused, records.last()), (String::new(), Some(&ExecRecord::Ended(ExecEnd::Exited(3)))));
    let parts = records.iter().filter_map(|record| match record {
        ExecRecord::Output { is_error: false, skipped: 0, bytes } => Some(&bytes[..]),
        _ => None,
    });
    let parts: Vec<&[u8]> = parts.collect();
    assert!(parts.len() > 1 && parts.concat() == long, "{} parts", parts.len());
    let log = cluster.log_since(1, 0);
    assert!(log.contains("Running for alice on a (127.0.0.1): wc -c"), "{log}");
    assert!(log.contains("with exit status 3: wc -c"), "{log}");
}

#[test]
fn a_command_that_is_not_allowed_is_not_run() {
    for (has_key, allow, node, command, expected) in [
        (true, &[][..], "b", &["id"][..], "remote execution is disabled on this host"),
        (true, &["uptime"], "b", &["id"], "does not permit id"),
        (false, &["id"], "b", &["id"], "was not encrypted"),
        (true, &["id"], "nobody", &["id"], "no such member"),
        (true, &["id"], "b", &[], "does not permit"),
    ] {
        let mut cluster = pair(has_key, allow);
        ask(&mut cluster, node, command, b"");
        assert!(cluster.hosts[1].programs.is_empty(), "{expected}");
        assert!(
            matches!(end(&mut cluster), ExecEnd::Refused(why) if why.to_string().contains(expected)),
            "{expected}"
        );
    }
}

/// Every user of a host can connect to its loopback addresses.
#[test]
fn a_client_needs_a_user_with_rights_or_the_token() {
    let mut cluster = pair(true, &["id"]);
    for (caller, expected) in [
        (Caller::User(1000), "run the command with sudo"),
        (Caller::Unknown, "its token"),
        (Caller::Owner, ""),
    ] {
        cluster.give(0, Input::Conn { conn: Conn::Rpc(CLIENT), event: ConnEvent::Failed("gone") });
        cluster.client_of(0, CLIENT, caller);
        ask(&mut cluster, "b", &["id"], b"");
        let (refused, _) = heard(&mut cluster);
        assert!(refused.contains(expected) && refused.is_empty() == expected.is_empty(), "{refused}");
    }

    let with_token = node("a", 1, true, &[]).with(|dynamic| dynamic.rpc_auth = "sekret".into());
    let mut cluster = Cluster::new([with_token, node("b", 2, true, &["id"])]);
    cluster.client(0, CLIENT);
    cluster.request(0, CLIENT, 1, &Request::Auth(Auth { auth_key: "sekret".into() }));
    cluster.take(0, CLIENT);
    ask(&mut cluster, "a", &["id"], b"");
    assert!(
        matches!(end(&mut cluster), ExecEnd::Refused(_)),
        "the own agent takes the request, and has no list"
    );
}

#[test]
fn a_stopped_command_is_terminated_and_then_killed() {
    let mut cluster = pair(true, &["sleep *"]);
    ask(&mut cluster, "b", &["sleep", "100"], b"");
    let (id, _) = cluster.hosts[1].programs.pop().expect("it runs");
    cluster.request(0, CLIENT, 8, &Request::Stop(Stop { stop: SEQ }));
    cluster.take(0, CLIENT);
    cluster.pass(Duration::from_secs(1));
    assert_eq!(cluster.hosts[1].killed, [(id, Kill::Politely)]);
    cluster.pass(Duration::from_secs(5));
    assert_eq!(cluster.hosts[1].killed.last(), Some(&(id, Kill::AtOnce)));
    program_ends(&mut cluster, id, ChildStatus::Signaled(9), b"");
    assert_eq!(end(&mut cluster), ExecEnd::Signaled(9));
}

#[test]
fn a_command_outlives_the_client_that_asked() {
    let mut cluster = pair(true, &["sleep *"]);
    ask(&mut cluster, "b", &["sleep", "100"], b"");
    let (id, _) = cluster.hosts[1].programs.pop().expect("it runs");
    cluster.give(0, Input::Conn { conn: Conn::Rpc(CLIENT), event: ConnEvent::Failed("gone") });
    cluster.pass(Duration::from_mins(1));
    assert_eq!(cluster.hosts[1].killed, []);
    program_ends(&mut cluster, id, ChildStatus::Exited(0), b"done");
    assert!(cluster.log_since(1, 0).contains("with success: sleep 100"));
}

#[test]
fn a_host_that_is_gone_is_reported() {
    let mut cluster = pair(true, &["sleep *"]);
    ask(&mut cluster, "b", &["sleep", "100"], b"");
    cluster.take(0, CLIENT);
    cluster.hosts[1].side = 1;
    cluster.hosts[1].exit = Some(0);
    cluster.pass(Duration::from_secs(21));
    let answer = end(&mut cluster);
    assert!(
        matches!(&answer, ExecEnd::Lost(why) if why.to_string().contains("stopped responding")),
        "{answer:?}"
    );
    cluster.pass(Duration::from_mins(1));
    ask(&mut cluster, "b", &["sleep", "100"], b"");
    assert_eq!(end(&mut cluster), ExecEnd::Lost("failed".into()));
}

#[test]
fn agents_without_exec_get_no_request() {
    let mut serf = node("b", 2, true, &[]);
    serf.node.native = false;
    let mut cluster = Cluster::new([node("a", 1, true, &[]), serf]);
    cluster.join(0, 1);
    cluster.local_client(0, CLIENT);
    let dialed = cluster.env.dialed.clone();
    ask(&mut cluster, "b", &["id"], b"");
    assert!(
        matches!(end(&mut cluster), ExecEnd::Refused(why) if why.to_string().contains("does not support 'exec'"))
    );
    assert_eq!(cluster.env.dialed, dialed);
}

/// Clients read a report with every answer about keys, also with a refusal.
#[test]
fn a_refusal_to_show_keys_has_a_report() {
    let mut cluster = Cluster::new([node("a", 1, true, &[])]);
    for (client, caller, is_shown) in [(CLIENT, Caller::User(1000), false), (CLIENT + 1, Caller::Owner, true)]
    {
        cluster.client_of(0, client, caller);
        cluster.request(0, client, SEQ, &Request::ListKeys);
        cluster.pass(Duration::from_secs(20));
        let mut objects = Objects::new(Limits::RESPONSE);
        objects.push(&cluster.take(0, client));
        let header = objects.next_object().expect("it follows the protocol").expect("it is answered");
        let header = ResponseHeader::decode(header).expect("it is a header");
        assert_eq!(header.error == Text::default(), is_shown, "{header:?}");
        let report = objects.next_object().expect("it follows the protocol").expect("a report follows");
        let report = KeyReport::from_reply(report).expect("it is one");
        assert_eq!(report.keys.unwrap_or_default().len(), usize::from(is_shown));
    }
}

#[test]
fn a_command_that_is_stopped_while_its_host_is_frozen_never_begins() {
    // The host freezes before it takes the call, while its answer is under way, or before it reads the request.
    for (pieces, is_stopped) in [(0, true), (1, true), (2, true), (0, false), (2, false)] {
        let mut cluster = pair(true, &["reboot"]);
        cluster.env.stalls_after = Some(pieces);
        ask(&mut cluster, "b", &["reboot"], b"");
        if is_stopped {
            cluster.request(0, CLIENT, 8, &Request::Stop(Stop { stop: SEQ }));
        }
        cluster.env.stalls_after = None;
        for ((at, id), bytes) in std::mem::take(&mut cluster.env.stalled) {
            cluster.give(at, Input::Conn { conn: Conn::Gossip(id), event: ConnEvent::Data(&bytes) });
        }
        cluster.pass(Duration::from_secs(1));
        assert_eq!(cluster.hosts[1].programs.is_empty(), is_stopped, "{pieces}");
        assert_eq!(heard(&mut cluster).1.len(), usize::from(is_stopped), "the client hears one end");
    }
}

#[test]
fn a_command_waits_for_the_end_of_a_restart() {
    for is_back in [true, false] {
        let mut cluster = pair(true, &["uptime"]);
        cluster.give(1, Input::Signal(Signal::Terminate));
        assert_eq!(cluster.hosts[1].exit, Some(1));
        ask(&mut cluster, "b", &["uptime"], b"");
        cluster.pass(Duration::from_secs(1));
        assert_eq!(heard(&mut cluster), (String::new(), Vec::new()));
        if is_back {
            let next = cluster.start(node("b", 2, true, &["uptime"]), Snapshot::default());
            cluster.join(next, 0);
            assert_eq!(cluster.hosts[next].programs.len(), 1);
        } else {
            cluster.pass(Duration::from_secs(40));
            assert_eq!(end(&mut cluster), ExecEnd::Lost("failed".into()));
        }
    }
}

//! Signed `exec` among whole agents. `n1` has the client, which may be the operator or a thief, and `n2` is the target.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, cluster, kill, seconds, start};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::{Signer as _, SigningKey};
use serde_json::{Value, json};
use villein_agent::client::exec::{Nonce, Proof, Selector, Statement, hash};
use villein_agent::io::Input;
use villein_model::io::{ChildStatus, ConfigFile, Printed, Signal};
use villein_model::ssh::{PublicKey, Signature};
use villein_rpc::framing::{Limits, Objects};
use villein_rpc::instances::Register;
use villein_rpc::request::{Drain, Exec, ExecProof, Stop};
use villein_rpc::response::{ExecEnd, ExecRecord};
use villein_rpc::{Record, Request, Text};

const OPERATOR: u8 = 1;
const OTHER: u8 = 2;
const SEQ: u64 = 7;

fn public(key: u8) -> PublicKey {
    PublicKey(SigningKey::from_bytes(&[key; 32]).verifying_key().to_bytes())
}

fn settings(keys: &[u8]) -> Value {
    let line = |key: &u8| format!("ssh-ed25519 {} key{key}", STANDARD.encode(public(*key).encode()));
    let lines: Vec<String> = keys.iter().map(line).collect();
    json!({"tags": {"role": "db"}, "exec": {"allow": ["cat *"], "authorized_keys": lines}})
}

fn pair() -> Cluster {
    cluster(&[json!({}), settings(&[OPERATOR])])
}

fn reload(cluster: &mut Cluster, settings: &Value) {
    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: settings.to_string().into() }];
    cluster.give(1, Input::Signal(Signal::Hangup));
    cluster.give(1, Input::ConfigRead(Ok(files.into())));
}

fn request() -> Exec {
    Exec {
        node: "n2".into(),
        command: vec!["cat".into(), "-n".into()],
        input: Some(b"in".into()),
        user: "alice".into(),
    }
}

fn sign(key: u8, exec: &Exec, nonce: &Nonce, selector: Selector) -> Proof {
    let command: &[&[u8]] = &exec.command.iter().map(Text::as_bytes).collect::<Vec<_>>();
    let input_hash = &hash(exec.input.as_deref().unwrap_or_default());
    let statement =
        Statement { node: &exec.node, nonce, user: &exec.user, command, input_hash, selector: &selector };
    let bytes =
        SigningKey::from_bytes(&[key; 32]).sign(&Signature::signed_data(&statement.message())).to_bytes();
    Proof { selector, signature: Signature { key: public(key), bytes } }
}

fn genuine(nonce: &Nonce) -> Vec<u8> {
    sign(OPERATOR, &request(), nonce, Selector::default()).encode()
}

fn send(cluster: &mut Cluster, at: usize, seq: u64, request: &Request) {
    let mut bytes = Vec::new();
    request.encode(seq, &mut bytes);
    cluster.client_sends(at, CLIENT, &bytes);
}

fn records(cluster: &mut Cluster) -> Vec<Record> {
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(0, CLIENT));
    let mut records = Vec::new();
    while let Some(object) = objects.next_object().expect("the agent follows the protocol") {
        records.extend(Record::decode(object));
    }
    records
}

#[track_caller]
fn challenge(cluster: &mut Cluster, exec: Exec) -> Nonce {
    send(cluster, 0, SEQ, &Request::ExecSigned(exec));
    let [Record::Log(nonce)] = &records(cluster)[..] else { panic!("the target sends a nonce") };
    assert!(cluster.hosts[1].programs.is_empty());
    STANDARD.decode(nonce.as_bytes()).expect("it is base64").try_into().expect("it has 32 bytes")
}

fn prove(cluster: &mut Cluster, proof: Vec<u8>) {
    send(cluster, 0, SEQ + 1, &Request::ExecProof(ExecProof { exec: SEQ, proof }));
}

#[track_caller]
fn assert_runs(cluster: &mut Cluster) {
    let (id, program) =
        cluster.hosts[1].programs.pop().unwrap_or_else(|| panic!("{}", cluster.log_since(1, 0)));
    assert_eq!((program.words.join(&b' '), &program.stdin[..]), (b"cat -n".to_vec(), &b"in"[..]));
    let (output, errors) = (Printed::default(), Printed::default());
    cluster.give(1, Input::ProgramEnded { id, status: ChildStatus::Exited(0), output, errors });
    assert_eq!(records(cluster), [Record::Exec(ExecRecord::Ended(ExecEnd::Exited(0)))]);
}

/// Asserts that nothing runs, and that the client and the target's log both have this reason.
#[track_caller]
fn assert_refused(cluster: &mut Cluster, reason: &str) {
    let records = records(cluster);
    let [Record::Exec(ExecRecord::Ended(ExecEnd::Refused(why)))] = &records[..] else {
        panic!("{reason}: {records:?}")
    };
    assert!(why.to_string().contains(reason) && cluster.hosts[1].programs.is_empty(), "{reason}: {why}");
    let log = cluster.log_since(1, 0);
    let line = log.lines().rfind(|line| line.starts_with("[WARN] agent: Refused to run "));
    assert!(line.is_some_and(|line| line.contains(&format!("on n1 (127.0.0.1): {why}; command: "))), "{log}");
}

#[test]
fn signed_request_runs_and_logs_its_key() {
    let cluster = &mut cluster(&[json!({}), settings(&[OTHER, OPERATOR])]);
    let nonce = challenge(cluster, request());
    cluster.pass(seconds(29));
    prove(cluster, genuine(&nonce));
    assert_runs(cluster);
    let (log, key) = (cluster.log_since(1, 0), public(OPERATOR).fingerprint());
    assert!(
        log.contains(&format!("Running for alice on n1 (127.0.0.1, signed with {key} key1): cat -n")),
        "{log}"
    );
}

#[test]
fn host_without_keys_asks_for_no_signature() {
    let cluster = &mut cluster(&[json!({}), settings(&[])]);
    send(cluster, 0, SEQ, &Request::ExecSigned(request()));
    assert_runs(cluster);
}

#[test]
fn unsigned_request_is_refused_and_logged() {
    let cluster = &mut pair();
    send(cluster, 0, SEQ, &Request::Exec(request()));
    assert_refused(cluster, "runs only signed requests: use 'villein exec -signing-key=PATH'");
    challenge(cluster, request());
    prove(cluster, b"no signature".into());
    assert_refused(cluster, "malformed");
    let nonce = challenge(cluster, request());
    prove(cluster, sign(OTHER, &request(), &nonce, Selector::default()).encode());
    assert_refused(cluster, &format!("{} is not in this host's", public(OTHER).fingerprint()));
}

#[test]
fn replayed_request_is_refused_and_logged() {
    let cluster = &mut pair();
    let proof = genuine(&challenge(cluster, request()));
    prove(cluster, proof.clone());
    assert_runs(cluster);
    challenge(cluster, request());
    prove(cluster, proof);
    assert_refused(cluster, "altered, replayed");
}

#[test]
fn altered_request_is_refused_and_logged() {
    let signed = [
        Exec { node: "n3".into(), ..request() },
        Exec { command: vec!["cat".into()], ..request() },
        Exec { command: vec!["cat -n".into()], ..request() },
        Exec { input: None, ..request() },
        Exec { user: "bob".into(), ..request() },
    ];
    for exec in signed {
        let cluster = &mut pair();
        let nonce = challenge(cluster, request());
        prove(cluster, sign(OPERATOR, &exec, &nonce, Selector::default()).encode());
        assert_refused(cluster, "altered, replayed");
    }
    let cluster = &mut pair();
    let narrow = Selector { name: "web.*".into(), ..Selector::default() };
    let proof = sign(OPERATOR, &request(), &challenge(cluster, request()), narrow);
    prove(cluster, Proof { selector: Selector::default(), ..proof }.encode());
    assert_refused(cluster, "altered, replayed");
}

#[test]
fn signature_does_not_widen_the_allowlist() {
    let (cluster, exec) = (&mut pair(), Exec { command: vec!["reboot".into()], ..request() });
    let nonce = challenge(cluster, exec.clone());
    prove(cluster, sign(OPERATOR, &exec, &nonce, Selector::default()).encode());
    assert_refused(cluster, "does not permit reboot");
}

/// A thief has forged what the operator's member list says of the target.
#[test]
fn target_checks_the_selector_against_its_own_state() {
    let any = Selector::default;
    let tag = |key: &str, value: &str| Selector { tags: [(key.into(), value.into())].into(), ..any() };
    let services = |names: &[&str]| names.iter().map(|name| (*name).into()).collect();
    for (selector, is_drained, refusal) in [
        (
            Selector { nodes: vec!["n1".into(), "n2".into()], name: "n.".into(), ..tag("role", "web|db") },
            false,
            "",
        ),
        (Selector { services: services(&["web", "SQL"]), ..tag("port", "5432") }, false, ""),
        (Selector { all: true, ..any() }, true, ""),
        (Selector { nodes: vec!["n1".into()], ..any() }, false, "not named by -node"),
        (Selector { name: "n".into(), ..any() }, false, "does not match -name or -tag"),
        (tag("role", "web"), false, "does not match -name or -tag"),
        (tag("role", "("), false, "does not match -name or -tag"),
        (Selector { services: services(&["web"]), ..any() }, false, "no service"),
        (any(), true, "it is drained"),
    ] {
        let cluster = &mut pair();
        let instance =
            Register { name: "sql".into(), port: 5432, check: "none".into(), ..Register::default() };
        send(cluster, 1, 2, &Request::Register(instance));
        cluster.pass(seconds(1));
        if is_drained {
            send(cluster, 1, 3, &Request::Drain(Drain::default()));
            cluster.pass(seconds(1));
        }
        let nonce = challenge(cluster, request());
        prove(cluster, sign(OPERATOR, &request(), &nonce, selector).encode());
        if refusal.is_empty() { assert_runs(cluster) } else { assert_refused(cluster, refusal) }
    }
}

#[test]
fn signature_after_expiry_or_stop_starts_nothing() {
    for reason in ["did not arrive in time", "cancelled before it started"] {
        let cluster = &mut pair();
        let nonce = challenge(cluster, request());
        if reason.contains("time") {
            cluster.pass(seconds(31));
        } else {
            send(cluster, 0, SEQ + 2, &Request::Stop(Stop { stop: SEQ }));
        }
        prove(cluster, genuine(&nonce));
        assert_refused(cluster, reason);
    }
}

#[test]
fn reload_revokes_a_key_even_for_an_open_nonce() {
    let cluster = &mut pair();
    let nonce = challenge(cluster, request());
    reload(cluster, &settings(&[OTHER]));
    prove(cluster, genuine(&nonce));
    assert_refused(cluster, "is not in this host's");
    // An invalid list changes nothing.
    reload(cluster, &json!({"exec": {"allow": ["cat *"], "authorized_keys": [""]}}));
    let nonce = challenge(cluster, request());
    prove(cluster, sign(OTHER, &request(), &nonce, Selector::default()).encode());
    assert_runs(cluster);
}

fn requiring(is_required: bool, keys: &[u8]) -> Value {
    let mut settings = settings(keys);
    settings["exec"]["require_signature"] = is_required.into();
    settings
}

#[test]
fn removing_the_last_key_admits_no_member_until_signatures_are_turned_off() {
    for emptied in [settings(&[]), json!({"exec": {"allow": ["cat *"]}})] {
        let cluster = &mut pair();
        reload(cluster, &emptied);
        for request in [Request::Exec(request()), Request::ExecSigned(request())] {
            send(cluster, 0, SEQ, &request);
            assert_refused(cluster, "set exec.require_signature to false");
        }

        reload(cluster, &requiring(false, &[]));
        send(cluster, 0, SEQ, &Request::Exec(request()));
        assert_runs(cluster);
    }
}

#[test]
fn restarted_host_without_keys_admits_no_member_unless_signatures_were_turned_off() {
    for (before, started) in [(settings(&[OPERATOR]), 0), (json!({}), 0), (requiring(false, &[]), 1)] {
        let cluster = &mut pair();
        reload(cluster, &before);
        cluster.pass(seconds(1));
        kill(cluster, 1);
        let at = start(cluster, 2, &settings(&[]), Some(1));
        cluster.join(at, 0);
        cluster.pass(seconds(6));

        send(cluster, 0, SEQ, &Request::Exec(request()));
        assert_eq!(cluster.hosts[at].programs.len(), started, "{before}");
        assert_eq!(cluster.log_since(at, 0).contains("lists no key"), started == 0, "{before}");
    }
}

#[test]
fn required_signature_needs_no_stored_state() {
    let mut stateless = requiring(true, &[]);
    stateless["snapshot_path"] = Value::Null;
    let cluster = &mut cluster(&[json!({}), stateless]);
    send(cluster, 0, SEQ, &Request::Exec(request()));
    assert_refused(cluster, "lists no key");
}

#[test]
fn listed_key_requires_a_signature_despite_the_setting() {
    let cluster = &mut cluster(&[json!({}), requiring(false, &[OPERATOR])]);
    send(cluster, 0, SEQ, &Request::Exec(request()));
    assert_refused(cluster, "runs only signed requests");
}

#[test]
fn long_request_is_logged_with_its_requester_and_signer() {
    let cluster = &mut pair();
    let long = "x".repeat(20_000);
    let exec =
        Exec { user: format!("alice{long}").into(), command: vec!["cat".into(), long.into()], ..request() };
    let nonce = challenge(cluster, exec.clone());
    prove(cluster, sign(OPERATOR, &exec, &nonce, Selector::default()).encode());
    let (id, _) = cluster.hosts[1].programs.pop().expect("it runs");
    let status = ChildStatus::Exited(0);
    cluster
        .give(1, Input::ProgramEnded { id, status, output: Printed::default(), errors: Printed::default() });

    let log = cluster.log_since(1, 0);
    let signer = format!("on n1 (127.0.0.1, signed with {} key1)", public(OPERATOR).fingerprint());
    for beginning in ["[INFO] agent: Running for alice", "[INFO] agent: Finished for alice"] {
        assert!(log.lines().any(|line| line.starts_with(beginning) && line.contains(&signer)), "{beginning}");
    }
}

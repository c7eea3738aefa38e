use super::*;
use crate::cx::effect::Effect;
use crate::cx::testing::TestCx;
use serde_json::{Value, json};
use villein_config::decoder::decode;
use villein_config::testing::config;
use villein_config::{HostFacts, Settings};
use villein_core::command::Command;
use villein_model::limits::{AUDIT_FINDINGS, AUDIT_TEXT};

fn codes(found: &[Exposure]) -> String {
    found.iter().map(|exposure| &*exposure.code).collect::<Vec<_>>().join(" ")
}

fn audit(file: &Value, admits_unsigned: bool) -> String {
    let merged = decode(file.to_string().as_bytes()).expect("it is valid").file;
    let facts = HostFacts::new(([10, 0, 0, 1], 7946).into(), config().machine);
    let rpc_text = file["rpc_addr"].as_str().unwrap_or("unix:/rpc").to_owned();
    let settings = Settings { rpc_text, ..Settings::parse(&merged, facts).expect("it is valid") };
    let sources = Sources { merged, ..Sources::default() };

    let found = Subject { settings: &settings, sources: &sources }.exposures(admits_unsigned);
    assert!(!format!("{found:?}").contains("hunter2"), "{found:?}");
    codes(&found)
}

#[test]
fn listeners_are_evaluated_by_reach_tokens_and_tls() {
    let tls = json!([{"address": "10.0.0.1:1", "cert_file": "/c", "key_file": "/k"}]);
    let local = json!(["127.0.0.2:1", "[::1]:1", "localhost:2", "unix:/h"]);
    for (file, expected) in [
        (json!({}), ""),
        (json!({"rpc_addr": "127.0.0.1:1"}), ""),
        (json!({"rpc_addr": "127.0.0.1:1", "rpc_changes": "anybody"}), "local-changes"),
        (json!({"rpc_addr": "127.0.0.1:1", "rpc_auth": "hunter2", "http_addr": local}), ""),
        (json!({"rpc_addr": ":1", "rpc_changes": "group"}), "rpc-open"),
        (json!({"rpc_addr": "[::]:1", "rpc_auth": "hunter2"}), "token-in-clear"),
        (json!({"http_addr": ["0.0.0.0:1"]}), ""),
        (json!({"http_addr": ["web1:1"], "http_read_token": "hunter2"}), "token-in-clear"),
        (json!({"http_addr": ["10.0.0.1:1"], "rpc_auth": "hunter2", "tls": tls}), ""),
        (json!({"http_addr": ["10.0.0.1:1", ":2"], "rpc_auth": "hunter2", "tls": tls}), "token-in-clear"),
        (
            json!({"consul_addr": [":1"], "kv_tokens": [{"token": "hunter2", "prefix": "*"}]}),
            "token-in-clear",
        ),
        (json!({"consul_addr": local, "kv_tokens": [{"loopback": true, "prefix": "*"}]}), "secret-readable"),
        (json!({"http_addr": local, "http_register_loopback": true}), "local-changes"),
        (json!({"consul_addr": local, "consul_maintenance_loopback": true}), "local-changes"),
        (json!({"rpc_auth": "hunter2", "http_read_token": "hunter2"}), "token-reused"),
        (json!({"http_read_token": "hunter2", "http_register_token": "hunter2"}), "token-reused"),
        (json!({"rpc_auth": "hunter2", "kv_tokens": [{"token": "hunter2", "prefix": "a/"}]}), "token-reused"),
        (json!({"http_register_token": "hunter2", "kv_tokens": [{"token": "hunter2", "prefix": "a/"}]}), ""),
    ] {
        assert_eq!(audit(&file, true), expected, "{file}");
    }
}

#[test]
fn allowlist_with_a_wildcard_or_an_interpreter_needs_signatures() {
    for entry in ["*", "sh -c *", "deploy hunter2 *", "/bin/bash", "sudo sh -s x", "python3.12 -"] {
        let file = json!({"exec": {"allow": ["uptime", entry]}});
        assert_eq!([audit(&file, true), audit(&file, false)], ["exec-unsigned", ""], "{entry}");
    }
    for entry in ["uptime", "sh -c 'df | tail'", "python3 /opt/x.py", "ls '*'", "systemctl restart node"] {
        assert_eq!(audit(&json!({"exec": {"allow": [entry]}}), true), "", "{entry}");
    }
}

#[test]
fn answer_that_is_missing_or_damaged_is_never_clean() {
    for why in [NoAnswer::NotAsked, NoAnswer::TimedOut, NoAnswer::Lost(ExchangeError::Closed)] {
        assert_eq!(codes(&read_answer(Err(&why))), "not-examined");
    }

    let answer = PeerMessage::Audited(vec![Exposure::new(Kind::RpcOpen, "what", "remedy")]).encode();
    assert_eq!(codes(&read_answer(Ok(&answer))), "rpc-open");
    for length in 0..answer.len() {
        assert_eq!(codes(&read_answer(Ok(&answer[..length]))), "not-examined");
    }
}

#[test]
fn answer_above_the_bounds_is_marked_as_truncated() {
    let long = Exposure::new(Kind::RpcOpen, &"€".repeat(AUDIT_TEXT), "");
    let found = read_answer(Ok(&PeerMessage::Audited(vec![long; AUDIT_FINDINGS + 1]).encode()));
    assert!(found[0].what.len() <= AUDIT_TEXT);
    assert_eq!(codes(&found[AUDIT_FINDINGS - 1..]), "not-examined");
}

#[test]
fn disk_that_hangs_leaves_the_host_partly_examined() {
    let mut test = TestCx::new(config());
    let mut security = Security::default();
    let found = vec![Exposure::new(Kind::RpcOpen, "", "")];
    let until = test.clock.now + AUDIT_DISK_TIME;
    security.audits.insert(0, Audit { requester: Requester::Peer(StreamId::dialed(1)), found, until });

    test.advance(AUDIT_DISK_TIME);
    security.end_overdue_audits(&mut test.cx());
    security.on_files(&InspectedFiles::default(), &mut test.cx());

    let Some(Effect::Command(_, Command::Say { body, .. })) = test.effects.pop_front() else {
        panic!("no answer")
    };
    assert_eq!(codes(&read_answer(Ok(&body))), "rpc-open not-examined");
    assert!(test.effects.is_empty() && security.deadline().is_none());
}

#[test]
fn codes_of_findings_differ_from_those_of_problems() {
    assert!(Kind::ACCEPTABLE.iter().all(|kind| villein_model::problem::Code::parse(kind.code()).is_none()));
}

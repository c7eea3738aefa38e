//! Every RPC command.

use super::{TOKENS, all_tokens, assert_same_rows};
use crate::lab::cluster::Cluster;
use crate::voters::{seconds, start};
use regex::Regex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use villein_agent::io::Input;
use villein_model::io::{Caller, Conn, ConnEvent};
use villein_rpc::Request;
use villein_rpc::kv::KvRequest;
use villein_rpc::request::{Auth, Handshake, StatusOf};

const SOURCE: &str = include_str!("../../../../rpc/src/request.rs");

/// Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Greeting,
    Reading,
    Changes,
    Everything,
}

const TABLE: [(Level, &str); 4] = [
    (Level::Greeting, "handshake auth"),
    (
        Level::Reading,
        "members members-filtered stats get-coordinate stream stop doctor duties jobs voters instances resolve watch state ack status why",
    ),
    (
        Level::Changes,
        "event query respond tags drain drain-service drain-with-reason heed await-drain margin dismiss dismiss-moves notify-test \
         retire join force-leave lock lock-state guard-status monitor leave",
    ),
    (
        Level::Everything,
        "register deregister kv list-keys install-key use-key remove-key config reload audit token join-token encrypt expel ended \
         move-duty run-job job-report change-voters exec exec-signed exec-proof reset",
    ),
];

const SOCKET: &str = "0.0.0.0:0";
const LOOPBACK: &str = "127.0.0.1:40000";

const CALLERS: [(&str, &str, Caller); 6] = [
    ("socket", SOCKET, Caller::Unknown),
    ("root", LOOPBACK, Caller::Owner),
    ("group", LOOPBACK, Caller::User(1001)),
    ("runner", LOOPBACK, Caller::User(1002)),
    ("user", LOOPBACK, Caller::User(1003)),
    ("remote", "10.9.9.9:40000", Caller::Unknown),
];

fn granted(settings: &Value, caller: &str, token: Option<&str>) -> Level {
    match caller {
        "socket" => Level::Everything,
        _ if settings["rpc_auth"].is_string() && token == Some("full") => Level::Everything,
        _ if settings["rpc_auth"].is_string() => Level::Greeting,
        "root" | "group" => Level::Everything,
        "runner" => Level::Changes,
        _ if settings["rpc_changes"] == "anybody" => Level::Changes,
        _ => Level::Reading,
    }
}

fn agent(settings: &Value) -> Cluster {
    let (mut cluster, mut settings) = (Cluster::default(), settings.clone());
    settings["exec"] = json!({"user": "runner"});
    start(&mut cluster, 1, &settings, None);
    cluster.hosts[0].accounts =
        [(1001, ("admin", true)), (1002, ("runner", false)), (1003, ("user", false))].into();
    cluster.pass(seconds(1));
    cluster
}

/// Sends a request on a connection of its own, and returns whether the permission is refused.
fn is_refused(
    cluster: &mut Cluster,
    conn: u64,
    (from, caller): (&str, Caller),
    token: Option<&str>,
    request: &[u8],
) -> bool {
    let from = from.parse().expect("it is an address");
    cluster.give(0, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::Client { from, caller } });
    let mut greeting = Vec::new();
    Request::Handshake(Handshake { version: 1 }).encode(0, &mut greeting);
    if let Some(token) = token {
        Request::Auth(Auth { auth_key: token.into() }).encode(1, &mut greeting);
    }
    cluster.client_sends(0, conn, &greeting);
    assert!(!cluster.take(0, conn).is_empty(), "the agent runs");

    cluster.client_sends(0, conn, request);
    cluster.settle();
    let answer = String::from_utf8_lossy(&cluster.take(0, conn)).into_owned();
    cluster.give(0, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::End });
    answer.contains("permission denied") || answer.contains("Authentication required")
}

/// Each command, with an empty body if it takes one.
fn requests() -> BTreeMap<String, Vec<u8>> {
    let row = Regex::new(r#"(?m)^ +\w+(\(.+\))? = "([a-z-]+)" => \w+,$"#).expect("it is valid");
    let request = |row: regex::Captures<'_>| {
        let mut bytes = Vec::new();
        Request::Unknown(row[2].into()).encode(2, &mut bytes);
        bytes.extend(row.get(1).map(|_| 0x80));
        (row[2].to_owned(), bytes)
    };
    row.captures_iter(SOURCE).map(request).collect()
}

#[test]
fn each_command_is_refused_exactly_as_documented() {
    let rows =
        || TABLE.iter().flat_map(|(level, names)| names.split_whitespace().map(move |name| (*level, name)));
    let requests = requests();
    assert_same_rows(rows().map(|(_, name)| name), &requests.keys().cloned().collect());

    for settings in [json!({}), json!({"rpc_changes": "anybody"}), all_tokens()] {
        // A token that the agent does not have is just a wrong one.
        let tokens = if settings["rpc_auth"].is_string() { &TOKENS[..] } else { &TOKENS[..3] };
        for (name, from, caller) in CALLERS {
            let (mut cluster, mut conn) = (agent(&settings), 1);
            for (token, (level, command)) in
                rows().flat_map(|row| tokens.iter().map(move |token| (*token, row)))
            {
                conn += 1;
                let is_refused = is_refused(&mut cluster, conn, (from, caller), token, &requests[command]);
                assert_eq!(
                    is_refused,
                    level > granted(&settings, name, token),
                    "{command} by {name} with {token:?}: {settings}"
                );
                if !is_refused && ["leave", "reset"].contains(&command) {
                    cluster = agent(&settings);
                }
            }
        }
    }
}

#[test]
fn entry_of_kv_tokens_admits_its_keys_for_every_caller_and_nothing_else() {
    let request = |key: &str, token: &str| {
        let mut bytes = Vec::new();
        let request =
            KvRequest { action: "get".into(), key: key.into(), token: token.into(), ..KvRequest::default() };
        Request::Kv(request).encode(2, &mut bytes);
        bytes
    };
    let mut members = Vec::new();
    Request::Members.encode(3, &mut members);

    let (mut cluster, mut conn) = (agent(&all_tokens()), 1);
    for (name, from, caller) in CALLERS {
        for (bytes, expected) in [
            (request("x", "keys"), false),
            (request("y", "keys"), true),
            (request("x", "read"), true),
            ([request("x", "keys"), members.clone()].concat(), name != "socket"),
        ] {
            conn += 1;
            assert_eq!(
                is_refused(&mut cluster, conn, (from, caller), None, &bytes),
                expected,
                "{name}: {bytes:?}"
            );
        }
    }

    for (guesses, is_closed) in [(2, false), (3, true)] {
        conn += 1;
        cluster.client_of(0, conn, Caller::User(1003));
        cluster.client_sends(0, conn, &request("x", "guess").repeat(guesses));
        assert_eq!(cluster.hosts[0].closed.contains(&conn), is_closed);
    }
}

#[test]
fn status_with_probes_needs_the_permission_to_drain() {
    let mut request = Vec::new();
    let probe = vec!["127.0.0.2:3306".into()];
    Request::Status(StatusOf { probe, ..StatusOf::default() }).encode(2, &mut request);

    let mut cluster = agent(&json!({}));
    assert!(is_refused(&mut cluster, 10, (LOOPBACK, Caller::User(1003)), None, &request));
    assert!(!is_refused(&mut cluster, 11, (LOOPBACK, Caller::User(1002)), None, &request));
}

//! Every route of the HTTP API and of the Consul API.

use super::{TOKENS, all_tokens, assert_same_rows};
use crate::lab::cluster::Cluster;
use crate::lab::consul::Client;
use crate::voters::initialized;
use regex::Regex;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use villein_agent::io::Input;
use villein_model::io::{Conn, ConnEvent};

const NATIVE_SOURCE: &str = include_str!("../../../src/api/http/routes.rs");
const CONSUL_SOURCE: &str = include_str!("../../../src/api/consul/routes.rs");
const STORE_SOURCE: &str = include_str!("../../../src/api/consul/store/mod.rs");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Right {
    None,
    /// To read the catalog of the Consul API.
    Catalog,
    Read,
    Register,
    Maintain,
    /// To use the key `x`, and sessions.
    Key,
    Everything,
}

const NATIVE: [(Right, &str, &str); 5] = [
    (Right::None, "GET", "/ /livez /readyz"),
    (
        Right::Read,
        "GET",
        "/metrics /v1/info /v1/coordinates /v1/duties /v1/voters /v1/status /v1/members /v1/targets /v1/services /v1/services/x /v1/events \
         /v1/releases /v1/duties/x /v1/problems/x",
    ),
    (Right::Register, "PUT", "/v1/instances/x"),
    (Right::Register, "DELETE", "/v1/instances/x"),
    (Right::Everything, "POST", "/v1/events/x /v1/queries/x"),
];

const CONSUL: [(Right, &str, &str); 10] = [
    (Right::None, "GET", "/status/leader /status/peers"),
    (
        Right::Catalog,
        "GET",
        "/coordinate/nodes /coordinate/node/x /catalog/services /catalog/service/x /catalog/nodes /catalog/node/x \
         /catalog/node-services/x /catalog/datacenters /health/service/x /health/checks/x /health/node/x /health/state/any \
         /health/state/passing /agent/self /agent/members /agent/services /agent/checks /agent/health/service/id/x \
         /agent/health/service/name/x /agent/service/x",
    ),
    (Right::Read, "GET", "/event/list"),
    (
        Right::Register,
        "PUT",
        "/agent/service/register /agent/service/deregister/x /agent/service/maintenance/x /agent/check/register \
         /agent/check/deregister/x /agent/check/pass/x /agent/check/warn/x /agent/check/fail/x /agent/check/update/x",
    ),
    (Right::Maintain, "PUT", "/agent/maintenance"),
    (Right::Key, "GET", "/kv/x /session/info/x"),
    (Right::Key, "PUT", "/kv/x /txn /session/create /session/destroy/x /session/renew/x"),
    (Right::Key, "DELETE", "/kv/x"),
    (Right::Everything, "GET", "/session/list /session/node/x"),
    (Right::Everything, "PUT", "/event/fire/x"),
];

const CALLERS: [(&str, &str); 5] = [
    ("socket", "0.0.0.0:0"),
    ("catalog socket", "0.0.0.0:1"),
    ("loopback", "127.0.0.1:40000"),
    ("web page", "127.0.0.1:40000"),
    ("remote", "10.9.9.9:40000"),
];

/// The paths of the slice patterns in a function's `match`, with `x` for a variable part.
fn paths(source: &str, function: &str) -> BTreeSet<String> {
    let (_, body) = source.split_once(&format!("fn {function}(")).expect("the function exists");
    let (body, _) = body.split_once("\n}\n").expect("it ends");
    let is_pattern = |line: &str| line.starts_with("        [") || line.starts_with("        | [");
    let arms = body.lines().filter(|line| is_pattern(line) && !line.contains("[.., "));
    let pattern = Regex::new(r"\[([^\]]*)\]").expect("it is valid");

    let mut all = BTreeSet::new();
    for found in arms.flat_map(|arm| pattern.captures_iter(arm.split(" => ").next().unwrap_or_default())) {
        let mut paths = vec![String::new()];
        for part in found[1].split(", ").filter(|part| *part != "..") {
            let names = part.split(" | ").map(|name| match name.split('"').nth(1) {
                Some(literal) => literal,
                None if name == "status" => "passing",
                None => "x",
            });
            paths = names.flat_map(|name| paths.iter().map(move |path| format!("{path}/{name}"))).collect();
        }
        all.extend(paths);
    }
    all
}

fn rows(table: &[(Right, &'static str, &'static str)]) -> Vec<(Right, &'static str, &'static str)> {
    table
        .iter()
        .flat_map(|(right, method, paths)| paths.split_whitespace().map(move |path| (*right, *method, path)))
        .collect()
}

/// No tokens; all tokens; and all tokens with everything that trusts loopback.
fn configurations() -> [Value; 3] {
    let mut trusting = all_tokens();
    trusting["http_register_loopback"] = true.into();
    trusting["consul_maintenance_loopback"] = true.into();
    trusting["kv_tokens"]
        .as_array_mut()
        .expect("it is a list")
        .push(json!({"loopback": true, "prefix": "x", "access": "write"}));
    [json!({}), all_tokens(), trusting]
}

fn has_right(right: Right, settings: &Value, caller: &str, token: Option<&str>) -> bool {
    let has_tokens = settings["rpc_auth"].is_string();
    let token = token.filter(|_| has_tokens).unwrap_or_default();
    let is_open = caller == "loopback" && !has_tokens;
    let is_trusted = caller == "loopback" && settings["http_register_loopback"] == true;
    match right {
        _ if caller == "socket" || token == "full" => true,
        Right::None => true,
        Right::Catalog => {
            is_open
                || is_trusted
                || caller == "catalog socket"
                || ["read", "register", "keys"].contains(&token)
        }
        Right::Read => is_open || token == "read",
        Right::Register => is_trusted || token == "register",
        Right::Maintain => is_trusted,
        Right::Key => is_trusted || token == "keys",
        Right::Everything => false,
    }
}

fn headers(caller: &str, token: Option<&str>) -> String {
    let origin = if caller == "web page" { "\r\nOrigin: https://example.com" } else { "" };
    let token = token.map_or_default(|token| format!("\r\nAuthorization: Bearer {token}"));
    format!("Host: localhost{origin}{token}")
}

/// The agent of a store. The operator's own client has no token, so the settings follow with a reload.
fn agent(settings: &Value) -> Cluster {
    let mut cluster = initialized(&[json!({})]);
    crate::revocation::reload(&mut cluster, settings);
    cluster
}

#[test]
fn each_native_route_is_refused_exactly_as_documented() {
    let rows = rows(&NATIVE);
    assert_same_rows(rows.iter().map(|row| row.2), &paths(NATIVE_SOURCE, "route"));

    for settings in configurations() {
        let (cluster, mut conn) = (&mut agent(&settings), 1);
        for (caller, from) in CALLERS.into_iter().filter(|(caller, _)| *caller != "catalog socket") {
            for (token, (right, method, path)) in
                rows.iter().flat_map(|row| TOKENS.map(|token| (token, *row)))
            {
                conn += 1;
                cluster.browse(
                    0,
                    conn,
                    from,
                    format!("{method} {path} HTTP/1.1\r\n{}\r\n\r\n", headers(caller, token)).as_bytes(),
                );
                let page = cluster.page(0, conn);
                cluster.give(0, Input::Conn { conn: Conn::Http(conn), event: ConnEvent::End });

                let is_refused = page.starts_with("HTTP/1.1 401") || page.starts_with("HTTP/1.1 403");
                let is_allowed = caller != "web page" && has_right(right, &settings, caller, token);
                assert_eq!(is_refused, !is_allowed, "{method} {path} by {caller} with {token:?}: {settings}");
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn each_consul_route_is_refused_exactly_as_documented() {
    let rows = rows(&CONSUL);
    let served =
        [paths(CONSUL_SOURCE, "route"), paths(STORE_SOURCE, "next"), paths(STORE_SOURCE, "of_session")];
    assert_same_rows(rows.iter().map(|row| row.2), &served.into_iter().flatten().collect());

    for settings in configurations() {
        let cluster = &mut agent(&settings);
        for (caller, from) in CALLERS {
            for (token, (right, method, path)) in
                rows.iter().flat_map(|row| TOKENS.map(|token| (token, *row)))
            {
                let query = if path.contains("maintenance") { "?enable=false" } else { "" };
                let body =
                    if path == "/txn" { r#"[{"KV": {"Verb": "get-or-empty", "Key": "x"}}]"# } else { "" };
                let client = Client::connect(cluster, 0, from, &headers(caller, token));
                client.send(cluster, &format!("{method} /v1{path}{query}"), body);

                // A refusal never waits.
                let is_refused = client.reply(cluster).is_some_and(|reply| reply.status == 403);
                client.hang_up(cluster);
                assert_eq!(
                    is_refused,
                    !has_right(right, &settings, caller, token),
                    "{method} {path} by {caller} with {token:?}: {settings}"
                );
            }
        }
    }
}

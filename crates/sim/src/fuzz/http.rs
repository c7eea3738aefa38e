//! Requests of any program that reaches the HTTP port, or that of the Consul API.
//!
//! The input consists of pieces. The byte before each says how much time passes before, and on which connection it arrives.

use super::isolated::{self, IsolatedAgent};
use super::{SEPARATOR, pieces, twins};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use villein_agent::api::consul::CONSUL_CONN;
use villein_agent::io::Input;
use villein_config::Settings;
use villein_core::time::Duration;
use villein_model::io::{Conn, ConnEvent};

/// Seconds that pass before a piece arrives.
const PAUSES: [u64; 4] = [0, 0, 5, 70];

/// The Consul API has two, so that a change on one can wake a query on the other.
const CONNECTIONS: [u64; 4] = [1, 1, CONSUL_CONN | 1, CONSUL_CONN | 2];

/// Stands for the index in the last response, which a fuzzer would not guess.
const LAST_INDEX: &[u8] = b"$INDEX";

/// Checks that whatever a client sends, each answer begins as one of HTTP does, and that honest clients are still
/// answered. The client is on a Unix socket, and may do everything.
pub fn http(bytes: &[u8]) {
    let mut agent = run(bytes);
    assert!(agent.page.is_empty() || agent.page.starts_with(b"HTTP/1.1 "), "{}", agent.page.escape_ascii());
    for (conn, path) in [(2, "/livez"), (CONSUL_CONN | 3, "/v1/health/state/any")] {
        agent.page.clear();
        accept(&mut agent, conn);
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        agent.give(Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Data(request.as_bytes()) });
        assert!(agent.page.starts_with(b"HTTP/1.1 200 OK\r\n"), "{}", agent.page.escape_ascii());
    }
    assert!(last_index(&agent.page).parse::<u64>().is_ok_and(|index| index > 0));
}

fn run(bytes: &[u8]) -> IsolatedAgent {
    // With a damaged voter file the agent waits for its store, so it parses requests for keys.
    let settings = Settings { snapshot_path: Some("/s".into()), ..isolated::config(twins::settings(1)) };
    let mut agent = IsolatedAgent::with_files(settings, BTreeMap::from([("/s.voter".to_owned(), vec![0])]));
    for conn in &CONNECTIONS[1..] {
        accept(&mut agent, *conn);
    }
    for (how, piece) in pieces(bytes) {
        agent.pass(Duration::from_secs(PAUSES[usize::from(how >> 6)]));
        let mut piece = piece.to_vec();
        if let Some(at) = piece.windows(LAST_INDEX.len()).position(|window| window == LAST_INDEX) {
            piece.splice(at..at + LAST_INDEX.len(), last_index(&agent.page).into_bytes());
        }
        let conn = Conn::Http(CONNECTIONS[usize::from(how & 3)]);
        agent.give(Input::Conn { conn, event: ConnEvent::Data(&piece) });
    }
    agent.pass(Duration::from_millis(10));
    agent
}

fn accept(agent: &mut IsolatedAgent, conn: u64) {
    let from = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    agent.give(Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Accepted { from } });
}

fn last_index(page: &[u8]) -> String {
    let page = String::from_utf8_lossy(page);
    page.lines().rev().find_map(|line| line.strip_prefix("X-Consul-Index: ")).unwrap_or_default().to_owned()
}

/// For each kind of check, a watcher of the Consul API and the life of a registration. Every request succeeds.
/// The last seed has requests for the store.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let request = |how: u8, line: &str, body: &str| {
        let head = format!("{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n", body.len());
        [&[how], head.as_bytes(), body.as_bytes()].concat()
    };
    let chunked = |line: &str, body: &str| {
        let (first, rest) = body.split_at(10);
        let head = format!("\x03{line} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n");
        format!("{head}a;x=y\r\n{first}\r\n{:X}\r\n{rest}\r\n0\r\nA: b\r\n\r\n", rest.len()).into_bytes()
    };
    let of_check = |(check, line, body): (&str, &str, &str)| {
        let registration = format!(
            r#"{{"ID": "a/1", "Name": "web", "Port": 80, "Tags": ["v=1", "x"], "Meta": {{"k": "v"}}, "Check": {check}}}"#
        );
        let requests = [
            request(0x82, "GET /v1/health/service/web", ""),
            request(2, "GET /v1/health/service/web?index=$INDEX&wait=30s&tag=x&near=_agent", ""),
            chunked("PUT /v1/agent/service/register", &registration),
            request(
                3,
                "PUT /v1/agent/check/register",
                r#"{"Name": "more", "ServiceID": "a/1", "TTL": "9s"}"#,
            ),
            request(3, line, body),
            request(0x82, "GET /v1/catalog/service/web?dc=dc1&stale&pretty", ""),
            request(3, "PUT /v1/agent/service/maintenance/a/1?enable=true&reason=x", ""),
            request(2, "GET /v1/health/state/critical?node-meta=a:b", ""),
            request(2, "GET /v1/agent/checks", ""),
            request(3, "PUT /v1/agent/service/deregister/a/1", ""),
        ];
        requests.join(SEPARATOR)
    };
    let checks = [
        (
            r#"{"TTL": "3s", "CheckID": "c", "DeregisterCriticalServiceAfter": "1m"}"#,
            "PUT /v1/agent/check/update/c",
            r#"{"Status": "warning", "Output": "slow"}"#,
        ),
        (r#"{"TTL": "9s", "Status": "passing"}"#, "PUT /v1/agent/check/fail/service:a/1?note=x", ""),
        (
            r#"{"HTTP": "http://localhost:80/up", "Interval": "2s", "Header": {"Host": ["shop"]}}"#,
            "PUT /v1/agent/maintenance?enable=true",
            "",
        ),
        (r#"{"TCP": "127.0.0.1:80", "Interval": "5s", "Timeout": "1s"}"#, "GET /v1/catalog/services", ""),
    ];
    let store = [
        request(2, "PUT /v1/kv/a/b?cas=1&flags=2", "v"),
        request(
            0x82,
            "PUT /v1/txn",
            r#"[{"KV": {"Verb": "lock", "Key": "a", "Value": "dg==", "Flags": 1, "Index": 2, "Session": "a-b"}}]"#,
        ),
        request(
            0x82,
            "PUT /v1/session/create",
            r#"{"Name": "a", "TTL": "10s", "LockDelay": 5, "Behavior": "delete", "Checks": ["serfHealth"]}"#,
        ),
        request(0x82, "GET /v1/kv/a?keys&separator=/&stale&index=1&wait=1s", ""),
    ];
    checks.map(of_check).into_iter().chain([store.join(SEPARATOR)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_register_instance_and_wake_watcher() {
        let mut seeds = seeds();
        let page = run(&seeds.pop().expect("there are some")).page;
        assert_eq!(String::from_utf8_lossy(&page).matches("no voter answers this host").count(), 2);
        for seed in seeds {
            let page = String::from_utf8(run(&seed).page).expect("it is text");
            assert_eq!(page.matches("HTTP/1.1 200 OK").count(), pieces(&seed).count(), "{page}");
            assert!(page.contains(r#""Service":{"ID":"a/1""#), "{page}");
        }
    }
}

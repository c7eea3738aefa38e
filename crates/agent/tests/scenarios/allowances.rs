//! What the client with the fewest rights can use up, and what is left for the others then.

use crate::kv::{NEAR, ask, begin, file, load_balancer, outcome, put};
use crate::lab::cluster::Cluster;
use crate::lab::consul::{Client, Reply};
use crate::voters::{CLIENT, ask_on, assert_has, initialized, problems, seconds};
use serde_json::{Value, json};
use villein_agent::api::consul::CONSUL_CONN;
use villein_agent::io::Input;
use villein_model::io::{Caller, Conn, ConnEvent};
use villein_rpc::Request;
use villein_rpc::kv::{KvOp, KvReply, KvRequest};
use villein_rpc::request::{Monitor, Stream};

const VALUE: usize = 512 << 10;

/// An RPC connection of an ordinary user.
const USER: u64 = 2;

fn tokens() -> Value {
    json!({"kv_tokens": [
        {"token": "shop-secret", "prefix": "shop/", "access": "write", "name": "shop"},
        {"token": "db-secret", "prefix": "db/", "access": "write"},
        {"token": "both-secret", "prefix": "shop/a/"},
        {"token": "both-secret", "prefix": "shop/a/b/"},
        {"token": "both-secret", "prefix": "shop/c/"},
    ]})
}

fn site(config: Value) -> Cluster {
    let mut cluster = initialized(&[config]);
    cluster.client_of(0, USER, Caller::User(1000));
    cluster
}

fn begin_with(cluster: &mut Cluster, token: &str, line: &str, body: &str) -> Client {
    let client =
        Client::connect(cluster, 0, NEAR, &format!("Host: localhost\r\nX-Consul-Token: {token}-secret"));
    client.send(cluster, &line.replacen(' ', " /v1/", 1), body);
    client
}

fn ask_with(cluster: &mut Cluster, token: &str, line: &str, body: &str) -> Reply {
    let client = begin_with(cluster, token, line, body);
    outcome(cluster, &client)
}

fn read(action: &str, key: &str) -> KvRequest {
    KvRequest { action: action.into(), key: key.into(), token: "shop-secret".into(), ..KvRequest::default() }
}

fn transaction(ops: &[(&str, &str, &str)]) -> KvRequest {
    let op = |&(verb, key, value): &(&str, &str, &str)| KvOp {
        verb: verb.into(),
        key: key.into(),
        value: value.into(),
        ..KvOp::default()
    };
    KvRequest { ops: ops.iter().map(op).collect(), ..read("txn", "") }
}

fn call(cluster: &mut Cluster, conn: u64, request: KvRequest) -> KvReply {
    ask_on(cluster, (0, conn), &Request::Kv(request)).expect("it is allowed")
}

fn send(cluster: &mut Cluster, conn: u64, seq: u64, request: KvRequest) {
    let mut bytes = Vec::new();
    Request::Kv(request).encode(seq, &mut bytes);
    cluster.client_sends(0, conn, &bytes);
}

fn fill(cluster: &mut Cluster, prefix: &str, values: usize) {
    (0..values).for_each(|number| put(cluster, &format!("{prefix}{number}"), &"x".repeat(VALUE)));
}

/// Sends a request whose response is never read, and returns its status.
fn stall(cluster: &mut Cluster, conn: u64, target: &str) -> String {
    let request = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\nX-Consul-Token: shop-secret\r\n\r\n");
    cluster.hosts[0].drains = false;
    cluster.browse(0, conn, NEAR, request.as_bytes());
    cluster.pass(seconds(1));
    cluster.hosts[0].drains = true;
    cluster.page(0, conn).split(' ').nth(1).expect("it is answered").to_owned()
}

fn disconnect(cluster: &mut Cluster, conn: Conn) {
    cluster.give(0, Input::Conn { conn, event: ConnEvent::Failed("reset") });
}

#[test]
fn token_with_all_its_watches_stops_no_file_and_no_other_client() {
    let mut config = load_balancer("{{ kv('tls') }}");
    (config["voter"], config["kv_tokens"]) = (true.into(), tokens()["kv_tokens"].take());
    let cluster = &mut site(config);
    put(cluster, "tls", "one");
    let index = ask(cluster, 0, "GET kv/tls", "").index.expect("it has one");
    for number in 0..1024 {
        let wait = seconds(300).as_nanos() as u64;
        send(cluster, USER, 10 + number, KvRequest { index, wait, ..read("get", &format!("shop/{number}")) });
    }
    cluster.pass(seconds(3));
    assert!(cluster.take(0, USER).is_empty(), "all of them wait");
    let refused = ask_with(cluster, "shop", &format!("GET kv/shop/more?index={index}"), "");
    assert_eq!(refused.status, 429);
    assert_has(
        &call(cluster, USER, KvRequest { index, wait: 1, ..read("get", "shop/more") }).why.to_string(),
        "1024",
    );

    let shared = begin_with(cluster, "shop", &format!("GET kv/shop/0?raw&index={index}"), "");
    let other = begin_with(cluster, "db", &format!("GET kv/db/a?raw&index={index}"), "");
    let root = begin(cluster, 0, &format!("GET kv/root?raw&index={index}"), "");
    for (key, client) in [("db/a", other), ("root", root), ("shop/0", shared)] {
        put(cluster, key, "new");
        assert_eq!(outcome(cluster, &client).body, "new");
    }
    for version in ["two", "three"] {
        put(cluster, "tls", version);
        cluster.pass(seconds(3));
        assert_eq!(file(cluster, 0), version);
    }

    disconnect(cluster, Conn::Rpc(USER));
    let waiting =
        ["x", "y"].map(|key| begin_with(cluster, "shop", &format!("GET kv/shop/{key}?index={index}"), ""));
    cluster.pass(seconds(1));
    assert!(waiting.iter().all(|client| client.reply(cluster).is_none()));
}

#[test]
fn token_with_all_its_requests_leaves_room_for_root() {
    let cluster = &mut site(tokens());
    let wait = seconds(300).as_nanos() as u64;
    for seq in 0..8192 {
        send(cluster, USER, 10 + seq, KvRequest { index: u64::MAX, wait, ..read("get", "shop/a") });
    }
    assert!(cluster.take(0, USER).is_empty(), "all of them wait");
    assert_eq!(call(cluster, USER, read("get", "shop/a")).code, "unavailable");
    assert_eq!(ask_with(cluster, "shop", "PUT kv/shop/a", "").status, 429);
    assert_eq!(ask_with(cluster, "db", "PUT kv/db/a", "").status, 200);
    assert_eq!(ask(cluster, 0, "GET kv/db/a?index=1", "").status, 200);
}

#[test]
fn stalled_http_readers_exhaust_only_their_own_token() {
    let cluster = &mut site(tokens());
    fill(cluster, "shop/", 16);
    let conns = (CONSUL_CONN + 1000..).take(17);
    let statuses: Vec<String> = conns.map(|conn| stall(cluster, conn, "/v1/kv/shop/?recurse")).collect();
    assert!(statuses[..13].iter().all(|status| status == "200") && statuses[16] == "429", "{statuses:?}");
    assert_eq!(call(cluster, USER, read("get", "shop/0")).code, "unavailable");
    assert_eq!(ask_with(cluster, "shop", "PUT kv/shop/small", "").status, 200);
    assert_eq!(ask_with(cluster, "db", "GET kv/db/a", "").status, 404);
    assert_eq!(ask(cluster, 0, "GET kv/shop/0?raw", "").body.len(), VALUE);

    let dropped = call(cluster, USER, transaction(&[("set", "shop/small", "new"), ("get", "shop/0", "")]));
    assert_eq!(
        (&*dropped.code.to_string(), &*ask(cluster, 0, "GET kv/shop/small?raw", "").body),
        ("unknown", "new")
    );

    disconnect(cluster, Conn::Http(CONSUL_CONN + 1000));
    assert_eq!(ask_with(cluster, "shop", "GET kv/shop/0", "").status, 200);
}

#[test]
fn stalled_rpc_reader_gets_only_its_allowance() {
    let cluster = &mut site(tokens());
    fill(cluster, "shop/", 16);
    let index = ask(cluster, 0, "GET kv/shop/?keys", "").index.expect("it has one");
    let wait = seconds(300).as_nanos() as u64;
    let watch = |cluster: &mut Cluster, seq, prefix| {
        send(cluster, USER, seq, KvRequest { index, wait, ..read("get-tree", prefix) });
    };
    (10..110).for_each(|seq| watch(cluster, seq, "shop/"));
    cluster.hosts[0].drains = false;
    put(cluster, "shop/new", "");
    cluster.pass(seconds(1));
    assert!(cluster.take(0, USER).len() < 1 << 20, "only one piece is written");
    assert_eq!(ask_with(cluster, "shop", "GET kv/shop/new", "").status, 200, "equal results count once");

    for conn in 3..18 {
        cluster.client_of(0, conn, Caller::User(1000));
        send(cluster, conn, 1, read("get-tree", "shop/"));
        cluster.pass(seconds(1));
    }
    assert_eq!(ask_with(cluster, "shop", "GET kv/shop/new", "").status, 429);
    (3..6).for_each(|conn| disconnect(cluster, Conn::Rpc(conn)));
    assert_eq!(ask_with(cluster, "shop", "GET kv/shop/new", "").status, 200);
}

#[test]
fn unfinished_bodies_count_as_bytes_of_their_token() {
    let cluster = &mut site(tokens());
    let head = "PUT /v1/txn HTTP/1.1\r\nHost: localhost\r\nX-Consul-Token: shop-secret\r\nContent-Length: 1200000\r\n\r\n";
    let refusal = (0..140).find_map(|number| {
        let conn = CONSUL_CONN + 1000 + number;
        cluster.browse(0, conn, NEAR, head.as_bytes());
        cluster.browse_on(0, conn, &vec![b' '; 1 << 20]);
        Some((number, cluster.page(0, conn))).filter(|(_, page)| !page.is_empty())
    });
    assert!(
        refusal.as_ref().is_some_and(|(number, page)| *number == 127 && page.starts_with("HTTP/1.1 429")),
        "{refusal:?}"
    );
    assert_eq!(ask_with(cluster, "db", "PUT kv/db/a", &"x".repeat(VALUE)).status, 200);
}

fn put_head(length: usize) -> String {
    format!(
        "PUT /v1/kv/shop/a HTTP/1.1\r\nHost: localhost\r\nX-Consul-Token: shop-secret\r\nContent-Length: {length}\r\n\r\n"
    )
}

#[test]
fn unfinished_bodies_count_with_all_that_they_have_allocated() {
    let cluster = &mut site(tokens());
    let accepted = (CONSUL_CONN + 1000..).take(140).position(|conn| {
        cluster.browse(0, conn, NEAR, put_head(1_200_000).as_bytes());
        cluster.browse_on(0, conn, &vec![b' '; 1 << 20]);
        // This byte doubles the buffer.
        cluster.browse_on(0, conn, b" ");
        cluster.page(0, conn).starts_with("HTTP/1.1 429")
    });
    assert_eq!(accepted, Some(63));
}

#[test]
fn idle_http_connections_keep_nothing_of_their_requests() {
    let cluster = &mut site(tokens());
    for conn in (CONSUL_CONN + 1000..).take(140) {
        cluster.browse(0, conn, NEAR, put_head(1 << 20).as_bytes());
        // The last byte begins another request, so the buffer is never empty.
        cluster.browse_on(0, conn, &vec![b'G'; (1 << 20) + 1]);
        assert_has(&cluster.page(0, conn), "HTTP/1.1 413");
    }
    assert_eq!(ask_with(cluster, "shop", "GET kv/shop/a", "").status, 404);
}

#[test]
fn rpc_requests_use_the_allowance_only_while_they_are_unfinished() {
    let cluster = &mut site(tokens());
    let mut request = Vec::new();
    Request::Kv(transaction(&[("set", "other/a", &"x".repeat(1 << 20))])).encode(1, &mut request);
    let unfinished = &request[..request.len() - 1];
    let is_closed_after = |cluster: &mut Cluster, conn: u64, bytes: &[u8]| {
        cluster.client_sends(0, conn, bytes);
        cluster.hosts[0].closed.contains(&conn)
    };

    for conn in 10..150 {
        cluster.client_of(0, conn, Caller::User(1000));
        assert!(!is_closed_after(cluster, conn, &request));
    }
    let accepted = (10..150).position(|conn| is_closed_after(cluster, conn, unfinished));
    assert!(matches!(accepted, Some(120..=128)), "{accepted:?}");

    assert!(!is_closed_after(cluster, CLIENT, unfinished));
    assert_eq!(call(cluster, USER, read("get", "shop/a")).code, "");
}

#[test]
fn tree_beyond_a_token_fetches_and_watches_only_its_prefixes() {
    let cluster = &mut site(tokens());
    fill(cluster, "other/", 16);
    for key in ["shop/a/1", "shop/a/b/2", "shop/b", "shop/c/3"] {
        put(cluster, key, "v");
    }
    for (token, target, names) in [
        ("shop", "?keys", "shop/a/1 shop/a/b/2 shop/b shop/c/3"),
        ("shop", "?keys&separator=/", "shop/"),
        ("shop", "sh?keys&separator=/b", "shop/a/1 shop/a/b shop/b shop/c/3"),
        ("both", "?keys", "shop/a/1 shop/a/b/2 shop/c/3"),
        ("both", "shop/?keys&separator=/", "shop/a/ shop/c/"),
        ("both", "shop/c?keys", "shop/c/3"),
    ] {
        let listed: Vec<String> =
            serde_json::from_str(&ask_with(cluster, token, &format!("GET kv/{target}"), "").body)
                .expect(target);
        assert_eq!(listed.join(" "), names, "{token} {target}");
    }
    for (token, keys) in
        [("shop", "shop/a/1 shop/a/b/2 shop/b shop/c/3"), ("both", "shop/a/1 shop/a/b/2 shop/c/3")]
    {
        let index = ask_with(cluster, token, "GET kv/?recurse", "").index.expect("it has one");
        let watcher = begin_with(cluster, token, &format!("GET kv/?recurse&index={index}"), "");
        put(cluster, "db/a", token);
        cluster.pass(seconds(3));
        assert!(watcher.reply(cluster).is_none(), "{token}");
        put(cluster, "shop/c/3", token);
        assert_eq!(outcome(cluster, &watcher).column("/Key"), keys);
    }
    // With the 8 MiB of other keys, these results would exceed the allowance.
    fill(cluster, "shop/", 2);
    assert!((CONSUL_CONN + 1000..).take(20).all(|conn| stall(cluster, conn, "/v1/kv/?recurse") == "200"));
}

#[test]
#[ignore = "slow"]
fn store_that_a_token_has_filled_has_room_for_root() {
    let cluster = &mut site(tokens());
    put(cluster, "tls", "short");
    fill(cluster, "shop/", 110);
    // All at once, and after the agent has forgotten how full the store is.
    cluster.pass(seconds(10));
    let value = "x".repeat(VALUE);
    let writers: Vec<_> =
        (110..140).map(|key| begin_with(cluster, "shop", &format!("PUT kv/shop/{key}"), &value)).collect();
    let statuses: Vec<u16> = writers.iter().map(|client| outcome(cluster, client).status).collect();
    assert_eq!(statuses, [[200; 9].as_slice(), &[507; 21]].concat());
    cluster.pass(seconds(10));
    assert_has(&call(cluster, USER, transaction(&[("set", "shop/more", &value)])).why.to_string(), "60 MiB");
    assert_has(&problems(cluster, 0), "bad the store: on n1: is full for tokens");

    (0..3).for_each(|number| put(cluster, &format!("tls{}", "/".repeat(number)), &value));
    assert_eq!(ask_with(cluster, "db", "PUT kv/db/a", "").status, 507);
    assert_eq!(ask_with(cluster, "shop", "PUT kv/shop/0", &"y".repeat(VALUE)).body, "true");
    assert_eq!(ask_with(cluster, "shop", "PUT session/create", "").status, 200);
    assert_eq!(ask_with(cluster, "shop", "DELETE kv/shop/1?recurse", "").body, "true");
    assert_eq!(ask_with(cluster, "db", "PUT kv/db/a", "").body, "true");
}

#[test]
fn flood_of_connections_displaces_only_its_own_class() {
    let cluster = &mut site(tokens());
    let other = begin_with(cluster, "db", "GET kv/db/a?raw&index=99999", "");
    for _ in 0..4100 {
        begin_with(cluster, "shop", "GET kv/shop/a?index=99999", "");
    }
    put(cluster, "db/a", "new");
    assert_eq!(outcome(cluster, &other).body, "new");

    for conn in 10..310 {
        cluster.client_of(0, conn, Caller::User(1000));
        cluster.request(0, conn, 1, &Request::Stream(Stream { filter: "*".into() }));
    }
    assert!(cluster.hosts[0].closed.contains(&USER) && !cluster.hosts[0].closed.contains(&CLIENT));
}

#[test]
fn flood_of_connections_spares_one_that_has_not_shown_its_token_yet() {
    let cluster = &mut site(tokens());
    put(cluster, "db/a", "value");
    let fresh = Client::connect(cluster, 0, NEAR, "Host: localhost\r\nX-Consul-Token: db-secret");
    for _ in 0..4100 {
        Client::connect(cluster, 0, NEAR, "Host: localhost").send(cluster, "GET /v1/status/leader", "");
    }

    fresh.send(cluster, "GET /v1/kv/db/a?raw", "");
    assert_eq!(outcome(cluster, &fresh).body, "value");
}

#[test]
fn log_names_the_author_and_the_key_of_a_change_at_a_bounded_rate() {
    let cluster = &mut site(tokens());
    cluster.client_of(0, 3, Caller::User(1000));
    cluster.client(0, 4);
    for conn in [3, 4] {
        cluster.request(0, conn, 1, &Request::Monitor(Monitor { log_level: "info".into() }));
    }
    ask_with(cluster, "shop", "PUT kv/shop/a", "classified");
    ask_with(cluster, "shop", "PUT kv/shop/refused?cas=7", "classified");
    ask_with(cluster, "db", "DELETE kv/db/?recurse", "");
    call(
        cluster,
        USER,
        transaction(&[
            ("set", "shop/b\u{1b}", "classified"),
            ("get", "shop/a", ""),
            ("delete", "shop/a", ""),
        ]),
    );
    let log = cluster.log_since(0, 0);
    let lines: Vec<&str> = log.lines().filter_map(|line| Some(line.split_once("agent.kv: ")?.1)).collect();
    assert_eq!(
        lines[..2],
        ["token 'shop' at 127.0.0.1: set 'shop/a'", "kv_tokens[1] at 127.0.0.1: deleted the prefix 'db/'"]
    );
    assert!(
        lines[2].starts_with("token 'shop' of user 1000: set 'shop/b")
            && lines[2].ends_with("', deleted 'shop/a'"),
        "{log}"
    );
    assert!(!["classified", "-secret", "\u{1b}"].iter().any(|part| log.contains(part)), "{log}");
    let sees_keys = [3, 4].map(|conn| String::from_utf8_lossy(&cluster.take(0, conn)).contains("shop/a"));
    assert_eq!(sees_keys, [false, true]);

    cluster.pass(seconds(2));
    for seq in 0..100 {
        send(cluster, USER, 10 + seq, transaction(&[("set", &format!("shop/many/{seq}"), "")]));
    }
    put(cluster, "tls", "");
    cluster.pass(seconds(2));
    let log = cluster.log_since(0, 0);
    assert_eq!(log.matches("shop/many/").count(), 20);
    assert_has(&log, "80 more like these");
    assert_has(&log, "a client on the HTTP socket: set 'tls'");
}

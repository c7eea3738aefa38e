//! A reload that changes tokens or permissions, with clients that are already connected.

use crate::kv::{NEAR, ask, outcome, put};
use crate::lab::cluster::Cluster;
use crate::lab::consul::Client;
use crate::voters::{assert_has, cluster, initialized, seconds};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_model::io::{Caller, ConfigFile, Signal};
use villein_rpc::kv::KvRequest;
use villein_rpc::request::{Auth, Lock, Monitor, StatusOf, Stop, Stream, UserEvent};
use villein_rpc::response::LeaseRecord;
use villein_rpc::{Record, Request, Response, Session};

const REFUSED: &str = "Authentication required";
const USER: Caller = Caller::User(1000);

pub(crate) fn reload(cluster: &mut Cluster, settings: &Value) {
    reload_host(cluster, 0, settings);
}

pub(crate) fn reload_host(cluster: &mut Cluster, at: usize, settings: &Value) {
    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: settings.to_string().into() }];
    cluster.give(at, Input::Signal(Signal::Hangup));
    cluster.give(at, Input::ConfigRead(Ok(files.into())));
}

fn tokens(age: &str) -> Value {
    json!({
        "rpc_auth": age, "http_read_token": format!("{age}-read"), "http_register_token": format!("{age}-register"),
        "kv_tokens": [{"token": format!("{age}-kv"), "prefix": "shop/"}],
    })
}

/// One agent with a store and the old tokens.
fn agent() -> Cluster {
    let mut cluster = initialized(&[json!({})]);
    reload(&mut cluster, &tokens("old"));
    cluster
}

fn consul(cluster: &mut Cluster, token: &str) -> Client {
    Client::connect(cluster, 0, NEAR, &format!("Host: localhost\r\nX-Consul-Token: {token}"))
}

fn http(cluster: &mut Cluster, conn: u64, path: &str, token: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n");
    cluster.browse(0, conn, NEAR, request.as_bytes());
    cluster.page(0, conn)
}

struct Rpc {
    conn: u64,
    session: Session,
}

impl Rpc {
    fn connect(cluster: &mut Cluster, conn: u64, caller: Caller, token: &str) -> Rpc {
        cluster.client_of(0, conn, caller);
        let mut client = Rpc { conn, session: Session::default() };
        client.error(cluster, &Request::Auth(Auth { auth_key: token.into() }));
        client
    }

    fn send(&mut self, cluster: &mut Cluster, request: &Request) -> u64 {
        let mut bytes = Vec::new();
        let seq = self.session.ask(request, &mut bytes);
        cluster.client_sends(0, self.conn, &bytes);
        seq
    }

    fn heard(&mut self, cluster: &mut Cluster) -> Vec<Response> {
        self.session.push(&cluster.take(0, self.conn));
        std::iter::from_fn(|| self.session.response().unwrap()).map(|(_, response)| response).collect()
    }

    /// The error of a request that is answered at once.
    fn error(&mut self, cluster: &mut Cluster, request: &Request) -> String {
        self.heard(cluster);
        self.send(cluster, request);
        let Response::Answer(error) = self.heard(cluster).remove(0) else { panic!("the answer comes first") };
        error.to_string()
    }

    fn is_closed(&self, cluster: &Cluster) -> bool {
        cluster.hosts[0].closed.contains(&self.conn)
    }
}

fn is_grant(response: &Response) -> bool {
    matches!(response, Response::Record(Record::Lease(LeaseRecord::Held(_))))
}

fn lock(name: &str, duty: u64) -> Request {
    Request::Lock(Lock { name: name.into(), at_most: 1, wait: true, duty, ..Lock::default() })
}

fn event() -> Request {
    Request::Event(UserEvent { name: "deploy".into(), ..UserEvent::default() })
}

fn monitor() -> Request {
    Request::Monitor(Monitor { log_level: "DEBUG".into() })
}

/// Stores the password, and returns its index.
fn first_password(cluster: &mut Cluster) -> u64 {
    put(cluster, "shop/password", "first");
    ask(cluster, 0, "GET kv/shop/password", "").index.unwrap()
}

fn watch_password(index: u64, token: &str) -> Request {
    Request::Kv(KvRequest {
        action: "get".into(),
        key: "shop/password".into(),
        index,
        wait: 600_000_000_000,
        token: token.into(),
        ..KvRequest::default()
    })
}

#[test]
fn replaced_tokens_of_all_kinds_apply_at_a_reload() {
    let cluster = &mut agent();
    reload(cluster, &tokens("new"));
    for kind in ["", "-read", "-register", "-kv"] {
        for (age, status) in [("old", 403), ("new", 200)] {
            let reply = consul(cluster, &format!("{age}{kind}")).get(cluster, "/v1/catalog/nodes");
            assert_eq!(reply.status, status, "{age}{kind}");
        }
    }
    assert_eq!(Rpc::connect(cluster, 2, USER, "old").error(cluster, &Request::Members), REFUSED);
    assert_eq!(Rpc::connect(cluster, 3, USER, "new").error(cluster, &Request::Members), "");
}

#[test]
fn removed_tokens_that_would_open_the_agent_stay_until_a_restart() {
    let cluster = &mut agent();
    let mut client = Rpc::connect(cluster, 2, USER, "old");
    reload(cluster, &json!({}));
    for (token, status) in
        [("", 403), ("old", 200), ("old-read", 200), ("old-register", 403), ("old-kv", 403)]
    {
        assert_eq!(consul(cluster, token).get(cluster, "/v1/catalog/nodes").status, status, "{token}");
    }
    assert_has(&cluster.log_since(0, 0), "rpc_auth was removed, but its last value stays in force");
    client.send(cluster, &Request::Status(StatusOf::default()));
    cluster.pass(seconds(3));
    assert_has(&String::from_utf8_lossy(&cluster.take(0, 2)), "restart");
}

#[test]
fn rpc_connections_over_tcp_end_with_their_token() {
    let cluster = &mut cluster(&[json!({})]);
    let without_token = Rpc::connect(cluster, 2, USER, "");
    cluster.local_client(0, 3);
    reload(cluster, &tokens("old"));
    assert!(without_token.is_closed(cluster));

    let client = Rpc::connect(cluster, 4, Caller::Owner, "old");
    reload(cluster, &tokens("old"));
    assert!(!client.is_closed(cluster));
    reload(cluster, &tokens("new"));
    assert!(client.is_closed(cluster) && !cluster.hosts[0].closed.contains(&3));
}

#[test]
fn revoked_connection_only_keeps_and_releases_its_lock() {
    let cluster = &mut agent();
    let index = first_password(cluster);
    let mut holder = Rpc::connect(cluster, 2, USER, "old");
    let held = holder.send(cluster, &lock("job", 0));
    for request in
        [Request::Watch, monitor(), Request::Stream(Stream { filter: "*".into() }), watch_password(index, "")]
    {
        holder.send(cluster, &request);
    }
    cluster.pass(seconds(3));
    let mut waiter = Rpc::connect(cluster, 3, USER, "old");
    waiter.send(cluster, &lock("job", 0));
    holder.send(cluster, &Request::ListKeys);

    reload(cluster, &tokens("new"));
    assert!(waiter.is_closed(cluster));
    assert!(holder.heard(cluster).contains(&Response::Answer(REFUSED.into())));
    let mut successor = Rpc::connect(cluster, 4, USER, "new");
    successor.send(cluster, &lock("job", 0));
    successor.send(cluster, &event());
    put(cluster, "shop/password", "replacement");
    cluster.pass(seconds(40));
    let heard = holder.heard(cluster);
    assert!(!heard.is_empty() && heard.iter().all(is_grant), "{heard:?}");
    assert!(!successor.heard(cluster).iter().any(is_grant));
    for request in [Request::ListKeys, Request::Members, event(), lock("other", 0), lock("job", 1)] {
        assert_eq!(holder.error(cluster, &request), REFUSED);
    }

    assert_eq!(holder.error(cluster, &Request::Stop(Stop { stop: held })), "");
    cluster.pass(seconds(2));
    assert!(holder.is_closed(cluster) && successor.heard(cluster).iter().any(is_grant));
}

#[test]
fn revoked_guard_may_request_only_its_own_duty_again() {
    for (caller, is_guard) in [(Caller::Owner, true), (USER, false)] {
        let cluster = &mut agent();
        let mut guard = Rpc::connect(cluster, 2, caller, "old");
        let first = guard.send(cluster, &lock("vip", 1));
        guard.send(cluster, &Request::Stop(Stop { stop: first }));
        reload(cluster, &tokens("new"));
        assert_eq!(guard.is_closed(cluster), !is_guard);
        if is_guard {
            assert_eq!(guard.error(cluster, &lock("other", 1)), REFUSED);
            assert_eq!(guard.error(cluster, &Request::ListKeys), REFUSED);
            guard.send(cluster, &lock("vip", 1));
            cluster.pass(seconds(10));
            assert!(guard.heard(cluster).iter().any(is_grant));
        }
    }
}

#[test]
fn monitor_ends_when_rpc_changes_excludes_its_user() {
    let cluster = &mut cluster(&[json!({"rpc_changes": "anybody"})]);
    cluster.hosts[0].accounts = [(1000, ("alice", false)), (1001, ("vic", true))].into();
    let clients = [1000, 1001].map(|user| {
        let mut client = Rpc::connect(cluster, u64::from(user), Caller::User(user), "");
        assert_eq!(client.error(cluster, &monitor()), "");
        client
    });
    reload(cluster, &json!({"rpc_changes": "group"}));
    assert_eq!(clients.map(|client| client.is_closed(cluster)), [true, false]);
}

#[test]
fn watches_of_keys_end_only_if_they_lose_their_prefix() {
    let entry = |prefix: &str| json!({"token": "app", "prefix": prefix});
    for (remaining, is_kept) in
        [(json!([]), false), (json!([entry("blog/")]), false), (json!([entry("shop/")]), true)]
    {
        let cluster = &mut initialized(&[json!({"kv_tokens": [entry("shop/"), entry("blog/")]})]);
        let index = first_password(cluster);
        let mut program = Rpc::connect(cluster, 2, USER, "");
        program.send(cluster, &watch_password(index, "app"));
        let watchers =
            ["shop/password?raw", "shop/?recurse", "sho?recurse", "/shop/password?raw"].map(|target| {
                let client = consul(cluster, "app");
                client.send(cluster, &format!("GET /v1/kv/{target}&index={index}"), "");
                client
            });
        cluster.pass(seconds(1));

        reload(cluster, &json!({"kv_tokens": remaining}));
        put(cluster, "shop/password", "replacement");
        for watcher in &watchers {
            assert_eq!(outcome(cluster, watcher).status, if is_kept { 200 } else { 403 }, "{remaining}");
        }
        let heard = String::from_utf8_lossy(&cluster.take(0, 2)).into_owned();
        assert_eq!([heard.contains("replacement"), heard.contains("permission denied")], [is_kept, !is_kept]);
    }
}

#[test]
fn event_streams_and_catalog_watches_end_with_their_token() {
    let cluster = &mut agent();
    let watchers = [(10, "old-read"), (11, "old")].map(|(conn, token)| {
        assert_has(&http(cluster, conn, "/v1/events", token), "200 OK");
        let client = consul(cluster, token);
        let index = client.get(cluster, "/v1/catalog/nodes").index.unwrap();
        client.send(cluster, &format!("GET /v1/catalog/nodes?index={index}"), "");
        client
    });

    reload(cluster, &json!({"rpc_auth": "old", "http_read_token": "new-read"}));
    assert_eq!(watchers.map(|client| client.reply(cluster).map(|reply| reply.status)), [Some(403), None]);
    Rpc::connect(cluster, 2, USER, "old").send(cluster, &event());
    cluster.pass(seconds(5));
    assert_eq!([10, 11].map(|conn| cluster.page(0, conn).contains("deploy")), [false, true]);
    assert!(cluster.hosts[0].closed.contains(&10));
    // The web UI reconnects, and this status makes it ask for a token.
    assert_has(&http(cluster, 12, "/v1/events", "old-read"), "HTTP/1.1 401");
}

#[test]
fn unread_response_is_cut_off_with_its_token() {
    let cluster = &mut agent();
    for key in ["shop/first", "shop/second"] {
        put(cluster, key, &"x".repeat(500_000));
    }
    cluster.hosts[0].drains = false;
    consul(cluster, "old-kv").send(cluster, "GET /v1/kv/shop/?recurse", "");
    cluster.pass(seconds(1));
    for (age, closed) in [("old", 0), ("new", 1)] {
        cluster.hosts[0].closed.clear();
        reload(cluster, &tokens(age));
        assert_eq!(cluster.hosts[0].closed.len(), closed, "{age}");
    }
}

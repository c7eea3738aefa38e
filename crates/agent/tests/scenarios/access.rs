//! Who may do what over RPC and the Consul API: each kind of client with each kind of request.

use crate::lab::cluster::Cluster;
use crate::lab::consul::Client;
use crate::lab::{self, Lab, config};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_config::{Changes, File, Settings, values};
use villein_core::time::Duration;
use villein_model::io::{Caller, Conn, ConnEvent};
use villein_rpc::framing::Limits;
use villein_rpc::request::{self, Request};
use villein_rpc::response::{FromReply, Stats};
use villein_rpc::{Objects, ResponseHeader};

const HOST: &str = "127.0.0.1:40000";
const OTHER_HOST: &str = "10.0.0.9:40000";
const SOCKET: &str = "0.0.0.0:0";
const CATALOG_SOCKET: &str = "0.0.0.0:1";

/// Users of the host.
const MEMBER: u32 = 1001;
const RUNNER: u32 = 1002;
const ALICE: u32 = 1003;
/// A user whom the databases are asked for without an end.
const SLOW: u32 = 1004;

/// What an agent says to clients that may not do something.
const REFUSALS: [&str; 3] = [
    "run the command with sudo, or join the group villein",
    "its token (rpc_auth) is required",
    "Authentication required",
];

/// One request of each kind: those that read, those that change something, and those that need a key.
fn requests() -> [Vec<Request>; 3] {
    let key = || request::Key { key: "PZYYYaNJvYIOp6awK+uByldcQ9+nnGgYR1a/96FEPfE=".into() };
    let gone = request::ForceLeave { node: "gone".into(), ..request::ForceLeave::default() };
    let query = |name: &str| request::Query { name: name.into(), ..request::Query::default() };
    [
        vec![
            Request::Members,
            Request::MembersFiltered(request::MemberFilter::default()),
            Request::Stats,
            Request::GetCoordinate(request::CoordinateOf::default()),
            Request::Stream(request::Stream { filter: "*".into() }),
            Request::Duties,
            Request::Why(request::Why::default()),
            Request::Doctor(request::Doctor::default()),
            Request::Query(query("_serf_ping")),
            Request::Stop(request::Stop::default()),
        ],
        vec![
            Request::Event(request::UserEvent { name: "deploy".into(), ..request::UserEvent::default() }),
            Request::Query(query("load")),
            Request::Respond(request::Respond::default()),
            Request::Tags(request::TagChange::default()),
            Request::Drain(request::Drain::default()),
            Request::DrainService(request::DrainService::default()),
            Request::Heed(request::Heed::default()),
            Request::Join(request::Join::default()),
            Request::ForceLeave(gone),
            Request::Lock(request::Lock::default()),
            Request::LockState(request::LockState::default()),
            Request::Monitor(request::Monitor { log_level: "INFO".into() }),
            Request::Leave,
        ],
        vec![
            Request::ListKeys,
            Request::InstallKey(key()),
            Request::UseKey(key()),
            Request::RemoveKey(key()),
            Request::Exec(request::Exec { node: "alpha".into(), ..request::Exec::default() }),
            Request::Ended(request::Ended::default()),
        ],
    ]
}

/// An agent with users, and a client that has shaken hands.
fn lab(config: Settings, (from, caller): (&str, Caller)) -> Lab {
    let mut lab = Lab::new(config);
    lab.accounts = [(MEMBER, ("vic", true)), (RUNNER, ("deploy", false)), (ALICE, ("alice", false))].into();
    let from = from.parse().expect("it is an address");
    lab.give(Input::Conn { conn: Conn::Rpc(1), event: ConnEvent::Client { from, caller } });
    lab.request(1, 0, &Request::Handshake(request::Handshake { version: 1 }));
    lab.take(1);
    lab
}

fn with(changes: Changes, token: &str) -> Settings {
    let runner = File { exec_user: Some("deploy".into()), ..File::default() };
    let exec = values::exec(&runner).expect("it is right");
    config().with(|dynamic| {
        dynamic.rpc_changes = changes;
        dynamic.rpc_auth = token.into();
        dynamic.exec = exec;
    })
}

/// Whether the client gets another answer than that it may not do this.
fn may(lab: &mut Lab, request: &Request) -> bool {
    lab.request(1, 7, request);
    is_allowed(lab)
}

fn is_allowed(lab: &mut Lab) -> bool {
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&lab.take(1));
    // Some requests are answered later.
    let Some(header) = objects.next_object().expect("it follows the protocol") else { return true };
    let ResponseHeader { seq, error } = ResponseHeader::decode(header).expect("it is a header");
    assert_eq!(seq, 7);
    !REFUSALS.iter().any(|refusal| error.to_string().contains(refusal))
}

#[test]
fn rpc_permissions_match_the_table() {
    let requests = requests();
    let (root, stranger) = ((HOST, Caller::Owner), (OTHER_HOST, Caller::Unknown));
    let user = |number| (HOST, Caller::User(number));
    let on_socket = (SOCKET, Caller::Owner);
    for (changes, token, client, expected) in [
        (Changes::Anybody, "", root, [true, true, true]),
        (Changes::Anybody, "", on_socket, [true, true, true]),
        (Changes::Anybody, "", user(MEMBER), [true, true, true]),
        (Changes::Anybody, "", user(RUNNER), [true, true, false]),
        (Changes::Anybody, "", user(ALICE), [true, true, false]),
        (Changes::Anybody, "", stranger, [true, true, false]),
        (Changes::Group, "", root, [true, true, true]),
        (Changes::Group, "", on_socket, [true, true, true]),
        (Changes::Group, "", user(MEMBER), [true, true, true]),
        (Changes::Group, "", user(RUNNER), [true, true, false]),
        (Changes::Group, "", user(ALICE), [true, false, false]),
        (Changes::Group, "", stranger, [true, false, false]),
        // Where a token is set, it is all that counts on TCP.
        (Changes::Anybody, "sekret", root, [false, false, false]),
        (Changes::Anybody, "sekret", on_socket, [true, true, true]),
        (Changes::Group, "sekret", stranger, [false, false, false]),
    ] {
        for (requests, expected) in requests.iter().zip(expected) {
            for request in requests {
                let mut lab = lab(with(changes, token), client);
                assert_eq!(may(&mut lab, request), expected, "{changes:?} {token} {client:?} {request:?}");
            }
        }
    }
    for request in requests.iter().flatten() {
        let mut lab = lab(with(Changes::Group, "sekret"), stranger);
        lab.request(1, 1, &Request::Auth(request::Auth { auth_key: "sekret".into() }));
        lab.take(1);
        assert!(may(&mut lab, request), "{request:?}");
    }
}

#[test]
fn empty_token_without_rpc_auth_grants_nothing() {
    for client in [(HOST, Caller::User(ALICE)), (OTHER_HOST, Caller::Unknown)] {
        let mut lab = lab(with(Changes::Group, ""), client);
        assert!(may(&mut lab, &Request::Auth(request::Auth { auth_key: "".into() })));
        assert!(!may(&mut lab, &Request::ListKeys), "{client:?}");
    }
}

#[test]
fn config_needs_full_access() {
    let mut request = Vec::new();
    Request::Config.encode(7, &mut request);
    for (client, expected) in [
        ((HOST, Caller::Owner), true),
        ((HOST, Caller::User(MEMBER)), true),
        ((HOST, Caller::User(RUNNER)), false),
        ((HOST, Caller::User(ALICE)), false),
        ((OTHER_HOST, Caller::Unknown), false),
    ] {
        let mut lab = lab(with(Changes::Anybody, ""), client);
        lab.client_sends(1, &request);
        assert_eq!(is_allowed(&mut lab), expected, "{client:?}");
    }
}

#[test]
fn audit_without_full_access_is_denied() {
    let mut request = Vec::new();
    Request::Audit(request::Doctor::default()).encode(7, &mut request);
    for client in [(HOST, Caller::User(RUNNER)), (HOST, Caller::User(ALICE)), (OTHER_HOST, Caller::Unknown)] {
        let mut lab = lab(with(Changes::Anybody, ""), client);
        lab.client_sends(1, &request);
        assert!(!is_allowed(&mut lab), "{client:?}");
    }
}

#[test]
fn awaiting_a_drain_needs_write_permission() {
    let mut request = Vec::new();
    Request::AwaitDrain(request::Heed::default().into()).encode(7, &mut request);
    for (changes, token, client, expected) in [
        (Changes::Anybody, "", (HOST, Caller::User(ALICE)), true),
        (Changes::Group, "", (HOST, Caller::User(RUNNER)), true),
        (Changes::Group, "", (HOST, Caller::User(ALICE)), false),
        (Changes::Group, "", (OTHER_HOST, Caller::Unknown), false),
        (Changes::Anybody, "sekret", (HOST, Caller::Owner), false),
        (Changes::Anybody, "sekret", (SOCKET, Caller::Owner), true),
    ] {
        let mut lab = lab(with(changes, token), client);
        lab.client_sends(1, &request);
        assert_eq!(is_allowed(&mut lab), expected, "{changes:?} {token} {client:?}");
    }
}

const REGISTRATION: &str = r#"{"Name": "app", "Port": 90, "Check": {"TTL": "1h"}}"#;

/// Each route of the Consul API with its body: those that read, those about registrations, and those that change the host.
const CONSUL_ROUTES: [&[(&str, &str)]; 3] = [
    &[
        ("GET /v1/catalog/services", ""),
        ("GET /v1/catalog/service/web", ""),
        ("GET /v1/catalog/nodes", ""),
        ("GET /v1/catalog/node/alpha", ""),
        ("GET /v1/catalog/datacenters", ""),
        ("GET /v1/health/service/web", ""),
        ("GET /v1/health/checks/web", ""),
        ("GET /v1/health/node/alpha", ""),
        ("GET /v1/health/state/any", ""),
        ("GET /v1/agent/self", ""),
        ("GET /v1/agent/members", ""),
        ("GET /v1/agent/services", ""),
        ("GET /v1/agent/service/web", ""),
        ("GET /v1/agent/checks", ""),
    ],
    &[
        ("PUT /v1/agent/service/register", r#"{"Name": "other", "Port": 91, "Check": {"TTL": "1m"}}"#),
        ("PUT /v1/agent/check/pass/service:app", ""),
        ("PUT /v1/agent/check/warn/service:app", ""),
        ("PUT /v1/agent/check/fail/service:app", ""),
        ("PUT /v1/agent/check/update/service:app", r#"{"Status": "passing"}"#),
        ("PUT /v1/agent/service/maintenance/app?enable=true", ""),
        ("PUT /v1/agent/service/deregister/app", ""),
    ],
    &[
        ("PUT /v1/agent/service/maintenance/web?enable=true", ""),
        ("PUT /v1/agent/maintenance?enable=true", ""),
    ],
];

/// An agent with these tokens, the configured service `web`, and the registration `app`.
fn with_consul(mut config: Value) -> Cluster {
    (config["node_name"], config["consul_addr"]) = ("alpha".into(), json!(["0.0.0.0:8500"]));
    config["services"] = json!([{"name": "web", "port": 80}]);
    let mut cluster = Cluster::default();
    let at = cluster.add_configured(1, &config, None);
    cluster.begin(at);
    cluster.pass(Duration::from_secs(5));
    let reply =
        Client::local(&mut cluster, at).ask(&mut cluster, "PUT /v1/agent/service/register", REGISTRATION);
    assert_eq!(reply.status, 200, "{reply:?}");
    cluster
}

fn all_tokens() -> Value {
    json!({"rpc_auth": "admin", "http_read_token": "reader", "http_register_token": "registrar"})
}

#[test]
fn consul_permissions_match_the_table() {
    let only_registrar = || json!({"http_register_token": "registrar"});
    for (tokens, from, token, expected) in [
        (json!({}), SOCKET, "", [true, true, true]),
        (json!({}), HOST, "", [true, false, false]),
        (json!({}), HOST, "left-over", [true, false, false]),
        (json!({}), OTHER_HOST, "", [false, false, false]),
        (only_registrar(), HOST, "", [true, false, false]),
        (only_registrar(), OTHER_HOST, "", [false, false, false]),
        (only_registrar(), OTHER_HOST, "registrar", [true, true, false]),
        (all_tokens(), SOCKET, "", [true, true, true]),
        (json!({"http_register_loopback": true}), CATALOG_SOCKET, "", [true, false, false]),
        (all_tokens(), CATALOG_SOCKET, "", [true, false, false]),
        (all_tokens(), CATALOG_SOCKET, "reader", [true, false, false]),
        (all_tokens(), CATALOG_SOCKET, "registrar", [true, true, false]),
        (all_tokens(), HOST, "", [false, false, false]),
        (all_tokens(), HOST, "wrong", [false, false, false]),
        (all_tokens(), OTHER_HOST, "reader", [true, false, false]),
        (all_tokens(), OTHER_HOST, "registrar", [true, true, false]),
        (all_tokens(), OTHER_HOST, "admin", [true, true, true]),
    ] {
        let cluster = &mut with_consul(tokens.clone());
        let headers = format!("Host: localhost\r\nX-Consul-Token: {token}");
        let checks = |cluster: &mut Cluster| Client::local(cluster, 0).get(cluster, "/v1/agent/checks").body;
        for (routes, is_allowed) in CONSUL_ROUTES.into_iter().zip(expected) {
            for (line, body) in routes {
                let before = checks(cluster);
                let reply = Client::connect(cluster, 0, from, &headers).ask(cluster, line, body);
                let case = format!("{tokens} {from} {token} {line}: {reply:?}");
                assert_eq!(reply.status, if is_allowed { 200 } else { 403 }, "{case}");
                let after = checks(cluster);
                assert_eq!(
                    after != before,
                    is_allowed && line.starts_with("PUT"),
                    "{case}\n{before}\n{after}"
                );
            }
        }
    }
}

#[test]
fn a_consul_token_may_be_in_three_places_and_allows_any_host_name() {
    let (open, closed) = (&mut with_consul(json!({})), &mut with_consul(all_tokens()));
    for (has_tokens, query, headers, status) in [
        (true, "?token=reader", "Host: localhost", 200),
        (true, "", "Host: localhost\r\nAuthorization: Bearer reader", 200),
        (true, "", "Host: host.docker.internal\r\nX-Consul-Token: reader", 200),
        (true, "", "Host: host.docker.internal\r\nX-Consul-Token: wrong", 403),
        (false, "", "Host: localhost", 200),
        (false, "", "Host: shop.example", 403),
        (false, "?token=any", "Host: shop.example", 403),
        (false, "", "Host: localhost\r\nOrigin: http://shop.example", 403),
    ] {
        let cluster = if has_tokens { &mut *closed } else { &mut *open };
        let reply =
            Client::connect(cluster, 0, HOST, headers).get(cluster, &format!("/v1/catalog/nodes{query}"));
        assert_eq!(reply.status, status, "{has_tokens} {query} {headers}: {reply:?}");
    }
}

#[test]
fn a_user_lookup_that_times_out_grants_nothing() {
    let mut lab = lab(with(Changes::Group, ""), (HOST, Caller::User(SLOW)));
    lab.request(1, 1, &Request::Members);
    assert!(!lab.take(1).is_empty(), "reading needs no look-up");
    lab.request(1, 2, &Request::Leave);
    lab.request(1, 3, &Request::Members);
    assert_eq!(lab.take(1), b"", "requests are answered in their order");
    lab.pass(Duration::from_secs(11));
    let answers = lab.take(1);
    assert!(lab::contains(&answers, b"run the command with sudo") && lab::contains(&answers, b"alpha"));
    assert_eq!(lab.exit, None);
    // The databases may still answer, and the user may have come into the group.
    let event = ConnEvent::Identified { name: "late", in_group: true };
    lab.give(Input::Conn { conn: Conn::Rpc(1), event });
    assert!(may(&mut lab, &Request::ListKeys));
}

#[test]
fn handler_commands_are_shown_only_with_write_permission() {
    for (changes, user, is_shown) in [
        (Changes::Anybody, ALICE, true),
        (Changes::Group, ALICE, false),
        (Changes::Group, MEMBER, true),
        (Changes::Group, RUNNER, true),
    ] {
        let handlers = lab::handlers(&["user:deploy=curl https://hook/sekret"]);
        let mut lab =
            lab(with(changes, "").with(|dynamic| dynamic.handlers = handlers), (HOST, Caller::User(user)));
        lab.request(1, 1, &Request::Stats);
        let mut objects = Objects::new(Limits::RESPONSE);
        objects.push(&lab.take(1));
        objects.next_object().expect("it follows the protocol").expect("it is answered");
        let stats = objects.next_object().expect("it follows the protocol").expect("a body follows");
        let stats = Stats::from_reply(stats).expect("these are sections");
        let shown = format!("{:?}{:?}", stats[&b"handlers"[..]], stats[&b"event_handlers"[..]]);
        assert_eq!(
            shown.matches("sekret").count(),
            if is_shown { 2 } else { 0 },
            "{changes:?} {user}: {shown}"
        );
        assert!(shown.contains("user:deploy") && shown.contains("runs=0"), "{shown}");
    }
}

#[test]
fn wrong_tokens_are_logged_once_a_minute_and_close_the_connection() {
    let wrong = Request::Auth(request::Auth { auth_key: "guess".into() });
    let mut lab = lab(with(Changes::Anybody, "sekret"), (OTHER_HOST, Caller::Unknown));
    for seq in 1..=3 {
        assert!(lab.closed.is_empty(), "people mistype");
        lab.request(1, seq, &wrong);
        assert!(lab::contains(&lab.take(1), b"Invalid authentication token"));
    }
    assert_eq!(lab.closed, [1]);
    for conn in 2..100 {
        lab.client(conn);
        lab.request(conn, 1, &wrong);
    }
    lab.pass(Duration::from_secs(61));
    lab.client(100);
    lab.request(100, 1, &wrong);
    let lines: Vec<&str> = lab.printed.lines().filter(|line| line.contains("Invalid token")).collect();
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(lines[0].ends_with("from 10.0.0.9:40000 (1 so far)"), "{lines:?}");
    assert!(lines[1].ends_with("from 127.0.0.1:40100 (102 so far)"), "{lines:?}");
}

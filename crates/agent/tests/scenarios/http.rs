//! HTTP clients of agents on a simulated network: what they get, however their requests come and however they read.

use crate::lab::cluster::{Cluster, config_of};
use villein_agent::io::Input;
use villein_config::Settings;
use villein_config::entry::handler::Handler;
use villein_core::time::Duration;
use villein_model::io::{Conn, ConnEvent, Signal};
use villein_rpc::request::{Lock, Why};
use villein_rpc::response::{Account, FromReply};
use villein_rpc::{Limits, Objects, Request};

const SECOND: Duration = Duration::from_secs(1);
const NEAR: &str = "127.0.0.1:40000";
const SOCKET: &str = "0.0.0.0:0";

fn two() -> Cluster {
    let mut cluster = Cluster::new([config_of("alpha", 1), config_of("beta", 2)]);
    cluster.join(1, 0);
    cluster.pass(SECOND * 5);
    cluster
}

fn get(path: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").into_bytes()
}

/// The records in a stream of chunks.
fn records(page: &str) -> Vec<serde_json::Value> {
    page.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .filter(serde_json::Value::is_object)
        .collect()
}

#[test]
fn a_request_may_come_in_any_pieces() {
    let mut cluster = two();
    let requests = [get("/livez"), get("/v1/members?name=beta"), get("/readyz")].concat();
    cluster.browse(0, 0, NEAR, &requests);
    // A pipelined request waits for the next tick, which is due at once.
    cluster.pass(Duration::ZERO);
    let whole = cluster.page(0, 0);
    assert_eq!(whole.matches("HTTP/1.1 200 OK").count(), 3);
    assert!(whole.contains("\"name\":\"beta\"") && !whole.contains("\"name\":\"alpha\""), "{whole}");
    for cut in 1..requests.len() {
        cluster.browse(0, cut as u64, NEAR, &requests[..cut]);
        cluster.browse_on(0, cut as u64, &requests[cut..]);
        cluster.pass(Duration::ZERO);
        assert_eq!(cluster.page(0, cut as u64), whole, "{cut}");
    }
}

#[test]
fn a_misspelt_parameter_selects_no_member() {
    let mut cluster = two();
    for (conn, (path, status)) in [
        ("/v1/members?stauts=alive", 400),
        ("/v1/members?status=aliv", 400),
        ("/v1/members?status=alive%7Cfailed", 200),
        ("/v1/targets?port=9100&role=web", 400),
        ("/v1/services?reasons=yes", 400),
        ("/v1/services?host=", 400),
        ("/v1/services?brief=true&reasons=true", 400),
        ("/v1/services?state=healthy", 200),
        ("/v1/services?history=yes", 400),
        ("/v1/duties/", 400),
        ("/v1/duties/nosuch", 404),
        ("/v1/problems/nosuch", 404),
        ("/v1/problems/host-failed", 200),
        ("/livez?x", 400),
        ("/?x", 200),
    ]
    .into_iter()
    .enumerate()
    {
        cluster.browse(0, conn as u64, NEAR, &get(path));
        let page = cluster.page(0, conn as u64);
        assert!(page.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {page}");
    }
}

#[test]
fn a_stream_begins_with_the_state_and_goes_on_after_a_pause() {
    let mut cluster = two();
    cluster.browse(0, 1, NEAR, &get("/v1/events"));
    let first = records(&cluster.page(0, 1));
    assert_eq!((first.len(), &first[0]["type"], &first[0]["self"]), (1, &"members".into(), &"alpha".into()));
    assert_eq!(first[0]["members"].as_array().map(Vec::len), Some(2));
    let fire = |name: &str| {
        format!("POST /v1/events/{name} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\nhi")
            .into_bytes()
    };
    cluster.browse(0, 2, SOCKET, &fire("one"));
    cluster.browse_on(0, 2, &fire("two"));
    cluster.pass(SECOND * 2);
    let more = records(&cluster.page(0, 1));
    let names: Vec<_> = more
        .iter()
        .map(|record| (record["type"].clone(), record["name"].clone(), record["payload"].clone()))
        .collect();
    assert_eq!(names, ["one", "two"].map(|name| ("user".into(), name.into(), "hi".into())));
    // A client that comes back with the identifier of the first event gets the second, and no state.
    let id = more[0]["id"].as_str().expect("it has one").to_owned();
    cluster.browse(0, 3, NEAR, &get(&format!("/v1/events?since={id}")));
    assert_eq!(records(&cluster.page(0, 3)), more[1..]);
    cluster.browse(0, 4, NEAR, &get("/v1/events?since=gone-7"));
    let told = records(&cluster.page(0, 4));
    assert_eq!((&told[0]["type"], &told[0]["missed"]), (&"members".into(), &true.into()));
    // A browser gets the same in the form of its own.
    let asked = format!(
        "GET /v1/events HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\nLast-Event-ID: {id}\r\n\r\n"
    );
    cluster.browse(0, 5, NEAR, asked.as_bytes());
    let page = cluster.page(0, 5);
    assert!(
        page.contains("Content-Type: text/event-stream")
            && page.contains(&format!("id: {}\ndata: {{", more[1]["id"].as_str().expect("it has one"))),
        "{page}"
    );
    cluster.give(1, Input::Signal(Signal::Interrupt));
    cluster.pass(SECOND * 3);
    assert_eq!(records(&cluster.page(0, 1))[0]["type"], "member-leave");
}

#[test]
fn a_stream_that_began_during_a_brief_failure_gets_the_state_again() {
    let mut cluster = two();
    cluster.hosts[1].side = 1;
    while cluster.alive()[0] == 2 {
        cluster.pass(SECOND / 10);
    }
    cluster.browse(0, 1, NEAR, &get("/v1/events"));
    cluster.hosts[1].side = 0;
    cluster.join(1, 0);
    cluster.pass(SECOND * 5);
    let of_beta = |record: &serde_json::Value| {
        let beta = record["members"].as_array()?.iter().find(|member| member["name"] == "beta")?;
        Some(format!("{} {}", record["type"].as_str()?, beta["status"].as_str()?))
    };
    let seen: Vec<String> = records(&cluster.page(0, 1)).iter().filter_map(of_beta).collect();
    assert_eq!(seen, ["members failed", "members alive"]);
}

#[test]
#[ignore = "slow"]
fn a_client_that_does_not_read_loses_only_its_own_stream_but_not_to_one_burst() {
    let mut config = config_of("alpha", 1);
    // Only the native dialect has long events.
    config.node.native = true;
    let mut cluster = Cluster::new([config]);
    cluster.browse(0, 1, NEAR, &get("/v1/events"));
    cluster.hosts[0].drains = false;
    // JSON takes six bytes for each of these.
    let body = "\u{1}".repeat(65_000);
    let request =
        format!("POST /v1/events/load HTTP/1.1\r\nHost: localhost\r\nContent-Length: 65000\r\n\r\n{body}");
    let fire = |cluster: &mut Cluster, conns: std::ops::Range<u64>| {
        for conn in conns {
            cluster.browse(0, conn, SOCKET, request.as_bytes());
            cluster.give(0, Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Failed("done") });
        }
    };

    // The events behind a gap are released within one input, so even the quickest client reads nothing between them.
    let burst = villein_agent::limits::STREAM_BACKLOG_BYTES / (6 * body.len()) + 5;
    fire(&mut cluster, 100..100 + burst as u64);
    cluster.hosts[0].drains = true;
    cluster.give(0, Input::Conn { conn: Conn::Http(1), event: ConnEvent::Drained });
    assert_eq!(cluster.page(0, 1).matches("\"load\"").count(), burst);

    cluster.hosts[0].drains = false;
    fire(&mut cluster, 1000..1000 + burst as u64);
    assert!(!cluster.hosts[0].closed.contains(&1), "it has a second to catch up");
    cluster.pass(SECOND);
    assert!(cluster.hosts[0].closed.contains(&1));
    assert!(cluster.log_since(0, 0).contains("closed an HTTP event stream: the client is not reading it"));
    cluster.hosts[0].drains = true;
    cluster.browse(0, 2, NEAR, &get("/livez"));
    assert!(cluster.page(0, 2).starts_with("HTTP/1.1 200"));
}

#[test]
fn a_query_ends_with_the_members_that_did_not_answer() {
    let mut cluster = two();
    cluster.hosts[1].side = 1;
    cluster.browse(0, 1, SOCKET, b"POST /v1/queries/load?timeout=2s HTTP/1.1\r\nHost: localhost\r\n\r\n");
    cluster.pass(SECOND * 3);
    let page = cluster.page(0, 1);
    let all = records(&page);
    let last = all.last().expect("there is an end");
    assert_eq!(
        (&last["type"], &last["acks"], &last["silent"]),
        (&"done".into(), &1.into(), &serde_json::json!(["beta"])),
        "{page}"
    );
    assert!(page.ends_with("0\r\n\r\n"));
    cluster.browse_on(0, 1, &get("/livez"));
    assert!(cluster.page(0, 1).starts_with("HTTP/1.1 200"), "the connection goes on");
}

#[test]
fn idle_clients_are_closed_and_streams_are_not() {
    let mut cluster = two();
    cluster.browse(0, 1, NEAR, b"GET / HT");
    cluster.browse(0, 2, NEAR, &get("/v1/events"));
    cluster.page(0, 2);
    for _ in 0..8 {
        cluster.pass(SECOND * 10);
        cluster.browse_on(0, 1, b"x");
    }
    assert_eq!(cluster.hosts[0].closed, [1]);
    assert!(cluster.page(0, 2).contains("1\r\n\n\r\n"), "a sign of life");
}

#[test]
fn wrong_tokens_are_counted_and_close_the_connection() {
    let mut cluster =
        Cluster::new([config_of("alpha", 1).with(|dynamic| dynamic.http_read_token = "sekret".into())]);
    let ask = |token: &str| {
        format!("GET /v1/info HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n")
            .into_bytes()
    };
    for (conn, token, expected, closes) in
        [(1, "guess", "401", true), (2, "sekret", "200", false), (3, "", "401", false)]
    {
        cluster.browse(0, conn, NEAR, &ask(token));
        cluster.browse_on(0, conn, &ask(token));
        assert!(!cluster.hosts[0].closed.contains(&conn), "{token}");
        cluster.browse_on(0, conn, &ask(token));
        assert_eq!(cluster.page(0, conn).matches(&format!("HTTP/1.1 {expected}")).count(), 3, "{token}");
        assert_eq!(cluster.hosts[0].closed.contains(&conn), closes, "{token}");
    }
    assert_eq!(cluster.log_since(0, 0).matches("Invalid token").count(), 1);
    cluster.browse(0, 4, SOCKET, &ask("guess"));
    let info = cluster.page(0, 4);
    assert!(info.contains("\"tokens\":\"3\""), "{info}");
}

#[test]
fn handler_commands_are_shown_only_with_write_permission() {
    let handlers = vec![Handler::parse(b"user:deploy=curl https://hook/sekret").expect("it is right")];
    let mut cluster = Cluster::new([config_of("alpha", 1).with(|dynamic| dynamic.handlers = handlers)]);
    for (conn, from, shown) in [(1, NEAR, 0), (2, SOCKET, 2)] {
        cluster.browse(0, conn, from, &get("/v1/info"));
        let info = cluster.page(0, conn);
        assert_eq!(info.matches("sekret").count(), shown, "{info}");
        assert!(info.contains("user:deploy"), "{info}");
    }
}

fn post(path: &str) -> Vec<u8> {
    format!("POST {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").into_bytes()
}

#[test]
fn a_stream_resumes_after_a_restart_or_reports_that_it_cannot() {
    for (signal, pause, expected) in [
        (Some(Signal::Terminate), 3, "two three"),
        (Some(Signal::Interrupt), 9, "two three"),
        (Some(Signal::Terminate), 600, "missed two three"),
        (None, 3, "missed three"),
    ] {
        let mut config = Settings { answers_http: true, ..config_of("alpha", 1) };
        config.snapshot_path = Some("/s".into());
        let mut cluster = Cluster::new([config.clone()]);
        cluster.browse(0, 1, NEAR, &get("/v1/events"));
        cluster.browse(0, 2, SOCKET, &post("/v1/events/one?coalesce=false"));
        let seen = records(&cluster.page(0, 1));
        let [first, last] = [0, seen.len() - 1].map(|at| seen[at]["id"].as_str().expect("it has one"));
        cluster.browse_on(0, 2, &post("/v1/events/two?coalesce=false"));
        match signal {
            Some(signal) => cluster.give(0, Input::Signal(signal)),
            None => cluster.hosts[0].exit = Some(137),
        }
        cluster.pass(SECOND * pause);
        let at = cluster.start_with(config, cluster.hosts[0].files.clone());
        cluster.browse(at, 2, SOCKET, &post("/v1/events/three?coalesce=false"));
        assert!(!cluster.hosts[at].files.contains_key("/s.stream"), "a crash must not leave it");
        let again = format!("GET /v1/events?since={first} HTTP/1.0\r\nLast-Event-ID: {last}\r\n\r\n");
        cluster.browse(at, 1, NEAR, again.as_bytes());
        let told = records(&cluster.page(at, 1));
        let names = told
            .iter()
            .filter_map(|record| record.get("missed").map_or(record["name"].as_str(), |_| Some("missed")));
        assert_eq!(names.collect::<Vec<_>>().join(" "), expected, "{signal:?} {pause}");
        if !expected.starts_with("missed") {
            let ids = [last].into_iter().chain(told.iter().filter_map(|record| record["id"].as_str()));
            let numbers: Vec<u64> = ids.filter_map(|id| id.split_once('-')?.1.parse().ok()).collect();
            assert_eq!(numbers, (numbers[0]..).take(told.len() + 1).collect::<Vec<_>>());
        }
    }
}

#[test]
fn responses_follow_the_http_standards() {
    let mut cluster = two();
    let raw = |text: &str| format!("{}\r\n\r\n", text.replace('|', "\r\n")).into_bytes();
    let cases = [
        (get("/livez"), 200, " GMT\r\n", false),
        (raw("HEAD /v1/events HTTP/1.1|Host: a"), 200, "Date: ", false),
        (raw("HEAD /v1/events HTTP/1.0"), 200, "Connection: close", true),
        (raw("GET /livez HTTP/1.1|Host: a|Connection: TE, close"), 200, "Connection: close", true),
        (raw("GET /livez HTTP/1.1|Host: a|Connection: Close,TE|Connection: x"), 200, "is running", true),
        (raw("GET /livez HTTP/1.1|Host: a|Connection: keep-alive, Upgrade"), 200, "is running", false),
        (raw("GET /livez HTTP/1.1"), 400, "Host: localhost", true),
        (raw("GET /livez HTTP/1.0"), 200, "is running", true),
        (raw("GET /v1/events HTTP/1.1|Host: a|Last-Event-ID: "), 200, "\"missed\":false", false),
        (post("/v1/members"), 405, "Allow: GET, HEAD\r\n", false),
        (post("/v1/events"), 405, "/v1/events/NAME", false),
        (get("/v1/queries/load"), 405, "Allow: POST\r\n", false),
        (post("/v1/events/"), 400, "use /v1/events/NAME", false),
        (post("/v1/events/?coalesce=false"), 400, "the name is missing", false),
        (post("/v1/queries/"), 400, "use /v1/queries/NAME", false),
        (post("/v1/queries/load?node="), 400, "node= is empty", false),
        (post("/v1/queries/load?node=beta&node"), 400, "node= is empty", false),
        (post("/v1/queries/load?tag="), 400, "tag=NAME=EXPRESSION", false),
        (post("/v1/queries/load?tag=role="), 400, "use tag=role=^$", false),
        (post("/v1/queries/load?tag=a=b&tag=role%3D"), 400, "empty expression", false),
        (post("/v1/queries/load?tag=role=^$"), 200, "\"from\":\"alpha\"", false),
        (get("/v1/members?name=&tag=role="), 200, "beta", false),
    ];
    for ((request, status, part, closes), conn) in cases.into_iter().zip(1..) {
        cluster.browse(0, conn, SOCKET, &request);
        let (page, request) = (cluster.page(0, conn), String::from_utf8_lossy(&request));
        assert!(page.starts_with(&format!("HTTP/1.1 {status} ")) && page.contains(part), "{request}{page}");
        assert_eq!(cluster.hosts[0].closed.contains(&conn), closes, "{request}");
    }
    cluster.browse_on(0, 2, &get("/livez"));
    assert!(cluster.page(0, 2).starts_with("HTTP/1.1 200"), "a connection goes on after HEAD");
    cluster.browse(0, 99, SOCKET, &raw("POST /v1/events/x HTTP/1.0|Expect: 100-continue|Content-Length: 1"));
    assert_eq!(cluster.page(0, 99), "", "HTTP/1.0 has no status 100");
}

#[test]
fn prometheus_keeps_its_targets_while_the_cluster_is_not_reached() {
    let seeker = Settings { retry_join: vec!["127.0.0.2:7946".to_owned()], ..config_of("alpha", 1) };
    let mut cluster = Cluster::new([seeker]);
    cluster.pass(SECOND * 3);
    cluster.browse(0, 1, NEAR, &get("/v1/targets?port=9100"));
    assert!(cluster.page(0, 1).starts_with("HTTP/1.1 503"));
    let beta = cluster.start(config_of("beta", 2), villein_core::snapshot::Snapshot::default());
    cluster.join(beta, 0);
    cluster.pass(SECOND * 5);
    cluster.browse_on(0, 1, &get("/v1/targets?port=9100"));
    assert_eq!(cluster.page(0, 1).matches(":9100").count(), 2);
}

fn json(cluster: &mut Cluster, at: usize, path: &str) -> serde_json::Value {
    cluster.browse(at, 9, NEAR, &get(path));
    cluster.pass(SECOND * 3);
    records(&cluster.page(at, 9)).pop().expect("there is a response")
}

/// An agent with a snapshot, and two others that have joined it.
fn with_snapshot(answers_http: bool) -> (Cluster, Settings) {
    let mut config = Settings { answers_http, ..config_of("alpha", 1) };
    config.snapshot_path = Some("/s".into());
    let mut cluster = Cluster::new([config.clone(), config_of("beta", 2), config_of("gamma", 3)]);
    cluster.join(1, 0);
    cluster.join(2, 0);
    cluster.pass(SECOND * 10);
    (cluster, config)
}

#[test]
fn the_history_and_the_evidence_survive_a_crash() {
    let (mut cluster, config) = with_snapshot(true);
    cluster.hosts[1].exit = Some(137);
    cluster.pass(SECOND * 30);
    let before = json(&mut cluster, 0, "/v1/status?node=beta")["lists"].take();
    assert_eq!(before["changes"][0]["text"], "failed");
    cluster.hosts[0].exit = Some(137);
    cluster.pass(SECOND * 600);
    let at = cluster.start_with(config, cluster.hosts[0].files.clone());
    let after = json(&mut cluster, at, "/v1/status")["lists"]["changes"].take();
    assert_eq!(after[0]["text"], "started its agent");
    assert_eq!((&after[1]["name"], &after[1]["text"]), (&"beta".into(), &"failed".into()));
    let minute = |change: &serde_json::Value| change["time"].as_str().map(|time| time[..16].to_owned());
    assert_eq!(minute(&after[1]), minute(&before["changes"][0]));
    // The new agent knows no other one that it could ask.
    cluster.client(at, 1);
    cluster.request(at, 1, 1, &Request::Why(Why { node: "beta".into() }));
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(at, 1));
    objects.next_object().expect("there is a header");
    let body = objects.next_object().expect("it is complete").expect("there is a body");
    let Account { failures, traces, .. } = Account::from_reply(body).expect("it is an account");
    let kinds: Vec<String> = traces.iter().map(|trace| trace.kind.to_string()).collect();
    assert!(failures == 1 && kinds.len() > 1 && kinds.contains(&"failed".to_owned()), "{kinds:?}");
}

#[test]
fn the_history_is_written_rarely() {
    let take = |cluster: &mut Cluster| cluster.hosts[0].files.remove("/s.history").is_some();
    for answers_http in [true, false] {
        let (mut cluster, _) = with_snapshot(answers_http);
        let add_host = |cluster: &mut Cluster, number: u8| {
            let at = cluster.start_with(config_of(&format!("new{number}"), number), [].into());
            cluster.join(at, 0);
            cluster.pass(SECOND * 5);
        };
        assert!(!take(&mut cluster), "nothing has changed");
        add_host(&mut cluster, 4);
        assert_eq!(take(&mut cluster), answers_http);
        add_host(&mut cluster, 5);
        assert!(!take(&mut cluster), "the last write was less than a minute ago");
        cluster.pass(SECOND * 55);
        assert_eq!(take(&mut cluster), answers_http);
        add_host(&mut cluster, 6);
        cluster.give(0, Input::Signal(Signal::Terminate));
        cluster.pass(SECOND * 20);
        assert_eq!(take(&mut cluster), answers_http, "the exit does not wait");
    }
}

#[test]
fn duties_are_listed_with_their_voters() {
    assert_eq!(json(&mut two(), 0, "/v1/duties"), serde_json::json!({"duties": [], "voters": []}));
    let mut config = Settings { lease_voters: vec!["alpha".into()], ..config_of("alpha", 1) };
    config.node.native = true;
    let mut cluster = Cluster::new([config]);
    cluster.local_client(0, 1);
    cluster.pass(SECOND * 10);
    cluster.request(
        0,
        1,
        1,
        &Request::Lock(Lock { name: "vip".into(), at_most: 1, wait: true, ..Lock::default() }),
    );
    cluster.pass(SECOND * 10);
    let listed = json(&mut cluster, 0, "/v1/duties");
    assert_eq!(listed["voters"], serde_json::json!([{"node": "alpha", "votes": true, "why": ""}]));
    let duty = &listed["duties"][0];
    assert_eq!((&duty["name"], &duty["holders"][0]["node"]), (&"vip".into(), &"alpha".into()));
    assert_eq!(duty["lock"], true);
}

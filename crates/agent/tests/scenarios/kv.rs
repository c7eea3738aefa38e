//! Keys and sessions among whole agents: permissions, Consul's forms and timing, and templates without a quorum.

use crate::lab::cluster::Cluster;
use crate::lab::consul::{Client, Reply};
use crate::voters::{
    ask_on, assert_has, change, cluster, initialized, kill, problems, seconds, start, voters,
};
use serde_json::{Value, json};
use villein_model::io::Caller;
use villein_rpc::Request;
use villein_rpc::kv::{KvReply, KvRequest};
use villein_rpc::voters::Voters;

pub(crate) const NEAR: &str = "127.0.0.1:40000";
const CATALOG_SOCKET: &str = "0.0.0.0:1";

fn three_voters_and(more: &[Value]) -> Cluster {
    initialized(&[&[json!({}), json!({}), json!({})], more].concat())
}

pub(crate) fn begin(cluster: &mut Cluster, at: usize, line: &str, body: &str) -> Client {
    let client = Client::local(cluster, at);
    client.send(cluster, &line.replacen(' ', " /v1/", 1), body);
    client
}

#[track_caller]
pub(crate) fn outcome(cluster: &mut Cluster, client: &Client) -> Reply {
    let poll = |_| {
        cluster.pass(seconds(1) / 50);
        client.reply(cluster)
    };
    (0..350).find_map(poll).expect("it is answered within 7 s")
}

#[track_caller]
pub(crate) fn ask(cluster: &mut Cluster, at: usize, line: &str, body: &str) -> Reply {
    let client = begin(cluster, at, line, body);
    outcome(cluster, &client)
}

#[track_caller]
pub(crate) fn put(cluster: &mut Cluster, key: &str, value: &str) {
    assert_eq!(ask(cluster, 0, &format!("PUT kv/{key}"), value).body, "true");
}

fn session(cluster: &mut Cluster, at: usize, body: &str) -> String {
    ask(cluster, at, "PUT session/create", body).json()["ID"].as_str().expect("it has one").to_owned()
}

pub(crate) fn load_balancer(template: &str) -> Value {
    json!({"voter": false, "rejoin_after_leave": true, "/t": template, "files": [{"path": "/lb", "template": "/t", "reload": "reload"}]})
}

pub(crate) fn file(cluster: &Cluster, at: usize) -> String {
    cluster.hosts[at].files.get("/lb").map_or_default(ToString::to_string)
}

#[test]
fn large_tree_arrives_whole_without_the_keys_of_others() {
    let cluster = &mut initialized(&[json!({"kv_tokens": [{"token": "app", "prefix": "app/"}]})]);
    let value = "xyz".repeat(100_000);
    for (key, value) in [("all", "v"), ("app/a", &value), ("app/b", &value), ("app/c", "v"), ("apple", "v")] {
        put(cluster, key, value);
    }
    let client = Client::connect(cluster, 0, NEAR, "Host: localhost\r\nX-Consul-Token: app");
    let [plain, pretty, raw] = ["?recurse", "?recurse&pretty", "app/b?raw"].map(|target| {
        client.send(cluster, &format!("GET /v1/kv/{target}"), "");
        outcome(cluster, &client)
    });
    assert_eq!((&*plain.column("/Key"), plain.index.is_some()), ("app/a app/b app/c", true));
    assert_eq!(plain.json()[1]["Value"], "eHl6".repeat(100_000));
    assert_eq!(pretty.body, format!("{:#}\n", plain.json()));
    assert_eq!(raw.body, value);
}

#[test]
fn values_need_a_token_with_their_prefix() {
    let tokens = json!([{"token": "app", "prefix": "app/", "access": "write"}, {"token": "app", "prefix": "all/*"}, {"token": "ro", "prefix": "*"}]);
    let cluster = &mut initialized(&[
        json!({"kv_tokens": tokens, "http_read_token": "read", "http_register_loopback": true}),
    ]);
    for key in ["all/a", "app/a", "apple"] {
        put(cluster, key, "v");
    }
    let txn = |verb, key| {
        json!([{"KV": {"Verb": "set", "Key": "app/b"}}, {"KV": {"Verb": verb, "Key": key}}]).to_string()
    };
    for (token, line, body, status, text) in [
        ("", "GET /v1/kv/app/a", "", 403, "kv_tokens"),
        ("read", "GET /v1/kv/app/a", "", 403, "kv_tokens"),
        ("app", "GET /v1/kv/app/a?raw", "", 200, "v"),
        ("app", "GET /v1/kv/?keys", "", 200, r#"["all/a","app/a"]"#),
        ("app", "GET /v1/kv/apple", "", 403, "prefix"),
        ("app", "PUT /v1/kv/all/a", "", 403, "prefix"),
        ("app", "DELETE /v1/kv/app?recurse", "", 403, "prefix"),
        ("app", "PUT /v1/txn", &txn("get-tree", "app"), 403, "prefix"),
        ("app", "PUT /v1/txn", &txn("check-not-exists", "all/a"), 409, r#""OpIndex":1"#),
        ("app", "PUT /v1/session/create", "", 200, "ID"),
        ("app", "GET /v1/session/list", "", 403, "prefix"),
        ("ro", "PUT /v1/session/create", "", 403, "access"),
        ("ro", "GET /v1/kv/apple?raw", "", 200, "v"),
        ("ro", "GET /v1/catalog/nodes", "", 200, "n1"),
    ] {
        for from in [NEAR, CATALOG_SOCKET] {
            let client =
                Client::connect(cluster, 0, from, &format!("Host: localhost\r\nX-Consul-Token: {token}"));
            client.send(cluster, line, body);
            let reply = outcome(cluster, &client);
            assert!(reply.status == status && reply.body.contains(text), "{token} {line}: {reply:?}");
        }
    }
    cluster.client_of(0, 2, Caller::User(1000));
    for (token, key, is_allowed) in
        [("", "app/", false), ("guess", "app/", false), ("app", "app", false), ("app", "app/", true)]
    {
        let request = KvRequest {
            action: "get-tree".into(),
            key: key.into(),
            token: token.into(),
            ..KvRequest::default()
        };
        assert_eq!(
            ask_on::<KvReply>(cluster, (0, 2), &Request::Kv(request)).is_ok(),
            is_allowed,
            "{token} {key}"
        );
    }
}

#[test]
fn bad_requests_are_refused_with_their_reason() {
    let cluster = &mut initialized(&[json!({})]);
    let many = json!(vec![json!({"KV": {"Verb": "set", "Key": "a"}}); 65]).to_string();
    for (line, body, status, text) in [
        ("PUT kv/a", &*"x".repeat((512 << 10) + 1), 413, "too large: the limit is 512 KiB"),
        ("PUT kv/a", &"x".repeat(3 << 20), 413, "too large"),
        (&format!("PUT kv/{}", "k".repeat(4097)), "", 400, "4096 bytes"),
        ("PUT kv/", "", 400, "not empty"),
        ("PUT kv/%ff", "", 400, "UTF-8"),
        ("PUT kv/a?cas=x", "", 400, "cas must be"),
        ("PUT kv/a?cas=1&acquire=1", "", 400, "only one"),
        ("PUT kv/a?acquire=1", "", 500, "invalid session"),
        ("POST kv/a", "", 405, "PUT"),
        ("PUT txn", &many, 413, "64"),
        ("PUT txn", r#"[{"Node": {"Verb": "get"}}]"#, 400, "only KV"),
        ("PUT txn", r#"[{"KV": {"Verb": "set", "Key": "a", "Value": "?"}}]"#, 400, "base64"),
        ("PUT session/create", r#"{"TTL": "9s"}"#, 500, "Invalid Session TTL"),
        ("PUT session/create", r#"{"Checks": ["service:web"]}"#, 400, "give it a TTL"),
        ("PUT session/create", r#"{"Node": "other"}"#, 400, "not a member"),
        ("PUT session/renew/1", "", 404, "not found"),
    ] {
        let reply = ask(cluster, 0, line, body);
        assert!(reply.status == status && reply.body.contains(text), "{line}: {reply:?}");
    }
    assert_eq!(ask(cluster, 0, "GET kv/?keys", "").body, "[]");
}

#[test]
fn optional_keys_are_absent_until_init() {
    let cluster = &mut cluster(&[json!({"kv_optional": true})]);
    let absent = ask(cluster, 0, "GET kv/a", "");
    assert_eq!((absent.status, absent.index, ask(cluster, 0, "PUT kv/a", "").status), (404, Some(1), 501));
    let [short, long] =
        ["3s", "5m"].map(|wait| begin(cluster, 0, &format!("GET kv/a?index=1&wait={wait}"), ""));
    assert_eq!(outcome(cluster, &short).status, 404);
    assert!(long.reply(cluster).is_none());
    assert!(change(cluster, 0, "init", &[]).is_ok());
    assert_eq!(outcome(cluster, &long).status, 404);
}

#[test]
fn lost_quorum_leaves_stale_reads_and_recovery_keeps_the_data() {
    let cluster = &mut three_voters_and(&[json!({"voter": false})]);
    let id = session(cluster, 3, r#"{"TTL": "1m"}"#);
    put(cluster, &format!("a?acquire={id}"), "one");
    let index = ask(cluster, 3, "GET kv/a", "").index.expect("it has one");
    let [strict, stale] =
        ["", "&stale"].map(|mode| begin(cluster, 3, &format!("GET kv/a?raw&index={index}{mode}"), ""));
    kill(cluster, 0);
    cluster.pass(seconds(10));
    assert!(strict.reply(cluster).is_none(), "an election ends no query");
    kill(cluster, 1);
    assert_eq!(outcome(cluster, &strict).status, 500);
    assert_has(&ask(cluster, 3, "PUT kv/a", "lost").body, "No cluster leader");
    assert_eq!(ask(cluster, 3, "GET kv/a?raw&stale", "").body, "one");
    assert!(change(cluster, 2, "recover", &["n1", "n2"]).expect("it is accepted").is_done);
    assert_eq!(ask(cluster, 3, &format!("PUT kv/a?release={id}"), "two").body, "true");
    assert_eq!(outcome(cluster, &stale).body, "two");
}

#[test]
fn host_that_reaches_no_voter_does_not_claim_that_there_is_no_leader() {
    let cluster = &mut three_voters_and(&[json!({"voter": false})]);
    cluster.hosts[3].side = 1;
    let reply = ask(cluster, 3, "GET kv/a", "");
    assert_eq!((reply.status, reply.body.contains("leader")), (500, false));
    assert_has(&reply.body, "no voter answers this host");
}

#[test]
fn long_key_upgrades_the_log_once_all_voters_are_up() {
    let cluster = &mut three_voters_and(&[]);
    let key = "k".repeat(4096);
    let log_version = |cluster: &mut Cluster| {
        ask_on::<Voters>(cluster, (0, 1), &Request::Voters).expect("all may list").log_version
    };
    kill(cluster, 2);
    cluster.pass(seconds(5));
    let refused = ask(cluster, 0, &format!("PUT kv/{key}"), "one");
    assert_eq!((refused.status, log_version(cluster)), (400, 1));
    assert_has(&refused.body, "512 bytes until all voters are up");
    assert_eq!(ask(cluster, 0, &format!("GET kv/{key}"), "").status, 404);

    let returned = start(cluster, 3, &json!({}), Some(2));
    cluster.join(returned, 0);
    cluster.pass(seconds(5));
    assert_eq!(log_version(cluster), 1, "only a write needs the upgrade");
    put(cluster, &key, "two");
    assert_eq!(
        (ask(cluster, returned, &format!("GET kv/{key}?raw"), "").body.as_str(), log_version(cluster)),
        ("two", 2)
    );
}

#[test]
#[ignore = "slow"]
fn copy_from_a_later_backup_is_reported_kept_and_replaced() {
    let cluster = &mut three_voters_and(&[]);
    let backups = [0, 1].map(|at| cluster.hosts[at].files.clone());
    put(cluster, "only-on-n3", "");
    cluster.pass(seconds(1));
    (0..3).for_each(|at| kill(cluster, at));
    for (at, files) in backups.into_iter().enumerate() {
        cluster.hosts[at].files = files;
    }
    let [one, two] = [1, 2].map(|number| start(cluster, number, &json!({}), Some(usize::from(number) - 1)));
    cluster.join(two, one);
    cluster.pass(seconds(5));
    assert_eq!(ask(cluster, one, "PUT kv/later", "kept").body, "true");
    let three = start(cluster, 3, &json!({}), Some(2));
    cluster.join(three, one);
    cluster.pass(seconds(60));

    assert_eq!(voters(cluster, one), "n1 n2 n3");
    assert_eq!(ask(cluster, three, "GET kv/later?raw&stale", "").body, "kept");
    assert!(cluster.hosts[three].file("/s.store/log.old").contains("only-on-n3"));
    assert_has(&problems(cluster, two), "and n3 had different contents");

    assert!(change(cluster, two, "dismiss", &[]).expect("it is accepted").is_done);
    cluster.pass(seconds(10));
    let remaining = problems(cluster, two);
    assert!(!remaining.contains("bad "), "{remaining}");
}

#[test]
fn failed_host_ends_only_its_sessions_without_a_ttl() {
    let cluster = &mut initialized(&[json!({}), json!({"voter": false})]);
    for (key, body) in [("host", "{}"), ("ttl", r#"{"ttl": "30s", "behavior": "delete"}"#)] {
        let id = session(cluster, 1, body);
        put(cluster, &format!("{key}?acquire={id}"), "");
    }
    let lock = format!("PUT kv/host?acquire={}", session(cluster, 0, ""));
    kill(cluster, 1);
    let mut times = [None; 4];
    for second in 0..70 {
        let next = cluster.now + seconds(1);
        let events = [
            cluster.alive()[0] == 1,
            !ask(cluster, 0, "GET kv/host", "").body.contains("Session"),
            ask(cluster, 0, &lock, "").body == "true",
            ask(cluster, 0, "GET kv/ttl", "").status == 404,
        ];
        times = std::array::from_fn(|at| times[at].or(events[at].then_some(second)));
        cluster.pass(next.since(cluster.now));
    }
    let [failed, released, acquired, deleted] = times.map(|time| time.expect("it happens"));
    assert!(
        (9..=11).contains(&(released - failed))
            && (15..=17).contains(&(acquired - released))
            && deleted >= 60,
        "{times:?}"
    );
}

#[test]
fn large_values_reach_new_voters_and_readers() {
    let cluster = &mut initialized(&[json!({}), json!({"voter": false})]);
    let value = "x".repeat(512 << 10);
    for key in ["a", "b", "c"] {
        assert_eq!(ask(cluster, 1, &format!("PUT kv/{key}"), &value).body, "true");
    }
    for number in [3, 4] {
        let at = start(cluster, number, &json!({}), None);
        cluster.join(at, 0);
    }
    cluster.pass(seconds(20));
    assert_eq!(voters(cluster, 1), "n1 n3 n4");
    kill(cluster, 0);
    assert_eq!(ask(cluster, 1, "GET kv/?recurse", "").column("/Key"), "a b c");
    assert!(ask(cluster, 1, "GET kv/c?raw", "").body == value, "the value differs");
}

#[test]
#[ignore = "slow"]
fn more_hosts_than_calls_write_and_read_long_values_at_once() {
    let cluster = &mut initialized(&[vec![json!({})], vec![json!({"voter": false}); 24]].concat());
    let value = "x".repeat(20_000);
    for (method, body, expected) in [("PUT", &*value, "true"), ("GET", "", &*value)] {
        let clients: Vec<_> =
            (0..75).map(|key| begin(cluster, key % 25, &format!("{method} kv/{key}?raw"), body)).collect();
        cluster.pass(seconds(1) / 5);
        assert!(
            clients.iter().all(|client| client.reply(cluster).is_some_and(|reply| reply.body == expected))
        );
    }
}

#[test]
#[ignore = "slow"]
fn nearly_full_store_is_a_problem() {
    let cluster = &mut initialized(&[json!({})]);
    for key in 0..103 {
        put(cluster, &key.to_string(), &"x".repeat(512 << 10));
    }
    cluster.pass(seconds(1));
    assert_has(&problems(cluster, 0), "nearly full: it has 80 % of the bytes");
}

#[test]
fn voter_with_a_slow_disk_is_a_problem_until_it_catches_up() {
    let cluster = &mut three_voters_and(&[]);
    cluster.hosts[2].log_delay = seconds(15);
    put(cluster, "a", "1");
    cluster.pass(seconds(11));
    assert_has(&problems(cluster, 1), "lags by more than 5 s on n3");
    cluster.hosts[2].log_delay = seconds(0);
    cluster.pass(seconds(11));
    assert_eq!(problems(cluster, 1), "");
}

#[test]
#[ignore = "slow"]
fn files_follow_their_key_whichever_follower_falls_behind() {
    let cluster = &mut three_voters_and(&vec![load_balancer("{{ kv('a', '') }}"); 4]);
    for follower in [1, 2] {
        // The load balancers have returned to their favourite voters by then.
        cluster.pass(seconds(25));
        cluster.hosts[follower].log_delay = seconds(20);
        put(cluster, "a", &follower.to_string());
        cluster.pass(seconds(7));
        assert_eq!([3, 4, 5, 6].map(|at| file(cluster, at)).concat(), follower.to_string().repeat(4));
        cluster.hosts[follower].log_delay = seconds(0);
    }
}

#[test]
fn host_that_takes_no_tcp_gets_a_certificate_and_an_error_for_a_longer_value() {
    let cluster = &mut initialized(&[json!({}), json!({"voter": false})]);
    put(cluster, "certificate", &"x".repeat(8000));
    put(cluster, "bundle", &"x".repeat(80_000));
    cluster.hosts[1].is_firewalled = true;
    assert_eq!(ask(cluster, 1, "GET kv/certificate?raw", "").body.len(), 8000);
    cluster.pass(seconds(11));
    assert_has(&ask(cluster, 1, "GET kv/bundle?stale", "").body, "TCP to this host may be blocked");
    assert_eq!(ask(cluster, 1, "GET kv/certificate?raw&stale", "").body.len(), 8000);
}

#[test]
fn file_follows_members_from_cached_values_after_a_restart_without_voters() {
    let config = load_balancer(
        "{{ kv('limit') }} {{ kv_tree('deny') | join }}{% for m in members %} {{ m.name }}={{ kv('w/' ~ m.name, 1) }}{% endfor %}",
    );
    let cluster = &mut initialized(&[json!({}), config.clone(), json!({"voter": false})]);
    assert_has(&problems(cluster, 1), "kv('limit')");
    for (key, value) in [("limit", "{{ 7 }}"), ("deny/x", ""), ("deny/y", ""), ("denying", ""), ("w/n3", "5")]
    {
        put(cluster, key, value);
    }
    cluster.pass(seconds(3));
    assert_eq!(file(cluster, 1), "{{ 7 }} xy n1=1 n2=1 n3=5");
    ask(cluster, 0, "DELETE kv/deny/x", "");
    cluster.pass(seconds(3));
    kill(cluster, 0);
    kill(cluster, 1);
    let [lb, new] = [(2, Some(1)), (4, None)].map(|(number, disk)| start(cluster, number, &config, disk));
    cluster.join(new, 2);
    cluster.pass(seconds(60));
    assert_eq!((&*file(cluster, lb), &*file(cluster, new)), ("{{ 7 }} y n2=1 n3=5 n4=1", ""));
    let all = problems(cluster, lb);
    assert!(all.contains("uses defaults") && all.contains("cannot read its keys"), "{all}");
    let voter = start(cluster, 1, &json!({}), Some(0));
    cluster.join(voter, 2);
    assert_eq!(ask(cluster, voter, "PUT kv/w/n4", "9").body, "true");
    cluster.pass(seconds(10));
    assert_eq!([lb, new].map(|at| file(cluster, at)), ["{{ 7 }} y n1=1 n2=1 n3=5 n4=9"; 2]);
}

#[test]
fn file_that_reaches_no_voter_is_a_problem_until_it_follows_again() {
    let cluster = &mut initialized(&[json!({}), load_balancer("{{ kv('a') }}"), json!({"voter": false})]);
    put(cluster, "a", "one");
    cluster.pass(seconds(60));
    assert_eq!((&*file(cluster, 1), &*problems(cluster, 1)), ("one", ""));
    kill(cluster, 0);
    // At first its watch is only silent. After five minutes, its reads fail too.
    for pause in [20, 320] {
        cluster.pass(seconds(pause));
        assert_has(&problems(cluster, 1), "lb: on n2: not following its keys");
    }
    let voter = start(cluster, 1, &json!({}), Some(0));
    cluster.join(voter, 2);
    assert_eq!(ask(cluster, voter, "PUT kv/a", "two").body, "true");
    cluster.pass(seconds(10));
    assert_eq!(file(cluster, 1), "two");
    assert!(!problems(cluster, 1).contains("not following"));
}

#[test]
fn errors_of_a_file_show_no_value() {
    let cluster = &mut initialized(&[
        json!({}),
        load_balancer("{{ kv('a', default=80) | upper | port }} {{ kv('b', none) }}"),
    ]);
    cluster.env.failing.insert("reload".to_owned());
    cluster.env.prints.insert(b"reload".to_vec(), b"error near secret".to_vec());
    for (key, expected) in [("b", "its output is hidden"), ("a", "/t:1:")] {
        put(cluster, key, "secret");
        cluster.pass(seconds(3));
        let shown = problems(cluster, 0) + &cluster.log_since(0, 0) + &cluster.log_since(1, 0);
        assert!(shown.contains(expected) && !shown.to_lowercase().contains("secret"), "{shown}");
    }
}

//! `event/fire` and `event/list`.

use super::*;

const LIST: &str = "/v1/event/list?stale";

/// The index that Consul's watchers derive from the ID of an event.
fn index_of(event: &Value) -> Option<u64> {
    let id = u128::from_str_radix(&event["ID"].as_str()?.replace('-', ""), 16).ok()?;
    Some((id >> 64) as u64 ^ id as u64)
}

#[test]
fn fired_event_runs_handlers_and_has_one_id_everywhere() {
    let mut of_s1 = config(S1);
    of_s1["event_handlers"] = json!(["user:app/deploy=deploy"]);
    let cluster = &mut site_with(&of_s1);
    let watchers = [LIST, "/v1/event/list?name=other"].map(|target| watch(cluster, target));

    let fired =
        ["1.4", "1.4", ""].map(|payload| try_put(cluster, S2, "/v1/event/fire/app/deploy", payload).json());
    cluster.pass(SECOND * 3);
    assert_eq!(cluster.hosts[S1].ran, ["deploy"; 3]);
    assert_eq!(
        json!([fired[0]["Name"], fired[0]["Payload"], fired[2]["Payload"]]),
        json!(["app/deploy", "MS40", null])
    );
    assert!(index_of(&fired[0]) < index_of(&fired[1]) && index_of(&fired[1]) < index_of(&fired[2]));
    for host in [LB, S1, S2] {
        let list = get(cluster, host, LIST);
        assert_eq!((list.json(), list.index), (json!(fired), index_of(&fired[2])));
    }
    assert_eq!(watchers.map(|watcher| watcher.reply(cluster).is_some()), [true, false]);
}

#[test]
fn event_list_keeps_the_latest_and_no_refused_one() {
    let mut cluster = Cluster::default();
    start(&mut cluster, LB, &config(LB), None);
    cluster.pass(SECOND * 5);
    for number in 0..260 {
        assert_eq!(try_put(&mut cluster, LB, &format!("/v1/event/fire/e{number}"), "").status, 200);
    }
    assert_eq!(try_put(&mut cluster, LB, "/v1/event/fire/long", &"x".repeat(70_000)).status / 100, 4);

    let names = get(&mut cluster, LB, LIST).column("/Name");
    assert!(names.starts_with("e4 e5 ") && names.ends_with(" e259"), "{names}");
}

#[test]
fn events_need_more_than_the_right_to_read_the_catalog() {
    let (mut cluster, mut config) = (Cluster::default(), config(LB));
    for (key, value) in
        [("rpc_auth", "full"), ("http_read_token", "read"), ("http_register_token", "register")]
    {
        config[key] = value.into();
    }
    config["http_register_loopback"] = true.into();
    config["kv_tokens"] = json!([{"token": "keys", "prefix": "*", "access": "write"}]);
    start(&mut cluster, LB, &config, None);
    cluster.pass(SECOND * 5);

    let catalog_socket = villein_model::io::conn::CATALOG_PEER.to_string();
    for (from, token, expected) in [
        (NEAR, "full", [200, 200]),
        (NEAR, "read", [200, 403]),
        (NEAR, "register", [403, 403]),
        (NEAR, "keys", [403, 403]),
        (NEAR, "", [403, 403]),
        (&catalog_socket, "", [403, 403]),
    ] {
        let client =
            Client::connect(&mut cluster, LB, from, &format!("Host: localhost\r\nX-Consul-Token: {token}"));
        assert_eq!(client.get(&mut cluster, "/v1/catalog/nodes").status, 200, "{from} {token}");
        let statuses = ["GET /v1/event/list", "PUT /v1/event/fire/a"]
            .map(|line| client.ask(&mut cluster, line, "").status);
        assert_eq!(statuses, expected, "{from} {token}");
    }
}

//! Encrypted prefixes among whole agents. The only voter has no key, and forges values.

use crate::kv::{NEAR, ask, begin, file, load_balancer, outcome};
use crate::lab::capture::Capture;
use crate::lab::cluster::Cluster;
use crate::lab::consul::Client;
use crate::revocation::{reload, reload_host};
use crate::voters::{CLIENT, KEY, ask_on, assert_has, codes, initialized, kill, problems, seconds, start};
use serde_json::{Value, json};
use villein_core::crypto::Key;
use villein_rpc::Request;
use villein_rpc::kv::{KvOp, KvReply, KvRequest, code, mode};

const VOTER: usize = 0;
const HOLDER: usize = 1;

const TEMPLATE: &str = "{{ kv('secret/db', 'default') }} {{ kv_tree('secret/users').values() | join(',') }} {{ members | length }}";

fn keyless() -> Value {
    json!({"encrypted_prefixes": [{"prefix": "secret/"}]})
}

fn key(id: &str, encrypts: bool) -> Value {
    json!({"prefix": "secret/", "id": id, "key": format!("{id}DEyMzQ1Njc4OWFiY2RlZg=="), "encrypts": encrypts})
}

fn holder() -> Value {
    let mut config = load_balancer(TEMPLATE);
    config["encrypted_prefixes"] = keyless()["encrypted_prefixes"].take();
    config["kv_keys"] = json!([key("A", true)]);
    config
}

/// Reloads the holder of the key with one setting changed.
fn reload_holder(cluster: &mut Cluster, name: &str, value: Value) {
    let mut config = holder();
    config[name] = value;
    (config["node_name"], config["snapshot_path"], config["encrypt_key"]) =
        ("n2".into(), "/s".into(), KEY.into());
    config.as_object_mut().expect("it is one").remove("/t");
    reload_host(cluster, HOLDER, &config);
    // An earlier status is reused for some seconds.
    cluster.pass(seconds(6));
}

fn site() -> Cluster {
    let mut cluster = initialized(&[keyless(), holder()]);
    for (name, value) in [("db", "hunter2"), ("users/a", "swordfish")] {
        assert_eq!(ask(&mut cluster, HOLDER, &format!("PUT kv/secret/{name}"), value).body, "true");
    }
    cluster.pass(seconds(3));
    assert_eq!(file(&cluster, HOLDER), "hunter2 swordfish 2");
    cluster
}

fn rpc(cluster: &mut Cluster, at: usize, request: KvRequest) -> KvReply {
    ask_on(cluster, (at, CLIENT), &Request::Kv(request)).expect("root may use all keys")
}

fn stored(cluster: &mut Cluster, name: &str) -> Vec<u8> {
    let request = KvRequest {
        action: "get".into(),
        key: name.into(),
        mode: mode::EXPORT.into(),
        ..KvRequest::default()
    };
    rpc(cluster, VOTER, request).entries.remove(0).value
}

fn forge(cluster: &mut Cluster, name: &str, value: &[u8]) {
    assert_eq!(rpc(cluster, VOTER, set(name, value, "txn", mode::FORCE)).code, "");
    cluster.pass(seconds(3));
}

#[test]
fn only_the_generated_file_has_the_plain_values() {
    let cluster = &mut site();
    for (at, host) in cluster.hosts.iter().enumerate() {
        assert!(host.files.keys().any(|path| path == if at == VOTER { "/s.store/log" } else { "/s.values" }));
        let plain = host.files.iter().filter(|(_, bytes)| bytes.to_string().contains("hunter2"));
        assert!(plain.map(|(path, _)| path).eq((at == HOLDER).then_some("/lb")));
    }

    for line in
        ["GET kv/secret/db", "GET kv/?recurse", "PUT kv/secret/db", "PUT kv//secret/db", "DELETE kv/?recurse"]
    {
        let reply = ask(cluster, VOTER, line, "");
        assert!(reply.status == 403 && reply.body.contains("is encrypted"), "{line}: {reply:?}");
    }
    assert_eq!(ask(cluster, VOTER, "GET kv/?keys", "").json(), json!(["secret/db", "secret/users/a"]));
    assert_eq!(problems(cluster, VOTER), "");
}

#[test]
fn file_that_every_user_can_read_never_gets_its_first_secret() {
    let cluster = &mut initialized(&[keyless(), holder()]);
    cluster.pass(seconds(3));
    cluster.hosts[HOLDER].public.insert("/lb".to_owned());
    assert_eq!(ask(cluster, HOLDER, "PUT kv/secret/db", "hunter2").body, "true");
    cluster.pass(seconds(6));
    assert_eq!(file(cluster, HOLDER), "default  2");
    assert!(problems(cluster, HOLDER).contains("every user can read it"));

    cluster.hosts[HOLDER].public.clear();
    cluster.pass(seconds(20));
    assert_eq!(file(cluster, HOLDER), "hunter2  2");

    // The operator has opened a file whose secret is already there.
    cluster.hosts[HOLDER].public.insert("/lb".to_owned());
    assert_eq!(ask(cluster, HOLDER, "PUT kv/secret/db", "rotated").body, "true");
    cluster.pass(seconds(3));
    assert_eq!(file(cluster, HOLDER), "rotated  2");
}

#[test]
fn watches_locks_and_transactions_work_as_without_encryption() {
    let cluster = &mut site();
    let index = ask(cluster, HOLDER, "GET kv/secret/db", "").index.expect("it exists");
    let watcher = begin(cluster, HOLDER, &format!("GET kv/secret/db?raw&index={index}"), "");
    assert_eq!(ask(cluster, HOLDER, "PUT kv/secret/db", "hunter2").body, "true");
    assert!(watcher.reply(cluster).is_none(), "a write that changes nothing wakes nobody");
    for expected in ["true", "false"] {
        assert_eq!(ask(cluster, HOLDER, &format!("PUT kv/secret/db?cas={index}"), "new").body, expected);
    }
    assert_eq!(outcome(cluster, &watcher).body, "new");

    let session = ask(cluster, HOLDER, "PUT session/create", "").json()["ID"].take();
    let ops = json!([{"KV": {"Verb": "lock", "Key": "secret/lock", "Session": session}}, {"KV": {"Verb": "get-tree", "Key": "secret/"}}]);
    let results = ask(cluster, HOLDER, "PUT txn", &ops.to_string()).json()["Results"].take();
    let values: Value =
        results.as_array().expect("it has succeeded").iter().map(|one| one["KV"]["Value"].clone()).collect();
    assert_eq!(
        (values, &results[2]["KV"]["Session"]),
        (json!([null, "bmV3", null, "c3dvcmRmaXNo"]), &session)
    );
}

#[test]
fn forged_value_reaches_neither_a_file_nor_a_client_and_is_a_problem_until_it_is_repaired() {
    let cluster = &mut site();
    let [own, other] = ["secret/db", "secret/users/a"].map(|name| stored(cluster, name));
    for forged in [b"plain", &other[..], &own[..own.len() - 1], &own[..9], b""] {
        forge(cluster, "secret/db", forged);
        assert_eq!(file(cluster, HOLDER), "hunter2 swordfish 2");
        for line in ["GET kv/secret/db?raw", "GET kv/secret/?recurse"] {
            let reply = ask(cluster, HOLDER, line, "");
            assert!(reply.status == 500 && reply.body.contains("cannot read 'secret/db'"), "{reply:?}");
        }
        assert_eq!(codes(cluster, VOTER), "bad value-unverified");
        assert_has(&problems(cluster, VOTER), "key secret/db");
    }

    forge(cluster, "secret/db", &own);
    cluster.pass(seconds(2));
    assert_eq!(problems(cluster, VOTER), "");
}

#[test]
fn file_keeps_verified_values_and_follows_members_also_after_a_restart() {
    let cluster = &mut site();
    for name in ["secret/db", "secret/users/a", "secret/users/intruder"] {
        forge(cluster, name, b"forged");
    }
    kill(cluster, HOLDER);
    let restarted = start(cluster, 2, &holder(), Some(HOLDER));
    let fresh = start(cluster, 3, &holder(), None);
    cluster.join(fresh, VOTER);
    cluster.pass(seconds(15));

    assert_eq!([restarted, fresh].map(|at| file(cluster, at)), ["hunter2 swordfish 3", ""]);
    assert!(!cluster.hosts[restarted].files["/s.values"].to_string().contains("forged"));
    assert_has(&problems(cluster, VOTER), "/lb is not updated");
}

#[test]
fn file_is_held_while_the_key_file_is_missing() {
    let cluster = &mut site();
    reload_holder(cluster, "kv_keys", json!([]));
    forge(cluster, "secret/db", b"forged");
    assert_eq!(file(cluster, HOLDER), "hunter2 swordfish 2");
    assert_has(&problems(cluster, VOTER), "install the key file");
    assert_eq!(ask(cluster, HOLDER, "PUT kv/secret/db", "plain").status, 403);

    reload_holder(cluster, "kv_keys", json!([key("A", false), key("B", true)]));
    assert_eq!(file(cluster, HOLDER), "hunter2 swordfish 2");
    ask(cluster, HOLDER, "PUT kv/secret/db", "new");
    cluster.pass(seconds(3));
    assert_eq!((&*file(cluster, HOLDER), &*problems(cluster, VOTER)), ("new swordfish 2", ""));

    // A key that is removed too early must not remove its values from the file.
    reload_holder(cluster, "kv_keys", json!([key("B", true)]));
    assert_eq!(file(cluster, HOLDER), "new swordfish 2");
    assert_has(&problems(cluster, VOTER), "the key 'A', which is not in this host's kv_keys");
}

#[test]
fn key_that_is_removed_too_early_is_a_problem_before_anything_reads_its_values() {
    let cluster = &mut site();
    ask(cluster, HOLDER, "PUT kv/secret/unread", "v");
    reload_holder(cluster, "kv_keys", json!([key("B", true)]));
    assert_has(&problems(cluster, VOTER), "key secret/unread");

    reload_holder(cluster, "kv_keys", json!([key("A", false), key("B", true)]));
    assert_eq!(problems(cluster, VOTER), "");
}

#[test]
fn host_without_the_setting_does_not_serve_ciphertext_as_a_value() {
    let cluster = &mut initialized(&[json!({}), holder()]);
    ask(cluster, HOLDER, "PUT kv/secret/db", "hunter2");
    let reply = ask(cluster, VOTER, "GET kv/secret/db?raw", "");
    assert!(reply.status == 403 && reply.body.contains("is encrypted"), "{reply:?}");
    assert_eq!(ask(cluster, VOTER, "GET kv/?recurse", "").status, 200, "its backups go on");
}

#[test]
fn plain_values_count_only_during_a_conversion_which_is_a_warning() {
    let cluster = &mut site();
    forge(cluster, "secret/db", b"old");
    reload_holder(cluster, "encrypted_prefixes", json!([{"prefix": "secret/", "accept_plain": true}]));
    assert_eq!(
        (&*file(cluster, HOLDER), &*codes(cluster, VOTER)),
        ("old swordfish 2", "odd plain-values-accepted")
    );

    reload_holder(cluster, "encrypted_prefixes", json!([{"prefix": "secret/"}]));
    let get = KvRequest { action: "get".into(), key: "secret/db".into(), ..KvRequest::default() };
    assert_eq!(rpc(cluster, HOLDER, get).code, code::ENCRYPTED);
    assert_has(&problems(cluster, VOTER), "/lb is not updated");
}

#[test]
fn loopback_entry_covers_an_encrypted_prefix_only_by_naming_it() {
    let with_entry = |prefix: &str, is_encrypted: bool| {
        let mut config = json!({"kv_tokens": [{"loopback": true, "prefix": prefix, "access": "write"}]});
        if is_encrypted {
            config["encrypted_prefixes"] = keyless()["encrypted_prefixes"].take();
            config["kv_keys"] = json!([key("A", true)]);
        }
        config
    };
    let local = |cluster: &mut Cluster, line: &str| {
        let client = Client::connect(cluster, 0, NEAR, "Host: localhost");
        client.send(cluster, &line.replacen(' ', " /v1/kv/", 1), "");
        client
    };
    let cluster = &mut initialized(&[with_entry("*", false)]);
    ask(cluster, 0, "PUT kv/public", "v");
    let index = ask(cluster, 0, "GET kv/?recurse", "").index.expect("it has one");
    let watcher = local(cluster, &format!("GET ?recurse&index={index}"));

    reload(cluster, &with_entry("*", true));
    ask(cluster, 0, "PUT kv/secret/db", "hunter2");
    assert_eq!(outcome(cluster, &watcher).status, 403, "its grant has shrunk");
    for line in ["GET secret/db", "GET /secret/db", "GET secret/?recurse", "PUT secret/db", "DELETE ?recurse"]
    {
        let client = local(cluster, line);
        assert_eq!(outcome(cluster, &client).status, 403, "{line}");
    }
    let client = local(cluster, "GET ?recurse");
    assert_eq!(outcome(cluster, &client).column("/Key"), "public");

    reload(cluster, &with_entry("secret/", true));
    let client = local(cluster, "GET secret/db?raw");
    assert_eq!(outcome(cluster, &client).body, "hunter2");
}

#[test]
fn long_tree_is_decrypted_whole() {
    let cluster = &mut site();
    let set = |number: usize| KvOp {
        verb: "set".into(),
        key: format!("secret/many/{number:03}").into(),
        value: number.to_string().into(),
        ..KvOp::default()
    };
    for first in (0..600).step_by(60) {
        let ops = (first..first + 60).map(set).collect();
        assert_eq!(
            rpc(cluster, HOLDER, KvRequest { action: "txn".into(), ops, ..KvRequest::default() }).code,
            ""
        );
    }

    let tree = KvRequest { action: "get-tree".into(), key: "secret/many/".into(), ..KvRequest::default() };
    let values = rpc(cluster, HOLDER, tree).entries.into_iter().map(|entry| entry.value);
    assert!(values.eq((0..600).map(|number| set(number).value)));
}

/// A voter that lacks even the setting, and a host that encrypts the prefix.
fn site_with_new_host() -> Cluster {
    let mut cluster = initialized(&[json!({}), holder()]);
    assert_eq!(ask(&mut cluster, HOLDER, "PUT kv/secret/db", "hunter2").body, "true");
    cluster
}

fn set(name: &str, value: &[u8], action: &str, mode: &str) -> KvRequest {
    let ops = vec![KvOp { verb: "set".into(), key: name.into(), value: value.to_vec(), ..KvOp::default() }];
    KvRequest { action: action.into(), ops, mode: mode.into(), ..KvRequest::default() }
}

#[test]
fn host_without_the_setting_refuses_plain_writes_and_warns_only_then() {
    let cluster = &mut site_with_new_host();
    assert_eq!(problems(cluster, VOTER), "");

    let txn = json!([{"KV": {"Verb": "set", "Key": "public"}}, {"KV": {"Verb": "set", "Key": "secret/db"}}])
        .to_string();
    for (line, body) in [("PUT kv/secret/db", "v"), ("PUT kv//secret/new?cas=0", "v"), ("PUT txn", &txn)] {
        let reply = ask(cluster, VOTER, line, body);
        assert!(
            reply.status == 403 && reply.body.contains("n2 encrypts the prefix 'secret/'"),
            "{line}: {reply:?}"
        );
    }
    for (action, mode) in [("txn", ""), ("txn", mode::IMPORT), ("check", mode::IMPORT)] {
        assert_eq!(rpc(cluster, VOTER, set("secret/db", b"v", action, mode)).code, code::ENCRYPTED);
    }
    assert_eq!(ask(cluster, HOLDER, "GET kv/?recurse", "").column("/Key"), "secret/db");
    assert_eq!(ask(cluster, HOLDER, "GET kv/secret/db?raw", "").body, "hunter2");

    cluster.pass(seconds(6));
    assert_eq!(codes(cluster, HOLDER), "odd encrypted-prefix-missing");
    assert_has(&problems(cluster, HOLDER), "n2 encrypts it");

    let mut config = keyless();
    (config["node_name"], config["snapshot_path"], config["encrypt_key"]) =
        ("n1".into(), "/s".into(), KEY.into());
    reload_host(cluster, VOTER, &config);
    cluster.pass(seconds(6));
    assert_eq!(problems(cluster, HOLDER), "");
}

#[test]
#[ignore = "slow"]
fn warning_of_a_missing_prefix_ends_an_hour_after_the_refusal() {
    let cluster = &mut site_with_new_host();
    assert_eq!(ask(cluster, VOTER, "PUT kv/secret/db", "v").status, 403);
    cluster.pass(seconds(3590));
    assert_eq!(codes(cluster, VOTER), "odd encrypted-prefix-missing");
    cluster.pass(seconds(20));
    assert_eq!(problems(cluster, VOTER), "");
}

#[test]
fn host_without_the_setting_still_reads_locks_deletes_and_imports() {
    let cluster = &mut site_with_new_host();
    let session = ask(cluster, VOTER, "PUT session/create", "").json()["ID"].take();
    let session = session.as_str().expect("it has an ID");
    for line in [
        "PUT kv/secretive".to_owned(),
        format!("PUT kv/secret/lock?acquire={session}"),
        format!("PUT kv/secret/lock?release={session}"),
        "DELETE kv/secret/lock".to_owned(),
    ] {
        assert_eq!(ask(cluster, VOTER, &line, "v").body, "true", "{line}");
    }
    assert_eq!(ask(cluster, VOTER, "GET kv/secret/?recurse", "").column("/Key"), "secret/db");

    let ciphertext = stored(cluster, "secret/db");
    assert_eq!(ask(cluster, VOTER, "DELETE kv/secret/?recurse", "").body, "true");
    assert_eq!(rpc(cluster, VOTER, set("secret/db", &ciphertext, "txn", mode::IMPORT)).code, "");
    assert_eq!(ask(cluster, HOLDER, "GET kv/secret/db?raw", "").body, "hunter2");
    assert_eq!(problems(cluster, VOTER), "");

    forge(cluster, "secret/db", b"plain");
    cluster.pass(seconds(6));
    assert_has(&problems(cluster, VOTER), "change that secret");
}

#[test]
fn prefix_is_announced_only_by_a_live_host_that_has_finished_its_conversion() {
    let cluster = &mut site_with_new_host();
    let status_of_write = |cluster: &mut Cluster| ask(cluster, VOTER, "PUT kv/secret/other", "v").status;

    reload_holder(cluster, "encrypted_prefixes", json!([{"prefix": "secret/", "accept_plain": true}]));
    assert_eq!(status_of_write(cluster), 200);
    reload_holder(cluster, "kv_keys", json!([key("A", false)]));
    assert_eq!(status_of_write(cluster), 200);
    reload_holder(cluster, "kv_keys", json!([key("A", true)]));
    assert_eq!(status_of_write(cluster), 403);

    kill(cluster, HOLDER);
    cluster.pass(seconds(60));
    assert_eq!(status_of_write(cluster), 200);
}

#[test]
fn no_packet_has_a_secret_or_its_key() {
    let mut configs = [json!({}), holder(), keyless()];
    for config in &mut configs {
        config["enable_compression"] = false.into();
    }
    let cluster = &mut initialized(&configs);
    cluster.env.capture = Some(Capture::default());

    // A short value travels in datagrams, and a long one in streams. The public ones show that the search finds both.
    for (name, value) in [("secret/db", "planted-secret"), ("public", "planted-public")] {
        for value in [value.to_owned(), value.repeat(10_000)] {
            for at in [VOTER, HOLDER, 2] {
                ask(cluster, at, &format!("PUT kv/{name}"), &value);
                cluster.pass(seconds(2));
                problems(cluster, at);
            }
            assert_eq!(ask(cluster, HOLDER, &format!("GET kv/{name}?raw"), "").body, value);
        }
    }

    let capture = cluster.env.capture.take().expect("it was set");
    let configured = key("A", true)["key"].take();
    let configured = configured.as_str().expect("it is text");
    let decoded = Key::from_base64(configured).expect("it is a key");
    for messages in [capture.datagram_messages(KEY), capture.stream_messages(KEY)] {
        let has = |bytes: &[u8]| {
            messages.iter().any(|message| message.windows(bytes.len()).any(|part| part == bytes))
        };
        assert!(has(b"planted-public") && has(b"secret/db"));
        assert!(!has(b"planted-secret") && !has(configured.as_bytes()) && !has(decoded.as_bytes()));
    }
}

//! Real Consul and Villein get the same requests, and must agree in the fields that clients read.
//!
//! [`essence`] removes the intended differences. Everything else must be equal.

use super::{conda, isolated, server};
use crate::support::host::Host;
use crate::support::{PATIENCE, Program, Runtime, first, run, wait_until};
use serde_json::{Map, Value, json};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;

pub(super) const CONSUL: &str = "127.0.0.1:8500";

pub(super) const VILLEIN: &str = "127.0.0.1:8501";

/// Villein's `rpc_auth`. Consul has no ACLs here, and ignores it.
const TOKEN: &str = "token-that-may-do-everything";

const FIELDS: &str = "Addr Address CheckID Checks Config Datacenter Errors ID Member Meta Name Node NodeMeta NodeName Payload Port \
    Service ServiceAddress ServiceID ServiceMeta ServiceName ServicePort ServiceTags Services Status Tags What";

/// Paths below `/v1/agent/`, and their bodies.
const CHANGES: [(&str, &str); 20] = [
    (
        "service/register",
        r#"{"ID": "web-1", "Name": "web", "Port": 80, "Tags": ["v=1", "blue"], "Meta": {"k": "v"}, "Check": {"TTL": "1h"}}"#,
    ),
    (
        "service/register",
        r#"{"id": "10.0.0.9:web/2", "name": "web", "address": "127.0.0.9", "port": 81, "tags": ["green", "v=1"],
            "checks": [{"ttl": "1h", "status": "passing"}]}"#,
    ),
    ("service/register", r#"{"Name": "bare", "Port": 82, "Check": null, "Checks": null}"#),
    ("check/pass/service:web-1", ""),
    ("check/warn/service:web-1?note=slow", ""),
    ("check/update/service:web-1", r#"{"Status": "passing", "Output": "fine"}"#),
    ("service/maintenance/web-1?enable=true&reason=upgrade", ""),
    ("service/maintenance/web-1?enable=false", ""),
    ("maintenance?enable=true&reason=reboot", ""),
    ("maintenance?enable=false", ""),
    ("check/fail/service:10.0.0.9:web/2", ""),
    ("service/deregister/10.0.0.9:web/2", ""),
    ("service/deregister/web-1", ""),
    ("service/deregister/bare", ""),
    (
        "service/register",
        r#"{"ID": "a", "Name": "web", "Address": "n1", "Port": 80, "Check": {"TTL": "1h"}}"#,
    ),
    (
        "service/register",
        r#"{"ID": "b", "Name": "web", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}"#,
    ),
    ("service/maintenance/a?enable=true", ""),
    ("check/pass/service:a", ""),
    ("service/deregister/a", ""),
    ("service/deregister/b", ""),
];

/// Paths below `/v1/`, which are read after each change.
const READS: &str = "
    agent/self agent/members agent/services agent/service/web-1 agent/checks
    catalog/datacenters catalog/nodes catalog/nodes?node-meta=zone:a catalog/nodes?node-meta=zone:b
    catalog/node/n1 catalog/node/unknown catalog/services catalog/services?stale= catalog/services?node-meta=zone:b
    catalog/service/web catalog/service/web?tag=blue catalog/service/bare catalog/service/unknown
    health/service/web health/service/WEB health/service/bare health/service/unknown
    health/service/web?passing health/service/web?passing=1 health/service/web?passing=false
    health/service/web?tag=v%3D1 health/service/web?tag=v%3D1&tag=green health/service/web?tag=v
    health/service/web?dc=dc1&consistent&near=_agent health/service/web?index=1&wait=10ms
    health/checks/web health/checks/unknown health/node/n1 health/node/unknown
    health/state/any health/state/passing health/state/warning health/state/critical";

/// Requests that change nothing. Only their statuses are compared, because the messages are for people.
const ERRORS: [(&str, &str); 15] = [
    ("GET /v1/unknown", ""),
    ("GET /v1/health/service/web?passing=maybe", ""),
    ("GET /v1/catalog/services?wait=soon", ""),
    ("GET /v1/catalog/services?index=last", ""),
    ("POST /v1/catalog/services", ""),
    ("GET /v1/agent/service/register", ""),
    ("PUT /v1/agent/service/register", "{"),
    ("PUT /v1/agent/service/register", "{}"),
    ("PUT /v1/agent/service/register", r#"{"Name": "x", "Port": 1, "Prot": 1}"#),
    ("PUT /v1/agent/service/register", r#"{"Name": "x", "Port": 1, "Check": {"TTL": "long"}}"#),
    ("PUT /v1/agent/service/deregister/unknown", ""),
    ("PUT /v1/agent/service/maintenance/unknown?enable=true", ""),
    ("PUT /v1/agent/maintenance", ""),
    ("PUT /v1/agent/maintenance?enable=maybe", ""),
    ("PUT /v1/agent/check/update/service:web-1", r#"{"Status": "fine"}"#),
];

/// What a client sees of a response.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Answer {
    /// 0 if there is no response.
    pub(super) status: u16,
    /// Whether `X-Consul-Index` is there and not 0.
    has_index: bool,
    /// The essence of a JSON body.
    pub(super) body: Option<Value>,
}

pub(super) fn ask(address: &str, request: &str, body: &str) -> Answer {
    let exchange = || -> io::Result<String> {
        let (mut stream, mut response) = (TcpStream::connect(address)?, String::new());
        let head = format!("{request} HTTP/1.0\r\nX-Consul-Token: {TOKEN}\r\nContent-Length: {}", body.len());
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        stream.read_to_string(&mut response).map(|_| response)
    };
    let response = exchange().unwrap_or_default();
    let Some((head, body)) = response.split_once("\r\n\r\n") else { return Answer::default() };
    let index = head.lines().find_map(|line| line.strip_prefix("X-Consul-Index: ")?.parse::<u64>().ok());
    Answer {
        status: head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0),
        has_index: index.is_some_and(|index| index > 0),
        body: serde_json::from_str(body).ok().map(essence),
    }
}

pub(super) fn get(address: &str, path: &str) -> Answer {
    ask(address, &format!("GET /v1/{path}"), "")
}

/// Keeps the [`FIELDS`], and sorts the lists.
fn essence(value: Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items: Vec<Value> = items.into_iter().filter(is_common).map(essence).collect();
            items.sort_by_key(Value::to_string);
            Value::Array(items)
        }
        Value::Object(mut fields) => {
            // The ID of a node or an event is random, and a member's port and tags belong to the gossip protocol.
            if fields.contains_key("Node") || fields.contains_key("Payload") {
                fields.remove("ID");
            }
            if fields.contains_key("Addr") {
                fields.retain(|name, _| name != "Port" && name != "Tags");
            }
            let entry = |(name, value): (String, Value)| {
                // Keys in lower case are data. Consul adds a service and a key of node metadata for itself.
                let is_data = !name.starts_with(char::is_uppercase) && !name.starts_with("consul");
                let is_kept = (is_data || FIELDS.split(' ').any(|field| field == name)) && is_common(&value);
                let value = match value {
                    // Consul itself has both `null` and `{}` for no metadata.
                    Value::Null if name.ends_with("Meta") => json!({}),
                    other => other,
                };
                is_kept.then(|| (name, essence(value)))
            };
            Value::Object(fields.into_iter().filter_map(entry).collect::<Map<_, _>>())
        }
        other => other,
    }
}

/// Villein gives an instance without a check one that passes.
fn is_common(value: &Value) -> bool {
    value["CheckID"] != "service:bare"
}

/// Waits until the catalog has what the agent has. Consul copies it in the background.
pub(super) fn settle(address: &str) {
    let body = |path| get(address, path).body.unwrap_or_default();
    let states = || {
        let (node, checks) = (body("catalog/node/n1"), body("agent/checks"));
        let local: Vec<&Value> = checks.as_object().into_iter().flat_map(Map::values).collect();
        let mut listed = body("health/node/n1").as_array().cloned().unwrap_or_default();
        listed.retain(|check| check["CheckID"] != "serfHealth");
        let agent = json!(["a", body("agent/services"), essence(json!(local))]);
        (agent, json!([node["Node"]["Meta"]["zone"], node["Services"], listed]))
    };
    let is_settled = || {
        let (agent, catalog) = states();
        agent == catalog && get(address, "health/node/n1").body.is_some_and(|all| all != json!([]))
    };
    wait_until(&format!("the catalog of {address} is current"), is_settled, || format!("{:#?}", states()));
}

/// Runs a test while Consul and Villein each serve the node `n1`.
pub(super) fn beside_consul(test: impl FnOnce(&Host) + Send) {
    let Some(program) = conda("consul") else { return };
    isolated(|| {
        let mut command = Command::new(&program);
        command.args([
            "agent",
            "-dev",
            "-node=n1",
            "-bind=127.0.0.1",
            "-node-meta=zone:a",
            "-log-level=warn",
        ]);
        command.args(["-hcl=disable_update_check=true", "-hcl=connect{enabled=false}"]);
        let _consul = server(command);
        let config = json!({
            "consul_addr": [VILLEIN], "rpc_auth": TOKEN, "tags": {"zone": "a"},
        });
        let villein = Host::new("n1", "127.0.0.1", Runtime::Smol, |_| config);

        [CONSUL, VILLEIN].into_iter().for_each(settle);
        test(&villein);
    });
}

#[test]
fn responses_match_real_consul() {
    beside_consul(|_| {
        let both = [CONSUL, VILLEIN];
        let mut differences = Vec::new();
        for (change, body) in CHANGES {
            for address in both {
                let status = ask(address, &format!("PUT /v1/agent/{change}"), body).status;
                assert_eq!(status, 200, "{address}: {change} {body}");
                settle(address);
            }
            for path in READS.split_whitespace() {
                let [theirs, ours] = both.map(|address| get(address, path));
                if theirs != ours {
                    let show = |it: Answer| json!([it.status, it.has_index, it.body]);
                    let (theirs, ours) = (show(theirs), show(ours));
                    differences
                        .push(format!("{path} after {change}\n  Consul:  {theirs}\n  Villein: {ours}"));
                }
            }
        }
        for (request, body) in ERRORS {
            let [theirs, ours] = both.map(|address| ask(address, request, body).status);
            if theirs != ours {
                differences.push(format!("{request} {body}: Consul {theirs}, Villein {ours}"));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));

        // Addresses differ, but clients only ask whether there is a leader.
        for address in both {
            let [leader, peers] = ["status/leader", "status/peers"].map(|path| get(address, path).body);
            assert!(leader.as_ref().and_then(Value::as_str).is_some_and(|it| it.starts_with("127.0.0.1:")));
            assert_eq!(peers, Some(json!([leader])));
        }
    });
}

#[test]
fn events_and_failed_transactions_match_real_consul() {
    beside_consul(|villein| {
        let mut init = Command::new(Program::Villein.path());
        let printed =
            run(init.arg("init").env("SERF_RPC_ADDR", &villein.agent.rpc).env("SERF_RPC_AUTH", TOKEN));
        assert_eq!(printed.status, Some(0), "{printed:?}");
        first(
            "the store has a leader",
            || get(VILLEIN, "status/leader"),
            |ours| *ours == get(CONSUL, "status/leader"),
        );
        assert_eq!(get(VILLEIN, "status/peers"), get(CONSUL, "status/peers"));

        for (request, body) in
            [("PUT /v1/event/fire/a/b", "text"), ("PUT /v1/event/fire/c", ""), ("PUT /v1/kv/k", "")]
        {
            let [theirs, ours] = [CONSUL, VILLEIN].map(|address| ask(address, request, body));
            assert_eq!((ours.status, ours.body), (200, theirs.body), "{request}");
        }
        for path in ["event/list", "event/list?name=c", "event/list?name=none"] {
            first(
                path,
                || [CONSUL, VILLEIN].map(|address| get(address, path)),
                |[theirs, ours]| theirs == ours,
            );
        }

        let session = "11111111-1111-1111-1111-111111111111";
        for (verb, key, session) in [
            ("get", "none", ""),
            ("check-index", "none", ""),
            ("check-not-exists", "k", ""),
            ("cas", "k", ""),
            ("delete-cas", "k", ""),
            ("lock", "k", ""),
            ("lock", "k", session),
            ("unlock", "k", session),
            ("check-session", "none", session),
        ] {
            let body =
                json!([{"KV": {"Verb": verb, "Key": key, "Index": 1, "Session": session}}]).to_string();
            let [theirs, ours] = [CONSUL, VILLEIN].map(|address| ask(address, "PUT /v1/txn", &body));
            assert_eq!((ours.status, ours.body), (409, theirs.body), "{verb}");
        }
    });
}

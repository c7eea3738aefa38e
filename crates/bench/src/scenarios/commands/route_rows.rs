//! The rows for the HTTP API, the Consul API and DNS.

use super::row::Step::{Consul, Dns, DnsOverTcp, Http, Register, Start, Stream};
use super::row::{Kind, Row, Step};
use crate::resolver::RecordType::{A, Ptr, Srv};

/// The target of a short answer that follows a change: it must not cost what the whole catalog does.
const SHORT_ANSWER_SECONDS: f64 = 0.005;

pub(super) const REGISTER: Step = Consul(
    r#"PUT /v1/agent/service/register {"Name": "tmp", "Port": 9100, "Check": {"TTL": "1h", "Status": "passing"}}"#,
);
pub(super) const DEREGISTER: Step = Consul("PUT /v1/agent/service/deregister/tmp");
pub(super) const PUT_KEY: Step = Consul("PUT /v1/kv/key value");

/// Changes the health of the testbed's instance `flaky`, and leaves it unhealthy.
pub(super) const CHANGE: [Step; 2] = [PASS, FAIL];
const PASS: Step = Consul("PUT /v1/agent/check/pass/service:flaky");
const FAIL: Step = Consul("PUT /v1/agent/check/fail/service:flaky");

fn http(request: &'static str) -> Row {
    Row::new(Http(request))
}

fn consul(request: &'static str) -> Row {
    compared(Consul(request))
}

fn compared(step: Step) -> Row {
    Row::new(step).also(Kind::Consul)
}

pub(super) fn on_new_hosts() -> Vec<Row> {
    let start = Start(1, r#"{"consul_addr": ["{consul_address}"]}"#);
    let registration = compared(REGISTER).after(&[DEREGISTER]).share_of_peer(1.0);
    vec![
        registration.clone().named("the first registration").setup(&[start]),
        registration.named("the 250th registration").setup(&[start, Register(249)]),
    ]
}

/// Maintenance comes last, because that of the host gives its duty and its vote away.
pub(super) fn in_cluster() -> Vec<Row> {
    [own_api(), dns(), catalog(), store(), local_agent(), maintenance()].concat()
}

fn own_api() -> Vec<Row> {
    let register = Http(r#"PUT /v1/instances/tmp {"name": "tmp", "port": 9100, "check": "none"}"#);
    let deregister = Http("DELETE /v1/instances/tmp");
    vec![
        http("GET /"),
        http("GET /livez"),
        http("GET /readyz"),
        http("GET /metrics").prints("villein_members"),
        http("GET /v1/info").prints("members"),
        http("GET /v1/members").prints("{peer}"),
        http("GET /v1/coordinates"),
        http("GET /v1/targets?port=9100").prints("{peer}"),
        http("GET /v1/services").prints("{peer}"),
        http("GET /v1/services").when("after a change").before(&CHANGE).prints("{peer}"),
        http("GET /v1/services/db").prints("{peer}"),
        http("GET /v1/duties").prints("singleton"),
        http("GET /v1/duties/singleton").prints("node-0"),
        http("GET /v1/voters").prints("node-0"),
        http("GET /v1/problems/host-failed").prints("remedies"),
        http("GET /v1/status").prints("app7").fans_out(),
        http("GET /v1/releases").when("with the same reports").prints("{peer}"),
        Row::new(Stream("GET /v1/events")).when("first object").prints(r#""type":"members""#),
        http("POST /v1/events/deploy 1.4.2"),
        http("POST /v1/queries/ping?node=node-0").prints("pong"),
        Row::new(register).after(&[deregister]),
        Row::new(deregister).before(&[register]),
    ]
}

fn dns() -> Vec<Row> {
    vec![
        compared(Dns(A, "node-0.node.consul")).also(Kind::Dnsmasq),
        compared(Dns(Ptr, "1.0.77.127.in-addr.arpa")).also(Kind::Dnsmasq),
        compared(Dns(A, "db.service.consul")).also(Kind::Dnsmasq),
        compared(Dns(A, "app7.service.consul")).when("after a change").before(&CHANGE),
        compared(DnsOverTcp(Srv, "web.service.consul")).also(Kind::Dnsmasq).compute_bound(),
        Row::new(Dns(A, "app.role.consul")),
        Row::new(Dns(A, "singleton.duty.consul")),
    ]
}

fn catalog() -> Vec<Row> {
    let any = consul("GET /v1/health/state/any").prints("{peer}").compute_bound();
    let critical = consul("GET /v1/health/state/critical");
    vec![
        consul("GET /v1/catalog/datacenters").prints("dc1"),
        consul("GET /v1/catalog/nodes").prints("{peer}").compute_bound(),
        consul("GET /v1/catalog/node/{peer}").prints("app7"),
        consul("GET /v1/catalog/node-services/{peer}").prints("app7"),
        consul("GET /v1/catalog/services").prints("app7").compute_bound(),
        consul("GET /v1/catalog/service/app7").prints("{peer}").compute_bound(),
        consul("GET /v1/health/service/app7").prints("{peer}").compute_bound(),
        consul("GET /v1/health/service/app7")
            .when("after a change")
            .before(&CHANGE)
            .prints("{peer}")
            .compute_bound(),
        consul("GET /v1/health/checks/app7").prints("flaky").compute_bound(),
        consul("GET /v1/health/node/node-0").prints("flaky"),
        any.clone(),
        any.when("after a change").before(&CHANGE),
        critical.clone().prints("flaky"),
        // Consul's catalog follows the change later, so its answer may lack it.
        critical.when("after a change").before(&CHANGE).within(SHORT_ANSWER_SECONDS),
        // Consul's gossip has no emulated members, and it stores coordinates only after many seconds.
        Row::new(Consul("GET /v1/agent/members")).prints("{peer}"),
        Row::new(Consul("GET /v1/coordinate/nodes")).prints("node-0"),
        Row::new(Consul("GET /v1/coordinate/node/node-0")).prints("node-0"),
    ]
}

fn store() -> Vec<Row> {
    let create = Consul("PUT /v1/session/create {\"TTL\": \"1h\"}");
    let destroy = Consul("PUT /v1/session/destroy/{session}");
    vec![
        consul("GET /v1/status/leader").prints("8300"),
        consul("GET /v1/status/peers").prints("8300"),
        compared(PUT_KEY).prints("true"),
        consul("GET /v1/kv/key?raw").setup(&[PUT_KEY]).prints("value"),
        consul("DELETE /v1/kv/key").before(&[PUT_KEY]).prints("true"),
        consul("GET /v1/kv/tree/?keys").prints("tree/99").compute_bound(),
        consul("GET /v1/kv/tree/?recurse").prints("tree/99").compute_bound(),
        consul(r#"PUT /v1/txn [{"KV": {"Verb": "set", "Key": "key", "Value": "dmFsdWU="}}]"#),
        compared(create).after(&[destroy]),
        compared(destroy).before(&[create]).prints("true"),
        consul("PUT /v1/session/renew/{session}").setup(&[create]).prints("{session}"),
        consul("GET /v1/session/info/{session}").setup(&[create]).prints("{session}"),
        consul("GET /v1/session/node/node-0").setup(&[create]).prints("{session}"),
        consul("GET /v1/session/list").setup(&[create]).prints("{session}"),
    ]
}

fn local_agent() -> Vec<Row> {
    let add_check =
        Consul(r#"PUT /v1/agent/check/register {"Name": "extra", "ServiceID": "flaky", "TTL": "1h"}"#);
    let remove_check = Consul("PUT /v1/agent/check/deregister/extra");
    let fire = Consul("PUT /v1/event/fire/deploy 1.4.2");
    vec![
        consul("GET /"),
        consul("GET /v1/agent/self").prints("node-0"),
        consul("GET /v1/agent/services").prints("flaky"),
        consul("GET /v1/agent/checks").prints("flaky"),
        consul("GET /v1/agent/service/db").prints("5432"),
        consul("GET /v1/agent/health/service/id/db").prints("passing"),
        consul("GET /v1/agent/health/service/name/db").prints("passing"),
        compared(REGISTER).after(&[DEREGISTER]),
        compared(DEREGISTER).before(&[REGISTER]),
        compared(add_check).after(&[remove_check]),
        compared(remove_check).before(&[add_check]),
        compared(PASS).after(&[FAIL]),
        compared(FAIL).before(&[PASS]),
        consul("PUT /v1/agent/check/warn/service:flaky").after(&[FAIL]),
        consul(r#"PUT /v1/agent/check/update/service:flaky {"Status": "passing"}"#).after(&[FAIL]),
        compared(fire).prints("deploy"),
        consul("GET /v1/event/list").setup(&[fire]).prints("deploy"),
    ]
}

fn maintenance() -> Vec<Row> {
    vec![
        consul("PUT /v1/agent/service/maintenance/db?enable=true")
            .after(&[Consul("PUT /v1/agent/service/maintenance/db?enable=false")]),
        consul("PUT /v1/agent/maintenance?enable=true")
            .after(&[Consul("PUT /v1/agent/maintenance?enable=false")]),
    ]
}

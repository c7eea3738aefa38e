//! The slowest ping during each request that lists the cluster or the store, when both are at their limits.

use super::{Run, row, waits};
use crate::cluster::{host, name, rpc_addr};
use crate::emulator::Change;
use crate::figures::{Figures, Unit};
use crate::http::{Client, read_line};
use crate::lines::Lines;
use crate::network;
use crate::process::peak_anonymous_memory;
use crate::site::{CONSUL_PORT, Directories, HTTP_PORT, Outcome, PATIENCE, Site, get, wait_until};
use serde_json::json;
use std::convert::identity;
use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;
use villein_core::store::kv::limits;
use villein_rpc::Request;
use villein_rpc::instances::InstancesOf;
use villein_rpc::kv::{KvOp, KvReply, KvRequest, mode};
use villein_rpc::request::MemberFilter;
use villein_rpc::response::FromReply;

/// With its configured service, each of 5,000 hosts then has its share of 200,000 instances.
const CONTAINERS: usize = 39;

/// With its name and its encryption, each of 100,000 keys then has nearly its share of 64 MiB.
const VALUE_BYTES: usize = 560;

const PREFIX: &str = "secret/";
const PREFIX_KEY: &str = "ra8j+bp0izu734Xd9m4NF6c+59/nJbpodw/YaFqjAQE=";
const TOKEN: &str = "a token for a benchmark is no secret";

/// Clients that block on the same resource, as the Traefik of several load balancers does.
const WATCHERS: usize = 4;
const WATCHED: &str = "/v1/health/state/any";

pub(super) const HTTP_PATHS: [&str; 6] = [
    "/v1/members",
    "/v1/coordinates",
    "/v1/services",
    "/v1/services?state=unhealthy",
    "/v1/targets?port=9100",
    "/metrics",
];

/// The filters select nothing, so their responses yield no bytes that could pace them.
const CONSUL_PATHS: [&str; 11] = [
    "/v1/agent/members",
    "/v1/catalog/nodes",
    "/v1/catalog/services",
    "/v1/catalog/services?filter=ServicePort==1",
    "/v1/catalog/service/app1",
    "/v1/health/service/app1",
    "/v1/health/state/any",
    "/v1/health/state/any?filter=ServiceName==absent",
    "/v1/coordinate/nodes",
    "/v1/kv/secret/?recurse",
    "/v1/kv/secret/?keys",
];

pub(super) fn measure(run: &Run<'_>, hosts: usize, figures: &mut Figures) -> Outcome {
    let site = &mut start(run, hosts)?;

    for path in HTTP_PATHS {
        waits::during(site, path, || get(path).map(drop), figures)?;
    }
    waits::during(site, "/v1/events", first_event, figures)?;
    waits::during_status(site, figures)?;
    for path in CONSUL_PATHS {
        waits::during(site, &format!("Consul {path}"), || Ok(consul()?.get(path).map(drop)?), figures)?;
    }
    watchers(site, figures)?;
    for (what, request) in rpc_requests() {
        waits::during(site, &format!("RPC {what}"), || call(&request).map(drop), figures)?;
    }

    figures.put(row(site, "peak private memory"), Unit::Bytes, peak_anonymous_memory(site.process())?);
    Ok(())
}

fn start(run: &Run<'_>, hosts: usize) -> Outcome<Site> {
    let settings = json!({
        "consul_addr": [format!("{}:{CONSUL_PORT}", host(0))], "accept_single_voter": true,
        "kv_tokens": [{"token": TOKEN, "prefix": PREFIX, "access": "read"}],
        "encrypted_prefixes": [{"prefix": PREFIX}],
        "kv_keys": [{"prefix": PREFIX, "id": "first", "key": PREFIX_KEY, "encrypts": true}],
    });
    let mut site =
        Site::start(run, Directories::new(run, &format!("requests-{hosts}"))?, settings, identity)?;
    network::run(&run.program.path.to_string_lossy(), &["init", &format!("-rpc-addr={}", rpc_addr(0))], "")?;
    fill_store(&mut site, run.pick(limits::KEYS, 1000))?;
    site.join(hosts, CONTAINERS)?;
    wait_until("the Consul API answers", || {
        Ok(consul()?.get(&format!("/v1/catalog/node/{}", name(0))).is_ok())
    })?;
    Ok(site)
}

fn fill_store(site: &mut Site, keys: usize) -> Outcome {
    let set = |number: usize| KvOp {
        verb: "set".into(),
        key: format!("{PREFIX}{number:06}").into(),
        value: vec![b'x'; VALUE_BYTES],
        ..KvOp::default()
    };
    for first in (0..keys).step_by(limits::OPERATIONS) {
        let ops = (first..keys.min(first + limits::OPERATIONS)).map(set).collect();
        let request = Request::Kv(KvRequest { action: "txn".into(), ops, ..KvRequest::default() });
        let reply = KvReply::from_reply(&site.lines.call(0, &request)?).map_err(|error| error.to_string())?;
        if !reply.code.is_empty() {
            return Err(format!("write key {first}: {}", reply.why).into());
        }
    }
    Ok(())
}

pub(super) fn consul() -> Outcome<Client> {
    let client = Client::connect((host(0), CONSUL_PORT).into(), TOKEN)?;
    client.set_timeout(PATIENCE)?;
    Ok(client)
}

/// Reads an event stream until it has had all members.
fn first_event() -> Outcome {
    let mut stream = TcpStream::connect((host(0), HTTP_PORT))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET /v1/events HTTP/1.0\r\n\r\n")?;

    let mut lines = BufReader::new(stream);
    while !read_line(&mut lines)?.contains(r#""type":"members""#) {}
    Ok(())
}

/// Wakes several clients with one change. They read at the same time, so they can share the work.
fn watchers(site: &mut Site, figures: &mut Figures) -> Outcome {
    let index = consul()?.get("/v1/health/state/critical")?.index;
    let mut clients = Vec::new();
    for _ in 0..WATCHERS {
        let mut client = consul()?;
        client.send("GET", &format!("{WATCHED}?index={index}"), "")?;
        clients.push(client);
    }
    let members = site.choose(Change::Container, 1)?;

    let work = || {
        site.change(Change::Container, &members, Duration::ZERO);
        std::thread::scope(|scope| {
            let threads: Vec<_> = clients.iter_mut().map(|client| scope.spawn(|| client.receive())).collect();
            for thread in threads {
                if thread.join().expect("a client does not panic")?.index == index {
                    return Err("a watcher has not got the change".into());
                }
            }
            Ok(())
        })
    };
    let before = site.cpu()?;
    let what = format!("{WATCHERS} watchers of {WATCHED}");
    waits::during(site, &what, work, figures)?;
    figures.put(row(site, &format!("{what}, all CPU time")), Unit::Seconds, site.cpu()? - before);
    Ok(())
}

fn rpc_requests() -> [(&'static str, Request); 7] {
    let tree = |mode: &str| {
        Request::Kv(KvRequest { action: "get-tree".into(), mode: mode.into(), ..KvRequest::default() })
    };
    let zones = MemberFilter { tags: [("zone".into(), "a|b".into())].into(), ..MemberFilter::default() };
    [
        ("members", Request::Members),
        ("members-filtered", Request::MembersFiltered(zones)),
        ("instances", Request::Instances(InstancesOf::default())),
        ("resolve", Request::Resolve(InstancesOf::default())),
        ("kv export", tree(mode::EXPORT)),
        ("kv with decryption", tree("")),
        ("watch", Request::Watch),
    ]
}

/// Makes a request on a connection of its own, and returns the length of its response.
pub(super) fn call(request: &Request) -> Outcome<usize> {
    let mut lines = Lines::new()?;
    lines.open(rpc_addr(0), Duration::from_millis(20))?;
    let body = lines.call(0, request)?;
    if let Request::Kv(_) = request
        && let Ok(KvReply { code, why, .. }) = KvReply::from_reply(&body)
        && !code.is_empty()
    {
        return Err(format!("read the store: {why}").into());
    }

    // The list of `watch` follows its response, and precedes the next one.
    lines.alive(0)?;
    Ok(body.len())
}

//! First inputs for the fuzzer: the golden bytes of real agents, every key of the configuration, and some random bytes,
//! in the format that each target expects.

use super::{SEPARATOR, catalog, compose, docker, encrypted_values, filters, hcl, http, leases, signatures};
use std::path::Path;
use std::{fs, io};
use villein_config::File;
use villein_config::decoder::decode;
use villein_config::raw::Record;
use villein_core::lease::{self, Ask, Letter, Request};
use villein_core::member::Versions;
use villein_core::rng::Rng;
use villein_core::time::Duration;
use villein_core::wire::message::{
    Difference, EventSums, Message, PushNode, PushPull, StreamMessage, Summary, View,
};
use villein_core::wire::{native, serf as wire};
use villein_rpc::Request as RpcRequest;
use villein_rpc::instances::{Deregister, InstancesOf, Register};

/// Name of a target, with one input for it.
pub type Seed = (&'static str, Vec<u8>);

const HANDLERS: [&str; 4] = [
    "x.sh",
    "user:deploy=x.sh",
    "member-join, member-leave,member-failed,member-update,member-reap,query:a,* = x",
    "{timeout=1m5s,queue=64,concurrency=4}user=x --a=b",
];

/// A value of each kind that a key can have.
const VALUES: [&str; 6] = [
    r#""5s""#,
    r#""lan""#,
    "true",
    "3",
    r#"{"a": "b"}"#,
    r#"["x", {"filter": "user", "command": "x", "queue": 2}]"#,
];

/// Makes inputs of the files in `tests/golden` of the crates in this folder.
pub fn seeds(crates: &Path) -> io::Result<Vec<Seed>> {
    let golden = crates.join("core/tests/golden");
    let mut seeds = vec![("snapshot", [b"0", &fs::read(golden.join("snapshot-example.txt"))?[..]].concat())];
    let mut hello = vec![0];
    for entry in fs::read_dir(golden)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "hex") {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let bytes = bytes_of(&fs::read_to_string(path)?);
            if name.starts_with("udp-crc") {
                hello.extend_from_slice(&[b"\x81", &bytes[..], SEPARATOR].concat());
            }
            seeds.extend(of_packet(&name, &bytes));
            seeds.push(("serf_decoder", bytes));
        }
    }
    seeds.push(("datagrams", hello));
    seeds.extend(of_native(&fs::read_to_string(crates.join("core/tests/released/native-64.txt"))?));
    seeds.extend(of_captures(&fs::read_to_string(crates.join("rpc/tests/golden/captures.txt"))?));
    seeds.extend(of_comparisons());
    seeds.extend(of_keys());
    seeds.push(of_leases());
    seeds.extend(catalog::seeds().into_iter().map(|bytes| ("catalog", bytes)));
    seeds.extend(compose::SEEDS.map(|text| ("compose", text.as_bytes().to_vec())));
    seeds.extend(docker::seeds().into_iter().map(|bytes| ("docker", bytes)));
    seeds.push(("encrypted_values", encrypted_values::SEED.to_vec()));
    seeds.extend(filters::SEEDS.map(|text| ("filters", text.as_bytes().to_vec())));
    seeds.extend(hcl::SEEDS.map(|text| ("hcl", text.as_bytes().to_vec())));
    seeds.extend(http::seeds().into_iter().map(|bytes| ("http", bytes)));
    seeds.extend(signatures::seeds().into_iter().map(|bytes| ("signatures", bytes)));
    #[cfg(feature = "netlink")]
    seeds.push(("grpc", villein_host::children::grpc::fuzz::seed()));
    #[cfg(feature = "netlink")]
    seeds.push(("mounts", villein_host::os::mount_table::SAMPLE.to_vec()));
    #[cfg(feature = "netlink")]
    seeds.extend(villein_host::net::netlink::fuzz::seeds().into_iter().map(|bytes| ("netlink", bytes)));
    #[cfg(feature = "store")]
    {
        let voter_file = fs::read(crates.join("core/src/store/golden.voter"))?;
        let log = fs::read(crates.join("store/tests/golden/log"))?;
        seeds.extend(super::store::seeds(&voter_file, &log).into_iter().map(|bytes| ("store", bytes)));
    }
    seeds.extend(of_registrations());
    for entry in fs::read_dir(crates.join("cli/tests/inputs"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            seeds.push(("config", fs::read(path)?));
        }
    }
    seeds.push(("events", fs::read(crates.join("agent/tests/golden/events"))?));
    seeds.push(("templates", fs::read(crates.join("dist/examples/haproxy.cfg.j2"))?));
    let services = [
        "+web:8080:version:1.4%20b;!db:5432;-a:1;?b:2",
        "http://[::1]:80/health?a#b",
        "tcp://localhost:1",
        "HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
        "200-399,4xx",
        "HTTP/1.1 503 No\r\n",
        "127.0.0.1\n::1\n",
    ];
    seeds.extend(services.map(|text| ("services", text.into())));
    seeds.extend(of_questions());
    seeds.extend(of_clients_and_files());
    seeds.extend(HANDLERS.map(|line| ("handlers", line.into())));
    seeds.extend((0..16).map(|seed| ("operations", any_bytes(seed))));
    Ok(seeds)
}

/// The released messages of the native dialect, without their versions and lengths.
fn of_native(lines: &str) -> Vec<Seed> {
    let messages = lines.lines().filter_map(|line| line.split_once(' ')).map(|(_, hex)| bytes_of(hex));
    let body = |message: Vec<u8>| {
        let is_stream = wire::decode_stream(&message).is_ok();
        ("native_decoder", message[if is_stream { 5 } else { 1 }..].to_vec())
    };
    messages.map(body).collect()
}

/// Makes inputs of a captured packet: the packet itself, and its content for the target to wrap in the cluster's
/// layers.
fn of_packet(name: &str, bytes: &[u8]) -> Vec<Seed> {
    let label = u8::from(name.contains("label"));
    let settings = label | u8::from(name.contains("enc")) << 1;
    let with = |target, head: [u8; 2]| (target, [&head[..], bytes].concat());
    match name.split('-').next() {
        Some("mdns") => vec![("mdns", [&[u8::from(name.contains("answer"))], bytes].concat())],
        Some("tcp") => [0, 1, 2, 3].map(|how| with("streams", [settings, how | 0x40])).into(),
        Some("lzw" | "meta") => vec![with("datagrams", [3, 5])],
        Some("serf") => {
            vec![with("datagrams", [3, 5]), ("datagrams", [&[3, 5], &in_native(bytes)[..]].concat())]
        }
        _ => vec![
            with("datagrams", [settings, 1]),
            with("datagrams", [3, 5]),
            ("datagrams", [&[3, 5], &in_native(bytes)[..]].concat()),
        ],
    }
}

/// Translates a packet or a message of the Serf layer into the native dialect. The result is empty if that dialect has
/// no such message.
fn in_native(bytes: &[u8]) -> Vec<u8> {
    let message = wire::decode(bytes).or_else(|_| wire::decode_serf(bytes).map(Message::Serf));
    let mut said = Vec::new();
    if let Ok(message) = message {
        native::encode(&message, &mut said);
    }
    said
}

/// Messages for each step of a comparison, from either side.
fn of_comparisons() -> Vec<Seed> {
    let view = View { members: 7, event_ltime: 3, events: 9 };
    let node = PushNode {
        incarnation: 2,
        name: b"n1",
        addr: &[10, 0, 0, 1],
        port: 7946,
        meta: &[0xff, 0x80],
        state: 0,
        vsn: &Versions::agent(5).0,
    };
    let state = PushPull { join: false, nodes: vec![node], user_state: &[] };
    let events = EventSums { from: 1, parts: vec![9] };
    let messages = [
        StreamMessage::Summary(Summary { groups: vec![1, 2], view, events: events.clone() }),
        StreamMessage::Difference(Difference { groups: vec![0], events: Some(events), state }),
    ];
    let sent = |message: &StreamMessage<'_>| {
        let mut bytes = Vec::new();
        native::encode_stream(message, &mut bytes);
        [0, 1, 2, 3].map(|how| ("streams", [&[0, how | 0x40], &bytes[..]].concat()))
    };
    messages.iter().flat_map(sent).collect()
}

/// Bytes that each client of a capture has sent.
fn of_captures(captures: &str) -> Vec<Seed> {
    let clients = captures.split("\n# ").map(|connection| {
        let sent = connection.lines().filter_map(|line| line.strip_prefix("C "));
        ("rpc", [vec![0x20], sent.flat_map(bytes_of).collect()].concat())
    });
    clients.collect()
}

/// Configuration files with one key each, and one file with all keys.
fn of_keys() -> Vec<Seed> {
    let entry = |key: &str| {
        let file = |value: &&&str| match key.split_once('.') {
            Some((outer, inner)) => format!(r#"{{"{outer}": {{"{inner}": {value}}}}}"#),
            None => format!(r#"{{"{key}": {value}}}"#),
        };
        VALUES.iter().map(|value| file(&value)).find(|file| decode(file.as_bytes()).is_ok())
    };
    let files: Vec<String> = File::KEYS.iter().map(|setting| setting.key).filter_map(entry).collect();
    let all = files.iter().map(|file| &file[1..file.len() - 1]).collect::<Vec<_>>().join(",\n");
    files.into_iter().chain([format!("{{{all}}}")]).map(|file| ("config", file.into())).collect()
}

/// DNS questions as `dig` asks them, as a datagram and on a connection.
fn of_questions() -> Vec<Seed> {
    let names: [&[u8]; 6] = [
        b"\x01a\x07cluster\x08internal\0",
        b"\x01a\x04node\x03dc1\x07cluster\x08internal\0",
        b"\x04_web\x04_tcp\x07service\x07cluster\x08internal\0",
        b"\x03web\x04role\x07cluster\x08internal\0",
        b"\x07cluster\x08internal\0",
        b"\x011\x010\x010\x03127\x07in-addr\x04arpa\0",
    ];
    let head = b"\0\x07\x01\x20\0\x01\0\0\0\0\0\x01";
    let edns = b"\0\x01\0\0\x29\x04\xd0\0\0\x80\0\0\0";
    let of_name = |name: &&[u8]| {
        [1, 2, 6, 12, 16, 28, 33, 255].map(|kind| {
            let question = [&head[..], name, &[0, kind], edns].concat();
            let framed = [&[1, 0, question.len() as u8][..], &question].concat();
            [("names", [&[0], &question[..]].concat()), ("names", framed)]
        })
    };
    names.iter().flat_map(of_name).flatten().collect()
}

/// Requests over HTTP, and hosts files with the names of members.
fn of_clients_and_files() -> Vec<Seed> {
    let requests: [&[u8]; 4] = [
        b"GET /v1/members?tag=role%3Dweb&near=a HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\nLast-Event-ID: 0-0\r\n\r\n<|>\xc0x",
        b"POST /v1/events/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n<|>\0hello",
        b"POST /v1/queries/load?timeout=1s HTTP/1.1\r\nHost: localhost\r\n\r\n<|>\xc0GET /metrics HTTP/1.0\r\n\r\n",
    ];
    let files: [&[u8]; 2] = [
        b"127.0.0.1 localhost\n<|>\x01web1<|>\x02db.lan<|>\x03a b",
        b"# BEGIN villein\nx\n# END villein\nrest<|>\x05web2",
    ];
    let after = |first: &[u8]| [&[0], first].concat();
    let requests = requests.iter().map(|request| ("http", after(request)));
    requests.chain(files.iter().map(|file| ("files", after(file)))).collect()
}

/// Instances that are registered, read and removed again, over HTTP and over RPC.
fn of_registrations() -> Vec<Seed> {
    let http = |line: &str, body: &str| {
        format!("\u{0}{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    };
    let bodies = [
        r#"{"name": "web", "port": 8080, "check": "/up?a=b", "headers": {"Host": "shop"}, "statuses": "200-399"}"#,
        r#"{"name": "web", "port": 8080, "address": "10.0.0.9", "tags": {"version": "1.4"}, "ttl": "30s"}"#,
        r#"{"name": "db", "port": 5432, "every": "1s", "timeout": "1s", "failures": 2, "successes": 2}"#,
    ];
    let of_body = |body| {
        let requests = [
            http("PUT /v1/instances/blue", body),
            http("GET /v1/services?reasons=true", ""),
            http("GET /v1/targets?service=web", ""),
            http("DELETE /v1/instances/blue", ""),
        ];
        ("http", requests.map(String::into_bytes).join(SEPARATOR))
    };
    let of_check = |(check, address): (&str, &str)| {
        let (check, address, tags) =
            (check.into(), address.into(), [("version".into(), "1.4".into())].into());
        let (name, id, ttl) = ("web".into(), "blue".into(), "5s".into());
        let register = Register { name, id, port: 8080, check, address, tags, ttl, ..Register::default() };
        let mut bytes = vec![0x21];
        RpcRequest::Register(register.clone()).encode(2, &mut bytes);
        RpcRequest::Instances(InstancesOf { services: vec!["web".into()], ..InstancesOf::default() })
            .encode(3, &mut bytes);
        RpcRequest::Deregister(Deregister { id: "blue".into() }).encode(4, &mut bytes);
        RpcRequest::Register(register).encode(5, &mut bytes);
        ("rpc", bytes)
    };
    let checks = [("/up", ""), ("tcp", "10.0.0.9"), ("none", "fd00::9"), ("", "")];
    bodies.map(of_body).into_iter().chain(checks.map(of_check)).collect()
}

/// Random bytes, enough for dozens of operations.
fn any_bytes(seed: u8) -> Vec<u8> {
    let mut rng = Rng::new([seed; 32]);
    (0..64).flat_map(|_| rng.u64().to_le_bytes()).collect()
}

fn bytes_of(hex: &str) -> Vec<u8> {
    let digits: Vec<u32> = hex.chars().filter_map(|c| c.to_digit(16)).collect();
    digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]) as u8).collect()
}
/// Two hosts that ask a voter for a lease.
fn of_leases() -> Seed {
    let ends_in = Duration::from_secs(2);
    let ask = |ballot, what| Ask { ballot, ends_in, ..Ask::new(&"vip".into(), what) };
    let prepare = Request::Prepare { of: 1, priority: 0, takes_back: true, waited: 0 };
    let letter =
        |words| lease::Message::Asks(Letter { list: leases::terms().list(), life: 1, words }).encode();
    let ballot = 1 << 20;
    let voters = vec!["b".into(), "c".into(), "d".into()];
    let roll = lease::Roll { list: 1, voters, longest: 5500, earlier: 300, is_shared: true, asks: true };
    let packets = [
        letter(vec![ask(ballot, prepare)]),
        letter(vec![
            ask(ballot, Request::Propose { of: 1, place: 0, number: ballot }),
            ask(ballot, Request::Withdraw),
        ]),
        letter(vec![ask(ballot + 1, Request::Release { number: ballot })]),
        lease::Message::Tells(roll).encode(),
        leases::advert(),
    ];
    ("leases", packets.map(|packet| [&b"\x02"[..], &packet].concat()).join(SEPARATOR))
}

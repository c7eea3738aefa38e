//! What Docker answers, with the labels of strangers' images in it, and the files in which an agent keeps instances.
//!
//! The input consists of pieces. The low bits of the byte before each say what it is, and the high bits how much time
//! passes before.

use super::isolated::{self, IsolatedAgent};
use super::{SEPARATOR, catalog, pieces, twins};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use villein_agent::io::Input;
use villein_config::File;
use villein_core::config::Config as NodeConfig;
use villein_core::member::WireAddr;
use villein_core::note::Level;
use villein_core::time::Duration;
use villein_model::io::{Conn, ConnEvent, FileContents};
use villein_model::service::endpoint::Endpoint;

/// Kinds of pieces: the body of an answer to the open request, a whole response, a part of one, and a line of events.
const BODY: u8 = 0;
const RESPONSE: u8 = 1;
const PART: u8 = 2;
const EVENT: u8 = 3;
/// The stream of events gets these bytes, and ends.
const HANG_UP: u8 = 4;
/// The agent ends, and another one finds its files.
const RESTART: u8 = 5;
/// The same, but this is in `SNAPSHOT.instances`, or in `SNAPSHOT.catalog`. It is also the text of `SNAPSHOT.drains`.
const INSTANCES_FILE: u8 = 6;
const CATALOG_FILE: u8 = 7;

/// Seconds that pass before a piece arrives.
const PAUSES: [u64; 4] = [0, 0, 2, 31];

const OK: &[u8] = b"HTTP/1.0 200 OK\r\n\r\n";

const PING: &str = "GET /_ping ";

/// An agent with `"docker": true`, and the Docker that it talks to.
struct Site {
    agent: IsolatedAgent,
    /// The request whose events are being sent.
    stream: Option<u64>,
}

/// Checks that no answer, label or file makes the agent run a command, probe anything but an announced instance, ask Docker
/// for a change, or announce what others cannot read; and that it recovers when Docker answers properly again.
pub fn docker(bytes: &[u8]) {
    let mut site = Site::after(bytes);
    site.check_status();
    site.take(HANG_UP, b"");
    // The present round ends, and all containers are gone in the next.
    for _ in 0..2 {
        while site.request().is_some() {
            site.take(RESPONSE, b"HTTP/1.0 404 Not Found\r\n\r\n");
        }
        site.agent.pass(Duration::from_secs(2));
        site.open_stream();
    }
    let honest = container("honest", &json!({"villein.service": "honest"}), "running", 61_001);
    for body in [json!([summary("honest", "running")]), honest, json!({})] {
        site.take(BODY, body.to_string().as_bytes());
    }
    site.agent.pass(Duration::from_secs(6));
    assert!(site.agent.announced().iter().any(|one| one.id == "honest"), "{:?}", site.agent.announced());
    site.check();
}

impl Site {
    fn start(stored: BTreeMap<String, Vec<u8>>) -> Site {
        // An agent on loopback would accept local addresses.
        let node =
            NodeConfig { addr: WireAddr::from_ip(Ipv4Addr::new(10, 0, 0, 1).into()), ..twins::settings(0) };
        let file =
            File { docker: Some("true".into()), snapshot_path: Some("/snapshot".into()), ..File::default() };
        let mut settings = isolated::configured(node, &file).expect("the file is valid");
        settings.dynamic.log_level = Level::Trace;
        let agent = IsolatedAgent::with_files(settings, stored);
        Site { agent, stream: None }
    }

    /// The site after this input.
    fn after(bytes: &[u8]) -> Site {
        let mut site = Site::start(BTreeMap::new());
        for (how, piece) in pieces(bytes) {
            site.agent.pass(Duration::from_secs(PAUSES[usize::from(how >> 6)]));
            site.take(how & 7, piece);
            site.check();
        }
        site
    }

    fn find(&self, is_stream: bool) -> Option<u64> {
        let mut requests = self.agent.unix_requests.iter();
        requests
            .find(|(_, request)| (request.contains("/events?") || request.starts_with(PING)) == is_stream)
            .map(|(id, _)| *id)
    }

    fn request(&self) -> Option<u64> {
        self.find(false)
    }

    fn open_stream(&mut self) {
        let ping = self.find(true).filter(|id| self.agent.unix_requests[id].starts_with(PING));
        self.send(ping, b"HTTP/1.0 200 OK\r\nApi-Version: 1.45\r\n\r\n", true);
        let open = self.find(true);
        if std::mem::replace(&mut self.stream, open) != open {
            self.send(open, OK, false);
        }
        self.agent.pass(Duration::ZERO);
    }

    fn take(&mut self, kind: u8, piece: &[u8]) {
        if kind < HANG_UP {
            self.open_stream();
        }
        match kind {
            BODY => self.send(self.request(), &[OK, piece].concat(), true),
            RESPONSE | PART => self.send(self.request(), piece, kind == RESPONSE),
            EVENT => self.send(self.stream, &[piece, b"\n"].concat(), false),
            HANG_UP => self.send(self.find(true), piece, true),
            _ => {
                let mut stored = self.agent.stored.take().unwrap_or_default();
                if kind != RESTART {
                    let path = if kind == CATALOG_FILE { "/snapshot.catalog" } else { "/snapshot.instances" };
                    stored.insert("/snapshot.drains".to_owned(), [b"villein drains 1\n", piece].concat());
                    stored.insert(path.to_owned(), piece.to_vec());
                }
                *self = Site::start(stored);
            }
        }
    }

    fn send(&mut self, request: Option<u64>, bytes: &[u8], is_last: bool) {
        let Some(id) = request else { return };
        self.agent.give(Input::UnixData { id, bytes: FileContents(bytes.to_vec()) });
        if is_last && self.agent.unix_requests.remove(&id).is_some() {
            self.agent.give(Input::UnixEnd { id, error: None });
        }
    }

    fn check(&self) {
        assert_eq!((self.agent.spawned, self.agent.exit), (0, None));
        assert!(self.agent.unix_requests.len() <= 2, "{:?}", self.agent.unix_requests);
        // The others are the markers of stopped services.
        for listed in self.agent.announced().iter().filter(|one| !one.id.starts_with(b"~")) {
            assert_eq!(Endpoint::read(listed).map(|endpoint| endpoint.listed()).as_ref(), Some(listed));
            let is_local = match listed.address.map(|address| address.to_canonical()) {
                Some(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_link_local() || ip.is_unspecified(),
                Some(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unicast_link_local() || ip.is_unspecified(),
                None => false,
            };
            assert!(!is_local, "{listed:?}");
        }
    }

    /// Checks that the agent can say what it makes of the containers.
    fn check_status(&mut self) {
        let conn = Conn::Http(1);
        self.agent.give(Input::Conn { conn, event: ConnEvent::Accepted { from: twins::addr(0) } });
        let request = b"GET /v1/status?node=a HTTP/1.1\r\nHost: localhost\r\n\r\n";
        self.agent.give(Input::Conn { conn, event: ConnEvent::Data(request) });
        self.agent.pass(Duration::from_secs(3));
        assert!(self.agent.page.starts_with(b"HTTP/1.1 200 OK\r\n"), "{}", self.agent.page.escape_ascii());
    }
}

fn summary(name: &str, state: &str) -> Value {
    json!({"Id": name, "ImageID": name, "Names": [name], "State": state, "Status": "Up (healthy)", "Ports": [{"PublicPort": 1}]})
}

fn container(name: &str, labels: &Value, state: &str, port: u16) -> Value {
    json!({
        "Name": format!("/{name}"), "Image": name, "HostConfig": {"NetworkMode": "bridge"},
        "Config": {"Labels": labels, "Env": ["PATH=/bin", "SERVICE_TAGS=blue,zone=a"], "StopSignal": "SIGQUIT"},
        "State": {"Status": state, "ExitCode": 1, "OOMKilled": false, "StartedAt": "1", "Health": {"Status": "healthy"}},
        "NetworkSettings": {"Ports": {
            "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": port.to_string()}, {"HostIp": "::", "HostPort": "9001"}],
            "53/udp": [{"HostIp": "10.0.0.9", "HostPort": "9002"}], "443/tcp": null,
        }},
    })
}

/// The life of a container with each kind of labels, and the files of an earlier run.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let piece = |how: u8, value: &Value| [&[how], value.to_string().as_bytes()].concat();
    let event = |action| {
        piece(
            0x80 | EVENT,
            &json!({"Action": action, "Actor": {"ID": "shop", "Attributes": {"signal": "1"}}}),
        )
    };
    let life = |labels: &Value| {
        let round = |state| {
            [json!([summary("shop", state)]), container("shop", labels, state, 9000)]
                .map(|body| piece(BODY, &body))
        };
        let image =
            piece(BODY, &json!({"Config": {"Labels": {"villein.tag.built": "today"}, "Env": ["PATH=/bin"]}}));
        let start = [&round("running")[..], &[image]].concat();
        [
            &start[..],
            &[event("kill")],
            &round("running"),
            &[vec![0x80 | RESTART]],
            &start,
            &[event("die")],
            &round("exited"),
        ]
        .concat()
        .join(SEPARATOR)
    };
    let labels = [
        json!({"villein.service": "web", "villein.tag.version": "1.4", "villein.tag.built": "today"}),
        json!({"villein.service": "web", "villein.port": "80", "villein.check": "/up?a=b", "villein.check.every": "1s",
            "villein.check.header.Host": "shop", "villein.check.statuses": "200-399", "villein.check.failures": "2"}),
        json!({"villein.service": "dns", "villein.port": "53/udp", "villein.check": "tcp"}),
        json!({"SERVICE_NAME": "web", "SERVICE_80_CHECK_HTTP": "/up", "SERVICE_CHECK_INTERVAL": "15s"}),
        json!({"traefik.enable": "true", "traefik.http.services.web.loadbalancer.server.port": "80",
            "com.docker.compose.service": "web", "com.docker.compose.project": "shop"}),
    ];
    let instance = json!({"name": "web", "id": "shop", "port": 9000, "check": "/up"});
    let saved = json!({
        "format": 1, "boot": "", "registrations": [{"name": "db", "port": 5432, "address": "10.0.0.9", "ttl": "1h"}],
        "containers": {"shop": {"name": "shop", "run": "1", "instances": [instance], "state": "Running",
            "has_crashed": false, "is_stopped": false}},
    });
    let refusal = b"HTTP/1.0 500 Error\r\n\r\n{\"message\": \"no\"}";
    let files = [
        [&[CATALOG_FILE], &catalog::file()[..]].concat(),
        piece(INSTANCES_FILE, &saved),
        [&[HANG_UP], &refusal[..]].concat(),
        [&[0xc0 | PART], &refusal[..9]].concat(),
        [&[RESPONSE], &refusal[9..]].concat(),
    ];
    labels.iter().map(life).chain([files.join(SEPARATOR)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_announce_their_container() {
        for seed in seeds() {
            let site = Site::after(&seed);
            assert!(site.agent.announced().iter().any(|one| one.id == "shop"), "{}", seed.escape_ascii());
        }
    }
}

//! Applications that use keys and sessions through the Consul API, one on each host that serves it.
//!
//! Each writes a counter, reads it back and renews a session, in turn. It repeats a request that fails at once.

use super::machine::{KV_TOKEN, SNAPSHOT};
use super::{SiteHost, SiteWorld};
use crate::agents::plan::name;
use crate::agents::planted::Fault;
use crate::agents::world::Message;
use crate::network::HostId;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use villein_agent::api::consul::CONSUL_CONN;
use villein_agent::io::Input;
use villein_core::store::Stored;
use villein_core::time::{Duration, Instant};
use villein_model::io::{Conn, ConnEvent, ConnOp};

/// Marks the number of a connection of such a client.
pub(super) const KEY_CLIENT: u64 = 1 << 41;

pub(in crate::agents) const TTL: Duration = Duration::from_secs(10);

/// The file of a load balancer that has the key `setting`, and its template.
pub(in crate::agents) const SETTING_FILE: &str = "/etc/app/setting.conf";
pub(in crate::agents) const SETTING_TEMPLATE: (&str, &str) =
    ("/etc/villein/setting.j2", "{{ kv('setting', 'none') }}");

/// Pause after a request that has succeeded.
const PAUSE: Duration = Duration::from_secs(1);

/// Bytes of the values in turn: a short one, one whose answer comes in parts, and one that needs TCP both ways.
const VALUES: [usize; 8] = [0, 3000, 0, 3000, 0, 3000, 0, 20_000];
/// Bytes of a key that needs the second version of the log.
const LONG_KEY: usize = 600;

#[derive(Default)]
pub(in crate::agents) struct KeyClient {
    /// Counts the requests that have succeeded, and selects the next one.
    turn: usize,
    call: Option<Call>,
    next_at: Instant,
    /// The counter as it was last sent and last acknowledged, and its values whose writes have no known outcome.
    sent: u64,
    acknowledged: u64,
    unknown: BTreeSet<u64>,
    /// The session's ID, and when its last acknowledged renewal was sent.
    session: Option<(String, Instant)>,
    /// The first attempt of a request that has not succeeded yet.
    pub(in crate::agents) waiting_since: Option<Instant>,
    pub(in crate::agents) last_error: String,
    pub(in crate::agents) last_read: Option<Read>,
    /// Time from the last renewal until the last session was found to have ended.
    pub(in crate::agents) session_age: Option<Duration>,
}

pub(in crate::agents) struct Read {
    pub(in crate::agents) value: u64,
    pub(in crate::agents) possible: BTreeSet<u64>,
}

struct Call {
    conn: u64,
    /// The run of the agent that has it.
    run: u64,
    request: Request,
    sent_at: Instant,
    response: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Write(u64),
    Read,
    CreateSession,
    Renew,
    /// The operator changes the key of the generated files.
    Setting(u64),
}

impl KeyClient {
    fn next_request(&mut self) -> Request {
        match self.turn % 3 {
            0 => {
                self.sent += 1;
                self.unknown.insert(self.sent);
                Request::Write(self.sent)
            }
            1 => Request::Read,
            _ if self.session.is_some() => Request::Renew,
            _ => Request::CreateSession,
        }
    }

    /// The request's line and body.
    fn text(&self, request: Request, host: HostId) -> (String, String) {
        let key =
            format!("/v1/kv/{:0width$}", host.index(), width = if host == HostId(1) { LONG_KEY } else { 0 });
        match request {
            Request::Write(value) => (
                format!("PUT {key}"),
                format!("{value:0width$}", width = VALUES[value as usize % VALUES.len()]),
            ),
            Request::Read => (format!("GET {key}?raw"), String::new()),
            Request::CreateSession => {
                ("PUT /v1/session/create".to_owned(), format!(r#"{{"TTL": "{TTL:?}"}}"#))
            }
            Request::Renew => {
                let (id, _) = self.session.as_ref().expect("it has one");
                (format!("PUT /v1/session/renew/{id}"), String::new())
            }
            Request::Setting(value) => ("PUT /v1/kv/setting".to_owned(), value.to_string()),
        }
    }

    /// Returns whether the store has served the request.
    fn on_response(&mut self, call: &Call, status: u16, body: &str, now: Instant) -> bool {
        match (call.request, status) {
            (Request::Write(value), _) => {
                if !body.contains("unknown") {
                    self.unknown.remove(&value);
                }
                if status == 200 {
                    self.acknowledged = value;
                }
                // A long key is rightly refused while a voter is down.
                return matches!(status, 200 | 400);
            }
            (Request::Read, 200 | 404) => {
                let value = if status == 200 { body.parse().expect("clients write numbers") } else { 0 };
                let possible = self.unknown.iter().copied().chain([self.acknowledged]).collect();
                self.last_read = Some(Read { value, possible });
            }
            (Request::CreateSession, 200) => {
                let created: serde_json::Value = serde_json::from_str(body).expect("it is JSON");
                self.session = created["ID"].as_str().map(|id| (id.to_owned(), call.sent_at));
            }
            (Request::Renew, 200) => self.session = self.session.take().map(|(id, _)| (id, call.sent_at)),
            (Request::Renew, 404) => {
                self.session_age = self.session.take().map(|(_, renewed)| now.since(renewed));
            }
            (Request::Setting(_), 200) => {}
            _ => return false,
        }
        true
    }
}

/// What a host's disk says about the voters, unless it is a copy of another host's.
pub(in crate::agents) fn stored(host: &SiteHost) -> Option<Stored> {
    let stored = Stored::decode(host.files.get(&format!("{SNAPSHOT}.voter"))?)?;
    (stored.owner == *name(host.id)).then_some(stored)
}

impl SiteWorld<'_> {
    /// Has the clients make the requests that are due.
    pub(in crate::agents) fn use_keys(&mut self) {
        for id in (0..self.hosts.len()).map(|index| HostId(index as u32)) {
            let is_working = self.working(id).is_some();
            let host = &mut self.hosts[id.index()];
            let (run, has_api) = (host.run.number, host.role.has_apis);
            let client = &mut host.key_client;
            client.call.take_if(|call| call.run != run);
            if self.env.uses_keys
                && has_api
                && is_working
                && client.call.is_none()
                && client.next_at <= self.now
            {
                client.waiting_since.get_or_insert(self.now);
                let request = client.next_request();
                self.send_key_request(id, request);
            }
        }
    }

    /// Gives the key of the generated files a new value. [`Site::setting`](super::Site::setting) has it once it is acknowledged.
    pub(in crate::agents) fn change_setting(&mut self) {
        self.env.setting = None;
        let value = self.new_number();
        self.send_key_request(HostId(0), Request::Setting(value));
    }

    fn send_key_request(&mut self, id: HostId, request: Request) {
        let conn = CONSUL_CONN | KEY_CLIENT | self.new_number();
        let is_swallowed = match request {
            Request::Write(value) => self.has(Fault::LostWrites) && value.is_multiple_of(3),
            Request::Renew => self.has(Fault::LostRenewals) && self.rng.below(10) > 0,
            _ => false,
        };
        let host = &mut self.hosts[id.index()];
        let (line, body) = host.key_client.text(request, id);
        host.key_client.call =
            Some(Call { conn, run: host.run.number, request, sent_at: self.now, response: Vec::new() });
        if is_swallowed {
            self.on_key_response(id, conn, ConnOp::Write(b"HTTP/1.0 200 OK\r\n\r\ntrue"));
            return self.on_key_response(id, conn, ConnOp::Close);
        }
        let text = format!(
            "{line} HTTP/1.0\r\nX-Consul-Token: {KV_TOKEN}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let (conn, from) = (Conn::Http(conn), SocketAddr::from(([127, 0, 0, 1], 40_000)));
        self.post(id, Duration::ZERO, Input::Conn { conn, event: ConnEvent::Accepted { from } });
        self.post(id, Duration::ZERO, Message::Data(conn, text.into_bytes()));
    }

    pub(super) fn on_key_response(&mut self, id: HostId, conn: u64, op: ConnOp<'_>) {
        let is_stuck =
            self.has(Fault::StubbornLeader) && self.hosts.iter().any(|host| self.now < host.hung_until);
        let client = &mut self.hosts[id.index()].key_client;
        match (op, client.call.as_mut().filter(|call| call.conn == conn)) {
            (ConnOp::Drain, _) => self.post(
                id,
                Duration::ZERO,
                Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Drained },
            ),
            (ConnOp::Write(bytes), Some(call)) if !is_stuck => call.response.extend(bytes),
            (ConnOp::Close | ConnOp::Abort, Some(_)) => self.finish_key_request(id),
            _ => {}
        }
    }

    fn finish_key_request(&mut self, id: HostId) {
        let client = &mut self.hosts[id.index()].key_client;
        let call = client.call.take().expect("it is open");
        let response = String::from_utf8_lossy(&call.response);
        let Some((head, body)) = response.split_once("\r\n\r\n") else { return };
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("it is HTTP");
        if client.on_response(&call, status, body, self.now) {
            client.turn += 1;
            (client.waiting_since, client.next_at) = (None, self.now + PAUSE);
            if let Request::Setting(value) = call.request {
                self.env.setting = Some(value.to_string());
            }
        } else {
            client.last_error = format!("{:?} has status {status}: {}", call.request, body.trim_end());
            self.trace(id, format_args!("RESULT of {}", self.hosts[id.index()].key_client.last_error));
        }
    }
}

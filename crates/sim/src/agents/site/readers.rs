//! Load balancers that follow a service through the Consul API of their host's agent.
//!
//! As real ones do, they keep their list after an error, and their index over a restart of the agent. They draw no random
//! numbers, so the rest of a world is the same until a drain waits for them.

use super::machine::SNAPSHOT;
use super::{Event, SiteWorld};
use crate::agents::plan::{ReaderRole, name};
use crate::agents::planted::Fault;
use crate::agents::world::Message;
use crate::network::HostId;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use villein_agent::api::consul::CONSUL_CONN;
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::{Conn, ConnEvent, ConnOp};
use villein_rpc::response::Finding;

/// Pauses of a watcher before its next request, after a success and after an error.
const TURNAROUND: Duration = Duration::from_millis(1);
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(in crate::agents) struct Reader {
    /// The instances to which it sends traffic: host and port.
    pub(in crate::agents) servers: BTreeSet<(String, u16)>,
    /// Whether drains speak for it. Until it has read again, they do not after a note about it, or if its agent has ended
    /// before storing it.
    pub(in crate::agents) is_bound: bool,
    index: u64,
    is_connected: bool,
    /// The run of the agent from which it has its index.
    run: u64,
}

impl SiteWorld<'_> {
    /// An agent has started on this host.
    pub(super) fn start_readers(&mut self, id: HostId) {
        let stored =
            self.hosts[id.index()].files.get(&format!("{SNAPSHOT}.readers")).cloned().unwrap_or_default();
        for at in 0..self.hosts[id.index()].readers.len() {
            let reader = &mut self.hosts[id.index()].readers[at];
            reader.is_bound &= String::from_utf8_lossy(&stored).contains(&format!("reader-{at}"));
            reader.is_connected = false;
            self.plan_read(id, at, RETRY);
        }
    }

    /// Plans the next request of a reader. A poller ignores the pause, and keeps to its interval.
    fn plan_read(&mut self, id: HostId, at: usize, pause: Duration) {
        let host = &self.hosts[id.index()];
        self.plan(host.role.readers[at].interval.unwrap_or(pause), Event::Read(id, host.run.number, at));
    }

    pub(super) fn read(&mut self, id: HostId, run: u64, at: usize) {
        let is_hidden = self.has(Fault::UnseenReaders);
        let host = &mut self.hosts[id.index()];
        if host.run.number != run {
            return;
        }
        let (ReaderRole { service, interval }, reader) = (host.role.readers[at], &mut host.readers[at]);
        let blocking =
            if interval.is_none() { format!("&wait=10m&index={}", reader.index) } else { String::new() };
        let headers = if is_hidden {
            format!("User-Agent: once-{}\r\nConnection: close", self.now.as_nanos())
        } else {
            format!("User-Agent: reader-{at}")
        };
        let request = format!(
            "GET /v1/health/service/{service}?passing{blocking} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n"
        );
        let conn = Conn::Http(CONSUL_CONN | at as u64);
        if !std::mem::replace(&mut reader.is_connected, true) {
            let from = SocketAddr::from(([127, 0, 0, 1], 40_000));
            self.deliver(id, Input::Conn { conn, event: ConnEvent::Accepted { from } }.into());
        }
        self.deliver(id, Message::Data(conn, request.into_bytes()));
    }

    pub(super) fn on_reader(&mut self, id: HostId, conn: u64, op: ConnOp<'_>) {
        let at = (conn & !CONSUL_CONN) as usize;
        match op {
            ConnOp::Write(response) => self.on_read(id, at, &String::from_utf8_lossy(response)),
            ConnOp::Drain => {
                self.post(
                    id,
                    Duration::ZERO,
                    Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Drained },
                );
            }
            ConnOp::Close | ConnOp::Abort => self.hosts[id.index()].readers[at].is_connected = false,
            _ => {}
        }
    }

    fn on_read(&mut self, id: HostId, at: usize, response: &str) {
        let (head, body) = response.split_once("\r\n\r\n").expect("a response is written at once");
        if head.starts_with("HTTP/1.1 503") {
            self.trace(id, format_args!("READER {at}: {body}"));
            return self.plan_read(id, at, RETRY);
        }
        let index = head.lines().find_map(|line| line.strip_prefix("X-Consul-Index: ")?.parse().ok());
        let entries: Vec<Value> = serde_json::from_str(body).expect("the request is valid");
        let server = |entry: &Value| {
            Some((entry["Node"]["Node"].as_str()?.to_owned(), entry["Service"]["Port"].as_u64()? as u16))
        };
        let servers = entries.iter().map(|entry| server(entry).expect("it has a host and a port")).collect();
        self.trace(id, format_args!("READER {at}: {servers:?}"));
        let (reuses_index, run) = (self.has(Fault::ReusedIndex), self.hosts[id.index()].run.number);
        let reader = &mut self.hosts[id.index()].readers[at];
        if !reuses_index || reader.run == run || reader.index == 0 {
            reader.servers = servers;
        }
        (reader.index, reader.run, reader.is_bound) = (index.expect("each list has an index"), run, true);
        self.plan_read(id, at, TURNAROUND);
    }

    /// A drain has succeeded with these notes.
    pub(super) fn excuse_readers(&mut self, notes: &[Finding]) {
        for host in &mut self.hosts {
            let own = name(host.id);
            for (at, reader) in host.readers.iter_mut().enumerate() {
                let names_it = |note: &Finding| {
                    note.node == *own && note.what.to_string().contains(&format!("reader-{at} "))
                };
                reader.is_bound &= !notes.iter().any(names_it);
            }
        }
    }
}

//! A client of the Consul API, with one connection.

use super::cluster::Cluster;
use serde_json::Value;
use villein_agent::api::consul::CONSUL_CONN;
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::{Conn, ConnEvent};

/// Time for which an agent may put off a response that is due.
const MOMENT: Duration = Duration::from_millis(1);

pub(crate) struct Client {
    at: usize,
    conn: u64,
    headers: String,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    /// Value of `X-Consul-Index`.
    pub(crate) index: Option<u64>,
    pub(crate) knows_leader: bool,
    pub(crate) body: String,
}

impl Client {
    /// Connects from this address. Each request will have these header lines.
    pub(crate) fn connect(cluster: &mut Cluster, at: usize, from: &str, headers: &str) -> Client {
        cluster.hosts[at].consul_conns += 1;
        let conn = CONSUL_CONN | cluster.hosts[at].consul_conns;
        let event = ConnEvent::Accepted { from: from.parse().expect("it is an address") };
        cluster.give(at, Input::Conn { conn: Conn::Http(conn), event });
        Client { at, conn, headers: headers.to_owned() }
    }

    /// Connects to the Unix socket, for one request.
    pub(crate) fn local(cluster: &mut Cluster, at: usize) -> Client {
        Client::connect(cluster, at, "0.0.0.0:0", "Host: localhost\r\nConnection: close")
    }

    /// Sends a request. `line` has its method and its target.
    pub(crate) fn send(&self, cluster: &mut Cluster, line: &str, body: &str) {
        let request =
            format!("{line} HTTP/1.1\r\n{}\r\nContent-Length: {}\r\n\r\n{body}", self.headers, body.len());
        for read in request.as_bytes().chunks(64 << 10) {
            cluster.browse_on(self.at, self.conn, read);
        }
    }

    /// Takes the response, if it has come.
    pub(crate) fn reply(&self, cluster: &mut Cluster) -> Option<Reply> {
        let page = cluster.page(self.at, self.conn);
        let (head, body) = page.split_once("\r\n\r\n")?;
        let index = head.lines().find_map(|line| line.strip_prefix("X-Consul-Index: "));
        Some(Reply {
            status: head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("it is HTTP"),
            index: index.map(|index| index.parse().expect("it is a number")),
            knows_leader: head.contains("X-Consul-KnownLeader: true"),
            body: if head.contains("Transfer-Encoding: chunked") { unchunk(body).0 } else { body.to_owned() },
        })
    }

    /// Sends a request that must not block.
    #[track_caller]
    pub(crate) fn ask(&self, cluster: &mut Cluster, line: &str, body: &str) -> Reply {
        self.send(cluster, line, body);
        cluster.pass(MOMENT);
        let Some(reply) = self.reply(cluster) else { panic!("{line} blocks") };
        reply
    }

    #[track_caller]
    pub(crate) fn get(&self, cluster: &mut Cluster, target: &str) -> Reply {
        self.ask(cluster, &format!("GET {target}"), "")
    }

    pub(crate) fn hang_up(self, cluster: &mut Cluster) {
        cluster.give(self.at, Input::Conn { conn: Conn::Http(self.conn), event: ConnEvent::End });
    }
}

/// A complete chunked body, and what follows it.
pub(crate) fn unchunk(mut rest: &str) -> (String, &str) {
    let mut body = String::new();
    loop {
        let (size, data) = rest.split_once("\r\n").expect("a chunk follows");
        let (chunk, after) = data.split_at(usize::from_str_radix(size, 16).expect("it is a size"));
        rest = after.strip_prefix("\r\n").expect("the chunk ends");
        if chunk.is_empty() {
            return (body, rest);
        }
        body.push_str(chunk);
    }
}

impl Reply {
    /// The body of a success.
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        serde_json::from_str(&self.body).expect("it is JSON")
    }

    /// The string at this JSON pointer in each element of the body, with spaces between them.
    #[track_caller]
    pub(crate) fn column(&self, pointer: &str) -> String {
        let json = self.json();
        let all = json.as_array().expect("it is an array").iter();
        let cells =
            all.map(|one| one.pointer(pointer).and_then(Value::as_str).expect("each has that string"));
        cells.collect::<Vec<_>>().join(" ")
    }
}

//! HTTP clients that contend for two keys, and record what they see.
//!
//! Invariant: a call is recorded before it is sent, and its return after the response has arrived.

use crate::consul::KV_TOKEN;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::Duration;
use villein_sim::store::history::{Cell, History, Step};

/// The results of one host's clients, for the calls that began in one phase.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) reads: usize,
    pub(super) writes: usize,
    pub(super) conflicts: usize,
    pub(super) refused: usize,
    pub(super) unknown: usize,
}

#[derive(Default)]
pub(super) struct Record {
    /// Each has its own pair of keys, `NUMBER/0` and `NUMBER/1`.
    pub(super) histories: Vec<History>,
    pub(super) phases: Vec<[Tally; 4]>,
    /// The current pair with its indexes, as any client has last read it.
    seen: [(Cell, u64); 2],
    last_value: u64,
}

pub(super) fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sends random requests to one host until the record is dropped.
pub(super) fn run(record: &Weak<Mutex<Record>>, host: usize, ip: &str, timeout: Duration) {
    while record.strong_count() > 0 {
        // This leaves CPU time for other tests.
        thread::park_timeout(Duration::from_millis(random(40)));
        let Ok(stream) = TcpStream::connect((ip, 8500)) else { continue };
        let Some(call) = record.upgrade().map(|record| lock(&record).call()) else { return };
        let response = exchange(stream, &call, timeout);
        if let Some(record) = record.upgrade() {
            lock(&record).finish(host, &call, response.unwrap_or_default());
        }
    }
}

/// The two keys in the response to a recursive read, each with its index.
pub(super) fn parse(body: &str) -> [(Cell, u64); 2] {
    let entries: Vec<Value> =
        if body.trim().is_empty() { Vec::new() } else { serde_json::from_str(body).expect(body) };
    let decode = |entry: &Value| {
        let value = serde_json::from_slice(&BASE64_STANDARD.decode(entry["Value"].as_str()?).ok()?).ok()?;
        Some((Some((value, None)), entry["ModifyIndex"].as_u64()?))
    };
    ["/0", "/1"].map(|suffix| {
        let entry =
            entries.iter().find(|entry| entry["Key"].as_str().is_some_and(|key| key.ends_with(suffix)));
        entry.map_or((None, 0), |entry| decode(entry).expect(body))
    })
}

struct Call {
    phase: usize,
    pair: usize,
    number: usize,
    request: String,
    body: String,
}

impl Record {
    fn call(&mut self) -> Call {
        if self.histories.last().is_none_or(History::is_full) {
            self.histories.push(History::default());
            self.seen = Default::default();
        }
        self.last_value += 1;
        let (pair, key, value) = (self.histories.len() - 1, random(2) as usize, self.last_value);
        let (cell, index) = self.seen[key];
        let (expect, set, path) =
            (Step::Expect(key, cell), Step::Set(key, value), format!("/v1/kv/{pair}/{key}"));
        let operation = |verb: &str, key: usize| {
            let value = BASE64_STANDARD.encode(value.to_string());
            json!({"KV": {"Verb": verb, "Key": format!("{pair}/{key}"), "Value": value, "Index": index}})
        };
        let (steps, request, body) = match random(10) {
            0 | 1 => (vec![set], format!("PUT {path}"), value.to_string()),
            2 => (vec![expect, set], format!("PUT {path}?cas={index}"), value.to_string()),
            3 => (vec![Step::Delete(key)], format!("DELETE {path}"), String::new()),
            4 => {
                // The condition comes last, so that its failure must undo a write.
                let body = json!([operation("set", 1 - key), operation("cas", key)]);
                (vec![Step::Set(1 - key, value), expect, set], "PUT /v1/txn".to_owned(), body.to_string())
            }
            _ => (Vec::new(), format!("GET /v1/kv/{pair}/?recurse"), String::new()),
        };
        Call { phase: self.phases.len() - 1, pair, number: self.histories[pair].call(steps), request, body }
    }

    fn finish(&mut self, host: usize, call: &Call, (status, body): (u16, String)) {
        let is_current = call.pair + 1 == self.histories.len();
        let (history, tally) = (&mut self.histories[call.pair], &mut self.phases[call.phase][host]);
        match (status, body.trim()) {
            (200 | 404, body) if call.request.starts_with("GET") => {
                let seen = parse(body);
                history.read(call.number, [(0, seen[0].0), (1, seen[1].0)]);
                tally.reads += 1;
                if is_current {
                    self.seen = seen;
                }
            }
            (200, "false") | (409, _) => {
                history.written(call.number, false);
                tally.conflicts += 1;
            }
            (200, _) => {
                history.written(call.number, true);
                tally.writes += 1;
            }
            (500, body) if !body.contains("is unknown") => {
                history.refused(call.number);
                tally.refused += 1;
            }
            _ => tally.unknown += 1,
        }
    }
}

/// The status and the body, unless the response is late or incomplete.
fn exchange(
    mut stream: TcpStream,
    Call { request, body, .. }: &Call,
    timeout: Duration,
) -> Option<(u16, String)> {
    let head =
        format!("{request} HTTP/1.0\r\nX-Consul-Token: {KV_TOKEN}\r\nContent-Length: {}\r\n\r\n", body.len());
    let mut response = String::new();
    stream.set_read_timeout(Some(timeout)).ok()?;
    stream.write_all((head + body).as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    head.lines().find(|line| *line == format!("Content-Length: {}", body.len()))?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

fn random(below: u64) -> u64 {
    RandomState::new().hash_one(below) % below
}

//! `event/fire` and `event/list`: Serf's user events in Consul's form.
//!
//! An event's ID follows from its Lamport time, name and payload, so all agents give it the same one. Invariant: the index of a
//! list is the XOR of the two halves of its last ID, because that is how watchers find the events that are new to them.

use super::json::encode;
use super::{refuse, with_index};
use crate::api::http::request::Request;
use crate::api::http::response::{JSON, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use std::collections::VecDeque;
use villein_core::command::{Command, Reply};
use villein_core::text::Text;
use villein_model::kv::session_text;
use xxhash_rust::xxh64::xxh64;

/// User events that `event/list` has. It is Consul's number.
const CONSUL_EVENTS: usize = 256;

/// Bits of an index that tell apart the events of one Lamport time. The rest makes it grow, as watchers expect.
const INDEX_HASH_BITS: u32 = 16;

#[derive(Debug, Default)]
pub(super) struct Events {
    /// The latest is last.
    recent: VecDeque<(UserEvent, u64)>,
    /// In the order of their requests, which is that in which the node fires them.
    firing: Vec<Firing>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UserEvent {
    pub(super) name: Text,
    pub(super) payload: Box<[u8]>,
}

/// An event whose client waits for the node.
#[derive(Debug)]
struct Firing {
    conn: u64,
    event: UserEvent,
    ltime: Option<u64>,
}

impl Events {
    /// The command that fires an event for this connection.
    pub(super) fn fire(&mut self, conn: u64, event: UserEvent) -> Command {
        let payload = Some(event.payload.clone()).filter(|payload| !payload.is_empty());
        // Consul delivers every event.
        let command = Command::UserEvent { name: event.name.clone(), payload, coalesce: false };
        self.firing.push(Firing { conn, event, ltime: None });
        command
    }

    pub(super) fn on_event(&mut self, event: UserEvent, ltime: u64) {
        if let Some(own) = self.firing.iter_mut().find(|own| own.ltime.is_none() && own.event == event) {
            own.ltime = Some(ltime);
        }
        if self.recent.len() == CONSUL_EVENTS {
            self.recent.pop_front();
        }
        self.recent.push_back((event, ltime));
    }

    /// The response to `event/fire`. `clock` is the node's event clock, which is one past an event that has just been fired.
    pub(super) fn on_fired(&mut self, conn: u64, reply: &Reply, clock: u64) -> Option<Response> {
        let at = self.firing.iter().position(|own| own.conn == conn)?;
        let Firing { event, ltime, .. } = self.firing.remove(at);
        Some(match reply {
            Reply::Failed(why) => refuse(400, &why.to_string()),
            _ => Response::new(JSON, encode(&event.json(ltime.unwrap_or(clock.saturating_sub(1))), false)),
        })
    }

    /// The index of the list of events with this name, or of all if it is empty.
    pub(super) fn index(&self, name: &Text) -> u64 {
        self.named(name).next_back().map_or(1, |(event, ltime)| event.index(*ltime))
    }

    pub(super) fn list(&self, name: &Text, is_pretty: bool) -> Response {
        let all: Value = self.named(name).map(|(event, ltime)| event.json(*ltime)).collect();
        with_index(Response::new(JSON, encode(&all, is_pretty)), self.index(name))
    }

    fn named(&self, name: &Text) -> impl DoubleEndedIterator<Item = &(UserEvent, u64)> {
        self.recent.iter().filter(move |(event, _)| name.is_empty() || event.name == *name)
    }
}

impl UserEvent {
    /// The event that a request fires. Its name may contain slashes.
    pub(super) fn of(request: &Request, body: &[u8]) -> Result<UserEvent, Response> {
        // Ignoring one of these would run handlers on hosts that the client has excluded.
        if ["node", "service", "tag"].iter().any(|key| request.parameters(key).any(|value| !value.is_empty()))
        {
            let why = "an event reaches all hosts: leave out node, service and tag, or use 'villein query' with -node or -tag";
            return Err(refuse(501, why));
        }

        let parts: Vec<&[u8]> = request.path.iter().skip(3).map(Text::as_bytes).collect();
        let name = Text::from(parts.join(&b'/'));
        if name.is_empty() {
            return Err(refuse(400, "the name is missing: use /v1/event/fire/NAME"));
        }
        Ok(UserEvent { name, payload: body.into() })
    }

    fn hash(&self, ltime: u64) -> u64 {
        xxh64(&self.payload, xxh64(&self.name, ltime))
    }

    /// It is above 1, which stands for an empty list.
    fn index(&self, ltime: u64) -> u64 {
        (ltime << INDEX_HASH_BITS | self.hash(ltime) >> (u64::BITS - INDEX_HASH_BITS)).max(2)
    }

    fn json(&self, ltime: u64) -> Value {
        let hash = self.hash(ltime);
        let id = u128::from(hash) << u64::BITS | u128::from(hash ^ self.index(ltime));
        let payload = (!self.payload.is_empty()).then(|| BASE64_STANDARD.encode(&self.payload));
        json!({
            "ID": session_text(id), "Name": self.name.to_string(), "Payload": payload,
            "NodeFilter": "", "ServiceFilter": "", "TagFilter": "", "Version": 1, "LTime": ltime,
        })
    }
}

//! The store's outcomes in Consul's forms.

use super::{Call, Form, Reshape};
use crate::api::access::Grant;
use crate::api::consul::json::encode;
use crate::api::consul::{refuse, with_index_and_leader};
use crate::api::http::response::{JSON, Response};
use crate::api::http::transfer::{List, Transfer};
use crate::cx::request::KvFailure;
use crate::limits::HTTP_PIECE_BYTES;
use crate::model::encryption::{Fault, KeyFault};
use crate::model::kv::{describe, session_text};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::sync::Arc;
use villein_core::gotext::quote;
use villein_core::internal::store::kv::{Conflict, Entry, Error, Found, Item, Limit, Op, Session, Verb};
use villein_core::text::Text;
use villein_sorted::internal::SortedMap;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Pair<'a> {
    lock_index: u64,
    key: Cow<'a, str>,
    flags: u64,
    #[serde(serialize_with = "base64_or_null")]
    value: &'a [u8],
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    create_index: u64,
    modify_index: u64,
}

impl Call {
    pub(in crate::api::consul) fn shows_value(&self, key: &[u8]) -> bool {
        !matches!(self.form, Form::Names | Form::AllNames) && self.grant.covers(key, false)
    }

    pub(in crate::api::consul) fn response(
        &self,
        outcome: &Result<Arc<Found>, KvFailure>,
        has_leader: bool,
    ) -> Transfer {
        match *outcome {
            Ok(ref found) => {
                let reshaped = self.reshape.as_ref().map(|reshape| match reshape {
                    Reshape::List(listing) => Arc::new(listing.names(found)),
                    Reshape::Choose(spellings) => Arc::new(spellings.choose(found)),
                });
                let mut transfer = self.success(reshaped.as_ref().unwrap_or(found));
                transfer.response = with_index_and_leader(transfer.response, found.index, has_leader);
                transfer
            }
            Err(KvFailure::Store(error @ Error::Conflict(at, conflict))) => match &self.form {
                Form::Transaction(ops) => {
                    let what = ops
                        .get(usize::from(at))
                        .map_or_else(|| describe(error), |op| failed_op(op, conflict));
                    let body = json!({"Results": null, "Errors": [{"OpIndex": at, "What": what}]});
                    Response { status: 409, ..self.json(&body) }.into()
                }
                _ if conflict == Conflict::NoSession => failure(error).into(),
                _ => self.json(&false).into(),
            },
            Err(KvFailure::Store(error)) => failure(error).into(),
            Err(KvFailure::Unreadable { ref fault, has_written }) => {
                let status = if fault.fault == Fault::NoKey && !has_written { 403 } else { 500 };
                refuse(status, &fault.read_error(has_written)).into()
            }
        }
    }

    fn success(&self, found: &Arc<Found>) -> Transfer {
        let pairs = || found.entries().filter(|(key, _)| self.grant.covers(key, false)).map(pair);
        let response = match (&self.form, pairs().next(), found.sessions().next()) {
            (Form::Verdict, ..) => self.json(&true),
            (Form::Entries | Form::Names | Form::Raw, None, _) => refuse(404, ""),
            (Form::AllNames, None, _) => self.json(&json!([])),
            (Form::Entries | Form::Names | Form::AllNames, ..) => {
                return List::Keys(KeyList::new(self, found)).into();
            }
            (Form::Raw, Some(pair), _) => Response::new("text/plain", pair.value),
            (Form::Transaction(_), ..) => {
                let results: Vec<_> = pairs().map(|pair| SortedMap::from([("KV", pair)])).collect();
                self.json(&SortedMap::from([("Results", Some(results)), ("Errors", None)]))
            }
            (Form::SessionId | Form::Renewal, _, None) => refuse(404, "Session id not found"),
            (Form::SessionId, _, Some(new)) => self.json(&json!({"ID": session_text(new.id)})),
            (Form::Renewal, _, Some(renewed)) => self.json(&[session(renewed)]),
            (Form::Sessions(node), ..) => {
                let all = found.sessions().filter(|one| node.as_ref().is_none_or(|node| one.node == *node));
                self.json(&all.map(session).collect::<Value>())
            }
        };
        response.into()
    }

    fn json(&self, value: &impl Serialize) -> Response {
        Response::new(JSON, encode(value, self.is_pretty))
    }
}

/// The keys of a result that a client may read. There is at least one.
#[derive(Debug)]
pub(crate) struct KeyList {
    pub(in crate::api) found: Arc<Found>,
    /// Position of the item with which the next piece begins.
    next: usize,
    grant: Grant,
    has_values: bool,
    is_pretty: bool,
}

impl KeyList {
    fn new(call: &Call, found: &Arc<Found>) -> KeyList {
        let (grant, has_values) = (call.grant.clone(), call.form == Form::Entries);
        KeyList { found: found.clone(), next: 0, grant, has_values, is_pretty: call.is_pretty }
    }

    /// The next piece of JSON, and whether it is the last.
    pub(in crate::api) fn next_piece(&mut self) -> (Vec<u8>, bool) {
        let (mut bytes, end) = (Vec::new(), if self.is_pretty { "\n]\n" } else { "]" });
        for (position, item) in self.found.items.iter().enumerate().skip(self.next) {
            let pair = match item {
                Item::Key(key, entry) if self.grant.covers(key, false) => pair((key, entry)),
                _ => continue,
            };
            if bytes.len() >= HTTP_PIECE_BYTES {
                return (bytes, false);
            }
            // In an array of its own, the element gets the right indentation.
            let array = if self.has_values {
                encode(&[pair], self.is_pretty)
            } else {
                encode(&[pair.key], self.is_pretty)
            };
            bytes.push(if self.next == 0 { b'[' } else { b',' });
            bytes.extend_from_slice(&array[1..array.len() - end.len()]);
            self.next = position + 1;
        }
        bytes.extend_from_slice(end.as_bytes());
        (bytes, true)
    }
}

/// Why an operation of a transaction has failed. Clients have only this text to tell the causes apart, so it is Consul's.
fn failed_op(op: &Op, conflict: Conflict) -> String {
    let key = quote(&op.key);
    match (op.verb, conflict) {
        (Verb::Lock(0) | Verb::Unlock(0), _) => "missing session".to_owned(),
        (Verb::Lock(id), Conflict::NoSession) => format!("invalid session \"{}\"", session_text(id)),
        (Verb::Lock(_), Conflict::Delayed) => format!("failed to lock key {key} due to lock delay"),
        (Verb::Lock(_), _) => format!("failed to lock key {key}, lock is already held"),
        (Verb::Unlock(_), _) => {
            format!("failed to unlock key {key}, lock isn't held, or is held by another session")
        }
        (Verb::Cas(_), _) => format!("failed to set key {key}, index is stale"),
        (Verb::DeleteCas(_), _) => format!("failed to delete key {key}, index is stale"),
        (Verb::CheckIndex(_), Conflict::Missing) => format!("failed to check index, key {key} doesn't exist"),
        (Verb::CheckIndex(index), _) => {
            format!("failed index check for key {key}, current modify index != {index}")
        }
        (Verb::CheckSession(_), Conflict::Missing) => {
            format!("failed to check session, key {key} doesn't exist")
        }
        (Verb::CheckSession(id), _) => {
            format!("failed session check for key {key}, current session != \"{}\"", session_text(id))
        }
        (_, Conflict::Exists) => format!("key {key} exists"),
        _ => format!("key {key} doesn't exist"),
    }
}

pub(super) fn unwritable(refusal: &KeyFault) -> Response {
    let status = match refusal.fault {
        Fault::NoKey | Fault::NoEncryptingKey => 403,
        Fault::TooLarge => 413,
        _ => 400,
    };
    refuse(status, &refusal.write_error())
}

pub(super) fn failure(error: Error) -> Response {
    let status = match error {
        Error::NoStore => 501,
        Error::InvalidKey | Error::NotUpgraded | Error::Exceeds(Limit::Key) => 400,
        Error::Exceeds(Limit::Value | Limit::Transaction | Limit::Operations | Limit::Result) => 413,
        Error::Exceeds(Limit::Keys | Limit::Bytes | Limit::Sessions | Limit::Reserve) => 507,
        Error::Exceeds(Limit::Watches | Limit::Requests | Limit::Unread) => 429,
        // Patroni retries after 500, but demotes its primary at once after 503.
        Error::NotJoined
        | Error::Unreachable
        | Error::NoLeader
        | Error::LeaderUnreachable
        | Error::LeaderStalled
        | Error::Undelivered
        | Error::Unknown
        | Error::ResultDropped
        | Error::Exceeds(Limit::Ttl)
        | Error::Conflict(..) => 500,
    };
    refuse(status, &describe(error))
}

fn pair<'a>((key, entry): (&'a Text, &'a Entry)) -> Pair<'a> {
    let Entry { ref value, flags, create_index, modify_index, lock_index, ref session } = *entry;
    let session = session.as_deref().copied().map(session_text);
    Pair { lock_index, key: String::from_utf8_lossy(key), flags, value, session, create_index, modify_index }
}

fn session(session: &Session) -> Value {
    let checks = if session.ttl.is_none() { json!(["serfHealth"]) } else { json!([]) };
    json!({
        "ID": session_text(session.id), "Name": session.name.to_string(), "Node": session.node.to_string(),
        "LockDelay": session.lock_delay.as_nanos() as u64, "Behavior": if session.deletes { "delete" } else { "release" },
        "TTL": session.ttl.map(|ttl| format!("{}s", ttl.as_secs_f64())).unwrap_or_default(),
        "NodeChecks": checks, "ServiceChecks": null, "CreateIndex": session.index, "ModifyIndex": session.index,
    })
}

fn base64_or_null<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    (!value.is_empty()).then(|| BASE64_STANDARD.encode(value)).serialize(serializer)
}

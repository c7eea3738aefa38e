//! The store's outcomes in Consul's forms.

use super::{Call, Form, Reshape};
use crate::api::access::Grant;
use crate::api::consul::json::encode;
use crate::api::consul::lists::{ConsulList, Lists};
use crate::api::consul::{refuse, with_index_and_leader};
use crate::api::http::response::{JSON, Response};
use crate::api::http::transfer::Transfer;
use crate::api::listing::{Frame, Layout, Step};
use crate::cx::request::KvFailure;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_core::gotext::quote;
use villein_core::store::kv::{Conflict, Entry, Error, Found, Item, Limit, Op, Session, Verb};
use villein_core::text::Text;
use villein_model::encryption::{Fault, KeyFault};
use villein_model::kv::{describe, session_text};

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
        lists: &mut Lists,
    ) -> Transfer {
        match *outcome {
            Ok(ref found) => {
                let reshaped = self.reshape.as_ref().map(|reshape| match reshape {
                    Reshape::List(listing) => Arc::new(listing.names(found)),
                    Reshape::Choose(spellings) => Arc::new(spellings.choose(found)),
                });
                let mut transfer = self.success(reshaped.as_ref().unwrap_or(found), lists);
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

    fn success(&self, found: &Arc<Found>, lists: &mut Lists) -> Transfer {
        let first = found.entries().find(|(key, _)| self.grant.covers(key, false));
        let elements = match (&self.form, first, found.sessions().next()) {
            (Form::Verdict, ..) => return self.json(&true).into(),
            (Form::Entries | Form::Names | Form::Raw, None, _) => return refuse(404, "").into(),
            (Form::Raw, Some((_, entry)), _) => return Response::new("text/plain", &*entry.value).into(),
            (Form::SessionId { .. } | Form::Renewal, _, None) => {
                return refuse(404, "Session id not found").into();
            }
            (Form::SessionId { .. }, _, Some(new)) => {
                return self.json(&json!({"ID": session_text(new.id)})).into();
            }
            (Form::Renewal, _, Some(renewed)) => return self.json(&[session(renewed)]).into(),
            (Form::Entries, ..) => Elements::Entries,
            (Form::Names | Form::AllNames, ..) => Elements::Names,
            (Form::Transaction(_), ..) => Elements::OfTransaction,
            (Form::Sessions(node), ..) => Elements::Sessions(node.clone()),
        };

        let results =
            Results { found: found.clone(), elements, grant: self.grant.clone(), is_pretty: self.is_pretty };
        let is_same =
            |list: &ConsulList| matches!(list, ConsulList::Results(other) if other.is_same(&results));
        lists.share(is_same, || ConsulList::Results(results.clone())).into()
    }

    fn json(&self, value: &impl Serialize) -> Response {
        Response::new(JSON, encode(value, self.is_pretty))
    }
}

/// The items of a result that a client may read. All watchers of a scope get the same result.
#[derive(Clone, Debug)]
pub(in crate::api::consul) struct Results {
    found: Arc<Found>,
    elements: Elements,
    grant: Grant,
    is_pretty: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Elements {
    Entries,
    Names,
    OfTransaction,
    /// Those of this host, or of all.
    Sessions(Option<Text>),
}

impl Results {
    fn is_same(&self, other: &Results) -> bool {
        Arc::ptr_eq(&self.found, &other.found)
            && (&self.elements, &self.grant, self.is_pretty)
                == (&other.elements, &other.grant, other.is_pretty)
    }

    pub(in crate::api::consul) fn weight(&self) -> usize {
        self.found.weight()
    }

    pub(in crate::api::consul) fn step(&self, step: &mut Step) -> bool {
        let frame = match self.elements {
            Elements::OfTransaction if self.is_pretty => Frame {
                open: "{\n  \"Errors\": null,\n  \"Results\": [",
                close: "]\n}\n",
                layout: Layout::Indented(2),
            },
            Elements::OfTransaction => Frame::compact(r#"{"Errors":null,"Results":["#, "]}"),
            _ => Frame::array(self.is_pretty),
        };

        step.json(frame, self.found.items.len(), |unit, step| {
            step.spend(1);
            match (&self.found.items[unit], &self.elements) {
                (Item::Key(key, _), _) if !self.grant.covers(key, false) => {}
                (Item::Key(key, entry), Elements::Entries) => step.element(&pair((key, entry))),
                (Item::Key(key, _), Elements::Names) => step.element(&String::from_utf8_lossy(key)),
                (Item::Key(key, entry), Elements::OfTransaction) => {
                    step.element(&BTreeMap::from([("KV", pair((key, entry)))]));
                }
                (Item::Session(one), Elements::Sessions(node))
                    if node.as_ref().is_none_or(|node| one.node == *node) =>
                {
                    step.element(&session(one));
                }
                _ => {}
            }
        })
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
        Fault::NoKey | Fault::NoEncryptingKey | Fault::Announced { .. } => 403,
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
        "TTL": session.ttl.map_or_default(|ttl| format!("{}s", ttl.as_secs_f64())),
        "NodeChecks": checks, "ServiceChecks": null, "CreateIndex": session.index, "ModifyIndex": session.index,
    })
}

fn base64_or_null<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    (!value.is_empty()).then(|| BASE64_STANDARD.encode(value)).serialize(serializer)
}

//! The request `kv`. A read may wait for minutes, so it does not hold up the other requests of its connection.

use super::session::{Outcome, Session};
use crate::api::access::{Grant, token_name};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{KvAnswer, KvAsk, KvClient, RequestId};
use crate::io::Conn;
use crate::limits::CONSUL_WAIT_MAX;
use crate::model::account::Account;
use crate::model::kv::{describe, session_text, verb};
use villein_core::internal::store::kv::{self, Block, Entry, Error, Limit, Op, Query, Read, Request, Scope};
use villein_core::text::{Secret, Text};
use villein_core::time::Duration;
use villein_rpc::ResponseHeader;
use villein_rpc::internal::kv::{KvEntry, KvOp, KvReply, KvRequest, code};
use villein_rpc::internal::{AnyReply, PERMISSION_DENIED};
use villein_rpc::response::refusal;

/// A request that waits for the store.
#[derive(Debug)]
pub(super) struct KvCall {
    /// Its entry of `kv_tokens`; empty if it relies on the permission of the connection.
    token: Secret,
    used: Grant,
    is_read: bool,
}

impl Session {
    pub(super) fn kv(&mut self, seq: u64, body: KvRequest, cx: &mut Cx<'_>) -> Outcome {
        let (grant, account) = if body.token.is_empty() {
            (Grant::all(), Account::Operator)
        } else {
            (Grant::of(&body.token, cx.settings), Account::of_token(&body.token))
        };
        let token = Secret::from(body.token.to_vec());
        match request(body) {
            _ if grant.is_empty() => {
                cx.count_wrong_token(self.peer);
                self.refuse(
                    seq,
                    &format!("{PERMISSION_DENIED}the token is not in this agent's kv_tokens"),
                    cx,
                )
            }
            None => self.refuse(seq, "unknown action or verb", cx),
            Some(request) if !grant.allows(&request) => {
                self.refuse(seq, &format!("{PERMISSION_DENIED}{}", Grant::UNCOVERED), cx)
            }
            Some(request) => {
                self.has_commands = true;
                let is_read = matches!(request, Request::Read(..));
                self.kv_calls.insert(seq, KvCall { token, used: grant.used_by(&request), is_read });

                let client = KvClient::Api(RequestId { conn: Conn::Rpc(self.conn), seq });
                let ask = KvAsk::new(request, account, || {
                    if account.is_token() {
                        format!("{} of {}", token_name(account, cx.settings), self.describe_client())
                    } else {
                        self.describe_client()
                    }
                });
                cx.emit(Effect::AskStore(client, Some(ask)));
                Outcome::Answered
            }
        }
    }

    pub(super) fn put_kv(&mut self, seq: u64, answer: KvAnswer, cx: &mut Cx<'_>) {
        if self.kv_calls.remove(&seq).is_none() {
            return;
        }
        let (account, before) = (answer.account, self.in_flight);
        let reply = reply(&cx.buffers.admit(answer));
        self.respond(&ResponseHeader::ok(seq), Some(&AnyReply::Kv(reply)), cx);
        self.charge(account, before, cx);
    }

    /// Ends the requests whose tokens no longer allow them.
    pub(super) fn check_kv_calls(&mut self, cx: &mut Cx<'_>) {
        for (seq, call) in std::mem::take(&mut self.kv_calls) {
            if call.token.is_empty() || Grant::of(call.token.reveal(), cx.settings).includes(&call.used) {
                self.kv_calls.insert(seq, call);
            } else {
                self.end_kv_call(seq, &call, &format!("{PERMISSION_DENIED}{}", Grant::WITHDRAWN), cx);
            }
        }
    }

    /// Ends all requests, because the connection is revoked.
    pub(super) fn end_kv_calls(&mut self, cx: &mut Cx<'_>) {
        for (seq, call) in std::mem::take(&mut self.kv_calls) {
            self.end_kv_call(seq, &call, refusal::AUTHENTICATION_REQUIRED, cx);
        }
    }

    fn end_kv_call(&mut self, seq: u64, call: &KvCall, why: &str, cx: &mut Cx<'_>) {
        cx.emit(Effect::AskStore(KvClient::Api(RequestId { conn: Conn::Rpc(self.conn), seq }), None));
        if call.is_read {
            self.refuse(seq, why, cx);
        } else {
            // A refusal would claim that nothing has changed, but the write may have reached the leader.
            self.respond(&ResponseHeader::ok(seq), Some(&AnyReply::Kv(reply(&Err(Error::Unknown)))), cx);
        }
    }
}

fn request(KvRequest { action, key, ops, is_stale, index, wait, .. }: KvRequest) -> Option<Request> {
    let op = |op: KvOp| {
        Some(Op { verb: verb(&op.verb, op.index, 0)?, key: op.key, value: op.value.into(), flags: op.flags })
    };
    let query = match &*action {
        b"get" => Query::Get(Scope::Key(key)),
        b"get-tree" => Query::Get(Scope::Tree(key)),
        b"list" => Query::Names { prefix: key, separator: Text::default() },
        b"txn" => {
            return Some(Request::transaction(ops.into_iter().map(op).collect::<Option<_>>()?, is_stale));
        }
        _ => return None,
    };
    let block = Block { index, wait: Duration::from_nanos(wait).min(CONSUL_WAIT_MAX) };
    Some(Request::Read(Read { query, is_stale }, (index > 0 && wait > 0).then_some(block)))
}

fn reply(outcome: &kv::Outcome) -> KvReply {
    let entry = |(key, entry): (&Text, &Entry)| KvEntry {
        key: key.clone(),
        value: entry.value.to_vec(),
        flags: entry.flags,
        index: entry.modify_index,
        session: entry.session.as_deref().map(|id| session_text(*id).into()).unwrap_or_default(),
    };
    match outcome {
        Ok(found) => KvReply {
            index: found.index,
            entries: found.entries().map(entry).collect(),
            ..KvReply::default()
        },
        Err(error) => {
            let code = match error {
                Error::Conflict(..) => code::CONFLICT,
                Error::NoStore => code::NO_STORE,
                Error::NotJoined
                | Error::Unreachable
                | Error::NoLeader
                | Error::LeaderUnreachable
                | Error::LeaderStalled
                | Error::Undelivered
                | Error::Exceeds(Limit::Requests | Limit::Unread) => code::UNAVAILABLE,
                Error::Unknown | Error::ResultDropped => code::UNKNOWN,
                Error::InvalidKey | Error::NotUpgraded | Error::Exceeds(_) => code::INVALID,
            };
            KvReply { code: code.into(), why: describe(*error).into(), ..KvReply::default() }
        }
    }
}

//! The request `kv`. A read may wait for minutes, so it does not hold up the other requests of its connection.

use super::lists::{Lists, Wanted};
use super::session::{Outcome, Session};
use crate::api::access::{Grant, token_name};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{KvAnswer, KvAsk, KvClient, KvFailure, RequestId, encrypt};
use crate::limits::CONSUL_WAIT_MAX;
use villein_core::store::kv::{Block, Change, Entry, Error, Limit, Op, Query, Read, Request, Scope};
use villein_core::text::{Secret, Text};
use villein_core::time::Duration;
use villein_model::account::Account;
use villein_model::encryption::Mode;
use villein_model::io::Conn;
use villein_model::kv::{describe, session_text, verb};
use villein_rpc::kv::{KvEntry, KvOp, KvReply, KvRequest, code, mode};
use villein_rpc::response::refusal::{self, PERMISSION_DENIED};
use villein_rpc::{Reply, ResponseHeader};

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
        if grant.is_empty() {
            return self.refuse_token(seq, account, cx);
        }
        self.has_shown_kv_token |= account.is_token();

        let (token, is_check) = (Secret::from(body.token.to_vec()), body.action == "check");
        let Some((mode, request)) = mode(&body.mode).zip(request(body)) else {
            return self.refuse(seq, "unknown action or verb", cx);
        };
        if !grant.allows(&request) {
            return self.refuse(seq, &format!("{PERMISSION_DENIED}{}", Grant::UNCOVERED), cx);
        }
        if is_check {
            return self.answer_kv(seq, check(request, mode, cx), cx);
        }

        let call =
            KvCall { token, used: grant.used_by(&request), is_read: matches!(request, Request::Read(..)) };
        let author = |cx: &Cx<'_>| {
            if account.is_token() {
                format!("{} of {}", token_name(account, cx.settings), self.describe_client())
            } else {
                self.describe_client()
            }
        };
        match KvAsk::of_client(request, mode, account, author, cx) {
            Ok(ask) => {
                self.has_commands = true;
                self.kv_calls.insert(seq, call);
                cx.emit(Effect::AskStore(
                    KvClient::Api(RequestId { conn: Conn::Rpc(self.conn), seq }),
                    Some(ask),
                ));
                Outcome::Answered
            }
            Err(refusal) => self.answer_kv(seq, failure(code::ENCRYPTED, refusal.write_error()), cx),
        }
    }

    fn refuse_token(&mut self, seq: u64, account: Account, cx: &mut Cx<'_>) -> Outcome {
        self.refuse(seq, &format!("{PERMISSION_DENIED}the token is not in this agent's kv_tokens"), cx);
        // A program repeats a watch whose token was withdrawn. That is no guess, and must not cost the program its leases.
        if self.last_wrong_kv_token.replace(account) == Some(account) && self.watch.is_some() {
            return Outcome::Answered;
        }
        self.count_wrong_token(cx)
    }

    fn answer_kv(&mut self, seq: u64, reply: KvReply, cx: &mut Cx<'_>) -> Outcome {
        self.respond(&ResponseHeader::ok(seq), Some(&Reply::Kv(reply)), cx);
        Outcome::Answered
    }

    pub(super) fn put_kv(&mut self, seq: u64, answer: KvAnswer, lists: &mut Lists, cx: &mut Cx<'_>) {
        if self.kv_calls.remove(&seq).is_none() {
            return;
        }
        let (account, before) = (answer.account, self.output.unread());
        let reply = match cx.buffers.admit(answer, |_| true) {
            Ok(found) => return self.write_list(seq, Wanted::Keys(found), account, lists, cx),
            Err(KvFailure::Store(error)) => store_failure(error),
            Err(KvFailure::Unreadable { fault, has_written }) => failure(
                if has_written { code::UNKNOWN } else { code::ENCRYPTED },
                fault.read_error(has_written),
            ),
        };
        self.answer_kv(seq, reply, cx);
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
            self.answer_kv(seq, store_failure(Error::Unknown), cx);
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
        b"txn" | b"check" => {
            return Some(Request::transaction(ops.into_iter().map(op).collect::<Option<_>>()?, is_stale));
        }
        _ => return None,
    };
    let block = Block { index, wait: Duration::from_nanos(wait).min(CONSUL_WAIT_MAX) };
    Some(Request::Read(Read { query, is_stale }, (index > 0 && wait > 0).then_some(block)))
}

fn mode(name: &[u8]) -> Option<Mode> {
    Some(match str::from_utf8(name).ok()? {
        "" => Mode::Usual,
        mode::EXPORT => Mode::Export,
        mode::IMPORT => Mode::Import,
        mode::FORCE => Mode::Force,
        mode::ENCRYPT => Mode::Convert,
        _ => return None,
    })
}

/// The reply to `check`: the keys whose values the agent would encrypt, each with the ID of the encryption key as its value.
fn check(request: Request, mode: Mode, cx: &mut Cx<'_>) -> KvReply {
    let Request::Write(Change::Transaction(mut ops)) = request else { return KvReply::default() };
    match encrypt(&mut ops, mode, cx) {
        Ok(keys) => {
            let prefixes = &cx.settings.dynamic.encrypted_prefixes;
            let id = |key: &Text| Some(prefixes.of(key)?.encrypts_with.as_ref()?.id.clone().into_bytes());
            let entry = |key| KvEntry { value: id(&key).unwrap_or_default(), key, ..KvEntry::default() };
            let entries = keys.into_iter().map(entry).collect();
            KvReply { entries, ..KvReply::default() }
        }
        Err(refusal) => failure(code::ENCRYPTED, refusal.write_error()),
    }
}

fn failure(code: &str, why: String) -> KvReply {
    KvReply { code: code.into(), why: why.into(), ..KvReply::default() }
}

pub(super) fn entry(key: &Text, entry: &Entry) -> KvEntry {
    KvEntry {
        key: key.clone(),
        value: entry.value.to_vec(),
        flags: entry.flags,
        index: entry.modify_index,
        session: entry.session.as_deref().map_or_default(|id| session_text(*id).into()),
    }
}

fn store_failure(error: Error) -> KvReply {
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
    failure(code, describe(error))
}

//! The encrypted prefix: the keys of the hosts, and the commands that write, read, export and import its values.

use super::SiteWorld;
use super::clients::decode;
use crate::agents::plan::{KeyChange, SECRETS};
use crate::agents::planted::Fault;
use crate::agents::truth::secrets::{Generations, Value as Secret};
use crate::network::HostId;
use serde_json::{Value, json};
use villein_agent::io::Action;
use villein_core::crypto::Key;
use villein_core::time::Instant;
use villein_model::io::{ConnOp, FileOp, KeepOp, StoreOp};
use villein_rpc::Request;
use villein_rpc::kv::{KvOp, KvReply, KvRequest, code, mode};

pub(super) const PREFIX: &str = "secret/";

/// The generated file of the first host, which has the first secret, and its template.
pub(super) const SECRET_FILE: &str = "/etc/app/secret.conf";
pub(super) const SECRET_TEMPLATE: (&str, &str) = ("/etc/villein/secret.j2", "{{ kv('secret/0', 'none') }}");

/// The beginning of each plain value.
const MARK: &str = "correct-horse-";

/// The entries of `kv_keys`. Keys are numbered by their generation, and equal numbers are equal keys on all hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::agents) struct Keys {
    pub(in crate::agents) oldest: u8,
    pub(in crate::agents) newest: u8,
    pub(in crate::agents) encrypts: u8,
}

/// A command that waits for its agent.
pub(in crate::agents) struct Call {
    conn: u64,
    pub(in crate::agents) host: HostId,
    pub(in crate::agents) slot: u8,
    pub(in crate::agents) kind: CallKind,
    pub(in crate::agents) sent: Instant,
    /// The keys that its agent may have had since.
    pub(in crate::agents) keys: Vec<Keys>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agents) enum CallKind {
    Put,
    Get,
    Export,
    /// With the key of the ciphertext.
    Import(u8),
}

/// The commands that wait, and the last export of each secret.
#[derive(Default)]
pub(super) struct SecretClients {
    calls: Vec<Call>,
    exports: [Option<Export>; SECRETS as usize],
}

#[derive(Clone)]
struct Export {
    ciphertext: Vec<u8>,
    plain: String,
    generation: u8,
}

impl Keys {
    pub(super) fn after(self, change: KeyChange) -> Keys {
        let next = self.newest + 1;
        match change {
            KeyChange::Add => Keys { newest: next, ..self },
            KeyChange::Use => Keys { encrypts: self.newest, ..self },
            KeyChange::Drop => {
                let oldest = self.newest.min(self.oldest + 1);
                Keys { oldest, encrypts: self.encrypts.max(oldest), ..self }
            }
            KeyChange::Replace => Keys { oldest: next, newest: next, encrypts: next },
        }
    }

    pub(in crate::agents) fn has(self, generation: u8) -> bool {
        (self.oldest..=self.newest).contains(&generation)
    }

    pub(super) fn entries(self) -> Value {
        let entry = |generation: u8| {
            let key = Key::from_bytes(&[generation + 1; 32]).expect("it has the length of a key").to_base64();
            json!({"prefix": PREFIX, "id": format!("k{generation}"), "key": key, "encrypts": generation == self.encrypts})
        };
        (self.oldest..=self.newest).map(entry).collect()
    }
}

impl SiteWorld<'_> {
    pub(super) fn put_secret(&mut self, id: HostId, slot: u8) {
        let plain = format!("{MARK}{}", self.new_number());
        let key = if self.has(Fault::PlainSecrets) { slot.to_string() } else { format!("{PREFIX}{slot}") };
        let request = write(&key, plain.clone().into_bytes(), "");
        if let Some(conn) = self.call_store(id, slot, CallKind::Put, request) {
            self.env.truth.secrets.on_write(slot, Secret::new(conn, id, plain, self.now));
        }
    }

    pub(super) fn read_secret(&mut self, id: HostId, slot: u8, kind: CallKind) {
        let mode = if kind == CallKind::Export { mode::EXPORT } else { "" };
        let key = format!("{PREFIX}{slot}").into();
        self.call_store(
            id,
            slot,
            kind,
            KvRequest { action: "get".into(), key, mode: mode.into(), ..KvRequest::default() },
        );
    }

    pub(super) fn import_secret(&mut self, id: HostId, slot: u8) {
        let Some(export) = self.env.secret_clients.exports[usize::from(slot)].clone() else { return };
        let mode = if self.has(Fault::ForcedImport) { mode::FORCE } else { mode::IMPORT };
        let request = write(&format!("{PREFIX}{slot}"), export.ciphertext, mode);
        if let Some(conn) = self.call_store(id, slot, CallKind::Import(export.generation), request) {
            self.env.truth.secrets.on_write(slot, Secret::new(conn, id, export.plain, self.now));
        }
    }

    fn call_store(&mut self, host: HostId, slot: u8, kind: CallKind, request: KvRequest) -> Option<u64> {
        if !self.env.plan.features.has_secrets {
            return None;
        }
        let conn = self.send_plain(host, &Request::Kv(request))?;
        let keys = self.possible_keys(host);
        self.env.secret_clients.calls.push(Call { conn, host, slot, kind, sent: self.now, keys });
        Some(conn)
    }

    /// Empty on a host without keys.
    fn possible_keys(&self, host: HostId) -> Vec<Keys> {
        let all = self.hosts[host.index()].editions.possible_keys.iter().copied();
        all.filter(|_| self.env.plan.holds_keys(host)).collect()
    }

    /// Records the outcomes of the commands that have ended, and returns those that have a reply.
    pub(in crate::agents) fn follow_secrets(&mut self) -> Vec<(Call, KvReply)> {
        let mut ended = Vec::new();
        for mut call in std::mem::take(&mut self.env.secret_clients.calls) {
            let new = self.possible_keys(call.host).into_iter().filter(|keys| !call.keys.contains(keys));
            call.keys.extend(new.collect::<Vec<_>>());
            if self.is_waiting(call.conn) {
                self.env.secret_clients.calls.push(call);
                continue;
            }

            let reply: Option<KvReply> =
                self.env.replies.remove(&call.conn).and_then(Result::ok).map(|body| decode(&body));
            let outcome = reply.as_ref().map(|reply| format!("{} {}", reply.code, reply.why));
            self.trace(
                call.host,
                format_args!("RESULT of {:?} of secret {}: {outcome:?}", call.kind, call.slot),
            );
            self.record_secret(&call, reply.as_ref());
            ended.extend(reply.map(|reply| (call, reply)));
        }
        ended
    }

    fn record_secret(&mut self, call: &Call, reply: Option<&KvReply>) {
        let truth = &mut self.env.truth.secrets;
        let generations = match call.kind {
            CallKind::Put => Generations::of(call.keys.iter().map(|keys| keys.encrypts)),
            CallKind::Import(generation) => Generations::of([generation]),
            CallKind::Export => {
                let stored = truth.stored_since(call.slot, call.sent);
                if let Some(((plain, generation), entry)) =
                    stored.zip(reply.and_then(|reply| reply.entries.first()))
                {
                    let export =
                        Export { ciphertext: entry.value.clone(), plain: plain.to_owned(), generation };
                    self.env.secret_clients.exports[usize::from(call.slot)] = Some(export);
                }
                return;
            }
            CallKind::Get => return,
        };
        let is_written = reply.filter(|reply| reply.code != code::UNKNOWN).map(|reply| reply.code.is_empty());
        truth.on_outcome(call.slot, call.conn, generations, is_written, self.now);
    }

    /// Notes a plain value in anything that an agent without the keys stores, prints, or gives to a client or its replica.
    pub(super) fn look_for_secrets(&mut self, id: HostId, action: Action<'_>) {
        let bytes: &[u8] = match action {
            Action::Conn { op: ConnOp::Write(bytes), .. }
            | Action::Print(bytes)
            | Action::PrintError(bytes) => bytes,
            Action::File { op, .. } | Action::FileAs { op, .. } => match op {
                FileOp::Keep(new) | FileOp::Replace { new, .. } => new.0,
                _ => return,
            },
            Action::AppendFile { tail, .. } => &tail.bytes.0,
            Action::WriteReplica(bytes)
            | Action::Save { bytes, .. }
            | Action::Keep(KeepOp::Replace(bytes) | KeepOp::Append(bytes)) => bytes.0,
            Action::Store(StoreOp::Append(bytes)) => bytes,
            _ => return,
        };
        let mark = MARK.as_bytes();
        if bytes.windows(mark.len()).any(|window| window[0] == mark[0] && window == mark) {
            self.env.truth.secrets.leak.get_or_insert_with(|| (id, format!("{action:.80?}")));
        }
    }
}

fn write(key: &str, value: Vec<u8>, mode: &str) -> KvRequest {
    let ops = vec![KvOp { verb: "set".into(), key: key.into(), value, ..KvOp::default() }];
    KvRequest { action: "txn".into(), ops, mode: mode.into(), ..KvRequest::default() }
}

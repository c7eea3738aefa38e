//! The words for keys and sessions that RPC and the Consul API share. No message has a value.

use crate::limits::{ACCOUNT_BUFFERS, ACCOUNT_WATCHES, TOKEN_CAPACITY};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use villein_core::store::kv::{Conflict, Error, Limit, SessionId, Usage, Verb, limits};
pub use villein_template::cleaned;

/// A verb of a transaction, by Consul's name.
pub fn verb(name: &[u8], index: u64, session: SessionId) -> Option<Verb> {
    Some(match name {
        b"set" => Verb::Set,
        b"cas" => Verb::Cas(index),
        b"lock" => Verb::Lock(session),
        b"unlock" => Verb::Unlock(session),
        b"delete" => Verb::Delete,
        b"delete-cas" => Verb::DeleteCas(index),
        b"delete-tree" => Verb::DeleteTree,
        b"get" => Verb::Get,
        b"get-or-empty" => Verb::GetOrEmpty,
        b"get-tree" => Verb::GetTree,
        b"check-index" => Verb::CheckIndex(index),
        b"check-session" => Verb::CheckSession(session),
        b"check-not-exists" => Verb::CheckNotExists,
        _ => return None,
    })
}

pub fn stores_value(verb: Verb) -> bool {
    matches!(verb, Verb::Set | Verb::Cas(_) | Verb::Lock(_) | Verb::Unlock(_))
}

/// Whether a key is below a prefix in any of its spellings. The prefix must be [`cleaned`].
pub fn is_below(key: &[u8], prefix: &[u8]) -> bool {
    clean_bytes(key).take(prefix.len()).eq(prefix)
}

/// Whether a tree can have such a key.
pub fn trees_overlap(tree: &[u8], prefix: &[u8]) -> bool {
    clean_bytes(tree).zip(prefix).all(|(one, other)| one == other)
}

fn clean_bytes(name: &[u8]) -> impl Iterator<Item = &u8> {
    let mut previous = b'/';
    name.iter().filter(move |byte| std::mem::replace(&mut previous, **byte) != b'/' || **byte != b'/')
}

/// A session's ID as a UUID.
pub fn session_text(id: SessionId) -> String {
    let digits = format!("{id:032x}");
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]].join("-")
}

/// A malformed ID is that of no session.
pub fn session_id(text: &[u8]) -> SessionId {
    SessionId::from_str_radix(&String::from_utf8_lossy(text).replace('-', ""), 16).unwrap_or(0)
}

/// The share of each limit that is used, with its name.
pub fn shares(usage: Usage) -> [(&'static str, f64); 3] {
    [
        ("keys", usage.keys, limits::KEYS),
        ("bytes", usage.bytes, limits::BYTES),
        ("sessions", usage.sessions, limits::SESSIONS),
    ]
    .map(|(name, used, most)| (name, used as f64 / most as f64))
}

/// For each limit of [`shares`], whether the store is too full for some write of a token.
pub fn refuses_tokens(usage: Usage) -> [bool; 3] {
    [
        usage.keys >= TOKEN_CAPACITY.keys,
        usage.bytes + limits::KEY + limits::VALUE > TOKEN_CAPACITY.bytes,
        usage.sessions >= TOKEN_CAPACITY.sessions,
    ]
}

/// Clients of Consul look for `No cluster leader`, `invalid session`, `Invalid Session TTL` and `too large`.
pub fn describe(error: Error) -> String {
    let text = match error {
        Error::NoStore => {
            "this cluster has no key/value store yet: run 'villein init' on one host, unless 'villein status' is waiting for one"
        }
        Error::NotJoined => {
            "this agent has not reached its cluster yet, so it knows no store; see 'villein status'"
        }
        Error::Unreachable => {
            "no voter answers this host: they are down, or it is partitioned from them; see 'villein voters'"
        }
        Error::NoLeader => {
            "No cluster leader: the voters that answer this host have none; see 'villein voters'"
        }
        Error::LeaderUnreachable => {
            "the store has a leader, but it does not answer this host; test the network with 'villein doctor'"
        }
        Error::LeaderStalled => {
            "the store's leader answers, but has not completed the request: a disk may be slow, or TCP blocked; see 'villein status'"
        }
        Error::Undelivered => {
            "a voter answers, but its result has not arrived: TCP to this host may be blocked, or many hosts are fetching a large value; see 'villein doctor'"
        }
        Error::NotUpgraded => {
            return format!(
                "the key is too long: the limit is {} bytes until all voters are up and run a supported release, as 'villein status' shows",
                limits::SHORT_KEY
            );
        }
        Error::Unknown => {
            "the outcome of the write is unknown, because the voters have not confirmed it; see 'villein voters'"
        }
        Error::ResultDropped => {
            "the write was applied, but its result was dropped: clients with this token have too many unread responses"
        }
        Error::InvalidKey => "a key must be UTF-8, and not empty",
        Error::Exceeds(limit) => return exceeded(limit),
        Error::Conflict(_, Conflict::Missing) => "the key does not exist",
        Error::Conflict(_, Conflict::Exists) => "the key exists",
        Error::Conflict(_, Conflict::Modified) => "the key has changed: the index is stale",
        Error::Conflict(_, Conflict::NoSession) => "invalid session: it has ended, or never existed",
        Error::Conflict(_, Conflict::Locked) => "another session holds the lock",
        Error::Conflict(_, Conflict::Delayed) => "the lock delay of the previous holder is not over",
        Error::Conflict(_, Conflict::NotHeld) => "this session does not hold the lock",
    };
    text.to_owned()
}

fn exceeded(limit: Limit) -> String {
    const DELETE: &str = "delete keys with 'villein kv delete'";
    match limit {
        Limit::Key => format!(
            "a key or name is too long: the limit is {} bytes, and {} for the name of a session",
            limits::KEY,
            limits::SHORT_KEY
        ),
        Limit::Value => format!("the value is too large: the limit is {} KiB", limits::VALUE >> 10),
        Limit::Transaction => {
            format!("the transaction is too large: the limit is {} KiB", limits::TRANSACTION >> 10)
        }
        Limit::Operations => {
            format!("the transaction has too many operations: the limit is {}", limits::OPERATIONS)
        }
        Limit::Result => "the result is larger than a full store: read each tree only once".to_owned(),
        Limit::Keys => format!("the store is full, with {} keys: {DELETE}", limits::KEYS),
        Limit::Bytes => format!("the store is full, with {} MiB: {DELETE}", limits::BYTES >> 20),
        Limit::Sessions => {
            format!("the store has its limit of {} sessions: see /v1/session/list", limits::SESSIONS)
        }
        Limit::Ttl => "Invalid Session TTL: it must be between 10s and 24h".to_owned(),
        Limit::Watches => format!(
            "too many watches on this host: each token has a limit of {ACCOUNT_WATCHES}; watch a prefix instead of its keys"
        ),
        Limit::Requests => {
            "too many requests wait for the store, on this host or at its voters; try again".to_owned()
        }
        Limit::Unread => format!(
            "too many unread responses on this host: each token has a limit of {} MiB; read them, or close their connections",
            ACCOUNT_BUFFERS >> 20
        ),
        Limit::Reserve => format!(
            "the store is full: tokens may fill it up to {} MiB, {} keys and {} sessions; {DELETE}, or end sessions",
            TOKEN_CAPACITY.bytes >> 20,
            TOKEN_CAPACITY.keys,
            TOKEN_CAPACITY.sessions
        ),
    }
}

/// Decodes a value as Consul does: `base64` and many libraries wrap long lines.
pub fn from_base64(mut text: String) -> Option<Vec<u8>> {
    if text.contains('\n') {
        text.retain(|character| character != '\r' && character != '\n');
    }
    BASE64_STANDARD.decode(text).ok()
}

//! The request `kv` and its reply. Their `Debug` shows neither values nor the token.

use crate::client::{Client, RpcError};
use crate::request::Request;
use crate::table::records;
use crate::text::Text;
use std::fmt;
use std::time::Duration;

/// The values of [`KvReply::code`]. Except after `UNKNOWN`, nothing has changed.
pub mod code {
    /// A condition does not hold.
    pub const CONFLICT: &str = "conflict";
    /// The cluster has not had `villein init`.
    pub const NO_STORE: &str = "no-store";
    /// The agent reaches no leader that works.
    pub const UNAVAILABLE: &str = "unavailable";
    /// The write may have been applied, or may still be.
    pub const UNKNOWN: &str = "unknown";
    /// The request is invalid, or exceeds a limit.
    pub const INVALID: &str = "invalid";
    /// The agent cannot encrypt, decrypt or verify a value below an encrypted prefix.
    pub const ENCRYPTED: &str = "encrypted";
}

/// The values of [`KvRequest::mode`], which says how values below encrypted prefixes are treated.
pub mod mode {
    /// Read them as they are stored.
    pub const EXPORT: &str = "export";
    /// Also write ciphertext below a prefix for which the agent has no keys at all.
    pub const IMPORT: &str = "import";
    /// Write as it is whatever the agent cannot encrypt.
    pub const FORCE: &str = "force";
    /// Refuse to write anything that the agent does not encrypt.
    pub const ENCRYPT: &str = "encrypt";
}

records! {
    derive(Eq);

    /// Body of `kv`.
    pub struct KvRequest {
        /// `get`, `get-tree`, `list`, `txn`, or `check`, which only finds out whether the agent would send that transaction.
        pub action: Text = "Action",
        /// The key or the prefix of a read.
        pub key: Text = "Key",
        /// The operations of a transaction.
        pub ops: Vec<KvOp> = "Ops",
        /// Whether any replica may answer a read, without a quorum.
        pub is_stale: bool = "Stale",
        /// The index that the client has.
        pub index: u64 = "Index",
        /// Nanoseconds for which a read waits for another one.
        pub wait: u64 = "Wait",
        /// An entry of `kv_tokens`, whose rights replace the client's own.
        pub token: Text = "Token",
        /// Empty, or one of [`mode`].
        pub mode: Text = "Mode" unless "",
    }

    /// One operation of a transaction.
    pub struct KvOp {
        /// A verb of Consul's transactions that needs no session.
        pub verb: Text = "Verb",
        /// The key or the prefix.
        pub key: Text = "Key",
        /// The new value.
        pub value: Vec<u8> = "Value",
        /// A number that is stored with it.
        pub flags: u64 = "Flags",
        /// The index that the key must have; 0 if it must not exist.
        pub index: u64 = "Index",
    }

    /// Body of the reply to `kv`.
    pub struct KvReply {
        /// The last change of what was read, or the write itself.
        pub index: u64 = "Index",
        /// The keys that were found or written.
        pub entries: Vec<KvEntry> = "Entries",
        /// The kind of failure; empty after a success.
        pub code: Text = "Code",
        /// The failure, for people.
        pub why: Text = "Why",
    }

    /// A key.
    pub struct KvEntry {
        /// Its name.
        pub key: Text = "Key",
        /// Empty in a list, and after a write.
        pub value: Vec<u8> = "Value",
        /// The number that was stored with it.
        pub flags: u64 = "Flags",
        /// The index of its last change.
        pub index: u64 = "Index",
        /// The session that has locked it; empty if none has.
        pub session: Text = "Session",
    }
}

impl fmt::Debug for KvRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvRequest").field("action", &self.action).finish_non_exhaustive()
    }
}

impl fmt::Debug for KvReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvReply")
            .field("index", &self.index)
            .field("code", &self.code)
            .finish_non_exhaustive()
    }
}

/// Sends the request, and waits for its outcome.
pub fn call(client: &mut Client, request: KvRequest) -> Result<KvReply, RpcError> {
    // The agent itself gives up after some seconds without a quorum.
    let more = Duration::from_nanos(request.wait) + Duration::from_secs(10);
    client.call_within(&Request::Kv(request), client.reply_timeout.map(|limit| limit.saturating_add(more)))
}

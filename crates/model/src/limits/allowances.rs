//! What each [`Account`](crate::account::Account) may use.

use villein_core::store::kv::{Usage, limits};

/// Requests that wait for the store, and the bytes of their keys and values.
pub const ACCOUNT_REQUESTS: usize = 8192;
pub const ACCOUNT_REQUEST_BYTES: usize = limits::BYTES;

/// Different keys and prefixes that are watched.
pub const ACCOUNT_WATCHES: usize = 1024;

/// Bytes that are held for connections, from which on no further result is kept: a second export of a full store still begins.
pub const ACCOUNT_BUFFERS: usize = 128 << 20;

/// Bytes that are allocated for the unfinished RPC requests of all clients without full access.
pub const RPC_INPUT_TOTAL: usize = ACCOUNT_BUFFERS;

/// Bytes of requests that an RPC connection may have even beyond that: a full pipeline, and what arrives until reading stops.
pub const RPC_INPUT_SMALL: usize = 2 * super::RPC_PIPELINE_BYTES;

/// Allowances that all tokens have together, so that their number does not multiply the agent's memory.
pub(crate) const TOKEN_ALLOWANCES: usize = 4;

// The link has room for the tokens, the operator and the templates, and for its own watches and pings.
const _: () = {
    let all = TOKEN_ALLOWANCES + 2;
    assert!(all * ACCOUNT_WATCHES <= limits::WATCHES);
    assert!(all * ACCOUNT_REQUESTS + limits::WATCHES < limits::REQUESTS);
    assert!(all * (ACCOUNT_REQUEST_BYTES + (4 << 20)) < limits::REQUEST_BYTES);
};

/// What the unconfirmed writes of one token on one host may add to the store. Further ones wait for their turn.
pub const TOKEN_WINDOW: Usage = Usage { keys: 1000, bytes: 1 << 20, sessions: 100 };

/// How far tokens may fill the store. Hosts do not know each other's unconfirmed writes, so the rest is several windows.
pub const TOKEN_CAPACITY: Usage = Usage {
    keys: limits::KEYS - 4 * TOKEN_WINDOW.keys,
    bytes: limits::BYTES - 4 * TOKEN_WINDOW.bytes,
    sessions: limits::SESSIONS - 4 * TOKEN_WINDOW.sessions,
};

/// Bytes below which a token is short. With hundreds of attempts a second, a word or a few digits do not last.
pub const TOKEN_SHORT: usize = 12;

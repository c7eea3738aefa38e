//! The whole permission table, as docs/reference/permissions.md states it, for each kind of caller and token.
//!
//! The commands and routes come from the agent's sources, so a new one fails these tests until it has a row here.

mod http;
mod rpc;

use serde_json::{Value, json};
use std::collections::BTreeSet;

/// What a client sends: nothing, an empty or wrong token, and each of [`all_tokens`].
const TOKENS: [Option<&str>; 7] =
    [None, Some(""), Some("wrong"), Some("read"), Some("register"), Some("keys"), Some("full")];

fn all_tokens() -> Value {
    json!({
        "rpc_auth": "full", "http_read_token": "read", "http_register_token": "register",
        "kv_tokens": [{"token": "keys", "prefix": "x", "access": "write"}],
    })
}

#[track_caller]
fn assert_same_rows<'a>(of_table: impl Iterator<Item = &'a str>, of_sources: &BTreeSet<String>) {
    let of_table: BTreeSet<String> = of_table.map(str::to_owned).collect();
    let differing: Vec<_> = of_table.symmetric_difference(of_sources).collect();
    assert!(differing.is_empty(), "the table of this test and the sources differ in {differing:?}");
}

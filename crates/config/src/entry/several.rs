//! Keys that take either one text or a list.
//!
//! Those that were released with one text as their value store a list as a text with commas between its elements.

use std::collections::BTreeSet;

use crate::File;
use crate::lint::general;
use villein_model::text::json::Json;

/// Whether this key takes this value in place of a text.
pub(crate) fn takes_several(key: &str, value: &Json) -> bool {
    match (key, value) {
        ("docker", Json::Bool(_)) | ("docker" | "dns_addr", Json::Text(_)) => true,
        ("docker" | "dns_addr", Json::List(items)) => {
            items.iter().all(|item| takes_several(key, &item.value))
        }
        _ => false,
    }
}

/// Whether a key that holds a list takes this text as its only element. A text that may mean several, or none, is refused.
pub(crate) fn takes_one(key: &str, text: &[u8]) -> bool {
    let separators: &[u8] = match &*general(key) {
        // Serf refuses them.
        "start_join" | "retry_join" => return false,
        "exec.allow" | "duties.addresses" | "duties.routes" => b",;\n",
        // Its own parser rejects several lines.
        "exec.authorized_keys" => b"",
        _ => b",;\n\t ",
    };
    !text.is_empty() && !text.iter().any(|byte| separators.contains(byte))
}

pub fn joined(value: &Json) -> Vec<u8> {
    match value {
        Json::Bool(value) => value.to_string().into(),
        Json::Text(text) => text.clone(),
        Json::List(items) => items.iter().map(|item| joined(&item.value)).collect::<Vec<_>>().join(&b','),
        _ => Vec::new(),
    }
}

impl File {
    /// The elements of `dns_addr`.
    pub fn dns_addresses(&self) -> BTreeSet<String> {
        let all = self.dns_addr.iter().flat_map(|text| text.split(|byte| *byte == b','));
        all.map(|one| String::from_utf8_lossy(one).into_owned()).collect()
    }
}

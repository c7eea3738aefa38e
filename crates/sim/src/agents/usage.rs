//! The settings and RPC commands that worlds use. A test compares them with their tables, so that no feature is forgotten.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use villein_model::io::ConfigFile;
use villein_rpc::Decoder;

/// Keys of settings, as in `exec.allow`, and names of commands.
#[derive(Debug, Default)]
pub(super) struct Usage {
    settings: BTreeSet<String>,
    commands: BTreeSet<String>,
}

impl Usage {
    pub(super) fn on_settings(&mut self, file: &ConfigFile) {
        let settings: Map<String, Value> = serde_json::from_slice(&file.bytes).expect("it is an object");
        for (key, value) in settings {
            let nested = value.as_object().into_iter().flat_map(Map::keys);
            self.settings.extend(nested.map(|inner| format!("{key}.{inner}")));
            self.settings.insert(key);
        }
    }

    /// The clients of a world send each request in one piece.
    pub(super) fn on_request(&mut self, bytes: &[u8]) {
        let mut decoder = Decoder::new();
        decoder.push(bytes);
        while let Ok(Some((header, _))) = decoder.next_request() {
            self.commands.insert(header.command.to_string());
        }
    }
}

#[cfg(test)]
mod tests;

//! Turns the output of an embedded agent into events of `tracing`.

use serde_json::Value;
use std::io::{self, Write};

/// Takes what an agent with `log_format` `json` prints.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    member: String,
    /// The beginning of a line.
    rest: Vec<u8>,
}

impl Log {
    pub(crate) fn new(member: &str) -> Log {
        Log { member: member.to_owned(), rest: Vec::new() }
    }

    /// The value of `log_level` that spares the agent the lines that nobody wants.
    pub(crate) fn level() -> &'static str {
        if tracing::enabled!(target: "villein::agent", tracing::Level::DEBUG) { "debug" } else { "info" }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.rest.extend_from_slice(bytes);
        let end = self.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = self.rest.drain(..end).collect();
        String::from_utf8_lossy(&lines).lines().for_each(|line| self.emit(line));
    }

    fn emit(&self, line: &str) {
        let member = &self.member;
        // Of the lines for a terminal, only the reason for an exit matters.
        if let Some(why) = line.strip_prefix("==> Error: ") {
            return tracing::error!(target: "villein::agent", member, "{why}");
        }
        let Ok(record) = serde_json::from_str::<Value>(line) else { return };
        let message = crate::settings::reworded(record["message"].as_str().unwrap_or_default());
        match record["level"].as_str().unwrap_or_default() {
            "ERR" => tracing::error!(target: "villein::agent", member, "{message}"),
            "WARN" => tracing::warn!(target: "villein::agent", member, "{message}"),
            "INFO" => tracing::info!(target: "villein::agent", member, "{message}"),
            _ => tracing::debug!(target: "villein::agent", member, "{message}"),
        }
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

//! The first record of an event stream: all members. Clients that connect at about the same time share its JSON.
//!
//! Invariant: the shared list matches the current member table; only its round-trip times may be [`HTTP_STATE_AGE`] old.

use super::records::{self, line};
use crate::cx::Cx;
use crate::limits::HTTP_STATE_AGE;
use crate::text::{gojson, time};
use serde_json::json;
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(super) struct State {
    /// State of the member table and time when the list was made, and the list.
    members: Option<(u64, Instant, Vec<u8>)>,
}

impl State {
    /// The record with this identifier. `recent` are records for display.
    pub(super) fn record(&mut self, id: &str, missed: bool, recent: &[&[u8]], cx: &Cx<'_>) -> Vec<u8> {
        self.tend(cx);
        let (.., members) =
            self.members.get_or_insert_with(|| (cx.node.changes(), cx.clock.now, members(cx)));
        let (time, own) = (time::time(cx.clock.unix_seconds), gojson::text(cx.node.name()));
        let head = line(&json!({"id": id, "type": "members", "time": time, "self": own, "missed": missed}));
        let recent: Vec<&[u8]> = recent.iter().map(|record| record.trim_ascii_end()).collect();
        let open = &head[..head.len() - "}\n".len()];
        [open, b",\"recent\":[", &recent.join(&b","[..]), b"],\"members\":[", members, b"]}\n"].concat()
    }

    /// Drops a list that is out of date.
    pub(super) fn tend(&mut self, cx: &Cx<'_>) {
        self.members.take_if(|(changes, at, _)| {
            *changes != cx.node.changes() || cx.clock.now.since(*at) > HTTP_STATE_AGE
        });
    }
}

/// The objects of all members, with commas between them.
fn members(cx: &Cx<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for member in cx.node.members() {
        let mut record = records::member(&member, cx.node, cx.node.name());
        if let Some(ago) = cx.node.gone_for(&member.name) {
            record["since"] = time::time(cx.clock.unix_seconds.saturating_sub_unsigned(ago.as_secs())).into();
        }
        bytes.extend((!bytes.is_empty()).then_some(b','));
        serde_json::to_writer(&mut bytes, &record).expect("keys are texts");
    }
    bytes
}

//! The voters and the store as JSON, the same from `villein voters -format=json` and `GET /v1/voters`.

use serde_json::{Value, json};
use villein_core::store::kv::limits;
use villein_rpc::Text;
use villein_rpc::voters::{VoterInfo, Voters};

/// What the leader has not said is `null`.
pub fn json(all: &Voters) -> Value {
    let optional = |text: &Text| (!text.is_empty()).then(|| text.to_string());
    let observed = |value: u64| all.is_observed.then_some(value);
    let voter = |VoterInfo { node, id, address, zone, role, why, lag, .. }: &VoterInfo| {
        json!({
            "node": node.to_string(), "id": optional(id), "address": optional(address), "zone": optional(zone),
            "role": role.to_string(), "up": why.is_empty(), "why": why.to_string(), "lag_seconds": observed(*lag),
        })
    };
    let size =
        json!({"keys": all.keys, "bytes": all.bytes, "sessions": all.sessions, "bytes_limit": limits::BYTES});
    json!({
        "store": optional(&all.store),
        "leader": optional(&all.leader),
        "quorum": all.tolerates >= 0,
        "tolerates": all.tolerates.max(0),
        "pinned": all.pinned.iter().map(Text::to_string).collect::<Value>(),
        "change": optional(&all.change),
        "seconds_left": (all.seconds > 0).then_some(all.seconds),
        "log_version": (all.log_version > 0).then_some(all.log_version),
        "last_commit_seconds": observed(all.last_commit),
        "stalled_seconds": observed(all.stalled),
        "size": all.is_observed.then_some(size),
        "voters": all.voters.iter().map(voter).collect::<Value>(),
    })
}

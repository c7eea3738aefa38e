//! Duties as JSON, for `villein duties -format=json` and `GET /v1/duties`.

use serde_json::{Value, json};
use villein_core::text::Text;
use villein_rpc::response::{Duties, Duty, Holder, Stuck, VoterState};

/// The object with the keys `duties` and `voters`.
pub fn json(all: &Duties, without_quorum: &[Text]) -> Value {
    let voter = |VoterState { node, votes, why }: &VoterState| json!({"node": node.to_string(), "votes": votes, "why": why.to_string()});
    json!({
        "duties": all.leases.iter().map(|one| duty(one, without_quorum)).collect::<Value>(),
        "voters": all.voters.iter().map(voter).collect::<Value>(),
    })
}

fn duty(duty: &Duty, without_quorum: &[Text]) -> Value {
    let holder = |Holder { node, number, seconds }: &Holder| json!({"node": node.to_string(), "lease": number, "seconds": seconds});
    let mut object = json!({
        "name": duty.name.to_string(),
        "holders": duty.holders.iter().map(holder).collect::<Value>(),
        "waiting": duty.waiting.iter().map(ToString::to_string).collect::<Value>(),
        "why": duty.why.to_string(),
    });
    if without_quorum.contains(&duty.name) {
        object["quorum"] = false.into();
    }
    if !duty.stuck.is_empty() {
        let stuck = |Stuck { node, why }: &Stuck| json!({"node": node.to_string(), "why": why.to_string()});
        object["stuck"] = duty.stuck.iter().map(stuck).collect();
    }
    object
}

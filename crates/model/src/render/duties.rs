//! Duties as JSON, for `villein duties -format=json` and `GET /v1/duties`, and their addresses as text.

use crate::problem::listed;
use crate::text::escape;
use serde_json::{Value, json};
use villein_core::text::Text;
use villein_rpc::response::{Duties, Duty, DutyAddresses, Holder, Stuck, VoterState};

/// The object with the keys `duties` and `voters`.
pub fn json(all: &Duties) -> Value {
    let voter = |VoterState { node, votes, why }: &VoterState| json!({"node": node.to_string(), "votes": votes, "why": why.to_string()});
    json!({
        "duties": all.leases.iter().map(|one| duty(one, all)).collect::<Value>(),
        "voters": all.voters.iter().map(voter).collect::<Value>(),
    })
}

/// Each list of addresses of a duty, with the hosts that have it.
pub fn addresses_json(duty: &Text, all: &[DutyAddresses]) -> Vec<Value> {
    let array = |texts: &[Text]| texts.iter().map(ToString::to_string).collect::<Value>();
    let sets = all.iter().filter(|set| set.duty == *duty);
    sets.map(|set| json!({"ips": array(&set.ips), "hosts": array(&set.hosts)})).collect()
}

/// A line for each list of addresses of a duty. The lines name the hosts only if those disagree.
pub fn address_lines(duty: &Text, all: &[DutyAddresses]) -> String {
    let sets: Vec<&DutyAddresses> = all.iter().filter(|set| set.duty == *duty).collect();
    let mut text = String::new();
    for set in &sets {
        let hosts = if sets.len() > 1 { format!(" on {}", listed(&set.hosts)) } else { String::new() };
        let ips: Vec<String> = set.ips.iter().map(ToString::to_string).collect();
        let ips = if ips.is_empty() { "none".to_owned() } else { ips.join(", ") };

        let line = format!("Addresses of duty {duty}{hosts}: {ips}");
        text.extend([&escape::line(line.as_bytes()), "\n"]);
    }
    text
}

fn duty(duty: &Duty, all: &Duties) -> Value {
    let holder = |Holder { node, number, seconds }: &Holder| json!({"node": node.to_string(), "lease": number, "seconds": seconds});
    let mut object = json!({
        "name": duty.name.to_string(),
        "holders": duty.holders.iter().map(holder).collect::<Value>(),
        "waiting": duty.waiting.iter().map(ToString::to_string).collect::<Value>(),
        "why": duty.why.to_string(),
    });
    if all.without_quorum.contains(&duty.name) {
        object["quorum"] = false.into();
    }
    if all.locks.contains(&duty.name) {
        object["lock"] = true.into();
    }
    let addresses = addresses_json(&duty.name, &all.addresses);
    if !addresses.is_empty() {
        object["addresses"] = addresses.into();
    }
    if !duty.stuck.is_empty() {
        let stuck = |Stuck { node, why }: &Stuck| json!({"node": node.to_string(), "why": why.to_string()});
        object["stuck"] = duty.stuck.iter().map(stuck).collect();
    }
    object
}

//! A status as JSON, the same from `villein status -format=json` and `GET /v1/status`.

use crate::text::gojson::text;
use crate::text::time::time;
use serde_json::{Map, Value, json};
use villein_rpc::response::{Status, StatusFault, StatusItem};

/// One line of JSON. The key of each list is its title in lower case, with `_` for spaces.
pub fn json(status: &Status) -> String {
    let fault = |(fault, cause): (&StatusFault, Option<usize>)| {
        let StatusFault { weight, kind, subject, text: words, hosts, .. } = fault;
        let remedy = &cause.map_or(fault, |at| &status.faults[at]).remedy;
        let hosts: Vec<Value> = hosts.iter().map(|host| text(host)).collect();
        let mut entry = json!({"weight": text(weight), "kind": text(kind), "subject": text(subject), "text": text(words), "remedy": text(remedy), "hosts": hosts});
        if let Some(at) = cause {
            entry["cause"] = at.into();
        }
        entry
    };
    let item = |item: &StatusItem| json!({"name": text(&item.name), "text": text(&item.text), "time": (item.at != 0).then(|| time(item.at))});
    let lists = status.lists.iter().map(|list| {
        (list.title.to_string().to_lowercase().replace(' ', "_"), list.items.iter().map(item).collect())
    });
    let all = json!({
        "verdict": text(&status.verdict),
        "headline": text(&status.headline),
        "time": time(status.time),
        "alive": status.alive,
        "hosts": status.hosts,
        "faults": status.faults.iter().zip(super::causes::of_faults(&status.faults)).map(fault).collect::<Value>(),
        "lists": lists.collect::<Map<String, Value>>(),
    });
    format!("{all}\n")
}

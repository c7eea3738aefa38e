//! What the handlers of `problem` know: the alerts that they have received, and that no later message has ended.

use std::collections::BTreeMap;

use serde_json::Value;

/// The open alerts, by their IDs.
#[derive(Default)]
pub(in crate::agents) struct Alerts(BTreeMap<String, OpenAlert>);

#[derive(Debug)]
pub(in crate::agents) struct OpenAlert {
    pub(in crate::agents) kind: String,
    /// In lower case.
    pub(in crate::agents) subject: String,
    /// `None` for a problem of the cluster.
    pub(in crate::agents) host: Option<String>,
}

impl Alerts {
    /// A handler has succeeded with this input.
    pub(in crate::agents) fn on_message(&mut self, input: &str) {
        let message: Value = serde_json::from_str(input).expect("the agent writes JSON");
        for alert in message["alerts"].as_array().expect("a message has alerts") {
            let id = alert["id"].to_string();
            match alert["state"].as_str() {
                Some("began" | "changed") => _ = self.0.insert(id, OpenAlert::read(alert)),
                Some("ended") => _ = self.0.remove(&id),
                _ => {}
            }
        }
    }

    pub(in crate::agents) fn open(&self) -> impl Iterator<Item = &OpenAlert> {
        self.0.values()
    }

    pub(in crate::agents) fn failed_hosts(&self) -> impl Iterator<Item = &String> {
        self.open().filter(|alert| alert.kind == "failed").filter_map(|alert| alert.host.as_ref())
    }
}

impl OpenAlert {
    fn read(alert: &Value) -> OpenAlert {
        OpenAlert {
            kind: alert["kind"].as_str().unwrap_or_default().to_owned(),
            subject: alert["subject"].as_str().unwrap_or_default().to_lowercase(),
            host: alert["host"].as_str().map(str::to_owned),
        }
    }
}

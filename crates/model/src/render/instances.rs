//! Instances as JSON, for `villein services`, HTTP and events.

use crate::problem::Code;
use crate::service::{Health, Instance};
use crate::text::gojson::text;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_rpc::response::StatusFault;

/// One instance of a service, as a listing shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Name of the service.
    pub service: String,
    /// Name of the host.
    pub host: Text,
    /// Its DNS name or its IP address, which is usually that of the host.
    pub address: String,
    pub port: u16,
    /// Tags of the host, with those of the service on top.
    pub tags: Tags,
    /// `well`, `ill`, `starting`, `drained`, `out`, `failed` or `gone`.
    pub state: &'static str,
    /// Why it gets no traffic; empty if it is healthy.
    pub why: String,
}

impl Row {
    pub fn new(one: Instance<'_>, reasons: &Reasons) -> Row {
        Row {
            service: one.service().0.to_owned(),
            host: one.host().name.clone(),
            address: one.address_text(),
            port: one.port(),
            tags: one.tags(),
            state: one.health.value(),
            why: reasons.why(one),
        }
    }

    pub fn json(&self, id: &str) -> Value {
        let tags: Map<String, Value> =
            self.tags.iter().map(|(name, value)| (name.to_string(), text(value))).collect();
        json!({
            "service": self.service, "host": text(&self.host), "address": self.address, "port": self.port,
            "state": self.state, "why": self.why, "tags": tags, "id": id,
        })
    }
}

/// Why checks fail, by host and instance. Only the host of a check knows that, and reports it as a problem.
#[derive(Debug, Default)]
pub struct Reasons(BTreeMap<(Text, Text), Text>);

impl Reasons {
    /// Takes them from the problems of the cluster's status.
    pub fn new(problems: &[StatusFault]) -> Reasons {
        let codes = [Code::InstanceFailing, Code::InstanceFlapping].map(|code| code.row().code.as_bytes());
        let of_checks = problems.iter().filter(|one| codes.contains(&&*one.code) && !one.why.is_empty());
        Reasons(
            of_checks
                .flat_map(|one| {
                    one.hosts.iter().map(|host| ((host.clone(), one.name.clone()), one.why.clone()))
                })
                .collect(),
        )
    }

    /// The output of the failing check of an instance, if its host has reported that.
    pub fn check_output(&self, one: Instance<'_>) -> Option<String> {
        self.0.get(&(one.host().name.clone(), one.label().into())).map(ToString::to_string)
    }

    /// Why an instance gets no traffic; empty if it is healthy.
    pub fn why(&self, one: Instance<'_>) -> String {
        if one.health == Health::Unhealthy
            && let Some(reason) = self.check_output(one)
        {
            return format!("{}: {reason}", one.why());
        }
        one.why()
    }
}

/// The object of one instance.
pub fn json(one: Instance<'_>, reasons: &Reasons) -> Value {
    let mut object = Row::new(one, reasons).json(one.id());
    object["health"] = one.health.word().into();
    object
}

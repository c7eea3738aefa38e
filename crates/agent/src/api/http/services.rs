//! `GET /v1/services`: the instances of services, each with the time of its last change.
//!
//! The member list says that a check fails, but only its host knows why. Asking costs a call to every agent, so a client has
//! to opt in with `reasons=true`.

use super::request::Request;
use super::response::refuse;
use super::transfer::{List, Transfer};
use crate::cx::Cx;
use crate::limits::HTTP_PIECE_BYTES;
use crate::model::service::{Health, Instance, Provider, Services};
use crate::ops::View;
use crate::render::instances::{self, Reasons};
use crate::text::gojson::text;
use crate::text::time::time;
use serde_json::{Value, json};
use std::sync::Arc;
use villein_core::text::Text;
use villein_rpc::internal::problems::Status;
use villein_sorted::internal::{SortedMap, SortedSet};

/// The instances that a client asks for.
#[derive(Debug)]
pub(crate) struct Selection {
    name: Option<Text>,
    state: Option<Health>,
    /// Empty for all hosts.
    hosts: SortedSet<Text>,
    is_brief: bool,
    pub(super) wants_reasons: bool,
}

impl Selection {
    pub(super) fn parse(name: Option<&str>, request: &Request) -> Result<Selection, String> {
        let state = |wanted: &Text| {
            let known = Health::PRESENT
                .into_iter()
                .find(|health| *wanted == health.value() || *wanted == health.word());
            let values = || Health::PRESENT.map(Health::word).join(", ");
            known.ok_or_else(|| format!("state must be one of {}", values()))
        };
        if request.parameters("host").any(|host| host.is_empty()) {
            return Err("host is empty: name a member, or omit it for all hosts".to_owned());
        }
        let (is_brief, wants_reasons) = (request.flag("brief", false)?, request.flag("reasons", false)?);
        if is_brief && wants_reasons {
            return Err("a brief list has no reasons: use only one of brief and reasons".to_owned());
        }
        Ok(Selection {
            name: name.map(Text::from),
            state: request.parameter("state").map(state).transpose()?,
            hosts: request.parameters("host").cloned().collect(),
            is_brief,
            wants_reasons,
        })
    }

    /// The response. `status` is that of the cluster, if the client wants reasons.
    pub(super) fn respond(&self, status: Option<Arc<Status>>, view: View<'_>, cx: &Cx<'_>) -> Transfer {
        if let Some(reason) = cx.stale_services() {
            return refuse(503, reason.text()).into();
        }
        let (now, unix_seconds) = (cx.clock.now, cx.clock.unix_seconds);
        let (changes, mut by_service) = (view.history.instance_changes(now), SortedMap::<_, Vec<Row>>::new());
        for host in self.providers(cx.services) {
            for (position, one) in host.positions().filter(|(_, one)| self.includes(*one)) {
                let age_seconds =
                    changes.last(&host.member.name, &one.label()).map(|at| at.age(now).as_secs() as u32);
                let row = Row { host: host.clone(), position: position as u32, age_seconds };
                by_service.entry(one.service()).or_default().push(row);
            }
        }
        let rows = by_service.into_values().flatten().collect();
        List::Instances(InstanceList { rows, encoded: 0, status, is_brief: self.is_brief, unix_seconds })
            .into()
    }

    /// The hosts that may have a selected instance, sorted by name.
    fn providers<'a>(&self, services: &'a Services) -> Vec<&'a Arc<Provider>> {
        match &self.name {
            _ if !self.hosts.is_empty() => {
                self.hosts.iter().filter_map(|host| services.provider(host)).collect()
            }
            Some(name) => services.providers_of(name).collect(),
            None => services.providers().collect(),
        }
    }

    fn includes(&self, one: Instance<'_>) -> bool {
        self.name.as_ref().is_none_or(|name| one.service().is(name))
            && self.state.is_none_or(|state| one.health == state)
    }
}

/// The selected instances at the time of the request, sorted by service and host. It shares their hosts with the view.
#[derive(Debug)]
pub(crate) struct InstanceList {
    rows: Vec<Row>,
    encoded: usize,
    status: Option<Arc<Status>>,
    is_brief: bool,
    unix_seconds: i64,
}

#[derive(Debug)]
struct Row {
    host: Arc<Provider>,
    position: u32,
    /// Time since its last change, which is less than a day.
    age_seconds: Option<u32>,
}

impl InstanceList {
    /// The next piece of JSON, and whether it is the last.
    pub(super) fn next_piece(&mut self) -> (Vec<u8>, bool) {
        let reasons = self.status.as_ref().map(|status| Reasons::new(&status.faults)).unwrap_or_default();
        let mut bytes = if self.encoded == 0 { br#"{"services":["#.to_vec() } else { Vec::new() };
        for row in &self.rows[self.encoded..] {
            if bytes.len() >= HTTP_PIECE_BYTES {
                return (bytes, false);
            }
            let one = row.host.at(row.position as usize).expect("a provider never changes");
            let mut object = if self.is_brief { brief(one) } else { instances::json(one, &reasons) };
            object["changed"] =
                row.age_seconds.map(|age| time(self.unix_seconds.saturating_sub(age.into()))).into();
            bytes.extend((self.encoded > 0).then_some(b','));
            serde_json::to_writer(&mut bytes, &object).expect("keys are strings");
            self.encoded += 1;
        }
        bytes.extend(b"]}\n");
        (bytes, true)
    }
}

/// What identifies an instance, and its state. Tags are most of a full list, in bytes and in time.
fn brief(one: Instance<'_>) -> Value {
    json!({
        "service": one.service().0, "host": text(&one.host().name), "address": one.addr().ip(),
        "port": one.addr().port(), "state": one.health.value(), "id": one.id(), "health": one.health.word(),
    })
}

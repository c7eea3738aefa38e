//! `GET /v1/services`: the instances of services, each with the time of its last change.
//!
//! The member list says that a check fails, but only its host knows why. Asking costs a call to every agent, so a client has
//! to opt in with `reasons=true`.

use super::{Contents, HttpList, Key, Lists};
use crate::api::http::request::Request;
use crate::api::http::response::refuse;
use crate::api::http::transfer::Transfer;
use crate::api::listing::by_service::ByService;
use crate::api::listing::{Frame, Step};
use crate::cx::Cx;
use crate::records::history::InstanceChanges;
use crate::records::timeline;
use crate::view::View;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use villein_core::text::Text;
use villein_model::io::Clock;
use villein_model::moment::Moment;
use villein_model::render::instances::{self, Reasons};
use villein_model::service::{Health, Instance, Provider, Services};
use villein_model::text::gojson::text;
use villein_model::text::time::time;
use villein_rpc::response::Status;

/// The instances that a client asks for.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    key: Key,
    name: Option<Text>,
    state: Option<Health>,
    /// Empty for all hosts.
    hosts: BTreeSet<Text>,
    is_brief: bool,
    has_history: bool,
    pub(in crate::api::http) wants_reasons: bool,
}

/// The selected instances at the time of the request.
#[derive(Debug)]
pub(super) struct Instances {
    selection: Selection,
    sorted: ByService,
    changes: InstanceChanges,
    /// The beginning of the time that `changes` covers completely.
    began: Moment,
    reasons: Reasons,
    clock: Clock,
}

impl Selection {
    pub(in crate::api::http) fn parse(name: Option<&str>, request: &Request) -> Result<Selection, String> {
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
            key: Key::of(request),
            name: name.map(Text::from),
            state: request.parameter("state").map(state).transpose()?,
            hosts: request.parameters("host").cloned().collect(),
            is_brief,
            has_history: request.flag("history", false)?,
            wants_reasons,
        })
    }

    /// The response. `status` is that of the cluster, if the client wants reasons.
    pub(in crate::api::http) fn respond(
        &self,
        status: Option<&Status>,
        lists: &mut Lists,
        view: View<'_>,
        cx: &Cx<'_>,
    ) -> Transfer {
        if let Some(reason) = cx.stale_services() {
            return refuse(503, reason.text()).into();
        }

        let snapshot = || self.snapshot(status, view, cx);
        if status.is_some() {
            // No counter says when the reasons have changed.
            return lists.share(|_| false, snapshot).into();
        }
        let version =
            [cx.services.revision() + view.history.revision(), cx.clock.unix_seconds.cast_unsigned()];
        lists.open(self.key.clone(), version, snapshot).into()
    }

    fn snapshot(&self, status: Option<&Status>, view: View<'_>, cx: &Cx<'_>) -> HttpList {
        self.key.list(Contents::Instances(Instances {
            selection: self.clone(),
            sorted: ByService::new(self.providers(cx.services)),
            changes: view.history.instance_changes(cx.clock.now),
            began: view.history.observed_since(cx.clock.now).unwrap_or(cx.clock.now.into()),
            reasons: status.map_or_default(|status| Reasons::new(&status.faults)),
            clock: cx.clock,
        }))
    }

    /// The hosts that may have a selected instance, sorted by name.
    fn providers(&self, services: &Services) -> Vec<Arc<Provider>> {
        match &self.name {
            _ if !self.hosts.is_empty() => {
                self.hosts.iter().filter_map(|host| services.provider(host)).cloned().collect()
            }
            Some(name) => services.providers_of(name).cloned().collect(),
            None => services.providers().cloned().collect(),
        }
    }

    fn includes(&self, one: Instance<'_>) -> bool {
        self.name.as_ref().is_none_or(|name| one.service().is(name))
            && self.state.is_none_or(|state| one.health == state)
    }
}

impl Instances {
    pub(super) fn step(&mut self, step: &mut Step) -> bool {
        if !self.sorted.prepare(step, |one| self.selection.includes(one)) {
            return false;
        }

        step.json(Frame::compact(r#"{"services":["#, "]}\n"), self.sorted.len(), |unit, step| {
            let one = self.sorted.get(unit);
            let host = &one.host().name;
            step.spend(1);
            let changes = self.changes.of(host);
            step.scan(changes.len());

            let mut object =
                if self.selection.is_brief { brief(one) } else { instances::json(one, &self.reasons) };
            object["changed"] = self.changes.last(host, &one.label()).map(|at| time_of(at, self.clock)).into();
            if self.selection.has_history {
                let host_health = Health::of_host(one.host().status, &one.host().tags);
                let periods = timeline::periods(changes, self.began, &one.label(), host_health, one.state());
                step.spend(periods.len());

                let period = |period: &timeline::Period| {
                    json!({"since": time_of(period.since, self.clock), "health": period.health.map(Health::word)})
                };
                object["history"] = periods.iter().map(period).collect();
            }
            step.element(&object);
        })
    }

    pub(super) fn weight(&self) -> usize {
        self.sorted.weight() + self.changes.weight()
    }
}

fn time_of(moment: Moment, clock: Clock) -> String {
    time(clock.unix_seconds.saturating_sub_unsigned(moment.age(clock.now).as_secs()))
}

/// What identifies an instance, and its state. Tags are most of a full list, in bytes and in time.
fn brief(one: Instance<'_>) -> Value {
    json!({
        "service": one.service().0, "host": text(&one.host().name), "address": one.address_text(),
        "port": one.port(), "state": one.health.value(), "id": one.id(), "health": one.health.word(),
    })
}

//! `GET /v1/services`: the instances of services, each with the time of its last change.
//!
//! The member list says that a check fails, but only its host knows why. Asking costs a call to every agent, so a client has
//! to opt in with `reasons=true`.

use super::records::line;
use super::request::Request;
use super::response::{JSON, Response, refuse};
use crate::cx::Cx;
use crate::model::problem::kind;
use crate::model::service::instance::{self, state};
use crate::ops::View;
use crate::ops::status::services::STATES;
use crate::text::time::time;
use serde_json::json;
use villein_core::text::Text;
use villein_rpc::response::StatusFault;

/// The instances that a client asks for.
#[derive(Debug)]
pub(super) struct Selection {
    name: Option<String>,
    state: Option<&'static str>,
    pub(super) wants_reasons: bool,
}

impl Selection {
    pub(super) fn parse(name: Option<&str>, request: &Request) -> Result<Selection, String> {
        let state = |wanted: &Text| {
            let known = STATES.iter().find(|(value, alias)| *wanted == **value || *wanted == **alias);
            let values = || STATES.map(|(_, alias)| alias).join(", ");
            known.map(|(value, _)| *value).ok_or_else(|| format!("state must be one of {}", values()))
        };
        Ok(Selection {
            name: name.map(str::to_owned),
            state: request.parameter("state").map(state).transpose()?,
            wants_reasons: request.flag("reasons", false)?,
        })
    }

    /// The response. `problems` are those of the cluster's status, if the client wants reasons.
    pub(super) fn respond(&self, problems: &[StatusFault], view: View<'_>, cx: &mut Cx<'_>) -> Response {
        if let Some(reason) = cx.stale {
            return refuse(503, reason.text());
        }
        let mut all = instance::of(cx.member_cache.records(cx.node).iter());
        all.retain(|one| {
            self.name.as_ref().is_none_or(|name| one.service == *name)
                && self.state.is_none_or(|state| one.state == state)
        });
        for problem in problems.iter().filter(|one| one.kind == *kind::SERVICE && !one.why.is_empty()) {
            let subject = problem.subject.to_string();
            let service = subject.strip_prefix("service ").unwrap_or(&subject);
            let failing = all.iter_mut().filter(|one| one.service == service && one.state == state::ILL);
            for one in failing.filter(|one| problem.hosts.contains(&one.host)) {
                one.why = format!("{}: {}", one.why, problem.why);
            }
        }
        let (changes, clock) = (view.history.instance_changes(cx.clock.now), cx.clock);
        let mut objects = instance::json(&all);
        for (object, one) in objects.as_array_mut().into_iter().flatten().zip(&all) {
            let age = changes.last(&one.host, &one.service).map(|at| at.age(clock.now).as_secs());
            object["changed"] = age.map(|age| time(clock.unix_seconds.saturating_sub_unsigned(age))).into();
        }
        Response::new(JSON, line(&json!({"services": objects})))
    }
}

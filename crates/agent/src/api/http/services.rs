//! `GET /v1/services`: the instances of services, each with the time of its last change.
//!
//! The member list says that a check fails, but only its host knows why. Asking costs a call to every agent, so a client has
//! to opt in with `reasons=true`.

use super::records::line;
use super::request::Request;
use super::response::{JSON, Response, refuse};
use crate::cx::Cx;

use crate::model::service::Health;
use crate::ops::View;
use crate::render::instances::{self, Reasons};
use crate::text::time::time;

use villein_core::text::Text;
use villein_rpc::response::StatusFault;

/// The instances that a client asks for.
#[derive(Debug)]
pub(crate) struct Selection {
    name: Option<Text>,
    state: Option<Health>,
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
        Ok(Selection {
            name: name.map(Text::from),
            state: request.parameter("state").map(state).transpose()?,
            wants_reasons: request.flag("reasons", false)?,
        })
    }

    /// The response. `problems` are those of the cluster's status, if the client wants reasons.
    pub(super) fn respond(&self, problems: &[StatusFault], view: View<'_>, cx: &mut Cx<'_>) -> Response {
        if let Some(reason) = cx.stale_services() {
            return refuse(503, reason.text());
        }
        let (mut all, reasons) = (cx.services.of(self.name.as_slice()), Reasons::new(problems));
        all.retain(|one| self.state.is_none_or(|state| one.health == state));
        let (changes, clock) = (view.history.instance_changes(cx.clock.now), cx.clock);
        // One at a time, because a tree of all takes twenty times the memory of their text.
        let mut body = br#"{"services":["#.to_vec();
        for (index, one) in all.into_iter().enumerate() {
            let mut object = instances::json(one, &reasons);
            let age = changes.last(&one.host().name, &one.label()).map(|at| at.age(clock.now).as_secs());
            object["changed"] = age.map(|age| time(clock.unix_seconds.saturating_sub_unsigned(age))).into();
            body.extend((index > 0).then_some(b','));
            body.extend(line(&object).trim_ascii_end());
        }
        body.extend(b"]}\n");
        Response::new(JSON, body)
    }
}

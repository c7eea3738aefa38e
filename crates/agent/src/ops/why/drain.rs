//! The drains of a member, as entries of its account. Its tag has the drain, but only its own report has the time and the reason.

use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::problems::reports::own::{self, can_report};
use crate::view::View;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_model::out_of_service::OutOfService;
use villein_model::peer::{HostReport, PeerMessage};
use villein_model::service::Health;
use villein_rpc::response::Trace;

/// The `kind` of these entries.
const KIND: &str = "drained";

/// The question for the member itself, if anything is drained there.
pub(super) fn question(name: &Text, cx: &Cx<'_>) -> Option<(Member, PeerMessage<'static>)> {
    let member = cx.node.member(name).filter(|member| can_report(member, cx))?;
    let is_drained = OutOfService::of(&member.tags).is_some_and(|out| out.is_drained())
        || cx.services.on(name).any(|instance| instance.health == Health::Drained);
    is_drained.then_some((member, PeerMessage::Report { has_details: false }))
}

pub(super) fn traces(name: &Text, answers: &Answers, view: View<'_>, cx: &Cx<'_>) -> Vec<Trace> {
    let Some(member) = cx.node.member(name) else { return Vec::new() };
    let report = match answers.get(name) {
        _ if **name == *cx.node.name() => own::report(false, view, cx),
        Some(answer) => own::read(answer).unwrap_or_default(),
        None => HostReport::default(),
    };
    let trace = |target: &str, seconds: u64, what: String| Trace {
        at: cx.clock.unix_seconds.saturating_sub_unsigned(seconds),
        offset: cx.clock.offset_seconds,
        by: name.clone(),
        kind: KIND.into(),
        what: report.details.drain_reason(target).after(&what).into(),
    };

    let mut traces = Vec::new();
    if let Some(drain) = OutOfService::of(&member.tags).and_then(|out| out.drain()) {
        traces.push(match report.drained {
            Some(seconds) => trace("", seconds, format!("went out of service, and is still {drain}")),
            None => trace("", 0, format!("is {drain}")),
        });
    }
    for (service, seconds) in &report.drained_services {
        traces.push(trace(
            service,
            *seconds,
            format!("drained service {service}, which is still out of service"),
        ));
    }
    traces
}

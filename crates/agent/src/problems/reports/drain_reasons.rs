//! The operators' reasons for drains. No tag has them, so those of other hosts come from their reports.

use super::gathered::Gathered;
use crate::cx::Cx;
use crate::view::View;
use villein_core::text::Text;
use villein_model::drain::DrainReason;
use villein_model::limits::REPORT_PROBLEMS;
use villein_model::report_details::ExplainedDrain;

/// The reasons that this host reports.
pub(super) fn own(view: View<'_>) -> Vec<ExplainedDrain> {
    let all = view.features.health.report().drain_reasons();
    all.filter(|(_, reason)| reason.text().is_some())
        .map(|(target, reason)| ExplainedDrain { target, reason })
        .take(REPORT_PROBLEMS)
        .collect()
}

/// The reason for the drain of a service or an instance on any host, or of that host if `target` is empty.
pub(crate) fn of(
    host: &Text,
    target: &str,
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> DrainReason {
    if **host == *cx.node.name() {
        let mut all = view.features.health.report().drain_reasons();
        return all.find(|(name, _)| name == target).map_or_default(|(_, reason)| reason);
    }
    match gathered.and_then(|gathered| gathered.reports.get(host)) {
        Some(Ok(report)) => report.details.drain_reason(target),
        Some(Err(_)) | None => DrainReason::default(),
    }
}

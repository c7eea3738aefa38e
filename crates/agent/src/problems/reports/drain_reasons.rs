//! The reasons for drains. They travel among the details of a host's report, under a title that older releases do not show.

use super::gathered::Gathered;
use crate::cx::Cx;
use crate::records::View;
use villein_core::text::Text;
use villein_model::drain::DrainReason;
use villein_model::limits::REPORT_PROBLEMS;
use villein_model::peer::HostReport;

const TITLE: &str = "Drain reasons";

/// The details that this host reports.
pub(super) fn details(view: View<'_>) -> Vec<(String, String, String)> {
    let all = view.features.health.report().drain_reasons();
    all.filter_map(|(name, why)| detail(&name, &why)).take(REPORT_PROBLEMS).collect()
}

/// The details that are kept of another host's report, which are bounded like its drains.
pub(crate) fn kept(report: &HostReport) -> Vec<(String, String, String)> {
    let names = report.drained_services.iter().map(|(name, _)| name.as_str()).chain([""]);
    names.filter_map(|name| detail(name, &reported(report, name))).collect()
}

fn detail(name: &str, why: &DrainReason) -> Option<(String, String, String)> {
    why.text().map(|text| (TITLE.to_owned(), name.to_owned(), text.to_owned()))
}

/// The reason for the drain of a service or an instance, or of the host if `name` is empty.
pub(crate) fn reported(report: &HostReport, name: &str) -> DrainReason {
    let found = report.details.iter().find(|(title, of, _)| title == TITLE && of == name);
    found.map_or_default(|(.., text)| DrainReason::new(text.as_bytes()))
}

/// The same for any host, as far as it is known.
pub(crate) fn of(
    host: &Text,
    name: &str,
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> DrainReason {
    let found = if **host == *cx.node.name() {
        view.features.health.report().drain_reasons().find(|(of, _)| of == name).map(|(_, why)| why)
    } else {
        gathered.and_then(|gathered| Some(reported(gathered.reports.get(host)?.as_ref().ok()?, name)))
    };
    found.unwrap_or_default()
}

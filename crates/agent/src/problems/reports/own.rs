//! What each agent says about its own host.
//!
//! Invariant: what another agent reports costs a bounded amount of memory here.

use super::{details, drain_reasons};
use crate::cx::Cx;
use crate::cx::fanout::NoAnswer;
use crate::problems::cluster::jobs;
use crate::problems::cluster::services::Services;
use crate::problems::{host, sites};
use crate::view::View;
use villein_core::member::Member;
use villein_model::limits::{PROBLEM_TEXT, REPORT_PROBLEMS};
use villein_model::peer::HostReport;
use villein_model::presence::Presence;
use villein_model::problem::row::Scope;
use villein_model::problem::{Problem, kind};
use villein_model::report_details::ReportDetails;
use villein_model::service::endpoint::is_id;

/// The report of this host.
pub(crate) fn report(has_details: bool, view: View<'_>, cx: &Cx<'_>) -> HostReport {
    let mut findings = host::problems(view, cx);
    let has_departures = view.departures.services(cx.clock.now).next().is_some();
    let may_miss_service = has_departures || view.features.files.report().lost_services().next().is_some();
    if cx.settings.dynamic.files.iter().any(|rule| may_miss_service || rule.choice.service().is_some()) {
        findings.extend(Services::new(view, cx).of_own_files());
    }
    // An agent that has just started finds its cluster within moments.
    let is_starting = cx.stale.is_some_and(|reason| !reason.is_fault()) && cx.node.others_live();
    findings.retain(|finding| !(is_starting && finding.kind() == kind::CONTACT));

    let details = ReportDetails {
        drains: drain_reasons::own(view),
        sites: sites::results(view, cx),
        site_groups: sites::groups(view),
        site_changes: sites::changes(view, cx),
        job_checks: jobs::own_checks(view, cx),
        probes_backends: view.backends.has_any(),
        descriptions: if has_details { details::descriptions(view) } else { Vec::new() },
    };

    let accepted = cx.settings.dynamic.accepted_warnings.iter();
    let drained = drained_for(view, cx);
    let version = env!("CARGO_PKG_VERSION").to_owned();
    bounded(HostReport {
        version,
        unix_seconds: cx.clock.unix_seconds,
        problems: findings,
        accepted: accepted.filter(|entry| entry.code.row().scope != Scope::Local).cloned().collect(),
        uptime_seconds: view.history.uptime(cx.clock.now).map(|time| time.as_secs()),
        drained,
        drained_services: drained_services(view, cx),
        voter: None,
        details,
    })
}

/// Reads the answer of another agent, or says why there is none.
pub(crate) fn read(answer: &Result<Box<[u8]>, NoAnswer>) -> Result<HostReport, NoAnswer> {
    let report = HostReport::decode(answer.as_ref().map_err(NoAnswer::clone)?).ok_or(NoAnswer::Unknown)?;
    Ok(bounded(HostReport { voter: None, ..report }))
}

fn bounded(mut report: HostReport) -> HostReport {
    report.problems.sort_by_key(|finding| finding.severity);
    report.problems.truncate(REPORT_PROBLEMS);
    report.problems.iter_mut().for_each(Problem::truncate);

    report.drained_services.retain(|(name, _)| name.splitn(2, ':').all(|part| is_id(part.as_bytes())));
    report.drained_services.truncate(REPORT_PROBLEMS);
    report.drained_services.shrink_to_fit();

    report.version.truncate(report.version.floor_char_boundary(PROBLEM_TEXT));
    report.version.shrink_to_fit();
    report
}

/// Seconds since this host was drained.
pub(crate) fn drained_for(view: View<'_>, cx: &Cx<'_>) -> Option<u64> {
    view.features.health.report().drained_at().map(|at| seconds_since(at, cx))
}

/// The drained services of this host, each with the seconds since then.
pub(crate) fn drained_services(view: View<'_>, cx: &Cx<'_>) -> Vec<(String, u64)> {
    let services = view.features.health.report().drained_services();
    services.map(|(name, at)| (name, seconds_since(at, cx))).collect()
}

fn seconds_since(unix_seconds: i64, cx: &Cx<'_>) -> u64 {
    u64::try_from(cx.clock.unix_seconds.saturating_sub(unix_seconds)).unwrap_or(0)
}

/// Whether a member can be asked for a report now.
pub(crate) fn can_report(member: &Member, cx: &Cx<'_>) -> bool {
    matches!(Presence::of_member(member, cx.node), Presence::Running | Presence::Unconfirmed)
        && member.versions.is_agent()
        && *member.name != *cx.node.name()
}

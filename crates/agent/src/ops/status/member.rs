//! The status of one member: its problems, details, changes of the last day, and the evidence of its last failure.

use super::lines::{Line, records};
use super::overview::{drain_age, out_of_service, status, timed, unsure};
use crate::cx::Cx;
use crate::cx::fanout::NoAnswer;
use crate::limits::HISTORY_SHOWN;
use crate::problems::causes::explanation::Explainer;
use crate::problems::cluster::members::{of_member, unresponsive};
use crate::problems::cluster::services::Services;
use crate::problems::cluster::{self, absence};
use crate::problems::reports::gathered::Gathered;
use crate::problems::sites;
use crate::view::View;
use villein_core::member::{Absence, Member, PeerKind};
use villein_core::text::Text;
use villein_model::host::Host;
use villein_model::out_of_service::OutOfService;
use villein_model::peer::HostReport;
use villein_model::presence::Presence;
use villein_model::problem::Problem;
use villein_model::problem::row::Scope;
use villein_model::report_details::Section;
use villein_model::service::Instance;
use villein_model::status_items::{InstanceLine, item, title};
use villein_rpc::response::{Account, Status, StatusItem, verdict};

/// `report` is `None` for a member that was not asked.
pub(super) fn describe(
    member: &Member,
    report: Option<&Result<HostReport, NoAnswer>>,
    account: Account,
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Status {
    let (name, known) = (&member.name, report.and_then(|report| report.as_ref().ok()));
    let mut findings: Vec<Problem> = of_member(member.into(), view, cx).into_iter().collect();
    findings.extend(report.into_iter().flat_map(|report| {
        report.as_ref().map_or_else(|why| vec![unresponsive(why)], |report| report.problems.clone())
    }));
    // Any host may see a site fail on the member, and the member itself is only one of them.
    findings.retain(|problem| !sites::is_on_host(problem, name));
    findings.extend(sites::on_host(name, gathered, view, cx));
    findings.extend(cluster::releases::too_old(member.into(), known, cx));
    findings.retain(|problem| !problem.is_only_for_doctor());
    let accepted = cluster::accepted(gathered, cx);
    for problem in findings.iter_mut().filter(|problem| problem.row().scope != Scope::Local) {
        problem.accept(&accepted, name);
    }

    let (faults, notes): (Vec<Problem>, Vec<Problem>) = findings.into_iter().partition(Problem::is_fault);
    let state = match Presence::of_member(member, cx.node) {
        Presence::Restarting => absence::describe(Absence::Restarting).1.to_owned(),
        Presence::Away => absence::describe(Absence::Away).1.to_owned(),
        Presence::Failed | Presence::Left => format!("has {}", member.status.name()),
        _ => format!("is {}", member.status.name()),
    };
    let problems = villein_model::problem::counted(faults.iter().map(|problem| problem.severity));
    let (verdict, headline) = match cx.stale {
        Some(stale) => (verdict::UNSURE, unsure(stale, view, cx)),
        None => (
            if faults.is_empty() { verdict::WELL } else { verdict::FAULTS },
            format!("{problems} {name} {state}."),
        ),
    };
    let described = |section: Section| {
        let all = known.iter().flat_map(|report| report.details.section(section));
        (section.title(), all.map(|one| item(one.name.as_str(), one.text.as_str())).collect())
    };
    let changes = view.history.recent(cx.clock.now).filter(|change| change.name == *name).take(HISTORY_SHOWN);
    let seen = account.traces.into_iter().filter(|trace| account.failures > 0 || trace.kind != "heard");
    let lists = [
        ("About", about(member, known, view, cx)),
        (title::SERVICES, services(member, known, cx)),
        described(Section::ServiceChecks),
        described(Section::Checks),
        described(Section::Files),
        described(Section::Duties),
        (title::NOTES, notes.iter().map(|note| item(name.clone(), note.sentence())).collect()),
        (
            title::CHANGES,
            changes
                .map(|change| {
                    timed(change.at.age(cx.clock.now), name.clone(), change.what.describe(false), cx)
                })
                .collect(),
        ),
        (
            "Evidence",
            seen.map(|trace| StatusItem { name: trace.by, text: trace.what, at: trace.at }).collect(),
        ),
    ];
    status(verdict, &headline, records(lines(name, faults, gathered, view, cx)), lists, cx)
}

fn lines(
    host: &Text,
    problems: Vec<Problem>,
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Vec<Line> {
    // Explanations need a look at the whole cluster.
    if problems.is_empty() {
        return Vec::new();
    }

    let services = Services::new(view, cx);
    let explainer = Explainer::new(&services, gathered, view, cx);
    problems.into_iter().map(|problem| Line::explained(vec![host.clone()], problem, &explainer, cx)).collect()
}

/// The services of a member, with what it has reported about their checks.
fn services(member: &Member, report: Option<&HostReport>, cx: &Cx<'_>) -> Vec<StatusItem> {
    let line = |one: Instance<'_>| {
        let label = one.label();
        let mut checks = report.iter().flat_map(|report| report.details.section(Section::Services));
        let check = checks.find(|check| check.name == label).map(|check| format!("its check {}", check.text));
        let state = one.health.word();
        let place = if one.is_on_host() { format!("port {}", one.port()) } else { one.socket_text() };
        item(label, InstanceLine { state: &format!("{place}, {state}"), check: check.as_deref() }.encode())
    };
    let mut all: Vec<_> = cx.services.on(&member.name).collect();
    all.sort_by_key(|one| one.service());
    all.into_iter().map(line).collect()
}

fn about(member: &Member, report: Option<&HostReport>, view: View<'_>, cx: &Cx<'_>) -> Vec<StatusItem> {
    let release = match (report, member.versions.kind()) {
        (Some(report), _) => Some(report.version.as_str()),
        (None, PeerKind::Serf) => Some("Serf, or Villein with -dialect=serf: not queried"),
        (None, PeerKind::Bare) => Some("a program without an agent: not queried"),
        (None, PeerKind::Outdated) => Some("an unsupported release of Villein: not queried"),
        (None, PeerKind::Agent) => None,
    };
    let out = match (OutOfService::of(&member.tags), report) {
        (Some(out), Some(report)) => {
            let sentence = out.with_drain_age(&drain_age(report.drained));
            Some(report.details.drain_reason("").after(&sentence))
        }
        _ => out_of_service(member, None, view, cx).map(|item| item.text.to_string()),
    };
    let tags = member
        .tags
        .iter()
        .filter(|(name, _)| !villein_model::tags::is_reserved(name))
        .map(|(name, value)| format!("{name}={value}"));
    let rtt_ms = Host::of(member, cx.node).rtt_ms.filter(|_| *member.name != *cx.node.name());
    let facts = [
        ("address", Some(member.socket_addr().to_string())),
        ("release", release.map(str::to_owned)),
        ("round trip", rtt_ms.map(|time| format!("{time:.2} ms"))),
        ("out of service", out),
        ("tags", Some(tags.collect::<Vec<_>>().join(", ")).filter(|tags| !tags.is_empty())),
    ];
    facts.into_iter().filter_map(|(name, text)| Some(item(name, text?))).collect()
}

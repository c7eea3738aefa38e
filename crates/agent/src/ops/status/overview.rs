//! The cluster's status on one screen: a headline, one line per problem, and further lists.

use std::collections::{BTreeMap, BTreeSet};

use super::lines::{self, Line};
use super::{jobs, sites};
use crate::cx::Cx;
use crate::features::duties::LeaseState;
use crate::limits::{HISTORY_SHOWN, HISTORY_TOGETHER};
use crate::ops::why::may_concern_service;
use crate::problems::causes::explanation::Explainer;
use crate::problems::cluster::services::{Service, Services};
use crate::problems::reports::gathered::{self, Gathered};
use crate::problems::reports::{drain_reasons, own};
use crate::problems::sites::Results;
use crate::problems::{cluster, duties, store};
use crate::records::history::{Change, ChangeKind, History};
use crate::records::notifiers::Candidates;
use crate::view::View;
use villein_core::member::{Member, MemberHead, PeerKind, Status as State};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::contact::StaleReason;
use villein_model::drain::DRAINED;
use villein_model::out_of_service::{self, OutOfService};
use villein_model::presence::Presence;
use villein_model::problem::{Age, Code, Placed, Problem, folded, kind, listed};
use villein_model::remedy::{self, Remedy};
use villein_model::service::{self, Health, ServiceName, endpoint};
use villein_model::status_items::{OutOfServiceLine, ServiceCounts, item, title};
use villein_rpc::response::{Status, StatusFault, StatusItem, verdict};

/// Changes that `Last` names.
const LAST: usize = 3;

const STORE_UNCONFIRMED: &str =
    "This agent has not heard from the store yet, so the cluster's health is unknown.";

pub(super) fn of_cluster(
    (findings, services): (Vec<Placed>, Services),
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Status {
    let history = view.history;
    let hosts = counted_hosts(cx);
    let gathered = gathered.filter(|_| cx.stale.is_none());
    let total = hosts.len() + gathered.map_or(0, |gathered| gathered.outages.failed(cx).count());
    let alive = hosts.iter().filter(|host| host.status == State::Alive).count();

    // Only the voters' list shows that the store is there, and that the hosts which expect it will find it.
    let awaits_store = cx.voters.managed().is_none()
        && findings.iter().any(|(_, problem)| problem.code == Code::StoreUnconfirmed);

    let explainer = Explainer::new(&services, gathered, view, cx);
    let members = hosts.iter().filter_map(|host| cx.node.member(host.name));
    let (faults, notes) = problem_lines(findings, members, &explainer, cx);
    let problems = lines::count_problems(&faults);
    let (verdict, headline) = match cx.stale {
        Some(stale) => (verdict::UNSURE, unsure(stale, view, cx)),
        None if awaits_store && faults.is_empty() => (verdict::UNSURE, STORE_UNCONFIRMED.to_owned()),
        None => (
            if faults.is_empty() { verdict::WELL } else { verdict::FAULTS },
            format!("{problems} {}", alive_of(alive, total)),
        ),
    };

    let changes = changes(history, view, cx);
    let site_results = Results::new(gathered, view, cx);

    let (jobs, job_lines) = jobs::all(gathered, cx);
    let lists = [
        (title::OUT_OF_SERVICE, all_out_of_service(&hosts, gathered, view, cx)),
        (title::SERVICES, services.0.iter().map(service_item).collect()),
        (title::SITES, site_results.items()),
        (title::JOBS, job_lines),
        (title::DUTIES, gathered.map_or_else(|| held_here(view, cx), |gathered| held(gathered, view))),
        ("Voters", Vec::from_iter(store::summary(gathered, view, cx))),
        ("Store", Vec::from_iter(gathered.and_then(store::last_commit))),
        ("Notifying", Vec::from_iter(notifying(cx))),
        ("Not asked", gathered.map_or_default(|gathered| not_asked(&hosts, gathered, cx))),
        ("Releases", gathered.map_or_default(|gathered| releases(gathered, cx))),
        (title::NOTES, notes),
        ("Last", last(&changes, history, cx)),
        (title::CHANGES, latest([changes, sites::changes(gathered, view, cx)].concat())),
    ];
    Status {
        alive: alive as u64,
        hosts: total as u64,
        sites: sites::all(&site_results, gathered, view, cx),
        jobs,
        ..status(verdict, &headline, faults, lists, cx)
    }
}

/// What the reports of only some hosts show about their instances. It has no verdict, and nothing about duties or the store, because
/// voters that were not asked would seem to be silent.
pub(super) fn of_instances(gathered: &Gathered, view: View<'_>, cx: &Cx<'_>) -> Status {
    let (mut findings, services) = cluster::assess(Some(gathered), view, cx);
    findings.retain(|(_, problem)| may_concern_service(problem.code));

    let gathered = cx.stale.is_none().then_some(gathered);
    let hosts = counted_hosts(cx);
    let explainer = Explainer::new(&services, gathered, view, cx);
    let members = hosts.iter().filter_map(|host| cx.node.member(host.name));
    let (faults, _) = problem_lines(findings, members, &explainer, cx);

    let lists = [(title::OUT_OF_SERVICE, all_out_of_service(&hosts, gathered, view, cx))];
    let (jobs, _) = jobs::all(gathered, cx);
    Status { jobs, ..status("", "", faults, lists, cx) }
}

/// The members that are alive, have failed, or are expected back.
fn counted_hosts<'a>(cx: &Cx<'a>) -> Vec<MemberHead<'a>> {
    let all = MemberHead::all(cx.node);
    all.filter(|member| matches!(member.status, State::Alive | State::Failed) || is_away(*member, cx))
        .collect()
}

fn is_away(member: MemberHead<'_>, cx: &Cx<'_>) -> bool {
    Presence::of_member(member, cx.node) == Presence::Away
}

/// The lines of the hosts that are out of service, and of the drained services.
fn all_out_of_service(
    hosts: &[MemberHead<'_>],
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Vec<StatusItem> {
    let mut tagged: BTreeMap<Text, Member> =
        out_of_service::members(cx.node).map(|member| (member.name.clone(), member)).collect();
    let (mut out, with_drains) = (Vec::new(), hosts_with_drained_services(gathered, cx));
    for host in hosts {
        let member = if is_away(*host, cx) { cx.node.member(host.name) } else { tagged.remove(host.name) };
        out.extend(member.and_then(|member| out_of_service(&member, gathered, view, cx)));
        if host.status == State::Alive && with_drains.contains(host.name) {
            out.extend(drained_services(host.name, gathered, view, cx));
        }
    }
    out
}

/// The latest changes and the last event, the newest first.
fn last(changes: &[StatusItem], history: &History, cx: &Cx<'_>) -> Vec<StatusItem> {
    let mut last: Vec<StatusItem> = changes.iter().take(LAST).cloned().collect();
    last.extend(
        history.event.iter().map(|(at, name)| timed(cx.clock.now.since(*at), "event", name.to_string(), cx)),
    );
    last.sort_by_key(|item| -item.at);
    last
}

/// The lines of the critical problems and warnings, and the notes.
fn problem_lines(
    problems: Vec<Placed>,
    hosts: impl Iterator<Item = Member>,
    explainer: &Explainer<'_, '_>,
    cx: &Cx<'_>,
) -> (Vec<StatusFault>, Vec<StatusItem>) {
    let (failed, others): (Vec<Placed>, Vec<Placed>) = problems
        .into_iter()
        .filter(|(_, problem)| !problem.is_only_for_doctor())
        .partition(|(_, problem)| problem.code == Code::HostFailed);
    let mut all = lines::of_failed(failed, hosts);
    all.extend(
        folded(others).into_iter().map(|(hosts, problem)| Line::explained(hosts, problem, explainer, cx)),
    );
    let (mut faults, notes): (Vec<Line>, Vec<Line>) =
        all.into_iter().partition(|line| line.problem.is_fault());

    // Causes come first, and then what users notice.
    faults.sort_by_cached_key(|Line { problem, .. }| {
        let rank = kind::OF_CLUSTER.iter().position(|kind| problem.kind() == *kind);
        (problem.severity, problem.code != Code::KeyMismatch, rank.unwrap_or(usize::MAX))
    });

    let fault_count = faults.len();
    let is_accepted: Vec<bool> = notes.iter().map(|note| note.problem.is_accepted).collect();
    faults.extend(notes);
    let mut records = lines::records(faults);

    // A note with a cause would only repeat that line. An accepted warning stays, to show that its entry has matched.
    let mut notes = Vec::new();
    for (note, is_accepted) in records.split_off(fault_count).into_iter().zip(is_accepted) {
        if note.cause == 0 || is_accepted {
            notes.push(item(note.subject, note.text));
        }
    }
    (records, notes)
}

/// The hosts that run the handlers of `problem` which this one has.
fn notifying(cx: &Cx<'_>) -> Option<StatusItem> {
    let hosts = Candidates::new(cx).notifiers(cx);
    let (first, others) = hosts.split_first()?;
    let others = if others.is_empty() { "no other host".to_owned() } else { listed(others) };
    Some(item(first.clone(), format!("(then {others})")))
}

fn alive_of(alive: usize, hosts: usize) -> String {
    match (alive, hosts) {
        (1, 1) => "The only host is alive.".to_owned(),
        (2, 2) => "Both hosts are alive.".to_owned(),
        (alive, all) if alive == all => format!("All {all} hosts are alive."),
        (1, all) => format!("1 of {all} hosts is alive."),
        (alive, all) => format!("{alive} of {all} hosts are alive."),
    }
}

/// Puts the parts together; empty lists are left out.
pub(super) fn status<'a>(
    verdict: &str,
    headline: &str,
    faults: Vec<StatusFault>,
    lists: impl IntoIterator<Item = (&'a str, Vec<StatusItem>)>,
    cx: &Cx<'_>,
) -> Status {
    Status {
        time: cx.clock.unix_seconds,
        offset: cx.clock.offset_seconds,
        ..Status::new(verdict, headline, faults, lists)
    }
}

/// Headline of an agent that cannot know its members. It must not blame the others.
pub(super) fn unsure(reason: StaleReason, view: View<'_>, cx: &Cx<'_>) -> String {
    let why = reason.text();
    match view.features.cluster.report().partitioned_since.filter(|_| reason.is_fault()) {
        Some(since) => {
            format!(
                "This agent has been partitioned from its cluster{}.",
                Age::For(cx.clock.now.since(since).as_secs()).describe()
            )
        }
        None => format!("{}{}.", why[..1].to_uppercase(), &why[1..]),
    }
}

/// Why a host is out of service, if it has not failed.
pub(super) fn out_of_service(
    host: &Member,
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Option<StatusItem> {
    if Presence::of_member(host, cx.node) == Presence::Away {
        let ago = Age::Ago(cx.node.gone_for(&host.name)?.as_secs()).describe();
        return Some(item(host.name.clone(), format!("shut down{ago} and expected back")));
    }
    if host.status != State::Alive {
        return None;
    }
    let out = OutOfService::of(&host.tags)?;
    let reported = || {
        let gathered = gathered?;
        Some(
            gathered
                .reports
                .get(&host.name)?
                .as_ref()
                .ok()?
                .drained?
                .saturating_add(cx.clock.now.since(gathered.at).as_secs()),
        )
    };
    let seconds = if *host.name == *cx.node.name() { own::drained_for(view, cx) } else { reported() };
    let why = drain_reasons::of(&host.name, "", gathered, view, cx);
    Some(item(host.name.clone(), why.after(&out.with_drain_age(&drain_age(seconds)))))
}

/// The hosts that may have a line of [`drained_services`]. Looking each host up would take a quarter of the overview's time.
fn hosts_with_drained_services<'a>(gathered: Option<&'a Gathered>, cx: &'a Cx<'_>) -> BTreeSet<&'a [u8]> {
    let reports = gathered.into_iter().flat_map(|gathered| &gathered.reports);
    let reporting =
        reports.filter(|(_, report)| report.as_ref().is_ok_and(|report| !report.drained_services.is_empty()));
    let announcing = cx.services.providers().filter(|host| host.has_drained).map(|host| &host.member.name);
    reporting.map(|(name, _)| name).chain(announcing).map(Text::as_bytes).chain([cx.node.name()]).collect()
}

fn drained_services(
    host: &[u8],
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Vec<StatusItem> {
    let reported: BTreeMap<String, u64> = if host == cx.node.name() {
        own::drained_services(view, cx).into_iter().collect()
    } else {
        let of_report = |gathered: &Gathered| {
            let (report, later) =
                (gathered.reports.get(host)?.as_ref().ok()?, cx.clock.now.since(gathered.at).as_secs());
            Some(
                report
                    .drained_services
                    .iter()
                    .map(|(name, seconds)| (name.clone(), seconds.saturating_add(later)))
                    .collect(),
            )
        };
        gathered.and_then(of_report).unwrap_or_default()
    };
    // A drained service is one line, however many instances it has, and also while it has none.
    let drained = cx.services.provider(host).into_iter().flat_map(|host| {
        host.instances_where(|entry| service::State::of_sign(entry.state) == service::State::Drained)
    });
    let mut names: BTreeSet<String> = drained
        .filter(|one| one.is_backend())
        .map(|one| {
            reported.keys().find(|name| one.service().is(name)).cloned().unwrap_or_else(|| one.label())
        })
        .collect();
    names.extend(
        reported
            .keys()
            .filter(|name| !cx.services.on(host).any(|one| one.service().is(endpoint::service_of(name))))
            .cloned(),
    );
    let line = |name: &String| {
        let state = format!("{DRAINED}{}", drain_age(reported.get(name).copied()));
        let why = drain_reasons::of(&host.into(), name, gathered, view, cx);
        item(host, OutOfServiceLine { service: Some(name), state: &state, reason: why.text() }.encode())
    };
    names.iter().map(line).collect()
}

fn service_item((ServiceName(name), service): (&ServiceName, &Service<'_>)) -> StatusItem {
    let counts =
        ServiceCounts { healthy: service.count(Health::Healthy) as u32, total: service.total() as u32 };
    item(name.as_str(), counts.encode())
}

/// The words that follow `drained`; none if the age is unknown.
pub(super) fn drain_age(seconds: Option<u64>) -> String {
    seconds.map_or(Age::Unknown, Age::Ago).describe()
}

/// The leases that hosts hold. That of a job is left out, because the job's own line says where it runs.
fn held(gathered: &Gathered, view: View<'_>) -> Vec<StatusItem> {
    let jobs = gathered.jobs.iter().flat_map(|jobs| &jobs.by_name);
    let mut of_jobs: BTreeSet<&[u8]> = jobs.map(|(name, _)| name.as_bytes()).collect();
    for duty in view.features.duties.report().offered() {
        of_jobs.remove(duty.as_bytes());
    }

    let leases = gathered.summary.duties.leases.iter();
    let held = leases.filter(|duty| !duty.holders.is_empty() && !of_jobs.contains(duty.name.as_bytes()));
    let hosts = |duty: &villein_rpc::response::Duty| {
        listed(&duty.holders.iter().map(|holder| holder.node.clone()).collect::<Vec<_>>())
    };
    let without_quorum = &gathered.summary.without_quorum;
    held.map(|duty| duty_item(&duty.name, &hosts(duty), without_quorum.contains(&duty.name))).collect()
}

/// An agent without its cluster still knows what it leads itself.
fn held_here(view: View<'_>, cx: &Cx<'_>) -> Vec<StatusItem> {
    let (leases, own) = (view.features.duties.report().leases(), listed(&[cx.node.name().into()]));
    let held = leases.iter().filter(|(_, state)| matches!(state, LeaseState::Held(_)));
    held.map(|(name, _)| duty_item(name, &own, cx.settings.dynamic.elects(name))).collect()
}

fn duty_item(name: &Text, hosts: &str, is_elected: bool) -> StatusItem {
    item(name.clone(), format!("on {hosts}{}", if is_elected { " (needs no quorum)" } else { "" }))
}

/// Live hosts whose agents cannot say what is wrong there.
fn not_asked(hosts: &[MemberHead<'_>], gathered: &Gathered, cx: &Cx<'_>) -> Vec<StatusItem> {
    let unasked = hosts.iter().filter(|host| {
        matches!(Presence::of_member(**host, cx.node), Presence::Running | Presence::Unconfirmed)
            && *host.name != *cx.node.name()
            && !gathered.reports.contains_key(host.name)
    });
    let (late, old): (Vec<&MemberHead<'_>>, Vec<&MemberHead<'_>>) =
        unasked.partition(|host| host.versions.is_agent());
    let (bare, old): (Vec<_>, Vec<_>) =
        old.into_iter().partition(|host| host.versions.kind() == PeerKind::Bare);
    let groups = [
        (old, "Serf or an older release"),
        (bare, "a program without an agent"),
        (late, "not reached in time"),
    ]
    .into_iter()
    .filter(|(hosts, _)| !hosts.is_empty());
    let names = |hosts: Vec<&MemberHead<'_>>| {
        listed(&hosts.iter().map(|host| Text::from(host.name)).collect::<Vec<_>>())
    };
    groups.map(|(hosts, why)| item(names(hosts), format!("({why})"))).collect()
}

/// The releases of the agents, if they differ.
fn releases(gathered: &Gathered, cx: &Cx<'_>) -> Vec<StatusItem> {
    let releases = gathered::releases(Some(gathered), cx);
    let differ = releases.len() > 1;
    releases
        .into_iter()
        .filter(|_| differ)
        .map(|(version, hosts)| item(version, format!("on {}", listed(&hosts))))
        .collect()
}

/// The changes of members and the moves of duties, the newest first. Members to which the same happens at about the same
/// time share a line.
fn changes(history: &History, view: View<'_>, cx: &Cx<'_>) -> Vec<StatusItem> {
    let recent: Vec<_> =
        history.recent(cx.clock.now).filter(|change| !matches!(change.what, ChangeKind::Sites(_))).collect();
    let bursts = recent.chunk_by(|later, earlier| {
        later.what == earlier.what && later.at.since(earlier.at) < HISTORY_TOGETHER
    });
    let line = |burst: &[&Change]| {
        let names: BTreeSet<Text> = burst.iter().map(|change| change.name.clone()).collect();
        let what = burst[0].what.describe(names.len() > 1);
        timed(burst[0].at.age(cx.clock.now), listed(&Vec::from_iter(names)), what, cx)
    };
    let mut all = duties::moves(view, cx);
    all.extend(bursts.take(HISTORY_SHOWN).map(line));
    latest(all)
}

/// The items that a status has room for, the newest first.
fn latest(mut all: Vec<StatusItem>) -> Vec<StatusItem> {
    all.sort_by_key(|item| std::cmp::Reverse(item.at));
    all.truncate(HISTORY_SHOWN);
    all
}

/// An item about something that happened this long ago.
pub(super) fn timed(ago: Duration, name: impl Into<Text>, text: impl Into<Text>, cx: &Cx<'_>) -> StatusItem {
    StatusItem { at: cx.clock.unix_seconds.saturating_sub_unsigned(ago.as_secs()), ..item(name, text) }
}

/// The note of `doctor` about a host that is out of service. A check that fails has a problem of its own.
pub(super) fn out_of_service_note(
    host: &Member,
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Option<Problem> {
    let reasons = out_of_service(host, gathered, view, cx)?.text.to_string();
    let is_drained = OutOfService::of(&host.tags).is_some_and(|out| out.is_drained());
    let remedy = if is_drained { remedy::drained_host() } else { Remedy::NONE };
    Some(Problem::new(Code::HostOutOfService, "out of service", remedy).because(&reasons))
}

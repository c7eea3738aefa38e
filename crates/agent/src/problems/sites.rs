//! The problems of sites, from the [site checks](crate::monitor::sites) of all hosts.
//!
//! Each host reports what it has seen, also that a request passes: only that proves a repair. Invariant: however many hosts
//! check a site, it has at most one problem for its address, and one for each failing host of its duty. Many sites of one check
//! that fail at the same place share one problem.

use std::collections::BTreeMap;

use super::reports::gathered::Gathered;
use super::site_failure;
use crate::cx::Cx;
use crate::monitor::sites::{Entry, Place, Site, Verdict, serving_member};
use crate::view::View;
use villein_config::entry::check::Method;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_model::limits::{REPORT_SITE_CHANGES, TAGGED_SITES};
use villein_model::monitor::{FLAPPING_ONSETS, FLAPPING_RUNS};
use villein_model::problem::{Age, Code, Dependency, Placed, Problem, Severity, listed};
use villein_model::remedy::{self, Remedy};
use villein_model::report_details::{SiteChangeLine, SiteGroup, SiteRequest, SiteResult};
use villein_model::site_change;
use villein_model::status_items::item;
use villein_model::text::escape;
use villein_rpc::response::StatusItem;

/// Fewest sites that share a problem, if they are most of their check's.
const SITES_TOGETHER: usize = 4;

/// Most sites of one check that get a problem each. More would crowd the other problems out of a host's report.
const SITES_APART: usize = 16;

/// What all hosts have seen.
#[derive(Debug, Default)]
pub(crate) struct Results {
    /// Whether each request passes for all hosts that send it.
    requests: BTreeMap<SiteRequest, bool>,
    /// For each site that a tag names, the name of its check.
    checks: BTreeMap<String, String>,
}

/// The problem of one site at one place.
struct Failure<'a> {
    site: &'a Site,
    problem: Problem,
}

/// What the checks of this host have found.
pub(super) fn of_host(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut all = Vec::new();
    for entry in view.sites.entries() {
        for ((place, _), failures) in failures(entry, cx) {
            if is_common(entry, &place, failures.len()) {
                all.push(shared(entry, failures));
            } else {
                all.extend(failures.into_iter().map(|failure| failure.problem));
            }
        }
        all.extend(of_unknown_duty(entry, view, cx));
        all.extend(of_unchecked(entry, cx));
    }
    all
}

/// The failures of an entry's sites, by their place and by whether they are intermittent. An outage must not hide among those.
fn failures<'a>(entry: &'a Entry, cx: &Cx<'_>) -> BTreeMap<(Place, bool), Vec<Failure<'a>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for site in entry.sites() {
        let mut add = |place, verdict: Verdict<'_>, problem| {
            let is_intermittent = matches!(verdict, Verdict::Intermittent { .. });
            all.entry((place, is_intermittent)).or_default().push(Failure { site, problem });
        };

        let hosts = site.host_verdicts(cx);
        if let Some((verdict, problem)) = site.verdict().zip(of_address(site, &hosts, cx)) {
            add(Place::Address, verdict, problem);
            continue;
        }

        // The requests of many sites take turns, so a site that fails everywhere may get its verdict on a host first.
        if entry.check.tag.is_some() && site.has_just_failed(&Place::Address) {
            continue;
        }
        for (member, verdict) in &hosts {
            if let Some(problem) = of_member(site, member, *verdict, cx) {
                add(Place::Host(member.name.clone()), *verdict, problem);
            }
        }
    }
    all
}

/// Whether so many sites fail at a place that the cause is common to them. Sites without a verdict count if they have begun to
/// fail, because timeouts give the verdicts one after another.
fn is_common(entry: &Entry, place: &Place, failures: usize) -> bool {
    let affected = entry.sites().filter(|site| site.has_just_failed(place)).count().max(failures);
    failures >= SITES_TOGETHER && (affected > SITES_APART || 2 * affected > entry.sites().len())
}

/// One problem for these failures, with the evidence and the remedy of a typical one.
fn shared(entry: &Entry, mut failures: Vec<Failure<'_>>) -> Problem {
    // A few sites may have been broken long before the others, for reasons of their own.
    failures.sort_by_key(|failure| failure.problem.age);
    let Failure { site, problem } = &failures[failures.len() / 2];

    let why = format!(
        "{} of {} sites, such as {}: {}",
        failures.len(),
        entry.sites().len(),
        site.name(),
        problem.why
    );
    problem.clone().because(&why).of(entry.name())
}

/// A site that does not answer may not have been set up yet, so only one that answers must have its duty.
fn of_unknown_duty(entry: &Entry, view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let duty = entry.check.duty.as_ref()?;
    let is_offered = view.features.duties.report().hosts(duty).next().is_some();
    let answers = entry.sites().any(|site| site.verdict() == Some(Verdict::Up));
    if is_offered || !answers || cx.stale_services().is_some() {
        return None;
    }

    let what = format!("names the duty {}, which no host offers", escape::line(duty));
    Some(Problem::new(Code::SiteDutyUnknown, &what, remedy::unknown_site_duty()).of(entry.name()))
}

/// A tag without sites is only information, because the check may be set up before the first service.
fn of_unchecked(entry: &Entry, cx: &Cx<'_>) -> Option<Problem> {
    let tag = escape::line(entry.check.tag.as_ref()?);
    if entry.lacks_names() && cx.stale_services().is_none() {
        let what = format!("checks nothing, because no instance has a host name in the tag {tag}");
        let note = Problem::new(Code::SitesUnchecked, &what, remedy::unused_site_tag());
        return Some(note.with_severity(Severity::Info).of(entry.name()));
    }

    let (count, first) = entry.left_out()?;
    let what = format!("checks only {TAGGED_SITES} of the {} sites in the tag {tag}", TAGGED_SITES + count);
    let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
    let problem = Problem::new(Code::SitesUnchecked, &what, remedy::too_many_sites());
    Some(problem.because(&format!("it leaves out {first}{others}")).of(entry.name()))
}

fn of_address(site: &Site, hosts: &[(Member, Verdict<'_>)], cx: &Cx<'_>) -> Option<Problem> {
    let (Method::Http(url, _) | Method::Tcp(url)) = &site.check.rule.method else {
        unreachable!("a site check has a URL")
    };
    let verdict = site.verdict()?;
    let (Verdict::Down { why, .. } | Verdict::Intermittent { why }) = verdict else { return None };

    // Hosts that answer by themselves point to the address, and otherwise the cause is in the load balancers.
    let answering: Vec<Text> = hosts
        .iter()
        .filter(|(_, verdict)| *verdict == Verdict::Up)
        .map(|(member, _)| member.name.clone())
        .collect();
    let others = match (hosts.is_empty(), answering.is_empty()) {
        (true, _) => String::new(),
        (false, true) => "; it also fails on each host of its duty".to_owned(),
        (false, false) => format!("; it answers on {}", listed(&answering)),
    };

    let answering_duty = site.check.duty.as_deref().filter(|_| !answering.is_empty());
    let remedy = site_failure::of_site(site, why, answering_duty);
    let problem = failure(Code::SiteDown, &format!("at {}", url.authority), verdict, remedy, cx)?;

    let severity =
        if matches!(verdict, Verdict::Down { .. }) { Severity::Critical } else { Severity::Warning };
    let why = format!("{}{others}", problem.why);
    Some(problem.because(&why).with_severity(severity).of(site.name()))
}

fn of_member(site: &Site, member: &Member, verdict: Verdict<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let place = format!("on {}", escape::line(&member.name));
    let remedy = remedy::failing_site_host(escape::line(&member.name));
    let problem = failure(Code::SiteHostFailing, &place, verdict, remedy, cx)?;
    Some(problem.of(site.name()).depending_on([Dependency::Member(member.name.clone())]))
}

fn failure(code: Code, place: &str, verdict: Verdict<'_>, remedy: Remedy, cx: &Cx<'_>) -> Option<Problem> {
    let own = escape::line(cx.node.name());
    match verdict {
        Verdict::Up => None,
        Verdict::Intermittent { why } => {
            let why = format!(
                "at least {FLAPPING_ONSETS} of the last {FLAPPING_RUNS} requests from {own} failed: {why}"
            );
            Some(Problem::new(code, &format!("failing intermittently {place}"), remedy).because(&why))
        }
        Verdict::Down { since, why } => {
            let problem = Problem::new(code, &format!("failing {place}"), remedy);
            Some(problem.because(&format!("{why} (seen from {own})")).aged(Age::lasting(since, cx.clock.now)))
        }
    }
}

/// One problem for each failing site and for each of its failing hosts, from what all observers have reported.
pub(super) fn of_cluster(reported: Vec<Placed>, view: View<'_>, cx: &Cx<'_>) -> Vec<Placed> {
    let mut of_sites = BTreeMap::<String, Problem>::new();
    let mut of_hosts = BTreeMap::<(String, Text), Problem>::new();
    for (_, problem) in reported {
        if let [Dependency::Member(host)] = &problem.dependencies[..] {
            of_hosts.entry((problem.name.clone(), host.clone())).or_insert(problem);
        } else if of_sites.get(&problem.name).is_none_or(|known| problem.severity < known.severity) {
            of_sites.insert(problem.name.clone(), problem);
        }
    }

    let mut found: Vec<Placed> =
        of_sites.into_values().map(|problem| (cx.node.name().into(), problem)).collect();
    for ((site, host), problem) in of_hosts {
        // A drain may have begun since the report.
        if serving_member(&host, cx).is_some() {
            let duty = duty_of(&site, &host, view);
            found.push((host, problem.served_by(duty.map(ToString::to_string))));
        }
    }
    found
}

/// The sites that any host sees failing on this one.
pub(crate) fn on_host(host: &Text, gathered: Option<&Gathered>, view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut reported = of_host(view, cx);
    if let Some(gathered) = gathered.filter(|_| cx.stale.is_none()) {
        let age = cx.clock.now.since(gathered.at);
        let problems = gathered.reports.values().flatten().flat_map(|report| &report.problems);
        let failing = problems.filter(|problem| problem.code == Code::SiteHostFailing);
        reported.extend(failing.map(|problem| problem.clone().later(age)));
    }

    reported.retain(|problem| is_on_host(problem, host));
    let placed = reported.into_iter().map(|problem| (host.clone(), problem)).collect();
    of_cluster(placed, view, cx).into_iter().map(|(_, problem)| problem).collect()
}

/// Whether a problem says that a site fails on this host.
pub(crate) fn is_on_host(problem: &Problem, host: &Text) -> bool {
    problem.code == Code::SiteHostFailing
        && matches!(&problem.dependencies[..], [Dependency::Member(failing)] if failing == host)
}

/// The duty for which a site is requested on this host. Reports do not name it, and a wrong guess would let the problem of
/// one duty silence the site of another. So an agent that lacks the check knows it only if the host has no other duty.
fn duty_of<'a>(site: &str, host: &Text, view: View<'a>) -> Option<&'a Text> {
    let is_own = |entry: &&Entry| entry.name() == site || entry.site(site).is_some();
    if let Some(own) = view.sites.entries().iter().find(is_own) {
        return own.check.duty.as_ref();
    }

    let duties = view.features.duties.report();
    let offered: Vec<&Text> = duties.offered().filter(|duty| duties.is_offered_by(duty, host)).collect();
    match offered[..] {
        [only] => Some(only),
        _ => None,
    }
}

/// The results of this host's checks.
pub(super) fn results(view: View<'_>, cx: &Cx<'_>) -> Vec<SiteResult> {
    let mut all = Vec::new();
    for site in view.sites.iter() {
        let mut add = |host: Option<String>, verdict: Verdict<'_>| {
            let request = SiteRequest { site: site.name().to_owned(), host };
            all.push(SiteResult { request, is_up: verdict == Verdict::Up });
        };

        if let Some(verdict) = site.verdict() {
            add(None, verdict);
        }
        for (member, verdict) in site.host_verdicts(cx) {
            add(Some(member.name.to_string()), verdict);
        }
    }

    // An agent of 0.9 reads only the first 144 results, so those at the addresses come first.
    all.sort_by_key(|result| result.request.host.is_some());
    all
}

/// The sites of this host's checks that have a tag.
pub(super) fn groups(view: View<'_>) -> Vec<SiteGroup> {
    let group = |entry: &Entry| SiteGroup {
        check: entry.name().to_owned(),
        sites: entry.sites().map(|site| site.name().to_owned()).collect(),
    };
    view.sites.entries().iter().filter(|entry| entry.check.tag.is_some()).map(group).collect()
}

/// The latest failures and recoveries that this host has seen, the newest first.
pub(crate) fn changes(view: View<'_>, cx: &Cx<'_>) -> Vec<SiteChangeLine> {
    let now = cx.clock.now;
    let latest = view.history.site_changes(now).take(REPORT_SITE_CHANGES);
    latest
        .map(|(at, all)| SiteChangeLine {
            age_seconds: at.age(now).as_secs(),
            text: site_change::describe(all),
        })
        .collect()
}

/// The results of all hosts, each with the host that has sent the request.
pub(crate) fn observations(
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Vec<(Text, SiteResult)> {
    let mut all = Vec::new();
    for (observer, report) in gathered.into_iter().flat_map(|gathered| &gathered.reports) {
        let reported = report.iter().flat_map(|report| &report.details.sites);
        all.extend(reported.map(|result| (observer.clone(), result.clone())));
    }
    all.extend(results(view, cx).into_iter().map(|result| (cx.node.name().into(), result)));
    all
}

impl Results {
    pub(crate) fn new(gathered: Option<&Gathered>, view: View<'_>, cx: &Cx<'_>) -> Results {
        let mut all = BTreeMap::new();
        for (_, SiteResult { request, is_up }) in observations(gathered, view, cx) {
            *all.entry(request).or_insert(true) &= is_up;
        }

        let own = groups(view);
        let reports = gathered.into_iter().flat_map(|gathered| gathered.reports.values().flatten());
        let mut checks = BTreeMap::new();
        for group in reports.flat_map(|report| &report.details.site_groups).chain(&own) {
            checks.extend(group.sites.iter().map(|site| (site.clone(), group.check.clone())));
        }
        Results { requests: all, checks }
    }

    /// The check whose tag names this site.
    pub(crate) fn check_of(&self, site: &str) -> Option<&str> {
        self.checks.get(site).map(String::as_str)
    }

    /// Whether a site answers, on this host unless that is empty; `None` if nobody checks that.
    pub(super) fn is_up(&self, site: &str, host: &Text) -> Option<bool> {
        let host = (!host.is_empty()).then(|| host.to_string());
        let result =
            |site: &str| self.requests.get(&SiteRequest { site: site.to_owned(), host: host.clone() });
        if let Some(is_up) = result(site) {
            return Some(*is_up);
        }

        // The name may be that of a check with a tag. Its shared problem is over once all its sites have a result, and most
        // answer. The others then have problems of their own.
        let sites = self.checks.iter().filter(|(_, check)| *check == site);
        let results: Vec<Option<bool>> = sites.map(|(site, _)| result(site).copied()).collect();
        let answering = results.iter().filter(|result| **result == Some(true)).count();
        results.iter().any(Option::is_some).then(|| !results.contains(&None) && 2 * answering > results.len())
    }

    /// A line for each site that answers, with the hosts that answer too. It shows that the checks run.
    pub(crate) fn items(&self) -> Vec<StatusItem> {
        let mut sites = BTreeMap::<&str, Vec<Text>>::new();
        for (SiteRequest { site, host }, _) in self.requests.iter().filter(|(_, is_up)| **is_up) {
            match host {
                None => _ = sites.insert(site, Vec::new()),
                // The request to a site's own address sorts before those to its hosts.
                Some(host) => {
                    if let Some(hosts) = sites.get_mut(site.as_str()) {
                        hosts.push(host.as_str().into());
                    }
                }
            }
        }

        let describe = |hosts: &[Text]| {
            if hosts.is_empty() {
                "answers".to_owned()
            } else {
                format!("answers, also on {}", listed(hosts))
            }
        };
        sites.into_iter().map(|(site, hosts)| item(site, describe(&hosts))).collect()
    }
}

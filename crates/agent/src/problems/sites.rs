//! The problems of sites, from the [site checks](crate::monitor::sites) of all hosts.
//!
//! Each host reports what it has seen, also that a request passes: only that proves a repair. Invariant: however many hosts
//! check a site, it has at most one problem for its address, and one for each failing host of its duty.

use std::collections::BTreeMap;

use super::reports::gathered::Gathered;
use super::site_failure;
use crate::cx::Cx;
use crate::monitor::sites::{Site, Verdict, serving_member};
use crate::view::View;
use villein_config::entry::check::Method;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_model::monitor::{FLAPPING_ONSETS, FLAPPING_RUNS};
use villein_model::problem::{Age, Code, Dependency, Placed, Problem, Severity, listed};
use villein_model::remedy::{self, Remedy};
use villein_model::report_details::{SiteRequest, SiteResult};
use villein_model::status_items::item;
use villein_model::text::escape;
use villein_rpc::response::StatusItem;

/// Whether each request passes for all hosts that send it.
#[derive(Debug, Default)]
pub(crate) struct Results(BTreeMap<SiteRequest, bool>);

/// What the checks of this host have found.
pub(super) fn of_host(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut all = Vec::new();
    for site in view.sites.iter() {
        let hosts = site.host_verdicts(cx);
        if let Some(problem) = of_address(site, &hosts, cx) {
            all.push(problem);
            continue;
        }
        all.extend(hosts.iter().filter_map(|(member, verdict)| of_member(site, member, *verdict, cx)));
        all.extend(of_unknown_duty(site, view, cx));
    }
    all
}

/// A site that does not answer may not have been set up yet, so only one that answers must have its duty.
fn of_unknown_duty(site: &Site, view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let duty = site.check.duty.as_ref()?;
    let is_offered = view.features.duties.report().hosts(duty).next().is_some();
    if is_offered || site.verdict() != Some(Verdict::Up) || cx.stale_services().is_some() {
        return None;
    }

    let what = format!("names the duty {}, which no host offers", escape::line(duty));
    Some(Problem::new(Code::SiteDutyUnknown, &what, remedy::unknown_site_duty()).of(site.name()))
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
    let remedy = site_failure::remedy(&site.check.rule, why, answering_duty);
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

/// The duty for which a site is requested on this host. Reports do not name it, and a wrong guess would let the problem of
/// one duty silence the site of another. So an agent that lacks the check knows it only if the host has no other duty.
fn duty_of<'a>(site: &str, host: &Text, view: View<'a>) -> Option<&'a Text> {
    if let Some(own) = view.sites.iter().find(|own| own.name() == site) {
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
    all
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
        Results(all)
    }

    /// Whether a site answers, on this host unless that is empty; `None` if nobody checks that.
    pub(super) fn is_up(&self, site: &str, host: &Text) -> Option<bool> {
        let host = (!host.is_empty()).then(|| host.to_string());
        self.0.get(&SiteRequest { site: site.to_owned(), host }).copied()
    }

    /// A line for each site that answers, with the hosts that answer too. It shows that the checks run.
    pub(crate) fn items(&self) -> Vec<StatusItem> {
        let mut sites = BTreeMap::<&str, Vec<Text>>::new();
        for (SiteRequest { site, host }, _) in self.0.iter().filter(|(_, is_up)| **is_up) {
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

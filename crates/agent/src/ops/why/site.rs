//! `villein why SITE`: the failures and recoveries that the hosts with its check have recorded, and the changes that preceded them.
//!
//! Invariant: the answer is bounded, however many hosts check the site, and whatever they send.

use std::collections::BTreeSet;

use super::service;
use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::limits::HISTORY_SHOWN;
use crate::records::history::{Change, ChangeKind};
use crate::view::View;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::limits::{PROBLEM_NAMES, PROBLEM_TEXT};
use villein_model::peer::trailer;
use villein_model::problem::{Code, listed};
use villein_model::service::is_name;
use villein_model::site_change::{self, RecalledSite, SiteChange, SiteState};
use villein_rpc::response::site_health::UNHEALTHY;
use villein_rpc::response::{Account, HostHealth, SiteStatus, StatusFault, Trace};

/// Changes of one site that an agent tells of: a hundred at its address, and as many on two load balancers.
const RECALLED_CHANGES: usize = 3 * HISTORY_SHOWN;

/// Time within which several hosts, or several requests of one host, notice the same outage.
const SAME_OUTAGE: Duration = Duration::from_secs(15);

/// Time before a failure or a recovery in which another change may have caused it, and the number of those that are shown.
const CAUSE_SECONDS: i64 = 5 * 60;
const CAUSES_SHOWN: usize = 5;

/// A change, as one host has seen it.
struct Seen {
    age: Duration,
    observer: Text,
    change: SiteChange,
}

/// The problems of a site, including those that it shares with other sites of its check.
pub fn site_problems(site: &SiteStatus, all: &[StatusFault]) -> Vec<StatusFault> {
    let is_relevant = |problem: &&StatusFault| {
        let is_shared = !site.check.is_empty() && problem.name == site.check;
        let fails_on_host =
            |host: &HostHealth| host.health == UNHEALTHY && problem.hosts.contains(&host.node);
        match Code::parse(&problem.code.to_string()) {
            Some(Code::SiteDown) if is_shared => site.health == UNHEALTHY,
            Some(Code::SiteHostFailing) if is_shared => site.hosts.iter().any(fails_on_host),
            Some(
                Code::SiteDown | Code::SiteHostFailing | Code::SiteDutyUnknown | Code::CertificateExpiry,
            ) => problem.name == site.name,
            _ => false,
        }
    };
    // A cause is a position in the whole list.
    all.iter().filter(is_relevant).map(|problem| StatusFault { cause: 0, ..problem.clone() }).collect()
}

/// The number of outages among the changes of a site.
pub fn site_failures(changes: &[Trace]) -> usize {
    changes.iter().filter(|change| change.kind == SiteState::Fails(String::new()).kind()).count()
}

/// What this agent knows of a site; `None` if it neither checks the site nor remembers it.
pub(super) fn recall(name: &[u8], view: View<'_>, cx: &Cx<'_>) -> Option<RecalledSite> {
    let is_meant = |site: &str| site.as_bytes().eq_ignore_ascii_case(name);
    let now = cx.clock.now;

    let mut changes = Vec::new();
    for (at, all) in view.history.site_changes(now) {
        let age_ms = u64::try_from(at.age(now).as_millis()).unwrap_or(u64::MAX);
        changes.extend(all.iter().filter(|one| is_meant(&one.site)).map(|one| (age_ms, one.clone())));
    }
    changes.truncate(RECALLED_CHANGES);

    let Some(site) = view.sites.iter().find(|site| is_meant(site.name())) else {
        return (!changes.is_empty()).then_some(RecalledSite { services: Vec::new(), changes });
    };
    let services = view.sites.entries().iter().flat_map(|entry| entry.services(site.name(), cx.services));
    Some(RecalledSite { services: services.take(PROBLEM_NAMES).collect(), changes })
}

/// Adds what this agent and the others know of a site with the account's name.
pub(super) fn complete(account: &mut Account, answers: &Answers, view: View<'_>, cx: &Cx<'_>) {
    let own = recall(&account.node, view, cx).map(|site| (Text::from(cx.node.name()), site));
    let others = answers
        .iter()
        .filter_map(|(host, answer)| Some((host.clone(), trailer::recalled_site(answer.as_ref().ok()?)?)));

    let mut services = BTreeSet::new();
    let mut seen = Vec::new();
    for (observer, site) in own.into_iter().chain(others) {
        account.is_site = true;
        services
            .extend(site.services.into_iter().filter(|name| is_name(name.as_bytes())).take(PROBLEM_NAMES));
        for (age_ms, change) in site.changes.into_iter().take(RECALLED_CHANGES) {
            seen.push(Seen { age: Duration::from_millis(age_ms), observer: observer.clone(), change });
        }
    }
    account.site_services = services.into_iter().take(PROBLEM_NAMES).map(Text::from).collect();

    let results = merged(seen, cx);
    let mut traces = preceding(&results, &account.site_services, view, cx);
    traces.extend(results);
    traces.sort_by_key(|trace| trace.at);
    account.site_changes = traces;
}

/// One line for each failure and recovery, whichever hosts have seen it. The oldest comes first.
fn merged(mut seen: Vec<Seen>, cx: &Cx<'_>) -> Vec<Trace> {
    seen.sort_by_key(|one| std::cmp::Reverse(one.age));
    let is_same = |earlier: &Seen, later: &Seen| {
        earlier.change.state.is_like(&later.change.state)
            && earlier.age.saturating_sub(later.age) < SAME_OUTAGE
    };

    let mut traces = Vec::new();
    for group in seen.chunk_by(is_same) {
        let observers: BTreeSet<Text> = group.iter().map(|one| one.observer.clone()).collect();
        let changes: Vec<SiteChange> = group.iter().map(|one| one.change.clone()).collect();
        let mut what = site_change::describe(&changes);
        what.truncate(what.floor_char_boundary(2 * PROBLEM_TEXT));

        // The failure of one load balancer is no outage, and programs count those.
        let is_only_on_hosts = changes.iter().all(|change| change.host.is_some());
        let kind = match &changes[0].state {
            SiteState::Fails(_) if is_only_on_hosts => "site-host-failed",
            state => state.kind(),
        };
        traces.push(Trace {
            at: cx.clock.unix_seconds.saturating_sub_unsigned(group[0].age.as_secs()),
            offset: cx.clock.offset_seconds,
            by: listed(&Vec::from_iter(observers)).into(),
            kind: kind.into(),
            what: what.into(),
        });
    }
    traces.split_off(traces.len().saturating_sub(HISTORY_SHOWN))
}

/// The changes shortly before these results: of the site's services if they are known, and otherwise of any host or service.
fn preceding(results: &[Trace], services: &[Text], view: View<'_>, cx: &Cx<'_>) -> Vec<Trace> {
    if results.is_empty() {
        return Vec::new();
    }

    let mut candidates: Vec<Trace> = if services.is_empty() {
        view.history.recent(cx.clock.now).filter_map(|change| of_cluster(change, cx)).collect()
    } else {
        services.iter().flat_map(|name| service::changes(name, view.history, cx.services, cx.clock)).collect()
    };
    candidates.sort_by_key(|trace| trace.at);
    candidates.dedup();

    let mut chosen = BTreeSet::new();
    for result in results {
        let first = candidates.partition_point(|trace| trace.at < result.at.saturating_sub(CAUSE_SECONDS));
        let end = candidates.partition_point(|trace| trace.at <= result.at);
        chosen.extend((first..end).rev().take(CAUSES_SHOWN));
    }
    chosen.into_iter().map(|at| candidates[at].clone()).collect()
}

/// `None` if the change cannot affect a site.
fn of_cluster(change: &Change, cx: &Cx<'_>) -> Option<Trace> {
    let kind = match &change.what {
        ChangeKind::Services(_) => "instances",
        what => service::kind_of_host_change(what)?,
    };
    Some(Trace {
        at: cx.clock.unix_seconds.saturating_sub_unsigned(change.at.age(cx.clock.now).as_secs()),
        offset: cx.clock.offset_seconds,
        by: change.name.clone(),
        kind: kind.into(),
        what: change.what.describe(false).into(),
    })
}

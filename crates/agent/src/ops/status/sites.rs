//! The sites in the cluster's status, each with its result at its address and on each host of its duty.
//!
//! Reports do not name the duty of a site check. So an agent that lacks the check infers the duty from the hosts that were requested.
//! Invariant: that guess decides only under which duty a result is shown, and never whether it is a problem.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::overview::timed;
use crate::cx::Cx;
use crate::monitor::sites::serving_member;
use crate::problems::reports::gathered::Gathered;
use crate::problems::sites::{self, Results, observations};
use crate::view::View;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::limits::SITE_HOSTS;
use villein_model::problem::listed;
use villein_model::report_details::{SiteChangeLine, SiteRequest, SiteResult};
use villein_rpc::response::{HostHealth, SiteStatus, StatusItem, site_health};

/// Time within which several hosts notice the same change of a site.
const SAME_CHANGE_SECONDS: u64 = 15;

/// The results of one site. Each value says whether the requests pass.
#[derive(Default)]
struct Site {
    /// The request to its address, by the host that sends it.
    observers: BTreeMap<Text, bool>,
    /// The requests to the hosts of its duty. One observer that fails is enough.
    hosts: BTreeMap<Text, bool>,
}

/// Failing sites come first, because a summary shows only the beginning of a list.
pub(super) fn all(
    seen: &Results,
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'_>,
) -> Vec<SiteStatus> {
    let mut sites = BTreeMap::<String, Site>::new();
    for (observer, SiteResult { request: SiteRequest { site, host }, is_up }) in
        observations(gathered, view, cx)
    {
        let site = sites.entry(site).or_default();
        match host {
            None => _ = site.observers.insert(observer, is_up),
            Some(host) => *site.hosts.entry(host.into()).or_insert(true) &= is_up,
        }
    }

    let mut all: Vec<SiteStatus> =
        sites.into_iter().map(|(name, site)| record(&name, site, seen, view, cx)).collect();
    all.sort_by_cached_key(|site| {
        let has_failing_host = site.hosts.iter().any(|host| host.health == site_health::UNHEALTHY);
        (site.health != site_health::UNHEALTHY, !has_failing_host)
    });
    all
}

/// The latest failures and recoveries that any host has seen. Hosts that have seen the same share a line.
pub(super) fn changes(gathered: Option<&Gathered>, view: View<'_>, cx: &Cx<'_>) -> Vec<StatusItem> {
    let own = Text::from(cx.node.name());
    let mut all: Vec<(&Text, SiteChangeLine)> =
        sites::changes(view, cx).into_iter().map(|line| (&own, line)).collect();
    if let Some(gathered) = gathered {
        let later = cx.clock.now.since(gathered.at).as_secs();
        for (host, report) in &gathered.reports {
            for line in report.iter().flat_map(|report| &report.details.site_changes) {
                let age_seconds = line.age_seconds.saturating_add(later);
                all.push((host, SiteChangeLine { age_seconds, text: line.text.clone() }));
            }
        }
    }
    all.sort_by_key(|(_, line)| Reverse(line.age_seconds));

    let groups = all.chunk_by(|(_, earlier), (_, later)| {
        earlier.text == later.text && earlier.age_seconds - later.age_seconds < SAME_CHANGE_SECONDS
    });
    let item = |group: &[(&Text, SiteChangeLine)]| {
        let hosts: BTreeSet<Text> = group.iter().map(|(host, _)| (*host).clone()).collect();
        let (_, first) = &group[0];
        timed(Duration::from_secs(first.age_seconds), listed(&Vec::from_iter(hosts)), first.text.as_str(), cx)
    };
    groups.map(item).collect()
}

fn record(name: &str, mut site: Site, seen: &Results, view: View<'_>, cx: &Cx<'_>) -> SiteStatus {
    // A drain may have begun since the report.
    site.hosts.retain(|host, _| serving_member(host, cx).is_some());

    let duties = match view.sites.get(name) {
        Some(own) => own.check.duty.iter().cloned().collect(),
        None => likely_duties(&site.hosts, view, cx),
    };

    // A load balancer without a result is listed too, so that nobody takes it for a working standby.
    let mut hosts = results(&site.hosts);
    if let [duty] = &duties[..] {
        let skipped =
            view.features.duties.report().hosts(duty).filter(|host| !site.hosts.contains_key(*host));
        let unknown = |host: &Text| HostHealth { node: host.clone(), health: site_health::UNKNOWN.into() };
        hosts.extend(skipped.take(SITE_HOSTS).map(unknown));
        hosts.sort_by_cached_key(|host| host.node.clone());
    }

    let health = if site.observers.is_empty() {
        site_health::UNKNOWN
    } else {
        health_of(site.observers.values().all(|is_up| *is_up))
    };
    SiteStatus {
        name: name.into(),
        health: health.into(),
        duties,
        hosts,
        observers: results(&site.observers),
        check: seen.check_of(name).unwrap_or_default().into(),
    }
}

/// The duties that all requested hosts offer, and as few others as possible. Of those, one with a floating address is preferred.
fn likely_duties(requested: &BTreeMap<Text, bool>, view: View<'_>, cx: &Cx<'_>) -> Vec<Text> {
    if requested.is_empty() {
        return Vec::new();
    }

    let report = view.features.duties.report();
    let mut by_fit = BTreeMap::<_, Vec<Text>>::new();
    for duty in report.offered() {
        if !requested.keys().all(|host| report.is_offered_by(duty, host)) {
            continue;
        }
        let serving = report.hosts(duty).filter(|host| serving_member(host, cx).is_some());
        let lacks_address = report.addresses(duty, cx.lists).is_empty();
        by_fit.entry((serving.take(SITE_HOSTS).count(), lacks_address)).or_default().push(duty.clone());
    }
    by_fit.into_values().next().unwrap_or_default()
}

fn results(all: &BTreeMap<Text, bool>) -> Vec<HostHealth> {
    all.iter()
        .map(|(host, is_up)| HostHealth { node: host.clone(), health: health_of(*is_up).into() })
        .collect()
}

fn health_of(is_up: bool) -> &'static str {
    if is_up { site_health::HEALTHY } else { site_health::UNHEALTHY }
}

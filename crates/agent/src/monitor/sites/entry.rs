//! One entry of `site_checks`: which sites it has, and the rounds in which it requests them.
//!
//! Invariants: a request goes only to the entry's own URL, to this host, or to a host of the entry's duty. An instance's tag
//! chooses only the name that is asked for. A site keeps its check for as long as it is named, however many others appear.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::names::Names;
use super::queue::{Open, Queue};
use super::serving_member;
use super::site::{Place, Site};
use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use crate::features::duties;
use crate::features::health::Trial;
use crate::records::history::History;
use crate::records::history_file::StoredHistory;
use villein_config::entry::site_check::SiteCheck;
use villein_core::time::Instant;
use villein_model::io::tls::Validity;
use villein_model::io::{ChildId, ChildStatus, ProbeError};
use villein_model::limits::{SITE_HOSTS, TAGGED_SITES};
use villein_model::service::Services;
use villein_model::service::changes::Change;

/// Sites that are also requested at this host. One answer shows that its load balancer runs.
const OWN_SITES: usize = 3;

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) check: SiteCheck,
    /// `None` if it has no tag.
    names: Option<Names>,
    sites: BTreeMap<String, Site>,
    /// The number of names for which it has no room, and the first of them.
    left_out: Option<(usize, String)>,
    next_round: Instant,
    queue: Queue,
}

impl Entry {
    /// An entry with a tag has no sites until it [chooses](Entry::choose_sites) them.
    pub(super) fn new(check: SiteCheck, cx: &Cx<'_>) -> Entry {
        let now = cx.clock.now;
        let names = check.tag.clone().map(|tag| Names::new(tag, cx.services, now));

        let mut sites = BTreeMap::new();
        if names.is_none() {
            sites.insert(check.rule.name.clone(), Site::new(check.clone(), now));
        }
        Entry { check, names, sites, left_out: None, next_round: now, queue: Queue::default() }
    }

    pub(crate) fn name(&self) -> &str {
        &self.check.rule.name
    }

    /// In the order of their names.
    pub(crate) fn sites(&self) -> impl ExactSizeIterator<Item = &Site> {
        self.sites.values()
    }

    pub(crate) fn site(&self, name: &str) -> Option<&Site> {
        self.sites.get(name)
    }

    /// The number of sites beyond the limit, and the first of them.
    pub(crate) fn left_out(&self) -> Option<(usize, &str)> {
        self.left_out.as_ref().map(|(count, first)| (*count, first.as_str()))
    }

    /// Whether it has a tag in which no instance names a site.
    pub(crate) fn lacks_names(&self) -> bool {
        self.names.as_ref().is_some_and(|names| names.count() == 0)
    }

    /// The services that name this site in the entry's tag.
    pub(crate) fn services(&self, site: &str, services: &Services) -> BTreeSet<String> {
        self.names.as_ref().map_or_default(|names| names.services(site, services))
    }

    /// Returns whether its tag has gained or lost a name.
    pub(super) fn on_change(&mut self, change: &Change<'_>, grace_until: Instant) -> bool {
        self.names.as_mut().is_some_and(|names| names.on_change(change, grace_until))
    }

    /// Brings its sites in line with its tag. Other entries check the names that are `taken`.
    pub(super) fn choose_sites(&mut self, taken: &BTreeSet<String>, history: &mut History, now: Instant) {
        let Some(names) = &self.names else { return };

        self.sites.retain(|name, site| {
            let is_named = names.contains(name);
            if !is_named {
                site.on_retired(history, now);
            }
            is_named && !taken.contains(name)
        });

        self.left_out = None;
        for (name, grace_until) in names.iter() {
            if taken.contains(name.as_str()) || self.sites.contains_key(name.as_str()) {
                continue;
            }
            if self.sites.len() == TAGGED_SITES {
                let elsewhere = taken.iter().filter(|name| names.contains(name)).count();
                self.left_out = Some((names.count() - TAGGED_SITES - elsewhere, name.to_string()));
                break;
            }
            self.sites.insert(name.to_string(), Site::new(self.check.of_site(name), grace_until));
        }
    }

    /// Ends the requests that have taken too long.
    pub(super) fn expire(&mut self, history: &mut StoredHistory, cx: &mut Cx<'_>) {
        self.collect(history, cx, Trial::on_tick);
    }

    pub(super) fn on_tick(&mut self, duties: duties::Report<'_>, cx: &mut Cx<'_>) {
        if self.next_round <= cx.clock.now {
            self.next_round = cx.clock.now + self.check.rule.every;
            self.begin_round(duties, cx);
        }
        self.send(cx);
    }

    pub(super) fn on_child(
        &mut self,
        id: ChildId,
        status: &ChildStatus,
        output: &[u8],
        history: &mut StoredHistory,
        cx: &mut Cx<'_>,
    ) {
        self.collect(history, cx, |trial, cx| trial.on_child(id, status, output, cx));
        self.send(cx);
    }

    pub(super) fn on_certificate(&mut self, probe: ChildId, validity: Validity) {
        for request in &mut self.queue.open {
            request.trial.on_certificate(probe, validity);
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        let timeouts = self.queue.open.iter().filter_map(|request| request.trial.deadline());
        timeouts.fold(self.next_round, Instant::min)
    }

    /// A request that still waits or runs from an earlier round is not repeated.
    fn begin_round(&mut self, duties: duties::Report<'_>, cx: &Cx<'_>) {
        let mut places = self.places(duties, cx);
        for (number, site) in self.sites.values_mut().enumerate() {
            if number == OWN_SITES {
                places.remove(&Place::Own);
            }
            site.set_places(&places);
        }

        let sites = &self.sites;
        self.queue.retain(|site, place| sites.get(site).is_some_and(|site| site.is_waiting(place)));
        for site in self.sites.values_mut() {
            site.enqueue(&mut self.queue, cx.clock.now);
        }
    }

    /// The places of this round, each with the address that replaces the host of the URL.
    fn places(&self, duties: duties::Report<'_>, cx: &Cx<'_>) -> BTreeMap<Place, Option<IpAddr>> {
        let mut places = BTreeMap::new();
        if cx.settings.dynamic.files.iter().any(|file| file.loaded.is_some()) {
            let is_loopback = self.check.rule.method.url().is_some_and(|url| {
                url.host == "localhost" || url.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            });
            places.insert(Place::Own, (!is_loopback).then(|| cx.settings.node.addr.ip()));
        }

        // A host without its cluster has probably lost its own network, and must not blame the site.
        if cx.stale.is_some() {
            return places;
        }
        places.insert(Place::Address, None);

        let hosts = self.check.duty.iter().flat_map(|duty| duties.hosts(duty));
        for member in hosts.filter_map(|host| serving_member(host, cx)).take(SITE_HOSTS) {
            let ip = member.addr.ip();
            places.insert(Place::Host(member.name), Some(ip));
        }
        places
    }

    /// Sends the waiting requests for which there is room.
    fn send(&mut self, cx: &mut Cx<'_>) {
        while let Some((site, lane)) = self.queue.pop() {
            // The site may have been retired since the round began.
            if let Some(rule) = self.sites.get_mut(&site).and_then(|site| site.take_request(&lane.place)) {
                let trial = Trial::start(ChildOwner::Sites, rule, Vec::new(), cx);
                self.queue.open.push(Open { site, lane, began: cx.clock.now, trial });
            }
        }
    }

    /// Offers an event to each open request, and counts those that it ends.
    fn collect(
        &mut self,
        history: &mut StoredHistory,
        cx: &mut Cx<'_>,
        mut result_of: impl FnMut(&mut Trial, &mut Cx<'_>) -> Option<Result<(), ProbeError>>,
    ) {
        self.queue.open.retain_mut(|request| {
            let Some(result) = result_of(&mut request.trial, cx) else { return true };
            if let Some(site) = self.sites.get_mut(&request.site) {
                site.on_result(request, result, history, cx);
            }
            false
        });
    }
}

//! Site checks: requests that this host sends to a site as its clients do, and to each host of the site's duty.
//!
//! They catch what no agent can know, such as a load balancer that listens on the wrong port. `problems/sites.rs` makes
//! the problems. Invariants: a result changes nothing but reports, and whether
//! the program of a generated file counts as running. A host that is not expected to serve has no result.

use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use crate::cx::part::{Input, Part};
use crate::features::health::Trial;
use crate::features::{Features, duties};
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_config::entry::check::CheckRule;
use villein_config::entry::site_check::SiteCheck;
use villein_core::member::Member;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::io::tls::Validity;
use villein_model::io::{ChildId, ChildStatus, ProbeError};
use villein_model::limits::SITE_HOSTS;
use villein_model::monitor::{Monitor, Policy, Retry, Status, Transition};
use villein_model::out_of_service;
use villein_model::presence::Presence;
use villein_model::text::escape;

#[derive(Debug, Default)]
pub(crate) struct Sites {
    all: Vec<Site>,
    /// When the next round or timeout is due. Every input of the agent asks for it.
    due: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) check: SiteCheck,
    next_round: Instant,
    /// The request to the URL as it is written.
    address: Target,
    /// The requests to the hosts of its duty.
    hosts: BTreeMap<Text, Target>,
    /// The request to this host, if a generated file has `loaded`. It only tells a stopped program from one that refuses that question.
    own: Target,
}

/// The results of one request.
#[derive(Debug, Default)]
struct Target {
    running: Option<Trial>,
    /// Counts the results. The rounds of the site decide when the request is sent.
    monitor: Monitor,
    last_error: Option<ProbeError>,
    certificate: Option<Validity>,
}

/// What the results of a request add up to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict<'a> {
    Up,
    /// It keeps failing and recovering, as when one of several backends is broken.
    Intermittent {
        why: &'a ProbeError,
    },
    Down {
        since: Instant,
        why: &'a ProbeError,
    },
}

impl Sites {
    fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        for site in &mut self.all {
            site.collect(cx, |trial, cx| trial.on_child(id, status, output, cx));
        }
        self.schedule();
    }

    pub(crate) fn on_certificate(&mut self, probe: ChildId, validity: Validity) {
        let targets = self.all.iter_mut().flat_map(|site| site.hosts.values_mut().chain([&mut site.address]));
        for trial in targets.filter_map(|target| target.running.as_mut()) {
            trial.on_certificate(probe, validity);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Site> {
        self.all.iter()
    }

    /// Whether the last request of a site check to this host has succeeded.
    pub(crate) fn answer_here(&self) -> bool {
        self.all.iter().any(|site| site.own.monitor.history().successes() > 0)
    }

    /// The certificate of each site, by its name. A host whose certificate expires earlier follows as `SITE:HOST`.
    pub(crate) fn certificates(&self) -> Vec<(String, Validity)> {
        let mut all = Vec::new();
        for site in &self.all {
            let served = site.address.certificate;
            all.extend(served.map(|validity| (site.name().to_owned(), validity)));

            for (host, target) in &site.hosts {
                let is_earlier =
                    |own: &Validity| served.is_none_or(|served| own.not_after < served.not_after);
                let earlier = target.certificate.filter(is_earlier);
                all.extend(earlier.map(|validity| (format!("{}:{host}", site.name()), validity)));
            }
        }
        all
    }

    /// A site whose entry is unchanged keeps its results.
    fn configure(&mut self, cx: &Cx<'_>) {
        let mut before = std::mem::take(&mut self.all);
        for check in &cx.settings.dynamic.site_checks {
            self.all.push(match before.iter().position(|site| site.check == *check) {
                Some(at) => before.remove(at),
                None => Site::new(check.clone(), cx.clock.now),
            });
        }
    }

    fn schedule(&mut self) {
        let targets = self.all.iter().flat_map(Site::targets);
        let timeouts = targets.filter_map(|target| target.running.as_ref()?.deadline());
        self.due = self.all.iter().map(|site| site.next_round).chain(timeouts).min();
    }
}

impl Part for Sites {
    type Peers<'a> = &'a Features;

    #[inline]
    fn handle(&mut self, input: Input<'_>, features: Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start | Input::Reload => self.configure(cx),
            Input::Tick if self.due.is_some_and(|due| due <= cx.clock.now) => {
                for site in &mut self.all {
                    site.on_tick(features.duties.report(), cx);
                }
            }
            Input::Child(id, status, output) => return self.on_child(id, status, output, cx),
            _ => return,
        }
        self.schedule();
    }

    #[inline]
    fn deadline(&self) -> Option<Instant> {
        self.due
    }
}

impl Site {
    fn new(check: SiteCheck, now: Instant) -> Site {
        Site {
            check,
            next_round: now,
            address: Target::default(),
            hosts: BTreeMap::new(),
            own: Target::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.check.rule.name
    }

    /// `None` until there is a result.
    pub(crate) fn verdict(&self) -> Option<Verdict<'_>> {
        self.address.verdict()
    }

    /// The hosts of its duty that are expected to serve, and have a result.
    pub(crate) fn host_verdicts(&self, cx: &Cx<'_>) -> Vec<(Member, Verdict<'_>)> {
        let verdicts = self.hosts.iter().filter_map(|(host, target)| Some((host, target.verdict()?)));
        verdicts.filter_map(|(host, verdict)| Some((serving_member(host, cx)?, verdict))).collect()
    }

    fn targets(&self) -> impl Iterator<Item = &Target> {
        self.hosts.values().chain([&self.address, &self.own])
    }

    fn on_tick(&mut self, duties: duties::Report<'_>, cx: &mut Cx<'_>) {
        self.collect(cx, Trial::on_tick);
        if cx.clock.now < self.next_round {
            return;
        }
        self.next_round = cx.clock.now + self.check.rule.every;

        if cx.settings.dynamic.files.iter().any(|file| file.loaded.is_some()) {
            let is_loopback = self.check.rule.method.url().is_some_and(|url| {
                url.host == "localhost" || url.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            });
            self.own.start(&self.check.rule, (!is_loopback).then(|| cx.settings.node.addr.ip()), cx);
        } else if self.own.running.is_none() {
            self.own = Target::default();
        }

        // A host without its cluster has probably lost its own network, and must not blame the site.
        if cx.stale.is_some() {
            self.address = Target::default();
            self.hosts.clear();
            return;
        }
        self.address.start(&self.check.rule, None, cx);

        // A host that returns begins without results, so that it has some runs in which to start its load balancer.
        let mut before = std::mem::take(&mut self.hosts);
        let hosts = self.check.duty.iter().flat_map(|duty| duties.hosts(duty));
        let members: Vec<Member> =
            hosts.filter_map(|host| serving_member(host, cx)).take(SITE_HOSTS).collect();
        for member in members {
            let mut target = before.remove(&member.name).unwrap_or_default();
            target.start(&self.check.rule, Some(member.addr.ip()), cx);
            self.hosts.insert(member.name, target);
        }
    }

    /// Offers an event to each run, and counts the runs that it ends.
    fn collect(
        &mut self,
        cx: &mut Cx<'_>,
        mut result_of: impl FnMut(&mut Trial, &mut Cx<'_>) -> Option<Result<(), ProbeError>>,
    ) {
        let rule = &self.check.rule;
        if let Some(result) = self.own.running.as_mut().and_then(|trial| result_of(trial, cx)) {
            self.own.count(result, rule, cx.clock.now);
        }

        let hosts = self.hosts.iter_mut().map(|(host, target)| (Some(host), target));
        for (host, target) in hosts.chain([(None, &mut self.address)]) {
            let Some(result) = target.running.as_mut().and_then(|trial| result_of(trial, cx)) else {
                continue;
            };
            if target.count(result, rule, cx.clock.now) != Transition::None {
                log(&rule.name, host, target.verdict(), cx);
            }
        }
    }
}

impl Target {
    /// With an `ip`, the request goes there, and keeps the header `Host` and the name for TLS of the URL.
    fn start(&mut self, rule: &CheckRule, ip: Option<IpAddr>, cx: &mut Cx<'_>) {
        if self.running.is_some() {
            return;
        }
        let mut rule = rule.clone();
        if let Some((url, ip)) = rule.method.url_mut().zip(ip) {
            url.host = ip.to_string();
        }
        self.running = Some(Trial::start(ChildOwner::Sites, rule, Vec::new(), cx));
    }

    fn count(&mut self, result: Result<(), ProbeError>, rule: &CheckRule, now: Instant) -> Transition {
        let seen = self.running.take().and_then(|trial| trial.certificate());
        if seen.is_some() || self.monitor.is_failing() {
            self.certificate = seen;
        }

        let policy =
            Policy { interval: rule.every, failures: rule.failures, successes: 1, retry: Retry::Regular };
        let transition = self.monitor.on_run(now, result.is_ok(), &policy);
        if let Err(why) = result {
            self.last_error = Some(why);
        }
        transition
    }

    fn verdict(&self) -> Option<Verdict<'_>> {
        let history = self.monitor.history();
        match self.monitor.status() {
            Status::Unknown => None,
            Status::Failing => {
                Some(Verdict::Down { since: history.failing_since()?, why: self.last_error.as_ref()? })
            }
            Status::Passing if history.is_flapping() => {
                Some(Verdict::Intermittent { why: self.last_error.as_ref()? })
            }
            Status::Passing => Some(Verdict::Up),
        }
    }
}

/// The member, unless it is down, rebooting, drained, or out of service for a reason that has a problem of its own.
pub(crate) fn serving_member(host: &Text, cx: &Cx<'_>) -> Option<Member> {
    let member = cx.node.member(host)?;
    let is_up = matches!(Presence::of_member(&member, cx.node), Presence::Running | Presence::Restarting);
    (is_up && out_of_service::is_in_service(&member.tags)).then_some(member)
}

fn log(site: &str, host: Option<&Text>, verdict: Option<Verdict<'_>>, cx: &mut Cx<'_>) {
    let place = host.map_or_default(|host| format!(" on {}", escape::line(host)));
    match verdict {
        Some(Verdict::Down { why, .. }) => {
            cx.log(Level::Warn, "agent", &format!("site '{site}' is failing{place}: {why}"));
        }
        _ => cx.log(Level::Info, "agent", &format!("site '{site}' answers{place} again")),
    }
}

//! One site, and what the results of its requests add up to. Its entry decides when they are sent.
//!
//! Invariant: a target has one request at a time, waiting or open.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::queue::{Lane, Open, Queue};
use super::serving_member;
use crate::cx::Cx;
use crate::records::history::History;
use crate::records::history_file::StoredHistory;
use villein_config::entry::check::CheckRule;
use villein_config::entry::site_check::SiteCheck;
use villein_core::member::Member;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::ProbeError;
use villein_model::io::tls::Validity;
use villein_model::monitor::{Monitor, Policy, Retry, Status, Transition};
use villein_model::site_change::{SiteChange, SiteState};
use villein_model::text::escape;

/// Time from which a request counts as slow.
const SLOW_REQUEST: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Site {
    /// Its rule has the name of the site.
    pub(crate) check: SiteCheck,
    /// Whether it has answered at its address since it got this check.
    pub(crate) has_answered: bool,
    /// Until then, the failures of a target that has never answered do not count.
    grace_until: Instant,
    targets: BTreeMap<Place, Target>,
}

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// This host, if a generated file has `loaded`. That only tells a stopped program from one that refuses that question.
    Own,
    /// The URL as it is written.
    Address,
    /// A host of the site's duty.
    Host(Text),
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

/// The requests to one place.
#[derive(Debug, Default)]
struct Target {
    /// Replaces the host of the URL. The header `Host` and the name for TLS stay.
    ip: Option<IpAddr>,
    progress: Progress,
    is_slow: bool,
    /// Counts the results. The rounds of the entry decide when the request is sent.
    monitor: Monitor,
    last_error: Option<ProbeError>,
    certificate: Option<Validity>,
    /// Its state in the history; `None` until the first verdict.
    recorded: Option<SiteState>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Idle,
    Waiting,
    Open,
}

impl Site {
    pub(super) fn new(check: SiteCheck, grace_until: Instant) -> Site {
        Site { check, has_answered: false, grace_until, targets: BTreeMap::new() }
    }

    pub(crate) fn name(&self) -> &str {
        &self.check.rule.name
    }

    /// The verdict at its address; `None` until there is one.
    pub(crate) fn verdict(&self) -> Option<Verdict<'_>> {
        self.targets.get(&Place::Address)?.verdict()
    }

    /// The hosts of its duty that are expected to serve, and have a result.
    pub(crate) fn host_verdicts(&self, cx: &Cx<'_>) -> Vec<(Member, Verdict<'_>)> {
        let verdicts = self.hosts().filter_map(|(host, target)| Some((host, target.verdict()?)));
        verdicts.filter_map(|(host, verdict)| Some((serving_member(host, cx)?, verdict))).collect()
    }

    /// Whether the last request to this place has failed, even if that is no verdict yet.
    pub(crate) fn has_just_failed(&self, place: &Place) -> bool {
        self.targets.get(place).is_some_and(|target| target.monitor.history().failures() > 0)
    }

    pub(super) fn answers_here(&self) -> bool {
        self.targets.get(&Place::Own).is_some_and(|own| own.monitor.history().successes() > 0)
    }

    pub(super) fn certificates(&self) -> Vec<(String, Validity)> {
        let served = self.targets.get(&Place::Address).and_then(|address| address.certificate);
        let mut all = Vec::from_iter(served.map(|validity| (self.name().to_owned(), validity)));

        for (host, target) in self.hosts() {
            let is_earlier = |own: &Validity| served.is_none_or(|served| own.not_after < served.not_after);
            let earlier = target.certificate.filter(is_earlier);
            all.extend(earlier.map(|validity| (format!("{}:{host}", self.name()), validity)));
        }
        all
    }

    /// A host that returns begins without results, so that it has some runs in which to start its load balancer.
    pub(super) fn set_places(&mut self, places: &BTreeMap<Place, Option<IpAddr>>) {
        self.targets.retain(|place, _| places.contains_key(place));
        for (place, ip) in places {
            self.targets.entry(place.clone()).or_default().ip = *ip;
        }
    }

    /// Queues a request to each place that has none.
    pub(super) fn enqueue(&mut self, queue: &mut Queue, now: Instant) {
        for (place, target) in &mut self.targets {
            if target.progress == Progress::Idle {
                target.progress = Progress::Waiting;
                let failures =
                    if target.monitor.is_failing() { 0 } else { target.monitor.history().failures() };
                let lane = Lane { place: place.clone(), is_slow: target.is_slow };
                queue.push(&self.check.rule.name, lane, failures, now);
            }
        }
    }

    pub(super) fn is_waiting(&self, place: &Place) -> bool {
        self.targets.get(place).is_some_and(|target| target.progress == Progress::Waiting)
    }

    /// The rule for the request that waits for this place, which the caller must send.
    pub(super) fn take_request(&mut self, place: &Place) -> Option<CheckRule> {
        let target = self.targets.get_mut(place).filter(|target| target.progress == Progress::Waiting)?;
        target.progress = Progress::Open;

        let mut rule = self.check.rule.clone();
        if let Some((url, ip)) = rule.method.url_mut().zip(target.ip) {
            url.host = ip.to_string();
        }
        Some(rule)
    }

    /// Counts the result of a request, unless its place has been dropped meanwhile.
    pub(super) fn on_result(
        &mut self,
        request: &Open,
        result: Result<(), ProbeError>,
        history: &mut StoredHistory,
        cx: &mut Cx<'_>,
    ) {
        let now = cx.clock.now;
        let place = &request.lane.place;
        let target = self.targets.get_mut(place).filter(|target| target.progress == Progress::Open);
        let Some(target) = target else { return };
        target.progress = Progress::Idle;
        target.is_slow = now.since(request.began) >= SLOW_REQUEST;

        if result.is_err() && now < self.grace_until && target.monitor.history().is_empty() {
            return;
        }
        self.has_answered |= result.is_ok() && *place == Place::Address;
        let rule = &self.check.rule;
        let transition = target.count(result, request.trial.certificate(), rule, now);

        let host = match place {
            Place::Own => return,
            Place::Address => None,
            Place::Host(host) => Some(host),
        };
        if transition != Transition::None {
            log(&rule.name, host, target.verdict(), cx);
        }
        // The previous run of the agent may have recorded the beginning of this outage.
        if !history.is_loading() {
            target.record(&rule.name, host, &mut history.changes, now);
        }
    }

    /// No instance names the site any more. A failure must not look as if it still lasted.
    pub(super) fn on_retired(&self, history: &mut History, now: Instant) {
        let recorded = self.targets.get(&Place::Address).and_then(|address| address.recorded.as_ref());
        if recorded.is_some_and(SiteState::is_failure) {
            let change = SiteChange { site: self.name().to_owned(), host: None, state: SiteState::Unchecked };
            history.on_site(change, now);
        }
    }

    fn hosts(&self) -> impl Iterator<Item = (&Text, &Target)> {
        self.targets.iter().filter_map(|(place, target)| match place {
            Place::Host(host) => Some((host, target)),
            Place::Own | Place::Address => None,
        })
    }
}

impl Target {
    fn count(
        &mut self,
        result: Result<(), ProbeError>,
        certificate: Option<Validity>,
        rule: &CheckRule,
        now: Instant,
    ) -> Transition {
        if certificate.is_some() || self.monitor.is_failing() {
            self.certificate = certificate;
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

    /// Adds its verdict to the history, if that is news. A site that answers from the start has no entry.
    fn record(&mut self, site: &str, host: Option<&Text>, history: &mut History, now: Instant) {
        let state = match self.verdict() {
            None => return,
            Some(Verdict::Up) => SiteState::Answers,
            Some(Verdict::Intermittent { why }) => SiteState::Intermittent(why.to_string()),
            Some(Verdict::Down { why, .. }) => SiteState::Fails(why.to_string()),
        };

        let before = self.recorded.as_ref().or_else(|| history.site_state(site, host));
        if !state.is_like(before.unwrap_or(&SiteState::Answers)) {
            history.on_site(
                SiteChange { site: site.to_owned(), host: host.cloned(), state: state.clone() },
                now,
            );
        }
        self.recorded = Some(state);
    }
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

//! Runs the checks that tell whether this host serves: several times before a change, and for some seconds after it.
//!
//! It chooses the checks and schedules their runs, and `judgement` decides what the results mean.
//! Invariants: a check counts against a change only if its entry is unchanged. A check that is left out is named, with the reason.

use super::judgement::{Baseline, Decision, Outcome, Window};
use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use crate::features::duties::{LeaseState, check_environment};
use crate::features::health::Trial;
use crate::limits::PREVIEW_CHECKS;
use crate::view::View;
use std::collections::BTreeSet;
use std::net::IpAddr;
use villein_config::Dynamic;
use villein_config::entry::check::{CheckRule, Method};
use villein_config::entry::duty::DutyRule;
use villein_config::entry::http_check;
use villein_config::entry::site_check::SiteCheck;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus};

/// The pause between two runs of a check after a reload.
pub(super) const VERIFY_PAUSE: Duration = Duration::from_millis(500);

/// Most sites of one tag that a report names one by one.
const SITES_NAMED: usize = 3;

const REDEFINED: &str = "this reload adds or changes its entry";

#[derive(Debug)]
pub(super) struct Probes {
    all: Vec<Probe>,
    is_cancelled: bool,
}

#[derive(Debug)]
struct Probe {
    /// For people, such as `the check of the duty www`.
    name: String,
    rule: CheckRule,
    /// Its commands get the variables of this duty.
    duty: Option<Text>,
    /// For a site that a tag names, what the probes of all those sites are called together.
    group: Option<String>,
    has_just_failed: bool,
    baseline: Baseline,
    /// `None` before the change, and for a check that is not watched after it.
    window: Option<Window>,
    progress: Progress,
}

#[derive(Debug)]
enum Progress {
    Due(Instant),
    Running { trial: Box<Trial>, since: Instant },
    Passed,
    Failed(String),
    Skipped(String),
}

impl Probes {
    /// Begins the runs before the change.
    pub(super) fn before(proposed: &Dynamic, view: View<'_>, cx: &Cx<'_>) -> Probes {
        let current = &cx.settings.dynamic;
        let mut probes = Probes { all: Vec::new(), is_cancelled: false };
        let start = |is_unchanged| {
            if is_unchanged { Progress::Due(cx.clock.now) } else { Progress::Skipped(REDEFINED.to_owned()) }
        };

        // A duty that changes may move, so its addresses say nothing about this host.
        let mut led = Vec::new();
        for duty in &proposed.duties {
            let (name, is_unchanged) = (&duty.name, current.duties.contains(duty));
            let leads = matches!(view.features.duties.report().leases().get(name), Some(LeaseState::Held(_)));
            if let Some(check) = &duty.check {
                probes.add(format!("the check of the duty {name}"), check, Some(name), start(is_unchanged));
            }
            if let Some(check) = duty.leader_check.as_ref().filter(|_| leads) {
                probes.add(
                    format!("the leader_check of the duty {name}"),
                    check,
                    Some(name),
                    start(is_unchanged),
                );
            }
            if leads && is_unchanged {
                led.push(duty);
            }
        }

        for check in &proposed.site_checks {
            let name = format!("the site check {}", check.rule.name);
            let Some(entry) = view.sites.entries().iter().find(|entry| entry.check == *check) else {
                probes.add(name, &check.rule, None, start(false));
                continue;
            };
            for site in entry.sites() {
                probes.add_site(&site.check, check.tag.is_some().then_some(entry.name()), &led, cx);
            }
        }
        probes
    }

    /// `group` is the name of the check whose tag names the site. This host leads the duties in `led`.
    fn add_site(&mut self, site: &SiteCheck, group: Option<&str>, led: &[&DutyRule], cx: &Cx<'_>) {
        let mut local = site.rule.clone();
        let Some(url) = local.method.url_mut() else { return };
        let real_host = std::mem::replace(&mut url.host, cx.settings.node.addr.ip().to_string());

        // The site's real address leads to the leader, which a change on a standby does not affect.
        let is_led = local != site.rule && led.iter().any(|duty| may_serve(duty, site, &real_host));
        let mut requests = vec![(" at this host's address", local)];
        requests.extend(is_led.then(|| ("", site.rule.clone())));

        for (place, rule) in requests {
            let name = format!("the site check {}{place}", site.rule.name);
            let group = group.map(|check| format!("the site check {check}{place}"));
            self.all.push(Probe { group, ..Probe::new(name, rule, Progress::Due(cx.clock.now)) });
        }
    }

    fn add(&mut self, name: String, rule: &CheckRule, duty: Option<&Text>, progress: Progress) {
        if rule.method.runs() {
            self.all.push(Probe { duty: duty.cloned(), ..Probe::new(name, rule.clone(), progress) });
        }
    }

    /// Forgets the sites that no instance names any more. A change that retires a site is meant to end it.
    pub(super) fn forget_retired(&mut self, view: View<'_>) {
        self.all.retain(|probe| probe.group.is_none() || view.sites.get(&probe.rule.name).is_some());
    }

    /// Begins to watch those that have passed before the change. After a rollback, it watches the same ones again.
    pub(super) fn watch(&mut self, now: Instant) {
        for probe in &mut self.all {
            if probe.window.is_some() || matches!(probe.progress, Progress::Passed) {
                probe.window = Some(probe.baseline.window(&probe.rule, now));
                probe.progress = Progress::Due(now);
            }
        }
    }

    /// Starts the runs that are due. Returns whether the result is known, and no run is left.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>) -> bool {
        for probe in &mut self.all {
            if let Progress::Running { trial, .. } = &mut probe.progress
                && let Some(result) = trial.on_tick(cx)
            {
                probe.on_run(
                    result.map_or_else(|error| Outcome::Failed(error.message), |()| Outcome::Passed),
                    cx.clock.now,
                );
            }
        }

        while let Some(at) = self.next(cx.clock.now) {
            let probe = &mut self.all[at];
            let env = probe.duty.as_ref().map_or_default(|duty| check_environment(duty, cx));
            let trial = Box::new(Trial::start(ChildOwner::Reload, probe.rule.clone(), env, cx));
            probe.progress = Progress::Running { trial, since: cx.clock.now };
        }
        self.has_ended()
    }

    pub(super) fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        for probe in &mut self.all {
            let Progress::Running { trial, .. } = &mut probe.progress else { continue };
            let outcome = match trial.on_child(id, status, output, cx) {
                None => continue,
                Some(Ok(())) => Outcome::Passed,
                Some(Err(_)) if is_throttled(&probe.rule, output) => Outcome::Throttled,
                Some(Err(error)) => Outcome::Failed(error.message),
            };
            probe.on_run(outcome, cx.clock.now);
        }
    }

    /// Ends its runs, and starts no further one.
    pub(super) fn cancel(&mut self, now: Instant) {
        self.is_cancelled = true;
        for probe in &mut self.all {
            if let Progress::Running { trial, .. } = &mut probe.progress {
                trial.cancel(now);
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.has_ended() {
            return Some(Instant::ORIGIN);
        }
        self.running().filter_map(Trial::deadline).chain(self.startable().map(|(due, _)| due)).min()
    }

    pub(super) fn passed(&self) -> impl Iterator<Item = String> {
        let passed = self.all.iter().filter(|probe| matches!(probe.progress, Progress::Passed));
        let passed: Vec<(&Probe, &str)> = passed.map(|probe| (probe, "")).collect();
        summarised(&passed).into_iter().map(|(name, _)| name)
    }

    /// The name of each that has failed, with the reason.
    pub(super) fn failed(&self) -> impl Iterator<Item = (&str, &str)> {
        self.all.iter().filter_map(|probe| match &probe.progress {
            Progress::Failed(why) => Some((&*probe.name, &**why)),
            _ => None,
        })
    }

    /// The name of each that says nothing about the change, with the reason.
    pub(super) fn skipped(&self) -> Vec<(String, &str)> {
        let skipped = self.all.iter().filter_map(|probe| match &probe.progress {
            Progress::Skipped(why) => Some((probe, &**why)),
            _ => None,
        });
        summarised(&skipped.collect::<Vec<_>>())
    }

    fn has_ended(&self) -> bool {
        self.running().next().is_none() && self.startable().next().is_none()
    }

    fn running(&self) -> impl Iterator<Item = &Trial> {
        self.all.iter().filter_map(|probe| match &probe.progress {
            Progress::Running { trial, .. } => Some(&**trial),
            _ => None,
        })
    }

    /// The place of the run that begins now. A check that has just failed goes first: behind a hundred sites that time out, its
    /// verdict would take minutes.
    fn next(&self, now: Instant) -> Option<usize> {
        let due = self.startable().filter(|(due, _)| *due <= now);
        due.min_by_key(|(due, at)| (!self.all[*at].has_just_failed, *due)).map(|(_, at)| at)
    }

    /// The time and the place of each further run, if there is room for one. One failed check decides, and clients may be failing too.
    fn startable(&self) -> impl Iterator<Item = (Instant, usize)> {
        let has_room =
            !self.is_cancelled && self.failed().next().is_none() && self.running().count() < PREVIEW_CHECKS;
        let candidates = if has_room { &self.all[..] } else { &[] };
        candidates.iter().enumerate().filter_map(|(at, probe)| match probe.progress {
            Progress::Due(due) => Some((due, at)),
            _ => None,
        })
    }
}

impl Probe {
    fn new(name: String, rule: CheckRule, progress: Progress) -> Probe {
        let baseline = Baseline::default();
        Probe {
            name,
            rule,
            duty: None,
            group: None,
            has_just_failed: false,
            baseline,
            window: None,
            progress,
        }
    }

    fn on_run(&mut self, outcome: Outcome, now: Instant) {
        let Progress::Running { since, .. } = self.progress else { unreachable!("only a run has a result") };

        self.has_just_failed = self.window.is_some() && matches!(outcome, Outcome::Failed(_));

        // The change waits for the runs before it, so those have no pause.
        let (decision, next) = match &mut self.window {
            None => (self.baseline.on_run(outcome, since, now), now),
            Some(window) => (window.on_run(outcome, since, now), now + VERIFY_PAUSE),
        };
        self.progress = match decision {
            Decision::RunAgain => Progress::Due(next),
            Decision::Passed => Progress::Passed,
            Decision::Failed(why) => Progress::Failed(why),
            Decision::Unknown(why) => Progress::Skipped(why),
        };
    }
}

/// The names of these probes, each with a reason. Many sites of one tag share a line, which has the reason of the first.
fn summarised<'a>(probes: &[(&Probe, &'a str)]) -> Vec<(String, &'a str)> {
    let mut lines = Vec::new();
    let mut counted = BTreeSet::new();
    for (probe, why) in probes {
        let count = probes.iter().filter(|(other, _)| other.group == probe.group).count();
        match &probe.group {
            Some(group) if count > SITES_NAMED => {
                if counted.insert(group) {
                    lines.push((format!("{group} ({count} sites, such as {})", probe.rule.name), *why));
                }
            }
            _ => lines.push((probe.name.clone(), *why)),
        }
    }
    lines
}

/// Whether requests to the `host` of a site's URL may reach the leader of this duty. A name may stand for any floating address.
fn may_serve(duty: &DutyRule, site: &SiteCheck, host: &str) -> bool {
    let mut addresses = duty.group.addresses.iter().map(|address| address.prefix.ip);
    match (&site.duty, host.parse::<IpAddr>()) {
        (Some(name), _) => *name == duty.name,
        (None, Ok(ip)) => addresses.any(|address| address == ip),
        (None, Err(_)) => addresses.next().is_some(),
    }
}

fn is_throttled(rule: &CheckRule, response: &[u8]) -> bool {
    matches!(rule.method, Method::Http(..)) && http_check::is_too_many_requests(response)
}

//! Runs each new or changed health check once, and judges the results.
//!
//! Invariant: a failure is harm only if what the check tests has changed, and its subject is healthy now.

use super::findings::{Findings, HarmKind, Kind};
use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use crate::features::duties::check_environment;
use crate::features::health::{Trial, Verdicts};
use crate::limits::PREVIEW_CHECKS;
use crate::problems::site_failure;
use crate::view::View;
use villein_config::Dynamic;
use villein_config::entry::check::{CheckRule, Method, ProbeOptions};
use villein_config::entry::duty::DutyRule;
use villein_config::entry::service::{ServiceRule, Source};
use villein_config::entry::site_check::SiteCheck;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, ProbeError};
use villein_model::service::State;
use villein_model::service::sites::Sites;
use villein_rpc::reload::CheckRun;

/// Time after which a preview starts its next check although an earlier one still runs. Several may ask one server.
const PREVIEW_CHECK_GAP: Duration = Duration::from_secs(1);

/// The sum of those times. With many checks, each is shorter.
const PREVIEW_CHECK_GAPS: Duration = Duration::from_secs(30);

/// Sites of a new check with a tag that a preview tries. They share the address, which is what the entry can get wrong.
const PREVIEW_SITES: usize = 3;

#[derive(Debug)]
pub(super) struct Trials {
    candidates: Vec<Candidate>,
    /// When the next run begins beside the running ones; `None` if it must wait for one to end, or if none is left.
    next_start: Option<Instant>,
    last_start: Instant,
}

#[derive(Debug)]
struct Candidate {
    subject: Subject,
    rule: CheckRule,
    /// Whether a failure would take something out of service that works now.
    is_critical: bool,
    progress: Progress,
}

#[derive(Debug)]
enum Subject {
    Instance {
        id: String,
        label: String,
    },
    Host,
    Duty(Text),
    /// The URL of a site check. A site may not have been set up yet, so a failure is no harm.
    Site,
    /// The old or the new port of an instance whose checks do not notice that it has changed.
    Port {
        label: String,
        port: u16,
        is_new: bool,
    },
}

#[derive(Debug)]
enum Progress {
    Waiting,
    Running(Box<Trial>),
    Ended(Result<(), ProbeError>),
}

impl Trials {
    pub(super) fn new(proposed: &Dynamic, view: View<'_>, cx: &Cx<'_>) -> Trials {
        let current = &cx.settings.dynamic;
        let mut trials = Trials { candidates: Vec::new(), next_start: None, last_start: cx.clock.now };
        for rule in &proposed.services {
            trials.add_service(rule, proposed, current, view);
        }

        let is_in_service = view.features.health.report().is_in_service();
        for rule in &proposed.checks {
            trials.add(Subject::Host, rule, &current.checks, is_in_service);
        }

        for rule in &proposed.duties {
            trials.add_duty(rule, current, view);
        }

        for check in &proposed.site_checks {
            if !current.site_checks.iter().any(|old| old.rule == check.rule && old.tag == check.tag) {
                trials.add_site_check(check, cx);
            }
        }
        trials
    }

    fn add_site_check(&mut self, check: &SiteCheck, cx: &Cx<'_>) {
        let Some(tag) = &check.tag else { return self.add(Subject::Site, &check.rule, &[], false) };
        let sites = Sites::of(cx.services.providers().map(|host| &**host), tag);
        for name in sites.named.keys().take(PREVIEW_SITES) {
            self.add(Subject::Site, &check.of_site(name).rule, &[], false);
        }
    }

    fn add_service(&mut self, rule: &ServiceRule, proposed: &Dynamic, current: &Dynamic, view: View<'_>) {
        let endpoint = &rule.endpoint;
        let before = current.services.iter().find(|old| old.endpoint.id == endpoint.id);
        let is_critical = !rule.may_fail && replaces_healthy(rule, proposed, view);
        let count = self.candidates.len();
        for check in &rule.checks {
            let subject = Subject::Instance { id: endpoint.id.clone(), label: endpoint.label() };
            self.add(subject, check, before.map_or(&[], |old| &old.checks), is_critical);
        }

        if let Some(old) = before
            && is_critical
            && self.candidates.len() == count
            && old.endpoint.service.port != endpoint.service.port
        {
            self.add_port(old, false);
            self.add_port(rule, true);
        }
    }

    fn add_port(&mut self, service: &ServiceRule, is_new: bool) {
        let port = service.endpoint.service.port;
        let Ok(method) = Method::of_service(b"tcp://", port) else { return };
        let rule = CheckRule { method, options: ProbeOptions::default(), ..service.checks[0].clone() };
        self.add(Subject::Port { label: service.endpoint.label(), port, is_new }, &rule, &[], false);
    }

    /// Only `check` is tried. `leader_check` tests the running work, which a standby does not have.
    fn add_duty(&mut self, rule: &DutyRule, current: &Dynamic, view: View<'_>) {
        let Some(check) = &rule.check else { return };
        let before = current.duties.iter().find(|old| old.name == rule.name);
        let is_eligible =
            before.is_some() && !view.features.duties.report().blocked().contains_key(&rule.name);
        // A check with `may_fail` may select a role, so only a host that passes the old one has to pass the new one.
        let must_pass = !rule.may_fail || view.features.duties.report().passes_check(&rule.name);
        let old_check = before.map_or(&[][..], |old| old.check.as_slice());
        self.add(Subject::Duty(rule.name.clone()), check, old_check, is_eligible && must_pass);
    }

    fn add(&mut self, subject: Subject, rule: &CheckRule, before: &[CheckRule], is_healthy: bool) {
        if rule.method.runs() && !before.contains(rule) {
            let is_critical = is_healthy && !before.iter().any(|old| tests_the_same(old, rule));
            self.candidates.push(Candidate {
                subject,
                rule: rule.clone(),
                is_critical,
                progress: Progress::Waiting,
            });
        }
    }

    /// Ends the runs that take too long, and starts a further one. Returns whether all have ended.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>) -> bool {
        let mut running = 0;
        for candidate in &mut self.candidates {
            if let Progress::Running(trial) = &mut candidate.progress {
                match trial.on_tick(cx) {
                    Some(result) => candidate.progress = Progress::Ended(result),
                    None => running += 1,
                }
            }
        }

        let gap = PREVIEW_CHECK_GAP.min(PREVIEW_CHECK_GAPS / self.candidates.len().max(1) as u32);
        let is_due = running == 0 || running < PREVIEW_CHECKS && self.last_start + gap <= cx.clock.now;
        let mut waiting = self.candidates.iter_mut().filter(|one| matches!(one.progress, Progress::Waiting));
        if is_due && let Some(candidate) = waiting.next() {
            let env = match &candidate.subject {
                Subject::Duty(name) => check_environment(name, cx),
                Subject::Instance { .. } | Subject::Host | Subject::Site | Subject::Port { .. } => Vec::new(),
            };
            candidate.progress = Progress::Running(Box::new(Trial::start(
                ChildOwner::Reload,
                candidate.rule.clone(),
                env,
                cx,
            )));
            running += 1;
            self.last_start = cx.clock.now;
        }

        self.next_start =
            (running < PREVIEW_CHECKS && waiting.next().is_some()).then(|| self.last_start + gap);
        running == 0
    }

    /// The first check that runs, as a phrase for people.
    pub(super) fn awaits(&self) -> Option<String> {
        let candidate = self.candidates.iter().find(|one| matches!(one.progress, Progress::Running(_)))?;
        Some(match &candidate.subject {
            Subject::Instance { label, .. } | Subject::Port { label, .. } => {
                format!("the check of the service {label}")
            }
            Subject::Host => format!("the check {}", candidate.rule.name),
            Subject::Duty(name) => format!("the check of the duty {name}"),
            Subject::Site => format!("the site check {}", candidate.rule.name),
        })
    }

    /// Ends its runs, and starts no further one.
    pub(super) fn cancel(&mut self, now: Instant) {
        for candidate in &mut self.candidates {
            if let Progress::Running(trial) = &mut candidate.progress {
                trial.cancel(now);
            }
        }
        self.candidates.retain(|one| !matches!(one.progress, Progress::Waiting));
        self.next_start = None;
    }

    pub(super) fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        for candidate in &mut self.candidates {
            if let Progress::Running(trial) = &mut candidate.progress
                && let Some(result) = trial.on_child(id, status, output, cx)
            {
                candidate.progress = Progress::Ended(result);
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadlines = self.candidates.iter().filter_map(|one| match &one.progress {
            Progress::Running(trial) => trial.deadline(),
            Progress::Waiting | Progress::Ended(_) => None,
        });
        deadlines.chain(self.next_start).min()
    }

    pub(super) fn verdicts(&self) -> Verdicts {
        let mut verdicts = Verdicts::default();
        for (candidate, result) in self.results() {
            match &candidate.subject {
                Subject::Instance { id, .. } => {
                    *verdicts.instances.entry(id.clone()).or_insert(true) &= result.is_ok();
                }
                Subject::Host => _ = verdicts.host_checks.insert(candidate.rule.name.clone(), result.is_ok()),
                Subject::Duty(_) | Subject::Site | Subject::Port { .. } => {}
            }
        }
        verdicts
    }

    pub(super) fn evaluate(&self, findings: &mut Findings) {
        for (candidate, result) in self.results() {
            let (kind, name, harm, consequence) = match &candidate.subject {
                Subject::Instance { label, .. } => (
                    Kind::Service,
                    label.clone(),
                    HarmKind::InstanceFails,
                    format!("{label} is healthy, and would fail its check"),
                ),
                Subject::Host => {
                    let name = &candidate.rule.name;
                    (
                        Kind::Check,
                        name.clone(),
                        HarmKind::HostFails,
                        format!("the check {name} would take this host out of service"),
                    )
                }
                Subject::Duty(name) => (
                    Kind::Duty,
                    name.to_string(),
                    HarmKind::DutyCheckFails,
                    format!("this host can run {name}, and would fail its check"),
                ),
                Subject::Site => {
                    evaluate_site(&candidate.rule, result, findings);
                    continue;
                }
                Subject::Port { label, port, is_new } => {
                    if *is_new && result.is_err() {
                        self.evaluate_closed_port(label, *port, findings);
                    }
                    continue;
                }
            };

            findings.report.checks.push(check_run(kind, &name, result));
            if let Err(why) = result
                && candidate.is_critical
            {
                findings.harm(harm, &name, format!("{consequence}: {why}"));
            }
        }
    }

    /// A new port that accepts no connection is harm only if the old one does. The service may use UDP.
    fn evaluate_closed_port(&self, instance: &str, new_port: u16, findings: &mut Findings) {
        for (candidate, result) in self.results() {
            if let Subject::Port { label, port, is_new: false } = &candidate.subject
                && label == instance
                && result.is_ok()
            {
                let text = format!(
                    "{label} accepts connections on port {port}, but clients would be sent to {new_port}, which is closed"
                );
                findings.harm(HarmKind::InstanceFails, label, text);
            }
        }
    }

    fn results(&self) -> impl Iterator<Item = (&Candidate, &Result<(), ProbeError>)> {
        self.candidates.iter().filter_map(|one| match &one.progress {
            Progress::Ended(result) => Some((one, result)),
            Progress::Waiting | Progress::Running(_) => None,
        })
    }
}

fn check_run(kind: Kind, name: &str, result: &Result<(), ProbeError>) -> CheckRun {
    CheckRun {
        kind: kind.word().into(),
        name: name.into(),
        has_passed: result.is_ok(),
        why: result.as_ref().err().map_or_default(|error| error.message.as_str().into()),
    }
}

fn evaluate_site(rule: &CheckRule, result: &Result<(), ProbeError>, findings: &mut Findings) {
    findings.report.checks.push(check_run(Kind::Site, &rule.name, result));
    if let Err(why) = result {
        let remedy = site_failure::remedy(rule, why, None);
        findings.warn(format!("the site check {} fails now: {why}. If that lasts: {remedy}", rule.name));
    }
}

/// Whether an entry takes the place of a healthy instance: the one with its ID, or one of its service whose ID disappears.
fn replaces_healthy(rule: &ServiceRule, proposed: &Dynamic, view: View<'_>) -> bool {
    let instances = view.features.health.report().instances().into_iter().flatten();
    let mut healthy = instances.filter(|(one, _)| one.service.state == State::Well);
    healthy.any(|(one, source)| {
        let is_removed =
            *source == Source::File && !proposed.services.iter().any(|new| new.endpoint.id == one.id);
        one.id == rule.endpoint.id || is_removed && one.service.name == rule.endpoint.service.name
    })
}

/// Whether two checks differ only in their names and their schedules, so that one fails whenever the other does.
fn tests_the_same(old: &CheckRule, new: &CheckRule) -> bool {
    old.method == new.method
        && old.options == new.options
        && old.address == new.address
        && old.timeout <= new.timeout
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use villein_config::File;
    use villein_config::raw::RawCheck;
    use villein_config::testing::configured;

    #[test]
    fn check_starts_when_the_previous_one_has_ended_or_is_slow() {
        let check = |number| RawCheck {
            name: Some(format!("site{number}").into()),
            command: Some("true".into()),
            ..RawCheck::default()
        };
        let settings = configured(File { checks: (0..3).map(check).collect(), ..File::default() });
        let mut trials = Trials { candidates: Vec::new(), next_start: None, last_start: Instant::ORIGIN };
        for rule in &settings.dynamic.checks {
            trials.add(Subject::Host, rule, &[], true);
        }
        let mut test = TestCx::new(settings);
        let started = |trials: &mut Trials, test: &mut TestCx| {
            assert!(!trials.advance(&mut test.cx()));
            test.spawned().len()
        };

        assert_eq!([started(&mut trials, &mut test), started(&mut trials, &mut test)], [1, 1]);
        trials.on_child(test.spawned()[0].0, &ChildStatus::Exited(0), b"", &mut test.cx());
        assert_eq!(started(&mut trials, &mut test), 2);

        assert_eq!(trials.deadline(), Some(test.clock.now + PREVIEW_CHECK_GAP));
        test.advance(PREVIEW_CHECK_GAP);
        assert_eq!(started(&mut trials, &mut test), 3);
    }
}

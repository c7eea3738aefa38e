//! Runs each new or changed health check once, and judges the results.
//!
//! Invariant: a failure is harm only if what the check tests has changed, and its subject is healthy now.

use super::findings::{Findings, HarmKind, Kind};
use crate::config::Dynamic;
use crate::config::entry::check::{CheckRule, Method, ProbeOptions};
use crate::config::entry::duty::DutyRule;
use crate::config::entry::service::{ServiceRule, Source};
use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use crate::features::duties::check_environment;
use crate::features::health::{Trial, Verdicts};
use crate::io::{ChildId, ChildStatus};
use crate::limits::PREVIEW_CHECKS;
use crate::model::service::State;
use crate::ops::View;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_rpc::internal::reload::CheckRun;

#[derive(Debug)]
pub(super) struct Trials(Vec<Candidate>);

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
    Ended(Result<(), String>),
}

impl Trials {
    pub(super) fn new(proposed: &Dynamic, view: View<'_>, cx: &Cx<'_>) -> Trials {
        let current = &cx.settings.dynamic;
        let mut trials = Trials(Vec::new());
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
        trials
    }

    fn add_service(&mut self, rule: &ServiceRule, proposed: &Dynamic, current: &Dynamic, view: View<'_>) {
        let endpoint = &rule.endpoint;
        let before = current.services.iter().find(|old| old.endpoint.id == endpoint.id);
        let is_critical = !rule.may_fail && replaces_healthy(rule, proposed, view);
        let count = self.0.len();
        for check in &rule.checks {
            let subject = Subject::Instance { id: endpoint.id.clone(), label: endpoint.label() };
            self.add(subject, check, before.map_or(&[], |old| &old.checks), is_critical);
        }

        if let Some(old) = before
            && is_critical
            && self.0.len() == count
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
        let old_check = before.map_or(&[][..], |old| old.check.as_slice());
        self.add(Subject::Duty(rule.name.clone()), check, old_check, is_eligible && !rule.may_fail);
    }

    fn add(&mut self, subject: Subject, rule: &CheckRule, before: &[CheckRule], is_healthy: bool) {
        if rule.method.runs() && !before.contains(rule) {
            let is_critical = is_healthy && !before.iter().any(|old| tests_the_same(old, rule));
            self.0.push(Candidate { subject, rule: rule.clone(), is_critical, progress: Progress::Waiting });
        }
    }

    /// Ends the runs that take too long, and starts further ones. Returns whether all have ended.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>) -> bool {
        let mut running = 0;
        for candidate in &mut self.0 {
            if let Progress::Running(trial) = &mut candidate.progress {
                match trial.on_tick(cx) {
                    Some(result) => candidate.progress = Progress::Ended(result),
                    None => running += 1,
                }
            }
        }

        let waiting = self.0.iter_mut().filter(|one| matches!(one.progress, Progress::Waiting));
        for candidate in waiting.take(PREVIEW_CHECKS - running) {
            let env = match &candidate.subject {
                Subject::Duty(name) => check_environment(name, cx),
                Subject::Instance { .. } | Subject::Host | Subject::Port { .. } => Vec::new(),
            };
            candidate.progress = Progress::Running(Box::new(Trial::start(
                ChildOwner::Reload,
                candidate.rule.clone(),
                env,
                cx,
            )));
            running += 1;
        }
        running == 0
    }

    /// Starts no further run.
    pub(super) fn cancel(&mut self) {
        self.0.retain(|one| !matches!(one.progress, Progress::Waiting));
    }

    pub(super) fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        for candidate in &mut self.0 {
            if let Progress::Running(trial) = &mut candidate.progress
                && let Some(result) = trial.on_child(id, status, output, cx)
            {
                candidate.progress = Progress::Ended(result);
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadlines = self.0.iter().filter_map(|one| match &one.progress {
            Progress::Running(trial) => trial.deadline(),
            Progress::Waiting | Progress::Ended(_) => None,
        });
        deadlines.min()
    }

    pub(super) fn verdicts(&self) -> Verdicts {
        let mut verdicts = Verdicts::default();
        for (candidate, result) in self.results() {
            match &candidate.subject {
                Subject::Instance { id, .. } => {
                    *verdicts.instances.entry(id.clone()).or_insert(true) &= result.is_ok();
                }
                Subject::Host => _ = verdicts.host_checks.insert(candidate.rule.name.clone(), result.is_ok()),
                Subject::Duty(_) | Subject::Port { .. } => {}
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
                Subject::Port { label, port, is_new } => {
                    if *is_new && result.is_err() {
                        self.evaluate_closed_port(label, *port, findings);
                    }
                    continue;
                }
            };

            findings.report.checks.push(CheckRun {
                kind: kind.word().into(),
                name: name.as_str().into(),
                has_passed: result.is_ok(),
                why: result.clone().err().unwrap_or_default().into(),
            });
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

    fn results(&self) -> impl Iterator<Item = (&Candidate, &Result<(), String>)> {
        self.0.iter().filter_map(|one| match &one.progress {
            Progress::Ended(result) => Some((one, result)),
            Progress::Waiting | Progress::Running(_) => None,
        })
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

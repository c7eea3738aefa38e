//! One instance of this host, and what its checks add up to.
//!
//! Invariant: it is healthy only while all of them pass.

use super::announcement::Entry;
use super::check::{Check, CheckOutcome};
use super::saved::{SavedResult, SavedService};
use crate::cx::Cx;
use crate::cx::child::Command;
use std::net::IpAddr;
use std::sync::Arc;
use villein_config::entry::service::{ServiceRule, Source};
use villein_core::time::Instant;
use villein_model::service::State;
use villein_model::service::check_state::Status;
use villein_model::service::endpoint::{Endpoint, WARNING_TAG, label};

/// Bytes of the failure that other hosts learn about an instance.
const INSTANCE_FAILURE: usize = 80;

#[derive(Debug)]
pub(super) struct LocalService {
    pub(super) rule: Arc<ServiceRule>,
    /// One for each check of the rule, so at least one.
    pub(super) checks: Vec<Check>,
    /// Whether the end of a drain waits for it: it was not failing when the drain began.
    pub(super) is_expected: bool,
    /// The label of the one instance that it and its twins are.
    pub(super) instance_label: String,
    /// `None` until it has been announced with this rule.
    pub(super) announced: Option<Box<Announced>>,
}

/// How an instance was last announced.
#[derive(Debug)]
pub(super) struct Announced {
    condition: Condition,
    /// For a twin, the entry of all twins while this one speaks for them.
    pub(super) entry: Entry,
    /// The further entry of a twin.
    pub(super) twin_entry: Option<Entry>,
}

/// What checks and drains add to the endpoint of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Condition {
    state: State,
    has_warning: bool,
    failure: Option<String>,
}

impl LocalService {
    /// Only the verdict is stored. Each check has it until its own first result.
    pub(super) fn new(
        rule: Arc<ServiceRule>,
        stored: &[SavedService],
        boot: Option<&str>,
        now: Instant,
    ) -> LocalService {
        let result = stored
            .iter()
            .find(|saved| saved.name == rule.checks[0].name)
            .and_then(|saved| saved.result.as_ref());
        let result =
            result.filter(|result| result.port == rule.endpoint.service.port && Some(&*result.boot) == boot);
        let was_failing = result.map(|result| result.is_failing);
        let mut checks: Vec<_> =
            rule.checks.iter().map(|rule| Check::restored(rule.clone(), was_failing, now)).collect();
        for check in &mut checks {
            check.has_siblings = rule.checks.len() > 1;
        }
        let is_expected = !checks.iter().any(Check::is_failing);
        LocalService { is_expected, instance_label: instance_label(&rule), rule, checks, announced: None }
    }

    /// The same instance with another rule. At another place, or in another run of its container, it is new.
    pub(super) fn changed(
        mut self,
        rule: Arc<ServiceRule>,
        abandoned: &mut Vec<Command>,
        now: Instant,
    ) -> LocalService {
        let place = |rule: &ServiceRule| {
            let Endpoint { address, host_name, service, .. } = &rule.endpoint;
            (*address, host_name.clone(), service.port, run_of(rule))
        };
        let has_moved = place(&self.rule) != place(&rule);
        // A reload that adds a check must not take the service out on all hosts at once.
        let inherited = self.verdict().filter(|_| rule.source == Source::File);
        let mut before = std::mem::take(&mut self.checks);
        for new in &rule.checks {
            let old = before.iter().position(|check| check.rule.identity.key() == new.identity.key());
            let mut check =
                old.map_or_else(|| Check::restored(new.clone(), inherited, now), |at| before.remove(at));
            check.has_siblings = rule.checks.len() > 1;
            check.reload(new.clone(), abandoned, now);
            if has_moved {
                check.restart(abandoned, now);
            }
            self.checks.push(check);
        }
        for mut removed in before {
            removed.abandon(abandoned);
        }
        self.is_expected |= has_moved && rule.source != Source::File;
        LocalService { instance_label: instance_label(&rule), rule, announced: None, ..self }
    }

    /// Gives it another ID, and keeps the results of its checks.
    pub(super) fn rename(&mut self, id: &str) {
        id.clone_into(&mut Arc::make_mut(&mut self.rule).endpoint.id);
        for check in &mut self.checks {
            check.rename(self.rule.endpoint.label());
        }
        self.announced = None;
    }

    pub(super) fn follow_reports(&mut self, abandoned: &mut Vec<Command>, cx: &mut Cx<'_>) {
        let container =
            if let Source::Container { state, .. } = &self.rule.source { Some(state) } else { None };
        let is_unverified = matches!(self.rule.source, Source::Container { is_verified: false, .. });
        for check in &mut self.checks {
            check.follow_reports(container, abandoned, cx);
            check.set_unverified(is_unverified, cx.clock.now);
        }
    }

    pub(super) fn reset(&mut self, now: Instant) {
        self.checks.iter_mut().for_each(|check| check.reset(now));
    }

    pub(super) fn label(&self) -> &str {
        &self.checks[0].rule.name
    }

    /// The check that decides its health, or else the one that is closest to failing.
    pub(super) fn worst(&self) -> &Check {
        let rank = |check: &Check| {
            let has_failed = check.last.as_ref().map(|last| last.outcome != CheckOutcome::Passing);
            (check.is_failing(), check.status(), check.is_flapping(), has_failed)
        };
        // Most instances have one check, and `max_by_key` would rank even that.
        self.checks
            .iter()
            .rev()
            .max_by(|one, other| rank(one).cmp(&rank(other)))
            .expect("an instance has a check")
    }

    pub(super) fn health(&self) -> State {
        match self.worst() {
            check if check.is_failing() => State::Ill,
            check if check.is_pending => State::Unknown,
            _ => State::Well,
        }
    }

    /// Whether it fails; `None` while that is not known.
    fn verdict(&self) -> Option<bool> {
        Some(self.worst()).filter(|check| !check.is_pending).map(Check::is_failing)
    }

    pub(super) fn saved(&self, boot: &str) -> SavedService {
        let port = self.rule.endpoint.service.port;
        let result = self.verdict().map(|is_failing| SavedResult { is_failing, port, boot: boot.to_owned() });
        SavedService { name: self.label().to_owned(), drain: None, result }
    }

    /// What other hosts are to see of it.
    pub(super) fn announce(&self, state: State) -> Endpoint {
        self.endpoint_in(self.condition(state))
    }

    /// Makes its entries again, if it has changed since it was last announced.
    pub(super) fn update_entries(&mut self, state: State) {
        let condition = self.condition(state);
        if self.announced.as_ref().is_some_and(|announced| announced.condition == condition) {
            return;
        }

        let endpoint = self.endpoint_in(condition.clone());
        let (entry, twin_entry) = match &self.rule.twin {
            Some(twin) => (twin.shared_entry(endpoint.clone()), Some(twin.own_entry(endpoint))),
            None => (endpoint, None),
        };
        let announced =
            Announced { condition, entry: Entry::new(entry), twin_entry: twin_entry.map(Entry::new) };
        self.announced = Some(Box::new(announced));
    }

    fn condition(&self, state: State) -> Condition {
        let worst = self.worst();
        let status = worst.status();

        let needs_reason = state == State::Drained || worst.has_siblings && worst.is_failing();
        let failure = (status == Status::Critical && needs_reason).then(|| {
            let which = if worst.has_siblings { &worst.rule.identity.caption() } else { "the check" };
            let what = if worst.is_failing() { "fails" } else { "has not passed yet" };
            format!("{} {what}", &which[..which.floor_char_boundary(INSTANCE_FAILURE)])
        });
        Condition { state, has_warning: status == Status::Warning, failure }
    }

    fn endpoint_in(&self, condition: Condition) -> Endpoint {
        let mut endpoint = self.rule.endpoint.clone();
        endpoint.service.state = condition.state;
        endpoint.failure = condition.failure;
        if condition.has_warning {
            endpoint.service.tags.insert(WARNING_TAG.into(), "true".into());
        }
        endpoint
    }
}

fn instance_label(rule: &ServiceRule) -> String {
    label(&rule.endpoint.service.name, rule.instance_id())
}

/// What identifies an instance of a container, whatever its name.
pub(super) fn run_of(rule: &ServiceRule) -> Option<(String, Option<IpAddr>, u16)> {
    let Source::Container { run, .. } = &rule.source else { return None };
    Some((format!("{run} {}", rule.endpoint.service.name), rule.endpoint.address, rule.endpoint.service.port))
}

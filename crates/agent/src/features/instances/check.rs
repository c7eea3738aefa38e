//! One check from the Consul API and its timers: its TTL, and the time for which it may stay critical.

use super::countdown::Countdown;
use crate::cx::Cx;
use villein_config::entry::check::{CheckRule, Method};
use villein_config::entry::registration;
use villein_core::gotext::duration;
use villein_core::time::Duration;
use villein_model::service::consul_check::{ConsulCheck, Heartbeat};
use villein_model::service::endpoint::Endpoint;

#[derive(Clone, Debug)]
pub(super) struct TimedCheck {
    pub(super) spec: ConsulCheck,
    pub(super) rule: CheckRule,
    /// What came with the heartbeat that decides its status. It is not stored.
    pub(super) output: Option<String>,
    /// When it fails, unless a heartbeat comes first.
    pub(super) due: Option<Countdown>,
    /// When its instance is removed, unless it recovers first.
    removal: Option<Countdown>,
    /// What the health feature has last said.
    pub(super) is_critical: bool,
}

/// Whether the target of a check is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Request,
    /// It was accepted earlier. The host may have lost an address since, which the check itself will report.
    Accepted,
}

impl Origin {
    pub(super) fn confine(
        self,
        rule: &mut CheckRule,
        instance: Option<&Endpoint>,
        cx: &Cx<'_>,
    ) -> Result<(), String> {
        let result = registration::confine(rule, instance, cx.settings);
        if self == Origin::Request { result } else { Ok(()) }
    }
}

impl TimedCheck {
    /// A check of this instance, or else of the host. Its TTL begins now. `Err` has the reason and the remedy.
    pub(super) fn new(
        spec: ConsulCheck,
        instance: Option<&Endpoint>,
        origin: Origin,
        cx: &Cx<'_>,
    ) -> Result<TimedCheck, String> {
        let mut rule = registration::consul_check(&spec, instance)
            .map_err(|error| format!("'{}' {}", error.key, error.reason))?;
        origin.confine(&mut rule, instance, cx)?;
        let mut check = TimedCheck { spec, rule, output: None, due: None, removal: None, is_critical: false };
        check.report(check.spec.status.clone(), cx.uptime());
        Ok(check)
    }

    /// Takes its place in a list. It keeps the status of the check that it replaces, because clients register again at any time.
    pub(super) fn put(mut self, all: &mut Vec<TimedCheck>, uptime: Duration) {
        let Some(old) = all.iter_mut().find(|old| old.spec.id == self.spec.id) else { return all.push(self) };
        if old.spec.ttl().and(self.spec.ttl()).is_some() && old.spec.status.is_some() {
            self.report(old.spec.status.clone(), uptime);
            self.output = old.output.take();
        }
        *old = TimedCheck { is_critical: old.is_critical, ..self };
    }

    /// Takes a result. Returns whether the status has changed.
    pub(super) fn on_heartbeat(&mut self, heartbeat: Heartbeat, output: String, uptime: Duration) -> bool {
        // A reason that differs each time would cost a write each time.
        let heartbeat = match (&self.spec.status, heartbeat, self.output.replace(output)) {
            (Some(first @ Heartbeat::Critical(_)), Heartbeat::Critical(_), Some(_)) => first.clone(),
            (_, new, _) => new,
        };
        let has_changed = self.spec.status.as_ref() != Some(&heartbeat);
        self.report(Some(heartbeat), uptime);
        has_changed
    }

    fn report(&mut self, heartbeat: Option<Heartbeat>, uptime: Duration) {
        let Some(ttl) = self.spec.ttl() else { return };
        self.due =
            (!matches!(heartbeat, Some(Heartbeat::Critical(_)))).then_some(Countdown::new(ttl, uptime));
        (self.rule.method, self.spec.status) = (Method::Reported(heartbeat.clone()), heartbeat);
    }

    pub(super) fn countdowns(&mut self) -> impl Iterator<Item = &mut Countdown> {
        [&mut self.due, &mut self.removal].into_iter().flatten()
    }

    /// What the next agent gets. After a leave, every check must pass again.
    pub(super) fn saved(&self, has_left: bool) -> ConsulCheck {
        let mut spec = self.spec.clone();
        spec.status.take_if(|last| has_left && !matches!(last, Heartbeat::Critical(_)));
        spec
    }

    /// Returns whether its TTL has just run out.
    fn on_tick(&mut self, uptime: Duration) -> bool {
        let limit = self.spec.remove_after.filter(|_| self.is_critical);
        self.removal = limit.map(|time| self.removal.unwrap_or(Countdown::new(time, uptime)));
        let Some(ttl) = self.spec.ttl().filter(|_| self.due.is_some_and(|due| due.end <= uptime)) else {
            return false;
        };
        self.output = None;
        self.report(
            Some(Heartbeat::Critical(format!("no heartbeat within its TTL of {}", duration(ttl)))),
            uptime,
        );
        true
    }

    pub(super) fn is_critical_too_long(&self, uptime: Duration) -> bool {
        self.removal.is_some_and(|at| at.end <= uptime)
    }
}

/// Runs the timers of these checks. Returns whether any TTL has just run out.
pub(super) fn tick_all(checks: &mut [TimedCheck], uptime: Duration) -> bool {
    checks.iter_mut().fold(false, |any, check| check.on_tick(uptime) | any)
}

//! One registration and its timers: its own TTL, that of its check, and the time for which it may stay unhealthy.

use crate::config::entry::registration;
use crate::config::entry::service::{ReportedState, ServiceRule, Source};
use crate::cx::Cx;
use crate::model::service::State;
use crate::model::service::endpoint::WARNING_TAG;
use crate::model::service::terms::{Heartbeat, Terms};
use villein_core::gotext::duration;
use villein_core::time::Instant;
use villein_rpc::internal::Register;

#[derive(Debug)]
pub(super) struct Registration {
    pub(super) request: Register,
    pub(super) terms: Terms,
    pub(super) rule: ServiceRule,
    expires: Option<Instant>,
    /// When its TTL check fails, unless a heartbeat comes first.
    heartbeat_due: Option<Instant>,
    /// When it is removed, unless it recovers first.
    removal: Option<Instant>,
}

/// What time has done to a registration.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lapse {
    /// Its TTL check has begun to fail.
    Silent,
    /// It is to be removed, for this reason.
    Over(&'static str),
}

impl Registration {
    /// All timers begin now. `Err` names the key and the remedy.
    pub(super) fn parse(request: Register, terms: Terms, cx: &Cx<'_>) -> Result<Registration, String> {
        let (rule, ttl) = registration::parse(&request, Source::Registration, cx.settings.node.addr.ip())
            .map_err(|error| format!("'{}' {}", error.key, error.reason))?;
        let expires = ttl.map(|ttl| cx.clock.now + ttl);
        let mut new = Registration { request, terms, rule, expires, heartbeat_due: None, removal: None };
        new.report(new.terms.ttl_check.as_ref().and_then(|check| check.last.clone()), cx.clock.now);
        Ok(new)
    }

    /// Keeps the health of the registration that it replaces, because clients register again at any time.
    pub(super) fn inherit(&mut self, old: &Registration, now: Instant) {
        if let Some(check) =
            old.terms.ttl_check.as_ref().filter(|check| self.has_check(&check.id) && check.last.is_some())
        {
            self.report(check.last.clone(), now);
        }
    }

    pub(super) fn has_check(&self, id: &str) -> bool {
        self.terms.ttl_check.as_ref().is_some_and(|check| check.id == id)
    }

    /// Takes a result of its TTL check. Returns whether the status has changed.
    pub(super) fn on_heartbeat(&mut self, heartbeat: Heartbeat, now: Instant) -> bool {
        let last = self.terms.ttl_check.as_ref().and_then(|check| check.last.clone());
        // A reason that differs each time would cost a write each time.
        let heartbeat = match (&last, heartbeat) {
            (Some(first @ Heartbeat::Critical(_)), Heartbeat::Critical(_)) => first.clone(),
            (_, new) => new,
        };
        let has_changed = last.as_ref() != Some(&heartbeat);
        self.report(Some(heartbeat), now);
        has_changed
    }

    fn report(&mut self, heartbeat: Option<Heartbeat>, now: Instant) {
        let Some(check) = &mut self.terms.ttl_check else { return };
        let tags = &mut self.rule.endpoint.service.tags;
        tags.remove(WARNING_TAG.as_bytes());
        tags.extend((heartbeat == Some(Heartbeat::Warning)).then(|| (WARNING_TAG.into(), "true".into())));
        self.rule.source = Source::Heartbeats(match &heartbeat {
            None => ReportedState::Starting,
            Some(Heartbeat::Passing | Heartbeat::Warning) => ReportedState::Running,
            Some(Heartbeat::Critical(why)) => ReportedState::Unhealthy(why.clone()),
        });
        self.heartbeat_due = (!matches!(heartbeat, Some(Heartbeat::Critical(_)))).then_some(now + check.ttl);
        check.last = heartbeat;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        [self.expires, self.heartbeat_due, self.removal].into_iter().flatten().min()
    }

    pub(super) fn on_tick(&mut self, cx: &Cx<'_>) -> Option<Lapse> {
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= cx.clock.now);
        self.removal = self
            .terms
            .remove_after
            .filter(|_| self.is_unhealthy(cx))
            .map(|time| self.removal.unwrap_or(cx.clock.now + time));
        if is_due(self.expires) {
            return Some(Lapse::Over("was not registered again within its TTL"));
        }
        if is_due(self.removal) {
            return Some(Lapse::Over(
                "is removed: it has been unhealthy for longer than its registration allows",
            ));
        }
        let ttl = self.terms.ttl_check.as_ref().filter(|_| is_due(self.heartbeat_due))?.ttl;
        self.report(
            Some(Heartbeat::Critical(format!("no heartbeat within its TTL of {}", duration(ttl)))),
            cx.clock.now,
        );
        Some(Lapse::Silent)
    }

    fn is_unhealthy(&self, cx: &Cx<'_>) -> bool {
        let mut own = cx.lists.get(cx.node.name()).into_iter().flat_map(|list| list.instances());
        own.any(|one| {
            one.id == *self.rule.endpoint.id
                && matches!(State::of_sign(one.state), State::Ill | State::Unknown)
        })
    }
}

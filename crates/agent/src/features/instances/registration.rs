//! One registration and its timers: its own TTL, that of its check, and the time for which it may stay unhealthy.

use super::countdown::Countdown;
use super::saved::Deadlines;
use crate::config::entry::registration;
use crate::config::entry::service::{ReportedState, ServiceRule, Source};
use crate::cx::Cx;
use crate::model::service::State;
use crate::model::service::endpoint::WARNING_TAG;
use crate::model::service::terms::{Heartbeat, Terms};
use villein_core::gotext::duration;
use villein_core::time::Duration;
use villein_rpc::internal::Register;

#[derive(Debug)]
pub(super) struct Registration {
    pub(super) request: Register,
    pub(super) terms: Terms,
    pub(super) rule: ServiceRule,
    expires: Option<Countdown>,
    /// When its TTL check fails, unless a heartbeat comes first.
    heartbeat_due: Option<Countdown>,
    /// When it is removed, unless it recovers first.
    removal: Option<Countdown>,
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
        let expires = ttl.map(|ttl| Countdown::new(ttl, cx.uptime()));
        let mut new = Registration { request, terms, rule, expires, heartbeat_due: None, removal: None };
        new.report(new.terms.ttl_check.as_ref().and_then(|check| check.last.clone()), cx.uptime());
        Ok(new)
    }

    /// Keeps the health of the registration that it replaces, because clients register again at any time.
    pub(super) fn inherit(&mut self, old: &Registration, uptime: Duration) {
        if let Some(check) =
            old.terms.ttl_check.as_ref().filter(|check| self.has_check(&check.id) && check.last.is_some())
        {
            self.report(check.last.clone(), uptime);
        }
    }

    pub(super) fn has_check(&self, id: &str) -> bool {
        self.terms.ttl_check.as_ref().is_some_and(|check| check.id == id)
    }

    /// Takes a result of its TTL check. Returns whether the status has changed.
    pub(super) fn on_heartbeat(&mut self, heartbeat: Heartbeat, uptime: Duration) -> bool {
        let last = self.terms.ttl_check.as_ref().and_then(|check| check.last.clone());
        // A reason that differs each time would cost a write each time.
        let heartbeat = match (&last, heartbeat) {
            (Some(first @ Heartbeat::Critical(_)), Heartbeat::Critical(_)) => first.clone(),
            (_, new) => new,
        };
        let has_changed = last.as_ref() != Some(&heartbeat);
        self.report(Some(heartbeat), uptime);
        has_changed
    }

    fn report(&mut self, heartbeat: Option<Heartbeat>, uptime: Duration) {
        let Some(check) = &mut self.terms.ttl_check else { return };
        let tags = &mut self.rule.endpoint.service.tags;
        tags.remove(WARNING_TAG.as_bytes());
        tags.extend((heartbeat == Some(Heartbeat::Warning)).then(|| (WARNING_TAG.into(), "true".into())));
        self.rule.source = Source::Heartbeats(match &heartbeat {
            None => ReportedState::Starting,
            Some(Heartbeat::Passing | Heartbeat::Warning) => ReportedState::Running,
            Some(Heartbeat::Critical(why)) => ReportedState::Unhealthy(why.clone()),
        });
        self.heartbeat_due =
            (!matches!(heartbeat, Some(Heartbeat::Critical(_)))).then_some(Countdown::new(check.ttl, uptime));
        check.last = heartbeat;
    }

    pub(super) fn countdowns(&mut self) -> impl Iterator<Item = &mut Countdown> {
        [&mut self.expires, &mut self.heartbeat_due, &mut self.removal].into_iter().flatten()
    }

    /// Continues the TTLs of the previous agent.
    pub(super) fn restore(&mut self, stored: Deadlines, grace: Duration) {
        for (countdown, due) in
            [(&mut self.expires, stored.registration), (&mut self.heartbeat_due, stored.check)]
        {
            if let Some(countdown) = countdown {
                countdown.restore(due, grace);
            }
        }
    }

    /// What the next agent needs for that; `None` if no TTL runs.
    pub(super) fn deadlines(&self) -> Option<Deadlines> {
        let [registration, check] = [self.expires, self.heartbeat_due].map(|countdown| Some(countdown?.due));
        registration.or(check).map(|_| Deadlines { registration, check })
    }

    /// Its terms for the next agent. After a leave, every check must pass again.
    pub(super) fn saved_terms(&self, has_left: bool) -> Terms {
        let mut terms = self.terms.clone();
        if let Some(check) = &mut terms.ttl_check {
            check.last.take_if(|last| has_left && !matches!(last, Heartbeat::Critical(_)));
        }
        terms
    }

    pub(super) fn on_tick(&mut self, cx: &Cx<'_>) -> Option<Lapse> {
        let is_due = |at: Option<Countdown>| at.is_some_and(|at| at.end <= cx.uptime());
        self.removal = self
            .terms
            .remove_after
            .filter(|_| self.is_unhealthy(cx))
            .map(|time| self.removal.unwrap_or(Countdown::new(time, cx.uptime())));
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
            cx.uptime(),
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

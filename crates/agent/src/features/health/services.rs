//! The services of this host (`services` in the configuration), with their checks and drains.
//!
//! A service is out of service until its check has passed: after a boot, when it is new, and after a drain.

use super::check::Check;
use super::saved::{SavedDrain, SavedHealth, SavedResult, SavedService};
use crate::config::entry::service::ServiceRule;
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::io::Clock;
use crate::model::drain::Drain;
use crate::model::service::{Service, State};
use villein_core::text::Text;
use villein_core::time::Instant;

/// All services of this host.
#[derive(Debug, Default)]
pub(super) struct Services(Vec<LocalService>);

#[derive(Debug)]
struct LocalService {
    /// Its `state` is not kept up to date: see [`LocalService::state`].
    service: Service,
    check: Check,
    drain: Option<SavedDrain>,
    /// Whether the end of the host's drain waits for it: it was not failing when the drain began.
    is_expected: bool,
    may_fail: bool,
}

impl Services {
    /// Creates the services of an agent that starts. Stored results of checks count only in the same `boot`.
    pub(super) fn restored(
        rules: &[ServiceRule],
        saved: &SavedHealth,
        boot: Option<&str>,
        now: Instant,
    ) -> Services {
        let restored = |ServiceRule { service, check: rule, may_fail }| {
            let saved = saved.service(&service.name);
            let result = saved
                .and_then(|saved| saved.result.as_ref())
                .filter(|result| result.port == service.port && Some(&*result.boot) == boot);
            let check = Check::restored(rule, result.map(|result| result.is_failing), now);
            LocalService {
                is_expected: !check.is_failing,
                service,
                check,
                may_fail,
                drain: saved.and_then(|saved| saved.drain),
            }
        };
        Services(rules.iter().cloned().map(restored).collect())
    }

    /// Drains and results of checks, for the next agent.
    pub(super) fn saved(&self, boot: &str) -> Vec<SavedService> {
        let saved = |LocalService { service, check, drain, .. }: &LocalService| {
            let result =
                || SavedResult { is_failing: check.is_failing, port: service.port, boot: boot.to_owned() };
            SavedService {
                name: service.name.clone(),
                drain: *drain,
                result: (!check.is_pending).then(result),
            }
        };
        self.0.iter().map(saved).collect()
    }

    /// Applies the services of the configuration. One at another port is new, but stays drained.
    pub(super) fn reload(&mut self, abandoned: &mut Vec<Command>, cx: &Cx<'_>) {
        let (mut before, now) = (std::mem::take(&mut self.0), cx.clock.now);
        for ServiceRule { service, check: rule, may_fail } in cx.settings.dynamic.services.iter().cloned() {
            let Some(at) = before.iter().position(|old| old.service.name == service.name) else {
                let check = Check::restored(rule, None, now);
                self.0.push(LocalService { service, check, drain: None, is_expected: true, may_fail });
                continue;
            };
            let mut local = before.remove(at);
            local.check.reload(rule, abandoned, now);
            if local.service.port != service.port {
                local.check.abandon(abandoned);
                local.check.reset(now);
                local.check.is_failing = false;
            }
            self.0.push(LocalService { service, may_fail, ..local });
        }
        for mut removed in before {
            removed.check.abandon(abandoned);
        }
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = &Check> {
        self.0.iter().map(|local| &local.check)
    }

    pub(super) fn checks_mut(&mut self) -> impl Iterator<Item = &mut Check> {
        self.0.iter_mut().map(|local| &mut local.check)
    }

    /// The services that are not drained, each with its check, its port, and whether it may fail.
    pub(super) fn undrained(&self) -> impl Iterator<Item = (&Check, u16, bool)> {
        let undrained = self.0.iter().filter(|local| local.drain.is_none());
        undrained.map(|local| (&local.check, local.service.port, local.may_fail))
    }

    /// The services as others are to see them.
    pub(super) fn announced(&self) -> Vec<Service> {
        self.0.iter().map(|local| Service { state: local.state(), ..local.service.clone() }).collect()
    }

    /// The drained services with the start of their drains, where that is known.
    pub(super) fn drains(&self) -> impl Iterator<Item = (&str, i64)> {
        self.0.iter().filter_map(|local| Some((&*local.service.name, local.drain?.since?)))
    }

    /// Drains a service, or ends its drain. `Err` says that there is no such service.
    pub(super) fn drain(&mut self, name: &Text, drain: Option<Drain>, cx: &Cx<'_>) -> Result<(), String> {
        let names: Vec<&str> = self.0.iter().map(|local| &*local.service.name).collect();
        let at = names.iter().position(|known| *name == **known).ok_or_else(|| {
            let others = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            format!("this host has no service {}: it has {others}", villein_core::gotext::quote(name))
        })?;
        let local = &mut self.0[at];
        let since = local.drain.map_or(Some(cx.clock.unix_seconds), |saved| saved.since);
        let before = std::mem::replace(&mut local.drain, drain.map(|drain| SavedDrain { drain, since }));
        if before.is_some() && drain.is_none() {
            local.check.reset(cx.clock.now);
        }
        Ok(())
    }

    pub(super) fn on_host_drained(&mut self) {
        for local in &mut self.0 {
            local.is_expected = local.state() != State::Ill;
        }
    }

    /// Ends the drains that have expired, and returns the names of their services.
    pub(super) fn expire_drains(&mut self, clock: Clock) -> Vec<String> {
        let expire = |local: &mut LocalService| {
            local.drain.take_if(|saved| saved.drain.has_expired(clock.unix_seconds))?;
            local.check.reset(clock.now);
            Some(local.service.name.clone())
        };
        self.0.iter_mut().filter_map(expire).collect()
    }

    pub(super) fn next_expiry(&self) -> Option<i64> {
        self.0.iter().filter_map(|local| local.drain?.drain.until).min()
    }

    /// This service with its state, unless it is healthy. Without a name: all that the end of the host's drain waits for.
    pub(super) fn unhealthy<'a>(&'a self, name: &[u8]) -> impl Iterator<Item = (&'a str, State)> {
        let is_meant = move |local: &&LocalService| {
            local.service.name.as_bytes() == name
                || name.is_empty() && local.is_expected && local.drain.is_none()
        };
        let states = self.0.iter().filter(is_meant).map(|local| (&*local.service.name, local.state()));
        states.filter(|(_, state)| *state != State::Well)
    }
}

impl LocalService {
    fn state(&self) -> State {
        match &self.check {
            _ if self.drain.is_some() => State::Drained,
            Check { is_failing: true, .. } => State::Ill,
            Check { is_pending: true, .. } => State::Unknown,
            _ => State::Well,
        }
    }
}

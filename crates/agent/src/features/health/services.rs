//! The instances of this host, with their checks and drains: those of the configuration first, then the discovered ones.
//!
//! An instance is out of service until its checks have passed: after a boot, when it is new, and after a drain.

use super::check::Check;
use super::drains::{Drains, Expiry, covers};
use super::forecast::first_state;
use super::instance::{LocalService, run_of};
use super::saved::{SavedHealth, SavedService};
use super::timer::Now;
use crate::config::entry::service::{ServiceRule, Source, for_tag};
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::model::drain::{Drain, DrainReason, INSTANCE_MARK};
use crate::model::problem::listed;
use crate::model::service::State;
use crate::model::service::check_state::CheckState;
use crate::model::service::endpoint::Endpoint;
use villein_core::gotext::quote;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_sorted::internal::{SortedMap, SortedSet};

/// All instances of this host.
#[derive(Debug, Default)]
pub(super) struct Services {
    all: Vec<LocalService>,
    pub(super) drains: Drains,
    /// Stored results of checks whose instances may still be discovered; `None` once all sources have been read.
    unclaimed: Option<Vec<SavedService>>,
}

impl Services {
    /// Creates the services of an agent that starts. Stored results of checks count only in the same `boot`.
    pub(super) fn restored(
        rules: &[ServiceRule],
        saved: &SavedHealth,
        boot: Option<&str>,
        now: Instant,
    ) -> Services {
        let all =
            rules.iter().map(|rule| LocalService::new(rule.clone(), &saved.services, boot, now)).collect();
        let is_unclaimed =
            |saved: &&SavedService| !rules.iter().any(|rule| rule.endpoint.label() == saved.name);
        let unclaimed = saved
            .services
            .iter()
            .filter(is_unclaimed)
            .map(|saved| SavedService { drain: None, ..saved.clone() });
        let mut drains = Drains::restored(&saved.services);
        drains.follow(&rules.iter(), None);
        Services { all, drains, unclaimed: Some(unclaimed.collect()) }
    }

    /// Whether all sources of instances have been read.
    pub(super) fn is_complete(&self) -> bool {
        self.unclaimed.is_none()
    }

    /// Drains and results of checks, for the next agent.
    pub(super) fn saved(&self, boot: &str) -> Vec<SavedService> {
        let mut all: Vec<SavedService> = self.all.iter().map(|local| local.saved(boot)).collect();
        all.extend(self.unclaimed.iter().flatten().cloned());
        self.drains.save(&mut all);
        all
    }

    /// Applies the services of the configuration, and the `discovered` ones if they have changed.
    pub(super) fn update(
        &mut self,
        discovered: Option<&[ServiceRule]>,
        abandoned: &mut Vec<Command>,
        cx: &mut Cx<'_>,
    ) {
        let (files, boot) = (&cx.settings.dynamic.services, Some(&*cx.settings.process_env.boot));
        let known = self.all.iter().map(|local| &local.rule).filter(|rule| rule.source != Source::File);
        let mut others: Vec<ServiceRule> = discovered.map_or_else(|| known.cloned().collect(), <[_]>::to_vec);
        others.retain(|rule| !files.iter().any(|file| file.endpoint.id == rule.endpoint.id));
        let stored = self.unclaimed.take_if(|_| discovered.is_some()).unwrap_or_default();
        self.follow_renames(&others);
        let mut before: SortedMap<String, LocalService> =
            self.all.drain(..).map(|local| (local.label().to_owned(), local)).collect();
        for rule in files.iter().cloned().chain(others) {
            let mut local = match before.remove(&rule.checks[0].name) {
                Some(local) => local.changed(rule, abandoned, cx.clock.now),
                None => LocalService::new(rule, &stored, boot, cx.clock.now),
            };
            local.follow_reports(abandoned, cx);
            self.all.push(local);
        }
        for mut removed in before.into_values().flat_map(|local| local.checks) {
            removed.abandon(abandoned);
        }
        self.match_drains(cx);
    }

    pub(super) fn match_drains(&mut self, cx: &Cx<'_>) {
        let complete = self.is_complete().then(|| Now::of(cx));
        self.drains.follow(&self.all.iter().map(|local| &local.rule), complete);
    }

    /// Lets the health of a container follow `docker rename`.
    fn follow_renames(&mut self, rules: &[ServiceRule]) {
        let running: SortedMap<_, _> = rules.iter().filter_map(|rule| Some((run_of(rule)?, rule))).collect();
        for local in &mut self.all {
            let Some(new) = run_of(&local.rule).and_then(|run| running.get(&run)) else { continue };
            if new.endpoint.id != local.rule.endpoint.id {
                local.rule.endpoint.id.clone_from(&new.endpoint.id);
                local.checks.iter_mut().for_each(|check| check.rule.name = new.endpoint.label());
            }
        }
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = &Check> {
        self.all.iter().flat_map(|local| &local.checks)
    }

    pub(super) fn checks_mut(&mut self) -> impl Iterator<Item = &mut Check> {
        self.all.iter_mut().flat_map(|local| &mut local.checks)
    }

    /// The check that decides the health of each instance.
    pub(super) fn worst_checks(&self) -> impl Iterator<Item = &Check> {
        self.all.iter().map(LocalService::worst)
    }

    pub(super) fn check_states(&self) -> impl Iterator<Item = CheckState> {
        let explained: Vec<_> =
            self.drains.iter().filter(|(_, saved)| saved.reason.text().is_some()).collect();
        self.all.iter().flat_map(move |local| {
            let instance = Some(&local.rule.endpoint);
            let drain = explained.iter().find(|(target, _)| covers(target, &local.rule));
            let drain = drain.and_then(|(_, saved)| CheckState::of_drain(instance, &saved.reason));
            local.checks.iter().filter_map(move |check| check.state(instance)).chain(drain)
        })
    }

    /// The instances that are not drained, each with its worst check.
    pub(super) fn undrained(&self) -> impl Iterator<Item = (&Check, &ServiceRule)> {
        let undrained = self.all.iter().filter(|local| !self.drains.cover(&local.rule));
        undrained.map(|local| (local.worst(), &local.rule))
    }

    /// The ports on which sockets of this host must listen. A container's may be forwarded by the firewall.
    pub(super) fn ports(&self) -> Vec<u16> {
        let own = self.all.iter().map(|local| &local.rule).filter(|rule| has_own_socket(rule));
        own.map(|rule| rule.endpoint.service.port).collect()
    }

    /// All instances as others are to see them.
    pub(super) fn announced(&self) -> impl Iterator<Item = Endpoint> {
        self.all.iter().map(|local| self.announce(local))
    }

    /// The same after a reload with these rules. `verdicts` says by ID whether the checks that were tried have passed.
    pub(super) fn forecast(
        &self,
        rules: &[ServiceRule],
        verdicts: &SortedMap<String, bool>,
    ) -> Vec<Endpoint> {
        let mut all = Vec::new();
        for rule in rules {
            let known = self.all.iter().find(|local| local.label() == rule.checks[0].name);
            let has_passed = verdicts.get(&rule.endpoint.id).copied();
            let state = match known {
                _ if self.drains.cover(rule) => State::Drained,
                Some(local)
                    if has_passed.is_none() && rule.checks.iter().any(|check| check.method.runs()) =>
                {
                    local.health()
                }
                _ => first_state(rule, has_passed),
            };

            let mut endpoint = match known {
                Some(local) if local.rule == *rule => local.announce(state),
                _ => rule.endpoint.clone(),
            };
            endpoint.service.state = state;
            all.push(endpoint);
        }

        let discovered = self.all.iter().filter(|local| local.rule.source != Source::File);
        let kept =
            discovered.filter(|local| !rules.iter().any(|rule| rule.endpoint.id == local.rule.endpoint.id));
        all.extend(kept.map(|local| self.announce(local)));
        all
    }

    /// The same as [`announced`](Services::announced), each with its source.
    pub(super) fn with_sources(&self) -> impl Iterator<Item = (Endpoint, &Source)> {
        self.all.iter().map(|local| (self.announce(local), &local.rule.source))
    }

    /// Those of them that the tag carries if it has room.
    pub(super) fn for_tag(&self) -> Vec<Endpoint> {
        let ids: SortedSet<&str> = for_tag(self.all.iter().map(|local| &local.rule))
            .into_iter()
            .map(|rule| &*rule.endpoint.id)
            .collect();
        let chosen = self.all.iter().filter(|local| ids.contains(&*local.rule.endpoint.id));
        chosen.map(|local| self.announce(local)).collect()
    }

    fn announce(&self, local: &LocalService) -> Endpoint {
        local.announce(self.state(local))
    }

    fn state(&self, local: &LocalService) -> State {
        if self.drains.cover(&local.rule) { State::Drained } else { local.health() }
    }

    /// The drained services and instances with the start of their drains, where that is known.
    pub(super) fn drains(&self) -> impl Iterator<Item = (String, i64)> {
        self.drains
            .iter()
            .filter_map(|(target, saved)| Some((self.name_of(&target)?.to_owned(), saved.since?)))
    }

    /// The name of a service, or the label of an instance.
    pub(super) fn name_of<'a>(&'a self, target: &'a str) -> Option<&'a str> {
        if target.starts_with(INSTANCE_MARK) {
            Some(self.meant(target).next()?.label())
        } else {
            Some(target)
        }
    }

    /// The service that a target belongs to.
    pub(super) fn service_of<'a>(&'a self, target: &'a str) -> Option<&'a str> {
        Some(&self.meant(target).next()?.rule.endpoint.service.name)
    }

    fn meant<'a>(&'a self, target: &str) -> impl Iterator<Item = &'a LocalService> {
        self.all.iter().filter(move |local| covers(target, &local.rule))
    }

    /// Drains a service or an instance, or ends its drain. `Err` says that there is none.
    pub(super) fn drain(
        &mut self,
        target: &Text,
        drain: Option<Drain>,
        reason: &DrainReason,
        cx: &Cx<'_>,
    ) -> Result<(), String> {
        let name = target.to_string();
        if self.meant(&name).next().is_none() && !self.drains.has(&name) {
            return Err(self.unknown(target));
        }
        let is_new = drain.is_some() && !self.drains.has(&name);
        let has_ended = drain.is_none() && self.drains.has(&name);
        match drain {
            Some(drain) => self.drains.set(&name, drain, reason, Now::of(cx)),
            None => self.drains.end(&name),
        }
        for local in self.all.iter_mut().filter(|local| covers(&name, &local.rule)) {
            if has_ended {
                local.reset(cx.clock.now);
            } else if is_new && local.rule.source != Source::File {
                local.is_expected = local.health() != State::Ill;
            }
        }
        self.match_drains(cx);
        Ok(())
    }

    fn unknown(&self, target: &Text) -> String {
        let endpoints = self.all.iter().map(|local| &local.rule.endpoint);
        let (kind, name, known): (_, _, SortedSet<&str>) = match target.strip_prefix(&[INSTANCE_MARK as u8]) {
            Some(id) => ("instance", id, endpoints.map(|one| &*one.id).collect()),
            None => ("service", &**target, endpoints.map(|one| &*one.service.name).collect()),
        };
        let known: Vec<Text> = known.into_iter().map(Text::from).collect();
        let others = if known.is_empty() { "none".to_owned() } else { listed(&known) };
        format!("this host has no {kind} {}: it has {others}", quote(name))
    }

    pub(super) fn on_host_drained(&mut self) {
        for local in &mut self.all {
            local.is_expected = self.drains.cover(&local.rule) || local.health() != State::Ill;
        }
    }

    /// Ends the drains that have expired. Returns their targets, and the time until the next one.
    pub(super) fn expire_drains(&mut self, cx: &Cx<'_>) -> (Vec<(String, Expiry)>, Option<Duration>) {
        let (expired, next) = self.drains.expire(Now::of(cx));
        for (target, _) in &expired {
            for local in self.all.iter_mut().filter(|local| covers(target, &local.rule)) {
                local.reset(cx.clock.now);
            }
        }
        (expired, next)
    }

    /// The instances that the end of a drain still waits for, with their states. An empty target means the host. A service
    /// needs one healthy instance, and all that did not fail before.
    pub(super) fn unhealthy(&self, target: &str) -> Vec<(&str, State)> {
        let meant = || self.all.iter().filter(|local| target.is_empty() || covers(target, &local.rule));
        let is_served = target.is_empty() || meant().any(|local| self.state(local) == State::Well);
        let is_awaited =
            |local: &&LocalService| !is_served || local.is_expected && self.state(local) != State::Drained;
        let states = meant().filter(is_awaited).map(|local| (local.label(), self.state(local)));
        states.filter(|(_, state)| *state != State::Well).collect()
    }

    /// Whether any instance of this target is healthy, if it has one.
    pub(super) fn serves(&self, target: &str) -> Option<bool> {
        self.meant(target).map(|local| self.state(local) == State::Well).max()
    }
}

/// Whether a socket of this host serves the instance.
pub(super) fn has_own_socket(rule: &ServiceRule) -> bool {
    rule.endpoint.is_port_of_host() && !matches!(rule.source, Source::Container { .. })
}

//! The instances of this host, with their checks and drains: those of the configuration first, then the discovered ones.
//!
//! An instance is out of service until its check has passed: after a boot, when it is new, and after a drain.

use super::check::Check;
use super::drains::{Drains, Expiry, covers};
use super::saved::{SavedHealth, SavedResult, SavedService};
use super::timer::Now;
use crate::config::entry::service::{ReportedState, ServiceRule, Source, for_tag};
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::model::drain::{Drain, INSTANCE_MARK};
use crate::model::problem::listed;
use crate::model::service::endpoint::Endpoint;
use crate::model::service::{Service, State};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_core::gotext::quote;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// All instances of this host.
#[derive(Debug, Default)]
pub(super) struct Services {
    all: Vec<LocalService>,
    pub(super) drains: Drains,
    /// Stored results of checks whose instances may still be discovered; `None` once all sources have been read.
    unclaimed: Option<Vec<SavedService>>,
}

#[derive(Debug)]
struct LocalService {
    rule: ServiceRule,
    check: Check,
    /// Whether the end of a drain waits for it: it was not failing when the drain began.
    is_expected: bool,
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
        let is_unclaimed = |saved: &&SavedService| !rules.iter().any(|rule| rule.check.name == saved.name);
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
        let saved = |LocalService { rule, check, .. }: &LocalService| {
            let port = rule.endpoint.service.port;
            let result = || SavedResult { is_failing: check.is_failing, port, boot: boot.to_owned() };
            SavedService {
                name: rule.check.name.clone(),
                drain: None,
                result: (!check.is_pending).then(result),
            }
        };
        let mut all: Vec<SavedService> = self.all.iter().map(saved).collect();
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
        let mut before: BTreeMap<String, LocalService> =
            self.all.drain(..).map(|local| (local.rule.check.name.clone(), local)).collect();
        for rule in files.iter().cloned().chain(others) {
            let mut local = match before.remove(&rule.check.name) {
                Some(local) => local.changed(rule, abandoned, cx.clock.now),
                None => LocalService::new(rule, &stored, boot, cx.clock.now),
            };
            local.follow_reports(abandoned, cx);
            self.all.push(local);
        }
        for mut removed in before.into_values() {
            removed.check.abandon(abandoned);
        }
        self.match_drains(cx);
    }

    pub(super) fn match_drains(&mut self, cx: &Cx<'_>) {
        let complete = self.is_complete().then(|| Now::of(cx));
        self.drains.follow(&self.all.iter().map(|local| &local.rule), complete);
    }

    /// Lets the health of a container follow `docker rename`.
    fn follow_renames(&mut self, rules: &[ServiceRule]) {
        let running: BTreeMap<_, _> = rules.iter().filter_map(|rule| Some((run_of(rule)?, rule))).collect();
        for local in &mut self.all {
            let Some(new) = run_of(&local.rule).and_then(|run| running.get(&run)) else { continue };
            if new.endpoint.id != local.rule.endpoint.id {
                local.rule.endpoint.id.clone_from(&new.endpoint.id);
                local.rule.check.name.clone_from(&new.check.name);
                local.check.rule.name.clone_from(&new.check.name);
            }
        }
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = &Check> {
        self.all.iter().map(|local| &local.check)
    }

    pub(super) fn checks_mut(&mut self) -> impl Iterator<Item = &mut Check> {
        self.all.iter_mut().map(|local| &mut local.check)
    }

    /// The instances that are not drained, each with its check.
    pub(super) fn undrained(&self) -> impl Iterator<Item = (&Check, &ServiceRule)> {
        let undrained = self.all.iter().filter(|local| !self.drains.cover(&local.rule.endpoint));
        undrained.map(|local| (&local.check, &local.rule))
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

    /// The same, each with its source.
    pub(super) fn with_sources(&self) -> impl Iterator<Item = (Endpoint, &Source)> {
        self.all.iter().map(|local| (self.announce(local), &local.rule.source))
    }

    /// Those of them that the tag carries if it has room.
    pub(super) fn for_tag(&self) -> Vec<Endpoint> {
        let ids: BTreeSet<&str> = for_tag(self.all.iter().map(|local| &local.rule))
            .into_iter()
            .map(|rule| &*rule.endpoint.id)
            .collect();
        let chosen = self.all.iter().filter(|local| ids.contains(&*local.rule.endpoint.id));
        chosen.map(|local| self.announce(local)).collect()
    }

    fn announce(&self, local: &LocalService) -> Endpoint {
        let Endpoint { id, address, service } = local.rule.endpoint.clone();
        Endpoint { id, address, service: Service { state: self.state(local), ..service } }
    }

    fn state(&self, local: &LocalService) -> State {
        if self.drains.cover(&local.rule.endpoint) { State::Drained } else { local.health() }
    }

    /// The drained services and instances with the start of their drains, where that is known.
    pub(super) fn drains(&self) -> impl Iterator<Item = (String, i64)> {
        self.drains
            .iter()
            .filter_map(|(target, saved)| Some((self.name_of(&target)?.to_owned(), saved.since?)))
    }

    /// The name of a service, or the label of an instance.
    fn name_of<'a>(&'a self, target: &'a str) -> Option<&'a str> {
        if target.starts_with(INSTANCE_MARK) {
            Some(&self.meant(target).next()?.rule.check.name)
        } else {
            Some(target)
        }
    }

    /// The service that a target belongs to.
    pub(super) fn service_of<'a>(&'a self, target: &'a str) -> Option<&'a str> {
        Some(&self.meant(target).next()?.rule.endpoint.service.name)
    }

    fn meant<'a>(&'a self, target: &str) -> impl Iterator<Item = &'a LocalService> {
        self.all.iter().filter(move |local| covers(target, &local.rule.endpoint))
    }

    /// Drains a service or an instance, or ends its drain. `Err` says that there is none.
    pub(super) fn drain(&mut self, target: &Text, drain: Option<Drain>, cx: &Cx<'_>) -> Result<(), String> {
        let name = target.to_string();
        if self.meant(&name).next().is_none() && !self.drains.has(&name) {
            return Err(self.unknown(target));
        }
        let is_new = drain.is_some() && !self.drains.has(&name);
        let has_ended = drain.is_none() && self.drains.has(&name);
        match drain {
            Some(drain) => self.drains.set(&name, drain, Now::of(cx)),
            None => self.drains.end(&name),
        }
        for local in self.all.iter_mut().filter(|local| covers(&name, &local.rule.endpoint)) {
            if has_ended {
                local.check.reset(cx.clock.now);
            } else if is_new && local.rule.source != Source::File {
                local.is_expected = local.health() != State::Ill;
            }
        }
        self.match_drains(cx);
        Ok(())
    }

    fn unknown(&self, target: &Text) -> String {
        let endpoints = self.all.iter().map(|local| &local.rule.endpoint);
        let (kind, name, known): (_, _, BTreeSet<&str>) = match target.strip_prefix(&[INSTANCE_MARK as u8]) {
            Some(id) => ("instance", id, endpoints.map(|one| &*one.id).collect()),
            None => ("service", &**target, endpoints.map(|one| &*one.service.name).collect()),
        };
        let known: Vec<Text> = known.into_iter().map(Text::from).collect();
        let others = if known.is_empty() { "none".to_owned() } else { listed(&known) };
        format!("this host has no {kind} {}: it has {others}", quote(name))
    }

    pub(super) fn on_host_drained(&mut self) {
        for local in &mut self.all {
            local.is_expected = self.drains.cover(&local.rule.endpoint) || local.health() != State::Ill;
        }
    }

    /// Ends the drains that have expired. Returns their targets, and the time until the next one.
    pub(super) fn expire_drains(&mut self, cx: &Cx<'_>) -> (Vec<(String, Expiry)>, Option<Duration>) {
        let (expired, next) = self.drains.expire(Now::of(cx));
        for (target, _) in &expired {
            for local in self.all.iter_mut().filter(|local| covers(target, &local.rule.endpoint)) {
                local.check.reset(cx.clock.now);
            }
        }
        (expired, next)
    }

    /// The instances that the end of a drain still waits for, with their states. An empty target means the host. A service
    /// needs one healthy instance, and all that did not fail before.
    pub(super) fn unhealthy(&self, target: &str) -> Vec<(&str, State)> {
        let meant =
            || self.all.iter().filter(|local| target.is_empty() || covers(target, &local.rule.endpoint));
        let is_served = target.is_empty() || meant().any(|local| self.state(local) == State::Well);
        let is_awaited =
            |local: &&LocalService| !is_served || local.is_expected && self.state(local) != State::Drained;
        let states = meant().filter(is_awaited).map(|local| (&*local.rule.check.name, self.state(local)));
        states.filter(|(_, state)| *state != State::Well).collect()
    }

    /// Whether any instance of this target is healthy, if it has one.
    pub(super) fn serves(&self, target: &str) -> Option<bool> {
        self.meant(target).map(|local| self.state(local) == State::Well).max()
    }
}

/// Whether a socket of this host serves the instance.
pub(super) fn has_own_socket(rule: &ServiceRule) -> bool {
    rule.endpoint.address.is_none() && !matches!(rule.source, Source::Container { .. })
}

/// What identifies an instance of a container, whatever its name.
fn run_of(rule: &ServiceRule) -> Option<(String, Option<IpAddr>, u16)> {
    let Source::Container { run, .. } = &rule.source else { return None };
    Some((format!("{run} {}", rule.endpoint.service.name), rule.endpoint.address, rule.endpoint.service.port))
}

impl LocalService {
    fn new(rule: ServiceRule, stored: &[SavedService], boot: Option<&str>, now: Instant) -> LocalService {
        let result =
            stored.iter().find(|saved| saved.name == rule.check.name).and_then(|saved| saved.result.as_ref());
        let result =
            result.filter(|result| result.port == rule.endpoint.service.port && Some(&*result.boot) == boot);
        let check = Check::restored(rule.check.clone(), result.map(|result| result.is_failing), now);
        LocalService { is_expected: !check.is_failing, rule, check }
    }

    /// The same instance with another rule. At another place, or in another run of its container, it is new.
    fn changed(mut self, rule: ServiceRule, abandoned: &mut Vec<Command>, now: Instant) -> LocalService {
        let place = |rule: &ServiceRule| (rule.endpoint.address, rule.endpoint.service.port, run_of(rule));
        self.check.reload(rule.check.clone(), abandoned, now);
        if place(&self.rule) != place(&rule) {
            self.check.restart(abandoned, now);
            self.is_expected |= rule.source != Source::File;
        }
        LocalService { rule, ..self }
    }

    /// Lets what Docker or the instance itself reports override the check.
    fn follow_reports(&mut self, abandoned: &mut Vec<Command>, cx: &mut Cx<'_>) {
        match self.rule.source.reported() {
            Some(ReportedState::Unhealthy(why)) => self.check.hold(Some(why), abandoned, cx),
            Some(ReportedState::Starting) => self.check.hold(None, abandoned, cx),
            _ if self.check.is_held => self.check.restart(abandoned, cx.clock.now),
            _ => {}
        }
    }

    fn health(&self) -> State {
        match self.check {
            Check { is_failing: true, .. } => State::Ill,
            Check { is_pending: true, .. } => State::Unknown,
            _ => State::Well,
        }
    }
}

//! The instances of this host, with their checks and drains: those of the configuration first, then the discovered ones.
//!
//! An instance is out of service until its checks have passed: after a boot, when it is new, and after a drain. Twins have
//! their own checks, but count as one instance in all that is not meant for the Consul API.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::announcement::Entry;
use super::check::Check;
use super::drains::{Drains, Expiry, applies, covers, target_of};
use super::forecast::first_state;
use super::instance::{LocalService, run_of};
use super::saved::{SavedDrain, SavedHealth, SavedService};
use super::timer::Now;
use crate::cx::Cx;
use crate::cx::child::Command;
use villein_config::entry::service::{ServiceRule, Source, for_tag};
use villein_core::gotext::quote;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::drain::{Drain, DrainKind, DrainReason, INSTANCE_MARK};
use villein_model::problem::listed;
use villein_model::service::State;
use villein_model::service::check_state::{CheckState, Status};
use villein_model::service::endpoint::Endpoint;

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
        let all = rules
            .iter()
            .map(|rule| LocalService::new(Arc::new(rule.clone()), &saved.services, boot, now))
            .collect();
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
        discovered: Option<&[Arc<ServiceRule>]>,
        abandoned: &mut Vec<Command>,
        cx: &mut Cx<'_>,
    ) {
        let (files, boot) = (&cx.settings.dynamic.services, Some(&*cx.settings.process_env.boot));
        let known = self.all.iter().map(|local| &local.rule).filter(|rule| rule.source != Source::File);
        let mut others = match discovered {
            Some(rules) => rules.to_vec(),
            None => known.cloned().collect(),
        };
        others.retain(|rule| !rule.is_shadowed_by(files));
        let stored = self.unclaimed.take_if(|_| discovered.is_some()).unwrap_or_default();
        self.follow_renames(&others);

        let mut before = VecDeque::from(std::mem::take(&mut self.all));
        self.all.reserve(files.len() + others.len());
        for rule in files.iter().cloned().map(Arc::new).chain(others) {
            let mut local = match take_predecessor(&mut before, &rule) {
                Some(local) if Arc::ptr_eq(&local.rule, &rule) || local.rule == rule => {
                    LocalService { rule, ..local }
                }
                Some(local) => local.changed(rule, abandoned, cx.clock.now),
                None => LocalService::new(rule, &stored, boot, cx.clock.now),
            };
            local.follow_reports(abandoned, cx);
            self.all.push(local);
        }
        for mut removed in before.into_iter().flat_map(|local| local.checks) {
            removed.abandon(abandoned);
        }
        self.match_drains(cx);
    }

    pub(super) fn match_drains(&mut self, cx: &Cx<'_>) {
        let complete = self.is_complete().then(|| Now::of(cx));
        self.drains.follow(&self.all.iter().map(|local| &*local.rule), complete);
    }

    /// Lets the health of a container follow `docker rename`.
    fn follow_renames(&mut self, rules: &[Arc<ServiceRule>]) {
        let running: BTreeMap<_, _> = rules.iter().filter_map(|rule| Some((run_of(rule)?, rule))).collect();
        for local in &mut self.all {
            let Some(new) = run_of(&local.rule).and_then(|run| running.get(&run)) else { continue };
            if new.endpoint.id != local.rule.endpoint.id {
                local.rename(&new.endpoint.id);
            }
        }
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = &Check> {
        self.all.iter().flat_map(|local| &local.checks)
    }

    pub(super) fn checks_mut(&mut self) -> impl Iterator<Item = &mut Check> {
        self.all.iter_mut().flat_map(|local| &mut local.checks)
    }

    /// The instances, where one of several twins speaks for them all: the latest healthy one, or else the latest.
    pub(super) fn instances(&self) -> impl Iterator<Item = &LocalService> {
        let rank = |local: &LocalService| {
            let is_healthy = self.state(local) == State::Well;
            let is_passing = is_healthy && local.worst().status() == Status::Passing;
            (is_healthy, is_passing, local.rule.twin.as_ref().map(|twin| twin.order))
        };
        let mut speakers = BTreeMap::<&str, &LocalService>::new();
        for local in self.all.iter().filter(|local| local.rule.twin.is_some()) {
            let speaker = speakers.entry(local.rule.instance_id()).or_insert(local);
            if rank(local) > rank(speaker) {
                *speaker = local;
            }
        }

        self.all.iter().filter(move |local| {
            local.rule.twin.is_none() || std::ptr::eq(speakers[local.rule.instance_id()], *local)
        })
    }

    /// Adds the states of all checks, and those of the drains that have a reason.
    pub(super) fn add_check_states(&mut self, states: &mut Vec<Arc<CheckState>>) {
        let explained: Vec<_> =
            self.drains.iter().filter(|(_, saved)| saved.reason.text().is_some()).collect();
        for local in &mut self.all {
            let instance = Some(&local.rule.endpoint);
            states.extend(local.checks.iter_mut().filter_map(|check| check.state(instance)));

            let drain = explained.iter().find(|(target, saved)| applies(target, saved.kind, &local.rule));
            states.extend(
                drain.and_then(|(_, saved)| CheckState::of_drain(instance, &saved.reason)).map(Arc::new),
            );
        }
    }

    pub(super) fn undrained(&self) -> impl Iterator<Item = &LocalService> {
        self.instances().filter(|local| !self.drains.cover(&local.rule))
    }

    /// The ports on which sockets of this host must listen. A container's may be forwarded by the firewall.
    pub(super) fn ports(&self) -> Vec<u16> {
        let own = self.all.iter().map(|local| &*local.rule).filter(|rule| has_own_socket(rule));
        own.map(|rule| rule.endpoint.service.port).collect()
    }

    /// Brings the entries of all instances in line with their checks and drains.
    pub(super) fn update_entries(&mut self) {
        for at in 0..self.all.len() {
            let state = self.state(&self.all[at]);
            self.all[at].update_entries(state);
        }
    }

    /// All instances as others are to see them, since the last [`update_entries`](Services::update_entries).
    pub(super) fn announced(&self) -> impl Iterator<Item = &Entry> {
        self.entries().map(|(entry, _)| entry)
    }

    /// The labels of those that have `may_fail`.
    pub(super) fn with_may_fail(&self) -> impl Iterator<Item = String> {
        self.instances().map(|local| &*local.rule).filter(|rule| rule.may_fail).map(|rule| match &rule.twin {
            Some(twin) => twin.shared_entry(rule.endpoint.clone()).label(),
            None => rule.endpoint.label(),
        })
    }

    /// The announced instances, each with its rule. Those of single twins come last, so that they are the first to lack room.
    fn entries(&self) -> impl Iterator<Item = (&Entry, &ServiceRule)> {
        let shared =
            self.instances().filter_map(|local| Some((&local.announced.as_ref()?.entry, &*local.rule)));
        let of_twins = self
            .all
            .iter()
            .filter_map(|local| Some((local.announced.as_ref()?.twin_entry.as_ref()?, &*local.rule)));
        shared.chain(of_twins)
    }

    /// The same after a reload with these rules. `verdicts` says by ID whether the checks that were tried have passed.
    pub(super) fn forecast(&self, rules: &[ServiceRule], verdicts: &BTreeMap<String, bool>) -> Vec<Endpoint> {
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
                Some(local) if *local.rule == *rule => local.announce(state),
                _ => rule.endpoint.clone(),
            };
            endpoint.service.state = state;
            all.push(endpoint);
        }

        let kept =
            self.entries().filter(|(_, rule)| rule.source != Source::File && !rule.is_shadowed_by(rules));
        all.extend(kept.map(|(entry, _)| entry.endpoint.clone()));
        all
    }

    /// The instances with their sources. Each twin is one of its own here.
    pub(super) fn with_sources(&self) -> impl Iterator<Item = (Endpoint, &Source)> {
        self.all.iter().map(|local| (self.announce(local), &local.rule.source))
    }

    /// The one of them with this ID.
    pub(super) fn with_source(&self, id: &str) -> Option<(Endpoint, &Source)> {
        let local = self.all.iter().find(|local| local.rule.endpoint.id == id)?;
        Some((self.announce(local), &local.rule.source))
    }

    /// Those of them that the tag carries if it has room.
    pub(super) fn for_tag(&self) -> Vec<Endpoint> {
        let configured = self.all.iter().take_while(|local| local.rule.source == Source::File);
        let ids: BTreeSet<&str> = for_tag(configured.clone().map(|local| &*local.rule))
            .into_iter()
            .map(|rule| &*rule.endpoint.id)
            .collect();
        let chosen = configured.filter(|local| ids.contains(&*local.rule.endpoint.id));
        chosen.map(|local| self.announce(local)).collect()
    }

    fn announce(&self, local: &LocalService) -> Endpoint {
        local.announce(self.state(local))
    }

    fn state(&self, local: &LocalService) -> State {
        if self.drains.cover(&local.rule) { State::Drained } else { local.health() }
    }

    /// The drains that are in force, each with the name of its service or the label of its instance.
    pub(super) fn named_drains(&self) -> impl Iterator<Item = (String, SavedDrain)> {
        let instances: Vec<_> = self.instances().collect();
        self.drains.iter().filter_map(move |(target, saved)| {
            if !target.starts_with(INSTANCE_MARK) {
                return Some((target, saved));
            }
            let local = instances.iter().find(|local| applies(&target, saved.kind, &local.rule))?;
            Some((local.instance_label.clone(), saved))
        })
    }

    /// The service that a target belongs to.
    pub(super) fn service_of(&self, target: &str) -> Option<&str> {
        Some(&self.meant(target).next()?.rule.endpoint.service.name)
    }

    /// An operator who names any twin means the instance that they all are.
    fn resolve(&self, target: &str) -> String {
        let twin = self.all.iter().find(|local| applies(target, DrainKind::OneRegistration, &local.rule));
        match twin {
            Some(twin) if !self.all.iter().any(|local| covers(target, &local.rule)) => {
                target_of(twin.rule.instance_id())
            }
            _ => target.to_owned(),
        }
    }

    fn meant(&self, target: &str) -> impl Iterator<Item = &LocalService> + use<'_> {
        let target = self.resolve(target);
        self.instances().filter(move |local| covers(&target, &local.rule))
    }

    /// The kind of the drain that keeps this target out of service, if there is one.
    pub(super) fn drain_kind(&self, target: &str) -> Option<DrainKind> {
        let is_covered = || self.meant(target).any(|local| self.drains.cover(&local.rule));
        self.drains.kind(&self.resolve(target)).or_else(|| is_covered().then_some(DrainKind::Ordinary))
    }

    /// Drains a service or an instance, or ends its drain. `Err` says that there is none.
    pub(super) fn drain(
        &mut self,
        target: &Text,
        drain: Option<Drain>,
        reason: &DrainReason,
        kind: DrainKind,
        cx: &Cx<'_>,
    ) -> Result<(), String> {
        let name = target.to_string();
        if self.meant(&name).next().is_none() && !self.drains.has(&name) {
            return Err(self.unknown(target));
        }

        match drain {
            Some(drain) => {
                let key = if kind == DrainKind::OneRegistration { name.clone() } else { self.resolve(&name) };
                let is_new = !self.drains.has(&key);
                self.drains.set(&key, &name, drain, reason, kind, Now::of(cx));
                for local in self.all.iter_mut().filter(|local| is_new && applies(&key, kind, &local.rule)) {
                    if local.rule.source != Source::File {
                        local.is_expected = local.health() != State::Ill;
                    }
                }
            }
            None => {
                for ended in self.ended_with(&name, kind) {
                    self.end_drain(&ended, cx.clock.now);
                }
            }
        }
        self.match_drains(cx);
        Ok(())
    }

    /// The drains that end at a request of this kind. Only an operator ends the maintenance of other twins.
    fn ended_with(&self, target: &str, kind: DrainKind) -> Vec<String> {
        let shared = self.resolve(target);
        let is_alone = |target: &str| self.drains.kind(target) == Some(DrainKind::OneRegistration);
        match kind {
            DrainKind::OneRegistration if is_alone(&shared) => vec![target.to_owned()],
            DrainKind::OneRegistration => vec![target.to_owned(), shared],
            DrainKind::Ordinary if shared.starts_with(INSTANCE_MARK) => {
                let twins = self.all.iter().filter(|local| covers(&shared, &local.rule));
                let mut all: Vec<_> = twins.map(|local| target_of(&local.rule.endpoint.id)).collect();
                all.retain(|target| is_alone(target));
                all.push(shared);
                all
            }
            DrainKind::Ordinary | DrainKind::ByLoopback => vec![shared],
        }
    }

    /// Services are changed during a drain, so earlier results say nothing.
    fn end_drain(&mut self, target: &str, now: Instant) {
        let Some(kind) = self.drains.kind(target) else { return };
        self.drains.end(target);
        self.all
            .iter_mut()
            .filter(|local| applies(target, kind, &local.rule))
            .for_each(|local| local.reset(now));
    }

    fn unknown(&self, target: &Text) -> String {
        let rules = self.all.iter().map(|local| &*local.rule);
        let (kind, name, known): (_, _, BTreeSet<&str>) = match target.strip_prefix(&[INSTANCE_MARK as u8]) {
            Some(id) => ("instance", id, rules.map(ServiceRule::instance_id).collect()),
            None => ("service", &**target, rules.map(|rule| &*rule.endpoint.service.name).collect()),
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
        let target = &*self.resolve(target);
        let meant = || self.instances().filter(|local| target.is_empty() || covers(target, &local.rule));
        let is_served = target.is_empty() || meant().any(|local| self.state(local) == State::Well);
        let is_awaited =
            |local: &&LocalService| !is_served || local.is_expected && self.state(local) != State::Drained;
        let states = meant().filter(is_awaited).map(|local| (&*local.instance_label, self.state(local)));
        states.filter(|(_, state)| *state != State::Well).collect()
    }

    /// Whether any instance of this target is healthy, if it has one.
    pub(super) fn serves(&self, target: &str) -> Option<bool> {
        self.meant(target).map(|local| self.state(local) == State::Well).max()
    }
}

/// Takes out the instance that has the label of this rule. Instances keep their order, so it is usually the first.
fn take_predecessor(all: &mut VecDeque<LocalService>, rule: &Arc<ServiceRule>) -> Option<LocalService> {
    if let Some(unchanged) = all.pop_front_if(|local| Arc::ptr_eq(&local.rule, rule)) {
        return Some(unchanged);
    }

    let has_label = |local: &LocalService| local.label() == rule.checks[0].name;
    // A container may have been renamed to the name of one that has just gone.
    let same_run = all.iter().position(|local| has_label(local) && run_of(&local.rule) == run_of(rule));
    let position = same_run.or_else(|| all.iter().position(has_label))?;
    all.remove(position)
}

/// Whether a socket of this host serves the instance.
pub(super) fn has_own_socket(rule: &ServiceRule) -> bool {
    rule.endpoint.is_port_of_host() && !matches!(rule.source, Source::Container { .. })
}

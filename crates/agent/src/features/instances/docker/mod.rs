//! The containers of this host, from all of its daemons.
//!
//! [`engine`] talks to one daemon, [`container`] follows one container, and [`labels`] says what it asks for. This file adds
//! what depends on several containers: who has a port, and what a reference with `@docker` means.

mod api;
mod container;
mod engine;
mod labels;
mod ports;
pub mod preview;
mod service_tags;
mod traefik;

#[cfg(test)]
mod tests;

pub(crate) use self::container::Note;
pub(super) use self::container::SavedContainer;

use self::api::Config;
use self::container::Container;
use self::engine::Engine;
use super::admission::Candidate;
use super::retired::next_search;
use crate::cx::Cx;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_config::entry::docker::DockerRule;
use villein_core::time::Instant;
use villein_model::drain::{Removal, fingerprint};
use villein_model::service::Instance;

/// The labels of images, by their IDs. Docker may drop an image that a running container still uses.
pub(super) type SavedImages = BTreeMap<String, Config>;

/// Each engine has this many numbers for its requests.
const REQUEST_NUMBERS: u64 = 1 << 40;

#[derive(Debug, Default)]
pub(crate) struct Docker {
    rule: Option<DockerRule>,
    engines: Vec<Engine>,
    /// Where the numbers of the next engine's requests begin.
    next_numbers: u64,
    /// The references with `@docker` that an announced instance has defined. They stay so while that one is replaced, because
    /// Traefik drops a router on which replicas disagree.
    pub(super) resolved: BTreeSet<String>,
    /// When the catalog is searched again for the other references, if there are any.
    next_search: Option<Instant>,
}

impl Docker {
    /// Applies the settings. The containers of a daemon that is no longer named are forgotten.
    pub(super) fn configure(&mut self, cx: &mut Cx<'_>) {
        if cx.settings.dynamic.docker == self.rule {
            return;
        }
        self.rule.clone_from(&cx.settings.dynamic.docker);
        let mut old: Vec<_> =
            self.engines.drain(..).map(|engine| (engine.socket.clone(), engine.close(cx))).collect();
        let Some(DockerRule { sockets, trusts_images }) = &self.rule else { return };
        for socket in sockets {
            // A new path may lead to the same daemon.
            let at = old
                .iter()
                .position(|(known, _)| known == socket)
                .or_else(|| old.iter().position(|(known, _)| !sockets.contains(known)));
            let containers = at.map_or_default(|at| old.remove(at).1);
            self.engines.push(Engine::new(socket.clone(), *trusts_images, self.next_numbers, containers));
            self.next_numbers += REQUEST_NUMBERS;
        }
        self.on_tick(cx);
    }

    pub(super) fn restore(
        &mut self,
        saved: BTreeMap<String, SavedContainer>,
        images: &SavedImages,
        resolved: BTreeSet<String>,
        now: Instant,
    ) {
        self.resolved = resolved;
        for engine in &mut self.engines {
            engine.images = images.iter().map(|(id, config)| (id.clone(), Some(config.clone()))).collect();
        }
        for (id, saved) in saved {
            let at = self.engines.iter().position(|engine| engine.socket == saved.socket).unwrap_or(0);
            if let Some(engine) = self.engines.get_mut(at) {
                engine.containers.insert(id, Container::restored(saved, now));
            }
        }
    }

    pub(super) fn saved(&self) -> BTreeMap<String, SavedContainer> {
        let all =
            self.engines.iter().flat_map(|engine| engine.containers.iter().map(move |one| (engine, one)));
        all.filter_map(|(engine, (id, container))| Some((id.clone(), container.saved(&engine.socket)?)))
            .collect()
    }

    pub(super) fn saved_images(&self) -> SavedImages {
        self.engines
            .iter()
            .flat_map(|engine| &engine.images)
            .filter_map(|(id, config)| Some((id.clone(), config.clone()?)))
            .collect()
    }

    /// Whether a daemon has not been read yet. One that fails is not awaited if its containers `are_saved`.
    pub(super) fn is_awaited(&self, are_saved: bool) -> bool {
        !self.engines.iter().all(|engine| engine.is_read || are_saved && engine.failure().is_some())
    }

    /// Whether the instances may have changed since the last call.
    pub(super) fn take_changed(&mut self, cx: &Cx<'_>) -> bool {
        let mut has_changed = false;
        for engine in self.engines.iter_mut().filter(|engine| engine.has_changed) {
            (engine.has_changed, has_changed) = (false, true);
            engine.retired.extend(engine.containers.values_mut().flat_map(|one| one.take_retired(false)));
        }
        if has_changed || self.next_search.is_some_and(|at| at <= cx.clock.now) {
            has_changed |= self.resolve(cx);
        }
        has_changed
    }

    /// Looks for the definitions of the references with `@docker`. Returns whether it has found one.
    fn resolve(&mut self, cx: &Cx<'_>) -> bool {
        let requests = || {
            self.engines.iter().flat_map(|engine| engine.containers.values()).flat_map(Container::requests)
        };
        let wanted: BTreeSet<String> =
            requests().flat_map(|one| traefik::references(&one.tags)).map(|(_, target)| target).collect();
        self.resolved.retain(|target| wanted.contains(target));
        let before = self.resolved.len();
        if before < wanted.len() {
            self.resolved.extend(
                requests()
                    .flat_map(|one| traefik::definitions(&one.name, &one.tags))
                    .filter(|one| wanted.contains(one)),
            );
        }
        if self.resolved.len() < wanted.len() && self.next_search.is_none_or(|at| at <= cx.clock.now) {
            for definition in cx.services.all().map(Instance::definition).collect::<BTreeSet<_>>() {
                self.resolved.extend(
                    traefik::definitions(definition.service(), &definition.tags())
                        .filter(|one| wanted.contains(one)),
                );
            }
            self.next_search = Some(next_search(cx));
        }
        self.next_search.take_if(|_| self.resolved.len() == wanted.len());
        self.resolved.len() > before
    }

    /// The services of the containers that were stopped on purpose since the last call.
    pub(super) fn take_retired(&mut self) -> Vec<String> {
        self.engines.iter_mut().flat_map(|engine| engine.retired.drain(..)).collect()
    }

    pub(super) fn take_removed(&mut self) -> impl Iterator<Item = Removal> {
        self.engines.iter_mut().flat_map(|engine| engine.removed.drain(..))
    }

    /// The daemons that do not answer, each with the time since when, and the reason.
    pub(crate) fn failures(&self) -> impl Iterator<Item = (&'static str, &(Instant, String))> {
        self.engines.iter().filter_map(|engine| Some((engine.name(), engine.failure()?)))
    }

    /// What the operator should know about containers, by their names.
    pub(crate) fn notes(&self, cx: &Cx<'_>) -> impl Iterator<Item = (&str, Note)> {
        self.containers()
            .flat_map(|(_, one)| one.notes(&self.resolved, cx).into_iter().map(|note| (&*one.name, note)))
    }

    /// The names of the containers, by the fingerprints of their IDs.
    pub(crate) fn names(&self) -> BTreeMap<u64, &str> {
        self.containers().map(|(id, one)| (fingerprint(id), one.name.as_str())).collect()
    }

    fn containers(&self) -> impl Iterator<Item = (&String, &Container)> {
        self.engines.iter().flat_map(|engine| &engine.containers)
    }

    /// All instances. A container that has crashed, or is not verified, loses its own to one that has taken its port.
    pub(super) fn instances(&self, own: IpAddr) -> Vec<Candidate> {
        let of = |is_certain: bool| {
            let containers = self
                .containers()
                .filter(move |(_, one)| (one.is_verified && !one.has_crashed()) == is_certain);
            containers.flat_map(move |(id, container)| container.instances(id, own))
        };
        let place = |one: &Candidate| {
            one.as_ref().ok().map(|rule| (rule.endpoint.address, rule.endpoint.service.port))
        };
        let mut all: Vec<Candidate> = of(true).collect();
        let taken: BTreeSet<_> = all.iter().filter_map(place).collect();
        all.extend(of(false).filter(|one| place(one).is_none_or(|place| !taken.contains(&place))));
        for rule in all.iter_mut().flatten() {
            traefik::rewrite(&mut rule.endpoint.service.tags, &self.resolved);
        }
        all
    }

    pub(super) fn ping_before_exit(&mut self, cx: &mut Cx<'_>) {
        self.engines.iter_mut().for_each(|engine| engine.ping_before_exit(cx));
    }

    pub(crate) fn delays_exit(&self) -> bool {
        self.engines.iter().any(Engine::delays_exit)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.engines.iter().filter_map(Engine::deadline).chain(self.next_search).min()
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.engines.iter_mut().for_each(|engine| engine.on_tick(cx));
    }

    pub(super) fn on_data(&mut self, id: u64, bytes: &[u8], cx: &mut Cx<'_>) {
        self.engines.iter_mut().for_each(|engine| engine.on_data(id, bytes, cx));
    }

    pub(super) fn on_end(&mut self, id: u64, error: Option<&str>, cx: &mut Cx<'_>) {
        self.engines.iter_mut().for_each(|engine| engine.on_end(id, error, cx));
    }
}

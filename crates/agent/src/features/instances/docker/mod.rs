//! The containers of this host, from Docker's Engine API.
//!
//! The list of containers is the truth. An event, a timer or a new connection prompts a round: a listing, and then an
//! inspection of each container that has changed. Events only add what the list cannot say: that a stop has begun.
//!
//! Invariants: one request is under way beside the stream of events. While Docker does not answer, nothing changes.

mod api;
mod container;
mod labels;

#[cfg(test)]
mod tests;

pub(crate) use self::container::Note;
pub(super) use self::container::SavedContainer;

use self::api::{Config, Details, Event, Image, Query, Summary};
use self::container::Container;
use self::labels::Labels;
use super::admission::Candidate;
use crate::config::entry::docker::DockerRule;
use crate::cx::Cx;
use crate::limits::{DOCKER_LISTING, DOCKER_RESPONSE, DOCKER_RETRY, DOCKER_TIMEOUT};
use crate::model::drain::{Removal, fingerprint};
use crate::text::escape;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_core::note::Level;
use villein_core::time::Instant;

/// The labels of images, by their IDs. Docker may drop an image that a running container still uses.
pub(super) type SavedImages = BTreeMap<String, Config>;

/// What is known of Docker, and the conversation with it.
#[derive(Debug, Default)]
pub(crate) struct Docker {
    rule: Option<DockerRule>,
    containers: BTreeMap<String, Container>,
    /// The configuration of each image that a labelled container uses; `None` if the image is gone.
    images: BTreeMap<String, Option<Config>>,
    last_id: u64,
    /// The stream of events, or the time to open it.
    events: Option<Exchange>,
    next_events: Instant,
    request: Option<Exchange>,
    /// The containers that the present round has yet to inspect, with their signatures, and one that waits for its image.
    queue: Vec<(String, String)>,
    inspected: Option<(String, Details)>,
    next_round: Instant,
    is_read: bool,
    has_changed: bool,
    /// Removals that have not been passed on. The drain of a container whose event is missed expires by itself.
    pub(super) removed: Vec<Removal>,
    /// Why the last listing has failed, and why the stream has, each since when.
    failures: [Option<(Instant, String)>; 2],
}

/// One request with its response so far.
#[derive(Debug)]
struct Exchange {
    id: u64,
    query: Query,
    bytes: Vec<u8>,
    /// Time to give up; `None` once a stream has begun.
    until: Option<Instant>,
}

impl Docker {
    /// Applies the settings. The containers of another daemon are forgotten.
    pub(super) fn configure(&mut self, cx: &mut Cx<'_>) {
        let rule = cx.settings.dynamic.docker.clone();
        if rule == self.rule {
            return;
        }
        for exchange in [self.events.take(), self.request.take()].into_iter().flatten() {
            cx.out.unix_close(exchange.id);
        }
        // If only the path has changed, the next listing decides.
        let containers = if rule.is_some() { std::mem::take(&mut self.containers) } else { BTreeMap::new() };
        *self = Docker { rule, containers, last_id: self.last_id, has_changed: true, ..Docker::default() };
        self.on_gap();
        self.on_tick(cx);
    }

    pub(super) fn restore(
        &mut self,
        saved: BTreeMap<String, SavedContainer>,
        images: SavedImages,
        now: Instant,
    ) {
        if self.rule.is_some() {
            self.images = images.into_iter().map(|(id, config)| (id, Some(config))).collect();
            self.containers =
                saved.into_iter().map(|(id, saved)| (id, Container::restored(saved, now))).collect();
        }
    }

    pub(super) fn saved(&self) -> BTreeMap<String, SavedContainer> {
        self.containers.iter().filter_map(|(id, container)| Some((id.clone(), container.saved()?))).collect()
    }

    pub(super) fn saved_images(&self) -> SavedImages {
        self.images.iter().filter_map(|(id, config)| Some((id.clone(), config.clone()?))).collect()
    }

    /// Whether Docker is off, or all of its containers have been read once.
    pub(super) fn is_read(&self) -> bool {
        self.rule.is_none() || self.is_read
    }

    /// Whether the instances may have changed since the last call.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Since when Docker does not answer, and why.
    pub(crate) fn failure(&self) -> Option<&(Instant, String)> {
        self.failures.iter().flatten().next()
    }

    /// The containers that may be meant to be announced and are not, for a reason that is no error.
    pub(crate) fn notes(&self) -> impl Iterator<Item = (&str, &Note)> {
        self.containers.values().filter_map(|container| Some((&*container.name, container.note.as_ref()?)))
    }

    /// All instances. A crashed container loses its own to one that has taken its port.
    pub(super) fn instances(&self, own: IpAddr) -> Vec<Candidate> {
        let of = |has_crashed: bool| {
            let containers =
                self.containers.iter().filter(move |(_, container)| container.has_crashed() == has_crashed);
            containers.flat_map(move |(id, container)| container.instances(id, own))
        };
        let place = |one: &Candidate| {
            one.as_ref().ok().map(|rule| (rule.endpoint.address, rule.endpoint.service.port))
        };
        let mut all: Vec<Candidate> = of(false).collect();
        let taken: BTreeSet<_> = all.iter().filter_map(place).collect();
        all.extend(of(true).filter(|one| place(one).is_none_or(|place| !taken.contains(&place))));
        all
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.rule.as_ref()?;
        let events = self.events.as_ref().map_or(Some(self.next_events), |events| events.until);
        let request =
            self.request.as_ref().map_or(self.may_list().then_some(self.next_round), |request| request.until);
        let survivals = self.containers.values().filter_map(|container| container.signaled_until);
        events.into_iter().chain(request).chain(survivals).min()
    }

    /// A listing waits for the stream, so that no change falls between the two.
    fn may_list(&self) -> bool {
        self.failures[1].is_some() || self.events.as_ref().is_some_and(|events| events.until.is_none())
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        if self.deadline().is_none_or(|due| due > now) {
            return;
        }
        let late = [&self.events, &self.request]
            .into_iter()
            .flatten()
            .filter(|one| one.until.is_some_and(|at| at <= now));
        for id in late.map(|exchange| exchange.id).collect::<Vec<_>>() {
            self.abort(id, "timed out", cx);
        }
        for container in
            self.containers.values_mut().filter(|one| one.signaled_until.is_some_and(|at| at <= now))
        {
            container.on_survived();
            (self.next_round, self.has_changed) = (now, true);
        }
        if self.events.is_none() && self.next_events <= now {
            self.events = self.send(Query::Events, cx);
        }
        if self.request.is_none() && self.may_list() && self.next_round <= now {
            self.next_round = now + DOCKER_LISTING;
            self.request = self.send(Query::List, cx);
        }
    }

    fn send(&mut self, query: Query, cx: &mut Cx<'_>) -> Option<Exchange> {
        self.last_id += 1;
        let (id, socket) = (self.last_id, self.rule.as_ref()?.socket.as_os_str().as_encoded_bytes().to_vec());
        cx.out.unix_request(id, socket, query.request());
        Some(Exchange { id, query, bytes: Vec::new(), until: Some(cx.clock.now + DOCKER_TIMEOUT) })
    }

    fn abort(&mut self, id: u64, why: &str, cx: &mut Cx<'_>) {
        cx.out.unix_close(id);
        self.on_end(id, Some(why), cx);
    }

    pub(super) fn on_data(&mut self, id: u64, bytes: &[u8], cx: &mut Cx<'_>) {
        let Some(exchange) =
            [&mut self.events, &mut self.request].into_iter().flatten().find(|one| one.id == id)
        else {
            return;
        };
        exchange.bytes.extend_from_slice(bytes);
        if exchange.bytes.len() > DOCKER_RESPONSE {
            self.abort(id, &format!("its answer is longer than {} MiB", DOCKER_RESPONSE >> 20), cx);
        } else if exchange.query == Query::Events && bytes.contains(&b'\n') {
            self.read_events(cx);
        }
    }

    fn read_events(&mut self, cx: &mut Cx<'_>) {
        let Some(stream) = &mut self.events else { return };
        let has_begun = stream.until.is_none();
        if !has_begun {
            // Any other status is reported with its body, when that has ended.
            let Some((200, body)) = api::split(&stream.bytes) else { return };
            (stream.bytes, stream.until) = (body.to_vec(), None);
        }
        let end = stream.bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = stream.bytes.drain(..end).collect();
        if !has_begun {
            self.on_gap();
            self.set_failure(1, None, cx);
        }
        for event in
            lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Event>(line).ok())
        {
            if event.action == "destroy" {
                self.containers.remove(&event.actor.id);
                self.removed.push(Removal::Container(fingerprint(&event.actor.id)));
            } else {
                self.containers.entry(event.actor.id.clone()).or_default().on_event(&event, cx.clock.now);
            }
            self.has_changed = true;
        }
        self.next_round = cx.clock.now;
    }

    /// Notes that events may have been missed.
    fn on_gap(&mut self) {
        for container in self.containers.values_mut() {
            container.signature.clear();
            (container.is_watched, container.unreadable) = (false, None);
        }
    }

    pub(super) fn on_end(&mut self, id: u64, error: Option<&str>, cx: &mut Cx<'_>) {
        let error = error.map(|why| escape::line(why.as_bytes()).into_owned());
        if let Some(Exchange { bytes, until, .. }) = self.events.take_if(|events| events.id == id) {
            let refusal =
                api::split(&bytes).filter(|_| until.is_some()).map(|(code, body)| api::refusal(code, body));
            self.next_events = cx.clock.now + DOCKER_RETRY;
            self.containers.values_mut().for_each(|container| container.is_watched = false);
            self.set_failure(
                1,
                error.or(refusal).or_else(|| Some("it closed the connection".to_owned())),
                cx,
            );
        } else if let Some(Exchange { query, bytes, .. }) = self.request.take_if(|request| request.id == id) {
            let is_list = query == Query::List;
            let failure = error.map_or_else(|| self.on_response(query, &bytes, cx), Err).err();
            if let Some(why) = &failure {
                (self.next_round, self.inspected) = (cx.clock.now + DOCKER_RETRY, None);
                // One container that Docker cannot inspect must not hide or delay the others.
                if let Some((id, _)) = self.queue.pop() {
                    self.containers.entry(id).or_default().on_unreadable(why, cx.clock.now);
                    self.has_changed = true;
                }
            }
            if is_list {
                self.set_failure(0, failure, cx);
            }
            self.is_read |= self.failures[0].is_none() && self.queue.is_empty();
            self.inspect_next(cx);
        }
    }

    fn on_response(&mut self, query: Query, bytes: &[u8], cx: &Cx<'_>) -> Result<(), String> {
        match query {
            Query::List => {
                let list: Vec<Summary> = api::decode(bytes)?.ok_or_else(|| api::refusal(404, b""))?;
                self.on_list(&list, cx.clock.now);
            }
            Query::Container(id) => {
                self.inspected = api::decode(bytes)?.map(|details| (id.clone(), details));
                if self.inspected.is_none() {
                    self.has_changed |= self.containers.remove(&id).is_some();
                    self.queue.pop();
                }
            }
            Query::Image(id) => {
                let image = api::decode::<Image>(bytes)?;
                self.images.insert(id, image.map(|image| labels::relevant(image.config)));
            }
            Query::Events => {}
        }
        if self.missing_image().is_none()
            && let Some((id, details)) = self.inspected.take()
        {
            self.queue.pop();
            let image = self.images.get(&details.image).map(|image| image.as_ref().ok_or(())).transpose();
            // An event may have removed it meanwhile.
            if let Some(container) = self.containers.get_mut(&id) {
                container.on_details(&details, image, cx.settings.node.addr.ip());
                container.is_watched |= details.state.status == "running" && self.failures[1].is_none();
                self.has_changed = true;
            }
        }
        Ok(())
    }

    fn on_list(&mut self, list: &[Summary], now: Instant) {
        let is_outdated = self.next_round <= now;
        let ids: BTreeSet<&String> = list.iter().map(|summary| &summary.id).collect();
        let count = self.containers.len();
        // One that only an event has named may be newer than the list.
        self.containers.retain(|id, container| ids.contains(id) || is_outdated && container.name.is_empty());
        self.has_changed |= self.containers.len() != count;
        let images: BTreeSet<&String> = list.iter().map(|summary| &summary.image).collect();
        self.images.retain(|id, _| images.contains(id));
        for summary in list {
            let is_up = ["running", "paused", "restarting"].contains(&&*summary.state);
            let known = self.containers.get(&summary.id);
            let is_current = known.is_some_and(|known| known.signature == summary.signature());
            let retry = known.and_then(|known| Some(known.unreadable.as_ref()?.retry));
            if !is_current
                && (is_up || known.is_some_and(Container::matters))
                && retry.is_none_or(|at| at <= now)
            {
                self.containers.entry(summary.id.clone()).or_default().learn_name(&summary.names);
                let place = if retry.is_some() { 0 } else { self.queue.len() };
                self.queue.insert(place, (summary.id.clone(), summary.signature()));
            }
        }
    }

    /// The image whose labels must be known before the inspected container can be judged.
    fn missing_image(&self) -> Option<String> {
        let (_, details) =
            self.inspected.as_ref().filter(|_| self.rule.as_ref().is_some_and(|rule| !rule.trusts_images))?;
        let labels = Labels::of(&details.config, None);
        (labels.may_take_part() && !self.images.contains_key(&details.image)).then(|| details.image.clone())
    }

    fn inspect_next(&mut self, cx: &mut Cx<'_>) {
        let query = self.missing_image().map(Query::Image).or_else(|| {
            let (id, signature) = self.queue.last()?;
            // An event that arrives from now on clears it again.
            self.containers.entry(id.clone()).or_default().signature.clone_from(signature);
            Some(Query::Container(id.clone()))
        });
        self.request = query.and_then(|query| self.send(query, cx));
    }

    /// Records the outcome of a listing (0) or of the stream (1), and logs when Docker goes or comes back.
    fn set_failure(&mut self, which: usize, why: Option<String>, cx: &mut Cx<'_>) {
        let had_failed = self.failure().is_some();
        let since = self.failures[which].as_ref().map_or(cx.clock.now, |(since, _)| *since);
        self.failures[which] = why.map(|why| (since, why));
        match (had_failed, self.failure()) {
            (false, Some((_, why))) => {
                cx.log(
                    Level::Warn,
                    "agent",
                    &format!("Docker does not answer, so its containers stay as they are: {why}"),
                );
            }
            (true, None) => cx.log(Level::Info, "agent", "Docker answers again"),
            _ => {}
        }
    }
}

//! The containers of one daemon, Docker or Podman, from its Engine API.
//!
//! The list of containers is the truth. An event, a timer or a new connection prompts a round: a listing, and then an
//! inspection of each container that has changed. Events only add what the list cannot say: that a stop has begun. For
//! that alone, a new stream also replays the events of the last minutes.
//!
//! Invariants: one request is under way beside the stream of events. While the daemon does not answer, its containers stay,
//! but are not verified.

use std::collections::{BTreeMap, BTreeSet};

use super::api::{self, Config, Daemon, Details, Event, Image, LibpodDetails, Query, Summary};
use super::container::Container;
use super::labels::{self, Labels};
use crate::cx::Cx;
use crate::limits::{DOCKER_LISTING, DOCKER_STOPPING};
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::drain::{Removal, fingerprint};
use villein_model::text::escape;

/// Time for one answer of Docker.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for Docker to answer an agent whose container is stopped. Under socket activation, a daemon that stops refuses nothing.
const DOCKER_LAST_PING: Duration = Duration::from_secs(2);

/// Time for which that agent then stays, so that the others learn that its containers are out. Docker kills it after 10 s.
const DOCKER_LINGER: Duration = Duration::from_secs(1);

/// Pause after Docker has failed.
const DOCKER_RETRY: Duration = Duration::from_secs(1);

/// Interval at which Podman's containers are listed while one is announced. No event says that a stop has begun.
const PODMAN_LISTING: Duration = Duration::from_secs(2);

/// Bytes of one answer or event of Docker: the list of several thousand containers.
const DOCKER_RESPONSE: usize = 16 << 20;

/// What is known of one daemon, and the conversation with it.
#[derive(Debug, Default)]
pub(super) struct Engine {
    pub(super) socket: String,
    trusts_images: bool,
    daemon: Daemon,
    pub(super) containers: BTreeMap<String, Container>,
    /// The configuration of each image that a labelled container uses; `None` if the image is gone.
    pub(super) images: BTreeMap<String, Option<Config>>,
    last_id: u64,
    /// The stream of events or the ping before it, or the time to open it.
    events: Option<Exchange>,
    next_events: Instant,
    /// The Unix time at which the stream was requested, if it begins with earlier events.
    replays_until: Option<i64>,
    request: Option<Exchange>,
    /// The ping of an agent that is about to exit, and the time until which the result spreads if it has failed.
    last_ping: Option<Exchange>,
    lingers_until: Option<Instant>,
    /// The containers that the present round has yet to inspect, with their signatures, and one that waits for its image.
    queue: Vec<(String, String)>,
    inspected: Option<(String, Details)>,
    /// Whether Podman has yet to say if that one was stopped.
    lacks_stop_reason: bool,
    /// Whether its image has yet to be looked for under its name, should it be gone.
    may_find_image: bool,
    next_round: Instant,
    /// Whether all of its containers have been read once.
    pub(super) is_read: bool,
    /// Whether the instances may have changed.
    pub(super) has_changed: bool,
    /// The services of containers that were removed on purpose, until they are passed on.
    pub(super) retired: Vec<String>,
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

impl Engine {
    /// The numbers of its requests follow `last_id`. The next listing decides about the `containers`.
    pub(super) fn new(
        socket: String,
        trusts_images: bool,
        last_id: u64,
        containers: BTreeMap<String, Container>,
    ) -> Engine {
        let mut engine = Engine { socket, trusts_images, containers, last_id, ..Engine::default() };
        engine.on_gap();
        engine
    }

    /// Ends the conversation, and returns the containers.
    pub(super) fn close(self, cx: &mut Cx<'_>) -> BTreeMap<String, Container> {
        for exchange in [self.events, self.request].into_iter().flatten() {
            cx.out.unix_close(exchange.id);
        }
        self.containers
    }

    pub(super) fn name(&self) -> &'static str {
        if self.daemon.podman.is_some() { "Podman" } else { "Docker" }
    }

    /// Since when it does not answer, and why.
    pub(super) fn failure(&self) -> Option<&(Instant, String)> {
        self.failures.iter().flatten().next()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let events = self.events.as_ref().map_or(Some(self.next_events), |events| events.until);
        let request =
            self.request.as_ref().map_or(self.may_list().then_some(self.next_round), |request| request.until);
        let survivals = self.containers.values().filter_map(|container| container.signaled_until);
        let exit = self.last_ping.as_ref().map_or(self.lingers_until, |ping| ping.until);
        events.into_iter().chain(request).chain(survivals).chain(exit).min()
    }

    /// Finds out whether the agent is stopped alone. A daemon that stops closes its socket before it signals its containers.
    pub(super) fn ping_before_exit(&mut self, cx: &mut Cx<'_>) {
        let until = Some(cx.clock.now + DOCKER_LAST_PING);
        self.last_ping = Some(Exchange { until, ..self.send(Query::Ping, cx) });
    }

    pub(super) fn delays_exit(&self) -> bool {
        self.last_ping.is_some() || self.lingers_until.is_some()
    }

    /// Without an agent, no check would notice that a container has ended, or that another one has its port.
    fn on_last_ping(&mut self, response: &[u8], cx: &mut Cx<'_>) {
        if api::split(response).is_some_and(|(status, _)| status < 500) {
            return;
        }
        cx.log(
            Level::Warn,
            "agent",
            &format!("{} is stopping, so its containers go out of service", self.name()),
        );
        self.containers.values_mut().for_each(Container::on_docker_stopping);
        (self.has_changed, self.lingers_until) = (true, Some(cx.clock.now + DOCKER_LINGER));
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
        self.lingers_until.take_if(|until| *until <= now);
        let late = [&self.events, &self.request, &self.last_ping]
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
            self.events = Some(self.send(Query::Ping, cx));
        }
        if self.request.is_none() && self.may_list() && self.next_round <= now {
            self.next_round = now + DOCKER_LISTING;
            self.request = Some(self.send(Query::List, cx));
        }
    }

    fn send(&mut self, query: Query, cx: &mut Cx<'_>) -> Exchange {
        self.last_id += 1;
        cx.out.unix_request(self.last_id, self.socket.clone().into(), query.request(&self.daemon));
        Exchange { id: self.last_id, query, bytes: Vec::new(), until: Some(cx.clock.now + DOCKER_TIMEOUT) }
    }

    fn abort(&mut self, id: u64, why: &str, cx: &mut Cx<'_>) {
        cx.out.unix_close(id);
        self.on_end(id, Some(why), cx);
    }

    pub(super) fn on_data(&mut self, id: u64, bytes: &[u8], cx: &mut Cx<'_>) {
        let Some(exchange) = [&mut self.events, &mut self.request, &mut self.last_ping]
            .into_iter()
            .flatten()
            .find(|one| one.id == id)
        else {
            return;
        };
        exchange.bytes.extend_from_slice(bytes);
        if exchange.bytes.len() > DOCKER_RESPONSE {
            self.abort(id, &format!("its answer is longer than {} MiB", DOCKER_RESPONSE >> 20), cx);
        } else if matches!(exchange.query, Query::Events { .. }) && bytes.contains(&b'\n') {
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
        // After the clock has been set back, new events have earlier times too.
        let past = 1..self.replays_until.filter(|until| *until <= cx.clock.unix_seconds).unwrap_or(0);
        for event in
            lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Event>(line).ok())
        {
            if past.contains(&event.unix_seconds) {
                self.containers.entry(event.actor.id.clone()).or_default().on_past_event(&event);
            } else if event.action == "destroy" || event.action == "remove" {
                self.forget(&event.actor.id);
                self.removed.push(Removal::Container(fingerprint(&event.actor.id)));
            } else {
                let container = self.containers.entry(event.actor.id.clone()).or_default();
                container.on_event(&event, self.daemon.podman.is_some(), cx.clock.now);
            }
            self.has_changed = true;
        }
        self.next_round = cx.clock.now;
    }

    fn forget(&mut self, id: &str) {
        if let Some(mut container) = self.containers.remove(id) {
            self.retired.extend(container.take_retired(true));
            self.has_changed = true;
        }
    }

    /// A daemon that comes back starts its containers, at other ports, before it answers.
    fn on_away(&mut self, now: Instant) {
        self.next_round = self.next_round.min(now + DOCKER_RETRY);
        for container in self.containers.values_mut() {
            self.has_changed |= container.on_away();
        }
    }

    /// Notes that events may have been missed.
    fn on_gap(&mut self) {
        for container in self.containers.values_mut() {
            container.signature.clear();
            container.unreadable = None;
            container.on_unwatched();
        }
    }

    pub(super) fn on_end(&mut self, id: u64, error: Option<&str>, cx: &mut Cx<'_>) {
        let error = error.map(|why| escape::line(why.as_bytes()).into_owned());
        if let Some(ping) = self.last_ping.take_if(|ping| ping.id == id) {
            self.on_last_ping(&ping.bytes, cx);
        } else if let Some(Exchange { query, bytes, until, .. }) =
            self.events.take_if(|events| events.id == id)
        {
            let response = api::split(&bytes).filter(|_| until.is_some());
            if query == Query::Ping && response.is_some() {
                self.daemon = Daemon::read(&bytes);
                // Podman would read its whole log, and its list shows a stop anyway.
                self.replays_until = self.daemon.podman.is_none().then_some(cx.clock.unix_seconds);
                let since = self
                    .replays_until
                    .map(|now| now.saturating_sub_unsigned(DOCKER_STOPPING.as_secs()).max(1));
                self.events = Some(self.send(Query::Events { since }, cx));
                return;
            }
            // A socket proxy may deny events and still allow listings.
            if !matches!(response, Some((403, _))) {
                self.on_away(cx.clock.now);
            }
            let refusal = response.map(|(code, body)| api::refusal(code, body));
            self.next_events = cx.clock.now + DOCKER_RETRY;
            self.containers.values_mut().for_each(Container::on_unwatched);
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
                if failure.is_some() {
                    self.on_away(cx.clock.now);
                }
                self.set_failure(0, failure, cx);
            }
            self.is_read |= self.failures[0].is_none() && self.queue.is_empty();
            if self.daemon.podman.is_some() && self.containers.values().any(Container::is_announced) {
                self.next_round = self.next_round.min(cx.clock.now + PODMAN_LISTING);
            }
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
                let has_failed =
                    self.inspected.as_ref().is_some_and(|(_, Details { state, .. })| state.exit_code != 0);
                self.lacks_stop_reason = self.daemon.podman.is_some() && has_failed;
                self.may_find_image = true;
                if self.inspected.is_none() {
                    self.forget(&id);
                    self.queue.pop();
                }
            }
            Query::Image(id) => {
                let image = api::decode::<Image>(bytes).map_err(|why| {
                    format!(
                        "{why} for /images: allow that path in the socket proxy, or set docker_image_labels"
                    )
                })?;
                self.images.insert(id, image.map(|image| labels::relevant(image.config)));
            }
            Query::ImageByName { .. } => self.on_image_by_name(bytes),
            Query::Libpod(id) => {
                self.lacks_stop_reason = false;
                // After any `podman kill`, Podman says that the user has stopped the container, also if it crashes later.
                let was_signaled = self.containers.get(&id).is_some_and(|container| container.was_signaled);
                let answer = api::decode::<LibpodDetails>(bytes).ok().flatten().filter(|_| !was_signaled);
                if let Some((_, Details { state, .. })) = &mut self.inspected {
                    // Versions before 5 may not record it, and a socket proxy may deny the question.
                    let is_unknown = answer.is_none() || self.daemon.podman < Some(5);
                    state.is_stopped_by_user = answer.is_some_and(|answer| answer.state.is_stopped_by_user)
                        || is_unknown && state.may_be_stopped();
                }
            }
            Query::Ping | Query::Events { .. } => {}
        }
        if self.follow_up().is_none()
            && let Some((id, details)) = self.inspected.take()
        {
            self.queue.pop();
            let image = self.images.get(&details.image).map(|image| image.as_ref().ok_or(())).transpose();
            // An event may have removed it meanwhile.
            if let Some(container) = self.containers.get_mut(&id) {
                container.on_details(&details, image, cx);
                container.is_watched |= details.state.status == "running" && self.failures[1].is_none();
                self.has_changed = true;
            }
        }
        Ok(())
    }

    /// A build without changes gives an image a new ID, and Docker's containerd store deletes the old one. The manifest covers
    /// the labels, so an image with the container's manifest has those that the container has inherited.
    fn on_image_by_name(&mut self, bytes: &[u8]) {
        self.may_find_image = false;
        if let (Some((_, details)), Ok(Some(image))) = (&self.inspected, api::decode::<Image>(bytes))
            && image.manifest.digest == details.manifest.digest
        {
            self.images.insert(details.image.clone(), Some(labels::relevant(image.config)));
        }
    }

    fn on_list(&mut self, list: &[Summary], now: Instant) {
        let is_outdated = self.next_round <= now;
        let ids: BTreeSet<&String> = list.iter().map(|summary| &summary.id).collect();
        // One that only an event has named may be newer than the list.
        let gone = self
            .containers
            .iter()
            .filter(|(id, one)| !(ids.contains(id) || is_outdated && one.name.is_empty()));
        for id in gone.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.forget(&id);
        }
        let images: BTreeSet<&String> = list.iter().map(|summary| &summary.image).collect();
        self.images.retain(|id, _| images.contains(id));
        for summary in list {
            if let Some(container) =
                self.containers.get_mut(&summary.id).filter(|_| summary.is_stopping() && !is_outdated)
            {
                container.on_stopping(now);
                self.has_changed = true;
            }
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

    /// What else must be known before the inspected container can be judged.
    fn follow_up(&self) -> Option<Query> {
        let (id, details) =
            self.inspected.as_ref().filter(|(_, one)| Labels::of(&one.config, None).may_take_part())?;
        if self.lacks_stop_reason {
            return Some(Query::Libpod(id.clone()));
        }
        match self.images.get(&details.image) {
            _ if self.trusts_images => None,
            None => Some(Query::Image(details.image.clone())),
            Some(None) if self.may_find_image && !details.manifest.digest.is_empty() => {
                Some(Query::ImageByName {
                    name: details.config.image_name.clone(),
                    platform: details.manifest.platform.clone(),
                })
            }
            Some(_) => None,
        }
    }

    fn inspect_next(&mut self, cx: &mut Cx<'_>) {
        let query = self.follow_up().or_else(|| {
            let (id, signature) = self.queue.last()?;
            // An event that arrives from now on clears it again.
            self.containers.entry(id.clone()).or_default().signature.clone_from(signature);
            Some(Query::Container(id.clone()))
        });
        self.request = query.map(|query| self.send(query, cx));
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
                    &format!(
                        "{} does not answer, so its containers stay until a check fails: {why}",
                        self.name()
                    ),
                );
            }
            (true, None) => cx.log(Level::Info, "agent", &format!("{} answers again", self.name())),
            _ => {}
        }
    }
}

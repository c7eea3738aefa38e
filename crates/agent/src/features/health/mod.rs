//! Whether this host and its services take work: not while an operator has drained them, not while a check fails, and not
//! while the machine shuts down.
//!
//! The host stays a member. Its reason travels as the tag [`UNAVAILABLE_TAG`], and its services as [`SERVICES`]. Agents of Serf and of
//! older releases carry both. This part alone sets them: commands and the configuration leave them as they are.
//!
//! Invariant: whenever no change of tags is under way, the tags say what this part knows.

mod check;
mod checks;
pub(crate) mod probe;
mod services;

use self::checks::Checks;
use self::services::Services;
use crate::config::Config;
use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo, RequestId, RequestKind, WorkErrand};
use crate::io::{ChildId, ChildStatus};
use crate::limits::WORK_RETRY;
use crate::model::drain::Drain;
use crate::model::problem::{Problem, Severity, kind};
use crate::model::service::{self, SERVICES, State};
use crate::model::tags::{self, Fitted, TAGS_TOO_LONG_REMEDY, TagChange, UNAVAILABLE_TAG};
use crate::text::escape;
use villein_core::command::{Command, Reply};
use villein_core::member::Tags;
use villein_core::note::Level;
use villein_core::snapshot::Restored;
use villein_core::text::Text;
use villein_core::time::Instant;

/// Word before the time of a drain, in seconds since 1970, in what is kept.
const SINCE: &str = "since ";

/// Readiness of this host to work.
#[derive(Debug, Default)]
pub(crate) struct Health {
    drained: Option<Drain>,
    /// Whether the machine shuts down. That ends with the boot, so nothing keeps it.
    shuts_down: bool,
    checks: Checks,
    services: Services,
    /// Services for which the tags have no room, as the log has named them.
    left_out: String,
    /// Whether checks run: the agent has started, and does not leave.
    is_running: bool,
    /// What an earlier life has kept about this host.
    before: String,
    /// Whether a change of the tag is under way.
    is_publishing: bool,
    /// The last change was refused: the time of the next attempt.
    retry: Option<Instant>,
}

impl Health {
    /// Makes the state of an agent that starts. It keeps the drain of an earlier life, which the snapshot or the tags
    /// file knows, and has the node announce it from the beginning. A host with checks takes no work before they have
    /// succeeded, unless its [surroundings](Health::restore_results) say that it is the same boot.
    pub(crate) fn new(config: &mut Config, restored: &Restored, now: Instant) -> Health {
        let [out, services] = [UNAVAILABLE_TAG, SERVICES]
            .map(|name| config.node.tags.remove(name.as_bytes()).filter(|_| config.tags_file.is_some()));
        let before = if restored.drained.is_empty() {
            let drained = service::read(&services.unwrap_or_default())
                .into_iter()
                .filter(|service| service.state == State::Drained);
            let parts = drained.map(|service| format!("service {} drained", service.name));
            out.map(|out| out.to_string()).into_iter().chain(parts).collect::<Vec<_>>().join("; ")
        } else {
            restored.drained.to_string()
        };
        let checks = Checks::restored(&config.checks, None, now);
        let offered = Services::restored(&config.services, &parts(&before), None, now);
        let work =
            Health { drained: Drain::read(&before), checks, services: offered, before, ..Health::default() };
        let fitted = work.fitted(&config.node.tags, config.node.protocol);
        config.node.tags.extend(if fitted.excess == 0 { fitted.tags } else { Tags::new() });
        work
    }

    /// Lets the last results of the checks count, if this host has not been booted since.
    pub(crate) fn restore_results(&mut self, cx: &mut Cx<'_>) {
        let (kept, boot) = (parts(&self.before), boot(cx));
        let since = kept.iter().find_map(|part| part.strip_prefix(SINCE)?.parse().ok());
        cx.counters.drained_at = since.filter(|_| self.drained.is_some());
        if !kept.iter().any(|part| part.ends_with(&boot)) {
            return;
        }
        self.checks =
            Checks::restored(&cx.config.checks, kept.contains(&boot).then_some(&kept[..]), cx.clock.now);
        self.services = Services::restored(&cx.config.services, &kept, Some(&boot), cx.clock.now);
        self.persist(cx);
        // A change that waits for the tags file would come after the first contact with others.
        let (mut tags, (change, _)) = (cx.node.local_member().tags, self.change(cx));
        if !is_published(&change, &tags) {
            tags.retain(|name, _| !tags::is_reserved(name));
            tags.extend(change.set);
            cx.command(ReplyTo::Nobody, Command::SetTags(tags));
        }
    }

    /// Starts the checks: the agent runs.
    pub(crate) fn begin(&mut self, cx: &mut Cx<'_>) {
        self.is_running = true;
        self.report_excess(cx);
    }

    /// Ends the checks: the agent leaves.
    pub(crate) fn stop(&mut self) {
        self.is_running = false;
    }

    /// Takes up the checks and services of the configuration after it was read.
    pub(crate) fn reload(&mut self, cx: &mut Cx<'_>) {
        self.checks.reload(cx);
        self.services.reload(cx);
        self.publish(cx);
    }

    /// Looks whether the services fit beside tags that have changed.
    pub(crate) fn on_tags(&mut self, cx: &mut Cx<'_>) {
        if self.is_running && self.retry.is_none() && !cx.config.services.is_empty() {
            self.publish(cx);
        }
    }

    /// Drains the host, or ends that. The client is answered when the cluster has been told.
    pub(crate) fn drain(&mut self, client: RequestId, drained: Option<Drain>, cx: &mut Cx<'_>) {
        let before = std::mem::replace(&mut self.drained, drained);
        if before.is_some() && drained.is_none() {
            // Services were changed meanwhile. What was known of them says nothing.
            self.checks
                .0
                .iter_mut()
                .chain(self.services.checks_mut())
                .for_each(|check| check.reset(cx.clock.now));
        }
        let (change, excess) = self.change(cx);
        if excess > 0 {
            // A drain that the cluster cannot be told must not come into force later.
            self.drained = before;
            let why = format!(
                "the tags of this host are {excess} bytes too long to say that it takes no work: delete or shorten one"
            );
            return cx.emit(Effect::Work(WorkErrand::Refuse(client, why)));
        }
        if before.is_none() {
            cx.counters.drained_at = Some(cx.clock.unix_seconds);
            self.services.on_host_drained();
        }
        let text = match (drained, self.unavailable_tag()) {
            (Some(drained), _) => format!("this host is {drained}"),
            (None, None) => "this host takes work again".to_owned(),
            (None, Some(why)) => format!("this host is not drained any more, but takes no work yet: {why}"),
        };
        cx.log(Level::Info, "agent", &escape::line(text.as_bytes()));
        self.persist(cx);
        cx.emit(Effect::ChangeTags(ReplyTo::Rpc(client, RequestKind::Plain), change));
    }

    /// The same for one service.
    pub(crate) fn drain_service(
        &mut self,
        client: RequestId,
        name: &Text,
        drained: Option<Drain>,
        cx: &mut Cx<'_>,
    ) {
        if let Err(why) = self.services.drain(name, drained, cx) {
            return cx.emit(Effect::Work(WorkErrand::Refuse(client, why)));
        }
        let state = drained.map_or_else(|| "not drained any more".to_owned(), |drained| drained.to_string());
        cx.log(Level::Info, "agent", &format!("service '{name}' is {state}"));
        self.persist(cx);
        let (change, _) = self.change(cx);
        cx.emit(Effect::ChangeTags(ReplyTo::Rpc(client, RequestKind::Plain), change));
    }

    /// Takes the host out until the next boot: the machine shuts down. The client is answered when the cluster has been
    /// told.
    pub(crate) fn retire(&mut self, client: RequestId, cx: &mut Cx<'_>) {
        self.shuts_down = true;
        cx.log(Level::Info, "agent", "this host takes no more work: the machine shuts down");
        let (change, _) = self.change(cx);
        cx.emit(Effect::ChangeTags(ReplyTo::Rpc(client, RequestKind::Plain), change));
    }

    /// Does what is due. `is_awaited` says that somebody waits until this host takes work.
    pub(crate) fn on_tick(&mut self, is_awaited: bool, cx: &mut Cx<'_>) {
        let is_over = |drained: &mut Drain| drained.until.is_some_and(|until| until <= cx.clock.unix_seconds);
        if self.drained.take_if(is_over).is_some() {
            cx.log(Level::Info, "agent", "this host takes work again: the time of its drain is over");
            self.publish(cx);
        }
        let ended = self.services.end_drains(cx.clock.unix_seconds);
        for name in &ended {
            cx.log(
                Level::Info,
                "agent",
                &format!("service '{name}' is not drained any more: the time is over"),
            );
        }
        let mut has_changed = !ended.is_empty();
        for check in self.checks.0.iter_mut().chain(self.services.checks_mut()) {
            has_changed |= check.on_tick((self.is_running, is_awaited), cx);
        }
        if has_changed || self.retry.take_if(|at| *at <= cx.clock.now).is_some() {
            self.publish(cx);
        }
    }

    /// Time at which something is due.
    pub(crate) fn deadline(&self, cx: crate::io::Clock) -> Option<Instant> {
        let ends = self.drained.and_then(|drained| drained.until).into_iter().chain(self.services.next_end());
        let end = ends.min().map(|until| {
            let seconds = u64::try_from(until - cx.unix_seconds).unwrap_or(0);
            cx.now + villein_core::time::Duration::from_secs(seconds)
        });
        let checks =
            self.checks.0.iter().chain(self.services.checks()).map(|check| check.deadline(self.is_running));
        checks.chain([end, self.retry]).flatten().min()
    }

    /// Handles the end of a child, which may be a check.
    pub(crate) fn on_child(&mut self, child: (ChildId, &ChildStatus), output: &[u8], cx: &mut Cx<'_>) {
        if self
            .checks
            .0
            .iter_mut()
            .chain(self.services.checks_mut())
            .any(|check| check.on_child(child, output, cx))
        {
            self.publish(cx);
        }
    }

    /// Handles the end of a change of the tag.
    pub(crate) fn on_published(&mut self, reply: &Reply, cx: &mut Cx<'_>) {
        self.is_publishing = false;
        match reply {
            Reply::Failed(why) => {
                let why = escape::line(why.to_string().as_bytes()).into_owned();
                let text = format!("the cluster cannot be told whether this host takes work: {why}");
                cx.log(Level::Err, "agent", &text);
                self.retry = Some(cx.clock.now + WORK_RETRY);
            }
            // The reasons may have changed meanwhile.
            _ => self.publish(cx),
        }
    }

    /// Keeps what the next life must know: a drain, and the last results of the checks with the boot for which they count.
    fn persist(&mut self, cx: &mut Cx<'_>) {
        let drained = self.drained.map(|drained| drained.to_string());
        let services = self.services.kept(&boot(cx));
        cx.counters.drained_services = self.services.drains();
        let boot = (!cx.config.checks.is_empty() && self.checks.are_known()).then(|| boot(cx));
        cx.counters.drained_at.take_if(|_| drained.is_none());
        let since = cx.counters.drained_at.map(|at| format!("{SINCE}{at}"));
        let kept: Vec<String> = drained
            .into_iter()
            .chain(since)
            .chain(self.checks.failing())
            .chain(boot)
            .chain(services)
            .collect();
        let kept = kept.join("; ");
        if self.before != kept {
            self.before.clone_from(&kept);
            cx.command(ReplyTo::Nobody, Command::RememberDrained(kept.into()));
        }
    }

    /// Changes the tags if they do not say what is known.
    fn publish(&mut self, cx: &mut Cx<'_>) {
        self.persist(cx);
        self.report_excess(cx);
        let (change, _) = self.change(cx);
        if !self.is_publishing && !is_published(&change, &cx.node.local_member().tags) {
            self.is_publishing = true;
            cx.emit(Effect::ChangeTags(ReplyTo::Health, change));
        }
    }

    /// Names the services for which the tags have no room.
    fn report_excess(&mut self, cx: &mut Cx<'_>) {
        let (tags, protocol, services) =
            (cx.node.local_member().tags, cx.config.node.protocol, self.services.announced());
        let names: Vec<&str> =
            services[self.fitted(&tags, protocol).services..].iter().map(|service| &*service.name).collect();
        let left_out = names.join(", ");
        if self.left_out == left_out {
            return;
        }
        cx.counters.troubles.clear(kind::SETTINGS, "services");
        if !left_out.is_empty() {
            let why = format!(
                "{left_out}: tags and services are {} bytes too long",
                tags::excess(&tags, &services, protocol)
            );
            cx.log(
                Level::Warn,
                "agent",
                &format!("services are not offered: {why}. Remedy: {TAGS_TOO_LONG_REMEDY}"),
            );
            let finding =
                Problem::new(Severity::Critical, kind::SETTINGS, "are not offered", TAGS_TOO_LONG_REMEDY);
            cx.counters.troubles.raise(finding.of("services").because(&why), cx.clock.now);
        }
        self.left_out = left_out;
    }

    fn fitted(&self, tags: &Tags, protocol: u8) -> Fitted {
        tags::fit(tags, self.unavailable_tag().as_deref(), &self.services.announced(), protocol)
    }

    /// The change that has the tags say what is known, and the bytes by which that is too long.
    fn change(&self, cx: &Cx<'_>) -> (TagChange, usize) {
        let fitted = self.fitted(&cx.node.local_member().tags, cx.config.node.protocol);
        (TagChange { delete: vec![UNAVAILABLE_TAG.into(), SERVICES.into()], set: fitted.tags }, fitted.excess)
    }

    /// Why it is not true yet that this service takes work, or that it takes none. An empty name means the host.
    pub(crate) fn blockers(&self, service: &[u8], wants_work: bool) -> Vec<String> {
        if wants_work {
            let telling = self.is_publishing.then(|| "tells the cluster".to_owned());
            return self.reasons().into_iter().chain(self.services.reasons(service)).chain(telling).collect();
        }
        let works = self.is_in_service() && (service.is_empty() || self.services.reasons(service).is_empty());
        works.then(|| "takes work again".to_owned()).into_iter().collect()
    }

    /// Whether the host takes work.
    pub(crate) fn is_in_service(&self) -> bool {
        self.reasons().is_empty()
    }

    /// All reasons why the host takes no work.
    fn reasons(&self) -> Vec<String> {
        // Agents of older releases look for a drain at the beginning.
        let drained = self.drained.map(|drained| drained.to_string());
        let shuts_down = self.shuts_down.then(|| "shuts down".to_owned());
        let own = drained.into_iter().chain(shuts_down);
        own.chain(self.checks.failing()).chain(self.checks.awaited()).collect()
    }

    /// The reasons as the tag tells them; `None` if the host takes work.
    fn unavailable_tag(&self) -> Option<String> {
        let reasons = self.reasons();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

fn is_published(change: &TagChange, tags: &Tags) -> bool {
    change.delete.iter().all(|name| tags.get(name) == change.set.get(name))
}

fn parts(kept: &str) -> Vec<String> {
    kept.split("; ").map(str::to_owned).collect()
}

/// Name of the present boot, in what is kept.
fn boot(cx: &Cx<'_>) -> String {
    format!("boot {}", cx.config.surroundings.boot)
}

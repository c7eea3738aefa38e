//! Whether this host and its services are in service: not while they are drained, not while a check fails, and not while
//! the machine shuts down.
//!
//! The host stays a member. Its reasons travel in the tag [`UNAVAILABLE_TAG`], and its services in [`SERVICES`] and the catalog. Agents of
//! Serf and of older releases carry the tags. Only this feature sets them: commands and the configuration cannot.
//!
//! Invariants: the tags match the state here, unless the node refuses them. A request that is refused has changed nothing.

mod announcement;
mod backup;
mod check;
mod checks;
mod drains;
mod forecast;
mod instance;
mod listeners;
mod probe;
mod report;
mod saved;
mod services;
mod spread;
mod timer;
mod trial;

pub(crate) use self::check::{CheckOutcome, CheckResult};
pub(crate) use self::forecast::Verdicts;
pub(crate) use self::report::{Blocker, Excess, ExpectedCheck, Report};
pub(crate) use self::saved::without_drains;
pub(crate) use self::trial::Trial;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::backup::Backup;
use self::check::Check;
use self::checks::Checks;
use self::drains::Expiry;
use self::listeners::Listeners;
use self::saved::{NOT_DRAINED, SavedDrain, SavedHealth, SavedService};
use self::services::Services;
use self::timer::Now;
use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::request::{Maintenance, RegisterError, RequestId, Response};
use crate::cx::state_file::StateFile;
use crate::cx::{Cx, child};
use crate::limits::HEALTH_PUBLISH_RETRY;
use villein_config::Settings;
use villein_config::entry::check::CheckRule;
use villein_config::entry::service::ServiceRule;
use villein_core::catalog::List;
use villein_core::command::{Command, Reply};
use villein_core::member::Tags;
use villein_core::note::Level;
use villein_core::snapshot::Restored;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::drain::{Drain, DrainKind, DrainReason, INSTANCE_MARK, Removal};
use villein_model::io::tls::Validity;
use villein_model::io::{ChildId, ChildStatus, Clock, FileContents, FileId};
use villein_model::marker::Marker;
use villein_model::service::check_state::CheckState;
use villein_model::service::{self, SERVICES, State};
use villein_model::tags::{self, TagChange, UNAVAILABLE_TAG};
use villein_model::text::escape;

/// Checks of containers and registrations that run at once. If they all hang, handlers and the checks of the configuration still find room.
const INSTANCE_CHECKS: usize = 64;

/// Longest time that a drain waits for the further ones of its command. If the client has gone, it is announced without them.
const STAGED_DRAIN: Duration = Duration::from_millis(250);

/// The health feature.
#[derive(Debug, Default)]
pub(crate) struct Health {
    drain: Option<SavedDrain>,
    /// When the next drain expires, and the clocks when that was computed.
    next_expiry: Option<(Instant, Clock)>,
    backup: Backup,
    /// Whether the machine shuts down. That ends with the boot, so it is not stored.
    shuts_down: bool,
    /// Whether the agent ends with no next one in sight. Its results would be of any age then, so they are not stored.
    stops_for_good: bool,
    checks: Checks,
    /// Whether the stored results of host checks hold, until the registered ones have been read.
    has_stored_results: bool,
    services: Services,
    listeners: Listeners,
    /// The instances that were last announced.
    list: Option<List>,
    /// Whether a warning of a host check was last announced.
    has_warning: bool,
    /// The announced markers of the instances with `may_fail`.
    may_fail: Vec<Marker>,
    /// The states of single checks that were last passed on.
    check_states: Vec<Arc<CheckState>>,
    /// Services for which there is no room.
    excess: Option<Excess>,
    /// Whether checks run: the agent has started, and does not leave.
    is_running: bool,
    /// Whether a client waits for this host to be back in service.
    is_awaited: bool,
    /// The [`SavedHealth`] that was stored last, as text.
    stored: String,
    /// The same without the results of checks; `None` until this run has stored it.
    stored_drains: Option<SavedHealth>,
    /// What the tags file has as drained, until the start.
    file_drains: Vec<Option<String>>,
    /// Number of changes of the tags that are being broadcast.
    publishing: usize,
    /// Commands of checks that a reload has changed or removed. Their results do not count, but their timeouts hold.
    abandoned: Vec<child::Command>,
    /// Time of the next attempt, if the last change was refused.
    retry: Option<Instant>,
    /// When the staged drains are announced at the latest.
    staged_until: Option<Instant>,
}

/// Inputs of [`Health`].
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    Start,
    Reload,
    Stop,
    Tick,
    /// The context has the ID of this boot, which says whether stored check results still hold.
    BootKnown,
    /// The process has started, and files can be read.
    ProcessStarted,
    File(FileId, &'a Result<Option<FileContents>, &'a str>),
    /// It follows the [`Input::Discovered`] that no longer has the instances.
    Removed(&'a Removal),
    /// Stored instances have got new IDs, here by their old ones.
    Renamed(&'a BTreeMap<String, String>),
    /// A client drains the host, or ends its drain.
    DrainHost(RequestId, Option<Drain>),
    /// The same for one service, or for the instance whose ID follows [`INSTANCE_MARK`].
    DrainService(RequestId, &'a Text, Option<Drain>),
    /// A client begins or renews either kind of drain, and says why. An empty target is the host.
    DrainWithReason(RequestId, &'a Text, Drain, &'a DrainReason),
    /// The same for a service or an instance, but the client's next change announces it, so that consumers get both together.
    StageDrain(RequestId, &'a Text, Option<Drain>, &'a DrainReason),
    /// A client of the Consul API begins or ends either kind of drain.
    Maintenance(RequestId, &'a Maintenance),
    /// These are the registrations and containers of this host now.
    Discovered(&'a [Arc<ServiceRule>]),
    /// These are the checks of the host that clients have registered now.
    HostChecks(&'a [CheckRule]),
    /// A client takes the host out of service until the next boot.
    HostShutsDown(RequestId),
    /// The agent is about to end, and not for a restart.
    StopsForGood,
    /// Whether a client waits for this host to be back in service. Pending checks then run more often.
    Awaited(bool),
    /// A check has exited with this output.
    Child(ChildId, &'a ChildStatus, &'a [u8]),
    /// The probe of a check has seen a certificate.
    Certificate(ChildId, Validity),
    /// The tags of this node have changed, and with them the room for services.
    TagsChanged,
    /// The node's reply to a change of the health tags.
    Published(&'a Reply),
}

impl Input<'_> {
    /// The client that asks for this change of the tags.
    fn client(self) -> Option<RequestId> {
        match self {
            Input::DrainHost(client, _)
            | Input::DrainService(client, ..)
            | Input::DrainWithReason(client, ..)
            | Input::StageDrain(client, ..)
            | Input::Maintenance(client, _)
            | Input::HostShutsDown(client) => Some(client),
            _ => None,
        }
    }
}

impl Health {
    /// Creates the state of an agent that starts. It restores a drain from the snapshot, the run directory or the tags file, and has the node
    /// announce it from the beginning. A host with checks is out of service until they have passed, unless
    /// [`Input::BootKnown`] shows that their stored results are from the same boot.
    pub(crate) fn new(settings: &mut Settings, restored: &Restored, now: Instant) -> Health {
        let [unavailable, services] = [UNAVAILABLE_TAG, SERVICES]
            .map(|name| settings.node.tags.remove(name.as_bytes()).filter(|_| settings.tags_file.is_some()));
        let in_tags_file = from_tags(unavailable, &services.unwrap_or_default());
        let file_drains = drained_names(&in_tags_file);
        let sources =
            [restored.drained.to_string(), std::mem::take(&mut settings.saved_drains), in_tags_file];
        let stored = sources.into_iter().find(|text| !text.is_empty()).unwrap_or_default();
        let saved = SavedHealth::parse(&stored);
        let health = Health {
            drain: saved.drain.clone(),
            backup: Backup::new(saved.author),
            checks: Checks::restored(&settings.dynamic.checks, None, now),
            services: Services::restored(&settings.dynamic.services, &saved, None, now),
            stored,
            file_drains,
            ..Health::default()
        };
        let fitted = health.fitted(&settings.node.tags, settings.node.protocol);
        settings.node.tags.extend(if fitted.excess == 0 { fitted.tags } else { Tags::new() });
        health
    }

    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        if let Some(client) = input.client()
            && let Err(why) = cx.node.check_tags(&cx.node.local_member().tags)
        {
            return cx.respond(client, Response::Done(Err(why.to_string())));
        }
        let (none, ordinary) = (&DrainReason::default(), DrainKind::Ordinary);
        match input {
            Input::Start => self.start(cx),
            Input::Reload => {
                // The markers beside the instances follow the settings, so the list is announced even if it is the same.
                self.list = None;
                self.checks.update(None, false, &mut self.abandoned, cx);
                self.update_services(None, cx);
            }
            Input::Discovered(rules) => self.update_services(Some(rules), cx),
            Input::HostChecks(rules) => self.update_host_checks(rules, cx),
            Input::Removed(removal) => {
                self.services.drains.on_removed(removal);
                self.persist(cx);
            }
            Input::Renamed(ids) => self.services.drains.on_renamed(ids),
            Input::ProcessStarted => self.backup.open(cx),
            Input::File(id, result) => {
                StateFile::Health.on_file(id, result, cx);
                if self.backup.on_file(id, result, &mut self.services.drains, cx) {
                    self.services.match_drains(cx);
                    self.publish(cx);
                }
            }
            Input::Stop => self.is_running = false,
            Input::Tick => self.on_tick(cx),
            Input::BootKnown => self.restore_results(cx),
            Input::DrainHost(client, drain) => self.drain_host(client, drain, none, ordinary, cx),
            Input::DrainService(client, name, drain) => {
                self.drain_service(client, name, drain, none, ordinary, cx);
            }
            Input::DrainWithReason(client, name, drain, why) if name.is_empty() => {
                self.drain_host(client, Some(drain), why, ordinary, cx);
            }
            Input::DrainWithReason(client, name, drain, why) => {
                self.drain_service(client, name, Some(drain), why, ordinary, cx);
            }
            Input::StageDrain(client, name, drain, why) => self.stage_drain(client, name, drain, why, cx),
            Input::Maintenance(client, request) => self.on_maintenance(client, request, cx),
            Input::HostShutsDown(client) => {
                self.shuts_down = true;
                cx.log(Level::Info, "agent", "this host is out of service: it is shutting down");
                self.persist(cx);
                self.publish_for(client, cx);
            }
            Input::StopsForGood => {
                self.stops_for_good = true;
                self.persist(cx);
            }
            Input::Awaited(is_awaited) => self.is_awaited = is_awaited,
            Input::Child(id, status, output) => self.on_child(id, status, output, cx),
            Input::Certificate(id, validity) => {
                self.all_checks().for_each(|check| check.on_certificate(id, validity));
            }
            Input::TagsChanged => {
                if self.is_running && self.retry.is_none() && !cx.settings.dynamic.services.is_empty() {
                    self.publish(cx);
                }
            }
            Input::Published(reply) => self.on_published(reply, cx),
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.is_running = true;
        self.listeners.watch(self.services.ports());
        self.publish_list(cx);
        self.correct_tags_file(cx);
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let checks = self.checks.0.iter().chain(self.services.checks());
        let has_place = self.free_places() > 0;
        let abandoned = self.abandoned.iter().map(child::Command::deadline);
        checks
            .map(|check| check.deadline(self.is_running && (has_place || !check.rule.warms_up)))
            .chain(abandoned)
            .chain([self.retry, self.staged_until, self.next_expiry.map(|(at, _)| at)])
            .flatten()
            .min()
    }

    pub(crate) fn report(&self) -> Report<'_> {
        Report(self)
    }

    fn all_checks(&mut self) -> impl Iterator<Item = &mut Check> {
        self.checks.0.iter_mut().chain(self.services.checks_mut())
    }

    fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        self.abandoned.retain(|command| command.id != id);
        self.listeners.on_child(id, status, output);
        // Several checks may share one query for the listeners.
        let mut has_changed = false;
        for check in self.all_checks() {
            has_changed |= check.on_child(id, status, output, cx);
        }
        spread::note_overlaps(self.all_checks(), cx.clock.now);
        if has_changed {
            self.publish(cx);
        }
    }

    fn update_host_checks(&mut self, registered: &[CheckRule], cx: &mut Cx<'_>) {
        let has_passed = std::mem::take(&mut self.has_stored_results);
        if self.checks.registered().map(|check| &check.rule).ne(registered) {
            self.checks.update(Some(registered), has_passed, &mut self.abandoned, cx);
            self.publish(cx);
        }
    }

    fn update_services(&mut self, discovered: Option<&[Arc<ServiceRule>]>, cx: &mut Cx<'_>) {
        self.services.update(discovered, &mut self.abandoned, cx);
        self.listeners.watch(self.services.ports());
        self.publish(cx);
    }

    /// Number of checks of discovered instances that may still start.
    fn free_places(&self) -> usize {
        INSTANCE_CHECKS.saturating_sub(self.services.checks().filter(|check| check.is_rationed()).count())
    }

    /// Restores the last results of the checks, if this host has not been booted since.
    fn restore_results(&mut self, cx: &mut Cx<'_>) {
        let (saved, boot) = (SavedHealth::parse(&self.stored), &cx.settings.process_env.boot);
        if !saved.has_results_of(boot) {
            return;
        }
        let failing = (saved.boot.as_ref() == Some(boot)).then_some(&saved.failing_checks[..]);
        self.has_stored_results = failing.is_some();
        self.checks = Checks::restored(&cx.settings.dynamic.checks, failing, cx.clock.now);
        self.services = Services::restored(&cx.settings.dynamic.services, &saved, Some(boot), cx.clock.now);
        self.persist(cx);
        // The node has not started, so the first contact with others already carries these tags.
        let (mut tags, (change, _)) = (cx.node.local_member().tags, self.change(cx));
        if !is_published(&change, &tags) {
            tags.retain(|name, _| !tags::is_reserved(name));
            tags.extend(change.set);
            cx.command(ReplyTo::Nobody, Command::SetTags(tags));
        }
    }

    /// Rewrites a tags file that has a drain which is over. A lost snapshot would no longer contradict it.
    fn correct_tags_file(&mut self, cx: &mut Cx<'_>) {
        let is_drained = |name: &Option<String>| {
            name.as_ref().map_or(self.drain.is_some(), |name| self.services.drains.has(name))
        };
        if !std::mem::take(&mut self.file_drains).iter().all(is_drained) {
            let (change, _) = self.change(cx);
            self.publishing += 1;
            cx.emit(Effect::PublishHealth(ReplyTo::Health, change));
        }
    }

    fn on_maintenance(&mut self, client: RequestId, request: &Maintenance, cx: &mut Cx<'_>) {
        let Maintenance { target, begins, reason, kind } = request;
        let existing = match target {
            Some(target) => self.services.drain_kind(&target.to_string()),
            None => self.drain.as_ref().map(|saved| saved.kind),
        };

        // A client on loopback must not take over another's drain either, because it could then end it.
        if *kind == DrainKind::ByLoopback && existing.is_some_and(|existing| existing != *kind) {
            let response = if *begins && existing == Some(DrainKind::Ordinary) {
                Response::Done(Ok(()))
            } else {
                let why = "a client with more rights has begun this drain: end it with 'villein undrain'";
                Response::Unregistered(RegisterError::Denied, why.to_owned())
            };
            return cx.respond(client, response);
        }

        let drain = begins.then(Drain::default);
        match target {
            Some(target) => self.drain_service(client, target, drain, reason, *kind, cx),
            None => self.drain_host(client, drain, reason, *kind, cx),
        }
    }

    fn drain_host(
        &mut self,
        client: RequestId,
        drain: Option<Drain>,
        reason: &DrainReason,
        kind: DrainKind,
        cx: &mut Cx<'_>,
    ) {
        let (before, now) = (self.drain.take(), Now::of(cx));
        self.drain = drain
            .map(|drain| before.clone().unwrap_or(SavedDrain::new(now)).renewed(drain, reason, kind, now));
        if before.is_some() && drain.is_none() {
            self.on_drain_ended(cx);
        }
        let (_, excess) = self.change(cx);
        if excess > 0 {
            // A drain that cannot be published must not come into force later.
            self.drain = before;
            let why = format!(
                "this host's tags are {excess} bytes too long to announce a drain: delete or shorten a tag"
            );
            return cx.respond(client, Response::Done(Err(why)));
        }
        if before.is_none() {
            self.services.on_host_drained();
        }
        let text = match (drain, self.unavailable_tag()) {
            (Some(drain), _) => reason.after(&format!("this host is {drain}")),
            (None, None) => "this host is back in service".to_owned(),
            (None, Some(why)) => {
                format!("this host is no longer drained, but is still out of service: {why}")
            }
        };
        cx.log(Level::Info, "agent", &escape::line(text.as_bytes()));
        self.persist(cx);
        self.publish_for(client, cx);
    }

    /// Services are changed during a drain, so earlier results say nothing.
    fn on_drain_ended(&mut self, cx: &Cx<'_>) {
        self.all_checks().for_each(|check| check.reset(cx.clock.now));
    }

    fn drain_service(
        &mut self,
        client: RequestId,
        name: &Text,
        drain: Option<Drain>,
        reason: &DrainReason,
        kind: DrainKind,
        cx: &mut Cx<'_>,
    ) {
        match self.set_service_drain(name, drain, reason, kind, cx) {
            Ok(()) => self.publish_for(client, cx),
            Err(why) => cx.respond(client, Response::Done(Err(why))),
        }
    }

    fn stage_drain(
        &mut self,
        client: RequestId,
        name: &Text,
        drain: Option<Drain>,
        reason: &DrainReason,
        cx: &mut Cx<'_>,
    ) {
        if let Err(why) = self.set_service_drain(name, drain, reason, DrainKind::Ordinary, cx) {
            return cx.respond(client, Response::Done(Err(why)));
        }
        self.staged_until.get_or_insert(cx.clock.now + STAGED_DRAIN);
        cx.emit(Effect::Reply(ReplyTo::Drained(client, cx.clock.now), Reply::Done));
    }

    /// Changes and stores the drain of a service or an instance, without announcing it.
    fn set_service_drain(
        &mut self,
        name: &Text,
        drain: Option<Drain>,
        reason: &DrainReason,
        kind: DrainKind,
        cx: &mut Cx<'_>,
    ) -> Result<(), String> {
        self.services.drain(name, drain, reason, kind, cx)?;
        self.backup.on_request(name.to_string(), cx);
        let state =
            drain.map_or_else(|| "no longer drained".to_owned(), |drain| reason.after(&drain.to_string()));
        let state = escape::line(state.as_bytes());
        cx.log(Level::Info, "agent", &format!("{} is {state}", described(&name.to_string())));
        self.persist(cx);
        Ok(())
    }

    /// Runs the timers of all drains. Returns whether a drain has ended, or has another time of day.
    fn expire_drains(&mut self, cx: &mut Cx<'_>) -> bool {
        let all = |health: &Health| (health.drain.clone(), health.services.drains.iter().collect::<Vec<_>>());
        // A node that has left cannot change its tags, so the tags file would keep the drain, without its end. The next
        // agent ends it in both places.
        if !self.is_running && cx.node.check_tags(&cx.node.local_member().tags).is_err() {
            self.next_expiry = None;
            return false;
        }
        let before = all(self);
        let mut left = self.drain.as_mut().and_then(|drain| drain.advance(Now::of(cx)));
        if left.take_if(|left| left.is_zero()).is_some() {
            self.drain = None;
            self.on_drain_ended(cx);
            let state =
                if self.report().is_in_service() { "is back in service" } else { "is no longer drained" };
            cx.log(Level::Info, "agent", &format!("this host {state}: its drain has expired"));
        }
        let (expired, next) = self.services.expire_drains(cx);
        for (target, expiry) in expired {
            let why = match expiry {
                Expiry::TimeOver => "its drain has expired",
                Expiry::AbsentTooLong => "it has not returned",
                Expiry::TooManyAbsent => "too many drained services or instances are absent",
            };
            let text = format!("{} is no longer drained: {why}", described(&target));
            cx.log(Level::Info, "agent", &escape::line(text.as_bytes()));
        }
        self.next_expiry = left.into_iter().chain(next).min().map(|left| (cx.clock.now + left, cx.clock));
        before != all(self)
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.abandoned.retain_mut(|command| command.on_tick(cx).is_none());
        let mut has_changed = self.expire_drains(cx);
        if self.is_running && self.all_checks().any(|check| check.needs_place()) {
            spread::place(self.all_checks(), cx.clock.now);
        }

        let (may_run, is_awaited) = (self.is_running, self.is_awaited);
        let mut places = self.free_places();
        for check in self.checks.0.iter_mut().chain(self.services.checks_mut()) {
            places += usize::from(check.is_rationed());
            let may_run = may_run && (places > 0 || !check.rule.warms_up);
            has_changed |= check.on_tick(may_run, is_awaited, &mut self.listeners, cx);
            places -= usize::from(check.is_rationed());
        }
        spread::note_overlaps(self.all_checks(), cx.clock.now);
        if may_run {
            self.listeners.refresh(cx);
        }
        has_changed |= self.staged_until.is_some_and(|until| until <= cx.clock.now);
        if has_changed || self.retry.take_if(|at| *at <= cx.clock.now).is_some() {
            self.publish(cx);
        }
    }

    fn on_published(&mut self, reply: &Reply, cx: &mut Cx<'_>) {
        self.publishing -= 1;
        match reply {
            Reply::Failed(why) => {
                let why = escape::line(why.to_string().as_bytes()).into_owned();
                let text = format!("cannot announce this host's health to the cluster: {why}");
                cx.log(Level::Err, "agent", &text);
                self.retry = Some(cx.clock.now + HEALTH_PUBLISH_RETRY);
            }
            // The state may have changed meanwhile.
            _ => self.publish(cx),
        }
    }

    /// Stores the drains and the last results of the checks for the next agent, if they have changed.
    fn persist(&mut self, cx: &mut Cx<'_>) {
        let boot = &cx.settings.process_env.boot;
        let mut saved = SavedHealth {
            drain: self.drain.clone(),
            author: self.backup.author(),
            failing_checks: self.checks.failing().map(str::to_owned).collect(),
            boot: (!self.checks.0.is_empty() && self.checks.have_results()).then(|| boot.clone()),
            services: self.services.saved(boot),
        };
        // The boot ID survives a soft reboot and the restart of a container, so it does not reveal every shutdown.
        if self.stops_for_good || self.shuts_down {
            saved.forget_results();
        }
        let mut text = saved.to_string();
        // With an empty text the next agent would believe the tags file, which may be behind.
        if text.is_empty() && !self.stored.is_empty() && cx.settings.tags_file.is_some() {
            NOT_DRAINED.clone_into(&mut text);
        }
        if self.stored == text {
            return;
        }
        self.stored.clone_from(&text);

        saved.forget_results();
        saved.services.retain(|service| service.drain.is_some());
        if self.stored_drains.as_ref() == Some(&saved) {
            cx.command(ReplyTo::Nobody, Command::AmendDrained(text.into()));
        } else {
            cx.command(ReplyTo::Nobody, Command::RememberDrained(text.into()));
            keep_drains_without_snapshot(&saved, cx);
            self.stored_drains = Some(saved);
        }
    }

    /// Changes the tags if they do not match the state.
    fn publish(&mut self, cx: &mut Cx<'_>) {
        self.staged_until = None;
        self.persist(cx);
        self.publish_list(cx);
        let (change, _) = self.change(cx);
        if !is_published(&change, &cx.node.local_member().tags) {
            self.publishing += 1;
            cx.emit(Effect::PublishHealth(ReplyTo::Health, change));
        }
    }

    /// Changes the tags, and answers the client when the change has been broadcast.
    fn publish_for(&mut self, client: RequestId, cx: &mut Cx<'_>) {
        self.staged_until = None;
        self.publish_list(cx);
        let (change, _) = self.change(cx);
        cx.emit(Effect::PublishHealth(ReplyTo::Drained(client, cx.clock.now), change));
    }
}

/// Stores the drains in the run directory. That does nothing if the agent has a snapshot.
fn keep_drains_without_snapshot(saved: &SavedHealth, cx: &mut Cx<'_>) {
    if saved.drain.is_none() && saved.services.is_empty() {
        return StateFile::Health.remove(cx);
    }
    StateFile::Health.write(saved.to_string().into_bytes(), cx);
}

/// The target of a drain, for the log.
fn described(target: &str) -> String {
    target
        .strip_prefix(INSTANCE_MARK)
        .map_or_else(|| format!("service '{target}'"), |id| format!("instance '{id}'"))
}

fn is_published(change: &TagChange, tags: &Tags) -> bool {
    change.delete.iter().all(|name| tags.get(name) == change.set.get(name))
}

/// The services that are drained in the result of [`from_tags`]. `None` stands for the host.
fn drained_names(text: &str) -> Vec<Option<String>> {
    let SavedHealth { drain, services, .. } = SavedHealth::parse(text);
    services.into_iter().map(|service| Some(service.name)).chain(drain.map(|_| None)).collect()
}

/// The text of a [`SavedHealth`] with the drains that a tags file shows. [`UNAVAILABLE_TAG`] has the same notation, and the text
/// must stay as it is, or an unchanged state would be stored again.
fn from_tags(unavailable: Option<Text>, services: &[u8]) -> String {
    let drained = service::read(services).into_iter().filter(|service| service.state == State::Drained);
    let services = drained
        .map(|service| SavedService { name: service.name, drain: Some(SavedDrain::default()), result: None })
        .collect();
    let services = SavedHealth { services, ..SavedHealth::default() }.to_string();
    let parts = [unavailable.map(|tag| tag.to_string()), (!services.is_empty()).then_some(services)];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests;

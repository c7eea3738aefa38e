//! The instances of this host that no configuration file names: registrations, and containers.
//!
//! This feature finds them, decides which are admitted, and stores them for the next agent. The health feature checks and
//! announces them. Invariant: it says nothing until all sources have been read, so a restart never announces an empty list.

mod admission;
mod check;
mod countdown;
pub mod docker;
mod registration;
mod release_0_4;
mod requests;
mod retired;
mod saved;
mod storage;
mod twins;

pub(crate) use self::admission::Rejection;
pub(crate) use self::twins::{Cause as ReplacementCause, Replacement};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::admission::{Admission, Footprint, Measured};
use self::check::{Origin, TimedCheck};
use self::countdown::Countdown;
use self::docker::Docker;
use self::registration::Registration;
use self::retired::Retired;
use self::saved::{Deadlines, Saved};
use self::storage::{Waiting, Written};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{AsSent, InstanceChange, RegisterError, RequestId, Response};
use crate::cx::state_file::StateFile;
use crate::limits::{TTL_STALL, TTL_TICK};
use villein_config::entry::service::ServiceRule;
use villein_core::limits::VERIFIED_MEMBERS;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::{FileContents, FileId};
use villein_model::service::check_state::{CheckState, Status};
use villein_model::service::endpoint::is_id;
use villein_model::service::retirement::Retirement;

/// Time for which an agent that starts waits for Docker before it announces its other instances.
const DOCKER_START: Duration = Duration::from_secs(5);

/// Time for which others keep the instances of the previous agent while a host that has booted waits for a hung disk.
const INSTANCES_UNREAD: Duration = Duration::from_secs(10);

/// Time that a restart of the agent adds to a TTL, for the renewals that were refused or not stored.
const TTL_RESTART_GRACE: Duration = Duration::from_secs(10);

/// Shortest time between two writes that only renewals cause. The grace above must exceed it.
const TTL_STORE_PAUSE: Duration = Duration::from_secs(5);

/// The instances feature.
#[derive(Debug, Default)]
pub(crate) struct Instances {
    phase: Phase,
    registrations: BTreeMap<String, Registration>,
    /// The checks of the whole host that clients have registered.
    host_checks: Vec<TimedCheck>,
    /// The labels of the registrations that a reboot has dropped, until their services are registered again.
    dropped: Vec<String>,
    dropped_at: Instant,
    /// The latest is last.
    replacements: Vec<Replacement>,
    /// The IDs of the instances with a check that has failed.
    failing: BTreeSet<String>,
    docker: Docker,
    retired: Retired,
    admission: Admission,
    /// Whether a source has changed since the last admission.
    is_dirty: bool,
    /// Requests that have come before the file was read.
    early: Vec<(RequestId, InstanceChange)>,
    /// Whether the state file may lack a change.
    is_unsaved: bool,
    /// Whether the disk may lack more than renewals. Only then does a client wait for it.
    is_unconfirmed: bool,
    /// Whether the state file lacks a renewal, and the earliest time to write it for that alone.
    is_renewed: bool,
    next_write: Instant,
    /// The next tick while a time limit runs, on the agent's clock and as an uptime. A late one reveals a stall.
    next_tick: Option<(Instant, Duration)>,
    /// Whether a time limit may have begun or moved since that tick was scheduled.
    has_new_limits: bool,
    stops_for_good: bool,
    is_exiting: bool,
    /// What the previous agent has left in the run directory, until the state file has been read.
    inherited_deadlines: Deadlines,
    written: Written,
    waiting: Vec<Waiting>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    New,
    /// The state file is awaited. At this time, the instances of the previous run are withdrawn.
    Reading(Option<Instant>),
    /// Docker's first answer is awaited until this time. With the containers of the previous run, a failure ends that too.
    Discovering {
        until: Instant,
        has_saved: bool,
    },
    Running,
    /// The host shuts down, and nothing is to be restored.
    Ended,
}

/// Inputs of [`Instances`].
pub(crate) enum Input<'a> {
    Start,
    Reload,
    Stop,
    Tick,
    /// The process has started. The sources are read while the agent joins.
    ProcessStarted,
    /// The boot ID would not reveal a soft reboot, or the restart of a container.
    HostShutsDown,
    /// The agent is about to end, and not for a restart.
    StopsForGood,
    /// The agent is the first process of a container, and was signaled to restart. Docker may be stopping all others too.
    ContainerStops,
    /// The process is about to exit.
    Close,
    Request(RequestId, InstanceChange),
    /// The last instances of these services are about to be removed on purpose.
    Retire(&'a [String]),
    /// These are the states of single checks now.
    CheckStates(&'a [Arc<CheckState>]),
    File(FileId, Result<Option<FileContents>, &'a str>),
    /// Bytes of the response of Docker with this number.
    DockerData(u64, &'a [u8]),
    /// That response has ended, perhaps with an error.
    DockerEnd(u64, Option<&'a str>),
}

/// State of the instances feature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a> {
    /// Instances that are not announced.
    pub(crate) rejected: &'a [Rejection],
    pub(crate) docker: &'a Docker,
    /// What a reboot has dropped, and nobody has registered since.
    pub(crate) dropped: &'a [String],
    pub(crate) dropped_at: Instant,
    /// The registrations that others have replaced lately, and that have not come back.
    pub(crate) replacements: &'a [Replacement],
    feature: &'a Instances,
}

impl<'a> Report<'a> {
    pub(crate) fn as_sent(self, id: &str) -> Option<&'a AsSent> {
        self.feature.registrations.get(id)?.sent.as_ref()
    }

    /// The registrations whose instance has another ID, each with that ID.
    pub(crate) fn twins(self) -> BTreeMap<String, String> {
        let renamed = self.feature.registrations.iter().filter(|(id, one)| **id != one.twin.instance);
        renamed.map(|(id, one)| (id.clone(), one.twin.instance.clone())).collect()
    }

    /// The output of the last heartbeat of each TTL check, by its ID.
    pub(crate) fn outputs(self) -> BTreeMap<&'a str, &'a str> {
        self.feature.checks().filter_map(|check| Some((&*check.spec.id, check.output.as_deref()?))).collect()
    }
}

impl Instances {
    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        self.discount_stall(cx);
        match input {
            Input::Start | Input::Stop => {}
            Input::ProcessStarted => self.start(cx),
            Input::Reload if self.is_read() => {
                self.docker.configure(cx);
                self.is_dirty = true;
            }
            Input::Reload => {}
            Input::Tick => self.on_tick(cx),
            Input::StopsForGood => {
                self.stops_for_good = true;
                self.write(cx);
            }
            Input::ContainerStops => self.docker.ping_before_exit(cx),
            Input::Close => {
                self.is_exiting = true;
                let is_outdated = self.is_renewed || self.awaits_write();
                if is_outdated || self.written.has_amendments || StateFile::Deadlines.exists(cx) {
                    self.write(cx);
                }
            }
            Input::HostShutsDown => {
                // A file that has not been read yet may have registrations to keep.
                let is_known = self.is_read();
                self.phase = Phase::Ended;
                if is_known && StateFile::Instances.exists(cx) {
                    let rest = self.saved().after_reboot(cx.settings.dynamic.keeps_registrations).encode("");
                    StateFile::Instances.write(rest, cx);
                }
            }
            Input::Request(client, change)
                if matches!(self.phase, Phase::Reading(_) | Phase::Discovering { .. }) =>
            {
                self.early.push((client, change));
            }
            Input::Request(client, change) => self.on_request(client, change, cx),
            Input::Retire(services) => self.retire(services, cx),
            Input::CheckStates(states) => {
                let critical = states.iter().filter(|state| state.status == Status::Critical);
                let critical: BTreeSet<&String> = critical.map(|state| &state.identity.id).collect();
                self.checks_mut().for_each(|check| check.is_critical = critical.contains(&check.spec.id));
                self.has_new_limits = true;
                self.note_failures(states);
                self.confirm_open_ports(states);
            }
            Input::File(id, result) => self.on_file(id, &result, cx),
            Input::DockerData(id, bytes) => self.docker.on_data(id, bytes, cx),
            Input::DockerEnd(id, error) => self.docker.on_end(id, error, cx),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let own = match self.phase {
            Phase::Discovering { until, .. } => Some(until),
            Phase::Running => self.next_tick.map(|(at, _)| at),
            Phase::Reading(until) => return until,
            Phase::New | Phase::Ended => return None,
        };
        [own, self.docker.deadline(), self.retired.deadline()].into_iter().flatten().min()
    }

    pub(crate) fn report(&self) -> Report<'_> {
        Report {
            rejected: &self.admission.rejected,
            docker: &self.docker,
            dropped: &self.dropped,
            dropped_at: self.dropped_at,
            replacements: &self.replacements,
            feature: self,
        }
    }

    /// A registration without checks is always healthy again once its port has been open.
    fn confirm_open_ports(&mut self, states: &[Arc<CheckState>]) {
        for (id, one) in self.registrations.iter_mut().filter(|(_, one)| one.awaits_port()) {
            if states.iter().any(|state| state.status == Status::Passing && state.instance == *id) {
                one.is_unconfirmed = false;
                one.on_changed();
                self.is_dirty = true;
            }
        }
    }

    fn is_read(&self) -> bool {
        matches!(self.phase, Phase::Discovering { .. } | Phase::Running)
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        // After a restart, the instances of the previous run still serve. After a boot, and on a clone, they are gone.
        let are_gone = cx.settings.may_have_booted || cx.settings.is_state_copied;
        self.phase = Phase::Reading(are_gone.then(|| cx.clock.now + INSTANCES_UNREAD));

        // Files are read in order.
        StateFile::Deadlines.open(true, cx);
        if !StateFile::Instances.open(true, cx) {
            self.restore(None, cx);
        }
    }

    /// Takes over what the previous agent has stored.
    fn restore(&mut self, file: Option<&[u8]>, cx: &mut Cx<'_>) {
        // Others may not have noticed the boot, and Docker may take seconds to answer.
        let has_booted =
            file.is_some_and(|file| Saved::is_of_another_boot(file, &cx.settings.process_env.boot));
        if cx.settings.dynamic.docker.is_some() && has_booted {
            cx.emit(Effect::WithdrawInstances);
        }
        let saved = file.and_then(|file| {
            Saved::decode(file, &cx.settings.process_env.boot, cx.settings.dynamic.keeps_registrations)
        });
        self.written.has_amendments = file.is_some_and(saved::has_amendments);
        self.phase = Phase::Discovering { until: cx.clock.now + DOCKER_START, has_saved: saved.is_some() };
        let Saved {
            registrations,
            mut sent,
            mut twins,
            unconfirmed,
            retired,
            resolved,
            host_checks,
            dropped,
            containers,
            images,
            deadlines,
            has_moved_deadlines,
            has_left,
        } = saved.unwrap_or_default();
        for (request, checks) in registrations {
            if let Ok(mut one) = Registration::parse(request, Origin::Accepted, cx)
                && checks.into_iter().try_for_each(|check| one.add(check, Origin::Accepted, cx)).is_ok()
            {
                one.sent = sent.remove(&one.endpoint().id);
                one.is_unconfirmed = unconfirmed.contains(&one.endpoint().id);
                one.twin = twins
                    .remove(&one.endpoint().id)
                    .filter(|twin| is_id(twin.instance.as_bytes()))
                    .unwrap_or(one.twin);
                self.registrations.insert(one.endpoint().id.clone(), one);
            }
        }
        self.settle_stored_twins(cx);
        self.host_checks = host_checks
            .into_iter()
            .filter_map(|spec| TimedCheck::new(spec, None, Origin::Accepted, cx).ok())
            .collect();

        let inherited = std::mem::take(&mut self.inherited_deadlines);
        let deadlines = match cx.uptime_origin() {
            None => Deadlines::default(),
            Some(_) if has_moved_deadlines => inherited,
            Some(_) => deadlines,
        };
        self.restore_countdowns(deadlines, has_left);
        self.announce_host_checks(cx);
        if !dropped.is_empty() {
            let text = format!("the reboot has dropped these registrations: {}", dropped.join(", "));
            cx.log(Level::Warn, "agent", &villein_model::text::escape::line(text.as_bytes()));
        }
        (self.dropped, self.dropped_at) = (dropped, cx.clock.now);
        self.docker.configure(cx);
        self.docker.restore(containers, &images, resolved, cx.clock.now);
        self.retired.restore(retired, cx);
        self.advance(cx);
    }

    fn restore_countdowns(&mut self, deadlines: Deadlines, has_left: bool) {
        let grace = if has_left { Duration::ZERO } else { TTL_RESTART_GRACE };
        let restore = |countdown: &mut Option<Countdown>, due: Option<&Duration>| {
            if let Some(countdown) = countdown {
                countdown.restore(due.copied(), grace);
            }
        };
        self.registrations
            .iter_mut()
            .for_each(|(id, one)| restore(&mut one.expires, deadlines.registrations.get(id)));
        self.checks_mut().for_each(|check| restore(&mut check.due, deadlines.checks.get(&check.spec.id)));
        self.written.deadlines = deadlines;
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if let Phase::Reading(until) = &mut self.phase
            && until.take_if(|until| *until <= cx.clock.now).is_some()
        {
            cx.emit(Effect::WithdrawInstances);
        }
        if !self.is_read() {
            return;
        }
        self.docker.on_tick(cx);
        self.is_unsaved |= self.retired.on_tick(cx);

        // Most ticks follow a file's result or a change of the cluster, and neither moves a time limit.
        let is_due = self.next_tick.is_some_and(|(at, uptime)| at <= cx.clock.now || uptime <= cx.uptime());
        if self.phase == Phase::Running && (is_due || self.has_new_limits) {
            self.expire(cx);
        }
        self.advance(cx);
        if self.phase == Phase::Running && (is_due || self.has_new_limits) {
            self.schedule_tick(cx);
        }
    }

    fn schedule_tick(&mut self, cx: &Cx<'_>) {
        let uptime = cx.uptime();
        let first_end = self.countdowns().map(|countdown| countdown.end).min();
        let pause = first_end.map(|end| end.saturating_sub(uptime).min(TTL_TICK));
        self.next_tick = pause.map(|pause| (cx.clock.now + pause, uptime.saturating_add(pause)));
        self.has_new_limits = false;
    }

    fn countdowns(&mut self) -> impl Iterator<Item = &mut Countdown> {
        let of_instances = self
            .registrations
            .values_mut()
            .flat_map(|one| one.checks.iter_mut().flat_map(TimedCheck::countdowns).chain(&mut one.expires));
        of_instances.chain(self.host_checks.iter_mut().flat_map(TimedCheck::countdowns))
    }

    fn checks(&self) -> impl Iterator<Item = &TimedCheck> {
        self.registrations.values().flat_map(|one| &one.checks).chain(&self.host_checks)
    }

    fn checks_mut(&mut self) -> impl Iterator<Item = &mut TimedCheck> {
        self.registrations.values_mut().flat_map(|one| &mut one.checks).chain(&mut self.host_checks)
    }

    /// Renewals may be waiting after a stall of the agent, so it does not count against any time limit.
    fn discount_stall(&mut self, cx: &Cx<'_>) {
        if let Some((_, due)) =
            self.next_tick.take_if(|(_, due)| cx.uptime().saturating_sub(*due) > TTL_STALL)
        {
            self.countdowns().for_each(|countdown| countdown.on_stall(cx.uptime().saturating_sub(due)));
            self.is_renewed = true;
            self.has_new_limits = true;
        }
    }

    fn expire(&mut self, cx: &mut Cx<'_>) {
        let uptime = cx.uptime();
        self.is_dirty |= check::tick_all(&mut self.host_checks, uptime);
        self.registrations.retain(|id, one| {
            if check::tick_all(&mut one.checks, uptime) {
                one.on_changed();
                self.is_dirty = true;
            }

            let Some(why) = one.lapse(uptime) else { return true };
            self.is_dirty = true;
            cx.log(Level::Warn, "agent", &format!("instance '{id}' {why}"));
            false
        });
    }

    /// Passes on what has changed, and stores it.
    fn advance(&mut self, cx: &mut Cx<'_>) {
        self.is_dirty |= self.docker.take_changed(cx);
        // Before the instances go, so that both changes travel together.
        for service in self.docker.take_retired() {
            self.retired.add(&service, Retirement::Stopped, cx);
        }
        if let Phase::Discovering { until, has_saved } = self.phase {
            if self.docker.is_awaited(has_saved) && cx.clock.now < until {
                return;
            }
            self.phase = Phase::Running;
            self.has_new_limits = true;
            self.countdowns().for_each(|countdown| countdown.resume(cx.uptime()));
            self.expire(cx);
            self.admission = Admission::first(&self.candidates(cx), cx);
            cx.emit(Effect::Discovered(self.admission.shared_rules()));
            self.is_unsaved = true;
            for (client, change) in std::mem::take(&mut self.early) {
                self.on_request(client, change, cx);
            }
        }
        if std::mem::take(&mut self.is_dirty) || self.admission.awaits_room() {
            self.admit(cx);
        }
        for removal in self.docker.take_removed() {
            cx.emit(Effect::Removed(removal));
        }
        self.store(cx);
    }

    fn candidates(&mut self, cx: &Cx<'_>) -> Vec<Measured> {
        // Of several twins, at most one has the ID of their instance.
        let renamed = self.registrations.iter().filter(|(id, one)| **id != one.twin.instance);
        let shared: BTreeSet<String> = renamed.map(|(_, one)| one.twin.instance.clone()).collect();

        let is_verified = self.registrations.len() <= VERIFIED_MEMBERS;
        let mut all = Vec::new();
        for one in self.registrations.values_mut() {
            let is_shared = shared.contains(&one.twin.instance);
            let footprint = one.footprint(is_shared, cx);
            debug_assert!(
                !is_verified || *footprint.rule == one.rule(is_shared, cx),
                "a cached rule is current"
            );
            all.push(Ok(footprint));
        }

        for container in self.docker.instances(cx.settings.node.addr.ip()) {
            all.push(container.map(|rule| Arc::new(Footprint::new(rule, cx))));
        }
        all
    }

    /// What [`candidates`](Instances::candidates) has for one registration, or would have.
    fn rule_of(&self, one: &Registration, cx: &Cx<'_>) -> ServiceRule {
        let is_renamed = |other: &Registration| other.endpoint().id != other.twin.instance;
        let mut twins = self.registrations.values().filter(|other| other.twin.instance == one.twin.instance);
        one.rule(is_renamed(one) || twins.any(is_renamed), cx)
    }

    fn admit(&mut self, cx: &mut Cx<'_>) {
        let candidates = self.candidates(cx);
        self.adopt(self.admission.next(&candidates, cx), cx);
    }

    fn adopt(&mut self, admission: Admission, cx: &mut Cx<'_>) {
        admission.log_changes(&self.admission, cx);
        if !admission.has_same_rules(&self.admission) {
            cx.emit(Effect::Discovered(admission.shared_rules()));
        }
        if !self.host_checks.is_empty() {
            self.announce_host_checks(cx);
        }
        (self.admission, self.is_unsaved) = (admission, true);
    }

    fn on_request(&mut self, client: RequestId, change: InstanceChange, cx: &mut Cx<'_>) {
        let is_deregistration = matches!(change, InstanceChange::Deregister(_));
        let is_void =
            matches!(&change, InstanceChange::DeregisterOne(id) if !self.registrations.contains_key(id));
        let result = if self.phase == Phase::Running || is_void {
            self.apply(change, cx)
        } else {
            Err((RegisterError::Invalid, "this agent does not accept registrations now".to_owned()))
        };

        match result {
            Ok(()) => {
                self.is_renewed = true;
                self.has_new_limits = true;
                self.store(cx);
                self.respond_when_stored(client, Response::Done(Ok(())), cx);
            }
            // This may be the retry of a removal that the disk lacks, and a client takes "unknown" for "gone".
            Err((RegisterError::Unknown, why))
                if is_deregistration && StateFile::Instances.has_failed(cx) =>
            {
                self.respond_when_stored(client, Response::Unregistered(RegisterError::Unknown, why), cx);
            }
            Err((error, why)) => cx.respond(client, Response::Unregistered(error, why)),
        }
    }

    fn announce_host_checks(&mut self, cx: &mut Cx<'_>) {
        cx.emit(Effect::HostChecks(self.host_checks.iter().map(|check| check.rule.clone()).collect()));
        self.is_unsaved = true;
    }
}

#[cfg(test)]
mod tests;

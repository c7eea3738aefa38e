//! Generated files (`files` in the configuration): when each is written.
//!
//! The contents of a file come from the state of the cluster, never from single events. [`render`](villein_model::render) makes them,
//! and an [`update`] replaces the file together with the others that the same program reads. Nothing is written while the
//! agent leaves, or with fewer members than `at_least`. The last good file stays then. Before the agent has joined and while it
//! is partitioned, files follow only this host ([`basis`]).
//!
//! Invariant: the last change of a file's [`dependencies`], and each failure, is followed by another round.

mod addresses;
mod backends;
mod basis;
mod causes;
pub(crate) mod departed;
mod dependencies;
mod disk_checks;
mod file;
mod group;
mod groups;
pub(crate) mod job;
mod loaded;
mod lookups;
mod manifest;
mod mirror;
mod mounts;
mod operations;
mod preview;
mod provenance;
mod question;
mod report;
mod schedule;
mod secrets;
mod shortage;
pub mod update;
pub mod values;
pub mod verdicts;
mod verified;
pub mod wanted_services;

pub(crate) use self::addresses::is_address_lookup;
pub(crate) use self::backends::Backend;
pub(crate) use self::basis::Proposal;
pub(crate) use self::group::Arrival;
pub use self::mirror::record as mirror_records;
pub(crate) use self::preview::{Cluster, Fate, FileEffect, Previews};
pub(crate) use self::report::{Blocker, FileReport, FileState, HoldReason, ProgramReport, Report, Wait};
pub(crate) use self::secrets::would_expose;
pub(crate) use self::update::{Abstention, Doubt, Evidence, ReloadFault};

use self::basis::{Basis, Memory};
use self::disk_checks::DiskChecks;
use self::file::GeneratedFile;
use self::group::Group;
use self::groups::Groups;
use self::manifest::Manifest;
use self::mirror::listings::Exchange;
use self::mounts::Mounts;
use self::schedule::Urgency;
use self::update::Purpose;
use self::wanted_services::WantedServices;
use crate::cx::Cx;
use crate::cx::file_stamps::{FileKey, FileStamps};
use crate::io::render::{RenderId, RenderOutput};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use villein_config::entry::file::Probing;
use villein_config::generation::{Entry, Generation};
use villein_core::member::{Member, Status};
use villein_core::snapshot::Snapshot;
use villein_core::store::kv;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::contact::StaleReason;
use villein_model::io::mounts::FoundMounts;
use villein_model::io::processes::Observation;
use villein_model::io::{ChildId, ChildStatus, FileContents, FileId, ResolveId};
use villein_model::service::Provider;
use villein_model::service::changes::Change;

/// Interval at which files are scheduled while members change. Each time visits all files.
const FILE_GLANCE: Duration = Duration::from_millis(20);

/// All generated files.
#[derive(Debug, Default)]
pub(crate) struct Files {
    groups: Groups,
    manifest: Manifest,
    mounts: Mounts,
    disk_checks: DiskChecks,
    values: values::Cache,
    listings: Exchange,
    addresses: addresses::Cache,
    wanted_services: WantedServices,
    /// Grows whenever the backends of a file may have changed.
    backends_version: u64,
    /// Whether the agent runs: it has started, and does not leave.
    is_running: bool,
    is_host_stopping: bool,
    is_serving: bool,
    /// Why no file may be written from the member list.
    stale: Option<StaleReason>,
    knows_own_instances: bool,
    presumes_failure: bool,
    memory: Memory,
    /// The count of changes at the failure of each member that was seen to fail.
    failed_at: BTreeMap<Text, u64>,
    /// What follows from these four. Each file has a copy.
    basis: Basis,
    seen: Seen,
    /// Time of the next look at it, if it has changed.
    glance: Option<Instant>,
    /// Time at which the next member that has left is due to be removed from hosts files.
    expiry: Option<Instant>,
    lost: Arc<Lost>,
}

/// Inputs of [`Files`].
pub(crate) enum Input<'a> {
    Start,
    Reload,
    /// Follows a `Reload` with the templates that a preview has judged, or goes back to an earlier generation.
    Switch(Generation),
    /// Whether a site check or the check of a floating address passes at this host.
    Serving(bool),
    Stop,
    Tick,
    /// The member list can no longer be trusted, or can be trusted again.
    Stale(Option<StaleReason>),
    /// Whether this host's instances and the stored ones of others are known, although the member list is stale.
    KnowsOwnInstances(bool),
    /// Whether the only peer is merely presumed to have failed.
    PresumesFailure(bool),
    /// A host or its instances have changed.
    Host {
        before: Option<&'a Provider>,
        now: Option<&'a Provider>,
        change: &'a Change<'a>,
    },
    /// A host or an instance must no longer get traffic.
    BadNews,
    /// A host was expelled, or has come back.
    BarredChanged,
    /// The host has begun to shut down. The agent stops later.
    HostShutsDown,
    /// A reload waits until all files follow the present state.
    Refresh,
    /// A preview needs to know which files the agent has written.
    ReadManifest,
    /// Another host waits until the files that route to this member are up to date.
    Hurry(&'a Member),
    /// The store's answer for a scope that templates read.
    Value(&'a kv::Scope, kv::Outcome),
    /// The keys that a quorum has found for the mirror of this directory.
    Confirmed(&'a Path, kv::Outcome),
    File(FileId, Result<Option<FileContents>, &'a str>),
    Resolved(ResolveId, Result<&'a [SocketAddr], &'a str>),
    /// A preview needs the addresses of these DNS names.
    ResolveForPreview(BTreeSet<String>),
    Rendered(RenderId, RenderOutput),
    /// The containers that have generated files as mounts of their own.
    Mounts(FoundMounts),
    Observed(u64, Observation),
    /// A command or a question to a program has ended with this output.
    Child(ChildId, &'a ChildStatus, &'a [u8]),
}

/// The member table as this part last saw it.
#[derive(Debug, Default)]
struct Seen {
    at: Instant,
    changes: u64,
    /// Whether there was bad news since, which is not worth delaying for other changes.
    has_bad_news: bool,
    /// Whether no member has left or come back since, so that the next expiry is still known.
    knows_expiry: bool,
}

/// Members that had failed before the restart, and whose tags the snapshot of an earlier release does not tell.
#[derive(Debug, Default)]
struct Lost {
    names: BTreeSet<String>,
    /// Time at which their cluster forgets them.
    until: Instant,
}

impl Files {
    pub(crate) fn new(snapshot: &Snapshot, own: &Text, seed: [u8; 32]) -> Files {
        let restored = &snapshot.restored;
        let is_bare = |(name, _): &&(Text, SocketAddr)| !restored.details.contains_key(name);
        let names = restored.failed.iter().filter(is_bare).map(|(name, _)| name.to_string()).collect();
        Files {
            lost: Lost { names, until: Instant::NEVER }.into(),
            memory: Memory::new(snapshot, own),
            groups: Groups::new(seed),
            ..Files::default()
        }
    }

    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start => self.begin(cx),
            Input::Reload => {
                self.switch(Generation::unread(&cx.settings.dynamic.files), Purpose::Request, cx);
            }
            Input::Switch(generation) => self.switch(generation, Purpose::Request, cx),
            Input::Serving(is_serving) => {
                self.is_serving = is_serving;
                self.groups.change(|group| group.program.is_serving = is_serving);
            }
            Input::Stop => self.is_running = false,
            Input::Tick => self.on_tick(cx),
            Input::Stale(stale) => self.stale = stale,
            Input::KnowsOwnInstances(knows) => self.knows_own_instances = knows,
            Input::PresumesFailure(presumes) => self.presumes_failure = presumes,
            Input::Host { before, now, change } => self.on_host([before, now], change, cx),
            Input::BadNews => self.seen.has_bad_news = true,
            Input::BarredChanged => self.groups.change(|group| group.change(Urgency::Bad, cx.clock.now)),
            Input::HostShutsDown => {
                self.is_host_stopping = true;
                self.groups.change(Group::on_host_stopping);
            }
            Input::ReadManifest => self.manifest.begin(cx),
            Input::Refresh => self.groups.change(|group| group.refresh(cx)),
            Input::Observed(id, observation) => self.advance(Arrival::Observed(id, observation), cx),
            Input::Hurry(member) => self.hurry(member, cx),
            Input::Value(scope, outcome) => self.values.on_answer(scope, outcome, cx),
            Input::Confirmed(directory, outcome) => {
                self.listings.on_confirmed(directory, &outcome, &mut self.groups, cx.clock.now);
            }
            Input::File(id, result) => self.on_file(id, result, cx),
            Input::Resolved(id, result) => self.addresses.on_resolved(id, result, cx),
            Input::ResolveForPreview(names) => self.addresses.on_preview(names, cx.clock.now),
            Input::Rendered(id, output) => self.advance(Arrival::Rendered(id, output), cx),
            Input::Mounts(found) => self.mounts.on_found(found, &self.groups, cx),
            Input::Child(id, status, output) => {
                self.disk_checks.on_child((id, status), output, &mut self.groups, cx);
                self.advance(Arrival::Child(id, status, output), cx);
            }
        }
    }

    pub(crate) fn report(&self) -> Report<'_> {
        Report(self)
    }

    /// Begins to write the files: the agent runs.
    fn begin(&mut self, cx: &mut Cx<'_>) {
        self.is_running = true;
        let names = self.lost.names.clone();
        self.lost = Lost { names, until: cx.clock.now + cx.settings.node.reconnect_timeout }.into();
        self.switch(Generation::unread(&cx.settings.dynamic.files), Purpose::Follow, cx);
    }

    /// Takes up a generation. A file whose entry is the same keeps what is known about it.
    fn switch(&mut self, generation: Generation, purpose: Purpose, cx: &mut Cx<'_>) {
        let Generation { entries, withdrawn, is_rollback } = generation;
        let mut before: BTreeMap<PathBuf, GeneratedFile> =
            self.groups.take_files().map(|file| (file.rule.plan.path.clone(), file)).collect();
        let mut files = Vec::new();
        for Entry { rule, template } in entries {
            let mut old = before.remove(&rule.plan.path);
            let failure = old.as_mut().and_then(|old| old.report.failure.take());
            let reload_fault = old.as_ref().and_then(|old| old.report.reload_fault);

            let mut file = match old {
                Some(same) if same.rule.is_same(&rule) => same,
                other => {
                    let mut new = GeneratedFile::new(rule, self.lost.clone());
                    new.listed = other.map_or_default(|other| other.listed.for_successor());
                    new
                }
            };
            if let Some(mirror) = &mut file.mirror {
                mirror.restart(cx);
            }
            file.report = FileReport { failure, reload_fault, ..FileReport::default() };
            file.set_template(template);
            file.disk.awaits_rollback = is_rollback;
            file.outdate();
            file.basis = self.basis.clone();
            files.push(file);
        }

        FileStamps::retain(&files.iter().map(|file| FileKey::of(&file.rule.plan.path)).collect(), cx);
        self.groups.restart(files, withdrawn, purpose, cx.clock.now);
        self.groups.change(|group| {
            group.program.is_serving = self.is_serving;
            if self.is_host_stopping {
                group.on_host_stopping();
            }
        });

        self.mounts.on_reload(&self.groups);
        self.backends_version += 1;
        self.disk_checks.on_reload(&self.groups, cx.clock.now);
        self.values.on_reload(cx);
        self.listings.on_switched(&mut self.groups, &self.values, cx);
        if self.groups.iter().next().is_some() {
            self.manifest.begin(cx);
        }
        self.wanted_services.on_reload(self.groups.files(), cx);
    }

    /// Begins the rounds that are due.
    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.advance(Arrival::Tick, cx);
        self.mounts.on_tick(&self.groups, cx);
        if self.values.on_tick(&mut self.groups, cx) {
            self.listings.on_news();
        }
        self.listings.on_tick(&mut self.groups, &self.values, cx);
        self.values.save(cx);
        self.addresses.on_tick(&mut self.groups, cx);
        self.wanted_services.on_tick(cx);
        if self.may_begin() {
            self.choose_basis(cx);
            self.expire(cx);
            self.poll(cx);
            self.groups.begin_due(self.stale, &mut self.manifest, cx);
        }
        let may_check = self.may_check();
        self.disk_checks.on_tick(&mut self.groups, may_check, cx);
    }

    fn may_check(&self) -> bool {
        self.is_running && !self.is_host_stopping
    }

    fn may_begin(&self) -> bool {
        self.is_running && self.manifest.is_read() && self.stale != Some(StaleReason::AwaitingInstances)
    }

    /// Decides what the files are made from, and has a round follow each change of that.
    fn choose_basis(&mut self, cx: &mut Cx<'_>) {
        if self.stale.is_none() {
            self.memory = Memory::Current;
        } else if self.knows_own_instances {
            let written = self.groups.files().map(|file| file.made_of).max().unwrap_or_default();
            let unwritten = self.failed_at.iter().filter(|(_, changes)| **changes > written);
            self.memory.freeze(unwritten.map(|(name, _)| name.clone()), cx);
        }

        let basis = match (self.stale, &self.memory) {
            (Some(reason), Memory::Frozen(view)) => Basis::LastKnown(reason, view.clone()),
            _ if self.presumes_failure => Basis::Presumed,
            _ => Basis::Present,
        };
        if basis.is_same(&self.basis) {
            return;
        }

        self.groups.change(|group| {
            group.files.iter_mut().for_each(|file| file.basis = basis.clone());
            if basis.stale().is_some() {
                group.release();
            } else {
                group.change(Urgency::Unblocked, cx.clock.now);
            }
        });
        self.basis = basis;
    }

    /// Schedules the hosts files when the grace period of a member that has left is over.
    fn expire(&mut self, cx: &Cx<'_>) {
        if self.expiry.is_none_or(|expiry| cx.clock.now < expiry) {
            return;
        }
        self.expiry = departed::next_expiry(cx);
        self.groups.change(|group| {
            if group.files.iter().any(|file| file.rule.omits_departed()) {
                group.change(Urgency::Usual, cx.clock.now);
            }
        });
    }

    fn on_host(&mut self, states: [Option<&Provider>; 2], change: &Change<'_>, cx: &Cx<'_>) {
        self.seen.knows_expiry &= states.iter().flatten().all(|host| host.member.status != Status::Left);
        self.groups.files_mut().for_each(|file| file.on_host(states, change, cx));

        let [Some(before), now] = states.map(|host| host.map(|host| &host.member)) else { return };
        if now.is_none_or(|now| now.status != Status::Failed) {
            self.failed_at.remove(&before.name);
        } else if before.status == Status::Alive {
            self.failed_at.insert(before.name.clone(), cx.changes());
        }
    }

    /// Schedules the files that changes have affected.
    fn poll(&mut self, cx: &mut Cx<'_>) {
        let (now, changes) = (cx.clock.now, cx.changes());
        if self.seen.changes == changes || !self.has_files() {
            return;
        }
        let glance = self.seen.at + FILE_GLANCE;
        if now < glance {
            self.glance = Some(glance);
            return;
        }
        let urgency = if self.seen.has_bad_news { Urgency::Bad } else { Urgency::Usual };
        if !self.seen.knows_expiry {
            self.expiry = departed::next_expiry(cx);
        }
        self.seen = Seen { at: now, changes, has_bad_news: false, knows_expiry: true };
        self.glance = None;

        // While the member list is stale, every file must report that it is held.
        if self.stale.is_some() {
            self.groups.change(|group| group.change(urgency, now));
        } else {
            self.groups.change(|group| group.follow(urgency, cx));
        }
    }

    /// Expedites the files that route to this member, because another host is waiting for them.
    fn hurry(&mut self, member: &Member, cx: &Cx<'_>) {
        self.groups.files_mut().for_each(|file| file.confirm(cx));
        self.groups.change(|group| {
            let doubt = group.program.mismatch();
            let is_behind = |file: &GeneratedFile| {
                let is_loaded = file.is_right_for(cx.changes()) && doubt.is_none();
                let may_still_route = doubt.is_some_and(|doubt| file.may_still_route_to(member, doubt));
                !is_loaded && (file.routes_to(member, cx.services) || may_still_route)
            };
            if group.files.iter().any(is_behind) {
                group.change(Urgency::Awaited, cx.clock.now);
            }
        });
    }

    fn has_files(&self) -> bool {
        self.groups.files().next().is_some()
    }

    /// Time at which the next round, or the next step to end a command, is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let may_begin = self.may_begin();
        let recall = self.memory.deadline().filter(|_| self.knows_own_instances);
        let own = [self.glance, self.expiry, recall].into_iter().flatten().filter(|_| may_begin);
        let parts = [
            self.groups.deadline(may_begin),
            self.values.deadline(),
            self.listings.deadline(),
            self.addresses.deadline(),
            self.mounts.deadline(),
            self.disk_checks.deadline(self.may_check()),
            self.wanted_services.deadline(),
        ];
        parts.into_iter().flatten().chain(own).min()
    }

    /// Handles the end of an operation on a file.
    fn on_file(&mut self, id: FileId, result: Result<Option<FileContents>, &str>, cx: &mut Cx<'_>) {
        self.manifest.on_file(id, &result, cx);
        self.values.on_file(id, &result, cx);
        self.addresses.on_file(id, &result, cx);
        self.wanted_services.on_file(id, &result, self.groups.files(), cx);
        let result = result.map(|held| held.map(|held| held.0)).map_err(str::to_owned);
        self.advance(Arrival::File(id, result), cx);
    }

    /// Offers an arrival to each update that is under way.
    fn advance(&mut self, mut arrival: Arrival<'_>, cx: &mut Cx<'_>) {
        let created_before = self.manifest.created;
        self.groups.advance(|group| group.on_arrival(&mut arrival, &mut self.manifest, cx));

        for group in self.groups.take_ended() {
            self.listings.on_news();
            for file in &group.files {
                self.mounts.on_round_ended(file, cx);
                self.backends_version += u64::from(group.probing(file) != Probing::Never);
                self.wanted_services.on_round_ended(file, cx);
            }
        }

        let created = self.manifest.created;
        if created != created_before && self.groups.files().any(|file| file.report.failure.is_some()) {
            self.groups.change(|group| group.retry_after_creation(created, cx.clock.now));
        }
    }
}

#[cfg(test)]
mod tests;

//! One generated file: its state, and what is logged about it. A [`Job`](super::job::Job) renders its contents.

mod disk;
pub(super) mod draft;
mod making;
mod mirroring;
mod pending;

pub(super) use self::mirroring::MirrorSummary;
pub(super) use self::pending::Rendering;

use self::disk::Disk;
use self::pending::Pending;
use super::Lost;
use super::addresses::Needs;
use super::backends::Listing;
use super::basis::Basis;
use super::causes::Causes;
use super::dependencies::Dependencies;
use super::loaded::Loaded;
use super::lookups::{Lack, Lookups};
use super::mirror::Mirror;
use super::mirror::listings::Listed;
use super::report::{Blocker, Extent, FileReport, FileState, HoldReason};
use super::schedule::Urgency;
use super::update::{Change, FileOutcome};
use super::wanted_services::ServiceLookups;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use villein_config::entry::file::{FileRule, Source};
use villein_core::gotext;
use villein_core::member::Member;
use villein_core::note::Level;
use villein_core::store::kv::Scope;
use villein_core::time::{Duration, Instant};
use villein_model::contact::StaleReason;
use villein_model::host::Distances;
use villein_model::io::Clock;
use villein_model::records::of_member;
use villein_model::render::sites::SiteFault;
use villein_model::render::template::Template;
use villein_model::render::{Form, hosts};
use villein_model::service::{Provider, ServiceName, Services, changes};
use villein_model::text::escape;
use villein_template::Names;

/// A file of the configuration.
#[derive(Debug)]
pub(super) struct GeneratedFile {
    pub(super) rule: FileRule,
    lost: Arc<Lost>,
    pub(super) basis: Basis,
    /// The template, once it is read.
    template: Option<Template>,
    /// The services that its text names. Finding them compiles it, so that is done only when it changes.
    named_services: BTreeSet<String>,
    /// Whether the next update reads the template from the disk. Once read, it belongs to the running generation: a retry that
    /// read it again would apply an edit that no preview has judged.
    must_read_template: bool,
    /// Reason why the file stays as it is, if it was logged.
    held_for: Option<HoldReason>,
    /// Why the last attempt to write it has failed.
    fault: Option<String>,
    /// What the last attempt to make the contents has lacked.
    lack: Option<Lack>,
    /// Set if it has values of the store.
    pub(super) lookups: Option<Lookups>,
    /// Set if it is a mirrored directory.
    pub(super) mirror: Option<Box<Mirror>>,
    /// The mirrored files that its template lists.
    pub(super) listed: Listed,
    pub(super) addresses: Needs,
    /// Warnings about the contents that were rendered last.
    warnings: Arc<BTreeSet<String>>,
    /// What is wrong with the sites of its template, and since when. A reload keeps those times.
    pub(super) site_faults: BTreeMap<SiteFault, Instant>,
    /// Number of members in the contents that were made last, and their distances there.
    members: usize,
    distances: Distances,
    /// State of the member table of which they were made, and the last one for which the file is right.
    pub(super) made_of: u64,
    right_for: Option<u64>,
    /// Why they have the other hosts only as they were last known.
    made_stale: Option<StaleReason>,
    /// Time at which this agent last changed the file.
    pub(super) written: Option<Clock>,
    /// Used only for templates, because the formats route no traffic.
    loaded: Loaded,
    pub(super) backends: Listing,
    pub(super) disk: Disk,
    /// The services that its template has read last. The next render begins with those.
    names: Names,
    /// Which of them were offered then; `None` unless that render has seen the present state of the cluster.
    pub(super) service_lookups: Option<ServiceLookups>,
    /// What the last render has depended on; `None` if any change may matter.
    dependencies: Option<Dependencies>,
    progress: Progress,
    /// Whether a change has affected it for which no round is scheduled yet.
    has_news: bool,
    pending: Option<Pending>,
    /// Set if a change during its last render has affected it, until a round is scheduled for that.
    late_news: Option<Urgency>,
    /// The changes since the last render, and those that are rendered but not written yet.
    new_causes: Causes,
    rendered_causes: Causes,
    pub(super) report: FileReport,
}

/// How far a file has followed the last change of its inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Outdated,
    Rendered,
    /// Its reader has the result.
    Loaded,
}

impl GeneratedFile {
    pub(super) fn new(rule: FileRule, lost: Arc<Lost>) -> GeneratedFile {
        let lookups = match &rule.source {
            Source::Key(key) => Some(Lookups::of_scope(Scope::Key(key.clone()))),
            Source::Prefix(prefix) => Some(Lookups::of_scope(Scope::Tree(prefix.clone()))),
            Source::Format(_) | Source::Template(_) => None,
        };
        GeneratedFile {
            mirror: Mirror::of(&rule),
            listed: Listed::default(),
            rule,
            lost,
            basis: Basis::Present,
            template: None,
            named_services: BTreeSet::new(),
            must_read_template: true,
            held_for: None,
            fault: None,
            lack: None,
            lookups,
            addresses: Needs::default(),
            warnings: Arc::default(),
            site_faults: BTreeMap::new(),
            members: 0,
            distances: Distances::default(),
            made_of: 0,
            right_for: None,
            made_stale: None,
            written: None,
            loaded: Loaded::default(),
            backends: Listing::default(),
            disk: Disk::default(),
            names: Names::default(),
            service_lookups: None,
            dependencies: None,
            progress: Progress::Outdated,
            has_news: false,
            pending: None,
            late_news: None,
            new_causes: Causes::default(),
            rendered_causes: Causes::default(),
            report: FileReport::default(),
        }
    }

    /// Takes the change of a host from the first of these states to the second.
    pub(super) fn on_host(
        &mut self,
        states: [Option<&Provider>; 2],
        change: &changes::Change<'_>,
        cx: &Cx<'_>,
    ) {
        if let Some(pending) = &mut self.pending {
            return pending.on_host(states, change);
        }

        let is_read = |name: &str| self.rule.choice.is_for(name) || self.names.contains(name);
        match self.dependencies.as_mut().map(|known| known.is_affected_by(&self.rule, states, cx)) {
            Some(true) => {
                if !self.new_causes.add_instances(change, is_read) {
                    self.new_causes.add_host(change);
                }
                self.has_news = true;
                self.outdate();
            }
            // Any change leads to a round now, but only the services that it has read are likely causes.
            None if self.disk.made.is_some() => _ = self.new_causes.add_instances(change, is_read),
            _ => {}
        }
    }

    /// Has the next round render it.
    pub(super) fn outdate(&mut self) {
        self.progress = Progress::Outdated;
    }

    /// Whether the changes since the last call need a round. Those during a render are judged when it ends.
    pub(super) fn take_news(&mut self, cx: &Cx<'_>) -> bool {
        if self.pending.is_some() {
            return false;
        }

        let has_news = std::mem::take(&mut self.has_news);
        let is_affected = match &self.dependencies {
            Some(known) => has_news || known.has_other_leaders(cx),
            None => !matches!(self.rule.source, Source::Key(_) | Source::Prefix(_)),
        };

        if is_affected {
            self.outdate();
        } else if let Some(known) = self.dependencies.as_ref().filter(|_| self.progress != Progress::Outdated)
        {
            known.verify(&self.rule, cx);
        }
        is_affected
    }

    /// Whether its reader has what a render would yield now.
    fn is_settled(&self, cx: &Cx<'_>) -> bool {
        self.progress == Progress::Loaded
            && self.is_current()
            && matches!(self.basis, Basis::Present)
            && cx.stale_services().is_none()
            && self.dependencies.as_ref().is_some_and(|known| !known.has_other_leaders(cx))
    }

    /// Whether a round need not render it, given that it holds these contents.
    pub(super) fn is_unaffected(&self, now: Option<&[u8]>, cx: &Cx<'_>) -> bool {
        self.is_settled(cx) && self.has_made(now)
    }

    /// Declares it right for the present if no change has affected it. A drain waits for that.
    pub(super) fn confirm(&mut self, cx: &Cx<'_>) {
        let is_from_template = self.is_from_template();
        if let Some(pending) = &mut self.pending {
            pending.is_behind_drain |= is_from_template && pending.job.snapshot.changes < cx.changes();
        } else if self.is_settled(cx) {
            self.right_for = Some(cx.changes());
        } else if is_from_template && self.made_of < cx.changes() {
            // Any later change may make it route to the drained host, and a round must follow then.
            self.dependencies = None;
        }
    }

    /// The template that must be read before the contents can be made.
    pub(super) fn unread_template(&self) -> Option<&Path> {
        match &self.rule.source {
            Source::Template(path) if self.must_read_template => Some(path),
            _ => None,
        }
    }

    pub(super) fn is_from_template(&self) -> bool {
        matches!(self.rule.source, Source::Template(_))
    }

    /// Whether its template was ever read, if it needs one.
    pub(super) fn has_template(&self) -> bool {
        self.template.is_some() || self.unread_template().is_none()
    }

    pub(super) fn take_template(&mut self, read: Result<Option<Vec<u8>>, String>) -> Result<(), String> {
        self.lack = None;
        let Source::Template(path) = &self.rule.source else { return Ok(()) };
        let bytes = read?.ok_or_else(|| format!("open {}: no such file or directory", path.display()))?;
        self.set_template(Some(Template::read(path, &bytes)?));
        Ok(())
    }

    /// Takes the template of another generation. Without one, the next update reads it from the disk.
    pub(super) fn set_template(&mut self, template: Option<Template>) {
        self.pending = None;
        self.must_read_template = template.is_none();
        let Some(template) = template else { return };

        if self.template.as_ref() != Some(&template) {
            self.lookups = template.reads_values().then(|| Lookups::new(&template));
            self.named_services = template.named_services();
        }
        self.template = Some(template);
    }

    /// The template that it was last made from, or is about to be.
    pub(super) fn template(&self) -> Option<&Template> {
        self.template.as_ref()
    }

    /// Whether it is made although the member list is stale, because it may list instances of this host.
    pub(super) fn follows_own_host(&self, cx: &Cx<'_>) -> bool {
        self.basis.stale().is_some()
            && match self.rule.source {
                // Unlike a drain, this includes a template that reads only keys: it can still follow those.
                Source::Template(_) => {
                    let own = cx.node.local_member();
                    self.selects(&own, cx.services) || self.loaded.may_have(&own)
                }
                Source::Format(_) => self.rule.choice.service().is_some(),
                Source::Key(_) | Source::Prefix(_) => false,
            }
    }

    /// Whether the last round has left the file as it should be.
    pub(super) fn is_current(&self) -> bool {
        self.right_for.is_some() && self.fault.is_none() && self.held_for.is_none()
    }

    /// Whether only a part of the file is villein's.
    pub(super) fn keeps_the_rest(&self) -> bool {
        matches!(self.rule.source, Source::Format(Form::Hosts { .. }))
    }

    /// Whether the file is to be made anew, although no member has changed: it is gone, or distances have changed much.
    /// What somebody has edited stays.
    pub(super) fn needs_care(&self, now: Option<&[u8]>) -> bool {
        let Some(now) = now else { return true };
        match &self.rule.source {
            Source::Format(Form::Hosts { .. }) => !hosts::has_block(now),
            Source::Format(_) | Source::Key(_) | Source::Prefix(_) => false,
            Source::Template(_) => {
                let shows_distances =
                    self.template.as_ref().is_some_and(|template| template.text.contains("rtt_ms"));
                shows_distances && self.has_made(Some(now))
            }
        }
    }

    /// Leaves the file as it is, and logs why, once.
    pub(super) fn hold(&mut self, reason: HoldReason, cx: &mut Cx<'_>) {
        if self.held_for.replace(reason) != Some(reason) {
            let level = match reason {
                HoldReason::Stale(stale) => stale.level(),
                HoldReason::ShuttingDown => Level::Info,
                _ => Level::Warn,
            };
            let is_partial = matches!(reason, HoldReason::Stale(_)) && self.follows_own_host(cx);
            let rest = if is_partial { "; only this host's entries still change" } else { "" };
            cx.log(level, "agent", &format!("file {} not updated: {reason}{rest}", self.shown()));
        }
        self.report.state = Some(FileState::Held(reason));
    }

    /// The member list can be trusted again. The update that begins now may take long, and must not show the old reason.
    pub(super) fn end_stale_hold(&mut self) {
        self.report.state.take_if(|state| matches!(state, FileState::Held(HoldReason::Stale(_))));
    }

    /// Whether the last attempt to make its contents has lacked something that only a change can bring.
    pub(super) fn is_lacking(&self) -> bool {
        self.lack.is_some()
    }

    /// Whether its last update has succeeded, but was made before this state of the member table.
    pub(super) fn lags_behind(&self, changes: u64) -> bool {
        matches!(self.report.state, Some(FileState::Current { .. })) && !self.is_right_for(changes)
    }

    /// Tells what has become of the file. After a failure it is tried again after a pause.
    pub(super) fn end(&mut self, end: FileOutcome, pause: Duration, cx: &mut Cx<'_>) {
        let name = self.shown();
        let extent = if matches!(self.rule.source, Source::Key(_)) {
            Extent::Key
        } else {
            Extent::Members(self.members)
        };
        // An attempt that was left out has the fault of the last one.
        let rejection_pause = self.rejection_pause(cx.clock.now);
        let was_tried = end.fault.is_some() || end.change.is_ok() || rejection_pause.is_none();
        if was_tried {
            self.report.reload_fault = end.fault;
        }

        match end.change {
            Ok(change) => {
                let causes = std::mem::take(&mut self.rendered_causes);
                if change == Change::Written {
                    let text = format!("file {name} written with {extent}{causes}");
                    cx.log(Level::Info, "agent", &text);
                    self.written = Some(cx.clock);
                    self.disk.check_failure = None;
                    if cx.settings.dynamic.tls.iter().any(|files| files.uses(&self.rule.plan.path)) {
                        cx.emit(Effect::TlsFileWritten(self.rule.plan.path.clone()));
                    }
                }
                self.report.failure = None;
                self.fault = None;

                // It lacks the changes of other hosts, so it must not confirm their drains.
                if let Some(reason) = self.made_stale {
                    return self.hold(HoldReason::Stale(reason), cx);
                }
                self.held_for = None;
                self.right_for = Some(self.made_of);
                if self.progress == Progress::Rendered {
                    self.progress = Progress::Loaded;
                }
                self.report.state = Some(FileState::Current { extent, written: self.written });
            }
            Err(_) if self.lack.is_some() => {
                if let Some(Lack::Lasting(reason)) = self.lack {
                    self.report.failure = None;
                    self.hold(reason, cx);
                }
            }
            Err(why) => {
                self.dependencies = None;
                let why = escape::line(why.as_bytes()).into_owned();
                if was_tried {
                    let again = gotext::duration(rejection_pause.unwrap_or(pause));
                    cx.log(
                        Level::Warn,
                        "agent",
                        &format!("cannot update file {name}: {why}; retrying in {again}"),
                    );
                }
                self.fail(why, cx);
            }
        }
    }

    /// `why` is escaped.
    fn fail(&mut self, why: String, cx: &Cx<'_>) {
        let since = self.report.failure.take().map_or(cx.clock.now, |(since, _)| since);
        self.report.failure = Some((since, why.clone()));
        self.report.state = Some(FileState::Failed { at: cx.clock, why: why.clone() });
        self.held_for = None;
        self.fault = Some(why);
    }

    /// Whether the file routes traffic, and this member may be among its targets, now or still.
    pub(super) fn routes_to(&self, member: &Member, services: &Services) -> bool {
        let may_name_hosts = self.template.as_ref().is_none_or(Template::may_name_hosts);
        let may_be_given = self.selects(member, services) || self.may_be_rendering(member);
        self.is_from_template() && (may_name_hosts && may_be_given || self.loaded.may_have(member))
    }

    /// Whether a render is under way that may list this member, although the present state would not.
    fn may_be_rendering(&self, member: &Member) -> bool {
        let Some(pending) = &self.pending else { return false };
        self.made_stale.is_some() || pending.may_be_behind_on(&member.name)
    }

    /// Whether its template is given this member, or may ask for one of its instances.
    fn selects(&self, member: &Member, services: &Services) -> bool {
        let has_services = services.provider(&member.name).is_some();
        let may_ask = self.template.as_ref().is_none_or(Template::may_list_services);
        has_services && may_ask || !self.rule.choice.template_records(&of_member(member), services).is_empty()
    }

    pub(super) fn named_services(&self) -> &BTreeSet<String> {
        &self.named_services
    }

    /// Whether the contents may depend on this service.
    pub(super) fn may_show(&self, service: &[u8]) -> bool {
        self.rule.choice.service().is_none_or(|own| ServiceName(own).is(service))
            || self.template.as_ref().is_none_or(Template::may_list_services)
    }

    /// Whether the file is right for this state of the member table.
    pub(super) fn is_right_for(&self, changes: u64) -> bool {
        self.right_for.is_some_and(|state| state >= changes)
    }

    /// Why the file is not up to date.
    pub(super) fn blocker(&self) -> Blocker<'_> {
        let path = self.shown();
        match (self.held_for, &self.fault) {
            (Some(reason), _) => Blocker::Held { path, reason },
            (None, Some(why)) => Blocker::Failed { path, why },
            (None, None) => Blocker::Writing { path },
        }
    }

    /// Path for people.
    pub(super) fn shown(&self) -> String {
        self.rule.shown_path()
    }
}

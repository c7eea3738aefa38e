//! Starts the render of a file's new contents, and takes its outcome into the file's state.
//!
//! Invariant: that state is as if the render had ended when its snapshot was taken, and all later changes had come afterwards.

use super::pending::{Pending, Rendering};
use super::{GeneratedFile, Progress};
use crate::cx::Cx;
use crate::cx::ids::FileOwner;
use crate::features::files::job::{Carried, Job, Kept, Made, Product, Purpose, Snapshot};
use crate::features::files::lookups::{Lack, Lookups};
use crate::features::files::report::HoldReason;
use crate::features::files::schedule::Urgency;
use crate::features::files::shortage;
use crate::io::render::{RenderId, RenderOutput};
use std::sync::Arc;
use villein_config::entry::file::Source;
use villein_core::note::Level;
use villein_core::time::Instant;
use villein_model::render::Form;
use villein_model::render::mirrored::Mirrored;
use villein_model::render::sites::SiteFault;
use villein_model::service::changes::Change;
use villein_model::text::escape;

/// Why an output is useless to a file that has not asked for it.
pub(super) const NOT_AWAITED: &str = "its entry has changed while it was rendered";

/// Why a template that lists a mirrored directory is not rendered.
pub(super) const NO_NAMES: &str = "the files of a mirrored directory are not known yet";

impl GeneratedFile {
    /// Begins to make the new contents for a file that holds `now`. It gives up a render that is still under way.
    pub(in crate::features::files) fn make(
        &mut self,
        now: Option<&[u8]>,
        cx: &mut Cx<'_>,
    ) -> Rendering<Result<Vec<u8>, String>> {
        self.pending = None;
        self.lack = None;
        self.dependencies = None;
        self.service_lookups = None;
        self.has_news = false;
        self.progress = Progress::Rendered;
        self.made_stale = self.basis.stale();
        let names = if self.reads_mirrors() { self.listed.begin_render() } else { Ok(Mirrored::default()) };
        if let Some(reason) = self.made_stale.filter(|_| !self.follows_own_host(cx)) {
            self.lack = Some(Lack::Lasting(HoldReason::Stale(reason)));
            return Rendering::Done(Err(reason.to_string()));
        }

        let mirrored = match names {
            Ok(mirrored) => mirrored,
            Err(lack) => {
                self.lack = Some(lack);
                return Rendering::Done(Err(NO_NAMES.to_owned()));
            }
        };

        // Contents from a stale member list lack the changes of other hosts.
        if self.made_stale.is_none() {
            self.rendered_causes.append(std::mem::take(&mut self.new_causes));
        }

        let form = match (&self.rule.source, &self.template) {
            (Source::Format(form), _) => form.clone(),
            (Source::Template(_), template) => Form::Template(template.clone().unwrap_or_default()),
            (Source::Key(key), _) => {
                let value = self.copy(&key.clone(), cx);
                if let Ok(value) = &value {
                    self.note_made(value, None, self.lookups.as_ref().map_or(0, Lookups::hash_of_values));
                }
                return Rendering::Done(value);
            }
            (Source::Prefix(_), _) => unreachable!("a directory has no contents"),
        };
        let purpose =
            Purpose::Make { named_services: self.named_services.clone(), warnings: self.warnings.clone() };
        Rendering::Pending(self.start_render(purpose, form, mirrored, now, cx))
    }

    /// Takes the output of the render that it has started, and logs which members the contents cannot hold.
    /// The caller then asks for [`take_late_news`](GeneratedFile::take_late_news).
    pub(in crate::features::files) fn on_made(
        &mut self,
        output: RenderOutput,
        now: Option<&[u8]>,
        cx: &mut Cx<'_>,
    ) -> Result<Vec<u8>, String> {
        let pending = self.pending.take().ok_or(NOT_AWAITED)?;
        let outcome = pending.outcome(output);
        self.report.warnings.clear();
        self.report.invalid_keys.clear();
        self.dependencies = outcome.dependencies;
        if let Some(kept) = outcome.kept {
            self.report_kept(kept, cx);
        }
        self.carry(outcome.carried, outcome.has_values);
        self.report.unresolved.clone_from(&self.addresses.unresolved);

        let result = outcome.product.and_then(|product| match product {
            Product::Made(made) => self.accept(*made, &pending.job, now, cx),
            Product::Draft(_) => unreachable!("a draft is not asked to make contents"),
        });
        self.catch_up(&pending, cx);
        result
    }

    /// Whether changes during the last render need another round, and how soon.
    pub(in crate::features::files) fn take_late_news(&mut self) -> Option<Urgency> {
        self.late_news.take()
    }

    pub(super) fn start_render(
        &mut self,
        purpose: Purpose,
        form: Form,
        mirrored: Mirrored,
        now: Option<&[u8]>,
        cx: &mut Cx<'_>,
    ) -> RenderId {
        let owner = if matches!(purpose, Purpose::Draft) { FileOwner::Reload } else { FileOwner::Files };
        let snapshot = Snapshot::take(&self.basis, &self.rule, &form, &self.lost, cx);
        let carried = Carried {
            names: self.names.clone(),
            distances: self.distances.clone(),
            addresses: self.addresses.clone(),
            lookups: self.lookups.clone(),
        };
        let keeps_a_part = matches!(form, Form::Hosts { .. } | Form::Prometheus { .. });
        let now = now.filter(|_| keeps_a_part).map(<[u8]>::to_vec);

        let job = Job { purpose, rule: self.rule.clone(), form, snapshot, mirrored, carried, now };
        self.pending.insert(Pending::start(job, owner, cx)).id
    }

    /// Keeps what a render has left for the next one.
    pub(super) fn carry(&mut self, carried: Carried, has_values: Option<Result<bool, Lack>>) {
        self.names = carried.names;
        self.distances = carried.distances;
        if let Some(verdict) = has_values {
            self.lack = verdict.err();
            self.report.lacks_values = verdict == Ok(false);
        }
        self.addresses = carried.addresses;
        if self.addresses.is_waiting {
            self.lack.get_or_insert(Lack::Brief);
        }
        if let Some((own, rendered)) = self.lookups.as_mut().zip(carried.lookups) {
            own.adopt(rendered);
        }
    }

    /// The value of the key that the file is a copy of.
    pub(super) fn copy(&mut self, key: &[u8], cx: &Cx<'_>) -> Result<Vec<u8>, String> {
        let value = self.lookups.as_ref().expect("a file with a key looks it up").only_value();
        self.lack = value.err();
        self.made_of = cx.changes();
        let value = value.map_err(|_| "its value is missing")?;
        value
            .map(|bytes| bytes.to_vec())
            .ok_or_else(|| format!("the key '{}' does not exist", escape::line(key)))
    }

    /// Decides whether rendered contents may replace the file, and remembers what they list.
    fn accept(
        &mut self,
        made: Made,
        job: &Job,
        now: Option<&[u8]>,
        cx: &mut Cx<'_>,
    ) -> Result<Vec<u8>, String> {
        let template = if let Form::Template(template) = &job.form { Some(template) } else { None };
        self.members = made.members;
        self.made_of = job.snapshot.changes;
        self.report.invalid_keys = made.invalid_keys;
        for text in &made.warnings.to_log {
            cx.log(Level::Warn, "agent", &format!("file {text}"));
        }
        self.report.warnings = made.warnings.to_report;
        self.warnings = Arc::new(made.warnings.all);
        self.note_site_faults(made.site_faults, cx.clock.now);

        if made.members < self.rule.at_least {
            // A template that fails for too many members is broken, which is a failure and no shortage.
            let is_broken = template.is_some() && made.members + made.left_out >= self.rule.at_least;
            self.lack = (!is_broken).then(|| Lack::Lasting(self.too_few()));
            self.report.lacking = shortage::lacking(&self.rule, cx);
            return Err(self.too_few().to_string());
        }

        // Only such a file is ever rendered from the stored state.
        let may_list_instances = template.is_some() || self.rule.choice.service().is_some();
        if may_list_instances && !made.provenance.admit(&self.rule.plan.path, now, &made.bytes, cx) {
            let reason = HoldReason::OlderState(self.made_stale.expect("restored state is stale"));
            self.lack = Some(Lack::Lasting(reason));
            return Err(reason.to_string());
        }

        self.note_made(&made.bytes, template, made.provenance.values);
        self.listed.on_made(job.mirrored.clone());
        self.service_lookups = made.service_lookups;
        self.backends.on_made(made.backends);
        if let Some(hosts) = made.hosts {
            self.loaded.on_made(hosts);
        }
        Ok(made.bytes)
    }

    /// Judges the changes that have come during a render, now that its dependencies are known.
    fn catch_up(&mut self, pending: &Pending, cx: &Cx<'_>) {
        if pending.has_overflowed || pending.is_behind_drain {
            self.dependencies = None;
        }
        for (name, host) in &pending.changed {
            let (before, now) = (host.before.as_ref(), host.now.as_ref());
            self.on_host([before, now], &Change::new(name, before, now), cx);
        }

        let has_changes = !pending.changed.is_empty() || pending.job.snapshot.changes != cx.changes();
        if has_changes && self.take_news(cx) {
            self.late_news = Some(if pending.has_bad_news { Urgency::Bad } else { Urgency::Usual });
        } else if let Some(known) = self.dependencies.as_ref().filter(|_| self.progress != Progress::Outdated)
        {
            known.verify(&self.rule, cx);
        }
    }

    fn note_site_faults(&mut self, faults: Vec<SiteFault>, now: Instant) {
        let before = std::mem::take(&mut self.site_faults);
        for fault in faults {
            let since = before.get(&fault).copied().unwrap_or(now);
            self.site_faults.insert(fault, since);
        }
    }

    fn report_kept(&mut self, kept: Kept, cx: &mut Cx<'_>) {
        let is_new = |name: &String| !self.report.kept.iter().any(|(known, _)| known == name);
        for (service, _) in kept.iter().filter(|(name, _)| is_new(name)) {
            let text =
                format!("file {} keeps the last known instances of {service}: none is healthy", self.shown());
            cx.log(Level::Warn, "agent", &text);
        }
        self.report.kept = kept;
    }

    fn too_few(&self) -> HoldReason {
        HoldReason::TooFewMembers { members: self.members, at_least: self.rule.at_least }
    }
}

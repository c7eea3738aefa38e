//! The state of the generated files, as other layers read it.

use super::Files;
use super::addresses::joined;
use super::backends::Backend;
use super::file::GeneratedFile;
use super::group::Group;
use super::mirror::Mirror;
use super::update::{Abstention, Evidence, ReloadFault};
use super::wanted_services::Supply;
use crate::cx::Cx;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use villein_config::entry::file::{FileRule, Probing, Source};
use villein_config::generation::{Entry, Generation};
use villein_core::member::Member;
use villein_core::store::kv;
use villein_core::time::Instant;
use villein_model::contact::StaleReason;
use villein_model::encryption::KeyFault;
use villein_model::io::Clock;
use villein_model::io::mounts::{MountGap, MountedCopy};
use villein_model::out_of_service::OutOfService;
use villein_model::problem::Dependency;
use villein_model::render::sites::SiteFault;
use villein_model::render::template::Template;
use villein_model::service::Services;

/// State of all generated files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a>(pub(super) &'a Files);

/// State of one file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileReport {
    /// Outcome of the last attempt to write it that began after the start or the last reload.
    pub(crate) state: Option<FileState>,
    /// The error that has kept it from being written, and since when. It stays while the file is held.
    pub(crate) failure: Option<(Instant, String)>,
    /// Set if that error came from its reload.
    pub(crate) reload_fault: Option<ReloadFault>,
    /// Members that its contents lack, and warnings of its template.
    pub(crate) warnings: Vec<String>,
    /// Services without a healthy instance for which `keep_last` has put instances into it, with their number.
    pub(crate) kept: Vec<(String, usize)>,
    /// The DNS names whose instances it lacks because they do not resolve, each with the reason.
    pub(crate) unresolved: BTreeMap<String, String>,
    /// What it lacked when it last had fewer members than `at_least`.
    pub(crate) lacking: Vec<Dependency>,
    /// Whether it treats keys as missing that could not be read.
    pub(crate) lacks_values: bool,
    /// When an update that no operator has asked for has last overwritten an edit.
    pub(super) overwritten_at: Option<Instant>,
    /// The keys whose values it lacks because they are invalid, each with the reason.
    pub(crate) invalid_keys: BTreeMap<String, String>,
    /// Set if it mirrors an empty prefix: the number of files that its directory keeps.
    pub(crate) files_without_keys: Option<usize>,
}

impl FileReport {
    pub(crate) fn is_held_as_unverified(&self) -> bool {
        self.state == Some(FileState::Held(HoldReason::Unverified))
    }
}

/// What is known about the program of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProgramReport<'a> {
    pub(crate) rule: &'a FileRule,
    /// The last evidence, and since when it has been of that kind. Of the files that share a program, only one has it.
    pub(crate) evidence: Option<&'a (Instant, Evidence)>,
    /// Why only the success of `reload` confirms the file. The same one has it.
    pub(crate) abstention: Option<Abstention>,
    /// Whether the program's processes have been seen since the boot.
    pub(crate) has_run: bool,
    /// Since when the file has differed from what the agent has written.
    pub(crate) edited_since: Option<Instant>,
    /// When an update has last overwritten such an edit unasked.
    pub(crate) overwritten_at: Option<Instant>,
    /// Why `check` refuses what is on the disk, and since when.
    pub(crate) check_failure: Option<&'a (Instant, String)>,
}

/// Outcome of an attempt to write a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FileState {
    /// It is up to date. `written` is when this agent last changed it.
    Current {
        extent: Extent,
        written: Option<Clock>,
    },
    Held(HoldReason),
    Failed {
        at: Clock,
        why: String,
    },
}

/// What an entry has put on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    Members(usize),
    Key,
    /// Those of a mirrored directory.
    Files(usize),
}

/// Why a file is left as it is on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HoldReason {
    Stale(StaleReason),
    /// The same, and the stored state cannot stand in for the cluster.
    OlderState(StaleReason),
    TooFewMembers {
        members: usize,
        at_least: usize,
    },
    /// Its template reads keys that are not cached.
    NoValues(kv::Error),
    /// It reads an encrypted value that this host cannot decrypt or verify, and has no earlier one.
    Unverified,
    /// Its reload has failed during the host's shutdown.
    ShuttingDown,
}

/// Why a file does not reflect a change yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Blocker<'a> {
    /// The agent starts or stops.
    NotRunning,
    Held {
        path: String,
        reason: HoldReason,
    },
    Failed {
        path: String,
        why: &'a str,
    },
    Writing {
        path: String,
    },
    /// A container or process still has the file's old contents.
    OutdatedCopy {
        path: String,
        holder: &'a str,
    },
    NotLoaded {
        path: String,
        evidence: &'a Evidence,
    },
}

/// What the update of a file waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    Disk,
    Command,
    /// The program, which loads the file.
    Program,
}

impl<'a> Report<'a> {
    /// The services that templates look up by their names, in lower case.
    pub(crate) fn named_services(self) -> BTreeSet<&'a str> {
        self.0.groups.files().flat_map(GeneratedFile::named_services).map(String::as_str).collect()
    }

    /// The services that no host offers, and without which a file has lost its instances.
    pub(crate) fn lost_services(self) -> impl Iterator<Item = &'a str> {
        self.0.wanted_services.with(Supply::Lost).map(|(_, service)| service)
    }

    /// The other services that a template reads and no host offers, each after the path of its file.
    pub(crate) fn unknown_services(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.wanted_services.with(Supply::Unknown)
    }

    /// Whether the template of this file reads a service that a host offers.
    pub(crate) fn reads_service(self, path: &str, service: &str) -> bool {
        self.0.wanted_services.supply(path, service) == Some(Supply::Offered)
    }

    /// The template from which the file at this path is rendered; `None` if none was ever read.
    pub(crate) fn template_in_use(self, path: &Path) -> Option<&'a Template> {
        self.0.groups.files().find(|file| file.rule.plan.path == path)?.template()
    }

    /// Whether the agent has started, and does not stop.
    pub(crate) fn is_running(self) -> bool {
        self.0.is_running
    }

    /// Whether each file has been written, held or refused in this generation, and its program has had its say. A file that is
    /// up to date must also have these changes of the member table.
    pub(crate) fn have_caught_up(self, changes: u64) -> bool {
        self.0.groups.iter().all(|group| group.has_caught_up(changes))
    }

    /// The entries and the templates that are in effect.
    pub(crate) fn generation(self, cx: &Cx<'_>) -> Generation {
        let templates: BTreeMap<&PathBuf, Option<&Template>> =
            self.0.groups.files().map(|file| (&file.rule.plan.path, file.template())).collect();
        let entries = cx.settings.dynamic.files.iter().map(|rule| Entry {
            rule: rule.clone(),
            template: templates.get(&rule.plan.path).copied().flatten().cloned(),
        });
        Generation { entries: entries.collect(), ..Generation::default() }
    }

    /// The files that a rollback has yet to withdraw, each with the reason.
    pub(crate) fn withdrawals(self) -> impl Iterator<Item = (String, &'a str)> {
        let withdrawn = self.0.groups.iter().flat_map(|group| &group.withdrawn);
        withdrawn.map(|(file, why)| {
            (file.rule.shown_path(), why.as_deref().unwrap_or("it has not been restored yet"))
        })
    }

    /// The addresses that files have for each DNS name, with spaces between them.
    pub(crate) fn addresses(self) -> BTreeMap<String, String> {
        let all = self.0.addresses.table().iter();
        all.filter_map(|(name, ips)| Some((name.clone(), joined(ips.as_ref().ok()?)))).collect()
    }

    pub(crate) fn has_files(self) -> bool {
        self.0.has_files()
    }

    /// Whether an earlier entry or template may have left values of the store in the file at this path.
    pub(crate) fn may_have_values(self, path: &Path, cx: &Cx<'_>) -> bool {
        self.0.manifest.may_have_values(path, cx)
    }

    /// Each file by its path, which is escaped for people.
    pub(crate) fn files(self) -> impl Iterator<Item = (String, &'a FileReport)> {
        self.0.groups.files().map(|file| (file.shown(), &file.report))
    }

    /// The same for the program of each file, in the same order.
    pub(crate) fn programs(self, cx: &Cx<'_>) -> Vec<ProgramReport<'a>> {
        let mut all = Vec::new();
        for group in self.0.groups.iter() {
            let has_run = group.has_run_since_boot(&self.0.manifest, cx);
            let is_asked = group.files.iter().any(|file| file.rule.loaded.is_some());
            let main = group
                .files
                .iter()
                .position(|file| if is_asked { file.rule.loaded.is_some() } else { file.is_from_template() });

            for (at, file) in group.files.iter().enumerate() {
                let is_main = at == main.unwrap_or(0);
                all.push(ProgramReport {
                    rule: &file.rule,
                    evidence: group.program.evidence().filter(|_| is_main),
                    abstention: group.program.abstention.filter(|_| is_main && !is_asked),
                    has_run,
                    edited_since: file.disk.edited_since,
                    overwritten_at: file.report.overwritten_at,
                    check_failure: file.disk.check_failure.as_ref(),
                });
            }
        }
        all
    }

    /// The files whose sites have faults, with the time since which each fault has existed.
    pub(crate) fn site_faults(self) -> impl Iterator<Item = (String, &'a BTreeMap<SiteFault, Instant>)> {
        let files = self.0.groups.files().filter(|file| !file.site_faults.is_empty());
        files.map(|file| (file.shown(), &file.site_faults))
    }

    /// The files whose backends are probed, each with the way and with the backends that it lists.
    pub(crate) fn backends(self) -> impl Iterator<Item = (String, Probing, &'a BTreeSet<Backend>)> {
        let files = self.0.groups.members().map(|(group, file)| (file, group.probing(file)));
        let probed = files.filter(|(_, probing)| *probing != Probing::Never);
        probed.map(|(file, probing)| (file.shown(), probing, &file.backends.present))
    }

    /// A number that changes whenever those may have.
    #[inline]
    pub(crate) fn backends_version(self) -> u64 {
        self.0.backends_version
    }

    /// The files that are being updated, with what that waits for, and since when.
    pub(crate) fn waits(self) -> impl Iterator<Item = (String, (Wait, Instant))> {
        self.0
            .groups
            .busy()
            .flat_map(|group| group.files.iter().filter_map(|file| Some((file.shown(), group.wait()?))))
    }

    /// The source of the file at this path, if it reads keys. Its errors are hidden then.
    pub(crate) fn source_with_keys(self, path: &str) -> Option<&'a Source> {
        let file = self.0.groups.files().find(|file| file.lookups.is_some() && file.shown() == path)?;
        Some(&file.rule.source)
    }

    /// The files that get values of the store, and whose permissions no `mode` settles.
    pub(crate) fn private_paths(self) -> impl Iterator<Item = &'a PathBuf> {
        let mirrored = self.0.groups.iter().flat_map(Group::mirrors).flat_map(Mirror::files);
        let files = self.0.groups.files().filter(|file| file.mirror.is_none()).chain(mirrored);
        files.filter(|file| file.lookups.is_some() && !file.rule.has_mode()).map(|file| &file.rule.plan.path)
    }

    /// The files that have cached values, each with the oldest failure to refresh one.
    pub(crate) fn followers(self) -> impl Iterator<Item = (String, Option<(Instant, kv::Error)>)> {
        self.0.groups.files().filter_map(move |file| {
            let scopes = file.lookups.as_ref()?.scopes.keys();
            let mut cached = scopes.filter_map(|scope| self.0.values.freshness(scope)).peekable();
            cached.peek()?;
            Some((file.shown(), cached.filter_map(Result::err).min_by_key(|(since, _)| *since)))
        })
    }

    /// The encrypted values that files do not get, each with the path and the state of such a file.
    pub(crate) fn unverified(self) -> impl Iterator<Item = (&'a KeyFault, String, &'a FileReport)> {
        self.0.groups.files().flat_map(move |file| {
            let scopes = file.lookups.iter().flat_map(|lookups| lookups.scopes.keys());
            scopes
                .flat_map(move |scope| self.0.values.faults(scope))
                .map(|fault| (fault, file.shown(), &file.report))
        })
    }

    /// Why a file that routes to this member does not reflect this version of the member list yet; `None` if all do.
    /// With a service, the files of other services do not count.
    pub(crate) fn blocker(
        self,
        member: &Member,
        service: &[u8],
        changes: u64,
        services: &Services,
    ) -> Option<Blocker<'a>> {
        if !self.0.may_begin() {
            return Some(Blocker::NotRunning);
        }
        let files = self.0.groups.members().filter(|(_, file)| service.is_empty() || file.may_show(service));
        let files = files.filter(|(group, file)| {
            file.routes_to(member, services)
                || group.program.mismatch().is_some_and(|doubt| file.may_still_route_to(member, doubt))
        });

        // A shutdown goes on whatever the answer is, and a file that this host's own shutdown holds will never follow.
        let is_shutdown = OutOfService::of(&member.tags).is_some_and(|out| out.is_shutting_down());
        files
            .filter(|(_, file)| !(is_shutdown && file.is_held_by_shutdown()))
            .find_map(|(group, file)| self.blocker_of(group, file, changes))
    }

    fn blocker_of(self, group: &'a Group, file: &'a GeneratedFile, changes: u64) -> Option<Blocker<'a>> {
        let mounts = &self.0.mounts;
        if !file.is_right_for(changes) || mounts.awaits(file) {
            return Some(file.blocker());
        }
        if let Some(copy) = mounts.copies(file).iter().find(|copy| copy.is_outdated()) {
            return Some(Blocker::OutdatedCopy { path: file.shown(), holder: &copy.holder });
        }
        Some(Blocker::NotLoaded { path: file.shown(), evidence: group.program.mismatch()? })
    }

    /// The files that containers mount singly, each with those copies.
    pub(crate) fn mounted(self) -> impl Iterator<Item = (String, &'a [MountedCopy])> {
        let all = self.0.groups.files().map(move |file| (file, self.0.mounts.copies(file)));
        all.filter(|(_, copies)| !copies.is_empty()).map(|(file, copies)| (file.shown(), copies))
    }

    /// Why there may be more of those.
    pub(crate) fn mount_gap(self) -> Option<MountGap> {
        self.0.mounts.gap.filter(|_| self.has_files())
    }
}

impl fmt::Display for HoldReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            HoldReason::Stale(reason) => reason.fmt(f),
            HoldReason::OlderState(reason) => {
                write!(f, "{reason}, and its stored state may be older or less complete than this file")
            }
            HoldReason::NoValues(error) => {
                write!(f, "cannot read its keys: {}", villein_model::kv::describe(error))
            }
            HoldReason::Unverified => {
                f.write_str("it reads an encrypted value that this host cannot decrypt or verify")
            }
            HoldReason::ShuttingDown => f.write_str("its host is shutting down, and its reload has failed"),
            HoldReason::TooFewMembers { members, at_least } => {
                write!(f, "it would have {}, but 'at_least' is {at_least}", counted(members))
            }
        }
    }
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Extent::Members(members) => f.write_str(&counted(members)),
            Extent::Key => f.write_str("1 key"),
            Extent::Files(1) => f.write_str("1 file"),
            Extent::Files(files) => write!(f, "{files} files"),
        }
    }
}

/// `1 member`, `2 members`.
fn counted(members: usize) -> String {
    if members == 1 { "1 member".to_owned() } else { format!("{members} members") }
}

//! Collects the reply to `reload`.
//!
//! Invariant: the report leaves only through [`Findings::into_redacted`], which removes keys and tokens from all its text.

use villein_config::decoder::decode;
use villein_config::lists::{FileSet, Verdict};
use villein_config::raw::RawDuty;
use villein_config::redaction::Redactor;
use villein_config::reload::Reloader;
use villein_core::text::Text;
use villein_model::io::ConfigFile;
use villein_rpc::reload::{CONFIG_INVALID, Change, Harm, ReloadReport};

#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) report: ReloadReport,
    /// The services whose last instances the change removes, and of whose loss the report tells the operator.
    pub(super) retired: Vec<String>,
    /// The kind of each harm in the report.
    harm_kinds: Vec<HarmKind>,
    redactor: Redactor,
}

/// What a change would break. Programs read the codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HarmKind {
    ConfigInvalid,
    RestartFails,
    SettingBroken,
    FileLosesService,
    FileLosesMembers,
    FileFails,
    FileCheckFails,
    FileAbandoned,
    FileExposesSecret,
    KeyNeeded,
    KeyMayBeNeeded,
    ServiceLost,
    InstanceFails,
    HostFails,
    DutyCheckFails,
    AddressUnplaceable,
    AddressLost,
    AddressConflict,
}

/// What a [`Change`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Service,
    Check,
    Duty,
    Address,
    File,
    Site,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Added,
    Removed,
    Changed,
    Restarted,
    Moved,
}

impl Findings {
    /// Notes the secrets of the running configuration, and of the proposed one.
    pub(super) fn learn_secrets(&mut self, reloader: &Reloader, proposed: &[ConfigFile]) {
        self.redactor.learn(&reloader.sources().merged);

        // Each file counts alone, because a later one may override a secret, and the merge may fail.
        for decoded in
            reloader.accepted_files().iter().chain(proposed).filter_map(|file| decode(&file.bytes).ok())
        {
            self.redactor.learn(&decoded.file);
        }
    }

    pub(super) fn change(&mut self, kind: Kind, name: &str, action: Action, note: &str) {
        self.report.changes.push(Change {
            kind: kind.word().into(),
            name: name.into(),
            action: action.word().into(),
            note: note.into(),
        });
    }

    pub(super) fn harm(&mut self, kind: HarmKind, subject: &str, text: String) {
        self.harm_kinds.push(kind);
        self.report.harm.push(Harm { code: kind.code().into(), subject: subject.into(), text: text.into() });
    }

    pub(super) fn has_harm(&self) -> bool {
        !self.report.harm.is_empty()
    }

    /// Holds back each of these lists whose own change does harm. One that only follows another setting goes with that setting.
    pub(super) fn verdict(&self, files: FileSet, duties: Vec<RawDuty>) -> Verdict {
        let is_blamed = |list| self.blamed().any(|(blamed, _)| blamed == list);
        Verdict { files, duties, holds_files: is_blamed(Kind::File), holds_duties: is_blamed(Kind::Duty) }
    }

    /// The reasons of that verdict, for the log.
    pub(super) fn harm_of_lists(&self) -> impl Iterator<Item = Text> {
        self.blamed().map(|(_, harm)| self.redacted(&harm.text.to_string()))
    }

    /// Each harm that a change of `files` or `duties` causes, with the kind of that list's entries.
    fn blamed(&self) -> impl Iterator<Item = (Kind, &Harm)> {
        let all = self.harm_kinds.iter().zip(&self.report.harm);
        all.filter_map(|(kind, harm)| Some((self.cause(*kind, &harm.subject)?, harm)))
    }

    fn cause(&self, kind: HarmKind, subject: &Text) -> Option<Kind> {
        let (list, entry) = match kind {
            HarmKind::FileLosesService
            | HarmKind::FileLosesMembers
            | HarmKind::FileFails
            | HarmKind::FileCheckFails
            | HarmKind::FileAbandoned
            | HarmKind::FileExposesSecret => (Kind::File, Some(subject)),
            HarmKind::DutyCheckFails
            | HarmKind::AddressUnplaceable
            | HarmKind::AddressLost
            | HarmKind::AddressConflict => (Kind::Duty, None),
            // Their subject is a key, such as `files[2].reload`.
            HarmKind::RestartFails | HarmKind::SettingBroken if subject.starts_with(b"files[") => {
                (Kind::File, None)
            }
            HarmKind::RestartFails | HarmKind::SettingBroken if subject.starts_with(b"duties[") => {
                (Kind::Duty, None)
            }
            HarmKind::RestartFails
            | HarmKind::SettingBroken
            | HarmKind::ConfigInvalid
            | HarmKind::KeyNeeded
            | HarmKind::KeyMayBeNeeded
            | HarmKind::ServiceLost
            | HarmKind::InstanceFails
            | HarmKind::HostFails => return None,
        };

        // A file that is defined as before suffers from another setting.
        let mut changes = self.report.changes.iter().filter(|change| change.kind == list.word());
        changes.any(|change| entry.is_none_or(|name| change.name == *name)).then_some(list)
    }

    pub(super) fn warn(&mut self, text: String) {
        self.report.warnings.push(text.into());
    }

    pub(super) fn fail(&mut self, text: String) {
        self.report.failures.push(text.into());
    }

    /// A text for the log.
    pub(super) fn redacted(&self, text: &str) -> Text {
        let mut text = text.into();
        self.redactor.redact(&mut text);
        text
    }

    pub(super) fn into_redacted(self) -> ReloadReport {
        let Findings { mut report, redactor, retired: _, harm_kinds: _ } = self;
        let ReloadReport {
            settings,
            changes,
            checks,
            files,
            warnings,
            harm,
            failures,
            waiting,
            has_changes: _,
            is_applied: _,
            verified: _,
            restored: _,
            has_recovered: _,
        } = &mut report;

        let texts = settings
            .iter_mut()
            .flat_map(|one| [&mut one.key, &mut one.old, &mut one.new])
            .chain(changes.iter_mut().map(|one| &mut one.note))
            .chain(checks.iter_mut().map(|one| &mut one.why))
            .chain(
                files
                    .iter_mut()
                    .flat_map(|one| [&mut one.why, &mut one.old, &mut one.new, &mut one.check_error]),
            )
            .chain(harm.iter_mut().map(|one| &mut one.text))
            .chain([warnings, failures, waiting].into_iter().flatten());
        for text in texts {
            redactor.redact(text);
        }
        report
    }
}

impl HarmKind {
    fn code(self) -> &'static str {
        match self {
            HarmKind::ConfigInvalid => CONFIG_INVALID,
            HarmKind::RestartFails => "restart-fails",
            HarmKind::SettingBroken => "setting-broken",
            HarmKind::FileLosesService => "file-loses-service",
            HarmKind::FileLosesMembers => "file-loses-members",
            HarmKind::FileFails => "file-fails",
            HarmKind::FileCheckFails => "file-check-fails",
            HarmKind::FileAbandoned => "file-abandoned",
            HarmKind::FileExposesSecret => "file-exposes-secret",
            HarmKind::KeyNeeded => "key-needed",
            HarmKind::KeyMayBeNeeded => "key-may-be-needed",
            HarmKind::ServiceLost => "service-lost",
            HarmKind::InstanceFails => "instance-fails",
            HarmKind::HostFails => "host-fails",
            HarmKind::DutyCheckFails => "duty-check-fails",
            HarmKind::AddressUnplaceable => "address-unplaceable",
            HarmKind::AddressLost => "address-lost",
            HarmKind::AddressConflict => "address-conflict",
        }
    }
}

impl Kind {
    pub(super) fn word(self) -> &'static str {
        match self {
            Kind::Service => "service",
            Kind::Check => "check",
            Kind::Duty => "duty",
            Kind::Address => "address",
            Kind::File => "file",
            Kind::Site => "site",
        }
    }
}

impl Action {
    fn word(self) -> &'static str {
        match self {
            Action::Added => "added",
            Action::Removed => "removed",
            Action::Changed => "changed",
            Action::Restarted => "restarted",
            Action::Moved => "moved",
        }
    }
}

//! Remembers how the configuration on disk differs from what runs, so that `status` can warn of it.
//!
//! It knows the outcome of the last reload, and has the driver read the files now and then. `ops/reload/review.rs` compares them.
//! Invariant: a review changes only warnings, and runs no command.

use crate::cx::Cx;
use crate::cx::part::Input;
use std::path::{Path, PathBuf};
use villein_config::Sources;
use villein_config::entry::file::Source;
use villein_config::reload::Unapplied;
use villein_core::time::{Duration, Instant};
use villein_model::io::preflight::ReviewRequest;
use villein_rpc::reload::PRIVATE_COPIES;

/// Time between two readings of the configuration files, to find an error that nobody has tried to reload.
const CONFIG_REVIEW: Duration = Duration::from_mins(1);

/// The same while a warning about those files is shown, so that it ends soon after they are corrected.
const CONFIG_REVIEW_WARNED: Duration = Duration::from_secs(5);

/// Time for which those files may be invalid without a warning. Somebody may be editing them.
const CONFIG_INVALID_GRACE: Duration = Duration::from_mins(10);

/// The outcome of the last reload, and the state of the files since.
#[derive(Debug, Default)]
pub(crate) struct ConfigState {
    setback: Option<(Instant, Setback)>,
    /// The generated files that the last rollback has restored, as their paths are shown.
    restored: Vec<String>,
    unapplied: Unapplied,
    /// The first of the latest reviews that have all found the files invalid.
    invalid_since: Option<Instant>,
    /// Whether those reviews span [`CONFIG_INVALID_GRACE`].
    stays_invalid: bool,
    /// The paths to review; empty if this agent cannot.
    paths: Vec<Vec<u8>>,
    schedule: Schedule,
}

/// Why the last reload has not put the files into effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setback {
    /// The agent cannot load them.
    Rejected,
    /// The service manager has found an error. It may lie outside the files, so only a change of them can have caused it.
    RejectedByManager,
    /// They would do harm.
    Refused,
    /// They have done harm, and the generated files were restored.
    TakenBack,
}

/// What a review has found on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnDisk {
    /// The settings and the templates that run.
    Same,
    Different,
    /// The agent would not start with it.
    Invalid,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Schedule {
    #[default]
    Never,
    At(Instant),
    /// A disk that hangs gets no second request.
    Reading,
}

impl ConfigState {
    pub(crate) fn new(sources: &Sources) -> ConfigState {
        // Private copies say nothing about the originals, and a descriptor such as `/dev/fd/63` can be read only once.
        let is_opaque = |path: &PathBuf| {
            path == Path::new(PRIVATE_COPIES)
                || path.starts_with("/dev/fd")
                || path.starts_with("/proc")
                || path == Path::new("/dev/stdin")
        };
        if !sources.is_binary || sources.paths.iter().any(is_opaque) {
            return ConfigState::default();
        }
        ConfigState {
            paths: sources.paths.iter().map(|path| bytes(path)).collect(),
            ..ConfigState::default()
        }
    }

    #[inline]
    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match (input, self.schedule) {
            (Input::Start, Schedule::Never) => self.schedule_review(cx.clock.now),
            (Input::Tick, Schedule::At(due)) if due <= cx.clock.now => self.begin_review(cx),
            _ => {}
        }
    }

    #[inline]
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if let Schedule::At(due) = self.schedule { Some(due) } else { None }
    }

    pub(crate) fn on_setback(&mut self, setback: Setback, now: Instant) {
        self.setback = Some((now, setback));
        // These files have just been loaded.
        if matches!(setback, Setback::Refused | Setback::TakenBack) {
            self.forget_error();
        }
        if self.schedule != Schedule::Reading {
            self.schedule_review(now);
        }
    }

    /// A reload was applied, and its generated files were then restored. The files on disk still hold the change.
    pub(crate) fn on_taken_back(&mut self, paths: Vec<String>, now: Instant) {
        self.restored = paths;
        self.on_setback(Setback::TakenBack, now);
    }

    pub(crate) fn on_applied(&mut self, unapplied: Unapplied) {
        self.setback = None;
        self.unapplied = unapplied;
        self.forget_error();
    }

    /// Takes the result of a review; `None` if the driver has skipped it. Returns whether the warning has changed.
    pub(crate) fn on_reviewed(&mut self, found: Option<OnDisk>, now: Instant) -> bool {
        let before = (self.setback, self.stays_invalid);
        match (found, &mut self.setback) {
            (None, _) | (Some(OnDisk::Same), Some((_, Setback::RejectedByManager))) => {}
            (Some(OnDisk::Same), setback) => *setback = None,
            (Some(_), Some((_, setback @ Setback::RejectedByManager))) => *setback = Setback::Rejected,
            (Some(_), _) => {}
        }

        match found {
            Some(OnDisk::Invalid) => {
                self.stays_invalid = *self.invalid_since.get_or_insert(now) + CONFIG_INVALID_GRACE <= now;
            }
            Some(OnDisk::Same | OnDisk::Different) => self.forget_error(),
            None => {}
        }
        self.schedule_review(now);
        before != (self.setback, self.stays_invalid)
    }

    pub(crate) fn is_rejected(&self) -> bool {
        matches!(self.setback, Some((_, Setback::Rejected | Setback::RejectedByManager)))
    }

    /// The outcome of the last reload and its time, while the files differ from what runs.
    pub(crate) fn setback(&self) -> Option<(Instant, Setback)> {
        self.setback
    }

    /// The generated files whose change was taken back, while that is the outcome of the last reload.
    pub(crate) fn restored(&self) -> &[String] {
        if matches!(self.setback, Some((_, Setback::TakenBack))) { &self.restored } else { &[] }
    }

    /// Since when the files are invalid, if that is long enough for a warning.
    pub(crate) fn invalid_since(&self) -> Option<Instant> {
        self.invalid_since.filter(|_| self.stays_invalid)
    }

    pub(crate) fn unapplied(&self) -> &Unapplied {
        &self.unapplied
    }

    fn forget_error(&mut self) {
        self.invalid_since = None;
        self.stays_invalid = false;
    }

    fn schedule_review(&mut self, now: Instant) {
        if !self.paths.is_empty() {
            let is_warned = self.setback.is_some() || self.stays_invalid;
            self.schedule = Schedule::At(now + if is_warned { CONFIG_REVIEW_WARNED } else { CONFIG_REVIEW });
        }
    }

    fn begin_review(&mut self, cx: &mut Cx<'_>) {
        // Templates matter only for the question whether the files equal what runs again.
        let mut templates = Vec::new();
        if self.setback.is_some() {
            for rule in &cx.settings.dynamic.files {
                if let Source::Template(path) = &rule.source {
                    templates.push(bytes(path));
                }
            }
        }
        cx.out.review(ReviewRequest { paths: self.paths.clone(), templates });
        self.schedule = Schedule::Reading;
    }
}

fn bytes(path: &Path) -> Vec<u8> {
    path.as_os_str().as_encoded_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::time::Duration;

    fn state(path: &str) -> ConfigState {
        ConfigState::new(&Sources { paths: vec![path.into()], is_binary: true, ..Sources::default() })
    }

    fn minute(number: u64) -> Instant {
        Instant::ORIGIN + Duration::from_mins(number)
    }

    #[test]
    fn setback_lasts_until_the_files_equal_what_runs() {
        for setback in [Setback::Rejected, Setback::Refused, Setback::TakenBack] {
            let mut state = state("/etc/villein");
            state.on_setback(setback, minute(0));
            assert_eq!(state.deadline(), Some(minute(0) + CONFIG_REVIEW_WARNED));

            for found in [None, Some(OnDisk::Different), Some(OnDisk::Invalid)] {
                assert!(!state.on_reviewed(found, minute(1)));
            }
            assert!(state.on_reviewed(Some(OnDisk::Same), minute(2)));
            assert_eq!((state.setback(), state.deadline()), (None, Some(minute(2) + CONFIG_REVIEW)));
        }
    }

    #[test]
    fn rejection_by_the_manager_stays_unless_the_files_have_differed() {
        let mut state = state("/etc/villein");
        state.on_setback(Setback::RejectedByManager, minute(0));
        let rejected = [OnDisk::Same, OnDisk::Different, OnDisk::Same].map(|found| {
            state.on_reviewed(Some(found), minute(1));
            state.is_rejected()
        });
        assert_eq!(rejected, [true, true, false]);
    }

    #[test]
    fn invalid_files_count_after_ten_minutes_in_a_row() {
        let mut state = state("/etc/villein");
        for (at, found, expected) in [
            (0, OnDisk::Invalid, None),
            (9, OnDisk::Different, None),
            (10, OnDisk::Invalid, None),
            (19, OnDisk::Invalid, None),
            (20, OnDisk::Invalid, Some(minute(10))),
            (21, OnDisk::Different, None),
        ] {
            state.on_reviewed(Some(found), minute(at));
            assert_eq!(state.invalid_since(), expected, "{at}");
        }
    }

    #[test]
    fn private_copies_are_never_reviewed_so_only_a_reload_ends_the_warning() {
        for path in [PRIVATE_COPIES, "/dev/fd/63"] {
            let mut state = state(path);
            state.on_taken_back(Vec::new(), minute(0));
            assert_eq!((state.setback(), state.deadline()), (Some((minute(0), Setback::TakenBack)), None));
            state.on_applied(Unapplied::default());
            assert_eq!(state.setback(), None);
        }
    }
}

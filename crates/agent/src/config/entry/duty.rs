//! Parses the entries of `duties`, and checks the settings of leases.

use super::{Entries, Entry, entries};
use crate::config::diagnostic::Diagnostic;
use crate::config::raw::{RawConfig, RawDuty, Record, Slot};
use crate::config::values;
use crc32fast::Hasher;
use villein_core::lease::{Terms, TermsError};
use villein_core::limits::{LEASE_ENDS_IN, LEASE_NAME, LEASE_PLACES};
use villein_core::text::Text;
use villein_core::time::Duration;

/// Default of `grace`, in nanoseconds.
const GRACE: u64 = 10_000_000_000;

/// A duty that this host offers, with defaults applied. The fields are the keys of [`RawDuty`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DutyRule {
    pub(crate) name: Text,
    /// Identifies this configuration of the duty, also to a guard that an earlier agent started.
    pub(crate) fingerprint: u64,
    pub(crate) run: Option<Text>,
    pub(crate) start: Option<Text>,
    pub(crate) stop: Option<Text>,
    pub(crate) check: Option<Text>,
    pub(crate) fence: Option<Text>,
    pub(crate) priority: i32,
    pub(crate) take_back: bool,
    pub(crate) at_most: u8,
    pub(crate) grace_ns: u64,
    pub(crate) ends_in_ns: u64,
}

/// The settings outside a duty that its lease depends on.
#[derive(Clone, Copy)]
pub(crate) struct LeaseScope<'a> {
    pub(crate) node_name: &'a Text,
    pub(crate) time: Duration,
    pub(crate) voters: &'a [Text],
}

impl Entry for RawDuty {
    const LIST: &'static str = "duties";
    const NOUN: &'static str = "duty";

    fn id(&self) -> Option<Text> {
        self.name.clone()
    }
}

/// Parses duties without validating them.
pub(crate) fn rules(list: &[RawDuty], scope: LeaseScope<'_>) -> Vec<DutyRule> {
    entries(list, |spec| Ok(DutyRule::new(spec, scope))).parsed
}

impl DutyRule {
    /// Applies the defaults, also in place of numbers that are out of range: an embedder's duties are not validated.
    fn new(spec: &RawDuty, scope: LeaseScope<'_>) -> DutyRule {
        let given = |text: &Option<Text>| text.clone().filter(|text| !text.is_empty());
        let nanos = |time: i64| u64::try_from(time).unwrap_or(0);
        DutyRule {
            name: spec.name.clone().unwrap_or_default(),
            fingerprint: fingerprint(spec, scope),
            run: given(&spec.run),
            start: given(&spec.start),
            stop: given(&spec.stop),
            check: given(&spec.check),
            fence: given(&spec.fence),
            priority: spec.priority.and_then(|priority| i32::try_from(priority).ok()).unwrap_or(0),
            take_back: spec.take_back == Some(true),
            at_most: spec.at_most.and_then(|most| u8::try_from(most).ok()).unwrap_or(1),
            grace_ns: spec.grace_ns.map_or(GRACE, nanos),
            ends_in_ns: spec.ends_in_ns.map_or(0, nanos),
        }
    }
}

/// Hashes the keys that are set, so that a later release computes the same value as long as no new key is set.
fn fingerprint(spec: &RawDuty, scope: LeaseScope<'_>) -> u64 {
    let mut hash = Hasher::new();
    let mut add = |key: &str, value: &[u8]| {
        for part in [key.as_bytes(), value] {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        }
    };
    let mut spec = spec.clone();
    for (setting, slot) in spec.places() {
        match slot {
            Slot::Text(Some(text)) => add(setting.key, text),
            Slot::Flag(Some(flag)) => add(setting.key, flag.to_string().as_bytes()),
            Slot::Number(Some(number)) | Slot::Positive(Some(number)) | Slot::Duration(Some(number)) => {
                add(setting.key, number.to_string().as_bytes());
            }
            _ => {}
        }
    }
    add("node_name", scope.node_name);
    add("lease_time", scope.time.as_nanos().to_string().as_bytes());
    let mut voters = scope.voters.to_vec();
    voters.sort();
    for voter in &voters {
        add("lease_voters", voter);
    }
    // 0 is reserved for leases that belong to no duty.
    u64::from(hash.finalize()) + 1
}

/// Checks that duties have voters. The two may be set in different files, so this applies only to merged settings.
pub(crate) fn need_voters(file: &RawConfig) -> Result<(), Diagnostic> {
    if file.lease_voters.is_empty() && !file.duties.is_empty() {
        let reason = "need voters: set lease_voters to the same 1, 3, 5 or 7 node names on every host";
        return Err(Diagnostic::fatal("duties", reason));
    }
    Ok(())
}

/// Validates the settings of leases and each duty.
pub(crate) fn validate(file: &RawConfig) -> Entries<()> {
    let mut duties = entries(&file.duties, validate_entry);
    let time = values::lease_time(file);
    if let Err(error) = Terms::new(Text::default(), file.lease_voters.clone(), time) {
        let key = if matches!(error, TermsError::Time(_)) { "lease_time" } else { "lease_voters" };
        duties.errors.insert(0, Diagnostic::fatal(key, error.to_string()));
    }
    duties
}

/// Validates the duties of merged settings. `Err` is the message for the operator.
pub(crate) fn validate_merged(file: &RawConfig) -> Result<(), String> {
    let mut duties = validate(file);
    duties.errors.extend(need_voters(file).err());
    duties.strict().map(drop)
}

fn validate_entry(spec: &RawDuty) -> Result<(), Diagnostic> {
    let is_given = |text: &Option<Text>| text.as_ref().is_some_and(|text| !text.is_empty());
    Err(match () {
        () if !is_given(&spec.name) => Diagnostic::missing("name", "is missing"),
        () if spec.name.as_ref().is_some_and(|name| name.len() > LEASE_NAME) => {
            Diagnostic::fatal("name", "is longer than 128 bytes")
        }
        () if is_given(&spec.run) && is_given(&spec.start) => Diagnostic::fatal(
            "start",
            "conflicts with 'run': use 'run' for a command that keeps running, or 'start' for one that exits",
        ),
        () if !is_given(&spec.run) && !is_given(&spec.start) => {
            Diagnostic::missing("run", "is missing: set either 'run' or 'start'")
        }
        () if is_given(&spec.start) && !is_given(&spec.stop) => {
            Diagnostic::missing("stop", "is missing: a duty with 'start' needs a command that stops it")
        }
        () if spec.at_most.is_some_and(|most| most > i64::from(LEASE_PLACES)) => {
            Diagnostic::fatal("at_most", "must be at most 64")
        }
        () if spec.ends_in_ns.is_some_and(|time| !(0..=LEASE_ENDS_IN.as_nanos() as i64).contains(&time)) => {
            Diagnostic::fatal("ends_in", "must be between 0s and 1h")
        }
        () if spec.priority.is_some_and(|priority| i32::try_from(priority).is_err()) => {
            Diagnostic::fatal("priority", "must be between -2147483648 and 2147483647")
        }
        () => return Ok(()),
    })
}

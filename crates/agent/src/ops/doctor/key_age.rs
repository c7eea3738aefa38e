//! How long this host has used the primary encryption key, and whether a rotation is due.
//!
//! AES-GCM with random nonces allows 2^32 messages per key, from all hosts together. They are estimated from the key's age and the
//! number of members. The file `SNAPSHOT.key-age` has a fingerprint of the key, and the time at which this host first saw it.

use super::problems::Diagnosis;
use crate::cx::Cx;
use crate::cx::state_file::{Outcome, StateFile};
use sha2::{Digest, Sha256};
use villein_core::time::{Duration, FIRST_DATE, Instant};
use villein_model::io::{FileContents, FileId};
use villein_model::problem::{Code, Severity};
use villein_model::remedy;
use villein_model::text::time::span;

/// Messages that AES-GCM with random nonces may encrypt under one key (NIST SP 800-38D, 8.3).
const KEY_MESSAGES: u64 = 1 << 32;

/// Messages a second that an idle host sends, and that the voters add for the store and for leases.
const KEY_MESSAGES_PER_SECOND: [u64; 2] = [3, 100];

/// Pause between two looks at whether the primary key has changed. A key lasts for days.
const KEY_AGE_PAUSE: Duration = Duration::from_mins(10);

const FORMAT: &str = "villein key-age 1";

#[derive(Debug, Default)]
pub(crate) struct KeyAge {
    stage: Stage,
    record: Option<Record>,
    /// No tick is asked for it, because probes wake the agent often enough.
    next_look: Option<Instant>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Unread,
    Reading,
    Read,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Record {
    fingerprint: u32,
    unix_seconds: i64,
}

impl Record {
    fn encode(self) -> Vec<u8> {
        format!("{FORMAT} {:08x} {}\n", self.fingerprint, self.unix_seconds).into_bytes()
    }

    fn decode(file: &[u8]) -> Option<Record> {
        let (fingerprint, time) = str::from_utf8(file).ok()?.strip_prefix(FORMAT)?.trim().split_once(' ')?;
        Some(Record {
            fingerprint: u32::from_str_radix(fingerprint, 16).ok()?,
            unix_seconds: time.parse().ok()?,
        })
    }
}

impl KeyAge {
    #[inline]
    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if *self.next_look.get_or_insert(cx.clock.now + KEY_AGE_PAUSE) <= cx.clock.now {
            self.look(cx);
        }
    }

    /// Reads the file, or records a new key in it.
    pub(super) fn look(&mut self, cx: &mut Cx<'_>) {
        self.next_look = Some(cx.clock.now + KEY_AGE_PAUSE);
        let Some(fingerprint) = fingerprint(cx) else { return };
        if self.stage == Stage::Unread {
            self.stage = if StateFile::KeyAge.open(true, cx) { Stage::Reading } else { Stage::Read };
        }
        let is_known = self.record.is_some_and(|record| record.fingerprint == fingerprint);
        if self.stage == Stage::Read && !is_known && cx.clock.unix_seconds >= FIRST_DATE.cast_signed() {
            let record = Record { fingerprint, unix_seconds: cx.clock.unix_seconds };
            self.record = Some(record);
            StateFile::KeyAge.write(record.encode(), cx);
        }
    }

    pub(crate) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(Outcome::Read(file)) = StateFile::KeyAge.on_file(id, result, cx) {
            (self.stage, self.record) = (Stage::Read, file.and_then(Record::decode));
            self.look(cx);
        }
    }

    pub(super) fn diagnosis(&self, cx: &Cx<'_>) -> Option<Diagnosis> {
        let record = self.record.filter(|record| Some(record.fingerprint) == fingerprint(cx))?;
        let age = u64::try_from(cx.clock.unix_seconds.checked_sub(record.unix_seconds)?).ok()?;
        let (severity, what) = verdict(Duration::from_secs(age), cx.node.live_nodes())?;
        let diagnosis =
            Diagnosis::new(Code::KeyRotationDue, &cx.node.name().into(), &what, remedy::worn_key());
        Some(Diagnosis { severity, ..diagnosis })
    }
}

fn fingerprint(cx: &Cx<'_>) -> Option<u32> {
    let digest =
        Sha256::new().chain_update(FORMAT).chain_update(cx.node.keyring()?.primary().as_bytes()).finalize();
    digest.first_chunk().copied().map(u32::from_be_bytes)
}

/// A rotation is due after half of a key's life.
fn verdict(age: Duration, hosts: usize) -> Option<(Severity, String)> {
    let [each_host, voters] = KEY_MESSAGES_PER_SECOND;
    let life = Duration::from_secs(KEY_MESSAGES / (each_host * hosts as u64 + voters));
    let (severity, state) = match age {
        _ if age >= life => (Severity::Warning, "overdue"),
        _ if age >= life / 2 => (Severity::Info, "due"),
        _ => return None,
    };
    let (age, life) = (span(age), span(life));
    let why = format!(
        "it has been in use for {age}, and a cluster of this size reaches its safe number of packets in about {life}"
    );
    Some((severity, format!("a rotation of the encryption key is {state}: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn rotation_is_due_sooner_in_a_larger_cluster() {
        for (hosts, days, expected) in [
            (3, 200, None),
            (100, 60, None),
            (100, 70, Some(Severity::Info)),
            (1000, 7, None),
            (1000, 17, Some(Severity::Warning)),
            (5000, 1, None),
            (5000, 2, Some(Severity::Info)),
            (5000, 4, Some(Severity::Warning)),
        ] {
            let severity = verdict(Duration::from_hours(24 * days), hosts).map(|(severity, _)| severity);
            assert_eq!(severity, expected, "{hosts} hosts, {days} days");
        }
    }

    proptest! {
        #[test]
        fn record_survives_its_file(fingerprint: u32, unix_seconds: i64, other: Vec<u8>) {
            let record = Record { fingerprint, unix_seconds };
            prop_assert_eq!(Record::decode(&record.encode()), Some(record));
            prop_assert_eq!(Record::decode(&other), None);
        }
    }
}

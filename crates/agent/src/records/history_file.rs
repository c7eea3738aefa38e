//! Keeps the day's changes of members, and the evidence of their failures, over a restart in `SNAPSHOT.history`.
//!
//! Only an agent that serves the web UI or checks sites keeps the file. Its size is bounded by the limits of the history and of the journal.
//!
//! Invariant: except at the exit, the file is written only after a change, and at most once in [`HISTORY_WRITE_PAUSE`].

use super::history::{Before, Change, ChangeKind, History};
use super::journal::{Journal, SavedRecord};
use crate::cx::Cx;
use crate::cx::part::{Input, Part};
use crate::cx::state_file::{Outcome, StateFile, pause_after};
use serde::{Deserialize, Serialize};
use villein_core::member::Status;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::contact::StaleReason;
use villein_model::io::{FileContents, FileId};
use villein_model::moment::Moment;

/// Shortest time between two writes of the history file. A crash loses that much; a flapping check cannot wear out a disk.
const HISTORY_WRITE_PAUSE: Duration = Duration::from_mins(1);

/// Longest time between two runs that an instance's timeline bridges. It allows for a restart, but hardly for a reboot.
const HISTORY_GAP: Duration = Duration::from_secs(10);

/// First bytes of the file. A [`Saved`] follows in postcard, and then perhaps a [`Trailer`].
const MAGIC: &[u8] = b"villein history 1\n";

/// The history and the journal, with their file.
#[derive(Debug)]
pub(crate) struct StoredHistory {
    pub(crate) changes: History,
    pub(crate) journal: Journal,
    file: FileState,
    /// [`History::revision`] at the last write.
    saved_revision: u64,
    /// Earliest time of the next write.
    next_write: Instant,
}

/// Nothing is written until the file of the previous run has been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileState {
    Unused,
    Loading,
    Read,
}

/// Contents of the file. Times in it are ages in milliseconds at the time of the write.
#[derive(Debug, Serialize, Deserialize)]
struct Saved {
    unix_seconds: i64,
    changes: Vec<(u64, Text, ChangeKind)>,
    evidence: Vec<SavedRecord<u64>>,
    #[serde(skip)]
    trailer: Option<Trailer>,
}

/// What the timelines of instances need besides. Releases before 0.8 neither write nor read it.
#[derive(Debug, Serialize, Deserialize)]
struct Trailer {
    observed_ms: u64,
    /// One for each change.
    before: Vec<Before>,
}

impl StoredHistory {
    pub(crate) fn new(own_name: Text) -> StoredHistory {
        StoredHistory {
            changes: History::default(),
            journal: Journal::new(own_name),
            file: FileState::Unused,
            saved_revision: 0,
            next_write: Instant::default(),
        }
    }

    /// Whether the changes of the previous run are still to come.
    pub(crate) fn is_loading(&self) -> bool {
        self.file == FileState::Loading
    }

    fn open(&mut self, cx: &mut Cx<'_>) {
        if StateFile::History.open(is_wanted(cx), cx) {
            self.file = FileState::Loading;
        }
    }

    /// A missing or damaged file counts as empty.
    fn on_file(&mut self, id: FileId, result: &Result<Option<FileContents>, &str>, cx: &mut Cx<'_>) {
        let Some(Outcome::Read(file)) = StateFile::History.on_file(id, result, cx) else { return };
        self.file = FileState::Read;
        if let Some(saved) = file.and_then(Saved::decode) {
            let is_alive = |name: &Text| cx.node.member(name).is_some_and(|one| one.status == Status::Alive);
            saved.restore(
                &mut self.changes,
                &mut self.journal,
                is_alive,
                (cx.clock.now, cx.clock.unix_seconds),
            );
        }
    }

    fn write(&mut self, cx: &mut Cx<'_>) {
        let file = Saved::new(&self.changes, &self.journal, (cx.clock.now, cx.clock.unix_seconds)).encode();
        let pause = pause_after(&file, HISTORY_WRITE_PAUSE);
        StateFile::History.write(file, cx);

        self.saved_revision = self.changes.revision();
        self.next_write = cx.clock.now + pause;
    }
}

/// Whether the failures that this agent sees say nothing about the others. In a pair, the failure of the other host is believed.
#[inline]
fn is_partitioned(cx: &Cx<'_>) -> bool {
    cx.stale.is_some_and(|reason| reason.is_fault() || reason == StaleReason::Rejoining)
        && cx.node.stats().members > 2
}

impl Part for StoredHistory {
    type Peers<'a> = ();

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (): Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start => self.open(cx),
            Input::Reload if self.file == FileState::Unused && is_wanted(cx) => self.open(cx),
            Input::Tick => {
                if self.journal.has_new_failures && is_partitioned(cx) {
                    self.journal.on_partitioned(cx.clock.now);
                }
                if self.deadline().is_some_and(|due| due <= cx.clock.now) {
                    self.write(cx);
                }
            }
            // Even without a change, the time of this write shows the next run how long no agent has watched.
            Input::Exit if self.file == FileState::Read => self.write(cx),
            Input::File(id, result) => self.on_file(id, result, cx),
            _ => {}
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let is_outdated = self.file == FileState::Read && self.saved_revision != self.changes.revision();
        is_outdated.then_some(self.next_write)
    }
}

/// No other host knows what the site checks of this one have seen.
fn is_wanted(cx: &Cx<'_>) -> bool {
    cx.settings.answers_http || !cx.settings.dynamic.site_checks.is_empty()
}

impl Saved {
    fn new(history: &History, journal: &Journal, (now, unix_seconds): (Instant, i64)) -> Saved {
        let age_ms = |at: Moment| u64::try_from(at.age(now).as_millis()).unwrap_or(u64::MAX);
        let changes = history.recent(now).map(|one| (age_ms(one.at), one.name.clone(), one.what.clone()));
        let evidence = journal.save(now).map(|record| record.map_times(age_ms));
        let trailer = history.observed_since(now).map(|since| Trailer {
            observed_ms: age_ms(since),
            before: history.recent(now).map(|one| one.before.clone()).collect(),
        });
        Saved { unix_seconds, changes: changes.collect(), evidence: evidence.collect(), trailer }
    }

    fn encode(&self) -> Vec<u8> {
        let mut file = MAGIC.to_vec();
        postcard::to_extend(self, &mut file).expect("a vector has room");
        if let Some(trailer) = &self.trailer {
            postcard::to_extend(trailer, &mut file).expect("a vector has room");
        }
        file
    }

    fn decode(file: &[u8]) -> Option<Saved> {
        let (saved, rest): (Saved, _) = postcard::take_from_bytes(file.strip_prefix(MAGIC)?).ok()?;
        let trailer = postcard::from_bytes::<Trailer>(rest).ok();
        Some(Saved {
            trailer: trailer.filter(|trailer| trailer.before.len() == saved.changes.len()),
            ..saved
        })
    }

    fn restore(
        self,
        history: &mut History,
        journal: &mut Journal,
        is_alive: impl Fn(&Text) -> bool,
        (now, unix_seconds): (Instant, i64),
    ) {
        // A clock that was set back must not move records into the future.
        let downtime = u64::try_from(unix_seconds.saturating_sub(self.unix_seconds)).unwrap_or(0);
        let moment = |age_ms| {
            Moment::before(now, Duration::from_millis(age_ms).saturating_add(Duration::from_secs(downtime)))
        };

        let observed_ms = self.trailer.as_ref().map(|trailer| trailer.observed_ms);
        let mut before = self.trailer.into_iter().flat_map(|trailer| trailer.before);
        history.restore(self.changes.into_iter().map(|(age_ms, name, what)| Change {
            at: moment(age_ms),
            name,
            what,
            before: before.next().unwrap_or(Before::Unknown),
        }));
        if let Some(observed_ms) = observed_ms
            && downtime <= HISTORY_GAP.as_secs()
        {
            history.continue_observation(moment(observed_ms));
        }

        journal.restore(self.evidence.into_iter().map(|record| record.map_times(moment)), is_alive, now);
    }
}

/// Restores a file into an empty history and saves that again, for the fuzzer. `None` if the file is damaged.
pub fn rewrite(file: &[u8]) -> Option<Vec<u8>> {
    let saved = Saved::decode(file)?;
    let (mut history, mut journal) = (History::default(), Journal::new(Text::default()));
    let clock = (Instant::ORIGIN, saved.unix_seconds);
    saved.restore(&mut history, &mut journal, |_| false, clock);
    Some(Saved::new(&history, &journal, clock).encode())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::WHY_DAY;
    use crate::records::history::HISTORY;
    use proptest::prelude::*;

    fn saved(ages_ms: impl IntoIterator<Item = u64>) -> Saved {
        let changes = ages_ms.into_iter().map(|age_ms| (age_ms, "web1".into(), ChangeKind::Failed)).collect();
        Saved { unix_seconds: 1000, changes, evidence: Vec::new(), trailer: None }
    }

    #[test]
    fn downtime_ages_the_changes() {
        let day = WHY_DAY.as_secs() as i64;
        for (unix_seconds, expected) in [(1060, &[61, 69][..]), (0, &[1, 9]), (995 + day, &[day as u64 - 4])]
        {
            let (mut history, now) = (History::default(), Instant::ORIGIN);
            let mut journal = Journal::new("me".into());
            saved([1000, 9000]).restore(&mut history, &mut journal, |_| false, (now, unix_seconds));
            let ages: Vec<u64> = history.recent(now).map(|change| change.at.age(now).as_secs()).collect();
            assert_eq!(ages, expected);
        }
    }

    #[test]
    fn observation_continues_only_over_a_short_gap() {
        let trailer = Trailer { observed_ms: 60_000, before: vec![Before::Host(None)] };
        let file = Saved { trailer: Some(trailer), ..saved([1000]) }.encode();
        let released: Saved =
            postcard::from_bytes(&file[MAGIC.len()..]).expect("earlier releases read it so");
        assert_eq!(released.changes.len(), 1);

        for (file, unix_seconds, expected) in
            [(&file, 1002, 62), (&file, 1030, 0), (&released.encode(), 1002, 0)]
        {
            let (mut history, now) = (History::default(), Instant::ORIGIN);
            history.on_started(b"me", now);
            let saved = Saved::decode(file).expect("it is valid");
            saved.restore(&mut history, &mut Journal::new("me".into()), |_| false, (now, unix_seconds));
            assert_eq!(history.observed_since(now).map(|since| since.age(now).as_secs()), Some(expected));
        }
    }

    #[test]
    fn an_oversized_file_keeps_its_newest_changes() {
        let file = rewrite(&saved(0..2 * HISTORY as u64).encode());
        assert_eq!(file, Some(saved(0..HISTORY as u64).encode()));
    }

    proptest! {
        #[test]
        fn a_damaged_file_is_refused_or_repaired(
            ages_ms in prop::collection::vec(0..200_000_000_u64, 0..8),
            damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..3),
        ) {
            let mut file = saved(ages_ms).encode();
            for (index, byte) in &damage {
                *index.get_mut(&mut file) = *byte;
            }
            let once = rewrite(&file);
            prop_assert!(once.is_some() || !damage.is_empty());
            prop_assert_eq!(once.as_deref().and_then(rewrite), once);
        }
    }
}

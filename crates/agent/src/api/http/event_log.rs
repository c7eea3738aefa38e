//! The most recent events, so that a client that reconnects can resume its stream.
//!
//! An event ID is `RUN-NUMBER`. The numbers continue over a restart: an agent that exits writes this log beside the
//! snapshot, and the next one removes the file, so a crash never leaves one that lacks events. `RUN` names the node and the
//! start of its agent, so no ID is used twice.
//!
//! Invariant: the log is bounded in records and in bytes, and a client that may have missed an event is notified.

use super::records::line;
use crate::cx::Cx;
use crate::cx::state_file::StateFile;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::VecDeque;
use villein_core::time::Duration;

/// Events that are kept for clients that come back: some minutes of a busy cluster.
const HTTP_JOURNAL_RECORDS: usize = 1024;

/// Of these, events that a new client of the stream gets too: the recent activity that the web UI shows.
const HTTP_RECENT_RECORDS: usize = 32;

/// Bytes of these events.
const HTTP_JOURNAL_BYTES: usize = 2 << 20;

/// Longest time without an agent that counts as a restart. After a longer one, clients hear that events may be missing.
const HTTP_JOURNAL_PAUSE: Duration = Duration::from_secs(30);

/// Longest record about members that `recent` repeats. The state has all of them anyway.
const HTTP_RECENT_MEMBERS_BYTES: usize = 8 << 10;

/// Fields of an event, without its identifier.
pub(super) type Fields = Map<String, Value>;

/// Hexadecimal digits of each half of a life: the node, and the start. Release 0.2 has only the second half.
const HALF: usize = 8;

/// Numbered events.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    run_id: String,
    /// Number of the last entry.
    last: u64,
    /// Identifier before the first entry.
    before: String,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// Whether the file of the last agent is being read. The numbers are preliminary until then.
    is_reading: bool,
}

#[derive(Debug)]
struct Entry {
    id: String,
    /// One line of JSON; `None` marks a long pause of the agent.
    record: Option<Vec<u8>>,
}

impl Entry {
    fn fields(&self) -> Option<Fields> {
        serde_json::from_slice(self.record.as_ref()?).ok()
    }
}

/// Contents of the file.
#[derive(Serialize, Deserialize)]
struct Kept {
    ended_unix_seconds: i64,
    last: u64,
    before: String,
    entries: Vec<(String, Option<Fields>)>,
}

/// Events that a returning client has not seen.
#[derive(Debug)]
pub(super) struct MissedEvents {
    /// Identifier before the first record.
    pub(super) after: String,
    pub(super) records: Vec<Vec<u8>>,
    /// Whether no event is missing.
    pub(super) is_whole: bool,
}

impl EventLog {
    /// Makes the journal of this agent, and begins to read that of the last one.
    pub(super) fn open(cx: &mut Cx<'_>) -> EventLog {
        let start =
            format!("{} {} {}", cx.clock.unix_seconds, cx.clock.now.as_nanos(), cx.settings.machine.pid);
        let mut journal = EventLog::new(cx.node.name(), start.as_bytes());
        journal.is_reading = StateFile::Stream.open(true, cx);
        journal
    }

    fn new(node: &[u8], start: &[u8]) -> EventLog {
        let run_id = format!("{:0HALF$x}{:0HALF$x}", crc32fast::hash(node), crc32fast::hash(start));
        EventLog { before: format!("{run_id}-0"), run_id, ..EventLog::default() }
    }

    /// Whether clients must wait for the events of the last agent.
    pub(super) fn is_reading(&self) -> bool {
        self.is_reading
    }

    /// Puts the events of the last agent before the own ones. A damaged file counts as none.
    pub(super) fn resume(&mut self, file: &[u8], unix_seconds: i64) {
        self.is_reading = false;
        let Ok(kept) = serde_json::from_slice::<Kept>(file) else { return };
        let own = std::mem::take(&mut self.entries);
        let pause = unix_seconds.abs_diff(kept.ended_unix_seconds);
        let has_gap = pause > HTTP_JOURNAL_PAUSE.as_secs() || self.last > own.len() as u64;
        (self.last, self.before, self.bytes) = (kept.last, kept.before, 0);
        for (id, fields) in kept.entries {
            self.append(Entry { id, record: fields.map(|fields| line(&fields.into())) });
        }
        if has_gap {
            let id = self.next_id();
            self.append(Entry { id, record: None });
        }
        for fields in own.iter().filter_map(Entry::fields) {
            self.push(fields);
        }
    }

    /// Writes the file for the next agent.
    pub(super) fn close(&self, cx: &mut Cx<'_>) {
        if !self.is_reading {
            StateFile::Stream.write(self.file(cx.clock.unix_seconds), cx);
        }
    }

    fn file(&self, ended_unix_seconds: i64) -> Vec<u8> {
        let entries = self.entries.iter().map(|entry| (entry.id.clone(), entry.fields())).collect();
        let kept = Kept { ended_unix_seconds, last: self.last, before: self.before.clone(), entries };
        serde_json::to_vec(&kept).expect("keys are texts")
    }

    /// Identifier of the last event.
    pub(super) fn last_id(&self) -> &str {
        self.id_before(self.entries.len())
    }

    fn id_before(&self, place: usize) -> &str {
        place.checked_sub(1).map_or(&self.before, |place| &self.entries[place].id)
    }

    fn next_id(&mut self) -> String {
        self.last = self.last.wrapping_add(1);
        format!("{}-{}", self.run_id, self.last)
    }

    /// Numbers and appends an event. Returns its record.
    pub(super) fn push(&mut self, mut fields: Fields) -> Vec<u8> {
        let id = self.next_id();
        fields.shift_insert(0, "id".to_owned(), id.clone().into());
        let record = line(&fields.into());
        self.append(Entry { id, record: Some(record.clone()) });
        record
    }

    fn append(&mut self, entry: Entry) {
        let size = |entry: &Entry| entry.record.as_ref().map_or(0, Vec::len);
        self.bytes += size(&entry);
        self.entries.push_back(entry);
        while self.entries.len() > HTTP_JOURNAL_RECORDS || self.bytes > HTTP_JOURNAL_BYTES {
            let Some(oldest) = self.entries.pop_front() else { break };
            self.bytes -= size(&oldest);
            self.before = oldest.id;
        }
    }

    /// The last events, for a new client; without those about many members, whom it gets anyway.
    pub(super) fn recent(&self) -> Vec<&[u8]> {
        let first = self.entries.len().saturating_sub(HTTP_RECENT_RECORDS);
        // The type follows the identifier, and both are the agent's own text.
        let is_about_many = |record: &[u8]| {
            let kind = record.split(|byte| *byte == b',').nth(1).unwrap_or_default();
            record.len() > HTTP_RECENT_MEMBERS_BYTES
                && (kind.starts_with(b"\"type\":\"member-") || kind == b"\"type\":\"service-change\"")
        };
        self.entries
            .range(first..)
            .filter_map(|entry| entry.record.as_deref())
            .filter(|record| !is_about_many(record))
            .collect()
    }

    /// Events after the one with this identifier. `None` if the identifier is not of this node: its client may have got
    /// each of them from another agent.
    pub(super) fn since(&self, id: &str) -> Option<MissedEvents> {
        let known = (0..=self.entries.len()).rfind(|&place| self.id_before(place) == id);
        let first = known.or_else(|| self.first_unseen(id))?;
        let records: Vec<_> = self.entries.range(first..).filter_map(|entry| entry.record.clone()).collect();
        let is_whole = known.is_some() && first + records.len() == self.entries.len();
        Some(MissedEvents { after: self.id_before(first).to_owned(), records, is_whole })
    }

    /// Index of the first event of this run, if an unknown identifier is older than that.
    fn first_unseen(&self, id: &str) -> Option<usize> {
        let (run_id, number) = id.split_once('-')?;
        let number: u64 = number.parse().ok()?;
        let is_older = if run_id == self.run_id {
            number < self.last
        } else {
            run_id.len() == HALF || run_id.starts_with(&self.run_id[..HALF])
        };
        is_older.then(|| self.entries.iter().take_while(|entry| !entry.id.starts_with(&self.run_id)).count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn event(text: &str) -> Fields {
        Fields::from_iter([("name".to_owned(), text.into())])
    }

    fn replayed(journal: &EventLog, id: &str) -> Option<(usize, bool)> {
        journal.since(id).map(|sequel| (sequel.records.len(), sequel.is_whole))
    }

    #[test]
    fn client_resumes_or_learns_of_a_gap() {
        let mut journal = EventLog::new(b"a", b"1");
        let (all, last) = (HTTP_JOURNAL_RECORDS, HTTP_JOURNAL_RECORDS + 5);
        for _ in 0..last {
            journal.push(event("x"));
        }
        let id = |number: usize| format!("{}-{number}", journal.run_id);
        for (id, expected) in [
            (id(last), Some((0, true))),
            (id(last - 2), Some((2, true))),
            (id(5), Some((all, true))),
            (id(4), Some((all, false))),
            (EventLog::new(b"a", b"0").before, Some((all, false))),
            ("6b2dd3a1-7".to_owned(), Some((all, false))),
            (EventLog::new(b"b", b"0").before, None),
            (id(last + 1), None),
            (String::new(), None),
        ] {
            assert_eq!(replayed(&journal, &id), expected, "{id}");
        }
        assert_eq!(journal.recent().len(), HTTP_RECENT_RECORDS);
        let mut long = EventLog::new(b"node", b"start");
        for kind in ["member-join", "user"] {
            let fields = [("type", kind.to_owned()), ("more", "x".repeat(HTTP_RECENT_MEMBERS_BYTES))];
            long.push(fields.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect());
        }
        assert_eq!(long.recent(), [long.entries[1].record.as_deref().expect("it is the event")]);
        journal.push(event(&"x".repeat(HTTP_JOURNAL_BYTES)));
        assert_eq!(journal.entries.len(), 0, "a record that fits nowhere is not kept");
    }

    proptest! {
        /// Each run has some events, and ends with a quick restart, a long pause, or a truncated file.
        #[test]
        fn events_are_never_silently_lost_or_repeated(runs in prop::collection::vec((1..4_usize, 0..3_u8), 1..6)) {
            let (mut journal, mut ids) = (EventLog::new(b"a", b""), Vec::new());
            let mut whole_from = 0;
            for (run_id, (events, end)) in runs.into_iter().enumerate() {
                let file = journal.file(0);
                journal = EventLog::new(b"a", &[run_id as u8]);
                journal.push(event("before the file is read"));
                journal.resume(&file[..file.len() - usize::from(end == 2)], i64::from(end) * 3600);
                if end > 0 {
                    whole_from = ids.len();
                }
                ids.push(journal.last_id().to_owned());
                for _ in 1..events {
                    journal.push(event("x"));
                    ids.push(journal.last_id().to_owned());
                }
            }
            for (place, id) in ids.iter().enumerate() {
                let (records, is_whole) = replayed(&journal, id).expect("it is of this node");
                let followed = ids.len() - place - 1;
                prop_assert_eq!(is_whole, place >= whole_from);
                prop_assert!(records == followed || !is_whole && records < followed);
            }
        }
    }
}

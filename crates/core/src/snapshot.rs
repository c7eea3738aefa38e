//! The records of a snapshot file, which tell a restarted node what it knew before (gossip.md 15).
//!
//! This file decides what each line means and how it is written. The Serf layer decides when lines are written. Serf's
//! agent has no line for members that failed or are away, their tags and times, join addresses, a drained node, its own
//! tags, its identity, single events, and names with a line break. These are written as comments, which Serf's agent skips. In such comments a line
//! break is `\n`, a carriage return `\r`, a zero byte `\0` and a backslash `\\`. The invariant: any bytes are a valid
//! snapshot. A line that cannot be understood is skipped and noted, and does not affect other lines.

mod delivered;
mod edit;
pub(crate) mod owner;
mod record;
pub(crate) mod standing;
mod unshared_key;
pub(crate) mod whole;

pub(crate) use self::delivered::Delivered;
pub(crate) use self::edit::Edit;
pub use self::owner::Owner;
pub(crate) use self::record::Record;
pub use self::standing::Standing;
pub use self::whole::Snapshot;

use crate::limits;
use crate::note::Note;
use crate::serf::Answers;
use crate::text::Text;
use crate::wire::message::Offer;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Contents of a snapshot file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Restored {
    /// Members that were alive, sorted by name.
    pub alive: Vec<(Text, SocketAddr)>,
    /// Members that had failed, sorted by name.
    pub failed: Vec<(Text, SocketAddr)>,
    /// Members whose hosts were shut down and are to come back, sorted by name.
    pub away: Vec<(Text, SocketAddr)>,
    /// What else the file says of these members, by their names.
    pub details: BTreeMap<Text, Details>,
    /// Addresses that were joined, as they were typed, the latest last. They may be host names, which the caller must
    /// resolve.
    pub seeds: Vec<Text>,
    /// Nodes that answered at the addresses that were joined, the latest last.
    pub answered: Vec<(Text, SocketAddr)>,
    /// Why this node takes no work, in the words of the driver; empty if it does.
    pub drained: Text,
    /// Tags of this node that were set by command, in the words of the driver; empty if there are none.
    pub own_tags: Text,
    /// Last member time that was seen; 0 for none.
    pub clock: u64,
    /// Time of the last user event that was delivered; 0 for none.
    pub event_clock: u64,
    /// Time of the last query that was delivered; 0 for none.
    pub query_clock: u64,
    /// Length of the file in bytes.
    pub length: u64,
    /// Whether the file must be rewritten, because Serf's agent would misread it, or would misread lines that are
    /// appended. The file ends in the middle of a line, or has zero bytes or carriage returns.
    pub torn: bool,
    /// Notes about skipped lines, to be reported at the start.
    pub oddities: Vec<Note>,
}

/// What a snapshot knows of a member, besides its address. Files of Serf and of older releases have nothing of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// Encoded tags, as the member announced them; empty if unknown or if it had none.
    pub meta: Text,
    /// Time at which the member went, in seconds since 1970; 0 if unknown.
    pub since: u64,
    /// Time by which an absent member is to be back, in seconds since 1970; 0 if unknown.
    pub until: u64,
    /// Lamport time at which the member announced its absence; 0 if it is not absent.
    pub announced: u64,
    /// Whether it announced a shutdown, and not a restart.
    pub is_shutdown: bool,
}

impl Details {
    /// Records of the member's absence.
    pub(crate) fn of_absence(&self, name: &Text) -> impl Iterator<Item = Record> + use<> {
        let record = if self.is_shutdown { Record::ShutsDown } else { Record::Restarts };
        let until = (self.until > 0).then(|| Record::Until(name.clone(), self.until));
        until.into_iter().chain([record(name.clone(), self.announced)])
    }
}

impl Restored {
    /// Reads a whole snapshot file. A `leave` in it makes the node forget all members, unless `rejoin_after_leave` is
    /// set.
    pub fn parse(bytes: &[u8], rejoin_after_leave: bool) -> Restored {
        Snapshot::parse(bytes, rejoin_after_leave).restored
    }
}

/// Beginnings of all kinds of records.
const KEYS: [&[u8]; 27] = [
    b"alive: ",
    b"not-alive: ",
    b"clock: ",
    b"event-clock: ",
    b"query-clock: ",
    b"coordinate: ",
    b"leave",
    b"# alive: ",
    b"# not-alive: ",
    b"# failed: ",
    b"# away: ",
    b"# tags: ",
    b"# since: ",
    b"# until: ",
    b"# restarts: ",
    b"# shuts-down: ",
    b"# own-tags: ",
    b"# seed: ",
    b"# answered: ",
    b"# drained: ",
    b"# drained-edit: ",
    b"# standing: ",
    b"# owner: ",
    b"# unshared-key: ",
    b"# file: ",
    b"# delivered: ",
    b"# delivered-before: ",
];

/// Whether a file may be a snapshot, possibly a damaged one. One of its lines must be a record or the beginning of one,
/// or the file must hold nothing but comments. Any other file belongs to another program.
pub fn is_snapshot(bytes: &[u8]) -> bool {
    let is_record = |line: &Line<'_>| {
        let is_cut = |key: &&[u8]| !line.is_whole && !line.bytes.is_empty() && key.starts_with(line.bytes);
        KEYS.iter().any(|key| line.bytes.starts_with(key) || is_cut(key))
    };
    let says_nothing = |line: Line<'_>| line.bytes.trim_ascii().is_empty() || line.bytes.starts_with(b"#");
    lines(bytes).any(|line| is_record(&line)) || lines(bytes).all(says_nothing)
}

/// A line, or the remaining part of a damaged one.
struct Line<'a> {
    /// Number of the line, from 1.
    number: usize,
    /// Bytes without the line end.
    bytes: &'a [u8],
    /// Whether the line end is there.
    is_whole: bool,
    /// Whether these bytes are the whole line in the file, without zero bytes or a carriage return.
    is_clean: bool,
}

/// The lines of a file. A loss of power leaves zero bytes in place of data that was not yet written. They end a line,
/// and the next line begins after them. A carriage return at the end of a line comes from an editor.
fn lines(bytes: &[u8]) -> impl Iterator<Item = Line<'_>> {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let last = lines.next_back().filter(|last| !last.is_empty());
    let lines = lines.map(|line| (line, true)).chain(last.map(|last| (last, false)));
    lines.enumerate().flat_map(|(index, (line, has_end))| {
        let mut rest = Some(line);
        std::iter::from_fn(move || {
            let line = rest?;
            // A single zero byte may belong to a name.
            let gap = line.windows(2).position(|two| two == [0, 0]);
            let (piece, behind) = gap.map_or((line, None), |gap| {
                let end = line[gap..].iter().position(|byte| *byte != 0).map_or(line.len(), |end| gap + end);
                (&line[..gap], Some(&line[end..]))
            });
            rest = behind.filter(|behind| !behind.is_empty());
            let is_whole = has_end && behind.is_none();
            let trimmed = piece.strip_suffix(b"\r").filter(|_| is_whole).unwrap_or(piece);
            let is_clean = trimmed.len() == line.len();
            Some(Line { number: index + 1, bytes: trimmed, is_whole, is_clean })
        })
    })
}

impl From<Known> for Restored {
    fn from(known: Known) -> Restored {
        let mut restored = Restored {
            seeds: known.seeds,
            answered: known.answered.iter().cloned().collect(),
            drained: known.drained,
            own_tags: known.own_tags,
            clock: known.clock,
            event_clock: known.event_clock,
            query_clock: known.query_clock,
            ..Restored::default()
        };
        for (name, Place { presence, addr, details }) in known.members {
            if details != Details::default() {
                restored.details.insert(name.clone(), details);
            }
            let places = match presence {
                Presence::Alive => &mut restored.alive,
                Presence::Failed => &mut restored.failed,
                Presence::Away => &mut restored.away,
            };
            places.push((name, addr));
        }
        restored
    }
}

/// State of a member in the snapshot; only members that may be reached again are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Alive,
    Failed,
    Away,
}

/// Knowledge about a member.
#[derive(Clone, Debug, PartialEq)]
struct Place {
    presence: Presence,
    addr: SocketAddr,
    details: Details,
}

/// Knowledge from all records so far.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Known {
    members: BTreeMap<Text, Place>,
    seeds: Vec<Text>,
    answered: Answers,
    pub(crate) owner: Option<Owner>,
    pub(crate) delivered: Delivered,
    pub(crate) standing: Standing,
    /// Fingerprint of the configured key from which the keyring was created, until this node meets a member.
    pub(crate) unshared_key: Option<u64>,
    /// See [`Snapshot::file_stamps`].
    pub(crate) file_stamps: BTreeMap<u64, Text>,
    /// Why this node takes no work; empty if it does.
    pub(crate) drained: Text,
    /// Tags of this node that were set by command.
    pub(crate) own_tags: Text,
    /// Last member time that was seen.
    pub(crate) clock: u64,
    /// Time of the last user event that was delivered.
    pub(crate) event_clock: u64,
    /// Time of the last query that was delivered.
    pub(crate) query_clock: u64,
}

impl Known {
    /// Applies the next record. If the record changes nothing, the note says why.
    pub(crate) fn apply(&mut self, record: Record) -> Result<(), Note> {
        if self.unshared_key.is_some() && self.names_other_member(&record) {
            self.unshared_key = None;
        }

        match record {
            Record::Alive(name, addr) => return self.put(name, Presence::Alive, addr),
            Record::Failed(name, addr) => return self.put(name, Presence::Failed, addr),
            Record::Away(name, addr) => return self.put(name, Presence::Away, addr),
            Record::Tags(name, meta) => self.detail(&name, |details| details.meta = meta),
            Record::Since(name, time) => self.detail(&name, |details| details.since = time),
            Record::Until(name, time) => self.detail(&name, |details| details.until = time),
            Record::Restarts(name, ltime) => self.absent(&name, plausible("member", ltime)?, false),
            Record::ShutsDown(name, ltime) => self.absent(&name, plausible("member", ltime)?, true),
            Record::OwnTags(tags) => self.own_tags = tags,
            Record::NotAlive(name) => drop(self.members.remove(&name)),
            Record::Answered(name, addr) => drop(self.answered.put(&name, addr)),
            Record::Seed(seed) => return self.put_seed(seed),
            Record::Clock(time) => self.clock = plausible("member", time)?,
            Record::EventClock(time) => self.set_event_clock(plausible("event", time)?),
            Record::Delivered(event) => {
                self.delivered.insert(Offer { ltime: plausible("event", event.ltime)?, ..event });
            }
            Record::DeliveredBefore(time) => self.delivered.include_before(plausible("event", time)?),
            Record::Owner(owner) => self.owner = Some(owner),
            Record::QueryClock(time) => self.query_clock = plausible("query", time)?,
            Record::Standing(standing) => self.standing = standing,
            Record::UnsharedKey(fingerprint) => self.unshared_key = Some(fingerprint),
            Record::FileStamp(file, stamp) => self.put_file_stamp(file, stamp),
            Record::Drained(why) => self.drained = why,
            Record::DrainedEdit(edit) => edit.apply(&mut self.drained),
            // A drain and tags are meant for the host, which may leave and come back.
            Record::Leave => {
                let Known { owner, drained, own_tags, unshared_key, .. } = std::mem::take(self);
                *self = Known { owner, unshared_key, drained, own_tags, ..Known::default() };
            }
        }
        Ok(())
    }

    /// This release writes each event before its time. So another time means that another program has used the file.
    fn set_event_clock(&mut self, time: u64) {
        self.event_clock = time;
        if time != self.delivered.last() {
            self.delivered = Delivered::up_to(time);
        }
    }

    /// Applies a record whose end is missing, as far as that can do no harm. An address or a time may lack its last
    /// digits, and a name its last letters.
    fn apply_cut(&mut self, record: Record) {
        let (clock, time) = match record {
            Record::Alive(ref name, _) | Record::Failed(ref name, _) | Record::Away(ref name, _)
                if !self.has_member(name) =>
            {
                // The note is dropped, because a whole record would cause the same one.
                return self.apply(record).unwrap_or_default();
            }
            Record::Leave => return self.apply(record).unwrap_or_default(),
            Record::Clock(time) => (&mut self.clock, time),
            Record::EventClock(time) if time > self.event_clock.max(self.delivered.last()) => {
                return self.apply(record).unwrap_or_default();
            }
            Record::QueryClock(time) => (&mut self.query_clock, time),
            Record::Alive(..)
            | Record::Failed(..)
            | Record::Away(..)
            | Record::Tags(..)
            | Record::Since(..)
            | Record::Until(..)
            | Record::Restarts(..)
            | Record::ShutsDown(..)
            | Record::OwnTags(_)
            | Record::NotAlive(_)
            | Record::Seed(_)
            | Record::Answered(..)
            | Record::EventClock(_)
            | Record::Delivered(_)
            | Record::DeliveredBefore(_)
            | Record::Owner(_)
            | Record::Standing(_)
            | Record::UnsharedKey(_)
            | Record::FileStamp(..)
            | Record::Drained(_)
            | Record::DrainedEdit(_) => return,
        };
        if time <= limits::CLOCK_LEAP {
            *clock = time.max(*clock);
        }
    }

    /// Whether the member may be reached again.
    pub(crate) fn has_member(&self, name: &[u8]) -> bool {
        self.members.contains_key(name)
    }

    /// Encoded tags of the member; empty if there are none.
    pub(crate) fn meta(&self, name: &[u8]) -> &[u8] {
        self.members.get(name).map_or(&[], |place| &place.details.meta)
    }

    /// Lamport time at which the member announced its absence, or 0; `None` if the member is unknown.
    pub(crate) fn announced(&self, name: &[u8]) -> Option<u64> {
        self.members.get(name).map(|place| place.details.announced)
    }

    /// Whether this address was joined.
    pub(crate) fn has_seed(&self, seed: &Text) -> bool {
        self.seeds.contains(seed)
    }

    /// Number of members that are alive.
    pub(crate) fn alive(&self) -> usize {
        self.members.values().filter(|place| place.presence == Presence::Alive).count()
    }

    /// Appends the lines of a new file with the same contents.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        if let Some(owner) = &self.owner {
            Record::Owner(owner.clone()).write(out);
        }
        if let Some(fingerprint) = self.unshared_key {
            Record::UnsharedKey(fingerprint).write(out);
        }
        for (name, Place { presence, addr, details }) in &self.members {
            let record = match presence {
                Presence::Alive => Record::Alive,
                Presence::Failed => Record::Failed,
                Presence::Away => Record::Away,
            };
            record(name.clone(), *addr).write(out);
            if !details.meta.is_empty() {
                Record::Tags(name.clone(), details.meta.clone()).write(out);
            }
            if details.since > 0 {
                Record::Since(name.clone(), details.since).write(out);
            }
            if details.announced > 0 || details.until > 0 {
                details.of_absence(name).for_each(|record| record.write(out));
            }
        }
        for seed in &self.seeds {
            Record::Seed(seed.clone()).write(out);
        }
        for (name, addr) in self.answered.iter() {
            Record::Answered(name.clone(), *addr).write(out);
        }
        if !self.drained.is_empty() {
            Record::Drained(self.drained.clone()).write(out);
        }
        if self.standing != Standing::Ordinary {
            Record::Standing(self.standing).write(out);
        }
        if !self.own_tags.is_empty() {
            Record::OwnTags(self.own_tags.clone()).write(out);
        }
        // These follow the members, so that a file that has lost its end does not vouch for them.
        for (file, stamp) in &self.file_stamps {
            Record::FileStamp(*file, stamp.clone()).write(out);
        }
        // The event clock alone says that all events up to it were delivered.
        if self.delivered != Delivered::up_to(self.event_clock) {
            self.delivered.records().for_each(|record| record.write(out));
        }
        let clocks = [
            (self.clock, Record::Clock(self.clock)),
            (self.event_clock, Record::EventClock(self.event_clock)),
            (self.query_clock, Record::QueryClock(self.query_clock)),
        ];
        for (_, record) in clocks.into_iter().filter(|(time, _)| *time > 0) {
            record.write(out);
        }
    }

    fn put(&mut self, name: Text, presence: Presence, addr: SocketAddr) -> Result<(), Note> {
        if self.members.len() >= limits::NODES && !self.members.contains_key(&name) {
            return Err(Note::SnapshotMembersFull { name });
        }
        let meta = self.members.remove(&name).map_or_default(|place| place.details.meta);
        self.members.insert(name, Place { presence, addr, details: Details { meta, ..Details::default() } });
        Ok(())
    }

    /// Changes what is known of a member, if it is known.
    fn detail(&mut self, name: &[u8], change: impl FnOnce(&mut Details)) {
        if let Some(place) = self.members.get_mut(name) {
            change(&mut place.details);
        }
    }

    fn absent(&mut self, name: &[u8], announced: u64, is_shutdown: bool) {
        self.detail(name, |details| (details.announced, details.is_shutdown) = (announced, is_shutdown));
    }

    /// A stamp for which there is no room is dropped, which only makes the application more careful.
    fn put_file_stamp(&mut self, file: u64, stamp: Text) {
        self.file_stamps.remove(&file);
        if !stamp.is_empty()
            && stamp.len() <= limits::FILE_STAMP
            && self.file_stamps.len() < limits::FILE_STAMPS
        {
            self.file_stamps.insert(file, stamp);
        }
    }

    /// Keeps the latest addresses, because the first ones may belong to another cluster.
    fn put_seed(&mut self, seed: Text) -> Result<(), Note> {
        if seed.is_empty() || seed.len() > limits::SEED {
            return Err(Note::SnapshotSeedOdd { seed: shown(&seed) });
        }
        if !self.seeds.contains(&seed) {
            if self.seeds.len() >= limits::SEEDS {
                self.seeds.remove(0);
            }
            self.seeds.push(seed);
        }
        Ok(())
    }
}

impl From<&Snapshot> for Known {
    fn from(
        Snapshot { restored, owner, delivered, standing, unshared_key, file_stamps, .. }: &Snapshot,
    ) -> Known {
        let Restored { alive, failed, away, details, .. } = restored;
        let places = [(alive, Presence::Alive), (failed, Presence::Failed), (away, Presence::Away)];
        let members = places.into_iter().flat_map(|(places, presence)| {
            places.iter().map(move |(name, addr)| {
                let details = details.get(name).cloned().unwrap_or_default();
                (name.clone(), Place { presence, addr: *addr, details })
            })
        });
        Known {
            members: members.collect(),
            owner: owner.clone(),
            delivered: delivered.clone(),
            standing: *standing,
            unshared_key: *unshared_key,
            file_stamps: file_stamps.clone(),
            seeds: restored.seeds.clone(),
            answered: restored.answered[..].into(),
            drained: restored.drained.clone(),
            own_tags: restored.own_tags.clone(),
            clock: restored.clock,
            event_clock: restored.event_clock,
            query_clock: restored.query_clock,
        }
    }
}

/// Notes about a file. A file may have errors in a million places, and people read only the first few.
#[derive(Default)]
struct Anomalies {
    notes: Vec<Note>,
    /// Number of notes of each kind.
    counts: BTreeMap<&'static str, usize>,
}

impl Anomalies {
    fn push(&mut self, note: Note) {
        let count = self.counts.entry(note.name()).or_default();
        *count += 1;
        if *count <= limits::WARNINGS_ALIKE {
            self.notes.push(note);
        }
    }

    fn into_notes(self) -> Vec<Note> {
        let mut notes = self.notes;
        for (name, count) in self.counts {
            if count > limits::WARNINGS_ALIKE {
                notes.push(Note::MoreAlike { name, count: count - limits::WARNINGS_ALIKE });
            }
        }
        notes
    }
}

/// The beginning of a line, as long as a log line needs it.
fn shown(bytes: &[u8]) -> Text {
    match bytes.get(..limits::ODDITY) {
        Some(beginning) if bytes.len() > limits::ODDITY => [beginning, b"..."].concat().into(),
        _ => bytes.into(),
    }
}

/// Refuses a time that is further from 0 than any state may move a clock. No honest node wrote it, and it would lock
/// this node out of its cluster (gossip.md 13.4).
fn plausible(clock: &'static str, time: u64) -> Result<u64, Note> {
    if time > limits::CLOCK_LEAP { Err(Note::SnapshotTimeAbsurd { clock, time }) } else { Ok(time) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn addr(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn places(places: &[(&str, &str)]) -> Vec<(Text, SocketAddr)> {
        places.iter().map(|(name, at)| (Text::from(*name), addr(at))).collect()
    }

    fn notes(restored: &Restored) -> Vec<String> {
        restored.oddities.iter().map(Note::to_string).collect()
    }

    #[test]
    fn records_apply_in_their_order() {
        let file = b"alive: b 127.0.0.2:7946\nalive: my other node 127.0.0.9:1\nalive: six [::1]:7946\n\
            alive: a/b 127.0.0.3:7946\nnot-alive: a/b\nalive: b 127.0.0.4:7947\n\
            clock: 9\nevent-clock: 7\nquery-clock: 3\nclock: 8\n\
            coordinate: {}\n# by hand\n#\n# failed: b 127.0.0.2:7946\n# failed: c 127.0.0.5:7946\n\
            alive: b 127.0.0.6:7946\nnot-alive: unknown\n";
        let expected = Restored {
            alive: places(&[
                ("b", "127.0.0.6:7946"),
                ("my other node", "127.0.0.9:1"),
                ("six", "[::1]:7946"),
            ]),
            failed: places(&[("c", "127.0.0.5:7946")]),
            clock: 8,
            event_clock: 7,
            query_clock: 3,
            length: file.len() as u64,
            ..Restored::default()
        };
        assert_eq!(Restored::parse(file, false), expected);
    }

    /// Serf's agent reports the same for this file.
    #[test]
    fn invalid_lines_are_logged_with_serfs_messages() {
        let file = b"hello\nalive: nospace\nclock: x\nevent-clock: -1\nquery-clock: 99999999999999999999\n\
            # comment\ncoordinate: {}\n\nleave now\n";
        let restored = Restored::parse(file, false);
        assert_eq!(
            notes(&restored),
            [
                "Unrecognized snapshot line: hello (line 1)",
                "Failed to parse address: alive: nospace (line 2)",
                "Failed to convert clock time: strconv.ParseUint: parsing \"x\": invalid syntax (line 3)",
                "Failed to convert event clock time: strconv.ParseUint: parsing \"-1\": invalid syntax (line 4)",
                "Failed to convert query clock time: strconv.ParseUint: parsing \"99999999999999999999\": value out of range (line 5)",
                "Unrecognized snapshot line:  (line 8)",
                "Unrecognized snapshot line: leave now (line 9)",
            ]
        );
        let nothing =
            Restored { length: restored.length, oddities: restored.oddities, ..Restored::default() };
        assert_eq!(Restored { oddities: nothing.oddities.clone(), ..Restored::parse(file, false) }, nothing);
    }

    #[test]
    fn implausible_records_are_logged() {
        let long = format!("alive: {} 127.0.0.1:7946\n", "x".repeat(limits::NAME + 1));
        let rows = [
            ("alive: a 127.0.0.1\n", "Failed to parse address: alive: a 127.0.0.1 (line 1)"),
            ("alive: a 127.0.0.1:7946 \r\n", "Failed to parse address: alive: a 127.0.0.1:7946  (line 1)"),
            ("alive:  127.0.0.1:7946\n", "Unrecognized snapshot line: alive:  127.0.0.1:7946 (line 1)"),
            ("not-alive: \n", "Unrecognized snapshot line: not-alive:  (line 1)"),
            ("alive:\n", "Unrecognized snapshot line: alive: (line 1)"),
            (
                "clock: \n",
                "Failed to convert clock time: strconv.ParseUint: parsing \"\": invalid syntax (line 1)",
            ),
            (
                "clock: +5\n",
                "Failed to convert clock time: strconv.ParseUint: parsing \"+5\": invalid syntax (line 1)",
            ),
            (
                "event-clock: 18446744073709551615\n",
                "ignoring the event time 18446744073709551615 in the snapshot: it is implausibly high",
            ),
        ];
        for (file, expected) in rows {
            let restored = Restored::parse(file.as_bytes(), false);
            assert_eq!(notes(&restored), [expected]);
            assert!(restored.alive.is_empty() && restored.event_clock == 0);
        }
        let Note::SnapshotLineUnknown { line, .. } = &Restored::parse(long.as_bytes(), false).oddities[0]
        else {
            panic!("a name longer than any was taken");
        };
        assert_eq!(line.len(), limits::ODDITY + 3);
    }

    #[test]
    fn leave_record_discards_earlier_members() {
        let file =
            b"alive: a 127.0.0.1:7946\n# failed: b 127.0.0.2:7946\n# seed: c\n# drained: x\nclock: 5\nevent-clock: 4\n\
            query-clock: 3\nleave\nclock: 6\nleave\nclock: 7\n";
        let (drained, length) = (Text::from("x"), file.len() as u64);
        let after = Restored { clock: 7, drained: drained.clone(), length, ..Restored::default() };
        assert_eq!(Restored::parse(file, false), after);
        let all = Restored {
            alive: places(&[("a", "127.0.0.1:7946")]),
            failed: places(&[("b", "127.0.0.2:7946")]),
            seeds: vec!["c".into()],
            drained,
            clock: 7,
            event_clock: 4,
            query_clock: 3,
            length: file.len() as u64,
            oddities: vec![Note::SnapshotLeaveIgnored],
            ..Restored::default()
        };
        assert_eq!(Restored::parse(file, true), all);
        assert_eq!(Note::SnapshotLeaveIgnored.to_string(), "Ignoring previous leave in snapshot");
    }

    /// An editor may save a whole last line without a newline, while a crash may cut the last line.
    #[test]
    fn unterminated_line_counts_only_if_unambiguous() {
        let before = "alive: a 127.0.0.8:7946\nclock: 7\n";
        let rows: [(&str, &[(&str, &str)], u64); 9] = [
            ("alive: b 127.0.0.9:7946", &[("a", "127.0.0.8:7946"), ("b", "127.0.0.9:7946")], 7),
            ("alive: b 127.0.0.", &[("a", "127.0.0.8:7946")], 7),
            ("alive: a 127.0.0.8:79", &[("a", "127.0.0.8:7946")], 7),
            ("not-alive: a", &[("a", "127.0.0.8:7946")], 7),
            ("clock: 12", &[("a", "127.0.0.8:7946")], 12),
            ("clock: 1", &[("a", "127.0.0.8:7946")], 7),
            ("clock: 18446744073709551615", &[("a", "127.0.0.8:7946")], 7),
            ("leav", &[("a", "127.0.0.8:7946")], 7),
            ("leave", &[], 0),
        ];
        for (last, alive, clock) in rows {
            let restored = Restored::parse(format!("{before}{last}").as_bytes(), false);
            assert_eq!((restored.alive, restored.clock), (places(alive), clock), "{last}");
            assert!(restored.torn && restored.oddities.is_empty(), "{last}");
        }
        assert_eq!(Restored::parse(b"", false), Restored::default());
        assert!(!Restored::parse(b"leave\n", false).torn);
    }

    #[test]
    fn trailing_carriage_returns_are_ignored() {
        let file =
            b"alive: a 127.0.0.8:7946\r\nalive: b 127.0.0.9:7946\r\nnot-alive: b\r\nevent-clock: 5\r\n";
        let restored = Restored::parse(file, false);
        assert_eq!((&restored.alive, restored.event_clock), (&places(&[("a", "127.0.0.8:7946")]), 5));
        assert!(restored.torn && restored.oddities.is_empty(), "{:?}", restored.oddities);
        assert_eq!(Restored::parse(b"alive: a 127.0.0.8:7946\r\nleave\r\n", false).alive, []);
    }

    /// A loss of power leaves zero bytes in place of data that was not yet written.
    #[test]
    fn zero_bytes_lose_no_line() {
        let zeros = "\0".repeat(4096);
        let (a, b) = (("a", "127.0.0.8:7946"), ("b", "127.0.0.9:7946"));
        let rows = [
            (format!("{zeros}alive: a 127.0.0.8:7946\n"), vec![a]),
            (format!("alive: a 127.0.0.8:7946\n{zeros}alive: b 127.0.0.9:7946\n"), vec![a, b]),
            (
                format!("alive: a 127.0.0.8:7946\nalive: c 127{zeros}alive: b 127.0.0.9:7946\n{zeros}"),
                vec![a, b],
            ),
            (format!("alive: a 127.0.0.8:7946{zeros}\n"), vec![a]),
            (zeros, vec![]),
        ];
        for (file, alive) in rows {
            let restored = Restored::parse(file.as_bytes(), false);
            assert_eq!(restored.alive, places(&alive), "{}", file.replace('\0', ""));
            assert!(restored.torn && restored.oddities.is_empty(), "{:?}", restored.oddities);
            assert!(is_snapshot(file.as_bytes()));
        }
    }

    #[test]
    fn foreign_files_are_not_snapshots() {
        let snapshots: [&[u8]; 12] = [
            b"",
            b"\n",
            b"al",
            b"alive: a 127.0",
            b"# written by hand\n",
            b"leave\n",
            b"clock: x\n",
            b"coordinate: {}\r\n",
            b"x\n# seed: a\n",
            b"noise\nalive: a 127.0.0.1:7946\nnoise",
            b"# fai",
            b"\0\0\0",
        ];
        for file in snapshots {
            assert!(is_snapshot(file), "{}", String::from_utf8_lossy(file));
        }
        let others: [&[u8]; 7] = [
            br#"["Dwj5aMxlHhRpyxsyWuCvVg=="]"#,
            b"[\n  \"Dwj5aMxlHhRpyxsyWuCvVg==\"\n]\n",
            b"{}",
            b"{\"role\":\"web\"}\n",
            b"#!/bin/sh\nexit\n",
            b"villein recording 1\n",
            b"al\n",
        ];
        for file in others {
            assert!(!is_snapshot(file), "{}", String::from_utf8_lossy(file));
        }
    }

    #[test]
    fn million_invalid_lines_log_only_a_few_notes() {
        let file = b"x\nleave\nalive: a b\n".repeat(1000);
        let notes = Restored::parse(&file, true).oddities;
        assert_eq!(notes.len(), 2 * limits::WARNINGS_ALIKE + 1 + 2);
        let more = Note::MoreAlike { name: "SnapshotLineUnknown", count: 1000 - limits::WARNINGS_ALIKE };
        assert!(notes.contains(&more));
    }

    #[test]
    fn members_and_seeds_are_bounded() {
        let mut file = Vec::new();
        for number in 0..=limits::NODES {
            Record::Alive(format!("n{number:06}").into(), addr("127.0.0.1:1")).write(&mut file);
        }
        Record::Failed("n000000".into(), addr("127.0.0.2:1")).write(&mut file);
        for number in 0..=limits::SEEDS {
            Record::Seed(format!("seed{number}").into()).write(&mut file);
        }
        Record::Seed("seed1".into()).write(&mut file);
        let restored = Restored::parse(&file, false);
        assert_eq!((restored.alive.len(), restored.failed.len()), (limits::NODES - 1, 1));
        let name = format!("n{:06}", limits::NODES).into();
        assert_eq!(restored.oddities, [Note::SnapshotMembersFull { name }]);
        assert_eq!((restored.seeds.len(), &restored.seeds[0]), (limits::SEEDS, &"seed1".into()));
    }

    #[test]
    fn names_are_written_as_serf_writes_them() {
        let mut lines = Vec::new();
        let names: [&[u8]; 4] = [b"n 1", b"back\\slash \xff", b"a\nb\\", b"\n"];
        for name in names {
            Record::Alive(name.into(), addr("127.0.0.1:7946")).write(&mut lines);
        }
        Record::NotAlive(b"a\nb\\"[..].into()).write(&mut lines);
        Record::Failed(b"back\\slash \xff"[..].into(), addr("[2001:db8::1]:7946")).write(&mut lines);
        let expected = b"alive: n 1 127.0.0.1:7946\nalive: back\\slash \xff 127.0.0.1:7946\n\
            # alive: a\\nb\\\\ 127.0.0.1:7946\n# alive: \\n 127.0.0.1:7946\n# not-alive: a\\nb\\\\\n\
            # failed: back\\\\slash \xff [2001:db8::1]:7946\n";
        assert_eq!(String::from_utf8_lossy(&lines), String::from_utf8_lossy(expected));
        let restored = Restored::parse(&lines, false);
        assert_eq!(restored.alive.iter().map(|(name, _)| &**name).collect::<Vec<_>>(), [&b"\n"[..], b"n 1"]);
        assert_eq!(&*restored.failed[0].0, names[1]);
    }

    fn any_name() -> impl Strategy<Value = Text> {
        prop::collection::vec(
            prop_oneof![Just(b'\n'), Just(b'\\'), Just(b' '), Just(b'n'), any::<u8>()],
            1..9,
        )
        .prop_map(Text::from)
    }

    fn any_record() -> impl Strategy<Value = Record> {
        let addr = || (any::<std::net::IpAddr>(), any::<u16>()).prop_map(SocketAddr::from);
        prop_oneof![
            (any_name(), addr()).prop_map(|(name, addr)| Record::Alive(name, addr)),
            any_name().prop_map(Record::NotAlive),
            (any_name(), addr()).prop_map(|(name, addr)| Record::Failed(name, addr)),
            (any_name(), addr()).prop_map(|(name, addr)| Record::Away(name, addr)),
            (any_name(), any_name()).prop_map(|(name, meta)| Record::Tags(name, meta)),
            (any_name(), any::<u64>()).prop_map(|(name, time)| Record::Since(name, time)),
            (any_name(), any::<u64>()).prop_map(|(name, time)| Record::Until(name, time)),
            any_name().prop_map(Record::Seed),
            any::<u64>().prop_map(Record::Clock),
            any::<u64>().prop_map(Record::EventClock),
            any::<u64>().prop_map(Record::QueryClock),
            Just(Record::Leave),
        ]
    }

    proptest! {
        #[test]
        fn records_round_trip(record in any_record()) {
            let mut line = Vec::new();
            record.write(&mut line);
            prop_assert_eq!(line.pop(), Some(b'\n'));
            prop_assert!(!line.contains(&b'\n'));
            prop_assert_eq!(Record::read(&line, 1), Ok(Some(record)));
        }

        /// A rewritten file says the same as all the lines that it replaces.
        #[test]
        fn compacted_file_restores_the_same_state(records in prop::collection::vec(any_record(), 0..30)) {
            let mut known = Known::default();
            for record in records {
                let _ = known.apply(record);
            }
            let mut file = Vec::new();
            known.write(&mut file);
            let restored = Restored::parse(&file, false);
            prop_assert!(restored.oddities.is_empty());
            prop_assert_eq!(Known::from(&Snapshot::from(restored.clone())), known);
        }

        #[test]
        fn arbitrary_bytes_parse(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let restored = Restored::parse(&bytes, false);
            prop_assert_eq!(restored.length, bytes.len() as u64);
        }
    }
}

//! The events file: which events handlers have yet to get, for the agent that comes after this one.
//!
//! Decides the format, and what the records say together; does not decide when a record is written. The file begins with
//! [`MAGIC`] and a mark of eight random bytes. Each record follows as a frame: the mark, the length and the CRC-32 of the
//! content, four bytes each, little endian, and then the content in postcard. Records are appended, so the file may end
//! with a part of one. Behind a broken record the reader goes on at the next mark. Others cannot know the mark, so the
//! payload of an event is never taken for a record.
//!
//! Postcard identifies variants and fields by their positions: a new kind of record goes last. Invariant:
//! whatever the bytes are, an event is found once for each of its handlers, or not at all.

use std::collections::BTreeMap;

use crate::features::handlers::reported::Reported;
use crate::features::handlers::script::Job;
use serde::{Deserialize, Serialize};
use villein_config::entry::handler::{Handler, HandlerSpec};
use villein_core::text::Text;
use villein_core::wire::native::append;
use villein_model::io::{ChildId, Process, raw};
use villein_model::service::changes::EVENT;

/// First bytes of an events file, readable for a person who opens it.
const MAGIC: &[u8] = b"villein events 1\n";

/// Bytes that begin each record of one file.
pub(crate) type Mark = [u8; 8];

/// Bytes of a file before its first record.
pub const HEADER: usize = MAGIC.len() + size_of::<Mark>();

/// Bytes of the length and the checksum of a frame.
const HEAD: usize = 8;

/// One record. Handlers are numbered within the file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Record<'a> {
    /// Number of a handler, which later records use.
    Handler { lane: u64, filter: Text, command: Text },
    /// An event waits for these handlers. It may replace what was said of the same event before.
    Event {
        number: u64,
        lanes: Vec<u64>,
        /// Number of its scripts that were interrupted.
        interrupted: u8,
        kind: &'a str,
        /// Values of the environment that depend on the event.
        values: Vec<Text>,
        #[serde(serialize_with = "raw")]
        stdin: &'a [u8],
    },
    /// A script for an event is about to start.
    Started { number: u64, lane: u64, child: u64 },
    /// The script runs as this process.
    Runs { child: u64, process: Process },
    /// The script has ended.
    Ended { child: u64 },
    /// The handler no longer waits for the event.
    Done { number: u64, lane: u64 },
}

/// Number of no handler. With it a [`Record::Done`] says that the agent has ended, and its `number` is the time of the
/// last event that it heard. Release 0.2.0 takes a new kind of record for damage, and this one for nothing.
pub(crate) const END: u64 = u64::MAX;

/// The beginning of a file with this mark.
pub(crate) fn header(mark: Mark) -> Vec<u8> {
    [MAGIC, &mark].concat()
}

/// The mark of a file, and its records.
fn opened(file: &[u8]) -> Option<(Mark, &[u8])> {
    let (mark, rest) = file.strip_prefix(MAGIC)?.split_first_chunk()?;
    Some((*mark, rest))
}

/// Whether a file with these bytes may be written to: it is an events file, or what a power cut has left of one.
pub fn is_events_file(file: &[u8]) -> bool {
    file.starts_with(MAGIC) || MAGIC.starts_with(file) || file.iter().all(|&byte| byte == 0)
}

/// Appends a record.
pub(crate) fn put(mark: Mark, record: &Record<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(&mark);
    let start = out.len();
    out.extend_from_slice(&[0; HEAD]);
    append(record, out);
    let (head, body) = out[start..].split_at_mut(HEAD);
    let length = u32::try_from(body.len()).expect("no event is so long");
    head[..4].copy_from_slice(&length.to_le_bytes());
    head[4..].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
}

/// Record that the driver appends to a file with this beginning when a script runs as `process`, or, without one, when
/// the script has ended.
pub fn about_child(file: &[u8], ChildId(child): ChildId, process: Option<Process>) -> Vec<u8> {
    let mut out = Vec::new();
    if let Some((mark, _)) = opened(file) {
        let record = process.map_or(Record::Ended { child }, |process| Record::Runs { child, process });
        put(mark, &record, &mut out);
    }
    out
}

/// Name for something that belongs to a child of the agent that writes the file with this beginning. No two agents make
/// the same one.
pub fn name_of_child(file: &[u8], ChildId(child): ChildId) -> String {
    let mark = opened(file).map(|(mark, _)| u64::from_le_bytes(mark));
    format!("{:016x}-{child}", mark.unwrap_or_default())
}

/// Children that were about to start, or have been started and not been seen to end. Those have a process.
pub fn children(file: &[u8]) -> Vec<(ChildId, Option<Process>)> {
    let events = Kept::parse(file).events.into_values();
    let child = |pending: Pending| match pending.script {
        Script::NotStarted => None,
        Script::Starts(child) => Some((ChildId(child), None)),
        Script::Runs(child, process) => Some((ChildId(child), Some(process))),
    };
    events.filter_map(child).collect()
}

/// An event that a handler has yet to get, or whose script may still run.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) job: Job,
    pub(crate) interrupted: u8,
    pub(crate) script: Script,
}

/// Script of an event, as far as the file says.
#[derive(Debug, PartialEq)]
pub(crate) enum Script {
    NotStarted,
    /// It was about to start as this child. The driver knows whether it did, and adds its process then.
    Starts(u64),
    Runs(u64, Process),
}

/// Everything that a file says.
#[derive(Debug, Default)]
pub(crate) struct Kept {
    pub(crate) handlers: BTreeMap<u64, Handler>,
    /// By the number of the event and that of the handler.
    pub(crate) events: BTreeMap<(u64, u64), Pending>,
    /// Whether something in the file could not be read, except for a last record that was not written to its end.
    pub(crate) is_damaged: bool,
    /// Lamport time of the last event that the agent heard, if it has ended in order.
    pub(crate) heard: Option<u64>,
    /// The instances in all `service-change` events, including those that no handler waits for.
    pub(crate) reported: Reported,
}

impl Kept {
    /// Reads a file.
    pub(crate) fn parse(file: &[u8]) -> Kept {
        let mut kept = Kept::default();
        let Some((mark, mut rest)) = opened(file) else {
            kept.is_damaged = !file.is_empty();
            return kept;
        };
        let (mut scripts, mut has_skipped) = (BTreeMap::new(), false);
        while !rest.is_empty() {
            if let Some((record, next)) = read(mark, rest) {
                kept.add(record, &mut scripts);
                kept.is_damaged |= has_skipped;
                rest = next;
                continue;
            }
            let next = rest[1..].windows(mark.len()).position(|bytes| bytes == mark);
            has_skipped = true;
            kept.is_damaged |= !is_cut(mark, rest);
            rest = next.map_or(&[], |at| &rest[1 + at..]);
        }
        kept
    }

    fn add(&mut self, record: Record<'_>, scripts: &mut BTreeMap<u64, (u64, u64)>) {
        match record {
            Record::Handler { lane, filter, command } => {
                let spec = HandlerSpec::Fields {
                    filter,
                    command,
                    timeout: None,
                    queue: None,
                    concurrency: None,
                    again: false,
                };
                if let Ok(handler) = Handler::from_spec(&spec) {
                    self.handlers.insert(lane, handler);
                }
            }
            Record::Event { number, lanes, interrupted, kind, values, stdin } => {
                let Some(job) = Job::restored(kind, values, stdin) else { return };
                if kind == EVENT {
                    self.reported.apply(stdin);
                }
                for lane in lanes {
                    let pending = Pending { job: job.clone(), interrupted, script: Script::NotStarted };
                    self.events.insert((number, lane), pending);
                }
            }
            Record::Started { number, lane, child } => {
                if let Some(pending) = self.events.get_mut(&(number, lane)) {
                    pending.script = Script::Starts(child);
                    scripts.insert(child, (number, lane));
                }
            }
            Record::Runs { child, process } => {
                let pending = scripts.get(&child).and_then(|place| self.events.get_mut(place));
                if let Some(pending) = pending.filter(|pending| pending.script != Script::NotStarted) {
                    pending.script = Script::Runs(child, process);
                }
            }
            Record::Ended { child } => {
                if let Some(place) = scripts.remove(&child) {
                    self.events.remove(&place);
                }
            }
            Record::Done { number, lane: END } => self.heard = Some(number),
            Record::Done { number, lane } => {
                self.events.remove(&(number, lane));
            }
        }
    }
}

/// Reads the first record, and returns what follows it.
fn read(mark: Mark, bytes: &[u8]) -> Option<(Record<'_>, &[u8])> {
    let (head, rest) = bytes.strip_prefix(&mark)?.split_first_chunk::<HEAD>()?;
    let [length, sum] = [0, 4].map(|at| u32::from_le_bytes(std::array::from_fn(|byte| head[at + byte])));
    let (body, rest) = rest.split_at_checked(length as usize)?;
    let record = (crc32fast::hash(body) == sum).then(|| postcard::from_bytes(body).ok())??;
    Some((record, rest))
}

/// Whether these last bytes are the beginning of a record, or room that was never written to.
fn is_cut(mark: Mark, bytes: &[u8]) -> bool {
    let Some(rest) = bytes.strip_prefix(&mark) else {
        return mark.starts_with(bytes) || bytes.iter().all(|&byte| byte == 0);
    };
    let length = rest.first_chunk().map(|length| u32::from_le_bytes(*length) as usize);
    length.is_none_or(|length| rest.len() < HEAD + length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::member::{Event, MemberEventKind};

    const MARK: Mark = *b"\x01\x02\x03\x04mark";

    fn job(name: &str) -> Job {
        let event = Event::User { ltime: 7, name: name.into(), payload: Some(MARK.into()), coalesce: false };
        Job::new(&event).expect("the event is for handlers")
    }

    fn event<'a>(number: u64, lanes: &[u64], job: &'a Job, values: Vec<Text>) -> Record<'a> {
        let (lanes, stdin) = (lanes.to_vec(), &job.stdin()[..]);
        Record::Event { number, lanes, interrupted: 1, kind: job.kind, values, stdin }
    }

    /// A file, and the places at which its records end.
    fn file(records: &[Record<'_>]) -> (Vec<u8>, Vec<usize>) {
        let mut file = header(MARK);
        let mut ends = vec![file.len()];
        for record in records {
            put(MARK, record, &mut file);
            ends.push(file.len());
        }
        (file, ends)
    }

    fn process() -> Process {
        Process { pid: 5, started: 6, boot: "b".to_owned(), output: 7, trace: "t".into() }
    }

    #[test]
    fn replayed_records_yield_the_pending_events() {
        let members = Job::of_members(MemberEventKind::Leave, b"a\t.1\t\t\n".to_vec());
        let (one, two) = (job("one"), job("two"));
        let handler =
            |lane: u64| Record::Handler { lane, filter: "user,member-leave".into(), command: "x".into() };
        let (file, _) = file(&[
            handler(4),
            event(1, &[4, 5], &one, one.values()),
            event(2, &[4], &members, Vec::new()),
            event(3, &[4], &two, two.values()),
            Record::Started { number: 1, lane: 4, child: 8 },
            Record::Runs { child: 8, process: process() },
            Record::Started { number: 1, lane: 5, child: 9 },
            Record::Ended { child: 9 },
            Record::Done { number: 3, lane: 4 },
            Record::Started { number: 3, lane: 4, child: 10 },
        ]);
        let kept = Kept::parse(&file);
        assert!(!kept.is_damaged && kept.handlers.keys().eq([&4]));
        let left: Vec<_> = kept
            .events
            .iter()
            .map(|(place, pending)| (*place, pending.job.title(), &pending.script, pending.interrupted))
            .collect();
        let expected = [
            ((1, 4), "user one".to_owned(), &Script::Runs(8, process()), 1),
            ((2, 4), "member-leave a".to_owned(), &Script::NotStarted, 1),
        ];
        assert_eq!(left, expected);
        assert_eq!(children(&file), [(ChildId(8), Some(process()))]);
        assert_eq!(kept.events[&(1, 4)].job.values(), one.values());
        assert_eq!(kept.events[&(1, 4)].job.stdin(), one.stdin());
    }

    /// Any later change of the records must leave this file readable.
    #[test]
    fn oldest_released_format_is_read() {
        let kept = Kept::parse(include_bytes!("../../../tests/golden/events"));
        assert!(!kept.is_damaged);
        let commands: Vec<bool> = kept.handlers.values().map(|handler| handler.command == b"cat").collect();
        let shown = |((number, lane), pending): (&(u64, u64), &Pending)| {
            let runs = matches!(pending.script, Script::Runs(0, Process { pid: 11266, .. }));
            (*number, *lane, pending.job.title(), runs)
        };
        let events: Vec<_> = kept.events.iter().map(shown).collect();
        let expected = [
            (1, 0, "user deploy".to_owned(), true),
            (1, 1, "user deploy".to_owned(), false),
            (2, 0, "user restart".to_owned(), false),
            (3, 0, "user deploy".to_owned(), false),
            (3, 1, "user deploy".to_owned(), false),
            (4, 1, "query load".to_owned(), false),
        ];
        assert_eq!((commands, events), (vec![false, true], expected.to_vec()));
    }

    /// An agent that is killed may leave a part of its last record.
    #[test]
    fn truncated_file_yields_its_complete_records() {
        let jobs = ["a", "b", "c"].map(job);
        let records: Vec<_> =
            (1..).zip(&jobs).map(|(number, job)| event(number, &[1], job, job.values())).collect();
        let (file, ends) = file(&records);
        for length in ends[0]..=file.len() {
            let kept = Kept::parse(&file[..length]);
            let whole = ends[1..].iter().filter(|end| **end <= length).count();
            assert_eq!((kept.events.len(), kept.is_damaged), (whole, false), "{length} bytes");
            // Room that a disk had promised, and never written.
            let zeros = [&file[..ends[whole]], &[0; 99]].concat();
            assert!(!Kept::parse(&zeros).is_damaged);
        }
    }

    #[test]
    fn corrupt_byte_loses_one_record() {
        let jobs = ["a", "b", "c"].map(job);
        let records: Vec<_> =
            (1..).zip(&jobs).map(|(number, job)| event(number, &[1], job, job.values())).collect();
        let (file, ends) = file(&records);
        for at in ends[0]..ends[2] {
            let mut file = file.clone();
            file[at] ^= 0x55;
            let kept = Kept::parse(&file);
            let hit = if at < ends[1] { 1 } else { 2 };
            let left: Vec<u64> = kept.events.keys().map(|(number, _)| *number).collect();
            assert_eq!(
                left,
                [1, 2, 3].into_iter().filter(|number| *number != hit).collect::<Vec<_>>(),
                "{at}"
            );
            assert!(kept.is_damaged);
        }
    }

    #[test]
    fn foreign_file_is_never_overwritten() {
        for (file, is_ours) in [
            (&b""[..], true),
            (b"villein ev", true),
            (b"villein events 1\n", true),
            (b"\0\0\0", true),
            (b"villein recording 1\n", false),
            (b"{}", false),
        ] {
            assert_eq!(is_events_file(file), is_ours, "{}", file.escape_ascii());
            assert!(Kept::parse(file).events.is_empty());
        }
        let (file, _) = file(&[]);
        assert!(is_events_file(&file) && file.len() == HEADER);
        assert_ne!(name_of_child(&file, ChildId(1)), name_of_child(&header([0; 8]), ChildId(1)));
    }
}

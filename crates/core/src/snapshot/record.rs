//! Records of a snapshot: how each line is read and written.
//!
//! The invariant: what is written is read as the same record.

use super::edit::Edit;
use super::owner::Owner;
use super::shown;
use super::standing::Standing;
use crate::gotext;
use crate::limits;
use crate::note::Note;
use crate::text::Text;
use crate::wire::message::Offer;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::io::Write as _;
use std::net::SocketAddr;

/// One line of a snapshot.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Record {
    /// The member is alive.
    Alive(Text, SocketAddr),
    /// The member is gone.
    NotAlive(Text),
    /// The member has failed and may come back.
    Failed(Text, SocketAddr),
    /// The member's host was shut down and is to come back.
    Away(Text, SocketAddr),
    /// Encoded tags of the member; empty if it has none. This and the next four say nothing of unknown members.
    Tags(Text, Text),
    /// Time at which the member went, in seconds since 1970.
    Since(Text, u64),
    /// Time by which the member is to be back.
    Until(Text, u64),
    /// Lamport time at which the member said that its agent is restarted; 0 if it is back.
    Restarts(Text, u64),
    /// Lamport time at which the member said that its host shuts down.
    ShutsDown(Text, u64),
    /// Tags of this node that were set by command, in the words of the driver.
    OwnTags(Text),
    /// This address was joined, as it was typed.
    Seed(Text),
    /// This node answered at an address that was joined.
    Answered(Text, SocketAddr),
    /// Why this node takes no work; empty if it does.
    Drained(Text),
    /// A change of that text.
    DrainedEdit(Edit),
    /// What the application has concluded from silence.
    Standing(Standing),
    /// The node that writes the file.
    Owner(Owner),
    /// The keyring file was created from the configured key with this fingerprint.
    UnsharedKey(u64),
    /// The application's text about the generated file with this number; empty if there is none any more.
    FileStamp(u64, Text),
    /// This user event was delivered.
    Delivered(Offer),
    /// All user events before this time count as delivered.
    DeliveredBefore(u64),
    /// Last member time that was seen.
    Clock(u64),
    /// Time of the last user event that was delivered.
    EventClock(u64),
    /// Time of the last query that was delivered.
    QueryClock(u64),
    /// This node has left.
    Leave,
}

impl Record {
    /// Reads a line, given without its end; `None` for a comment. The note says why a line is skipped, in the words of
    /// Serf's agent.
    pub(super) fn read(line: &[u8], number: usize) -> Result<Option<Record>, Note> {
        if line == b"leave" {
            return Ok(Some(Record::Leave));
        }
        if let Some(comment) = line.strip_prefix(b"#") {
            return Ok(Record::read_comment(comment));
        }
        let unknown = || Note::SnapshotLineUnknown { line: shown(line), number };
        let space = line.iter().position(|byte| *byte == b' ').ok_or_else(unknown)?;
        let (key, value) = line.split_at(space + 1);
        Ok(Some(match key {
            b"alive: " => {
                let bad = || Note::SnapshotAddressBad { line: shown(line), number };
                let (name, addr) = member(value).ok_or_else(bad)?;
                Record::Alive(checked_name(name).ok_or_else(unknown)?, addr)
            }
            b"not-alive: " => Record::NotAlive(checked_name(value.into()).ok_or_else(unknown)?),
            b"clock: " => Record::Clock(time(value, "clock", number)?),
            b"event-clock: " => Record::EventClock(time(value, "event clock", number)?),
            b"query-clock: " => Record::QueryClock(time(value, "query clock", number)?),
            b"coordinate: " => return Ok(None),
            _ => return Err(unknown()),
        }))
    }

    /// Reads the text after a `#`. People write comments too, so no comment is an error.
    fn read_comment(comment: &[u8]) -> Option<Record> {
        let comment = comment.strip_prefix(b" ")?;
        let (key, value) = comment.split_at(comment.iter().position(|byte| *byte == b' ')? + 1);
        let escaped_member = || {
            let (name, addr) = member(value)?;
            Some((checked_name(unescaped(&name))?, addr))
        };
        let detail = || {
            let (name, detail) = value.split_at(value.iter().rposition(|byte| *byte == b' ')?);
            Some((checked_name(unescaped(name))?, &detail[1..]))
        };
        let time = || {
            detail().and_then(|(name, digits)| Some((name, std::str::from_utf8(digits).ok()?.parse().ok()?)))
        };
        Some(match key {
            b"alive: " => escaped_member().map(|(name, addr)| Record::Alive(name, addr))?,
            b"failed: " => escaped_member().map(|(name, addr)| Record::Failed(name, addr))?,
            b"away: " => escaped_member().map(|(name, addr)| Record::Away(name, addr))?,
            b"tags: " => {
                let (name, tags) = detail()?;
                let meta = BASE64.decode(tags).ok().filter(|meta| meta.len() <= limits::META)?;
                Record::Tags(name, meta.into())
            }
            b"since: " => time().map(|(name, time)| Record::Since(name, time))?,
            b"until: " => time().map(|(name, time)| Record::Until(name, time))?,
            b"restarts: " => time().map(|(name, ltime)| Record::Restarts(name, ltime))?,
            b"shuts-down: " => time().map(|(name, ltime)| Record::ShutsDown(name, ltime))?,
            b"own-tags: " => Record::OwnTags(unescaped(value)),
            b"not-alive: " => Record::NotAlive(checked_name(unescaped(value))?),
            b"answered: " => escaped_member().map(|(name, addr)| Record::Answered(name, addr))?,
            b"seed: " => Record::Seed(unescaped(value)),
            b"drained: " => Record::Drained(unescaped(value)),
            b"drained-edit: " => Record::DrainedEdit(Edit::decode(&unescaped(value))?),
            b"standing: " => Record::Standing(Standing::parse(value)?),
            b"unshared-key: " => Record::UnsharedKey(std::str::from_utf8(value).ok()?.parse().ok()?),
            b"file: " => {
                let (file, stamp) = value.split_at(value.iter().position(|byte| *byte == b' ')?);
                let file = u64::from_str_radix(std::str::from_utf8(file).ok()?, 16).ok()?;
                Record::FileStamp(file, unescaped(&stamp[1..]))
            }
            b"owner: " => {
                let (rest, machine) = value.split_at(value.iter().rposition(|byte| *byte == b' ')?);
                let machine = u64::from_str_radix(std::str::from_utf8(&machine[1..]).ok()?, 16).ok()?;
                let (name, addr) = member(rest)?;
                Record::Owner(Owner { name: checked_name(unescaped(&name))?, addr, machine })
            }
            b"delivered: " => {
                let (ltime, print) = std::str::from_utf8(value).ok()?.split_once(' ')?;
                Record::Delivered(Offer { ltime: ltime.parse().ok()?, print: print.parse().ok()? })
            }
            b"delivered-before: " => Record::DeliveredBefore(std::str::from_utf8(value).ok()?.parse().ok()?),
            _ => return None,
        })
    }

    /// Appends the record as a line.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let written = match self {
            Record::Alive(name, addr) => {
                write_name("alive: ", name, out);
                writeln!(out, " {addr}")
            }
            Record::NotAlive(name) => {
                write_name("not-alive: ", name, out);
                writeln!(out)
            }
            Record::Failed(name, addr) => {
                write_comment("failed", name, out);
                writeln!(out, " {addr}")
            }
            Record::Away(name, addr) => {
                write_comment("away", name, out);
                writeln!(out, " {addr}")
            }
            Record::Answered(name, addr) => {
                write_comment("answered", name, out);
                writeln!(out, " {addr}")
            }
            Record::Tags(name, meta) => {
                write_comment("tags", name, out);
                writeln!(out, " {}", BASE64.encode(meta))
            }
            Record::Since(name, time) => write_time("since", name, *time, out),
            Record::Until(name, time) => write_time("until", name, *time, out),
            Record::Restarts(name, ltime) => write_time("restarts", name, *ltime, out),
            Record::ShutsDown(name, ltime) => write_time("shuts-down", name, *ltime, out),
            Record::OwnTags(tags) => write_text("own-tags", tags, out),
            Record::Standing(standing) => writeln!(out, "# standing: {standing}"),
            Record::UnsharedKey(fingerprint) => writeln!(out, "# unshared-key: {fingerprint}"),
            Record::FileStamp(file, stamp) => {
                write_text("file", &[format!("{file:x} ").as_bytes(), stamp].concat(), out)
            }
            Record::Seed(seed) => write_text("seed", seed, out),
            Record::Drained(why) => write_text("drained", why, out),
            Record::DrainedEdit(edit) => write_text("drained-edit", &edit.encode(), out),
            Record::Owner(Owner { name, addr, machine }) => {
                write_comment("owner", name, out);
                writeln!(out, " {addr} {machine:x}")
            }
            Record::Delivered(Offer { ltime, print }) => writeln!(out, "# delivered: {ltime} {print}"),
            Record::DeliveredBefore(time) => writeln!(out, "# delivered-before: {time}"),
            Record::Clock(time) => writeln!(out, "clock: {time}"),
            Record::EventClock(time) => writeln!(out, "event-clock: {time}"),
            Record::QueryClock(time) => writeln!(out, "query-clock: {time}"),
            Record::Leave => writeln!(out, "leave"),
        };
        written.expect("memory can be written to");
    }
}

/// Splits at the last space, because names may contain spaces.
fn member(value: &[u8]) -> Option<(Text, SocketAddr)> {
    let space = value.iter().rposition(|byte| *byte == b' ')?;
    let addr = std::str::from_utf8(&value[space + 1..]).ok()?.parse().ok()?;
    Some((value[..space].into(), addr))
}

/// Returns `None` for an empty name, and for one that is too long for any node.
fn checked_name(name: Text) -> Option<Text> {
    (1..=limits::NAME).contains(&name.len()).then_some(name)
}

/// Reads a decimal number. The errors have the words of Go, in which Serf is written.
fn time(digits: &[u8], clock: &'static str, number: usize) -> Result<u64, Note> {
    let bad = |what: &str| {
        let why = format!("strconv.ParseUint: parsing {}: {what}", gotext::quote(&shown(digits)));
        Note::SnapshotTimeBad { clock, why, number }
    };
    if digits.is_empty() {
        return Err(bad("invalid syntax"));
    }
    let mut time: u64 = 0;
    for byte in digits {
        let digit =
            byte.checked_sub(b'0').filter(|digit| *digit < 10).ok_or_else(|| bad("invalid syntax"))?;
        let longer = time.checked_mul(10).and_then(|time| time.checked_add(u64::from(digit)));
        time = longer.ok_or_else(|| bad("value out of range"))?;
    }
    Ok(time)
}

/// Appends the beginning of a comment with this key, and the text after it.
fn write_comment(key: &str, text: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(b"# ");
    out.extend_from_slice(key.as_bytes());
    out.extend_from_slice(b": ");
    write_escaped(text, out);
}

/// Appends a comment with a time of this member.
fn write_time(key: &str, name: &[u8], time: u64, out: &mut Vec<u8>) -> std::io::Result<()> {
    write_comment(key, name, out);
    writeln!(out, " {time}")
}

/// Appends a comment with nothing but this text.
fn write_text(key: &str, text: &[u8], out: &mut Vec<u8>) -> std::io::Result<()> {
    write_comment(key, text, out);
    writeln!(out)
}

/// Appends the beginning of a line about a member. If Serf's agent would read the name as two lines, or if the name
/// looks like damage, the line is written as a comment.
fn write_name(key: &str, name: &[u8], out: &mut Vec<u8>) {
    let is_plain = !name.iter().any(|byte| matches!(byte, b'\n' | b'\r' | 0));
    if !is_plain {
        out.extend_from_slice(b"# ");
    }
    out.extend_from_slice(key.as_bytes());
    if is_plain {
        out.extend_from_slice(name);
    } else {
        write_escaped(name, out);
    }
}

fn write_escaped(bytes: &[u8], out: &mut Vec<u8>) {
    for byte in bytes {
        match byte {
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            0 => out.extend_from_slice(b"\\0"),
            b'\\' => out.extend_from_slice(b"\\\\"),
            byte => out.push(*byte),
        }
    }
}

/// Reverses [`write_escaped`]. A backslash before any other character stands for itself.
fn unescaped(bytes: &[u8]) -> Text {
    let mut text = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    loop {
        let (byte, length) = match rest {
            [] => return text.into(),
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b'0', ..] => (0, 2),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [byte, ..] => (*byte, 1),
        };
        text.push(byte);
        rest = &rest[length..];
    }
}

//! Reads a recording of any format into today's types.

use super::{End, Event, Format, Frame, HEAD, Header, MAGIC, SIGNATURE, format_1};
use crate::io::Input;
use villein_core::time::Instant;
use villein_model::io::Clock;

/// Reads the frames of a recording.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    pub(super) format: Format,
    bytes: &'a [u8],
    /// Position of the next frame.
    at: usize,
    /// Number of inputs so far.
    inputs: u64,
}

/// One recorded input.
#[derive(Clone, Debug)]
pub struct Entry<'a> {
    /// Number of the input, from 1. An input that no longer exists leaves a gap, so every release shows the same numbers.
    pub number: u64,
    /// Digest of all actions before this input.
    pub digest: u32,
    /// Time of the input.
    pub clock: Clock,
    /// The input.
    pub input: Input<'a>,
}

/// End of a recording, as its reader finds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The recording has an end entry.
    Proper(End),
    /// The recording stops without an end entry: the process was killed, or is still running.
    Cut,
    /// The data at this byte position is invalid, for this reason.
    Damaged(usize, &'static str),
}

impl<'a> Reader<'a> {
    /// Reads the header of a recording. `Err` says why this build cannot read it.
    pub fn open(bytes: &'a [u8]) -> Result<(Header<'a>, Reader<'a>), String> {
        let (format, at) = format_of(bytes)?;
        let mut reader = Reader { format, bytes, at, inputs: 0 };
        let header = reader.read(|content| match format {
            Format::One => format_1::header(content),
            Format::Two => rmp_serde::from_slice(content).ok(),
        });
        match header {
            Ok(header) => Ok((header, reader)),
            Err(Ending::Damaged(at, why)) => Err(format!("the recording is damaged at byte {at}: {why}")),
            Err(_) => Err("the recording is truncated before its first input".to_owned()),
        }
    }

    /// Reads the next input. `Err` has the end of the recording, and the last digest if there is one.
    pub fn entry(&mut self) -> Result<Entry<'a>, (Option<u32>, Ending)> {
        loop {
            let frame = match self.format {
                Format::One => self.read(format_1::frame),
                Format::Two => self.read(frame),
            };
            let (digest, nanoseconds, unix_seconds, offset_seconds, event) =
                frame.map_err(|ending| (None, ending))?;
            let input = match event {
                Event::Input(input) => input,
                Event::End(end) => return Err((Some(digest), Ending::Proper(end))),
            };

            self.inputs += 1;
            if let Some(input) = input {
                let clock = Clock { now: Instant::from_nanos(nanoseconds), unix_seconds, offset_seconds };
                return Ok(Entry { number: self.inputs, digest, clock, input });
            }
        }
    }

    fn read<T>(&mut self, decode: impl FnOnce(&'a [u8]) -> Option<T>) -> Result<T, Ending> {
        let at = self.at;
        let (head, rest) = self.bytes[at..].split_first_chunk::<HEAD>().ok_or(Ending::Cut)?;
        let [length, sum] = [0, 4].map(|at| u32::from_le_bytes(std::array::from_fn(|byte| head[at + byte])));
        let content = rest.get(..length as usize).ok_or(Ending::Cut)?;
        if content.is_empty() || crc32fast::hash(content) != sum {
            return Err(Ending::Damaged(at, "checksum mismatch"));
        }

        self.at += HEAD + content.len();
        decode(content).ok_or(Ending::Damaged(at, "this build cannot decode the entry"))
    }
}

/// The format of a recording, and the position of its header.
fn format_of(bytes: &[u8]) -> Result<(Format, usize), String> {
    for (format, magic) in [(Format::One, format_1::MAGIC), (Format::Two, MAGIC)] {
        if bytes.starts_with(magic) {
            return Ok((format, magic.len()));
        }
    }

    let number = bytes.strip_prefix(SIGNATURE).and_then(|rest| rest.split(|byte| *byte == b'\n').next());
    Err(match number {
        Some(number) if number.len() < 10 => format!(
            "unsupported recording format {} (this build reads formats 1 and 2): replay it with the build that recorded it",
            number.escape_ascii()
        ),
        _ => "not a Villein recording".to_owned(),
    })
}

/// Decodes a frame of the current format. `MessagePack` stores `Some(input)` like the input itself.
fn frame(content: &[u8]) -> Option<Frame<Option<Input<'_>>>> {
    rmp_serde::from_slice(content).ok()
}

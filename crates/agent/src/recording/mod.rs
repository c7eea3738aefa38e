//! A recording: all inputs of an agent, so that another agent can repeat what it did.
//!
//! Decides the format; the host decides about the file and its limits. A recording begins with [`MAGIC`], followed by
//! frames. A frame is the length and the CRC-32 of its content, four bytes each, little endian, and then the content in
//! postcard. The first frame is the [`Header`], every other an [`Entry`]: an input with the digest of all actions
//! before it. The input is written before it is handled, so that the input that ends a process is in the recording. A
//! digest is the CRC-32 of all actions so far in postcard. So once the actions differ, all later digests differ too.
//!
//! Postcard identifies fields and variants by their positions. A variant added at the end of an enum does not prevent
//! reading older files; any other change of the recorded types needs a new number in [`MAGIC`]. Invariant: whatever the
//! bytes are, reading them ends with an [`Ending`].

pub mod replay;
pub(crate) mod stored;

use self::stored::{AnyEntry, next_entry, put_action};
use crate::config::RecordedConfig;
use crate::io::outbox::all_actions;
use crate::io::{Clock, Input, Outbox, raw};
use crc32fast::Hasher;
use serde::{Deserialize, Serialize};
use std::fmt;
use villein_core::wire::native::append;

/// First bytes of a recording, readable for a person who opens the file.
pub const MAGIC: &[u8] = b"villein recording 1\n";

/// Part of [`MAGIC`] before the number of the format.
const KIND: &[u8] = b"villein recording ";

/// Bytes of the length and the checksum of a frame.
const HEAD: usize = 8;

/// Identifies the exact build of a program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    /// Release number.
    pub version: String,
    /// CRC-32 of the binary.
    pub digest: u32,
}

impl Build {
    /// Identifies the binary with these bytes.
    pub fn of(program: &[u8]) -> Build {
        Build { version: env!("CARGO_PKG_VERSION").to_owned(), digest: crc32fast::hash(program) }
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "villein {} (build {:08x})", self.version, self.digest)
    }
}

/// Everything from which the recorded agent was made.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Header<'a> {
    /// Build that made the recording.
    pub build: Build,
    /// Configuration of the agent.
    pub recipe: RecordedConfig,
    /// Random seed of the agent.
    pub seed: [u8; 32],
    /// Contents of its snapshot file.
    #[serde(serialize_with = "raw")]
    pub snapshot: &'a [u8],
    /// Time at which the agent was made.
    pub clock: Clock,
}

/// One recorded input, or the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry<'a> {
    /// Digest of all actions before this entry.
    pub digest: u32,
    /// Time of the entry.
    pub clock: Clock,
    /// The input or the end.
    #[serde(borrow)]
    pub event: Event<'a>,
}

/// Content of an [`Entry`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Event<'a> {
    /// The agent got this input.
    Input(#[serde(borrow)] Input<'a>),
    /// The recording ends here.
    End(End),
}

/// Reason why a recording ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// The agent exited.
    Exit,
    /// The recording has reached its size limit.
    Full,
    /// The disk was too slow.
    Behind,
}

/// Writes the frames of one recording.
#[derive(Debug, Default)]
pub struct Scribe {
    digest: u32,
    actions: Vec<u8>,
}

impl Scribe {
    /// Appends [`MAGIC`] and the header.
    pub fn begin(header: &Header<'_>, out: &mut Vec<u8>) {
        out.extend_from_slice(MAGIC);
        put(header, out);
    }

    /// Appends an entry.
    pub fn put(&self, clock: Clock, event: Event<'_>, out: &mut Vec<u8>) {
        put(&Entry { digest: self.digest, clock, event }, out);
    }

    /// Adds the agent's next actions to the digest.
    pub fn on_actions(&mut self, outbox: &Outbox) {
        if outbox.is_empty() {
            return;
        }
        self.actions.clear();
        for action in all_actions(outbox) {
            put_action(action, &mut self.actions);
        }
        let mut hasher = Hasher::new_with_initial(self.digest);
        hasher.update(&self.actions);
        self.digest = hasher.finalize();
    }

    /// Digest of all actions so far.
    pub fn digest(&self) -> u32 {
        self.digest
    }
}

fn put(value: &impl Serialize, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; HEAD]);
    append(value, out);
    let (head, body) = out[start..].split_at_mut(HEAD);
    let length = u32::try_from(body.len()).expect("no input is that long");
    head[..4].copy_from_slice(&length.to_le_bytes());
    head[4..].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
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

/// Reads the frames of a recording.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    /// Position of the next frame.
    at: usize,
}

impl<'a> Reader<'a> {
    /// Reads the header of a recording. `Err` says why this build cannot read it.
    pub fn open(bytes: &'a [u8]) -> Result<(Header<'a>, Reader<'a>), String> {
        if !bytes.starts_with(MAGIC) {
            let format = bytes.strip_prefix(KIND).and_then(|rest| rest.split(|byte| *byte == b'\n').next());
            return Err(match format {
                Some(format) if format.len() < 10 => {
                    let format = format.escape_ascii();
                    format!(
                        "unsupported recording format {format} (this build reads format 1): replay it with the build that recorded it"
                    )
                }
                _ => "not a Villein recording".to_owned(),
            });
        }
        let mut reader = Reader { bytes, at: MAGIC.len() };
        match reader.read() {
            Ok(header) => Ok((header, reader)),
            Err(Ending::Damaged(at, why)) => Err(format!("the recording is damaged at byte {at}: {why}")),
            Err(_) => Err("the recording is truncated before its first input".to_owned()),
        }
    }

    /// Reads the next input. `Err` has the end of the recording, and the last digest if there is one. Inputs that
    /// [`Input`] cannot express are skipped.
    pub fn entry(&mut self) -> Result<Entry<'a>, (Option<u32>, Ending)> {
        loop {
            let AnyEntry { digest, clock, input } = next_entry(self)?;
            if let Ok(input) = input.split() {
                return Ok(Entry { digest, clock, event: Event::Input(input) });
            }
        }
    }

    fn read<T: Deserialize<'a>>(&mut self) -> Result<T, Ending> {
        let (at, rest) = (self.at, &self.bytes[self.at..]);
        let (head, rest) = rest.split_first_chunk::<HEAD>().ok_or(Ending::Cut)?;
        let [length, sum] = [0, 4].map(|at| u32::from_le_bytes(std::array::from_fn(|byte| head[at + byte])));
        let body = rest.get(..length as usize).ok_or(Ending::Cut)?;
        if body.is_empty() || crc32fast::hash(body) != sum {
            return Err(Ending::Damaged(at, "checksum mismatch"));
        }
        self.at += HEAD + body.len();
        postcard::from_bytes(body).map_err(|_| Ending::Damaged(at, "this build cannot decode the entry"))
    }
}

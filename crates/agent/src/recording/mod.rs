//! A recording: all inputs of an agent, so that another agent can repeat what it did.
//!
//! Decides the format; the host decides about the file and its limits. A recording begins with [`MAGIC`], followed by
//! frames. A frame is the length and the CRC-32 of its content, four bytes each, little endian, and then the content in
//! `MessagePack`. The first frame is the [`Header`], and every other has an input with the digest of all actions before it.
//! The input is written before it is handled, so that the input that ends a process is in the recording.
//!
//! Fields and variants are stored by name, so the recorded types can be reordered and can grow. `format_1` reads the
//! recordings of releases up to 0.9. Invariant: whatever the bytes are, reading them ends with an [`Ending`].

mod config;
mod digest;
mod format_1;
mod reader;
pub mod replay;
mod scribe;

pub use self::config::RecordedConfig;
pub use self::reader::{Ending, Entry, Reader};
pub use self::scribe::Scribe;

use serde::{Deserialize, Serialize};
use std::fmt;
use villein_model::io::{Clock, raw};

/// First bytes of a new recording, readable for a person who opens the file.
pub const MAGIC: &[u8] = b"villein recording 2\n";

/// First bytes of a recording of any format: the part of [`MAGIC`] before the number.
pub const SIGNATURE: &[u8] = b"villein recording ";

/// Bytes of the length and the checksum of a frame.
const HEAD: usize = 8;

/// The formats that this build reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Format {
    One,
    #[default]
    Two,
}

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
    pub config: RecordedConfig,
    /// Random seed of the agent.
    pub seed: [u8; 32],
    /// Contents of its snapshot file.
    #[serde(serialize_with = "raw")]
    pub snapshot: &'a [u8],
    /// Time at which the agent was made.
    pub clock: Clock,
}

/// The content of each frame after the header: the digest, the three fields of the [`Clock`], and the event. It is a tuple,
/// because names would double the size of most frames.
type Frame<I> = (u32, u64, i64, i32, Event<I>);

#[derive(Serialize, Deserialize)]
enum Event<I> {
    Input(I),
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

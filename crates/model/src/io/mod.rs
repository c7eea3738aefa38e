//! The values that an agent's inputs and actions carry: clocks, IDs, connections, files, processes and probes.

pub mod conn;
mod file;
pub mod http_response;
pub mod mounts;
pub mod ownership;
pub mod preflight;
pub mod probe;
mod process_env;
pub mod processes;
mod program;
pub mod secret_files;
pub mod tls;

pub use self::conn::{Caller, Conn, ConnEvent, ConnOp};
pub use self::file::{Contents, FileContents, FileOp, OwnedFileOp};
pub use self::probe::{Aliases, GrpcCall, UrlProbe, is_link_local};
pub use self::probe::{PROBE_ANSWER, Probe, ProbeError, ProbeErrorKind};
pub use self::process_env::{ProcessEnv, Service, ServiceState};
pub use self::program::{PROGRAM_OUTPUT, Printed, Program};

use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::sync::Arc;
pub use villein_core::io::{StoreOp, StreamId};
use villein_core::limits::ANSWER;
use villein_core::mdns::Via;
use villein_core::text::Text;
use villein_core::time::Instant;

/// Readings of the clocks; the driver passes them with every input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    /// Monotonic time, for all durations and deadlines.
    pub now: Instant,
    /// Seconds since 1970-01-01 00:00 UTC, for times that people read.
    pub unix_seconds: i64,
    /// Seconds by which local time is ahead of UTC, for times that people read.
    pub offset_seconds: i32,
}

/// A UDP socket of the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Socket {
    /// The gossip socket.
    Gossip,
    /// A socket of multicast discovery.
    Mdns(Via),
    /// The socket for DNS questions about members.
    Dns,
}

/// Identifies a child process; chosen by the agent, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChildId(pub u64);

/// Identifies a name resolution; chosen by the agent, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ResolveId(pub u64);

/// Identifies a file that is being saved; chosen by the agent, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SaveId(pub u64);

/// Identifies an operation on a generated file; chosen by the agent, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FileId(pub u64);

/// Kind of DNS lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum Lookup {
    /// The addresses of the name (A and AAAA).
    Host,
    /// The addresses and ports of the hosts that offer a service (SRV, RFC 2782).
    Service,
}

/// Receiver outside the cluster that gets reports and never answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Sink {
    /// Metrics, as datagrams.
    Statsd,
    /// Metrics, as a stream.
    Statsite,
    /// Lines of the log, as datagrams.
    Syslog,
    /// State of the agent, as datagrams; only `Action::Notify` uses it.
    ServiceManager,
}

/// Signal that ends the process group of a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum Kill {
    /// SIGTERM.
    Politely,
    /// SIGKILL.
    AtOnce,
}

/// A configuration file as it was read.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFile {
    /// Path as messages show it.
    pub path: String,
    /// The whole contents.
    pub bytes: Vec<u8>,
}

impl fmt::Debug for ConfigFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ConfigFile { path, bytes } = self;
        f.debug_struct("ConfigFile").field("path", path).field("bytes", &Contents(bytes)).finish()
    }
}

/// How a child ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChildStatus {
    /// The child exited with this status.
    Exited(i32),
    /// This signal killed the child.
    Signaled(i32),
    /// The child was never started. Holds the operating system's error text.
    NotStarted(String),
    /// A process of an earlier agent, for which `Action::Adopt` waits, has ended. Nobody knows how.
    Unknown,
    /// There was no such process any more when the wait for it began, or something has killed it.
    Gone,
    /// A [`Probe`] has failed. Its output is the message of the error. No process ends like this.
    ProbeFailed(ProbeErrorKind),
}

/// Signals that the agent acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Signal {
    /// SIGINT.
    Interrupt,
    /// SIGTERM.
    Terminate,
    /// SIGHUP.
    Hangup,
    /// SIGUSR1.
    User1,
}

/// Number of the last bytes of a child's output that are kept, for the log (agent.md 7).
pub const CHILD_OUTPUT: usize = 8192;

/// Number of the first bytes of a child's output that are kept as well, for the answer to a query.
pub const CHILD_BEGINNING: usize = ANSWER;

/// Child process to start: `/bin/sh -c command` with the agent's own environment, without `unset` and with `env`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Spawn {
    /// Command line for the shell.
    pub command: Vec<u8>,
    /// Variables to set: name and value.
    pub env: Vec<(Vec<u8>, Vec<u8>)>,
    /// Inherited variables to remove first.
    pub unset: Vec<Vec<u8>>,
    /// Standard input of the child; all handlers of an event share these bytes.
    #[serde(serialize_with = "raw")]
    pub stdin: Arc<[u8]>,
    /// Whether the child leads its own process group, which `Action::Kill` can end.
    pub own_group: bool,
}

/// A process, so that a later agent can tell whether it still runs. The default is none that ever runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// Process ID, which other processes may have had before and after.
    pub pid: i32,
    /// Time of its start, in the kernel's ticks since the start of the host.
    pub started: u64,
    /// Identifies this run of the host's kernel.
    pub boot: String,
    /// Inode of the pipe that takes its output.
    pub output: u64,
    /// Path of the file in which the script leaves a trace, as bytes.
    pub trace: Text,
}

/// Operation on the events file. They are performed in order.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub enum KeepOp<'a> {
    /// Append these records.
    Append(Contents<'a>),
    /// Append records, and only then start a child, which is the next action. The driver appends which process it is, and
    /// at last that it has ended (`features/handlers/events_file.rs`).
    Start {
        /// The child.
        id: ChildId,
        /// The records.
        records: Contents<'a>,
        /// Whether the next agent must be able to tell that the child came to its end without any agent.
        proves_end: bool,
    },
    /// Replace the whole file with these records. The driver adds what it has to say of children that still run.
    Replace(Contents<'a>),
}

/// Serializes bytes as one block; serde would otherwise write a slice as a list of numbers.
pub fn raw<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

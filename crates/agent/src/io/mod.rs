//! Inputs and actions of an agent.
//!
//! They resemble those of the core: an [`Input`] is one thing that happened, with all its bytes; the [`Outbox`] holds
//! the actions to perform, in order. The agent has no other connection with the outside, so a recording of its inputs
//! is enough to replay it.

pub(crate) mod conn;
pub(crate) mod extension;
mod file;
pub(crate) mod http_response;
pub(crate) mod outbox;
mod probe;
mod process_env;
mod program;

pub use self::conn::{Caller, Conn, ConnEvent, ConnOp};
#[doc(hidden)] // Its name in release 0.2.0.
pub use self::file::FileContents as Held;
pub use self::file::{Contents, FileContents, FileOp, OwnedFileOp};
pub use self::outbox::Outbox;
pub use self::probe::{PROBE_ANSWER, Probe};
#[doc(hidden)] // Its name in release 0.3.0.
pub use self::process_env::ProcessEnv as Surroundings;
pub use self::process_env::{ProcessEnv, Service, ServiceState};
pub use self::program::{PROGRAM_OUTPUT, Printed, Program};

use serde::{Deserialize, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
pub use villein_core::io::{StoreOp, StreamId};
use villein_core::limits::ANSWER;
use villein_core::mdns::Via;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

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
    /// State of the agent, as datagrams; only [`Action::Notify`] uses it.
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
    /// A process of an earlier agent, for which [`Action::Adopt`] waits, has ended. Nobody knows how.
    Unknown,
    /// There was no such process any more when the wait for it began, or something has killed it.
    Gone,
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

/// Event that the driver reports to the agent.
// Frozen: new inputs go into `extension.rs`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Input<'a> {
    /// The sockets are bound and the driver runs. Only [`ProcessEnv`](Input::Surroundings) comes before.
    Started,
    /// The deadline has come, or may have come.
    Tick,
    /// A datagram arrived.
    Datagram {
        /// Socket that received it.
        socket: Socket,
        /// Address of the sender.
        from: SocketAddr,
        /// The whole datagram.
        #[serde(serialize_with = "raw")]
        bytes: &'a [u8],
    },
    /// A datagram could not be sent.
    SendFailed {
        /// Socket that should have sent it.
        socket: Socket,
        /// Destination.
        to: SocketAddr,
        /// The operating system's error text.
        why: &'a str,
    },
    /// Something happened to a connection.
    Conn {
        /// The connection.
        conn: Conn,
        /// The event.
        event: ConnEvent<'a>,
    },
    /// A name was resolved, or could not be.
    Resolved {
        /// The request that this answers.
        id: ResolveId,
        /// All addresses of the name, never an empty list; or the reason why there is none.
        #[serde(borrow)]
        result: Result<Cow<'a, [SocketAddr]>, &'a str>,
    },
    /// A child ended, or could not start. Comes exactly once per child.
    ChildExited {
        /// The child.
        id: ChildId,
        /// How it ended.
        status: ChildStatus,
        /// The last bytes that the child wrote to stdout and stderr, at most [`CHILD_OUTPUT`] of them.
        #[serde(serialize_with = "raw")]
        output: &'a [u8],
        /// Number of all bytes that the child wrote.
        output_total: u64,
    },
    /// A signal arrived.
    Signal(Signal),
    /// A file was saved, or could not be. Comes exactly once per [`Action::Save`].
    Saved {
        /// The request that this answers.
        id: SaveId,
        /// The operating system's error text with the path, as in `open PATH: permission denied`.
        #[serde(borrow)]
        result: Result<(), &'a str>,
    },
    /// The snapshot could not be written: an [`Action::Store`] failed.
    StoreFailed {
        /// The operating system's error text.
        why: &'a str,
    },
    /// The configuration files were read again, or could not be; then a message for the operator says why. Comes
    /// exactly once per [`Action::ReadConfig`].
    ConfigRead(#[serde(borrow)] Result<Cow<'a, [ConfigFile]>, &'a str>),
    /// A report did not reach its sink.
    SinkFailed {
        /// The sink.
        sink: Sink,
        /// The operating system's error text.
        why: &'a str,
    },
    /// The recording of these inputs stopped while the agent still runs. The text says why, and how much was recorded.
    /// No recording contains this input.
    RecordingEnded(&'a str),
    /// Datagrams were dropped because they arrived faster than the agent handled them.
    Overflow {
        /// Number of datagrams dropped since the last such input.
        datagrams: u64,
    },
    /// A child has started before the agent heard that the child before it has ended. Only recordings of release 0.1.0
    /// have this input. It has no effect, because the agent starts the same child when it hears of that end. It cannot
    /// be removed: recordings identify inputs by their position in this enum.
    ChildStarted {
        /// The child.
        id: ChildId,
    },
    /// A connection could not be accepted.
    AcceptFailed {
        /// Whether it came from a client, not from another node.
        is_client: bool,
        /// The operating system's error text.
        why: &'a str,
    },
    /// The first output of a child whose output is longer than [`ChildExited`](Input::ChildExited) can hold. That input
    /// follows with the last output.
    ChildOutput {
        /// The child.
        id: ChildId,
        /// The first bytes, at most [`CHILD_BEGINNING`] of them.
        #[serde(serialize_with = "raw")]
        beginning: &'a [u8],
    },
    /// An operation on a file is done, or could not be. Comes exactly once per [`Action::File`].
    File {
        /// The request that this answers.
        id: FileId,
        /// Contents of a file that was read, if it exists, or that was not replaced because somebody else has changed it;
        /// or the operating system's error text with the path.
        #[serde(borrow)]
        result: Result<Option<FileContents>, &'a str>,
    },
    /// A program ended, or could not start. Comes exactly once per [`Action::Run`].
    ProgramEnded {
        /// The program.
        id: ChildId,
        /// How it ended.
        status: ChildStatus,
        /// Its standard output.
        #[serde(borrow)]
        output: Printed<'a>,
        /// Its standard error.
        #[serde(borrow)]
        errors: Printed<'a>,
    },
    /// Contents of the events file, in which the agent before this one has kept events for handlers. Comes right after
    /// [`Started`](Input::Started), and only if this agent can keep events too.
    EventsRead(#[serde(serialize_with = "raw")] &'a [u8]),
    /// The events file could not be written and is empty now: an [`Action::Keep`] failed. Comes once until the next
    /// [`KeepOp::Replace`] fails too.
    KeepFailed {
        /// The operating system's error text with the path.
        why: &'a str,
    },
    /// A host answered that nothing listens at an address to which the agent sent gossip (ICMP port unreachable).
    Refused {
        /// The address.
        by: SocketAddr,
    },
    /// Time by which `CLOCK_BOOTTIME` is ahead of [`Clock::now`]. Comes after the start, and again whenever the machine has
    /// slept, before any other input.
    Boottime {
        /// The difference.
        ahead: Duration,
    },
    /// The host has lost its advertised address. Comes again each minute while there is no other one.
    AddressLost {
        /// The address.
        lost: IpAddr,
        /// Address to advertise instead, if there is one and no setting names the lost one.
        now: Option<IpAddr>,
    },
    /// Process environment. This is the only input that comes before [`Started`](Input::Started).
    Surroundings(ProcessEnv),
    /// [Warnings](crate::config::lint) about the settings, a line each. If there are any, they follow
    /// [`Started`](Input::Started) or [`ConfigRead`](Input::ConfigRead).
    Remarks(Vec<String>),
    /// A port for HTTP or DNS is taken, or the agent has got it after all.
    Listening {
        /// The address, as the settings name it.
        addr: String,
        /// Whether the agent listens there now.
        is_open: bool,
        /// The log line about it.
        line: String,
    },
    /// The host has the address again that it had [lost](Input::AddressLost).
    AddressBack,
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
    /// Whether the child leads its own process group, which [`Action::Kill`] can end.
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

/// Action that the driver performs for the agent.
// Frozen: new actions go into `extension.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub enum Action<'a> {
    /// Send a datagram.
    Send {
        /// Socket to send from.
        socket: Socket,
        /// Destination.
        to: SocketAddr,
        /// The whole datagram.
        #[serde(serialize_with = "raw")]
        bytes: &'a [u8],
    },
    /// Perform an operation on a connection.
    Conn {
        /// The connection.
        conn: Conn,
        /// The operation.
        op: ConnOp<'a>,
    },
    /// Resolve a host name or address text; the answer is [`Input::Resolved`].
    Resolve {
        /// Identifies the request in the answer.
        id: ResolveId,
        /// Name or address, without brackets.
        host: &'a str,
        /// Port for the addresses in the answer. For a service, it is used for hosts whose record has port 0.
        port: u16,
        /// Kind of lookup.
        lookup: Lookup,
    },
    /// Start a child; the answer is [`Input::ChildExited`].
    Spawn {
        /// Identifies the child in the answer.
        id: ChildId,
        /// Command, environment and input of the child.
        spawn: &'a Spawn,
    },
    /// Send a signal to the process group of a child. Nothing happens if the child has already ended or has no group of
    /// its own.
    Kill {
        /// The child.
        id: ChildId,
        /// The signal.
        how: Kill,
    },
    /// Replace a file with these contents, atomically and durably. A new file is readable and writable only by its
    /// owner (0600). The answer is [`Input::Saved`].
    Save {
        /// Identifies the request in the answer.
        id: SaveId,
        /// Path of the file.
        #[serde(serialize_with = "raw_path")]
        path: &'a Path,
        /// The whole contents.
        bytes: Contents<'a>,
    },
    /// Perform an operation on the snapshot file. A failure comes back as [`Input::StoreFailed`].
    Store(StoreOp<'a>),
    /// Read these configuration files, and the files in these directories; the answer is [`Input::ConfigRead`].
    ReadConfig(#[serde(serialize_with = "raw_paths")] &'a [PathBuf]),
    /// Send these bytes to a sink: one packet, or a piece of its stream.
    Report {
        /// The sink.
        sink: Sink,
        /// The bytes.
        #[serde(serialize_with = "raw")]
        bytes: &'a [u8],
    },
    /// Send all these states to the service manager in one message.
    Notify(&'a [ServiceState]),
    /// Write these bytes to standard output.
    Print(#[serde(serialize_with = "raw")] &'a [u8]),
    /// Write these bytes to standard error.
    PrintError(#[serde(serialize_with = "raw")] &'a [u8]),
    /// End the process with this status, after all earlier actions.
    Exit(u8),
    /// Do something with a file that other programs read; the answer is [`Input::File`].
    File {
        /// Identifies the request in the answer.
        id: FileId,
        /// Path of the file.
        #[serde(serialize_with = "raw_path")]
        path: &'a Path,
        /// The operation.
        op: FileOp<'a>,
    },
    /// Start a program; the answer is [`Input::ProgramEnded`].
    Run {
        /// Identifies the program in the answer.
        id: ChildId,
        /// The program.
        program: &'a Program,
    },
    /// Change the events file. A failure comes back as [`Input::KeepFailed`].
    Keep(KeepOp<'a>),
    /// Wait for a process that an earlier agent has started, and read its output; the answer is [`Input::ChildExited`].
    Adopt {
        /// Identifies the process in the answer, and in [`Action::Kill`].
        id: ChildId,
        /// The process.
        process: &'a Process,
    },
    /// Probe a service; the answer is [`Input::ChildExited`].
    Probe {
        /// Identifies the probe in the answer.
        id: ChildId,
        /// The probe.
        probe: &'a Probe,
    },
}

/// Serializes bytes as one block; serde would otherwise write a slice as a list of numbers.
pub(crate) fn raw<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Serializes a path as bytes, because it need not be UTF-8.
fn raw_path<S: Serializer>(path: &Path, serializer: S) -> Result<S::Ok, S::Error> {
    raw(path.as_os_str().as_encoded_bytes(), serializer)
}

fn raw_paths<S: Serializer>(paths: &[PathBuf], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(paths.iter().map(|path| path.as_os_str().as_encoded_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_of_files_are_not_shown() {
        let mut out = Outbox::new();
        out.save(SaveId(1), "keys.json".into(), b"sekret");
        let file = ConfigFile { path: "c.json".to_owned(), bytes: b"sekret".to_vec() };
        let shown = format!("{out:?} {:?}", Input::ConfigRead(Ok(vec![file].into())));
        let wanted = "[Save { id: SaveId(1), path: \"keys.json\", bytes: 6 bytes }] \
                      ConfigRead(Ok([ConfigFile { path: \"c.json\", bytes: 6 bytes }]))";
        assert_eq!(shown, wanted);
    }
}

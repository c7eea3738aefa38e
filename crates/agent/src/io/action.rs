//! Everything that an agent asks of its driver.
//!
//! Nothing decodes an action. It is serialized only for the digests in recordings and tests.

#[cfg(doc)]
use super::Input;
use super::render::{RenderId, RenderJob};
use serde::{Deserialize, Serialize, Serializer};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use villein_core::time::Duration;
use villein_model::io::ownership::Ownership;
use villein_model::io::preflight::{PreflightRequest, ReviewRequest};
use villein_model::io::secret_files::SecretFiles;
use villein_model::io::tls::TlsFiles;
use villein_model::io::{
    ChildId, Conn, ConnOp, Contents, FileContents, FileId, FileOp, KeepOp, Kill, Lookup, Probe, Process,
    Program, ResolveId, SaveId, ServiceState, Sink, Socket, Spawn, StoreOp, UrlProbe, raw,
};

/// Action that the driver performs for the agent.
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
    /// List the TCP and UDP sockets that listen on these ports. It ends like a [`Probe`], with a line `ADDRESS:PORT`
    /// for each. A socket on `[::]` that also accepts IPv4 has a second line with `0.0.0.0`.
    ListListeners {
        /// Identifies the answer.
        id: ChildId,
        /// The ports.
        ports: &'a [u16],
    },
    /// Test whether the files at these paths could be written, without changing them.
    CheckWritable(&'a [Vec<u8>]),
    /// Connect over TCP, and wait a moment. It ends like a [`Probe`], and fails if the other side closes the
    /// connection without sending anything.
    ProbeAccepts {
        /// Identifies the answer.
        id: ChildId,
        /// Where to connect.
        addr: SocketAddr,
        /// Time for all of it.
        longest: Duration,
    },
    /// Connect to a Unix socket, send a request, and report what comes back until the other side closes.
    UnixRequest {
        /// Identifies the response. No number is used twice.
        id: u64,
        /// Path of the socket, or `tcp://HOST:PORT`.
        socket: &'a [u8],
        /// The bytes to send.
        request: &'a str,
    },
    /// Close the connection of such a request. Inputs for it that are under way still arrive.
    UnixClose(u64),
    /// Probe a service. It ends like a [`Probe`].
    ProbeUrl {
        /// Identifies the answer.
        id: ChildId,
        /// The probe.
        probe: &'a UrlProbe,
    },
    /// Start the store's replica on this directory. No other one runs.
    StartReplica(#[serde(serialize_with = "raw_path")] &'a Path),
    /// Send it whole frames.
    WriteReplica(Contents<'a>),
    /// End it.
    StopReplica,
    /// List the names in a directory.
    ListDirectory(#[serde(serialize_with = "raw_path")] &'a Path),
    /// Like `File`, for a file that must have this ownership before any other program sees its contents.
    FileAs {
        /// Identifies the request in the answer.
        id: FileId,
        /// Path of the file.
        #[serde(serialize_with = "raw_path")]
        path: &'a Path,
        /// The operation.
        op: FileOp<'a>,
        /// The ownership.
        ownership: &'a Ownership,
    },
    /// Add bytes to the end of a file, in order with the operations of `File`. The answer is the same.
    AppendFile {
        /// Identifies the request in the answer.
        id: FileId,
        /// Path of the file.
        #[serde(serialize_with = "raw_path")]
        path: &'a Path,
        /// What to add.
        tail: &'a Tail,
    },
    /// Read these files, and use them for their listener. No other such read for that listener is under way.
    LoadTls(&'a TlsFiles),
    /// Find out which of these files every user can read.
    FindExposed(&'a SecretFiles),
    /// Sync this file after all earlier operations on it. No other such sync of that file is under way.
    Sync(SyncTarget),
    /// Find the containers that have these files as mounts of their own. No other such search is under way.
    FindMounts(&'a [Vec<u8>]),
    /// Like `File` with `Replace`, for an existing file that must keep its inode.
    OverwriteFile {
        /// Identifies the request in the answer.
        id: FileId,
        /// Path of the file.
        #[serde(serialize_with = "raw_path")]
        path: &'a Path,
        /// The change.
        change: &'a Overwrite,
    },
    /// Read the configuration, and check it against this machine. No other such request is under way.
    Preflight(&'a PreflightRequest),
    /// Read the configuration and these templates, and do nothing else. No other such request is under way.
    Review(&'a ReviewRequest),
    /// Look at the HAProxy and nginx processes that read any of these files; the answer is [`Input::Observed`].
    Observe {
        /// Identifies the request in the answer.
        id: u64,
        /// Paths of the files.
        paths: &'a [Vec<u8>],
    },
    /// Run this job away from the event loop; the answer is [`Input::Rendered`].
    Render {
        /// Identifies the request in the answer.
        id: RenderId,
        /// Its contents reach the digests when the file is written.
        #[serde(skip)]
        job: &'a RenderJob,
    },
}

/// New contents for an existing file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Overwrite {
    /// What it must still hold.
    pub old: FileContents,
    /// What it gets.
    pub new: FileContents,
    /// Whether it has a configured owner or group, so that it must not be a link.
    pub is_owned: bool,
}

/// A file whose other operations report only their failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncTarget {
    /// The file of `Store`.
    Snapshot,
    /// The file of `Keep`.
    Events,
}

/// Bytes for the end of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Tail {
    /// The length that the file must have. Otherwise nothing is written, and the operation fails.
    pub offset: u64,
    /// The bytes.
    pub bytes: FileContents,
    /// Whether the whole file must outlast a power loss before the answer. A sync costs the disk a page, however few the bytes.
    pub is_durable: bool,
}

/// Serializes a path as bytes, because it need not be UTF-8.
fn raw_path<S: Serializer>(path: &Path, serializer: S) -> Result<S::Ok, S::Error> {
    raw(path.as_os_str().as_encoded_bytes(), serializer)
}

fn raw_paths<S: Serializer>(paths: &[PathBuf], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(paths.iter().map(|path| path.as_os_str().as_encoded_bytes()))
}

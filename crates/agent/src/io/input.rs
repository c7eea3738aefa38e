//! Everything that a driver tells an agent.
//!
//! Recordings identify variants and fields by their names. So after a release, a renamed one keeps its old name with
//! `#[serde(alias)]`, and a new field needs `#[serde(default)]`.

#[cfg(doc)]
use super::Action;
use super::SyncTarget;
use super::render::{RenderId, RenderOutput};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use villein_core::time::Duration;
use villein_model::io::mounts::FoundMounts;
use villein_model::io::preflight::{Preflight, Review, StoredRefusal};
use villein_model::io::processes::Observation;
use villein_model::io::secret_files::InspectedFiles;
use villein_model::io::tls::{TlsOutcome, Validity};
use villein_model::io::{
    Aliases, ChildId, ChildStatus, ConfigFile, Conn, ConnEvent, FileContents, FileId, Printed, ProcessEnv,
    ResolveId, SaveId, Signal, Sink, Socket, raw,
};

/// Event that the driver reports to the agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Input<'a> {
    /// The sockets are bound and the driver runs. Only facts about the host come before.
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
        /// The last bytes that the child wrote to stdout and stderr, at most [`CHILD_OUTPUT`](villein_model::io::CHILD_OUTPUT) of them.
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
        /// The first bytes, at most [`CHILD_BEGINNING`](villein_model::io::CHILD_BEGINNING) of them.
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
    /// `KeepOp::Replace` fails too.
    KeepFailed {
        /// The operating system's error text with the path.
        why: &'a str,
    },
    /// A host answered that nothing listens at an address to which the agent sent gossip (ICMP port unreachable).
    Refused {
        /// The address.
        by: SocketAddr,
    },
    /// Time by which `CLOCK_BOOTTIME` is ahead of [`Clock::now`](villein_model::io::Clock::now). Comes after the start, and again whenever the machine has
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
    /// Process environment. It comes before [`Started`](Input::Started).
    ProcessEnv(ProcessEnv),
    /// [Warnings](villein_config::lint) about the settings, a line each. If there are any, they follow
    /// [`Started`](Input::Started) or [`ConfigRead`](Input::ConfigRead).
    ConfigWarnings(Vec<String>),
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
    /// The answer to `CheckWritable`: the paths that cannot be written, each with the error.
    Unwritable(Vec<(Vec<u8>, String)>),
    /// The next bytes of the response to a `UnixRequest`.
    UnixData {
        /// The request.
        id: u64,
        /// The bytes.
        bytes: FileContents,
    },
    /// That response has ended. Nothing follows it.
    UnixEnd {
        /// The request.
        id: u64,
        /// Why it has failed, if it has.
        error: Option<Cow<'a, str>>,
    },
    /// The names and addresses of this host. Comes before `Started`, and again with each reload.
    Aliases(Aliases),
    /// The next bytes from the store's replica.
    ReplicaData(FileContents),
    /// The replica has ended or could not start, for this reason. Comes exactly once per `StartReplica`.
    ReplicaExited(String),
    /// SIGUSR2: the service manager has found the configuration invalid, and so does not ask for a reload.
    ReloadRejected,
    /// The answer to `ListDirectory`: the names, sorted; none if the directory cannot be read.
    DirectoryListed(Vec<String>),
    /// The store's directory has a log. Comes before `Started`.
    StoreLogFound,
    /// The answer to `LoadTls`.
    TlsLoaded {
        /// The listener's address, as the settings name it.
        address: String,
        /// What the listener uses now.
        outcome: TlsOutcome,
    },
    /// The answer to `Sync`. If a write or the sync has failed, `StoreFailed` or `KeepFailed` has come before.
    Synced(SyncTarget),
    /// The answer to `FindMounts`.
    Mounts(Box<FoundMounts>),
    /// The answer to `Preflight`. `Err` says why the files cannot be read.
    Preflighted(Box<Result<Preflight, String>>),
    /// The certificate that a listener presents. Comes before `TlsLoaded`, if the listener has one.
    ListenerCertificate {
        /// The listener's address, as the settings name it.
        address: String,
        /// When it is valid.
        dates: Validity,
    },
    /// The certificate that a probe has verified, or has refused as expired. Comes before the probe's `ChildExited`.
    ProbeCertificate {
        /// The probe.
        id: ChildId,
        /// Its dates.
        validity: Validity,
    },
    /// The answer to `FindExposed`. There is none if the driver has no room for the job.
    Inspected(Box<InspectedFiles>),
    /// The answer to `Review`.
    Reviewed(Box<Review>),
    /// The answer to `Observe`.
    Observed {
        /// The request that this answers.
        id: u64,
        /// What the driver has seen.
        observation: Box<Observation>,
    },
    /// A render has ended. Comes exactly once per [`Action::Render`].
    Rendered {
        /// The request that this answers.
        id: RenderId,
        /// A recording omits it, because the agent can compute it.
        #[serde(skip)]
        output: RenderOutput,
    },
    /// The agent's [`refusal_file`](crate::Agent::refusal_file) exists. Comes before `Started`.
    RefusalFound(Box<StoredRefusal>),
}

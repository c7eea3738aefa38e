//! The inputs of format 1.

use super::convert_all;
use super::parts::{
    Aliases, ChildStatus, ConfigFile, Conn, ConnEvent, ExposedFiles, FoundMounts, Preflight, Printed,
    ProcessEnv, Review, Signal, Sink, Socket, SyncTarget, TlsOutcome, Validity,
};
use crate::cx::ids::FileOwner;
use crate::io::Input;
use serde::Deserialize;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use villein_model::io::{self, ChildId, FileContents, FileId, ResolveId, SaveId};

/// The inputs that release 0.3 had.
#[derive(Deserialize)]
pub(super) enum First<'a> {
    Started,
    Tick,
    Datagram { socket: Socket, from: SocketAddr, bytes: &'a [u8] },
    SendFailed { socket: Socket, to: SocketAddr, why: &'a str },
    Conn { conn: Conn, event: ConnEvent<'a> },
    Resolved { id: u64, result: Result<Vec<SocketAddr>, &'a str> },
    ChildExited { id: u64, status: ChildStatus, output: &'a [u8], output_total: u64 },
    Signal(Signal),
    Saved { id: u64, result: Result<(), &'a str> },
    StoreFailed { why: &'a str },
    ConfigRead(Result<Vec<ConfigFile>, &'a str>),
    SinkFailed { sink: Sink, why: &'a str },
    RecordingEnded(&'a str),
    Overflow { datagrams: u64 },
    ChildStarted { _id: u64 },
    AcceptFailed { is_client: bool, why: &'a str },
    ChildOutput { id: u64, beginning: &'a [u8] },
    File { id: u64, result: Result<Option<Vec<u8>>, &'a str> },
    ProgramEnded { id: u64, status: ChildStatus, output: Printed<'a>, errors: Printed<'a> },
    EventsRead(&'a [u8]),
    KeepFailed { why: &'a str },
    Refused { by: SocketAddr },
    Boottime { ahead: Duration },
    AddressLost { lost: IpAddr, now: Option<IpAddr> },
    Surroundings(ProcessEnv),
    Remarks(Vec<String>),
    Listening { addr: String, is_open: bool, line: String },
    AddressBack,
}

impl<'a> First<'a> {
    pub(super) fn convert(self) -> Option<Input<'a>> {
        Some(match self {
            First::Started => Input::Started,
            First::Tick => Input::Tick,
            First::Datagram { socket, from, bytes } => Input::Datagram { socket: socket.into(), from, bytes },
            First::SendFailed { socket, to, why } => Input::SendFailed { socket: socket.into(), to, why },
            First::Conn { conn, event } => conn_input(conn.into(), event.into()),
            First::Resolved { id, result } => {
                Input::Resolved { id: ResolveId(id), result: result.map(Into::into) }
            }
            First::ChildExited { id, status, output, output_total } => {
                Input::ChildExited { id: ChildId(id), status: status.into(), output, output_total }
            }
            First::Signal(signal) => Input::Signal(signal.into()),
            First::Saved { id, result } => Input::Saved { id: SaveId(id), result },
            First::StoreFailed { why } => Input::StoreFailed { why },
            First::ConfigRead(result) => Input::ConfigRead(result.map(|files| convert_all(files).into())),
            First::SinkFailed { sink, why } => Input::SinkFailed { sink: sink.into(), why },
            First::RecordingEnded(why) => Input::RecordingEnded(why),
            First::Overflow { datagrams } => Input::Overflow { datagrams },
            // The driver of release 0.1 started a queued child by itself. Today the agent starts it.
            First::ChildStarted { .. } => return None,
            First::AcceptFailed { is_client, why } => Input::AcceptFailed { is_client, why },
            First::ChildOutput { id, beginning } => Input::ChildOutput { id: ChildId(id), beginning },
            First::File { id, result } => {
                Input::File { id: file_id(id), result: result.map(|bytes| bytes.map(FileContents)) }
            }
            First::ProgramEnded { id, status, output, errors } => Input::ProgramEnded {
                id: ChildId(id),
                status: status.into(),
                output: output.into(),
                errors: errors.into(),
            },
            First::EventsRead(bytes) => Input::EventsRead(bytes),
            First::KeepFailed { why } => Input::KeepFailed { why },
            First::Refused { by } => Input::Refused { by },
            First::Boottime { ahead } => Input::Boottime { ahead },
            First::AddressLost { lost, now } => Input::AddressLost { lost, now },
            First::Surroundings(env) => Input::ProcessEnv(env.into()),
            First::Remarks(lines) => Input::ConfigWarnings(lines),
            First::Listening { addr, is_open, line } => Input::Listening { addr, is_open, line },
            First::AddressBack => Input::AddressBack,
        })
    }
}

/// The inputs of releases 0.4 to 0.9.
#[derive(Deserialize)]
pub(super) enum Later<'a> {
    Enable,
    Unwritable(Vec<(Vec<u8>, String)>),
    UnixData { id: u64, bytes: Vec<u8> },
    UnixEnd { id: u64, error: Option<&'a str> },
    Aliases(Aliases),
    ReplicaData(Vec<u8>),
    ReplicaExited(String),
    ReloadRejected,
    DirectoryListed(Vec<String>),
    StoreLogFound,
    TlsLoaded { address: String, outcome: TlsOutcome },
    Exposed(ExposedFiles),
    Synced(SyncTarget),
    Mounts(FoundMounts),
    Preflighted(Result<Preflight, String>),
    ListenerCertificate { address: String, dates: Validity },
    ProbeCertificate { id: u64, validity: Validity },
    Inspected { exposed: ExposedFiles, writable: Vec<Vec<u8>> },
    Reviewed(Review),
    Public(#[expect(dead_code, reason = "it is only skipped")] Vec<Vec<u8>>),
}

impl<'a> Later<'a> {
    pub(super) fn convert(self) -> Option<Input<'a>> {
        Some(match self {
            // It said that the driver performs all actions, which every driver does today.
            Later::Enable => return None,
            Later::Unwritable(paths) => Input::Unwritable(paths),
            Later::UnixData { id, bytes } => Input::UnixData { id, bytes: FileContents(bytes) },
            Later::UnixEnd { id, error } => Input::UnixEnd { id, error: error.map(Into::into) },
            Later::Aliases(aliases) => Input::Aliases(aliases.into()),
            Later::ReplicaData(bytes) => Input::ReplicaData(FileContents(bytes)),
            Later::ReplicaExited(why) => Input::ReplicaExited(why),
            Later::ReloadRejected => Input::ReloadRejected,
            Later::DirectoryListed(names) => Input::DirectoryListed(names),
            Later::StoreLogFound => Input::StoreLogFound,
            Later::TlsLoaded { address, outcome } => Input::TlsLoaded { address, outcome: outcome.into() },
            Later::Exposed(exposed) => Input::Inspected(Box::new(exposed.with_writable(Vec::new()))),
            Later::Synced(target) => Input::Synced(target.into()),
            Later::Mounts(found) => Input::Mounts(Box::new(found.into())),
            Later::Preflighted(result) => Input::Preflighted(Box::new(result.map(Into::into))),
            Later::ListenerCertificate { address, dates } => {
                Input::ListenerCertificate { address, dates: dates.into() }
            }
            Later::ProbeCertificate { id, validity } => {
                Input::ProbeCertificate { id: ChildId(id), validity: validity.into() }
            }
            Later::Inspected { exposed, writable } => {
                Input::Inspected(Box::new(exposed.with_writable(writable)))
            }
            Later::Reviewed(review) => Input::Reviewed(Box::new(review.into())),
            // A file operation answers that question now.
            Later::Public(_) => Input::Tick,
        })
    }
}

fn conn_input(conn: io::Conn, event: io::ConnEvent<'_>) -> Input<'_> {
    match (conn, event) {
        // Up to release 0.2, an agent did not know the users of its clients, and allowed each of them everything.
        (io::Conn::Rpc(_), io::ConnEvent::Accepted { from }) => {
            Input::Conn { conn, event: io::ConnEvent::Client { from, caller: io::Caller::Owner } }
        }
        _ => Input::Conn { conn, event },
    }
}

fn file_id(id: u64) -> FileId {
    // Up to release 0.2, a voter counted its files down from the last number but one.
    if id > u64::MAX / 2 { FileOwner::Voter.id((u64::MAX - id).saturating_sub(1)) } else { FileId(id) }
}

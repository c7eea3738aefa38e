//! The types within the inputs of format 1.

use super::convert_all;
use serde::Deserialize;
use std::net::{IpAddr, SocketAddr};
use villein_core::mdns;
use villein_core::text::Text;
use villein_model::io::{self, mounts, preflight, secret_files, tls};

#[derive(Deserialize)]
pub(super) enum Socket {
    Gossip,
    Mdns(Via),
    Dns,
}

impl From<Socket> for io::Socket {
    fn from(stored: Socket) -> Self {
        match stored {
            Socket::Gossip => Self::Gossip,
            Socket::Mdns(via) => Self::Mdns(via.into()),
            Socket::Dns => Self::Dns,
        }
    }
}

#[derive(Deserialize)]
pub(super) enum Via {
    Group,
    Query,
}

impl From<Via> for mdns::Via {
    fn from(stored: Via) -> Self {
        match stored {
            Via::Group => Self::Group,
            Via::Query => Self::Query,
        }
    }
}

#[derive(Deserialize)]
pub(super) enum Conn {
    /// The lowest bit says that the stream was accepted.
    Gossip(u64),
    Rpc(u64),
    Dns(u64),
    Http(u64),
}

impl From<Conn> for io::Conn {
    fn from(stored: Conn) -> Self {
        match stored {
            Conn::Gossip(id) if id & 1 == 1 => Self::Gossip(io::StreamId::accepted(id >> 1)),
            Conn::Gossip(id) => Self::Gossip(io::StreamId::dialed(id >> 1)),
            Conn::Rpc(id) => Self::Rpc(id),
            Conn::Dns(id) => Self::Dns(id),
            Conn::Http(id) => Self::Http(id),
        }
    }
}

#[derive(Deserialize)]
pub(super) enum ConnEvent<'a> {
    Accepted { from: SocketAddr },
    Connected,
    Data(&'a [u8]),
    End,
    Drained,
    Failed(&'a str),
    Client { from: SocketAddr, caller: Caller },
    Identified { name: &'a str, in_group: bool },
}

impl<'a> From<ConnEvent<'a>> for io::ConnEvent<'a> {
    fn from(stored: ConnEvent<'a>) -> Self {
        match stored {
            ConnEvent::Accepted { from } => Self::Accepted { from },
            ConnEvent::Connected => Self::Connected,
            ConnEvent::Data(bytes) => Self::Data(bytes),
            ConnEvent::End => Self::End,
            ConnEvent::Drained => Self::Drained,
            ConnEvent::Failed(why) => Self::Failed(why),
            ConnEvent::Client { from, caller } => Self::Client { from, caller: caller.into() },
            ConnEvent::Identified { name, in_group } => Self::Identified { name, in_group },
        }
    }
}

#[derive(Deserialize)]
pub(super) enum Caller {
    Unknown,
    Owner,
    User(u32),
}

impl From<Caller> for io::Caller {
    fn from(stored: Caller) -> Self {
        match stored {
            Caller::Unknown => Self::Unknown,
            Caller::Owner => Self::Owner,
            Caller::User(value) => Self::User(value),
        }
    }
}

#[derive(Deserialize)]
pub(super) enum ChildStatus {
    Exited(i32),
    Signaled(i32),
    NotStarted(String),
    Unknown,
    Gone,
}

impl From<ChildStatus> for io::ChildStatus {
    fn from(stored: ChildStatus) -> Self {
        match stored {
            ChildStatus::Exited(value) => Self::Exited(value),
            ChildStatus::Signaled(value) => Self::Signaled(value),
            ChildStatus::NotStarted(value) => Self::NotStarted(value),
            ChildStatus::Unknown => Self::Unknown,
            ChildStatus::Gone => Self::Gone,
        }
    }
}

#[derive(Deserialize)]
pub(super) enum Signal {
    Interrupt,
    Terminate,
    Hangup,
    User1,
}

impl From<Signal> for io::Signal {
    fn from(stored: Signal) -> Self {
        match stored {
            Signal::Interrupt => Self::Interrupt,
            Signal::Terminate => Self::Terminate,
            Signal::Hangup => Self::Hangup,
            Signal::User1 => Self::User1,
        }
    }
}

#[derive(Deserialize)]
pub(super) enum Sink {
    Statsd,
    Statsite,
    Syslog,
    ServiceManager,
}

impl From<Sink> for io::Sink {
    fn from(stored: Sink) -> Self {
        match stored {
            Sink::Statsd => Self::Statsd,
            Sink::Statsite => Self::Statsite,
            Sink::Syslog => Self::Syslog,
            Sink::ServiceManager => Self::ServiceManager,
        }
    }
}

#[derive(Deserialize)]
pub(super) struct ConfigFile {
    path: String,
    bytes: Vec<u8>,
}

impl From<ConfigFile> for io::ConfigFile {
    fn from(ConfigFile { path, bytes }: ConfigFile) -> Self {
        Self { path, bytes }
    }
}

#[derive(Deserialize)]
pub(super) struct Printed<'a> {
    first: &'a [u8],
    last: &'a [u8],
    total: u64,
}

impl<'a> From<Printed<'a>> for io::Printed<'a> {
    fn from(Printed { first, last, total }: Printed<'a>) -> Self {
        Self { first, last, total }
    }
}

#[derive(Deserialize)]
pub(super) struct ProcessEnv {
    boot: String,
    run_files: Text,
    service: Option<Service>,
    is_first: bool,
}

impl From<ProcessEnv> for io::ProcessEnv {
    fn from(ProcessEnv { boot, run_files, service, is_first }: ProcessEnv) -> Self {
        Self { boot, run_files, service: service.map(Into::into), is_first }
    }
}

#[derive(Deserialize)]
struct Service {
    unit: String,
    is_of_user: bool,
}

impl From<Service> for io::Service {
    fn from(Service { unit, is_of_user }: Service) -> Self {
        Self { unit, is_of_user }
    }
}

#[derive(Deserialize)]
pub(super) struct Aliases {
    names: Vec<String>,
    addresses: Vec<IpAddr>,
}

impl From<Aliases> for io::Aliases {
    fn from(Aliases { names, addresses }: Aliases) -> Self {
        Self { names, addresses }
    }
}

#[derive(Deserialize)]
pub(super) enum TlsOutcome {
    Loaded,
    Unchanged,
    Outdated(String),
    Unavailable(String),
}

impl From<TlsOutcome> for tls::TlsOutcome {
    fn from(stored: TlsOutcome) -> Self {
        match stored {
            TlsOutcome::Loaded => Self::Loaded,
            TlsOutcome::Unchanged => Self::Unchanged,
            TlsOutcome::Outdated(value) => Self::Outdated(value),
            TlsOutcome::Unavailable(value) => Self::Unavailable(value),
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Validity {
    not_before: i64,
    not_after: i64,
}

impl From<Validity> for tls::Validity {
    fn from(Validity { not_before, not_after }: Validity) -> Self {
        Self { not_before, not_after }
    }
}

#[derive(Deserialize)]
pub(super) struct ExposedFiles {
    id: u64,
    readable: Vec<Vec<u8>>,
    failed: Vec<(Vec<u8>, String)>,
}

impl ExposedFiles {
    pub(super) fn with_writable(self, writable: Vec<Vec<u8>>) -> secret_files::InspectedFiles {
        let ExposedFiles { id, readable, failed } = self;
        secret_files::InspectedFiles { id, readable, failed, writable }
    }
}

#[derive(Deserialize)]
pub(super) enum SyncTarget {
    Snapshot,
    Events,
}

impl From<SyncTarget> for crate::io::SyncTarget {
    fn from(stored: SyncTarget) -> Self {
        match stored {
            SyncTarget::Snapshot => Self::Snapshot,
            SyncTarget::Events => Self::Events,
        }
    }
}

#[derive(Deserialize)]
pub(super) struct FoundMounts {
    copies: Vec<MountedCopy>,
    gap: Option<MountGap>,
}

impl From<FoundMounts> for mounts::FoundMounts {
    fn from(FoundMounts { copies, gap }: FoundMounts) -> Self {
        Self { copies: convert_all(copies), gap: gap.map(Into::into) }
    }
}

#[derive(Deserialize)]
struct MountedCopy {
    path: Vec<u8>,
    holder: String,
    state: CopyState,
}

impl From<MountedCopy> for mounts::MountedCopy {
    fn from(MountedCopy { path, holder, state }: MountedCopy) -> Self {
        Self { path, holder, state: state.into() }
    }
}

#[derive(Deserialize)]
enum CopyState {
    Attached,
    Detached,
    Outdated,
}

impl From<CopyState> for mounts::CopyState {
    fn from(stored: CopyState) -> Self {
        match stored {
            CopyState::Attached => Self::Attached,
            CopyState::Detached => Self::Detached,
            CopyState::Outdated => Self::Outdated,
        }
    }
}

#[derive(Deserialize)]
enum MountGap {
    HiddenProcesses,
    TooMany,
}

impl From<MountGap> for mounts::MountGap {
    fn from(stored: MountGap) -> Self {
        match stored {
            MountGap::HiddenProcesses => Self::HiddenProcesses,
            MountGap::TooMany => Self::TooMany,
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Preflight {
    files: Vec<ConfigFile>,
    errors: Vec<SettingError>,
    warnings: Vec<String>,
    log_lines: Vec<String>,
    obstacles: Vec<AddressObstacle>,
}

impl From<Preflight> for preflight::Preflight {
    fn from(Preflight { files, errors, warnings, log_lines, obstacles }: Preflight) -> Self {
        Self {
            files: convert_all(files),
            errors: convert_all(errors),
            warnings,
            log_lines,
            obstacles: convert_all(obstacles),
        }
    }
}

#[derive(Deserialize)]
struct SettingError {
    key: String,
    text: String,
    is_fatal: bool,
}

impl From<SettingError> for preflight::SettingError {
    fn from(SettingError { key, text, is_fatal }: SettingError) -> Self {
        Self { key, text, is_fatal }
    }
}

#[derive(Deserialize)]
struct AddressObstacle {
    duty: Vec<u8>,
    why: String,
    is_held_by_other: bool,
    was_blocked: bool,
}

impl From<AddressObstacle> for preflight::AddressObstacle {
    fn from(AddressObstacle { duty, why, is_held_by_other, was_blocked }: AddressObstacle) -> Self {
        Self { duty, why, is_held_by_other, was_blocked }
    }
}

#[derive(Deserialize)]
pub(super) enum Review {
    Skipped,
    Refused,
    Read { files: Vec<ConfigFile>, templates: Vec<(Vec<u8>, Vec<u8>)> },
}

impl From<Review> for preflight::Review {
    fn from(stored: Review) -> Self {
        match stored {
            Review::Skipped => Self::Skipped,
            Review::Refused => Self::Refused,
            Review::Read { files, templates } => Self::Read {
                files: convert_all(files),
                templates: templates.into_iter().map(|(path, text)| (path, io::FileContents(text))).collect(),
            },
        }
    }
}

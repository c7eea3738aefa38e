//! Actions that one input causes, in order. Their bytes are in one buffer, which is reused.

use super::render::{RenderId, RenderJob};
use super::{Action, SyncTarget, Tail};
use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use villein_core::time::Duration;
use villein_model::io::ownership::Ownership;
use villein_model::io::secret_files::SecretFiles;
use villein_model::io::{
    ChildId, Conn, ConnOp, Contents, FileId, FileOp, KeepOp, Kill, Lookup, OwnedFileOp, Probe, Process,
    Program, ResolveId, SaveId, ServiceState, Sink, Socket, Spawn, StoreOp,
};

/// List of actions, with the buffer for their bytes.
#[derive(Default)]
pub struct Outbox {
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    /// Number of complete entries, to which no further write is added.
    complete: usize,
}

#[derive(Debug)]
enum Entry {
    /// Action that borrows nothing.
    Plain(Action<'static>),
    Send(Socket, SocketAddr, Range<usize>),
    Write(Conn, Range<usize>),
    Resolve(ResolveId, String, u16, Lookup),
    Spawn(ChildId, Spawn),
    Save(SaveId, PathBuf, Range<usize>),
    Append(Range<usize>),
    Replace(Range<usize>),
    ReadConfig(Vec<PathBuf>),
    Report(Sink, Range<usize>),
    Notify(Vec<ServiceState>),
    PrintError(Range<usize>),
    Print(Range<usize>),
    File(FileId, PathBuf, OwnedFileOp),
    Run(ChildId, Program),
    /// Records for the events file; with the child that is to be started after them, if there is one, and whether it has to
    /// prove its end.
    Keep(Option<(ChildId, bool)>, Range<usize>),
    KeepOnly(Range<usize>),
    Adopt(ChildId, Process),
    Probe(ChildId, Probe),
    ListListeners(ChildId, Vec<u16>),
    CheckWritable(Vec<Vec<u8>>),
    UnixRequest(u64, Vec<u8>, String),
    Render(RenderId, RenderJob),
    StartReplica(PathBuf),
    ListDirectory(PathBuf),
    LoadTls(Box<villein_model::io::tls::TlsFiles>),
    FindExposed(Box<SecretFiles>),
    Preflight(Box<villein_model::io::preflight::PreflightRequest>),
    Review(Box<villein_model::io::preflight::ReviewRequest>),
    AppendFile(FileId, PathBuf, Box<Tail>),
    FileAs(FileId, PathBuf, Box<(OwnedFileOp, Ownership)>),
    FindMounts(Vec<Vec<u8>>),
    Observe(u64, Vec<Vec<u8>>),
    OverwriteFile(FileId, PathBuf, Box<super::Overwrite>),
    WriteReplica(Vec<u8>),
    ProbeUrl(ChildId, Box<villein_model::io::UrlProbe>),
}

impl Outbox {
    /// Creates an empty outbox.
    pub fn new() -> Outbox {
        Outbox::default()
    }

    /// The actions, in order.
    pub fn actions(&self) -> impl Iterator<Item = Action<'_>> {
        self.entries.iter().map(|entry| self.action(entry))
    }

    fn action<'a>(&'a self, entry: &'a Entry) -> Action<'a> {
        match entry {
            Entry::Plain(action) => *action,
            Entry::Send(socket, to, range) => {
                Action::Send { socket: *socket, to: *to, bytes: self.at(range) }
            }
            Entry::Write(conn, range) => Action::Conn { conn: *conn, op: ConnOp::Write(self.at(range)) },
            Entry::Resolve(id, host, port, lookup) => {
                Action::Resolve { id: *id, host, port: *port, lookup: *lookup }
            }
            Entry::Save(id, path, range) => Action::Save { id: *id, path, bytes: Contents(self.at(range)) },
            Entry::Append(range) => Action::Store(StoreOp::Append(self.at(range))),
            Entry::Replace(range) => Action::Store(StoreOp::Replace(self.at(range))),
            Entry::ReadConfig(paths) => Action::ReadConfig(paths),
            Entry::Report(sink, range) => Action::Report { sink: *sink, bytes: self.at(range) },
            Entry::Notify(states) => Action::Notify(states),
            Entry::PrintError(range) => Action::PrintError(self.at(range)),
            Entry::Spawn(id, spawn) => Action::Spawn { id: *id, spawn },
            Entry::Print(range) => Action::Print(self.at(range)),
            Entry::Run(id, program) => Action::Run { id: *id, program },
            Entry::File(id, path, op) => Action::File { id: *id, path, op: op.op() },
            Entry::Keep(child, range) => {
                let records = Contents(self.at(range));
                Action::Keep(match *child {
                    None => KeepOp::Append(records),
                    Some((id, proves_end)) => KeepOp::Start { id, records, proves_end },
                })
            }
            Entry::KeepOnly(range) => Action::Keep(KeepOp::Replace(Contents(self.at(range)))),
            Entry::Probe(id, probe) => Action::Probe { id: *id, probe },
            Entry::Adopt(id, process) => Action::Adopt { id: *id, process },
            Entry::ListListeners(id, ports) => Action::ListListeners { id: *id, ports },
            Entry::CheckWritable(paths) => Action::CheckWritable(paths),
            Entry::UnixRequest(id, socket, request) => Action::UnixRequest { id: *id, socket, request },
            Entry::Render(id, job) => Action::Render { id: *id, job },
            Entry::StartReplica(directory) => Action::StartReplica(directory),
            Entry::AppendFile(id, path, tail) => Action::AppendFile { id: *id, path, tail },
            Entry::FileAs(id, path, job) => {
                Action::FileAs { id: *id, path, op: job.0.op(), ownership: &job.1 }
            }
            Entry::Observe(id, paths) => Action::Observe { id: *id, paths },
            Entry::FindMounts(paths) => Action::FindMounts(paths),
            Entry::OverwriteFile(id, path, change) => Action::OverwriteFile { id: *id, path, change },
            Entry::LoadTls(files) => Action::LoadTls(files),
            Entry::ListDirectory(directory) => Action::ListDirectory(directory),
            Entry::Review(request) => Action::Review(request),
            Entry::Preflight(request) => Action::Preflight(request),
            Entry::FindExposed(files) => Action::FindExposed(files),
            Entry::WriteReplica(frame) => Action::WriteReplica(Contents(frame)),
            Entry::ProbeUrl(id, probe) => Action::ProbeUrl { id: *id, probe },
        }
    }

    /// Whether there are no actions.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether the last action ends the process.
    pub fn has_exit(&self) -> bool {
        matches!(self.entries.last(), Some(Entry::Plain(Action::Exit(_))))
    }

    /// Removes all actions and keeps the memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.entries.clear();
        self.complete = 0;
    }

    /// Begins a new part: later writes are not merged into earlier actions. So the actions are the same whether or not
    /// the driver takes the first part early.
    pub(crate) fn begin_part(&mut self) {
        self.complete = self.entries.len();
    }

    pub(crate) fn send(&mut self, socket: Socket, to: SocketAddr, bytes: &[u8]) {
        let range = self.hold(bytes);
        self.entries.push(Entry::Send(socket, to, range));
    }

    /// Does something with a connection that needs no bytes.
    pub(crate) fn on(&mut self, conn: Conn, op: ConnOp<'static>) {
        self.entries.push(Entry::Plain(Action::Conn { conn, op }));
    }

    /// Writes to a connection. Consecutive writes to the same connection become one action.
    pub(crate) fn write(&mut self, conn: Conn, bytes: &[u8]) {
        let range = self.hold(bytes);
        match self.entries[self.complete..].last_mut() {
            Some(Entry::Write(last, written)) if *last == conn => written.end = range.end,
            _ => self.entries.push(Entry::Write(conn, range)),
        }
    }

    pub(crate) fn resolve(&mut self, id: ResolveId, host: String, port: u16, lookup: Lookup) {
        self.entries.push(Entry::Resolve(id, host, port, lookup));
    }

    pub(crate) fn kill(&mut self, id: ChildId, how: Kill) {
        self.entries.push(Entry::Plain(Action::Kill { id, how }));
    }

    pub(crate) fn save(&mut self, id: SaveId, path: PathBuf, bytes: &[u8]) {
        let range = self.hold(bytes);
        self.entries.push(Entry::Save(id, path, range));
    }

    pub(crate) fn file(&mut self, id: FileId, path: PathBuf, op: FileOp<'_>) {
        self.entries.push(Entry::File(id, path, OwnedFileOp::of(op)));
    }

    pub(crate) fn store(&mut self, op: StoreOp<'_>) {
        let entry = match op {
            StoreOp::Append(lines) => Entry::Append(self.hold(lines)),
            StoreOp::Replace(lines) => Entry::Replace(self.hold(lines)),
            StoreOp::Sync => Entry::Plain(Action::Store(StoreOp::Sync)),
        };
        self.entries.push(entry);
    }

    pub(crate) fn sync(&mut self, target: SyncTarget) {
        self.entries.push(Entry::Plain(Action::Sync(target)));
    }

    /// Appends records to the events file, before `child` starts if there is one.
    pub(crate) fn keep(&mut self, child: Option<(ChildId, bool)>, records: &[u8]) {
        let range = self.hold(records);
        self.entries.push(Entry::Keep(child, range));
    }

    /// Replaces the events file.
    pub(crate) fn keep_only(&mut self, records: &[u8]) {
        let range = self.hold(records);
        self.entries.push(Entry::KeepOnly(range));
    }

    pub(crate) fn adopt(&mut self, id: ChildId, process: Process) {
        self.entries.push(Entry::Adopt(id, process));
    }

    pub(crate) fn probe(&mut self, id: ChildId, probe: Probe) {
        self.entries.push(Entry::Probe(id, probe));
    }

    pub(crate) fn read_config(&mut self, paths: Vec<PathBuf>) {
        self.entries.push(Entry::ReadConfig(paths));
    }

    pub(crate) fn report(&mut self, sink: Sink, bytes: &[u8]) {
        let range = self.hold(bytes);
        self.entries.push(Entry::Report(sink, range));
    }

    pub(crate) fn notify(&mut self, states: Vec<ServiceState>) {
        self.entries.push(Entry::Notify(states));
    }

    pub(crate) fn print_error(&mut self, bytes: &[u8]) {
        let range = self.hold(bytes);
        self.entries.push(Entry::PrintError(range));
    }

    pub(crate) fn spawn(&mut self, id: ChildId, spawn: Spawn) {
        self.entries.push(Entry::Spawn(id, spawn));
    }

    pub(crate) fn run(&mut self, id: ChildId, program: Program) {
        self.entries.push(Entry::Run(id, program));
    }

    pub(crate) fn print(&mut self, bytes: &[u8]) {
        let range = self.hold(bytes);
        self.entries.push(Entry::Print(range));
    }

    pub(crate) fn exit(&mut self, status: u8) {
        self.entries.push(Entry::Plain(Action::Exit(status)));
    }

    pub(crate) fn list_listeners(&mut self, id: ChildId, ports: Vec<u16>) {
        self.entries.push(Entry::ListListeners(id, ports));
    }

    pub(crate) fn check_writable(&mut self, paths: Vec<Vec<u8>>) {
        self.entries.push(Entry::CheckWritable(paths));
    }

    pub(crate) fn probe_accepts(&mut self, id: ChildId, addr: SocketAddr, longest: Duration) {
        self.entries.push(Entry::Plain(Action::ProbeAccepts { id, addr, longest }));
    }

    pub(crate) fn probe_url(&mut self, id: ChildId, probe: villein_model::io::UrlProbe) {
        self.entries.push(Entry::ProbeUrl(id, probe.into()));
    }

    pub(crate) fn unix_request(&mut self, id: u64, socket: Vec<u8>, request: String) {
        self.entries.push(Entry::UnixRequest(id, socket, request));
    }

    pub(crate) fn start_replica(&mut self, directory: PathBuf) {
        self.entries.push(Entry::StartReplica(directory));
    }

    pub(crate) fn file_as(&mut self, id: FileId, path: PathBuf, op: FileOp<'_>, ownership: Ownership) {
        self.entries.push(Entry::FileAs(id, path, (OwnedFileOp::of(op), ownership).into()));
    }

    pub(crate) fn overwrite_file(&mut self, id: FileId, path: PathBuf, change: super::Overwrite) {
        self.entries.push(Entry::OverwriteFile(id, path, change.into()));
    }

    pub(crate) fn find_mounts(&mut self, paths: Vec<Vec<u8>>) {
        self.entries.push(Entry::FindMounts(paths));
    }

    pub(crate) fn observe(&mut self, id: u64, paths: Vec<Vec<u8>>) {
        self.entries.push(Entry::Observe(id, paths));
    }

    pub(crate) fn render(&mut self, id: RenderId, job: RenderJob) {
        self.entries.push(Entry::Render(id, job));
    }

    pub(crate) fn append_file(&mut self, id: FileId, path: PathBuf, tail: Tail) {
        self.entries.push(Entry::AppendFile(id, path, tail.into()));
    }

    pub(crate) fn preflight(&mut self, request: villein_model::io::preflight::PreflightRequest) {
        self.entries.push(Entry::Preflight(request.into()));
    }

    pub(crate) fn review(&mut self, request: villein_model::io::preflight::ReviewRequest) {
        self.entries.push(Entry::Review(request.into()));
    }

    pub(crate) fn find_exposed(&mut self, files: SecretFiles) {
        self.entries.push(Entry::FindExposed(files.into()));
    }

    pub(crate) fn load_tls(&mut self, files: villein_model::io::tls::TlsFiles) {
        self.entries.push(Entry::LoadTls(files.into()));
    }

    pub(crate) fn list_directory(&mut self, directory: PathBuf) {
        self.entries.push(Entry::ListDirectory(directory));
    }

    pub(crate) fn write_replica(&mut self, frame: Vec<u8>) {
        self.entries.push(Entry::WriteReplica(frame));
    }

    pub(crate) fn stop_replica(&mut self) {
        self.entries.push(Entry::Plain(Action::StopReplica));
    }

    pub(crate) fn unix_close(&mut self, id: u64) {
        self.entries.push(Entry::Plain(Action::UnixClose(id)));
    }

    fn at(&self, range: &Range<usize>) -> &[u8] {
        &self.bytes[range.clone()]
    }

    fn hold(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len()
    }
}

/// Shows the actions and not the buffer, which also contains the bytes of secret files.
impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.actions()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_writes_to_one_connection_are_merged() {
        let (one, other) = (Conn::Rpc(1), Conn::Rpc(2));
        let mut out = Outbox::new();
        for (conn, bytes) in [(one, "a"), (one, "b"), (other, "c"), (one, "d")] {
            out.write(conn, bytes.as_bytes());
        }
        out.on(one, ConnOp::Pause);
        out.write(one, b"e");
        out.begin_part();
        out.write(one, b"f");
        let writes: Vec<_> = out
            .actions()
            .filter_map(|action| match action {
                Action::Conn { conn, op: ConnOp::Write(bytes) } => Some((conn, bytes.to_vec())),
                _ => None,
            })
            .collect();
        let expected = [(one, "ab"), (other, "c"), (one, "d"), (one, "e"), (one, "f")];
        assert_eq!(writes, expected.map(|(conn, bytes)| (conn, bytes.into())));
    }
}

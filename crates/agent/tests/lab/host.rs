//! The machine of a simulated agent: its disk, children and clients, with the results of the agent's actions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use villein_agent::io::{
    Action, ChildId, Conn, Contents, FileContents, FileOp, KeepOp, Kill, Lookup, Process, Program, ResolveId,
    SaveId, ServiceState, Sink, Socket, Spawn, StoreOp,
};
use villein_agent::recording::Scribe;
use villein_core::time::Instant;

#[derive(Default)]
pub(crate) struct Host {
    /// Whether scripts end, names are resolved and files are saved at once. Otherwise the test answers.
    pub(crate) is_answered: bool,
    /// Seconds by which its time of day is ahead.
    pub(crate) clock_ahead: i64,
    /// Side of a split network: only agents on the same side reach each other.
    pub(crate) side: u8,
    /// Addresses to which this agent cannot send datagrams. Streams to them work.
    pub(crate) unreachable: BTreeSet<SocketAddr>,
    /// Datagrams that have reached no agent.
    pub(crate) sent: Vec<(Socket, SocketAddr, Vec<u8>)>,
    pub(crate) printed: String,
    pub(crate) printed_errors: String,
    pub(crate) exit: Option<u8>,
    /// Recording of the agent's inputs, if there is one.
    pub(super) recording: Option<(Scribe, Vec<u8>)>,
    /// Bytes that clients of all kinds have got.
    pub(crate) written: BTreeMap<Conn, Vec<u8>>,
    /// Whether they read them at once.
    pub(crate) drains: bool,
    pub(crate) closed: Vec<u64>,
    /// RPC clients from which the agent does not want to read now.
    pub(crate) paused: BTreeSet<u64>,
    /// Users by their numbers, with their names and whether they are in the group. Where the test answers, a look-up of
    /// another one does not end.
    pub(crate) accounts: BTreeMap<u32, (&'static str, bool)>,
    pub(crate) resolving: Vec<(ResolveId, String, u16, Lookup)>,
    pub(crate) config_wanted: Vec<Vec<PathBuf>>,
    /// Contents of the snapshot and of the events file.
    pub(crate) snapshot: Vec<u8>,
    pub(crate) events: Vec<u8>,
    /// Files of tags and keys that are being saved, and those that were answered at once.
    pub(crate) saving: Vec<(SaveId, PathBuf, Vec<u8>)>,
    pub(crate) saved: Vec<(String, String)>,
    /// Error of every attempt to save such a file.
    pub(crate) disk_error: Option<&'static str>,
    /// Files that other programs read, such as `/etc/hosts`.
    pub(crate) files: BTreeMap<String, String>,
    /// Those of them on which a process has a lock.
    pub(crate) locked: BTreeSet<String>,
    /// The file that a voter has written for the next one.
    pub(crate) memory: Option<Vec<u8>>,
    /// Scripts that run until a test ends them, and the command lines of those that have ended at once.
    pub(crate) spawned: Vec<(ChildId, Spawn)>,
    pub(crate) ran: Vec<String>,
    /// Programs that run, until a test ends them.
    pub(crate) programs: Vec<(ChildId, Program)>,
    /// Findings of probes, by port. Other ports refuse connections.
    pub(crate) ports: BTreeMap<u16, &'static str>,
    /// Processes of an earlier agent for which this one waits.
    pub(crate) adopted: Vec<(ChildId, Process)>,
    pub(crate) killed: Vec<(ChildId, Kill)>,
    pub(crate) reported: Vec<(Sink, Vec<u8>)>,
    /// Reports to the service manager, with their times.
    pub(crate) notified: Vec<(Instant, Vec<ServiceState>)>,
    /// Datagrams with answers to DNS questions.
    pub(crate) answers: Vec<Vec<u8>>,
}

impl Host {
    /// Performs an action that gets no answer at once.
    pub(super) fn perform(&mut self, now: Instant, action: Action<'_>) {
        let text = |bytes| std::str::from_utf8(bytes).expect("output is UTF-8");
        match action {
            Action::Send { socket: Socket::Dns, bytes, .. } => self.answers.push(bytes.to_vec()),
            Action::Send { socket, to, bytes } => self.sent.push((socket, to, bytes.to_vec())),
            Action::Resolve { id, host, port, lookup } => {
                self.resolving.push((id, host.to_owned(), port, lookup));
            }
            Action::Save { id, path, bytes } => self.saving.push((id, path.to_owned(), bytes.0.to_vec())),
            Action::Store(StoreOp::Append(lines)) => self.snapshot.extend_from_slice(lines),
            Action::Store(StoreOp::Replace(lines)) => self.snapshot = lines.to_vec(),
            Action::Store(StoreOp::Sync) => {}
            Action::Keep(KeepOp::Append(records) | KeepOp::Start { records, .. }) => {
                self.events.extend(records.0);
            }
            Action::Keep(KeepOp::Replace(records)) => self.events = records.0.to_vec(),
            Action::Spawn { id, spawn } => self.spawned.push((id, spawn.clone())),
            Action::Run { id, program } => self.programs.push((id, program.clone())),
            Action::Adopt { id, process } => self.adopted.push((id, process.clone())),
            Action::Kill { id, how } => self.killed.push((id, how)),
            Action::ReadConfig(paths) => self.config_wanted.push(paths.to_vec()),
            Action::Report { sink, bytes } => self.reported.push((sink, bytes.to_vec())),
            Action::Notify(states) => self.notified.push((now, states.to_vec())),
            Action::Print(bytes) => self.printed.push_str(text(bytes)),
            Action::PrintError(bytes) => self.printed_errors.push_str(text(bytes)),
            Action::Exit(status) => self.exit = Some(status),
            Action::Conn { .. } | Action::File { .. } | Action::Probe { .. } => {
                unreachable!("the cluster answers these")
            }
        }
    }

    /// Does something with a file that other programs read.
    pub(super) fn work_on(&mut self, path: &str, op: FileOp<'_>) -> Option<FileContents> {
        let text = |bytes: Contents<'_>| String::from_utf8(bytes.0.to_vec()).expect("all of it is text");
        let now = self.files.get(path).cloned();
        let answer = match op {
            FileOp::Keep(bytes) if bytes.0.starts_with(b"villein votes") => {
                self.memory = Some(bytes.0.to_vec());
                None
            }
            FileOp::Take if path.ends_with("votes") => return self.memory.take().map(FileContents),
            FileOp::Read | FileOp::ReadTemplate { .. } => now,
            FileOp::ReadLocked => now.filter(|_| self.locked.contains(path)),
            FileOp::Replace { old, .. } if now != old.map(text) => now,
            FileOp::Keep(new) | FileOp::Replace { new, .. } => {
                self.files.insert(path.to_owned(), text(new)).and(None)
            }
            FileOp::Remove => self.files.remove(path).and(None),
            FileOp::Take => self.files.remove(path),
        };
        answer.map(|text| FileContents(text.into_bytes()))
    }
}

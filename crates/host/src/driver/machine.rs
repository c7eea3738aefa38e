//! Performs the actions of an agent on this machine. What takes time runs on a thread, and its result arrives in the inbox.

use super::Net;
use super::console::Console;
use super::renderer::Renderer;
use super::tls::TlsServers;
use super::users::Users;
use super::writers::Writers;
use crate::children::Children;
use crate::children::replica::Replica;
use crate::inbox::{Arrival, ConnArrival, Credit, Queued, canonical};
use crate::net::aliases;
use crate::net::resolve::Resolver;
use crate::net::unix_requests::UnixRequests;
use std::collections::{BTreeMap, VecDeque};
use villein_agent::io::{Action, Input};
use villein_model::io::{ChildId, ChildStatus, Conn, ConnOp, Process, Program, Socket};
use villein_rpc::system::os_words;

/// Everything that actions work on, except the network.
#[derive(Debug)]
pub(super) struct Machine {
    /// Answers that were known at once. They are handled before the arrivals in the inbox.
    pub(super) answers: Answers,
    /// Connections that the agent may hear of and write to.
    pub(super) conns: BTreeMap<Conn, Reading>,
    pub(super) children: Children,
    pub(super) replica: Option<Replica>,
    pub(super) resolver: Resolver,
    pub(super) renderer: Renderer,
    pub(super) tls: TlsServers,
    pub(super) users: Users,
    pub(super) unix: UnixRequests,
    pub(super) console: Console,
    pub(super) writers: Writers,
}

/// Queue of arrivals that the driver itself produces.
#[derive(Debug, Default)]
pub(super) struct Answers(pub(super) VecDeque<Queued>);

impl Answers {
    pub(super) fn push(&mut self, arrival: impl Into<Queued>) {
        self.0.push_back(arrival.into());
    }

    pub(super) fn extend(&mut self, arrivals: impl IntoIterator<Item: Into<Queued>>) {
        self.0.extend(arrivals.into_iter().map(Into::into));
    }

    /// Reports the end of a child at once if it could not start.
    fn expect_exit(&mut self, id: ChildId, started: Result<(), String>) {
        self.extend(started.err().map(|why| without_output(id, ChildStatus::NotStarted(why))));
    }
}

/// Whether the agent accepts more bytes from a connection.
#[derive(Debug)]
pub(super) enum Reading {
    /// The agent accepts more.
    Active,
    /// The agent accepts no more for now. The credit holds up the reader; it is `None` until the reader has put bytes
    /// into the inbox.
    Paused(Option<Credit>),
}

fn program_not_started(id: ChildId, why: String) -> Arrival {
    let nothing = || (Vec::new(), Vec::new(), 0);
    Arrival::ProgramEnded { id, status: ChildStatus::NotStarted(why), output: nothing(), errors: nothing() }
}

/// End of a child that was never started, or not waited for.
fn without_output(id: ChildId, status: ChildStatus) -> Arrival {
    Arrival::ChildExited { id, status, output: Vec::new(), output_total: 0 }
}

impl Machine {
    pub(super) fn perform(&mut self, action: &Action<'_>, net: &mut impl Net) -> Option<u8> {
        match *action {
            Action::Send { socket, to, bytes } => {
                if let Err(error) = net.send(socket, to, bytes) {
                    self.answers.push(Arrival::SendFailed { socket, to, why: os_words(&error) });
                }
            }
            Action::Conn { conn, op } => self.perform_on(conn, op, net),
            Action::Resolve { id, host, port, lookup } => {
                if let Some(result) = self.resolver.resolve(id, host, port, lookup) {
                    self.answers.push(Arrival::Resolved { id, result });
                }
            }
            Action::Spawn { id, spawn } => {
                let entry = self.writers.take_entry(id);
                self.answers.expect_exit(id, self.children.spawn(id, spawn, entry));
            }
            Action::Run { id, program } => self.run(id, program),
            Action::Adopt { id, process } => self.adopt(id, process),
            Action::Probe { id, probe } => self.answers.expect_exit(id, self.children.probe(id, probe)),
            Action::ProbeUrl { id, probe } => {
                self.answers.expect_exit(id, self.children.probe_url(id, probe.clone()));
            }
            Action::ListListeners { id, ports } => {
                self.answers.expect_exit(id, self.children.list_listeners(id, ports.to_vec()));
            }
            Action::ProbeAccepts { id, addr, longest } => {
                self.answers.expect_exit(id, self.children.probe_accepts(id, addr, longest));
            }
            Action::UnixRequest { id, socket, request } => {
                self.answers.extend(self.unix.start(id, socket, request));
            }
            Action::UnixClose(id) => self.unix.close(id),
            Action::StartReplica(directory) => self.start_replica(directory),
            Action::WriteReplica(frame) => self.replica.iter().for_each(|replica| replica.write(frame.0)),
            Action::StopReplica => self.replica = None,
            Action::CheckWritable(paths) => self.writers.check_writable(paths.to_vec()),
            Action::FindExposed(files) => self.writers.find_exposed(files),
            Action::Preflight(request) => self.answers.extend(self.writers.preflight(request)),
            Action::Review(request) => self.answers.extend(self.writers.review(request)),
            Action::Observe { id, paths } => self.answers.extend(self.writers.observe(id, paths)),
            Action::FindMounts(paths) => self.answers.extend(self.writers.find_mounts(paths)),
            Action::OverwriteFile { id, path, change } => {
                self.answers.extend(self.writers.overwrite(id, path, change));
            }
            Action::ListDirectory(directory) => self.writers.list_directory(directory),
            Action::Render { id, job } => self.answers.extend(self.renderer.start(id, job)),
            Action::LoadTls(files) => self.answers.extend(self.tls.load(files)),
            Action::Keep(ref op) => self.answers.extend(self.writers.keep(op)),
            Action::Kill { id, how } => self.children.kill(id, how),
            Action::Save { id, path, bytes } => self.answers.extend(self.writers.save(id, path, bytes.0)),
            Action::File { id, path, op } => self.answers.extend(self.writers.work_on(id, path, op)),
            Action::AppendFile { id, path, tail } => self.answers.extend(self.writers.append(id, path, tail)),
            Action::FileAs { id, path, op, ownership } => {
                self.answers.extend(self.writers.work_as(id, path, op, ownership));
            }
            Action::Store(op) => self.answers.extend(self.writers.store(op)),
            Action::Sync(target) => self.answers.extend(self.writers.sync(target)),
            Action::ReadConfig(paths) => self.read_config(paths),
            Action::Report { sink, bytes } => self.answers.extend(self.writers.report(sink, bytes)),
            Action::Notify(states) => self.answers.extend(self.writers.notify(states)),
            Action::Print(bytes) => self.console.print(bytes),
            Action::PrintError(bytes) => self.writers.print_error(bytes),
            Action::Exit(status) => return Some(status),
        }
        None
    }

    fn run(&mut self, id: ChildId, program: &Program) {
        if let Err(why) = self.children.run(id, program) {
            self.answers.push(program_not_started(id, why));
        }
    }

    fn read_config(&mut self, paths: &[std::path::PathBuf]) {
        self.answers.push(Input::Aliases(aliases::find()));
        self.answers.extend(self.writers.read_config(paths));
    }

    fn adopt(&mut self, id: ChildId, process: &Process) {
        if self.children.adopt(id, process).is_err() {
            self.answers.push(without_output(id, ChildStatus::Gone));
        }
    }

    pub(super) fn flush_answers(&mut self, net: &mut impl Net) {
        for (to, error) in net.flush_answers() {
            self.answers.push(Arrival::SendFailed {
                socket: Socket::Dns,
                to: canonical(to),
                why: os_words(&error),
            });
        }
    }

    fn start_replica(&mut self, directory: &std::path::Path) {
        match self.children.start_replica(directory) {
            Ok(replica) => self.replica = Some(replica),
            Err(error) => self.answers.push(Input::ReplicaExited(os_words(&error))),
        }
    }

    fn perform_on(&mut self, conn: Conn, op: ConnOp<'_>, net: &mut impl Net) {
        match op {
            ConnOp::Connect { to } => {
                self.conns.insert(conn, Reading::Active);
                net.connect(conn, to);
            }
            ConnOp::Write(bytes) => net.write(conn, bytes),
            ConnOp::Drain => {
                if net.drain(conn) {
                    self.answers.push(Arrival::Conn { conn, event: ConnArrival::Drained });
                }
            }
            ConnOp::Pause => {
                if let Some(reading @ Reading::Active) = self.conns.get_mut(&conn) {
                    *reading = Reading::Paused(None);
                }
            }
            ConnOp::Resume => {
                if let Some(reading) = self.conns.get_mut(&conn) {
                    *reading = Reading::Active;
                }
            }
            ConnOp::Close => {
                self.conns.remove(&conn);
                net.close(conn);
            }
            ConnOp::Identify { user } => self.answers.extend(self.users.look_up(conn, user)),
            ConnOp::Abort => {
                self.conns.remove(&conn);
                net.abort(conn);
            }
        }
    }
}

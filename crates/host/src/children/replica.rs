//! The process of the store's replica: this executable again, with a socket as its standard input and output.
//!
//! The replica survives a kill at any moment, so it is killed as soon as the socket is closed from either side. Invariant: each
//! start ends with exactly one [`Input::ReplicaExited`], after the process is gone.

use super::{Children, Shared, wait_for_end};
use crate::limits::{REPLICA_BACKLOG, REPLICA_SILENCE};
use crate::os::notify;
use crate::os::worker::thread_named;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use villein_agent::internal::io::Input;
use villein_agent::io::{ChildStatus, FileContents};
use villein_rpc::system::os_words;

/// The first argument of a replica. The second is its directory.
pub const REPLICA: &str = "store-replica";

/// Dropping it ends the process.
#[derive(Debug)]
pub(crate) struct Replica {
    socket: Arc<UnixStream>,
    frames: SyncSender<Vec<u8>>,
}

impl Replica {
    /// Never blocks. A replica that does not read is ended, because no frame may be skipped.
    pub(crate) fn write(&self, frame: &[u8]) {
        if self.frames.try_send(frame.to_vec()).is_err() {
            let _ = self.socket.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

impl Children {
    /// After an error, nothing is put into the inbox.
    pub(crate) fn start_replica(&self, directory: &Path) -> io::Result<Replica> {
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_read_timeout(Some(REPLICA_SILENCE))?;
        let (socket, (frames, queue)) = (Arc::new(socket), sync_channel::<Vec<u8>>(REPLICA_BACKLOG));
        let (writer, reader, shared, directory) =
            (socket.clone(), socket.clone(), self.shared.clone(), directory.to_owned());
        thread_named("replica input")
            .spawn(move || queue.iter().try_for_each(|frame| (&*writer).write_all(&frame)))?;
        thread_named("replica output").spawn(move || {
            let why =
                run(&directory, theirs.into(), &reader, &shared).unwrap_or_else(|error| os_words(&error));
            let _ = shared.inbox.queue_blocking(Input::ReplicaExited(why));
        })?;
        Ok(Replica { socket, frames })
    }
}

/// Runs the process to its end, and returns the reason for that.
fn run(directory: &Path, theirs: OwnedFd, mut socket: &UnixStream, shared: &Shared) -> io::Result<String> {
    let (mut errors, stderr) = io::pipe()?;
    let mut command = Command::new("/proc/self/exe");
    // In a group of its own it outlasts Ctrl-C, so that the agent can still hand its vote on.
    command.arg0("villein").arg(REPLICA).arg(directory).process_group(0);
    command.stdin(theirs.try_clone()?).stdout(theirs).stderr(stderr);
    for name in notify::private_variables() {
        command.env_remove(name);
    }
    let pid = shared.waited.start(move || Ok(Pid::from_raw(command.spawn()?.id().cast_signed())))?;
    let mut buffer = vec![0; 32 << 10];
    let is_hung = loop {
        match socket.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Ok(length @ 1..)
                if shared
                    .inbox
                    .queue_blocking(Input::ReplicaData(FileContents(buffer[..length].to_vec())))
                    .is_ok() => {}
            result => break result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock),
        }
    };
    let _ = kill(pid, Signal::SIGKILL);
    let status = wait_for_end(pid, None, &shared.waited);
    let mut printed = Vec::new();
    errors.read_to_end(&mut printed)?;
    // A panic has its place in the first line, and its message in the second.
    let why = String::from_utf8_lossy(&printed).lines().take(2).collect::<Vec<_>>().join(" ");
    Ok(match status {
        _ if is_hung => "it has stopped responding".to_owned(),
        ChildStatus::Signaled(signal) if why.is_empty() => format!("it was killed by signal {signal}"),
        _ if why.is_empty() => "it has exited".to_owned(),
        _ => why,
    })
}

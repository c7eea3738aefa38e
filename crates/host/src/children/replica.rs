//! The process of the store's replica: this executable again, with sockets as its standard input and output.
//!
//! The replica survives a kill at any moment, so it is killed as soon as its output is closed from either side. Invariant: each
//! start ends with exactly one [`Input::ReplicaExited`], after the process is gone.

use super::{Children, Shared, wait_for_end};
use crate::limits::{REPLICA_BACKLOG, REPLICA_SILENCE};
use crate::os::notify;
use crate::os::worker::thread_named;
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{MsgFlags, send};
use nix::unistd::Pid;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use villein_agent::io::Input;
use villein_model::io::{ChildStatus, FileContents};
use villein_rpc::system::os_words;

/// The first argument of a replica. The second is its directory.
pub const REPLICA: &str = "store-replica";

/// Dropping it ends the process.
#[derive(Debug)]
pub(crate) struct Replica {
    input: Writer,
    output: Arc<UnixStream>,
}

impl Replica {
    /// Never blocks. A replica that does not read is ended, because no frame may be skipped.
    pub(crate) fn write(&self, frame: &[u8]) {
        if !self.input.write(frame, REPLICA_BACKLOG) {
            let _ = self.input.socket.shutdown(Shutdown::Both);
            let _ = self.output.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let _ = self.output.shutdown(Shutdown::Both);
    }
}

impl Children {
    /// After an error, nothing is put into the inbox.
    pub(crate) fn start_replica(&self, directory: &Path) -> io::Result<Replica> {
        // With one socket for both directions, each read of the replica would wake the thread that waits for its output.
        let ((input, stdin), (output, stdout)) = (UnixStream::pair()?, UnixStream::pair()?);
        output.set_read_timeout(Some(REPLICA_SILENCE))?;
        let (input, output) = (Writer::start(input)?, Arc::new(output));
        let (reader, shared, directory) = (output.clone(), self.shared.clone(), directory.to_owned());
        thread_named("replica output").spawn(move || {
            let why = run(&directory, [stdin.into(), stdout.into()], &reader, &shared)
                .unwrap_or_else(|error| os_words(&error));
            let _ = shared.inbox.queue_blocking(Input::ReplicaExited(why));
        })?;
        Ok(Replica { input, output })
    }
}

/// Writes directly while the socket has room, which saves a context switch. A thread writes the rest.
#[derive(Debug)]
struct Writer {
    socket: Arc<UnixStream>,
    queue: Sender<Vec<u8>>,
    /// Bytes that the thread has yet to write. Nothing may overtake them.
    queued: Arc<AtomicUsize>,
}

impl Writer {
    fn start(socket: UnixStream) -> io::Result<Writer> {
        let (queue, pieces) = channel();
        let writer = Writer { socket: socket.into(), queue, queued: Arc::default() };
        let (socket, queued) = (writer.socket.clone(), writer.queued.clone());
        thread_named("replica input").spawn(move || {
            for piece in pieces {
                (&*socket).write_all(&piece)?;
                queued.fetch_sub(piece.len(), Ordering::SeqCst);
            }
            io::Result::Ok(())
        })?;
        Ok(writer)
    }

    /// Returns false if the socket has failed, or more than `most` bytes would wait.
    fn write(&self, mut bytes: &[u8], most: usize) -> bool {
        if self.queued.load(Ordering::SeqCst) == 0 {
            // The thread finds out whether an error lasts.
            let sent = send(self.socket.as_raw_fd(), bytes, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL);
            bytes = &bytes[sent.unwrap_or(0)..];
        }
        bytes.is_empty()
            || self.queued.fetch_add(bytes.len(), Ordering::SeqCst) + bytes.len() <= most
                && self.queue.send(bytes.to_vec()).is_ok()
    }
}

/// Runs the process to its end, and returns the reason for that.
fn run(
    directory: &Path,
    [stdin, stdout]: [OwnedFd; 2],
    mut socket: &UnixStream,
    shared: &Shared,
) -> io::Result<String> {
    let (mut errors, stderr) = io::pipe()?;
    let mut command = Command::new("/proc/self/exe");
    // In a group of its own it outlasts Ctrl-C, so that the agent can still hand its vote on.
    command.arg0("villein").arg(REPLICA).arg(directory).process_group(0);
    command.stdin(stdin).stdout(stdout).stderr(stderr);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_with_full_socket_keeps_order_and_bound() {
        let (ours, mut theirs) = UnixStream::pair().expect("there are descriptors");
        let writer = Writer::start(ours).expect("a thread starts");
        let frames = (0..100).map(|number| vec![number; 100_001]);
        let taken: Vec<_> = frames.take_while(|frame| writer.write(frame, 1 << 20)).collect();
        assert!((10..100).contains(&taken.len()), "{}", taken.len());
        for frame in taken {
            let mut read = vec![0; frame.len()];
            theirs.read_exact(&mut read).expect("it was written");
            assert!(read == frame);
        }
    }
}

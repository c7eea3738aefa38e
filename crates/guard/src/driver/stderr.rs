//! Non-blocking output to stderr, which may be a full pipe or a terminal stopped with Ctrl-S.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::thread;
use std::time::Duration;

/// Maximum queued lines. Further lines are dropped.
const LINES: usize = 100;

/// Writes lines to standard error, in a thread of its own.
#[derive(Debug)]
pub(super) struct Stderr {
    lines: SyncSender<String>,
    /// Ends when the last line is written and no more can come.
    silence: Receiver<()>,
}

impl Stderr {
    /// The thread takes the signal mask of the caller.
    pub(super) fn new() -> io::Result<Stderr> {
        Stderr::into(File::from(io::stderr().as_fd().try_clone_to_owned()?))
    }

    fn into(mut output: File) -> io::Result<Stderr> {
        let ((lines, next), (spoken, silence)) = (sync_channel::<String>(LINES), channel());
        thread::Builder::new().name("voice".to_owned()).spawn(move || {
            // A whole line at once, because others write to the same journal.
            for line in next {
                let _ = output.write_all(line.as_bytes());
            }
            drop(spoken);
        })?;
        Ok(Stderr { lines, silence })
    }

    pub(super) fn print(&self, text: &str) {
        let _ = self.lines.try_send(format!("{text}\n"));
    }

    /// Waits up to `patience` for queued lines to be written.
    pub(super) fn finish(self, patience: Duration) {
        drop(self.lines);
        let _ = self.silence.recv_timeout(patience);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::fd::OwnedFd;

    #[test]
    fn blocked_reader_never_blocks_the_writer() {
        let (mut reader, writer) = io::pipe().expect("there are pipes");
        let output = File::from(OwnedFd::from(writer));
        let stderr = Stderr::into(output.try_clone().expect("it is open")).expect("threads can be started");
        let line = "x".repeat(10_000);
        (0..3 * LINES).for_each(|_| stderr.print(&line));
        stderr.finish(Duration::ZERO);
        drop(output);
        let mut heard = String::new();
        reader.read_to_string(&mut heard).expect("it is text");
        assert!(heard.lines().all(|heard| heard == line) && heard.len() > 64 << 10);
    }
}

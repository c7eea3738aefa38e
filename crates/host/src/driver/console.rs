//! Writes standard output and standard error on a thread, so that a slow or absent reader does not block the agent.
//!
//! Waking that thread costs more than most inputs do. So an occasional line is written directly, if the kernel can promise not
//! to block (`RWF_NOWAIT`), as it does for journald's socket and, since Linux 6.4, for pipes.
//!
//! Invariant: each write is printed whole and in order. When the queue is full, new writes are dropped, and the next
//! one that fits reports how many were lost.

use crate::inbox::{Arrival, Sender};
use crate::limits;
use crate::os::worker::{Ending, Jobs, Worker, thread_named};
use rustix::fs::{FileType, fstat};
use rustix::io::{Errno, ReadWriteFlags, pwritev2};
use std::io::{self, IoSlice, IsTerminal, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use std::{env, thread};
use villein_config::LogFormat;
use villein_model::text::colours::Colours;

/// Prints pieces of text in order.
#[derive(Debug)]
pub struct Console {
    writer: Option<Worker<Vec<u8>>>,
    format: LogFormat,
    /// Set if the output is a terminal.
    colours: Option<Colours>,
    dropped: u64,
    /// Bytes that the thread has been given and has not written yet.
    backlog: Arc<AtomicUsize>,
    /// The output, if it may be written directly, and the earliest time for that. The thread combines the lines of a burst.
    direct: Option<(OwnedFd, Instant)>,
}

impl Console {
    /// Prints to `out`. When its reader is gone, [`Arrival::OutputClosed`] is put into the inbox once.
    pub fn new(out: impl Write + Send + 'static, inbox: Sender) -> io::Result<Console> {
        Console::start(out, Some(inbox))
    }

    /// The same for a descriptor, which is written directly when that cannot block.
    fn direct(out: impl Write + AsFd + Send + 'static, inbox: Sender) -> io::Result<Console> {
        // A frozen file system blocks a write whatever its flags are.
        let is_stream = fstat(&out).is_ok_and(|stat| !FileType::from_raw_mode(stat.st_mode).is_file());
        let copy = out.as_fd().try_clone_to_owned().ok().filter(|_| is_stream);
        Ok(Console { direct: copy.map(|copy| (copy, Instant::now())), ..Console::new(out, inbox)? })
    }

    /// Prints to `out`, and does not report if its reader is gone.
    pub(crate) fn unmonitored(out: impl Write + Send + 'static) -> io::Result<Console> {
        Console::start(out, None)
    }

    fn start(out: impl Write + Send + 'static, inbox: Option<Sender>) -> io::Result<Console> {
        let backlog = Arc::<AtomicUsize>::default();
        let unwritten = backlog.clone();
        let writer = Worker::start(thread_named("console"), limits::CONSOLE_BACKLOG, move |pieces| {
            if write_all(out, &pieces, &unwritten).is_err()
                && let Some(inbox) = inbox
            {
                // This fails only when the driver is gone, which is fine.
                let _ = inbox.put_blocking(Arrival::OutputClosed);
            }
        })?;
        Ok(Console {
            writer: Some(writer),
            format: LogFormat::Text,
            colours: None,
            dropped: 0,
            backlog,
            direct: None,
        })
    }

    /// Sets the format of the lines that the host itself prints, which is that of the log.
    #[must_use]
    pub fn with_format(self, format: LogFormat) -> Console {
        Console { format, ..self }
    }

    /// Prints these bytes.
    pub fn print(&mut self, bytes: &[u8]) {
        let coloured = self.colours.and_then(|colours| colours.apply(str::from_utf8(bytes).ok()?));
        let bytes = coloured.as_ref().map_or(bytes, String::as_bytes);

        let bytes = &bytes[self.write_directly(bytes)..];
        let Some(writer) = self.writer.as_ref().filter(|_| !bytes.is_empty()) else { return };
        let mut piece = Vec::new();
        if self.dropped > 0 {
            let what =
                format!("Output was not read fast enough: {} messages were dropped here", self.dropped);
            let line = match self.format {
                LogFormat::Text => format!("==> {what}"),
                LogFormat::Json => format!(r#"{{"level":"WARN","component":"agent","message":"{what}"}}"#),
            };
            piece = (line + "\n").into();
        }
        piece.extend_from_slice(bytes);
        self.backlog.fetch_add(piece.len(), Ordering::Relaxed);
        match writer.submit_bytes(piece) {
            Ok(()) => self.dropped = 0,
            Err(piece) => {
                self.backlog.fetch_sub(piece.len(), Ordering::Relaxed);
                self.dropped += 1;
            }
        }
    }

    /// Writes what the output takes at once, unless earlier output is pending. Returns the number of bytes.
    fn write_directly(&mut self, bytes: &[u8]) -> usize {
        let Some((out, next)) = &mut self.direct else { return 0 };
        let now = Instant::now();
        let is_burst = now < std::mem::replace(next, now + limits::CONSOLE_PAUSE);
        let is_pending = self.dropped > 0 || self.backlog.load(Ordering::Acquire) > 0;
        if is_burst || is_pending || bytes.len() > limits::CONSOLE_BYTES {
            return 0;
        }
        // This offset means the current position.
        pwritev2(out, &[IoSlice::new(bytes)], u64::MAX, ReadWriteFlags::NOWAIT).unwrap_or_else(|error| {
            // The thread handles outputs that lack the flag, and reports a reader that is gone.
            self.direct.take_if(|_| error != Errno::AGAIN);
            0
        })
    }

    /// Waits until everything is written, for [`limits::EXIT_LINGER`] at most.
    pub fn finish(&mut self) {
        let until = Instant::now() + limits::EXIT_LINGER;
        self.close().inspect(|ending| ending.wait(until));
    }

    /// Closes the console. Waiting pieces are still written.
    pub(crate) fn close(&mut self) -> Option<Ending> {
        self.direct = None;
        self.writer.take().map(Worker::close)
    }
}

/// The console for the standard output of the process.
pub(crate) fn stdout(inbox: Sender) -> io::Result<Console> {
    Ok(Console { colours: handler_colours(), ..Console::direct(io::stdout(), inbox)? })
}

/// How standard output shows the colours of handlers. They stay escaped in a pipe or a file, and under the name `serf`,
/// whose output does not change.
pub fn handler_colours() -> Option<Colours> {
    let is_serf = env::args_os().next().is_some_and(|name| Path::new(&name).ends_with("serf"));
    if is_serf || !io::stdout().is_terminal() {
        return None;
    }

    let is_plain = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
        || env::var_os("TERM").is_none_or(|term| term == "dumb");
    Some(if is_plain { Colours::Removed } else { Colours::Shown })
}

/// Writes all pieces, until the console is closed or the reader is gone.
fn write_all(mut out: impl Write, pieces: &Jobs<Vec<u8>>, backlog: &AtomicUsize) -> io::Result<()> {
    while let Some(mut all) = pieces.next() {
        while all.len() < limits::CONSOLE_BYTES
            && let Some(piece) = pieces.try_next()
        {
            all.extend_from_slice(&piece);
        }
        match write_whole(&mut out, &all) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Err(error),
            // A full disk may have room again later, but a reader that is gone does not come back.
            Ok(()) | Err(_) => {}
        }
        backlog.fetch_sub(all.len(), Ordering::Release);
        // Waking this thread for each line would cost more time than most of the agent's work between two lines.
        thread::sleep(limits::CONSOLE_PAUSE);
    }
    Ok(())
}

fn write_whole(out: &mut impl Write, mut piece: &[u8]) -> io::Result<()> {
    while !piece.is_empty() {
        match retry(|| out.write(piece))? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            length => piece = &piece[length..],
        }
    }
    retry(|| out.flush())
}

/// Repeats an attempt while the output would have to wait: another program that shares it may have made it
/// non-blocking.
fn retry<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match attempt() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(limits::CONSOLE_RETRY),
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbox::inbox;
    use crate::os::alone::alone;
    use std::io::Read;
    use std::os::unix::net::UnixStream;
    use std::sync::Mutex;

    #[test]
    fn console_flushes_before_exit() {
        let (sender, _inbox) = inbox();
        let (mut reader, writer) = io::pipe().expect("a pipe");
        let mut console = Console::new(writer, sender).expect("a thread");
        console.print(b"one\n");
        console.print(b"two\n");
        console.finish();
        let mut text = String::new();
        reader.read_to_string(&mut text).expect("it was text");
        assert_eq!(text, "one\ntwo\n");
    }

    #[test]
    fn direct_writes_are_nonblocking_and_ordered() {
        let (sender, _inbox) = inbox();
        let (mut reader, writer) = UnixStream::pair().expect("a socket pair");
        let mut console = Console::direct(writer, sender).expect("a thread");
        assert_eq!(console.write_directly(b"first\n"), 6);
        let (mut printed, mut read) = (b"first\n".to_vec(), Vec::new());
        for number in 0..=u8::MAX {
            console.direct.as_mut().expect("a full socket is no error").1 = Instant::now();
            console.print(&[number; 9000]);
            printed.extend([number; 9000]);
            // The socket fills up, and has room again now and then while the thread is behind.
            (&reader).take(4000).read_to_end(&mut read).expect("a socket can be read");
        }
        assert!(console.backlog.load(Ordering::Acquire) > 0);
        console.close();
        reader.read_to_end(&mut read).expect("a socket can be read");
        assert!(read == printed);
    }

    #[test]
    fn slow_reader_only_loses_output() {
        for (format, said) in
            [(LogFormat::Text, " messages were dropped here\n"), (LogFormat::Json, " here\"}\n")]
        {
            let (sender, _inbox) = inbox();
            let (mut reader, writer) = io::pipe().expect("a pipe");
            let mut console = Console::new(writer, sender).expect("a thread").with_format(format);
            // This is more than the queue and any pipe can hold.
            let drops = (0..=limits::CONSOLE_BACKLOG / 2000 + 200).any(|_| {
                console.print(&[b'x'; 2000]);
                console.dropped > 0
            });
            assert!(drops);
            let drain = thread::spawn(move || {
                let mut text = Vec::new();
                reader.read_to_end(&mut text).expect("a pipe can be read");
                text
            });
            while console.dropped > 0 {
                thread::yield_now();
                console.print(b"last\n");
            }
            console.finish();
            let text = drain.join().expect("it only reads");
            assert!(text.ends_with(format!("{said}last\n").as_bytes()));
        }
    }

    /// Output that takes three bytes at a time, and refuses every second attempt.
    #[derive(Clone, Default)]
    struct Reluctant {
        taken: Arc<Mutex<Vec<u8>>>,
        attempts: u32,
    }

    impl Reluctant {
        fn refuse(&mut self) -> io::Result<()> {
            self.attempts += 1;
            if self.attempts % 2 == 1 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        }
    }

    impl Write for Reluctant {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.refuse()?;
            let length = bytes.len().min(3);
            self.taken.lock().expect("nobody panics").extend_from_slice(&bytes[..length]);
            Ok(length)
        }

        fn flush(&mut self) -> io::Result<()> {
            self.refuse()
        }
    }

    #[test]
    fn nonblocking_output_is_retried() {
        let (sender, mut inbox) = inbox();
        let out = Reluctant::default();
        let mut console = Console::new(out.clone(), sender).expect("a thread");
        console.print(b"one\n");
        console.print(b"two\n");
        console.finish();
        assert_eq!(out.taken.lock().expect("nobody panics").as_slice(), b"one\ntwo\n");
        assert_eq!(inbox.take(), None);
    }

    #[test]
    fn closed_output_is_reported_once() {
        alone(|| {
            let (sender, mut inbox) = inbox();
            let (reader, writer) = io::pipe().expect("a pipe");
            drop(reader);
            let mut console = Console::new(writer, sender).expect("a thread");
            console.print(b"one\n");
            console.print(b"two\n");
            console.finish();
            assert_eq!(inbox.take(), Some(Arrival::OutputClosed));
            assert_eq!(inbox.take(), None);
        });
    }
}

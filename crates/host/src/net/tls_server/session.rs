//! Encrypts and decrypts an established connection. The caller owns the socket.
//!
//! Invariant: bytes count as written only when the socket has their whole batch of records. So nothing needs a flush, at most
//! one batch is buffered, and back-pressure and drains mean the same as without TLS.

use crate::limits;
use rustls::ServerConnection;
use std::io::{self, IoSlice, Read, Write};
use std::task::{Context, Poll, ready};

#[derive(Debug)]
pub(crate) struct Session {
    connection: Box<ServerConnection>,
    /// Plain bytes that are encrypted, but not reported as written yet.
    in_flight: usize,
}

impl Session {
    pub(super) fn new(connection: Box<ServerConnection>) -> Session {
        Session { connection, in_flight: 0 }
    }

    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
        mut receive: impl FnMut(&mut Context<'_>, &mut [u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        for _ in 0..limits::TLS_READS_IN_A_ROW {
            match self.connection.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // Many clients omit close_notify. A request states its length, so a truncated one has no effect.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Poll::Ready(Ok(0)),
                result => return Poll::Ready(result),
            }
            ready!(to_poll(self.connection.read_tls(&mut Socket(|space: &mut [u8]| receive(cx, space)))))?;
            self.connection.process_new_packets().map_err(io::Error::other)?;
        }

        // A flood of records without data must not hold the event loop.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Writes one batch of records. After `Pending`, the next call must have the same bytes.
    pub(crate) fn poll_write(
        &mut self,
        bytes: &[u8],
        send: impl FnMut(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if self.in_flight == 0 {
            self.in_flight = self.connection.writer().write(&bytes[..bytes.len().min(limits::TLS_BATCH)])?;
        } else if self.in_flight > bytes.len() {
            // The caller has dropped bytes, as it does when it gives a connection up.
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        ready!(self.poll_flush(send))?;
        Poll::Ready(Ok(std::mem::take(&mut self.in_flight)))
    }

    /// Sends `close_notify`, by which the client tells the end of a response from a truncation.
    pub(crate) fn poll_close(
        &mut self,
        send: impl FnMut(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<()>> {
        self.connection.send_close_notify();
        self.poll_flush(send)
    }

    fn poll_flush(&mut self, send: impl FnMut(&[u8]) -> Poll<io::Result<usize>>) -> Poll<io::Result<()>> {
        let mut socket = Socket(send);
        while self.connection.wants_write() {
            if ready!(to_poll(self.connection.write_tls(&mut socket)))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Presents a polled operation as the non-blocking socket that rustls expects.
struct Socket<F>(F);

impl<F: FnMut(&mut [u8]) -> Poll<io::Result<usize>>> Read for Socket<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        from_poll((self.0)(buffer))
    }
}

impl<F: FnMut(&[u8]) -> Poll<io::Result<usize>>> Write for Socket<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        from_poll((self.0)(bytes))
    }

    /// Joins the records, because a copy costs much less than a system call and a TCP segment for each.
    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        match records {
            [record] => self.write(record),
            _ => self.write(&records.iter().map(|record| &**record).collect::<Vec<&[u8]>>().concat()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn from_poll(poll: Poll<io::Result<usize>>) -> io::Result<usize> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}

fn to_poll(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

//! One thread for all probes that need neither a name lookup nor TLS, and for the list of listening sockets.
//!
//! A host's checks are due together, and waking a thread for each costs more than its connection. They stay off the
//! agent's thread, where a long turn would use up their time.
//!
//! Invariants: a probe never waits for another one's server, and the thread sleeps while none runs.

use super::probe::{self, Exchange};
use crate::inbox::Sender;
use crate::os::worker::thread_named;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, Socket, Type};
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, mpsc};
use std::time::Instant;
use villein_model::io::{ChildId, ProbeError};

/// A probe that has not started.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) id: ChildId,
    pub(super) task: Task,
    /// Counts it among the children, which also bounds the queue.
    pub(super) place: Arc<()>,
}

#[derive(Debug)]
pub(super) enum Task {
    Connect(Check),
    /// Lists the sockets that listen on these ports. The kernel answers at once.
    ListListeners(Vec<u16>),
}

#[derive(Debug)]
pub(super) struct Check {
    pub(super) addr: SocketAddr,
    pub(super) exchange: Exchange,
    pub(super) end: Instant,
}

/// The thread ends when this is dropped.
#[derive(Debug)]
pub(super) struct Prober {
    jobs: mpsc::Sender<Job>,
    waker: PipeWriter,
    has_new_jobs: bool,
}

impl Prober {
    pub(super) fn start(inbox: Sender) -> io::Result<Prober> {
        let ((woken, waker), (jobs, queue)) = (io::pipe()?, mpsc::channel());
        thread_named("probes").spawn(move || serve(&woken, &queue, &inbox))?;
        Ok(Prober { jobs, waker, has_new_jobs: false })
    }

    /// The probe starts at the next [`wake`](Prober::wake).
    pub(super) fn push(&mut self, job: Job) {
        self.has_new_jobs |= self.jobs.send(job).is_ok();
    }

    pub(super) fn wake(&mut self) {
        if std::mem::take(&mut self.has_new_jobs) {
            // The pipe holds more bytes than there can be jobs.
            let _ = self.waker.write_all(&[0]);
        }
    }
}

struct Running {
    id: ChildId,
    check: Check,
    _place: Arc<()>,
    stream: TcpStream,
    /// Whether an operation on the stream may succeed.
    is_ready: bool,
}

impl Running {
    /// Does what needs no waiting. `WouldBlock` if there is more to do.
    fn advance(&mut self) -> io::Result<()> {
        if self.check.exchange.has_request() {
            // The first write reports the result of the connection attempt.
            return self.check.exchange.advance(&mut self.stream);
        }
        match self.stream.take_error()? {
            // Only an established connection is reset.
            Some(error) if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {
                Ok(())
            }
            Some(error) => Err(error),
            None => self.stream.peer_addr().map(drop).map_err(|_| ErrorKind::WouldBlock.into()),
        }
    }

    fn result(&mut self, now: Instant) -> Option<io::Result<()>> {
        let is_final =
            |result: &io::Result<()>| !matches!(result, Err(error) if error.kind() == ErrorKind::WouldBlock);
        let result = self.is_ready.then(|| self.advance()).filter(is_final);
        result.or_else(|| (self.check.end <= now).then(|| Err(ErrorKind::TimedOut.into())))
    }
}

fn serve(mut woken: &PipeReader, queue: &mpsc::Receiver<Job>, inbox: &Sender) {
    let mut running = Vec::new();
    loop {
        let mut ended = Vec::new();
        if wait(woken, &mut running) {
            if let Ok(0) = woken.read(&mut [0; 64]) {
                return;
            }
            for Job { id, task, place } in queue.try_iter() {
                match task {
                    Task::ListListeners(ports) => {
                        ended.push((id, probe::listeners(&ports)));
                    }
                    Task::Connect(check) => match connect(check.addr) {
                        // A connection within this host is established already.
                        Ok(stream) => {
                            running.push(Running { id, check, _place: place, stream, is_ready: true });
                        }
                        Err(error) => ended.push((id, output(check, Err(error)))),
                    },
                }
            }
        }
        let now = Instant::now();
        for mut probe in std::mem::take(&mut running) {
            match probe.result(now) {
                Some(result) => ended.push((probe.id, output(probe.check, result))),
                None => running.push(probe),
            }
        }
        let arrivals = ended.into_iter().map(|(id, result)| probe::arrival(id, result));
        if inbox.put_all_blocking(arrivals).is_err() {
            return;
        }
    }
}

/// Waits for a stream, a timeout or the pipe, and returns whether the pipe is ready.
fn wait(woken: &PipeReader, running: &mut [Running]) -> bool {
    let interest =
        |probe: &Running| if probe.check.exchange.awaits_response() { PollFlags::IN } else { PollFlags::OUT };
    let streams = running.iter().map(|probe| PollFd::new(&probe.stream, interest(probe)));
    let mut all: Vec<_> = streams.chain([PollFd::new(woken, PollFlags::IN)]).collect();
    let end = running.iter().map(|probe| probe.check.end).min();
    let left = end.and_then(|end| Timespec::try_from(end.saturating_duration_since(Instant::now())).ok());
    // After a signal nothing is ready, and the next round waits again.
    let _ = poll(&mut all, left.as_ref());
    let ready: Vec<_> = all.iter().map(|one| !one.revents().is_empty()).collect();
    for (probe, is_ready) in running.iter_mut().zip(&ready) {
        probe.is_ready = *is_ready;
    }
    ready[running.len()]
}

fn connect(addr: SocketAddr) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM.nonblocking(), None)?;
    match socket.connect(&addr.into()) {
        Err(error) if error.raw_os_error() != Some(nix::libc::EINPROGRESS) => Err(error),
        _ => Ok(socket.into()),
    }
}

fn output(check: Check, result: io::Result<()>) -> Result<Vec<u8>, ProbeError> {
    match result {
        Ok(()) => check.exchange.finish(),
        Err(error) if check.exchange.awaits_response() => Err(probe::stream_error(&error)),
        Err(error) => Err(probe::connect_error(check.addr, &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbox::{Arrival, Inbox, inbox};
    use futures_lite::future::block_on;
    use std::net::TcpListener;
    use std::time::Duration;
    use villein_model::io::{ChildStatus, ProbeErrorKind};

    const PASSED: ChildStatus = ChildStatus::Exited(0);

    const LONG: Duration = Duration::from_mins(3);

    fn begin(prober: &mut Prober, id: u64, addr: SocketAddr, request: &str, time: Duration) {
        let (exchange, end) = (Exchange::new(request), Instant::now() + time);
        push(prober, id, Task::Connect(Check { addr, exchange, end }));
    }

    fn push(prober: &mut Prober, id: u64, task: Task) {
        prober.push(Job { id: ChildId(id), task, place: Arc::default() });
        prober.wake();
    }

    fn next(inbox: &mut Inbox) -> (u64, ChildStatus, String) {
        block_on(inbox.ready());
        let Some(Arrival::ChildExited { id, status, output, .. }) = inbox.take() else {
            panic!("no probe has ended")
        };
        (id.0, status, String::from_utf8_lossy(&output).into_owned())
    }

    #[test]
    fn stalled_probe_delays_no_other() {
        let (sender, mut inbox) = inbox();
        let mut prober = Prober::start(sender).expect("there is a thread");
        let listener = TcpListener::bind("127.61.0.6:0").expect("it is free");
        let addr = listener.local_addr().expect("it is bound");
        begin(&mut prober, 1, addr, "?", LONG);
        let (mut stalled, _) = listener.accept().expect("the probe connects");
        stalled.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\no").expect("the probe reads");

        begin(&mut prober, 2, addr, "", LONG);
        assert_eq!(next(&mut inbox), (2, PASSED, String::new()));
        let closed = SocketAddr::from(([127, 61, 0, 7], addr.port()));
        for request in ["", "?"] {
            begin(&mut prober, 3, closed, request, LONG);
            assert_eq!(
                next(&mut inbox),
                (
                    3,
                    ChildStatus::ProbeFailed(ProbeErrorKind::Refused),
                    format!("{closed}: connection refused")
                )
            );
        }
        begin(&mut prober, 4, addr, "?", Duration::from_millis(50));
        assert!(
            matches!(next(&mut inbox), (4, ChildStatus::ProbeFailed(ProbeErrorKind::TimedOut), why) if why.contains("time"))
        );
        push(&mut prober, 5, Task::ListListeners(vec![addr.port()]));
        assert!(
            matches!(next(&mut inbox), (5, ChildStatus::Exited(0), all) if all.contains(&format!("{addr}\n")))
        );

        stalled.write_all(b"k").expect("the probe reads");
        assert_eq!(next(&mut inbox), (1, PASSED, "HTTP/1.1 200 OK".to_owned()));
    }
}

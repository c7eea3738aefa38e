//! RPC connections to many agents. One thread reads them, and sleeps while nothing arrives.
//!
//! This module records when a response arrived, right after it was read. The scenario decides what it means.

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::slice;
use std::thread;
use std::time::{Duration, Instant};
use villein_rpc::request::{Auth, Handshake, VERSION};
use villein_rpc::response::{FromReply, Stats};
use villein_rpc::{Record, Request, Response, Session, Text};

/// Longest time to wait for an answer. A leave or a join with many losses takes some seconds.
const PATIENCE: Duration = Duration::from_secs(60);

/// Most bytes that are read at once: several pages of members.
const READ_BYTES: usize = 64 << 10;

/// Connections, numbered in the order in which they were opened.
pub(crate) struct Lines {
    epoll: Epoll,
    all: Vec<Line>,
    arrivals: VecDeque<Arrival>,
    chunk: Vec<u8>,
}

struct Line {
    socket: TcpStream,
    session: Session,
}

/// Response of an agent.
#[derive(Debug)]
pub(crate) struct Arrival {
    /// Number of the connection.
    pub(crate) line: usize,
    /// Time at which it was read.
    pub(crate) at: Instant,
    /// `Seq` of the request to which it belongs.
    pub(crate) seq: u64,
    pub(crate) content: Content,
}

#[derive(Debug)]
pub(crate) enum Content {
    /// Answer to a request; the body is empty if the command has none.
    Answer(Vec<u8>),
    /// Error with which the agent refuses a request.
    Refusal(Text),
    /// Record of a subscription or a query.
    Record(Record),
    /// End of the connection, which the agent has closed.
    End,
}

impl Lines {
    /// Creates a set without connections.
    pub(crate) fn new() -> Result<Lines, String> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).map_err(|error| format!("epoll: {error}"))?;
        Ok(Lines { epoll, all: Vec::new(), arrivals: VecDeque::new(), chunk: vec![0; READ_BYTES] })
    }

    /// Connects and does the handshake. While nothing listens at the address, it tries again after each `pause`.
    /// Returns the number of the connection.
    pub(crate) fn open(&mut self, addr: SocketAddr, pause: Duration) -> Result<usize, String> {
        let begin = Instant::now();
        let socket = loop {
            match TcpStream::connect(addr) {
                Ok(socket) => break socket,
                Err(error) if begin.elapsed() > PATIENCE => {
                    return Err(format!("connect to {addr}: {error}"));
                }
                Err(_) => thread::sleep(pause),
            }
        };
        let number = self.all.len();
        socket
            .set_nodelay(true)
            .and_then(|()| socket.set_write_timeout(Some(PATIENCE)))
            .and_then(|()| {
                let wanted = EpollEvent::new(EpollFlags::EPOLLIN, number as u64);
                Ok(self.epoll.add(&socket, wanted)?)
            })
            .map_err(|error| format!("watch {addr}: {error}"))?;
        self.all.push(Line { socket, session: Session::default() });
        self.call(number, &Request::Handshake(Handshake { version: VERSION }))?;
        Ok(number)
    }

    /// Presents the agent's `rpc_auth` on a connection.
    pub(crate) fn authenticate(&mut self, line: usize, token: &str) -> Result<(), String> {
        self.call(line, &Request::Auth(Auth { auth_key: token.into() })).map(drop)
    }

    /// Number of connections that were opened.
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Number of requests on a connection that are not answered yet.
    pub(crate) fn open_requests(&self, line: usize) -> usize {
        self.all[line].session.open().len()
    }

    /// Sends a request without waiting for the answer. Returns the `Seq` that the answer will have.
    pub(crate) fn send(&mut self, line: usize, request: &Request) -> Result<u64, String> {
        self.send_together(line, slice::from_ref(request))
    }

    /// Sends several requests in one write. Returns the `Seq` of the last one.
    pub(crate) fn send_together(&mut self, line: usize, requests: &[Request]) -> Result<u64, String> {
        let state = &mut self.all[line];
        let mut bytes = Vec::new();
        let seq = requests.iter().fold(0, |_, request| state.session.ask(request, &mut bytes));
        state.socket.write_all(&bytes).map_err(|error| format!("write to agent {line}: {error}"))?;
        Ok(seq)
    }

    /// Sends a request and waits for its answer. Everything else that arrives meanwhile is kept in its order.
    pub(crate) fn call(&mut self, line: usize, request: &Request) -> Result<Vec<u8>, String> {
        let seq = self.send(line, request)?;
        let command = || String::from_utf8_lossy(request.command()).into_owned();
        self.answer(line, seq).map_err(|error| format!("agent {line}, request {}: {error}", command()))
    }

    /// Number of members that an agent counts as alive.
    pub(crate) fn alive(&mut self, line: usize) -> Result<usize, String> {
        let [members, failed, left] = self.statistics(line, "serf", ["members", "failed", "left"])?;
        Ok(members.saturating_sub(failed + left))
    }

    /// These numbers from a section of an agent's statistics. A missing one is 0.
    pub(crate) fn statistics<const N: usize>(
        &mut self,
        line: usize,
        section: &str,
        names: [&str; N],
    ) -> Result<[usize; N], String> {
        let body = self.call(line, &Request::Stats)?;
        let stats = Stats::from_reply(&body).map_err(|error| error.to_string())?;
        Ok(names.map(|name| {
            let text = stats.get(section.as_bytes()).and_then(|section| section.get(name.as_bytes()));
            text.and_then(|text| text.to_string().parse().ok()).unwrap_or(0_usize)
        }))
    }

    fn answer(&mut self, line: usize, seq: u64) -> Result<Vec<u8>, String> {
        let deadline = Instant::now() + PATIENCE;
        let mut kept = VecDeque::new();
        let answer = loop {
            let Some(arrival) = self.next(deadline)? else { break Err("no response".to_owned()) };
            let is_answer = (arrival.line, arrival.seq) == (line, seq);
            match arrival.content {
                Content::Answer(body) if is_answer => break Ok(body),
                Content::Refusal(text) if is_answer => break Err(text.to_string()),
                Content::End if arrival.line == line => break Err("connection closed".to_owned()),
                _ => kept.push_back(arrival),
            }
        };
        kept.append(&mut self.arrivals);
        self.arrivals = kept;
        answer
    }

    /// Stops reading a connection. Its end is not reported either.
    pub(crate) fn close(&mut self, line: usize) {
        // This fails only if epoll does not watch the connection, which is the wanted state.
        let _ = self.epoll.delete(&self.all[line].socket);
    }

    /// Waits for the next arrival on any connection. Returns `None` if nothing arrives until `deadline`.
    pub(crate) fn next(&mut self, deadline: Instant) -> Result<Option<Arrival>, String> {
        loop {
            if let Some(arrival) = self.arrivals.pop_front() {
                return Ok(Some(arrival));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(None);
            }
            let mut ready = [EpollEvent::empty(); 64];
            // The time is rounded up; otherwise the last millisecond would be a busy loop.
            let timeout = EpollTimeout::try_from(left.as_millis().min(10_000) as i32 + 1)
                .expect("some seconds are a timeout");
            let count = match self.epoll.wait(&mut ready, timeout) {
                Ok(count) => count,
                Err(nix::errno::Errno::EINTR) => 0,
                Err(error) => return Err(format!("epoll: {error}")),
            };
            for event in &ready[..count] {
                self.read(event.data() as usize)?;
            }
        }
    }

    /// Lets time pass. Everything that arrives is read and dropped, so that no agent has to wait for this program.
    pub(crate) fn rest(&mut self, time: Duration) -> Result<(), String> {
        let end = Instant::now() + time;
        while self.next(end)?.is_some() {}
        Ok(())
    }

    fn read(&mut self, number: usize) -> Result<(), String> {
        let line = &mut self.all[number];
        // The socket is readable, so this does not block. A reset counts as a normal end.
        let count = line.socket.read(&mut self.chunk).unwrap_or(0);
        let at = Instant::now();
        let mut arrive = |seq, content| self.arrivals.push_back(Arrival { line: number, at, seq, content });
        if count == 0 {
            arrive(0, Content::End);
            self.close(number);
            return Ok(());
        }
        line.session.push(&self.chunk[..count]);
        let broken = |error| format!("protocol error from agent {number}: {error}");
        while let Some((seq, response)) = line.session.response().map_err(broken)? {
            let content = match response {
                Response::Record(record) => Content::Record(record),
                Response::Answer(error) if !error.is_empty() => Content::Refusal(error),
                Response::Answer(_) => Content::Answer(line.session.body().unwrap_or_default().to_vec()),
            };
            arrive(seq, content);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use villein_rpc::Decoder;
    use villein_rpc::request::Stream;
    use villein_rpc::response::{Reply, ResponseHeader, UserEvent};

    fn event(name: &str) -> Record {
        Record::User(UserEvent { ltime: 1, name: name.into(), payload: None, coalesce: false })
    }

    /// An agent that answers every request, and sends an event before and after its answer to `stats`.
    fn agent(listener: &TcpListener) {
        let (mut socket, _) = listener.accept().expect("somebody connects");
        let (mut decoder, mut stream, mut chunk) = (Decoder::new(), 0, [0; 1024]);
        while let Ok(count @ 1..) = socket.read(&mut chunk) {
            decoder.push(&chunk[..count]);
            while let Some((header, request)) = decoder.next_request().expect("the requests are good") {
                let mut out = Vec::new();
                let show = |name: &str, out: &mut Vec<u8>| {
                    ResponseHeader::ok(stream).encode(out);
                    event(name).encode(out);
                };
                match request {
                    Request::Stats => {
                        show("before", &mut out);
                        ResponseHeader::ok(header.seq).encode(&mut out);
                        Reply::Stats(Stats::new()).encode(&mut out);
                        show("after", &mut out);
                    }
                    Request::Leave => ResponseHeader::error(header.seq, "no").encode(&mut out),
                    _ => {
                        stream = header.seq;
                        ResponseHeader::ok(header.seq).encode(&mut out);
                    }
                }
                socket.write_all(&out).expect("the client reads");
            }
        }
    }

    #[test]
    fn responses_are_distinguished_from_records() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let addr = listener.local_addr().expect("it is bound");
        let agent = thread::spawn(move || agent(&listener));
        let mut lines = Lines::new().expect("there is epoll");
        let line = lines.open(addr, Duration::from_millis(1)).expect("the agent listens");
        let stream =
            lines.send(line, &Request::Stream(Stream { filter: "user".into() })).expect("it is sent");
        let stats = lines.call(line, &Request::Stats).expect("it is answered");
        assert_eq!(stats, [0x80], "an empty map");
        assert!(lines.call(line, &Request::Leave).expect_err("it is refused").ends_with("request leave: no"));

        let deadline = Instant::now() + PATIENCE;
        let mut next =
            || lines.next(deadline).expect("the agent speaks the protocol").expect("there is more");
        let first = next();
        assert!(first.seq == stream && matches!(first.content, Content::Answer(body) if body.is_empty()));
        for name in ["before", "after"] {
            let arrival = next();
            assert!(matches!(arrival.content, Content::Record(record) if record == event(name)), "{name}");
        }
        drop(lines);
        agent.join().expect("the agent does not panic");
    }
}

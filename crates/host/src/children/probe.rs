//! Runs service probes: a connection attempt, or a lookup in the kernel's socket tables. The functions here block, so each
//! needs its own thread. [`prober`](super::prober) runs the common probes without blocking.

use super::grpc::HealthCall;
use crate::inbox::Arrival;
use crate::limits;
use crate::net::{TlsOptions, listening, resolve, tls};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use villein_model::io::http_response::ResponseReader;
use villein_model::io::probe::{UrlProbe, is_link_local};
use villein_model::io::tls::Validity;
use villein_model::io::{ChildId, ChildStatus, Probe, ProbeError, ProbeErrorKind};
use villein_rpc::system::os_words;

/// Performs a probe. Returns what it has found, or why it has failed.
pub fn perform(probe: &Probe) -> Result<Vec<u8>, ProbeError> {
    let Probe::Connect { host, port, request, longest } = probe;
    let mut stream = connect(host, *port, false, Instant::now() + *longest)?;
    Exchange::new(request).run(&mut stream)
}

/// What a probe has found.
#[derive(Debug)]
pub struct Probed {
    /// Its output, or why it has failed.
    pub result: Result<Vec<u8>, ProbeError>,
    /// The certificate that it has verified, or refused as expired.
    pub certificate: Option<Validity>,
}

impl From<Result<Vec<u8>, ProbeError>> for Probed {
    fn from(result: Result<Vec<u8>, ProbeError>) -> Probed {
        Probed { result, certificate: None }
    }
}

/// Performs a probe that may use TLS.
pub fn perform_url(probe: &UrlProbe) -> Probed {
    let mut certificate = None;
    let result = request(probe, &mut certificate);
    Probed { result, certificate }
}

fn request(probe: &UrlProbe, certificate: &mut Option<Validity>) -> Result<Vec<u8>, ProbeError> {
    let end = Instant::now() + probe.longest;
    let mut attempts = probe.hosts.iter().map(|host| connect(host, probe.port, probe.avoids_link_local, end));
    let first = attempts.next().ok_or_else(|| ProbeError::other("the check has no host"))?;
    let mut stream = first.or_else(|why| attempts.find_map(Result::ok).ok_or(why))?;
    if probe.reads_greeting {
        return Ok(stream.greeting());
    }
    let exchange = Exchange::of_url(probe);
    match &probe.tls_name {
        Some(name) => {
            let options = TlsOptions { skip_verify: probe.tls_skip_verify, is_http2: probe.grpc.is_some() };
            let mut stream = tls::connect(stream, name, options, certificate)
                .map_err(|why| ProbeError::new(ProbeErrorKind::Tls, why))?;
            exchange.run(&mut stream)
        }
        None => exchange.run(&mut stream),
    }
}

/// The address of a host that needs no lookup.
pub(super) fn literal(host: &str, port: u16) -> Option<SocketAddr> {
    resolve::without_asking(host, port)?.ok()?.pop()
}

/// The only address of a probe that needs no lookup, no TLS and no greeting.
pub(super) fn plain_address(probe: &UrlProbe) -> Option<SocketAddr> {
    let ([host], None, false) = (&probe.hosts[..], &probe.tls_name, probe.reads_greeting) else {
        return None;
    };
    literal(host, probe.port).filter(|addr| !is_link_local(addr.ip()))
}

/// The agent gets the result of a probe as that of a child.
pub(super) fn arrival(id: ChildId, result: Result<Vec<u8>, ProbeError>) -> Arrival {
    let (status, output) = match result {
        Ok(output) => (ChildStatus::Exited(0), output),
        Err(ProbeError { kind, message }) => (ChildStatus::ProbeFailed(kind), message.into_bytes()),
    };
    Arrival::ChildExited { id, status, output_total: output.len() as u64, output }
}

/// The error of an established connection.
pub(super) fn stream_error(error: &io::Error) -> ProbeError {
    // TLS can fail after its handshake, and then passes its own error through the stream.
    if let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<ProbeError>()) {
        return error.clone();
    }

    let kind = match error.kind() {
        ErrorKind::ConnectionRefused => ProbeErrorKind::Refused,
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => ProbeErrorKind::Unreachable,
        ErrorKind::TimedOut => ProbeErrorKind::TimedOut,
        _ => ProbeErrorKind::Other,
    };
    ProbeError::new(kind, os_words(error))
}

/// The error of an attempt to connect. Its message names the address.
pub(super) fn connect_error(addr: SocketAddr, error: &io::Error) -> ProbeError {
    let ProbeError { kind, message } = stream_error(error);
    ProbeError::new(kind, format!("{addr}: {message}"))
}

/// Connects, and fails if the other side closes the connection at once, as a proxy does that finds nothing behind it.
pub(crate) fn accepts(addr: SocketAddr, longest: Duration) -> Result<(), ProbeError> {
    let failed = |error: io::Error| connect_error(addr, &error);
    let mut stream = TcpStream::connect_timeout(&addr, longest).map_err(failed)?;
    stream.set_read_timeout(Some(limits::PROBE_LINGER.min(longest / 2))).map_err(failed)?;
    match stream.read(&mut [0]).map_err(|error| error.kind()) {
        Ok(0) | Err(ErrorKind::ConnectionReset) => Err(ProbeError::other(format!(
            "{addr}: nothing listens behind the published port; does the server bind 0.0.0.0?"
        ))),
        _ => Ok(()),
    }
}

/// One line for each socket that listens on one of these ports.
pub(crate) fn listeners(ports: &[u16]) -> Result<Vec<u8>, ProbeError> {
    let all = listening::on_ports(ports)
        .map_err(|error| ProbeError::other(format!("/proc/net: {}", os_words(&error))))?;
    Ok(all.iter().map(|addr| addr.to_string() + "\n").collect::<String>().into_bytes())
}

/// A request, if there is one, and its response.
#[derive(Debug)]
pub(super) struct Exchange {
    /// All that is to be sent so far. A gRPC call adds its acknowledgements.
    request: Vec<u8>,
    sent: usize,
    response: Reader,
    has_data: bool,
}

#[derive(Debug)]
enum Reader {
    Http { reader: Box<ResponseReader>, detail: Detail },
    Grpc(Box<HealthCall>),
}

/// What is reported after the status line.
#[derive(Clone, Copy, Debug)]
enum Detail {
    Nothing,
    Location,
    Body,
}

impl Exchange {
    pub(super) fn new(request: &str) -> Exchange {
        let response = Reader::Http { reader: ResponseReader::new(request).into(), detail: Detail::Nothing };
        Exchange { request: request.into(), sent: 0, response, has_data: false }
    }

    pub(super) fn of_url(probe: &UrlProbe) -> Exchange {
        let (request, response) = if let Some(call) = &probe.grpc {
            let (call, request) = HealthCall::new(call, probe.tls_name.is_some());
            (request, Reader::Grpc(call.into()))
        } else {
            let reader = ResponseReader::new(&probe.request).expecting(&probe.expected_text);
            let (reader, detail) = if probe.reports_body {
                (reader.keeping_body(), Detail::Body)
            } else {
                (reader, Detail::Location)
            };
            (probe.request.as_str().into(), Reader::Http { reader: reader.into(), detail })
        };
        Exchange { request, sent: 0, response, has_data: false }
    }

    pub(super) fn has_request(&self) -> bool {
        !self.request.is_empty()
    }

    pub(super) fn awaits_response(&self) -> bool {
        self.has_request() && self.sent == self.request.len()
    }

    /// Writes and reads until the response has ended. After `WouldBlock`, it can be called again.
    pub(super) fn advance(&mut self, stream: &mut (impl Read + Write)) -> io::Result<()> {
        let mut is_open = self.has_request();
        while is_open {
            is_open = self.step(stream).or_else(|error| match error.kind() {
                // A script that responds without reading the request closes with a reset. Many TLS servers just close.
                ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof if self.has_data => Ok(false),
                ErrorKind::Interrupted => Ok(true),
                _ => Err(error),
            })?;
        }
        Ok(())
    }

    /// Writes or reads once, and returns whether there is more to do.
    fn step(&mut self, stream: &mut (impl Read + Write)) -> io::Result<bool> {
        if !self.awaits_response() {
            let length = stream.write(&self.request[self.sent..])?;
            self.sent += length;
            return if length > 0 { Ok(true) } else { Err(ErrorKind::WriteZero.into()) };
        }
        let mut buffer = [0; 4096];
        let length = stream.read(&mut buffer)?;
        self.has_data |= length > 0;
        Ok(length > 0
            && match &mut self.response {
                Reader::Http { reader, .. } => reader.feed(&buffer[..length]),
                Reader::Grpc(call) => call.feed(&buffer[..length], &mut self.request),
            })
    }

    /// The status line, and after it the wanted detail, if there is one. For gRPC, the serving status.
    pub(super) fn finish(self) -> Result<Vec<u8>, ProbeError> {
        let (reader, detail) = match self.response {
            Reader::Http { reader, detail } => (reader, detail),
            Reader::Grpc(call) => return call.finish().map_err(ProbeError::other),
        };
        let detail = match detail {
            Detail::Nothing => Vec::new(),
            Detail::Location => reader.location().to_vec(),
            Detail::Body => reader.body_start().to_vec(),
        };
        let status = reader.finish()?;
        Ok(if detail.is_empty() { status } else { [status, detail].join(&b'\n') })
    }

    fn run(mut self, stream: &mut (impl Read + Write)) -> Result<Vec<u8>, ProbeError> {
        self.advance(stream).map_err(|error| stream_error(&error))?;
        self.finish()
    }
}

/// Tries each address of the host.
fn connect(host: &str, port: u16, avoids_link_local: bool, end: Instant) -> Result<Connection, ProbeError> {
    let mut failure =
        ProbeError::other(format!("{host} has a link-local address, which a registered check cannot probe"));
    let all = resolve::lookup(host, port).map_err(|why| ProbeError::new(ProbeErrorKind::Lookup, why))?;
    for addr in all.into_iter().filter(|addr| !(avoids_link_local && is_link_local(addr.ip()))) {
        match left(end).and_then(|left| TcpStream::connect_timeout(&addr, left)) {
            Ok(stream) => return Ok(Connection { stream, end }),
            Err(error) => failure = connect_error(addr, &error),
        }
    }
    Err(failure)
}

/// A connection that times out at `end`, however slowly its bytes come.
struct Connection {
    stream: TcpStream,
    end: Instant,
}

impl Connection {
    /// The first bytes that the server sends within a moment. A silent server is no failure, because it has accepted.
    fn greeting(mut self) -> Vec<u8> {
        let now = Instant::now();
        self.end = now + limits::PROBE_GREETING.min(self.end.saturating_duration_since(now) / 2);

        let mut buffer = [0; 256];
        let length = self.read(&mut buffer).unwrap_or(0);
        buffer[..length].to_vec()
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(left(self.end)?))?;
        self.stream.read(buffer).map_err(as_timeout)
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(left(self.end)?))?;
        self.stream.write(bytes).map_err(as_timeout)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn as_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
}

fn left(end: Instant) -> io::Result<Duration> {
    end.checked_duration_since(Instant::now())
        .filter(|left| !left.is_zero())
        .ok_or_else(|| ErrorKind::TimedOut.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, UdpSocket};

    fn found(probe: &Probe) -> Result<String, ProbeError> {
        perform(probe).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    #[test]
    fn probe_finds_listener_through_kernel() {
        let (tcp, udp) = (
            TcpListener::bind("127.61.0.1:0").expect("it is free"),
            UdpSocket::bind("127.61.0.2:0").expect("it is free"),
        );
        for addr in [tcp.local_addr(), udp.local_addr()].map(|addr| addr.expect("it is bound")) {
            let all =
                String::from_utf8(listeners(&[addr.port()]).expect("there is /proc")).expect("it is text");
            assert!(all.lines().any(|line| line == addr.to_string()), "{all}");
        }
    }

    #[test]
    fn probe_fails_on_silent_close() {
        let listener = TcpListener::bind("127.61.0.5:0").expect("it is free");
        let addr = listener.local_addr().expect("it is bound");
        assert_eq!(accepts(addr, Duration::from_mins(3)), Ok(()), "a server may wait for its client");
        drop(listener.accept());
        std::thread::spawn(move || {
            listener.incoming().try_for_each(|stream| stream?.shutdown(std::net::Shutdown::Both))
        });
        // A thread that is slow to close looks like a server.
        let why =
            std::iter::repeat_with(|| accepts(addr, Duration::from_mins(3))).take(100).find_map(Result::err);
        assert!(why.is_some_and(|why| why.message.contains("nothing listens behind the published port")));
    }

    #[test]
    fn greeting_is_returned_and_silence_passes() {
        let listener = TcpListener::bind("127.61.0.6:0").expect("it is free");
        let probe = UrlProbe {
            hosts: vec!["127.61.0.6".to_owned()],
            port: listener.local_addr().expect("it is bound").port(),
            tls_name: None,
            tls_skip_verify: false,
            request: String::new(),
            avoids_link_local: false,
            longest: Duration::from_mins(3),
            reads_greeting: true,
            reports_body: false,
            expected_text: String::new(),
            grpc: None,
        };
        assert_eq!(perform_url(&probe).result, Ok(Vec::new()));

        std::thread::spawn(move || {
            listener.incoming().for_each(|stream| drop(stream.and_then(|mut one| one.write(b"hi"))));
        });
        // A thread that is slow to greet looks like a silent server.
        assert!(
            std::iter::repeat_with(|| perform_url(&probe).result)
                .take(100)
                .any(|found| found == Ok(b"hi".to_vec()))
        );
    }

    #[test]
    fn http_probe_returns_final_status_or_error() {
        let listener = TcpListener::bind("127.61.0.3:0").expect("it is free");
        let port = listener.local_addr().expect("it is bound").port();
        let probe = |host: &str, longest| Probe::Connect {
            host: host.to_owned(),
            port,
            request: "?".to_owned(),
            longest,
        };
        let complete = "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
        for (response, time, expected) in [
            (complete, Duration::from_mins(3), "Ok(\"HTTP/1.1 200 OK\")"),
            (&complete[..complete.len() - 1], Duration::from_millis(500), "kind: TimedOut"),
        ] {
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let (mut stream, _) = listener.accept()?;
                    stream.write_all(response.as_bytes())?;
                    io::copy(&mut stream, &mut io::sink())
                });
                let found = format!("{:?}", found(&probe("127.61.0.3", time)));
                assert!(found.contains(expected), "{found}");
            });
        }

        let refused =
            ProbeError::new(ProbeErrorKind::Refused, format!("127.61.0.4:{port}: connection refused"));
        assert_eq!(found(&probe("127.61.0.4", Duration::from_mins(3))), Err(refused));

        // This text cannot be a name, so no name server is asked.
        let unresolved = ProbeError::new(ProbeErrorKind::Lookup, "lookup no name: no such host");
        assert_eq!(found(&probe("no name", Duration::from_mins(3))), Err(unresolved));
    }

    #[test]
    fn errors_of_the_system_have_their_kinds() {
        for (errno, kind) in [
            (nix::libc::ECONNREFUSED, ProbeErrorKind::Refused),
            (nix::libc::EHOSTUNREACH, ProbeErrorKind::Unreachable),
            (nix::libc::ENETUNREACH, ProbeErrorKind::Unreachable),
            (nix::libc::ETIMEDOUT, ProbeErrorKind::TimedOut),
            (nix::libc::ECONNRESET, ProbeErrorKind::Other),
        ] {
            assert_eq!(stream_error(&io::Error::from_raw_os_error(errno)).kind, kind);
        }

        let alert = ProbeError::new(ProbeErrorKind::Tls, "TLS: the server wants a certificate");
        assert_eq!(stream_error(&io::Error::new(ErrorKind::InvalidData, alert.clone())), alert);
    }
}

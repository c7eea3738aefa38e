//! Runs service probes: a connection attempt, or a lookup in the kernel's socket tables. Both may block, so each probe
//! runs on its own thread.

use crate::limits;
use crate::net::{listening, resolve, tls};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use villein_agent::internal::io::{ResponseReader, UrlProbe, is_link_local};
use villein_agent::io::Probe;
use villein_rpc::system::os_words;

/// Performs a probe. Returns what it has found, or why it has failed.
pub fn perform(probe: &Probe) -> Result<Vec<u8>, String> {
    match probe {
        Probe::Listeners { port } => listeners(&[*port], |addr| addr.ip().to_string()),
        Probe::Connect { host, port, request, longest } => {
            let mut stream = connect(host, *port, false, Instant::now() + *longest)?;
            exchange(&mut stream, request)?.finish().map_err(str::to_owned)
        }
    }
}

pub(crate) fn perform_url(probe: &UrlProbe) -> Result<Vec<u8>, String> {
    let end = Instant::now() + probe.longest;
    let mut attempts = probe.hosts.iter().map(|host| connect(host, probe.port, probe.avoids_link_local, end));
    let first = attempts.next().ok_or("the check has no host")?;
    let mut stream = first.or_else(|why| attempts.find_map(Result::ok).ok_or(why))?;
    let response = match &probe.tls_name {
        Some(name) => exchange(&mut tls::connect(stream, name, probe.tls_skip_verify)?, &probe.request),
        None => exchange(&mut stream, &probe.request),
    }?;
    let location = response.location().to_vec();
    let status = response.finish()?;
    Ok(if location.is_empty() { status } else { [status, location].join(&b'\n') })
}

/// Connects, and fails if the other side closes the connection at once, as a proxy does that finds nothing behind it.
pub(crate) fn accepts(addr: SocketAddr, longest: Duration) -> Result<(), String> {
    let failed = |error: io::Error| format!("{addr}: {}", os_words(&error));
    let mut stream = TcpStream::connect_timeout(&addr, longest).map_err(failed)?;
    stream.set_read_timeout(Some(limits::PROBE_LINGER.min(longest / 2))).map_err(failed)?;
    match stream.read(&mut [0]).map_err(|error| error.kind()) {
        Ok(0) | Err(ErrorKind::ConnectionReset) => {
            Err(format!("{addr}: nothing listens behind the published port; does the server bind 0.0.0.0?"))
        }
        _ => Ok(()),
    }
}

/// One line for each socket that listens on one of these ports.
pub(crate) fn listeners(ports: &[u16], line: fn(&SocketAddr) -> String) -> Result<Vec<u8>, String> {
    let all = listening::on_ports(ports).map_err(|error| format!("/proc/net: {}", os_words(&error)))?;
    Ok(all.iter().map(|addr| line(addr) + "\n").collect::<String>().into_bytes())
}

/// Sends a request, if there is one, and reads the response.
fn exchange(stream: &mut (impl Read + Write), request: &str) -> Result<ResponseReader, String> {
    let (mut response, mut buffer, mut has_data) = (ResponseReader::new(request), [0; 4096], false);
    if request.is_empty() {
        return Ok(response);
    }
    stream.write_all(request.as_bytes()).map_err(|error| os_words(&error))?;
    loop {
        match stream.read(&mut buffer) {
            Ok(length) if length > 0 && response.feed(&buffer[..length]) => has_data = true,
            Ok(_) => return Ok(response),
            Err(error) => match error.kind() {
                // A script that responds without reading the request closes with a reset. Many TLS servers just close.
                ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof if has_data => return Ok(response),
                ErrorKind::Interrupted => {}
                _ => return Err(os_words(&error)),
            },
        }
    }
}

/// Tries each address of the host.
fn connect(host: &str, port: u16, avoids_link_local: bool, end: Instant) -> Result<Connection, String> {
    let mut failure = format!("{host} has a link-local address, which a registered check cannot probe");
    let all = resolve::lookup(host, port)?.into_iter();
    for addr in all.filter(|addr| !(avoids_link_local && is_link_local(addr.ip()))) {
        match left(end).and_then(|left| TcpStream::connect_timeout(&addr, left)) {
            Ok(stream) => return Ok(Connection { stream, end }),
            Err(error) => failure = format!("{addr}: {}", os_words(&error)),
        }
    }
    Err(failure)
}

/// A connection that times out at `end`, however slowly its bytes come.
struct Connection {
    stream: TcpStream,
    end: Instant,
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

    fn found(probe: &Probe) -> Result<String, String> {
        perform(probe).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    #[test]
    fn probe_finds_listener_through_kernel() {
        let (tcp, udp) = (
            TcpListener::bind("127.61.0.1:0").expect("it is free"),
            UdpSocket::bind("127.61.0.2:0").expect("it is free"),
        );
        for addr in [tcp.local_addr(), udp.local_addr()].map(|addr| addr.expect("it is bound")) {
            let all = found(&Probe::Listeners { port: addr.port() }).expect("there is /proc");
            assert!(all.lines().any(|ip| ip == addr.ip().to_string()), "{all}");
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
        assert!(why.is_some_and(|why| why.contains("nothing listens behind the published port")));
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
            (&complete[..complete.len() - 1], Duration::from_millis(500), "time"),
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
        assert!(
            found(&probe("127.61.0.4", Duration::from_mins(3)))
                .is_err_and(|why| why.ends_with("connection refused"))
        );
    }
}

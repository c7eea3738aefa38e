//! Runs service probes: a connection attempt, or a lookup in the kernel's socket tables. Both may block, so each probe
//! runs on its own thread.

use crate::limits::PROBE_REST;
use crate::net::resolve;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, TcpStream};
use std::time::{Duration, Instant};
use villein_agent::io::{PROBE_ANSWER, Probe};
use villein_rpc::system::os_words;

/// Tables of sockets, each with the state of those that wait for others.
const TABLES: [(&str, &str); 4] = [("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")];

/// Carries out a probe, and reports once: what it has found, or why it has failed.
pub(crate) fn perform(probe: &Probe, report: impl FnOnce(Result<Vec<u8>, String>)) {
    match probe {
        Probe::Listeners { port } => {
            report(listeners(*port).map_err(|error| format!("/proc/net: {}", os_words(&error))));
        }
        Probe::Connect { host, port, request, longest } => {
            let end = Instant::now() + *longest;
            let mut stream = match connect(host, *port, end) {
                Ok(stream) if !request.is_empty() => Limited { stream, end },
                other => return report(other.map(|_| Vec::new())),
            };
            let mut line = Vec::new();
            let asked = stream.stream.write_all(request.as_bytes());
            let read = asked.and_then(|()| {
                BufReader::new((&mut stream).take(PROBE_ANSWER as u64)).read_until(b'\n', &mut line)
            });
            report(read.map(|_| line).map_err(|error| os_words(&error)));
            // A server whose answer is not read gets a reset, and logs an error for each check.
            let _ = io::copy(&mut stream.take(PROBE_REST), &mut io::sink());
        }
    }
}

/// Tries each address of the host.
fn connect(host: &str, port: u16, end: Instant) -> Result<TcpStream, String> {
    let mut failure = String::new();
    for addr in resolve::lookup(host, port)? {
        match left(end).and_then(|left| TcpStream::connect_timeout(&addr, left)) {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = format!("{addr}: {}", os_words(&error)),
        }
    }
    Err(failure)
}

fn left(end: Instant) -> io::Result<Duration> {
    end.checked_duration_since(Instant::now())
        .filter(|left| !left.is_zero())
        .ok_or_else(|| ErrorKind::TimedOut.into())
}

/// A stream that is read until a time, however slowly its bytes come.
struct Limited {
    stream: TcpStream,
    end: Instant,
}

impl Read for Limited {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(left(self.end)?))?;
        self.stream.read(buffer).map_err(|error| {
            if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
        })
    }
}

fn listeners(port: u16) -> io::Result<Vec<u8>> {
    let mut found = String::new();
    for (table, waiting) in TABLES {
        // A service manager may hide all of /proc but the folders of processes.
        let file = match File::open(format!("/proc/self/net/{table}")) {
            Err(error) if error.kind() == ErrorKind::NotFound && table.ends_with('6') => continue,
            file => file?,
        };
        for line in BufReader::new(file).lines().skip(1) {
            let line = line?;
            let Some((ip, at, state)) = socket(&line) else { continue };
            if state == waiting && at == port {
                found.extend([&ip.to_string(), "\n"]);
            }
            // Those that listen come first, and a busy host has a million others.
            if state != waiting && table.starts_with("tcp") {
                break;
            }
        }
    }
    Ok(found.into_bytes())
}

/// Reads local address, port and state. An address is written as words of 32 bits, each in the order of this machine.
fn socket(line: &str) -> Option<(IpAddr, u16, &str)> {
    let mut fields = line.split_ascii_whitespace();
    let ((ip, port), state) = (fields.nth(1)?.split_once(':')?, fields.nth(1)?);
    let word =
        |digits: &[u8]| Some(u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?.to_ne_bytes());
    let bytes = ip.as_bytes().chunks(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ip = <[u8; 4]>::try_from(&bytes[..])
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from));
    Some((ip.ok()?.to_canonical(), u16::from_str_radix(port, 16).ok()?, state))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, UdpSocket};

    fn found(probe: &Probe) -> Result<String, String> {
        let mut found = None;
        perform(probe, |result| found = Some(result));
        found.expect("it reports").map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    #[test]
    fn the_kernel_tells_who_listens() {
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
    fn a_request_gets_its_first_line_or_an_error() {
        let listener = TcpListener::bind("127.61.0.3:0").expect("it is free");
        let port = listener.local_addr().expect("it is bound").port();
        let probe = |host: &str, longest| Probe::Connect {
            host: host.to_owned(),
            port,
            request: "?".to_owned(),
            longest,
        };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept()?;
                stream.read_exact(&mut [0]).and_then(|()| stream.write_all(b"first\nsecond\n"))
            });
            assert_eq!(found(&probe("127.61.0.3", Duration::from_mins(3))).as_deref(), Ok("first\n"));
        });
        assert!(
            found(&probe("127.61.0.3", Duration::from_millis(50))).is_err_and(|why| why.contains("time"))
        );
        assert!(
            found(&probe("127.61.0.4", Duration::from_mins(3)))
                .is_err_and(|why| why.ends_with("connection refused"))
        );
    }
}

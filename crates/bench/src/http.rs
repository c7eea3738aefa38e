//! A small HTTP/1.1 client that keeps its connection, and can send a request now and read the response later.

use rustls::ClientConnection;
use serde_json::Value;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Longest time for a response.
const PATIENCE: Duration = Duration::from_secs(30);

/// Bytes of TLS records that one system call may read. rustls alone reads 4 KiB, which would make the client the bottleneck.
const RECORDS_BUFFER: usize = 64 << 10;

pub(crate) struct Client {
    stream: BufReader<Transport>,
    token: &'static str,
    /// What precedes the token in its line of a request.
    token_header: &'static str,
}

/// A response with status 200. Any other status is an error, whose kind is `ResourceBusy` for 503.
#[derive(Debug, Default)]
pub(crate) struct Response {
    /// Value of `X-Consul-Index`; 0 without one.
    pub(crate) index: u64,
    pub(crate) body: Vec<u8>,
}

impl Client {
    /// Connects to a server. All requests carry `token`.
    pub(crate) fn connect(addr: SocketAddr, token: &'static str) -> io::Result<Client> {
        let stream = TcpStream::connect(addr)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let stream = BufReader::new(Transport { socket: stream, tls: None });
        Ok(Client { stream, token, token_header: "X-Consul-Token:" })
    }

    /// Sends the token as Villein's own API wants it.
    pub(crate) fn with_bearer_token(self) -> Client {
        Client { token_header: "Authorization: Bearer", ..self }
    }

    /// Completes a TLS handshake on a new connection.
    pub(crate) fn with_tls(mut self, mut session: ClientConnection) -> io::Result<Client> {
        let transport = self.stream.get_mut();
        session.complete_io(&mut transport.socket)?;
        let records = BufReader::with_capacity(RECORDS_BUFFER, transport.socket.try_clone()?);
        transport.tls = Some(Box::new(Tls { session, records }));
        Ok(self)
    }

    pub(crate) fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.stream.get_ref().socket.set_read_timeout(Some(timeout))
    }

    pub(crate) fn get(&mut self, path: &str) -> io::Result<Response> {
        self.call("GET", path, "")
    }

    pub(crate) fn call(&mut self, method: &str, path: &str, body: &str) -> io::Result<Response> {
        self.send(method, path, body)
            .and_then(|()| self.receive())
            .map_err(|error| io::Error::new(error.kind(), format!("{method} {path}: {error}")))
    }

    pub(crate) fn send(&mut self, method: &str, path: &str, body: &str) -> io::Result<()> {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{} {}\r\nContent-Length: {}\r\n\r\n{body}",
            self.token_header,
            self.token,
            body.len()
        );
        self.stream.get_mut().write_all(request.as_bytes())
    }

    pub(crate) fn receive(&mut self) -> io::Result<Response> {
        read_response(&mut self.stream).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::other("the response has timed out"),
            _ => error,
        })
    }

    /// Whether the server has neither begun to respond nor closed the connection.
    pub(crate) fn is_waiting(&mut self) -> io::Result<bool> {
        self.stream.get_ref().socket.set_nonblocking(true)?;
        let is_waiting = self.stream.fill_buf().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        self.stream.get_ref().socket.set_nonblocking(false)?;
        Ok(is_waiting)
    }
}

impl Response {
    /// Length of the JSON array in the body.
    pub(crate) fn count(&self) -> io::Result<usize> {
        Ok(serde_json::from_slice::<Vec<Value>>(&self.body)?.len())
    }
}

struct Transport {
    socket: TcpStream,
    tls: Option<Box<Tls>>,
}

struct Tls {
    session: ClientConnection,
    records: BufReader<TcpStream>,
}

impl Transport {
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self.tls.as_deref_mut() {
            Some(tls) => rustls::Stream::new(&mut tls.session, &mut self.socket).write_all(bytes),
            None => self.socket.write_all(bytes),
        }
    }
}

impl Read for Transport {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(Tls { session, records }) = self.tls.as_deref_mut() else { return self.socket.read(buffer) };
        while session.wants_read() && session.read_tls(records)? > 0 {
            session.process_new_packets().map_err(io::Error::other)?;
        }
        session.reader().read(buffer)
    }
}

fn read_response(from: &mut impl BufRead) -> io::Result<Response> {
    let status = read_line(from)?;
    let (mut response, mut length, mut is_chunked) = (Response::default(), 0, false);
    while let Some((name, value)) = read_line(from)?.to_ascii_lowercase().split_once(": ") {
        match name {
            "content-length" => length = value.parse().map_err(io::Error::other)?,
            "transfer-encoding" => is_chunked = value == "chunked",
            "x-consul-index" => response.index = value.parse().map_err(io::Error::other)?,
            _ => {}
        }
    }
    append(from, length, &mut response.body)?;
    while is_chunked {
        let length = usize::from_str_radix(&read_line(from)?, 16).map_err(io::Error::other)?;
        append(from, length, &mut response.body)?;
        read_line(from)?;
        is_chunked = length > 0;
    }
    let kind = match status.split(' ').nth(1) {
        Some("200") => return Ok(response),
        Some("503") => io::ErrorKind::ResourceBusy,
        _ => io::ErrorKind::Other,
    };
    Err(io::Error::new(kind, format!("{status}: {}", String::from_utf8_lossy(&response.body))))
}

/// Reads a line, and returns it without its end.
pub(crate) fn read_line(from: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    if from.read_line(&mut line)? == 0 {
        return Err(io::Error::other("the connection was closed"));
    }
    line.truncate(line.trim_end().len());
    Ok(line)
}

fn append(from: &mut impl Read, length: usize, body: &mut Vec<u8>) -> io::Result<()> {
    let start = body.len();
    // In a debug build, `resize` would take longer than the server needs for a long list.
    body.append(&mut vec![0; length]);
    from.read_exact(&mut body[start..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_responses_parse_in_both_framings() {
        let mut bytes = &b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nX-Consul-Index: 17\r\n\r\n\
                           a\r\n[1,2,3,4,5\r\n1\r\n]\r\n0\r\n\r\n\
                           HTTP/1.1 503 Service Unavailable\r\nContent-Length: 7\r\n\r\nnot yet\
                           HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n[]"[..];
        let first = read_response(&mut bytes).expect("it is complete");
        assert_eq!((first.index, first.count().expect("it is an array")), (17, 5));
        let refusal = read_response(&mut bytes).expect_err("its status is 503");
        assert_eq!(refusal.to_string(), "HTTP/1.1 503 Service Unavailable: not yet");
        assert!(read_response(&mut bytes).is_err(), "the last body is cut short");
    }
}

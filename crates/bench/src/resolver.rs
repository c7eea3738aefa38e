//! A small DNS client that asks one server, to verify what the server answers.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

/// Longest time for a response, and for a name to get its addresses.
const PATIENCE: Duration = Duration::from_secs(30);

/// Interval at which the server is asked meanwhile. It limits the precision of a measured time.
const POLL: Duration = Duration::from_micros(250);

/// Type A and class IN.
const A_IN: [u8; 4] = [0, 1, 0, 1];

/// A type of record, with its number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RecordType {
    A = 1,
    Ptr = 12,
    Srv = 33,
}

pub(crate) struct Resolver {
    socket: UdpSocket,
}

impl Resolver {
    pub(crate) fn new(server: SocketAddr) -> Result<Resolver, String> {
        let connect = || -> io::Result<Resolver> {
            let socket = UdpSocket::bind((server.ip(), 0))?;
            socket.connect(server)?;
            socket.set_read_timeout(Some(PATIENCE))?;
            Ok(Resolver { socket })
        };
        connect().map_err(|error| format!("connect to {server}: {error}"))
    }

    /// Asks once, and returns the size of the response in bytes. Anything but NOERROR with exactly the `expected` addresses,
    /// which must be sorted, is an error.
    pub(crate) fn expect(&self, name: &str, expected: &[IpAddr]) -> Result<usize, String> {
        let (query, mut response) = (query(name, RecordType::A), [0; 512]);
        let received = self.socket.send(&query).and_then(|_| self.socket.recv(&mut response));
        let size = received.map_err(|error| format!("resolve {name}: {error}"))?;
        match addresses(&response[..size], query.len()) {
            Some(addresses) if addresses == expected => Ok(size),
            Some(addresses) => Err(format!("{name} resolves to {addresses:?} instead of {expected:?}")),
            None => Err(format!("{name} does not resolve (response code {})", response[3] & 15)),
        }
    }

    /// Asks once, and returns the number of records in the answer.
    pub(crate) fn count(&self, name: &str, kind: RecordType) -> io::Result<u16> {
        let mut response = [0; 512];
        self.socket.send(&query(name, kind))?;
        let size = self.socket.recv(&mut response)?;
        count_records(&response[..size])
    }

    /// Does the same on a new TCP connection.
    pub(crate) fn count_over_tcp(&self, name: &str, kind: RecordType) -> io::Result<u16> {
        let query = query(name, kind);
        let mut stream = TcpStream::connect(self.socket.peer_addr()?)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(&[&(query.len() as u16).to_be_bytes()[..], &query[..]].concat())?;

        let mut size = [0; 2];
        stream.read_exact(&mut size)?;
        let mut response = vec![0; usize::from(u16::from_be_bytes(size))];
        stream.read_exact(&mut response)?;
        count_records(&response)
    }

    /// Asks until the response is the expected one.
    pub(crate) fn wait_for(&self, name: &str, expected: &[IpAddr]) -> Result<usize, String> {
        let begin = Instant::now();
        loop {
            match self.expect(name, expected) {
                Err(_) if begin.elapsed() < PATIENCE => thread::sleep(POLL),
                result => return result,
            }
        }
    }
}

fn query(name: &str, kind: RecordType) -> Vec<u8> {
    // The header asks for recursion, as stub resolvers do, and announces one question.
    let mut query = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.').chain([""]) {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend([0, kind as u8, 0, 1]);
    query
}

/// The number of records in the answer section. Any code but NOERROR is an error.
fn count_records(response: &[u8]) -> io::Result<u16> {
    let &[_, _, _, flags, _, _, high, low] = response.first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
    match flags & 15 {
        0 => Ok(u16::from_be_bytes([high, low])),
        code => Err(io::Error::other(format!("response code {code}"))),
    }
}

/// The sorted addresses in the answer section, which begins at `start`; `None` for an error or any other record.
fn addresses(response: &[u8], start: usize) -> Option<Vec<IpAddr>> {
    let &[_, _, _, flags, _, _, high, low] = response.first_chunk()?;
    let (code, mut rest, mut addresses) = (flags & 15, response.get(start..)?, Vec::new());
    for _ in 0..u16::from_be_bytes([high, low]) {
        // A name ends with an empty label or with a pointer of two bytes.
        let end = rest.iter().position(|byte| *byte == 0 || *byte >= 0xc0)?;
        let record = rest.get(end + 1 + usize::from(rest[end] != 0)..)?.strip_prefix(&A_IN)?;
        // The TTL and the length precede the address.
        let (address, next) = record.get(6..)?.split_first_chunk::<4>()?;
        addresses.push(IpAddr::from(*address));
        rest = next;
    }
    addresses.sort();
    (code == 0).then_some(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_noerror_response_has_addresses() {
        let mut response = query("web", RecordType::A);
        let start = response.len();
        response[7] = 2;
        response.extend(b"\xc0\x0c\0\x01\0\x01\0\0\0\x01\0\x04\x0a\0\0\x02");
        response.extend(b"\x03web\0\0\x01\0\x01\0\0\0\x01\0\x04\x0a\0\0\x01");
        assert_eq!(addresses(&response, start), Some(vec![[10, 0, 0, 1].into(), [10, 0, 0, 2].into()]));
        assert_eq!(addresses(&response[..response.len() - 1], start), None);
        response[3] = 2;
        assert_eq!(addresses(&response, start), None);
    }
}

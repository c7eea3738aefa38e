//! A minimal gRPC client over HTTP/2 without TLS (RFC 9113), for one call at a time.
//!
//! It decodes no headers: a call has succeeded if it returns a message. It answers no pings, which only spares the server
//! some work. Messages are far smaller than a frame, so it ignores the server's flow control too.

use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;

/// Flags of frames.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// Bytes that the server may send on a connection, and on each stream. No measurement needs more.
const WINDOW: [u8; 4] = (1_u32 << 30).to_be_bytes();
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];

pub(crate) struct Client {
    socket: BufReader<TcpStream>,
    calls: u32,
}

impl Client {
    pub(crate) fn connect(addr: SocketAddr, timeout: Duration) -> io::Result<Client> {
        let mut socket = TcpStream::connect(addr)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        let mut preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        preface.extend(frame(SETTINGS, 0, 0, &[&INITIAL_WINDOW_SIZE[..], &WINDOW].concat()));
        preface.extend(frame(WINDOW_UPDATE, 0, 0, &WINDOW));
        socket.write_all(&preface)?;
        Ok(Client { socket: BufReader::new(socket), calls: 0 })
    }

    /// Begins a call. `is_last` ends the client's half of it.
    pub(crate) fn send(&mut self, path: &str, message: &[u8], is_last: bool) -> io::Result<()> {
        self.calls += 1;
        // From the static table of RFC 7541: POST and http, and then the names :path, :authority and content-type.
        let mut headers = vec![0x83, 0x86];
        for (name, value) in [(&[4][..], path), (&[1], "localhost"), (&[15, 16], "application/grpc")] {
            headers.extend([name, &[value.len() as u8], value.as_bytes()].concat());
        }
        let data = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
        let mut frames = frame(HEADERS, END_HEADERS, self.stream(), &headers);
        frames.extend(frame(DATA, if is_last { END_STREAM } else { 0 }, self.stream(), &data));
        self.socket.get_mut().write_all(&frames)
    }

    /// The next message of the last call, after its five bytes of framing.
    pub(crate) fn receive(&mut self) -> io::Result<Vec<u8>> {
        loop {
            let mut head = [0; 9];
            self.socket.read_exact(&mut head)?;
            let [high, middle, low, kind, flags, stream @ ..] = head;
            let mut body = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.socket.read_exact(&mut body)?;
            match kind {
                SETTINGS if flags & ACK == 0 => {
                    self.socket.get_mut().write_all(&frame(SETTINGS, ACK, 0, &[]))?;
                }
                _ if u32::from_be_bytes(stream) != self.stream() => {}
                DATA if body.len() >= 5 => return Ok(body.split_off(5)),
                _ if kind == RST_STREAM || flags & END_STREAM != 0 => {
                    return Err(io::Error::other("a gRPC call has failed"));
                }
                _ => {}
            }
        }
    }

    fn stream(&self) -> u32 {
        2 * self.calls - 1
    }
}

/// A field of a Protocol Buffers message, with bytes or another message. Its number is below 16.
pub(crate) fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let (mut field, mut length) = (vec![number << 3 | 2], bytes.len());
    while length >= 0x80 {
        field.push(length as u8 | 0x80);
        length >>= 7;
    }
    field.push(length as u8);
    field.extend(bytes);
    field
}

fn frame(kind: u8, flags: u8, stream: u32, body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), body].concat()
}

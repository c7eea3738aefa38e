//! A minimal DNS client (RFC 1035), so that the demo can show real answers without `dig`.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

/// An ID, no flags, and one question. The ID can be fixed, because each query has its own socket.
const HEADER: [u8; 12] = [0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
/// Type A, class IN.
const A_RECORD: [u8; 4] = [0, 1, 0, 1];
const NO_ERROR: u8 = 0;
const NAME_ERROR: u8 = 3;

/// The sorted IPv4 addresses of `name`, or `None` if the server gives no answer.
pub(super) fn lookup(server: SocketAddr, name: &str) -> Option<Vec<Ipv4Addr>> {
    let mut query = HEADER.to_vec();
    for label in name.split('.').chain([""]) {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend(A_RECORD);
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
    socket.set_read_timeout(Some(Duration::from_millis(500))).ok()?;
    socket.connect(server).and_then(|()| socket.send(&query)).ok()?;
    let mut response = [0; 512];
    let length = socket.recv(&mut response).ok()?;
    addresses(&response[..length], query.len())
}

/// Parses a response. It repeats the question, so its answers start at the length of the query.
fn addresses(response: &[u8], query_length: usize) -> Option<Vec<Ipv4Addr>> {
    let (header, mut rest) = response.split_at_checked(query_length)?;
    if ![NO_ERROR, NAME_ERROR].contains(&(header[3] & 0x0f)) {
        return None;
    }
    let mut addresses = Vec::new();
    for _ in 0..u16::from_be_bytes([header[6], header[7]]) {
        let (fields, after) = skip_name(rest)?.split_at_checked(10)?;
        let (data, after) =
            after.split_at_checked(usize::from(u16::from_be_bytes([fields[8], fields[9]])))?;
        if fields.starts_with(&A_RECORD) {
            addresses.push(Ipv4Addr::from(<[u8; 4]>::try_from(data).ok()?));
        }
        rest = after;
    }
    addresses.sort();
    Some(addresses)
}

/// A name is a sequence of labels that ends with an empty one or with a compression pointer.
fn skip_name(bytes: &[u8]) -> Option<&[u8]> {
    match *bytes.first()? {
        0 => bytes.get(1..),
        0xc0.. => bytes.get(2..),
        length => skip_name(bytes.get(1 + usize::from(length)..)?),
    }
}

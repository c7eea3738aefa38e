//! What the tests of sockets need from the machine.

use std::io::{self, Write};
use std::net::{Ipv6Addr, UdpSocket};
use std::thread;

/// Whether the loopback interface has IPv6. If not, this reports that the calling test skips that part.
pub(crate) fn has_ipv6() -> bool {
    let Err(error) = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)) else { return true };
    let thread = thread::current();
    // The test runner hides what a passing test prints with `eprintln!`.
    let line = format!("SKIPPED: IPv6 in {}: {error}\n", thread.name().unwrap_or_default());
    let _ = io::stderr().write_all(line.as_bytes());
    false
}

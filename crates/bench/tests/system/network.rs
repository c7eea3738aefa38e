//! The benchmark's delay of packets, in a network namespace.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};
use villein_bench::{Delay, Network};

/// Moves this test into a network with a delay. If that is impossible, the test prints that it is skipped, or fails
/// if it may not be skipped.
fn late(by: Duration) -> Option<Delay> {
    let delay = Network::new().delay(by);
    if let Err(reason) = &delay {
        assert!(std::env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "{reason}");
        // The message bypasses the test runner, which hides the output of a test that passes.
        let _ = io::stderr().write_all(format!("SKIPPED: no packet is late: {reason}\n").as_bytes());
    }
    delay.ok()
}

#[test]
fn datagrams_are_delayed_in_order() {
    let by = Duration::from_millis(50);
    let Some(delay) = late(by) else { return };
    let socket = UdpSocket::bind("127.0.0.1:0").expect("the network is up");
    socket.connect(socket.local_addr().expect("it is bound")).expect("it can send to itself");
    socket.set_read_timeout(Some(Duration::from_mins(1))).expect("a minute is valid");
    let begin = Instant::now();
    for number in 0..100 {
        socket.send(&[number]).expect("nothing is in its way");
    }
    for number in 0..100 {
        let mut datagram = [0; 2];
        assert_eq!(socket.recv(&mut datagram).expect("it arrives"), 1);
        assert_eq!(datagram[0], number);
        assert!(begin.elapsed() >= by);
    }
    delay.end().expect("none is lost");
}

#[test]
fn rpc_is_not_delayed() {
    let Some(delay) = late(Duration::from_hours(1)) else { return };
    let listener = TcpListener::bind("127.0.0.1:7373").expect("the network is new");
    let addr = listener.local_addr().expect("it is bound");
    let mut client = TcpStream::connect_timeout(&addr, Duration::from_mins(1)).expect("it is not held back");
    let (mut agent, _) = listener.accept().expect("somebody is connected");
    client.write_all(b"?").expect("it is connected");
    agent.read_exact(&mut [0]).expect("the request arrives");
    agent.write_all(b"!").expect("it is connected");
    client.read_exact(&mut [0]).expect("the answer arrives");
    delay.end().expect("none is lost");
}

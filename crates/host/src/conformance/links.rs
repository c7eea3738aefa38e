//! Checks of the TCP connections of an event loop, each with a real peer.

use crate::event_loop::EventLoop;
use crate::inbox::{Arrival, ConnArrival, Inbox, inbox};
use crate::limits;
use crate::port::Port;
use crate::run::connections::{ConnectionSlots, Links};
use async_executor::LocalExecutor;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::rc::Rc;
use std::thread;
use villein_model::io::{Conn, StreamId};

const CONN: Conn = Conn::Rpc(1);

/// Runs every check, one after the other, on the event loop that runs this future. Panics at the first failure.
pub async fn connections<L: EventLoop>() {
    let _alone = crate::conformance::alone();
    close_delivers_pending_writes::<L>().await;
    close_lingers_for_a_limited_time::<L>().await;
    flush_is_reported::<L>().await;
    last_bytes_arrive_with_eof::<L>().await;
    abort_discards_pending_writes::<L>().await;
    write_overflow_fails::<L>().await;
    refused_connect_fails::<L>().await;
    reader_has_one_chunk_in_flight::<L>().await;
    oldest_closed_connection_is_evicted::<L>().await;
}

struct Lab<L: EventLoop> {
    executor: Rc<LocalExecutor<'static>>,
    links: Links<L>,
    inbox: Inbox,
    peer: TcpStream,
}

fn connection<L: EventLoop>() -> (L::Stream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let peer = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
    (L::stream(listener.accept().expect("a peer").0).expect("a socket"), peer)
}

fn lab<L: EventLoop>() -> Lab<L> {
    let (stream, peer) = connection::<L>();
    let executor = Rc::new(LocalExecutor::new());
    let (sender, inbox) = inbox();
    let links = Links::new(executor.clone(), sender);
    links.open(CONN, async { Ok((stream, ())) });
    Lab { executor, links, inbox, peer }
}

impl<L: EventLoop> Lab<L> {
    async fn next(&mut self) -> ConnArrival {
        self.executor.run(self.inbox.ready()).await;
        match self.inbox.take() {
            Some(Arrival::Conn { event, .. }) => event,
            other => panic!("not of a connection: {other:?}"),
        }
    }

    /// Connects to a port on which no program listens; the failure arrives soon.
    fn connect_to_closed_port(&self) {
        let closed_port = UdpSocket::bind("127.0.0.1:0").expect("a free port").local_addr().expect("bound");
        self.links.connect(Conn::Gossip(StreamId::dialed(1)), closed_port);
    }

    async fn flush(&self) {
        self.executor.run(self.links.flush()).await;
    }
}

fn read_to_end(mut peer: TcpStream) -> thread::JoinHandle<usize> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        peer.read_to_end(&mut bytes).expect("an orderly end");
        bytes.len()
    })
}

async fn close_delivers_pending_writes<L: EventLoop>() {
    let lab = lab::<L>();
    let large = vec![1; 8 << 20];
    lab.links.write(CONN, &large);
    lab.links.write(CONN, b"end");
    lab.links.close(CONN);
    lab.links.write(CONN, b"never");
    let reader = read_to_end(lab.peer.try_clone().expect("a socket can be shared"));
    lab.flush().await;
    assert_eq!(reader.join().expect("it only reads"), large.len() + 3);
    assert_eq!(lab.links.unwritten.bytes.get(), 0);
}

async fn close_lingers_for_a_limited_time<L: EventLoop>() {
    let mut lab = lab::<L>();
    lab.links.close(CONN);
    let mut peer = lab.peer.try_clone().expect("a socket can be shared");
    let writer = thread::spawn(move || while peer.write_all(&[1; 4096]).is_ok() {});
    assert_eq!(lab.next().await, ConnArrival::Failed("connection aborted".to_owned()));
    writer.join().expect("its connection ends");
}

async fn flush_is_reported<L: EventLoop>() {
    let mut lab = lab::<L>();
    lab.links.write(CONN, &vec![1; 8 << 20]);
    assert!(!lab.links.drain(CONN), "nobody reads so much at once");
    let mut peer = lab.peer.try_clone().expect("a socket can be shared");
    let reader = thread::spawn(move || peer.read_exact(&mut vec![0; 8 << 20]));
    assert_eq!(lab.next().await, ConnArrival::Drained);
    assert!(lab.links.drain(CONN));
    reader.join().expect("it only reads").expect("everything comes");
    lab.peer.shutdown(Shutdown::Write).expect("the connection is there");
    assert_eq!(lab.next().await, ConnArrival::End);
}

async fn last_bytes_arrive_with_eof<L: EventLoop>() {
    let mut lab = lab::<L>();
    lab.peer.write_all(b"bye").expect("the connection is there");
    lab.peer.shutdown(Shutdown::Write).expect("the connection is there");
    assert!(matches!(lab.next().await, ConnArrival::Data { bytes, .. } if bytes == b"bye"));
    assert_eq!(lab.next().await, ConnArrival::End);
}

async fn abort_discards_pending_writes<L: EventLoop>() {
    let lab = lab::<L>();
    lab.links.write(CONN, &vec![1; 8 << 20]);
    lab.links.abort(CONN);
    assert!(lab.links.open.borrow().is_empty());
    lab.flush().await;
    assert_eq!(lab.links.unwritten.bytes.get(), 0);
}

async fn write_overflow_fails<L: EventLoop>() {
    let mut lab = lab::<L>();
    lab.links.write(CONN, &vec![1; limits::WRITE_BUFFER]);
    lab.links.write(CONN, b"x");
    assert_eq!(lab.next().await, ConnArrival::Failed("the write buffer is full".to_owned()));
}

async fn refused_connect_fails<L: EventLoop>() {
    let mut lab = lab::<L>();
    lab.connect_to_closed_port();
    assert_eq!(lab.next().await, ConnArrival::Failed("connection refused".to_owned()));
}

async fn reader_has_one_chunk_in_flight<L: EventLoop>() {
    let mut lab = lab::<L>();
    lab.peer.write_all(&vec![1; 2 * limits::READ]).expect("the connection is there");
    let ConnArrival::Data { bytes, credit } = lab.next().await else { panic!("bytes come first") };
    lab.connect_to_closed_port();
    let failed = ConnArrival::Failed("connection refused".to_owned());
    assert_eq!(lab.next().await, failed, "no more bytes come before these are handled");
    drop(credit);
    let mut length = bytes.len();
    while length < 2 * limits::READ {
        let ConnArrival::Data { bytes, .. } = lab.next().await else { panic!("the rest follows") };
        length += bytes.len();
    }
    assert_eq!(length, 2 * limits::READ);
}

async fn oldest_closed_connection_is_evicted<L: EventLoop>() {
    let mut lab = lab::<L>();
    let places = ConnectionSlots::new(2);
    lab.links.close(CONN);
    let mut peers = Vec::new();
    for number in 2..=5 {
        let place = lab.executor.run(lab.links.place(Port::Rpc, &places)).await;
        let place = place.expect("only closed connections are in the way");
        let (stream, peer) = connection::<L>();
        lab.links.open(Conn::Rpc(number), async move { Ok((stream, place)) });
        lab.links.write(Conn::Rpc(number), b"bye");
        assert!(!lab.links.drain(Conn::Rpc(number)), "the connection is not there yet");
        if number > 3 {
            lab.links.close(Conn::Rpc(number));
        }
        let mut received = [0; 3];
        assert_eq!(lab.next().await, ConnArrival::Drained);
        (&peer).read_exact(&mut received).expect("it was written");
        peers.push(peer);
        if number == 3 {
            let none = lab.executor.run(lab.links.place(Port::Rpc, &places)).await;
            assert!(none.is_none(), "open connections keep their places");
            lab.links.close(Conn::Rpc(2));
        }
    }
    // The third connection is open, the fifth is closed and still exists.
    assert_eq!(Rc::strong_count(&places.taken) - 1, 2);
    for number in [0, 2] {
        assert_eq!(peers[number].read(&mut [0]).expect("nothing was unread"), 0);
    }
}

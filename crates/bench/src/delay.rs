//! Delay of packets: the kernel hands them to this program, which lets each pass after the given time.
//!
//! Invariant: packets pass in the order in which they came.

use nfq::Queue;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Rules that send all received packets into [`QUEUE`], except RPC. They are in the format of `iptables-save`, because
/// not every kernel lets `nft` do that.
pub(crate) const RULES: &str = "\
*filter
-A INPUT -p tcp --dport 7373 -j ACCEPT
-A INPUT -p tcp --sport 7373 -j ACCEPT
-A INPUT -j NFQUEUE --queue-num 0
COMMIT
";
const QUEUE: u16 = 0;

/// Most packets that wait at the same time; the kernel drops more. Twenty agents have about fifty packets on their way.
const WAITING: u32 = 100_000;

/// Interval at which the thread looks for packets. The delay is longer by up to this time.
const PAUSE: Duration = Duration::from_millis(1);

/// Thread that holds packets back. It ends when this is dropped, and packets that still go to its queue are lost.
pub struct Delay {
    /// Ends the thread when it is dropped. Nothing is ever sent.
    end: Sender<()>,
    thread: JoinHandle<io::Result<()>>,
}

impl Delay {
    /// Starts the thread for the network of the calling thread. Packets come as soon as the [`RULES`] are active.
    pub(crate) fn new(by: Duration) -> io::Result<Delay> {
        let mut queue = Queue::open()?;
        queue.bind(QUEUE)?;
        // The content of a packet does not matter. So it needs no copy, no checksum, and no split into small segments.
        queue.set_copy_range(QUEUE, 0)?;
        queue.set_recv_gso(QUEUE, true)?;
        queue.set_queue_max_len(QUEUE, WAITING)?;
        // If the kernel cannot hand over a packet, it is lost. This must be an error here, or the agents would be
        // blamed for it.
        queue.set_recv_enobufs(true)?;
        queue.set_nonblocking(true);
        let (end, ended) = mpsc::channel();
        Ok(Delay { end, thread: thread::spawn(move || hold(queue, by, &ended)) })
    }

    /// Ends the delay. `Err` says why packets were lost or not delayed.
    pub fn end(self) -> Result<(), String> {
        drop(self.end);
        let held = self.thread.join().expect("it does not panic");
        held.map_err(|error| format!("packets were dropped instead of delayed: {error}"))
    }
}

fn hold(mut queue: Queue, by: Duration, ended: &Receiver<()>) -> io::Result<()> {
    let mut held = VecDeque::new();
    while ended.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
        loop {
            match queue.recv() {
                Ok(packet) => held.push_back((Instant::now() + by, packet)),
                // One packet passes at a time, because the replies to a whole batch can overflow the socket.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let Some((_, packet)) = held.pop_front_if(|(due, _)| *due <= Instant::now()) else {
                        break;
                    };
                    // The default verdict is to accept the packet.
                    queue.verdict(packet)?;
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

//! The tasks of the event loop take turns.

use crate::{event_loop, exclusive};
use futures_lite::future;
use nix::time::{ClockId, clock_gettime};
use std::net::UdpSocket;
use std::rc::Rc;
use std::time::Duration;
use villein_host::serve::EventLoop;
use villein_rt_glommio::Uring;

/// CPU time of this thread, so that the load of other programs does not count.
fn worked() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("every thread has it").into()
}

#[test]
fn busy_task_does_not_starve_others() {
    const LONG: Duration = Duration::from_millis(50);
    let _exclusive = exclusive();
    let Some(event_loop) = event_loop() else { return };
    let socket = Rc::new(UdpSocket::bind("127.0.0.1:0").expect("a free port"));
    socket.send_to(b"x", socket.local_addr().expect("bound")).expect("the loopback takes it");
    let work = event_loop.block_on(async {
        let watch = Uring::watch(socket).expect("a socket");
        let mut other = glommio::spawn_local(async move { Uring::readable(&watch).await });
        let before = worked();
        while future::poll_once(&mut other).await.is_none() {
            future::yield_now().await;
        }
        worked().saturating_sub(before)
    });
    assert!(work < LONG, "{work:?} of other work came first");
}

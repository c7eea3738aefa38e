//! The unfinished TLS handshakes of one listener: how many there may be, for how long, and which one gives way.
//!
//! Invariant: until its handshake is complete, a client has no connection slot, and the agent does not know of it.

use crate::event_loop::EventLoop;
use crate::inbox::{Arrival, ConnArrival, Sender, canonical};
use crate::limits;
use crate::net::tls_server::TlsServer;
use crate::port::Port;
use crate::run::connections::{ConnectionSlots, Links};
use async_executor::Task;
use futures_lite::future;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};
use villein_model::io::Conn;

/// Dropping it ends all unfinished handshakes.
pub(super) struct Handshakes<L: EventLoop> {
    shared: Rc<Shared<L>>,
    pending: Vec<Pending>,
}

struct Shared<L: EventLoop> {
    server: Arc<TlsServer>,
    links: Weak<Links<L>>,
    slots: ConnectionSlots,
    inbox: Sender,
    next_report: Cell<Instant>,
}

struct Pending {
    task: Task<()>,
    from: IpAddr,
    delay: Rc<ClientDelay>,
}

impl<L: EventLoop> Handshakes<L> {
    /// `most` is the listener's limit for established connections.
    pub(super) fn new(server: Arc<TlsServer>, most: usize, links: Weak<Links<L>>, inbox: Sender) -> Self {
        let slots = ConnectionSlots::new(most);
        let shared = Shared { server, links, slots, inbox, next_report: Cell::new(Instant::now()) };
        Handshakes { shared: Rc::new(shared), pending: Vec::new() }
    }

    /// Starts a handshake as soon as there is room. Meanwhile, later clients wait in the kernel's backlog.
    pub(super) async fn begin(&mut self, conn: Conn, stream: TcpStream, from: SocketAddr) {
        while !make_room(&mut self.pending, limits::TLS_HANDSHAKES, Instant::now()) {
            L::sleep(limits::ACCEPT_PAUSE).await;
        }
        let Some(links) = self.shared.links.upgrade() else { return };

        let delay = Rc::new(ClientDelay::starting(Instant::now()));
        let (shared, delay_of_task) = (self.shared.clone(), delay.clone());
        let task = links.spawn(async move {
            let admitted = shared.admit(conn, stream, from, &delay_of_task);
            if let Err(error) = future::or(admitted, delay_of_task.time_out::<L>()).await {
                shared.report(from, &error).await;
            }
        });
        self.pending.push(Pending { task, from: from.ip(), delay });
    }
}

impl<L: EventLoop> Shared<L> {
    async fn admit(
        &self,
        conn: Conn,
        stream: TcpStream,
        from: SocketAddr,
        delay: &ClientDelay,
    ) -> io::Result<()> {
        let mut stream = L::stream(stream)?;
        // If the system refuses the option, the handshake is only slower.
        let _ = L::set_nodelay(&stream);
        let set_busy = |is_busy| delay.set_paused(is_busy, Instant::now());
        let (session, admission) = self.server.clone().accept(&mut stream, set_busy).await?;

        if let Some((links, slot)) = Links::wait_for_place(&self.links, Port::Http, &self.slots).await {
            let inbox = self.inbox.clone();
            let opening = async move {
                // This fails only when the driver is gone.
                let _ = inbox.conn(conn, ConnArrival::Accepted { from }).await;
                Ok((stream, slot))
            };
            links.open_with(conn, opening, Some((session, admission)));
        }
        Ok(())
    }

    /// Reports why a client was refused. A client that only goes away, as a TCP health check does, is not worth a line.
    async fn report(&self, from: SocketAddr, error: &io::Error) {
        let now = Instant::now();
        if error.kind() == io::ErrorKind::InvalidData && now >= self.next_report.get() {
            self.next_report.set(now + limits::TLS_REPORT_INTERVAL);
            let why = format!("TLS handshake with {}: {error}", canonical(from));
            let _ = self.inbox.put(Arrival::AcceptFailed { port: Port::Http, why }).await;
        }
    }
}

/// Whether another handshake fits. For that, the host with the most handshakes may lose its slowest one, so that one host cannot
/// displace the slow clients of others. A burst of prompt clients loses none.
fn make_room(pending: &mut Vec<Pending>, limit: usize, now: Instant) -> bool {
    pending.retain(|one| !one.task.is_finished());
    if pending.len() < limit {
        return true;
    }

    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for one in &*pending {
        *counts.entry(one.from).or_default() += 1;
    }
    let ranks = pending.iter().enumerate().map(|(at, one)| (counts[&one.from], one.delay.total(now), at));
    match ranks.max() {
        Some((_, delay, at)) if delay >= limits::TLS_HANDSHAKE_STALLED => {
            pending.swap_remove(at);
            true
        }
        _ => false,
    }
}

/// The time for which a handshake has waited for its client. The queue of a busy server is not the client's fault.
struct ClientDelay {
    earlier: Cell<Duration>,
    running_since: Cell<Option<Instant>>,
}

impl ClientDelay {
    fn starting(now: Instant) -> ClientDelay {
        ClientDelay { earlier: Cell::default(), running_since: Cell::new(Some(now)) }
    }

    fn total(&self, now: Instant) -> Duration {
        self.earlier.get() + now.saturating_duration_since(self.running_since.get().unwrap_or(now))
    }

    fn set_paused(&self, is_paused: bool, now: Instant) {
        self.earlier.set(self.total(now));
        self.running_since.set((!is_paused).then_some(now));
    }

    async fn time_out<L: EventLoop>(&self) -> io::Result<()> {
        while let Some(left) = limits::TLS_HANDSHAKE_TIME.checked_sub(self.total(Instant::now())) {
            // The time that is left does not shrink during a pause, and may be very short.
            L::sleep(left.max(limits::TLS_HANDSHAKE_STALLED)).await;
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_executor::LocalExecutor;

    #[test]
    fn full_listener_evicts_only_a_stalled_handshake_of_the_busiest_host() {
        let executor = LocalExecutor::new();
        let start = Instant::now();
        let at = |steps: u32| start + limits::TLS_HANDSHAKE_STALLED * steps;
        let handshake = |host: u8, since| Pending {
            task: executor.spawn(future::pending()),
            from: [10, 0, 0, host].into(),
            delay: Rc::new(ClientDelay::starting(at(since))),
        };
        let mut pending = vec![handshake(1, 0), handshake(2, 0), handshake(2, 5)];
        pending[1].delay.set_paused(true, start);

        assert!(make_room(&mut pending, 4, at(5)));
        assert!(!make_room(&mut pending, 3, at(5)), "one waits for the server, and one is new");
        assert!(make_room(&mut pending, 3, at(6)));

        let delays: Vec<Duration> = pending.iter().map(|one| one.delay.total(at(6))).collect();
        assert_eq!(delays, [at(6) - start, Duration::ZERO]);
    }
}

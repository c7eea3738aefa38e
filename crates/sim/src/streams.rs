//! TCP connections of the world: this part moves the bytes and tells both ends what their kernels would report.

use crate::connections::{ConnId, Next, Receiver, Side};
use crate::host;
use crate::network::HostId;
use crate::world::{Scheduled, Watcher, World};
use std::net::SocketAddr;
use villein_core::io::{Input, StreamEvent, StreamId, StreamOp};
use villein_core::time::Duration;

/// Interval at which a kernel repeats a piece that does not get through.
const RETRY: Duration = Duration::from_secs(1);

/// Time after which the kernel gives up (Linux: six repetitions of the opening).
const PATIENCE: Duration = Duration::from_secs(127);

const REFUSED: &str = "connect: connection refused";
pub(crate) const RESET: &str = "connection reset by peer";
const TIMED_OUT: &str = "connection timed out";

impl World {
    pub(crate) fn perform_on(&mut self, host: HostId, stream: StreamId, op: StreamOp<'_>) {
        if let StreamOp::Connect { to } = op {
            // No answer comes from an address without a host; the node has its own timeout.
            if let Some(to) = self.host_at(to) {
                let conn = self.connections.open(host, stream, to);
                self.push(conn, 0);
            }
            return;
        }
        let Some((conn, side)) = self.connections.find(host, stream) else { return };
        let Some((end, _)) = self.connections.ends(conn, side) else { return };
        match op {
            StreamOp::Write(bytes) => end.write(bytes),
            StreamOp::Close => end.finish(),
            StreamOp::Abort => return self.abort(conn, side),
            StreamOp::Connect { .. } => return,
        }
        self.push(conn, side);
        if op == StreamOp::Close {
            self.connections.close(conn, side);
        }
    }

    /// Drops all connections of a process that ends. The peers are notified, unless the host has no power.
    pub(crate) fn abandon(&mut self, host: HostId) {
        for (conn, side) in self.connections.of(host) {
            if self.hosts[host.index()].is_dark {
                self.connections.close(conn, side);
            } else {
                self.abort(conn, side);
            }
        }
    }

    /// Drops the connection at one side, and notifies the other side if the network lets the message through.
    fn abort(&mut self, conn: ConnId, side: Side) {
        let Some((end, other)) = self.connections.ends(conn, side) else { return };
        end.forget();
        let (from, to) = (end.host, other.host);
        self.connections.close(conn, side);
        self.break_off(conn, 1 - side, (from, to), RESET);
    }

    /// Notifies both sides that the connection is broken, as when a firewall has forgotten it.
    fn reset(&mut self, conn: ConnId) {
        for side in [0, 1] {
            self.agenda.plan(self.now, Scheduled::Break(conn, side, RESET));
        }
    }

    /// Sends the message that a connection is broken.
    fn break_off(&mut self, conn: ConnId, side: Side, (from, to): (HostId, HostId), words: &'static str) {
        if let Some(at) = self.network.push(self.now, from, to) {
            self.agenda.plan(at, Scheduled::Break(conn, side, words));
        }
    }

    /// Sends the next piece of a side, unless one is on its way already.
    fn push(&mut self, conn: ConnId, side: Side) {
        let Some((end, other)) = self.connections.ends(conn, side) else { return };
        if end.is_moving || end.next() == Next::Nothing {
            return;
        }
        end.is_moving = true;
        let target = &self.hosts[other.host.index()];
        let arrival = if target.is_dark { None } else { self.network.push(self.now, end.host, other.host) };
        if let Some(at) = arrival {
            end.stuck = None;
            return self.agenda.plan(at, Scheduled::Arrival(conn, side));
        }
        let since = *end.stuck.get_or_insert(self.now);
        if self.now.since(since) < PATIENCE {
            self.agenda.plan(self.now + RETRY, Scheduled::Retry(conn, side));
        } else {
            end.forget();
            self.agenda.plan(self.now, Scheduled::Break(conn, side, TIMED_OUT));
        }
    }

    /// Tries again to send the next piece.
    pub(crate) fn retry(&mut self, conn: ConnId, side: Side) {
        if let Some((end, _)) = self.connections.ends(conn, side) {
            end.is_moving = false;
            self.push(conn, side);
        }
    }

    /// Handles the arrival of the next piece that `side` sent.
    pub(crate) fn on_arrival(&mut self, conn: ConnId, side: Side, watch: &mut impl Watcher) {
        let Some((end, other)) = self.connections.ends(conn, side) else { return };
        end.is_moving = false;
        let (from, to) = (end.host, other.host);
        match end.next() {
            Next::Nothing => {}
            Next::Opening if side == 0 => {
                end.take_opening();
                if self.hosts[to.index()].node.is_some() {
                    other.call();
                    self.push(conn, 1);
                    self.agenda.plan(self.now, Scheduled::Call(conn));
                } else {
                    self.break_off(conn, 0, (to, from), REFUSED);
                }
            }
            Next::Opening => {
                end.take_opening();
                let ear = other.ear;
                self.deliver_event(to, ear, StreamEvent::Connected, watch);
            }
            Next::Bytes(waiting) => {
                let Some(length) = self.network.piece(self.now, from, to, waiting) else {
                    return self.reset(conn);
                };
                let bytes = end.take(length);
                let ear = other.ear;
                if ear == Receiver::Closed {
                    end.forget();
                    return self.break_off(conn, side, (to, from), RESET);
                }
                self.deliver_event(to, ear, StreamEvent::Data(&bytes), watch);
            }
            Next::End => {
                end.take_end();
                let ear = other.ear;
                self.deliver_event(to, ear, StreamEvent::End, watch);
            }
        }
        self.push(conn, side);
    }

    /// Lets the process accept a connection.
    pub(crate) fn on_call(&mut self, conn: ConnId, watch: &mut impl Watcher) {
        let Some((end, caller)) = self.connections.ends(conn, 1) else { return };
        if end.ear != Receiver::Called {
            return;
        }
        let (host, caller) = (end.host, host::addr(caller.host));
        let accepted = &mut self.hosts[host.index()].accepted;
        *accepted += 1;
        // Each connection comes from a port of its own.
        let from = SocketAddr::new(caller.ip(), 32_768 + (*accepted % 28_000) as u16);
        let stream = StreamId::accepted(*accepted);
        self.connections.accept(conn, stream);
        self.deliver_event(host, Receiver::Open(stream), StreamEvent::Accepted { from }, watch);
    }

    /// Notifies one side that the connection is broken.
    pub(crate) fn on_break(&mut self, conn: ConnId, side: Side, why: &str, watch: &mut impl Watcher) {
        let Some((end, _)) = self.connections.ends(conn, side) else { return };
        end.forget();
        let (host, ear) = (end.host, end.ear);
        self.connections.close(conn, side);
        self.deliver_event(host, ear, StreamEvent::Failed(why), watch);
    }

    fn deliver_event(
        &mut self,
        host: HostId,
        ear: Receiver,
        event: StreamEvent<'_>,
        watch: &mut impl Watcher,
    ) {
        if let Receiver::Open(id) = ear {
            self.give(host, Input::Stream { id, event }, watch);
        }
    }
}

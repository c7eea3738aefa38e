//! The addresses on which the ports of this host's services listen, according to the kernel.
//!
//! The default check needs them, and `status` compares them with the address that clients are given, whatever the check is.
//! Invariant: all checks that start at the same time share one query.

use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use std::net::IpAddr;
use villein_config::entry::check::listeners;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus};

/// Shortest pause between two queries for the listening sockets that no check needs. They only feed a warning.
const LISTENERS_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Listeners {
    /// The ports that are asked for.
    ports: Vec<u16>,
    /// The latest query, until it is answered.
    awaited: Option<ChildId>,
    queried_at: Option<Instant>,
    /// Output of the last query that was answered.
    output: Vec<u8>,
}

impl Listeners {
    /// Sets the ports. A query that is under way may lack some, so no further check joins it.
    pub(super) fn watch(&mut self, ports: Vec<u16>) {
        if ports.iter().any(|port| !self.ports.contains(port)) {
            self.queried_at = None;
        }
        self.ports = ports;
    }

    /// Starts a query, or joins one that has just started.
    pub(super) fn query(&mut self, owner: ChildOwner, cx: &mut Cx<'_>) -> ChildId {
        let now = cx.clock.now;
        if let Some(id) = self.awaited.filter(|_| self.queried_at == Some(now)) {
            return id;
        }

        let id = cx.ids.new_child(owner);
        cx.out.list_listeners(id, self.ports.clone());
        self.awaited = Some(id);
        self.queried_at = Some(now);
        id
    }

    /// Starts a query if the last one is old. It needs no deadline, because the checks cause ticks.
    pub(super) fn refresh(&mut self, cx: &mut Cx<'_>) {
        let is_old = self.queried_at.is_none_or(|at| at + LISTENERS_PAUSE <= cx.clock.now);
        if is_old && !self.ports.is_empty() {
            self.query(ChildOwner::Health, cx);
        }
    }

    /// Handles the exit of a child, which may be the query.
    pub(super) fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8]) {
        if self.awaited.take_if(|awaited| *awaited == id).is_some() {
            self.output = if *status == ChildStatus::Exited(0) { output.to_vec() } else { Vec::new() };
        }
    }

    /// The addresses on which a port listens, unless one of them serves `own`. A port without any socket may be forwarded
    /// by the firewall.
    pub(super) fn elsewhere(&self, port: u16, own: IpAddr) -> Vec<IpAddr> {
        let (all, own) = (listeners(&self.output, port), own.to_canonical());
        let serves = |ip: &IpAddr| *ip == own || ip.is_unspecified() && ip.is_ipv4() == own.is_ipv4();
        if all.iter().any(serves) { Vec::new() } else { all }
    }
}

//! Sockets that are bound after the start: HTTP and DNS addresses that were in use or missing, and gossip ports at a new private
//! address.
//!
//! A thread opens them and passes them to the driver. Invariant: the agent is notified only after the driver has the
//! socket.

use crate::inbox::{Arrival, Sender};
use crate::limits;
use crate::net::bind::{self, BindError, Listeners};
use crate::net::fd_store;
use crate::net::sockets::{Late, Sockets};
use crate::port::Port;
use std::io;
use std::sync::mpsc;
use std::thread;
use villein_model::io::Socket;

/// Way to the driver.
#[derive(Clone, Debug)]
pub(crate) struct Rebinder {
    pub(crate) sockets: mpsc::Sender<Late>,
    pub(crate) inbox: Sender,
}

/// A protocol without which the agent still runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Optional {
    Http,
    Consul,
    /// One of those two, with TLS.
    Tls {
        is_consul: bool,
    },
    Dns,
}

/// An address for such a protocol that another program has, or that this host does not have yet.
#[derive(Debug)]
pub(crate) struct Taken {
    pub(crate) port: Optional,
    pub(crate) addr: String,
    /// The message for the operator.
    pub(crate) why: String,
}

impl Taken {
    /// `Err` is the message of any other error, because that would not go away by itself.
    pub(crate) fn of(port: Optional, addr: &str, error: BindError) -> Result<Taken, String> {
        match error.kind {
            Some(io::ErrorKind::AddrInUse | io::ErrorKind::AddrNotAvailable) => {
                Ok(Taken { port, addr: addr.to_owned(), why: error.message })
            }
            _ => Err(error.message),
        }
    }

    fn open(&self) -> Option<Late> {
        let mut sockets = none();
        match self.port {
            Optional::Dns => {
                sockets.answer_dns(bind::dns(&self.addr).ok()?.0);
                fd_store::store(&sockets);
            }
            Optional::Http => sockets.answer_http(vec![bind::clients(&self.addr).ok()?.listener]),
            Optional::Tls { is_consul } => {
                let listener = bind::clients(&self.addr).ok()?.listener;
                return Some(Late::Tls { listener, address: self.addr.clone(), is_consul });
            }
            Optional::Consul => return Some(Late::Consul(bind::clients(&self.addr).ok()?.listener)),
        }
        Some(Late::Sockets(sockets))
    }
}

fn none() -> Sockets {
    Sockets { udp: Vec::new(), tcp: Vec::new(), memberships: Vec::new() }
}

impl Rebinder {
    /// Hands over the sockets that replace those for gossip. The arrival that tells the agent must follow.
    pub(crate) fn replace_gossip_sockets(&self, Listeners { udp, tcp, .. }: Listeners) {
        let sockets =
            Sockets { udp: vec![(Socket::Gossip, udp)], tcp: vec![(Port::Gossip, tcp.into())], ..none() };
        // This fails only when the agent has ended.
        let _ = self.sockets.send(Late::Sockets(sockets));
    }

    /// Hands over a socket that [`Sockets`] has no place for, before the agent's first turn.
    pub(crate) fn add(&self, socket: Late) {
        let _ = self.sockets.send(socket);
    }

    /// Tells the agent of a port that is taken, and tries it until it is free.
    pub(crate) fn wait_for(self, taken: Taken) -> io::Result<()> {
        let wait = move || {
            let report = |is_open, line| {
                self.inbox.put_blocking(Arrival::Listening { addr: taken.addr.clone(), is_open, line }).ok()
            };
            report(
                false,
                format!("{}; the agent continues without this listener and keeps retrying", taken.why),
            )?;
            let sockets = loop {
                thread::sleep(limits::PORT_RETRY);
                if let Some(sockets) = taken.open() {
                    break sockets;
                }
            };
            self.sockets.send(sockets).ok()?;
            let what = match taken.port {
                Optional::Http => "HTTP",
                Optional::Tls { is_consul: false } => "HTTPS",
                Optional::Consul | Optional::Tls { is_consul: true } => "the Consul API",
                Optional::Dns => "DNS",
            };
            report(true, format!("{what} is now listening on {}", taken.addr))
        };
        // The address may be a name, and the system's resolver needs a stack of the usual size.
        thread::Builder::new().name("port".to_owned()).spawn(wait).map(drop)
    }
}

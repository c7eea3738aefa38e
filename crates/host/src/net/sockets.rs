//! The bound sockets of an agent, as a runtime gets them.

use crate::net::bind::Listeners;
use crate::net::listener::Listener;
use crate::net::multicast::{Membership, Pair};
use crate::port::Port;
use std::net::UdpSocket;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use villein_model::io::Socket;

/// Bound, non-blocking sockets.
#[derive(Debug)]
pub struct Sockets {
    /// Sockets for datagrams.
    pub udp: Vec<(Socket, UdpSocket)>,
    /// Listening sockets for connections.
    pub tcp: Vec<(Port, Listener)>,
    /// Multicast memberships of the sockets of discovery.
    pub memberships: Vec<Membership>,
}

/// Sockets that reach the event loop through the driver.
#[derive(Debug)]
pub(crate) enum Late {
    /// They were opened after the start.
    Sockets(Sockets),
    /// [`Port`] has no variant for the Consul API.
    Consul(Listener),
    /// A socket whose clients must use TLS, with its address as the settings name it.
    Tls { listener: Listener, address: String, is_consul: bool },
    /// The connection to the program that embeds the agent.
    Client(UnixStream),
}

impl Sockets {
    /// Collects the sockets of an agent. `multicast` is empty without discovery.
    pub fn new(gossip: Listeners, rpc: impl Into<Listener>, multicast: Vec<Pair>) -> Sockets {
        let mut udp = vec![(Socket::Gossip, gossip.udp)];
        let mut memberships = Vec::new();
        for pair in multicast {
            udp.extend(pair.sockets.map(|(via, socket)| (Socket::Mdns(via), socket)));
            memberships.push(pair.membership);
        }
        Sockets { udp, tcp: vec![(Port::Gossip, gossip.tcp.into()), (Port::Rpc, rpc.into())], memberships }
    }

    /// Adds the sockets on which resolvers ask for names.
    pub fn answer_dns(&mut self, listeners: Listeners) {
        self.udp.push((Socket::Dns, listeners.udp));
        self.tcp.push((Port::Dns, listeners.tcp.into()));
    }

    /// Adds another socket for RPC clients.
    pub fn answer_rpc(&mut self, listener: Listener) {
        self.tcp.push((Port::Rpc, listener));
    }

    /// Adds the sockets for HTTP clients.
    pub fn answer_http(&mut self, listeners: Vec<Listener>) {
        self.tcp.extend(listeners.into_iter().map(|listener| (Port::Http, listener)));
    }

    pub(crate) fn descriptors(&self) -> Vec<RawFd> {
        let udp = self.udp.iter().map(|(_, socket)| socket.as_raw_fd());
        udp.chain(self.tcp.iter().map(|(_, listener)| listener.as_raw_fd())).collect()
    }
}

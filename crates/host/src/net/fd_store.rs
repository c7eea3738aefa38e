//! The DNS sockets in systemd's file descriptor store (`sd_notify(3)`, `sd_listen_fds(3)`).
//!
//! systemd holds a copy of the sockets from the exit of one agent to the start of the next, so queries wait in the
//! kernel instead of being refused. It closes them when the service stops.
//!
//! Invariant: the store has only the sockets of the last agent that started. Every start empties it first, so a start
//! that fails, or that has another `dns_addr`, leaves no port open that nobody reads.

use crate::limits;
use crate::net::bind::{self, BindError, Listeners};
use crate::net::sockets::Sockets;
use crate::os::notify;
use crate::port::Port;
use socket2::{Socket as Raw, Type};
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use villein_model::io::Socket;

/// Name of all sockets in the store. Later releases look for it too.
const NAME: &str = "villein-dns";

/// The sockets that the previous agent has stored. Those that are not reused are closed with this.
#[derive(Debug)]
pub(crate) struct Inherited {
    sockets: Vec<Raw>,
    /// Whether systemd may still hold copies of any.
    was_stored: bool,
}

impl Inherited {
    /// Takes the sockets out of the store. Only the first call in a process finds any.
    pub(crate) fn take() -> Inherited {
        static IS_TAKEN: AtomicBool = AtomicBool::new(false);
        if IS_TAKEN.swap(true, Ordering::Relaxed) {
            return Inherited { sockets: Vec::new(), was_stored: false };
        }
        let passed = sd_notify::listen_fds_with_names().into_iter().flatten();
        #[expect(unsafe_code, reason = "a descriptor that systemd has passed is known by its number only")]
        // SAFETY: the library has checked that the descriptor is open and meant for this process. No other code looks
        // for this name, and `IS_TAKEN` lets this run once.
        let own = |(number, _)| unsafe { Raw::from_raw_fd(number) };
        let sockets: Vec<Raw> = passed.filter(|(_, name)| name == NAME).map(own).collect();
        if !sockets.is_empty() {
            clear();
        }
        Inherited { was_stored: !sockets.is_empty() || notify::has_restarted(), sockets }
    }

    /// Gives each address its sockets, and closes the others.
    pub(crate) fn split(mut self, texts: impl IntoIterator<Item = String>) -> Vec<(String, Inherited)> {
        let part = |text: String| {
            let addr = if self.sockets.is_empty() { None } else { wanted(&text) };
            let own = self
                .sockets
                .extract_if(.., |socket| socket.local_addr().is_ok_and(|found| found.as_socket() == addr));
            (text, Inherited { sockets: own.collect(), was_stored: self.was_stored })
        };
        texts.into_iter().map(part).collect()
    }

    /// Does what [`bind::try_dns`] does, but reuses the sockets if they have this address.
    pub(crate) fn listen(self, text: &str) -> Result<(Listeners, String), BindError> {
        let (attempts, pause) = limits::STORE_RELEASE;
        let attempts = if self.was_stored { attempts } else { 0 };
        if let Some(listeners) = wanted(text).and_then(|addr| self.at(addr)) {
            return Ok((listeners, text.to_owned()));
        }
        // The new address may overlap the old one, and systemd closes its copies in the background.
        for _ in 0..attempts {
            match bind::try_dns(text) {
                Err(BindError { kind: Some(io::ErrorKind::AddrInUse), .. }) => thread::sleep(pause),
                result => return result,
            }
        }
        bind::try_dns(text)
    }

    /// Both sockets, if they are bound to this address.
    fn at(mut self, addr: SocketAddr) -> Option<Listeners> {
        let mut take = |kind: Type| {
            let place = self.sockets.iter().position(|socket| {
                socket.r#type().is_ok_and(|found| found == kind)
                    && socket.local_addr().is_ok_and(|found| found.as_socket() == Some(addr))
            })?;
            // Old versions of systemd clear the flag when they pass a descriptor.
            Some(self.sockets.swap_remove(place)).filter(|socket| socket.set_nonblocking(true).is_ok())
        };
        let (udp, tcp) = (UdpSocket::from(take(Type::DGRAM)?), TcpListener::from(take(Type::STREAM)?));
        Some(Listeners { udp, tcp, port: addr.port() })
    }
}

/// Has systemd close its copies.
pub(crate) fn clear() {
    send("FDSTOREREMOVE=1", &[]);
}

/// Stores the DNS sockets among these, if there are any.
pub(crate) fn store(sockets: &Sockets) {
    let udp = sockets.udp.iter().filter(|(role, _)| *role == Socket::Dns).map(|(_, udp)| udp.as_raw_fd());
    let tcp = sockets.tcp.iter().filter(|(port, _)| *port == Port::Dns).map(|(_, tcp)| tcp.as_raw_fd());
    let descriptors: Vec<RawFd> = udp.chain(tcp).collect();
    if !descriptors.is_empty() {
        send("FDSTORE=1", &descriptors);
    }
}

/// The address that new sockets would get. A port alone means both address families, or IPv4 if there is no IPv6.
fn wanted(text: &str) -> Option<SocketAddr> {
    let (_, _, addrs) = bind::client_addrs(text).ok()?;
    addrs.into_iter().find(|addr| !addr.ip().is_unspecified() || bind::is_here(addr.ip()).is_ok())
}

/// A failure is ignored: the agent works without the store, and it logs by itself if the manager is unreachable.
fn send(request: &str, descriptors: &[RawFd]) {
    if let Some(manager) = notify::service_manager() {
        manager.send(&format!("{request}\nFDNAME={NAME}\n"), descriptors);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// New sockets as if they were inherited, and their port.
    fn inherited(text: &str) -> (Inherited, u16) {
        let (Listeners { udp, tcp, port }, _) = bind::dns(text).expect("there is a free port");
        (Inherited { sockets: vec![tcp.into(), udp.into()], was_stored: true }, port)
    }

    #[test]
    fn inherited_socket_keeps_pending_query() {
        let (sockets, port) = inherited("127.0.0.1:0");
        let text = format!("127.0.0.1:{port}");
        let client = UdpSocket::bind("127.0.0.1:0").expect("there is a free port");
        client.send_to(b"query", &text).expect("it is sent");
        let (listeners, shown) = sockets.listen(&text).expect("they are reused");
        assert_eq!((listeners.port, shown), (port, text));
        listeners.udp.set_nonblocking(false).expect("a socket takes it");
        listeners.udp.set_read_timeout(Some(std::time::Duration::from_mins(1))).expect("a socket takes it");
        assert_eq!(listeners.udp.recv(&mut [0; 9]).expect("it has waited"), 5);
    }

    #[test]
    fn sockets_at_another_address_are_replaced() {
        let (sockets, port) = inherited("127.0.0.1:0");
        let text = format!("127.0.0.2:{port}");
        let (Listeners { udp, tcp, .. }, _) = sockets.listen(&text).expect("the address is free");
        for addr in [udp.local_addr(), tcp.local_addr()] {
            assert_eq!(addr.expect("it is bound").to_string(), text);
        }
    }

    #[test]
    fn single_socket_is_not_reused() {
        let (mut sockets, port) = inherited("127.0.0.1:0");
        sockets.sockets.pop();
        assert!(sockets.at(([127, 0, 0, 1], port).into()).is_none());
    }
}

//! Opens the listening sockets: the RPC port, and the ports for gossip and DNS, each for TCP and UDP (agent.md 4.3, 5.1).
//!
//! Errors are complete messages for the operator. Every socket is non-blocking, so any runtime can use it.

use crate::limits;
use crate::net::address::HostPort;
use crate::net::listener::{Listener, UNIX};
use crate::net::resolve::lookup;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{RcvBufForce, TcpMaxSeg};
use socket2::{Domain, Protocol, SockAddr, SockRef, Socket as Raw, TcpKeepalive, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use villein_rpc::system::os_words;

/// Established connections that may wait to be accepted.
const BACKLOG: i32 = 1024;

/// Sockets that listen on one address and port.
#[derive(Debug)]
pub struct Listeners {
    /// Socket for packets.
    pub udp: UdpSocket,
    /// Listener for streams.
    pub tcp: TcpListener,
    /// Port of both sockets.
    pub port: u16,
}

/// Returns the parsed address of a port for clients, its port, and the addresses to try.
pub(crate) fn client_addrs(text: &str) -> Result<(HostPort, u16, Vec<SocketAddr>), String> {
    let parsed = HostPort::parse(text)?;
    let port = parsed.needed_port(text)?;
    if parsed.host.is_empty() {
        // Listen in both address families, or in the only one that the machine has.
        let hosts = vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
        return Ok((parsed, port, hosts));
    }
    let addrs = lookup(&parsed.host, port)?;
    let ipv4 = addrs.iter().find(|addr| addr.is_ipv4());
    // The socket address also holds the zone of a link-local address.
    let hosts = ipv4.or(addrs.first()).copied().into_iter().collect();
    Ok((parsed, port, hosts))
}

/// Listener for clients, of whatever protocol.
#[derive(Debug)]
pub(crate) struct Clients {
    /// The listening socket.
    pub listener: Listener,
    /// Its address as it is shown.
    pub shown: String,
    /// Whether only programs on this machine can reach it.
    pub is_local: bool,
}

/// Listens for clients on TCP, or on a Unix socket whose path stands behind `unix:`.
pub(crate) fn clients(text: &str) -> Result<Clients, String> {
    try_clients(text).map_err(|error| error.message)
}

/// Failure to listen on an address.
#[derive(Debug, Default)]
pub(crate) struct BindError {
    /// The message for the operator.
    pub(crate) message: String,
    /// Kind of the error, if binding a TCP or UDP socket has failed.
    pub(crate) kind: Option<io::ErrorKind>,
}

impl From<String> for BindError {
    fn from(message: String) -> BindError {
        BindError { message, kind: None }
    }
}

/// [`clients`] with a typed error.
pub(crate) fn try_clients(text: &str) -> Result<Clients, BindError> {
    if let Some(path) = text.strip_prefix(UNIX) {
        let listener = Listener::unix(Path::new(path))?;
        return Ok(Clients { listener, shown: text.to_owned(), is_local: true });
    }
    let (listener, shown, is_local) = tcp_for_clients(text)?;
    Ok(Clients { listener: listener.into(), shown, is_local })
}

pub(crate) fn tcp_for_clients(text: &str) -> Result<(TcpListener, String, bool), BindError> {
    let (parsed, port, hosts) = client_addrs(text).map_err(|why| format!("listen tcp: {why}"))?;
    let mut refused = BindError::default();
    for addr in hosts {
        match tcp(addr).and_then(enable_keepalive) {
            Ok(listener) => {
                let port = port_of(listener.local_addr());
                let shown =
                    if parsed.host.is_empty() { format!(":{port}") } else { host_port(&parsed.host, port) };
                return Ok((listener, shown, addr.ip().is_loopback()));
            }
            Err(error) => {
                let addr = if parsed.host.is_empty() { format!(":{port}") } else { addr.to_string() };
                let message = format!("listen tcp {addr}: bind: {}", os_words(&error));
                refused = BindError { message, kind: Some(error.kind()) };
                // Another program has the port in at least one address family. Listening in the other one alone is not
                // what the operator asked for.
                if error.kind() == io::ErrorKind::AddrInUse {
                    break;
                }
            }
        }
    }
    Err(refused)
}

/// Listens for gossip on TCP and UDP. Port 0 means any port that is free for both.
pub(crate) fn gossip(ip: IpAddr, port: u16) -> Result<Listeners, String> {
    let listeners = both(SocketAddr::new(ip, port)).inspect(|listeners| {
        // The listener announces its size to each peer, so it holds in both directions. Without it most paths work as well.
        if !ip.is_loopback() {
            let _ = setsockopt(&listeners.tcp, TcpMaxSeg, &limits::SEGMENT);
        }
    });
    listeners.map_err(|Refused { transport, addr, error }| {
        let (lower, port, why) = (transport.to_lowercase(), addr.port(), os_words(&error));
        format!(
            "Failed to start {transport} listener on \"{ip}\" port {port}: listen {lower} {addr}: bind: {why}"
        )
    })
}

/// Listens for resolvers. Also returns the address as it is shown. `Err` names the setting and the remedy.
pub(crate) fn dns(text: &str) -> Result<(Listeners, String), String> {
    try_dns(text).map_err(|error| error.message)
}

/// [`dns`] with a typed error.
pub(crate) fn try_dns(text: &str) -> Result<(Listeners, String), BindError> {
    let failed =
        |why: String, remedy: &str| format!("Cannot serve DNS on '{text}': {why} (set dns_addr to {remedy})");
    let another = "another address, such as 127.0.0.1:7353";
    let (parsed, _, hosts) = client_addrs(text).map_err(|why| failed(why, another))?;
    let mut refused = BindError::default();
    for addr in hosts {
        match both(addr) {
            Ok(listeners) => {
                let (host, port) = (&parsed.host, listeners.port);
                let shown = if host.is_empty() { format!(":{port}") } else { host_port(host, port) };
                return Ok((listeners, shown));
            }
            Err(Refused { transport, addr, error }) => {
                let why = format!("listen {} {addr}: bind: {}", transport.to_lowercase(), os_words(&error));
                let remedy = match error.kind() {
                    io::ErrorKind::PermissionDenied => "a port of 1024 or higher, such as 7353",
                    _ => another,
                };
                refused = BindError { message: failed(why, remedy), kind: Some(error.kind()) };
                if error.kind() == io::ErrorKind::AddrInUse {
                    break;
                }
            }
        }
    }
    Err(refused)
}

/// A socket that could not be bound.
struct Refused {
    transport: &'static str,
    addr: SocketAddr,
    error: io::Error,
}

/// Listens on TCP and UDP. Port 0 means any port that is free for both.
fn both(addr: SocketAddr) -> Result<Listeners, Refused> {
    let mut attempt = 1;
    loop {
        let tcp = tcp(addr).map_err(|error| Refused { transport: "TCP", addr, error })?;
        let port = port_of(tcp.local_addr());
        let mut found = addr;
        found.set_port(port);
        match udp(found) {
            Ok(udp) => return Ok(Listeners { udp, tcp, port }),
            Err(_) if addr.port() == 0 && attempt < limits::PORT_ATTEMPTS => attempt += 1,
            Err(error) => return Err(Refused { transport: "UDP", addr: found, error }),
        }
    }
}

/// Checks that this machine has an address. It binds a free port, so it takes no port that another program needs.
pub(crate) fn is_here(ip: IpAddr) -> io::Result<()> {
    udp(SocketAddr::new(ip, 0)).map(drop)
}

/// Turns on TCP keepalive. Accepted connections inherit it from their listener, so that a client that vanishes does not
/// keep its place for ever.
fn enable_keepalive(listener: TcpListener) -> io::Result<TcpListener> {
    let (after, pause, attempts) = limits::KEEPALIVE;
    let keepalive = TcpKeepalive::new().with_time(after).with_interval(pause).with_retries(attempts);
    SockRef::from(&listener).set_tcp_keepalive(&keepalive)?;
    Ok(listener)
}

fn tcp(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = Raw::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    prepare(&socket, addr)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn udp(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Raw::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
    // Root gets the whole size; for other users `net.core.rmem_max` is the limit.
    if setsockopt(&socket, RcvBufForce, &limits::UDP_RECEIVE_BUFFER).is_err() {
        socket.set_recv_buffer_size(limits::UDP_RECEIVE_BUFFER)?;
    }
    prepare(&socket, addr)?;
    Ok(socket.into())
}

fn prepare(socket: &Raw, addr: SocketAddr) -> io::Result<()> {
    if addr.is_ipv6() {
        // The unspecified IPv6 address also accepts IPv4.
        socket.set_only_v6(!addr.ip().is_unspecified())?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&SockAddr::from(addr))
}

fn port_of(addr: io::Result<SocketAddr>) -> u16 {
    addr.expect("a bound socket has an address").port()
}

fn host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::alone::alone;
    use std::net::TcpStream;

    #[test]
    fn free_port_is_shared_by_tcp_and_udp() {
        let gossip = gossip(IpAddr::from([127, 0, 0, 1]), 0).expect("there are free ports");
        assert_ne!(gossip.port, 0);
        assert_eq!(port_of(gossip.udp.local_addr()), gossip.port);
        assert_eq!(port_of(gossip.tcp.local_addr()), gossip.port);
        let most = std::fs::read_to_string("/proc/sys/net/core/rmem_max").expect("every kernel says it");
        let most: usize = most.trim().parse().expect("it is a number");
        let buffer = SockRef::from(&gossip.udp).recv_buffer_size().expect("a socket has one");
        assert!(buffer >= limits::UDP_RECEIVE_BUFFER.min(most), "{buffer}");
    }

    #[test]
    fn taken_port_is_named() {
        alone(|| {
            let ip = IpAddr::from([127, 0, 0, 1]);
            let first = gossip(ip, 0).expect("there are free ports");
            let port = first.port;
            let expected = format!(
                "Failed to start TCP listener on \"127.0.0.1\" port {port}: listen tcp 127.0.0.1:{port}: bind: address already in use"
            );
            assert_eq!(gossip(ip, port).map(|gossip| gossip.port), Err(expected));
            drop(first.tcp);
            let expected = format!(
                "Failed to start UDP listener on \"127.0.0.1\" port {port}: listen udp 127.0.0.1:{port}: bind: address already in use"
            );
            assert_eq!(gossip(ip, port).map(|gossip| gossip.port), Err(expected));
        });
    }

    #[test]
    fn foreign_address_is_refused() {
        let expected = "Failed to start TCP listener on \"192.0.2.1\" port 7946: listen tcp 192.0.2.1:7946: bind: cannot assign requested address";
        assert_eq!(
            gossip(IpAddr::from([192, 0, 2, 1]), 7946).map(|gossip| gossip.port),
            Err(expected.to_owned())
        );
    }

    #[test]
    fn unusable_dns_address_has_remedy() {
        let (first, shown) = dns("127.0.0.1:0").expect("there are free ports");
        assert_eq!(shown, format!("127.0.0.1:{}", first.port));
        let remedy = "(set dns_addr to another address, such as 127.0.0.1:7353)";
        for (text, why) in [
            (&*shown, &*format!("listen tcp {shown}: bind: address already in use")),
            ("192.0.2.1:7353", "listen tcp 192.0.2.1:7353: bind: cannot assign requested address"),
            ("127.0.0.1", "address 127.0.0.1: missing port in address"),
        ] {
            let refused = format!("Cannot serve DNS on '{text}': {why} {remedy}");
            assert_eq!(dns(text).map(|(_, shown)| shown), Err(refused));
        }
    }

    #[test]
    fn rpc_addresses_parse() {
        let refused = [
            ("127.0.0.1", "listen tcp: address 127.0.0.1: missing port in address"),
            ("127.0.0.1:99999", "listen tcp: address 99999: invalid port"),
            ("::1:7373", "listen tcp: address ::1:7373: missing port in address: write [::1]:7373"),
            ("256.0.0.1:1", "listen tcp: lookup 256.0.0.1: no such host"),
            ("192.0.2.1:7373", "listen tcp 192.0.2.1:7373: bind: cannot assign requested address"),
        ];
        for (text, why) in refused {
            let result = clients(text).map(|bound| bound.shown);
            assert_eq!(result, Err(why.to_owned()), "{text}");
        }
        let (local, shown, is_local) = tcp_for_clients("127.0.0.1:0").expect("there are free ports");
        let port = port_of(local.local_addr());
        assert_eq!((shown, is_local), (format!("127.0.0.1:{port}"), true));
        let (open, shown, is_local) = tcp_for_clients(":0").expect("there are free ports");
        let port = port_of(open.local_addr());
        assert_eq!((shown, is_local), (format!(":{port}"), false));
        TcpStream::connect(("127.0.0.1", port)).expect("every address includes this one");
        // The listener does not wait, and the connection may take a moment to arrive.
        let accepted = loop {
            match open.accept() {
                Ok((accepted, _)) => break accepted,
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
            }
        };
        let accepted = SockRef::from(&accepted);
        assert_eq!(accepted.keepalive().ok(), Some(true));
        assert_eq!(accepted.tcp_keepalive_time().ok(), Some(limits::KEEPALIVE.0));
        let expected = format!("listen tcp :{port}: bind: address already in use");
        assert_eq!(clients(&format!(":{port}")).map(|bound| bound.shown), Err(expected));
    }
}

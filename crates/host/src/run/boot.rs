//! Everything that a runtime needs to run an agent.

pub use crate::net::sockets::Sockets;
pub use crate::port::Port;

use crate::children::events_file;
use crate::driver::console::Console;
use crate::driver::writers::Writers;
use crate::driver::{Driver, signals};
use crate::fs::files;
use crate::fs::recorder::{self, Recording};
use crate::fs::snapshot::Snapshot;
use crate::inbox::{Sender, inbox};
use crate::net::sinks::Sinks;
use crate::os::clock::Clock;
use crate::os::machine;
use crate::run::rebind::Rebinder;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, SocketAddrV6, UdpSocket};
use villein_agent::Agent;
use villein_agent::recording::{Header, RecordedConfig};
use villein_config::Settings;
use villein_config::setup::Setup;
use villein_core::snapshot::Snapshot as SnapshotContents;
use villein_model::io::Socket;
use villein_rpc::system::os_words;

/// An agent that has had no input yet, with its bound, non-blocking sockets.
#[derive(Debug)]
pub struct Boot {
    /// Driver, which needs turns until the agent ends.
    pub driver: Driver,
    /// Sender for every task that reads.
    pub inbox: Sender,
    /// Sockets, which are read for as long as the agent runs.
    pub sockets: Sockets,
}

/// Files that outlast an agent, and receivers of its metrics and log.
#[derive(Debug, Default)]
pub struct Kept {
    /// Content of the snapshot.
    pub known: Vec<u8>,
    /// The snapshot file, open and locked.
    pub snapshot: Option<Snapshot>,
    /// The events file, open and locked.
    pub events: Option<events_file::Known>,
    /// Other receivers of metrics and log lines.
    pub sinks: Sinks,
    /// Recording of all inputs of the agent, and its configuration.
    pub recording: Option<(Recording, RecordedConfig)>,
}

/// Destinations that one UDP socket can reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    socket: Socket,
    ipv6: bool,
}

impl Route {
    /// Makes the route of a bound socket.
    pub fn new(socket: Socket, bound: &UdpSocket) -> io::Result<Route> {
        Ok(Route { socket, ipv6: bound.local_addr()?.is_ipv6() })
    }

    pub(crate) fn is_for(self, socket: Socket) -> bool {
        self.socket == socket
    }

    /// Turns the address `to` into the form that this socket needs. `None` if another socket sends such datagrams:
    /// discovery has one socket for each address family, the others have one for both.
    pub fn takes(self, socket: Socket, to: SocketAddr) -> Option<SocketAddr> {
        if socket != self.socket {
            return None;
        }
        match (to, socket) {
            (_, Socket::Mdns(_)) => (to.is_ipv6() == self.ipv6).then_some(to),
            (SocketAddr::V4(v4), Socket::Gossip | Socket::Dns) if self.ipv6 => {
                Some(SocketAddrV6::new(v4.ip().to_ipv6_mapped(), v4.port(), 0, 0).into())
            }
            _ => Some(to),
        }
    }
}

impl Boot {
    /// Makes an agent that prints to `out` and starts from its snapshot.
    pub fn new(
        settings: Settings,
        sockets: Sockets,
        kept: Kept,
        out: impl Write + Send + 'static,
    ) -> io::Result<Boot> {
        let restored = SnapshotContents::parse(&kept.known, settings.node.rejoin_after_leave);
        Boot::restored(settings.into(), sockets, (kept, restored), |inbox| Console::new(out, inbox))
    }

    /// The same with a snapshot that is parsed already.
    pub(crate) fn restored(
        setup: Setup,
        sockets: Sockets,
        (kept, restored): (Kept, SnapshotContents),
        console: impl FnOnce(Sender) -> io::Result<Console>,
    ) -> io::Result<Boot> {
        machine::allow_open_files();
        machine::keep_descriptors();
        let mut clock = Clock::new();
        let (seed, start) = (seed()?, clock.read());
        let (sender, inbox) = inbox();
        let console = console(sender.clone())?.with_format(setup.settings.log_format);
        let mut outlets = Writers::new(kept.snapshot, kept.sinks, sender.clone())?;
        outlets.flags = setup.sources.flags.clone().into();
        if let Some((recording, config)) = kept.recording {
            let (build, snapshot) = (recorder::build()?, &kept.known[..]);
            let header = Header { build, config, seed, snapshot, clock: start };
            outlets.start_recording(recording, &header)?;
        }
        let (agent, mut events) = (Agent::new(setup, seed, restored, start.now), kept.events);
        discard_copied_state(&agent, events.as_mut());
        events.map_or(Ok(()), |events| outlets.keep_events(events))?;
        let mut driver = Driver::new(agent, clock, (sender.clone(), inbox), console, outlets);
        driver.withhold(sockets.descriptors());
        Ok(Boot { driver, inbox: sender, sockets })
    }

    /// Has SIGINT, SIGTERM, SIGHUP and SIGUSR1 arrive as inputs of the agent, which decides what they do.
    pub fn watch_signals(&self) -> io::Result<()> {
        signals::watch(self.inbox.clone())
    }

    /// Way for sockets that are opened after the start.
    pub(crate) fn late(&self) -> Rebinder {
        Rebinder { sockets: self.driver.late_sockets(), inbox: self.inbox.clone() }
    }
}

/// Removes what a clone has of its original. After a failure, the agent tries again and reports it.
pub(super) fn discard_copied_state(agent: &Agent, events: Option<&mut events_file::Known>) {
    let Some(paths) = agent.copied_files() else { return };
    for path in paths {
        let _ = files::remove(&path);
    }
    if let Some(events) = events {
        let _ = events.file.replace(&[]);
    }
}

/// Reads a random seed from the system. If the source is missing, as in an empty `chroot`, the error names it.
pub(super) fn seed() -> io::Result<[u8; 32]> {
    const SOURCE: &str = "/dev/urandom";
    let mut seed = [0; 32];
    File::open(SOURCE)
        .and_then(|mut source| source.read_exact(&mut seed))
        .map_err(|error| io::Error::other(format!("{SOURCE}: {}", os_words(&error))))?;
    Ok(seed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::mdns::{GROUP_V4, GROUP_V6, Via};

    #[test]
    fn each_datagram_has_one_route() {
        let v4: SocketAddr = "10.0.0.1:7946".parse().expect("an address");
        let mapped: SocketAddr = "[::ffff:10.0.0.1]:7946".parse().expect("an address");
        let (group, query) = (Socket::Mdns(Via::Group), Socket::Mdns(Via::Query));
        let route = |socket, ipv6| Route { socket, ipv6 };
        let cases = [
            (route(Socket::Gossip, false), Socket::Gossip, v4, Some(v4)),
            (route(Socket::Gossip, true), Socket::Gossip, v4, Some(mapped)),
            (route(Socket::Gossip, true), Socket::Gossip, GROUP_V6, Some(GROUP_V6)),
            (route(Socket::Gossip, false), query, v4, None),
            (route(Socket::Dns, true), Socket::Dns, v4, Some(mapped)),
            (route(Socket::Dns, false), Socket::Gossip, v4, None),
            (route(query, false), query, GROUP_V4, Some(GROUP_V4)),
            (route(query, true), query, GROUP_V4, None),
            (route(query, true), query, GROUP_V6, Some(GROUP_V6)),
            (route(query, true), group, GROUP_V6, None),
        ];
        for (route, socket, to, expected) in cases {
            assert_eq!(route.takes(socket, to), expected, "{route:?} {socket:?} {to}");
        }
    }

    #[test]
    fn seeds_differ() {
        let seeds = [seed().expect("entropy"), seed().expect("entropy")];
        assert_ne!(seeds[0], seeds[1]);
    }
}

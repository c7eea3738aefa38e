//! Packets of multicast discovery, ARP and neighbour discovery from any sender on the local network.
//!
//! The input consists of pieces. The byte before each chooses the socket on which it arrives, its sender and the delay.

use super::{Progress, pieces};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use villein_core::limits;
use villein_core::mdns::{Action, Config, GROUP_V4, Input, Mdns, Via};
use villein_core::time::{Duration, Instant};
use villein_model::floating::neighbour::{is_reply, parse_advertisement, parse_arp};

/// Milliseconds that pass before a packet arrives.
const PAUSES: [u64; 4] = [0, 100, 1000, 60_000];

/// Discovery of one node, and an identical second one that gets the same inputs.
struct Twins {
    both: [Mdns; 2],
    now: Instant,
    progress: Progress,
    own: SocketAddr,
}

/// Checks that a node that receives these packets still finds others and is found by them.
pub fn mdns(bytes: &[u8]) {
    let mut twins = Twins::new();
    for (how, packet) in pieces(bytes) {
        if let Some((_, mac)) = parse_arp(packet).or_else(|| parse_advertisement(packet)) {
            assert!(packet.windows(6).any(|part| part == mac), "the claim is not in the packet");
        }
        assert!(!is_reply(packet) || packet.len() > 4, "a reply has no header");
        twins.pass(Duration::from_millis(PAUSES[usize::from(how >> 6)]));
        let via = if how & 1 == 0 { Via::Group } else { Via::Query };
        let ip: IpAddr =
            if how & 2 == 0 { Ipv4Addr::new(127, 0, 0, 2).into() } else { Ipv6Addr::LOCALHOST.into() };
        twins.give(Input::Packet { via, from: SocketAddr::new(ip, 5353), bytes: packet });
    }
    // The next poll starts without old answers; only the known hosts are kept.
    twins.pass(Duration::from_secs(61));
    check_discovery(&mut twins);
}

impl Twins {
    fn new() -> Twins {
        let config = config("a", 1);
        let both = [(), ()].map(|()| Mdns::new(&config, [3; 32], Instant::ORIGIN));
        let mut twins = Twins {
            both,
            now: Instant::ORIGIN,
            progress: Progress::default(),
            own: SocketAddr::new(config.addr, config.port),
        };
        twins.give(Input::Tick);
        twins
    }

    fn give(&mut self, input: Input<'_>) -> Vec<Action> {
        let [mut actions, mut others] = [Vec::new(), Vec::new()];
        self.both[0].handle(self.now, input, &mut actions);
        self.both[1].handle(self.now, input, &mut others);
        assert_eq!(actions, others, "equal machines differ");
        for action in &actions {
            match action {
                Action::Send { bytes, .. } => {
                    assert!((1..=limits::MDNS_MESSAGE).contains(&bytes.len()), "{} bytes", bytes.len());
                }
                Action::Found(hosts) => {
                    assert!((1..=limits::MDNS_HOSTS).contains(&hosts.len()) && !hosts.contains(&self.own));
                }
                Action::Note(_) => {}
            }
        }
        // A query is answered with one packet, or with one for each service that it asks for.
        assert!(actions.len() <= 64, "{} actions", actions.len());
        actions
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.both[0].deadline() <= end {
            self.now = self.now.max(self.both[0].deadline());
            self.progress.on_tick(self.now);
            self.give(Input::Tick);
        }
        self.now = end;
    }
}

/// Checks that a new node finds this one with its query.
fn check_discovery(twins: &mut Twins) {
    let mut newcomer = Mdns::new(&config("new", 9), [4; 32], twins.now);
    let (mut asked, mut heard, mut found) = (Vec::new(), Vec::new(), Vec::new());
    newcomer.handle(twins.now, Input::Tick, &mut asked);
    let from = SocketAddr::from(([127, 0, 0, 9], 40_000));
    for action in asked {
        if let Action::Send { to: GROUP_V4, bytes, .. } = action {
            heard.extend(twins.give(Input::Packet { via: Via::Group, from, bytes: &bytes }));
        }
    }
    for action in heard {
        if let Action::Send { bytes, .. } = action {
            let answer = Input::Packet { via: Via::Query, from: twins.own, bytes: &bytes };
            newcomer.handle(twins.now, answer, &mut found);
        }
    }
    newcomer.handle(newcomer.deadline(), Input::Tick, &mut found);
    assert!(found.contains(&Action::Found(vec![twins.own])), "{found:?}");
}

fn config(node: &str, last: u8) -> Config {
    Config {
        discovery: "demo".into(),
        node: node.into(),
        host: "machine".into(),
        addr: Ipv4Addr::new(127, 0, 0, last).into(),
        port: 7946,
        ipv4: true,
        ipv6: true,
    }
}

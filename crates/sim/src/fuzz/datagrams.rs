//! Datagrams from any sender to a member of a small cluster.
//!
//! The first byte chooses the settings. The pieces follow, each after a byte that chooses the sender and the delay, and
//! whether the piece is wrapped in the cluster's own layers. With these layers, inputs reach the content of encrypted
//! packets.

use super::isolated::{self, IsolatedAgent};
use super::pieces;
use super::twins::{Twins, addr, settings};
use villein_agent::io::Input as AgentInput;
use villein_core::io::Input;
use villein_core::time::Duration;
use villein_core::wire::fuzz::check_message;
use villein_model::io::Socket;

/// Milliseconds that pass before a piece arrives.
const PAUSES: [u64; 8] = [0, 0, 0, 0, 250, 1000, 5000, 20_000];

/// Most bytes of content that fit into a datagram together with the layers of the cluster.
const CONTENT: usize = 60_000;

/// Checks that a node still works after it has received these datagrams, and that an agent survives them.
pub fn datagrams(bytes: &[u8]) {
    let Some((choice, bytes)) = bytes.split_first() else { return };
    let config = settings(*choice);
    let mut agent = IsolatedAgent::new(isolated::config(config.clone()));
    let mut twins = Twins::new(&config, b"");
    twins.meet_peers();
    for (how, content) in pieces(bytes) {
        let pause = Duration::from_millis(PAUSES[usize::from(how >> 5)]);
        let from = addr(how & 3);
        let is_sealed = how & 4 != 0 && (1..=CONTENT).contains(&content.len());
        let sealed = if is_sealed { twins.seal(content) } else { content.to_vec() };
        check_message(content);
        twins.pass(pause);
        twins.give(&Input::Datagram { from, bytes: &sealed });
        agent.pass(pause);
        agent.give(AgentInput::Datagram { socket: Socket::Gossip, from, bytes: &sealed });
    }
    twins.pass(Duration::from_secs(3));
    twins.check_service();
    agent.pass(Duration::from_secs(3));
}

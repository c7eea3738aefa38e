//! What the membership layer reports to the layer above.

use super::{Extent, MemberIdx, Purpose};
use crate::crypto::Key;
use crate::exchange_error::ExchangeError;
use crate::io::StreamId;
use crate::member::WireAddr;
use crate::text::Text;
use std::net::SocketAddr;

/// Reports to the layer above.
#[derive(Debug, PartialEq)]
pub(crate) enum Notice {
    /// A node joined or came back.
    Joined(MemberIdx),
    /// A node is dead or has left.
    Gone(MemberIdx),
    /// The metadata or the versions of a live node changed.
    Updated(MemberIdx),
    /// A node claims a name of the table for another address, and the known address answers too. If the name is this
    /// node's own, the other claimant has answered.
    Conflict {
        /// The name.
        node: Text,
        /// Address of the other node.
        addr: WireAddr,
        /// Port of the other node.
        port: u16,
        /// Address of the peer that reported the claim, if it was asked for its state.
        asked: Option<SocketAddr>,
    },
    /// Nobody answers at the address at which others know this node's name.
    ClaimantSilent {
        /// The address.
        at: SocketAddr,
    },
    /// A peer waits for the state of the layer above; [`send_state`](super::Swim::send_state) must answer it.
    StateWanted {
        /// Stream on which the peer waits.
        stream: StreamId,
        /// Part of the state that is needed.
        extent: Extent,
    },
    /// The node at this address knows these nodes. The exchange has not been made.
    Peeked { purpose: Purpose, to: SocketAddr, nodes: Vec<(Text, SocketAddr)> },
    /// State from a peer's layer above. The nodes of that peer have already been merged.
    RemoteState {
        /// The encoded state; not empty.
        state: Vec<u8>,
        /// Whether this was part of a join.
        join: bool,
    },
    /// A peer joins that encrypts with another installed key than this node, and perhaps has no other.
    OldKey {
        /// The key.
        key: Key,
        /// Gossip addresses at which the peer may be; not empty.
        to: Vec<SocketAddr>,
    },
    /// A message for the layer above that came on a stream.
    User {
        body: Vec<u8>,
        /// It has come unencrypted, although this node has keys.
        is_plaintext: bool,
    },
    /// A [knock](super::Swim::ping_for_serf) is over.
    Knocked {
        /// Name of the node that was asked for.
        node: Text,
        /// Whether it has answered.
        result: Result<(), ExchangeError>,
    },
    /// A [probe of a remembered address](super::Swim::sweep) is over.
    Swept { node: Text, result: Result<(), ExchangeError> },
    /// A member that was [asked](super::Swim::check_views) has the same view as this node.
    ViewConfirmed,
    /// A join or reconnect is over.
    ExchangeDone {
        /// Purpose that was given to [`exchange`](super::Swim::exchange).
        purpose: Purpose,
        /// Address of the peer.
        to: SocketAddr,
        /// Whether the states were exchanged and merged here.
        result: Result<(), ExchangeError>,
    },
}

//! The catalog: each host's list of service instances, replicated to all members.
//!
//! [`Catalog`] is a state machine beside the node, as [`Leases`](crate::lease::Leases) is. Only its owner changes a list, and
//! the higher version replaces the whole list, so there are no conflicts and no tombstones. A change is forwarded as a delta,
//! [`follow_up`] notices if it was lost, and [`repair`] fetches it. `docs/protocol/catalog.md` has the protocol.
//!
//! Invariant: a catalog holds lists only of its own host and of members that it knows.

mod follow_up;
mod list;
mod lists;
mod message;
mod peers;
mod repair;
mod returns;

#[cfg(test)]
mod tests;

pub use self::list::{Definition, Instance, List, Size};
pub use self::lists::Lists;
pub use self::peers::{Peer, PeerChanges, Role};

use self::follow_up::FollowUp;
use self::lists::Place;
use self::message::{Datagram, Delta, Message, Stamp, encode};
use self::peers::Peers;
use self::repair::Repair;
use self::returns::Returns;
use crate::limits::{CATALOG_BURST, CATALOG_EARLY, CATALOG_PAUSE, CATALOG_VERSION_GAP};
use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Instant, earliest};
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

/// Highest version that is accepted, so that counting on cannot overflow.
const VERSION_MAX: u64 = u64::MAX / 2;

/// One agent's copy of all lists. Equal seeds and inputs make equal actions.
#[derive(Debug)]
pub struct Catalog {
    own: Text,
    now: Instant,
    rng: Rng,
    peers: Peers,
    lists: Lists,
    repair: Repair,
    follow_up: Option<FollowUp>,
    returns: Returns,
    /// Whether this run has published its list. Until then, others keep that of the previous run.
    is_published: bool,
    /// Whether that list is only the empty one of [`Input::Withdraw`].
    is_provisional: bool,
    /// The highest stamp that others have of this host's list.
    heard: Stamp,
    /// This host's list as it was last sent.
    sent: Option<Arc<List>>,
    /// Whether it must be sent, and the earliest time for that.
    is_unsent: bool,
    next_send: Instant,
    /// Deltas that have overtaken the news that their owner has joined, with their senders.
    early: VecDeque<(Text, Delta)>,
}

/// Inputs of a [`Catalog`].
#[derive(Debug)]
pub enum Input<'a> {
    /// The [deadline](Catalog::deadline) has passed.
    Tick,
    /// These are the members now, sorted by name: see [`Peer::all`].
    Members(Vec<Peer>),
    /// These members may have changed, and no others have: see [`Peer::named`].
    MembersChanged(PeerChanges),
    /// The node knows its whole cluster. If that has no other catalog, there is none to wait for.
    MembersComplete,
    /// This is the list of this host now.
    Publish {
        /// The list.
        list: List,
        /// The time of day. A run begins its versions there, so that it is above earlier runs before it has heard of them.
        /// Nothing depends on it being right.
        unix_seconds: u64,
    },
    /// The instances of the previous run have ended, and those of this run are not known yet. Others get an empty list.
    Withdraw {
        /// As in [`Input::Publish`].
        unix_seconds: u64,
    },
    /// An earlier run has stored this list of a host, with its version.
    Restore(Text, u64, List),
    /// Another catalog has sent these bytes from this address.
    Datagram(SocketAddr, &'a [u8]),
    /// The [answer](Catalog::answer) to a request; `None` if there is none.
    Response(RequestId, Option<&'a [u8]>),
}

/// What a [`Catalog`] asks of its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a datagram, which may get lost.
    Send {
        /// Gossip address of a member.
        to: SocketAddr,
        /// The message.
        bytes: Vec<u8>,
    },
    /// Call a member. Exactly one [`Input::Response`] must follow.
    Request {
        /// Identifies the response.
        id: RequestId,
        /// Name of the member.
        to: Text,
        /// The message.
        bytes: Vec<u8>,
    },
}

/// Identifies a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

impl Catalog {
    /// An empty catalog of the member with this name.
    pub fn new(own: Text, seed: [u8; 32]) -> Catalog {
        Catalog {
            own,
            now: Instant::ORIGIN,
            rng: Rng::new(seed),
            peers: Peers::default(),
            lists: Lists::default(),
            repair: Repair::default(),
            follow_up: None,
            returns: Returns::default(),
            is_published: false,
            is_provisional: false,
            heard: Stamp::default(),
            sent: None,
            is_unsent: false,
            next_send: Instant::ORIGIN,
            early: VecDeque::new(),
        }
    }

    /// Handles one input, and appends the resulting actions.
    pub fn handle(&mut self, now: Instant, input: Input<'_>, out: &mut Vec<Action>) {
        self.now = self.now.max(now);
        match input {
            Input::Tick => {}
            Input::Members(peers) => self.on_members(self.peers.changes_to(peers), out),
            Input::MembersChanged(changes) => self.on_members(changes, out),
            Input::MembersComplete if self.peers.count() == 0 => self.repair.finish_sync(),
            Input::MembersComplete => {}
            Input::Publish { list, unix_seconds } => {
                self.is_provisional = false;
                self.publish(list, unix_seconds);
            }
            Input::Withdraw { .. } if self.is_published => {}
            Input::Withdraw { unix_seconds } => {
                self.is_provisional = true;
                self.publish(List::default(), unix_seconds);
            }
            Input::Restore(owner, version, list) => drop(self.store(&owner, version, list)),
            Input::Datagram(source, bytes) => match postcard::from_bytes(bytes) {
                Ok(Datagram { from, message: Message::Delta(delta) }) => {
                    let (is_first_hand, stamp) = (from == delta.owner, delta.stamp);
                    self.on_delta(&from, delta, out);
                    if is_first_hand {
                        self.on_first_hand(&from, (stamp.version > 0).then_some(stamp.hash));
                    }
                }
                Ok(Datagram { message: Message::Inquiry(stamp), .. }) => self.on_inquiry(source, stamp, out),
                Ok(Datagram { from, message: Message::Digest(digest) }) => {
                    self.on_digest((source, from), digest, out);
                }
                Err(_) => {}
            },
            Input::Response(id, bytes) => self.on_response(id, bytes, out),
        }
        if self.is_unsent && self.next_send <= self.now {
            self.send_own(out);
        }
        self.on_repair_tick(out);
        self.on_follow_up_tick(out);
        self.on_returns_tick(out);
    }

    /// Time at which [`Input::Tick`] is wanted next.
    pub fn deadline(&self) -> Option<Instant> {
        let follow_up = self.follow_up.as_ref().map(|open| open.due);
        earliest([
            self.repair.deadline(),
            follow_up,
            self.returns.deadline(),
            self.is_unsent.then_some(self.next_send),
        ])
    }

    /// All lists, including that of this host.
    pub fn lists(&self) -> &Lists {
        &self.lists
    }

    /// Whether this run has published its own list, and has caught up with another catalog or given up on that. Until
    /// then, [`lists`](Catalog::lists) may lack instances.
    pub fn is_complete(&self) -> bool {
        self.has_own_list() && self.repair.is_synced
    }

    /// Whether this host has published all its instances.
    pub fn has_own_list(&self) -> bool {
        self.is_published && !self.is_provisional
    }

    /// Whether it still waits for another catalog.
    pub fn is_syncing(&self) -> bool {
        !self.repair.is_synced
    }

    /// The owners whose instances have changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<Text> {
        std::mem::take(&mut self.lists.changed)
    }

    /// The owners whose lists were stored, dropped, withheld or released since the last call, even with the same instances.
    pub fn take_restamped(&mut self) -> BTreeSet<Text> {
        std::mem::take(&mut self.lists.restamped)
    }

    /// How the members of this catalog differ from these, for tests of [`Input::MembersChanged`].
    pub fn differences_from(&self, all: Vec<Peer>) -> PeerChanges {
        self.peers.changes_to(all)
    }

    fn on_members(&mut self, changes: PeerChanges, out: &mut Vec<Action>) {
        let former_neighbour = self.peers.neighbour().cloned();
        let former_count = self.peers.count();

        let mut arrived = Vec::new();
        for (name, peer) in changes {
            if name != self.own {
                let role = peer.as_ref().map(|peer| peer.role);
                self.follow_return(&name, role);
                self.lists.follow(&name, role);
                if role != Some(Role::Live) {
                    self.repair.doubts.remove(&name);
                } else if !self.peers.is_live(&name) {
                    arrived.extend(peer.as_ref().map(|peer| peer.addr));
                }
            }
            self.peers.set(&name, peer, &self.own);
        }

        if self.peers.neighbour() != former_neighbour.as_ref() && self.lists.owners() > 0 {
            self.follow_up();
        }
        if !arrived.is_empty() {
            self.greet(&arrived, out);
            // Most members are new to this one, so they have not heard what it has sent.
            if arrived.len() > former_count && self.is_published && self.lists.version(&self.own) > 0 {
                (self.sent, self.is_unsent, self.next_send) = (None, true, self.now);
            }
        }
        for (from, delta) in std::mem::take(&mut self.early) {
            self.on_delta(&from, delta, out);
        }
    }

    fn publish(&mut self, list: List, unix_seconds: u64) {
        let is_first = !std::mem::replace(&mut self.is_published, true);
        let known = self.lists.stamp(&self.own).max(self.heard);
        let is_needless = match known.version {
            0 => list.instances().is_empty(),
            _ => !is_first && known.hash == list.hash(),
        };
        if !is_needless {
            let floor = if self.sent.is_none() { unix_seconds.saturating_mul(1000) } else { 0 };
            let next = if is_first && known.version > 0 { after_run(known) } else { known.version + 1 };
            self.lists.put(&self.own, next.max(floor.min(VERSION_MAX / 2)), list, Place::Own);
            self.is_unsent = true;
        }
    }

    fn send_own(&mut self, out: &mut Vec<Action>) {
        // A token bucket: quiet time counts towards later pauses.
        let credit = self.now.since(self.next_send).min(CATALOG_PAUSE * (CATALOG_BURST - 1));
        let paid_until = Instant::ORIGIN + self.now.since(Instant::ORIGIN + credit);
        (self.is_unsent, self.next_send) = (false, paid_until + CATALOG_PAUSE);
        let Some(list) = self.lists.get(&self.own).cloned() else { return };
        let base = self.sent.replace(list.clone());
        let (owner, stamp) = (self.own.clone(), self.lists.stamp(&self.own));
        self.forward(Delta::between(owner, stamp, base.as_deref(), &list), &self.own, out);
        self.follow_up();
    }

    fn on_delta(&mut self, from: &Text, delta: Delta, out: &mut Vec<Action>) {
        if delta.owner != self.own && self.peers.get(&delta.owner).is_none() {
            self.early.push_back((from.clone(), delta));
            self.early.drain(..self.early.len().saturating_sub(CATALOG_EARLY));
            return;
        }
        if !self.is_news(&delta.owner, delta.stamp) {
            return;
        }
        let (known, empty) = (self.lists.published(&delta.owner), List::default());
        let list = match known {
            Some(known) if known.hash() == delta.stamp.hash => Some((**known).clone()),
            Some(known) if !delta.is_whole => known.apply(&delta.changes),
            _ => empty.apply(&delta.changes),
        };
        match list.filter(|list| list.hash() == delta.stamp.hash) {
            Some(list) => {
                self.store(&delta.owner, delta.stamp.version, list);
                self.forward(delta, from, out);
            }
            None => self.want(delta.owner, delta.stamp, from.clone(), out),
        }
    }

    /// Whether this is a later state of another member's list. A later one of this host's list is from an earlier run, and is
    /// superseded at once.
    fn is_news(&mut self, owner: &Text, stamp: Stamp) -> bool {
        if *owner == self.own {
            self.supersede(stamp);
            return false;
        }
        self.is_later(owner, stamp) && self.peers.get(owner).is_some()
    }

    fn is_later(&self, owner: &Text, stamp: Stamp) -> bool {
        stamp > self.lists.stamp(owner) && (1..=VERSION_MAX).contains(&stamp.version)
    }

    /// Makes this host's list outrank a stamp that another member has of it.
    fn supersede(&mut self, stamp: Stamp) {
        let owner = &self.own;
        if !self.is_later(owner, stamp) {
            return;
        }
        self.heard = self.heard.max(stamp);
        if self.is_published {
            let list = self.lists.get(owner).map_or_default(|list| (**list).clone());
            self.lists.put(owner, after_run(stamp), list, Place::Own);
            (self.sent, self.is_unsent) = (None, true);
        }
    }

    /// Stores a list if it is news. Returns whether it was.
    fn store(&mut self, owner: &Text, version: u64, list: List) -> bool {
        if !self.is_news(owner, Stamp { version, hash: list.hash() }) {
            return false;
        }
        let has_failed = self.peers.get(owner).is_some_and(|peer| !peer.role.is_compared());
        self.lists.put(owner, version, list, if has_failed { Place::Failed } else { Place::Compared });
        self.follow_up();
        self.inquire_now(owner);
        true
    }

    fn forward(&self, delta: Delta, sender: &Text, out: &mut Vec<Action>) {
        let owner = delta.owner.clone();
        let bytes = self.datagram(Message::Delta(delta));
        let successors = self.peers.successors().filter(|peer| peer.name != *sender && peer.name != owner);
        out.extend(successors.map(|peer| Action::Send { to: peer.addr, bytes: bytes.clone() }));
    }

    fn datagram(&self, message: Message) -> Vec<u8> {
        encode(&Datagram { from: self.own.clone(), message })
    }
}

/// The version with which an owner follows a stamp of one of its earlier runs.
fn after_run(stamp: Stamp) -> u64 {
    stamp.version + if stamp.version < VERSION_MAX / 2 { CATALOG_VERSION_GAP } else { 1 }
}

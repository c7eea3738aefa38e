//! What the other crates of this workspace use. It is outside the compatibility promise, and may change in any release.

use crate::Node;
use crate::config::Config;
use crate::crypto::{Key, Keyring};
use crate::expression::Allowance;
use crate::identity::Identity;
use crate::member::{Member, MemberEventKind, Status, Versions};
use crate::snapshot::Record;
pub use crate::snapshot::owner::Owner;
pub use crate::snapshot::standing::Standing;
pub use crate::snapshot::whole::Snapshot;
use crate::text::Text;
use crate::time::{Instant, earlier};
use std::net::SocketAddr;

/// First date that can be true, in seconds since 1970 (2020-01-01). An earlier one is of a clock that was never set.
pub const FIRST_DATE: u64 = 1_577_836_800;

/// Up to so many members, a build with debug assertions compares each view that follows changes with one that is built from
/// scratch. In a larger simulation that would bring back the cost that the view avoids.
pub const VERIFIED_MEMBERS: usize = 16;

/// The earliest of some deadlines, for code that runs after every input. `flatten().min()` takes several times the instructions.
#[inline]
pub fn earliest<const N: usize>(deadlines: [Option<Instant>; N]) -> Option<Instant> {
    deadlines.into_iter().fold(None, earlier)
}

/// Limits how many states the matches of an allowance's expressions can be in at once.
pub fn limit_width(allowance: &mut Allowance, width: usize) {
    allowance.limit_width(width);
}

/// That number for the expressions so far. Their matches take about so many steps for each byte of a value.
pub fn width_of(allowance: &Allowance) -> usize {
    allowance.width()
}

/// Does what [`Node::new`] does, with all that a snapshot says.
pub fn new_node(config: Config, seed: [u8; 32], snapshot: Snapshot, now: Instant) -> Node {
    Node::resume(config, seed, snapshot, now)
}

/// Names of the members with a change that the node's events have not reported yet. They never will if it is undone first.
pub fn held_members(node: &Node) -> impl Iterator<Item = &[u8]> {
    node.serf.held_members()
}

/// Whether the member list has a change that the node's events have not reported yet.
pub fn holds_member_events(node: &Node) -> bool {
    node.serf.holds_member_events()
}

/// Has a new node also collect its member events as they happen, before they are coalesced, and the members that
/// change. The caller must take both.
pub fn collect_unmerged_events(node: &mut Node) {
    let own = node.name().to_vec();
    node.serf.collect_unmerged(&own);
}

/// The name of a member that has changed since it was last taken, also without an event, and what it was before.
pub fn take_changed_member(node: &mut Node) -> Option<(Text, Option<Member>)> {
    node.serf.take_changed_member()
}

/// Whether [`take_unmerged_events`] has any.
pub fn has_unmerged_events(node: &Node) -> bool {
    node.serf.has_unmerged()
}

/// The member events since the last call, in order.
pub fn take_unmerged_events(node: &mut Node) -> Vec<(MemberEventKind, Member)> {
    node.serf.take_unmerged()
}

/// Whether the last write of the node's snapshot has failed, so that the next node would not know what this one does.
pub fn is_snapshot_behind(node: &Node) -> bool {
    node.serf.is_snapshot_behind()
}

/// Stores the application's conclusion in the node's snapshot.
pub fn record_standing(node: &mut Node, standing: Standing, now: Instant) {
    node.due = earliest([node.due, node.serf.record_for_application(Record::Standing(standing), now)]);
}

/// Stores one of the [`Snapshot::file_stamps`], or removes it if it is empty.
pub fn record_file_stamp(node: &mut Node, file: u64, stamp: Text, now: Instant) {
    node.due = earliest([node.due, node.serf.record_for_application(Record::FileStamp(file, stamp), now)]);
}

/// Has the node mark the members of its snapshot that have not answered as failed, at its next tick.
pub fn give_up_awaited(node: &mut Node, now: Instant) {
    node.serf.end_patience(now);
    node.due = earliest([node.due, Some(now)]);
}

/// Has the node sync its snapshot without the usual pause, so that what it knows now outlasts a power failure.
pub fn hurry_snapshot(node: &mut Node, now: Instant) {
    node.due = earliest([node.due, node.serf.hurry_snapshot(now)]);
}

/// Does what [`new_node`] does, for an agent. The node announces that, unless it speaks Serf's dialect.
pub fn new_node_with_catalog(config: Config, seed: [u8; 32], snapshot: Snapshot, now: Instant) -> Node {
    Node::announcing(config.versions().with_agent(), config, seed, snapshot, now)
}

/// Does what [`new_node_with_catalog`] does, for a node inside a program.
pub fn new_embedded_node(config: Config, seed: [u8; 32], snapshot: Snapshot, now: Instant) -> Node {
    Node::announcing(config.versions().with_agent().embedded(), config, seed, snapshot, now)
}

/// The names of such members at this address.
pub fn embedded_at(node: &Node, addr: SocketAddr) -> impl Iterator<Item = &[u8]> {
    let all = node.serf.identities_at(addr).into_iter().map(|(identity, _)| identity);
    all.filter(|one| one.versions() == one.versions().embedded())
        .map(Identity::name)
        .filter(|name| node.swim.table().find(name).is_some())
}

/// The members at this gossip address, sorted by name.
pub fn members_at(node: &Node, addr: SocketAddr) -> impl Iterator<Item = Member> {
    node.serf.identities_at(addr).into_iter().map(|(identity, status)| identity.member(status))
}

/// A member without its tags. Decoding those is most of the cost of a [`Member`].
#[derive(Clone, Copy, Debug)]
pub struct MemberHead<'a> {
    /// Its name.
    pub name: &'a [u8],
    /// Its gossip address.
    pub addr: SocketAddr,
    /// Its status.
    pub status: Status,
    /// The protocol versions that it announces.
    pub versions: Versions,
}

impl<'a> MemberHead<'a> {
    /// All members of a node, sorted by name.
    pub fn all(node: &'a Node) -> impl Iterator<Item = MemberHead<'a>> {
        node.serf.identities().map(|(identity, status)| MemberHead::new(identity, status))
    }

    /// The failed members, in no particular order. It visits no others.
    pub fn failed(node: &'a Node) -> impl Iterator<Item = MemberHead<'a>> {
        node.serf.failed_identities().map(|identity| MemberHead::new(identity, Status::Failed))
    }

    /// The member with this name.
    pub fn named(node: &'a Node, name: &[u8]) -> Option<MemberHead<'a>> {
        node.serf.identity(name).map(|(identity, status)| MemberHead::new(identity, status))
    }

    fn new(identity: &'a Identity, status: Status) -> MemberHead<'a> {
        MemberHead {
            name: identity.name(),
            addr: identity.socket_addr(),
            status,
            versions: identity.versions(),
        }
    }
}

impl<'a> From<&'a Member> for MemberHead<'a> {
    fn from(member: &'a Member) -> MemberHead<'a> {
        MemberHead {
            name: &member.name,
            addr: member.socket_addr(),
            status: member.status,
            versions: member.versions,
        }
    }
}

/// A value that changes with the [`standings`](Node::standings), except for the incarnation of a node that is gone.
pub fn standings_version(node: &Node) -> [u64; 3] {
    [node.swim.table().changes(), node.swim.table().len() as u64, node.incarnations()]
}

/// A value that is equal on all nodes that know the same live nodes, at the same incarnations.
pub fn live_fingerprint(node: &Node) -> u64 {
    node.incarnations()
}

/// A value that changes whenever [`Peer::all`](catalog::Peer::all) may.
pub fn membership(node: &Node) -> (u64, usize, u64) {
    (node.changes(), node.awaited(), node.incarnations())
}

/// Whether views must be compared with rebuilt ones: see [`VERIFIED_MEMBERS`].
pub fn verifies_views(node: &Node) -> bool {
    cfg!(debug_assertions) && node.serf.identities().nth(VERIFIED_MEMBERS).is_none()
}

/// Whether the member with this name has failed or left.
pub fn is_gone(node: &Node, name: &[u8]) -> bool {
    node.serf.gone_for(name, Instant::ORIGIN).is_some()
}

/// Whether the last datagram has come unencrypted, although the node has keys.
pub fn heard_plaintext(node: &Node) -> bool {
    node.heard_plaintext
}

/// The hosts that have lately answered or called without encryption, although the node insists on it.
pub fn keyless_peers(node: &Node) -> impl Iterator<Item = std::net::IpAddr> + '_ {
    node.keyless_peers()
}

/// The hosts that keep calling with encryption, although the node has no key.
pub fn encrypted_callers(node: &Node) -> impl Iterator<Item = std::net::IpAddr> + '_ {
    node.encrypted_callers()
}

/// Seals the node, or ends that with `None`. A sealed node takes no part in key operations, and takes these hosts for silent.
pub fn seal(node: &mut Node, expelled: Option<Vec<Text>>) {
    node.seal(expelled);
}

/// The hosts that the node is sealed against; `None` unless it is sealed.
pub fn expelled(node: &Node) -> Option<&[Text]> {
    node.expelled.as_deref()
}

/// Whether the node is sealed against the host with this name.
pub fn is_expelled(node: &Node, name: &[u8]) -> bool {
    expelled(node).is_some_and(|hosts| hosts.iter().any(|host| **host == *name))
}

/// Sets the hosts of finished expulsions. Each is barred until the node hears it with the new key.
pub fn bar(node: &mut Node, hosts: Vec<Text>) {
    node.barred = hosts;
}

/// Those hosts, and the hosts that are being expelled. No secret may be sent to their addresses.
pub fn barred(node: &Node) -> impl Iterator<Item = &Text> {
    node.barred.iter().chain(node.expelled.iter().flatten())
}

/// Whether a barred host has come back since the last call.
pub fn take_readmission(node: &mut Node) -> bool {
    std::mem::take(&mut node.has_readmitted)
}

/// Why the node takes no part in key operations.
pub fn key_refusal(node: &Node) -> Option<&'static str> {
    node.key_refusal()
}

/// Replaces the keys of a node that has some. Nothing is sent.
pub fn replace_keyring(node: &mut Node, keyring: Keyring) {
    node.replace_keyring(keyring);
}

/// A number by which two hosts tell whether they have the same key. It reveals nothing of the key.
pub fn key_fingerprint(key: &Key) -> u64 {
    key.fingerprint()
}

/// The replicated lists of service instances.
pub mod catalog {
    pub use crate::catalog::*;
}

/// The election of a duty without a quorum.
pub mod election {
    pub use crate::election::*;
}

/// What a voter must be told besides its inputs, and what the simulator's rules read of a voter.
pub mod lease {
    pub use crate::lease::blank::{blank_wait, expect_stop_time};
    pub use crate::lease::inspect::{grant_end, grants_free_slots};
    pub use crate::lease::lists::set_time_of_day;
}

/// The voter list, and an agent's link to the replicated log.
pub mod store {
    pub use crate::store::*;
}

/// The fuzz targets of the decoders.
pub mod fuzz {
    pub use crate::wire::fuzz::{canary, check_message, native_decoder, serf_decoder};
}

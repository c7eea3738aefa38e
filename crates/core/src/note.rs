//! Notes: everything that a node reports about its work.
//!
//! A [`Note`] is a log line and a counter; the simulator measures its coverage with notes, and tests assert on them.
//! Each early return of the core creates its note. No note contains key bytes.

use crate::command::CommandError;
use crate::exchange_error::ExchangeError;
use crate::text::Text;
use crate::time::Duration;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// Severity of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    /// For debugging the protocol.
    Trace,
    /// For debugging a cluster.
    Debug,
    /// Normal operation.
    Info,
    /// Something is odd.
    Warn,
    /// Something does not work.
    Err,
}

/// Part of a node that a note comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// Gossip layer.
    Memberlist,
    /// Members, events and queries.
    Serf,
}

macro_rules! notes {
    ($( $(#[$doc:meta])* $variant:ident $({ $($(#[$fdoc:meta])* $field:ident : $ty:ty),* $(,)? })? => $level:ident, $component:ident, $text:literal $(, $arg:expr)*;)*) => {
        /// One note.
        #[derive(Clone, Debug, PartialEq)]
        #[expect(missing_docs, reason = "the fields of a note are explained by its text")]
        pub enum Note { $( $(#[$doc])* $variant $({ $($(#[$fdoc])* $field : $ty),* })?, )* }

        impl Note {
            /// The [`name`](Note::name) of every kind of note.
            pub const NAMES: &[&str] = &[ $( stringify!($variant), )* ];

            /// Severity of the note.
            pub const fn level(&self) -> Level {
                match self { $( Note::$variant { .. } => Level::$level, )* }
            }

            /// Part of the node that the note comes from.
            pub const fn component(&self) -> Component {
                match self { $( Note::$variant { .. } => Component::$component, )* }
            }

            /// Name of the note's kind, for counters.
            pub const fn name(&self) -> &'static str {
                match self { $( Note::$variant { .. } => stringify!($variant), )* }
            }
        }

        impl fmt::Display for Note {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self { $( Note::$variant $({ $($field),* })? => write!(f, $text $(, $arg)*), )* }
            }
        }
    };
}

impl Note {
    /// Whether the note reports an error in the snapshot. The node does not know the path of that file, so the log line
    /// needs it added.
    pub const fn is_about_snapshot(&self) -> bool {
        matches!(
            self,
            Note::SnapshotLineUnknown { .. }
                | Note::SnapshotAddressBad { .. }
                | Note::SnapshotTimeBad { .. }
                | Note::SnapshotTimeAbsurd { .. }
        )
    }
}

notes! {
    // Messages that are dropped because a peer is at fault.

    /// A datagram, or a part of it, could not be unwrapped.
    PacketRefused { from: SocketAddr, why: &'static str } => Debug, Memberlist, "dropped a packet from {from}: {why}";
    /// A message could not be decoded.
    MessageMalformed { from: SocketAddr, why: String } => Debug, Memberlist, "dropped a message from {from}: {why}";
    /// A stream carried something else than a message.
    StreamRefused { from: SocketAddr, why: String } => Err, Memberlist, "failed to receive: {why} from={from}";
    /// A host uses an encryption key that this node's cluster does not have.
    KeyOfStranger { from: IpAddr } => Warn, Memberlist, "ignoring {from}: it uses an encryption key that is not installed here. If it belongs to this cluster, stop its agent, copy a member's keyring file to it, and start the agent again";
    /// This node is alone, and the others use an encryption key that it does not have.
    KeyOutdated { at: IpAddr } => Warn, Memberlist, "{at} uses an encryption key that this agent does not have, and no other member is reachable. If the key was rotated while this host was down, stop this agent, copy a member's keyring file to this host, and start the agent again";
    /// A peer opened a stream while the largest allowed number was open, so this one was closed.
    StreamLimit { from: SocketAddr } => Warn, Memberlist, "closed a connection from={from}: too many open connections";
    /// A ping was meant for another node.
    PingMisdirected { from: SocketAddr, node: Text } => Warn, Memberlist, "got a ping for unexpected node '{node}' from={from}";
    /// An ack or nack arrived that no probe waits for.
    AckUnexpected { from: SocketAddr, seq: u32 } => Trace, Memberlist, "late or unknown ack {seq} from={from}";
    /// More probes would be relayed than allowed.
    RelayLimit { from: SocketAddr } => Warn, Memberlist, "ignoring an indirect ping from={from}: too many in progress";
    /// A message is too long for a datagram.
    DatagramTooLong { to: SocketAddr, length: usize } => Warn, Memberlist, "dropped a message to {to}: {length} bytes do not fit in a datagram";
    /// An alive message has an impossible address or version vector.
    AliveRefused { node: Text, why: &'static str } => Warn, Memberlist, "ignoring an alive message for '{node}': {why}";
    /// The node table is full.
    TableFull { node: Text } => Warn, Memberlist, "ignoring node '{node}': the node table is full";

    /// Further warnings of the same kind, which are only counted.
    MoreAlike { name: &'static str, count: usize } => Warn, Memberlist, "suppressed {count} similar messages: {name}";

    // Failure detection.

    /// A probe got no answer.
    ProbeFailed { node: Text } => Info, Memberlist, "Suspect {node} has failed, no acks received";
    /// The node was reachable over TCP only.
    ProbeOnlyTcp { node: Text } => Warn, Memberlist, "Was able to connect to {node} but other probes failed, network may be misconfigured";
    /// The probe over TCP could not connect.
    ProbeTcpUnreachable { node: Text, why: ExchangeError } => Debug, Memberlist, "No fallback ping: {why} ({node})";
    /// The probe over TCP connected and failed.
    ProbeTcpFailed { node: Text, why: ExchangeError } => Err, Memberlist, "Failed fallback ping: {why} ({node})";
    /// Only other nodes hear a member that this node has pinged.
    ProbeRelayed { node: Text } => Debug, Memberlist, "{node} answered an indirect ping, but not a direct one";
    /// This node accuses another one, which answers nothing.
    FoundSilent { node: Text } => Debug, Memberlist, "suspecting {node}: no response to pings";
    /// This node accuses another one, whose host says that nothing listens at its address.
    FoundRefusing { node: Text } => Debug, Memberlist, "suspecting {node}: connection refused";
    /// A node is suspected that was not before.
    Suspected { node: Text, from: Text } => Debug, Memberlist, "{node} is suspected by {from}";
    /// A suspect has said that it is there.
    SuspicionRefuted { node: Text } => Debug, Memberlist, "{node} has refuted the suspicion";
    /// A node is called dead, by this node or by another one.
    CalledDead { node: Text, from: Text } => Debug, Memberlist, "{node} was marked as failed by {from}";
    /// Another node confirmed a suspicion.
    SuspicionConfirmed { node: Text, from: Text } => Debug, Memberlist, "suspicion of {node} confirmed by {from}";
    /// A suspicion ran out.
    SuspicionTimeout { node: Text, confirmations: u32 } => Info, Memberlist, "Marking {node} as failed, suspect timeout reached ({confirmations} peer confirmations)";
    /// This node was suspected, and refutes it.
    RefutedSuspect { from: Text } => Warn, Memberlist, "Refuting a suspect message (from: {from})";
    /// This node was declared dead, and refutes it.
    RefutedDead { from: Text } => Warn, Memberlist, "Refuting a dead message (from: {from})";
    /// Another node has wrong data about this node.
    RefutedAlive { node: Text } => Warn, Memberlist, "Refuting an alive message for '{node}'";
    /// A message about this node has the last incarnation number, so this node cannot refute it.
    Irrefutable { incarnation: u32 } => Warn, Memberlist, "cannot refute a message about this node: incarnation {incarnation} is the highest possible";
    /// This node did not run for a while, for example because the machine was suspended.
    Overslept { late: Duration } => Warn, Memberlist, "this agent was paused for {:.1} s; that time does not count towards failure detection", late.as_secs_f64();
    /// The local health score changed.
    HealthChanged { score: u32 } => Debug, Memberlist, "local health score is {score}";
    /// The name of a failed node is used at another address.
    NameMoved { node: Text, from: SocketAddr, to: SocketAddr } => Info, Memberlist, "failed member {node} has moved from {from} to {to}";
    /// A name is used at two addresses.
    AddressConflict { node: Text, ours: SocketAddr, theirs: SocketAddr, state: u8 } => Err, Memberlist, "Conflicting address for {node}. Mine: {ours} Theirs: {theirs} Old state: {state}";

    // Streams.

    /// An answer that was sent over a stream did not arrive.
    LetterLost { to: SocketAddr, why: ExchangeError } => Err, Serf, "Failed to send a response to {to}: {why}";
    /// A full exchange of states begins.
    PushPullStarted { with: SocketAddr } => Debug, Memberlist, "Initiating push/pull sync with: {with}";
    /// A peer began a full exchange of states.
    StreamAccepted { from: SocketAddr } => Debug, Memberlist, "Stream connection from={from}";
    /// A full exchange of states failed.
    PushPullFailed { with: SocketAddr, why: ExchangeError } => Err, Memberlist, "Push/Pull with {with} failed: {why}";

    // Members.

    /// A member joined or came back.
    MemberJoined { name: Text, ip: IpAddr } => Info, Serf, "EventMemberJoin: {name} {ip}";
    /// A member left.
    MemberLeft { name: Text, ip: IpAddr } => Info, Serf, "EventMemberLeave: {name} {ip}";
    /// A failed member was declared as left.
    MemberForcedLeft { name: Text, ip: IpAddr } => Info, Serf, "EventMemberLeave (forced): {name} {ip}";
    /// A member failed.
    MemberFailed { name: Text, ip: IpAddr } => Info, Serf, "EventMemberFailed: {name} {ip}";
    /// A member changed.
    MemberUpdated { name: Text } => Info, Serf, "EventMemberUpdate: {name}";
    /// A member was forgotten.
    MemberReaped { name: Text } => Info, Serf, "EventMemberReap: {name}";
    /// A member was forgotten on demand.
    MemberForcedReaped { name: Text, ip: IpAddr } => Info, Serf, "EventMemberReap (forced): {name} {ip}";
    /// A member has said that its agent is restarted.
    MemberRestarts { name: Text } => Info, Serf, "the agent on {name} is restarting";
    /// The next agent of a member is there, and the application has noticed nothing.
    MemberRestarted { name: Text } => Info, Serf, "the agent on {name} has restarted";
    /// A member has said that its host shuts down.
    MemberShutsDown { name: Text, within: Duration } => Info, Serf, "{name} is shutting down; it will be marked as failed unless it returns within {}", crate::gotext::duration(Duration::from_secs(within.as_secs()));
    /// This node goes without knowing that all members have heard why.
    AbsenceUnconfirmed { count: usize } => Info, Serf, "members that did not acknowledge this agent's restart or reboot notice: {count}";
    /// This node tries to reach a failed member again.
    Reconnecting { name: Text, addr: SocketAddr } => Info, Serf, "attempting reconnect to {name} {addr}";
    /// No failed member is tried this time.
    ReconnectThrottled => Debug, Serf, "forgoing reconnect for random throttling";
    /// This node refutes a leave intent.
    RefutedLeave => Debug, Serf, "Refuting an older leave intent";
    /// Another node has a Lamport time for this node's last intent that is not this node's own, perhaps that of a
    /// leave.
    RefutedTime { ltime: u64 } => Debug, Serf, "Announcing this node again: a peer has Lamport time {ltime} for its last intent";
    /// Two nodes use the same name, which is not this node's.
    NameConflict { name: Text, ours: SocketAddr, theirs: SocketAddr } => Warn, Serf, "Name conflict for '{name}' both {ours} and {theirs} are claiming";
    /// Another node uses this node's name.
    OwnNameConflict { theirs: SocketAddr, resolution: bool } => Err, Serf, "Node name conflicts with another node at {theirs}. Names must be unique! (Resolution enabled: {resolution})";
    /// Others know this node at an address where it is not any more.
    OldAddress { at: SocketAddr } => Info, Serf, "Other members still list this node at {at}, which no node uses now; they will learn its new address shortly";
    /// The vote about the name was won.
    NameConflictWon { matching: usize, responses: usize } => Info, Serf, "majority in name conflict resolution [{matching} / {responses}]";
    /// The vote about the name was lost.
    NameConflictLost { matching: usize, responses: usize } => Warn, Serf, "minority in name conflict resolution, quitting [{matching} / {responses}]";
    /// This node would have to give way to its rival, but has been in its cluster for too long.
    NameKept { theirs: SocketAddr } => Err, Serf, "the node at {theirs} has the same name as this node, which keeps running because it is an established member: rename or stop one of them";
    /// A node of another cluster has an address that this node remembers.
    Stranger { name: Text, addr: SocketAddr } => Warn, Serf, "ignoring {name} at {addr}: it belongs to a different cluster; to merge the two, run 'villein join {addr}'";
    /// The vote about the name ended in a tie; 0 / 0 if no member voted.
    NameConflictUndecided { matching: usize, responses: usize } => Warn, Serf, "no majority in name conflict resolution [{matching} / {responses}], staying for now";
    /// The other node with this node's name is gone, or has changed its name.
    NameConflictOver { theirs: SocketAddr } => Info, Serf, "name conflict resolved: the node at {theirs} no longer uses this node's name";

    // Events and queries.

    /// A Serf message cannot be decoded.
    SerfMalformed { why: String } => Warn, Serf, "dropped a message: {why}";
    /// A Lamport time would move a clock too far.
    ClockJump { clock: &'static str, ltime: u64, ours: u64 } => Warn, Serf, "ignoring {clock} time {ltime}: too far from {ours}";
    /// An event is too old for the event buffer.
    EventTooOld { name: Text, ltime: u64, now: u64 } => Warn, Serf, "received old event {name} from time {ltime} (current: {now})";
    /// An event arrived while this node is joining, and cannot yet tell which events are older than the join.
    EventBeforeJoin { name: Text, ltime: u64 } => Trace, Serf, "ignoring event {name} from time {ltime}: it arrived before the join completed";
    /// A query is too old for the query buffer.
    QueryTooOld { name: Text, ltime: u64, now: u64 } => Warn, Serf, "received old query {name} from time {ltime} (current: {now})";
    /// There are more events or queries at one Lamport time than are remembered.
    SlotFull { what: &'static str, ltime: u64 } => Warn, Serf, "too many {what} at time {ltime}, dropping";
    /// A response belongs to a query that is over, or that is not this node's.
    ResponseUnexpected { ltime: u64, id: u32, from: Text } => Warn, Serf, "reply for non-running query (LTime: {ltime}, ID: {id}) From: {from}";
    /// A response came for a query of this node that had ended early, because all expected answers were there.
    ResponseLate { from: Text } => Trace, Serf, "late query response from {from}";
    /// A node answered twice.
    ResponseDuplicate { from: Text } => Trace, Serf, "duplicate query response from {from}";
    /// A tag filter is not a valid regular expression.
    FilterInvalid { expr: Text, why: String } => Warn, Serf, "failed to compile filter regex ({expr}): {why}";
    /// A query has more filters than any honest one.
    FilterLimit { name: Text, count: usize } => Warn, Serf, "dropped query '{name}': too many filters ({count})";
    /// A query filter cannot be decoded.
    FilterMalformed => Warn, Serf, "dropped a query: malformed filter";
    /// A relay request names an address that is no member's, or contains something else than a response.
    RelayRefused { to: SocketAddr, why: &'static str } => Warn, Serf, "refused to relay to {to}: {why}";
    /// An internal query has an unknown name.
    InternalQueryUnknown { name: Text } => Warn, Serf, "Unhandled internal query '{name}'";
    /// A key query arrived.
    KeyQuery { name: &'static str } => Info, Serf, "Received {name} query";
    /// This node hands its key on to a member that has only the one before.
    KeyHandedOn { to: SocketAddr } => Info, Serf, "sending the new encryption key to {to}, which missed the key rotation";
    /// A key query could not be carried out.
    KeyQueryFailed { why: String } => Err, Serf, "{why}";
    /// This node's answer to a query could not be sent.
    RespondFailed { name: Text, why: CommandError } => Warn, Serf, "Failed to respond to query '{name}': {why}";
    /// A queue is long.
    QueueDepth { queue: &'static str, depth: usize } => Warn, Serf, "{queue} queue depth: {depth}";
    /// A queue was full. Counts the messages dropped since the last check; those that had been sent most often go
    /// first.
    QueueFull { queue: &'static str, dropped: usize } => Warn, Serf, "{queue} queue is full, dropping {dropped} oldest messages";
    /// A message is too long for gossip packets; only full exchanges can carry it.
    TooLongToGossip { queue: &'static str, length: usize } => Warn, Serf, "{queue} message of {length} bytes is too long to be gossiped";
    /// A member is not forgotten on demand, because it has not left.
    PruneDropped { name: Text } => Warn, Serf, "not pruning '{name}': it has not left";
    /// The vote about this node's name could not be started.
    VoteFailed { why: CommandError } => Err, Serf, "failed to start name conflict resolution query: {why}";
    /// Intents are remembered for the largest allowed number of names.
    IntentsFull { name: Text } => Warn, Serf, "ignoring an intent for '{name}': the intent buffer is full";
    /// The member table is full.
    MembersFull { name: Text } => Warn, Serf, "ignoring member '{name}': the member table is full";
    /// A leave step took too long and is skipped.
    LeaveTimeout { after: Duration } => Warn, Serf, "timed out after {:.1} s while broadcasting the leave", after.as_secs_f64();
    // The snapshot.

    /// A line of the snapshot is unknown.
    SnapshotLineUnknown { line: Text, number: usize } => Warn, Serf, "Unrecognized snapshot line: {line} (line {number})";
    /// A member in the snapshot has no valid address.
    SnapshotAddressBad { line: Text, number: usize } => Warn, Serf, "Failed to parse address: {line} (line {number})";
    /// A Lamport time in the snapshot is not a number.
    SnapshotTimeBad { clock: &'static str, why: String, number: usize } => Warn, Serf, "Failed to convert {clock} time: {why} (line {number})";
    /// A Lamport time in the snapshot is higher than any cluster can have reached.
    SnapshotTimeAbsurd { clock: &'static str, time: u64 } => Warn, Serf, "ignoring the {clock} time {time} in the snapshot: it is implausibly high";
    /// There are more members than the snapshot keeps.
    SnapshotMembersFull { name: Text } => Warn, Serf, "not saving member '{name}' in the snapshot: the member limit is reached";
    /// A join address is empty or too long for the snapshot.
    SnapshotSeedOdd { seed: Text } => Warn, Serf, "not saving the join address '{seed}' in the snapshot: it is empty or too long";
    /// This node had left, but joins again because it is configured to.
    SnapshotLeaveIgnored => Info, Serf, "Ignoring previous leave in snapshot";
    /// The snapshot could not be written.
    SnapshotFailed { why: String } => Err, Serf, "Failed to update snapshot: {why}";
    /// This node tries to join a node of the snapshot.
    Rejoining { name: Text, addr: SocketAddr } => Info, Serf, "Attempting re-join to previously known node: {name}: {addr}";
    /// This node tries the nodes of the snapshot again.
    RejoiningAgain { count: usize } => Info, Serf, "Attempting re-join to {count} previously known nodes again";
    /// A failed member, or a node of the snapshot, does not answer.
    RejoinRefused { addr: SocketAddr, why: ExchangeError } => Debug, Memberlist, "Failed to join {addr}: {why}";
    /// A node of the snapshot answered.
    Rejoined { name: Text, addr: SocketAddr } => Info, Serf, "Re-joined to previously known node: {name}: {addr}";
    /// No node of the snapshot answers.
    RejoinFailed => Warn, Serf, "Failed to re-join any previously known node";

    /// A coordinate was refused.
    CoordinateRefused { name: Text, why: String } => Trace, Serf, "Rejected coordinate from {name}: {why}";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_is_a_log_line_and_a_counter() {
        let note = Note::MemberJoined { name: "alpha".into(), ip: IpAddr::from([127, 0, 0, 1]) };
        assert_eq!(note.to_string(), "EventMemberJoin: alpha 127.0.0.1");
        assert_eq!(
            (note.level(), note.component(), note.name()),
            (Level::Info, Component::Serf, "MemberJoined")
        );
    }
}

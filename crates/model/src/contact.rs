//! How well this agent is connected to its cluster, and so whether its member list can be trusted.

use std::fmt;
use villein_core::Node;
use villein_core::exchange_error::ExchangeError;
use villein_core::member::{Member, Status};
use villein_core::note::Level;

/// Why the member list of this agent may be wrong or incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StaleReason {
    /// There are members to find, and none was found yet.
    NotJoined,
    /// No other member is heard.
    Partitioned,
    /// Less than half of the members are heard.
    Minority,
    /// The host refuses all outgoing packets.
    CannotSend,
    /// Members from the snapshot have neither answered nor failed yet.
    AwaitingMembers,
    /// A partition has just ended, and the members are still finding each other.
    Rejoining,
    /// The members are known, but the catalog of their instances is not complete yet.
    AwaitingInstances,
}

impl StaleReason {
    /// Whether something is wrong, as opposed to a state that passes by itself.
    pub fn is_fault(self) -> bool {
        matches!(self, StaleReason::Partitioned | StaleReason::Minority | StaleReason::CannotSend)
    }

    /// Level at which it is logged.
    pub fn level(self) -> Level {
        if self.is_fault() { Level::Warn } else { Level::Info }
    }

    pub fn text(self) -> &'static str {
        match self {
            StaleReason::NotJoined => "this agent has not joined its cluster yet",
            StaleReason::Partitioned => {
                "this agent appears to be partitioned: all other members became unreachable at once"
            }
            StaleReason::Minority => {
                "this agent appears to be in a minority partition: fewer than half of the members respond"
            }
            StaleReason::CannotSend => {
                "this agent cannot send packets, so it may wrongly mark members as failed"
            }
            StaleReason::AwaitingMembers => "members known before the restart have not responded yet",
            StaleReason::AwaitingInstances => "this agent is still loading the service catalog",
            StaleReason::Rejoining => "this agent is rejoining its cluster after a partition",
        }
    }
}

/// The members that do not answer, but have not left for good.
pub fn missing_members(node: &Node) -> impl Iterator<Item = Member> {
    node.members().filter(|member| match member.status {
        _ if *member.name == *node.name() => false,
        Status::Failed => true,
        Status::Left => node.absence(&member.name).is_some(),
        _ => node.awaits(&member.name),
    })
}

impl fmt::Display for StaleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// Change of this agent's contact with its cluster, as an event for handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// The agent hears no other member, or only a minority.
    Partitioned,
    /// The agent's member list can be trusted again.
    Reconnected,
}

impl Contact {
    pub const ALL: [Contact; 2] = [Contact::Partitioned, Contact::Reconnected];

    /// Name of the event.
    pub const fn name(self) -> &'static str {
        match self {
            Contact::Partitioned => "cut-off",
            Contact::Reconnected => "reconnected",
        }
    }
}

/// Why a connection to another agent could not be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectFailure {
    Refused,
    NoRoute,
    /// A timeout, or any other error.
    Other,
}

impl ConnectFailure {
    /// `None` if the connection was made. Drivers report an error of the operating system as its `strerror` text.
    pub fn of(error: &ExchangeError) -> Option<ConnectFailure> {
        match error {
            ExchangeError::Connect(errno) if errno.ends_with("refused") => Some(ConnectFailure::Refused),
            ExchangeError::Connect(errno) if errno.ends_with("network is unreachable") => {
                Some(ConnectFailure::NoRoute)
            }
            ExchangeError::Connect(_) | ExchangeError::ConnectTimedOut => Some(ConnectFailure::Other),
            _ => None,
        }
    }
}

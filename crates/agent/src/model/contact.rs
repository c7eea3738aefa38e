//! How well this agent is connected to its cluster, and so whether its member list can be trusted.

use villein_core::note::Level;

/// Reason why an agent cannot know its members, with the level at which the log tells it.
pub(crate) type StaleReason = (Level, &'static str);

/// Change of this agent's contact with its cluster, for handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// The agent hears no other member, or only a minority.
    Partitioned,
    /// The agent knows its cluster again.
    Reconnected,
}

impl Contact {
    pub(crate) const ALL: [Contact; 2] = [Contact::Partitioned, Contact::Reconnected];

    /// Name of the event.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Contact::Partitioned => "cut-off",
            Contact::Reconnected => "reconnected",
        }
    }
}

/// Contact of this agent with its cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Readiness {
    /// Whether it has tried to join, successful or not.
    pub(crate) is_ready: bool,
    pub(crate) stale: Option<StaleReason>,
}

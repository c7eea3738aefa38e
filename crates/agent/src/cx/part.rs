//! The inputs that every record and every operation gets.

/// A step in the life of the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// The process has started, and this host has not announced its instances yet.
    Restore,
    /// The rest of the start.
    Start,
    /// The context has new settings.
    Reload,
    /// Ends every input of the agent, because operations wait for the state of several features. An idle one returns at once.
    Tick,
    /// The process is about to exit.
    Exit,
}

//! The event loop of an agent. An agent that does not use the requested one fails its test.

/// An event loop of the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Runtime {
    Smol,
    Glommio,
}

impl Runtime {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Runtime::Smol => "smol",
            Runtime::Glommio => "glommio",
        }
    }

    /// The flag that asks for it.
    pub(crate) fn flag(self) -> String {
        format!("-runtime={}", self.name())
    }

    /// Output of an agent that has started on this event loop.
    pub(crate) fn check(self, printed: &str) {
        let line = format!(" Runtime: {}\n", self.name());
        assert!(printed.contains(&line), "the agent should run on {}: {printed}", self.name());
    }

    /// The same text with loopback addresses of this runtime alone, so that its tests and those of the other can run
    /// at the same time: 127.64.3.1 or 127.164.3.1.
    pub(crate) fn here(self, text: &str) -> String {
        match self {
            Runtime::Smol => text.to_owned(),
            Runtime::Glommio => text.replace("127.", "127.1"),
        }
    }
}

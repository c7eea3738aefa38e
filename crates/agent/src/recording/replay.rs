//! Replays a recording, up to the first input at which the agent acts differently.
//!
//! Does not decide what is shown. Invariant: the agent is made from the recorded header, and gets exactly the recorded inputs.
//! Those answer the actions of the recorded agent, so a replay ends at a divergence: whatever followed would never have happened.

use super::digest::Digest;
use super::{Ending, Entry, Header, Reader};
use crate::agent::Agent;
use crate::io::Outbox;
use villein_core::snapshot::Snapshot;

/// An agent between two inputs of its recording.
#[derive(Debug)]
pub struct Replay<'a> {
    agent: Agent,
    outbox: Outbox,
    digest: Digest,
    reader: Reader<'a>,
    next: Result<Entry<'a>, Stop<'a>>,
}

/// Why a replay has no further step.
#[derive(Clone, Debug)]
pub enum Stop<'a> {
    /// The recording has no further input.
    Ended(Ending),
    /// The agent has answered this input differently than the recorded agent did. [`Replay::outbox`] has its actions.
    Diverged(Box<Entry<'a>>),
}

impl<'a> Replay<'a> {
    /// Starts a replay. `Err` says why this build cannot do it.
    pub fn new(header: Header<'a>, mut reader: Reader<'a>) -> Result<Replay<'a>, String> {
        let setup = header.config.setup()?;
        let snapshot = Snapshot::parse(header.snapshot, setup.settings.node.rejoin_after_leave);
        let agent = Agent::new(setup, header.seed, snapshot, header.clock.now);
        let next = reader.entry().map_err(|(_, ending)| Stop::Ended(ending));
        Ok(Replay { agent, outbox: Outbox::new(), digest: Digest::new(reader.format), reader, next })
    }

    /// Gives the agent its next input, and returns it if the agent has acted as recorded.
    pub fn step(&mut self) -> Result<Entry<'a>, Stop<'a>> {
        let entry = self.next.clone()?;
        self.outbox.clear();
        self.agent.handle(entry.clock, entry.input.clone(), &mut self.outbox);
        self.digest.add(&self.outbox);

        // The frame after an input has the digest of its actions. A truncated recording lacks the last one.
        let next = self.reader.entry();
        let recorded = match &next {
            Ok(next) => Some(next.digest),
            Err((digest, _)) => *digest,
        };
        if recorded.is_some_and(|digest| digest != self.digest.value()) {
            self.next = Err(Stop::Diverged(entry.into()));
            return self.next.clone();
        }

        self.next = next.map_err(|(_, ending)| Stop::Ended(ending));
        Ok(entry)
    }

    /// Actions that the last input caused.
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// The agent, to read what it reports. Do not give it any inputs.
    pub fn agent(&mut self) -> &mut Agent {
        &mut self.agent
    }
}

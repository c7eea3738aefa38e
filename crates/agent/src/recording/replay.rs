//! Replays a recording, and finds the first input at which the agent acts differently.
//!
//! Does not decide what is shown. Invariant: the agent is made from the recorded header, and gets exactly the recorded inputs.
//! Those answer the actions of the recorded agent, so after a divergence the replayed agent may do things that never happened.

use crate::agent::{self, Agent};
use crate::config::setup::Setup;
use crate::cx::capabilities::Capabilities;
use crate::cx::ids::FileOwner;
use crate::io::inner::{Input, frozen};
use crate::io::{Caller, Clock, Conn, ConnEvent, FileId, Outbox};
use crate::recording::stored::{AnyEntry, AnyStep, next_entry};
use crate::recording::{Ending, Header, Reader, Scribe};
use villein_core::internal::Snapshot;

/// An agent between two inputs of its recording.
#[derive(Debug)]
pub struct Replay<'a> {
    agent: Agent,
    outbox: Outbox,
    scribe: Scribe,
    reader: Reader<'a>,
    /// The next entry; or the end, with the digest of all actions if it is known.
    next: Result<AnyEntry<'a>, (Option<u32>, Ending)>,
    /// Number of inputs so far.
    number: u64,
    /// Number of those that [`Replay::step`] has returned.
    steps: u64,
}

/// Input that was replayed.
#[derive(Debug)]
pub struct Step<'a> {
    /// Number of the input, from 1.
    pub number: u64,
    /// Time of the input.
    pub clock: Clock,
    /// The input.
    pub input: frozen::Input<'a>,
    /// Whether the actions differ from those of the recorded agent.
    pub diverges: bool,
}

impl<'a> Replay<'a> {
    /// Starts a replay. `Err` says why this build cannot do it.
    pub fn new(header: Header<'a>, mut reader: Reader<'a>) -> Result<Replay<'a>, String> {
        let mut setup = Setup::from_recorded(header.recipe)?;
        // The recorded peers were talking to an agent of that release.
        setup.settings.node.takes_calls = !header.build.version.starts_with("0.1.");
        let snapshot = Snapshot::parse(header.snapshot, setup.settings.node.rejoin_after_leave);
        let next = next_entry(&mut reader);
        // A program that drives `Agent::new` by itself has no catalog, and gives no added input.
        let is_extended = matches!(next, Ok(AnyEntry { input: Input::Enable, .. }));
        let capabilities = if is_extended { Capabilities::ALL } else { Capabilities::FROZEN };
        let agent = Agent::create(setup, capabilities, header.seed, snapshot, header.clock.now);
        Ok(Replay {
            agent,
            outbox: Outbox::new(),
            scribe: Scribe::default(),
            reader,
            next,
            number: 0,
            steps: 0,
        })
    }

    /// Gives the agent its next input. `Err` is the end of the recording. Inputs that [`Input`](frozen::Input) cannot express are
    /// replayed on the way, but neither returned nor counted.
    pub fn step(&mut self) -> Result<Step<'a>, Ending> {
        loop {
            let AnyStep { clock, input, diverges, .. } = self.step_any()?;
            if let Ok(input) = input.split() {
                self.steps += 1;
                return Ok(Step { number: self.steps, clock, input, diverges });
            }
        }
    }

    pub(super) fn step_any(&mut self) -> Result<AnyStep<'a>, Ending> {
        let AnyEntry { clock, input, .. } = self.next.clone().map_err(|(_, ending)| ending)?;
        self.next = next_entry(&mut self.reader);
        self.outbox.clear();
        agent::begin(&mut self.agent, clock, of_today(input.clone()), &mut self.outbox);
        self.agent.finish(&mut self.outbox);
        self.scribe.on_actions(&self.outbox);
        self.number += 1;
        let recorded = match &self.next {
            Ok(entry) => Some(entry.digest),
            Err((digest, _)) => *digest,
        };
        let diverges = recorded.is_some_and(|digest| digest != self.scribe.digest());
        Ok(AnyStep { number: self.number, clock, input, diverges })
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

/// Translates what only recordings of releases up to 0.2.0 have.
fn of_today(input: Input<'_>) -> Input<'_> {
    match input {
        // A voter counted its files down from the last number but one.
        Input::File { id: FileId(id), result } if id > u64::MAX / 2 => {
            Input::File { id: FileOwner::Voter.id((u64::MAX - id).saturating_sub(1)), result }
        }
        // Agents did not know the users of their clients, and let each of them change keys.
        Input::Conn { conn: conn @ Conn::Rpc(_), event: ConnEvent::Accepted { from } } => {
            Input::Conn { conn, event: ConnEvent::Client { from, caller: Caller::Owner } }
        }
        input => input,
    }
}

//! The public way to drive an agent, with the frozen inputs and actions.

use crate::agent::{self, Agent};
use crate::io::outbox::all_actions;
use crate::io::{Action, Clock, Input, Outbox};

impl Agent {
    /// Handles one input and appends the resulting actions in order. After the agent has asked to exit, inputs have no
    /// effect.
    pub fn handle(&mut self, clock: Clock, input: Input<'_>, out: &mut Outbox) {
        self.begin(clock, input, out);
        self.finish(out);
    }

    /// Does the first part of [`handle`](Agent::handle), which includes the response to a client's request, so that the
    /// client does not wait for gossip. [`finish`](Agent::finish) must follow.
    pub fn begin(&mut self, clock: Clock, input: Input<'_>, out: &mut Outbox) {
        agent::begin(self, clock, input.into(), out);
    }
}

impl Outbox {
    /// The actions, in order.
    pub fn actions(&self) -> impl Iterator<Item = Action<'_>> {
        all_actions(self).filter_map(|action| action.split().ok())
    }
}

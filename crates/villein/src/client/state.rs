//! The state of the program's connection to its cluster, and what each of its streams has seen of it.

use super::Id;
use super::io::{Io, Purpose};
use crate::error::Error;
use crate::state::{CloseReason, ConnectionState};
use std::collections::BTreeMap;
use villein_rpc::Request;
use villein_rpc::watch::{AgentState, state};

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) current: ConnectionState,
    seen: BTreeMap<Id, ConnectionState>,
    /// Why the client is going to close, once that is known.
    pub(super) reason: Option<CloseReason>,
}

impl State {
    pub(crate) fn next(&mut self, id: Id) -> Option<ConnectionState> {
        (self.seen.insert(id, self.current) != Some(self.current)).then_some(self.current)
    }

    pub(super) fn unwatch(&mut self, id: Id) {
        self.seen.remove(&id);
    }

    /// The outcome of `joined`, once there is one.
    pub(crate) fn joined(&self) -> Option<Result<(), Error>> {
        match self.current {
            ConnectionState::Closed(_) => Some(Err(self.closed())),
            state => (state == ConnectionState::Connected).then_some(Ok(())),
        }
    }

    /// The error of all operations after the close.
    pub(super) fn closed(&self) -> Error {
        if self.reason == Some(CloseReason::NameTaken) { Error::NameTaken } else { Error::Closed }
    }

    pub(super) fn set(&mut self, state: ConnectionState, io: &mut Io) {
        if std::mem::replace(&mut self.current, state) != state {
            io.wake_all();
        }
    }

    /// Takes the agent's state, and asks for the next one.
    pub(super) fn on_reply(&mut self, reply: AgentState, is_embedded: bool, io: &mut Io) {
        match &*reply.state.to_string() {
            state::CONNECTED => self.set(ConnectionState::Connected, io),
            state::PARTITIONED => self.set(ConnectionState::Partitioned, io),
            state::NAME_TAKEN if is_embedded => self.reason = Some(CloseReason::NameTaken),
            _ => self.set(ConnectionState::Joining, io),
        }
        io.send(&Request::State(reply), Purpose::State);
    }
}

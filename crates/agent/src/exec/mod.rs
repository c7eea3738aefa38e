//! Commands on other hosts: `villein exec`.
//!
//! A client asks its agent to have a command run by the agent of another host. The two agents talk in a call
//! ([`Command::Call`](villein_core::command::Command::Call)): [`Words`](crate::words::Words) are their messages. `asking` is the side of the
//! client, `running` that of the host on which the command runs; `allowed` says which commands that may be. How many
//! hosts run it at a time is decided by the client.

pub mod allowed;
mod asking;
mod output;
mod running;

pub use crate::handlers::ending::failure;

use self::asking::Asking;
use self::running::Running;
use crate::cx::Cx;
use crate::errand::Ticket;
use crate::io::{ChildId, ChildStatus, Printed};
use villein_core::command::Reply;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::time::Instant;
use villein_rpc::request;

/// Both sides of the commands of this agent.
#[derive(Debug, Default)]
pub(crate) struct Exec {
    asking: Asking,
    running: Running,
}

impl Exec {
    /// Has a command run for a client.
    pub(crate) fn ask(&mut self, client: Ticket, request: request::Exec, cx: &mut Cx<'_>) {
        self.asking.ask(client, request, cx);
    }

    /// Handles the reply to the call that was begun for a client.
    pub(crate) fn on_calling(&mut self, client: Ticket, reply: &Reply, cx: &mut Cx<'_>) {
        self.asking.on_calling(client, reply, cx);
    }

    /// Ends the command of a client.
    pub(crate) fn stop(&mut self, client: Ticket, cx: &mut Cx<'_>) {
        self.asking.stop(client, cx);
    }

    /// Forgets the commands of a client that is gone. They run on.
    pub(crate) fn forget(&mut self, conn: u64, cx: &mut Cx<'_>) {
        self.asking.forget(conn, cx);
    }

    /// Asks for the next part of an output, because the client has room for it.
    pub(crate) fn go_on(call: StreamId, cx: &mut Cx<'_>) {
        Asking::go_on(call, cx);
    }

    /// Handles what happens in a call.
    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        if call.is_dialed() {
            self.asking.on_call(call, news, cx);
        } else {
            self.running.on_call(call, news, cx);
        }
    }

    /// Handles the end of a program.
    pub(crate) fn on_ended(
        &mut self,
        (id, status): (ChildId, ChildStatus),
        output: &Printed<'_>,
        errors: &Printed<'_>,
        cx: &mut Cx<'_>,
    ) {
        self.running.on_ended((id, status), output, errors, cx);
    }

    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.asking.on_tick(cx);
        self.running.on_tick(cx);
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.running.deadline()
    }
}

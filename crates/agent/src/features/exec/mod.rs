//! Commands on other hosts: `villein exec`.
//!
//! A client asks its agent to have a command run by the agent of another host. The two agents exchange
//! [`PeerMessage`](villein_model::peer::PeerMessage)s in a call. [`client`] is the side that asks, [`runner`] the side that
//! runs the command if [`admission`] allows it. The client decides how many hosts run it at a time, and signs the request if
//! a host demands that (exec.md 1).

mod admission;
mod client;
mod key_history;
mod output;
mod runner;

use self::client::{Requests, Signing};
use self::runner::Runner;
use crate::cx::Cx;
use crate::cx::request::RequestId;
use villein_core::command::Reply;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::time::Instant;
use villein_model::io::{ChildId, ChildStatus, Conn, FileContents, FileId, Printed};
use villein_rpc::request;

/// The exec feature.
#[derive(Debug)]
pub(crate) struct Exec {
    requests: Requests,
    runner: Runner,
}

/// Inputs of [`Exec`].
pub(crate) enum Input<'a> {
    /// Requests can arrive from now on, which is before the end of the start join.
    ProcessStarted,
    /// An operation on the state file has ended.
    File(FileId, &'a Result<Option<FileContents>, &'a str>),
    Start,
    Reload,
    Stop,
    Tick,
    /// A client asks for a command on another host.
    Request(RequestId, request::Exec),
    /// The same from a client that can sign.
    SignedRequest(RequestId, request::Exec),
    /// That client answers the target's nonce.
    Proof(RequestId, &'a [u8]),
    /// The client stops that command.
    Cancel(RequestId),
    Disconnected(Conn),
    /// The client has room for more output from this call.
    ResumeOutput(StreamId),
    /// The node's reply to the command that opens the call for this request.
    Calling(RequestId, &'a Reply),
    Call(StreamId, &'a CallNews),
    /// A command that ran for another host has exited.
    Child {
        id: ChildId,
        status: ChildStatus,
        output: &'a Printed<'a>,
        errors: &'a Printed<'a>,
    },
}

/// State of the exec feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// Commands that clients of this agent wait for.
    pub(crate) requested: usize,
    /// Commands that run here for other hosts, or whose output has not been sent yet.
    pub(crate) running: usize,
}

impl Exec {
    pub(crate) fn new(seed: [u8; 32]) -> Exec {
        Exec { requests: Requests::default(), runner: Runner::new(seed) }
    }

    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::ProcessStarted => self.runner.on_process_started(cx),
            Input::File(id, result) => self.runner.on_file(id, result, cx),
            Input::Reload => self.runner.on_reload(cx),
            Input::Start | Input::Stop => {}
            Input::Tick => {
                self.requests.on_tick(cx);
                self.runner.on_tick(cx);
            }
            Input::Request(client, request) => self.requests.ask(client, request, Signing::Off, cx),
            Input::SignedRequest(client, request) => self.requests.ask(client, request, Signing::Offered, cx),
            Input::Proof(client, proof) => self.requests.prove(client, proof, cx),
            Input::Cancel(client) => self.requests.stop(client, cx),
            Input::Disconnected(conn) => self.requests.forget(conn, cx),
            Input::ResumeOutput(call) => client::resume(call, cx),
            Input::Calling(client, reply) => self.requests.on_calling(client, reply, cx),
            Input::Call(call, news) if call.is_dialed() => self.requests.on_call(call, news, cx),
            Input::Call(call, news) => self.runner.on_call(call, news, cx),
            Input::Child { id, status, output, errors } => {
                self.runner.on_ended((id, status), output, errors, cx);
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.runner.deadline()
    }

    /// Whether this host runs requests without a signature, or may do so once it has read its state.
    pub(crate) fn admits_unsigned(&self, cx: &Cx<'_>) -> bool {
        self.runner.admits_unsigned(cx)
    }

    #[cfg_attr(not(test), expect(dead_code, reason = "neither status nor the metrics show remote commands"))]
    pub(crate) fn report(&self) -> Report {
        Report { requested: self.requests.len(), running: self.runner.len() }
    }
}

#[cfg(test)]
mod tests;

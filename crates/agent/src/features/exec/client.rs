//! The requesting side of `exec`: sends a client's commands to other agents, and relays their output.
//!
//! A command for a host whose agent is restarting waits for the new agent. Invariant: each request gets exactly one end
//! record, which is its last.

use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::cx::request::{RequestId, Response};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::exchange_error::ExchangeError;
use villein_core::io::StreamId;
use villein_core::member::{Absence, CallNews, PeerKind, Status};
use villein_model::io::{ChildStatus, Conn};
use villein_model::peer::{PeerMessage, Piece, Request, trailer};
use villein_model::text::escape;
use villein_rpc::response::{ExecEnd, ExecRecord};
use villein_rpc::{Text, request};

/// Bytes of a command line, and of its input.
const EXEC_INPUT: usize = 1 << 20;

/// Commands of `exec` that wait for the end of a restart. Each may hold 1 MiB of input.
const EXEC_POSTPONED: usize = 256;

/// Refusal of a command for which there is no room.
const TOO_MANY: &str = "this agent has too many commands in progress: run fewer at once (-at-once)";

/// Commands that clients of this agent have asked for.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    calls: BTreeMap<StreamId, RequestId>,
    /// Commands that wait for the end of a restart.
    postponed: BTreeMap<RequestId, (request::Exec, Signing)>,
    /// Requests that have left, and whose signature may still be needed.
    signing: BTreeMap<RequestId, Signing>,
}

/// Progress of a request's signature. Each step happens once, so a target cannot flood a client with nonces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signing {
    /// The client has no key.
    Off,
    /// The client signs if the target sends a nonce.
    Offered,
    /// The client has the nonce.
    Challenged,
}

impl Requests {
    pub(super) fn ask(&mut self, client: RequestId, asked: request::Exec, signing: Signing, cx: &mut Cx<'_>) {
        let refuse = |why: &str, cx: &mut Cx<'_>| send_end(client, ExecEnd::Refused(why.into()), cx);
        let length: usize = asked.command.iter().map(|word| word.len() + 1).sum();
        let input = asked.input.as_deref().unwrap_or_default();
        if length > EXEC_INPUT / 8 || input.len() > EXEC_INPUT {
            return refuse("the command line exceeds 128 KiB, or its input exceeds 1 MiB", cx);
        }
        let Some(member) = cx.node.member(&asked.node) else {
            return refuse("no such member", cx);
        };
        if member.status != Status::Alive {
            return send_end(client, ExecEnd::Lost(member.status.name().into()), cx);
        }
        if is_restarting(&asked, cx) {
            if self.postponed.len() >= EXEC_POSTPONED {
                return refuse(TOO_MANY, cx);
            }
            self.postponed.insert(client, (asked, signing));
            return;
        }
        match member.versions.kind() {
            PeerKind::Agent => {}
            PeerKind::Bare => return refuse("it is a program without an agent", cx),
            PeerKind::Serf => {
                return refuse(
                    "it runs Serf, or Villein with -dialect=serf, which does not support 'exec'",
                    cx,
                );
            }
            PeerKind::Outdated => return refuse("it runs an unsupported release of Villein; upgrade it", cx),
        }
        let request = PeerMessage::Run(Request {
            node: &asked.node,
            from: cx.node.name(),
            user: &asked.user,
            command: asked.command.iter().map(Text::as_bytes).collect(),
            input,
        });
        let body = trailer::with_can_sign(&request, signing == Signing::Offered);
        if signing == Signing::Offered {
            self.signing.insert(client, signing);
        }
        let call = Command::Call { to: SocketAddr::new(member.addr.ip(), member.port), body };
        cx.command(ReplyTo::Exec(client), call);
    }

    /// Asks the hosts whose restart is over.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let due =
            self.postponed.extract_if(.., |_, (asked, _)| !is_restarting(asked, cx)).collect::<Vec<_>>();
        for (client, (asked, signing)) in due {
            self.ask(client, asked, signing, cx);
        }
    }

    /// Forwards a signature, unless its request has ended or was stopped meanwhile.
    pub(super) fn prove(&mut self, client: RequestId, proof: &[u8], cx: &mut Cx<'_>) {
        if self.signing.get(&client) == Some(&Signing::Challenged)
            && let Some(call) = self.call_of(client)
        {
            self.signing.remove(&client);
            cx.send(call, &PeerMessage::Proof(proof));
        }
    }

    fn call_of(&self, client: RequestId) -> Option<StreamId> {
        self.calls.iter().find(|(_, asked)| **asked == client).map(|(call, _)| *call)
    }

    pub(super) fn len(&self) -> usize {
        self.calls.len() + self.postponed.len()
    }

    pub(crate) fn on_calling(&mut self, client: RequestId, reply: &Reply, cx: &mut Cx<'_>) {
        if let Reply::Calling { call } = reply {
            self.calls.insert(*call, client);
        } else {
            self.signing.remove(&client);
            send_end(client, ExecEnd::Refused(TOO_MANY.into()), cx);
        }
    }

    pub(crate) fn stop(&mut self, client: RequestId, cx: &mut Cx<'_>) {
        if self.postponed.remove(&client).is_some() {
            let why = "its agent is restarting; the command was not started";
            return send_end(client, ExecEnd::Lost(why.into()), cx);
        }
        let Some(call) = self.call_of(client) else { return };
        self.signing.remove(&client);
        if !cx.node.is_ringing(call) {
            return cx.send(call, &PeerMessage::Stop);
        }
        // The request has not left yet. A stop behind it would reach the host when the command has begun.
        self.calls.remove(&call);
        cx.hang_up(call);
        send_end(
            client,
            ExecEnd::Lost("its agent did not respond in time; the command was not started".into()),
            cx,
        );
    }

    pub(crate) fn forget(&mut self, conn: Conn, cx: &mut Cx<'_>) {
        self.postponed.retain(|client, _| client.conn != conn);
        self.signing.retain(|client, _| client.conn != conn);
        self.calls.retain(|call, client| {
            let stays = client.conn != conn;
            if !stays {
                cx.hang_up(*call);
            }
            stays
        });
    }

    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let Some(&client) = self.calls.get(&call) else { return };
        let end = match news {
            CallNews::Lost(why) => Some(ExecEnd::Lost(lost(why).into())),
            CallNews::Heard { body, .. } => match PeerMessage::decode(body) {
                Some(PeerMessage::Output { pieces, end }) => {
                    let record = |piece: Piece<'_>| ExecRecord::Output {
                        is_error: piece.is_error,
                        skipped: piece.skipped,
                        bytes: piece.bytes.to_vec(),
                    };
                    let records = pieces.into_iter().map(record).collect();
                    cx.respond(client, Response::Exec { records, more: end.is_none().then_some(call) });
                    end.map(|end| match end {
                        ChildStatus::Exited(status) => ExecEnd::Exited(status),
                        ChildStatus::Signaled(signal) => ExecEnd::Signaled(signal),
                        ChildStatus::NotStarted(why) => ExecEnd::Refused(why.into()),
                        ChildStatus::Unknown | ChildStatus::Gone | ChildStatus::ProbeFailed(_) => {
                            ExecEnd::Lost("its exit status is unknown".into())
                        }
                    })
                }
                Some(PeerMessage::Challenge(nonce)) => {
                    // After a stop, the target's refusal follows.
                    if let Some(signing @ Signing::Offered) = self.signing.get_mut(&client) {
                        *signing = Signing::Challenged;
                        cx.respond(client, Response::ExecNonce(nonce));
                    }
                    None
                }
                Some(PeerMessage::Refused(why)) => Some(ExecEnd::Refused(why.into())),
                _ => Some(ExecEnd::Lost(
                    "its agent sent a response that this release does not understand".into(),
                )),
            },
        };
        if let Some(end) = end {
            self.signing.remove(&client);
            self.calls.remove(&call);
            cx.hang_up(call);
            send_end(client, end, cx);
        }
    }
}

/// Asks for the next part of an output, because the client has room for it.
pub(crate) fn resume(call: StreamId, cx: &mut Cx<'_>) {
    cx.send(call, &PeerMessage::Continue);
}

fn is_restarting(asked: &request::Exec, cx: &Cx<'_>) -> bool {
    cx.node.absence(&asked.node) == Some(Absence::Restarting)
}

/// Why nothing more is heard from the other agent.
fn lost(why: &ExchangeError) -> String {
    match why {
        ExchangeError::Closed | ExchangeError::Broken(_) => {
            "its agent closed the connection; the command may still be running".to_owned()
        }
        ExchangeError::TimedOut => {
            "its agent stopped responding; the command may still be running".to_owned()
        }
        other => escape::line(other.to_string().as_bytes()).into_owned(),
    }
}

fn send_end(client: RequestId, end: ExecEnd, cx: &mut Cx<'_>) {
    cx.respond(client, Response::Exec { records: vec![ExecRecord::Ended(end)], more: None });
}

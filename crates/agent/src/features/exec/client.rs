//! The side of the client: has the agents of other hosts run its commands, and passes on what they answer.
//!
//! A command for a host whose agent is being restarted waits for the next agent. Invariant: the last record that a
//! client gets for a request is its end, and it gets exactly one.

use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::cx::request::{RequestId, Response};
use crate::io::{ChildStatus, Conn};
use crate::limits::{EXEC_INPUT, EXEC_POSTPONED};
use crate::model::peer::{PeerMessage, Piece, Request};
use crate::text::escape;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::exchange_error::ExchangeError;
use villein_core::io::StreamId;
use villein_core::member::{Absence, CallNews, Status};
use villein_rpc::response::{ExecEnd, ExecRecord};
use villein_rpc::{Text, request};

/// Refusal of a command for which there is no room.
const TOO_MANY: &str = "this agent has too many commands under way: run fewer at once (-at-once)";

/// Commands that clients of this agent have asked for.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    calls: BTreeMap<StreamId, RequestId>,
    /// Commands that wait for the end of a restart.
    postponed: BTreeMap<RequestId, request::Exec>,
}

impl Requests {
    pub(crate) fn ask(&mut self, client: RequestId, asked: request::Exec, cx: &mut Cx<'_>) {
        let refuse = |why: &str, cx: &mut Cx<'_>| send_end(client, ExecEnd::Refused(why.into()), cx);
        let length: usize = asked.command.iter().map(|word| word.len() + 1).sum();
        let input = asked.input.as_deref().unwrap_or_default();
        if length > EXEC_INPUT / 8 || input.len() > EXEC_INPUT {
            return refuse("the command line has more than 128 KiB, or its input more than 1 MiB", cx);
        }
        let Some(member) = cx.node.members().find(|member| member.name == asked.node) else {
            return refuse("this agent knows no such member", cx);
        };
        if member.status != Status::Alive {
            return send_end(client, ExecEnd::Lost(member.status.name().into()), cx);
        }
        if is_restarting(&asked, cx) {
            if self.postponed.len() >= EXEC_POSTPONED {
                return refuse(TOO_MANY, cx);
            }
            self.postponed.insert(client, asked);
            return;
        }
        if !member.versions.take_calls() {
            return refuse("its agent does not know 'exec': it is one of Serf, or a Villein before 0.2", cx);
        }
        let request = PeerMessage::Run(Request {
            node: &asked.node,
            from: cx.node.name(),
            user: &asked.user,
            command: asked.command.iter().map(Text::as_bytes).collect(),
            input,
        });
        let call =
            Command::Call { to: SocketAddr::new(member.addr.ip(), member.port), body: request.encode() };
        cx.command(ReplyTo::Exec(client), call);
    }

    /// Asks the hosts whose restart is over.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let due: Vec<_> = self.postponed.extract_if(.., |_, asked| !is_restarting(asked, cx)).collect();
        for (client, asked) in due {
            self.ask(client, asked, cx);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.calls.len() + self.postponed.len()
    }

    pub(crate) fn on_calling(&mut self, client: RequestId, reply: &Reply, cx: &mut Cx<'_>) {
        if let Reply::Calling { call } = reply {
            self.calls.insert(*call, client);
        } else {
            send_end(client, ExecEnd::Refused(TOO_MANY.into()), cx);
        }
    }

    pub(crate) fn stop(&mut self, client: RequestId, cx: &mut Cx<'_>) {
        if self.postponed.remove(&client).is_some() {
            let why = "its agent is being restarted; the command will not begin";
            return send_end(client, ExecEnd::Lost(why.into()), cx);
        }
        let Some((&call, _)) = self.calls.iter().find(|(_, asked)| **asked == client) else { return };
        if !cx.node.is_ringing(call) {
            return cx.send(call, &PeerMessage::Stop);
        }
        // The request has not left yet. A stop behind it would reach the host when the command has begun.
        self.calls.remove(&call);
        cx.hang_up(call);
        send_end(
            client,
            ExecEnd::Lost("its agent has not answered in time; the command will not begin".into()),
            cx,
        );
    }

    pub(crate) fn forget(&mut self, conn: Conn, cx: &mut Cx<'_>) {
        self.postponed.retain(|client, _| client.conn != conn);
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
                        ChildStatus::Unknown | ChildStatus::Gone => {
                            ExecEnd::Lost("nobody knows how it has ended".into())
                        }
                    })
                }
                Some(PeerMessage::Refused(why)) => Some(ExecEnd::Refused(why.into())),
                _ => {
                    Some(ExecEnd::Lost("its agent gives an answer that this one does not understand".into()))
                }
            },
        };
        if let Some(end) = end {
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
            "its agent has ended the connection; the command may run on".to_owned()
        }
        ExchangeError::TimedOut => "its agent says nothing any more; the command may run on".to_owned(),
        other => escape::line(other.to_string().as_bytes()).into_owned(),
    }
}

fn send_end(client: RequestId, end: ExecEnd, cx: &mut Cx<'_>) {
    cx.respond(client, Response::Exec { records: vec![ExecRecord::Ended(end)], more: None });
}

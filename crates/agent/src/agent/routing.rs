//! Gives the ends of children and file operations, and the news of calls, to the parts that own them.

use super::Agent;
use crate::cx::Cx;
use crate::cx::ids::{CallOwner, ChildOwner, FileOwner};
use crate::features::duties::LEASE_MARK;
use crate::io::{ChildId, ChildStatus, FileContents, FileId, Outbox, Printed};
use crate::model::peer::PeerMessage;
use crate::ops::status::StatusCollector;
use crate::ops::why::Why;
use std::net::SocketAddr;
use villein_core::io::StreamId;
use villein_core::member::CallNews;

impl Agent {
    /// Handles the end of a child. A script has all its output in `output`.
    pub(super) fn on_child(
        &mut self,
        id: ChildId,
        status: ChildStatus,
        [output, errors]: [Printed<'_>; 2],
        out: &mut Outbox,
    ) {
        let Some(owner) = self.owners.children.remove(&id) else { return };
        with_cx!(self, out, |cx| match owner {
            ChildOwner::Handlers => self.invoker.on_child((id, &status), output.last, output.total, cx),
            ChildOwner::Files => self.follower.on_child((id, &status), output.last, cx),
            ChildOwner::Health => self.work.on_child((id, &status), output.last, cx),
            ChildOwner::Exec => self.exec.runner.on_ended((id, status), &output, &errors, cx),
            ChildOwner::Guards => self.duties.supervisor.on_ended((id, &status), &errors, cx),
            ChildOwner::Lifecycle => self.lifecycle.on_program(id, &output, cx),
        });
    }

    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: Result<Option<FileContents>, &str>,
        out: &mut Outbox,
    ) {
        let Some(owner) = FileOwner::of(id) else { return };
        with_cx!(self, out, |cx| match owner {
            FileOwner::Files => self.follower.on_file(id, result, cx),
            FileOwner::Voter => self.duties.on_file(id, &result, cx),
            FileOwner::Guards => self.duties.supervisor.on_file(id, &result, cx),
            FileOwner::Http => self.http.on_file(id, &result, cx),
        });
    }

    /// A call of another agent belongs to the part that its first message is for.
    pub(super) fn on_call(&mut self, call: StreamId, news: &CallNews, out: &mut Outbox) {
        let owner = match news {
            CallNews::Lost(_) => self.owners.calls.remove(&call),
            CallNews::Heard { body, .. } => {
                Some(*self.owners.calls.entry(call).or_insert_with(|| match PeerMessage::decode(body) {
                    Some(PeerMessage::Examine(_) | PeerMessage::PassOn { .. } | PeerMessage::Greet(_)) => {
                        CallOwner::Doctor
                    }
                    Some(PeerMessage::ListLeases | PeerMessage::ListDuties) => CallOwner::Duties,
                    Some(PeerMessage::AwaitDrain { .. }) => CallOwner::Drain,
                    Some(PeerMessage::Recall { .. }) => CallOwner::Why,
                    Some(PeerMessage::Report { .. }) => CallOwner::Status,
                    // It hangs up on all but a command.
                    _ => CallOwner::Exec,
                }))
            }
        };
        let Some(owner) = owner else { return };
        with_cx!(self, out, |cx| match owner {
            CallOwner::FanOut => self.surveys.on_call(call, news, cx),
            CallOwner::Doctor => self.doctor.on_call(call, news, cx),
            CallOwner::Duties => self.duties.on_call(call, news, cx),
            CallOwner::Exec if call.is_dialed() => self.exec.requests.on_call(call, news, cx),
            CallOwner::Exec => self.exec.runner.on_call(call, news, cx),
            CallOwner::Drain if call.is_dialed() => self.heed.barrier.on_call(call, news, cx),
            CallOwner::Drain => self.heed.responder.on_call(call, news),
            CallOwner::Status => StatusCollector::on_call(call, news, &self.duties, cx),
            CallOwner::Why => Why::on_call(call, news, cx),
        });
    }

    /// Handles a datagram of another agent.
    pub(super) fn on_told(&mut self, from: SocketAddr, body: &[u8], out: &mut Outbox) {
        with_cx!(self, out, |cx| match body.strip_prefix(&LEASE_MARK) {
            Some(words) => self.duties.on_datagram(from, words, cx),
            None => self.doctor.on_told(from, body, cx),
        });
    }
}

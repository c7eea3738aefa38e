//! Gives the outcome of a child, a file operation, a call, a fan-out or a command of the node to whoever started it.

use super::Agent;
use super::catalog::CATALOG_MARK;
use super::last_step::LastStep;
use super::parts::PartId;
use crate::cx::effect::{Effect, ReplyTo, Transition};
use crate::cx::fanout::FanOut;
use crate::cx::ids::{CallOwner, ChildOwner, FanOutOwner, FileOwner};
use crate::cx::part;
use crate::cx::request::Response;
use crate::cx::state_file::StateFile;
use crate::features::duties::LEASE_MARK;
use crate::features::store::STORE_MARK;
use crate::features::{cluster, duties, exec, files, handlers, health, instances, jobs, store};
use crate::io::Outbox;
use crate::io::render::{RenderId, RenderOutput};
use crate::ops::reload::Answer;
use std::net::SocketAddr;
use villein_core::catalog;
use villein_core::command::{CommandError, Reply};
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_model::io::tls::Validity;
use villein_model::io::{ChildId, ChildStatus, FileContents, FileId, Printed};
use villein_model::peer::PeerMessage;

impl Agent {
    /// Handles the exit of a child. A script has all its output in `output`.
    pub(super) fn on_child(
        &mut self,
        id: ChildId,
        status: ChildStatus,
        output: &Printed<'_>,
        errors: &Printed<'_>,
        out: &mut Outbox,
    ) {
        let Some(owner) = self.ids.children.remove(&id) else { return };
        let input = part::Input::Child(id, &status, output.last);
        match owner {
            ChildOwner::Handlers => self.send(handlers::Input::Child(id, &status, output), out),
            ChildOwner::Files => self.send(files::Input::Child(id, &status, output.last), out),
            ChildOwner::Health => self.send(health::Input::Child(id, &status, output.last), out),
            ChildOwner::Exec => self.send(exec::Input::Child { id, status, output, errors }, out),
            ChildOwner::Guards => self.send(duties::Input::GuardExited(id, &status, errors), out),
            ChildOwner::Jobs => self.send(jobs::Input::GuardExited(id, &status), out),
            ChildOwner::Lifecycle => self.send(cluster::Input::Child(id, output), out),
            ChildOwner::Reload => self.send_to(PartId::Reloads, input, out),
            ChildOwner::Alerts => self.send_to(PartId::Alerts, input, out),
            ChildOwner::Sites => self.send_to(PartId::Sites, input, out),
            ChildOwner::Backends => self.send_to(PartId::Backends, input, out),
        }
    }

    pub(super) fn on_probe_certificate(&mut self, id: ChildId, validity: Validity, out: &mut Outbox) {
        match self.ids.children.get(&id) {
            Some(ChildOwner::Health) => self.send(health::Input::Certificate(id, validity), out),
            Some(ChildOwner::Sites) => self.parts.sites.on_certificate(id, validity),
            _ => {}
        }
    }

    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: Result<Option<FileContents>, &str>,
        out: &mut Outbox,
    ) {
        let Some(owner) = FileOwner::of(id) else { return };
        let input = part::Input::File(id, &result);
        match owner {
            FileOwner::Files => self.send(files::Input::File(id, result), out),
            FileOwner::Voter => self.send(duties::Input::VoterFile(id, &result), out),
            FileOwner::Store => self.send(store::Input::File(&result), out),
            FileOwner::Guards => self.send(duties::Input::GuardFile(id, &result), out),
            FileOwner::Leaders => self.send(duties::Input::TermsFile(id, &result), out),
            FileOwner::Exec => self.send(exec::Input::File(id, &result), out),
            FileOwner::Standbys => self.send(duties::Input::StandbysFile(id, &result), out),
            FileOwner::Drains => self.send(health::Input::File(id, &result), out),
            FileOwner::Cluster => self.send(cluster::Input::File(id, &result), out),
            FileOwner::Instances => self.send(instances::Input::File(id, result), out),
            FileOwner::Jobs => self.send(jobs::Input::ZoneFile(id, &result), out),
            FileOwner::Catalog => {
                self.send_to(PartId::CatalogFile, input, out);
                for (owner, version, list) in self.parts.catalog_file.take_restored() {
                    self.restore_list(owner, version, list, out);
                }
            }
            FileOwner::Readers => self.send_to(PartId::Discovery, input, out),
            FileOwner::CatchUp => self.send_to(PartId::CatchUp, input, out),
            FileOwner::Alerts => self.send_to(PartId::Alerts, input, out),
            FileOwner::KeyAge => self.send_to(PartId::Doctor, input, out),
            FileOwner::Departures => self.send_to(PartId::Departures, input, out),
            FileOwner::History => self.send_to(PartId::StoredHistory, input, out),
            FileOwner::Reload => self.send_to(PartId::Reloads, input, out),
            FileOwner::Refused => with_cx!(self, out, |cx| _ = StateFile::Refused.on_file(id, &result, cx)),
            FileOwner::Http => with_cx!(self, out, |cx| self.http.on_file(id, &result, cx)),
        }
    }

    pub(super) fn on_rendered(&mut self, id: RenderId, output: RenderOutput, out: &mut Outbox) {
        if FileOwner::of(FileId(id.0)) == Some(FileOwner::Reload) {
            self.answer_preview(Answer::Rendered(id, output), out);
        } else {
            self.send(files::Input::Rendered(id, output), out);
        }
    }

    pub(super) fn on_call(&mut self, call: StreamId, news: &CallNews, out: &mut Outbox) {
        let owner = match news {
            CallNews::Lost(_) => self.ids.calls.remove(&call),
            CallNews::Heard { body, .. } => Some(*self.ids.calls.entry(call).or_insert_with(|| callee(body))),
        };
        let Some(owner) = owner else { return };
        let input = part::Input::Call(call, news);
        match owner {
            CallOwner::Store => self.send_to_store(store::Input::Call(call, news), out),
            CallOwner::Expulsion => self.send(cluster::Input::Call(call, news, self.abstains()), out),
            CallOwner::Catalog => self.on_catalog_call(call, news, out),
            CallOwner::Duties => self.send(duties::Input::Call(call, news), out),
            CallOwner::Exec => self.send(exec::Input::Call(call, news), out),
            CallOwner::FanOut => with_cx!(self, out, |cx| self.fan_outs.on_call(call, news, cx)),
            CallOwner::Doctor => self.send_to(PartId::Doctor, input, out),
            CallOwner::Drain => self.send_to(PartId::DrainBarrier, input, out),
            CallOwner::Status => self.send_to(PartId::StatusCollector, input, out),
            CallOwner::Alerts => self.send_to(PartId::Alerts, input, out),
            CallOwner::Security => self.send_to(PartId::Security, input, out),
            CallOwner::Backends => self.send_to(PartId::Backends, input, out),
            CallOwner::Why => self.send_to(PartId::Why, input, out),
        }
    }

    /// Handles a datagram that another agent has sent to this one, outside of gossip.
    pub(super) fn on_peer_datagram(&mut self, from: SocketAddr, body: &[u8], out: &mut Outbox) {
        if let Some(message) = body.strip_prefix(&LEASE_MARK) {
            return self.on_lease_datagram(from, message, out);
        }
        if let Some(message) = body.strip_prefix(&STORE_MARK) {
            return self.on_store_datagram(from, message, out);
        }
        if let Some(message) = body.strip_prefix(&CATALOG_MARK) {
            return self.drive_catalog(catalog::Input::Datagram(from, message), out);
        }
        with_cx!(self, out, |cx| self.parts.doctor.on_datagram(from, body, cx));
    }

    pub(super) fn on_fan_out_ended(&mut self, fan_out: &FanOut, out: &mut Outbox) {
        let FanOut { owner, number, answers, .. } = fan_out;
        let input = part::Input::Answers(*number, answers);
        match owner {
            FanOutOwner::Catalog => self.on_catalog_answers(*number, answers, out),
            FanOutOwner::Duties => self.send(duties::Input::Answers(*number, answers), out),
            FanOutOwner::Leaders => self.send(duties::Input::TermsExchanged(answers), out),
            FanOutOwner::Expulsion => self.send(cluster::Input::Answers(*number, answers), out),
            FanOutOwner::Status => self.send_to(PartId::StatusCollector, input, out),
            FanOutOwner::Alerts => self.send_to(PartId::Alerts, input, out),
            FanOutOwner::Security => self.send_to(PartId::Security, input, out),
            FanOutOwner::Reload => self.send_to(PartId::Reloads, input, out),
            FanOutOwner::Departures => self.send_to(PartId::Departures, input, out),
            FanOutOwner::Why => self.send_to(PartId::Why, input, out),
        }
    }

    pub(super) fn on_reply(&mut self, reply_to: ReplyTo, reply: &Reply, out: &mut Outbox) {
        if let (Reply::Calling { call }, Some(owner)) = (reply, reply_to.call_owner()) {
            self.ids.calls.insert(*call, owner);
        }
        match reply_to {
            ReplyTo::Nobody => {}
            ReplyTo::Client(client, kind) => self.respond(client, Response::Node(kind, reply.clone()), out),
            ReplyTo::Join(number) => self.send(cluster::Input::JoinReply(number, reply), out),
            ReplyTo::Absence => self.take_last_step(LastStep::AbsenceAnnounced, out),
            ReplyTo::Leave => self.take_last_step(LastStep::Left(reply.clone()), out),
            ReplyTo::Reload => with_cx!(self, out, |cx| {
                if let Reply::Failed(why) = reply {
                    cx.announce(&format!("Failed to update tags: {why}"));
                    // After a slow broadcast the tags are in effect all the same.
                    if *why != CommandError::UpdateTimedOut {
                        self.parts.reloads.on_tags_failed(&why.to_string());
                    }
                }
                cx.emit(Effect::Transition(Transition::Reloaded));
            }),
            ReplyTo::Health => self.send(health::Input::Published(reply), out),
            ReplyTo::Drained(client, requested_at) => self.on_drained(client, requested_at, reply, out),
            ReplyTo::Tagged(client, requested_at) => self.on_tagged(client, requested_at, reply, out),
            ReplyTo::Script(query, length) => {
                self.send(handlers::Input::Responded { query: &query, length, reply }, out);
            }
            ReplyTo::Exec(client) => self.send(exec::Input::Calling(client, reply), out),
            ReplyTo::Store(to) => self.send(store::Input::Calling(to, reply), out),
            ReplyTo::Farewell(want) => self.send(duties::Input::Sealed(want, reply), out),
            ReplyTo::Doctor(purpose) => self.parts.doctor.on_calling(purpose, reply),
            ReplyTo::FanOut(number, name) => {
                with_cx!(self, out, |cx| self.fan_outs.on_calling(number, name, reply, cx));
            }
            ReplyTo::Drain { service, member } => {
                with_cx!(self, out, |cx| self.parts.drain.on_calling(&service, &member, reply, cx));
            }
        }
    }
}

/// A call of another agent belongs to the part that its first message is for.
fn callee(first_message: &[u8]) -> CallOwner {
    match PeerMessage::decode(first_message) {
        Some(PeerMessage::Examine(_) | PeerMessage::PassOn { .. } | PeerMessage::Greet(_)) => {
            CallOwner::Doctor
        }
        Some(
            PeerMessage::ListDuties
            | PeerMessage::Terms(_)
            | PeerMessage::AskStarted(_)
            | PeerMessage::Claim { .. },
        ) => CallOwner::Duties,
        Some(PeerMessage::AwaitDrain { .. }) => CallOwner::Drain,
        Some(PeerMessage::Catalog(_)) => CallOwner::Catalog,
        Some(PeerMessage::Store(_)) => CallOwner::Store,
        Some(PeerMessage::AskReplacement) => CallOwner::Expulsion,
        Some(PeerMessage::Alerts(_)) => CallOwner::Alerts,
        Some(PeerMessage::Audit { .. }) => CallOwner::Security,
        Some(PeerMessage::ProbeBackends(_)) => CallOwner::Backends,
        Some(PeerMessage::Recall { .. }) => CallOwner::Why,
        Some(PeerMessage::Report { .. } | PeerMessage::ListOutages) => CallOwner::Status,
        // It hangs up on everything but a command.
        _ => CallOwner::Exec,
    }
}

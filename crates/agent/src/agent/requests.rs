//! Routes the requests of clients to features and operations, and the responses back to the clients' protocols.

use super::Agent;
use crate::api::consul::CONSUL_CONN;
use crate::api::rpc::stats;
use crate::cx::effect::JoinPurpose;
use crate::cx::request::{
    InstanceChange as Change, KeptChecks, KvClient, Request, RequestId, RequestKind, Response,
};
use crate::features::cluster::EnrollmentChange;
use crate::features::{cluster, duties, exec, files, health, instances, jobs, store};
use crate::io::Outbox;
use crate::ops::config;
use crate::ops::doctor::Examination;
use crate::ops::status;
use villein_core::command::{CommandError, Reply};
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::drain::{Drain, DrainReason};
use villein_model::io::Conn;
use villein_model::peer::ExamKind;
use villein_rpc::Request as Body;
use villein_rpc::drain::AwaitDrain;
use villein_rpc::request::Lock;
use villein_rpc::response::refusal;

impl Agent {
    pub(super) fn on_request(&mut self, Request { id, may_change, body }: Request, out: &mut Outbox) {
        let change = |change| instances::Input::Request(id, change);
        match body {
            Body::Join(join) => {
                let (purpose, texts) = (JoinPurpose::Rpc(id), &join.existing);
                self.send(cluster::Input::Join { purpose, texts, replay: join.replay }, out);
            }
            Body::Leave => self.send(cluster::Input::Leave(id), out),
            Body::Token => self.send(cluster::Input::Token(id), out),
            Body::JoinToken(body) => {
                self.read_config(Some((id, EnrollmentChange::Join(body.token.to_vec().into()))), out);
            }
            Body::Encrypt(body) => {
                self.read_config(Some((id, EnrollmentChange::Encrypt(body.key.to_vec().into()))), out);
            }
            Body::Reset => self.read_config(Some((id, EnrollmentChange::Reset)), out),
            Body::Expel(body) => self.send(cluster::Input::Expel(id, body.into(), self.abstains()), out),
            Body::Drain(_) | Body::DrainService(_) | Body::DrainWithReason(_) => self.on_drain(id, body, out),
            Body::Register(body) => {
                self.send(change(Change::Register(body.into(), Vec::new(), KeptChecks::Added, None)), out);
            }
            Body::Deregister(body) => self.send(change(Change::Deregister(body.id)), out),
            Body::Dismiss(body) => self.send(change(Change::Dismiss(body.service)), out),
            Body::Retire => self.on_host_shutdown(id, out),
            Body::Heed(body) => {
                let body = AwaitDrain { unasked: false, quorum: false, ..body.into() };
                self.parts.drain.begin(id, &body, false, self.clock.now);
            }
            Body::AwaitDrain(body) => self.parts.drain.begin(id, &body, true, self.clock.now),
            Body::Exec(_) | Body::ExecSigned(_) | Body::ExecProof(_) => self.on_exec(id, body, out),
            Body::Lock(body) => self.request_lease(id, body, out),
            Body::GuardReport(body) => self.send(duties::Input::GuardStatus(id, body), out),
            Body::LockState(body) => self.send(duties::Input::GuardState(id, body), out),
            Body::Ended(body) => self.send(duties::Input::ConfirmEnded(id, &body.name), out),
            Body::MoveDuty(body) => self.send(duties::Input::Move(id, body), out),
            Body::DismissMoves(body) => self.send(duties::Input::DismissMoves(id, &body.name), out),
            Body::Jobs | Body::RunJob(_) | Body::JobReport(_) => self.on_job(id, body, out),
            Body::NotifyTest => with_cx!(self, out, |cx| self.parts.alerts.send_test(id, cx)),
            Body::Voters => self.send_to_store(store::Input::List(id), out),
            Body::ChangeVoters(body) => self.send_to_store(store::Input::Change(id, body), out),
            Body::Margin(body) => self.send_to_store(store::Input::Margin(id, body), out),
            Body::Duties => self.send(duties::Input::List(id), out),
            Body::Stop(body) => self.stop_request(RequestId { seq: body.stop, ..id }, out),
            Body::Status(body) => with_cx!(self, out, |cx| {
                self.parts.status.on_status(id, &body, &mut self.parts.why, view!(self), cx);
            }),
            Body::Doctor(body) => with_cx!(self, out, |cx| {
                let kind = if body.only_reachability { ExamKind::Reachability } else { ExamKind::Fast };
                let request = Examination { client: id, names: body.nodes, kind, may_change };
                self.parts.status.on_doctor(request, &mut self.parts.doctor, view!(self), cx);
            }),
            Body::Audit(body) => self.audit(id, body.nodes, out),
            Body::Why(body) => self.explain(id, &body.node, out),
            Body::Resolve(body) => {
                with_cx!(self, out, |cx| self.rpc.resolve(id, body.services, view!(self), cx));
            }
            Body::Config => with_cx!(self, out, |cx| config::respond(id, &self.reloader, view!(self), cx)),
            Body::Reload(flags) => self.begin_preview(id, flags, out),
            Body::Stats => self.respond_with_stats(id, may_change, out),
            // The protocols forward whatever they do not answer themselves.
            _ => self.respond(id, Response::Done(Err(refusal::UNSUPPORTED_COMMAND.to_owned())), out),
        }
    }

    fn explain(&mut self, id: RequestId, node: &Text, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.why.begin(id, node, view!(self), cx));
    }

    fn on_drain(&mut self, id: RequestId, body: Body, out: &mut Outbox) {
        let today = self.clock.unix_seconds;
        let drain = |off: bool, seconds| (!off).then(|| drain_for(seconds, today));
        match body {
            Body::Drain(body) => self.send(health::Input::DrainHost(id, drain(body.off, body.seconds)), out),
            Body::DrainService(body) => {
                let drain = drain(body.off, body.seconds);
                if body.has_more {
                    self.send(health::Input::StageDrain(id, &body.name, drain, &DrainReason::default()), out);
                } else {
                    self.send(health::Input::DrainService(id, &body.name, drain), out);
                }
            }
            Body::DrainWithReason(body) => {
                let (drain, reason) = (drain_for(body.seconds, today), DrainReason::new(&body.reason));
                if body.has_more && !body.name.is_empty() {
                    self.send(health::Input::StageDrain(id, &body.name, Some(drain), &reason), out);
                } else {
                    self.send(health::Input::DrainWithReason(id, &body.name, drain, &reason), out);
                }
            }
            _ => unreachable!("only the requests that change a drain are routed here"),
        }
    }

    fn on_host_shutdown(&mut self, id: RequestId, out: &mut Outbox) {
        // The files must know it before the drain changes them.
        self.send(files::Input::HostShutsDown, out);
        self.send(health::Input::HostShutsDown(id), out);
    }

    /// Answers the client of a drain, once the node has announced it.
    pub(super) fn on_drained(
        &mut self,
        id: RequestId,
        requested_at: Instant,
        reply: &Reply,
        out: &mut Outbox,
    ) {
        // A broadcast that takes too long is no refusal. The drain barrier says who has not heard of it.
        if let Reply::Failed(why) = reply
            && *why != CommandError::UpdateTimedOut
        {
            return self.respond(id, Response::Done(Err(why.to_string())), out);
        }

        with_cx!(self, out, |cx| self.parts.stored_changes.on_change(cx));
        if matches!(id.conn, Conn::Rpc(_)) {
            // Such a client goes on to the drain barrier, which waits for the disk as long as the client wants.
            self.respond(id, Response::Done(Ok(())), out);
        } else {
            with_cx!(self, out, |cx| self.parts.stored_changes.respond_when_stored(id, requested_at, cx));
        }
    }

    /// Answers the client of a change of tags, once the node has announced it.
    pub(super) fn on_tagged(
        &mut self,
        id: RequestId,
        requested_at: Instant,
        reply: &Reply,
        out: &mut Outbox,
    ) {
        // A tags file has been written before the change took effect.
        if matches!(reply, Reply::Failed(_)) || self.settings.tags_file.is_some() {
            return self.respond(id, Response::Node(RequestKind::Plain, reply.clone()), out);
        }
        with_cx!(self, out, |cx| {
            self.parts.stored_changes.on_change(cx);
            self.parts.stored_changes.respond_when_stored(id, requested_at, cx);
        });
    }

    fn audit(&mut self, id: RequestId, names: Vec<Text>, out: &mut Outbox) {
        with_cx!(self, out, |cx| {
            self.parts.security.on_request(id, names, self.reloader.sources(), view!(self), cx);
        });
    }

    fn stop_request(&mut self, stopped: RequestId, out: &mut Outbox) {
        self.send(exec::Input::Cancel(stopped), out);
        self.send(duties::Input::Release(stopped), out);
        self.send(store::Input::Kv(KvClient::Api(stopped), None), out);
    }

    fn on_exec(&mut self, id: RequestId, body: Body, out: &mut Outbox) {
        match body {
            Body::Exec(body) => self.send(exec::Input::Request(id, body), out),
            Body::ExecSigned(body) => self.send(exec::Input::SignedRequest(id, body), out),
            Body::ExecProof(body) => {
                self.send(exec::Input::Proof(RequestId { seq: body.exec, ..id }, &body.proof), out);
            }
            _ => unreachable!("only the requests of exec are routed here"),
        }
    }

    fn on_job(&mut self, id: RequestId, body: Body, out: &mut Outbox) {
        match body {
            Body::Jobs => with_cx!(self, out, |cx| status::jobs::list(id, cx)),
            Body::RunJob(body) => self.send(jobs::Input::Run(id, &body.name), out),
            Body::JobReport(body) => self.send(jobs::Input::Guard(id, body), out),
            _ => unreachable!("only the requests about jobs are routed here"),
        }
    }

    fn request_lease(&mut self, id: RequestId, lock: Lock, out: &mut Outbox) {
        let may_hold_duty = self.rpc.may_hold_duties(id.conn, &self.settings);
        self.send(duties::Input::Lock(duties::LockRequest { id, lock, may_hold_duty }), out);
    }

    fn respond_with_stats(&mut self, id: RequestId, may_change: bool, out: &mut Outbox) {
        let mut stats = with_cx!(self, out, |cx| stats::of_agent(may_change, view!(self), cx));
        if self.settings.answers_consul {
            stats.insert("consul".into(), self.consul.stats(&self.parts.discovery, self.clock.now));
        }
        self.respond(id, Response::Body(villein_rpc::Reply::Stats(stats)), out);
    }

    pub(super) fn respond(&mut self, id: RequestId, response: Response, out: &mut Outbox) {
        with_cx!(self, out, |cx| match id.conn {
            Conn::Rpc(conn) => self.rpc.respond(conn, id.seq, response, cx),
            Conn::Http(conn) if conn & CONSUL_CONN != 0 =>
                self.consul.respond(conn, response, sources!(self), cx),
            Conn::Http(conn) => self.http.respond(conn, response, &self.parts.status, view!(self), cx),
            Conn::Gossip(_) | Conn::Dns(_) => unreachable!("only RPC and HTTP clients make requests"),
        });
    }

    pub(super) fn on_revoked(&mut self, conn: Conn, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.reloads.on_revoked(conn, cx));
        self.parts.drain.on_disconnected(conn);
        self.send(exec::Input::Disconnected(conn), out);
        self.send(store::Input::Disconnected(conn), out);
    }

    pub(super) fn on_disconnected(&mut self, conn: Conn, out: &mut Outbox) {
        self.parts.reloads.on_disconnected(conn);
        self.parts.drain.on_disconnected(conn);
        self.send(exec::Input::Disconnected(conn), out);
        self.send(duties::Input::Disconnected(conn), out);
        self.send(jobs::Input::Disconnected(conn), out);
        self.send(store::Input::Disconnected(conn), out);
    }
}

/// The drain that a request at the Unix time `now` asks for.
fn drain_for(seconds: u64, now: i64) -> Drain {
    Drain { until: (seconds > 0).then(|| now.saturating_add_unsigned(seconds)) }
}

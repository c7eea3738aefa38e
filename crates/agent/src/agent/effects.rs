//! Errands: what the parts of an agent leave for each other and for the node, and who gets the node's replies.
//!
//! Invariant: errands are carried out in their order, and an exit is the last one.

use super::Agent;
use crate::cx::Cx;
use crate::cx::effect::{Effect, EndErrand, JoinOutcome, JoinPurpose, LeaseErrand, ReplyTo, WorkErrand};
use crate::cx::fanout::{FanOut, Topic};
use crate::features::cluster::discovery::Discovery;
use crate::features::exec;
use crate::features::handlers::responses;
use crate::io::Outbox;
use villein_core::command::{Command, CommandId, Reply};
use villein_core::io as node_io;

impl Agent {
    pub(super) fn on_reply(&mut self, id: CommandId, reply: &Reply, out: &mut Outbox) {
        if let Some(waiter) = self.waiters.remove(&id) {
            self.answer(waiter, reply, out);
        }
    }

    fn answer(&mut self, waiter: ReplyTo, reply: &Reply, out: &mut Outbox) {
        if let (Reply::Calling { call }, Some(owner)) = (reply, waiter.call_owner()) {
            self.owners.calls.insert(*call, owner);
        }
        with_cx!(self, out, |cx| match waiter {
            ReplyTo::Join(number) => self.joins.on_reply(number, reply, cx),
            ReplyTo::Absence => self.lifecycle.on_announced(cx),
            ReplyTo::Leave => self.lifecycle.on_left(reply, cx),
            ReplyTo::Exec(client) => self.exec.requests.on_calling(client, reply, cx),
            ReplyTo::Doctor(purpose) => self.doctor.on_calling(purpose, reply),
            ReplyTo::Farewell(want) => self.duties.on_sealed(want, reply, cx),
            ReplyTo::FanOut(number, name) => self.surveys.on_calling(number, name, reply, cx),
            ReplyTo::Drain(member) => self.heed.barrier.on_calling(&member, reply, cx),
            ReplyTo::Nobody => {}
            ReplyTo::Http(conn) => self.http.on_reply(conn, reply, self.certainty.readiness(), cx),
            ReplyTo::Health => self.work.on_published(reply, cx),
            ReplyTo::Reload => {
                if let Reply::Failed(why) = reply {
                    cx.announce(&format!("Failed to update tags: {why}"));
                }
                cx.emit(Effect::Reloaded);
            }
            ReplyTo::Rpc(ticket, awaited) => self.rpc.on_reply((ticket, awaited), reply, cx),
            ReplyTo::Script(query, length) => responses::on_reply(&query, length, reply, cx),
        });
    }

    /// Carries out the errands that the parts left for each other. An exit is the last errand.
    pub(super) fn run_errands(&mut self, out: &mut Outbox) {
        while let Some(errand) = self.errands.pop_front() {
            match errand {
                Effect::Command(waiter, command) => self.command(waiter, command, out),
                Effect::Join { purpose, texts, replay } => {
                    with_cx!(self, out, |cx| self.joins.begin(purpose, &texts, replay, cx));
                }
                Effect::JoinEnded(ended) => self.on_join_ended(ended, out),
                Effect::ChangeTags(waiter, change) => {
                    if matches!(waiter, ReplyTo::Rpc(..)) {
                        self.own_tags.on_command(&change);
                    }
                    with_cx!(self, out, |cx| self.keeping.change_tags(waiter, change, cx));
                }
                Effect::Work(errand) => self.run_work_errand(errand, out),
                Effect::Exec(client, asked) => {
                    with_cx!(self, out, |cx| self.exec.requests.ask(client, asked, cx));
                }
                Effect::Stop(client) => with_cx!(self, out, |cx| {
                    self.exec.requests.stop(client, cx);
                    self.duties.give_back(client, cx);
                }),
                Effect::Lease(errand) => self.run_lease_errand(errand, out),
                Effect::TellExec(client, records, more) => {
                    with_cx!(self, out, |cx| self.rpc.on_exec(client, &records, more, cx));
                }
                Effect::GoOnExec(call) => with_cx!(self, out, |cx| exec::go_on(call, cx)),
                Effect::Forget(conn) => with_cx!(self, out, |cx| {
                    self.heed.barrier.forget(conn);
                    self.exec.requests.forget(conn, cx);
                    self.duties.forget(conn, cx);
                }),
                Effect::Status(errand) => self.run_status_errand(errand, out),
                Effect::TellFound(client, found) => {
                    with_cx!(self, out, |cx| self.rpc.on_found(client, &found, cx));
                }
                Effect::Why(client, node) => with_cx!(self, out, |cx| self.why.begin(client, &node, cx)),
                Effect::Survey(survey) => with_cx!(self, out, |cx| self.surveys.add(*survey, cx)),
                Effect::Surveyed(survey) => self.on_surveyed(*survey, out),
                Effect::PersistNext => with_cx!(self, out, |cx| self.keeping.advance(cx)),
                Effect::Reply(waiter, reply) => self.answer(waiter, &reply, out),
                Effect::Running => with_cx!(self, out, |cx| {
                    self.certainty.begin();
                    self.seeds.begin(cx);
                    self.follower.begin(cx);
                    self.work.begin(cx);
                    self.duties.offer(cx);
                }),
                Effect::Reload => {
                    if let Some(notifier) = &mut self.notifier {
                        notifier.begin_reload(out);
                    }
                    out.read_config(self.config.sources.paths.clone());
                }
                Effect::Reloaded => {
                    if let Some(notifier) = &mut self.notifier {
                        notifier.end_reload();
                    }
                }
                Effect::End(errand) => self.run_end_errand(errand, out),
                Effect::Exit(status) => self.exit(status, out),
            }
        }
    }

    fn command(&mut self, waiter: ReplyTo, command: Command, out: &mut Outbox) {
        let id = CommandId(self.next_command);
        self.next_command += 1;
        self.waiters.insert(id, waiter);
        if let Command::HangUp(call) = &command {
            self.owners.calls.remove(call);
        }
        let sets_tags = matches!(command, Command::SetTags(_));
        self.tell_node(node_io::Input::Command { id, command }, out);
        if sets_tags {
            with_cx!(self, out, |cx| {
                self.own_tags.persist(cx);
                self.work.on_tags(cx);
            });
        }
    }

    fn run_work_errand(&mut self, errand: WorkErrand, out: &mut Outbox) {
        with_cx!(self, out, |cx| match errand {
            WorkErrand::Drain(client, drained) => self.work.drain(client, drained, cx),
            WorkErrand::DrainService(client, name, drained) =>
                self.work.drain_service(client, &name, drained, cx),
            WorkErrand::Refuse(client, why) => self.rpc.on_left(client, Err(why), cx),
            WorkErrand::Retire(client) => self.work.retire(client, cx),
            WorkErrand::Heed(client, wanted) => self.heed.barrier.begin(client, &wanted, cx),
        });
    }

    fn run_lease_errand(&mut self, errand: LeaseErrand, out: &mut Outbox) {
        with_cx!(self, out, |cx| match errand {
            LeaseErrand::Lock(client, lock) => self.duties.lock(client, lock, cx),
            LeaseErrand::State(client, told) => self.duties.on_state(client, told, cx),
            LeaseErrand::Ended(client, name) => {
                let result = self.duties.on_all_ended(&name, cx);
                self.rpc.on_left(client, result, cx);
            }
            LeaseErrand::Tell(client, record) => self.rpc.on_lease(client, record, cx),
            LeaseErrand::List(client) => {
                let (listing, asked) = self.duties.listing(cx);
                FanOut::begin(Topic::Duties(client, listing), asked, cx);
            }
        });
    }

    fn run_end_errand(&mut self, errand: EndErrand, out: &mut Outbox) {
        with_cx!(self, out, |cx| match errand {
            EndErrand::LeaveFor(client) => self.lifecycle.on_leave_wanted(client, cx),
            EndErrand::Extend => self.duties.extend(cx),
            EndErrand::Close(status) => {
                self.duties.close(cx);
                cx.command(ReplyTo::Nobody, Command::Stop);
                cx.emit(Effect::Exit(status));
            }
            EndErrand::Depart(departure) => {
                self.duties.depart(departure, cx);
                if self.duties.is_stopped() {
                    self.lifecycle.on_cleared(cx);
                }
            }
            EndErrand::Withdraw => {
                self.seeds.stop();
                self.follower.stop();
                self.work.stop();
            }
            EndErrand::Left(client, result) => self.rpc.on_left(client, result, cx),
        });
    }

    /// Reports what is still unreported and ends the process; nothing is done after an exit.
    fn exit(&mut self, status: u8, out: &mut Outbox) {
        self.tell_events(out);
        self.log.finish(self.clock, out);
        with_cx!(self, out, |cx| {
            self.invoker.close(cx);
            self.rpc.pump_monitors(cx);
            self.rpc.close_all(cx);
            self.http.close_all(cx);
        });
        self.telemetry.take_values(&mut self.node, self.clock);
        self.telemetry.flush(out);
        if let Some(notifier) = &mut self.notifier {
            notifier.end(status, out);
        }
        out.exit(status);
        self.errands.clear();
    }

    fn on_join_ended(&mut self, ended: JoinOutcome, out: &mut Outbox) {
        if ended.result.is_ok() {
            self.certainty.on_joined(ended.missed);
        }
        if ended.purpose == JoinPurpose::Retry
            || (ended.purpose == JoinPurpose::Early && ended.result.is_ok())
        {
            self.certainty.on_tried();
        }
        with_cx!(self, out, |cx| {
            // Multicast discovery finds its hosts again by itself, so they are not kept as seeds.
            if ended.purpose != JoinPurpose::Discovery {
                self.seeds.on_reached(&ended.reached, cx);
            }
            match ended.purpose {
                JoinPurpose::Start => self.lifecycle.on_start_join(ended.result, cx),
                JoinPurpose::Retry | JoinPurpose::Early => {
                    if self.seeds.on_retried(&ended, cx) {
                        self.lifecycle.fail(cx);
                    }
                }
                JoinPurpose::Healing { .. } => self.seeds.on_healed(cx),
                JoinPurpose::Rpc(ticket) => self.rpc.on_joined(ticket, ended.result, cx),
                JoinPurpose::Discovery => Discovery::on_joined(ended.result, cx),
            }
        });
    }
}

//! Errands: what the parts of an agent leave for each other and for the node, and who gets the node's replies.
//!
//! Invariant: errands are carried out in their order, and an exit is the last one.

use super::Agent;
use crate::cx::Cx;
use crate::cx::effect::{EndErrand, Ended, Errand, LeaseErrand, Purpose, Waiter, WorkErrand};
use crate::cx::fanout::{Survey, Topic};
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

    fn answer(&mut self, waiter: Waiter, reply: &Reply, out: &mut Outbox) {
        if let (Reply::Calling { call }, Some(owner)) = (reply, waiter.call_owner()) {
            self.owners.calls.insert(*call, owner);
        }
        with_cx!(self, out, |cx| match waiter {
            Waiter::Join(number) => self.joins.on_reply(number, reply, cx),
            Waiter::Absence => self.lifecycle.on_announced(cx),
            Waiter::Leave => self.lifecycle.on_left(reply, cx),
            Waiter::Exec(client) => self.exec.asking.on_calling(client, reply, cx),
            Waiter::Doctor(purpose) => self.doctor.on_calling(purpose, reply),
            Waiter::Farewell(want) => self.duties.on_sealed(want, reply, cx),
            Waiter::Survey(number, name) => self.surveys.on_calling(number, name, reply, cx),
            Waiter::Heed(member) => self.heed.asking.on_calling(&member, reply, cx),
            Waiter::Nobody => {}
            Waiter::Http(conn) => self.http.on_reply(conn, reply, self.certainty.standing(), cx),
            Waiter::Work => self.work.on_told(reply, cx),
            Waiter::Reload => {
                if let Reply::Failed(why) = reply {
                    cx.announce(&format!("Failed to update tags: {why}"));
                }
                cx.errand(Errand::Reloaded);
            }
            Waiter::Rpc(ticket, awaited) => self.rpc.on_reply((ticket, awaited), reply, cx),
            Waiter::Script(query, length) => responses::on_reply(&query, length, reply, cx),
        });
    }

    /// Carries out the errands that the parts left for each other. An exit is the last errand.
    pub(super) fn run_errands(&mut self, out: &mut Outbox) {
        while let Some(errand) = self.errands.pop_front() {
            match errand {
                Errand::Command(waiter, command) => self.command(waiter, command, out),
                Errand::Join { purpose, texts, replay } => {
                    with_cx!(self, out, |cx| self.joins.begin(purpose, &texts, replay, cx));
                }
                Errand::JoinEnded(ended) => self.on_join_ended(ended, out),
                Errand::ChangeTags(waiter, change) => {
                    if matches!(waiter, Waiter::Rpc(..)) {
                        self.own_tags.on_command(&change);
                    }
                    with_cx!(self, out, |cx| self.keeping.change_tags(waiter, change, cx));
                }
                Errand::Work(errand) => self.run_work_errand(errand, out),
                Errand::Exec(client, asked) => {
                    with_cx!(self, out, |cx| self.exec.asking.ask(client, asked, cx));
                }
                Errand::Stop(client) => with_cx!(self, out, |cx| {
                    self.exec.asking.stop(client, cx);
                    self.duties.give_back(client, cx);
                }),
                Errand::Lease(errand) => self.run_lease_errand(errand, out),
                Errand::TellExec(client, records, more) => {
                    with_cx!(self, out, |cx| self.rpc.on_exec(client, &records, more, cx));
                }
                Errand::GoOnExec(call) => with_cx!(self, out, |cx| exec::go_on(call, cx)),
                Errand::Forget(conn) => with_cx!(self, out, |cx| {
                    self.heed.asking.forget(conn);
                    self.exec.asking.forget(conn, cx);
                    self.duties.forget(conn, cx);
                }),
                Errand::Status(errand) => self.run_status_errand(errand, out),
                Errand::TellFound(client, found) => {
                    with_cx!(self, out, |cx| self.rpc.on_found(client, &found, cx));
                }
                Errand::Why(client, node) => with_cx!(self, out, |cx| self.why.begin(client, &node, cx)),
                Errand::Survey(survey) => with_cx!(self, out, |cx| self.surveys.add(*survey, cx)),
                Errand::Surveyed(survey) => self.on_surveyed(*survey, out),
                Errand::KeepNext => with_cx!(self, out, |cx| self.keeping.go_on(cx)),
                Errand::Reply(waiter, reply) => self.answer(waiter, &reply, out),
                Errand::Running => with_cx!(self, out, |cx| {
                    self.certainty.begin();
                    self.seeds.begin(cx);
                    self.follower.begin(cx);
                    self.work.begin(cx);
                    self.duties.offer(cx);
                }),
                Errand::Reload => {
                    if let Some(notifier) = &mut self.notifier {
                        notifier.begin_reload(out);
                    }
                    out.read_config(self.config.sources.paths.clone());
                }
                Errand::Reloaded => {
                    if let Some(notifier) = &mut self.notifier {
                        notifier.end_reload();
                    }
                }
                Errand::End(errand) => self.run_end_errand(errand, out),
                Errand::Exit(status) => self.exit(status, out),
            }
        }
    }

    fn command(&mut self, waiter: Waiter, command: Command, out: &mut Outbox) {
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
                self.own_tags.keep(cx);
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
            WorkErrand::Heed(client, wanted) => self.heed.asking.begin(client, &wanted, cx),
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
                Survey::begin(Topic::Duties(client, listing), asked, cx);
            }
        });
    }

    fn run_end_errand(&mut self, errand: EndErrand, out: &mut Outbox) {
        with_cx!(self, out, |cx| match errand {
            EndErrand::LeaveFor(client) => self.lifecycle.on_leave_wanted(client, cx),
            EndErrand::Extend => self.duties.extend(cx),
            EndErrand::Close(status) => {
                self.duties.close(cx);
                cx.command(Waiter::Nobody, Command::Stop);
                cx.errand(Errand::Exit(status));
            }
            EndErrand::Depart(departure) => {
                self.duties.depart(departure, cx);
                if self.duties.are_over() {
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

    fn on_join_ended(&mut self, ended: Ended, out: &mut Outbox) {
        if ended.result.is_ok() {
            self.certainty.on_joined(ended.missed);
        }
        if ended.purpose == Purpose::Retry || (ended.purpose == Purpose::Early && ended.result.is_ok()) {
            self.certainty.on_tried();
        }
        with_cx!(self, out, |cx| {
            // Multicast discovery finds its hosts again by itself, so they are not kept as seeds.
            if ended.purpose != Purpose::Discovery {
                self.seeds.on_reached(&ended.reached, cx);
            }
            match ended.purpose {
                Purpose::Start => self.lifecycle.on_start_join(ended.result, cx),
                Purpose::Retry | Purpose::Early => {
                    if self.seeds.on_retried(&ended, cx) {
                        self.lifecycle.fail(cx);
                    }
                }
                Purpose::Healing { .. } => self.seeds.on_healed(cx),
                Purpose::Rpc(ticket) => self.rpc.on_joined(ticket, ended.result, cx),
                Purpose::Discovery => Discovery::on_joined(ended.result, cx),
            }
        });
    }
}

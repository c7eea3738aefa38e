//! Applies the effects that features, operations and client protocols have emitted.
//!
//! Invariant: effects are applied in their order, and an exit is the last one.

use super::Agent;
use crate::cx::effect::{Effect, ReplyTo, Transition};
use crate::cx::file_stamps::FileKey;
use crate::cx::part;
use crate::cx::request::{JobsClient, KvAnswer, KvClient, Response};
use crate::cx::state_file::StateFiles;
use crate::features::{cluster, dns, duties, exec, files, handlers, health, instances, jobs, store};
use crate::io::{Outbox, SyncTarget};
use crate::monitor::config::Setback;
use crate::ops::reload::Answer;
use crate::ops::status;
use std::path::Path;
use std::sync::Arc;
use villein_config::entry::service::ServiceRule;
use villein_core::command::{Command, CommandId};
use villein_core::crypto::Keyring;
use villein_core::member::Status;
use villein_core::store::kv;
use villein_core::text::Text;
use villein_core::{catalog, io as node_io};
use villein_model::service::check_state::CheckState;
use villein_model::shutdown::Ending;
use villein_rpc::voters::Voters;

impl Agent {
    pub(super) fn apply_effects(&mut self, out: &mut Outbox) {
        let unix_seconds = u64::try_from(self.clock.unix_seconds).unwrap_or(0);
        while let Some(effect) = self.effects.pop_front() {
            match effect {
                Effect::Command(reply_to, command) => self.command(reply_to, command, out),
                Effect::Reply(reply_to, reply) => self.on_reply(reply_to, &reply, out),
                Effect::Request(request) => self.on_request(*request, out),
                Effect::Respond(id, response) => self.respond(id, response, out),
                Effect::Disconnected(conn) => self.on_disconnected(conn, out),
                Effect::Revoked(conn) => self.on_revoked(conn, out),
                Effect::ResumeOutput(call) => self.send(exec::Input::ResumeOutput(call), out),
                Effect::ChangeTags(to, change) => self.send(cluster::Input::ChangeTags(to, change), out),
                Effect::PublishHealth(reply_to, change) => {
                    self.send(cluster::Input::PublishHealth(reply_to, change), out);
                }
                Effect::ChangeInstance(client, change) => {
                    self.send(instances::Input::Request(client, change), out);
                }
                Effect::RetireServices(names) => self.send(instances::Input::Retire(&names), out),
                Effect::Removed(removal) => self.send(health::Input::Removed(&removal), out),
                Effect::Renamed(ids) => self.send(health::Input::Renamed(&ids), out),
                Effect::Maintenance(client, request) => {
                    self.send(health::Input::Maintenance(client, &request), out);
                }
                Effect::Discovered(rules) => self.on_discovered(&rules, out),
                Effect::HostChecks(rules) => self.send(health::Input::HostChecks(&rules), out),
                Effect::CheckStates(states) => self.on_check_states(&states, out),
                Effect::Announce(part) => self.announce(part, unix_seconds, out),
                Effect::WithdrawInstances => self.withdraw_instances(unix_seconds, out),
                Effect::TlsFileWritten(path) => self.on_tls_file_written(&path, out),
                Effect::HurryCatalog => self.parts.catalog_file.hurry(&self.file_stamps, self.clock.now),
                Effect::RecordFileStamp(file, stamp) => self.record_file_stamp(file, stamp),
                Effect::HurrySnapshot => self.node.hurry_snapshot(self.clock.now),
                Effect::SyncSnapshot => self.sync_snapshot(out),
                Effect::DialSeeds => self.send(cluster::Input::DialSeeds, out),
                Effect::Voters(voters) => self.on_voters(*voters, out),
                Effect::AskStore(client, request) => self.send(store::Input::Kv(client, request), out),
                Effect::StoreAnswered(client, answer) => self.on_store_answered(client, answer, out),
                Effect::ApplyConfig(preflight, files) => self.apply_previewed(*preflight, files, out),
                Effect::RestoreFiles(restoration) => self.restore_files(*restoration, out),
                Effect::RejectConfig => self.on_setback(Setback::Rejected),
                Effect::RefuseConfig(verdict) => self.on_config_refused(&verdict, out),
                Effect::ApplySignal(step) => self.apply_signal(*step, out),
                Effect::ResumeReload => self.resume_preview(out),
                Effect::RefreshFiles => self.send(files::Input::Refresh, out),
                Effect::ReadManifest => self.send(files::Input::ReadManifest, out),
                Effect::ResolveForPreview(names) => self.send(files::Input::ResolveForPreview(names), out),
                Effect::InspectStore => self.send_to_store(store::Input::Inspect, out),
                Effect::StoreInspected(voters) => self.on_store_inspected(voters, out),
                Effect::HandlerEnded(program, failure) => {
                    self.send(handlers::Input::Ended(&program, failure.as_deref()), out);
                }
                Effect::GiveUpAwaited => self.node.give_up_awaited(self.clock.now),
                Effect::RecordStanding(standing) => self.node.record_standing(standing, self.clock.now),
                Effect::Seal(expelled) => self.on_seal(expelled, out),
                Effect::Bar(hosts) => self.node.bar(hosts),
                Effect::ReplaceKeyring(keyring) => self.replace_keyring(keyring, out),
                Effect::UseKeyringFile(path) => self.settings.use_keyring_file(path),
                Effect::PersistNext => self.send(cluster::Input::PersistNext, out),
                Effect::Join { purpose, texts, replay } => {
                    self.send(cluster::Input::Join { purpose, texts: &texts, replay }, out);
                }
                Effect::JoinEnded(outcome) => self.send(cluster::Input::JoinEnded(outcome), out),
                Effect::SeedsResolved(seeds) => self.send_to_store(store::Input::SeedsResolved(&seeds), out),
                Effect::FanOut(fan_out) => with_cx!(self, out, |cx| self.fan_outs.add(*fan_out, cx)),
                Effect::FanOutEnded(fan_out) => self.on_fan_out_ended(&fan_out, out),
                Effect::Transition(transition) => self.transition(transition, out),
            }
        }
    }

    fn withdraw_instances(&mut self, unix_seconds: u64, out: &mut Outbox) {
        self.drive_catalog(catalog::Input::Withdraw { unix_seconds }, out);
    }

    fn record_file_stamp(&mut self, file: FileKey, stamp: Text) {
        self.node.record_file_stamp(file.0, stamp, self.clock.now);
    }

    fn replace_keyring(&mut self, keyring: Keyring, out: &mut Outbox) {
        self.node.replace_keyring(keyring);
        with_cx!(self, out, |cx| self.parts.local.on_keyring_changed(cx));
    }

    fn sync_snapshot(&mut self, out: &mut Outbox) {
        // The node hands over the lines that it has gathered only at a tick.
        self.node.hurry_snapshot(self.clock.now);
        self.drive_node(node_io::Input::Tick, out);
        out.sync(SyncTarget::Snapshot);
    }

    fn on_tls_file_written(&mut self, path: &Path, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.local.tls.on_file_written(path, cx));
    }

    fn on_seal(&mut self, expelled: Option<Vec<Text>>, out: &mut Outbox) {
        self.node.seal(expelled);
        self.send_to_store(store::Input::SealChanged, out);
        self.follow_barred(out);
    }

    /// An operator has removed this member, so its vote may go to another host.
    fn on_forced_out(&mut self, name: Text, out: &mut Outbox) {
        self.send(cluster::Input::ForcedOut, out);
        self.send(duties::Input::ForcedOut(&name), out);
        self.send(store::Input::ForcedOut(name), out);
    }

    fn on_discovered(&mut self, rules: &[Arc<ServiceRule>], out: &mut Outbox) {
        self.send(health::Input::Discovered(rules), out);
        self.consul.on_instances_changed(self.clock.now);
    }

    fn on_check_states(&mut self, states: &[Arc<CheckState>], out: &mut Outbox) {
        self.send(instances::Input::CheckStates(states), out);
        self.parts.discovery.index.on_checks(states, self.clock.unix_seconds);
    }

    fn on_store_answered(&mut self, client: KvClient, answer: KvAnswer, out: &mut Outbox) {
        match client {
            KvClient::Api(id) => self.respond(id, Response::Kv(answer), out),
            KvClient::Files(scope) => self.send(files::Input::Value(&scope, answer.outcome), out),
            KvClient::Mirror(path) => self.send(files::Input::Confirmed(&path, answer.outcome), out),
            KvClient::Preview(scope) => self.answer_preview(Answer::Value(&scope, answer.outcome), out),
            KvClient::Jobs(client) => self.on_job_records(client, answer.outcome, out),
            KvClient::Recheck => unreachable!("the store feature keeps that answer"),
        }
    }

    fn on_job_records(&mut self, client: JobsClient, outcome: kv::Outcome, out: &mut Outbox) {
        match client {
            JobsClient::Key { name, number } => self.send(jobs::Input::Stored(&name, number, outcome), out),
            JobsClient::Scan => self.send(jobs::Input::Scanned(outcome), out),
            JobsClient::List(id) => with_cx!(self, out, |cx| status::jobs::respond(id, &outcome, cx)),
            JobsClient::Status(asked) => with_cx!(self, out, |cx| {
                self.parts.status.on_jobs(asked, &outcome, &mut self.parts.doctor, view!(self), cx);
            }),
        }
    }

    fn on_store_inspected(&mut self, voters: Option<Box<Voters>>, out: &mut Outbox) {
        with_cx!(self, out, |cx| self.parts.status.on_store(voters, &mut self.parts.doctor, view!(self), cx));
    }

    fn command(&mut self, reply_to: ReplyTo, command: Command, out: &mut Outbox) {
        let id = CommandId(self.next_command);
        self.next_command += 1;
        self.pending.insert(id, reply_to);
        if let Command::HangUp(call) = &command {
            self.ids.calls.remove(call);
        }
        let sets_tags = matches!(command, Command::SetTags(_));

        // The node may refuse to prune a member that is alive, and a refused command must not cost that member its vote.
        let mut undecided = None;
        if let Command::ForceLeave { name, prune } = &command {
            if *prune && self.has_found_alive(name) {
                undecided = Some(name.clone());
            } else {
                self.on_forced_out(name.clone(), out);
            }
        }

        self.drive_node(node_io::Input::Command { id, command }, out);
        if let Some(name) = undecided.filter(|name| !self.has_found_alive(name)) {
            self.on_forced_out(name, out);
        }
        if sets_tags {
            self.send(cluster::Input::TagsChanged, out);
            self.send(health::Input::TagsChanged, out);
        }
    }

    fn has_found_alive(&self, name: &Text) -> bool {
        self.node.member(name).is_some_and(|member| member.status == Status::Alive) && !self.node.awaits(name)
    }

    fn transition(&mut self, transition: Transition, out: &mut Outbox) {
        match transition {
            Transition::Running => {
                with_cx!(self, out, |cx| self.features.start(cx));
                self.use_held_templates(out);
            }
            Transition::Reload => {
                if let Some(notifier) = &mut self.notifier {
                    notifier.begin_reload(out);
                }
                self.read_config(None, out);
            }
            Transition::Reloaded => {
                if let Some(notifier) = &mut self.notifier {
                    notifier.end_reload();
                }
                self.parts.reloads.on_applied();
            }
            Transition::Signaled => self.send(duties::Input::ExtendLeases, out),
            Transition::Depart(departure) => {
                if departure.ending == Ending::Restart {
                    self.is_restarting = true;
                    self.send(dns::Input::Restart, out);
                    if self.settings.process_env.is_first {
                        self.send(instances::Input::ContainerStops, out);
                    }
                } else {
                    self.send(health::Input::StopsForGood, out);
                    self.send(instances::Input::StopsForGood, out);
                }
                if departure.ending == Ending::Shutdown {
                    self.send(instances::Input::HostShutsDown, out);
                }
                self.send_to_store(store::Input::Depart(departure), out);
                self.send(jobs::Input::Stop, out);
                self.send(duties::Input::Depart(departure), out);
                self.propagate_duties_stopped(out);
            }
            Transition::Stop => {
                if !self.needs_leave_delay() {
                    self.node.hurry_leave();
                }
                with_cx!(self, out, |cx| self.features.stop(cx));
            }
            Transition::Close(status) => {
                self.report_members(out);
                self.send(duties::Input::Close, out);
                self.effects.push_back(Effect::Command(ReplyTo::Nobody, Command::Stop));
                self.effects.push_back(Effect::Transition(Transition::Exit(status)));
            }
            Transition::Exit(status) => self.exit(status, out),
        }
    }

    /// Flushes everything that is buffered, and ends the process.
    fn exit(&mut self, status: u8, out: &mut Outbox) {
        self.deliver_events(out);
        while let Some(event) = self.feed.pop(None, self.clock.now) {
            self.send_to_clients(&event, out);
        }
        self.log.finish(self.clock, out);
        self.send(handlers::Input::Close, out);
        self.send(instances::Input::Close, out);
        with_cx!(self, out, |cx| {
            self.rpc.pump_monitors(cx);
            self.rpc.close_all(cx);
            self.parts.broadcast(part::Input::Exit, &mut self.features, self.reloader.sources(), cx);
            self.http.close_all(cx);
            self.consul.close_all(cx);
            StateFiles::on_exit(cx);
        });
        self.telemetry.take_values(&mut self.node, self.clock);
        self.telemetry.flush(out);
        if let Some(notifier) = &mut self.notifier {
            notifier.end(status, out);
        }
        out.exit(status);
        self.effects.clear();
    }
}

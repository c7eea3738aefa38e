//! What each operation does to a site. One that is not possible at its time does nothing.

use super::listeners::{Folded, Watcher};
use super::machine::{DUTY, Image, REWRITE, SNAPSHOT};
use super::readers::Reader;
use super::secrets::CallKind;
use super::{Event, SiteWorld};
use crate::agents::plan::{BATCH_SLOT, MIRRORED, Operation, Scope, Step, VOTERS};
use crate::agents::planted::Fault;
use crate::agents::truth::history::End;
use crate::agents::truth::instances::Target;
use crate::agents::truth::jobs;
use crate::network::{Change, HostId, Transport};
use villein_agent::client::exec::Pace;
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::io::Signal;
use villein_rpc::Request;
use villein_rpc::duties::MoveDuty;

pub(super) const UNIT: &str = "villein.service";

/// Lines of `systemctl list-jobs`, from which an agent learns why it gets SIGTERM.
pub(super) const RESTART: &str = "1 villein.service restart running";
const STOP: &str = "1 villein.service stop running";
const SHUTDOWN: &str = "1 shutdown.target start waiting";

/// An operator has the package's unit, under which duties outlast a restart.
pub(super) const PACKAGED_RESTART: &str = "1 villein.service restart running\nKillMode=process";

/// Exit status after `kill -9`.
const KILLED: u8 = 137;

/// Why an agent has been asked to exit.
#[derive(Clone, Copy)]
pub(super) struct Ending {
    pub(super) job: &'static str,
    /// Time from the exit to the next start.
    pause: Duration,
    since: Instant,
}

impl SiteWorld<'_> {
    pub(in crate::agents) fn operate(&mut self, step: Step) {
        let Step { host: id, operation, .. } = step;
        self.trace(id, format_args!("OPERATION #{} {operation:.1?}", step.number));
        self.count(operation.kind().counter());
        self.note_eligible(id);
        self.env.operated_at = self.now;
        let (now, host) = (self.now, &mut self.hosts[id.index()]);
        match operation {
            Operation::Drain(scope, seconds) => self.drain(id, scope, Some(seconds), None),
            Operation::Undrain(scope) => self.drain(id, scope, None, None),
            Operation::Tag(value) => self.set_tag(id, value),
            Operation::Event(coalesce) => self.send_event(id, coalesce),
            Operation::Exec(at_once) => self.deploy(id, &Pace { at_once, keep: 1, ..Pace::default() }),
            Operation::Restart(pause) => self.terminate(id, RESTART, pause),
            Operation::Stop(pause) => self.terminate(id, STOP, pause),
            Operation::Reboot(pause) => {
                host.twins.on_end_of_boot();
                self.env.truth.instances.on_shutdown(id);
                self.terminate(id, SHUTDOWN, pause);
            }
            Operation::Kill(pause) => self.kill(id, pause),
            Operation::PowerLoss(pause) => self.cut_power(id, pause),
            Operation::Retire(leaves) => self.retire(id, leaves),
            Operation::Wipe(pause) => self.swap_disk(id, Image::default(), pause, false),
            Operation::Backup => host.backup = Some(host.image()),
            Operation::Restore(pause) => {
                if let Some(backup) = host.backup.clone() {
                    self.swap_disk(id, backup, pause, true);
                }
            }
            Operation::Clone(from, pause) => {
                // A copy of a copy may be this host's own disk, as it was.
                let image = self.hosts[from.index()].image();
                let is_own = image.was_written_by(id);
                self.swap_disk(id, image, pause, is_own);
            }
            Operation::Freeze(time) => {
                host.history.has_frozen = true;
                self.freeze(id, time);
            }
            Operation::Isolate(time) => {
                self.network.change(&Change::Part(vec![id], now + time));
                self.env.truth.on_partition(Some(id), now..now + time);
            }
            Operation::Cut(other, time) => {
                self.network.change(&Change::Cut(id, other, now + time));
                self.env.truth.on_partition(None, now..now + time);
            }
            Operation::Outage(scope, time) => host.fail(scope, now, now + time),
            Operation::Hang(time) => {
                host.fail(Scope::Host, now, now + time);
                host.hangs_until = host.hangs_until.max(now + time);
            }
            Operation::FullDisk(time) => {
                host.full_until = host.full_until.max(now + time);
                self.env.truth.events.excuse(id, now + time + REWRITE);
            }
            Operation::SlowDisk(time) => host.slow_until = host.hung_until.max(now + time),
            Operation::BadReload(time) => host.bad_reload = (host.reload_version, now + time),
            Operation::ChangeReload
            | Operation::ChangeTimeout
            | Operation::ToggleService(_)
            | Operation::Respell => {
                self.reconfigure(id, operation);
            }
            operation => self.operate_on_environment(id, operation),
        }
        if self.has(Fault::StraySignal) {
            self.post(id, Duration::ZERO, Input::Signal(Signal::Interrupt));
        }
    }

    fn operate_on_environment(&mut self, id: HostId, operation: Operation) {
        let (now, host) = (self.now, &mut self.hosts[id.index()]);
        match operation {
            Operation::Blackout(time) => {
                for host in &self.hosts {
                    for transport in [Transport::Udp, Transport::Tcp] {
                        self.network.change(&Change::Block(host.id, transport, now + time));
                    }
                }
                self.env.truth.on_blackout(now..now + time);
            }
            Operation::SlowBoot(pause, time) => {
                host.docker.boot_time = time;
                self.cut_power(id, pause);
            }
            Operation::StepClock(seconds) => {
                (host.clock_ahead, host.history.has_stepped_clock) = (seconds, true);
                self.env.truth.jobs.on_clock_step(id, now);
            }
            Operation::Unwritable(time) => {
                host.unwritable = (format!("{SNAPSHOT}."), host.unwritable.1.max(now + time));
                host.run.denied = None;
            }
            Operation::HungSyncs(time) => host.syncs_hung_until = host.syncs_hung_until.max(now + time),
            Operation::LoseCatalog(pause, alone) => self.boot_alone(id, pause, alone),
            Operation::ForceLeave => self.isolate_for_force_leave(id),
            Operation::Partial(partial, victim, time) => self.fail_partially(id, partial, victim, time),
            Operation::SlowCommands(pause) => host.command_pause = pause,
            operation if operation.kind().is_of_feature() => self.operate_on_features(id, operation),
            operation => self.operate_on_instances(id, operation),
        }
    }

    fn operate_on_features(&mut self, id: HostId, operation: Operation) {
        match operation {
            Operation::Inspect(choice) => self.inspect(id, choice),
            Operation::EditTemplate(template, is_forced) => self.edit_template(id, template, is_forced),
            Operation::DeafFrontend(time) => self.deafen_frontend(id, time),
            Operation::CrashFrontend(time) => self.crash_frontend(id, time),
            Operation::ShortCertificate(life) => self.install_certificate(id, Some(life)),
            Operation::RenewCertificate => self.install_certificate(id, None),
            Operation::Unplug(time) => {
                self.set_carrier(id, false);
                self.plan(time, Event::PlugIn(id));
            }
            Operation::MoveDuty => {
                self.send_plain(
                    id,
                    &Request::MoveDuty(MoveDuty { name: DUTY.into(), ..MoveDuty::default() }),
                );
            }
            Operation::ChangeKeys(change, is_forced) => self.change_keys(id, change, is_forced),
            Operation::PutSecret(slot) => self.put_secret(id, slot),
            Operation::GetSecret(slot) => self.read_secret(id, slot, CallKind::Get),
            Operation::ExportSecret(slot) => self.read_secret(id, slot, CallKind::Export),
            Operation::ImportSecret(slot) => self.import_secret(id, slot),
            Operation::PutMirrored(slot, payload) => self.change_mirrored(id, slot..slot + 1, Some(payload)),
            Operation::DeleteMirrored(slot) => self.change_mirrored(id, slot..slot + 1, None),
            Operation::ClearMirrored => self.change_mirrored(id, 0..MIRRORED, None),
            Operation::RunJob => self.request_run(id),
            Operation::ListJobs => _ = self.await_answer(id, &Request::Jobs),
            Operation::ProbeBackends => self.request_probes(id),
            Operation::ToggleJob => self.reconfigure(id, operation),
            operation => self.operate_on_twins(id, operation),
        }
    }

    fn operate_on_instances(&mut self, id: HostId, operation: Operation) {
        let host = &self.hosts[id.index()];
        if !host.has_power || host.role.speaks_serf {
            return;
        }
        match operation {
            Operation::RunContainer(slot) => self.run_container(id, slot),
            Operation::StopContainer(slot, time) => self.stop_container(id, slot, time),
            Operation::CrashContainer(slot) => self.crash_container(id, slot),
            Operation::DockerOutage(time) => self.interrupt_docker(id, time),
            Operation::Register(slot, ttl) => self.register(id, slot, Some(ttl)),
            Operation::Deregister(slot) => self.register(id, slot, None),
            Operation::DrainInstance(slot, is_on) => self.drain_instances(id, Target::Container(slot), is_on),
            Operation::DrainRegistration(slot, is_on) => {
                self.drain_instances(id, Target::Registration(slot), is_on);
            }
            Operation::DrainApp(is_on) => self.drain_instances(id, Target::App, is_on),
            Operation::RegisterBatch => self.register(id, BATCH_SLOT, Some(0)),
            Operation::RunApplication(slot) => self.run_application(id, slot),
            Operation::KillApplication(slot) => drop(self.hosts[id.index()].applications.remove(&slot)),
            _ => unreachable!("{operation:?} is not about instances"),
        }
    }

    /// In a fleet: adds a handler of `problem` to the configuration, and reloads.
    pub(in crate::agents) fn add_problem_handler(&mut self, id: HostId) {
        let settings = self.hosts[id.index()].settings.as_mut().expect("each host of a fleet has settings");
        settings["event_handlers"] = serde_json::json!([format!("problem={}", super::machine::ON_PROBLEM)]);
        self.post(id, Duration::ZERO, Input::Signal(Signal::Hangup));
    }

    fn reconfigure(&mut self, id: HostId, operation: Operation) {
        let host = &mut self.hosts[id.index()];
        match operation {
            Operation::ToggleService(_) if host.role.speaks_serf => {}
            Operation::ToggleService(service) => {
                host.toggled.insert(service, self.now);
                match host.role.services.iter().position(|known| *known == service) {
                    Some(at) => drop(host.role.services.remove(at)),
                    None => host.role.services.push(service),
                }
            }
            Operation::ToggleJob => host.role.has_job = !host.role.has_job,
            Operation::Respell => {
                (host.uses_capitals, host.history.has_respelled) = (!host.uses_capitals, true);
            }
            Operation::ChangeReload => {
                host.reload_version += 1;
                // The disk no longer holds exactly the entries that were refused, so a start applies them.
                host.editions.held_back = None;
            }
            _ => host.timeout_version += 1,
        }
        host.reloaded = self.now;
        self.post(id, Duration::ZERO, Input::Signal(Signal::Hangup));
    }

    fn terminate(&mut self, id: HostId, job: &'static str, pause: Duration) {
        let host = &mut self.hosts[id.index()];
        if host.exit.is_none() && host.ending.is_none() {
            host.ending = Some(Ending { job, pause, since: self.now });
            host.history.on_signal(job != RESTART, self.now);
            self.post(id, Duration::ZERO, Input::Signal(Signal::Terminate));
        }
    }

    pub(super) fn on_exit(&mut self, id: HostId, status: u8) {
        self.trace(id, format_args!("exits with {status}"));
        let is_restart = self.hosts[id.index()].ending.is_some_and(|ending| ending.job == RESTART);
        self.on_agent_gone(id, if is_restart { End::Restart } else { End::Leave }, false);
        let host = &mut self.hosts[id.index()];
        match host.ending {
            Some(Ending { job: SHUTDOWN, pause, .. }) => {
                host.snapshot.lose_power(host.snapshot.unsynced());
                self.power_off(id, pause);
            }
            Some(Ending { pause, .. }) => self.plan(pause, Event::Start(id)),
            None => self.env.crashes.push((id, status)),
        }
    }

    fn kill(&mut self, id: HostId, pause: Duration) {
        if let Some(host) = self.running(id) {
            let has_lost_writes = host.has_disk_jobs();
            // A frozen agent has written nothing since.
            let stopped = if self.now < host.run.frozen_until { host.run.frozen_since } else { self.now };
            self.env.truth.events.on_killed(id, stopped);
            self.end_agent(id, KILLED);
            self.on_agent_gone(id, End::Crash, has_lost_writes);
        }
        self.plan(pause, Event::Start(id));
    }

    /// Handlers start their lists anew if their agent could not store what they were told.
    fn on_agent_gone(&mut self, id: HostId, end: End, has_lost_writes: bool) {
        let host = &mut self.hosts[id.index()];
        let is_behind = host.is_behind_with_writes(self.now);
        let began = host.ending.map_or(self.now, |ending| ending.since);
        host.history.on_end(end, began..self.now, is_behind || end == End::Crash);
        // A leave is noted in the state files, so an agent that has not read them yet ends as for a restart.
        if self.now < host.has_files_at() {
            host.history.is_fresh = false;
        }
        if is_behind {
            host.handled = Folded::default();
        } else if has_lost_writes {
            host.handled.members.clear();
        }
        if is_behind || has_lost_writes {
            host.twins.on_writes_lost();
        } else {
            host.history.has_timers_of_earlier_boot = false;
        }
        self.disconnect(id, |_| true);
    }

    fn cut_power(&mut self, id: HostId, pause: Duration) {
        self.end_agent(id, KILLED);
        let before = std::mem::take(&mut self.hosts[id.index()].handled);
        self.on_agent_gone(id, End::Crash, true);
        let host = &mut self.hosts[id.index()];
        host.lose_page_cache(self.now);
        host.snapshot.lose_power(self.rng.below(host.snapshot.unsynced() + 1));
        let kept = self.rng.below(host.events.len() + 1);
        if kept < host.events.len() {
            host.handled = before.after_torn_queue();
        }
        host.events.truncate(kept);
        self.env.truth.events.excuse(id, self.now);
        self.power_off(id, pause);
    }

    fn power_off(&mut self, id: HostId, pause: Duration) {
        let host = &mut self.hosts[id.index()];
        host.has_power = false;
        host.guards.clear();
        host.work.power_off();
        host.children.clear();
        host.frontend.running = None;
        host.twins.on_end_of_boot();
        host.loaded.clear();
        host.loaded_instances.clear();
        host.readers.fill_with(Reader::default);
        host.docker.power_off(self.now);
        host.history.on_power_off(self.now);
        self.env.truth.instances.on_power_off(id, self.now);
        self.on_job_ended(id, |_| true, jobs::End::Lost);
        self.plan(pause, Event::Start(id));
    }

    /// Boots a host from another disk.
    fn swap_disk(&mut self, id: HostId, image: Image, pause: Duration, is_backup: bool) {
        self.cut_power(id, pause);
        self.env.uses_keys &= !is_backup;
        self.env.truth.jobs.may_be_forgotten |= is_backup;
        let hosts = self.hosts.len();
        let host = &mut self.hosts[id.index()];
        host.replace_disk(image);
        host.history.on_disk_replaced(hosts);
        host.twins.on_disk_replaced();
        host.watcher = Watcher::default();
        self.env.truth.instances.on_disk_replaced(id, is_backup, self.now);
        self.env.truth.on_disk_replaced(id, is_backup, self.now);
    }

    /// Removes a host for good. The voters stay, because they are also the addresses to join.
    fn retire(&mut self, id: HostId, leaves: bool) {
        if id.0 >= VOTERS {
            self.hosts[id.index()].is_retired = true;
            if leaves { self.terminate(id, STOP, Duration::ZERO) } else { self.cut_power(id, Duration::ZERO) }
        }
    }
}

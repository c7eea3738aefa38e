//! What each operation does to a world. One that is not possible at its time does nothing.

use super::plan::{Operation, Scope, Step};
use super::world::{Ending, Event, World};
use crate::network::{Change, HostId};
use villein_agent::io::{Input, Signal};
use villein_core::time::Duration;

impl World<'_> {
    pub(super) fn operate(&mut self, step: Step) {
        let Step { host: id, operation, .. } = step;
        self.trace(id, format_args!("OPERATION #{} {operation:.1?}", step.number));
        self.count(operation.kind().counter());
        let (now, host) = (self.now, &mut self.hosts[id.index()]);
        match operation {
            Operation::Drain(scope, seconds) => self.drain(id, scope, Some(seconds)),
            Operation::Undrain(scope) => self.drain(id, scope, None),
            Operation::Tag(value) => self.set_tag(id, value),
            Operation::Restart(pause) => {
                self.terminate(id, "1 villein.service restart running", false, pause);
            }
            Operation::Stop(pause) => self.terminate(id, "1 villein.service stop running", false, pause),
            Operation::Reboot(pause) => self.terminate(id, "1 shutdown.target start waiting", true, pause),
            Operation::Kill(pause) => {
                self.end_process(id);
                self.agenda.plan(now + pause, Event::Start(id));
            }
            Operation::PowerLoss(pause) => self.power_off(id, pause),
            Operation::Wipe(pause) => {
                host.wipe();
                self.power_off(id, pause);
                self.truth.on_wiped(id);
            }
            Operation::Freeze(time) => {
                if let Some(process) = &mut self.processes[id.index()] {
                    process.frozen_until = process.frozen_until.max(now + time);
                }
            }
            Operation::Isolate(time) => {
                self.network.change(&Change::Part(vec![id], now + time));
                self.truth.on_partition(Some(id), now..now + time);
            }
            Operation::Cut(other, time) => {
                self.network.change(&Change::Cut(id, other, now + time));
                self.truth.on_partition(None, now..now + time);
            }
            Operation::Outage(scope, time) => host.fail(scope, now, now + time),
            Operation::Hang(time) => {
                host.fail(Scope::Host, now, now + time);
                host.hangs_until = host.hangs_until.max(now + time);
            }
            Operation::FullDisk(time) => host.full_until = now + time,
            Operation::SlowDisk(time) => host.slow_until = now + time,
            Operation::BadReload(time) => host.bad_reload = (host.reload_version, now + time),
            Operation::ChangeReload => {
                host.reload_version += 1;
                self.hang_up(id);
            }
            Operation::ChangeTimeout => {
                host.timeout_version += 1;
                self.hang_up(id);
            }
            Operation::ToggleService(_) if host.role.speaks_serf => {}
            Operation::ToggleService(service) => {
                let services = &mut host.role.services;
                match services.iter().position(|known| *known == service) {
                    Some(at) => drop(services.remove(at)),
                    None => services.push(service),
                }
                self.hang_up(id);
            }
        }
        #[cfg(test)]
        if self.has(super::plan::Defect::StraySignal) {
            self.post(id, Duration::ZERO, Input::Signal(Signal::Interrupt));
        }
    }

    fn hang_up(&mut self, host: HostId) {
        if let Some(process) = &mut self.processes[host.index()] {
            process.reloaded = self.now;
            self.post(host, Duration::ZERO, Input::Signal(Signal::Hangup));
        }
    }

    fn terminate(&mut self, host: HostId, job: &'static str, is_shutdown: bool, pause: Duration) {
        if let Some(process) =
            self.processes[host.index()].as_mut().filter(|process| process.ending.is_none())
        {
            process.ending = Some(Ending { job, is_shutdown, pause });
            self.post(host, Duration::ZERO, Input::Signal(Signal::Terminate));
        }
    }

    pub(super) fn on_exit(&mut self, host: HostId, status: u8) {
        self.trace(host, format_args!("exits with {status}"));
        match self.process(host).and_then(|process| process.ending) {
            Some(Ending { is_shutdown: true, pause, .. }) => {
                let snapshot = &mut self.hosts[host.index()].snapshot;
                snapshot.lose_power(snapshot.unsynced());
                self.power_off(host, pause);
            }
            Some(Ending { pause, .. }) => {
                self.end_process(host);
                self.agenda.plan(self.now + pause, Event::Start(host));
            }
            None => {
                self.end_process(host);
                self.crashes.push((host, status));
            }
        }
    }

    fn power_off(&mut self, id: HostId, pause: Duration) {
        let host = &mut self.hosts[id.index()];
        host.boot = None;
        host.children.clear();
        host.loaded.clear();
        host.snapshot.lose_power(self.rng.below(host.snapshot.unsynced() + 1));
        self.end_process(id);
        self.agenda.plan(self.now + pause, Event::Start(id));
    }
}

//! Guards in a world with leases: the [`GuardMachine`] of production, between made-up processes and the leases of its host.

use super::faults::{Fault, FaultMix};
use super::planted::PlantedBug;
use super::rules::Verdict;
use super::scheduled::{News, Scheduled};
use super::world::World;
use villein_core::lease::{self, Event, Grip, Want, WantId};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_guard::{Action, GuardAction, GuardInput, GuardMachine, Input, Job};
use villein_rpc::request::Lock;
use villein_rpc::response::{Held, LeaseRecord, Parting, Voter};

/// Exit status of a killed process.
const KILLED: u8 = 137;

/// A guard that lives.
#[derive(Debug)]
pub(super) struct Guard {
    /// A number that no other guard or process of its host has.
    id: u64,
    machine: GuardMachine,
    /// Its last request to the present agent.
    pub(super) want: Option<WantId>,
    /// Commands that run, each with the number of its process.
    jobs: Vec<(Job, u64)>,
    timer: Instant,
}

impl World {
    /// Gives a running agent a guard, unless there is one.
    pub(super) fn start_guard(&mut self, host: usize) {
        if self.hosts[host].leases.is_some() && self.hosts[host].guard.is_none() {
            let machine = GuardMachine::new("duty".into(), &self.duty.guard, Some(self.duty.spec.clone()));
            let id = self.hosts[host].new_id();
            self.hosts[host].site.is_cleared = false;
            self.hosts[host].guard =
                Some(Guard { id, machine, want: None, jobs: Vec::new(), timer: Instant::NEVER });
            self.send_to_guard(host, Input::Time);
        }
    }

    /// Ends a guard. Its work runs on, and the agent starts the next one.
    pub(super) fn end_guard(&mut self, host: usize) -> Verdict {
        let Some(guard) = self.hosts[host].guard.take() else { return Ok(()) };
        self.trace(|| format!("the guard on host{host} is gone"));
        self.hosts[host].site.needs_voters = true;
        self.agenda.plan(self.now + self.rng.duration_below(self.time / 10), Scheduled::StartGuard(host));
        match guard.want {
            Some(id) if self.bug == Some(PlantedBug::FreeWithoutWord) => {
                self.give(host, lease::Input::GiveBack { id })
            }
            Some(id) => self.give(host, lease::Input::Abandon { id }),
            None => Ok(()),
        }
    }

    pub(super) fn send_to_guard(&mut self, host: usize, input: impl Into<GuardInput>) {
        self.plan_news(host, self.now, News::Input(input.into()));
    }

    fn plan_news(&mut self, host: usize, at: Instant, news: News) {
        if let Some(guard) = &self.hosts[host].guard {
            self.agenda.plan(at, Scheduled::Guard { host, id: guard.id, news: Box::new(news) });
        }
    }

    fn guard(&mut self, host: usize) -> &mut Guard {
        self.hosts[host].guard.as_mut().expect("a guard that acts lives")
    }

    /// Notifies a guard of its lease, as an agent does.
    pub(super) fn on_guard_event(&mut self, host: usize, id: WantId, event: Event) {
        let record = match event {
            Event::Held { receipt, place, ballot, stop, until } => {
                let voters = self.voters(host);
                let packet = self.hosts[host].leases.as_mut().expect("it has told this").farewell(&receipt);
                let others = voters.iter().filter(|voter| voter.node != self.hosts[host].name);
                let farewell =
                    others.map(|voter| Parting { packet: packet.clone(), to: voter.node.clone() }).collect();
                let (number, life, stop, until) =
                    (receipt.number, receipt.life, stop.as_nanos(), until.as_nanos());
                LeaseRecord::Held(Held {
                    number,
                    life,
                    place,
                    ballot,
                    stop,
                    until,
                    farewell,
                    voters,
                    ..Held::default()
                })
            }
            Event::Stop { .. } if self.duty.spec.has_no_command => return,
            Event::Stop { .. } | Event::GiveWay | Event::Lost => LeaseRecord::End(Text::default()),
            Event::Waiting(_) => LeaseRecord::Waiting(Text::default()),
            Event::Refused(_) => LeaseRecord::Refused(Text::default()),
        };
        self.plan_news(host, self.now, News::Record(id, record));
    }

    fn voters(&self, host: usize) -> Vec<Voter> {
        let voter = |node: &Text| Voter { node: node.clone(), to: Text::default() };
        self.lists[self.hosts[host].list].iter().map(voter).collect()
    }

    pub(super) fn on_news(&mut self, host: usize, id: u64, news: News) -> Verdict {
        let here = &mut self.hosts[host];
        let Some(guard) = here.guard.as_mut().filter(|guard| guard.id == id) else { return Ok(()) };
        let input = match news {
            News::Input(input) => input,
            News::Record(want, record) if guard.want == Some(want) => Input::Lease(record).into(),
            News::Ended(job, process, status) if guard.jobs.contains(&(job, process)) => {
                guard.jobs.retain(|(other, _)| *other != job);
                here.site.has_process &= job != Job::Main;
                // A service is there when its `start` succeeds, even if a `stop` has overtaken that.
                here.site.has_service |= job == Job::Main && status == 0 && self.duty.wishes.serves;
                here.site.has_service &= job != Job::Stop || status != 0;
                Input::Ended(job, if self.bug == Some(PlantedBug::TrustStop) { 0 } else { status }).into()
            }
            News::Record(..) | News::Ended(..) => return Ok(()),
        };
        here.site.is_cleared |= matches!(input, GuardInput::Basic(Input::Cleared(_)));
        if std::mem::take(&mut here.site.has_notification) {
            let state = here.site.kernel.state();
            self.step(host, GuardInput::Kernel(state))?;
        }
        self.step(host, input)?;
        self.check_link(host)?;
        let is_alone = |guard: &Guard| guard.machine.state().is_busy() && guard.jobs.is_empty();
        if self.hosts[host].guard.as_ref().is_some_and(is_alone) {
            self.step(host, Input::Alone.into())?;
        }
        let here = &mut self.hosts[host];
        let Some(guard) = &mut here.guard else { return Ok(()) };
        if let Some((note, held)) = here.site.note.as_mut().zip(guard.machine.state().held()) {
            *note = Held { farewell: Vec::new(), ..held.clone() };
        }
        if let Some(due) = guard.machine.state().deadline() {
            let due = here.drift.world(Instant::from_nanos(due)).max(self.now + Duration::from_micros(10));
            if due < guard.timer || guard.timer <= self.now {
                guard.timer = due;
                self.plan_news(host, due, News::Input(Input::Time.into()));
            }
        }
        Ok(())
    }

    fn step(&mut self, host: usize, input: GuardInput) -> Verdict {
        let now = self.hosts[host].drift.local(self.now).as_nanos();
        let Some(guard) = &mut self.hosts[host].guard else { return Ok(()) };
        self.inputs += 1;
        let mut events = Vec::new();
        for action in guard.machine.handle(now, input) {
            self.trace(|| format!("the guard on host{host}: {action:?}"));
            match action {
                GuardAction::Basic(action) => self.perform(host, action)?,
                GuardAction::Kernel(request) => events.extend(self.ask_kernel(host, request)?),
                GuardAction::Status(_) | GuardAction::Report(_) => {}
            }
        }
        events.into_iter().try_for_each(|event| self.step(host, GuardInput::Kernel(event)))
    }

    fn perform(&mut self, host: usize, action: Action) -> Verdict {
        match action {
            Action::Clear if self.bug == Some(PlantedBug::LeaveRest) => {
                self.send_to_guard(host, Input::Cleared(false));
            }
            Action::Clear => {
                let note = self.hosts[host].site.note.clone();
                if let Some(held) = note.clone().filter(|_| self.bug != Some(PlantedBug::DropLease)) {
                    self.send_to_guard(host, Input::Inherited(held));
                }
                self.hosts[host].site.has_process &= note.is_none();
                self.send_to_guard(host, Input::Cleared(note.is_some()));
            }
            Action::Prepare => {
                self.hosts[host].site.note = self.guard(host).machine.state().held().cloned();
                let at = self.now + self.rng.duration_below(self.time / 50);
                self.plan_news(host, at, News::Input(Input::Ready.into()));
            }
            Action::Settle => self.hosts[host].site.note = None,
            Action::Ask { .. } => return self.ask(host, None),
            Action::Resume => {
                let held = self.guard(host).machine.state().held().cloned();
                return self.ask(host, held);
            }
            Action::GiveBack => {
                if let Some(id) = self.guard(host).want.take() {
                    self.send_to_guard(host, Input::Returned);
                    return self.give(host, lease::Input::GiveBack { id });
                }
            }
            Action::Farewell(partings) => {
                for Parting { packet, to } in partings {
                    self.send(host, &to, &packet);
                }
            }
            Action::Run(job) => return self.run_job(host, job),
            Action::Terminate if self.duty.wishes.serves => {
                self.end_job(host, Job::Main, Duration::from_millis(1), 143);
            }
            // Many commands of `run` take longer than they may.
            Action::Terminate => self.end_job(host, Job::Main, self.duty.ending * 2, 143),
            Action::Kill => self.end_job(host, Job::Main, Duration::from_millis(1), KILLED),
            Action::KillStop => self.end_job(host, Job::Stop, Duration::from_millis(1), KILLED),
            Action::Exit(_) => return self.end_guard(host),
            Action::KillCheck => self.end_job(host, Job::Check, Duration::from_millis(1), KILLED),
            Action::State(..) | Action::Say(_) => {}
        }
        Ok(())
    }

    /// Asks the agent for a new lease, or to go on with this one.
    fn ask(&mut self, host: usize, held: Option<Held>) -> Verdict {
        let id = self.hosts[host].new_id();
        if let Some(id) = self.guard(host).want.replace(id) {
            // The new request replaces it.
            self.give(host, lease::Input::Abandon { id })?;
        }
        let Lock { name, at_most, priority, take_back: takes_back, wait: waits, ends_in, .. } =
            self.guard(host).machine.lock_request(false);
        let has_given_up = self.bug == Some(PlantedBug::NeverRetry) && self.hosts[host].site.has_failed;
        let takes_back = takes_back && !has_given_up;
        let ends_in =
            Duration::from_nanos(if self.bug == Some(PlantedBug::ShortLease) { 0 } else { ends_in });
        let want = Want { name, at_most, priority, takes_back, waits, ends_in };
        match held {
            None => self.give(host, lease::Input::Want { id, want }),
            Some(Held { number, life, place, ballot, until, voters, .. }) if voters == self.voters(host) => {
                let grip = Grip { life, number, place, ballot, until: Instant::from_nanos(until) };
                self.give(host, lease::Input::Resume { id, want, grip })
            }
            Some(_) => {
                self.send_to_guard(
                    host,
                    Input::Lease(LeaseRecord::Refused("the voters have changed".into())),
                );
                Ok(())
            }
        }
    }

    fn run_job(&mut self, host: usize, job: Job) -> Verdict {
        let process = self.hosts[host].new_id();
        self.guard(host).jobs.push((job, process));
        if job == Job::Check {
            self.end_job(host, job, self.time / 100, self.fails_check(host).into());
            return Ok(());
        }
        if job == Job::Stop {
            let is_bad = self.faults.strikes(Fault::BadStop, host, self.now);
            self.hosts[host].site.needs_voters |= is_bad;
            // A bad one fails, or takes much longer than the duty says.
            let fails = is_bad && self.rng.below(3) > 0;
            let most = if is_bad && !fails { self.duty.stop + self.time * 3 } else { self.duty.stop };
            self.end_job(host, job, most, fails.into());
            return Ok(());
        }
        let is_rough = matches!(self.faults.mix, FaultMix::Rough);
        let others =
            self.hosts.iter().enumerate().filter(|(other, there)| *other != host && there.site.works());
        let others = others.map(|(other, there)| {
            let is_frozen = there.is_paused || self.now < there.site.thawed_until;
            (other, is_frozen || is_rough && there.site.needs_voters)
        });
        self.oracle.begin_work(host, &others.collect::<Vec<_>>())?;
        let (site, wishes) = (&mut self.hosts[host].site, &self.duty.wishes);
        (site.has_process, site.has_service, site.needs_voters) = (!wishes.serves, wishes.has_stop, false);
        let fails = self.faults.strikes(Fault::BadStart, host, self.now);
        site.has_failed = fails;
        if wishes.serves || fails {
            self.end_job(host, job, self.time / 10, fails.into());
        }
        Ok(())
    }

    /// Has a command end within this time, if it runs.
    fn end_job(&mut self, host: usize, job: Job, most: Duration, status: u8) {
        if let Some(&(_, process)) = self.guard(host).jobs.iter().find(|(other, _)| *other == job) {
            let at = self.now + self.rng.duration_below(most);
            self.plan_news(host, at, News::Ended(job, process, status));
        }
    }
}

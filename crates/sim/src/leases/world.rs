//! A small world of hosts that want leases.
//!
//! It drives the state machines as an agent does, with commands that run under leases, their guards, disks and clocks.
//! A world has a time of trouble and a time of peace; in peace each lease must find a holder soon.

use std::collections::{BTreeMap, BTreeSet};

use super::duty::{Duty, Site};
use super::faults::{Fault, FaultMix, Faults};
use super::guards::Guard;
use super::health::STOP_RETRY;
use super::planted::PlantedBug;
use super::rules::{HAND_OVER, Oracle, Verdict};
use super::scheduled::Scheduled;
use crate::agenda::Agenda;
use crate::host::Drift;
use crate::say;
use crate::seed::Seed;
use villein_core::lease::{
    Action, Event, Input, Leases, Letter, Message, Receipt, Roll, Want, WantId, set_time_of_day,
};
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Largest deviation of a clock that leases allow, in microseconds per second.
const DRIFT: usize = 100_000;

/// Outcome of a world.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) broken: Option<String>,
    pub(super) hosts: usize,
    pub(super) struck: BTreeSet<Fault>,
    pub(super) checked: BTreeMap<&'static str, u64>,
    pub(super) time: Duration,
    pub(super) inputs: u64,
}

#[derive(Debug)]
pub(super) struct Goal {
    name: Text,
    at_most: u8,
}

/// Work of a host under a lease.
#[derive(Debug)]
pub(super) struct Work {
    goal: usize,
    pub(super) receipt: Option<Receipt>,
}

/// All files of a voter. A lost disk is replaced as a whole, so nothing can survive it by mistake.
#[derive(Debug, Default)]
pub(super) struct Disk {
    pub(super) bound: u64,
    /// Longest time of a grant.
    pub(super) longest: Duration,
    /// What the last agent has handed over in the run directory.
    pub(super) memory: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Host {
    pub(super) name: Text,
    pub(super) drift: Drift,
    /// Place of the list of voters in its configuration.
    pub(super) list: usize,
    pub(super) leases: Option<Leases>,
    pub(super) life: u64,
    pub(super) disk: Disk,
    /// Whether it knows the time of day.
    pub(super) has_time: bool,
    pub(super) is_paused: bool,
    pub(super) held: Vec<Scheduled>,
    alarm: Instant,
    pub(super) works: BTreeMap<WantId, Work>,
    next_id: WantId,
    /// Packets that it got and sent as a voter.
    packets: u64,
    /// Number of its boot.
    pub(super) boot: u64,
    pub(super) guard: Option<Guard>,
    pub(super) site: Site,
}

impl Host {
    fn new(name: Text, drift: Drift) -> Host {
        Host {
            name,
            drift,
            list: 0,
            leases: None,
            life: 0,
            disk: Disk::default(),
            has_time: true,
            is_paused: false,
            held: Vec::new(),
            alarm: Instant::NEVER,
            works: BTreeMap::new(),
            next_id: 0,
            packets: 0,
            boot: 0,
            guard: None,
            site: Site::default(),
        }
    }

    pub(super) fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}

pub(super) struct World {
    pub(super) now: Instant,
    pub(super) agenda: Agenda<Scheduled>,
    pub(super) hosts: Vec<Host>,
    pub(super) goals: Vec<Goal>,
    pub(super) duty: Duty,
    /// Time before which no agent or guard is struck, unless the world is rough.
    pub(super) spared_until: Instant,
    /// Lists of voters: the first one, none, and the one that follows.
    pub(super) lists: [Vec<Text>; 3],
    pub(super) time: Duration,
    latency: Duration,
    pub(super) faults: Faults,
    end: Instant,
    pub(super) rng: Rng,
    pub(super) seed: Seed,
    pub(super) oracle: Oracle,
    pub(super) bug: Option<PlantedBug>,
    is_traced: bool,
    pub(super) inputs: u64,
}

/// Runs a world with a planted bug, and describes the first broken rule.
pub fn violation_with(bug: PlantedBug, seed: &Seed) -> Option<String> {
    live(seed, Some(bug), &[], false).broken
}

/// Lets a world live, and returns what has become of it.
pub(super) fn live(seed: &Seed, bug: Option<PlantedBug>, without: &[Fault], is_traced: bool) -> Outcome {
    let mut world = World::new(seed, bug, without, is_traced);
    let start = world.now;
    let broken = world.live().err().map(|what| (world.now, what));
    let violations = world.oracle.lapse.take().into_iter().chain(broken);
    let lines = violations.map(|(at, what)| format!("after {:.3} s: {what}", at.since(start).as_secs_f64()));
    Outcome {
        broken: lines.reduce(|first, second| format!("{first}\n{second}")),
        hosts: world.hosts.len(),
        struck: world.faults.struck,
        checked: world.oracle.checked,
        time: world.now.since(start),
        inputs: world.inputs,
    }
}

impl World {
    fn new(seed: &Seed, bug: Option<PlantedBug>, without: &[Fault], is_traced: bool) -> World {
        let mut rng = seed.rng("options");
        let voters = [3, 3, 3, 5, 5, 7, 1, 3][rng.below(8)];
        // Forgotten grants matter where no other voter of the next quorum knows them.
        let forgets = matches!(bug, Some(PlantedBug::ForgetGrants | PlantedBug::TrustBlankDisk));
        let voters = if forgets { 1 } else { voters };
        let count = voters + rng.below(4);
        let names: Vec<Text> = (0..=count).map(|number| format!("host{number}").into()).collect();
        let time = Duration::from_millis([1000, 2000, 3000, 5000][rng.below(4)]);
        let now = Instant::from_nanos(1 << 40);
        let end = now + time * (20 + rng.below(20) as u32);
        let mild = [
            FaultMix::Connected,
            FaultMix::Connected,
            FaultMix::Switching,
            FaultMix::Restarting,
            FaultMix::Failing,
        ];
        let mix = mild.get(rng.below(11)).copied().unwrap_or(FaultMix::Rough);
        let kinds = bug.map_or((mix, mix.faults()), PlantedBug::faults);
        let duty = Duty::draw(&mut seed.rng("duty"), time).with_check(&mut seed.rng("check"), time, count);
        // A mild world is whole before anything happens to it. Its new voters wait for the stop time too.
        let begin = if kinds.0 == FaultMix::Rough { now } else { now + time * 4 + duty.ends_in * 3 / 2 };
        let faults = Faults::draw(seed, kinds, count, time, (begin, end)).without(without);
        // The second list shares some voters with the first one, as it does when one host is replaced.
        let second = names[..count].iter().rev().take(voters).cloned().collect();
        let drift = if bug == Some(PlantedBug::WrongClocks) { 4 * DRIFT } else { DRIFT };
        let host = |name: &Text, rng: &mut Rng| {
            let drift = match faults.struck.contains(&Fault::Drift) {
                true if rng.below(2) == 0 => [-1, 1][rng.below(2)] * drift as i32,
                true => rng.below(2 * drift + 1) as i32 - drift as i32,
                false => 0,
            };
            Host::new(name.clone(), Drift(drift))
        };
        let hosts = names[..count].iter().map(|name| host(name, &mut rng)).collect();
        let goals = (0..=rng.below(3)).map(|number| Goal {
            name: format!("lease{number}").into(),
            at_most: [1, 1, 1, 2, 3][rng.below(5)],
        });
        // A restart and two round trips must fit into the time that a lease leaves for them.
        let slowest = if kinds.0 == FaultMix::Rough { time } else { time / 40 };
        World {
            now,
            agenda: Agenda::default(),
            hosts,
            goals: goals.collect(),
            duty,
            spared_until: now,
            lists: [names[..voters].to_vec(), Vec::new(), second],
            time,
            latency: Duration::from_micros([300, 2000, 15_000, 60_000][rng.below(4)]).min(slowest),
            faults,
            end,
            rng: seed.rng("world"),
            seed: seed.clone(),
            oracle: Oracle::default(),
            bug,
            is_traced,
            inputs: 0,
        }
    }

    fn live(&mut self) -> Verdict {
        for host in 0..self.hosts.len() {
            self.agenda.plan(self.now + self.rng.duration_below(self.time), Scheduled::Start(host));
        }
        let start = self.now;
        self.plan_faults();
        self.run(self.end)?;
        self.end_faults();
        let is_relisted =
            [Fault::Relist, Fault::Switch].iter().any(|fault| self.faults.struck.contains(fault));
        while is_relisted && self.hosts.iter().any(|host| host.list != 2) {
            self.run(self.now + self.time)?;
        }
        let recovery = recovery(self.time, self.hosts.len()) + self.duty.ends_in * 2;
        // Voters wait for the leases under the old list too.
        let recovery = if is_relisted { recovery + self.time * 2 } else { recovery };
        self.run(self.now + recovery)?;
        let names: Vec<(Text, u8)> =
            self.goals.iter().map(|goal| (goal.name.clone(), goal.at_most)).collect();
        for (name, _) in &names {
            self.oracle.recovered(self.now, name)?;
        }
        self.await_healthy_leader(self.end.since(start), recovery)?;
        self.rest()?;
        // Work is handed over by whoever has it, one lease after the other.
        for (name, at_most) in names {
            let holder = self.oracle.holders(self.now, &name)[0];
            let works = &self.hosts[holder].works;
            let holds = |work: &Work| work.receipt.as_ref().is_some_and(|receipt| receipt.name == name);
            let id = works.iter().find_map(|(id, work)| holds(work).then_some(*id));
            let id = id.expect("whoever claims a lease works under it");
            let life = self.hosts[holder].life;
            let is_clear = self.agree_on_the_next(&name);
            self.happen(Scheduled::GiveBack { host: holder, life, id })?;
            if is_clear && self.hosts.len() > at_most as usize && self.latency < HAND_OVER / 10 {
                self.oracle.hand_over(self.now, &name);
            }
            self.run(self.now + self.time)?;
            self.oracle.recovered(self.now, &name)?;
        }
        let working = |world: &World| world.hosts.iter().filter(|host| host.site.works()).count();
        if working(self) != 1 && !self.duty.spec.has_no_command {
            self.run(self.now + STOP_RETRY)?;
        }
        self.check_group()?;
        if self.duty.spec.has_no_command {
            return Ok(());
        }
        self.oracle.end_work(working(self), self.faults.mix != FaultMix::Restarting)
    }

    /// Whether all voters have the same host first in the queue. Of hosts that have waited equally long they may not, and
    /// then a hand-over takes one turn more.
    fn agree_on_the_next(&self, name: &Text) -> bool {
        let known = self.hosts.iter().filter_map(|host| host.leases.as_ref()?.known()).flatten();
        let first = known.filter(|known| known.name == name).map(|known| known.waiting.first().copied());
        first.collect::<BTreeSet<_>>().len() == 1
    }

    /// Counts what idle leases cost.
    fn rest(&mut self) -> Verdict {
        self.hosts.iter_mut().for_each(|host| host.packets = 0);
        let rest = self.time * 10;
        self.run(self.now + rest)?;
        let voters = &self.lists[self.hosts[0].list];
        let works = self.hosts.iter().flat_map(|host| host.works.values());
        let (held, waiting): (Vec<&Work>, Vec<&Work>) = works.partition(|work| work.receipt.is_some());
        let packets = self.hosts.iter().filter(|host| voters.contains(&host.name)).map(|host| host.packets);
        // A lease of five seconds costs what is promised; a shorter one is renewed more often.
        let equal = Duration::from_secs(5) * 10;
        // One host holds the duty, and the others wait for it.
        self.oracle.idle(
            packets.max().unwrap_or(0),
            equal,
            held.len() + 1,
            waiting.len() + self.hosts.len() - 1,
        )
    }

    pub(super) fn run(&mut self, end: Instant) -> Verdict {
        while let Some((at, scheduled)) = self.agenda.take(end) {
            self.now = at;
            self.happen(scheduled)?;
        }
        self.now = end;
        Ok(())
    }

    pub(super) fn trace(&self, what: impl FnOnce() -> String) {
        if self.is_traced {
            say::line(format_args!("{:10.4} {}", self.now.as_nanos() as f64 / 1e9 - 1099.0, what()));
        }
    }

    fn happen(&mut self, scheduled: Scheduled) -> Verdict {
        if let Some(host) = scheduled.of().filter(|host| self.hosts[*host].is_paused) {
            self.hosts[host].held.push(scheduled);
            return Ok(());
        }
        match scheduled {
            Scheduled::Packet { from, to, bytes } => self.arrive(from, to, bytes),
            Scheduled::Alarm(host) => {
                self.hosts[host].alarm = Instant::NEVER;
                self.give(host, Input::Tick)?;
                self.check_grants();
                Ok(())
            }
            Scheduled::Saved { host, life, bound } if self.hosts[host].life == life => {
                self.hosts[host].disk.bound = bound;
                self.give(host, Input::Saved(bound))
            }
            Scheduled::SavedTime { host, life, time } if self.hosts[host].life == life => {
                self.hosts[host].disk.longest = time;
                self.give(host, Input::SavedTime(time))
            }
            Scheduled::Want { host, life, goal } if self.hosts[host].life == life => self.want(host, goal),
            Scheduled::GiveBack { host, life, id } if self.hosts[host].life == life => {
                self.give_back(host, id)
            }
            Scheduled::Ended { host, receipt } => {
                self.trace(|| format!("host{host} reports that {} has ended", receipt.number));
                self.give(host, Input::Ended(receipt))
            }
            Scheduled::Kill { host, has_power, loses_disk } => {
                self.kill(host, has_power, loses_disk);
                Ok(())
            }
            Scheduled::Start(host) => self.start(host),
            Scheduled::Pause(host) => {
                self.trace(|| format!("host{host} is paused"));
                self.hosts[host].is_paused = true;
                Ok(())
            }
            Scheduled::Resume(host) => {
                self.trace(|| format!("host{host} resumes"));
                self.thaw(host);
                std::mem::take(&mut self.hosts[host].held).into_iter().try_for_each(|held| self.happen(held))
            }
            Scheduled::Configure { host, list } => self.configure(host, list),
            Scheduled::Strike(fault, hosts) => self.strike(fault, hosts),
            Scheduled::Kernel(host) => {
                self.update_kernel(host);
                Ok(())
            }
            Scheduled::StartGuard(host) => {
                self.start_guard(host);
                Ok(())
            }
            Scheduled::Guard { host, id, news } => self.on_news(host, id, *news),
            Scheduled::ChangeList => {
                self.change_list();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn want(&mut self, host: usize, goal: usize) -> Verdict {
        let Goal { name, at_most } = &self.goals[goal];
        let want = Want {
            name: name.clone(),
            at_most: *at_most,
            priority: self.rng.below(3) as i32,
            takes_back: self.now < self.end && self.rng.below(4) == 0,
            waits: self.now >= self.end || self.rng.below(4) > 0,
            ends_in: Duration::ZERO,
        };
        let id = self.hosts[host].new_id();
        self.hosts[host].works.insert(id, Work { goal, receipt: None });
        self.give(host, Input::Want { id, want })
    }

    /// Ends the work under a lease, gives it back, and wants it again.
    fn give_back(&mut self, host: usize, id: WantId) -> Verdict {
        let Some(work) = self.hosts[host].works.remove(&id) else { return Ok(()) };
        if let Some(receipt) = &work.receipt {
            self.trace(|| format!("host{host} releases {}", receipt.number));
            self.oracle.stop(self.now, host, &receipt.name, receipt.number);
        }
        let (life, at) = (self.hosts[host].life, self.now + self.rng.duration_below(self.time));
        self.agenda.plan(at, Scheduled::Want { host, life, goal: work.goal });
        self.give(host, Input::GiveBack { id })
    }

    fn arrive(&mut self, from: usize, to: usize, mut bytes: Vec<u8>) -> Verdict {
        self.hosts[to].packets += u64::from(is_for_voter(&bytes));
        let name = self.hosts[from].name.clone();
        if self.bug == Some(PlantedBug::AnyList)
            && let Some(leases) = &self.hosts[to].leases
        {
            let own = leases.terms().list();
            let mut message = Message::decode(&bytes).expect("only agents send");
            match &mut message {
                Message::Asks(Letter { list, .. })
                | Message::Answers(Letter { list, .. })
                | Message::Tells(Roll { list, .. }) => *list = own,
            }
            bytes = message.encode();
        }
        self.give(to, Input::Message { from: &name, bytes: &bytes })
    }

    pub(super) fn give(&mut self, host: usize, input: Input<'_>) -> Verdict {
        let now = self.hosts[host].drift.local(self.now);
        let time_of_day = if self.hosts[host].has_time { self.now.as_nanos() / 1000 } else { 0 };
        let Some(leases) = &mut self.hosts[host].leases else { return Ok(()) };
        let mut actions = Vec::new();
        set_time_of_day(leases, time_of_day);
        leases.handle(now, input, &mut actions);
        self.inputs += 1;
        let deadline = leases.deadline();
        for action in actions {
            match action {
                Action::Send { to, bytes } => self.send(host, &to, &bytes),
                Action::Save(bound) => {
                    let (life, at) =
                        (self.hosts[host].life, self.now + self.rng.duration_below(self.time / 50));
                    self.agenda.plan(at, Scheduled::Saved { host, life, bound });
                }
                Action::Spread(bytes) => {
                    for to in self.hosts.iter().map(|host| host.name.clone()).collect::<Vec<Text>>() {
                        if self.hosts[host].name != to {
                            self.send(host, &to, &bytes);
                        }
                    }
                }
                Action::SaveTime(time) => {
                    let (life, at) =
                        (self.hosts[host].life, self.now + self.rng.duration_below(self.time / 50));
                    self.agenda.plan(at, Scheduled::SavedTime { host, life, time });
                }
                Action::Event(id, event) => self.on_event(host, id, event)?,
            }
        }
        let host_now = &mut self.hosts[host];
        let due = host_now.drift.world(deadline).max(self.now);
        if due < host_now.alarm {
            host_now.alarm = due;
            self.agenda.plan(due, Scheduled::Alarm(host));
        }
        Ok(())
    }

    pub(super) fn send(&mut self, from: usize, to: &Text, bytes: &[u8]) {
        self.hosts[from].packets += u64::from(!is_for_voter(bytes));
        let to = self.hosts.iter().position(|host| host.name == *to).expect("it is one of them");
        let may_pause = self.faults.struck.contains(&Fault::Pause) && self.now < self.end;
        if may_pause && is_for_voter(bytes) && self.rng.below(200) == 0 {
            // The worst time to stand still is while answers are under way.
            let length = self.rng.duration_below(self.time * 4);
            self.agenda.plan(self.now, Scheduled::Pause(from));
            self.agenda.plan((self.now + length).min(self.end), Scheduled::Resume(from));
        }
        for delay in self.faults.delays((from, to), self.now, (self.time, self.end), &mut self.rng) {
            let at = self.now + delay + self.latency / 2 + self.rng.duration_below(self.latency / 2);
            self.agenda.plan(at, Scheduled::Packet { from, to, bytes: bytes.to_vec() });
        }
    }

    fn on_event(&mut self, host: usize, id: WantId, event: Event) -> Verdict {
        self.trace(|| format!("host{host} {id} {event:?}"));
        let (life, is_peace) = (self.hosts[host].life, self.now >= self.end);
        let drift = self.hosts[host].drift;
        let Some(work) = self.hosts[host].works.get_mut(&id) else {
            if event == Event::GiveWay {
                self.check_preemption(host)?;
            }
            self.on_guard_event(host, id, event);
            return Ok(());
        };
        let again = Scheduled::GiveBack { host, life, id };
        match event {
            Event::Held { receipt, mut until, .. } => {
                if self.bug == Some(PlantedBug::CountFromAnswer) {
                    until = drift.local(self.now) + self.time * 9 / 10;
                }
                let goal = &self.goals[work.goal];
                let is_new = work.receipt.is_none();
                let number = receipt.number;
                work.receipt = Some(receipt);
                let lease = (&goal.name, goal.at_most, number);
                self.oracle.hold(self.now, host, lease, drift.world(until))?;
                if is_new && !is_peace && self.rng.below(3) > 0 {
                    let at = self.now + self.rng.duration_below(self.time * 3);
                    self.agenda.plan(at.min(self.end), again);
                }
            }
            Event::Stop { by } => {
                let left = drift.world(by).since(self.now);
                if self.bug != Some(PlantedBug::CountFromAnswer) && self.rng.below(2) == 0 {
                    self.agenda.plan(self.now + self.rng.duration_below(left), again);
                }
            }
            Event::Lost if self.bug == Some(PlantedBug::CountFromAnswer) => {
                self.agenda.plan(self.now + self.time, again);
            }
            Event::GiveWay | Event::Lost | Event::Refused(_) => {
                self.agenda.plan(self.now + self.rng.duration_below(self.time / 2), again);
            }
            Event::Waiting(_) => {}
        }
        Ok(())
    }
}

/// Whether a host sends this to a voter, and not a voter to a host.
fn is_for_voter(message: &[u8]) -> bool {
    matches!(Message::decode(message), Some(Message::Asks(_)))
}

/// Longest time after which somebody holds each lease, once nothing goes wrong any more.
///
/// The last grants run out, or voters that have started last vote again; that takes the time of a lease. A
/// host that did not hear that the lease is free asks again after one and a half. Those that come before it and are gone
/// have their turns of half a second.
fn recovery(time: Duration, hosts: usize) -> Duration {
    time * 3 + Duration::from_millis(500) * hosts as u32
}

//! Worlds of two to five whole agents whose duty has `"quorum": false`.
//!
//! A world is a series of `episodes`. The rules look at the kernels, the processes and what clients get, whatever the agents believe.

mod configuration;
mod episodes;
mod last_host;
mod serving;

use self::episodes::Episode;
use self::serving::Obligations;
use super::FULL_CAMPAIGN;
use super::episodes::{Outcome, Selection};
use super::plan::{Plan, Role, Service, name};
use super::site::clients::decode;
use super::site::machine::DUTY;
use super::site::{Event, SiteHost, SiteWorld};
use crate::host::addr;
use crate::leases::kernel::{ADDRESSES, ROUTE};
use crate::network::{Chance, Change, HostId, Weather};
use crate::seed::Seed;
use serde_json::{Value, json};
use villein_core::rng::Rng;
use villein_core::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::instances::{Instances, InstancesOf};
use villein_rpc::response::{Duties, FromReply};

const EPISODES: usize = 3;

/// Time between two checks of the rules.
const LOOK: Duration = Duration::from_millis(50);

/// Time in which one of two leaders gives way once they hear each other.
const REUNION: Duration = Duration::from_secs(2);

/// Longest wait for anything that gossip has to repair.
const PATIENCE: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// Two hosts run the duty only in a partition or after a stall, and for [`REUNION`] afterwards.
    OneLeader,
    /// A host runs it within a bound after faults have ended, even if it is the last one.
    HasLeader,
    /// A harmless fault moves nothing, and leaders do not alternate in a partition.
    StaysPut,
    /// At rest every host names the true leader and lists every backend, and the others have run `standby`.
    IsKnown,
    /// While a leader's own backend is healthy, its load balancer serves a client within a bound.
    Serves,
    /// Its DNS gives that backend within a bound too, in a pair or after `force-leave` of all others.
    Resolves,
}

/// Ends a world.
type Verdict<T = ()> = Result<T, (Rule, String)>;

struct Trial<'a> {
    world: SiteWorld<'a>,
    rng: Rng,
    lease_time: Duration,
    has_addresses: bool,
    has_command: bool,
    /// Whether the duty can get a leader with a quorum.
    has_voters: bool,
    /// The duty of each host, as it is configured at rest.
    duties: Vec<Value>,
    /// Until then two hosts may run the duty.
    excused_until: Instant,
    obligations: Vec<Obligations>,
    next_request: Instant,
}

/// Runs so many worlds, and returns whether every rule held in each.
pub(super) fn campaign(seed: &Seed, worlds: u64, selection: &Selection) -> bool {
    let episodes = Episode::ALL.into_iter().map(Episode::counter);
    let situations = serving::COUNTERS.into_iter().chain(last_host::COUNTERS).map(str::to_owned);
    let expected =
        episodes.chain(situations).chain(configuration::counters()).filter(|_| worlds >= FULL_CAMPAIGN);
    super::episodes::campaign(seed, worlds, ("--elections", EPISODES), selection, &run, expected)
}

pub(super) fn run(seed: &Seed, selection: &Selection) -> Outcome {
    let plan = Plan { records_usage: selection.records_usage, ..plan(seed) };
    let mut trial = Trial::new(&plan, selection.is_traced);
    let violation = trial.run(selection).err().map(|(rule, what)| (format!("{rule:?}"), what));
    Outcome::of(trial.world, plan.roles.len(), violation)
}

fn plan(seed: &Seed) -> Plan {
    let hosts = [2, 2, 2, 3, 4, 5][seed.rng("size").below(6)];
    Plan::new(seed.clone(), vec![Role::default(); hosts])
}

impl<'a> Trial<'a> {
    fn new(plan: &'a Plan, is_traced: bool) -> Trial<'a> {
        let mut rng = plan.seed.rng("elections");
        let (has_addresses, has_command) = [(true, false), (true, true), (false, true)][rng.below(3)];
        let lease_time = Duration::from_secs([3, 3, 5][rng.below(3)]);
        let world = SiteWorld::without_boots(plan, is_traced);
        let has_voters = rng.below(3) == 0;
        let mut trial = Trial {
            world,
            rng,
            lease_time,
            has_addresses,
            has_command,
            has_voters,
            duties: Vec::new(),
            excused_until: Instant::ORIGIN,
            obligations: vec![Obligations::default(); plan.roles.len()],
            next_request: Instant::ORIGIN,
        };

        let (spread, may_fail) = (trial.pick([LOOK, lease_time * 2]), trial.pick([false, false, true]));
        let joins_itself = trial.pick([false, true, true]);
        for id in trial.ids() {
            let duty = trial.draw_duty(may_fail);
            trial.duties.push(duty);
            let settings = trial.draw_settings(id, joins_itself);
            trial.world.trace(id, &settings);

            let host = &mut trial.world.hosts[id.index()];
            host.settings = Some(settings);
            host.work.stop_time = trial.rng.duration_below(lease_time / 8);
            trial.world.plan(trial.rng.duration_below(spread), Event::Start(id));
        }
        let chance = Chance::of(trial.pick([0.0, 0.01]));
        let weather =
            Weather { loss: chance, duplication: chance, reordering: chance, delay: LOOK, ..Weather::CALM };
        trial.world.network.change(&Change::Weather(weather));
        trial
    }

    fn draw_settings(&mut self, id: HostId, joins_itself: bool) -> Value {
        let seeds = self.ids().filter(|seed| joins_itself || *seed != id);
        let mut settings = json!({
            "duties": [self.duties[id.index()]],
            "retry_join": seeds.map(|seed| addr(seed).to_string()).collect::<Vec<_>>(),
            "lease_time": format!("{:?}", self.lease_time),
            "services": [{"name": Service::Web.name(), "port": Service::Web.port(), "every": "1s", "failures": 2}],
            "files": [self.draw_load_balancer()],
            "dns_addr": "127.0.0.1:7353",
        });

        if self.has_voters {
            let voters = if self.world.hosts.len() == 2 { 1 } else { 3 };
            settings["lease_voters"] = self.ids().take(voters).map(name).collect();
        }
        settings
    }

    fn draw_duty(&mut self, may_fail: bool) -> Value {
        let mut duty = json!({
            "name": DUTY, "quorum": false, "standby": "demote", "check": "check", "every": "1s", "may_fail": may_fail,
            "priority": self.rng.below(3),
        });
        if self.pick([false, false, true]) {
            duty["take_back_after"] = "1s".into();
        }
        if self.has_addresses {
            (duty["addresses"], duty["routes"]) = (json!(ADDRESSES), json!([ROUTE]));
        }
        if self.has_command {
            duty["run"] = DUTY.into();
        }
        duty
    }

    fn run(&mut self, selection: &Selection) -> Verdict {
        self.pass(self.lease_time * 2)?;
        for number in 1..=EPISODES {
            let Some(rng) = selection.episode(&self.world.env.plan.seed, number) else { continue };
            self.rng = rng;
            let leader = self.settle()?;
            let episode = match self.pick(Episode::ALL) {
                Episode::SwitchQuorum if !self.has_voters => Episode::Withdrawal,
                episode => episode,
            };

            self.world.trace(leader, format_args!("leads at the EPISODE {episode:?}"));
            self.world.count(episode.counter());
            self.play(episode, leader).map_err(|(rule, what)| (rule, format!("{what} ({episode:?})")))?;
        }
        self.settle().map(drop)
    }

    fn ids(&self) -> impl Iterator<Item = HostId> + use<> {
        (0..self.world.hosts.len() as u32).map(HostId)
    }

    fn others(&self, id: HostId) -> impl Iterator<Item = HostId> + use<> {
        self.ids().filter(move |other| *other != id)
    }

    /// Longest time without a leader. The last host to return may listen, and then wait for one that has just been heard of.
    fn election_time(&self) -> Duration {
        self.lease_time * 2 + REUNION
    }

    fn pick<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.rng.below(N)]
    }

    /// The hosts that have any part of the duty.
    fn active(&self) -> Vec<HostId> {
        let now = self.world.now;
        let has_part = |host: &&SiteHost| {
            host.work.kernel.floating(now) > 0 || host.runs_duty() && host.work.frozen_until <= now
        };
        self.world.hosts.iter().filter(has_part).map(|host| host.id).collect()
    }

    /// The host that has all of it, if no other has any.
    fn leader(&self) -> Option<HostId> {
        let [id] = self.active()[..] else { return None };
        let host = &self.world.hosts[id.index()];
        let has_addresses = host.work.kernel.held(self.world.now) > ADDRESSES.len();
        (has_addresses == self.has_addresses && host.runs_duty() == self.has_command).then_some(id)
    }

    fn pass(&mut self, time: Duration) -> Verdict {
        let end = self.world.now + time;
        while self.world.now < end {
            self.world.run_until(end.min(self.world.now + LOOK));
            if let [one, other, ..] = self.active()[..]
                && self.world.now > self.excused_until + self.time_apart([one, other])
            {
                return Err((
                    Rule::OneLeader,
                    format!("{} and {} both run the duty", name(one), name(other)),
                ));
            }
            self.check_clients()?;
        }
        Ok(())
    }

    /// Hosts do not meet at the end of a partition if the agent of one is down. Its guard then leads until its lease ends.
    fn time_apart(&self, hosts: [HostId; 2]) -> Duration {
        let have_met = hosts.iter().all(|id| self.world.working(*id).is_some());
        if have_met { Duration::ZERO } else { self.lease_time.saturating_sub(REUNION) }
    }

    /// Lets time pass in which the duty must start nowhere.
    fn stay_put(&mut self, time: Duration) -> Verdict {
        let starts = |trial: &Self| trial.world.hosts.iter().map(|host| host.work.starts).collect::<Vec<_>>();
        let before = starts(self);
        self.pass(time)?;
        if starts(self) == before {
            return Ok(());
        }
        Err((Rule::StaysPut, format!("the numbers of starts went from {before:?} to {:?}", starts(self))))
    }

    fn await_leader(&mut self, bound: Duration, is_meant: impl Fn(HostId) -> bool) -> Verdict<HostId> {
        let end = self.world.now + bound;
        while self.world.now <= end {
            if let Some(leader) = self.leader().filter(|leader| is_meant(*leader)) {
                return Ok(leader);
            }
            self.pass(LOOK)?;
        }
        Err((Rule::HasLeader, format!("after {bound:?}, the duty is on {:?}", self.active())))
    }

    /// Waits for the end of all that faults have caused, and returns the leader.
    fn settle(&mut self) -> Verdict<HostId> {
        self.await_leader(self.election_time(), |_| true)?;
        let end = self.world.now + PATIENCE;
        // A preferred host takes the duty back meanwhile.
        self.pass(Duration::from_secs(4))?;
        loop {
            let leader = self.await_leader(self.lease_time, |_| true)?;
            match self.misconception(leader)? {
                None => {
                    for host in &mut self.obligations {
                        host.has_state = true;
                    }
                    return Ok(leader);
                }
                Some(what) if self.world.now >= end => return Err((Rule::IsKnown, what)),
                Some(_) => self.pass(Duration::from_secs(2))?,
            }
        }
    }

    fn misconception(&mut self, leader: HostId) -> Verdict<Option<String>> {
        let hosts = self.world.hosts.len();
        for id in self.ids() {
            let list: Duties = self.call(id, &Request::Duties)?;
            let instances: Instances = self.call(id, &Request::Instances(InstancesOf::default()))?;
            let holders = list.leases.iter().flat_map(|duty| &duty.holders).map(|holder| &holder.node);
            let named: Vec<String> = holders
                .chain(instances.leaders.iter().map(|one| &one.node))
                .map(ToString::to_string)
                .collect();
            if named != [name(leader), name(leader)]
                || list.leases.iter().any(|duty| duty.waiting.len() + 1 != hosts)
            {
                return Ok(Some(format!(
                    "{} leads, but {} names {named:?} and lists {list:?}",
                    name(leader),
                    name(id)
                )));
            }
            let host = &self.world.hosts[id.index()];
            if host.work.is_demoted == (id == leader) || host.agent.node().live_nodes() != hosts {
                return Ok(Some(format!("{} lacks members, or is wrong about 'standby'", name(id))));
            }
            if !self.lists_all_backends(id) {
                return Ok(Some(format!("the load balancer or the DNS of {} lacks a backend", name(id))));
            }
        }
        Ok(None)
    }

    /// A failed request gives the default.
    fn call<T: FromReply + Default>(&mut self, host: HostId, request: &Request) -> Verdict<T> {
        Ok(self.request(host, request)?.map_or_default(|body| decode(&body)))
    }

    /// Returns the body of the reply, unless the request fails.
    fn request(&mut self, host: HostId, request: &Request) -> Verdict<Option<Vec<u8>>> {
        let Some(conn) = self.world.send_plain(host, request) else { return Ok(None) };
        while self.world.is_waiting(conn) {
            self.pass(LOOK)?;
        }
        Ok(self.world.env.replies.remove(&conn).and_then(Result::ok))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agents::plan::Operation;

    #[test]
    #[ignore = "slow"]
    fn seventeenth_host_takes_no_part() {
        let plan = Plan { roles: vec![Role::default(); 17], ..plan(&Seed::new("many")) };
        let (mut trial, last_by_name) = (Trial::new(&plan, false), HostId(9));
        let duty = &mut trial.world.hosts[last_by_name.index()]
            .settings
            .as_mut()
            .expect("each host has some")["duties"][0];
        (duty["priority"], duty["take_back"]) = (9.into(), true.into());
        trial.pass(trial.lease_time * 4).expect("no two hosts lead");
        let list: Duties = trial.call(last_by_name, &Request::Duties).expect("no two hosts lead");
        assert!(trial.leader().is_some_and(|leader| leader != last_by_name));
        assert_eq!(list.leases[0].waiting.len(), 15);
    }

    /// Each rule breaks under a fault of which the trial knows nothing.
    #[test]
    fn rules_can_fail() {
        let plan = Plan { roles: vec![Role::default(); 2], ..plan(&Seed::new("rules")) };
        let broken = |operation: fn(Duration) -> Operation, check: fn(&mut Trial<'_>, HostId) -> Verdict| {
            let mut trial = Trial::new(&plan, false);
            let leader =
                trial.pass(REUNION * 5).and_then(|()| trial.settle()).expect("nothing has failed yet");
            trial.operate(leader, operation(PATIENCE * 2));
            check(&mut trial, leader).err().map(|(rule, _)| rule)
        };
        assert_eq!(broken(Operation::Isolate, |trial, _| trial.pass(PATIENCE)), Some(Rule::OneLeader));
        assert_eq!(
            broken(Operation::PowerLoss, |trial, _| trial.stay_put(REUNION * 5)),
            Some(Rule::StaysPut)
        );
        assert_eq!(
            broken(Operation::PowerLoss, |trial, old| trial.await_leader(REUNION, |id| id != old).map(drop)),
            Some(Rule::HasLeader)
        );
        assert_eq!(broken(Operation::PowerLoss, |trial, _| trial.settle().map(drop)), Some(Rule::IsKnown));
    }

    #[test]
    fn rules_about_clients_can_fail() {
        let plan = Plan { roles: vec![Role::default(); 2], ..plan(&Seed::new("rules")) };
        let broken = |fault: fn(&mut Trial<'_>, HostId)| {
            let mut trial = Trial::new(&plan, false);
            let leader =
                trial.pass(REUNION * 5).and_then(|()| trial.settle()).expect("nothing has failed yet");
            fault(&mut trial, leader);
            trial.pass(serving::RESOLVED_WITHIN + REUNION).err().map(|(rule, _)| rule)
        };

        assert_eq!(broken(|_, _| ()), None);
        assert_eq!(
            broken(|trial, leader| trial.world.hosts[leader.index()].loaded.clear()),
            Some(Rule::Serves)
        );

        // The standby's backend still serves the clients of the load balancer.
        assert_eq!(
            broken(|trial, leader| trial.operate(leader, Operation::Drain(serving::BACKEND, 0))),
            Some(Rule::Resolves)
        );
    }
}

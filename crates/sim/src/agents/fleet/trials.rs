//! The operations that are measured in a fleet. Each begins at rest.

use std::collections::BTreeSet;

use super::hosts::{Fleet, is_firewalled, is_healthy, put, served, zone};
use super::{Goal, Measurement};
use crate::agents::plan::{Operation, Step, VOTERS, name};
use crate::agents::site::clients::decode;
use crate::agents::site::machine::KEY;
use crate::network::HostId;
use villein_agent::client::drain::{self, Answer, DrainClient, Order, Target};
use villein_agent::client::exec::Pace;
use villein_core::time::{Duration, Instant};
use villein_model::drain::DrainReason;
use villein_rpc::Request;
use villein_rpc::kv::KvRequest;
use villein_rpc::request::{Key, StatusOf};
use villein_rpc::response::{Status, StatusFault};

/// The key in the template of every host, and the bytes of its values.
const CERTIFICATE: &str = "setting";
const CERTIFICATE_BYTES: usize = 5000;
/// Another key, which clients read meanwhile.
const OTHER: &str = "other";
const OTHER_BYTES: usize = 2000;
/// Writes of a value that changes every second.
const RENEWALS: u32 = 10;
/// The hosts on which `exec` runs at once by default.
const EXEC_AT_ONCE: usize = 200;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
const NEW_KEY: &str = "ZmVkY2JhOTg3NjU0MzIxMA==";
/// How long a power failure lasts, and the time within which the hosts then boot.
const OUTAGE: Duration = Duration::from_secs(25);
const BOOT_SPREAD: Duration = Duration::from_secs(10);
/// Pause between two trials.
const REST: Duration = Duration::from_secs(5);

/// Time over which idle traffic is measured. All periodic work repeats within it, and the random choice of peers averages out.
const IDLE: Duration = Duration::from_mins(6);
/// A few times the traffic of an idle host. Gossip at its full rate sends twenty times as much.
const QUIET_BYTES_PER_SECOND: u64 = 1000;

type Outcome = Result<f64, String>;

fn certificate(number: u32) -> String {
    format!("{number:0CERTIFICATE_BYTES$}")
}

impl Fleet<'_> {
    /// Reports each result as soon as it is known.
    pub(super) fn measure(mut self, mut report: impl FnMut(Measurement)) {
        self.pass(REST * 3);
        let (arrival, slowest_read) = self.distribute();
        report(Measurement {
            name: "a 5 kB value reaches every file",
            goal: Goal::Within(3.0),
            result: arrival,
        });
        report(Measurement {
            name: "the slowest other read meanwhile",
            goal: Goal::Within(1.0),
            result: slowest_read,
        });
        let mut trial = |name, goal, trial: fn(&mut Self) -> Outcome| {
            self.pass(REST);
            report(Measurement { name, goal, result: trial(&mut self) });
        };
        trial("the last of ten values, a second apart", Goal::Within(5.0), Fleet::renew);
        trial("status", Goal::Within(5.0), Fleet::status);
        trial("drain reaches every host that takes TCP", Goal::Linear, Fleet::drain);
        trial("exec", Goal::Linear, Fleet::exec);
        trial("keys -rotate", Goal::Linear, Fleet::rotate);
        trial("loss of the leader's zone", Goal::Linear, Fleet::lose_zone);
        trial("connections per host if all boot", Goal::Logarithmic, Fleet::boot_all);

        let without_handlers = self.idle_traffic();
        report(Measurement {
            name: "connections per host if all get a handler of problems",
            goal: Goal::Logarithmic,
            result: self.add_handlers(),
        });
        report(Measurement {
            name: "idle traffic that this handler adds",
            goal: Goal::AtMost(10.0),
            result: without_handlers.and_then(|before| Ok((self.idle_traffic()? / before - 1.0) * 100.0)),
        });
    }

    /// The time from a write until the last file has it, and the longest time of a read meanwhile.
    fn distribute(&mut self) -> (Outcome, Outcome) {
        if let Err(why) = self.write(Fleet::client(0), OTHER, &"o".repeat(OTHER_BYTES)) {
            return (Err(why.clone()), Err(why));
        }
        let read = Request::Kv(KvRequest { action: "get".into(), key: OTHER.into(), ..KvRequest::default() });
        let (value, began) = (certificate(0), self.world.now);
        self.send(Fleet::client(0), &put(CERTIFICATE, &value));
        let mut reads = [0, 1, 2].map(|zone| (Fleet::client(zone), None::<(u64, Instant)>));
        let mut slowest: Outcome = Ok(0.0);
        let arrival = self.wait(|fleet| {
            for (host, open) in &mut reads {
                let (conn, since) = *open.get_or_insert_with(|| (fleet.send(*host, &read), fleet.world.now));
                if let Ok(slowest) = &mut slowest {
                    *slowest = slowest.max(fleet.seconds_since(since));
                }
                if let Some(reply) = fleet.reply(conn) {
                    *open = None;
                    if let Err(why) = reply.and_then(|body| served(&body)) {
                        slowest = Err(why);
                    }
                }
            }
            fleet.outdated(&value)
        });
        (arrival.map(|()| self.seconds_since(began)), slowest)
    }

    /// The time from the last write until the last file has it.
    fn renew(&mut self) -> Outcome {
        for number in 1..=RENEWALS {
            self.pass(Duration::from_secs(1));
            self.send(Fleet::client(0), &put(CERTIFICATE, &certificate(number)));
        }
        let (value, began) = (certificate(RENEWALS), self.world.now);
        self.wait(|fleet| fleet.outdated(&value))?;
        Ok(self.seconds_since(began))
    }

    /// It must find the wrong clock of the host whose name sorts last, and blame no other healthy one.
    fn status(&mut self) -> Outcome {
        let last =
            self.ids().filter(|id| is_healthy(*id)).max_by_key(|id| name(*id)).expect("some are healthy");
        let (client, began) = (Fleet::client(zone(last) + 1), self.world.now);
        self.world.hosts[last.index()].clock_ahead = 60;
        let reply = self.call(client, &Request::Status(StatusOf::default()));
        self.world.hosts[last.index()].clock_ahead = 0;
        let Status { faults, .. } = decode(&reply?);
        let impaired: BTreeSet<String> = self.ids().filter(|id| !is_healthy(*id)).map(name).collect();
        let is_expected = |fault: &StatusFault| {
            !fault.hosts.is_empty() && fault.hosts.iter().all(|host| impaired.contains(&host.to_string()))
        };
        let others: Vec<_> = faults.iter().filter(|fault| !is_expected(fault)).collect();
        match others[..] {
            [fault] if fault.hosts == [name(last).as_str()] => Ok(self.seconds_since(began)),
            [] => Err(format!("it misses the wrong clock of {}", name(last))),
            [first, ..] => {
                Err(format!("it has {} problems of healthy hosts, such as {first:?}", others.len()))
            }
        }
    }

    /// The time until all hosts that can be called have confirmed. The command waits for the others until its timeout.
    fn drain(&mut self) -> Outcome {
        let (host, began) = (Fleet::client(1), self.world.now);
        let unconfirmed = self.run_drain(host, false)?;
        let answered = &self.world.hosts[host.index()].first_answered;
        let reachable = self.ids().filter(|id| *id != host && !is_firewalled(*id));
        let mut last = began;
        for id in reachable {
            let at = answered.get(&id).filter(|_| !unconfirmed.contains(&name(id)));
            last = last.max(*at.ok_or_else(|| format!("{} has not confirmed", name(id)))?);
        }
        self.run_drain(host, true)?;
        Ok(last.since(began).as_secs_f64())
    }

    /// Returns the hosts that the command names as not having confirmed.
    fn run_drain(&mut self, host: HostId, off: bool) -> Result<Vec<String>, String> {
        let timeout_ns = DRAIN_TIMEOUT.as_nanos() as u64;
        let order =
            Order { target: Target::Host, off, seconds: 0, reason: DrainReason::default(), timeout_ns };
        let (mut client, mut step) = DrainClient::start(order);
        let mut named = Vec::new();
        self.world.hosts[host.index()].first_answered.clear();
        loop {
            let answer = match step {
                drain::Step::Change(request) => self.call(host, &request).map(|_| Answer::Done)?,
                drain::Step::Await(barrier) => {
                    Answer::Blockers(decode(&self.call(host, &Request::AwaitDrain(barrier))?))
                }
                drain::Step::End(_) => return Ok(named),
            };
            if let Answer::Blockers(blockers) = &answer {
                named = blockers.iter().map(|blocker| blocker.node.to_string()).collect();
            }
            step = client.handle(answer);
        }
    }

    /// The command takes one to six seconds on each host.
    fn exec(&mut self) -> Outcome {
        let began = self.world.now;
        self.world.deploy(Fleet::client(2), &Pace { at_once: EXEC_AT_ONCE, ..Pace::default() });
        self.wait(|fleet| fleet.world.env.deployment.is_some().then(|| "it still runs".to_owned()))?;
        let succeeded = self.world.env.coverage.get("exec succeeded").copied().unwrap_or(0) as usize;
        let reachable = self.ids().filter(|id| !is_firewalled(*id)).count();
        if succeeded != reachable {
            return Err(format!("it has succeeded on {succeeded} of {reachable} hosts"));
        }
        Ok(self.seconds_since(began))
    }

    fn rotate(&mut self) -> Outcome {
        let (key, began) = (|text: &str| Key { key: text.into() }, self.world.now);
        let changes =
            [Request::InstallKey(key(NEW_KEY)), Request::UseKey(key(NEW_KEY)), Request::RemoveKey(key(KEY))];
        for change in changes {
            self.call(Fleet::client(0), &Request::ListKeys)?;
            self.call(Fleet::client(0), &change)?;
        }
        Ok(self.seconds_since(began))
    }

    /// The time until a write succeeds and the duty runs again. The duty is lost too, wherever it runs.
    fn lose_zone(&mut self) -> Outcome {
        let leader = self.world.store_leader().ok_or("the store has no leader")?;
        let (holder, began) = (self.duty_leader(), self.world.now);
        let client = Fleet::client(zone(leader) + 1);
        let is_spared = |id: HostId| id == client || id.0 < VOTERS;
        for id in self.ids().filter(|id| zone(*id) == zone(leader) || Some(*id) == holder && !is_spared(*id))
        {
            self.cut_power(id);
        }
        self.wait(|fleet| fleet.write(client, OTHER, "x").err())?;
        self.wait(|fleet| fleet.duty_leader().is_none().then(|| "the duty has no leader".to_owned()))?;
        let took = self.seconds_since(began);
        self.pass(OUTAGE + BOOT_SPREAD);
        self.settle(&certificate(RENEWALS))?;
        Ok(took)
    }

    /// Counts the connections that hosts open from a power failure until all is as before, and for a while longer.
    fn boot_all(&mut self) -> Outcome {
        for id in self.ids() {
            self.cut_power(id);
        }
        let before = self.world.connections();
        self.pass(OUTAGE + BOOT_SPREAD);
        self.settle(&certificate(RENEWALS))?;
        self.pass(REST * 5);
        Ok((self.world.connections() - before) as f64 / self.world.hosts.len() as f64)
    }

    /// Counts the connections that follow when all hosts reload at once, with a new handler of `problem`.
    fn add_handlers(&mut self) -> Outcome {
        let before = self.world.connections();
        for id in self.ids() {
            self.world.add_problem_handler(id);
        }
        self.pass(REST * 3);
        let status: Status = decode(&self.call(Fleet::client(0), &Request::Status(StatusOf::default()))?);
        if !status.lists.iter().any(|list| list.title == "Notifying") {
            return Err("no host notifies".to_owned());
        }
        Ok((self.world.connections() - before) as f64 / self.world.hosts.len() as f64)
    }

    /// The bytes that the median host sends, once the gossip about the last operation has ended.
    fn idle_traffic(&mut self) -> Outcome {
        self.wait(|fleet| {
            let rate = fleet.traffic(REST) / REST.as_secs();
            (rate > QUIET_BYTES_PER_SECOND).then(|| format!("the median host still sends {rate} B a second"))
        })?;
        self.pass(REST);
        Ok(self.traffic(IDLE) as f64)
    }

    /// The bytes that the median host sends in this time.
    fn traffic(&mut self, time: Duration) -> u64 {
        let before: Vec<u64> = self.world.hosts.iter().map(|host| host.sent_bytes).collect();
        self.pass(time);
        let mut sent: Vec<u64> =
            self.world.hosts.iter().zip(before).map(|(host, before)| host.sent_bytes - before).collect();
        sent.sort_unstable();
        sent[sent.len() / 2]
    }

    fn cut_power(&mut self, host: HostId) {
        let operation = Operation::PowerLoss(OUTAGE + self.world.rng.duration_below(BOOT_SPREAD));
        self.world.operate(Step { number: 0, at: self.world.now, host, operation });
    }
}

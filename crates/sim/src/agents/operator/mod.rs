//! Worlds in which nothing fails, and an operator performs the manual's procedures in a random order.
//!
//! [`procedures`] follows the guides, [`expulsion`] replaces a stolen key, [`commands`] does what the command line does, and this
//! file has the hosts and the rules.
//! Invariant: the operator knows only what commands print. The rules go by the hosts' true state.

mod commands;
mod expulsion;
mod procedures;

pub(super) use self::procedures::Procedure;
use super::FULL_CAMPAIGN;
use super::episodes::{self, Outcome, Selection};
use super::plan::{Operation, Plan, Role, Step, Store, time};
use super::site::SiteWorld;
use super::site::machine::{Provision, SNAPSHOT};
use crate::host::addr;
use crate::network::HostId;
use crate::seed::Seed;
use clap::ValueEnum;
use std::collections::BTreeSet;
use villein_core::crypto::Key;
use villein_core::rng::Rng;
use villein_core::store::{Stored, VoterList};
use villein_core::time::{Duration, Instant};

/// Hosts in a cluster, and machines in a world. A machine that is removed is not used again.
const HOSTS: usize = 7;
const MACHINES: usize = 24;

/// Procedures in a world.
const PROCEDURES: usize = 3;

/// Time between two checks of the rules.
const LOOK: Duration = Duration::from_millis(100);

/// Longest time without a leader while a duty moves.
const HANDOVER: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// No acknowledged key is lost, except those that were written after the backup of a restore.
    KeysAreKept,
    /// While each stop follows a drain that has not warned, the duty lacks a leader only for a handover, and keys can be written.
    QuorumHolds,
    OneLeader,
    /// A command warns about the quorum only if no choice of voters could do without the host.
    WarningIsNeeded,
    /// A stolen host ends with no working key and no vote, and meanwhile no duty on another host pauses.
    ThiefIsExpelled,
    /// Each command and each remedy that is printed has the effect that the manual promises.
    ManualIsTrue,
}

/// Ends a world.
type Verdict<T = ()> = Result<T, (Rule, String)>;

/// A mistake in the commands, which shows that the rules find its like in the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Planted {
    SilentDrain,
    DrainAlwaysWarns,
    PartialImport,
    InitInsteadOfRecover,
    NewKeyByRotation,
}

struct Operator<'a> {
    world: SiteWorld<'a>,
    rng: Rng,
    planted: Option<Planted>,
    /// The machines of the cluster, and the next one that has never been used.
    hosts: Vec<HostId>,
    next_machine: u32,
    /// Those that are drained, or about to leave.
    drained: BTreeSet<HostId>,
    keys: BTreeSet<String>,
    writes: usize,
    /// Set after a warning, or a stop without a drain, until the cluster is whole again.
    is_excused: bool,
    /// When the duty last had a leader, or needed none.
    led_at: Instant,
    /// The host on which the duty must keep running.
    steady_leader: Option<HostId>,
    /// The cluster's key, once its first one was replaced.
    key: Option<Key>,
}

/// Runs so many worlds, and returns whether every rule held in each. The second procedure of each is `focus`, if that is set.
pub(super) fn campaign(seed: &Seed, worlds: u64, focus: Option<Procedure>, selection: &Selection) -> bool {
    let value = focus.and_then(|procedure| procedure.to_possible_value());
    let flag = value.map_or_default(|value| format!(" --procedure={}", value.get_name()));
    let flags = format!("--operator{flag}");
    let trial = |seed: &Seed, selection: &Selection| run(seed, focus, None, selection);
    let procedures = Procedure::value_variants().iter().map(|procedure| procedure.counter());
    let results = commands::RESULTS.into_iter().chain(expulsion::RESULTS).map(str::to_owned);
    let expected = procedures.chain(results).filter(|_| worlds >= FULL_CAMPAIGN);
    episodes::campaign(seed, worlds, (&flags, PROCEDURES), selection, &trial, expected)
}

pub(super) fn run(
    seed: &Seed,
    focus: Option<Procedure>,
    planted: Option<Planted>,
    selection: &Selection,
) -> Outcome {
    let plan = Plan {
        store: Some(Store::Managed),
        records_usage: selection.records_usage,
        ..Plan::new(seed.clone(), vec![Role::default(); MACHINES])
    };
    let mut operator = Operator {
        world: SiteWorld::of(&plan, selection.is_traced),
        rng: seed.rng("operator"),
        planted,
        hosts: Vec::new(),
        next_machine: 0,
        drained: BTreeSet::new(),
        keys: BTreeSet::new(),
        writes: 0,
        is_excused: true,
        led_at: Instant::ORIGIN,
        steady_leader: None,
        key: None,
    };
    operator.world.hosts.iter_mut().for_each(|host| host.is_retired = true);
    let violation = operator.work(focus, selection).err();
    let violation = violation
        .map(|(rule, what)| (format!("{rule:?}"), format!("at {}: {what}", time(operator.world.now))));
    Outcome::of(operator.world, operator.next_machine as usize, violation)
}

impl Operator<'_> {
    fn work(&mut self, focus: Option<Procedure>, selection: &Selection) -> Verdict {
        let count = 1 + self.rng.below(HOSTS);
        self.found_cluster(count)?;
        for number in 1..=PROCEDURES {
            let Some(rng) = selection.episode(&self.world.env.plan.seed, number) else { continue };
            self.rng = rng;
            let drawn = Procedure::value_variants()[self.rng.below(Procedure::value_variants().len())];
            let procedure = focus.filter(|_| number == 2).unwrap_or(drawn);
            self.world
                .trace(self.hosts[0], format_args!("PROCEDURE {procedure:?} on {} hosts", self.hosts.len()));
            self.world.count(procedure.counter());
            self.perform(procedure).map_err(|(rule, what)| (rule, format!("{procedure:?}: {what}")))?;
        }
        Ok(())
    }

    /// Lets this time pass under the rules.
    fn pass(&mut self, time: Duration) -> Verdict {
        let end = self.world.now + time;
        while self.world.now < end {
            self.world.run_until(end.min(self.world.now + LOOK));
            self.check_duty()?;
        }
        Ok(())
    }

    fn check_duty(&mut self) -> Verdict {
        let (now, leaders) = (self.world.now, self.leaders());
        if leaders > 1 {
            return Err((Rule::OneLeader, format!("the duty runs on {leaders} hosts")));
        }
        if let Some((host, status)) = self.world.env.crashes.first() {
            return Err((Rule::ManualIsTrue, format!("{} has exited with {status}", self.name(*host))));
        }
        if let Some(host) = self.steady_leader.filter(|host| !self.world.hosts[host.index()].runs_duty()) {
            return Err((Rule::ThiefIsExpelled, format!("the duty has stopped on {}", self.name(host))));
        }
        if leaders == 1 || self.is_excused || !self.is_duty_offered() {
            self.led_at = now;
        }
        if now.since(self.led_at) > HANDOVER {
            return Err((
                Rule::QuorumHolds,
                format!("the duty has had no leader since {}", time(self.led_at)),
            ));
        }
        Ok(())
    }

    /// Judges a command's warning that the quorum needs its host.
    fn check_warning(&self, host: HostId) -> Verdict {
        let list = self.newest_list().ok_or((Rule::WarningIsNeeded, "there is no store".to_owned()))?;
        let voters = list.seats.iter().filter(|seat| seat.votes).count();
        let may_vote =
            |other: &HostId| list.pins.is_empty() || list.pins.iter().any(|pin| *pin == *self.name(*other));
        let others = self.in_service().into_iter().filter(may_vote).count();
        if others <= voters / 2 {
            return Ok(());
        }
        Err((
            Rule::WarningIsNeeded,
            format!("{} warns, although {others} hosts could be among {voters} voters", self.name(host)),
        ))
    }

    fn newest_list(&self) -> Option<VoterList> {
        let list = |host: &HostId| {
            Stored::decode(self.world.hosts[host.index()].files.get(&format!("{SNAPSHOT}.voter"))?)?.list
        };
        self.hosts.iter().filter_map(list).max_by_key(|list| list.version)
    }

    fn leaders(&self) -> usize {
        self.world.hosts.iter().filter(|host| host.runs_duty()).count()
    }

    fn is_duty_offered(&self) -> bool {
        self.in_service().iter().any(|host| self.provision(*host).offers_duty)
    }

    fn in_service(&self) -> Vec<HostId> {
        let serves = |host: &HostId| self.world.working(*host).is_some() && !self.drained.contains(host);
        self.hosts.iter().copied().filter(serves).collect()
    }

    fn provision(&self, host: HostId) -> &Provision {
        self.world.hosts[host.index()].provision.as_ref().expect("the operator has set it up")
    }

    fn provision_mut(&mut self, host: HostId) -> &mut Provision {
        self.world.hosts[host.index()].provision.as_mut().expect("the operator has set it up")
    }

    fn name(&self, host: HostId) -> &str {
        &self.provision(host).name
    }

    /// Adds a machine to the inventory, and leaves it off.
    fn install(&mut self, token: Option<u64>) -> HostId {
        let host = HostId(self.next_machine);
        self.next_machine += 1;
        let (name, offers_duty) = (format!("h{}", host.0), self.rng.below(3) > 0);
        self.world.hosts[host.index()].provision =
            Some(Provision { name, seeds: Vec::new(), offers_duty, token, key: self.key.clone() });
        self.hosts.push(host);
        host
    }

    /// Lists all other hosts of the inventory there.
    fn update_retry_join(&mut self, host: HostId) {
        self.provision_mut(host).seeds =
            self.hosts.iter().filter(|other| **other != host).map(|other| addr(*other)).collect();
    }

    /// Boots a host, or starts its agent.
    fn start(&mut self, host: HostId) {
        self.update_retry_join(host);

        self.world.hosts[host.index()].is_retired = false;
        self.world.start(host);
    }

    /// Performs an operation after which the agent stays down until it is started.
    fn take_down(&mut self, host: HostId, operation: Operation) {
        self.world.hosts[host.index()].is_retired = true;
        self.operate(host, operation);
    }

    fn operate(&mut self, host: HostId, operation: Operation) {
        self.world.operate(Step { number: 0, at: self.world.now, host, operation });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last host has not given the other one up yet, and still prunes it.
    #[test]
    #[ignore = "slow"]
    fn pruned_suspect_loses_its_seat() {
        assert_eq!(run(&Seed::new("jan4-op3/219"), None, None, &Selection::default()).violation, None);
    }

    /// One voter is down, and the other two have begun to wait for the duty in the same millisecond.
    #[test]
    #[ignore = "slow"]
    fn rival_standbys_do_not_delay_a_handover() {
        assert_eq!(run(&Seed::new("heron-b-2/51"), None, None, &Selection::default()).violation, None);
    }

    #[test]
    #[ignore = "slow"]
    fn rules_find_planted_mistakes() {
        for (planted, rule) in [
            (Planted::SilentDrain, Rule::QuorumHolds),
            (Planted::DrainAlwaysWarns, Rule::WarningIsNeeded),
            (Planted::PartialImport, Rule::KeysAreKept),
            (Planted::InitInsteadOfRecover, Rule::ManualIsTrue),
            (Planted::NewKeyByRotation, Rule::ThiefIsExpelled),
        ] {
            let breaks = |number| {
                let outcome =
                    run(&Seed::new(format!("planted/{number}")), None, Some(planted), &Selection::default());
                outcome.violation.is_some_and(|(broken, _)| broken == format!("{rule:?}"))
            };
            assert!((0..100).any(breaks), "{planted:?} is not found");
        }
    }
}

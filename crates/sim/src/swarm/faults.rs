//! Plan of the faults. Each kind draws from its own random stream, so that one kind can be left out while everything
//! else happens as before.

use std::collections::BTreeSet;

use crate::host::Drift;
use crate::network::{Chance, Change, HostId, Loss, Transport, Weather};
use crate::seed::Seed;
use crate::world::{Deed, Return, World};
use clap::ValueEnum;
use villein_core::command::{Command, KeyRequest, Outage};
use villein_core::crypto::Key;
use villein_core::rng::Rng;
use villein_core::text::Secret;
use villein_core::time::{Duration, Instant};

/// Time in which a process has announced its absence and has left, with any profile.
const LONGEST_LEAVE: Duration = Duration::from_secs(15);

/// One kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// Packets are lost anywhere
    Loss,
    /// Packets arrive twice
    Duplication,
    /// Packets are reordered
    Reordering,
    /// Bits flip; only with encryption, since nothing else detects it
    Corruption,
    /// Long datagrams are lost
    Mtu,
    /// Streams arrive in irregular chunks
    Choppy,
    /// Some hosts lose much of what they send and receive
    Lossy,
    /// The link between two hosts fails in one direction
    Cut,
    /// The network is partitioned
    #[value(name = "partition", alias = "part")]
    Part,
    /// Packets are held and then arrive in a burst
    Clog,
    /// Hosts are slow to send and to receive, but their timers keep running
    Stall,
    /// A firewall blocks UDP
    BlockUdp,
    /// A firewall blocks TCP
    BlockTcp,
    /// Connections are reset mid-stream
    Reset,
    /// Processes are killed, and started again
    Kill,
    /// Hosts lose power, and with it unsynced writes
    Unplug,
    /// Disks are lost with the process
    LoseDisk,
    /// Disks are full
    FullDisk,
    /// Processes are suspended, briefly or for a long time
    Pause,
    /// Clocks run too fast or too slow
    Drift,
    /// A host takes the name of another
    Clash,
    /// Hosts leave the cluster, and come back
    Leave,
    /// Operators rotate keys, and some nodes miss it; only with encryption
    Rekey,
    /// Processes announce a restart
    Restart,
    /// Hosts announce a reboot; some exceed the time allowed
    Reboot,
}

impl Fault {
    /// Name of the fault, as `--without` takes it.
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no fault is hidden").get_name().to_owned()
    }
}

/// Draws a probability of at most `most`.
fn up_to(rng: &mut Rng, most: f64) -> Chance {
    Chance::of(rng.unit() * most)
}

/// Parameters for the plan of the faults of a world.
pub(super) struct Faults<'a> {
    pub(super) seed: &'a Seed,
    pub(super) without: &'a BTreeSet<Fault>,
    /// Hosts that faults may strike.
    pub(super) hosts: &'a [HostId],
    /// Hosts that take the names of others.
    pub(super) impostors: &'a [HostId],
    /// Old key and new key, or none.
    pub(super) keys: &'a [Key],
    /// Factor for the packets that the whole network loses or damages.
    pub(super) severity: f64,
    pub(super) from: Instant,
    pub(super) until: Instant,
}

/// Fault that lasts for a while.
#[derive(Clone, Copy, Debug)]
struct Episode {
    fault: Fault,
    from: Instant,
    until: Instant,
    share: f64,
}

impl Faults<'_> {
    /// Plans all faults, and returns the kinds that will strike.
    pub(super) fn plan(&self, world: &mut World) -> BTreeSet<Fault> {
        let mut struck = BTreeSet::new();
        let mut weather = Vec::new();
        for fault in Fault::value_variants() {
            let mut rng = self.seed.rng(&format!("fault {fault:?}"));
            // Each kind strikes in half of the worlds, so that it also occurs without any other kind.
            let is_possible = !self.keys.is_empty() || !matches!(fault, Fault::Corruption | Fault::Rekey);
            let strikes = rng.below(2) == 0 && is_possible;
            let count = 1 + rng.below(4);
            if !strikes || self.without.contains(fault) {
                continue;
            }
            struck.insert(*fault);
            for _ in 0..count {
                let from = self.from + rng.duration_below(self.until.since(self.from));
                let length = Duration::from_secs(1) + rng.duration_below(Duration::from_secs(40));
                let episode = Episode {
                    fault: *fault,
                    from,
                    until: (from + length).min(self.until),
                    share: rng.unit(),
                };
                weather.push(episode);
                self.strike(episode, &mut rng, world);
            }
        }
        self.plan_weather(&weather, world);
        struck
    }

    fn strike(&self, episode: Episode, rng: &mut Rng, world: &mut World) {
        let Episode { fault, from, until, .. } = episode;
        let (host, other) = (self.any(rng), self.any(rng));
        let change = |change| Deed::Network(change);
        let deeds = match fault {
            Fault::Loss
            | Fault::Duplication
            | Fault::Reordering
            | Fault::Corruption
            | Fault::Mtu
            | Fault::Choppy => return,
            Fault::Lossy => {
                let loss = Loss { incoming: up_to(rng, 0.9), outgoing: up_to(rng, 0.9) };
                vec![(from, change(Change::Lossy(host, loss, until)))]
            }
            Fault::Cut => vec![(from, change(Change::Cut(host, other, until)))],
            Fault::Part => {
                let hosts = self.hosts.iter().copied().filter(|_| rng.below(2) == 0).collect();
                vec![(from, change(Change::Part(hosts, until)))]
            }
            Fault::Clog => vec![(from, change(Change::Clog(host, other, until)))],
            Fault::Stall => vec![(from, change(Change::Stall(host, until)))],
            Fault::BlockUdp => vec![(from, change(Change::Block(host, Transport::Udp, until)))],
            Fault::BlockTcp => vec![(from, change(Change::Block(host, Transport::Tcp, until)))],
            Fault::Reset => vec![(from, change(Change::Reset(host, until)))],
            Fault::Kill => vec![(from, Deed::Kill(host)), (until, Deed::Start(host))],
            Fault::Unplug => vec![(from, Deed::Unplug(host, rng.below(200))), (until, Deed::Start(host))],
            Fault::LoseDisk => {
                vec![(from, Deed::Kill(host)), (from, Deed::LoseDisk(host)), (until, Deed::Start(host))]
            }
            Fault::FullDisk => vec![(from, Deed::FillDisk(host, true)), (until, Deed::FillDisk(host, false))],
            Fault::Pause => {
                // Three of four pauses are short, like those of a busy machine.
                let until =
                    if rng.below(4) == 0 { until } else { from + Duration::from_millis(10 << rng.below(9)) };
                vec![(from, Deed::Pause(host)), (until.min(self.until), Deed::Resume(host))]
            }
            Fault::Drift => return self.hosts.iter().for_each(|host| drift(*host, rng, world)),
            Fault::Clash => match self.impostors {
                [] => return,
                impostors => vec![(from, Deed::Start(impostors[rng.below(impostors.len())]))],
            },
            Fault::Rekey => {
                let new = Secret::from(self.keys[1].as_bytes().to_vec());
                world.tell(from, host, Command::Keys(KeyRequest::Install(new.clone())));
                world.tell(until, host, Command::Keys(KeyRequest::Use(new)));
                return;
            }
            Fault::Leave => vec![(from, Deed::Leave(host)), (until, Deed::Start(host))],
            Fault::Restart | Fault::Reboot => {
                // A node that behaves like Serf's agent forgets its cluster when it leaves, perhaps after all was mended.
                world.join(until + LONGEST_LEAVE, host, &self.hosts[..2]);
                vec![(from, Deed::Return(host, course(episode, rng)))]
            }
        };
        let returns = deeds.iter().filter(|(_, deed)| matches!(deed, Deed::Start(_))).count();
        for (at, deed) in deeds {
            let started = if let Deed::Start(host) = deed { Some(host) } else { None };
            world.plan(at, deed);
            // A host that comes back is asked to join, as service files do.
            if let Some(host) = started.filter(|_| returns > 0) {
                world.join(at, host, &[other]);
            }
        }
    }

    /// Combines all weather faults into one [`Weather`] for each period.
    fn plan_weather(&self, episodes: &[Episode], world: &mut World) {
        let turns: BTreeSet<Instant> =
            episodes.iter().flat_map(|episode| [episode.from, episode.until]).collect();
        for turn in turns {
            let mut weather = Weather::CALM;
            for episode in episodes.iter().filter(|episode| episode.from <= turn && turn < episode.until) {
                let share = episode.share;
                match episode.fault {
                    Fault::Loss => weather.loss = Chance::of(share * 0.5 * self.severity),
                    Fault::Duplication => weather.duplication = Chance::of(share * 0.5),
                    Fault::Reordering => {
                        weather.reordering = Chance::of(share * 0.5);
                        weather.delay = Duration::from_millis(200);
                    }
                    Fault::Corruption => weather.corruption = Chance::of(share * 0.2 * self.severity),
                    Fault::Mtu => weather.mtu = 600 + (share * 1000.0) as usize,
                    Fault::Choppy => weather.is_choppy = true,
                    _ => {}
                }
            }
            world.plan(turn, Deed::Network(Change::Weather(weather)));
        }
    }

    fn any(&self, rng: &mut Rng) -> HostId {
        self.hosts[rng.below(self.hosts.len())]
    }
}

/// Draws the course of a restart or a reboot. Half of them are over at once.
fn course(Episode { fault, from, until, .. }: Episode, rng: &mut Rng) -> Return {
    let away = Duration::from_secs(1) + rng.duration_below(Duration::from_secs(60));
    Return {
        outage: if fault == Fault::Restart { Outage::Restart } else { Outage::Shutdown(away) },
        leaves: rng.below(2) == 0,
        pause: until.since(from) / if rng.below(2) == 0 { 1 } else { 100 },
    }
}

/// Quartz clocks deviate by about 50 millionths, and those of virtual machines by more.
fn drift(host: HostId, rng: &mut Rng, world: &mut World) {
    world.set_drift(host, Drift(rng.below(1001) as i32 - 500));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_accepts_alias_part() {
        for name in ["part", "partition"] {
            assert_eq!(Fault::from_str(name, false), Ok(Fault::Part));
        }
        assert_eq!(Fault::Part.name(), "partition");
    }
}

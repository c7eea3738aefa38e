//! Faults of a world with leases, and their times.
//!
//! Each kind of fault strikes half of the rough worlds and draws from a random stream of its own.

use std::collections::BTreeSet;

use crate::seed::Seed;
use clap::ValueEnum;
use villein_core::rng::Rng;
use villein_core::time::{Duration, Instant};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// Packets are lost.
    Loss,
    /// Packets come once more, up to the end of the trouble later.
    #[value(name = "duplication", alias = "again")]
    Again,
    /// Packets to some hosts take up to twice the time of a lease.
    Delay,
    /// One host is not heard by some others, which it hears.
    Cut,
    /// The network falls apart.
    #[value(name = "partition", alias = "part")]
    Part,
    /// Hosts stand still while their clocks go on.
    Pause,
    /// Agents are killed. Their guards stop the work, and may report that to the next run.
    Kill,
    /// Hosts lose their power.
    Unplug,
    /// A voter loses its disk with its power, and the time of day too.
    LoseDisk,
    /// Clocks run as wrong as they may.
    Drift,
    /// The operator changes the list of voters.
    Relist,
    /// The same in one step, host by host.
    Switch,
    /// Agents are restarted in order.
    Restart,
    /// A voter writes its memory down, and the next agent crashes right after it has read it, or the power fails.
    Relapse,
    /// Guards are killed, and their work runs on.
    KillGuard,
    /// The agent of a host is killed together with its guard, and started again.
    KillBoth,
    /// Guards are asked to stop.
    Drain,
    /// `stop` fails, or takes longer than the duty says.
    BadStop,
    /// A link that has a floating address loses its carrier.
    LinkDown,
    /// A floating address or route is removed from outside.
    Flush,
    /// An administrator configures a floating address as a permanent one.
    Permanent,
    /// A reload changes the duty's priority and lengthens its lease, or undoes that.
    Reload,
    /// An operator moves the duty.
    Move,
    /// `start` fails, or `run` exits at once.
    BadStart,
    /// The duty's check fails for a while.
    BadCheck,
    /// The duty's check fails for good, except on one host.
    Unhealthy,
}

/// The mix of faults in a world. The milder it is, the more is promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultMix {
    /// Anything happens.
    Rough,
    /// Hosts reach their voters, so that nothing excuses two at work.
    Connected,
    /// Only checks and commands fail, so no new guard forgets a failure.
    Failing,
    /// The list of voters is changed in one step, which needs a sound network.
    Switching,
    /// Agents are only restarted and reloaded, and addresses flushed, which moves nothing.
    Restarting,
}

impl FaultMix {
    /// Kinds of faults that all strike; none if they are drawn.
    pub(super) fn faults(self) -> &'static [Fault] {
        use Fault::{
            BadCheck, BadStart, BadStop, Drain, Drift, Flush, KillBoth, KillGuard, LinkDown, Move, Reload,
            Restart, Switch, Unhealthy,
        };
        match self {
            FaultMix::Rough => &[],
            FaultMix::Connected => &[Drift, Restart, KillGuard, KillBoth, Drain, BadStop, LinkDown, Move],
            FaultMix::Failing => &[Drift, BadStart, BadCheck, Unhealthy],
            FaultMix::Switching => &[Drift, Restart, Switch],
            FaultMix::Restarting => &[Drift, Restart, Reload, Flush],
        }
    }
}

impl Fault {
    /// Its name, as `--without` takes it.
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no fault is hidden").get_name().to_owned()
    }

    pub(super) const ALL: [Fault; 26] = [
        Fault::Loss,
        Fault::Again,
        Fault::Delay,
        Fault::Cut,
        Fault::Part,
        Fault::Pause,
        Fault::Kill,
        Fault::Unplug,
        Fault::LoseDisk,
        Fault::Drift,
        Fault::Relist,
        Fault::Switch,
        Fault::Restart,
        Fault::Relapse,
        Fault::KillGuard,
        Fault::KillBoth,
        Fault::Drain,
        Fault::BadStop,
        Fault::LinkDown,
        Fault::Flush,
        Fault::Permanent,
        Fault::Reload,
        Fault::Move,
        Fault::BadStart,
        Fault::BadCheck,
        Fault::Unhealthy,
    ];
}

/// A fault that lasts for a while.
#[derive(Clone, Copy, Debug)]
pub(super) struct Episode {
    pub(super) fault: Fault,
    pub(super) from: Instant,
    pub(super) until: Instant,
    /// Hosts that it concerns, one bit for each.
    pub(super) hosts: u32,
    pub(super) share: f64,
}

/// The faults of a world.
#[derive(Debug)]
pub(super) struct Faults {
    pub(super) mix: FaultMix,
    pub(super) struck: BTreeSet<Fault>,
    pub(super) episodes: Vec<Episode>,
}

impl Faults {
    /// Draws the faults of a world that lie between two times; `time` is that of a lease. If there are `only` some kinds,
    /// each of them strikes.
    pub(super) fn draw(
        seed: &Seed,
        (mix, only): (FaultMix, &[Fault]),
        hosts: usize,
        time: Duration,
        (from, until): (Instant, Instant),
    ) -> Faults {
        let mut faults = Faults { mix, struck: BTreeSet::new(), episodes: Vec::new() };
        for fault in Fault::ALL {
            let mut rng = seed.rng(&format!("fault {fault:?}"));
            let count = 1 + rng.below(6);
            let strikes = rng.below(2) == 0 && fault != Fault::Switch;
            if !(if only.is_empty() { strikes } else { only.contains(&fault) }) {
                continue;
            }
            faults.struck.insert(fault);
            for _ in 0..if matches!(fault, Fault::Drift | Fault::Relist | Fault::Switch) { 1 } else { count }
            {
                let begin = from + rng.duration_below(until.since(from));
                // Many last about as long as a lease, because the interesting things happen around its end.
                let most = time * [1, 2, 4][rng.below(3)];
                // A host starts the work only at a failover, which a short fault would hardly ever meet.
                let length = rng.duration_below(most) * if fault == Fault::BadStart { 8 } else { 1 };
                faults.episodes.push(Episode {
                    fault,
                    from: begin,
                    until: (begin + length).min(until),
                    hosts: rng.u64() as u32 & ((1 << hosts) - 1),
                    share: rng.unit(),
                });
            }
        }
        faults
    }

    /// Leaves these kinds out. All others strike as before.
    pub(super) fn without(mut self, kinds: &[Fault]) -> Faults {
        self.struck.retain(|fault| !kinds.contains(fault));
        self.episodes.retain(|episode| !kinds.contains(&episode.fault));
        self
    }

    fn now(&self, now: Instant) -> impl Iterator<Item = &Episode> {
        self.episodes.iter().filter(move |episode| episode.from <= now && now < episode.until)
    }

    /// Whether a fault lasts on this host now.
    pub(super) fn strikes(&self, fault: Fault, host: usize, now: Instant) -> bool {
        self.now(now).any(|episode| episode.fault == fault && episode.hosts >> host & 1 == 1)
    }

    /// Whether a fault has begun on this host by now, whether or not it lasts.
    pub(super) fn has_struck(&self, fault: Fault, host: usize, now: Instant) -> bool {
        let has_begun = |episode: &&Episode| episode.fault == fault && episode.from <= now;
        self.episodes.iter().filter(has_begun).any(|episode| episode.hosts >> host & 1 == 1)
    }

    /// Delays with which a packet arrives; none if it is lost. `end` is that of the trouble.
    pub(super) fn delays(
        &self,
        (from, to): (usize, usize),
        now: Instant,
        (time, end): (Duration, Instant),
        rng: &mut Rng,
    ) -> Vec<Duration> {
        let mut delays = vec![Duration::ZERO];
        for episode in self.now(now) {
            let [sends, hears] = [from, to].map(|host| episode.hosts >> host & 1 == 1);
            let chance = rng.unit();
            match episode.fault {
                Fault::Cut if sends && !hears => return Vec::new(),
                Fault::Part if sends != hears => return Vec::new(),
                Fault::Loss if chance < episode.share * 0.6 => return Vec::new(),
                Fault::Delay if hears && chance < episode.share => {
                    // Most delays are short, and a few are longer than a lease.
                    let most = rng.duration_below(time * 2);
                    delays[0] += rng.duration_below(most);
                }
                Fault::Again if chance < episode.share => delays.push(rng.duration_below(end.since(now))),
                _ => {}
            }
        }
        delays.iter().map(|delay| (*delay).min(end.since(now))).collect()
    }
}

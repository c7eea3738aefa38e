//! How fast does a floating address fail over with the examples' settings and a lease of 3 s, and is it still safe and stable?
//!
//! The hosts and faults are those of [`duties`]. If keepalived is installed, its hosts run at the same time. The same
//! follows for a [`pair`](super::pair).
//! Overload is a scenario of its own, [`busy`](super::busy), because it needs the whole machine.

use super::Run;
use super::duties::{self, Fault, GREETING, Group, PACE, is_answered};
use crate::balancers::{self, HOSTS};
use crate::beat::{self, Interval};
use crate::figures::{Figures, Target, Unit};
use crate::hosts::{Host, Kind};
use crate::timeline::Summary;
use nix::sys::signal::Signal;
use std::thread;
use std::time::{Duration, Instant};
use villein_sim::statistics::median;

/// keepalived's default `advert_int`.
const ADVERTISEMENT: Duration = Duration::from_secs(1);
/// Heartbeats after which a standby has taken over, and a voter that crashed votes again.
const SETTLE: u32 = 5;
/// Time after which a failover has failed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(2200);
const FROZEN_HOST: Fault = Fault::Freeze(&[]);

const ROWS: [(&str, Trial); 11] = [
    ("power loss", Trial::Takeover(Fault::Power)),
    ("pulled cable on a second network", Trial::Takeover(Fault::FrontCable)),
    ("dead HAProxy", Trial::Takeover(Fault::Proxy)),
    ("pauses of 2.2 s", Trial::Pauses),
    ("1% packet loss", Trial::PacketLoss),
    ("restart with 1% packet loss", Trial::Harmless(Fault::Signal(&["agent"], Signal::SIGTERM))),
    ("kill -9 with 1% packet loss", Trial::Harmless(Fault::Signal(&["agent"], Signal::SIGKILL))),
    ("frozen agent and guard", Trial::Freeze(Fault::Freeze(&["agent", "lock-guard"]))),
    ("frozen host", Trial::Freeze(FROZEN_HOST)),
    ("partition and then a freeze", Trial::DoubleFault),
    ("frozen kernel (emulated)", Trial::FrozenKernel),
];

/// What happens to the leader.
#[derive(Clone, Copy)]
enum Trial {
    /// A fault that must move the address.
    Takeover(Fault),
    Pauses,
    /// The loss goes on during all later trials.
    PacketLoss,
    /// A fault that must not move the address.
    Harmless(Fault),
    /// A fault after which only the kernel can remove the address.
    Freeze(Fault),
    /// The renewals fail before the freeze.
    DoubleFault,
    /// The address does not expire during a freeze, which is outside the assumptions of leases.md 5.
    FrozenKernel,
}

/// The result of a trial.
struct Outcome {
    /// Seconds until a client was served again, for each time that this was measured.
    outages: Vec<f64>,
    summary: Summary,
}

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let (lease_time, haproxy) = (balancers::tutorial_lease_time(), balancers::haproxy()?);
    let duty = [balancers::checked_duty("address", &[Kind::Villein.address().to_owned()])];
    let configure = |kind: Kind, number| match kind {
        Kind::Villein => vec![haproxy.clone(), balancers::villein(number, lease_time, &duty)],
        Kind::Keepalived => vec![haproxy.clone(), balancers::keepalived(kind.address(), true)],
    };
    let observe = |group: &Group<'_>| {
        let trials = Trials::new(group, run);
        group.wait_for_duties()?;
        let measure = |(name, trial)| trials.measure(trial).map_err(|why| format!("{name}: {why}"));
        ROWS.into_iter().map(measure).collect::<Result<Vec<_>, _>>()
    };
    let mut groups = Vec::new();
    let setup = duties::Setup { name: "failover", hosts: HOSTS, duties: &["address"], configure: &configure };
    duties::compare(run, figures, &setup, observe, |group, outcomes, _| groups.push((group.kind, outcomes)))?;
    for (row, (name, trial)) in ROWS.into_iter().enumerate() {
        for (kind, outcomes) in &groups {
            report(*kind, name, trial, &outcomes[row], figures);
        }
        if let ([(_, ours), (_, theirs)], Trial::Takeover(fault)) = (&groups[..], trial) {
            compare(name, fault, median(&ours[row].outages), median(&theirs[row].outages), figures);
        }
    }
    super::pair::run(run, figures)
}

pub(super) struct Trials<'a> {
    group: &'a Group<'a>,
    /// The interval at which the leader renews its claim.
    heartbeat: Duration,
    run: &'a Run<'a>,
}

impl<'a> Trials<'a> {
    pub(super) fn new(group: &'a Group<'a>, run: &'a Run<'a>) -> Trials<'a> {
        let heartbeat = if group.kind == Kind::Villein {
            balancers::tutorial_lease_time() * 3 / 10
        } else {
            ADVERTISEMENT
        };
        Trials { group, heartbeat, run }
    }

    fn measure(&self, trial: Trial) -> Result<Outcome, String> {
        let (group, from, mut outages) = (self.group, beat::now(), Vec::new());
        let settle = self.heartbeat * SETTLE;
        match trial {
            Trial::Takeover(fault) => outages = self.take_over(fault, self.run.pick(6, 1))?,
            Trial::Pauses => {
                outages = (0..self.run.pick(10, 1)).map(|_| self.pause()).collect::<Result<_, _>>()?;
            }
            Trial::PacketLoss => {
                group.hosts().iter().try_for_each(Host::lose_one_percent)?;
                thread::sleep(Duration::from_secs(self.run.pick(20, 0)));
            }
            Trial::Harmless(fault) => group.apply(fault, self.leader()?, true)?,
            Trial::Freeze(fault) => self.hold(fault, self.leader()?, settle)?,
            Trial::FrozenKernel => {
                let victim = self.leader()?;
                group.apply(FROZEN_HOST, victim, true)?;
                group.hosts()[victim].postpone_expiry(group.address)?;
                thread::sleep(settle);
                group.apply(FROZEN_HOST, victim, false)?;
            }
            Trial::DoubleFault => {
                let victim = self.leader()?;
                group.apply(Fault::Partition, victim, true)?;
                // The longest time after which the leader has certainly not begun to stop.
                thread::sleep(self.heartbeat);
                self.hold(FROZEN_HOST, victim, settle)?;
                group.apply(Fault::Partition, victim, false)?;
            }
        }
        // The return of the victim belongs to the trial.
        thread::sleep(settle);
        let summary = group.timeline.summary(group.address, Interval { from, until: beat::now() })?;
        Ok(Outcome { outages, summary })
    }

    /// Returns the seconds from each fault until another host has the address and a client is served.
    pub(super) fn take_over(&self, fault: Fault, times: u32) -> Result<Vec<f64>, String> {
        let (group, mut takeovers, mut elected) = (self.group, Vec::new(), Instant::now());
        for turn in 0..times {
            // The result depends on the age of the last heartbeat. Evenly spread ages need far fewer samples than random ones.
            let age = self.heartbeat * (2 * turn + 1) / (2 * times);
            thread::sleep((self.heartbeat * SETTLE + age).saturating_sub(elected.elapsed()));
            let (victim, start) = (self.leader()?, Instant::now());
            group.apply(fault, victim, true)?;
            self.wait_for(|| self.holders().find(|host| *host != victim))?;
            self.wait_for(|| is_answered(group.address, PACE).then_some(()))?;
            elected = Instant::now();
            takeovers.push((elected - start).as_secs_f64());
            group.apply(fault, victim, false)?;
        }
        Ok(takeovers)
    }

    /// Returns the seconds from the end of a pause to the last failed connection. The first success would not do, because
    /// a host may serve for a moment before it notices that its lease is over.
    fn pause(&self) -> Result<f64, String> {
        self.hold(FROZEN_HOST, self.leader()?, PAUSE)?;
        let (resumed, mut outage) = (Instant::now(), Duration::ZERO);
        while resumed.elapsed() < outage + PAUSE && outage < TIMEOUT {
            if !is_answered(self.group.address, GREETING) {
                outage = resumed.elapsed();
            }
            thread::sleep(PACE);
        }
        Ok(outage.as_secs_f64())
    }

    pub(super) fn hold(&self, fault: Fault, victim: usize, duration: Duration) -> Result<(), String> {
        self.group.apply(fault, victim, true)?;
        thread::sleep(duration);
        self.group.apply(fault, victim, false)
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = usize> {
        self.group.timeline.holders(self.group.address).into_iter().map(|number| number % HOSTS)
    }

    pub(super) fn leader(&self) -> Result<usize, String> {
        self.wait_for(|| self.holders().next())
    }

    fn wait_for<T>(&self, find: impl Fn() -> Option<T>) -> Result<T, String> {
        let start = Instant::now();
        while start.elapsed() < TIMEOUT {
            if let Some(found) = find() {
                return Ok(found);
            }
            thread::sleep(PACE / 10);
        }
        Err(format!("no host with {:?} took over the address", self.group.kind))
    }
}

fn report(kind: Kind, name: &str, trial: Trial, outcome: &Outcome, figures: &mut Figures) {
    let Outcome { outages, summary } = outcome;
    let mut put = |what: &str, unit, value, limit: Option<f64>| {
        figures.put(format!("{}{name}: {what}", kind.prefix()), unit, value);
        if let (Kind::Villein, Some(limit)) = (kind, limit) {
            figures.target(Target::Within(limit));
        }
    };
    if let Some(longest) = outages.iter().copied().reduce(f64::max) {
        let limit = match trial {
            Trial::Takeover(Fault::FrontCable) => Some(1.5),
            Trial::Pauses => Some(2.0),
            _ => None,
        };
        put("served again", Unit::Seconds, median(outages), None);
        put("served again, maximum", Unit::Seconds, longest, limit);
    }
    if matches!(trial, Trial::PacketLoss | Trial::Harmless(_)) {
        put("times lost or moved", Unit::Count, summary.losses.max(summary.moves) as f64, Some(0.0));
    }
    if matches!(trial, Trial::FrozenKernel) {
        put("overlaps outside the guarantee", Unit::Count, summary.overlaps as f64, None);
    } else {
        put("overlaps", Unit::Count, summary.overlaps as f64, Some(0.0));
    }
    if summary.overlaps > 0 {
        put("time on two hosts", Unit::Seconds, summary.overlap_seconds, None);
    }
}

fn compare(name: &str, fault: Fault, ours: f64, theirs: f64, figures: &mut Figures) {
    let (what, unit, value, limit) = match fault {
        Fault::Power => ("ratio to keepalived", Unit::Count, ours / theirs, 0.99),
        Fault::Proxy => ("time behind keepalived", Unit::Seconds, (ours - theirs).max(0.0), 1.0),
        _ => return,
    };
    figures.put(format!("{name}: {what}"), unit, value);
    figures.target(Target::Within(limit));
}

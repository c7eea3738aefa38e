//! Random faults, made of the same calls that a test can make.
//!
//! Invariant: each fault ends within the call that has injected it.

use super::Simulation;
use std::time::Duration;

/// Longest time between two faults.
const INTERVAL_MAX: Duration = Duration::from_secs(20);

/// Longest fault. Most faults then outlast a default lease, and many overlap.
const DURATION_MAX: Duration = Duration::from_secs(30);

/// A kind of fault for [`Simulation::run_with_faults`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// Up to half of the hosts are [partitioned](Simulation::partition) from the others.
    Partition,
    /// The network [loses](Simulation::set_packet_loss) 5 to 50 % of all packets.
    PacketLoss,
    /// A host [crashes](Simulation::crash), and boots later.
    Crash,
    /// A process is [killed](Simulation::kill), and starts again later.
    Kill,
    /// A process is [paused](Simulation::pause).
    Pause,
    /// An agent [hangs](Simulation::hang_agent).
    HangAgent,
}

impl Fault {
    /// All kinds. A later release may add more.
    pub const ALL: &[Fault] =
        &[Fault::Partition, Fault::PacketLoss, Fault::Crash, Fault::Kill, Fault::Pause, Fault::HangAgent];
}

/// Ends a fault that does not end by itself.
#[derive(PartialEq)]
enum Repair {
    Restart(String),
    PacketLoss,
}

impl Simulation {
    /// Lets this much time pass, with random faults of these kinds. One begins every 10 s on average and lasts up to 30 s, so they
    /// overlap. They favour the host whose program has run last.
    ///
    /// They have all ended when this returns, so a test can go on to assert that its program recovers. Hosts that were down before
    /// stay down.
    pub fn run_with_faults(&mut self, faults: &[Fault], duration: Duration) {
        let (end, usual_loss) = (self.elapsed() + duration, self.world.network.weather().loss.share());
        let mut next = self.elapsed() + self.rng.duration_below(INTERVAL_MAX);
        let mut repairs = Vec::<(Duration, Repair)>::new();
        loop {
            let now = repairs.iter().map(|(at, _)| *at).fold(next.min(end), Duration::min);
            self.run_for(now.saturating_sub(self.elapsed()));
            for (_, repair) in repairs.extract_if(.., |(at, _)| *at <= now) {
                match repair {
                    Repair::Restart(host) => self.restart(&host),
                    Repair::PacketLoss => self.set_packet_loss(usual_loss),
                }
            }
            if now == end {
                return;
            }
            if now == next {
                let time = self.rng.duration_below(DURATION_MAX).min(end.saturating_sub(now));
                if let Some(repair) = self.inject(faults, time) {
                    // A new packet loss replaces the present one.
                    repairs.retain(|(_, planned)| *planned != repair);
                    repairs.push((now + time, repair));
                }
                next = now + self.rng.duration_below(INTERVAL_MAX);
            }
        }
    }

    fn inject(&mut self, faults: &[Fault], time: Duration) -> Option<Repair> {
        let running = self.world.hosts.iter().filter(|host| host.is_running());
        let mut names: Vec<_> = running.map(|host| host.builder.name.clone()).collect();
        self.rng.shuffle(&mut names);
        // Most bugs need a fault on the host that does the work, such as the leader.
        if let Some(active) = self.world.env.last_active.filter(|_| self.rng.below(2) == 0) {
            names.sort_by_key(|name| *name != self.world.hosts[active.index()].builder.name);
        }
        let host = names.first().filter(|_| !faults.is_empty())?;
        match faults[self.random(faults.len())] {
            Fault::Partition => {
                let count = 1 + self.random((names.len() / 2).max(1));
                self.partition(&names[..count].iter().map(String::as_str).collect::<Vec<_>>(), time);
            }
            Fault::PacketLoss => {
                let percent = 5 + self.random(46);
                self.set_packet_loss(percent as f64 / 100.0);
                return Some(Repair::PacketLoss);
            }
            Fault::Crash => {
                self.crash(host);
                return Some(Repair::Restart(host.clone()));
            }
            Fault::Kill => {
                self.kill(host);
                return Some(Repair::Restart(host.clone()));
            }
            Fault::Pause => self.pause(host, time),
            Fault::HangAgent => self.hang_agent(host, time),
        }
        None
    }
}

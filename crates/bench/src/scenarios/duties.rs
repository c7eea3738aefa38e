//! Three hosts vote on three duties that all of them offer, and one fault after the other strikes: a job (`run`), a service
//! of a service manager (`start` and `stop`), and a floating address, to which a client connects every 20 ms.
//!
//! For how long does nobody do the work, and for how long do two? The work itself writes down when it is done. Agents of
//! Serf know no duties. If keepalived is installed, three more hosts share another address with it, under the same faults.

use super::Run;
use crate::balancers::{self, HOSTS};
use crate::beat::{self, Interval, intervals};
use crate::cluster::Program;
use crate::figures::{self, Figures, Target, Unit};
use crate::hosts::{ConfigFile, Host, Kind, PORT, Site};
use crate::timeline::Timeline;
use nix::sys::signal::Signal;
use serde_json::json;
use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};
use std::{env, thread};
use villein_sim::seed::Seed;
use villein_sim::statistics::median;

/// Names of the duties. keepalived has only the first one.
const DUTIES: [&str; 3] = ["address", "job", "service"];
/// Pause between two connections of the client, and between two looks where the address is.
pub(super) const PACE: Duration = Duration::from_millis(20);
/// Longest time that the client waits for the greeting.
pub(super) const GREETING: Duration = Duration::from_millis(200);
/// Time after a fault in which everything has its place again.
const CALM: Duration = Duration::from_secs(12);
/// Time until all duties must have a host at the beginning.
const START: Duration = Duration::from_secs(60);

/// Faults that strike one host, and what they are called.
const FAULTS: [(&str, Fault); 11] = [
    ("the agent is restarted", Fault::Signal(&["agent"], Signal::SIGTERM)),
    ("the agent is killed", Fault::Signal(&["agent"], Signal::SIGKILL)),
    ("the guards are killed", Fault::Signal(&["lock-guard"], Signal::SIGKILL)),
    ("all of Villein is killed", Fault::Signal(&["agent", "lock-guard"], Signal::SIGKILL)),
    ("the agent is frozen", Fault::Freeze(&["agent"])),
    ("the host is frozen", Fault::Freeze(&[])),
    ("the cable is pulled", Fault::Cable),
    ("the power fails", Fault::Power),
    ("the host is drained", Fault::Drain),
    ("all agents are restarted at once", Fault::All),
    ("all agents are restarted in a quick loop", Fault::Loop),
];

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// Processes whose command line has one of these words get a signal.
    Signal(&'static [&'static str], Signal),
    /// The same processes, or all, stand still for a while.
    Freeze(&'static [&'static str]),
    /// Both cables are pulled.
    Cable,
    /// Only the network of the floating address loses its carrier.
    FrontCable,
    Partition,
    /// HAProxy is killed.
    Proxy,
    Power,
    Drain,
    /// The agents of all hosts are restarted.
    All,
    /// The same, one after the other, three times.
    Loop,
}

/// How a scenario configures its hosts.
pub(super) struct Setup<'a> {
    pub(super) name: &'static str,
    /// Hosts in each group.
    pub(super) hosts: usize,
    /// The names of Villein's duties.
    pub(super) duties: &'static [&'static str],
    /// Returns the files of the host with this number.
    pub(super) configure: &'a dyn Fn(Kind, usize) -> Vec<ConfigFile>,
}

/// Hosts that share an address.
pub(super) struct Group<'a> {
    pub(super) timeline: &'a Timeline,
    pub(super) kind: Kind,
    pub(super) address: &'static str,
    duties: &'static [&'static str],
    hosts: RwLock<Vec<Host>>,
}

/// A fault that has struck.
struct Struck {
    name: &'static str,
    time: Interval,
    /// Duties that its victims had.
    duties: Vec<&'static str>,
}

/// Observations of a group.
struct Seen {
    struck: Vec<Struck>,
    /// Each connection of the client, and whether it was answered.
    answers: Vec<(Interval, bool)>,
    /// Each look at the hosts, and whether several had the address.
    doubles: Vec<(Interval, bool)>,
}

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let this = env::current_exe().map_err(|error| format!("cannot find the path of this binary: {error}"))?;
    let duties = [
        json!({"name": "job", "run": format!("exec {} beat job", this.display())}),
        json!({"name": "service", "start": "touch on", "stop": "rm -f on; while [ -e running ]; do sleep 0.01; done"}),
        json!({"name": "address", "addresses": [format!("{}/24 dev eth1", Kind::Villein.address())]}),
    ];
    let configure = |kind: Kind, number| match kind {
        Kind::Villein => vec![balancers::villein(number, Duration::from_secs(5), &duties)],
        Kind::Keepalived => vec![balancers::keepalived(kind.address(), false)],
    };
    let setup = Setup { name: "duties", hosts: HOSTS, duties: &DUTIES, configure: &configure };
    let faults = run.pick(20, 1) * FAULTS.len();
    compare(
        run,
        figures,
        &setup,
        |group| group.watch(faults),
        |group, seen, figures| group.summarize(&seen, figures),
    )
}

/// Observes a group with Villein and one with keepalived at the same time, and then judges them in this order.
pub(super) fn compare<T: Send>(
    run: &Run<'_>,
    figures: &mut Figures,
    setup: &Setup<'_>,
    observe: impl Fn(&Group<'_>) -> Result<T, String> + Sync,
    mut summarize: impl FnMut(&Group<'_>, T, &mut Figures),
) -> Result<(), String> {
    Site::with(run.out.join(format!("{}-hosts", setup.name)), |site| {
        let mut groups = vec![Group::new(site, Kind::Villein, &run.program.path, setup)?];
        match Program::find("keepalived") {
            Some(_) => groups.push(Group::new(site, Kind::Keepalived, &run.program.path, setup)?),
            None => figures.note(figures::skipped("the comparison with keepalived", "keepalived")),
        }
        thread::scope(|scope| {
            let runs: Vec<_> = groups.iter().map(|group| (group, scope.spawn(|| observe(group)))).collect();
            runs.into_iter().try_for_each(|(group, run)| {
                run.join().expect("no thread panics").map(|seen| summarize(group, seen, figures))
            })
        })
    })
}

impl<'a> Group<'a> {
    fn new(site: &'a Site, kind: Kind, villein: &Path, setup: &Setup<'_>) -> Result<Group<'a>, String> {
        let (first, duties) = match kind {
            Kind::Villein => (0, setup.duties),
            Kind::Keepalived => (HOSTS, &DUTIES[..1]),
        };
        let mut hosts = Vec::new();
        for number in first..first + setup.hosts {
            hosts.push(Host::new(site, villein, number, &(setup.configure)(kind, number))?);
        }
        hosts.iter_mut().try_for_each(Host::start)?;
        Ok(Group {
            timeline: &site.timeline,
            kind,
            address: kind.address(),
            duties,
            hosts: RwLock::new(hosts),
        })
    }

    pub(super) fn hosts(&self) -> RwLockReadGuard<'_, Vec<Host>> {
        self.hosts.read().expect("no thread panics")
    }

    /// Host that does this work now.
    fn holder(&self, duty: &str) -> Option<usize> {
        self.hosts().iter().position(|host| match duty {
            "address" => self.timeline.holders(self.address).contains(&host.number),
            _ => intervals(&host.file(duty)).last().is_some_and(|last| beat::now() - last.until < 0.2),
        })
    }

    /// Whether several hosts have the address now.
    fn is_double(&self) -> bool {
        self.timeline.holders(self.address).len() > 1
    }

    /// Waits until each duty has a leader, and the address answers.
    pub(super) fn wait_for_duties(&self) -> Result<(), String> {
        let begin = Instant::now();
        while self.duties.iter().any(|duty| self.holder(duty).is_none())
            || !is_answered(self.address, GREETING)
        {
            if begin.elapsed() > START {
                return Err(format!("no host with {:?} acquired the duties", self.kind));
            }
            thread::sleep(PACE);
        }
        Ok(())
    }

    /// Observes the address while this number of faults strikes.
    fn watch(&self, faults: usize) -> Result<Seen, String> {
        self.wait_for_duties()?;
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let answers = scope.spawn(|| sample(&is_over, || is_answered(self.address, GREETING)));
            let doubles = scope.spawn(|| sample(&is_over, || self.is_double()));
            let struck = self.strike(faults);
            is_over.store(true, Ordering::Relaxed);
            let [answers, doubles] = [answers, doubles].map(|seen| seen.join().expect("no thread panics"));
            Ok(Seen { struck: struck?, answers, doubles })
        })
    }

    /// Strikes hosts that have a duty. Order and lengths of the faults are random, and the same for each group.
    fn strike(&self, faults: usize) -> Result<Vec<Struck>, String> {
        let mut rng = Seed::new("duties").rng("faults");
        let mut left: Vec<_> = FAULTS.into_iter().cycle().take(faults).collect();
        let mut struck = Vec::new();
        while !left.is_empty() {
            let (name, fault) = left.swap_remove(rng.below(left.len()));
            let lasts = Duration::from_millis(500 + rng.below(7500) as u64);
            let victim = self.holder(self.duties[rng.below(DUTIES.len()) % self.duties.len()]).unwrap_or(0);
            let is_hit =
                |duty: &&str| matches!(fault, Fault::All | Fault::Loop) || self.holder(duty) == Some(victim);
            let (duties, from) = (self.duties.iter().copied().filter(is_hit).collect(), beat::now());
            self.apply(fault, victim, true)?;
            thread::sleep(lasts);
            self.apply(fault, victim, false)?;
            thread::sleep(CALM);
            struck.push(Struck { name, time: Interval { from, until: beat::now() }, duties });
        }
        Ok(struck)
    }

    /// Begins a fault, or ends it.
    pub(super) fn apply(&self, fault: Fault, victim: usize, begins: bool) -> Result<(), String> {
        let send = |host: usize, words: &[&str], signal| {
            // keepalived has no guards: both of its processes stand for any part of Villein.
            let is_other = self.kind == Kind::Keepalived && !words.is_empty();
            self.hosts()[host].signal(if is_other { &["--dont-fork"] } else { words }, signal);
        };
        let restart = |host| send(host, &["agent"], Signal::SIGTERM);
        match fault {
            Fault::Signal(words, signal) if begins => send(victim, words, signal),
            Fault::All if begins => (0..HOSTS).for_each(restart),
            Fault::Loop if begins => {
                for turn in 0..3 * HOSTS {
                    restart(turn % HOSTS);
                    thread::sleep(Duration::from_millis(500));
                }
            }
            Fault::Signal(..) | Fault::All | Fault::Loop => {}
            Fault::Freeze(words) => {
                send(victim, words, if begins { Signal::SIGSTOP } else { Signal::SIGCONT });
            }
            Fault::Cable => (0..2).try_for_each(|network| self.hosts()[victim].cable(network, !begins))?,
            Fault::FrontCable => self.hosts()[victim].cable(1, !begins)?,
            Fault::Partition => self.hosts()[victim].partition(begins)?,
            Fault::Proxy => {
                self.hosts()[victim].mark("dead", begins)?;
                if begins {
                    self.hosts()[victim].signal(&["-db"], Signal::SIGKILL);
                }
            }
            Fault::Power if begins => {
                let host = &mut self.hosts.write().expect("no thread panics")[victim];
                host.unplug();
                self.timeline.power_off(host.number);
            }
            Fault::Power => self.hosts.write().expect("no thread panics")[victim].start()?,
            Fault::Drain if self.kind == Kind::Villein => {
                // The drain also holds if the command is tired of waiting for other hosts.
                let _ = self.hosts()[victim].villein(if begins { &["drain"] } else { &["drain", "-off"] });
            }
            Fault::Drain => {
                self.hosts()[victim].mark("drained", begins)?;
                if begins {
                    restart(victim);
                }
            }
        }
        Ok(())
    }

    /// Sums up what each kind of fault did to each duty.
    fn summarize(&self, seen: &Seen, figures: &mut Figures) {
        let of = self.kind.prefix();
        for (fault, _) in FAULTS {
            let struck = || seen.struck.iter().filter(|struck| struck.name == fault);
            let during = |samples: &[(Interval, bool)], wanted: bool| -> Vec<Interval> {
                let found = samples.iter().filter(|(_, is_so)| *is_so == wanted).map(|(at, _)| *at);
                found
                    .filter(|at| struck().any(|one| (one.time.from..one.time.until).contains(&at.from)))
                    .collect()
            };
            for duty in self.duties {
                let (work, double) = if *duty == "address" {
                    let doubles = during(&seen.doubles, true);
                    (
                        during(&seen.answers, true),
                        doubles.iter().fold(0.0, |sum, at| sum + at.until - at.from),
                    )
                } else {
                    let works: Vec<_> = self.hosts().iter().map(|host| intervals(&host.file(duty))).collect();
                    (works.concat(), struck().map(|one| together(&works, one.time)).sum())
                };
                let hit = struck().filter(|one| one.duties.contains(duty));
                let gaps: Vec<f64> = hit.map(|one| longest_gap(work.iter().copied(), one.time)).collect();
                if let Some(longest) = gaps.iter().copied().reduce(f64::max) {
                    figures.put(format!("{of}{fault}: no host has the {duty}"), Unit::Seconds, median(&gaps));
                    figures.put(
                        format!("{of}{fault}: no host has the {duty}, maximum"),
                        Unit::Seconds,
                        longest,
                    );
                }
                figures.put(format!("{of}{fault}: two hosts have the {duty}"), Unit::Seconds, double);
                if self.kind == Kind::Villein {
                    figures.target(Target::Within(0.0));
                }
            }
            let lost = during(&seen.answers, false).len() as f64;
            figures.put(format!("{of}{fault}: connections lost"), Unit::Count, lost);
        }
    }
}

/// Whether a client connects within `timeout`, and is greeted.
pub(super) fn is_answered(address: &str, timeout: Duration) -> bool {
    let to = SocketAddr::new(address.parse().expect("it is an address"), PORT);
    let greeted = TcpStream::connect_timeout(&to, timeout).and_then(|mut stream| {
        stream.set_read_timeout(Some(GREETING))?;
        stream.read_exact(&mut [0])
    });
    greeted.is_ok()
}

/// Asks at a steady pace until the campaign is over. Each answer stands for the time until the next question.
fn sample(is_over: &AtomicBool, is_so: impl Fn() -> bool) -> Vec<(Interval, bool)> {
    let mut samples = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let (from, next) = (beat::now(), Instant::now() + PACE);
        let answer = is_so();
        thread::sleep(next.saturating_duration_since(Instant::now()));
        samples.push((Interval { from, until: beat::now() }, answer));
    }
    samples
}

/// Longest time within `time` in which nobody worked.
fn longest_gap(intervals: impl Iterator<Item = Interval>, time: Interval) -> f64 {
    let mut intervals: Vec<Interval> =
        intervals.filter(|interval| interval.until >= time.from && interval.from <= time.until).collect();
    intervals.sort_by(|one, other| one.from.total_cmp(&other.from));
    let (mut last, mut longest) = (time.from, 0.0_f64);
    for interval in intervals {
        longest = longest.max(interval.from - last);
        last = last.max(interval.until);
    }
    longest.max(time.until - last)
}

/// Seconds within `time` in which more than one host worked.
fn together(works: &[Vec<Interval>], time: Interval) -> f64 {
    let mut sum = 0.0;
    for (place, work) in works.iter().enumerate() {
        for (one, other) in
            work.iter().flat_map(|one| works[place + 1..].iter().flatten().map(move |other| (one, other)))
        {
            let (from, until) =
                (one.from.max(other.from).max(time.from), one.until.min(other.until).min(time.until));
            sum += (until - from).max(0.0);
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(from: f64, until: f64) -> Interval {
        Interval { from, until }
    }

    #[test]
    fn gaps_and_overlaps_are_found() {
        let works = [vec![interval(0.0, 3.0), interval(8.0, 9.0)], vec![interval(2.5, 6.0)]];
        assert_eq!(together(&works, interval(0.0, 10.0)), 0.5);
        assert_eq!(together(&works, interval(3.0, 10.0)), 0.0);
        assert_eq!(longest_gap(works.iter().flatten().copied(), interval(0.0, 9.5)), 2.0);
        assert_eq!(longest_gap(works.iter().flatten().copied(), interval(0.0, 14.0)), 5.0);
        assert_eq!(longest_gap([].into_iter(), interval(1.0, 4.0)), 3.0);
    }
}

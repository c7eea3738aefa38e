//! How fast does a floating address fail over with the tutorial's settings, and is it still safe and stable?
//!
//! The hosts and faults are those of [`duties`]. If keepalived is installed, its hosts run at the same time.

use super::Run;
use super::duties::{self, Fault, Group, PACE, Settings, is_answered};
use crate::beat::Interval;
use crate::figures::{Figures, Target, Unit};
use crate::hosts::{Host, Kind};
use nix::sys::signal::Signal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use villein_agent::config::decode::decode;
use villein_sim::statistics::median;

const CLUSTER: &str = include_str!("../../../dist/examples/tutorial/cluster.json");
const ADDRESS: &str = include_str!("../../../dist/examples/tutorial/address.json");

/// keepalived's default `advert_int`.
const ADVERTISEMENT: Duration = Duration::from_secs(1);
/// Heartbeats after which a standby has taken over, and a voter that crashed votes again.
const SETTLE: u32 = 5;
/// Time after which a failover has failed.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Faults that must not move the address.
const HARMLESS: [(&str, Fault); 2] = [
    ("a restart", Fault::Signal(&["agent"], Signal::SIGTERM)),
    ("kill -9", Fault::Signal(&["agent"], Signal::SIGKILL)),
];
/// Faults after which only the kernel can remove the address.
const FREEZES: [Fault; 2] = [Fault::Freeze(&["agent", "lock-guard"]), Fault::Freeze(&[])];

/// Observations of a group. Times are in seconds.
struct Outcome {
    takeovers: Vec<f64>,
    on_two_hosts: f64,
    /// How often the leader lost the address, for each of [`HARMLESS`].
    moves: Vec<usize>,
}

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let settings = tutorial().ok_or("the tutorial's files have no lease_time or no duty")?;
    let observe = |group: &Group| {
        let heartbeat =
            if group.kind == Kind::Villein { settings.lease_time * 3 / 10 } else { ADVERTISEMENT };
        measure(group, heartbeat, run.pick(6, 1))
    };
    let mut medians = Vec::new();
    duties::compare(run, figures, &settings, observe, |group, outcome, figures| {
        medians.push(median(&outcome.takeovers));
        report(group.kind, outcome, figures);
    })?;
    if let [ours, theirs] = medians[..] {
        figures.put("takeover after a power loss, as a ratio to keepalived's", Unit::Count, ours / theirs);
        figures.target(Target::Within(0.99));
    }
    Ok(())
}

fn tutorial() -> Option<Settings> {
    let lease_time = decode(CLUSTER.as_bytes()).ok()?.file.lease_time_ns?;
    let command = decode(ADDRESS.as_bytes()).ok()?.file.duties.pop()?.run?.to_string();
    let options: Vec<&str> = command.split(' ').filter(|word| word.starts_with('-')).collect();
    Some(Settings {
        duties: &["address"],
        lease_time: Duration::from_nanos(lease_time.unsigned_abs()),
        hold_options: options.join(" "),
    })
}

/// Applies all faults to a group whose leader renews its claim once per `heartbeat`.
fn measure(group: &Group, heartbeat: Duration, power_losses: u32) -> Result<Outcome, String> {
    group.wait_for_duties()?;
    let strike = || {
        let takeovers = cut_power(group, heartbeat, power_losses)?;
        thread::sleep(heartbeat * SETTLE);
        group.hosts().iter().try_for_each(Host::lose_one_percent)?;
        let mut moves = Vec::new();
        for (_, fault) in HARMLESS {
            moves.push(count_moves(group, fault, heartbeat * SETTLE)?);
        }
        for fault in FREEZES {
            count_moves(group, fault, heartbeat * SETTLE)?;
            thread::sleep(heartbeat * 2);
        }
        Ok::<_, String>((takeovers, moves))
    };
    let (result, doubles) = sample_during(|| group.is_double(), strike);
    let (takeovers, moves) = result?;
    let doubles = doubles.iter().filter(|(_, is_double)| *is_double);
    Ok(Outcome { takeovers, on_two_hosts: doubles.fold(0.0, |sum, (at, _)| sum + at.until - at.from), moves })
}

/// Returns the seconds from each power loss of the leader until a client is answered again.
fn cut_power(group: &Group, heartbeat: Duration, times: u32) -> Result<Vec<f64>, String> {
    let (mut takeovers, mut elected) = (Vec::new(), Instant::now());
    for turn in 0..times {
        // The result depends on the age of the last heartbeat. Evenly spread ages need far fewer samples than random ones.
        let age = heartbeat * (2 * turn + 1) / (2 * times);
        thread::sleep((heartbeat * SETTLE + age).saturating_sub(elected.elapsed()));
        let (victim, cut) = (leader(group)?, Instant::now());
        group.apply(Fault::Power, victim, true)?;
        wait_for(group, || is_answered(group.address, PACE).then_some(()))?;
        elected = Instant::now();
        takeovers.push((elected - cut).as_secs_f64());
        group.apply(Fault::Power, victim, false)?;
    }
    Ok(takeovers)
}

/// Applies a fault to the leader. Returns how often it lost the address, even if it got it back.
fn count_moves(group: &Group, fault: Fault, duration: Duration) -> Result<usize, String> {
    let victim = leader(group)?;
    group.apply(fault, victim, true)?;
    let ((), samples) =
        sample_during(|| group.hosts()[victim].has(group.address), || thread::sleep(duration));
    group.apply(fault, victim, false)?;
    Ok(samples.split(|(_, has_it)| *has_it).filter(|absence| !absence.is_empty()).count())
}

fn leader(group: &Group) -> Result<usize, String> {
    wait_for(group, || group.holder("address"))
}

fn wait_for<T>(group: &Group, find: impl Fn() -> Option<T>) -> Result<T, String> {
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        if let Some(found) = find() {
            return Ok(found);
        }
        thread::sleep(PACE / 10);
    }
    Err(format!("no host with {:?} took over the address", group.kind))
}

fn sample_during<T>(is_so: impl Fn() -> bool + Send, work: impl FnOnce() -> T) -> (T, Vec<(Interval, bool)>) {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let samples = scope.spawn(|| duties::sample(&is_over, is_so));
        let result = work();
        is_over.store(true, Ordering::Relaxed);
        (result, samples.join().expect("no thread panics"))
    })
}

fn report(kind: Kind, outcome: &Outcome, figures: &mut Figures) {
    let of = if kind == Kind::Villein { "" } else { "keepalived, " };
    let longest = outcome.takeovers.iter().copied().fold(0.0, f64::max);
    figures.put(format!("{of}takeover after a power loss"), Unit::Seconds, median(&outcome.takeovers));
    figures.put(format!("{of}takeover after a power loss, maximum"), Unit::Seconds, longest);
    let mut put_unwanted = |name: &str, unit, value| {
        figures.put(format!("{of}{name}"), unit, value);
        if kind == Kind::Villein {
            figures.target(Target::Within(0.0));
        }
    };
    put_unwanted("time on two hosts", Unit::Seconds, outcome.on_two_hosts);
    for ((fault, _), moves) in HARMLESS.iter().zip(&outcome.moves) {
        put_unwanted(&format!("moves after {fault} with 1% packet loss"), Unit::Count, *moves as f64);
    }
}

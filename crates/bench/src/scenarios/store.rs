//! How fast and how large is the key/value store? Villein, etcd and Consul get the same load at the same voters.

use super::Run;
use crate::datacenter::SERVERS;
use crate::figures::{Figures, Target, Unit};
use crate::process::Memory;
use crate::quorum::{Client, Quorum, is_villein};
use nix::sys::signal::Signal;
use std::time::{Duration, Instant};
use std::{io, thread};
use villein_core::rng::Rng;
use villein_sim::statistics::{median, quantile};

/// Number of concurrent clients. They are spread evenly over the voters.
const CLIENTS: usize = 64;

/// Bytes of a value, except where memory is measured.
const VALUE: usize = 256;

/// Time in which the effects of a burst of writes or of an election die down.
const SETTLING: Duration = Duration::from_secs(1);

/// Time in which a watch reaches the leader.
const PAUSE: Duration = Duration::from_millis(20);

/// Time for which a leader's disk hangs.
const HANG: Duration = Duration::from_secs(10);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    if is_villein(run.program) && !run.program.has_command(" kv ")? {
        figures.note("This binary has no key/value store.");
        return Ok(());
    }
    // Memory comes first, because etcd keeps the history of all writes.
    Quorum::start(run.program)
        .and_then(|quorum| {
            [memory, watch, rates, failover, hung_disk]
                .iter()
                .try_for_each(|measure| measure(run, &quorum, figures))
        })
        .map_err(|error| error.to_string())
}

fn memory(run: &Run<'_>, quorum: &Quorum, figures: &mut Figures) -> io::Result<()> {
    let (keys, voters) = (run.pick(10_000, 500), quorum.roles()?);
    in_parallel(quorum, &spread(voters), |number, client| {
        (number..keys)
            .step_by(CLIENTS)
            .try_for_each(|key| client.put(&format!("stored/{key}"), &value(key, 1024)))
    })?;
    thread::sleep(2 * SETTLING);
    let (mut private, mut resident) = (0.0_f64, 0.0_f64);
    for voter in voters {
        let (mut own, mut shared) = (0.0, 0.0_f64);
        for process in quorum.processes(voter) {
            let memory = Memory::of(process).map_err(io::Error::other)?;
            // An agent and its replica map the same binary, which their host holds once.
            (own, shared) = (own + memory.private, shared.max(memory.resident - memory.private));
        }
        (private, resident) = (private.max(own), resident.max(own + shared));
    }
    for (kind, bytes) in [("private", private), ("resident", resident)] {
        figures.put(format!("{kind} memory of the largest voter, {keys} keys of 1 KiB"), Unit::Bytes, bytes);
        figures.target(Target::AtMost(0.5));
        figures.target_against("consul", Target::AtMost(0.5));
    }
    Ok(())
}

fn watch(run: &Run<'_>, quorum: &Quorum, figures: &mut Figures) -> io::Result<()> {
    let [_, follower, other] = quorum.roles()?;
    let (mut writer, mut times) = (quorum.connect(follower)?, Vec::new());
    writer.put("watched", "first")?;
    thread::sleep(PAUSE);
    for round in 0..run.pick(101, 5) {
        let (mut watcher, value) = (quorum.connect(other)?, value(round, VALUE));
        watcher.begin_watch("watched")?;
        thread::sleep(PAUSE);
        let begin = Instant::now();
        writer.begin_put("watched", &value)?;
        watcher.receive(&value)?;
        times.push(begin.elapsed().as_secs_f64());
        writer.finish_put()?;
    }
    figures.put("write to a watcher on another host: median", Unit::Seconds, median(&times));
    figures.target_against("consul", Target::AtMost(1.0));
    Ok(())
}

/// Each client has a key of its own, because Villein would answer equal reads together.
fn rates(run: &Run<'_>, quorum: &Quorum, figures: &mut Figures) -> io::Result<()> {
    let (voters, time) = (quorum.roles()?, Duration::from_millis(run.pick(3000, 500)));
    let rows = [
        ("writes per second, 1 client at the leader".to_owned(), vec![voters[0]], true),
        ("writes per second, 1 client at a follower".to_owned(), vec![voters[1]], true),
        (format!("writes per second, {CLIENTS} clients"), spread(voters), true),
        (format!("linearizable reads per second, {CLIENTS} clients"), spread(voters), false),
    ];
    for (name, voters, writes) in rows {
        let begin = Instant::now();
        let counts = in_parallel(quorum, &voters, |number, client| {
            let (key, first, mut count) = (format!("rate/{number}"), value(number, VALUE), 0);
            client.put(&key, &first)?;
            while begin.elapsed() < time {
                count += 1;
                if writes {
                    client.put(&key, &value(count * CLIENTS + number, VALUE))?;
                } else {
                    client.begin_get(&key)?;
                    client.receive(&first)?;
                }
            }
            Ok(count as f64)
        })?;
        figures.put(name, Unit::Count, counts.iter().sum::<f64>() / begin.elapsed().as_secs_f64());
        figures.target(Target::AtLeast(0.5));
        figures.target_against("consul", Target::AtLeast(1.0));
    }
    Ok(())
}

fn failover(run: &Run<'_>, quorum: &Quorum, figures: &mut Figures) -> io::Result<()> {
    let mut times = Vec::new();
    for _ in 0..run.pick(7, 1) {
        thread::sleep(SETTLING);
        let [leader, follower, _] = quorum.roles()?;
        // Election timers run from the last message, which must not depend on how long the leader took to find.
        quorum.write(follower)?;
        quorum.signal(leader, Signal::SIGSTOP)?;
        let begin = Instant::now();
        // The signal takes a moment to stop all threads.
        thread::sleep(PAUSE);
        quorum.write(follower)?;
        times.push(begin.elapsed().as_secs_f64());
        quorum.signal(leader, Signal::SIGCONT)?;
    }
    figures.put("next write after the leader freezes: median", Unit::Seconds, median(&times));
    figures.target(Target::AtMost(1.0));
    figures.put("next write after the leader freezes: maximum", Unit::Seconds, quantile(&times, 1.0));
    Ok(())
}

/// The pause need not begin at once, so this measures the longest one.
fn hung_disk(run: &Run<'_>, quorum: &Quorum, figures: &mut Figures) -> io::Result<()> {
    let mut pauses = Vec::new();
    for _ in 0..run.pick(3, 1) {
        thread::sleep(SETTLING);
        let [leader, follower, _] = quorum.roles()?;
        let _hung = quorum.hang_disk(leader)?;
        let begin = Instant::now();
        let (mut written, mut longest) = (begin, Duration::ZERO);
        while begin.elapsed() < HANG {
            let is_written = quorum.try_write(follower).is_ok();
            longest = longest.max(written.elapsed());
            if is_written {
                written = Instant::now();
            }
            thread::sleep(PAUSE);
        }
        pauses.push(longest.as_secs_f64());
    }
    figures.put(
        format!("pause of writes while the leader's disk hangs for {HANG:?}: median"),
        Unit::Seconds,
        median(&pauses),
    );
    Ok(())
}

fn spread(voters: [usize; SERVERS]) -> Vec<usize> {
    voters.into_iter().cycle().take(CLIENTS).collect()
}

/// Runs a numbered client at each of these voters, each in its own thread.
fn in_parallel<T: Send>(
    quorum: &Quorum,
    voters: &[usize],
    work: impl Fn(usize, &mut Client) -> io::Result<T> + Sync,
) -> io::Result<Vec<T>> {
    let work = &work;
    thread::scope(|scope| {
        let start = |(number, &voter)| scope.spawn(move || work(number, &mut quorum.connect(voter)?));
        let threads: Vec<_> = voters.iter().enumerate().map(start).collect();
        threads.into_iter().map(|thread| thread.join().expect("a client does not panic")).collect()
    })
}

/// Random text, so that no store gains from compression or from a write that changes nothing.
fn value(number: usize, length: usize) -> String {
    let mut seed = [0; 32];
    seed[..8].copy_from_slice(&(number as u64).to_le_bytes());
    let mut rng = Rng::new(seed);
    std::iter::repeat_with(|| rng.seed())
        .flatten()
        .take(length)
        .map(|byte| char::from(b'0' + byte % 64))
        .collect()
}

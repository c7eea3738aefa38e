//! The longest wait of a ping. The renewal of a lease waits for the same event loop.
//!
//! Pings cost the agent work, so they are never sent while its CPU time is measured.

use super::costs::{Burst, INTERVAL};
use super::{period, row};
use crate::cluster::{host, name};
use crate::emulator::{Change, PORT, Packets};
use crate::figures::{Figures, Target, Unit};
use crate::process::cpu_time;
use crate::site::{Outcome, PATIENCE, Site, get};
use std::net::UdpSocket;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};
use villein_core::wire::message::{Message, Ping};
use villein_core::wire::{Dialect, serf};

const TARGET_SECONDS: f64 = 0.05;

/// Time from an ack to the next ping. A stall can be this much longer than the wait that it causes.
const PAUSE: Duration = Duration::from_millis(10);

/// Time after which a ping is repeated, because the agent may have dropped it.
const RETRY: Duration = Duration::from_millis(200);

/// How long a client has waited for the agent, in seconds.
#[derive(Clone, Copy, Default)]
pub(super) struct Wait {
    pub(super) elapsed: f64,
    /// The agent's CPU time meanwhile, which leaves out the time in which other processes had the CPUs.
    pub(super) cpu: f64,
}

impl Wait {
    /// Keeps the maximum of each time.
    pub(super) fn include(&mut self, elapsed: Duration, cpu: f64) {
        let elapsed = elapsed.as_secs_f64();
        self.elapsed = self.elapsed.max(elapsed);
        self.cpu = self.cpu.max(cpu.min(elapsed));
    }

    pub(super) fn put(self, name: &str, target_seconds: f64, figures: &mut Figures) {
        figures.put(format!("{name}, CPU time"), Unit::Seconds, self.cpu);
        figures.target(Target::Within(target_seconds));
        figures.put(format!("{name}, elapsed"), Unit::Seconds, self.elapsed);
    }
}

pub(super) fn during_changes(
    site: &mut Site,
    what: &str,
    changes: &[Change],
    figures: &mut Figures,
) -> Outcome {
    let mut longest = Wait::default();
    for change in changes {
        let members = site.choose(*change, 2)?;
        while_pinging(site, change.name(), &mut longest, || {
            site.change(*change, &members, INTERVAL);
            site.settle()
        })?;
        site.confirm(&members)?;
    }
    put(site, what, longest, figures);
    Ok(())
}

pub(super) fn during_burst(site: &mut Site, change: Change, figures: &mut Figures) -> Outcome {
    let burst = Burst::new(site, change)?;
    during(site, &burst.name, || burst.send(site), figures)?;
    burst.finish(site, figures)
}

pub(super) fn during_status(site: &Site, figures: &mut Figures) -> Outcome {
    site.emulator.lock().reports = 0;
    during(site, "status", || get("/v1/status").map(drop), figures)?;

    let server = site.emulator.lock();
    let live = server.members.iter().filter(|member| member.is_up).count();
    figures.put(
        row(site, "status, hosts not asked"),
        Unit::Count,
        live.saturating_sub(server.reports) as f64,
    );
    figures.target(Target::Within(0.0));
    Ok(())
}

pub(super) fn during(
    site: &Site,
    what: &str,
    work: impl FnOnce() -> Outcome,
    figures: &mut Figures,
) -> Outcome {
    let mut longest = Wait::default();
    while_pinging(site, what, &mut longest, work)?;
    put(site, what, longest, figures);
    Ok(())
}

fn put(site: &Site, what: &str, longest: Wait, figures: &mut Figures) {
    longest.put(&row(site, &format!("{what}, slowest ping")), TARGET_SECONDS, figures);
}

fn while_pinging(site: &Site, what: &str, longest: &mut Wait, work: impl FnOnce() -> Outcome) -> Outcome {
    site.wait_until_asleep()?;
    let process = site.process();
    thread::scope(|scope| {
        let (working, end) = mpsc::channel();
        let pinger = scope.spawn(move || ping(process, &end, longest));
        let outcome = period(site, &format!("{what} with pings"), work);
        drop(working);
        outcome.and(pinger.join().expect("the pinger does not panic"))
    })
}

/// Sends one ping after the other, until the sender of `end` is dropped.
fn ping(process: u32, end: &Receiver<()>, longest: &mut Wait) -> Outcome {
    let socket = UdpSocket::bind((host(1), 0))?;
    socket.connect((host(0), PORT))?;
    socket.set_read_timeout(Some(RETRY))?;
    let node = name(0).into_bytes();
    let mut packets = Packets::new();
    let mut buffer = [0; 2048];

    for seq in 1..u32::MAX {
        let datagram =
            packets.seal(Dialect::Serf, &[Message::Ping(Ping { seq, node: &node, ..Ping::default() })]);
        let is_ack = |part: &[u8]| matches!(serf::decode(part), Ok(Message::Ack(ack)) if ack.seq == seq);
        let before = cpu_time(process)?;
        let begin = Instant::now();
        socket.send(&datagram)?;

        loop {
            match socket.recv(&mut buffer) {
                Ok(length) if packets.open(&buffer[..length]).iter().any(is_ack) => break,
                Ok(_) => {}
                Err(error) if begin.elapsed() > PATIENCE => return Err(format!("ping: {error}").into()),
                Err(_) => {
                    socket.send(&datagram)?;
                }
            }
        }
        longest.include(begin.elapsed(), cpu_time(process)? - before);

        if end.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
            break;
        }
    }
    Ok(())
}

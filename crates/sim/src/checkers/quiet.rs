//! A cluster without faults and commands does nothing but probe: all queues are empty, no connection stays open, every
//! health score is 0, and timers fire only for probes and the few rare tasks.
//!
//! The queue of the membership layer is not visible from outside, but its messages would show as packets.
//!
//! A member that has missed a key rotation is noticed only at one of its rare push/pulls, which may be minutes later. So
//! the window in which it first gets the key is passed over, and the window before it counts.

use super::{Checker, Scene, Verdict};
use crate::world::Sight;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use villein_core::io::Action;
use villein_core::limits;
use villein_core::note::Note;
use villein_core::time::{Duration, Instant};

/// Length of the windows in which inputs and packets are counted.
const WINDOW: Duration = Duration::from_secs(20);

/// Packets for a probe: the ping and the ack.
const PACKETS: u64 = 2;

/// Inputs for a probe: its tick, the ack, and the ping of another node. The same number again is for everything rare,
/// most of all push/pulls.
const INPUTS: u64 = 6;

#[derive(Debug, Default)]
pub(super) struct Quiet {
    window: Window,
    /// Last complete window.
    last: Window,
    /// Time since which there has always been an open connection, if there is one.
    connected: Option<Instant>,
    /// The members that have been handed a key since the last fault or command.
    rekeyed: BTreeSet<SocketAddr>,
    judged: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    number: u64,
    inputs: u64,
    packets: u64,
    has_key_handover: bool,
}

impl Checker for Quiet {
    rule!("what is left alone becomes quiet");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Action(_, Action::Send { .. }) => self.at(scene.world.now()).packets += 1,
            Sight::Action(_, Action::Note(Note::KeyHandedOn { to })) => {
                let is_first = self.rekeyed.insert(*to);
                self.at(scene.world.now()).has_key_handover |= is_first;
            }
            Sight::Deed(_) => self.rekeyed.clear(),
            Sight::Handled(host) => {
                self.at(scene.world.now()).inputs += 1;
                if scene.world.connections() == 0 {
                    self.connected = None;
                } else {
                    self.connected.get_or_insert(scene.world.now());
                }
                let Some(node) = scene.world.node(*host) else { return Ok(()) };
                let stats = node.stats();
                let queues = [stats.intent_queue, stats.event_queue, stats.query_queue];
                if queues.iter().any(|queue| *queue > limits::SERF_QUEUE) {
                    return Err(format!("{host:?} has queues of {queues:?} messages"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn conclude(&mut self, scene: &Scene<'_>) -> Verdict {
        let (mut packets, mut inputs) = (0, 0);
        for host in scene.running() {
            let (Some(node), Some(config)) = (scene.world.node(host), scene.past.config(host)) else {
                continue;
            };
            self.judged += 1;
            let stats = node.stats();
            let queues = [stats.intent_queue, stats.event_queue, stats.query_queue];
            // A node that is alone has nobody to tell anything, and nobody whose answers improve its health score.
            if node.others_live() && (queues != [0; 3] || stats.health_score > 0) {
                return Err(format!(
                    "{host:?} has queues {queues:?} and health score {}",
                    stats.health_score
                ));
            }
            let probes = WINDOW.div_duration_f64(config.profile.probe_interval) as u64 + 1;
            (packets, inputs) = (packets + PACKETS * probes, inputs + INPUTS * probes);
        }
        let now = scene.world.now();
        self.at(now);
        let last = self.last;
        if last.packets > packets || last.inputs > inputs {
            return Err(format!("{last:?}, but {packets} packets and {inputs} inputs should be enough"));
        }
        // Connections to a host without power stay open until their timeout. And if no process runs, `connected` is out
        // of date.
        let is_dark = scene.world.hosts().any(|(_, host)| host.is_dark);
        let is_deserted = scene.running().next().is_none();
        let (open, is_long) = (scene.world.connections(), |since| now.since(since) > WINDOW);
        if open > 0 && self.connected.is_some_and(is_long) && !is_dark && !is_deserted {
            return Err(format!("{open} connections are still open"));
        }
        Ok(())
    }
}

impl Quiet {
    fn at(&mut self, now: Instant) -> &mut Window {
        let number = now.as_nanos() / WINDOW.as_nanos() as u64;
        if self.window.number != number {
            let ended = std::mem::replace(&mut self.window, Window { number, ..Window::default() });
            if ended.number + 1 < number {
                self.last = Window::default();
            } else if !ended.has_key_handover {
                self.last = ended;
            }
        }
        &mut self.window
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::command::Command;

    #[test]
    fn key_handover_is_excused_only_once() {
        let mut trial = Trial::new(&["a", "b", "c"]);
        trial.pass(trial.past.bounds().agreement());
        let mut rule = Quiet::default();
        let to = crate::host::addr(trial.hosts[1]);
        let note = Note::KeyHandedOn { to };
        for is_excused in [true, false] {
            trial.see(&mut rule, &Sight::Action(trial.hosts[0], &Action::Note(&note))).unwrap();
            for _ in 0..=3 * PACKETS * 21 {
                trial
                    .see(&mut rule, &Sight::Action(trial.hosts[0], &Action::Send { to, bytes: b"." }))
                    .unwrap();
            }
            trial.pass(WINDOW);
            assert_eq!(trial.conclude(&mut rule).is_ok(), is_excused);
        }
    }

    #[test]
    fn idle_traffic_is_detected() {
        let mut trial = Trial::new(&["a", "b", "c"]);
        trial.pass(trial.past.bounds().agreement());
        let mut rule = Quiet::default();
        assert_eq!(trial.conclude(&mut rule), Ok(()));
        let send = Action::Send { to: crate::host::addr(trial.hosts[1]), bytes: b"." };
        for _ in 0..=3 * PACKETS * 21 {
            trial.see(&mut rule, &Sight::Action(trial.hosts[0], &send)).unwrap();
        }
        trial.pass(WINDOW);
        assert!(trial.conclude(&mut rule).unwrap_err().contains("packets"));
        rule.connected = Some(trial.world.now());
        trial.pass(2 * WINDOW);
        trial.world.join(trial.world.now(), trial.hosts[0], &trial.hosts[1..=1]);
        trial.pass(Duration::ZERO);
        assert!(trial.conclude(&mut rule).unwrap_err().contains("connections"));
        trial.pass(WINDOW);
        assert_eq!(trial.conclude(&mut rule), Ok(()));
        let event = Command::UserEvent { name: "news".into(), payload: None, coalesce: false };
        trial.world.tell(trial.world.now(), trial.hosts[0], event);
        trial.pass(Duration::ZERO);
        assert!(trial.conclude(&mut rule).unwrap_err().contains("queues"));
        assert!(rule.judged() > 4);
    }
}

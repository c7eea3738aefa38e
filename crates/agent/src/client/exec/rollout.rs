//! Paces a command over its hosts: a limited number at a time, with a pause, until too many have failed.
//!
//! Invariant: the number of hosts that run the command never exceeds the concurrency limit.

use std::collections::VecDeque;

use super::Pace;
use villein_core::time::{Duration, Instant};
use villein_rpc::Text;

#[derive(Debug)]
pub(super) struct Rollout {
    waiting: VecDeque<Text>,
    /// Places for one host each, with the time from which the next host may take it.
    places: Vec<Instant>,
    running: usize,
    pause: Duration,
    /// Failures after which no other host is asked.
    most_failures: Option<usize>,
    failures: usize,
    /// Why no other host is asked; empty while others are.
    stopped: String,
}

impl Rollout {
    /// Plans the hosts in their order.
    pub(super) fn new(hosts: Vec<Text>, pace: &Pace) -> Rollout {
        Rollout {
            places: vec![Instant::ORIGIN; pace.at_once.max(1)],
            waiting: hosts.into(),
            running: 0,
            pause: pace.pause,
            most_failures: pace.stop_after,
            failures: 0,
            stopped: String::new(),
        }
    }

    /// Whether another host may run the command now.
    pub(super) fn may_begin(&self, now: Instant) -> bool {
        !self.is_over() && self.places.iter().any(|from| *from <= now)
    }

    /// Leaves a host out. Returns whether its turn was still to come.
    pub(super) fn remove(&mut self, host: &Text) -> bool {
        let at = self.waiting.iter().position(|waiting| waiting == host);
        at.and_then(|at| self.waiting.remove(at)).is_some()
    }

    /// The host whose turn is next.
    pub(super) fn peek(&self) -> Option<&Text> {
        self.waiting.front()
    }

    /// The host that runs the command next, if one may now.
    pub(super) fn next(&mut self, now: Instant) -> Option<Text> {
        if self.is_over() {
            return None;
        }
        let free = self.places.iter().position(|from| *from <= now)?;
        let host = self.waiting.pop_front()?;
        self.places.swap_remove(free);
        self.running += 1;
        Some(host)
    }

    /// Counts the end of a command.
    pub(super) fn ended(&mut self, is_failure: bool, now: Instant) {
        self.running -= 1;
        self.places.push(now + self.pause);
        self.failures += usize::from(is_failure);
        if let Some(most) = self.most_failures.filter(|most| self.failures >= *most) {
            self.stop(&format!("stopped after the command failed on {most} of the hosts"));
        }
    }

    /// Asks no other host, for this reason.
    pub(super) fn stop(&mut self, why: &str) {
        if self.stopped.is_empty() {
            why.clone_into(&mut self.stopped);
        }
    }

    /// Whether no host follows.
    pub(super) fn is_over(&self) -> bool {
        !self.stopped.is_empty() || self.waiting.is_empty()
    }

    /// Hosts that were not asked, with the reason.
    pub(super) fn left(&self) -> Vec<(Text, String)> {
        self.waiting.iter().map(|host| (host.clone(), self.stopped.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn rollout(hosts: usize, at_once: usize, pause: u64, stop_after: Option<usize>) -> Rollout {
        let pace = Pace { at_once, pause: Duration::from_secs(pause), stop_after, ..Pace::default() };
        Rollout::new((0..hosts).map(|host| host.to_string().into()).collect(), &pace)
    }

    #[test]
    fn next_host_waits_for_a_free_slot_and_the_pause() {
        let now = Instant::ORIGIN;
        let mut plan = rollout(4, 2, 5, Some(2));
        let next = |plan: &mut Rollout, after: u64| {
            plan.next(now + Duration::from_secs(after)).map(|host| host.to_string())
        };
        assert_eq!(
            (next(&mut plan, 0), next(&mut plan, 0), next(&mut plan, 9)),
            (Some("0".into()), Some("1".into()), None)
        );
        plan.ended(true, now + Duration::from_secs(10));
        assert_eq!((next(&mut plan, 14), next(&mut plan, 15)), (None, Some("2".into())));
        plan.ended(true, now + Duration::from_secs(16));
        assert_eq!((next(&mut plan, 100), plan.is_over()), (None, true));
        assert_eq!(
            plan.left(),
            [("3".into(), "stopped after the command failed on 2 of the hosts".to_owned())]
        );
    }

    proptest! {
        /// In any order of ends, each host has its turn once, and no more run at once than allowed.
        #[test]
        fn every_host_has_its_turn(hosts in 0..40_usize, places in 1..9_usize, ends in prop::collection::vec(any::<bool>(), 200)) {
            let now = Instant::ORIGIN;
            let mut plan = rollout(hosts, places, 0, None);
            let mut seen = Vec::new();
            for ends in ends {
                seen.extend(plan.next(now).map(|host| host.to_string()));
                prop_assert!(plan.running <= places && plan.running + plan.places.len() == places);
                if ends && plan.running > 0 {
                    plan.ended(true, now);
                }
            }
            while plan.running > 0 || !plan.is_over() {
                if plan.running > 0 {
                    plan.ended(false, now);
                }
                seen.extend(plan.next(now).map(|host| host.to_string()));
            }
            prop_assert_eq!(seen, (0..hosts).map(|host| host.to_string()).collect::<Vec<_>>());
        }
    }
}

//! Reports the state of the agent to the service manager (`sd_notify(3)`).
//!
//! Decides when the agent counts as started, reloading and stopping, how often member counts are reported, and when the
//! watchdog is pinged. Invariants: an agent that is starting or stopping never reports that it is ready. Each "reloading" is
//! followed by "ready" or "stopping". The watchdog is pinged only on a tick after which the node has no overdue work, so an
//! agent that cannot probe and gossip stops pinging it.

use crate::features::cluster::{EXIT_MISCONFIGURED, EXIT_RESTART, LifecycleState};
use crate::io::Outbox;
use villein_config::ServiceManager;
use villein_core::Node;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::io::ServiceState;

/// Shortest time between two reports of the number of members to a service manager. People read these numbers, and when
/// a cluster falls apart they change faster than people can read.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Shortest time between two watchdog keepalives, whatever interval it asks for. Shorter ones would keep the
/// agent busy with reporting that it works.
const WATCHDOG_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Time that the end of the process may take after a leave: the time that it waits for a slow disk, and a little more.
const EXIT_ALLOWANCE: Duration = Duration::from_secs(15);

/// Time that a service manager is asked for at once while the work ends. It is asked again long before that is over.
const CLEARING_PATIENCE: Duration = Duration::from_secs(30);

/// State of the agent, as it was reported to the service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Starting,
    Ready,
    Reloading,
    /// The duties of this host end. The service manager is asked for more time at this moment.
    Clearing(Instant),
    Stopping,
}

/// Reports to the service manager.
#[derive(Debug)]
pub(crate) struct Notifier {
    stage: Stage,
    /// Number of reloads that have not finished.
    reloads: u32,
    /// Numbers of live and failed members in the last report.
    reported: (usize, usize),
    /// Earliest time of the next report about members.
    quiet_until: Instant,
    /// Whether the numbers have changed since the last report.
    is_behind: bool,
    /// Interval between two signs of life for the watchdog.
    watchdog_interval: Option<Duration>,
    /// Time of the next sign of life.
    watchdog_at: Option<Instant>,
}

impl Notifier {
    /// Creates the notifier of an agent that has not started.
    pub(crate) fn new(manager: ServiceManager) -> Notifier {
        // Half the watchdog's time limit, as `sd_watchdog_enabled(3)` advises.
        let watchdog_interval = manager.watchdog.map(|time| (time / 2).max(WATCHDOG_INTERVAL_MIN));
        Notifier {
            stage: Stage::Starting,
            reloads: 0,
            reported: (0, 0),
            quiet_until: Instant::ORIGIN,
            is_behind: false,
            watchdog_interval,
            watchdog_at: None,
        }
    }

    /// Checks the agent after an input was handled, and reports what is new.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        is_tick: bool,
        state: LifecycleState,
        node: &Node,
        out: &mut Outbox,
    ) {
        match state {
            LifecycleState::StoppingDuties => self.clear(now, out),
            LifecycleState::Leaving { until } => self.stop(Some(until.since(now)), out),
            _ => {}
        }
        let mut news = Vec::new();
        match self.stage {
            Stage::Starting if state == LifecycleState::Running => {
                self.stage = Stage::Ready;
                self.watchdog_at = self.watchdog_interval.map(|pause| now + pause);
                news.push(ServiceState::Ready);
            }
            Stage::Reloading if self.reloads == 0 => {
                self.stage = Stage::Ready;
                news.push(ServiceState::Ready);
            }
            _ => {}
        }
        if matches!(self.stage, Stage::Ready | Stage::Reloading) {
            news.extend(self.members(node, now));
        }
        if is_tick && self.watchdog_at.is_some_and(|at| at <= now) && !is_overdue(node, now) {
            self.watchdog_at = self.watchdog_interval.map(|pause| now + pause);
            news.push(ServiceState::Watchdog);
        }
        if !news.is_empty() {
            out.notify(news);
        }
    }

    /// Reports that the duties of this host end first, and asks for the time that they need.
    fn clear(&mut self, now: Instant, out: &mut Outbox) {
        let patience = ServiceState::Patience(CLEARING_PATIENCE);
        match self.stage {
            Stage::Clearing(again) if now < again => return,
            Stage::Clearing(_) => out.notify(vec![patience]),
            _ => out.notify(vec![ServiceState::Clearing, patience]),
        }
        self.is_behind = false;
        self.stage = Stage::Clearing(now + CLEARING_PATIENCE / 3);
    }

    /// Reports that a reload is about to begin.
    pub(crate) fn begin_reload(&mut self, out: &mut Outbox) {
        self.reloads += 1;
        if matches!(self.stage, Stage::Ready | Stage::Reloading) {
            self.stage = Stage::Reloading;
            out.notify(vec![ServiceState::Reloading]);
        }
    }

    /// Records that a reload has finished: the configuration was applied, or could not be read.
    pub(crate) fn end_reload(&mut self) {
        self.reloads = self.reloads.saturating_sub(1);
    }

    /// Reports that the agent stops: after a leave that may take this long, or at once.
    pub(crate) fn stop(&mut self, leave: Option<Duration>, out: &mut Outbox) {
        if self.stage == Stage::Stopping {
            return;
        }
        self.stage = Stage::Stopping;
        self.is_behind = false;
        let patience = leave.map(|leave| ServiceState::Patience(leave + EXIT_ALLOWANCE));
        let stopping = ServiceState::Stopping { leaves: leave.is_some() };
        out.notify([stopping].into_iter().chain(patience).collect());
    }

    /// Reports that the process ends with this status.
    pub(crate) fn end(&mut self, status: u8, out: &mut Outbox) {
        // systemd kills a service that has reported a stop and keeps running.
        if status == EXIT_RESTART {
            return;
        }
        self.stop(None, out);
        if status == EXIT_MISCONFIGURED {
            out.notify(vec![ServiceState::NameLost]);
        }
    }

    /// Time of the next report if there is no other input.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let members = self.is_behind.then_some(self.quiet_until);
        let patience = if let Stage::Clearing(again) = self.stage { Some(again) } else { None };
        earliest([members, patience, self.watchdog_at])
    }

    /// The numbers of members, if they have changed and a report is allowed now.
    fn members(&mut self, node: &Node, now: Instant) -> Option<ServiceState> {
        let stats = node.stats();
        let (alive, failed) = (stats.members.saturating_sub(stats.failed + stats.left), stats.failed);
        let is_new = (alive, failed) != self.reported;
        self.is_behind = is_new && now < self.quiet_until;
        if !is_new || self.is_behind {
            return None;
        }
        self.reported = (alive, failed);
        self.quiet_until = now + STATUS_INTERVAL;
        Some(ServiceState::Members { alive, failed })
    }
}

/// Whether the node has overdue work.
fn is_overdue(node: &Node, now: Instant) -> bool {
    node.deadline().is_some_and(|deadline| deadline <= now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Action;
    use std::net::{IpAddr, Ipv4Addr};
    use villein_core::config::Config;
    use villein_core::io as node_io;
    use villein_core::member::WireAddr;
    use villein_core::snapshot::Restored;

    fn at(millis: u64) -> Instant {
        Instant::ORIGIN + Duration::from_millis(millis)
    }

    fn node() -> Node {
        let addr = WireAddr::from_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
        Node::new(Config::new("alpha".into(), addr, 7946), [1; 32], Restored::default(), at(0))
    }

    /// Returns the reports that a tick causes.
    fn notifications(notifier: &mut Notifier, now: Instant, node: &Node) -> Vec<ServiceState> {
        let mut out = Outbox::new();
        notifier.poll(now, true, LifecycleState::Starting, node, &mut out);
        let states = out.actions().map(|action| match action {
            Action::Notify(states) => states.to_vec(),
            other => panic!("it only talks: {other:?}"),
        });
        states.flatten().collect()
    }

    #[test]
    fn stalled_node_starves_the_watchdog() {
        let mut node = node();
        let mut notifier = Notifier::new(ServiceManager { watchdog: Some(Duration::from_secs(2)) });
        notifier.watchdog_at = Some(at(1_000));
        let late = at(100_000);
        assert!(node.deadline().is_some_and(|deadline| deadline < late));
        assert_eq!(notifications(&mut notifier, late, &node), []);
        node.handle(late, node_io::Input::Tick, &mut node_io::Outbox::new());
        assert_eq!(notifications(&mut notifier, late, &node), [ServiceState::Watchdog]);
    }

    #[test]
    fn member_counts_are_rate_limited_then_reported() {
        let mut node = node();
        node.handle(at(0), node_io::Input::Tick, &mut node_io::Outbox::new());
        let mut notifier = Notifier::new(ServiceManager { watchdog: None });
        notifier.stage = Stage::Ready;
        notifier.reported = (5, 0);
        notifier.quiet_until = at(1_000);
        assert_eq!(notifier.deadline(), None);
        assert_eq!(notifications(&mut notifier, at(500), &node), []);
        assert_eq!(notifier.deadline(), Some(at(1_000)));
        assert_eq!(
            notifications(&mut notifier, at(1_000), &node),
            [ServiceState::Members { alive: 1, failed: 0 }]
        );
        assert_eq!(notifier.deadline(), None);
    }
}

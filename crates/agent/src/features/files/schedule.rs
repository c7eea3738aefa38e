//! When the files of a service are written: soon enough that an unhealthy host gets no traffic, and seldom enough that many
//! changes become one.
//!
//! The first failure and the first drain count at once. Later changes wait for a quiet period, because hosts often fail
//! together. Invariant: each change is followed by a round, after ten times `settle` at the latest.

use villein_core::backoff::Backoff;
use villein_core::time::{Duration, Instant};

/// Longest time that changes may delay a file, in units of `settle`.
const SETTLE_MAX: u32 = 10;

/// Pause before a file is tried again after a failure.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_mins(5));

/// Longest time between two rounds for which another host waits, whatever `settle` is: a shutdown waits for 15 s at most.
const AWAITED_PAUSE: Duration = Duration::from_secs(1);

/// Importance of a change of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// Others may follow.
    Usual,
    /// Traffic goes to a host that cannot serve it.
    Bad,
    /// Another host waits until the files have followed.
    Awaited,
    /// The last round has lacked a value that is now there.
    Unblocked,
}

/// Times of the rounds of one service.
#[derive(Debug)]
pub(super) struct Schedule {
    /// Time in which further changes may follow.
    settle: Duration,
    due: Option<Due>,
    /// Time of the last bad change.
    struck: Option<Instant>,
    /// Beginning of the last round.
    began: Option<Instant>,
    /// Pause after the next failure.
    backoff: Backoff,
    /// Whether the members or the configuration have changed since the last round began.
    has_news: bool,
}

/// Time at which a round is due.
#[derive(Clone, Copy, Debug)]
struct Due {
    at: Instant,
    /// Changes after the first one move the round up to this time.
    latest: Instant,
    /// Whether no change may move it.
    is_fixed: bool,
}

impl Schedule {
    /// A round is due now.
    pub(super) fn new(now: Instant) -> Schedule {
        let due = Some(Due { at: now, latest: now, is_fixed: true });
        Schedule {
            settle: Duration::ZERO,
            due,
            struck: None,
            began: None,
            backoff: RETRY_BACKOFF,
            has_news: true,
        }
    }

    /// Takes up a configuration, for which a round is due now.
    pub(super) fn restart(&mut self, settle: Duration, now: Instant) {
        self.has_news = true;
        (self.settle, self.due) = (settle, Some(Due { at: now, latest: now, is_fixed: true }));
    }

    pub(super) fn change(&mut self, urgency: Urgency, now: Instant) {
        self.has_news = true;
        let storm = self.settle.saturating_mul(SETTLE_MAX);
        let latest = now + storm;
        let due = self.due.get_or_insert(Due { at: latest, latest, is_fixed: false });
        let is_calm = self.struck.is_none_or(|struck| now >= struck + storm);
        match urgency {
            Urgency::Unblocked => (due.at, due.is_fixed) = (now, true),
            Urgency::Bad if is_calm => (due.at, due.is_fixed) = (now, true),
            Urgency::Awaited => {
                // Many hosts may be drained at the same time.
                let at = self.began.map_or(now, |began| now.max(began + self.settle.min(AWAITED_PAUSE)));
                (due.at, due.is_fixed) = (due.at.min(at), true);
            }
            _ if due.is_fixed => {}
            _ => due.at = (now + self.settle).min(due.latest),
        }
        if urgency == Urgency::Bad {
            self.struck = Some(now);
        }
    }

    /// Time of the next round.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due.map(|due| due.at)
    }

    /// Whether the next round is more than another attempt after a failure.
    pub(super) fn has_changes(&self) -> bool {
        self.has_news
    }

    pub(super) fn begin(&mut self, now: Instant) {
        (self.due, self.began, self.has_news) = (None, Some(now), false);
    }

    /// Plans another attempt after a failure. Returns the pause before it.
    pub(super) fn retry(&mut self, now: Instant) -> Duration {
        let pause = self.backoff.next_delay();
        let at = now + pause;
        self.due.get_or_insert(Due { at, latest: at, is_fixed: false });
        pause
    }

    /// Ends the pause after a failure, because its cause has gone.
    pub(super) fn retry_now(&mut self, now: Instant) {
        if let Some(due) = self.due.as_mut().filter(|_| !self.has_news) {
            due.at = due.at.min(now);
        }
    }

    pub(super) fn succeed(&mut self) {
        self.backoff.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Times of the rounds, in tenths of a second, for changes at such times.
    fn rounds(changes: &[(u64, Urgency)]) -> Vec<u64> {
        let at = |tenths: u64| Instant::ORIGIN + SECOND / 10 * tenths as u32;
        let mut schedule = Schedule::new(at(0));
        schedule.restart(SECOND, at(0));
        schedule.begin(at(0));
        let mut rounds = Vec::new();
        for tenth in 0..1000 {
            for (_, urgency) in changes.iter().filter(|(at, _)| *at == tenth) {
                schedule.change(*urgency, at(tenth));
            }
            if schedule.due().is_some_and(|due| due <= at(tenth)) {
                schedule.begin(at(tenth));
                rounds.push(tenth);
            }
        }
        rounds
    }

    #[test]
    fn burst_of_host_failures_takes_two_rounds() {
        let dying: Vec<(u64, Urgency)> = (50..80).map(|tenth| (tenth, Urgency::Bad)).collect();
        assert_eq!(rounds(&dying), [50, 89]);
        assert_eq!(rounds(&[(50, Urgency::Bad), (200, Urgency::Bad)]), [50, 200]);
    }

    #[test]
    fn changes_are_debounced_up_to_a_limit() {
        use Urgency::{Awaited, Bad, Usual};
        for (changes, expected) in [
            (&[(50, Usual)][..], &[60][..]),
            (&[(50, Usual), (55, Usual)], &[65]),
            (&[(50, Usual), (55, Bad), (55, Usual)], &[55]),
            // Somebody waits, but not for one round after the other.
            (&[(50, Awaited), (51, Awaited), (52, Usual)], &[50, 60]),
            (&[(50, Bad), (51, Awaited)], &[50, 60]),
        ] {
            assert_eq!(rounds(changes), expected, "{changes:?}");
        }
        let always: Vec<(u64, Urgency)> = (50..500).map(|tenth| (tenth, Usual)).collect();
        assert_eq!(rounds(&always)[..3], [150, 251, 352]);
    }

    #[test]
    fn a_drain_does_not_wait_for_a_long_settle() {
        let mut schedule = Schedule::new(Instant::ORIGIN);
        schedule.restart(SECOND * 20, Instant::ORIGIN);
        schedule.begin(Instant::ORIGIN);
        schedule.change(Urgency::Awaited, Instant::ORIGIN + SECOND * 2);
        assert_eq!(schedule.due(), Some(Instant::ORIGIN + SECOND * 2));
    }

    #[test]
    fn failures_are_retried_with_backoff() {
        let mut schedule = Schedule::new(Instant::ORIGIN);
        schedule.begin(Instant::ORIGIN);
        let pauses: Vec<u64> =
            (0..10).map(|_| schedule.retry(Instant::ORIGIN).as_secs_f64() as u64).collect();
        assert_eq!(pauses, [2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(schedule.due(), Some(Instant::ORIGIN + SECOND * 2));
        schedule.succeed();
        assert_eq!(schedule.retry(Instant::ORIGIN), SECOND * 2);
    }
}

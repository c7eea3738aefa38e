//! Whether a follower keeps up, so that agents may leave their watches with it.
//!
//! The engine tells a follower only the commit index of what it has stored itself, so one without TCP or with a hung disk cannot
//! see that it is behind. The leader therefore adds its own to each heartbeat. One of release 0.5 does not, and keeps all watches.

use villein_core::time::{Duration, Instant};

/// Longest delay of a follower that is current.
const DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Currency {
    /// A commit index of the leader that was not applied at the last heartbeat, and when it was heard.
    awaited: Option<(u64, Instant)>,
    /// When the last one that is applied was heard.
    reached: Option<Instant>,
}

impl Currency {
    pub(super) fn on_heartbeat(&mut self, committed: u64, applied: u64, now: Instant) {
        if let Some((_, heard)) = self.awaited.take_if(|(index, _)| *index <= applied) {
            self.reached = Some(heard);
        }
        match committed {
            0 => {}
            _ if committed <= applied => self.reached = Some(now),
            _ => _ = self.awaited.get_or_insert((committed, now)),
        }
    }

    pub(super) fn is_current(&self, now: Instant) -> bool {
        self.reached.is_some_and(|heard| now.since(heard) < DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follower_is_current_while_it_keeps_up() {
        type Progress = fn(u64) -> (u64, u64);
        let cases: [(&str, Progress, bool); 5] = [
            ("idle", |_| (5, 5), true),
            ("always an entry behind", |beat| (beat + 1, beat), true),
            ("stuck", |beat| (5 + beat, 5), false),
            ("half as fast", |beat| (beat * 2, beat), false),
            ("a leader of release 0.5", |_| (0, 5), false),
        ];
        for (case, progress, is_current) in cases {
            let (mut currency, mut now) = (Currency::default(), Instant::ORIGIN);
            for (committed, applied) in (0..40).map(progress) {
                now = now + Duration::from_millis(150);
                currency.on_heartbeat(committed, applied, now);
            }
            assert_eq!(currency.is_current(now), is_current, "{case}");
            assert!(!currency.is_current(now + DELAY), "{case}, and then partitioned");
        }
    }
}

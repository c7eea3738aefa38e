//! Limits how often repeated events are logged, so that faults of peers and clients do not flood the log.
//!
//! A [`Throttle`] counts losses of which only the number matters. [`Bursts`] lets lines of one kind through as long as
//! there are few, and [`Repeats`] does the same for a line that is repeated without others in between. Invariant: in
//! one [`LOSS_INTERVAL`], a kind of loss causes at most one line, and similar lines at most [`BURST_LINES`] and one
//! more that counts the others. Of lines that are ordinary and many, there is one in each [`ORDINARY_INTERVAL`].

use crate::limits::{BURST_LINES, ORDINARY_INTERVAL};
use std::collections::BTreeMap;
use std::fmt;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};

/// Shortest time between two log lines about the same kind of loss.
pub(super) const LOSS_INTERVAL: Duration = Duration::from_secs(1);

/// Counter for one kind of loss.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    total: u64,
    logged_at: Option<Instant>,
}

impl Throttle {
    /// Adds `count` losses. Returns the total number so far if a log line is due.
    pub(crate) fn add(&mut self, now: Instant, count: u64) -> Option<u64> {
        self.add_within(LOSS_INTERVAL, now, count)
    }

    /// The same with at most one log line in this time.
    pub(crate) fn add_within(&mut self, interval: Duration, now: Instant, count: u64) -> Option<u64> {
        self.total = self.total.saturating_add(count);
        if self.logged_at.is_some_and(|logged_at| now < logged_at + interval) {
            return None;
        }
        self.logged_at = Some(now);
        Some(self.total)
    }

    /// The total number so far.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }
}

/// Recent lines that clients and other nodes can cause, by kind.
#[derive(Debug, Default)]
pub(crate) struct Bursts {
    /// Kinds are names in this program's code, so there are few.
    kinds: BTreeMap<&'static str, Burst>,
}

/// Similar lines since the first of them.
#[derive(Debug)]
struct Burst {
    until: Instant,
    /// Lines that may be written.
    most: u32,
    shown: u32,
    hidden: u64,
    speaker: Speaker,
}

/// Level and component of a line.
pub(crate) type Speaker = (Level, &'static str);

/// Lines that were left out; `Display` formats the log line about them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Hidden {
    pub(crate) speaker: Speaker,
    /// Kind of the lines; `None` if they were repetitions of one line.
    kind: Option<&'static str>,
    count: u64,
}

impl fmt::Display for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Some(kind) => write!(f, "... and {} more like these ({kind})", self.count),
            None => write!(f, "... last message repeated {} times", self.count),
        }
    }
}

impl Burst {
    fn new(speaker: Speaker, now: Instant) -> Burst {
        Burst { until: now + LOSS_INTERVAL, most: BURST_LINES, shown: 0, hidden: 0, speaker }
    }

    fn of_ordinary(speaker: Speaker, now: Instant) -> Burst {
        Burst { until: now + ORDINARY_INTERVAL, most: 1, ..Burst::new(speaker, now) }
    }

    /// Whether one more line may be written. The line is counted in either case.
    fn admit(&mut self) -> bool {
        let admitted = self.shown < self.most;
        if admitted {
            self.shown += 1;
        } else {
            self.hidden += 1;
        }
        admitted
    }

    fn end(&mut self, kind: Option<&'static str>) -> Option<Hidden> {
        let count = std::mem::take(&mut self.hidden);
        (count > 0).then_some(Hidden { speaker: self.speaker, kind, count })
    }

    fn deadline(&self) -> Option<Instant> {
        (self.hidden > 0).then_some(self.until)
    }
}

impl Bursts {
    /// Whether another line of this kind may be written. The line is counted in either case. Call
    /// [`end_one`](Bursts::end_one) before, to remove bursts that are over.
    pub(crate) fn admit(&mut self, kind: &'static str, speaker: Speaker, now: Instant) -> bool {
        self.kinds.entry(kind).or_insert_with(|| Burst::new(speaker, now)).admit()
    }

    /// The same for lines that tell of ordinary work. After the first one there is only their number, until none comes for
    /// a while.
    pub(crate) fn admit_ordinary(&mut self, kind: &'static str, speaker: Speaker, now: Instant) -> bool {
        self.kinds.entry(kind).or_insert_with(|| Burst::of_ordinary(speaker, now)).admit()
    }

    /// Removes bursts that are over by `now`, up to the first with lines that were left out. Returns the number of
    /// these.
    pub(crate) fn end_one(&mut self, now: Instant) -> Option<Hidden> {
        if self.kinds.values().all(|burst| burst.until > now) {
            return None;
        }
        self.kinds.retain(|_, burst| burst.until > now || burst.hidden > 0);
        let (&kind, burst) = self.kinds.iter_mut().find(|(_, burst)| burst.until <= now)?;
        let hidden = burst.end(Some(kind));
        if burst.most == 1 {
            burst.until = now + ORDINARY_INTERVAL;
        } else {
            self.kinds.remove(kind);
        }
        hidden
    }

    /// Time at which the next line about left-out lines is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.kinds.values().filter_map(Burst::deadline).min()
    }
}

/// The last line, and how often it was repeated. If the same line comes again later, it is written like a new one.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    last: Option<(String, Burst)>,
}

impl Repeats {
    /// Whether this line may be written. Also returns what must be written before it about repetitions of the previous
    /// line.
    pub(crate) fn admit(&mut self, speaker: Speaker, text: &str, now: Instant) -> (bool, Option<Hidden>) {
        if let Some((last, burst)) = &mut self.last
            && last == text
            && burst.speaker == speaker
            && now < burst.until
        {
            return (burst.admit(), None);
        }
        let hidden = self.end(Instant::NEVER);
        let mut burst = Burst::new(speaker, now);
        let admitted = burst.admit();
        let mut last = self.last.take().map_or_default(|(last, _)| last);
        last.clear();
        last.push_str(text);
        self.last = Some((last, burst));
        (admitted, hidden)
    }

    /// Repetitions that were left out, if their time is over by `now`.
    pub(crate) fn end(&mut self, now: Instant) -> Option<Hidden> {
        self.last.as_mut().filter(|(_, burst)| burst.until <= now)?.1.end(None)
    }

    /// Time at which the line about left-out repetitions is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.last.as_ref()?.1.deadline()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_within_an_interval_are_folded() {
        let mut repeats = Repeats::default();
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        let (speaker, other) = ((Level::Info, "agent"), (Level::Warn, "agent"));
        let hidden = |count| Some(Hidden { speaker, kind: None, count });
        for number in 0..u64::from(BURST_LINES) {
            assert_eq!(repeats.admit(speaker, "a", at(number)), (true, None));
        }
        assert_eq!(repeats.deadline(), None);
        for millis in [500, 600] {
            assert_eq!(repeats.admit(speaker, "a", at(millis)), (false, None));
            assert_eq!(repeats.deadline(), Some(at(1000)));
        }
        assert_eq!(repeats.end(at(999)), None);
        assert_eq!(repeats.end(at(1000)), hidden(2));
        assert_eq!((repeats.end(at(9000)), repeats.deadline()), (None, None));
        for number in 0..BURST_LINES {
            assert_eq!(repeats.admit(speaker, "a", at(1000)), (true, None), "{number}");
        }
        assert_eq!(repeats.admit(speaker, "a", at(1001)), (false, None));
        assert_eq!(repeats.admit(other, "a", at(1001)), (true, hidden(1)), "it is another line");
        assert_eq!(repeats.admit(speaker, "a", at(1001)), (true, None), "others came between");
    }

    #[test]
    fn slow_repeats_are_always_logged() {
        let mut repeats = Repeats::default();
        let at = |interval: u32| Instant::ORIGIN + LOSS_INTERVAL * interval;
        for interval in 0..100 {
            assert_eq!(repeats.admit((Level::Info, "agent"), "a", at(interval)), (true, None));
        }
    }

    #[test]
    fn one_line_per_interval_reports_the_total() {
        let mut throttle = Throttle::default();
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        assert_eq!(throttle.add(at(0), 1), Some(1));
        assert_eq!(throttle.add(at(1), 4), None);
        assert_eq!(throttle.add(at(999), 1), None);
        assert_eq!(throttle.add(at(1000), 1), Some(7));
    }

    #[test]
    fn routine_lines_are_counted_until_a_quiet_interval() {
        let mut bursts = Bursts::default();
        let speaker = (Level::Info, "x");
        let at = |interval: u32| Instant::ORIGIN + ORDINARY_INTERVAL * interval;
        assert!(bursts.admit_ordinary("a", speaker, at(0)));
        for interval in 0..3 {
            assert!(!bursts.admit_ordinary("a", speaker, at(interval)), "{interval}");
            assert!(!bursts.admit_ordinary("a", speaker, at(interval)));
            let hidden = Hidden { kind: Some("a"), speaker, count: 2 };
            assert_eq!(bursts.end_one(at(interval + 1)), Some(hidden));
            assert_eq!((bursts.end_one(at(interval + 1)), bursts.deadline()), (None, None));
        }
        assert_eq!(bursts.end_one(at(4)), None);
        assert!(bursts.admit_ordinary("a", speaker, at(4)), "there was none for an interval");
    }

    #[test]
    fn burst_is_truncated_and_the_rest_counted() {
        let mut bursts = Bursts::default();
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        let speaker = (Level::Err, "x");
        for number in 0..BURST_LINES + 7 {
            assert_eq!(bursts.admit("a", speaker, at(u64::from(number))), number < BURST_LINES);
            assert!(
                number >= BURST_LINES || bursts.admit("b", speaker, at(0)),
                "another kind is not affected"
            );
        }
        assert_eq!(bursts.deadline(), Some(at(1000)));
        assert_eq!(bursts.end_one(at(999)), None);
        assert_eq!(bursts.end_one(at(1000)), Some(Hidden { kind: Some("a"), speaker, count: 7 }));
        assert_eq!(bursts.end_one(at(1000)), None, "there is nothing to say about the other");
        assert_eq!((bursts.deadline(), bursts.kinds.len()), (None, 0));
        assert!(bursts.admit("a", speaker, at(1000)));
    }
}

//! The time that a suspect has to refute a suspicion (gossip.md 8.7).
//!
//! The time starts long and shrinks with each further node that suspects the same. It shrinks logarithmically, so that
//! the first confirmations count most. Logarithms are computed with integers, so that every platform gets the same
//! millisecond. The invariant: the time is never below the minimum, unless this node has [tested](super::check) the
//! suspect itself, and others have too.

use super::check::Check;
use crate::text::Text;
use crate::time::{Duration, Instant};

/// The longest time that an instant can hold. Longer ones would overflow the computations here.
const LONGEST: Duration = Duration::from_nanos(u64::MAX);

/// A running suspicion.
#[derive(Clone, Debug)]
pub(super) struct Suspicion {
    started: Instant,
    min: Duration,
    max: Duration,
    /// Number of confirmations that bring the time down to the minimum. With 0, the time starts at the minimum.
    wanted: u32,
    /// Number of confirmations that prove a failure which this node has found out too.
    quorum: u32,
    /// The first accuser, then the nodes that confirmed: at most as many as are wanted.
    accusers: Vec<Text>,
    /// This node's own test of the suspect, while it runs.
    pub(super) check: Option<Check>,
}

/// Parameters for the timing of suspicions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// Suspicion multiplier.
    pub(super) mult: u32,
    /// The longest time is this many times the shortest.
    pub(super) max_mult: u32,
    /// Time between two probes.
    pub(super) probe_interval: Duration,
    /// Number of entries in the node table.
    pub(super) nodes: usize,
    /// Silence that is forgiven; zero if this node does not test suspects.
    pub(super) failure_after: Duration,
}

impl Suspicion {
    /// A suspicion with its first accuser.
    pub(super) fn new(from: Text, pace: Pace, now: Instant) -> Suspicion {
        let min = least(pace).max(pace.failure_after.saturating_sub(pace.probe_interval));
        let most = pace.mult.saturating_sub(2);
        let others = u32::try_from(pace.nodes.saturating_sub(2)).unwrap_or(u32::MAX);
        let wanted = if others < most { 0 } else { most };
        let quorum = if pace.failure_after.is_zero() { wanted } else { most.min(others) };
        let max = min.saturating_mul(pace.max_mult).min(LONGEST);
        Suspicion { started: now, min, max, wanted, quorum, accusers: vec![from], check: None }
    }

    /// The first accuser.
    pub(super) fn accuser(&self) -> &[u8] {
        &self.accusers[0]
    }

    /// Counts a further accuser. Returns `false` if that changes nothing.
    pub(super) fn confirm(&mut self, from: &[u8]) -> bool {
        if self.confirmations() >= self.quorum
            || self.accusers.iter().any(|accuser| accuser.as_bytes() == from)
        {
            return false;
        }
        self.accusers.push(Text::from(from));
        true
    }

    pub(super) fn confirmations(&self) -> u32 {
        self.accusers.len() as u32 - 1
    }

    /// Adds time that does not count for the suspect.
    pub(super) fn prolong(&mut self, by: Duration) {
        self.started = self.started + by;
    }

    /// Time at which the suspect is declared dead at the latest.
    pub(super) fn end(&self) -> Instant {
        self.started + self.max
    }

    /// Time at which the suspect is declared dead, unless more nodes confirm. A proven failure is declared at once.
    pub(super) fn deadline(&self) -> Instant {
        let time = shrunk(self.min, self.max, self.wanted, self.confirmations());
        if self.is_proven() { self.started } else { self.started + time }
    }

    /// Whether this node has tested the suspect in vain, and enough others have accused it.
    pub(super) fn is_proven(&self) -> bool {
        self.check.is_some_and(Check::has_failed) && self.confirmations() >= self.quorum
    }
}

/// The shortest time of a suspicion.
fn least(pace: Pace) -> Duration {
    let scale = thousandths_of_log10(pace.nodes.max(1) as u64).max(1000);
    let interval = pace.probe_interval.min(LONGEST).as_nanos();
    let nanoseconds = u128::from(pace.mult) * u128::from(scale) * interval / 1000;
    Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
}

/// The whole time after `confirmed` of `wanted` confirmations: `max − ln(c+1)/ln(k+1) × (max − min)`, in
/// whole milliseconds from the first confirmation on.
fn shrunk(min: Duration, max: Duration, wanted: u32, confirmed: u32) -> Duration {
    if wanted == 0 {
        return min;
    }
    if confirmed == 0 {
        return max;
    }
    let range = max.saturating_sub(min).as_nanos();
    let whole = u128::from(log2(u64::from(wanted) + 1));
    let part = u128::from(log2(u64::from(confirmed) + 1));
    // Rounding to the nearest nanosecond undoes the cut-off digits of the logarithms.
    let drop = (range * part + whole / 2) / whole;
    let milliseconds = max.as_nanos().saturating_sub(drop) / 1_000_000;
    Duration::from_millis(u64::try_from(milliseconds).unwrap_or(u64::MAX)).max(min)
}

const FRACTION_BITS: u32 = 40;

/// log2(n) for n ≥ 1 with 40 binary places, cut off. Squaring doubles the logarithm, so each round gives one place.
fn log2(n: u64) -> u64 {
    let whole = n.ilog2();
    let mut mantissa = (u128::from(n) << 62) >> whole;
    let mut result = u64::from(whole);
    for _ in 0..FRACTION_BITS {
        mantissa = (mantissa * mantissa) >> 62;
        let place = mantissa >> 63;
        mantissa >>= place;
        result = result << 1 | place as u64;
    }
    result
}

/// ⌊1000 × log10(n)⌋ for n ≥ 1.
fn thousandths_of_log10(n: u64) -> u64 {
    // The cut-off digits would leave powers of ten just below their whole number, so a little is added. No other `n`
    // that a table can hold comes that close to a whole number from below.
    let cut_off = 16;
    (log2(n) + cut_off) * 1000 / log2(10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(name: &str) -> Vec<serde_json::Value> {
        let formulas: serde_json::Value =
            serde_json::from_str(include_str!("../../tests/golden/formulas.json")).unwrap();
        let rows = formulas[name].as_array().unwrap().clone();
        assert!(rows.len() > 5);
        rows
    }

    fn millis(row: &serde_json::Value, key: &str) -> Duration {
        Duration::from_millis(row[key].as_u64().unwrap())
    }

    fn number(row: &serde_json::Value, key: &str) -> u32 {
        row[key].as_u64().unwrap() as u32
    }

    #[test]
    fn minimum_timeout_matches_serf() {
        for row in table("suspicion_min_ms") {
            let pace = Pace {
                mult: number(&row, "mult"),
                max_mult: 6,
                probe_interval: millis(&row, "probe_interval_ms"),
                nodes: number(&row, "n") as usize,
                failure_after: Duration::ZERO,
            };
            assert_eq!(least(pace), millis(&row, "min_ms"), "{row}");
        }
    }

    #[test]
    fn confirmations_shorten_the_timeout_as_in_serf() {
        for row in table("suspicion_remaining_ms") {
            let whole = shrunk(
                millis(&row, "min_ms"),
                millis(&row, "max_ms"),
                number(&row, "k"),
                number(&row, "confirmations"),
            );
            let remaining = whole.as_millis() as i64 - row["elapsed_ms"].as_i64().unwrap();
            assert_eq!(remaining, row["remaining_ms"].as_i64().unwrap(), "{row}");
        }
    }

    #[test]
    fn decimal_logarithms_are_right_for_every_table() {
        let mut power = 1;
        for exponent in 0..=18 {
            assert_eq!(thousandths_of_log10(power), exponent * 1000, "{power}");
            power *= 10;
        }
        for n in 1..=70_000_u64 {
            let expected = ((n as f64).log10() * 1000.0 + 1e-7).floor() as u64;
            assert_eq!(thousandths_of_log10(n), expected, "{n}");
        }
    }

    #[test]
    fn each_accuser_counts_once_and_only_as_many_as_are_wanted() {
        let failure_after = Duration::ZERO;
        let lan = |nodes| Pace {
            mult: 4,
            max_mult: 6,
            probe_interval: Duration::from_secs(1),
            nodes,
            failure_after,
        };
        let start = Instant::from_nanos(7);
        let mut suspicion = Suspicion::new("a".into(), lan(4), start);
        assert_eq!(suspicion.deadline(), start + Duration::from_secs(24));
        assert!(!suspicion.confirm(b"a"));
        assert!(suspicion.confirm(b"b"));
        assert_eq!(suspicion.deadline(), start + Duration::from_millis(11_381));
        assert!(!suspicion.confirm(b"b"));
        assert!(suspicion.confirm(b"c"));
        assert_eq!((suspicion.deadline(), suspicion.confirmations()), (start + Duration::from_secs(4), 2));
        assert!(!suspicion.confirm(b"d"));

        let mut small = Suspicion::new("a".into(), lan(3), start);
        assert_eq!(small.deadline(), start + Duration::from_secs(4));
        assert!(!small.confirm(b"b"));
    }
}

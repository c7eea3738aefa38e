//! Rounds of probes: in each probe interval every member is probed by exactly one other, as far as members agree.
//!
//! If each member chose its target by itself, a third of them would not be probed in an interval, and one in twenty not
//! in three. So members count rounds together, and the target follows from the round and the sorted names. A ping carries
//! the round of its sender, and whoever is behind follows. A member that has just started follows any, and says nothing
//! for a while. No clock is shared: a member that counts wrongly only probes at random.

use crate::time::{Duration, Instant};

/// Rounds that a new member waits for the count of others.
const SHY: u32 = 16;

/// A count of rounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rounds {
    interval: Duration,
    /// Start of a round.
    start: Instant,
    /// Number of that round.
    number: u16,
    /// Time until which another member's count replaces this one, whatever it is; `None` after that.
    shy_until: Option<Instant>,
}

impl Rounds {
    /// A count that begins now.
    pub(super) fn new(interval: Duration, now: Instant) -> Rounds {
        let shy_until = Some(now + interval.saturating_mul(SHY));
        Rounds { interval, start: now, number: 1, shy_until }
    }

    /// The count for other members; 0 before there is one.
    pub(super) fn announced(&self, now: Instant) -> u16 {
        if self.shy_until.is_some_and(|end| now < end) { 0 } else { self.at(now) }
    }

    /// Start of a round.
    pub(super) fn start(&self) -> Instant {
        self.start
    }

    /// The round at this time.
    pub(super) fn at(&self, time: Instant) -> u16 {
        let passed = |from: Instant, to: Instant| to.since(from).as_nanos() / self.interval.as_nanos().max(1);
        let behind = time < self.start;
        let back = if behind { passed(time, self.start) + 1 } else { 0 };
        self.number.wrapping_add(passed(self.start, time) as u16).wrapping_sub(back as u16)
    }

    /// Follows another member that is in a later round.
    pub(super) fn hear(&mut self, number: u16, now: Instant) {
        let ahead = number.wrapping_sub(self.at(now));
        let is_shy = self.shy_until.take().is_some_and(|end| now < end);
        if is_shy || (1..1 << 15).contains(&ahead) {
            (self.start, self.number) = (now, number);
        }
    }
}

/// Distance, in the sorted list of `count` members, from each member to its target in this round. In as many rounds as
/// there are others, each member probes all of them. The distances jump, because neighbours often fail together.
pub(super) fn distance(round: u16, count: usize) -> usize {
    let others = count.saturating_sub(1).max(1);
    let is_coprime = |step: &usize| {
        let (mut one, mut other) = (*step, others);
        while other > 0 {
            (one, other) = (other, one % other);
        }
        one == 1
    };
    // The golden section leaves the largest gaps between successive distances.
    let step = (others * 618 / 1000..=others).find(is_coprime).unwrap_or(1);
    1 + usize::from(round) % others * step % others
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_member_probes_each_other_one_in_turn() {
        for count in 2..200 {
            let distances: BTreeSet<usize> =
                (0..count as u16 - 1).map(|round| distance(round, count)).collect();
            assert_eq!(distances, (1..count).collect(), "{count}");
        }
        assert_eq!(distance(7, 1), 1);
    }

    #[test]
    fn lagging_node_adopts_the_later_round() {
        let second = Duration::from_secs(1);
        let at = |tenths: u64| Instant::from_nanos(tenths * 100_000_000);
        let (mut one, mut other) = (Rounds::new(second, at(0)), Rounds::new(second, at(0)));
        assert_eq!([one.announced(at(159)), one.announced(at(160))], [0, 17]);
        one.hear(60_000, at(5));
        assert_eq!(one.at(at(5)), 60_000, "a new member follows any");
        one.hear(59_999, at(5));
        assert_eq!(one.announced(at(5)), 60_000, "that is the past");
        one.hear(100, at(5));
        assert_eq!([4, 5, 14, 15].map(|tenths| one.at(at(tenths))), [99, 100, 100, 101]);
        other.hear(one.at(at(12)), at(12));
        assert_eq!([other.at(at(21)), one.at(at(21))], [100, 101]);
        other.hear(one.at(at(16)), at(16));
        one.hear(other.at(at(16)), at(16));
        assert_eq!([other.at(at(25)), one.at(at(25))], [101, 102], "they differ by less than a round");
        other.hear(one.at(at(25)), at(25));
        assert_eq!([other.at(at(26)), one.at(at(26))], [102, 102]);
    }
}

//! The order of the hosts in an answer: the nearest ones take turns in front, and the others follow by distance.
//!
//! Most clients use the first address. The host in front follows from a hash of the number of the answer, and not from
//! the number itself: clients ask in patterns (A and then AAAA, or two names in a loop), and a pattern whose length shares
//! a factor with the number of hosts would never see some of them. A counter for each name would not help, because it
//! would start again with each change.

use villein_core::time::Duration;

/// A host is about as near as the nearest one if its round trip is at most twice as long, plus this. It covers the zones
/// of a cloud region and the error of estimates within a site, and is less than the way to another region.
const DNS_NEAR: Duration = Duration::from_millis(5);

/// Distance to a member that has not been measured yet.
pub(super) const UNKNOWN: Duration = Duration::MAX;

/// Source of the [`Turn`]s of an agent's answers (`SplitMix64`).
#[derive(Debug)]
pub(super) struct Turns(u64);

/// Selects the host that is first in one answer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Turn(u32);

impl Turns {
    /// Agents with different names have different sequences, so hosts that start together do not all pick one server.
    pub(super) fn new(own_name: &[u8]) -> Turns {
        Turns(own_name.iter().fold(0, |seed, byte| seed.wrapping_mul(257).wrapping_add(u64::from(*byte))))
    }

    pub(super) fn draw(&mut self) -> Turn {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        Turn((mixed >> 32) as u32)
    }
}

impl Turn {
    /// The items in the order of this turn, in which the first `near` of them rotate.
    pub(super) fn order<T>(self, items: &[T], near: usize) -> impl Iterator<Item = &T> {
        let first = ((u64::from(self.0) * near as u64) >> 32) as usize;
        items[first..near].iter().chain(&items[..first]).chain(&items[near..])
    }
}

/// Takes items that are sorted by distance, moves those that take turns to the front, and returns their number.
///
/// Those at an unknown distance are among them. Otherwise, after a restart, the first one to be measured would get all
/// requests.
pub(super) fn gather<T>(items: &mut [T], distance: impl Fn(&T) -> Duration) -> usize {
    let Some(nearest) = items.first().map(&distance) else { return 0 };
    let reach = nearest.saturating_mul(2).saturating_add(DNS_NEAR);
    let known = items.partition_point(|item| distance(item) != UNKNOWN);
    let near = items[..known].partition_point(|item| distance(item) <= reach);
    let unknown = items.len() - known;
    items[near..].rotate_right(unknown);
    near + unknown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equally_near_or_unmeasured_hosts_rotate() {
        const NEW: u64 = u64::MAX;
        let cases: [(&[u64], &[u64], &[u64]); 5] = [
            (&[], &[], &[]),
            (&[0, 1, 5, 6, 80], &[0, 1, 5], &[6, 80]),
            (&[40, 70, 200], &[40, 70], &[200]),
            (&[1, 30, 90, NEW], &[1, NEW], &[30, 90]),
            (&[NEW, NEW], &[NEW, NEW], &[]),
        ];
        for (millis, near, far) in cases {
            let mut items = millis.to_vec();
            let count =
                gather(&mut items, |ms| if *ms == NEW { UNKNOWN } else { Duration::from_millis(*ms) });
            assert_eq!(items.split_at(count), (near, far));
        }
    }

    #[test]
    fn no_query_pattern_starves_a_host() {
        for near in 2..=6 {
            for period in 1..=12 {
                let (mut turns, mut firsts) = (Turns::new(b"lb1"), [0; 8]);
                for turn in std::iter::repeat_with(|| turns.draw()).step_by(period).take(200 * near) {
                    let order: Vec<usize> = turn.order(&[0, 1, 2, 3, 4, 5, 6, 7], near).copied().collect();
                    assert!(order.len() == 8 && order[near..].iter().copied().eq(near..8), "{order:?}");
                    firsts[order[0]] += 1;
                }
                assert!(
                    firsts[..near].iter().all(|count| (150..250).contains(count)),
                    "{period}: {firsts:?}"
                );
            }
        }
    }
}

//! Wake-up times of the hosts: one time for each, which changes with nearly every input.
//!
//! Most of these times never come, because a probe is answered before its timeout. So they are replaced in place, apart
//! from the agenda of events that do happen. The invariant: each inner node of the tree holds the earlier time of its
//! two children, up to the root with the earliest of all.

use villein_core::time::Instant;

/// One wake-up time for each host, by its number.
#[derive(Debug, Default)]
pub(crate) struct Alarms {
    /// A binary tree: the root is at 1, and the children of place `p` are at `2p` and `2p + 1`. The second half of the
    /// vector holds the hosts.
    tree: Vec<Instant>,
}

impl Alarms {
    /// Replaces the wake-up time of a host. [`Instant::NEVER`] cancels it.
    #[inline]
    pub(crate) fn set(&mut self, host: usize, at: Instant) {
        if host >= self.tree.len() / 2 {
            self.grow(host + 1);
        }
        let mut place = self.tree.len() / 2 + host;
        if self.tree[place] == at {
            return;
        }
        self.tree[place] = at;
        while place > 1 {
            let earlier = self.tree[place].min(self.tree[place ^ 1]);
            place /= 2;
            if self.tree[place] == earlier {
                return;
            }
            self.tree[place] = earlier;
        }
    }

    /// Earliest wake-up time.
    #[inline]
    pub(crate) fn next(&self) -> Option<Instant> {
        self.tree.get(1).copied().filter(|next| *next != Instant::NEVER)
    }

    /// Takes the host that is to be woken next, and cancels its wake-up time. At equal times the lowest number comes
    /// first.
    ///
    /// # Panics
    ///
    /// If no host is to be woken.
    pub(crate) fn take(&mut self) -> usize {
        let next = self.next().expect("a host is to be woken");
        let hosts = self.tree.len() / 2;
        let mut place = 1;
        while place < hosts {
            place = 2 * place + usize::from(self.tree[2 * place] != next);
        }
        self.set(place - hosts, Instant::NEVER);
        place - hosts
    }

    /// Makes room for this number of hosts.
    fn grow(&mut self, hosts: usize) {
        let known = self.tree.split_off(self.tree.len() / 2);
        self.tree = vec![Instant::NEVER; 2 * hosts.next_power_of_two()];
        for (host, at) in known.into_iter().enumerate() {
            self.set(host, at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn hosts_wake_by_time_then_number(
            changes in prop::collection::vec((0usize..40, 0u64..50), 0..100),
        ) {
            let (mut alarms, mut list) = (Alarms::default(), std::collections::BTreeMap::new());
            for (host, at) in changes {
                alarms.set(host, Instant::from_nanos(at));
                list.insert(host, at);
            }
            let mut list: Vec<(u64, usize)> = list.into_iter().map(|(host, at)| (at, host)).collect();
            list.sort_unstable();
            for (at, host) in list {
                prop_assert_eq!((alarms.next(), alarms.take()), (Some(Instant::from_nanos(at)), host));
            }
            prop_assert_eq!(alarms.next(), None);
        }
    }
}

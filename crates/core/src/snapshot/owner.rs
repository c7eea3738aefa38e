//! Whose a snapshot is, and what a node drops from one that was copied from another host, as in a disk image.
//!
//! A rename changes the name, and a move the address. A copy differs in the name and in something else. A snapshot without
//! an owner, as Serf and releases before 0.4 write it, belongs to whoever starts with it.

use super::{Delivered, Restored, Snapshot};
use crate::text::Text;
use std::net::SocketAddr;

/// The node that writes a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Its name.
    pub name: Text,
    /// Its gossip address.
    pub addr: SocketAddr,
    /// Fingerprint of its machine's ID; 0 if there is none.
    pub machine: u64,
}

impl Owner {
    /// Whether these are two hosts, and not one that was renamed or has a new address.
    pub fn is_another_than(&self, other: &Owner) -> bool {
        let is_other_machine = self.machine != other.machine && self.machine != 0 && other.machine != 0;
        self.name != other.name && (self.addr != other.addr || is_other_machine)
    }
}

impl Snapshot {
    /// Makes this the snapshot of a node that starts. If it is a copy, its original's owner is returned, and all that was
    /// personal is dropped. So are the members, unless the node `needs_members` to find a cluster.
    pub fn claim(&mut self, claimant: Owner, needs_members: bool) -> Option<Owner> {
        let original = self.owner.take_if(|owner| owner.is_another_than(&claimant));
        self.claimant = Some(claimant);
        let original = original?;
        let Restored {
            alive,
            failed,
            away,
            details,
            seeds,
            answered,
            clock,
            event_clock,
            query_clock,
            oddities,
            ..
        } = std::mem::take(&mut self.restored);
        // It is rewritten at once, like a damaged file.
        self.restored = Restored { torn: true, oddities, ..Restored::default() };
        (self.delivered, self.is_copy) = (Delivered::default(), true);
        self.standing = super::Standing::Ordinary;
        self.file_stamps.clear();
        if needs_members {
            let [alive, failed, away, answered] = [alive, failed, away, answered]
                .map(|places| places.into_iter().filter(|(name, _)| *name != original.name).collect());
            let personal = std::mem::take(&mut self.restored);
            self.restored = Restored {
                alive,
                failed,
                away,
                details,
                seeds,
                answered,
                clock,
                event_clock,
                query_clock,
                ..personal
            };
            self.delivered = Delivered::up_to(event_clock);
        }
        Some(original)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &[u8] =
        b"# owner: web 1 10.0.0.1:7946 a1\nalive: web 1 10.0.0.1:7946\nalive: db 10.0.0.9:7946\n\
        # seed: db\n# drained: drained\n# own-tags: x\nevent-clock: 7\n";

    fn owner(name: &str, host: u8, machine: u64) -> Owner {
        Owner { name: name.into(), addr: SocketAddr::from(([10, 0, 0, host], 7946)), machine }
    }

    #[test]
    fn clone_is_detected_by_name_and_one_more_difference() {
        for (claimant, is_copy) in [
            (owner("web 1", 1, 0xa1), false),
            (owner("renamed", 1, 0xa1), false),
            (owner("renamed", 1, 0), false),
            (owner("web 1", 2, 0xb2), false),
            (owner("copy", 2, 0xa1), true),
            (owner("copy", 1, 0xb2), true),
        ] {
            let mut snapshot = Snapshot::parse(FILE, true);
            assert_eq!(
                snapshot.claim(claimant.clone(), false),
                is_copy.then(|| owner("web 1", 1, 0xa1)),
                "{claimant:?}"
            );
            assert_eq!(snapshot.restored == Restored::parse(FILE, true), !is_copy);
        }
        assert_eq!(
            Snapshot::parse(b"alive: web 10.0.0.1:7946\n", true).claim(owner("copy", 2, 2), false),
            None
        );
    }

    #[test]
    fn clone_keeps_members_only_without_another_way_to_join() {
        for needs_members in [false, true] {
            let mut snapshot = Snapshot::parse(FILE, true);
            snapshot.claim(owner("copy", 2, 2), needs_members);
            let Restored { alive, seeds, drained, own_tags, .. } = snapshot.restored;
            let names: Vec<Text> = alive.into_iter().map(|(name, _)| name).collect();
            let kept: Vec<Text> = needs_members.then(|| "db".into()).into_iter().collect();
            assert_eq!((&names, &seeds), (&kept, &kept));
            assert!(drained.is_empty() && own_tags.is_empty());
        }
    }
}

//! What the application has concluded from the silence of other members, so that a restart does not undo it.

use super::Snapshot;
use crate::text::Text;
use std::fmt;

/// The application's conclusion. Times are in seconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// There is nothing to remember.
    #[default]
    Ordinary,
    /// It may be partitioned.
    Doubting {
        /// It does not believe the failures from this time on.
        since: u64,
    },
    /// It believes that no other member runs.
    Alone {
        /// Until this time, it only presumes that; 0 if it is sure.
        presumed_until: u64,
    },
}

impl Standing {
    pub(super) fn parse(text: &[u8]) -> Option<Standing> {
        match std::str::from_utf8(text).ok()?.split_once(' ') {
            Some(("doubting", time)) => Some(Standing::Doubting { since: time.parse().ok()? }),
            Some(("alone", time)) => Some(Standing::Alone { presumed_until: time.parse().ok()? }),
            _ => (text == b"ordinary").then_some(Standing::Ordinary),
        }
    }
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Standing::Ordinary => f.write_str("ordinary"),
            Standing::Doubting { since } => write!(f, "doubting {since}"),
            Standing::Alone { presumed_until } => write!(f, "alone {presumed_until}"),
        }
    }
}

impl Snapshot {
    /// The names of all members but this one, whatever their status.
    pub fn others<'a>(&'a self, own: &'a Text) -> impl Iterator<Item = &'a Text> {
        let all = self.restored.alive.iter().chain(&self.restored.failed).chain(&self.restored.away);
        all.map(|(name, _)| name).filter(move |name| *name != own)
    }

    /// The members whose failure the application has not believed. A shutdown was announced, so it is beyond doubt.
    pub fn doubted(&self) -> impl Iterator<Item = &Text> {
        self.restored.failed.iter().map(|(name, _)| name).filter(|name| {
            let Standing::Doubting { since } = self.standing else { return false };
            self.restored
                .details
                .get(*name)
                .is_some_and(|details| details.since >= since && !details.is_shutdown)
        })
    }

    /// Whether it is this node's own, and from a release that stores the tags of members.
    pub fn describes_members(&self) -> bool {
        !self.is_copy && (self.owner.is_some() || !self.restored.details.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::Known;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn standing_outlasts_a_compaction_but_not_a_leave(time: u64) {
            for standing in [Standing::Doubting { since: time }, Standing::Alone { presumed_until: time }] {
                let mut file = Vec::new();
                Known::from(&Snapshot { standing, ..Snapshot::default() }).write(&mut file);
                prop_assert_eq!(Snapshot::parse(&file, false).standing, standing);

                for end in ["leave\n", "# standing: ordinary\n"] {
                    let ended = [&file[..], end.as_bytes()].concat();
                    prop_assert_eq!(Snapshot::parse(&ended, false).standing, Standing::Ordinary);
                }
            }
        }
    }
}

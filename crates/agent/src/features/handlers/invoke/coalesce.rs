//! Coalesces the member events that are queued for a slow handler.
//!
//! A full queue drops its oldest events, so a handler that maintains a member list would never remove a member whose leave or
//! failure it missed. The coalesced events give such a handler the same list as the original ones. Invariant: there is at
//! most one coalesced event of each kind, and leaves come before joins.

use std::collections::BTreeMap;

use crate::features::handlers::script::Job;
use villein_core::member::MemberEventKind as Kind;

/// Order of the combined events.
pub(super) const ORDER: [Kind; 5] = [Kind::Leave, Kind::Failed, Kind::Reap, Kind::Join, Kind::Update];

/// Changes of one member that the handler still has to get, as lines of its input.
#[derive(Default)]
struct PendingChanges<'a> {
    went: Option<(Kind, &'a [u8])>,
    reaped: Option<&'a [u8]>,
    is_here: Option<(Kind, &'a [u8])>,
}

impl<'a> PendingChanges<'a> {
    fn add(&mut self, kind: Kind, line: &'a [u8]) {
        match kind {
            Kind::Join => self.is_here = Some((kind, line)),
            // If the handler has not got the member's join yet, the join is sent with the latest tags.
            Kind::Update => self.is_here = Some((self.is_here.map_or(kind, |(before, _)| before), line)),
            Kind::Reap => self.reaped = Some(line),
            Kind::Leave | Kind::Failed => {
                let has_joined = self.is_here.take().is_some_and(|(before, _)| before == Kind::Join);
                if !has_joined {
                    self.went = Some((kind, line));
                }
            }
        }
    }

    fn line(&self, kind: Kind) -> Option<&'a [u8]> {
        let reaped = self.reaped.map(|line| (Kind::Reap, line));
        [self.went, reaped, self.is_here]
            .into_iter()
            .flatten()
            .find(|(of, _)| *of == kind)
            .map(|(_, line)| line)
    }
}

/// Combines these member events into few with the same result.
pub(super) fn fold<'a>(jobs: impl Iterator<Item = (Kind, &'a [u8])>) -> Vec<Job> {
    let mut owed: BTreeMap<&[u8], PendingChanges<'_>> = BTreeMap::new();
    for (kind, lines) in jobs {
        for line in lines.split_inclusive(|&byte| byte == b'\n') {
            // Names contain no tabs here, because these are escaped.
            let name = line.split(|&byte| byte == b'\t').next().unwrap_or_default();
            owed.entry(name).or_default().add(kind, line);
        }
    }
    let lines = |kind| owed.values().filter_map(|owed| owed.line(kind)).collect::<Vec<_>>().concat();
    let events = ORDER.into_iter().map(|kind| (kind, lines(kind)));
    events.filter(|(_, lines)| !lines.is_empty()).map(|(kind, lines)| Job::of_members(kind, lines)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coalesced_events_yield_the_same_member_list() {
        let events = [
            (Kind::Join, "a\t.1\nb\t.2\n"),
            (Kind::Failed, "old\t.4\n"),
            (Kind::Update, "b\t.2 x\n"),
            (Kind::Failed, "a\t.1\n"),
            (Kind::Leave, "old\t.4\nmoved\t.5\n"),
            (Kind::Join, "moved\t.6\nnew\t.4\n"),
            (Kind::Reap, "old\t.4\n"),
            (Kind::Update, "known\t.7 x\n"),
            (Kind::Update, "known\t.7 y\n"),
        ];
        let folded = fold(events.iter().map(|(kind, lines)| (*kind, lines.as_bytes())));
        let told: Vec<_> = folded
            .iter()
            .map(|job| {
                let (kind, lines) = job.members().expect("it is about members");
                format!("{}: {}", kind.name(), lines.escape_ascii())
            })
            .collect();
        let expected = [
            r"member-leave: moved\t.5\nold\t.4\n",
            r"member-reap: old\t.4\n",
            r"member-join: b\t.2 x\nmoved\t.6\nnew\t.4\n",
            r"member-update: known\t.7 y\n",
        ];
        assert_eq!(told, expected);
    }
}

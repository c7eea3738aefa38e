//! Warns about missing voters. Leases work without them, so the loss would go unnoticed until the next voter fails.

use std::collections::BTreeMap;

use crate::cx::Cx;
use villein_core::member::Status;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::text::escape;
use villein_model::voters::why_no_calls;

/// Time for which a voter may be missing before the log warns, and the pause between two warnings.
const VOTER_MISSING: (Duration, Duration) = (Duration::from_mins(1), Duration::from_hours(1));

/// Voters that are missing, each with the time of the next warning.
#[derive(Debug, Default)]
pub(super) struct MissingVoters(BTreeMap<Text, Instant>);

impl MissingVoters {
    /// Looks which voters are missing now, and warns if it is time.
    pub(super) fn poll(&mut self, cx: &mut Cx<'_>) {
        let (patience, pause) = VOTER_MISSING;
        self.0.retain(|voter, _| cx.voters.names().contains(voter));
        for voter in cx.voters.names() {
            let why = match cx.node.member(voter) {
                None if cx.voters.managed().is_some() => "it is not a member".to_owned(),
                None => "no member has that name; is it misspelled in lease_voters?".to_owned(),
                Some(member) if member.status != Status::Alive => {
                    format!("its status is '{}'", member.status.name())
                }
                Some(member) if !member.versions.is_agent() => why_no_calls(&member, cx.node).to_owned(),
                Some(_) => {
                    self.0.remove(voter);
                    continue;
                }
            };
            let due = self.0.entry(voter.clone()).or_insert(cx.clock.now + patience);
            if *due <= cx.clock.now {
                *due = cx.clock.now + pause;
                cx.log(Level::Warn, "agent", &format!("voter {} is missing: {why}", escape::line(voter)));
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().copied().min()
    }
}

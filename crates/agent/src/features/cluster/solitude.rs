//! When an agent that finds no other member stops waiting for them, and what the next agent must know of that.
//!
//! Silence alone is no reason, because this host's own network may be down. The reasons are that the previous agent was alone
//! already, that an operator has removed all others, or that clients depend on this host because it leads its pair.
//!
//! Invariant: a restart neither ends a doubt about failed members, nor begins one anew.

use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::limits::LONELY_JOIN;
use villein_core::note::Level;
use villein_core::snapshot::{Snapshot, Standing};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::contact::missing_members;

/// Time after which a starting agent that leads a duty without a quorum believes that its only peer has failed. Clients
/// come to this host by then, and a peer that runs has had several chances to answer.
const LONELY_LEADER: Duration = Duration::from_secs(10);

/// Time for which an agent looks for others if its predecessor was alone. One that has returned meanwhile answers sooner, and
/// DNS holds its queries for longer.
const LONELY_AGAIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Solitude {
    /// What the snapshot says now.
    standing: Standing,
    /// Number of other members in the snapshot at the start, whatever their status.
    known: usize,
    /// Whether the previous agent was alone.
    was_alone: bool,
    /// Whether being alone is a conclusion. A host that was never meant to have company may be told to join at its next start.
    pub(super) expected_others: bool,
    /// Whether this host leads a duty without a quorum.
    pub(super) leads: bool,
    /// Whether an operator has removed a member.
    pub(super) has_removed: bool,
    /// Until when the failure of the only peer is merely presumed.
    presumption: Option<Presumption>,
    /// Number of failed members when the member list was last trusted, and the date from which it was not.
    believed_failures: usize,
    doubted_since: Option<u64>,
    /// When the wait may end.
    due: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Presumption {
    end: Instant,
    /// The same in seconds since 1970.
    date: u64,
}

impl Solitude {
    /// `remembered` is the number of other members that the previous agent has not given up.
    pub(super) fn new(snapshot: &Snapshot, own: &Text, remembered: usize) -> Solitude {
        let known = snapshot.others(own).count();
        // An earlier release may have found members since, without changing that line.
        let was_alone = matches!(snapshot.standing, Standing::Alone { .. }) && remembered == 0;

        Solitude {
            standing: snapshot.standing,
            known,
            was_alone,
            expected_others: known > 0 || was_alone,
            leads: false,
            has_removed: false,
            presumption: None,
            believed_failures: snapshot.restored.failed.len(),
            doubted_since: if let Standing::Doubting { since } = snapshot.standing {
                Some(since)
            } else {
                None
            },
            due: None,
        }
    }

    /// Continues the presumption of the previous agent.
    pub(super) fn resume(&mut self, cx: &Cx<'_>) {
        if let Standing::Alone { presumed_until } = self.standing
            && self.was_alone
        {
            // The clock of a host that boots may not be set yet.
            let rest =
                Duration::from_secs(presumed_until.saturating_sub(date(cx)).min(LONELY_JOIN.as_secs()));
            self.presumption = Some(Presumption { end: cx.clock.now + rest, date: presumed_until });
        }
    }

    /// Whether an agent that has found nobody since `began` stops waiting now.
    pub(super) fn ends_wait(&mut self, began: Instant, cx: &mut Cx<'_>) -> bool {
        // Without an operator, members are forgotten after `reconnect_timeout`.
        if (self.has_removed || self.leads) && self.known > 0 && missing_members(cx.node).next().is_none() {
            return true;
        }

        let leads_pair = self.leads && self.known == 1;
        let patience = if self.was_alone { Some(LONELY_AGAIN) } else { leads_pair.then_some(LONELY_LEADER) };
        self.due = patience.map(|patience| began + patience);
        if self.due.take_if(|due| *due <= cx.clock.now).is_none() {
            return false;
        }
        if cx.node.awaited() == 0 {
            return true;
        }

        // The wait ends when the node has marked the peer as failed.
        if self.presumption.is_none() {
            let end = (began + LONELY_JOIN).max(cx.clock.now);
            self.presumption = Some(Presumption { end, date: date(cx) + end.since(cx.clock.now).as_secs() });
            let text =
                "the only other member does not answer, and this host leads a duty: marking it as failed";
            cx.log(Level::Warn, "agent", text);
            cx.emit(Effect::GiveUpAwaited);
        }
        false
    }

    /// Keeps the snapshot up to date. `is_trusted` says whether the member list is.
    pub(super) fn record(&mut self, is_trusted: bool, cx: &mut Cx<'_>) {
        let has_company = cx.node.others_live();
        let failures = cx.node.stats().failed;
        self.expected_others |= has_company;
        self.due.take_if(|due| is_trusted || *due <= cx.clock.now);
        self.presumption
            .take_if(|presumed| has_company || presumed.end <= cx.clock.now && cx.node.awaited() == 0);

        let standing = if is_trusted {
            self.believed_failures = failures;
            self.doubted_since = None;
            if has_company || !self.expected_others {
                Standing::Ordinary
            } else {
                Standing::Alone { presumed_until: self.presumption.map_or(0, |presumed| presumed.date) }
            }
        } else {
            let since = self.doubted_since.get_or_insert(date(cx));
            // The clock may have been set back before the first failure.
            if !matches!(self.standing, Standing::Doubting { .. }) {
                *since = date(cx).min(*since);
            }
            let since = *since;
            self.believed_failures = self.believed_failures.min(failures);
            if failures > self.believed_failures { Standing::Doubting { since } } else { self.standing }
        };

        if std::mem::replace(&mut self.standing, standing) != standing {
            cx.emit(Effect::RecordStanding(standing));
        }
    }

    /// Whether the failure of the only peer is merely presumed.
    #[inline]
    pub(super) fn presumes_failure(&self) -> bool {
        self.presumption.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        earliest([self.due, self.presumption.map(|presumed| presumed.end)])
    }
}

fn date(cx: &Cx<'_>) -> u64 {
    u64::try_from(cx.clock.unix_seconds).unwrap_or(0)
}

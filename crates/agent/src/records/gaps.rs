//! Tracks the gaps in this agent's contact with its cluster, to tell how old its view of services may be (native.md 7).
//!
//! A *gap* is a downtime, a partition or a stall of more than [`CONTACT_GAP`].

use std::collections::BTreeSet;

use crate::cx::Cx;
use crate::cx::faults::Fault;
use crate::limits::SERVICE_MISSED;
use villein_core::member::{Member, MemberEventKind, MemberHead};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::moment::Moment;
use villein_model::presence::Presence;

/// Longest time out of contact after which the departures that an agent notices still count as new. A restart fits in it.
const CONTACT_GAP: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// When this agent will have had no gap for [`SERVICE_MISSED`].
    established_at: Instant,
    /// When this agent lost contact, until it has contact again.
    lost_at: Option<Moment>,
    is_in_minority: bool,
    /// The start of the last gap, and the time by which the view has caught up: `NEVER` until the view is complete.
    recovery: Option<(Moment, Instant)>,
    /// The members that have joined, and have not failed since. If one of them leaves, this agent is a witness.
    reached: BTreeSet<Text>,
}

impl Gaps {
    /// Assumes a long gap, unless the snapshot has no members whose state could be outdated.
    pub(super) fn on_start(&mut self, cx: &Cx<'_>) {
        self.established_at = cx.clock.now + SERVICE_MISSED;
        if MemberHead::all(cx.node).nth(1).is_some() {
            self.lost_at = Some(Moment::before(cx.clock.now, SERVICE_MISSED));
        }
    }

    /// Replaces that assumption by what the previous run has stored.
    pub(super) fn resume(&mut self, last_contact: Moment, was_established: bool, now: Instant) {
        self.lost_at = Some(last_contact);
        self.recovery = None;
        if was_established {
            self.established_at = now;
        }
    }

    /// Records a gap that has just ended.
    fn on_gap(&mut self, length: Duration, now: Instant) {
        let start = self.start(now).unwrap_or(Moment::before(now, length));
        self.recovery = Some((start, Instant::NEVER));
    }

    pub(super) fn on_members(&mut self, kind: MemberEventKind, members: &[Member], cx: &Cx<'_>) {
        self.is_in_minority = cx.node.stats().failed >= cx.node.live_nodes();
        for Member { name, .. } in members {
            match kind {
                MemberEventKind::Join => _ = self.reached.insert(name.clone()),
                MemberEventKind::Failed | MemberEventKind::Reap => _ = self.reached.remove(name),
                MemberEventKind::Leave | MemberEventKind::Update => {}
            }
        }
    }

    #[inline]
    pub(super) fn update(&mut self, cx: &Cx<'_>) {
        let now = cx.clock.now;
        if cx.stale.is_some() || self.is_in_minority {
            self.lost_at.get_or_insert(now.into());
        } else if let Some(lost_at) = self.lost_at.take()
            && lost_at.age(now) > CONTACT_GAP
        {
            self.established_at = now + SERVICE_MISSED;
            self.on_gap(lost_at.age(now), now);
        }

        if let Some((_, end)) = &mut self.recovery
            && cx.stale_services().is_none()
        {
            *end = (*end).min(now + CONTACT_GAP);
        }
        if self.recovery.take_if(|(_, end)| *end <= now).is_some() {
            // The members that stay alive through a stall do not join again.
            let running =
                MemberHead::all(cx.node).filter(|one| Presence::of_member(*one, cx.node).is_alive());
            self.reached = running.map(|member| member.name.into()).collect();
        }
    }

    pub(super) fn on_stall(&mut self, length: Duration, now: Instant) {
        if length > CONTACT_GAP {
            self.reached.clear();
            self.on_gap(length, now);
        }
    }

    /// The start of the last gap, for as long as the view may have instances from before it.
    pub(super) fn start(&self, now: Instant) -> Option<Moment> {
        self.recovery.map(|(start, _)| start).or(self.open_gap(now))
    }

    /// Whether a host has left, or was removed, while this agent could not reach it.
    pub(super) fn has_missed_removal(&self, host: &Text, cx: &Cx<'_>) -> bool {
        matches!(Presence::of(host, cx.node), Presence::Left | Presence::Unknown)
            && !self.reached.contains(host)
    }

    /// Whether this agent has witnessed every departure that still counts.
    pub(super) fn is_established(&self, cx: &Cx<'_>) -> bool {
        let now = cx.clock.now;
        let has_stalled = cx.faults.recent(now).any(|(_, fault)| matches!(fault, Fault::Stalled(_)));
        self.established_at <= now && self.open_gap(now).is_none() && !has_stalled
    }

    fn open_gap(&self, now: Instant) -> Option<Moment> {
        self.lost_at.filter(|lost_at| lost_at.age(now) > CONTACT_GAP)
    }
}

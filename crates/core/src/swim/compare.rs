//! Comparison of knowledge between nodes that speak the native dialect. Each probe carries a summary of what its sender
//! knows, in a few bytes, and so does the answer. If the summaries differ, and still differ when new messages have had
//! time to arrive, two nodes compare their knowledge in detail.
//!
//! A comparison takes one stream. The asking node sends a number for each group of names. The other node answers with
//! its knowledge of the groups whose numbers differ, and gets the same back. Events are compared in the same way, by
//! the times at which they were fired. So the cost depends on what has changed, not on what is known. A message that
//! gossip has lost is found within a second or two. The periodic exchanges compare as well.
//!
//! The invariant: a doubt exists exactly while its timer runs.

use super::exchange::{answer, write};
use super::merge::Origin;
use super::{Swim, Timer};
use crate::backoff::Backoff;
use crate::crypto::Key;
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::io::StreamId;
use crate::limits;
use crate::time::Instant;
use crate::wire::message::{Difference, EventSums, PushNode, PushPull, StreamMessage, Summary, View};
use crate::wire::{Dialect, native};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use xxhash_rust::xxh64::xxh64;

/// Average number of names in one group. A group that differs costs as many nodes, and one that does not costs 4 bytes.
const GROUP: usize = 8;

/// Part of a node's knowledge that is sent.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Extent {
    /// Everything.
    Whole,
    /// A number for each of so many groups.
    Summary { groups: usize },
    /// Knowledge of the `wanted` groups among so many, and the events that are missing from `events`, which a peer
    /// remembers.
    Part { groups: usize, wanted: Vec<u32>, events: Option<EventSums> },
}

impl Extent {
    /// Whether the node with this name is included.
    pub(crate) fn holds(&self, name: &[u8]) -> bool {
        match self {
            Extent::Whole | Extent::Summary { .. } => true,
            Extent::Part { groups, wanted, .. } => {
                wanted.binary_search(&(group(name, *groups) as u32)).is_ok()
            }
        }
    }
}

/// Summary of the knowledge of the layer above.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Sums {
    /// One number for each group.
    pub(crate) groups: Vec<u32>,
    pub(crate) events: EventSums,
}

impl Sums {
    fn of(user_state: &[u8]) -> Sums {
        postcard::from_bytes(user_state).expect("both layers are parts of one program")
    }
}

/// Group to which a name belongs, among so many groups; the same on every machine.
pub(crate) fn group(name: &[u8], groups: usize) -> usize {
    (xxh64(name, 0) % groups as u64) as usize
}

/// Agreement of this node's knowledge with that of other nodes.
#[derive(Debug, Default)]
pub(super) struct Agreement {
    doubt: Option<Mismatch>,
    /// Another node has had the same knowledge since the last periodic exchange.
    is_confirmed: bool,
    /// Earliest time for the next doubt. The pauses grow longer while comparisons do not end the doubts.
    next: Instant,
    /// Doubts that have been handled since the last agreement.
    doubts: u32,
}

/// A difference between this node's knowledge and that of another node.
#[derive(Debug)]
struct Mismatch {
    /// Address that the other node announces, if it is known.
    with: Option<SocketAddr>,
    /// Summary of this node's knowledge at that time.
    view: View,
}

impl Swim {
    /// Handles another node's summary; `with` is the address that the other node announces, if it is known.
    pub(super) fn on_view(&mut self, with: Option<SocketAddr>, theirs: &View, cx: &mut Cx<'_>) {
        // Serf's agents send no summary.
        if theirs.event_ltime == 0 || self.profile.push_pull_interval.is_zero() {
            return;
        }
        if agree(&cx.view, theirs) {
            if self.agreement.doubt.is_some() {
                self.timers.cancel(Timer::Mismatch);
            }
            self.agreement = Agreement { is_confirmed: true, ..Agreement::default() };
        } else {
            self.doubt(with, cx);
        }
    }

    /// Plans a comparison, unless one is planned already.
    pub(super) fn doubt(&mut self, with: Option<SocketAddr>, cx: &Cx<'_>) {
        if self.agreement.doubt.is_none() && !self.profile.push_pull_interval.is_zero() {
            self.agreement.doubt = Some(Mismatch { with, view: cx.view });
            let patience = self.profile.gossip_interval.saturating_mul(2);
            self.timers.set(Timer::Mismatch, self.agreement.next.max(cx.now + patience));
        }
    }

    /// Whether this node has never had another one in its table, or has forgotten them all.
    pub(super) fn knows_no_member(&self) -> bool {
        self.table.len() <= 1
    }

    /// Handles a doubt, after new messages have had time to arrive.
    pub(super) fn on_mismatch_due(&mut self, cx: &mut Cx<'_>) {
        let Some(Mismatch { with, view }) = self.agreement.doubt.take() else { return };
        let Agreement { next, doubts, .. } = &mut self.agreement;
        // Something has arrived since, and the next probe shows whether it was the missing message. But where messages
        // arrive all the time, this says nothing.
        let has_waited = cx.now.since(*next) < self.profile.probe_interval && *doubts > 0;
        let backoff = Backoff::new(self.profile.probe_interval, self.profile.push_pull_interval);
        *next = cx.now + backoff.nth(*doubts);
        *doubts = doubts.saturating_add(1);
        if view != cx.view && !has_waited && !self.knows_no_member() {
            return;
        }
        // Most other nodes know what this node lacks.
        let mut other = || self.random_peer(cx).filter(|peer| peer.dialect == Dialect::Native);
        if let Some(with) = with.or_else(|| other().map(|peer| peer.addr)) {
            self.compare_with(with, cx);
        }
    }

    /// Whether the periodic exchange with a native node can be left out, because other nodes agree with this one. Now
    /// and then the exchange takes place nevertheless, because summaries do not include knowledge of members that are
    /// gone. If this node knows no such member, that happens less often.
    pub(super) fn is_confirmed(&mut self, cx: &mut Cx<'_>) -> bool {
        let knows_gone = self.table.len().max(cx.broadcasts.serf_members) > self.table.live();
        let left_out = if knows_gone { 4 } else { 8 };
        std::mem::take(&mut self.agreement.is_confirmed) && cx.rng.below(left_out) > 0
    }

    /// Number of groups in this node's summary.
    pub(super) fn groups(&self) -> usize {
        (self.table.len() / GROUP).clamp(1, limits::GROUPS)
    }

    /// Sends one number for each group. The layer above gives its numbers in its [`Sums`].
    pub(super) fn write_summary(&self, id: StreamId, user_state: &[u8], cx: &mut Cx<'_>) {
        let Sums { groups, events } = Sums::of(user_state);
        let summary = Summary { groups: self.sums(groups), view: cx.view, events };
        write(id, cx, |plain| native::encode_stream(&StreamMessage::Summary(summary), plain));
    }

    /// The answer to a summary: the part that must be sent, and, if events differ, the events that this node remembers.
    pub(super) fn difference(
        &self,
        theirs: &Summary,
        user_state: &[u8],
        cx: &Cx<'_>,
    ) -> (Extent, Option<EventSums>) {
        let Sums { groups, events } = Sums::of(user_state);
        let ours = self.sums(groups);
        let differ = |group: &u32| ours.get(*group as usize) != theirs.groups.get(*group as usize);
        let wanted = (0..theirs.groups.len() as u32).filter(differ).collect();
        let (theirs_of_events, ours_of_events) =
            (!events_agree(&cx.view, &theirs.view)).then(|| (theirs.events.clone(), events)).unzip();
        let extent = Extent::Part { groups: theirs.groups.len(), wanted, events: theirs_of_events };
        (extent, ours_of_events)
    }

    /// Sends the knowledge of some groups. `events` is what this node remembers of events, and `user_state` is the part
    /// of the layer above.
    pub(super) fn write_part(
        &self,
        id: StreamId,
        key: Option<&Key>,
        (extent, events): (&Extent, Option<EventSums>),
        user_state: &[u8],
        cx: &mut Cx<'_>,
    ) {
        let Extent::Part { wanted, .. } = extent else { return };
        let nodes = self.table.iter().filter(|(_, entry)| extent.holds(entry.identity.name()));
        let nodes = nodes.map(|(_, entry)| PushNode::from(entry)).collect();
        let state = PushPull { join: false, nodes, user_state };
        let difference = Difference { groups: wanted.clone(), events, state };
        answer(id, key, cx, |plain| native::encode_stream(&StreamMessage::Difference(difference), plain));
    }

    /// Learns the peer's knowledge of the groups that differ. Returns the part that the peer must get in return, if
    /// any.
    pub(super) fn take_difference(
        &mut self,
        theirs: &Difference<'_>,
        groups: usize,
        origin: Origin,
        cx: &mut Cx<'_>,
    ) -> Result<Option<Extent>, ExchangeError> {
        self.take_state(&theirs.state, origin, cx)?;
        let differs = theirs.events.is_some() || !theirs.groups.is_empty();
        let part = || Extent::Part { groups, wanted: theirs.groups.clone(), events: theirs.events.clone() };
        Ok(differs.then(part))
    }

    /// Summary of the knowledge of both layers, one number for each group.
    fn sums(&self, mut above: Vec<u32>) -> Vec<u32> {
        let groups = above.len();
        for (_, entry) in self.table.iter() {
            above[group(entry.identity.name(), groups)] ^= entry.fingerprint() as u32;
        }
        above
    }
}

fn agree(ours: &View, theirs: &View) -> bool {
    ours.members == theirs.members && events_agree(ours, theirs)
}

fn events_agree(ours: &View, theirs: &View) -> bool {
    (ours.event_ltime, ours.events) == (theirs.event_ltime, theirs.events)
}

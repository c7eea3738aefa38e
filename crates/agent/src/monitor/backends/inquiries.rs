//! The calls in which a host that is about to drain asks which of the remaining backends this one can reach.
//!
//! Invariant: a backend is called unreachable only if a connection to it has failed, or is still pending at the deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::cx::Cx;
use villein_core::io::StreamId;
use villein_core::time::{Duration, Instant};
use villein_model::peer::PeerMessage;

/// Time for the connections of an inquiry. It covers one lost SYN, and ends before the caller's fan-out does.
const INQUIRY_TIME: Duration = Duration::from_millis(1500);

/// The inquiries in progress. The node bounds the number of calls.
#[derive(Debug, Default)]
pub(super) struct Inquiries(BTreeMap<StreamId, Inquiry>);

#[derive(Debug)]
struct Inquiry {
    until: Instant,
    pending: BTreeSet<SocketAddr>,
    failed: Vec<SocketAddr>,
}

impl Inquiries {
    /// Has a call wait for the results at these addresses.
    pub(super) fn add(&mut self, call: StreamId, pending: BTreeSet<SocketAddr>, cx: &mut Cx<'_>) {
        self.0.insert(call, Inquiry { until: cx.clock.now + INQUIRY_TIME, pending, failed: Vec::new() });
        self.answer_due(cx);
    }

    pub(super) fn forget(&mut self, call: StreamId) {
        self.0.remove(&call);
    }

    pub(super) fn on_result(&mut self, addr: SocketAddr, is_reached: bool, cx: &mut Cx<'_>) {
        for inquiry in self.0.values_mut() {
            if inquiry.pending.remove(&addr) && !is_reached {
                inquiry.failed.push(addr);
            }
        }
        self.answer_due(cx);
    }

    /// Answers the inquiries that have all their results, or no more time.
    pub(super) fn answer_due(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        let is_due = |_: &StreamId, inquiry: &mut Inquiry| inquiry.pending.is_empty() || inquiry.until <= now;
        for (call, Inquiry { pending, mut failed, .. }) in self.0.extract_if(.., is_due) {
            failed.extend(pending);
            cx.send(call, &PeerMessage::UnreachableBackends(failed));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|inquiry| inquiry.until).min()
    }
}

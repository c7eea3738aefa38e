//! The context that the parts of a node share while one input is handled.

use crate::broadcast::Broadcasts;
use crate::coordinate::Coordinates;
use crate::io::Outbox;
use crate::metric::{Metric, Metrics};
use crate::note::Note;
use crate::rng::Rng;
use crate::swim::Notice;
use crate::text::Text;
use crate::time::Instant;
use crate::wire::Dialect;
use crate::wire::message::View;
use crate::wire::serf::Codec;

/// The context, lent to the layers for one call.
pub(crate) struct Cx<'a> {
    /// Time of the input.
    pub(crate) now: Instant,
    /// Seconds since 1970 at that time; 0 if the driver has not told.
    pub(crate) date: u64,
    /// Source of random numbers.
    pub(crate) rng: &'a mut Rng,
    /// Collects the actions, and holds the packet that is being put together.
    pub(crate) out: &'a mut Outbox,
    /// Encodes and decodes packets.
    pub(crate) codec: &'a mut Codec,
    /// Messages that wait to be gossiped.
    pub(crate) broadcasts: &'a mut Broadcasts,
    /// Network coordinates of the nodes.
    pub(crate) coordinates: &'a mut Coordinates,
    /// Summary of what this node knows, as of the beginning of the call.
    pub(crate) view: View,
    /// The node's metrics.
    pub(crate) metrics: &'a mut Metrics,
    /// News of the membership layer, which the node carries to the Serf layer after the call.
    pub(crate) notices: &'a mut Vec<Notice>,
    /// Whether the message at hand has come unencrypted, although this node has keys.
    pub(crate) is_plaintext: bool,
    /// Set while the node is sealed: the hosts that are being expelled.
    pub(crate) expelled: Option<&'a [Text]>,
}

impl Cx<'_> {
    pub(crate) fn note(&mut self, note: Note) {
        self.out.note(note);
    }

    /// Whether no sign of life of this node counts. It then fails, and its services get no more traffic.
    pub(crate) fn is_expelled(&self, name: &[u8]) -> bool {
        self.expelled.is_some_and(|hosts| hosts.iter().any(|host| **host == *name))
    }

    /// Adds waiting gossip to the packet that is being put together, as far as there is room.
    pub(crate) fn fill(&mut self, room: usize) {
        let Cx { broadcasts, out, metrics, now, .. } = self;
        broadcasts
            .fill(*now, room, &mut out.batch, |length| metrics.count(Metric::MsgsSent, length as f64, *now));
    }

    /// Counts that the messages taken for prompt sending go to one more node.
    pub(crate) fn count_forwarded(&mut self, dialect: Dialect) {
        let Cx { broadcasts, metrics, now, .. } = self;
        broadcasts.taken(dialect).for_each(|length| metrics.count(Metric::MsgsSent, length as f64, *now));
    }

    /// Adds one value to a metric.
    pub(crate) fn count(&mut self, metric: Metric, value: f64) {
        self.metrics.count(metric, value, self.now);
    }
}

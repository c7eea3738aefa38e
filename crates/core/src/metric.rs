//! Metrics of a node: the names and values of its telemetry (agent.md 16).
//!
//! A measured value is added to the [`Tally`] of its [`Metric`]. It is also added to a log of single values while the
//! driver wants that log. This file decides which metrics there are, and their names. The reader decides when tallies
//! are read and reset, and how they are shown. The invariant: measuring allocates no memory, and values are dropped
//! rather than held without bound.

use crate::limits;
use crate::time::{Duration, Instant};

/// Meaning of a metric's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The values are added up.
    Counter,
    /// The values are averaged: times in milliseconds, sizes in bytes, or lengths of queues.
    Sample,
    /// The last value is the current one.
    Gauge,
}

macro_rules! metrics {
    ($( $(#[$doc:meta])* $variant:ident => $kind:ident, $name:literal; )*) => {
        /// One metric.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Metric { $( $(#[$doc])* $variant, )* }

        impl Metric {
            /// All metrics, in the order of their declaration.
            pub const ALL: [Metric; METRICS] = [ $( Metric::$variant, )* ];

            /// Serf's name of the metric, without the program's own prefix.
            pub const fn name(self) -> &'static str {
                match self { $( Metric::$variant => $name, )* }
            }

            /// Meaning of the metric's values.
            pub const fn kind(self) -> Kind {
                match self { $( Metric::$variant => Kind::$kind, )* }
            }
        }

        const METRICS: usize = [ $( Metric::$variant, )* ].len();
    };
}

metrics! {
    /// Bytes of a datagram that was sent.
    UdpSent => Counter, "memberlist.udp.sent";
    /// Bytes of a datagram that was received.
    UdpReceived => Counter, "memberlist.udp.received";
    /// A stream that a peer opened.
    TcpAccept => Counter, "memberlist.tcp.accept";
    /// A stream that this node opened; counted when it is connected.
    TcpConnect => Counter, "memberlist.tcp.connect";
    /// Bytes of a message that was written to a stream.
    TcpSent => Counter, "memberlist.tcp.sent";
    /// An accepted message that a node is alive.
    MsgAlive => Counter, "memberlist.msg.alive";
    /// An accepted message that a node does not answer.
    MsgSuspect => Counter, "memberlist.msg.suspect";
    /// An accepted message that a node is dead, or that it leaves.
    MsgDead => Counter, "memberlist.msg.dead";
    /// Local health score, whenever it changes; 0 is healthy.
    HealthScore => Gauge, "memberlist.health.score";
    /// A probe that got more time because this node is not healthy.
    DegradedProbe => Counter, "memberlist.degraded.probe";
    /// Milliseconds from the start of a probe to its end.
    ProbeNode => Sample, "memberlist.probeNode";
    /// Milliseconds from the start to the end of an exchange of states that this node began.
    PushPullNode => Sample, "memberlist.pushPullNode";
    /// One sample for each tick of gossip. Its value is always 0, because the core does not time computation.
    Gossip => Sample, "memberlist.gossip";
    /// Bytes of a received message of the Serf layer.
    MsgsReceived => Sample, "serf.msgs.received";
    /// Bytes of a message of the Serf layer; counted each time that the message is gossiped.
    MsgsSent => Sample, "serf.msgs.sent";
    /// A member appeared, or came back.
    MemberJoin => Counter, "serf.member.join";
    /// A failed member was told to leave.
    MemberLeave => Counter, "serf.member.leave";
    /// A member failed.
    MemberFailed => Counter, "serf.member.failed";
    /// A member left.
    MemberLeft => Counter, "serf.member.left";
    /// A member changed its tags, its address or its versions.
    MemberUpdate => Counter, "serf.member.update";
    /// A member came back within a minute of its failure.
    MemberFlap => Counter, "serf.member.flap";
    /// A user event was received for the first time.
    Events => Counter, "serf.events";
    /// A query was received for the first time.
    Queries => Counter, "serf.queries";
    /// A member acknowledged a query of this node.
    QueryAcks => Counter, "serf.query_acks";
    /// A member answered a query of this node.
    QueryResponses => Counter, "serf.query_responses";
    /// Number of intents that wait to be gossiped.
    QueueIntent => Sample, "serf.queue.Intent";
    /// Number of user events that wait to be gossiped.
    QueueEvent => Sample, "serf.queue.Event";
    /// Number of queries that wait to be gossiped.
    QueueQuery => Sample, "serf.queue.Query";
    /// Milliseconds by which a round trip moved this node's coordinate.
    CoordinateAdjustment => Sample, "serf.coordinate.adjustment-ms";
    /// Milliseconds for adding one line to the snapshot.
    SnapshotAppendLine => Sample, "serf.snapshot.appendLine";
    /// Milliseconds for rewriting the snapshot.
    SnapshotCompact => Sample, "serf.snapshot.compact";
}

/// Summary of the values of one metric since the last reset.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[repr(align(64))] // exactly one line of the processor's cache, not parts of two
pub struct Tally {
    /// Number of values; while it is 0, the other fields mean nothing.
    pub count: u64,
    /// Sum of the values.
    pub sum: f64,
    /// Sum of the squares of the values.
    pub sum_of_squares: f64,
    /// Smallest value.
    pub min: f64,
    /// Largest value.
    pub max: f64,
    /// Latest value.
    pub last: f64,
    /// Time of the latest value.
    pub updated: Instant,
}

impl Tally {
    /// Adds one value.
    pub fn add(&mut self, value: f64, now: Instant) {
        let is_first = self.count == 0;
        self.count += 1;
        self.sum += value;
        self.sum_of_squares += value * value;
        self.min = if is_first || value < self.min { value } else { self.min };
        self.max = if is_first || value > self.max { value } else { self.max };
        self.last = value;
        self.updated = now;
    }

    /// Adds a tally of later values.
    pub fn merge(&mut self, later: &Tally) {
        if self.count == 0 {
            *self = *later;
        } else if later.count > 0 {
            self.count += later.count;
            self.sum += later.sum;
            self.sum_of_squares += later.sum_of_squares;
            self.min = self.min.min(later.min);
            self.max = self.max.max(later.max);
            (self.last, self.updated) = (later.last, later.updated);
        }
    }

    /// The average; 0 without values.
    pub fn mean(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.sum / self.count as f64 }
    }

    /// The standard deviation of a sample; 0 for fewer than two values.
    pub fn stddev(&self) -> f64 {
        if self.count < 2 {
            return 0.0;
        }
        let count = self.count as f64;
        let squares = count * self.sum_of_squares - self.sum * self.sum;
        // Rounding can make the difference slightly negative.
        (squares.max(0.0) / (count * (count - 1.0))).sqrt()
    }
}

/// All metrics of one node.
#[derive(Clone, Debug)]
pub struct Metrics {
    tallies: [Tally; METRICS],
    /// Latest single values, in their order. The list has no capacity while the log is off.
    log: Vec<(Metric, f64)>,
    dropped: u64,
}

impl Metrics {
    pub(crate) fn new() -> Metrics {
        Metrics { tallies: [Tally::default(); METRICS], log: Vec::new(), dropped: 0 }
    }

    /// Tally of one metric.
    pub fn get(&self, metric: Metric) -> &Tally {
        &self.tallies[metric as usize]
    }

    /// All metrics that have a value, in the order of [`Metric::ALL`].
    pub fn iter(&self) -> impl Iterator<Item = (Metric, &Tally)> {
        Metric::ALL.into_iter().map(|metric| (metric, self.get(metric))).filter(|(_, tally)| tally.count > 0)
    }

    /// Total number of single values that were dropped because the log was full.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Adds a value to the tally of its metric, and to the log if that is on.
    pub(crate) fn count(&mut self, metric: Metric, value: f64, now: Instant) {
        self.tallies[metric as usize].add(value, now);
        if self.log.len() < self.log.capacity() {
            self.log.push((metric, value));
        } else if self.log.capacity() > 0 {
            self.dropped += 1;
        }
    }

    /// Switches the log of single values on or off.
    pub(crate) fn set_log(&mut self, wanted: bool) {
        match (wanted, self.log.capacity() > 0) {
            (true, false) => self.log.reserve_exact(limits::METRIC_VALUES),
            (false, true) => self.log = Vec::new(),
            (true, true) | (false, false) => {}
        }
    }

    /// A copy of the tallies, without the log.
    pub(crate) fn tallies(&self) -> Metrics {
        Metrics { log: Vec::new(), ..*self }
    }

    /// Resets all tallies; the log stays.
    pub(crate) fn reset(&mut self) {
        self.tallies = [Tally::default(); METRICS];
    }

    /// Removes the logged values and returns them.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = (Metric, f64)> + '_ {
        self.log.drain(..)
    }
}

/// Converts a time to milliseconds, the unit of metrics.
pub(crate) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_metric_has_a_unique_name_and_index() {
        let names: BTreeSet<_> = Metric::ALL.iter().map(|metric| metric.name()).collect();
        assert_eq!(names.len(), METRICS);
        for (place, metric) in Metric::ALL.into_iter().enumerate() {
            assert_eq!(metric as usize, place);
        }
    }

    /// Four datagrams that Serf's agent sent. It showed minimum, mean, maximum and deviation as below.
    #[test]
    fn a_tally_sums_up_its_values() {
        let mut tally = Tally::default();
        assert_eq!((tally.mean(), tally.stddev()), (0.0, 0.0));
        for (at, value) in [(1, 306.0), (2, 42.0), (3, 306.0), (9, 305.0)] {
            tally.add(value, Instant::from_nanos(at));
        }
        assert_eq!(
            (tally.count, tally.sum, tally.min, tally.max, tally.last),
            (4, 959.0, 42.0, 306.0, 305.0)
        );
        assert_eq!(tally.updated, Instant::from_nanos(9));
        assert_eq!((tally.mean(), format!("{:.3}", tally.stddev())), (239.75, "131.834".to_owned()));
        let mut even = Tally::default();
        for _ in 0..3 {
            even.add(0.1, Instant::ORIGIN);
        }
        assert!(even.stddev() < 1e-8, "{}", even.stddev());
    }

    #[test]
    fn values_are_logged_only_when_enabled_and_within_the_limit() {
        let mut metrics = Metrics::new();
        let count = |metrics: &mut Metrics, value| metrics.count(Metric::UdpSent, value, Instant::ORIGIN);
        count(&mut metrics, 1.0);
        assert_eq!((metrics.drain().count(), metrics.dropped()), (0, 0), "nobody wants them");
        metrics.set_log(true);
        count(&mut metrics, 2.0);
        metrics.set_log(true);
        assert_eq!(metrics.drain().collect::<Vec<_>>(), [(Metric::UdpSent, 2.0)]);
        for _ in 0..limits::METRIC_VALUES + 3 {
            count(&mut metrics, 3.0);
        }
        assert_eq!((metrics.drain().count(), metrics.dropped()), (limits::METRIC_VALUES, 3));
        metrics.set_log(false);
        count(&mut metrics, 4.0);
        assert_eq!((metrics.drain().count(), metrics.dropped()), (0, 3));
        assert_eq!(metrics.get(Metric::UdpSent).count, 3 + limits::METRIC_VALUES as u64 + 3);
        let named: Vec<_> = metrics.iter().map(|(metric, _)| metric.name()).collect();
        assert_eq!(named, ["memberlist.udp.sent"]);
        metrics.reset();
        assert_eq!(metrics.iter().count(), 0);
    }
}

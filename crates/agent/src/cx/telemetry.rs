//! Metrics: counters and measurements of the agent and its node, for statsd, statsite and SIGUSR1 (agent.md 16).
//!
//! The node keeps its own tallies. They are taken over when an interval of ten seconds is over, when values are sent to
//! a sink, and when SIGUSR1 asks for them. Without a sink, metrics never wake the agent. The agent's clock does not
//! advance while the agent works, so samples of the duration of internal work only count how often it was done.
//!
//! Invariant: the kept intervals, the names in one interval and the bytes that wait for a sink are bounded.

use crate::io::Outbox;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write as _;
use villein_config::Settings;
use villein_core::metric::{Kind, Metric, Tally};
use villein_core::time::{Duration, Instant};
use villein_core::{Node, Stats};
use villein_model::io::{Clock, Sink, StoreOp};
use villein_model::text::escape;
use villein_model::text::time::local;

/// Finished intervals of ten seconds whose metrics are kept: one minute (agent.md 16).
const METRIC_INTERVALS: i64 = 6;

/// Names of metrics in one interval. The agent's own are a few dozen; those of events, queries and handlers make up the
/// rest. Further names are not reported.
const METRIC_NAMES: usize = 512;

/// Bytes of one packet with metrics, small enough for one datagram on every network.
const METRIC_PACKET_BYTES: usize = 1400;

/// First part of every name.
const PREFIX: &str = "serf-agent";

/// Length of an interval in seconds; intervals begin at multiples of it.
const INTERVAL: i64 = 10;

/// Gauges for the numbers of members that are present, that failed, and that left. Serf has no such gauges.
const MEMBERS: [&str; 3] = ["serf.members.alive", "serf.members.failed", "serf.members.left"];

/// Time for which values wait, so that several share one packet.
const FLUSH: Duration = Duration::from_secs(1);

/// Recent counters and measurements.
#[derive(Debug)]
pub(crate) struct Telemetry {
    sinks: Vec<Sink>,
    host_name: String,
    /// Sinks whose failure was already logged.
    failed: BTreeSet<Sink>,
    started: Option<Instant>,
    current: Interval,
    /// The values of [`MEMBERS`], if the current interval has any.
    members: Option<[usize; 3]>,
    /// Counts and measurements of the node since the start, without the current interval.
    totals: BTreeMap<Metric, Tally>,
    /// Finished intervals, the oldest first.
    finished: VecDeque<Interval>,
    /// Complete lines that wait for the sinks.
    pending: String,
    flush_at: Option<Instant>,
}

/// Values of one interval.
#[derive(Debug, Default)]
struct Interval {
    /// Unix time at which the interval begins.
    start: i64,
    gauges: Tallies,
    counters: Tallies,
    samples: Tallies,
}

type Tallies = BTreeMap<String, Tally>;

impl Telemetry {
    /// Creates empty metrics.
    pub(crate) fn new(settings: &Settings) -> Telemetry {
        Telemetry::of(settings.metric_sinks.clone(), settings.host_name.clone())
    }

    fn of(sinks: Vec<Sink>, host_name: String) -> Telemetry {
        Telemetry {
            sinks,
            host_name,
            failed: BTreeSet::new(),
            started: None,
            current: Interval::default(),
            members: None,
            totals: BTreeMap::new(),
            finished: VecDeque::new(),
            pending: String::new(),
            flush_at: None,
        }
    }

    /// Whether there is a sink for single values.
    pub(crate) fn has_sinks(&self) -> bool {
        !self.sinks.is_empty()
    }

    /// Whether the current interval is over. Then the node's tallies must be taken over first, because they belong to
    /// it and not to the next.
    pub(crate) fn is_interval_over(&self, clock: Clock) -> bool {
        self.started.is_some() && interval_of(clock) != self.current.start
    }

    /// Begins the interval that contains `clock`.
    pub(crate) fn begin_interval(&mut self, clock: Clock) {
        if self.started.is_none() {
            self.started = Some(clock.now);
        } else if !self.current.is_empty() {
            self.finished.push_back(std::mem::take(&mut self.current));
        }
        self.members = None;
        self.current.start = interval_of(clock);
        let oldest = self.current.start - METRIC_INTERVALS * INTERVAL;
        self.finished.retain(|interval| (oldest..self.current.start).contains(&interval.start));
    }

    /// Adds one to a counter.
    pub(crate) fn count(&mut self, name: &str, clock: Clock) {
        self.add(Kind::Counter, name, 1.0, clock);
    }

    /// Adds a measured value; durations are in milliseconds.
    pub(crate) fn sample(&mut self, name: &str, value: f64, clock: Clock) {
        self.add(Kind::Sample, name, value, clock);
    }

    /// Adds the node's tallies to the current interval.
    pub(crate) fn take_tallies(&mut self, node: &mut Node) {
        for (metric, tally) in node.take_metrics().iter() {
            self.totals.entry(metric).or_default().merge(tally);
            if let Some(known) = self.current.tally(metric.kind(), metric.name()) {
                known.merge(tally);
            }
        }
    }

    /// Everything that the node has counted of this metric since the start.
    pub(crate) fn total(&self, metric: Metric, node: &Node) -> Tally {
        let mut total = self.totals.get(&metric).copied().unwrap_or_default();
        total.merge(node.metrics().get(metric));
        total
    }

    /// Updates the gauges of the members: when a number has changed, and once in each interval, because a restarted
    /// collector has lost the earlier values.
    pub(crate) fn take_members(&mut self, stats: &Stats, clock: Clock) {
        let present = stats.members.saturating_sub(stats.failed + stats.left);
        let members = [present, stats.failed, stats.left];
        if self.members.replace(members) != Some(members) {
            for (name, number) in MEMBERS.into_iter().zip(members) {
                self.add(Kind::Gauge, name, number as f64, clock);
            }
        }
    }

    /// Passes the single values of the node on to the sinks.
    pub(crate) fn take_values(&mut self, node: &mut Node, clock: Clock) {
        if self.has_sinks() {
            for (metric, value) in node.drain_values() {
                self.send(metric.kind(), metric.name(), value, clock);
            }
        }
    }

    /// Counts writes to the snapshot.
    pub(crate) fn on_store(&mut self, op: StoreOp<'_>, clock: Clock) {
        match op {
            StoreOp::Append(lines) => {
                for _ in lines.iter().filter(|&&byte| byte == b'\n') {
                    self.sample(Metric::SnapshotAppendLine.name(), 0.0, clock);
                }
            }
            StoreOp::Replace(_) => self.sample(Metric::SnapshotCompact.name(), 0.0, clock),
            StoreOp::Sync => {}
        }
    }

    fn add(&mut self, kind: Kind, name: &str, value: f64, clock: Clock) {
        if self.has_sinks() {
            self.send(kind, name, value, clock);
        }
        if let Some(tally) = self.current.tally(kind, name) {
            tally.add(value, clock.now);
        }
    }

    fn send(&mut self, kind: Kind, name: &str, value: f64, clock: Clock) {
        let unit = match kind {
            Kind::Counter => "c",
            Kind::Sample => "ms",
            Kind::Gauge => "g",
        };
        let name = self.full_name(kind, name);
        writeln!(self.pending, "{name}:{value:.6}|{unit}").expect("a String takes any text");
        self.flush_at.get_or_insert(clock.now + FLUSH);
    }

    /// Time at which waiting values are sent.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.flush_at
    }

    /// Handles a failure of a sink. Returns a log line the first time that each sink fails.
    pub(crate) fn on_failed(&mut self, sink: Sink, why: &str) -> Option<String> {
        let what = match sink {
            Sink::Statsd => "cannot send metrics to statsd",
            Sink::Statsite => "cannot send metrics to statsite",
            Sink::Syslog => "cannot send log lines to syslog",
            Sink::ServiceManager => "cannot notify the service manager",
        };
        let is_new = self.failed.insert(sink);
        is_new.then(|| format!("{what}: {}; further errors are not logged", escape::line(why.as_bytes())))
    }

    /// Whether waiting values should be sent now, because of their age or their size.
    pub(crate) fn is_due(&self, clock: Clock) -> bool {
        self.flush_at.is_some_and(|at| at <= clock.now) || self.pending.len() >= METRIC_PACKET_BYTES
    }

    /// Sends the waiting lines to the sinks.
    pub(crate) fn flush(&mut self, out: &mut Outbox) {
        let mut rest = self.pending.as_str();
        while !rest.is_empty() {
            let (packet, later) = rest.split_at(packet_end(rest));
            for sink in &self.sinks {
                out.report(*sink, packet.as_bytes());
            }
            rest = later;
        }
        self.pending.clear();
        self.flush_at = None;
    }

    /// Text for SIGUSR1: the finished intervals of the last minute.
    pub(crate) fn dump(&self, clock: Clock) -> String {
        let mut text = String::new();
        for interval in &self.finished {
            let start = zoned(Clock { unix_seconds: interval.start, ..clock });
            for (name, tally) in &interval.gauges {
                let name = self.full_name(Kind::Gauge, name);
                writeln!(text, "[{start}][G] '{name}': {:.3}", tally.last).expect("a String takes any text");
            }
            let counters = interval.counters.iter().map(|entry| ('C', entry));
            let samples = interval.samples.iter().map(|entry| ('S', entry));
            for (letter, (name, tally)) in counters.chain(samples) {
                let (name, values) = (self.full_name(Kind::Sample, name), shown(tally));
                let updated = self.shown_time(tally.updated, clock);
                writeln!(text, "[{start}][{letter}] '{name}': {values} LastUpdated: {updated}")
                    .expect("a String takes any text");
            }
        }
        text
    }

    /// Full name of a metric. With sinks, gauges contain the host name, so that a collector does not mix up the gauges
    /// of several hosts.
    fn full_name(&self, kind: Kind, name: &str) -> String {
        match kind {
            Kind::Gauge if self.has_sinks() => format!("{PREFIX}.{}.{}", flat(&self.host_name), flat(name)),
            _ => format!("{PREFIX}.{}", flat(name)),
        }
    }

    /// Formats a time as wall-clock time and as time since the start.
    fn shown_time(&self, at: Instant, clock: Clock) -> String {
        let ago = clock.now.since(at).as_secs();
        let then = Clock { unix_seconds: clock.unix_seconds.saturating_sub_unsigned(ago), ..clock };
        format!("{} m=+{:.9}", zoned(then), at.since(self.started.unwrap_or(at)).as_secs_f64())
    }
}

impl Interval {
    fn is_empty(&self) -> bool {
        self.gauges.is_empty() && self.counters.is_empty() && self.samples.is_empty()
    }

    /// The tally with this name; `None` if there is no room for a new name.
    fn tally(&mut self, kind: Kind, name: &str) -> Option<&mut Tally> {
        let names = self.gauges.len() + self.counters.len() + self.samples.len();
        let tallies = match kind {
            Kind::Gauge => &mut self.gauges,
            Kind::Counter => &mut self.counters,
            Kind::Sample => &mut self.samples,
        };
        if !tallies.contains_key(name) {
            if names >= METRIC_NAMES {
                return None;
            }
            tallies.insert(name.to_owned(), Tally::default());
        }
        tallies.get_mut(name)
    }
}

/// Formats a tally. Equal values are shown by their sum alone.
fn shown(tally: &Tally) -> String {
    let Tally { count, sum, min, max, .. } = tally;
    let (mean, deviation) = (tally.mean(), tally.stddev());
    if deviation < 1e-9 {
        return format!("Count: {count} Sum: {sum:.3}");
    }
    format!("Count: {count} Min: {min:.3} Mean: {mean:.3} Max: {max:.3} Stddev: {deviation:.3} Sum: {sum:.3}")
}

fn interval_of(clock: Clock) -> i64 {
    clock.unix_seconds.div_euclid(INTERVAL) * INTERVAL
}

/// Replaces characters that would separate a name from its value or from the next line.
fn flat(name: &str) -> String {
    name.chars()
        .map(|c| if c == ':' || c == '|' || c.is_whitespace() || c.is_control() { '_' } else { c })
        .collect()
}

/// End of the first packet of these lines: after as many complete lines as fit, but at least one.
fn packet_end(lines: &str) -> usize {
    if lines.len() <= METRIC_PACKET_BYTES {
        return lines.len();
    }
    let room = &lines.as_bytes()[..METRIC_PACKET_BYTES];
    let last = room.iter().rposition(|&byte| byte == b'\n');
    last.or_else(|| lines.find('\n')).map_or(lines.len(), |end| end + 1)
}

/// Formats local time as `2026-11-22 20:29:20 +0000 UTC`.
fn zoned(clock: Clock) -> String {
    let minutes = clock.offset_seconds / 60;
    let sign = if minutes < 0 { '-' } else { '+' };
    let offset = format!("{sign}{:02}{:02}", minutes.abs() / 60, minutes.abs() % 60);
    let name = if clock.offset_seconds == 0 { "UTC" } else { &offset };
    format!("{} {offset} {name}", local(clock).strftime("%F %T"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Action;

    fn clock(seconds: u64) -> Clock {
        let now = Instant::from_nanos(seconds * 1_000_000_000);
        Clock { now, unix_seconds: 1_795_379_355 + seconds as i64, offset_seconds: 0 }
    }

    fn telemetry(sinks: Vec<Sink>) -> Telemetry {
        let mut telemetry = Telemetry::of(sinks, "vm".to_owned());
        telemetry.begin_interval(clock(0));
        telemetry
    }

    fn packets(telemetry: &mut Telemetry, clock: Clock) -> Vec<(Sink, String)> {
        let mut out = Outbox::new();
        if telemetry.is_due(clock) {
            telemetry.flush(&mut out);
        }
        let packet = |action| match action {
            Action::Report { sink, bytes } => (sink, String::from_utf8_lossy(bytes).into_owned()),
            other => panic!("only packets are made, not {other:?}"),
        };
        out.actions().map(packet).collect()
    }

    #[test]
    fn finished_intervals_of_the_last_minute_are_shown() {
        let mut telemetry = telemetry(Vec::new());
        for (second, value) in [(1, 41.0), (2, 110.0)] {
            telemetry.sample("serf.msgs.received", value, clock(second));
        }
        telemetry.count("agent.ipc.accept", clock(1));
        telemetry.count("agent.ipc.accept", clock(3));
        assert_eq!(telemetry.dump(clock(4)), "", "the interval is not over");
        assert!(!telemetry.is_interval_over(clock(4)) && telemetry.is_interval_over(clock(5)));
        telemetry.begin_interval(clock(5));
        assert_eq!(
            telemetry.dump(clock(9)),
            "[2026-11-22 20:29:10 +0000 UTC][C] 'serf-agent.agent.ipc.accept': Count: 2 Sum: 2.000 \
             LastUpdated: 2026-11-22 20:29:18 +0000 UTC m=+3.000000000\n\
             [2026-11-22 20:29:10 +0000 UTC][S] 'serf-agent.serf.msgs.received': Count: 2 Min: 41.000 Mean: 75.500 \
             Max: 110.000 Stddev: 48.790 Sum: 151.000 LastUpdated: 2026-11-22 20:29:17 +0000 UTC m=+2.000000000\n"
        );
        telemetry.begin_interval(clock(60));
        assert_ne!(telemetry.dump(clock(60)), "");
        telemetry.begin_interval(clock(75));
        assert_eq!(telemetry.dump(clock(75)), "", "a minute is over");
    }

    #[test]
    fn sinks_get_every_value_in_packets() {
        let mut telemetry = telemetry(vec![Sink::Statsd, Sink::Statsite]);
        assert_eq!(telemetry.deadline(), None);
        telemetry.count("serf.member.join", clock(1));
        telemetry.sample("agent.invoke./bin/x y:z", 4.5, clock(1));
        assert_eq!(telemetry.deadline(), Some(clock(2).now));
        assert_eq!(packets(&mut telemetry, clock(1)), []);
        let text = "serf-agent.serf.member.join:1.000000|c\nserf-agent.agent.invoke./bin/x_y_z:4.500000|ms\n";
        let wanted = [Sink::Statsd, Sink::Statsite].map(|sink| (sink, text.to_owned()));
        assert_eq!(packets(&mut telemetry, clock(2)), wanted);
        assert_eq!(telemetry.deadline(), None);
        for _ in 0..100 {
            telemetry.count("serf.events.deploy", clock(3));
        }
        let packets = packets(&mut telemetry, clock(3));
        assert!(packets.len() > 2, "much does not wait");
        assert!(packets.iter().all(|(_, text)| text.len() <= METRIC_PACKET_BYTES && text.ends_with('\n')));
        assert_eq!(packets.iter().map(|(_, text)| text.lines().count()).sum::<usize>(), 200);
    }

    #[test]
    fn member_gauges_are_sent_on_change_and_every_interval() {
        let mut telemetry = telemetry(vec![Sink::Statsd]);
        let stats = Stats { members: 9, failed: 2, left: 1, ..Stats::default() };
        let text = |[alive, failed, left]: [u32; 3]| {
            let lines = [("alive", alive), ("failed", failed), ("left", left)];
            lines
                .map(|(name, value)| format!("serf-agent.vm.serf.members.{name}:{value}.000000|g\n"))
                .concat()
        };
        telemetry.take_members(&stats, clock(1));
        telemetry.take_members(&stats, clock(1));
        assert_eq!(packets(&mut telemetry, clock(2)), [(Sink::Statsd, text([6, 2, 1]))]);
        telemetry.take_members(&Stats { failed: 3, ..stats }, clock(2));
        assert_eq!(packets(&mut telemetry, clock(3)), [(Sink::Statsd, text([5, 3, 1]))]);
        telemetry.take_members(&Stats { failed: 3, ..stats }, clock(4));
        assert_eq!(packets(&mut telemetry, clock(5)), []);
        telemetry.begin_interval(clock(5));
        telemetry.take_members(&Stats { failed: 3, ..stats }, clock(5));
        assert_eq!(packets(&mut telemetry, clock(6)), [(Sink::Statsd, text([5, 3, 1]))]);
        assert!(telemetry.dump(clock(6)).contains("[G] 'serf-agent.vm.serf.members.failed': 3.000\n"));
    }

    #[test]
    fn metric_names_are_bounded() {
        let mut telemetry = telemetry(Vec::new());
        for number in 0..METRIC_NAMES + 9 {
            telemetry.count(&format!("serf.events.{number}"), clock(1));
        }
        telemetry.count("serf.events.0", clock(1));
        telemetry.begin_interval(clock(5));
        let text = telemetry.dump(clock(5));
        assert_eq!(text.lines().count(), METRIC_NAMES);
        assert!(text.lines().next().is_some_and(|line| line.contains("events.0': Count: 2")));
    }
}

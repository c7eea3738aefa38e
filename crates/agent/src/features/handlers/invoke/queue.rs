//! Waiting events and counters of one handler.
//!
//! Invariant: the waiting events are bounded in number and in bytes. The oldest are dropped for the latest, and member
//! events only when no others wait.

use super::coalesce::{self, fold};
use crate::cx::Cx;
use crate::cx::throttle::Throttle;
use crate::features::handlers::report::{Exit, HandlerCounts};
use crate::features::handlers::script::Job;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use villein_config::entry::handler::Handler;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::text::escape;

/// Member events that wait for one handler before they are merged. Merging loses no member's last state.
const HANDLER_MEMBER_EVENTS: usize = 1024;

/// Bytes of the events that wait for one handler: several times the member events of a large cluster. The oldest are dropped.
const HANDLER_QUEUE_BYTES: usize = 16 << 20;

/// Memory that a waiting event takes beside its contents. It counts towards that limit, so that small events are bounded too.
const HANDLER_EVENT_OVERHEAD: usize = 256;

/// A handler with its waiting events.
#[derive(Debug)]
pub(super) struct HandlerQueue {
    /// Identifies the lane; never reused, even after a reload.
    pub(super) id: u64,
    pub(super) handler: Arc<Handler>,
    queue: Queue,
    counts: HandlerCounts,
    losses: Throttle,
    /// When it has last dropped an event.
    pub(super) dropped_at: Option<Instant>,
}

/// Waiting job for one event.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    /// Number of the event; later events have larger numbers.
    pub(super) number: u64,
    /// Position of the handler in the configuration when the event arrived.
    pub(super) place: usize,
    pub(super) job: Job,
    /// Number of its scripts that were interrupted.
    pub(super) interrupted: u8,
}

/// Waiting jobs, bounded in number and in bytes.
#[derive(Debug, Default)]
struct Queue {
    jobs: VecDeque<Waiting>,
    bytes: usize,
    /// The jobs that are member events. Counting them for each new event would take quadratic time.
    member_events: usize,
    /// Numbers of events that were combined with others, and the jobs that they have now.
    folded: Vec<(u64, Option<Job>)>,
}

impl HandlerQueue {
    pub(super) fn new(id: u64, handler: &Handler) -> HandlerQueue {
        HandlerQueue {
            id,
            handler: Arc::new(handler.clone()),
            queue: Queue::default(),
            counts: HandlerCounts::default(),
            losses: Throttle::default(),
            dropped_at: None,
        }
    }

    /// Whether this is the lane of `handler`, perhaps with other options.
    pub(super) fn is_for(&self, handler: &Handler) -> bool {
        self.handler.filter == handler.filter && self.handler.command == handler.command
    }

    /// Whether this lane has the same filter as `handler`.
    pub(super) fn has_filter_of(&self, handler: &Handler) -> bool {
        self.handler.filter == handler.filter
    }

    /// Gives the lane to `handler`, with its waiting events and running scripts, so that events keep their order. The
    /// counters belong to a command: for another command they begin at zero.
    pub(super) fn with(self, handler: &Handler) -> HandlerQueue {
        let lane = HandlerQueue { handler: Arc::new(handler.clone()), ..self };
        if lane.handler.command == self.handler.command {
            return lane;
        }
        let counts = HandlerCounts { running: lane.counts.running, ..HandlerCounts::default() };
        HandlerQueue { counts, losses: Throttle::default(), dropped_at: None, ..lane }
    }

    /// Whether one more script of this handler may run.
    pub(super) fn has_room(&self) -> bool {
        self.counts.running < self.handler.concurrency
    }

    /// Whether the scripts of this handler take turns with those of other handlers.
    pub(super) fn takes_turns(&self) -> bool {
        self.handler.takes_turns()
    }

    /// Position of the oldest job among the jobs of all handlers: by its event, then by the configuration.
    pub(super) fn first(&self) -> Option<(u64, usize)> {
        self.queue.jobs.front().map(|waiting| (waiting.number, waiting.place))
    }

    pub(super) fn counts(&self) -> HandlerCounts {
        HandlerCounts { waiting: self.queue.jobs.len(), ..self.counts }
    }

    /// Takes the oldest job, whose script is about to start.
    pub(super) fn take(&mut self) -> Option<Waiting> {
        let waiting = self.queue.pop()?;
        self.counts.running += 1;
        Some(waiting)
    }

    /// The waiting jobs, the oldest first.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &Waiting> {
        self.queue.jobs.iter()
    }

    /// Numbers of events that were combined with others since the last call, with the jobs that they have now. Those
    /// without a job no longer wait.
    pub(super) fn take_folded(&mut self) -> Vec<(u64, Option<Job>)> {
        std::mem::take(&mut self.queue.folded)
    }

    /// Counts a script that an earlier agent has started.
    pub(super) fn adopt(&mut self) {
        self.counts.running += 1;
    }

    /// Takes a job back whose script was interrupted.
    pub(super) fn put_back(&mut self, waiting: Waiting) {
        self.queue.put_back(waiting);
    }

    /// Forgets a script of an earlier agent that did not run any more.
    pub(super) fn on_gone(&mut self) {
        self.counts.running -= 1;
    }

    /// Records the end of a script. `handler` is the handler as it was when the script started.
    pub(super) fn on_end(&mut self, handler: &Handler, exit: Exit, took: Duration) {
        self.counts.running -= 1;
        if handler.command == self.handler.command {
            self.counts.add(exit, took);
        }
    }

    /// Appends the job of an event. Returns the jobs that were dropped to make room.
    pub(super) fn push(&mut self, waiting: Waiting, cx: &mut Cx<'_>) -> Vec<Waiting> {
        let dropped = self.queue.push(waiting, self.handler.queue.unwrap_or(usize::MAX));
        let count = dropped.len() as u64;
        self.counts.dropped += count;
        cx.counters.handlers_dropped += count;
        if count == 0 {
            return dropped;
        }

        self.dropped_at = Some(cx.clock.now);
        if let Some(total) = self.losses.add(cx.clock.now, count) {
            let command = escape::line(&self.handler.command);
            let text = format!("Script '{command}' is too slow, dropping its oldest events: {total} so far");
            cx.log(Level::Warn, "agent", &text);
        }
        dropped
    }

    /// Ends the lane of a handler that is no longer configured. Returns its waiting jobs.
    pub(super) fn give_up(self, cx: &mut Cx<'_>) -> VecDeque<Waiting> {
        let count = self.queue.jobs.len() as u64;
        cx.counters.handlers_dropped += count;
        if count > 0 {
            let command = escape::line(&self.handler.command);
            let text = format!("Script '{command}' is no longer an event handler, dropping {count} events");
            cx.log(Level::Warn, "agent", &text);
        }
        self.queue.jobs
    }
}

impl Waiting {
    fn bytes(&self) -> usize {
        self.job.bytes() + HANDLER_EVENT_OVERHEAD
    }
}

impl HandlerCounts {
    /// Counts a script that has ended.
    fn add(&mut self, exit: Exit, took: Duration) {
        self.runs += 1;
        self.failed += u64::from(!matches!(exit, Exit::Status(0) | Exit::Unknown));
        self.timeouts += u64::from(exit == Exit::TimedOut);
        self.last = Some((exit, took));
    }
}

/// Formats the end of a script as one word.
impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exit::Status(status) => write!(f, "{status}"),
            Exit::Signal(signal) => write!(f, "signal:{signal}"),
            Exit::NotStarted => f.write_str("not-started"),
            Exit::TimedOut => f.write_str("timeout"),
            Exit::Unknown => f.write_str("unknown"),
        }
    }
}

impl Queue {
    /// Appends a job. Returns the jobs that were dropped to make room, the oldest first. A single job always has room.
    fn push(&mut self, waiting: Waiting, room: usize) -> Vec<Waiting> {
        if self.member_events >= HANDLER_MEMBER_EVENTS {
            self.fold();
        }

        let mut dropped = Vec::new();
        while self.jobs.len() >= room || self.bytes + waiting.bytes() > HANDLER_QUEUE_BYTES {
            if self.fold() {
                continue;
            }
            let oldest = self.jobs.iter().position(|waiting| waiting.job.members().is_none()).unwrap_or(0);
            let Some(oldest) = self.jobs.remove(oldest) else { break };
            self.count_out(&oldest);
            dropped.push(oldest);
        }

        self.count_in(&waiting);
        self.jobs.push_back(waiting);
        dropped
    }

    fn count_in(&mut self, waiting: &Waiting) {
        self.bytes += waiting.bytes();
        self.member_events += usize::from(waiting.job.members().is_some());
    }

    fn count_out(&mut self, waiting: &Waiting) {
        self.bytes -= waiting.bytes();
        self.member_events -= usize::from(waiting.job.members().is_some());
    }

    /// Combines the waiting member events if that makes them fewer. The first job stays as it is, because the host may
    /// have begun it. The combined events take the places of the first original ones.
    fn fold(&mut self) -> bool {
        let before = self.jobs.len();
        let waiting = || self.jobs.iter().skip(1).filter_map(|waiting| waiting.job.members());
        if self.member_events <= coalesce::ORDER.len() || waiting().count() <= coalesce::ORDER.len() {
            return false;
        }
        let mut folded = fold(waiting()).into_iter();
        let mut is_first = true;
        self.jobs.retain_mut(|waiting| {
            if std::mem::take(&mut is_first) || waiting.job.members().is_none() {
                return true;
            }
            let job = folded.next();
            self.folded.push((waiting.number, job.clone()));
            job.map(|job| waiting.job = job).is_some()
        });
        self.bytes = self.jobs.iter().map(Waiting::bytes).sum();
        self.member_events = self.jobs.iter().filter(|waiting| waiting.job.members().is_some()).count();
        self.jobs.len() < before
    }

    /// Puts a job back that was the oldest one.
    fn put_back(&mut self, waiting: Waiting) {
        self.count_in(&waiting);
        self.jobs.push_front(waiting);
    }

    /// Removes the oldest job.
    fn pop(&mut self) -> Option<Waiting> {
        let oldest = self.jobs.pop_front()?;
        self.count_out(&oldest);
        Some(oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::member::{Event, Member, MemberEventKind, Status, Tags, Versions, WireAddr};

    #[test]
    fn byte_limit_evicts_the_oldest_events() {
        let waiting = |bytes: usize| {
            let payload = Some(vec![b'\n'; bytes].into_boxed_slice());
            let event = Event::User { ltime: 1, name: "".into(), payload, coalesce: false };
            Waiting {
                number: 1,
                place: 0,
                job: Job::new(&event).expect("the event is for handlers"),
                interrupted: 0,
            }
        };
        let mut queue = Queue::default();
        let mut push = |bytes: usize| queue.push(waiting(bytes), usize::MAX).len();
        for _ in 0..3 {
            assert_eq!(push(HANDLER_QUEUE_BYTES / 4), 0);
        }
        assert_eq!(push(HANDLER_QUEUE_BYTES / 2), 2);
        assert_eq!(push(2 * HANDLER_QUEUE_BYTES), 2, "a single job always has room");
        assert_eq!(push(1), 1);
        assert!(queue.pop().is_some() && queue.pop().is_none());
        assert_eq!(queue.bytes, 0);
    }

    /// A handler that keeps a list of members has the right list, however many events it misses.
    #[test]
    fn member_departures_survive_queue_overflow() {
        let waiting = |number: u64, event: &Event| {
            let job = Job::new(event).expect("the event is for handlers");
            Waiting { number, place: 0, job, interrupted: 0 }
        };
        let custom = Event::User { ltime: 1, name: "x".into(), payload: None, coalesce: false };
        let member = |kind: MemberEventKind, name: &str| {
            let addr = WireAddr::from_ip([127, 0, 0, 1].into());
            let (tags, status, versions) = (Tags::new(), Status::Alive, Versions::ours(5));
            let members = vec![Member { name: name.into(), addr, port: 1, tags, status, versions }];
            Event::Members { kind, members }
        };
        let mut queue = Queue::default();
        for number in 0..100 {
            let flapping = if number % 2 == 0 { MemberEventKind::Failed } else { MemberEventKind::Join };
            let event = match number {
                3 => member(MemberEventKind::Leave, "gone"),
                _ if number % 3 == 0 => custom.clone(),
                _ => member(flapping, &format!("m{}", number % 4)),
            };
            for dropped in queue.push(waiting(number, &event), 8) {
                assert!(dropped.job.members().is_none(), "{dropped:?}");
            }
            assert!(queue.jobs.len() <= 8);
        }
        let numbers: Vec<u64> = queue.jobs.iter().map(|waiting| waiting.number).collect();
        assert!(numbers.is_sorted_by(|one, other| one < other), "{numbers:?}");
        let told = queue.jobs.iter().filter_map(|waiting| waiting.job.members());
        let went = told.filter(|(kind, _)| *kind == MemberEventKind::Leave).map(|(_, lines)| lines);
        assert_eq!(went.collect::<Vec<_>>(), [b"gone\t127.0.0.1\t\t\n"]);
    }

    #[test]
    fn only_exit_status_zero_is_success() {
        let mut counts = HandlerCounts::default();
        for (exit, failed, timeouts) in [
            (Exit::Status(0), 0, 0),
            (Exit::Status(1), 1, 0),
            (Exit::Signal(9), 2, 0),
            (Exit::NotStarted, 3, 0),
            (Exit::TimedOut, 4, 1),
        ] {
            counts.add(exit, Duration::from_millis(7));
            assert_eq!((counts.failed, counts.timeouts), (failed, timeouts));
            assert_eq!(counts.last, Some((exit, Duration::from_millis(7))));
        }
        assert_eq!(counts.runs, 5);
    }
}

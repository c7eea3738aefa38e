//! Runs event handlers: decides which script starts when, and what follows from its exit (agent.md 12.2, 12.5).
//!
//! Scripts run one after the other, because scripts that share a file rely on it. Their order is that of the events, and for
//! one event that of the configuration. A script that is slow or has timed out loses its turn: from then on it delays only
//! the later events of its own handler. Handlers with a concurrency above one are outside this order: they wait for no other
//! handler, and no other handler waits for them.
//!
//! [`queue`] holds the events that wait for a handler. [`run`] decides when a script is slow and when it is stopped.
//! [`script`](crate::features::handlers::script) prepares the child's environment when the script starts, so the tags are
//! those of that moment. [`persist`] stores what waits and runs, and [`restore`] takes over what an earlier agent has left.
//!
//! Invariant: a job waits only for a script that is not slow yet, or for a script of its own handler.

mod coalesce;
mod persist;
mod queue;
mod restore;
mod run;

use std::collections::{BTreeMap, BTreeSet};

use crate::cx::ids::ChildOwner;

use self::persist::EventsWriter;
use self::queue::{HandlerQueue, Waiting};
use self::run::{End, Run};
use super::report::{Exit, HandlerCounts};
use crate::cx::Cx;
use crate::features::handlers::reported::Reported;
use crate::features::handlers::responses::{HandlerAnswers, HandlerOutput};
use crate::features::handlers::script::Job;
use crate::limits::HANDLER_FAULT_MEMORY;
use villein_config::entry::handler::{EventFilter, Handler};
use villein_config::lint::command::program_name;
use villein_core::member::Event;
use villein_core::time::Instant;
use villein_model::contact::Contact;
use villein_model::io::{ChildId, ChildStatus};
use villein_model::service::{Health, Instance, changes};

/// All handlers with their waiting events and running scripts.
#[derive(Debug)]
pub(crate) struct Handlers {
    /// The lanes of the handlers, in the order of the configuration.
    queues: Vec<HandlerQueue>,
    runs: BTreeMap<ChildId, Run>,
    next_lane: u64,
    /// Number of the next event.
    next_number: u64,
    answers: HandlerAnswers,
    events_file: EventsWriter,
    /// Fingerprints of the user events in the events file of a killed agent. Its snapshot is written later than that file,
    /// so the node may deliver them again.
    inherited: BTreeSet<u64>,
    /// The instances in the previous agent's events file, until this one reports them.
    pub(super) inherited_services: Reported,
    /// The instances that this agent has reported since the state files were last up to date.
    pub(super) unsaved_services: Reported,
    /// Time and end of the last run, by program, if that run has failed.
    pub(super) failures: BTreeMap<String, (Instant, String)>,
}

impl Handlers {
    /// Creates an invoker for handlers in the order of the configuration. The seed is for the events file.
    pub(crate) fn new(handlers: &[Handler], seed: [u8; 32]) -> Handlers {
        let lanes = (0..).zip(handlers).map(|(id, handler)| HandlerQueue::new(id, handler)).collect();
        Handlers {
            queues: lanes,
            runs: BTreeMap::new(),
            next_lane: handlers.len() as u64,
            next_number: 0,
            answers: HandlerAnswers::default(),
            events_file: EventsWriter::new(seed),
            inherited: BTreeSet::new(),
            inherited_services: Reported::default(),
            unsaved_services: Reported::default(),
            failures: BTreeMap::new(),
        }
    }

    /// Gives an event to every handler whose filter matches it.
    pub(super) fn on_event(&mut self, event: &Event, cx: &mut Cx<'_>) {
        let wanted = self.queues_for(|filter| filter.matches(event));
        if let Some(job) = (!wanted.is_empty()).then_some(event).and_then(Job::new)
            && !self.is_redelivered(&job, cx)
        {
            self.begin(wanted, &job, cx);
        }
    }

    /// Only another member can bring an event back. For a lone agent, an equal one is new.
    fn is_redelivered(&mut self, job: &Job, cx: &Cx<'_>) -> bool {
        !self.inherited.is_empty()
            && job.user_fingerprint().is_some_and(|print| self.inherited.remove(&print))
            && cx.node.others_live()
    }

    /// Passes a partition or a reconnection to the handlers that subscribe to it.
    pub(super) fn on_contact(&mut self, contact: Contact, cx: &mut Cx<'_>) {
        let wanted = self.queues_for(|filter| filter.names(contact));
        if !wanted.is_empty() {
            self.begin(wanted, &Job::of_contact(contact), cx);
        }
    }

    /// Gives changes of services to the handlers that name them.
    pub(super) fn on_services(&mut self, events: &[Instance<'_>], cx: &mut Cx<'_>) {
        let wanted = self.queues_for(EventFilter::names_services);
        if !wanted.is_empty() {
            let lines = changes::lines(events);
            let replaced = self.inherited_services.take_replaced(&lines).lines(Health::Gone);
            if self.events_file.is_open() {
                self.unsaved_services.apply(&lines);
            }
            self.begin(wanted, &Job::of_services([replaced, lines].concat()), cx);
        }
    }

    /// Reports as gone the instances that only the previous agent has known.
    pub(super) fn on_services_reported(&mut self, cx: &mut Cx<'_>) {
        let lines = std::mem::take(&mut self.inherited_services).lines(Health::Gone);
        let wanted = self.queues_for(EventFilter::names_services);
        if !wanted.is_empty() && !lines.is_empty() {
            self.begin(wanted, &Job::of_services(lines), cx);
        }
    }

    pub(super) fn on_services_saved(&mut self, cx: &mut Cx<'_>) {
        self.unsaved_services = Reported::default();
        self.advance(cx);
    }

    /// Places of the handlers with such a filter.
    fn queues_for(&self, is_wanted: impl Fn(&EventFilter) -> bool) -> Vec<usize> {
        (0..self.queues.len()).filter(|place| is_wanted(&self.queues[*place].handler.filter)).collect()
    }

    fn begin(&mut self, wanted: Vec<usize>, job: &Job, cx: &mut Cx<'_>) {
        if let Some(asked) = &job.query {
            self.answers.open(asked, &wanted);
        }
        self.next_number += 1;
        let number = self.next_number;
        let lanes = wanted.iter().map(|&place| (self.queues[place].id, &*self.queues[place].handler));
        self.events_file.event((number, 0), job, lanes);
        for place in wanted {
            self.push(place, Waiting { number, place, job: job.clone(), interrupted: 0 }, cx);
        }
        self.advance(cx);
    }

    /// Keeps the beginning of a child's output if it may be an answer to a query.
    pub(super) fn on_output(&mut self, id: ChildId, beginning: &[u8]) {
        if let Some(run) = self.runs.get_mut(&id).filter(|run| run.query.is_some()) {
            run.beginning = beginning.to_vec();
        }
    }

    /// Handles the end of a child: logs it, and starts the next scripts.
    pub(super) fn on_child(
        &mut self,
        (id, status): (ChildId, &ChildStatus),
        output: &[u8],
        output_total: u64,
        cx: &mut Cx<'_>,
    ) {
        let Some(run) = self.runs.remove(&id) else { return };
        if *status == ChildStatus::Gone && !run.is_late() {
            self.on_interrupted(run, cx);
        } else {
            self.end(run, End { status: Some(status), output, output_total }, cx);
        }
        self.advance(cx);
    }

    /// Logs which scripts are slow, ends those that exceeded their time limit, and starts others whose turn has come.
    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let is_due = |run: &Run| run.deadline() <= cx.clock.now;
        let due: Vec<ChildId> = self.runs.iter().filter(|(_, run)| is_due(run)).map(|(id, _)| *id).collect();
        let must_retry = self.events_file.retry_at().is_some_and(|at| at <= cx.clock.now);
        if due.is_empty() && !must_retry {
            return;
        }
        for id in due {
            if self.runs.get_mut(&id).is_some_and(|run| run.on_time(id, cx))
                && let Some(run) = self.runs.remove(&id)
            {
                self.end(run, End { status: None, output: b"", output_total: 0 }, cx);
            }
        }
        self.advance(cx);
    }

    /// Next time at which a script becomes slow or exceeds its time limit, or the events file is tried again.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.runs.values().map(Run::deadline).chain(self.events_file.retry_at()).min()
    }

    /// Replaces the handlers after a reload. A handler with the same filter and command as
    /// before keeps its waiting events. Then each other new handler takes over the lane of an old one with the same
    /// filter, so that a changed command loses no event and runs after the script that it replaces. The events of the
    /// remaining old handlers are dropped. Running scripts go on unchanged.
    pub(super) fn replace_handlers(&mut self, handlers: &[Handler], cx: &mut Cx<'_>) {
        self.failures
            .retain(|program, _| handlers.iter().any(|handler| program_name(&handler.command) == *program));
        let mut before = std::mem::take(&mut self.queues);
        let mut take = |handler: &Handler, is_wanted: fn(&HandlerQueue, &Handler) -> bool| {
            let at = before.iter().position(|lane| is_wanted(lane, handler))?;
            Some(before.remove(at).with(handler))
        };
        let same: Vec<Option<HandlerQueue>> =
            handlers.iter().map(|handler| take(handler, HandlerQueue::is_for)).collect();
        for (handler, same) in handlers.iter().zip(same) {
            let lane = same.or_else(|| take(handler, HandlerQueue::has_filter_of));
            self.queues.push(lane.unwrap_or_else(|| HandlerQueue::new(self.next_lane, handler)));
            self.next_lane += 1;
        }
        for lane in before {
            let dropped = lane.give_up(cx);
            self.forget(dropped, cx);
        }
        if self.events_file.is_open() {
            self.rewrite_events_file(cx);
        }
        self.advance(cx);
    }

    /// Has an event wait for a handler, which may have to drop others for it.
    fn push(&mut self, place: usize, waiting: Waiting, cx: &mut Cx<'_>) {
        let lane = &mut self.queues[place];
        let dropped = lane.push(waiting, cx);
        for (number, job) in lane.take_folded() {
            match job {
                Some(job) => {
                    self.events_file.event((number, 0), &job, [(lane.id, &*lane.handler)].into_iter());
                }
                None => self.events_file.done(number, lane.id),
            }
        }
        for waiting in &dropped {
            self.events_file.done(waiting.number, lane.id);
        }
        self.forget(dropped, cx);
    }

    /// Drops jobs that will never run, so that answers of later handlers do not wait for them.
    fn forget(&mut self, dropped: impl IntoIterator<Item = Waiting>, cx: &mut Cx<'_>) {
        for waiting in dropped {
            if let Some(asked) = waiting.job.query {
                self.answers.ended(&asked, waiting.place, HandlerOutput::default(), cx);
            }
        }
    }

    /// Starts every script whose turn it is.
    fn advance(&mut self, cx: &mut Cx<'_>) {
        while let Some(index) = self.next_lane() {
            self.start(index, cx);
        }
        let keeps_services = !self.inherited_services.is_empty() || !self.unsaved_services.is_empty();
        let is_idle = self.runs.is_empty() && self.queues.iter().all(|lane| lane.first().is_none());
        if is_idle && !keeps_services && self.events_file.is_open() {
            self.events_file.clear(cx);
        } else if self.events_file.is_due(cx.clock.now) {
            self.rewrite_events_file(cx);
        }
        self.events_file.hand_over(None, cx);
    }

    pub(super) fn has_stored_service_events(&self) -> bool {
        let queued = self.queues.iter().filter(|lane| lane.first().is_some()).map(|lane| &lane.handler);
        let mut busy = queued.chain(self.runs.values().map(|run| &run.handler));
        self.events_file.is_open() && busy.any(|handler| handler.filter.names_services())
    }

    pub(super) fn counts(&self) -> Vec<HandlerCounts> {
        self.queues.iter().map(HandlerQueue::counts).collect()
    }

    /// The command of each handler that has dropped events, with the time of the last drop and their number.
    pub(super) fn drops(&self) -> impl Iterator<Item = (&[u8], Instant, u64)> {
        self.queues
            .iter()
            .filter_map(|lane| Some((&lane.handler.command[..], lane.dropped_at?, lane.counts().dropped)))
    }

    /// Start and command of the script that has run for the longest time.
    pub(super) fn oldest_script(&self) -> Option<(Instant, &[u8])> {
        self.runs.values().map(|run| (run.started, run.handler.command.as_slice())).min()
    }

    /// Index of the lane that starts the next script: among those that may start one, the lane with the earliest event,
    /// and for the same event the first in the configuration.
    fn next_lane(&self) -> Option<usize> {
        let is_taken = self.runs.values().any(Run::holds_turn);
        let may_start = |lane: &HandlerQueue| lane.has_room() && !(is_taken && lane.takes_turns());
        let lanes = self.queues.iter().enumerate().filter(|(_, lane)| may_start(lane));
        lanes.filter_map(|(index, lane)| Some((lane.first()?, index))).min().map(|(_, index)| index)
    }

    /// Starts the next job of a handler.
    fn start(&mut self, index: usize, cx: &mut Cx<'_>) {
        let lane = &mut self.queues[index];
        let Some(event) = lane.take() else { return };
        let spawn = event.job.spawn(&lane.handler, &cx.node.local_member());
        let (number, lane_id) = (event.number, lane.id);
        let again = lane.handler.again;
        let run = Run::new((lane.id, lane.handler.clone()), event, None, cx.clock.now);
        let Some(spawn) = spawn else {
            let status = ChildStatus::NotStarted("exec: environment variable contains NUL".to_owned());
            self.end(run, End { status: Some(&status), output: b"", output_total: 0 }, cx);
            return;
        };
        let id = cx.ids.new_child(ChildOwner::Handlers);
        self.runs.insert(id, run);
        self.events_file.started(number, lane_id, id, None);
        self.events_file.hand_over(Some((id, again)), cx);
        cx.out.spawn(id, spawn);
    }

    pub(super) fn record_end(&mut self, program: &str, failure: Option<String>, cx: &Cx<'_>) {
        let now = cx.clock.now;
        self.failures.retain(|known, (at, _)| known != program && now.since(*at) < HANDLER_FAULT_MEMORY);
        self.failures.extend(failure.map(|how| (program.to_owned(), (now, how))));
    }

    /// Handles a script that has ended, was given up, or could not be started.
    fn end(&mut self, mut run: Run, end: End<'_>, cx: &mut Cx<'_>) {
        self.events_file.done(run.event.number, run.lane);
        let (exit, took, failure) = run.report(end, cx);
        // The failure of a query's handler is an answer. The output behind the reason is only for those who may read the log.
        if run.query.is_none() {
            self.record_end(&program_name(&run.handler.command), run.how_it_failed(end.status), cx);
        }
        if let Some(lane) = self.queues.iter_mut().find(|lane| lane.id == run.lane) {
            lane.on_end(&run.handler, exit, took);
        }
        if let Some((asked, place)) = run.query.take() {
            let failed = HandlerOutput { failure, ..HandlerOutput::default() };
            let answer = if exit == Exit::Status(0) { run.printed(end) } else { failed };
            self.answers.ended(&asked, place, answer, cx);
        }
    }
}

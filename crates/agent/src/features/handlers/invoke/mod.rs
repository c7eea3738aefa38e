//! Runs event handlers: decides which script starts when, and what follows from its end (agent.md 12.2, 12.5).
//!
//! Scripts run one after the other, because scripts that share a file rely on it. Their order is that of the events,
//! and for one event that of the configuration. A script that is slow or has exceeded its time limit loses its turn:
//! from then on it delays only the later events of its own handler. Handlers that may run several scripts at once are
//! outside this order: they wait for no other handler, and no other handler waits for them.
//!
//! [`lane`] holds the events that wait for a handler. [`run`] decides when a script is called slow and when it is
//! ended. [`script`](crate::features::handlers::script) prepares the child's environment when the script starts, so the tags are
//! those of that moment.
//!
//! [`keeper`] writes down what waits and runs, and [`restore`] takes over what an earlier agent has left.
//!
//! Invariant: a job waits only for a script that is not slow yet, or for a script of its own handler.

mod coalesce;
mod persist;
mod queue;
mod restore;
mod run;

use crate::cx::counters::Exit;
use crate::cx::ids::ChildOwner;
use crate::limits::HANDLER_FAULT_MEMORY;
use crate::model::problem::{Problem, Severity, kind};
use crate::ops::status::local::handler;

use self::persist::EventsWriter;
use self::queue::{HandlerQueue, Waiting};
use self::run::{End, Run};
use crate::config::entry::handler::{EventFilter, Handler};
use crate::cx::Cx;
use crate::features::handlers::responses::{HandlerAnswers, HandlerOutput};
use crate::features::handlers::script::Job;
use crate::io::{ChildId, ChildStatus};
use crate::model::contact::Contact;
use std::collections::BTreeMap;
use villein_core::member::Event;
use villein_core::time::Instant;

/// All handlers with their waiting events and running scripts.
#[derive(Debug)]
pub(crate) struct Handlers {
    /// The lanes of the handlers, in the order of the configuration.
    lanes: Vec<HandlerQueue>,
    runs: BTreeMap<ChildId, Run>,
    next_lane: u64,
    /// Number of the next event.
    next_number: u64,
    answers: HandlerAnswers,
    keeper: EventsWriter,
}

impl Handlers {
    /// Creates an invoker for handlers in the order of the configuration. The seed is for the events file.
    pub(crate) fn new(handlers: &[Handler], seed: [u8; 32]) -> Handlers {
        let lanes = (0..).zip(handlers).map(|(id, handler)| HandlerQueue::new(id, handler)).collect();
        Handlers {
            lanes,
            runs: BTreeMap::new(),
            next_lane: handlers.len() as u64,
            next_number: 0,
            answers: HandlerAnswers::default(),
            keeper: EventsWriter::new(seed),
        }
    }

    /// Gives an event to every handler whose filter matches it.
    pub(crate) fn on_event(&mut self, event: &Event, cx: &mut Cx<'_>) {
        let wanted = self.lanes_for(|filter| filter.matches(event));
        if let Some(job) = Some(event).filter(|_| !wanted.is_empty()).and_then(Job::new) {
            self.begin(wanted, &job, cx);
        }
    }

    /// Gives the news that this agent is cut off, or is not any more, to the handlers that name it.
    pub(crate) fn on_contact(&mut self, contact: Contact, cx: &mut Cx<'_>) {
        let wanted = self.lanes_for(|filter| filter.names(contact));
        if !wanted.is_empty() {
            self.begin(wanted, &Job::of_contact(contact), cx);
        }
    }

    /// Gives changes of services to the handlers that name them.
    pub(crate) fn on_services(
        &mut self,
        changes: &[crate::model::service::instance::Instance],
        cx: &mut Cx<'_>,
    ) {
        let wanted = self.lanes_for(EventFilter::names_services);
        if !wanted.is_empty() {
            self.begin(wanted, &Job::of_services(crate::model::service::changes::lines(changes)), cx);
        }
    }

    /// Places of the handlers with such a filter.
    fn lanes_for(&self, is_wanted: impl Fn(&EventFilter) -> bool) -> Vec<usize> {
        (0..self.lanes.len()).filter(|place| is_wanted(&self.lanes[*place].handler.filter)).collect()
    }

    fn begin(&mut self, wanted: Vec<usize>, job: &Job, cx: &mut Cx<'_>) {
        if let Some(asked) = &job.query {
            self.answers.open(asked, &wanted);
        }
        self.next_number += 1;
        let number = self.next_number;
        let lanes = wanted.iter().map(|&place| (self.lanes[place].id, &*self.lanes[place].handler));
        self.keeper.event((number, 0), job, lanes);
        for place in wanted {
            self.push(place, Waiting { number, place, job: job.clone(), interrupted: 0 }, cx);
        }
        self.go_on(cx);
    }

    /// Keeps the beginning of a child's output if it may be an answer to a query.
    pub(crate) fn on_output(&mut self, id: ChildId, beginning: &[u8]) {
        if let Some(run) = self.runs.get_mut(&id).filter(|run| run.query.is_some()) {
            run.beginning = beginning.to_vec();
        }
    }

    /// Handles the end of a child: logs it, and starts the next scripts.
    pub(crate) fn on_child(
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
        self.go_on(cx);
    }

    /// Logs which scripts are slow, ends those that exceeded their time limit, and starts others whose turn has come.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let is_due = |run: &Run| run.deadline() <= cx.clock.now;
        let due: Vec<ChildId> = self.runs.iter().filter(|(_, run)| is_due(run)).map(|(id, _)| *id).collect();
        if due.is_empty() {
            return;
        }
        for id in due {
            if self.runs.get_mut(&id).is_some_and(|run| run.on_time(id, cx))
                && let Some(run) = self.runs.remove(&id)
            {
                self.end(run, End { status: None, output: b"", output_total: 0 }, cx);
            }
        }
        self.go_on(cx);
    }

    /// Next time at which a script becomes slow or exceeds its time limit.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.runs.values().map(Run::deadline).min()
    }

    /// Replaces the handlers after the configuration was read again. A handler with the same filter and command as
    /// before keeps its waiting events. Then each other new handler takes over the lane of an old one with the same
    /// filter, so that a changed command loses no event and runs after the script that it replaces. The events of the
    /// remaining old handlers are dropped. Running scripts go on unchanged.
    pub(crate) fn replace_handlers(&mut self, handlers: &[Handler], cx: &mut Cx<'_>) {
        let mut before = std::mem::take(&mut self.lanes);
        let mut take = |handler: &Handler, is_wanted: fn(&HandlerQueue, &Handler) -> bool| {
            let at = before.iter().position(|lane| is_wanted(lane, handler))?;
            Some(before.remove(at).with(handler))
        };
        let same: Vec<Option<HandlerQueue>> =
            handlers.iter().map(|handler| take(handler, HandlerQueue::is_for)).collect();
        for (handler, same) in handlers.iter().zip(same) {
            let lane = same.or_else(|| take(handler, HandlerQueue::has_filter_of));
            self.lanes.push(lane.unwrap_or_else(|| HandlerQueue::new(self.next_lane, handler)));
            self.next_lane += 1;
        }
        for lane in before {
            let dropped = lane.give_up(cx);
            self.forget(dropped, cx);
        }
        if self.keeper.is_open() {
            self.keep_all(cx);
        }
        self.go_on(cx);
    }

    /// Has an event wait for a handler, which may have to drop others for it.
    fn push(&mut self, place: usize, waiting: Waiting, cx: &mut Cx<'_>) {
        let lane = &mut self.lanes[place];
        let dropped = lane.push(waiting, cx);
        for (number, job) in lane.take_folded() {
            match job {
                Some(job) => self.keeper.event((number, 0), &job, [(lane.id, &*lane.handler)].into_iter()),
                None => self.keeper.done(number, lane.id),
            }
        }
        for waiting in &dropped {
            self.keeper.done(waiting.number, lane.id);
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

    /// Starts every script whose turn it is, and updates the counters.
    fn go_on(&mut self, cx: &mut Cx<'_>) {
        while let Some(index) = self.next_lane() {
            self.start(index, cx);
        }
        if self.runs.is_empty() && self.lanes.iter().all(|lane| lane.first().is_none()) {
            self.keeper.clear(cx);
        } else if self.keeper.is_due(cx.clock.now) {
            self.keep_all(cx);
        }
        self.keeper.hand_over(None, cx);
        let oldest = self.runs.values().map(|run| (run.started, &run.handler.command)).min();
        cx.counters.oldest_script = oldest.map(|(since, command)| (since, command.as_slice().into()));
        cx.counters.handlers.clear();
        cx.counters.handlers.extend(self.lanes.iter().map(HandlerQueue::counts));
    }

    /// Index of the lane that starts the next script: among those that may start one, the lane with the earliest event,
    /// and for the same event the first in the configuration.
    fn next_lane(&self) -> Option<usize> {
        let is_taken = self.runs.values().any(Run::holds_turn);
        let may_start = |lane: &HandlerQueue| lane.has_room() && !(is_taken && lane.takes_turns());
        let lanes = self.lanes.iter().enumerate().filter(|(_, lane)| may_start(lane));
        lanes.filter_map(|(index, lane)| Some((lane.first()?, index))).min().map(|(_, index)| index)
    }

    /// Starts the next job of a handler.
    fn start(&mut self, index: usize, cx: &mut Cx<'_>) {
        let lane = &mut self.lanes[index];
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
        self.keeper.started(number, lane_id, id, None);
        self.keeper.hand_over(Some((id, again)), cx);
        cx.out.spawn(id, spawn);
    }

    /// Handles a script that has ended, was given up, or could not be started.
    fn end(&mut self, mut run: Run, end: End<'_>, cx: &mut Cx<'_>) {
        self.keeper.done(run.event.number, run.lane);
        let (exit, took, failure) = run.report(end, cx);
        // The failure of a query's handler is an answer. The output behind the reason is only for those who may read the log.
        if run.query.is_none() {
            let why = failure.as_deref().and_then(|failure| failure.split(": ").next());
            on_script(&run.handler.command, why, cx);
        }
        if let Some(lane) = self.lanes.iter_mut().find(|lane| lane.id == run.lane) {
            lane.on_end(&run.handler, exit, took);
        }
        if let Some((asked, place)) = run.query.take() {
            let failed = HandlerOutput { failure, ..HandlerOutput::default() };
            let answer = if exit == Exit::Status(0) { run.printed(end) } else { failed };
            self.answers.ended(&asked, place, answer, cx);
        }
    }
}

/// Takes note of the end of a handler's script. `failure` says how it has failed.
pub(crate) fn on_script(command: &[u8], failure: Option<&str>, cx: &mut Cx<'_>) {
    let Some(why) = failure else { return cx.counters.troubles.clear(kind::HANDLER, &handler(command)) };
    let finding =
        Problem::new(Severity::Warning, kind::HANDLER, "failed", "correct it; the log has its output");
    cx.counters.troubles.remember(
        finding.of(handler(command)).because(why),
        cx.clock.now,
        HANDLER_FAULT_MEMORY,
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Machine};
    use crate::cx::counters::{Counters, HandlerCounts};
    use crate::cx::effect::Effect;
    use crate::cx::log::Log;
    use crate::cx::member_cache::MemberCache;
    use crate::cx::telemetry::Telemetry;
    use crate::io::{Action, Clock, Outbox, Spawn};
    use crate::ops::why::journal::Journal;
    use std::collections::VecDeque;
    use std::net::{IpAddr, Ipv4Addr};
    use villein_core::Node;
    use villein_core::command::Command;
    use villein_core::config::Config as NodeConfig;
    use villein_core::member::{QueryKey, WireAddr};
    use villein_core::snapshot::Restored;

    /// An invoker with everything that it needs, and the actions of its last step.
    struct Bench {
        config: Config,
        node: Node,
        counters: Counters,
        owners: crate::cx::ids::Ids,
        log: Log,
        telemetry: Telemetry,
        errands: VecDeque<Effect>,
        invoker: Handlers,
        started: Vec<(ChildId, Spawn)>,
        printed: String,
        now: Instant,
    }

    fn handlers(texts: &[&str]) -> Vec<Handler> {
        texts.iter().map(|text| Handler::parse(text.as_bytes()).expect("the handler is valid")).collect()
    }

    impl Bench {
        fn new(texts: &[&str]) -> Bench {
            let addr = WireAddr::from_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
            let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
            let config = Config::new(NodeConfig::new("n".into(), addr, 7946), machine);
            Bench {
                node: Node::new(config.node.clone(), [1; 32], Restored::default(), Instant::ORIGIN),
                counters: Counters::default(),
                owners: crate::cx::ids::Ids::default(),
                log: Log::new(&config),
                telemetry: Telemetry::new(&config),
                errands: VecDeque::new(),
                invoker: Handlers::new(&handlers(texts), [7; 32]),
                started: Vec::new(),
                printed: String::new(),
                now: Instant::ORIGIN,
                config,
            }
        }

        fn with(&mut self, act: impl FnOnce(&mut Handlers, &mut Cx<'_>)) {
            let mut out = Outbox::new();
            let mut cx = Cx {
                clock: Clock { now: self.now, unix_seconds: 0, offset_seconds: 0 },
                config: &self.config,
                node: &self.node,
                stale: None,
                journal: &Journal::new("n".into()),
                member_cache: &mut MemberCache::default(),
                counters: &mut self.counters,
                ids: &mut self.owners,
                telemetry: &mut self.telemetry,
                log: &mut self.log,
                effects: &mut self.errands,
                out: &mut out,
            };
            cx.log.open_console(cx.out);
            act(&mut self.invoker, &mut cx);
            for action in out.actions() {
                match action {
                    Action::Spawn { id, spawn } => self.started.push((id, spawn.clone())),
                    Action::Print(bytes) => self.printed.push_str(&String::from_utf8_lossy(bytes)),
                    other => panic!("nothing else is done: {other:?}"),
                }
            }
        }

        fn fire(&mut self, name: &str) {
            let event = Event::User { ltime: 1, name: name.into(), payload: None, coalesce: false };
            self.with(|invoker, cx| invoker.on_event(&event, cx));
        }

        fn ask(&mut self) {
            let key = QueryKey { ltime: 1, id: 1 };
            let event = Event::Query { key, name: "q".into(), payload: None, deadline: Instant::NEVER };
            self.with(|invoker, cx| invoker.on_event(&event, cx));
        }

        /// Ends the script that was started as number `index`, with status 0.
        fn ends(&mut self, index: usize, output: &[u8]) {
            let (id, _) = self.started[index];
            let total = output.len() as u64;
            self.with(|invoker, cx| invoker.on_child((id, &ChildStatus::Exited(0)), output, total, cx));
        }

        fn replace(&mut self, texts: &[&str]) {
            self.with(|invoker, cx| invoker.replace_handlers(&handlers(texts), cx));
        }

        /// Commands that were started, each with its event.
        fn started(&self) -> Vec<String> {
            let shown = |spawn: &Spawn| {
                let event = spawn.env.iter().find(|(name, _)| name == b"SERF_USER_EVENT");
                let event = event.map_or(&b"query"[..], |(_, event)| event);
                format!("{} {}", String::from_utf8_lossy(&spawn.command), String::from_utf8_lossy(event))
            };
            self.started.iter().map(|(_, spawn)| shown(spawn)).collect()
        }

        /// Answers that were sent to queries.
        fn answers(&self) -> Vec<&[u8]> {
            let answer = |errand| match errand {
                &Effect::Command(_, Command::RespondWithOutput { ref output, .. }) => Some(&output[..]),
                _ => None,
            };
            self.errands.iter().filter_map(answer).collect()
        }
    }

    #[test]
    fn only_scripts_that_run_are_looked_after() {
        let mut bench = Bench::new(&["{timeout=1m}user=x", "{concurrency=9,timeout=300ms}user=y"]);
        assert_eq!(bench.invoker.deadline(), None);
        bench.fire("a");
        let at = |millis: u64| Some(Instant::from_nanos(millis * 1_000_000));
        assert_eq!(bench.invoker.deadline(), at(300), "the time of one is over");
        bench.ends(1, b"");
        assert_eq!(bench.invoker.deadline(), at(1000), "the other becomes slow");
        bench.ends(0, b"");
        assert_eq!(bench.invoker.deadline(), None);
    }

    #[test]
    fn the_handlers_of_the_moment_decide_what_is_next() {
        // In the first case the second event is dropped to make room for the third.
        for (reload, expected) in [
            (&["{queue=1}user=x"][..], &["x a", "x c"][..]),
            (&["user=new"], &["x a", "new b", "new c"]),
            (&[], &["x a"]),
        ] {
            let mut bench = Bench::new(&["{queue=1}user=x"]);
            bench.fire("a");
            bench.fire("b");
            bench.replace(reload);
            bench.fire("c");
            for index in 0..expected.len() {
                bench.ends(index, b"");
            }
            assert_eq!(bench.started(), expected);
            assert!(bench.counters.handlers.iter().all(|of| (of.running, of.waiting) == (0, 0)));
        }
    }

    #[test]
    fn the_next_script_starts_when_the_one_before_it_becomes_slow() {
        let mut bench = Bench::new(&["user=slow", "user=next"]);
        bench.fire("a");
        assert_eq!(bench.started(), ["slow a"]);
        bench.now = bench.invoker.deadline().expect("a script runs");
        bench.with(Handlers::on_tick);
        assert_eq!(bench.started(), ["slow a", "next a"]);
        bench.ends(0, b"");
        bench.ends(1, b"");
        assert_eq!(bench.started(), ["slow a", "next a"]);
        let counts: Vec<_> =
            bench.counters.handlers.iter().map(|of| (of.runs, of.running, of.waiting)).collect();
        assert_eq!(counts, [(1, 0, 0); 2]);
    }

    #[test]
    fn a_handler_that_stays_keeps_its_queue_and_its_numbers() {
        let mut bench = Bench::new(&["user=goes", "{queue=2}user=stays"]);
        for name in ["a", "b", "c", "d"] {
            bench.fire(name);
        }
        bench.ends(0, b"");
        assert_eq!(bench.started(), ["goes a", "goes b"]);
        bench.replace(&["user:e=new", "{queue=3}user=stays"]);
        let dropping = "[WARN] agent: Script 'goes' is no event handler any more, dropping 2 events\n";
        assert!(bench.printed.ends_with(dropping), "{}", bench.printed);
        assert_eq!(bench.counters.handlers_dropped, 4);
        let [new, stays] = bench.counters.handlers[..] else { panic!("there are two handlers") };
        assert_eq!(new, HandlerCounts::default());
        assert_eq!((stays.dropped, stays.waiting, stays.running), (2, 2, 0));
        bench.fire("e");
        assert_eq!(bench.counters.handlers[1].waiting, 3, "the new options count");
        assert_eq!(bench.started().len(), 2, "the script of the handler that is gone has its turn");
        for index in 1..=5 {
            bench.ends(index, b"");
        }
        assert_eq!(bench.started()[2..], ["stays c", "stays d", "new e", "stays e"]);
        let [new, stays] = bench.counters.handlers[..] else { panic!("there are two handlers") };
        assert_eq!((new.runs, stays.runs, stays.waiting), (1, 3, 0));
    }

    #[test]
    fn of_handlers_with_one_filter_those_that_stay_are_found_first() {
        let mut bench = Bench::new(&["user=old", "user=stays", "user=older"]);
        bench.fire("a");
        bench.fire("b");
        bench.replace(&["user=stays", "user=new"]);
        let dropping = "[WARN] agent: Script 'older' is no event handler any more, dropping 2 events\n";
        assert!(bench.printed.ends_with(dropping), "{}", bench.printed);
        for index in 0..4 {
            bench.ends(index, b"");
        }
        assert_eq!(bench.started(), ["old a", "stays a", "new b", "stays b"], "in the order of events");
        let [stays, new] = bench.counters.handlers[..] else { panic!("there are two handlers") };
        assert_eq!((stays.runs, new.runs), (2, 1), "what the old command did is not the new one's");
        assert_eq!((stays.running, new.running), (0, 0));
    }

    #[test]
    fn the_same_configuration_changes_nothing() {
        let texts = ["user=x", "user=x", "query=y"];
        let mut bench = Bench::new(&texts);
        bench.fire("a");
        bench.fire("b");
        let before = bench.counters.handlers.clone();
        bench.replace(&texts);
        assert_eq!(bench.counters.handlers, before);
        for index in 0..4 {
            bench.ends(index, b"");
        }
        assert_eq!(bench.started(), ["x a", "x a", "x b", "x b"]);
        assert_eq!(bench.printed, "");
    }

    #[test]
    fn a_script_of_a_handler_that_is_gone_may_answer() {
        let mut bench = Bench::new(&["query=goes", "query=stays"]);
        bench.ask();
        bench.replace(&["query=stays"]);
        bench.ends(0, b"goes");
        assert_eq!(bench.answers(), [b"goes"]);
        assert_eq!(bench.started(), ["goes query", "stays query"]);
    }

    #[test]
    fn nobody_waits_for_the_answer_of_a_handler_that_is_gone() {
        let mut bench = Bench::new(&["user=busy", "query=goes", "{concurrency=2}query=quick"]);
        bench.fire("a");
        bench.ask();
        assert_eq!(bench.started(), ["busy a", "quick query"]);
        bench.ends(1, b"quick");
        assert!(bench.answers().is_empty(), "an earlier handler might answer");
        bench.replace(&["{concurrency=2}query=quick"]);
        assert_eq!(bench.answers(), [b"quick"]);
    }
}

//! The handlers feature alone.

use super::{HandlerCounts, Handlers, Input};
use crate::cx::effect::Effect;
use crate::cx::testing::TestCx;
use crate::limits::HANDLER_FAULT_MEMORY;
use villein_config::entry::handler::Handler;
use villein_config::testing::config;
use villein_core::command::Command;
use villein_core::member::{Event, QueryKey};
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, Printed, Spawn};

struct Bench {
    test: TestCx,
    handlers: Handlers,
}

fn handlers(texts: &[&str]) -> Vec<Handler> {
    texts.iter().map(|text| Handler::parse(text.as_bytes()).expect("the handler is valid")).collect()
}

impl Bench {
    fn new(texts: &[&str]) -> Bench {
        Bench { test: TestCx::new(config()), handlers: Handlers::new(&handlers(texts), [7; 32]) }
    }

    fn give(&mut self, input: Input<'_>) {
        self.handlers.handle(input, &mut self.test.cx());
    }

    fn counts(&self) -> Vec<HandlerCounts> {
        self.handlers.report().counts()
    }

    fn fire(&mut self, name: &str) {
        self.give(Input::Event(&Event::User { ltime: 1, name: name.into(), payload: None, coalesce: false }));
    }

    fn ask(&mut self) {
        let key = QueryKey { ltime: 1, id: 1 };
        self.give(Input::Event(&Event::Query {
            key,
            name: "q".into(),
            payload: None,
            deadline: Instant::NEVER,
        }));
    }

    /// Ends the script that was started as number `index`, with status 0.
    fn ends(&mut self, index: usize, output: &[u8]) {
        self.exits(index, 0, output);
    }

    fn exits(&mut self, index: usize, status: i32, output: &[u8]) {
        let (id, _) = self.test.spawned()[index];
        let output = Printed { first: &[], last: output, total: output.len() as u64 };
        self.give(Input::Child(id, &ChildStatus::Exited(status), &output));
    }

    fn replace(&mut self, texts: &[&str]) {
        self.test.settings.dynamic.handlers = handlers(texts);
        self.give(Input::Reload);
    }

    /// Commands that were started, each with its event.
    fn started(&self) -> Vec<String> {
        let shown = |(_, spawn): &(ChildId, Spawn)| {
            let event = spawn.env.iter().find(|(name, _)| name == b"SERF_USER_EVENT");
            let event = event.map_or(&b"query"[..], |(_, event)| event);
            format!("{} {}", String::from_utf8_lossy(&spawn.command), String::from_utf8_lossy(event))
        };
        self.test.spawned().iter().map(shown).collect()
    }

    /// Responses that were sent to queries.
    fn answers(&self) -> Vec<&[u8]> {
        let answer = |effect| match effect {
            &Effect::Command(_, Command::RespondWithOutput { ref output, .. }) => Some(&output[..]),
            _ => None,
        };
        self.test.effects.iter().filter_map(answer).collect()
    }
}

#[test]
fn a_failure_is_reported_by_its_program_until_it_passes_or_expires() {
    let mut bench = Bench::new(&["user=TOKEN='a secret' deploy --now"]);
    let failures = |bench: &Bench, after| -> Vec<String> {
        let all = bench.handlers.report().recent_failures(Instant::ORIGIN + after);
        all.map(|(program, _, how)| format!("{program}: {how}")).collect()
    };
    bench.fire("a");
    bench.exits(0, 3, b"private output");
    assert_eq!(failures(&bench, Duration::ZERO), ["deploy: exit status 3"]);
    assert_eq!(failures(&bench, HANDLER_FAULT_MEMORY), [""; 0]);
    bench.fire("b");
    bench.ends(1, b"");
    assert_eq!(failures(&bench, Duration::ZERO), [""; 0]);
}

#[test]
fn default_queue_holds_a_burst_and_a_dropped_event_is_reported() {
    for (handler, dropped) in [("user=deploy", 0), ("{queue=10}user=deploy", 4989)] {
        let mut bench = Bench::new(&[handler]);
        (0..5000).for_each(|_| bench.fire("a"));
        bench.ends(0, b"");

        assert_eq!(bench.counts()[0].dropped, dropped);
        let reported = bench.handlers.report().recent_drops(Instant::ORIGIN).count();
        assert_eq!(reported, usize::from(dropped > 0), "a later success does not bring an event back");
    }
}

#[test]
fn only_running_scripts_have_deadlines() {
    let mut bench = Bench::new(&["{timeout=1m}user=x", "{concurrency=9,timeout=300ms}user=y"]);
    assert_eq!(bench.handlers.deadline(), None);
    bench.fire("a");
    let at = |millis: u64| Some(Instant::from_nanos(millis * 1_000_000));
    assert_eq!(bench.handlers.deadline(), at(300), "the time of one is over");
    bench.ends(1, b"");
    assert_eq!(bench.handlers.deadline(), at(1000), "the other becomes slow");
    bench.ends(0, b"");
    assert_eq!(bench.handlers.deadline(), None);
}

#[test]
fn reloaded_handlers_take_over_queued_events() {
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
        assert!(bench.counts().iter().all(|of| (of.running, of.waiting) == (0, 0)));
    }
}

#[test]
fn next_script_starts_when_the_previous_becomes_slow() {
    let mut bench = Bench::new(&["user=slow", "user=next"]);
    bench.fire("a");
    assert_eq!(bench.started(), ["slow a"]);
    bench.test.clock.now = bench.handlers.deadline().expect("a script runs");
    bench.give(Input::Tick);
    assert_eq!(bench.started(), ["slow a", "next a"]);
    bench.ends(0, b"");
    bench.ends(1, b"");
    assert_eq!(bench.started(), ["slow a", "next a"]);
    let counts: Vec<_> = bench.counts().iter().map(|of| (of.runs, of.running, of.waiting)).collect();
    assert_eq!(counts, [(1, 0, 0); 2]);
}

#[test]
fn reload_keeps_queue_and_counters_of_unchanged_handlers() {
    let mut bench = Bench::new(&["user=goes", "{queue=2}user=stays"]);
    for name in ["a", "b", "c", "d"] {
        bench.fire(name);
    }
    bench.ends(0, b"");
    assert_eq!(bench.started(), ["goes a", "goes b"]);
    bench.replace(&["user:e=new", "{queue=3}user=stays"]);
    let dropping = "[WARN] agent: Script 'goes' is no longer an event handler, dropping 2 events\n";
    assert!(bench.test.printed().ends_with(dropping), "{}", bench.test.printed());
    assert_eq!(bench.test.counters.handlers_dropped, 4);
    let [new, stays] = bench.counts()[..] else { panic!("there are two handlers") };
    assert_eq!(new, HandlerCounts::default());
    assert_eq!((stays.dropped, stays.waiting, stays.running), (2, 2, 0));
    bench.fire("e");
    assert_eq!(bench.counts()[1].waiting, 3, "the new options count");
    assert_eq!(bench.started().len(), 2, "the script of the handler that is gone has its turn");
    for index in 1..=5 {
        bench.ends(index, b"");
    }
    assert_eq!(bench.started()[2..], ["stays c", "stays d", "new e", "stays e"]);
    let [new, stays] = bench.counts()[..] else { panic!("there are two handlers") };
    assert_eq!((new.runs, stays.runs, stays.waiting), (1, 3, 0));
}

#[test]
fn reload_matches_unchanged_handlers_first_within_a_filter() {
    let mut bench = Bench::new(&["user=old", "user=stays", "user=older"]);
    bench.fire("a");
    bench.fire("b");
    bench.replace(&["user=stays", "user=new"]);
    let dropping = "[WARN] agent: Script 'older' is no longer an event handler, dropping 2 events\n";
    assert!(bench.test.printed().ends_with(dropping), "{}", bench.test.printed());
    for index in 0..4 {
        bench.ends(index, b"");
    }
    assert_eq!(bench.started(), ["old a", "stays a", "new b", "stays b"], "in the order of events");
    let [stays, new] = bench.counts()[..] else { panic!("there are two handlers") };
    assert_eq!((stays.runs, new.runs), (2, 1), "what the old command did is not the new one's");
    assert_eq!((stays.running, new.running), (0, 0));
}

#[test]
fn reload_of_the_same_configuration_changes_nothing() {
    let texts = ["user=x", "user=x", "query=y"];
    let mut bench = Bench::new(&texts);
    bench.fire("a");
    bench.fire("b");
    let before = bench.counts();
    bench.replace(&texts);
    assert_eq!(bench.counts(), before);
    for index in 0..4 {
        bench.ends(index, b"");
    }
    assert_eq!(bench.started(), ["x a", "x a", "x b", "x b"]);
    assert_eq!(bench.test.printed(), "");
}

#[test]
fn running_script_of_a_removed_handler_may_respond() {
    let mut bench = Bench::new(&["query=goes", "query=stays"]);
    bench.ask();
    bench.replace(&["query=stays"]);
    bench.ends(0, b"goes");
    assert_eq!(bench.answers(), [b"goes"]);
    assert_eq!(bench.started(), ["goes query", "stays query"]);
}

#[test]
fn query_does_not_wait_for_a_removed_handler() {
    let mut bench = Bench::new(&["user=busy", "query=goes", "{concurrency=2}query=quick"]);
    bench.fire("a");
    bench.ask();
    assert_eq!(bench.started(), ["busy a", "quick query"]);
    bench.ends(1, b"quick");
    assert!(bench.answers().is_empty(), "an earlier handler might answer");
    bench.replace(&["{concurrency=2}query=quick"]);
    assert_eq!(bench.answers(), [b"quick"]);
}

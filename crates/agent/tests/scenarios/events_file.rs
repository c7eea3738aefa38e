//! Events and scripts that one agent leaves to the next, without a process.

use crate::lab::cluster::{Cluster, config_of};
use crate::lab::{Lab, config, handlers};
use std::collections::BTreeMap;
use villein_agent::features::handlers::events_file;
use villein_agent::io::Input;
use villein_agent::limits::{EVENTS_FILE_DEAD, EVENTS_FILE_RETRY, HANDLER_INTERRUPTIONS};
use villein_core::rng::Rng;
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{ChildStatus, Kill, Process};
use villein_rpc::Request;
use villein_rpc::request::{Query, UserEvent};

/// Starts an agent that finds this events file.
fn start(texts: &[&str], events: &[u8]) -> Lab {
    let mut config = config();
    config.dynamic.handlers = handlers(texts);
    let mut lab = Lab::new(config);
    lab.give(Input::EventsRead(events));
    lab.client(1);
    lab
}

fn fire(lab: &mut Lab, name: &str, payload: &[u8]) {
    let event = UserEvent { name: name.into(), payload: Some(payload.to_vec()), coalesce: false };
    lab.request(1, 1, &Request::Event(event));
}

/// Commands that were started, each with its event.
fn started(lab: &Lab) -> Vec<String> {
    let event = |env: &[(Vec<u8>, Vec<u8>)]| {
        let event = env.iter().find(|(name, _)| name == b"SERF_USER_EVENT");
        event.map_or_else(|| "-".to_owned(), |(_, name)| String::from_utf8_lossy(name).into_owned())
    };
    let shown = |command: &[u8], env| format!("{} {}", String::from_utf8_lossy(command), event(env));
    lab.spawned.iter().map(|(_, spawn)| shown(&spawn.command, &spawn.env)).collect()
}

/// Ends the child with this place among those that were started, and says so in the file as a driver does.
fn ends(lab: &mut Lab, place: usize) {
    let (id, _) = lab.spawned[place];
    let record = events_file::about_child(&lab.events, id, None);
    lab.events.extend(record);
    lab.child_exits(id, ChildStatus::Exited(0), b"");
}

/// Says in the file as which process this child runs, as a driver does.
fn runs(lab: &mut Lab, place: usize) -> Process {
    let (id, _) = lab.spawned[place];
    let process = Process { pid: 7 + id.0 as i32, ..Process::default() };
    let record = events_file::about_child(&lab.events, id, Some(process.clone()));
    lab.events.extend(record);
    process
}

#[test]
fn queued_events_resume_after_a_restart() {
    let texts = ["user=x", "user:b,user:c=y"];
    let mut first = start(&texts, b"");
    for name in ["a", "b", "c"] {
        fire(&mut first, name, b"p");
    }
    assert_eq!(started(&first), ["x a"]);
    let process = runs(&mut first, 0);
    let mut next = start(&texts, &first.events);
    fire(&mut next, "d", b"p");
    let [(id, adopted)] = &next.adopted[..] else { panic!("there is one script: {:?}", next.adopted) };
    assert_eq!((adopted, &next.spawned[..]), (&process, &[][..]), "nothing starts before its end");
    let id = *id;
    next.child_exits(id, ChildStatus::Unknown, b"");
    for place in 0..5 {
        ends(&mut next, place);
    }
    assert_eq!(started(&next), ["x b", "y b", "x c", "y c", "x d"]);
    assert_eq!(next.spawned[0].1.stdin, b"p\n"[..].into());
    assert!(next.printed.contains("for 'user a', which outlived its agent, has exited"), "{}", next.printed);
    assert_eq!(next.events.len(), events_file::HEADER, "nothing is left");
}

#[test]
fn queued_event_that_the_snapshot_lacks_runs_once() {
    let mut killed = start(&["user=x"], b"");
    fire(&mut killed, "a", b"p");
    let mut cluster = Cluster::new([config_of("peer", 2)]);
    let mut config = config();
    config.dynamic.handlers = handlers(&["user=x"]);
    let next = cluster.start(config, Snapshot::default());
    cluster.give(next, Input::EventsRead(&killed.events));
    cluster.join(next, 0);
    cluster.client(0, 1);
    // The first has the Lamport time of the queued event, and the second is a new one.
    for runs in [1, 2] {
        let event = UserEvent { name: "a".into(), payload: Some(b"p".to_vec()), coalesce: false };
        cluster.request(0, 1, 1, &Request::Event(event));
        cluster.pass(Duration::from_secs(2));
        assert_eq!(cluster.hosts[next].ran.len(), runs);
    }
}

#[test]
fn restored_events_that_cannot_run_are_logged() {
    let mut first = start(&["*=busy", "user=gone", "query=answers", "member-join=old"], b"");
    while first.spawned.is_empty() {
        first.pass(Duration::from_millis(100));
    }
    fire(&mut first, "a", b"");
    fire(&mut first, "b", b"");
    let query = Query { name: "load".into(), timeout: 3_000_000_000, ..Query::default() };
    first.request(1, 2, &Request::Query(query));
    assert_eq!(started(&first), ["busy -"], "it has its turn with the join of this node");
    let mut next = start(&["*=busy", "member-join=new"], &first.events);
    let log = &next.printed;
    assert!(
        log.contains("dropping queries that expired during the restart: query load, query load\n"),
        "{log}"
    );
    let gone = "Script 'gone' is no longer an event handler, dropping its events: user a, user b\n";
    assert!(log.contains(gone), "{log}");
    for place in 0..3 {
        ends(&mut next, place);
    }
    assert!(
        started(&next).contains(&"new -".to_owned()),
        "a new command of the same filter: {:?}",
        started(&next)
    );
}

#[test]
fn an_interrupted_script_runs_again_where_it_may_and_not_for_ever() {
    for (text, times) in [("user=x", 1), ("{again=true}user=x", HANDLER_INTERRUPTIONS)] {
        let mut lab = start(&[text], b"");
        fire(&mut lab, "a", b"");
        fire(&mut lab, "b", b"");
        let mut count = 0;
        while started(&lab) == ["x a"] {
            count += 1;
            assert!(count <= times, "{text}");
            runs(&mut lab, 0);
            lab = start(&[text], &lab.events);
            let (id, _) = lab.adopted[0];
            lab.child_exits(id, ChildStatus::Gone, b"");
        }
        assert_eq!((count, started(&lab)), (times, vec!["x b".to_owned()]), "{text}");
        let told =
            "Script 'x' was running for 'user a' when the previous agent exited, and may not have finished";
        assert!(lab.printed.contains(told), "{}", lab.printed);
    }
}

#[test]
fn a_time_limit_holds_for_a_script_that_outlived_its_agent() {
    let texts = ["{timeout=5s,again=true}user=x"];
    let mut first = start(&texts, b"");
    fire(&mut first, "a", b"");
    runs(&mut first, 0);
    let mut lab = start(&texts, &first.events);
    let (id, _) = lab.adopted[0];
    lab.pass(Duration::from_secs(5));
    assert_eq!(lab.killed, [(id, Kill::Politely)]);
    lab.child_exits(id, ChildStatus::Gone, b"");
    assert!(lab.printed.contains("Error invoking script 'x': timed out after 5s"), "{}", lab.printed);
    assert_eq!((lab.spawned.len(), lab.events.len()), (0, events_file::HEADER), "it had its time");
}

#[test]
fn a_write_failure_stops_no_handler_and_is_logged_once() {
    let mut lab = start(&["user=x"], b"");
    let warnings = |lab: &Lab| lab.printed.matches("so a restart would lose them: write e: full").count();
    for round in 0..5 {
        fire(&mut lab, &round.to_string(), b"");
        lab.events.clear();
        lab.give(Input::KeepFailed { why: "write e: full" });
        fire(&mut lab, "more", b"");
        assert!(lab.events.is_empty(), "nothing is written for a while");
        lab.pass(EVENTS_FILE_RETRY);
    }
    assert_eq!(warnings(&lab), 1);
    fire(&mut lab, "last", b"");
    for place in 0..10 {
        ends(&mut lab, place);
    }
    assert_eq!(lab.spawned.len(), 11);
    let next = start(&["user=x"], &lab.events);
    assert!(next.printed.contains("'user last'") || started(&next) == ["x last"], "{}", next.printed);
}

#[test]
#[ignore = "slow"]
fn the_file_stays_in_proportion_to_the_queue() {
    let mut lab = start(&["{queue=4}user=x"], b"");
    let mut longest = 0;
    for _ in 0..200 {
        fire(&mut lab, "a", &[b'x'; 300]);
        for _ in 0..40 {
            fire(&mut lab, "b", &[b'y'; 300]);
        }
        longest = longest.max(lab.events.len());
    }
    assert!(longest > EVENTS_FILE_DEAD / 2, "it was written anew: {longest}");
    assert!(longest < EVENTS_FILE_DEAD + 20_000, "{longest}");
}

/// Whenever an agent is killed, the scripts of all its successors together run once for each event, in order.
#[test]
#[ignore = "slow"]
fn no_event_is_lost_or_duplicated() {
    let texts = ["user=x", "{queue=100,concurrency=2}user=y", "{again=true}user:e1,user:e3=z"];
    for seed in 0..60 {
        let mut rng = Rng::new([seed; 32]);
        let mut lab = start(&texts, b"");
        let (mut ran, mut fired) = (Vec::new(), 0);
        // Places of children that run, and processes that outlived their agent.
        let (mut running, mut seen) = (Vec::new(), 0);
        for _ in 0..120 {
            match rng.below(8) {
                0..3 => {
                    fire(&mut lab, &format!("e{fired}"), b"p");
                    fired += 1;
                }
                3..7 if !running.is_empty() => {
                    let place = running.remove(rng.below(running.len()));
                    ends(&mut lab, place);
                }
                7 => {
                    ran.extend(started(&lab));
                    lab = start(&texts, &lab.events);
                    (running, seen) = (Vec::new(), 0);
                    for (id, _) in lab.adopted.clone() {
                        lab.child_exits(id, ChildStatus::Unknown, b"");
                    }
                }
                _ => {}
            }
            for place in seen..lab.spawned.len() {
                runs(&mut lab, place);
                running.push(place);
            }
            seen = lab.spawned.len();
        }
        let mut place = 0;
        while place < lab.spawned.len() {
            if running.contains(&place) || place >= seen {
                ends(&mut lab, place);
            }
            place += 1;
        }
        ran.extend(started(&lab));
        let mut by_handler: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for line in &ran {
            let (command, event) = line.split_once(' ').expect("each has an event");
            by_handler.entry(command).or_default().push(event);
        }
        let all: Vec<String> = (0..fired).map(|number| format!("e{number}")).collect();
        assert_eq!(by_handler.remove("x").unwrap_or_default(), all, "seed {seed}");
        assert_eq!(by_handler.remove("y").unwrap_or_default(), all, "seed {seed}");
        let some: Vec<&String> = all.iter().filter(|name| matches!(name.as_str(), "e1" | "e3")).collect();
        assert_eq!(by_handler.remove("z").unwrap_or_default(), some, "seed {seed}");
        assert_eq!(lab.events.len(), events_file::HEADER, "seed {seed}");
    }
}

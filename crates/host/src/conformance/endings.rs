//! Checks how agents start and end: by signals, by requests, and in the middle of work.

use super::connections::BlackHole;
use super::lab::{
    AgentThread, Extras, OK, Resources, deaf, handshake, patient, ping, read, see_the_end, stream_ack,
    stream_ping, udp, write_until_full,
};
use super::streams::{STATS, state_of};
use super::{Check, Run};
use crate::fs::snapshot::Snapshot;
use crate::net::bind;
use crate::run::boot::Kept;
use nix::sys::signal::{self, Signal as Number};
use nix::unistd::Pid;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, process, thread};
use villein_config::entry::handler::Handler;
use villein_model::io::Signal;
use villein_rpc::request::Join;

pub(super) const CHECKS: &[Check] = &[
    ("a signal ends the agent, and its last words are read", a_signal_ends_the_agent),
    ("a graceful leave ends with 0", a_graceful_leave),
    ("the answer to a leave is delivered before the end", a_leave_over_rpc),
    ("after a leave the next agent has its addresses and files at once", state_for_next_run),
    ("what is to be kept is on the disk at the end", stored_state),
    ("an agent ends in the middle of work, and leaves nothing behind", work_in_flight),
];

/// Checks that come last, because afterwards signals no longer end the process.
pub(super) const LAST_CHECKS: &[Check] = &[("signals of the system arrive", real_signals)];

fn a_signal_ends_the_agent(run: Run) {
    let agent = AgentThread::ready(run, "alpha");
    agent.signal(Signal::Terminate);
    let (status, text) = agent.end();
    assert_eq!(status, 1);
    assert!(text.contains("==> Caught signal: terminated\n"), "{text}");
    assert!(text.trim_end().ends_with("agent: shutdown complete"), "{text}");
}

fn a_graceful_leave(run: Run) {
    let agent = AgentThread::ready(run, "alpha");
    agent.signal(Signal::Interrupt);
    assert_eq!(agent.end().0, 0);
}

fn a_leave_over_rpc(run: Run) {
    let agent = AgentThread::ready(run, "alpha");
    let mut client = agent.greeted();
    client.write_all(b"\x82\xa7Command\xa5leave\xa3Seq\x09").expect("the agent listens");
    assert_eq!(read(&mut client, OK.len() + 1), [OK, b"\x09"].concat());
    assert_eq!(agent.end().0, 0);
}

/// The check gives the agent no extra time, because a script that starts an agent after `leave` does not either.
fn state_for_next_run(run: Run) {
    let path = temporary("handed-over");
    // On 127.0.0.1, any other program could take a port in the moment in which it is free.
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = Some([127, 43, high, low].into());
    for round in 0..50 {
        let (snapshot, _) = Snapshot::open(&path).expect("nobody has it any more");
        let kept = Kept { snapshot: Some(snapshot), ..Kept::default() };
        let agent =
            AgentThread::start_with(run, "alpha", Extras { kept, ip, ..Extras::default() }, |config| {
                config.node.snapshot = true;
                config.node.leave_propagate_delay = Duration::ZERO;
                // Until a child runs its own program, it has copies of all open descriptors.
                config.dynamic.handlers = vec![Handler::parse(b"member-leave=true").expect("a handler")];
            });
        let mut clients = [agent.greeted(), agent.greeted()];
        // A client that monitors the log has more to read at the end.
        clients[1]
            .write_all(b"\x82\xa7Command\xa7monitor\xa3Seq\x08\x81\xa8LogLevel\xa5DEBUG")
            .expect("it listens");
        agent.screen.wait_for("EventMemberJoin: alpha");
        clients[0].write_all(b"\x82\xa7Command\xa5leave\xa3Seq\x09").expect("the agent listens");
        assert_eq!(read(&mut clients[0], OK.len() + 1), [OK, b"\x09"].concat());
        let gossip = bind::gossip(agent.gossip.ip(), agent.gossip.port());
        let rpc = bind::clients(&agent.rpc.to_string());
        let snapshot = Snapshot::open(&path);
        let refused = [gossip.err(), rpc.err(), snapshot.err()];
        assert_eq!(refused, [const { None }; 3], "round {round}");
        assert_eq!(agent.end().0, 0);
    }
    fs::remove_file(&path).expect("it was there");
}

fn stored_state(run: Run) {
    let path = temporary("snapshot");
    let (snapshot, _) = Snapshot::open(&path).expect("the directory can be written");
    let extras = Extras { kept: Kept { snapshot: Some(snapshot), ..Kept::default() }, ..Extras::default() };
    let agent = AgentThread::start_with(run, "alpha", extras, |config| config.node.snapshot = true);
    agent.screen.wait_for("EventMemberJoin: alpha");
    let line = format!("alive: alpha {}\n", agent.gossip);
    agent.stop();
    let text = fs::read_to_string(&path).expect("it is text");
    let removed = fs::remove_file(&path);
    assert!(text.contains(&line), "{text}");
    removed.expect("it was there");
}

/// Path of a file that only this process uses.
pub(super) fn temporary(what: &str) -> PathBuf {
    env::temp_dir().join(format!("villein-conformance-{}.{what}", process::id()))
}

fn work_in_flight(run: Run) {
    // A runtime may keep some descriptors of its event loop until the process ends, as a process usually has only one.
    let before = Resources::now();
    AgentThread::ready(run, "idle").stop();
    // The count can also fall, if a descriptor of the previous check was still being closed.
    let left = before.threads_come_back().descriptors.saturating_sub(before.descriptors);
    for (signal, status) in [(Signal::Terminate, 1), (Signal::Interrupt, 0)] {
        let held = Resources::now();
        end_in_the_middle(run, signal, status);
        Resources { descriptors: held.descriptors + left, ..held }.comes_back();
    }
}

/// Ends an agent while a child runs, connections are dialled, read, written and closed, names are looked up, and
/// datagrams arrive.
fn end_in_the_middle(run: Run, signal: Signal, status: u8) {
    let busy = temporary("busy");
    fs::write(&busy, "").expect("the directory can be written");
    let script = format!("member-join=while [ -e {} ]; do sleep 0.02; done", busy.display());
    let agent = AgentThread::ready_with(run, "alpha", |config| {
        patient(config);
        config.dynamic.handlers = vec![Handler::parse(script.as_bytes()).expect("a handler")];
    });
    let state = state_of(&agent);
    let half: Vec<_> = (0..20)
        .map(|number| {
            let mut peer = agent.peer();
            peer.write_all(&state[..number * state.len() / 20]).expect("the agent listens");
            peer
        })
        .collect();
    // The agent has closed this connection, and waits for the peer to close it too.
    let mut answered = agent.peer();
    answered.write_all(&stream_ping(5)).expect("the agent listens");
    assert_eq!(read(&mut answered, stream_ack(5).len()), stream_ack(5));
    see_the_end(&mut answered);
    let mut mute = deaf(agent.rpc);
    mute.write_all(&handshake()).expect("the agent listens");
    write_until_full(&mut mute, &STATS.repeat(100));

    let hole = BlackHole::new();
    // One join connects to an address that never answers, the other is still looking up names.
    let name = format!("localhost:{}", hole.addr.port());
    let joins = [vec![hole.addr.to_string(); 3], vec![name; 1000]].map(|texts| {
        let mut client = agent.rpc_client();
        let existing = texts.iter().map(|text| text.as_str().into()).collect();
        thread::spawn(move || client.join(Join { existing, replay: false }))
    });
    agent.screen.wait_for_times("joining: ", 2);
    let (ended, text) = thread::scope(|scope| {
        // The flood also stops if the test fails.
        let (to, flooding) = (agent.gossip, Arc::new(()));
        let is_flooding = Arc::downgrade(&flooding);
        scope.spawn(move || {
            let source = udp();
            while is_flooding.strong_count() > 0 {
                // At the end the agent's socket is closed.
                let _ = source.send_to(&ping(1), to);
            }
        });
        agent.signal(signal);
        agent.end()
    });
    assert_eq!(ended, status, "{text}");
    for join in joins {
        join.join().expect("it only asks").expect_err("nobody is there");
    }
    drop((half, answered, mute, hole));
    // The child outlives the agent, and ends when its file is removed.
    fs::remove_file(&busy).expect("it was there");
}

fn real_signals(run: Run) {
    let extras = || Extras { signals: true, ..Extras::default() };
    let agent = AgentThread::start_with(run, "alpha", extras(), |_| {});
    agent.screen.wait_for("==> Log data will now stream in");
    // Linux delivers a signal to the thread with the given number if it can. So each signal interrupts the event loop
    // while it waits.
    let interrupt = |agent: &AgentThread, number| {
        signal::kill(Pid::from_raw(agent.tid.as_raw()), number).expect("this process may signal itself");
    };
    for times in 1..=5 {
        interrupt(&agent, Number::SIGUSR2);
        interrupt(&agent, Number::SIGCHLD);
        interrupt(&agent, Number::SIGHUP);
        agent.screen.wait_for_times("Caught signal: hangup", times);
        agent.goes_on();
    }
    interrupt(&agent, Number::SIGTERM);
    let (status, text) = agent.end();
    assert_eq!(status, 1);
    assert!(text.contains("==> Caught signal: terminated\n"), "{text}");

    let agent = AgentThread::start_with(run, "alpha", extras(), |_| {});
    agent.screen.wait_for("==> Log data will now stream in");
    interrupt(&agent, Number::SIGINT);
    assert_eq!(agent.end().0, 0);
}

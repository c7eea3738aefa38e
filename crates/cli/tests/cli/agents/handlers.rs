//! User events and their handlers (agent.md 20.2 to 20.5).

use super::membership::start;
use crate::support::{Agent, PATIENCE, Program, Runtime, TempDir, ask_all, client, event, wait_until};
use std::os::unix::ffi::OsStrExt;
use std::process::Command;
use villein_rpc::{Client, Record};

agent_tests! {
    coalesced_events_run_in_firing_order,
    hung_handler_blocks_nothing_else,
    handler_outlives_its_agent,
    binary_events_and_tags_pass_through,
}

/// After `stop` and `start` the service runs.
fn coalesced_events_run_in_firing_order(runtime: Runtime) {
    let (dir, ip) = (TempDir::new("order"), runtime.here("127.64.43.1"));
    let ran = dir.path("ran");
    let handler = format!("-event-handler=user=echo $SERF_USER_EVENT >> {}", ran.display());
    let agent = Agent::on_loopback(runtime, &ip, "server", &[&handler]);
    let names = ["stop", "start", "warm", "check", "announce"];
    for name in names {
        assert_eq!(client(Program::Villein, &agent, &["event", name]).status, Some(0));
    }
    let ran = || dir.read("ran");
    wait_until("all have run", || ran().lines().count() == names.len(), ran);
    assert_eq!(ran().lines().collect::<Vec<_>>(), names);
}

/// What hangs costs its own later events, and says so; clients and other handlers hear of everything.
fn hung_handler_blocks_nothing_else(runtime: Runtime) {
    const EVENTS: usize = 3000;
    let dir = TempDir::new("hanging");
    let hang =
        dir.script("hang.sh", &format!("while [ -e {} ]; do sleep 0.1; done", dir.path("go").display()));
    std::fs::write(dir.path("go"), "").expect("the file can be written");
    let hanging = format!("-event-handler={{queue=1024}}user:flood={hang}");
    let last = format!("-event-handler=user:last=echo >> {}", dir.path("last").display());
    let agent = start(runtime, "127.64.19.1", "busy", &[&hanging, &last]);
    let mut listener = Client::connect(&agent.rpc, None).expect("the agent takes clients");
    let seq = listener.stream("user:last").expect("a stream can be had");
    listener.set_record_timeout(Some(PATIENCE));
    ask_all(&agent, (0..=EVENTS).map(|number| event(if number < EVENTS { "flood" } else { "last" }, None)));
    let (from, record) = listener.next_record().expect("the event comes");
    assert!(from == seq && matches!(record, Record::User(_)), "{record:?}");
    wait_until("the other handler runs", || dir.path("last").exists(), || agent.output());
    agent.wait_for("is too slow, dropping its oldest events: ");
    let numbers = || client(Program::Villein, &agent, &["info"]).stdout;
    let dropped = || -> usize {
        let info = numbers();
        let line =
            info.lines().find(|line| line.contains("hang.sh") && line.contains("dropped=")).unwrap_or("");
        let word = line.split(' ').find_map(|word| word.strip_prefix("dropped="));
        word.and_then(|number| number.parse().ok()).unwrap_or(0)
    };
    // One runs, and so many wait.
    wait_until("the rest is counted", || dropped() == EVENTS - 1 - 1024, numbers);
    std::fs::remove_file(dir.path("go")).expect("it is there");
}

/// A script outlives its agent.
fn handler_outlives_its_agent(runtime: Runtime) {
    let dir = TempDir::new("orphan");
    let [begun, go, done] = ["begun", "go", "done"].map(|file| dir.path(file).display().to_string());
    let body = format!("echo > {begun}\nwhile [ ! -e {go} ]; do sleep 0.1; done\necho > {done}");
    let handler = format!("-event-handler=user={}", dir.script("slow.sh", &body));
    let mut agent = start(runtime, "127.64.20.1", "short", &[&handler]);
    let printed = client(Program::Villein, &agent, &["event", "x"]);
    assert_eq!(printed.status, Some(0), "{printed:?}");
    wait_until("the script runs", || dir.path("begun").exists(), || agent.output());
    agent.signal("INT");
    assert_eq!(agent.wait().code(), Some(0), "{}", agent.output());
    std::fs::write(&go, "").expect("the file can be written");
    wait_until("the script ends", || dir.path("done").exists(), String::new);
}

/// Names, payloads and tags are bytes, of any kind, to the end.
fn binary_events_and_tags_pass_through(runtime: Runtime) {
    let dir = TempDir::new("bytes");
    let file = dir.path("out").display().to_string();
    let handler = format!(
        "-event-handler=user=(printf '%s=' \"$SERF_USER_EVENT\"; cat) > {file}.part; mv {file}.part {file}"
    );
    let agent = start(runtime, "127.64.21.1", "bytes", &[&handler]);
    let bytes = std::ffi::OsStr::from_bytes(b"\xff\xfe\x80");
    let run = |args: &[&std::ffi::OsStr]| {
        let rpc = format!("-rpc-addr={}", agent.rpc);
        let output = Command::new(Program::Villein.path()).arg(args[0]).arg(rpc).args(&args[1..]).output();
        output.expect("the program starts")
    };
    let event = run(&["event".as_ref(), "-coalesce=false".as_ref(), bytes, bytes]);
    assert_eq!(event.status.code(), Some(0), "{event:?}");
    wait_until("the handler ran", || dir.path("out").exists(), || agent.output());
    assert_eq!(std::fs::read(dir.path("out")).expect("it is there"), b"\xff\xfe\x80=\xff\xfe\x80\n");
    let tag = [b"-set=odd=".as_slice(), bytes.as_bytes()].concat();
    let tags = run(&["tags".as_ref(), std::ffi::OsStr::from_bytes(&tag)]);
    assert_eq!(tags.status.code(), Some(0), "{tags:?}");
    let members = run(&["members".as_ref()]).stdout;
    assert!(members.windows(7).any(|window| window == b"odd=\xff\xfe\x80"), "{members:?}");
    // An expression must be UTF-8, and the client gets an error.
    let name = [b"-name=".as_slice(), bytes.as_bytes()].concat();
    let filtered = run(&["members".as_ref(), std::ffi::OsStr::from_bytes(&name)]);
    assert_eq!(filtered.status.code(), Some(1), "{filtered:?}");
    assert!(String::from_utf8_lossy(&filtered.stdout).contains("invalid UTF-8"), "{filtered:?}");
}

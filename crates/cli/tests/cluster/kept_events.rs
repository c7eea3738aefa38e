//! Handlers when their agent is restarted or killed: events that wait, and scripts that run.

use crate::support::{
    Agent, Folder, Kind, Program, Runtime, ask_all, client, count, event, on_every_runtime, released,
    wait_until,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

on_every_runtime! {
    a_script_prints_on_after_the_end_of_its_agent,
    what_waits_runs_once_and_in_order_whatever_ends_the_agent,
    an_event_that_is_held_for_merging_is_kept_too,
    a_script_that_was_killed_with_its_agent_runs_again_only_if_it_may,
    an_agent_killed_at_any_moment_loses_and_doubles_nothing,
    a_script_with_much_to_say_waits_for_the_next_agent,
    a_file_that_is_damaged_or_cannot_be_used_is_told,
    nothing_old_runs_after_what_an_older_agent_has_run,
}

/// A folder with handlers, and the agent that runs them: one after the other, with the same snapshot.
struct Host {
    folder: Folder,
    runtime: Runtime,
    ip: String,
}

impl Host {
    fn new(runtime: Runtime, ip: &str) -> Host {
        Host { folder: Folder::new("kept"), runtime, ip: runtime.here(ip) }
    }

    fn start(&self, arguments: &[&str]) -> Agent {
        let snapshot = format!("-snapshot={}", self.folder.path("snapshot").display());
        let arguments: Vec<&str> = [&[snapshot.as_str()], arguments].concat();
        Agent::on_loopback(Kind::from(self.runtime), &self.ip, "a", &arguments)
    }

    fn shown(&self, file: &str) -> String {
        self.folder.path(file).display().to_string()
    }

    /// A script that writes its event into the file `ran`, and ends when there is a file `go`.
    fn patient(&self) -> String {
        let (ran, go) = (self.shown("ran"), self.shown("go"));
        let body = format!(
            "echo \"$SERF_USER_EVENT\" >>{ran}\nwhile [ ! -e {go} ]; do sleep 0.01; done\n\
             /bin/echo end && echo \"$SERF_USER_EVENT ends\" >>{ran}"
        );
        self.folder.script("patient.sh", &body)
    }

    fn wait_for(&self, file: &str, text: &str, agent: &Agent) {
        let read = || self.folder.read(file);
        wait_until(&format!("{file} says {text:?}"), || read().contains(text), || read() + &agent.output());
    }

    /// Waits until the events file names the script's process. An agent that is killed before that leaves none to wait for.
    fn wait_until_process_is_kept(&self, agent: &Agent) {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("there is /proc");
        self.wait_until_stored(boot.trim(), agent);
    }

    /// Waits until the events file has this text. A client is answered before the file is written.
    fn wait_until_stored(&self, text: &str, agent: &Agent) {
        let file = || fs::read(self.folder.path("snapshot.events")).unwrap_or_default();
        let is_stored = || String::from_utf8_lossy(&file()).contains(text);
        wait_until(&format!("the events file has {text:?}"), is_stored, || agent.output());
    }

    fn go(&self) {
        fs::write(self.folder.path("go"), "").expect("the folder can be written");
    }
}

fn a_script_prints_on_after_the_end_of_its_agent(runtime: Runtime) {
    let host = Host::new(runtime, "127.49.1.1");
    let handler = format!("-event-handler=user={}", host.patient());
    let mut agent = host.start(&[&handler]);
    ask_all(&agent, [event("x", None)]);
    host.wait_for("ran", "x\n", &agent);
    agent.signal("KILL");
    agent.wait();
    host.go();
    host.wait_for("ran", "x ends\n", &agent);
}

fn what_waits_runs_once_and_in_order_whatever_ends_the_agent(runtime: Runtime) {
    for (number, end) in ["KILL", "TERM", "INT", "leave"].into_iter().enumerate() {
        let host = Host::new(runtime, &format!("127.49.2.{}", number + 1));
        let handler = format!("-event-handler=user={}", host.patient());
        let mut agent = host.start(&[&handler]);
        ask_all(&agent, ["a", "b", "c", "d"].map(|name| event(name, None)));
        host.wait_for("ran", "a\n", &agent);
        host.wait_until_process_is_kept(&agent);
        if end == "leave" {
            let left = client(Program::Villein, &agent, &["leave"]);
            assert_eq!(left.stdout, "Graceful leave complete\n", "{left:?}");
        } else {
            agent.signal(end);
        }
        agent.wait();
        let file = fs::metadata(host.folder.path("snapshot.events")).expect("it is there");
        assert_eq!(file.permissions().mode() & 0o777, 0o600);
        let agent = host.start(&[&handler]);
        agent.wait_for("queued handler events restored from the previous run: 3");
        ask_all(&agent, [event("e", None)]);
        assert_eq!(host.folder.read("ran"), "a\n", "the first script is waited for");
        host.go();
        host.wait_for("ran", "e ends\n", &agent);
        let expected: String =
            ["a", "b", "c", "d", "e"].map(|name| format!("{name}\n{name} ends\n")).concat();
        assert_eq!(host.folder.read("ran"), expected, "{end}");
        let outlived = "for 'user a', which outlived its agent, has exited with an unknown status";
        agent.wait_for(outlived);
    }
}

/// `villein event` lets events of one name be merged, so the agent holds them for a second.
fn an_event_that_is_held_for_merging_is_kept_too(runtime: Runtime) {
    let host = Host::new(runtime, "127.49.8.1");
    let handler = format!("-event-handler=user={}", host.patient());
    host.go();
    let mut agent = host.start(&[&handler]);
    let sent = client(Program::Villein, &agent, &["event", "deploy"]);
    assert_eq!(sent.status, Some(0), "{sent:?}");
    agent.signal("TERM");
    agent.wait();
    let agent = host.start(&[&handler]);
    host.wait_for("ran", "deploy ends\n", &agent);
    assert_eq!(host.folder.read("ran"), "deploy\ndeploy ends\n");
}

fn a_script_that_was_killed_with_its_agent_runs_again_only_if_it_may(runtime: Runtime) {
    for (number, option) in ["", "{again=true}"].into_iter().enumerate() {
        let host = Host::new(runtime, &format!("127.49.3.{}", number + 1));
        let handler = format!(
            "-event-handler={option}user=echo $$ $PPID >{}; exec {}",
            host.shown("pid"),
            host.patient()
        );
        let mut agent = host.start(&[&handler]);
        ask_all(&agent, [event("a", None), event("b", Some(b"payload of b".into()))]);
        host.wait_for("ran", "a\n", &agent);
        host.wait_until_stored("payload of b", &agent);
        agent.signal("KILL");
        agent.wait();
        let pids = host.folder.read("pid");
        let (script, parent) = pids.trim().split_once(' ').expect("there are two numbers");
        let script_id = Pid::from_raw(script.parse().expect("it is a number"));
        kill(script_id, Signal::SIGKILL).expect("it runs");
        let is_there = |pid| Path::new("/proc").join(pid).exists();
        wait_until("it is gone", || !is_there(script) && !is_there(parent), String::new);
        host.go();
        let agent = host.start(&[&handler]);
        host.wait_for("ran", "b ends\n", &agent);
        let again = if option.is_empty() { "" } else { "a\na ends\n" };
        assert_eq!(host.folder.read("ran"), format!("a\n{again}b\nb ends\n"));
        let was = "was running for 'user a' when the previous agent exited";
        let then = if option.is_empty() {
            ", and may not have finished; not running it again"
        } else {
            "; running it again"
        };
        agent.wait_for(&format!("{was}{then}"));
    }
}

/// Events come all the time, and scripts end at once. Whatever the agent does when it is killed, each event runs once, or
/// is named in the log.
fn an_agent_killed_at_any_moment_loses_and_doubles_nothing(runtime: Runtime) {
    const ROUNDS: usize = 20;
    const EVENTS: usize = 40;
    let host = Host::new(runtime, "127.49.4.1");
    let handler = format!("-event-handler=user=echo \"$SERF_USER_EVENT.\" >>{}", host.shown("ran"));
    let mut log = String::new();
    for round in 0..ROUNDS {
        let mut agent = host.start(&[&handler]);
        ask_all(&agent, (0..EVENTS).map(|number| event(&format!("e{round}-{number}"), None)));
        // A client is answered before the file is written.
        let last = format!("e{round}-{}", EVENTS - 1);
        let is_kept = || ["snapshot.events", "ran"].iter().any(|file| host.folder.read(file).contains(&last));
        wait_until("all events are in the file", is_kept, || agent.output());
        // Somewhere in the middle.
        host.wait_for("ran", &format!("e{round}-{}.", round % 10), &agent);
        agent.signal("KILL");
        agent.wait();
        log += &agent.output();
    }
    let agent = host.start(&[&handler]);
    ask_all(&agent, [event("last", None)]);
    host.wait_for("ran", "last.\n", &agent);
    log += &agent.output();
    let ran = host.folder.read("ran");
    for name in (0..ROUNDS).flat_map(|round| (0..EVENTS).map(move |number| format!("e{round}-{number}"))) {
        let runs = count(&ran, &format!("{name}.\n"));
        let named = count(&log, &format!("was running for 'user {name}' when the previous agent exited"));
        assert!(
            runs == 1 || (runs == 0 && named == 1),
            "{name} ran {runs} times, and was named {named} times"
        );
    }
}

fn a_script_with_much_to_say_waits_for_the_next_agent(runtime: Runtime) {
    let host = Host::new(runtime, "127.49.5.1");
    let [ready, go, done] = ["ready", "go", "done"].map(|file| host.shown(file));
    let body = format!(
        "echo >{ready}; while [ ! -e {go} ]; do sleep 0.01; done\n\
         head -c 3000000 /dev/zero | tr '\\0' x; echo $? >{done}"
    );
    let handler = format!("-event-handler=user:a={}", host.folder.script("loud.sh", &body));
    let mut agent = host.start(&[&handler]);
    ask_all(&agent, [event("a", None)]);
    wait_until("the script runs", || host.folder.path("ready").exists(), || agent.output());
    host.wait_until_process_is_kept(&agent);
    agent.signal("KILL");
    agent.wait();
    host.go();
    let agent = host.start(&["-log-level=debug", &handler]);
    host.wait_for("done", "0\n", &agent);
    agent.wait_for("of output, truncated to the last 8192");
}

fn a_file_that_is_damaged_or_cannot_be_used_is_told(runtime: Runtime) {
    let host = Host::new(runtime, "127.49.6.1");
    let handler = format!("-event-handler=user={}", host.patient());
    let mut agent = host.start(&[&handler]);
    let path = host.folder.path("snapshot.events");
    ask_all(&agent, [event("a", None)]);
    host.wait_until_process_is_kept(&agent);
    ask_all(&agent, ["b", "c", "d"].map(|name| event(name, None)));
    let has_all = || fs::read(&path).expect("it is there").windows(7).any(|bytes| bytes == b"user\x02\x01d");
    wait_until("the events are in the file", has_all, || agent.output());
    let refused = Command::new(Program::Villein.path())
        .args(["agent", "-node=b", "-bind=127.49.6.9", "-rpc-addr=127.49.6.9:7373"])
        .arg(format!("-events-file={}", host.shown("snapshot.events")))
        .output()
        .expect("the program starts");
    let told = String::from_utf8_lossy(&refused.stdout).into_owned();
    assert!(
        told.contains("another agent is using this file (each agent needs an events file of its own)"),
        "{told}"
    );
    agent.signal("KILL");
    agent.wait();
    let mut file = fs::read(&path).expect("it is there");
    let name = file.windows(7).position(|bytes| bytes == b"user\x02\x01b").expect("the second event waits");
    file[name + 6] = b'?';
    fs::write(&path, &file[..file.len() - 3]).expect("it can be written");
    host.go();
    let mut agent = host.start(&[&handler]);
    agent.wait_for("the events file is corrupt");
    host.wait_for("ran", "c ends\n", &agent);
    assert_eq!(host.folder.read("ran"), "a\na ends\nc\nc ends\n", "one was broken, and one cut off");
    agent.signal("TERM");
    agent.wait();
    fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).expect("it is ours");
    let agent = host.start(&[&handler]);
    agent.wait_for("events queued for handlers will not survive a restart: open ");
    ask_all(&agent, [event("e", None)]);
    host.wait_for("ran", "e ends\n", &agent);
}

/// Release 0.1.0 does not know the events that wait; later releases run them themselves.
fn nothing_old_runs_after_what_an_older_agent_has_run(runtime: Runtime) {
    let cases = [
        ("VILLEIN_RELEASED", true, "e0 e3 e4"),
        ("VILLEIN_RELEASED", false, "e0 e1 e2 e4"),
        ("VILLEIN_RELEASED_0_2", true, "e0 e1 e2 e3 e4"),
        ("VILLEIN_RELEASED_0_3", true, "e0 e1 e2 e3 e4"),
    ];
    for (release, fires, expected) in cases {
        let Some(program) = released(release) else { return };
        let host = Host::new(runtime, "127.49.31.1");
        let handler = format!("-event-handler=user={}", host.patient());
        let mut first = host.start(&[&handler]);
        ask_all(&first, ["e0", "e1", "e2"].map(|name| event(name, None)));
        host.wait_for("ran", "e0\n", &first);
        first.signal("TERM");
        first.wait();
        host.go();
        host.wait_for("ran", "e0 ends\n", &first);

        let mut command = Command::new(program);
        command.args([
            "agent",
            "-node=a",
            "-bind",
            &host.ip,
            "-rpc-addr",
            &first.rpc,
            "-snapshot",
            &host.shown("snapshot"),
            &handler,
        ]);
        let mut older = Agent::spawn(command, &first.rpc);
        older.wait_for("EventMemberJoin: a");
        if fires {
            ask_all(&older, [event("e3", None)]);
            host.wait_for("ran", "e3 ends\n", &older);
        }
        older.signal("TERM");
        older.wait();
        assert!(!older.output().contains("damaged"), "{}", older.output());

        let next = host.start(&[&handler]);
        ask_all(&next, [event("e4", None)]);
        host.wait_for("ran", "e4 ends\n", &next);
        let ran = host.folder.read("ran");
        assert_eq!(
            ran.lines().filter(|line| !line.ends_with("ends")).collect::<Vec<_>>().join(" "),
            expected
        );
        let is_named = next.output().contains("has handled later ones since: user e1, user e2");
        assert_eq!(is_named, !expected.contains("e1"), "{}", next.output());
    }
}

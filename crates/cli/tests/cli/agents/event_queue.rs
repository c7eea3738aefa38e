//! Queued events and running handlers when their agent is restarted or killed.

use crate::support::{
    Agent, Kind, Program, Runtime, TempDir, ask_all, client, event, is_running, wait_until,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

agent_tests! {
    handler_can_print_after_its_agent_is_killed,
    queued_events_run_once_in_order_after_restart,
    coalescing_event_survives_restart,
    killed_handler_reruns_only_with_again,
    handler_with_large_output_waits_for_the_next_agent,
    corrupt_or_unusable_events_file_is_logged,
}

/// A directory with handlers, and the agent that runs them: one after the other, with the same snapshot.
pub(crate) struct Host {
    pub(crate) dir: TempDir,
    runtime: Runtime,
    pub(crate) ip: String,
}

impl Host {
    pub(crate) fn new(runtime: Runtime, ip: &str) -> Host {
        Host { dir: TempDir::new("kept"), runtime, ip: runtime.here(ip) }
    }

    pub(crate) fn start(&self, arguments: &[&str]) -> Agent {
        let snapshot = format!("-snapshot={}", self.dir.path("snapshot").display());
        let arguments: Vec<&str> = [&[snapshot.as_str()], arguments].concat();
        Agent::on_loopback(Kind::from(self.runtime), &self.ip, "a", &arguments)
    }

    pub(crate) fn shown(&self, file: &str) -> String {
        self.dir.path(file).display().to_string()
    }

    /// A script that writes its event into the file `ran`, and ends when there is a file `go`.
    pub(crate) fn patient(&self) -> String {
        let (ran, go) = (self.shown("ran"), self.shown("go"));
        let body = format!(
            "echo \"$SERF_USER_EVENT\" >>{ran}\nwhile [ ! -e {go} ]; do sleep 0.01; done\n\
             /bin/echo end && echo \"$SERF_USER_EVENT ends\" >>{ran}"
        );
        self.dir.script("patient.sh", &body)
    }

    pub(crate) fn wait_for(&self, file: &str, text: &str, agent: &Agent) {
        let read = || self.dir.read(file);
        wait_until(&format!("{file} says {text:?}"), || read().contains(text), || read() + &agent.output());
    }

    /// Waits until the events file names the script's process. An agent that is killed before that leaves none to wait for.
    fn wait_until_process_is_kept(&self, agent: &Agent) {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("there is /proc");
        self.wait_until_stored(boot.trim(), agent);
    }

    /// Waits until the events file has this text. A client is answered before the file is written.
    fn wait_until_stored(&self, text: &str, agent: &Agent) {
        let file = || fs::read(self.dir.path("snapshot.events")).unwrap_or_default();
        let is_stored = || String::from_utf8_lossy(&file()).contains(text);
        wait_until(&format!("the events file has {text:?}"), is_stored, || agent.output());
    }

    pub(crate) fn go(&self) {
        fs::write(self.dir.path("go"), "").expect("the directory can be written");
    }
}

fn handler_can_print_after_its_agent_is_killed(runtime: Runtime) {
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

fn queued_events_run_once_in_order_after_restart(runtime: Runtime) {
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
        let file = fs::metadata(host.dir.path("snapshot.events")).expect("it is there");
        assert_eq!(file.permissions().mode() & 0o777, 0o600);
        let agent = host.start(&[&handler]);
        agent.wait_for("queued handler events restored from the previous run: 3");
        ask_all(&agent, [event("e", None)]);
        assert_eq!(host.dir.read("ran"), "a\n", "the first script is waited for");
        host.go();
        host.wait_for("ran", "e ends\n", &agent);
        let expected: String =
            ["a", "b", "c", "d", "e"].map(|name| format!("{name}\n{name} ends\n")).concat();
        assert_eq!(host.dir.read("ran"), expected, "{end}");
        let outlived = "for 'user a', which outlived its agent, has exited with an unknown status";
        agent.wait_for(outlived);
    }
}

/// `villein event` lets events of one name be merged, so the agent holds them for a second.
fn coalescing_event_survives_restart(runtime: Runtime) {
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
    assert_eq!(host.dir.read("ran"), "deploy\ndeploy ends\n");
}

fn killed_handler_reruns_only_with_again(runtime: Runtime) {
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
        let pids = host.dir.read("pid");
        let (script, parent) = pids.trim().split_once(' ').expect("there are two numbers");
        let [script, parent] =
            [script, parent].map(|pid| Pid::from_raw(pid.parse().expect("it is a number")));
        kill(script, Signal::SIGKILL).expect("it runs");
        wait_until("both have exited", || !is_running(script) && !is_running(parent), String::new);
        host.go();
        let agent = host.start(&[&handler]);
        host.wait_for("ran", "b ends\n", &agent);
        let again = if option.is_empty() { "" } else { "a\na ends\n" };
        assert_eq!(host.dir.read("ran"), format!("a\n{again}b\nb ends\n"));
        let was = "was running for 'user a' when the previous agent exited";
        let then = if option.is_empty() {
            ", and may not have finished; not running it again"
        } else {
            "; running it again"
        };
        agent.wait_for(&format!("{was}{then}"));
    }
}

fn handler_with_large_output_waits_for_the_next_agent(runtime: Runtime) {
    let host = Host::new(runtime, "127.49.5.1");
    let [ready, go, done] = ["ready", "go", "done"].map(|file| host.shown(file));
    let body = format!(
        "echo >{ready}; while [ ! -e {go} ]; do sleep 0.01; done\n\
         head -c 3000000 /dev/zero | tr '\\0' x; echo $? >{done}"
    );
    let handler = format!("-event-handler=user:a={}", host.dir.script("loud.sh", &body));
    let mut agent = host.start(&[&handler]);
    ask_all(&agent, [event("a", None)]);
    wait_until("the script runs", || host.dir.path("ready").exists(), || agent.output());
    host.wait_until_process_is_kept(&agent);
    agent.signal("KILL");
    agent.wait();
    host.go();
    let agent = host.start(&["-log-level=debug", &handler]);
    host.wait_for("done", "0\n", &agent);
    agent.wait_for("of output, truncated to the last 8192");
}

fn corrupt_or_unusable_events_file_is_logged(runtime: Runtime) {
    let host = Host::new(runtime, "127.49.6.1");
    let handler = format!("-event-handler=user={}", host.patient());
    let mut agent = host.start(&[&handler]);
    let path = host.dir.path("snapshot.events");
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
    assert_eq!(host.dir.read("ran"), "a\na ends\nc\nc ends\n", "one was broken, and one cut off");
    agent.signal("TERM");
    agent.wait();
    fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).expect("it is ours");
    let agent = host.start(&[&handler]);
    agent.wait_for("events queued for handlers will not survive a restart: open ");
    ask_all(&agent, [event("e", None)]);
    host.wait_for("ran", "e ends\n", &agent);
}

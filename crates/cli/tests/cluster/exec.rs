//! `villein exec` among real agents: ours, those of the last release, and Serf's.

use crate::support::{
    Agent, Folder, Kind, Printed, Program, Runtime, available, first, on_every_runtime, run, serf_is_here,
    wait_until,
};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

on_every_runtime! {
    a_command_runs_on_all_hosts_or_says_why_not,
    a_few_at_a_time_and_never_more,
    a_command_outlives_who_asked_and_ends_with_ctrl_c,
    a_mebibyte_goes_both_ways,
}

const KEY: &str = "-encrypt=5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=";

/// A cluster whose agents take commands.
struct Hosts {
    folder: Folder,
    runtime: Runtime,
    net: u8,
    agents: Vec<Agent>,
}

impl Hosts {
    fn new(runtime: Runtime, net: u8) -> Hosts {
        let folder = Folder::new("exec");
        let text = r#"{"rpc_auth": "sekret", "exec": {"allow": ["true", "wc *", "sh -c *"]}}"#;
        std::fs::write(folder.path("exec.json"), text).expect("the folder can be written");
        std::fs::write(folder.path("none.json"), r#"{"rpc_auth": "sekret"}"#).expect("it can be written");
        Hosts { folder, runtime, net, agents: Vec::new() }
    }

    fn ip(&self, number: usize) -> String {
        self.runtime.here(&format!("127.50.{}.{number}", self.net))
    }

    /// Starts one more host. The first one is the host of the client.
    fn add(&mut self, kind: impl Into<Kind>, name: &str, file: &str) {
        let join = format!("-join={}", self.ip(1));
        let config = format!("-config-file={}", self.folder.path(file).display());
        let words = [KEY, &config, &join];
        let words = if self.agents.is_empty() { &words[..2] } else { &words[..] };
        self.agents.push(Agent::on_loopback(kind, &self.ip(self.agents.len() + 1), name, words));
    }

    fn client(&self, words: &[&str]) -> Command {
        let mut command = Command::new(Program::Villein.path());
        command.args(words).env("SERF_RPC_AUTH", "sekret").env("SERF_RPC_ADDR", &self.agents[0].rpc);
        command
    }

    fn exec(&self, words: &[&str]) -> Printed {
        run(self.client(&["exec"]).args(words))
    }

    /// Waits until the first host sees so many members with this status.
    fn see(&self, count: usize, status: &str) {
        let seen = || run(&mut self.client(&["members", &format!("-status={status}")])).stdout;
        wait_until(
            "the members are as expected",
            || seen().lines().filter(|line| !line.is_empty()).count() == count,
            seen,
        );
    }

    /// Lines that the scripts of the hosts have written into a file.
    fn lines(&self, file: &str) -> Vec<String> {
        let text = std::fs::read_to_string(self.folder.path(file)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    fn start(&self, words: &[&str]) -> Child {
        let mut command = self.client(&["exec"]);
        command.args(words).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts")
    }
}

fn a_command_runs_on_all_hosts_or_says_why_not(runtime: Runtime) {
    let mut hosts = Hosts::new(runtime, 1);
    for (name, file) in [
        ("web1", "exec.json"),
        ("web2", "exec.json"),
        ("web3", "exec.json"),
        ("closed", "none.json"),
        ("gone", "exec.json"),
    ] {
        hosts.add(runtime, name, file);
    }
    let mut expected = "web1 web3 (2): fine\n\
                        web2:        exit status 3\n  one\n  two\n  ! oh\n\
                        refused: closed (remote execution is disabled on this host: to enable it, configure \
                        \"exec\": {\"allow\": [...]})\n"
        .to_owned();
    if serf_is_here() {
        std::fs::write(hosts.folder.path("serf.json"), "{}").expect("the folder can be written");
        hosts.add(Kind::Serf, "old", "serf.json");
        expected
            .push_str("refused: old (it runs Serf or Villein before 0.2, which does not support 'exec')\n");
    }
    hosts.see(hosts.agents.len(), "alive");
    let drained = run(hosts.client(&["drain"]).env("SERF_RPC_ADDR", &hosts.agents[2].rpc));
    assert_eq!(drained.status, Some(0), "{drained:?}");
    hosts.agents[4].signal("KILL");
    hosts.see(1, "failed");
    let script = "test -e /proc/$PPID/cmdline && grep -q web2 /proc/$PPID/cmdline && \
                  { echo one; echo two; echo oh >&2; exit 3; }; echo fine";
    let all = hosts.exec(&["-all", "--", "sh", "-c", script]);
    expected.push_str("no answer: gone (failed)\n");
    assert_eq!((all.stdout.as_str(), all.stderr.as_str(), all.status), (&expected[..], "", Some(2)));
    let some = hosts.exec(&["-name=web.*", "--", "true"]);
    assert_eq!(
        (some.stdout.as_str(), some.status),
        ("web1 web2 (2): (no output)\nnot asked: web3 (drained)\n", Some(0))
    );
    let json = hosts.exec(&["-format=json", "-node=web2", "--", "sh", "-c", "echo a; exit 4"]).stdout;
    let line: serde_json::Value = serde_json::from_str(&json).expect("it is one line of JSON");
    assert_eq!((&line["node"], &line["status"], &line["stdout"]), (&"web2".into(), &4.into(), &"a\n".into()));
    hosts.agents[1].wait_for("on web1, ");
    if serf_is_here() {
        let doctor = run(&mut hosts.client(&["doctor"])).stdout;
        assert!(
            doctor.contains("any local user on old may be able to change the cluster's keys"),
            "{doctor}"
        );
    }
}

fn a_few_at_a_time_and_never_more(runtime: Runtime) {
    const HOSTS: usize = 6;
    let mut hosts = Hosts::new(runtime, 2);
    for number in 1..=HOSTS {
        hosts.add(runtime, &format!("web{number}"), "exec.json");
    }
    hosts.see(HOSTS, "alive");
    let log = hosts.folder.path("log").display().to_string();
    // Lines this short are appended in one piece.
    let script = format!("echo + >>{log}; sleep 0.1; echo - >>{log}");
    let done = hosts.exec(&["-at-once=2", "--", "sh", "-c", &script]);
    assert_eq!(done.status, Some(0), "{done:?}");
    let (mut running, mut most) = (0, 0);
    for line in hosts.lines("log") {
        running += if line == "+" { 1 } else { -1 };
        most = most.max(running);
    }
    assert_eq!((hosts.lines("log").len(), running, most), (2 * HOSTS, 0, 2));
    let failed = hosts.exec(&["-at-once=1", "-stop-after=2", "--", "sh", "-c", "exit 7"]);
    let expected = "web1 web2 (2):        exit status 7\n\
                    not asked: web3 web4 web5 web6 (stopped after the command failed on 2 of the hosts)\n";
    assert_eq!((failed.stdout.as_str(), failed.status), (expected, Some(1)));
}

fn a_command_outlives_who_asked_and_ends_with_ctrl_c(runtime: Runtime) {
    let mut hosts = Hosts::new(runtime, 3);
    for name in ["web1", "web2", "web3"] {
        hosts.add(runtime, name, "exec.json");
    }
    hosts.see(3, "alive");
    let path = |file: &str| hosts.folder.path(file).display().to_string();
    let (begun, go, ended) = (path("begun"), path("go"), path("ended"));
    let script = format!("echo x >>{begun}; while [ ! -e {go} ]; do sleep 0.05; done; echo x >>{ended}");
    let begin = |count: usize, words: &[&str]| {
        let child = hosts.start(&[words, &["--", "sh", "-c", &script]].concat());
        wait_until(
            "they run",
            || hosts.lines("begun").len() == count,
            || format!("{:?}", hosts.lines("begun")),
        );
        child
    };
    let mut killed = begin(2, &["-at-once=2"]);
    killed.kill().expect("it runs");
    killed.wait().expect("it was started here");
    std::fs::write(&go, "").expect("the folder can be written");
    wait_until("both end", || hosts.lines("ended").len() == 2, || format!("{:?}", hosts.lines("ended")));
    std::fs::remove_file(&go).expect("it is there");

    let interrupted = begin(5, &[]);
    crate::support::signal(&interrupted, "INT");
    let output = interrupted.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(
        (text.as_str(), output.status.code()),
        ("web1 web2 web3 (3):        signal: terminated\n", Some(1))
    );
    assert_eq!(hosts.lines("begun").len(), 5, "no other host has begun it");
}

fn a_mebibyte_goes_both_ways(runtime: Runtime) {
    let mut hosts = Hosts::new(runtime, 4);
    for name in ["web1", "web2"] {
        hosts.add(runtime, name, "exec.json");
    }
    hosts.see(2, "alive");
    let input = hosts.folder.path("input");
    let lines: Vec<String> = (0..1 << 17).map(|number| format!("{number:07}\n")).collect();
    let lines = lines.concat();
    std::fs::write(&input, &lines).expect("the folder can be written");
    let give = |words: &[&str]| {
        let file = std::fs::File::open(&input).expect("it was written");
        let mut command = hosts.client(&["exec", "-stdin", "-format=json", "-node=web2", "--"]);
        let output = command.args(words).stdin(file).output().expect("it runs");
        let printed = [output.stdout, output.stderr].concat();
        (String::from_utf8(printed).expect("it is text"), output.status.code())
    };
    let text = |(stdout, _): &(String, Option<i32>)| {
        let line: serde_json::Value = serde_json::from_str(stdout).expect("it is one line of JSON");
        (line["stdout"].as_str().expect("it is text").to_owned(), line["left_out"].as_u64())
    };
    assert_eq!(text(&give(&["sh", "-c", "cat"])), (lines.clone(), None));
    let (twice, left_out) = text(&give(&["sh", "-c", "cat; echo x"]));
    assert!(twice.starts_with(&lines[..1 << 18]) && twice.ends_with("0131071\nx\n"));
    assert_eq!(left_out, Some(8), "a whole line");
    std::fs::write(&input, format!("{lines}x")).expect("the folder can be written");
    let refused = give(&["true"]);
    assert!(refused.0.contains("exceeds 1 MiB") && refused.1 == Some(1), "{refused:?}");
}

/// Agents of the last release do not know it, and hear nothing of it.
#[test]
fn the_last_release_is_left_alone() {
    let Some(program) = std::env::var_os("VILLEIN_RELEASED") else {
        available("the program of the last release (VILLEIN_RELEASED)", false);
        return;
    };
    let mut hosts = Hosts::new(Runtime::Smol, 5);
    hosts.add(Runtime::Smol, "new", "exec.json");
    let (ip, join) = (hosts.ip(2), format!("-join={}", hosts.ip(1)));
    let mut command = Command::new(program);
    command.args(["agent", "-node=released", KEY, "-log-level=debug", &join]);
    command.args([format!("-bind={ip}"), format!("-rpc-addr={ip}:7373")]);
    let released = Agent::start(Runtime::Smol, command, &format!("{ip}:7373"));
    hosts.see(2, "alive");
    let asked = || hosts.exec(&["--", "true"]);
    let printed = first("it is told", asked, |printed| printed.stdout.contains("does not support 'exec'"));
    assert_eq!(printed.status, Some(1));
    std::thread::sleep(Duration::from_millis(200));
    let log = released.output();
    assert!(!log.contains("[ERR]") && !log.contains("[WARN]"), "{log}");
}

//! `villein exec` among real agents.

use crate::support::{Agent, Kind, Printed, Program, Runtime, TempDir, run, signal, wait_until};
use std::process::{Child, Command, Stdio};

agent_tests! {
    at_once_limits_concurrency,
    command_survives_its_client_and_stops_on_ctrl_c,
}

pub(crate) const KEY: &str = "-encrypt=5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=";

/// A cluster whose agents take commands.
pub(crate) struct Hosts {
    pub(crate) dir: TempDir,
    runtime: Runtime,
    net: u8,
    pub(crate) agents: Vec<Agent>,
}

impl Hosts {
    pub(crate) fn new(runtime: Runtime, net: u8) -> Hosts {
        let dir = TempDir::new("exec");
        let text = r#"{"rpc_auth": "sekret", "exec": {"allow": ["true", "wc *", "sh -c *"]}}"#;
        std::fs::write(dir.path("exec.json"), text).expect("the directory can be written");
        std::fs::write(dir.path("none.json"), r#"{"rpc_auth": "sekret"}"#).expect("it can be written");
        Hosts { dir, runtime, net, agents: Vec::new() }
    }

    pub(crate) fn ip(&self, number: usize) -> String {
        self.runtime.here(&format!("127.50.{}.{number}", self.net))
    }

    /// Starts one more host. The first one is the host of the client.
    pub(crate) fn add(&mut self, kind: impl Into<Kind>, name: &str, file: &str) {
        let join = format!("-join={}", self.ip(1));
        let config = format!("-config-file={}", self.dir.path(file).display());
        let args = [KEY, &config, &join];
        let args = if self.agents.is_empty() { &args[..2] } else { &args[..] };
        self.agents.push(Agent::on_loopback(kind, &self.ip(self.agents.len() + 1), name, args));
    }

    pub(crate) fn client(&self, args: &[&str]) -> Command {
        let mut command = Command::new(Program::Villein.path());
        command.args(args).env("SERF_RPC_AUTH", "sekret").env("SERF_RPC_ADDR", &self.agents[0].rpc);
        command
    }

    pub(crate) fn exec(&self, args: &[&str]) -> Printed {
        run(self.client(&["exec"]).args(args))
    }

    /// Waits until the first host sees so many members with this status.
    pub(crate) fn see(&self, count: usize, status: &str) {
        let seen = || run(&mut self.client(&["members", &format!("-status={status}")])).stdout;
        wait_until(
            "the members are as expected",
            || seen().lines().filter(|line| !line.is_empty()).count() == count,
            seen,
        );
    }

    /// Lines that the scripts of the hosts have written into a file.
    fn lines(&self, file: &str) -> Vec<String> {
        let text = std::fs::read_to_string(self.dir.path(file)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    pub(crate) fn start(&self, args: &[&str]) -> Child {
        let mut command = self.client(&["exec"]);
        command.args(args).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts")
    }
}

fn at_once_limits_concurrency(runtime: Runtime) {
    const HOSTS: usize = 6;
    let mut hosts = Hosts::new(runtime, 2);
    for number in 1..=HOSTS {
        hosts.add(runtime, &format!("web{number}"), "exec.json");
    }
    hosts.see(HOSTS, "alive");
    let log = hosts.dir.path("log").display().to_string();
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

    for (flags, failing) in [(&["-at-once=1"][..], "web1:"), (&["-at-once=1", "-stop-after=0"], "(6):")] {
        let failed = hosts.exec(&[flags, &["--", "sh", "-c", "exit 7"]].concat());
        assert!(failed.stdout.contains(failing), "{flags:?}: {failed:?}");
    }
}

fn command_survives_its_client_and_stops_on_ctrl_c(runtime: Runtime) {
    let mut hosts = Hosts::new(runtime, 3);
    for name in ["web1", "web2", "web3"] {
        hosts.add(runtime, name, "exec.json");
    }
    hosts.see(3, "alive");
    let path = |file: &str| hosts.dir.path(file).display().to_string();
    let (begun, go, ended) = (path("begun"), path("go"), path("ended"));
    let script = format!("echo x >>{begun}; while [ ! -e {go} ]; do sleep 0.05; done; echo x >>{ended}");
    let begin = |count: usize, args: &[&str]| {
        let child = hosts.start(&[args, &["--", "sh", "-c", &script]].concat());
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
    std::fs::write(&go, "").expect("the directory can be written");
    wait_until("both end", || hosts.lines("ended").len() == 2, || format!("{:?}", hosts.lines("ended")));
    std::fs::remove_file(&go).expect("it is there");

    let interrupted = begin(5, &[]);
    signal(&interrupted, "INT");
    let output = interrupted.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(
        (text.as_str(), output.status.code()),
        ("web1 web2 web3 (3):        signal: terminated\n", Some(1))
    );
    assert_eq!(hosts.lines("begun").len(), 5, "no other host has begun it");
}

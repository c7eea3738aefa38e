//! An agent with a snapshot, HTTP and a `service-change` handler, which a test can restart.

use crate::support::{Agent, Kind, PATIENCE, Printed, Program, Runtime, TempDir, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::DirBuilderExt;
use std::process::Command;

/// Load balancers that have daemonised and written their process IDs into this directory. They are stopped when dropped.
pub(crate) struct LoadBalancers<'a>(pub(crate) &'a TempDir);

impl Drop for LoadBalancers<'_> {
    fn drop(&mut self) {
        for pid in ["haproxy.pid", "nginx.pid"].map(|file| self.0.read(file)).concat().split_whitespace() {
            let _ = Command::new("kill").arg(pid).status();
        }
    }
}

/// The `http_register_token` of each host.
pub(crate) const TOKEN: &str = "token-that-only-registers";

pub(crate) struct Host {
    pub(crate) agent: Agent,
    pub(crate) ip: String,
    pub(crate) runtime: Runtime,
    /// Its handler appends to `changes`.
    pub(crate) dir: TempDir,
}

impl Host {
    /// `config` gives further settings.
    pub(crate) fn new(
        name: &str,
        ip: &str,
        runtime: Runtime,
        config: impl FnOnce(&TempDir) -> Value,
    ) -> Host {
        let dir = TempDir::new(name);
        let handler = format!("service-change=cat >> {}", dir.path("changes").display());
        let common = json!({
            "node_name": name, "bind": ip, "rpc_addr": format!("{ip}:7373"), "http_addr": [format!("{ip}:7380")],
            "snapshot_path": dir.path("snapshot"), "event_handlers": [handler], "http_register_token": TOKEN,
            // Neither a busy machine nor a restart may count as a failure.
            "failure_after": "3m", "retry_interval": "1s",
        });
        fs::DirBuilder::new().mode(0o750).create(dir.path("etc")).expect("the directory is writable");
        for (file, settings) in [("etc/0.json", common), ("etc/1.json", config(&dir))] {
            fs::write(dir.path(file), settings.to_string()).expect("the directory is writable");
        }
        let agent = start(Kind::from(runtime).command(), runtime, ip, &dir);
        Host { agent, ip: ip.to_owned(), runtime, dir }
    }

    pub(crate) fn restart(&mut self, signal: &str) {
        self.replace(signal, Kind::from(self.runtime).command());
    }

    /// Stops the agent with this signal, and starts `command` with the same configuration.
    pub(crate) fn replace(&mut self, signal: &str, command: Command) {
        self.agent.signal(signal);
        self.agent.wait();
        self.agent = start(command, self.runtime, &self.ip, &self.dir);
    }

    /// Starts the agent again after it has exited.
    pub(crate) fn start(&mut self) {
        self.agent = start(Kind::from(self.runtime).command(), self.runtime, &self.ip, &self.dir);
    }

    /// Sends a request such as `GET /v1/services`, with the token if it needs one.
    pub(crate) fn http(&self, request: &str, body: &str) -> (u16, String) {
        http(&format!("{}:7380", self.ip), request, if request.starts_with("GET") { "" } else { TOKEN }, body)
    }

    /// All instances that it knows, as in `blue=well green=ill`; or why it does not say.
    pub(crate) fn instances(&self) -> String {
        let (status, body) = self.http("GET /v1/services", "");
        let list: Value = serde_json::from_str(&body).unwrap_or_default();
        let Some(list) = list["services"].as_array() else { return format!("{status} {body}") };
        let describe = |one: &Value| format!("{}={}", one["id"], one["state"]).replace('"', "");
        let mut all: Vec<String> = list.iter().map(describe).collect();
        all.sort();
        all.join(" ")
    }

    pub(crate) fn sees(&self, wanted: &str) {
        wait_until(
            &format!("the instances are {wanted:?}"),
            || self.instances() == wanted,
            || self.instances(),
        );
    }
}

impl Drop for Host {
    /// Ends a load balancer that its agent has started, when the agent cannot start another.
    fn drop(&mut self) {
        if !self.agent.has_ended() {
            self.agent.signal("KILL");
        }
        drop(LoadBalancers(&self.dir));
    }
}

fn start(mut command: Command, runtime: Runtime, ip: &str, dir: &TempDir) -> Agent {
    command.arg("-config-dir").arg(dir.path("etc"));
    Agent::start(runtime, command, &format!("{ip}:7373"))
}

/// Runs a client command, whose words are separated by spaces.
pub(crate) fn villein(host: &Host, args: &str) -> Printed {
    run(Command::new(Program::Villein.path()).args(args.split(' ')).env("SERF_RPC_ADDR", &host.agent.rpc))
}

/// The output of a command that must succeed.
#[track_caller]
pub(crate) fn succeeds(host: &Host, args: &str) -> String {
    let printed = villein(host, args);
    assert_eq!(printed.status, Some(0), "{args}: {printed:?}");
    printed.stdout
}

/// The status and the body of the response; 0 and the error if there is none.
pub(crate) fn http(address: &str, request: &str, token: &str, body: &str) -> (u16, String) {
    let exchange = || -> io::Result<String> {
        let (mut stream, mut response) = (TcpStream::connect(address)?, String::new());
        let token =
            if token.is_empty() { String::new() } else { format!("Authorization: Bearer {token}\r\n") };
        let head = format!("{request} HTTP/1.0\r\n{token}Content-Length: {}\r\n\r\n", body.len());
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all((head + body).as_bytes())?;
        stream.read_to_string(&mut response).map(|_| response)
    };
    let response = exchange().unwrap_or_else(|error| error.to_string());
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    (status, response.split_once("\r\n\r\n").map_or(&*response, |(_, body)| body).to_owned())
}

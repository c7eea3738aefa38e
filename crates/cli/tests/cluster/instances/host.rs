//! An agent with a snapshot, HTTP and a `service-change` handler, which a test can restart.

use crate::following::Balancers;
use crate::support::{Agent, Folder, Kind, PATIENCE, Printed, Program, Runtime, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;

/// The `http_register_token` of each host.
pub(crate) const TOKEN: &str = "token-that-only-registers";

pub(crate) struct Host {
    pub(crate) agent: Agent,
    pub(crate) ip: String,
    runtime: Runtime,
    /// Its handler appends to `changes`.
    pub(crate) folder: Folder,
}

impl Host {
    /// `config` gives further settings.
    pub(crate) fn new(name: &str, ip: &str, runtime: Runtime, config: impl FnOnce(&Folder) -> Value) -> Host {
        let folder = Folder::new(name);
        let handler = format!("service-change=cat >> {}", folder.path("changes").display());
        let common = json!({
            "node_name": name, "bind": ip, "rpc_addr": format!("{ip}:7373"), "http_addr": [format!("{ip}:7380")],
            "snapshot_path": folder.path("snapshot"), "event_handlers": [handler], "http_register_token": TOKEN,
            // Neither a busy machine nor a restart may count as a failure.
            "failure_after": "3m", "retry_interval": "1s",
        });
        fs::create_dir(folder.path("etc")).expect("the directory is writable");
        for (file, settings) in [("etc/0.json", common), ("etc/1.json", config(&folder))] {
            fs::write(folder.path(file), settings.to_string()).expect("the directory is writable");
        }
        let agent = start(Kind::from(runtime).command(), runtime, ip, &folder);
        Host { agent, ip: ip.to_owned(), runtime, folder }
    }

    /// Overrides settings. They replace those of the last call.
    pub(crate) fn reload(&self, settings: &Value) {
        fs::write(self.folder.path("etc/2.json"), settings.to_string()).expect("the directory is writable");
        self.agent.signal("HUP");
    }

    pub(crate) fn restart(&mut self, signal: &str) {
        self.replace(signal, Kind::from(self.runtime).command());
    }

    /// Kills the agent, and starts one for which the kernel has another boot ID.
    pub(super) fn reboot(&mut self) {
        let id = self.folder.path("boot_id");
        fs::write(&id, "00000000-0000-4000-8000-000000000001\n").expect("the directory is writable");
        let mut command = Command::new("unshare");
        let script = r#"mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@""#;
        command.args(["--mount", "sh", "-c", script]).arg(id);
        command.args([Program::Villein.path(), "agent", &self.runtime.flag()]);
        self.replace("KILL", command);
    }

    fn replace(&mut self, signal: &str, command: Command) {
        self.agent.signal(signal);
        self.agent.wait();
        self.agent = start(command, self.runtime, &self.ip, &self.folder);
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
        drop(Balancers(&self.folder));
    }
}

fn start(mut command: Command, runtime: Runtime, ip: &str, folder: &Folder) -> Agent {
    command.arg("-config-dir").arg(folder.path("etc"));
    Agent::start(runtime, command, &format!("{ip}:7373"))
}

/// Runs a client command, whose words are separated by spaces.
pub(crate) fn villein(host: &Host, words: &str) -> Printed {
    run(Command::new(Program::Villein.path()).args(words.split(' ')).env("SERF_RPC_ADDR", &host.agent.rpc))
}

/// The output of a command that must succeed.
#[track_caller]
pub(super) fn succeeds(host: &Host, words: &str) -> String {
    let printed = villein(host, words);
    assert_eq!(printed.status, Some(0), "{words}: {printed:?}");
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

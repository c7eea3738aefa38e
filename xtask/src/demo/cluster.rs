//! The processes and files of the demo. Invariant: dropping a [`Cluster`] leaves no process and no file behind.

use super::web;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The last node has the highest priority, so it leads whenever it is up. The first one serves the web UI.
pub(super) const NODES: [&str; 3] = ["web1", "web2", "web3"];

/// How long an agent stays down after it has exited.
pub(super) const DOWNTIME: Duration = Duration::from_secs(20);

/// Set to the demo's directory in the environment of its agents, and inherited by everything that they start.
const MARKER: &str = "VILLEIN_DEMO";

/// Linux routes all of 127.0.0.0/8 to the loopback interface, so each node can have an address of its own.
pub(super) fn address(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 7, 7, node as u8 + 1)
}

/// The ports on which every node listens.
#[derive(Clone, Copy)]
pub(super) struct Ports {
    pub(super) gossip: u16,
    pub(super) rpc: u16,
    pub(super) http: u16,
    pub(super) dns: u16,
    pub(super) web: u16,
}

impl Ports {
    /// The default ports, or the same ones plus a multiple of 1000 if one of them is in use.
    fn find() -> Result<Ports, String> {
        let mut problem = String::new();
        for offset in (0..=20_000).step_by(1000) {
            let ports = [7946, 7373, 7380, 7353, 8080].map(|port| port + offset);
            let mut sockets = (0..NODES.len()).flat_map(|node| ports.map(|port| (address(node), port)));
            let probed = sockets.try_for_each(|(ip, port)| {
                let bound = TcpListener::bind((ip, port)).and_then(|_| UdpSocket::bind((ip, port)));
                bound.map(drop).map_err(|error| format!("cannot listen on {ip}:{port}: {error}"))
            });
            let [gossip, rpc, http, dns, web] = ports;
            match probed {
                Ok(()) => return Ok(Ports { gossip, rpc, http, dns, web }),
                Err(error) => problem = error,
            }
        }
        Err(format!("found no free ports for the demo: {problem}"))
    }
}

enum Agent {
    Running(Child),
    DownSince(Instant),
}

pub(super) struct Cluster {
    pub(super) ports: Ports,
    binary: PathBuf,
    dir: PathBuf,
    agents: Vec<Agent>,
}

impl Cluster {
    /// Starts the web services and the agents in a new temporary directory.
    pub(super) fn start(binary: &Path) -> Result<Cluster, String> {
        let binary = binary.canonicalize().map_err(|error| format!("{}: {error}", binary.display()))?;
        let (ports, key) = (Ports::find()?, generate_key(&binary)?);
        let dir = std::env::temp_dir().join(format!("villein-demo-{}", std::process::id()));
        let created = DirBuilder::new().mode(0o700).create(&dir).and_then(|()| dir.canonicalize());
        let dir = created.map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
        let mut cluster = Cluster { ports, binary, dir, agents: Vec::new() };
        cluster
            .write_files(&key)
            .map_err(|error| format!("cannot write to {}: {error}", cluster.dir.display()))?;
        for (node, name) in NODES.into_iter().enumerate() {
            let socket = (address(node), ports.web);
            let listener =
                TcpListener::bind(socket).map_err(|error| format!("{name}: web service: {error}"))?;
            web::serve(listener, name, cluster.dir.join(format!("{name}.unhealthy")));
            let agent = cluster.spawn(name)?;
            cluster.agents.push(agent);
        }
        Ok(cluster)
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The node on which the scheduler was last started.
    pub(super) fn last_leader(&self) -> Option<String> {
        let name = fs::read_to_string(self.dir.join("leader")).ok()?;
        name.strip_suffix('\n').map(str::to_owned)
    }

    /// Fails if an agent has exited, or if a wait `is_overdue`. The error includes the log, which is about to be removed.
    pub(super) fn check_progress(&mut self, is_overdue: bool) -> Result<(), String> {
        let log = |name: &str| fs::read_to_string(self.dir.join(format!("{name}.log"))).unwrap_or_default();
        for (agent, name) in self.agents.iter_mut().zip(NODES) {
            if let Agent::Running(child) = agent
                && let Ok(Some(status)) = child.try_wait()
            {
                return Err(format!("the agent of {name} has exited ({status}):\n{}", log(name)));
            }
        }
        if is_overdue {
            return Err(format!("the wait for the cluster timed out:\n{}", NODES.map(log).join("\n")));
        }
        Ok(())
    }

    /// Ends an agent with SIGKILL.
    pub(super) fn kill(&mut self, node: usize) {
        if let Agent::Running(child) = &mut self.agents[node] {
            let _ = child.kill().and_then(|()| child.wait());
            self.agents[node] = Agent::DownSince(Instant::now());
        }
    }

    /// Starts an agent that is down.
    pub(super) fn restart(&mut self, node: usize) -> Result<(), String> {
        self.agents[node] = self.spawn(NODES[node])?;
        Ok(())
    }

    /// Restarts agents that have been down for [`DOWNTIME`], and returns what has happened since the last call.
    pub(super) fn supervise(&mut self) -> Result<Vec<String>, String> {
        let mut news = Vec::new();
        for (node, name) in NODES.into_iter().enumerate() {
            match &mut self.agents[node] {
                Agent::Running(child) => {
                    if let Ok(Some(status)) = child.try_wait() {
                        // The ID may be reused, and a repeated `kill` must not hit another process.
                        let _ = fs::remove_file(self.dir.join(format!("{name}.pid")));
                        self.agents[node] = Agent::DownSince(Instant::now());
                        news.push(format!("{name}: the agent is down, {status}"));
                    }
                }
                Agent::DownSince(since) if since.elapsed() >= DOWNTIME => {
                    self.restart(node)?;
                    news.push(format!("{name}: restarted the agent"));
                }
                Agent::DownSince(_) => {}
            }
        }
        Ok(news)
    }

    /// Writes each node's configuration, and `villein`, a script that runs commands against the first node by default.
    fn write_files(&self, key: &str) -> io::Result<()> {
        for (node, name) in NODES.into_iter().enumerate() {
            DirBuilder::new().mode(0o700).create(self.dir.join(format!("{name}.state")))?;
            let file = self.dir.join(format!("{name}.json"));
            fs::write(&file, configuration(node, self.ports, key))?;
            fs::set_permissions(file, fs::Permissions::from_mode(0o600))?;
        }
        let (rpc, binary) = (format!("{}:{}", address(0), self.ports.rpc), quoted(&self.binary));
        let script = self.dir.join("villein");
        fs::write(&script, format!("#!/bin/sh\nSERF_RPC_ADDR={rpc} SERF_RPC_AUTH= exec {binary} \"$@\"\n"))?;
        fs::set_permissions(script, fs::Permissions::from_mode(0o755))
    }

    fn spawn(&self, name: &str) -> Result<Agent, String> {
        let spawn = || {
            let log = File::options().create(true).append(true).open(self.dir.join(format!("{name}.log")))?;
            let mut command = Command::new(&self.binary);
            command.args(["agent", &format!("-config-file={name}.json")]).current_dir(&self.dir);
            // Variables of a service manager, for example, are not meant for these agents.
            command
                .env_clear()
                .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
                .env(MARKER, &self.dir);
            let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
            fs::write(self.dir.join(format!("{name}.pid")), format!("{}\n", child.id()))?;
            io::Result::Ok(Agent::Running(child))
        };
        spawn().map_err(|error| format!("cannot start {} for {name}: {error}", self.binary.display()))
    }

    /// The IDs of the running processes that descend from this demo's agents.
    fn descendants(&self) -> Vec<String> {
        let marker = [MARKER.as_bytes(), b"=", self.dir.as_os_str().as_bytes()].concat();
        let is_marked = |process: &fs::DirEntry| {
            let environment = fs::read(process.path().join("environ")).unwrap_or_default();
            environment.split(|&byte| byte == 0).any(|variable| variable == marker)
        };
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        processes
            .filter(is_marked)
            .map(|process| process.file_name().to_string_lossy().into_owned())
            .collect()
    }
}

impl Drop for Cluster {
    /// Kills everything: with the whole cluster going away, there is nobody to notify of a graceful leave.
    fn drop(&mut self) {
        for node in 0..self.agents.len() {
            self.kill(node);
        }
        // A duty and its guard outlive their agent by design. They may fork while being killed, hence the rounds.
        for _ in 0..100 {
            let left = self.descendants();
            if left.is_empty() {
                break;
            }
            let _ = Command::new("sh").args(["-c", "kill -9 \"$@\"", "sh"]).args(left).output();
            std::thread::sleep(Duration::from_millis(20));
        }
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            eprintln!("cannot remove {}: {error}", self.dir.display());
        }
    }
}

/// `villein init`, and with it the store, needs an encrypted cluster.
fn generate_key(binary: &Path) -> Result<String, String> {
    match Command::new(binary).arg("keygen").stderr(Stdio::inherit()).output() {
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        }
        Ok(output) => Err(format!("{} keygen failed with {}", binary.display(), output.status)),
        Err(error) => Err(format!("cannot run {}: {error}", binary.display())),
    }
}

/// Paths are relative to the demo's directory.
fn configuration(node: usize, ports: Ports, key: &str) -> String {
    let (name, ip, priority) = (NODES[node], address(node), node + 1);
    let Ports { gossip, rpc, http, dns, web } = ports;
    let peers: Vec<String> =
        (0..NODES.len()).filter(|&peer| peer != node).map(|peer| address(peer).to_string()).collect();
    format!(
        r#"{{
  "node_name": "{name}",
  "bind": "{ip}:{gossip}",
  "rpc_addr": "{ip}:{rpc}",
  "http_addr": ["{ip}:{http}"],
  "dns_addr": "{ip}:{dns}",
  "encrypt_key": "{key}",
  "keyring_file": "{name}.state/keyring.json",
  "retry_join": {peers:?},
  "retry_interval": "1s",
  "snapshot_path": "{name}.state/snapshot",
  "run_dir": "{name}.state",
  "services": [
    {{"name": "web", "port": {web}, "check": "http://:{web}/health", "every": "1s", "timeout": "1s", "failures": 1}}
  ],
  "lease_voters": {NODES:?},
  "duties": [
    {{"name": "scheduler", "run": "echo {name} >leader; exec sleep infinity", "priority": {priority}, "take_back": true}}
  ]
}}
"#
    )
}

/// Quotes a path for the shell, if necessary.
pub(crate) fn quoted(path: &Path) -> String {
    shlex::try_quote(&path.to_string_lossy()).expect("a path has no NUL byte").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_in_use_is_avoided() {
        // The port is not probed first: a child that another test forks would keep the probe's socket open.
        let taken = UdpSocket::bind((address(2), 7353));
        assert!(taken.as_ref().err().is_none_or(|error| error.kind() == io::ErrorKind::AddrInUse));
        assert_ne!(Ports::find().expect("other ports are free").dns, 7353);
    }

    #[test]
    fn path_is_quoted_only_if_necessary() {
        assert_eq!(quoted(Path::new("/tmp/villein-demo-1")), "/tmp/villein-demo-1");
        assert_eq!(quoted(Path::new("/tmp/it's $here")), r#""/tmp/it's "'$here'"#);
    }
}

//! Three voters of Villein, Consul or etcd, and clients that use the native key/value API of each.
//!
//! All keep their logs in the directory for temporary files.

use crate::cluster::{Agent, Program, host, name, rpc_addr};
use crate::datacenter::{HTTP_PORT, SERVERS, consul_config, villein_config, wait_for};
use crate::grpc::{self, field};
use crate::http;
use crate::network::{self, Network};
use crate::process::descendants;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use tempfile::TempDir;

const ETCD_PORT: u16 = 2379;
const ETCD_PEER_PORT: u16 = 2380;

/// Villein's store needs a token and encryption. The others run without both.
const TOKEN: &str = "benchmark-store-token";
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

/// Longest time for a response, and for an election.
const PATIENCE: Duration = Duration::from_secs(30);

/// Time after which [`Quorum::write`] tries again, because etcd and Consul may hold a request for a lost leader.
const ATTEMPT: Duration = Duration::from_millis(100);

/// Voters that are killed, and whose state is removed, when this is dropped.
pub(crate) struct Quorum {
    program: Program,
    agents: Vec<Agent>,
    /// It is dropped after the agents.
    directory: TempDir,
}

impl Quorum {
    /// Starts the voters in a new network.
    pub(crate) fn start(program: &Program) -> io::Result<Quorum> {
        Quorum::among(program, SERVERS)
    }

    /// Starts so many agents, of which the first three vote. Only Villein may have more.
    pub(crate) fn among(program: &Program, agents: usize) -> io::Result<Quorum> {
        let _network = Network::new();
        let directory = TempDir::with_prefix("villein-quorum-")?;
        let mut quorum = Quorum { program: program.clone(), agents: Vec::new(), directory };
        for agent in 0..agents {
            let command = command(program, agent, &quorum.directory.path().join(name(agent)))?;
            quorum.agents.push(Agent::start(&command).map_err(io::Error::other)?);
        }
        if is_villein(program) {
            (0..agents).try_for_each(|agent| wait_for(agent, "/v1/catalog/nodes", agents))?;
            quorum.villein(0, &["init"])?;
        }
        Ok(quorum)
    }

    /// Waits until all voters take writes, and returns them with the leader first.
    pub(crate) fn roles(&self) -> io::Result<[usize; SERVERS]> {
        (0..SERVERS).try_for_each(|voter| self.write(voter))?;
        retry(|| {
            match (0..SERVERS).filter(|voter| self.leads(*voter).unwrap_or(false)).collect::<Vec<_>>()[..] {
                [leader] => Ok(std::array::from_fn(|offset| (leader + offset) % SERVERS)),
                _ => Err(io::Error::other("there is no single leader")),
            }
        })
    }

    /// Writes at this voter until that succeeds.
    pub(crate) fn write(&self, voter: usize) -> io::Result<()> {
        retry(|| self.try_write(voter))
    }

    pub(crate) fn try_write(&self, voter: usize) -> io::Result<()> {
        self.connect_with(voter, ATTEMPT)?.put("probe", &format!("{:?}", Instant::now()))
    }

    /// Has every sync of a voter wait, for as long as the result is kept.
    pub(crate) fn hang_disk(&self, voter: usize) -> io::Result<HungDisk> {
        let mut command = Command::new("strace");
        command.args([
            "-qq",
            "-f",
            "-o/dev/null",
            "-etrace=fsync,fdatasync",
            "-einject=fsync,fdatasync:delay_enter=600s",
        ]);
        command.args(self.processes(voter).iter().map(|process| format!("-p{process}")));
        let tracer = command.stderr(Stdio::null()).spawn();
        Ok(HungDisk(tracer.map_err(|error| io::Error::other(format!("cannot run strace: {error}")))?))
    }

    pub(crate) fn connect(&self, voter: usize) -> io::Result<Client> {
        self.connect_with(voter, PATIENCE)
    }

    /// In Villein, these are the agent and its replica.
    pub(crate) fn processes(&self, voter: usize) -> Vec<u32> {
        let agent = self.agents[voter].process();
        [vec![agent], descendants(agent)].concat()
    }

    pub(crate) fn signal(&self, voter: usize, signal: Signal) -> io::Result<()> {
        Ok(self
            .processes(voter)
            .iter()
            .try_for_each(|process| kill(Pid::from_raw(process.cast_signed()), signal))?)
    }

    fn connect_with(&self, voter: usize, timeout: Duration) -> io::Result<Client> {
        if self.program.name == "etcd" {
            return grpc::Client::connect((host(voter), ETCD_PORT).into(), timeout).map(Client::Grpc);
        }
        let client = http::Client::connect((host(voter), HTTP_PORT).into(), TOKEN)?;
        client.set_timeout(timeout)?;
        Ok(Client::Http(client))
    }

    fn leads(&self, voter: usize) -> io::Result<bool> {
        let get = |port, path| http::Client::connect((host(voter), port).into(), TOKEN)?.get(path);
        Ok(match self.program.name.as_str() {
            "etcd" => contains(&get(ETCD_PORT, "/metrics")?.body, "\netcd_server_is_leader 1"),
            "consul" => contains(&get(HTTP_PORT, "/v1/status/leader")?.body, &format!("{}:", host(voter))),
            _ => {
                serde_json::from_str::<Value>(&self.villein(voter, &["voters", "-format=json"])?)?["leader"]
                    == name(voter)
            }
        })
    }

    fn villein(&self, voter: usize, arguments: &[&str]) -> io::Result<String> {
        let flags = ["-rpc-addr", &rpc_addr(voter).to_string(), "-rpc-auth", TOKEN];
        network::run(&self.program.path.to_string_lossy(), &[arguments, &flags].concat(), "")
            .map_err(io::Error::other)
    }
}

impl Drop for Quorum {
    fn drop(&mut self) {
        for voter in 0..self.agents.len() {
            let _ = self.signal(voter, Signal::SIGKILL);
        }
    }
}

/// The process that delays a voter's syncs.
pub(crate) struct HungDisk(Child);

impl Drop for HungDisk {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// One connection, with one request at a time.
pub(crate) enum Client {
    Http(http::Client),
    Grpc(grpc::Client),
}

impl Client {
    pub(crate) fn put(&mut self, key: &str, value: &str) -> io::Result<()> {
        self.begin_put(key, value)?;
        self.finish_put()
    }

    pub(crate) fn begin_put(&mut self, key: &str, value: &str) -> io::Result<()> {
        match self {
            Client::Http(client) => client.send("PUT", &format!("/v1/kv/{key}"), value),
            Client::Grpc(client) => client.send(
                "/etcdserverpb.KV/Put",
                &[field(1, key.as_bytes()), field(2, value.as_bytes())].concat(),
                true,
            ),
        }
    }

    pub(crate) fn finish_put(&mut self) -> io::Result<()> {
        match self {
            Client::Http(_) => self.receive("true"),
            Client::Grpc(client) => client.receive().map(drop),
        }
    }

    /// Begins a linearizable read.
    pub(crate) fn begin_get(&mut self, key: &str) -> io::Result<()> {
        match self {
            Client::Http(client) => client.send("GET", &format!("/v1/kv/{key}?raw&consistent"), ""),
            Client::Grpc(client) => client.send("/etcdserverpb.KV/Range", &field(1, key.as_bytes()), true),
        }
    }

    /// Asks for the next value of an existing key.
    pub(crate) fn begin_watch(&mut self, key: &str) -> io::Result<()> {
        match self {
            Client::Http(client) => {
                let index = client.get(&format!("/v1/kv/{key}"))?.index;
                client.send("GET", &format!("/v1/kv/{key}?raw&index={index}"), "")
            }
            Client::Grpc(client) => {
                client.send("/etcdserverpb.Watch/Watch", &field(1, &field(1, key.as_bytes())), false)?;
                client.receive().map(drop)
            }
        }
    }

    /// The same with a read that needs no quorum.
    pub(crate) fn begin_stale_watch(&mut self, key: &str) -> io::Result<()> {
        let Client::Http(client) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        let index = client.get(&format!("/v1/kv/{key}?stale"))?.index;
        client.send("GET", &format!("/v1/kv/{key}?raw&stale&index={index}"), "")
    }

    /// Waits for a response, which must contain this text.
    pub(crate) fn receive(&mut self, expected: &str) -> io::Result<()> {
        let body = match self {
            Client::Http(client) => client.receive()?.body,
            Client::Grpc(client) => client.receive()?,
        };
        if contains(&body, expected) {
            Ok(())
        } else {
            Err(io::Error::other(format!("unexpected response: {}", body.escape_ascii())))
        }
    }
}

pub(crate) fn is_villein(program: &Program) -> bool {
    !["etcd", "consul"].contains(&program.name.as_str())
}

/// Writes the configuration of a voter, and returns its command line.
fn command(program: &Program, voter: usize, directory: &Path) -> io::Result<Command> {
    let (mut command, file) = (Command::new(&program.path), directory.join("config.json"));
    let mut config;
    if is_villein(program) {
        config = villein_config(voter, directory, json!([]));
        (config["rpc_auth"], config["encrypt_key"]) = (TOKEN.into(), KEY.into());
        config["lease_voters"] = (0..SERVERS).map(name).collect();
        config["voter"] = (voter < SERVERS).into();
        command.arg("agent");
    } else if program.name == "consul" {
        config = consul_config(voter, directory, json!([]));
        config["performance"] = json!({ "raft_multiplier": 1 });
        command.arg("agent");
    } else {
        let url = |voter, port| format!("http://{}:{port}", host(voter));
        let all: Vec<_> =
            (0..SERVERS).map(|voter| format!("{}={}", name(voter), url(voter, ETCD_PEER_PORT))).collect();
        let (peers, clients) = (url(voter, ETCD_PEER_PORT), url(voter, ETCD_PORT));
        config = json!({
            "name": name(voter), "data-dir": directory.join("data"), "initial-cluster": all.join(","),
            "listen-peer-urls": peers, "initial-advertise-peer-urls": peers,
            "listen-client-urls": clients, "advertise-client-urls": clients,
        });
    }
    fs::create_dir_all(directory)?;
    fs::write(&file, config.to_string())?;
    command.arg("-config-file").arg(file);
    Ok(command)
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

fn retry<T>(attempt: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let begin = Instant::now();
    loop {
        match attempt() {
            Err(_) if begin.elapsed() < PATIENCE => thread::sleep(Duration::from_millis(10)),
            result => return result,
        }
    }
}

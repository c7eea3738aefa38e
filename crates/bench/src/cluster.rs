//! Agents of one program on one machine, each with its own loopback address.
//!
//! Everything is done through interfaces that any operator has: command line, RPC, signals, `/proc`.

use crate::lines::{Arrival, Content, Lines};
use crate::network::Network;
use crate::process::{Memory, Usage, descendants, wait_for_exit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::env;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::request::{Join, Monitor, Stream};

/// Longest time until members know each other. In a cluster of a hundred, each agent does a push/pull once a minute.
const PATIENCE: Duration = Duration::from_mins(3);

/// Interval at which an agent is asked whether it knows all others. Only one agent is asked at a time.
const POLL: Duration = Duration::from_millis(10);

/// Time until the news of a join is no longer gossiped. Each member passes it on for some rounds.
const SETTLING: Duration = Duration::from_secs(5);

/// Number of times that agents are told to join until all know all. Two are nearly always enough.
const ROUNDS: usize = 10;

/// A program that is measured.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    /// Name of the program in reports.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
}

/// A running agent. It is killed when this is dropped.
pub(crate) struct Agent {
    child: Child,
}

impl Program {
    /// Looks for a program in `$PATH`.
    pub(crate) fn find(name: &str) -> Option<Program> {
        let directories = env::var_os("PATH")?;
        let path = env::split_paths(&directories)
            .map(|directory| directory.join(name))
            .find(|path| path.is_file())?;
        Some(Program { name: name.to_owned(), path })
    }

    /// Command line of the agent with this number. Its addresses follow from the number, and `{host}` in a flag stands for
    /// its IP address.
    pub(crate) fn agent(&self, number: usize, flags: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        command
            .arg("agent")
            .arg(format!("-node={}", name(number)))
            .arg(format!("-bind={}:7946", host(number)))
            .arg(format!("-rpc-addr={}", rpc_addr(number)))
            .args(flags.iter().map(|flag| flag.replace("{host}", &host(number).to_string())))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        command
    }

    /// Its name as one component of a path.
    pub(crate) fn file_name(&self) -> String {
        self.name.trim_start_matches(['.', '/']).replace('/', "-")
    }

    pub(crate) fn is_serf(&self) -> bool {
        self.name == "serf"
    }

    /// Whether its help lists this command.
    pub(crate) fn has_command(&self, name: &str) -> Result<bool, String> {
        let help = Command::new(&self.path).arg("-help").output().map_err(|error| error.to_string())?;
        // Serf and releases up to 0.6 print it on standard error.
        Ok(String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains(name))
    }
}

/// Name of the agent with this number.
pub(crate) fn name(number: usize) -> String {
    format!("node-{number}")
}

/// Gossip and RPC address of the agent with this number.
pub(crate) fn host(number: usize) -> IpAddr {
    let [high, low] = (number as u16 + 1).to_be_bytes();
    Ipv4Addr::new(127, 77, high, low).into()
}

/// RPC address of the agent with this number.
pub(crate) fn rpc_addr(number: usize) -> SocketAddr {
    (host(number), 7373).into()
}

impl Agent {
    /// Starts an agent that is killed when this program ends, for whatever reason.
    pub(crate) fn start(command: &Command) -> Result<Agent, String> {
        Agent::start_with_log(command, Path::new("/dev/null"))
    }

    /// Does the same, and appends its output to a file.
    pub(crate) fn start_with_log(command: &Command, log: &Path) -> Result<Agent, String> {
        let open = || {
            let file = File::options().create(true).append(true).open(log);
            file.map_err(|error| format!("open {}: {error}", log.display()))
        };
        let mut guarded = Command::new("setpriv");
        guarded.args(["--pdeathsig", "KILL", "--"]).arg(command.get_program()).args(command.get_args());
        guarded.stdin(Stdio::null()).stdout(open()?).stderr(open()?);
        Agent::start_bare(&mut guarded)
    }

    /// Starts an agent directly, without `setpriv`.
    pub(crate) fn start_bare(command: &mut Command) -> Result<Agent, String> {
        let child = command.spawn().map_err(|error| format!("run {command:?}: {error}"))?;
        Ok(Agent { child })
    }

    pub(crate) fn process(&self) -> u32 {
        self.child.id()
    }

    /// Suspends the process.
    pub(crate) fn freeze(&self) -> Result<(), String> {
        self.signal(Signal::SIGSTOP)
    }

    /// Resumes a suspended process.
    pub(crate) fn thaw(&self) -> Result<(), String> {
        self.signal(Signal::SIGCONT)
    }

    /// Sends SIGTERM, and waits until the agent has exited with status 0.
    pub(crate) fn stop(&mut self, timeout: Duration) -> Result<(), String> {
        self.signal(Signal::SIGTERM)?;
        match wait_for_exit(&mut self.child, timeout).map_err(|error| error.to_string())? {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(format!("the agent has ended with {status}")),
            None => Err(format!("the agent still runs after {timeout:?}")),
        }
    }

    /// Suspends the agent and kills all that it has started, because a guard would outlive it.
    pub(crate) fn kill_descendants(&mut self) {
        // After its exit, its ID may be that of another process.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = self.freeze();
            for process in descendants(self.process()) {
                let _ = kill(Pid::from_raw(process.cast_signed()), Signal::SIGKILL);
            }
        }
    }

    fn signal(&self, signal: Signal) -> Result<(), String> {
        let process = Pid::from_raw(self.child.id().cast_signed());
        kill(process, signal).map_err(|error| format!("send {signal} to {process}: {error}"))
    }

    fn end(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.end();
    }
}

/// Agents, with an RPC connection to each. The connection has the same number as its agent.
pub(crate) struct Cluster {
    program: Program,
    flags: Vec<String>,
    pub(crate) agents: Vec<Agent>,
    pub(crate) lines: Lines,
    pub(crate) network: Network,
}

impl Cluster {
    /// Starts `size` agents in a new network. They do not know each other yet.
    pub(crate) fn start(program: &Program, size: usize, flags: &[&str]) -> Result<Cluster, String> {
        let mut cluster = Cluster {
            program: program.clone(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            agents: Vec::new(),
            network: Network::new(),
            lines: Lines::new()?,
        };
        for number in 0..size {
            cluster.agents.push(Agent::start(&cluster.command(number))?);
        }
        for number in 0..size {
            cluster.connect(number)?;
        }
        Ok(cluster)
    }

    /// Starts `size` agents that know each other and have nothing left to gossip.
    pub(crate) fn formed(program: &Program, size: usize, flags: &[&str]) -> Result<Cluster, String> {
        let mut cluster = Cluster::start(program, size, flags)?;
        cluster.join(1..size)?;
        // Gossip sometimes misses an agent, which would learn of the others only minutes later. A second join gives it
        // the complete state.
        for _ in 0..ROUNDS {
            cluster.lines.rest(SETTLING)?;
            let mut lacking = Vec::new();
            for number in 0..size {
                if cluster.alive(number)? != size {
                    lacking.push(number);
                }
            }
            if lacking.is_empty() {
                return Ok(cluster);
            }
            cluster.join(lacking)?;
        }
        Err(format!("{size} agents did not form a cluster"))
    }

    fn command(&self, number: usize) -> Command {
        self.program.agent(number, &self.flags.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn connect(&mut self, number: usize) -> Result<(), String> {
        self.lines.open(rpc_addr(number), Duration::from_millis(2)).map(drop).map_err(|error| {
            format!("{error}\nTo see why, run this outside the benchmark: {:?}", self.command(number))
        })
    }

    /// Starts one more agent, which knows no other.
    pub(crate) fn add(&mut self) -> Result<usize, String> {
        self.add_wrapped(|command| command)
    }

    /// Does the same with a command line that `wrap` derives from the usual one.
    pub(crate) fn add_wrapped(&mut self, wrap: impl FnOnce(Command) -> Command) -> Result<usize, String> {
        let number = self.agents.len();
        self.agents.push(Agent::start(&wrap(self.command(number)))?);
        self.connect(number)?;
        Ok(number)
    }

    /// Kills an agent, so that it cannot leave the cluster first, and closes its connection.
    pub(crate) fn kill(&mut self, number: usize) {
        self.lines.close(number);
        self.agents[number].end();
    }

    /// Starts a killed agent again. It joins the first one by itself, and has no RPC connection.
    pub(crate) fn restart(&mut self, number: usize) -> Result<(), String> {
        let mut command = self.command(number);
        command.arg(format!("-join={}:7946", host(0)));
        self.agents[number] = Agent::start(&command)?;
        Ok(())
    }

    /// Tells these agents to join the first one (and the first to join the second), all at once, without waiting for
    /// the results.
    pub(crate) fn join(&mut self, numbers: impl IntoIterator<Item = usize>) -> Result<(), String> {
        numbers.into_iter().try_for_each(|number| {
            let seed = host(usize::from(number == 0));
            let join = Join { existing: vec![format!("{seed}:7946").into()], replay: false };
            self.lines.send(number, &Request::Join(join)).map(drop)
        })
    }

    /// Waits until every agent counts at least this number of members.
    pub(crate) fn wait(&mut self, members: usize) -> Result<(), String> {
        let begin = Instant::now();
        // An agent that counts this number keeps it until a member fails, so asking one agent after the other is
        // enough.
        for number in 0..self.agents.len() {
            while self.alive(number)? < members {
                if begin.elapsed() > PATIENCE {
                    return Err(format!("agent {number} does not see {members} members after {PATIENCE:?}"));
                }
                self.lines.rest(POLL)?;
            }
        }
        Ok(())
    }

    /// Number of members that an agent counts as alive.
    pub(crate) fn alive(&mut self, number: usize) -> Result<usize, String> {
        self.lines.alive(number)
    }

    /// Subscribes to these events on every agent.
    pub(crate) fn stream(&mut self, filter: &str) -> Result<(), String> {
        (0..self.agents.len()).try_for_each(|number| {
            self.lines.call(number, &Request::Stream(Stream { filter: filter.into() })).map(drop)
        })
    }

    /// Subscribes to the log of every agent, from this level on.
    pub(crate) fn monitor(&mut self, level: &str) -> Result<(), String> {
        (0..self.agents.len()).try_for_each(|number| {
            self.lines.call(number, &Request::Monitor(Monitor { log_level: level.into() })).map(drop)
        })
    }

    /// Waits for the next record of a subscription until `deadline`; then returns `None`. Answers to requests are
    /// ignored.
    pub(crate) fn record(
        &mut self,
        deadline: Instant,
    ) -> Result<Option<(usize, Instant, villein_rpc::Record)>, String> {
        while let Some(Arrival { line, at, content, .. }) = self.lines.next(deadline)? {
            match content {
                Content::Record(record) => return Ok(Some((line, at, record))),
                Content::Answer(_) => {}
                Content::Refusal(text) => return Err(format!("agent {line} returned an error: {text}")),
                Content::End => return Err(format!("agent {line} closed the connection")),
            }
        }
        Ok(None)
    }

    /// Usage of all agents since their start.
    pub(crate) fn usage(&self) -> Result<Usage, String> {
        self.agents.iter().map(|agent| Usage::of(agent.process())).sum()
    }

    /// Memory of each agent.
    pub(crate) fn memory(&self) -> Result<Vec<Memory>, String> {
        self.agents.iter().map(|agent| Memory::of(agent.process())).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // All are killed at once. Otherwise the last ones would spend processor time looking for the others.
        for agent in &mut self.agents {
            let _ = agent.child.kill();
        }
    }
}

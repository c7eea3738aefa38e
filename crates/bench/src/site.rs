//! One real agent among emulated members, in a network of its own.
//!
//! A scenario changes members, measures, and then has the agent's view compared with their true state. That comparison
//! costs the agent work, so it never runs during a measurement.

use crate::cluster::{Agent, Program, host, rpc_addr};
use crate::emulator::{APPLICATIONS, Change, DATABASES, Emulator, KEY, Member, PORT};
use crate::http::Client;
use crate::lines::Lines;
use crate::network::{Network, dropped_datagrams};
use crate::process::{cpu_time, is_busy};
use crate::scenarios::Run;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};
use villein_core::wire::Dialect;
use villein_rpc::Request;
use villein_rpc::request::{Join, MemberFilter};
use villein_rpc::response::{self, FromReply};

pub(crate) type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Containers on each host, unless a scenario wants none.
pub(crate) const CONTAINERS: usize = 10;

/// Longest time for anything that the agent must do.
pub(crate) const PATIENCE: Duration = Duration::from_mins(3);

/// Time after a change in which the agent starts the work that it defers. Files and digests wait for up to a second.
pub(crate) const DEFERRAL: Duration = Duration::from_millis(1200);

const POLL: Duration = Duration::from_millis(200);

pub(crate) const HTTP_PORT: u16 = 7380;
pub(crate) const CONSUL_PORT: u16 = 8500;

/// Most hosts that one request names.
const NAMES_PER_REQUEST: usize = 50;

/// The files of an agent. They are removed when this is dropped, except for its log.
pub(crate) struct Directories {
    /// Names the agent in paths and messages.
    pub(crate) label: String,
    /// For state files, in `$TMPDIR`.
    pub(crate) state: PathBuf,
    /// For `run_dir` and everything else, in memory.
    pub(crate) run: PathBuf,
    kept_log: PathBuf,
}

impl Directories {
    pub(crate) fn new(run: &Run<'_>, label: &str) -> io::Result<Directories> {
        let name = format!("villein-{}-{label}", std::process::id());
        let logs = run.out.join("logs").join(run.program.file_name());
        let directories = Directories {
            label: label.to_owned(),
            state: env::temp_dir().join(&name),
            run: Path::new("/dev/shm").join(&name),
            kept_log: logs.join(format!("{label}.log")),
        };
        [&logs, &directories.state, &directories.run].into_iter().try_for_each(fs::create_dir_all)?;
        Ok(directories)
    }

    /// The agent's configuration file.
    pub(crate) fn config(&self) -> PathBuf {
        self.run.join("agent.json")
    }

    /// Starts the agent with this number here, with the package's settings, encryption and `settings`.
    pub(crate) fn start_agent(
        &self,
        program: &Program,
        number: usize,
        mut settings: Value,
        wrap: impl FnOnce(Command) -> Command,
    ) -> Outcome<Agent> {
        settings["encrypt_key"] = json!(KEY);
        settings["snapshot_path"] = json!(self.state.join("snapshot"));
        settings["rejoin_after_leave"] = json!(true);
        if !program.is_serf() {
            settings["http_addr"] = json!([format!("{}:{HTTP_PORT}", host(number))]);
            settings["run_dir"] = json!(self.run);
        }
        fs::write(self.config(), settings.to_string())?;

        let command = wrap(program.agent(number, &[&format!("-config-file={}", self.config().display())]));
        Ok(Agent::start_with_log(&command, &self.run.join("log"))?)
    }

    /// Writes so many templates, each for one service of the containers, and returns their entries of `files`.
    pub(crate) fn templates(&self, count: usize) -> io::Result<Vec<Value>> {
        let entry = |number: usize| {
            let (path, template) =
                (self.run.join(format!("app{number}")), self.run.join(format!("app{number}.j2")));
            let line = "server {{ host.addr }}:{{ host.port }}";
            fs::write(
                &template,
                format!("{{% for host in services.app{number} %}}\n{line}\n{{% endfor %}}\n"),
            )?;
            Ok(json!({"path": path, "template": template}))
        };
        (0..count.min(APPLICATIONS)).map(entry).collect()
    }

    /// Number of lines that a command of the agent has appended to this file in [`run`](Directories::run).
    pub(crate) fn count_lines(&self, name: &str) -> usize {
        fs::read_to_string(self.run.join(name)).map_or(0, |text| text.lines().count())
    }
}

impl Drop for Directories {
    fn drop(&mut self) {
        let _ = fs::copy(self.run.join("log"), &self.kept_log);
        let _ = fs::remove_dir_all(&self.state);
        let _ = fs::remove_dir_all(&self.run);
    }
}

pub(crate) struct Site {
    pub(crate) agent: Agent,
    pub(crate) lines: Lines,
    pub(crate) emulator: Emulator,
    pub(crate) directories: Directories,
    /// Number of members at the start.
    pub(crate) hosts: usize,
    containers: usize,
    is_serf: bool,
    /// Number of members that have been chosen in turn.
    turns: usize,
}

impl Site {
    /// Starts an agent with the package's settings, encryption and `settings`. It knows no member yet. The calling
    /// thread moves into its network, and the agent ends with that thread.
    pub(crate) fn start(
        run: &Run<'_>,
        directories: Directories,
        settings: Value,
        wrap: impl FnOnce(Command) -> Command,
    ) -> Outcome<Site> {
        Network::new().is_own()?;

        let token = settings["rpc_auth"].as_str().map(str::to_owned);
        let agent = directories.start_agent(run.program, 0, settings, wrap)?;
        let mut lines = Lines::new()?;
        lines.open(rpc_addr(0), Duration::from_millis(20))?;
        if let Some(token) = token {
            lines.authenticate(0, &token)?;
        }

        let is_serf = run.program.is_serf();
        let emulator = Emulator::start(if is_serf { Dialect::Serf } else { Dialect::Native })?;
        Ok(Site { agent, lines, emulator, directories, hosts: 0, containers: 0, is_serf, turns: 0 })
    }

    /// Has the agent join this many hosts, and waits until it knows them all and is at rest. Serf gets no containers.
    pub(crate) fn join(&mut self, hosts: usize, containers: usize) -> Outcome {
        self.hosts = hosts;
        self.containers = if self.is_serf { 0 } else { containers };
        self.emulator.lock().populate(hosts, self.containers)?;

        let seed = format!("{}:{PORT}", self.member(0).ip());
        self.lines.call(0, &Request::Join(Join { existing: vec![seed.into()], replay: false }))?;
        wait_until("the agent knows all members", || Ok(self.lines.alive(0)? == hosts + 1))?;
        if self.containers > 0 {
            wait_until("the agent knows all containers", || {
                self.emulator.lock().offer_lists();
                thread::sleep(Duration::from_secs(1));
                let [known] = self.lines.statistics(0, "catalog", ["instances"])?;
                Ok(known >= hosts * containers)
            })?;
            self.emulator.lock().offers_lists = false;
        }

        self.drain_gossip()?;
        self.settle()
    }

    /// An agent passes on all members that it has learned of, which can take minutes. Acks carry that gossip off sooner.
    pub(crate) fn drain_gossip(&self) -> Outcome {
        wait_until("the gossip ends", || {
            let begin = Instant::now();
            for _ in 0..20 {
                for _ in 0..50 {
                    self.emulator.lock().probe();
                }
                self.wait_until_asleep()?;
            }
            Ok(self.emulator.lock().last_gossip < begin)
        })
    }

    pub(crate) fn process(&self) -> u32 {
        self.agent.process()
    }

    /// The agent's CPU time so far, in seconds.
    pub(crate) fn cpu(&self) -> Outcome<f64> {
        Ok(cpu_time(self.process())?)
    }

    /// Gossip packets that the kernel or the agent has dropped so far. Serf has no counter of its own.
    pub(crate) fn dropped_packets(&self) -> Outcome<u64> {
        let by_kernel = dropped_datagrams(host(0), PORT)?;
        if self.is_serf {
            return Ok(by_kernel);
        }

        let info: Value = serde_json::from_str(&get("/v1/info")?)?;
        let by_agent: u64 =
            info["dropped"]["packets"].as_str().ok_or("info has no dropped packets")?.parse()?;
        Ok(by_kernel + by_agent)
    }

    pub(crate) fn member(&self, number: usize) -> Member {
        self.emulator.lock().members[number].clone()
    }

    /// The numbers of `count` members to which this change can happen. The hosts of `db` are left alone.
    pub(crate) fn choose(&mut self, change: Change, count: usize) -> Outcome<Vec<usize>> {
        let mut server = self.emulator.lock();
        if change == Change::Join {
            return (0..count).map(|_| Ok(server.add()?)).collect();
        }

        let candidates = self.hosts - DATABASES;
        let in_turn = (0..candidates).map(|offset| DATABASES + (self.turns + offset) % candidates);
        let must_be_up = change != Change::Return;
        let chosen: Vec<usize> =
            in_turn.filter(|number| server.members[*number].is_up == must_be_up).take(count).collect();
        self.turns += count;
        if chosen.len() < count {
            return Err(format!("too few hosts for {count} changes").into());
        }
        Ok(chosen)
    }

    /// Changes one member after the other at this interval, whether the agent keeps up or not.
    pub(crate) fn change(&self, change: Change, numbers: &[usize], interval: Duration) {
        let mut due = Instant::now();
        for number in numbers {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            self.emulator.lock().change(*number, change);
            due += interval;
        }
    }

    /// Replaces every container of the first hosts, and waits until the agent has the new ones.
    pub(crate) fn redeploy(&self) -> Outcome {
        for number in 0..self.hosts {
            self.emulator.lock().redeploy(number);
            // The agent must not drop a packet, because no member would repair that.
            if number % 50 == 0 {
                get("/livez")?;
                thread::sleep(Duration::from_millis(20));
            }
        }
        let last = format!("/v1/services?host={}", self.member(self.hosts - 1).name);
        wait_until("the agent knows the new containers", || Ok(get(&last)?.contains("30100")))?;
        self.settle()
    }

    /// Waits until the agent has done the work for the last change, including what it defers for a second.
    pub(crate) fn settle(&self) -> Outcome {
        self.wait_until_asleep()?;
        thread::sleep(DEFERRAL);
        self.wait_until_asleep()
    }

    /// Waits until the agent has been seen asleep several times in a row, because work can move between its threads.
    pub(crate) fn wait_until_asleep(&self) -> Outcome {
        let begin = Instant::now();
        let mut asleep = 0;
        while asleep < 3 {
            if begin.elapsed() > PATIENCE {
                return Err(format!("the agent is still busy after {PATIENCE:?}").into());
            }
            asleep = if is_busy(self.process())? { 0 } else { asleep + 1 };
            thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }

    /// Fails unless the agent has the true status, tags and number of healthy instances of these members.
    pub(crate) fn confirm(&mut self, numbers: &[usize]) -> Outcome {
        match self.outdated(numbers)?.first() {
            None => Ok(()),
            Some(number) => {
                Err(format!("the agent has missed a change of {}", self.member(*number).name).into())
            }
        }
    }

    /// Those of these members that the agent sees wrongly. Instances are counted for a group, which is outdated as a whole.
    pub(crate) fn outdated(&mut self, numbers: &[usize]) -> Outcome<Vec<usize>> {
        let mut outdated = Vec::new();
        for group in numbers.chunks(NAMES_PER_REQUEST) {
            let members: Vec<Member> = group.iter().map(|number| self.member(*number)).collect();
            let names: Vec<&str> = members.iter().map(|member| &*member.name).collect();

            if self.containers > 0 {
                let listed = get(&format!("/v1/services?host={}", names.join("&host=")))?;
                let healthy: usize = members.iter().map(Member::healthy_instances).sum();
                if listed.matches(r#""state":"well""#).count() != healthy {
                    outdated.extend_from_slice(group);
                    continue;
                }
            }

            let filter =
                MemberFilter { name: format!("({})", names.join("|")).into(), ..MemberFilter::default() };
            let reply = self.lines.call(0, &Request::MembersFiltered(filter))?;
            let listed = Vec::<response::Member>::from_reply(&reply).map_err(|error| error.to_string())?;
            let seen: HashMap<_, _> = listed.iter().map(|one| (one.name.as_bytes(), one)).collect();
            for (number, member) in group.iter().zip(&members) {
                let status = if member.is_up { "alive" } else { "failed" };
                let seen = seen.get(member.name.as_bytes());
                if !seen.is_some_and(|seen| seen.status == status && seen.tags == member.tags) {
                    outdated.push(*number);
                }
            }
        }
        Ok(outdated)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.agent.kill_descendants();
    }
}

/// The body of a response from the HTTP API of the agent in this thread's network.
pub(crate) fn get(path: &str) -> Outcome<String> {
    let begin = Instant::now();
    loop {
        let mut client = Client::connect((host(0), HTTP_PORT).into(), "")?;
        client.set_timeout(PATIENCE)?;
        match client.get(path) {
            // An agent that has stalled may believe that it was partitioned, and lists no services until it has rejoined.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy && begin.elapsed() < PATIENCE => {
                thread::sleep(POLL);
            }
            response => return Ok(String::from_utf8(response?.body)?),
        }
    }
}

pub(crate) fn wait_until(what: &str, mut is_so: impl FnMut() -> Outcome<bool>) -> Outcome {
    let begin = Instant::now();
    while !is_so()? {
        if begin.elapsed() > PATIENCE {
            return Err(format!("timed out waiting until {what}").into());
        }
        thread::sleep(POLL);
    }
    Ok(())
}

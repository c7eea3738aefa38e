//! How many instructions do everyday operations take? One agent among 50 runs under callgrind.
//!
//! The counts must not depend on the machine's load, so every operation finds the agent asleep, and has all its input ready
//! when the agent wakes. Probes, push/pulls and repairs only add instructions, so the cheapest of several rounds counts.

mod churn;
mod scaling;

use super::Run;
use crate::callgrind::{Callgrind, Profile};
use crate::cluster::{Cluster, Program, host};
use crate::datacenter::DNS_PORT;
use crate::figures::{Figures, Target, Unit, skipped};
use crate::process::is_busy;
use crate::resolver::Resolver;
use std::net::IpAddr;
use std::ops::Range;
use std::time::{Duration, Instant};
use std::{fs, thread};
use villein_rpc::Request;
use villein_rpc::instances::Register;
use villein_rpc::request::{Stream, UserEvent};

/// The operations with their budgets, at most a tenth above the counts on amd64. A commit that raises one says what the instructions buy.
const OPERATIONS: [Operation; 4] = [
    Operation { name: "datagram", budget: 44_000, repeats: 3, perform: Subject::event },
    Operation { name: "dns-query", budget: 11_000, repeats: 20, perform: Subject::query },
    Operation { name: "members-call", budget: 17_500, repeats: 20, perform: Subject::members },
    Operation { name: "service-change", budget: 130_000, repeats: 3, perform: Subject::change },
];

/// Number of the agent under callgrind, which is the last one.
const SUBJECT: usize = 49;

/// The agents with an instance of `web`, which DNS is asked for. All but the subject have one of `shop`, which changes.
const WEB: Range<usize> = 0..3;

/// Time between two messages. Agents delay and combine those that are less than 25 ms apart.
const PACE: Duration = Duration::from_millis(25);

/// Time in which the gossip and the digests that follow a change die down.
const SETTLING: Duration = Duration::from_secs(3);

/// Longest time for an operation.
const PATIENCE: Duration = Duration::from_secs(30);

struct Operation {
    /// Name of its figure and of its profile.
    name: &'static str,
    /// Most instructions that it may take.
    budget: u32,
    /// Number of times that a round performs it.
    repeats: u32,
    perform: fn(&mut Subject) -> Result<(), String>,
}

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    if Program::find("valgrind").is_none() {
        figures.note(skipped("the scenario", "valgrind"));
        return Ok(());
    }
    if !run.program.has_command("deregister")? {
        figures.note("This binary has no catalog.");
        return Ok(());
    }
    let directory = run.out.join("callgrind").join(run.program.file_name());
    fs::create_dir_all(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut subject = Subject::start(run.program)?;
    for operation @ Operation { name, budget, repeats, .. } in &OPERATIONS {
        let rounds = (0..run.pick(20, 2)).map(|_| subject.round(operation)).collect::<Result<Vec<_>, _>>()?;
        let cheapest = rounds.iter().min_by_key(|round| round.instructions).expect("there are rounds");
        figures.put(*name, Unit::Count, cheapest.instructions as f64 / f64::from(*repeats));
        figures.target(Target::Budget(f64::from(*budget)));
        let file = directory.join(format!("{name}-x{repeats}.out"));
        fs::write(&file, &cheapest.text).map_err(|error| format!("write {}: {error}", file.display()))?;
    }
    figures.note(format!("The profiles for callgrind_annotate are in {}.", directory.display()));

    drop(subject);
    churn::measure(run, &directory, figures).map_err(|error| error.to_string())?;
    scaling::measure(run, &directory, figures).map_err(|error| error.to_string())
}

/// The agent under callgrind, with its cluster.
struct Subject {
    cluster: Cluster,
    callgrind: Callgrind,
    resolver: Resolver,
    /// Number of changes of `shop` so far.
    changes: usize,
    /// The names that the changes of this round have created, with their addresses.
    unverified: Vec<(String, IpAddr)>,
}

impl Subject {
    fn start(program: &Program) -> Result<Subject, String> {
        let callgrind = Callgrind::new()?;
        let mut cluster = Cluster::formed(program, SUBJECT, &[&format!("-dns-addr={{host}}:{DNS_PORT}")])?;
        for (service, agents) in [("web", WEB), ("shop", 0..SUBJECT)] {
            for agent in agents {
                cluster.lines.call(agent, &instance(service, "v0000"))?;
            }
        }
        cluster.add_wrapped(|command| callgrind.wrap(&command))?;
        cluster.join([SUBJECT])?;
        cluster.wait(SUBJECT + 1)?;
        cluster.lines.call(SUBJECT, &Request::Stream(Stream { filter: "user".into() }))?;
        let resolver = Resolver::new((host(SUBJECT), DNS_PORT).into())?;
        resolver.wait_for(&domain("web"), &WEB.map(host).collect::<Vec<_>>())?;
        cluster.lines.rest(SETTLING)?;
        Ok(Subject { cluster, callgrind, resolver, changes: 0, unverified: Vec::new() })
    }

    fn round(&mut self, operation: &Operation) -> Result<Profile, String> {
        self.callgrind.zero()?;
        self.wait_until_asleep(SUBJECT..SUBJECT + 1)?;
        for _ in 0..operation.repeats {
            (operation.perform)(self)?;
            self.wait_until_asleep(SUBJECT..SUBJECT + 1)?;
        }
        let profile = self.callgrind.dump()?;
        // These queries must not count, so they follow the dump.
        for (name, address) in self.unverified.drain(..) {
            self.resolver.wait_for(&name, &[address])?;
        }
        Ok(profile)
    }

    /// The agent receives an event, forwards it, shows it to one RPC client, and drops the duplicates.
    fn event(&mut self) -> Result<(), String> {
        let event = UserEvent { name: "deploy".into(), payload: Some(b"1.2.3".to_vec()), coalesce: false };
        self.spread(0, &Request::Event(event))?;
        self.cluster.record(Instant::now() + PATIENCE)?.ok_or("the event did not arrive")?;
        Ok(())
    }

    fn query(&mut self) -> Result<(), String> {
        self.resolver.expect(&domain("web"), &WEB.map(host).collect::<Vec<_>>()).map(drop)
    }

    fn members(&mut self) -> Result<(), String> {
        self.cluster.lines.call(SUBJECT, &Request::Members).map(drop)
    }

    /// The agent receives a new tag of another host's instance, applies it, forwards it, and drops the duplicates.
    fn change(&mut self) -> Result<(), String> {
        self.changes += 1;
        // The same hosts take turns in every round, because each sends only one change per 100 ms.
        let (owner, version) = (self.unverified.len(), format!("v{:04}", self.changes));
        self.unverified.push((domain(&format!("{version}.shop")), host(owner)));
        self.spread(owner, &instance("shop", &version))
    }

    /// Has another agent spread a message. The subject is suspended meanwhile, so that it always reads all copies at once.
    fn spread(&mut self, origin: usize, request: &Request) -> Result<(), String> {
        thread::sleep(PACE);
        self.cluster.agents[SUBJECT].freeze()?;
        self.wait_until_asleep(SUBJECT..SUBJECT + 1)?;
        self.cluster.lines.call(origin, request)?;
        self.wait_until_asleep(0..SUBJECT)?;
        self.cluster.agents[SUBJECT].thaw()
    }

    /// Waits until these agents have been seen asleep twice in a row. In one pass, work can move to an agent that is done.
    fn wait_until_asleep(&self, agents: Range<usize>) -> Result<(), String> {
        let (begin, agents, mut asleep) = (Instant::now(), &self.cluster.agents[agents], 0);
        while asleep < 2 * agents.len() {
            if !is_busy(agents[asleep % agents.len()].process())? {
                asleep += 1;
            } else if begin.elapsed() < PATIENCE {
                asleep = 0;
                thread::sleep(Duration::from_micros(200));
            } else {
                return Err(format!("an agent is still busy after {PATIENCE:?}"));
            }
        }
        Ok(())
    }
}

fn domain(service: &str) -> String {
    format!("{service}.service.cluster.internal")
}

fn instance(service: &str, version: &str) -> Request {
    Request::Register(Register {
        name: service.into(),
        port: 8080,
        tags: [("version".into(), version.into())].into(),
        check: "none".into(),
        ..Register::default()
    })
}

//! A floating address, as the package's example holds it: one of three hosts has it, and a client finds it there.

use crate::harness::machine;
use crate::harness::namespaces::{GUESTS, Hosts, can_create_namespaces};
use crate::support::{Agent, TempDir, wait_until};
use nix::sched::{CloneFlags, setns};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const EXAMPLE: &str = include_str!("../../../../dist/examples/duties/address.json");

const ADDRESS: &str = "10.60.0.100";
const PORT: u16 = 80;

/// Pause between two connections of the client, and between two looks for one.
const PAUSE: Duration = Duration::from_millis(20);

/// Time for one connection. Linux sends a first packet that was lost again after a second, so a lost one is noticed.
const CONNECTING: Duration = Duration::from_millis(900);

/// Hosts that have the address, by the order in which the kernel gave and took it.
#[derive(Debug, Default)]
struct Holders {
    now: BTreeSet<char>,
    /// Whether two have had it together.
    were_two: bool,
    story: String,
}

/// Reports the address changes of all guests, in the order in which the kernel made them.
pub(crate) struct Monitor {
    program: Child,
    holders: Arc<Mutex<Holders>>,
}

impl Monitor {
    pub(crate) fn new(hosts: &Hosts) -> Monitor {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &hosts.namespace("host")]);
        command.args(["ip", "-oneline", "monitor", "address", "all-nsid"]);
        let mut program = command.stdout(Stdio::piped()).spawn().expect("ip is there");
        let lines = BufReader::new(program.stdout.take().expect("it is piped")).lines();
        let holders = Arc::<Mutex<Holders>>::default();
        let told = Arc::clone(&holders);
        thread::spawn(move || {
            for line in lines.map_while(Result::ok).filter(|line| line.contains(ADDRESS)) {
                let mut holders = told.lock().expect("no reader panics");
                let host = line.chars().nth("[nsid ".len()).expect("each line names the host");
                let is_news = if line.contains("]Deleted") {
                    holders.now.remove(&host)
                } else {
                    holders.now.insert(host)
                };
                if is_news {
                    holders.were_two |= holders.now.len() > 1;
                    holders.story.push_str(&line);
                    holders.story.push('\n');
                }
            }
        });
        Monitor { program, holders }
    }

    /// Number of times that a host got or lost the address.
    pub(crate) fn moves(&self) -> usize {
        self.holders.lock().expect("no reader panics").story.lines().count()
    }

    fn assert_never_two(&self) {
        let holders = self.holders.lock().expect("no reader panics");
        assert!(!holders.were_two && holders.story.contains("Deleted"), "{}", holders.story);
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.program.kill();
        let _ = self.program.wait();
    }
}

/// A small server on each guest, which answers with its name, and a client that connects to the address all the time.
pub(crate) struct Service {
    ends: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
    /// The host that has answered last.
    answers: Arc<Mutex<String>>,
    /// Numbers of connections that were answered, and that were not.
    counts: Arc<[AtomicUsize; 2]>,
}

impl Service {
    pub(crate) fn new(hosts: &Hosts) -> Service {
        let (ends, answers) = (Arc::<AtomicBool>::default(), Arc::<Mutex<String>>::default());
        let in_namespace = |host: &str, work: Box<dyn Fn() + Send>| {
            let namespace = File::open(Path::new("/run/netns").join(hosts.namespace(host)));
            let namespace = namespace.expect("the host is there");
            thread::spawn(move || {
                setns(&namespace, CloneFlags::CLONE_NEWNET).expect("root may go there");
                work();
            })
        };
        let mut threads: Vec<JoinHandle<()>> = Vec::new();
        for name in GUESTS {
            let ends = Arc::clone(&ends);
            threads.push(in_namespace(name, Box::new(move || serve(name, &ends))));
        }
        let counts = Arc::<[AtomicUsize; 2]>::default();
        let (until, told, counted) = (Arc::clone(&ends), Arc::clone(&answers), Arc::clone(&counts));
        threads.push(in_namespace("host", Box::new(move || connect(&until, &told, &counted))));
        Service { ends, threads, answers, counts }
    }

    /// Numbers of connections that were answered, and that were not.
    pub(crate) fn counts(&self) -> [usize; 2] {
        machine::assert_quiet();
        [0, 1].map(|at| self.counts[at].load(Ordering::Relaxed))
    }

    /// Waits until another host than this one answers.
    pub(crate) fn moves_from(&self, host: &str, why: &str) -> &'static str {
        let answering = || self.answers.lock().expect("no client panics").clone();
        let other = || GUESTS.into_iter().find(|guest| *guest != host && *guest == answering());
        wait_until(&format!("another host than '{host}' answers: {why}"), || other().is_some(), answering);
        other().expect("the address stays where it is")
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A panic there has been reported already.
            let _ = thread.join();
        }
    }
}

fn serve(name: &str, ends: &AtomicBool) {
    let listener = TcpListener::bind(("0.0.0.0", PORT)).expect("nobody else listens there");
    listener.set_nonblocking(true).expect("Linux can");
    while !ends.load(Ordering::Relaxed) {
        match listener.accept() {
            // A client may be gone.
            Ok((mut client, _)) => drop(client.write_all(name.as_bytes())),
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::park_timeout(PAUSE),
            Err(_) => {}
        }
    }
}

fn connect(ends: &AtomicBool, answers: &Mutex<String>, counts: &[AtomicUsize; 2]) {
    let to = SocketAddr::new(ADDRESS.parse().expect("it is an address"), PORT);
    while !ends.load(Ordering::Relaxed) {
        let mut answer = String::new();
        let stream = TcpStream::connect_timeout(&to, CONNECTING);
        let read = stream.and_then(|mut stream| {
            stream.set_read_timeout(Some(CONNECTING))?;
            stream.read_to_string(&mut answer)
        });
        counts[usize::from(read.is_err())].fetch_add(1, Ordering::Relaxed);
        if read.is_ok() {
            *answers.lock().expect("no reader panics") = answer;
        }
        thread::park_timeout(PAUSE);
    }
}

/// Agents that offer the duty of the example.
pub(crate) struct Offering<'a> {
    hosts: &'a Hosts,
    dir: TempDir,
    agents: Vec<Agent>,
}

impl Offering<'_> {
    pub(crate) fn start(hosts: &Hosts) -> Offering<'_> {
        let dir = TempDir::new("floating");
        let example: String = EXAMPLE.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let mut example: Value =
            serde_json::from_str(&example.replace("10.0.0.100", ADDRESS)).expect("it is JSON");
        // These hosts have no HAProxy. `full_load_balancers.rs` covers its check.
        example["duties"][0]["check"] = "true".into();
        let voters = format!("{{\"lease_voters\": {GUESTS:?}}}");
        for (file, text) in [("address.json", example.to_string()), ("voters.json", voters)] {
            std::fs::write(dir.path(file), text).expect("the directory can be written");
        }
        let mut offering = Offering { hosts, dir, agents: Vec::new() };
        for guest in GUESTS {
            let agent = offering.agent(guest);
            offering.agents.push(agent);
        }
        offering
    }

    pub(crate) fn agent(&self, guest: &str) -> Agent {
        let config = format!("-config-dir={}", self.dir.root().display());
        let snapshot = format!("-snapshot={}", self.dir.path(guest).display());
        let joins = ["-retry-join=10.60.0.11", "-retry-join=10.60.0.12"];
        self.hosts.agent(guest, &[&["-iface=eth0", &config, &snapshot], &joins[..]].concat())
    }

    pub(crate) fn of(&mut self, guest: &str) -> &mut Agent {
        &mut self.agents[place(guest)]
    }

    /// Waits until this host can speak with all voters, and all of them vote.
    pub(crate) fn wait_for_votes(&self, guest: &str) {
        let listed = || self.hosts.run(guest, &["duties"]).stdout;
        let all = format!("Voters: {}\n", GUESTS.join(", "));
        wait_until("all voters vote", || listed().ends_with(&all), listed);
    }
}

fn place(guest: &str) -> usize {
    GUESTS.iter().position(|name| *name == guest).expect("it is one of them")
}

#[test]
fn floating_address_has_one_holder() {
    if !can_create_namespaces() {
        return;
    }
    let hosts = Hosts::new("floating");
    // The client learns where the address is from those that have it, and does not look for itself.
    hosts.shell("host", "echo 3600000 > /proc/sys/net/ipv4/neigh/br0/base_reachable_time_ms");
    let monitor = Monitor::new(&hosts);
    let service = Service::new(&hosts);
    let mut offering = Offering::start(&hosts);
    let first = service.moves_from("", "one takes the address");
    offering.wait_for_votes(first);

    offering.of(first).signal("KILL");
    let second = service.moves_from(first, "the agent there was killed");
    *offering.of(first) = offering.agent(first);
    offering.wait_for_votes(second);

    hosts.shell("host", &format!("ip link set port{} down", place(second)));
    let third = service.moves_from(second, "that host was cut off");
    hosts.shell("host", &format!("ip link set port{} up", place(second)));
    offering.wait_for_votes(second);

    // `drain` refuses until the host that was partitioned has recovered.
    crate::support::first("the drain is safe", || hosts.run(third, &["drain"]), |it| it.status == Some(0));
    let fourth = service.moves_from(third, "that host was drained");
    offering.of(fourth).signal("INT");
    service.moves_from(fourth, "the agent there has left");
    monitor.assert_never_two();
}

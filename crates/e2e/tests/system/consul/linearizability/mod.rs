//! The simulator's checker judges what clients of real agents see during crashes, freezes and partitions.
//!
//! Each host has its own namespace, so that a partition also cuts the connections that the host has opened.

mod clients;

use self::clients::{Record, Tally, lock};
use super::{KV_TOKEN, store};
use crate::harness::namespaces::{Hosts, can_run};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, parent, run, wait_until};
use nix::sys::signal::{SIGCONT, SIGKILL, SIGSTOP, Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// The last one does not vote.
const NAMES: [&str; 4] = ["node1", "node2", "node3", "host"];
const IPS: [&str; 4] = ["10.60.0.11", "10.60.0.12", "10.60.0.13", "10.60.0.1"];

/// One client of each host abandons requests during an election, and the other waits for the agent's verdict.
const TIMEOUTS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(20)];

struct Cluster<'a> {
    net: &'a Hosts,
    hosts: Vec<Host>,
    record: Arc<Mutex<Record>>,
}

impl Cluster<'_> {
    fn start(net: &Hosts) -> Cluster<'_> {
        let start = |host: usize, mut config: Value| {
            config["consul_addr"] = json!([format!("{}:8500", IPS[host])]);
            config["kv_tokens"] = json!([{"token": KV_TOKEN, "prefix": "*", "access": "write"}]);
            config["voter"] = json!(host < 3);
            let runtime = [Runtime::Smol, Runtime::Glommio.or_smol()][host % 2];
            net.inside(NAMES[host], || Host::new(NAMES[host], IPS[host], runtime, |_| config))
        };
        // A change of voters takes two lease times.
        let mut hosts = vec![start(0, json!({"lease_time": "1s"}))];
        let token = hosts[0].dir.path("token");
        fs::write(&token, net.inside(NAMES[0], || succeeds(&hosts[0], "init")))
            .expect("the directory is writable");
        hosts.extend((1..4).map(|host| start(host, json!({"join_token_file": token}))));
        let cluster = Cluster { net, hosts, record: Arc::default() };
        lock(&cluster.record).phases.push(Default::default());
        cluster
    }

    /// Waits until three voters are up, and returns their leader.
    fn leader(&self) -> usize {
        let (mut leader, listing) = (None, || villein(&self.hosts[3], "voters -format=json").stdout);
        let is_settled = || {
            let listing: Value = serde_json::from_str(&listing()).unwrap_or_default();
            leader = NAMES.iter().position(|name| listing["leader"] == *name);
            leader.is_some()
                && listing["change"].is_null()
                && (0..3).all(|at| listing["voters"][at]["up"] == true)
        };
        wait_until("three voters have a leader", is_settled, listing);
        leader.expect("the voters have one")
    }

    fn tallies(&self) -> [Tally; 4] {
        *lock(&self.record).phases.last().expect("a phase has begun")
    }

    /// Waits until new reads and writes have succeeded on all hosts but the faulty ones.
    fn phase(&self, name: &str, faulty: &[usize]) {
        lock(&self.record).phases.push(Default::default());
        let (start, state) = (Instant::now(), || format!("{:?}", self.tallies()));
        let works = |tally: Tally| tally.reads >= 10 && tally.writes >= 10;
        wait_until(name, || (0..4).all(|host| faulty.contains(&host) || works(self.tallies()[host])), state);
        println!("{name} {faulty:?}, {:.1?}: {}", start.elapsed(), state());
    }

    fn signal(&self, host: usize, signal: Signal, includes: impl Fn(Pid) -> bool) -> usize {
        let listed = run(Command::new("ip").args(["netns", "pids", &self.net.namespace(NAMES[host])])).stdout;
        let pids = listed.lines().filter_map(|pid| pid.parse().ok()).map(Pid::from_raw);
        pids.filter(|pid| includes(*pid) && kill(*pid, signal).is_ok()).count()
    }

    fn crashes(&mut self) {
        let leader = self.leader();
        self.signal(leader, SIGKILL, |_| true);
        self.phase("the leader is killed", &[leader]);
        self.net.inside(NAMES[leader], || self.hosts[leader].restart("KILL"));
        self.phase("it has restarted", &[]);

        for voter in 0..3 {
            self.signal(voter, SIGKILL, |_| true);
        }
        for (name, host) in NAMES.iter().zip(&mut self.hosts) {
            self.net.inside(name, || host.restart("KILL"));
        }
        self.phase("all have been killed", &[]);
    }

    fn freezes(&self) {
        for (name, of_agent, of_replica) in
            [("agent", true, false), ("replica", false, true), ("host", true, true)]
        {
            let leader = self.leader();
            let agent = Pid::from_raw(self.hosts[leader].agent.pid().cast_signed());
            let includes = |pid| (of_agent && pid == agent) || (of_replica && parent(pid) == Some(agent));
            assert!(self.signal(leader, SIGSTOP, includes) > 0, "there is no {name}");
            self.phase(&format!("the leader's {name} is frozen"), &[leader]);
            self.signal(leader, SIGCONT, includes);
            self.phase("it has resumed", &[]);
        }
    }

    /// Drops the packets between two agents. Their clients still reach them.
    fn cut(&self, host: usize, peer: usize) {
        for (host, peer) in [(host, peer), (peer, host)] {
            let rule =
                format!("iptables -w -A INPUT -s {} -p $p -m multiport --ports 7946 -j DROP", IPS[peer]);
            self.net.shell(NAMES[host], &format!("set -e; for p in tcp udp; do {rule}; done"));
        }
    }

    fn heal(&self) {
        for name in NAMES {
            self.net.shell(name, "iptables -w -F INPUT");
        }
        self.phase("the partition has healed", &[]);
    }

    fn partitions(&self) {
        let leader = self.leader();
        (0..4).filter(|peer| *peer != leader).for_each(|peer| self.cut(leader, peer));
        self.phase("the leader is isolated", &[leader]);
        let tally = || self.tallies()[leader];
        let has_failed =
            || lock(&self.record).phases.iter().rev().take(2).any(|phase| phase[leader].refused > 0);
        wait_until("the isolated host refuses a request", has_failed, || format!("{:?}", tally()));
        assert_eq!((tally().reads, tally().writes, tally().conflicts), (0, 0, 0), "it has no quorum");
        self.heal();

        let leader = self.leader();
        for follower in (0..3).filter(|voter| *voter != leader) {
            self.cut(leader, follower);
            self.cut(3, follower);
        }
        self.phase("the leader reaches only the host that does not vote", &[leader, 3]);
        self.heal();
    }
}

impl Drop for Cluster<'_> {
    /// A frozen replica would outlive its agent.
    fn drop(&mut self) {
        for voter in 0..3 {
            self.signal(voter, SIGKILL, |_| true);
        }
    }
}

#[test]
fn histories_under_crashes_freezes_and_partitions_are_linearizable() {
    if !can_run(&[("iptables", "iptables")]) {
        return;
    }
    let net = Hosts::new("linearizable");
    net.inside("host", || {
        let mut cluster = Cluster::start(&net);
        cluster.leader();
        let spawn = |host: usize, timeout| {
            let record = Arc::downgrade(&cluster.record);
            thread::spawn(move || clients::run(&record, host, IPS[host], timeout))
        };
        let clients: Vec<_> = (0..4).flat_map(|host| TIMEOUTS.map(|timeout| spawn(host, timeout))).collect();
        cluster.phase("all are healthy", &[]);
        cluster.freezes();
        cluster.partitions();
        cluster.crashes();
        assert!(!clients.iter().any(thread::JoinHandle::is_finished), "a client has panicked");

        // The lock stops the clients. Their pending calls count as unknown outcomes.
        let mut record = lock(&cluster.record);
        let tallies = record.phases.concat();
        assert!(
            tallies.iter().any(|tally| tally.unknown > 0) && tallies.iter().any(|tally| tally.conflicts > 0)
        );
        for (pair, history) in record.histories.iter_mut().enumerate() {
            // A last read finds writes that were lost, or applied late, after the clients had moved to other keys.
            let (number, mut response) = (history.call(Vec::new()), (0, String::new()));
            let has_read = || {
                response = store(&cluster.hosts[pair % 4], &format!("GET /v1/kv/{pair}/?recurse"), "");
                matches!(response.0, 200 | 404)
            };
            wait_until("the last read succeeds", has_read, || format!("pair {pair}"));
            history.read(number, clients::parse(&response.1).map(|(cell, _)| cell).into_iter().enumerate());
            assert!(history.is_linearizable(), "pair {pair}: {history:?}");
        }
    });
}

//! A rolling upgrade of three voters from the latest release, in each order, while a duty runs on one of them.

use super::catalog::downgrade;
use super::store::write_and_read;
use crate::harness::releases::released_binary;
use crate::support::host::{Host, succeeds};
use crate::support::{Program, Runtime, TempDir, first, parent, run, wait_until};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// It leaves a busy machine twelve seconds for a restart.
const LEASE_SECONDS: u64 = 20;

#[test]
fn duty_keeps_running_if_its_host_is_upgraded_first() {
    upgrade_in_order("127.69.91", [0, 1, 2]);
}

#[test]
fn duty_keeps_running_if_its_host_is_upgraded_second() {
    upgrade_in_order("127.69.92", [2, 0, 1]);
}

#[test]
fn duty_keeps_running_if_its_host_is_upgraded_last() {
    upgrade_in_order("127.69.93", [1, 2, 0]);
}

/// The duty runs on the host 0. The other two hosts are alike, so three orders cover all six.
fn upgrade_in_order(net: &str, order: [usize; 3]) {
    let Some(mut cluster) = released_binary().map(|released| Cluster::new(released, net)) else { return };
    let job = cluster.start_duty();
    let mut lock_token = cluster.take_locks(0);

    for (step, host) in order.into_iter().enumerate() {
        cluster.hosts[host].restart("TERM");
        cluster.wait_for_voters();
        write_and_read(&format!("step{step}"), cluster.hosts.each_ref(), &cluster.released);
        lock_token = cluster.take_locks(lock_token);
        cluster.assert_runs(&job);
    }

    // The guard would stop the job by then, unless this build renewed its lease.
    let enough =
        cluster.holder(&cluster.hosts[0])["seconds"].as_u64().expect("it has an age") + LEASE_SECONDS;
    let holder = || cluster.holder(&cluster.hosts[0]);
    first("a whole lease has passed", holder, |holder| holder["seconds"].as_u64() > Some(enough));
    cluster.assert_runs(&job);

    // The guards of the standbys are the release's too.
    succeeds(&cluster.hosts[0], "drain");
    let jobs = first("the duty moves", || cluster.jobs(), |jobs| jobs.len() > 1);
    assert!(jobs.len() == 2 && jobs[1].host != job.host && jobs[1].token > job.token, "{jobs:?}");
    assert_eq!(succeeds(&cluster.hosts[1], "kv get step0/a"), "second");
}

/// One start of the duty's command.
#[derive(Debug, PartialEq)]
struct Job {
    host: String,
    token: u64,
    pid: Pid,
    guard: Pid,
}

struct Cluster {
    hosts: [Host; 3],
    /// The binary of the release.
    released: String,
    /// Each job appends a line to its `journal`.
    dir: TempDir,
}

impl Cluster {
    /// Starts three agents of the release, which create the store.
    fn new(released: String, net: &str) -> Cluster {
        let hosts = [0, 1, 2].map(|at| {
            let settings =
                |dir: &TempDir| json!({"lease_time": format!("{LEASE_SECONDS}s"), "run_dir": dir.root()});
            let mut host = Host::new(NAMES[at], &format!("{net}.{}", at + 1), Runtime::Smol, settings);
            downgrade(&mut host, &released);
            host
        });
        let cluster = Cluster { hosts, released, dir: TempDir::new("rolling") };

        let token = cluster.dir.path("token");
        fs::write(&token, succeeds(&cluster.hosts[0], "init")).expect("the directory is writable");
        for host in &cluster.hosts[1..] {
            succeeds(host, &format!("join -token-file={}", token.display()));
        }
        cluster.wait_for_voters();
        cluster
    }

    /// The output of a command of each release. It is repeated until it succeeds, because a restart may cause an election.
    fn outputs(&self, host: &Host, args: &str) -> [String; 2] {
        [&*self.released, Program::Villein.path()].map(|client| {
            let ask =
                || run(Command::new(client).args(args.split(' ')).env("SERF_RPC_ADDR", &host.agent.rpc));
            first(args, ask, |printed| printed.status == Some(0)).stdout
        })
    }

    fn wait_for_voters(&self) {
        for host in &self.hosts {
            let are_up =
                |outputs: &[String; 2]| outputs.iter().all(|text| text.contains("tolerates 1 failure"));
            first("all three vote and are up", || self.outputs(host, "voters"), are_up);
        }
    }

    /// Starts the duty on the first host, and then makes the others its standbys.
    fn start_duty(&self) -> Job {
        // A job that starts while another one runs cannot lock the file, and spoils the journal.
        let command = format!(
            "cd {}; exec 9>lock; flock -n 9 || echo overlap >>journal; \
             echo $SERF_SELF_NAME $VILLEIN_LEASE_NUMBER $$ $PPID >>journal; exec sleep 3600",
            self.dir.root().display()
        );
        for host in &self.hosts {
            let settings = json!({"duties": [{"name": "job", "run": command}]});
            fs::write(host.dir.path("etc/2.json"), settings.to_string()).expect("the directory is writable");
            succeeds(host, "reload");
            wait_until("the duty runs", || !self.jobs().is_empty(), || host.agent.output());
        }

        let duties = || succeeds(&self.hosts[0], "duties");
        first("both standbys wait", duties, |text| {
            text.contains("waiting: b, c") || text.contains("waiting: c, b")
        });
        self.jobs().remove(0)
    }

    fn jobs(&self) -> Vec<Job> {
        let journal = self.dir.read("journal");
        let parse = |line: &str| {
            let [host, token, pid, guard] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            let [pid, guard] = [pid, guard].map(|number| number.parse().ok().map(Pid::from_raw));
            Some(Job { host: host.to_owned(), token: token.parse().ok()?, pid: pid?, guard: guard? })
        };
        journal.lines().map(|line| parse(line).expect(&journal)).collect()
    }

    /// The holder of the duty's lease, as this host lists it.
    fn holder(&self, host: &Host) -> Value {
        let holder = || {
            let listings = self.outputs(host, "duties -format=json");
            listings.map(|text| {
                serde_json::from_str::<Value>(&text).expect("it is JSON")["duties"][0]["holders"][0].take()
            })
        };
        let [by_release, by_this_build] =
            first("the duty has a holder", holder, |both| both.iter().all(Value::is_object));
        assert_eq!(by_release["lease"], by_this_build["lease"]);
        by_this_build
    }

    /// Asserts that this is still the only job, that a guard of the release supervises it, and that all hosts know its token.
    fn assert_runs(&self, job: &Job) {
        assert_eq!(self.jobs(), std::slice::from_ref(job));
        assert_eq!(parent(job.pid), Some(job.guard));
        let guard = fs::read_link(format!("/proc/{}/exe", job.guard)).expect("the guard runs");
        assert_eq!(guard, fs::canonicalize(&self.released).expect("it exists"));

        for host in &self.hosts {
            let holder = self.holder(host);
            assert!(holder["node"] == job.host && holder["lease"] == job.token, "{holder}, {job:?}");
        }
    }

    /// Takes a lock through each host with both commands, and asserts that its fencing token rises from `last`. Returns the last one.
    fn take_locks(&self, mut last: u64) -> u64 {
        for host in &self.hosts {
            for output in self.outputs(host, "lock other -- printenv VILLEIN_LEASE_NUMBER") {
                let token = output.trim_end().parse().expect("it is a number");
                assert!(token > last, "{token} follows {last}");
                last = token;
            }
        }
        last
    }
}

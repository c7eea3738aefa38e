//! Patroni and a floating address on three hosts, with the configuration of their guide.
//!
//! A client on each host writes to its own database, also during a partition. These clients share one log, in which two
//! primaries would alternate. An application on a fourth host writes to the floating address.

use crate::harness::available;
use crate::harness::namespaces::{GUESTS, Hosts, can_create_namespaces};
use crate::support::host::http;
use crate::support::{Agent, Printed, TempDir, count, first, run, wait_until};
use nix::sys::signal::{SIGKILL, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Instant;
use std::{env, fs};

const GUIDE: &str = include_str!("../../../../../docs/guides/postgresql.md");
const PROGRAMS: &str = "/usr/lib/postgresql/15/bin";
const ADDRESS: &str = "10.60.0.100";

/// Gives each host its own directories at the guide's paths. Its shared memory and sockets vanish with its processes.
const AS_POSTGRES: &str = r#"set -e
install -d -o postgres "$0"
mount --bind "$0" /var/lib/postgresql
mount -t tmpfs none /dev/shm
mount -t tmpfs none /run
install -d -o postgres /run/postgresql
exec setpriv --reuid=postgres --regid=postgres --clear-groups --reset-env "$@""#;

struct Site {
    processes: Vec<Agent>,
    python: String,
    hosts: Hosts,
    dir: TempDir,
}

impl Site {
    fn start(python: String) -> Site {
        let mut site = Site {
            processes: Vec::new(),
            python,
            hosts: Hosts::new("patroni"),
            dir: TempDir::new("patroni"),
        };
        site.start_agent(0);
        site.write("token", &site.villein(0, "init").stdout);
        site.start_agent(1);
        site.start_agent(2);
        first(
            "three hosts vote",
            || site.villein(0, "voters"),
            |printed| printed.stdout.contains("tolerates 1"),
        );
        (0..3).for_each(|host| site.start_database(host));
        site
    }

    fn write(&self, file: &str, text: &str) -> String {
        fs::write(self.dir.path(file), text).expect("the directory is writable");
        self.dir.path(file).display().to_string()
    }

    fn villein(&self, host: usize, command: &str) -> Printed {
        self.hosts.run(GUESTS[host], &[command, "-rpc-addr=127.0.0.1:7373"])
    }

    fn start_agent(&mut self, host: usize) {
        let name = GUESTS[host];
        let mut config: Value = serde_json::from_str(&from_guide("json", host)).expect("the guide has JSON");
        fs::create_dir_all(self.dir.path(&format!("{name}/run"))).expect("the directory is writable");
        config["bind"] = json!(ip(host));
        config["snapshot_path"] = json!(self.dir.path(&format!("{name}/snapshot")));
        config["run_dir"] = json!(self.dir.path(&format!("{name}/run")));
        if host > 0 {
            config["join_token_file"] = json!(self.dir.path("token"));
        }
        let file = self.write(&format!("{name}.json"), &config.to_string());
        self.processes.push(self.hosts.agent(name, &["-config-file", &file]));
    }

    fn start_database(&mut self, host: usize) {
        let name = GUESTS[host];
        let config = self.write(&format!("{name}.yml"), &from_guide("yaml", host));
        let mut command = self.hosts.command(name, "unshare");
        command.args(["--ipc", "--pid", "--fork", "--mount-proc", "sh", "-c", AS_POSTGRES]);
        command
            .args([&format!("{name}/postgresql"), &self.python, "-m", "patroni", &config])
            .current_dir(self.dir.root());
        self.processes.push(Agent::spawn(command, &format!("none (Patroni on {name})")));
        // Waiting for a replica would hide a second primary.
        self.start_writer(name, ["127.0.0.1", "local", "local.log"]);
    }

    fn start_writer(&mut self, name: &str, args: [&str; 3]) {
        let mut command = self.hosts.command(name, &self.python);
        command.args(["-c", include_str!("writer.py"), name]).args(args).current_dir(self.dir.root());
        self.processes.push(Agent::spawn(command, &format!("none (the writer on {name})")));
    }

    fn get(&self, host: usize, port: u16, path: &str) -> (u16, String) {
        self.hosts.inside(GUESTS[host], || http(&format!("127.0.0.1:{port}"), &format!("GET {path}"), "", ""))
    }

    /// The hosts that have accepted writes, in order.
    fn primaries(&self) -> Vec<usize> {
        let host = |line: &str| GUESTS.iter().position(|name| line.starts_with(name));
        let mut hosts: Vec<usize> = self.dir.read("local.log").lines().filter_map(host).collect();
        hosts.dedup();
        hosts
    }

    /// Waits for a primary with two replicas, and for the catalog to agree.
    fn settled(&self) -> usize {
        wait_until("there is a primary", || !self.primaries().is_empty(), String::new);
        let primary = self.primaries().pop().expect("there is one");
        let members = || self.get(primary, 8008, "/cluster").1;
        let are_streaming = || count(&members(), "\"streaming\"") == 2 && members().contains("sync_standby");
        wait_until("two replicas stream", are_streaming, members);
        let catalog = |tag: &str| self.get(0, 8500, &format!("/v1/health/service/pg?passing&tag={tag}")).1;
        let has_role =
            |host: usize| catalog(if host == primary { "primary" } else { "replica" }).contains(&ip(host));
        wait_until("the catalog has all roles", || (0..3).all(has_role), || catalog("replica"));
        first(
            "the address has a standby",
            || self.villein(0, "duties"),
            |printed| printed.stdout.contains("waiting:"),
        );
        primary
    }

    fn application_writes(&self) {
        let written = || self.dir.read("application.log").len();
        let before = written();
        wait_until("the application writes", || written() > before, || self.villein(0, "duties").stdout);
    }

    /// Causes a failover, prints its duration, and returns the new primary.
    fn fails_over(&self, cause: &str, fault: impl FnOnce()) -> usize {
        self.application_writes();
        let (before, start) = (self.primaries().len(), Instant::now());
        fault();
        wait_until("another host accepts writes", || self.primaries().len() > before, || cause.to_owned());
        let (primary, promoted) = (self.primaries()[before], start.elapsed());
        self.application_writes();
        println!("{cause}: a new primary after {promoted:.1?}, at the address after {:.1?}", start.elapsed());
        let has_address = |host: &usize| {
            run(self.hosts.command(GUESTS[*host], "ip").arg("address")).stdout.contains(ADDRESS)
        };
        assert_eq!((0..3).filter(has_address).collect::<Vec<_>>(), [primary]);
        primary
    }

    /// The host keeps its carrier, so it notices a partition only by timeouts.
    fn connect(&self, host: usize, is_connected: bool) {
        let bridge = if is_connected { "master br0" } else { "nomaster" };
        self.hosts.shell("host", &format!("ip link set port{host} {bridge}"));
    }

    fn kill_all(&self, host: usize) {
        let listed =
            run(Command::new("ip").args(["netns", "pids", &self.hosts.namespace(GUESTS[host])])).stdout;
        for pid in listed.lines().filter_map(|pid| pid.parse().ok()) {
            // It may have exited with its parent.
            let _ = kill(Pid::from_raw(pid), SIGKILL);
        }
    }

    fn has_acknowledged_writes(&self) {
        let acknowledged = self.dir.read("application.log");
        let mut psql = self.hosts.command("host", &format!("{PROGRAMS}/psql"));
        psql.args(["-XAt", "-h", ADDRESS, "-U", "postgres", "-c", "TABLE writes"]);
        let printed = run(psql.env("PGPASSWORD", "SUPERUSER_PASSWORD"));
        let rows: BTreeSet<&str> = printed.stdout.lines().collect();
        assert_eq!(acknowledged.lines().find(|row| !rows.contains(row)), None, "{}", printed.stderr);
    }
}

impl Drop for Site {
    /// Guards and databases outlive the processes that have started them.
    fn drop(&mut self) {
        (0..3).for_each(|host| self.kill_all(host));
    }
}

fn ip(host: usize) -> String {
    format!("10.60.0.{}", 11 + host)
}

/// The guide's block in this language, for one host.
fn from_guide(language: &str, host: usize) -> String {
    let block = GUIDE.split_once(&format!("```{language}\n")).and_then(|(_, rest)| rest.split_once("```"));
    let text =
        block.expect("the guide has a configuration").0.replace("PATRONI_TOKEN", "token-that-patroni-uses");
    text.replace("db1", GUESTS[host]).replace("10.0.0.11", &ip(host)).replace("10.0.0.100", ADDRESS)
}

#[test]
fn patroni_has_one_primary_through_a_power_loss_and_a_partition() {
    let python = env::var("VILLEIN_PATRONI_PYTHON").unwrap_or_default();
    if !(available("a Python with Patroni (VILLEIN_PATRONI_PYTHON)", !python.is_empty())
        && available("Debian's package `postgresql-15`", Path::new(PROGRAMS).join("postgres").exists())
        && can_create_namespaces())
    {
        return;
    }
    let mut site = Site::start(python);
    let first = site.settled();
    site.start_writer("host", [ADDRESS, "on", "application.log"]);

    let second = site.fails_over("power loss", || {
        site.connect(first, false);
        site.kill_all(first);
    });
    fs::remove_dir_all(site.dir.path(&format!("{}/run", GUESTS[first]))).expect("it exists");
    site.connect(first, true);
    site.start_agent(first);
    site.start_database(first);
    assert_eq!(site.settled(), second);

    let third = site.fails_over("partition", || site.connect(second, false));
    let log = site.dir.read("local.log");
    let times = |host: usize| {
        log.lines().filter_map(move |line| line.strip_prefix(GUESTS[host])?.trim().parse::<u64>().ok())
    };
    let demoted = times(second).max().expect("it has accepted writes");
    let promoted = times(third).find(|time| *time > demoted).expect("the old primary has stopped");
    println!("partition: {} ms between the two primaries", (promoted - demoted) / 1_000_000);
    site.connect(second, true);
    assert_eq!(site.settled(), third);

    let fourth = site.fails_over("switchover", || {
        let is_synchronous = |host: &usize| site.get(*host, 8008, "/sync").0 == 200;
        wait_until("a replica is synchronous", || (0..3).any(|host| is_synchronous(&host)), String::new);
        let candidate = GUESTS[(0..3).find(is_synchronous).expect("one is")];
        let mut command = site.hosts.command(GUESTS[0], &site.python);
        command.args([
            "-c",
            "from patroni.ctl import ctl; ctl()",
            "-c",
            "node1.yml",
            "switchover",
            "--force",
        ]);
        let printed = run(command.args(["--candidate", candidate]).current_dir(site.dir.root()));
        assert!(printed.stdout.contains("Successfully"), "{printed:?}");
    });
    assert_eq!(site.primaries(), [first, second, third, fourth], "two primaries have accepted writes");
    site.has_acknowledged_writes();
}

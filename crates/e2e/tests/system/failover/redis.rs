//! The Redis example of the manual, with real servers. A client of the floating address must find every key.

use crate::harness::gateways::{FIRST, Gateways, NEIGHBOUR, SECOND, V4};
use crate::harness::has_programs;
use crate::support::{Program, Spawned, run, wait_until};
use serde_json::Value;
use std::collections::BTreeMap;

const GUIDE: &str = include_str!("../../../../../docs/reference/duties.md");

/// What the test adds to the guide's `redis.conf`. The last two lines make a server answer while it loads a small file.
const TEST_SETTINGS: &str = "protected-mode no\nrepl-diskless-sync-delay 0\n\
    rdbcompression no\nloading-process-events-interval-bytes 1024\n";

/// Keys that are written after each step.
const BATCH: usize = 500;

struct Site {
    servers: BTreeMap<&'static str, Spawned>,
    gateways: Gateways,
    duty: Value,
    /// The number of keys that have been written.
    keys: usize,
}

impl Site {
    fn new() -> Option<Site> {
        if !has_programs(&["redis-server"]) {
            return None;
        }
        let gateways = Gateways::new("redis")?;
        let bin = gateways.dir.path("bin");
        gateways
            .hosts
            .shell(NEIGHBOUR, &format!("ln -s $(command -v redis-cli) $(command -v grep) {}", bin.display()));
        gateways.write("redis.conf", &(example("text") + TEST_SETTINGS));

        let config: Value = serde_json::from_str(&example("json")).expect("the example is JSON");
        let mut site =
            Site { servers: BTreeMap::new(), gateways, duty: config["duties"][0].clone(), keys: 0 };
        site.start_server(FIRST, &[]);
        site.start_server(SECOND, &[]);
        site.gateways.elect(Program::Villein.path(), &site.duty);
        Some(site)
    }

    /// Starts or restarts a host's server.
    fn start_server(&mut self, host: &'static str, options: &[&str]) {
        if let Some(mut server) = self.servers.remove(host) {
            assert_eq!(self.redis(host, &["shutdown"]), "");
            server.0.wait().expect("it is a child");
        }

        let mut command = self.gateways.hosts.command(host, "redis-server");
        command.current_dir(self.gateways.dir.root()).arg("redis.conf");
        command.args(["--dbfilename", &format!("{host}.rdb"), "--logfile", "redis.log"]).args(options);
        self.servers.insert(host, Spawned::of(&mut command));
    }

    fn redis(&self, host: &str, args: &[&str]) -> String {
        run(self.gateways.hosts.command(host, "redis-cli").args(args)).stdout.trim().to_owned()
    }

    #[track_caller]
    fn wait_until(&self, what: &str, is_done: impl FnMut() -> bool) {
        wait_until(what, is_done, || {
            self.gateways.dir.read("redis.log") + &self.gateways.villein(NEIGHBOUR, "status").stdout
        });
    }

    /// Waits until this host is the primary and the other its replica. Then checks the keys, and writes more.
    #[track_caller]
    fn expect_primary(&mut self, primary: &str) {
        let replica = if primary == FIRST { SECOND } else { FIRST };
        self.wait_until(&format!("{replica} replicates {primary}"), || {
            self.gateways.has(primary, V4)
                && self.redis(primary, &["role"]).starts_with("master")
                && self.redis(replica, &["info", "replication"]).contains("master_link_status:up")
        });
        assert_eq!(self.redis(NEIGHBOUR, &["-h", V4, "dbsize"]), self.keys.to_string());

        let first = self.keys + 1;
        self.keys += BATCH;
        let script =
            format!("for key = {first}, {} do redis.call('set', key, string.rep('x', 1024)) end", self.keys);
        assert_eq!(self.redis(NEIGHBOUR, &["-h", V4, "eval", &script, "0"]), "");

        self.wait_until("the replica has all keys", || {
            self.redis(replica, &["dbsize"]) == self.keys.to_string()
        });
        self.gateways.wait_for_standby(replica);
    }

    fn drain_and_return(&self, leader: &str, successor: &str) {
        // The leader refuses until it too has heard that its successor is healthy again.
        self.wait_until("the leader is drained", || self.gateways.villein(leader, "drain").status == Some(0));
        self.gateways.wait_for_address(successor, V4);
        self.gateways.villein(leader, "undrain");
    }
}

/// The example's block in this language, with the address of the test.
fn example(language: &str) -> String {
    let mut blocks = GUIDE.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(language));
    blocks.find(|block| block.contains("replicaof")).expect("the guide has it").replace("10.0.0.100", V4)
}

#[test]
fn guide_loses_no_key_in_restarts_and_a_slow_load() {
    let Some(mut site) = Site::new() else { return };
    site.expect_primary(FIRST);

    // A server that returned as a primary would miss the next keys, and the drain would promote it.
    site.start_server(SECOND, &[]);
    site.expect_primary(FIRST);
    site.drain_and_return(FIRST, SECOND);
    site.expect_primary(SECOND);

    // The leader's server returns as a replica of itself, so the duty must move.
    site.start_server(SECOND, &[]);
    site.expect_primary(FIRST);

    // The standby reboots. Each key takes 0.1 s to load, until the test has seen that the host cannot lead.
    site.start_server(SECOND, &["--key-load-delay", "100000"]);
    site.wait_until("the server loads", || site.redis(SECOND, &["ping"]).starts_with("LOADING"));
    site.gateways.start(SECOND, Program::Villein.path(), Some(&site.duty));
    site.gateways.wait_for_output(SECOND, "info", "its check fails");
    assert_eq!(site.redis(SECOND, &["config", "set", "key-load-delay", "0"]), "OK");

    site.expect_primary(FIRST);
    site.drain_and_return(FIRST, SECOND);
    site.expect_primary(SECOND);
}

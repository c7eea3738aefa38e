//! HAProxy and Caddy follow a service by its SRV records, with the configurations of the guide.

use crate::harness::namespaces::{GUESTS, Hosts, can_create_namespaces};
use crate::harness::{available, exists};
use crate::support::{Agent, Spawned, TempDir, run, wait_until};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

/// A load balancer's host, and three more for the instances of `web`.
struct Site {
    /// Agents and web servers end before their namespaces do.
    agents: Vec<Agent>,
    servers: Vec<Spawned>,
    hosts: Hosts,
    dir: TempDir,
}

impl Site {
    fn new(test: &str) -> Site {
        let hosts = Hosts::new(test);
        let mut agents = vec![hosts.agent("host", &["-iface=br0", "-dns-addr=127.0.0.1:7353"])];
        // The last two share their first label, so SRV records point to their addresses.
        for (guest, name) in GUESTS.iter().zip(["app", "web.east", "web.west"]) {
            agents.push(hosts.agent(guest, &["-iface=eth0", &format!("-node={name}"), "-join=10.60.0.1"]));
        }
        Site { agents, servers: Vec::new(), hosts, dir: TempDir::new(test) }
    }

    fn command(&self, host: &str, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.hosts.namespace(host), program]);
        command
    }

    /// Writes the code block of a guide that has this word to a file, and returns its path.
    fn configuration(&self, guide: &str, word: &str) -> String {
        let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/guides").join(guide);
        let guide = fs::read_to_string(guide).expect("the guide is there");
        let block = guide.split("```").skip(1).step_by(2).find(|block| block.contains(word));
        let (_, text) = block.and_then(|block| block.split_once('\n')).expect("the guide has the example");
        fs::write(self.dir.path("balancer.conf"), text).expect("the directory is writable");
        self.dir.path("balancer.conf").display().to_string()
    }

    fn start(&self, balancer: &mut Command) -> Spawned {
        let log = fs::File::create(self.dir.path("log")).expect("the directory is writable");
        Spawned::of(balancer.stdout(Stdio::null()).stderr(log))
    }

    fn villein(&self, host: &str, args: &str) {
        let printed = self.hosts.run(host, &args.split(' ').collect::<Vec<_>>());
        assert_eq!(printed.status, Some(0), "{args}: {printed:?}");
    }

    /// Starts and registers a web server that answers with its ID.
    fn serve(&mut self, host: &str, id: &str, port: u16) {
        let root = self.dir.path(id);
        fs::create_dir(&root).expect("the directory is writable");
        fs::write(root.join("index.html"), format!("{id}\n")).expect("the directory is writable");
        let mut server = self.command(host, "busybox");
        self.servers.push(Spawned::of(server.args(["httpd", "-f", "-p", &port.to_string(), "-h"]).arg(root)));
        self.villein(host, &format!("register -service=web -id={id} -port={port}"));
    }

    /// The different answers to forty requests, or to those up to the first that fails.
    fn answers(&self) -> String {
        let script = "for _ in $(seq 40); do busybox wget -Y off -qO- 127.0.0.1 || exec echo failed; done";
        let printed = run(self.command("host", "sh").args(["-c", script]));
        printed.stdout.lines().collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(" ")
    }

    /// Waits until exactly these instances answer. Unless `may_fail`, no request fails meanwhile.
    fn reaches(&self, wanted: &str, may_fail: bool) {
        let state = || format!("{}\n{}\n{}", self.answers(), self.dir.read("log"), self.agents[0].output());
        let is_reached = || {
            let answers = self.answers();
            assert!(may_fail || !answers.contains("failed"), "on the way to {wanted}: {}", state());
            answers == wanted
        };
        wait_until(&format!("requests reach {wanted}"), is_reached, state);
    }

    fn is_followed(&mut self) {
        self.serve("node1", "a", 8001);
        self.serve("node1", "b", 8002);
        self.serve("node2", "c", 8001);
        self.reaches("a b c", true);
        self.serve("node3", "d", 8003);
        self.reaches("a b c d", false);
        self.villein("node1", "drain -instance=a");
        self.reaches("b c d", false);
        self.villein("node2", "drain");
        self.reaches("b d", false);
        self.villein("node1", "drain -instance=a -off");
        self.villein("node3", "deregister d");
        self.reaches("a b", false);
        // The name does not exist without an instance.
        self.villein("node1", "drain -force");
        self.reaches("failed", true);
        self.villein("node2", "drain -off");
        self.reaches("c", true);
    }
}

fn can_serve() -> bool {
    can_create_namespaces() && available("busybox (Debian's package `busybox-static`)", exists("busybox"))
}

#[test]
fn haproxy_fills_a_server_template() {
    if !can_serve() || !available("haproxy (Debian's package of that name)", exists("haproxy")) {
        return;
    }
    let mut site = Site::new("srv-haproxy");
    let file = site.configuration("load-balancers.md", "server-template");
    let _haproxy = site.start(site.command("host", "haproxy").args(["-db", "-f", &file]));
    site.is_followed();
}

#[test]
fn caddy_has_dynamic_upstreams() {
    let caddy = std::env::var("VILLEIN_CONDA").map(|directory| format!("{directory}/caddy"));
    let caddy = caddy.ok().filter(|caddy| Path::new(caddy).exists());
    let is_here = available("conda-forge's caddy (in the directory VILLEIN_CONDA)", caddy.is_some());
    let Some(caddy) = caddy.filter(|_| is_here && can_serve()) else { return };
    let mut site = Site::new("srv-caddy");
    let file = site.configuration("load-balancers.md", "dynamic srv");
    let mut command = site.command("host", &caddy);
    command.args(["run", "--adapter=caddyfile", "--config", &file]);
    command.envs(["HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"].map(|name| (name, site.dir.root())));
    let _caddy = site.start(&mut command);
    site.is_followed();
}

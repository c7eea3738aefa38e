//! Hosts with several addresses and interfaces: what their agents advertise, bind and discover. A host is a network
//! namespace.

use crate::harness::namespaces::{can_create_namespaces, ip};
use crate::harness::{available, members};
use crate::support::{Agent, Kind, Printed, Program, Runtime, TempDir, received, run, wait_until};
use std::net::{Ipv6Addr, UdpSocket};
use std::process::Command;

const RPC: &str = "127.0.0.1:7373";

/// What `cargo xtask dist` puts into the package.
const PACKAGED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/agent.json");

/// Gone after the test, with what runs there.
struct Host(String);

impl Host {
    /// With a loopback interface alone.
    fn new(name: &str) -> Host {
        let host = Host(format!("address-{}-{name}", std::process::id()));
        ip(&["netns", "add", &host.0]);
        host.ip("link set lo up");
        host
    }

    /// With these addresses, each `INTERFACE ADDRESS/PREFIX [label LABEL]`, and perhaps a default route, `INTERFACE`.
    fn with(name: &str, addrs: &[&str], default_route: &str) -> Host {
        let host = Host::new(name);
        for addr in addrs {
            let (interface, addr) = addr.split_once(' ').expect("an interface and an address");
            if !host.has(interface) {
                let what = if interface.starts_with("docker") {
                    "type bridge".to_owned()
                } else {
                    format!("type veth peer name {interface}-peer")
                };
                host.ip(&format!("link add {interface} {what}"));
                if host.has(&format!("{interface}-peer")) {
                    host.ip(&format!("link set {interface}-peer up"));
                }
                host.ip(&format!("link set {interface} up"));
            }
            host.ip(&format!("addr add {addr} dev {interface}"));
        }
        if !default_route.is_empty() {
            host.ip(&format!("route add default dev {default_route}"));
        }
        host
    }

    fn ip(&self, args: &str) {
        let args: Vec<&str> = ["-n", &self.0].into_iter().chain(args.split(' ')).collect();
        ip(&args);
    }

    fn has(&self, interface: &str) -> bool {
        run(Command::new("ip").args(["-n", &self.0, "link", "show", "dev", interface])).status == Some(0)
    }

    /// A program that runs here.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.0, program]);
        command
    }

    fn agent(&self, flags: &[&str]) -> Agent {
        let mut command = self.command(Program::Villein.path());
        command.args(["agent", &Runtime::Smol.flag()]).args(flags);
        Agent::start(Runtime::Smol, command, RPC)
    }

    /// An agent that does not start.
    fn refused(&self, flags: &[&str]) -> Printed {
        run(self.command(Program::Villein.path()).arg("agent").args(flags))
    }

    fn members(&self) -> Vec<String> {
        members(&run(self.command(Program::Villein.path()).arg("members")).stdout)
    }

    fn wait_for_members(&self, expected: &[&str]) {
        let what = format!("{} sees {expected:?}", self.0);
        wait_until(&what, || self.members() == expected, || format!("{:?}", self.members()));
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // One that was never made cannot be deleted, and need not be.
        let _ = run(Command::new("ip").args(["netns", "del", &self.0]));
    }
}

#[test]
fn advertise_prefers_an_address_unique_to_the_host() {
    if !can_create_namespaces() {
        return;
    }
    let cases: [(&str, &[&str], &str, &[&str], &str); 9] = [
        ("keepalived", &["eth0 10.0.0.11/24", "eth0 10.0.0.100/32"], "eth0", &[], "10.0.0.11"),
        ("restarted", &["eth0 10.0.0.5/32", "eth0 10.0.0.11/24"], "eth0", &[], "10.0.0.11"),
        ("named", &["eth0 10.0.0.5/32", "eth0 10.0.0.11/24"], "", &["-iface=eth0"], "10.0.0.11"),
        ("swarm", &["eth0 10.0.0.2/32", "eth0 10.0.0.3/24"], "", &[], "10.0.0.3"),
        ("lvs", &["lo 10.0.0.100/32", "eth0 10.0.0.11/24"], "", &[], "10.0.0.11"),
        (
            "tunnel",
            &["eth0 203.0.113.7/24", "eth1 192.168.5.4/24", "wg0 10.8.0.2/32"],
            "eth0",
            &[],
            "192.168.5.4",
        ),
        ("docker", &["eth1 192.168.5.4/24", "docker0 172.17.0.1/16"], "", &[], "192.168.5.4"),
        ("cloud", &["wg0 10.8.0.2/32", "docker0 172.17.0.1/16"], "", &[], "10.8.0.2"),
        (
            "label",
            &["eth0 10.0.0.11/24 label eth0:own"],
            "",
            &["-iface=eth0", "-bind=10.0.0.11"],
            "10.0.0.11",
        ),
    ];
    for (name, addrs, default_route, flags, expected) in cases {
        let host = Host::with(name, addrs, default_route);
        let _agent = host.agent(&[&["-node=n"], flags].concat());
        assert_eq!(host.members(), [format!("n {expected}:7946 alive")], "{addrs:?} {flags:?}");
    }
}

/// Of two IPv6 addresses the system shows the newer one first, and a shared one comes when the host has its own.
#[test]
fn advertise_uses_the_hosts_ipv6_address() {
    if !can_create_namespaces() || !has_ipv6() {
        return;
    }
    for (name, shared) in [("alone", "fd00::100/128"), ("wide", "fd00::100/64")] {
        let shared = format!("eth0 {shared} nodad");
        let host = Host::with(name, &["eth0 fd00::4/64 nodad", &shared], "");
        for flag in ["-bind=[::]", "-iface=eth0"] {
            let _agent = host.agent(&["-node=n", flag]);
            assert_eq!(host.members(), ["n [fd00::4]:7946 alive"], "{shared} {flag}");
        }
    }
}

fn has_ipv6() -> bool {
    available("IPv6 on the loopback interface", UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok())
}

/// Two hosts that are connected by `eth1`, while their default route leads elsewhere.
fn neighbours(test: &str) -> [Host; 2] {
    let hosts = ["a", "b"].map(|name| Host::with(&format!("{test}-{name}"), &["nat0 10.0.2.15/24"], "nat0"));
    let [one, other] = &hosts;
    one.ip(&format!("link add eth1 type veth peer name eth1 netns {}", other.0));
    for (host, last) in hosts.iter().zip(4..) {
        host.ip("link set eth1 up");
        host.ip(&format!("addr add 192.168.5.{last}/24 dev eth1"));
    }
    hosts
}

#[test]
fn mdns_discovery_uses_the_bound_interface() {
    if !can_create_namespaces() {
        return;
    }
    let hosts = neighbours("discover");
    let start = |(host, last): (&Host, i32)| {
        host.agent(&[&format!("-node=n{last}"), &format!("-bind=192.168.5.{last}"), "-discover=dev"])
    };
    let _agents: Vec<Agent> = hosts.iter().zip(4..).map(start).collect();
    for host in &hosts {
        host.wait_for_members(&["n4 192.168.5.4:7946 alive", "n5 192.168.5.5:7946 alive"]);
    }
}

/// As behind a load balancer, or after keepalived has lost sight of its peer.
#[test]
fn hosts_sharing_an_address_see_each_other() {
    if !can_create_namespaces() {
        return;
    }
    let hosts = neighbours("share");
    let start = |(host, last): (&Host, i32)| {
        host.ip("route del default dev nat0");
        host.ip("addr del 10.0.2.15/24 dev nat0");
        host.ip("addr add 192.168.5.100/32 dev eth1");
        host.agent(&[&format!("-node=n{last}"), "-retry-join=192.168.5.4", "-retry-interval=1s"])
    };
    let _agents: Vec<Agent> = hosts.iter().zip(4..).map(start).collect();
    for host in &hosts {
        host.wait_for_members(&["n4 192.168.5.4:7946 alive", "n5 192.168.5.5:7946 alive"]);
    }
}

/// The packaged configuration, and perhaps another file as an operator adds one.
fn packaged(dir: &TempDir, more: Option<&str>) -> String {
    let text = std::fs::read_to_string(PACKAGED).expect("it is part of the sources");
    let root = dir.root().display().to_string();
    let text = text.replace("/var/lib/villein", &root).replace("/run/villein", &root);
    std::fs::create_dir(dir.path("etc")).expect("the directory is writable");
    std::fs::write(dir.path("etc/agent.json"), text).expect("the directory is writable");
    if let Some(more) = more {
        std::fs::write(dir.path("etc/cluster.json"), more).expect("the directory is writable");
    }
    format!("-config-dir={}", dir.path("etc").display())
}

#[test]
fn packaged_config_never_binds_a_public_address() {
    if !can_create_namespaces() {
        return;
    }
    let warning = "[WARN] agent: this host has no private address, so the agent listens only on 127.0.0.1";
    let (public, private) = ("eth0 203.0.113.7/24", "eth1 10.0.0.11/24");
    // Addresses, the operator's own file, the bound and the advertised address, and whether there is a warning.
    let cases: [(&str, &[&str], Option<&str>, &str, &str, bool); 7] = [
        ("private", &[private], None, "10.0.0.11", "10.0.0.11", false),
        ("public", &[public], None, "127.0.0.1", "127.0.0.1", true),
        ("both", &[public, private], None, "10.0.0.11", "10.0.0.11", false),
        ("offline", &[], None, "127.0.0.1", "127.0.0.1", true),
        ("interface", &[public], Some(r#"{"interface": "eth0"}"#), "203.0.113.7", "203.0.113.7", false),
        ("bind", &[public, private], Some(r#"{"bind": "0.0.0.0"}"#), "0.0.0.0", "10.0.0.11", false),
        ("advertise", &[public], Some(r#"{"advertise": "203.0.113.7"}"#), "0.0.0.0", "203.0.113.7", false),
    ];
    for (name, addrs, more, bound, told, has_warning) in cases {
        let (host, dir) = (Host::with(name, addrs, ""), TempDir::new(name));
        let agent = host.agent(&["-node=n", &packaged(&dir, more)]);
        agent.wait_for("EventMemberJoin: n ");
        let output = agent.output();
        assert!(output.contains(&format!(" Bind addr: '{bound}:7946'\n")), "{name}: {output}");
        assert_eq!(host.members(), [format!("n {told}:7946 alive")], "{name}");
        assert_eq!(output.contains(warning), has_warning, "{name}: {output}");
    }
}

/// It could not reach them from loopback, and the network may be there when the service is started again.
#[test]
fn packaged_config_with_seeds_avoids_loopback() {
    if !can_create_namespaces() {
        return;
    }
    let (host, dir) = (Host::with("member", &["eth0 203.0.113.7/24"], ""), TempDir::new("member"));
    let printed = host.refused(&[&packaged(&dir, Some(r#"{"retry_join": ["203.0.113.8"]}"#))]);
    assert_eq!(printed.status, Some(1), "{printed:?}");
    assert!(
        printed.stdout.contains("No private IP address found")
            && printed.stdout.contains("set \"interface\""),
        "{printed:?}"
    );
}

/// With a file of hosts that gives `localhost` both of its addresses.
#[test]
fn metrics_reach_localhost_on_either_address() {
    if !can_create_namespaces() || !has_ipv6() {
        return;
    }
    let dir = TempDir::new("statsd");
    std::fs::write(dir.path("hosts"), "127.0.0.1 localhost\n::1 localhost\n")
        .expect("the directory is writable");
    for (ip, last) in [("127.0.0.1", 1), ("::1", 2)] {
        let server = UdpSocket::bind((ip, 0)).expect("the loopback is there");
        server.set_read_timeout(Some(crate::support::PATIENCE)).expect("a socket takes it");
        let port = server.local_addr().expect("it is bound").port();
        let config = dir.path("config.json");
        std::fs::write(&config, format!(r#"{{"statsd_addr": "localhost:{port}"}}"#))
            .expect("the directory is writable");
        let rpc = format!("127.43.3.{last}:7373");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\""]);
        command.arg(dir.path("hosts"));
        let villein = Kind::from(Runtime::Smol).command();
        command.arg(villein.get_program()).args(villein.get_args());
        command.args([&format!("-bind=127.43.3.{last}"), &format!("-rpc-addr={rpc}"), "-node=n"]);
        command.arg(format!("-config-file={}", config.display()));
        let agent = Agent::start(Runtime::Smol, command, &rpc);
        let mut buffer = [0; 2000];
        let length = received(|| server.recv(&mut buffer)).unwrap_or_else(|error| panic!("{ip}: {error}"));
        assert!(buffer[..length].starts_with(b"serf"), "{}", String::from_utf8_lossy(&buffer[..length]));
        assert!(!agent.output().contains("cannot send metrics to statsd"), "{}", agent.output());
    }
}

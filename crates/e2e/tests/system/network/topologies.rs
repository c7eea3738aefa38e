//! Common network topologies. Each has three hosts on one switch, all network namespaces.

use crate::harness::namespaces::{can_create_namespaces, ip};
use crate::support::{Agent, Printed, Program, Runtime, TempDir, count, first, run, wait_until};
use std::process::Command;

const HOSTS: [u8; 3] = [1, 2, 3];

/// Hosts that are gone after the test. Number 0 is the switch.
struct Net {
    name: String,
    dir: TempDir,
}

impl Net {
    /// Runs `setup` on each host, with `#` for its number. `a` adds an address to `eth0`, and `card` makes an interface that
    /// leads nowhere.
    fn new(name: &str, setup: &str) -> Net {
        let net = Net {
            name: format!("net-{}-{name}", std::process::id()),
            dir: TempDir::new(&format!("net-{name}")),
        };
        ip(&["netns", "add", &net.host(0)]);
        net.sh(0, "ip link set lo up; ip link add br0 up type bridge");
        for host in HOSTS {
            ip(&["netns", "add", &net.host(host)]);
            let peer = format!("peer name eth0 netns {}", net.host(host));
            net.sh(0, &format!("ip link add port{host} up master br0 type veth {peer}"));
            net.sh(host, &format!("ip link set lo up; ip link set eth0 up; {setup}"));
        }
        net
    }

    fn host(&self, host: u8) -> String {
        format!("{}-{host}", self.name)
    }

    fn command(&self, host: u8, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.host(host), program]);
        command
    }

    fn sh(&self, host: u8, script: &str) {
        const HELPERS: &str =
            "on() { case $2 in *:*) ip addr add $2 dev $1 nodad ;; *) ip addr add $2 dev $1 ;; esac; }
            a() { on eth0 $1; }
            card() { ip link add $1 up type veth peer name $1-peer; ip link set $1-peer up; on $1 $2; }\n";
        let script = HELPERS.to_owned() + &script.replace('#', &host.to_string());
        let printed = run(self.command(host, "sh").args(["-ec", &script]));
        assert_eq!(printed.status, Some(0), "{script}: {printed:?}");
    }

    fn agent(&self, host: u8, flags: &str) -> Agent {
        let path = |file: &str| self.dir.path(&format!("{file}{host}")).display().to_string();
        let (hosts, events) = (path("hosts"), path("events"));
        let config = format!(
            r#"{{"exec": {{"allow": ["true"]}}, "files": [{{"path": "{hosts}", "format": "hosts"}}],
            "event_handlers": ["user=wc -c >>{events}", "query:long=yes | head -c 20000"]}}"#
        );
        std::fs::write(&hosts, "")
            .and_then(|()| std::fs::write(path("config"), config))
            .expect("the directory is writable");
        let mut command = self.command(host, Program::Villein.path());
        command.args([
            "agent",
            &Runtime::Smol.flag(),
            &format!("-node=h{host}"),
            "-config-file",
            &path("config"),
        ]);
        command.arg("-encrypt=MDEyMzQ1Njc4OWFiY2RlZg==");
        command.args(flags.replace('#', &host.to_string()).split_whitespace());
        Agent::start(Runtime::Smol, command, "127.0.0.1:7373")
    }

    fn ask(&self, host: u8, args: &[&str]) -> Printed {
        run(self.command(host, Program::Villein.path()).args(args))
    }

    /// Waits until a command prints this text so often.
    fn until(&self, host: u8, args: &[&str], (text, times): (&str, usize)) {
        let what = format!("{args:?} on {} prints {text} {times} times", self.host(host));
        first(&what, || self.ask(host, args), |printed| count(&printed.stdout, text) == times);
    }

    /// Everything works, and the hosts are known at `announced`.
    fn works(&self, announced: &str) {
        for host in HOSTS {
            self.until(host, &["members"], ("alive", 3));
        }
        assert_eq!(self.ask(2, &["event", "long", &"x".repeat(8000)]).status, Some(0));
        for host in HOSTS {
            let read = |file: &str| self.dir.read(&format!("{file}{host}"));
            let has = |other: &u8| {
                let line = [announced.replace('#', &other.to_string()), format!("h{other}")];
                read("hosts")
                    .lines()
                    .any(|found| found.split_whitespace().eq(line.iter().map(String::as_str)))
            };
            let is_done = || read("events") == "8001\n" && HOSTS.iter().all(has);
            wait_until(&format!("{} has all", self.host(host)), is_done, || read("events") + &read("hosts"));
        }
        self.until(3, &["query", "-format=json", "long"], (&"y\\n".repeat(9999), 3));
        assert_eq!(self.ask(3, &["exec", "true"]).status, Some(0), "{}", self.name);
        self.until(2, &["doctor"], ("Nothing is wrong", 1));
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for host in 0..=3 {
            // One that was never made cannot be deleted, and need not be.
            let _ = run(Command::new("ip").args(["netns", "del", &self.host(host)]));
        }
    }
}

#[test]
fn cluster_works_in_common_topologies() {
    if !can_create_namespaces() {
        return;
    }
    let docker = "ip link add docker0 up type bridge; on docker0 172.17.0.1/16";
    let private = "-bind=private -retry-join=10.0.0.1";
    // Each host is its own router, which maps a public address and port to the private ones.
    let nat = |port: u16| {
        format!(
            "a 203.0.113.#/24; card inner0 172.20.0.2/24
            iptables -t nat -A POSTROUTING -o eth0 -j SNAT --to 203.0.113.#
            for protocol in tcp udp; do for chain in PREROUTING OUTPUT; do
                iptables -t nat -A $chain -d 203.0.113.# -p $protocol --dport {port} -j DNAT --to 172.20.0.2:7946
            done; done"
        )
    };
    let behind =
        |port: u16| format!("-bind=172.20.0.2 -advertise=203.0.113.#:{port} -retry-join=203.0.113.1:{port}");
    // Name, setup of each host, flags, and the advertised address.
    let rows: [(&str, &str, &str, &str); 15] = [
        ("plain", "a 10.0.0.#/24", "-retry-join=10.0.0.1", "10.0.0.#"),
        ("ipv6", "a fd00::#/64", "-retry-join=fd00::1", "fd00::#"),
        ("ipv6-private", "a 203.0.113.#/24; a fd00::#/64", "-bind=private -retry-join=fd00::1", "fd00::#"),
        (
            "ipv6-advertised",
            "a 2001:db8::#/64",
            "-advertise=2001:db8::# -retry-join=2001:db8::1",
            "2001:db8::#",
        ),
        (
            "ipv6-route",
            "card sto0 fd00:10::#/80; a fd00::#/64; ip -6 route add default dev eth0",
            "-retry-join=fd00::1",
            "fd00::#",
        ),
        ("ipv6-checked", "ip addr add fd00::#/64 dev eth0", "-iface=eth0 -retry-join=fd00::1", "fd00::#"),
        ("two-ipv6", "a fd00::#/64; a fd00::a#/64", "-bind=[::] -retry-join=fd00::1", "fd00::#"),
        ("dual", "a 10.0.0.#/24; a fd00::#/64", "-retry-join=fd00::1", "10.0.0.#"),
        ("cloud", "a 10.0.0.#/32; ip route add default dev eth0", private, "10.0.0.#"),
        (
            "second-card",
            "card nat0 10.0.2.15/24; ip route add default dev nat0; a 10.0.0.#/24",
            private,
            "10.0.0.#",
        ),
        ("docker", &format!("{docker}; a 10.0.0.#/8"), private, "10.0.0.#"),
        ("vpn", "card pub0 203.0.113.#/24; ip link set eth0 mtu 1280; a 10.0.0.#/24", private, "10.0.0.#"),
        ("other-port", "a 10.0.0.#/24", "-bind=:7999 -advertise=10.0.0.# -retry-join=10.0.0.1", "10.0.0.#"),
        ("nat", &nat(7946), &behind(7946), "203.0.113.#"),
        ("mapped-port", &nat(17946), &behind(17946), "203.0.113.#"),
    ];
    for some in rows.chunks(5) {
        std::thread::scope(|scope| {
            for (name, setup, flags, announced) in some {
                scope.spawn(move || {
                    let net = Net::new(name, setup);
                    // The seed comes last, as it may when all hosts start together.
                    let _agents =
                        [3, 2, 1].map(|host| net.agent(host, &format!("{flags} -retry-interval=1h")));
                    net.works(announced);
                });
            }
        });
    }
}

#[test]
fn private_bind_adopts_only_private_addresses() {
    if !can_create_namespaces() {
        return;
    }
    let net =
        Net::new("later", "a 203.0.113.#/24; ip link add docker0 up type bridge; on docker0 172.17.0.1/16");
    assert!(net.ask(2, &["agent", "-retry-join=203.0.113.1"]).stdout.contains("No private IP address found"));
    let lonely = net.agent(1, "-bind=private");
    net.until(1, &["doctor"], ("listens only on 127.0.0.1", 1));
    for host in HOSTS {
        net.sh(host, "a 10.0.0.#/24");
    }
    lonely.wait_for("address changed from 127.0.0.1 to 10.0.0.1");
    let _others = [2, 3].map(|host| net.agent(host, "-bind=private -retry-join=10.0.0.1"));
    net.works("10.0.0.#");

    net.sh(1, "a 198.51.100.1/24");
    net.sh(2, "a 198.51.100.2/24");
    for public in ["203.0.113.1", "198.51.100.1"] {
        net.until(2, &["join", public], ("connection refused", 1));
    }
    net.sh(3, "ip addr del 10.0.0.3/24 dev eth0; a 10.0.0.88/24");
    net.until(1, &["members", "-status=alive"], ("10.0.0.88:7946", 1));
}

#[test]
fn large_events_cross_an_mtu_black_hole() {
    if !can_create_namespaces() {
        return;
    }
    let net = Net::new("black-hole", "a 10.0.0.#/24");
    net.sh(0, "ip link set port3 mtu 1280");
    let _agents = HOSTS.map(|host| net.agent(host, "-retry-join=10.0.0.1"));
    net.until(1, &["members"], ("alive", 3));
    net.ask(1, &["event", "long", &"x".repeat(8000)]);
    wait_until("it arrives", || net.dir.read("events3") == "8001\n", || net.dir.read("events3"));
}

#[test]
fn doctor_finds_closed_port_missing_advertise_and_lost_address() {
    if !can_create_namespaces() {
        return;
    }
    let net = Net::new("doctor", "a 10.0.0.#/24");
    let _second = net.agent(2, "-iface=eth0 -retry-join=10.0.0.1 -retry-interval=1s");
    net.until(2, &["doctor"], ("start the agent at 10.0.0.1 port 7946", 1));
    net.sh(2, "ip addr del 10.0.0.2/24 dev eth0");
    net.until(2, &["doctor"], ("no longer has its advertised address 10.0.0.2", 1));
    net.sh(2, "a 10.0.0.2/24");
    net.until(2, &["doctor"], ("no longer has its advertised address", 0));

    // Both hosts have forgotten it, or only the one that is joined.
    for (name, second) in [("forgotten", "172.12.0.2"), ("one-forgot", "203.0.113.2")] {
        let net =
            Net::new(name, "card inner0 172.1#.0.2/16; ip route add default dev inner0; a 203.0.113.#/24");
        let _agents = [
            net.agent(1, "-advertise=172.11.0.2"),
            net.agent(2, &format!("-advertise={second} -join=203.0.113.1")),
        ];
        net.until(2, &["doctor"], ("-advertise=203.0.113.1:7946", 1));
    }
}

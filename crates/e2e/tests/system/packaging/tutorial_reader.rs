//! Follows the tutorial as a reader does: types its commands, in order, on the hosts that their prompts name.
//!
//! It changes only what the tutorial asks a reader to change: the subnet, the two secrets, and which host leads.
//! `apt install` is the one command that it replaces, because the hosts have no network to the outside.

use crate::harness::booted::docker_output;
use crate::harness::site::Site;
use crate::support::Printed;
use std::collections::VecDeque;
use std::fmt::Write;
use std::thread;

pub(crate) const TUTORIAL: &str = include_str!("../../../../../docs/getting-started/tutorial.md");

/// The tutorial's subnet, without the last part of an address.
const SUBNET: &str = "10.1.0.";

/// In the order of their addresses in the tutorial.
pub(crate) const HOSTS: [&str; 6] = ["web1", "web2", "web3", "lb1", "lb2", "mon"];

/// Unpacks the package's files below `/usr` from its sources in `/package`. The host's `/usr` is read-only and already has
/// the other packages' files, so it gets an overlay, which a power loss removes. The images of containers forbid packages to
/// start services.
pub(crate) const UNPACK_VILLEIN: &str = "mkdir /overlay/upper /overlay/work
    mount -t overlay -o lowerdir=/usr,upperdir=/overlay/upper,workdir=/overlay/work overlay /usr
    rm -rf /usr/sbin/policy-rc.d /usr/share/villein /etc/systemd/system/villein.service
    ln -sf /villein /usr/bin/villein
    install -m 644 /package/villein.service /package/villein-drain.service /usr/lib/systemd/system/
    install -D /package/hold-address /usr/lib/villein/hold-address
    mkdir /usr/share/villein; cp -r /package/examples /usr/share/villein/";
const CONFIGURE_VILLEIN: &str = "install -m 640 /package/agent.json /etc/villein/
    DPKG_MAINTSCRIPT_PACKAGE=villein sh /package/debian/postinst configure ''";

/// What Debian's packages set up outside `/usr`. Both start their service with a default configuration.
const INSTALL_HAPROXY: &str = "useradd --system --user-group haproxy
    mkdir -p /etc/haproxy /var/lib/haproxy/dev
    printf 'global\\n    stats socket /run/haproxy.sock\\n' >/etc/haproxy/haproxy.cfg
    systemctl enable --now haproxy";
const INSTALL_PROMETHEUS: &str = "useradd --system --user-group prometheus
    mkdir /etc/prometheus; install -d -o prometheus /var/lib/prometheus
    touch /etc/prometheus/prometheus.yml /etc/default/prometheus
    systemctl enable --now prometheus";

/// One command of the tutorial.
#[derive(Debug)]
pub(crate) struct Step {
    prompt: &'static str,
    pub(crate) command: String,
}

/// Returns the commands in the tutorial's `console` blocks, each with its here-document.
pub(crate) fn steps() -> VecDeque<Step> {
    let mut steps = VecDeque::new();
    for block in TUTORIAL.split("```console\n").skip(1) {
        let mut lines = block.lines().take_while(|line| *line != "```");
        while let Some(line) = lines.next() {
            let Some((prompt, command)) = line.split_once("# ") else { continue };
            let mut command = command.to_owned();
            if command.ends_with("<<'EOF'") {
                let text: Vec<&str> = lines.by_ref().take_while(|line| *line != "EOF").collect();
                write!(command, "\n{}\nEOF", text.join("\n")).expect("a string grows");
            }
            steps.push_back(Step { prompt, command });
        }
    }
    steps
}

/// Returns the script that replaces `apt install` with these arguments.
pub(super) fn installation(packages: &str) -> String {
    let mut scripts = vec!["set -e"];
    for package in packages.split(' ') {
        match package {
            "./villein_*.deb" => scripts.extend([UNPACK_VILLEIN, CONFIGURE_VILLEIN]),
            "haproxy" => scripts.push(INSTALL_HAPROXY),
            "prometheus" => scripts.push(INSTALL_PROMETHEUS),
            "busybox" | "curl" => {}
            _ => panic!("the test cannot install {package}"),
        }
    }
    scripts.join("\n")
}

pub(crate) struct Reader<'a> {
    site: &'a Site,
    steps: VecDeque<Step>,
    /// Texts of the tutorial, each with what this reader types instead.
    replacements: Vec<(&'static str, String)>,
    /// The hosts that have the tutorial's names, in the order of [`HOSTS`].
    hosts: [&'static str; 6],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(site: &'a Site) -> Reader<'a> {
        let replacements = vec![(SUBNET, site.subnet())];
        Reader { site, steps: steps(), replacements, hosts: HOSTS }
    }

    /// Types `text` from now on wherever the tutorial has `placeholder`.
    pub(crate) fn paste(&mut self, placeholder: &'static str, text: &str) {
        self.replacements.push((placeholder, text.to_owned()));
    }

    /// The host that the tutorial calls by this name.
    pub(crate) fn host(&self, name: &str) -> &'static str {
        self.hosts(name)[0]
    }

    /// Gives `host` the tutorial's `name` from now on, and gives its own name to the host that had that one.
    pub(crate) fn swap(&mut self, name: &str, host: &str) {
        let place =
            |all: [&str; 6], wanted: &str| all.iter().position(|one| *one == wanted).expect("it is a host");
        let (named, present) = (place(HOSTS, name), place(self.hosts, host));
        self.hosts.swap(named, present);
    }

    fn hosts(&self, prompt: &str) -> Vec<&'static str> {
        let meant =
            HOSTS.into_iter().zip(self.hosts).filter(|(name, _)| prompt == "all" || name.starts_with(prompt));
        let hosts: Vec<_> = meant.map(|(_, host)| host).collect();
        assert!(!hosts.is_empty(), "the prompt {prompt} names no host");
        hosts
    }

    /// Takes the next command, which must start with `expected`, and returns its hosts and script.
    fn take(&mut self, expected: &str) -> (Vec<&'static str>, String) {
        let Step { prompt, command } = self.steps.pop_front().expect("the tutorial has another command");
        assert!(command.starts_with(expected), "expected `{expected}`, but the tutorial has `{command}`");
        println!("{prompt}# {command}");
        let typed = self.replacements.iter().fold(command, |typed, (from, to)| typed.replace(from, to));
        let typed = typed.strip_prefix("apt install ").map_or(typed.clone(), installation);
        // The reader has Bash, and the test's shell is `sh`.
        (self.hosts(prompt), format!("/usr/bin/bash -c '{}'", typed.replace('\'', r"'\''")))
    }

    /// Runs the next command on all its hosts at once, and returns what it printed on the first.
    pub(crate) fn run(&mut self, expected: &str, status: i32) -> String {
        let (hosts, script) = self.take(expected);
        let (site, script) = (self.site, &script);
        let results: Vec<Printed> = thread::scope(|scope| {
            let start = |host: &&'static str| {
                let host = site.host(host);
                scope.spawn(move || host.run(script))
            };
            let running: Vec<_> = hosts.iter().map(start).collect();
            running.into_iter().map(|one| one.join().expect("Docker runs")).collect()
        });
        for (host, printed) in hosts.iter().zip(&results) {
            assert_eq!(printed.status, Some(status), "{script} on {host}: {printed:?}");
        }
        print!("{}", results[0].stdout);
        results[0].stdout.clone()
    }

    /// Runs all commands before the next one that starts with `stop`. They must succeed.
    pub(crate) fn run_up_to(&mut self, stop: &str) {
        while !self.steps.front().expect("the tutorial has that command").command.starts_with(stop) {
            self.run("", 0);
        }
    }

    /// Leaves the next command running in a second terminal, whose output goes to the file `output` on its host.
    pub(crate) fn leave_running(&mut self, expected: &str, output: &str) {
        let (hosts, script) = self.take(expected);
        let script = format!("exec >>{output} 2>&1\n{script}");
        docker_output(&["exec", "--detach", &self.site.host(hosts[0]).name, "sh", "-c", &script]);
    }

    pub(crate) fn finish(self) {
        assert!(self.steps.is_empty(), "never run: {:?}", self.steps);
    }
}

//! Three booted hosts with the package's files, which follow "Form a cluster" behind ufw and firewalld.

use super::guide::Guide;
use crate::harness::available;
use crate::harness::booted::SEES_PROCESSES;
use crate::harness::shells::quoted;
use crate::harness::site::{Site, files};
use crate::packaging::console::Step;
use crate::packaging::tutorial::DEBIAN;
use crate::packaging::tutorial_reader::installation;
use crate::support::wait_until;
use std::fs;
use std::path::PathBuf;

pub(super) const HOSTS: [&str; 3] = ["web1", "web2", "web3"];

/// The load balancer of the guides, which may be any member.
pub(super) const LB: &str = "web3";

/// The user behind the prompt `$`, who is in the group `villein`.
const AS_READER: &str = "setpriv --reuid=1000 --regid=1000 --groups=villein";

/// Defines the functions that install, start and stop the firewalls.
const FIREWALLS: &str = include_str!("firewalls.sh");

pub(super) struct Cluster {
    pub(super) site: Site,
}

impl Cluster {
    pub(super) fn form() -> Cluster {
        let firewalls = std::env::var_os("VILLEIN_FIREWALLS").map(PathBuf::from).filter(|dir| dir.exists());
        let has_firewalls =
            available("a directory with ufw and firewalld (VILLEIN_FIREWALLS)", firewalls.is_some());
        let package = format!("--volume={}/../dist:/package:ro", env!("CARGO_MANIFEST_DIR"));
        let volume = firewalls.map(|dir| format!("--volume={}:/firewalls:ro", dir.display()));
        let flags: Vec<&str> = [&*package, "--tmpfs=/overlay:exec", SEES_PROCESSES]
            .into_iter()
            .chain(volume.as_deref())
            .collect();
        let site = Site::boot_bare("paths", &flags, HOSTS.map(|name| (name, files(DEBIAN))).into());
        site.on_all(&HOSTS, &installation("./villein_*.deb"));
        let cluster = Cluster { site };

        let mut guide = cluster.guide("getting-started/form-a-cluster.md");
        let ufw = [guide.next("ufw ")];
        let firewalld = [(); 3].map(|()| guide.next("firewall-cmd "));
        if has_firewalls {
            cluster.open_firewall("web1", "ufw", &ufw);
            // firewalld's own definitions name protocols and ports.
            for path in ["/etc/protocols", "/etc/services"] {
                let names = fs::read_to_string(path).expect("Debian's package `netbase` is installed");
                cluster.site.host("web2").put(path, &names);
            }
            cluster.open_firewall("web2", "firewalld", &firewalld);
        }
        cluster.join(guide);
        if has_firewalls {
            cluster.site.on("web1", &format!("{FIREWALLS}\nstop_ufw"));
            cluster.site.on("web2", &format!("{FIREWALLS}\nstop_firewalld"));
        }
        cluster
    }

    fn open_firewall(&self, host: &str, firewall: &str, steps: &[Step]) {
        let connect = format!("bash -c ': </dev/tcp/{}/7946'", self.address(host));
        self.site.until("web3", &connect);
        self.site.on(host, &format!("{FIREWALLS}\nstart_{firewall}"));
        self.site.on("web3", &format!("! timeout 2 {connect}"));
        for step in steps {
            self.type_on(host, step, 0);
        }
        self.site.until("web3", &connect);

        // `join` may succeed with UDP closed, because a stateful firewall takes its datagrams for replies to the host's own.
        let received = || self.site.on(host, "grep '^Udp: [0-9]' /proc/net/snmp | cut -d' ' -f2");
        let before = received();
        let is_open = || {
            self.site.on("web3", &format!("bash -c 'echo >/dev/udp/{}/7946'", self.address(host)));
            received() != before
        };
        wait_until(&format!("{firewall} lets a datagram in"), is_open, received);
    }

    fn join(&self, mut guide: Guide) {
        let printed = self.follow(&guide.next("villein init"));
        let token = printed.lines().last().expect("it prints the token");
        for _ in &HOSTS[1..] {
            let mut step = guide.next("villein join");
            step.command = format!("echo {token} | {}", step.command);
            self.follow(&step);
        }
        self.follow(&guide.next("villein members"));
        self.await_output(&guide.next("villein voters"));
        guide.finish();
    }

    /// Opens a page, with this cluster's subnet.
    pub(super) fn guide(&self, path: &'static str) -> Guide {
        Guide::open(path, &[("10.0.0.", &self.site.subnet()), ("lb1", LB)])
    }

    pub(super) fn address(&self, host: &str) -> String {
        let place = HOSTS.iter().position(|name| *name == host).expect("it is a host");
        format!("{}{}", self.site.subnet(), 11 + place)
    }

    /// Runs a command on the host of its prompt. It must succeed, and print what the page shows.
    #[track_caller]
    pub(super) fn follow(&self, step: &Step) -> String {
        self.type_on(&step.host, step, 0)
    }

    /// Runs a command on this host, and returns both its streams. It must print what the page shows.
    #[track_caller]
    pub(super) fn type_on(&self, host: &str, step: &Step, status: i32) -> String {
        let printed = self.site.host(host).run(&script(step));
        assert!(
            printed.status == Some(status) && step.allows(&printed.stdout),
            "`{}` on {host} differs from the page: {printed:?}",
            step.command
        );
        printed.stdout
    }

    /// Repeats a command until it prints what the page shows, where the page says that this takes a moment.
    pub(super) fn await_output(&self, step: &Step) {
        let ask = || self.site.host(&step.host).run(&script(step)).stdout;
        wait_until(&step.command, || step.allows(&ask()), ask);
    }

    /// Does what a page means by "save this as `path`, and run `villein reload`".
    pub(super) fn configure(&self, host: &str, path: &str, text: &str) {
        self.site.host(host).put(path, text);
        self.site.on(host, "villein reload");
    }

    pub(super) fn install_program(&self, host: &str, path: &str, text: &str) {
        self.site.host(host).put(path, text);
        self.site.on(host, &format!("chmod 755 {path}"));
    }

    /// Installs a unit that runs this command, and starts it.
    pub(super) fn install_service(&self, host: &str, name: &str, command: &str) {
        let unit = format!("[Service]\nExecStart={command}\n[Install]\nWantedBy=multi-user.target\n");
        self.site.host(host).put(&format!("/etc/systemd/system/{name}.service"), &unit);
        self.site.on(host, &format!("systemctl enable --now {name}"));
    }
}

/// The reader has Bash and a terminal for both streams.
pub(super) fn script(step: &Step) -> String {
    format!("{} bash -c {} 2>&1", if step.is_root { "" } else { AS_READER }, quoted(&step.command))
}

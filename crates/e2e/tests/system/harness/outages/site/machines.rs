//! Does to the hosts of a site what the package's units and the power switch would do. A script stands in for `systemctl`.
//!
//! It takes the processes over from the site, so that other threads can watch that meanwhile.

use super::{CONFIG_FILE, LOAD_BALANCERS, Site, Unit, index};
use crate::harness::namespaces::{GUESTS, ip};
use crate::support::{Printed, Spawned, run, signal, wait_until};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::{env, fs};

/// An agent recognises systemd by a directory and by its control group. The mounts are private, like all mounts under `ip netns exec`.
pub(super) const AS_SERVICE: &str = r#"mount -t tmpfs run /run; mkdir -p /run/systemd/system
    mount --bind systemd/cgroup /proc/$$/cgroup; PATH=$PWD/systemd:$PATH exec "$0" "$@""#;

const SYSTEMCTL: &str = r#"#!/bin/sh
jobs=${0%/*}/jobs
case $* in
*KillMode*) echo KillMode=process ;;
*list-jobs*) cat "$jobs" ;;
is-system-running) grep -q shutdown.target "$jobs" && echo stopping ;;
*) exit 1 ;;
esac
"#;

pub(in crate::harness::outages) struct Machines {
    units: BTreeMap<(&'static str, Unit), Spawned>,
    /// Whether the agents run as services, whose unit stops them with SIGINT. The site's first ones do not.
    are_packaged: bool,
    /// The last part of each host's IP address.
    addresses: [usize; GUESTS.len()],
}

/// How an agent is told to exit.
#[derive(Clone, Copy)]
pub(in crate::harness::outages) enum Exit {
    Restart,
    Leave,
    Shutdown,
}

impl Machines {
    pub(in crate::harness::outages) fn of(site: &mut Site<'_>) -> Machines {
        for host in GUESTS {
            let path = |file| site.path(host, "systemd").join(file);
            fs::create_dir(path(""))
                .and_then(|()| fs::write(path("cgroup"), "0::/system.slice/villein.service\n"))
                .and_then(|()| fs::write(path("systemctl"), SYSTEMCTL))
                .and_then(|()| fs::set_permissions(path("systemctl"), fs::Permissions::from_mode(0o700)))
                .expect("the directory is writable");
            site.start(host, Unit::SecondBackend);
        }
        Machines {
            units: std::mem::take(&mut site.units),
            are_packaged: false,
            addresses: GUESTS.map(|host| 11 + index(host)),
        }
    }

    pub(in crate::harness::outages) fn stop_agents(
        &mut self,
        site: &Site<'_>,
        hosts: &[&'static str],
        exit: Exit,
    ) {
        for host in hosts {
            queue_jobs(site, host, exit);
        }

        let take = |host: &&'static str| self.units.remove(&(*host, Unit::Agent)).expect("the agent runs");
        let mut agents: Vec<Spawned> = hosts.iter().map(take).collect();
        for agent in &agents {
            signal(&agent.0, if self.are_packaged { "INT" } else { "TERM" });
        }
        for agent in &mut agents {
            let has_exited = || agent.0.try_wait().expect("it is our child").is_some();
            wait_until("the agent exits", has_exited, || site.describe());
        }
    }

    /// Returns when they all answer, as `systemctl start` does.
    pub(in crate::harness::outages) fn start_agents(&mut self, site: &Site<'_>, hosts: &[&'static str]) {
        self.are_packaged = true;
        for &host in hosts {
            self.units.insert((host, Unit::Agent), site.spawn(host, Unit::PackagedAgent));
        }
        for &host in hosts {
            wait_until(
                "the agent answers",
                || site.villein(host, "info").status == Some(0),
                || site.describe(),
            );
        }
    }

    pub(in crate::harness::outages) fn restart_backend(&mut self, site: &Site<'_>, host: &'static str) {
        self.units.remove(&(host, Unit::Backend));
        self.units.insert((host, Unit::Backend), site.spawn(host, Unit::Backend));
    }

    /// Begins a shutdown, and runs the command of `villein-drain.service`.
    pub(in crate::harness::outages) fn announce_shutdown(site: &Site<'_>, host: &str) -> Printed {
        queue_jobs(site, host, Exit::Shutdown);
        let path =
            format!("{}:{}", site.path(host, "systemd").display(), env::var("PATH").unwrap_or_default());
        run(site
            .hosts
            .command(host, &site.lab.binary)
            .args(["drain", "-shutdown", "-timeout=21s"])
            .env("PATH", path))
    }

    /// Ends whatever still runs on a host, and empties its run directory.
    pub(in crate::harness::outages) fn switch_off(&mut self, site: &Site<'_>, host: &'static str) {
        self.units.retain(|(owner, _), _| *owner != host);
        while site.signal(host, |_| true, Signal::SIGKILL) > 0 {}
        empty(site, host, "run");
    }

    pub(in crate::harness::outages) fn boot(&mut self, site: &Site<'_>, host: &'static str) {
        self.restart_backend(site, host);
        self.units.insert((host, Unit::SecondBackend), site.spawn(host, Unit::SecondBackend));
        if LOAD_BALANCERS.contains(&host) {
            self.units.insert((host, Unit::LoadBalancer), site.spawn(host, Unit::LoadBalancer));

            // systemd would hold a reload back until the program has started. The site's script would drop it.
            let mut probe = site.hosts.command(host, "sh");
            probe.args(["-c", "echo show proc | busybox nc -w 5 127.0.0.1 9999"]);
            wait_until("HAProxy has started", || run(&mut probe).stdout.contains(" worker "), String::new);
        }
        self.start_agents(site, &[host]);
    }

    /// Gives a host that is off an empty disk, apart from its configuration.
    pub(in crate::harness::outages) fn erase(site: &Site<'_>, host: &str) {
        empty(site, host, "lib");
    }

    /// Gives a host that is off another IP address, in turn one of two.
    pub(in crate::harness::outages) fn change_address(&mut self, site: &Site<'_>, host: &str) {
        let last = &mut self.addresses[index(host)];
        let old = format!("10.60.0.{last}");
        *last = if *last < 20 { *last + 10 } else { *last - 10 };
        let new = format!("10.60.0.{last}");

        let namespace = site.hosts.namespace(host);
        ip(&["-n", &namespace, "address", "del", &format!("{old}/24"), "dev", "eth0"]);
        ip(&["-n", &namespace, "address", "add", &format!("{new}/24"), "dev", "eth0"]);
        let config = site.read(host, CONFIG_FILE).replace(&old, &new);
        fs::write(site.path(host, CONFIG_FILE), config).expect("the file is ours");
    }
}

fn queue_jobs(site: &Site<'_>, host: &str, exit: Exit) {
    let jobs = match exit {
        Exit::Restart => "1 villein.service restart running\n",
        Exit::Leave => "1 villein.service stop running\n",
        Exit::Shutdown => "1 villein.service stop running\n2 shutdown.target start waiting\n",
    };
    fs::write(site.path(host, "systemd/jobs"), jobs).expect("the directory is writable");
}

fn empty(site: &Site<'_>, host: &str, directory: &str) {
    let path = site.path(host, directory);
    fs::remove_dir_all(&path).and_then(|()| fs::create_dir(&path)).expect("the directory is ours");
}

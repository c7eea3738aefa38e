//! The person who performs the procedures: runs commands, edits files, and remembers what the site looks like now.

use super::super::pause_unless;
use super::super::site::machines::{Exit, Machines};
use super::super::site::{CONFIG_FILE, LOAD_BALANCERS, SITE_CHECK_FILE, Site, TEMPLATE_FILE, UNRELATED};
use super::Breach;
use super::watch::Watch;
use crate::harness::namespaces::GUESTS;
use crate::support::{Printed, wait_until};
use serde_json::Value;
use std::fs;
use villein_core::rng::Rng;

pub(super) struct Operator<'a> {
    pub(super) site: &'a Site<'a>,
    pub(super) machines: Machines,
    watch: &'a Watch<'a>,
    pub(super) rng: Rng,
    /// The present name of the service behind the load balancers.
    pub(super) service: String,
    /// The services that were added and not yet retired. Each is on all hosts.
    pub(super) added: Vec<String>,
    serial: usize,
}

/// The files that make a host a backend or a load balancer.
pub(super) struct Role {
    config: String,
    site_check: String,
}

impl<'a> Operator<'a> {
    pub(super) fn new(
        site: &'a Site<'a>,
        machines: Machines,
        watch: &'a Watch<'a>,
        seed: u8,
    ) -> Operator<'a> {
        let rng = Rng::new([!seed; 32]);
        Operator { site, machines, watch, rng, service: "web".to_owned(), added: Vec::new(), serial: 0 }
    }

    /// Runs a command that must succeed, and returns its output.
    pub(super) fn run(&self, host: &str, args: &str) -> String {
        self.run_expecting(host, args, 0)
    }

    pub(super) fn run_expecting(&self, host: &str, args: &str, status: i32) -> String {
        let printed = self.site.villein(host, args);
        self.evaluate(host, args, &printed, status);
        printed.stdout
    }

    pub(super) fn evaluate(&self, host: &str, args: &str, printed: &Printed, status: i32) {
        self.watch.count(|record| record.commands += 1);
        eprintln!("  {host}# villein {args}");
        if printed.status != Some(status) {
            let details = format!("{printed:?}\n{}", self.site.describe());
            self.watch.raise(Breach::CommandFailed, &format!("{args} on {host}"), &details);
        }
    }

    /// Waits until `status` is green, and the address has a standby again.
    pub(super) fn settle(&self) {
        self.watch.settle();
        self.await_output(UNRELATED, "duties", |output| output.contains("waiting:"));
    }

    /// After a refusal, which is an alert, it forces the change so that the sequence can go on.
    pub(super) fn reload(&self, host: &str) {
        if self.run(host, "reload").contains("Refused: nothing was changed") {
            self.site.villein(host, "reload -force");
        }
    }

    /// Repeats a command until its output is as wanted, where the manual says to check something before going on.
    pub(super) fn await_output(&self, host: &str, args: &str, is_wanted: impl Fn(&str) -> bool) {
        let output = || self.site.villein(host, args).stdout;
        let describe = || output() + &self.site.describe();
        wait_until(&format!("{args} on {host}"), || pause_unless(is_wanted(&output())), describe);
    }

    pub(super) fn restart_agents(&mut self, hosts: &[&'static str]) {
        self.machines.stop_agents(self.site, hosts, Exit::Restart);
        self.machines.start_agents(self.site, hosts);
    }

    pub(super) fn configure(&self, host: &str, change: impl FnOnce(&mut Value)) {
        let mut config = self.config(host);
        change(&mut config);
        self.write(host, CONFIG_FILE, &config.to_string());
    }

    /// Changes the template on each load balancer, the standby first, and reloads it.
    pub(super) fn change_template(&self, change: impl Fn(&str) -> String) {
        for host in self.load_balancers() {
            self.edit_template(host, &change);
            self.reload(host);
        }
    }

    pub(super) fn edit_template(&self, host: &str, change: impl Fn(&str) -> String) {
        self.write(host, TEMPLATE_FILE, &change(&self.site.read(host, TEMPLATE_FILE)));
    }

    /// Leaves a host with the settings of a new installation.
    pub(super) fn set_role_aside(&self, host: &str) -> Role {
        let role = Role {
            config: self.site.read(host, CONFIG_FILE),
            site_check: self.site.read(host, SITE_CHECK_FILE),
        };
        self.write(host, SITE_CHECK_FILE, "{}");
        self.configure(host, |config| {
            let keys = config.as_object_mut().expect("it is an object");
            keys.retain(|key, _| !["services", "files", "duties", "event_handlers"].contains(&&**key));
        });
        role
    }

    pub(super) fn restore_role(&self, host: &str, Role { config, site_check }: Role) {
        self.write(host, CONFIG_FILE, &config);
        self.write(host, SITE_CHECK_FILE, if site_check.is_empty() { "{}" } else { &site_check });
    }

    pub(super) fn write(&self, host: &str, file: &str, text: &str) {
        fs::write(self.site.path(host, file), text).expect("the directory is writable");
    }

    pub(super) fn member_name(&self, host: &str) -> String {
        self.config(host)["node_name"].as_str().expect("each host has a name").to_owned()
    }

    /// The standby, and then the leader.
    pub(super) fn load_balancers(&self) -> [&'static str; 2] {
        let (mut hosts, leader) = (LOAD_BALANCERS, self.site.holder());
        hosts.sort_by_key(|host| Some(*host) == leader);
        hosts
    }

    /// All hosts, the load balancers last.
    pub(super) fn backends_first(&self) -> [&'static str; 3] {
        let [standby, leader] = self.load_balancers();
        [UNRELATED, standby, leader]
    }

    /// All hosts, in a random order.
    pub(super) fn shuffled(&mut self) -> [&'static str; 3] {
        let mut hosts = GUESTS;
        self.rng.shuffle(&mut hosts);
        hosts
    }

    /// At least one host, and perhaps all.
    pub(super) fn some_hosts(&mut self) -> Vec<&'static str> {
        let count = 1 + self.rng.below(GUESTS.len());
        self.shuffled()[..count].to_vec()
    }

    /// A number that no earlier name or value has.
    pub(super) fn serial(&mut self) -> usize {
        self.serial += 1;
        self.serial
    }

    fn config(&self, host: &str) -> Value {
        serde_json::from_str(&self.site.read(host, CONFIG_FILE)).expect("it is JSON")
    }
}

//! Two duties meet on one server. Each has its own address, and neither may displace the other's.

use super::provider::{Failure, PRIMARY, Provider};
use super::{GUIDE, assert_fails, assert_passes, lone_server, script_with, write_private};
use crate::consul::isolated;
use crate::harness::has_programs;
use crate::support::{Printed, TempDir};
use std::thread;

/// The settings files of the two addresses.
const FILES: [&str; 2] = ["www", "api"];

struct Server {
    provider: Provider,
    dir: TempDir,
}

impl Server {
    /// Appends one of these lines to each settings file.
    fn configure(&self, lines: [&str; 2]) {
        let first = self.dir.read("env");
        let second = first
            .replace("ADDRESS=42", "ADDRESS=43")
            .replace("203.0.113.7", "203.0.113.8")
            .replace("eipalloc-7", "eipalloc-8");
        write_private(&self.dir, FILES[0], &format!("{first}\n{}", lines[0]));
        write_private(&self.dir, FILES[1], &format!("{second}\n{}", lines[1]));
    }

    fn run(&self, verb: &str, address: usize) -> Printed {
        script_with(&self.dir, verb, FILES[address])
    }

    fn take_both_together(&self) -> [Printed; 2] {
        thread::scope(|scope| {
            let takes = [0, 1].map(|address| scope.spawn(move || self.run("take", address)));
            takes.map(|take| take.join().expect("it does not panic"))
        })
    }

    /// Assigns an address without the script, as another host or the provider's console does.
    fn assign(&self, address: usize, owner: u8) {
        let address = &mut self.provider.state().addresses[address];
        address.owner = owner;
        PRIMARY.clone_into(&mut address.private);
    }

    fn owners(&self) -> [u8; 2] {
        self.provider.state().owners()
    }

    /// Backdates the claim of an address, instead of waiting for more than a minute.
    fn age_claim(&self, id: &str, seconds: i64) {
        let file = format!("cloud-address.{id}.claim");
        let mut fields: Vec<String> = self.dir.read(&file).split(' ').map(str::to_owned).collect();
        fields[1] = (fields[1].parse::<i64>().expect("it is the claim's end") - seconds).to_string();
        write_private(&self.dir, &file, &fields.join(" "));
    }
}

fn on_each(kinds: &[&str], test: impl Fn(&Server) + Sync) {
    if !has_programs(&["curl", "jq", "aws", "flock"]) {
        return;
    }
    isolated(|| {
        for kind in kinds {
            let (provider, dir) = lone_server(kind);
            let server = Server { provider, dir };
            server.configure(["", ""]);
            test(&server);
        }
    });
}

/// The lines with which the guide gives each Elastic IP its own private address.
fn private_addresses_of_the_guide() -> [&'static str; 2] {
    let lines: Vec<&str> = GUIDE.lines().filter(|line| line.starts_with("PRIVATE_ADDRESS=")).collect();
    lines.try_into().expect("the guide has two files")
}

#[test]
fn server_with_another_address_refuses_every_verb_until_that_has_left() {
    on_each(&["digitalocean", "aws"], |server| {
        server.assign(0, 2);
        server.assign(1, 1);
        for verb in ["ready", "take", "keep"] {
            assert_fails(&server.run(verb, 0), "this server already has");
        }
        assert!(server.provider.state().assignments.is_empty());
        assert_passes(&server.run("ready", 1));

        server.assign(1, 3);
        assert_passes(&server.run("take", 0));
        assert_eq!(server.owners(), [1, 3]);
    });
}

#[test]
fn of_two_duties_that_start_together_exactly_one_gets_its_address() {
    on_each(&["digitalocean", "aws"], |server| {
        let printed = server.take_both_together();

        let winner = usize::from(printed[0].status != Some(0));
        assert_passes(&printed[winner]);
        assert_fails(&printed[1 - winner], "allows only one");
        assert_eq!(server.owners()[winner], 1);
        assert_eq!(server.provider.state().assignments, [1]);
    });
}

#[test]
fn unanswered_request_keeps_the_other_address_away() {
    on_each(&["digitalocean"], |server| {
        server.provider.state().failures.insert(1, Failure::Late);
        assert_fails(&server.run("take", 0), "does not answer");
        server.provider.state().failures.clear();

        for verb in ["ready", "take", "keep"] {
            assert_fails(&server.run(verb, 1), "has just requested 203.0.113.7");
        }
        server.provider.state().complete_assignments();
        assert_eq!(server.owners(), [1, 0]);

        // The claim ends by itself, a minute after the request's timeout of 4 s.
        server.assign(0, 2);
        server.age_claim("203.0.113.7", 64);
        assert_passes(&server.run("take", 1));
        assert_eq!(server.owners(), [2, 1]);
    });
}

#[test]
fn keep_fails_at_once_if_another_address_has_replaced_its_own() {
    on_each(&["digitalocean"], |server| {
        // After this, `keep` would wait a while before it takes the address again.
        assert_passes(&server.run("keep", 0));
        server.assign(0, 0);
        server.assign(1, 1);

        // A changed file makes the script ask again.
        server.configure(["INTERVAL=3600", ""]);
        assert_fails(&server.run("keep", 0), "already has 203.0.113.8");
        assert_eq!(server.owners(), [0, 1]);
    });
}

#[test]
fn nothing_is_assigned_while_the_other_addresses_are_unknown() {
    on_each(&["digitalocean"], |server| {
        server.assign(1, 1);
        server.provider.state().failures.insert(1, Failure::NoList);
        assert_fails(&server.run("take", 0), "status 500");
        assert_eq!(server.owners(), [0, 1]);
    });
}

#[test]
fn standby_that_had_room_looks_again_before_it_takes_the_address() {
    on_each(&["digitalocean"], |server| {
        server.configure(["INTERVAL=3600", ""]);
        assert_passes(&server.run("ready", 0));
        server.assign(1, 1);

        assert_fails(&server.run("take", 0), "already has 203.0.113.8");
        assert_eq!(server.owners(), [0, 1]);
    });
}

#[test]
fn failover_waits_for_one_read() {
    on_each(&["aws"], |server| {
        server.assign(0, 2);
        assert_passes(&server.run("ready", 0));
        server.provider.state().requests = 0;

        assert_passes(&server.run("take", 0));
        assert_eq!(server.provider.state().requests, 3, "a read, the assignment and its confirmation");
    });
}

#[test]
fn hetzner_gives_one_server_both_addresses() {
    on_each(&["hetzner"], |server| {
        server.take_both_together().iter().for_each(assert_passes);
        assert_eq!(server.owners(), [1, 1]);
    });
}

#[test]
fn aws_with_the_guides_private_addresses_gives_one_server_both() {
    on_each(&["aws"], |server| {
        let lines = private_addresses_of_the_guide();
        server.configure(lines);
        server.assign(0, 2);
        server.assign(1, 2);

        server.take_both_together().iter().for_each(assert_passes);
        assert_eq!(server.owners(), [1, 1]);
        for (address, line) in server.provider.state().addresses.iter().zip(lines) {
            assert_eq!(format!("PRIVATE_ADDRESS={}", address.private), line);
        }
    });
}

#[test]
fn aws_private_address_that_is_taken_is_refused_until_its_address_moves_over() {
    on_each(&["aws"], |server| {
        let primary = format!("PRIVATE_ADDRESS={PRIMARY}");
        server.configure([&primary, "PRIVATE_ADDRESS=10.0.0.5"]);
        server.assign(1, 1);
        assert_fails(&server.run("take", 0), "already has eipalloc-8");

        assert_passes(&server.run("keep", 1));
        assert_passes(&server.run("take", 0));
        assert_eq!(server.owners(), [1, 1]);
    });
}

//! Handlers that maintain lists of members and addresses stay correct when addresses change or are reused.

use crate::harness::on_every_runtime;
use crate::support::{Agent, Program, Runtime, TempDir, client, wait_until};
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};

on_every_runtime! {
    handlers_track_members_that_change_address,
    handlers_track_a_reused_address,
}

/// An agent whose handler writes down what happens to members.
struct Listener {
    agent: Agent,
    dir: TempDir,
    /// Others join it there.
    join: String,
}

impl Listener {
    fn new(runtime: Runtime, ip: &str) -> Listener {
        let (dir, ip) = (TempDir::new("lists"), runtime.here(ip));
        let script = format!(
            "while read -r name addr rest; do echo \"$SERF_EVENT $name $addr\"; done >> {}",
            dir.path("heard").display()
        );
        let agent = Agent::on_loopback(runtime, &ip, "keeper", &[&format!("-event-handler={script}")]);
        Listener { agent, dir, join: format!("-join={ip}") }
    }

    /// A member that has joined.
    fn member(&self, runtime: Runtime, name: &str, ip: &str) -> Agent {
        Agent::on_loopback(runtime, &runtime.here(ip), name, &[&self.join])
    }

    /// The addresses by name, and without names, as they follow from the events so far.
    fn lists(&self) -> (BTreeMap<String, String>, BTreeSet<String>) {
        let (mut members, mut addresses) = (BTreeMap::new(), BTreeSet::new());
        let heard = self.dir.read("heard");
        // The last line may be half written.
        for line in heard.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let [event, name, addr] = line.split_whitespace().collect::<Vec<_>>()[..] else {
                panic!("{line:?} in {heard}")
            };
            if matches!(event, "member-join" | "member-update") {
                members.insert(name.to_owned(), addr.to_owned());
                addresses.insert(addr.to_owned());
            } else {
                members.remove(name);
                addresses.remove(addr);
            }
        }
        (members, addresses)
    }

    /// Waits until both lists are right.
    fn expect(&self, runtime: Runtime, members: &[(&str, &str)]) {
        let here = members.iter().map(|(name, ip)| ((*name).to_owned(), runtime.here(ip)));
        let expected: BTreeMap<String, String> = here.collect();
        let addresses = expected.values().cloned().collect();
        let expected = (expected, addresses);
        let state = || {
            let list = client(Program::Villein, &self.agent, &["members"]).stdout;
            format!("{:?} of\n{}while these are members:\n{list}", self.lists(), self.dir.read("heard"))
        };
        wait_until(&format!("the lists are {expected:?}"), || self.lists() == expected, state);
    }
}

fn leave(mut agent: Agent) {
    assert_eq!(client(Program::Villein, &agent, &["leave"]).status, Some(0));
    agent.wait();
}

/// Two containers are started again at the same time and get other addresses. Meanwhile another member changes its tags all
/// the time, so that news of up to three seconds is delivered together.
fn handlers_track_members_that_change_address(runtime: Runtime) {
    let listener = Listener::new(runtime, "127.64.41.1");
    let restless = listener.member(runtime, "restless", "127.64.41.4");
    let change = "n=0; while $0 tags -rpc-addr=$1 -set n=$n; do n=$((n + 1)); sleep 0.3; done";
    let mut changes = Command::new("sh");
    changes.args(["-c", change, Program::Villein.path(), &restless.rpc]).stdout(Stdio::null());
    let mut changes = changes.stderr(Stdio::null()).spawn().expect("there is a shell");
    let others = [("keeper", "127.64.41.1"), ("restless", "127.64.41.4")];
    let expected =
        |b: &str, c: &str| listener.expect(runtime, &[&others[..], &[("b", b), ("c", c)]].concat());
    let start = |name: &str, last: usize| listener.member(runtime, name, &format!("127.64.41.{last}"));
    let (mut b, mut c) = (start("b", 10), start("c", 110));
    expected("127.64.41.10", "127.64.41.110");
    for last in 11..15 {
        let leaving = std::thread::spawn(move || leave(b));
        leave(c);
        leaving.join().expect("it leaves as well");
        (b, c) = (start("b", last), start("c", 100 + last));
    }
    expected("127.64.41.14", "127.64.41.114");
    // One takes the place that the other one leaves.
    leave(b);
    leave(c);
    let _b = start("b", 114);
    let _c = start("c", 14);
    expected("127.64.41.114", "127.64.41.14");
    drop(restless);
    changes.wait().expect("it ends with the agent that it asks");
}

/// A container is made anew, with another name, after the old one has left or was killed.
fn handlers_track_a_reused_address(runtime: Runtime) {
    let listener = Listener::new(runtime, "127.64.42.1");
    let (keeper, ip) = (("keeper", "127.64.42.1"), "127.64.42.2");
    let old = listener.member(runtime, "old", ip);
    listener.expect(runtime, &[keeper, ("old", ip)]);
    leave(old);
    let mut new = listener.member(runtime, "new", ip);
    listener.expect(runtime, &[keeper, ("new", ip)]);
    new.signal("KILL");
    new.wait();
    let _newer = listener.member(runtime, "another", ip);
    listener.expect(runtime, &[keeper, ("another", ip)]);
    let heard = listener.dir.read("heard");
    assert!(heard.contains(&format!("member-failed new {}", runtime.here(ip))), "{heard}");
}

//! Leases among real agents: who holds a name, and how fast it goes on to the next host.

use crate::support::{
    Agent, Folder, Kind, Printed, Program, Runtime, on_every_runtime, released, run, serf_is_here, wait_until,
};
use std::ffi::OsStr;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use villein_rpc::request::Lock;
use villein_rpc::response::{Held, LeaseRecord};
use villein_rpc::{Client, Record};

on_every_runtime! {
    a_lease_has_one_holder_and_goes_on_to_the_next,
    a_lease_whose_client_is_gone_runs_out,
    without_voters_nothing_is_held,
    restarts_move_nothing_beside_serf_and_older_releases,
    doctor_and_metrics_tell_what_is_wrong_with_duties,
}

/// A cluster whose hosts vote.
struct Hosts {
    folder: Folder,
    runtime: Runtime,
    net: u8,
    agents: Vec<Agent>,
}

impl Hosts {
    /// Starts voters, and waits until all of them vote.
    fn new(runtime: Runtime, net: u8, names: &[&str], more: &str) -> Hosts {
        let folder = Folder::new("duties");
        let text = format!("{{\"lease_voters\": {names:?}{more}}}");
        std::fs::write(folder.path("agent.json"), text).expect("the folder can be written");
        let mut hosts = Hosts { folder, runtime, net, agents: Vec::new() };
        for name in names {
            hosts.add(name);
        }
        hosts.wait_for_votes(names);
        hosts
    }

    fn add(&mut self, name: &str) {
        let ip = |number: usize| self.runtime.here(&format!("127.51.{}.{number}", self.net));
        let config = format!("-config-file={}", self.folder.path("agent.json").display());
        let snapshot = format!("-snapshot={}", self.folder.path(name).display());
        let join = format!("-retry-join={}", ip(1));
        let words = [&*config, &snapshot, &join];
        let agent = Agent::on_loopback(Kind::from(self.runtime), &ip(self.agents.len() + 1), name, &words);
        self.agents.push(agent);
    }

    fn wait_for_votes(&self, names: &[&str]) {
        let listed = || self.villein(0, &["duties"]).stdout;
        let all = format!("Voters: {}\n", names.join(", "));
        wait_until("all voters vote", || listed().ends_with(&all), listed);
    }

    fn villein(&self, host: usize, words: &[&str]) -> Printed {
        run(Command::new(Program::Villein.path()).args(words).env("SERF_RPC_ADDR", &self.agents[host].rpc))
    }

    fn client(&self, host: usize) -> Client {
        Client::connect(&self.agents[host].rpc, None).expect("the agent answers")
    }
}

fn lock(name: &str) -> Lock {
    Lock { name: name.into(), at_most: 1, wait: true, ..Lock::default() }
}

fn next(client: &mut Client) -> LeaseRecord {
    match client.next_record().expect("there is a record") {
        (_, Record::Lease(record)) => record,
        other => panic!("not about a lease: {other:?}"),
    }
}

fn held(client: &mut Client) -> Held {
    loop {
        match next(client) {
            LeaseRecord::Held(held) => return held,
            LeaseRecord::Waiting(_) | LeaseRecord::Taken { waits: true, .. } => {}
            other => panic!("it is not held: {other:?}"),
        }
    }
}

fn a_lease_has_one_holder_and_goes_on_to_the_next(runtime: Runtime) {
    let hosts = Hosts::new(runtime, 1, &["a", "b", "c"], "");
    let (mut one, mut two) = (hosts.client(0), hosts.client(1));
    let first = one.lock(lock("vip")).expect("it is accepted");
    let lease = held(&mut one);
    assert!(lease.until > lease.stop && lease.farewell.len() == 2, "{lease:?}");
    two.lock(lock("vip")).expect("it is accepted");
    assert_eq!(next(&mut two), LeaseRecord::Taken { waits: true, why: "a holds it".into() });
    let extended = held(&mut one);
    assert!(extended.number == lease.number && extended.until > lease.until, "{extended:?}");
    let told = hosts.villein(2, &["duties", "vip"]);
    assert!(told.stdout.starts_with("vip  a  for ") && told.stdout.ends_with("waiting: b\n"), "{told:?}");
    one.give_back(first).expect("it is taken back");
    let later = held(&mut two);
    assert!(later.number > lease.number, "{later:?}");
    let none = hosts.villein(2, &["duties", "nothing"]);
    assert_eq!(
        (none.status, &*none.stderr),
        (Some(1), "No host holds or is waiting for 'nothing'. Run 'villein duties' to list all duties.\n")
    );
}

fn a_lease_whose_client_is_gone_runs_out(runtime: Runtime) {
    let hosts = Hosts::new(runtime, 2, &["a"], "");
    let mut one = hosts.client(0);
    one.lock(lock("vip")).expect("it is accepted");
    let lease = held(&mut one);
    drop(one);
    hosts.agents[0].wait_for("the client that held vip disconnected");
    let mut two = hosts.client(0);
    two.lock(lock("vip")).expect("it is accepted");
    assert_eq!(next(&mut two), LeaseRecord::Taken { waits: true, why: "this host already holds it".into() });
    // The time of the lease has passed on the clock of both.
    let later = held(&mut two);
    assert!(later.until >= lease.until + (later.until - later.stop), "{lease:?} {later:?}");
}

fn without_voters_nothing_is_held(runtime: Runtime) {
    let agent = Agent::on_loopback(Kind::from(runtime), &runtime.here("127.51.3.1"), "a", &[]);
    let mut client = Client::connect(&agent.rpc, None).expect("the agent answers");
    let refused = client.lock(lock("vip")).expect_err("there are no voters");
    assert!(refused.to_string().contains("set lease_voters"), "{refused}");
    for words in [&["lock", "-try", "vip", "--", "true"][..], &["lock", "vip", "--", "true"]] {
        let mut command = Command::new(Program::Villein.path());
        let printed = run(command.args(words).env("SERF_RPC_ADDR", &agent.rpc));
        assert_eq!(printed.status, Some(1), "it is no lease that somebody else has: {printed:?}");
        assert_eq!(printed.stderr.matches("set lease_voters").count(), 1, "{printed:?}");
    }
}

/// The voters are agents of this release, of 0.3.0 and of 0.2.0; agents of 0.1.0 and of Serf are members.
fn restarts_move_nothing_beside_serf_and_older_releases(runtime: Runtime) {
    let (Some(first), Some(second), Some(third), true) = (
        released("VILLEIN_RELEASED"),
        released("VILLEIN_RELEASED_0_2"),
        released("VILLEIN_RELEASED_0_3"),
        serf_is_here(),
    ) else {
        return;
    };
    let folder = Folder::new("duties-releases");
    let ip = |number: usize| runtime.here(&format!("127.51.4.{}", number + 1));
    // The lease leaves a busy machine twelve seconds for a restart.
    let text = r#"{"lease_voters": ["a", "b", "c"], "lease_time": "20s", "duties": [{"name": "x",
        "start": "touch on.$SERF_SELF_NAME; echo on.* >>journal", "stop": "rm -f on.$SERF_SELF_NAME"}]}"#;
    std::fs::write(folder.path("agent.json"), text).expect("the folder can be written");
    let ours = OsStr::new(Program::Villein.path());
    let programs = [ours, third.as_ref(), second.as_ref(), first.as_ref(), OsStr::new(Program::Serf.path())];
    let start = |at: usize| {
        let (name, rpc) = (["a", "b", "c", "d", "e"][at], format!("{}:7373", ip(at)));
        let mut command = Command::new(programs[at]);
        command.args(["agent", "-node", name, "-bind", &ip(at), "-rpc-addr", &rpc, "-snapshot", name]);
        command.args(["-retry-join", &ip(0), "-retry-interval=1s"]);
        command.args((at == 0).then(|| runtime.flag())).args((at < 3).then_some("-config-file=agent.json"));
        command.current_dir(folder.root()).env("RUNTIME_DIRECTORY", folder.root());
        let agent = Agent::spawn(command, &rpc);
        agent.wait_for("agent: Serf agent starting");
        agent
    };
    let ask = |at: usize, words: &[&str]| {
        run(Command::new(programs[at]).args(words).env("SERF_RPC_ADDR", format!("{}:7373", ip(at)))).stdout
    };
    let wait = |at, words: &[&str], text: &str| {
        wait_until(text, || ask(at, words).contains(text), || ask(at, words));
    };
    let has_begun =
        |text: &str| wait_until(text, || folder.read("journal") == text, || folder.read("journal"));
    // Each is drained while the voters still abstain, so that a gets the duty.
    let mut agents = vec![start(0)];
    for at in [1, 2] {
        agents.push(start(at));
        ask(at, &["drain"]);
    }
    agents.extend([3, 4].map(start));
    has_begun("on.a\n");
    wait(0, &["duties"], "Voters: a, b, c\n");
    ask(2, &["drain", "-off"]);
    wait(2, &["duties"], "waiting: c");
    // The old voter forgets its grants, so it comes last.
    for together in [&[0][..], &[1], &[0, 1], &[0, 1, 2, 3, 4]] {
        for at in together {
            agents[*at].signal("TERM");
        }
        for at in together {
            agents[*at].wait();
            agents[*at] = start(*at);
        }
        wait(0, &["info"], "x = held, lease");
        assert_eq!(folder.read("journal"), "on.a\n", "{together:?}");
    }
    wait(2, &["duties"], "waiting: c");
    ask(0, &["drain"]);
    has_begun("on.a\non.c\n");
    wait(1, &["duties"], "x  c  for ");
}

fn doctor_and_metrics_tell_what_is_wrong_with_duties(runtime: Runtime) {
    let (folder, ip) = (Folder::new("duties-doctor"), runtime.here("127.51.5.1"));
    let text = format!(
        r#"{{"lease_voters": ["a"], "lease_time": "1s", "http_addr": ["{ip}:7380"], "duties": [
            {{"name": "ill", "run": "sleep 1000", "check": "exit 3"}},
            {{"name": "db", "start": "true", "stop": "test ! -d {}", "check": "false"}}]}}"#,
        folder.root().display()
    );
    std::fs::write(folder.path("agent.json"), text).expect("the folder can be written");
    let agent = Agent::on_loopback(
        runtime,
        &ip,
        "a",
        &[&format!("-config-file={}", folder.path("agent.json").display())],
    );
    let ask = |words: &[&str]| {
        run(Command::new(Program::Villein.path()).args(words).env("SERF_RPC_ADDR", &agent.rpc)).stdout
    };
    for found in [
        "a: duty ill has no leader: on a: its check fails with status 3",
        "a: db is stuck on this host: its 'stop' command failed with status 1",
        "Remedy: set snapshot_path",
    ] {
        wait_until(found, || ask(&["doctor"]).contains(found), || ask(&["doctor"]));
    }
    let metrics = || {
        let (mut stream, mut page) = (TcpStream::connect((&*ip, 7380)).expect("it listens"), String::new());
        write!(stream, "GET /metrics HTTP/1.0\r\nHost: {ip}\r\n\r\n").expect("it reads");
        stream.read_to_string(&mut page).expect("it answers");
        page
    };
    assert!(metrics().contains("villein_duty_stuck{duty=\"db\"} 1\n"));
    ask(&["duties", "-ended=db"]);
    ask(&["drain"]);
    for line in ["villein_duty_stuck{duty=\"db\"} 0\n", "villein_duty_held{duty=\"ill\"} 0\n"] {
        wait_until(line, || metrics().contains(line), metrics);
    }
}

//! Leases and duties among real agents: who holds one, and how it passes to the next host.

use crate::support::{Agent, Kind, Printed, Program, Runtime, TempDir, run, wait_until};
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::process::Command;
use villein_rpc::request::Lock;
use villein_rpc::response::{Held, LeaseRecord};
use villein_rpc::{Client, Record};

agent_tests! {
    lease_has_one_holder_and_passes_to_the_next,
    lease_without_voters_is_refused,
    duty_problems_appear_in_doctor_and_metrics,
    moved_duty_appears_in_why_dns_and_templates,
}

/// A cluster whose hosts vote.
pub(crate) struct Hosts {
    dir: TempDir,
    runtime: Runtime,
    net: u8,
    pub(crate) agents: Vec<Agent>,
}

impl Hosts {
    /// Starts voters, and waits until all of them vote.
    pub(crate) fn new(runtime: Runtime, net: u8, names: &[&str], more: &str) -> Hosts {
        let dir = TempDir::new("duties");
        let text = format!("{{\"lease_voters\": {names:?}{more}}}");
        std::fs::write(dir.path("agent.json"), text).expect("the directory can be written");
        let mut hosts = Hosts { dir, runtime, net, agents: Vec::new() };
        for name in names {
            hosts.add(name);
        }
        hosts.wait_for_votes(names);
        hosts
    }

    fn add(&mut self, name: &str) {
        let ip = |number: usize| self.runtime.here(&format!("127.51.{}.{number}", self.net));
        let config = format!("-config-file={}", self.dir.path("agent.json").display());
        let snapshot = format!("-snapshot={}", self.dir.path(name).display());
        let join = format!("-retry-join={}", ip(1));
        let args = [&*config, &snapshot, &join];
        let agent = Agent::on_loopback(Kind::from(self.runtime), &ip(self.agents.len() + 1), name, &args);
        self.agents.push(agent);
    }

    fn wait_for_votes(&self, names: &[&str]) {
        let listed = || self.villein(0, &["duties"]).stdout;
        let all = format!("Voters: {}\n", names.join(", "));
        wait_until("all voters vote", || listed().ends_with(&all), listed);
    }

    fn villein(&self, host: usize, args: &[&str]) -> Printed {
        run(Command::new(Program::Villein.path()).args(args).env("SERF_RPC_ADDR", &self.agents[host].rpc))
    }

    pub(crate) fn client(&self, host: usize) -> Client {
        Client::connect(&self.agents[host].rpc, None).expect("the agent answers")
    }
}

pub(crate) fn lock(name: &str) -> Lock {
    Lock { name: name.into(), at_most: 1, wait: true, ..Lock::default() }
}

pub(crate) fn next(client: &mut Client) -> LeaseRecord {
    match client.next_record().expect("there is a record") {
        (_, Record::Lease(record)) => record,
        other => panic!("not about a lease: {other:?}"),
    }
}

pub(crate) fn held(client: &mut Client) -> Held {
    loop {
        match next(client) {
            LeaseRecord::Held(held) => return held,
            LeaseRecord::Waiting(_) | LeaseRecord::Taken { waits: true, .. } => {}
            other => panic!("it is not held: {other:?}"),
        }
    }
}

fn lease_has_one_holder_and_passes_to_the_next(runtime: Runtime) {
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

fn lease_without_voters_is_refused(runtime: Runtime) {
    let agent = Agent::on_loopback(Kind::from(runtime), &runtime.here("127.51.3.1"), "a", &[]);
    let mut client = Client::connect(&agent.rpc, None).expect("the agent answers");
    let refused = client.lock(lock("vip")).expect_err("there are no voters");
    assert!(refused.to_string().contains("set lease_voters"), "{refused}");
    for args in [&["lock", "-try", "vip", "--", "true"][..], &["lock", "vip", "--", "true"]] {
        let mut command = Command::new(Program::Villein.path());
        let printed = run(command.args(args).env("SERF_RPC_ADDR", &agent.rpc));
        assert_eq!(printed.status, Some(1), "it is no lease that somebody else has: {printed:?}");
        assert_eq!(printed.stderr.matches("set lease_voters").count(), 1, "{printed:?}");
    }
}

fn duty_problems_appear_in_doctor_and_metrics(runtime: Runtime) {
    let (dir, ip) = (TempDir::new("duties-doctor"), runtime.here("127.51.5.1"));
    let text = format!(
        r#"{{"lease_voters": ["a"], "lease_time": "1s", "http_addr": ["{ip}:7380"], "duties": [
            {{"name": "ill", "run": "sleep 1000", "check": "exit 3"}},
            {{"name": "db", "start": "true", "stop": "test ! -d {}", "check": "false"}}]}}"#,
        dir.root().display()
    );
    std::fs::write(dir.path("agent.json"), text).expect("the directory can be written");
    let agent = Agent::on_loopback(
        runtime,
        &ip,
        "a",
        &[&format!("-config-file={}", dir.path("agent.json").display())],
    );
    let ask = |args: &[&str]| {
        run(Command::new(Program::Villein.path()).args(args).env("SERF_RPC_ADDR", &agent.rpc)).stdout
    };
    for found in [
        "cluster: duty ill has no leader: on a, its check fails with status 3",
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

fn moved_duty_appears_in_why_dns_and_templates(runtime: Runtime) {
    let mut hosts =
        Hosts::new(runtime, 9, &["a"], r#", "duties": [{"name": "vip", "run": "exec sleep 1000"}]"#);
    let shows = |hosts: &Hosts, host, args: &[&str], text: &str| {
        let printed = || hosts.villein(host, args).stdout;
        wait_until(text, || printed().contains(text), printed);
    };
    shows(&hosts, 0, &["duties"], "vip  a  for ");
    hosts.add("b");
    let dns = format!("{}:7353", runtime.here("127.51.9.3"));
    let config = format!(r#"{{"lease_voters": ["a"], "dns_addr": "{dns}"}}"#);
    std::fs::write(hosts.dir.path("agent.json"), config).expect("the directory can be written");
    hosts.add("c");
    let template = hosts.dir.path("t.j2").display().to_string();
    std::fs::write(&template, "on {{ leaders.vip[0].name }}").expect("the directory can be written");
    let last_octet = || {
        let (socket, mut answer) = (UdpSocket::bind("127.0.0.1:0").ok()?, [0; 512]);
        socket.set_read_timeout(Some(std::time::Duration::from_secs(1))).ok()?;
        socket
            .send_to(b"\0\0\0\0\0\x01\0\0\0\0\0\0\x03vip\x04duty\x07cluster\x08internal\0\0\x01\0\x01", &dns)
            .ok()?;
        let length = socket.recv(&mut answer).ok()?;
        // The eighth byte counts the records.
        (answer[7] == 1).then(|| answer[length - 1])
    };
    for (flags, from, to, octet) in
        [(&["move", "vip"][..], "a", "b", 2), (&["-move=vip", "-to=a"], "b", "a", 1)]
    {
        shows(&hosts, 2, &["duties"], &format!("waiting: {to}"));
        let printed = hosts.villein(2, &[&["duties"], flags].concat());
        assert_eq!(printed.stdout, format!("Moved vip from {from} to {to}.\n"), "{printed:?}");
        shows(&hosts, 2, &["why", "vip"], &format!("vip moved from {from} to {to}: an operator moved it\n"));
        shows(&hosts, 2, &["render", &template], &format!("on {to}"));
        wait_until("DNS names the leader", || last_octet() == Some(octet), || format!("{:?}", last_octet()));
    }
    let refused = hosts.villein(2, &["duties", "move", "vip", "-to=a"]);
    assert_eq!(refused.status, Some(1));
    assert!(format!("{refused:?}").contains("vip is already on a"), "{refused:?}");

    // The name of a lock wins over the verb.
    let mut holder = hosts.client(0);
    holder.lock(lock("move")).expect("it is accepted");
    held(&mut holder);
    let listed = hosts.villein(0, &["duties", "move", "vip"]);
    assert!(
        listed.stdout.contains("vip   a  for ") && listed.stderr.starts_with("Nothing was moved"),
        "{listed:?}"
    );
}

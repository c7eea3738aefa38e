//! Addresses and ports that another agent or program has taken.

use crate::support::{
    Agent, Folder, Program, Runtime, client, count, members, released, run, serf_is_here, wait_until,
};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

fn start(program: &str, ip: &str, name: &str, flags: &[&str]) -> Agent {
    let (mut command, rpc) = (Command::new(program), format!("{ip}:7373"));
    command.args(["agent", "-node", name, "-bind", ip, "-rpc-addr", &rpc]).args(flags);
    let agent = Agent::spawn(command, &rpc);
    agent.wait_for(&format!("EventMemberJoin: {name} "));
    agent
}

fn alive(agent: &Agent) -> String {
    let listed = members(&client(Program::Villein, agent, &["members", "-status=alive"]).stdout);
    listed.iter().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" ")
}

/// A seed leaves, and a host of a cluster of `program` gets its address.
fn two_clusters_stay_two(program: &str, net: &str) {
    let (ours, ip) = (Program::Villein.path(), |last: u8| format!("{net}.{last}"));
    let folder = Folder::new(&format!("reused-{net}"));
    let (retry, snapshot) =
        (format!("-retry-join={}", ip(3)), format!("-snapshot={}", folder.path("s").display()));
    let flags = [&*retry, "-retry-interval=1s", &snapshot];
    let mut seed = start(ours, &ip(3), "dev3", &[]);
    let (mut kept, plain) = (start(ours, &ip(1), "dev1", &flags), start(ours, &ip(2), "dev2", &flags[..2]));
    wait_until("they are a cluster", || alive(&kept) == "dev1 dev2 dev3", || alive(&kept));
    plain.wait_for("Join completed");
    kept.signal("TERM");
    kept.wait();
    let spare = start(ours, &ip(4), "dev4", &["-join", &ip(2)]);
    seed.signal("INT");
    seed.wait();

    let first = start(program, &ip(9), "prod1", &[]);
    let _heir = start(program, &ip(3), "prod2", &["-join", &ip(9)]);
    let kept = start(ours, &ip(1), "dev1", &flags);
    let named = format!("ignoring prod2 at {}:7946: it belongs to a different cluster", ip(3));
    for agent in [&kept, &plain] {
        agent.wait_for(&named);
        assert_eq!(count(&agent.output(), &named), 1);
    }
    assert_eq!([alive(&spare), alive(&first)], ["dev1 dev2 dev4", "prod1 prod2"], "{program}");
}

#[test]
fn a_cluster_that_gets_the_address_of_a_seed_is_left_alone() {
    let serf = serf_is_here().then(|| "serf".to_owned());
    let programs = [
        Some(Program::Villein.path().to_owned()),
        serf,
        released("VILLEIN_RELEASED"),
        released("VILLEIN_RELEASED_0_2"),
        released("VILLEIN_RELEASED_0_3"),
    ];
    std::thread::scope(|scope| {
        for (program, net) in programs.iter().flatten().zip(1..) {
            scope.spawn(move || two_clusters_stay_two(program, &format!("127.83.{net}")));
        }
    });
}

#[test]
fn ports_for_http_and_dns_are_taken_when_they_are_free() {
    for (runtime, ip) in [(Runtime::Smol, "127.83.8.1"), (Runtime::Glommio.or_smol(), "127.83.8.2")] {
        let (http, dns) = (format!("{ip}:7380"), format!("{ip}:7353"));
        let others = [&http, &dns].map(|addr| TcpListener::bind(addr).expect("nobody else is here"));
        let agent = Agent::on_loopback(runtime, ip, "a", &["-http-addr", &http, "-dns-addr", &dns]);
        let doctor = || client(Program::Villein, &agent, &["doctor"]);
        wait_until("doctor knows", || count(&doctor().stdout, "in use") == 2, || doctor().stdout);
        drop(others);
        agent.wait_for(&format!("HTTP is now listening on {http}"));
        agent.wait_for(&format!("DNS is now listening on {dns}"));
        TcpStream::connect(&dns).expect("the agent listens");
        let page =
            run(Command::new("curl").args(["-sf", "--noproxy", "*", &format!("http://{http}/v1/members")]));
        assert!(page.stdout.contains(ip), "{page:?}");
        assert_eq!(doctor().status, Some(0));
    }
}
